//! How the tails of deleted topics leave the shared packs, and what the archivist says if erasure is late.

use archive::store::StoreError;
use archive::testing::{Fault, Op, block_on};
use archive::{Expiry, Part};
use futures_util::StreamExt;
use protocol::ids::{BrokerId, Millis};
use protocol::metadata::record::*;
use protocol::rpc::pb::archive::v1 as pb;
use std::collections::BTreeMap;

use super::world::{Running, SMALL, World, at};
use crate::entry::Entry;
use crate::limits::{
    ASSUMED_WINDOW_MS, ERASURE_SEAL_PERIODS, EXPIRY_SLACK_MS, NOTE_READ_MS, NOTE_TROUBLE_MS, REPACK_SEAL_PERIODS,
    SEAL_TROUBLE_MS,
};
use crate::{ERASURE_LATE, Job, StoreJob, Tuning};

const SEAL_MS: Millis = SEAL_TROUBLE_MS / 6;
const REPACK_MS: Millis = REPACK_SEAL_PERIODS * SEAL_MS;
const DEADLINE_MS: Millis = ERASURE_SEAL_PERIODS * SEAL_MS;
const ROUND_MS: Millis = 60_000;
const DAY_MS: Millis = 86_400_000;

/// Partitions 0 and 2 have tails in the same packs, whose names it returns. The backup takes a cut a minute.
fn unsealed() -> (World, Running, Vec<String>) {
    let mut world = World::new(3, SMALL);
    world.configure(ConfigResource::Cluster, "backup.seal.ms", &SEAL_MS.to_string());
    world.configure(ConfigResource::Cluster, "backup.interval.ms", &ROUND_MS.to_string());
    world.configure(ConfigResource::Cluster, "backup.check.bytes.per.second", "0");
    let mut running = world.appoint();
    for _ in 0..4 {
        world.produce(0, 10);
        world.produce(2, 1);
        world.run(&mut running, ROUND_MS);
    }
    world.anchor_all(&mut running);
    let shared = packs(&world);
    assert_eq!(shared.len(), 4);
    (world, running, shared)
}

fn packs(world: &World) -> Vec<String> {
    world.store.names().into_iter().filter(|name| name.contains("/pack")).collect()
}

pub(super) fn delete(world: &mut World) {
    world.fold(Fact::TopicDeleted(TopicDeleted { topic: at(0).topic, at_ms: 1 }));
}

fn set_leader(world: &mut World, partition: u32, leader: LeaderChange) {
    let changes = vec![PartitionChange { partition, leader, ..Default::default() }];
    world.fold(Fact::PartitionsChanged(PartitionsChanged { topic: at(0).topic, changes }));
    world.log(partition).leader_epoch = world.image.topics.partition(at(partition)).unwrap().leader_epoch.0;
}

pub(super) fn restore(world: &mut World) {
    world.fold(Fact::TopicUndeleted(TopicUndeleted { topic: at(0).topic, name: "orders".to_owned() }));
    for at in world.logs.0.clone().into_keys() {
        set_leader(world, at.partition, LeaderChange::Broker(BrokerId(1)));
    }
}

/// Expires all but the last cuts, and returns the warnings.
fn expire(world: &mut World, running: &mut Running) -> Vec<String> {
    for _ in 0..3 {
        world.store.set_time(world.now.wall);
        world.run(running, ROUND_MS);
    }
    block_on(world.archive.expire(&Expiry { keep_ms: 1, is_dry_run: false, lock_until_ms: None }, &|_| {}))
        .unwrap()
        .warnings
}

/// It has no records, so only expiry can be late.
fn idle() -> (World, Running) {
    let mut world = World::new(1, SMALL);
    world.configure(ConfigResource::Cluster, "backup.interval.ms", &ROUND_MS.to_string());
    world.configure(ConfigResource::Cluster, "backup.check.bytes.per.second", "0");
    let running = world.appoint();
    (world, running)
}

/// Skips this time, takes a few cuts, and returns the finding.
fn late_after(world: &mut World, running: &mut Running, ms: Millis) -> Option<String> {
    world.now.mono += ms;
    world.now.wall = world.now.mono;
    for _ in 0..4 {
        world.store.set_time(world.now.wall);
        world.run(running, ROUND_MS);
    }
    late(world, running)
}

fn has_expired(world: &World, keep_ms: Millis) -> bool {
    block_on(world.archive.expire(&Expiry { keep_ms, is_dry_run: false, lock_until_ms: None }, &|_| {})).is_ok()
}

fn lose_cut_and_spare(world: &World, cut: u64) {
    for number in [cut, cut + 1] {
        let ending = format!("/cuts/000000/000/{number:012}");
        world.store.remove(&world.store.names().into_iter().find(|name| name.ends_with(&ending)).unwrap());
    }
}

fn late(world: &World, running: &Running) -> Option<String> {
    let problems = running.archivist.report(world.now).problems;
    problems.into_iter().find(|problem| problem.kind == ERASURE_LATE).map(|problem| problem.message)
}

fn is_repack(job: &Job) -> bool {
    matches!(job, Job::Store { job: StoreJob::Repack(_), .. })
}

#[test]
fn the_packs_that_a_deleted_topic_shared_expire_and_it_keeps_every_record() {
    let (mut world, mut running, shared) = unsealed();
    delete(&mut world);
    world.run(&mut running, REPACK_MS + ROUND_MS);
    expire(&mut world, &mut running);
    assert!(packs(&world).iter().all(|name| !shared.contains(name)));

    restore(&mut world);
    // Only the store has the records now, apart from the last one, by which the leader recognises the copy.
    world.log(0).damaged_below = 39;
    world.produce(0, 1);
    world.run(&mut running, 2 * ROUND_MS);
    world.assert_backed_up();
}

#[test]
fn a_damaged_pack_keeps_no_other_that_a_deleted_topic_shared_and_can_still_be_put_back() {
    let (mut world, mut running, shared) = unsealed();
    let left = |world: &World| packs(world).into_iter().filter(|name| shared.contains(name)).collect::<Vec<_>>();
    delete(&mut world);
    world.run(&mut running, ROUND_MS);
    let sound = world.store.get(&shared[1]).unwrap();
    world.store.put(&shared[1], vec![0; sound.len()].into());
    world.run(&mut running, REPACK_MS + ROUND_MS);
    expire(&mut world, &mut running);
    assert_eq!(left(&world), shared[1..2].to_vec());

    world.store.put(&shared[1], sound);
    world.run(&mut running, REPACK_MS + ROUND_MS);
    expire(&mut world, &mut running);
    assert!(left(&world).is_empty());

    restore(&mut world);
    world.log(0).damaged_below = 39;
    world.produce(0, 1);
    world.run(&mut running, 2 * ROUND_MS);
    world.assert_backed_up();
}

#[test]
fn a_repack_around_a_damaged_pack_lacks_only_that_pack_if_its_cut_and_the_spare_are_lost() {
    let (mut world, mut running, shared) = unsealed();
    delete(&mut world);
    world.run(&mut running, ROUND_MS);
    world.store.put(&shared[1], vec![0; world.store.get(&shared[1]).unwrap().len()].into());
    world.run(&mut running, REPACK_MS + 3 * ROUND_MS);
    let repacked = world.copy(0).generation;
    assert!(repacked > 1 && repacked + 2 < world.newest_cut());
    lose_cut_and_spare(&world, repacked);

    let state = block_on(world.archive.load(world.newest_cut())).unwrap();
    let rows = BTreeMap::from([(at(0), state.row(at(0)).unwrap().clone())]);
    let (mut read, mut skipped) = (Vec::<u8>::new(), Vec::new());
    for part in block_on(world.archive.tail_records(state.head(), state.hash(), &rows).collect::<Vec<_>>()) {
        match part.unwrap() {
            Part::Piece(piece) => read.extend_from_slice(&piece.batches),
            Part::Skipped { base, end, .. } => skipped.push((base, end)),
        }
    }
    assert_eq!(skipped, [(10, 20)]);
    let others: Vec<u8> = (0..10).chain(20..40).flat_map(|offset| archive::testing::batch(offset, 1, 0)).collect();
    assert_eq!(read, others);
}

#[test]
fn every_row_of_a_damaged_copy_lists_all_places_in_its_own_packs() {
    let reusable = vec![pb::Place { base: 0, end: 10, ..pb::Place::default() }];
    let before = pb::Row { reusable, ..pb::Row::default() };
    for (damaged_from, count) in [(None, 0), (Some(0), 1)] {
        let mut entry = Entry::loaded(&before, 0, false);
        (entry.leader_epoch, entry.copy.damaged_from) = (1, damaged_from);
        assert_eq!(entry.row(0, Some(&before), (2, 0), false).unwrap().reusable.len(), count);
    }
}

#[test]
fn damage_to_the_own_packs_of_a_deleted_topic_keeps_none_that_it_shared() {
    let (mut world, mut running, shared) = unsealed();
    // More records than the shared packs have, and enough for packs of its own.
    world.produce(0, 100);
    world.run(&mut running, ROUND_MS);
    delete(&mut world);
    world.run(&mut running, ROUND_MS);
    let state = block_on(world.archive.load(world.newest_cut())).unwrap();
    assert!(!state.row(at(0)).unwrap().reusable.is_empty());
    for name in packs(&world).iter().filter(|name| !shared.contains(name)) {
        world.store.put(name, vec![0; world.store.get(name).unwrap().len()].into());
    }
    world.run(&mut running, REPACK_MS + ROUND_MS);
    expire(&mut world, &mut running);
    assert!(packs(&world).iter().all(|name| !shared.contains(name)));

    let (before, since) = (packs(&world), world.copy(0).tail_since);
    world.run(&mut running, REPACK_MS + ROUND_MS);
    assert_eq!(packs(&world), before, "the same damage is no reason to write packs again");
    assert!(world.copy(0).tail_since > since, "it needs no old cut");
    assert_eq!(world.copy(0).damaged_from, Some(0));
}

#[test]
fn a_lost_cut_that_has_named_the_own_packs_of_a_deleted_topic_does_not_hold_up_expiry_until_the_purge() {
    let (mut world, mut running, shared) = unsealed();
    delete(&mut world);
    world.run(&mut running, REPACK_MS + 3 * ROUND_MS);
    lose_cut_and_spare(&world, world.copy(0).tail_since);
    let own: Vec<_> = packs(&world).into_iter().filter(|name| !shared.contains(name)).collect();
    world.run(&mut running, REPACK_MS);
    assert_eq!(expire(&mut world, &mut running), Vec::<String>::new());
    assert_eq!(packs(&world), own);

    restore(&mut world);
    world.log(0).damaged_below = 39;
    world.produce(0, 1);
    world.run(&mut running, 2 * ROUND_MS);
    world.assert_backed_up();
}

#[test]
fn lasting_damage_to_an_own_pack_delays_no_erasure_and_costs_no_writes_and_the_pack_can_be_put_back() {
    let (mut world, mut running, shared) = unsealed();
    world.produce(0, 100);
    world.run(&mut running, ROUND_MS);
    delete(&mut world);
    world.run(&mut running, ROUND_MS);
    let new = packs(&world).into_iter().filter(|name| !shared.contains(name));
    let own = new.max_by_key(|name| world.store.get(name).unwrap().len()).unwrap();
    let sound = world.store.get(&own).unwrap();
    world.store.put(&own, vec![0; sound.len()].into());
    world.run(&mut running, REPACK_MS + 3 * ROUND_MS);
    let before = packs(&world);
    world.run(&mut running, DEADLINE_MS);
    assert_eq!(late(&world, &running), None);
    assert_eq!(packs(&world), before);
    assert_eq!(world.copy(0).damaged_from, Some(0));

    world.store.put(&own, sound);
    world.run(&mut running, REPACK_MS + 3 * ROUND_MS);
    assert_eq!(world.copy(0).damaged_from, None);
}

#[test]
fn a_slow_repack_holds_up_expiry_and_counts_only_if_the_topic_is_still_deleted() {
    for is_restored in [false, true] {
        let (mut world, mut running, _) = unsealed();
        let before = world.copy(2).generation;
        delete(&mut world);
        running.archivist.set_image(world.image.clone());
        world.run_until(&mut running, REPACK_MS + SEAL_MS, is_repack);
        let answer = world.carry_out(running.jobs.pop_front().unwrap());
        if is_restored {
            restore(&mut world);
            world.produce(2, 1);
        }
        expire(&mut world, &mut running);
        running.jobs.extend(running.archivist.done(answer, world.now));
        world.run(&mut running, ROUND_MS);
        assert_eq!(world.copy(2).generation == before, is_restored);

        if !is_restored {
            restore(&mut world);
        }
        world.run(&mut running, ROUND_MS);
        world.assert_backed_up();
    }
}

#[test]
fn a_deleted_topic_that_cannot_be_repacked_is_named_by_every_archivist_until_it_is_purged() {
    let (mut world, mut running, shared) = unsealed();
    delete(&mut world);
    world.run(&mut running, ROUND_MS);
    world.store.remove(&shared[1]);
    world.run(&mut running, DEADLINE_MS - SEAL_MS);
    let before = world.copy(0);
    assert_eq!(late(&world, &running), None);
    world.run(&mut running, SEAL_MS);
    let message = late(&world, &running).unwrap();
    assert!(message.contains("the deleted topic orders") && message.contains("are damaged"), "{message}");
    assert_eq!(world.copy(0).generation, before.generation);

    running = world.appoint();
    world.run(&mut running, ROUND_MS);
    assert!(late(&world, &running).unwrap().contains("the deleted topic orders"));

    world.fold(Fact::TopicPurged(TopicPurged { topic: at(0).topic }));
    world.logs.0.clear();
    world.run(&mut running, SEAL_MS);
    assert_eq!(late(&world, &running), None);
}

#[test]
fn a_tail_that_a_repack_finds_damaged_is_uploaded_again_when_its_topic_is_restored_unless_it_is_back() {
    for is_back in [false, true] {
        let (mut world, mut running, shared) = unsealed();
        delete(&mut world);
        world.run(&mut running, ROUND_MS);
        let sound = world.store.get(&shared[1]).unwrap();
        // The size stays, so no check notices it at this rate.
        world.store.put(&shared[1], vec![0; sound.len()].into());
        world.run(&mut running, REPACK_MS + 3 * ROUND_MS);
        assert_eq!(world.copy(0).damaged_from, Some(0));
        assert!(running.archivist.report(world.now).rpo_ms.is_some(), "no restore needs a deleted topic");
        if is_back {
            world.store.put(&shared[1], sound);
            world.run(&mut running, REPACK_MS + 3 * ROUND_MS);
            assert_eq!(world.copy(0).damaged_from, None);
        }

        let before = world.copy(0).generation;
        restore(&mut world);
        world.run(&mut running, 5 * ROUND_MS);
        assert_eq!(world.copy(0).generation == before, is_back);
        assert!(world.restored(archive::Moment::Cut(world.newest_cut())) == world.records());
        assert!(running.archivist.report(world.now).rpo_ms.is_some());
    }
}

#[test]
fn a_pack_that_the_store_does_not_give_holds_up_only_the_tails_in_it() {
    let (mut world, mut running, shared) = unsealed();
    world.produce(1, 1);
    world.run(&mut running, ROUND_MS);
    let before = [0, 1].map(|partition| world.copy(partition).generation);
    delete(&mut world);
    let refusal = Fault::Before(StoreError::Refused("a bad sector".to_owned()));
    world.store.set_faults(move |op, name| (op == Op::ReadRange && name == shared[1]).then(|| refusal.clone()));
    world.run(&mut running, REPACK_MS / 10);
    // All tails become due at once, and fit into one job.
    world.tuning = Tuning::default();
    running = world.appoint();
    world.configure(ConfigResource::Cluster, "backup.seal.ms", &(SEAL_MS / 10).to_string());
    world.run(&mut running, SEAL_MS);
    assert_eq!([0, 1].map(|partition| world.copy(partition).generation > before[partition as usize]), [false, true]);
}

#[test]
fn a_lost_index_of_a_deleted_topic_is_reported_in_the_words_of_expire_until_an_expiry_finds_it() {
    let (mut world, mut running, _) = unsealed();
    world.run(&mut running, 2 * SEAL_MS);
    delete(&mut world);
    // The first cut of the window has the deletion, so no review looks at the topic.
    world.run(&mut running, 5 * ROUND_MS);
    assert_eq!(expire(&mut world, &mut running), [""; 0]);
    let mut lost = world.store.names();
    lost.retain(|name| name.contains("/indexes/") || name.contains("/stand-ins/"));
    let sound: Vec<_> = lost.iter().map(|name| world.store.get(name).unwrap()).collect();
    lost.iter().for_each(|name| world.store.remove(name));
    let warnings = expire(&mut world, &mut running);
    for is_new in [false, true] {
        if is_new {
            running = world.appoint();
        }
        world.run(&mut running, NOTE_READ_MS + ROUND_MS);
        let message = late(&world, &running).unwrap();
        assert!(warnings.iter().any(|warning| message.ends_with(warning.as_str())), "{message}, {warnings:?}");
    }

    lost.iter().zip(sound).for_each(|(name, bytes)| world.store.put(name, bytes));
    assert_eq!(expire(&mut world, &mut running), [""; 0]);
    world.run(&mut running, NOTE_READ_MS + ROUND_MS);
    assert_eq!(late(&world, &running), None);
}

#[test]
fn an_expiry_that_is_killed_every_day_is_reported_by_every_archivist_until_one_finishes() {
    let ((mut world, mut running), keep_ms) = (idle(), 3 * DAY_MS);
    for day in 0..8 {
        assert_eq!(late_after(&mut world, &mut running, DAY_MS), None, "day {day}");
        assert!(has_expired(&world, keep_ms));
    }
    // It still writes its floor.
    let silence = Fault::Before(StoreError::Unreachable("no answer".to_owned()));
    world.store.set_faults(move |op, name| {
        (op == Op::Delete || (op == Op::Create && name.contains("/notes/"))).then(|| silence.clone())
    });
    assert_eq!(late_after(&mut world, &mut running, DAY_MS), None);
    for _ in 0..2 {
        assert!(!has_expired(&world, keep_ms));
        late_after(&mut world, &mut running, DAY_MS);
    }
    for _ in 0..2 {
        let message = late(&world, &running).unwrap();
        assert!(message.contains("not known to have expired") && message.ends_with("a window of 72 h"), "{message}");
        running = world.appoint();
    }

    world.store.set_faults(|_, _| None);
    assert!(has_expired(&world, keep_ms));
    assert_eq!(late_after(&mut world, &mut running, NOTE_READ_MS), None);
}

#[test]
fn a_backup_without_an_expiry_has_the_assumed_window_until_one_states_another() {
    let (mut world, mut running) = idle();
    assert_eq!(late_after(&mut world, &mut running, ASSUMED_WINDOW_MS + EXPIRY_SLACK_MS - DAY_MS), None);
    assert!(late_after(&mut world, &mut running, DAY_MS).unwrap().contains("no expiry has left a note"));
    world.image.cluster.metadata_version = 8;
    running.archivist.set_image(world.image.clone());
    assert_eq!(late(&world, &running), None, "the expiry of release 0.3 may be running");
    world.image.cluster.metadata_version = METADATA_VERSION_MAX;

    assert!(has_expired(&world, 30 * DAY_MS));
    assert_eq!(late_after(&mut world, &mut running, 15 * DAY_MS), None);
    assert!(late_after(&mut world, &mut running, DAY_MS).unwrap().ends_with("a window of 720 h"));
}

#[test]
fn expire_is_not_blamed_while_no_cut_is_complete() {
    let (mut world, mut running) = idle();
    assert_eq!(late_after(&mut world, &mut running, DAY_MS), None);
    assert!(has_expired(&world, DAY_MS));
    set_leader(&mut world, 0, LeaderChange::Nobody);
    assert!(late_after(&mut world, &mut running, 4 * DAY_MS).unwrap().contains("no cut has been complete"));
    assert_eq!(world.problems(&running).into_iter().filter(|kind| kind == ERASURE_LATE).count(), 1);
}

#[test]
fn notes_that_cannot_be_read_delay_no_cut_and_are_reported_after_a_while() {
    let (mut world, mut running) = idle();
    let refusal = Fault::Before(StoreError::Refused("no right".to_owned()));
    world.store.set_faults(move |_, name| name.contains("/notes").then(|| refusal.clone()));
    let cut = world.newest_cut();
    world.run(&mut running, 3 * NOTE_READ_MS);
    assert!(world.newest_cut() >= cut + 3 * NOTE_READ_MS / ROUND_MS);
    assert_eq!(late(&world, &running), None);
    assert!(late_after(&mut world, &mut running, NOTE_TROUBLE_MS).unwrap().ends_with("cannot be read: no right"));

    world.store.set_faults(|_, _| None);
    assert_eq!(late_after(&mut world, &mut running, NOTE_READ_MS), None);
}

#[test]
fn a_live_tail_that_stays_in_shared_packs_is_reported_until_it_is_sealed() {
    let (mut world, mut running, _) = unsealed();
    // Its seals cannot read the log.
    world.log(0).damaged_below = 39;
    world.run(&mut running, DEADLINE_MS - 2 * SEAL_MS);
    assert_eq!(late(&world, &running), None);
    world.run(&mut running, 3 * SEAL_MS);
    let message = late(&world, &running).unwrap();
    assert!(message.contains("partition 0 of orders has had unsealed records in shared packs for 1 h"), "{message}");

    world.log(0).damaged_below = 0;
    world.run(&mut running, 2 * SEAL_MS);
    assert_eq!(late(&world, &running), None);
}

#[test]
fn a_partition_without_a_leader_delays_erasure_even_if_it_has_no_tail() {
    let (mut world, mut running, _) = unsealed();
    set_leader(&mut world, 1, LeaderChange::Nobody);
    world.run(&mut running, SEAL_TROUBLE_MS - 2 * ROUND_MS);
    assert_eq!(late(&world, &running), None);
    world.run(&mut running, 4 * ROUND_MS);
    assert!(late(&world, &running).unwrap().contains("no cut has been complete for 1 h"));

    set_leader(&mut world, 1, LeaderChange::Broker(BrokerId(1)));
    world.run(&mut running, 3 * ROUND_MS);
    assert_eq!(late(&world, &running), None);
    world.assert_backed_up();
}

#[test]
fn erasure_is_late_if_no_cut_was_ever_complete_but_not_because_cuts_are_rare() {
    for has_leader in [true, false] {
        let mut world = World::new(1, SMALL);
        world.configure(ConfigResource::Cluster, "backup.seal.ms", &SEAL_MS.to_string());
        world.configure(ConfigResource::Cluster, "backup.interval.ms", &SEAL_TROUBLE_MS.to_string());
        world.configure(ConfigResource::Cluster, "backup.check.bytes.per.second", "0");
        if !has_leader {
            set_leader(&mut world, 0, LeaderChange::Nobody);
        }
        let mut running = world.appoint();
        world.run(&mut running, 3 * SEAL_TROUBLE_MS - 1);
        assert_eq!(late(&world, &running).is_none(), has_leader);
    }
}
