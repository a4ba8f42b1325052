//! Small durable records: a vote, a node's identity, the state of a log.
//!
//! A new record is written to another file, synced, and renamed over the old one, so the file is always one complete
//! record and anything else is damage. There is no older version to fall back to: an older vote could become a second
//! vote in the same term.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::{Damage, LogError};
use crate::limits::{FORMAT_VERSION, MAX_STATE_FILE_BYTES};
use crate::storage::{ReadFn, Storage, if_exists, read_up_to, remove_if_exists};

const MAGIC: [u8; 8] = *b"SEAWSTAT";
/// Magic, version, payload length, checksum.
const PREFIX_BYTES: usize = 8 + 4 + 4 + 4;

/// A durable record in a file. Its directory must exist.
#[derive(Debug, Clone)]
pub struct StateFile {
    storage: Arc<dyn Storage>,
    path: PathBuf,
}

fn checksum(version: u32, payload: &[u8]) -> u32 {
    let head = [version.to_le_bytes(), (payload.len() as u32).to_le_bytes()].concat();
    crc32c::crc32c_append(crc32c::crc32c(&head), payload)
}

fn decode(bytes: &[u8]) -> Result<&[u8], (u64, String)> {
    let word = |at: usize| u32::from_le_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]]);
    if bytes.len() < PREFIX_BYTES {
        return Err((bytes.len() as u64, format!("state record of {} bytes is cut off", bytes.len())));
    }
    if bytes[..8] != MAGIC {
        return Err((0, "no state record begins here".into()));
    }
    let (version, len, stored) = (word(8), word(12), word(16));
    if version != FORMAT_VERSION {
        return Err((8, format!("state record has format version {version}, this build reads {FORMAT_VERSION}")));
    }
    let payload = &bytes[PREFIX_BYTES..];
    if payload.len() as u64 != u64::from(len) {
        return Err((12, format!("state record announces {len} bytes and has {}", payload.len())));
    }
    let computed = checksum(version, payload);
    if stored != computed {
        return Err((16, format!("state record checksum is {stored:#010x}, its bytes give {computed:#010x}")));
    }
    Ok(payload)
}

impl StateFile {
    /// The record at `path`, which need not exist.
    pub fn new(storage: Arc<dyn Storage>, path: impl Into<PathBuf>) -> StateFile {
        StateFile { storage, path: path.into() }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Where a new record is written. A file left there by an earlier process is ignored.
    fn temporary(&self) -> PathBuf {
        let mut name = self.path.clone().into_os_string();
        name.push(".tmp");
        name.into()
    }

    /// The record, durable on return; `None` if none was stored.
    pub fn load(&self) -> Result<Option<Vec<u8>>, LogError> {
        let found = self.read()?;
        if found.is_some() {
            self.sync_parent()?;
        }
        Ok(found)
    }

    /// Like [`StateFile::load`], but does not sync the directory, so an older record may reappear after a power failure.
    /// For callers that sync the directory themselves before they act on the record.
    pub fn read(&self) -> Result<Option<Vec<u8>>, LogError> {
        self.read_with(read_up_to)
    }

    /// Checks that the disk has an intact record, if there is one, whatever the page cache has.
    pub fn scrub_disk(&self) -> Result<(), LogError> {
        self.read_with(|file, at, len| file.read_from_disk(at, len)).map(drop)
    }

    fn read_with(&self, read: ReadFn) -> Result<Option<Vec<u8>>, LogError> {
        let found = if_exists(self.storage.open(&self.path)).map_err(LogError::read(&self.path))?;
        let Some(file) = found else { return Ok(None) };
        let len = file.len().map_err(LogError::read(&self.path))?;
        if len > MAX_STATE_FILE_BYTES {
            let what = format!("state record of {len} bytes exceeds the limit of {MAX_STATE_FILE_BYTES}");
            return Err(Damage::new(&self.path, MAX_STATE_FILE_BYTES, what).into());
        }
        let bytes = read(&*file, 0, len as usize).map_err(LogError::read(&self.path))?;
        match decode(&bytes) {
            Ok(payload) => Ok(Some(payload.to_vec())),
            Err((position, what)) => Err(Damage::new(&self.path, position, what).into()),
        }
    }

    /// As [`StateFile::load`], decoded.
    pub(crate) fn load_value<T: DeserializeOwned>(&self) -> Result<Option<T>, LogError> {
        self.load()?.map(|bytes| self.decode(&bytes)).transpose()
    }

    pub(crate) fn decode<T: DeserializeOwned>(&self, record: &[u8]) -> Result<T, LogError> {
        let value = postcard::from_bytes(record);
        value.map_err(|e| Damage::new(&self.path, 0, format!("record does not decode: {e:?}")).into())
    }

    /// As [`StateFile::store`], encoded.
    pub(crate) fn store_value(&self, value: &impl Serialize) -> Result<(), LogError> {
        self.store(&postcard::to_vec(value).expect("plain records always serialise"))
    }

    /// Replaces the record, durably. After `DiskFull` the old record is still there. After any other error the caller
    /// must stop: the file has the old record or the new one.
    pub fn store(&self, payload: &[u8]) -> Result<(), LogError> {
        let len = PREFIX_BYTES as u64 + payload.len() as u64;
        assert!(len <= MAX_STATE_FILE_BYTES, "state records are small; {len} bytes would be unreadable");
        let mut bytes = Vec::with_capacity(len as usize);
        bytes.extend_from_slice(&MAGIC);
        bytes.extend_from_slice(&FORMAT_VERSION.to_le_bytes());
        bytes.extend_from_slice(&(payload.len() as u32).to_le_bytes());
        bytes.extend_from_slice(&checksum(FORMAT_VERSION, payload).to_le_bytes());
        bytes.extend_from_slice(payload);
        let temporary = self.temporary();
        remove_if_exists(&*self.storage, &temporary).map_err(LogError::io("remove", &temporary))?;
        let file = self.storage.create(&temporary).map_err(LogError::room("create", &temporary, len))?;
        file.write_at(0, &bytes).map_err(LogError::room("write", &temporary, len))?;
        file.sync().map_err(LogError::io("sync", &temporary))?;
        self.storage.rename(&temporary, &self.path).map_err(LogError::room("rename", &self.path, 0))?;
        self.sync_parent()
    }

    /// Removes the record durably. A missing one is fine.
    pub fn delete(&self) -> Result<(), LogError> {
        remove_if_exists(&*self.storage, &self.path).map_err(LogError::io("remove", &self.path))?;
        // Sync even if the file was missing: the previous process may have removed it and crashed before this sync.
        self.sync_parent()
    }

    fn sync_parent(&self) -> Result<(), LogError> {
        let parent = self.path.parent().expect("state files are made from a directory and a name");
        self.storage.sync_dir(parent).map_err(LogError::io("sync of directory", parent))
    }
}
