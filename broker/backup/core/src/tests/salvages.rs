//! After a salvage, a copy with transactions begins again, and any other keeps the records that the log has lost.

use archive::{Moment, tail_base};
use bytes::Bytes;
use prost::Message;
use protocol::batch::{self, BatchBuilder, Compression, Header};
use protocol::extract::Extract;
use protocol::ids::LeaderEpoch;
use protocol::metadata::record::ConfigResource;
use protocol::rpc::pb::archive::v1 as pb;
use protocol::rpc::pb::archivist::v1::{PartitionUploaded, Restart, Sealed};
use std::ops::Range;

use super::world::{INTERVAL_MS, Running, SMALL, World, at};
use crate::SUPERSEDED;
use crate::continuation::{restart, restarted};
use crate::entry::Entry;
use crate::holes;
use crate::limits::{HOLES_MAX, REWRITE_SEAL_PERIODS, SUPERSEDED_MS};

const SEAL_MS: u64 = 8 * INTERVAL_MS;

/// A partition with 40 sealed records.
fn sealed() -> (World, Running) {
    let mut world = World::new(1, SMALL);
    world.configure(ConfigResource::Cluster, "backup.seal.ms", &SEAL_MS.to_string());
    world.produce(0, 40);
    let mut running = world.appoint();
    world.run(&mut running, 2 * SEAL_MS);
    assert_eq!(tail_base(&world.copy(0)), 40);
    (world, running)
}

/// Up to 10 records go to a shared pack, and 40 to packs of their own.
fn upload(world: &mut World, running: &mut Running, records: usize) {
    world.produce(0, records);
    world.round(running);
}

fn salvage(world: &mut World, lost: Range<u64>) {
    world.elect(0, true);
    let log = world.log(0);
    (log.lost, log.salvaged_in) = (lost, log.leader_epoch);
}

fn hole(offsets: Range<u64>) -> pb::Hole {
    pb::Hole { base: offsets.start, end: offsets.end }
}

/// Elects a replica whose log differs only in its hole.
fn replace_leader(world: &mut World, lost: Range<u64>, salvaged_in: u32) {
    world.elect(0, true);
    let log = world.log(0);
    (log.lost, log.salvaged_in) = (lost, salvaged_in);
}

/// A batch of the one transactional producer.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    Record,
    Abort,
    Commit,
}

fn transact(world: &mut World, steps: &[Step]) {
    for step in steps {
        let (mut builder, key) = (BatchBuilder::new(Compression::None), [0, 0, 0, u8::from(*step == Step::Commit)]);
        builder.set_producer(7, 0, 0);
        builder.push(1, Some(key.as_slice()), Some([0_u8; 6].as_slice()), &[]).unwrap();
        let (mut bytes, log) = (builder.build().unwrap(), world.log(0));
        let offset = log.end();
        batch::set_transactional(&mut bytes, *step != Step::Record);
        batch::stamp(&mut bytes, offset, log.leader_epoch);
        log.written.insert(offset, bytes);
        world.produce(0, 1);
    }
}

/// The batches in a restore of the newest cut.
fn restored(world: &World) -> Vec<u8> {
    world.restored(Moment::Cut(world.newest_cut())).remove(&at(0)).unwrap()
}

/// The offsets that the newest cut names as given up after a salvage.
fn replaced(world: &World) -> Vec<(u64, u64)> {
    world.copy(0).replaced.iter().map(|one| (one.base, one.end)).collect()
}

/// The offsets of that producer's records which `read_committed` shows after such a restore.
fn committed(world: &World) -> Vec<u64> {
    let (all, mut open, mut shown) = (Bytes::from(restored(world)), Vec::new(), Vec::new());
    for one in batch::batches(&all).map(Result::unwrap) {
        let header = Header::parse(&one).unwrap();
        if header.attributes.is_control() {
            let mut is_abort = false;
            batch::keys(&one, |record| is_abort = record.key.is_some_and(|key| *key == [0; 4])).unwrap();
            let ended = std::mem::take(&mut open);
            if !is_abort {
                shown.extend(ended);
            }
        } else if header.attributes.is_transactional() {
            open.push(header.base_offset);
        }
    }
    shown
}

#[test]
fn a_seal_keeps_the_tail_as_it_was_uploaded_if_the_log_has_lost_some_of_it() {
    // A hole that begins in the sealed stretch, one that ends in a reusable pack, and one that begins there.
    for lost in [38..45, 42..55, 85..95] {
        let (mut world, mut running) = sealed();
        for records in [10, 40, 10] {
            upload(&mut world, &mut running, records);
        }
        let before = world.records();
        assert_eq!(tail_base(&world.copy(0)), 40);
        salvage(&mut world, lost.clone());
        world.run(&mut running, 2 * SEAL_MS);
        assert_eq!(tail_base(&world.copy(0)), 100, "{lost:?}");
        assert!(world.restored(Moment::Cut(world.newest_cut())) == before, "{lost:?}");
    }
}

#[test]
fn a_salvaged_log_replaces_the_whole_copy_if_the_tail_cannot_be_read() {
    let (mut world, mut running) = sealed();
    let older = world.store.names();
    upload(&mut world, &mut running, 10);
    for name in world.store.names().iter().filter(|name| name.contains("/packs/") && !older.contains(name)) {
        world.store.remove(name);
    }
    salvage(&mut world, 38..45);
    world.run(&mut running, 3 * SEAL_MS);
    assert!(world.restored(Moment::Cut(world.newest_cut())) == world.records());
    assert_eq!(replaced(&world), [(0, 50)]);

    // The copy knows of the hole that the seal has given it.
    replace_leader(&mut world, Range::default(), 0);
    world.run(&mut running, 2 * INTERVAL_MS);
    assert!(world.restored(Moment::Cut(world.newest_cut())) == world.records());
}

#[test]
fn a_transaction_in_a_hole_whose_marker_was_beyond_the_salvaged_end_is_not_restored_as_committed() {
    // The copy ends between the hole and the log's end, or it has the marker and only its index ends there.
    for (has_marker, is_salvaged_twice) in [(false, false), (false, true), (true, false)] {
        let (mut world, mut running) = sealed();
        transact(&mut world, &[Step::Record]);
        world.produce(0, 9);
        world.run(&mut running, 2 * SEAL_MS);
        assert_eq!(tail_base(&world.copy(0)), 50);
        world.produce(0, 10);
        transact(&mut world, &[Step::Abort]);
        if has_marker {
            world.run(&mut running, 2 * INTERVAL_MS);
        }
        world.log(0).epochs.truncate(60);
        salvage(&mut world, 38..45);
        if has_marker {
            world.run(&mut running, 2 * INTERVAL_MS);
        }
        transact(&mut world, &[Step::Record, Step::Commit]);
        if is_salvaged_twice {
            salvage(&mut world, 38..46);
        }
        world.run(&mut running, 3 * INTERVAL_MS);
        assert_eq!(committed(&world), [60], "has the marker: {has_marker}, twice: {is_salvaged_twice}");
        world.assert_backed_up();
    }
}

#[test]
fn a_copy_with_transactions_begins_again_once_for_each_salvage_and_for_no_other_election() {
    let (mut world, mut running) = sealed();
    transact(&mut world, &[Step::Record, Step::Commit]);
    world.run(&mut running, 2 * INTERVAL_MS);
    for is_salvage in [false, true, false, true] {
        let generation = world.copy(0).generation;
        if is_salvage {
            salvage(&mut world, 10..15);
        } else {
            world.elect(0, true);
        }
        world.produce(0, 1);
        world.run(&mut running, 3 * INTERVAL_MS);
        assert_eq!(world.copy(0).generation != generation, is_salvage);
        world.assert_backed_up();
    }
}

#[test]
fn every_archivist_names_the_last_cut_with_the_records_that_each_salvage_has_lost() {
    let (mut world, mut running) = sealed();
    transact(&mut world, &[Step::Record, Step::Commit]);
    let mut kept = Vec::new();
    for lost in [10..15, 10..20] {
        world.run(&mut running, 2 * INTERVAL_MS);
        let before = world.records();
        salvage(&mut world, lost);
        world.run(&mut running, 3 * INTERVAL_MS);
        world.assert_backed_up();
        kept.push((world.copy(0).generation - 1, before));
    }
    running = world.appoint();
    let problems = running.archivist.report(world.now).problems;
    let note = problems.iter().find(|problem| problem.kind == SUPERSEDED).unwrap();
    for (cut, records) in &kept {
        let named = format!("up to cut {cut} for offsets 0 to 41 of partition 0 of orders");
        assert!(note.message.contains(&named), "{}", note.message);
        assert!(world.restored(Moment::Cut(*cut)) == *records, "cut {cut}");
    }
    world.now.mono += SUPERSEDED_MS;
    world.round(&mut running);
    assert!(world.problems(&running).iter().all(|kind| kind != SUPERSEDED));
}

#[test]
fn a_copy_that_has_gone_on_is_reported_when_it_gives_up_the_lost_records_and_not_again() {
    let (mut world, mut running) = sealed();
    salvage(&mut world, 10..15);
    upload(&mut world, &mut running, 10);
    let (mut entry, mut row) = (Entry::new(0, 0, 0), None);
    entry.copy = world.copy(0);
    for cut in 1..=3 {
        if cut > 1 {
            let ordered = entry.copy.clone();
            entry.adopt(&ordered, Sealed { is_anew: true, ..Sealed::default() }, (cut - 1, 0));
        }
        row = entry.row(0, row.as_ref(), (cut, 0), true);
    }
    assert_eq!(entry.copy.replaced, [pb::Replaced { base: 0, end: 40, last_cut: 1, elapsed_ms: 0 }]);
}

#[test]
fn a_copy_without_transactions_keeps_the_lost_records_even_if_it_ends_inside_a_hole() {
    for lost in [38..45, 45..55] {
        let (mut world, mut running) = sealed();
        upload(&mut world, &mut running, 10);
        let (generation, before) = (world.copy(0).generation, world.records().remove(&at(0)).unwrap());
        world.produce(0, 10);
        salvage(&mut world, lost.clone());
        world.run(&mut running, 3 * INTERVAL_MS);
        // The salvage has no bearing on later transactions.
        transact(&mut world, &[Step::Record, Step::Commit]);
        world.run(&mut running, 2 * INTERVAL_MS);
        world.produce(0, 1);
        world.run(&mut running, 2 * SEAL_MS);
        assert_eq!((world.copy(0).generation, committed(&world)), (generation, vec![60]), "{lost:?}");
        assert!(restored(&world).starts_with(&before), "{lost:?}");
        assert!(replaced(&world).is_empty(), "{lost:?}");
    }
}

#[test]
fn the_holes_of_a_copy_are_filled_if_a_replica_that_has_missed_the_salvage_is_elected() {
    // The copy has the hole in its tail or in a stretch. That replica names no salvage, or an earlier one.
    for (wait_ms, salvaged_in) in [(2 * INTERVAL_MS, 0), (2 * SEAL_MS, 0), (2 * INTERVAL_MS, 1)] {
        let (mut world, mut running) = sealed();
        world.elect(0, true);
        world.produce(0, 10);
        salvage(&mut world, 42..45);
        world.run(&mut running, wait_ms);
        assert_eq!(world.copy(0).holes, [hole(42..45)]);
        replace_leader(&mut world, Range::default(), salvaged_in);
        world.run(&mut running, 2 * INTERVAL_MS);
        world.assert_backed_up();
        // Nothing proves that this log has all that the copy had before the salvage.
        assert!(world.copy(0).holes.is_empty() && world.problems(&running).iter().all(|kind| kind == SUPERSEDED));
    }
}

#[test]
fn a_hole_is_filled_even_if_the_copy_ends_inside_it() {
    let (mut world, mut running) = sealed();
    world.produce(0, 5);
    salvage(&mut world, 42..50);
    world.run(&mut running, 2 * INTERVAL_MS);
    // The copy's last batch is the same in this log.
    replace_leader(&mut world, 44..50, 0);
    world.run(&mut running, 2 * INTERVAL_MS);
    world.assert_backed_up();
}

#[test]
fn a_copy_goes_on_in_any_log_that_has_its_holes_and_keeps_the_records_that_only_it_has() {
    // That log has lost the number of its salvage, or was salvaged again.
    for salvaged_in in [0, 2] {
        let (mut world, mut running) = sealed();
        assert!(!world.copy(0).may_have_holes);
        world.produce(0, 10);
        salvage(&mut world, 38..45);
        world.run(&mut running, 2 * INTERVAL_MS);
        let (generation, before) = (world.copy(0).generation, restored(&world));
        replace_leader(&mut world, 38..45, salvaged_in);
        world.run(&mut running, 2 * INTERVAL_MS);
        let copy = world.copy(0);
        assert_eq!((copy.generation, copy.salvaged_in, copy.may_have_holes), (generation, salvaged_in, true));
        assert!(restored(&world) == before && before != world.records()[&at(0)]);
        for keeps_index in [false, true] {
            assert_eq!(restarted(&copy, &Restart { keeps_index, ..Restart::default() }).may_have_holes, keeps_index);
        }

        replace_leader(&mut world, Range::default(), 0);
        world.run(&mut running, 2 * INTERVAL_MS);
        world.assert_backed_up();
    }
}

#[test]
fn the_last_hole_of_a_copy_covers_those_that_it_has_no_room_for() {
    let (mut known, count) = (Vec::new(), HOLES_MAX as u64);
    holes::add(&mut known, (0..count + 2).rev().map(|index| hole(10 * index..10 * index + 1)));
    assert_eq!(known.len(), HOLES_MAX);
    assert_eq!(known.last(), Some(&hole(10 * (count - 1)..10 * (count + 1) + 1)));
}

#[test]
fn holes_that_a_copy_cannot_tell_apart_are_searched_in_every_log_with_another_salvage() {
    let mut copy = pb::Copy { salvaged_in: 5, ..pb::Copy::default() };
    holes::add(&mut copy.holes, (0..=HOLES_MAX as u64).map(|index| hole(10 * index..10 * index + 1)));
    let searched = |salvaged_in| holes::in_doubt(&copy, &Extract { salvaged_in, ..Extract::default() }).len();
    assert_eq!([0, 4, 5, 6].map(searched), [HOLES_MAX, HOLES_MAX, 0, HOLES_MAX]);
}

#[test]
fn a_copy_with_more_gaps_than_it_tells_apart_begins_again_only_once_under_leaders_that_name_the_same_salvage() {
    let (mut world, mut running) = sealed();
    world.produce(0, 2 * HOLES_MAX + 10);
    let log = world.log(0);
    for offset in (41..log.end() - 1).step_by(2) {
        log.written.insert(offset, batch::gap(offset, offset + 1, 0));
    }
    for (salvaged_in, begins_again) in [(1, false), (1, false), (3, true), (3, false), (0, true), (0, false)] {
        let generation = world.copy(0).generation;
        replace_leader(&mut world, Range::default(), salvaged_in);
        world.run(&mut running, 3 * INTERVAL_MS);
        let copy = world.copy(0);
        assert_eq!(copy.generation != generation, begins_again, "salvaged in {salvaged_in}");
        assert_eq!(copy.holes.len(), if salvaged_in > 0 { HOLES_MAX } else { 0 });
        world.assert_backed_up();
    }
}

#[test]
fn a_hole_that_was_stored_with_the_reserved_field_is_read_as_a_whole() {
    let stored = [1_u8 << 3, 10, 2 << 3, 30, 3 << 3, 1];
    assert_eq!(pb::Hole::decode(stored.as_slice()).unwrap(), hole(10..30));
}

#[test]
fn what_a_leader_of_release_0_3_has_uploaded_may_have_transactions() {
    let (world, mut entry) = (World::new(1, SMALL), Entry::new(0, 0, 0));
    let salvaged = Extract { salvaged_in: 1, agrees: vec![true; 3], ..Extract::default() };
    assert!(restart(&entry.copy, &salvaged).is_none());
    let places = vec![pb::Place { end: 1, ..pb::Place::default() }];
    let (mark, report) = (entry.mark(), PartitionUploaded { places, ..PartitionUploaded::default() });
    entry.take(mark, report, world.image.topics.partition(at(0)).unwrap(), LeaderEpoch(0));
    assert!(restart(&entry.copy, &salvaged).is_some());
}

#[test]
fn a_salvage_does_not_cause_a_rewrite_of_a_topic_that_was_never_compacted() {
    let (mut world, mut running) = sealed();
    let before = world.records();
    salvage(&mut world, 25..30);
    world.run(&mut running, 2 * REWRITE_SEAL_PERIODS * SEAL_MS);
    assert!(world.restored(Moment::Cut(world.newest_cut())) == before);
}
