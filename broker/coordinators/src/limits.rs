//! Limits and timers of coordinators, with their reasons.

use protocol::ids::Millis;

/// Partitions of an internal topic. Groups and transactional ids are spread over them by their hash, so the number can never
/// change; 50 share them out evenly among up to a dozen brokers, and are Kafka's default.
pub const PARTITIONS: u32 = 50;
/// Pause after a failed attempt to create an internal topic, ms: every consumer of a new cluster asks for one several times
/// a second.
pub const CREATION_PAUSE_MS: Millis = 1_000;
/// Replicas of an internal topic, where there are so many brokers. Controllers add them as brokers join.
pub const REPLICAS_MAX: u32 = protocol::limits::INTERNAL_REPLICAS_MAX;
/// Segment size of the internal topics, bytes: only whole segments free disk space, and there are many partitions.
pub const SEGMENT_BYTES: u64 = 16 << 20;
/// Largest batch in the internal topics, bytes: a group is one record, and one of 5,000 members takes several MiB. It
/// is also the most that `max.message.bytes` allows.
pub const BATCH_BYTES_MAX: usize = 16 << 20;
/// Size at which a batch stops taking further queued records, bytes: enough for thousands of commits.
pub const BATCH_BYTES: usize = 512 << 10;
/// Timeout of one append, ms. Giving up earlier would gain nothing, because reloading the log also starts with an
/// append.
pub const APPEND_TIMEOUT_MS: Millis = broker_engine::limits::PRODUCE_TIMEOUT_MS_MAX;
/// Longest time that clients wait for an append, ms. By then an unresponsive follower has left the ISR
/// (`replica.lag.max.ms`), and most clients have not timed out yet. Their later requests on the same connection, such
/// as heartbeats, are blocked meanwhile.
pub const ANSWER_PATIENCE_MS: Millis = 10_000;
/// Bytes of batches that all coordinators of a broker write at once. They don't wait for the budget of producers.
pub const APPEND_BUDGET_BYTES: usize = 4 * BATCH_BYTES_MAX;

/// The longest string that older versions of Kafka's messages and records can carry.
pub(crate) const STRING_BYTES_MAX: usize = i16::MAX as usize;

/// Requests that wait until the task of their partition takes them; then their connections wait.
pub const QUEUE: usize = 1_024;
/// Accepted but unanswered requests of one partition, mostly members that wait for others to join: a broker's limit of
/// client connections, plus room for those that were closed meanwhile. Also limits the queued writes.
pub const OPEN_REQUESTS_MAX: usize = 20_000;
/// How long a question waits for the coordinator if its client would not ask again, ms: the metadata feed is hardly ever
/// further behind, and most logs are read by then.
pub const PATIENCE_MS: Millis = 500;
/// Groups that one request names and that are asked for at a time.
pub const ASKED_TOGETHER: usize = 64;

/// Bytes of the log that are read at a time when a coordinator begins: a shard is held up for less than a millisecond.
pub const READ_BYTES: usize = 1 << 20;
/// Bytes read up to which the coordinators' own thread replays them: they hold it up for less than a millisecond.
pub const REPLAYED_IN_PLACE_BYTES_MAX: usize = 64 << 10;
/// Failures to read the log, up to 200 ms apart, after which a warning is logged: a change of leaders causes a few.
pub const LOAD_FAILURES_QUIET: usize = 10;

/// Smallest log that is compacted, bytes: a smaller one loads in about 50 ms.
pub const COMPACTED_BYTES_MIN: usize = 4 << 20;
/// A log is compacted when it is this many times as large as the live state, so compaction adds at most a third to the
/// writes.
pub const COMPACTED_SHARE: usize = 4;
/// Bytes of a snapshot that are written at a time: other groups wait a few ms for them.
pub const SNAPSHOT_PART_BYTES: usize = 256 << 10;
/// Pause before a failed deletion of compacted records is tried again, ms: it only costs disk space.
pub const TRIM_RETRY_MS: Millis = 10_000;

/// Time between a change of the metadata and the coordinators' look at it, ms: in a large cluster it changes all the
/// time, and members wait longer than that for new partitions anyway.
pub const TOPICS_DELAY_MS: Millis = 500;
/// Longest sleep of a task, ms: its timer stands still while the machine is suspended, and sessions and timeouts do not.
pub const SLEEP_MS_MAX: Millis = 60_000;

/// Marker calls that one coordinator may have in flight to one broker. At a few milliseconds each, that allows hundreds
/// a second, and transactions share calls beyond that.
pub const MARKER_CALLS_MAX: usize = 32;
/// Up to this many calls in flight, each carries the markers of a single transaction, so that a partition without
/// enough replicas delays no other transaction.
pub const MARKER_CALLS_APART: usize = 24;
/// Partitions in one such call: some ten KiB, of which each waits for its replicas.
pub const MARKERS_PER_CALL_MAX: usize = 1_000;
/// Pause before a marker is sent again, ms: the next leader is known by then in most cases, and the producer waits.
pub const MARKER_RETRY_MS: Millis = 50;
/// Longest wait for the answer to markers, ms: a little longer than the broker itself waits for its replicas.
pub const MARKERS_PATIENCE_MS: Millis = broker_engine::limits::MARKER_MS + 5_000;
/// Producer ids that a coordinator of transactions takes at a time. Those that are left when it ends are lost: a process
/// has four billion.
pub const PRODUCER_IDS_TAKEN: u32 = 1_000;
/// Pause before producer ids are requested again, ms. A broker that has none is in the middle of registering.
pub const PRODUCER_IDS_RETRY_MS: Millis = 100;

/// Pause between two looks for transactions whose markers seem to be lost, ms. Their producers and readers wait meanwhile.
pub const INQUIRY_INTERVAL_MS: Millis = 2_000;
/// How long any other transaction has to stand still before the coordinators are asked about it, ms. Few healthy ones do.
pub const INQUIRY_AFTER_MS: Millis = 15_000;
/// How long a coordinator may take to answer an inquiry, ms. It waits for one append at most.
pub const INQUIRY_PATIENCE_MS: Millis = 2_000;
/// Transactions in one inquiry: about 400 KB.
pub const INQUIRIES_MAX: usize = 10_000;

/// How long the refusal of a commit waits for a broker to say what its partitions have of the transaction, ms: several round trips
/// between data centres, and far less than clients wait.
pub const TRACE_PATIENCE_MS: Millis = 1_000;

/// Partitions of one broker that the report of a refused commit lists, some 70 bytes each. It counts the rest.
pub const TRACES_MAX: usize = 100;

/// How often a broker looks for records that it has set aside from `__transaction_state` after an unconfirmed election, ms. That only
/// lists a directory.
pub const LOST_RECORDS_CHECK_MS: Millis = 2_000;
