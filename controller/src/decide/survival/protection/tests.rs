//! Rules that are degraded, restored, raised and lowered, and observers that keep a rule whole.

use crate::decide::tests::scene::*;
use crate::decide::tests::world::*;
use protocol::ids::TopicPartition;
use protocol::metadata::record::{Fact, PartitionChange, PartitionsChanged};
use protocol::metadata::survival::Goal;
use protocol::rpc::pb::admin::v1 as wire;
use wire::ResourceKind::ResourceTopic;

fn two_sites(configs: &[(&str, &str)]) -> (Scene, TopicPartition) {
    let mut scene = Scene::at(&TWO_BY_TWO);
    let at = scene.topic("t", &[1, 3, 2, 4], configs);
    (scene, at)
}

#[test]
fn a_replica_that_missed_records_under_a_degraded_rule_is_never_elected() {
    let (mut scene, at) = two_sites(&[SURVIVE_DC]);
    scene.behind.extend([3, 4]);
    scene.world.set_isr(at, &[1, 2]);
    assert_eq!((scene.roles(at).2, scene.is_degraded(at)), (vec![3, 4], false), "lag alone degrades nothing");
    scene.kill(&[3, 4]);
    assert_eq!((scene.roles(at).2, scene.takes_writes(at)), (vec![], true));
    scene.kill(&[1, 2]);
    scene.revive(&[3, 4]);
    scene.pass(15_000);
    assert_eq!(scene.roles(at), (None, vec![], vec![1, 2]));
}

#[test]
fn followers_that_left_into_the_elr_lead_when_the_leaders_site_dies() {
    let (mut scene, at) = two_sites(&[SURVIVE_DC]);
    scene.behind.extend([3, 4]);
    scene.world.set_isr(at, &[1, 2]);
    scene.kill(&[1, 2]);
    assert_eq!(
        scene.roles(at),
        (Some(3), vec![3], vec![1, 2, 4]),
        "nothing is committed until a second one is in sync"
    );
    scene.behind.clear();
    scene.pass(100);
    assert_eq!((scene.roles(at), scene.takes_writes(at)), ((Some(3), vec![3, 4], vec![]), true));
}

#[test]
fn rules_that_somebody_has_set_are_degraded_only_on_request() {
    let degrade = ("dc.loss.policy", "degrade");
    let cases: [(&[(&str, &str)], bool); 5] = [
        (&[SURVIVE_DC, ("dc.loss.policy", "block")], false),
        (&[("min.insync.dcs", "2")], false),
        (&[("min.insync.dcs", "2"), degrade], true),
        (&[SURVIVE_DC, ("min.insync.replicas", "3")], false),
        (&[SURVIVE_DC, ("min.insync.replicas", "3"), degrade], true),
    ];
    for (configs, goes_on) in cases {
        let (mut scene, at) = two_sites(configs);
        scene.kill(&[3, 4]);
        assert_eq!((scene.takes_writes(at), scene.is_degraded(at)), (goes_on, goes_on), "{configs:?}");
        assert_eq!(scene.roles(at).2.is_empty(), goes_on, "{configs:?}");
    }
}

#[test]
fn the_policy_auto_gives_up_a_data_centre_but_no_replica_that_was_asked_for() {
    let (mut scene, at) = two_sites(&[SURVIVE_DC, ("min.insync.replicas", "2")]);
    let strict = scene.topic("strict", &[1, 3, 2, 4], &[SURVIVE_DC, ("min.insync.replicas", "3")]);
    scene.kill(&[3, 4]);
    assert_eq!([at, strict].map(|at| scene.takes_writes(at)), [true, false]);
}

#[test]
fn no_rule_is_degraded_to_a_single_replica() {
    let mut scene = Scene::at(&THREE_SITES);
    let at = scene.topic("t", &[1, 2, 3], &[SURVIVE_DC, ("dc.loss.policy", "degrade")]);
    scene.kill(&[3]);
    assert!(scene.takes_writes(at) && !scene.is_degraded(at));
    scene.kill(&[2]);
    assert!(!scene.takes_writes(at) && !scene.is_degraded(at));
}

#[test]
fn blocking_while_degraded_restores_the_rule_at_once() {
    let (mut scene, at) = two_sites(&[SURVIVE_DC]);
    scene.kill(&[3, 4]);
    scene.set(ResourceTopic, "t", "dc.loss.policy", "block");
    assert_eq!((scene.is_degraded(at), scene.takes_writes(at), scene.roles(at).2), (false, false, vec![]));
}

#[test]
fn a_partition_whose_replicas_in_a_running_site_are_down_or_hang_goes_on() {
    let mut scene = Scene::at(&[&TWO_BY_TWO[..], &["eu/dc2/r3"]].concat());
    let (at, other) = (scene.topic("t", &[1, 3, 2, 4], &[SURVIVE_DC]), scene.topic("u", &[1, 3, 2, 5], &[SURVIVE_DC]));
    scene.kill(&[3]);
    scene.hang(4);
    scene.pass(2_500);
    assert!(scene.lost().is_empty() && scene.takes_writes(at) && scene.is_degraded(at) && !scene.is_degraded(other));
    scene.hangs.clear();
    scene.pass(300);
    assert!(!scene.is_degraded(at), "the full rule needs broker 4, so it rejoins before its hold has ended");
}

#[test]
fn a_spread_rises_only_once_the_isr_satisfies_it_and_falls_with_the_elr() {
    let (mut scene, at) = two_sites(&[]);
    scene.behind.extend([3, 4]);
    scene.world.set_isr(at, &[1, 2]);
    scene.set(ResourceTopic, "t", "survive", "dc");
    assert!(scene.takes_writes(at) && scene.world.partition(at).protection.spread < Goal::DataCentre);
    scene.world.set_isr(at, &[1, 2, 3]);
    assert_eq!(scene.world.partition(at).protection.spread, Goal::DataCentre);
    scene.world.set_isr(at, &[1, 2]);
    assert_eq!((scene.takes_writes(at), scene.roles(at).2), (false, vec![3]));
    scene.set(ResourceTopic, "t", "survive", "broker");
    assert_eq!((scene.takes_writes(at), scene.roles(at).2), (true, vec![]));
}

/// Two large sites, and broker 5 as an observer in a third.
fn observed() -> (Scene, TopicPartition) {
    let mut scene = Scene::at(&[&TWO_BY_TWO[..], &["eu/dc3/r1"]].concat());
    let at = scene.topic("t", &[1, 3, 2, 4], &[SURVIVE_DC, ("observers", "eu/dc3:1")]);
    let change = PartitionChange { observers: Some(bs(&[5])), ..PartitionChange::default() };
    scene.world.apply(vec![Fact::PartitionsChanged(PartitionsChanged { topic: at.topic, changes: vec![change] })]);
    (scene, at)
}

#[test]
fn an_observer_keeps_the_full_rule_while_a_site_is_lost_and_is_demoted_afterwards() {
    let (mut scene, at) = observed();
    scene.kill(&[3, 4]);
    assert_eq!((scene.world.partition(at).promoted.clone(), scene.is_degraded(at)), (bs(&[5]), false));
    scene.pass(3_000);
    assert_eq!((scene.roles(at), scene.is_degraded(at)), ((Some(1), vec![1, 2, 5], vec![]), false));
    scene.kill(&[1, 2]);
    assert_eq!(scene.roles(at).0, Some(5), "it has every committed record");
    scene.revive(&[1, 2, 3, 4]);
    scene.pass(300);
    assert_eq!((scene.roles(at), scene.world.partition(at).promoted.len()), ((Some(1), vec![1, 2, 3, 4], vec![]), 0));
}

#[test]
fn an_observer_that_does_not_join_quickly_is_not_waited_for() {
    let (mut scene, at) = observed();
    scene.behind.insert(5);
    scene.kill(&[3, 4]);
    scene.pass(1_100);
    assert!(scene.is_degraded(at) && scene.takes_writes(at));
    scene.behind.clear();
    scene.pass(100);
    assert_eq!((scene.roles(at).1, scene.is_degraded(at)), (vec![1, 2, 5], false));
}

#[test]
fn a_lone_replica_goes_on_if_it_needs_both_an_observer_and_a_degraded_rule() {
    for (observer, area, min_replicas) in [(2, "eu/dc1:1", "2"), (5, "eu/dc3:1", "3")] {
        let mut scene = Scene::at(&[&TWO_BY_TWO[..], &["eu/dc3/r1"]].concat());
        let configs = [("min.insync.replicas", min_replicas), ("min.insync.dcs", "2"), ("dc.loss.policy", "degrade")];
        let at = scene.topic("t", &[1, 3, 4], &[&configs[..], &[("observers", area)]].concat());
        let change = PartitionChange { observers: Some(bs(&[observer])), ..PartitionChange::default() };
        scene.world.apply(vec![Fact::PartitionsChanged(PartitionsChanged { topic: at.topic, changes: vec![change] })]);
        scene.kill(&[3, 4]);
        scene.pass(1_100);
        assert_eq!((scene.roles(at).1, scene.is_degraded(at), scene.takes_writes(at)), (vec![1, observer], true, true));
    }
}

#[test]
fn an_observer_that_stands_in_for_a_replica_does_not_raise_the_degraded_rule() {
    for losses in [[&[1][..], &[3, 4]], [&[3, 4], &[1]]] {
        let mut scene = Scene::at(&[&TWO_BY_TWO[..], &["eu/dc1/r3"]].concat());
        let configs = [("min.insync.replicas", "3"), ("dc.loss.policy", "degrade"), ("observers", "eu/dc1:1")];
        let at = scene.topic("t", &[2, 3, 1], &configs);
        let change = PartitionChange { observers: Some(bs(&[5])), ..PartitionChange::default() };
        scene.world.apply(vec![Fact::PartitionsChanged(PartitionsChanged { topic: at.topic, changes: vec![change] })]);
        for lost in losses {
            scene.kill(lost);
            scene.pass(1_100);
        }
        assert_eq!((scene.roles(at).1, scene.takes_writes(at)), (vec![2, 5], true), "{losses:?}");
    }
}

#[test]
fn a_move_to_an_observer_makes_it_a_replica() {
    let (mut scene, at) = observed();
    let moves = vec![wire::Move { topic: "t".to_owned(), to: vec![1, 3, 2, 5], ..Default::default() }];
    let results = scene.world.execute(wire::ReassignRequest { moves, ..Default::default() }).expect("decided").results;
    assert_eq!(results[0].error, None);
    scene.pass(300);
    assert_eq!((scene.world.partition(at).replicas.clone(), scene.takes_writes(at)), (bs(&[1, 3, 2, 5]), true));
}
