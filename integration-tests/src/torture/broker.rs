//! A script that does everything that a broker does to its data directory, on a small scale.
//!
//! This file has the steps of the script, what the storage has promised, and what a restart on the same directory
//! finds. It never inspects the bytes of a file. Each step updates [`Promised`] before it begins and after it is done,
//! so that a power failure at any disk call is judged against the promises that held at that call.

mod damage;
mod entries;
mod script;
mod sizes;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use broker::checkpoints::NoCheckpoints;
use broker::recovery::{read_restart_state, recover};
use bytes::Bytes;
use log::compaction::plan;
use log::data_dir::{BrokerState, DataDir, DataDirError, Expected, Identity, Role};
use log::registry::{Entry, Event, PartitionKey, Registry};
use log::storage::Storage;
use log::storage::memory::MemStorage;
use log::{CompactionRules, Log, LogError, Progress, make_durable};
use parking_lot::Mutex;
use protocol::batch::Header;
use protocol::ids::{TopicId, TopicPartition};
use uuid::Uuid;

use self::damage::{Stray, strays};
use self::entries::{entries_violation, fold};
use self::sizes::{JOURNAL, SPARES, config, hold_reserve};
use super::batch::{batch, check_lookups, read_all};
use super::promised::{FoundLog, LogState, OneOf};
use super::{Difference, Refusal, Stop, Subject};
use crate::random::Random;

pub(super) const ROOT: &str = "/node";

/// Partitions of the script.
const PARTITIONS: u32 = 4;

/// What the storage has promised the broker so far.
#[derive(Debug, Clone)]
pub struct Promised {
    formatted: OneOf<bool>,
    epoch: OneOf<Option<u64>>,
    clean: OneOf<Option<u64>>,
    entries: OneOf<BTreeMap<PartitionKey, Entry>>,
    /// The registry's entries before the last change. Damage may lose that change, because its end mark is written by
    /// the same flush.
    entries_before: BTreeMap<PartitionKey, Entry>,
    logs: BTreeMap<u32, OneOf<LogState>>,
}

impl Default for Promised {
    fn default() -> Self {
        Promised {
            formatted: OneOf::certain(false),
            epoch: OneOf::certain(None),
            clean: OneOf::certain(None),
            entries: OneOf::certain(BTreeMap::new()),
            entries_before: BTreeMap::new(),
            logs: BTreeMap::new(),
        }
    }
}

/// What a start finds.
#[derive(Debug, Clone)]
pub struct Found {
    epoch: Option<u64>,
    clean: Option<u64>,
    entries: BTreeMap<PartitionKey, Entry>,
    logs: BTreeMap<u32, FoundLog>,
    /// Number of directories that this start set aside as damaged.
    aside: usize,
    /// The directories that had already been set aside before this start.
    strays: BTreeMap<PathBuf, Stray>,
}

/// The broker's directory as a subject of torture.
#[derive(Debug)]
pub struct Broker;

fn topic() -> Uuid {
    Uuid::from_u128(0x7067)
}

fn key(partition: u32) -> PartitionKey {
    PartitionKey { topic: topic(), partition }
}

fn identity() -> Identity {
    Identity { cluster_id: Uuid::from_u128(1), node_id: 3, role: Role::Broker, directory: Uuid::from_u128(2) }
}

fn expected() -> Expected {
    Expected { cluster_id: Some(Uuid::from_u128(1)), node_id: 3, role: Role::Broker }
}

struct Node<'a> {
    promised: &'a Mutex<Promised>,
    /// If set, the script skips all partitions but this one.
    only: Option<u32>,
    data: DataDir,
    registry: Registry,
    logs: BTreeMap<u32, Log>,
    salt: u64,
    dice: Random,
}

impl Node<'_> {
    fn skips(&self, partition: u32) -> bool {
        self.only.is_some_and(|only| only != partition)
    }

    fn record_event(&mut self, partition: u32, event: Event) -> Result<(), Stop> {
        if self.skips(partition) {
            return Ok(());
        }
        let mut entries = self.promised.lock().entries.newest().clone();
        let before = entries.clone();
        fold(&mut entries, key(partition), event);
        self.promised.lock().entries.begin(entries);
        // An event that was refused for lack of space may already be in the registry's memory, so the caller has to
        // retry it.
        let mut recorded = self.registry.record(&[(key(partition), event)]);
        if let Err(LogError::DiskFull { .. }) = &recorded {
            recorded = self.registry.record(&[(key(partition), event)]);
        }
        recorded.map_err(|e| Stop::Dead(e.to_string()))?;
        let mut promised = self.promised.lock();
        promised.entries.done();
        promised.entries_before = before;
        Ok(())
    }

    /// Runs `work` on one log. The expected state `next` is added to the promises before the call, and confirmed or
    /// withdrawn after it.
    fn change<T>(
        &mut self,
        partition: u32,
        next: impl FnOnce(&LogState) -> LogState,
        work: impl FnOnce(&mut Log) -> Result<T, LogError>,
    ) -> Result<T, Stop> {
        let after = next(self.promised.lock().logs[&partition].newest());
        if let Some(states) = self.promised.lock().logs.get_mut(&partition) {
            // Records that the change is about to remove are no longer promised.
            let end = after.end().max(after.start);
            states.all_mut().iter_mut().for_each(|s| {
                s.durable = s.durable.min(end);
                s.durable_before = s.durable_before.min(end);
                s.marked = s.marked.min(end);
            });
            states.begin(after);
        }
        let done = work(self.logs.get_mut(&partition).expect("the script opened it"));
        let mut promised = self.promised.lock();
        let states = promised.logs.get_mut(&partition).expect("the script opened it");
        match &done {
            Ok(_) => states.done(),
            Err(LogError::DiskFull { .. }) => states.refused(),
            Err(_) => {}
        }
        Ok(done?)
    }

    fn open(&mut self, partition: u32) -> Result<(), Stop> {
        if self.skips(partition) {
            return Ok(());
        }
        let (mut log, _) = self.data.open_partition(topic(), partition, config(partition))?;
        // Half of the logs have segments of version 4, and the others of version 2.
        if partition < PARTITIONS / 2 {
            log.cover_epochs();
        }
        self.promised.lock().logs.entry(partition).or_insert_with(|| OneOf::certain(LogState::new()));
        self.logs.insert(partition, log);
        Ok(())
    }

    fn append(&mut self, partition: u32, batches: u32, epoch: u32) -> Result<(), Stop> {
        if self.skips(partition) {
            return Ok(());
        }
        for _ in 0..batches {
            let log = self.logs.get_mut(&partition).expect("the script opened it");
            let records = 1 + self.dice.below(3) as usize;
            let payload = 10 + self.dice.below(150) as usize;
            self.salt += 1;
            let bytes = Bytes::from(batch(log.end_offset(), epoch, records, payload, self.salt));
            // Every second batch is appended in two parts, the way that a large batch arrives.
            let (head, rest) = bytes.split_at(if self.salt.is_multiple_of(2) { Header::LEN } else { bytes.len() });
            let appended = log.append_parts(log.end_offset(), [head, rest]);
            // A batch whose append failed halfway may still be found complete after a restart. Nothing was promised
            // about it.
            let mut promised = self.promised.lock();
            let states = promised.logs.get_mut(&partition).expect("the script opened it");
            match appended {
                Ok(()) => states.all_mut().iter_mut().for_each(|s| s.batches.push(bytes.clone())),
                Err(LogError::DiskFull { .. }) => return Err(Stop::Full),
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    fn flush(&mut self, partition: u32) -> Result<(), Stop> {
        if self.skips(partition) {
            return Ok(());
        }
        let log = self.logs.get_mut(&partition).expect("the script opened it");
        let Some(job) = log.flush_job() else { return Ok(()) };
        // Partition 1 bypasses the flush journal, so that syncs of a log's own files are tested too.
        let journal = (partition != 1).then_some(self.data.journal());
        for done in make_durable(journal, vec![job]) {
            if let Some(upto) = log.flushed(done?)? {
                self.promised
                    .lock()
                    .logs
                    .get_mut(&partition)
                    .expect("the script noted it when it opened it")
                    .newest_mut()
                    .flushed(upto);
            }
        }
        self.data.journal().upkeep()?;
        Ok(())
    }

    fn idle(&mut self, partition: u32) -> Result<(), Stop> {
        if self.skips(partition) {
            return Ok(());
        }
        self.flush(partition)?;
        let log = self.logs.get_mut(&partition).expect("the script opened it");
        log.idle_mark()?;
        let end = log.durable_end();
        self.promised
            .lock()
            .logs
            .get_mut(&partition)
            .expect("the script noted it when it opened it")
            .newest_mut()
            .marked = end;
        Ok(())
    }

    fn truncate(&mut self, partition: u32, back: u64) -> Result<(), Stop> {
        if self.skips(partition) {
            return Ok(());
        }
        let log = &self.logs[&partition];
        let to = log.end_offset().saturating_sub(back).max(log.start_offset() + 4).min(log.end_offset());
        self.change(partition, |s| s.truncated(to), |log| log.truncate(to))?;
        Ok(())
    }

    fn drop_head(&mut self, partition: u32, forward: u64) -> Result<(), Stop> {
        if self.skips(partition) {
            return Ok(());
        }
        let log = &self.logs[&partition];
        let to = (log.start_offset() + forward).min(log.durable_end());
        self.change(partition, |s| s.without_head(to), |log| log.drop_head(to))?;
        self.data.spares().prepare()?;
        Ok(())
    }

    /// Compacts all segments that are complete.
    fn compact(&mut self, partition: u32) -> Result<(), Stop> {
        if self.skips(partition) {
            return Ok(());
        }
        let log = self.logs.get_mut(&partition).expect("the script opened it");
        let Some(plan) = plan(&log.segments(), u64::MAX, 0, 0) else { return Ok(()) };
        if let Some(states) = self.promised.lock().logs.get_mut(&partition) {
            // The compaction may be interrupted at any point, so the promises are relaxed before it starts.
            states.all_mut().iter_mut().for_each(|s| s.compacted = plan.upto);
        }
        let rules = CompactionRules { keys_bytes: 1 << 10, ..CompactionRules::default() };
        let Some(mut compaction) = log.compaction(plan.upto, rules)? else { return Ok(()) };
        loop {
            match compaction.step(600)? {
                Progress::Working(_) => {}
                Progress::Ready => drop(log.switch(&mut compaction)?),
                Progress::Done => return Ok(()),
            }
        }
    }

    fn store_epoch(&mut self, epoch: u64) -> Result<(), Stop> {
        self.promised.lock().epoch.begin(Some(epoch));
        let boot_id = self.data.boot_id()?;
        let stored = self.data.store_broker_state(&BrokerState { broker_epoch: epoch, earlier_epoch: None, boot_id });
        let mut promised = self.promised.lock();
        match &stored {
            Ok(()) => promised.epoch.done(),
            Err(LogError::DiskFull { .. }) => promised.epoch.refused(),
            Err(_) => {}
        }
        Ok(stored?)
    }

    /// Sets a partition aside and begins it anew.
    fn begin_anew(&mut self, partition: u32) -> Result<(), Stop> {
        if self.skips(partition) {
            return Ok(());
        }
        if let Some(states) = self.promised.lock().logs.get_mut(&partition) {
            states.begin(LogState { given_up: true, ..LogState::new() });
        }
        self.logs.remove(&partition);
        self.data.set_aside(topic(), partition)?;
        script::or_full(self.record_event(partition, Event::SetAside))?;
        script::or_full(self.record_event(partition, Event::DirCreated))?;
        self.promised.lock().logs.insert(partition, OneOf::certain(LogState::new()));
        self.open(partition)
    }

    /// Saves the tail of a partition's log among the strays, and replaces the log with an empty one that begins at
    /// `start`.
    fn reset(&mut self, partition: u32, start: u64) -> Result<(), Stop> {
        if self.skips(partition) {
            return Ok(());
        }
        let at = TopicPartition { topic: TopicId(topic()), partition };
        let log = &self.logs[&partition];
        broker::strays::keep_tail(log, &self.data, at, log.end_offset().saturating_sub(5))?;
        let fresh = |s: &LogState| LogState { start, ..LogState { given_up: s.given_up, ..LogState::new() } };
        self.change(partition, fresh, |log| log.reset(start))
    }

    fn close(mut self, epoch: u64) -> Result<(), Stop> {
        for (partition, log) in std::mem::take(&mut self.logs) {
            let end = log.end_offset();
            log.close_clean()?;
            let mut promised = self.promised.lock();
            let state = promised.logs.get_mut(&partition).expect("the script noted it when it opened it").newest_mut();
            state.flushed(end);
            state.marked = end;
        }
        self.registry.close()?;
        self.promised.lock().clean.begin(Some(epoch));
        self.data.mark_clean_shutdown(epoch)?;
        self.promised.lock().clean.done();
        Ok(())
    }
}

fn start<'a>(disk: &MemStorage, promised: &'a Mutex<Promised>, seed: u64, only: Option<u32>) -> Result<Node<'a>, Stop> {
    let storage: Arc<dyn Storage> = Arc::new(disk.clone());
    let data = DataDir::open(storage, Path::new(ROOT), &expected())?.with_journal(JOURNAL).with_spares(SPARES);
    hold_reserve(data.storage());
    read_restart_state(&data)?;
    // The result can be ignored: the journal keeps reporting logs that may have lost records until recovery has
    // examined them.
    drop(data.journal().replay()?);
    let registry = Registry::open(data.storage(), &data.registry_dir())?;
    promised.lock().clean.begin(None);
    data.clear_clean_shutdown()?;
    promised.lock().clean.done();
    data.spares().prepare()?;
    Ok(Node { promised, only, data, registry, logs: BTreeMap::new(), salt: 0, dice: Random::new(seed) })
}

fn format(disk: &MemStorage, promised: &Mutex<Promised>) -> Result<(), Stop> {
    let storage: Arc<dyn Storage> = Arc::new(disk.clone());
    promised.lock().formatted.begin(true);
    DataDir::format(&storage, Path::new(ROOT), &identity())?;
    promised.lock().formatted.done();
    Ok(())
}

fn run_script(
    disk: &MemStorage,
    promised: &Mutex<Promised>,
    seed: u64,
    stage: u32,
    only: Option<u32>,
) -> Result<(), Stop> {
    format(disk, promised)?;
    let mut node = start(disk, promised, seed, only)?;
    script::first_run(&mut node)?;
    if stage == 0 {
        return Ok(());
    }
    node.close(5)?;
    if stage == 1 {
        return Ok(());
    }
    let mut node = start(disk, promised, seed ^ 1, only)?;
    node.salt = 1000;
    script::second_run(&mut node)
}

impl Subject for Broker {
    type Promised = Promised;
    type Found = Found;
    const NAME: &'static str = "broker";

    /// One part for each of the four partitions alone, and one with all of them to test the files that they share.
    const PARTS: u32 = PARTITIONS + 1;

    fn run_script(disk: &MemStorage, promised: &Mutex<Promised>, seed: u64) -> Result<(), Stop> {
        run_script(disk, promised, seed, Self::STAGES - 1, None)
    }

    fn run_script_until(
        disk: &MemStorage,
        promised: &Mutex<Promised>,
        seed: u64,
        stage: u32,
        part: u32,
    ) -> Result<(), Stop> {
        run_script(disk, promised, seed, stage, Some(part).filter(|part| *part < PARTITIONS))
    }

    fn belongs_to_part(part: u32, file: &Path) -> bool {
        damage::of_a_partition(file) == (part < PARTITIONS)
    }

    fn restart(disk: &MemStorage) -> Result<Found, Refusal> {
        let storage: Arc<dyn Storage> = Arc::new(disk.clone());
        let data = match DataDir::open(storage, Path::new(ROOT), &expected()) {
            Err(DataDirError::Unformatted { .. }) => return Err(Refusal::NothingThere),
            other => other?,
        };
        hold_reserve(data.storage());
        let before = data.strays()?.len();
        let lying_aside = strays(disk, &data)?;
        let restart = read_restart_state(&data)?;
        let mut registry = Registry::open(data.storage(), &data.registry_dir())?;
        let recovered = recover(&data, &mut registry, &NoCheckpoints, 1)?;
        let mut logs = BTreeMap::new();
        for (at, opened) in &recovered.partitions {
            let found = recovered.found.get(at).copied();
            let (batches, log) = (read_all(&opened.log)?, &opened.log);
            check_lookups(log, &batches)?;
            let whole = found.is_some_and(|f| f.whole);
            let (start, end) = (log.start_offset(), log.end_offset());
            logs.insert(at.partition, FoundLog { start, end, batches, whole });
        }
        let entries = registry.iter().map(|(key, entry)| (*key, *entry)).collect();
        let aside = data.strays()?.len() - before;
        let epoch = Some(restart.epoch).filter(|epoch| *epoch > 0);
        Ok(Found { epoch, clean: restart.clean, entries, logs, aside, strays: lying_aside })
    }

    fn restart_partly(disk: &MemStorage, before: &Found, file: &Path) -> Result<Found, Refusal> {
        damage::restart_partly(disk, before, file)
    }

    fn violation(promised: &Promised, found: &Result<Found, Refusal>) -> Option<String> {
        let found = match found {
            Err(Refusal::NothingThere) if promised.formatted.allows(&false) => return None,
            Err(refusal) => return Some(format!("the directory does not open: {refusal}")),
            Ok(found) => found,
        };
        let damaged = found.logs.iter().find(|(partition, log)| {
            let states = promised.logs.get(partition);
            !log.whole && states.is_some_and(|states| states.violation(log).is_some())
        });
        match damaged {
            Some((partition, _)) => Some(format!("partition {partition} is called damaged or lost")),
            None => Broker::unreported_violation(promised, found, false),
        }
    }

    fn unreported_violation(promised: &Promised, found: &Found, allow_last_flush: bool) -> Option<String> {
        if !promised.epoch.allows(&found.epoch) {
            return Some(format!("broker epoch {:?}, not of {:?}", found.epoch, promised.epoch));
        }
        if !promised.clean.allows(&found.clean) {
            return Some(format!("clean shutdown {:?}, not of {:?}", found.clean, promised.clean));
        }
        for (partition, states) in &promised.logs {
            let nothing = FoundLog { start: 0, end: 0, batches: Vec::new(), whole: true };
            let log = found.logs.get(partition).unwrap_or(&nothing);
            let newest = states.newest();
            let floor = newest.marked.max(newest.durable_before);
            let less = allow_last_flush && newest.mismatch(log, floor).is_none();
            if let Some(why) = states.violation(log).filter(|_| log.whole && !less) {
                return Some(format!("partition {partition} {why}"));
            }
        }
        entries_violation(promised, found)
    }

    fn changed_by_restart(first: &Found, again: &Found) -> Option<String> {
        if (first.epoch, first.clean, &first.entries) != (again.epoch, again.clean, &again.entries) {
            let show = |f: &Found| format!("{:?} {:?} {:?}", f.epoch, f.clean, f.entries);
            return Some(format!("records: {} then {}", show(first), show(again)));
        }
        // An empty log is exempt: finding it empty once promises nothing about the next restart.
        let shown = first.logs.iter().filter(|(_, log)| log.end > 0);
        let gone = shown.filter(|(partition, log)| again.logs.get(partition) != Some(*log)).map(|(partition, log)| {
            let show =
                |l: &FoundLog| format!("{}..{} of {} batches, whole {}", l.start, l.end, l.batches.len(), l.whole);
            format!("partition {partition}: {} then {:?}", show(log), again.logs.get(partition).map(show))
        });
        gone.reduce(|a, b| format!("{a}; {b}"))
    }

    fn accepts_more(disk: &MemStorage, found: &Found, file: &Path) -> Result<(), String> {
        damage::accepts_more(disk, found, file)
    }

    fn classify(promised: &Promised, before: &Found, after: &Found, file: &Path) -> Result<Difference, String> {
        damage::classify(promised, before, after, file)
    }

    fn reports_truncation(disk: &MemStorage, file: &Path) -> bool {
        damage::reports_truncation(disk, file)
    }

    fn named_in_errors(file: &Path) -> &Path {
        damage::named_in_errors(file)
    }

    fn kind(file: &Path) -> String {
        damage::kind(file)
    }
}

impl PartialEq for Found {
    /// Whether this start or the one before it set a directory aside makes no difference.
    fn eq(&self, other: &Found) -> bool {
        let parts = |f: &Found| (f.epoch, f.clean);
        let same = self.entries == other.entries && self.logs == other.logs && self.strays == other.strays;
        same && parts(self) == parts(other)
    }
}
