//! Limits of record batches. Every limit that a reader has is also checked when a producer's batch arrives, so whatever is stored can be
//! read.

/// Largest stored batch by default, bytes. Kafka's clients build batches of up to 1 MiB by default, and this fits an HTTP/2 frame of the
/// size that costs the least CPU.
pub const DEFAULT_MAX_BATCH_BYTES: usize = 1024 * 1024 + 4096;

/// Largest batch, bytes, whatever its topic permits: what fits Kafka's largest request. Every node that a batch passes holds all of it in
/// memory.
pub const MAX_BATCH_BYTES_CEILING: usize = 100 * 1024 * 1024;

/// Most records that an error lists when a batch is refused. A compressed batch of a few bytes can hold millions of invalid ones.
pub const VIOLATIONS_NAMED_MAX: usize = 32;

/// Largest zstd window of a producer's batch, bytes: the most that Kafka's Java clients decode.
pub const ZSTD_WINDOW_BYTES_MAX: u64 = 128 * 1024 * 1024;

/// Largest zstd window that is decoded from the log, as a power of two: the most that the library supports. Batches that c2f7606 has stored
/// may need more than producers may use. Only decoded bytes take memory.
pub const ZSTD_WINDOW_LOG_MAX: u32 = 31;

/// zstd level of the batches that are built here: the default of the library.
pub const ZSTD_LEVEL: i32 = 3;

/// zstd level for a compacted batch that is otherwise too large. Higher ones are several times slower.
pub const ZSTD_TIGHT_LEVEL: i32 = 15;

/// Bytes that are collected before they are cut into snappy blocks, for a compacted batch that is otherwise too large. Only the last of
/// these 64 blocks can be short.
pub const SNAPPY_TIGHT_BUFFER_BYTES: usize = 4 * 1024 * 1024;

/// Longest key that compaction holds as a whole, bytes. It hashes the rest of a longer one while that is decompressed.
pub const WHOLE_KEY_BYTES_MAX: usize = 64 * 1024;

/// Bytes that are decompressed at a time.
pub const DECOMPRESSION_STEP_BYTES: usize = 64 * 1024;

/// Most bytes of records in a batch that is built here, before compression: lengths in a record have 32 bits.
pub const MAX_BUILT_BYTES: u64 = 1024 * 1024 * 1024;

/// Limits for building, checking and decoding batches, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Largest stored batch, header included.
    pub max_batch_bytes: usize,
    /// How much of a compressed batch is decoded at most, for callers that have to answer in time. No limit by default.
    pub max_decompressed_bytes: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Limits { max_batch_bytes: DEFAULT_MAX_BATCH_BYTES, max_decompressed_bytes: usize::MAX }
    }
}

impl Limits {
    /// The default limits with another batch size, up to [`MAX_BATCH_BYTES_CEILING`].
    pub fn with_max_batch_bytes(max_batch_bytes: usize) -> Self {
        Limits { max_batch_bytes: max_batch_bytes.min(MAX_BATCH_BYTES_CEILING), ..Limits::default() }
    }
}
