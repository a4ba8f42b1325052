//! Measures the balancer, health and forecasts on the largest clusters.

#![allow(clippy::disallowed_methods, reason = "this measures how long deciding takes")]

use super::cluster::{Cluster, GIB, MIB, scaled};
use crate::decide::balance::{Plan, Snapshot, plan};
use crate::decide::command::Command;
use crate::decide::health::problems;
use crate::decide::survival::foresight::sites::{Losses, Voter};
use crate::decide::tests::world::{World, b};
use protocol::metadata::record::BrokerRef;
use std::time::Instant;

fn timed<T>(what: &str, work: impl FnOnce() -> T) -> T {
    let began = Instant::now();
    let result = work();
    println!("{what}: {:?}", began.elapsed());
    result
}

/// With `BALANCE_PARTITIONS=100000` and `--nocapture` this is the measurement for the manual. An election can wait only for what holds
/// the sessions' lock, and the output says what does.
#[test]
fn one_plan_fills_ten_new_brokers_beside_ninety() {
    let localities: Vec<_> = (0..100).map(|id| format!("eu/dc{}/r{}", id % 3, id % 4)).collect();
    let localities: Vec<_> = localities.iter().map(String::as_str).collect();
    let mut cluster = Cluster::at(&localities[..90], 0);
    cluster.disks = (1..=100).map(|id| (id, 4_096 * GIB)).collect();
    for topic in 0..scaled("BALANCE_PARTITIONS", 2_500).div_ceil(2_500) {
        let weights: Vec<_> = cluster.skewed(2_500, MIB).into_iter().map(|size| (size, size / 1_024)).collect();
        cluster.topic(&format!("t{topic}"), &weights);
    }
    cluster.add(&localities[90..]);
    cluster.set("balance.mode", "off");
    cluster.tick_ms = 30_000;
    cluster.replan();
    cluster.set("balance.mode", "continuous");

    let world = &mut cluster.world;
    let snapshot = timed("under the lock: the snapshot", || Snapshot::take(&world.image, &world.sessions, world.mono));
    let first = timed("filling 10 new brokers", || plan(&world.image, &snapshot, &Plan::default()));
    timed("planning that again", || plan(&world.image, &snapshot, &first));
    let command = timed("picking the next steps", || first.next_command(&world.image));
    timed("under the lock: the batch that begins them", || world.batch(&[command.expect("there are steps")]));
    println!("{} steps, {} GiB to copy", first.steps.len(), first.left.bytes / GIB);
    assert!(first.shares[90..].iter().all(|share| share.planned.bytes * 5 > share_of_old(&first) * 4));
    assert!(world.image.topics.moving_count() > 0);
    measure_reports(world);
}

/// What load reports, `cluster health` and `dc status` cost.
fn measure_reports(world: &mut World) {
    let from = BrokerRef { broker: b(1), epoch: world.epoch(1) };
    let loads: Vec<_> = world.sessions.loads()[&b(1)].iter().map(|(at, load)| (*at, *load)).collect();
    timed("under the lock: all loads of one broker", || world.sessions.on_loads(&world.image, from, loads));
    timed("under the lock: the next batch", || world.batch(&[Command::Tick]));
    let sessions =
        timed("under the lock: the copy of the sessions for health or a forecast", || world.sessions.clone());
    timed("health's scan of all partitions", || problems(&world.image));
    let voter = |dc: u32| Voter { locality: format!("eu/dc{dc}/r0").parse().ok(), answers: true, is_active: dc == 0 };
    let voters = [0, 1, 2].map(voter);
    let losses = timed("the forecast for dc status", || Losses::foresee(&world.image, &sessions, world.now(), &voters));
    let described = losses.describe(&world.image, &voters, "").expect("the cluster has sites");
    assert_eq!(described.sites.len(), 3 + 12, "each data centre and each rack");
}

/// The mean of the bytes that the first 90 brokers are left with.
fn share_of_old(plan: &Plan) -> u64 {
    plan.shares[..90].iter().map(|share| share.planned.bytes).sum::<u64>() / 90
}
