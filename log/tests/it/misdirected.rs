//! Writes of one log that the disk puts into the files of another, at the same position.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use log::inspect::SegmentHeader;
use log::limits::SEGMENT_HEADER_BYTES;
use log::salvage::DamagedFiles;
use log::storage::memory::MemStorage;
use log::storage::{Storage, create_dir_durably};
use log::{Log, LogConfig, LogError};
use protocol::batch::Header;

use crate::common::{batch, disk, log_dir, open, read_all, try_open};

const BATCHES: u64 = 6;
const FIRST: usize = SEGMENT_HEADER_BYTES as usize;

fn first_segment(dir: &Path) -> PathBuf {
    dir.join(format!("{:020}.log", 0))
}

/// A log whose first `synced` batches are below its end mark. All such logs have the same offsets, epochs and sizes.
fn write(disk: &MemStorage, dir: &Path, synced: u64, contents: u64) -> Vec<Vec<u8>> {
    let (mut log, _) = Log::open(Arc::new(disk.clone()), dir, LogConfig::default()).expect("a new log");
    let batches: Vec<_> = (0..BATCHES).map(|offset| batch(offset, 1, 1, 50, contents)).collect();
    for (offset, batch) in (0..).zip(&batches) {
        log.append(offset, batch).expect("append");
        if offset < synced {
            log.idle_mark().expect("sync");
        }
    }
    batches
}

/// Copies these bytes of another log's first segment into that of the log under test.
fn misdirect(disk: &MemStorage, other: &Path, positions: std::ops::Range<usize>) {
    let foreign = disk.contents(&first_segment(other)).expect("it exists");
    let mut bytes = disk.contents(&first_segment(&log_dir())).expect("it exists");
    bytes[positions.clone()].copy_from_slice(&foreign[positions]);
    disk.damage(&first_segment(&log_dir()), bytes).expect("it exists");
}

/// Another partition, and a log that is none.
fn others() -> [PathBuf; 2] {
    ["/data/00000000-0000-0000-0000-000000000001-1", "/data/unsalted"].map(PathBuf::from)
}

/// No hash covers that place yet, and a replica that kept them could be elected and serve them.
#[test]
fn batches_of_another_log_above_the_end_mark_are_cut_off_and_reported() {
    for other in others() {
        for (synced, hit) in [(0, 0), (2, 2), (2, 4)] {
            let disk = disk();
            let own = write(&disk, &log_dir(), synced, 1);
            write(&disk, &other, synced, 2);
            let at = FIRST + hit * own[0].len();
            misdirect(&disk, &other, at..at + own[0].len());
            let (log, recovery) = open(&disk, LogConfig::default());
            assert_eq!(read_all(&log), own[..hit], "from {other:?}");
            assert!(!recovery.truncated_at_most_one_unfinished_batch() && !recovery.old_bytes, "{recovery:?}");
        }
    }
}

/// Writes two logs with the same owner, and puts the third batch of one over that of the other.
fn assert_told_apart(dir: &Path, other: &Path) {
    let disk = disk();
    for parent in [dir, other].into_iter().filter_map(Path::parent) {
        create_dir_durably(&disk, parent).expect("there is room");
    }
    let own = write(&disk, dir, 2, 1);
    write(&disk, other, 2, 2);
    let (foreign, at) = (disk.contents(&first_segment(other)).expect("it exists"), FIRST + 2 * own[0].len());
    let file = disk.open(&first_segment(dir)).expect("it exists");
    file.write_at(at as u64, &foreign[at..at + own[0].len()]).expect("there is room");
    let (log, recovery) = Log::open(Arc::new(disk), dir, LogConfig::default()).expect("the log opens");
    assert_eq!(read_all(&log), own[..2], "from {other:?}");
    assert!(!recovery.truncated_at_most_one_unfinished_batch() && !recovery.old_bytes, "{recovery:?}");
}

#[test]
fn batches_of_another_log_of_the_same_partition_are_cut_off_too() {
    assert_told_apart(&log_dir(), &log_dir().with_extension("0"));
}

#[test]
fn the_raft_log_and_the_registry_do_not_take_each_others_batches() {
    let [raft, registry] = ["/data/raft/log", "/data/registry/log-0"].map(Path::new);
    assert_told_apart(raft, registry);
    assert_told_apart(registry, raft);
}

/// The restart proof rests on it.
#[test]
fn foreign_bytes_that_look_like_the_header_of_a_long_batch_are_not_taken_for_an_unfinished_write() {
    let (disk, path) = (disk(), first_segment(&log_dir()));
    write(&disk, &log_dir(), 0, 1);
    let (mut bytes, mut long) = (disk.contents(&path).expect("it exists"), batch(77, 1, 1, 5_000, 2));
    SegmentHeader::parse(&bytes).expect("a header").add_salt(&mut long);
    bytes[FIRST..FIRST + 100].copy_from_slice(&long[..100]);
    disk.damage(&path, bytes).expect("it exists");
    assert!(!open(&disk, LogConfig::default()).1.truncated_at_most_one_unfinished_batch());
}

/// The offsets that a salvage gives up, and the batches with records that it keeps.
fn salvage(disk: MemStorage) -> (Vec<u64>, Vec<Vec<u8>>) {
    let (storage, dir): (Arc<dyn Storage>, _) = (Arc::new(disk), log_dir());
    let files = DamagedFiles::open(&storage, &dir).expect("it exists");
    let found = files.examine().expect("it can be listed");
    let salvaged = files.write(&found, Path::new("/data/new")).expect("there is room");
    let has_records = |batch: &Vec<u8>| Header::parse(batch).is_ok_and(|header| header.record_count > 0);
    let kept = read_all(&salvaged).into_iter().map(Vec::from).filter(has_records).collect();
    (found.lost.into_iter().flatten().collect(), kept)
}

#[test]
fn the_header_of_another_log_is_damage_and_a_salvage_takes_none_of_its_batches() {
    for (other, hit) in others().into_iter().flat_map(|other| [(other.clone(), 0), (other, 2)]) {
        let disk = disk();
        let own = write(&disk, &log_dir(), BATCHES, 1);
        write(&disk, &other, 2, 2);
        misdirect(&disk, &other, 0..FIRST + hit * own[0].len());
        match try_open(&disk, LogConfig::default()) {
            Err(LogError::Damaged(damage)) => assert_eq!(damage.what, "segment header belongs to another log"),
            other => panic!("{other:?}"),
        }
        assert_eq!(salvage(disk), ((0..hit as u64).collect(), own[hit..].to_vec()), "from {other:?}");
    }
}

#[test]
fn a_salvage_finds_the_salt_without_the_header_and_the_first_batch() {
    let disk = disk();
    let own = write(&disk, &log_dir(), BATCHES, 1);
    let file = disk.open(&first_segment(&log_dir())).expect("it exists");
    file.write_at(0, &[0; FIRST + 30]).expect("there is room");
    assert_eq!(salvage(disk), (vec![0], own[1..].to_vec()));
}

#[test]
fn a_salvage_takes_no_unsalted_batches_that_have_replaced_a_whole_segment() {
    let (disk, [_, other]) = (disk(), others());
    let own = write(&disk, &log_dir(), BATCHES, 1);
    write(&disk, &other, BATCHES, 2);
    misdirect(&disk, &other, 0..FIRST + own.concat().len());
    assert_eq!(salvage(disk).1, Vec::<Vec<u8>>::new());
}

#[test]
fn the_header_of_a_partition_is_damage_in_the_raft_log_and_truncates_nothing() {
    let (disk, raft) = (disk(), Path::new("/data/raft/log"));
    create_dir_durably(&disk, Path::new("/data/raft")).expect("there is room");
    write(&disk, raft, BATCHES, 1);
    write(&disk, &log_dir(), 0, 2);
    let header = &disk.contents(&first_segment(&log_dir())).expect("it exists")[..FIRST];
    disk.open(&first_segment(raft)).and_then(|file| file.write_at(0, header)).expect("it exists");
    let opened = Log::open(Arc::new(disk), raft, LogConfig::default());
    assert!(matches!(opened, Err(LogError::Damaged(_))), "{opened:?}");
}

/// As in a reused file, the salt is not the partition's, so only the first batch shows it.
#[test]
fn a_salvage_finds_any_salt_under_a_foreign_header() {
    let (disk, [other, _], elsewhere) = (disk(), others(), Path::new("/data/00000000-0000-0000-0000-000000000001-2"));
    let own = write(&disk, elsewhere, BATCHES, 1);
    disk.rename(elsewhere, &log_dir()).expect("the name is free");
    write(&disk, &other, 2, 2);
    misdirect(&disk, &other, 0..FIRST);
    assert_eq!(salvage(disk), (Vec::new(), own));
}

#[test]
fn a_partition_leaves_the_unsalted_segment_of_an_earlier_release_with_its_next_batch() {
    let (disk, unsalted) = (disk(), Path::new("/data/unsalted"));
    let mut own = write(&disk, unsalted, 2, 1);
    // Earlier releases write no owner.
    disk.open(&first_segment(unsalted)).and_then(|file| file.write_at(128, &[0; 20])).expect("it exists");
    disk.rename(unsalted, &log_dir()).expect("the name is free");
    let (mut log, _) = open(&disk, LogConfig::default());
    for offset in BATCHES..BATCHES + 2 {
        own.push(batch(offset, 1, 1, 50, 1));
        log.append(offset, &own[offset as usize]).expect("append");
    }
    assert!(log.segments().iter().map(|segment| segment.base).eq([0, BATCHES]));
    drop(log);
    assert_eq!(read_all(&open(&disk, LogConfig::default()).0), own);
}
