//! Measures the balancer on the largest clusters.

#![allow(clippy::disallowed_methods, reason = "this measures how long deciding takes")]

use super::cluster::{Cluster, GIB, MIB, scaled};
use crate::decide::balance::{Plan, Snapshot, plan};
use std::time::Instant;

fn timed<T>(what: &str, work: impl FnOnce() -> T) -> T {
    let began = Instant::now();
    let result = work();
    println!("{what}: {:?}", began.elapsed());
    result
}

/// With `BALANCE_PARTITIONS=100000` and `--nocapture` this is the measurement for the manual. An election can wait only for the snapshot and
/// the batch, because nothing else holds the sessions' lock.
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
    let snapshot = timed("the snapshot", || Snapshot::take(&world.image, &world.sessions, world.mono));
    let first = timed("filling 10 new brokers", || plan(&world.image, &snapshot, &Plan::default()));
    timed("planning that again", || plan(&world.image, &snapshot, &first));
    let command = timed("picking the next steps", || first.next_command(&world.image));
    timed("the batch that begins them", || world.batch(&[command.expect("there are steps")]));
    println!("{} steps, {} GiB to copy", first.steps.len(), first.left.bytes / GIB);
    assert!(first.shares[90..].iter().all(|share| share.planned.bytes * 5 > share_of_old(&first) * 4));
    assert!(world.image.topics.moving_count() > 0);
}

/// The mean of the bytes that the first 90 brokers are left with.
fn share_of_old(plan: &Plan) -> u64 {
    plan.shares[..90].iter().map(|share| share.planned.bytes).sum::<u64>() / 90
}
