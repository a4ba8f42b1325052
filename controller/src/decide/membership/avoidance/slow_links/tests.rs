//! Leaders that send too slowly for their followers, and where their leaderships go.

use crate::decide::membership::maintenance;
use crate::decide::tests::scene::*;
use crate::decide::tests::world::*;
use protocol::ids::TopicPartition;
use protocol::metadata::record::BrokerRef;
use protocol::rpc::pb::admin::v1::ResourceKind::ResourceBroker;
use protocol::vitals::Load;

fn slow(scene: &mut Scene, from: &[u32], to: &[u32]) {
    scene.slow.extend(from.iter().flat_map(|from| to.iter().filter(move |to| *to != from).map(move |to| (*from, *to))));
}

fn report(scene: &mut Scene, at: TopicPartition, size_bytes: u64, in_bytes_per_second: u64) {
    let leader = scene.roles(at).0.expect("led");
    let from = BrokerRef { broker: b(leader), epoch: scene.world.epoch(leader) };
    let load = Load { size_bytes, in_bytes_per_second, out_bytes_per_second: 0 };
    scene.world.sessions.on_loads(&scene.world.image, from, [(at, load)]);
}

/// Producers with acks=all keep these partitions so busy that leaders drop the followers behind slow links. Returns how often leaders moved.
fn produce(scene: &mut Scene, busy: &[TopicPartition], seconds: u64) -> usize {
    let mut moves = 0;
    for _ in 0..seconds {
        let leaders: Vec<_> = busy.iter().map(|at| scene.roles(*at).0.expect("led")).collect();
        for (at, leader) in busy.iter().zip(&leaders) {
            let isr = scene.roles(*at).1;
            let kept: Vec<_> = isr.iter().copied().filter(|id| !scene.slow.contains(&(*leader, *id))).collect();
            if kept != isr {
                scene.world.set_isr(*at, &kept);
            }
            let fading_rate = u64::MAX / scene.world.mono;
            report(scene, *at, 1_000, fading_rate);
        }
        scene.pass(1_000);
        moves += busy.iter().zip(leaders).filter(|(at, leader)| scene.roles(**at).0 != Some(*leader)).count();
    }
    moves
}

fn first_of_three_is_slow() -> (Scene, TopicPartition) {
    let mut scene = Scene::at(&THREE_SITES);
    let at = scene.topic("t", &[1, 2, 3], &[SURVIVE_DC]);
    slow(&mut scene, &[1], &[2, 3]);
    (scene, at)
}

#[test]
fn a_slow_site_rack_or_broker_gives_up_all_leaderships_and_stays_in_sync() {
    for layout in [THREE_SITES, ["eu/dc1/r1", "eu/dc1/r2", "eu/dc1/r3"], ["eu/dc1/r1"; 3]] {
        let mut scene = Scene::at(&layout);
        let (busy, quiet) = (scene.topic("busy", &[1, 2, 3], &[]), scene.topic("quiet", &[1, 3, 2], &[]));
        slow(&mut scene, &[1], &[2, 3]);
        assert_eq!(produce(&mut scene, &[busy], 4), 0, "a burst moves nothing");
        assert_eq!(produce(&mut scene, &[busy], 4), 1);
        assert_eq!((scene.roles(busy), scene.roles(quiet).0), ((Some(2), vec![1, 2, 3], vec![]), Some(3)));
        assert_eq!(scene.findings("broker-unwell")[0].what, "broker 1 in eu/dc1 has slow links to other brokers");
    }
}

#[test]
fn a_slow_leader_gives_way_only_to_a_follower_that_has_every_committed_record() {
    let (mut scene, at) = first_of_three_is_slow();
    scene.world.set_isr(at, &[1, 3]);
    produce(&mut scene, &[at], 8);
    assert_eq!(scene.roles(at).0, Some(3));
}

#[test]
fn several_brokers_of_a_slow_site_give_way_together() {
    let mut scene = Scene::at(&["eu/dc1/r1", "eu/dc2/r1", "eu/dc3/r1", "eu/dc1/r2"]);
    let busy = [scene.topic("t", &[1, 2, 3], &[SURVIVE_DC]), scene.topic("u", &[4, 3, 2], &[SURVIVE_DC])];
    slow(&mut scene, &[1, 4], &[2, 3]);
    assert_eq!((produce(&mut scene, &busy, 8), scene.avoided()), (2, vec![1, 4]));
    assert!(busy.iter().all(|at| scene.takes_writes(*at)));
}

#[test]
fn of_two_sites_the_one_that_can_send_leads_under_the_full_rule() {
    let mut scene = Scene::at(&TWO_BY_TWO);
    let at = scene.topic("t", &[1, 2, 3, 4], &[SURVIVE_DC, ("dc.loss.policy", "degrade")]);
    slow(&mut scene, &[1, 2], &[3, 4]);
    assert_eq!((produce(&mut scene, &[at], 30), scene.roles(at).0), (1, Some(3)));
    assert!(scene.takes_writes(at) && !scene.is_degraded(at) && scene.lost().is_empty());
}

#[test]
fn when_all_links_are_slow_no_leader_moves_until_the_others_have_recovered() {
    let (mut scene, at) = first_of_three_is_slow();
    let busy = [at, scene.topic("u", &[2, 3, 1], &[])];
    slow(&mut scene, &[2, 3], &[1, 2, 3]);
    assert_eq!((produce(&mut scene, &busy, 200), scene.avoided()), (0, vec![]));
    scene.slow.retain(|(from, _)| *from == 1);
    assert_eq!((produce(&mut scene, &busy, 70), scene.avoided()), (1, vec![1]));
}

#[test]
fn traffic_that_is_too_much_for_any_leader_moves_once() {
    let (mut scene, at) = first_of_three_is_slow();
    assert_eq!(produce(&mut scene, &[at], 8), 1);
    slow(&mut scene, &[2, 3], &[1, 2, 3]);
    assert_eq!(produce(&mut scene, &[at], 400), 0);
}

#[test]
fn a_leader_is_not_blamed_for_one_slow_follower_or_for_slow_disks() {
    let mut scene = Scene::at(&THREE_SITES);
    let at = scene.topic("t", &[1, 3], &[("min.insync.replicas", "2")]);
    slow(&mut scene, &[1, 2], &[3]);
    assert_eq!((produce(&mut scene, &[at], 20), scene.avoided()), (0, vec![]));

    let (mut scene, at) = first_of_three_is_slow();
    scene.sync_ms.extend([(1, 900), (2, 900), (3, 900)]);
    assert_eq!((produce(&mut scene, &[at], 20), scene.avoided()), (0, vec![]));
}

#[test]
fn a_site_that_stays_slow_is_tried_less_and_less_often_and_a_repaired_one_leads_again() {
    let (mut scene, at) = first_of_three_is_slow();
    assert_eq!([120, 60, 180].map(|seconds| produce(&mut scene, &[at], seconds)), [1, 2, 0]);
    scene.slow.clear();
    produce(&mut scene, &[at], 90);
    assert_eq!((scene.roles(at).0, scene.avoided()), (Some(1), vec![]));
}

#[test]
fn short_stalls_add_up() {
    let (mut scene, at) = first_of_three_is_slow();
    for _ in 0..4 {
        slow(&mut scene, &[1], &[2, 3]);
        produce(&mut scene, &[at], 2);
        scene.slow.clear();
        scene.pass(5_000);
    }
    assert_eq!(scene.roles(at).0, Some(2));
}

#[test]
fn a_leader_that_goes_on_taking_records_hands_over_only_within_the_isr() {
    let (mut scene, at) = first_of_three_is_slow();
    scene.world.set_isr(at, &[1]);
    for size in 1..4 {
        report(&mut scene, at, size << 20, 50_000);
        scene.pass(20_000);
    }
    scene.set(ResourceBroker, "1", "leadership", "demoted");
    assert_eq!((produce(&mut scene, &[at], 20), scene.world.sessions.open_to_elr().len()), (0, 0));
    scene.slow.clear();
    assert_eq!(produce(&mut scene, &[at], 1), 1);
}

#[test]
fn a_new_controller_finds_the_slow_leader_and_moves_what_is_in_sync() {
    let (mut scene, at) = first_of_three_is_slow();
    let quiet = scene.topic("quiet", &[1, 2, 3], &[]);
    produce(&mut scene, &[at], 1);
    scene.change_controller();
    assert_eq!((produce(&mut scene, &[at], 10), scene.roles(quiet).0), (0, Some(2)));
    assert!(scene.findings("data-centre-lags")[0].next.contains("Stopping their brokers"));
    scene.slow.clear();
    assert_eq!(produce(&mut scene, &[at], 1), 1);
}

#[test]
fn a_demoted_leader_gives_way_to_the_elr_and_the_command_says_so() {
    let (mut scene, at) = first_of_three_is_slow();
    produce(&mut scene, &[at], 1);
    scene.set(ResourceBroker, "1", "leadership", "demoted");
    let told = maintenance::describe(&scene.world.image, &[b(1)].into(), &scene.world.sessions.open_to_elr());
    assert_eq!((told[0].leaders, told[0].blocked_total), (1, 0));
    assert_eq!(produce(&mut scene, &[at], 2), 1);
    assert!(scene.takes_writes(at));
}

#[test]
fn links_that_fail_their_test_are_not_tried_with_real_writes_under_any_controller() {
    let (mut scene, at) = first_of_three_is_slow();
    let test = |scene: &Scene| {
        scene.world.sessions.slow_link_order(b(1)).map(|order| order.is_test_due.then(|| order.traffic.clone()))
    };
    assert_eq!((produce(&mut scene, &[at], 8), test(&scene)), (1, Some(None)));
    scene.untested.insert(1);
    assert_eq!(produce(&mut scene, &[at], 200), 0);
    scene.change_controller();
    assert_eq!((produce(&mut scene, &[at], 200), scene.avoided()), (0, vec![1]));
    report(&mut scene, at, 1_000, 7_000);
    scene.pass(1_000);
    assert_eq!(test(&scene), Some(Some([(b(2), 7_000), (b(3), 7_000)].into())));
    scene.slow.clear();
    scene.untested.clear();
    assert_eq!((produce(&mut scene, &[at], 60), scene.roles(at).0, test(&scene)), (1, Some(1), None));
}

#[test]
fn a_slow_leader_drains_a_growing_log_and_no_election_discards_its_records() {
    // A large log is reported too seldom to show its growth.
    for growth in [1 << 20, 0] {
        let (mut scene, at) = first_of_three_is_slow();
        let drains =
            |scene: &Scene| scene.world.sessions.slow_link_order(b(1)).is_some_and(|it| it.draining.contains(&at));
        scene.world.set_isr(at, &[1]);
        for step in 0..4 {
            report(&mut scene, at, 1_000 + step * growth, 50_000);
            scene.pass(8_000);
            assert_eq!(drains(&scene), scene.world.sessions.open_to_elr().is_empty());
        }
        assert_eq!((produce(&mut scene, &[at], 20), drains(&scene)), (0, true));
        scene.slow.clear();
        assert_eq!((produce(&mut scene, &[at], 2), drains(&scene)), (1, false));
    }
}

#[test]
fn a_demotion_does_not_spare_slow_links_their_test() {
    let (mut scene, at) = first_of_three_is_slow();
    scene.untested.insert(1);
    scene.set(ResourceBroker, "1", "leadership", "demoted");
    produce(&mut scene, &[at], 130);
    assert_eq!(
        scene.world.sessions.slow_link_order(b(1)).and_then(|order| order.is_test_due.then_some(order.traffic.len())),
        Some(2)
    );
}

#[test]
fn a_slow_broker_learns_its_traffic_from_the_verdict_on_and_its_followers_also_in_a_quiet_hour() {
    let (mut scene, at) = first_of_three_is_slow();
    produce(&mut scene, &[at], 8);
    scene.untested.insert(1);
    for (rate, ms, is_due) in [(7_000, 1_000, false), (0, 130_000, true)] {
        report(&mut scene, at, 1_000, rate);
        scene.pass(ms);
        let order = scene.world.sessions.slow_link_order(b(1)).expect("it gives way").clone();
        assert_eq!((order.traffic, order.is_test_due), ([(b(2), rate), (b(3), rate)].into(), is_due));
    }
}
