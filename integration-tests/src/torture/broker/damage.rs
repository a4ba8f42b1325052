//! What damage to a broker's file may change in what a restart finds.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use log::data_dir::{DataDir, parse_partition};
use log::inspect::inspect;
use log::registry::{Entry, Event, Registry};
use log::storage::Storage;
use log::storage::memory::MemStorage;
use log::{Damage, Journal, JournalConfig, Log, LogConfig, LogError};

use super::super::batch::{batch, check_lookups, read_all};
use super::super::promised::{FoundLog, header};
use super::super::{Difference, Refusal, Subject};
use super::{Broker, Found, Promised, ROOT, config, expected, key, topic};

/// A partition that was set aside, as the operator's tools show it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Stray {
    batches: Vec<Bytes>,
    damaged: bool,
    truncation: bool,
}

/// All partitions that were set aside. The saved tails of truncated logs are left out, because only operators read
/// them.
pub(super) fn strays(disk: &MemStorage, data: &DataDir) -> Result<BTreeMap<PathBuf, Stray>, Refusal> {
    let storage: Arc<dyn Storage> = Arc::new(disk.clone());
    let mut found = BTreeMap::new();
    for dir in data.strays()? {
        if dir == broker::strays::tails_dir(data) {
            continue;
        }
        let mut batches = Vec::new();
        let report = inspect(&storage, &dir, &mut |place| batches.push(Bytes::copy_from_slice(place.bytes)))?;
        let stray =
            Stray { batches, damaged: report.damage.is_some(), truncation: report.recovery.truncation.is_some() };
        found.insert(dir, stray);
    }
    Ok(found)
}

/// What a file belongs to.
enum Place<'a> {
    Partition(u32),
    Stray(&'a Path),
    Tail,
    Registry,
    Journal,
    Spare,
    Node,
}

fn place(file: &Path) -> Place<'_> {
    let inside = file.strip_prefix(ROOT).unwrap_or(file);
    let mut parts = inside.iter().map(|part| part.to_str().unwrap_or_default());
    match (parts.next(), parts.next()) {
        (Some("partitions"), Some(name)) => {
            parse_partition(name).map_or(Place::Node, |(_, partition)| Place::Partition(partition))
        }
        (Some("strays"), Some("tails")) => Place::Tail,
        (Some("strays"), Some(_)) => file.parent().map_or(Place::Node, Place::Stray),
        (Some("registry"), Some(_)) => Place::Registry,
        (Some("journal"), Some(_)) => Place::Journal,
        (Some("spare"), Some(_)) => Place::Spare,
        _ => Place::Node,
    }
}

/// Whether a file belongs to one partition.
pub(super) fn of_a_partition(file: &Path) -> bool {
    matches!(place(file), Place::Partition(_) | Place::Stray(_) | Place::Tail)
}

/// What an error about damage in this file must name: the file or its log.
pub(super) fn named_in_errors(file: &Path) -> &Path {
    match place(file) {
        Place::Partition(_) | Place::Stray(_) => file.parent().unwrap_or(file),
        Place::Registry if file.ends_with("current") => file,
        Place::Registry => file.parent().unwrap_or(file),
        Place::Tail | Place::Journal | Place::Spare | Place::Node => file,
    }
}

pub(super) fn kind(file: &Path) -> String {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    let owner = match place(file) {
        Place::Partition(_) => "partition",
        Place::Stray(_) => "partition set aside,",
        Place::Tail => return "saved end of a truncated log".to_owned(),
        Place::Registry => "registry",
        Place::Journal => return "flush journal".to_owned(),
        Place::Spare => return "unused segment".to_owned(),
        Place::Node => "node",
    };
    match file.extension().and_then(|e| e.to_str()) {
        Some("log") if name.starts_with("00000000000000000000") => format!("{owner} first segment"),
        Some("log") => format!("{owner} segment"),
        Some("index") => format!("{owner} index (offsets, times, epochs)"),
        _ if name == "state" => format!("{owner} log state"),
        _ => format!("{owner} {name}"),
    }
}

/// Opens only the log of `file`, as a restart does, and takes the rest from `before`.
pub(super) fn restart_partly(disk: &MemStorage, before: &Found, file: &Path) -> Result<Found, Refusal> {
    let Place::Partition(partition) = place(file) else { return Broker::restart(disk) };
    let storage: Arc<dyn Storage> = Arc::new(disk.clone());
    put_back(disk)?;
    let mut found = before.clone();
    let log = match Log::open(storage, named_in_errors(file), LogConfig::default()) {
        Ok((log, _)) => {
            let (start, end, batches) = (log.start_offset(), log.end_offset(), read_all(&log)?);
            check_lookups(&log, &batches)?;
            FoundLog { start, end, batches, whole: true }
        }
        Err(LogError::Damaged(damage)) if damage.file.starts_with(named_in_errors(file)) => {
            found.aside = 1;
            found.entries.entry(key(partition)).or_default().set_aside = true;
            FoundLog { start: 0, end: 0, batches: Vec::new(), whole: false }
        }
        Err(error) => return Err(error.into()),
    };
    found.logs.insert(partition, log);
    Ok(found)
}

/// Restores logs from the flush journal, as a restart does first.
fn put_back(disk: &MemStorage) -> Result<(), Refusal> {
    let journal = Journal::new(Arc::new(disk.clone()), Path::new(ROOT), JournalConfig::default());
    match journal.replay()? {
        doubt if doubt.is_none() => Ok(()),
        doubt => Err(LogError::from(Damage::new(Path::new(ROOT), 0, format!("{doubt:?}"))).into()),
    }
}

/// Writes a little more where the file belongs, cuts the power, and checks what a restart finds.
pub(super) fn accepts_more(disk: &MemStorage, found: &Found, file: &Path) -> Result<(), String> {
    let failed = |refusal: Refusal| format!("after more was written: {refusal}");
    match place(file) {
        Place::Partition(partition) => log_accepts_more(disk, &found.logs[&partition], partition).map_err(failed)?,
        Place::Stray(_) | Place::Tail | Place::Registry | Place::Journal | Place::Spare | Place::Node => {
            record_more(disk).map_err(failed)?;
            disk.crash(&mut || false);
            if Broker::restart(disk).map_err(failed)? != *found {
                return Err("other contents after more was written".to_owned());
            }
        }
    }
    Ok(())
}

fn log_accepts_more(disk: &MemStorage, found: &FoundLog, partition: u32) -> Result<(), Refusal> {
    let storage: Arc<dyn Storage> = Arc::new(disk.clone());
    let dir = Path::new(ROOT).join("partitions").join(format!("{}-{partition}", topic()));
    let (mut log, _) = Log::open(storage.clone(), &dir, config(partition))?;
    let (end, epoch) = (log.end_offset(), log.last_epoch().unwrap_or(1));
    let more = batch(end, epoch, 1, 30, 7);
    log.append(end, &more)?;
    log.sync()?;
    drop(log);
    disk.crash(&mut || false);
    let (log, _) = Log::open(storage, &dir, LogConfig::default())?;
    let batches = read_all(&log)?;
    check_lookups(&log, &batches)?;
    let same = batches.split_last().is_some_and(|(last, rest)| *last == more && rest == found.batches);
    if same && log.start_offset() == found.start { Ok(()) } else { Err(Refusal::Failed("other contents".to_owned())) }
}

fn record_more(disk: &MemStorage) -> Result<(), Refusal> {
    let storage: Arc<dyn Storage> = Arc::new(disk.clone());
    let data = DataDir::open(storage, Path::new(ROOT), &expected())?;
    let mut registry = Registry::open(data.storage(), &data.registry_dir())?;
    registry.record(&[(key(77), Event::DirCreated), (key(77), Event::Removed)])?;
    Ok(())
}

/// Whether a restart reports that it truncated something above an end mark.
pub(super) fn reports_truncation(disk: &MemStorage, file: &Path) -> bool {
    let storage: Arc<dyn Storage> = Arc::new(disk.clone());
    let dir = file.parent().unwrap_or(file);
    match place(file) {
        Place::Partition(_) => {
            put_back(disk).is_ok()
                && Log::open(storage, dir, LogConfig::default())
                    .is_ok_and(|(_, found)| found.truncation.is_some() || found.old_bytes)
        }
        Place::Registry => {
            let registry = Registry::open(&storage, &Path::new(ROOT).join("registry"));
            registry.is_ok_and(|registry| registry.recovery().truncation.is_some())
        }
        Place::Stray(dir) => {
            inspect(&storage, dir, &mut |_| {}).is_ok_and(|report| report.recovery.truncation.is_some())
        }
        Place::Tail | Place::Journal | Place::Spare | Place::Node => false,
    }
}

/// How a restart with damage in `file` differs from one without.
pub(super) fn classify(promised: &Promised, before: &Found, after: &Found, file: &Path) -> Result<Difference, String> {
    let mut rest = after.clone();
    let difference = match place(file) {
        Place::Partition(partition) => {
            let difference = classify_partition(promised, before, after, partition)?;
            rest.logs.clone_from(&before.logs);
            if difference == Difference::Reported {
                rest.entries.clone_from(&before.entries);
            }
            difference
        }
        Place::Stray(dir) => {
            rest.strays.clone_from(&before.strays);
            classify_stray(&before.strays[dir], after.strays.get(dir))?
        }
        Place::Registry if after.entries == promised.entries_before => {
            rest.entries.clone_from(&before.entries);
            Difference::Missing { batches: 1, acknowledged: 1 }
        }
        Place::Registry => return Err(format!("the registry has {:?}, and nothing was reported", after.entries)),
        Place::Journal => {
            classify_journal(before, after)?;
            rest.logs.clone_from(&before.logs);
            rest.entries.clone_from(&before.entries);
            Difference::Reported
        }
        Place::Tail | Place::Spare | Place::Node => return Err("other contents, and nothing was reported".to_owned()),
    };
    let others = |found: &Found, partition: u32| found.logs.keys().filter(|p| **p != partition).count();
    match place(file) {
        Place::Partition(partition) if others(after, partition) != others(before, partition) => {
            Err("another partition is gone".to_owned())
        }
        _ if rest != *before => Err("something else has changed as well".to_owned()),
        _ => Ok(difference),
    }
}

/// After damage to the flush journal, all records must still be there, but the logs that depended on the journal may
/// count as damaged.
fn classify_journal(before: &Found, after: &Found) -> Result<(), String> {
    for (partition, log) in &after.logs {
        let set_aside = after.entries.get(&key(*partition)).is_some_and(|entry| entry.set_aside);
        let old = before.logs.get(partition).ok_or("an unknown partition")?;
        let same = FoundLog { whole: old.whole, ..log.clone() } == *old;
        if !same || (!log.whole && !set_aside) {
            return Err(format!("partition {partition}: {log:?}, set aside {set_aside}"));
        }
    }
    if after.logs.len() == before.logs.len() { Ok(()) } else { Err("a partition is gone".to_owned()) }
}

fn classify_partition(
    promised: &Promised,
    before: &Found,
    after: &Found,
    partition: u32,
) -> Result<Difference, String> {
    let (Some(old), Some(new)) = (before.logs.get(&partition), after.logs.get(&partition)) else {
        return Err("the partition is missing, and nothing was reported".into());
    };
    for (other, log) in &before.logs {
        if *other != partition && after.logs.get(other) != Some(log) {
            return Err(format!("partition {other} has changed as well"));
        }
    }
    if after.aside > 0 {
        let entry = before.entries.get(&key(partition)).copied().unwrap_or_default();
        let mut entries = before.entries.clone();
        entries.insert(key(partition), Entry { set_aside: true, ..entry });
        let empty = FoundLog { start: 0, end: 0, batches: Vec::new(), whole: false };
        let said = *new == empty && after.entries == entries && after.aside == 1;
        return if said { Ok(Difference::Reported) } else { Err(format!("it was set aside, but {new:?} was found")) };
    }
    if !new.whole {
        return Err("it counts as lost, but was not set aside".to_owned());
    }
    let state = promised.logs[&partition].newest();
    let floor = state.marked.max(state.durable_before);
    if let Some(why) = state.mismatch_except_epochs(new, floor) {
        return Err(format!("partition {partition} {why}"));
    }
    let gone = old.batches.get(new.batches.len()..).unwrap_or_default();
    if gone.is_empty() {
        let batches = old.batches.iter().zip(&new.batches).filter(|(a, b)| a != b).count() as u64;
        return Ok(Difference::Epochs { batches });
    }
    if !old.batches.starts_with(&new.batches) {
        return Err(format!("partition {partition} lost its tail and changed what is left"));
    }
    let acknowledged = gone.iter().filter(|b| header(b).base_offset < state.durable).count() as u64;
    Ok(Difference::Missing { batches: gone.len() as u64, acknowledged })
}

fn classify_stray(old: &Stray, new: Option<&Stray>) -> Result<Difference, String> {
    match new {
        None => Err("the partition that was set aside is missing".to_owned()),
        Some(new) if new.damaged => Ok(Difference::Reported),
        Some(new) if new.truncation && old.batches.starts_with(&new.batches) => {
            let batches = (old.batches.len() - new.batches.len()) as u64;
            Ok(Difference::Missing { batches, acknowledged: batches })
        }
        Some(_) => Err("the partition that was set aside has other contents, and nothing was reported".to_owned()),
    }
}
