//! Uploads and seals by themselves.

use archive::store::StoreError;
use archive::testing::{Fault, Op, block_on};
use protocol::error::ErrorCode;
use protocol::extract::Extract;
use protocol::rpc::convert::topic_id_bytes;
use protocol::rpc::pb::archive::v1 as pb;
use protocol::rpc::pb::archivist::v1::{PartitionUpload, PartitionUploaded, RestartCause, Seal, Upload, Uploaded};

use super::world::{SMALL, World, at};
use crate::continuation::{empty, restart, restart_unanchored};
use crate::digest::{self, Comparison};
use crate::limits::PACKS_IN_MEMORY;
use crate::{Throttle, seal, upload};

fn position(offset: u64) -> Option<pb::Position> {
    Some(pb::Position { offset, epoch: Some(0) })
}

/// Uploads every log from its beginning.
fn upload_all(world: &World, throttle: &Throttle) -> Uploaded {
    upload_over(world, throttle, 0)
}

fn upload_over(world: &World, throttle: &Throttle, spread_ms: u32) -> Uploaded {
    let partitions = world.logs.0.iter().map(|(at, log)| PartitionUpload {
        topic_id: topic_id_bytes(at.topic),
        partition: at.partition,
        copy: Some(empty(0)),
        upto: log.end(),
        ..Default::default()
    });
    block_on(upload(
        world.leader(throttle),
        Upload { round: 1, within_ms: 3_000, partitions: partitions.collect(), spread_ms },
    ))
}

/// Where the places end. They have no gap.
#[track_caller]
fn reached(report: &PartitionUploaded) -> u64 {
    let mut end = 0;
    for place in &report.places {
        assert_eq!(place.base, end);
        end = place.end;
    }
    end
}

#[test]
fn small_partitions_go_first_and_share_a_pack_and_busy_ones_have_their_own() {
    let mut world = World::new(4, SMALL);
    for (partition, records) in [(0, 300), (1, 2), (2, 200), (3, 4)] {
        world.produce(partition, records);
    }
    let reports = upload_all(&world, &Throttle::default()).partitions;
    let outcome: Vec<_> =
        reports.iter().map(|report| (report.partition, reached(report), report.has_own_packs)).collect();
    assert_eq!(outcome, [(1, 2, false), (3, 4, false), (2, 200, true), (0, 300, true)]);
    assert_eq!(reports[0].places[0].pack, reports[1].places[0].pack);
    assert!(reports[2].places.iter().all(|ours| reports[3].places.iter().all(|theirs| ours.pack != theirs.pack)));
}

#[test]
fn nothing_after_a_pack_that_has_failed_is_reported_and_few_more_are_begun() {
    let mut world = World::new(1, SMALL);
    world.produce(0, 1_000);
    let (before, mut count) = (world.store.calls(Op::Create), 0);
    world.store.set_faults(move |op, _| {
        count += usize::from(matches!(op, Op::Create));
        (count == 3).then(|| Fault::Before(StoreError::Refused("denied".to_owned())))
    });
    let uploaded = upload_all(&world, &Throttle::default());
    assert_eq!(uploaded.store_error.map(|error| ErrorCode::from_wire(error.code)), Some(ErrorCode::StoreRefused));
    let mut packs: Vec<_> = uploaded.partitions[0].places.iter().map(|place| &place.pack).collect();
    packs.dedup();
    assert!(packs.len() == 2 && reached(&uploaded.partitions[0]) < 100, "{packs:?}");
    assert!(world.store.calls(Op::Create) - before <= 2 + PACKS_IN_MEMORY as u64);
}

#[test]
fn small_partitions_fill_no_second_pack_while_a_slow_store_takes_the_first() {
    let mut world = World::new(200, SMALL);
    (0..200).for_each(|partition| world.produce(partition, 1));
    let host = world.archive.host().clone();
    world.store.set_faults(move |_, _| {
        block_on(host.pause(60_000));
        None
    });
    let reports = upload_all(&world, &Throttle::default()).partitions;
    // One pack, and the rest of the read that has filled it.
    let stored = reports.iter().filter(|report| reached(report) == 1).count();
    assert!((18..=30).contains(&stored), "{stored}");
}

#[test]
fn a_throttled_upload_ends_in_time_with_what_its_rate_permits() {
    let (mut world, throttle) = (World::new(1, SMALL), Throttle::default());
    world.produce(0, 1_000);
    throttle.set_rate(Some(200));
    let uploaded = upload_all(&world, &throttle);
    // 600 bytes in three seconds, which is too little for a pack of its own.
    assert!((6..=10).contains(&reached(&uploaded.partitions[0])), "{uploaded:?}");
}

#[test]
fn a_copy_goes_on_only_in_a_log_that_has_every_tombstone_that_it_needs_and_no_value_without_one() {
    let cause = |stored: u64, began_with: u64, forgotten: u64| {
        let copy = pb::Copy { stored: position(stored), forgotten: began_with, ..empty(0) };
        restart(&copy, &Extract { forgotten, agrees: vec![true; 3], ..Extract::default() })
            .map(|restart| restart.cause())
    };
    assert_eq!([cause(30, 50, 50), cause(60, 50, 60), cause(60, 50, 0)], [None; 3]);
    assert_eq!([cause(30, 50, 51), cause(30, 50, 40), cause(60, 50, 61)], [Some(RestartCause::Forgotten); 3]);
}

#[test]
fn a_copy_that_differs_only_before_the_log_start_begins_anew_and_needs_no_explanation() {
    let cause = |log_start: u64| {
        let copy = pb::Copy { stored: position(60), ..empty(0) };
        let log = Extract { log_start, agrees: vec![false, true, true], ..Extract::default() };
        restart(&copy, &log).map(|restart| restart.cause())
    };
    assert_eq!([cause(59), cause(60)], [Some(RestartCause::Diverged), Some(RestartCause::Overtaken)]);
}

#[test]
fn an_index_outlasts_lost_records_only_if_it_does_not_depend_on_them() {
    let keeps_index = |horizon: u64, agrees: [bool; 3]| {
        let (index, sealed) = (Some(pb::ObjectRef::default()), position(40));
        let copy = pb::Copy { stored: position(60), horizon: position(horizon), index, sealed, ..empty(0) };
        restart(&copy, &Extract { agrees: agrees.to_vec(), ..Extract::default() }).unwrap().keeps_index
    };
    assert!(keeps_index(40, [false, true, true]));
    assert!(!keeps_index(41, [false, true, true]));
    assert!(!keeps_index(0, [false, true, false]));
}

#[test]
fn an_index_outlasts_a_failed_comparison_if_all_that_it_depends_on_is_anchored() {
    let keeps_index = |base: u64| {
        let (index, unknown) = (Some(pb::ObjectRef::default()), digest::unknown(base, 60));
        let copy = pb::Copy { stored: position(60), horizon: position(45), index, sealed: position(40), ..empty(0) };
        let log = Extract { agrees: vec![true; 3], ..Extract::default() };
        restart_unanchored(&copy, &log, Comparison { copy: unknown, log: unknown }).unwrap().keeps_index
    };
    assert_eq!([39, 44, 45].map(keeps_index), [false, false, true]);
}

fn order(copy: pb::Copy, reusable: Vec<pb::Place>) -> Seal {
    Seal {
        round: 2,
        topic_id: topic_id_bytes(at(0).topic),
        partition: 0,
        copy: Some(copy),
        reusable,
        ..Seal::default()
    }
}

#[test]
fn a_seal_reuses_own_packs_and_waits_for_open_transactions() {
    let (mut world, throttle) = (World::new(1, SMALL), Throttle::default());
    world.produce(0, 100);
    let places = upload_all(&world, &throttle).partitions.remove(0).places;
    let order = order(pb::Copy { stored: position(100), ..empty(0) }, places.clone());
    world.log(0).open_from = Some(99);
    assert_eq!(block_on(seal(world.leader(&throttle), order.clone())).unwrap_err().code, ErrorCode::Timeout);
    world.log(0).open_from = None;
    let before = world.store.calls(Op::Create);
    let sealed = block_on(seal(world.leader(&throttle), order)).unwrap();
    assert_eq!(block_on(world.archive.read_index(&sealed.index.unwrap())).unwrap().places, places);
    assert_eq!(world.store.calls(Op::Create), before + 2, "the index and its stand-in");
}

#[test]
fn a_seal_replaces_the_earlier_stretches_if_the_log_has_forgotten_tombstones_for_them() {
    let (mut world, throttle) = (World::new(1, SMALL), Throttle::default());
    world.produce(0, 100);
    let places = upload_all(&world, &throttle).partitions.remove(0).places;
    let first = order(pb::Copy { stored: position(40), ..empty(0) }, Vec::new());
    let index = block_on(seal(world.leader(&throttle), first)).unwrap().index;
    let tail = places.into_iter().filter(|place| place.base >= 40).collect();
    let second = order(pb::Copy { stored: position(100), sealed: position(40), index, ..empty(0) }, tail);
    let mut sealed_with = |forgotten: u64| {
        world.log(0).forgotten = forgotten;
        let sealed = block_on(seal(world.leader(&throttle), second.clone())).unwrap();
        let index = block_on(world.archive.read_index(&sealed.index.unwrap())).unwrap();
        let first_reused = index.places.iter().find(|place| place.pack.as_ref().unwrap().round == 1).unwrap().base;
        (index.earlier.len(), index.places[0].base, first_reused >= 70)
    };
    assert_eq!(sealed_with(40), (1, 40, false));
    assert_eq!(sealed_with(70), (0, 0, true));
}

#[test]
fn an_upload_that_is_spread_pauses_between_small_reads_and_still_makes_large_places() {
    let mut world = World::new(1, crate::Tuning::default());
    world.produce(0, 50_000);
    let report = upload_over(&world, &Throttle::default(), 300).partitions.remove(0);
    assert!((280..=300).contains(&world.archive.host().now_ms()));
    assert!(reached(&report) == 50_000 && report.places.len() <= 6, "{:?}", report.places);
}
