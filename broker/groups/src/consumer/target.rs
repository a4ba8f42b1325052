//! Epochs of a group and their assignments.

use super::{ConsumerGroup, target_change};
use crate::assignors::{Subscriber, range, uniform};
use crate::change::Change;
use crate::limits::{ASSIGNED_PER_PAUSE_MS, ASSIGNMENT_PAUSE_MS_MAX};
use crate::step::Step;
use crate::topics::Partition;
use kafka::messages::ConsumerGroupMetadataValue;
use std::collections::BTreeMap;

/// The assignor that balances all partitions together. Used unless members ask for the other one.
pub(crate) const UNIFORM: &str = "uniform";
/// The assignor that divides each topic by itself.
pub(crate) const RANGE: &str = "range";

impl ConsumerGroup {
    /// Begins the next epoch, and assigns for it.
    pub(crate) fn advance(&mut self, step: &mut Step<'_>) {
        let metadata_hash = self.fingerprint(step.topics);
        // A negative epoch would mean that a member leaves, so both epochs start over.
        if self.epoch == i32::MAX {
            (self.epoch, self.target_epoch) = (1, 1);
            let change = self.target_epoch_change();
            self.write(step, change);
        }
        let epoch = ConsumerGroupMetadataValue { epoch: self.epoch + 1, metadata_hash };
        self.write(step, Change::Epoch(Some(epoch)));
        self.assign(step);
    }

    /// Computes the target assignment for the group's epoch, unless it already exists or the pause after the previous
    /// assignment has not ended.
    pub(crate) fn assign(&mut self, step: &mut Step<'_>) {
        if self.epoch <= self.target_epoch {
            return;
        }
        if !self.members.is_empty() {
            if step.now.mono < self.assign_from {
                return step.wake_at(self.assign_from);
            }
            let size = self.assign_partitions(step);
            let pause = u64::try_from(size / ASSIGNED_PER_PAUSE_MS).unwrap_or(u64::MAX);
            self.assign_from = step.now.mono + pause.min(ASSIGNMENT_PAUSE_MS_MAX);
        }
        (self.target_epoch, self.assigned_at) = (self.epoch, step.now.latest);
        let change = self.target_epoch_change();
        self.write(step, change);
    }

    /// Gives each member its target. Returns the number of members and partitions.
    fn assign_partitions(&mut self, step: &mut Step<'_>) -> usize {
        let topics = step.topics;
        let mut partitions = BTreeMap::new();
        let mut members = Vec::with_capacity(self.members.len());
        for member in self.members.values() {
            let subscribed = self.topic_ids_of(member, topics);
            for topic in subscribed.iter().filter_map(|id| topics.by_id(*id)) {
                partitions.insert(topic.id, i32::try_from(topic.partitions).unwrap_or(i32::MAX));
            }
            let rack = member.metadata.rack_id.clone();
            members.push(Subscriber { rack, topics: subscribed, previous_assignment: member.target.clone() });
        }
        let knows_racks = members.iter().any(|member| member.rack.is_some());
        let racks =
            |(topic, partition): Partition| if knows_racks { topics.racks(topic, partition) } else { Vec::new() };
        let assignor = if self.assignor() == RANGE { range } else { uniform };
        let assignment = assignor(&members, &partitions, &racks);
        let size = members.len() + assignment.iter().map(|part| part.len()).sum::<usize>();
        let ids = self.members.keys().cloned().collect::<Vec<_>>();
        for ((id, member), target) in ids.iter().zip(&members).zip(assignment) {
            if target != member.previous_assignment {
                self.write(step, target_change(id, &target));
            }
        }
        size
    }
}
