//! Limits and timers of Kafka's protocol, each with its reason.

/// Least time for a deletion of records, ms: what a Kafka client allows is for the followers alone, and may be nothing,
/// while the leader, too, has work to do on its disk.
pub const DELETE_RECORDS_MS_MIN: u64 = 1_000;
/// Moves of replicas in one command: the controller decides on them within one batch.
pub const MOVES_PER_COMMAND: usize = 1_000;
/// Partitions in one page of a description of topics, as in Kafka.
pub const PARTITIONS_PER_PAGE_MAX: usize = 2_000;
/// The same for a connection of a Kafka client. Most have five requests under way, with a batch for each partition. It
/// also limits what the answers take if the client reads none.
pub const KAFKA_PRODUCE_IN_FLIGHT: usize = 1_024;
/// Memory for the answer to one batch of a Kafka client until it has left, bytes, roughly: it may have an error's text.
pub const PRODUCE_ANSWER_BYTES: usize = 512;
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
/// Bytes of a request before its client has logged in: a login with a long token, and the header around it.
pub const LOGIN_REQUEST_BYTES_MAX: usize = 66 * 1024;
/// Longest time for which a consumer is not read because it has used too much, ms. If it then comes too early, it gets no records.
pub const MUTED_MS_MAX: u64 = 30_000;
/// Time within which a Kafka client has to log in, ms: a password may have to wait for guesses of others.
pub const LOGIN_MS_MAX: u64 = 60_000;
/// Time between a refused login and the end of its connection, ms: its client reads the refusal first.
pub const LAST_ANSWER_MS: u64 = 1_000;
