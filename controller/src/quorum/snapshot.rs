//! Snapshots on disk: Raft's metadata and the image, in one checksummed file that is named after the last entry in it.
//! The file is written under a temporary name, synced and renamed, and then the directory is synced. Only after that
//! are older snapshots removed. If the newest snapshot is damaged, the controller does not start, even if an older one
//! exists, because the entries between the two may have been purged.

use super::types::TypeConfig;
use super::types::alias::LogId;
use bytes::{BufMut, Bytes, BytesMut};
use crc32c::crc32c;
use log::storage::{ReadFn, Storage, create_dir_durably, read_up_to};
use log::{Damage, LogError, StateFile};
use parking_lot::Mutex;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::snapshot;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const MAGIC: &[u8; 8] = b"SWSNAP01";
/// Magic (8 bytes), body length (8), crc32c of the body (4), crc32c of this head (4).
const HEAD_LEN: usize = 24;
const SUFFIX: &str = ".snapshot";
const TEMPORARY: &str = "writing.tmp";
/// File with the chain hashes of the batches before a snapshot.
const HASHES: &str = "hashes";

/// An encoded image: the chunks of `protocol::metadata::snapshot`, joined.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ImageBytes(pub(crate) Bytes);

impl ImageBytes {
    pub(crate) fn encode(image: &MetadataImage) -> Self {
        let mut out = BytesMut::new();
        snapshot::encode(image).iter().for_each(|chunk| out.extend_from_slice(chunk));
        Self(out.freeze())
    }

    pub(crate) fn decode(&self) -> Result<MetadataImage, snapshot::SnapshotError> {
        snapshot::decode([&self.0])
    }
}

/// An encoded image and the last entry and membership in it.
pub(crate) type Snapshot = openraft::type_config::alias::SnapshotOf<TypeConfig, ImageBytes>;

#[derive(Debug)]
pub(crate) struct SnapshotStore {
    storage: Arc<dyn Storage>,
    dir: PathBuf,
    current: Mutex<Option<Snapshot>>,
    /// Held while a snapshot is written: one may be built while another is installed.
    writing: Mutex<()>,
}

impl SnapshotStore {
    /// Opens the directory (created if missing) and verifies the newest snapshot.
    pub(crate) fn open(storage: Arc<dyn Storage>, dir: &Path) -> Result<Self, LogError> {
        create_dir_durably(&*storage, dir).map_err(io_error(dir, "create directory"))?;
        let store = Self { storage, dir: dir.to_owned(), current: Mutex::new(None), writing: Mutex::new(()) };
        let newest = store.names()?.pop();
        if let Some(name) = newest {
            *store.current.lock() = Some(store.read(&dir.join(&name), read_up_to)?);
            // The process that renamed the file may have died before it synced the directory. The name must be durable
            // before entries are purged on the strength of this snapshot.
            store.storage.sync_dir(dir).map_err(io_error(dir, "sync directory"))?;
            store.remove_others(&name)?;
        }
        Ok(store)
    }

    pub(crate) fn current(&self) -> Option<Snapshot> {
        self.current.lock().clone()
    }

    pub(crate) fn last_log_id(&self) -> Option<LogId> {
        self.current.lock().as_ref().and_then(|snapshot| snapshot.meta.last_log_id)
    }

    /// Stores a snapshot, durable on return. One that is not newer than the current one is ignored.
    pub(crate) fn store(&self, snapshot: Snapshot) -> Result<(), LogError> {
        let _one_writer = self.writing.lock();
        if self.current.lock().as_ref().is_some_and(|held| held.meta.last_log_id >= snapshot.meta.last_log_id) {
            return Ok(());
        }
        let name = name_of(snapshot.meta.last_log_id);
        let (path, temporary) = (self.dir.join(&name), self.dir.join(TEMPORARY));
        self.write(&temporary, &snapshot)?;
        self.storage.rename(&temporary, &path).map_err(io_error(&path, "rename"))?;
        self.storage.sync_dir(&self.dir).map_err(io_error(&self.dir, "sync directory"))?;
        *self.current.lock() = Some(snapshot);
        self.remove_others(&name)
    }

    /// Stores the chain hashes of the batches up to a snapshot that is about to be stored. After a restart, the
    /// controller needs them to compare its history with that of brokers that are behind.
    pub(crate) fn store_hashes(&self, hashes: &[u64]) -> Result<(), LogError> {
        self.hashes_file().store(&hashes.iter().flat_map(|hash| hash.to_le_bytes()).collect::<Vec<u8>>())
    }

    /// The hashes that were stored last. Empty if they cannot be read, which only means that less history can be
    /// compared.
    pub(crate) fn hashes(&self) -> Vec<u64> {
        let bytes = self.hashes_file().load().unwrap_or_else(|error| {
            tracing::warn!(%error, "the history before the snapshot cannot be read");
            None
        });
        let (hashes, _) = bytes.as_deref().unwrap_or_default().as_chunks::<8>();
        hashes.iter().map(|hash| u64::from_le_bytes(*hash)).collect()
    }

    fn hashes_file(&self) -> StateFile {
        StateFile::new(Arc::clone(&self.storage), self.dir.join(HASHES))
    }

    pub(crate) fn scrub(&self) -> Result<(), LogError> {
        self.scrub_with(read_up_to)
    }

    /// The same, past the page cache.
    pub(crate) fn scrub_disk(&self) -> Result<(), LogError> {
        self.scrub_with(|file, at, len| file.read_from_disk(at, len))
    }

    fn scrub_with(&self, read: ReadFn) -> Result<(), LogError> {
        let _no_writer = self.writing.lock();
        match self.last_log_id() {
            None => Ok(()),
            at => self.read(&self.dir.join(name_of(at)), read).map(drop),
        }
    }

    fn write(&self, temporary: &Path, snapshot: &Snapshot) -> Result<(), LogError> {
        match self.storage.remove(temporary) {
            Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(io_error(temporary, "remove")(e)),
            _ => {}
        }
        let bytes = framed(&body_of(snapshot));
        let file = self.storage.create(temporary).map_err(io_error(temporary, "create"))?;
        file.write_at(0, &bytes).map_err(io_error(temporary, "write"))?;
        file.sync().map_err(io_error(temporary, "sync"))
    }

    fn read(&self, path: &Path, read: ReadFn) -> Result<Snapshot, LogError> {
        let damaged = |position: u64, what: &str| LogError::from(Damage::new(path, position, what));
        let file = self.storage.open(path).map_err(io_error(path, "open"))?;
        let len = file.len().map_err(io_error(path, "length"))?;
        let whole = usize::try_from(len).map_err(|_| damaged(0, "larger than memory"))?;
        let bytes = Bytes::from(read(&*file, 0, whole).map_err(io_error(path, "read"))?);
        let head = bytes.get(..HEAD_LEN).ok_or_else(|| damaged(len, "ends within its head"))?;
        if &head[..8] != MAGIC || crc32c(&head[..20]).to_le_bytes() != head[20..24] {
            return Err(damaged(0, "head does not match its checksum"));
        }
        let body = bytes.slice(HEAD_LEN..);
        if head[8..16] != (body.len() as u64).to_le_bytes() {
            return Err(damaged(8, "length is not the one in the head"));
        }
        if head[16..20] != crc32c(&body).to_le_bytes() {
            return Err(damaged(HEAD_LEN as u64, "body does not match its checksum"));
        }
        let snapshot = split_body(&body).ok_or_else(|| damaged(HEAD_LEN as u64, "meta does not decode"))?;
        if path.file_name().and_then(|n| n.to_str()) != Some(&name_of(snapshot.meta.last_log_id)) {
            return Err(damaged(0, "is not the snapshot its name says"));
        }
        Ok(snapshot)
    }

    fn names(&self) -> Result<Vec<String>, LogError> {
        let entries = self.storage.list(&self.dir).map_err(io_error(&self.dir, "list"))?;
        Ok(entries.into_iter().map(|e| e.name).filter(|name| name.ends_with(SUFFIX)).collect())
    }

    fn remove_others(&self, keep: &str) -> Result<(), LogError> {
        for name in self.names()?.into_iter().filter(|name| name != keep) {
            let path = self.dir.join(name);
            self.storage.remove(&path).map_err(io_error(&path, "remove"))?;
        }
        Ok(())
    }
}

/// The body of a file: length of the metadata, the metadata, the image.
pub(super) fn body_of(snapshot: &Snapshot) -> Bytes {
    let meta = postcard::to_vec(&snapshot.meta).expect("snapshot meta holds only types that postcard can write");
    let mut body = BytesMut::with_capacity(4 + meta.len() + snapshot.snapshot.0.len());
    body.put_u32_le(u32::try_from(meta.len()).expect("a membership of a few voters is small"));
    body.extend_from_slice(&meta);
    body.extend_from_slice(&snapshot.snapshot.0);
    body.freeze()
}

/// A whole file: head and body.
pub(super) fn framed(body: &[u8]) -> Bytes {
    let mut bytes = BytesMut::with_capacity(HEAD_LEN + body.len());
    bytes.extend_from_slice(MAGIC);
    bytes.put_u64_le(body.len() as u64);
    bytes.put_u32_le(crc32c(body));
    let head_crc = crc32c(&bytes);
    bytes.put_u32_le(head_crc);
    bytes.extend_from_slice(body);
    bytes.freeze()
}

/// Reads what [`body_of`] wrote.
pub(super) fn split_body(body: &Bytes) -> Option<Snapshot> {
    let len = u32::from_le_bytes(body.get(..4)?.try_into().ok()?) as usize;
    let meta = postcard::from_bytes(body.get(4..4 + len)?).ok()?;
    Some(Snapshot { meta, snapshot: ImageBytes(body.slice(4 + len..)) })
}

/// File names sort by index. The term in the name is only for human readers.
pub(super) fn name_of(last: Option<LogId>) -> String {
    match last {
        Some(id) => format!("{:020}-{}{SUFFIX}", id.index, id.leader_id.term),
        None => format!("{:020}-empty{SUFFIX}", 0),
    }
}

/// Converts an I/O error. If disk space or file descriptors ran out, the call may be retried, because the previous
/// snapshot is still valid.
fn io_error(path: &Path, call: &'static str) -> impl FnOnce(io::Error) -> LogError {
    LogError::room(call, path, 0)
}
