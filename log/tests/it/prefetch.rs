//! Prefetches: after one, the read does not wait for the disk, and a late one does no harm.

use log::storage::memory::MemStorage;
use log::{Attempts, HeaderTimes, Log, LogConfig, LogError, TimesChecked};

use crate::common::*;

/// A log of several finalized segments and an active one, with batches both far smaller and far larger than the index interval.
fn written(disk: &MemStorage, dice: &mut Dice) -> Log {
    let config = LogConfig { segment_bytes: 64 * 1024, index_interval_bytes: 2_000, ..LogConfig::default() };
    let (mut log, _) = open(disk, config);
    for salt in 0..300 {
        let payload = if dice.below(10) == 0 { 20_000 } else { 1 + dice.below(300) as usize };
        log.append(log.end_offset(), &batch(log.end_offset(), 1, 1, payload, salt)).expect("append");
    }
    log.sync().expect("sync");
    log
}

#[test]
fn a_read_after_its_prefetch_does_not_wait_for_the_disk() {
    let (disk, mut dice) = (disk(), Dice(1));
    let log = written(&disk, &mut dice);
    for _ in 0..500 {
        let (from, max_bytes) = (dice.below(log.end_offset()), 1 << dice.below(17));
        let context = format!("{max_bytes} bytes from offset {from}");
        disk.evict();
        let prefetch = log.prefetch(from, max_bytes, u64::MAX).expect("nothing is cached");
        assert_eq!(disk.waiting_readers(), [], "{context}: asking does not wait");
        prefetch.run();
        let waits = disk.waiting_readers().len();
        assert!(log.prefetch(from, max_bytes, u64::MAX).is_none(), "{context}");
        assert!(!log.read(from, max_bytes, u64::MAX, true).expect("a sound log").is_empty(), "{context}");
        assert_eq!(disk.waiting_readers().len(), waits, "{context}");
    }
    assert!(log.prefetch(log.end_offset(), 1, u64::MAX).is_none(), "there is nothing to read");
}

#[test]
fn an_index_that_a_late_prefetch_loads_is_not_used_for_another_segment() {
    let (disk, mut dice) = (disk(), Dice(2));
    let config = LogConfig { segment_bytes: 64 * 1024, index_interval_bytes: 2_000, ..LogConfig::default() };
    let mut log = written(&disk, &mut dice);
    let late = log.prefetch(0, 1_000, u64::MAX).expect("the index is not loaded");
    let index_file = log_dir().join(format!("{:020}.index", 0));
    let old_index = disk.contents(&index_file).expect("a finalized segment has one");
    log.truncate(1).expect("truncate");
    while log.size_bytes() < 2 * config.segment_bytes {
        log.append(log.end_offset(), &batch(log.end_offset(), 2, 2, 500, 7)).expect("append");
    }
    log.sync().expect("sync");
    // As if the prefetch had read the file before the truncation, and then stalled.
    disk.damage(&index_file, old_index).expect("the file exists");
    late.run();
    assert_eq!(read_all(&log).len() as u64, 1 + (log.end_offset() - 1) / 2);
}

/// Empties the page cache, and repeats a read until it needs no further prefetch.
fn without_waiting<T>(disk: &MemStorage, mut read: impl FnMut() -> Result<T, LogError>) -> T {
    let mut attempts = Attempts::default();
    disk.evict();
    loop {
        let waits = disk.waiting_readers().len();
        let (outcome, missed) = attempts.run(&mut read);
        assert_eq!(disk.waiting_readers().len(), waits, "{attempts:?}");
        let Some(prefetch) = missed else { return outcome.expect("a sound log") };
        // A scan may have had all that it needs before it paused.
        assert!(matches!(outcome, Ok(_) | Err(LogError::Cold)));
        prefetch.run();
    }
}

#[test]
fn searches_scans_and_pages_give_the_same_answers_without_waiting_for_the_disk() {
    let (disk, mut dice) = (disk(), Dice(3));
    let mut log = written(&disk, &mut dice);
    log.store_snapshot_page("aborted-0", b"page").expect("store");
    assert_eq!(without_waiting(&disk, || log.load_snapshot_page("aborted-0")), Some(b"page".to_vec()));
    for upto in 1..log.end_offset() {
        let newest = without_waiting(&disk, || log.newest_record(upto));
        assert_eq!(newest, log.newest_record(upto).expect("a sound log"));
        let (_, time) = newest.expect("there are records");
        assert_eq!(without_waiting(&disk, || log.offset_for_time(time)), newest);
        let scan = || {
            let mut count = 0;
            log.headers_and_controls(upto - 1..upto + 1, |_, _| count += 1).map(|()| count)
        };
        assert_eq!(without_waiting(&disk, scan), 2);
    }
}

#[test]
fn a_walk_over_large_transactional_batches_sees_each_once_without_waiting_for_the_disk() {
    let disk = disk();
    let (mut log, _) = open(&disk, LogConfig { index_interval_bytes: 2_000, ..LogConfig::default() });
    for offset in 0..20 {
        let mut batch = batch(offset, 1, 1, if offset % 3 == 0 { 100_000 } else { 100 }, 7);
        protocol::batch::set_producer(&mut batch, 7, 0, offset as i32);
        protocol::batch::set_transactional(&mut batch, false);
        log.append(offset, &batch).expect("append");
    }
    log.sync().expect("sync");
    let mut seen = Vec::new();
    while (seen.len() as u64) < log.end_offset() {
        let step = || {
            let mut offsets = Vec::new();
            log.some_headers(seen.len() as u64, 5, |header, _| offsets.push(header.base_offset)).map(|_| offsets)
        };
        let offsets = without_waiting(&disk, step);
        assert!(!offsets.is_empty());
        seen.extend(offsets);
    }
    assert_eq!(seen, Vec::from_iter(0..20));
}

#[test]
fn every_walk_over_headers_finds_a_batch_that_has_lost_its_transactional_bit() {
    let disk = disk();
    let (mut log, _) = open(&disk, LogConfig::default());
    for offset in 0..10 {
        let mut batch = batch(offset, 1, 1, 100_000, 7);
        protocol::batch::set_producer(&mut batch, 7, 0, offset as i32);
        protocol::batch::set_transactional(&mut batch, false);
        log.append(offset, &batch).expect("append");
    }
    log.sync().expect("sync");
    let segment = log.dir().join("00000000000000000000.log");
    assert!(disk.flip(&segment, log::limits::SEGMENT_HEADER_BYTES + 22, 4).expect("it exists"));
    let visit = |header: &protocol::batch::Header, _: &[u8]| assert!(header.attributes.is_transactional());
    log.headers_and_controls(0..10, visit).expect("one byte is corrected");
    // A large batch counts as several, so that a step stays short.
    assert_eq!(log.some_headers(0, 5, visit).expect("one byte is corrected"), 1);
    assert!(disk.flip(&segment, log::limits::SEGMENT_HEADER_BYTES + 50, 4).expect("it exists"));
    assert!(matches!(log.some_headers(0, 5, visit), Err(LogError::Damaged(_))));
    assert!(matches!(log.headers_and_controls(0..10, visit), Err(LogError::Damaged(_))));
}

#[test]
fn a_check_of_timestamps_keeps_its_progress_over_prefetches() {
    let (disk, mut dice) = (disk(), Dice(4));
    let mut log = written(&disk, &mut dice);
    log.expect_times(HeaderTimes::Unchecked);
    for salt in 0..100 {
        log.append(log.end_offset(), &batch(log.end_offset(), 1, 1, 1_000, salt)).expect("append");
    }
    log.sync().expect("sync");
    let steps = (0..100).position(|_| without_waiting(&disk, || log.check_times(5_000, 0)) == TimesChecked::All);
    assert!(steps > Some(5), "{steps:?}");
}

#[test]
fn a_search_ends_although_its_prefetches_bring_nothing() {
    let (disk, mut dice) = (disk(), Dice(5));
    let (log, mut attempts) = (written(&disk, &mut dice), Attempts::default());
    disk.evict();
    assert_eq!([(); 3].map(|()| attempts.run(|| log.offset_for_time(i64::MIN + 1)).0.is_ok()), [false, false, true]);
}

#[test]
fn a_read_over_small_segments_fills_its_room_without_a_gap_and_without_waiting_for_the_disk() {
    let (disk, mut dice) = (disk(), Dice(6));
    let log = written(&disk, &mut dice);
    let all = read_all(&log);
    for _ in 0..40 {
        let (from, upto, max_bytes) = (dice.below(150), 150 + dice.below(151), 100_000 + dice.below(600_000) as usize);
        let mut expected: Vec<u8> = Vec::new();
        for batch in &all[from as usize..upto as usize] {
            if expected.len() + batch.len() > max_bytes {
                break;
            }
            expected.extend_from_slice(batch);
        }
        // This leaves an index loaded, whose file then drops out of the page cache.
        log.read(upto - 1, 1, upto, true).expect("a sound log");
        let read = without_waiting(&disk, || log.read_spanning(from, max_bytes, upto, 0));
        assert!(read.batches == expected, "{max_bytes} bytes of {from}..{upto}: got {}", read.batches.len());
    }
}
