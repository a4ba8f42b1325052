//! Causes the faults of a plan in a cluster of real processes. After each round every node is ready again.

use super::plan::Round;
use crate::kit::{TestCluster, eventually, hold_fault};
use deploy::dev::layout::{NodeName, Role};
use deploy::dev::process::Signal;
use std::time::Duration;

/// What was done.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct Done {
    /// Processes killed.
    pub kills: usize,
    /// How many of them were controllers.
    pub controllers: usize,
    /// How many of them were brokers.
    pub brokers: usize,
    /// How often all nodes were killed at once.
    pub power_losses: usize,
    /// How often a node was frozen.
    pub pauses: usize,
}

impl Done {
    fn killed(&mut self, name: NodeName) {
        self.kills += 1;
        match name.role {
            Role::Controller => self.controllers += 1,
            Role::Broker => self.brokers += 1,
        }
    }
}

/// A controller that has missed more changes of metadata than this needs a snapshot.
const CHANGES_FOR_SNAPSHOT: u64 = 2_500;

/// Causes one round of faults and waits until every node is ready. `changes` counts the changes of metadata since the round began.
///
/// # Panics
/// When a node does not die or does not come back.
pub fn run(cluster: &TestCluster, round: &Round, done: &mut Done, changes: &dyn Fn() -> u64) {
    eprintln!("fault: {round:?}");
    match round {
        Round::Kill { nodes, down_ms } => {
            for node in nodes {
                cluster.kill(*node);
                done.killed(*node);
            }
            hold_fault(Duration::from_millis(*down_ms));
            cluster.start_nodes(nodes);
        }
        Round::Pause { node, for_ms } => {
            cluster.signal(*node, Signal::STOP);
            hold_fault(Duration::from_millis(*for_ms));
            cluster.signal(*node, Signal::CONT);
            done.pauses += 1;
        }
        Round::KillAll { order } => {
            cluster.kill_all();
            order.iter().for_each(|node| done.killed(*node));
            done.power_losses += 1;
            cluster.start_nodes(order);
        }
        Round::OneByOne { brokers, gap_ms } => {
            for broker in brokers {
                cluster.kill(*broker);
                done.killed(*broker);
                hold_fault(Duration::from_millis(*gap_ms));
            }
            // The broker that died last has all records and starts last. The others wait for it, or are in the ELR.
            cluster.spawn(brokers);
        }
        Round::LongControllerOutage { node } => {
            cluster.kill(*node);
            done.killed(*node);
            eventually("the others have compacted what the controller misses", || {
                let missed = changes();
                if missed > CHANGES_FOR_SNAPSHOT { Ok(()) } else { Err(format!("it has missed {missed} changes")) }
            });
            cluster.start_nodes(&[*node]);
        }
    }
    cluster.wait_ready(&cluster.names()).unwrap_or_else(|why| panic!("{why}"));
}
