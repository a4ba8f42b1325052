//! Strays: partitions that the image does not place here, damaged logs, and log tails that a new leader lacked
//! or a rewind removed. They are deleted only on command.

use log::data_dir::DataDir;
use log::storage::{StorageFile, create_dir_durably};
use log::{Log, LogError};
use protocol::ids::TopicPartition;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Bytes copied at a time into a kept tail.
const COPY_BYTES: usize = 1 << 20;

/// Copies the batches from `from` on into a file of their own, which `log dump` can read. It is durable on return.
pub fn keep_tail(log: &Log, data: &DataDir, at: TopicPartition, from: u64) -> Result<(), LogError> {
    keep_tail_in(&tails_dir(data), "batches", log, data, at, from)
}

/// Like [`keep_tail`], into the directory `aside`, under a name that ends with `suffix`.
pub(super) fn keep_tail_in(
    aside: &Path,
    suffix: &str,
    log: &Log,
    data: &DataDir,
    at: TopicPartition,
    from: u64,
) -> Result<(), LogError> {
    match TailCopy::begin(aside, suffix, log, data, at, from)? {
        Some(mut copy) => copy.step(log, data, u64::MAX).map(drop),
        None => Ok(()),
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
}

impl TailCopy {
    /// None if the log has no records from `from` on. The copy overwrites an unfinished one.
    pub(super) fn begin(
        aside: &Path,
        suffix: &str,
        log: &Log,
        data: &DataDir,
        at: TopicPartition,
        from: u64,
    ) -> Result<Option<Self>, LogError> {
        let left = from.max(log.start_offset())..log.end_offset();
        if left.is_empty() {
            return Ok(None);
        }
        let storage = data.storage();
        create_dir_durably(&**storage, aside).map_err(LogError::room("create directory", aside, 0))?;
        let path = aside.join(format!("{}-{}.{}-{}.{suffix}", at.topic, at.partition, left.start, left.end));
        let file = match storage.create(&path) {
            Err(e) if e.kind() == std::io::ErrorKind::AlreadyExists => storage.open(&path),
            other => other,
        }
        .map_err(LogError::room("create", &path, 0))?;
        Ok(Some(Self { file, aside: aside.to_owned(), path, left, position: 0 }))
    }

    /// Copies and syncs about `most` bytes. True: the copy is complete and durable. After an error it has to begin again.
    pub(super) fn step(&mut self, log: &Log, data: &DataDir, most: u64) -> Result<bool, LogError> {
        let storage = data.storage();
        if let Err(error) = self.write(log, most) {
            // Remove the partial copy, which would use up space on an already full disk.
            if matches!(error, LogError::DiskFull { .. }) {
                storage.remove(&self.path).map_err(|e| failed("remove", &self.path, e))?;
            }
            return Err(error);
        }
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
    data.root().join("strays").join("tails")
}
