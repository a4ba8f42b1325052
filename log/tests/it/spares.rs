//! Spare segment files, and logs in reused files.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use log::data_dir::{DataDir, Expected, Identity, Role};
use log::storage::Storage;
use log::storage::memory::{Call, Fault, LARGE_SECTOR_BYTES, MemStorage, Op, SECTOR_BYTES};
use log::{Log, LogConfig, SparesConfig};
use protocol::batch::Header;
use uuid::Uuid;

use crate::common::*;

const ROOT: &str = "/data";
const TOPIC: Uuid = Uuid::from_u128(7);
/// Size of the records. All batches have the same length, so old and new ones are at the same positions.
const PAYLOAD: usize = 700;
const OLD: u64 = 0xa1;
const NEW: u64 = 0xb2;

fn config() -> LogConfig {
    LogConfig { segment_bytes: 4096 + 24 * 1024, ..tiny() }
}

fn formatted() -> MemStorage {
    let disk = MemStorage::new();
    let storage: Arc<dyn Storage> = Arc::new(disk.clone());
    let identity = Identity { cluster_id: TOPIC, node_id: 1, role: Role::Broker, directory: TOPIC };
    DataDir::format(&storage, Path::new(ROOT), &identity).expect("an empty disk");
    disk
}

fn node(disk: &MemStorage) -> DataDir {
    let expected = Expected { cluster_id: None, node_id: 1, role: Role::Broker };
    let data = DataDir::open(Arc::new(disk.clone()), Path::new(ROOT), &expected).expect("formatted");
    data.with_spares(SparesConfig { bytes: 1 << 20, least_bytes: 4096 })
}

fn append(log: &mut Log, salt: u64) {
    let bytes = batch(log.end_offset(), 1, 1, PAYLOAD, salt);
    log.append(log.end_offset(), &bytes).expect("a sound disk");
}

/// Appends until the log has this many segments.
fn fill(log: &mut Log, segments: usize, salt: u64) {
    while log.segments().len() < segments {
        append(log, salt);
    }
}

/// A durable log with this many segments, on a node that keeps spare files.
fn filled(disk: &MemStorage, segments: usize) -> (DataDir, Log) {
    let data = node(disk);
    data.spares().prepare().expect("a sound disk");
    let (mut log, _) = data.open_partition(TOPIC, 0, config()).expect("a new log");
    fill(&mut log, segments, OLD);
    log.sync().expect("a sound disk");
    (data, log)
}

fn segment(data: &DataDir, partition: u32, log: &Log) -> PathBuf {
    let base = log.segments().last().expect("it has one").base;
    data.partition_dir(TOPIC, partition).join(format!("{base:020}.log"))
}

/// A log whose second segment overwrites one of another log, with batches at the same positions and offsets. It has
/// only the first batch yet.
fn written_over(disk: &MemStorage) -> (DataDir, Log) {
    let data = node(disk);
    data.spares().prepare().expect("a sound disk");
    let (mut old, _) = data.open_partition(TOPIC, 0, config()).expect("a new log");
    fill(&mut old, 3, OLD);
    old.sync().expect("a sound disk");
    let upto = old.segments()[1].next;
    old.drop_head(old.segments()[0].next).expect("a sound disk");
    // Deletes the first segment's file, so that the second one's is the only spare file.
    data.spares().set_free_space(0);
    data.spares().prepare().expect("a sound disk");
    data.spares().set_free_space(u64::MAX);
    old.drop_head(upto).expect("a sound disk");
    assert!(data.spares().has_work());
    data.spares().prepare().expect("a sound disk");
    let (mut log, _) = data.open_partition(TOPIC, 1, config()).expect("a new log");
    fill(&mut log, 2, NEW);
    assert_eq!(data.spares().bytes(), 0, "it was taken");
    (data, log)
}

/// The bytes behind the last batch of the active segment.
fn behind(disk: &MemStorage, data: &DataDir, log: &Log) -> Vec<u8> {
    let end = 4096 + log.segments().last().expect("it has one").bytes;
    disk.contents(&segment(data, 1, log)).expect("it is there")[end as usize..].to_vec()
}

#[test]
fn a_power_failure_brings_back_no_batch_of_an_earlier_segment() {
    let mut tempted = 0;
    for seed in 0..400 {
        let disk = formatted();
        disk.set_sector(if seed % 8 < 4 { SECTOR_BYTES } else { LARGE_SECTOR_BYTES });
        if seed % 16 >= 8 {
            node(&disk).allow_covered_epochs().expect("a sound disk");
        }
        let (data, mut log) = written_over(&disk);
        let mut dice = Dice(seed);
        (0..dice.below(5)).for_each(|_| append(&mut log, NEW));
        log.sync().expect("a sound disk");
        let durable = log.end_offset();
        (0..dice.below(9)).for_each(|_| append(&mut log, NEW));
        let (end, path) = (log.end_offset(), segment(&data, 1, &log));
        drop((log, data));
        // Keeps either some of the unsynced changes, or all up to some point.
        let (first, mut changes) = (dice.below(24), 0);
        disk.crash(&mut || {
            changes += 1;
            if seed % 4 == 0 { dice.below(2) == 0 } else { changes <= first }
        });
        let stored = disk.contents(&path).expect("it is there");

        let data = node(&disk);
        let (log, _) = data.open_partition(TOPIC, 1, config()).expect("nothing durable is bad");
        let (found, batches) = (log.end_offset(), read_all(&log));
        assert!((durable..=end).contains(&found), "seed {seed}: ends at {found}, durable {durable}, written {end}");
        for (offset, bytes) in (0..).zip(&batches) {
            assert_eq!(bytes, &batch(offset, 1, 1, PAYLOAD, NEW), "seed {seed}, offset {offset}");
        }
        // An old batch that would have the right offset and checksum, but for its salt.
        let next = &stored[4096 + log.segments().last().expect("it has one").bytes as usize..];
        let old = batch(found, 1, 1, PAYLOAD, OLD);
        tempted += u32::from(next.get(Header::CRC_FROM..old.len()) == Some(&old[Header::CRC_FROM..]));
    }
    assert!(tempted >= 5, "only {tempted} of the cuts left an old batch where the next one belongs");
}

/// With old bytes behind its end, a log proves nothing about records that were not synced. They are cut off when it
/// becomes idle.
#[test]
fn the_death_of_a_process_costs_no_record() {
    let disk = formatted();
    let (data, mut log) = written_over(&disk);
    for idle in [false, true] {
        append(&mut log, NEW);
        if idle {
            log.truncate_old_bytes().expect("a sound disk");
        }
        let old = behind(&disk, &data, &log).iter().any(|b| *b != 0);
        let dead = disk.fork();
        dead.kill_process();
        let (found, recovery) = node(&dead).open_partition(TOPIC, 1, config()).expect("nothing is bad");
        assert_eq!((found.end_offset(), recovery.truncation.clone()), (log.end_offset(), None));
        assert_eq!((old, recovery.old_bytes, recovery.truncated_at_most_one_unfinished_batch()), (!idle, !idle, idle));
    }
}

/// It is reported, as in a new file.
#[test]
fn an_unfinished_batch_is_told_from_old_bytes() {
    let disk = formatted();
    let (data, mut log) = written_over(&disk);
    append(&mut log, NEW);
    let (end, path) = (log.end_offset(), segment(&data, 1, &log));
    let half = PAYLOAD / 2;
    disk.set_hook(Some(Box::new(move |call: &Call<'_>| {
        let records = call.op == Op::Write && call.len > half;
        records.then(|| Fault::Short(half, io::Error::other("the process dies")))
    })));
    let bytes = batch(end, 1, 1, PAYLOAD, NEW);
    log.append(end, &bytes).expect_err("the write fails");
    disk.set_hook(None);
    disk.kill_process();
    drop((log, data));
    let data = node(&disk);
    let (log, recovery) = data.open_partition(TOPIC, 1, config()).expect("nothing durable is bad");
    assert_eq!(log.end_offset(), end);
    let truncation = recovery.truncation.expect("half of a batch");
    assert_eq!((truncation.file, truncation.bytes), (path, bytes.len() as u64));
}

/// The new name of a file that moves to another directory is durable when both are synced.
#[test]
fn a_flush_of_a_reused_file_syncs_both_directories() {
    let disk = formatted();
    let (_data, mut log) = written_over(&disk);
    let synced = Arc::new(Mutex::new(BTreeSet::new()));
    let seen = synced.clone();
    disk.set_hook(Some(Box::new(move |call: &Call<'_>| {
        if call.op == Op::SyncDir {
            seen.lock().expect("nobody panicked").insert(call.path.to_owned());
        }
        None
    })));
    log.sync().expect("a sound disk");
    disk.set_hook(None);
    let both = BTreeSet::from([Path::new(ROOT).join("spare"), log.dir().to_owned()]);
    assert!(both.is_subset(&synced.lock().expect("nobody panicked")), "{synced:?}");
}

/// Reserving space again for each record after a pause would cost more than the record.
#[test]
fn an_idle_log_keeps_the_reserved_space_of_a_new_file() {
    let disk = formatted();
    let data = node(&disk);
    let (mut log, _) = data.open_partition(TOPIC, 1, config()).expect("a new log");
    append(&mut log, NEW);
    let path = segment(&data, 1, &log);
    let before = disk.contents(&path).expect("it is there").len();
    let calls = disk.calls();
    log.truncate_old_bytes().expect("a sound disk");
    assert_eq!((disk.contents(&path).expect("it is there").len(), disk.calls()), (before, calls));
}

/// The old bytes are cut off once.
#[test]
fn an_idle_log_keeps_space_reserved_after_its_old_bytes_were_truncated() {
    let disk = formatted();
    let (data, mut log) = written_over(&disk);
    let path = segment(&data, 1, &log);
    let len = || disk.contents(&path).expect("it is there").len();
    let whole = len();
    log.truncate_old_bytes().expect("a sound disk");
    assert!(len() < whole);
    append(&mut log, NEW);
    let (reserved, calls) = (len(), disk.calls());
    log.truncate_old_bytes().expect("a sound disk");
    assert_eq!((len(), disk.calls()), (reserved, calls));
}

/// A file with unsynced changes cannot be closed, and nobody else syncs the file of an idle log.
#[test]
fn after_old_bytes_are_truncated_an_idle_log_needs_a_sync() {
    let disk = formatted();
    let (_data, mut log) = written_over(&disk);
    log.idle_mark().expect("a sound disk");
    assert!(!log.needs_idle_mark());
    log.truncate_old_bytes().expect("a sound disk");
    assert!(log.needs_idle_mark(), "the length is not durable");
    log.idle_mark().expect("a sound disk");
    log.truncate_old_bytes().expect("a sound disk");
    assert!(!log.needs_idle_mark());
}

/// It would cut a large file down for each of its segments, and never give one back.
#[test]
fn a_log_of_small_segments_takes_no_large_file() {
    let disk = formatted();
    let data = node(&disk).with_spares(SparesConfig { bytes: 1 << 20, least_bytes: 20 * 1024 });
    data.spares().prepare().expect("a sound disk");
    let (mut old, _) = data.open_partition(TOPIC, 0, config()).expect("a new log");
    fill(&mut old, 3, OLD);
    old.sync().expect("a sound disk");
    old.drop_head(old.segments()[1].next).expect("a sound disk");
    data.spares().prepare().expect("a sound disk");
    let waiting = data.spares().bytes();
    assert!(waiting > 0);
    let small = LogConfig { segment_bytes: 4096 + 8 * 1024, ..config() };
    let (mut log, _) = data.open_partition(TOPIC, 1, small).expect("a new log");
    fill(&mut log, 3, NEW);
    assert_eq!(data.spares().bytes(), waiting);
}

/// After `flush.policy` was changed, the page cache must prove what a restart has lost, so the log needs a new file.
#[test]
fn a_log_that_is_no_longer_synced_leaves_the_reused_file() {
    let disk = formatted();
    let (_data, mut log) = written_over(&disk);
    append(&mut log, NEW);
    let segments = log.segments().len();
    log.reconfigure(LogConfig { reuse: false, ..config() });
    (0..2).for_each(|_| append(&mut log, NEW));
    assert_eq!(log.segments().len(), segments + 1);
    disk.kill_process();
    let (found, recovery) = node(&disk).open_partition(TOPIC, 1, config()).expect("nothing is bad");
    assert_eq!(found.end_offset(), log.end_offset());
    assert!(recovery.truncated_at_most_one_unfinished_batch(), "{recovery:?}");
}

#[test]
fn a_log_ends_a_reused_file_without_a_further_record_and_without_room() {
    for reuse in [true, false] {
        let disk = formatted();
        let (_data, mut log) = written_over(&disk);
        disk.set_capacity(Some(disk.used()));
        log.allow_reuse(reuse).expect("a sound disk");
        disk.set_capacity(None);
        disk.kill_process();
        let (found, recovery) = node(&disk).open_partition(TOPIC, 1, config()).expect("nothing is bad");
        assert_eq!((found.end_offset(), recovery.truncated_at_most_one_unfinished_batch()), (log.end_offset(), !reuse));
    }
}

/// Linux may drop a page that could not be written, and show the old one from the disk. Good batches may follow it.
#[test]
fn after_a_lost_page_a_reused_file_proves_nothing() {
    let disk = formatted();
    let (data, mut log) = written_over(&disk);
    log.sync().expect("a sound disk");
    let (path, synced) = (segment(&data, 1, &log), log.end_offset());
    let before = disk.contents(&path).expect("it is there");
    (0..20).for_each(|_| append(&mut log, NEW));
    let after = disk.contents(&path).expect("it is there");
    let end = 4096 + log.segments().last().expect("it has one").bytes as usize;
    let written = log.end_offset();
    drop((log, data));
    let mut lost = 0;
    // The loss of the last pages looks like an unfinished batch.
    for page in
        (4096..end - 2 * PAYLOAD - 4096).step_by(4096).filter(|at| before[*at..at + 4096] != after[*at..at + 4096])
    {
        let dead = disk.fork();
        let shown = [&after[..page], &before[page..page + 4096], &after[page + 4096..]].concat();
        dead.damage(&path, shown).expect("it is there");
        dead.kill_process();
        let (log, recovery) = node(&dead).open_partition(TOPIC, 1, config()).expect("nothing durable is bad");
        assert!((synced..written).contains(&log.end_offset()), "page at {page}: ends at {}", log.end_offset());
        assert!(!recovery.truncated_at_most_one_unfinished_batch(), "page at {page}: {recovery:?}");
        lost += 1;
    }
    assert!(lost >= 2, "{lost} pages");
}

/// What a power failure has left behind the end of the log has the same salt as new batches, so it must not follow one
/// after the next power failure.
#[test]
fn what_a_start_has_truncated_stays_truncated() {
    let mut left = 0;
    for seed in 0..300 {
        let disk = formatted();
        let (data, mut log) = written_over(&disk);
        log.sync().expect("a sound disk");
        let synced = log.end_offset();
        (0..3).for_each(|_| append(&mut log, NEW));
        drop((log, data));
        let mut dice = Dice(seed);
        disk.crash(&mut || dice.below(2) == 0);
        let data = node(&disk);
        let (mut log, recovery) = data.open_partition(TOPIC, 1, config()).expect("nothing durable is bad");
        if log.end_offset() != synced {
            continue;
        }
        left += u32::from(recovery.truncation.is_some());
        append(&mut log, 0xc3);
        drop((log, data));
        disk.crash(&mut || dice.below(3) > 0);
        let (log, _) = node(&disk).open_partition(TOPIC, 1, config()).expect("nothing durable is bad");
        assert!(log.end_offset() <= synced + 1, "seed {seed}: a batch is back that was cut");
    }
    assert!(left >= 5, "only {left} cuts left batches behind the end");
}

/// It can be closed, opened, truncated and inspected.
#[test]
fn a_log_in_a_reused_file_behaves_like_any_other() {
    let disk = formatted();
    let (data, mut log) = written_over(&disk);
    fill(&mut log, 3, NEW);
    let truncation = log.truncate(log.end_offset() - 5).expect("a sound disk");
    append(&mut log, NEW);
    assert_eq!(log.end_offset(), truncation + 1);
    log.close_clean().expect("a sound disk");
    drop(data);
    let data = node(&disk);
    let (mut log, recovery) = data.open_partition(TOPIC, 1, config()).expect("closed cleanly");
    assert!(recovery.clean);
    append(&mut log, NEW);
    let everything = read_all(&log);
    assert_eq!(everything.len() as u64, log.end_offset());
    for (offset, bytes) in (0..).zip(&everything) {
        assert_eq!(bytes, &batch(offset, 1, 1, PAYLOAD, NEW));
        assert_eq!(log.read(offset, 0, u64::MAX, true).expect("readable"), bytes);
        let time = Header::parse(bytes).expect("a batch").max_timestamp;
        assert_eq!(log.offset_for_time(time).expect("readable"), Some((offset, time)));
    }
    let storage: Arc<dyn Storage> = Arc::new(disk.clone());
    let mut seen = 0;
    let report = log::inspect::inspect(&storage, log.dir(), &mut |place| {
        assert_eq!(place.bytes, &everything[seen]);
        seen += 1;
    });
    assert_eq!((seen, report.expect("readable").damage), (everything.len(), None));
}

#[test]
fn spare_files_take_a_limited_part_of_the_free_space() {
    let disk = formatted();
    let (data, mut log) = filled(&disk, 6);
    let files = || disk.files_below(Path::new(ROOT)).expect("readable").len();
    let before = files();
    data.spares().set_free_space(16 * 2 * 28 * 1024);
    log.drop_head(log.segments()[4].next).expect("a sound disk");
    data.spares().prepare().expect("a sound disk");
    let held = data.spares().bytes();
    assert!(held > 28 * 1024 && held <= 2 * 28 * 1024, "{held} bytes");
    // Five segments and their indexes were dropped; two became spare files.
    assert_eq!(files(), before - 10 + 2);
    data.spares().set_free_space(0);
    assert!(data.spares().has_work());
    data.spares().prepare().expect("a sound disk");
    assert_eq!((data.spares().bytes(), files()), (0, before - 10));
    assert!(!data.spares().has_work());
}

/// Somebody may still write to the last segment, so its file is deleted.
#[test]
fn finalized_segments_of_a_removed_partition_become_spare_files() {
    let disk = formatted();
    let (data, log) = filled(&disk, 3);
    let finalized: u64 = log.segments()[..2].iter().map(|s| (4096 + s.bytes).next_multiple_of(4096)).sum();
    log.discard();
    data.remove_partition(TOPIC, 0).expect("a sound disk");
    data.sync_partition_names().expect("a sound disk");
    for dir in data.removed().expect("readable") {
        data.delete_removed(&dir, &mut |_| true).expect("a sound disk");
    }
    data.spares().prepare().expect("a sound disk");
    assert_eq!(data.spares().bytes(), finalized);
    // The next process deletes them, even on a full disk.
    drop(data);
    disk.set_free_space(0);
    let data = node(&disk);
    data.spares().prepare().expect("a sound disk");
    assert_eq!(disk.list(&Path::new(ROOT).join("spare")).expect("readable"), []);
}

/// The file may have been removed, or its new name finds no space.
#[test]
fn without_a_usable_spare_file_a_segment_begins_in_a_new_one() {
    for full in [false, true] {
        let disk = formatted();
        let (data, mut log) = filled(&disk, 3);
        log.drop_head(log.segments()[1].next).expect("a sound disk");
        data.spares().prepare().expect("a sound disk");
        let (spare, waiting) = (Path::new(ROOT).join("spare"), data.spares().bytes());
        assert!(waiting > 0);
        if full {
            disk.set_hook(Some(Box::new(|call: &Call<'_>| {
                let refused = call.op == Op::Rename && call.path.starts_with("/data/spare");
                refused.then(|| Fault::Fail(io::ErrorKind::StorageFull.into()))
            })));
        } else {
            for file in disk.list(&spare).expect("readable") {
                disk.remove(&spare.join(file.name)).expect("it is there");
            }
        }
        let segments = log.segments().len();
        fill(&mut log, segments + 1, NEW);
        log.sync().expect("a sound disk");
        assert!(data.spares().bytes() < waiting, "it was tried");
        assert_eq!(read_all(&log).len() as u64, log.end_offset() - log.start_offset());
    }
}

#[test]
fn batches_that_share_a_write_are_each_salted_and_survive_a_power_failure() {
    let disk = formatted();
    let (data, mut log) = written_over(&disk);
    let from = log.end_offset();
    let all: Vec<_> = (from..from + 5).chain([from + 9]).map(|base| batch(base, 1, 1, PAYLOAD, NEW)).collect();
    let parts: Vec<_> = all.iter().map(|batch| [&batch[..100], &batch[100..]]).collect();
    let appended = log.append_some(&parts, log::retention::Arrival::at(0)).expect("a sound disk");
    assert_eq!(appended, 5, "the last one follows a gap");
    log.sync().expect("a sound disk");
    drop((log, data));
    disk.crash(&mut || false);
    let (log, _) = node(&disk).open_partition(TOPIC, 1, config()).expect("a whole log");
    assert!(log.read(from, 1 << 20, u64::MAX, true).expect("readable") == all[..5].concat());
}
