//! A log without disk space, quota or file descriptors.

use std::io;

use log::storage::Shortage;
use log::storage::memory::{Call, Fault, MemStorage, Op};
use log::{Log, LogError};

use crate::common::*;

/// No file can grow. End marks can still be written.
fn fill(disk: &MemStorage) {
    disk.set_hook(Some(Box::new(|call: &Call<'_>| {
        let grows = matches!(call.op, Op::Create | Op::CreateDir | Op::Preallocate)
            || (call.op == Op::Write && call.position >= 4096);
        grows.then(|| Fault::Short(100, io::ErrorKind::StorageFull.into()))
    })));
}

fn filled(disk: &MemStorage, batches: u64) -> Log {
    let (mut log, _) = open(disk, tiny());
    for next in 0..batches {
        log.append(next, &batch(next, 1, 1, 600, 1)).expect("append");
    }
    log
}

fn refused<T: std::fmt::Debug>(log: &Log, result: Result<T, LogError>) {
    assert!(matches!(result, Err(LogError::DiskFull { .. })), "{result:?}");
    assert!(!log.is_poisoned());
}

#[test]
fn a_truncation_without_room_changes_nothing_and_works_when_there_is_some() {
    let disk = disk();
    let mut log = filled(&disk, 20);
    log.sync().expect("sync");
    log.append(20, &batch(20, 1, 1, 60, 1)).expect("append");
    let (segments, generation) = (log.segments(), log.generation());
    let job = log.flush_job().expect("dirty");
    fill(&disk);
    let result = log.truncate(3);
    refused(&log, result);
    assert_eq!((log.end_offset(), log.segments(), log.generation()), (21, segments, generation));
    disk.set_hook(None);
    let flushed = job.run().expect("a flush that was under way counts");
    log.flushed(flushed).expect("apply");
    assert_eq!(log.durable_end(), 21);
    assert_eq!(log.truncate(3).expect("there is room"), 3);
    disk.crash(&mut || false);
    assert_eq!(open(&disk, tiny()).0.end_offset(), 3);
}

#[test]
fn a_truncation_of_what_was_never_flushed_waits_for_room() {
    let disk = disk();
    let mut log = filled(&disk, 2);
    fill(&disk);
    let result = log.truncate(1);
    refused(&log, result);
    assert_eq!(log.end_offset(), 2);
    disk.set_hook(None);
    assert_eq!(log.truncate(1).expect("there is room"), 1);
}

#[test]
fn a_reset_without_room_changes_nothing_and_works_when_there_is_some() {
    for batches in [0, 20] {
        let disk = disk();
        let mut log = filled(&disk, batches);
        log.sync().expect("sync");
        fill(&disk);
        let result = log.reset(500);
        refused(&log, result);
        assert_eq!((log.start_offset(), log.end_offset(), log.durable_end()), (0, batches, batches));
        disk.set_hook(None);
        log.reset(500).expect("there is room");
        log.append(500, &batch(500, 1, 1, 60, 1)).expect("append");
        log.sync().expect("sync");
        disk.crash(&mut || false);
        let (log, _) = open(&disk, tiny());
        assert_eq!((log.start_offset(), log.end_offset()), (500, 501));
    }
}

#[test]
fn a_log_closed_without_space_for_its_state_keeps_every_record() {
    let disk = disk();
    let log = filled(&disk, 2);
    fill(&disk);
    log.close_clean().expect("nothing is lost by it");
    disk.crash(&mut || false);
    assert_eq!(open(&disk, tiny()).0.end_offset(), 2);
}

/// ENOSPC, EDQUOT, EMFILE, ENFILE.
const RUN_OUT: [(i32, Shortage); 4] =
    [(28, Shortage::Space), (122, Shortage::Quota), (24, Shortage::Descriptors), (23, Shortage::Descriptors)];

#[test]
fn a_shortage_refuses_an_append_and_poisons_nothing() {
    for (errno, expected) in RUN_OUT {
        let disk = disk();
        let (mut log, _) = open(&disk, tiny());
        disk.set_hook(Some(Box::new(move |call: &Call<'_>| {
            (call.op == Op::Create).then(|| Fault::Fail(io::Error::from_raw_os_error(errno)))
        })));
        let error = log.append(0, &batch(0, 1, 1, 60, 1)).expect_err("there is no new file");
        assert_eq!((error.shortage(), error.is_fatal(), log.is_poisoned()), (Some(expected), false, false), "{error}");
        disk.set_hook(None);
        log.append(0, &batch(0, 1, 1, 60, 1)).expect("it was there again");
        log.sync().expect("sync");
    }
}

#[test]
fn an_idle_log_without_a_descriptor_is_neither_damaged_nor_poisoned() {
    let disk = disk();
    let mut log = filled(&disk, 3);
    log.idle_mark().expect("sync");
    log.close_idle_file();
    disk.set_hook(Some(Box::new(|call: &Call<'_>| {
        (call.op == Op::Open).then(|| Fault::Fail(io::Error::from_raw_os_error(24)))
    })));
    let read = log.read(0, 1_000, 3, true).expect_err("it cannot be opened");
    let append = log.append(3, &batch(3, 1, 1, 60, 1)).expect_err("it cannot be opened");
    let truncation = log.truncate(1).expect_err("it cannot be opened");
    for error in [read, append, truncation] {
        assert_eq!(error.shortage(), Some(Shortage::Descriptors), "{error}");
    }
    assert!(!log.is_poisoned());
    disk.set_hook(None);
    assert!(!log.read(0, 1_000, 3, true).expect("whole").is_empty());
    log.append(3, &batch(3, 1, 1, 60, 1)).expect("append");
    log.sync().expect("sync");
    disk.crash(&mut || false);
    assert_eq!(open(&disk, tiny()).0.end_offset(), 4);
}

/// Directories cannot be opened to be synced.
fn no_descriptor_for_directories(disk: &MemStorage) {
    disk.set_hook(Some(Box::new(|call: &Call<'_>| {
        (call.op == Op::SyncDir).then(|| Fault::Fail(io::Error::from_raw_os_error(24)))
    })));
}

#[test]
fn a_sync_of_names_without_a_descriptor_can_be_repeated() {
    let disk = disk();
    let mut log = filled(&disk, 2);
    no_descriptor_for_directories(&disk);
    let result = log.sync();
    refused(&log, result);
    assert_eq!(log.durable_end(), 0);
    disk.set_hook(None);
    log.sync().expect("it is there again");
    disk.crash(&mut || false);
    assert_eq!(open(&disk, tiny()).0.end_offset(), 2);
}

#[test]
fn a_sync_of_names_without_space_has_failed() {
    let disk = disk();
    let mut log = filled(&disk, 2);
    disk.set_hook(Some(Box::new(|call: &Call<'_>| {
        (call.op == Op::SyncDir).then(|| Fault::Fail(io::ErrorKind::StorageFull.into()))
    })));
    let error = log.sync().expect_err("the names may be lost");
    assert!(error.is_fatal() && log.is_poisoned(), "{error}");
}

#[test]
fn a_log_cannot_be_closed_while_its_names_are_not_durable() {
    let disk = disk();
    let log = filled(&disk, 2);
    no_descriptor_for_directories(&disk);
    let error = log.close_clean().expect_err("a power cut would take the whole log");
    assert_eq!(error.shortage(), Some(Shortage::Descriptors), "{error}");
}

#[test]
fn a_log_can_be_opened_later_if_there_was_no_descriptor() {
    let disk = disk();
    let mut log = filled(&disk, 20);
    log.sync().expect("sync");
    log.drop_head(log.segments()[0].next).expect("drop");
    log.close_clean().expect("close");
    for op in [Op::List, Op::SyncDir] {
        disk.set_hook(Some(Box::new(move |call: &Call<'_>| {
            (call.op == op).then(|| Fault::Fail(io::Error::from_raw_os_error(24)))
        })));
        let error = try_open(&disk, tiny()).expect_err("there is none");
        assert_eq!(error.shortage(), Some(Shortage::Descriptors), "{op:?}: {error}");
    }
    disk.set_hook(None);
    assert_eq!(open(&disk, tiny()).0.end_offset(), 20);
}

#[test]
fn a_log_reserves_little_ahead_on_a_disk_that_is_nearly_full() {
    let disk = disk();
    disk.set_free_space(16 << 20);
    let (mut log, _) = open(&disk, log::LogConfig::default());
    for next in 0..50 {
        log.append(next, &batch(next, 1, 1, 50_000, 1)).expect("append");
        assert!(disk.used() < log.size_bytes() + (256 << 10), "{} bytes", disk.used());
    }
}
