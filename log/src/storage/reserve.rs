//! Disk space in reserve: a preallocated file that is deleted when a small write finds no space.
//!
//! This lets state files and directory entries be written even when the disk is full. Records do not get this space:
//! segments allocate theirs with [`StorageFile::preallocate`], which never uses the reserve. Once the reserve is used
//! up, its owner must accept no more records until [`Reserve::hold`] has restored it. The reserve is a real file
//! because other programs on the disk would not respect a limit of ours.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use super::{DirEntry, Shortage, Storage, StorageFile, StorageLock, if_exists};

/// The file that holds the space.
#[derive(Debug)]
pub struct Reserve {
    storage: Arc<dyn Storage>,
    path: PathBuf,
    bytes: u64,
    held: AtomicBool,
    /// How often the reserve was used up. Locked while that changes.
    uses: Mutex<u64>,
}

impl Reserve {
    /// A reserve of `bytes` at `path`, not held yet.
    pub fn new(storage: Arc<dyn Storage>, path: PathBuf, bytes: u64) -> Arc<Reserve> {
        Arc::new(Reserve { storage, path, bytes, held: AtomicBool::new(false), uses: Mutex::new(0) })
    }

    /// Its size in bytes.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Whether the space is still reserved.
    pub fn is_held(&self) -> bool {
        self.held.load(Ordering::SeqCst)
    }

    /// Adopts the reserve file left by an earlier process, which needs no extra space. Returns whether the reserve is
    /// now held. After an error it is not held.
    pub fn adopt(&self) -> io::Result<bool> {
        let _guard = self.uses.lock();
        if self.is_held() {
            return Ok(true);
        }
        let Some(found) = if_exists(self.storage.open(&self.path))? else { return Ok(false) };
        let whole = found.len()? >= self.bytes;
        self.held.store(whole, Ordering::SeqCst);
        Ok(whole)
    }

    /// Reserves the space, or reserves it again. Takes over the file of an earlier process. After an error the reserve is
    /// not held.
    pub fn hold(&self) -> io::Result<()> {
        let _guard = self.uses.lock();
        if self.is_held() {
            return Ok(());
        }
        let found = if_exists(self.storage.open(&self.path))?;
        let file = found.map_or_else(|| self.storage.create(&self.path), Ok)?;
        let reserved = file.preallocate(self.bytes).inspect_err(|_| drop(self.storage.remove(&self.path)));
        self.held.store(reserved.is_ok(), Ordering::SeqCst);
        reserved
    }

    /// Deletes the reserve file on behalf of a call that ran out of space. `seen` is the value of `uses` when that call
    /// began. Returns whether space has been freed since then.
    fn use_up(&self, seen: u64) -> bool {
        let mut uses = self.uses.lock();
        if *uses != seen {
            return true;
        }
        if !self.is_held() {
            return false;
        }
        self.held.store(false, Ordering::SeqCst);
        *uses += 1;
        match self.storage.remove(&self.path) {
            Ok(()) => {
                tracing::warn!(path = %self.path.display(), bytes = self.bytes, "the disk is full: using the reserved space");
                true
            }
            Err(error) => {
                tracing::error!(path = %self.path.display(), %error, "the disk is full and the reserved space cannot be freed");
                false
            }
        }
    }

    /// Makes a call, and repeats it if it found no space and the reserve could be used.
    pub fn with_space<T>(&self, mut call: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        let seen = *self.uses.lock();
        match call() {
            Err(e) if Shortage::of(&e).is_some_and(Shortage::is_disk_space) && self.use_up(seen) => call(),
            other => other,
        }
    }
}

/// A storage whose small writes may use the reserve.
#[derive(Debug)]
pub struct ReservedStorage {
    inner: Arc<dyn Storage>,
    reserve: Arc<Reserve>,
}

impl ReservedStorage {
    /// `inner`, whose small writes may use `reserve`.
    pub fn new(inner: Arc<dyn Storage>, reserve: Arc<Reserve>) -> ReservedStorage {
        ReservedStorage { inner, reserve }
    }

    fn file(&self, file: Arc<dyn StorageFile>) -> Arc<dyn StorageFile> {
        Arc::new(ReservedFile { inner: file, reserve: self.reserve.clone() })
    }
}

/// Methods that need no space, and only pass their call on.
macro_rules! pass_on {
    ($($method:ident($($argument:ident: $type:ty),*) -> $result:ty;)*) => {$(
        fn $method(&self, $($argument: $type),*) -> $result {
            self.inner.$method($($argument),*)
        }
    )*};
}

impl Storage for ReservedStorage {
    fn create(&self, path: &Path) -> io::Result<Arc<dyn StorageFile>> {
        self.reserve.with_space(|| self.inner.create(path)).map(|f| self.file(f))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn StorageFile>> {
        self.inner.open(path).map(|f| self.file(f))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.reserve.with_space(|| self.inner.rename(from, to))
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.reserve.with_space(|| self.inner.create_dir(path))
    }

    pass_on! {
        remove(path: &Path) -> io::Result<()>;
        remove_dir(path: &Path) -> io::Result<()>;
        list(path: &Path) -> io::Result<Vec<DirEntry>>;
        sync_dir(path: &Path) -> io::Result<()>;
        try_sync_dir(path: &Path) -> io::Result<()>;
        lock(path: &Path) -> io::Result<Box<dyn StorageLock>>;
        random() -> u32;
        boot_id() -> io::Result<Option<String>>;
        free_space(path: &Path) -> io::Result<u64>;
        total_space(path: &Path) -> io::Result<u64>;
        exists(path: &Path) -> io::Result<bool>;
        is_name_cached(path: &Path) -> bool;
    }
}

#[derive(Debug)]
struct ReservedFile {
    inner: Arc<dyn StorageFile>,
    reserve: Arc<Reserve>,
}

impl StorageFile for ReservedFile {
    // Repeating a write that wrote some of its bytes does no harm.
    fn write_at(&self, position: u64, bytes: &[u8]) -> io::Result<()> {
        self.reserve.with_space(|| self.inner.write_at(position, bytes))
    }

    fn write_parts_at(&self, position: u64, parts: &[&[u8]]) -> io::Result<()> {
        self.reserve.with_space(|| self.inner.write_parts_at(position, parts))
    }

    fn close_idle(&self, path: &Path) {
        self.inner.close_idle(path);
    }

    pass_on! {
        read_at(position: u64, out: &mut [u8]) -> io::Result<usize>;
        read_new(position: u64, len: usize) -> io::Result<Vec<u8>>;
        is_cached(range: std::ops::Range<u64>) -> bool;
        read_from_disk(position: u64, len: usize) -> io::Result<Vec<u8>>;
        is_being_written() -> bool;
        sync() -> io::Result<()>;
        set_len(len: u64) -> io::Result<()>;
        preallocate(len: u64) -> io::Result<()>;
        len() -> io::Result<u64>;
        reopen() -> io::Result<()>;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::memory::{Call, Fault, MemStorage, Op};

    const PATH: &str = "/reserve";

    /// A disk on which nothing can grow until the reserve is deleted, and the storage that uses the reserve.
    fn full() -> (MemStorage, ReservedStorage, Arc<Reserve>) {
        let disk = MemStorage::new();
        let inner: Arc<dyn Storage> = Arc::new(disk.clone());
        let reserve = Reserve::new(inner.clone(), PATH.into(), 1 << 20);
        reserve.hold().expect("room is there");
        let freed = AtomicBool::new(false);
        disk.set_hook(Some(Box::new(move |call: &Call<'_>| {
            if call.op == Op::Remove && call.path == Path::new(PATH) {
                freed.store(true, Ordering::SeqCst);
            }
            let grows = matches!(call.op, Op::Create | Op::CreateDir | Op::Write | Op::Preallocate);
            let refused = grows && !freed.load(Ordering::SeqCst);
            refused.then(|| Fault::Fail(io::ErrorKind::StorageFull.into()))
        })));
        (disk, ReservedStorage::new(inner, reserve.clone()), reserve)
    }

    fn fail(disk: &MemStorage, op: Op, error: io::ErrorKind) {
        disk.set_hook(Some(Box::new(move |call: &Call<'_>| (call.op == op).then(|| Fault::Fail(error.into())))));
    }

    #[test]
    fn a_small_write_on_a_full_disk_uses_the_reserve_once() {
        let (disk, storage, reserve) = full();
        let file = storage.create(Path::new("/a")).expect("the reserve makes room");
        assert!(!reserve.is_held(), "it is used up");
        file.write_at(0, b"note").expect("there is room now");
        fail(&disk, Op::Write, io::ErrorKind::StorageFull);
        assert_eq!(file.write_at(4, b"more").expect_err("no reserve is left").kind(), io::ErrorKind::StorageFull);
        disk.set_hook(None);
        reserve.hold().expect("room is back");
        assert!(reserve.is_held());
    }

    #[test]
    fn a_reservation_for_records_leaves_the_reserve_alone() {
        let (disk, storage, reserve) = full();
        disk.set_hook(None);
        let file = storage.create(Path::new("/a")).expect("room");
        fail(&disk, Op::Preallocate, io::ErrorKind::StorageFull);
        file.preallocate(1 << 20).expect_err("records are refused");
        assert!(reserve.is_held());
    }

    #[test]
    fn a_restarted_process_can_use_the_reserve_on_a_full_disk_at_once() {
        let (disk, _, earlier) = full();
        let inner: Arc<dyn Storage> = Arc::new(disk.clone());
        let reserve = Reserve::new(inner.clone(), PATH.into(), earlier.bytes());
        assert!(reserve.adopt().expect("opens"));
        let storage: Arc<dyn Storage> = Arc::new(ReservedStorage::new(inner.clone(), reserve.clone()));
        crate::StateFile::new(storage, "/broker-state").store(b"epoch").expect("the reserve makes room");
        assert!(!reserve.is_held());
        assert!(!reserve.adopt().expect("opens"), "it is used up");
        disk.set_hook(None);
        inner.create(Path::new(PATH)).expect("room").set_len(earlier.bytes() - 1).expect("room");
        assert!(!reserve.adopt().expect("opens"), "the file is too short");
    }

    #[test]
    fn a_call_that_fails_for_another_reason_is_not_repeated() {
        let (disk, storage, reserve) = full();
        disk.set_hook(None);
        let file = storage.create(Path::new("/a")).expect("room");
        fail(&disk, Op::Write, io::ErrorKind::Other);
        let calls = disk.calls();
        file.write_at(0, b"x").expect_err("the disk is dying");
        assert_eq!((disk.calls() - calls, reserve.is_held()), (1, true));
    }

    #[test]
    fn without_space_the_reserve_is_not_held_and_leaves_no_file() {
        let disk = MemStorage::new();
        fail(&disk, Op::Preallocate, io::ErrorKind::StorageFull);
        let reserve = Reserve::new(Arc::new(disk.clone()), PATH.into(), 1 << 20);
        reserve.hold().expect_err("no room");
        assert!(!reserve.is_held());
        disk.set_hook(None);
        assert!(!disk.exists(Path::new(PATH)).expect("lists"));
    }
}
