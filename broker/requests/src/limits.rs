//! Limits and timers of requests, logins, quotas and the audit log, each with its reason.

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
/// Partitions in one request: as many as a Kafka request can name, and more than a cluster has.
pub const REQUEST_PARTITIONS_MAX: usize = 500_000;
/// Partitions that a request can name without being charged for them. Brokers ask each other for no more at a time, which
/// is also the most that c2f7606 and 54e2009 answer.
pub const REQUEST_PARTITIONS_FREE: usize = 10_000;
/// Memory for each further partition of a request while it is answered, bytes, roughly.
pub const REQUEST_PARTITION_BYTES: usize = 512;
/// Memory for these in all requests together, bytes: enough for all partitions of the largest cluster.
pub const PARTITION_LISTS_BYTES: usize = 128 << 20;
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
/// Longest time between two looks at the login of an open stream of commands, ms. Changes of users are seen at once.
pub const LOGIN_CHECK_MS: u64 = 60_000;
/// Bytes of a name in the audit log.
pub const AUDIT_NAME_BYTES_MAX: usize = 256;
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
