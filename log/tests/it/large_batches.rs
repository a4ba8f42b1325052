//! The largest batches, in segments that are much smaller.

use log::limits::SEGMENT_HEADER_BYTES;
use log::storage::Storage;
use log::{LogConfig, LogError};
use protocol::batch::limits::MAX_BATCH_BYTES_CEILING;
use protocol::batch::{BatchBuilder, Compression, Limits, stamp};

use crate::common::{batch, disk, log_dir, open, tiny};

#[test]
fn the_largest_batch_is_recovered_and_read_only_by_whoever_has_room_for_it() {
    let mut builder = BatchBuilder::with_limits(Compression::None, Limits::with_max_batch_bytes(usize::MAX));
    builder.push(1_000_010, Some(b"k"), Some(&vec![7; 99 << 20]), &[]).expect("a legal record");
    let mut large = builder.build().expect("a legal batch");
    stamp(&mut large, 1, 1);
    let (disk, config) = (disk(), LogConfig { max_batch_bytes: MAX_BATCH_BYTES_CEILING, ..tiny() });
    let (mut log, _) = open(&disk, config.clone());
    log.append(0, &batch(0, 1, 1, 10, 0)).expect("a small batch");
    log.append(1, &large).expect("it gets a segment of its own");
    log.append(2, &batch(2, 1, 1, 10, 0)).expect("a small batch");
    drop(log);
    let (log, recovery) = open(&disk, config);
    assert_eq!((log.end_offset(), log.segments().len(), recovery.truncation), (3, 3, None));
    let read = |first_max| log.read_limited(1, 1_000, u64::MAX, first_max).expect("a healthy log reads");
    let (refused, allowed) = (read(large.len() - 1), read(large.len()));
    assert_eq!((refused.batches.len(), refused.withheld), (0, large.len()));
    assert!(allowed.batches == large && allowed.withheld == 0);
}

#[test]
fn a_length_that_no_batch_has_is_damage_even_if_it_fits_its_segment() {
    let (disk, config) = (disk(), LogConfig { max_batch_bytes: MAX_BATCH_BYTES_CEILING, ..LogConfig::default() });
    let (mut log, _) = open(&disk, config);
    for base in 0..102 {
        log.append(base, &batch(base, 1, 1, 1 << 20, 0)).expect("append");
    }
    let file = disk.open(&log_dir().join("00000000000000000000.log")).expect("the first segment");
    file.write_at(SEGMENT_HEADER_BYTES + 8, &(101_i32 << 20).to_be_bytes()).expect("a sound disk");
    assert!(matches!(log.read_limited(0, 1_000, u64::MAX, 2 << 20), Err(LogError::Damaged(_))));
}
