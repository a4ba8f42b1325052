//! What compaction removes, what it keeps and for how long, and what happens to the log meanwhile.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use log::compaction::plan;
use log::storage::Storage;
use log::storage::memory::{Call, Fault, Op};
use log::{Journal, JournalConfig, Log, LogConfig, LogError, Progress, SkipReason, SkippedBatch, make_durable};
use protocol::batch::{self, BatchBuilder, Compacted, Compression, Header, Limits};

use super::history::{History, Write, header, records};
use super::{begin, compact, eager, finish};
use crate::common::*;

/// Ends the segment, so that it can be compacted.
fn finalize_segment(log: &mut Log) {
    log.roll().expect("roll");
    log.sync().expect("sync");
}

/// A log with these batches, all of them finalized.
fn written(writes: &[Write]) -> (log::storage::memory::MemStorage, Log, History) {
    let disk = disk();
    let (mut log, _) = open(&disk, tiny());
    let mut history = History::default();
    writes.iter().for_each(|write| history.append(&mut log, write).expect("append"));
    finalize_segment(&mut log);
    (disk, log, history)
}

fn one(key: u8, has_values: bool) -> Write {
    Write { records: 1, ..Write::of(key, has_values) }
}

fn headers(log: &Log) -> Vec<Header> {
    read_all(log).iter().map(|batch| header(batch)).collect()
}

/// Offsets of all records.
fn offsets(log: &Log) -> Vec<u64> {
    read_all(log).iter().flat_map(records).map(|stored| stored.offset).collect()
}

#[test]
fn a_tombstone_stays_until_its_time_has_passed_and_every_replica_has_it() {
    let (_, mut log, mut history) = written(&[one(1, true), one(2, true), one(1, false)]);
    let mut again = |now_ms: i64, replicated: u64| {
        // Without new records there is nothing to compact.
        history.append(&mut log, &one(9, true)).expect("append");
        finalize_segment(&mut log);
        let rules = log::CompactionRules { delete_retention_ms: 100, replicated, ..eager(now_ms) };
        compact(&mut log, rules).expect("a sound disk");
        history.check(&log, "after a compaction");
        let there = offsets(&log).contains(&2);
        let time = headers(&log).iter().find(|h| h.attributes.has_delete_horizon()).map(|h| h.base_timestamp);
        (there, time)
    };
    assert_eq!(again(1_000, u64::MAX), (true, Some(1_100)), "the first compaction notes until when it stays");
    assert_eq!(again(1_099, u64::MAX), (true, Some(1_100)));
    assert_eq!(again(5_000, 2), (true, Some(1_100)), "a replica may not have it yet");
    assert_eq!(again(1_100, 3), (false, None));
    assert!(!offsets(&log).contains(&0), "and the value that it deleted is gone");
}

#[test]
fn a_log_knows_for_ever_up_to_where_tombstones_are_gone() {
    let (disk, mut log, mut history) = written(&[one(1, true), one(1, false), one(2, true)]);
    let mut again = |log: &mut Log, now_ms: i64| {
        compact(log, eager(now_ms)).expect("a sound disk");
        history.append(log, &one(9, true)).expect("append");
        finalize_segment(log);
        log.forgotten()
    };
    assert_eq!(again(&mut log, 1), 0, "the tombstone is still there");
    assert_eq!(again(&mut log, 2), 2);
    assert_eq!(again(&mut log, 3), 2, "no other one went");
    drop(log);
    disk.crash(&mut || false);
    let (mut log, _) = open(&disk, tiny());
    assert_eq!(log.forgotten(), 2);
    log.truncate(1).expect("truncate");
    log.reset(5).expect("reset");
    assert_eq!(log.forgotten(), 0, "the log that it copies has all tombstones");
    log.reset_for_copy(0, 400).expect("reset");
    log.reset_for_copy(0, 300).expect("reset");
    drop(log);
    disk.crash(&mut || false);
    let (log, _) = open(&disk, tiny());
    assert_eq!((log.start_offset(), log.end_offset(), log.forgotten()), (0, 0, 300));
}

/// It may be the only other copy until the new one is complete.
#[test]
fn the_former_log_of_a_copy_is_whole_until_it_is_removed() {
    let writes: Vec<Write> = (0..40).map(|number| one(number % 7, true)).collect();
    let (disk, mut log, mut history) = written(&writes);
    compact(&mut log, eager(0)).expect("a sound disk");
    history.append(&mut log, &one(1, true)).expect("append");
    log.sync().expect("sync");
    let batches = read_all(&log);
    disk.set_capacity(Some(disk.used()));
    assert!(matches!(log.set_aside_for_copy(3, 300), Err(LogError::DiskFull { .. })));
    assert_eq!((read_all(&log), log.former()), (batches.clone(), None));
    disk.set_capacity(None);
    log.set_aside_for_copy(3, 300).expect("there is room");
    log.append(3, &batch(3, 2, 1, 10, 0)).expect("append");
    log.sync().expect("sync");
    log.set_aside_for_copy(5, 300).expect("the copy begins again");
    drop(log);
    disk.crash(&mut || false);
    let (mut log, _) = open(&disk, tiny());
    assert_eq!((log.start_offset(), log.end_offset(), log.forgotten()), (5, 5, 300));
    let former = log.former().expect("it is still there");
    let storage: Arc<dyn Storage> = Arc::new(disk.clone());
    let (whole, _) = Log::open(storage, &former, tiny()).expect("a log like any other");
    assert_eq!(read_all(&whole), batches);
    history.check(&whole, "the former log");
    log::storage::remove_tree(&disk, &former).expect("a sound disk");
    log.former_is_gone();
    assert_eq!((log.former(), open(&disk, tiny()).0.former()), (None, None));
}

#[test]
fn a_crash_at_any_call_loses_nothing_of_a_log_that_becomes_the_former_one() {
    let writes: Vec<Write> = (0..40).map(|number| one(number % 7, true)).collect();
    let (base, log, _) = written(&writes);
    let (batches, segments) = (read_all(&log), log.segments().len());
    assert!(segments > 3, "{segments} segments");
    drop(log);
    let (mut stop, mut is_done, mut unfinished) = (0, false, 0);
    while !is_done {
        for only_the_process_dies in [false, true] {
            let disk = base.fork();
            let (mut log, _) = open(&disk, tiny());
            let from = disk.calls() + stop;
            disk.set_hook(Some(Box::new(move |call: &Call<'_>| {
                (call.number >= from).then(|| Fault::Fail(io::Error::other("power is gone")))
            })));
            is_done = log.set_aside_for_copy(3, 0).is_ok();
            drop(log);
            if only_the_process_dies {
                disk.kill_process()
            } else {
                crash(&disk, stop)
            }
            let (mut log, _) = open(&disk, tiny());
            if log.end_offset() > 3 {
                assert_eq!((read_all(&log), log.former()), (batches.clone(), None), "at call {stop}");
                log.set_aside_for_copy(3, 0).expect("a sound disk");
                unfinished += 1;
            }
            let former = log.former().unwrap_or_else(|| panic!("no former log after a crash at call {stop}"));
            let (whole, _) = Log::open(Arc::new(disk), &former, tiny()).expect("a log like any other");
            assert_eq!(read_all(&whole), batches, "at call {stop}");
        }
        stop += 1;
    }
    assert!(unfinished > 4, "{unfinished} attempts had to be repeated");
}

/// A log that copies another one may get a tombstone whose time has passed together with an older value.
#[test]
fn a_power_failure_between_two_switches_does_not_bring_back_what_a_tombstone_deleted() {
    let writes: Vec<Write> = (0..18).map(|number| one(if number == 3 { 99 } else { number }, true)).collect();
    let disk = disk();
    let (mut log, _) = open(&disk, tiny());
    let mut history = History::default();
    writes.iter().for_each(|write| history.append(&mut log, write).expect("append"));
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(1_000_000, Some(&[99]), None, &[]).expect("small record");
    let tombstone = builder.build().expect("small batch");
    let expired = batch::compact(&tombstone, &Limits::default(), Some(0), |_| true).expect("a good batch");
    let Compacted::Part(expired) = expired else { panic!("{expired:?}") };
    history.append_batch(&mut log, expired, 1).expect("append");
    (20..40).for_each(|key| history.append(&mut log, &one(key, true)).expect("append"));
    finalize_segment(&mut log);
    let mut compaction = begin(&log, eager(1)).expect("healthy").expect("there is work");
    for _ in 0..2 {
        while compaction.step(400).expect("a sound disk") != Progress::Ready {}
        let switched = log.switch(&mut compaction).expect("healthy").expect("it is ready");
        assert_eq!(switched.segments, 1, "the two are in different segments");
    }
    history.check(&log, "after two switches");
    for lost in 0..20 {
        let (disk, mut asked) = (disk.fork(), 0);
        disk.crash(&mut || {
            asked += 1;
            asked != lost
        });
        history.check(&open(&disk, tiny()).0, &format!("change {lost} is lost"));
    }
}

#[test]
fn an_aborted_transaction_goes_at_once_and_its_marker_when_nothing_else_is_left_of_it() {
    let in_transaction = |key| Write { producer: Some((5, 0)), is_transactional: true, ..one(key, true) };
    let (_, mut log, mut history) = written(&[one(1, true), in_transaction(1), one(2, true)]);
    compact(&mut log, eager(0)).expect("a sound disk");
    assert_eq!(offsets(&log), [0, 1, 2], "nobody knows how the transaction will end");
    history.append_marker(&mut log, 5, false, 1).expect("append");
    let mut again = |now_ms: i64| {
        history.append(&mut log, &one(3, true)).expect("append");
        finalize_segment(&mut log);
        let switched = compact(&mut log, eager(now_ms)).expect("a sound disk");
        history.check(&log, "after a compaction");
        let markers: Vec<u64> = switched.into_iter().flat_map(|switched| switched.markers).collect();
        (offsets(&log).into_iter().filter(|offset| *offset < 4).collect::<Vec<_>>(), markers)
    };
    assert_eq!(again(0), (vec![0, 2, 3], vec![]));
    assert_eq!(again(1), (vec![0, 2, 3], vec![]), "the first one that met no batch of it notes the time");
    assert_eq!(again(2), (vec![0, 2], vec![3]));
}

/// Clients that restore their state read until their position is the end of the log.
#[test]
fn readers_get_to_the_end_of_a_log_whose_last_transaction_is_gone() {
    let in_transaction = Write { producer: Some((5, 0)), is_transactional: true, ..one(1, true) };
    let (_, mut log, mut history) = written(&[in_transaction]);
    history.append_marker(&mut log, 5, true, 1).expect("append");
    history.append(&mut log, &in_transaction).expect("append");
    history.append_marker(&mut log, 5, false, 1).expect("append");
    for now_ms in 0..4 {
        finalize_segment(&mut log);
        compact(&mut log, eager(now_ms)).expect("a sound disk");
        history.check(&log, "after a compaction");
        let last = read_all(&log).last().map(|batch| header(batch).next_offset());
        assert_eq!(last, Some(log.end_offset()));
        history.append(&mut log, &in_transaction).expect("append");
        history.append_marker(&mut log, 5, false, 1).expect("append");
    }
    assert_eq!(offsets(&log)[0], 0, "the value that was committed");
}

#[test]
fn a_producers_last_batch_still_says_how_far_it_has_come() {
    let of = |sequence, key| Write { producer: Some((7, sequence)), ..Write::of(key, true) };
    let (_, mut log, history) = written(&[of(0, 1), of(2, 1), Write::of(1, true)]);
    let rules =
        log::CompactionRules { producers: history.last_of_producers(u64::MAX).into_values().collect(), ..eager(0) };
    compact(&mut log, rules).expect("a sound disk");
    history.check(&log, "after a compaction");
    let of_producer: Vec<Header> = headers(&log).into_iter().filter(|header| header.producer_id == 7).collect();
    let [last] = of_producer[..] else { panic!("{of_producer:?}") };
    assert_eq!((last.base_offset, last.last_offset_delta, last.record_count), (2, 1, 0));
    assert_eq!((last.producer_epoch, last.base_sequence, last.leader_epoch), (0, 2, Some(1)));
}

#[test]
fn batches_keep_their_codec_and_whole_ones_their_bytes() {
    for codec in Compression::ALL {
        let write = |key, records| Write { codec, records, ..Write::of(key, true) };
        let (_, mut log, history) = written(&[write(1, 6), write(10, 6), write(3, 2)]);
        compact(&mut log, eager(0)).expect("a sound disk");
        history.check(&log, codec.name());
        let found = read_all(&log);
        assert_eq!(found[1..], history.batches()[1..], "{codec:?}");
        let part = header(&found[0]);
        assert_eq!((part.record_count, part.last_offset_delta, part.next_offset()), (4, 5, 6));
        assert_eq!(part.attributes.compression(), header(&history.batches()[0]).attributes.compression());
    }
}

#[test]
fn small_neighbours_become_one_segment() {
    let writes: Vec<Write> = (0..60).map(|number| one(number % 3, true)).collect();
    let (disk, mut log, history) = written(&writes);
    let before = log.segments();
    assert!(before.len() > 3, "{before:?}");
    let switched = compact(&mut log, eager(0)).expect("a sound disk");
    let [only] = &switched[..] else { panic!("{switched:?}") };
    assert_eq!(only.segments, before.len() - 1);
    assert!(only.bytes_after < only.bytes_before / 4, "{only:?}");
    assert_eq!(log.segments().len(), 2);
    history.check(&log, "after a compaction");
    let files = || disk.files_below(&log_dir()).expect("it lists").len();
    assert_eq!(files(), 4, "two segments, one index, and the state");
    assert_eq!(plan(&log.segments(), u64::MAX, 0, 0), None, "there is nothing left to do");
    drop(log);
    disk.crash(&mut || false);
    let (log, _) = open(&disk, tiny());
    history.check(&log, "after a power cut");
    assert_eq!((log.segments().len(), files()), (2, 4));
}

#[test]
fn keys_that_do_not_fit_wait_for_the_next_compaction() {
    let writes: Vec<Write> = (0..80).map(|number| one(number % 40, true)).collect();
    let (_, mut log, history) = written(&writes);
    let mut froms = Vec::new();
    while let Some(plan) = plan(&log.segments(), u64::MAX, 0, 0) {
        froms.push(plan.from);
        compact(&mut log, log::CompactionRules { keys_bytes: 16 * 16, ..eager(0) }).expect("a sound disk");
        history.check(&log, "after a compaction");
    }
    assert_eq!(froms, [0, 14, 28, 42, 56, 70], "14 of 16 cells are used");
    assert_eq!(offsets(&log), (40..80).collect::<Vec<_>>());
}

#[test]
fn a_misread_offset_in_a_partly_compacted_segment_costs_no_value() {
    let (disk, mut history) = (disk(), History::default());
    let (mut log, _) = open(&disk, LogConfig::default());
    (0..20).for_each(|key| history.append(&mut log, &one(key, true)).expect("append"));
    finalize_segment(&mut log);
    compact(&mut log, log::CompactionRules { keys_bytes: 16 * 16, ..eager(0) }).expect("a sound disk");
    // Offset 16 reads as 17, so that its record seems to have a successor.
    let byte = read_all(&log)[..16].iter().map(Bytes::len).sum::<usize>() as u64 + 7;
    let is_due = AtomicBool::new(true);
    disk.set_hook(Some(Box::new(move |call: &Call<'_>| {
        let reads_batches = call.op == Op::Read && call.position == log::limits::SEGMENT_HEADER_BYTES;
        (reads_batches && is_due.swap(false, Ordering::SeqCst)).then_some(Fault::Flip(byte * 8))
    })));
    compact(&mut log, eager(0)).expect("the next read is right");
    assert_eq!(offsets(&log), Vec::from_iter(0..20));
}

#[test]
fn the_head_may_be_dropped_while_a_compaction_runs() {
    let writes: Vec<Write> = (0..60).map(|number| one(number % 7, number % 5 > 0)).collect();
    let (disk, log, history) = written(&writes);
    drop(log);
    let steps = |log: &Log| {
        let (mut count, mut compaction) = (0, begin(log, eager(0)).expect("healthy").expect("there is work"));
        while matches!(compaction.step(400), Ok(Progress::Working(_))) {
            count += 1;
        }
        count
    };
    let count = steps(&open(&disk.fork(), tiny()).0);
    assert!(count > 10, "{count} steps");
    for at in 0..=count {
        let disk = disk.fork();
        let (mut log, _) = open(&disk, tiny());
        let mut compaction = begin(&log, eager(0)).expect("healthy").expect("there is work");
        assert!(log.compaction(60, eager(0)).expect("healthy").is_none(), "one at a time");
        for _ in 0..at {
            assert!(matches!(compaction.step(400).expect("a sound disk"), Progress::Working(_)), "step {at}");
        }
        let upto = log.segments()[1].next + 2;
        let job = log.head_job(upto).expect("healthy").expect("the start is lower");
        if at == count {
            assert_eq!(compaction.step(400).expect("a sound disk"), Progress::Ready);
            assert_eq!(log.switch(&mut compaction).expect("healthy"), None, "the job would remove the new segment");
        }
        let dropped = job.run().expect("a sound disk");
        log.head_dropped(dropped).expect("healthy");
        finish(&mut log, compaction).expect("a sound disk");
        assert_eq!(log.start_offset(), upto);
        history.check(&log, "after both");
        assert_eq!(plan(&log.segments(), u64::MAX, 0, 0), None, "all is compacted");
        drop(log);
        disk.crash(&mut || false);
        history.check(&open(&disk, tiny()).0, "after a power cut");
    }
}

#[test]
fn a_truncation_ends_a_compaction() {
    let writes: Vec<Write> = (0..40).map(|number| one(number % 7, true)).collect();
    let (_, mut log, mut history) = written(&writes);
    history.append(&mut log, &one(1, true)).expect("append");
    let mut compaction = begin(&log, eager(0)).expect("healthy").expect("there is work");
    while compaction.step(400).expect("a sound disk") != Progress::Ready {}
    log.truncate(40).expect("truncate");
    history.truncate(40);
    assert_eq!(log.switch(&mut compaction).expect("healthy"), None);
    assert_eq!(compaction.step(400).expect("a sound disk"), Progress::Done);
    drop(compaction);
    assert_eq!(offsets(&log).len(), 40);
    compact(&mut log, eager(0)).expect("a sound disk");
    history.check(&log, "after another compaction");
    assert_eq!(offsets(&log).len(), 7);
}

#[test]
fn a_compacted_log_can_be_truncated_anywhere_and_goes_on() {
    let writes: Vec<Write> = (0..50).map(|number| one(number % 7, number % 4 > 0)).collect();
    let (disk, mut log, _) = written(&writes);
    compact(&mut log, eager(0)).expect("a sound disk");
    let found = read_all(&log);
    log.close_clean().expect("a sound disk");
    for to in 0..=50 {
        let disk = disk.fork();
        let (mut log, _) = open(&disk, tiny());
        let end = log.truncate(to).expect("truncate");
        let kept: Vec<Bytes> = found.iter().filter(|batch| header(batch).next_offset() <= to).cloned().collect();
        assert_eq!(end, kept.last().map_or(0, |batch| header(batch).next_offset()));
        assert_eq!(read_all(&log), kept, "truncated to {to}");
        // Their offsets were compacted before, and then cut off.
        let mut history = History::default();
        for key in 0..7 {
            history.append(&mut log, &one(key, true)).expect("append");
        }
        finalize_segment(&mut log);
        for now_ms in 1..4 {
            log.append(log.end_offset(), &batch(log.end_offset(), 1, 1, 10, 0)).expect("append");
            finalize_segment(&mut log);
            compact(&mut log, eager(now_ms)).expect("a sound disk");
        }
        let stale = offsets(&log).into_iter().filter(|offset| *offset < end).count();
        assert_eq!(stale, 0, "truncated to {to}: every key was written again");
        let all = read_all(&log);
        drop(log);
        disk.crash(&mut || false);
        assert_eq!(read_all(&open(&disk, tiny()).0), all, "truncated to {to}");
    }
}

/// The journal of a process that died may have the last bytes of a segment that was then finalized and compacted.
#[test]
fn nothing_of_a_replaced_segment_is_put_back_into_the_new_one() {
    let disk = disk();
    let storage: Arc<dyn Storage> = Arc::new(disk.clone());
    let config = JournalConfig { file_bytes: 64 * 1024, least_jobs: 1, range_bytes: 2_000 };
    let journal = Arc::new(Journal::new(storage.clone(), Path::new("/data"), config));
    assert!(journal.replay().expect("nothing there").is_none());
    let (mut log, _) = open(&disk, tiny());
    let mut history = History::default();
    let mut journaled = 0;
    for number in 0..40 {
        history.append(&mut log, &one(number % 3, true)).expect("append");
        for done in make_durable(Some(&journal), log.flush_job().into_iter().collect()) {
            let done = done.expect("a sound disk");
            journaled += usize::from(done.is_journaled());
            log.flushed(done).expect("healthy");
        }
        journal.upkeep().expect("a sound disk");
    }
    assert!(journaled > 20, "{journaled} flushes went through the journal");
    assert!(!compact(&mut log, eager(0)).expect("a sound disk").is_empty());
    history.check(&log, "after a compaction");
    disk.crash(&mut || false);
    let journal = Journal::new(storage, Path::new("/data"), config);
    assert!(journal.replay().expect("a sound disk").is_none());
    let (log, _) = open(&disk, tiny());
    assert_eq!(log.end_offset(), 40);
    history.check(&log, "after the journal was put back");
}

/// They are older than the topic's `cleanup.policy`.
#[test]
fn records_without_keys_go() {
    let without_key = Write { key: None, ..one(0, true) };
    let (_, mut log, mut history) = written(&[without_key, one(1, true), without_key, one(2, true)]);
    history.append(&mut log, &without_key).expect("append");
    compact(&mut log, eager(0)).expect("a sound disk");
    history.check(&log, "after a compaction");
    assert_eq!(offsets(&log), [1, 3, 4], "the last one is in the active segment");
}

/// A compaction that fails for ever at the same place would keep all others waiting.
#[test]
fn lasting_damage_behind_the_first_segment_ends_a_compaction() {
    let transactional = Write { producer: Some((5, 0)), is_transactional: true, ..one(0, true) };
    let (disk, mut log, mut history) = written(&[transactional]);
    history.append_marker(&mut log, 5, true, 1).expect("append");
    (1..60).for_each(|key| history.append(&mut log, &one(key, true)).expect("append"));
    finalize_segment(&mut log);
    let second = log.segments()[1].base;
    let damage = |disk: &log::storage::memory::MemStorage| {
        let path = log_dir().join(format!("{second:020}.log"));
        assert!(disk.flip(&path, 4096 + 500, 0).expect("it is there"));
    };
    let outcome = |log: &mut Log| {
        let mut compaction = begin(log, eager(0)).expect("healthy").expect("there is work");
        for _ in 0..1_000 {
            match compaction.step(400) {
                Ok(Progress::Working(_)) => {}
                Ok(Progress::Ready) => drop(log.switch(&mut compaction).expect("healthy")),
                Ok(Progress::Done) => return None,
                Err(error) => return Some(error),
            }
        }
        panic!("it never ends");
    };
    let found = |log: &mut Log, context: &str| match outcome(log) {
        Some(LogError::Damaged(damage)) => assert!(damage.file.ends_with(format!("{second:020}.log")), "{context}"),
        other => panic!("{context}: {other:?}"),
    };
    log.close_clean().expect("a sound disk");
    let whole = disk.fork();
    damage(&disk);
    found(&mut open(&disk, tiny()).0, "while the ends of transactions are read");

    // Of a part that is compacted already, only the last phase reads anything.
    let (mut log, _) = open(&whole, tiny());
    compact(&mut log, eager(0)).expect("a sound disk");
    assert_eq!(log.segments()[1].base, second, "all keys are different");
    history.append(&mut log, &one(1, true)).expect("append");
    finalize_segment(&mut log);
    damage(&whole);
    log.reconfigure(LogConfig { segment_bytes: 1 << 20, ..tiny() });
    found(&mut log, "while segments are merged");
}

#[test]
fn what_was_compacted_before_is_read_only_once() {
    let writes: Vec<Write> = (0..60).map(|key| one(key, true)).collect();
    let (_, mut log, mut history) = written(&writes);
    compact(&mut log, eager(0)).expect("a sound disk");
    history.append(&mut log, &one(1, true)).expect("append");
    finalize_segment(&mut log);
    let plan = plan(&log.segments(), u64::MAX, 0, 0).expect("there is work");
    let (mut read, mut compaction) = (0, begin(&log, eager(0)).expect("healthy").expect("there is work"));
    loop {
        match compaction.step(400).expect("a sound disk") {
            Progress::Working(bytes) => read += bytes,
            Progress::Ready => drop(log.switch(&mut compaction).expect("healthy")),
            Progress::Done => break,
        }
    }
    assert!(plan.clean_bytes > 10 * plan.dirty_bytes, "{plan:?}");
    assert!(read <= plan.clean_bytes + 2 * plan.dirty_bytes, "{read} bytes, {plan:?}");
}

/// The transaction ends in the active segment, so its records wait. The log before them is no new part.
#[test]
fn only_what_is_behind_the_last_compaction_counts_as_new() {
    let writes: Vec<Write> = (0..10).map(|key| one(key, true)).collect();
    let (disk, mut log, mut history) = written(&[]);
    writes.iter().for_each(|write| history.append(&mut log, write).expect("append"));
    let transactional = Write { producer: Some((5, 0)), is_transactional: true, ..one(0, true) };
    history.append(&mut log, &transactional).expect("append");
    finalize_segment(&mut log);
    history.append_marker(&mut log, 5, true, 1).expect("append");
    log.sync().expect("sync");
    compact(&mut log, eager(0)).expect("a sound disk");
    let check = |log: &mut Log| {
        let plan = log.compaction_plan(u64::MAX, 0, 0).expect("the transaction is left");
        assert_eq!((plan.from, plan.upto), (10, 11));
        // Index entries are 200 bytes apart.
        assert!(plan.dirty_bytes < 400 && plan.clean_bytes > 900, "{plan:?}");
    };
    check(&mut log);
    log.close_clean().expect("a sound disk");
    check(&mut open(&disk, tiny()).0);
}

#[test]
fn a_compaction_leaves_the_room_that_is_for_others() {
    let writes: Vec<Write> = (0..60).map(|number| one(number % 30, true)).collect();
    let (disk, mut log, history) = written(&writes);
    let used = disk.used();
    disk.set_capacity(Some(used + (2 << 20)));
    let mut compaction = begin(&log, eager(0)).expect("healthy").expect("there is work");
    let mut steps = 0;
    let error = loop {
        // It begins with enough, and then others take it.
        compaction.keep_free(if disk.used() > used { 2 << 20 } else { 1 << 19 });
        match compaction.step(400) {
            Ok(Progress::Working(_)) => steps += 1,
            other => break other.expect_err("there is too little room"),
        }
    };
    assert!(steps > 10 && matches!(error, LogError::DiskFull { .. }), "{steps} steps, {error}");
    assert_eq!((disk.used(), log.is_poisoned()), (used, false));
    drop(compaction);
    assert!(!compact(&mut log, eager(0)).expect("there is room").is_empty());
    history.check(&log, "after a compaction");
}

#[test]
fn a_compaction_merges_no_more_segments_than_there_is_room_for() {
    let disk = disk();
    let (mut log, _) = open(&disk, LogConfig { segment_bytes: 16 << 20, ..tiny() });
    // Each segment has 1 MiB. The second half has the same keys as the first one.
    for number in 0..64 {
        log.append(number, &batch(number, 1, 1, 128 << 10, number % 32)).expect("append");
        if number % 8 == 7 {
            finalize_segment(&mut log);
        }
    }
    let used = disk.used();
    disk.set_capacity(Some(used + (3 << 20)));
    let mut compaction = begin(&log, eager(0)).expect("healthy").expect("there is work");
    compaction.keep_free(1);
    let switched = finish(&mut log, compaction).expect("it makes room for itself");
    assert_eq!(switched.iter().map(|switched| switched.segments).sum::<usize>(), 8);
    assert!(switched.len() > 1 && disk.used() < used - (3 << 20), "{switched:?}, {used} bytes before");
}

/// The batch that a compaction reports at its end.
fn skipped_in(switched: &[log::Switched]) -> Option<SkippedBatch> {
    switched.last().expect("there is work").skipped
}

/// Producers could once write records that nobody can read.
fn unreadable_at(offset: u64) -> Vec<u8> {
    let mut unreadable = batch(offset, 1, 1, 50, 1);
    unreadable[Header::LEN] = 0xff;
    unreadable[Header::LEN + 1] = 0xff;
    let crc = crc32c::crc32c(&unreadable[Header::CRC_FROM..]);
    unreadable[17..21].copy_from_slice(&crc.to_be_bytes());
    unreadable
}

#[test]
fn a_batch_that_cannot_be_read_stays_and_so_do_tombstones_behind_it() {
    let (_, mut log, mut history) = written(&[one(1, true)]);
    let unreadable = unreadable_at(1);
    log.append(1, &unreadable).expect("its checksum is right");
    for (now_ms, write) in (0..).zip([one(1, false), one(2, true), one(3, true)]) {
        history.append(&mut log, &write).expect("append");
        finalize_segment(&mut log);
        let switched = compact(&mut log, eager(now_ms)).expect("a sound disk");
        assert_eq!(skipped_in(&switched), Some(SkippedBatch { first: 1, last: 1, reason: SkipReason::Undecodable }));
    }
    let found = read_all(&log);
    assert_eq!(found[1], unreadable);
    let bases: Vec<u64> = found.iter().map(|batch| header(batch).base_offset).collect();
    assert_eq!(bases, [0, 1, 2, 3, 4], "offset 0 begins the leader epoch, offset 2 is the tombstone");
    assert_eq!(header(&found[0]).record_count, 0);
}

#[test]
fn a_full_disk_ends_a_compaction_which_gives_its_space_back() {
    let writes: Vec<Write> = (0..40).map(|number| one(number, true)).collect();
    let (disk, mut log, history) = written(&writes);
    let used = disk.used();
    disk.set_capacity(Some(used + 4096));
    let done = compact(&mut log, eager(0));
    assert!(matches!(done, Err(LogError::DiskFull { .. })), "{done:?}");
    assert_eq!((disk.used(), log.is_poisoned()), (used, false));
    disk.set_capacity(None);
    assert!(!compact(&mut log, eager(0)).expect("there is room").is_empty());
    history.check(&log, "after a compaction");
}

#[test]
fn a_copy_of_a_compacted_log_has_empty_batches_in_its_gaps() {
    let writes: Vec<Write> =
        (0..40).map(|number| Write { epoch: 1 + u32::from(number) / 15, ..one(number % 7, true) }).collect();
    let (_, mut log, history) = written(&writes);
    compact(&mut log, eager(0)).expect("a sound disk");
    let copy_disk = disk();
    let (mut copy, _) = open(&copy_disk, LogConfig::default());
    for batch in read_all(&log) {
        let header = header(&batch);
        copy.append_gap(header.base_offset, header.leader_epoch.expect("stamped")).expect("append");
        copy.append(header.base_offset, &batch).expect("it is the next one");
    }
    copy.sync().expect("sync");
    history.check(&copy, "the copy");
    assert_eq!((copy.end_offset(), copy.epochs()), (log.end_offset(), log.epochs()));
    copy.append_gap(copy.end_offset() + 5_000_000_000, 3).expect("more offsets than one batch can have");
    assert_eq!(copy.end_offset(), 5_000_000_040);
}

#[test]
fn damage_to_a_compacted_segment_is_found_or_harmless() {
    let writes: Vec<Write> = (0..30).map(|number| one(number % 9, true)).collect();
    let (disk, mut log, _) = written(&writes);
    compact(&mut log, eager(0)).expect("a sound disk");
    let whole = read_all(&log);
    log.close_clean().expect("a sound disk");
    let path = log_dir().join(format!("{:020}.log", 0));
    let good = disk.contents(&path).expect("it is there");
    let flipped = (0..good.len()).step_by(3).map(|at| {
        let mut bad = good.clone();
        bad[at] ^= 1 << (at % 8);
        bad
    });
    let shorter = (0..good.len()).step_by(41).map(|len| good[..len].to_vec());
    let (mut detected, mut harmless) = (0, 0);
    for bad in flipped.chain(shorter) {
        let disk = disk.fork();
        disk.damage(&path, bad).expect("it is there");
        let read = |log: &Log| -> Result<Vec<Bytes>, LogError> {
            let (mut found, mut at) = (Vec::new(), 0);
            while at < log.end_offset() {
                found.push(log.read(at, 1, u64::MAX, true)?);
                at = header(&found[found.len() - 1]).next_offset();
            }
            Ok(found)
        };
        match try_open(&disk, tiny()).and_then(|(log, _)| read(&log)) {
            Err(LogError::Damaged(damage)) => {
                assert_eq!(damage.file, path);
                detected += 1;
            }
            other => {
                assert_eq!(other.expect("damage is the only error"), whole);
                harmless += 1;
            }
        }
    }
    assert!(detected > 400 && harmless > 1_000, "{detected} detected, {harmless} harmless");
}

#[test]
fn a_compacted_log_is_inspected_without_what_was_replaced() {
    let writes: Vec<Write> = (0..60).map(|number| one(number % 3, true)).collect();
    let (disk, mut log, _) = written(&writes);
    let mut compaction = begin(&log, eager(0)).expect("healthy").expect("there is work");
    while compaction.step(4_000).expect("a sound disk") != Progress::Ready {}
    log.switch(&mut compaction).expect("healthy").expect("it is ready");
    let expected = read_all(&log);
    drop((log, compaction));
    let segments = disk
        .files_below(&log_dir())
        .expect("it lists")
        .iter()
        .filter(|path| path.extension().is_some_and(|e| e == "log"))
        .count();
    assert!(segments > 2, "the old ones are still there");
    disk.set_hook(Some(Box::new(|call: &Call<'_>| {
        assert!(!call.op.changes_disk() && call.op != Op::Lock, "inspection makes {call:?}");
        None
    })));
    let mut seen = Vec::new();
    let storage: Arc<dyn Storage> = Arc::new(disk.clone());
    let report =
        log::inspect::inspect(&storage, &log_dir(), &mut |found| seen.push(Bytes::copy_from_slice(found.bytes)));
    let report = report.expect("it is read");
    assert_eq!((seen, report.damage, report.segments.len()), (expected, None, 2));
}

/// A lower limit stands in for a producer that compresses better than compaction can.
#[test]
fn a_deleted_key_does_not_come_back_from_a_batch_that_cannot_be_written_again() {
    let append = |log: &mut Log, keys: std::ops::Range<u8>, value: Option<&[u8]>| {
        let mut builder = BatchBuilder::new(Compression::None);
        keys.for_each(|key| builder.push(0, Some(&[key]), value, &[]).expect("a small record"));
        let (mut batch, base) = (builder.build().expect("not empty"), log.end_offset());
        batch::stamp(&mut batch, base, 1);
        log.append(base, &batch).expect("append");
        finalize_segment(log);
    };
    let disk = disk();
    append(&mut open(&disk, tiny()).0, 0..3, Some(&Vec::from_iter(0..200)));
    let (mut log, _) = open(&disk, LogConfig { max_batch_bytes: 200, ..tiny() });
    append(&mut log, 0..1, None);
    let thrice = |log: &mut Log| {
        for _ in 0..3 {
            append(log, 9..10, Some(b"other"));
            compact(log, eager(0)).expect("a sound disk");
        }
        offsets(log)
    };
    assert_eq!(thrice(&mut log), [0, 1, 2, 3, 6], "the tombstone stays");
    append(&mut log, 1..3, Some(b"new"));
    assert_eq!(thrice(&mut log), [7, 8, 11]);
}

/// Keeps tombstones for 100 ms.
fn patient(now_ms: i64) -> log::CompactionRules {
    log::CompactionRules { delete_retention_ms: 100, ..eager(now_ms) }
}

/// Checks that a compaction at 5,000 ms removes a value, and that its tombstone then stays for exactly 100 ms.
fn check_clock_starts_now(log: &mut Log, value: u64, tombstone: u64) {
    assert!(offsets(log).contains(&value), "a reader may just have got the value");
    for (now_ms, stays) in [(5_000, true), (5_099, true), (5_100, false)] {
        History::default().append(log, &one(200, true)).expect("append");
        finalize_segment(log);
        compact(log, patient(now_ms)).expect("a sound disk");
        assert_eq!([value, tombstone].map(|offset| offsets(log).contains(&offset)), [false, stays], "at {now_ms}");
    }
}

#[test]
fn a_tombstones_clock_waits_until_all_keys_of_its_batch_have_fitted() {
    let (_, mut log, mut history) = written(&[one(19, true)]);
    compact(&mut log, patient(0)).expect("a sound disk");
    history.append(&mut log, &Write { records: 20, ..Write::of(0, false) }).expect("append");
    finalize_segment(&mut log);
    let switched = compact(&mut log, log::CompactionRules { keys_bytes: 16 * 16, ..patient(0) }).expect("a sound disk");
    assert_eq!(skipped_in(&switched), None);
    assert!(headers(&log).iter().all(|header| !header.attributes.has_delete_horizon()));
    check_clock_starts_now(&mut log, 0, 20);
}

#[test]
fn a_tombstones_clock_waits_for_a_skipped_batch() {
    let (disk, log, _) = written(&[Write { records: 3, ..Write::of(0, true) }, one(0, false)]);
    drop(log);
    // The tombstone fits with a horizon, but the two other values do not.
    let (mut log, _) = open(&disk, LogConfig { max_batch_bytes: 80, ..tiny() });
    let switched = compact(&mut log, patient(0)).expect("a sound disk");
    assert_eq!(skipped_in(&switched), Some(SkippedBatch { first: 0, last: 2, reason: SkipReason::TooLarge }));
    assert!(headers(&log).iter().all(|header| !header.attributes.has_delete_horizon()));
    drop(log);
    check_clock_starts_now(&mut open(&disk, tiny()).0, 0, 3);
}

#[test]
fn a_tombstones_clock_starts_again_in_a_log_that_has_copied_it() {
    let (_, mut leader, _) = written(&[one(1, true), one(1, false)]);
    compact(&mut leader, patient(0)).expect("a sound disk");
    let (_, mut log, _) = written(&[one(1, true)]);
    log.append(1, read_all(&leader).last().expect("the tombstone")).expect("append");
    check_clock_starts_now(&mut log, 0, 1);
}

/// A time so far from that of the records that it lengthens them.
const MUCH_LATER: i64 = 1 << 40;

/// A disk whose log has a value of key 0, and then these tombstones as another log has compacted them.
fn with_copied(tombstones: &[Write]) -> log::storage::memory::MemStorage {
    let (_, mut leader, _) = written(&[&[one(0, true)][..], tombstones].concat());
    compact(&mut leader, patient(1_000_400)).expect("a sound disk");
    let (disk, mut log, _) = written(&[one(0, true)]);
    for batch in read_all(&leader).iter().filter(|batch| header(batch).base_offset > 0) {
        log.append(header(batch).base_offset, batch).expect("append");
    }
    finalize_segment(&mut log);
    disk
}

/// Writes a key, restarts, and compacts with room for only one tombstone and its old horizon. Returns the offsets and the skipped batch.
fn compact_without_room(
    disk: &log::storage::memory::MemStorage,
    key: u8,
    after_ms: i64,
) -> (Vec<u64>, Option<SkippedBatch>) {
    let (mut log, _) = open(disk, tiny());
    History::default().append(&mut log, &one(key, true)).expect("append");
    finalize_segment(&mut log);
    drop(log);
    let (mut log, _) = open(disk, LogConfig { max_batch_bytes: 70, ..tiny() });
    let switched = compact(&mut log, patient(MUCH_LATER + after_ms)).expect("a sound disk");
    (offsets(&log), skipped_in(&switched))
}

#[test]
fn a_tombstones_clock_starts_again_even_if_its_copied_batch_has_no_room_for_the_time() {
    // Key 200 leaves the batch whole, and key 1 outdates its second tombstone.
    for (key, kept) in [(200, &[1u64, 2][..]), (1, &[1][..])] {
        let disk = with_copied(&[Write::of(0, false)]);
        assert_eq!(compact_without_room(&disk, key, 0), ([kept, &[3][..]].concat(), None));
        assert_eq!(compact_without_room(&disk, key, 99), ([kept, &[4][..]].concat(), None));
        assert_eq!(compact_without_room(&disk, key, 100), (vec![5], None));
    }
}

#[test]
fn a_batch_without_room_for_a_horizon_is_reported_as_such_until_all_of_it_is_deleted() {
    let (disk, log, _) = written(&[Write { records: 2, ..Write::of(0, false) }, one(9, true)]);
    drop(log);
    let skipped = Some(SkippedBatch { first: 0, last: 1, reason: SkipReason::NoRoomForHorizon });
    // The batch shares its segment with a later one, so compaction still meets it when it is deleted.
    for (start, expected) in [(0, skipped), (1, skipped), (2, None)] {
        let (mut log, _) = open(&disk, tiny());
        log.drop_head(start).expect("a sound disk");
        History::default().append(&mut log, &one(200 + start as u8, true)).expect("append");
        finalize_segment(&mut log);
        drop(log);
        let (mut log, _) = open(&disk, LogConfig { max_batch_bytes: 70, ..tiny() });
        let switched = compact(&mut log, patient(MUCH_LATER)).expect("a sound disk");
        assert_eq!(skipped_in(&switched), expected, "from {start}");
    }
}

#[test]
fn of_too_many_copied_batches_without_room_the_last_wait_and_are_reported() {
    let last = log::limits::LATER_HORIZONS_MAX as u64 + 1;
    let disk = with_copied(&Vec::from_iter((0..last).map(|key| one(key as u8, false))));
    let skipped = SkippedBatch { first: last, last, reason: SkipReason::TooManyHorizons };
    assert_eq!(compact_without_room(&disk, 200, 0), (Vec::from_iter(1..=last + 1), Some(skipped)));
    assert_eq!(compact_without_room(&disk, 200, 100), (vec![last, last + 2], None));
    assert_eq!(compact_without_room(&disk, 200, 199), (vec![last, last + 3], None));
    assert_eq!(compact_without_room(&disk, 200, 200), (vec![last + 4], None));
}

#[test]
fn a_copied_tombstones_clock_starts_when_the_last_unreadable_batch_before_it_is_deleted() {
    let (_, mut leader, _) = written(&[one(1, true), one(1, false), one(2, true), one(2, false)]);
    compact(&mut leader, patient(0)).expect("a sound disk");
    let disk = disk();
    let (mut log, _) = open(&disk, tiny());
    for copied in read_all(&leader).iter().filter(|batch| header(batch).attributes.has_delete_horizon()) {
        let offset = header(copied).base_offset;
        log.append(offset - 1, &unreadable_at(offset - 1)).expect("its checksum is right");
        log.append(offset, copied).expect("append");
    }
    finalize_segment(&mut log);
    drop(log);
    // The deleted batches share a segment with the tombstones, so compaction still meets them.
    for (now_ms, start, skipped, stays) in [
        (1_000, 0, Some(0), true),
        (2_000, 1, Some(2), true),
        (5_000, 3, None, true),
        (5_099, 3, None, true),
        (5_100, 3, None, false),
    ] {
        let (mut log, _) = open(&disk, tiny());
        log.drop_head(start).expect("a sound disk");
        History::default().append(&mut log, &one(200, true)).expect("append");
        finalize_segment(&mut log);
        let switched = compact(&mut log, patient(now_ms)).expect("a sound disk");
        let is_there = headers(&log).iter().any(|header| header.base_offset == 3 && header.record_count == 1);
        assert_eq!((skipped_in(&switched).map(|batch| batch.first), is_there), (skipped, stays), "at {now_ms}");
    }
}

#[test]
fn a_copied_markers_clock_starts_when_this_log_loses_the_records_of_its_transaction() {
    // Aborted records go at once, committed ones when their key is written again. The next compaction starts the clock.
    for (commits, started_ms) in [(false, 1_001), (true, 5_001)] {
        let in_transaction = Write { producer: Some((5, 0)), is_transactional: true, ..one(1, true) };
        let (_, mut source, mut history) = written(&[in_transaction]);
        history.append_marker(&mut source, 5, commits, 1).expect("append");
        let batches = read_all(&source);
        let Ok(Compacted::Part(marker)) = batch::compact(&batches[1], &Limits::default(), Some(100), |_| true) else {
            panic!("a marker has room for a horizon");
        };
        let (mut log, _) = open(&disk(), tiny());
        log.append(0, &batches[0]).expect("append");
        log.append(1, &marker).expect("append");
        for now_ms in [1_000, 1_001, 1_100, 1_101, 5_000, 5_001, 5_100, 5_101] {
            let key = if now_ms == 5_000 { 1 } else { 200 };
            History::default().append(&mut log, &one(key, true)).expect("append");
            finalize_segment(&mut log);
            compact(&mut log, patient(now_ms)).expect("a sound disk");
            assert_eq!(offsets(&log).contains(&1), now_ms < started_ms + 100, "commits: {commits}, at {now_ms}");
            if now_ms < started_ms {
                assert!(read_all(&log).contains(&batches[1]), "no horizon is left that could pass for this log's");
            }
        }
    }
}
