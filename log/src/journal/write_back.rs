//! The journal's background work: creating its files, writing a full file's contents back to the logs' own files, and
//! recycling that file. Threads that flush logs call it afterwards. The journal's state is not locked while a log's
//! file is synced.

use std::path::{Path, PathBuf};

use super::{Journal, JournalFile, State, WriteBack};
use crate::error::LogError;
use crate::limits::{JOURNAL_ROOM_FACTOR, JOURNAL_WRITTEN_BACK_TOGETHER};
use crate::storage::{Shortage, create_dir_durably, remove_if_exists, write_zeros};

/// Name of a file that is being created. Ignored by a start.
const UNFINISHED: &str = "unfinished";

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
        let _turn = self.upkeep.lock();
        while self.work(usize::MAX)? {}
        Ok(())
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
        let free = self.storage.free_space(&self.root).map_err(LogError::read(&self.root))?;
        if free / JOURNAL_ROOM_FACTOR < len {
            return Ok(None);
        }
        let unfinished = self.dir.join(UNFINISHED);
        let remove = || remove_if_exists(&*self.storage, &unfinished).map_err(LogError::io("remove", &unfinished));
        remove()?;
        let created = create_dir_durably(&*self.storage, &self.dir).and_then(|()| self.storage.create(&unfinished));
        let written = created.and_then(|file| {
            file.preallocate(len)?;
            write_zeros(&*file, 0, len).map(|()| file)
        });
        let file = match written {
            Err(e) if Shortage::of(&e).is_some() => return remove().map(|()| None),
            other => other.map_err(LogError::io("create", &unfinished))?,
        };
        file.sync().map_err(LogError::io("sync", &unfinished))?;
        let path = self.rename_durably(&unfinished, number)?;
        Ok(Some(JournalFile::new(number, path, file)))
    }

    fn rename_durably(&self, from: &Path, number: u64) -> Result<PathBuf, LogError> {
        let to = self.dir.join(file_name(number, self.config.file_bytes));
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
        let Some(from) = state.full.as_ref().map(|full| full.path.clone()) else { return Ok(()) };
        state.last_number += 1;
        let number = state.last_number;
        drop(state);
        let renamed = self.rename_durably(&from, number);
        let mut state = self.state.lock();
        let to = self.guard(&mut state, renamed)?;
        let State { full, open, spare, .. } = &mut *state;
        // A spare file that was created while the other one filled up is not open yet.
        *open = open.take().or_else(|| spare.take());
        assert!(spare.is_none(), "a journal has two files");
        *spare = full.take().map(|full| JournalFile::new(number, to, full.file));
        Ok(())
    }
}
