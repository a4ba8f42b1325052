//! What a backup reads from the leader of a partition. It is here because neither side of it knows the other.

use crate::ids::{LeaderEpoch, TopicPartition};
use bytes::Bytes;

/// A point in one history of a log. Two logs that have the same position have had the same records before it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Position {
    /// The offset of the next record.
    pub offset: u64,
    /// The leader epoch of the batch before the offset. None: the log began there.
    pub epoch: Option<u32>,
}

/// Asks a leader for committed batches, and how its log relates to a copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExtractRequest {
    /// The partition.
    pub at: TopicPartition,
    /// The first offset that is wanted. Outside of the log, there are no batches.
    pub from: u64,
    /// No batch that begins at or after this offset, or the high watermark, is returned.
    pub upto: u64,
    /// A first batch may exceed this. With 0, there are no batches.
    pub max_bytes: usize,
    /// Positions to look for in the log.
    pub checks: Vec<Position>,
    /// Whether to list the aborted transactions that overlap `from..upto`.
    pub with_aborted: bool,
}

/// A leader's answer. All of it is of one moment, at which the leader had a lease and knew its high watermark.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Extract {
    /// The leader's own epoch.
    pub leader_epoch: LeaderEpoch,
    /// The number of the last rewind that a cluster link has ordered.
    pub rewinds: u32,
    /// The first offset of the log.
    pub log_start: u64,
    /// The offset after the last committed record.
    pub high_watermark: u64,
    /// Every transaction that began below this offset has ended.
    pub last_stable: u64,
    /// The size of the whole log.
    pub log_bytes: u64,
    /// Tombstones and markers below this offset may be gone.
    pub forgotten: u64,
    /// The leader epoch since which the log may have holes where earlier leaders had records. Zero if no salvage has left any.
    pub salvaged_in: u32,
    /// Compaction has left at most one record of each key below this offset. Zero if it has not run.
    pub deduplicated: u64,
    /// No record at or after this position has caused one to be missing among `batches`, here or in a log that this one was copied from.
    pub compacted: Position,
    /// For each of the checks, whether the committed log has that position. One at or below the log start counts as found, unless its epoch is known to differ.
    pub agrees: Vec<bool>,
    /// Whole batches as consumers get them, with checked checksums. Empty if there are none, or the request's room was used up.
    pub batches: Bytes,
    /// Producer id and first offset of each aborted transaction.
    pub aborted: Vec<(i64, u64)>,
}
