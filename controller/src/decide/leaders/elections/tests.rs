//! Elections of leaders that hold every committed record.

use super::*;
use crate::decide::command::Command;
use crate::decide::limits::PREFERRED_HOLD_MS;
use crate::decide::tests::world::{World, assert_names, b, changed_partitions, code, election, execute};
use protocol::metadata::record::PartitionChange;

#[test]
fn leadership_returns_to_the_preferred_replica_on_request() {
    let mut world = World::of(3);
    let at = world.topic("t", 1, 3, &[]);
    let first = world.partition(at).replicas[0].0;
    let second = world.partition(at).replicas[1].0;
    let result = world.elect(election("t"));
    assert_eq!(code(&result.error), Some(ErrorCode::ElectionNotNeeded));
    world.kill(&[first]);
    world.unfence(first);
    assert_eq!(world.partition(at).leader, Some(b(second)));
    let result = world.elect(election("t"));
    assert_eq!(code(&result.error), Some(ErrorCode::EligibleLeadersNotAvailable), "it is not in the ISR yet");
    world.set_isr(at, &[1, 2, 3]);
    let dry = wire::ElectLeadersRequest { dry_run: true, ..election("t") };
    let before = world.image.clone();
    assert_eq!(code(&world.elect(dry).error), None);
    assert_eq!(world.image, before);
    let epoch = world.partition(at).leader_epoch;
    let result = world.elect(election("t"));
    assert_eq!((result.leader_id, result.leader_epoch), (first, epoch.0 + 1));
}

#[test]
fn an_election_for_the_whole_cluster_changes_only_partitions_that_need_it() {
    let mut world = World::of(3);
    let at = world.topic("t", 6, 3, &[]);
    world.kill(&[2]);
    world.unfence(2);
    let moved = (0..6).map(|partition| TopicPartition { partition, ..at }).collect::<Vec<_>>();
    moved.iter().for_each(|at| world.set_isr(*at, &[1, 2, 3]));
    let wanted = moved.iter().filter(|at| world.partition(**at).replicas[0] == b(2)).count();
    assert!(wanted > 0);
    let results = world.execute(wire::ElectLeadersRequest::default()).expect("decided").results;
    assert_eq!(results.len(), wanted);
    assert!(results.iter().all(|r| r.error.is_none() && r.leader_id == 2));
}

#[test]
fn unknown_topics_and_partitions_are_refused() {
    let mut world = World::of(1);
    world.topic("t", 1, 1, &[]);
    assert_names(&world.refused(execute(election("nope"))), ErrorCode::UnknownTopic, "topic", "nope");
    let request = wire::ElectLeadersRequest { partition: 3, ..election("t") };
    assert_names(&world.refused(execute(request)), ErrorCode::UnknownPartition, "partition", "3");
}

#[test]
fn leadership_returns_once_the_broker_has_been_active_for_a_while() {
    let mut world = World::of(3);
    let at = world.topic("t", 1, 3, &[]);
    let first = world.partition(at).replicas[0].0;
    world.kill(&[first]);
    world.unfence(first);
    let back = world.mono;
    world.set_isr(at, &[1, 2, 3]);
    while world.mono + 100 < back + PREFERRED_HOLD_MS {
        world.pass(100, &[1, 2, 3]);
        assert_ne!(world.partition(at).leader, Some(b(first)), "{} ms after it came back", world.mono - back);
    }
    world.pass(PREFERRED_CHECK_MS + 200, &[1, 2, 3]);
    assert_eq!(world.partition(at).leader, Some(b(first)));
}

#[test]
fn leadership_does_not_return_to_a_replica_outside_the_isr() {
    let mut world = World::of(3);
    let at = world.topic("t", 1, 3, &[]);
    let first = world.partition(at).replicas[0].0;
    world.kill(&[first]);
    world.unfence(first);
    world.pass(PREFERRED_HOLD_MS + 2 * PREFERRED_CHECK_MS, &[1, 2, 3]);
    assert_ne!(world.partition(at).leader, Some(b(first)));
}

#[test]
fn leadership_returns_for_a_limited_number_of_partitions_at_a_time() {
    let mut world = World::of(2);
    let at = world.topic("t", 1_000, 2, &[]);
    world.kill(&[1]);
    world.unfence(1);
    for partition in 0..1_000 {
        world.set_isr(TopicPartition { partition, ..at }, &[1, 2]);
    }
    let mut most = 0;
    for _ in 0..600 {
        world.listen(100, &[1, 2]);
        most = most.max(changed_partitions(&world.batch(&[Command::Tick]).facts));
    }
    assert_eq!(most, PREFERRED_MOVES_MAX);
    let topic = world.image.topics.get(at.topic).expect("live");
    assert!(topic.partitions.iter().all(|p| p.leader == p.replicas.first().copied()), "and all of them in the end");
}

#[test]
fn an_elr_member_that_comes_back_is_elected() {
    let mut world = World::of(3);
    let at = world.topic("t", 1, 3, &[("min.insync.replicas", "2")]);
    let all: Vec<u32> = world.partition(at).replicas.iter().map(|b| b.0).collect();
    world.kill(&all);
    let elr = world.roles(at).2;
    assert_eq!(world.roles(at), (None, vec![], elr.clone()));
    world.restart(elr[0], 2);
    world.prove(elr[0], &[at]);
    world.unfence(elr[0]);
    elr[..2].iter().for_each(|id| world.report_end(at, *id, 10));
    assert_eq!((world.roles(at).0, world.roles(at).1), (Some(elr[0]), vec![elr[0]]));
}

#[test]
fn a_third_of_the_leaderships_of_a_large_cluster_return_in_three_minutes() {
    let mut world = World::of(2);
    world.pass(PREFERRED_HOLD_MS, &[1, 2]);
    let topics = ["a", "b", "c"].map(|name| world.topic(name, 9_000, 2, &[]));
    let every_third = |first: &TopicPartition| {
        let first = *first;
        (0..9_000).step_by(3).map(move |partition| TopicPartition { partition, ..first })
    };
    let reversed = topics.iter().flat_map(every_third).map(|at| {
        let replicas = Some(world.partition(at).replicas.iter().rev().copied().collect());
        (at, PartitionChange { partition: at.partition, replicas, ..PartitionChange::default() })
    });
    let mut draft = Draft::new(world.image.clone());
    push_changes(&mut draft, reversed.collect());
    world.apply(draft.into_facts());
    world.pass(180_000, &[1, 2]);
    let mut partitions = world.image.topics.iter().flat_map(|topic| topic.partitions.iter());
    assert!(partitions.all(|p| p.leader == p.replicas.first().copied()));
}
