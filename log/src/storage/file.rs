//! Real files, through rustix. Files get mode 0600, directories 0700; every path is below the root, and symbolic links
//! are not followed.

use std::ffi::OsStr;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::path::{Component, Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Once};
use std::time::{Duration, Instant, SystemTime};

use parking_lot::{Mutex, RwLock};

use rustix::buffer::spare_capacity;
use rustix::fs::{self, FallocateFlags, FlockOperation, Mode, OFlags};
use rustix::io::{Errno, ReadWriteFlags};

use super::recent_names::RecentNames;
use super::{DirEntry, Shortage, Storage, StorageFile, StorageLock, if_exists, write_zeros};
use crate::limits::{
    CACHE_PROBE_BYTES, DESCRIPTOR_PAUSE_MS, DESCRIPTOR_TRIES, FILE_QUIET_AFTER_MS, PAGE_BYTES, WRITTEN_TAIL_BYTES,
};

/// Storage on the real file system, confined to one root directory.
#[derive(Debug, Clone)]
pub struct FileStorage {
    root: PathBuf,
    kept: Arc<ReserveDescriptor>,
    recent: Arc<RecentNames>,
}

/// An open file. Its descriptor can be closed while the file is idle, but only if everything is synced, because
/// otherwise a write-back error could be lost.
#[derive(Debug)]
struct RealFile {
    storage: FileStorage,
    handle: RwLock<Handle>,
    /// Calls that changed the file, and how many of them the last sync covers.
    changes: AtomicU64,
    synced: AtomicU64,
    /// How far it has been written since it was last idle.
    written_to: AtomicU64,
}

#[derive(Debug)]
enum Handle {
    Open(OwnedFd),
    Closed { path: PathBuf, device: u64, inode: u64, created: Option<(i64, u32)> },
}

/// When the file was created, if the file system knows. A new file can get the inode number of one that was deleted.
fn created(file: &OwnedFd) -> Option<(i64, u32)> {
    let stat = fs::statx(file, "", fs::AtFlags::EMPTY_PATH, fs::StatxFlags::BTIME).ok()?;
    let known = stat.stx_mask & fs::StatxFlags::BTIME.bits() != 0;
    known.then_some((stat.stx_btime.tv_sec, stat.stx_btime.tv_nsec))
}

/// A file descriptor in reserve, so that directories can be listed and synced when the process has no other left. It is
/// closed during such a call.
#[derive(Debug, Default)]
struct ReserveDescriptor(Mutex<Option<OwnedFd>>);

/// The type of tmpfs, which has no disk.
const TMPFS: fs::FsWord = 0x0102_1994;
const OWNER_FILE: Mode = Mode::from_raw_mode(0o600);
const OWNER_DIR: Mode = Mode::from_raw_mode(0o700);

impl FileStorage {
    /// Storage below `root`, an absolute path without `..`. Creates nothing.
    pub fn new(root: impl Into<PathBuf>) -> FileStorage {
        FileStorage { root: root.into(), kept: Arc::default(), recent: Arc::default() }
    }

    fn inside<'a>(&self, path: &'a Path) -> io::Result<&'a Path> {
        let climbs = path.components().any(|c| matches!(c, Component::ParentDir));
        // The root's own ancestors are allowed: a parent directory must be synced when the root is created.
        let related = path.starts_with(&self.root) || self.root.starts_with(path);
        if climbs || !related {
            let what = format!("path {} is outside of the storage root {}", path.display(), self.root.display());
            return Err(io::Error::new(io::ErrorKind::InvalidInput, what));
        }
        Ok(path)
    }

    fn open_with(&self, path: &Path, extra: OFlags) -> io::Result<OwnedFd> {
        let flags = OFlags::RDWR | OFlags::CLOEXEC | OFlags::NOFOLLOW | extra;
        let file = retry(|| Ok(fs::open(self.inside(path)?, flags, OWNER_FILE)?))?;
        self.recent.used(path, Instant::now());
        // Saves a write of the inode at the first read after each write. Refused for files of another user, which does
        // no harm.
        fs::fcntl_setfl(&file, OFlags::NOATIME).ok();
        Ok(file)
    }

    /// Lists a directory, and has closed it on return.
    fn entries(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        let mut entries = Vec::new();
        for entry in std::fs::read_dir(self.inside(path)?)? {
            let entry = entry?;
            let is_dir = entry.file_type()?.is_dir();
            if let Some(name) = OsStr::to_str(&entry.file_name()) {
                entries.push(DirEntry { name: name.to_owned(), is_dir });
            }
        }
        entries.sort();
        Ok(entries)
    }

    /// Syncs a directory, and has closed it on return.
    fn sync_names(&self, path: &Path) -> io::Result<()> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let dir = retry(|| Ok(fs::open(self.inside(path)?, flags, Mode::empty())?))?;
        Ok(fs::fsync(dir)?)
    }

    fn file(&self, fd: OwnedFd) -> Arc<dyn StorageFile> {
        Arc::new(RealFile::new(self.clone(), fd))
    }
}

impl ReserveDescriptor {
    fn keep(kept: &mut Option<OwnedFd>) {
        if kept.is_none() {
            *kept = fs::open("/", OFlags::PATH | OFlags::CLOEXEC, Mode::empty()).ok();
        }
    }

    /// Runs a call that briefly needs a file descriptor. If none is left, frees the reserved one and retries, although
    /// another thread may take it first. `call` must close everything before it returns, so that a descriptor can be
    /// reserved again.
    fn with_reserve<T>(&self, call: impl Fn() -> io::Result<T>) -> io::Result<T> {
        let result = call();
        if !lacks_descriptor(&result) {
            return result;
        }
        let mut kept = self.0.lock();
        *kept = None;
        let result = call();
        Self::keep(&mut kept);
        result
    }

    /// As [`ReserveDescriptor::with_reserve`], but tries again, up to [`DESCRIPTOR_TRIES`] times: for calls that must not fail
    /// half way.
    fn retry_with_reserve<T>(&self, call: impl Fn() -> io::Result<T>) -> io::Result<T> {
        let mut result = self.with_reserve(&call);
        for _ in 1..DESCRIPTOR_TRIES {
            if !lacks_descriptor(&result) {
                break;
            }
            // The reserve's lock is not held while sleeping.
            std::thread::sleep(Duration::from_millis(DESCRIPTOR_PAUSE_MS));
            result = self.with_reserve(&call);
        }
        result
    }
}

fn lacks_descriptor<T>(result: &io::Result<T>) -> bool {
    result.as_ref().is_err_and(|e| Shortage::of(e) == Some(Shortage::Descriptors))
}

/// Repeats a call that a signal interrupted before it did anything.
fn retry<T>(mut call: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match call() {
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            other => return other,
        }
    }
}

/// Reads with `O_DIRECT`, which needs whole pages, both in the file and in memory. No other call may use `fd` meanwhile.
fn read_direct(fd: &OwnedFd, position: u64, len: usize) -> io::Result<Vec<u8>> {
    let (page, before) = (PAGE_BYTES as usize, (position % PAGE_BYTES) as usize);
    let whole = (before + len).next_multiple_of(page);
    let mut memory = vec![0_u8; whole + page];
    let address = memory.as_ptr().addr();
    let aligned = address.next_multiple_of(page) - address;
    let flags = fs::fcntl_getfl(fd)?;
    fs::fcntl_setfl(fd, flags | OFlags::DIRECT)?;
    let read = read_pages(fd, position - before as u64, &mut memory[aligned..aligned + whole]);
    fs::fcntl_setfl(fd, flags)?;
    memory.truncate(aligned + read?.clamp(before, before + len));
    memory.drain(..aligned + before);
    Ok(memory)
}

/// Returns how many bytes it has read. A part of a page is the end of the file.
fn read_pages(fd: &OwnedFd, position: u64, out: &mut [u8]) -> io::Result<usize> {
    let mut done = 0;
    while done < out.len() {
        let (rest, at) = (&mut out[done..], position + done as u64);
        let got: usize = retry(|| Ok(rustix::io::pread(fd, &mut *rest, at)?))?;
        done += got;
        if got == 0 || !got.is_multiple_of(PAGE_BYTES as usize) {
            break;
        }
    }
    Ok(done)
}

impl RealFile {
    fn new(storage: FileStorage, fd: OwnedFd) -> Self {
        let [changes, synced, written_to] = [0; 3].map(AtomicU64::new);
        Self { storage, handle: RwLock::new(Handle::Open(fd)), changes, synced, written_to }
    }

    fn is_in_written_tail(&self, range: &Range<u64>) -> bool {
        let end = self.written_to.load(Ordering::Relaxed);
        end.saturating_sub(WRITTEN_TAIL_BYTES) <= range.start && range.end <= end
    }

    fn with<T>(&self, call: impl FnOnce(&OwnedFd) -> io::Result<T>) -> io::Result<T> {
        loop {
            let handle = self.handle.read();
            if let Handle::Open(fd) = &*handle {
                return call(fd);
            }
            drop(handle);
            self.reopen()?;
        }
    }

    /// As [`RealFile::with`], while no other thread uses the descriptor.
    fn alone<T>(&self, call: impl FnOnce(&OwnedFd) -> io::Result<T>) -> io::Result<T> {
        loop {
            let handle = self.handle.write();
            if let Handle::Open(fd) = &*handle {
                return call(fd);
            }
            drop(handle);
            self.reopen()?;
        }
    }

    /// As [`RealFile::with`], for calls that change the file.
    fn change<T>(&self, call: impl FnOnce(&OwnedFd) -> io::Result<T>) -> io::Result<T> {
        self.changes.fetch_add(1, Ordering::SeqCst);
        self.with(call)
    }

    /// Writes zeros from `now`, the end of the file, up to `len`. If there is no room for all of them, the file keeps
    /// its length.
    fn fill(&self, now: u64, len: u64) -> io::Result<()> {
        let written_to = self.written_to.load(Ordering::Relaxed);
        let written = write_zeros(self, now, len);
        self.written_to.store(written_to, Ordering::Relaxed);
        if written.is_err() {
            self.set_len(now)?;
        }
        written
    }
}

impl Storage for FileStorage {
    fn create(&self, path: &Path) -> io::Result<Arc<dyn StorageFile>> {
        Ok(self.file(self.open_with(path, OFlags::CREATE | OFlags::EXCL)?))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn StorageFile>> {
        Ok(self.file(self.open_with(path, OFlags::empty())?))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        Ok(fs::rename(self.inside(from)?, self.inside(to)?)?)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        Ok(fs::unlink(self.inside(path)?)?)
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        Ok(fs::mkdir(self.inside(path)?, OWNER_DIR)?)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        Ok(fs::rmdir(self.inside(path)?)?)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.kept.with_reserve(|| self.entries(path))
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.kept.retry_with_reserve(|| self.sync_names(path))
    }

    fn try_sync_dir(&self, path: &Path) -> io::Result<()> {
        self.kept.with_reserve(|| self.sync_names(path))
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn StorageLock>> {
        ReserveDescriptor::keep(&mut self.kept.0.lock());
        let fd = self.open_with(path, OFlags::CREATE)?;
        match fs::flock(&fd, FlockOperation::NonBlockingLockExclusive) {
            // Closing the descriptor releases the lock.
            Ok(()) => Ok(Box::new(fd)),
            Err(Errno::WOULDBLOCK) => Err(io::ErrorKind::WouldBlock.into()),
            Err(e) => Err(e.into()),
        }
    }

    fn random(&self) -> u32 {
        // The standard library seeds its keys from the system, and changes them for each use.
        RandomState::new().hash_one(0_u8) as u32
    }

    fn boot_id(&self) -> io::Result<Option<String>> {
        let id =
            if_exists(self.kept.retry_with_reserve(|| std::fs::read_to_string("/proc/sys/kernel/random/boot_id")))?;
        Ok(id.map(|id| id.trim().to_owned()).filter(|id| !id.is_empty()))
    }

    fn free_space(&self, path: &Path) -> io::Result<u64> {
        let stat = fs::statvfs(self.inside(path)?)?;
        Ok(stat.f_bavail.saturating_mul(stat.f_frsize))
    }

    fn total_space(&self, path: &Path) -> io::Result<u64> {
        let stat = fs::statvfs(self.inside(path)?)?;
        // Blocks that are reserved for root are left out, so that the share of free space agrees with that of `df`.
        let reserved = stat.f_bfree.saturating_sub(stat.f_bavail);
        Ok(stat.f_blocks.saturating_sub(reserved).saturating_mul(stat.f_frsize))
    }

    fn is_name_cached(&self, path: &Path) -> bool {
        self.recent.has(path, Instant::now())
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        let found = fs::lstat(self.inside(path)?).map_err(io::Error::from);
        Ok(if_exists(found)?.is_some())
    }
}

impl StorageFile for RealFile {
    fn write_at(&self, position: u64, mut bytes: &[u8]) -> io::Result<()> {
        let mut position = position;
        while !bytes.is_empty() {
            let written = self.change(|fd| retry(|| Ok(rustix::io::pwrite(fd, bytes, position)?)))?;
            if written == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            bytes = &bytes[written..];
            position += written as u64;
        }
        self.written_to.fetch_max(position, Ordering::Relaxed);
        Ok(())
    }

    fn write_parts_at(&self, position: u64, parts: &[&[u8]]) -> io::Result<()> {
        if let [only] | [only, []] = parts {
            return self.write_at(position, only);
        }
        let slices: Vec<io::IoSlice<'_>> = parts.iter().map(|part| io::IoSlice::new(part)).collect();
        let mut done = self.change(|fd| retry(|| Ok(rustix::io::pwritev(fd, &slices, position)?)))?;
        // Finish a short write. This is rare and usually caused by an error, which the writes below then return.
        let mut at = position;
        for part in parts {
            let written = done.min(part.len());
            self.write_at(at + written as u64, &part[written..])?;
            done -= written;
            at += part.len() as u64;
        }
        Ok(())
    }

    fn read_at(&self, position: u64, out: &mut [u8]) -> io::Result<usize> {
        let mut done = 0;
        while done < out.len() {
            let (rest, at) = (&mut out[done..], position + done as u64);
            let got = self.with(|fd| retry(|| Ok(rustix::io::pread(fd, &mut *rest, at)?)))?;
            if got == 0 {
                break;
            }
            done += got;
        }
        Ok(done)
    }

    fn read_new(&self, position: u64, len: usize) -> io::Result<Vec<u8>> {
        let mut out = Vec::with_capacity(len);
        while out.len() < len {
            let at = position + out.len() as u64;
            // The memory may be larger than `len`; the rest is cut off below.
            if self.with(|fd| retry(|| Ok(rustix::io::pread(fd, spare_capacity(&mut out), at)?)))? == 0 {
                break;
            }
        }
        out.truncate(len);
        Ok(out)
    }

    fn is_cached(&self, range: Range<u64>) -> bool {
        if matches!(&*self.handle.read(), Handle::Closed { path, .. } if !self.storage.is_name_cached(path)) {
            return false;
        }
        let mut probed = range.clone().step_by(CACHE_PROBE_BYTES).chain(range.clone().next_back());
        let is_cached = self.with(|fd| {
            let probe = |at| rustix::io::preadv2(fd, &mut [io::IoSliceMut::new(&mut [0])], at, ReadWriteFlags::NOWAIT);
            Ok(match probed.find_map(|at| probe(at).err()) {
                None => true,
                Some(Errno::AGAIN) => false,
                // The file system cannot tell.
                Some(_) => self.is_in_written_tail(&range) || fs::fstatfs(fd)?.f_type == TMPFS,
            })
        });
        is_cached.unwrap_or(true)
    }

    fn read_from_disk(&self, position: u64, len: usize) -> io::Result<Vec<u8>> {
        static WARNING: Once = Once::new();
        match self.alone(|fd| read_direct(fd, position, len)) {
            Err(error) if Errno::from_io_error(&error) == Some(Errno::INVAL) => {
                WARNING.call_once(|| {
                    tracing::warn!(%error, "the file system refuses O_DIRECT, so the page cache can hide damage");
                });
                self.read_new(position, len)
            }
            other => other,
        }
    }

    fn is_being_written(&self) -> bool {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let written = self.with(|fd| Ok(u64::try_from(fs::fstat(fd)?.st_mtime).unwrap_or(0)));
        // The time of an old write can lie ahead, if the clock has been set back since.
        written.is_ok_and(|at| at.abs_diff(now) < FILE_QUIET_AFTER_MS / 1_000)
    }

    fn sync(&self) -> io::Result<()> {
        let covered = self.changes.load(Ordering::SeqCst);
        // A closed file has nothing to sync, and is not opened for it.
        if covered == self.synced.load(Ordering::SeqCst) && matches!(&*self.handle.read(), Handle::Closed { .. }) {
            return Ok(());
        }
        self.with(|fd| Ok(fs::fdatasync(fd)?))?;
        self.synced.fetch_max(covered, Ordering::SeqCst);
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.written_to.fetch_min(len, Ordering::Relaxed);
        self.change(|fd| retry(|| Ok(fs::ftruncate(fd, len)?)))
    }

    fn preallocate(&self, len: u64) -> io::Result<()> {
        let now = self.len()?;
        if len <= now {
            return Ok(());
        }
        let reserve = |fd: &OwnedFd| retry(|| Ok(fs::fallocate(fd, FallocateFlags::empty(), now, len - now)?));
        match self.change(reserve) {
            // A file system that cannot reserve space: write it.
            Err(e) if matches!(Errno::from_io_error(&e), Some(Errno::OPNOTSUPP | Errno::NOSYS)) => self.fill(now, len),
            other => other,
        }
    }

    fn len(&self) -> io::Result<u64> {
        self.with(|fd| Ok(u64::try_from(fs::fstat(fd)?.st_size).unwrap_or(0)))
    }

    fn close_idle(&self, path: &Path) {
        // If another thread is using the file, it is not idle.
        let Some(mut handle) = self.handle.try_write() else { return };
        let Handle::Open(fd) = &*handle else { return };
        if self.changes.load(Ordering::SeqCst) != self.synced.load(Ordering::SeqCst) {
            return;
        }
        if let Ok(stat) = fs::fstat(fd) {
            let (device, inode, created) = (stat.st_dev, stat.st_ino, created(fd));
            *handle = Handle::Closed { path: path.to_owned(), device, inode, created };
            self.written_to.store(0, Ordering::Relaxed);
            self.storage.recent.used(path, Instant::now());
        }
    }

    fn reopen(&self) -> io::Result<()> {
        if matches!(&*self.handle.read(), Handle::Open(_)) {
            return Ok(());
        }
        let mut handle = self.handle.write();
        let Handle::Closed { path, device, inode, created: at } = &*handle else { return Ok(()) };
        let fd = self.storage.open_with(path, OFlags::empty())?;
        let stat = fs::fstat(&fd)?;
        if (stat.st_dev, stat.st_ino, created(&fd)) != (*device, *inode, *at) {
            return Err(io::Error::new(io::ErrorKind::NotFound, "its name belongs to another file"));
        }
        *handle = Handle::Open(fd);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn space_reserved_by_writing_zeros_is_allocated_on_the_disk() {
        let temp = tempfile::tempdir().expect("temporary directory");
        let storage = FileStorage::new(temp.path());
        let fd = storage.open_with(&temp.path().join("file"), OFlags::CREATE | OFlags::EXCL).expect("create");
        let file = RealFile::new(storage, fd);
        file.write_at(0, b"kept").expect("write");
        let len = 3 * crate::limits::SCAN_CHUNK_BYTES as u64 + 7;
        file.fill(4, len).expect("there is room");
        let stat = file.with(|fd| Ok(fs::fstat(fd)?)).expect("stat");
        assert_eq!(file.len().expect("length"), len);
        assert!(stat.st_blocks as u64 * 512 >= len, "{} blocks of 512 bytes", stat.st_blocks);
        let mut head = [1; 6];
        file.read_at(0, &mut head).expect("read");
        assert_eq!(&head, b"kept\0\0");
    }

    #[test]
    fn only_the_end_of_a_file_that_is_being_written_is_presumed_to_be_cached() {
        let temp = tempfile::tempdir().expect("temporary directory");
        let (storage, path, end) = (FileStorage::new(temp.path()), temp.path().join("file"), 2 * WRITTEN_TAIL_BYTES);
        let file = RealFile::new(storage.clone(), storage.open_with(&path, OFlags::CREATE).expect("create"));
        let presumed = || [10..20, end - 100..end].map(|range| file.is_in_written_tail(&range));
        file.write_parts_at(end - 2, &[b"a", b"b"]).expect("write");
        file.write_at(0, b"mark").expect("write");
        assert_eq!(presumed(), [false, true]);
        file.sync().expect("sync");
        file.close_idle(&path);
        assert_eq!(presumed(), [false, false]);
    }

    #[test]
    fn a_read_into_new_memory_ends_at_the_length_asked_for_or_at_the_end_of_the_file() {
        let temp = tempfile::tempdir().expect("temporary directory");
        let file = FileStorage::new(temp.path()).create(&temp.path().join("file")).expect("create");
        file.write_at(0, b"0123456789").expect("write");
        for (at, len, expected) in [(0, 4, "0123"), (4, 100, "456789"), (10, 5, ""), (3, 0, "")] {
            assert_eq!(file.read_new(at, len).expect("read"), expected.as_bytes(), "{len} bytes at {at}");
        }
    }

    #[test]
    fn a_read_from_the_disk_takes_any_range_and_has_the_unsynced_writes() {
        let temp = tempfile::tempdir().expect("temporary directory");
        let file = FileStorage::new(temp.path()).create(&temp.path().join("file")).expect("create");
        let bytes: Vec<u8> = (0..=250).cycle().take(10_000).collect();
        file.write_at(0, &bytes).expect("write");
        for (at, len) in [(0, 4096), (1, 0), (4095, 2), (100, 9_000), (9_000, 5_000), (10_001, 5), (20_000, 5)] {
            let expected: Vec<u8> = bytes.iter().copied().skip(at).take(len).collect();
            assert_eq!(file.read_from_disk(at as u64, len).expect("read"), expected, "{len} bytes at {at}");
        }
        file.write_at(1, b"odd").expect("later calls need no alignment");
    }

    #[test]
    fn a_file_is_being_written_for_a_while_after_a_write_through_any_handle() {
        let temp = tempfile::tempdir().expect("temporary directory");
        let (storage, path) = (FileStorage::new(temp.path()), temp.path().join("file"));
        let (writer, reader) = (storage.create(&path).expect("create"), storage.open(&path).expect("open"));
        let (now, long) = (SystemTime::now(), Duration::from_millis(10 * FILE_QUIET_AFTER_MS));
        for time in [now - long, now + long] {
            std::fs::File::open(&path).and_then(|file| file.set_modified(time)).expect("set the time");
            assert!(!reader.is_being_written());
            writer.write_at(0, b"new").expect("write");
            assert!(reader.is_being_written());
        }
    }

    /// The bytes that this thread fetches from block devices for some work. None if the kernel does not count them.
    fn fetched_for(work: impl FnOnce() -> io::Result<Vec<u8>>) -> Option<usize> {
        let so_far = || {
            let counters = std::fs::read_to_string("/proc/thread-self/io").ok()?;
            counters.lines().find_map(|line| line.strip_prefix("read_bytes: "))?.parse::<usize>().ok()
        };
        let before = so_far()?;
        work().expect("read");
        Some(so_far()? - before)
    }

    #[test]
    fn a_read_from_the_disk_reaches_the_device_although_the_pages_are_cached() {
        let temp = tempfile::tempdir().expect("temporary directory");
        let (storage, path, len) = (FileStorage::new(temp.path()), temp.path().join("file"), 1_usize << 20);
        let file = RealFile::new(storage.clone(), storage.open_with(&path, OFlags::CREATE).expect("create"));
        file.write_at(0, &vec![7; len]).and_then(|()| file.sync()).expect("write");
        file.with(|fd| Ok(fs::fadvise(fd, 0, None, fs::Advice::DontNeed)?)).expect("advice");
        // This also brings the pages back into the cache.
        if fetched_for(|| file.read_new(0, len)).is_none_or(|bytes| bytes < len) {
            eprintln!("cannot tell: not even an uncached read in {} is counted, as on tmpfs", temp.path().display());
            return;
        }
        for _ in 0..2 {
            let fetched = fetched_for(|| file.read_from_disk(0, len));
            assert!(fetched >= Some(len), "the device has sent {fetched:?} of {len} bytes");
        }
    }

    #[test]
    fn an_idle_file_has_no_descriptor_and_is_reopened_under_its_current_name() {
        let temp = tempfile::tempdir().expect("temporary directory");
        let (first, second) = (temp.path().join("first"), temp.path().join("second"));
        let storage = FileStorage::new(temp.path());
        let file = storage.create(&first).expect("create");
        let is_open = || {
            let links = std::fs::read_dir("/proc/self/fd").expect("this process has descriptors").flatten();
            links.filter_map(|link| std::fs::read_link(link.path()).ok()).any(|to| to == first || to == second)
        };
        file.write_at(0, b"one").expect("write");
        file.close_idle(&first);
        assert!(is_open(), "an error of its next sync would be lost");
        file.sync().expect("sync");
        storage.rename(&first, &second).expect("rename");
        file.close_idle(&second);
        assert!(!is_open());
        file.sync().expect("nothing is left to sync");
        assert!(!is_open());
        assert_eq!(file.read_new(0, 10).expect("opened again"), b"one");
        file.write_at(3, b"two").expect("write");
        assert_eq!((file.len().expect("length"), is_open()), (6, true));

        file.sync().expect("sync");
        file.close_idle(&second);
        storage.remove(&second).expect("remove");
        storage.create(&second).expect("create").write_at(0, b"other").expect("write");
        let error = file.write_at(0, b"x").expect_err("it was removed");
        assert_eq!(error.kind(), io::ErrorKind::NotFound);
        assert_eq!(std::fs::read(&second).expect("read"), b"other");
    }
}
