//! [`Log`]: a directory of segments with one writer. It contains what a log is; its operations are in the files of this
//! directory.
//!
//! Always `start <= durable_end <= end`, and segments continue each other in offset and epoch, and in the chain hash
//! unless compaction wrote one of them.

mod append;
mod close;
mod compact;
pub(crate) mod config;
mod dates;
pub(crate) mod flush;
pub(crate) mod head;
mod newest;
mod open;
mod producer_snapshot;
pub(crate) mod read;
pub(crate) mod recovery;
mod segments;
pub(crate) mod shared;
pub(crate) mod times;
mod truncate;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use self::compact::CleanPart;
use self::config::LogConfig;
use self::segments::{Active, Frozen};
use self::shared::SharedLogState;
use self::times::TimesChecks;
use crate::epochs::EpochTable;
use crate::limits::SEGMENT_HEADER_BYTES;
use crate::retention::SegmentMeta;
use crate::segment::{EndMark, Identity, SegmentIndex};
use crate::spares::Spares;
use crate::storage::Storage;

/// A log of record batches in one directory. `Send`; reads take `&self`.
#[derive(Debug)]
pub struct Log {
    storage: Arc<dyn Storage>,
    dir: PathBuf,
    config: LogConfig,
    shared: Arc<SharedLogState>,
    frozen: BTreeMap<u64, Frozen>,
    active: Option<Active>,
    epochs: EpochTable,
    start: u64,
    end: u64,
    durable_end: u64,
    /// Offset of the newest end mark that is durable itself; 0 if the file has changed since.
    marked: u64,
    generation: u64,
    reset_count: u64,
    forgotten: u64,
    dir_exists: bool,
    /// The directory still has the segments that this log had before it became a copy.
    has_former: bool,
    parent_unsynced: bool,
    /// Number of changes of names in the directory, and how many of them are durable.
    names: u64,
    names_synced: u64,
    /// The directory has a producer snapshot.
    has_producer_snapshot: bool,
    /// Base of the active segment, and the position in it up to which a flush of this generation reached.
    flushed_to: Option<(u64, u64)>,
    /// Next reservation step in bytes.
    step: u64,
    /// Takes the files of dropped segments, and gives files for new ones.
    spares: Option<Arc<Spares>>,
    /// Segments whose dates are not in an end mark yet. Before the first [`Log::date_segments`], those that the last
    /// process had not sealed.
    undated: BTreeSet<u64>,
    /// Shared with a running compaction.
    compactions: Arc<()>,
    /// What [`Log::compaction_plan`] has found out.
    clean_part: Option<CleanPart>,
    /// Shared with each [`head::HeadJob`] whose outcome is not applied yet.
    head_jobs: Arc<()>,
    /// What [`Log::check_times`] is doing and has found.
    times_checks: TimesChecks,
    /// Indexes of frozen segments, most recently used last.
    loaded: Mutex<Vec<(u64, Arc<SegmentIndex>)>>,
}

impl Log {
    /// Changes the settings. Files that exist stay as they are.
    pub fn reconfigure(&mut self, config: LogConfig) {
        self.config = config.checked();
    }

    /// From now on other logs may reuse the files of dropped segments, and this one theirs.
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

    /// Offset up to which every record survives a power cut.
    pub fn durable_end(&self) -> u64 {
        self.durable_end
    }

    /// Leader epoch of the last batch; `None` if there never was one, or not since the last reset. After the head was
    /// dropped, the active segment still knows the epoch of the batch before it.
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

    /// Grows with every truncation and reset. A flush that began in an older generation does not count.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Compaction may have removed tombstones and transaction markers below this offset, so this log cannot tell
    /// whether older records were deleted or aborted. 0: it has removed none. A copy inherits the value from its
    /// source. It decreases only when the log is reset.
    pub fn forgotten(&self) -> u64 {
        self.forgotten
    }

    /// Segments in offset order. The last one is active.
    pub fn segments(&self) -> Vec<SegmentMeta> {
        let meta = |identity: &Identity, mark: EndMark, sealed| SegmentMeta {
            base: identity.base,
            next: mark.next,
            bytes: mark.end - SEGMENT_HEADER_BYTES,
            max_timestamp: mark.times.newest(mark.max_timestamp),
            began: mark.dates.map(|dates| dates.began),
            newest: mark.trusted_dates().map(|dates| dates.newest),
            compacted: identity.compacted_upto(&mark),
            sealed,
        };
        let frozen = self.frozen.values().map(|f| meta(&f.identity, f.mark, f.pending.is_none()));
        let active = self.active.iter().map(|a| meta(&a.file.identity, a.index.mark(false), false));
        frozen.chain(active).collect()
    }

    /// Bytes of all batches in all segments.
    pub fn size_bytes(&self) -> u64 {
        self.segments().iter().map(|s| s.bytes).sum()
    }

    /// Whether a write or sync has failed. Then the process must stop.
    pub fn is_poisoned(&self) -> bool {
        self.shared.check().is_err()
    }
}
