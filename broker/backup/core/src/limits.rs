//! Limits and timers of a backup's writers, with their reasons.

use protocol::ids::Millis;

/// A pack is closed at this size, bytes: a request then costs little beside its transfer, and is still repeated quickly.
pub const PACK_BYTES: usize = 32 * 1024 * 1024;
/// A partition with this much in one upload gets packs of its own, bytes. Sealing need not upload those again.
pub const OWN_PACK_BYTES: usize = 2 * 1024 * 1024;
/// Packs that one upload has in memory, being filled or written. A store needs several requests at once to reach its speed.
pub const PACKS_IN_MEMORY: usize = 4;
/// Most that one read takes from the logs, bytes, unless a single batch is larger. The first packs of an upload have twice this size,
/// so that it ends in time on a slow connection.
pub const READ_BYTES: usize = 4 * 1024 * 1024;
/// Most partitions in one read, so that producers never wait long for their shard.
pub const READ_PARTITIONS_MAX: usize = 256;
/// Reads that a throttled broker makes in a second, so that an upload gets its turn among the seals.
pub const THROTTLED_READS_PER_SECOND: u64 = 8;

/// An upload begins no read after this time, ms, so that its answer usually comes before [`CUT_WAIT_MS`] is over.
pub const UPLOAD_MS: u32 = 3_000;
/// A round's upload is spread over this share of the interval, in percent, or of the default one if that is shorter. The RPO grows by as much.
pub const SPREAD_PERCENT: u64 = 30;
/// It is never slowed below this many bytes in a millisecond, since a small upload disturbs nobody.
pub const SPREAD_BYTES_PER_MS_MIN: u64 = 8 * 1024;
/// Most that it reads between two pauses, bytes. Reading and encrypting that takes less time than a write.
pub const SPREAD_READ_BYTES: usize = 128 * 1024;
/// It takes reads of the full size while it is this late, ms: more than the timers of a busy machine are.
pub const SPREAD_SLACK_MS: Millis = 50;
/// Most partitions in one upload. Order and answer then have about 15 MB each, and the others follow at once.
pub const UPLOAD_PARTITIONS_MAX: usize = 100_000;
/// Most places in an answer, in a seal's order, or waiting for a cut. Each takes about 70 bytes of a message.
pub const PLACES_MAX: usize = 200_000;
/// Errors of one upload that keep their text. A broker without a lease has the same one for every partition.
pub const ERRORS_EXPLAINED_MAX: usize = 16;

/// How long a cut waits for its uploads, ms. With the default interval, the newest complete cut is then under 10 s old.
pub const CUT_WAIT_MS: Millis = 4_000;
/// Longest time between two rounds while a pin or finished uploads wait for a cut, ms: the default interval.
pub const HURRIED_INTERVAL_MS: Millis = 5_000;
/// A cut has all rows and groups at least this often, ms, which limits how many cuts a reader has to load.
pub const FULL_AFTER_MS: Millis = 60 * 60 * 1_000;
/// A cut is also full once the cuts since the last full one have this many times its size.
pub const FULL_AFTER_SIZES: u64 = 2;
/// Cuts that are watched until they are complete. Each takes memory for the partitions that it lacks.
pub const WATCHED_CUTS_MAX: usize = 8;
/// Cuts that wait while the store is away. They are written one by one afterwards, and delay the next new cut by that time.
pub const QUEUED_CUTS_MAX: usize = 32;
/// Most ends and offsets of groups in those cuts together. Each takes about 100 bytes.
pub const QUEUED_ITEMS_MAX: usize = 400_000;
/// Pause before the archivist tries a step again, ms: short beside a round.
pub const RETRY_MS: Millis = 500;
/// Longest pause before a history that is damaged or gone is loaded again, ms: short beside its repair.
pub const RELOAD_MS_MAX: Millis = 30_000;
/// Every broker is told all its keeps this often, ms, in case one has not reached a replica.
pub const ALL_KEEPS_MS: Millis = 60_000;

/// A copy tells this many holes apart, since its row in every cut has them. The last one then stands for all later ones too, with the
/// records between them, so the copy begins again in any log that names another salvage or none.
pub const HOLES_MAX: usize = 16;
/// Health names this many ranges of offsets that were uploaded again after a salvage, oldest first. Every heartbeat has them.
pub const REPLACED_NAMED_MAX: usize = 20;

/// After `quorum recover`, the next cut of the earlier incarnation has to be overdue by this long, ms, before the archivist
/// writes its own. That covers [`CUT_WAIT_MS`] and the default interval, so by default it holds whatever the clocks show.
pub const RECOVERY_QUIET_MS: Millis = 10_000;
/// It halts once so many of these waits have ended with a newer cut. A fenced archivist can only finish the one that it was writing.
pub const RECOVERY_LOOKS_MAX: u32 = 3;
/// A cut with records that a recovery has lost is reported for this long, ms: time to notice it before it expires.
pub const SUPERSEDED_MS: Millis = 7 * 24 * 60 * 60 * 1_000;
/// An archivist waits this long under its lease, ms, before it disputes another's cuts, and between attempts. One that has only found a
/// cut of its successor hears of that meanwhile, or loses its lease.
pub const RIVAL_WAIT_MS: Millis = 30_000;
/// The archivist looks for the pins of rivals this often, ms. Its reviews list the pins too, but hours apart if the window is long.
/// Restores do not depend on either.
pub const RIVALS_LIST_MS: Millis = 10 * 60 * 1_000;

/// New uploads are anchored in the metadata this often, ms. Each anchor takes a batch, and a new archivist has the later uploads read again.
pub const ANCHOR_MS: Millis = 60_000;
/// They are also anchored once they have this many bytes, which the leaders read in a few seconds.
pub const ANCHOR_BYTES: u64 = 1024 * 1024 * 1024;

/// Seals that run on a broker at once. Each has one pack in memory.
pub const SEALS_RUNNING_MAX: usize = 4;
/// Seals that wait for one of those places. With a round a minute, a broker still seals 90,000 partitions a day.
pub const SEALS_WAITING_MAX: usize = 64;
/// How long a seal waits for a cut that can adopt it, ms. It holds up expiry meanwhile, and is ordered again later.
pub const SEAL_PATIENCE_MS: Millis = 30_000;
/// How long a seal waits for the transactions in its stretch to end, ms. It keeps others waiting meanwhile, and is ordered again later.
pub const STABLE_PATIENCE_MS: Millis = 1_000;
/// Pause between two looks at the last stable offset, ms: most transactions are shorter.
pub const STABLE_POLL_MS: Millis = 200;
/// A compacted partition is uploaded again to drop removed values once in this many `backup.seal.ms`: a week by default.
pub const REWRITE_SEAL_PERIODS: u64 = 7;
/// A copy is pruned once it has had deleted records for this many `backup.seal.ms`. Under steady retention, seals drop them within two.
pub const PRUNE_SEAL_PERIODS: u64 = 3;
/// Uploads of these two kinds that run or wait on a broker at once. They leave half of its places to other seals.
pub const REWRITES_MAX: usize = SEALS_RUNNING_MAX / 2;
/// The wait after a failed upload of a whole partition doubles at most this often: up to an hour by default.
pub const REWRITE_BACKOFF_STEPS: u32 = 7;
/// Erased records are due to be out of new cuts within this many `backup.seal.ms`: one for the leader's report, and a period of rewrites.
pub const ERASURE_SEAL_PERIODS: u64 = REWRITE_SEAL_PERIODS + 1;
/// The tail of a deleted topic is repacked at this age, in `backup.seal.ms`. By default, the topic is purged before that.
pub const REPACK_SEAL_PERIODS: u64 = 3;
/// Most tails that are repacked together. They share one pass over the cuts, and each takes a request for its pack.
pub const REPACK_PARTITIONS_MAX: usize = 1_024;
/// A repack that the store has failed is tried so often in each `backup.seal.ms`. Every attempt reads its cuts again.
pub const REPACK_ATTEMPTS: u64 = 4;
/// Time between two reads of what the last expiry has noted, and the age of a history at the first, ms. Erasure is a matter of days, but
/// whoever has removed the cause waits for the finding to end.
pub const NOTE_READ_MS: Millis = 10 * 60 * 1_000;
/// Such reads that fail for this long are reported, ms. A single one fails if an expiry replaces the note at that moment.
pub const NOTE_TROUBLE_MS: Millis = 60 * 60 * 1_000;
/// The window of a history until an expiry has noted one, ms: the two weeks of the examples.
pub const ASSUMED_WINDOW_MS: Millis = 14 * 24 * 60 * 60 * 1_000;
/// Cuts are reported once they have outlasted the window by this much, ms. One day passes between two expiries. The other is for the
/// time that one takes, and for the hours by which its window begins early, at a full cut.
pub const EXPIRY_SLACK_MS: Millis = 2 * 24 * 60 * 60 * 1_000;
/// Rounds after which a seal that has failed is ordered again: half a minute by default.
pub const SEAL_RETRY_ROUNDS: u64 = 6;

/// A store that fails for this long is reported, ms. Shorter outages are common, and cost nothing.
pub const STORE_TROUBLE_MS: Millis = 15_000;
/// The backup is behind if its newest complete cut is this much older than the interval, ms: a change of the archivist takes less.
pub const BEHIND_MS: Millis = 60_000;
/// From this age on, that is critical, ms.
pub const FAR_BEHIND_MS: Millis = 15 * 60 * 1_000;
/// A new archivist has this long, beside two intervals, to complete a cut before an old one is reported, ms.
pub const FIRST_CUT_MS: Millis = 20_000;
/// Seals of a partition that fail for this long are reported, ms: longer than a transaction may stay open by default.
pub const SEAL_TROUBLE_MS: Millis = 60 * 60 * 1_000;

/// Least time between two checks of objects, ms. Stores charge for each request, and this allows ten a second.
pub const CHECK_GAP_MS: Millis = 100;
/// Pause before each pass over the backup's objects, and after a check has failed, ms. It keeps a small backup from being read all the time.
pub const CHECK_PAUSE_MS: Millis = 20_000;
/// Pause before each pass over the pinned and older cuts, ms. It lists folders, which costs more than reading.
pub const REVIEW_PAUSE_MS: Millis = 60_000;
/// Objects that seem damaged, and wait for their second check. With so many, the pass stops and no report is taken. As many wait for a
/// review, besides those of the round that is being searched. Of further ones only the round is noted, and each round once.
/// No report of a cut or an index is taken either while so many reported ones wait for their first check.
pub const SUSPECTS_MAX: usize = 256;
/// An object that a reader has reported is checked for that only once in this time, ms. A restore that is stuck reports it every few
/// seconds. At most [`SUSPECTS_MAX`] objects are taken in that time, and the passes find the others.
pub const REPORTED_MS: Millis = 60 * 60 * 1_000;
/// Checks that fail for this long are reported, ms. An outage of the store is reported sooner, by the cuts.
pub const CHECK_TROUBLE_MS: Millis = 10 * 60 * 1_000;
/// Time between two listings of the objects of a thousand rounds, ms. Stores charge much for listings, and this covers a window of two
/// weeks in a quarter of an hour.
pub const CENSUS_GAP_MS: Millis = 4_000;
/// Cuts that are searched for the objects of a round that has lost one. Only a long seal is named later, and the passes find that.
pub const NAMING_CUTS_MAX: u64 = 64;
/// Damaged objects of older cuts that are tried again and again. The passes come back to the others.
pub const FINDINGS_MAX: usize = 256;
/// Each of them lengthens the pause before one is tried again by so much, ms, which leaves most of the rate to the passes.
pub const FINDING_PAUSE_MS: Millis = 1_000;
/// A backup that has not been read back in full for this long is reported, ms. The default rate downloads 2.7 TB in that time.
pub const UNREAD_MS: Millis = 30 * 24 * 60 * 60 * 1_000;

/// Pause after each pass over the maps, ms. Their loss costs only time, so they leave most of the rate to the records.
pub const MAP_PASS_PAUSE_MS: Millis = 6 * 60 * 60 * 1_000;
/// Pause after a map could not be written, ms. Each attempt downloads its cuts again.
pub const MAP_RETRY_MS: Millis = 60_000;
