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
//! Offsets never change, so some are missing between the batches of a compacted segment. Where a segment ends and where
//! a leader epoch begins, there is always a batch, if need be one without records. So readers get past the end, and
//! followers find the point at which their log diverges. Batches of which everything stays are copied as they are.
//!
//! # How the log switches to a new segment
//!
//! The new file is durable under a temporary name. Then it is renamed over the first segment that it replaces. That one
//! entry of the directory decides: before it is durable, all old segments are there; afterwards the new one covers
//! them, and those that are left are garbage (`engine/recovery.rs`). They are removed when the directory is synced, and
//! only then the next switch may come: it could remove a tombstone for records that come back with an old segment.
//!
//! # Where the next compaction begins
//!
//! Each new segment says up to which offset its records were compared with others. The lowest of these numbers in the
//! log counts. So a compaction may end anywhere, and the next one repeats what it has not finished. After a truncation
//! the number of the segment that was cut does not count any more.
//!
//! # What may happen to the log meanwhile
//!
//! It may be appended to, read, flushed, and its head may be dropped. A truncation, a reset or a stop ends the
//! compaction.

mod cleaner;
mod offset_map;
mod output;
mod plan;
mod reader;
mod steps;
mod transactions;

pub use plan::{CompactionPlan, plan};
pub use steps::Compaction;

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
    /// Some replica may not have the records from this offset on, so tombstones and markers there stay.
    pub replicated: u64,
    /// Last offsets of batches that must stay, if only without records: the last batch of each producer, which says how
    /// far it has come.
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
    /// There is more to do. This step has read so many bytes, and written no more than that.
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
    /// Offsets of markers that are gone. No record of their transactions is left. Readers must not be told any more
    /// that these were aborted: without the marker, they would leave out what the producer wrote later.
    pub markers: Vec<u64>,
    /// All tombstones and markers that this compaction has removed so far were below this offset.
    pub forgotten: u64,
    /// The first batch that this compaction could not read. It stays, and so do all tombstones behind it.
    pub unreadable: Option<u64>,
}
