//! Tests of evening out the load.

use super::cluster::{Cluster, GIB, MIB, ONE_RACK, THREE_DCS, deviation, scaled};
use crate::decide::balance::{Plan, Reason, Snapshot, preview};
use crate::decide::sessions::Sessions;
use crate::decide::tests::world::{b, configs, timers};
use protocol::ids::TopicPartition;
use protocol::rpc::pb::admin::v1::ResourceKind;

/// Three brokers with partitions whose sizes and rates differ by a factor of up to 256, to which three more have just been added.
fn grown(localities: &[&str; 6], seed: u64) -> Cluster {
    let mut cluster = Cluster::at(&localities[..3], seed);
    let sizes = cluster.skewed(48, 2 * MIB);
    let traffic = match seed % 3 {
        0 => sizes.iter().map(|size| size / 256).collect(),
        _ => cluster.skewed(48, 8 << 10),
    };
    cluster.topic("orders", &sizes.into_iter().zip(traffic).collect::<Vec<_>>());
    cluster.add(&localities[3..]);
    cluster
}

fn assert_even_at_little_cost(cluster: &Cluster, seed: u64) {
    let disks = deviation((1..=6).map(|id| cluster.bytes_on(id)));
    let traffic = deviation((1..=6).map(|id| cluster.traffic_of(id)));
    let necessary = cluster.weights.values().map(|(size, _)| size).sum::<u64>() * 3 / 2;
    let copied = cluster.copied as f64 / necessary as f64;
    println!(
        "seed {seed}: disks within {disks:.3}, traffic within {traffic:.3}, {copied:.3} times the necessary bytes"
    );
    assert!(disks <= 0.1 && traffic <= 0.1 && copied <= 1.2, "seed {seed}: {disks} {traffic} {copied}");
}

fn assert_grows_evenly(localities: &[&str; 6], seed: u64) {
    let mut cluster = grown(localities, seed);
    cluster.run(30);
    assert!(!cluster.begun.is_empty(), "seed {seed}: new brokers are filled within half a minute");
    cluster.run_until("balanced");
    let steps = cluster.begun.len();
    cluster.run(600);
    assert_eq!(cluster.begun[steps..], [], "seed {seed}: nothing moves for ten minutes");
    assert_even_at_little_cost(&cluster, seed);
}

#[test]
fn from_three_brokers_to_six_the_load_ends_even_and_then_stands_still() {
    for seed in 0..scaled("BALANCE_SEEDS", 6) {
        assert_grows_evenly(if seed % 2 == 0 { &THREE_DCS } else { &ONE_RACK }, seed);
    }
}

#[test]
fn a_new_controller_carries_on_without_planning_anything_twice() {
    let mut cluster = grown(&THREE_DCS, 1);
    cluster.run(40);
    assert!(cluster.copied > 0 && !cluster.plan.steps.is_empty());
    cluster.world.sessions = Sessions::new(timers());
    cluster.world.sessions.takeover(&cluster.world.image, cluster.world.mono);
    cluster.plan = Plan::default();
    cluster.run_until("balanced");
    cluster.run(40);
    assert_even_at_little_cost(&cluster, 1);
}

#[test]
fn evening_out_interrupts_only_a_small_share_of_the_traffic_at_a_time() {
    let mut cluster = Cluster::at(&THREE_DCS[..3], 0);
    cluster.topic("orders", &[(20 * MIB, MIB); 50]);
    cluster.add(&THREE_DCS[3..]);
    cluster.run_until("moving");
    cluster.run(40);
    assert!((18..=24).contains(&cluster.begun.len()), "one partition of 50 every 2 s, not {}", cluster.begun.len());
}

#[test]
fn a_move_with_a_new_first_replica_interrupts_its_partition_only_once() {
    let mut cluster = Cluster::at(&ONE_RACK[..3], 0);
    let at = cluster.topic("orders", &[(MIB, 0)]);
    cluster.add(&ONE_RACK[3..4]);
    cluster.put(at, &[1, 2, 3], true);
    cluster.run(60);
    let before = cluster.world.partition(at).clone();
    cluster.put(at, &[4, 1, 2], true);
    let after = cluster.world.partition(at);
    assert_eq!((before.leader, after.leader), (Some(b(1)), Some(b(4))));
    assert_eq!(after.leader_epoch.0, before.leader_epoch.0 + 1);
}

#[test]
fn unknown_loads_mean_waiting() {
    let mut cluster = grown(&THREE_DCS, 1);
    cluster.reports_loads = false;
    cluster.run(120);
    assert_eq!((cluster.state(), cluster.begun.len()), ("waiting", 0));
    assert_eq!(cluster.plan.waits_for, ["brokers to report the sizes of 48 partitions"]);
}

#[test]
fn a_small_idle_cluster_stands_still() {
    let mut cluster = Cluster::at(&THREE_DCS[..3], 0);
    cluster.topic("orders", &[(MIB, 100), (0, 0), (5 * MIB, 20_000)]);
    cluster.add(&THREE_DCS[3..4]);
    cluster.run(180);
    assert_eq!((cluster.state(), cluster.begun.len()), ("balanced", 0));
}

#[test]
fn empty_partitions_are_evened_out_by_their_number() {
    let mut cluster = Cluster::at(&THREE_DCS[..3], 0);
    cluster.topic("orders", &[(0, 0); 60]);
    cluster.add(&THREE_DCS[3..]);
    cluster.run_until("balanced");
    cluster.run(40);
    assert_eq!((1..=6).map(|id| cluster.replicas_on(id)).collect::<Vec<_>>(), [30; 6]);
    assert!(deviation((1..=6).map(|id| cluster.world.image.topics.led_count(b(id)) as u64)) < 0.11);
}

#[test]
fn brokers_are_evened_out_only_within_what_the_goal_allows() {
    let mut cluster = Cluster::at(&THREE_DCS[..3], 0);
    cluster.topic("orders", &[(100 * MIB, 0); 30]);
    cluster.add(&["eu/a/2", "eu/a/3", "eu/b/2"]);
    cluster.run_until("balanced");
    assert_eq!((1..=6).map(|id| cluster.replicas_on(id)).collect::<Vec<_>>(), [10, 15, 30, 10, 10, 15]);
    let steps = cluster.begun.len();
    cluster.run(180);
    assert_eq!(cluster.begun.len(), steps);
}

#[test]
fn a_larger_disk_gets_more() {
    let mut cluster = Cluster::at(&THREE_DCS[..3], 0);
    cluster.topic("orders", &[(50 * MIB, 0); 60]);
    cluster.disks = (1..=6).map(|id| (id, if id <= 3 { 100 * GIB } else { 200 * GIB })).collect();
    cluster.add(&THREE_DCS[3..]);
    cluster.run_until("balanced");
    let fill = (1..=6).map(|id| cluster.bytes_on(id) / (cluster.disks[&id] / GIB));
    assert!(deviation(fill.clone()) <= 0.11, "{:?}", fill.collect::<Vec<_>>());
}

#[test]
fn one_huge_partition_is_not_passed_around() {
    let mut cluster = Cluster::at(&ONE_RACK[..4], 0);
    let huge = cluster.topic("huge", &[(4 * GIB, 50 * MIB)]);
    cluster.topic("small", &[(10 * MIB, 100 << 10); 8]);
    let replicas = cluster.world.partition(huge).replicas.clone();
    cluster.run(200);
    let steps = cluster.begun.len();
    cluster.run(400);
    assert_eq!((cluster.begun.len(), &cluster.world.partition(huge).replicas), (steps, &replicas));
}

/// Three brokers, of which broker 1 leads all the busy partitions.
fn with_busy_leader() -> Cluster {
    let mut cluster = Cluster::at(&THREE_DCS[..3], 0);
    cluster.topic("orders", &[(100 * MIB, 0); 18]);
    for at in cluster.world.image.topics.led_by(b(1)).collect::<Vec<_>>() {
        cluster.weights.insert(at, (100 * MIB, MIB));
    }
    cluster
}

#[test]
fn uneven_traffic_changes_leaders_once_it_has_lasted_and_copies_nothing() {
    let mut cluster = with_busy_leader();
    cluster.run(70);
    assert_eq!((cluster.state(), cluster.begun.len()), ("waiting", 0));
    cluster.run_until("balanced");
    assert!(cluster.begun.iter().all(|step| step.reason == Reason::Leader));
    assert_eq!([1, 2, 3].map(|id| cluster.traffic_of(id)), [2 * MIB; 3]);
}

#[test]
fn leaders_stay_in_their_preferred_area_and_off_demoted_brokers() {
    let mut cluster = with_busy_leader();
    cluster.set("leader.locality", "eu/a");
    cluster.run(180);
    assert_eq!(cluster.begun, []);

    let mut cluster = with_busy_leader();
    cluster.world.execute(configs(ResourceKind::ResourceBroker, "3", &[("leadership", "demoted")], &[])).expect("set");
    cluster.run_until("balanced");
    assert_eq!([1, 2, 3].map(|id| cluster.traffic_of(id)), [3 * MIB, 3 * MIB, 0]);
}

#[test]
fn pinned_partitions_and_closed_brokers_are_left_alone() {
    let mut cluster = Cluster::at(&THREE_DCS[..3], 0);
    let first = cluster.topic("orders", &[(100 * MIB, MIB); 12]);
    (0..4).for_each(|partition| cluster.put(TopicPartition { partition, ..first }, &[1, 2, 3], true));
    cluster.add(&THREE_DCS[3..]);
    cluster.world.place(6, "closed");
    cluster.run_until("balanced");
    assert!(cluster.begun.iter().all(|step| step.at.partition >= 4));
    assert_eq!([3, 4, 5, 6].map(|id| cluster.replicas_on(id)), [12, 6, 6, 0]);
}

#[test]
fn nothing_is_evened_out_while_a_broker_is_away_or_has_just_returned() {
    let mut cluster = grown(&THREE_DCS, 1);
    cluster.kill(&[2]);
    cluster.run(120);
    cluster.revive(2);
    cluster.run(16);
    assert_eq!((cluster.state(), cluster.begun.len()), ("waiting", 0));
    cluster.run(10);
    assert_eq!(cluster.state(), "moving");
}

#[test]
fn the_mode_and_a_pause_hold_moves_back_but_not_the_preview() {
    for (key, value, state) in
        [("balance.mode", "off", "off"), ("balance.mode", "repair", "balanced"), ("balance.paused", "true", "paused")]
    {
        let mut cluster = grown(&THREE_DCS, 1);
        cluster.set(key, value);
        cluster.run(40);
        assert_eq!((cluster.state(), cluster.begun.len()), (state, 0));
        let snapshot = Snapshot::take(&cluster.world.image, &cluster.world.sessions, cluster.world.mono);
        let shown = preview(&cluster.world.image, &snapshot, &cluster.plan);
        assert!(shown.left.bytes > GIB && shown.seconds_left > 0 && !shown.steps.is_empty(), "{shown:?}");
    }
}

#[test]
fn time_alone_does_not_outdate_a_snapshot_but_a_reported_load_does() {
    let mut cluster = grown(&THREE_DCS, 1);
    let take = |it: &Cluster, later| Snapshot::take(&it.world.image, &it.world.sessions, it.world.mono + later);
    cluster.replan();
    let before = take(&cluster, 0);
    assert!(take(&cluster, 1).is_like(&before));
    cluster.replan();
    assert!(!take(&cluster, 0).is_like(&before));
}
