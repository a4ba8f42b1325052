//! Stopping and removing brokers on request.

use super::*;
use crate::decide::command::{Command, Reply};
use crate::decide::limits::BROKERS_MAX;
use crate::decide::sessions::Sessions;
use crate::decide::tests::world::*;
use protocol::metadata::brokers::BrokerView;

fn stop(id: u32, force: bool) -> Command {
    execute(wire::ShutdownBrokerRequest { broker_id: id, force })
}

fn remove_broker(id: u32, force: bool) -> Command {
    execute(wire::RemoveBrokerRequest { broker_id: id, force })
}

#[test]
fn only_active_brokers_can_be_stopped_by_command() {
    let mut world = World::of(2);
    world.run(stop(1, false)).expect("begun");
    assert_eq!(world.broker(1).state, BrokerState::ShuttingDown);
    world.run(stop(1, false)).expect("repeating it changes nothing");
    assert_names(&world.refused(stop(9, false)), ErrorCode::UnknownBroker, "broker_id", "9");
    world.kill(&[2]);
    assert_names(&world.refused(stop(2, false)), ErrorCode::InvalidRequest, "broker_id", "2");
}

#[test]
fn a_stop_that_makes_partitions_unavailable_must_be_forced() {
    let mut world = World::of(3);
    let single = world.topic("single", 1, 1, &[]);
    let strict = world.topic("strict", 2, 3, &[("min.insync.replicas", "3")]);
    let holder = world.partition(single).leader.expect("led").0;
    let error = world.refused(stop(holder, false));
    assert_eq!(error.code, ErrorCode::RefusedBySafetyRule);
    let parts = ["3 partitions", "single/0 (no other replica", "strict/1 (acks=all", "--force", "broker drain"];
    assert!(parts.iter().all(|part| error.message.contains(part)), "{error}");
    world.run(stop(holder, true)).expect("forced");
    assert_eq!(world.broker(holder).state, BrokerState::ShuttingDown);
    assert_eq!((world.partition(single).leader, world.roles(strict).1.len()), (None, 2));
}

#[test]
fn a_second_stop_is_refused_while_the_first_broker_is_missing() {
    let mut world = World::of(3);
    world.topic("t", 1, 3, &[("min.insync.replicas", "2")]);
    world.run(stop(1, false)).expect("two of three stay");
    let error = world.refused(stop(2, false));
    assert!(error.message.contains("t/0 (acks=all would be refused)"), "{error}");
}

#[test]
fn partitions_that_are_already_unavailable_do_not_prevent_a_stop() {
    let mut world = World::of(3);
    let at = world.topic("t", 1, 2, &[("min.insync.replicas", "2")]);
    let [first, second] = world.partition(at).replicas[..] else { panic!("two replicas") };
    let third = (1..=3).find(|id| ![first.0, second.0].contains(id)).expect("one is left");
    world.run(stop(first.0, true)).expect("forced");
    world.run(stop(third, false)).expect("it has no replica");
    let error = world.refused(stop(second.0, false));
    assert!(error.message.contains("t/0 (no other replica could lead it)"), "it could still be read: {error}");
}

#[test]
fn a_stop_by_the_brokers_own_machine_is_never_refused() {
    let mut world = World::of(1);
    world.topic("t", 1, 1, &[]);
    world.refused(stop(1, false));
    world.beat(crate::decide::command::Heartbeat { wants_shutdown: true, ..world.heartbeat(1) });
    assert_eq!(world.broker(1).state, BrokerState::ShuttingDown);
}

/// Brokers 1 to 4, of which the last one was drained.
fn drained() -> World {
    let mut world = World::of(4);
    world.place(4, "drain");
    world.topic("t", 4, 3, &[]);
    world
}

#[test]
fn only_a_stopped_broker_without_replicas_can_be_removed() {
    let mut world = drained();
    let error = world.refused(remove_broker(1, true));
    assert!(error.message.contains("4 replicas") && error.message.contains("broker drain 1"), "{error}");
    let error = world.refused(remove_broker(4, true));
    assert!(error.message.contains("broker shutdown 4"), "{error}");
    assert_names(&world.refused(remove_broker(9, false)), ErrorCode::UnknownBroker, "broker_id", "9");
    world.kill(&[4]);
    world.beat(world.heartbeat(4));
    let error = world.refused(remove_broker(4, true));
    assert!(error.message.contains("sent a heartbeat a moment ago"), "{error}");
    world.pass(timers().session_timeout_ms, &[1, 2, 3]);
    let epoch = world.epoch(4);
    world.run(remove_broker(4, false)).expect("removed");
    assert!(world.image.brokers.get(b(4)).is_none() && world.sessions.contact(b(4), epoch).is_none());
    let resource = protocol::metadata::record::ConfigResource::Broker(b(4));
    assert_eq!(world.image.configs.of(resource).count(), 0, "its configs are removed, too");
}

#[test]
fn a_removed_broker_that_starts_again_is_a_new_one_whose_disk_proves_nothing() {
    let mut world = drained();
    world.kill(&[4]);
    let former = world.epoch(4);
    world.run(remove_broker(4, false)).expect("removed");
    let mut command = world.registration(4, 2);
    assert_eq!(command.seen, BrokerView::default());
    command.previous_epoch = Some(former);
    let Ok(Reply::Registered(registered)) = world.run(Command::Register(Box::new(command))) else {
        panic!("not registered")
    };
    assert!(registered.epoch > former && !registered.proof_admissible);
    world.prove(4, &[]);
    world.unfence(4);
    assert!(world.broker(4).is_active(), "{:?}", world.why(4));
    assert_eq!(world.image.topics.replica_count_on(b(4)), 0);
}

#[test]
fn removing_the_only_copy_of_a_deleted_topic_must_be_forced() {
    let mut world = World::of(1);
    let at = world.topic("old", 2, 1, &[]);
    world.start(2, "eu/dc1/r2", 1);
    world.topic("both", 1, 2, &[]);
    for name in ["old", "both"] {
        world.delete(name);
    }
    assert_eq!(world.partition(at).replicas, bs(&[1]));
    world.kill(&[1]);
    let error = world.refused(remove_broker(1, false));
    assert!(error.message.contains("2 partitions of deleted topics") && error.message.contains("old/1"), "{error}");
    world.run(remove_broker(1, true)).expect("forced");
    assert!(world.image.brokers.get(b(1)).is_none());
}

#[test]
fn removing_a_broker_needs_metadata_version_2() {
    let mut world = World::formed(1);
    world.start(1, "eu/dc1/r1", 1);
    world.kill(&[1]);
    let error = world.refused(remove_broker(1, false));
    assert!(
        error.code == ErrorCode::UnsupportedVersion && error.message.contains("seawall cluster upgrade"),
        "{error}"
    );
}

#[test]
fn contacts_of_removed_brokers_make_room_for_others() {
    let world = World::of(1);
    let mut standby = Sessions::new(timers());
    let known = world.heartbeat(1);
    for id in 2..u32::try_from(BROKERS_MAX + 2).expect("small") {
        let gone = crate::decide::command::Heartbeat { broker: b(id), ..known };
        standby.on_heartbeat(&world.image, &gone, world.mono);
    }
    assert!(standby.on_heartbeat(&world.image, &known, world.mono));
}
