//! An empty last segment of a weaker format is replaced before anything is written to it.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use log::inspect::SegmentHeader;
use log::limits::SEGMENT_HEADER_BYTES;
use log::storage::Storage;
use log::storage::memory::{Call, Fault, MemStorage};
use log::{Log, LogError};

use crate::common::{batch, crash, disk, log_dir, open, read_all, tiny, try_open};
use crate::compaction::{compact, eager};

/// Makes a log whose batches are durable and whose last segment is empty.
type Setup = fn(&MemStorage) -> Log;

const SETUPS: [(&str, Setup); 7] = [
    ("never flushed", never_flushed),
    ("rolled", rolled),
    ("rolled and synced", rolled_and_synced),
    ("truncated", truncated),
    ("unsalted", unsalted),
    ("first compacted", |disk| compacted(disk, 0)),
    ("second compacted", |disk| compacted(disk, 1)),
];

fn never_flushed(disk: &MemStorage) -> Log {
    let (mut log, _) = open(disk, tiny());
    log.ensure_space(100).expect("there is room");
    log
}

/// Each batch has its own key, so compaction keeps them all.
fn filled(disk: &MemStorage, batches: u64) -> Log {
    let (mut log, _) = open(disk, tiny());
    (0..batches).for_each(|base| log.append(base, &batch(base, 1, 1, 500, base)).expect("append"));
    log.sync().expect("sync");
    log
}

fn rolled(disk: &MemStorage) -> Log {
    let mut log = filled(disk, 2);
    log.roll().expect("there is room");
    log
}

fn rolled_and_synced(disk: &MemStorage) -> Log {
    let mut log = rolled(disk);
    log.sync().expect("sync");
    log
}

fn truncated(disk: &MemStorage) -> Log {
    let mut log = filled(disk, 2);
    log.truncate(0).expect("truncate");
    log
}

/// As an earlier release leaves it: without a salt or an owner.
fn unsalted(disk: &MemStorage) -> Log {
    let elsewhere = Path::new("/data/unsalted");
    let (mut log, _) = Log::open(Arc::new(disk.clone()), elsewhere, tiny()).expect("a new log");
    log.ensure_space(100).expect("there is room");
    log.close_clean().expect("a sound disk");
    disk.rename(elsewhere, &log_dir()).and_then(|()| disk.sync_dir(Path::new("/data"))).expect("the name is free");
    let file = disk.open(&segment(0)).expect("it exists");
    file.write_at(128, &[0; 20]).and_then(|()| file.sync()).expect("a sound disk");
    open(disk, tiny()).0
}

/// Truncated to the base of the compacted segment with this number.
fn compacted(disk: &MemStorage, number: usize) -> Log {
    let mut log = filled(disk, 10);
    compact(&mut log, eager(0)).expect("a sound disk");
    let emptied = log.segments()[number];
    assert!(emptied.compacted > emptied.base, "{emptied:?}");
    assert_eq!(log.truncate(emptied.base).expect("truncate"), emptied.base);
    log
}

fn segment(base: u64) -> PathBuf {
    log_dir().join(format!("{base:020}.log"))
}

fn next_batch(log: &Log) -> Bytes {
    batch(log.end_offset(), 1, 1, 20, 99).into()
}

fn append(log: &mut Log) -> Result<(), LogError> {
    log.cover_epochs();
    log.append(log.end_offset(), &next_batch(log))
}

/// Checks that the next batch goes to a segment of version 4 and survives a power failure, and that no file is left over.
fn assert_goes_on(disk: &MemStorage, mut log: Log, context: &str) {
    let expected = [read_all(&log), vec![next_batch(&log)]].concat();
    append(&mut log).and_then(|()| log.sync()).unwrap_or_else(|e| panic!("{context}: {e}"));
    let last = disk.contents(&segment(log.segments().last().expect("it has one").base)).expect("it exists");
    assert!(SegmentHeader::parse(&last).expect("a header").covers_epochs(), "{context}");
    assert_no_temporary_file(disk, context);
    disk.crash(&mut || false);
    assert_eq!(read_all(&open(disk, tiny()).0), expected, "{context}");
}

fn assert_no_temporary_file(disk: &MemStorage, context: &str) {
    assert!(!disk.exists(&log_dir().join("segment.tmp")).expect("it lists"), "{context}");
}

#[test]
fn a_damaged_epoch_in_the_first_write_is_not_kept() {
    for (name, setup) in SETUPS {
        let disk = disk();
        let mut log = setup(&disk);
        let (base, before) = (log.end_offset(), read_all(&log));
        append(&mut log).expect("append");
        let disk = disk.fork();
        assert!(disk.flip(&segment(base), SEGMENT_HEADER_BYTES + 15, 1).expect("it exists"));
        let (log, recovery) = open(&disk, tiny());
        assert_eq!((read_all(&log), recovery.truncation.is_some()), (before, true), "{name}");
    }
}

#[test]
fn the_first_write_is_salted_even_if_epochs_are_not_covered() {
    for (name, setup) in SETUPS {
        let disk = disk();
        let mut log = setup(&disk);
        let (base, batch) = (log.end_offset(), next_batch(&log));
        log.append(base, &batch).expect("append");
        let stored = disk.contents(&segment(base)).expect("it exists");
        assert!(!stored[SEGMENT_HEADER_BYTES as usize..].starts_with(&batch), "{name}");
    }
}

/// After a power failure, the journal would put its bytes into the old file, which has another salt.
#[test]
fn the_journal_takes_nothing_until_the_name_of_the_new_file_is_durable() {
    let mut log = rolled_and_synced(&disk());
    for is_named in [false, true] {
        append(&mut log).expect("append");
        assert_eq!(log.flush_job().expect("dirty").journal_bytes().is_some(), is_named);
        log.sync().expect("sync");
    }
}

/// A flush that holds the old file runs after the replacement.
fn append_and_flush(log: &mut Log) -> Result<(), LogError> {
    let early = log.flush_job();
    append(log)?;
    if let Some(job) = early {
        log.flushed(job.run()?)?;
    }
    log.sync()
}

/// Crashes after `stop` calls. Without a seed, only the process dies. Returns whether the batch was durable by then.
fn crash_after(name: &str, setup: Setup, stop: u64, seed: Option<u64>) -> bool {
    let (disk, context) = (disk(), format!("{name}, cut at call {stop}, seed {seed:?}"));
    let mut log = setup(&disk);
    let before = read_all(&log);
    let (after, end) = ([before.clone(), vec![next_batch(&log)]].concat(), disk.calls() + stop);
    disk.set_hook(Some(Box::new(move |call: &Call<'_>| {
        (call.number >= end).then(|| Fault::Fail(io::Error::other("power is gone")))
    })));
    let is_durable = append_and_flush(&mut log).is_ok();
    match seed {
        Some(seed) => crash(&disk, seed + stop * 12),
        None => disk.kill_process(),
    }
    let (log, _) = try_open(&disk, tiny()).unwrap_or_else(|e| panic!("{context}: {e}"));
    let found = read_all(&log);
    assert!(found == after || (found == before && !is_durable), "{context}");
    assert_no_temporary_file(&disk, &context);
    assert_goes_on(&disk, log, &context);
    is_durable
}

#[test]
fn a_crash_at_any_call_of_a_replacement_loses_nothing_durable() {
    for (name, setup) in SETUPS {
        for seed in (0..12).map(Some).chain([None]) {
            let calls = (0..200).find(|stop| crash_after(name, setup, *stop, seed));
            assert!(calls.is_some_and(|calls| calls > 8), "{name}: {calls:?} calls");
        }
    }
}

#[test]
fn a_full_disk_at_any_call_of_a_replacement_leaves_the_log_as_it_was() {
    for (name, setup) in SETUPS {
        let whole = disk();
        let mut log = setup(&whole);
        let begin = whole.calls();
        append(&mut log).expect("append");
        let mut refused = 0;
        for at in begin..whole.calls() {
            let disk = disk();
            let mut log = setup(&disk);
            let before = log.segments();
            disk.set_hook(Some(Box::new(move |call: &Call<'_>| {
                (call.number == at).then(|| Fault::Short(30, io::ErrorKind::StorageFull.into()))
            })));
            let result = append(&mut log);
            let context = format!("{name}, call {at}: {result:?}");
            if matches!(result, Err(LogError::DiskFull { .. })) {
                refused += 1;
                assert_eq!(log.segments(), before, "{context}");
                assert_no_temporary_file(&disk, &context);
                assert_goes_on(&disk, log, &context);
            } else {
                assert_eq!(log.is_poisoned(), result.is_err(), "{context}");
            }
        }
        assert!(refused >= 4, "{name}: the file's creation, its space, its header and its name, but {refused} calls");
    }
}
