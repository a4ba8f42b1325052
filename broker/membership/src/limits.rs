//! Limits and timers of registration, heartbeats, shutdown and calls to controllers, each with its reason.

use protocol::ids::Millis;

/// Controllers remembered at most, configured and learned: a quorum has five or seven; hints must not fill memory.
pub const CONTROLLERS_MAX: usize = 32;

/// How long a broker that hears of a newer incarnation waits for its disk to record that, before it stops serving anyway, ms.
pub const ANNOUNCEMENT_STORE_MS: u64 = 500;
/// Time between two counts of the records that were set aside after a recovery, ms: how late health may learn of them.
pub const SET_ASIDE_CHECK_MS: u64 = 1_000;
/// One in so many of those checks also lists the truncated tails, of which there can be many more.
pub const CHECKS_PER_TAIL_COUNT: u32 = 5;
/// Partitions with such records that are reported by name. Every heartbeat repeats them.
pub const SET_ASIDE_EXAMPLES: usize = 3;
/// Items of the metadata feed folded into one image: a busy broker plans once for what came meanwhile, and a thread is
/// not held for long.
pub const FEED_GROUP_MAX: usize = 64;
/// A controller that has not opened the feed within a session timeout divided by this is left for the active one: ten round trips.
pub const FEED_OPEN_DIVISOR: u32 = 10;
/// ISR changes in one request: 100 bytes each, so a request stays far below the message limit.
pub const ISR_CHANGES_PER_REQUEST: usize = 2_000;
/// Time for one request of ISR changes, all attempts, ms: then its outcome counts as unknown and the replica asks
/// again.
pub const ISR_DEADLINE_MS: u64 = 2_000;
/// Log ends of leaderless partitions in one request: 50 bytes each, far below the message limit.
pub const REPORTS_PER_REQUEST: usize = 10_000;
/// Time for one request of log-end reports, including retries, ms. A new active controller gets all reports again
/// anyway.
pub const REPORT_DEADLINE_MS: u64 = 5_000;
/// Events waiting for the lifecycle task at most: a few heartbeats of every controller.
pub const LIFECYCLE_QUEUE: usize = 256;
/// Longest sleep of the lifecycle task, ms: it wakes for heartbeats anyway, this bounds how late a stop is seen.
pub const LIFECYCLE_TICK_MS: u64 = 1_000;
/// Time for one registration or proof chunk, all attempts, ms: longer than a controller failover.
pub const REGISTER_DEADLINE_MS: u64 = 5_000;
/// Partitions named in one chunk of a restart proof: 5 bytes each, far below the message limit.
pub const PROOF_PARTITIONS_PER_REQUEST: usize = 50_000;
/// Pause before a registration is tried again, ms. A failover of the controllers takes several of these.
pub const REGISTER_RETRY_MS: Millis = 200;
/// Pause before a restart proof is sent again, ms. The broker serves nothing until it is accepted.
pub const PROOF_RETRY_MS: Millis = 200;
/// Longest time that a shutdown waits until the broker's leaderships have moved, ms. Then the broker stops anyway, and
/// they move as after a crash. No record is lost.
pub const STOP_PATIENCE_MS: Millis = 30_000;
/// Most heartbeats whose send time is remembered. A lease lasts 4 heartbeat intervals, so answers to older ones are
/// useless.
pub const HEARTBEATS_REMEMBERED_MAX: usize = 64;
/// Loads of replicas in one heartbeat. A new active controller gets such heartbeats from all brokers at once, and must
/// still answer them well within a lease.
pub const LOADS_PER_HEARTBEAT: usize = 250;
/// All loads are sent again after this time, ms, in case the controller has lost them without the broker noticing.
pub const LOADS_REPEATED_MS: Millis = 600_000;
/// Unreachable brokers that one heartbeat names at most: 10 bytes each, and more than a cluster has.
pub const UNREACHABLE_REPORTED_MAX: usize = 1_000;
/// Reports of cluster links are sent for this long after they were made, ms. Their coordinator renews them every second.
pub const LINK_REPORTS_FRESH_MS: Millis = 5_000;
/// Problems of one link that a heartbeat names, unless it takes more to name one of each kind. Every heartbeat repeats
/// them, and `seawall link describe` has all.
pub const LINK_PROBLEMS_REPORTED_MAX: usize = 8;
/// Characters of such a problem's message, and of its cure: a few lines. Messages may quote the other cluster.
pub const LINK_PROBLEM_CHARS_MAX: usize = 600;
/// The setting of a controller that is no longer a voter is forgotten after this time, ms. A controller that has just
/// become a voter is named by the others within a few seconds.
pub const SETTING_KEPT_MS: Millis = 60_000;
/// While the active controller answers, standbys get a heartbeat only after this many intervals. That is a quarter of a
/// session, and each message wakes up both sides.
pub const STANDBY_HEARTBEATS: Millis = 5;
/// A broker that is in no ISR sends a heartbeat only after this many intervals. It must be less than a lease (4), so
/// that the broker has one when it is made leader.
pub const RESTING_HEARTBEATS: Millis = 3;
/// Reports of transactions in doubt that a broker keeps. Clients can cause any number, so beyond this the dismissed ones go, and then the
/// oldest. At 4 KiB each, they take at most a quarter of a full disk's reserve.
pub const DOUBTS_MAX: usize = 2_000;
/// Bytes of such a report that heartbeats repeat. Only a very long id is cut short.
pub const DOUBT_EXAMPLE_BYTES: usize = 512;
/// Time until a report that could not be stored is tried again, ms. A full disk takes a while to get room.
pub const DOUBT_RETRY_MS: u64 = 5_000;
