//! Elections that may lose records.

use super::*;
use crate::decide::batch::run_batch;
use crate::decide::command::{Command, Heartbeat};
use crate::decide::events::Round;
use crate::decide::health;
use crate::decide::tests::world::*;
use protocol::ids::{BrokerEpoch, LeaderEpoch};
use protocol::metadata::record::{ConfigResource, RecoveryState};
use std::collections::BTreeSet;

/// An unclean election for partition 0 of a topic.
fn unclean(topic: &str) -> wire::ElectLeadersRequest {
    wire::ElectLeadersRequest { unclean: true, ..election(topic) }
}

/// The same without waiting for replicas that have not reported.
fn forced(topic: &str) -> wire::ElectLeadersRequest {
    wire::ElectLeadersRequest { now: true, ..unclean(topic) }
}

/// The same for this broker.
fn choose(broker: u32, topic: &str) -> wire::ElectLeadersRequest {
    wire::ElectLeadersRequest { chosen: broker.into(), ..unclean(topic) }
}

/// Three brokers. Broker 1 led the partition as the only ISR member and restarted without a proof, so no replica is
/// known to hold every committed record.
fn offline(policy: &str) -> (World, TopicPartition) {
    let mut world = World::of(3);
    let configs = [("min.insync.replicas", "1"), ("unclean.recovery.policy", policy)];
    let topics: Vec<_> = (0..20).map(|n| world.topic(&format!("t{n}"), 1, 3, &configs)).collect();
    let led = |at: &&TopicPartition| world.partition(**at).leader == Some(b(1));
    let at = *topics.iter().find(led).expect("one of them is led by broker 1");
    world.set_isr(at, &[1]);
    world.restart(1, 2);
    world.prove(1, &[]);
    assert_eq!(world.roles(at), (None, vec![], vec![]));
    (world, at)
}

fn name(world: &World, at: TopicPartition) -> String {
    world.image.topics.get(at.topic).expect("live").name.clone()
}

fn report_end(world: &mut World, id: u32, at: TopicPartition, last_epoch: Option<u32>, log_end: u64, damaged: bool) {
    let leader_epoch = world.partition(at).leader_epoch;
    let end = ReportedEnd { at, leader_epoch, last_epoch, log_end, log_start: 0, damaged };
    let command = ReportLogEnds { broker: b(id), epoch: world.epoch(id), ends: vec![end] };
    world.run(Command::ReportLogEnds(command)).expect("accepted");
}

#[test]
fn an_unclean_election_needs_reports_and_takes_the_longest_log() {
    let (mut world, at) = offline("manual");
    let name = name(&world, at);
    let result = world.elect(unclean(&name));
    assert_eq!(code(&result.error), Some(ErrorCode::EligibleLeadersNotAvailable));
    assert_eq!(result.survivors.len(), 3);
    assert!(result.survivors.iter().all(|s| !s.answered));
    report_end(&mut world, 1, at, Some(1), 900, true);
    report_end(&mut world, 2, at, Some(0), 500, false);
    report_end(&mut world, 3, at, Some(1), 40, false);
    let epoch = world.partition(at).leader_epoch;
    let dry = wire::ElectLeadersRequest { dry_run: true, ..unclean(&name) };
    assert_eq!(code(&world.elect(dry).error), None);
    assert_eq!(world.partition(at).leader, None);
    let result = world.elect(unclean(&name));
    assert_eq!((result.error, result.leader_id, result.leader_epoch), (None, 3, epoch.0 + 1));
    assert!(result.text.contains("log end 40"), "{}", result.text);
    let kept = world.image.topics.last_unclean(at).expect("recorded").clone();
    assert_eq!((kept.leader, kept.last_epoch, kept.log_end), (b(3), Some(1), 40));
    assert_eq!((kept.forced_now, kept.at_ms), (false, WALL_0));
    assert_eq!(world.roles(at), (Some(3), vec![3], vec![]));
    assert_eq!(world.partition(at).unclean_epoch, Some(world.partition(at).leader_epoch));
}

#[test]
fn a_log_with_a_later_epoch_wins_over_a_longer_one() {
    let (mut world, at) = offline("manual");
    let name = name(&world, at);
    report_end(&mut world, 1, at, None, 0, false);
    report_end(&mut world, 2, at, Some(3), 10, false);
    report_end(&mut world, 3, at, Some(2), 10_000, false);
    assert_eq!(world.elect(unclean(&name)).leader_id, 2);
}

#[test]
fn among_equal_logs_active_brokers_and_preference_order_decide() {
    let (mut world, at) = offline("manual");
    let name = name(&world, at);
    let order: Vec<_> = world.partition(at).replicas.iter().map(|b| b.0).filter(|id| *id != 1).collect();
    (1..=3).for_each(|id| report_end(&mut world, id, at, Some(0), 5, false));
    assert!(world.broker(1).is_fenced());
    assert_eq!(world.elect(unclean(&name)).leader_id, order[0]);
}

#[test]
fn recovery_ends_at_once_if_the_leader_alone_satisfies_the_rule() {
    let (mut world, at) = offline("manual");
    let name = name(&world, at);
    (1..=3).for_each(|id| report_end(&mut world, id, at, Some(0), u64::from(id), false));
    world.elect(unclean(&name));
    assert_eq!(world.partition(at).recovery, RecoveryState::Recovered);
}

#[test]
fn replicas_that_did_not_report_are_waited_for() {
    let (mut world, at) = offline("manual");
    let name = name(&world, at);
    report_end(&mut world, 2, at, Some(0), 5, false);
    report_end(&mut world, 3, at, Some(0), 4, false);
    let result = world.elect(unclean(&name));
    assert_eq!(code(&result.error), Some(ErrorCode::RefusedBySafetyRule));
    assert!(result.text.contains("broker 1"), "{}", result.text);
    let wait = slow(600_000);
    world.mono += wait - 1;
    assert_eq!(code(&world.elect(unclean(&name)).error), Some(ErrorCode::RefusedBySafetyRule));
    world.mono += 1;
    assert_eq!(world.elect(unclean(&name)).leader_id, 2);
    assert!(!world.image.topics.last_unclean(at).expect("recorded").forced_now);
}

/// How long a lease and this grace last on a clock that runs slower by a tenth.
fn slow(grace: u64) -> u64 {
    let own = timers().lease_ms + grace;
    own + own.div_ceil(10)
}

fn set_grace(world: &mut World, ms: Option<u64>, validate_only: bool) {
    let (key, cluster) = ("lease.grace.ms", wire::ResourceKind::ResourceCluster);
    let request = match ms {
        Some(ms) => configs(cluster, "", &[(key, ms.to_string().as_str())], &[]),
        None => configs(cluster, "", &[], &[key]),
    };
    world.execute(wire::AlterConfigsRequest { validate_only, ..request }).expect("set");
}

/// How long an election still waits for broker 1, in ms.
fn left(world: &World, at: TopicPartition) -> u64 {
    let waiting = waits(&world.image, &world.sessions, world.now(), world.partition(at), at);
    waiting.iter().find(|(broker, _)| *broker == b(1)).map_or(0, |(_, ms)| *ms)
}

#[test]
fn a_lowered_grace_time_counts_only_once_no_broker_can_apply_the_old_one() {
    let (mut world, at) = offline("manual");
    set_grace(&mut world, Some(1_000), false);
    assert_eq!(left(&world, at), slow(600_000), "broker 1 may have renewed on the old value");
    // Lowered again while waiting: the wait begins again, still with the first value.
    world.mono += 300_000;
    set_grace(&mut world, Some(0), false);
    set_grace(&mut world, Some(5), true);
    world.work();
    let key = (ConfigResource::Cluster, "lease.grace.lowered.from.ms");
    world.mono += slow(600_000) - 1;
    world.work();
    assert_eq!(world.image.configs.get(key.0, key.1), Some("600000"));
    world.mono += 1;
    world.work();
    assert_eq!(world.image.configs.get(key.0, key.1), None, "no broker can apply it any more");
    // Raising shortens nothing, unsetting may lower.
    set_grace(&mut world, Some(700_000), false);
    assert_eq!(world.image.configs.get(key.0, key.1), None);
    set_grace(&mut world, None, false);
    assert_eq!(world.image.configs.get(key.0, key.1), Some("700000"));
    // Another controller finds it in the image and begins the wait again.
    world.sessions.step_down();
    world.sessions.takeover(&world.image, world.mono);
    world.work();
    assert_eq!(left(&world, at), slow(700_000));
    world.mono += slow(700_000) - 1;
    world.work();
    assert!(world.image.configs.get(key.0, key.1).is_some());
    world.mono += 1;
    world.work();
    assert!(world.image.configs.get(key.0, key.1).is_none());
    let set = configs(wire::ResourceKind::ResourceCluster, "", &[(key.1, "1")], &[]);
    assert_names(&world.refused(execute(set)), ErrorCode::InvalidConfig, "config key", key.1);
}

#[test]
fn a_forced_election_skips_the_wait_and_is_recorded_as_forced() {
    let (mut world, at) = offline("manual");
    let name = name(&world, at);
    report_end(&mut world, 2, at, Some(0), 5, false);
    assert_eq!(world.elect(forced(&name)).leader_id, 2);
    assert!(world.image.topics.last_unclean(at).expect("recorded").forced_now);
}

#[test]
fn a_new_controller_counts_the_wait_from_its_takeover() {
    let (mut world, at) = offline("manual");
    let name = name(&world, at);
    world.mono += 3_600_000;
    world.sessions.step_down();
    world.sessions.takeover(&world.image, world.mono);
    report_end(&mut world, 2, at, Some(0), 5, false);
    let result = world.elect(unclean(&name));
    assert_eq!(
        code(&result.error),
        Some(ErrorCode::RefusedBySafetyRule),
        "its predecessor may have renewed a lease just before"
    );
}

/// Every replica has reported. But the disk of this controller may have been replaced by an old copy.
#[test]
fn a_new_controller_elects_uncleanly_only_once_a_broker_has_confirmed_its_history() {
    let (mut world, at) = offline("longest");
    world.sessions.step_down();
    world.sessions.takeover(&world.image, world.mono);
    (1..=3).for_each(|id| report_end(&mut world, id, at, Some(0), u64::from(id), false));
    world.work();
    assert_eq!(world.partition(at).leader, None, "not by the topic's policy");
    let name = name(&world, at);
    let refused = world.elect(unclean(&name));
    assert_eq!(code(&refused.error), Some(ErrorCode::RefusedBySafetyRule), "{refused:?}");
    world.pass(1_000, &[1, 2, 3]);
    assert_eq!(world.partition(at).leader, Some(b(3)));
}

#[test]
fn reports_from_another_epoch_or_registration_do_not_count() {
    let (mut world, at) = offline("manual");
    let leader_epoch = world.partition(at).leader_epoch;
    let end = ReportedEnd { at, leader_epoch, last_epoch: Some(0), log_end: 9, log_start: 0, damaged: false };
    let old = ReportedEnd { leader_epoch: LeaderEpoch(leader_epoch.0 - 1), ..end };
    let command = ReportLogEnds { broker: b(2), epoch: world.epoch(2), ends: vec![old] };
    world.run(Command::ReportLogEnds(command)).expect("ignored");
    let stale = ReportLogEnds { broker: b(2), epoch: BrokerEpoch(0), ends: vec![end] };
    assert_eq!(world.refused(Command::ReportLogEnds(stale)).code, ErrorCode::StaleBrokerEpoch);
    report_end(&mut world, 3, at, Some(0), 9, false);
    world.restart(3, 2);
    let survivors = survivors(&world.image, &world.sessions, at);
    assert!(survivors.iter().all(|s| !s.answered), "the report of an earlier process does not count: {survivors:?}");
}

#[test]
fn an_operator_may_choose_a_replica_that_reported_and_is_active() {
    let (mut world, at) = offline("manual");
    let name = name(&world, at);
    (1..=3).for_each(|id| report_end(&mut world, id, at, Some(0), 100 - u64::from(id), false));
    assert_eq!(code(&world.elect(choose(1, &name)).error), Some(ErrorCode::RefusedBySafetyRule), "fenced");
    assert_eq!(code(&world.elect(choose(9, &name)).error), Some(ErrorCode::InvalidRequest));
    assert_eq!(world.elect(choose(3, &name)).leader_id, 3);
}

#[test]
fn the_result_lists_what_every_replica_had_reported() {
    for dry_run in [true, false] {
        let (mut world, at) = offline("manual");
        let name = name(&world, at);
        report_end(&mut world, 2, at, Some(0), 97, false);
        report_end(&mut world, 3, at, Some(1), 98, false);
        let result = world.elect(wire::ElectLeadersRequest { dry_run, ..forced(&name) });
        assert_eq!(result.error, None);
        let reported = |s: &wire::Survivor| (s.broker_id, s.answered, s.last_epoch, s.log_end);
        let reported: BTreeSet<_> = result.survivors.iter().map(reported).collect();
        let all = [(1, false, -1, 0), (2, true, 0, 97), (3, true, 1, 98)];
        assert_eq!(reported, all.into(), "dry run: {dry_run}");
    }
}

#[test]
fn a_damaged_log_is_elected_only_if_its_broker_is_named() {
    let (mut world, at) = offline("manual");
    let name = name(&world, at);
    (1..=3).for_each(|id| report_end(&mut world, id, at, Some(0), u64::from(id), true));
    assert_eq!(code(&world.elect(unclean(&name)).error), Some(ErrorCode::EligibleLeadersNotAvailable));
    assert_eq!(world.elect(choose(2, &name)).leader_id, 2);
}

#[test]
fn an_election_waits_for_the_longest_log_if_its_broker_is_fenced() {
    let (mut world, at) = offline("manual");
    let name = name(&world, at);
    (1..=3).for_each(|id| report_end(&mut world, id, at, Some(0), 100 - u64::from(id), false));
    assert_eq!(code(&world.elect(unclean(&name)).error), Some(ErrorCode::RefusedBySafetyRule));
    world.unfence(1);
    assert_eq!(world.elect(unclean(&name)).leader_id, 1);
}

#[test]
fn a_partition_with_a_leader_is_left_alone() {
    let mut world = World::of(2);
    let at = world.topic("t", 1, 2, &[]);
    let before = world.partition(at).clone();
    let result = world.elect(unclean("t"));
    assert_eq!((code(&result.error), result.survivors), (Some(ErrorCode::ElectionNotNeeded), vec![]));
    assert!(result.error.is_some_and(|error| error.message.contains("no election is needed")));
    assert_eq!(world.partition(at), &before);
}

#[test]
fn policy_longest_elects_by_itself_once_all_have_reported() {
    let (mut world, at) = offline("longest");
    report_end(&mut world, 2, at, Some(0), 5, false);
    report_end(&mut world, 3, at, Some(0), 9, false);
    world.pass(2_000, &[1, 2, 3]);
    assert_eq!(world.partition(at).leader, None, "broker 1 may hold more");
    report_end(&mut world, 1, at, Some(0), 2, false);
    world.pass(1_000, &[1, 2, 3]);
    assert_eq!(world.roles(at), (Some(3), vec![3], vec![]));
    assert_eq!(world.image.topics.last_unclean(at).expect("recorded").log_end, 9);
}

#[test]
fn policy_longest_elects_without_silent_replicas_after_the_grace_time() {
    for (policy, elected) in [("longest", true), ("manual", false)] {
        let (mut world, at) = offline(policy);
        report_end(&mut world, 2, at, Some(0), 5, false);
        report_end(&mut world, 3, at, Some(0), 9, false);
        world.mono += slow(600_000);
        world.pass(1_000, &[2, 3]);
        assert_eq!(world.partition(at).leader.is_some(), elected, "{policy}");
    }
}

#[test]
fn a_replica_with_every_committed_record_is_elected_if_there_is_one() {
    let mut world = World::of(2);
    let at = world.topic("t", 1, 2, &[("min.insync.replicas", "1")]);
    let leader = world.partition(at).leader.expect("led").0;
    world.set_isr(at, &[leader]);
    world.kill(&[leader]);
    assert_eq!(world.roles(at), (None, vec![], vec![leader]));
    let other = 3 - leader;
    report_end(&mut world, other, at, Some(9), 9_999, false);
    let back = Heartbeat { wants_unfence: true, ..world.heartbeat(leader) };
    world.sessions.on_heartbeat(&world.image, &back, world.mono);
    // One batch: the former leader returns, and an operator asks for an unclean election.
    world.batch(&[Command::Heartbeat(back), execute(forced("t"))]);
    assert_eq!(world.partition(at).leader, Some(b(leader)));
    assert!(world.image.topics.last_unclean(at).is_none());
}

const UNSYNCED: (&str, &str) = ("flush.policy", "os");

/// All three brokers lose power and come back without a proof, those in `replaced` with a new disk.
fn after_power_failure(mut world: World, configs: &[(&str, &str)], replaced: &[u32]) -> (World, TopicPartition) {
    let at = world.topic("t", 1, 3, configs);
    world.kill(&[1, 2, 3]);
    for id in 1..=3 {
        let mut command = world.registration(id, 2);
        command.locality = world.broker(id).locality.clone();
        command.previous_epoch = world.broker(id).last_unfenced_epoch;
        if replaced.contains(&id) {
            (command.directories, command.previous_epoch) = (vec![uuid::Uuid::from_u128(900 + u128::from(id))], None);
        }
        world.run(Command::Register(Box::new(command))).expect("registered");
        world.prove(id, &[]);
        world.unfence(id);
    }
    assert_eq!(world.roles(at), (None, vec![], vec![]));
    (world, at)
}

/// Who leads a while after brokers 1 to 3 have reported these log ends.
fn leader_after((mut world, at): (World, TopicPartition), ends: [u64; 3], damaged: &[u32]) -> Option<u32> {
    for (id, end) in (1..).zip(ends) {
        report_end(&mut world, id, at, (end > 0).then_some(0), end, damaged.contains(&id));
    }
    world.pass(3_000, &[1, 2, 3]);
    world.roles(at).0
}

#[test]
fn a_topic_without_syncs_recovers_from_a_power_failure_once_all_replicas_have_reported() {
    let (mut world, at) = after_power_failure(World::of(3), &[UNSYNCED], &[]);
    report_end(&mut world, 1, at, Some(0), 5, false);
    report_end(&mut world, 3, at, Some(0), 7, false);
    world.mono += slow(600_000);
    world.pass(3_000, &[1, 2, 3]);
    assert_eq!(world.roles(at).0, None, "however long it takes: broker 2 may have more");
    report_end(&mut world, 2, at, Some(0), 9, false);
    world.pass(1_000, &[1, 2, 3]);
    assert_eq!(world.roles(at).0, Some(2));
    let told = history(&world.image, world.image.topics.get(at.topic).expect("live"), 0);
    assert!(told.len() == 1 && told[0].contains("offset 9"), "{told:?}");
    let notes = |wall_ms| {
        let reports = health::Reports { wall_ms, ..Default::default() };
        let found = health::verdict(&world.image, &reports, world.mono);
        found.into_iter().filter(|f| f.kind == health::Kind::UncleanElection).map(|f| f.why).collect::<String>()
    };
    assert!(notes(world.now().wall).ends_with("t/0 at offset 9"));
    assert_eq!(notes(world.now().wall + crate::decide::limits::UNCLEAN_SHOWN_MS), "");
}

/// Health shows the election for a day from that date.
#[test]
fn a_controller_with_a_wrong_clock_neither_misdates_an_unclean_election_nor_ends_its_note() {
    let (mut world, at) = after_power_failure(World::of(3), &[UNSYNCED], &[]);
    world.mono += slow(600_000);
    world.pass(3_000, &[1, 2, 3]);
    world.sessions.progress.unclean_check_at = world.mono + UNCLEAN_CHECK_MS;
    (1..=3).for_each(|id| report_end(&mut world, id, at, Some(0), 5, false));
    world.listen(1_000, &[1, 2, 3]);
    let right = world.now();
    let behind = Now { wall: 0, ..right };
    let plan = run_batch(&world.image, &mut world.sessions, behind, &[Command::Tick]);
    let round = Round { image: &world.image, sessions: &world.sessions, now: behind, commands: Vec::new() };
    world.recorder.take_new();
    world.recorder.record(&round, &plan.facts);
    let dates: BTreeSet<_> = world.recorder.take_new().iter().map(|event| event.at_ms).collect();
    world.apply(plan.facts);
    assert_eq!(dates, [right.wall].into());
    assert_eq!(world.image.topics.last_unclean(at).map(|election| election.at_ms), Some(right.wall));
    assert_eq!(world.sessions.time_reached(Now { wall: 2 * right.wall, ..right }), right.wall);
}

#[test]
fn health_says_what_an_unclean_election_means_for_connectors_and_schemas() {
    use protocol::metadata::record::{ConfigResource, ConfigSet};
    let (mut world, at) = after_power_failure(World::of(3), &[UNSYNCED], &[]);
    (1..=3).for_each(|id| report_end(&mut world, id, at, Some(0), 5, false));
    world.pass(3_000, &[1, 2, 3]);
    let warns = |world: &World| {
        let reports = health::Reports { wall_ms: world.now().wall, ..Default::default() };
        let found = health::verdict(&world.image, &reports, world.mono);
        let cost = found.into_iter().find(|f| f.kind == health::Kind::UncleanElection).expect("it is recent").cost;
        ["offsets in connect-offsets are reset", "in t, ids of lost schemas"].map(|text| cost.contains(text))
    };
    assert_eq!(warns(&world), [false, false]);
    world.topic("connect-offsets", 1, 3, &[("cleanup.policy", "compact")]);
    assert_eq!(warns(&world), [true, false]);
    let (key, value) = ("schema.topic".to_owned(), "t".to_owned());
    world.apply(vec![Fact::ConfigSet(ConfigSet { resource: ConfigResource::Cluster, key, value })]);
    assert_eq!(warns(&world), [true, true]);
}

#[test]
fn synced_and_manual_topics_and_clusters_before_the_upgrade_wait_for_an_operator() {
    let manual = [UNSYNCED, ("unclean.recovery.policy", "manual")];
    let as_in_kafka = [UNSYNCED, ("unclean.leader.election.enable", "false")];
    for configs in [&[][..], &manual, &as_in_kafka] {
        assert_eq!(leader_after(after_power_failure(World::of(3), configs, &[]), [5, 9, 7], &[]), None, "{configs:?}");
    }
    let mut older = World::formed(5);
    (1..=3).for_each(|id| older.start(id, &format!("eu/dc{id}/r1"), 1));
    let (older, at) = after_power_failure(older, &[UNSYNCED], &[]);
    assert_eq!(older.image.shown_config(ConfigResource::Topic(at.topic), "unclean.recovery.policy"), Some("manual"));
    assert_eq!(leader_after((older, at), [5, 9, 7], &[]), None);
}

#[test]
fn recovery_waits_for_an_operator_if_every_copy_of_a_record_may_be_on_a_replaced_or_damaged_disk() {
    let leader = |min_isr, replaced: &[u32], ends, damaged: &[u32]| {
        let configs = [UNSYNCED, ("min.insync.replicas", min_isr)];
        leader_after(after_power_failure(World::of(3), &configs, replaced), ends, damaged)
    };
    assert_eq!(leader("2", &[1, 2, 3], [0, 0, 0], &[]), None);
    assert_eq!(leader("2", &[1, 2], [0, 0, 7], &[]), None, "broker 3 may have been out of the ISR for days");
    assert_eq!(leader("2", &[1], [0, 0, 7], &[2]), None);
    assert_eq!(leader("1", &[1], [0, 9, 7], &[]), None, "broker 1 may have been the whole ISR");
    assert_eq!(leader("2", &[], [12, 9, 7], &[1]), None, "the damaged log is the longest");
    assert_eq!(leader("2", &[1], [0, 9, 7], &[]), Some(2));
    assert_eq!(leader("2", &[], [0, 9, 7], &[1]), Some(2));
    assert!(leader("2", &[], [0, 0, 0], &[]).is_some(), "nothing had reached the disks");
}

/// Restarts all three brokers with the disks that they have now, under a controller that knows only the image.
fn restart_again(world: &mut World) {
    world.sessions = Sessions::new(timers());
    world.sessions.takeover(&world.image, world.mono);
    world.kill(&[1, 2, 3]);
    for id in 1..=3 {
        let (old, mut command) = (world.broker(id).clone(), world.registration(id, 3));
        (command.locality, command.directories) = (old.locality, old.directories);
        command.previous_epoch = old.last_unfenced_epoch;
        world.run(Command::Register(Box::new(command))).expect("registered");
        world.prove(id, &[]);
        world.unfence(id);
        assert!(world.broker(id).is_active() && world.broker(id).proof_admissible);
    }
}

#[test]
fn a_replaced_disk_is_not_forgotten_when_its_broker_restarts_again() {
    let leader = |replaced: &[u32], ends| {
        let (mut world, at) = after_power_failure(World::of(3), &[UNSYNCED], replaced);
        restart_again(&mut world);
        leader_after((world, at), ends, &[])
    };
    assert_eq!(leader(&[1, 2, 3], [0, 0, 0]), None);
    assert_eq!(leader(&[1, 2], [0, 0, 7]), None);
    assert_eq!(leader(&[1], [0, 9, 7]), Some(2));
}

#[test]
fn a_replaced_disk_is_trusted_once_it_has_caught_up_and_not_on_request() {
    let (mut world, at) = after_power_failure(World::of(3), &[UNSYNCED], &[1, 2]);
    let marked = |world: &World| {
        [1, 2, 3].map(|id| world.image.configs.get(ConfigResource::Broker(b(id)), "disk.replaced").is_some())
    };
    let unset = configs(wire::ResourceKind::ResourceBroker, "1", &[], &["disk.replaced"]);
    assert_eq!(world.refused(execute(unset)).code, ErrorCode::InvalidConfig);
    (1..=3).for_each(|id| report_end(&mut world, id, at, Some(0), u64::from(id), false));
    assert_eq!(world.elect(forced("t")).leader_id, 3);
    world.pass(1_000, &[1, 2, 3]);
    assert_eq!(marked(&world), [true, true, false]);
    world.set_isr(at, &[3, 1]);
    world.pass(1_000, &[1, 2, 3]);
    assert_eq!(marked(&world), [false, true, false]);
}

#[test]
fn a_deleted_topic_with_a_complete_copy_does_not_keep_a_disk_in_doubt() {
    let mut world = World::of(3);
    world.topic("t", 1, 3, &[UNSYNCED]);
    world.delete("t");
    world.kill(&[1]);
    let mut command = world.registration(1, 2);
    command.directories = vec![uuid::Uuid::from_u128(901)];
    world.run(Command::Register(Box::new(command))).expect("registered");
    world.prove(1, &[]);
    world.unfence(1);
    assert!(world.broker(1).is_active());
    assert_eq!(world.image.configs.get(ConfigResource::Broker(b(1)), "disk.replaced"), None);
}

#[test]
fn disks_that_were_replaced_while_a_topic_was_deleted_count_as_such_after_its_restore() {
    for others in [0, protocol::limits::REPLACED_DISK_TOPICS_MAX] {
        let mut world = World::of(3);
        let at = world.topic("t", 1, 3, &[UNSYNCED]);
        world.delete("t");
        for name in (0..others).map(|number| format!("u{number}")) {
            world.topic(&name, 1, 3, &[UNSYNCED]);
            world.delete(&name);
        }
        for id in 1..=3 {
            world.kill(&[id]);
            let mut command = world.registration(id, 2);
            command.directories = vec![uuid::Uuid::from_u128(900 + u128::from(id))];
            world.run(Command::Register(Box::new(command))).expect("registered");
            world.prove(id, &[]);
            world.unfence(id);
        }
        restart_again(&mut world);
        world.execute(wire::RestoreTopicRequest { topic: "t".to_owned(), ..Default::default() }).expect("restored");
        let new = world.topic("new", 1, 1, &[UNSYNCED]);
        assert!(replaced_disks::has_own_disk(&world.image, world.broker(1), new.topic));
        assert_eq!(leader_after((world, at), [0, 0, 0], &[]), None, "with {others} other topics");
    }
}

#[test]
fn a_topic_that_stays_offline_does_not_keep_replaced_disks_in_doubt_for_others() {
    let mut world = World::of(3);
    let offline = world.topic("offline", 1, 3, &[UNSYNCED]);
    let (mut world, at) = after_power_failure(world, &[UNSYNCED], &[1, 2]);
    (1..=3).for_each(|id| report_end(&mut world, id, at, Some(0), u64::from(id), false));
    assert_eq!(world.elect(forced("t")).leader_id, 3);
    world.set_isr(at, &[3, 1, 2]);
    world.pass(1_000, &[1, 2, 3]);
    restart_again(&mut world);
    assert!(!replaced_disks::has_own_disk(&world.image, world.broker(1), offline.topic));
    assert_eq!(leader_after((world, at), [5, 9, 7], &[]), Some(2));
}

#[test]
fn partitions_that_have_to_wait_do_not_hold_up_the_recovery_of_others() {
    let mut world = World::of(1);
    let first = world.topic("t", UNCLEAN_MAX as u32 + 1, 1, &[("unclean.recovery.policy", "longest")]);
    world.restart(1, 2);
    world.prove(1, &[]);
    world.unfence(1);
    let last = TopicPartition { partition: UNCLEAN_MAX as u32, ..first };
    for partition in 0..=last.partition {
        report_end(&mut world, 1, TopicPartition { partition, ..first }, Some(0), 5, partition < last.partition);
    }
    world.pass(4_000, &[1]);
    assert_eq!((world.roles(first).0, world.roles(last).0), (None, Some(1)));
}

#[test]
fn an_observer_with_the_only_copy_is_elected_and_promoted() {
    let mut world = World::of(3);
    let at = world.topic("t", 1, 2, &[("observers", "eu:1")]);
    world.pass(5_000, &[1, 2, 3]);
    let Partition { replicas, observers, .. } = world.partition(at).clone();
    world.kill(&[replicas[0].0, replicas[1].0]);
    assert_eq!((world.roles(at).0, observers.len()), (None, 1));
    report_end(&mut world, observers[0].0, at, Some(0), 9, false);
    let result = world.elect(forced("t"));
    assert_eq!((result.error, result.leader_id), (None, observers[0].0));
    assert_eq!(world.partition(at).promoted, observers);
}

#[test]
fn recovery_from_a_power_failure_takes_the_log_of_an_observer_that_kept_running() {
    let mut world = World::of(3);
    let at = world.topic("t", 1, 2, &[UNSYNCED, ("observers", "eu:1")]);
    world.pass(5_000, &[1, 2, 3]);
    let Partition { replicas, observers, .. } = world.partition(at).clone();
    world.kill(&[replicas[0].0, replicas[1].0]);
    for replica in &replicas {
        world.restart(replica.0, 2);
        world.prove(replica.0, &[]);
        world.unfence(replica.0);
    }
    replicas.iter().for_each(|replica| report_end(&mut world, replica.0, at, Some(0), 5, false));
    world.pass(3_000, &[1, 2, 3]);
    assert_eq!(world.roles(at).0, None);
    report_end(&mut world, observers[0].0, at, Some(0), 9, false);
    world.pass(1_000, &[1, 2, 3]);
    assert_eq!(world.partition(at).leader, Some(observers[0]));
}
