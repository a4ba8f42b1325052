//! The flush journal: power failures, failing calls and damage while many logs are dirty at once.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use log::data_dir::{DataDir, DataDirError, Expected, Identity, Role};
use log::storage::Storage;
use log::storage::memory::{Call, Fault, MemStorage, Op};
use log::{FlushJob, Journal, JournalConfig, Log, LogConfig, LogError, make_durable};
use protocol::batch::{BatchBuilder, Compression, Header, stamp};
use uuid::Uuid;

use crate::common::*;

const LOGS: u64 = 4;

fn small() -> JournalConfig {
    JournalConfig { file_bytes: 8 * 1024, least_jobs: 1, range_bytes: 1500 }
}

fn journal(disk: &MemStorage) -> Arc<Journal> {
    Arc::new(Journal::new(Arc::new(disk.clone()), Path::new("/data"), small()))
}

fn dir(log: u64) -> PathBuf {
    PathBuf::from(format!("/data/{log}"))
}

fn config() -> LogConfig {
    LogConfig { segment_bytes: 4096 + 4096, ..tiny() }
}

fn open_log(disk: &MemStorage, log: u64) -> Result<Log, LogError> {
    let storage: Arc<dyn Storage> = Arc::new(disk.clone());
    Log::open(storage, &dir(log), config()).map(|(log, _)| log)
}

/// The batches of a log.
#[derive(Debug, Clone, Default)]
struct Promise {
    /// Appended and not truncated, in order.
    appended: Vec<Bytes>,
    /// How many of them were acknowledged.
    durable: usize,
    /// While the log is truncated: how many durable ones must stay.
    truncating: Option<usize>,
}

fn next(bytes: &Bytes) -> u64 {
    Header::parse(bytes).expect("a batch of ours").next_offset()
}

struct Script {
    disk: MemStorage,
    journal: Arc<Journal>,
    logs: BTreeMap<u64, Log>,
    promises: BTreeMap<u64, Promise>,
    salt: u64,
    /// Flushes that went through the journal.
    journaled: usize,
}

impl Script {
    fn new(disk: &MemStorage) -> Script {
        let (journal, logs, promises) = (journal(disk), BTreeMap::new(), BTreeMap::new());
        Script { disk: disk.clone(), journal, logs, promises, salt: 0, journaled: 0 }
    }

    fn open(&mut self) -> Result<(), LogError> {
        assert!(self.journal.replay()?.is_none());
        self.journal.keep_file_list();
        for log in 0..LOGS {
            self.logs.insert(log, open_log(&self.disk, log)?);
        }
        Ok(())
    }

    fn append(&mut self, log: u64, epoch: u32) -> Result<(), LogError> {
        self.salt += 1;
        let to = self.logs.get_mut(&log).expect("open");
        let bytes = batch(to.end_offset(), epoch, 1, 60 + self.salt as usize % 200, self.salt);
        self.promises.entry(log).or_default().appended.push(Bytes::from(bytes.clone()));
        to.append(to.end_offset(), &bytes)
    }

    /// Flushes all dirty logs.
    fn flush(&mut self) -> Result<(), LogError> {
        let dirty: Vec<(u64, FlushJob)> =
            self.logs.iter().filter_map(|(n, log)| Some((*n, log.flush_job()?))).collect();
        let (numbers, jobs): (Vec<u64>, Vec<FlushJob>) = dirty.into_iter().unzip();
        for (number, done) in numbers.iter().zip(make_durable(Some(&self.journal), jobs)) {
            let log = self.logs.get_mut(number).expect("open");
            let done = done?;
            self.journaled += usize::from(done.is_journaled());
            if let Some(upto) = log.flushed(done)? {
                let promise = self.promises.get_mut(number).expect("appended to");
                promise.durable = promise.appended.iter().filter(|b| next(b) <= upto).count();
            }
        }
        self.journal.upkeep().map(drop)
    }

    fn rounds(&mut self, epoch: u32, rounds: u64) -> Result<(), LogError> {
        for round in 0..rounds {
            for log in 0..LOGS {
                if (log + round) % 3 > 0 {
                    self.append(log, epoch)?;
                }
            }
            self.flush()?;
        }
        Ok(())
    }

    fn truncate(&mut self, log: u64, batches: usize) -> Result<(), LogError> {
        let promise = self.promises.get_mut(&log).expect("appended to");
        let keep = promise.appended.len() - batches;
        let to = promise.appended[..keep].last().map_or(0, next);
        promise.truncating = Some(keep.min(promise.durable));
        self.logs.get_mut(&log).expect("open").truncate(to)?;
        promise.appended.truncate(keep);
        (promise.durable, promise.truncating) = (keep, None);
        Ok(())
    }

    /// Closes a log and moves it away. Another one begins in its place.
    fn begin_anew(&mut self, log: u64) -> Result<(), LogError> {
        self.promises.get_mut(&log).expect("appended to").truncating = Some(0);
        self.logs.remove(&log).expect("open").close_clean()?;
        self.salt += 1;
        let moved =
            self.disk.rename(&dir(log), &dir(1000 + self.salt)).and_then(|()| self.disk.sync_dir(Path::new("/data")));
        moved.map_err(|source| LogError::Io { op: "rename", path: dir(log), source })?;
        self.promises.insert(log, Promise::default());
        self.logs.insert(log, open_log(&self.disk, log)?);
        Ok(())
    }

    fn run(&mut self) -> Result<(), LogError> {
        self.open()?;
        self.rounds(1, 5)?;
        self.truncate(1, 2)?;
        self.append(1, 2)?;
        self.flush()?;
        self.rounds(2, 4)?;
        self.begin_anew(2)?;
        self.rounds(3, 3)?;
        self.logs.get_mut(&3).expect("open").idle_mark()?;
        self.truncate(3, 4)?;
        self.rounds(4, 12)
    }
}

/// Runs `work` until the power fails at the call with this number. Returns the disk as it was at that moment.
fn until<T>(disk: &MemStorage, number: u64, work: impl FnOnce() -> T) -> (MemStorage, T) {
    let (seen, left) = (disk.clone(), Arc::new(Mutex::new(None)));
    let kept = left.clone();
    disk.set_hook(Some(Box::new(move |call: &Call<'_>| {
        if call.number == number {
            *kept.lock().expect("nobody panics") = Some(seen.fork());
        }
        (call.number >= number).then(|| Fault::Fail(io::Error::other("power is gone")))
    })));
    let done = work();
    disk.set_hook(None);
    let left = left.lock().expect("nobody panics").take();
    (left.unwrap_or_else(|| disk.clone()), done)
}

fn check(disk: &MemStorage, promises: &BTreeMap<u64, Promise>, context: &str) {
    assert!(journal(disk).replay().unwrap_or_else(|e| panic!("{context}: {e}")).is_none(), "{context}");
    for number in 0..LOGS {
        let log = open_log(disk, number).unwrap_or_else(|e| panic!("{context}: log {number}: {e}"));
        let found = read_all(&log);
        let promise = promises.get(&number).cloned().unwrap_or_default();
        let least = promise.truncating.unwrap_or(promise.durable);
        assert!(found.len() >= least, "{context}: log {number} has {} batches of {least}", found.len());
        assert_eq!(found, promise.appended[..found.len()], "{context}: log {number} has others");
    }
}

#[test]
fn a_power_failure_at_any_call_while_many_logs_are_dirty_loses_nothing_and_brings_nothing_back() {
    let base = disk();
    let begin = base.calls();
    let whole = base.fork();
    let mut script = Script::new(&whole);
    script.run().expect("the script runs");
    assert!(script.journaled > 15, "{} flushes went through the journal", script.journaled);
    let calls = whole.calls() - begin;
    for stop in 0..=calls {
        for seed in 0..4 {
            let mut script = Script::new(&base.fork());
            let (disk, done) = until(&script.disk.clone(), begin + stop, || script.run());
            assert_eq!(done.is_ok(), stop == calls, "call {stop}: {done:?}");
            crash(&disk, seed + stop * 4);
            let context = format!("cut at call {stop}, seed {seed}");
            if seed == 3 {
                // The power fails again while the start puts the journal back.
                let start = || {
                    if journal(&disk).replay().is_ok() {
                        (0..LOGS).for_each(|log| drop(open_log(&disk, log)));
                    }
                };
                let (again, ()) = until(&disk, disk.calls() + stop % 30, start);
                crash(&again, seed + stop);
                check(&again, &script.promises, &format!("{context}, then within the start"));
                continue;
            }
            check(&disk, &script.promises, &context);
            disk.crash(&mut || false);
            check(&disk, &script.promises, &format!("{context}, then another"));
        }
    }
}

#[test]
fn a_failed_write_or_sync_of_the_journal_stops_every_log_that_uses_it() {
    for op in [Op::Write, Op::Sync] {
        let disk = disk();
        let mut script = Script::new(&disk);
        script.open().expect("opens");
        script.rounds(1, 4).expect("a healthy disk");
        disk.set_hook(Some(Box::new(move |call: &Call<'_>| {
            let ours = call.op == op && call.path.starts_with("/data/journal");
            ours.then(|| Fault::Fail(io::Error::other("the disk is dying")))
        })));
        let failed = (0..10).find_map(|_| script.rounds(1, 1).err()).expect("nothing is durable");
        assert!(failed.is_fatal(), "{failed}");
        disk.set_hook(None);
        // This log did not use the journal in that round.
        script.append(0, 1).expect("it has not heard of it");
        assert!(script.flush().expect_err("the journal is never tried again").is_fatal());
    }
}

#[test]
fn without_space_for_a_journal_every_log_syncs_its_own_files() {
    let disk = disk();
    disk.set_free_space(8 * 1024);
    let mut script = Script::new(&disk);
    script.run().expect("nobody needs a journal");
    assert_eq!(script.journaled, 0);
    disk.crash(&mut || false);
    check(&disk, &script.promises, "after a power cut");
}

/// Appends a record to every log and flushes them. The process dies when the journal's group is written but not synced,
/// or because its sync fails. Returns the disk, and what was promised before.
fn dies_at_the_sync(mut script: Script, fails: bool) -> (MemStorage, BTreeMap<u64, Promise>) {
    (0..LOGS).for_each(|log| script.append(log, 1).expect("append"));
    let promised = script.promises.clone();
    let (disk, seen) = (script.disk.clone(), Arc::new(Mutex::new(None)));
    let kept = seen.clone();
    script.disk.set_hook(Some(Box::new(move |call: &Call<'_>| {
        if call.op != Op::Sync || !call.path.starts_with("/data/journal") {
            return None;
        }
        kept.lock().expect("nobody panics").get_or_insert_with(|| disk.fork());
        fails.then(|| Fault::Fail(io::Error::other("the disk is dying")))
    })));
    assert_eq!(script.flush().is_err(), fails);
    let before = seen.lock().expect("nobody panics").take().expect("through the journal");
    let died = if fails { script.disk.clone() } else { before };
    died.kill_process();
    (died, promised)
}

/// The next start puts the group back, and the power fails at any of its calls.
#[test]
fn no_end_mark_relies_on_a_group_that_is_not_durable() {
    for fails in [false, true] {
        let mut script = Script::new(&disk());
        script.open().expect("opens");
        script.rounds(1, 4).expect("a healthy disk");
        let (died, promised) = dies_at_the_sync(script, fails);
        let whole = died.fork();
        assert!(journal(&whole).replay().expect("starts").is_none());
        for call in 0..=whole.calls() - died.calls() {
            for seed in 0..64 {
                let disk = died.fork();
                let (crashed, _) = until(&disk, disk.calls() + call, || journal(&disk).replay());
                let mut dice = Dice(seed + call * 64);
                crashed.crash(&mut || dice.below(2) == 0);
                check(
                    &crashed,
                    &promised,
                    &format!("power cut at call {call} of the start, seed {seed}, failed {fails}"),
                );
            }
        }
    }
}

const TOPIC: Uuid = Uuid::from_u128(7);

fn node(disk: &MemStorage) -> Result<DataDir, DataDirError> {
    let expected = Expected { cluster_id: None, node_id: 1, role: Role::Broker };
    let data = DataDir::open(Arc::new(disk.clone()), Path::new("/data"), &expected)?.with_journal(small());
    assert!(data.journal().replay()?.is_none());
    Ok(data)
}

fn formatted() -> MemStorage {
    let disk = MemStorage::new();
    let storage: Arc<dyn Storage> = Arc::new(disk.clone());
    let identity = Identity { cluster_id: TOPIC, node_id: 1, role: Role::Broker, directory: TOPIC };
    DataDir::format(&storage, Path::new("/data"), &identity).expect("an empty disk");
    disk
}

/// Appends a batch and makes it durable. Returns whether the journal did it.
fn flush_one(data: &DataDir, log: &mut Log, salt: u64) -> Result<bool, LogError> {
    let bytes = batch(log.end_offset(), 1, 1, 60, salt);
    log.append(log.end_offset(), &bytes)?;
    let mut journaled = false;
    for done in make_durable(Some(data.journal()), log.flush_job().into_iter().collect()) {
        let done = done?;
        journaled = done.is_journaled();
        log.flushed(done)?;
    }
    data.journal().upkeep().map(|_| journaled)
}

/// After a failed sync the journal may or may not have a group on disk that a start would put back.
#[test]
fn a_failed_journal_releases_no_log() {
    let disk = formatted();
    let data = node(&disk).expect("starts");
    let (mut log, _) = data.open_partition(TOPIC, 0, config()).expect("a new log");
    flush_one(&data, &mut log, 1).expect("by its files");
    flush_one(&data, &mut log, 1).expect("by its files, and the journal is made");
    disk.set_hook(Some(Box::new(|call: &Call<'_>| {
        let ours = call.op == Op::Sync && call.path.starts_with("/data/journal");
        ours.then(|| Fault::Fail(io::Error::other("the disk is dying")))
    })));
    flush_one(&data, &mut log, 1).expect_err("the journal's sync fails");
    disk.set_hook(None);
    log.discard();
    data.remove_partition(TOPIC, 0).expect("its directory goes out of its place");
    data.open_partition(TOPIC, 0, config()).expect_err("a start may put back what it had");
    data.sync_partition_names().expect_err("and nobody is told that it is gone");
    data.delete_partition(TOPIC, 0).expect_err("not even in its place");
}

/// Appends to a log through the journal, removes it, and does the same with another one in its place.
fn remove_and_begin_anew(disk: &MemStorage, done: &Mutex<(usize, usize)>) -> Result<usize, DataDirError> {
    let data = node(disk)?;
    let mut journaled = 0;
    for number in 0..2 {
        let (mut log, _) = data.open_partition(TOPIC, 0, config())?;
        for _ in 0..5 {
            journaled += usize::from(flush_one(&data, &mut log, number)?);
            *done.lock().expect("nobody panics") = (number as usize, log.end_offset() as usize);
        }
        if number == 0 {
            log.discard();
            data.remove_partition(TOPIC, 0)?;
        }
    }
    Ok(journaled)
}

#[test]
fn nothing_of_a_removed_log_is_put_back_into_the_next_one() {
    let base = formatted();
    let whole = base.fork();
    assert!(remove_and_begin_anew(&whole, &Mutex::default()).expect("a healthy disk") > 5);
    let logs = [0, 1].map(|number| (0..5).map(|at| Bytes::from(batch(at, 1, 1, 60, number))).collect::<Vec<_>>());
    for call in 0..=whole.calls() - base.calls() {
        for seed in 0..8 {
            let (disk, done) = (base.fork(), Mutex::default());
            let (crashed, _) = until(&disk, base.calls() + call, || remove_and_begin_anew(&disk, &done));
            crash(&crashed, seed + call);
            let context = format!("power cut at call {call}, seed {seed}");
            let data = node(&crashed).unwrap_or_else(|e| panic!("{context}: {e}"));
            let (log, _) = data.open_partition(TOPIC, 0, config()).unwrap_or_else(|e| panic!("{context}: {e}"));
            let found = read_all(&log);
            let (number, durable) = *done.lock().expect("nobody panics");
            let is = |number: usize, least: usize| found.len() >= least && logs[number].starts_with(&found);
            // After its last record, the first log is being removed.
            let may_be_gone = (number, durable) == (0, 5);
            assert!(
                is(number, durable) || (may_be_gone && is(1, 0)),
                "{context}: {durable} of log {number}, {found:?}"
            );
        }
    }
}

/// Clients may write records that look like groups of the journal. If a power failure tears such a group, that must not
/// look like damage.
#[test]
fn records_that_look_like_groups_are_not_taken_for_groups() {
    for shift in 0..512 {
        let mut script = Script::new(&disk());
        script.open().expect("opens");
        script.rounds(1, 3).expect("a healthy disk");
        let files = script.disk.files_below(Path::new("/data/journal")).expect("there is a journal");
        let head = script.disk.contents(&files[0]).expect("reads")[..60].to_vec();
        assert_eq!(&head[..8], b"SEAWJRNL");
        let forged: Vec<u8> = (0..700).map(|at| head.get((at + shift) % 512).copied().unwrap_or(b'.')).collect();
        let mut builder = BatchBuilder::new(Compression::None);
        builder.push(1, None, Some(&forged), &[]).expect("a small record");
        let mut bytes = builder.build().expect("a small batch");
        let log = script.logs.get_mut(&0).expect("open");
        stamp(&mut bytes, log.end_offset(), 1);
        log.append(log.end_offset(), &bytes).expect("append");
        let (died, _) = dies_at_the_sync(script, false);
        for seed in 0..6 {
            let (crashed, mut dice) = (died.fork(), Dice(seed));
            crashed.crash(&mut || dice.below(2) == 0);
            assert!(journal(&crashed).replay().expect("starts").is_none(), "shift {shift}, seed {seed}");
        }
    }
}

/// Flips bits of the journal's files after a power failure. Either all records are there, or the start reports that some
/// may be missing, or the last group counts as torn and each log has lost its last flush only.
#[test]
fn a_flipped_bit_is_harmless_or_reported_or_costs_one_flush() {
    let disk = disk();
    let mut script = Script::new(&disk);
    script.open().expect("opens");
    script.rounds(1, 3).expect("a healthy disk");
    let before = script.promises.clone();
    script.rounds(1, 1).expect("a healthy disk");
    disk.crash(&mut || false);
    let files = disk.files_below(Path::new("/data/journal")).expect("there is a journal");
    let (mut reported, mut lost) = (0, 0);
    for file in &files {
        let len = disk.contents(file).expect("reads").len() as u64;
        for position in (0..len).step_by(13) {
            let hurt = disk.fork();
            hurt.flip(file, position, (position % 8) as u32).expect("flips");
            let context = format!("{} at {position}", file.display());
            let loss = journal(&hurt).replay().expect("starts");
            if !loss.is_none() {
                let again = journal(&hurt).replay().expect("starts");
                assert_eq!(again, loss, "{context}: it is reported until it is recorded");
                journal(&hurt).loss_recorded().expect("noted");
                assert!(journal(&hurt).replay().expect("starts").is_none(), "{context}");
                reported += 1;
                continue;
            }
            for number in 0..LOGS {
                let found = read_all(&open_log(&hurt, number).expect("opens"));
                let promise = &script.promises[&number];
                assert!(found.len() >= before[&number].durable, "{context}: log {number} lost more than a flush");
                assert_eq!(found, promise.appended[..found.len()], "{context}");
                lost += usize::from(found.len() < promise.durable);
            }
        }
    }
    assert!(reported > 0 && lost > 0, "{reported} reported, {lost} lost");
}

/// None before the first flush that could use the journal.
fn journal_files(disk: &MemStorage) -> Vec<PathBuf> {
    disk.files_below(Path::new("/data/journal")).unwrap_or_default()
}

/// A journal with two files that are both in use, after a power failure. Returns the path of the older one, too.
fn two_files() -> (Script, PathBuf) {
    let mut script = Script::new(&disk());
    script.open().expect("opens");
    for _ in 0..100 {
        (0..LOGS).for_each(|log| script.append(log, 1).expect("append"));
        script.flush().expect("a healthy disk");
        let files = journal_files(&script.disk);
        assert!(files.len() <= 2, "{files:?}");
        let begun = |file: &PathBuf| script.disk.contents(file).expect("reads").starts_with(b"SEAWJRNL");
        let older = files.iter().min().cloned();
        if let Some(older) = older.filter(|_| files.len() == 2 && files.iter().all(begun)) {
            script.disk.crash(&mut || false);
            return (script, older);
        }
    }
    panic!("the first file never filled up");
}

/// A start that finds damage removes the older file first. The next one must not take the newer file for a complete
/// journal.
#[test]
fn damage_is_reported_again_after_an_interrupted_start() {
    let (script, older) = two_files();
    let hurt = script.disk.fork();
    assert!(hurt.flip(&older, 600, 1).expect("flips"), "groups follow it");
    let whole = hurt.fork();
    assert!(!journal(&whole).replay().expect("starts").is_none());
    for call in 0..=whole.calls() - hurt.calls() {
        let disk = hurt.fork();
        let (crashed, _) = until(&disk, disk.calls() + call, || journal(&disk).replay());
        crashed.crash(&mut || false);
        let loss = journal(&crashed).replay().expect("starts");
        assert!((0..LOGS).all(|log| loss.concerns(&dir(log))), "call {call}: {loss:?}");
        for number in 0..LOGS {
            let found = read_all(&open_log(&crashed, number).unwrap_or_else(|e| panic!("call {call}: {e}")));
            assert_eq!(found, script.promises[&number].appended[..found.len()], "call {call}");
        }
    }
}

#[test]
fn a_damaged_segment_is_reported_for_its_own_log_only() {
    let disk = disk();
    let mut script = Script::new(&disk);
    script.open().expect("opens");
    script.rounds(1, 4).expect("a healthy disk");
    disk.crash(&mut || false);
    let segment =
        disk.files_below(&dir(0)).expect("lists").into_iter().find(|file| file.extension() == Some("log".as_ref()));
    assert!(disk.flip(&segment.expect("it was written to"), 9, 1).expect("flips"));
    let loss = journal(&disk).replay().expect("starts");
    assert_eq!([0, 1, 2, 3].map(|log| loss.concerns(&dir(log))), [true, false, false, false], "{loss:?}");
    for number in 1..LOGS {
        let found = read_all(&open_log(&disk, number).expect("opens"));
        assert!(found.len() >= script.promises[&number].durable, "log {number} was put back");
    }
}

#[test]
fn the_journal_never_has_more_than_two_files() {
    let mut script = Script::new(&disk());
    script.open().expect("opens");
    for round in 0..40 {
        script.rounds(1, 1).expect("a healthy disk");
        if round % 3 == 0 {
            script.journal.write_back_all().expect("a healthy disk");
        }
        let files = journal_files(&script.disk);
        assert!(files.len() <= 2, "round {round}: {files:?}");
    }
    assert!(script.journaled > 20);
}

/// An older build must not delete what a newer one has acknowledged.
#[test]
fn a_journal_of_another_version_stops_the_start_and_is_kept() {
    let (script, older) = two_files();
    let mut bytes = script.disk.contents(&older).expect("reads");
    bytes[8] += 1;
    let crc = crc32c::crc32c(&bytes[..56]);
    bytes[56..60].copy_from_slice(&crc.to_le_bytes());
    script.disk.damage(&older, bytes.clone()).expect("it is there");
    let refused = journal(&script.disk).replay().expect_err("nobody here can read it");
    assert!(refused.to_string().contains("version 2, this build reads 1"), "{refused}");
    assert_eq!(script.disk.contents(&older).expect("it is still there"), bytes);
}

/// The format of the journal, byte for byte.
#[test]
fn the_journal_has_the_golden_format() {
    let disk = disk();
    let mut script = Script::new(&disk);
    script.open().expect("opens");
    script.append(0, 1).expect("append");
    script.flush().expect("by its file");
    script.append(0, 1).expect("append");
    script.flush().expect("by its file, and the journal is made");
    // More than a sector.
    (0..5).for_each(|_| script.append(0, 1).expect("append"));
    script.flush().expect("through the journal");
    assert_eq!(script.journaled, 1);
    let files = disk.files_below(Path::new("/data/journal")).expect("there is a journal");
    let bytes = disk.contents(&files[0]).expect("reads");
    let written = &bytes[..bytes.iter().rposition(|b| *b != 0).map_or(0, |last| last + 1)];
    let hex: String = written.iter().map(|b| format!("{b:02x}")).collect();
    let golden = include_str!("../golden/journal-1.hex");
    assert_eq!(hex, golden.replace('\n', ""), "the format changed: that is a new version");
}

const LIST: &str = "/data/journal-files";

/// A journal whose first file has records.
fn in_use() -> Script {
    let mut script = Script::new(&disk());
    script.open().expect("opens");
    script.rounds(1, 4).expect("a healthy disk");
    script
}

#[test]
fn a_removed_file_is_reported_unless_nothing_needs_it() {
    let mut script = in_use();
    let (mut reported, mut harmless) = (0, 0);
    for round in 0..30 {
        script.rounds(1, 1).expect("a healthy disk");
        for file in journal_files(&script.disk) {
            let disk = script.disk.fork();
            disk.crash(&mut || false);
            disk.remove(&file).expect("listed");
            if journal(&disk).replay().expect("starts").is_none() {
                check(&disk, &script.promises, &format!("round {round}, without {}", file.display()));
                harmless += 1;
            } else {
                reported += 1;
            }
        }
    }
    assert!(reported > 0 && harmless > 0, "{reported} reported, {harmless} harmless");
}

#[test]
fn an_interrupted_start_neither_forgets_nor_invents_a_removed_journal() {
    for is_removed in [true, false] {
        let base = in_use().disk.fork();
        base.crash(&mut || false);
        if is_removed {
            log::storage::remove_tree(&base, Path::new("/data/journal")).expect("a healthy disk");
        }
        let whole = base.fork();
        assert_eq!(journal(&whole).replay().expect("starts").concerns(&dir(0)), is_removed);
        for (call, seed) in (0..=whole.calls() - base.calls()).flat_map(|call| (0..4).map(move |seed| (call, seed))) {
            let disk = base.fork();
            let (disk, _) = until(&disk, disk.calls() + call, || journal(&disk).replay());
            if seed == 0 {
                disk.kill_process()
            } else {
                crash(&disk, seed + call)
            }
            assert_eq!(journal(&disk).replay().expect("starts").concerns(&dir(0)), is_removed, "call {call}");
            journal(&disk).loss_recorded().expect("a healthy disk");
            disk.crash(&mut || false);
            assert!(journal(&disk).replay().expect("starts").is_none(), "call {call}");
        }
    }
}

#[test]
fn neither_a_tool_nor_a_start_on_a_full_disk_overlooks_a_removed_journal() {
    for op in [Op::CreateDir, Op::Create, Op::Write, Op::Rename] {
        let disk = in_use().disk.fork();
        disk.crash(&mut || false);
        log::storage::remove_tree(&disk, Path::new("/data/journal")).expect("a healthy disk");
        assert!(journal(&disk).replay_one(&dir(0)).expect("reads").concerns(&dir(0)));
        disk.set_hook(Some(Box::new(move |call: &Call<'_>| {
            (call.op == op).then(|| Fault::Fail(io::ErrorKind::StorageFull.into()))
        })));
        assert!(matches!(journal(&disk).replay(), Err(LogError::DiskFull { .. })), "{op:?}");
        disk.set_hook(None);
        assert!(journal(&disk).replay().expect("starts").concerns(&dir(0)), "{op:?}");
    }
}

#[test]
fn a_list_of_another_version_stops_the_start_and_is_kept() {
    let disk = in_use().disk.fork();
    let words = [2_u64, 1, 0].map(u64::to_le_bytes).concat();
    let bytes = [&words[..], &crc32c::crc32c(&words).to_le_bytes()[..]].concat();
    disk.damage(Path::new(LIST), bytes.clone()).expect("it is there");
    let refused = journal(&disk).replay().expect_err("nobody here can read it");
    assert!(refused.to_string().contains("version 2, this build reads 1"), "{refused}");
    assert_eq!(disk.contents(Path::new(LIST)).expect("it is still there"), bytes);
}

/// Release 0.3 would remove the files, and leave the list.
#[test]
fn files_are_listed_only_once_that_is_allowed_and_there_is_room() {
    let disk = formatted();
    let data = node(&disk).expect("starts");
    let (mut log, _) = data.open_partition(TOPIC, 0, config()).expect("a new log");
    let mut is_journaled = || flush_one(&data, &mut log, 1).expect("a healthy disk");
    assert_eq!([is_journaled(), is_journaled(), is_journaled()], [false, false, true]);
    assert!(!disk.exists(Path::new(LIST)).expect("a healthy disk"));
    data.journal().keep_file_list();
    disk.set_hook(Some(Box::new(|call: &Call<'_>| {
        (call.op == Op::Write && call.path == Path::new(LIST)).then(|| Fault::Fail(io::ErrorKind::StorageFull.into()))
    })));
    assert!(!is_journaled());
    disk.set_hook(None);
    assert!(is_journaled());
    let words = [1_u64, 1, 0].map(u64::to_le_bytes).concat();
    let golden = [&words[..], &crc32c::crc32c(&words).to_le_bytes()[..]].concat();
    assert_eq!(disk.contents(Path::new(LIST)).expect("reads"), golden, "the format changed: that is a new version");
}
