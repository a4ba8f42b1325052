//! A group under the consumer protocol (KIP-848): the coordinator assigns partitions, and each member moves to its part at its own pace.
//!
//! Every change of subscriptions or topics starts a new group epoch, for which a target assignment is computed. A
//! member first revokes the partitions that are not in its target, and receives new ones once no other member holds
//! them.

mod classic_members;
mod heartbeat;
mod leave;
mod reconcile;
mod subscription;
mod target;

pub(crate) use classic_members::{assignment, join, owned, sync};
pub(crate) use heartbeat::heartbeat;
pub(crate) use leave::{leave, remove};
pub(crate) use reconcile::{CurrentAssignment, MemberState};

use crate::change::{Change, detached};
use crate::limits::MEMBER_BYTES;
use crate::order::CommitOrder;
use crate::requests::Now;
use crate::settings::Settings;
use crate::step::{Step, millis};
use crate::topics::{Partition, Viewer};
use kafka::error::KafkaError;
use kafka::messages::*;
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// The epoch of a static member that has left temporarily.
pub(crate) const STATIC_MEMBER_LEFT_EPOCH: i32 = -2;

#[derive(Debug, Clone, Default)]
pub(crate) struct Member {
    pub(crate) metadata: ConsumerGroupMemberMetadataValue,
    pub(crate) current: CurrentAssignment,
    /// Its part of the target assignment.
    pub(crate) target: BTreeSet<Partition>,
    pub(crate) timers: Timers,
    /// The principal and address behind the last heartbeat of a member that subscribes by regular expression. This is
    /// not stored in the log, so a new coordinator learns it only from the next heartbeat.
    pub(crate) viewer: Option<Viewer>,
    /// By this, its delayed commits are recognised.
    pub(crate) order: CommitOrder,
}

/// The deadlines at which a member is removed. They are not stored in the log.
#[derive(Debug, Clone, Default)]
pub(crate) struct Timers {
    /// For its next heartbeat.
    pub(crate) session: Option<u64>,
    /// For revoking its partitions.
    pub(crate) revoke: Option<u64>,
    /// For its next JoinGroup. Only members of the classic protocol have it.
    pub(crate) join: Option<u64>,
    /// For its SyncGroup. Only members of the classic protocol have it.
    pub(crate) sync: Option<u64>,
}

impl Timers {
    fn next(&self) -> Option<u64> {
        [self.session, self.revoke, self.join, self.sync].into_iter().flatten().min()
    }
}

impl Member {
    /// Whether it takes part through the classic protocol, in a group that is being migrated.
    pub(crate) fn is_classic(&self) -> bool {
        self.metadata.classic_member_metadata.is_some()
    }

    fn session_timeout_ms(&self, settings: &Settings) -> u64 {
        let classic = self.metadata.classic_member_metadata.as_ref();
        classic.map_or(settings.consumer_session_timeout_ms, |classic| millis(classic.session_timeout_ms))
    }

    fn touch(&mut self, step: &mut Step<'_>) {
        self.timers.session = Some(step.after(self.session_timeout_ms(step.settings)));
    }

    fn bytes(&self) -> usize {
        let metadata = &self.metadata;
        let topics = metadata.subscribed_topic_names.iter().map(|topic| topic.len() + 24).sum::<usize>();
        let protocols = metadata.classic_member_metadata.iter().flat_map(|classic| &classic.supported_protocols);
        let partitions = self.current.assigned.len() + self.current.revoking.len() + self.target.len();
        let protocols = protocols.map(|protocol| protocol.metadata.len()).sum::<usize>();
        MEMBER_BYTES + topics + protocols + 32 * partitions + metadata.client_id.len() + metadata.client_host.len()
    }
}

#[derive(Debug)]
pub(crate) struct ConsumerGroup {
    /// Raised by each change that calls for an assignment.
    pub(crate) epoch: i32,
    /// A fingerprint of the topics that the group reads.
    pub(crate) topics_hash: i64,
    /// The epoch that the target assignment is for.
    pub(crate) target_epoch: i32,
    /// When the target assignment was computed, in milliseconds since 1970. In an empty group, when the last member
    /// left.
    pub(crate) assigned_at: i64,
    pub(crate) members: BTreeMap<String, Member>,
    /// The topics subscribed to by name, with the number of subscribers of each.
    named: BTreeMap<String, usize>,
    /// The resolved topics of each regular expression that members subscribe to.
    pub(crate) expressions: BTreeMap<String, ConsumerGroupRegularExpressionValue>,
    /// The member that holds each partition, including partitions that are being revoked.
    owners: BTreeMap<Partition, String>,
    /// When the next assignment may be made.
    assign_from: u64,
}

impl Default for ConsumerGroup {
    fn default() -> Self {
        Self {
            // Epoch 0 is reserved for joining members, so the first assignment must have a later epoch.
            epoch: 1,
            topics_hash: 0,
            target_epoch: 1,
            assigned_at: 0,
            members: BTreeMap::new(),
            named: BTreeMap::new(),
            expressions: BTreeMap::new(),
            owners: BTreeMap::new(),
            assign_from: 0,
        }
    }
}

impl ConsumerGroup {
    /// A group without members, at a random epoch. Members keep their ids when they join again, so only the epoch tells their commits
    /// from those that were meant for an earlier group of this name.
    fn new(step: &mut Step<'_>) -> Self {
        let epoch = step.ids.first_epoch();
        Self { epoch, target_epoch: epoch, ..Self::default() }
    }

    /// Applies a durable change, both when it is decided and when the log is replayed.
    pub(crate) fn apply(&mut self, change: Change) {
        match change {
            Change::Epoch(Some(value)) => (self.epoch, self.topics_hash) = (value.epoch, value.metadata_hash),
            Change::TargetEpoch(value) => {
                let value = value.unwrap_or_default();
                (self.target_epoch, self.assigned_at) = (value.assignment_epoch, value.assignment_timestamp);
            }
            Change::Member(id, Some(mut metadata)) => {
                let classic = metadata.classic_member_metadata.iter_mut();
                for protocol in classic.flat_map(|classic| &mut classic.supported_protocols) {
                    protocol.metadata = detached(&protocol.metadata);
                }
                let after = metadata.subscribed_topic_names.clone();
                let before = std::mem::replace(&mut self.members.entry(id).or_default().metadata, metadata);
                self.count_names(before.subscribed_topic_names, after);
            }
            Change::Member(id, None) => {
                self.hold(&id, CurrentAssignment::default());
                if let Some(member) = self.members.remove(&id) {
                    self.count_names(member.metadata.subscribed_topic_names, Vec::new());
                }
            }
            Change::Target(id, value) => {
                let parts = value.into_iter().flat_map(|value| value.topic_partitions);
                let target =
                    parts.flat_map(|part| part.partitions.into_iter().map(move |index| (part.topic_id, index)));
                self.members.entry(id).or_default().target = target.collect();
            }
            Change::CurrentAssignment(id, value) => {
                let sequence = value.as_ref().map_or(0, |value| value.commit_sequence.cast_unsigned());
                self.hold(&id, value.map(CurrentAssignment::read).unwrap_or_default());
                self.members.entry(id).or_default().order.restore(sequence);
            }
            Change::Expression(expression, Some(value)) => drop(self.expressions.insert(expression, value)),
            Change::Expression(expression, None) => drop(self.expressions.remove(&expression)),
            Change::Epoch(None)
            | Change::ClassicGroup(_)
            | Change::Offset(..)
            | Change::DeletedTopicOffset(..)
            | Change::Pending(..) => {}
        }
    }

    /// Notes what a member holds.
    fn hold(&mut self, id: &str, current: CurrentAssignment) {
        let member = self.members.entry(id.to_owned()).or_default();
        for partition in member.current.held() {
            if self.owners.get(partition).is_some_and(|owner| owner == id) {
                self.owners.remove(partition);
            }
        }
        self.owners.extend(current.held().map(|partition| (*partition, id.to_owned())));
        member.current = current;
    }

    /// Applies a change and appends its record.
    pub(crate) fn write(&mut self, step: &mut Step<'_>, change: Change) {
        let change = self.with_sequence(change);
        step.record(&change);
        self.apply(change);
    }

    /// Completes the record of a member's assignment, which also keeps the order of its commits.
    fn with_sequence(&self, mut change: Change) -> Change {
        if let Change::CurrentAssignment(id, Some(value)) = &mut change
            && let Some(member) = self.members.get(id.as_str())
        {
            value.commit_sequence = member.order.stored_sequence.cast_signed();
        }
        change
    }

    /// Everything that has to be in the log.
    pub(crate) fn changes(&self) -> Vec<Change> {
        let epoch = ConsumerGroupMetadataValue { epoch: self.epoch, metadata_hash: self.topics_hash };
        let mut changes = vec![Change::Epoch(Some(epoch)), self.target_epoch_change()];
        for (id, member) in &self.members {
            changes.push(Change::Member(id.clone(), Some(member.metadata.clone())));
            changes.push(target_change(id, &member.target));
            changes.push(self.with_sequence(Change::CurrentAssignment(id.clone(), Some(member.current.written()))));
        }
        let expressions = self.expressions.iter();
        changes
            .extend(expressions.map(|(expression, value)| Change::Expression(expression.clone(), Some(value.clone()))));
        changes.sort_by_key(Change::position);
        changes
    }

    fn target_epoch_change(&self) -> Change {
        Change::TargetEpoch(Some(ConsumerGroupTargetAssignmentMetadataValue {
            assignment_epoch: self.target_epoch,
            assignment_timestamp: self.assigned_at,
        }))
    }

    /// Deletes all of it, in the order that Kafka needs to replay it.
    pub(crate) fn tombstones(&self) -> Vec<Change> {
        let members = self.members.keys().flat_map(|id| member_tombstones(id));
        let expressions = self.expressions.keys().map(|expression| Change::Expression(expression.clone(), None));
        members.chain(expressions).chain([Change::TargetEpoch(None), Change::Epoch(None)]).collect()
    }

    pub(crate) fn id_of_instance(&self, instance: &str) -> Option<&String> {
        let has = |member: &Member| member.metadata.instance_id.as_deref() == Some(instance);
        self.members.iter().find(|(_, member)| has(member)).map(|(id, _)| id)
    }

    /// Rejects a member that does not exist, or whose instance id now belongs to another member.
    pub(crate) fn check_member(&self, id: &str, instance: Option<&str>) -> Result<&Member, KafkaError> {
        let member = self.members.get(id);
        match instance {
            None => member.ok_or(KafkaError::UnknownMemberId),
            Some(_) if member.is_some_and(|member| member.metadata.instance_id.as_deref() == instance) => {
                member.ok_or(KafkaError::UnknownMemberId)
            }
            Some(instance) if self.id_of_instance(instance).is_some() => Err(KafkaError::FencedInstanceId),
            Some(_) => Err(KafkaError::UnknownMemberId),
        }
    }

    /// Whether another member holds the partition.
    fn is_held_by_other(&self, partition: &Partition, member: &str) -> bool {
        self.owners.get(partition).is_some_and(|owner| owner != member)
    }

    /// As Kafka's tools spell it.
    pub(crate) fn state_name(&self) -> &'static str {
        let is_reconciled = |member: &Member| member.current.is_reconciled(self.target_epoch);
        match () {
            () if self.members.is_empty() => "Empty",
            () if self.epoch > self.target_epoch => "Assigning",
            () if !self.members.values().all(is_reconciled) => "Reconciling",
            () => "Stable",
        }
    }

    /// The assignor that most members ask for.
    pub(crate) fn assignor(&self) -> &str {
        let asked = self.members.values().filter_map(|member| member.metadata.server_assignor.as_deref());
        let ranges = asked.clone().filter(|name| *name == target::RANGE).count();
        if 2 * ranges > asked.count() { target::RANGE } else { target::UNIFORM }
    }

    pub(crate) fn next_deadline(&self) -> Option<u64> {
        let members = self.members.values().filter_map(|member| member.timers.next());
        let assign = (self.epoch > self.target_epoch && !self.members.is_empty()).then_some(self.assign_from);
        members.chain(assign).min()
    }

    /// Gives every member a full session timeout, after the log was replayed or the group was converted from the other protocol.
    pub(crate) fn begin(&mut self, settings: &Settings, now: Now) {
        for member in self.members.values_mut() {
            member.timers.session = Some(now.mono.saturating_add(member.session_timeout_ms(settings)));
            if member.current.state == MemberState::UnrevokedPartitions && !member.is_classic() {
                let timeout = millis(member.metadata.rebalance_timeout_ms);
                member.timers.revoke = Some(now.mono.saturating_add(timeout));
            }
        }
    }

    /// The members that have missed a deadline.
    pub(crate) fn expired(&self, now: Now) -> BTreeSet<String> {
        let is_gone = |member: &Member| member.timers.next().is_some_and(|deadline| deadline <= now.mono);
        self.members.iter().filter(|(_, member)| is_gone(member)).map(|(id, _)| id.clone()).collect()
    }

    pub(crate) fn bytes(&self) -> usize {
        let expressions = self.expressions.values().flat_map(|value| &value.topics).map(|topic| topic.len() + 24);
        self.members.iter().map(|(id, member)| id.len() + member.bytes()).sum::<usize>() + expressions.sum::<usize>()
    }
}

/// Partitions by topic, as messages have them.
pub(crate) fn by_topic<'a>(partitions: impl IntoIterator<Item = &'a Partition>) -> BTreeMap<Uuid, Vec<i32>> {
    let mut topics = BTreeMap::<Uuid, Vec<i32>>::new();
    for (topic, partition) in partitions {
        topics.entry(*topic).or_default().push(*partition);
    }
    topics
}

/// The change that sets a member's target assignment.
pub(crate) fn target_change(id: &str, target: &BTreeSet<Partition>) -> Change {
    let parts = by_topic(target).into_iter();
    let topic_partitions =
        parts.map(|(topic_id, partitions)| ConsumerGroupTargetAssignmentMemberTopicPartition { topic_id, partitions });
    Change::Target(
        id.to_owned(),
        Some(ConsumerGroupTargetAssignmentMemberValue { topic_partitions: topic_partitions.collect() }),
    )
}

fn member_tombstones(id: &str) -> [Change; 3] {
    [
        Change::CurrentAssignment(id.to_owned(), None),
        Change::Target(id.to_owned(), None),
        Change::Member(id.to_owned(), None),
    ]
}
