//! Damage to leader epochs, which Kafka's checksum leaves out, in segments whose stored checksums cover them.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use log::inspect::SegmentHeader;
use log::limits::SEGMENT_HEADER_BYTES;
use log::salvage::DamagedFiles;
use log::storage::Storage;
use log::storage::memory::MemStorage;
use log::{Log, LogConfig, LogError};
use protocol::batch::Header;

use crate::common::{batch, disk, log_dir, open, read_all};

/// One flipped bit turns the first 5, or the 7, into the epoch before it.
const EPOCHS: [u32; 5] = [0, 4, 5, 5, 7];

fn segment(base: u64) -> PathBuf {
    log_dir().join(format!("{base:020}.log"))
}

fn batches() -> Vec<Vec<u8>> {
    (0..).zip(EPOCHS).map(|(base, epoch)| batch(base, epoch, 1, 20, 7)).collect()
}

/// The disk after a crash, with the first `marked` batches below the end mark.
fn crashed(marked: u64) -> MemStorage {
    let disk = disk();
    let (mut log, _) = open(&disk, LogConfig::default());
    log.cover_epochs();
    for (base, batch) in (0..).zip(batches()) {
        log.append(base, &batch).expect("append");
        if base < marked {
            log.sync().expect("sync");
        }
    }
    disk.fork()
}

/// For each bit of each epoch from batch `first` on, the number of the batch and a disk on which that bit is flipped.
fn flips(sound: &MemStorage, first: usize) -> impl Iterator<Item = (usize, MemStorage)> {
    let len = batches()[0].len();
    (first..EPOCHS.len()).flat_map(|number| (0..32_u32).map(move |bit| (number, bit))).map(move |(number, bit)| {
        let epoch_at = SEGMENT_HEADER_BYTES + (number * len + Header::LENGTH_END) as u64;
        let disk = sound.fork();
        assert!(disk.flip(&segment(0), epoch_at + u64::from(bit / 8), bit % 8).expect("it exists"));
        (number, disk)
    })
}

fn contents(log: &Log) -> Vec<Vec<u8>> {
    let has_records = |batch: &Vec<u8>| Header::parse(batch).expect("a batch").record_count > 0;
    read_all(log).iter().map(|batch| batch.to_vec()).filter(has_records).collect()
}

fn salvaged(disk: MemStorage) -> Vec<Vec<u8>> {
    let (storage, dir): (Arc<dyn Storage>, _) = (Arc::new(disk), log_dir());
    let files = DamagedFiles::open(&storage, &dir).expect("it exists");
    let found = files.examine().expect("it can be listed");
    contents(&files.write(&found, Path::new("/data/new")).expect("there is room"))
}

#[test]
fn a_start_keeps_no_raised_or_lowered_epoch_above_the_end_mark() {
    for marked in [0, 2] {
        let sound = crashed(marked);
        assert_eq!(contents(&open(&sound.fork(), LogConfig::default()).0), batches());
        for (number, disk) in flips(&sound, marked as usize) {
            let (log, recovery) = open(&disk, LogConfig::default());
            assert_eq!(contents(&log), batches()[..number]);
            assert!(recovery.truncation.is_some(), "the loss of batch {number} is reported");
        }
    }
}

#[test]
fn a_salvage_keeps_no_damaged_epoch_and_blames_no_neighbour() {
    for (number, disk) in flips(&crashed(2), 2) {
        assert_eq!(salvaged(disk), batches()[..number]);
    }
    for (number, disk) in flips(&crashed(5), 0) {
        let mut others = batches();
        others.remove(number);
        assert_eq!(salvaged(disk), others);
    }
}

#[test]
fn a_salvage_finds_out_without_the_header_that_checksums_cover_epochs() {
    let disk = crashed(5);
    disk.flip(&segment(0), 0, 0).expect("it exists");
    assert_eq!(salvaged(disk), batches());
}

#[test]
fn a_log_leaves_its_segment_of_the_older_format_with_the_next_append() {
    let disk = disk();
    let (mut log, _) = open(&disk, LogConfig::default());
    for (base, batch) in (0..).zip(batches()) {
        if base == 2 {
            log.cover_epochs();
        }
        log.append(base, &batch).expect("append");
    }
    let header = |base| SegmentHeader::parse(&disk.contents(&segment(base)).expect("it exists")).expect("a header");
    assert!(log.segments().iter().map(|it| (it.base, header(it.base).covers_epochs())).eq([(0, false), (2, true)]));
    assert_eq!(contents(&open(&disk.fork(), LogConfig::default()).0), batches());
}

/// In a batch of this size, one changed byte of the records would give the same wrong checksum as these bits of the epoch.
#[test]
fn a_damaged_epoch_is_not_corrected_as_a_changed_byte_even_in_the_only_copy() {
    let disk = disk();
    let (mut log, _) = open(&disk, LogConfig::default());
    log.cover_epochs();
    log.set_only_copy(true);
    log.append(0, &batch(0, 5, 1, 200_000, 7)).expect("append");
    log.sync().expect("sync");
    for bit in [2, 3, 6] {
        assert!(disk.flip(&segment(0), SEGMENT_HEADER_BYTES + 15, bit).expect("it exists"));
    }
    let mut epochs = Vec::new();
    let walked = log.headers(0, |header| epochs.push(header.leader_epoch));
    assert!(matches!(walked, Err(LogError::Damaged(_))) && epochs.is_empty(), "{walked:?}, {epochs:?}");
}
