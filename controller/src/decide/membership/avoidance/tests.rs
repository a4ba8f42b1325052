//! Brokers that hang, are cut off, slow, full or demoted, and where leaders go because of that.

use crate::decide::limits::{PREFERRED_CHECK_MS, PREFERRED_HOLD_MS, REVIEW_SCAN_MAX, SHARED_STALL_NOTED_MS};
use crate::decide::sessions::HeartbeatDecision;
use crate::decide::tests::scene::*;
use crate::decide::tests::world::*;
use protocol::error::ErrorCode;
use protocol::ids::TopicPartition;
use protocol::rpc::pb::admin::v1::ResourceKind::{ResourceBroker, ResourceTopic};

fn three() -> (Scene, TopicPartition) {
    let mut scene = Scene::at(&THREE_SITES);
    let at = scene.topic("t", &[1, 2, 3], &[]);
    (scene, at)
}

#[test]
fn a_leader_whose_disk_hangs_gives_way_and_health_names_it() {
    let (mut scene, at) = three();
    scene.hang(1);
    scene.pass(1_900);
    assert_eq!(scene.roles(at).0, Some(1), "disks pause now and then");
    scene.pass(200);
    assert_eq!((scene.roles(at), scene.avoided()), ((Some(2), vec![2, 3], vec![]), vec![1]));
    assert_eq!(scene.findings("broker-unwell")[0].what, "broker 1 has a hanging disk");
}

#[test]
fn a_hanging_leader_that_nobody_can_replace_makes_health_broken() {
    let (mut scene, _) = three();
    let alone = scene.topic("alone", &[1], &[]);
    scene.hang(1);
    scene.pass(2_500);
    assert_eq!(scene.roles(alone).0, Some(1));
    assert_eq!(scene.findings("broker-stalled")[0].nodes, ["broker 1"]);
}

#[test]
fn a_leader_that_is_cut_off_gives_way_whoever_reports_it_and_stays_avoided() {
    let sides: [(&[u32], &[u32]); 2] = [(&[1], &[2, 3]), (&[2, 3], &[1])];
    for (reporters, silent) in sides {
        let (mut scene, at) = three();
        scene.cut_one_way(reporters, silent);
        scene.pass(3_000);
        assert_eq!((scene.roles(at), scene.lost()), ((Some(2), vec![2, 3], vec![]), vec![]));
        scene.change_controller();
        scene.pass(2 * PREFERRED_HOLD_MS);
        assert_eq!((scene.roles(at).0, scene.avoided()), (Some(2), vec![1]));
        assert!(scene.findings("broker-unwell")[0].why.ends_with("cannot replicate with broker 2,3"));
    }
}

#[test]
fn one_broker_that_is_cut_off_does_not_cost_its_data_centre() {
    for cut_off in [1, 4] {
        let mut scene = Scene::at(&TWO_BY_TWO);
        let at = scene.topic("t", &[1, 3, 2, 4], &[SURVIVE_DC]);
        scene.cut(&[cut_off], &(1..=4).filter(|id| *id != cut_off).collect::<Vec<_>>());
        scene.pass(3_000);
        assert_eq!((scene.lost(), scene.avoided()), (vec![], vec![cut_off]));
        assert!(scene.takes_writes(at) && !scene.is_degraded(at));
    }
}

#[test]
fn a_cut_off_broker_stays_in_an_isr_that_works_and_needs_it_until_another_replica_has_caught_up() {
    let mut scene = Scene::of(World::of(4));
    let at = scene.topic("t", &[3, 1, 2], &[]);
    scene.topic("other", &[1, 2, 4], &[]);
    scene.behind.insert(2);
    scene.world.set_isr(at, &[3, 1]);
    scene.cut(&[1], &[2, 4]);
    scene.pass(3_000);
    assert_eq!((scene.avoided(), scene.roles(at).1, scene.takes_writes(at)), (vec![1], vec![1, 3], true));
    scene.behind.clear();
    scene.pass(100);
    assert_eq!(scene.roles(at).1, [2, 3]);
}

#[test]
fn a_cut_off_leader_that_has_shrunk_the_isr_to_itself_gives_way_to_the_elr() {
    let (mut scene, at) = three();
    scene.cut(&[1], &[2, 3]);
    scene.world.set_isr(at, &[1]);
    scene.behind.insert(3);
    scene.pass(3_000);
    assert_eq!(scene.roles(at), (Some(2), vec![2], vec![1, 3]));
    scene.behind.clear();
    scene.pass(100);
    assert_eq!(scene.roles(at), (Some(2), vec![2, 3], vec![]));
}

#[test]
fn a_hanging_leader_never_gives_way_to_a_replica_that_lacks_committed_records() {
    let mut scene = Scene::at(&THREE_SITES);
    let at = scene.topic("t", &[1, 2, 3], &[("min.insync.replicas", "1")]);
    scene.hang(1);
    scene.world.set_isr(at, &[1]);
    scene.pass(10_000);
    assert_eq!(scene.roles(at), (Some(1), vec![1], vec![]));
}

#[test]
fn a_leader_that_gives_way_renews_its_lease_only_by_applying_that_batch() {
    let (mut scene, _) = three();
    scene.hang(1);
    scene.pass(1_900);
    let world = &mut scene.world;
    world.listen(100, &[1, 2, 3]);
    let from = protocol::metadata::record::BrokerRef { broker: b(1), epoch: world.epoch(1) };
    let vitals = protocol::vitals::Vitals { disk_stall_ms: 2_000, ..Default::default() };
    world.sessions.on_vitals(&world.image, from, vitals, world.mono);
    let now = world.now();
    assert_eq!(
        changed_partitions(&crate::decide::batch::run_batch(&world.image, &mut world.sessions, now, &[]).facts),
        1
    );
    let HeartbeatDecision::Answer { answer, .. } = world.beat(world.heartbeat(1)) else { panic!("no answer") };
    assert_eq!(answer.renews_at, world.image.batch_no.next());
}

#[test]
fn a_slow_or_full_broker_leads_nothing_and_is_only_in_isrs_that_need_it() {
    for is_full in [false, true] {
        let (mut scene, at) = three();
        let pair = scene.topic("pair", &[1, 2], &[]);
        if is_full {
            scene.full.insert(1);
        } else {
            scene.sync_ms.insert(1, 400);
        }
        scene.pass(if is_full { 2_500 } else { 6_500 });
        assert_eq!(
            (scene.roles(at), scene.roles(pair)),
            ((Some(2), vec![2, 3], vec![]), (Some(2), vec![1, 2], vec![]))
        );
        let proposal = scene.world.proposal(at, &[2, 3, 1]);
        assert_eq!(scene.world.alter(2, proposal).error, Some(ErrorCode::IneligibleReplica));
        scene.kill(&[3]);
        scene.pass(100);
        assert_eq!(scene.roles(at), (Some(2), vec![1, 2], vec![]));
    }
}

#[test]
fn when_all_disks_are_slow_full_or_hang_no_leader_moves() {
    let faults: [fn(&mut Scene, u32); 4] = [
        |scene, id| _ = scene.sync_ms.insert(id, 300 * u64::from(id)),
        |scene, id| _ = scene.sync_ms.insert(id, 3_000),
        |scene, id| _ = scene.full.insert(id),
        Scene::hang,
    ];
    for fault in faults {
        let (mut scene, _) = three();
        let before = scene.world.image.batch_no;
        for id in 1..=3 {
            fault(&mut scene, id);
            scene.pass(500);
        }
        scene.pass(60_000);
        assert_eq!(scene.world.image.batch_no, before);
    }
}

#[test]
fn a_stall_of_all_disks_is_only_a_note_until_it_has_lasted_long() {
    let (mut scene, _) = three();
    let counts =
        |scene: &Scene| ["broker-paused", "broker-unwell", "broker-stalled"].map(|name| scene.findings(name).len());
    (1..=3).for_each(|id| scene.hang(id));
    scene.pass(SHARED_STALL_NOTED_MS - 100);
    assert_eq!(counts(&scene), [3, 0, 0]);
    assert_eq!(scene.findings("broker-paused")[0].kind.severity().name(), "note");
    scene.pass(100);
    assert_eq!(counts(&scene), [0, 0, 3]);
}

#[test]
fn shared_stalls_with_short_breaks_count_as_one() {
    for (break_ms, stalled) in [(1_000, 3), (10_000, 0)] {
        let (mut scene, _) = three();
        (1..=3).for_each(|id| scene.hang(id));
        scene.pass(9_000);
        scene.hangs.clear();
        scene.pass(break_ms);
        (1..=3).for_each(|id| scene.hang(id));
        scene.pass(2_500);
        assert_eq!(scene.findings("broker-stalled").len(), stalled);
    }
}

#[test]
fn the_broker_that_is_last_to_report_the_end_of_a_shared_stall_keeps_its_leaderships() {
    let (mut scene, _) = three();
    let before = scene.world.image.batch_no;
    (1..=3).for_each(|id| scene.hang(id));
    scene.pass(3_000);
    scene.hangs.retain(|id, _| *id == 1);
    scene.pass(500);
    scene.hangs.clear();
    scene.pass(5_000);
    assert_eq!((scene.world.image.batch_no, scene.avoided()), (before, vec![]));
}

#[test]
fn a_hanging_leader_gives_way_within_the_only_data_centre_that_is_left() {
    let mut scene = Scene::at(&["eu/a/1", "eu/a/2", "eu/a/3", "eu/b/1"]);
    let at = scene.topic("a", &[1, 2, 3], &[]);
    scene.kill(&[4]);
    scene.hang(1);
    scene.pass(2_500);
    assert_eq!((scene.roles(at).0, scene.avoided()), (Some(2), vec![1, 4]));
}

#[test]
fn only_the_failure_domain_with_the_worst_trouble_gives_way() {
    let mut scene = Scene::of(World::of(9));
    let (first, second) = (scene.topic("a", &[1, 5, 6], &[]), scene.topic("b", &[2, 7, 9], &[]));
    scene.sync_ms.extend([(1, 400), (4, 400)]);
    scene.pass(1_000);
    scene.sync_ms.insert(2, 900);
    scene.pass(20_000);
    assert_eq!((scene.avoided(), scene.roles(first).0, scene.roles(second).0), (vec![1, 4], Some(5), Some(2)));
    scene.hang(2);
    scene.pass(2_500);
    assert!(scene.takes_writes(first) && scene.takes_writes(second));
}

/// Two data centres, in one of which broker 1 hangs. Broker 3, in the other, leads the partition.
fn one_sick_already() -> (Scene, TopicPartition) {
    let mut scene = Scene::at(&TWO_BY_TWO);
    let at = scene.topic("t", &[3, 1, 4, 2], &[SURVIVE_DC]);
    scene.hang(1);
    scene.pass(2_500);
    assert_eq!(scene.roles(at), (Some(3), vec![2, 3, 4], vec![]));
    (scene, at)
}

#[test]
fn a_second_sick_broker_gives_up_the_partitions_that_can_go_on_without_it() {
    let faults: [fn(&mut Scene); 3] =
        [|scene| scene.hang(3), |scene| _ = scene.full.insert(3), |scene| scene.cut(&[3], &[2, 4])];
    for fault in faults {
        let (mut scene, led) = one_sick_already();
        let followed = scene.topic("u", &[2, 3, 4], &[]);
        fault(&mut scene);
        scene.pass(5_000);
        let epochs = [led, followed].map(|at| scene.world.partition(at).partition_epoch);
        assert_eq!(scene.roles(led), (Some(4), vec![2, 4], vec![]));
        assert_eq!(scene.roles(followed), (Some(2), vec![2, 4], vec![]));
        assert!(scene.takes_writes(led) && !scene.is_degraded(led));
        scene.pass(2 * PREFERRED_HOLD_MS);
        assert_eq!([led, followed].map(|at| scene.world.partition(at).partition_epoch), epochs);
    }
}

#[test]
fn a_second_sick_leader_that_has_shrunk_the_isr_to_itself_gives_way_to_the_elr() {
    let (mut scene, at) = one_sick_already();
    scene.cut(&[3], &[2, 4]);
    scene.world.set_isr(at, &[3]);
    scene.pass(5_000);
    assert_eq!((scene.roles(at), scene.takes_writes(at)), ((Some(4), vec![2, 4], vec![]), true));
}

#[test]
fn a_second_sick_broker_keeps_the_partitions_whose_rule_needs_it() {
    let (mut scene, needs_two) = three();
    let needs_one = scene.topic("u", &[1, 2, 3], &[("min.insync.replicas", "1")]);
    scene.hang(1);
    scene.pass(2_500);
    scene.hang(2);
    scene.pass(10_000);
    assert_eq!((scene.roles(needs_two), scene.is_degraded(needs_two)), ((Some(2), vec![2, 3], vec![]), false));
    assert_eq!(scene.roles(needs_one), (Some(3), vec![3], vec![]));
}

#[test]
fn a_second_disk_that_flaps_moves_leaders_a_bounded_number_of_times() {
    let (mut scene, at) = one_sick_already();
    for _ in 0..10 {
        scene.hang(3);
        scene.pass(5_000);
        scene.hangs.remove(&3);
        scene.pass(55_000);
    }
    assert_eq!(scene.roles(at).0, Some(4));
    assert!(scene.world.partition(at).leader_epoch.0 <= 5, "{:?}", scene.world.partition(at));
}

#[test]
fn a_flapping_disk_moves_leaders_a_bounded_number_of_times() {
    let (mut scene, at) = three();
    // Each pause is long enough for leadership to return after the first hold.
    for _ in 0..30 {
        scene.hang(1);
        scene.pass(3_000);
        scene.hangs.clear();
        scene.pass(57_000);
    }
    assert_eq!((scene.roles(at).0, scene.world.partition(at).leader_epoch.0), (Some(2), 5));
}

#[test]
fn trouble_after_a_restart_is_no_relapse() {
    let (mut scene, at) = three();
    for process in 2..5 {
        scene.hang(1);
        scene.pass(2_500);
        scene.hangs.clear();
        scene.kill(&[1]);
        scene.world.restart(1, process);
        scene.world.prove(1, &[at]);
        scene.revive(&[1]);
        scene.pass(1_000);
        assert!(scene.avoided().is_empty());
    }
    scene.hang(1);
    scene.pass(2_500);
    scene.hangs.clear();
    scene.pass(5_000);
    assert_eq!(scene.avoided(), [1]);
    scene.pass(6_000);
    assert!(scene.avoided().is_empty());
}

#[test]
fn a_broker_is_taken_back_only_on_recent_good_vitals_and_leads_again_later() {
    let (mut scene, at) = three();
    scene.hang(1);
    scene.pass(2_500);
    scene.hangs.clear();
    scene.mute.insert(1);
    scene.pass(20_000);
    assert_eq!(scene.findings("broker-unwell")[0].what, "broker 1 is recovering");
    let refused = scene.world.elect(election("t"));
    assert_eq!(code(&refused.error), Some(ErrorCode::EligibleLeadersNotAvailable));
    scene.mute.clear();
    scene.pass(10_500);
    assert_eq!((scene.roles(at), scene.avoided()), ((Some(2), vec![1, 2, 3], vec![]), vec![]));
    scene.pass(PREFERRED_HOLD_MS + PREFERRED_CHECK_MS);
    assert_eq!(scene.roles(at).0, Some(1));
}

#[test]
fn brokers_that_keep_changing_do_not_starve_the_last_topics() {
    let mut scene = Scene::of(World::of(4));
    let partitions = u32::try_from(REVIEW_SCAN_MAX).expect("small");
    scene.world.topic("a", partitions, 1, &[]);
    let last = scene.topic("b", &[1, 2, 3], &[]);
    let demote = |id: &str, value| execute(configs(ResourceBroker, id, &[("leadership", value)], &[]));
    scene.world.batch(&[demote("1", "demoted")]);
    for value in ["demoted", "normal", "demoted"] {
        scene.world.batch(&[demote("4", value)]);
    }
    assert_eq!(scene.roles(last).0, Some(2));
}

#[test]
fn a_demoted_broker_gives_up_leaderships_at_once_and_stays_in_sync() {
    let (mut scene, at) = three();
    scene.set(ResourceBroker, "1", "leadership", "demoted");
    assert_eq!(scene.roles(at), (Some(2), vec![1, 2, 3], vec![]));
    scene.pass(PREFERRED_HOLD_MS + PREFERRED_CHECK_MS);
    assert_eq!((scene.roles(at).0, scene.findings("broker-demoted").len()), (Some(2), 1));
    scene.kill(&[2, 3]);
    assert_eq!(scene.roles(at).0, Some(1), "nobody else can lead");
    scene.revive(&[3]);
    scene.pass(100);
    assert_eq!(scene.roles(at).0, Some(3));
}

#[test]
fn leaders_go_where_leader_locality_wants_them_in_its_order() {
    let (mut scene, at) = three();
    scene.set(ResourceTopic, "t", "leader.locality", "eu/dc3,eu/dc2");
    assert_eq!(scene.world.elect(election("t")).leader_id, 3);
    scene.kill(&[3]);
    assert_eq!(scene.roles(at).0, Some(2));
    scene.revive(&[3]);
    scene.pass(PREFERRED_HOLD_MS - 500);
    assert_eq!(scene.roles(at).0, Some(2));
    scene.pass(PREFERRED_CHECK_MS + 500);
    assert_eq!(scene.roles(at).0, Some(3));
}
