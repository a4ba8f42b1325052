//! Keeping the log's thread from waiting for the disk. Before a read, the log says whether the bytes are in memory. If they are not,
//! another thread brings them there, and the read follows.
//!
//! A prefetch returns nothing and reports nothing. It may run after its segment was truncated, replaced or deleted, so whatever it
//! finds wrong is left for the read to find.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use super::Log;
use super::loaded::{Finalized, LoadedIndexes};
use crate::limits::PREFETCH_CHUNK_BYTES;
use crate::segment::{EndMark, Identity, SegmentIndex};
use crate::storage::{Storage, StorageFile};

/// Brings what a read needs from the disk into memory. `Send`; run it on a thread that may wait.
#[derive(Debug)]
#[must_use = "it does nothing until it is run"]
pub struct Prefetch(Work);

#[derive(Debug)]
enum Work {
    Bytes(Arc<dyn StorageFile>, Range<u64>),
    /// A finalized segment, whose index may have to be loaded first. Its file is not open while the prefetch waits for its turn.
    Segment(Box<FinalizedRead>),
}

#[derive(Debug)]
struct FinalizedRead {
    storage: Arc<dyn Storage>,
    dir: PathBuf,
    identity: Identity,
    mark: EndMark,
    loaded: LoadedIndexes,
    wanted: Wanted,
}

#[derive(Debug, Clone, Copy)]
struct Wanted {
    from: u64,
    upto: u64,
    max_bytes: u64,
    /// The distance between entries of the index.
    interval: u64,
}

impl Wanted {
    /// The bytes that the read may touch. It begins at an entry of the index, and goes on to another one to verify the chain hash.
    fn range(&self, index: &SegmentIndex) -> Option<Range<u64>> {
        let begin = index.floor(self.from)?.position;
        let limit = begin.saturating_add(self.max_bytes).saturating_add(self.interval.saturating_mul(2));
        let beyond = index.entries.partition_point(|entry| entry.position <= limit && entry.offset < self.upto);
        let end = index.entries.get(beyond).map_or(index.end, |entry| entry.position);
        Some(begin..end.saturating_add(self.interval).min(index.end))
    }

    fn unless_cached(&self, file: Arc<dyn StorageFile>, index: &SegmentIndex) -> Option<Prefetch> {
        let range = self.range(index)?;
        (!file.is_cached(range.clone())).then(|| Prefetch(Work::Bytes(file, range)))
    }
}

impl Prefetch {
    /// Waits for the disk.
    pub fn run(self) {
        let found = match self.0 {
            Work::Bytes(file, range) => Some((file, range)),
            Work::Segment(segment) => segment.load(),
        };
        let Some((file, range)) = found else { return };
        let mut chunk = vec![0; PREFETCH_CHUNK_BYTES];
        for at in range.clone().step_by(PREFETCH_CHUNK_BYTES) {
            let len = (range.end - at).min(PREFETCH_CHUNK_BYTES as u64) as usize;
            if !file.read_at(at, &mut chunk[..len]).is_ok_and(|got| got == len) {
                return;
            }
        }
    }
}

impl FinalizedRead {
    fn load(&self) -> Option<(Arc<dyn StorageFile>, Range<u64>)> {
        let finalized =
            Finalized { storage: &*self.storage, dir: &self.dir, identity: &self.identity, mark: &self.mark };
        let file = finalized.open().ok()?;
        let index = finalized.index(&self.loaded, &*file, self.wanted.interval).ok()?;
        Some((file, self.wanted.range(&index)?))
    }
}

impl Log {
    /// The work that keeps [`Log::read`] with these arguments from waiting for the disk. `None` if there is none, or the read would fail.
    pub fn prefetch(&self, from: u64, max_bytes: usize, upto: u64) -> Option<Prefetch> {
        if !(self.start..upto.min(self.end)).contains(&from) {
            return None;
        }
        let wanted = Wanted { from, upto, max_bytes: max_bytes as u64, interval: self.config.index_interval_bytes };
        if let Some(active) = self.active.as_ref().filter(|active| active.index.base <= from) {
            return wanted.unless_cached(active.file.file.clone(), &active.index);
        }
        let (_, frozen) = self.frozen.range(..=from).next_back()?;
        if let Some((file, index)) = &frozen.pending {
            return wanted.unless_cached(file.file.clone(), index);
        }
        if let Some(index) = self.loaded.get(&frozen.identity, &frozen.mark) {
            let file = self.finalized(frozen).open().ok()?;
            if file.is_cached(wanted.range(&index)?) {
                return None;
            }
        }
        Some(Prefetch(Work::Segment(Box::new(FinalizedRead {
            storage: self.storage.clone(),
            dir: self.dir.clone(),
            identity: frozen.identity,
            mark: frozen.mark,
            loaded: self.loaded.clone(),
            wanted,
        }))))
    }
}
