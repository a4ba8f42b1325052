//! Compaction: a log keeps the latest record of each key, and forgets the others.
//!
//! ```text
//! let plan = plan(&log.segments(), stable, min_lag_ms, now_ms);   // which part, and whether it is worth it
//! let mut compaction = log.compaction(plan.upto, rules)?;         // on the log's thread
//! loop {
//!     match compaction.step(bytes)? {                             // on any thread; pause in between to spare the disk
//!         Progress::Working(bytes) => pause(bytes),
//!         Progress::Ready => log.switch(&mut compaction)?,        // on the log's thread; syncs nothing
//!         Progress::Done => break,
//!     }
//! }
//! ```
//! # What a compaction does
//!
//! 1. It reads the part that no earlier one has seen, and notes the latest offset of each key (`offset_map.rs`). Where
//!    the memory for that is full, the compaction ends, and the next one goes on.
//! 2. It reads the log from its beginning up to there, and writes what stays (`cleaner.rs`) into new segments, each in
//!    place of one or, if they have become small, of several old ones.
//!
//! Offsets never change, so a compacted segment has gaps between its batches. There is always a batch at the end of a
//! segment and at the start of a leader epoch, an empty one if necessary. That lets readers advance past the segment's
//! end, and lets followers find the point at which their log diverges. Batches that keep all their records are copied
//! unchanged.
//!
//! # How the log switches to a new segment
//!
//! The new file is made durable under a temporary name, and is then renamed over the first segment that it replaces.
//! That rename is the commit point: until it is durable, all old segments exist; afterwards the new segment covers
//! them, and any that remain are garbage (`engine/recovery.rs`). They are removed once the directory is synced, and
//! only then may the next switch happen. An earlier switch could remove a tombstone for records that reappear with an
//! old segment after a crash.
//!
//! # Where the next compaction begins
//!
//! Each new segment records the offset up to which its records were deduplicated. The next compaction starts from the
//! lowest of these offsets in the log, so a compaction may stop anywhere and the next one redoes the unfinished part. A
//! segment that has been truncated loses its recorded offset.
//!
//! # What may happen to the log meanwhile
//!
//! The log may be appended to, read and flushed, and its head may be dropped. Truncating, resetting or closing the log
//! ends the compaction.

mod cleaner;
mod offset_map;
mod output;
mod plan;
mod reader;
mod steps;
mod transactions;

pub use plan::{CompactionPlan, plan};
pub use steps::Compaction;

pub(crate) use cleaner::LaterHorizons;
pub(crate) use output::Finished;
pub(crate) use plan::compacted_upto;
pub(crate) use reader::Source;
pub(crate) use steps::{Ready, join_dates};

use std::collections::BTreeSet;

use crate::limits::COMPACTION_KEYS_BYTES;

/// What a compaction keeps besides the latest record of each key.
#[derive(Debug, Clone)]
pub struct CompactionRules {
    /// The wall time in ms.
    pub now_ms: i64,
    /// How long tombstones and markers of transactions stay after the first compaction that could remove them, in ms.
    pub delete_retention_ms: u64,
    /// Some replica may not have the records at or after this offset, so tombstones and markers there are kept.
    pub replicated: u64,
    /// Last offsets of the batches that must be kept, even if only as empty batches: each producer's last batch, which
    /// carries its sequence number.
    pub producers: BTreeSet<u64>,
    /// Memory for keys, in bytes.
    pub keys_bytes: usize,
}

impl Default for CompactionRules {
    /// Removes no tombstones or markers, and keeps no batch for its producer.
    fn default() -> Self {
        let producers = BTreeSet::new();
        let keys_bytes = COMPACTION_KEYS_BYTES;
        CompactionRules { now_ms: 0, delete_retention_ms: 0, replicated: 0, producers, keys_bytes }
    }
}

/// How far a compaction has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use = "it says what to do next"]
pub enum Progress {
    /// There is more to do. This step read the given number of bytes, and wrote at most as many.
    Working(u64),
    /// A new segment is ready: call [`crate::Log::switch`], and then go on.
    Ready,
    /// Everything is done, or the log was truncated, reset or closed.
    Done,
}

/// Segments that were replaced by a compacted one.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Switched {
    pub segments: usize,
    /// Bytes of their batches.
    pub bytes_before: u64,
    /// Bytes of the batches in the new one.
    pub bytes_after: u64,
    /// Offsets of the removed markers, whose transactions have no records left. These transactions must no longer be
    /// reported to consumers as aborted: without the marker, a consumer would also skip the producer's later records.
    pub markers: Vec<u64>,
    /// All tombstones and markers that this compaction has removed so far were below this offset.
    pub forgotten: u64,
    /// The first batch so far that holds back all tombstones after it, or else the first that keeps only its own.
    pub skipped: Option<SkippedBatch>,
}

/// A batch that a compaction could not finish.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SkippedBatch {
    /// Its first offset, which can be below the start of the log.
    pub first: u64,
    /// Its last offset.
    pub last: u64,
    pub reason: SkipReason,
}

/// Why a compaction could not finish a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SkipReason {
    /// Its records cannot be decoded. It stays, and so do all tombstones after it.
    Undecodable,
    /// Its remaining records exceed the size limit when they are compressed again. It stays, and so do all tombstones after it.
    TooLarge,
    /// It was copied and has no room for a later horizon, and the log's state has none either. It stays, and so do all tombstones after it.
    TooManyHorizons,
    /// It has no outdated records, but cannot take a horizon. Only its own tombstones stay.
    NoRoomForHorizon,
}
