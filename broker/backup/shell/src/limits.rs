//! Limits and timers of a broker's part in backup and restore, with their reasons.

use protocol::ids::Millis;

/// Longest wait for a broker's answer to a step of a cut, ms. Commits go on much sooner by themselves, and a broker that is gone is
/// fenced by then, so this is for the offsets and ends of a very large cluster.
pub const CUT_PATIENCE_MS: Millis = 10_000;
/// Longest wait for an upload, ms: just under the time that a listener gives any call, because a slow store may need it.
pub const UPLOAD_PATIENCE_MS: Millis = 110_000;
/// Longest wait for a broker's answer to any other request, ms: it may have to call the store several times.
pub const BROKER_PATIENCE_MS: Millis = 30_000;
/// Longest wait for the cuts of cluster links, ms. Every other topic's cut waits with them.
pub const LINKS_PATIENCE_MS: Millis = 2_000;
/// How long a broker waits for a seal before it answers that it is under way, ms: well within [`BROKER_PATIENCE_MS`].
pub const SEAL_ANSWER_MS: Millis = 10_000;
/// A seal that nobody has asked about for this long is given up, ms: its archivist is gone.
pub const SEAL_ORPHANED_MS: Millis = 20_000;
/// A broker reads a history's first object again after this time, ms, so that it does not fill a directory that is no longer mounted.
pub const REOPEN_MS: Millis = 60_000;
/// Work and questions that wait for one of the two threads. Each takes them in at once, so senders hardly ever wait.
pub const QUEUE_MAX: usize = 64;

/// Unreadable places that wait to be reported to the archivist. It takes fewer objects than that in an hour, so further ones are dropped.
pub const SIGHTINGS_MAX: usize = 1_024;
/// Pause before such a report is sent again, ms: a round by default.
pub const SIGHTING_RETRY_MS: Millis = 5_000;
/// How often it is sent again. That outlasts a change of the archivist, and one of release 0.3 never takes it.
pub const SIGHTING_RETRIES: u32 = 12;

/// Time between two reports for health and metrics, ms: heartbeats carry a report only while it is fresh.
pub const REPORT_INTERVAL_MS: Millis = 1_000;
/// Pause before the stores are searched again for a backup that a recovery has lost, ms. Each failure is logged.
pub const LOST_START_RETRY_MS: Millis = 60_000;
/// How long a command looks for the archivist, ms: a new one is appointed by then.
pub const ARCHIVIST_SEARCH_MS: Millis = 10_000;
/// Pause between two questions to the archivist, ms: short beside a round.
pub const ARCHIVIST_POLL_MS: Millis = 100;
/// Longest search for the beginning of the window, ms: the answer has to reach a client that waits 3 s for each attempt.
pub const WINDOW_MS: Millis = 2_500;
/// Longest time for starting a backup, and for waiting for a cut to pin, ms. The call itself ends soon after.
pub const COMMAND_MS: Millis = 100_000;
/// How long a command waits for all brokers to know of its change, ms: the metadata feed is hardly ever further behind.
pub const APPLIED_MS: Millis = 2_000;

/// Pause before a restore tries again to open its store, ms. An operator has to correct the broker's configuration first.
pub const RESTORE_STORE_RETRY_MS: Millis = 5_000;
/// Least time between two looks at which partitions of a restore a broker leads, ms. Each goes through all of them.
pub const RESTORE_IMAGE_PAUSE_MS: Millis = 100;
