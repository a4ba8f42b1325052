//! A copy never has one part of a salvaged hole as it was uploaded, and the rest as the log has it now.

use archive::{Moment, tail_base};
use protocol::metadata::record::ConfigResource;
use std::ops::Range;

use super::world::{INTERVAL_MS, Running, SMALL, World};
use crate::limits::REWRITE_SEAL_PERIODS;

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
    world.log(0).lost = lost;
    world.elect(0, true);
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
}

#[test]
fn a_copy_begins_again_only_if_it_ends_inside_a_hole() {
    for (lost, is_inside) in [(45..55, true), (45..50, false), (50..55, false)] {
        let (mut world, mut running) = sealed();
        upload(&mut world, &mut running, 10);
        let generation = world.copy(0).generation;
        world.produce(0, 10);
        salvage(&mut world, lost.clone());
        world.run(&mut running, 3 * INTERVAL_MS);
        assert_eq!(world.copy(0).generation != generation, is_inside, "{lost:?}");
        if is_inside {
            world.assert_backed_up();
        }
    }
}

#[test]
fn a_copy_that_ends_between_two_holes_begins_again_and_one_that_has_passed_them_keeps_its_records() {
    for (last_hole_end, is_between) in [(58, true), (48, false)] {
        let (mut world, mut running) = sealed();
        upload(&mut world, &mut running, 10);
        let generation = world.copy(0).generation;
        world.produce(0, 10);
        let before = world.records();
        world.log(0).forgotten = last_hole_end;
        salvage(&mut world, 42..45);
        world.run(&mut running, 3 * INTERVAL_MS);
        assert_eq!(world.copy(0).generation != generation, is_between);
        world.run(&mut running, 2 * SEAL_MS);
        let expected = if is_between { world.records() } else { before };
        assert!(world.restored(Moment::Cut(world.newest_cut())) == expected, "{last_hole_end}");
    }
}

#[test]
fn a_salvage_does_not_cause_a_rewrite_of_a_topic_that_was_never_compacted() {
    let (mut world, mut running) = sealed();
    let before = world.records();
    world.log(0).forgotten = 30;
    salvage(&mut world, 25..30);
    world.run(&mut running, 2 * REWRITE_SEAL_PERIODS * SEAL_MS);
    assert!(world.restored(Moment::Cut(world.newest_cut())) == before);
}

#[test]
fn a_tail_does_not_begin_again_inside_a_hole() {
    let (mut world, mut running) = sealed();
    upload(&mut world, &mut running, 10);
    world.log(0).epochs.truncate(48);
    salvage(&mut world, 38..45);
    world.run(&mut running, 3 * INTERVAL_MS);
    world.assert_backed_up();
}
