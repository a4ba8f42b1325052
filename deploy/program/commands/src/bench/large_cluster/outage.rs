//! Kills simulated brokers and brings them back. Their replicas all catch up at the same moment, which is the worst case for the controller.

use super::figures::Figures;
use super::simulation::Simulation;
use crate::bench::error::BenchError;
use broker::lifecycle::limits::ISR_CHANGES_PER_REQUEST;
use controller::decide::command::{AlterPartition, AlterPartitions, Command};
use controller::decide::limits::PREFERRED_HOLD_MS;
use protocol::ids::{BrokerId, Millis};
use std::collections::BTreeMap;
use std::time::Duration;

const MINUTE_MS: Millis = 60_000;

pub(super) fn lose(cluster: &mut Simulation, lost: &[BrokerId], figures: &mut Figures<'_>) -> Result<(), BenchError> {
    cluster.take_tally();
    figures.count("leaderships to move", leaderships(cluster, lost));
    let began = cluster.now().mono;
    cluster.kill(lost);
    cluster.run_until("not all partitions had a leader", |cluster| {
        leaderships(cluster, lost) == 0 && cluster.image.topics.leaderless().next().is_none()
    })?;
    let waited = Duration::from_millis(cluster.now().mono - began);
    figures.time("until all have leaders", waited + cluster.tally().deciding + cluster.tally().applying);
    cluster.pass(cluster.timers().session_timeout_ms)?;
    figures.batches(&cluster.take_tally(), cluster.timers());
    Ok(())
}

pub(super) fn bring_back(
    cluster: &mut Simulation,
    lost: &[BrokerId],
    figures: &mut Figures<'_>,
) -> Result<(), BenchError> {
    cluster.start(lost)?;
    figures.count("ISR changes", rejoin_isrs(cluster, lost)?);
    figures.batches(&cluster.take_tally(), cluster.timers());
    cluster.pass(PREFERRED_HOLD_MS + MINUTE_MS)?;
    figures.count("leaderships back in a minute", leaderships(cluster, lost));
    Ok(())
}

fn leaderships(cluster: &Simulation, brokers: &[BrokerId]) -> usize {
    brokers.iter().map(|id| cluster.image.topics.led_count(*id)).sum()
}

/// Has the leaders propose ISRs until these brokers are in all of theirs. Returns the number of proposals.
fn rejoin_isrs(cluster: &mut Simulation, returned: &[BrokerId]) -> Result<usize, BenchError> {
    let (began, mut count) = (cluster.now().mono, 0);
    loop {
        let requests = isr_requests(cluster, returned);
        if requests.is_empty() {
            return Ok(count);
        }
        cluster.check_patience(began, "not all replicas were in their ISRs")?;
        count += requests.iter().map(|request| request.partitions.len()).sum::<usize>();
        cluster.decide(requests.into_iter().map(Command::AlterPartitions))?;
        cluster.pass(cluster.timers().broker_heartbeat_ms)?;
    }
}

/// The next request of each leader that has one of these brokers to take in. Like real leaders, each sends one request at a time.
fn isr_requests(cluster: &Simulation, returned: &[BrokerId]) -> Vec<AlterPartitions> {
    let topics = &cluster.image.topics;
    let mut by_leader: BTreeMap<BrokerId, Vec<AlterPartition>> = BTreeMap::new();
    for &follower in returned {
        for (at, partition) in topics.replicas_on(follower).filter_map(|at| Some((at, topics.partition(at)?))) {
            let Some(leader) = partition.leader.filter(|_| !partition.isr.contains(&follower)) else { continue };
            let proposals = by_leader.entry(leader).or_default();
            if proposals.len() < ISR_CHANGES_PER_REQUEST {
                let members = partition.isr.iter().copied().chain([follower]);
                let isr = members.map(|id| (id, cluster.broker(id).epoch)).collect();
                let (leader_epoch, partition_epoch) = (partition.leader_epoch, partition.partition_epoch);
                proposals.push(AlterPartition { at, leader_epoch, partition_epoch, isr });
            }
        }
    }
    let request = |(broker, partitions)| AlterPartitions { broker, epoch: cluster.broker(broker).epoch, partitions };
    by_leader.into_iter().map(request).collect()
}
