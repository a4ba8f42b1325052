//! Strays: partitions that the image does not place here, damaged logs, and log tails that an unclean election
//! overruled. They are deleted only on command.

use log::data_dir::DataDir;
use log::storage::create_dir_durably;
use log::{Log, LogError};
use protocol::ids::TopicPartition;
use std::path::{Path, PathBuf};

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
    let (mut next, end) = (from.max(log.start_offset()), log.end_offset());
    if next >= end {
        return Ok(());
    }
    let storage = data.storage();
    let failed =
        |op: &'static str, path: &Path, source: std::io::Error| LogError::Io { op, path: path.to_owned(), source };
    // The next attempt overwrites an unfinished copy.
    let room = |op: &'static str, path: &Path, wanted: usize, source: std::io::Error| {
        LogError::room(op, path, wanted as u64)(source)
    };
    create_dir_durably(&**storage, aside).map_err(|e| room("create directory", aside, 0, e))?;
    let path = aside.join(format!("{}-{}.{next}-{end}.{suffix}", at.topic, at.partition));
    let file = match storage.create(&path) {
        Err(e) if e.kind() == std::io::ErrorKind::AlreadyExists => storage.open(&path),
        other => other,
    }
    .map_err(|e| room("create", &path, 0, e))?;
    let mut copy = || {
        let mut position = 0;
        while next < end {
            let bytes = log.read(next, COPY_BYTES, end, true)?;
            let Some(reached) = crate::partition::end_of(&bytes) else { break };
            file.write_at(position, &bytes).map_err(|e| room("write", &path, bytes.len(), e))?;
            position += bytes.len() as u64;
            next = reached;
        }
        Ok(())
    };
    if let Err(error) = copy() {
        // Remove the partial copy, which would use up space on an already full disk.
        if matches!(error, LogError::DiskFull { .. }) {
            storage.remove(&path).map_err(|e| failed("remove", &path, e))?;
        }
        return Err(error);
    }
    file.sync().map_err(|e| failed("sync", &path, e))?;
    storage.sync_dir(aside).map_err(|e| failed("sync of directory", aside, e))
}

/// The directory of kept tails.
pub fn tails_dir(data: &DataDir) -> PathBuf {
    data.root().join("strays").join("tails")
}
