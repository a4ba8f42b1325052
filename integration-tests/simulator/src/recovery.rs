//! The loss of all controllers with their disks, after which an operator begins a new incarnation of the cluster from a
//! broker's metadata.
//!
//! This file chooses moments at which the outcome can be judged, and restarts all nodes. The product makes the first image.

use super::counters::KnownDisks;
use super::laws::at_risk_in_recovery;
use super::sometimes::Sometimes;
use super::told::Told;
use super::twists::Twist;
use super::world::World;
use protocol::ids::BrokerId;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::recovery::{begin_again, next_incarnation};
use protocol::metadata::topics::Partition;

impl World {
    /// Draws whether the controllers are lost now, and if so recovers them. Returns whether that happened.
    pub(super) fn controllers_lost(&mut self) -> Result<bool, String> {
        let is_hasty = self.twists(Twist::HastyRecoveries, 70);
        // With two data centres, the operator answers an outage with a failover.
        let waits = self.outage.is_some() && (!is_hasty || self.plan.needs_failover());
        if !self.rng.chance(self.plan.recovery_percent) || waits {
            return Ok(false);
        }
        let running = self.nodes.values().filter_map(|node| node.process.as_ref());
        let images = running.map(|process| process.image()).filter(|image| comparable(image, &self.quorum.image));
        let best = images.clone().max_by_key(|image| image.batch_no);
        let chosen = if is_hasty { images.min_by_key(|image| image.batch_no) } else { best };
        let Some(newest) = chosen.filter(|image| !self.endangers_coordinators(image)).cloned() else {
            return Ok(false);
        };
        self.laws
            .tally
            .saw_if(best.is_some_and(|best| best.batch_no > newest.batch_no), Sometimes::RecoveryPassedOverImage);
        self.laws.tally.saw_if(self.outage.is_some(), Sometimes::RecoveryInOutage);
        let incarnation = next_incarnation(newest.cluster.incarnation, self.rng.number());
        let first = begin_again(&newest, incarnation, 3);
        let lost = self.quorum.committed().0 - newest.batch_no.0;
        self.trace.note(self.now, None, format_args!("all controllers are lost, and {lost} changes with them"));
        let told = Told::Recovered { lost: &self.quorum.image, newest: &newest, first: &first };
        self.laws.observe(self.now, &told)?;
        self.laws.tally.fault("controllers lost");
        self.laws.tally.sometimes(Sometimes::ControllersRecovered);
        let back_at = self.now + self.rng.between(100, 3_000);
        self.quorum.begin_again(first, self.timers, back_at);
        self.quorum.members.iter_mut().for_each(|member| member.disks = KnownDisks::default());
        // A broker restarts when it meets the new incarnation. Messages that are still under way were meant for the old one.
        for id in self.nodes.keys().copied().collect::<Vec<_>>() {
            self.restart_itself(id)?;
        }
        self.forget_controllers();
        Ok(true)
    }

    /// A broker has met a new incarnation of the cluster.
    pub(super) fn restart_itself(&mut self, id: BrokerId) -> Result<(), String> {
        if let Some(node) = self.nodes.get_mut(&id)
            && let Some(process) = &node.process
        {
            node.topics_to_rejoin = process.rejoining.topics_left();
        }
        self.stopped(id, false)
    }

    /// Whether a recovery from this image could lose records of coordinators, a link or a backup. The controllers are not lost at
    /// such a moment, because the laws cannot tell what may be forgotten then.
    fn endangers_coordinators(&self, survivor: &MetadataImage) -> bool {
        let at_risk = at_risk_in_recovery(&self.quorum.image, survivor);
        let mut topics = at_risk.iter().filter_map(|at| survivor.topics.get(at.topic));
        topics.any(|topic| !self.plan.is_core() || topic.is_internal())
    }
}

/// Whether an image differs from the newest one only in leaders and in-sync replicas. Anything else that a recovery loses, an
/// operator would have to create again, and a broker whose registration is lost cannot prove its restart.
fn comparable(image: &MetadataImage, newest: &MetadataImage) -> bool {
    let brokers = |image: &MetadataImage| image.brokers.iter().map(|b| (b.id, b.epoch, b.proved)).collect::<Vec<_>>();
    let places = |image: &MetadataImage| -> Vec<(String, Vec<[Vec<BrokerId>; 4]>)> {
        let of = |p: &Partition| [&p.replicas, &p.adding, &p.removing, &p.observers].map(Clone::clone);
        image
            .topics
            .iter()
            .map(|t| (format!("{} {:?}", t.id, t.state), t.partitions.iter().map(of).collect()))
            .collect()
    };
    image.cluster.is_formed()
        && (&image.configs, &image.links, &image.backup) == (&newest.configs, &newest.links, &newest.backup)
        && brokers(image) == brokers(newest)
        && places(image) == places(newest)
}
