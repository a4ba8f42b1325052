//! Reconciliation: how one member gets from its current assignment to its target assignment.

use crate::topics::Partition;
use kafka::messages::*;
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum MemberState {
    /// It holds all of its target.
    #[default]
    Stable,
    /// It has to give up partitions before it gets others.
    UnrevokedPartitions,
    /// It waits for partitions that others still hold.
    UnreleasedPartitions,
}

/// What a member holds.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct CurrentAssignment {
    /// The member epoch: that of the last target assignment that the member has reached. 0 right after it has joined.
    pub(crate) epoch: i32,
    /// The previous member epoch. The member may not have learned the current one yet.
    pub(crate) previous_epoch: i32,
    pub(crate) state: MemberState,
    /// The partitions that the member may consume, each with the epoch in which it was assigned.
    pub(crate) assigned: BTreeMap<Partition, i32>,
    /// What it has to give up.
    pub(crate) revoking: BTreeMap<Partition, i32>,
}

pub(crate) struct ReconciliationTarget<'a> {
    /// The epoch of the target assignment.
    pub(crate) epoch: i32,
    pub(crate) target: &'a BTreeSet<Partition>,
    /// The topics that the member subscribes to.
    pub(crate) topics: &'a BTreeSet<Uuid>,
    /// Whether it has just changed them.
    pub(crate) has_changed_topics: bool,
    /// The partitions that the member reports as owned, if the request lists them.
    pub(crate) owned: Option<&'a BTreeSet<Partition>>,
}

type Parts = Vec<ConsumerGroupCurrentMemberAssignmentTopicPartitions>;

fn written(partitions: &BTreeMap<Partition, i32>) -> Parts {
    let mut topics = BTreeMap::<Uuid, (Vec<i32>, Vec<i32>)>::new();
    for ((topic, partition), epoch) in partitions {
        let (partitions, epochs) = topics.entry(*topic).or_default();
        partitions.push(*partition);
        epochs.push(*epoch);
    }
    let part = |(topic_id, (partitions, epochs))| ConsumerGroupCurrentMemberAssignmentTopicPartitions {
        topic_id,
        partitions,
        assignment_epochs: Some(epochs),
    };
    topics.into_iter().map(part).collect()
}

fn read(parts: Parts, epoch: i32) -> BTreeMap<Partition, i32> {
    let partitions = |part: ConsumerGroupCurrentMemberAssignmentTopicPartitions| {
        let epochs = part.assignment_epochs.unwrap_or_default();
        let with_epoch = move |(at, partition)| ((part.topic_id, partition), epochs.get(at).copied().unwrap_or(epoch));
        part.partitions.into_iter().enumerate().map(with_epoch)
    };
    parts.into_iter().flat_map(partitions).collect()
}

impl CurrentAssignment {
    pub(crate) fn read(value: ConsumerGroupCurrentMemberAssignmentValue) -> Self {
        Self {
            epoch: value.member_epoch,
            previous_epoch: value.previous_member_epoch,
            state: match value.state {
                1 => MemberState::UnrevokedPartitions,
                2 => MemberState::UnreleasedPartitions,
                _ => MemberState::Stable,
            },
            assigned: read(value.assigned_partitions, value.member_epoch),
            revoking: read(value.partitions_pending_revocation, value.member_epoch),
        }
    }

    pub(crate) fn written(&self) -> ConsumerGroupCurrentMemberAssignmentValue {
        ConsumerGroupCurrentMemberAssignmentValue {
            member_epoch: self.epoch,
            previous_member_epoch: self.previous_epoch,
            state: match self.state {
                MemberState::Stable => 0,
                MemberState::UnrevokedPartitions => 1,
                MemberState::UnreleasedPartitions => 2,
            },
            assigned_partitions: written(&self.assigned),
            partitions_pending_revocation: written(&self.revoking),
            commit_sequence: 0,
        }
    }

    /// The partitions that the member owns, including those that it is revoking.
    pub(crate) fn held(&self) -> impl Iterator<Item = &Partition> {
        self.assigned.keys().chain(self.revoking.keys())
    }

    /// Whether there is nothing left to do for this target.
    pub(crate) fn is_reconciled(&self, target_epoch: i32) -> bool {
        self.state == MemberState::Stable && self.epoch == target_epoch
    }

    /// The next step towards the goal, as far as the member and others permit it.
    pub(crate) fn reconcile_towards(
        &self,
        goal: &ReconciliationTarget<'_>,
        is_taken: impl Fn(&Partition) -> bool,
    ) -> Self {
        let has_revoked = !goal.owns_any(self.revoking.keys());
        match self.state {
            MemberState::Stable if self.epoch != goal.epoch => self.advanced(goal, is_taken),
            MemberState::UnrevokedPartitions if has_revoked => self.advanced(goal, is_taken),
            MemberState::UnreleasedPartitions => self.advanced(goal, is_taken),
            _ if goal.has_changed_topics => self.without_unsubscribed(goal),
            _ => self.clone(),
        }
    }

    fn advanced(&self, goal: &ReconciliationTarget<'_>, is_taken: impl Fn(&Partition) -> bool) -> Self {
        let shall_have = |partition: &Partition| goal.target.contains(partition) && goal.topics.contains(&partition.0);
        let (mut assigned, revoking): (BTreeMap<_, _>, BTreeMap<_, _>) =
            self.assigned.iter().partition(|(partition, _)| shall_have(partition));
        if goal.owns_any(revoking.keys()) {
            return self.at(self.epoch, MemberState::UnrevokedPartitions, assigned, revoking);
        }
        // A static member that returns, or replaces another, starts from the committed offsets. What was read in earlier epochs, or in an
        // earlier group of this name, must not be committed any more.
        if self.epoch <= 0 {
            assigned = assigned.into_keys().map(|partition| (partition, goal.epoch)).collect();
        }
        let mut state = MemberState::Stable;
        for partition in goal.target.iter().filter(|partition| shall_have(partition)) {
            if assigned.contains_key(partition) {
                continue;
            }
            if is_taken(partition) {
                state = MemberState::UnreleasedPartitions;
            } else {
                assigned.insert(*partition, goal.epoch);
            }
        }
        self.at(goal.epoch, state, assigned, BTreeMap::new())
    }

    /// Revokes the partitions of topics that the member has unsubscribed from, without waiting for a new target
    /// assignment.
    fn without_unsubscribed(&self, goal: &ReconciliationTarget<'_>) -> Self {
        let wanted = |partition: &Partition| goal.topics.contains(&partition.0);
        let (assigned, unwanted): (BTreeMap<_, _>, BTreeMap<_, _>) =
            self.assigned.iter().partition(|(partition, _)| wanted(partition));
        if unwanted.is_empty() {
            return self.clone();
        }
        if !goal.owns_any(self.revoking.keys().chain(unwanted.keys())) {
            return Self { assigned, ..self.clone() };
        }
        let revoking = self.revoking.iter().map(|(partition, epoch)| (*partition, *epoch)).chain(unwanted).collect();
        Self { state: MemberState::UnrevokedPartitions, assigned, revoking, ..self.clone() }
    }

    fn at(
        &self,
        epoch: i32,
        state: MemberState,
        assigned: BTreeMap<Partition, i32>,
        revoking: BTreeMap<Partition, i32>,
    ) -> Self {
        let previous_epoch = if epoch == self.epoch { self.previous_epoch } else { self.epoch };
        Self { epoch, previous_epoch, state, assigned, revoking }
    }
}

impl ReconciliationTarget<'_> {
    /// Whether the member may still own any of these partitions. If it did not report its owned partitions, assume that
    /// it does.
    fn owns_any<'a>(&self, mut partitions: impl Iterator<Item = &'a Partition>) -> bool {
        match self.owned {
            Some(owned) => partitions.any(|partition| owned.contains(partition)),
            None => partitions.next().is_some(),
        }
    }
}
