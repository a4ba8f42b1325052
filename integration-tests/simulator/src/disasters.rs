//! Losses that no repair undoes: the disks of a whole data centre, and machines that never return.
//!
//! Never: spares a partition. One that has no member left needs an unclean election.

use super::counters::KnownDisks;
use super::faults::Fault;
use super::laws::{Law, holds};
use super::plan::DURATION_MAX_MS;
use super::sometimes::Sometimes;
use super::twists::Twist;
use super::world::World;
use protocol::ids::{BrokerId, LeaderEpoch, Millis, TopicPartition};
use std::collections::BTreeSet;

/// How long the cluster is watched after each loss. By then it has given up waiting for the brokers.
const WATCHED_MS: Millis = 30_000;

impl World {
    /// Empties all disks of a data centre that has just been killed.
    pub(super) fn destroy_disks(&mut self, dc: u32) {
        let (site, image) = (self.brokers_in(dc), self.quorum.image.clone());
        for topic in image.topics.iter() {
            for (partition, state) in (0..).zip(topic.partitions.iter()) {
                let at = TopicPartition { topic: topic.id, partition };
                let members = state.isr.iter().chain(&state.elr).filter(|id| !site.contains(id));
                let left: Vec<_> = members.filter_map(|id| self.nodes.get(id)).collect();
                // No other log can show any more that such a one is too short.
                let may_be_short = left.iter().any(|node| node.is_from_snapshot || node.torn.contains(&at));
                if may_be_short && left.iter().all(|node| node.tainted) {
                    self.laws.doubt(at, LeaderEpoch(state.leader_epoch.0 + 1), BTreeSet::new(), &image);
                }
            }
        }
        self.destroyed.extend(&site);
        for id in site {
            self.taint(id);
            self.format(id);
        }
        for which in self.controllers_in(dc) {
            self.quorum.members[which].disks = KnownDisks::default();
        }
        self.trace.note(self.now, None, format_args!("its disks are destroyed"));
        self.laws.tally.sometimes(Sometimes::SiteDestroyed);
    }

    /// Whether one of these brokers has lost its disk with its data centre.
    pub(super) fn was_any_destroyed(&self, brokers: &[BrokerId]) -> bool {
        brokers.iter().any(|id| self.destroyed.contains(id))
    }

    /// Takes a data centre, or two brokers in turn, from a cluster that has healed. What has enough replicas left must take writes.
    pub(super) fn lose_for_good(&mut self) -> Result<(), String> {
        if !(self.plan.twists.contains(&Twist::LostForGood) && self.is_ready_for_drill()?) {
            return Ok(());
        }
        let ids = self.rng.shuffled(&self.nodes.keys().copied().collect::<Vec<_>>());
        let before = self.quorum.image.clone();
        self.healed_at = Millis::MAX;
        // The plans with drills have layouts that are meant to survive the loss of a data centre.
        let promised = if !self.plan.drills.is_empty() && self.rng.chance(70) {
            self.inflict_for(Fault::SiteKilled, ids[0], DURATION_MAX_MS)?;
            self.laws.tally.sometimes(Sometimes::SiteLostForGood);
            self.promised(&before, Fault::SiteKilled, ids[0], None)
        } else {
            self.hold_down(ids[0], self.now + DURATION_MAX_MS)?;
            self.go(self.now + WATCHED_MS)?;
            self.hold_down(ids[1], self.now + DURATION_MAX_MS)?;
            self.laws.tally.sometimes(Sometimes::BrokersLostForGood);
            self.promised(&self.quorum.image, Fault::LeaderIsolated, ids[1], Some(ids[0]))
        };
        self.go(self.now + WATCHED_MS)?;
        let writes = self.try_writes()?;
        let stopped: Vec<_> = promised.iter().filter(|at| writes.get(*at).is_some_and(|it| !it.go_on())).collect();
        let what = || format!("after a loss for good, {stopped:?} take no writes; {}", self.unsettled());
        holds(Law::WritesResume, stopped.is_empty(), what)
    }
}
