//! The list of the journal files that a start needs, which lets it notice that one was removed. It lies outside the journal's
//! directory, so that it outlasts the removal of that too.
//!
//! A file is listed durably before its first group is written, and taken off durably before it is renamed or removed. So no crash
//! leaves a list that names a missing file. The list is overwritten in place, which needs neither space nor a new descriptor. It
//! has no records, so a missing or unreadable one is never a loss.
//!
//! ```text
//! version, two file numbers (0: none), crc32c
//! ```

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{Journal, JournalFile, State};
use crate::error::LogError;
use crate::limits::{JOURNAL_GROUP_ALIGN, JOURNAL_LIST_VERSION};
use crate::segment::{decode, encode};
use crate::storage::{StorageFile, if_exists, read_up_to, remove_if_exists};

#[derive(Debug)]
pub(super) struct FileList {
    file: Arc<dyn StorageFile>,
    numbers: [u64; 2],
}

fn to_bytes([first, second]: [u64; 2]) -> Vec<u8> {
    encode(&[JOURNAL_LIST_VERSION, first, second])
}

impl Journal {
    /// Keeps the list from the next group on. Call it once release 0.3 can no longer run here, since its start removes the files
    /// and leaves the list. Never waits.
    pub fn keep_file_list(&self) {
        self.keeps_list.store(true, Ordering::Relaxed);
    }

    fn list_path(&self) -> PathBuf {
        self.root.join("journal-files")
    }

    /// Lists the open file, which is about to get a group. Returns false if there is no room to create the list.
    pub(super) fn list_open_file(&self, state: &mut State) -> Result<bool, LogError> {
        if let Some(open) = &mut state.open {
            open.is_needed = true;
        }
        if state.list.is_none() && self.keeps_list.load(Ordering::Relaxed) {
            match self.create_list() {
                Err(LogError::DiskFull { .. }) => return Ok(false),
                created => state.list = Some(self.guard(state, created)?),
            }
        }
        self.update_list(state).map(|()| true)
    }

    /// A new list is empty, because nobody would update what a failed attempt leaves behind.
    fn create_list(&self) -> Result<FileList, LogError> {
        let (path, numbers) = (self.list_path(), [0; 2]);
        let bytes = to_bytes(numbers);
        remove_if_exists(&*self.storage, &path).map_err(LogError::io("remove", &path))?;
        let created = self.storage.create(&path).and_then(|file| file.write_at(0, &bytes).map(|()| file));
        let file = created.map_err(LogError::room("create", &path, bytes.len() as u64))?;
        self.sync_root()?;
        Ok(FileList { file, numbers })
    }

    /// Durably stores which files are needed, if there is a list and that has changed.
    pub(super) fn update_list(&self, state: &mut State) -> Result<(), LogError> {
        self.check(state)?;
        let number = |file: Option<&JournalFile>| file.filter(|file| file.is_needed).map_or(0, |file| file.number);
        let numbers = [number(state.open.as_ref()), number(state.full.as_ref())];
        let Some(list) = state.list.as_mut().filter(|list| list.numbers != numbers) else { return Ok(()) };
        list.numbers = numbers;
        let stored = list.file.write_at(0, &to_bytes(numbers)).and_then(|()| list.file.sync());
        let path = self.list_path();
        self.guard(state, stored.map_err(LogError::io("write", &path)))
    }

    /// The numbers that the previous process has listed.
    pub(super) fn listed_files(&self) -> Result<Vec<u64>, LogError> {
        let path = self.list_path();
        let Some(file) = if_exists(self.storage.open(&path)).map_err(LogError::read(&path))? else {
            return Ok(Vec::new());
        };
        let read = || read_up_to(&*file, 0, JOURNAL_GROUP_ALIGN).ok().and_then(|bytes| decode::<3>(&bytes));
        let Some([version, numbers @ ..]) = read().or_else(read) else {
            tracing::warn!(path = %path.display(), "cannot read the list of journal files, so this start cannot notice a removed one");
            return Ok(Vec::new());
        };
        if version != JOURNAL_LIST_VERSION {
            let what = format!("the list has version {version}, this build reads {JOURNAL_LIST_VERSION}");
            return Err(LogError::read(&path)(io::Error::new(io::ErrorKind::Unsupported, what)));
        }
        Ok(numbers.into_iter().filter(|number| *number != 0).collect())
    }

    /// Syncs even if there is no list, because a start that was killed may have removed it.
    pub(super) fn remove_list(&self) -> Result<(), LogError> {
        let path = self.list_path();
        remove_if_exists(&*self.storage, &path).map_err(LogError::io("remove", &path))?;
        self.sync_root()
    }

    pub(super) fn sync_root(&self) -> Result<(), LogError> {
        self.storage.try_sync_dir(&self.root).map_err(LogError::opening("sync of directory", &self.root))
    }
}
