//! Limits and sizes of the storage engine, each with its reason. Those that are part of a file format change only with
//! its version.

/// Version of the formats of segments and indexes.
pub const FORMAT_VERSION: u32 = 1;

/// Version of segments in reused files: their identity has a salt, which their batches are combined with.
pub const REUSED_SEGMENT_VERSION: u32 = 2;

/// Version of segments that compaction has written: offsets may be missing between their batches.
pub const COMPACTED_SEGMENT_VERSION: u32 = 3;

/// Version of a broker's data directory. It differs from [`FORMAT_VERSION`], which controllers' directories have, so
/// that no build opens it that knows neither the flush journal nor reused segment files.
pub const BROKER_DIRECTORY_VERSION: u32 = 3;

/// Version of a broker's data directory from the first compaction in it on. Builds that do not know segments of
/// [`COMPACTED_SEGMENT_VERSION`] would take them for damage, so they must not open it.
pub const COMPACTED_DIRECTORY_VERSION: u32 = 4;

/// Page of memory, and block of usual file systems, in bytes. Writing a part of a page that is not in memory first
/// reads it from the disk.
pub const PAGE_BYTES: u64 = 4096;

/// Most bytes of spare segment files that a broker keeps: what is written at 70 MB/s between two retention runs, which
/// are a minute apart.
pub const SPARE_BYTES: u64 = 4 * 1024 * 1024 * 1024;

/// Spare files may use one in so many bytes of the free disk space, so they are deleted as the disk fills.
pub const SPARE_SHARE: u64 = 16;

/// Smallest segment file in bytes that is worth keeping as a spare: creating a new one costs less than the syncs that
/// this takes.
pub const LEAST_SPARE_BYTES: u64 = 4 * 1024 * 1024;

/// Bytes before the first batch of a segment. A whole page, so that batches begin at a page boundary.
pub const SEGMENT_HEADER_BYTES: u64 = 4096;

/// Position of the first end mark. The identity and both marks are in different sectors, so a torn write of one cannot
/// harm the others.
pub const SLOT_A_AT: u64 = 1024;

/// Position of the second end mark.
pub const SLOT_B_AT: u64 = 2048;

/// Default size at which a new segment begins. Retention deletes whole segments, and after an unclean stop up to one is
/// read again per log.
pub const DEFAULT_SEGMENT_BYTES: u64 = 256 * 1024 * 1024;

/// Smallest allowed segment size in bytes. Only tests use segments this small.
pub const MIN_SEGMENT_BYTES: u64 = 1024;

/// Earlier timestamps, in ms since 1970, come from machines whose clock was never set: this format of record batches
/// exists since 2017.
pub const CLOCK_SET_SINCE_MS: i64 = 1_483_228_800_000;

/// However old its timestamp is, a record stays for one in so many parts of `retention.ms` after its arrival, so that
/// imported records can be read.
pub const LEAST_STAY_SHARE: u64 = 4;

/// Longest time in ms that results from [`LEAST_STAY_SHARE`]: a day is enough to read imported records.
pub const LEAST_STAY_MS: u64 = 86_400_000;

/// Default distance of index entries in bytes. A read may walk over as many bytes to find its first batch, and again to
/// confirm its last.
pub const DEFAULT_INDEX_INTERVAL_BYTES: u64 = 16 * 1024;

/// Bytes that a new segment reserves at first. With thousands of idle partitions, more would waste gigabytes.
pub const FIRST_PREALLOCATION_BYTES: u64 = 16 * 1024;

/// Largest step in bytes by which a reservation grows. Each step costs the next sync more, because the file's length
/// changes.
pub const MAX_PREALLOCATION_STEP_BYTES: u64 = 16 * 1024 * 1024;

/// Bytes that are read at a time when a segment is scanned, and written at a time to fill a file with zeros.
pub const SCAN_CHUNK_BYTES: usize = 1024 * 1024;

/// Bytes that are read at a time to look at headers of batches only: a few dozen small ones, and little of large ones.
pub const HEADERS_READ_BYTES: usize = 16 * 1024;

/// Most bytes of a compressed batch that a search by time decompresses. A small batch can contain gigabytes. Where the
/// search stops, it returns the first record that it did not see.
pub const SEARCH_DECOMPRESSED_BYTES_MAX: usize = 100 * 1024 * 1024;

/// Segments with wrong headers for which a log keeps the real timestamps between any two index entries, in a thousandth
/// of their size. One search needs five at most.
pub const CHECKED_SEGMENTS_KEPT: usize = 8;

/// Bytes of records that the first check of a log's timestamps reads even if it has no time left: all of a small log, and
/// dozens of batches of a large one.
pub const TIMES_CHECK_FIRST_BYTES: u64 = 256 * 1024;

/// What opening a segment counts for while timestamps are checked, in bytes of records that could be read in that time.
pub const TIMES_CHECK_OPENING_BYTES: u64 = 64 * 1024;

/// Indexes of older segments that a log keeps in memory. A lagging consumer reads one or two segments at a time.
pub const MAX_LOADED_INDEXES: usize = 4;

/// A flush writes the index file of the active segment when that has grown by as many bytes, and by an eighth. This
/// limits what is scanned after an unclean stop.
pub const INDEX_SNAPSHOT_BYTES: u64 = 4 * 1024 * 1024;

/// Largest state file in bytes. It is read as a whole.
pub const MAX_STATE_FILE_BYTES: u64 = 16 * 1024 * 1024;

/// The partition registry is compacted when it is opened with more outdated events than this, and more than current
/// ones.
pub const REGISTRY_COMPACTION_EVENTS: u64 = 1024;

/// Most events in one batch of the partition registry.
pub const REGISTRY_BATCH_EVENTS: usize = 4096;

/// Memory in bytes for the keys of one compaction. A key takes 18.3 bytes, however long it is, so there is room for 11
/// million. Records with more keys wait for the next compaction, which reads the whole log again.
pub const COMPACTION_KEYS_BYTES: usize = 192 * 1024 * 1024;

/// One in so many cells of this memory stays free. When it is full, the search for a key that is not there looks at 33
/// cells, which are next to each other.
pub const COMPACTION_FREE_SHARE: usize = 8;

/// Most bytes of decompressed records in a batch that is compacted; a larger one stays as it is. A compaction holds up
/// to four copies of one batch besides the keys.
pub const COMPACTION_RECORDS_BYTES_MAX: usize = 100 * 1024 * 1024;

/// Most aborted transactions that a compaction remembers, with about 50 bytes each. What follows them waits for the
/// next one.
pub const COMPACTION_ABORTED_MAX: usize = 1 << 20;

/// A compaction syncs its output each time it has written so many bytes. A single sync of a whole segment would hold up
/// those of other logs.
pub const COMPACTION_SYNC_BYTES: u64 = 8 * 1024 * 1024;

/// Version of the flush journal's format.
pub const JOURNAL_VERSION: u32 = 1;

/// Size in bytes of each of the two files of the flush journal. Enough for about 25 flushes of 500 partitions with 1
/// KiB each. After an unclean stop, both are read and put back.
pub const JOURNAL_FILE_BYTES: u64 = 16 * 1024 * 1024;

/// Groups of the journal begin at multiples of this, in bytes. Disks write such a sector as a whole, so a torn write of
/// one group cannot harm the one before it.
pub const JOURNAL_GROUP_ALIGN: usize = 512;

/// Fewer small ranges than this are synced by their own files, in parallel: that is as fast, and writes them only once.
pub const JOURNAL_LEAST_JOBS: usize = 8;

/// Largest range in bytes that goes through the journal. Writing more than that twice costs more than a sync.
pub const JOURNAL_RANGE_BYTES: u64 = 32 * 1024;

/// Logs that are written back before the thread looks after waiting flushes again.
pub const JOURNAL_WRITTEN_BACK_TOGETHER: usize = 64;

/// A journal file is created only if the free disk space is this many times its size.
pub const JOURNAL_ROOM_FACTOR: u64 = 8;

/// One in so many bytes of a journal file is kept for releasing logs, so that a truncation need not wait until hundreds
/// of other logs are written back.
pub const JOURNAL_RELEASE_SHARE: u64 = 64;

/// How often the sync of a directory is tried again if there is no file descriptor for it.
pub const DESCRIPTOR_TRIES: u32 = 1_000;

/// Pause between these tries in ms. Others use most descriptors only for a moment.
pub const DESCRIPTOR_PAUSE_MS: u64 = 10;
