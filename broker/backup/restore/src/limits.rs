//! Limits and timers of a restore, each with the reason for its value.

use protocol::ids::Millis;

/// Batches that a broker has appended and that are not committed yet, bytes. One more piece of the backup may exceed it. At a
/// gigabyte a second, it covers a sync and a round trip of 100 ms together.
pub const IN_FLIGHT_BYTES: usize = 128 << 20;
/// The part of that which one partition may have, bytes, so that one which cannot commit leaves room for the others.
pub const PARTITION_IN_FLIGHT_BYTES: usize = 32 << 20;
/// Appends that a broker has in flight. Slowly written partitions have many small ones, which should share their syncs.
pub const APPENDS_IN_FLIGHT: usize = 4_096;
/// How long the others wait for a partition that commits nothing, ms: twice what a silent follower stays in the ISR by default.
pub const STALL_MS: Millis = 10_000;
/// Batches of failed partitions that are read in vain before reading begins again without them, bytes. Beginning again loses about
/// as much that was read ahead.
pub const WASTED_BYTES_MAX: usize = 64 << 20;
/// Partitions that a broker asks or trims at a time, so that its shards get to other requests in between.
pub const PARTITIONS_AT_ONCE: usize = 1_024;
/// How often a leader is asked for its log before the other partitions begin without it. It may still be opening the log.
pub const SHAPE_ATTEMPTS: u32 = 5;
/// First pause of a broker after an error, ms. It doubles with each further one.
pub const BACKOFF_MS_MIN: Millis = 100;
/// Longest such pause, ms. Each attempt reads from the store again.
pub const BACKOFF_MS_MAX: Millis = 10_000;

/// Shortest time between two surveys of the leaders, ms. A small restore takes two or three of them.
pub const SURVEY_MS: Millis = 250;
/// That time grows by 1 ms for this many partitions, since each survey names all of them.
pub const SURVEY_PARTITIONS_PER_MS: usize = 40;
/// Pause of the overseer after a failed read of the store, ms.
pub const LOAD_RETRY_MS: Millis = 5_000;
/// The time over which the speed is averaged, ms: long enough for a steady estimate of the time left.
pub const RATE_WINDOW_MS: Millis = 15_000;
/// How long something may fail before an operator hears of it, ms. That is longer than an election.
pub const TROUBLE_MS: Millis = 10_000;
/// Problems in one report. With many brokers, they mostly have one cause.
pub const PROBLEMS_MAX: usize = 10;
/// One read of a log whose holes are looked for, bytes: little enough not to hold up its shard.
pub const READ_BACK_BYTES: usize = 1 << 20;
/// Offsets that are left out at once. They take 2,048 batches, which are built in memory. A leader fills no longer gap either.
pub const HOLE_OFFSETS_MAX: u64 = 1 << 42;
/// Skipped ranges that are named for one partition. `seawall backup verify` names all that are damaged.
pub const PARTITION_SKIPS_NAMED_MAX: usize = 8;
/// Skipped ranges that are named for a restore.
pub const SKIPS_NAMED_MAX: usize = 100;
/// Offsets of groups in one request, bytes: a quarter of what brokers take from each other.
pub const OFFSETS_BYTES: usize = 1 << 20;

/// Names or patterns in one list of a request, other than topics. Every name in the backup is compared with each.
pub const CHOICES_MAX: usize = 256;
/// Topics that a request may name.
pub const TOPIC_CHOICES_MAX: usize = 10_000;
/// Histories that are searched for what a request wants. With more, it has to name one.
pub const HISTORIES_SEARCHED_MAX: usize = 32;
/// A plan warns if its cut is older than the time that was asked for by more than this, ms. Cuts are seconds apart.
pub const EARLIER_MS_SHOWN: Millis = 60_000;
/// Likewise if there are more later cuts than this, without a time. The last few are often still being uploaded.
pub const LATER_CUTS_SHOWN: u64 = 12;
/// Differences that a plan lists. More are only counted.
pub const DIFFERENCES_MAX: usize = 2_000;
/// Different warnings in a plan.
pub const WARNINGS_MAX: usize = 100;
/// Topics or groups that a message names. More are only counted.
pub const NAMES_SHOWN_MAX: usize = 5;
/// ACLs, passwords or quotas in one command. With the longest names, they still fit a metadata batch.
pub const RULES_PER_COMMAND: usize = 400;
/// Partitions that one command creates, unless a single topic has more. They take about a quarter of a metadata batch.
pub const PARTITIONS_PER_COMMAND: usize = 5_000;
/// Bytes of a topic's name and configs that count as one such partition.
pub const COMMAND_BYTES_PER_PARTITION: usize = 32;
/// Commands and questions that a plan has under way at a time.
pub const REQUESTS_AT_ONCE: usize = 32;
/// For how long each of them is tried again, ms. That outlasts the election of a controller or a coordinator.
pub const REQUEST_PATIENCE_MS: Millis = 10_000;
/// Pause between those attempts, ms.
pub const REQUEST_RETRY_MS: Millis = 500;
/// How long each pin of a restore lasts, ms. The cluster may be down for most of that.
pub const PIN_MS: Millis = 7 * 86_400_000;
/// How often a restore pins its cut again, ms. Each pin is an object, and several in a row may fail.
pub const PIN_RENEWAL_MS: Millis = 86_400_000;
/// Time between two attempts to renew the pin of a restore, ms: many fit into the days that a pin lasts.
pub const PIN_ATTEMPT_MS: Millis = 3_600_000;
/// The same after a failure, ms. The cut may have no pin at all.
pub const PIN_RETRY_MS: Millis = 60_000;
/// A plan warns of retention once the cut is older than `retention.ms` divided by this.
pub const RETENTION_WARNING_DIVISOR: u64 = 100;
/// Topics that a plan suggests for `--except`. The text may be that of an error, which has to fit into the headers of a response.
pub const EXCEPT_SUGGESTED_MAX: usize = 20;
