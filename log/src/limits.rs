//! Limits and sizes of the storage engine, each with its reason. Those that are part of a file format change only with
//! its version.

/// Version of the formats of segments and indexes.
pub const FORMAT_VERSION: u32 = 1;

/// Version of segments whose identity has a salt, which their batches are combined with.
pub const SALTED_SEGMENT_VERSION: u32 = 2;

/// Version of segments that compaction has written: offsets may be missing between their batches.
pub const COMPACTED_SEGMENT_VERSION: u32 = 3;

/// Version of salted segments whose stored checksums also cover the leader epochs of their batches.
pub const COVERED_EPOCHS_SEGMENT_VERSION: u32 = 4;

/// Version of a broker's data directory. It differs from [`FORMAT_VERSION`], which controllers' directories use, so
/// that builds without the flush journal and reused segment files refuse to open the directory.
pub const BROKER_DIRECTORY_VERSION: u32 = 3;

/// Version of a broker's data directory once any compaction has run in it. Builds that do not know segments of
/// [`COMPACTED_SEGMENT_VERSION`] would mistake them for damage, so they must not open the directory.
pub const COMPACTED_DIRECTORY_VERSION: u32 = 4;

/// Version of a broker's data directory that may have segments of [`COVERED_EPOCHS_SEGMENT_VERSION`], for the same reason.
pub const COVERED_EPOCHS_DIRECTORY_VERSION: u32 = 5;

/// Version of the part of a log's state that holds its provenance. Only logs that have batches of another cluster, or were
/// rewound, have that part.
pub const PROVENANCE_VERSION: u8 = 1;

/// Version of the part of a log's state that says whether it has had a producer snapshot.
pub const SNAPSHOT_FLAG_VERSION: u8 = 1;

/// Version of the part of a log's state that has its own horizons for copied batches.
pub const LATER_HORIZONS_VERSION: u8 = 1;

/// Most horizons at a time for which batches had no room. They stand for over 12 GiB of batches of the largest size, and add at most 3 KiB to the state.
pub const LATER_HORIZONS_MAX: usize = 128;

/// Version of a controller's data directory while the controller is sealed or has left its incarnation. Builds without
/// failovers would vote in spite of that, so they must not open the directory.
pub const SEALED_DIRECTORY_VERSION: u32 = 2;

/// Page of memory, and block of usual file systems, in bytes. Writing a part of a page that is not in memory first
/// reads it from the disk.
pub const PAGE_BYTES: u64 = 4096;

/// Most bytes of spare segment files that a broker keeps: what is written at 70 MB/s between two retention runs, which
/// are a minute apart.
pub const SPARE_BYTES: u64 = 4 * 1024 * 1024 * 1024;

/// Spare files may use at most 1/N of the free disk space, so they are deleted as the disk fills.
pub const SPARE_SHARE: u64 = 16;

/// Smallest segment file, in bytes, that is worth keeping as a spare. Below this size, creating a new file costs less
/// than the syncs needed for recycling.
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

/// Timestamps before this one (ms since 1970) are assumed to come from machines whose clock was never set, since the
/// record batch format dates from 2017.
pub const CLOCK_SET_SINCE_MS: i64 = 1_483_228_800_000;

/// However old its timestamp is, a record is kept for 1/N of `retention.ms` after it arrives, so that imported records
/// can be read.
pub const LEAST_STAY_SHARE: u64 = 4;

/// Cap, in ms, on the minimum stay that [`LEAST_STAY_SHARE`] gives: a day is enough to read imported records.
pub const LEAST_STAY_MS: u64 = 86_400_000;

/// Default distance of index entries in bytes. A read may walk over as many bytes to find its first batch, and again to
/// confirm its last.
pub const DEFAULT_INDEX_INTERVAL_BYTES: u64 = 16 * 1024;

/// Bytes that a new segment reserves at first. With thousands of idle partitions, more would waste gigabytes.
pub const FIRST_PREALLOCATION_BYTES: u64 = 16 * 1024;

/// Largest step in bytes by which a reservation grows. Each step costs the next sync more, because the file's length
/// changes.
pub const MAX_PREALLOCATION_STEP_BYTES: u64 = 16 * 1024 * 1024;

/// A step of more than this many bytes first looks at the free space.
pub const BLIND_PREALLOCATION_BYTES: u64 = 128 * 1024;

/// It then takes at most the free space divided by this, so that it cannot jump over a floor that protects others on the disk.
pub const PREALLOCATION_SHARE: u64 = 128;

/// Bytes of small batches that are copied together for one write. Beyond this the copy costs more than the calls that it saves.
pub const JOINED_WRITE_BYTES: u64 = 64 * 1024;

/// Bytes that are read at a time when a segment is scanned, and written at a time to fill a file with zeros.
pub const SCAN_CHUNK_BYTES: usize = 1024 * 1024;

/// Headers that a salvage holds while it walks a segment backwards. It remembers where each such stretch begins, so both take under 1 MiB
/// even for 4 GiB of the smallest batches.
pub const SALVAGE_STRETCH_BATCHES: usize = 4096;

/// Read size when scanning only batch headers. One read covers a few dozen small batches, and wastes little on large
/// ones.
pub const HEADERS_READ_BYTES: usize = 16 * 1024;

/// Most bytes of a compressed batch that a search by time decompresses. A small batch can contain gigabytes. Where the
/// search stops, it returns the first record that it did not see.
pub const SEARCH_DECOMPRESSED_BYTES_MAX: usize = 100 * 1024 * 1024;

/// Number of segments with wrong headers for which a log caches the real timestamp of each index interval. The cache
/// takes about a thousandth of the segments' size. One search needs at most five segments.
pub const CHECKED_SEGMENTS_KEPT: usize = 8;

/// Bytes of records that a log's first timestamp check reads even if its budget is zero: all of a small log, or dozens
/// of batches of a large one.
pub const TIMES_CHECK_FIRST_BYTES: u64 = 256 * 1024;

/// The cost of opening a segment during a timestamp check, expressed as the bytes of records that could be read in the
/// same time.
pub const TIMES_CHECK_OPENING_BYTES: u64 = 64 * 1024;

/// Indexes of older segments that a log keeps in memory. A lagging consumer reads one or two segments at a time.
pub const MAX_LOADED_INDEXES: usize = 4;

/// Bytes that a prefetch reads at a time, into a buffer that it then discards. Small enough to stay in the processor's cache.
pub const PREFETCH_CHUNK_BYTES: usize = 128 * 1024;

/// Segments that one read may span. It opens each of them, and this many of the smallest size fill a fetch of 1 MiB.
pub const SEGMENTS_PER_READ: usize = 128;

/// Prefetches for one read, after which it waits for the disk itself. A search by time needs two to six.
pub const PREFETCHES_PER_READ: usize = 64;

/// Most bytes that a prefetch reads ahead for a scan: a fraction of a second on any disk.
pub const PREFETCH_AHEAD_BYTES_MAX: u64 = 8 * 1024 * 1024;

/// If the file system cannot tell what is in the page cache, so many bytes at the end of a file that is being written count as cached.
/// Readers that keep up are a few batches behind at most.
pub const WRITTEN_TAIL_BYTES: u64 = 4 * 1024 * 1024;

/// A file counts as being written for this long after its last write, ms. Linux writes dirty pages back in about half that time.
pub const FILE_QUIET_AFTER_MS: u64 = 60_000;

/// Shortest time between two passes of a scrubber that read past the page cache, ms. A node with few records would otherwise keep its
/// disk busy all the time.
pub const SCRUB_DISK_EVERY_MS: u64 = 3_600_000;

/// A file's name counts as cached for this long after its last use, ms. The kernel evicts the names that were used longest ago.
pub const RECENT_NAME_MS: u64 = 30_000;

/// Such names that are remembered, in about 3 MB. Forgetting one costs a prefetch.
pub const RECENT_NAMES_MAX: usize = 16_384;

/// Distance in bytes between the pages of a file that are tested for being in the page cache. The kernel reads ahead and evicts in runs
/// of about this size or more, and a test of each page would cost more than the read.
pub const CACHE_PROBE_BYTES: usize = 128 * 1024;

/// A flush rewrites the active segment's index file once the part that the file does not cover reaches this many bytes
/// and an eighth of the segment. This limits how much is scanned after an unclean shutdown.
pub const INDEX_SNAPSHOT_BYTES: u64 = 4 * 1024 * 1024;

/// Largest state file in bytes. It is read as a whole.
pub const MAX_STATE_FILE_BYTES: u64 = 16 * 1024 * 1024;

/// The partition registry is compacted on opening if its obsolete events outnumber both this limit and the live events.
pub const REGISTRY_COMPACTION_EVENTS: u64 = 1024;

/// Most events in one batch of the partition registry.
pub const REGISTRY_BATCH_EVENTS: usize = 4096;

/// Memory in bytes for the keys of one compaction. A key takes 18.3 bytes, however long it is, so there is room for 11
/// million. Records with more keys wait for the next compaction, which reads the whole log again.
pub const COMPACTION_KEYS_BYTES: usize = 192 * 1024 * 1024;

/// 1/N of the offset map's cells stay free. In a full map, looking up a missing key then probes about 33 adjacent
/// cells.
pub const COMPACTION_FREE_SHARE: usize = 8;

/// Leader epochs of deleted records that a log remembers, at 16 bytes each. Only epochs with records count, so this lasts for years.
pub const PAST_EPOCHS_MAX: usize = 256;

/// Most aborted transactions that a compaction tracks, at about 50 bytes each. Once the limit is reached, the rest of
/// the log waits for the next compaction.
pub const COMPACTION_ABORTED_MAX: usize = 1 << 20;

/// A compaction syncs its output each time it has written this many bytes. Syncing a whole segment at once would delay
/// the syncs of other logs.
pub const COMPACTION_SYNC_BYTES: u64 = 8 * 1024 * 1024;

/// Version of the flush journal's format.
pub const JOURNAL_VERSION: u32 = 1;

/// Version of the format of the list of the journal's files.
pub const JOURNAL_LIST_VERSION: u64 = 1;

/// Size in bytes of each of the two files of the flush journal. Enough for about 25 flushes of 500 partitions with 1
/// KiB each. After an unclean stop, both are read and put back.
pub const JOURNAL_FILE_BYTES: u64 = 16 * 1024 * 1024;

/// A journal file that fills up with bytes of this many logs grows: below 128 KiB for each log, the syncs of their files
/// cost as much as a tenth of the requests.
pub const JOURNAL_MANY_LOGS: usize = 128;

/// How many times as large it becomes. After an unclean stop, a start holds up to four such files in memory.
pub const JOURNAL_GROWTH: u64 = 4;

/// Bytes in one write of the zeros that fill a new journal file.
pub const JOURNAL_ZEROS_BYTES: u64 = 16 * 1024;

/// Bytes of these zeros between two syncs: about a millisecond of the disk's time.
pub const JOURNAL_ZEROS_SYNCED_BYTES: u64 = 256 * 1024;

/// Groups of the journal begin at multiples of this, in bytes. Disks write such a sector as a whole, so a torn write of
/// one group cannot harm the one before it.
pub const JOURNAL_GROUP_ALIGN: usize = 512;

/// With fewer eligible flush jobs than this, the logs sync their own files in parallel, unless flushes are frequent. That is
/// about as fast, and a quiet broker then needs no journal.
pub const JOURNAL_LEAST_JOBS: usize = 8;

/// Largest range in bytes that goes through the journal. Writing more than that twice costs more than a sync.
pub const JOURNAL_RANGE_BYTES: u64 = 32 * 1024;

/// Number of logs that are written back before the thread returns to waiting flushes.
pub const JOURNAL_WRITTEN_BACK_TOGETHER: usize = 64;

/// A journal file is created only if the free disk space is this many times its size.
pub const JOURNAL_ROOM_FACTOR: u64 = 8;

/// 1/N of a journal file is reserved for frames that release logs, so that a truncation does not have to wait until
/// hundreds of other logs are written back.
pub const JOURNAL_RELEASE_SHARE: u64 = 64;

/// How many times the sync of a directory is attempted while no file descriptor is available.
pub const DESCRIPTOR_TRIES: u32 = 1_000;

/// Pause between those attempts, in ms. Most descriptors are held only briefly, so one should soon be free.
pub const DESCRIPTOR_PAUSE_MS: u64 = 10;

/// How far before and after a corrected header its producer's other batches are looked for, in bytes. Reading them takes some
/// milliseconds.
pub const NEIGHBOURS_BYTES: u64 = 4 << 20;

/// How far beyond its base offset a salvage looks for a batch that shows the salt of a segment. That is far more than a segment has,
/// even a compacted one, and only one random offset in 30,000 lies within it.
pub const SALVAGE_SEGMENT_OFFSETS_MAX: u64 = 1 << 48;

/// Steps of one search for the batches that were written, among those of several damaged copies. They take some milliseconds. Copies of
/// one history need about one for each batch, and each step has a chance of 2^-64 that other batches have the same hash.
pub const JOIN_STEPS_MAX: u32 = 1 << 20;
