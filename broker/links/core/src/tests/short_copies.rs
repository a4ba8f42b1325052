//! What both clusters state once the mirror has lost records of its cut.

use protocol::metadata::links::{Rewind, RewindTo};
use protocol::rpc::convert::topic_id_bytes;
use protocol::rpc::pb::links::v1::{AlterLinkRequest, PatternList};

use super::copying::{failover_warns, plan_of_failover};
use super::world::{World, orders, terms};
use crate::catalog::testing::{id, patterns};

fn states_rpo(world: &mut World) -> [bool; 2] {
    [0, 1].map(|site| world.describe(site).rpo_ms.is_some())
}

#[test]
fn no_rpo_is_stated_until_the_mirror_has_made_up_for_an_unclean_election() {
    let mut world = World::linked(&terms());
    world.stalled.insert(orders(0));
    world.sites[1].logs.get_mut(&orders(0)).unwrap().entries.truncate(2);
    world.sites[1].cluster.elect_uncleanly(id(1));
    assert_eq!(world.describe(1).rpo_ms, None, "before any survey");
    world.run(2_000);
    assert_eq!(states_rpo(&mut world), [false; 2]);

    (0..2).for_each(|site| world.restart(site));
    world.run(15_000);
    for site in 0..2 {
        let described = world.describe(site);
        let is_named = described.problems.iter().any(|it| it.message.contains("any age of topic shop.orders"));
        assert!(is_named && described.rpo_ms.is_none() && !described.topic_status[0].is_complete, "{described:?}");
    }

    world.stalled.clear();
    world.run(6_000);
    assert_eq!(states_rpo(&mut world), [true; 2]);
    world.assert_healthy();
}

#[test]
fn no_rpo_is_stated_after_a_rewind_although_no_new_cut_follows() {
    let mut world = World::linked(&terms());
    world.sites[0].offline.insert(orders(1));
    world.run(3_000);
    assert_eq!(states_rpo(&mut world), [true; 2]);
    world.stalled.insert(orders(0));
    world.sites[1].rewind(orders(0), Rewind { number: 1, to: RewindTo::Empty(0) });
    assert_eq!(world.describe(1).rpo_ms, None, "before any survey");
    world.run(4_000);
    assert_eq!(states_rpo(&mut world), [false; 2]);
}

/// A link that also has the topic `shop.stock`, and that has made no cut for a while.
fn without_new_cuts() -> World {
    let mut world = World::new();
    world.sites[0].cluster.create(id(2), "shop.stock");
    world.create(&terms()).unwrap();
    world.run(3_000);
    world.is_disconnected = true;
    world.run(3_000);
    world
}

fn exclude(world: &mut World, topics: &[&str]) {
    let excluded_topics = Some(PatternList { patterns: patterns(topics).0 });
    world.alter(1, AlterLinkRequest { excluded_topics, allow_wider_access: true, ..Default::default() }).unwrap();
}

#[test]
fn no_rpo_is_stated_for_a_topic_that_has_left_the_link_and_is_selected_again() {
    for (is_deleted, is_purged) in [(false, false), (true, false), (true, true)] {
        let mut world = without_new_cuts();
        exclude(&mut world, &["shop.stock"]);
        if is_deleted {
            world.sites[1].cluster.delete(id(2));
        }
        let plan = plan_of_failover(&mut world);
        assert!(plan.rpo_ms.is_some() && plan.is_atomic, "an excluded topic does not count: {plan:?}");
        if is_purged {
            world.sites[1].purge(&[topic_id_bytes(id(2))]);
        }
        exclude(&mut world, &[]);
        for has_catalog in [true, false] {
            let plan = plan_of_failover(&mut world);
            assert_eq!((world.describe(1).rpo_ms, plan.rpo_ms, plan.is_atomic), (None, None, false));
            let name = if is_purged && !has_catalog { id(2).to_string() } else { "shop.stock".to_owned() };
            assert!(failover_warns(&mut world, &format!("nor a bound holds for topic {name}, which")));
            world.restart(1);
            world.run(12_000);
        }
    }
}

#[test]
fn a_copy_that_was_restored_under_another_name_does_not_stand_for_its_topic() {
    let mut world = without_new_cuts();
    exclude(&mut world, &["shop.stock"]);
    world.sites[1].cluster.delete(id(2));
    world.sites[1].cluster.restore(id(2), "old-stock");
    exclude(&mut world, &[]);
    world.restart(1);
    world.run(12_000);
    let plan = plan_of_failover(&mut world);
    assert_eq!((world.describe(1).rpo_ms, plan.rpo_ms, plan.is_atomic), (None, None, false));
}

#[test]
fn a_failover_names_every_topic_whose_transactions_it_may_tear() {
    let mut world = without_new_cuts();
    exclude(&mut world, &["shop.orders", "shop.stock"]);
    [1, 2].into_iter().for_each(|topic| world.sites[1].cluster.delete(id(topic)));
    exclude(&mut world, &[]);
    assert!(failover_warns(&mut world, "the cut leaves out topics shop.orders, shop.stock, which have not"));
}

#[test]
fn the_owner_learns_that_a_topic_of_the_cut_has_no_copy() {
    let mut world = without_new_cuts();
    // A paused link calls the owner, but asks for no cut.
    world.alter(1, AlterLinkRequest { is_paused: Some(true), ..Default::default() }).unwrap();
    world.sites[1].cluster.delete(id(2));
    world.is_disconnected = false;
    world.run(20_000);
    for site in 0..2 {
        let described = world.describe(site);
        let is_named = described.problems.iter().any(|it| it.message.contains("any age of topic shop.stock"));
        assert!(is_named && described.rpo_ms.is_none(), "{described:?}");
    }
}

#[test]
fn a_topic_that_the_owner_has_deleted_since_the_cut_costs_no_rpo() {
    let mut world = without_new_cuts();
    world.sites[0].offline.insert(orders(1));
    world.sites[0].cluster.delete(id(2));
    world.is_disconnected = false;
    world.run_until(15_000, |world| world.sites[1].cluster.image.links.of_topic(id(2)).is_none());
    world.is_disconnected = true;
    for _ in 0..2 {
        let plan = plan_of_failover(&mut world);
        assert!(plan.rpo_ms.is_some() && plan.is_atomic, "{plan:?}");
        world.restart(1);
        world.run(12_000);
    }
}
