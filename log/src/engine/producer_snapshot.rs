//! The producer snapshot: the state of idempotent producers and transactions, which the broker derives from the batches
//! and stores beside the segments so that a restart need not read them all. The log treats it as opaque bytes. Parts
//! that are large and rarely change go into named pages, each in a file of its own.
//!
//! After a power failure the snapshot and its pages may be stale or torn, so the broker has to validate them. Their
//! existence is guaranteed, though: once a record appended after a file was first stored is durable, so is the file's
//! directory entry. A power failure may spare unsynced batches and still take the entry. If a producer wrote any of those,
//! [`Log::open`] stores an empty snapshot, which looks like a torn one. So a log without a snapshot needs none, unless
//! somebody has removed it. The log's state shows that.

use std::path::{Path, PathBuf};

use super::Log;
use super::truncate::remove_file;
use crate::error::LogError;
use crate::limits::MAX_STATE_FILE_BYTES;
use crate::state_file::StateFile;
use crate::storage::{Shortage, if_exists, read_up_to};

/// The file name is part of the stored format. Releases that do not know the file ignore it.
pub(super) const SNAPSHOT_FILE: &str = "note";

/// The durable page with what the broker remembers of the records below the log start. Releases up to 0.3 keep it when they give the
/// log another history. They rewrite the log's state at a reset and at the next flush, so [`Log::open`] removes the page if the state
/// is theirs.
pub const DELETED_PAGE: &str = "deleted";

/// Stands between the name of a staged page and the number of the reset that it waits for.
const STAGED: &str = ".reset-";

/// If this file is a staged page: the file that it is to replace, and the number of its reset.
pub(super) fn staged_for(file: &str) -> Option<(&str, u64)> {
    let (replaced, reset) = file.rsplit_once(STAGED).filter(|_| file.starts_with(SNAPSHOT_FILE))?;
    Some((replaced, reset.parse().ok()?))
}

pub(crate) fn page_path(dir: &Path, name: &str) -> PathBuf {
    dir.join(format!("{SNAPSHOT_FILE}.{name}"))
}

impl Log {
    /// Whether the directory has a producer snapshot.
    pub fn has_producer_snapshot(&self) -> bool {
        self.has_producer_snapshot
    }

    /// Whether the log has been flushed with a snapshot since its last reset. Releases up to 0.3 neither record nor keep this.
    pub fn had_producer_snapshot(&self) -> bool {
        self.shared.lock().state.had_snapshot
    }

    /// Reads the snapshot; `None` if there is none. An unreadable file is returned as empty.
    pub fn load_producer_snapshot(&mut self) -> Result<Option<Vec<u8>>, LogError> {
        let snapshot = self.load(&self.dir.join(SNAPSHOT_FILE))?;
        self.has_producer_snapshot |= snapshot.is_some();
        Ok(snapshot)
    }

    /// Replaces the snapshot, unsynced. Errors: `DiskFull`, after which the previous snapshot is still there, and those of the
    /// disk.
    pub fn store_producer_snapshot(&mut self, snapshot: &[u8]) -> Result<(), LogError> {
        self.store(&self.dir.join(SNAPSHOT_FILE), snapshot)?;
        if !self.has_producer_snapshot {
            // The next flush syncs the new directory entry before it reports any record as durable.
            self.names += 1;
            self.has_producer_snapshot = true;
        }
        Ok(())
    }

    fn page(&self, name: &str) -> PathBuf {
        page_path(&self.dir, name)
    }

    /// Reads a page of the snapshot; `None` if there is none of that name. An unreadable file is returned as empty.
    pub fn load_snapshot_page(&self, name: &str) -> Result<Option<Vec<u8>>, LogError> {
        self.load(&self.page(name))
    }

    /// Adds or replaces a page of the snapshot, with the same errors as [`Log::store_producer_snapshot`]. The next
    /// flush syncs the page's directory entry before it reports any record as durable.
    pub fn store_snapshot_page(&mut self, name: &str, page: &[u8]) -> Result<(), LogError> {
        let path = self.page(name);
        let former = if_exists(self.storage.open(&path)).map_err(LogError::room("open", &path, 0))?;
        self.store(&path, page)?;
        self.names += u64::from(former.is_none());
        Ok(())
    }

    /// Adds or replaces a page that cannot be derived from the batches. It is durable on return, and never torn.
    pub fn store_durable_page(&mut self, name: &str, page: &[u8]) -> Result<(), LogError> {
        self.shared.check()?;
        let file = StateFile::new(self.storage.clone(), self.page(name));
        let result = self.make_dir().and_then(|()| file.store(page));
        if matches!(result, Err(LogError::DiskFull { .. })) {
            // Half a page would take the last room from logs that need less.
            self.remove_snapshot_page(&format!("{name}.tmp"))?;
        }
        self.shared.guard(result)
    }

    /// Reads what [`Log::store_durable_page`] has stored. Errors: damage, and those of the disk.
    pub fn load_durable_page(&self, name: &str) -> Result<Option<Vec<u8>>, LogError> {
        StateFile::new(self.storage.clone(), self.page(name)).read()
    }

    /// Stores what replaces a durable page at the next reset. Whenever the process or the power fails, the old log has the old page and
    /// the new log the new one. If that reset is given up, call [`Log::unstage_page`].
    pub fn stage_page(&mut self, name: &str, page: &[u8]) -> Result<(), LogError> {
        let staged = format!("{name}{STAGED}{}", self.reset_count + 1);
        self.store_durable_page(&staged, page)?;
        self.staged_pages = vec![format!("{SNAPSHOT_FILE}.{staged}")];
        Ok(())
    }

    /// Durably removes what [`Log::stage_page`] has stored, if it is still waiting.
    pub fn unstage_page(&mut self) -> Result<(), LogError> {
        self.shared.check()?;
        let result = self.settle_staged_pages();
        self.shared.guard_steps(result)
    }

    /// Removes the [`DELETED_PAGE`] and any staged page if an earlier release has written the log's state. The removal is synced, because
    /// the next change of the state erases that evidence.
    pub(super) fn remove_outdated_pages(&mut self) -> Result<(), LogError> {
        if !std::mem::take(&mut self.shared.lock().state.is_of_earlier_release) {
            return Ok(());
        }
        let mut pages: Vec<PathBuf> = self.staged_pages.drain(..).map(|file| self.dir.join(file)).collect();
        let deleted = self.page(DELETED_PAGE);
        if self.storage.exists(&deleted).map_err(LogError::read(&deleted))? {
            pages.push(deleted);
        }
        for page in pages {
            remove_file(&*self.storage, &page)?;
            self.storage.try_sync_dir(&self.dir).map_err(LogError::opening("sync of directory", &self.dir))?;
        }
        Ok(())
    }

    /// Puts a staged page in its place if its reset has happened, and removes it otherwise.
    pub(super) fn settle_staged_pages(&mut self) -> Result<(), LogError> {
        let files = std::mem::take(&mut self.staged_pages);
        let sync = || self.storage.sync_dir(&self.dir).map_err(LogError::io("sync of directory", &self.dir));
        for file in &files {
            let path = self.dir.join(file);
            if let Some((replaced, _)) = staged_for(file).filter(|(_, reset)| *reset == self.reset_count) {
                // An earlier process may have stored the reset without syncing it.
                sync()?;
                self.storage.rename(&path, &self.dir.join(replaced)).map_err(LogError::room("rename", &path, 0))?;
            } else {
                remove_file(&*self.storage, &path)?;
            }
            sync()?;
        }
        Ok(())
    }

    /// Removes a page of the snapshot, if there is one of that name. It may come back after a power failure.
    pub fn remove_snapshot_page(&self, name: &str) -> Result<(), LogError> {
        self.shared.check()?;
        self.shared.guard(remove_file(&*self.storage, &self.page(name)))
    }

    fn load(&self, path: &Path) -> Result<Option<Vec<u8>>, LogError> {
        self.expect_small_file(path)?;
        let Some(file) = if_exists(self.storage.open(path)).map_err(LogError::read(path))? else { return Ok(None) };
        let read = |len: u64| read_up_to(&*file, 0, len.min(MAX_STATE_FILE_BYTES) as usize);
        Ok(Some(file.len().and_then(read).unwrap_or_default()))
    }

    fn store(&mut self, path: &Path, bytes: &[u8]) -> Result<(), LogError> {
        self.shared.check()?;
        let result = self.make_dir().and_then(|()| self.replace(path, bytes));
        self.shared.guard(result)
    }

    fn replace(&self, path: &Path, bytes: &[u8]) -> Result<(), LogError> {
        let temporary = path.with_extension("tmp");
        remove_file(&*self.storage, &temporary)?;
        let written = self.storage.create(&temporary).and_then(|file| file.write_at(0, bytes));
        match written.and_then(|()| self.storage.rename(&temporary, path)) {
            Err(error) => {
                if Shortage::of(&error).is_some() {
                    remove_file(&*self.storage, &temporary)?;
                }
                Err(LogError::room("write", &temporary, bytes.len() as u64)(error))
            }
            Ok(()) => Ok(()),
        }
    }
}
