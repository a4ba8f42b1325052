//! What the archivist says about tails that nobody can seal.

use protocol::ids::{BrokerId, Millis};
use protocol::metadata::record::*;

use super::world::{INTERVAL_MS, Running, SMALL, World, at};
use crate::ERASURE_LATE;
use crate::limits::{ERASURE_SEAL_PERIODS, SEAL_TROUBLE_MS};

const SEAL_MS: Millis = SEAL_TROUBLE_MS / 6;
const DEADLINE_MS: Millis = ERASURE_SEAL_PERIODS * SEAL_MS;

/// A partition with a tail, in a backup that takes a cut a minute.
fn unsealed() -> (World, Running) {
    let mut world = World::new(1, SMALL);
    world.configure(ConfigResource::Cluster, "backup.seal.ms", &SEAL_MS.to_string());
    world.configure(ConfigResource::Cluster, "backup.interval.ms", "60000");
    world.produce(0, 3);
    let mut running = world.appoint();
    world.anchor_all(&mut running);
    (world, running)
}

fn late(world: &World, running: &Running) -> Option<String> {
    let problems = running.archivist.report(world.now).problems;
    problems.into_iter().find(|problem| problem.kind == ERASURE_LATE).map(|problem| problem.message)
}

#[test]
fn a_deleted_topic_that_delays_erasure_is_named_by_every_archivist_until_it_is_purged() {
    let (mut world, mut running) = unsealed();
    world.fold(Fact::TopicDeleted(TopicDeleted { topic: at(0).topic, at_ms: 1 }));
    world.run(&mut running, DEADLINE_MS - SEAL_MS);
    assert_eq!(late(&world, &running), None);
    world.run(&mut running, SEAL_MS);
    assert!(late(&world, &running).unwrap().contains("the deleted topic orders"));

    running = world.appoint();
    world.run(&mut running, INTERVAL_MS);
    assert!(late(&world, &running).unwrap().contains("the deleted topic orders"));

    world.fold(Fact::TopicPurged(TopicPurged { topic: at(0).topic }));
    world.logs.0.clear();
    world.run(&mut running, SEAL_MS);
    assert_eq!(late(&world, &running), None);
}

#[test]
fn a_partition_that_delays_erasure_is_named_until_it_has_a_leader() {
    let (mut world, mut running) = unsealed();
    let set_leader = |world: &mut World, leader| {
        let changes = vec![PartitionChange { leader, ..Default::default() }];
        world.fold(Fact::PartitionsChanged(PartitionsChanged { topic: at(0).topic, changes }));
        world.log(0).leader_epoch = world.image.topics.partition(at(0)).unwrap().leader_epoch.0;
    };
    set_leader(&mut world, LeaderChange::Nobody);
    world.run(&mut running, DEADLINE_MS + SEAL_MS);
    assert!(late(&world, &running).unwrap().contains("partition 0 of orders, which has no leader"));

    set_leader(&mut world, LeaderChange::Broker(BrokerId(1)));
    world.run(&mut running, SEAL_MS);
    assert_eq!(late(&world, &running), None);
    assert_eq!(world.copy(0).sealed.unwrap().offset, 3);
    world.assert_backed_up();
}
