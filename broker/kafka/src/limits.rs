//! Limits and timers of Kafka's protocol, each with its reason.

/// Minimum timeout for DeleteRecords, ms. A Kafka client's timeout is meant for the followers alone and may be zero,
/// but here the leader also has disk work to do.
pub const DELETE_RECORDS_MS_MIN: u64 = 1_000;
/// Time without a lease after which a coordinator that cannot answer tells clients to look it up again, ms. It outlasts a change of
/// controller, during which waiting is the better choice.
pub const COORDINATOR_UNLEASED_MS: u64 = 5_000;
/// Age of a connection after which a broker that may be cut off closes it at a lookup, ms. A client that has no other broker needs
/// much less to connect again, log in and ask.
pub const DOUBTFUL_LOOKUPS_MS: u64 = 10_000;
/// How long a fenced broker holds such a lookup first, ms. That is fifteen heartbeats at the default round trip.
pub const FENCED_LOOKUP_HELD_MS: u64 = 1_500;
/// How often it looks at its lease meanwhile, ms.
pub const FENCED_LOOKUP_CHECK_MS: u64 = 50;
/// Moves of replicas in one command: the controller decides on them within one batch.
pub const MOVES_PER_COMMAND: usize = 1_000;
/// Partitions in one page of a description of topics, as in Kafka.
pub const PARTITIONS_PER_PAGE_MAX: usize = 2_000;
/// Batches that one Kafka connection may have in flight. Most clients have five requests outstanding, with a batch for
/// each partition. This also bounds the memory for responses if the client reads none.
pub const KAFKA_PRODUCE_IN_FLIGHT: usize = 1_024;
/// Memory for the answer to one batch of a Kafka client until it has left, bytes, roughly: it may have an error's text.
pub const PRODUCE_ANSWER_BYTES: usize = 512;
/// Throttle time for a Kafka client whose fetch got no share of the budget, ms. It has already waited for seconds, and
/// others should be served first.
pub const FETCH_PAUSE_MS: i32 = 100;
/// Memory for the fetch sessions of all Kafka clients, bytes: a thousand consumers of two hundred partitions. Without
/// room for a session, a client names its partitions in every request. Half of it may also hold their quiet partitions.
pub const FETCH_SESSIONS_BYTES: usize = 64 << 20;
/// Largest request of a Kafka client, bytes: Kafka's default for `socket.request.max.bytes`, up to which some clients
/// fill their produce requests.
pub const KAFKA_REQUEST_BYTES_MAX: usize = 100 << 20;
/// How many other bytes of its request a batch may keep alive by sharing the request's buffer. Beyond that, the batch
/// is copied.
pub const KAFKA_KEPT_BESIDE_BYTES_MAX: usize = 16 << 20;
/// Memory that is allocated on the strength of a request's length prefix alone, bytes: most requests fit. Once this
/// much has arrived, a larger request allocates the rest at once. That costs nothing until it is used, and avoids
/// copies of many MiB that would stall the thread's other connections.
pub const KAFKA_REQUEST_RESERVED_BYTES: usize = 1 << 20;
/// The step in which a large Kafka request reserves the budget before its bytes are read. More rarely arrives at once,
/// and a few length prefixes with no request behind them cannot exhaust the budget.
pub const KAFKA_REQUEST_STEP_BYTES: usize = 256 << 10;
/// Bytes that a connection of a Kafka client may receive, or cause as answers, before the others of its thread have their
/// turn: a tenth of a millisecond's work.
pub const KAFKA_TURN_BYTES: usize = 128 << 10;
/// Bytes of a request before its client has logged in: a login with a long token, and the header around it.
pub const LOGIN_REQUEST_BYTES_MAX: usize = 66 * 1024;
/// Longest time that a consumer over its quota is muted, ms. If it then fetches too early, it gets no records.
pub const MUTED_MS_MAX: u64 = 30_000;
/// Time from the fencing of a silent broker until Kafka clients are made to reconnect, ms. By then its partitions have
/// new leaders, and the other brokers of a silent data centre are fenced too.
pub const RECONNECT_DELAY_MS: u64 = 500;
/// Time over which their connections are then closed, ms. A client keeps some open meanwhile to ask for metadata, and
/// not all clients log in at once.
pub const RECONNECT_SPREAD_MS: u64 = 1_000;
/// Least time between two such rounds, ms, so that a broker that keeps being fenced cannot keep all clients reconnecting.
pub const RECONNECT_PAUSE_MS: u64 = 15_000;
/// Time for a client to read its last responses and close its side, ms. Closing first would reset the connection if a
/// request is still arriving, and so discard responses that are on their way.
pub const RECONNECT_LINGER_MS: u64 = 5_000;
/// Time from the first redirect on a connection until it is told to close, ms; the spread above comes on top. librdkafka
/// goes back to its bootstrap servers if it loses its connections before it has read where the owner is.
pub const REDIRECTED_CLOSE_MS: u64 = 300;
/// For how long librdkafka may keep looking up the coordinator of a linked group or transactional id before it counts as stuck, ms.
pub const LOOKUPS_STUCK_MS: u64 = 3_000;
/// The fewest lookups in that time, on one connection.
pub const LOOKUPS_STUCK: u64 = 3;
/// The pause that ends such a run of lookups, ms. A client that is stuck spreads its lookups over all its connections.
pub const LOOKUPS_PAUSE_MS: u64 = 60_000;
/// How long a produce request that would begin a transaction is tried again while its link drains, ms. With the time for
/// which it is held afterwards, that stays below the 10 s that clients wait at least.
pub const DRAINING_HOLD_MS: u64 = 3_000;
/// Pause between those attempts, ms. The coordinator lets most of them wait, so this only bridges the time until this
/// broker has the same image.
pub const DRAINING_RETRY_MS: u64 = 20;
/// Time after which a librdkafka producer that may be waiting for a fenced coordinator is woken, ms. It looks a
/// coordinator up at most once a second, and ignores an earlier reason to do so.
pub const STRANDED_WAIT_MS: u64 = 1_100;
/// The same right after the fencing, when most such producers do wait, ms: one that does not goes on within a few round
/// trips.
pub const STRANDED_QUICK_MS: u64 = 500;
/// The same for offsets that are added right after the fencing, ms. The client has made no lookup for those yet, so it
/// can be woken at once. This only leaves time for a transaction that is not waiting to end.
pub const STRANDED_FRESH_MS: u64 = 300;
/// For how long after a fencing librdkafka may have the broker in its cache, ms: the default of `metadata.max.age.ms`.
/// Meanwhile, a transaction that is slow to end costs a reconnect.
pub const STRANDED_CACHE_MS: u64 = 900_000;
/// For how long after a fencing a new connection that is not used counts as a sign, ms: clients have found their
/// coordinators by then. An idle transactional producer reconnects about once a second meanwhile.
pub const STRANDED_FAILOVER_MS: u64 = 5_000;
/// For how long a request counts as a sign that its client waits, ms: longer than it takes to fence a silent broker.
pub const STRANDED_SIGN_MS: u64 = 15_000;
/// Time between checks of a connection with such a sign, ms: short against the times above.
pub const STRANDED_CHECK_MS: u64 = 100;
/// Longest wait for a transaction coordinator's host to accept or refuse a connection, ms: several round trips between
/// data centres. A client's lookup waits meanwhile.
pub const PROBE_DEADLINE_MS: u64 = 100;
/// For how long the outcome answers other lookups too, ms: less than the 500 ms after which librdkafka looks for a
/// coordinator that it has lost.
pub const PROBE_KEPT_MS: u64 = 250;
/// For how long a coordinator that refuses connections is not named, ms. If it is still not fenced by then, it probably
/// runs behind a firewall, and clients may reach it.
pub const PROBE_TRUSTED_MS: u64 = 3_000;
/// Time within which a Kafka client has to log in, ms. Its password check may be queued behind other clients' attempts.
pub const LOGIN_MS_MAX: u64 = 60_000;
/// Time between a refused login and the end of its connection, ms: its client reads the refusal first.
pub const LAST_ANSWER_MS: u64 = 1_000;

/// Longest time that a join waits for its coordinator to load, ms: less than the shortest session timeout that is allowed by default.
pub const JOIN_HELD_MS_MAX: u64 = 5_000;
/// Pause before such a join is tried again, ms: as long as the shortest pause of Kafka's clients.
pub(crate) const JOIN_RETRY_MS: u64 = 100;

/// Deleted batches beyond which a fetch response lists those of no further partition, 49 bytes each. The mirror asks again for the rest.
pub(crate) const DELETED_BATCHES_MAX: usize = 65_536;
