//! Data centres that are lost, cut off, and back.

use crate::decide::command::Heartbeat;
use crate::decide::limits::CLUSTER_START_MS;
use crate::decide::tests::scene::*;
use crate::decide::tests::world::*;
use protocol::ids::TopicPartition;
use protocol::metadata::record::LossCause::{CutOff, Down, Failover};
use protocol::metadata::record::{DataCentreLost, Fact};

fn two_sites(configs: &[(&str, &str)]) -> (Scene, TopicPartition) {
    let mut scene = Scene::at(&TWO_BY_TWO);
    let at = scene.topic("t", &[1, 3, 2, 4], &[&[SURVIVE_DC], configs].concat());
    (scene, at)
}

#[test]
fn a_data_centre_is_lost_and_its_partitions_go_on_in_the_batch_that_fences_it() {
    let (mut scene, at) = two_sites(&[]);
    scene.world.listen(timers().session_timeout_ms, &[3, 4]);
    scene.world.batch(&[]);
    assert_eq!((scene.lost(), scene.roles(at)), (vec![("dc1", Down)], (Some(3), vec![3, 4], vec![])));
    assert!(scene.is_degraded(at) && scene.takes_writes(at));
    assert_eq!(scene.findings("data-centre-lost")[0].what, "data centre eu/dc1 is down");
    assert_eq!(scene.findings("partitions-degraded")[0].what, "the rule is degraded for 1 partition of t");
    scene.revive(&[2]);
    assert!(scene.lost().is_empty() && scene.is_degraded(at), "broker 2 has yet to catch up");
    scene.world.set_isr(at, &[3, 4, 2]);
    assert!(!scene.is_degraded(at));
}

#[test]
fn a_cluster_that_stops_and_starts_as_a_whole_loses_no_data_centre() {
    let (mut scene, at) = two_sites(&[]);
    // The heartbeats of the second site end a little later.
    scene.dead.extend([1, 2]);
    scene.pass(200);
    scene.dead.extend([3, 4]);
    scene.pass(3_000);
    assert_eq!((scene.lost(), scene.roles(at)), (vec![], (None, vec![], vec![1, 2, 3, 4])));
    scene.revive(&[1, 2]);
    scene.pass(CLUSTER_START_MS - 500);
    assert!(scene.lost().is_empty() && !scene.is_degraded(at), "the other site may be starting too");
    scene.pass(600);
    assert!(scene.lost() == [("dc2", Down)] && scene.takes_writes(at));
}

#[test]
fn brokers_that_are_stopped_together_all_stay_eligible() {
    let (mut scene, at) = two_sites(&[]);
    for id in 1..=4 {
        scene.world.beat(Heartbeat { wants_shutdown: true, ..scene.world.heartbeat(id) });
        scene.pass(100);
    }
    assert!(scene.lost().is_empty() && !scene.is_degraded(at));
    assert_eq!(scene.roles(at).2, [2, 3, 4], "broker 1 left while the others satisfied the rule");
}

#[test]
fn a_failover_stays_recorded_until_a_broker_there_is_active_again() {
    let (mut scene, at) = two_sites(&[]);
    let loss = DataCentreLost { dc: "eu/dc1".parse().expect("a data centre"), cause: Failover, at_ms: 7 };
    scene.world.apply(vec![Fact::DataCentreLost(loss)]);
    scene.dead.extend([1, 2]);
    scene.change_controller();
    scene.pass(20_000);
    assert!(scene.lost() == [("dc1", Failover)] && scene.takes_writes(at));
    scene.revive(&[1]);
    assert_eq!(scene.lost(), []);
}

#[test]
fn of_two_sites_that_cannot_replicate_the_preferred_one_is_kept_else_the_one_with_more_leaders() {
    for (locality, lost, leader, isr) in [("", "dc2", 1, [1, 2]), ("eu/dc2", "dc1", 3, [3, 4])] {
        for is_one_way in [false, true] {
            let (mut scene, at) = two_sites(&[]);
            let topic = protocol::rpc::pb::admin::v1::ResourceKind::ResourceTopic;
            scene.set(topic, "t", "leader.locality", locality);
            if is_one_way {
                scene.cut_one_way(&[3, 4], &[1, 2]);
            } else {
                scene.cut(&[1, 2], &[3, 4]);
            }
            scene.pass(3_000);
            assert_eq!((scene.lost(), scene.roles(at)), (vec![(lost, CutOff)], (Some(leader), isr.to_vec(), vec![])));
            assert!(scene.takes_writes(at) && scene.findings("broker-unwell").is_empty());
        }
    }
}

#[test]
fn a_cut_off_site_returns_only_after_the_link_has_worked_for_the_hold_time_whoever_is_controller() {
    let (mut scene, at) = two_sites(&[]);
    scene.cut(&[1, 2], &[3, 4]);
    scene.pass(3_000);
    let settled = scene.world.image.batch_no;
    scene.change_controller();
    scene.pass(30_000);
    scene.mute.extend(1..=4);
    scene.cuts.clear();
    scene.pass(30_000);
    scene.mute.clear();
    scene.pass(9_000);
    assert_eq!(scene.world.image.batch_no, settled, "silence is no sign of health");
    scene.pass(1_500);
    assert_eq!((scene.lost(), scene.roles(at).1, scene.is_degraded(at)), (vec![], vec![1, 2, 3, 4], false));
}

#[test]
fn a_cut_off_site_never_leads_without_the_records_that_the_kept_one_took_alone() {
    let (mut scene, at) = two_sites(&[]);
    scene.cut(&[1, 2], &[3, 4]);
    scene.pass(3_000);
    scene.kill(&[1, 2]);
    assert_eq!((scene.lost(), scene.roles(at)), (vec![("dc1", Down)], (None, vec![], vec![1, 2])));
}

#[test]
fn one_broken_link_between_three_sites_degrades_nothing() {
    let mut scene = Scene::of(World::of(6));
    let on = [[1, 2, 3], [5, 4, 6], [3, 4, 2], [1, 5, 6]];
    let all: Vec<_> = (0..4).map(|n| scene.topic(&format!("t{n}"), &on[n], &[SURVIVE_DC])).collect();
    scene.cut(&[1, 4], &[2, 5]);
    scene.pass(3_000);
    assert_eq!(scene.lost(), [("dc2", CutOff)]);
    assert!(all.iter().all(|at| scene.takes_writes(*at) && !scene.is_degraded(*at)));
}

#[test]
fn before_the_upgrade_a_cut_moves_leaders_and_writes_no_new_fact() {
    let mut world = World::formed(5);
    (1..).zip(TWO_BY_TWO).for_each(|(id, locality)| world.start(id, locality, 1));
    let mut scene = Scene::of(world);
    let all =
        [("a", [1, 3, 2, 4]), ("b", [2, 3, 1, 4]), ("c", [3, 1, 2, 4])].map(|(name, on)| scene.topic(name, &on, &[]));
    scene.cut(&[1, 2], &[3, 4]);
    scene.pass(3_000);
    assert_eq!((scene.lost(), scene.avoided()), (vec![], vec![3, 4]));
    assert!(all.iter().all(|at| scene.takes_writes(*at)));
    scene.kill(&[3, 4]);
    assert_eq!(scene.lost(), []);
}

#[test]
fn health_says_to_remove_the_empty_brokers_of_a_lost_site() {
    let mut scene = Scene::at(&TWO_BY_TWO);
    scene.kill(&[3, 4]);
    scene.world.place(3, "drain");
    assert!(scene.findings("data-centre-lost")[0].next.contains("`seawall broker remove`"));
    assert!(scene.findings("broker-draining")[0].next.starts_with("`seawall broker remove 3`"));
}
