//! What a consumer takes and returns: starting points, records, offsets, and reports of skipped records.

use bytes::Bytes;
use protocol::batch::RecordHeader;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Where to start reading a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// At the first record.
    Earliest,
    /// At the high watermark.
    Latest,
    /// At this offset.
    Offset(u64),
    /// At the first record of this time (ms since 1970) or later; at the high watermark if there is none.
    Time(i64),
}

/// The answer of [`Consumer::offsets`](super::Consumer::offsets).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Offsets {
    /// The offset in each partition; `None`: there is no record of that time or later.
    pub found: BTreeMap<u32, Option<u64>>,
    /// Partitions whose leader had no lease, and so could not tell whether it still leads. Another broker may have newer records.
    pub unleased: BTreeSet<u32>,
}

/// A stored record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerRecord {
    /// Topic.
    pub topic: Arc<str>,
    /// Partition.
    pub partition: u32,
    /// Offset.
    pub offset: u64,
    /// Time in ms since 1970.
    pub timestamp: i64,
    /// Leader epoch in which it was written.
    pub leader_epoch: Option<u32>,
    /// Key.
    pub key: Option<Bytes>,
    /// Value; `None` is a tombstone.
    pub value: Option<Bytes>,
    /// Headers in order.
    pub headers: Vec<RecordHeader>,
}

/// Records that the consumer skipped, because the next one was deleted before it was read. Reading continues where
/// `auto.offset.reset` says; with `latest`, existing records are skipped too.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Skipped {
    /// Topic.
    pub topic: Arc<str>,
    /// Partition.
    pub partition: u32,
    /// Offset of the first skipped record.
    pub from: u64,
    /// Offset at which reading continues.
    pub to: u64,
    /// First offset that was not deleted, between `from` and `to`.
    pub log_start: u64,
}

impl Skipped {
    /// Number of skipped offsets.
    pub fn records(&self) -> u64 {
        self.to - self.from
    }

    /// Number of those that were deleted.
    pub fn deleted(&self) -> u64 {
        self.log_start - self.from
    }

    /// Number of those that still exist.
    pub fn passed_over(&self) -> u64 {
        self.to - self.log_start
    }
}

impl std::fmt::Display for Skipped {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { topic, partition, from, to, .. } = self;
        write!(f, "{topic}/{partition}: {} records were deleted before they were read", self.deleted())?;
        if self.passed_over() > 0 {
            write!(f, ", and {} existing ones are skipped (auto.offset.reset)", self.passed_over())?;
        }
        write!(f, "; reading continues at offset {to} instead of {from}")
    }
}
