//! The loss of all controllers with their disks, after which an operator begins a new incarnation of the cluster from a
//! broker's metadata.
//!
//! This file chooses the image that survives, and restarts all nodes. The product makes the first image.

use super::counters::KnownDisks;
use super::laws::at_risk_in_recovery;
use super::sometimes::Sometimes;
use super::told::Told;
use super::twists::Twist;
use super::world::World;
use controller::decide::limits::COMPARISON_WAIT_MS;
use protocol::ids::{BrokerEpoch, BrokerId, Millis};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::recovery::{begin_again, next_incarnation};
use protocol::metadata::topics::Partition;

/// The most batches that an old copy of the metadata lacks.
const LOST_BATCHES_MAX: u64 = 30;

/// How long brokers stay away that have failed together with the controllers. Elections do not wait for so long.
pub(super) const AWAY_MS: Millis = COMPARISON_WAIT_MS + 10_000;

impl World {
    /// Draws whether the controllers are lost now, and if so recovers them. Returns whether that happened.
    pub(super) fn controllers_lost(&mut self) -> Result<bool, String> {
        let is_hasty = self.twists(Twist::HastyRecoveries, 70);
        let waits = !self.outages.is_empty() && !is_hasty;
        if !self.rng.chance(self.plan.recovery_percent) || waits {
            return Ok(false);
        }
        let survivor =
            if self.twists(Twist::LossyRecoveries, 80) { self.old_copy() } else { self.running_copy(is_hasty) };
        if let Some(survivor) = &survivor
            && self.twists(Twist::LossyRecoveries, 50)
        {
            self.lose_complete_replicas(survivor)?;
        }
        self.recover_from(survivor)
    }

    /// Takes away the brokers with all records of some partition, so that one which has left its ISR since `survivor` can win.
    fn lose_complete_replicas(&mut self, survivor: &MetadataImage) -> Result<(), String> {
        let at_risk = at_risk_in_recovery(&self.quorum.image, survivor);
        let complete: Vec<_> = at_risk.into_values().filter(|trusted| !trusted.is_empty()).collect();
        for id in self.rng.shuffled(&complete).pop().unwrap_or_default() {
            self.laws.tally.sometimes(Sometimes::RecoveryWithoutCompleteReplica);
            self.hold_down(id, self.now + AWAY_MS)?;
        }
        Ok(())
    }

    /// Recovers the controllers from the oldest image that lacks only anchors and terms of the backup, leaders and in-sync replicas.
    /// Returns whether that happened, which takes an anchor to lose.
    pub(super) fn lose_anchors(&mut self) -> Result<bool, String> {
        let newest = &self.quorum.image;
        let fits = |image: &&MetadataImage| {
            let mut amended = (*image).clone();
            amended.backup.anchors.clone_from(&newest.backup.anchors);
            amended.backup.terms.clone_from(&newest.backup.terms);
            comparable(&amended, newest) && !self.endangers_coordinators(image)
        };
        let oldest = self.quorum.history().rev().take_while(fits).last();
        self.recover_from(
            oldest.filter(|it| it.backup.anchors != newest.backup.anchors && self.outages.is_empty()).cloned(),
        )
    }

    /// Recovers the controllers from an image that lacks steps of the link's switches, with their rewinds and configs. Returns whether
    /// that happened. The image has to meet `is_wanted`.
    pub(super) fn lose_switches(&mut self, is_wanted: impl Fn(&MetadataImage) -> bool) -> Result<bool, String> {
        let newest = &self.quorum.image;
        let kept = |image: &MetadataImage| {
            let link = image.links.iter().next().map(|it| (it.terms.clone(), it.access.suspended.acls.clone()));
            (link, image.access.authorizer.fingerprint())
        };
        let fits = |image: &&MetadataImage| {
            let mut amended = (*image).clone();
            (amended.links, amended.configs) = (newest.links.clone(), newest.configs.clone());
            kept(image) == kept(newest) && comparable(&amended, newest) && !self.endangers_coordinators(image)
        };
        let older = self.quorum.history().rev().take_while(fits).filter(|image| image.links != newest.links);
        let older: Vec<_> = older.filter(|image| self.outages.is_empty() && is_wanted(image)).collect();
        let survivor = self.rng.shuffled(&older).pop().cloned();
        self.recover_from(survivor)
    }

    pub(super) fn recover_from(&mut self, survivor: Option<MetadataImage>) -> Result<bool, String> {
        let Some(newest) = survivor else { return Ok(false) };
        let (tally, is_in_outage) = (&mut self.laws.tally, !self.outages.is_empty());
        tally.saw_if(is_in_outage, Sometimes::RecoveryInOutage);
        tally.saw_if(is_in_outage && self.plan.needs_failover(), Sometimes::RecoveryWithOneOfTwoSites);
        let incarnation = next_incarnation(newest.cluster.incarnation, self.rng.number());
        let mut first = begin_again(&newest, incarnation, 3);
        first.cluster.date_recovery(super::clock::wall(self.now).cast_unsigned());
        let lost = self.quorum.committed().0 - newest.batch_no.0;
        self.trace.note(self.now, None, format_args!("all controllers are lost, and {lost} changes with them"));
        let told = Told::Recovered { lost: &self.quorum.image, newest: &newest, first: &first };
        self.laws.observe(self.now, &told)?;
        self.laws.tally.fault("controllers lost");
        self.laws.tally.sometimes(Sometimes::ControllersRecovered);
        let back_at = self.now + self.rng.between(100, 3_000);
        for node in self.nodes.values_mut() {
            let unfenced = first.brokers.get(node.id).and_then(|broker| broker.last_unfenced_epoch);
            node.is_from_snapshot |= node.set_back_to.is_some() && unfenced <= node.set_back_to;
        }
        self.quorum.begin_again(first, self.timers, back_at);
        self.quorum.members.iter_mut().for_each(|member| member.disks = KnownDisks::default());
        // A broker restarts when it meets the new incarnation. Messages that are still under way were meant for the old one.
        for id in self.nodes.keys().copied().collect::<Vec<_>>() {
            self.restart_itself(id)?;
        }
        self.forget_controllers();
        self.work.end_without_topics(&self.quorum.image);
        Ok(true)
    }

    /// The image of a running broker that lacks only changes of leaders and in-sync replicas.
    fn running_copy(&mut self, is_hasty: bool) -> Option<MetadataImage> {
        let running = self.nodes.values().filter_map(|node| node.process.as_ref());
        let images = running.map(|process| process.image()).filter(|image| comparable(image, &self.quorum.image));
        let best = images.clone().max_by_key(|image| image.batch_no)?;
        let chosen = if is_hasty { images.min_by_key(|image| image.batch_no)? } else { best };
        if self.endangers_coordinators(chosen) {
            return None;
        }
        self.laws.tally.saw_if(best.batch_no > chosen.batch_no, Sometimes::RecoveryPassedOverImage);
        Some(chosen.clone())
    }

    /// An earlier image of this incarnation, as a broker that was down has it on its disk.
    fn old_copy(&mut self) -> Option<MetadataImage> {
        let (newest, lacks) = (&self.quorum.image, usize::try_from(self.rng.between(1, LOST_BATCHES_MAX)).ok()?);
        let from = self.quorum.images.len().saturating_sub(lacks + 1);
        let old = self.quorum.history().skip(from).find(|it| it.cluster.incarnation == newest.cluster.incarnation)?;
        let (tally, now) = (&mut self.laws.tally, places(newest));
        tally.saw_if(old.configs != newest.configs, Sometimes::RecoveryLostConfig);
        tally.saw_if(registrations(old) != registrations(newest), Sometimes::RecoveryLostRegistration);
        tally.saw_if(places(old).iter().any(|topic| !now.contains(topic)), Sometimes::RecoveryLostMoveOrDeletion);
        Some(old.clone())
    }

    /// A broker has met a new incarnation of the cluster.
    pub(super) fn restart_itself(&mut self, id: BrokerId) -> Result<(), String> {
        if let Some(node) = self.nodes.get_mut(&id)
            && let Some(process) = &node.process
        {
            node.topics_to_rejoin = process.rejoining.topics_left();
            node.former_placement = process.image().coordinator_placement();
        }
        self.stopped(id, false)
    }

    /// Whether a recovery from this image could lose records of coordinators, a link or a backup. Only
    /// [`Twist::LossyRecoveries`] and [`Twist::LostAborts`] do that.
    fn endangers_coordinators(&self, survivor: &MetadataImage) -> bool {
        let at_risk = at_risk_in_recovery(&self.quorum.image, survivor);
        let mut topics = at_risk.keys().filter_map(|at| survivor.topics.get(at.topic));
        topics.any(|topic| !self.plan.is_core() || topic.is_internal())
    }
}

fn registrations(image: &MetadataImage) -> Vec<(BrokerId, BrokerEpoch, bool)> {
    image.brokers.iter().map(|b| (b.id, b.epoch, b.proved)).collect()
}

fn places(image: &MetadataImage) -> Vec<(String, Vec<[Vec<BrokerId>; 4]>)> {
    let of = |p: &Partition| [&p.replicas, &p.adding, &p.removing, &p.observers].map(Clone::clone);
    image.topics.iter().map(|t| (format!("{} {:?}", t.id, t.state), t.partitions.iter().map(of).collect())).collect()
}

/// Whether an image differs from the newest one only in leaders and in-sync replicas.
fn comparable(image: &MetadataImage, newest: &MetadataImage) -> bool {
    image.cluster.incarnation == newest.cluster.incarnation
        && (&image.configs, &image.links, &image.backup) == (&newest.configs, &newest.links, &newest.backup)
        && registrations(image) == registrations(newest)
        && places(image) == places(newest)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::laws::Law;
    use crate::plan::MAIN;
    use crate::testing::calm_world;
    use broker_engine::partition::set_aside::dismiss;

    #[test]
    fn the_records_of_a_topic_that_a_recovery_has_lost_must_be_reported() {
        let mut world = calm_world(1);
        assert_eq!(world.go(8_000), Ok(()));
        let survivor = world.quorum.history().rfind(|image| image.topics.by_name(MAIN).is_none()).cloned();
        assert_eq!((world.recover_from(survivor), world.go(18_000)), (Ok(true), Ok(())));
        let node = &world.nodes[&BrokerId(1)];
        assert_eq!(world.laws.judge_strays(node), Ok(()));
        dismiss(node.process.as_ref().expect("it has restarted").data()).expect("its disk is sound");
        let broken = world.laws.judge_strays(node).err().and_then(|text| Law::named_in(&text));
        assert_eq!(broken, Some(Law::LostRecordsAreSetAside));
    }
}
