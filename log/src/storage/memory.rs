//! A simulated disk for tests. The caller's closures choose which calls fail and what a crash keeps; nothing here is
//! random.
//!
//! After [`MemStorage::crash`] a file has its synced bytes plus, sector by sector, the unsynced changes that the caller
//! chose to keep. That is harsher than any real disk. After a failed sync the unsynced bytes stay readable but are
//! never written, and later syncs succeed, as on Linux (Rebello et al., ATC'20).

mod fault;
mod inode;
mod page_cache;
mod space;

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::ThreadId;

use parking_lot::Mutex;

pub use self::fault::{Call, Fault, Hook, Op};
use self::inode::{FileOp, Inode};
pub use self::inode::{LARGE_SECTOR_BYTES, SECTOR_BYTES};
use self::page_cache::PageCache;
pub use self::space::BLOCK_BYTES;
use self::space::{Space, blocks};
use super::namespace::Namespace;
use super::{DirEntry, Storage, StorageFile, StorageLock};

type File = Arc<Mutex<Inode>>;

#[derive(Clone, Debug)]
struct State {
    names: Namespace<File>,
    locks: BTreeSet<PathBuf>,
    boot: u64,
    /// Calls of [`Storage::random`] so far.
    draws: u32,
    free_space: u64,
    sector: u64,
}

struct Inner {
    state: Mutex<State>,
    hook: Mutex<Option<Hook>>,
    /// Whether there is a hook. Saves most calls the lock.
    hooked: AtomicBool,
    calls: AtomicU64,
    /// Number of the current process. File handles of earlier ones fail.
    process: AtomicU64,
    space: Space,
    /// `None` until a test evicts everything.
    page_cache: Mutex<Option<PageCache>>,
}

impl Inner {
    fn process(&self) -> u64 {
        self.process.load(Ordering::Relaxed)
    }
}

/// The simulated disk. Clones share it.
#[derive(Clone)]
pub struct MemStorage {
    inner: Arc<Inner>,
    /// The only process that may use it; None: any.
    process: Option<u64>,
}

impl std::fmt::Debug for MemStorage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "MemStorage(call {}, boot {})", self.calls(), self.inner.state.lock().boot)
    }
}

impl Default for MemStorage {
    fn default() -> Self {
        Self::new()
    }
}

impl MemStorage {
    /// An empty disk with a root directory, sectors of 512 bytes and unlimited space.
    pub fn new() -> MemStorage {
        let state = State {
            names: Namespace::new(),
            locks: BTreeSet::new(),
            boot: 1,
            draws: 0,
            free_space: u64::MAX,
            sector: SECTOR_BYTES,
        };
        MemStorage::of(state, 0, 1, Space::new())
    }

    fn of(state: State, calls: u64, process: u64, space: Space) -> MemStorage {
        MemStorage {
            inner: Arc::new(Inner {
                state: Mutex::new(state),
                hook: Mutex::new(None),
                hooked: AtomicBool::new(false),
                calls: AtomicU64::new(calls),
                process: AtomicU64::new(process),
                space,
                page_cache: Mutex::new(None),
            }),
            process: None,
        }
    }

    /// A handle to the same disk for a process that starts now. After [`Self::crash`] or [`Self::kill_process`], calls
    /// through this handle fail, as do its file handles, so that threads which are still running cannot change
    /// anything.
    pub fn for_process(&self) -> MemStorage {
        MemStorage { inner: Arc::clone(&self.inner), process: Some(self.inner.process()) }
    }

    /// Sets or clears the closure that sees every call and may fail it.
    pub fn set_hook(&self, hook: Option<Hook>) {
        let mut now = self.inner.hook.lock();
        self.inner.hooked.store(hook.is_some(), Ordering::Release);
        *now = hook;
    }

    /// Makes calls that the hook does not see: for the checks of a test.
    pub fn unhooked<T>(&self, look: impl FnOnce() -> T) -> T {
        let was = self.inner.hooked.swap(false, Ordering::AcqRel);
        let seen = look();
        self.inner.hooked.store(was, Ordering::Release);
        seen
    }

    /// Empties the page cache. From now on, only bytes that have been read are in it.
    pub fn evict(&self) {
        *self.inner.page_cache.lock() = Some(PageCache::default());
    }

    /// The threads that have read bytes outside the page cache since [`Self::evict`], once for each read.
    pub fn waiting_readers(&self) -> Vec<ThreadId> {
        self.inner.page_cache.lock().as_ref().map_or_else(Vec::new, |cache| cache.waited.clone())
    }

    /// Calls made so far.
    pub fn calls(&self) -> u64 {
        self.inner.calls.load(Ordering::Relaxed)
    }

    /// Limits what [`Storage::free_space`] returns, in bytes, without making the disk smaller.
    pub fn set_free_space(&self, bytes: u64) {
        self.inner.state.lock().free_space = bytes;
    }

    /// Sets the size of the disk in bytes, rounded down to blocks of [`BLOCK_BYTES`]; `None`: unlimited. A disk that is
    /// fuller keeps what it has and takes no more.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.inner.space.set_capacity(bytes);
    }

    /// Bytes in use, in whole blocks.
    pub fn used(&self) -> u64 {
        self.inner.space.used() * BLOCK_BYTES
    }

    /// Sets the unit that a crash keeps or loses as a whole: [`SECTOR_BYTES`], the default, or [`LARGE_SECTOR_BYTES`].
    pub fn set_sector(&self, bytes: u64) {
        self.inner.state.lock().sector = bytes.max(SECTOR_BYTES);
    }

    /// A power failure. `keep` is asked once for each unsynced change of a name, and for each unsynced sector and change of
    /// length of each file, in a fixed order. File handles and locks of the old process are invalid, the boot id is
    /// new, the hook is removed.
    pub fn crash(&self, keep: &mut dyn FnMut() -> bool) {
        self.set_hook(None);
        let mut state = self.inner.state.lock();
        let files = state.names.files();
        let sector = state.sector;
        files.iter().for_each(|file| file.lock().crash(sector, keep));
        state.names.crash(keep);
        state.boot += 1;
        state.locks.clear();
        self.inner.process.fetch_add(1, Ordering::Relaxed);
        let mut used = state.names.directories();
        for file in state.names.files() {
            let mut inode = file.lock();
            inode.named = true;
            used += blocks(inode.len());
        }
        self.inner.space.set_used(used);
    }

    /// Kills the process only: the page cache and the boot id stay, file handles and locks are gone.
    pub fn kill_process(&self) {
        self.set_hook(None);
        let mut state = self.inner.state.lock();
        self.inner.process.fetch_add(1, Ordering::Relaxed);
        state.locks.clear();
    }

    /// An independent copy of the disk with its unsynced changes, without the hook. The two share the bytes of a file
    /// until one of them writes to it.
    pub fn fork(&self) -> MemStorage {
        let mut state = self.inner.state.lock().clone();
        state.names.map_files(|file| Arc::new(Mutex::new(file.lock().clone())));
        MemStorage::of(state, self.calls(), self.inner.process(), self.inner.space.copy())
    }

    fn file(&self, path: &Path) -> io::Result<File> {
        self.inner.state.lock().names.file(path).map(|(_, file)| file)
    }

    /// Contents of a file as the process sees them.
    pub fn contents(&self, path: &Path) -> io::Result<Vec<u8>> {
        Ok(self.file(path)?.lock().seen().to_vec())
    }

    /// Contents of a file after a power failure that keeps none of its unsynced changes.
    pub fn durable_contents(&self, path: &Path) -> io::Result<Vec<u8>> {
        Ok(self.file(path)?.lock().durable().to_vec())
    }

    /// Contents of a file without the effects of [`Self::damage`] and [`Self::flip`]. Changes since the first damage count even if a
    /// crash has lost them.
    pub fn undamaged_contents(&self, path: &Path) -> io::Result<Vec<u8>> {
        Ok(self.file(path)?.lock().undamaged().to_vec())
    }

    /// Replaces the contents of a file, durably, without any call: damage for tests.
    pub fn damage(&self, path: &Path, contents: Vec<u8>) -> io::Result<()> {
        let file = self.file(path)?;
        let mut inode = file.lock();
        let (now, then) = (blocks(inode.len()), blocks(contents.len() as u64));
        self.inner.space.set_used(self.inner.space.used().saturating_sub(now) + then);
        inode.damage(contents);
        Ok(())
    }

    /// Flips one bit of a file, as damage for tests. Returns false if the file is shorter.
    pub fn flip(&self, path: &Path, position: u64, bit: u32) -> io::Result<bool> {
        Ok(self.file(path)?.lock().flip(position, bit))
    }

    /// Paths of all files below `dir`, sorted.
    pub fn files_below(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        let mut found = Vec::new();
        let mut queue = vec![dir.to_owned()];
        while let Some(dir) = queue.pop() {
            for entry in self.inner.state.lock().names.list(&dir)? {
                let path = dir.join(&entry.name);
                if entry.is_dir { queue.push(path) } else { found.push(path) }
            }
        }
        found.sort();
        Ok(found)
    }
}

impl MemStorage {
    /// Counts a call and asks the hook about it. Every call begins with this.
    fn begin_call(&self, op: Op, path: &Path, position: u64, len: usize) -> Option<Fault> {
        let number = self.inner.calls.fetch_add(1, Ordering::Relaxed);
        let hook = self.inner.hooked.load(Ordering::Acquire).then(|| self.inner.hook.lock())?;
        hook.as_ref().and_then(|hook| hook(&Call { number, op, path, position, len }))
    }

    /// Makes a call on names, unless the hook prevents it.
    fn names<T: Default>(&self, op: Op, path: &Path, call: impl FnOnce(&mut State) -> io::Result<T>) -> io::Result<T> {
        match self.begin_call(op, path, 0, 0) {
            None => {
                let mut state = self.inner.state.lock();
                if self.process.is_some_and(|process| process != self.inner.process()) {
                    return Err(io::Error::other("call of a dead process"));
                }
                call(&mut state)
            }
            Some(fault) => fault.error().map_or_else(|| Ok(T::default()), Err),
        }
    }

    fn handle(&self, path: &Path, inode: File) -> Arc<dyn StorageFile> {
        let process = self.process.unwrap_or_else(|| self.inner.process());
        Arc::new(MemFile { disk: self.clone(), inode, path: path.to_owned(), process, closed: AtomicBool::new(false) })
    }

    /// Creates something that takes one block.
    fn with_block<T>(&self, call: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        if !self.inner.space.take(1) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        call().inspect_err(|_| self.inner.space.give_back(1))
    }

    fn give_back_blocks_of(&self, file: &File) {
        let mut inode = file.lock();
        if std::mem::replace(&mut inode.named, false) {
            self.inner.space.give_back(blocks(inode.len()));
        }
    }
}

impl Storage for MemStorage {
    fn create(&self, path: &Path) -> io::Result<Arc<dyn StorageFile>> {
        let inode = File::default();
        self.names(Op::Create, path, |s| self.with_block(|| s.names.create(path, inode.clone()).map(drop)))?;
        Ok(self.handle(path, inode))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn StorageFile>> {
        let inode = self.names(Op::Open, path, |s| Ok(s.names.file(path)?.1))?;
        Ok(self.handle(path, inode))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.names(Op::Rename, from, |s| {
            let replaced = s.names.file(to).ok().filter(|_| from != to);
            s.names.rename(from, to)?;
            if let Some((_, file)) = replaced {
                self.give_back_blocks_of(&file);
            }
            Ok(())
        })
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.names(Op::Remove, path, |s| {
            let (_, file) = s.names.file(path)?;
            s.names.remove(path)?;
            self.give_back_blocks_of(&file);
            Ok(())
        })
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.names(Op::CreateDir, path, |s| self.with_block(|| s.names.create_dir(path).map(drop)))
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.names(Op::RemoveDir, path, |s| {
            s.names.remove_dir(path)?;
            self.inner.space.give_back(1);
            Ok(())
        })
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.names(Op::List, path, |s| s.names.list(path))
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.names(Op::SyncDir, path, |s| s.names.sync_dir(path).map(drop))
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn StorageLock>> {
        let process = self.inner.process();
        self.names(Op::Lock, path, |s| {
            if s.locks.insert(path.to_owned()) { Ok(()) } else { Err(io::ErrorKind::WouldBlock.into()) }
        })?;
        Ok(Box::new(MemLock { disk: self.clone(), path: path.to_owned(), process }))
    }

    fn random(&self) -> u32 {
        let mut state = self.inner.state.lock();
        state.draws = state.draws.wrapping_add(1);
        state.draws.wrapping_mul(0x9e37_79b9)
    }

    fn boot_id(&self) -> io::Result<Option<String>> {
        self.names(Op::BootId, Path::new("/"), |s| Ok(Some(format!("boot-{}", s.boot))))
    }

    fn free_space(&self, path: &Path) -> io::Result<u64> {
        self.names(Op::FreeSpace, path, |s| Ok(s.free_space.min(self.inner.space.free().saturating_mul(BLOCK_BYTES))))
    }
}

#[derive(Debug)]
struct MemLock {
    disk: MemStorage,
    path: PathBuf,
    process: u64,
}

impl Drop for MemLock {
    fn drop(&mut self) {
        let mut state = self.disk.inner.state.lock();
        if self.disk.inner.process() == self.process {
            state.locks.remove(&self.path);
        }
    }
}

#[derive(Debug)]
struct MemFile {
    disk: MemStorage,
    inode: File,
    path: PathBuf,
    process: u64,
    /// Closed while idle: the next call opens it again.
    closed: AtomicBool,
}

impl MemFile {
    fn check_open(&self) -> io::Result<()> {
        if self.disk.inner.process() != self.process {
            return Err(io::Error::other("file handle of a dead process"));
        }
        if self.closed.load(Ordering::Relaxed) {
            if let Some(error) = self.disk.begin_call(Op::Open, &self.path, 0, 0).and_then(Fault::error) {
                return Err(error);
            }
            self.closed.store(false, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Adjusts the used space for a file that gets another length. Returns false if there is not enough.
    fn resize(&self, inode: &Inode, len: u64) -> bool {
        let (now, then) = (blocks(inode.len()), blocks(len));
        if inode.named && then > now {
            return self.disk.inner.space.take(then - now);
        }
        if inode.named {
            self.disk.inner.space.give_back(now - then);
        }
        true
    }

    /// Writes `bytes`, or, if there is not enough space, as many as fit into the blocks that the file has already.
    fn put(&self, position: u64, bytes: &[u8]) -> io::Result<()> {
        let mut inode = self.inode.lock();
        let end = position + bytes.len() as u64;
        if self.resize(&inode, end.max(inode.len())) {
            inode.change(FileOp::Write(position, bytes.to_vec()));
            return Ok(());
        }
        let fits = (blocks(inode.len()) - 1).saturating_mul(BLOCK_BYTES).saturating_sub(position);
        let fits = usize::try_from(fits).unwrap_or(usize::MAX).min(bytes.len());
        if fits > 0 {
            inode.change(FileOp::Write(position, bytes[..fits].to_vec()));
        }
        Err(io::ErrorKind::StorageFull.into())
    }

    fn put_elsewhere(&self, path: &Path, position: u64, bytes: &[u8]) -> io::Result<()> {
        let found = self.disk.inner.state.lock().names.file(path);
        let Ok((_, inode)) = found else { return Ok(()) };
        let closed = AtomicBool::new(false);
        let there = MemFile { disk: self.disk.clone(), inode, path: path.to_owned(), process: self.process, closed };
        there.put(position, bytes)
    }

    /// Makes a read that the hook sees. `fill` gets its position, and the part of `out` for which the file has bytes.
    fn read_with(
        &self,
        position: u64,
        out: &mut [u8],
        fill: impl FnOnce(&Inode, usize, &mut [u8]),
    ) -> io::Result<usize> {
        self.check_open()?;
        let flip = match self.disk.begin_call(Op::Read, &self.path, position, out.len()) {
            Some(Fault::Flip(bit)) => Some(bit),
            Some(Fault::Fail(e) | Fault::Short(_, e)) => return Err(e),
            _ => None,
        };
        let inode = self.inode.lock();
        let from = (position as usize).min(inode.seen().len());
        let len = out.len().min(inode.seen().len() - from);
        fill(&inode, from, &mut out[..len]);
        if let Some(bit) = flip.filter(|_| len > 0) {
            let bit = bit % (len as u64 * 8);
            out[(bit / 8) as usize] ^= 1 << (bit % 8);
        }
        Ok(len)
    }

    fn change(&self, op: Op, wanted: u64, change: FileOp) -> io::Result<()> {
        self.check_open()?;
        if let Some(fault) = self.disk.begin_call(op, &self.path, wanted, 0) {
            return fault.error().map_or(Ok(()), Err);
        }
        let mut inode = self.inode.lock();
        let len = if op == Op::SetLen { wanted } else { wanted.max(inode.len()) };
        if !self.resize(&inode, len) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        inode.change(change);
        Ok(())
    }
}

impl StorageFile for MemFile {
    fn write_at(&self, position: u64, bytes: &[u8]) -> io::Result<()> {
        self.check_open()?;
        match self.disk.begin_call(Op::Write, &self.path, position, bytes.len()) {
            None | Some(Fault::Flip(_)) => self.put(position, bytes),
            Some(Fault::Lost) => Ok(()),
            Some(Fault::Elsewhere(path, at)) => self.put_elsewhere(&path, at, bytes),
            Some(Fault::Fail(e)) => Err(e),
            Some(Fault::Short(n, e)) => {
                self.put(position, &bytes[..n.min(bytes.len())])?;
                Err(e)
            }
        }
    }

    fn read_at(&self, position: u64, out: &mut [u8]) -> io::Result<usize> {
        self.read_with(position, out, |inode, from, part| {
            part.copy_from_slice(&inode.seen()[from..from + part.len()]);
            if let Some(cache) = &mut *self.disk.inner.page_cache.lock() {
                cache.read(&self.path, from as u64..(from + part.len()) as u64);
            }
        })
    }

    fn is_cached(&self, range: Range<u64>) -> bool {
        self.disk.inner.page_cache.lock().as_ref().is_none_or(|cache| cache.has(&self.path, range))
    }

    fn read_from_disk(&self, position: u64, len: usize) -> io::Result<Vec<u8>> {
        let mut out = vec![0; len];
        let got = self.read_with(position, &mut out, Inode::read_from_disk)?;
        out.truncate(got);
        Ok(out)
    }

    /// This disk has no clock, so a file is being written until it is synced.
    fn is_being_written(&self) -> bool {
        self.inode.lock().has_pending()
    }

    fn sync(&self) -> io::Result<()> {
        if self.closed.load(Ordering::Relaxed) {
            return Ok(());
        }
        self.check_open()?;
        match self.disk.begin_call(Op::Sync, &self.path, 0, 0).map(Fault::error) {
            None => self.inode.lock().sync(),
            Some(None) => {}
            Some(Some(e)) => {
                self.inode.lock().forget_pending();
                return Err(e);
            }
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.change(Op::SetLen, len, FileOp::SetLen(len))
    }

    fn preallocate(&self, len: u64) -> io::Result<()> {
        self.change(Op::Preallocate, len, FileOp::Extend(len))
    }

    fn len(&self) -> io::Result<u64> {
        self.check_open()?;
        match self.disk.begin_call(Op::Len, &self.path, 0, 0).and_then(Fault::error) {
            Some(e) => Err(e),
            None => Ok(self.inode.lock().len()),
        }
    }

    fn close_idle(&self, _path: &Path) {
        self.closed.store(true, Ordering::Relaxed);
    }

    fn reopen(&self) -> io::Result<()> {
        self.check_open()
    }
}
