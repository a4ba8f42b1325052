//! Truncating and resetting a log. Both operations sync on the calling thread, and both are atomic: a power failure at any
//! step leaves the log in either its old or its new state.
//!
//! A truncation lowers the end mark durably, truncates the file, and syncs that before it returns. It begins a new
//! generation first, so that no running flush writes an end mark for bytes that are being cut off.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::Log;
use super::read::{Cursor, retry_read};
use super::segments::{Active, OldBytes};
use super::shared::{DirState, Locked, store_state};
use crate::epochs::{EpochStart, EpochTable};
use crate::error::LogError;
use crate::limits::SEGMENT_HEADER_BYTES;
use crate::segment::{EndMark, SegmentEnd, SegmentFile, SegmentIndex, index_path, segment_path};
use crate::storage::{Storage, remove_if_exists, remove_tree};

/// Name of the subdirectory that holds the log's previous contents, see `Log::set_aside_for_copy`.
pub(crate) const FORMER: &str = "former";

impl Log {
    /// Durably removes everything at or after `to`, and returns the new log end. The new end is lower than `to` if a
    /// batch straddles `to`, or if compaction has removed the records just before `to`. Errors: `to` is out of range;
    /// `DiskFull`; I/O errors.
    pub fn truncate(&mut self, to: u64) -> Result<u64, LogError> {
        self.shared.check()?;
        if to > self.end {
            return Err(LogError::AboveEnd { offset: to, end: self.end });
        }
        if to < self.start {
            return Err(LogError::BelowStart { offset: to, start: self.start });
        }
        if to == self.end {
            return Ok(self.end);
        }
        self.reopen()?;
        // The lowered end mark may only cover durable bytes, and must come after earlier segments are finalized.
        self.sync()?;
        let index = retry_read(|| self.index_up_to(to))?;
        if index.next < self.start {
            // The log start lies inside a batch or a gap. What was deleted is still this log's history.
            let start = self.start;
            self.next_history = self.epochs.inheritance(start);
            return self.begin_anew(start, self.forgotten, false).map(|()| start);
        }
        self.truncate_to(index)?;
        Ok(self.end)
    }

    /// Returns the index of the segment that contains `to`, cut back to the last batch boundary at or below `to`. Also
    /// verifies the chain hash at the next known point. The truncation may remove that point, and afterwards nothing
    /// could reveal that an earlier batch is damaged.
    pub(super) fn index_up_to(&self, to: u64) -> Result<SegmentIndex, LogError> {
        let segment = self.segment_at(to)?;
        let full = &segment.index;
        let mut index = full.rewound(to);
        let Some(mut cursor) = full.floor(to).map(|entry| Cursor::new(full, entry)) else { return Ok(index) };
        let mut walker = segment.walker(full.end);
        while index.next < to {
            let found = walker.next(&index).map_err(|e| segment.damage(index.end, e.to_string()))?;
            let (header, _) = found.map_err(|stop| segment.damage(index.end, format!("{stop:?}")))?;
            cursor.step(&segment, &header)?;
            if header.next_offset() > to {
                break;
            }
            index.add(&header, self.config.index_interval_bytes);
        }
        self.confirm(&segment, &mut cursor, &[])?;
        Ok(index)
    }

    fn truncate_to(&mut self, index: SegmentIndex) -> Result<(), LogError> {
        let end = SegmentEnd::new(index.base, &index.mark(false));
        let file = self.open_segment(index.base)?;
        let later: Vec<u64> = self.segment_bases().filter(|base| *base > index.base).collect();
        let shared = self.shared.clone();
        let mut locked = shared.lock();
        shared.finish_switch(None)?;
        if self.frozen.contains_key(&index.base) || !later.is_empty() {
            shared.change_state(&mut locked, |state| state.truncating = Some(end))?;
        }
        self.generation = locked.generation + 1;
        let released = shared.begin_generation(&mut locked);
        let result = released.and_then(|()| self.truncate_segments(&mut locked, file, index, &end, &later));
        shared.guard_steps(result)
    }

    /// If this fails partway, the next start completes the truncation.
    fn truncate_segments(
        &mut self,
        locked: &mut Locked,
        file: Arc<SegmentFile>,
        index: SegmentIndex,
        end: &SegmentEnd,
        later: &[u64],
    ) -> Result<(), LogError> {
        self.active = None;
        truncate_files(&*self.storage, &self.dir, &file, end.mark(), later)?;
        if locked.state.truncating.is_some() {
            self.shared.change_state(locked, |state| state.truncating = None)?;
        }
        self.frozen.retain(|base, _| *base < index.base);
        self.loaded.retain(|base| base < index.base);
        self.epochs.truncate(index.next);
        self.end = index.next;
        self.durable_end = self.durable_end.min(self.end);
        self.marked = self.marked.min(self.end);
        self.flushed_to = None;
        self.active = Some(Active {
            file,
            allocated: index.end,
            old_bytes: OldBytes::default(),
            index_file_end: SEGMENT_HEADER_BYTES,
            index: Arc::new(index),
        });
        Ok(())
    }

    /// The open file of the segment that begins at `base`.
    pub(super) fn open_segment(&self, base: u64) -> Result<Arc<SegmentFile>, LogError> {
        if let Some(active) = self.active.as_ref().filter(|active| active.index.base == base) {
            self.reopen()?;
            return Ok(active.file.clone());
        }
        if let Some((file, _)) = self.frozen.get(&base).and_then(|f| f.pending.clone()) {
            return Ok(file);
        }
        let path = segment_path(&self.dir, base);
        Ok(Arc::new(SegmentFile::open(&*self.storage, &path)??))
    }

    fn segment_bases(&self) -> impl Iterator<Item = u64> + '_ {
        self.frozen.keys().copied().chain(self.active.iter().map(|a| a.index.base))
    }

    /// Removes everything and begins again at `start`, durably. Errors: `DiskFull`, and those of the disk.
    pub fn reset(&mut self, start: u64) -> Result<(), LogError> {
        self.begin_anew(start, 0, false)
    }

    /// Like [`Log::reset`], before copying a log whose compaction may have removed tombstones below `forgotten`, see
    /// [`Log::forgotten`].
    pub fn reset_for_copy(&mut self, start: u64, forgotten: u64) -> Result<(), LogError> {
        self.begin_anew(start, forgotten, false)
    }

    /// Like [`Log::reset_for_copy`], but keeps the segments by moving them into a separate log, the [`Log::former`]
    /// one. If a former log already exists, the current log is an unfinished copy and is discarded.
    pub fn set_aside_for_copy(&mut self, start: u64, forgotten: u64) -> Result<(), LogError> {
        self.begin_anew(start, forgotten, true)
    }

    /// Gives the reset that follows the epochs below its start, to be stored in the same write.
    pub fn expect_history(&mut self, history: &[EpochStart]) {
        self.next_history = history.to_vec();
    }

    fn begin_anew(&mut self, start: u64, forgotten: u64, keep: bool) -> Result<(), LogError> {
        let epochs = EpochTable::after(&std::mem::take(&mut self.next_history), start);
        self.shared.check()?;
        let made = self.make_dir().and_then(|()| self.sync_name());
        self.shared.guard(made)?;
        let shared = self.shared.clone();
        let mut locked = shared.lock();
        shared.finish_switch(None)?;
        let (reset_count, provenance, unfilled) = (self.reset_count + 1, self.provenance, locked.state.unfilled);
        let new = DirState {
            reset_count,
            start,
            forgotten,
            provenance,
            unfilled,
            past: epochs.stored_past(),
            ..DirState::new()
        };
        let keep = keep && !self.has_former && self.end > self.start;
        if keep {
            self.begin_former(&locked.state)?;
        }
        shared.change_state(&mut locked, |state| *state = new)?;
        self.has_former |= keep;
        (self.forgotten, self.basis, self.epochs) = (forgotten, locked.state.basis, epochs);
        self.generation = locked.generation + 1;
        self.reset_count += 1;
        let released = shared.begin_generation(&mut locked);
        let result = released.and_then(|()| self.remove_all(start, keep)).and_then(|()| self.settle_staged_pages());
        shared.guard_steps(result)
    }

    /// Creates the former log's directory and stores `state` in it. If disk space or file descriptors run out, the
    /// directory is removed again.
    fn begin_former(&self, state: &DirState) -> Result<(), LogError> {
        let (storage, former) = (&self.storage, &self.dir.join(FORMER));
        // An earlier attempt may have left a directory without segments.
        self.shared.guard(remove_tree(&**storage, former).map_err(LogError::opening("remove", former)))?;
        let made = storage.create_dir(former).map_err(LogError::room("create directory", former, 0));
        let made = made.and_then(|()| store_state(storage, former, state));
        if made.as_ref().is_err_and(|error| error.shortage().is_some()) {
            remove_tree(&**storage, former).map_err(LogError::opening("remove", former))?;
        }
        self.shared.guard(made)
    }

    /// The directory that holds this log's previous contents, if any, see [`Log::set_aside_for_copy`].
    pub fn former(&self) -> Option<PathBuf> {
        self.has_former.then(|| self.dir.join(FORMER))
    }

    /// Tells the log that the directory returned by [`Log::former`] was moved away.
    pub fn former_is_gone(&mut self) {
        self.has_former = false;
    }

    /// Syncs the parent directory if the log's own directory is new.
    pub(super) fn sync_name(&mut self) -> Result<(), LogError> {
        if self.parent_unsynced
            && let Some(parent) = self.dir.parent()
        {
            self.storage.sync_dir(parent).map_err(LogError::opening("sync of directory", parent))?;
            self.parent_unsynced = false;
        }
        Ok(())
    }

    /// Removes all segments or, with `keep`, moves them into the former log. If this is interrupted, the next start
    /// completes it.
    fn remove_all(&mut self, start: u64, keep: bool) -> Result<(), LogError> {
        let bases: Vec<u64> = self.segment_bases().collect();
        if keep {
            move_to_former(&*self.storage, &self.dir, &bases)?;
        }
        for base in bases {
            remove_segment(&*self.storage, &self.dir, base)?;
        }
        self.storage.sync_dir(&self.dir).map_err(LogError::io("sync of directory", &self.dir))?;
        self.frozen.clear();
        self.active = None;
        self.loaded.retain(|_| false);
        (self.start, self.end, self.durable_end, self.marked) = (start, start, start, start);
        self.names_synced = self.names;
        self.flushed_to = None;
        Ok(())
    }
}

/// Truncates a segment to an end mark, and removes later segments. Can be repeated.
pub(super) fn truncate_files(
    storage: &dyn Storage,
    dir: &Path,
    file: &SegmentFile,
    mark: EndMark,
    later: &[u64],
) -> Result<(), LogError> {
    let mut slots = file.slots();
    slots.truncations += 1;
    file.write_mark(&mut slots, mark)?;
    file.sync()?;
    for base in later {
        remove_segment(storage, dir, *base)?;
    }
    remove_file(storage, &index_path(dir, file.identity.base))?;
    storage.sync_dir(dir).map_err(LogError::io("sync of directory", dir))?;
    file.file.set_len(mark.end).map_err(LogError::io("cut", &file.path))?;
    // With the same mark in both slots, damage to one cannot bring the higher mark back.
    file.write_mark(&mut slots, mark)?;
    file.sync()
}

/// Moves segments into the directory of the former log, durably. Can be repeated with those that are left.
pub(super) fn move_to_former(storage: &dyn Storage, dir: &Path, bases: &[u64]) -> Result<(), LogError> {
    let former = dir.join(FORMER);
    for base in bases {
        let from = segment_path(dir, *base);
        storage.rename(&from, &segment_path(&former, *base)).map_err(LogError::io("rename", &from))?;
    }
    storage.sync_dir(&former).map_err(LogError::io("sync of directory", &former))
}

/// Removes a segment and its index without syncing. If the files reappear after a crash, the log's state identifies
/// them as garbage.
pub(super) fn remove_segment(storage: &dyn Storage, dir: &Path, base: u64) -> Result<(), LogError> {
    remove_file(storage, &index_path(dir, base))?;
    remove_file(storage, &segment_path(dir, base))
}

pub(super) fn remove_file(storage: &dyn Storage, path: &Path) -> Result<(), LogError> {
    remove_if_exists(storage, path).map_err(LogError::io("remove", path))
}
