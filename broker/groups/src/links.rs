//! What cluster links mean for one group. Where its link takes no writes, the group is **frozen**: clients can only read it, its offsets
//! do not expire, and only imports change them.
//!
//! A frozen group has members only during a switchover. The last cut carries their records, so to them it is a change of coordinator: they
//! keep their partitions, and read nothing twice. If the records are not carried, the members join again at the new owner.
//!
//! The coordinator refuses by the same image from which it reports offsets. So no commit is acknowledged that the last cut of a switchover
//! lacks.
//!
//! Of a deleted topic, a cut only says which groups have offsets in it, because the offsets may lie beyond the end of the mirror's copy.
//! The mirror keeps what it has for those groups, and drops the rest. A group for which it has nothing gets a **blank offset**, so that its
//! own cuts name that group after a switch. Otherwise the former owner would drop offsets that nobody has deleted.

use crate::backup::Changes;
use crate::change::{Change, OFFSETS_RANK};
use crate::classic::ClassicGroupState;
use crate::consumer;
use crate::group::Group;
use crate::limits::{CARRIED_EPOCH_MAX, RENEWAL_MS_MAX, RENEWALS_PER_RETENTION};
use crate::requests::{Record, Request};
use crate::step::Step;
use crate::topics::Topics;
use kafka::messages::OffsetCommitValue;
use protocol::ids::{LinkId, TopicId};
use protocol::metadata::links::{LinkState, LinksImage, Patterns};
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// A committed offset, as cuts carry it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Committed {
    pub offset: i64,
    pub leader_epoch: i32,
    pub metadata: String,
}

impl Committed {
    pub(crate) fn of(value: &OffsetCommitValue) -> Self {
        Self { offset: value.offset, leader_epoch: value.leader_epoch, metadata: value.metadata.clone() }
    }

    /// What is stored if it is committed at this time.
    pub(crate) fn value(&self, topic_id: Uuid, commit_timestamp: i64) -> OffsetCommitValue {
        let Self { offset, leader_epoch, metadata } = self.clone();
        OffsetCommitValue { offset, leader_epoch, metadata, commit_timestamp, expire_timestamp: -1, topic_id }
    }
}

/// What a blank offset holds. To clients it means that nothing is committed.
const NO_OFFSET: i64 = -1;

pub(crate) fn is_blank(value: &OffsetCommitValue) -> bool {
    value.offset == NO_OFFSET && value.metadata.is_empty()
}

/// The offsets of a group, by topic id and partition.
pub type GroupOffsets = BTreeMap<(Uuid, i32), Committed>;

/// What a cut has of a group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GroupState {
    pub offsets: GroupOffsets,
    /// The records about its members. Empty unless its link is closed.
    pub members: Vec<Record>,
    /// The topics in which it has offsets, including deleted ones. An import needs only those of [`Import::deleted_topics`].
    pub topics: BTreeSet<Uuid>,
}

/// Offsets from the other cluster of a link.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Import {
    pub link: LinkId,
    /// The epoch of the link's coordinator, and the time on its clock.
    pub asked: (u32, u64),
    /// Each group gets exactly these offsets in the link's topics. What does not belong to the link here is left out.
    pub groups: BTreeMap<String, GroupState>,
    /// Whether the link's other groups lose their offsets in its topics.
    pub is_complete: bool,
    /// The deleted topics in which a group keeps its offsets only if its [`GroupState::topics`] has them.
    pub deleted_topics: BTreeSet<Uuid>,
    /// The groups to which that applies. The owner has said nothing about the others.
    pub reported_groups: Patterns,
}

/// What cuts, links and restores ask of a coordinator. It concerns no single group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LinkRequest {
    /// The committed offsets of the groups that match. Those of open transactions are not committed.
    Offsets(Patterns),
    Import(Import),
    /// For the backup: all groups that have offsets. It names the [`Changes::version`] of earlier answers, of any coordinators.
    Changes(Vec<u64>),
    /// Adds these offsets, by group, in topics that are being restored.
    Restore {
        groups: BTreeMap<String, GroupOffsets>,
        /// A recovery of the controllers may have lost the end of the restore. Offsets that clients have committed since then stay.
        may_have_been_open: bool,
    },
}

/// The answer to the [`LinkRequest`] of the same name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LinkResponse {
    Offsets(BTreeMap<String, GroupState>),
    Imported,
    Changes(Changes),
    Restored,
}

/// Why an import or a restore has failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LinkRefusal {
    #[error("the link takes writes here, or does not exist")]
    NotAMirror,
    #[error("a later import has overtaken this one")]
    Overtaken,
    #[error("there is no room for more offsets of group {0:?}")]
    Full(String),
    #[error("topic {0} is not being restored")]
    NotRestoring(Uuid),
}

/// Whether a frozen group refuses this request.
pub fn changes_group(request: &Request) -> bool {
    match request {
        Request::Join(_) | Request::Sync(_) | Request::Heartbeat(_) | Request::Leave(_) => true,
        Request::ConsumerHeartbeat(_) | Request::Commit(_) | Request::CommitInTransaction(..) => true,
        Request::DeleteOffsets(_) | Request::Delete(_) => true,
        Request::FetchOffsets(..) | Request::Describe(_) | Request::DescribeConsumer(_) | Request::List(_) => false,
        Request::Progress | Request::EndTransaction(_) | Request::Link(_) => false,
        Request::ListPending | Request::DiscardPending(_) | Request::EndPending(..) | Request::HasHiddenOffsets(_) => {
            false
        }
    }
}

pub(crate) fn is_frozen(links: &LinksImage, group: &str) -> bool {
    links.of_group(group).is_some_and(|link| link.is_unchecked || link.imports_group(group))
}

/// Reads the records about a group's members. None unless they are those of one protocol, and can all be read here: a newer release may
/// have written them.
fn read_members(group: &str, records: &[Record]) -> Option<Vec<Change>> {
    let read = |record| {
        let (id, change) = Change::read(record).ok()??;
        (id == group && !change.deletes() && change.position().0 < OFFSETS_RANK).then_some(change)
    };
    let changes: Vec<Change> = records.iter().map(read).collect::<Option<_>>()?;
    let epoch = match changes.as_slice() {
        [Change::ClassicGroup(Some(classic))] => classic.generation,
        [Change::Epoch(Some(consumer)), ..] => consumer.epoch,
        _ => return None,
    };
    let is_in_order = changes.is_sorted_by(|one, next| one.position() < next.position());
    (is_in_order && (0..=CARRIED_EPOCH_MAX).contains(&epoch)).then_some(changes)
}

impl Group {
    /// The records with which another coordinator can go on serving its members.
    pub(crate) fn carried_members(&self, id: &str) -> Vec<Record> {
        if self.is_empty() {
            return Vec::new();
        }
        if let Some(classic) = self.classic.as_ref().filter(|group| group.phase != ClassicGroupState::Stable) {
            return classic
                .unfinished_rebalance()
                .map(|value| Change::ClassicGroup(Some(value)).record(id))
                .into_iter()
                .collect();
        }
        self.member_changes().iter().map(|change| change.record(id)).collect()
    }

    /// Its offsets in the topics that exist.
    pub(crate) fn committed(&self, topics: &dyn Topics) -> GroupOffsets {
        let mut found = GroupOffsets::new();
        for known in self.committed_topics(topics) {
            let Some(topic) = topics.by_name(&known.name) else { continue };
            for partition in known.partition_indexes {
                let Some(value) = self.offset_of(topic, partition) else { continue };
                found.insert((topic.id, partition), Committed::of(value));
            }
        }
        found
    }

    /// The topics in which it has offsets, including deleted ones.
    pub(crate) fn topic_ids(&self) -> BTreeSet<Uuid> {
        let named = self.offsets.values().flat_map(BTreeMap::values).map(|value| value.topic_id);
        named.chain(self.deleted_topic_offsets.keys().copied()).collect()
    }

    /// Removes what a frozen group may not have in the state of its link. A closed link can still open again as it was.
    pub(crate) fn freeze(&mut self, step: &mut Step<'_>) {
        // This cluster may turn out to be the owner.
        if step.settings.links.of_group(&step.group).is_some_and(|link| link.is_unchecked) {
            return;
        }
        let state = step.settings.links.of_group(&step.group).map(|link| link.state);
        if !matches!(state, Some(LinkState::Closed | LinkState::TakingOver | LinkState::Stopping)) {
            self.dismiss(step);
        }
        // A fenced owner finishes the commits that it has decided, and their offsets have to stay with their records.
        if !matches!(state, Some(LinkState::Closed | LinkState::Fenced)) {
            self.drop_pending(step);
        }
    }

    fn dismiss(&mut self, step: &mut Step<'_>) {
        if let Some(classic) = &mut self.classic {
            step.changed_members |= !classic.members.is_empty() || !classic.pending.is_empty();
            classic.dismiss(step);
        }
        let members: BTreeSet<_> = self.consumer.iter().flat_map(|group| group.members.keys().cloned()).collect();
        consumer::remove(self, step, &members);
    }

    /// Gives a frozen group these members, if its link is being taken over, and otherwise none.
    pub(crate) fn import_members(&mut self, step: &mut Step<'_>, records: &[Record]) {
        let state = step.settings.links.of_group(&step.group).map(|link| link.state);
        let is_taking_over = matches!(state, Some(LinkState::TakingOver | LinkState::Stopping));
        let Some(changes) = read_members(&step.group, records).filter(|_| is_taking_over && !step.is_full) else {
            return self.dismiss(step);
        };
        if self.member_changes() != changes {
            self.dismiss(step);
            self.delete_members(step);
            changes.into_iter().for_each(|change| self.write(step, change));
        }
        if let Some(classic) = &mut self.classic {
            classic.begin(step.now);
        }
        if let Some(consumer) = &mut self.consumer {
            consumer.begin(step.settings, step.now);
        }
        if let Some(deadline) = self.next_deadline() {
            step.wake_at(deadline);
        }
    }

    fn drop_pending(&mut self, step: &mut Step<'_>) {
        let pending = self.pending.iter();
        let pending =
            pending.flat_map(|(of, offsets)| offsets.keys().map(move |at| Change::Pending(of.clone(), *at, None)));
        for change in pending.collect::<Vec<_>>() {
            self.write(step, change);
            step.may_split();
        }
    }

    /// Gives a frozen group exactly these offsets in the topics of its link, and writes only what differs. Returns false if some were left
    /// out for lack of room.
    pub(crate) fn import(&mut self, step: &mut Step<'_>, link: LinkId, wanted: &GroupOffsets) -> bool {
        self.drop_pending(step);
        // Otherwise the old offsets of a topic that was just restored would come back afterwards.
        if !self.deleted_topic_offsets.is_empty() {
            self.follow_topics(step);
        }
        let (topics, settings) = (step.topics, step.settings);
        let is_linked = |id: Uuid| settings.links.of_topic(TopicId(id)).is_some_and(|its| its.id == link);
        let present = self.committed(topics);
        let surplus = present.keys().filter(|at| is_linked(at.0) && !wanted.contains_key(*at));
        let surplus = surplus.filter_map(|(id, partition)| Some((topics.by_id(*id)?.name.to_owned(), *partition)));
        self.delete_offsets(step, surplus.collect());
        let mut has_room = true;
        for (&(id, partition), committed) in wanted {
            let Some(topic) = topics.by_id(id).filter(|topic| is_linked(id) && topic.has(partition)) else { continue };
            match present.get(&(id, partition)) {
                Some(known) if known == committed => {}
                None if step.is_full => has_room = false,
                _ => {
                    let value = committed.value(id, step.now.latest);
                    self.place(step, topic.name, partition, value);
                    step.may_split();
                }
            }
        }
        has_room
    }

    /// Leaves a frozen group with offsets, or a blank one, in exactly those `deleted` topics that are `wanted`. Returns false if a
    /// blank one was left out for lack of room.
    pub(crate) fn import_deleted_topics(
        &mut self,
        step: &mut Step<'_>,
        deleted: &BTreeSet<Uuid>,
        wanted: &BTreeSet<Uuid>,
        takes_blanks: bool,
    ) -> bool {
        self.follow_topics(step);
        let mut changes = Vec::new();
        for (id, offsets) in &self.deleted_topic_offsets {
            if deleted.contains(id) && !wanted.contains(id) {
                changes.extend(offsets.keys().map(|partition| Change::DeletedTopicOffset(*id, *partition, None)));
            }
        }
        let mut has_room = true;
        for id in wanted.intersection(deleted) {
            if self.deleted_topic_offsets.contains_key(id) || !step.topics.is_restorable(*id) {
                continue;
            }
            if takes_blanks {
                let blank = Committed { offset: NO_OFFSET, leader_epoch: -1, metadata: String::new() };
                changes.push(Change::DeletedTopicOffset(*id, 0, Some(blank.value(*id, step.now.latest))));
            } else {
                has_room = false;
            }
        }
        for change in changes {
            self.write(step, change);
            step.may_split();
        }
        has_room
    }

    /// Takes the place of expiry in a frozen group. An offset that stands still is not imported again, and would otherwise expire right
    /// after a failover, before the members are back. It is dated ahead, to its next renewal, so that all of its retention is left
    /// whenever the failover comes. Returns how many offsets it has looked at.
    pub(crate) fn renew_offsets(&mut self, step: &mut Step<'_>) -> usize {
        let now = step.now.latest;
        let commit_timestamp =
            now.saturating_add((step.settings.offsets_retention_ms / RENEWALS_PER_RETENTION).min(RENEWAL_MS_MAX));
        let (mut seen, mut renewed) = (1, Vec::new());
        for (topic, offsets) in &self.offsets {
            seen += offsets.len();
            let is_old = |value: &OffsetCommitValue| value.expire_timestamp >= 0 || value.commit_timestamp <= now;
            for (partition, value) in offsets.iter().filter(|(_, value)| is_old(value)) {
                let value = OffsetCommitValue { commit_timestamp, expire_timestamp: -1, ..value.clone() };
                renewed.push(Change::Offset(topic.clone(), *partition, Some(value)));
            }
        }
        for change in renewed {
            self.write(step, change);
            step.may_split();
        }
        seen
    }
}
