//! Each rule for leader, ISR and ELR.

use super::*;
use crate::decide::lookup::live;
use crate::decide::tests::world::{World, b, bs};
use protocol::ids::TopicPartition;
use protocol::metadata::record::{BrokerRef, Fact};

fn fence(world: &mut World, id: u32) {
    let at = BrokerRef { broker: b(id), epoch: world.epoch(id) };
    world.apply(vec![Fact::BrokerFenced(at)]);
}

fn elect(world: &World, at: TopicPartition, unproved: Option<BrokerId>) -> Option<Partition> {
    let (topic, old) = live(&world.image, at).expect("live");
    let change = Electorate::new(&world.image, topic).elect(at.partition, old, unproved)?;
    Some(protocol::metadata::topics::changed(old, &change))
}

/// A partition with three replicas, of which broker 1 is preferred and two must be in sync.
fn world() -> (World, TopicPartition) {
    world_needing("2")
}

fn world_needing(min: &str) -> (World, TopicPartition) {
    let mut world = World::of(3);
    for name in ["a", "b", "c", "d", "e", "f", "g", "h"] {
        let at = world.topic(name, 1, 3, &[("min.insync.replicas", min)]);
        if world.partition(at).replicas[0] == b(1) {
            return (world, at);
        }
    }
    panic!("no seed prefers broker 1");
}

#[test]
fn a_correct_state_is_left_alone() {
    let (world, at) = world();
    assert_eq!(elect(&world, at, None), None);
}

#[test]
fn the_next_replica_in_preference_order_replaces_a_fenced_leader() {
    let (mut world, at) = world();
    let next = world.partition(at).replicas[1];
    fence(&mut world, 1);
    let new = elect(&world, at, None).expect("a change");
    assert_eq!((new.leader, new.leader_epoch.0), (Some(next), 1));
    assert!(new.isr == bs(&[2, 3]) || new.isr == bs(&[3, 2]));
    assert!(new.elr.is_empty(), "two of two are enough: {:?}", new.elr);
}

#[test]
fn a_valid_leader_stays_although_it_is_not_preferred() {
    let (mut world, at) = world();
    world.set_isr(at, &[1, 2, 3]);
    fence(&mut world, 3);
    let new = elect(&world, at, None).expect("a change");
    assert_eq!((new.leader, new.leader_epoch.0), (Some(b(1)), 0));
}

#[test]
fn a_replica_that_leaves_an_isr_below_the_rule_joins_the_elr() {
    let (mut world, at) = world();
    world.set_isr(at, &[1, 2]);
    fence(&mut world, 2);
    let new = elect(&world, at, None).expect("a change");
    assert_eq!((new.leader, new.isr, new.elr), (Some(b(1)), bs(&[1]), bs(&[2])));
}

#[test]
fn the_last_isr_member_moves_to_the_elr() {
    let (mut world, at) = world_needing("1");
    world.set_isr(at, &[1]);
    fence(&mut world, 1);
    let new = elect(&world, at, None).expect("a change");
    assert_eq!((new.leader, new.isr.clone(), new.elr.clone()), (None, vec![], bs(&[1])), "{new:?}");
    assert_eq!(new.leader_epoch.0, 1, "the loss of a leader raises the epoch, too");
}

#[test]
fn an_active_elr_member_leads_alone_once_the_isr_is_empty() {
    let (mut world, at) = world();
    world.set_isr(at, &[1, 2]);
    world.set_isr(at, &[1]);
    assert_eq!(world.roles(at), (Some(1), vec![1], vec![2]));
    fence(&mut world, 1);
    let new = elect(&world, at, None).expect("a change");
    assert_eq!((new.leader, new.isr, new.elr), (Some(b(2)), bs(&[2]), bs(&[1])));
}

#[test]
fn nobody_outside_isr_and_elr_is_elected() {
    let (mut world, at) = world();
    world.set_isr(at, &[1, 2]);
    fence(&mut world, 1);
    fence(&mut world, 2);
    let new = elect(&world, at, None).expect("a change");
    assert_eq!((new.leader, new.isr), (None, vec![]));
    assert!(new.elr == bs(&[1, 2]) || new.elr == bs(&[2, 1]), "{:?}", new.elr);
}

#[test]
fn an_unproved_replica_leaves_isr_and_elr() {
    let (mut world, at) = world_needing("1");
    world.set_isr(at, &[1]);
    let new = elect(&world, at, Some(b(1))).expect("a change");
    assert_eq!((new.leader, new.isr, new.elr), (None, vec![], vec![]));
}

#[test]
fn a_registration_that_can_prove_nothing_is_never_eligible() {
    let (mut world, at) = world_needing("1");
    world.set_isr(at, &[1]);
    world.kill(&[1]);
    assert_eq!(world.roles(at), (None, vec![], vec![1]));
    let mut command = world.registration(1, 2);
    command.previous_epoch = None;
    world.run(crate::decide::command::Command::Register(Box::new(command))).expect("registered");
    assert_eq!(world.roles(at), (None, vec![], vec![]));
}

#[test]
fn a_requested_leader_must_be_an_active_isr_member() {
    let (mut world, at) = world();
    world.set_isr(at, &[1, 2]);
    fence(&mut world, 2);
    let (topic, old) = live(&world.image, at).expect("live");
    let electorate = Electorate::new(&world.image, topic);
    for id in [1, 2, 3] {
        assert_eq!(electorate.prefer(0, old, b(id)), None, "broker {id}");
    }
}

#[test]
fn avoided_brokers_lead_only_if_no_other_can() {
    let (mut world, at) = world();
    let standing = Standing { lagging: [b(1)].into(), ..Standing::default() };
    let (topic, old) = live(&world.image, at).expect("live");
    let change = Electorate::new(&world.image, topic).knowing(&standing).elect(0, old, None).expect("moved");
    assert!(matches!(change.leader, LeaderChange::Broker(l) if l != b(1)) && change.isr.is_none());
    world.set_isr(at, &[1]);
    let (topic, old) = live(&world.image, at).expect("live");
    assert_eq!(Electorate::new(&world.image, topic).knowing(&standing).elect(0, old, None), None);
}

#[test]
fn a_move_does_not_give_up_a_working_replica_for_one_that_is_cut_off() {
    let (world, at) = world();
    let (topic, old) = live(&world.image, at).expect("live");
    let all = bs(&[1, 2, 3]);
    let old = Partition { replicas: all.clone(), isr: all, adding: bs(&[2]), removing: bs(&[3]), ..old.clone() };
    let ends = |blocked: &[u32]| {
        let unwell = blocked.iter().map(|id| (b(*id), Fitness::Blocked)).collect();
        let standing = Standing { unwell, ..Standing::default() };
        Electorate::new(&world.image, topic).knowing(&standing).finish_move(0, &old).is_some()
    };
    assert!(ends(&[]) && ends(&[3]));
    assert!(!ends(&[1]) && !ends(&[2]));
    assert!(ends(&[2, 3]), "the replica that leaves is of no help");
}

#[test]
fn an_observer_is_not_demoted_for_a_replica_that_has_stopped() {
    let (world, at) = world();
    let (topic, old) = live(&world.image, at).expect("live");
    let (replicas, isr) = (bs(&[1, 2]), bs(&[1, 2, 3]));
    let old = Partition { replicas, isr, observers: bs(&[3]), promoted: bs(&[3]), ..old.clone() };
    let is_demoted = |standing: &Standing| {
        Electorate::new(&world.image, topic).knowing(standing).leader_after_demotion(&old, &old.isr, b(1)).is_some()
    };
    let mut standing = Standing::default();
    assert!(is_demoted(&standing));
    standing.triage.stopped.insert(b(2), Fitness::Blocked);
    assert!(!is_demoted(&standing));
}

#[test]
fn the_elr_depends_on_data_centres_too() {
    let mut world = World::at(&["eu/a/1", "eu/a/2", "eu/b/1"]);
    let at = world.topic("dcs", 1, 3, &[("min.insync.replicas", "2"), ("min.insync.dcs", "2")]);
    fence(&mut world, 3);
    let new = elect(&world, at, None).expect("a change");
    assert_eq!(new.isr.len(), 2, "two members, one data centre");
    assert_eq!(new.elr, bs(&[3]));
}

#[test]
fn an_unclean_leader_is_the_whole_isr() {
    let change = Electorate::unclean(0, b(3));
    assert_eq!((change.isr, change.elr), (Some(bs(&[3])), Some(vec![])));
    assert_eq!(change.recovery, Some(RecoveryState::Recovering));
}
