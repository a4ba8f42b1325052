//! Checkpoints of high watermarks, for a faster start. Without one, committed records stay hidden until the ISR has
//! reported its positions. A checkpoint is only a hint: it is used only if the log contains the record that it names.
//! The database (sled) may lose keys or panic after a flipped bit, so it is deleted at any sign of damage.

use log::storage::reserve::Reserve;
use log::storage::{Shortage, if_exists};
use protocol::ids::{LeaderEpoch, TopicPartition};
use std::collections::BTreeMap;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use tokio::sync::mpsc::{Sender, channel};
use transport::machine::{SpawnError, Worker};

use crate::limits;
use broker_replica::Checkpoint;

/// Where high watermarks are remembered between runs.
pub trait Checkpoints: Send + Sync {
    /// A remembered value: the last one, or an earlier one if that was lost.
    fn recall(&self, at: TopicPartition) -> Option<Checkpoint>;
    /// Remembers values. Failing is allowed and silent: the next start is slower.
    fn remember(&self, values: &[(TopicPartition, Checkpoint)]);
    /// Removes the values of partitions whose logs were deleted. That may fail too.
    fn forget(&self, _gone: &[TopicPartition]) {}
}

/// Remembers nothing. For tests, simulations, and disks on which sled cannot be opened.
#[derive(Debug, Default, Clone, Copy)]
pub struct NoCheckpoints;

impl Checkpoints for NoCheckpoints {
    fn recall(&self, _: TopicPartition) -> Option<Checkpoint> {
        None
    }
    fn remember(&self, _: &[(TopicPartition, Checkpoint)]) {}
}

/// Checkpoints in a sled database below the data directory.
#[derive(Debug)]
pub struct SledCheckpoints {
    tree: sled::Db,
}

/// Bytes of a stored value: offset, epoch, and their check.
const VALUE_BYTES: usize = 16;

/// Bytes of them that the check covers.
const CHECKED_BYTES: usize = 12;

fn key(at: TopicPartition) -> [u8; 20] {
    let mut key = [0; 20];
    key[..16].copy_from_slice(at.topic.0.as_bytes());
    key[16..].copy_from_slice(&at.partition.to_be_bytes());
    key
}

/// Covers the key too, so that a value under a wrong key is detected.
fn check(key: &[u8], checked: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(key), checked)
}

fn encode(key: &[u8], checkpoint: Checkpoint) -> [u8; VALUE_BYTES] {
    let mut value = [0; VALUE_BYTES];
    value[..8].copy_from_slice(&checkpoint.high_watermark.to_be_bytes());
    value[8..CHECKED_BYTES].copy_from_slice(&checkpoint.epoch.0.to_be_bytes());
    let check = check(key, &value[..CHECKED_BYTES]);
    value[CHECKED_BYTES..].copy_from_slice(&check.to_be_bytes());
    value
}

impl SledCheckpoints {
    /// Opens the database at `path`, or replaces it with a new one. None if that fails too.
    pub fn open(path: &Path) -> Option<Self> {
        Self::read(path).ok().or_else(|| Self::replace(path))
    }

    /// Like [`Self::open`], but fails rather than give the values up for lack of room, which even reading them needs. After a power
    /// failure they may be the only sign that a log has lost its last write.
    pub fn open_keeping(path: &Path, reserve: &Reserve) -> io::Result<Option<Self>> {
        Self::keeping(path, reserve, Self::read)
    }

    fn keeping(path: &Path, reserve: &Reserve, read: impl Fn(&Path) -> io::Result<Self>) -> io::Result<Option<Self>> {
        // What follows a shortage may be its effect, and shows no damage.
        let mut was_short = false;
        match reserve.with_space(|| read(path).inspect_err(|error| was_short |= Shortage::of(error).is_some())) {
            Err(_) if !was_short => Ok(Self::replace(path)),
            other => other.map(Some),
        }
    }

    fn replace(path: &Path) -> Option<Self> {
        tracing::warn!(path = %path.display(), "checkpoints cannot be read and begin anew; this start takes longer");
        std::fs::remove_dir_all(path).ok();
        Self::read(path).ok()
    }

    fn read(path: &Path) -> io::Result<Self> {
        remove_unfinished_snapshots(path)?;
        let damaged = || io::Error::from(io::ErrorKind::InvalidData);
        let opened = catch_unwind(AssertUnwindSafe(|| -> io::Result<Self> {
            let tree = sled::Config::new().path(path).cache_capacity(CACHE_BYTES).flush_every_ms(None).open()?;
            // Read every entry, so that damage is found now and not half way through a start.
            for entry in tree.iter() {
                let (key, value) = entry?;
                decode(&key, &value).ok_or_else(damaged)?;
            }
            Ok(Self { tree })
        }));
        opened.unwrap_or_else(|_| Err(damaged()))
    }
}

/// The database writes a snapshot when it is opened. If that fails, it would take the remains for damage the next time.
fn remove_unfinished_snapshots(dir: &Path) -> io::Result<()> {
    for entry in if_exists(std::fs::read_dir(dir))?.into_iter().flatten() {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "generating") {
            std::fs::remove_file(path)?;
        }
    }
    Ok(())
}

/// Memory that sled may use for its pages, bytes: a million partitions' checkpoints need no more.
const CACHE_BYTES: u64 = 16 << 20;

fn decode(key: &[u8], value: &[u8]) -> Option<Checkpoint> {
    let value: &[u8; VALUE_BYTES] = value.try_into().ok()?;
    let high_watermark = u64::from_be_bytes(value[..8].try_into().ok()?);
    let epoch = LeaderEpoch(u32::from_be_bytes(value[8..CHECKED_BYTES].try_into().ok()?));
    let stored = u32::from_be_bytes(value[CHECKED_BYTES..].try_into().ok()?);
    (stored == check(key, &value[..CHECKED_BYTES])).then_some(Checkpoint { high_watermark, epoch })
}

impl Checkpoints for SledCheckpoints {
    fn recall(&self, at: TopicPartition) -> Option<Checkpoint> {
        let key = key(at);
        let value = catch_unwind(AssertUnwindSafe(|| self.tree.get(key).ok().flatten())).ok().flatten()?;
        decode(&key, &value)
    }

    fn remember(&self, values: &[(TopicPartition, Checkpoint)]) {
        let written = catch_unwind(AssertUnwindSafe(|| {
            for (at, checkpoint) in values {
                let key = key(*at);
                self.tree.insert(key, &encode(&key, *checkpoint))?;
            }
            self.tree.flush().map(drop)
        }));
        if !matches!(written, Ok(Ok(()))) {
            tracing::warn!("checkpoints were not written; the next start is slower");
        }
    }

    fn forget(&self, gone: &[TopicPartition]) {
        let removed = catch_unwind(AssertUnwindSafe(|| {
            for at in gone {
                self.tree.remove(key(*at))?;
            }
            self.tree.flush().map(drop)
        }));
        if !matches!(removed, Ok(Ok(()))) {
            tracing::warn!("the checkpoints of deleted replicas were not removed");
        }
    }
}

/// The newest checkpoint of each partition that has changed. None: its log was deleted.
pub(crate) type Changes = BTreeMap<TopicPartition, Option<Checkpoint>>;

/// Writes checkpoints on a thread of its own, so that no shard waits for files. If its queue is full they are dropped.
#[derive(Debug, Clone)]
pub struct CheckpointWriter {
    queue: Sender<Changes>,
}

impl CheckpointWriter {
    /// Starts the thread; it ends when every clone is dropped and the queue is empty.
    pub fn start(checkpoints: Box<dyn Checkpoints>) -> Result<(Self, Worker), SpawnError> {
        let (queue, mut waiting) = channel::<Changes>(limits::CHECKPOINT_QUEUE);
        let work = async move {
            while let Some(changes) = waiting.recv().await {
                let values: Vec<_> = changes.iter().filter_map(|(at, value)| Some((*at, (*value)?))).collect();
                checkpoints.remember(&values);
                let gone: Vec<_> = changes.iter().filter(|(_, value)| value.is_none()).map(|(at, _)| *at).collect();
                if !gone.is_empty() {
                    checkpoints.forget(&gone);
                }
            }
        };
        let thread = Worker::start("checkpoints", move || Ok::<_, SpawnError>(work))?;
        Ok((Self { queue }, thread))
    }

    pub(crate) fn write(&self, changes: Changes) {
        if !changes.is_empty() {
            self.queue.try_send(changes).ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::ids::TopicId;
    use std::path::PathBuf;

    fn at(n: u32) -> TopicPartition {
        TopicPartition { topic: TopicId(uuid::Uuid::from_u128(u128::from(n))), partition: n }
    }

    fn value(n: u32) -> Checkpoint {
        Checkpoint { high_watermark: u64::from(n) * 7, epoch: LeaderEpoch(n / 3) }
    }

    fn filled(path: &Path) {
        let checkpoints = SledCheckpoints::open(path).expect("a new directory opens");
        checkpoints.remember(&(0..50).map(|n| (at(n), value(n))).collect::<Vec<_>>());
    }

    #[test]
    fn values_come_back_after_a_restart() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        filled(dir.path());
        let checkpoints = SledCheckpoints::open(dir.path()).expect("opens again");
        assert!((0..50).all(|n| checkpoints.recall(at(n)) == Some(value(n))));
        assert_eq!(checkpoints.recall(at(99)), None);
    }

    #[test]
    fn a_start_without_room_uses_the_reserve_or_fails_and_keeps_the_values() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        filled(dir.path());
        let reserve = Reserve::new(std::sync::Arc::new(log::storage::memory::MemStorage::new()), "/reserve".into(), 1);
        let full = |path: &Path| -> io::Result<SledCheckpoints> {
            std::fs::write(path.join("snap.00000000FFFFFFFF.generating"), [])?;
            Err(io::ErrorKind::StorageFull.into())
        };
        SledCheckpoints::keeping(dir.path(), &reserve, full).expect_err("there is no reserve");
        reserve.hold().expect("room is there");
        let read = |path: &Path| if reserve.is_held() { full(path) } else { SledCheckpoints::read(path) };
        let opened = SledCheckpoints::keeping(dir.path(), &reserve, read).expect("the reserve makes room");
        assert_eq!(opened.and_then(|opened| opened.recall(at(7))), Some(value(7)));
    }

    #[test]
    fn a_damaged_file_gives_no_wrong_value_and_does_not_prevent_a_start() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        for step in 0..24usize {
            let path = dir.path().join(step.to_string());
            filled(&path);
            for entry in walk(&path) {
                let mut bytes = std::fs::read(&entry).expect("sled's file reads");
                let length = bytes.len();
                for spot in (step * 13..length).step_by(997) {
                    bytes[spot] ^= 1 << (step % 8);
                }
                std::fs::write(&entry, bytes).expect("sled's file writes");
            }
            if let Some(checkpoints) = SledCheckpoints::open(&path) {
                for n in 0..50 {
                    let read = checkpoints.recall(at(n));
                    assert!(read.is_none_or(|read| read == value(n)), "partition {n} reads {read:?}");
                }
            }
        }
    }

    fn walk(path: &Path) -> Vec<PathBuf> {
        let mut files = Vec::new();
        for entry in std::fs::read_dir(path).expect("lists").flatten() {
            if entry.path().is_dir() { files.extend(walk(&entry.path())) } else { files.push(entry.path()) }
        }
        files
    }
}
