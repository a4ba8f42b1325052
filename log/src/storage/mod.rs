//! The disk as traits: every call that can fail is a method of [`Storage`] or [`StorageFile`].
//!
//! A file's bytes survive a crash only if [`StorageFile::sync`] returned after they were written. A name (a directory
//! entry) survives only if [`Storage::sync_dir`] of its directory returned after the name was created. The engine
//! relies on nothing more, whatever a particular file system guarantees.

pub mod file;
pub mod memory;
mod namespace;
#[cfg(feature = "power-loss")]
pub mod power_loss;
mod recent_names;
pub mod reserve;
mod shortage;

pub use shortage::Shortage;

use std::fmt::Debug;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use crate::limits::SCAN_CHUNK_BYTES;

/// An entry of a directory.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct DirEntry {
    /// File name, without the directory. Names that are not UTF-8 are left out.
    pub name: String,
    /// Whether it is a directory.
    pub is_dir: bool,
}

/// An exclusive lock, held until it is dropped or the process dies.
pub trait StorageLock: Send + Sync + Debug {}

impl<T: Send + Sync + Debug> StorageLock for T {}

/// Directories and names. All paths are absolute. Every method may fail with any [`io::Error`].
pub trait Storage: Send + Sync + Debug {
    /// Creates a file that must not exist. Only the owner can read and write it.
    fn create(&self, path: &Path) -> io::Result<Arc<dyn StorageFile>>;
    /// Opens an existing file for reading and writing. Symbolic links are not followed.
    fn open(&self, path: &Path) -> io::Result<Arc<dyn StorageFile>>;
    /// Renames a file or directory and replaces a file that has the new name. Atomic; durable after `sync_dir` of both
    /// directories.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Creates a directory whose parent exists.
    fn create_dir(&self, path: &Path) -> io::Result<()>;
    /// Removes an empty directory.
    fn remove_dir(&self, path: &Path) -> io::Result<()>;
    /// Lists a directory, sorted by name.
    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>>;
    /// Makes a directory's entries durable. If no file descriptor is available, the real file system implementation
    /// waits several seconds for one, because the caller cannot undo the changes that it has already made.
    fn sync_dir(&self, path: &Path) -> io::Result<()>;
    /// Takes an exclusive lock on a file, which is created if missing. `WouldBlock`: another process has it.
    fn lock(&self, path: &Path) -> io::Result<Box<dyn StorageLock>>;
    /// A number that tells a new file from the others on this disk. A simulated disk gives the same ones in every run.
    fn random(&self) -> u32;
    /// Id of the machine's current boot; `None` if unknown. The page cache survives as long as it stays the same.
    fn boot_id(&self) -> io::Result<Option<String>>;
    /// Bytes that a process without privileges can still allocate on the file system of `path`.
    fn free_space(&self, path: &Path) -> io::Result<u64>;

    /// As [`Storage::sync_dir`], without the wait: for callers that have changed nothing yet and can try again.
    fn try_sync_dir(&self, path: &Path) -> io::Result<()> {
        self.sync_dir(path)
    }

    /// Size in bytes of the file system of `path`; 0 if unknown.
    fn total_space(&self, path: &Path) -> io::Result<u64> {
        let _ = path;
        Ok(0)
    }

    /// Whether opening this file would probably succeed or fail without waiting for the disk.
    fn is_name_cached(&self, _path: &Path) -> bool {
        true
    }

    /// Whether there is a file or directory of that name.
    fn exists(&self, path: &Path) -> io::Result<bool> {
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
            return Ok(true);
        };
        let entries = if_exists(self.list(parent))?;
        Ok(entries.iter().flatten().any(|e| name.to_str() == Some(&e.name)))
    }
}

/// An open file. Positions and lengths are in bytes. Several threads may use it at once: a sync covers all writes that
/// returned before it began.
#[expect(clippy::len_without_is_empty, reason = "a length in bytes that may fail, not a collection")]
pub trait StorageFile: Send + Sync + Debug {
    /// Writes all of `bytes` at `position` and extends the file if needed. After an error, any part of them may be
    /// there.
    fn write_at(&self, position: u64, bytes: &[u8]) -> io::Result<()>;
    /// Writes several parts one behind the other. Real files do it in one call.
    fn write_parts_at(&self, position: u64, parts: &[&[u8]]) -> io::Result<()> {
        let mut at = position;
        for part in parts.iter().filter(|part| !part.is_empty()) {
            self.write_at(at, part)?;
            at += part.len() as u64;
        }
        Ok(())
    }
    /// Reads into `out`. Returns fewer bytes only at the end of the file.
    fn read_at(&self, position: u64, out: &mut [u8]) -> io::Result<usize>;
    /// Reads `len` bytes, or fewer at the end of the file. Real files do not zero the memory first.
    fn read_new(&self, position: u64, len: usize) -> io::Result<Vec<u8>> {
        let mut out = vec![0; len];
        let got = self.read_at(position, &mut out)?;
        out.truncate(got);
        Ok(out)
    }
    /// Whether these bytes can probably be read without waiting for the disk. That includes reopening an idle file.
    fn is_cached(&self, _range: Range<u64>) -> bool {
        true
    }
    /// As [`StorageFile::read_new`], but past the page cache, which goes on serving bytes whose sync has failed or whose sector has gone
    /// bad. Unsynced writes to the range are sent to the disk first, without becoming durable. The cache keeps what it has.
    ///
    /// Writes to the file may have to wait for it, and so do all other calls on this handle. Open one for the purpose.
    fn read_from_disk(&self, position: u64, len: usize) -> io::Result<Vec<u8>> {
        self.read_new(position, len)
    }
    /// Whether any process has written to the file lately, so that [`StorageFile::read_from_disk`] would probably hold it up.
    fn is_being_written(&self) -> bool {
        false
    }
    /// Makes contents and length durable (fdatasync). Never repeat it after an error: Linux has marked the lost pages
    /// as clean, and the next call succeeds without writing them.
    fn sync(&self) -> io::Result<()>;
    /// Truncates the file, or extends it with zeros.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Reserves space and extends the file with zeros to `len`. Never shrinks it.
    fn preallocate(&self, len: u64) -> io::Result<()>;
    /// Length in bytes.
    fn len(&self) -> io::Result<u64>;
    /// Closes the file descriptor until the next call that needs one. `path` is the file's current name. Does nothing
    /// if there are unsynced changes, because a write-back error could then go unnoticed.
    fn close_idle(&self, _path: &Path) {}
    /// Opens the file again after [`StorageFile::close_idle`], so that no later call fails for lack of a descriptor.
    fn reopen(&self) -> io::Result<()> {
        Ok(())
    }
}

/// A way to read `len` bytes at a position: [`read_up_to`], or [`StorageFile::read_from_disk`].
pub type ReadFn = fn(&dyn StorageFile, u64, usize) -> io::Result<Vec<u8>>;

/// Reads `len` bytes, or fewer if the file ends before.
pub fn read_up_to(file: &dyn StorageFile, position: u64, len: usize) -> io::Result<Vec<u8>> {
    file.read_new(position, len)
}

/// The result of a call, or `None` if what it needs does not exist.
pub fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

pub(crate) fn write_zeros(file: &dyn StorageFile, from: u64, to: u64) -> io::Result<()> {
    let zeros = vec![0; SCAN_CHUNK_BYTES.min((to - from) as usize)];
    let mut at = from;
    while at < to {
        let part = zeros.len().min((to - at) as usize);
        file.write_at(at, &zeros[..part])?;
        at += part as u64;
    }
    Ok(())
}

/// Creates a directory. An existing one is fine.
pub(crate) fn ensure_dir(storage: &dyn Storage, path: &Path) -> io::Result<()> {
    match storage.create_dir(path) {
        Err(e) if e.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        other => other,
    }
}

/// Creates a directory and its missing parents, and makes their names durable.
pub fn create_dir_durably(storage: &dyn Storage, path: &Path) -> io::Result<()> {
    if storage.exists(path)? {
        return Ok(());
    }
    let Some(parent) = path.parent() else {
        return Ok(());
    };
    create_dir_durably(storage, parent)?;
    ensure_dir(storage, path)?;
    storage.sync_dir(parent)
}

pub(crate) fn remove_if_exists(storage: &dyn Storage, path: &Path) -> io::Result<()> {
    if_exists(storage.remove(path)).map(drop)
}

/// Removes a directory and everything in it, then syncs its parent. A missing one is fine.
pub fn remove_tree(storage: &dyn Storage, path: &Path) -> io::Result<()> {
    let Some(entries) = if_exists(storage.list(path))? else { return Ok(()) };
    for entry in entries {
        let child = path.join(&entry.name);
        if entry.is_dir { remove_tree(storage, &child)? } else { storage.remove(&child)? }
    }
    storage.remove_dir(path)?;
    path.parent().map_or(Ok(()), |parent| storage.sync_dir(parent))
}
