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

use super::set_aside::names;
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
    /// The file's name before and after the first offset.
    name: (String, String),
    /// Whether the log can be cut piece by piece, so that only the last records need to fit.
    pub(super) may_split: bool,
}

/// How much a copy may take without leaving less than producers need, which would stop the other partitions. A small copy may use
/// some of that, or a full disk could never get rid of the log.
fn room(data: &DataDir) -> Result<u64, LogError> {
    let free = data.free_space()?;
    Ok(free.saturating_sub(DISK_FLOOR_BYTES).max(SMALL_COPY_BYTES.min(free / 2)))
}

impl Tail {
    /// None if the log has no records from `from` on. The file is in the directory `aside`, and its name ends with `suffix`.
    pub(super) fn of(log: &Log, at: TopicPartition, from: u64, aside: PathBuf, suffix: &str) -> Option<Self> {
        let offsets = from.max(log.start_offset())..log.end_offset();
        let name = (format!("{}-{}.", at.topic, at.partition), format!("-{}.{suffix}", offsets.end));
        (!offsets.is_empty()).then_some(Self { offsets, aside, name, may_split: true })
    }

    pub(super) fn path(&self) -> PathBuf {
        self.aside.join(format!("{}{}{}", self.name.0, self.offsets.start, self.name.1))
    }

    /// Its records from this offset on. None unless those are some, but not all.
    pub(super) fn piece(&self, from: u64) -> Option<Self> {
        let is_inside = self.offsets.start < from && from < self.offsets.end;
        is_inside.then(|| Self { offsets: from..self.offsets.end, ..self.clone() })
    }

    /// A tail that is not large simply waits for room.
    pub(super) fn is_large(&self, log: &Log) -> Result<bool, LogError> {
        Ok(log.bytes_from(self.offsets.start)? > COPY_BYTES as u64)
    }

    /// Takes the next step of `copy`, which it begins if there is none. After the last one, returns the offset from which the records are
    /// kept durably.
    pub(super) fn copy_some(
        &self,
        copy: &mut Option<TailCopy>,
        log: &Log,
        data: &DataDir,
    ) -> Result<Option<u64>, LogError> {
        let mut begun = copy.take().map_or_else(|| self.begin(log, data), Ok)?;
        let kept_from = begun.step(log, data, TAIL_COPY_STEP_BYTES)?.then_some(begun.from);
        *copy = kept_from.is_none().then_some(begun);
        Ok(kept_from)
    }

    /// Begins to copy all of it, or else a piece that fits.
    fn begin(&self, log: &Log, data: &DataDir) -> Result<TailCopy, LogError> {
        if !self.may_split || !self.is_large(log)? {
            return self.reserve(log, data);
        }
        // A piece that a crash has interrupted comes first, or its records would be kept and counted twice.
        let piece_in =
            |name: &String| self.piece(name.strip_prefix(&self.name.0)?.strip_suffix(&self.name.1)?.parse().ok()?);
        let tail = names(data, self.aside.clone())?.iter().find_map(piece_in).unwrap_or_else(|| self.clone());
        let no_room = match tail.reserve(log, data) {
            Err(error) if error.shortage().is_some_and(Shortage::is_disk_space) => error,
            other => return other,
        };
        let room = room(data)?;
        let piece = if room < COPY_BYTES as u64 { None } else { tail.piece(log.offset_before_end(room / 2)?) };
        let piece = piece.ok_or(no_room)?;
        remove_copy(data, &tail.path())?;
        piece.reserve(log, data)
    }

    /// Takes the space for the copy.
    fn reserve(&self, log: &Log, data: &DataDir) -> Result<TailCopy, LogError> {
        let (bytes, path) = (log.bytes_from(self.offsets.start)?, self.path());
        // An unfinished copy has its space already.
        let held = match data.storage().open(&path).and_then(|file| file.len()) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => 0,
            held => held.map_err(LogError::room("open", &path, 0))?,
        };
        let wanted = bytes.saturating_sub(held);
        let _reserving = RESERVING.lock();
        if wanted > room(data)? {
            return Err(LogError::DiskFull { shortage: Shortage::Space, path: data.root().to_owned(), wanted });
        }
        let mut copy = TailCopy::create(self.clone(), data)?;
        (copy.held, copy.is_preallocated) = (held, bytes > COPY_BYTES as u64);
        let taken = match copy.is_preallocated {
            true => copy.file.preallocate(bytes).map_err(LogError::room("preallocation", &path, wanted)),
            false => copy.write(log, u64::MAX),
        };
        copy.remove_after(taken, data).map(|()| copy)
    }
}

/// The file may be missing: it was never begun, or an operator has dismissed it.
pub(super) fn remove_copy(data: &DataDir, path: &Path) -> Result<(), LogError> {
    match data.storage().remove(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        other => other.map_err(|e| failed("remove", path, e)),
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
    from: u64,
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
        let (path, Tail { offsets: left, aside, .. }, storage) = (tail.path(), tail, data.storage());
        create_dir_durably(&**storage, &aside).map_err(LogError::room("create directory", &aside, 0))?;
        let file = match storage.create(&path) {
            Err(e) if e.kind() == std::io::ErrorKind::AlreadyExists => storage.open(&path),
            other => other,
        }
        .map_err(LogError::room("create", &path, 0))?;
        Ok(Self { file, aside, path, from: left.start, left, position: 0, held: 0, is_preallocated: false })
    }

    /// Removes a partial copy that will not be finished, and would only use up space. The log still has the records.
    pub(super) fn remove(&self, data: &DataDir) -> Result<(), LogError> {
        remove_copy(data, &self.path)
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
