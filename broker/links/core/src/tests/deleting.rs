//! For how long a mirror keeps a topic that its owner has deleted. Its own `delete.grace.ms` is over from the start.

use protocol::metadata::configs::FOLLOW_KAFKA_DELETIONS;
use protocol::metadata::links::{Link, Terms};
use protocol::metadata::record::{ConfigResource, Fact, TopicDiscarded, TopicLinked};
use protocol::rpc::convert::{topic_id, topic_id_bytes};
use protocol::rpc::pb::cuts::v1::DeletedTopic;
use protocol::rpc::pb::links::v1::GroupsOfDeletedTopics;
use protocol::rpc::pb::links::v1::SwitchKind::{Failover, Resync, Switchover};

use super::recovery::recover;
use super::world::{World, orders, terms};
use crate::catalog::testing::{id, patterns};
use crate::limits::{DELETED_TOPICS_BYTES_MAX, DELETED_TOPICS_MAX};

fn deleted() -> World {
    deleted_in(World::linked(&terms()))
}

fn deleted_in(mut world: World) -> World {
    world.is_producing = false;
    world.run(2_000);
    world.sites[0].cluster.delete(id(1));
    world.run(10_000);
    assert!(is_kept(&world));
    world
}

fn is_kept(world: &World) -> bool {
    world.sites[1].cluster.image.topics.deleted().any(|topic| topic.id == id(1))
}

fn restore(world: &mut World, site: usize) {
    let owner = &mut world.sites[site].cluster;
    owner.restore(id(1), "shop.orders");
    owner.apply(Fact::TopicLinked(TopicLinked { topic: id(1), link: Some(owner.link().id) }));
}

fn restore_unheard(world: &mut World) {
    world.is_disconnected = true;
    restore(world, 0);
    world.run(5_000);
    world.restart(1);
    world.run(5_000);
}

#[test]
fn a_deleted_copy_is_kept_until_the_owner_has_purged_the_topic() {
    let mut world = deleted();
    world.assert_healthy();
    world.sites[0].purge(&[topic_id_bytes(id(1))]);
    world.run_until(4_000, |world| !is_kept(world));
}

fn deleted_with(groups: &[&str]) -> Vec<DeletedTopic> {
    let groups = groups.iter().map(|group| (*group).to_owned()).collect();
    vec![DeletedTopic { topic_id: topic_id_bytes(id(1)), groups }]
}

/// Whether a site's group coordinators were last told that only these groups have offsets in the deleted topic.
fn was_told(world: &World, site: usize, groups: &[&str]) -> bool {
    let expected = GroupsOfDeletedTopics { topics: deleted_with(groups), patterns: terms().groups.0 };
    world.sites[site].imported_deleted == Some(expected)
}

#[test]
fn a_mirror_imports_the_groups_of_a_deleted_topic_under_any_coordinator() {
    let mut world = deleted();
    world.sites[0].deleted_topics = deleted_with(&["local", "shop.b"]);
    world.run_until(6_000, |world| was_told(world, 1, &["shop.b"]));
    world.run(1_000);
    world.is_disconnected = true;
    world.restart(1);
    world.sites[1].imported_deleted = None;
    world.run_until(4_000, |world| was_told(world, 1, &["shop.b"]));
}

#[test]
fn a_group_that_is_deleted_right_after_a_switch_loses_its_offsets_in_the_former_owners_deleted_topic() {
    let mut world = deleted();
    world.sites[0].deleted_topics = deleted_with(&["shop.a", "shop.b"]);
    world.sites[1].deleted_topics = deleted_with(&["shop.b"]);
    world.run(4_000);
    world.switch(1, Switchover).unwrap();
    world.run_until(10_000, |world| was_told(world, 0, &["shop.b"]));
}

#[test]
fn a_new_owner_with_an_older_broker_drops_no_offsets_in_the_former_owners_deleted_topic() {
    let mut world = World::new();
    world.sites[1].cluster.add_older_broker();
    world.create(&terms()).unwrap();
    world.run(3_000);
    let mut world = deleted_in(world);
    world.sites[0].deleted_topics = deleted_with(&["shop.a", "shop.b"]);
    world.sites[1].deleted_topics = deleted_with(&["shop.b"]);
    world.run(4_000);
    world.switch(1, Switchover).unwrap();
    world.run(10_000);
    assert!(world.sites[1].state().is_some_and(|state| state.owns()));
    assert_eq!(world.sites[0].imported_deleted, None);
}

#[test]
fn a_deleted_topic_with_too_many_groups_is_left_out_as_a_whole() {
    let mut world = deleted();
    world.sites[0].deleted_topics = deleted_with(&[]);
    world.run_until(6_000, |world| was_told(world, 1, &[]));
    let groups = (0..DELETED_TOPICS_BYTES_MAX / 100).map(|number| format!("shop.{number:0100}"));
    world.sites[0].deleted_topics[0].groups.extend(groups);
    world.run_until(6_000, |world| world.sites[1].imported_deleted.is_none());
}

#[test]
fn a_new_owner_that_has_not_stored_the_list_of_a_deleted_topic_drops_nothing_at_the_former_one() {
    let mut world = deleted();
    world.sites[0].deleted_topics = deleted_with(&[]);
    let groups = (0..DELETED_TOPICS_BYTES_MAX / 100).map(|number| format!("shop.{number:0100}"));
    world.sites[0].deleted_topics[0].groups.extend(groups);
    world.sites[1].deleted_topics = deleted_with(&["shop.b"]);
    world.run(4_000);
    world.switch(1, Switchover).unwrap();
    world.run(10_000);
    assert_eq!(world.sites[0].imported_deleted, None);
}

#[test]
fn a_new_owner_lists_the_groups_of_a_topic_that_it_has_deleted_itself_under_any_coordinator() {
    let mut world = World::linked(&terms());
    world.is_producing = false;
    world.run(2_000);
    world.switch(1, Switchover).unwrap();
    world.run(5_000);
    world.sites[1].cluster.delete(id(1));
    world.run(5_000);
    world.restart(1);
    world.sites[1].deleted_topics = deleted_with(&["shop.b"]);
    world.run_until(10_000, |world| was_told(world, 0, &["shop.b"]));
}

#[test]
fn a_recovery_that_undoes_a_purge_drops_no_offsets_at_the_mirror() {
    let mut world = deleted();
    world.sites[0].deleted_topics = deleted_with(&["shop.a"]);
    world.run_until(6_000, |world| was_told(world, 1, &["shop.a"]));
    let survivor = world.sites[0].cluster.image.clone();
    recover(&mut world, 0, survivor);
    // The offsets went with the purge, which the survivor has not heard of.
    world.sites[0].deleted_topics = deleted_with(&[]);
    world.run_until(10_000, |world| world.sites[1].imported_deleted.is_none());
}

#[test]
fn a_topic_that_is_restored_late_has_its_old_records_without_a_new_copy() {
    let mut world = deleted();
    restore_unheard(&mut world);
    assert!(world.describe(1).delayed[0].contains("is kept"));
    world.stalled.extend([orders(0), orders(1)]);
    world.is_disconnected = false;
    world.run_until(15_000, |world| world.sites[1].cluster.image.topics.by_name("shop.orders").is_some());
    assert_eq!(world.sites[1].logs, world.sites[0].logs);
}

#[test]
fn a_failover_names_a_deleted_copy_and_leaves_time_to_restore_it() {
    let mut world = deleted();
    world.sites[1].cluster.set(ConfigResource::Cluster, "delete.grace.ms", "10000");
    restore_unheard(&mut world);
    world.switch(1, Failover).unwrap();
    world.run(9_000);
    let warnings = world.last_switch(1).warnings;
    assert!(is_kept(&world) && warnings.iter().any(|it| it.contains("shop.orders stays deleted")), "{warnings:?}");
    world.run_until(5_000, |world| !is_kept(world));
}

#[test]
fn a_clock_that_leaps_ahead_after_a_failover_leaves_the_time_to_restore_a_deleted_copy() {
    let mut world = deleted();
    world.sites[1].cluster.set(ConfigResource::Cluster, "delete.grace.ms", "10000");
    restore_unheard(&mut world);
    world.switch(1, Failover).unwrap();
    world.run(5_000);
    world.clock_error_ms = 86_400_000;
    world.run(4_000);
    assert!(is_kept(&world));
    world.run_until(5_000, |world| !is_kept(world));
}

#[test]
fn a_clock_that_is_behind_at_a_failover_leaves_the_time_to_restore_a_deleted_copy() {
    let mut world = deleted();
    world.sites[1].cluster.set(ConfigResource::Cluster, "delete.grace.ms", "10000");
    restore_unheard(&mut world);
    world.clock_error_ms = -86_400_000;
    world.switch(1, Failover).unwrap();
    world.run(5_000);
    world.clock_error_ms = 0;
    world.run(4_000);
    assert!(is_kept(&world));
    world.run_until(5_000, |world| !is_kept(world));
}

#[test]
fn a_copy_that_was_discarded_for_room_is_reported_while_the_owner_can_restore_it() {
    let mut world = deleted();
    world.sites[1].cluster.apply(Fact::TopicDiscarded(TopicDiscarded { topic: id(1) }));
    world.run(5_000);
    assert!(world.describe(1).problems[0].message.contains("shop.orders was discarded"));
    assert_eq!((world.describe(0).rpo_ms, world.problems(0)), (None, vec!["link-incomplete".to_owned()]));
    world.sites[0].purge(&[topic_id_bytes(id(1))]);
    world.run(4_000);
    world.assert_healthy();
}

#[test]
fn a_new_coordinator_of_the_mirror_raises_no_alarm_about_a_discarded_copy_that_the_owner_has_purged() {
    let mut world = World::new();
    // Topics are deleted at time 0, so `delete.grace.ms` is not over here.
    (world.wall_origin, world.is_producing) = (0, false);
    world.create(&terms()).unwrap();
    world.run(3_000);
    world.sites[0].cluster.delete(id(1));
    world.run_until(5_000, is_kept);
    world.sites[1].cluster.apply(Fact::TopicDiscarded(TopicDiscarded { topic: id(1) }));
    world.sites[0].purge(&[topic_id_bytes(id(1))]);
    world.run(4_000);
    world.restart(1);
    for _ in 0..20 {
        world.run(50);
        assert!(is_kept(&world) && world.problems(0).is_empty());
    }
}

#[test]
fn the_former_owner_keeps_and_reports_the_records_that_a_restored_copy_lacks() {
    let mut world = World::linked(&terms());
    world.stalled.insert(orders(0));
    world.run(500);
    world.is_producing = false;
    world.run(200);
    world.sites[0].cluster.delete(id(1));
    world.run(5_000);
    let [written, copied] = [0, 1].map(|site| world.sites[site].log(orders(0)).end());
    let warnings = world.switch(1, Switchover).unwrap().warnings;
    assert!(warnings.iter().any(|it| it.contains("may lack the last records")), "{warnings:?}");
    world.run(10_000);
    restore(&mut world, 1);
    world.run(5_000);
    let (problems, found) = (world.describe(0).problems, format!("diverged from the source at offset {copied}"));
    assert!(problems.iter().any(|it| it.is_critical && it.message.contains(&found)), "{problems:?}");
    world.switch(0, Resync).unwrap();
    world.run(3_000);
    assert_eq!(world.last_switch(0).rewound_records, written - copied);
}

#[test]
fn no_rpo_is_stated_for_a_discarded_copy_that_the_owner_may_have_restored() {
    let mut world = deleted();
    assert!(world.describe(1).rpo_ms.is_some());
    world.sites[1].cluster.apply(Fact::TopicDiscarded(TopicDiscarded { topic: id(1) }));
    assert_eq!(world.describe(1).rpo_ms, None);
    restore_unheard(&mut world);
    world.switch(1, Failover).unwrap();
    world.run(5_000);
    let report = world.last_switch(1);
    let is_named =
        report.warnings.iter().any(|it| it.contains("neither an RPO nor a bound holds for topic shop.orders"));
    assert!(is_named && report.rpo_ms.is_none(), "{report:?}");
}

#[test]
fn an_owner_forgets_old_purges_only_once_its_mirror_has_followed_them() {
    let mut world = World::linked(&terms());
    (world.is_producing, world.refuses_calls) = (false, true);
    world.run(2_000);
    let others = (1..=DELETED_TOPICS_MAX as u128 + 500).map(|number| topic_id(&number.to_be_bytes()).unwrap());
    let (others, owner): (Vec<_>, _) = (others.collect(), &mut world.sites[0].cluster);
    owner.delete(id(1));
    for topic in others.iter().copied() {
        owner.create(topic, &format!("shop.{topic}"));
        owner.apply(Fact::TopicLinked(TopicLinked { topic, link: Some(owner.link().id) }));
    }
    world.run(1_000);
    others.iter().for_each(|topic| world.sites[0].cluster.delete(*topic));
    world.sites[0].purge(&others.into_iter().chain([id(1)]).map(topic_id_bytes).collect::<Vec<_>>());
    world.run(1_000);
    world.refuses_calls = false;
    world.run(8_000);
    assert!(world.sites[1].cluster.image.topics.get(id(1)).is_none());
    assert!(world.sites[0].coordinator.snapshot(None, usize::MAX).len() < DELETED_TOPICS_MAX + 100);
}

#[test]
fn a_mirror_that_has_missed_an_exclusion_follows_the_deletion_just_before_it() {
    let mut world = World::linked(&terms());
    (world.is_producing, world.refuses_calls) = (false, true);
    world.run(2_000);
    let set_excluded = |world: &mut World, names: &[&str]| {
        let (owner, excluded_topics) = (&mut world.sites[0].cluster, patterns(names));
        let old = owner.link();
        let terms = Terms { revision: old.terms.revision + 1, excluded_topics, ..old.terms.clone() };
        owner.apply(Fact::LinkSet(Link { terms, step: old.step + 1, ..old }));
        world.run(1_000);
    };
    world.sites[0].cluster.delete(id(1));
    set_excluded(&mut world, &["shop.orders"]);
    world.sites[0].purge(&[topic_id_bytes(id(1))]);
    set_excluded(&mut world, &[]);
    world.refuses_calls = false;
    world.run(8_000);
    assert!(world.sites[1].cluster.image.topics.get(id(1)).is_none());
}

#[test]
fn a_topic_that_is_deleted_in_kafka_stays_until_the_operator_lets_deletions_follow() {
    let mut world = World::new();
    (world.is_kafka, world.is_producing) = (true, false);
    world.sites[0].cluster.create(id(2), "shop.stock");
    world.create(&terms()).unwrap();
    world.run(3_000);
    let copy = |world: &World| world.sites[1].cluster.image.topics.by_name("shop.stock").map(|topic| topic.id);
    world.sites[0].cluster.delete(id(2));
    world.sites[0].cluster.create(id(3), "shop.stock");
    world.run(5_000);
    assert_eq!(copy(&world), Some(id(2)));
    world.sites[1].cluster.set(ConfigResource::Cluster, FOLLOW_KAFKA_DELETIONS, "true");
    world.run_until(5_000, |world| copy(world) == Some(id(3)));
    world.sites[0].cluster.delete(id(3));
    world.run(6_000);
    assert_eq!(copy(&world), None);
    world.switch(1, Switchover).unwrap();
}
