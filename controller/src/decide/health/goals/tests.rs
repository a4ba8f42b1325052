//! What health says about topics that fall short of their goal.

use super::*;
use crate::decide::survival::goals::tests::*;
use crate::decide::tests::world::*;

fn only(world: &World) -> Finding {
    let mut found = findings(&world.image);
    assert_eq!(found.len(), 1, "{found:?}");
    found.remove(0)
}

#[test]
fn a_topic_from_before_the_third_data_centre_is_named_with_what_repairs_it() {
    let mut world = new_cluster(&["eu/a/1", "eu/a/2", "eu/b/1"]);
    world.topic("orders", 3, 0, &[]);
    assert_eq!(findings(&world.image), []);
    world.start(4, "eu/c/1", 1);
    let found = only(&world);
    assert_eq!(
        (found.kind, found.what.as_str()),
        (Kind::GoalNotMet, "would not survive the loss of a data centre: orders")
    );
    assert!(found.next.starts_with("the balancer is repairing"), "{found:?}");
    set(&mut world, "", &[("balance.paused", "true")]).expect("set");
    assert!(only(&world).next.contains("balance resume"));
    set(&mut world, "", &[("balance.mode", "off")]).expect("set");
    assert!(only(&world).next.contains("balance.mode=repair"));
    world.kill(&[4]);
    assert!(only(&world).next.starts_with("start or open those brokers"));
}

#[test]
fn a_topic_that_has_to_grow_is_said_to_have_new_replicas_only_once_it_has_them() {
    let mut world = new_cluster(&["eu/a/1", "eu/a/2", "eu/b/1"]);
    world.topic("orders", 1, 0, &[]);
    set(&mut world, "", &[("balance.paused", "true")]).expect("set");
    world.start(4, "eu/b/2", 1);
    world.kill(&[4]);
    set(&mut world, "", &[("balance.paused", "false")]).expect("set");
    settle(&mut world);
    assert_eq!(world.image.topics.moving_count(), 0);
    assert_eq!(only(&world).why, "they need more replicas, and brokers that could take them are down or closed");
    world.start(5, "eu/b/3", 1);
    assert_eq!(only(&world).why, "they need more replicas, which have not been added yet");
    world.pass(1_000, &[1, 2, 3, 5]);
    assert_eq!(only(&world).why, "their new replicas are not in sync yet");
}

#[test]
fn a_small_factor_is_a_note_under_auto_and_a_weakness_under_a_goal_that_was_set() {
    let mut world = new_cluster(&TWO_BY_TWO);
    world.topic("t", 1, 3, &[]);
    let found = only(&world);
    assert!(
        found.kind == Kind::GoalOverridden && found.next.contains("`seawall topic alter t --replicas 4`"),
        "{found:?}"
    );
    set(&mut world, "", &[("survive", "dc")]).expect("set");
    assert_eq!(only(&world).kind, Kind::GoalNotMet);
    set(&mut world, "t", &[("survive", "none")]).expect("set");
    assert_eq!(findings(&world.image), []);
}

#[test]
fn explicit_choices_are_notes_that_say_how_to_undo_them() {
    let mut world = new_cluster(&THREE_BY_TWO);
    topic_on(&mut world, &[1, 2, 3]);
    let found = only(&world);
    assert!(found.kind == Kind::GoalOverridden && found.next.contains("--unpin"), "{found:?}");
    let mut world = new_cluster(&TWO_BY_TWO);
    world.topic("t", 1, 0, &[("min.insync.dcs", "2")]);
    let found = only(&world);
    assert!(found.kind == Kind::GoalOverridden && found.next.contains("dc.loss.policy=degrade"), "{found:?}");
}

#[test]
fn a_cluster_without_a_goal_is_told_what_it_does_not_survive_and_the_list_is_limited() {
    let mut world = World::at(&TWO_BY_TWO);
    for number in 0..HEALTH_TOPICS_NAMED_MAX + 2 {
        world.topic(&format!("t{number}"), 1, 0, &[]);
    }
    let found = only(&world);
    assert!(found.kind == Kind::NoGoal && found.what.ends_with(" and 2 more"), "{found:?}");
}

#[test]
fn small_clusters_and_those_that_survive_all_that_they_could_hear_nothing() {
    for (mut world, replicas) in [(new_cluster(&["eu/a/1"]), 1), (World::of(2), 2), (World::of(3), 0)] {
        world.topic("t", 3, replicas, &[]);
        assert_eq!(findings(&world.image), []);
    }
}

#[test]
fn a_move_falls_short_once_a_newcomer_and_its_neighbour_can_commit_alone() {
    let mut world = new_cluster(&THREE_BY_TWO);
    let at = topic_on(&mut world, &[1, 3, 5]);
    let topic = world.image.topics.get(at.topic).expect("created");
    let (replicas, adding, removing) = (bs(&[2, 3, 4, 1, 5]), bs(&[2, 4]), bs(&[1, 5]));
    let mut moving = Partition { replicas, adding, removing, ..Partition::default() };
    for (spread, isr, survived) in [
        (Goal::Rack, &[1, 3, 5][..], Goal::DataCentre),
        (Goal::Rack, &[1, 2, 3, 5], Goal::Rack),
        (Goal::DataCentre, &[1, 2, 3, 5], Goal::DataCentre),
    ] {
        (moving.protection.spread, moving.isr) = (spread, bs(isr));
        assert_eq!(goals::survived(&world.image, topic, &moving), Some(survived), "{moving:?}");
    }
}
