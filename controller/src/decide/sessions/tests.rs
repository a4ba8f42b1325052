//! Heartbeats, leases and fencing.

use super::*;
use crate::decide::batch::run_batch;
use crate::decide::command::{Command, Register, Reply};
use crate::decide::membership::fencing::is_alive;
use crate::decide::tests::world::{World, b, delete, execute, timers};
use protocol::error::ErrorCode;
use protocol::metadata::record::Fact;

fn answered(decision: &HeartbeatDecision) -> bool {
    matches!(decision, HeartbeatDecision::Answer { answer, .. } if answer.error.is_none())
}

fn code(decision: &HeartbeatDecision) -> Option<ErrorCode> {
    match decision {
        HeartbeatDecision::Answer { answer, .. } => answer.error.as_ref().map(|e| e.code),
        HeartbeatDecision::Silent => None,
    }
}

#[test]
fn a_silent_broker_is_fenced_at_the_session_timeout() {
    let mut world = World::of(3);
    world.pass(1_000, &[1, 2, 3]);
    let last = world.mono;
    while world.mono + 100 < last + timers().session_timeout_ms {
        world.pass(100, &[1, 2]);
    }
    assert!(world.broker(3).is_active());
    world.pass(100, &[1, 2]);
    assert!(world.broker(3).is_fenced());
    assert!(world.broker(1).is_active() && world.broker(2).is_active());
}

#[test]
fn a_broker_whose_stream_broke_is_fenced_after_one_and_a_tenth_leases() {
    let mut world = World::of(3);
    world.pass(1_000, &[1, 2, 3]);
    let last = world.mono;
    world.sessions.on_reset(b(3), 1);
    world.pass(400, &[1, 2]);
    assert!(world.broker(3).is_active(), "fenced {} ms after the last receipt", world.mono - last);
    world.pass(100, &[1, 2]);
    assert!(world.mono >= last + timers().fence_after_reset_ms && world.broker(3).is_fenced());
}

#[test]
fn the_reset_of_a_replaced_stream_is_ignored() {
    let mut world = World::of(1);
    world.streams.insert(1, 7);
    world.pass(500, &[1]);
    world.sessions.on_reset(b(1), 6);
    world.pass(600, &[]);
    assert!(world.broker(1).is_active());
    let mut late = world.heartbeat(1);
    late.stream = 6;
    assert!(
        !world.sessions.on_heartbeat(&world.image, &late, world.mono),
        "a heartbeat from a replaced stream does not count"
    );
}

#[test]
fn a_heartbeat_after_a_reset_keeps_the_session() {
    let mut world = World::of(1);
    world.pass(500, &[1]);
    world.sessions.on_reset(b(1), 1);
    world.pass(1_000, &[1]);
    assert!(world.broker(1).is_active());
}

#[test]
fn a_new_active_controller_gives_every_broker_a_full_session() {
    let mut world = World::of(2);
    world.pass(1_000, &[1, 2]);
    world.sessions = Sessions::new(timers());
    world.mono += 60_000;
    world.sessions.takeover(&world.image, world.mono);
    let begun = world.mono;
    while world.mono + 100 < begun + timers().session_timeout_ms {
        world.pass(100, &[1]);
        assert!(world.broker(2).is_active());
    }
    world.pass(100, &[1]);
    assert!(world.broker(2).is_fenced() && world.broker(1).is_active());
}

#[test]
fn a_new_active_controller_fences_nobody_for_one_lease() {
    let mut world = World::of(2);
    world.pass(1_000, &[1, 2]);
    world.sessions.step_down();
    world.listen(5_000, &[1]);
    world.sessions.takeover(&world.image, world.mono);
    let begun = world.mono;
    while world.mono + 100 < begun + timers().lease_ms {
        world.pass(100, &[1]);
        assert!(world.broker(2).is_active(), "fenced {} ms after the takeover", world.mono - begun);
    }
    world.pass(100, &[1]);
    assert!(world.broker(2).is_fenced());
}

#[test]
fn silence_before_a_takeover_does_not_count() {
    let mut world = World::of(2);
    world.pass(1_000, &[1, 2]);
    world.sessions.step_down();
    world.sessions.on_reset(b(2), 1);
    world.listen(timers().fence_after_reset_ms + 100, &[1]);
    world.sessions.takeover(&world.image, world.mono);
    let broker = world.broker(2).clone();
    let until = world.mono + timers().lease_ms;
    assert!(is_alive(&world.sessions, &broker, until - 1), "its predecessor may have renewed a lease just before");
    assert!(!is_alive(&world.sessions, &broker, until));
}

#[test]
fn a_controller_that_was_paused_listens_before_it_fences() {
    let mut world = World::of(2);
    world.pass(1_000, &[1, 2]);
    world.mono += 30_000;
    world.work();
    assert!(world.broker(1).is_active() && world.broker(2).is_active(), "the silence was the controller's own");
    world.pass(1_000, &[1]);
    assert!(world.broker(1).is_active() && world.broker(2).is_fenced());
}

#[test]
fn only_an_active_controller_with_a_fresh_quorum_answers_heartbeats() {
    let mut world = World::of(1);
    let beat = world.heartbeat(1);
    assert!(answered(&world.sessions.answer_heartbeat(&world.image, &beat, world.mono, true)));
    let stale = world.sessions.answer_heartbeat(&world.image, &beat, world.mono, false);
    assert_eq!(stale, HeartbeatDecision::Silent, "another controller may be active");
    world.sessions.step_down();
    let standby = world.sessions.answer_heartbeat(&world.image, &beat, world.mono, true);
    assert_eq!(standby, HeartbeatDecision::Silent);
}

#[test]
fn an_unanswered_heartbeat_still_counts() {
    let mut world = World::of(1);
    world.mono += 1_500;
    let beat = world.heartbeat(1);
    world.sessions.answer_heartbeat(&world.image, &beat, world.mono, false);
    world.pass(1_000, &[]);
    assert!(world.broker(1).is_active());
}

#[test]
fn heartbeats_of_unknown_brokers_and_old_registrations_are_refused() {
    let mut world = World::of(1);
    let mut beat = world.heartbeat(1);
    beat.broker = b(9);
    assert_eq!(code(&world.beat(beat)), Some(ErrorCode::UnknownBroker));
    let mut old = world.heartbeat(1);
    old.epoch.0 -= 1;
    assert_eq!(code(&world.beat(old)), Some(ErrorCode::StaleBrokerEpoch));
    let mut newer = world.heartbeat(1);
    newer.epoch.0 += 1;
    assert_eq!(world.beat(newer), HeartbeatDecision::Silent, "this controller's image may be behind");
}

#[test]
fn a_broker_gets_no_answer_while_a_batch_that_fences_it_is_being_written() {
    let mut world = World::of(2);
    world.pass(1_000, &[1, 2]);
    let late = world.heartbeat(2);
    world.listen(2_200, &[1]);
    let now = world.now();
    let plan = run_batch(&world.image, &mut world.sessions, now, &[]);
    assert!(matches!(plan.facts.first(), Some(Fact::BrokerFenced(at)) if at.broker == b(2)), "{:?}", plan.facts);
    let silent = world.sessions.answer_heartbeat(&world.image, &late, world.mono, true);
    assert_eq!(silent, HeartbeatDecision::Silent, "an answer would renew the lease beyond the batch");
    world.sessions.batch_finished(false);
    assert!(answered(&world.sessions.answer_heartbeat(&world.image, &late, world.mono, true)));
}

/// The active controller may be the last to apply a batch.
#[test]
fn the_lease_of_a_deposed_leader_waits_for_the_batch_that_deposes_it() {
    let mut world = World::of(3);
    let at = world.topic("t1", 1, 3, &[]);
    let (leader, base) = (world.partition(at).leader.expect("led"), world.image.batch_no);
    let now = world.now();
    let plan = run_batch(&world.image, &mut world.sessions, now, &[execute(delete("t1"))]);
    assert!(plan.facts.iter().any(|fact| matches!(fact, Fact::TopicDeleted(_))), "{:?}", plan.facts);
    let renews_at = |world: &mut World, id: u32| {
        let beat = world.heartbeat(id);
        match world.sessions.answer_heartbeat(&world.image, &beat, world.mono, true) {
            HeartbeatDecision::Answer { answer, .. } => {
                assert_eq!(answer.committed, base, "what this controller has applied");
                answer.renews_at
            }
            HeartbeatDecision::Silent => panic!("broker {id} is answered"),
        }
    };
    for id in 1..=3 {
        let expected = if leader == b(id) { base.next() } else { base };
        assert_eq!(renews_at(&mut world, id), expected, "broker {id}");
    }
    world.sessions.batch_finished(false);
    assert_eq!(renews_at(&mut world, leader.0), base, "the batch was not applied");
}

#[test]
fn the_lease_waits_for_a_batch_that_moves_a_leadership_too() {
    let mut world = World::of(3);
    let at = world.topic("t1", 1, 3, &[]);
    let (leader, base) = (world.partition(at).leader.expect("led"), world.image.batch_no);
    let request = Heartbeat { wants_shutdown: true, ..world.heartbeat(leader.0) };
    let now = world.now();
    let plan = run_batch(&world.image, &mut world.sessions, now, &[Command::Heartbeat(request)]);
    assert!(plan.facts.iter().any(|fact| matches!(fact, Fact::PartitionsChanged(_))), "{:?}", plan.facts);
    for id in 1..=3 {
        let expected = if leader == b(id) { base.next() } else { base };
        match world.sessions.answer_heartbeat(&world.image, &world.heartbeat(id), world.mono, true) {
            HeartbeatDecision::Answer { answer, .. } => assert_eq!(answer.renews_at, expected, "broker {id}"),
            HeartbeatDecision::Silent => panic!("broker {id} is answered"),
        }
    }
}

#[test]
fn a_broker_whose_metadata_goes_back_must_register_again() {
    let mut world = World::of(2);
    world.pass(1_000, &[1, 2]);
    let mut copy = world.heartbeat(2);
    copy.applied.0 -= 1;
    assert_eq!(world.beat(copy), HeartbeatDecision::Silent);
    world.pass(200, &[1, 2]);
    assert!(world.broker(2).is_fenced());
    let mut back = world.heartbeat(2);
    back.wants_unfence = true;
    assert_eq!(code(&world.beat(back)), Some(ErrorCode::StaleBrokerEpoch), "it must register again");
    world.run(Command::Heartbeat(back)).expect("decided");
    assert!(world.broker(2).is_fenced());
    world.restart(2, 2);
    world.prove(2, &[]);
    world.unfence(2);
    assert!(world.broker(2).is_active());
}

#[test]
fn a_request_is_queued_once_per_lease() {
    let mut world = World::of(1);
    world.kill(&[1]);
    let mut beat = world.heartbeat(1);
    beat.wants_unfence = true;
    let submits = |world: &mut World| {
        matches!(
            world.sessions.answer_heartbeat(&world.image, &beat, world.mono, true),
            HeartbeatDecision::Answer { submit: true, .. }
        )
    };
    assert!(submits(&mut world));
    world.mono += 100;
    assert!(!submits(&mut world));
    world.mono += timers().lease_ms;
    assert!(submits(&mut world), "the first one may have been lost");
}

#[test]
fn the_reply_to_a_heartbeat_shows_a_fencing_later_in_the_batch() {
    let mut world = World::of(2);
    world.pass(1_000, &[1, 2]);
    let mut request = world.heartbeat(2);
    request.wants_shutdown = true;
    world.listen(2_200, &[1]);
    let plan = world.batch(&[Command::Heartbeat(request)]);
    match &plan.replies[0] {
        Ok(Reply::Heartbeat { answer, .. }) => assert!(answer.fenced),
        other => panic!("{other:?}"),
    }
    assert!(world.broker(2).is_fenced());
}

/// Changes the metadata. One of three brokers does not apply that for this long.
fn lag(world: &mut World, broker: u32, ms: Millis) {
    let others: Vec<u32> = (1..=3).filter(|id| *id != broker).collect();
    world.beat(world.heartbeat(broker));
    let stuck = world.image.batch_no;
    world.topic(&format!("after-{}", stuck.0), 1, 3, &[]);
    for _ in 0..ms / 100 {
        world.beat(Heartbeat { applied: stuck, ..world.heartbeat(broker) });
        world.pass(100, &others);
    }
}

#[test]
fn a_lagging_broker_loses_its_leaderships_but_stays_in_the_isr() {
    let mut world = World::of(3);
    let at = world.topic("lag", 1, 3, &[]);
    let leader = world.partition(at).leader.expect("led").0;
    lag(&mut world, leader, 2_500);
    let (now, isr, _) = world.roles(at);
    assert_ne!(now, Some(leader));
    assert_eq!(isr, vec![1, 2, 3]);
    assert!(world.broker(leader).is_active());
}

#[test]
fn brokers_that_lag_in_turn_do_not_pass_a_partition_back_and_forth() {
    let mut world = World::of(3);
    let at = world.topic("lag", 1, 3, &[]);
    world.pass(PREFERRED_HOLD_MS, &[1, 2, 3]);
    let leader = |world: &World| world.partition(at).leader.expect("led").0;
    let first_epoch = world.partition(at).leader_epoch.0;
    for _ in 0..6 {
        let overloaded = leader(&world);
        lag(&mut world, overloaded, 2_500);
    }
    assert_eq!(world.partition(at).leader_epoch.0 - first_epoch, 2, "each of the others is tried once");
    let last = leader(&world);
    lag(&mut world, last, 10_500);
    assert_ne!(leader(&world), last, "a leader that is far behind gives way all the same");
}

#[test]
fn heartbeats_show_which_brokers_have_yet_to_apply_a_batch() {
    let mut world = World::of(4);
    world.kill(&[4]);
    world.topic("t", 1, 3, &[]);
    let batch_no = world.image.batch_no;
    let behind = |world: &World| world.sessions.yet_to_apply(&world.image, batch_no);
    assert_eq!(behind(&world), [b(1), b(2), b(3)], "a fenced broker is not waited for");
    world.beat(world.heartbeat(2));
    assert_eq!(behind(&world), [b(1), b(3)]);
    world.listen(100, &[1, 3]);
    assert!(behind(&world).is_empty());
}

#[test]
fn the_number_of_contacts_is_limited() {
    let mut world = World::of(1);
    for id in 2..=(u32::try_from(BROKERS_MAX).expect("small") + 50) {
        let stranger = Heartbeat { broker: b(id), ..world.heartbeat(1) };
        world.sessions.on_heartbeat(&world.image, &stranger, world.mono);
    }
    assert!(world.sessions.contacts.len() <= BROKERS_MAX);
}

#[test]
fn only_the_heartbeat_of_a_new_broker_searches_a_full_table_of_contacts() {
    let mut world = World::of(1);
    let last = u32::try_from(BROKERS_MAX).expect("small");
    let mut contacts_after = |id| {
        let heartbeat = Heartbeat { broker: b(id), ..world.heartbeat(1) };
        assert!(world.sessions.on_heartbeat(&world.image, &heartbeat, world.mono));
        world.sessions.contacts.len()
    };
    (2..=last).for_each(|id| _ = contacts_after(id));
    assert_eq!(contacts_after(1), BROKERS_MAX);
    assert_eq!(contacts_after(last + 1), 2, "brokers that are not registered make room");
}

/// Decides the registration of another process of broker 2. Whether it is committed is open.
fn register_unconfirmed(world: &mut World) -> BrokerEpoch {
    let command = Register { previous_epoch: Some(world.epoch(2)), ..world.registration(2, 2) };
    let now = world.now();
    let plan = run_batch(&world.image, &mut world.sessions, now, &[Command::Register(Box::new(command))]);
    match &plan.replies[0] {
        Ok(Reply::Registered(registered)) => registered.epoch,
        other => panic!("not registered: {other:?}"),
    }
}

#[test]
fn a_registration_that_was_never_committed_is_forgotten() {
    type End = fn(&mut World);
    let ends: [(&str, End); 3] = [
        ("dropped", |world| world.sessions.batch_finished(false)),
        ("deposed", |world| world.sessions.step_down()),
        ("active again", |world| world.sessions.takeover(&world.image, world.mono)),
    ];
    for (how, end) in ends {
        let mut world = World::of(2);
        world.kill(&[2]);
        let lost = register_unconfirmed(&mut world);
        assert!(lost > world.epoch(2));
        end(&mut world);
        world.sessions.takeover(&world.image, world.mono);
        world.pass(500, &[1, 2]);
        assert!(world.sessions.contact(b(2), world.epoch(2)).is_some(), "{how}: its heartbeats count");
        world.unfence(2);
        assert!(world.broker(2).is_active(), "{how}: {:?}", world.why(2));
    }
}

#[test]
fn an_unconfirmed_registration_that_committed_is_known_from_its_first_heartbeat() {
    let mut world = World::of(2);
    world.kill(&[2]);
    let epoch = register_unconfirmed(&mut world);
    world.sessions.step_down();
    let mut beat = Heartbeat { epoch, ..world.heartbeat(2) };
    beat.applied = world.image.batch_no;
    assert!(world.sessions.on_heartbeat(&world.image, &beat, world.mono));
    assert!(world.sessions.contact(b(2), epoch).is_some());
}

#[test]
fn only_brokers_registered_before_the_takeover_confirm_the_history() {
    let timeout = timers().session_timeout_ms;
    let mut image = MetadataImage { batch_no: BatchNo(20), ..MetadataImage::default() };
    image.cluster.last_broker_epoch = BrokerEpoch(7);
    let mut sessions = Sessions::new(timers());
    let mut confirms = |image: &MetadataImage, now, epoch, applied| {
        sessions.takeover(image, now);
        sessions.on_history_confirmed(BrokerEpoch(epoch), BatchNo(applied));
        sessions.has_all_changes(now)
    };
    assert!(!confirms(&image, 0, 8, 21), "it registered later and may know only this controller's history");
    assert!(!confirms(&image, 0, 7, 19), "it may lack the same changes");
    assert!(confirms(&image, 0, 7, 20));
    image.cluster.last_broker_epoch = BrokerEpoch(8);
    assert!(!confirms(&image, timeout - 1, 8, 21), "this controller registered it a moment ago");
    assert!(confirms(&image, timeout, 8, 21), "no broker has objected for long enough");
    sessions.takeover(&image, 2 * timeout);
    assert!(!sessions.has_all_changes(3 * timeout - 1));
    assert!(sessions.has_all_changes(3 * timeout), "even if no broker is left from before");
}
