//! Opens every partition directory at startup, sets damaged ones aside, and keeps the findings for the restart proof. A
//! directory that is in the registry but not on disk is reported as lost, not as an empty log. A directory that has
//! records but is not in the registry, because the process died between the two writes, is registered before its
//! records count.
//!
//! A start that fails or is killed leaves intact what the next start needs for its proof. The boot id stays unless
//! recovery finds a reason to doubt the page cache, and the clean-shutdown marker stays until a new broker epoch is
//! stored.

use log::data_dir::{BrokerState, DataDir};
use log::registry::{Entry, Event, Registry};
use log::resource_usage::descriptors_allowed;
use log::storage::Shortage;
use log::{JournalLoss, Log, LogConfig, LogError, Recovery};
use parking_lot::Mutex;
use protocol::ids::{BrokerEpoch, TopicId, TopicPartition};
use protocol::metadata::configs::FlushPolicy;
use protocol::metadata::image::MetadataImage;
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::disk::checkpoints::Checkpoints;
use crate::disk::registry_writer::key;
use crate::disk::restart_state::{Found, RestartState};
use crate::limits::RECOVERY_DESCRIPTOR_SHARE;
use crate::partition::{Opened, damaged_logs, former, last_writes, producers};
use broker_replica::producers::Producers;

#[derive(Debug)]
struct One {
    opened: Opened,
    found: Found,
    events: Vec<Event>,
}

/// What recovery has found.
#[derive(Debug, Default)]
pub struct Recovered {
    /// Logs, ready to be run.
    pub partitions: BTreeMap<TopicPartition, Opened>,
    /// What the restart proof needs.
    pub found: BTreeMap<TopicPartition, Found>,
}

impl Recovered {
    /// Whether a log has to be mended before its producers are known.
    pub fn waits_for_repair(&self) -> bool {
        self.partitions.values().any(|opened| opened.producers.is_none())
    }

    /// Tries again to derive the producers of those among them that have no other replica, see [`Log::set_only_copy`].
    pub fn rebuild_only_copies(&mut self, image: &MetadataImage) -> Result<(), LogError> {
        let is_only_copy = |at| image.topics.partition(at).is_some_and(|state| state.hosts().count() == 1);
        for opened in self.partitions.values_mut().filter(|it| it.producers.is_none() && is_only_copy(it.at)) {
            opened.log.set_only_copy(true);
            opened.producers = match producers::recover(&mut opened.log, opened.at) {
                Err(LogError::Damaged(_)) => None,
                other => Some(other?),
            };
            opened.log.close_idle_file();
        }
        Ok(())
    }

    /// Sets the waiting logs aside like any other damaged ones, so that they are not proved.
    pub fn set_aside_waiting(&mut self, data: &DataDir, registry: &mut Registry) -> Result<(), LogError> {
        let waiting: Vec<_> = self.partitions.values().filter(|it| it.producers.is_none()).map(|it| it.at).collect();
        for at in waiting {
            if let Some(damaged) = self.partitions.remove(&at) {
                damaged.log.discard();
            }
            let to = damaged_logs::set_aside(data, at)?;
            tracing::error!(partition = %at, to = %to.display(), "damaged: set aside, to be copied anew from its leader");
            registry.record(&[(key(at), Event::SetAside)])?;
            let (log, _) = data.open_partition(at.topic.0, at.partition, LogConfig::default())?;
            self.partitions.insert(at, opened(at, (log, Some(Producers::default())), Entry::default(), true));
            self.found.entry(at).and_modify(|found| found.whole = false);
        }
        Ok(())
    }
}

/// Opens every partition directory that exists or should exist, `threads` at a time; with one, in order on the caller's
/// thread. Damage of a partition is no error here.
pub fn recover(
    data: &DataDir,
    registry: &mut Registry,
    checkpoints: &dyn Checkpoints,
    threads: usize,
) -> Result<Recovered, LogError> {
    PageCache::watch(data, |page_cache| recover_all(page_cache, registry, checkpoints, threads, false))
}

/// Like [`recover`], but keeps the unreadable last writes that may have been acknowledged, among the strays.
pub fn recover_keeping(
    data: &DataDir,
    registry: &mut Registry,
    checkpoints: &dyn Checkpoints,
    threads: usize,
) -> Result<Recovered, LogError> {
    // With the page cache intact, a write that cannot be read was never finished.
    let keeps = !read_restart_state(data)?.same_boot;
    PageCache::watch(data, |page_cache| {
        let recovered = recover_all(page_cache, registry, checkpoints, threads, keeps)?;
        let complete = recovered.found.iter().filter(|(_, found)| found.whole && found.policy == FlushPolicy::Sync);
        let logs = complete.map(|(at, _)| (*at, &recovered.partitions[at])).collect();
        last_writes::name_offsets(data, &logs)?;
        Ok(recovered)
    })
}

/// Whether later starts during this boot may rely on the page cache.
struct PageCache<'a> {
    data: &'a DataDir,
    is_doubted: Mutex<bool>,
}

impl<'a> PageCache<'a> {
    /// Runs a recovery, and doubts the page cache if the disk fails in it.
    fn watch(data: &'a DataDir, run: impl FnOnce(&Self) -> Result<Recovered, LogError>) -> Result<Recovered, LogError> {
        let page_cache = Self { data, is_doubted: Mutex::new(false) };
        run(&page_cache).inspect_err(|error| page_cache.doubt_after(error))
    }

    /// Stops later starts from relying on the page cache, by removing the stored boot id. Durable on return.
    fn doubt(&self) -> Result<(), LogError> {
        let mut is_doubted = self.is_doubted.lock();
        if !*is_doubted
            && let Some(state) = self.data.broker_state()?
            && state.boot_id.is_some()
            && state.boot_id == self.data.boot_id()?
        {
            self.data.store_broker_state(&BrokerState { boot_id: None, ..state })?;
        }
        *is_doubted = true;
        Ok(())
    }

    /// Calls `doubt` if a write or sync has failed, because Linux may then drop pages that never reached the disk.
    fn doubt_after(&self, failure: &LogError) {
        if failure.is_fatal()
            && let Err(error) = self.doubt()
        {
            tracing::error!(%error, "the boot id cannot be withdrawn after a failure of the disk");
        }
    }
}

fn recover_all(
    page_cache: &PageCache<'_>,
    registry: &mut Registry,
    checkpoints: &dyn Checkpoints,
    threads: usize,
    keeps: bool,
) -> Result<Recovered, LogError> {
    let data = page_cache.data;
    // Replay the flush journal first, because the newest records may exist only there.
    let doubt = replay(data, keeps)?;
    let at = |topic, partition| TopicPartition { topic: TopicId(topic), partition };
    let on_disk: BTreeSet<_> = data.partitions()?.into_iter().map(|(topic, n)| at(topic, n)).collect();
    let known: BTreeMap<_, Entry> = registry.iter().map(|(key, e)| (at(key.topic, key.partition), *e)).collect();
    let expected = known.iter().filter(|(_, e)| e.dir_created || e.set_aside).map(|(at, _)| *at);
    let all: VecDeque<_> = on_disk.iter().copied().chain(expected).collect::<BTreeSet<_>>().into_iter().collect();
    let queue = Mutex::new(all);
    let results = Mutex::new(Vec::new());
    // Leave descriptors for the rest of the startup. Closing a file takes a sync, so the first logs stay open.
    let kept_open = usize::try_from(descriptors_allowed() / RECOVERY_DESCRIPTOR_SHARE).unwrap_or(usize::MAX);
    let work = || {
        loop {
            let Some(at) = queue.lock().pop_front() else { return };
            let entry = known.get(&at).copied().unwrap_or_default();
            let truncated_little = Cell::new(true);
            let open = || open_one(page_cache, (at, entry), on_disk.contains(&at), &doubt, &truncated_little, keeps);
            let mut one = match open() {
                Err(error) if error.shortage() == Some(Shortage::Descriptors) => {
                    tracing::warn!(%error, "more partitions than descriptors: files opened so far are closed");
                    let closed = results.lock().iter_mut().flatten().try_for_each(close_file);
                    closed.and_then(|()| open())
                }
                other => other,
            };
            if results.lock().len() >= kept_open {
                one = one.and_then(|mut one| close_file(&mut one).map(|()| one));
            }
            // Do this now and for each partition: startup reports only the first error, and may be killed before it
            // does.
            let one = one.inspect_err(|error| page_cache.doubt_after(error));
            results.lock().push(one);
        }
    };
    if threads <= 1 {
        work();
    } else {
        std::thread::scope(|scope| (0..threads).for_each(|_| drop(scope.spawn(work))));
    }
    let mut recovered = Recovered::default();
    let mut events = Vec::new();
    for one in results.into_inner() {
        let mut one = one?;
        let at = one.opened.at;
        events.extend(one.events.into_iter().map(|event| (key(at), event)));
        one.opened.checkpoint = checkpoints.recall(at);
        recovered.found.insert(at, one.found);
        recovered.partitions.insert(at, one.opened);
    }
    if !events.is_empty() {
        registry.record(&events)?;
    }
    if !doubt.is_none() {
        data.journal().loss_recorded()?;
    }
    Ok(recovered)
}

fn replay(data: &DataDir, keeps: bool) -> Result<JournalLoss, LogError> {
    match keeps {
        true => data.journal().replay_announcing(&|log, end, bytes| last_writes::keep_frame(data, log, end, bytes)),
        false => data.journal().replay(),
    }
}

/// Closes the file of a log, which may take some syncs.
fn close_file(one: &mut One) -> Result<(), LogError> {
    one.opened.log.idle_mark()?;
    one.opened.log.close_idle_file();
    Ok(())
}

/// Reads the state that the previous process left, without recovery's findings. Call it before [`recover`].
pub fn read_restart_state(data: &DataDir) -> Result<RestartState, LogError> {
    let clean = data.clean_shutdown()?;
    let Some(state) = data.broker_state()? else { return Ok(RestartState { clean, ..RestartState::default() }) };
    let same_boot = state.boot_id.is_some() && state.boot_id == data.boot_id()?;
    let (epoch, earlier) = (state.broker_epoch, state.earlier_epoch);
    // It is higher if a later start died between storing it and storing its registration.
    let continues_earlier = data.unbroken_epoch()? >= Some(epoch);
    Ok(RestartState { epoch, earlier, continues_earlier, clean, same_boot, found: BTreeMap::new() })
}

/// Stores the epoch of a new registration together with the claimed epoch, which stays valid until the new one is
/// unfenced. Also removes the clean-shutdown marker, because logs may be written from now on. Idempotent.
pub fn store_epoch(data: &DataDir, epoch: BrokerEpoch, claimed: BrokerEpoch) -> Result<(), LogError> {
    // The marker and the boot id are about to be replaced. What they show must outlast a crash before the unfencing.
    let before = read_restart_state(data)?;
    data.store_unbroken_epoch((before.is_clean(claimed) || before.has_page_cache(claimed)).then_some(epoch.0))?;
    let earlier_epoch = (claimed.0 != 0).then_some(claimed.0);
    data.store_broker_state(&BrokerState { broker_epoch: epoch.0, earlier_epoch, boot_id: data.boot_id()? })?;
    data.clear_clean_shutdown()
}

/// `truncated_little`: as [`Found::truncated_little`], over all attempts to open this partition.
fn open_one(
    page_cache: &PageCache<'_>,
    (at, entry): (TopicPartition, Entry),
    on_disk: bool,
    doubt: &JournalLoss,
    truncated_little: &Cell<bool>,
    keeps: bool,
) -> Result<One, LogError> {
    let (data, dir) = (page_cache.data, page_cache.data.partition_dir(at.topic.0, at.partition));
    // The next start cannot see what this one truncates.
    let may_lack_records = || {
        truncated_little.set(false);
        page_cache.doubt()
    };
    let announce = |found: &Recovery| {
        let kept = found.truncation.as_ref().filter(|_| keeps && policy_of(entry) == FlushPolicy::Sync);
        kept.map_or(Ok(()), |cut| last_writes::keep_tail(data, at, cut))?;
        if has_intact_tail(found, entry) { Ok(()) } else { may_lack_records() }
    };
    let open = || {
        let (mut log, recovery) =
            data.open_partition_announcing(at.topic.0, at.partition, LogConfig::default(), &announce)?;
        former::try_settling(&mut log, data, at)?;
        let producers = producers::try_recovering(&mut log, at)?;
        Ok((log, recovery, producers))
    };
    let expected = entry.dir_created && !entry.set_aside;
    // One failed read is not enough to give up a replica, so retry. But the cause may be a page that the cache has lost.
    let opened_log = match open() {
        Err(LogError::Damaged(damage)) => {
            tracing::warn!(partition = %at, %damage, "damage was found: opening again");
            // Under `sync` that page had nothing that counted, so other logs keep their proofs.
            truncated_little.set(false);
            if policy_of(entry) == FlushPolicy::Sync { open() } else { may_lack_records().and_then(|()| open()) }
        }
        other => other,
    };
    match opened_log {
        Ok((log, recovery, producers)) => {
            // A log that was closed cleanly needs nothing from the journal.
            let doubted = doubt.concerns(&dir) && !recovery.clean;
            let lost = (expected && !on_disk) || entry.set_aside || doubted;
            if expected && !on_disk {
                tracing::error!(partition = %at, "this partition's directory is in the registry and not on disk: its data here are lost");
            }
            report(at, &recovery);
            let found = Found { truncated_little: truncated_little.get(), ..found(&log, &recovery, entry, lost) };
            // A set-aside partition stays marked in the registry until it has a new log, so no later start proves it.
            let unknown = log.end_offset() > 0 && !entry.dir_created && !entry.set_aside;
            let mut entry = Entry { dir_created: entry.dir_created || unknown, ..entry };
            let mut events = Vec::from_iter(unknown.then_some(Event::DirCreated));
            if doubted {
                tracing::error!(partition = %at, "part of the flush journal is lost: the newest records may be missing, and the partition is not proved");
                entry.set_aside = true;
                events.push(Event::SetAside);
            }
            Ok(One { opened: opened(at, (log, producers), entry, lost), found, events })
        }
        Err(LogError::Damaged(damage)) => {
            let to = damaged_logs::set_aside(data, at)?;
            tracing::error!(partition = %at, %damage, to = %to.display(), "damaged: set aside, to be copied anew from its leader");
            let (log, recovery, producers) = open()?;
            let found = found(&log, &recovery, entry, true);
            let opened = opened(at, (log, producers), Entry::default(), true);
            Ok(One { opened, found, events: vec![Event::SetAside] })
        }
        Err(error) => Err(error),
    }
}

fn report(at: TopicPartition, recovery: &Recovery) {
    if let Some(truncation) = &recovery.truncation {
        let (bytes, file) = (truncation.bytes, truncation.file.display());
        tracing::warn!(partition = %at, bytes, %file, position = truncation.position, reason = truncation.reason, "a torn tail was cut");
    }
}

/// The flush policy under which a partition's records were acknowledged.
fn policy_of(entry: Entry) -> FlushPolicy {
    // No unsynced record is acknowledged before a looser policy is in the registry. That also covers a directory that is
    // not in the registry: the power failed during its first write, before anything was acknowledged.
    entry.policy.unwrap_or(FlushPolicy::Sync)
}

/// Whether a log ends as a crash of the process alone can leave it. Only under `sync` may that be in the middle of a reused file.
fn has_intact_tail(recovery: &Recovery, entry: Entry) -> bool {
    match policy_of(entry) {
        FlushPolicy::Sync => recovery.truncation.as_ref().is_none_or(|cut| cut.one_unfinished),
        _ => recovery.truncated_at_most_one_unfinished_batch(),
    }
}

fn found(log: &Log, recovery: &Recovery, entry: Entry, lost: bool) -> Found {
    Found {
        policy: policy_of(entry),
        // An empty log with a directory in the registry may have lost unsynced records.
        empty: log.end_offset() == 0 && recovery.truncation.is_none() && !entry.dir_created,
        whole: !lost,
        truncated_little: has_intact_tail(recovery, entry),
    }
}

fn opened(at: TopicPartition, (log, producers): (Log, Option<Producers>), entry: Entry, damaged: bool) -> Opened {
    log.close_idle_file();
    Opened {
        at,
        log,
        saved_policy: entry.policy,
        directory_saved: entry.dir_created && !entry.set_aside,
        producers,
        damaged,
        checkpoint: None,
    }
}
