//! The partitions of a broker's data directory: opening, setting aside and deleting them.
//!
//! Unlinking gigabytes takes seconds, so a partition is deleted in two steps: its directory moves to `removed/` at
//! once, and its files go later. No file is deleted before that move is durable, or a crash could bring back a
//! partition without some of its files. Any process may delete what is in `removed/` at any time.

use std::io;
use std::path::{Path, PathBuf};

use uuid::Uuid;

use super::{DataDir, PARTITIONS, REMOVED, STRAYS};
use crate::engine::Log;
use crate::engine::config::LogConfig;
use crate::engine::recovery::Recovery;
use crate::error::LogError;
use crate::segment::segment_base;
use crate::storage::{Shortage, create_dir_durably, if_exists, remove_tree};

/// Topic and partition of a directory name.
pub fn parse_partition(name: &str) -> Option<(Uuid, u32)> {
    let (topic, partition) = name.rsplit_once('-')?;
    let parsed = (topic.parse().ok()?, partition.parse().ok()?);
    // Only the canonical spelling, so that no two directories are the same partition.
    (format!("{}-{}", parsed.0, parsed.1) == name).then_some(parsed)
}

impl DataDir {
    /// Directory of a partition's log. Its name has the topic's id, because a topic's name may be used again.
    pub fn partition_dir(&self, topic: Uuid, partition: u32) -> PathBuf {
        self.root.join(PARTITIONS).join(format!("{topic}-{partition}"))
    }

    /// Partitions that have a directory, in order. Ignores other names.
    pub fn partitions(&self) -> Result<Vec<(Uuid, u32)>, LogError> {
        let dir = self.root.join(PARTITIONS);
        let entries = self.storage.list(&dir).map_err(LogError::read(&dir))?;
        Ok(entries.iter().filter(|e| e.is_dir).filter_map(|e| parse_partition(&e.name)).collect())
    }

    /// Opens a partition's log, which is empty if the partition has no directory. Syncs the `partitions` directory on
    /// this thread only if an earlier log of this partition was just removed.
    pub fn open_partition(&self, topic: Uuid, partition: u32, config: LogConfig) -> Result<(Log, Recovery), LogError> {
        self.open_partition_announcing(topic, partition, config, &|_| Ok(()))
    }

    /// Like `open_partition`, but uses [`Log::open_announcing`].
    pub fn open_partition_announcing(
        &self,
        topic: Uuid,
        partition: u32,
        config: LogConfig,
        announce: &dyn Fn(&Recovery) -> Result<(), LogError>,
    ) -> Result<(Log, Recovery), LogError> {
        let dir = self.partition_dir(topic, partition);
        if self.journal.awaits_release(&dir) {
            self.sync_partition_names()?;
        }
        let (mut log, recovery) = Log::open_announcing(self.storage.clone(), &dir, config, announce)?;
        log.share_spares(self.spares.clone());
        if self.covers_epochs() {
            log.cover_epochs();
        }
        Ok((log, recovery))
    }

    /// Syncs the `partitions` directory, and then releases the removed partitions from the flush journal. `DiskFull`
    /// means that no file descriptor was available, and the call can be retried.
    pub fn sync_partition_names(&self) -> Result<(), LogError> {
        let dir = self.root.join(PARTITIONS);
        let sync = || self.storage.try_sync_dir(&dir).map_err(LogError::opening("sync of directory", &dir));
        self.journal.release_removed(sync)
    }

    /// Moves a partition's directory to `strays/` durably and returns its new path. The log must be closed. Nothing is
    /// deleted.
    pub fn set_aside(&self, topic: Uuid, partition: u32) -> Result<PathBuf, LogError> {
        self.set_aside_as(topic, partition, &self.strays_dir(), &self.free_stray_name(topic, partition, "")?)
    }

    pub fn strays_dir(&self) -> PathBuf {
        self.root.join(STRAYS)
    }

    /// A name `TOPIC-PARTITION.NUMBER`, followed by `suffix`, that is free in `strays/`.
    pub fn free_stray_name(&self, topic: Uuid, partition: u32, suffix: &str) -> Result<String, LogError> {
        let taken = self.strays()?;
        let name = |n: u64| format!("{topic}-{partition}.{n}{suffix}");
        let free = (0..).find(|n| taken.iter().all(|path| !path.ends_with(name(*n))));
        Ok(name(free.expect("the numbers do not run out")))
    }

    /// Like [`DataDir::set_aside`], to a name that is free in the directory `aside`, which must exist.
    pub fn set_aside_as(&self, topic: Uuid, partition: u32, aside: &Path, name: &str) -> Result<PathBuf, LogError> {
        let (from, to) = (self.partition_dir(topic, partition), aside.join(name));
        self.journal.release(&from)?;
        self.storage.rename(&from, &to).map_err(LogError::room("rename", &from, 0))?;
        for dir in [aside, self.root.join(PARTITIONS).as_path()] {
            self.storage.sync_dir(dir).map_err(LogError::io("sync of directory", dir))?;
        }
        Ok(to)
    }

    /// Directories that were set aside, in order.
    pub fn strays(&self) -> Result<Vec<PathBuf>, LogError> {
        let dir = self.root.join(STRAYS);
        let entries = self.storage.list(&dir).map_err(LogError::read(&dir))?;
        Ok(entries.into_iter().map(|e| dir.join(e.name)).collect())
    }

    /// Deletes a directory that was set aside, on an operator's command.
    pub fn delete_stray(&self, stray: &Path) -> Result<(), LogError> {
        let inside = stray.parent() == Some(&*self.root.join(STRAYS)) && stray.file_name().is_some();
        if !inside {
            let source = io::Error::new(io::ErrorKind::InvalidInput, "not a directory that was set aside");
            return Err(LogError::Read { path: stray.to_owned(), source });
        }
        remove_tree(&*self.storage, stray).map_err(LogError::io("remove", stray))
    }

    /// Deletes a partition's directory on this thread. A missing one is fine. `DiskFull`: there was no file descriptor
    /// to list a directory; call it again.
    pub fn delete_partition(&self, topic: Uuid, partition: u32) -> Result<(), LogError> {
        let dir = self.partition_dir(topic, partition);
        self.journal.release(&dir)?;
        remove_tree(&*self.storage, &dir).map_err(LogError::opening("remove", &dir))
    }

    /// Moves a partition's directory to `removed/`, from where [`DataDir::delete_removed`] deletes it. Its log must be
    /// closed or discarded. A missing directory is fine. Durable after [`DataDir::sync_partition_names`]. If the disk
    /// has no room for the new name, the partition is deleted here and now.
    pub fn remove_partition(&self, topic: Uuid, partition: u32) -> Result<(), LogError> {
        let from = self.partition_dir(topic, partition);
        if !self.storage.exists(&from).map_err(LogError::read(&from))? {
            return Ok(());
        }
        match self.move_to_removed(&from, &format!("{topic}-{partition}")) {
            Err(error) if Shortage::of(&error).is_some() => {
                tracing::warn!(dir = %from.display(), "no room to move a removed partition: deleting it at once");
                return self.delete_partition(topic, partition);
            }
            other => other.map_err(LogError::io("rename", &from))?,
        }
        self.journal.release_later(&from);
        Ok(())
    }

    /// Moves the directory of a former log (see [`crate::Log::former`]) to `removed/`.
    pub fn remove_former(&self, topic: Uuid, partition: u32, former: &Path) -> Result<(), LogError> {
        let moved = self.move_to_removed(former, &format!("{topic}-{partition}"));
        moved.map_err(LogError::room("rename", former, 0))
    }

    fn move_to_removed(&self, from: &Path, name: &str) -> io::Result<()> {
        let removed = self.root.join(REMOVED);
        create_dir_durably(&*self.storage, &removed)?;
        // An earlier log of the same partition may still be there.
        let names = (0_u64..).map(|n| removed.join(format!("{name}.{n}")));
        let free = names.map(|to| self.storage.exists(&to).map(|taken| (!taken).then_some(to)));
        let to = free.filter_map(Result::transpose).next().expect("the numbers do not run out")?;
        self.storage.rename(from, &to)
    }

    /// Directories in `removed/`, in order.
    pub fn removed(&self) -> Result<Vec<PathBuf>, LogError> {
        let dir = self.root.join(REMOVED);
        let entries = if_exists(self.storage.list(&dir)).map_err(LogError::read(&dir))?;
        Ok(entries.into_iter().flatten().map(|e| dir.join(e.name)).collect())
    }

    /// Waits until the file system has committed the deletions so far. `unfinished` is the directory at which they have stopped.
    pub fn sync_removed(&self, unfinished: &Path) -> Result<(), LogError> {
        for dir in [unfinished, self.root.join(REMOVED).as_path()] {
            if_exists(self.storage.try_sync_dir(dir)).map_err(LogError::opening("sync of directory", dir))?;
        }
        Ok(())
    }

    /// Deletes one of the directories listed by [`DataDir::removed`], file by file for as long as `may_delete` allows the next one.
    /// Some segment files are kept as spares instead. Call [`DataDir::sync_partition_names`] after listing and before deleting.
    pub fn delete_removed(&self, removed: &Path, may_delete: &mut dyn FnMut(&Path) -> bool) -> Result<(), LogError> {
        assert_eq!(removed.parent(), Some(&*self.root.join(REMOVED)), "only removed partitions are deleted");
        self.delete_within(removed, removed, may_delete).map(drop)
    }

    /// Returns whether `dir` is gone.
    fn delete_within(
        &self,
        removed: &Path,
        dir: &Path,
        may_delete: &mut dyn FnMut(&Path) -> bool,
    ) -> Result<bool, LogError> {
        for entry in self.storage.list(dir).map_err(LogError::read(dir))? {
            let path = dir.join(&entry.name);
            let goes_on =
                if entry.is_dir { self.delete_within(removed, &path, may_delete)? } else { may_delete(&path) };
            if !goes_on {
                return Ok(false);
            }
            if dir == removed && segment_base(&entry.name, "log").is_some() && self.spares.keep(&path) {
                continue;
            }
            let gone = if entry.is_dir { self.storage.sync_dir(dir) } else { self.storage.remove(&path) };
            gone.map_err(LogError::io("remove", &path))?;
        }
        // Not synced: if a crash brings it back, the next process deletes it.
        self.storage.remove_dir(dir).map_err(LogError::io("remove", dir))?;
        Ok(true)
    }
}
