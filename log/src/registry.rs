//! Which partitions ever had data in this directory, and under which flush policy.
//!
//! A partition's directory is created with its first record. A missing directory therefore means either that the
//! partition is empty or that all its data is lost, and only a record kept elsewhere can tell which. Every event is
//! made durable before anything relies on it, and so is an end mark behind it. Otherwise damage to the last events would look like a
//! write that a power failure has cut short.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use protocol::batch::{self, BatchBuilder, BatchError, Compression, Limits};
use protocol::metadata::configs::FlushPolicy;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::engine::Log;
use crate::engine::config::{LogConfig, Verify};
use crate::engine::flush::{FlushJob, Flushed};
use crate::engine::recovery::Recovery;
use crate::error::{Damage, LogError};
use crate::limits::{REGISTRY_BATCH_EVENTS, REGISTRY_COMPACTION_EVENTS};
use crate::state_file::StateFile;
use crate::storage::{Storage, remove_tree};

/// A partition, with the id of its topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PartitionKey {
    /// Topic id.
    pub topic: Uuid,
    pub partition: u32,
}

/// Something that happened to a partition's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Event {
    /// Its directory exists, or is about to be created.
    DirCreated,
    /// This flush policy applies from now on. If it is `Sync`, all earlier records have been synced.
    PolicySaved(FlushPolicy),
    /// Its data were deleted, because the metadata says so.
    Removed,
    /// Its data were set aside.
    SetAside,
}

/// What is known about a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Entry {
    /// There may be data. If the directory is missing, they are lost.
    pub dir_created: bool,
    /// The policy that applies.
    pub policy: Option<FlushPolicy>,
    /// Its data were set aside.
    pub set_aside: bool,
}

#[derive(Debug, Serialize, Deserialize)]
enum RegistryEvent {
    /// The first event of every registry log, so that an empty log can be recognised as damage.
    Begin,
    Partition(PartitionKey, Event),
}

/// The registry of one data directory.
#[derive(Debug)]
pub struct Registry {
    log: Log,
    recovery: Recovery,
    entries: BTreeMap<PartitionKey, Entry>,
}

fn fold(entries: &mut BTreeMap<PartitionKey, Entry>, key: PartitionKey, event: Event) {
    match event {
        Event::DirCreated => {
            let entry = entries.entry(key).or_default();
            entry.dir_created = true;
            entry.set_aside = false;
        }
        Event::PolicySaved(policy) => entries.entry(key).or_default().policy = Some(policy),
        Event::SetAside => entries.entry(key).or_default().set_aside = true,
        Event::Removed => {
            entries.remove(&key);
        }
    }
}

/// The fewest events that lead to an entry.
fn unfold(entry: &Entry) -> impl Iterator<Item = Event> {
    let created = entry.dir_created.then_some(Event::DirCreated);
    let policy = entry.policy.map(Event::PolicySaved);
    created.into_iter().chain(policy).chain(entry.set_aside.then_some(Event::SetAside))
}

fn config() -> LogConfig {
    // No preallocation: an event on a full disk is a small write, which may use the reserved space.
    LogConfig { verify: Verify::Everything, preallocate: false, ..LogConfig::default() }
}

fn log_dir(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("log-{number}"))
}

fn current_file(storage: &Arc<dyn Storage>, dir: &Path) -> StateFile {
    StateFile::new(storage.clone(), dir.join("current"))
}

fn append_events(log: &mut Log, events: impl IntoIterator<Item = RegistryEvent>) -> Result<(), LogError> {
    let events: Vec<RegistryEvent> = events.into_iter().collect();
    for chunk in events.chunks(REGISTRY_BATCH_EVENTS) {
        let mut builder = BatchBuilder::new(Compression::None);
        for event in chunk {
            let bytes = postcard::to_vec(event).expect("plain events always serialise");
            builder.push(0, None, Some(&bytes), &[]).map_err(LogError::Batch)?;
        }
        let mut bytes = builder.build().map_err(LogError::Batch)?;
        batch::stamp(&mut bytes, log.end_offset(), 0);
        log.append(log.end_offset(), &bytes)?;
    }
    Ok(())
}

impl Registry {
    /// Creates an empty registry in `dir`, durably. Part of formatting.
    pub(crate) fn create(storage: &Arc<dyn Storage>, dir: &Path) -> Result<(), LogError> {
        // Replaces what an interrupted formatting has left.
        write_log(storage, dir, 0, [])?;
        current_file(storage, dir).store(&0u64.to_le_bytes())
    }

    /// Opens the registry in `dir`. Compacts it if most of its events are outdated, and there is room for that.
    pub fn open(storage: &Arc<dyn Storage>, dir: &Path) -> Result<Registry, LogError> {
        let current = current_file(storage, dir);
        let damaged = |what: &str| LogError::from(Damage::new(current.path(), 0, what));
        let bytes = current.load()?.ok_or_else(|| damaged("the record that names the registry's log is missing"))?;
        let number = u64::from_le_bytes(bytes.try_into().map_err(|_| damaged("record is no log number"))?);
        let (log, recovery) = Log::open(storage.clone(), &log_dir(dir, number), config())?;
        if let Some(truncation) = &recovery.truncation {
            let (bytes, file) = (truncation.bytes, truncation.file.display());
            tracing::warn!(bytes, %file, position = truncation.position, reason = truncation.reason, "a torn tail of the registry was cut");
        }
        let entries = replay(&log)?;
        let mut registry = Registry { log, recovery, entries };
        let current = registry.compact(storage, dir, number)?;
        // The previous process may have died between the two syncs of `record`.
        registry.log.idle_mark()?;
        remove_others(storage, dir, current)?;
        Ok(registry)
    }

    fn compact(&mut self, storage: &Arc<dyn Storage>, dir: &Path, number: u64) -> Result<u64, LogError> {
        let live = self.entries.iter().flat_map(|(key, entry)| unfold(entry).map(|event| (*key, event)));
        let live: Vec<_> = live.map(|(key, event)| RegistryEvent::Partition(key, event)).collect();
        let dead = self.log.end_offset().saturating_sub(live.len() as u64 + 1);
        if dead <= REGISTRY_COMPACTION_EVENTS.max(live.len() as u64) {
            return Ok(number);
        }
        let written = write_log(storage, dir, number + 1, live);
        match written.and_then(|log| current_file(storage, dir).store(&(number + 1).to_le_bytes()).map(|()| log)) {
            Ok(log) => {
                self.log = log;
                Ok(number + 1)
            }
            Err(error @ LogError::DiskFull { .. }) => {
                tracing::warn!(%error, "the registry is not compacted at this start");
                Ok(number)
            }
            Err(error) => Err(error),
        }
    }

    /// What recovery found when the registry was opened.
    pub fn recovery(&self) -> &Recovery {
        &self.recovery
    }

    /// What is known about a partition; `None` if it has never had data here, or not since they were deleted.
    pub fn get(&self, key: &PartitionKey) -> Option<&Entry> {
        self.entries.get(key)
    }

    /// All entries in order.
    pub fn iter(&self) -> impl Iterator<Item = (&PartitionKey, &Entry)> {
        self.entries.iter()
    }

    /// Records events durably on this thread, with one sync for them and one for their end mark.
    pub fn record(&mut self, events: &[(PartitionKey, Event)]) -> Result<(), LogError> {
        self.append(events)?;
        self.log.idle_mark()
    }

    /// Records events without waiting. They are durable once [`Registry::durable_end`] reaches the offset that is
    /// returned.
    pub fn append(&mut self, events: &[(PartitionKey, Event)]) -> Result<u64, LogError> {
        append_events(&mut self.log, events.iter().map(|(key, event)| RegistryEvent::Partition(*key, *event)))?;
        events.iter().for_each(|(key, event)| fold(&mut self.entries, *key, *event));
        Ok(self.log.end_offset())
    }

    /// As [`Log::flush_job`].
    pub fn flush_job(&self) -> Option<FlushJob> {
        self.log.flush_job()
    }

    /// As [`Log::flushed`].
    pub fn flushed(&mut self, flushed: Flushed) -> Result<Option<u64>, LogError> {
        self.log.flushed(flushed)
    }

    /// Offset up to which events are durable.
    pub fn durable_end(&self) -> u64 {
        self.log.durable_end()
    }

    /// Closes the registry cleanly.
    pub fn close(self) -> Result<(), LogError> {
        self.log.close_clean()
    }
}

fn replay(log: &Log) -> Result<BTreeMap<PartitionKey, Entry>, LogError> {
    let limits = Limits::default();
    let mut entries = BTreeMap::new();
    let mut at = log.start_offset();
    let damaged = |what: String| LogError::from(Damage::new(log.dir(), 0, what));
    if log.end_offset() == 0 {
        return Err(damaged("the registry's log is empty, but it was begun when the directory was formatted".into()));
    }
    while at < log.end_offset() {
        for one in batch::batches(&log.read(at, limits.max_batch_bytes, u64::MAX, true)?) {
            let undecodable = |e: BatchError| damaged(format!("events from {at} on do not decode: {e}"));
            let records = one.and_then(|one| batch::records(&one, &limits)).map_err(undecodable)?;
            let next = records.header().next_offset();
            for stored in records {
                let stored = stored.map_err(undecodable)?;
                let event = postcard::from_bytes(stored.record.value.as_deref().unwrap_or_default());
                match event.map_err(|e| damaged(format!("event {} does not decode: {e:?}", stored.offset)))? {
                    RegistryEvent::Begin => {}
                    RegistryEvent::Partition(key, event) => fold(&mut entries, key, event),
                }
            }
            // Continue from the batch's end, not from its last record: the batch may extend past that record, and would
            // then be read again forever.
            at = next;
        }
    }
    Ok(entries)
}

/// Writes a new log with these events, durably. Removes what an interrupted attempt has left there.
fn write_log(
    storage: &Arc<dyn Storage>,
    dir: &Path,
    number: u64,
    events: impl IntoIterator<Item = RegistryEvent>,
) -> Result<Log, LogError> {
    let path = log_dir(dir, number);
    remove_tree(&**storage, &path).map_err(LogError::io("remove", &path))?;
    let (mut log, _) = Log::open(storage.clone(), &path, config())?;
    append_events(&mut log, std::iter::once(RegistryEvent::Begin).chain(events))?;
    log.sync()?;
    Ok(log)
}

/// Removes logs that a compaction has replaced or left unfinished.
fn remove_others(storage: &Arc<dyn Storage>, dir: &Path, current: u64) -> Result<(), LogError> {
    for entry in storage.list(dir).map_err(LogError::read(dir))? {
        let number = entry.name.strip_prefix("log-").and_then(|n| n.parse::<u64>().ok());
        if entry.is_dir && number.is_some_and(|n| n != current) {
            let path = dir.join(&entry.name);
            remove_tree(&**storage, &path).map_err(LogError::io("remove", &path))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::memory::MemStorage;

    #[test]
    fn a_registry_whose_batch_ends_beyond_its_last_record_is_read_to_its_end() {
        let storage: Arc<dyn Storage> = Arc::new(MemStorage::new());
        let dir = Path::new("/registry");
        crate::storage::create_dir_durably(&*storage, dir).expect("a healthy disk");
        Registry::create(&storage, dir).expect("a healthy disk");
        let (mut log, _) = Log::open(storage.clone(), &log_dir(dir, 0), config()).expect("just made");
        let mut builder = BatchBuilder::new(Compression::None);
        let key = PartitionKey { topic: uuid::Uuid::from_u128(7), partition: 0 };
        let event =
            postcard::to_vec(&RegistryEvent::Partition(key, Event::DirCreated)).expect("plain events always serialise");
        builder.push(0, None, Some(&event), &[]).expect("a small record");
        let mut batch = builder.build().expect("a small batch");
        // The header's last offset is one beyond that of its only record; then the checksum, as a writer would have
        // made it.
        batch[23..27].copy_from_slice(&1i32.to_be_bytes());
        let crc = crc32c::crc32c(&batch[21..]);
        batch[17..21].copy_from_slice(&crc.to_be_bytes());
        batch::stamp(&mut batch, log.end_offset(), 0);
        log.append(log.end_offset(), &batch).expect("a batch by its header");
        log.close_clean().expect("a healthy disk");
        let registry = Registry::open(&storage, dir).expect("its records are whole");
        assert!(registry.get(&key).is_some_and(|entry| entry.dir_created));
    }
}
