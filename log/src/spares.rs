//! Spare segment files: logs hand over the files of deleted segments, and new segments overwrite them. Syncing is
//! faster in a file whose blocks are already allocated and written.
//!
//! A spare can be taken only after two things are durable: the removal of its old name, and the erasure of its segment
//! header. Only finalized segments become spares, because nothing writes to them any more. Spares left by an earlier
//! process are deleted.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use uuid::Uuid;

use crate::error::LogError;
use crate::limits::{LEAST_SPARE_BYTES, PAGE_BYTES, SEGMENT_HEADER_BYTES, SPARE_BYTES, SPARE_SHARE};
use crate::segment::{Salt, identity_of, marks_of, spare_page};
use crate::storage::{Shortage, Storage, create_dir_durably, if_exists, read_up_to, remove_if_exists};

/// How much is kept. The defaults are for a broker; tests use smaller ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SparesConfig {
    /// Most bytes of spare files.
    pub bytes: u64,
    /// Smaller files, in bytes, are deleted.
    pub least_bytes: u64,
}

impl Default for SparesConfig {
    fn default() -> Self {
        SparesConfig { bytes: SPARE_BYTES, least_bytes: LEAST_SPARE_BYTES }
    }
}

#[derive(Debug)]
pub(crate) struct Spare {
    pub(crate) path: PathBuf,
    /// In bytes; a multiple of the page size.
    pub(crate) len: u64,
    /// Salt of the next segment in it.
    pub(crate) salt: Salt,
}

#[derive(Debug, Default)]
struct State {
    /// The directory exists, and has no files of an earlier process.
    usable: bool,
    /// Number of the next file.
    next: u64,
    /// Bytes of all files, with those that are not ready yet.
    held: u64,
    /// Files taken so far.
    taken: u64,
    /// Files that are not ready, with the directories that they come from.
    dropped: Vec<(PathBuf, Spare)>,
    ready: Vec<Spare>,
}

/// The spare files of a data directory.
#[derive(Debug)]
pub struct Spares {
    storage: Arc<dyn Storage>,
    dir: PathBuf,
    directory: Uuid,
    config: SparesConfig,
    /// Most bytes of spare files, given the free disk space.
    limit: AtomicU64,
    state: Mutex<State>,
}

impl Spares {
    /// The spare files of the data directory `root`, which has the id `directory`. Reads and writes nothing.
    pub(crate) fn new(storage: Arc<dyn Storage>, root: &Path, directory: Uuid, config: SparesConfig) -> Spares {
        let (dir, limit) = (root.join("spare"), AtomicU64::new(config.bytes));
        Spares { storage, dir, directory, config, limit, state: Mutex::default() }
    }

    /// Adjusts the limit to the free disk space. [`Spares::prepare`] deletes the files that exceed the limit.
    pub fn set_free_space(&self, free: u64) {
        self.limit.store(self.config.bytes.min(free / SPARE_SHARE), Ordering::Relaxed);
    }

    fn limit(&self) -> u64 {
        self.limit.load(Ordering::Relaxed)
    }

    /// Bytes of all spare files.
    pub fn bytes(&self) -> u64 {
        self.state.lock().held
    }

    /// How many files new segments have taken since the process began.
    pub fn taken(&self) -> u64 {
        self.state.lock().taken
    }

    /// Whether [`Spares::prepare`] has something to do.
    pub fn has_work(&self) -> bool {
        let (state, limit) = (self.state.lock(), self.limit());
        let must_begin = !state.usable && limit >= self.config.least_bytes;
        must_begin || !state.dropped.is_empty() || state.held > limit
    }

    /// Takes over the file of a deleted segment, without syncing. Returns false if the file is not wanted, in which
    /// case the caller must delete it.
    pub(crate) fn keep(&self, path: &Path) -> bool {
        let room = |state: &State, len: u64| state.usable && state.held + len <= self.limit();
        if !room(&self.state.lock(), self.config.least_bytes) {
            return false;
        }
        let len = self.storage.open(path).and_then(|file| file.len()).map_or(0, |len| len.next_multiple_of(PAGE_BYTES));
        let mut state = self.state.lock();
        if len < self.config.least_bytes || !room(&state, len) {
            return false;
        }
        state.held += len;
        state.next += 1;
        let to = self.dir.join(state.next.to_string());
        drop(state);
        let renamed = self.storage.rename(path, &to);
        let mut state = self.state.lock();
        match renamed {
            Ok(()) => {
                let from = path.parent().unwrap_or(path).to_owned();
                state.dropped.push((from, Spare { path: to, len, salt: Salt::NONE }));
            }
            // The caller finds out why when it deletes the file.
            Err(_) => state.held -= len,
        }
        renamed.is_ok()
    }

    /// Takes a file for a segment of `bytes`: the largest file that is not longer, or else the shortest one, which the
    /// caller must truncate. Returns `None` for small segments, because their logs never give a file back.
    pub(crate) fn take(&self, bytes: u64) -> Option<Spare> {
        if bytes <= self.config.least_bytes {
            return None;
        }
        let most = bytes.next_multiple_of(PAGE_BYTES);
        let mut state = self.state.lock();
        let fit = |spare: &Spare| if spare.len <= most { (1, spare.len) } else { (0, u64::MAX - spare.len) };
        let (at, _) = state.ready.iter().enumerate().max_by_key(|(_, spare)| fit(spare))?;
        let spare = state.ready.swap_remove(at);
        state.held -= spare.len;
        state.taken += 1;
        Some(spare)
    }

    /// Makes newly received files ready to be taken, and deletes those that exceed the limit. Blocks on the disk. If
    /// space or file descriptors run out, the next call retries. After a failed write or sync the process must stop,
    /// because the lost bytes may belong to a log.
    pub fn prepare(&self) -> Result<(), LogError> {
        if !self.state.lock().usable && !self.begin()? {
            return Ok(());
        }
        let dropped = std::mem::take(&mut self.state.lock().dropped);
        let dirs: BTreeSet<&Path> = dropped.iter().map(|(from, _)| from.as_path()).chain([&*self.dir]).collect();
        let synced = dirs.into_iter().filter(|_| !dropped.is_empty()).try_for_each(|dir| self.sync_names(dir));
        if let Err(error) = synced {
            self.state.lock().dropped.extend(dropped);
            return Err(error);
        }
        for (_, spare) in dropped {
            match self.make_ready(&spare)? {
                Some(salt) => self.state.lock().ready.push(Spare { salt, ..spare }),
                None => self.discard(&spare),
            }
        }
        loop {
            let mut state = self.state.lock();
            let surplus = if state.held > self.limit() { state.ready.pop() } else { None };
            drop(state);
            let Some(spare) = surplus else { return Ok(()) };
            self.discard(&spare);
        }
    }

    /// Deletes the files of an earlier process. Returns false if there is not enough disk space for spare files.
    fn begin(&self) -> Result<bool, LogError> {
        let left = if_exists(self.storage.list(&self.dir)).map_err(LogError::read(&self.dir))?;
        left.iter().flatten().for_each(|entry| self.delete(&self.dir.join(&entry.name)));
        let root = self.dir.parent().unwrap_or(&self.dir);
        let free = self.storage.free_space(root).map_err(LogError::read(root))?;
        if free / SPARE_SHARE < self.config.least_bytes {
            return Ok(false);
        }
        match create_dir_durably(&*self.storage, &self.dir) {
            Err(e) if Shortage::of(&e).is_some() => return Ok(false),
            other => other.map_err(LogError::io("create directory", &self.dir))?,
        }
        self.state.lock().usable = true;
        Ok(true)
    }

    /// Syncs the spare directory, so that files which were taken cannot reappear in it.
    pub(crate) fn sync_taken(&self) -> Result<(), LogError> {
        self.sync_names(&self.dir)
    }

    fn discard(&self, spare: &Spare) {
        self.state.lock().held -= spare.len;
        self.delete(&spare.path);
    }

    /// A failure only costs disk space until the next start.
    fn delete(&self, path: &Path) {
        if let Err(error) = remove_if_exists(&*self.storage, path) {
            tracing::warn!(path = %path.display(), %error, "a spare segment file cannot be deleted");
        }
    }

    /// Syncs a directory or, if the directory has been removed, its parent, so that the removal is durable.
    fn sync_names(&self, dir: &Path) -> Result<(), LogError> {
        let gone = |e: &io::Error| e.kind() == io::ErrorKind::NotFound;
        match (self.storage.sync_dir(dir), dir.parent()) {
            (Err(e), Some(parent)) if gone(&e) => self.sync_names(parent),
            (other, _) => other.map_err(LogError::opening("sync of directory", dir)),
        }
    }

    /// Durably overwrites the file's segment header with a spare header, and returns the salt for its next segment.
    /// Returns `None` if the file did not hold a finalized segment, or if space or file descriptors ran out.
    fn make_ready(&self, spare: &Spare) -> Result<Option<Salt>, LogError> {
        let Ok(file) = self.storage.open(&spare.path) else { return Ok(None) };
        let page = read_up_to(&*file, 0, SEGMENT_HEADER_BYTES as usize).unwrap_or_default();
        let identity = identity_of(&page).ok();
        let finalized = identity.as_ref().and_then(|identity| marks_of(&page, identity).first().map(|(_, mark)| *mark));
        let (Some(identity), Some(mark)) = (identity, finalized.filter(|mark| mark.finalized)) else { return Ok(None) };
        let written = file.set_len(spare.len).and_then(|()| file.write_at(0, &spare_page()));
        match written {
            Err(e) if Shortage::of(&e).is_some() => return Ok(None),
            other => other.map_err(LogError::io("write", &spare.path))?,
        }
        file.sync().map_err(LogError::io("sync", &spare.path))?;
        Ok(Some(identity.salt.next(self.directory.as_u128(), mark.chain)))
    }
}
