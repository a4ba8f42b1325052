//! Limits of connections and of what comes over them, each with its reason. Budgets are for a whole node, over all connections.

/// HTTP/2 window of one stream, bytes. 1 Gbit/s over a round trip of 100 ms has 12.5 MB under way.
pub const STREAM_WINDOW_BYTES: u32 = 16 * 1024 * 1024;

/// HTTP/2 window of one connection, bytes: two streams at full window.
pub const CONNECTION_WINDOW_BYTES: u32 = 32 * 1024 * 1024;

/// HTTP/2 windows of connections that carry commands only, bytes. They limit what a peer can make this process hold.
pub const CONTROL_WINDOW_BYTES: u32 = 4 * 1024 * 1024;

/// Largest HTTP/2 frame, bytes. The largest batch that a topic takes by default fits one frame, and is then handed on without a copy.
pub const FRAME_BYTES_MAX: u32 = 1028 * 1024;

/// Received payloads of at least this size, bytes, are not copied. A smaller one is, or it could keep a read buffer of up to 2 MiB alive
/// for which nobody is charged.
pub const BULK_SHARED_BYTES_MIN: usize = 256 * 1024;

/// Initial size of a buffer for outgoing messages, bytes: many small ones leave together.
pub const BULK_BUFFER_BYTES: usize = 1024;

/// Time to establish a connection, ms: fifty round trips at the default, and short enough to try the next node.
pub const CONNECT_TIMEOUT_MS: u64 = 1_000;

/// Silence after which callers and controllers ping a peer, ms, so that a broken network is noticed without requests.
pub const KEEPALIVE_INTERVAL_MS: u64 = 1_000;

/// Silence after which a broker pings whoever has connected to it, ms. It only has to find peers that vanished, and each ping wakes both.
pub const SERVER_KEEPALIVE_INTERVAL_MS: u64 = 5_000;

/// Time for the answer to a ping, ms, in addition to the time for the data sent before it (60 s per MiB, 60 s at most). Then the
/// connection ends.
pub const KEEPALIVE_TIMEOUT_MS: u64 = 2_000;

/// Time after which a connection ends if the other host acknowledges nothing, ms (`TCP_USER_TIMEOUT`): longer than a few lost packets
/// take.
pub const TCP_UNTAKEN_MS: u64 = 5_000;

/// Idle time before TCP's own probes, and between them, ms. They find Kafka clients that vanished without a reset, and other peers should
/// HTTP/2 pings fail to.
pub const TCP_KEEPALIVE_MS: u64 = 10_000;

/// Longest time for a unary call, or for a stream up to its response headers, ms: a change of voters waits for a learner to catch up.
pub const SERVER_DEADLINE_MS: u64 = 120_000;

/// Connections of applications that a broker has open at once, over all shards. Each has some 100 KiB of buffers while it is busy.
pub const CLIENT_CONNECTIONS_MAX: usize = 10_000;

/// Connections of nodes that a broker or controller has open at once: a few from every shard of a thousand brokers.
pub const NODE_CONNECTIONS_MAX: usize = 16_384;

/// Connections to a metrics page that a node has open at once: scrapers, probes and a few people.
pub const HTTP_CONNECTIONS_MAX: usize = 256;

/// One address may have one in this many of a process's connections, and of those of a listener for applications. A proxy may
/// stand for many clients, and a flood from one machine leaves half.
pub const SOURCE_SHARE: usize = 2;

/// One in this many connections of a process is reserved for nodes: followers and voters must be able to reconnect during a flood.
pub const NODE_DESCRIPTORS_SHARE: usize = 4;

/// Pause after a connection could not be accepted, ms. Without a free descriptor, the next try would fail at once.
pub const ACCEPT_PAUSE_MS: u64 = 100;

/// Length of the HTTP/2 connection preface (RFC 9113, 3.4), bytes.
pub const PREFACE_BYTES: usize = 24;

/// Time for the HTTP/2 preface, or for a whole request for a page, ms: a silent connection uses up a place. On a listener that also serves
/// Kafka clients, it begins with the first byte, which may take [`KAFKA_IDLE_MS`].
pub const PREFACE_MS: u64 = 10_000;

/// Longest TLS handshake of an accepted connection, ms: ten times as long as a dialler waits for a connection.
pub const TLS_HANDSHAKE_MS: u64 = 10_000;

/// TLS handshakes that one accept loop has under way at once; the next connection is closed. Each costs a signature (0.1 ms) and some
/// 40 KiB.
pub const TLS_HANDSHAKES_MAX: usize = 1_024;

/// Time between two checks of the certificate files, ms.
pub const TLS_RELOAD_MS: u64 = 2_000;

/// How long before a certificate or a CA expires nodes begin to warn of it, ms: two weeks, as in the shipped alert rule.
pub const TLS_EXPIRY_WARNING_MS: i64 = 14 * 24 * 60 * 60 * 1_000;

/// Expired certificates of one file that are reported, and as many that expire soon: every heartbeat repeats them.
pub const TLS_EXPIRIES_REPORTED_MAX: usize = 4;

/// Largest file of certificates or keys that is read, bytes: some five hundred certificates.
pub const TLS_FILE_BYTES_MAX: u64 = 1024 * 1024;

/// Connections without an answer that one address may have before its new ones are delayed: load balancers check ports this way.
pub const USELESS_ALLOWED: u64 = 100;

/// Time after which one such connection is forgotten, ms: with ten a second an address is never delayed.
pub const USELESS_FORGOTTEN_MS: u64 = 100;

/// Most such connections remembered for one address: 20 s after a flood it is not delayed any more.
pub const USELESS_REMEMBERED_MAX: u64 = 300;

/// The log names an address whose new connections are delayed no more often than this, ms.
pub const DELAYS_REPORTED_EVERY_MS: u64 = 60_000;

/// A connection that was closed because it flooded counts as this many without an answer.
pub const FLOOD_COUNTS_AS: u64 = 25;

/// Delay of an address's new connections for each one beyond [`USELESS_ALLOWED`], ms.
pub const DELAY_STEP_MS: u64 = 5;

/// Longest such delay, ms: clients give up connecting after 1 s, and may need three round trips over an ocean.
pub const DELAY_MS_MAX: u64 = 200;

/// The same on listeners of nodes, ms: a tenth of the shortest session timeout, so that no broker loses its lease by it.
pub const NODE_DELAY_MS_MAX: u64 = 50;

/// Connections of one address that are delayed at once. The next one is closed, or on listeners of nodes served at once.
pub const DELAYED_MAX: usize = 64;

/// Addresses (networks of 64 bits under IPv6) whose connections without an answer a listener remembers.
pub const SOURCES_REMEMBERED_MAX: usize = 1_024;

/// Streams that a peer may reset at once, per connection: as many as an application may have open. Each may have begun a call, all of
/// them on the thread of one shard.
pub const RESETS_MAX: u32 = 256;

/// Streams that a peer may reset per connection and second in the long run.
pub const RESETS_PER_SECOND: u32 = 100;

/// Frames without data that a peer may send at once, per connection: pings, settings, window updates, priorities, unknown ones.
pub const IDLE_FRAMES_MAX: u32 = 1_000;

/// The same per second in the long run. A window update or ping for each message, and for each piece of a response, is allowed in addition.
pub const IDLE_FRAMES_PER_SECOND: u32 = 1_000;

/// Bytes of responses after which one more frame without data may come: a sixteenth of the smallest common frame.
pub const IDLE_FRAME_EARNED_BYTES: usize = 1_024;

/// Largest request for a page, bytes: the headers of a scraper take some hundred, those of a browser a few thousand.
pub const PAGE_REQUEST_BYTES_MAX: usize = 16 * 1024;

/// Send buffer of a connection for pages, bytes. The kernel doubles it, which allows 2.5 MB/s over a round trip of 100 ms.
pub const PAGE_UNREAD_BYTES: usize = 128 * 1024;

/// Longest time from the beginning of a page to the next request, ms: above the usual scrape intervals of 15 s to 60 s.
pub const HTTP_IDLE_MS: u64 = 90_000;

/// HTTP/2 streams open at once on one connection of an application.
pub const CLIENT_STREAMS_MAX: u32 = 256;

/// HTTP/2 streams open at once on one connection of a node: one per broker pair and shard, and some to spare.
pub const NODE_STREAMS_MAX: u32 = 1_024;

/// Streams that a peer may reset before they were accepted, per connection: against rapid resets (CVE-2023-44487).
pub const PENDING_RESETS_MAX: usize = 32;

/// Streams that may have to be reset for a peer's errors, per connection, before it is cut off.
pub const LOCAL_RESETS_MAX: usize = 256;

/// Headers or trailers of one request or response, bytes: an error in the trailers fits.
pub const HEADER_LIST_BYTES_MAX: u32 = 16 * 1024;

/// Calls that a listener works on at once, and as many commands on streams. The next one is refused as overloaded and not queued.
pub const CALLS_IN_FLIGHT_MAX: usize = 4_096;

/// Messages above this size, bytes, are huge. They take their whole length from a budget of their own before they are read, so that they
/// cannot hold up ordinary producers, nor each other with parts that are half received.
pub const HUGE_MESSAGE_BYTES: usize = 17 * 1024 * 1024;

/// Bytes of huge messages that a process receives at once: two of the largest, or a dozen of the smallest.
pub const HUGE_RECEIVE_BUDGET_BYTES: usize = 208 * 1024 * 1024;

/// Time between two log lines about connections that are closed for the same reason, ms: a client may connect again at once.
pub const CLOSURES_REPORTED_EVERY_MS: u64 = 10_000;

/// Bytes of incomplete large messages from applications that a process holds at once: fifteen of the largest that are not huge. Kafka
/// clients may make it one more.
pub const RECEIVE_BUDGET_BYTES: usize = 256 * 1024 * 1024;

/// The same for messages from nodes: sixteen of the largest Raft messages. Apart, so that applications cannot hold up votes.
pub const NODE_RECEIVE_BUDGET_BYTES: usize = 64 * 1024 * 1024;

/// Messages up to this size, bytes, are not charged to a budget: most requests are smaller, and one frame can hold many of them.
pub const MESSAGE_FREE_BYTES: usize = 64 * 1024;

/// Requests that wait for a part of a budget; the next one is refused. Each may have the window of a stream in memory meanwhile.
pub const BUDGET_WAITERS_MAX: usize = 8;

/// Longest wait for a part of a budget, ms. By then, those that make no progress have lost theirs.
pub const BUDGET_PATIENCE_MS: u64 = 5_000;

/// Longest time from a message's first byte to its last, ms, for each [`HUGE_MESSAGE_BYTES`] of its length or part of that: 300 KB/s, or
/// 1 MiB at 18 KB/s.
pub const MESSAGE_ARRIVAL_MS: u64 = 60_000;

/// Time in which a peer takes nothing of a response, after which its connection is closed, ms.
pub const STALLED_READER_MS: u64 = 30_000;

/// The same as [`TCP_UNTAKEN_MS`] for Kafka clients, ms. Their hosts also take nothing while an application leaves a response unread, so this
/// is longer than [`STALLED_READER_MS`], which is logged and counted.
pub const KAFKA_UNTAKEN_MS: u64 = STALLED_READER_MS + TCP_UNTAKEN_MS;

/// Time after which the connection of a Kafka client ends if nothing was sent or received, ms: as with Kafka's own brokers. Their clients
/// end it themselves a minute earlier.
pub const KAFKA_IDLE_MS: u64 = 600_000;

/// Time between two checks for idle Kafka clients, ms. Each wakes a task for each connection.
pub const KAFKA_IDLE_CHECK_MS: u64 = 60_000;

/// Time between two log lines about clients that speak the same wrong protocol, ms: a probe may connect every second.
pub const WRONG_PROTOCOL_LOG_MS: u64 = 600_000;

/// Time without progress after which a message or response loses its part of a budget that others wait for, ms: longer than a lost packet
/// takes.
pub const CONTENDED_STALL_MS: u64 = 1_000;

/// Rate below which an incoming message loses its part of a budget that others wait for, bytes per ms.
pub const CONTENDED_BYTES_PER_MS_MIN: u64 = 64;

/// Time between two checks for messages and responses without progress, ms.
pub const STALL_CHECK_MS: u64 = 250;

/// Pieces in which responses are handed to the HTTP library, bytes: small enough to see the progress of a slow peer, large enough to cost
/// nothing.
pub const RESPONSE_PIECE_BYTES: usize = 256 * 1024;

/// Administrative commands worked on at once on one stream. Further ones are not read yet.
pub const COMMANDS_PER_STREAM_MAX: usize = 256;

/// Answers to commands on streams that wait to be taken, bytes in all. The largest has 400 KB, most have a few bytes.
pub const COMMAND_ANSWERS_BYTES: usize = 64 * 1024 * 1024;

/// Answers to commands up to this size, bytes, are not charged: they take no more memory than their commands did.
pub const COMMAND_ANSWER_FREE_BYTES: usize = 1024;

/// Largest Raft message, bytes: an entry of 1 MiB, or a chunk of a snapshot, with its head.
pub const RAFT_MESSAGE_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Largest item of the metadata feed, bytes: one batch or one chunk of a snapshot.
pub const FEED_MESSAGE_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Largest message between broker and controller, bytes. A restart proof or ISR change of many partitions takes several.
pub const LIFECYCLE_MESSAGE_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Largest request between brokers apart from replication, bytes: it names partitions of one request, or as many as have markers
/// written together, or has one batch of the audit log.
pub const BROKER_MESSAGE_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Largest produce request or push between replicas, bytes: the largest batch and its head.
pub const PRODUCE_MESSAGE_BYTES_MAX: usize = 101 * 1024 * 1024;

/// Largest request of the data and replication services that has no records, bytes.
pub const DATA_REQUEST_BYTES_MAX: usize = 17 * 1024 * 1024;

/// Largest fetch response, bytes: a full one, the largest batch, and the heads of many partitions.
pub const FETCH_MESSAGE_BYTES_MAX: usize = 133 * 1024 * 1024;

/// Largest administrative request, bytes.
pub const ADMIN_REQUEST_BYTES_MAX: usize = 1024 * 1024;

/// Largest administrative response, bytes: a description of every partition of a large cluster.
pub const ADMIN_RESPONSE_BYTES_MAX: usize = 32 * 1024 * 1024;

/// How long a node that has consented to one recovery of the quorum refuses others, ms: longer than a recovery takes.
pub const RECOVERY_CONSENT_MS: u64 = 600_000;
