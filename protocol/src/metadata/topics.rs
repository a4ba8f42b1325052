//! Topics and partitions in the image, and indexes over them: by replica, by member of the ISR, without a leader, being reassigned,
//! deleted.
//!
//! An index always equals what a walk over all partitions would find. Whether a change is legal is judged in `legality`.

use super::former_readers::FormerReaders;
use super::outline::Outlines;
use super::purged_topics::PurgedTopic;
use super::record::{Assignment, LeaderChange, PartitionChange, RecoveryState, TopicCreated, UncleanElection};
use super::survival::Protection;
use crate::ids::{BrokerId, LeaderEpoch, PartitionEpoch, TopicId, TopicPartition};
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync, VectorSync};
use std::collections::VecDeque;
use std::ops::Bound;
use std::sync::Arc;

/// State of one partition.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct Partition {
    /// Replicas in order of preference, including those being added or removed.
    pub replicas: Vec<BrokerId>,
    pub adding: Vec<BrokerId>,
    pub removing: Vec<BrokerId>,
    /// In-sync replicas. May be empty.
    pub isr: Vec<BrokerId>,
    /// Eligible leader replicas: those outside the ISR that hold every committed record (KIP-966).
    pub elr: Vec<BrokerId>,
    /// Brokers that copy the records without being among the replicas. They join the ISR only while they are promoted.
    pub observers: Vec<BrokerId>,
    /// Observers that may join the ISR and lead, because the replicas alone cannot satisfy the durability rule.
    pub promoted: Vec<BrokerId>,
    /// How its durability rule differs from what the topic's settings ask for.
    pub protection: Protection,
    /// Whether somebody chose the replicas by hand. The balancer then moves them only away from brokers that are gone.
    pub is_pinned: bool,
    /// The leader, a member of the ISR.
    pub leader: Option<BrokerId>,
    /// Raised by every change of the leader.
    pub leader_epoch: LeaderEpoch,
    /// Raised by every change.
    pub partition_epoch: PartitionEpoch,
    /// Whether the leader is known to hold every committed record.
    pub recovery: RecoveryState,
    /// The leader epoch that began with the latest unclean election, if there was one. To follow that epoch, and only then, a replica may
    /// have to truncate below its own high watermark.
    pub unclean_epoch: Option<LeaderEpoch>,
    /// The replication factor that counts here instead of the topic's, from the beginning of a reassignment that changes the number of
    /// replicas. During a reassignment it is the number before it. Snapshots have a fact of its own for it.
    #[cfg_attr(feature = "testing", serde(skip))]
    pub own_factor: Option<u16>,
}

impl From<Assignment> for Partition {
    fn from(Assignment { replicas, isr, leader, observers, spread, is_pinned }: Assignment) -> Self {
        let protection = Protection { spread, degraded: None };
        Self { replicas, isr, leader, observers, protection, is_pinned, ..Self::default() }
    }
}

impl Partition {
    /// Every broker that has a copy: the replicas, then the observers.
    pub fn hosts(&self) -> impl Iterator<Item = BrokerId> + Clone {
        self.replicas.iter().chain(&self.observers).copied()
    }

    /// The brokers that may be in the ISR or ELR, in order of preference: the replicas, then the promoted observers.
    pub fn electable(&self) -> impl Iterator<Item = BrokerId> + Clone {
        self.replicas.iter().chain(&self.promoted).copied()
    }

    /// Whether the broker is one of [`Self::electable`].
    pub fn is_electable(&self, broker: BrokerId) -> bool {
        self.electable().any(|electable| electable == broker)
    }
}

/// Whether a topic can be used. `at_ms`: when it was deleted, ms since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub enum TopicState {
    /// In use.
    Live,
    /// Deleted. It can be restored until it is purged.
    Deleted { at_ms: u64 },
    /// Deleted, and it cannot be restored: its data were given up because a disk was short of room.
    Discarded { at_ms: u64 },
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct Topic {
    pub id: TopicId,
    pub name: String,
    /// Replicas that each partition should have, unless it has a factor of its own.
    pub replication_factor: u16,
    /// When it was created, ms since 1970.
    pub created_ms: u64,
    pub state: TopicState,
    /// Whether its creator left the replication factor open, so that it may rise with the survival goal. Snapshots have a fact of its own
    /// for it.
    #[cfg_attr(feature = "testing", serde(skip))]
    pub follows_goal: bool,
    /// Whether it is the cluster's own `__links`, and not an application's topic of that name from before there were links. Snapshots
    /// derive it from name and `metadata.version`.
    #[cfg_attr(feature = "testing", serde(skip))]
    pub holds_links: bool,
    /// By partition number.
    #[cfg_attr(feature = "testing", serde(skip))]
    pub partitions: VectorSync<Partition>,
}

impl Topic {
    /// Whether only brokers write to it.
    pub fn is_internal(&self) -> bool {
        self.holds_links || super::names::is_internal(&self.name)
    }

    /// Whether it is an internal topic or the audit log.
    pub fn is_written_by_brokers(&self) -> bool {
        self.holds_links || super::names::is_written_by_brokers(&self.name)
    }

    /// Whether it is in use, that is, not deleted.
    pub fn is_live(&self) -> bool {
        self.state == TopicState::Live
    }

    /// When it was deleted, ms since 1970.
    pub fn deleted_ms(&self) -> Option<u64> {
        match self.state {
            TopicState::Live => None,
            TopicState::Deleted { at_ms } | TopicState::Discarded { at_ms } => Some(at_ms),
        }
    }

    /// Whether it is deleted and can be restored.
    pub fn is_restorable(&self) -> bool {
        matches!(self.state, TopicState::Deleted { .. })
    }

    pub fn partition(&self, number: u32) -> Option<&Partition> {
        self.partitions.get(number as usize)
    }

    /// The replication factor of one of its partitions.
    pub fn factor_of(&self, partition: &Partition) -> u16 {
        partition.own_factor.unwrap_or(self.replication_factor)
    }

    /// Its partitions, in order, with the numbers that they have.
    pub fn numbered(&self) -> impl Iterator<Item = (TopicPartition, &Partition)> {
        let topic = self.id;
        (0..).map(move |partition| TopicPartition { topic, partition }).zip(self.partitions.iter())
    }
}

/// Partitions of live topics, by broker.
type Index = RedBlackTreeMapSync<BrokerId, RedBlackTreeSetSync<TopicPartition>>;

/// All topics. Deleted ones stay until they are purged.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TopicsImage {
    topics: RedBlackTreeMapSync<TopicId, Topic>,
    names: RedBlackTreeMapSync<String, TopicId>,
    live: LivePartitions,
    deleted: RedBlackTreeSetSync<TopicId>,
    pub(super) unclean: RedBlackTreeMapSync<TopicPartition, UncleanElection>,
    /// Of the deleted topics that not everybody could read.
    pub(super) readers: RedBlackTreeMapSync<TopicId, FormerReaders>,
    /// The deleted topics that another cluster owned.
    pub(super) copies: RedBlackTreeSetSync<TopicId>,
    /// The latest purged topics, oldest first.
    pub(super) purged: Arc<VecDeque<PurgedTopic>>,
    pub(super) outlines: Outlines,
}

/// Indexes over the partitions of live topics.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct LivePartitions {
    count: usize,
    /// By replicas and observers.
    by_replica: Index,
    by_isr: Index,
    /// How many a broker leads. No entry for 0.
    led: RedBlackTreeMapSync<BrokerId, usize>,
    /// How many have a broker as their preferred leader. No entry for 0.
    preferred: RedBlackTreeMapSync<BrokerId, usize>,
    leaderless: RedBlackTreeSetSync<TopicPartition>,
    /// With replicas being added or removed.
    moving: RedBlackTreeSetSync<TopicPartition>,
}

impl LivePartitions {
    /// Takes a partition in, changes it, or takes it out.
    fn update(&mut self, at: TopicPartition, old: Option<&Partition>, new: Option<&Partition>) {
        self.count = self.count + usize::from(new.is_some()) - usize::from(old.is_some());
        set_member(&mut self.leaderless, at, new.is_some_and(|p| p.leader.is_none()));
        set_member(&mut self.moving, at, new.is_some_and(Partition::is_moving));
        let none = Partition::default();
        let (old, new) = (old.unwrap_or(&none), new.unwrap_or(&none));
        reindex(&mut self.by_replica, at, old.hosts(), new.hosts());
        reindex(&mut self.by_isr, at, old.isr.iter().copied(), new.isr.iter().copied());
        move_count(&mut self.led, old.leader, new.leader);
        move_count(&mut self.preferred, old.replicas.first().copied(), new.replicas.first().copied());
    }
}

impl TopicsImage {
    /// A topic, which may be deleted.
    pub fn get(&self, id: TopicId) -> Option<&Topic> {
        self.topics.get(&id)
    }

    /// A live topic by name.
    pub fn by_name(&self, name: &str) -> Option<&Topic> {
        self.names.get(name).and_then(|id| self.topics.get(id))
    }

    /// A partition, whose topic may be deleted.
    pub fn partition(&self, at: TopicPartition) -> Option<&Partition> {
        self.get(at.topic).and_then(|t| t.partition(at.partition))
    }

    /// All topics, by id.
    pub fn iter(&self) -> impl Iterator<Item = &Topic> {
        self.topics.values()
    }

    /// Partitions of live topics of which the broker is a replica or an observer, in order.
    pub fn replicas_on(&self, broker: BrokerId) -> impl Iterator<Item = TopicPartition> {
        self.live.by_replica.get(&broker).into_iter().flat_map(|set| set.iter().copied())
    }

    /// Partitions of live topics in whose ISR the broker is, in order.
    pub fn in_sync_replicas_on(&self, broker: BrokerId) -> impl Iterator<Item = TopicPartition> {
        self.live.by_isr.get(&broker).into_iter().flat_map(|set| set.iter().copied())
    }

    /// Partitions of live topics that the broker leads, in order.
    pub fn led_by(&self, broker: BrokerId) -> impl Iterator<Item = TopicPartition> {
        let leads = move |at: &TopicPartition| self.partition(*at).is_some_and(|p| p.leader == Some(broker));
        self.in_sync_replicas_on(broker).filter(leads)
    }

    /// How many partitions of live topics the broker leads.
    pub fn led_count(&self, broker: BrokerId) -> usize {
        self.live.led.get(&broker).copied().unwrap_or(0)
    }

    /// How many partitions of live topics have the broker as their preferred leader, the first replica.
    pub fn preferred_count(&self, broker: BrokerId) -> usize {
        self.live.preferred.get(&broker).copied().unwrap_or(0)
    }

    /// Deleted topics, by id.
    pub fn deleted(&self) -> impl Iterator<Item = &Topic> {
        self.deleted.iter().filter_map(|id| self.topics.get(id))
    }

    /// Partitions of deleted topics in whose ISR or ELR the broker is. After a restart it has to prove these, too.
    pub fn deleted_replicas_on(&self, broker: BrokerId) -> impl Iterator<Item = TopicPartition> {
        let held = move |p: &Partition| p.isr.iter().chain(&p.elr).any(|member| *member == broker);
        self.deleted_partitions_after(None).filter(move |(_, p)| held(p)).map(|(at, _)| at)
    }

    /// Partitions of deleted topics, in order, that come after this one. None: from the first.
    pub fn deleted_partitions_after(
        &self,
        after: Option<TopicPartition>,
    ) -> impl Iterator<Item = (TopicPartition, &Partition)> {
        let from = after.map_or(Bound::Unbounded, |at| Bound::Included(at.topic));
        let topics = self.deleted.range((from, Bound::Unbounded)).filter_map(|id| self.topics.get(id));
        topics.flat_map(Topic::numbered).skip_while(move |(at, _)| after.is_some_and(|after| *at <= after))
    }

    /// The latest unclean election of a partition, if there was one.
    pub fn last_unclean(&self, at: TopicPartition) -> Option<&UncleanElection> {
        self.unclean.get(&at)
    }

    /// The latest unclean election of every partition that had one.
    pub fn unclean_elections(&self) -> impl Iterator<Item = &UncleanElection> {
        self.unclean.values()
    }

    /// How many partitions of live topics the broker is a replica or an observer of.
    pub fn replica_count_on(&self, broker: BrokerId) -> usize {
        self.live.by_replica.get(&broker).map_or(0, RedBlackTreeSetSync::size)
    }

    /// [`Self::replicas_on`] after this partition. None: from the first. For scans in several parts.
    pub fn replicas_on_after(
        &self,
        broker: BrokerId,
        after: Option<TopicPartition>,
    ) -> impl Iterator<Item = TopicPartition> {
        self.live.by_replica.get(&broker).into_iter().flat_map(move |set| set.range(range_after(after)).copied())
    }

    /// [`Self::in_sync_replicas_on`] after this partition. None: from the first. For scans in several parts.
    pub fn in_sync_replicas_on_after(
        &self,
        broker: BrokerId,
        after: Option<TopicPartition>,
    ) -> impl Iterator<Item = TopicPartition> {
        self.live.by_isr.get(&broker).into_iter().flat_map(move |set| set.range(range_after(after)).copied())
    }

    /// [`Self::leaderless`] after this partition. None: from the first.
    pub fn leaderless_after(&self, after: Option<TopicPartition>) -> impl Iterator<Item = TopicPartition> {
        self.live.leaderless.range(range_after(after)).copied()
    }

    /// [`Self::iter`] from this topic on. None: from the first.
    pub fn iter_from(&self, from: Option<TopicId>) -> impl Iterator<Item = &Topic> {
        let start = from.map_or(Bound::Unbounded, Bound::Included);
        self.topics.range((start, Bound::Unbounded)).map(|(_, topic)| topic)
    }

    /// Partitions of live topics that have no leader, in order.
    pub fn leaderless(&self) -> impl Iterator<Item = TopicPartition> {
        self.live.leaderless.iter().copied()
    }

    /// Partitions of live topics whose replicas are being reassigned, in order.
    pub fn moving(&self) -> impl Iterator<Item = TopicPartition> {
        self.live.moving.iter().copied()
    }

    /// [`Self::moving`] after this partition. None: from the first.
    pub fn moving_after(&self, after: Option<TopicPartition>) -> impl Iterator<Item = TopicPartition> {
        self.live.moving.range(range_after(after)).copied()
    }

    /// How many partitions of live topics are being reassigned.
    pub fn moving_count(&self) -> usize {
        self.live.moving.size()
    }

    /// How many partitions live topics have.
    pub fn partition_count(&self) -> usize {
        self.live.count
    }

    /// What a snapshot has to store: the topics, and the latest unclean elections. The indexes are rebuilt from the topics.
    pub(super) fn stored_parts(&self) -> (impl Iterator<Item = &Topic>, impl Iterator<Item = &UncleanElection>) {
        // A snapshot takes `readers`, `copies` and `purged` as they are.
        let Self { topics, unclean, readers: _, copies: _, purged: _, names: _, live: _, deleted: _, outlines: _ } =
            self;
        (topics.values(), unclean.values())
    }

    pub(super) fn create(&mut self, fact: &TopicCreated, holds_links: bool) {
        self.restore_topic(Topic {
            id: fact.topic,
            name: fact.name.clone(),
            replication_factor: fact.replication_factor,
            created_ms: fact.created_ms,
            state: TopicState::Live,
            follows_goal: false,
            holds_links,
            partitions: VectorSync::new_sync(),
        });
    }

    /// Adds a topic. Its partitions follow.
    pub(super) fn restore_topic(&mut self, topic: Topic) {
        if topic.is_live() {
            self.names.insert_mut(topic.name.clone(), topic.id);
        } else {
            self.deleted.insert_mut(topic.id);
        }
        self.topics.insert_mut(topic.id, topic);
    }

    /// Adds the next partition of a topic.
    pub(super) fn restore_partition(&mut self, topic: TopicId, partition: Partition) {
        let Some(entry) = self.topics.get_mut(&topic) else { return };
        let at = TopicPartition { topic, partition: number(entry.partitions.len()) };
        if entry.is_live() {
            self.live.update(at, None, Some(&partition));
        }
        entry.partitions.push_back_mut(partition);
        self.outlines.reset(topic);
    }

    pub(super) fn change(&mut self, topic: TopicId, change: &PartitionChange) {
        let at = TopicPartition { topic, partition: change.partition };
        if let Some(new) = self.partition(at).map(|old| changed(old, change)) {
            self.set_partition(at, new);
        }
    }

    pub(super) fn set_partition(&mut self, at: TopicPartition, new: Partition) {
        let Some(entry) = self.topics.get_mut(&at.topic) else { return };
        if entry.is_live() {
            self.live.update(at, entry.partition(at.partition), Some(&new));
        }
        entry.partitions.set_mut(at.partition as usize, new);
        self.outlines.reset(at.topic);
    }

    pub(super) fn delete(&mut self, topic: TopicId, at_ms: u64) {
        let Some(entry) = self.topics.get_mut(&topic) else { return };
        entry.state = TopicState::Deleted { at_ms };
        self.names.remove_mut(&entry.name);
        self.deleted.insert_mut(topic);
        for (at, partition) in entry.numbered() {
            self.live.update(at, Some(partition), None);
        }
    }

    pub(super) fn set_replication_factor(&mut self, topic: TopicId, replication_factor: u16) {
        if let Some(entry) = self.topics.get_mut(&topic) {
            entry.replication_factor = replication_factor;
        }
    }

    pub(super) fn set_follows_goal(&mut self, topic: TopicId, follows: bool) {
        if let Some(entry) = self.topics.get_mut(&topic) {
            entry.follows_goal = follows;
        }
    }

    pub(super) fn set_own_factor(&mut self, at: TopicPartition, own_factor: Option<u16>) {
        if let Some(new) = self.partition(at).map(|old| Partition { own_factor, ..old.clone() }) {
            self.set_partition(at, new);
        }
    }

    /// Restores a deleted topic, without leaders, in new epochs, and without replicas on brokers that were removed.
    pub(super) fn undelete(&mut self, topic: TopicId, name: &str, is_registered: impl Fn(BrokerId) -> bool) {
        let Some(mut entry) = self.topics.get(&topic).cloned() else { return };
        let partitions = std::mem::replace(&mut entry.partitions, VectorSync::new_sync());
        (entry.state, entry.name) = (TopicState::Live, name.to_owned());
        self.deleted.remove_mut(&topic);
        self.readers.remove_mut(&topic);
        self.copies.remove_mut(&topic);
        self.restore_topic(entry);
        for old in &partitions {
            let mut new = changed(old, &PartitionChange { leader: LeaderChange::Nobody, ..Default::default() });
            let Partition { replicas, adding, removing, isr, elr, observers, promoted, .. } = &mut new;
            for list in [replicas, adding, removing, isr, elr, observers, promoted] {
                list.retain(|broker| is_registered(*broker));
            }
            // Without one of its brokers a reassignment ends, since `adding` and `removing` correspond to each other.
            if new.replicas.len() < old.replicas.len() {
                (new.adding, new.removing) = (Vec::new(), Vec::new());
            }
            self.restore_partition(topic, new);
        }
    }

    pub(super) fn discard(&mut self, topic: TopicId) {
        if let Some(entry) = self.topics.get_mut(&topic)
            && let Some(at_ms) = entry.deleted_ms()
        {
            entry.state = TopicState::Discarded { at_ms };
        }
    }

    pub(super) fn purge(&mut self, topic: TopicId) {
        let Some(entry) = self.topics.get(&topic) else { return };
        for (at, _) in entry.numbered() {
            self.unclean.remove_mut(&at);
        }
        self.topics.remove_mut(&topic);
        self.outlines.remove(topic);
        self.deleted.remove_mut(&topic);
        self.readers.remove_mut(&topic);
        self.copies.remove_mut(&topic);
    }
}

/// A position in a topic's list of partitions, as a partition number.
pub(super) fn number(position: usize) -> u32 {
    u32::try_from(position).expect("partition counts are limited far below 2^32")
}

fn reindex<I: Iterator<Item = BrokerId> + Clone>(index: &mut Index, at: TopicPartition, old: I, new: I) {
    let lacks = |list: &I, broker: BrokerId| list.clone().all(|other| other != broker);
    for broker in old.clone().filter(|b| lacks(&new, *b)) {
        let Some(set) = index.get_mut(&broker) else { continue };
        set.remove_mut(&at);
        if set.is_empty() {
            index.remove_mut(&broker);
        }
    }
    for broker in new.filter(|b| lacks(&old, *b)) {
        if !index.contains_key(&broker) {
            index.insert_mut(broker, RedBlackTreeSetSync::new_sync());
        }
        if let Some(set) = index.get_mut(&broker) {
            set.insert_mut(at);
        }
    }
}

fn move_count(counts: &mut RedBlackTreeMapSync<BrokerId, usize>, old: Option<BrokerId>, new: Option<BrokerId>) {
    if old == new {
        return;
    }
    if let Some(old) = old {
        match counts.get(&old).copied() {
            Some(count) if count > 1 => counts.insert_mut(old, count - 1),
            _ => {
                counts.remove_mut(&old);
            }
        }
    }
    if let Some(new) = new {
        let count = counts.get(&new).copied().unwrap_or(0);
        counts.insert_mut(new, count + 1);
    }
}

fn set_member(set: &mut RedBlackTreeSetSync<TopicPartition>, at: TopicPartition, member: bool) {
    match (set.contains(&at), member) {
        (false, true) => set.insert_mut(at),
        (true, false) => _ = set.remove_mut(&at),
        _ => {}
    }
}

fn range_after(after: Option<TopicPartition>) -> (Bound<TopicPartition>, Bound<TopicPartition>) {
    (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded)
}

/// The partition after a change.
pub fn changed(old: &Partition, change: &PartitionChange) -> Partition {
    let mut new = old.clone();
    let take = |field: &mut Vec<BrokerId>, value: &Option<Vec<BrokerId>>| {
        if let Some(value) = value {
            field.clone_from(value);
        }
    };
    take(&mut new.isr, &change.isr);
    take(&mut new.elr, &change.elr);
    take(&mut new.replicas, &change.replicas);
    take(&mut new.adding, &change.adding);
    take(&mut new.removing, &change.removing);
    take(&mut new.observers, &change.observers);
    take(&mut new.promoted, &change.promoted);
    new.protection = change.protection.unwrap_or(old.protection);
    new.is_pinned = change.is_pinned.unwrap_or(old.is_pinned);
    match change.leader {
        LeaderChange::Unchanged => {}
        LeaderChange::Nobody => new.leader = None,
        LeaderChange::Broker(broker) => new.leader = Some(broker),
    }
    if change.leader != LeaderChange::Unchanged || change.bump_leader_epoch {
        new.leader_epoch = new.leader_epoch.next();
    }
    if let Some(recovery) = change.recovery {
        new.recovery = recovery;
        if recovery == RecoveryState::Recovering {
            new.unclean_epoch = Some(new.leader_epoch);
        }
    }
    new.partition_epoch = new.partition_epoch.next();
    new
}
