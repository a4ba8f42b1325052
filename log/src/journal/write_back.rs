//! The journal's background work: creating its files, writing a full file's contents back to the logs' own files, and
//! recycling that file. Threads that flush logs call it afterwards. The journal's state is not locked while a log's
//! file is synced.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use super::{Journal, JournalFile, State, WriteBack};
use crate::error::LogError;
use crate::limits::{
    JOURNAL_GROWTH, JOURNAL_MANY_LOGS, JOURNAL_ROOM_FACTOR, JOURNAL_WRITTEN_BACK_TOGETHER, JOURNAL_ZEROS_BYTES,
    JOURNAL_ZEROS_SYNCED_BYTES,
};
use crate::storage::{Shortage, StorageFile, create_dir_durably, remove_if_exists, write_zeros};

/// Name of a file that is being created or extended. A start removes it.
pub(super) const UNFINISHED: &str = "unfinished";

/// The name of a file has its number and length.
fn file_name(number: u64, len: u64) -> String {
    format!("{number:020}-{len}.journal")
}

/// Number and length of the file with this name.
pub(super) fn parse_file_name(name: &str) -> Option<(u64, u64)> {
    let (number, len) = name.strip_suffix(".journal")?.split_once('-')?;
    let (number, len) = (number.parse().ok()?, len.parse().ok()?);
    (file_name(number, len) == name).then_some((number, len))
}

impl Journal {
    /// Does a limited part of the background work, on any thread that may wait for the disk. Returns whether there is
    /// more. After an error the process must stop.
    pub fn upkeep(&self) -> Result<bool, LogError> {
        let Some(_turn) = self.upkeep.try_lock() else { return Ok(false) };
        self.work(JOURNAL_WRITTEN_BACK_TOGETHER)
    }

    /// Whether [`Journal::upkeep`] has anything to do.
    pub fn needs_upkeep(&self) -> bool {
        let state = self.state.lock();
        state.full.is_some() || (state.ready && state.wanted && state.spare.is_none())
    }

    /// Writes everything back to the logs' own files. Call it before all logs are closed, so that they need not be
    /// released one by one.
    pub fn write_back_all(&self) -> Result<(), LogError> {
        self.write_back_full()?;
        let mut state = self.state.lock();
        if state.full.is_none() && state.open.as_ref().is_some_and(|open| !open.logs.is_empty()) {
            state.switch_files();
        }
        drop(state);
        self.write_back_full()
    }

    /// Writes the contents of the full file back, and makes it usable again.
    pub(super) fn write_back_full(&self) -> Result<(), LogError> {
        self.hurried.fetch_add(1, Ordering::Relaxed);
        let _turn = self.upkeep.lock();
        let mut more = Ok(true);
        while matches!(more, Ok(true)) {
            more = self.work(usize::MAX);
        }
        self.hurried.fetch_sub(1, Ordering::Relaxed);
        more.map(drop)
    }

    fn is_hurried(&self) -> bool {
        self.hurried.load(Ordering::Relaxed) > 0
    }

    fn work(&self, most: usize) -> Result<bool, LogError> {
        let mut state = self.state.lock();
        self.check(&state)?;
        if state.full.is_some() {
            drop(state);
            return self.write_back(most);
        }
        if !state.ready || !state.wanted || state.spare.is_some() {
            return Ok(false);
        }
        state.wanted = false;
        state.last_number += 1;
        let number = state.last_number;
        drop(state);
        let created = self.create_file(number);
        let mut state = self.state.lock();
        state.spare = self.guard(&mut state, created)?;
        let no_space = state.spare.is_none();
        if no_space && !state.no_space {
            tracing::warn!(dir = %self.dir.display(), "no space for the flush journal: syncing the file of each log");
        }
        state.no_space = no_space;
        Ok(false)
    }

    /// Creates a journal file, fills it with zeros and syncs it, so that later writes change only data and no file
    /// system metadata. Returns `None` if there is not enough space.
    fn create_file(&self, number: u64) -> Result<Option<JournalFile>, LogError> {
        let len = self.config.file_bytes;
        if !self.has_room_for(len)? {
            return Ok(None);
        }
        let unfinished = self.dir.join(UNFINISHED);
        let remove = || remove_if_exists(&*self.storage, &unfinished).map_err(LogError::io("remove", &unfinished));
        remove()?;
        let created = create_dir_durably(&*self.storage, &self.dir).and_then(|()| self.storage.create(&unfinished));
        let written = created.and_then(|file| {
            let filled = self.fill(&*file, 0, len)?;
            write_zeros(&*file, filled, len).map(|()| file)
        });
        let file = match written {
            Err(e) if Shortage::of(&e).is_some() => return remove().map(|()| None),
            other => other.map_err(LogError::io("create", &unfinished))?,
        };
        file.sync().map_err(LogError::io("sync", &unfinished))?;
        let path = self.rename_durably(&unfinished, number, len)?;
        Ok(Some(JournalFile::new(number, path, file, len)))
    }

    fn has_room_for(&self, len: u64) -> Result<bool, LogError> {
        let free = self.storage.free_space(&self.root).map_err(LogError::read(&self.root))?;
        Ok(len <= free / JOURNAL_ROOM_FACTOR)
    }

    fn rename_durably(&self, from: &Path, number: u64, len: u64) -> Result<PathBuf, LogError> {
        let to = self.dir.join(file_name(number, len));
        self.storage.rename(from, &to).map_err(LogError::io("rename", from))?;
        self.sync_names()?;
        Ok(to)
    }

    pub(super) fn sync_names(&self) -> Result<(), LogError> {
        self.storage.sync_dir(&self.dir).map_err(LogError::io("sync of directory", &self.dir))
    }

    /// Writes back some logs of the full file. Returns whether there is more to do with it.
    fn write_back(&self, most: usize) -> Result<bool, LogError> {
        let some = {
            let mut state = self.state.lock();
            let left = state.full.as_mut().map(|full| &mut full.not_written_back);
            left.map(|all| all.split_off(all.len().saturating_sub(most))).unwrap_or_default()
        };
        if some.is_empty() {
            return self.reuse().map(|()| false);
        }
        let written_back = some.iter().try_for_each(WriteBack::run);
        self.guard(&mut self.state.lock(), written_back).map(|()| true)
    }

    /// Makes the full file the spare one, with a new number. Everything in it was written back.
    fn reuse(&self) -> Result<(), LogError> {
        let mut state = self.state.lock();
        let Some(full) = &mut state.full else { return Ok(()) };
        let (from, file, len) = (full.path.clone(), full.file.clone(), full.len);
        let is_crowded = full.logs.len() >= JOURNAL_MANY_LOGS && full.at > len / 2;
        full.is_needed = false;
        self.update_list(&mut state)?;
        state.last_number += 1;
        let number = state.last_number;
        drop(state);
        let grown = if is_crowded { self.grow(&*file, from, len) } else { Ok((from, len)) };
        let renamed = grown.and_then(|(from, len)| Ok((self.rename_durably(&from, number, len)?, len)));
        let mut state = self.state.lock();
        let (to, len) = self.guard(&mut state, renamed)?;
        let State { full, open, spare, .. } = &mut *state;
        // A spare file that was created while the other one filled up is not open yet.
        *open = open.take().or_else(|| spare.take());
        assert!(spare.is_none(), "a journal has two files");
        *spare = full.take().map(|full| JournalFile::new(number, to, full.file, len));
        Ok(())
    }

    /// Extends a file that was written back, if it is small and the disk has room. Returns its path and length afterwards.
    fn grow(&self, file: &dyn StorageFile, path: PathBuf, len: u64) -> Result<(PathBuf, u64), LogError> {
        let larger = self.config.file_bytes * JOURNAL_GROWTH;
        if len >= larger || self.is_hurried() || !self.has_room_for(larger)? {
            return Ok((path, len));
        }
        // A start would take a file for damaged if it were longer than its name says.
        let unfinished = self.dir.join(UNFINISHED);
        self.storage.rename(&path, &unfinished).map_err(LogError::io("rename", &path))?;
        self.sync_names()?;
        let filled = match self.fill(file, len, larger) {
            Ok(filled) if filled == larger => Ok(larger),
            Err(e) if Shortage::of(&e).is_none() => Err(e),
            _ => file.set_len(len).map(|()| len),
        };
        let synced = filled.and_then(|len| file.sync().map(|()| len));
        let len = synced.map_err(LogError::io("extend", &unfinished))?;
        Ok((unfinished, len))
    }

    /// Fills a file with zeros up to `len`, or until a thread waits for upkeep. Returns how far it has come.
    ///
    /// The writes are small, because the page cache keeps a large write in one piece, all of which the kernel then inspects for each
    /// group. The syncs in between keep the disk's queue short for others.
    fn fill(&self, file: &dyn StorageFile, from: u64, len: u64) -> io::Result<u64> {
        file.preallocate(len)?;
        for at in (from..len).step_by(JOURNAL_ZEROS_BYTES as usize) {
            if at > from && at.is_multiple_of(JOURNAL_ZEROS_SYNCED_BYTES) {
                if self.is_hurried() {
                    return Ok(at);
                }
                file.sync()?;
            }
            write_zeros(file, at, len.min(at + JOURNAL_ZEROS_BYTES))?;
        }
        Ok(len)
    }
}
