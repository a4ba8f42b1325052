//! [`Log`]: a directory of segments with a single writer. This file defines the log's state; the operations are in the
//! other files of this directory.
//!
//! Invariants: `start <= durable_end <= end`, and each segment continues the previous one in offset and leader epoch.
//! The chain hash continues too, unless compaction wrote one of the two segments.

mod append;
pub(crate) mod attempt;
mod close;
mod compact;
pub(crate) mod config;
mod dates;
pub(crate) mod flush;
pub(crate) mod head;
mod join;
mod loaded;
pub(crate) mod mend;
mod neighbours;
mod newest;
mod open;
pub(crate) mod prefetch;
pub(crate) mod producer_snapshot;
pub(crate) mod read;
pub(crate) mod recovery;
mod rewind;
pub(crate) mod scrub;
mod segments;
pub(crate) mod shared;
mod span;
pub(crate) mod times;
pub(crate) mod truncate;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use self::compact::CleanPart;
use self::config::LogConfig;
use self::loaded::LoadedIndexes;
use self::segments::{Active, Frozen};
use self::shared::{Basis, Provenance, SharedLogState};
use self::times::TimesChecks;
use crate::epochs::{EpochStart, EpochTable};
use crate::limits::SEGMENT_HEADER_BYTES;
use crate::retention::SegmentMeta;
use crate::segment::{EndMark, Identity, Owner};
use crate::spares::Spares;
use crate::storage::Storage;

/// A log of record batches in one directory. `Send`; reads take `&self`.
#[derive(Debug)]
pub struct Log {
    storage: Arc<dyn Storage>,
    dir: PathBuf,
    /// What new segments name as their owner. `None` in a salvage of a log whose partition is unknown.
    pub(crate) owner: Option<Owner>,
    /// See [`Log::set_only_copy`].
    is_only_copy: bool,
    /// See [`Log::cover_epochs`].
    covers_epochs: bool,
    config: LogConfig,
    shared: Arc<SharedLogState>,
    frozen: BTreeMap<u64, Frozen>,
    active: Option<Active>,
    epochs: EpochTable,
    /// See [`Log::expect_history`].
    next_history: Vec<EpochStart>,
    /// The files of [`Log::stage_page`].
    staged_pages: Vec<String>,
    start: u64,
    end: u64,
    durable_end: u64,
    /// Offset of the newest end mark that has itself been synced; 0 if the file has changed since.
    marked: u64,
    generation: u64,
    reset_count: u64,
    forgotten: u64,
    basis: Basis,
    provenance: Provenance,
    dir_exists: bool,
    /// The directory still holds the segments that `set_aside_for_copy` moved aside.
    has_former: bool,
    parent_unsynced: bool,
    /// Counts changes to the directory's entries. `names_synced` is how many of these changes are durable.
    names: u64,
    names_synced: u64,
    /// The directory has a producer snapshot.
    has_producer_snapshot: bool,
    /// Base offset of the active segment, and the position in that segment that flushes of this generation have
    /// reached.
    flushed_to: Option<(u64, u64)>,
    /// Next reservation step in bytes.
    step: u64,
    /// The pool of spare files, which receives the files of deleted segments and supplies files for new ones.
    spares: Option<Arc<Spares>>,
    /// Segments whose dates are not yet stored in an end mark. Until the first [`Log::date_segments`], the undated
    /// segments that the previous process had not finalized.
    undated: BTreeSet<u64>,
    /// A running compaction holds a clone, so the reference count shows whether there is one.
    compactions: Arc<()>,
    /// A result cached by [`Log::compaction_plan`].
    clean_part: Option<CleanPart>,
    /// Shared with each [`head::HeadJob`] whose outcome is not applied yet.
    head_jobs: Arc<()>,
    /// The progress and results of [`Log::check_times`].
    times_checks: TimesChecks,
    /// Indexes of finalized segments.
    loaded: LoadedIndexes,
}

impl Log {
    /// Changes the settings. Files that exist stay as they are.
    pub fn reconfigure(&mut self, config: LogConfig) {
        self.config = config.checked();
    }

    /// Stores further batches so that their checksums cover their leader epochs, which takes a new segment. Releases up to 0.3 cannot
    /// read that.
    pub fn cover_epochs(&mut self) {
        self.covers_epochs = true;
    }

    /// Lets this log exchange the files of deleted segments with the other logs that share `spares`.
    pub(crate) fn share_spares(&mut self, spares: Arc<Spares>) {
        self.spares = Some(spares);
    }

    /// First offset that can be read.
    pub fn start_offset(&self) -> u64 {
        self.start
    }

    /// Offset of the next append (log end offset).
    pub fn end_offset(&self) -> u64 {
        self.end
    }

    /// Offset up to which every record survives a power failure.
    pub fn durable_end(&self) -> u64 {
        self.durable_end
    }

    /// Leader epoch of the last batch, or `None` if no batch was appended since the log was created or last reset. The
    /// epoch is still known after all records have been deleted, because the active segment stores the epoch of the
    /// batch that preceded it.
    pub fn last_epoch(&self) -> Option<u32> {
        let before = self.active.as_ref().and_then(|active| active.index.epoch());
        self.epochs.last().map(|e| e.epoch).max(before)
    }

    /// Epochs and where they begin.
    pub fn epochs(&self) -> &EpochTable {
        &self.epochs
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Incremented by every truncation and reset. The outcome of a flush from an older generation is ignored.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Compaction may have removed tombstones and transaction markers below this offset, so this log cannot tell
    /// whether older records were deleted or aborted. 0 if compaction has removed none. A copy inherits the value from
    /// its source. The value decreases only when the log is reset or rewound.
    pub fn forgotten(&self) -> u64 {
        self.forgotten
    }

    /// Segments in offset order. The last one is active.
    pub fn segments(&self) -> Vec<SegmentMeta> {
        let meta = |identity: &Identity, mark: EndMark, finalized| SegmentMeta {
            base: identity.base,
            next: mark.next,
            bytes: mark.end - SEGMENT_HEADER_BYTES,
            max_timestamp: mark.times.newest(mark.max_timestamp),
            began: mark.dates.map(|dates| dates.began),
            newest: mark.trusted_dates().map(|dates| dates.newest),
            compacted: identity.compacted_upto(&mark),
            finalized,
        };
        let frozen = self.frozen.values().map(|f| meta(&f.identity, f.mark, f.pending.is_none()));
        let active = self.active.iter().map(|a| meta(&a.file.identity, a.index.mark(false), false));
        frozen.chain(active).collect()
    }

    /// Bytes of all batches in all segments.
    pub fn size_bytes(&self) -> u64 {
        let ends = self.frozen.values().map(|frozen| frozen.mark.end).chain(self.active.iter().map(|a| a.index.end));
        ends.map(|end| end - SEGMENT_HEADER_BYTES).sum()
    }

    /// Whether a write or sync has failed. Then the process must stop.
    pub fn is_poisoned(&self) -> bool {
        self.shared.check().is_err()
    }
}
