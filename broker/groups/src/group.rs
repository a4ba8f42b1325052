//! A group: its committed offsets, and its members under either protocol.
//!
//! Durable state changes only through [`Group::apply`], both when a change is decided and when the log is replayed. A
//! replayed group is therefore identical to the one that was running.

use crate::change::{Change, DELETED_TOPIC_RANK, OFFSETS_RANK, PENDING_RANK, Position};
use crate::classic::{ClassicGroup, ClassicGroupState};
use crate::consumer::ConsumerGroup;
use crate::interests::Interest;
use crate::limits::OFFSET_BYTES;
use crate::pending::Pending;
use crate::step::Step;
use kafka::messages::OffsetCommitValue;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use uuid::Uuid;

/// Committed offsets by topic and partition.
type Offsets<K> = BTreeMap<K, BTreeMap<i32, OffsetCommitValue>>;

#[derive(Debug, Default)]
pub(crate) struct Group {
    pub(crate) offsets: Offsets<String>,
    /// The offsets of deleted topics that can still be restored, by topic id. Clients do not see them.
    pub(crate) deleted_topic_offsets: Offsets<Uuid>,
    /// The offsets of open transactions.
    pub(crate) pending: Offsets<Pending>,
    /// Its state under the classic protocol.
    pub(crate) classic: Option<ClassicGroup>,
    /// The group's state under the consumer protocol. Never set at the same time as `classic`.
    pub(crate) consumer: Option<ConsumerGroup>,
    /// The time of its entry in the coordinator's timers: its next deadline, or earlier.
    pub(crate) wake: Option<u64>,
    /// The topics that this group depends on, as currently registered with the coordinator.
    interests: BTreeSet<Interest>,
    /// Whether the set of topics with offsets may have changed since `interests` was computed.
    pub(crate) has_other_topics: bool,
    /// The version of the coordinator's offsets at which this group's changed last. 0: not since the log was replayed.
    pub(crate) offsets_version: u64,
    offset_bytes: usize,
    member_bytes: usize,
}

fn offset_bytes(value: &OffsetCommitValue) -> usize {
    OFFSET_BYTES + value.metadata.len()
}

/// Sets or deletes an offset. Returns the entry's memory size before and after, and whether the set of topics with
/// offsets may have changed.
fn set<K: Ord>(
    offsets: &mut Offsets<K>,
    topic: K,
    partition: i32,
    value: Option<OffsetCommitValue>,
) -> (usize, usize, bool) {
    let (topics, id, takes) =
        (offsets.len(), value.as_ref().map(|value| value.topic_id), value.as_ref().map_or(0, offset_bytes));
    let before = match value {
        Some(value) => offsets.entry(topic).or_default().insert(partition, value),
        None => {
            let before = offsets.get_mut(&topic).and_then(|partitions| partitions.remove(&partition));
            if offsets.get(&topic).is_some_and(BTreeMap::is_empty) {
                offsets.remove(&topic);
            }
            before
        }
    };
    let is_of_other = id.zip(before.as_ref()).is_some_and(|(id, before)| id != before.topic_id);
    (before.as_ref().map_or(0, offset_bytes), takes, is_of_other || offsets.len() != topics)
}

/// Offsets in order, after this topic and partition.
fn in_order<K: Ord + Clone>(
    offsets: &Offsets<K>,
    after: Option<(K, i32)>,
) -> impl Iterator<Item = (&K, i32, &OffsetCommitValue)> {
    let from = after.as_ref().map_or(Bound::Unbounded, |(topic, _)| Bound::Included(topic.clone()));
    offsets.range::<K, (Bound<K>, Bound<K>)>((from, Bound::Unbounded)).flat_map(move |(topic, partitions)| {
        let begun = after.as_ref().filter(|(begun, _)| begun == topic);
        let first = begun.map_or(Bound::Unbounded, |(_, partition)| Bound::Excluded(*partition));
        partitions.range((first, Bound::Unbounded)).map(move |(partition, value)| (topic, *partition, value))
    })
}

impl Group {
    /// Applies a durable change, both when it is decided and when the log is replayed.
    pub(crate) fn apply(&mut self, change: Change) {
        match change {
            Change::Offset(topic, partition, value) => {
                let changed = set(&mut self.offsets, topic, partition, value);
                self.count_offset(changed);
            }
            Change::DeletedTopicOffset(topic, partition, value) => {
                let changed = set(&mut self.deleted_topic_offsets, topic, partition, value);
                self.count_offset(changed);
            }
            Change::Pending(of, partition, value) => {
                let (took, takes, _) = set(&mut self.pending, of, partition, value);
                self.count_offset((took, takes, false));
            }
            Change::ClassicGroup(Some(value)) => self.classic = Some(ClassicGroup::restored(value)),
            Change::ClassicGroup(None) => self.classic = None,
            Change::Epoch(None) => self.consumer = None,
            change if change.deletes() && self.consumer.is_none() => {}
            change => self.consumer.get_or_insert_default().apply(change),
        }
    }

    fn count_offset(&mut self, (took, takes, has_other_topics): (usize, usize, bool)) {
        self.offset_bytes = self.offset_bytes + takes - took;
        self.has_other_topics |= has_other_topics;
    }

    /// Applies a change and appends its record.
    pub(crate) fn write(&mut self, step: &mut Step<'_>, change: Change) {
        step.record(&change);
        self.apply(change);
    }

    /// Whether the group no longer exists from a client's point of view.
    pub(crate) fn is_gone(&self) -> bool {
        self.offsets.is_empty() && self.pending.is_empty() && self.classic.is_none() && self.consumer.is_none()
    }

    /// Whether the group has no state at all, not even offsets of deleted topics.
    pub(crate) fn is_forgotten(&self) -> bool {
        self.is_gone() && self.deleted_topic_offsets.is_empty()
    }

    /// Called at the end of a step. Drops classic state that is empty and was never written to the log, as when a
    /// client got a member id but never joined.
    pub(crate) fn tidy(&mut self) {
        self.classic.take_if(|classic| classic.is_gone());
    }

    /// Whether it has no members, and waits for none.
    pub(crate) fn is_empty(&self) -> bool {
        self.classic.as_ref().is_none_or(|group| group.phase == ClassicGroupState::Empty)
            && self.consumer.as_ref().is_none_or(|group| group.members.is_empty())
    }

    /// About how many bytes of memory it takes, as of the last count.
    pub(crate) fn bytes(&self) -> usize {
        self.offset_bytes + self.member_bytes
    }

    /// Counts the memory of its members.
    pub(crate) fn count(&mut self) {
        let classic = self.classic.as_ref().map_or(0, ClassicGroup::bytes);
        self.member_bytes = classic + self.consumer.as_ref().map_or(0, ConsumerGroup::bytes);
    }

    /// Recomputes which topics the group depends on. Returns the previous and the new interests.
    pub(crate) fn renew_interests(&mut self) -> (BTreeSet<Interest>, &BTreeSet<Interest>) {
        let consumer = self.consumer.iter();
        let subscribed = consumer.clone().flat_map(ConsumerGroup::subscribed_topics).map(str::to_owned);
        let topics = self.offsets.keys().cloned().chain(subscribed).map(Interest::Topic);
        let names = consumer.filter(|consumer| !consumer.expressions.is_empty()).map(|_| Interest::Names);
        let deleted = self.deleted_topic_offsets.keys().copied().map(Interest::Deleted);
        let interests = topics.chain(names).chain(deleted).collect();
        self.has_other_topics = false;
        (std::mem::replace(&mut self.interests, interests), &self.interests)
    }

    pub(crate) fn next_deadline(&self) -> Option<u64> {
        let classic = self.classic.as_ref().and_then(ClassicGroup::next_deadline);
        let consumer = self.consumer.as_ref().and_then(ConsumerGroup::next_deadline);
        classic.into_iter().chain(consumer).min()
    }

    /// Everything that has to be in the log, after this position.
    pub(crate) fn changes_after(&self, after: Option<&Position>) -> impl Iterator<Item = Change> + use<'_> {
        let after = after.cloned();
        let (rank, topic, partition) = after.clone().unwrap_or_default();
        let members = if rank < OFFSETS_RANK { self.member_changes() } else { Vec::new() };
        let members = members.into_iter().filter(move |change| Some(change.position()) > after);
        let begun = (rank == OFFSETS_RANK).then(|| (topic.clone(), partition));
        let offsets = (rank < DELETED_TOPIC_RANK).then(|| in_order(&self.offsets, begun)).into_iter().flatten();
        let offsets =
            offsets.map(|(topic, partition, value)| Change::Offset(topic.clone(), partition, Some(value.clone())));
        let begun = (rank == DELETED_TOPIC_RANK)
            .then(|| (topic.parse().expect("a position of this rank holds a topic id"), partition));
        let deleted_topic_offsets =
            (rank < PENDING_RANK).then(|| in_order(&self.deleted_topic_offsets, begun)).into_iter().flatten();
        let deleted_topic_offsets = deleted_topic_offsets
            .map(|(topic, partition, value)| Change::DeletedTopicOffset(*topic, partition, Some(value.clone())));
        let begun = (rank == PENDING_RANK)
            .then(|| Pending::read(&topic).expect("a position of this rank holds a formatted `Pending`"));
        let pending = in_order(&self.pending, begun.map(|of| (of, partition)));
        let pending = pending.map(|(of, partition, value)| Change::Pending(of.clone(), partition, Some(value.clone())));
        members.chain(offsets).chain(deleted_topic_offsets).chain(pending)
    }

    pub(crate) fn member_changes(&self) -> Vec<Change> {
        let classic = self.classic.as_ref().and_then(|group| group.saved.clone());
        let classic = classic.map(|saved| Change::ClassicGroup(Some(saved)));
        classic.into_iter().chain(self.consumer.iter().flat_map(ConsumerGroup::changes)).collect()
    }
}
