//! The batches that a restore gets, and the requests that they take.

use super::*;
use crate::limits::{BLOCK_BYTES, CALLS_IN_FLIGHT, READ_BYTES};
use crate::testing::batch;
use protocol::batch::{BatchBuilder, Compression, Limits, gap, stamp};

/// Stores these batches in the next cut, whatever the scribe's log has.
fn store_batches(story: &mut Story, at: TopicPartition, batches: &[u8]) {
    let (archive, round) = (story.scribe.archive.clone(), story.scribe.state.head().number + 1);
    let (mut pack, row) = (archive.new_pack(round), story.scribe.row(at));
    let copy = row.copy.as_mut().unwrap();
    row.places = pack.add(at, batches, crate::stored_offset(copy)).unwrap();
    row.end = row.places.last().map(|place| pb::Position { offset: place.end, epoch: Some(place.epoch) });
    (copy.stored, copy.tail_since) = (row.end, 1);
    block_on(archive.write_pack(pack)).unwrap();
}

fn large_batch(base: u64, bytes: usize) -> Vec<u8> {
    let mut builder = BatchBuilder::with_limits(Compression::None, Limits::with_max_batch_bytes(2 * bytes));
    builder.push(0, None, Some(&vec![base as u8; bytes]), &[]).unwrap();
    let mut batch = builder.build().unwrap();
    stamp(&mut batch, base, 0);
    batch
}

#[test]
fn every_cut_restores_its_batches_from_any_offset_on() {
    let story = Story::long(30);
    let (archive, at) = (&story.scribe.archive, partition(1, 1));
    story.assert_restores(archive, 1..=30);
    assert_eq!(verify(archive, true), []);
    let chosen = choose(archive, &wanted(Moment::Cut(28))).unwrap();
    assert_eq!(chosen.through, 29);
    for from in 0..=28 {
        let (logs, _) = read(archive, &chosen, &BTreeMap::from([(at, from)]), false).unwrap();
        assert_eq!(logs[&at], story.scribe.batches(at, from..28), "from {from}");
    }
}

#[test]
fn a_shared_pack_takes_one_request_for_all_its_partitions() {
    let mut story = Story::new(true);
    story.scribe.create_topic(3, "wide", 500);
    let partitions: Vec<_> = (0..500).map(|number| partition(3, number)).collect();
    (0..3).for_each(|_| story.round(&partitions, false));
    let (store, archive) = story.fork();
    story.assert_restores(&archive, [3]);
    assert_eq!(store.calls(Op::ReadRange), 3);

    let chosen = choose(&archive, &wanted(Moment::Latest)).unwrap();
    read(&archive, &chosen, &partitions.iter().step_by(3).map(|at| (*at, 0)).collect(), false).unwrap();
    assert_eq!(store.calls(Op::ReadRange), 6);
}

#[test]
fn large_batches_span_blocks_and_leave_room_for_fewer_reads() {
    let (mut story, at) = (Story::new(false), partition(1, 0));
    let size = 2 * READ_BYTES as usize;
    let batches: Vec<u8> = (0..8).map(|base| large_batch(base, size)).collect::<Vec<_>>().concat();
    store_batches(&mut story, at, &batches);
    story.cut(true);
    let (store, archive) = story.fork();
    let chosen = choose(&archive, &wanted(Moment::Latest)).unwrap();
    let first = block_on(archive.records(&chosen, &BTreeMap::from([(at, 0)]), false).next());
    assert!(matches!(first, Some(Ok(Part::Piece(piece))) if piece.batches.len() > 8 * BLOCK_BYTES));
    assert!(store.calls(Op::ReadRange) <= CALLS_IN_FLIGHT.div_ceil(3) as u64);
    assert!(restore(&archive, 1, false).unwrap().0[&at] == batches);
}

#[test]
fn the_last_part_ends_with_the_cut_although_compaction_has_left_holes() {
    let (mut story, at) = (Story::new(false), partition(1, 0));
    for offset in [4, 8, 11] {
        story.scribe.row(at).start = 1;
        story.scribe.row(at).end = Some(pb::Position { offset, epoch: Some(0) });
        story.cut(false);
    }
    store_batches(&mut story, at, &[batch(0, 2, 0), gap(6, 10, 0), batch(10, 2, 0)].concat());
    story.cut(false);
    let archive = &story.scribe.archive;
    assert_eq!(restore(archive, 1, false).unwrap().0[&at], [batch(0, 2, 0), gap(3, 4, 0)].concat());
    assert_eq!(restore(archive, 2, false).unwrap().0[&at], [batch(0, 2, 0), gap(7, 8, 0)].concat());
    assert!(restore(archive, 3, false).unwrap_err().to_string().contains("lies within a batch"));
}

#[test]
fn lost_answers_and_bits_that_flip_on_the_way_are_no_damage() {
    let story = Story::long(12);
    for fault in [Fault::Flip, Fault::Before(unreachable())] {
        let (store, archive) = story.fork();
        let mut seen = std::collections::BTreeSet::new();
        store.set_faults(move |op, name| seen.insert((op, name.to_owned())).then(|| fault.clone()));
        story.assert_restores(&archive, [12]);
        assert_eq!(verify(&archive, true), []);
    }
    let (store, archive) = story.fork();
    store.set_faults(|op, _| (op == Op::ReadRange).then(|| Fault::Before(unreachable())));
    assert!(matches!(restore(&archive, 12, true), Err(ArchiveError::Unreachable(_))), "an outage is never skipped");
}
