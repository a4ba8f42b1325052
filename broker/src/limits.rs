//! Limits and timers of a broker, each with its reason. Those of replicas, lifecycle and connections are in files of
//! their own.

/// Most shards by default: with more than four, connections need the cores more than partitions do.
pub const SHARDS_DEFAULT_MAX: u64 = 4;
/// Most shards at all: a thread, a listener and a flush queue each.
pub const SHARDS_MAX: u64 = 64;
/// Controllers remembered at most, configured and learned: a quorum has five or seven; hints must not fill memory.
pub const CONTROLLERS_MAX: usize = 32;
/// First pause before a command is tried again, ms: an election takes longer, a hand-over does not.
pub const RETRY_PAUSE_MS_MIN: u64 = 20;
/// How long a leader may be taken for dead because a replication stream to it has ended, ms: within this time another one
/// is elected if it is.
pub const LOST_LEADER_MS_MAX: u64 = 1_000;
/// Time after which that can happen to the same leader again, ms.
pub const LOST_LEADER_AGAIN_MS_MIN: u64 = 10_000;
/// Longest such pause, ms: a new active controller is found within a fifth of a second of its election.
pub const RETRY_PAUSE_MS_MAX: u64 = 200;
/// Largest metadata snapshot taken from a feed, bytes: a million partitions stay far below; a lying source must not
/// fill memory.
pub const SNAPSHOT_BYTES_MAX: usize = 1 << 30;
/// Items of the metadata feed folded into one image: a busy broker plans once for what came meanwhile, and a thread is
/// not held for long.
pub const FEED_GROUP_MAX: usize = 64;
/// Time an administrative command forwarded for an application may take, ms: voter changes wait for a learner.
pub const ADMIN_DEADLINE_MS: u64 = 115_000;
/// Longest time that a change of topics waits until every broker has applied it, ms: one that needs longer is in
/// trouble, and clients go on without it.
pub const APPLIED_EVERYWHERE_MS_MAX: u64 = 5_000;
/// Longest time that a request waits for a topic that it needs and that has to be created first, ms: it holds up the
/// client's next requests, while the client is told to ask again.
pub const NEEDED_TOPIC_MS_MAX: u64 = 5_000;
/// Items of one administrative request of a Kafka client that are worked on at a time. As commands they share a few
/// metadata batches, as questions to a shard they leave it room for records.
pub const ADMIN_ITEMS_AT_ONCE: usize = 64;
/// Least time for a deletion of records, ms: what a Kafka client allows is for the followers alone, and may be nothing,
/// while the leader, too, has work to do on its disk.
pub const DELETE_RECORDS_MS_MIN: u64 = 1_000;
/// Moves of replicas in one command: the controller decides on them within one batch.
pub const MOVES_PER_COMMAND: usize = 1_000;
/// Partitions in one page of a description of topics, as in Kafka.
pub const PARTITIONS_PER_PAGE_MAX: usize = 2_000;
/// ISR changes in one request: 100 bytes each, so a request stays far below the message limit.
pub const ISR_CHANGES_PER_REQUEST: usize = 2_000;
/// Time for one request of ISR changes, all attempts, ms: then its outcome counts as unknown and the replica asks
/// again.
pub const ISR_DEADLINE_MS: u64 = 2_000;
/// Bytes a follower takes in advance on one stream: a round trip at 2 GB/s over 4 ms; 2, 8 and 32 MiB measured alike.
pub const CREDIT_BYTES: u64 = 8 << 20;
/// Credit that a follower gives back with its next acknowledgement only, bytes: dozens of small batches cost no message
/// of their own. That of a large batch goes back at once: under `sync` its acknowledgement comes a flush later, and a
/// leader out of credit reads from its log what it had in memory.
pub const CREDIT_BYTES_WITHHELD: u64 = 32 * 1024;
/// Time that high watermarks and log starts wait for a batch that takes them along to a follower, ms: nobody waits for
/// them but a follower that is to join the ISR and who deletes records. A leader at 1,000 batches a second sends a
/// third of the messages.
pub const ADVANCE_DELAY_MS: u64 = 10;
/// Most credit that a leader accepts from a follower, bytes: it costs memory of the leader.
pub const CREDIT_BYTES_MAX: u64 = 64 << 20;
/// Bytes in one push, one batch excepted: frames of 1 MiB cost a quarter less CPU than frames of 16 KiB.
pub const PUSH_BYTES: usize = 1 << 20;
/// Copying that an idle throttle of reassignments allows at once, in ms at its rate: enough to bridge turns of the
/// loop.
pub const COPY_BURST_MS: u64 = 100;
/// Longest time until a throttled copy asks again, ms, so that a higher rate takes effect soon.
pub const COPY_RECHECK_MS: u64 = 1_000;
/// Bytes that a compaction reads at a time, in some ms: in between, others get the core, and the disk rests as the rate
/// asks.
pub const COMPACTION_STEP_BYTES: u64 = 256 * 1024;
/// Subscriptions on one replication stream: a broker's partitions of one leader and shard, with room.
pub const SUBSCRIPTIONS_PER_STREAM: usize = 100_000;
/// Time for the first message of a replication stream in either direction, ms.
pub const REPLICATION_HELLO_MS: u64 = 2_000;
/// Longest pause before a leader is dialled again, ms: short against `replica.lag.max.ms`, so that a returning leader
/// finds its followers before they leave the ISR.
pub const REPLICATION_PAUSE_MS_MAX: u64 = 250;
/// Batches of one partition kept in memory for followers that have not been sent them, bytes: two pushes. Followers
/// that are further behind are served from the log.
pub const KEPT_BYTES_PER_PARTITION: usize = 2 << 20;
/// Requests waiting for one shard at most; senders wait beyond it. Two turns' worth of small batches.
pub const SHARD_QUEUE: usize = 1_024;
/// Messages that a shard takes in one turn, before it looks at deadlines and lets its connections run.
pub const SHARD_TURN: usize = 128;
/// Threads that sync files: three files synced in parallel on one disk take little longer than one.
pub const FLUSH_THREADS: usize = 4;
/// Threads for first flushes of logs, several syncs each: three brokers' on one disk made half as many more with 12 as
/// with 4.
pub const FLUSH_NEW_THREADS: usize = 12;
/// Flush jobs that need their own files and that one thread takes at a time: few enough to share among the threads.
pub const FLUSH_JOBS_TOGETHER: usize = 16;
/// Number of waiting flush jobs from which on no end mark of an idle log is added: a record for that log would wait for
/// all of them, some 100 ms.
pub const FLUSH_JOBS_BUSY: usize = 256;
/// Small flush jobs that one thread takes at a time, for one sync of the journal: the answers of all of them wait for
/// it.
pub const FLUSH_JOURNAL_JOBS: usize = 1_024;
/// Log ends of leaderless partitions in one request: 50 bytes each, far below the message limit.
pub const REPORTS_PER_REQUEST: usize = 10_000;
/// Time for one such request, all attempts, ms: a new active controller gets all reports again in any case.
pub const REPORT_DEADLINE_MS: u64 = 5_000;
/// Registry entries that one sync makes durable at most: a broker that opens thousands of partitions syncs a few times.
pub const REGISTRY_ENTRIES_PER_SYNC: usize = 4_096;
/// Readers that may wait for new records of one partition; others ask again.
pub const WAITERS_PER_PARTITION: usize = 10_000;
/// Such readers in one shard, a hundred bytes for each partition they wait for: a thousand consumers of a hundred
/// partitions.
pub const WAITERS_PER_SHARD: usize = 100_000;
/// Number of such readers from which on those that have gone are searched for and removed: fewer take hardly any
/// memory.
pub const WAITERS_SCANNED_MIN: usize = 1_024;
/// Time between rounds of housekeeping in a shard, ms: half of the second in which an idle log's end mark must be
/// durable.
pub const HOUSEKEEPING_MS: u64 = 500;
/// How much longer a shard without partitions waits between two rounds, ms: it has hardly anything to do.
pub const EMPTY_SHARD_DELAY_MS: u64 = 4_500;
/// Time between reports of a replica of a partition without a leader, ms: a report may be lost, or forgotten when
/// controllers change.
pub const REPORT_AGAIN_MS: u64 = 5_000;
/// Time between checkpoints of high watermarks, ms: what a restart may have to learn again from the ISR.
pub const CHECKPOINT_MS: u64 = 5_000;
/// Bytes appended to a partition after which its idempotent producers are saved again: a start reads the headers of as
/// many, which takes some milliseconds.
pub const PRODUCERS_SAVED_EVERY_BYTES: u64 = 16 << 20;
/// Bytes at the end of a log whose headers a start reads at most to find idempotent producers: what can be behind the
/// saved ones, with three of the largest batches. A client repeats what it sent within the last seconds.
pub const PRODUCERS_READ_BYTES: u64 = 320 << 20;
/// Partition directories opened at a time at start: reading is quick, the syncs of recovery overlap.
pub const RECOVERY_THREADS: usize = 8;
/// Recovered logs keep one in so many of the allowed file descriptors. The files of further logs are closed.
pub const RECOVERY_DESCRIPTOR_SHARE: u64 = 4;
/// Events waiting for the lifecycle task at most: a few heartbeats of every controller.
pub const LIFECYCLE_QUEUE: usize = 256;
/// Longest sleep of the lifecycle task, ms: it wakes for heartbeats anyway, this bounds how late a stop is seen.
pub const LIFECYCLE_TICK_MS: u64 = 1_000;
/// Time for one registration or proof chunk, all attempts, ms: longer than a controller failover.
pub const REGISTER_DEADLINE_MS: u64 = 5_000;
/// Partitions named in one chunk of a restart proof: 5 bytes each, far below the message limit.
pub const PROOF_PARTITIONS_PER_REQUEST: usize = 50_000;
/// How long a request waits for a topic that this broker does not know yet, ms: the metadata feed is not further behind
/// than that while all is well.
pub const UNKNOWN_TOPIC_PATIENCE_MS: u64 = 500;
/// Stored bytes of a compressed batch up to which it is checked on the shard's thread: handing it to another one costs
/// as much.
pub const CHECKED_IN_PLACE_BYTES_MAX: usize = 16 * 1024;
/// The same for a batch that is not compressed: with the smallest records, this takes the shard some milliseconds.
pub const PLAIN_CHECKED_IN_PLACE_BYTES_MAX: usize = 4 << 20;
/// Decompressed bytes after which such a check goes on elsewhere, from the start: about 0.1 ms of the shard's time.
pub const DECOMPRESSED_IN_PLACE_BYTES_MAX: usize = 128 * 1024;
/// Largest size of a compressed batch's records once decompressed, bytes, as large as our own client builds them: a
/// batch of 1 MiB can hold 30 times as much, which would keep a core busy for seconds.
pub const DECOMPRESSED_BYTES_MAX: usize = 1 << 30;
/// Size of an uncompressed batch up to which it is compressed on the shard's thread, bytes: gzip takes 0.1 ms for it.
pub const COMPRESSED_IN_PLACE_BYTES_MAX: usize = 4 * 1024;
/// Largest size of a batch's records once decompressed, if they have to be compressed anew, bytes: they are in memory
/// as a whole, one batch for each core. Producers answer the refusal with smaller batches.
pub const RECOMPRESSED_BYTES_MAX: usize = 100 << 20;
/// Unit of the produce budget, bytes: a semaphore counts in it.
pub const BUDGET_UNIT_BYTES: usize = 1_024;
/// Bytes of batches that a broker works on at once; streams wait beyond it. Small against memory, large against a
/// second of one disk's syncs.
pub const PRODUCE_BUDGET_BYTES: usize = 256 << 20;
/// How long a transaction is open beyond `transaction.max.timeout.ms` before it is reported, ms: its coordinator may be
/// away for a while.
pub const TRANSACTION_OVERDUE_MS: u64 = 15 * 60_000;
/// Requests of one produce stream that wait for their answers: small batches at a round trip of 100 ms.
pub const PRODUCE_IN_FLIGHT_PER_STREAM: usize = 4_096;
/// Bytes of a transaction's batches for which its coordinator is asked together. They are outside the budget until it has
/// answered, and one more may be as large as a batch can be.
pub const PRODUCED_TOGETHER_BYTES: usize = 1 << 20;
/// The same for a connection of a Kafka client. Most have five requests under way, with a batch for each partition. It
/// also limits what the answers take if the client reads none.
pub const KAFKA_PRODUCE_IN_FLIGHT: usize = 1_024;
/// Memory for the answer to one batch of a Kafka client until it has left, bytes, roughly: it may have an error's text.
pub const PRODUCE_ANSWER_BYTES: usize = 512;
/// Time for the coordinator to confirm a transaction's partitions, ms: longer than a failover takes. Until then the
/// client's next batches wait, and afterwards it sends the same ones again.
pub const CONFIRMATION_MS: u64 = 5_000;
/// Time that every batch may wait for that, ms: many times what a confirmation takes while there is a coordinator.
pub const CONFIRMATION_QUICK_MS: u64 = 200;
/// Bytes of batches that may wait longer. They are also part of what connections may hold in memory, and other
/// applications need most of that.
pub const UNCONFIRMED_BYTES: usize = 64 << 20;
/// Bytes of transactional ids in one answer: as much as Seawall's clients take.
pub const TRANSACTIONS_LISTED_BYTES_MAX: usize = 32 << 20;
/// Questions of other brokers to coordinators of transactions that are answered at a time. They may wait for seconds, and
/// replication and markers need the other half of the listener's calls.
pub const TRANSACTION_QUESTIONS_MAX: usize = 2_048;
/// Time for the marker of a transaction to be committed, ms: less than who has sent it waits for an answer.
pub const MARKER_MS: u64 = 20_000;
/// Longest time a produce or delete-records waits, ms.
pub const PRODUCE_TIMEOUT_MS_MAX: u64 = 120_000;
/// Partitions in one request: as many as a Kafka request can name, and more than a cluster has.
pub const REQUEST_PARTITIONS_MAX: usize = 500_000;
/// Partitions that a request can name without being charged for them. Brokers ask each other for no more at a time, which
/// is also the most that c2f7606 and 54e2009 answer.
pub const REQUEST_PARTITIONS_FREE: usize = 10_000;
/// Memory for each further partition of a request while it is answered, bytes, roughly.
pub const REQUEST_PARTITION_BYTES: usize = 512;
/// Memory for these in all requests together, bytes: enough for all partitions of the largest cluster.
pub const PARTITION_LISTS_BYTES: usize = 128 << 20;
/// Bytes of stored records whose timestamps a shard checks at a time before a search by time: some milliseconds' work.
pub const TIMES_CHECK_STEP_BYTES: u64 = 4 << 20;
/// Longest time that one request waits for such checks, ms: well below the time after which clients give up.
pub const TIMES_CHECK_MS: u64 = 2_000;
/// Part of the fetch budget that huge answers may hold or wait for together, bytes. The rest is for ordinary ones, which
/// would otherwise queue behind a huge one that waits.
pub const HUGE_FETCHES_BYTES: usize = 128 << 20;
/// Reads in a row that find more than a fetch has memory for, after which it is refused. The second usually fits.
pub const FETCH_READS_MAX: usize = 8;
/// Largest batch that a fetch reads before it has the batch's part of the budget, bytes. A shard answers many fetches
/// in one turn, so a larger one is only measured at first.
pub const FETCH_UNBUDGETED_BATCH_BYTES: usize = 2 << 20;
/// Partitions of one shard that a fetch reads with one message: enough for most consumers, and the shard soon gets to
/// other requests.
pub const READ_TOGETHER: usize = 128;
/// Longest wait of a fetch for more bytes, ms.
pub const FETCH_WAIT_MS_MAX: u64 = 30_000;
/// Bytes of one fetch answer, one batch excepted: with the largest batch it fits the message limit.
pub const FETCH_BYTES_MAX: usize = 16 << 20;
/// Bytes of fetch answers that a broker holds at once, from before they are read until they have left, and of other
/// large answers to Kafka clients. Small against memory, large against what a network card takes in a second.
pub const FETCH_BUDGET_BYTES: usize = 256 << 20;
/// A fetch gets at most one part in so many of what is free in the fetch budget, so that others get something too.
pub const FETCH_BUDGET_SHARE: usize = 64;
/// Part of the fetch budget below which no fetch is served, bytes; a batch that is larger gets its size.
pub const FETCH_BYTES_LEAST: usize = 64 << 10;
/// Fetches that wait for a part of the budget at most; they hold no memory meanwhile.
pub const FETCH_WAITERS_MAX: usize = 1_024;
/// Pause that a Kafka client is asked for when its fetch got no part of the budget, ms: it has waited for seconds, and
/// others are to be served first.
pub const FETCH_PAUSE_MS: i32 = 100;
/// Memory for the fetch sessions of all Kafka clients, bytes: a thousand consumers of two hundred partitions. Without
/// room for a session, a client names its partitions in every request.
pub const FETCH_SESSIONS_BYTES: usize = 64 << 20;
/// Largest request of a Kafka client, bytes: Kafka's default for `socket.request.max.bytes`, up to which some clients
/// fill their produce requests.
pub const KAFKA_REQUEST_BYTES_MAX: usize = 100 << 20;
/// Bytes of its request that a batch may keep in memory besides itself. Otherwise it is copied.
pub const KAFKA_KEPT_BESIDE_BYTES_MAX: usize = 16 << 20;
/// Memory that the length of a Kafka request alone can claim, bytes: most fit. Once so much has come, a larger one gets
/// the rest at once, which costs nothing until it is used: a copy of many MiB would hold up the others of its thread.
pub const KAFKA_REQUEST_RESERVED_BYTES: usize = 1 << 20;
/// Bytes of a large Kafka request that take their part of the budget together, before they are read: so many are rarely
/// there at once, and few lengths without a request behind them cannot use the budget up.
pub const KAFKA_REQUEST_STEP_BYTES: usize = 256 << 10;
/// Bytes that a connection of a Kafka client may receive, or cause as answers, before the others of its thread have their
/// turn: a tenth of a millisecond's work.
pub const KAFKA_TURN_BYTES: usize = 128 << 10;
/// Free bytes below which produced records are refused; with twice as many they are taken again. Leaves
/// room for writes under way and for metadata.
pub const DISK_FLOOR_BYTES: u64 = 128 << 20;
/// Free bytes below which followers refuse records. When all disks fill up together, they can still copy what their
/// leaders have accepted, so that it gets committed. Above the floor of controllers, which may share the disk.
pub const DISK_REPLICATION_FLOOR_BYTES: u64 = 96 << 20;
/// Free bytes below which the records of groups and transactions are refused, too. Less than a compaction leaves, and
/// in addition to the reserve.
pub const DISK_COORDINATION_FLOOR_BYTES: u64 = 16 << 20;
/// Free bytes that a compaction leaves on a full disk, where it may be the only way to get room: enough for metadata.
pub const COMPACTION_LEAVES_BYTES: u64 = 32 << 20;
/// Checks of the free space for each count of open file descriptors: with many descriptors counting takes long.
pub const DESCRIPTORS_COUNTED_EVERY: u64 = 10;
/// Bytes kept back in a file of the data directory for registry entries, log states and names, which must find room
/// even if another program has filled the disk: enough for the first states of some 8,000 partitions.
pub const DISK_RESERVE_BYTES: u64 = 32 << 20;
/// Time between checks of the free space, ms.
pub const DISK_CHECK_MS: u64 = 1_000;
/// Pause before small files that found no room on disk are written again, ms: as often as the free space is checked.
pub const STORE_RETRY_MS: u64 = 1_000;
/// Pause before a failed deletion of removed partitions is tried again, ms: it only costs disk space.
pub const REMOVAL_RETRY_MS: u64 = 10_000;
/// Time between requests for the list of voters, ms: a new controller is known before another one is replaced.
pub const VOTERS_REFRESH_MS: u64 = 5_000;
/// Time by which the wall clock may be ahead of retention's before a warning is logged, ms. Smaller corrections are
/// caught up with within minutes.
pub const RETENTION_UNBELIEVED_WARN_MS: i64 = 60_000;
/// Batches of checkpoints that wait to be written at most: one per shard, and some more. Others are dropped.
pub const CHECKPOINT_QUEUE: usize = 256;
/// Lines about the lag of groups on one broker's page of metrics, one for each group and topic: each is a time series in
/// Prometheus, and anybody can make up groups.
pub const GROUP_LAG_SERIES_MAX: usize = 1_000;
/// Committed offsets that one measurement of that lag looks at: they take some ms of the control thread.
pub const GROUP_LAG_PARTITIONS_MAX: usize = 50_000;
/// Least time between two such measurements, ms: as often as people look.
pub const GROUP_LAG_PAUSE_MS: u64 = 2_000;
/// Age from which on a measurement is not shown, ms: one that was made for the last reading of the page, a minute before.
pub const GROUP_LAG_AGE_MS_MAX: u64 = 120_000;
/// Time for the answer of another broker about the ends of its partitions, ms: then their groups are left out.
pub const GROUP_LAG_PATIENCE_MS: u64 = 2_000;
/// Lines of the audit log that wait for its file, or for its topic, while as many are being written: some seconds of steady changes.
pub const AUDIT_QUEUE_LINES: usize = 10_000;
/// Bytes of lines in one batch of the audit log's topic: well within a message between brokers.
pub const AUDIT_BATCH_BYTES_MAX: usize = 512 * 1024;
/// `retention.ms` with which that topic begins: 90 days, since abuse is often noticed late.
pub const AUDIT_RETENTION_MS: u64 = 90 * 86_400_000;
/// Least `retention.ms` that clients can give it: for a week, a line says who has shortened it.
pub const AUDIT_RETENTION_MS_MIN: i64 = 7 * 86_400_000;
/// Time for the replicas of that topic to take a batch, ms: more than a silent follower stays in the ISR.
pub const AUDIT_APPEND_MS: u64 = 10_000;
/// Pause before that batch is sent again, ms: about as long as a failover takes.
pub const AUDIT_RETRY_MS: u64 = 500;
/// Time between two log lines that say why that topic cannot be written, and before the first one, ms.
pub const AUDIT_COMPLAINT_MS: u64 = 10_000;
/// Time for which a stopping broker still tries to write its audit log, ms.
pub const AUDIT_STOP_MS: u64 = 3_000;
/// Bytes of one change that the audit log keeps.
pub const AUDIT_DETAILS_BYTES_MAX: usize = 4_096;
/// Time after which the same refusal is written to the audit log again, ms.
pub const AUDIT_REPEAT_MS: u64 = 60_000;
/// Refusals that are remembered for that.
pub const AUDIT_REPEATS_MAX: usize = 10_000;
/// Checked `authorization` texts of gRPC clients that are remembered, so that a call does not hash a password again.
pub const LOGINS_REMEMBERED_MAX: usize = 10_000;
/// Bytes of a request before its client has logged in: a login with a long token, and the header around it.
pub const LOGIN_REQUEST_BYTES_MAX: usize = 66 * 1024;
/// Longest time between two looks at the login of an open stream of commands, ms. Changes of users are seen at once.
pub const LOGIN_CHECK_MS: u64 = 60_000;
/// Longest time for which a consumer is not read because it has used too much, ms. If it then comes too early, it gets no records.
pub const MUTED_MS_MAX: u64 = 30_000;
/// Time within which a Kafka client has to log in, ms: a password may have to wait for guesses of others.
pub const LOGIN_MS_MAX: u64 = 60_000;
/// Bytes of a name in the audit log.
pub const AUDIT_NAME_BYTES_MAX: usize = 256;
/// Time between a refused login and the end of its connection, ms: its client reads the refusal first.
pub const LAST_ANSWER_MS: u64 = 1_000;
/// Time between two looks at the keys of whoever signs tokens, ms: new ones are published some time before they are used.
pub const KEYS_REFRESH_MS: u64 = 60_000;
/// Shortest time between two attempts to read those keys, ms: after a failure, or when a token has a key that is not known.
pub const KEYS_PAUSE_MS: u64 = 3_000;
/// Longest time that a login waits for the keys to be read again, ms. Some clients give up after 10 s.
pub const KEYS_WAIT_MS_MAX: u64 = 8_000;
/// Logins that may wait for the next attempt. Anybody can make up a key id, and a waiting gRPC call keeps a place of its listener.
pub const KEYS_WAITERS_MAX: usize = 512;
/// Shortest time between two writes of the addresses from which users have logged in, ms: the whole file is written each time.
pub const KNOWN_LOGINS_STORE_MS: u64 = 5_000;
/// Period in which the same refusal of a login from the same address is logged once, ms.
pub const LOGIN_REFUSALS_PERIOD_MS: u64 = 60_000;
/// Different refusals of logins that are logged in that period, so that strangers cannot fill the disk.
pub const LOGIN_REFUSALS_LOGGED_MAX: usize = 100;
/// Longest time that a gRPC client is held up at once because it has used too much, ms: well below its request timeout.
pub const QUOTA_HOLD_MS_MAX: u64 = 10_000;
/// Longest time that records wait because their producer's quota is used up, ms: well below the time after which clients
/// send them again.
pub const PRODUCE_HOLD_MS_MAX: u64 = 1_000;
