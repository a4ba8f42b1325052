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

use super::set_aside::{EARLIER_PREFIX, RENAMING, names};
use crate::limits::{DISK_FLOOR_BYTES, SMALL_COPY_BYTES, TAIL_COPY_STEP_BYTES};

/// Bytes copied at a time into a kept tail.
const COPY_BYTES: usize = 1 << 20;

/// Held from a copy's check of the free space until it has taken its share, so that no two copies count on the same bytes.
static RESERVING: Mutex<()> = Mutex::new(());

/// Copies the batches from `from` on into a file of their own, which `log dump` can read. It is durable on return.
pub fn keep_tail(log: &Log, data: &DataDir, at: TopicPartition, from: u64) -> Result<(), LogError> {
    let Some(tail) = Tail::of(log, at, from, tails_dir(data), "batches") else { return Ok(()) };
    tail.spare_earlier(log, data)?;
    TailCopy::create(tail, data)?.step(log, data, u64::MAX).map(drop)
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
pub(super) fn room(data: &DataDir) -> Result<u64, LogError> {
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
        tail.remove_unfinished(log, data)?;
        piece.reserve(log, data)
    }

    /// Removes what an attempt to copy this tail has left.
    pub(super) fn remove_unfinished(&self, log: &Log, data: &DataDir) -> Result<(), LogError> {
        self.spare_earlier(log, data)?;
        remove_copy(data, &self.path())
    }

    /// Frees the name, unless the file is an attempt to copy these very batches. Records that were set aside can return with another
    /// leader, and be compacted before they are lost again. They then have the same offsets and epoch, but the earlier file has more.
    fn spare_earlier(&self, log: &Log, data: &DataDir) -> Result<(), LogError> {
        let path = self.path();
        if !data.storage().exists(&path).map_err(LogError::room("look up", &path, 0))? {
            return Ok(());
        }
        let (mut next, mut position) = (self.offsets.start, 0_u64);
        loop {
            let ours = match next < self.offsets.end {
                true => log.read(next, COPY_BYTES, self.offsets.end, true)?,
                false => bytes::Bytes::from(vec![0; COPY_BYTES]),
            };
            if ours.is_empty() {
                next = self.offsets.end;
            } else if spare_if_different(data, &path, position, &ours)? {
                position += ours.len() as u64;
                next = if next < self.offsets.end { crate::partition::end_of(&ours).unwrap_or(u64::MAX) } else { next };
            } else {
                return Ok(());
            }
        }
    }

    /// Takes the space for the copy.
    fn reserve(&self, log: &Log, data: &DataDir) -> Result<TailCopy, LogError> {
        self.spare_earlier(log, data)?;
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

/// Renames the file at `path` if it has other bytes than `ours` at `position`, or cannot be read there. Zeros are what an unfinished
/// copy has not written yet. Returns whether the file is still in place, and covers that whole range.
pub(super) fn spare_if_different(data: &DataDir, path: &Path, position: u64, ours: &[u8]) -> Result<bool, LogError> {
    match data.storage().open(path).and_then(|file| file.read_new(position, ours.len())) {
        Ok(found) if found.iter().zip(ours).all(|(found, ours)| *found == 0 || found == ours) => {
            Ok(found.len() == ours.len())
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(false),
        Err(error) if Shortage::of(&error).is_some() => Err(LogError::room("open", path, 0)(error)),
        Ok(_) | Err(_) => {
            let _renaming = RENAMING.lock();
            rename_earlier(data, path).map(|()| false)
        }
    }
}

/// Gives the `.batches` file at `path`, if there is one, a free name in its directory. Durable on return.
pub(super) fn rename_earlier(data: &DataDir, path: &Path) -> Result<(), LogError> {
    let storage = data.storage();
    let exists = |path: &Path| storage.exists(path).map_err(LogError::room("look up", path, 0));
    let (mut to, mut number) = (path.to_owned(), 0_u64);
    while exists(&to)? {
        number += 1;
        to = path.with_extension(format!("{EARLIER_PREFIX}{number}.batches"));
    }
    let Some(dir) = path.parent().filter(|_| number > 0) else { return Ok(()) };
    storage.rename(path, &to).map_err(LogError::room("rename", path, 0))?;
    storage.sync_dir(dir).map_err(|e| failed("sync of directory", dir, e))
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

#[cfg(test)]
mod tests {
    use super::super::set_aside::{acknowledged, acknowledged_dir, dismiss, truncated};
    use super::*;
    use crate::tests::data_dir;
    use log::LogConfig;
    use log::storage::memory::{Call, Fault, MemStorage, Op};
    use protocol::ids::TopicId;

    /// Sets aside a log whose batches end at these offsets, and returns its bytes.
    fn set_aside(data: &DataDir, ends: &[u64]) -> Vec<u8> {
        let (mut log, _) =
            Log::open(Arc::new(MemStorage::new()), Path::new("/log"), LogConfig::default()).expect("an empty disk");
        for end in ends {
            log.append_gap(*end, 1).expect("there is room");
        }
        let at = TopicPartition { topic: TopicId(uuid::Uuid::nil()), partition: 0 };
        let tail = Tail::of(&log, at, 0, acknowledged_dir(data), "1.batches").expect("the log is not empty");
        assert_eq!(tail.copy_some(&mut None, &log, data).expect("a sound disk"), Some(0));
        log.read(0, COPY_BYTES, log.end_offset(), true).expect("a sound disk").to_vec()
    }

    /// The contents of the files in `dir`, longest first.
    fn files(data: &DataDir, dir: &Path) -> Vec<Vec<u8>> {
        let read = |name: &String| data.storage().open(&dir.join(name)).and_then(|file| file.read_new(0, COPY_BYTES));
        let names = names(data, dir.to_owned()).expect("a sound disk");
        let mut files: Vec<Vec<u8>> = names.iter().map(|name| read(name).expect("a sound disk")).collect();
        files.sort_by_key(|file| std::cmp::Reverse(file.len()));
        files
    }

    #[test]
    fn a_tail_that_is_lost_again_after_compaction_does_not_replace_its_earlier_copy() {
        let data = data_dir(&MemStorage::new());
        let whole = set_aside(&data, &[2, 4, 7]);
        set_aside(&data, &[2, 4, 7]);
        assert_eq!(files(&data, &acknowledged_dir(&data)).len(), 1, "a second attempt takes the same file");
        let compacted = set_aside(&data, &[4, 7]);
        assert_eq!(files(&data, &acknowledged_dir(&data)), [whole, compacted]);
    }

    #[test]
    fn the_copies_of_one_tail_count_once() {
        let data = data_dir(&MemStorage::new());
        for _ in 0..2 {
            set_aside(&data, &[2, 4, 7]);
            set_aside(&data, &[4, 7]);
            assert_eq!(acknowledged(&data).expect("a sound disk").values().sum::<u64>(), 7);
            dismiss(&data).expect("a sound disk");
        }
        let kept = names(&data, tails_dir(&data)).expect("a sound disk");
        assert_eq!((kept.len(), truncated(&kept).values().sum::<u64>()), (4, 7));
        for alone in kept {
            assert_eq!(truncated(&[alone]).values().sum::<u64>(), 7);
        }
    }

    #[test]
    fn an_earlier_copy_that_cannot_be_read_is_kept_and_does_not_stop_the_next() {
        let disk = MemStorage::new();
        let data = data_dir(&disk);
        let whole = set_aside(&data, &[2, 4, 7]);
        let bad_sector = || Fault::Fail(std::io::Error::other("a bad sector"));
        disk.set_hook(Some(Box::new(move |call: &Call<'_>| (call.op == Op::Read).then(bad_sector))));
        set_aside(&data, &[2, 4, 7]);
        disk.set_hook(None);
        assert_eq!(files(&data, &acknowledged_dir(&data)), [whole.clone(), whole]);
    }

    #[test]
    fn dismissing_a_tail_does_not_replace_an_earlier_one_with_its_name() {
        let data = data_dir(&MemStorage::new());
        let whole = set_aside(&data, &[2, 4, 7]);
        dismiss(&data).expect("a sound disk");
        let compacted = set_aside(&data, &[4, 7]);
        dismiss(&data).expect("a sound disk");
        assert_eq!(files(&data, &tails_dir(&data)), [whole, compacted]);
    }
}
