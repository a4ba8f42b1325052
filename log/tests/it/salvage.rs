//! Making a new log from a damaged one.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use log::epochs::EpochStart;
use log::limits::{SALVAGE_STRETCH_BATCHES, SEGMENT_HEADER_BYTES};
use log::retention::Arrival;
use log::salvage::{DamagedFiles, Salvage};
use log::storage::Storage;
use log::storage::memory::MemStorage;
use log::{Basis, Log, LogConfig, Provenance, Verify};
use protocol::batch::{BatchBuilder, Compression, Header, keys, set_transactional, stamp};

use crate::common::{batch, disk, log_dir, open, read_all, tiny};
use crate::compaction::{compact, eager};

fn stored(batches: &[Vec<u8>]) -> (MemStorage, Vec<PathBuf>) {
    let disk = disk();
    let (mut log, _) = open(&disk, tiny());
    batches.iter().for_each(|batch| log.append(log.end_offset(), batch).expect("append"));
    let files = log.segments().iter().map(|segment| log_dir().join(format!("{:020}.log", segment.base))).collect();
    log.close_clean().expect("close");
    (disk, files)
}

/// The report, and the new log's batches with records after a power failure.
fn salvaged(disk: &MemStorage) -> (Salvage, Vec<Vec<u8>>) {
    let (storage, dir, to): (Arc<dyn Storage>, _, _) = (Arc::new(disk.clone()), log_dir(), Path::new("/data/new"));
    let files = DamagedFiles::open(&storage, &dir).expect("it exists");
    let found = files.examine().expect("it can be listed");
    files.write(&found, to).and_then(Log::close_clean).expect("there is room");
    disk.crash(&mut || false);
    let (log, _) = Log::open(storage, to, LogConfig { verify: Verify::Everything, ..tiny() }).expect("it is sound");
    assert_eq!(log.start_offset()..log.end_offset(), found.offsets);
    let kept = read_all(&log).into_iter().filter(|batch| header(batch).record_count > 0);
    (found, kept.map(|batch| batch.to_vec()).collect())
}

fn header(batch: &[u8]) -> Header {
    Header::parse(batch).expect("a batch")
}

fn numbered() -> Vec<Vec<u8>> {
    (0..24).map(|n| batch(2 * n, 1, 2, 60, 7)).collect()
}

/// Checks that exactly the reported batches are missing, and returns their number.
fn missing(disk: &MemStorage, written: &[Vec<u8>]) -> usize {
    let (found, kept) = salvaged(disk);
    let is_kept = |batch: &&Vec<u8>| !found.lost.iter().any(|lost| lost.contains(&header(batch).base_offset));
    // Nothing shows that the epoch of a log's first batch has fallen.
    let without_epoch = |batch: &Vec<u8>| (header(batch).base_offset, batch[16..].to_vec());
    assert!(written.iter().filter(is_kept).map(without_epoch).eq(kept.iter().map(without_epoch)), "{found:?}");
    written.len() - kept.len()
}

#[test]
fn a_flipped_bit_costs_its_batch_and_a_bad_sector_those_that_it_touches() {
    let written = numbered();
    let (sound, files) = stored(&written);
    for file in &files {
        let len = sound.open(file).and_then(|file| file.len()).expect("it exists");
        for position in (SEGMENT_HEADER_BYTES..len).step_by(7) {
            let disk = sound.fork();
            disk.flip(file, position, 1).expect("it exists");
            assert!(missing(&disk, &written) <= 1, "{file:?} at {position}");
        }
        for position in (0..len).step_by(512) {
            let disk = sound.fork();
            disk.open(file).and_then(|file| file.write_at(position, &[0; 512])).expect("it exists");
            let most = if position < SEGMENT_HEADER_BYTES { 0 } else { 512 / written[0].len() + 2 };
            assert!(missing(&disk, &written) <= most, "{file:?} at {position}");
        }
    }
}

#[test]
fn a_flipped_epoch_costs_its_own_batch_and_not_the_one_before() {
    let written = numbered();
    let (disk, files) = stored(&written);
    disk.flip(&files[0], SEGMENT_HEADER_BYTES + written[0].len() as u64 + 15, 0).expect("it exists");
    assert_eq!(salvaged(&disk).1, [&written[..1], &written[2..]].concat());
    assert_eq!(missing(&disk, &written), 1);
}

#[test]
fn a_flipped_epoch_is_found_in_every_stretch_of_a_long_segment() {
    let stretch = SALVAGE_STRETCH_BATCHES as u64;
    let (sound, one) = (disk(), |base| batch(base, 1, 1, 1, 7));
    let (mut log, _) = open(&sound, LogConfig::default());
    (0..stretch + 3).for_each(|base| log.append(base, &one(base)).expect("append"));
    log.close_clean().expect("close");
    for damaged in [1, stretch - 1, stretch] {
        let (disk, dir) = (sound.fork(), log_dir());
        let epoch = SEGMENT_HEADER_BYTES + damaged * one(0).len() as u64 + 15;
        disk.flip(&dir.join(format!("{:020}.log", 0)), epoch, 0).expect("it exists");
        let storage: Arc<dyn Storage> = Arc::new(disk);
        let found = DamagedFiles::open(&storage, &dir).expect("it exists").examine().expect("it can be listed");
        assert_eq!(found.lost.into_iter().flatten().collect::<Vec<_>>(), [damaged]);
    }
}

#[test]
fn a_batch_of_a_compacted_segment_is_not_kept_at_a_zeroed_offset() {
    let (sound, file) = (disk(), log_dir().join(format!("{:020}.log", 0)));
    let (mut log, _) = open(&sound, tiny());
    for (base, key) in (0..).zip([1, 1, 1, 1, 2, 2, 3, 3, 4, 4]) {
        log.append(base, &batch(base, 1, 1, 20, key)).expect("append");
    }
    log.roll().expect("roll");
    log.sync().expect("sync");
    compact(&mut log, eager(0)).expect("a sound disk");
    let written: Vec<_> =
        read_all(&log).iter().map(|it| it.to_vec()).filter(|it| header(it).record_count > 0).collect();
    assert!(written.iter().map(|batch| header(batch).base_offset).eq([3, 5, 7, 9]));
    log.close_clean().expect("close");
    let bytes = sound.open(&file).and_then(|file| file.read_new(0, 1 << 16)).expect("it exists");
    for (number, batch) in written.iter().enumerate() {
        let at = bytes.windows(batch.len()).position(|stored| stored == batch).expect("it is stored");
        // The zeros cover only its offset, or all that is before it too.
        for (from, touched) in [(at, 1), (SEGMENT_HEADER_BYTES as usize, number + 1)] {
            let disk = sound.fork();
            disk.open(&file).and_then(|file| file.write_at(from as u64, &vec![0; at + 8 - from])).expect("it exists");
            assert_eq!(missing(&disk, &written), touched, "batch {number}, zeros from {from}");
        }
    }
}

#[test]
fn a_flipped_epoch_does_not_make_a_batch_count_as_shared() {
    let written = [batch(0, 4, 1, 10, 7), batch(1, 5, 1, 10, 7), batch(2, 5, 1, 10, 7)];
    let (disk, files) = stored(&written);
    disk.flip(&files[0], SEGMENT_HEADER_BYTES + written[0].len() as u64 + 15, 0).expect("it exists");
    let (storage, dir): (Arc<dyn Storage>, _) = (Arc::new(disk), log_dir());
    let unshared =
        DamagedFiles::open(&storage, &dir).expect("it exists").unshared(&[EpochStart { epoch: 4, start: 0 }], 3);
    assert_eq!(unshared.expect("it can be read"), (1..3, true));
}

#[test]
fn damage_in_a_full_segment_that_is_not_finalized_costs_only_its_batch() {
    let (written, sound) = (numbered(), disk());
    let (mut log, _) = open(&sound, tiny());
    written.iter().for_each(|batch| log.append(log.end_offset(), batch).expect("append"));
    assert!(!log.segments()[0].finalized);
    for number in 0..log.segments()[0].next / 2 {
        let (disk, at) = (sound.fork(), SEGMENT_HEADER_BYTES + number * written[0].len() as u64);
        disk.open(&log_dir().join(format!("{:020}.log", 0)))
            .and_then(|file| file.write_at(at, &[0; 30]))
            .expect("it exists");
        assert_eq!(missing(&disk, &written), 1, "batch {number}");
    }
}

#[test]
fn missing_files_are_reported_and_deleted_records_stay_deleted() {
    let written = numbered();
    let (sound, files) = stored(&written);
    let without = |file: &Path| {
        let disk = sound.fork();
        disk.remove(file).expect("it exists");
        disk
    };
    assert!(missing(&without(&files[0]), &written) > 0 && missing(&without(&files[1]), &written) > 0);
    assert!(!salvaged(&without(&files[files.len() - 1])).0.is_end_known);
    let (found, kept) = salvaged(&without(&log_dir().join("state")));
    assert!(!found.has_state && kept == written);
    open(&sound, tiny()).0.drop_head(5).expect("a sound disk");
    let expected = Salvage { offsets: 5..48, has_state: true, is_end_known: true, ..Salvage::default() };
    assert_eq!(salvaged(&sound).0, expected);
}

#[test]
fn salvaged_records_age_from_their_arrival_as_before() {
    const NOW: i64 = 1_700_000_000_000;
    let sound = disk();
    let (mut log, _) = open(&sound, tiny());
    for (late, batch) in (0..).zip(numbered()) {
        log.append_arrived(log.end_offset(), [&batch, &[]], Arrival::at(NOW + late)).expect("append");
    }
    let second_began = log.segments()[1].began;
    log.close_clean().expect("close");
    let (headless, first) = (sound.fork(), log_dir().join(format!("{:020}.log", 0)));
    headless.open(&first).and_then(|file| file.write_at(0, &[0; SEGMENT_HEADER_BYTES as usize])).expect("it exists");
    for (disk, began) in [(sound, Some(NOW)), (headless, second_began)] {
        salvaged(&disk);
        let (log, _) = Log::open(Arc::new(disk), Path::new("/data/new"), tiny()).expect("it is sound");
        let dates: Vec<_> = log.segments().iter().map(|segment| (segment.began, segment.newest)).collect();
        assert_eq!(dates, [(began, Some(NOW + 23))]);
    }
}

fn of_producer(base: u64, producer: i64, is_marker: bool, value: &[u8]) -> Vec<u8> {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.set_producer(producer, 0, 0);
    builder.push(0, None, Some(value), &[]).expect("small record");
    let mut bytes = builder.build().expect("small batch");
    set_transactional(&mut bytes, is_marker);
    stamp(&mut bytes, base, 1);
    bytes
}

#[test]
fn records_whose_marker_is_lost_do_not_end_with_the_next_transaction() {
    let steps = [(7, false), (8, false), (8, true), (7, true), (7, false), (7, true)];
    let written: Vec<_> = (0..).zip(steps).map(|(base, (id, ends))| of_producer(base, id, ends, b"a")).collect();
    let (disk, files) = stored(&written);
    disk.flip(&files[0], SEGMENT_HEADER_BYTES + 4 * written[0].len() as u64 - 1, 1).expect("it exists");
    let (found, kept) = salvaged(&disk);
    assert_eq!([found.lost, found.undecided].concat(), [3..4, 0..1]);
    assert_eq!([&kept[..2], &kept[3..]].concat(), [1, 2, 4, 5].map(|n| written[n].clone()));
}

/// One batch for each producer and whether it is a marker, with damage in those at the `lost` offsets.
fn damaged_transactions(steps: &[(i64, bool)], lost: &[u64]) -> MemStorage {
    let written: Vec<_> = (0..).zip(steps).map(|(base, &(id, ends))| of_producer(base, id, ends, b"a")).collect();
    let disk = disk();
    let (mut log, _) = open(&disk, LogConfig::default());
    written.iter().for_each(|batch| log.append(log.end_offset(), batch).expect("append"));
    log.close_clean().expect("close");
    let (file, len) = (log_dir().join(format!("{:020}.log", 0)), written[0].len() as u64);
    for offset in lost {
        disk.flip(&file, SEGMENT_HEADER_BYTES + (offset + 1) * len - 1, 1).expect("it exists");
    }
    disk
}

/// The offset and the producer of each abort marker.
fn aborts(batches: &[Vec<u8>]) -> Vec<(u64, i64)> {
    let is_abort = |batch: &&Vec<u8>| {
        let mut is_abort = false;
        keys(batch, |record| is_abort = record.key.is_some_and(|key| *key == [0; 4])).expect("a sound batch");
        is_abort && header(batch).attributes.is_control()
    };
    batches.iter().filter(is_abort).map(|batch| (header(batch).base_offset, header(batch).producer_id)).collect()
}

#[test]
fn a_copy_that_has_left_out_records_gets_their_abort_before_the_next_commit() {
    let steps = [(7, false), (8, false), (7, true), (8, true), (9, false), (7, false), (8, false), (7, true)];
    let (found, kept) = salvaged(&damaged_transactions(&steps, &[2, 3, 4]));
    assert_eq!(aborts(&kept), [(3, 8), (4, 7)]);
    assert_eq!([found.lost, found.undecided, found.unmarked].concat(), [2..5, 0..2]);
}

#[test]
fn a_hole_without_room_for_all_aborts_is_reported() {
    let steps = [(7, false), (8, false), (8, true), (7, true), (8, false), (8, true)];
    let disk = damaged_transactions(&steps, &[2]);
    let (found, kept) = salvaged(&disk);
    assert_eq!(aborts(&kept), [(2, 7)]);
    assert_eq!([found.undecided, found.unmarked].concat(), [0..2, 1..2]);
}

#[test]
fn the_second_of_two_holes_is_filled_also_if_it_ends_the_log() {
    let steps = [(8, false), (8, true), (7, false), (9, false), (9, true), (7, true), (7, false), (7, true)];
    for end in [8, 6] {
        let disk = damaged_transactions(&steps[..end], &[2, 5]);
        let (found, _) = salvaged(&disk);
        assert!(found.aborts.is_empty() && found.unmarked.is_empty(), "{found:?}");
        assert_eq!((found.lost, found.offsets), (vec![2..3, 5..6], 0..end as u64));
        let (log, _) = Log::open(Arc::new(disk), Path::new("/data/new"), tiny()).expect("it is sound");
        let ends = read_all(&log).into_iter().map(|batch| header(&batch)).filter(Header::ends_hole);
        assert_eq!(ends.map(|end| end.base_offset).collect::<Vec<_>>(), [2, 5]);
    }
}

#[test]
fn a_salvage_keeps_the_provenance_and_what_is_forgotten_up_to_the_end() {
    let provenance = Provenance { rewinds: 3, ..Provenance::default() };
    let cases: [(u64, &[u64], u64); 4] = [(0, &[2, 5], 0), (7, &[2, 5], 7), (8, &[2], 8), (20, &[2], 8)];
    for (before, lost, after) in cases {
        let disk = disk();
        let (mut log, _) = open(&disk, LogConfig::default());
        log.rewind(0, provenance).and_then(|()| log.reset_for_copy(0, before)).expect("a sound disk");
        (0..8).for_each(|base| log.append(base, &batch(base, 1, 1, 20, 7)).expect("append"));
        log.close_clean().expect("close");
        let (file, len) = (log_dir().join(format!("{:020}.log", 0)), batch(0, 1, 1, 20, 7).len() as u64);
        for offset in lost {
            disk.flip(&file, SEGMENT_HEADER_BYTES + (offset + 1) * len - 1, 1).expect("it exists");
        }
        let (found, _) = salvaged(&disk);
        assert_eq!(found.offsets, 0..8);
        let (log, _) = Log::open(Arc::new(disk), Path::new("/data/new"), tiny()).expect("it is sound");
        assert_eq!((log.forgotten(), log.provenance()), (after, provenance));
    }
}

fn examined(disk: &MemStorage, dir: &Path) -> Salvage {
    let storage: Arc<dyn Storage> = Arc::new(disk.clone());
    DamagedFiles::open(&storage, dir).expect("it exists").examine().expect("it can be listed")
}

/// The leader may have gone on with the abort of producer 7, which this replica never got.
#[test]
fn every_hole_may_hide_a_transaction_even_if_the_end_is_known_or_the_hole_is_from_an_earlier_salvage() {
    let may_hide = |disk: &MemStorage, dir: &Path| {
        let whole_end = examined(disk, dir);
        let file = disk.open(&dir.join(format!("{:020}.log", 0))).expect("it exists");
        file.write_at(0, &[0; SEGMENT_HEADER_BYTES as usize]).expect("there is room");
        let lost_end = examined(disk, dir);
        assert!(whole_end.is_end_known && !lost_end.is_end_known);
        [whole_end.may_have_holes, lost_end.may_have_holes]
    };
    let steps = [(8, false), (8, true), (7, false), (9, false), (9, true)];
    assert_eq!(may_hide(&damaged_transactions(&steps, &[]), &log_dir()), [false; 2]);
    let disk = damaged_transactions(&steps, &[2]);
    salvaged(&disk);
    assert_eq!([may_hide(&disk, &log_dir()), may_hide(&disk, Path::new("/data/new"))], [[true; 2]; 2]);
}

/// The report, and the new log.
fn salvaged_to(disk: &MemStorage, dir: &Path, to: &str) -> (Salvage, Log) {
    let storage: Arc<dyn Storage> = Arc::new(disk.clone());
    let files = DamagedFiles::open(&storage, dir).expect("it exists");
    let found = files.examine().expect("it can be listed");
    let log = files.write(&found, Path::new(to)).expect("there is room");
    (found, log)
}

#[test]
fn only_a_salvage_that_leaves_a_hole_is_told_to_copies() {
    let steps = [(8, false), (8, true), (7, false), (9, false), (9, true)];
    for (lost, salvaged_in) in [(2, u32::MAX), (4, 0)] {
        let (found, log) = salvaged_to(&damaged_transactions(&steps, &[lost]), &log_dir(), "/data/new");
        assert_eq!((found.may_have_holes, log.basis().salvaged_in), (salvaged_in > 0, salvaged_in), "{found:?}");
    }
}

#[test]
fn a_hole_that_a_link_or_a_restore_has_copied_counts_although_the_basis_names_no_salvage() {
    let steps = [(8, false), (8, true), (7, false), (9, false), (9, true)];
    let disk = damaged_transactions(&steps, &[2]);
    let (_, mut log) = salvaged_to(&disk, &log_dir(), "/data/new");
    log.store_basis(Basis::default()).expect("a sound disk");
    drop(log);
    let found = examined(&disk, Path::new("/data/new"));
    assert!(found.lost.is_empty() && found.may_have_holes, "{found:?}");
}

#[test]
fn a_second_salvage_that_loses_the_end_of_the_first_hole_writes_another_and_is_told_to_copies() {
    let steps = [(8, false), (8, true), (7, false), (7, false), (9, false), (9, true)];
    let (disk, first) = (damaged_transactions(&steps, &[2, 3]), Path::new("/data/new"));
    salvaged(&disk);
    // Two batches and a gap come before the hole's last batch, and two batches after it.
    let half = 2 * of_producer(0, 8, false, b"a").len() + Header::LEN;
    let file = disk.open(&first.join(format!("{:020}.log", 0))).expect("it exists");
    file.write_at(SEGMENT_HEADER_BYTES + half as u64, &vec![0; half]).expect("there is room");
    let (found, log) = salvaged_to(&disk, first, "/data/newer");
    assert_eq!((found.offsets, found.may_have_holes, log.basis().salvaged_in), (0..6, true, u32::MAX));
    let ends = read_all(&log).into_iter().map(|batch| header(&batch)).filter(Header::ends_hole);
    assert_eq!(ends.map(|end| end.base_offset).collect::<Vec<_>>(), [5]);
}

#[test]
fn first_segments_that_are_gone_with_the_state_file_may_hide_a_transaction() {
    let disk = disk();
    let (mut log, _) = open(&disk, LogConfig::default());
    for base in 0..2 {
        log.roll().and_then(|_| log.append(base, &batch(base, 1, 1, 20, 7))).expect("there is room");
    }
    log.close_clean().expect("close");
    let kept = log_dir().join(format!("{:020}.log", 1));
    for file in disk.files_below(&log_dir()).expect("it exists").iter().filter(|file| **file != kept) {
        disk.remove(file).expect("it exists");
    }
    let found = examined(&disk, &log_dir());
    assert!(found.lost.is_empty() && found.may_have_holes, "{found:?}");
}

#[test]
fn the_last_batch_of_each_hole_says_so_also_after_a_compaction() {
    let steps = [(7, false), (7, false), (7, true), (8, false), (9, false), (8, true), (8, false), (8, true)];
    let disk = damaged_transactions(&steps, &[1, 2, 4, 5]);
    let (_, kept) = salvaged(&disk);
    assert_eq!(aborts(&kept), [(5, 8)]);
    let ends = |log: &Log| -> Vec<(u64, u64, i32)> {
        let ends = read_all(log).into_iter().map(|batch| header(&batch)).filter(Header::ends_hole);
        ends.map(|end| (end.base_offset, end.next_offset(), end.base_sequence)).collect()
    };
    let (log, _) = Log::open(Arc::new(disk), Path::new("/data/new"), tiny()).expect("it is sound");
    // The next release has to find those that this one has written.
    assert_eq!(ends(&log), [(2, 3, -2), (5, 6, -2)]);

    let written = numbered();
    let (disk, files) = stored(&written);
    disk.flip(&files[0], SEGMENT_HEADER_BYTES + 2 * written[0].len() as u64 - 1, 1).expect("it exists");
    salvaged(&disk);
    let (mut log, _) = Log::open(Arc::new(disk), Path::new("/data/new"), tiny()).expect("it is sound");
    log.roll().expect("roll");
    log.sync().expect("sync");
    assert!(!compact(&mut log, eager(0)).expect("a sound disk").is_empty());
    assert_eq!(ends(&log), [(3, 4, -2)]);
}

#[test]
fn a_mirror_ends_before_its_first_hole_and_the_damaged_log_stays() {
    let steps = [(8, false), (8, true), (7, false), (7, true), (7, false), (7, false), (7, true)];
    for (is_compacted, end) in [(false, 3), (true, 0)] {
        let storage: Arc<dyn Storage> = Arc::new(damaged_transactions(&steps, &[3, 5]));
        let (dir, to) = (log_dir(), Path::new("/data/new"));
        let files = DamagedFiles::open(&storage, &dir).expect("it exists");
        let whole = files.examine().expect("it can be listed");
        let found = whole.for_mirror(is_compacted);
        assert_eq!((found.offsets.clone(), found.cut_off.clone()), (0..end, Some(end..7)));
        assert!(found.lost.is_empty() && found.undecided.is_empty() && found.aborts.is_empty(), "{found:?}");
        files.write(&found, to).and_then(Log::close_clean).expect("there is room");
        let (log, _) = Log::open(storage.clone(), to, tiny()).expect("it is sound");
        // The transaction at offset 2 stays, since the source has its marker.
        let counts: Vec<_> = read_all(&log).iter().map(|batch| header(batch).record_count).collect();
        assert_eq!((log.end_offset(), log.forgotten()), (end, 0));
        assert_eq!(counts, vec![1; end as usize]);
        assert_eq!(files.examine().expect("it can be listed"), whole);
    }
}

#[test]
fn a_last_write_whose_offset_is_erased_does_not_take_the_place_of_lost_records() {
    let written = numbered();
    // Under the salt of a reused file, zeros read as any offset.
    for offset in [0, 200] {
        let (disk, files) = stored(&written[..1]);
        let mut bytes = written[..2].concat();
        bytes[..written[0].len() + 8].fill(0);
        bytes[written[0].len() + 7] = offset;
        disk.open(&files[0]).and_then(|file| file.write_at(SEGMENT_HEADER_BYTES, &bytes)).expect("it exists");
        let (found, kept) = salvaged(&disk);
        assert!(kept.is_empty() && !found.is_end_known, "{found:?}");
    }
}

#[test]
fn a_fallen_epoch_in_the_last_write_does_not_cost_the_first_batch_after_deleted_records() {
    let (disk, written) = (disk(), [0, 1, 2].map(|base| batch(base, 5, 1, 20, 7)));
    let (mut log, _) = open(&disk, tiny());
    log.append(0, &written[0]).expect("append");
    log.roll().and_then(|_| log.drop_head(1)).expect("a sound disk");
    written[1..].iter().for_each(|batch| log.append(log.end_offset(), batch).expect("append"));
    let (disk, file) = (disk.fork(), log_dir().join(format!("{:020}.log", 1)));
    disk.flip(&file, SEGMENT_HEADER_BYTES + written[1].len() as u64 + 15, 2).expect("it exists");
    let (found, kept) = salvaged(&disk);
    assert_eq!((kept, found.is_end_known), (vec![written[1].clone()], false));
}

#[test]
fn batches_above_the_end_mark_are_unconfirmed_since_their_epochs_may_be_damaged() {
    let written = [0, 1, 2].map(|base| batch(base, 5, 1, 20, 7));
    for marked in [0, 1, 3] {
        let disk = disk();
        let (mut log, _) = open(&disk, LogConfig::default());
        written[..marked].iter().for_each(|batch| log.append(log.end_offset(), batch).expect("append"));
        log.close_clean().expect("close");
        let (mut log, _) = open(&disk, LogConfig::default());
        written[marked..].iter().for_each(|batch| log.append(log.end_offset(), batch).expect("append"));
        let (found, kept) = salvaged(&disk.fork());
        assert_eq!(kept, written);
        assert!(found.unconfirmed.into_iter().flatten().eq(marked as u64..3), "{marked} below the mark");
    }
}

#[test]
fn a_batch_inside_a_damaged_record_is_not_taken() {
    let written = [of_producer(0, 7, false, &batch(0, 1, 1, 10, 9)), batch(1, 1, 1, 10, 7)];
    let (disk, files) = stored(&written);
    disk.open(&files[0]).and_then(|file| file.write_at(SEGMENT_HEADER_BYTES, &[0; 30])).expect("it exists");
    assert_eq!(missing(&disk, &written), 1);
}

#[test]
fn a_transaction_that_is_open_again_and_bytes_after_the_end_mark_are_reported() {
    let written = [of_producer(0, 7, false, b"a"), of_producer(1, 7, true, b"a"), batch(2, 1, 1, 10, 7)];
    let (disk, files) = stored(&written);
    disk.flip(&files[0], SEGMENT_HEADER_BYTES + 2 * written[0].len() as u64 - 1, 1).expect("it exists");
    disk.open(&files[0]).and_then(|file| file.write_at(file.len()? + 512, &written[2])).expect("it exists");
    let (found, _) = salvaged(&disk);
    assert_eq!(([found.lost, found.open].concat(), found.is_end_known), (vec![1..2, 0..1], false));
}
