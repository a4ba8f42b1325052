//! What both clusters state once the mirror has lost records of its cut.

use protocol::metadata::links::{Rewind, RewindTo};

use super::world::{World, orders, terms};
use crate::catalog::testing::id;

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
