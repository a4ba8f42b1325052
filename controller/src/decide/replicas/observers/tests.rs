//! Observers follow their setting and their brokers, and are never taken from a partition that depends on them.

use super::*;
use crate::decide::sessions::Sessions;
use crate::decide::survival::foresight::{Writes, foresee};
use crate::decide::survival::goals::tests::*;
use crate::decide::tests::world::*;
use protocol::error::ErrorCode;
use protocol::metadata::record::BrokerRef;
use protocol::vitals::{Load, Vitals};

fn observed(setting: &str) -> (World, TopicPartition) {
    let mut world = new_cluster(&THREE_BY_TWO);
    let at = world.topic("t", 1, 0, &[("observers", setting)]);
    (world, at)
}

#[test]
fn an_observer_stays_while_it_is_promoted_or_the_partition_has_no_leader() {
    let world = new_cluster(&THREE_BY_TWO);
    let mut hosts = Hosts::new(&world.image, BTreeSet::new());
    let plain = Partition { replicas: bs(&[1, 3]), observers: bs(&[5]), leader: Some(b(1)), ..Partition::default() };
    assert_eq!(hosts.observers(&[], None, &plain, 0), []);
    assert_eq!(hosts.observers(&[], None, &Partition { promoted: bs(&[5]), ..plain.clone() }, 0), [b(5)]);
    assert_eq!(hosts.observers(&[], None, &Partition { leader: None, ..plain }, 0), [b(5)]);
}

#[test]
fn replicas_stay_out_of_the_area_of_observers_if_the_goal_allows_that() {
    let mut world = new_cluster(&THREE_BY_TWO);
    for (name, replicas, expected) in [("open", 0, "aabb"), ("three", 3, "abc")] {
        world.topic(name, 4, replicas, &[("observers", "eu/c:1")]);
        assert_eq!(layouts(&world, name), [expected]);
        assert!(topic(&world, name).partitions.iter().all(|p| matches!(p.observers[..], [BrokerId(5 | 6)])));
    }
    assert_eq!([5, 6].map(|id| world.image.topics.replica_count_on(b(id))), [6, 6]);
}

#[test]
fn observers_follow_the_setting_a_few_partitions_at_a_time_and_leave_in_a_new_epoch() {
    let mut world = new_cluster(&THREE_BY_TWO);
    let at = world.topic("t", 50, 0, &[]);
    settle(&mut world);
    let count = |world: &World| topic(world, "t").partitions.iter().map(|p| p.observers.len()).sum::<usize>();
    set(&mut world, "t", &[("observers", "eu/c:1")]).expect("set");
    assert_eq!(count(&world), OBSERVER_CHANGES_MAX);
    settle(&mut world);
    assert_eq!(count(&world), 50);
    let epoch = world.partition(at).leader_epoch;
    set(&mut world, "t", &[("observers", "")]).expect("set");
    world.sessions = Sessions::new(timers());
    world.sessions.takeover(&world.image, world.mono);
    settle(&mut world);
    assert_eq!(count(&world), 0, "another controller continues");
    assert!(world.partition(at).leader_epoch > epoch);
}

#[test]
fn a_forecast_does_not_count_on_an_observer_that_is_yet_to_be_added() {
    let mut world = new_cluster(&THREE_BY_TWO);
    world.topic("t", 50, 3, &[("survive", "broker"), ("min.insync.replicas", "3")]);
    settle(&mut world);
    set(&mut world, "t", &[("observers", "eu:1")]).expect("set");
    let forecast = foresee(&world.image, &world.sessions, world.now(), "eu/a/1");
    let lacking: Vec<_> = forecast.partitions.iter().filter(|it| world.partition(it.at).observers.is_empty()).collect();
    assert!(!lacking.is_empty(), "the pass has not reached all partitions");
    for foreseen in lacking {
        assert_eq!((foreseen.after, foreseen.needs_observer), (Writes::Refused, false), "{}", foreseen.at);
    }
}

#[test]
fn a_drain_moves_an_observer_and_no_replica() {
    let (mut world, at) = observed("eu/c:1");
    let before = world.partition(at).clone();
    world.place(before.observers[0].0, "drain");
    settle(&mut world);
    assert_eq!(world.partition(at).observers, [b(11 - before.observers[0].0)]);
    assert_eq!(world.partition(at).replicas, before.replicas);
}

#[test]
fn an_observer_whose_broker_is_gone_is_replaced_unless_its_whole_area_is_away() {
    let (mut world, at) = observed("eu/c:1");
    let first = world.partition(at).observers[0].0;
    world.kill(&[first]);
    settle(&mut world);
    assert_eq!(world.partition(at).observers, [b(first)], "it is only away");
    set(&mut world, "", &[("broker.gone.ms", "1000")]).expect("set");
    settle(&mut world);
    assert_eq!(world.partition(at).observers, [b(11 - first)]);
    world.kill(&[5, 6]);
    settle(&mut world);
    assert_eq!(world.partition(at).observers, [b(11 - first)]);
}

#[test]
fn brokers_that_return_from_an_outage_one_by_one_keep_their_observers() {
    let (mut world, at) = observed("eu/c:1");
    set(&mut world, "", &[("broker.gone.ms", "12000")]).expect("set");
    let before = world.partition(at).observers.clone();
    world.kill(&[5, 6]);
    world.pass(20_000, &[1, 2, 3, 4]);
    let other = 11 - before[0].0;
    world.restart(other, 2);
    world.prove(other, &[]);
    world.unfence(other);
    assert!(world.broker(other).is_active(), "{:?}", world.why(other));
    settle(&mut world);
    assert_eq!(world.partition(at).observers, before);
}

#[test]
fn a_replica_can_move_to_the_broker_that_observes_the_partition() {
    let (mut world, at) = observed("eu/c:1");
    let observer = world.partition(at).observers[0].0;
    assert_eq!(move_to(&mut world, &[1, 2, 3, observer], Default::default()).error, None);
    settle(&mut world);
    let state = world.partition(at);
    assert_eq!((&state.replicas, &state.observers), (&bs(&[1, 2, 3, observer]), &bs(&[11 - observer])));
}

#[test]
fn areas_without_enough_brokers_and_areas_that_overlap_are_refused() {
    let mut world = new_cluster(&THREE_BY_TWO);
    for bad in ["us:1", "eu/c:3", "eu/c/1:2", "eu:1,eu/c:1", "eu/c:1,eu/c:1"] {
        let error = world.refused(execute(create("t", 1, 0, &[("observers", bad)])));
        assert_names(&error, ErrorCode::InvalidConfig, "observers", bad);
        assert_eq!(set(&mut world, "", &[("observers", bad)]), Err(error));
    }
}

const SIZE: u64 = 2 * OBSERVER_BACKLOG_BYTES;

/// The broker has this much of each of its partitions, on a disk for three whole ones.
fn report(world: &mut World, id: u32, size_bytes: u64) {
    let from = BrokerRef { broker: b(id), epoch: world.epoch(id) };
    let loads = world.image.topics.replicas_on(b(id)).map(|at| (at, Load { size_bytes, ..Load::default() }));
    world.sessions.on_loads(&world.image, from, loads);
    let disk_free_bytes = 3 * SIZE - size_bytes * world.image.topics.replica_count_on(b(id)) as u64;
    let vitals = Vitals { disk_free_bytes, disk_total_bytes: 3 * SIZE, ..Vitals::default() };
    world.sessions.on_vitals(&world.image, from, vitals, world.mono);
}

/// Three large partitions on broker 1, which broker 2 is to observe.
fn with_large_partitions() -> World {
    let mut world = World::of(1);
    world.topic("t", 3, 1, &[]);
    world.start(2, "eu/dc2/r1", 1);
    set(&mut world, "t", &[("observers", "eu/dc2:1")]).expect("set");
    world.pass(3_000, &[1, 2]);
    assert_eq!(world.image.topics.replica_count_on(b(2)), 0, "the sizes are not known yet");
    report(&mut world, 1, SIZE);
    world
}

#[test]
fn large_observers_are_added_and_drained_one_after_the_other_while_the_disk_has_room() {
    let mut world = with_large_partitions();
    for expected in [(1, 0), (2, 1), (2, 1)] {
        report(&mut world, 2, SIZE);
        world.pass(10_000, &[1, 2]);
        assert_eq!((world.image.topics.replica_count_on(b(2)), world.sessions.observers_without_room()), expected);
    }
    world.start(3, "eu/dc2/r1", 1);
    world.place(2, "drain");
    world.pass(10_000, &[1, 2, 3]);
    assert_eq!([2, 3].map(|id| world.image.topics.replica_count_on(b(id))), [1, 1], "one waits for its successor");
}

#[test]
fn copies_that_stand_still_keep_their_room_under_every_controller() {
    let mut world = with_large_partitions();
    for _ in 0..2 {
        report(&mut world, 1, SIZE);
        report(&mut world, 2, 0);
        world.pass(3 * OBSERVER_STALL_MS, &[1, 2]);
        assert_eq!(world.image.topics.replica_count_on(b(2)), 2);
        world.sessions = Sessions::new(timers());
        world.sessions.takeover(&world.image, world.mono);
    }
}

#[test]
fn a_new_observer_is_chosen_among_a_few_brokers_and_all_get_their_share() {
    let racks: Vec<String> = (0..40).map(|broker| format!("eu/a/r{}", broker / 2)).collect();
    let world = new_cluster(&racks.iter().map(String::as_str).collect::<Vec<_>>());
    let mut hosts = Hosts::new(&world.image, BTreeSet::new());
    let partition = Partition { replicas: bs(&[1, 3]), leader: Some(b(1)), ..Partition::default() };
    for seed in 0..72 {
        assert_eq!(hosts.shortlist("eu/a", &partition.replicas).len(), 3);
        assert_eq!(hosts.observers(&[("eu/a", 1)], None, &partition, seed).len(), 1);
    }
    let counts: Vec<usize> = hosts.open.iter().map(|(_, count)| *count).collect();
    assert_eq!(counts.split_at(4), (&[0; 4][..], &[2; 36][..]), "the racks of the replicas get none");
}
