//! Prefetches: after one, the read does not wait for the disk, and a late one does no harm.

use log::storage::memory::MemStorage;
use log::{Log, LogConfig};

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
