//! How long a link reports a loss, whatever the wall clocks say.

use protocol::ids::Millis;
use protocol::rpc::pb::links::v1::AlterLinkRequest;

use super::world::{World, orders, terms};
use crate::limits::LOSS_SHOWN_MS;

const DAY_MS: i64 = 86_400_000;

/// Lets this time pass without a step, and gives the link a while to get over that.
fn skip_time(world: &mut World, ms: Millis) {
    world.now += ms;
    world.run(5_000);
}

/// Checks that the mirror's report, which has just been made, outlasts a change of the clock and of the coordinator, and ends for good.
fn assert_lasts_a_day(world: &mut World, kind: &str, step_ms: i64) {
    let is_shown = |world: &mut World| world.problems(1).iter().any(|shown| shown == kind);
    world.is_producing = false;
    world.wall_origin += step_ms;
    world.run(1_000);
    assert!(is_shown(world), "after a step of {step_ms} ms");
    world.restart(1);
    skip_time(world, LOSS_SHOWN_MS - 60_000);
    assert!(is_shown(world), "under the next coordinator, after a step of {step_ms} ms");
    skip_time(world, 60_000);
    assert!(!is_shown(world), "a day after a step of {step_ms} ms");
    world.restart(1);
    world.run(1_000);
    assert!(!is_shown(world), "it has come back after a step of {step_ms} ms");
}

pub(super) fn overtake(world: &mut World) {
    let pause = |is_paused| AlterLinkRequest { is_paused: Some(is_paused), ..AlterLinkRequest::default() };
    world.alter(1, pause(true)).unwrap();
    world.run(2_000);
    world.sites[0].logs.get_mut(&orders(0)).unwrap().trim(u64::MAX);
    world.alter(1, pause(false)).unwrap();
    world.run(6_000);
}

/// The owner loses an ACL in a recovery.
fn lose_a_right(world: &mut World) {
    let survivor = world.sites[0].cluster.image.clone();
    world.sites[0].cluster.add_acls(&["deny eve read topic shop.orders"]);
    world.run(4_000);
    super::recovery::recover(world, 0, survivor);
    world.run(6_000);
}

#[test]
fn skipped_records_are_reported_for_a_day_whatever_clock_has_dated_the_report() {
    for step_ms in [400 * DAY_MS, DAY_MS / 2, -400 * DAY_MS] {
        let mut world = World::linked(&terms());
        overtake(&mut world);
        assert_lasts_a_day(&mut world, "link-overtaken", step_ms);
    }
}

#[test]
fn what_a_recovery_has_cost_is_reported_for_a_day_whatever_clock_has_dated_the_report() {
    let mut world = World::linked(&terms());
    lose_a_right(&mut world);
    assert_lasts_a_day(&mut world, "link-owner-recovered", 400 * DAY_MS);
}

#[test]
fn the_day_of_a_report_begins_when_it_is_made() {
    let mut world = World::linked(&terms());
    skip_time(&mut world, LOSS_SHOWN_MS / 2);
    world.run(30_000);
    overtake(&mut world);
    world.is_producing = false;
    world.wall_origin += 400 * DAY_MS;
    skip_time(&mut world, LOSS_SHOWN_MS - 60_000);
    assert!(world.problems(1).iter().any(|kind| kind == "link-overtaken"));
}
