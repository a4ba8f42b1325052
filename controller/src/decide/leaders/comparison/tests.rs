//! Elections among brokers that have restarted, one of them from an old copy of its disk.

use super::*;
use crate::decide::command::{Command, ReportLogEnds};
use crate::decide::health;
use crate::decide::limits::UNCLEAN_SHOWN_MS;
use crate::decide::tests::scene::Scene;
use crate::decide::tests::world::*;
use protocol::error::ErrorCode;
use protocol::metadata::failover::{Sites, fail_over};
use protocol::metadata::recovery::{begin_again, next_incarnation};
use protocol::rpc::pb::admin::v1 as wire;

/// All three brokers have died while the partition had this ISR.
fn after_power_failure(min_isr: &str, isr: &[u32]) -> (World, TopicPartition) {
    let (mut world, at) = led_by_1(min_isr);
    world.set_isr(at, isr);
    world.kill(&[1, 2, 3]);
    (world, at)
}

fn led_by_1(min_isr: &str) -> (World, TopicPartition) {
    led_by_1_at(&["eu/dc1/r1"; 3], min_isr)
}

fn led_by_1_at(localities: &[&str], min_isr: &str) -> (World, TopicPartition) {
    let mut world = World::at(localities);
    let assignments = vec![wire::Assignment { replicas: vec![1, 2, 3] }];
    let request = wire::CreateTopicRequest { assignments, ..create("t", 0, 0, &[("min.insync.replicas", min_isr)]) };
    world.run(create_as(9, request)).expect("created");
    (world, TopicPartition { topic: topic_id(9), partition: 0 })
}

fn restart(world: &mut World, at: TopicPartition, id: u32) {
    world.restart(id, 2);
    world.prove(id, &[at]);
    world.unfence(id);
}

fn come_back(world: &mut World, at: TopicPartition, id: u32, log_end: u64) {
    restart(world, at, id);
    world.report_end(at, id, log_end);
}

/// The leader, and whether its election is marked as unclean.
fn elected(world: &World, at: TopicPartition) -> Option<(u32, bool)> {
    let state = world.partition(at);
    state.leader.map(|leader| (leader.0, state.unclean_epoch.is_some()))
}

#[test]
fn an_old_disk_that_is_back_first_loses_to_a_longer_log_even_under_a_new_controller() {
    for changes_controller in [false, true] {
        let (mut world, at) = after_power_failure("2", &[1, 2, 3]);
        come_back(&mut world, at, 1, 100);
        if changes_controller {
            world.sessions = Sessions::new(timers());
            world.sessions.takeover(&world.image, world.mono);
            world.report_end(at, 1, 100);
        }
        world.pass(2 * COMPARISON_WAIT_MS, &[1]);
        assert_eq!(elected(&world, at), None);
        come_back(&mut world, at, 2, 200);
        come_back(&mut world, at, 3, 150);
        assert_eq!(elected(&world, at), Some((2, false)));
    }
}

#[test]
fn only_newer_records_contradict_an_empty_log_that_has_won_an_unclean_election() {
    for (is_newer, leader) in [(false, 2), (true, 1)] {
        let (mut world, at) = (World::at(&["eu/dc1/r1"; 2]), TopicPartition { topic: topic_id(9), partition: 0 });
        let assignments = vec![wire::Assignment { replicas: vec![1, 2] }];
        let topic = create("t", 0, 0, &[("min.insync.replicas", "1"), ("flush.policy", "os")]);
        world.run(create_as(9, wire::CreateTopicRequest { assignments, ..topic })).expect("created");
        world.set_isr(at, &[1]);
        world.kill(&[1]);
        world.report_end(at, 2, 0);
        world.elect(wire::ElectLeadersRequest { unclean: true, now: true, ..election("t") });
        let epoch = if is_newer { world.partition(at).leader_epoch.0 } else { 0 };
        world.kill(&[2]);
        restart(&mut world, at, 1);
        restart(&mut world, at, 2);
        report(&mut world, at, 1, (epoch, 16));
        report(&mut world, at, 2, (0, 0));
        world.pass(COMPARISON_WAIT_MS, &[1, 2]);
        assert_eq!(elected(&world, at), Some((leader, true)), "{is_newer}");
    }
}

#[test]
fn two_old_disks_never_win_a_clean_election_over_the_third_replica() {
    for (isr, is_back, expected) in [
        (&[1, 2, 3][..], true, (3, false)),
        (&[1, 2, 3], false, (2, true)),
        (&[1, 2], true, (2, true)),
        (&[1, 2], false, (2, true)),
    ] {
        let (mut world, at) = after_power_failure("2", isr);
        come_back(&mut world, at, 1, 100);
        world.pass(COMPARISON_WAIT_MS, &[1]);
        come_back(&mut world, at, 2, 110);
        world.pass(COMPARISON_WAIT_MS_MIN - 1_000, &[1, 2]);
        assert_eq!(elected(&world, at), None);
        if is_back {
            come_back(&mut world, at, 3, 200);
        } else {
            world.pass(2_000, &[1, 2]);
        }
        assert_eq!(elected(&world, at), Some(expected), "{isr:?}, {is_back}");
    }
}

#[test]
fn an_old_disk_that_came_back_beside_a_running_leader_does_not_succeed_it() {
    let (mut world, at) = led_by_1("2");
    world.set_isr(at, &[1, 2]);
    restart(&mut world, at, 2);
    world.kill(&[1, 3]);
    world.report_end(at, 2, 100);
    assert_eq!(elected(&world, at), None);
    come_back(&mut world, at, 1, 200);
    come_back(&mut world, at, 3, 50);
    assert_eq!(elected(&world, at), Some((1, false)));
}

#[test]
fn a_member_that_has_been_in_sync_since_its_restart_is_elected_at_once() {
    let (mut world, at) = led_by_1("2");
    restart(&mut world, at, 2);
    world.set_isr(at, &[1, 2]);
    world.set_isr(at, &[1]);
    world.kill(&[1, 3]);
    assert_eq!(elected(&world, at), Some((2, false)));
}

#[test]
fn an_old_disk_does_not_lead_a_topic_that_was_deleted_during_the_restart() {
    let (mut world, at) = led_by_1("2");
    world.delete("t");
    restart(&mut world, at, 1);
    world.execute(wire::RestoreTopicRequest { topic: "t".to_owned(), ..Default::default() }).expect("restored");
    assert_eq!(world.roles(at), (Some(2), vec![2, 3], vec![]));
}

#[test]
fn a_member_without_a_witness_leads_after_a_wait_in_an_epoch_that_is_marked() {
    for (back, wait) in [(&[1][..], COMPARISON_WAIT_MS_MAX), (&[1, 3][..], COMPARISON_WAIT_MS)] {
        let (mut world, at) = after_power_failure("2", &[1, 2]);
        back.iter().for_each(|id| come_back(&mut world, at, *id, 100));
        world.pass(wait - 1_000, back);
        assert_eq!(elected(&world, at), None);
        world.pass(2_000, back);
        assert_eq!(elected(&world, at), Some((1, true)));
    }
}

#[test]
fn an_operator_can_end_the_wait() {
    let (mut world, at) = after_power_failure("2", &[1, 2, 3]);
    come_back(&mut world, at, 1, 100);
    for (now, expected) in [(false, None), (true, Some((1, true)))] {
        world.elect(wire::ElectLeadersRequest { unclean: true, now, ..election("t") });
        assert_eq!(elected(&world, at), expected);
    }
}

#[test]
fn an_operator_who_names_a_broker_does_not_get_the_unconfirmed_log_of_another() {
    let (mut world, at) = after_power_failure("2", &[1, 2, 3]);
    come_back(&mut world, at, 1, 0);
    for (chosen, expected) in [(2, None), (1, Some((1, true)))] {
        let result = world.elect(wire::ElectLeadersRequest { unclean: true, now: true, chosen, ..election("t") });
        let is_refused = result.error.is_some_and(|error| error.message.contains("instead of broker 2"));
        assert_eq!((elected(&world, at), is_refused), (expected, expected.is_none()));
    }
}

#[test]
fn the_only_member_gives_way_to_a_replica_that_has_its_log_and_more() {
    for (log_end, expected) in [(100, (1, false)), (200, (3, true))] {
        let (mut world, at) = after_power_failure("1", &[1]);
        for (id, log_end) in [(1, 100), (2, 50), (3, log_end)] {
            come_back(&mut world, at, id, log_end);
        }
        assert_eq!(elected(&world, at), Some(expected));
    }
}

/// Restarts all three brokers with logs that have these last epochs and ends.
fn all_come_back(world: &mut World, at: TopicPartition, ends: [(u32, u64); 3]) -> Option<(u32, bool)> {
    (1..=3).for_each(|id| restart(world, at, id));
    (1..).zip(ends).for_each(|(id, end)| report(world, at, id, end));
    world.pass(2_000, &[1, 2, 3]);
    elected(world, at)
}

#[test]
fn the_only_member_gives_way_to_a_replica_with_records_of_the_last_leader() {
    for log_end in [80, 150] {
        let (mut world, at) = led_by_1("1");
        world.kill(&[1]);
        let last = world.partition(at).leader_epoch.0;
        world.set_isr(at, &[2]);
        world.kill(&[1, 2, 3]);
        assert_eq!(all_come_back(&mut world, at, [(0, 100), (0, 100), (last, log_end)]), Some((3, true)));
    }
}

#[test]
fn the_only_member_leads_if_a_later_leader_may_have_committed_its_older_records() {
    let (mut world, at) = led_by_1("1");
    world.kill(&[1]);
    let earlier = world.partition(at).leader_epoch.0;
    world.kill(&[1, 2]);
    world.kill(&[1, 2, 3]);
    assert_eq!(all_come_back(&mut world, at, [(0, 100), (earlier, 150), (0, 100)]), Some((3, true)));
}

#[test]
fn the_only_member_gives_way_if_its_log_is_from_before_an_unclean_election() {
    let (mut world, at) = led_by_1("1");
    world.set_isr(at, &[1]);
    world.kill(&[1]);
    world.report_end(at, 2, 100);
    world.elect(wire::ElectLeadersRequest { unclean: true, now: true, ..election("t") });
    let unclean = world.partition(at).leader_epoch.0;
    world.set_isr(at, &[2, 3]);
    world.kill(&[1, 2]);
    world.kill(&[1, 2, 3]);
    assert_eq!(all_come_back(&mut world, at, [(0, 120), (unclean, 110), (0, 120)]), Some((2, true)));
    assert_eq!(world.partition(at).unclean_epoch, Some(world.partition(at).leader_epoch));
}

#[test]
fn a_later_epoch_proves_nothing_if_its_leader_has_won_a_marked_election_without_the_member() {
    let (mut world, at) = after_power_failure("2", &[1, 2]);
    come_back(&mut world, at, 1, 50);
    world.pass(COMPARISON_WAIT_MS_MAX + 2_000, &[1]);
    assert_eq!(elected(&world, at), Some((1, true)));
    let marked = world.partition(at).leader_epoch.0;
    world.kill(&[1, 2, 3]);
    world.restart(1, 3);
    world.prove(1, &[]);
    world.unfence(1);
    report(&mut world, at, 1, (marked, 60));
    come_back(&mut world, at, 3, 50);
    come_back(&mut world, at, 2, 100);
    world.pass(2_000, &[1, 2, 3]);
    assert_eq!(elected(&world, at), Some((2, true)));
}

#[test]
fn a_single_replica_waits_for_nobody() {
    let mut world = World::of(1);
    let at = world.topic("t", 1, 1, &[]);
    restart(&mut world, at, 1);
    assert_eq!(elected(&world, at), Some((1, false)));
}

#[test]
fn a_follower_that_is_about_to_reset_its_log_leaves_isr_and_elr() {
    for isr in [&[1, 2][..], &[1][..]] {
        let (mut world, at) = led_by_1("2");
        world.set_isr(at, &[1, 2]);
        world.set_isr(at, isr);
        world.report_end(at, 2, 100);
        assert_eq!(world.roles(at), (Some(1), vec![1], vec![]));
    }
}

#[test]
fn a_restart_keeps_a_member_from_relieving_a_stuck_leader_and_a_new_controller_does_not() {
    for (restarts, leader) in [(false, 2), (true, 1)] {
        let (world, at) = led_by_1("2");
        let mut scene = Scene::of(world);
        scene.hang(1);
        scene.world.set_isr(at, &[1, 2]);
        scene.world.set_isr(at, &[1]);
        scene.change_controller();
        if restarts {
            restart(&mut scene.world, at, 2);
        }
        scene.pass(15_000);
        assert_eq!(elected(&scene.world, at), Some((leader, false)));
    }
}

#[test]
fn a_member_that_restarted_under_an_earlier_controller_does_not_relieve_a_stuck_leader() {
    let (world, at) = led_by_1("2");
    let mut scene = Scene::of(world);
    scene.hang(1);
    scene.world.set_isr(at, &[1, 2]);
    scene.world.rejoining = vec![2];
    restart(&mut scene.world, at, 2);
    scene.change_controller();
    scene.pass(15_000);
    assert_eq!(elected(&scene.world, at), Some((1, false)));
    scene.world.rejoining.clear();
    scene.pass(1_000);
    assert_eq!(elected(&scene.world, at), Some((2, false)));
}

#[test]
fn a_snapshot_from_before_the_first_write_does_not_hide_what_a_power_failure_took_from_an_unsynced_topic() {
    // The topic may have gone back to `sync` before the records were synced.
    for (policy, log_end) in [("os", 0), ("os", 50), ("sync", 0), ("sync", 50)] {
        let (mut world, at) = led_by_1("2");
        world.execute(configs(wire::ResourceKind::ResourceTopic, "t", &[("flush.policy", policy)], &[])).expect("set");
        world.kill(&[1, 2, 3]);
        come_back(&mut world, at, 1, 0);
        for id in [2, 3] {
            world.restart(id, 2);
            world.report_end(at, id, log_end);
            world.prove(id, &[]);
            world.unfence(id);
        }
        world.pass(1_000, &[1, 2, 3]);
        assert_eq!(world.image.topics.last_unclean(at).map(|election| election.log_end), Some(log_end));
    }
}

#[test]
fn two_members_do_not_wait_for_a_leader_that_is_stopping() {
    let (mut world, at) = led_by_1("2");
    world.set_isr(at, &[1]);
    [2, 3].into_iter().for_each(|id| restart(&mut world, at, id));
    world.execute(wire::ShutdownBrokerRequest { broker_id: 1, force: false }).expect("the others can lead");
    for (id, log_end) in [(1, 200), (2, 100), (3, 150)] {
        world.report_end(at, id, log_end);
    }
    assert_eq!(elected(&world, at), Some((3, true)));
}

#[test]
fn a_leader_is_not_shut_down_if_its_only_successor_would_have_to_wait_for_it() {
    let (mut world, at) = led_by_1("2");
    world.set_isr(at, &[1, 2]);
    restart(&mut world, at, 2);
    let refusal = world.refused(execute(wire::ShutdownBrokerRequest { broker_id: 1, force: false }));
    assert_eq!(refusal.code, ErrorCode::RefusedBySafetyRule);
}

#[test]
fn an_old_disk_is_not_confirmed_by_the_longer_log_of_a_leader_that_is_stopping() {
    let (mut world, at) = led_by_1("2");
    world.set_isr(at, &[1, 2]);
    restart(&mut world, at, 2);
    world.execute(wire::ShutdownBrokerRequest { broker_id: 1, force: true }).expect("it is forced");
    for (id, log_end) in [(1, 200), (2, 100), (3, 50)] {
        world.report_end(at, id, log_end);
    }
    assert_eq!(elected(&world, at), None);
}

#[test]
fn an_old_disk_waits_for_the_others_after_a_recovery_of_the_controllers_too() {
    let (mut world, at) = after_power_failure("2", &[1, 2, 3]);
    world.image = begin_again(&world.image, next_incarnation(1, 7), 3);
    world.sessions = Sessions::new(timers());
    world.sessions.takeover(&world.image, world.mono);
    come_back(&mut world, at, 1, 100);
    world.pass(2 * COMPARISON_WAIT_MS, &[1]);
    assert_eq!(elected(&world, at), None);
    come_back(&mut world, at, 2, 200);
    come_back(&mut world, at, 3, 150);
    assert_eq!(elected(&world, at), Some((2, false)));
}

fn recover(world: &mut World) {
    world.image = begin_again(&world.image, next_incarnation(world.image.cluster.incarnation, 7), 3);
    world.sessions = Sessions::new(timers());
    world.sessions.takeover(&world.image, world.mono);
}

fn report(world: &mut World, at: TopicPartition, id: u32, (last_epoch, log_end): (u32, u64)) {
    let (leader_epoch, last_epoch) = (world.partition(at).leader_epoch, Some(last_epoch));
    let ends = vec![ReportedEnd { at, leader_epoch, last_epoch, log_end, log_start: 0, damaged: false }];
    world.run(Command::ReportLogEnds(ReportLogEnds { broker: b(id), epoch: world.epoch(id), ends })).expect("taken");
}

#[test]
fn after_a_recovery_a_replica_that_may_have_joined_in_the_lost_changes_wins_with_a_better_log() {
    for (min_isr, isr) in [("1", &[1][..]), ("2", &[1, 2])] {
        for (log, expected) in
            [((0, 100), (1, false)), ((0, 200), (3, true)), ((3, 200), (3, true)), ((3, 90), (3, true))]
        {
            let (mut world, at) = after_power_failure(min_isr, isr);
            recover(&mut world);
            recover(&mut world);
            come_back(&mut world, at, 1, 100);
            come_back(&mut world, at, 2, 100);
            world.restart(3, 2);
            world.prove(3, &[at]);
            report(&mut world, at, 3, log);
            world.unfence(3);
            world.pass(200, &[1, 2, 3]);
            assert_eq!(elected(&world, at), Some(expected), "{isr:?}, {log:?}");
        }
    }
}

#[test]
fn after_a_recovery_a_later_epoch_does_not_win_if_a_known_leader_came_after_it() {
    let (mut world, at) = led_by_1("1");
    world.set_isr(at, &[1, 3]);
    restart(&mut world, at, 1);
    let led_by_3 = world.partition(at).leader_epoch.0;
    world.set_isr(at, &[1, 3]);
    world.kill(&[3]);
    assert_eq!(elected(&world, at), Some((1, false)));
    world.kill(&[1, 2]);
    recover(&mut world);
    restart(&mut world, at, 3);
    report(&mut world, at, 3, (led_by_3, 200));
    come_back(&mut world, at, 2, 50);
    come_back(&mut world, at, 1, 100);
    assert_eq!(elected(&world, at), Some((1, true)));
}

#[test]
fn after_a_recovery_the_records_of_an_overruled_rival_do_not_win() {
    // The first recovery has the epochs from 10,000 on. Failovers beside it would have the next two ranges.
    for (last_epoch, leader) in [(10_002, 3), (20_002, 1), (30_002, 1)] {
        let (mut world, at) = after_power_failure("2", &[1, 2]);
        recover(&mut world);
        recover(&mut world);
        restart(&mut world, at, 3);
        report(&mut world, at, 3, (last_epoch, 200));
        come_back(&mut world, at, 1, 100);
        come_back(&mut world, at, 2, 100);
        assert_eq!(elected(&world, at), Some((leader, true)), "{last_epoch}");
    }
}

#[test]
fn after_a_forced_failover_only_an_outsider_in_the_same_site_wins() {
    for (third, leader) in [("eu/dc1/r3", 3), ("eu/dc2/r1", 1)] {
        let (mut world, at) = led_by_1_at(&["eu/dc1/r1", "eu/dc1/r2", third, "eu/dc2/r1"], "2");
        world.execute(configs(wire::ResourceKind::ResourceTopic, "t", &[("min.insync.dcs", "1")], &[])).expect("set");
        world.set_isr(at, &[1, 2]);
        world.kill(&[1, 2, 3, 4]);
        give_up_dc2(&mut world);
        world.image.cluster.lossless_since = None;
        restart(&mut world, at, 3);
        report(&mut world, at, 3, (2, 200));
        come_back(&mut world, at, 1, 100);
        come_back(&mut world, at, 2, 100);
        assert_eq!(elected(&world, at), Some((leader, true)), "{third}");
    }
}

#[test]
fn after_a_recovery_a_running_observer_is_waited_for_and_leads_if_it_has_more() {
    for (log_end, expected, promoted) in [(100, (1, false), vec![]), (200, (4, true), vec![b(4)])] {
        let (mut world, at) = led_by_1_at(&["eu/dc1/r1", "eu/dc1/r2", "eu/dc2/r1", "eu/dc1/r3"], "2");
        world.execute(configs(wire::ResourceKind::ResourceTopic, "t", &[("observers", "eu/dc1:1")], &[])).expect("set");
        world.pass(crate::decide::limits::OBSERVER_SIZE_WAIT_MS + 3_000, &[1, 2, 3, 4]);
        world.kill(&[1, 2, 3, 4]);
        recover(&mut world);
        restart(&mut world, at, 4);
        [1, 2, 3].into_iter().for_each(|id| come_back(&mut world, at, id, 100));
        assert_eq!(elected(&world, at), None);
        world.report_end(at, 4, log_end);
        assert_eq!((elected(&world, at), &world.partition(at).promoted), (Some(expected), &promoted));
    }
}

#[test]
fn a_log_that_wins_only_by_a_later_epoch_leads_in_an_epoch_that_is_marked() {
    let (mut world, at) = after_power_failure("2", &[1, 2, 3]);
    restart(&mut world, at, 1);
    let leader_epoch = world.partition(at).leader_epoch;
    let ends = vec![ReportedEnd { at, leader_epoch, last_epoch: Some(1), log_end: 100, log_start: 0, damaged: false }];
    world.run(Command::ReportLogEnds(ReportLogEnds { broker: b(1), epoch: world.epoch(1), ends })).expect("taken");
    come_back(&mut world, at, 2, 200);
    come_back(&mut world, at, 3, 150);
    assert_eq!(elected(&world, at), Some((1, true)));
}

#[test]
fn health_tells_of_a_synced_log_that_leads_after_the_others_have_lost_unsynced_records() {
    let (mut world, at) = after_power_failure("2", &[1, 2, 3]);
    come_back(&mut world, at, 1, 100);
    for id in [2, 3] {
        world.restart(id, 2);
        world.report_end(at, id, 100);
        world.prove(id, &[]);
        world.unfence(id);
    }
    world.pass(2_000, &[1, 2, 3]);
    assert_eq!(elected(&world, at), Some((1, true)));
    let mut image = world.image.clone();
    world.recorder.take_new().into_iter().for_each(|event| image.events.put(event));
    let notes = |wall_ms| {
        let found = health::verdict(&image, &health::Reports { wall_ms, ..Default::default() }, world.mono);
        found.into_iter().filter(|f| f.kind == health::Kind::UnconfirmedElection).map(|f| f.why).collect::<String>()
    };
    assert!(notes(world.now().wall).ends_with("t/0 (broker 1)"));
    assert_eq!(notes(world.now().wall + UNCLEAN_SHOWN_MS), "");
}

/// Broker 1 is in the remaining data centre, broker 2 at `second`, and broker 3 in the lost one.
fn after_failover(second: &str) -> (World, TopicPartition) {
    let (mut world, at) = led_by_1_at(&["eu/dc1/r1", second, "eu/dc2/r1"], "2");
    world.kill(&[1, 2, 3]);
    give_up_dc2(&mut world);
    (world, at)
}

fn give_up_dc2(world: &mut World) {
    let [kept, lost] = ["eu/dc1", "eu/dc2"].map(|dc| dc.parse().expect("a data centre"));
    world.image = fail_over(&world.image, 7, 4, &Sites { lost, kept }, WALL_0);
    world.sessions = Sessions::new(timers());
    world.sessions.takeover(&world.image, world.mono);
}

#[test]
fn after_a_failover_two_members_elect_at_once_and_the_epoch_is_marked_if_both_may_run_on_old_disks() {
    for (started_anew, is_marked) in [(vec![], false), (vec![1], false), (vec![1, 2], true)] {
        let (mut world, at) = after_failover("eu/dc1/r1");
        // The processes from before the restart say nothing about the disks of the next ones.
        world.pass(100, &[1, 2]);
        world.rejoining = started_anew;
        come_back(&mut world, at, 1, 100);
        come_back(&mut world, at, 2, 100);
        world.pass(200, &[1, 2]);
        assert_eq!(elected(&world, at), Some((1, is_marked)), "{:?}", world.rejoining);
    }
}

#[test]
fn after_a_failover_an_observer_stands_in_at_once_for_a_replica_that_has_not_returned() {
    let (mut world, at) = led_by_1_at(&["eu/dc1/r1", "eu/dc1/r2", "eu/dc2/r1", "eu/dc1/r3"], "2");
    world.execute(configs(wire::ResourceKind::ResourceTopic, "t", &[("observers", "eu/dc1:1")], &[])).expect("set");
    world.pass(crate::decide::limits::OBSERVER_SIZE_WAIT_MS + 3_000, &[1, 2, 3, 4]);
    assert_eq!(world.partition(at).observers, [b(4)]);
    world.kill(&[2]);
    world.kill(&[1, 3, 4]);
    give_up_dc2(&mut world);
    come_back(&mut world, at, 1, 100);
    come_back(&mut world, at, 4, 100);
    world.pass(4_000, &[1, 4]);
    assert_eq!(world.partition(at).promoted, [b(4)]);
}

#[test]
fn a_site_that_was_given_up_cannot_refute_records_from_after_the_failover() {
    let (mut world, at) = after_failover("eu/dc1/r1");
    world.rejoining = vec![1, 2];
    for id in [1, 2] {
        restart(&mut world, at, id);
        let leader_epoch = world.partition(at).leader_epoch;
        let last_epoch = Some(leader_epoch.0);
        let ends = vec![ReportedEnd { at, leader_epoch, last_epoch, log_end: 100, log_start: 0, damaged: false }];
        world
            .run(Command::ReportLogEnds(ReportLogEnds { broker: b(id), epoch: world.epoch(id), ends }))
            .expect("taken");
    }
    world.pass(200, &[1, 2]);
    assert_eq!(elected(&world, at), Some((1, false)));
}

#[test]
fn after_a_failover_a_lone_member_waits_for_one_in_its_own_site_and_leads_in_an_epoch_that_is_marked() {
    for (second, early) in [("eu/dc1/r1", None), ("eu/dc2/r1", Some((1, true)))] {
        let (mut world, at) = after_failover(second);
        come_back(&mut world, at, 1, 100);
        world.pass(COMPARISON_WAIT_MS / 2, &[1]);
        assert_eq!(elected(&world, at), early);
        world.pass(COMPARISON_WAIT_MS, &[1]);
        assert_eq!(elected(&world, at), Some((1, true)));
    }
}

#[test]
fn a_damaged_replica_leaves_the_isr_and_elr_in_a_new_leader_epoch_even_if_it_leads_or_was_in_neither() {
    for (id, leader) in [(1, 2), (2, 1), (3, 1)] {
        let (mut world, at) = led_by_1("2");
        world.set_isr(at, &[1, 2]);
        let leader_epoch = world.partition(at).leader_epoch;
        let end = ReportedEnd { at, leader_epoch, last_epoch: Some(0), log_end: 100, log_start: 0, damaged: true };
        for _ in 0..2 {
            let report = ReportLogEnds { broker: b(id), epoch: world.epoch(id), ends: vec![end] };
            world.run(Command::ReportLogEnds(report)).expect("taken");
        }
        let state = world.partition(at);
        assert!(!state.isr.contains(&b(id)) && !state.elr.contains(&b(id)), "{state:?}");
        assert_eq!((elected(&world, at), state.leader_epoch), (Some((leader, false)), leader_epoch.next()));
    }
}

#[test]
fn a_leader_that_waits_for_a_repair_keeps_its_place_unless_another_can_be_elected_at_once() {
    for (min_isr, log_end, leader) in [("1", 100, Some(1)), ("1", 0, None), ("2", 100, Some(2))] {
        let (mut world, at) = led_by_1(min_isr);
        world.set_isr(at, &[1, 2]);
        world.set_isr(at, &[1]);
        let leader_epoch = world.partition(at).leader_epoch;
        let ends = vec![ReportedEnd { at, leader_epoch, last_epoch: Some(0), log_end, log_start: 0, damaged: true }];
        world.run(Command::ReportLogEnds(ReportLogEnds { broker: b(1), epoch: world.epoch(1), ends })).expect("taken");
        assert_eq!(elected(&world, at), leader.map(|id| (id, false)), "{min_isr}, {log_end}");
        assert_eq!(world.partition(at).leader_epoch == leader_epoch, leader == Some(1));
    }
}

#[test]
fn a_retired_member_of_a_leaderless_partition_leaves_the_elr_and_is_never_elected() {
    let (mut world, at) = after_power_failure("2", &[1, 2, 3]);
    restart(&mut world, at, 1);
    let leader_epoch = world.partition(at).leader_epoch;
    for (log_end, stays) in [(100, true), (0, false)] {
        let ends = vec![ReportedEnd { at, leader_epoch, last_epoch: None, log_end, log_start: 0, damaged: true }];
        world.run(Command::ReportLogEnds(ReportLogEnds { broker: b(1), epoch: world.epoch(1), ends })).expect("taken");
        assert_eq!(world.partition(at).elr.contains(&b(1)), stays);
    }
    world.pass(2 * COMPARISON_WAIT_MS_MAX, &[1]);
    assert_eq!((elected(&world, at), world.partition(at).elr.clone()), (None, vec![b(2), b(3)]));
}

/// Broker 1 has been back alone for longer than any other topic waits. Broker 3 had left the ISR.
fn lone_coordinator(brokers: usize, min_isr: &str) -> (World, TopicPartition) {
    let mut world = World::at(&vec!["eu/dc1/r1"; brokers]);
    let assignments = vec![wire::Assignment { replicas: vec![1, 2, 3] }];
    let request = create(TRANSACTIONS_TOPIC, 0, 0, &[("min.insync.replicas", min_isr)]);
    world.run(create_as(9, wire::CreateTopicRequest { assignments, ..request })).expect("created");
    let at = TopicPartition { topic: topic_id(9), partition: 0 };
    world.set_isr(at, &[1, 2]);
    world.kill(&[1, 2, 3]);
    come_back(&mut world, at, 1, 100);
    world.pass(2 * COMPARISON_WAIT_MS_MAX, &[1, 4][..brokers - 2]);
    (world, at)
}

#[test]
fn after_a_recovery_a_coordinator_is_confirmed_only_if_every_replica_has_records_and_knew_of_no_move() {
    let placed_on = |replicas: &[u32]| {
        let mut world = World::at(&["eu/dc1/r1"; 4]);
        let assignments = vec![wire::Assignment { replicas: replicas.to_vec() }];
        let request = create(TRANSACTIONS_TOPIC, 0, 0, &[("min.insync.replicas", "2")]);
        world.run(create_as(9, wire::CreateTopicRequest { assignments, ..request })).expect("created");
        world
    };
    let [same, moved] = [[3, 2, 1], [4, 2, 3]].map(|replicas| placed_on(&replicas).image.coordinator_placement());
    // A second recovery must not hide what the first has lost.
    let later = begin_again(&placed_on(&[1, 2, 3]).image, next_incarnation(1, 7), 3).coordinator_placement();
    for (log_end, known, is_marked) in
        [(50, same, false), (0, same, true), (50, moved, true), (50, 0, true), (50, later, true)]
    {
        let mut world = placed_on(&[1, 2, 3]);
        world.former_placements = [(1, same), (2, same), (3, known)].into();
        let at = TopicPartition { topic: topic_id(9), partition: 0 };
        world.kill(&[1, 2, 3]);
        world.image = begin_again(&world.image, next_incarnation(1, 7), 3);
        world.sessions = Sessions::new(timers());
        world.sessions.takeover(&world.image, world.mono);
        [(1, 100), (2, 200), (3, log_end)].into_iter().for_each(|(id, end)| come_back(&mut world, at, id, end));
        assert_eq!(elected(&world, at), Some((2, is_marked)));
    }
}

#[test]
fn a_lone_coordinator_begins_its_wait_for_a_longer_log_only_when_a_second_replica_is_back() {
    let (mut world, at) = lone_coordinator(3, "2");
    restart(&mut world, at, 3);
    world.pass(2_000, &[1, 3]);
    world.report_end(at, 3, 50);
    world.pass(COMPARISON_WAIT_MS / 2, &[1, 3]);
    assert_eq!(elected(&world, at), None);
    come_back(&mut world, at, 2, 200);
    assert_eq!(elected(&world, at), Some((2, false)));
}

#[test]
fn a_lone_coordinator_is_elected_if_it_can_write_or_get_a_second_replica() {
    let (world, at) = lone_coordinator(3, "1");
    assert_eq!(elected(&world, at), Some((1, true)));

    let (mut world, at) = lone_coordinator(3, "2");
    come_back(&mut world, at, 3, 50);
    world.pass(COMPARISON_WAIT_MS + 2_000, &[1, 3]);
    assert_eq!(elected(&world, at), Some((1, true)));

    let (mut world, at) = lone_coordinator(4, "2");
    assert_eq!(elected(&world, at), None);
    world.execute(configs(wire::ResourceKind::ResourceCluster, "", &[(BROKER_GONE, "200000")], &[])).expect("set");
    world.pass(2_000, &[1, 4]);
    assert_eq!(elected(&world, at), Some((1, true)));
}
