//! Limits and timers of the archive, with their reasons.

/// Bytes under one checksum, and the batches of one place unless a single batch is larger. Part of the format. A reader fetches no more
/// than this for one record, and a cut needs a thousand places for a gigabyte.
pub const BLOCK_BYTES: usize = 1024 * 1024;

/// Largest object, bytes. Writers close a pack far earlier, but the largest batch must fit into one that is nearly full.
pub const OBJECT_BYTES_MAX: usize = 256 * 1024 * 1024;

/// Places in a pack, bytes. The rest of [`OBJECT_BYTES_MAX`] is for its table of contents.
pub const PACK_PLACES_BYTES_MAX: usize = 224 * 1024 * 1024;

/// Largest cut, catalog or index before compression, bytes. A full cut takes about 100 bytes for a partition and 30 for an offset.
pub const MESSAGE_BYTES_MAX: usize = 192 * 1024 * 1024;

/// Memory for the items of one decoded message, bytes. An empty row is two bytes in a message, and hundreds in memory.
pub const DECODED_BYTES_MAX: usize = 1024 * 1024 * 1024;

/// Largest first object of a history, pin, floor or note, bytes. They have a few short fields.
pub const SMALL_OBJECT_BYTES_MAX: usize = 4096;

/// Partitions in a catalog, with those of deleted topics: five times what a cluster may have. Readers keep an entry for each.
pub const CATALOG_PARTITIONS_MAX: u64 = 1_000_000;

/// zstd level of messages: the default of the library.
pub const ZSTD_LEVEL: i32 = 3;

/// Largest zstd window of a message, as a power of two. [`ZSTD_LEVEL`] needs a quarter of it.
pub const ZSTD_WINDOW_LOG_MAX: u32 = 23;

/// Rounds in a folder, and folders in the one above. Part of the format. One page of an S3 listing has this many names.
pub const FOLDER_ROUNDS: u64 = 1000;

/// Longest name of a pin, bytes. It is part of a file name.
pub const PIN_NAME_BYTES_MAX: usize = 100;

/// Pauses before a store that has not answered is asked again, ms. They outlast a dropped connection or a short throttling.
pub const RETRY_PAUSES_MS: [u64; 3] = [100, 400, 1600];

/// Calls of one reader that are in flight. At 50 ms each and [`READ_BYTES`], they fill a 10 Gbit/s link.
pub const CALLS_IN_FLIGHT: usize = 16;

/// Whole packs that `verify` and `copy` hold in memory.
pub const PACKS_IN_FLIGHT: usize = 4;

/// Neighbouring places are fetched together up to this size, bytes. A larger place counts as several calls in flight.
pub const READ_BYTES: u64 = 4 * 1024 * 1024;

/// Unwanted bytes between two places that are still fetched together: they take less time than another request.
pub const READ_HOLE_BYTES_MAX: u64 = 512 * 1024;

/// How many rounds before a damaged cut its packs are looked for. No upload takes that long, even at the shortest interval.
pub const BRIDGE_ROUNDS_MAX: u64 = 1000;

/// Places that a restore collects from cuts before it confirms that those were not replaced, which reads one more cut. A few MiB.
pub const UNCONFIRMED_PLACES: usize = 16_384;

/// Places that are kept in memory to bridge damaged cuts: ten rounds of the largest cluster.
pub const BRIDGE_PLACES_MAX: usize = 2_000_000;

/// Incomplete partitions of all cuts that are considered at a time when one is chosen. Further cuts are considered in another pass.
pub const CANDIDATE_PARTITIONS_MAX: usize = 1_000_000;

/// How far the search for a usable cut goes back in its second pass; each further one goes four times as far.
pub const SEARCH_CUTS: u64 = 64;

/// After a clock was set back, two cuts may both be the last before some time. If their own times differ by more than this, ms, the
/// nearer one is meant: the other is from a clock that has jumped over that time.
pub const SAME_TIME_MS: u64 = 3_600_000;

/// Cuts that are read to find the first one with some catalog. It nearly always is the cut of the catalog's own round.
pub const CATALOG_PROBES_MAX: u64 = 16;

/// Rows and places after which `verify`, `expire` and `copy` deal with the cuts that they have read, before they read more.
pub const WALK_ITEMS_MAX: usize = 100_000;

/// Unstored ends that `verify` remembers for a partition. With a longer backlog, it names some cuts too many as affected.
pub const UNSTORED_ENDS_MAX: usize = 16;

/// Findings that `verify` and `copy` list. The loss of one shared pack can hurt this many partitions. `verify` remembers as many
/// again below log starts, in case those fall.
pub const FINDINGS_MAX: usize = 10_000;

/// Warnings about damaged objects in one answer. `verify` lists the others.
pub const WARNINGS_MAX: usize = 10;

/// Longest text in the note of an expiry, characters. It has room for the names of two objects, and fits a small object whatever the characters are.
pub const NOTE_CHARS_MAX: usize = 600;

/// An expiry warns if its window is longer by this much for want of a complete cut, ms. Uploads and elections take far less.
pub const STALLED_WINDOW_MS: u64 = 3_600_000;

/// Cuts by which the complete one may trail the newest without that warning, however rare they are. A cut names only earlier ones, and
/// those may need its uploads.
pub const STALLED_WINDOW_CUTS: u64 = 2;

/// Cuts in one listing: fourteen hours at the default interval. Each takes a request.
pub const LISTED_CUTS_MAX: u64 = 10_000;

/// Names that the stand-ins for one thing can have. Part of the format. A damaged one keeps its name, and an index needs two intact ones.
pub const STAND_INS_MAX: u32 = 4;

/// Cuts between a damaged pack and the newest cut in which its records are looked for, each half as far from the pack as the one before.
/// In a window of two weeks, the last one is five hours after it. As many pinned cuts follow.
pub const MENDING_PROBES: u32 = 6;

/// Most cuts in a map. A restore reads up to this many cuts after the last map.
pub const MAP_CUTS_MAX: u64 = 256;

/// A map ends with the cut that gives it this many places. Its writer has them in memory, at about 70 bytes each.
pub const MAP_PLACES: usize = 200_000;

/// Most places that a reader takes from one map. The last cut may have added several times [`MAP_PLACES`].
pub const MAP_PLACES_MAX: usize = 2_000_000;

/// A section of a map is closed at this size before compression, bytes. Fetching less would hardly be faster.
pub const MAP_SECTION_BYTES: usize = 64 * 1024;

/// Maps are read side by side up to this size of their wanted sections, bytes. Decoded, those take ten times as much.
pub const MAP_READ_AHEAD_BYTES: u64 = 1024 * 1024;
