//! What a link remembers across switches, and when its coordinator moves.

use access::Change as AccessChange;
use protocol::ids::TopicPartition;
use protocol::metadata::record::{ConfigChosen, ConfigResource, Fact, TopicLinked, TopicPurged, TopicUndeleted};
use protocol::rpc::pb::links::v1::{AlterLinkRequest, PatternList, SwitchKind};

use super::site::Entry;
use super::world::{World, terms};
use crate::catalog::own_configs;
use crate::catalog::testing::{acl, id};

fn own(world: &World, site: usize) -> Vec<(&str, &str)> {
    own_configs(&world.sites[site].cluster.image, id(1)).collect()
}

fn switch_to(world: &mut World, site: usize) {
    world.switch(site, SwitchKind::Switchover).unwrap();
    world.run(5_000);
    (0..2).for_each(|site| world.restart(site));
    world.run(5_000);
    assert!(world.takes_writes(site));
}

#[test]
fn a_topic_has_the_same_configs_of_its_own_after_a_switch_and_back() {
    let mut world = World::linked(&terms());
    // It is the default, so only the catalog's list tells that it was chosen.
    let chosen = ("message.timestamp.type", "CreateTime");
    world.sites[0].cluster.set(ConfigResource::Topic(id(1)), chosen.0, chosen.1);
    for site in [1, 0] {
        switch_to(&mut world, site);
        assert_eq!(own(&world, site), [chosen]);
    }
}

#[test]
fn a_new_owner_with_a_shorter_default_keeps_the_retention_of_the_old_one() {
    let mut world = World::linked(&terms());
    world.sites[1].cluster.set(ConfigResource::Cluster, "retention.ms", "1000");
    switch_to(&mut world, 1);
    assert_eq!(own(&world, 1), [("retention.ms", "604800000")]);
    switch_to(&mut world, 0);
    assert_eq!(own(&world, 0), []);
}

#[test]
fn a_delayed_change_does_not_wait_anew_when_the_coordinator_moves() {
    let mut world = World::linked(&terms());
    world.sites[1].cluster.set(ConfigResource::Cluster, "delete.grace.ms", "20000");
    world.sites[0].cluster.set(ConfigResource::Topic(id(1)), "retention.ms", "5000");
    for is_applied in [false, false, true] {
        world.run(9_000);
        assert_eq!(own(&world, 1).contains(&("retention.ms", "5000")), is_applied);
        world.restart(1);
    }
}

#[test]
fn the_removal_of_the_last_denial_follows_although_the_coordinator_has_moved() {
    const DENIAL: &str = "deny eve read topic shop.orders";
    let has_it = |world: &World| world.sites[1].cluster.image.access.authorizer.acls.iter().any(|it| it == acl(DENIAL));
    let mut world = World::linked(&terms());
    world.sites[0].cluster.add_acls(&[DENIAL]);
    world.run_until(5_000, has_it);
    world.run(1_000);
    world.sites[0].cluster.apply(Fact::AccessChanged(AccessChange::AclRemoved(acl(DENIAL))));
    world.restart(1);
    world.run(5_000);
    assert!(!has_it(&world));
}

fn choose_retention(world: &mut World) {
    world.sites[1].cluster.apply(Fact::ConfigChosen(ConfigChosen { topic: id(1), key: "retention.ms".to_owned() }));
}

#[test]
fn a_value_that_an_operator_has_set_again_is_inherited_in_neither_cluster() {
    let (mut world, week) = (World::linked(&terms()), "604800000");
    world.sites[1].cluster.set(ConfigResource::Cluster, "retention.ms", "1000");
    switch_to(&mut world, 1);
    choose_retention(&mut world);
    world.sites[1].cluster.set(ConfigResource::Cluster, "retention.ms", week);
    world.run(3_000);
    assert_eq!(own(&world, 1), [("retention.ms", week)]);
    switch_to(&mut world, 0);
    assert_eq!(own(&world, 0), [("retention.ms", week)]);
}

const SHORT: (&str, &str) = ("retention.ms", "5000");

fn with_delayed_change() -> World {
    let mut world = World::linked(&terms());
    world.sites[1].cluster.set(ConfigResource::Cluster, "delete.grace.ms", "30000");
    world.sites[0].cluster.set(ConfigResource::Topic(id(1)), SHORT.0, SHORT.1);
    world.run(3_000);
    world
}

#[test]
fn a_delayed_change_outlasts_a_switchover_unless_an_operator_sets_the_config() {
    for is_cancelled in [false, true] {
        let mut world = with_delayed_change();
        switch_to(&mut world, 1);
        assert_eq!([0, 1].map(|site| own(&world, site).contains(&SHORT)), [true, false]);
        assert_eq!(world.describe(1).delayed.len(), 1);
        if is_cancelled {
            choose_retention(&mut world);
        }
        world.run(25_000);
        assert_eq!([0, 1].map(|site| own(&world, site).contains(&SHORT)), [!is_cancelled; 2]);
        assert!(world.describe(1).delayed.is_empty());
    }
}

#[test]
fn a_clock_that_leaps_ahead_does_not_end_the_wait_of_a_change_at_a_mirror_or_at_an_owner() {
    let mut world = with_delayed_change();
    world.clock_error_ms = 3_600_000;
    world.restart(1);
    world.run(3_000);
    assert!(!own(&world, 1).contains(&SHORT));
    switch_to(&mut world, 1);
    assert!(!own(&world, 1).contains(&SHORT));
    world.run(25_000);
    assert!(own(&world, 1).contains(&SHORT));
}

#[test]
fn a_change_that_was_dated_a_year_ahead_waits_at_an_owner_from_the_correction_of_the_clock() {
    let mut world = World::linked(&terms());
    world.controller_ahead_ms = 365 * 86_400_000;
    world.sites[1].cluster.set(ConfigResource::Cluster, "delete.grace.ms", "30000");
    world.sites[0].cluster.set(ConfigResource::Topic(id(1)), SHORT.0, SHORT.1);
    world.run(3_000);
    switch_to(&mut world, 1);
    world.controller_ahead_ms = 0;
    for (passed_ms, is_made) in [(25_000, false), (10_000, true)] {
        world.run(passed_ms);
        assert_eq!(own(&world, 1).contains(&SHORT), is_made);
    }
}

#[test]
fn a_shared_clock_that_is_behind_for_a_moment_does_not_shorten_the_wait_of_a_change() {
    for is_owner in [false, true] {
        let mut world = with_delayed_change();
        if is_owner {
            switch_to(&mut world, 1);
        }
        world.wall_origin -= 86_400_000;
        world.run(3_000);
        world.wall_origin += 86_400_000;
        world.restart(1);
        for (passed_ms, is_made) in [(3_000, false), (30_000, true)] {
            world.run(passed_ms);
            assert_eq!(own(&world, 1).contains(&SHORT), is_made, "{is_owner}");
        }
    }
}

#[test]
fn a_mistaken_default_of_the_former_owner_deletes_nothing_after_a_switchover() {
    let mut world = World::linked(&terms());
    world.sites[1].cluster.set(ConfigResource::Cluster, "delete.grace.ms", "30000");
    world.sites[0].cluster.set(ConfigResource::Cluster, SHORT.0, SHORT.1);
    world.run(3_000);
    assert_eq!(world.describe(1).delayed.len(), 1);
    switch_to(&mut world, 1);
    world.run(40_000);
    assert!(!own(&world, 1).contains(&SHORT) && world.describe(1).delayed.is_empty());
}

#[test]
fn a_failover_drops_and_names_a_delayed_change() {
    let mut world = with_delayed_change();
    world.is_disconnected = true;
    world.restart(1);
    let warnings = world.switch(1, SwitchKind::Failover).unwrap().warnings.concat();
    assert!(warnings.contains("dropped: topic shop.orders: retention.ms"), "{warnings}");
    world.run(40_000);
    assert_eq!(own(&world, 1), [("retention.ms", "604800000")]);
}

#[test]
fn a_former_owner_follows_a_removal_from_before_its_resync_and_keeps_what_was_never_copied() {
    let [copied, late] = ["deny eve read topic shop.orders", "deny bob read topic shop.orders"];
    let mut world = World::linked(&terms());
    world.sites[0].cluster.add_acls(&[copied]);
    world.run(3_000);
    world.refuses_calls = true;
    world.switch(1, SwitchKind::Failover).unwrap();
    world.run(3_000);
    world.sites[0].cluster.add_acls(&[late]);
    world.sites[1].cluster.apply(Fact::AccessChanged(AccessChange::AclRemoved(acl(copied))));
    (0..2).for_each(|site| world.restart(site));
    world.refuses_calls = false;
    world.run(5_000);
    world.switch(0, SwitchKind::Resync).unwrap();
    world.run(6_000);
    assert_eq!(world.sites[0].cluster.image.access.authorizer.acls.iter().collect::<Vec<_>>(), [acl(late)]);
}

#[test]
fn a_topic_that_is_purged_and_created_again_while_no_coordinator_looks_is_replaced() {
    let mut world = World::new();
    world.sites[0].cluster.create(id(2), "shop.old");
    world.create(&terms()).unwrap();
    world.run(3_000);
    let owner = &mut world.sites[0].cluster;
    owner.delete(id(2));
    owner.apply(Fact::TopicPurged(TopicPurged { topic: id(2) }));
    owner.create(id(3), "shop.old");
    owner.apply(Fact::TopicLinked(TopicLinked { topic: id(3), link: Some(owner.link().id) }));
    world.restart(0);
    world.run(8_000);
    assert_eq!(world.sites[1].cluster.image.topics.by_name("shop.old").unwrap().id, id(3));
    world.assert_healthy();
}

/// Purges `shop.old` at the owner and excludes it there, while the mirror hears nothing.
fn purged_and_excluded() -> World {
    let mut world = World::new();
    world.sites[0].cluster.create(id(2), "shop.old");
    world.create(&terms()).unwrap();
    world.run(3_000);
    world.is_disconnected = true;
    world.sites[0].cluster.delete(id(2));
    world.run(1_000);
    world.sites[0].cluster.apply(Fact::TopicPurged(TopicPurged { topic: id(2) }));
    exclude_at_owner(&mut world, &["shop.old"]);
    world
}

fn exclude_at_owner(world: &mut World, topics: &[&str]) {
    let excluded_topics = Some(PatternList { patterns: topics.iter().map(|name| (*name).to_owned()).collect() });
    world.alter(0, AlterLinkRequest { excluded_topics, allow_wider_access: true, ..Default::default() }).unwrap();
    world.run(1_000);
}

#[test]
fn a_purged_topic_is_replaced_although_it_was_excluded_for_a_time_that_the_mirror_has_missed() {
    let mut world = purged_and_excluded();
    exclude_at_owner(&mut world, &[]);
    let owner = &mut world.sites[0].cluster;
    owner.create(id(3), "shop.old");
    owner.apply(Fact::TopicLinked(TopicLinked { topic: id(3), link: Some(owner.link().id) }));
    world.is_disconnected = false;
    world.run(15_000);
    assert_eq!(world.sites[1].cluster.image.topics.by_name("shop.old").unwrap().id, id(3));
    world.assert_healthy();
}

#[test]
fn the_mirror_keeps_a_purged_topic_that_is_still_excluded() {
    let mut world = purged_and_excluded();
    world.is_disconnected = false;
    world.run(15_000);
    let mirror = &world.sites[1].cluster.image;
    assert_eq!(mirror.topics.by_name("shop.old").unwrap().id, id(2));
    assert!(mirror.links.of_topic(id(2)).is_none());
}

#[test]
fn a_topic_that_is_renamed_into_the_link_holds_up_no_cut_and_keeps_its_commits_in_a_failover() {
    let (mut world, at) = (World::linked(&terms()), TopicPartition { topic: id(2), partition: 0 });
    let entries = [false, true].map(|is_commit| Entry { epoch: 0, transaction: 7, is_commit });
    world.sites[0].cluster.create(at.topic, "wages");
    world.sites[0].logs.entry(at).or_default().entries = entries.repeat(2);
    world.run(3_000);
    let owner = &mut world.sites[0].cluster;
    owner.delete(at.topic);
    owner.apply(Fact::TopicUndeleted(TopicUndeleted { topic: at.topic, name: "shop.wages".to_owned() }));
    owner.apply(Fact::TopicLinked(TopicLinked { topic: at.topic, link: Some(owner.link().id) }));
    world.sites[1].logs.entry(at).or_default().entries = entries.to_vec();
    world.stalled.insert(at);
    world.restart(1);
    world.run(8_000);
    assert!(world.describe(1).cut_age_ms.unwrap() < 2_000);
    world.is_disconnected = true;
    world.switch(1, SwitchKind::Failover).unwrap();
    world.run(3_000);
    assert_eq!((world.sites[1].log(at).committed(), world.last_switch(1).is_atomic), (vec![7], false));
}
