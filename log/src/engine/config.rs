//! Settings of a log.

use protocol::batch::limits::{DEFAULT_MAX_BATCH_BYTES, MAX_BATCH_BYTES_CEILING};

use crate::limits::{DEFAULT_INDEX_INTERVAL_BYTES, DEFAULT_SEGMENT_BYTES, MIN_SEGMENT_BYTES};

/// How much is verified when a log is opened. Bytes above the end mark are always verified.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Verify {
    /// The active segment, from where its index file ends. Other bytes are checked when they are read.
    #[default]
    Tail,
    /// Every byte of every segment, for the Raft log: all of it is read at the start anyway.
    Everything,
}

/// Settings of a log. They may differ from those under which its files were written.
#[derive(Debug, Clone)]
pub struct LogConfig {
    /// Size in bytes at which a new segment begins. A segment may be larger by one batch.
    pub segment_bytes: u64,
    /// Distance of index entries in bytes.
    pub index_interval_bytes: u64,
    /// Largest batch in bytes that can be appended.
    pub max_batch_bytes: usize,
    /// Preallocate disk space in growing steps. This halves the cost of a sync, and a full disk rejects a batch before
    /// the batch gets an offset. Off for logs that hardly grow.
    pub preallocate: bool,
    /// Recycle segment files: overwrite files that other logs have deleted, and offer this log's deleted files to them.
    /// This makes syncs faster. It does not help logs that are never synced, and it weakens what a restart can prove
    /// ([`crate::Recovery::old_bytes`]).
    pub reuse: bool,
    /// Age in ms at which records are deleted, or `None` to keep them forever. It also caps how old a record can be
    /// considered on arrival, see [`crate::retention::counts_from`].
    pub retention_ms: Option<u64>,
    /// How much is checked when the log is opened.
    pub verify: Verify,
}

impl Default for LogConfig {
    fn default() -> Self {
        LogConfig {
            segment_bytes: DEFAULT_SEGMENT_BYTES,
            index_interval_bytes: DEFAULT_INDEX_INTERVAL_BYTES,
            max_batch_bytes: DEFAULT_MAX_BATCH_BYTES,
            preallocate: true,
            reuse: true,
            retention_ms: None,
            verify: Verify::default(),
        }
    }
}

impl LogConfig {
    /// The same settings, with every value clamped to its limits.
    pub(crate) fn checked(mut self) -> LogConfig {
        self.segment_bytes = self.segment_bytes.max(MIN_SEGMENT_BYTES);
        self.index_interval_bytes = self.index_interval_bytes.max(1);
        self.max_batch_bytes = self.max_batch_bytes.min(MAX_BATCH_BYTES_CEILING);
        self
    }
}
