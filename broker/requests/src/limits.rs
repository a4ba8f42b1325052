//! Limits and timers of requests, logins, quotas and the audit log, each with its reason.

/// Time an administrative command forwarded for an application may take, ms: voter changes wait for a learner.
pub const ADMIN_DEADLINE_MS: u64 = 115_000;
/// Longest wait for every broker to apply a topic change, ms. A broker that needs longer is unhealthy, and clients
/// proceed without it.
pub const APPLIED_EVERYWHERE_MS_MAX: u64 = 5_000;
/// Longest time that a request waits for a topic to be created on demand, ms. The wait blocks the client's next
/// requests, and after it the client is told to retry.
pub const NEEDED_TOPIC_MS_MAX: u64 = 5_000;
/// Longest wait for the newest metadata, if an answer must not rest on older metadata, ms. After it the client is told to retry.
pub const NEWEST_IMAGE_MS_MAX: u64 = 2_000;
/// Items of one Kafka admin request that are processed concurrently. Enough for commands to share a few metadata
/// batches, and few enough that queries leave room for records in a shard's queue.
pub const ADMIN_ITEMS_AT_ONCE: usize = 64;
/// Time for a node's answer to a survey, ms: enough to connect across a continent, and little enough that `cluster health`
/// can ask twice within three seconds.
pub const SURVEY_ANSWER_MS: u64 = 600;
/// Pause between the surveys of a broker without a lease, ms. With 100 brokers, each then answers 100 pings a second.
pub const SURVEY_INTERVAL_MS: u64 = 1_000;
/// Partitions that an inspection names for each problem. The rest is counted.
pub const INSPECTION_NAMED_MAX: usize = 5;
/// Time for measuring what a change of configs would delete, ms: somebody is waiting at a terminal.
pub const DELETION_PREVIEW_MS: u64 = 2_000;
/// How long a request waits for a topic that this broker does not know yet, ms: the metadata feed is not further behind
/// than that while all is well.
pub const UNKNOWN_TOPIC_PATIENCE_MS: u64 = 500;
/// Longest time that a deletion of records waits for the mirror of their link, ms: one that keeps up needs under 2 s.
pub const MIRROR_WAIT_MS_MAX: u64 = 5_000;
/// How often a deletion of records looks whether the backup and the mirror have them, ms: short beside the time between two cuts.
pub const BACKUP_POLL_MS: u64 = 100;
/// Largest compressed batch that is checked on the shard's thread, in stored bytes. At this size, handing it to another
/// thread costs as much as the check.
pub const CHECKED_IN_PLACE_BYTES_MAX: usize = 16 * 1024;
/// The same for a batch that is not compressed: with the smallest records, this takes the shard some milliseconds.
pub const PLAIN_CHECKED_IN_PLACE_BYTES_MAX: usize = 4 << 20;
/// Decompressed bytes after which a check on the shard's thread is abandoned and restarted on another thread: about 0.1
/// ms of the shard's time.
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
/// Bytes of produced batches that a broker processes at once; further streams wait. Small compared with memory, and
/// large compared with what one disk syncs in a second.
pub const PRODUCE_BUDGET_BYTES: usize = 256 << 20;
/// Time for the coordinator to confirm a transaction's partitions, ms: longer than a failover takes. Meanwhile the
/// client's later batches wait, and after a timeout the client resends them.
pub const CONFIRMATION_MS: u64 = 5_000;
const _: () = assert!(CONFIRMATION_MS < protocol::limits::TRANSACTION_TRUST_MS);
/// Time that any batch may wait for the confirmation, ms: many times what it takes while a coordinator is available.
pub const CONFIRMATION_QUICK_MS: u64 = 200;
/// Bytes of batches that may wait longer than `CONFIRMATION_QUICK_MS`. They also count against the connections' memory,
/// most of which other applications need.
pub const UNCONFIRMED_BYTES: usize = 64 << 20;
/// Bytes of transactional ids in one answer: as much as Seawall's clients take.
pub const TRANSACTIONS_LISTED_BYTES_MAX: usize = 32 << 20;
/// Partitions in one request: as many as a Kafka request can name, and more than a cluster has.
pub const REQUEST_PARTITIONS_MAX: usize = 500_000;
/// Partitions that a request can name without reserving memory for them. Brokers never ask each other for more at a
/// time, and it is also the most that the builds c2f7606 and 54e2009 accept.
pub const REQUEST_PARTITIONS_FREE: usize = 10_000;
/// Memory for each further partition of a request while it is answered, bytes, roughly.
pub const REQUEST_PARTITION_BYTES: usize = 512;
/// Memory for the partition lists of all requests together, bytes: enough for all partitions of the largest cluster.
pub const PARTITION_LISTS_BYTES: usize = 128 << 20;
/// Longest time that one request waits while a shard checks stored timestamps, ms: well below the time after which
/// clients give up.
pub const TIMES_CHECK_MS: u64 = 2_000;
/// Part of the fetch budget that huge answers may hold or wait for together, bytes. The rest is for ordinary ones, which
/// would otherwise queue behind a huge one that waits.
pub const HUGE_FETCHES_BYTES: usize = 128 << 20;
/// Consecutive reads that may find more data than the fetch has reserved memory for, before the fetch is refused. The
/// second read usually fits.
pub const FETCH_READS_MAX: usize = 8;
/// Largest batch that a fetch reads before it has the batch's part of the budget, bytes. A shard answers many fetches
/// in one turn, so a larger one is only measured at first.
pub const FETCH_UNBUDGETED_BATCH_BYTES: usize = 2 << 20;
/// Partitions of one shard that a fetch reads with one message: enough for most consumers, and the shard soon gets to
/// other requests.
pub const READ_TOGETHER: usize = 128;
/// Longest wait of a fetch for more bytes, ms.
pub const FETCH_WAIT_MS_MAX: u64 = 30_000;
/// A fetch that has found too little pauses for up to a millisecond for each of so many bytes before it reads them again. Fewer cost
/// less than the timer.
pub const REREAD_BYTES_PER_MS: usize = 2 << 10;
/// The pause is at most the time since the fetch first found records divided by this number, so it is short where records come quickly.
pub const REREAD_PAUSE_DIVISOR: u32 = 4;
/// Longest such pause, ms: a tenth of what clients are willing to wait by default.
pub const REREAD_PAUSE_MS_MAX: u64 = 50;
/// How long a reader remembers which of its partitions are quiet, ms. Then it asks all of them again, which is rare enough to cost
/// little, and frees what it remembers of partitions that it no longer reads.
pub const QUIET_PARTITIONS_MS: u64 = 10_000;
/// The same for a reader whose partitions are all quiet, ms. Its memory does not grow, and asking would be all that it costs.
pub const QUIET_READER_MS: u64 = 120_000;
/// Bytes of one fetch answer, one batch excepted: with the largest batch it fits the message limit.
pub const FETCH_BYTES_MAX: usize = 16 << 20;
/// Bytes of fetch responses, and of other large responses to Kafka clients, that a broker holds at once, from before
/// they are read until they are sent. Small compared with memory, and large compared with what a network card sends in
/// a second.
pub const FETCH_BUDGET_BYTES: usize = 256 << 20;
/// A fetch gets at most the free fetch budget divided by this number, so that some is left for others.
pub const FETCH_BUDGET_SHARE: usize = 64;
/// Smallest share of the fetch budget with which a fetch is served, bytes. A larger batch gets a share of its own size.
pub const FETCH_BYTES_LEAST: usize = 64 << 10;
/// Fetches that wait for a part of the budget at most; they hold no memory meanwhile.
pub const FETCH_WAITERS_MAX: usize = 1_024;
/// Audit lines that may queue for the file or for the topic, in addition to as many that are being written: a few
/// seconds of steady changes.
pub const AUDIT_QUEUE_LINES: usize = 10_000;
/// Bytes of lines in one batch of the audit log's topic: well within a message between brokers.
pub const AUDIT_BATCH_BYTES_MAX: usize = 512 * 1024;
/// The initial `retention.ms` of the audit topic: 90 days, since abuse is often noticed late.
pub const AUDIT_RETENTION_MS: u64 = 90 * 86_400_000;
/// Lowest `retention.ms` that clients can set on the audit topic, so the record of who shortened it survives for a
/// week.
pub const AUDIT_RETENTION_MS_MIN: i64 = 7 * 86_400_000;
/// Time for the audit topic's replicas to acknowledge a batch, ms: longer than a silent follower stays in the ISR.
pub const AUDIT_APPEND_MS: u64 = 10_000;
/// Pause before a failed audit batch is resent, ms: about as long as a failover takes.
pub const AUDIT_RETRY_MS: u64 = 500;
/// Time before the first log message that the audit topic cannot be written, and between later ones, ms.
pub const AUDIT_COMPLAINT_MS: u64 = 10_000;
/// Time for which a stopping broker still tries to write its audit log, ms.
pub const AUDIT_STOP_MS: u64 = 3_000;
/// Bytes of one change that the audit log keeps.
pub const AUDIT_DETAILS_BYTES_MAX: usize = 4_096;
/// Time after which the same refusal is written to the audit log again, ms.
pub const AUDIT_REPEAT_MS: u64 = 60_000;
/// Refusals that are remembered in order to suppress repeats.
pub const AUDIT_REPEATS_MAX: usize = 10_000;
/// Checked `authorization` texts of gRPC clients that are remembered, so that a call does not hash a password again.
pub const LOGINS_REMEMBERED_MAX: usize = 10_000;
/// Longest time between two looks at the login of an open stream of commands, ms. Changes of users are seen at once.
pub const LOGIN_CHECK_MS: u64 = 60_000;
/// Bytes of a name in the audit log.
pub const AUDIT_NAME_BYTES_MAX: usize = 256;
/// Interval between refreshes of the token issuer's keys, ms. Issuers publish new keys some time before they use them.
pub const KEYS_REFRESH_MS: u64 = 60_000;
/// Shortest time between two attempts to read those keys, ms: after a failure, or when a token has a key that is not known.
pub const KEYS_PAUSE_MS: u64 = 3_000;
/// Longest time that a login waits for the keys to be read again, ms. Some clients give up after 10 s.
pub const KEYS_WAIT_MS_MAX: u64 = 8_000;
/// Logins that may wait for the next refresh of the keys. Limited because anybody can make up a key id, and each
/// waiting gRPC call occupies a slot of its listener.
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

/// How long a measurement waits for a coordinator, ms. One without a lease may not answer at all, and the figures of partitions must still
/// reach the client before it gives up.
pub const MEASURE_GROUPS_WAIT_MS: u64 = 1_000;
/// Most partitions, groups and committed offsets in one broker's measurement, so that it fits into a message. Further groups are left out,
/// and the answer says so.
pub const MEASURED_ENTRIES_MAX: usize = 400_000;

/// How many schema ids are skipped at least after a loss. Most registries have fewer schemas in all.
pub const SCHEMA_ID_GAP: i64 = 10_000;

/// For how long skipped schema ids are refused, ms. By default no producer retries a record for longer. Afterwards lost schemas can be
/// imported under their old ids.
pub const SCHEMA_IDS_REFUSED_MS: u64 = 300_000;

/// How long a write to `schema.topic` waits for ids to be skipped, ms. Its connection waits too, so it is then told to retry.
pub const SCHEMA_SKIP_MS: u64 = 5_000;

/// The pause between a leader's attempts to skip schema ids, ms. A registration within it may fail once.
pub const SCHEMA_SKIP_RETRY_MS: u64 = 50;

/// A topic in `schema.topic` that begins with this many records in another format is not a registry's, and is not read further.
pub const SCHEMA_FORMAT_RECORDS: usize = 1_000;

/// Contexts of a schema registry in one batch, and that the leader of its topic remembers. It reads its log again for others.
pub const SCHEMA_CONTEXTS_MAX: usize = 256;
/// Longest prefix of such a context, bytes, so that those that are remembered take little memory.
pub const SCHEMA_CONTEXT_BYTES_MAX: usize = 1_024;

/// An answer with fewer bytes of records costs too little to make its reader give way.
pub(crate) const CATCH_UP_BYTES_MIN: usize = 64 * 1024;
