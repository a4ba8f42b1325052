//! The first state of new partitions: their replicas, observers, ISR, leader and protection.
//!
//! With a survival goal, replicas also go to brokers that are away, as long as the partition can be written at once. Otherwise a topic
//! that is created during a restart would be badly spread from the start.

use super::observers;
use super::placement::{Candidate, coverage, place};
use crate::decide::leaders::leader_preference::best_leader;
use crate::decide::resources::topics::{is_open, takes_replicas};
use crate::decide::survival::goals;
use crate::decide::survival::protection::degraded_limits;
use protocol::ids::BrokerId;
use protocol::metadata::brokers::Broker;
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::{Assignment, ConfigResource};
use protocol::metadata::survival::Goal;
use protocol::metadata::topics::{Partition, Topic};
use std::collections::BTreeMap;
use std::ops::Range;

/// The partitions that one request adds to a topic.
pub(crate) struct NewPartitions<'a> {
    pub(crate) image: &'a MetadataImage,
    pub(crate) topic: &'a Topic,
    pub(crate) numbers: Range<u32>,
    pub(crate) factor: u16,
    pub(crate) seed: u64,
    /// The time of the request, ms since 1970.
    pub(crate) at_ms: u64,
}

impl NewPartitions<'_> {
    /// The partitions on the brokers in `named`, or else on brokers chosen here. The caller checks whether they can be written.
    pub(crate) fn assign(&self, named: Option<Vec<Vec<BrokerId>>>) -> Vec<Partition> {
        let goal = self.image.goal(ConfigResource::Topic(self.topic.id));
        let mut partitions = match named {
            Some(named) => {
                let is_pinned = self.image.cluster.allows(Feature::Balancer);
                named.into_iter().map(|replicas| Partition { is_pinned, ..self.on(replicas, goal) }).collect()
            }
            None => self.placed(goal),
        };
        observers::assign(self.image, self.topic.id, &mut partitions, self.seed);
        partitions
    }

    /// Tries the brokers outside the areas of observers, then all brokers, and then gives up on those that are away.
    fn placed(&self, goal: Option<Goal>) -> Vec<Partition> {
        let (image, id, factor) = (self.image, self.topic.id, usize::from(self.factor));
        let open: Vec<&Broker> = image.brokers.iter().filter(|broker| is_open(image, broker)).collect();
        let outside = observers::outside_areas(image, id, &open);
        if (factor..open.len()).contains(&outside.len())
            && goals::reachable(goal, self.factor, &outside) >= goals::reachable(goal, self.factor, &open)
            && let Some(placed) = self.writable(self.among(&outside, goal, goal))
        {
            return placed;
        }
        if goal.is_some()
            && let Some(placed) = self.writable(self.among(&open, goal, goal))
        {
            return placed;
        }
        let active: Vec<&Broker> = open.iter().copied().filter(|broker| takes_replicas(image, broker)).collect();
        let placed = self.among(if active.len() >= factor { &active } else { &open }, None, goal);
        // Where writes wait for a lost data centre, a new topic must not take them in the other one alone.
        let blocks = goal == Some(Goal::DataCentre) && !image.may_degrade(id) && !goals::allows_one_dc(image, id);
        if blocks && placed.iter().any(|partition| coverage(image, &partition.isr) < 2) {
            return self.among(&open, goal, goal);
        }
        placed
    }

    /// The partitions, if each takes writes at once. None of them may begin with a single copy because its rule is degraded.
    fn writable(&self, partitions: Vec<Partition>) -> Option<Vec<Partition>> {
        let is_writable = |partition: &Partition| {
            self.image.satisfies(self.topic, partition, &partition.isr)
                && (partition.protection.degraded.is_none() || partition.isr.len() >= 2)
        };
        partitions.iter().all(is_writable).then_some(partitions)
    }

    /// Places the partitions on these brokers for the goal `placed_for`, and protects them as `goal` asks.
    fn among(&self, brokers: &[&Broker], placed_for: Option<Goal>, goal: Option<Goal>) -> Vec<Partition> {
        let candidates = self.candidates(brokers, goal);
        let placed = place(candidates, placed_for, self.numbers.clone(), self.factor.into(), self.seed);
        placed.into_iter().map(|replicas| self.on(replicas, goal)).collect()
    }

    fn candidates(&self, brokers: &[&Broker], goal: Option<Goal>) -> Vec<Candidate> {
        let mut in_topic: BTreeMap<BrokerId, (usize, usize)> = BTreeMap::new();
        for partition in self.topic.partitions.iter() {
            for (index, broker) in partition.replicas.iter().enumerate() {
                let count = in_topic.entry(*broker).or_default();
                count.0 += 1;
                count.1 += usize::from(index == 0);
            }
        }
        let candidate = |b: &&Broker| {
            let (replicas, firsts) = in_topic.get(&b.id).copied().unwrap_or_default();
            Candidate {
                id: b.id,
                active: b.is_active() && (goal.is_none() || self.image.loss_around(b.id).is_none()),
                locality: b.locality.clone(),
                in_topic: replicas,
                first_in_topic: firsts,
                in_cluster: self.image.topics.replica_count_on(b.id),
                first_in_cluster: self.image.topics.preferred_count(b.id),
            }
        };
        brokers.iter().map(candidate).collect()
    }

    /// A partition with these replicas.
    fn on(&self, replicas: Vec<BrokerId>, goal: Option<Goal>) -> Partition {
        let (image, topic) = (self.image, self.topic);
        let isr: Vec<_> = replicas.iter().copied().filter(|b| image.brokers.is_active(*b)).collect();
        let spread = goals::spread_for(image, topic.id, goal, &replicas);
        let leader = best_leader(image, topic.id, isr.iter().copied());
        let assignment = Assignment { replicas, isr, leader, spread, ..Assignment::default() };
        let partition = Partition { own_factor: Some(self.factor), ..Partition::from(assignment) };
        self.without_lost_dcs(&partition).unwrap_or(partition)
    }

    /// The partition as it goes on without the data centres that are lost. None if it has no replica there, or cannot go on.
    fn without_lost_dcs(&self, partition: &Partition) -> Option<Partition> {
        let (image, topic) = (self.image, self.topic);
        partition.replicas.iter().find_map(|b| image.loss_around(*b))?;
        let mut new = partition.clone();
        // The brokers of a data centre that is cut off are active, but cannot follow.
        new.isr.retain(|b| image.loss_around(*b).is_none());
        new.leader = best_leader(image, topic.id, new.isr.iter().copied());
        if !image.satisfies(topic, &new, &new.isr) {
            new.protection.degraded = degraded_limits(image, topic, &new, self.at_ms);
        }
        image.satisfies(topic, &new, &new.isr).then_some(new)
    }
}

#[cfg(test)]
mod tests;
