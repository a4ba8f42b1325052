//! Settings that change while a coordinator runs, and groups with configs of their own.

use crate::consumer::Member;
use crate::support::*;
use groups::{Settings, Timing};

#[test]
fn a_group_keeps_its_own_timers_also_after_a_failover() {
    let mut world = World::new();
    world.topics.timing = Some(Timing { session_timeout_ms: 60_000, heartbeat_interval_ms: 50_000 });
    let mut member = Member::join(&mut world, "a");
    assert_eq!(member.interval_ms, 50_000);
    world.fail_over();
    world.pass(50_000);
    member.beat(&mut world);
    assert_eq!(member.error, 0, "other groups would have removed it after 45 s");
    world.pass(60_001);
    member.beat(&mut world);
    assert_ne!(member.error, 0);
}

#[test]
fn a_shorter_retention_of_offsets_applies_without_waiting_for_the_old_interval() {
    let mut world = World::new();
    assert_eq!(world.commit(8, commit("", -1, 0, 7)), 0);
    let settings = Settings { offsets_retention_ms: 60_000, retention_check_interval_ms: 1_000, ..Settings::default() };
    world.coordinator.configure(settings, world.now());
    world.pass(59_000);
    assert_eq!(world.committed(0).committed_offset, 7);
    world.pass(2_000);
    assert_eq!(world.committed(0).committed_offset, -1);
}
