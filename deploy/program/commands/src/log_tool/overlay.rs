//! A storage that reads files from disk, and keeps all changes in memory. With it, the recovery of a log can run without changing the log,
//! even while a node writes to it.

use log::limits::SCAN_CHUNK_BYTES;
use log::storage::{DirEntry, Storage, StorageFile, StorageLock};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A storage that reads from another one, and keeps changes in memory.
#[derive(Debug)]
pub(super) struct Overlay {
    base: Arc<dyn Storage>,
    read: ReadAt,
    /// Files that were opened or created; None for removed ones.
    files: Mutex<BTreeMap<PathBuf, Option<Arc<OverlayFile>>>>,
}

/// How the files of the base are read. See [`StorageFile::read_at`].
type ReadAt = fn(&dyn StorageFile, u64, &mut [u8]) -> io::Result<usize>;

/// A file that is copied to memory when it is changed.
#[derive(Debug)]
struct OverlayFile(Mutex<Contents>);

#[derive(Debug)]
enum Contents {
    Unchanged(OpenFile),
    Copied(Vec<u8>),
}

/// A file on disk. Its writer may append to it and change its first page; length and first page are kept as they were when it was opened.
#[derive(Debug)]
struct OpenFile {
    file: Arc<dyn StorageFile>,
    read: ReadAt,
    len: u64,
    first_page: Vec<u8>,
}

/// Size of the first page of a segment, which has the end marks.
const FIRST_PAGE_BYTES: usize = 4096;

/// Reads from the disk, unless the file is being written. The pieces are small, because a node's next append has to wait for one.
fn read_past_cache(file: &dyn StorageFile, position: u64, out: &mut [u8]) -> io::Result<usize> {
    let mut done = 0;
    for piece in out.chunks_mut(SCAN_CHUNK_BYTES) {
        let (at, len) = (position + done as u64, piece.len());
        let bytes = if file.is_being_written() { file.read_new(at, len)? } else { file.read_from_disk(at, len)? };
        piece[..bytes.len()].copy_from_slice(&bytes);
        done += bytes.len();
        if bytes.len() < len {
            break;
        }
    }
    Ok(done)
}

impl OpenFile {
    fn new(file: Arc<dyn StorageFile>, read: ReadAt) -> io::Result<Self> {
        // The length is read after the first page, so that it covers everything that the end marks on that page refer to.
        let mut first_page = vec![0; FIRST_PAGE_BYTES];
        let count = read(&*file, 0, &mut first_page)?;
        first_page.truncate(count);
        let len = file.len()?.max(first_page.len() as u64);
        Ok(Self { file, read, len, first_page })
    }

    fn read_at(&self, position: u64, out: &mut [u8]) -> io::Result<usize> {
        let wanted = out.len().min(self.len.saturating_sub(position) as usize);
        let first_page = self.first_page.get(position as usize..).unwrap_or_default();
        let count = (self.read)(&*self.file, position, &mut out[..wanted])?;
        let known = first_page.len().min(wanted);
        out[..known].copy_from_slice(&first_page[..known]);
        Ok(count.max(known))
    }
}

impl Overlay {
    pub(super) fn new(base: Arc<dyn Storage>) -> Self {
        Self { base, read: |file, at, out| file.read_at(at, out), files: Mutex::new(BTreeMap::new()) }
    }

    /// One that shows what the disk has, where the page cache may have something else.
    pub(super) fn past_cache(base: Arc<dyn Storage>) -> Self {
        Self { read: read_past_cache, ..Self::new(base) }
    }

    fn opened(&self, path: &Path) -> io::Result<Arc<OverlayFile>> {
        let mut files = self.files.lock();
        match files.get(path) {
            Some(Some(file)) => Ok(file.clone()),
            Some(None) => Err(io::ErrorKind::NotFound.into()),
            None => {
                let open = OpenFile::new(self.base.open(path)?, self.read)?;
                let file = Arc::new(OverlayFile(Mutex::new(Contents::Unchanged(open))));
                files.insert(path.to_path_buf(), Some(file.clone()));
                Ok(file)
            }
        }
    }
}

impl Storage for Overlay {
    fn create(&self, path: &Path) -> io::Result<Arc<dyn StorageFile>> {
        let file = Arc::new(OverlayFile(Mutex::new(Contents::Copied(Vec::new()))));
        self.files.lock().insert(path.to_path_buf(), Some(file.clone()));
        Ok(file)
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn StorageFile>> {
        Ok(self.opened(path)?)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let file = self.opened(from)?;
        let mut files = self.files.lock();
        files.insert(from.to_path_buf(), None);
        files.insert(to.to_path_buf(), Some(file));
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.opened(path)?;
        self.files.lock().insert(path.to_path_buf(), None);
        Ok(())
    }

    fn create_dir(&self, _path: &Path) -> io::Result<()> {
        Ok(())
    }

    fn remove_dir(&self, _path: &Path) -> io::Result<()> {
        Ok(())
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        let entries = self.base.list(path)?.into_iter();
        let mut entries: BTreeMap<String, DirEntry> = entries.map(|entry| (entry.name.clone(), entry)).collect();
        for (file, state) in self.files.lock().iter().filter(|(file, _)| file.parent() == Some(path)) {
            let Some(name) = file.file_name().and_then(|name| name.to_str()) else { continue };
            match state {
                Some(_) => entries.insert(name.to_owned(), DirEntry { name: name.to_owned(), is_dir: false }),
                None => entries.remove(name),
            };
        }
        Ok(entries.into_values().collect())
    }

    fn sync_dir(&self, _path: &Path) -> io::Result<()> {
        Ok(())
    }

    fn lock(&self, _path: &Path) -> io::Result<Box<dyn StorageLock>> {
        Ok(Box::new(()))
    }

    fn random(&self) -> u32 {
        self.base.random()
    }

    fn boot_id(&self) -> io::Result<Option<String>> {
        self.base.boot_id()
    }

    fn free_space(&self, path: &Path) -> io::Result<u64> {
        self.base.free_space(path)
    }
}

impl Contents {
    /// The bytes in memory. The first call copies them.
    fn owned(&mut self) -> io::Result<&mut Vec<u8>> {
        if let Contents::Unchanged(open) = self {
            let mut bytes = vec![0; open.len as usize];
            let count = open.read_at(0, &mut bytes)?;
            bytes.truncate(count);
            *self = Contents::Copied(bytes);
        }
        match self {
            Contents::Copied(bytes) => Ok(bytes),
            Contents::Unchanged(_) => Err(io::Error::other("not copied")),
        }
    }
}

impl StorageFile for OverlayFile {
    fn write_at(&self, position: u64, bytes: &[u8]) -> io::Result<()> {
        let mut state = self.0.lock();
        let contents = state.owned()?;
        let (from, to) = (position as usize, position as usize + bytes.len());
        contents.resize(contents.len().max(to), 0);
        contents[from..to].copy_from_slice(bytes);
        Ok(())
    }

    fn read_at(&self, position: u64, out: &mut [u8]) -> io::Result<usize> {
        match &*self.0.lock() {
            Contents::Unchanged(open) => open.read_at(position, out),
            Contents::Copied(bytes) => bytes.get(position as usize..).unwrap_or_default().read(out),
        }
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.lock().owned()?.resize(len as usize, 0);
        Ok(())
    }

    fn preallocate(&self, len: u64) -> io::Result<()> {
        let mut state = self.0.lock();
        let contents = state.owned()?;
        contents.resize(contents.len().max(len as usize), 0);
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        match &*self.0.lock() {
            Contents::Unchanged(open) => Ok(open.len),
            Contents::Copied(bytes) => Ok(bytes.len() as u64),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use log::storage::file::FileStorage;
    use log::storage::memory::{Call, Fault, MemStorage};

    #[test]
    fn the_disk_is_read_past_the_cache_unless_the_file_is_being_written() {
        let (disk, path, len) = (MemStorage::new(), Path::new("/a"), SCAN_CHUNK_BYTES + 9);
        let file = disk.create(path).expect("a new name");
        file.write_at(0, &vec![1; len]).and_then(|()| file.sync()).expect("writable");
        file.write_at(0, &vec![2; len]).expect("writable");
        let shows = |overlay: fn(Arc<dyn Storage>) -> Overlay, byte: u8| {
            let file = overlay(Arc::new(disk.clone())).open(path).expect("a file");
            file.read_new(0, 2 * len).expect("readable") == vec![byte; len]
        };
        disk.set_hook(Some(Box::new(|_: &Call<'_>| Some(Fault::Fail(io::Error::other("the disk is dying"))))));
        file.sync().expect_err("only the cache has the new bytes");
        disk.set_hook(None);
        assert!(shows(Overlay::new, 2) && shows(Overlay::past_cache, 1));
        file.write_at(0, &[2]).expect("writable");
        assert!(shows(Overlay::past_cache, 2));
    }

    #[test]
    fn first_page_and_length_of_an_open_file_do_not_change() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("a");
        std::fs::write(&path, vec![1; FIRST_PAGE_BYTES + 2]).expect("writable");
        let overlay = Overlay::new(Arc::new(FileStorage::new(dir.path())));
        let file = overlay.open(&path).expect("a file");
        std::fs::write(&path, vec![2; FIRST_PAGE_BYTES + 9]).expect("writable");
        let open = [vec![1; FIRST_PAGE_BYTES], vec![2; 2]].concat();
        for _ in 0..2 {
            assert_eq!(file.len().expect("readable"), open.len() as u64);
            assert_eq!(log::storage::read_up_to(&*file, 0, 3 * FIRST_PAGE_BYTES).expect("readable"), open);
            assert_eq!(log::storage::read_up_to(&*file, 4090, 7).expect("readable"), open[4090..4097]);
            // The write copies the file to memory.
            file.write_at(0, &[1]).expect("in memory");
        }
    }

    #[test]
    fn changes_are_not_written_to_disk() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("a");
        std::fs::write(&path, b"hello").expect("writable");
        let overlay = Overlay::new(Arc::new(FileStorage::new(dir.path())));

        let file = overlay.open(&path).expect("a file");
        file.write_at(3, b"p!!").expect("in memory");
        overlay.create(&dir.path().join("b")).expect("in memory");
        overlay.rename(&path, &dir.path().join("c")).expect("in memory");

        let names: Vec<String> = overlay.list(dir.path()).expect("readable").into_iter().map(|e| e.name).collect();
        assert_eq!(names, ["b", "c"]);
        let copied = overlay.open(&dir.path().join("c")).expect("a file");
        assert_eq!(log::storage::read_up_to(&*copied, 0, 10).expect("in memory"), b"help!!");
        assert!(overlay.open(&path).is_err());
        overlay.remove(&dir.path().join("c")).expect("in memory");
        assert_eq!(std::fs::read(&path).expect("a file"), b"hello");
        assert_eq!(std::fs::read_dir(dir.path()).expect("readable").count(), 1);
    }
}
