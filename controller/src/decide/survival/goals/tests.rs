//! Goals from the operator's side: which settings are refused, how topics grow, and what drains and moves may give up.

use super::*;
use crate::decide::replicas::drain;
use crate::decide::tests::world::*;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::TopicPartition;
use protocol::metadata::features::Feature;
use protocol::metadata::names::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use protocol::metadata::record::MetadataVersionFinalized;
use protocol::metadata::topics::Partition;
use protocol::rpc::pb::admin::v1 as wire;
use protocol::rpc::pb::admin::v1::ResourceKind::{ResourceCluster, ResourceTopic};

pub(in crate::decide) const TWO_BY_TWO: [&str; 4] = ["eu/a/1", "eu/a/2", "eu/b/1", "eu/b/2"];
pub(in crate::decide) const THREE_BY_TWO: [&str; 6] = ["eu/a/1", "eu/a/2", "eu/b/1", "eu/b/2", "eu/c/1", "eu/c/2"];

/// A cluster with the settings of a new one.
pub(in crate::decide) fn new_cluster(localities: &[&str]) -> World {
    let mut world = World::at(localities);
    world.apply(settings_of_new_cluster().to_vec());
    world
}

/// Sets configs of a topic, or of the cluster if `topic` is empty.
pub(in crate::decide) fn set(world: &mut World, topic: &str, values: &[(&str, &str)]) -> Result<(), ApiError> {
    let kind = if topic.is_empty() { ResourceCluster } else { ResourceTopic };
    world.execute(configs(kind, topic, values, &[])).map(drop)
}

pub(in crate::decide) fn topic<'w>(world: &'w World, name: &str) -> &'w Topic {
    world.image.topics.by_name(name).expect("live")
}

/// Lets some seconds pass, in which new replicas on active brokers catch up.
pub(in crate::decide) fn settle(world: &mut World) {
    let alive: Vec<u32> = world.image.brokers.iter().filter(|b| b.is_active()).map(|b| b.id.0).collect();
    for _ in 0..16 {
        world.pass(500, &alive);
        for at in world.image.topics.moving().collect::<Vec<_>>() {
            let state = world.partition(at);
            let isr: Vec<u32> = state.replicas.iter().map(|b| b.0).filter(|id| alive.contains(id)).collect();
            if isr.len() > state.isr.len() {
                let leader = state.leader.expect("led").0;
                assert_eq!(world.alter(leader, world.proposal(at, &isr)).error, None);
            }
        }
    }
}

/// The data centres of each partition's replicas, such as `aabb`, without repetitions.
pub(in crate::decide) fn layouts(world: &World, name: &str) -> Vec<String> {
    let layout = |partition: &Partition| {
        let mut dcs: Vec<_> = world.image.localities(&partition.replicas).iter().map(|at| at.dc.as_str()).collect();
        dcs.sort_unstable();
        dcs.concat()
    };
    topic(world, name).partitions.iter().map(layout).collect::<BTreeSet<_>>().into_iter().collect()
}

pub(in crate::decide) fn move_to(world: &mut World, to: &[u32], request: wire::ReassignRequest) -> wire::MoveResult {
    let moves = vec![wire::Move { topic: "t".to_owned(), to: to.to_vec(), ..Default::default() }];
    world.execute(wire::ReassignRequest { moves, ..request }).expect("decided").results.remove(0)
}

pub(in crate::decide) fn topic_on(world: &mut World, replicas: &[u32]) -> TopicPartition {
    let assignments = vec![wire::Assignment { replicas: replicas.to_vec() }];
    world.execute(wire::CreateTopicRequest { assignments, ..create("t", 0, 0, &[]) }).expect("created");
    TopicPartition { topic: topic(world, "t").id, partition: 0 }
}

fn survives(world: &World, name: &str) -> Option<Goal> {
    let topic = topic(world, name);
    topic.partitions.iter().map(|partition| survived(&world.image, topic, partition)).min().flatten()
}

#[test]
fn what_a_partition_survives_depends_on_its_rule_as_well_as_on_its_replicas() {
    let mut world = World::at(&TWO_BY_TWO);
    for (name, replicas, configs, expected) in [
        ("both copies may be in one data centre", 4, &[][..], Some(Goal::Rack)),
        ("writes wait for the lost one", 4, &[("min.insync.dcs", "2")], Some(Goal::Rack)),
        ("degrades", 4, &[("min.insync.dcs", "2"), ("dc.loss.policy", "degrade")], Some(Goal::DataCentre)),
        ("has the goal", 4, &[("survive", "dc")], Some(Goal::DataCentre)),
        ("the setting wins", 4, &[("survive", "dc"), ("min.insync.dcs", "1")], Some(Goal::Rack)),
        ("one replica is alone", 3, &[("min.insync.dcs", "2")], None),
        ("one copy is enough", 4, &[("survive", "dc"), ("min.insync.replicas", "1")], None),
        ("two are too few", 4, &[("survive", "dc"), ("min.insync.replicas", "3")], Some(Goal::Rack)),
        ("none may be missing", 4, &[("survive", "dc"), ("min.insync.replicas", "4")], None),
    ] {
        let name = name.replace(' ', "-");
        world.topic(&name, 4, replicas, configs);
        assert_eq!(survives(&world, &name), expected, "{name}");
    }
}

#[test]
fn a_goal_that_cannot_be_met_is_refused_with_what_is_missing() {
    let mut world = new_cluster(&["eu/a/1", "eu/a/1", "eu/a/1", "eu/b/1"]);
    let refusal = |world: &mut World, topic, goal| {
        let error = set(world, topic, &[("survive", goal)]).expect_err("refused");
        assert_names(&error, ErrorCode::InvalidConfig, "survive", goal);
        error.message
    };
    assert!(refusal(&mut world, "", "dc").ends_with("found 3 brokers in eu/a and 1 broker in eu/b"));
    assert!(refusal(&mut world, "", "rack").ends_with("brokers in 3 racks; found 2 racks"));
    world.refused(execute(create("t", 1, 0, &[("survive", "dc")])));
    world.start(5, "eu/b/1", 1);
    set(&mut world, "", &[("survive", "dc")]).expect("two brokers in each");
    world.topic("t", 1, 3, &[]);
    assert!(refusal(&mut world, "t", "dc").contains("`seawall topic alter t --replicas 4`"));
    assert!(world.refused(execute(create("u", 1, 3, &[("survive", "dc")]))).message.ends_with("create it with 4"));
    let assignments = vec![wire::Assignment { replicas: vec![1, 2, 3, 4] }];
    let chosen = wire::CreateTopicRequest { assignments, ..create("u", 0, 0, &[("survive", "dc")]) };
    assert!(world.refused(execute(chosen)).message.ends_with("among the replicas of partition 0"));
}

#[test]
fn topics_that_follow_the_goal_grow_with_it_and_others_keep_their_factor() {
    let mut world = new_cluster(&["eu/a/1", "eu/a/2", "eu/b/1"]);
    for (name, replicas) in [("open", 0), ("fixed", 3), ("altered", 0), (OFFSETS_TOPIC, 3), (AUDIT_TOPIC, 0)] {
        world.topic(name, 3, replicas, &[]);
    }
    let alter = wire::AlterReplicationRequest { topic: "altered".to_owned(), replicas: 3, ..Default::default() };
    world.execute(alter).expect("altered");
    set(&mut world, "", &[("balance.paused", "true")]).expect("set");
    world.start(4, "eu/b/2", 1);
    settle(&mut world);
    let factors = |world: &World| {
        ["open", "fixed", "altered", OFFSETS_TOPIC, AUDIT_TOPIC].map(|name| topic(world, name).replication_factor)
    };
    assert_eq!(factors(&world), [3, 3, 3, 4, 4], "only the cluster's own topics grow during a pause");
    set(&mut world, "", &[("balance.paused", "false")]).expect("set");
    settle(&mut world);
    assert_eq!(factors(&world), [4, 3, 3, 4, 4]);
    assert_eq!([layouts(&world, "open"), layouts(&world, OFFSETS_TOPIC)], [["aabb"], ["aabb"]]);
}

#[test]
fn internal_topics_get_the_default_replication_factor_if_that_is_larger() {
    let mut world = World::at(&TWO_BY_TWO);
    world.topic(OFFSETS_TOPIC, 4, 3, &[]);
    set(&mut world, "", &[("default.replication.factor", "4"), ("min.insync.dcs", "2")]).expect("set");
    world.topic(TRANSACTIONS_TOPIC, 4, 3, &[]);
    assert_eq!(layouts(&world, TRANSACTIONS_TOPIC), ["aabb"]);
    settle(&mut world);
    assert_eq!(layouts(&world, OFFSETS_TOPIC), ["aabb"]);
}

#[test]
fn an_upgraded_cluster_stays_as_it_is_until_a_goal_is_set() {
    let mut world = World::formed(Feature::SurvivalGoals.since() - 1);
    (1..).zip(TWO_BY_TWO).for_each(|(id, locality)| world.start(id, locality, 1));
    set(&mut world, "", &[("default.replication.factor", "4")]).expect("set");
    world.topic(OFFSETS_TOPIC, 4, 3, &[]);
    topic_on(&mut world, &[1, 2, 3]);
    let version = Feature::SurvivalGoals.since();
    world.apply(vec![Fact::MetadataVersionFinalized(MetadataVersionFinalized { version })]);
    let before = world.image.topics.clone();
    settle(&mut world);
    assert_eq!(world.image.topics, before);
    set(&mut world, "", &[("survive", "dc")]).expect("set");
    settle(&mut world);
    assert_eq!([layouts(&world, OFFSETS_TOPIC), layouts(&world, "t")], [["aabb"], ["aab"]]);
}

#[test]
fn a_lost_data_centre_is_drained_into_its_replacement() {
    for policy in ["degrade", "block"] {
        let mut world = new_cluster(&TWO_BY_TWO);
        world.topic("t", 4, 0, &[("dc.loss.policy", policy)]);
        world.kill(&[1, 2]);
        world.start(5, "eu/c/1", 1);
        world.start(6, "eu/c/2", 1);
        [1, 2].into_iter().for_each(|id| world.place(id, "drain"));
        settle(&mut world);
        assert_eq!(layouts(&world, "t"), ["bbcc"], "{policy}");
        assert!(topic(&world, "t").partitions.iter().all(|p| p.protection.spread == Goal::DataCentre));
    }
}

#[test]
fn a_drain_does_not_lower_what_a_partition_survives() {
    let mut world = new_cluster(&["eu/a/1", "eu/a/2", "eu/b/1", "eu/b/2", "eu/a/3"]);
    let at = topic_on(&mut world, &[1, 2, 3, 4]);
    world.place(4, "drain");
    settle(&mut world);
    let state = world.partition(at);
    assert_eq!((&state.replicas, state.protection.spread), (&bs(&[1, 2, 3, 4]), Goal::DataCentre));
    let why = drain::describe(&world.image).remove(0).blocked.remove(0).why;
    assert!(why.ends_with("would no longer survive the loss of a data centre"), "{why}");
    set(&mut world, "t", &[("survive", "rack")]).expect("set");
    settle(&mut world);
    assert_eq!(layouts(&world, "t"), ["aaab"]);
}

#[test]
fn topics_that_follow_the_goal_leave_the_third_data_centre_with_four_replicas() {
    let mut world = new_cluster(&THREE_BY_TWO[..5]);
    world.topic("open", 4, 0, &[]);
    world.topic("fixed", 4, 3, &[]);
    world.place(5, "drain");
    settle(&mut world);
    assert_eq!([layouts(&world, "open"), layouts(&world, "fixed")], [["aabb"], ["abc"]]);
}

#[test]
fn a_move_gives_up_a_goal_only_if_told_to_and_then_lowers_the_rule_so_that_it_can_end() {
    let mut world = new_cluster(&["eu/a/1", "eu/a/2", "eu/b/1", "eu/b/2", "eu/a/3", "eu/a/4"]);
    let at = topic_on(&mut world, &[1, 2, 3, 4]);
    set(&mut world, "", &[("survive", "dc")]).expect("set");
    let refused = move_to(&mut world, &[1, 2, 3, 5], Default::default());
    assert_eq!(code(&refused.error), Some(ErrorCode::RefusedBySafetyRule), "{refused:?}");
    let forced = move_to(&mut world, &[1, 2, 6, 5], wire::ReassignRequest { fewer_dcs: true, ..Default::default() });
    assert_eq!(forced.error, None);
    settle(&mut world);
    let state = world.partition(at);
    assert_eq!((&state.replicas, state.protection.spread), (&bs(&[1, 2, 6, 5]), Goal::Rack));
}

#[test]
fn replicas_that_were_chosen_by_hand_are_pinned_until_somebody_unpins_them() {
    let mut world = new_cluster(&THREE_BY_TWO);
    let at = topic_on(&mut world, &[1, 3, 5]);
    assert!(world.partition(at).is_pinned);
    for (to, unpin, is_pinned) in [(&[][..], true, false), (&[1, 3, 5], false, true), (&[2, 3, 5], true, false)] {
        assert_eq!(move_to(&mut world, to, wire::ReassignRequest { unpin, ..Default::default() }).error, None);
        assert_eq!(world.partition(at).is_pinned, is_pinned, "{to:?}");
    }
}
