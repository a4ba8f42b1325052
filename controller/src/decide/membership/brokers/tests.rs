//! Registration, restart proofs, unfencing and clean shutdown.

use super::*;
use crate::decide::batch::run_batch;
use crate::decide::command::Command;
use crate::decide::sessions::HeartbeatDecision;
use crate::decide::tests::world::{World, assert_names, b, register, timers};
use protocol::ids::TopicPartition;
use protocol::metadata::record::METADATA_VERSION_MAX;
use protocol::metadata::recovery::{begin_again, next_incarnation};
use uuid::Uuid;

fn may_stop(decision: &HeartbeatDecision) -> bool {
    matches!(decision, HeartbeatDecision::Answer { answer, .. } if answer.may_stop)
}

fn assert_stale(error: &ApiError) {
    assert_eq!((error.code, error.field.as_str()), (ErrorCode::StaleBrokerView, "seen"), "{error}");
    assert!(!error.value.is_empty() && !error.limit.is_empty(), "{error}");
}

fn wants_to_stop(world: &World, id: u32) -> Heartbeat {
    Heartbeat { wants_shutdown: true, ..world.heartbeat(id) }
}

/// A partition that this broker leads as the only ISR member.
fn alone(world: &mut World, id: u32) -> TopicPartition {
    for _ in 0..50 {
        let name = format!("alone{}", world.image.topics.partition_count());
        let at = world.topic(&name, 1, 3, &[("min.insync.replicas", "1")]);
        if world.partition(at).leader == Some(b(id)) {
            world.set_isr(at, &[id]);
            return at;
        }
    }
    panic!("no topic is led by broker {id}");
}

#[test]
fn a_registration_begins_fenced_and_unproved() {
    let mut world = World::empty();
    let reply = world.run(Command::Register(Box::new(register(1, 1))));
    let batch_no = world.image.batch_no;
    assert_eq!(reply, Ok(Reply::Registered(Registered { epoch: BrokerEpoch(1), batch_no, proof_admissible: false })));
    assert!(world.broker(1).is_fenced() && !world.broker(1).proved);
}

#[test]
fn the_same_process_asking_again_gets_the_same_epoch() {
    let mut world = World::of(1);
    let first = world.registration(1, 2);
    world.run(Command::Register(Box::new(first.clone()))).expect("registered");
    let before = world.image.clone();
    let again = world.registration(1, 2);
    for command in [first.clone(), again] {
        let reply = world.run(Command::Register(Box::new(command)));
        assert!(matches!(reply, Ok(Reply::Registered(r)) if r.epoch == before.brokers.get(b(1)).expect("known").epoch));
        assert_eq!(world.image, before, "the answer was lost, not the registration");
    }
    world.prove(1, &[]);
    world.unfence(1);
    assert_stale(&world.refused(Command::Register(Box::new(first))));
    assert!(world.broker(1).is_active(), "a late copy of the request must not fence a live broker");
}

#[test]
fn a_new_process_with_the_same_directory_replaces_the_old_one_in_one_batch() {
    let mut world = World::of(2);
    let old = world.epoch(1);
    let registered = world.restart(1, 2);
    assert!(matches!(world.last_facts.as_slice(), [Fact::BrokerFenced(f), Fact::BrokerRegistered(r), ..]
        if f.epoch == old && r.epoch == registered.epoch));
    assert!(registered.epoch > old && world.broker(1).is_fenced());
}

#[test]
fn another_directory_is_refused_until_the_session_has_ended() {
    let mut world = World::of(2);
    let mut other = world.registration(1, 2);
    other.directories = vec![Uuid::from_u128(99)];
    let error = world.refused(Command::Register(Box::new(other.clone())));
    assert_names(&error, ErrorCode::DuplicateBroker, "broker_id", "1");
    world.kill(&[1]);
    let reply = world.run(Command::Register(Box::new(other)));
    assert!(matches!(reply, Ok(Reply::Registered(r)) if !r.proof_admissible), "{reply:?}");
}

/// The request of a process is decided in the same batch as the unfencing of its predecessor.
#[test]
fn a_registration_decided_with_the_unfencing_of_its_predecessor_is_repeated_and_loses_nothing() {
    let mut world = World::of(1);
    let at = world.topic("one", 1, 1, &[]);
    let unfenced = world.epoch(1);
    world.restart(1, 2);
    world.prove(1, &[at]);
    // The third process has the disk of the second, and an image in which that one is still fenced.
    let early = Register { previous_epoch: Some(unfenced), ..world.registration(1, 3) };
    let request = Heartbeat { wants_unfence: true, ..world.heartbeat(1) };
    world.sessions.on_heartbeat(&world.image, &request, world.mono);
    let plan = world.batch(&[Command::Heartbeat(request), Command::Register(Box::new(early))]);
    assert_stale(plan.replies[1].as_ref().expect_err("the epoch that it claims is outdated"));
    assert!(world.broker(1).is_active(), "the second process was unfenced, dead or not");
    let registered = world.restart(1, 3);
    assert!(registered.proof_admissible);
    world.prove(1, &[at]);
    world.unfence(1);
    world.pass(200, &[1]);
    assert_eq!(world.roles(at), (Some(1), vec![1], vec![]));
}

#[test]
fn a_late_registration_of_a_dead_process_does_not_affect_its_successor() {
    for let_in in [false, true] {
        let mut world = World::of(1);
        let at = world.topic("one", 1, 1, &[]);
        let late = Register { previous_epoch: Some(world.epoch(1)), ..world.registration(1, 2) };
        let successor = world.restart(1, 3);
        world.prove(1, &[at]);
        if let_in {
            world.unfence(1);
            world.pass(200, &[1]);
            assert_eq!(world.roles(at), (Some(1), vec![1], vec![]));
        }
        assert_stale(&world.refused(Command::Register(Box::new(late))));
        assert_eq!(world.epoch(1), successor.epoch);
        assert_eq!(world.broker(1).is_active(), let_in);
        world.unfence(1);
        world.pass(200, &[1]);
        assert!(world.restart(1, 4).proof_admissible);
        world.prove(1, &[at]);
        assert_eq!(world.roles(at), (None, vec![], vec![1]));
    }
}

#[test]
fn a_dead_process_registered_before_its_successor_costs_another_attempt_but_no_proof() {
    let mut world = World::of(1);
    let at = world.topic("one", 1, 1, &[]);
    let unfenced = world.epoch(1);
    let dead = Register { previous_epoch: Some(unfenced), ..world.registration(1, 2) };
    let living = Register { previous_epoch: Some(unfenced), ..world.registration(1, 3) };
    let plan = world.batch(&[Command::Register(Box::new(dead)), Command::Register(Box::new(living.clone()))]);
    assert!(plan.replies[0].is_ok());
    assert_stale(plan.replies[1].as_ref().expect_err("another process was registered before"));
    let fresh = Register { seen: world.image.brokers.view(b(1)), ..living };
    let reply = world.run(Command::Register(Box::new(fresh)));
    assert!(matches!(reply, Ok(Reply::Registered(r)) if r.proof_admissible), "{reply:?}");
    world.prove(1, &[at]);
    assert_eq!(world.roles(at), (None, vec![], vec![1]));
}

#[test]
fn a_broker_with_an_empty_or_old_disk_can_register_but_proves_nothing() {
    let directories = [None, Some(vec![Uuid::from_u128(0xe0)])];
    for (directory, claim) in directories.into_iter().zip([Some(BrokerEpoch(1)), None]) {
        let mut world = World::of(1);
        world.restart(1, 2);
        world.prove(1, &[]);
        world.unfence(1);
        world.kill(&[1]);
        let blind = Register { previous_epoch: claim, ..register(1, 3) };
        let blind = Register { directories: directory.unwrap_or(blind.directories.clone()), ..blind };
        let error = world.refused(Command::Register(Box::new(blind.clone())));
        assert_stale(&error);
        assert!(
            error.limit.contains("registered 2, last unfenced 2"),
            "the refusal names what it should have seen: {error}"
        );
        let reply = world.run(Command::Register(Box::new(Register { seen: world.image.brokers.view(b(1)), ..blind })));
        assert!(matches!(reply, Ok(Reply::Registered(r)) if !r.proof_admissible), "{reply:?}");
    }
}

#[test]
fn two_processes_with_one_id_do_not_lock_each_other_out() {
    let mut world = World::of(1);
    let (one, two) = (world.registration(1, 2), world.registration(1, 3));
    let plan = world.batch(&[Command::Register(Box::new(one)), Command::Register(Box::new(two.clone()))]);
    assert!(plan.replies[0].is_ok() && plan.replies[1].is_err());
    let again = Register { seen: world.image.brokers.view(b(1)), ..two };
    world.run(Command::Register(Box::new(again))).expect("it has seen the registration of the first process");
    let stranger = Register { directories: vec![Uuid::from_u128(99)], ..world.registration(1, 4) };
    assert_names(&world.refused(Command::Register(Box::new(stranger))), ErrorCode::DuplicateBroker, "broker_id", "1");
}

#[test]
fn a_lost_registration_can_be_repeated_on_another_controller() {
    let mut world = World::of(2);
    let unfenced = world.epoch(1);
    let command = Register { previous_epoch: Some(unfenced), ..world.registration(1, 2) };
    // Decided, but never written.
    let now = world.now();
    run_batch(&world.image, &mut world.sessions, now, &[Command::Register(Box::new(command.clone()))]);
    world.sessions.batch_finished(false);
    world.sessions.step_down();
    world.sessions.takeover(&world.image, world.mono);
    let reply = world.run(Command::Register(Box::new(command)));
    assert!(matches!(reply, Ok(Reply::Registered(r)) if r.proof_admissible), "{reply:?}");
}

#[test]
fn errors_about_registrations_name_field_value_and_limit() {
    let mut world = World::of(1);
    let mut bad = |change: fn(&mut Register), code, field, value| {
        let mut command = register(2, 1);
        change(&mut command);
        assert_names(&world.refused(Command::Register(Box::new(command))), code, field, value);
    };
    bad(|c| c.directories.clear(), ErrorCode::InvalidRequest, "directories", "0");
    const NEXT: u16 = METADATA_VERSION_MAX + 1;
    bad(
        |c| (c.min_metadata_version, c.max_metadata_version) = (NEXT, NEXT + 1),
        ErrorCode::UnsupportedVersion,
        "metadata.version",
        &format!("{NEXT} to {}", NEXT + 1),
    );
}

#[test]
fn a_restart_proof_needs_the_same_directory_and_the_last_unfenced_epoch() {
    type Change = fn(&mut Register, BrokerEpoch);
    let cases: [(&str, Change, bool); 4] = [
        ("knows it", |c, e| c.previous_epoch = Some(e), true),
        ("knows none", |c, _| c.previous_epoch = None, false),
        ("knows an older one", |c, e| c.previous_epoch = Some(BrokerEpoch(e.0 - 1)), false),
        ("another disk", |c, e| (c.previous_epoch, c.directories) = (Some(e), vec![Uuid::from_u128(9)]), false),
    ];
    for (name, change, admitted) in cases {
        let mut world = World::of(3);
        let unfenced = world.broker(2).last_unfenced_epoch.expect("it took part");
        world.kill(&[2]);
        let mut command = world.registration(2, 2);
        change(&mut command, unfenced);
        let reply = world.run(Command::Register(Box::new(command)));
        assert!(matches!(reply, Ok(Reply::Registered(r)) if r.proof_admissible == admitted), "{name}: {reply:?}");
    }
}

#[test]
fn a_disk_whose_registrations_a_recovery_has_lost_can_prove_its_logs_unless_it_was_refused() {
    let mut world = World::of(3);
    let (older, lost) = (BrokerEpoch(world.epoch(2).0 - 1), BrokerEpoch(world.epoch(3).0 + 5));
    world.image = begin_again(&world.image, next_incarnation(1, 7), 3);
    world.sessions = Sessions::new(timers());
    world.sessions.takeover(&world.image, world.mono);
    for (process, (claimed, admitted)) in (2..).zip([(lost, true), (lost, true), (older, false), (lost, false)]) {
        let command = Register { previous_epoch: Some(claimed), ..world.registration(2, process) };
        let reply = world.run(Command::Register(Box::new(command)));
        assert!(matches!(reply, Ok(Reply::Registered(r)) if r.proof_admissible == admitted), "{process}: {reply:?}");
    }
}

#[test]
fn no_proof_is_accepted_after_a_second_crash_before_unfencing() {
    let mut world = World::of(2);
    assert!(world.restart(1, 2).proof_admissible);
    assert!(
        !world.restart(1, 3).proof_admissible,
        "the first start may have repaired damage that the proof would have to report"
    );
}

#[test]
fn a_restarted_broker_stays_in_isr_and_elr_only_where_it_proves_its_data() {
    let mut world = World::of(3);
    let (kept, lost) = (alone(&mut world, 1), alone(&mut world, 1));
    let shared = world.topic("shared", 1, 3, &[("min.insync.replicas", "3")]);
    world.restart(1, 2);
    assert_eq!(world.roles(kept), (None, vec![], vec![1]));
    assert_eq!((world.roles(shared).1, world.roles(shared).2), (vec![2, 3], vec![1]));
    world.prove(1, &[kept]);
    assert!(world.broker(1).proved);
    assert_eq!(world.roles(kept).2, vec![1]);
    assert_eq!(world.roles(lost), (None, vec![], vec![]));
    assert!(world.roles(shared).2.is_empty(), "it leaves the ELR, too");
}

/// With many partitions, a proof may be processed before the broker has left every ISR. It must not then move from the
/// ISR to the ELR.
#[test]
fn a_restarted_broker_that_is_still_in_an_isr_leaves_it_without_a_proof() {
    let mut world = World::of(3);
    let (kept, lost) = (alone(&mut world, 1), alone(&mut world, 1));
    let old = BrokerRef { broker: b(1), epoch: world.epoch(1) };
    let again = BrokerRegistered {
        broker: b(1),
        epoch: BrokerEpoch(world.image.cluster.last_broker_epoch.0 + 1),
        process_id: Uuid::from_u128(77),
        internal: world.broker(1).internal.clone(),
        client: world.broker(1).client.clone(),
        locality: world.broker(1).locality.clone(),
        directories: world.broker(1).directories.clone(),
        min_metadata_version: 1,
        max_metadata_version: METADATA_VERSION_MAX,
        seen: world.image.brokers.view(b(1)),
        proof_admissible: true,
    };
    world.apply(vec![Fact::BrokerFenced(old), Fact::BrokerRegistered(again)]);
    assert_eq!((world.roles(kept).1, world.roles(lost).1), (vec![1], vec![1]));
    world.prove(1, &[kept]);
    assert_eq!(world.roles(kept), (None, vec![], vec![1]));
    assert_eq!(world.roles(lost), (None, vec![], vec![]));
}

#[test]
fn a_proof_that_is_not_accepted_keeps_nothing() {
    let mut world = World::of(3);
    let at = alone(&mut world, 1);
    world.kill(&[1]);
    let mut command = world.registration(1, 2);
    command.previous_epoch = Some(BrokerEpoch(0));
    world.run(Command::Register(Box::new(command))).expect("registered");
    world.prove(1, &[at]);
    assert!(world.broker(1).proved);
    assert_eq!(world.roles(at), (None, vec![], vec![]), "offline until an operator decides");
    world.unfence(1);
    assert!(world.broker(1).is_active());
    assert_eq!(world.partition(at).leader, None, "its return does not make it a candidate");
}

#[test]
fn a_proof_in_chunks_counts_once_it_is_complete() {
    let mut world = World::of(3);
    let (first, second) = (alone(&mut world, 1), alone(&mut world, 1));
    world.restart(1, 2);
    let mut chunk = |at: TopicPartition, last: bool| {
        let command = ProveRestart { broker: b(1), epoch: world.epoch(1), proved: vec![at], last };
        world.run(Command::ProveRestart(command)).expect("taken");
        world.broker(1).proved
    };
    assert!(!chunk(first, false));
    assert!(chunk(second, true));
    assert_eq!((world.roles(first).2, world.roles(second).2), (vec![1], vec![1]));
}

#[test]
fn a_new_controller_needs_the_whole_proof_again() {
    let mut world = World::of(3);
    let at = alone(&mut world, 1);
    world.restart(1, 2);
    let half = ProveRestart { broker: b(1), epoch: world.epoch(1), proved: vec![at], last: false };
    world.run(Command::ProveRestart(half)).expect("taken");
    world.sessions.step_down();
    world.sessions.takeover(&world.image, world.mono);
    world.prove(1, &[]);
    assert!(world.roles(at).2.is_empty(), "the new controller does not know the first half");
}

#[test]
fn no_broker_is_unfenced_before_its_restart_is_proved() {
    let mut world = World::of(2);
    world.restart(2, 2);
    world.unfence(2);
    assert!(world.broker(2).is_fenced());
    assert!(world.why(2)[0].contains("restart proof"), "{:?}", world.why(2));
    world.prove(2, &[]);
    world.unfence(2);
    assert!(world.broker(2).is_active());
}

#[test]
fn no_broker_is_unfenced_before_it_has_applied_its_registration() {
    let mut world = World::of(2);
    let before = world.image.batch_no;
    world.restart(2, 2);
    world.prove(2, &[]);
    let early = Heartbeat { wants_unfence: true, applied: before, ..world.heartbeat(2) };
    world.beat(early);
    assert!(world.broker(2).is_fenced());
    world.sessions.step_down();
    world.sessions.takeover(&world.image, world.mono);
    world.run(Command::Heartbeat(early)).expect("decided");
    assert!(world.broker(2).is_fenced(), "nor by a new controller");
}

#[test]
fn no_broker_is_unfenced_before_it_has_left_its_former_isrs() {
    let mut world = World::of(2);
    let at = world.topic("t", 1, 2, &[]);
    let id = world.partition(at).leader.expect("led").0;
    let reference = BrokerRef { broker: b(id), epoch: world.epoch(id) };
    world.apply(vec![Fact::BrokerFenced(reference)]);
    let request = Heartbeat { wants_unfence: true, ..world.heartbeat(id) };
    world.sessions.on_heartbeat(&world.image, &request, world.mono);
    world.batch(&[Command::Heartbeat(request)]);
    assert!(world.broker(id).is_fenced(), "it still led the partition in the image");
    assert_ne!(world.partition(at).leader, Some(b(id)), "background work of the same batch moved it");
    world.batch(&[Command::Heartbeat(Heartbeat { applied: world.image.batch_no, ..request })]);
    let fresh = Heartbeat { applied: world.image.batch_no, ..request };
    world.beat(fresh);
    assert!(world.broker(id).is_active());
}

#[test]
fn a_restarted_leader_with_everything_proved_leads_in_a_new_epoch() {
    let mut world = World::of(1);
    let at = world.topic("one", 1, 1, &[]);
    assert_eq!(world.partition(at).leader_epoch.0, 0);
    world.restart(1, 2);
    assert_eq!(world.roles(at), (None, vec![], vec![1]));
    world.prove(1, &[at]);
    world.unfence(1);
    world.pass(200, &[1]);
    assert_eq!(world.roles(at), (Some(1), vec![1], vec![]));
    assert_eq!(world.partition(at).leader_epoch.0, 2, "raised once for the loss and once for the election");
}

#[test]
fn a_fenced_process_that_is_still_running_returns_under_its_registration() {
    let mut world = World::of(3);
    let epoch = world.epoch(3);
    world.kill(&[3]);
    world.unfence(3);
    assert!(world.broker(3).is_active() && world.epoch(3) == epoch);
}

#[test]
fn a_clean_shutdown_moves_leaders_and_waits_until_every_active_broker_knows() {
    let mut world = World::of(3);
    let at = world.topic("t", 6, 3, &[]);
    world.pass(100, &[1, 2, 3]);
    let lagging = world.image.batch_no;
    let request = wants_to_stop(&world, 1);
    assert!(!may_stop(&world.beat(request)));
    assert_eq!(world.broker(1).state, BrokerState::ShuttingDown);
    let bound = |p: &protocol::metadata::topics::Partition| p.leader == Some(b(1)) || p.isr.contains(&b(1));
    let topic = world.image.topics.get(at.topic).expect("live");
    assert!(topic.partitions.iter().all(|p| !bound(p) && p.leader.is_some()));
    let slow = Heartbeat { applied: lagging, ..world.heartbeat(3) };
    world.beat(world.heartbeat(2));
    world.beat(slow);
    assert!(!may_stop(&world.beat(wants_to_stop(&world, 1))), "broker 3 may still send clients to it");
    world.beat(world.heartbeat(3));
    assert!(may_stop(&world.beat(wants_to_stop(&world, 1))));
}

#[test]
fn the_only_replica_may_stop_and_stays_eligible() {
    let mut world = World::of(1);
    let at = world.topic("one", 1, 1, &[]);
    world.beat(wants_to_stop(&world, 1));
    assert_eq!(world.roles(at), (None, vec![], vec![1]));
    assert!(may_stop(&world.beat(wants_to_stop(&world, 1))));
}

#[test]
fn a_fenced_broker_may_stop_at_once() {
    let mut world = World::of(2);
    world.kill(&[2]);
    assert!(may_stop(&world.beat(wants_to_stop(&world, 2))));
    assert!(world.broker(2).is_fenced());
}

#[test]
fn the_reason_why_a_broker_is_still_fenced_is_given() {
    let mut world = World::of(2);
    world.kill(&[2]);
    world.mono += timers().session_timeout_ms;
    let why = world.why(2);
    assert!(why.iter().any(|w| w.contains("heartbeats have stopped")), "{why:?}");
}
