//! Limits and waits of the decisions, each with its reason. None of them can be configured.

use protocol::ids::Millis;
use protocol::metadata::batch::BATCH_BYTES_MAX;

/// Bytes of facts in one batch: the limit of an entry, less 64 KiB for its framing and for low estimates.
pub const BATCH_FACT_BYTES_MAX: usize = BATCH_BYTES_MAX - (64 << 10);
/// Partitions that the background work of one batch changes: about 20 ms of applying, during which heartbeats wait.
pub const WORK_PARTITIONS_MAX: usize = 5_000;
/// Partitions that the background work of one batch examines, changed or not.
pub const WORK_SCAN_MAX: usize = 20_000;
/// Registered brokers: every batch checks each of them.
pub const BROKERS_MAX: usize = 1_000;
/// Data directories of one broker. It uses one; more are reserved.
pub const DIRECTORIES_MAX: usize = 16;
/// Listeners of one broker for applications, besides the first: one for each network or method of authentication.
pub const LISTENERS_MAX: usize = 16;
/// Partitions of one topic: with three replicas each, their creation fits one batch.
pub const TOPIC_PARTITIONS_MAX: u32 = 10_000;
/// Partitions of all live topics: decisions were measured up to this number.
pub const CLUSTER_PARTITIONS_MAX: usize = 200_000;
/// Replicas of one partition, as for the config `default.replication.factor`.
pub const REPLICATION_MAX: u32 = 32;
/// Partitions that one election request decides on.
pub const ELECTIONS_MAX: usize = 5_000;
/// How long a broker must have been active before leadership returns to it: one that restarts again and again would
/// interrupt its partitions each time.
pub const PREFERRED_HOLD_MS: Millis = 30_000;
/// Time between two checks for partitions that their preferred replica does not lead.
pub const PREFERRED_CHECK_MS: Millis = 5_000;
/// Leaderships that one such check returns: each move interrupts its partition for a moment.
pub const PREFERRED_MOVES_MAX: usize = 100;
/// Partitions that one such check examines. The next one continues there.
pub const PREFERRED_SCAN_MAX: usize = 5_000;
/// Time between two checks for deleted topics to purge.
pub const PURGE_CHECK_MS: Millis = 1_000;
/// Time between two steps that give up deleted topics because a disk is short of space. Meanwhile brokers remove the
/// data of the last step and report their free space.
pub const ROOM_CHECK_MS: Millis = 3_000;
/// Topic ids in one error message.
pub const IDS_NAMED_MAX: usize = 10;
/// Topics purged or given up in one batch: every broker then removes their directories.
pub const PURGES_MAX: usize = 100;
/// Brokers and data centres in one explanation.
pub const VERDICTS_MAX: usize = 64;
/// Partitions named when a broker cannot be stopped or removed.
pub const PARTITIONS_NAMED_MAX: usize = 5;
/// ISR proposals in one request. A leader with more of them sends several.
pub const ALTERATIONS_MAX: usize = 10_000;
/// Commands in one batch: heartbeats wait while it is decided.
pub const COMMANDS_MAX: usize = 1_000;
/// Commands in one batch that may scan many partitions without writing anything, such as dry runs. The limit on a batch's bytes does not
/// bound them, and heartbeats wait meanwhile.
pub const READ_ONLY_SCANS_MAX: usize = 8;
/// Partitions that one request may move.
pub const MOVES_MAX: usize = 5_000;
/// The controller starts no moves of its own while this many are under way. Even with tiny partitions, 50 are enough to hide the round
/// trips.
pub const DRAIN_MOVES_MAX: usize = 50;
/// Time between two checks for replicas on draining brokers: short, because a drain of many small partitions waits for
/// it.
pub const DRAIN_CHECK_MS: Millis = 100;
/// Time until the next check if no replica on a draining broker could move.
pub const DRAIN_BLOCKED_MS: Millis = 5_000;
/// How long the target broker of a move may be silent before the move is redirected to another one: longer than a restart takes.
pub const MOVE_REDIRECT_MS: Millis = 60_000;
/// Time between two checks of topics whose replication factor is being changed: each examines all of their partitions.
pub const REPLICATION_CHECK_MS: Millis = 500;
/// Partitions named in the reply to a change of the replication factor.
pub const REPLICATION_LISTED_MAX: usize = 1_000;
/// Replicas examined to describe all drains: some tens of ms.
pub const DRAIN_COUNTED_MAX: usize = 200_000;
/// Replicas that one check of draining brokers examines: each may be compared with every broker.
pub const DRAIN_SCAN_MAX: usize = 1_000;
/// Moves, and replicas that cannot move, named in one reply.
pub const MOVES_LISTED_MAX: usize = 5_000;
/// Time between two checks for partitions to recover under `unclean.recovery.policy=longest`.
pub const UNCLEAN_CHECK_MS: Millis = 500;
/// Partitions that one such check decides on.
pub const UNCLEAN_MAX: usize = 1_000;
/// Silence after which a controller counts as down, unless its maximum election timeout is longer. It answers several
/// heartbeats a second.
pub const CONTROLLER_SILENT_MS: Millis = 3_000;
/// Silence after which it is unknown whether a controller runs, unless its maximum election timeout is longer. A busy machine delays a few
/// heartbeats.
pub const CONTROLLER_SUSPECT_MS: Millis = 500;
/// Entries by which a controller may be behind: about a second of steady changes.
pub const CONTROLLER_LAG_MAX: u64 = 1_000;
/// Partitions named in one finding about the cluster's health.
pub const HEALTH_NAMED_MAX: usize = 5;
/// Largest tolerated difference between wall clocks: far more than the error of NTP plus the delay of a report.
pub const CLOCK_AHEAD_MS_MAX: u64 = 10_000;
/// Free bytes below which a disk counts as almost full, if they are also less than [`DISK_LOW_PERCENT`].
pub const DISK_LOW_BYTES: u64 = 1 << 30;
/// Free space in percent, so that a small empty disk does not count as almost full.
pub const DISK_LOW_PERCENT: u64 = 10;
/// Share of the allowed file descriptors, in percent, at which health starts to warn.
pub const DESCRIPTORS_USED_PERCENT: u64 = 80;
