//! A disk that a drill can make hang, without root: the node's real storage, except that no sync returns while a certain file exists. Reads
//! and writes still reach the page cache, as they do when a real disk stops answering.
//!
//! Only a node that is started as `seawall drill node` has it. `seawall broker` and `seawall controller` have no such switch.

use crate::limits::POLL_INTERVAL;
use log::storage::{DirEntry, Storage, StorageFile, StorageLock};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The two files beside a data directory through which the drill and the node talk.
#[derive(Debug)]
pub(super) struct Switch {
    /// The drill creates it to make the disk hang.
    hang: PathBuf,
    /// The node creates it when a sync has begun to wait.
    hanging: PathBuf,
}

impl Switch {
    pub(super) fn of(data_dir: &Path) -> Self {
        Self { hang: data_dir.with_file_name("hang-disk"), hanging: data_dir.with_file_name("disk-hangs") }
    }

    pub(super) fn set(&self, hangs: bool) -> io::Result<()> {
        if hangs { std::fs::write(&self.hang, "") } else { std::fs::remove_file(&self.hang) }
    }

    pub(super) fn has_held_a_sync(&self) -> bool {
        self.hanging.exists()
    }

    fn pass(&self) -> io::Result<()> {
        if self.hang.exists() {
            std::fs::write(&self.hanging, "")?;
        }
        while self.hang.exists() {
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }
}

pub(super) fn hangable(data_dir: &Path, real: Arc<dyn Storage>) -> Arc<dyn Storage> {
    Arc::new(Hangable { real, switch: Arc::new(Switch::of(data_dir)) })
}

/// A storage, or one of its files.
#[derive(Debug)]
struct Hangable<T: ?Sized> {
    real: Arc<T>,
    switch: Arc<Switch>,
}

impl Hangable<dyn Storage> {
    fn file(&self, real: Arc<dyn StorageFile>) -> Arc<dyn StorageFile> {
        Arc::new(Hangable { real, switch: self.switch.clone() })
    }
}

impl Storage for Hangable<dyn Storage> {
    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.switch.pass()?;
        self.real.sync_dir(path)
    }

    fn try_sync_dir(&self, path: &Path) -> io::Result<()> {
        self.switch.pass()?;
        self.real.try_sync_dir(path)
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn StorageFile>> {
        self.real.create(path).map(|real| self.file(real))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn StorageFile>> {
        self.real.open(path).map(|real| self.file(real))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.real.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.real.remove(path)
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.real.create_dir(path)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.real.remove_dir(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.real.list(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn StorageLock>> {
        self.real.lock(path)
    }

    fn random(&self) -> u32 {
        self.real.random()
    }

    fn boot_id(&self) -> io::Result<Option<String>> {
        self.real.boot_id()
    }

    fn free_space(&self, path: &Path) -> io::Result<u64> {
        self.real.free_space(path)
    }

    fn total_space(&self, path: &Path) -> io::Result<u64> {
        self.real.total_space(path)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.real.exists(path)
    }

    fn is_name_cached(&self, path: &Path) -> bool {
        self.real.is_name_cached(path)
    }
}

impl StorageFile for Hangable<dyn StorageFile> {
    fn sync(&self) -> io::Result<()> {
        self.switch.pass()?;
        self.real.sync()
    }

    fn write_at(&self, position: u64, bytes: &[u8]) -> io::Result<()> {
        self.real.write_at(position, bytes)
    }

    fn write_parts_at(&self, position: u64, parts: &[&[u8]]) -> io::Result<()> {
        self.real.write_parts_at(position, parts)
    }

    fn read_at(&self, position: u64, out: &mut [u8]) -> io::Result<usize> {
        self.real.read_at(position, out)
    }

    fn read_new(&self, position: u64, len: usize) -> io::Result<Vec<u8>> {
        self.real.read_new(position, len)
    }

    fn is_cached(&self, range: std::ops::Range<u64>) -> bool {
        self.real.is_cached(range)
    }

    fn read_from_disk(&self, position: u64, len: usize) -> io::Result<Vec<u8>> {
        self.real.read_from_disk(position, len)
    }

    fn is_being_written(&self) -> bool {
        self.real.is_being_written()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.real.set_len(len)
    }

    fn preallocate(&self, len: u64) -> io::Result<()> {
        self.real.preallocate(len)
    }

    fn len(&self) -> io::Result<u64> {
        self.real.len()
    }

    fn close_idle(&self, path: &Path) {
        self.real.close_idle(path)
    }

    fn reopen(&self) -> io::Result<()> {
        self.real.reopen()
    }
}
