//! Topics whose partitions have different numbers of replicas.

use super::*;
use crate::decide::health::is_under_replicated;
use crate::decide::limits::REPLICATION_CHECK_MS;
use crate::decide::sessions::Sessions;
use crate::decide::tests::world::*;
use protocol::metadata::names::OFFSETS_TOPIC;

const ALL: [u32; 5] = [1, 2, 3, 4, 5];

/// Five brokers, and a topic whose two partitions are on these.
fn scene(replicas: &[u32]) -> (World, [TopicPartition; 2]) {
    let mut world = World::of(5);
    let first = world.topic("t", 2, replicas.len() as u32, &[]);
    for partition in 0..2 {
        assert_eq!(reassign(&mut world, partition, replicas), None);
    }
    arrive(&mut world);
    world.execute(wire::ElectLeadersRequest { partition: -1, ..Default::default() }).expect("elected");
    (world, [first, TopicPartition { partition: 1, ..first }])
}

fn request(topic: &str, partition: u32, to: &[u32]) -> wire::ReassignRequest {
    let moves = vec![wire::Move { topic: topic.to_owned(), partition, to: to.to_vec(), take_back: to.is_empty() }];
    wire::ReassignRequest { moves, fewer_dcs: true, change_replica_count: true, ..Default::default() }
}

fn refusal(world: &mut World, request: wire::ReassignRequest) -> Option<String> {
    world.execute(request).expect("decided").results.remove(0).error.map(|error| error.message)
}

/// Moves a partition to these brokers, or cancels its move.
fn reassign(world: &mut World, partition: u32, to: &[u32]) -> Option<String> {
    refusal(world, request("t", partition, to))
}

/// Lets every new replica get in sync, and the controller do all that follows.
fn arrive(world: &mut World) {
    for at in world.image.topics.moving().collect::<Vec<_>>() {
        let replicas: Vec<_> = world.partition(at).replicas.iter().map(|b| b.0).collect();
        let (leader, proposal) = (world.partition(at).leader.expect("led"), world.proposal(at, &replicas));
        assert_eq!(world.alter(leader.0, proposal).error, None);
    }
    world.pass(2 * REPLICATION_CHECK_MS, &ALL);
    assert_eq!(world.image.topics.moving_count(), 0);
}

fn topic(world: &World) -> &Topic {
    world.image.topics.by_name("t").expect("live")
}

/// The topic's factor, and for each partition its number of replicas and how many of them `acks=all` needs.
fn counts(world: &World) -> (u16, Vec<(usize, usize)>) {
    let topic = topic(world);
    let one = |p: &Partition| (p.replicas.len(), world.image.partition_rule(topic, p).min_replicas);
    (topic.replication_factor, topic.partitions.iter().map(one).collect())
}

#[test]
fn each_partition_has_the_rule_of_its_own_number_of_replicas() {
    let (mut world, _) = scene(&[1]);
    assert_eq!(reassign(&mut world, 0, &[1, 2, 3]), None);
    assert_eq!(counts(&world), (1, vec![(3, 1), (1, 1)]), "acks=all does not wait for the copies");
    arrive(&mut world);
    world.sessions = Sessions::new(timers());
    world.sessions.takeover(&world.image, world.mono);
    world.pass(2 * REPLICATION_CHECK_MS, &ALL);
    assert_eq!(counts(&world), (1, vec![(3, 2), (1, 1)]), "no controller changes the other partition");
    assert_eq!(reassign(&mut world, 1, &[3, 4, 5]), None);
    arrive(&mut world);
    assert_eq!((counts(&world), has_any(topic(&world))), ((3, vec![(3, 2), (3, 2)]), false));

    assert_eq!(reassign(&mut world, 1, &[4]), None);
    arrive(&mut world);
    assert_eq!(counts(&world), (3, vec![(3, 2), (1, 1)]), "the other partition keeps its rule");
    assert!(!topic(&world).partitions.iter().any(|p| is_under_replicated(topic(&world), p, ALL.len())));
    assert_eq!(reassign(&mut world, 0, &[5]), None);
    arrive(&mut world);
    assert_eq!((counts(&world), has_any(topic(&world))), ((1, vec![(1, 1), (1, 1)]), false));
}

#[test]
fn a_cancellation_restores_all_former_replicas_and_no_others() {
    let cases: [(&[u32], &[u32], &[u32]); 4] =
        [(&[1, 2, 3], &[4, 5], &[]), (&[1, 2, 3], &[4, 5], &[5]), (&[1], &[1, 2, 3], &[]), (&[1], &[1, 2, 3], &[1, 4])];
    for (before, to, redirected) in cases {
        let (mut world, [at, _]) = scene(before);
        assert_eq!(reassign(&mut world, 0, to), None);
        // One of the two new replicas is in sync.
        world.set_isr(at, &[before, &to[to.len() - 2..][..1]].concat());
        if !redirected.is_empty() {
            assert_eq!(reassign(&mut world, 0, redirected), None);
        }
        assert_eq!(reassign(&mut world, 0, &[]), None);
        arrive(&mut world);
        let mut replicas = world.partition(at).replicas.clone();
        replicas.sort();
        assert_eq!((replicas, has_any(topic(&world))), (bs(before), false), "{to:?}, {redirected:?}");
    }
}

#[test]
fn a_cancellation_keeps_the_new_replica_while_the_former_one_is_dead() {
    let (mut world, [at, _]) = scene(&[1]);
    assert_eq!(reassign(&mut world, 0, &[1, 2, 3]), None);
    world.set_isr(at, &[1, 2]);
    world.kill(&[1]);
    assert_eq!(reassign(&mut world, 0, &[]), None);
    world.pass(2 * REPLICATION_CHECK_MS, &ALL[1..]);
    assert_eq!((world.partition(at).leader, &world.partition(at).removing), (Some(b(2)), &bs(&[2])));
}

#[test]
fn replicas_leave_only_if_those_that_stay_satisfy_the_new_rule() {
    let (mut world, [at, _]) = scene(&[1, 2, 3]);
    world.set_isr(at, &[1, 3]);
    assert_eq!(reassign(&mut world, 0, &[1, 2]), None);
    world.pass(2 * REPLICATION_CHECK_MS, &ALL);
    assert_eq!(world.partition(at).removing, bs(&[3]), "broker 2 is behind");
    world.set_isr(at, &[1]);
    assert_eq!(world.roles(at), (Some(1), vec![1], vec![3]));
    assert_eq!(reassign(&mut world, 0, &[1]), None);
    world.pass(2 * REPLICATION_CHECK_MS, &ALL);
    assert_eq!((world.roles(at), counts(&world).1[0]), ((Some(1), vec![1], vec![]), (1, 1)));
}

#[test]
fn the_elr_follows_the_rule_of_the_partition() {
    let (mut world, [at, _]) = scene(&[1]);
    assert_eq!(reassign(&mut world, 0, &[1, 2]), None);
    arrive(&mut world);
    world.set_isr(at, &[1]);
    assert_eq!(world.roles(at), (Some(1), vec![1], vec![2]), "one replica is enough for the topic, but not here");
    let lower = configs(wire::ResourceKind::ResourceTopic, "t", &[("min.insync.replicas", "1")], &[]);
    world.execute(lower).expect("set");
    assert_eq!(world.roles(at), (Some(1), vec![1], vec![]), "records are committed without broker 2");
}

#[test]
fn drains_new_partitions_and_a_factor_for_the_whole_topic_take_the_counts_as_they_are() {
    let (mut world, [first, second]) = scene(&[1, 2]);
    assert_eq!(reassign(&mut world, 0, &[1, 2, 3]), None);
    arrive(&mut world);
    world.place(1, "drain");
    world.pass(2 * REPLICATION_CHECK_MS, &ALL);
    arrive(&mut world);
    assert!([first, second].iter().all(|at| !world.partition(*at).replicas.contains(&b(1))));
    world.execute(grow("t", 3)).expect("grown");
    world.pass(2 * REPLICATION_CHECK_MS, &ALL);
    assert_eq!(counts(&world), (2, vec![(3, 2), (2, 2), (3, 2)]));
    let alter = wire::AlterReplicationRequest { topic: "t".to_owned(), replicas: 1, ..Default::default() };
    assert_eq!(world.execute(alter).expect("altered").total, 3);
    arrive(&mut world);
    assert_eq!((counts(&world), has_any(topic(&world))), ((1, vec![(1, 1); 3]), false));
}

#[test]
fn another_number_is_refused_where_it_is_not_allowed_or_not_safe() {
    let (mut world, _) = scene(&[1, 2]);
    let says = |refusal: Option<String>, part: &str| {
        assert!(refusal.as_ref().is_some_and(|r| r.contains(part)), "{refusal:?}")
    };
    let same_count = |to| wire::ReassignRequest { change_replica_count: false, ..request("t", 0, to) };
    says(refusal(&mut world, same_count(&[1, 2, 3])), "2 brokers");
    assert_eq!(reassign(&mut world, 0, &[1, 2, 3]), None);
    says(refusal(&mut world, same_count(&[1, 4])), "3 brokers");
    assert_eq!(refusal(&mut world, same_count(&[1, 2, 4])), None);

    world.topic(OFFSETS_TOPIC, 1, 3, &[]);
    says(refusal(&mut world, request(OFFSETS_TOPIC, 0, &[1])), "at least 3");
    world.topic("spread", 1, 3, &[("min.insync.dcs", "2")]);
    says(refusal(&mut world, request("spread", 0, &[1])), "min.insync.dcs");
    world.topic("growing", 2, 1, &[]);
    let alter = wire::AlterReplicationRequest { topic: "growing".to_owned(), replicas: 2, ..Default::default() };
    world.execute(alter).expect("altered");
    says(refusal(&mut world, request("growing", 1, &[1, 2, 3])), "is changing");

    let mut old = World::formed(Feature::PartitionReplicationFactor.since() - 1);
    old.start(1, "eu/dc1/r1", 1);
    old.start(2, "eu/dc2/r1", 1);
    old.topic("t", 2, 1, &[]);
    says(reassign(&mut old, 0, &[1, 2]), "metadata.version");
}

#[test]
fn an_internal_partition_that_shrank_during_a_drain_grows_when_the_broker_is_open_again() {
    let mut world = World::of(3);
    let at = TopicPartition { partition: 1, ..world.topic(OFFSETS_TOPIC, 2, 3, &[]) };
    world.place(3, "drain");
    assert_eq!(refusal(&mut world, request(OFFSETS_TOPIC, 1, &[1, 2])), None);
    world.pass(4 * REPLICATION_CHECK_MS, &[1, 2, 3]);
    assert_eq!(world.partition(at).own_factor, Some(2));
    world.place(3, "open");
    world.pass(2 * REPLICATION_CHECK_MS, &[1, 2, 3]);
    assert_eq!(world.partition(at).adding, [b(3)]);
}
