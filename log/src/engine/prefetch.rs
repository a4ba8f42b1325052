//! Keeping the log's thread from waiting for the disk. Before a read, the log says whether the bytes are in memory. If they are not,
//! another thread brings them there, and the read follows.
//!
//! A prefetch returns nothing and reports nothing. It may run after its segment was truncated, replaced or deleted, so whatever it
//! finds wrong is left for the read to find.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::Log;
use super::attempt::expect_cached;
use super::loaded::{Finalized, LoadedIndexes};
use super::read::Opened;
use crate::error::LogError;
use crate::limits::{MAX_STATE_FILE_BYTES, PREFETCH_CHUNK_BYTES};
use crate::segment::{EndMark, Identity, SegmentIndex, index_path, segment_path};
use crate::storage::{Storage, StorageFile};

/// Brings what a read needs from the disk into memory. `Send`; run it on a thread that may wait. It has no open file until then.
#[derive(Debug)]
#[must_use = "it does nothing until it is run"]
pub struct Prefetch {
    storage: Arc<dyn Storage>,
    pub(super) path: PathBuf,
    pub(super) bytes: Range<u64>,
    /// A finalized segment, whose index has to be loaded first and says which bytes are needed.
    segment: Option<Box<FinalizedRead>>,
    /// If there are any, it stands for these, and `path` is their directory.
    parts: Vec<Prefetch>,
}

#[derive(Debug)]
struct FinalizedRead {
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
        Some(begin..end.max(begin).saturating_add(self.interval).min(index.end))
    }
}

impl Prefetch {
    /// Waits for the disk.
    pub fn run(self) {
        if !self.parts.is_empty() {
            self.parts.into_iter().for_each(Prefetch::run);
            return;
        }
        let Ok(file) = self.storage.open(&self.path) else { return };
        let Some(range) = self.range_in(&*file) else { return };
        let mut chunk = vec![0; PREFETCH_CHUNK_BYTES];
        for at in range.clone().step_by(PREFETCH_CHUNK_BYTES) {
            let len = (range.end - at).min(PREFETCH_CHUNK_BYTES as u64) as usize;
            if !file.read_at(at, &mut chunk[..len]).is_ok_and(|got| got == len) {
                return;
            }
        }
    }

    fn range_in(&self, file: &dyn StorageFile) -> Option<Range<u64>> {
        let Some(FinalizedRead { identity, mark, loaded, wanted }) = self.segment.as_deref() else {
            return Some(self.bytes.clone());
        };
        let finalized = Finalized { storage: &*self.storage, dir: self.path.parent()?, identity, mark };
        let index = finalized.index(loaded, file, wanted.interval).ok()?;
        wanted.range(&index)
    }
}

impl Log {
    /// The work that keeps [`Log::read`] or [`Log::read_stored`] with these arguments from waiting for the disk, if there is any.
    pub fn prefetch(&self, from: u64, max_bytes: usize, upto: u64) -> Option<Prefetch> {
        let first = self.frozen.keys().next().copied().or(self.active.as_ref().map(|active| active.index.base))?;
        if !(first..upto.min(self.end)).contains(&from) {
            return None;
        }
        let wanted = self.wanted(from, max_bytes, upto);
        self.prefetch_opening(wanted).or_else(|| {
            let segment = self.segment_at(from).ok()?;
            self.prefetch_bytes(&segment, wanted.range(&segment.index)?)
        })
    }

    /// The segment for a read with these arguments. Like the next four, it fails in an attempt that would wait for the disk.
    pub(super) fn segment_to_read(&self, from: u64, max_bytes: usize, upto: u64) -> Result<Opened, LogError> {
        let wanted = self.wanted(from, max_bytes, upto);
        expect_cached(|| self.prefetch_opening(wanted))?;
        let segment = self.segment_at(from)?;
        expect_cached(|| self.prefetch_bytes(&segment, wanted.range(&segment.index)?))?;
        Ok(segment)
    }

    /// The segment that has this offset, for a caller that does not know yet which bytes it needs.
    pub(super) fn segment_to_search(&self, offset: u64) -> Result<Opened, LogError> {
        expect_cached(|| Some(Prefetch { bytes: 0..0, ..self.prefetch_opening(self.wanted(offset, 0, 0))? }))?;
        self.segment_at(offset)
    }

    pub(super) fn expect_bytes(&self, segment: &Opened, bytes: Range<u64>) -> Result<(), LogError> {
        expect_cached(|| self.prefetch_bytes(segment, bytes))
    }

    pub(super) fn expect_small_file(&self, path: &Path) -> Result<(), LogError> {
        let lacks_bytes = |file: Arc<dyn StorageFile>| file.len().is_ok_and(|len| !file.is_cached(0..len));
        expect_cached(|| {
            let is_cold = !self.storage.is_name_cached(path) || self.storage.open(path).is_ok_and(lacks_bytes);
            is_cold.then(|| self.prefetch_of(path, 0..MAX_STATE_FILE_BYTES))
        })
    }

    /// Asks for one prefetch for all these base offsets and sizes, because each attempt starts from the beginning.
    pub(super) fn expect_reads(&self, reads: &[(u64, usize)], upto: u64) -> Result<(), LogError> {
        expect_cached(|| {
            let mut parts: Vec<_> =
                reads.iter().filter_map(|&(from, bytes)| self.prefetch(from, bytes, upto)).collect();
            if parts.is_empty() {
                return None;
            }
            // The other indexes may push out those that are loaded now.
            let frozen = reads.iter().filter_map(|(base, _)| self.frozen.get(base));
            let loaded = frozen.filter_map(|it| self.loaded.get(&it.identity, &it.mark));
            parts.extend(loaded.map(|index| self.prefetch_of(&index_path(&self.dir, index.base), 0..u64::MAX)));
            Some(Prefetch { parts, ..self.prefetch_of(&self.dir, 0..0) })
        })
    }

    fn wanted(&self, from: u64, max_bytes: usize, upto: u64) -> Wanted {
        Wanted { from, upto, max_bytes: max_bytes as u64, interval: self.config.index_interval_bytes }
    }

    fn prefetch_of(&self, path: &Path, bytes: Range<u64>) -> Prefetch {
        Prefetch { storage: self.storage.clone(), path: path.to_owned(), bytes, segment: None, parts: Vec::new() }
    }

    fn prefetch_bytes(&self, segment: &Opened, bytes: Range<u64>) -> Option<Prefetch> {
        (!segment.file.is_cached(bytes.clone())).then(|| self.prefetch_of(&segment.path, bytes))
    }

    /// `None` if the segment's file and index can be had without waiting.
    fn prefetch_opening(&self, wanted: Wanted) -> Option<Prefetch> {
        if let Some(active) = self.active.as_ref().filter(|active| active.index.base <= wanted.from) {
            let prefetch = || self.prefetch_of(&active.file.path, wanted.range(&active.index).unwrap_or_default());
            return (!active.file.file.is_cached(0..0)).then(prefetch);
        }
        let (base, frozen) = self.frozen.range(..=wanted.from).next_back().filter(|(_, it)| it.pending.is_none())?;
        let (path, identity, mark) = (segment_path(&self.dir, *base), frozen.identity, frozen.mark);
        if let Some(index) = self.loaded.get(&identity, &mark) {
            let prefetch = || self.prefetch_of(&path, wanted.range(&index).unwrap_or_default());
            return (!self.storage.is_name_cached(&path)).then(prefetch);
        }
        let segment = Some(Box::new(FinalizedRead { identity, mark, loaded: self.loaded.clone(), wanted }));
        Some(Prefetch { segment, ..self.prefetch_of(&path, 0..0) })
    }
}
