//! Random facts about survival goals, lost data centres and observers.

use super::FactGen;
use crate::ids::BrokerId;
use crate::locality::DataCentre;
use crate::metadata::image::MetadataImage;
use crate::metadata::record::{
    Assignment, DataCentreLost, Fact, LeaderChange, LossCause, PartitionChange, PartitionsChanged, TopicFollowsGoal,
};
use crate::metadata::survival::{Degraded, Goal, Protection};
use crate::metadata::topics::Partition;

impl FactGen {
    pub(super) fn survival(&mut self, image: &MetadataImage) -> Option<Fact> {
        let dc = DataCentre { region: "eu".to_owned(), dc: format!("dc{}", self.rng.below(3)) };
        Some(match self.rng.below(12) {
            0 => {
                let cause = *self.rng.pick(&[LossCause::Down, LossCause::CutOff, LossCause::Failover])?;
                Fact::DataCentreLost(DataCentreLost { dc, cause, at_ms: self.rng.bits() >> 20 })
            }
            1 => Fact::DataCentreReturned(dc),
            2 => {
                let topic = self.topic(image, true)?.id;
                Fact::TopicFollowsGoal(TopicFollowsGoal { topic, follows: !self.rng.one_in(3) })
            }
            _ => {
                let topic = self.topic(image, true)?;
                let partition = u32::try_from(self.rng.below(topic.partitions.len())).ok()?;
                let change = PartitionChange { partition, ..self.survival_change(image, topic.partition(partition)?) };
                Fact::PartitionsChanged(PartitionsChanged { topic: topic.id, changes: vec![change] })
            }
        })
    }

    /// Gives a new partition a spread, and perhaps an observer and a pin.
    pub(super) fn with_survival(&mut self, image: &MetadataImage, plain: Assignment) -> Assignment {
        let others = self.brokers(image).into_iter().filter(|broker| !plain.replicas.contains(broker));
        let observers = others.take(self.rng.below(2)).collect();
        Assignment { observers, spread: self.spread(), is_pinned: self.rng.one_in(4), ..plain }
    }

    fn spread(&mut self) -> Goal {
        self.rng.pick(&Goal::WIDEST_FIRST).copied().unwrap_or_default()
    }

    fn survival_change(&mut self, image: &MetadataImage, old: &Partition) -> PartitionChange {
        let unchanged = PartitionChange::default();
        match self.rng.below(8) {
            // The rule changes. If the ELR stays, that may be illegal.
            0 | 1 => {
                let min_replicas = 1 + u16::from(self.rng.one_in(2));
                let degraded = Degraded { min_replicas, min_dcs: 1, since_ms: self.rng.bits() >> 20 };
                let protection = Protection { spread: self.spread(), degraded: self.rng.one_in(2).then_some(degraded) };
                PartitionChange { protection: Some(protection), elr: self.rng.one_in(2).then(Vec::new), ..unchanged }
            }
            // An observer is added.
            2 => {
                let new = self.brokers(image).into_iter().find(|broker| old.hosts().all(|host| host != *broker));
                PartitionChange { observers: Some(old.observers.iter().copied().chain(new).collect()), ..unchanged }
            }
            // The observers are promoted, and the active ones join the ISR.
            3..=5 => {
                let joins = |broker: &&BrokerId| image.brokers.is_active(**broker) && !old.isr.contains(broker);
                let isr: Vec<_> = old.isr.iter().chain(old.observers.iter().filter(joins)).copied().collect();
                let elr = old.elr.iter().copied().filter(|broker| !isr.contains(broker)).collect();
                PartitionChange { promoted: Some(old.observers.clone()), isr: Some(isr), elr: Some(elr), ..unchanged }
            }
            // They are demoted, and perhaps removed.
            6 => {
                let replicas = |list: &[BrokerId]| list.iter().copied().filter(|b| old.replicas.contains(b)).collect();
                let stays = old.leader.is_none_or(|leader| old.replicas.contains(&leader));
                PartitionChange {
                    leader: if stays { LeaderChange::Unchanged } else { LeaderChange::Nobody },
                    isr: Some(replicas(&old.isr)),
                    elr: Some(replicas(&old.elr)),
                    promoted: Some(Vec::new()),
                    observers: self.rng.one_in(2).then(Vec::new),
                    bump_leader_epoch: stays && self.rng.one_in(2),
                    ..unchanged
                }
            }
            _ => PartitionChange { is_pinned: Some(!old.is_pinned), ..unchanged },
        }
    }
}
