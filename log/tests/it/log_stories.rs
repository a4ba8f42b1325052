//! The operations of a log on a simulated disk.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use log::inspect::inspect;
use log::retention::Arrival;
use log::storage::Storage;
use log::storage::memory::{Call, Fault, Op};
use log::{EpochStart, Log, LogConfig, LogError};
use protocol::batch::{BatchBuilder, Compression, Header, set_transactional, stamp};

use crate::common::*;

#[test]
fn nothing_is_created_before_the_first_append() {
    let disk = disk();
    let (log, recovery) = open(&disk, tiny());
    assert!(recovery.clean);
    assert_eq!((log.start_offset(), log.end_offset(), log.durable_end(), log.last_epoch()), (0, 0, 0, None));
    assert!(!disk.exists(&log_dir()).expect("exists"));
    log.close_clean().expect("nothing to close");
    assert!(!disk.exists(&log_dir()).expect("exists"));
}

#[test]
fn records_can_be_read_at_once_and_are_durable_after_a_flush() {
    let disk = disk();
    let (mut log, _) = open(&disk, tiny());
    let first = batch(0, 1, 3, 50, 1);
    log.append(0, &first).expect("append");
    assert_eq!((log.end_offset(), log.durable_end()), (3, 0));
    assert_eq!(log.read(1, 4096, u64::MAX, false).expect("read"), first);
    let job = log.flush_job().expect("dirty");
    assert_eq!(job.upto(), 3);
    let flushed = job.run().expect("flush");
    log.append(3, &batch(3, 1, 2, 50, 2)).expect("append during a flush");
    assert_eq!(log.flushed(flushed).expect("apply"), Some(3));
    assert_eq!((log.end_offset(), log.durable_end()), (5, 3));
    disk.crash(&mut || false);
    let (log, recovery) = open(&disk, tiny());
    assert_eq!((log.end_offset(), log.durable_end()), (3, 3));
    assert_eq!(recovery.truncation, None, "reserved zeros are no cut");
    assert_eq!(read_all(&log), [first]);
}

#[test]
fn an_append_must_continue_the_log() {
    let disk = disk();
    let (mut log, _) = open(&disk, LogConfig { max_batch_bytes: 2000, ..tiny() });
    log.append(0, &batch(0, 5, 3, 50, 1)).expect("append");
    let mut refused = |at: u64, batch: &[u8], expected: &str| match log.append(at, batch) {
        Err(LogError::NotNext(why)) => assert_eq!(why, expected),
        other => panic!("{other:?}, expected {expected}"),
    };
    refused(2, &batch(2, 5, 1, 1, 1), "it is for offset 2, but the log ends at 3");
    refused(3, &batch(4, 5, 1, 1, 1), "batch has base offset 4, expected 3");
    refused(3, &batch(3, 4, 1, 1, 1), "leader epoch falls from 5 to 4");
    let mut unstamped = batch(3, 5, 1, 1, 1);
    unstamped[12..16].copy_from_slice(&(-1i32).to_be_bytes());
    refused(3, &unstamped, "batch has no leader epoch");
    let shorter = batch(3, 5, 1, 1, 1);
    assert!(matches!(log.append(3, &shorter[..shorter.len() - 1]), Err(LogError::Batch(_))));
    assert!(matches!(log.append(3, &batch(3, 5, 1, 3000, 1)), Err(LogError::Batch(_))));
    log.append(3, &batch(3, 6, 1, 1, 1)).expect("a refused append changes nothing");
    assert_eq!(log.epochs().entries(), [EpochStart { epoch: 5, start: 0 }, EpochStart { epoch: 6, start: 3 }]);
}

#[test]
fn reads_respect_their_bounds() {
    let disk = disk();
    let (mut log, _) = open(&disk, tiny());
    let batches: Vec<Vec<u8>> = (0..40).map(|i| batch(i * 2, 1, 2, 60, i)).collect();
    for (i, b) in batches.iter().enumerate() {
        log.append(i as u64 * 2, b).expect("append");
    }
    assert!(log.segments().len() > 2, "the log rolled");
    log.sync().expect("sync");
    let one = batches[0].len();
    assert_eq!(log.read(1, one - 1, u64::MAX, false).expect("too small").len(), 0);
    assert_eq!(log.read(1, one - 1, u64::MAX, true).expect("one anyway"), batches[0]);
    assert_eq!(log.read(0, 2 * one, 4, false).expect("two"), [&*batches[0], &*batches[1]].concat());
    assert_eq!(log.read(0, usize::MAX / 2, 3, true).expect("bounded"), batches[0], "nothing reaches the bound");
    assert_eq!(log.read(0, 1 << 20, 0, true).expect("nothing").len(), 0);
    assert_eq!(log.read(80, 1 << 20, u64::MAX, true).expect("at the end").len(), 0);
    assert!(matches!(log.read(81, 1, u64::MAX, true), Err(LogError::AboveEnd { offset: 81, end: 80 })));
    assert_eq!(read_all(&log).concat(), batches.concat());
    for at in 0..80 {
        let bytes = log.read(at, 1, u64::MAX, true).expect("any offset");
        assert_eq!(bytes, batches[at as usize / 2], "offset {at}");
    }
}

#[test]
fn offsets_are_found_by_time() {
    let disk = disk();
    let (mut log, _) = open(&disk, tiny());
    for i in 0..60 {
        log.append(i * 3, &batch(i * 3, 1, 3, 60, i)).expect("append");
    }
    log.sync().expect("sync");
    log.drop_head(10).expect("drop");
    for (timestamp, expected) in [
        (0, Some((10, 1_000_100))),
        (1_000_101, Some((11, 1_000_110))),
        (1_000_500, Some((50, 1_000_500))),
        (1_001_790, Some((179, 1_001_790))),
        (1_001_791, None),
    ] {
        assert_eq!(log.offset_for_time(timestamp).expect("search"), expected, "time {timestamp}");
    }
}

fn timed(base: u64, timestamps: &[i64]) -> Vec<u8> {
    let mut builder = BatchBuilder::new(Compression::None);
    for timestamp in timestamps {
        builder.push(*timestamp, None, Some(&[7; 60]), &[]).expect("small record");
    }
    let mut bytes = builder.build().expect("small batch");
    stamp(&mut bytes, base, 1);
    bytes
}

#[test]
fn the_newest_record_is_found_among_those_that_are_left() {
    let mut dice = Dice(5);
    for round in 0..40 {
        let disk = disk();
        let (mut log, _) = open(&disk, tiny());
        assert_eq!(log.newest_record(u64::MAX).expect("empty"), None);
        // Timestamps rise, more or less, in every second log.
        let step = if round % 2 == 0 { 10 } else { 0 };
        let (mut times, mut ends) = (Vec::new(), vec![0]);
        for _ in 0..60 {
            let base = times.len() as u64;
            let batch: Vec<i64> = (0..=dice.below(3)).map(|n| ((base + n) * step + dice.below(50)) as i64).collect();
            log.append(base, &timed(base, &batch)).expect("append");
            times.extend(batch);
            ends.push(times.len() as u64);
        }
        log.sync().expect("sync");
        let start = dice.below(times.len() as u64);
        log.drop_head(start).expect("drop");
        for upto in ends {
            let left = &times[start as usize..upto.max(start) as usize];
            let newest = left.iter().max().copied();
            let first = left.iter().position(|time| Some(*time) == newest);
            let expected = first.map(|at| start + at as u64).zip(newest);
            assert_eq!(log.newest_record(upto).expect("search"), expected, "round {round}, {start}..{upto}");
        }
    }
}

#[test]
fn records_are_found_by_time_without_reading_the_others() {
    let (disk, config) = (disk(), LogConfig { index_interval_bytes: 200, ..LogConfig::default() });
    let (mut log, _) = open(&disk, config.clone());
    for base in 0..2_000 {
        let time = match base {
            0 => 900,
            1_500 => 500,
            _ => 7,
        };
        log.append(base, &timed(base, &[time])).expect("append");
    }
    log.sync().expect("sync");
    log.drop_head(1).expect("drop");
    let look = |log: &Log| {
        let read = Arc::new(AtomicUsize::new(0));
        let count = read.clone();
        disk.set_hook(Some(Box::new(move |call: &Call<'_>| {
            if call.op == Op::Read {
                count.fetch_add(call.len, Ordering::Relaxed);
            }
            None
        })));
        assert_eq!(log.newest_record(u64::MAX).expect("search"), Some((1_500, 500)));
        assert_eq!(log.newest_record(1_000).expect("search"), Some((1, 7)));
        assert_eq!(log.offset_for_time(8).expect("search"), Some((1_500, 500)));
        assert_eq!(log.offset_for_time(501).expect("search"), None);
        disk.set_hook(None);
        let (read, whole) = (read.load(Ordering::Relaxed), log.size_bytes() as usize);
        assert!(read < whole / 10, "{read} of {whole} bytes");
    };
    look(&log);
    log.close_clean().expect("close");
    look(&open(&disk, config).0);
}

#[test]
fn a_flush_that_runs_after_a_close_does_not_touch_the_directory() {
    let disk = disk();
    let (mut log, _) = open(&disk, tiny());
    log.append(0, &batch(0, 1, 2, 50, 1)).expect("append");
    let late = log.flush_job().expect("dirty");
    log.close_clean().expect("closes");
    disk.rename(&log_dir(), Path::new("/data/aside")).expect("the directory is moved away");
    let outcome = late.run().expect("a log that was closed has nothing left to sync");
    assert_eq!(outcome.upto(), 2);
    assert!(!disk.exists(&log_dir()).expect("exists"), "and puts nothing where another may be begun");
}

#[test]
fn a_flush_older_than_a_truncation_is_void() {
    let disk = disk();
    let (mut log, _) = open(&disk, tiny());
    log.append(0, &batch(0, 1, 2, 50, 1)).expect("append");
    log.append(2, &batch(2, 1, 2, 50, 2)).expect("append");
    let before = log.flush_job().expect("dirty");
    let ran = log.flush_job().expect("dirty").run().expect("flush that ends before the truncation");
    assert_eq!(log.truncate(2).expect("truncate"), 2);
    let late = before.run().expect("flush that ends after the truncation");
    log.append(2, &batch(2, 2, 2, 50, 3)).expect("append");
    assert_eq!(log.flushed(ran).expect("apply"), None);
    assert_eq!(log.flushed(late).expect("apply"), None);
    assert_eq!(log.durable_end(), 2, "bytes written after the cut do not count as synced");
    disk.crash(&mut || false);
    let (log, _) = open(&disk, tiny());
    assert_eq!(log.end_offset(), 2);
}

#[test]
fn a_truncation_removes_whole_batches_and_their_epochs() {
    let disk = disk();
    let (mut log, _) = open(&disk, tiny());
    for i in 0..40 {
        log.append(i * 4, &batch(i * 4, 1 + i as u32 / 10, 4, 40, i)).expect("append");
    }
    assert!(log.segments().len() > 3);
    assert_eq!(log.truncate(150).expect("in the last segment"), 148);
    assert_eq!(log.truncate(41).expect("far below"), 40);
    assert_eq!((log.end_offset(), log.durable_end(), log.last_epoch()), (40, 40, Some(1)));
    assert!(matches!(log.truncate(41), Err(LogError::AboveEnd { .. })));
    log.append(40, &batch(40, 9, 1, 40, 7)).expect("append");
    log.sync().expect("sync");
    disk.crash(&mut || false);
    let (log, _) = open(&disk, tiny());
    assert_eq!((log.end_offset(), log.last_epoch()), (41, Some(9)));
    assert_eq!(read_all(&log).len(), 11);
}

#[test]
fn dropping_the_head_keeps_the_epoch_at_the_log_start() {
    let disk = disk();
    let (mut log, _) = open(&disk, tiny());
    for i in 0..40 {
        log.append(i * 4, &batch(i * 4, 1 + i as u32 / 20, 4, 40, i)).expect("append");
    }
    let dropped = log.drop_head(70).expect("drop");
    assert!(dropped.segments > 0);
    assert!(matches!(log.read(69, 1, u64::MAX, true), Err(LogError::BelowStart { offset: 69, start: 70 })));
    log.sync().expect("sync");
    let epochs = log.epochs().clone();
    assert_eq!(epochs.entries()[0], EpochStart { epoch: 1, start: 0 });
    let all = read_all(&log);
    disk.crash(&mut || false);
    let (mut log, recovery) = open(&disk, tiny());
    assert_eq!(recovery.truncation, None);
    assert_eq!((log.start_offset(), log.end_offset()), (70, 160));
    assert_eq!(log.epochs(), &epochs);
    assert_eq!(read_all(&log), all);
    log.drop_head(160).expect("everything");
    assert_eq!((log.start_offset(), log.last_epoch()), (160, Some(2)));
    disk.crash(&mut || true);
    let (log, _) = open(&disk, tiny());
    assert_eq!((log.start_offset(), log.end_offset(), log.last_epoch()), (160, 160, Some(2)));
}

#[test]
fn a_truncation_to_a_log_start_inside_a_batch_keeps_the_epochs_of_deleted_records() {
    let disk = disk();
    let (mut log, _) = open(&disk, tiny());
    for (base, epoch) in [(0, 1), (4, 2), (8, 3)] {
        log.append(base, &batch(base, epoch, 4, 40, base)).expect("append");
    }
    log.drop_head(6).expect("drop");
    assert_eq!(log.truncate(7).expect("truncate"), 6);
    let history = [EpochStart { epoch: 1, start: 0 }, EpochStart { epoch: 2, start: 4 }];
    assert_eq!(log.epochs().history_below(6), history);
    disk.crash(&mut || false);
    assert_eq!(open(&disk, tiny()).0.epochs().history_below(6), history);
}

#[test]
fn a_reset_log_begins_at_the_new_offset() {
    let disk = disk();
    let (mut log, _) = open(&disk, tiny());
    log.reset(500).expect("before anything");
    log.append(500, &batch(500, 3, 2, 50, 1)).expect("append");
    log.sync().expect("sync");
    log.reset(500).expect("same place");
    assert_eq!((log.start_offset(), log.end_offset(), log.last_epoch()), (500, 500, None));
    log.append(500, &batch(500, 1, 2, 50, 2)).expect("a lower epoch: nothing is left to compare with");
    disk.crash(&mut || true);
    let (log, _) = open(&disk, tiny());
    assert_eq!((log.start_offset(), log.end_offset(), log.last_epoch()), (500, 502, Some(1)));
}

#[test]
fn after_a_clean_stop_a_start_writes_nothing() {
    let disk = disk();
    let (mut log, _) = open(&disk, tiny());
    for i in 0..40 {
        log.append(i * 4, &batch(i * 4, 1, 4, 40, i)).expect("append");
    }
    log.close_clean().expect("close");
    disk.crash(&mut || false);
    disk.set_hook(Some(Box::new(|call: &Call<'_>| {
        assert!(!call.op.changes_disk(), "{call:?} after a clean stop");
        None
    })));
    let (log, recovery) = open(&disk, tiny());
    assert!(recovery.clean);
    assert_eq!(log.durable_end(), 160);
    log.close_clean().expect("closing an untouched log writes nothing");
}

#[test]
fn what_recovery_keeps_is_synced_before_it_is_seen() {
    let disk = disk();
    let (mut log, _) = open(&disk, tiny());
    log.append(0, &batch(0, 1, 2, 50, 1)).expect("append");
    log.sync().expect("sync");
    for i in 1..30 {
        log.append(i * 2, &batch(i * 2, 1, 2, 50, i)).expect("append");
    }
    assert!(log.segments().len() > 1);
    disk.kill_process();
    let (log, recovery) = open(&disk, tiny());
    assert!(recovery.kept_bytes > 0 && recovery.truncated_at_most_one_unfinished_batch());
    assert_eq!((log.end_offset(), log.durable_end()), (60, 60));
    disk.crash(&mut || false);
    let (log, recovery) = open(&disk, tiny());
    assert_eq!((log.end_offset(), recovery.kept_bytes), (60, 0), "the mark was made durable too");
}

#[test]
fn the_end_mark_of_an_idle_log_is_durable() {
    let disk = disk();
    let (mut log, _) = open(&disk, tiny());
    log.append(0, &batch(0, 1, 2, 50, 1)).expect("append");
    log.sync().expect("sync");
    assert!(log.needs_idle_mark());
    log.idle_mark().expect("idle");
    assert!(!log.needs_idle_mark());
    disk.crash(&mut || false);
    let (_, recovery) = open(&disk, tiny());
    assert_eq!(recovery.kept_bytes, 0);
}

#[test]
fn a_full_disk_refuses_before_an_offset_is_given() {
    let disk = disk();
    let (mut log, _) = open(&disk, LogConfig::default());
    let full = Arc::new(AtomicBool::new(false));
    let hook = full.clone();
    disk.set_hook(Some(Box::new(move |call: &Call<'_>| {
        let refuse = call.op == Op::Preallocate && hook.load(Ordering::Relaxed);
        refuse.then(|| Fault::Fail(std::io::ErrorKind::StorageFull.into()))
    })));
    log.append(0, &batch(0, 1, 1, 9000, 1)).expect("within the first reservation");
    full.store(true, Ordering::Relaxed);
    assert!(matches!(log.append(1, &batch(1, 1, 1, 9000, 1)), Err(LogError::DiskFull { .. })));
    assert!(!log.is_poisoned());
    log.append(1, &batch(1, 1, 1, 100, 2)).expect("what fits still fits");
    full.store(false, Ordering::Relaxed);
    log.append(2, &batch(2, 1, 1, 9000, 3)).expect("space is back");
    log.sync().expect("sync");
    assert_eq!(read_all(&log).len(), 3);
}

#[test]
fn a_full_disk_at_the_roll_leaves_the_log_as_it_was() {
    let disk = disk();
    let (mut log, _) = open(&disk, tiny());
    let mut next = 0;
    while log.segments().len() < 2 {
        log.append(next, &batch(next, 1, 1, 600, 1)).expect("append");
        next += 1;
    }
    while log.size_bytes() < 3500 {
        log.append(next, &batch(next, 1, 1, 600, 1)).expect("append");
        next += 1;
    }
    disk.set_hook(Some(Box::new(|call: &Call<'_>| {
        (call.op == Op::Preallocate).then(|| Fault::Fail(std::io::ErrorKind::StorageFull.into()))
    })));
    let segments = log.segments();
    assert!(matches!(log.append(next, &batch(next, 1, 1, 1000, 1)), Err(LogError::DiskFull { .. })));
    assert_eq!(log.segments(), segments);
    disk.set_hook(None);
    log.append(next, &batch(next, 1, 1, 1000, 1)).expect("space is back");
    assert_eq!(log.segments().len(), segments.len() + 1);
}

/// No file can grow until the flag is lowered. End marks can still be written.
fn fill(disk: &log::storage::memory::MemStorage) -> Arc<AtomicBool> {
    let full = Arc::new(AtomicBool::new(true));
    let hook = full.clone();
    disk.set_hook(Some(Box::new(move |call: &Call<'_>| {
        let grows = matches!(call.op, Op::Create | Op::CreateDir | Op::Preallocate)
            || (call.op == Op::Write && call.position >= 4096);
        let refuse = grows && hook.load(Ordering::Relaxed);
        refuse.then(|| Fault::Short(100, std::io::ErrorKind::StorageFull.into()))
    })));
    full
}

#[test]
fn a_head_drop_without_room_changes_nothing_and_works_when_there_is_some() {
    let disk = disk();
    let (mut log, _) = open(&disk, tiny());
    for next in 0..20 {
        log.append(next, &batch(next, 1, 1, 600, 1)).expect("append");
    }
    log.sync().expect("sync");
    let segments = log.segments();
    let full = fill(&disk);
    assert!(matches!(log.drop_head(10), Err(LogError::DiskFull { .. })));
    assert!(!log.is_poisoned());
    assert_eq!((log.start_offset(), log.segments()), (0, segments));
    full.store(false, Ordering::Relaxed);
    assert!(log.drop_head(10).expect("there is room").segments > 0);
    disk.crash(&mut || false);
    assert_eq!(open(&disk, tiny()).0.start_offset(), 10);
}

#[test]
fn an_unreserved_append_without_room_is_refused_and_its_torn_bytes_never_count() {
    for reopen in [false, true] {
        let disk = disk();
        let config = LogConfig { preallocate: false, ..tiny() };
        let (mut log, _) = open(&disk, config.clone());
        log.append(0, &batch(0, 1, 1, 600, 1)).expect("append");
        log.sync().expect("sync");
        let full = fill(&disk);
        assert!(matches!(log.append(1, &batch(1, 1, 1, 600, 2)), Err(LogError::DiskFull { .. })));
        assert!(!log.is_poisoned());
        log.idle_mark().expect("marks need no room");
        full.store(false, Ordering::Relaxed);
        if reopen {
            log.close_clean().expect("the torn bytes are cut off");
            log = open(&disk, config.clone()).0;
        }
        for next in 1..20 {
            log.append(next, &batch(next, 1, 1, 600, 3)).expect("there is room");
        }
        log.sync().expect("sync");
        disk.crash(&mut || false);
        assert_eq!(read_all(&open(&disk, config).0).len(), 20);
    }
}

#[test]
fn a_first_flush_without_room_marks_nothing_and_is_done_later() {
    let disk = disk();
    let (mut log, _) = open(&disk, tiny());
    log.append(0, &batch(0, 1, 1, 600, 1)).expect("append");
    let full = fill(&disk);
    assert!(matches!(log.sync(), Err(LogError::DiskFull { .. })));
    assert!(!log.is_poisoned());
    assert_eq!(log.durable_end(), 0);
    full.store(false, Ordering::Relaxed);
    log.sync().expect("there is room");
    disk.crash(&mut || false);
    assert_eq!(open(&disk, tiny()).0.end_offset(), 1);
}

#[test]
fn without_space_a_finalized_segment_has_no_index_file() {
    let disk = disk();
    let (mut log, _) = open(&disk, tiny());
    let mut next = 0;
    while log.segments().len() < 2 {
        log.append(next, &batch(next, 1, 1, 600, 1)).expect("append");
        next += 1;
    }
    log.append(next, &batch(next, 1, 1, 10, 1)).expect("append");
    disk.set_hook(Some(Box::new(|call: &Call<'_>| {
        let index = call.path.to_string_lossy().contains("index");
        (index && call.op == Op::Create).then(|| Fault::Fail(std::io::ErrorKind::StorageFull.into()))
    })));
    log.sync().expect("an index only saves time");
    assert!(log.segments()[0].finalized);
    disk.crash(&mut || false);
    assert_eq!(open(&disk, tiny()).0.end_offset(), next + 1);
}

/// Some time, in ms.
const NOW: i64 = 1_800_000_000_000;
const WEEK: u64 = 7 * 86_400_000;

fn undated(base: u64) -> Vec<u8> {
    batch(base, 1, 1, 10, 1)
}

#[test]
fn a_segment_rolls_by_the_arrival_of_its_first_record() {
    let disk = disk();
    let (mut log, _) = open(&disk, tiny());
    assert!(!log.roll_if_old(NOW, 0).expect("empty"));
    log.append_arrived(0, [&undated(0), &[]], Arrival::at(NOW)).expect("append");
    assert!(!log.roll_if_old(NOW + 1_000, 1_000).expect("young"));
    assert!(log.roll_if_old(NOW + 1_001, 1_000).expect("old"));
    assert!(!log.roll_if_old(i64::MAX, 1_000).expect("the new one is empty"));
    log.sync().expect("sync");
    assert!(log.segments()[0].finalized);
    log.drop_head(1).expect("drop");
    assert_eq!(log.segments().len(), 1);
    disk.crash(&mut || false);
    let (log, _) = open(&disk, tiny());
    assert_eq!((log.start_offset(), log.end_offset(), log.last_epoch()), (1, 1, Some(1)));
}

#[test]
fn the_active_segment_rolls_when_all_its_records_have_expired() {
    let (disk, config) = (disk(), LogConfig { retention_ms: Some(WEEK), ..tiny() });
    let (mut log, _) = open(&disk, config);
    log.append_arrived(0, [&undated(0), &[]], Arrival::at(NOW)).expect("append");
    log.append_arrived(1, [&undated(1), &[]], Arrival::at(NOW + 1_000)).expect("append");
    let over = NOW + WEEK as i64;
    assert!(!log.roll_if_old(over + 1_000, u64::MAX).expect("the second record is a week old"));
    assert!(log.roll_if_old(over + 1_001, u64::MAX).expect("and now older"));
}

#[test]
fn segment_dates_survive_a_power_failure_and_a_clean_stop() {
    for reuse in [false, true] {
        let (disk, config) = (disk(), LogConfig { reuse, retention_ms: Some(WEEK), ..tiny() });
        let (mut log, _) = open(&disk, config.clone());
        let mut next = 0;
        while log.segments().len() < 2 {
            let now = Arrival::at(NOW + next as i64);
            log.append_arrived(next, [&batch(next, 1, 1, 500, 1), &[]], now).expect("append");
            next += 1;
        }
        log.idle_mark().expect("idle");
        let known = newest(&log);
        assert_eq!(known, [Some(NOW + next as i64 - 2), Some(NOW + next as i64 - 1)]);
        drop(log);
        disk.crash(&mut || false);
        let (log, _) = open(&disk, config.clone());
        assert_eq!(newest(&log), known, "a power cut");
        log.close_clean().expect("close");
        let (mut log, _) = open(&disk, config);
        assert_eq!(newest(&log), known, "a clean stop");
        date_all(&mut log, NOW + 1_000_000);
        assert_eq!(newest(&log), known, "they have dates already");
    }
}

const DAY: i64 = 86_400_000;

/// From when the age of each segment counts.
fn newest(log: &Log) -> Vec<Option<i64>> {
    log.segments().iter().map(|s| s.newest).collect()
}

/// Several retention runs: each one writes the dates of one segment.
fn date_all(log: &mut Log, now: i64) {
    (0..4).for_each(|_| log.date_segments(Arrival::at(now)).expect("a sound disk"));
}

/// A record that is a month old.
fn old(base: u64) -> Vec<u8> {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(NOW - 30 * DAY, None, Some(&[7; 500]), &[]).expect("small record");
    let mut bytes = builder.build().expect("small batch");
    stamp(&mut bytes, base, 1);
    bytes
}

/// Imported records can be read for a while.
#[test]
fn imported_records_stay_even_if_the_process_died_before_marking_them() {
    // Both the last segment and the one before it may have batches above their end marks.
    for segments in [1, 2] {
        let (disk, config) = (disk(), LogConfig { retention_ms: Some(WEEK), ..tiny() });
        let (mut log, _) = open(&disk, config.clone());
        log.append_arrived(0, [&old(0), &[]], Arrival::at(NOW)).expect("append");
        log.idle_mark().expect("idle");
        while log.end_offset() < 2 || log.segments().len() < segments {
            let next = log.end_offset();
            log.append_arrived(next, [&old(next), &[]], Arrival::at(NOW)).expect("append");
        }
        drop(log);
        disk.kill_process();
        let (mut log, recovery) = open(&disk, config.clone());
        assert!(recovery.kept_bytes > 0, "{recovery:?}");
        assert!(log.segments().iter().all(|s| s.newest.is_none()), "nobody noted when they came");
        date_all(&mut log, NOW + 1_000);
        let a_day = vec![Some(NOW + 1_000 - 6 * DAY); segments];
        assert_eq!(newest(&log), a_day, "they stay for a day");
        drop(log);
        disk.kill_process();
        let (mut log, _) = open(&disk, config);
        date_all(&mut log, NOW + DAY);
        assert_eq!(newest(&log), a_day, "and not for another one after the next start");
    }
}

#[test]
fn segments_without_dates_count_from_the_first_retention_run() {
    let disk = disk();
    let (mut log, _) = open(&disk, tiny());
    log.append(0, &undated(0)).expect("append");
    log.roll().expect("roll");
    log.append(1, &undated(1)).expect("append");
    log.sync().expect("sync");
    assert!(log.segments().iter().all(|s| s.newest.is_none()));
    date_all(&mut log, NOW);
    date_all(&mut log, NOW + 5);
    assert_eq!(newest(&log), [Some(NOW); 2]);
}

/// The date of a segment must not depend on the last start.
#[test]
fn restarts_do_not_keep_old_segments_without_dates() {
    let (disk, config) = (disk(), LogConfig { retention_ms: Some(WEEK), ..tiny() });
    let (mut log, _) = open(&disk, config.clone());
    for (base, records) in [(0, old(0)), (1, undated(1)), (2, old(2))] {
        log.roll().expect("roll");
        log.append(base, &records).expect("append");
    }
    log.close_clean().expect("close");
    for day in 0..3 {
        let (mut log, _) = open(&disk, config.clone());
        date_all(&mut log, NOW + day * DAY);
        // By its timestamp; it has none, so by the first run; it was not finalized, so it stays for a day.
        let expected = [Some(NOW - 30 * DAY), Some(NOW), Some(NOW - 6 * DAY)];
        assert_eq!(newest(&log), expected, "after {day} days");
        drop(log);
        disk.kill_process();
    }
}

#[test]
fn a_damaged_segment_that_cannot_be_dated_keeps_its_records() {
    let disk = disk();
    let (mut log, _) = open(&disk, tiny());
    for base in 0..2 {
        log.roll().expect("roll");
        log.append(base, &undated(base)).expect("append");
    }
    log.close_clean().expect("close");
    let (mut log, _) = open(&disk, tiny());
    let first = log_dir().join("00000000000000000000.log");
    assert!(disk.flip(&first, 0, 0).expect("it can be damaged"));
    date_all(&mut log, NOW);
    log.append(2, &undated(2)).expect("the log goes on");
    assert_eq!(read_all(&log).len(), 3);
}

/// Dates are written together with the end mark, and not synced.
#[test]
fn a_power_failure_after_dates_were_written_loses_no_record() {
    for keep in [false, true] {
        let disk = disk();
        let (mut log, _) = open(&disk, tiny());
        log.append(0, &undated(0)).expect("append");
        log.roll().expect("roll");
        log.append(1, &undated(1)).expect("append");
        log.idle_mark().expect("idle");
        date_all(&mut log, NOW);
        assert!(log.needs_idle_mark(), "the date of the segment being written is to be synced");
        drop(log);
        let mut kept = keep;
        disk.crash(&mut || {
            kept = !kept;
            kept
        });
        let (log, recovery) = open(&disk, tiny());
        assert_eq!((read_all(&log).len(), recovery.truncation), (2, None));
    }
}

#[test]
fn inspection_sees_every_batch_and_what_is_not_marked() {
    let disk = disk();
    let (mut log, _) = open(&disk, tiny());
    for i in 0..30 {
        log.append(i, &batch(i, 1, 1, 150, i)).expect("append");
    }
    log.idle_mark().expect("idle");
    log.append(30, &batch(30, 2, 1, 150, 1)).expect("append");
    let all = read_all(&log);
    let storage: Arc<dyn Storage> = Arc::new(disk.clone());
    let mut seen = Vec::new();
    let report = inspect(&storage, &log_dir(), &mut |place| {
        assert_eq!(place.above_mark, place.header.base_offset == 30);
        seen.push(bytes::Bytes::copy_from_slice(place.bytes));
    });
    let report = report.expect("inspection");
    assert_eq!(seen, all);
    assert_eq!(report.damage, None);
    assert_eq!(report.segments.iter().map(|s| s.batches).sum::<u64>(), 31);
    assert!(report.recovery.kept_bytes > 0 && report.segments.iter().all(|s| s.stopped.is_none()));
    assert_eq!(report.segments.last().map(|s| (s.marked, s.next)), Some((30, 31)));
}

#[test]
fn after_a_crash_only_batches_behind_the_index_are_read() {
    let disk = disk();
    let (mut log, _) = open(&disk, LogConfig::default());
    let mut written = 0;
    for i in 0..200 {
        let bytes = batch(i, 1, 1, 60_000, i);
        written += bytes.len();
        log.append(i, &bytes).expect("append");
        log.sync().expect("sync");
    }
    disk.kill_process();
    let read = Arc::new(AtomicUsize::new(0));
    let count = read.clone();
    disk.set_hook(Some(Box::new(move |call: &Call<'_>| {
        // Without the reserved space behind the last batch.
        if call.op == Op::Read && call.position < written as u64 {
            count.fetch_add(call.len.min(written - call.position as usize), Ordering::Relaxed);
        }
        None
    })));
    let (log, recovery) = open(&disk, LogConfig::default());
    assert_eq!((log.end_offset(), recovery.truncation), (200, None));
    let read = read.load(Ordering::Relaxed);
    assert!(read < written / 2, "{read} of {written} bytes read again");
    disk.set_hook(None);
    assert_eq!(log.read(3, 1, u64::MAX, true).expect("read"), batch(3, 1, 1, 60_000, 3));
}

#[test]
fn logs_and_jobs_move_between_threads() {
    fn is_send<T: Send>() {}
    is_send::<log::Log>();
    is_send::<log::FlushJob>();
    is_send::<log::Flushed>();
}

#[test]
fn headers_are_read_from_any_offset_on() {
    let disk = disk();
    let (mut log, _) = open(&disk, tiny());
    for i in 0..60 {
        let payload = if i % 9 == 0 { 800 } else { 30 };
        log.append(i * 2, &batch(i * 2, 1, 2, payload, i)).expect("append");
    }
    assert!(log.segments().len() > 3, "the log rolled");
    let headers = |from| {
        let mut found = Vec::new();
        log.headers(from, |header| found.push((header.base_offset, header.total_len() as u64))).expect("sound");
        found
    };
    for from in [0, 1, 57, 119, 120] {
        let bases: Vec<u64> = headers(from).into_iter().map(|(base, _)| base).collect();
        assert_eq!(bases, (from / 2..60).map(|i| i * 2).collect::<Vec<_>>(), "from {from}");
    }
    let bytes = |from| headers(from).iter().map(|(_, bytes)| bytes).sum::<u64>();
    let last = bytes(log.offset_before_end(3_000).expect("sound"));
    assert!((3_000..6_000).contains(&last), "{last} bytes");
    assert_eq!(log.offset_before_end(1 << 30).expect("sound"), 0);
}

#[test]
fn a_log_with_durable_records_has_the_note_that_was_stored_before_them() {
    let disk = disk();
    let (mut log, _) = open(&disk, tiny());
    assert_eq!((log.load_producer_snapshot().expect("no disk error"), log.has_producer_snapshot()), (None, false));
    log.store_producer_snapshot(b"first").expect("there is room");
    log.append(0, &batch(0, 1, 1, 50, 1)).expect("append");
    log.sync().expect("sync");
    log.store_producer_snapshot(b"second").expect("there is room");
    drop(log);
    let (mut log, _) = open(&disk, tiny());
    assert_eq!(log.load_producer_snapshot().expect("no disk error").as_deref(), Some(&b"second"[..]));
    drop(log);
    disk.crash(&mut || false);
    let (mut log, _) = open(&disk, tiny());
    assert!(log.load_producer_snapshot().expect("no disk error").is_some(), "nothing says what is in it");
    assert_eq!(log.end_offset(), 1);
}

#[test]
fn a_page_of_the_note_is_there_if_a_later_record_is_durable() {
    let disk = disk();
    let (mut log, _) = open(&disk, tiny());
    log.store_producer_snapshot(b"note").expect("there is room");
    log.append(0, &batch(0, 1, 1, 50, 1)).expect("append");
    log.sync().expect("sync");
    for name in ["one", "two"] {
        assert_eq!(log.load_snapshot_page(name).expect("no disk error"), None);
        log.store_snapshot_page(name, name.as_bytes()).expect("there is room");
    }
    log.append(1, &batch(1, 1, 1, 50, 1)).expect("append");
    log.sync().expect("sync");
    log.remove_snapshot_page("one").expect("no disk error");
    log.remove_snapshot_page("one").expect("it is gone already");
    let pages = |log: &Log| ["one", "two"].map(|name| log.load_snapshot_page(name).expect("no disk error"));
    assert_eq!(pages(&log), [None, Some(b"two".to_vec())]);
    drop(log);
    disk.crash(&mut || false);
    let (mut log, _) = open(&disk, tiny());
    assert!(pages(&log)[1].is_some() && log.load_producer_snapshot().expect("no disk error").is_some());
}

#[test]
fn control_batches_come_with_their_bytes_and_others_with_their_headers() {
    let disk = disk();
    let (mut log, _) = open(&disk, tiny());
    let mut controls = Vec::new();
    for i in 0..60 {
        let mut next = batch(i * 2, 1, 2, if i % 9 == 0 { 800 } else { 30 }, i);
        if i % 4 == 0 {
            set_transactional(&mut next, true);
            controls.push(next.clone());
        }
        log.append(i * 2, &next).expect("append");
    }
    let (mut count, mut found) = (0, Vec::new());
    let visit = |_: &Header, control: &[u8]| {
        count += 1;
        found.extend((!control.is_empty()).then(|| control.to_vec()));
    };
    log.headers_and_controls(17..81, visit).expect("sound");
    assert_eq!((count, &found[..]), (33, &controls[2..=10]), "from the batch at 16 to the one at 80");
}
