//! What a link remembers across switches, and when its coordinator moves.

use access::Change as AccessChange;
use protocol::metadata::record::{ConfigResource, Fact};
use protocol::rpc::pb::links::v1::SwitchKind;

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
