//! The indexes of finalized segments that a log keeps in memory. Prefetches add to them from other threads, so an index is used only if it
//! matches its segment: compaction or a truncation may have replaced that in the meantime.

use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::error::{Damage, LogError};
use crate::limits::MAX_LOADED_INDEXES;
use crate::segment::walk::{Stop, Walker};
use crate::segment::{EndMark, Identity, SegmentIndex, read_index, segment_path};
use crate::storage::{Storage, StorageFile, if_exists};

/// The most recently used index comes last.
#[derive(Debug, Default, Clone)]
pub(super) struct LoadedIndexes(Arc<Mutex<Vec<Arc<SegmentIndex>>>>);

impl LoadedIndexes {
    pub(super) fn get(&self, identity: &Identity, mark: &EndMark) -> Option<Arc<SegmentIndex>> {
        let mut loaded = self.0.lock();
        let at = loaded.iter().position(|index| index.matches(identity, mark))?;
        loaded[at..].rotate_left(1);
        loaded.last().cloned()
    }

    pub(super) fn insert(&self, index: Arc<SegmentIndex>) {
        let mut loaded = self.0.lock();
        loaded.retain(|other| other.base != index.base);
        loaded.push(index);
        if loaded.len() > MAX_LOADED_INDEXES {
            loaded.remove(0);
        }
    }

    /// Keeps only the indexes of the segments whose base offsets pass the test.
    pub(super) fn retain(&self, keep: impl Fn(u64) -> bool) {
        self.0.lock().retain(|index| keep(index.base));
    }
}

/// Where to find a finalized segment, and what it must contain.
#[derive(Debug, Clone, Copy)]
pub(super) struct Finalized<'a> {
    pub(super) storage: &'a dyn Storage,
    pub(super) dir: &'a Path,
    pub(super) identity: &'a Identity,
    pub(super) mark: &'a EndMark,
}

impl Finalized<'_> {
    pub(super) fn open(&self) -> Result<Arc<dyn StorageFile>, LogError> {
        let path = segment_path(self.dir, self.identity.base);
        let file = if_exists(self.storage.open(&path)).map_err(LogError::read(&path))?;
        Ok(file.ok_or_else(|| Damage::new(&path, 0, "segment is missing"))?)
    }

    /// Its index: from memory, from its file, or rebuilt from the batches in `file`.
    pub(super) fn index(
        &self,
        loaded: &LoadedIndexes,
        file: &dyn StorageFile,
        interval: u64,
    ) -> Result<Arc<SegmentIndex>, LogError> {
        if let Some(index) = loaded.get(self.identity, self.mark) {
            return Ok(index);
        }
        let stored = read_index(self.storage, self.dir, self.identity.base)?;
        let index = match stored.filter(|index| index.matches(self.identity, self.mark)) {
            Some(index) => Arc::new(index),
            None => Arc::new(self.rebuild(file, interval)?),
        };
        loaded.insert(index.clone());
        Ok(index)
    }

    fn rebuild(&self, file: &dyn StorageFile, interval: u64) -> Result<SegmentIndex, Damage> {
        let (path, mut index) = (segment_path(self.dir, self.identity.base), SegmentIndex::new(self.identity));
        let stop = Walker::new(file, self.identity, self.mark.end).run(&mut index, interval);
        let stop = stop.map_err(|e| Damage::new(&path, index.end, format!("cannot be read: {e}")))?;
        if stop != Stop::Limit || !index.matches(self.identity, self.mark) {
            let what = format!("the batches do not match the segment's last end mark ({stop:?})");
            return Err(Damage::new(&path, index.end, what));
        }
        Ok(index)
    }
}
