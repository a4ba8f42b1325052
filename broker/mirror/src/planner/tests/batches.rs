//! Which bytes of a source pass, which are repaired, and which stop a partition.

use bytes::Bytes;
use protocol::batch::{self, Compacted, Header, Limits, Origin};
use protocol::ids::LeaderEpoch;
use protocol::limits::LINK_EPOCH_GAP;
use protocol::testing::Rng;

use super::logs::template;
use crate::planner::batches::{Run, Stop, Tip};

fn stamped(records: usize, base: u64, epoch: u32) -> Vec<u8> {
    let mut bytes = template(records, 10).to_vec();
    batch::stamp(&mut bytes, base, epoch);
    bytes
}

/// What is left of `bytes` for a log that ends at `end` in epoch 2. It is asserted to be what the log accepts.
fn continued(bytes: impl Into<Bytes>, end: u64) -> Run {
    let mut run = Run::check(bytes.into(), end);
    run.continue_from(Tip { end, epoch: Some(2), is_empty: false, salvaged_in: 0 }, LeaderEpoch(LINK_EPOCH_GAP));
    let check = |batch: Result<Bytes, _>| batch::check(&batch.unwrap(), &Limits::default(), Origin::Cluster).unwrap();
    assert_eq!(batch::batches(&run.bytes).map(check).collect::<Vec<_>>(), run.infos);
    run
}

fn places(run: &Run) -> Vec<(u64, u64, Option<u32>)> {
    run.infos
        .iter()
        .map(|info| (info.header.base_offset, info.header.next_offset(), info.header.leader_epoch))
        .collect()
}

fn reason(run: &Run) -> &str {
    let Some(Stop::Invalid(why)) = &run.stop else { panic!("{:?}", run.stop) };
    why
}

fn with_attributes(mut bytes: Vec<u8>, bits: u16) -> Vec<u8> {
    bytes[21..23].copy_from_slice(&bits.to_be_bytes());
    let crc = crc32c::crc32c(&bytes[Header::CRC_FROM..]);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    bytes
}

#[test]
fn what_compaction_and_transactions_leave_in_a_log_passes_without_a_copy() {
    let sparse = batch::compact(&stamped(5, 10, 2), &Limits::default(), None, |record| record.offset % 2 == 1);
    let Ok(Compacted::Part(sparse)) = sparse else { panic!("{sparse:?}") };
    let empty = batch::without_records(&Header::parse(&stamped(3, 20, 2)).unwrap());
    let empty_marker = with_attributes(batch::gap(23, 24, 3), 0x30);
    let (marker_with_horizon, append_time) =
        (with_attributes(stamped(1, 24, 3), 0x70), with_attributes(stamped(2, 90, 7), 0x08));
    let bytes = Bytes::from([sparse, empty, empty_marker, marker_with_horizon, append_time].concat());
    let run = continued(bytes.clone(), 4);
    assert_eq!((run.infos.len(), &run.stop), (5, &None));
    assert_eq!((run.bytes.as_ptr(), run.bytes.len()), (bytes.as_ptr(), bytes.len()));
}

#[test]
fn a_truncated_batch_and_what_overlaps_the_log_are_dropped() {
    let bytes = [stamped(2, 0, 2), stamped(2, 2, 2), stamped(2, 4, 2)].concat();
    for missing in 1..=bytes.len() / 3 {
        let run = continued(bytes[..bytes.len() - missing].to_vec(), 2);
        assert_eq!((places(&run), &run.stop), (vec![(2, 4, Some(2))], &None));
    }
}

#[test]
fn only_an_empty_batch_may_reach_across_the_log_end() {
    assert_eq!(places(&continued([batch::gap(0, 10, 2), stamped(1, 10, 2)].concat(), 4)), [(4, 10, Some(2))]);
    let run = continued(stamped(10, 0, 2), 4);
    assert_eq!((run.infos.len(), run.stop), (0, Some(Stop::Straddles)));
}

#[test]
fn a_missing_epoch_and_meaningless_attributes_are_repaired() {
    let without_epoch = |base| {
        let mut bytes = stamped(1, base, 0);
        bytes[12..16].fill(0xff);
        bytes
    };
    let bytes = [without_epoch(0), with_attributes(stamped(1, 1, 5), 0x0108), without_epoch(2)].concat();
    let run = continued(bytes, 0);
    assert_eq!((places(&run), &run.stop), (vec![(0, 1, Some(2)), (1, 2, Some(5)), (2, 3, Some(5))], &None));
    assert_eq!(run.infos[1].header.attributes.0, 0x08);
}

#[test]
fn a_batch_that_cannot_be_stored_stops_the_run_behind_those_that_can() {
    let changed = |change: fn(&mut Vec<u8>)| {
        let mut bytes = stamped(1, 1, 2);
        change(&mut bytes);
        bytes
    };
    let old_format = changed(|bytes| {
        bytes[16] = 1;
        bytes.truncate(34);
    });
    let cases = [
        (old_format, "(magic) is 1"),
        (changed(|bytes| bytes[65] ^= 1), "checksum"),
        (changed(|bytes| bytes[8] = 0x10), "exceeds the limit"),
        (stamped(1, 1, 1), "falls from 2 to 1"),
        (stamped(1, 0, 2), "begins at offset 0"),
    ];
    for (bad, expected) in cases {
        let run = continued([stamped(1, 0, 2), bad].concat(), 0);
        assert_eq!(places(&run), [(0, 1, Some(2))]);
        assert!(reason(&run).starts_with("at offset 1: ") && reason(&run).contains(expected), "{}", reason(&run));
    }
}

#[test]
fn damaged_bytes_never_yield_batches_that_do_not_continue_the_log() {
    let bytes = [stamped(2, 0, 2), batch::gap(2, 6, 2), stamped(2, 6, 3)].concat();
    for seed in 0..5_000 {
        let (mut rng, mut bytes) = (Rng::new(seed), bytes.clone());
        for _ in 0..=rng.below(3) {
            let index = rng.below(bytes.len());
            bytes[index] = rng.bits() as u8;
        }
        let mut last = (rng.below(8) as u64, Some(2));
        for (base, end, epoch) in places(&continued(bytes, last.0)) {
            assert!(base >= last.0 && epoch >= last.1, "seed {seed}");
            last = (end, epoch);
        }
    }
}
