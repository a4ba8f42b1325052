//! New topics in clusters with a survival goal, also while brokers are away.

use super::*;
use crate::decide::survival::goals::tests::*;
use crate::decide::tests::world::*;
use protocol::error::ErrorCode;
use protocol::metadata::record::{DataCentreLost, Fact, LossCause};

fn lose(world: &mut World, dc: &str, cause: LossCause) {
    let dc = dc.parse().expect("a data centre");
    world.apply(vec![Fact::DataCentreLost(DataCentreLost { dc, cause, at_ms: WALL_0 })]);
}

fn assert_writable(world: &World, name: &str) {
    let topic = topic(world, name);
    for partition in topic.partitions.iter() {
        assert!(partition.leader.is_some() && world.image.satisfies(topic, partition, &partition.isr), "{partition:?}");
    }
}

#[test]
fn a_topic_that_is_created_while_one_of_three_data_centres_is_away_has_replicas_there() {
    for (has_goal, expected) in [(true, &["abc"][..]), (false, &["aab", "abb"])] {
        let mut world = if has_goal { new_cluster(&THREE_BY_TWO) } else { World::at(&THREE_BY_TWO) };
        world.kill(&[5, 6]);
        world.topic("t", 6, 0, &[]);
        assert_eq!(layouts(&world, "t"), expected);
        assert_writable(&world, "t");
    }
}

#[test]
fn a_broker_that_is_away_gets_nothing_if_its_neighbour_spreads_the_replicas_as_well() {
    let mut world = new_cluster(&THREE_BY_TWO);
    world.kill(&[6]);
    world.topic("t", 6, 0, &[]);
    world.topic("single", 6, 1, &[]);
    assert_eq!(world.image.topics.replica_count_on(b(6)), 0);
}

#[test]
fn the_goal_decides_the_factor_and_the_spread_on_uneven_brokers() {
    let check = |brokers: &[&str], replicas, expected: &[&str], spread| {
        let mut world = new_cluster(brokers);
        world.topic("t", 12, replicas, &[]);
        assert_eq!(layouts(&world, "t"), expected, "{brokers:?}");
        assert!(topic(&world, "t").partitions.iter().all(|p| p.protection.spread == spread), "{brokers:?}");
        assert_eq!(topic(&world, "t").follows_goal, replicas == 0);
    };
    let unequal = ["eu/a/1", "eu/a/2", "eu/a/3", "eu/a/4", "eu/b/1", "eu/b/1"];
    check(&unequal, 0, &["aabb"], Goal::DataCentre);
    check(&unequal, 3, &["aab"], Goal::Rack);
    check(&unequal[..5], 0, &["aab"], Goal::Rack);
    check(&THREE_BY_TWO[..5], 0, &["abc"], Goal::DataCentre);
    check(&["eu/a/1", "eu/a/1", "eu/a/1", "eu/a/2", "eu/a/3"], 0, &["aaa"], Goal::Rack);
    check(&["eu/a/1", "eu/a/1", "eu/a/2"], 0, &["aaa"], Goal::Broker);
    check(&["eu/a/1"], 1, &["a"], Goal::Broker);
}

#[test]
fn a_default_replication_factor_that_somebody_has_set_wins() {
    let mut world = new_cluster(&TWO_BY_TWO);
    set(&mut world, "", &[("default.replication.factor", "3")]).expect("set");
    world.topic("t", 1, 0, &[]);
    assert_eq!((topic(&world, "t").replication_factor, topic(&world, "t").follows_goal), (3, false));
}

#[test]
fn while_one_of_two_data_centres_is_lost_a_new_topic_begins_degraded_or_is_refused() {
    let mut world = new_cluster(&["eu/a/1", "eu/a/2", "eu/b/1", "eu/b/2", "eu/a/3", "eu/a/4"]);
    world.kill(&[3, 4]);
    lose(&mut world, "eu/b", LossCause::Down);
    world.topic("t", 4, 0, &[]);
    assert_eq!(layouts(&world, "t"), ["aabb"]);
    assert_writable(&world, "t");
    let protections = topic(&world, "t").partitions.iter().map(|partition| partition.protection);
    assert!(protections.into_iter().all(|p| p.spread == Goal::DataCentre && p.degraded.is_some()));
    let error = world.refused(execute(create("u", 4, 0, &[("dc.loss.policy", "block")])));
    assert_eq!(error.code, ErrorCode::InvalidReplication, "{error}");
}

#[test]
fn brokers_of_a_data_centre_that_is_cut_off_are_not_in_the_first_isr() {
    let mut world = new_cluster(&TWO_BY_TWO);
    lose(&mut world, "eu/b", LossCause::CutOff);
    let created = world.execute(create("t", 4, 0, &[])).expect("created");
    assert!(created.partitions.iter().all(|p| p.satisfies && p.isr.iter().all(|id| *id <= 2)), "{created:?}");
}

#[test]
fn a_topic_that_could_not_be_written_otherwise_is_placed_on_the_active_brokers() {
    let mut world = new_cluster(&["eu/a/1", "eu/a/2", "eu/a/3", "eu/b/1", "eu/c/1"]);
    world.kill(&[4, 5]);
    world.topic("t", 3, 0, &[]);
    assert_eq!(layouts(&world, "t"), ["aaa"]);
    assert_writable(&world, "t");
}

#[test]
fn the_first_leaders_are_where_leader_locality_wants_them() {
    let mut world = new_cluster(&THREE_BY_TWO);
    let created = world.execute(create("t", 6, 0, &[("leader.locality", "eu/c")])).expect("created");
    assert!(created.partitions.iter().all(|partition| partition.leader_id >= 5), "{created:?}");
}
