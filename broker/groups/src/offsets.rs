//! Committed offsets: who may commit and read them, and when they expire.
//!
//! An offset belongs to a topic, not to its name: a topic that is created anew begins without offsets, and a deleted one that is restored
//! has them again.

use crate::change::Change;
use crate::classic::ClassicGroupState;
use crate::group::Group;
use crate::limits::PENDING_WHEN_FULL_MAX;
use crate::links::is_blank;
use crate::order::Commit;
use crate::pending::Pending;
use crate::requests::Client;
use crate::step::Step;
use crate::topics::{Partition, Topic, Topics};
use kafka::error::KafkaError;
use kafka::messages::*;
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// The first version that names topics by id.
const IDS_SINCE: i16 = 10;
/// The first version whose clients support the consumer protocol.
const MEMBER_EPOCHS_SINCE: i16 = 9;

/// A producer whose transaction commits offsets: its id and epoch, and the transaction's number.
type Producer = (i64, i16, Option<u64>);

/// Commits offsets, with a separate result for each partition, provided that the member may commit. Transactional
/// offsets take effect only when the transaction commits.
pub(crate) fn commit(
    group: &mut Group,
    step: &mut Step<'_>,
    client: &Client,
    request: OffsetCommitRequest,
    producer: Option<Producer>,
) -> OffsetCommitResponse {
    let topics = step.topics;
    let known = |topic: &OffsetCommitRequestTopic| match client.version >= IDS_SINCE {
        true => topics.by_id(topic.topic_id).ok_or(KafkaError::UnknownTopicId),
        false => topics.by_name(&topic.name).ok_or(KafkaError::UnknownTopicOrPartition),
    };
    let found = request.topics.iter().map(known).collect::<Vec<_>>();
    let committed = request.topics.iter().zip(&found).flat_map(|(asked, topic)| {
        let has = move |partition: &i32| topic.as_ref().is_ok_and(|topic| topic.has(*partition));
        let partitions = asked.partitions.iter().map(|partition| partition.partition_index).filter(has);
        partitions.filter_map(move |partition| Some((topic.as_ref().ok()?.id, partition)))
    });
    // Without anything to commit it does not matter who asks.
    let committed = committed.collect::<Vec<_>>();
    let (is_transactional, sets_back) = (producer.is_some(), sets_back(group, &request, &found));
    let refusal = if committed.is_empty() {
        None
    } else {
        let may = if is_transactional { may_commit_in_transaction } else { may_commit };
        let commit = Commit { member_id: &request.member_id, client, is_transactional, sets_back };
        may(group, client, &request, &committed).and_then(|()| group.keep_order(step, commit)).err()
    };
    if refusal.is_none() && !committed.is_empty() {
        refresh_session(group, step, &request.member_id);
    }
    let (now, retention_ms) = (step.now.latest, request.retention_time_ms);
    let mut topics = Vec::with_capacity(found.len());
    for (asked, topic) in request.topics.into_iter().zip(found) {
        let mut partitions = Vec::with_capacity(asked.partitions.len());
        for partition in asked.partitions {
            let partition_index = partition.partition_index;
            let topic = topic.and_then(|topic| match refusal {
                _ if !topic.has(partition_index) => Err(KafkaError::UnknownTopicOrPartition),
                Some(error) => Err(error),
                None => Ok(topic),
            });
            let result = topic.and_then(|topic| {
                let value = value(step, topic, partition, (now, retention_ms))?;
                group.take(step, topic, (partition_index, value), producer)
            });
            let error_code = result.err().unwrap_or(KafkaError::None).code();
            partitions.push(OffsetCommitResponsePartition { partition_index, error_code });
        }
        topics.push(OffsetCommitResponseTopic { name: asked.name, topic_id: asked.topic_id, partitions });
    }
    OffsetCommitResponse { topics, ..OffsetCommitResponse::default() }
}

/// What is stored for a partition.
fn value(
    step: &Step<'_>,
    topic: Topic<'_>,
    partition: OffsetCommitRequestPartition,
    (now, retention_ms): (i64, i64),
) -> Result<OffsetCommitValue, KafkaError> {
    let metadata = partition.committed_metadata.unwrap_or_default();
    if metadata.len() > step.settings.offset_metadata_bytes_max {
        return Err(KafkaError::OffsetMetadataTooLarge);
    }
    let value = OffsetCommitValue {
        offset: partition.committed_offset,
        leader_epoch: partition.committed_leader_epoch,
        metadata,
        commit_timestamp: now,
        expire_timestamp: -1,
        topic_id: topic.id,
    };
    if retention_ms < 0 {
        return Ok(value);
    }
    // Earlier releases find an expiry time only in version 1 of the record, which has neither topic id nor leader epoch.
    let topic_id = if step.settings.tags_expiry { topic.id } else { Uuid::nil() };
    Ok(OffsetCommitValue { expire_timestamp: now.saturating_add(retention_ms), leader_epoch: -1, topic_id, ..value })
}

/// Rejects commits from clients that are not members, or whose generation or epoch is stale.
fn may_commit(
    group: &Group,
    client: &Client,
    request: &OffsetCommitRequest,
    partitions: &[Partition],
) -> Result<(), KafkaError> {
    let (id, instance) = (request.member_id.as_str(), request.group_instance_id.as_deref());
    let generation = request.generation_id_or_member_epoch;
    if generation < 0 && group.is_empty() {
        // An administrator, or a consumer that needs no group.
        return Ok(());
    }
    if let Some(consumer) = &group.consumer {
        let member = consumer.members.get(id).ok_or(KafkaError::UnknownMemberId)?;
        let behind = if member.is_classic() { KafkaError::IllegalGeneration } else { KafkaError::StaleMemberEpoch };
        if !member.is_classic() && client.version < MEMBER_EPOCHS_SINCE {
            return Err(KafkaError::UnsupportedVersion);
        }
        // An older epoch is accepted for partitions that the member had in that epoch and still has.
        let held =
            |partition| member.current.assigned.get(partition).or_else(|| member.current.revoking.get(partition));
        let had_all = || partitions.iter().all(|partition| held(partition).is_some_and(|since| *since <= generation));
        let is_current = generation == member.current.epoch || generation < member.current.epoch && had_all();
        return if is_current { Ok(()) } else { Err(behind) };
    }
    if group.is_gone() && client.version < MEMBER_EPOCHS_SINCE {
        return Err(KafkaError::IllegalGeneration);
    }
    // Also if there is no group, as after a failover before its first commit. Clients do not join again after `GroupIdNotFound`.
    let classic = group.classic.as_ref().ok_or(KafkaError::UnknownMemberId)?;
    if generation < 0 && id.is_empty() && instance.is_none() {
        return Err(KafkaError::UnknownMemberId);
    }
    classic.check_member(id, instance)?;
    match classic.phase {
        _ if generation != classic.generation => Err(KafkaError::IllegalGeneration),
        // A rebalance is completing, and the member may no longer be assigned these partitions.
        ClassicGroupState::CompletingRebalance => Err(KafkaError::RebalanceInProgress),
        _ => Ok(()),
    }
}

/// Whether the request has an offset below a committed or pending one. `found` has its topics.
fn sets_back(group: &Group, request: &OffsetCommitRequest, found: &[Result<Topic<'_>, KafkaError>]) -> bool {
    request.topics.iter().zip(found).any(|(asked, topic)| {
        let Ok(topic) = *topic else { return false };
        asked.partitions.iter().any(|partition| {
            let at = partition.partition_index;
            let pending = group.pending.values().filter_map(|offsets| offsets.get(&at));
            let mut known = pending.filter(|value| value.topic_id == topic.id).chain(group.offset_of(topic, at));
            known.any(|value| partition.committed_offset < value.offset)
        })
    })
}

/// Validates a transactional commit. Older clients send no member id or generation: for them, the transaction coordinator has already
/// fenced earlier producers.
fn may_commit_in_transaction(
    group: &Group,
    client: &Client,
    request: &OffsetCommitRequest,
    partitions: &[Partition],
) -> Result<(), KafkaError> {
    let is_nameless = request.member_id.is_empty() && request.group_instance_id.is_none();
    if request.generation_id_or_member_epoch < 0 && is_nameless {
        return Ok(());
    }
    match may_commit(group, client, request, partitions) {
        // Allowed during a rebalance, because the records that led to these offsets are part of the same transaction.
        Err(KafkaError::RebalanceInProgress) => Ok(()),
        Err(KafkaError::StaleMemberEpoch) => Err(KafkaError::IllegalGeneration),
        Err(KafkaError::UnknownMemberId) if group.is_gone() => Err(KafkaError::IllegalGeneration),
        result => result,
    }
}

/// A commit restarts the session timeout of a classic member.
fn refresh_session(group: &mut Group, step: &mut Step<'_>, member_id: &str) {
    if let Some(classic) = &mut group.classic {
        classic.touch(step, member_id);
    }
}

/// Whether the offset is for this topic, and not for a former one with the same name.
fn is_for(value: &OffsetCommitValue, topic: Topic<'_>) -> bool {
    value.topic_id.is_nil() || value.topic_id == topic.id
}

/// Fetches committed offsets. A partition without a committed offset gets -1 and no error. With `require_stable`, a
/// partition whose offset an open transaction may still change gets `UNSTABLE_OFFSET_COMMIT`.
pub(crate) fn fetch(
    group: &Group,
    topics: &dyn Topics,
    client: &Client,
    request: OffsetFetchRequestGroup,
    require_stable: bool,
) -> OffsetFetchResponseGroup {
    let mut response = OffsetFetchResponseGroup { group_id: request.group_id.clone(), ..Default::default() };
    if let Err(error) = may_fetch(group, &request) {
        response.error_code = error.code();
        return response;
    }
    let uses_ids = client.version >= IDS_SINCE;
    let asks_for_all = request.topics.is_none();
    for asked in request.topics.unwrap_or_else(|| group.committed_topics(topics)) {
        let topic = if uses_ids { topics.by_id(asked.topic_id) } else { topics.by_name(&asked.name) };
        let name = topic.map_or(asked.name.as_str(), |topic| topic.name);
        let is_unknown = uses_ids && topic.is_none();
        if is_unknown && asks_for_all {
            continue;
        }
        // Without an error, a consumer would reset its position, and never ask for the restored offset.
        let is_awaited = topic.is_none() && !asks_for_all && topics.is_being_restored(name);
        let partition = |partition_index: i32| {
            let is_unstable = require_stable && topic.is_some_and(|topic| group.is_unstable(topic, partition_index));
            let known = topic.and_then(|topic| group.offset_of(topic, partition_index)).filter(|_| !is_unstable);
            let error = match () {
                () if is_unknown => KafkaError::UnknownTopicId,
                () if is_unstable || is_awaited => KafkaError::UnstableOffsetCommit,
                () => KafkaError::None,
            };
            OffsetFetchResponsePartitions {
                partition_index,
                committed_offset: known.map_or(-1, |value| value.offset),
                committed_leader_epoch: known.map_or(-1, |value| value.leader_epoch),
                metadata: Some(known.map_or_else(String::new, |value| value.metadata.clone())),
                error_code: error.code(),
            }
        };
        let partitions = asked.partition_indexes.into_iter().map(partition);
        let is_told = |partition: &OffsetFetchResponsePartitions| {
            !asks_for_all || partition.committed_offset >= 0 || partition.error_code != 0
        };
        let partitions = partitions.filter(is_told).collect::<Vec<_>>();
        if !asks_for_all || !partitions.is_empty() {
            response.topics.push(OffsetFetchResponseTopics {
                name: name.to_owned(),
                topic_id: asked.topic_id,
                partitions,
            });
        }
    }
    response
}

/// Validates the id and epoch that members of the consumer protocol send, so that a stale member cannot resume from
/// another member's offsets.
fn may_fetch(group: &Group, request: &OffsetFetchRequestGroup) -> Result<(), KafkaError> {
    let Some(consumer) = &group.consumer else { return Ok(()) };
    if request.member_id.is_none() && request.member_epoch < 0 {
        return Ok(());
    }
    let id = request.member_id.as_deref().unwrap_or_default();
    let member = consumer.members.get(id).ok_or(KafkaError::UnknownMemberId)?;
    match () {
        () if member.current.epoch == request.member_epoch => Ok(()),
        () if member.is_classic() => Err(KafkaError::IllegalGeneration),
        () => Err(KafkaError::StaleMemberEpoch),
    }
}

/// Deletes committed offsets of topics that the group does not read.
pub(crate) fn delete(
    group: Option<&mut Group>,
    step: &mut Step<'_>,
    request: OffsetDeleteRequest,
) -> OffsetDeleteResponse {
    let refuse =
        |error: KafkaError| OffsetDeleteResponse { error_code: error.code(), ..OffsetDeleteResponse::default() };
    let Some(group) = group else { return refuse(KafkaError::GroupIdNotFound) };
    let is_other =
        |classic: &crate::classic::ClassicGroup| classic.phase != ClassicGroupState::Empty && !classic.has_consumers();
    if group.classic.as_ref().is_some_and(is_other) {
        return refuse(KafkaError::NonEmptyGroup);
    }
    // Apply topic changes first. Otherwise the offsets of a topic that was just restored would reappear after the
    // deletion.
    group.follow_topics(step);
    let read = group.topics_in_use();
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let is_read = read.as_ref().is_none_or(|read| read.contains(&topic.name));
        let known = step.topics.by_name(&topic.name);
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for OffsetDeleteRequestPartition { partition_index } in topic.partitions {
            let is_there = group.offsets.get(&topic.name).is_some_and(|offsets| offsets.contains_key(&partition_index));
            let error = match known {
                Some(topic) if topic.has(partition_index) && is_read => KafkaError::GroupSubscribedToTopic,
                Some(topic) if topic.has(partition_index) => KafkaError::None,
                _ => KafkaError::UnknownTopicOrPartition,
            };
            if error == KafkaError::None {
                // Otherwise a transaction that commits later would bring an offset back.
                group.supersede(step, &topic.name, partition_index);
                if is_there {
                    group.write(step, Change::Offset(topic.name.clone(), partition_index, None));
                }
            }
            partitions.push(OffsetDeleteResponsePartition { partition_index, error_code: error.code() });
        }
        topics.push(OffsetDeleteResponseTopic { name: topic.name, partitions });
    }
    OffsetDeleteResponse { topics, ..OffsetDeleteResponse::default() }
}

impl Group {
    /// The topics that the group's members subscribe to. `None` if that is unknown, in which case any topic may be in
    /// use.
    fn topics_in_use(&self) -> Option<BTreeSet<String>> {
        if let Some(consumer) = &self.consumer {
            return Some(consumer.subscribed_topics().into_iter().map(str::to_owned).collect());
        }
        match &self.classic {
            Some(classic) if classic.phase != ClassicGroupState::Empty => classic.topics.clone(),
            _ => Some(BTreeSet::new()),
        }
    }

    /// When the members last changed. Until then, one of them may have read any topic. None while they are changing.
    fn settled_since(&self) -> Option<i64> {
        if let Some(consumer) = &self.consumer {
            let is_settled = consumer.members.is_empty() || consumer.epoch <= consumer.target_epoch;
            return is_settled.then_some(consumer.assigned_at);
        }
        let Some(classic) = &self.classic else { return Some(i64::MIN) };
        let is_empty = classic.phase == ClassicGroupState::Empty && classic.saved.is_some();
        (is_empty || classic.phase == ClassicGroupState::Stable).then_some(classic.since)
    }

    /// Deletes expired offsets, and the group if nothing else is left of it. Returns how many offsets it has looked at.
    pub(crate) fn expire_offsets(&mut self, step: &mut Step<'_>) -> usize {
        let (Some(mut in_use), Some(settled)) = (self.topics_in_use(), self.settled_since()) else { return 1 };
        // If the transaction aborts, its consumer goes back to the committed offsets.
        let pending = self.pending.values().flat_map(BTreeMap::values);
        in_use.extend(pending.filter_map(|value| Some(step.topics.by_id(value.topic_id)?.name.to_owned())));
        let (now, retention_ms) = (step.now, step.settings.offsets_retention_ms);
        let mut seen = 1;
        let mut expired = Vec::new();
        for (topic, offsets) in self.offsets.iter().filter(|(topic, _)| !in_use.contains(*topic)) {
            seen += offsets.len();
            // A consumer that is no member may commit only the partitions that have had records.
            let used_at = offsets.values().map(|value| value.commit_timestamp).fold(settled, i64::max);
            let old = offsets.iter().filter(|(_, value)| match value.expire_timestamp {
                -1 => now.age(used_at) >= retention_ms,
                expires_at => now.age(value.commit_timestamp) >= expires_at.saturating_sub(value.commit_timestamp),
            });
            expired.extend(old.map(|(partition, _)| (topic.clone(), *partition)));
        }
        self.delete_offsets(step, expired);
        let interval_ms = i64::try_from(step.settings.retention_check_interval_ms).unwrap_or(i64::MAX);
        let empty_since = match (&self.classic, &self.consumer) {
            (_, Some(consumer)) => Some(consumer.assigned_at),
            (Some(classic), _) => classic.saved.as_ref().map(|_| classic.since),
            _ => None,
        };
        // An empty group stays visible for a while. It also stays as long as it may get offsets back, because their
        // retention is measured from when the group became empty.
        if self.is_empty()
            && self.offsets.is_empty()
            && self.deleted_topic_offsets.is_empty()
            && self.pending.is_empty()
            && empty_since.is_some_and(|since| now.age(since) >= interval_ms)
        {
            self.delete_members(step);
        }
        seen
    }

    /// The committed offset of a partition.
    pub(crate) fn offset_of(&self, topic: Topic<'_>, partition: i32) -> Option<&OffsetCommitValue> {
        let named = self.offsets.get(topic.name).and_then(|offsets| offsets.get(&partition));
        // The topic may have been restored a moment ago.
        let deleted_topic_offsets =
            || self.deleted_topic_offsets.get(&topic.id)?.get(&partition).filter(|value| !is_blank(value));
        named.filter(|value| is_for(value, topic)).or_else(deleted_topic_offsets)
    }

    /// Whether it has offsets of a topic that is deleted or being restored, and may be open in newer metadata.
    pub(crate) fn has_hidden_offsets(&self, topics: &dyn Topics) -> bool {
        let named = self.offsets.values().flat_map(BTreeMap::values).map(|value| value.topic_id);
        named.chain(self.offsets_set_aside().map(|((id, _), _)| id)).any(|id| topics.is_restorable(id))
    }

    /// Its offsets in deleted topics, by topic id and partition, without blank ones.
    pub(crate) fn offsets_set_aside(&self) -> impl Iterator<Item = ((Uuid, i32), &OffsetCommitValue)> {
        let topics = self.deleted_topic_offsets.iter();
        let all = topics.flat_map(|(id, offsets)| offsets.iter().map(move |(at, value)| ((*id, *at), value)));
        all.filter(|(_, value)| !is_blank(value))
    }

    /// Whether it has offsets under the former name of a topic that was restored under another one.
    pub(crate) fn has_renamed_topic(&self, topics: &dyn Topics) -> bool {
        self.offsets.iter().any(|(name, offsets)| {
            offsets.values().filter_map(|value| topics.by_id(value.topic_id)).any(|topic| topic.name != name.as_str())
        })
    }

    /// All partitions for which something may be committed, as a request names them.
    pub(crate) fn committed_topics(&self, topics: &dyn Topics) -> Vec<OffsetFetchRequestTopics> {
        let mut found = BTreeMap::<&str, BTreeSet<i32>>::new();
        let restored =
            self.deleted_topic_offsets.iter().filter_map(|(id, offsets)| Some((topics.by_id(*id)?.name, offsets)));
        let named = self.offsets.iter().map(|(name, offsets)| (name.as_str(), offsets));
        let pending = self.pending.iter().map(|(of, offsets)| (of.topic.as_str(), offsets));
        named
            .chain(restored)
            .chain(pending)
            .for_each(|(name, offsets)| found.entry(name).or_default().extend(offsets.keys()));
        let topic = |(name, partitions): (&str, BTreeSet<i32>)| OffsetFetchRequestTopics {
            name: name.to_owned(),
            topic_id: topics.by_name(name).map_or(Uuid::nil(), |topic| topic.id),
            partition_indexes: partitions.into_iter().collect(),
        };
        found.into_iter().map(topic).collect()
    }

    /// Takes an offset that is being committed, if there is room for it.
    fn take(
        &mut self,
        step: &mut Step<'_>,
        topic: Topic<'_>,
        (partition, value): (i32, OffsetCommitValue),
        producer: Option<Producer>,
    ) -> Result<(), KafkaError> {
        let of = producer.map(|(producer, epoch, number)| Pending {
            producer,
            epoch,
            number,
            is_discarded: false,
            topic: topic.name.to_owned(),
        });
        if step.is_full {
            self.expect_replacement(topic, partition, of.as_ref())?;
        }
        if let Some(of) = of {
            self.add_pending(step, of, partition, value);
        } else {
            self.supersede(step, topic.name, partition);
            self.place(step, topic.name, partition, value);
        }
        Ok(())
    }

    /// A full coordinator takes only offsets that replace others, at once or when their transaction ends.
    fn expect_replacement(&self, topic: Topic<'_>, partition: i32, of: Option<&Pending>) -> Result<(), KafkaError> {
        let pending: Vec<_> = self.pending_for(topic.id, partition).map(|(other, _)| other).collect();
        if pending.is_empty() && self.offset_of(topic, partition).is_none() {
            return Err(KafkaError::InvalidCommitOffsetSize);
        }
        if pending.len() >= PENDING_WHEN_FULL_MAX && of.is_some_and(|of| !pending.contains(&of)) {
            // Clients retry, and there is room once one of those transactions has ended.
            return Err(KafkaError::CoordinatorLoadInProgress);
        }
        Ok(())
    }

    /// Stores an offset under the name that its topic has now; `name` is the one under which it was sent. If the topic has
    /// been deleted meanwhile, the offset is stored with the deleted topic's other offsets.
    pub(crate) fn place(&mut self, step: &mut Step<'_>, name: &str, partition: i32, value: OffsetCommitValue) {
        let (topics, id) = (step.topics, value.topic_id);
        if let Some(topic) = topics.by_name(name).filter(|topic| is_for(&value, *topic)) {
            self.preserve_deleted_topic_offset(step, topic, partition);
            self.write(step, Change::Offset(name.to_owned(), partition, Some(value)));
        } else if topics.by_id(id).is_some() || topics.is_restorable(id) {
            // The older offset may not have been set aside yet, and would then replace this one.
            let older = self.offsets.get(name).and_then(|offsets| offsets.get(&partition));
            if older.is_some_and(|older| older.topic_id == id) {
                self.write(step, Change::Offset(name.to_owned(), partition, None));
            }
            if let Some(renamed) = topics.by_id(id) {
                self.preserve_deleted_topic_offset(step, renamed, partition);
                self.write(step, Change::Offset(renamed.name.to_owned(), partition, Some(value)));
            } else {
                self.write(step, Change::DeletedTopicOffset(id, partition, Some(value)));
            }
        }
    }

    /// Removes an offset from under its topic's name. The offset is kept by topic id if the topic exists under another
    /// name, or can be restored.
    fn set_aside(&mut self, step: &mut Step<'_>, name: &str, partition: i32) {
        let topics = step.topics;
        let Some(value) = self.offsets.get(name).and_then(|offsets| offsets.get(&partition)).cloned() else { return };
        let id = value.topic_id;
        if topics.by_id(id).is_some() || topics.is_restorable(id) {
            self.write(step, Change::DeletedTopicOffset(id, partition, Some(value)));
        }
        self.write(step, Change::Offset(name.to_owned(), partition, None));
    }

    /// Call this before committing an offset for the partition. Sets aside any existing offset that belongs to an
    /// earlier topic with the same name, so that it is not overwritten.
    fn preserve_deleted_topic_offset(&mut self, step: &mut Step<'_>, topic: Topic<'_>, partition: i32) {
        let known = self.offsets.get(topic.name).and_then(|offsets| offsets.get(&partition));
        if known.is_some_and(|value| !is_for(value, topic)) {
            self.set_aside(step, topic.name, partition);
        }
    }

    /// Topics have changed: sets the offsets of deleted ones aside, brings those of restored ones back, and deletes those of topics that are
    /// gone for good.
    pub(crate) fn follow_topics(&mut self, step: &mut Step<'_>) {
        let topics = step.topics;
        let mut misplaced = Vec::new();
        for (name, offsets) in &self.offsets {
            let topic = topics.by_name(name);
            let is_misplaced = |value: &OffsetCommitValue| topic.is_none_or(|topic| !is_for(value, topic));
            let found = offsets.iter().filter(|(_, value)| is_misplaced(value));
            misplaced.extend(found.map(|(partition, _)| (name.clone(), *partition)));
        }
        for (name, partition) in misplaced {
            self.set_aside(step, &name, partition);
            step.may_split();
        }
        let decided = self
            .deleted_topic_offsets
            .iter()
            .filter(|(id, _)| topics.by_id(**id).is_some() || !topics.is_restorable(**id));
        let decided = decided.map(|(id, offsets)| (*id, offsets.clone())).collect::<Vec<_>>();
        for (id, offsets) in decided {
            let name = topics.by_id(id).map(|topic| topic.name);
            for (partition, value) in offsets {
                // An offset that was committed after the topic was restored is newer, and wins.
                let is_free =
                    |name: &&str| !self.offsets.get(*name).is_some_and(|offsets| offsets.contains_key(&partition));
                if let Some(name) = name.filter(is_free).filter(|_| !is_blank(&value)) {
                    self.write(step, Change::Offset(name.to_owned(), partition, Some(value)));
                }
                self.write(step, Change::DeletedTopicOffset(id, partition, None));
                step.may_split();
            }
        }
    }

    pub(crate) fn delete_offsets(&mut self, step: &mut Step<'_>, offsets: Vec<(String, i32)>) {
        for (topic, partition) in offsets {
            self.write(step, Change::Offset(topic, partition, None));
            step.may_split();
        }
    }

    /// Deletes all offsets, also those that are set aside or pending.
    pub(crate) fn delete_all_offsets(&mut self, step: &mut Step<'_>) {
        let named = self.offsets.iter();
        let named =
            named.flat_map(|(topic, offsets)| offsets.keys().map(move |at| Change::Offset(topic.clone(), *at, None)));
        let deleted_topic_offsets = self.deleted_topic_offsets.iter();
        let deleted_topic_offsets = deleted_topic_offsets
            .flat_map(|(id, offsets)| offsets.keys().map(move |at| Change::DeletedTopicOffset(*id, *at, None)));
        let pending = self.pending.iter();
        let pending =
            pending.flat_map(|(of, offsets)| offsets.keys().map(move |at| Change::Pending(of.clone(), *at, None)));
        for change in named.chain(deleted_topic_offsets).chain(pending).collect::<Vec<_>>() {
            self.write(step, change);
            step.may_split();
        }
    }

    /// Deletes the group except for its offsets. It has no members.
    pub(crate) fn delete_members(&mut self, step: &mut Step<'_>) {
        crate::classic::delete_empty(self, step);
        let tombstones = self.consumer.as_ref().map(crate::consumer::ConsumerGroup::tombstones).unwrap_or_default();
        tombstones.into_iter().for_each(|change| self.write(step, change));
    }
}
