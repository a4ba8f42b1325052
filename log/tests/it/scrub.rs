//! Scrubs find damage, and patches bring back exactly the bytes that were there.

use std::io;

use log::storage::memory::{Call, Fault, MemStorage, Op};
use log::storage::{Storage, remove_tree};
use log::{Flaw, Log, LogConfig, LogError, Scrub};

use crate::common::*;

const HEADER_BYTES: u64 = 4096;

fn config(segment_bytes: u64) -> LogConfig {
    LogConfig { segment_bytes, index_interval_bytes: 2_000, ..LogConfig::default() }
}

/// Logs with the same `history` have the same batches. The others have the same offsets, epochs and sizes.
fn written(segment_bytes: u64, history: u64) -> (MemStorage, Log) {
    let (disk, mut dice) = (disk(), Dice(1));
    let (mut log, _) = open(&disk, config(segment_bytes));
    for salt in 0..200 {
        let payload = if dice.below(10) == 0 { 9_000 } else { 1 + dice.below(300) as usize };
        log.append(log.end_offset(), &batch(log.end_offset(), 1, 1, payload, salt + history)).expect("append");
    }
    log.sync().expect("sync");
    (disk, log)
}

fn flip(disk: &MemStorage, base: u64, position: u64) {
    let file = disk.open(&log_dir().join(format!("{base:020}.log"))).expect("a segment");
    let byte = file.read_new(position, 1).expect("read")[0];
    file.write_at(position, &[!byte]).and_then(|()| file.sync()).expect("write");
}

fn finish(mut scrub: Scrub) -> Vec<Flaw> {
    std::iter::from_fn(|| (!scrub.is_done()).then(|| scrub.step().expect("step").flaw)).flatten().collect()
}

fn flaws(log: &Log) -> Vec<Flaw> {
    std::iter::successors(log.scrub(0), |scrub| log.scrub(scrub.end_offset())).flat_map(finish).collect()
}

fn copy_for(flaw: &Flaw, source: &Log) -> Vec<u8> {
    let offsets = flaw.needs().unwrap_or_default().0;
    offsets.flat_map(|offset| source.read_stored(offset, 0, offset + 1).expect("read")).collect()
}

fn mend(log: &mut Log, flaw: &Flaw, source: &Log) {
    let patch = flaw.patch(copy_for(flaw, source)).expect("they are the same batches");
    log.mend(patch).expect("write").expect("the log is unchanged").sync().expect("sync");
}

#[test]
fn any_flipped_byte_is_found_and_mended_from_a_log_with_other_segments() {
    let ((disk, mut log), (_, source), mut dice) = (written(40_000, 0), written(17_000, 0), Dice(2));
    let segments = log.segments();
    for _ in 0..200 {
        let segment = &segments[dice.below(segments.len() as u64) as usize];
        // The first bytes of a batch are outside its checksum.
        let within = if dice.below(3) == 0 { 21 } else { segment.bytes };
        flip(&disk, segment.base, HEADER_BYTES + dice.below(within));
        assert_eq!(flaws(&log).len(), 1);
        let failed = (segment.base..segment.next).find_map(|offset| log.read(offset, 1, u64::MAX, true).err());
        let Some(LogError::Damaged(damage)) = failed else { panic!("{failed:?}") };
        let flaw = log.scrub_around(&damage).and_then(|mut scrub| scrub.step().expect("step").flaw);
        mend(&mut log, &flaw.unwrap_or_else(|| panic!("no flaw is near {damage}")), &source);
    }
    drop(log);
    crash(&disk, 1);
    assert_eq!(read_all(&open(&disk, config(40_000)).0).concat(), read_all(&source).concat());
}

#[test]
fn three_logs_that_are_damaged_in_one_stretch_make_a_patch_together() {
    let small = |offset| batch(offset, 1, 1, 100, 1);
    let len = small(0).len() as u64;
    for byte in 0..len {
        let [(disk, mut log), (_, second), (_, third)] = [[1, 4], [1, 7], [4, 7]].map(|damaged: [u64; 2]| {
            let disk = disk();
            let (mut log, _) = open(&disk, config(40_000));
            (0..30).for_each(|offset| log.append(offset, &small(offset)).expect("append"));
            log.sync().expect("sync");
            damaged.into_iter().for_each(|offset| flip(&disk, 0, HEADER_BYTES + offset * len + byte));
            (disk, log)
        });
        let flaw = flaws(&log).remove(0);
        let (offsets, remains) = (flaw.needs().expect("batches are damaged").0, flaw.remains(&disk).expect("read"));
        assert!(flaw.patch_from_remains(&remains).is_none(), "byte {byte}");
        let copies = [second, third].map(|it| it.read_remains(offsets.start, offsets.end).expect("read").to_vec());
        assert!(flaw.join(&remains, &copies[..1]).is_none() && flaw.join(&[], &copies).is_none(), "byte {byte}");
        let patch = flaw.join(&remains, &copies).unwrap_or_else(|| panic!("byte {byte} has no patch"));
        log.mend(patch).expect("write").expect("the log is unchanged").sync().expect("sync");
        assert_eq!(read_all(&log).concat(), (0..30).flat_map(small).collect::<Vec<u8>>(), "byte {byte}");
    }
}

#[test]
fn batches_of_another_history_make_no_patch() {
    let ((disk, log), (_, other)) = (written(40_000, 0), written(40_000, 1));
    flip(&disk, 0, 9_000);
    let flaw = flaws(&log).remove(0);
    assert!(flaw.patch(copy_for(&flaw, &other)).is_none() && flaw.patch(Vec::new()).is_none());
}

#[test]
fn a_late_patch_does_not_overwrite_what_was_appended_after_a_truncation() {
    let ((disk, mut log), (_, source)) = (written(1 << 20, 0), written(1 << 20, 0));
    flip(&disk, 0, 100_000);
    let flaw = flaws(&log).remove(0);
    log.truncate(1).expect("truncate");
    (1..200).for_each(|offset| log.append(offset, &batch(offset, 2, 1, 1_000, 7)).expect("append"));
    let patch = flaw.patch(copy_for(&flaw, &source)).expect("they are the same batches");
    assert!(log.mend(patch).expect("nothing is written").is_none() && flaws(&log).is_empty());
}

#[test]
fn a_scrub_and_a_patch_of_a_replaced_log_do_not_count_for_its_successor() {
    let ((disk, old), (_, source)) = (written(1 << 20, 0), written(1 << 20, 0));
    flip(&disk, 0, 100_000);
    let (flaw, unfinished) = (flaws(&old).remove(0), old.scrub(0).expect("it has records"));
    old.discard();
    remove_tree(&disk, &log_dir()).expect("remove");
    let (mut log, _) = open(&disk, config(1 << 20));
    (0..200).for_each(|offset| log.append(offset, &batch(offset, 1, 1, 1_000, 7)).expect("append"));
    let patch = flaw.patch(copy_for(&flaw, &source)).expect("they are the same batches");
    assert!(log.mend(patch).expect("nothing is written").is_none() && flaws(&log).is_empty());
    let found = finish(unfinished);
    assert!(!found.is_empty() && found.iter().all(|flaw| !log.has(flaw)));
}

#[test]
fn a_damaged_header_is_written_again_before_a_start_needs_it() {
    let ((disk, mut log), (_, source)) = (written(40_000, 0), written(40_000, 0));
    flip(&disk, log.segments()[1].base, 20);
    let flaw = flaws(&log).remove(0);
    mend(&mut log, &flaw, &source);
    assert!(flaws(&log).is_empty());
    drop(log);
    crash(&disk, 1);
    assert_eq!(read_all(&open(&disk, config(40_000)).0), read_all(&source));
}

fn fail_syncs(disk: &MemStorage) {
    disk.set_hook(Some(Box::new(|call: &Call<'_>| {
        (call.op == Op::Sync).then(|| Fault::Fail(io::Error::other("the disk is dying")))
    })));
}

/// Damages this byte of the first segment, and restarts on the same boot after a patch that has not reached the disk.
fn restarted_with_cached_patch(segment_bytes: u64, position: u64, sync_fails: bool) -> (MemStorage, Log, Flaw) {
    let ((disk, mut log), (_, source)) = (written(segment_bytes, 0), written(segment_bytes, 0));
    flip(&disk, 0, position);
    let flaw = flaws(&log).remove(0);
    let patch = flaw.patch(copy_for(&flaw, &source)).expect("they are the same batches");
    drop(log.mend(patch).expect("write").expect("the log is unchanged"));
    if sync_fails {
        // Like a write-back that fails after the process has gone.
        let file = disk.open(&flaw.damage.file).expect("a segment");
        fail_syncs(&disk);
        file.sync().expect_err("the disk is dying");
    }
    disk.kill_process();
    drop(log);
    let (log, _) = open(&disk, config(segment_bytes));
    assert_eq!(read_all(&log), read_all(&source), "the page cache has the patch");
    (disk, log, flaw)
}

fn look_again(log: &Log, flaw: &Flaw) -> Result<Option<Flaw>, LogError> {
    log.scrub_around(&flaw.damage).expect("it has the segment").step().map(|scrubbed| scrubbed.flaw)
}

fn assert_sound_after_power_failure(disk: &MemStorage, log: Log) {
    disk.crash(&mut || false);
    drop(log);
    assert!(flaws(&open(disk, config(40_000)).0).is_empty());
}

#[test]
fn a_patch_whose_sync_has_failed_does_not_hide_the_damage_from_the_next_process() {
    for position in [20, 9_000] {
        let (disk, mut log, flaw) = restarted_with_cached_patch(40_000, position, true);
        let again = look_again(&log, &flaw).expect("step").expect("the disk is still damaged");
        mend(&mut log, &again, &written(40_000, 0).1);
        assert_sound_after_power_failure(&disk, log);
    }
}

#[test]
fn a_regular_scrub_finds_damage_under_a_cached_patch_in_closed_and_idle_segments() {
    for (segment_bytes, position) in [(40_000, 20), (40_000, 9_000), (1 << 20, 9_000)] {
        let (disk, mut log, flaw) = restarted_with_cached_patch(segment_bytes, position, true);
        // The start has written the header of the open segment again.
        disk.open(&flaw.damage.file).and_then(|file| file.sync()).expect("sync");
        let [again]: [Flaw; 1] = flaws(&log).try_into().expect("one flaw");
        assert_eq!(again.needs(), flaw.needs());
        mend(&mut log, &again, &written(40_000, 0).1);
        assert_sound_after_power_failure(&disk, log);
    }
}

#[test]
fn damage_under_the_page_cache_is_mended_without_another_copy() {
    let (disk, mut log, flaw) = restarted_with_cached_patch(40_000, 9_000, true);
    let again = look_again(&log, &flaw).expect("step").expect("the disk is still damaged");
    let patch = again.patch_from_remains(&again.remains(&disk).expect("read")).expect("the cache is sound");
    log.mend(patch).expect("write").expect("the log is unchanged").sync().expect("sync");
    assert_sound_after_power_failure(&disk, log);
}

#[test]
fn only_a_second_look_reads_the_disk_under_appends_that_began_during_the_scrub() {
    // The smaller size closes the first segment, and the truncation opens it again.
    for segment_bytes in [1 << 20, 100_000] {
        let (disk, mut log, flaw) = restarted_with_cached_patch(segment_bytes, 9_000, true);
        disk.open(&flaw.damage.file).and_then(|file| file.sync()).expect("sync");
        let scrub = log.scrub(0).expect("it has records");
        let end = log.truncate(scrub.end_offset() - 1).expect("truncate");
        log.append(end, &batch(end, 1, 1, 1, 7)).expect("append");
        assert!(finish(scrub).iter().all(|found| found.needs() != flaw.needs()));
        assert!(look_again(&log, &flaw).expect("step").is_some());
    }
}

#[test]
fn a_scrub_through_the_cache_does_not_read_the_disk() {
    let (_disk, log, _) = restarted_with_cached_patch(40_000, 9_000, true);
    let mut scrub = log.scrub(0).expect("it has records");
    scrub.read_through_cache();
    assert!(finish(scrub).is_empty());
}

#[test]
fn damage_that_a_reader_finds_only_in_the_page_cache_is_mended() {
    let ((disk, mut log), (_, source)) = (written(40_000, 0), written(40_000, 0));
    let file = disk.open(&log_dir().join(format!("{:020}.log", 0))).expect("a segment");
    let byte = file.read_new(9_000, 1).expect("read")[0];
    file.write_at(9_000, &[!byte]).expect("write");
    fail_syncs(&disk);
    file.sync().expect_err("the disk never gets that byte");
    disk.set_hook(None);
    assert!(flaws(&log).is_empty());
    let failed = (0..log.end_offset()).find_map(|offset| log.read(offset, 1, u64::MAX, true).err());
    let Some(LogError::Damaged(damage)) = failed else { panic!("{failed:?}") };
    let flaw = log.scrub_around(&damage).and_then(|mut scrub| scrub.step().expect("step").flaw);
    mend(&mut log, &flaw.expect("the cache is damaged"), &source);
    assert_eq!(read_all(&log), read_all(&source));
}

#[test]
fn a_patch_that_a_killed_process_has_not_synced_counts_only_once_it_is_durable() {
    for position in [20, 9_000] {
        let (disk, log, flaw) = restarted_with_cached_patch(40_000, position, false);
        assert!(look_again(&log, &flaw).expect("step").is_none());
        assert_sound_after_power_failure(&disk, log);

        let (disk, log, flaw) = restarted_with_cached_patch(40_000, position, false);
        fail_syncs(&disk);
        assert!(look_again(&log, &flaw).is_err_and(|error| error.is_fatal()));
    }
}

#[test]
fn an_unsynced_patch_becomes_durable_even_if_other_damage_lies_next_to_it() {
    for is_before in [true, false] {
        let ((disk, mut log), (_, source)) = (written(40_000, 0), written(40_000, 0));
        flip(&disk, 0, 18_000);
        let flaw = flaws(&log).remove(0);
        let (offsets, bytes) = flaw.needs().expect("it is among the batches");
        flip(&disk, 0, if is_before { flaw.damage.position - 1 } else { flaw.damage.position + bytes as u64 });
        let patch = flaw.patch(copy_for(&flaw, &source)).expect("they are the same batches");
        drop(log.mend(patch).expect("write").expect("the log is unchanged"));
        let file = &flaw.damage.file;
        let is_durable = || disk.durable_contents(file).expect("a segment") == disk.contents(file).expect("a segment");
        assert!(!is_durable());
        let other = look_again(&log, &flaw).expect("step").expect("the other damage is left").needs();
        assert!(other.is_some_and(|(other, _)| !other.contains(&offsets.start)));
        assert!(is_durable(), "{is_before}");
    }
}

#[test]
fn a_refused_patch_of_a_finalized_segment_leaves_the_log_usable_and_its_damage_in_view() {
    let ((disk, mut log), (_, source)) = (written(40_000, 0), written(40_000, 0));
    flip(&disk, 0, 9_000);
    let flaw = flaws(&log).remove(0);
    let patch = flaw.patch(copy_for(&flaw, &source)).expect("they are the same batches");
    let unsynced = log.mend(patch).expect("write").expect("the log is unchanged");
    assert!(!unsynced.endangers_appends());
    fail_syncs(&disk);
    unsynced.sync().expect_err("the disk is dying");
    assert_eq!(flaws(&log).len(), 1);
    let again = look_again(&log, &flaw).expect("it needs no sync").expect("the disk is still damaged");
    disk.set_hook(None);
    mend(&mut log, &again, &source);
    assert_sound_after_power_failure(&disk, log);
}

#[test]
fn neither_a_regular_scrub_nor_a_look_at_lasting_damage_syncs() {
    let (disk, log) = written(40_000, 0);
    flip(&disk, 0, 9_000);
    fail_syncs(&disk);
    let flaw = flaws(&log).remove(0);
    assert!(look_again(&log, &flaw).expect("step").is_some());
}

/// Finishes a scrub as a broker does, and returns the positions of the flaws that count.
fn confirmed(log: &Log, mut scrub: Scrub) -> Vec<u64> {
    let mut found = Vec::new();
    while !scrub.is_done() {
        match scrub.step().expect("step").flaw {
            Some(flaw) if log.has(&flaw) => found.push(flaw.damage.position),
            Some(flaw) => scrub.resume(&flaw, log.scrub_around(&flaw.damage)),
            None => {}
        }
    }
    found
}

/// A log whose only segment has two flaws, and a scrub that has yet to find them.
fn damaged_twice() -> (Log, Scrub, [Flaw; 2]) {
    let (disk, log) = written(1 << 20, 0);
    [9_000, 100_000].into_iter().for_each(|position| flip(&disk, 0, position));
    let (scrub, both) = (log.scrub(0).expect("it has records"), flaws(&log).try_into().expect("two flaws"));
    (log, scrub, both)
}

#[test]
fn damage_that_was_deleted_during_a_scrub_hides_none_behind_it() {
    let (mut log, scrub, [first, second]) = damaged_twice();
    log.drop_head(first.needs().expect("batches are damaged").0.end).expect("drop");
    assert_eq!(confirmed(&log, scrub), [second.damage.position]);
}

#[test]
fn a_truncation_during_a_scrub_hides_no_damage_before_it() {
    let (mut log, scrub, both) = damaged_twice();
    log.truncate(199).expect("truncate");
    assert_eq!(confirmed(&log, scrub), both.map(|flaw| flaw.damage.position));
}

#[test]
fn a_scrub_ends_even_if_none_of_its_flaws_ever_counts() {
    let (log, scrub, _) = damaged_twice();
    let _unfinished = log.head_job(1).expect("healthy").expect("the start is lower");
    assert!(confirmed(&log, scrub).is_empty());
}

#[test]
fn a_scrub_ends_with_its_segment_and_outlasts_the_deletion_of_others() {
    let (disk, mut log) = written(40_000, 0);
    let second = log.segments()[1].base;
    flip(&disk, second, 9_000);
    let [deleted, kept] = [0, second].map(|from| log.scrub(from).expect("it has records"));
    log.drop_head(second).expect("drop");
    assert_eq!((confirmed(&log, deleted).len(), confirmed(&log, kept).len()), (0, 1));
}
