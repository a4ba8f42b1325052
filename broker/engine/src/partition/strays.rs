//! Strays: partitions that the image does not place here, damaged logs, and log tails that a new leader lacked
//! or a rewind removed. They are deleted only on command.

use log::data_dir::DataDir;
use log::storage::{Shortage, StorageFile, create_dir_durably};
use log::{Log, LogError};
use parking_lot::Mutex;
use protocol::ids::TopicPartition;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::limits::{DISK_FLOOR_BYTES, SMALL_COPY_BYTES, TAIL_COPY_STEP_BYTES};

/// Bytes copied at a time into a kept tail.
const COPY_BYTES: usize = 1 << 20;

/// Held from a copy's check of the free space until it has taken its share, so that no two copies count on the same bytes.
static RESERVING: Mutex<()> = Mutex::new(());

/// Copies the batches from `from` on into a file of their own, which `log dump` can read. It is durable on return.
pub fn keep_tail(log: &Log, data: &DataDir, at: TopicPartition, from: u64) -> Result<(), LogError> {
    match Tail::of(log, at, from, tails_dir(data), "batches") {
        Some(tail) => TailCopy::create(tail, data)?.step(log, data, u64::MAX).map(drop),
        None => Ok(()),
    }
}

/// The last records of a log, and the file in which they are to be kept.
#[derive(Debug, Clone)]
pub(super) struct Tail {
    pub(super) offsets: Range<u64>,
    aside: PathBuf,
    pub(super) path: PathBuf,
}

impl Tail {
    /// None if the log has no records from `from` on. The file is in the directory `aside`, and its name ends with `suffix`.
    pub(super) fn of(log: &Log, at: TopicPartition, from: u64, aside: PathBuf, suffix: &str) -> Option<Self> {
        let offsets = from.max(log.start_offset())..log.end_offset();
        let path = aside.join(format!("{}-{}.{}-{}.{suffix}", at.topic, at.partition, offsets.start, offsets.end));
        (!offsets.is_empty()).then_some(Self { offsets, aside, path })
    }

    /// Takes the next step of `copy`, which it begins if there is none. True: all of it is kept durably.
    pub(super) fn copy_some(&self, copy: &mut Option<TailCopy>, log: &Log, data: &DataDir) -> Result<bool, LogError> {
        let mut begun = copy.take().map_or_else(|| self.reserve(log, data), Ok)?;
        let is_complete = begun.step(log, data, TAIL_COPY_STEP_BYTES)?;
        *copy = (!is_complete).then_some(begun);
        Ok(is_complete)
    }

    /// Takes the space for the copy, unless that would leave less than producers need, and so stop the other partitions. A small copy
    /// may use some of that, or a full disk could never get rid of the log.
    fn reserve(&self, log: &Log, data: &DataDir) -> Result<TailCopy, LogError> {
        let bytes = log.bytes_from(self.offsets.start)?;
        // An unfinished copy has its space already.
        let held = match data.storage().open(&self.path).and_then(|file| file.len()) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => 0,
            held => held.map_err(LogError::room("open", &self.path, 0))?,
        };
        let wanted = bytes.saturating_sub(held);
        let _reserving = RESERVING.lock();
        let free = data.free_space()?;
        if wanted > free.saturating_sub(DISK_FLOOR_BYTES).max(SMALL_COPY_BYTES.min(free / 2)) {
            return Err(LogError::DiskFull { shortage: Shortage::Space, path: data.root().to_owned(), wanted });
        }
        let mut copy = TailCopy::create(self.clone(), data)?;
        (copy.held, copy.is_preallocated) = (held, bytes > COPY_BYTES as u64);
        let taken = match copy.is_preallocated {
            true => copy.file.preallocate(bytes).map_err(LogError::room("preallocation", &self.path, wanted)),
            false => copy.write(log, u64::MAX),
        };
        copy.remove_after(taken, data).map(|()| copy)
    }
}

fn failed(op: &'static str, path: &Path, source: std::io::Error) -> LogError {
    LogError::Io { op, path: path.to_owned(), source }
}

/// The copy of a tail, which can be made in steps as long as the log does not change.
#[derive(Debug)]
pub(super) struct TailCopy {
    file: Arc<dyn StorageFile>,
    aside: PathBuf,
    path: PathBuf,
    /// The offsets that are left to copy.
    left: Range<u64>,
    position: u64,
    /// The length that an earlier attempt has left, which may have been complete.
    held: u64,
    is_preallocated: bool,
}

impl TailCopy {
    /// The copy overwrites an unfinished one.
    fn create(tail: Tail, data: &DataDir) -> Result<Self, LogError> {
        let (Tail { offsets: left, aside, path }, storage) = (tail, data.storage());
        create_dir_durably(&**storage, &aside).map_err(LogError::room("create directory", &aside, 0))?;
        let file = match storage.create(&path) {
            Err(e) if e.kind() == std::io::ErrorKind::AlreadyExists => storage.open(&path),
            other => other,
        }
        .map_err(LogError::room("create", &path, 0))?;
        Ok(Self { file, aside, path, left, position: 0, held: 0, is_preallocated: false })
    }

    /// Removes a partial copy that will not be finished, and would only use up space. The log still has the records.
    pub(super) fn remove(&self, data: &DataDir) -> Result<(), LogError> {
        match data.storage().remove(&self.path) {
            // An operator has dismissed it.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
            other => other.map_err(|e| failed("remove", &self.path, e)),
        }
    }

    fn remove_after(&self, outcome: Result<(), LogError>, data: &DataDir) -> Result<(), LogError> {
        if matches!(outcome, Err(LogError::DiskFull { .. })) {
            self.remove(data)?;
        }
        outcome
    }

    /// Copies and syncs about `most` bytes. True: the copy is complete and durable. After an error it has to begin again.
    fn step(&mut self, log: &Log, data: &DataDir, most: u64) -> Result<bool, LogError> {
        let (storage, written) = (data.storage(), self.write(log, most));
        // Damage ends the copy for good. Its name goes on reporting the tail.
        if self.is_preallocated && (self.left.is_empty() || matches!(written, Err(LogError::Damaged(_)))) {
            let len = if self.left.is_empty() { self.position } else { self.position.max(self.held) };
            self.file.set_len(len).map_err(LogError::room("cut", &self.path, 0))?;
        }
        self.remove_after(written, data)?;
        self.file.sync().map_err(|e| failed("sync", &self.path, e))?;
        if !self.left.is_empty() {
            return Ok(false);
        }
        storage.sync_dir(&self.aside).map_err(|e| failed("sync of directory", &self.aside, e))?;
        Ok(true)
    }

    fn write(&mut self, log: &Log, most: u64) -> Result<(), LogError> {
        let limit = self.position.saturating_add(most);
        while !self.left.is_empty() && self.position < limit {
            let bytes = log.read(self.left.start, COPY_BYTES, self.left.end, true)?;
            let length = bytes.len() as u64;
            self.file.write_at(self.position, &bytes).map_err(LogError::room("write", &self.path, length))?;
            self.position += length;
            self.left.start = crate::partition::end_of(&bytes).unwrap_or(self.left.end);
        }
        Ok(())
    }
}

/// The directory of kept tails.
pub fn tails_dir(data: &DataDir) -> PathBuf {
    data.strays_dir().join("tails")
}
