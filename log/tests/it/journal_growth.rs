//! The flush journal's files grow when many logs share them.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use log::limits::{JOURNAL_GROWTH, JOURNAL_MANY_LOGS};
use log::storage::Storage;
use log::storage::memory::{Call, Fault, MemStorage, Op};
use log::{Journal, JournalConfig, Log, LogConfig, make_durable};

use crate::common::*;

const SMALL: u64 = 128 * 1024;

fn journal(disk: &MemStorage) -> Arc<Journal> {
    let config = JournalConfig { file_bytes: SMALL, least_jobs: 1, ..JournalConfig::default() };
    let journal = Arc::new(Journal::new(Arc::new(disk.clone()), Path::new("/data"), config));
    assert!(journal.replay().expect("a sound disk").is_none(), "nothing is in doubt");
    journal
}

fn open_logs(disk: &MemStorage, count: usize) -> Vec<Log> {
    let config = || LogConfig { preallocate: false, ..LogConfig::default() };
    let open = |n| Log::open(Arc::new(disk.clone()), &PathBuf::from(format!("/data/{n}")), config()).expect("opens").0;
    (0..count).map(open).collect()
}

/// Makes one more record durable in each log.
fn round(journal: &Arc<Journal>, logs: &mut [Log]) {
    let append = |log: &mut Log| {
        log.append(log.end_offset(), &batch(log.end_offset(), 1, 1, 200, 1)).expect("append");
        log.flush_job().expect("dirty")
    };
    let outcomes = make_durable(Some(journal), logs.iter_mut().map(append).collect());
    for (log, outcome) in logs.iter_mut().zip(outcomes) {
        log.flushed(outcome.expect("a sound disk")).expect("applied");
    }
}

fn rounds(disk: &MemStorage, count: usize, bytes: u64) -> (Arc<Journal>, Vec<Log>) {
    let (journal, mut logs) = (journal(disk), open_logs(disk, count));
    while logs.iter().map(Log::size_bytes).sum::<u64>() < bytes {
        round(&journal, &mut logs);
        while journal.upkeep().expect("a sound disk") {}
    }
    (journal, logs)
}

fn file_lengths(disk: &MemStorage) -> Vec<u64> {
    let files = disk.files_below(Path::new("/data/journal")).expect("it exists");
    files.iter().map(|file| disk.contents(file).expect("listed").len() as u64).collect()
}

#[test]
fn files_grow_only_for_many_logs_and_only_if_there_is_room() {
    let cases = [
        (JOURNAL_MANY_LOGS, u64::MAX, SMALL * JOURNAL_GROWTH),
        (8, u64::MAX, SMALL),
        (JOURNAL_MANY_LOGS, 10 * SMALL, SMALL),
    ];
    for (logs, free, expected) in cases {
        let disk = disk();
        disk.set_free_space(free);
        rounds(&disk, logs, 4 * SMALL);
        assert_eq!(file_lengths(&disk), [expected; 2], "{logs} logs, {free} bytes free");
    }
}

#[test]
fn a_disk_that_fills_up_while_a_file_grows_leaves_it_as_it_was() {
    let disk = disk();
    disk.set_hook(Some(Box::new(|call: &Call<'_>| {
        let grows = call.op == Op::Write && call.path.starts_with("/data/journal") && call.position >= 2 * SMALL;
        grows.then(|| Fault::Fail(io::ErrorKind::StorageFull.into()))
    })));
    let (_, logs) = rounds(&disk, JOURNAL_MANY_LOGS, 4 * SMALL);
    assert_eq!(file_lengths(&disk), [SMALL; 2]);
    check(&disk, 0, logs[0].durable_end());
}

#[test]
fn a_broker_that_stops_does_not_wait_for_a_file_to_grow() {
    let disk = disk();
    let (journal, _logs) = rounds(&disk, JOURNAL_MANY_LOGS, SMALL);
    assert_eq!(file_lengths(&disk), [SMALL; 2]);
    journal.write_back_all().expect("a sound disk");
    assert_eq!(file_lengths(&disk), [SMALL; 2]);
}

fn check(disk: &MemStorage, seed: u64, durable: u64) {
    crash(disk, seed);
    journal(disk);
    assert!(file_lengths(disk).is_empty(), "seed {seed}: a start leaves nothing of the journal");
    for log in open_logs(disk, JOURNAL_MANY_LOGS) {
        assert_eq!(read_all(&log).len() as u64, durable, "seed {seed}: {}", log.dir().display());
    }
}

#[test]
fn a_power_failure_while_a_file_grows_loses_nothing() {
    let disk = disk();
    let (journal, mut logs) = rounds(&disk, JOURNAL_MANY_LOGS, SMALL / 2);
    let states = Arc::new(Mutex::new(Vec::new()));
    while file_lengths(&disk).iter().all(|len| *len == SMALL) {
        round(&journal, &mut logs);
        let (seen, kept) = (disk.clone(), states.clone());
        kept.lock().expect("nobody panics").clear();
        disk.set_hook(Some(Box::new(move |call: &Call<'_>| {
            // The writes of zeros are all alike.
            if call.op.changes_disk() && call.op != Op::Write && call.path.starts_with("/data/journal") {
                kept.lock().expect("nobody panics").push(seen.fork());
            }
            None
        })));
        while journal.upkeep().expect("a sound disk") {}
        disk.set_hook(None);
    }
    let states = states.lock().expect("nobody panics");
    assert!(states.len() >= 6, "two renames, the extension, and a sync of each");
    for (number, state) in (0..).zip(states.iter().chain([&disk])) {
        (0..3).for_each(|seed| check(&state.fork(), 4 * number + seed, logs[0].durable_end()));
        // Here the process is killed first, and the power fails after the next start.
        let restarted = state.fork();
        self::journal(&restarted);
        check(&restarted, 4 * number, logs[0].durable_end());
    }
}

/// The old frames of such a file would overwrite whatever a log has stored in their place since the start.
#[test]
fn a_file_that_was_gone_at_a_start_does_not_return_after_a_power_failure() {
    for was_growing in [true, false] {
        let disk = disk();
        let _killed = rounds(&disk, 8, SMALL / 2);
        for file in disk.files_below(Path::new("/data/journal")).expect("it exists") {
            let gone =
                if was_growing { disk.rename(&file, &file.with_file_name("unfinished")) } else { disk.remove(&file) };
            gone.expect("listed");
        }
        journal(&disk);
        disk.crash(&mut || false);
        assert!(file_lengths(&disk).is_empty(), "growing: {was_growing}");
    }
}
