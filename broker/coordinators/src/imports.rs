//! Checks the offsets and transactional ids that a link brings from its other cluster, or a restore from a backup, and shares them out among
//! this broker's coordinators.
//!
//! Nothing is asked of any coordinator unless the whole request is sound, and all of them are here. Imports are exact, so one that has
//! failed halfway is simply sent again.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use bytes::Bytes;
use groups::{Committed, GroupOffsets, GroupState, Record};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerId, LinkId, TopicId, TopicPartition};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::Patterns;
use protocol::metadata::names::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use protocol::metadata::recovery::is_across_recovery;
use protocol::rpc::backup::restore_id;
use protocol::rpc::convert::topic_id;
use protocol::rpc::pb::archivist::v1::RestoreOffsets;
use protocol::rpc::pb::cuts::v1::{CommittedOffset, DeletedTopic};
use protocol::rpc::pb::links::v1::{GroupsOfDeletedTopics, ImportOffsets, ImportTransactions};
use std::collections::{BTreeMap, BTreeSet};

use crate::core::Answer;
use crate::cut_step::{groups_outcome, is_restorable_in, transactions_outcome};
use crate::leaderships::leads;
use crate::limits::STRING_BYTES_MAX;
use crate::topics::partition_of;

/// Requests, each for the coordinator in a partition.
pub type Questions<R> = Vec<(TopicPartition, R)>;

/// For each partition: what it gets by name, and whether that is all that the link has there.
type Shares<T> = BTreeMap<TopicPartition, (BTreeMap<String, T>, bool)>;

/// Fails unless the image has the link, and that is closed for some groups or transactional ids.
pub fn expect_closed(image: &MetadataImage, link: LinkId) -> Result<(), ApiError> {
    let unknown = || ApiError::bad(ErrorCode::UnknownLink, "link_id", link, "a link that exists");
    let link = image.links.get(link).ok_or_else(unknown)?;
    if !link.takes_imports() {
        let text = format!("link {} is {} here, so nothing is imported", link.name, link.state.name());
        return Err(ApiError::new(ErrorCode::WrongLinkState, text));
    }
    Ok(())
}

/// What group coordinators are asked for an import that the link's coordinator has sent in this epoch.
pub fn offsets(
    image: &MetadataImage,
    me: BrokerId,
    (link, coordinator_epoch): (LinkId, u32),
    import: ImportOffsets,
) -> Result<Questions<groups::Request>, ApiError> {
    expect_closed(image, link)?;
    let mut named = Vec::with_capacity(import.groups.len());
    for group in import.groups {
        expect_length("bytes of a group id", &group.group, groups::limits::ID_BYTES_MAX)?;
        let members = group.members.into_iter().map(|member| Record { key: member.key, value: Some(member.value) });
        let (offsets, members) = (group_offsets(group.offsets)?, members.collect());
        named.push((group.group, GroupState { offsets, members, ..GroupState::default() }));
    }
    let mut shares = share_out(image, me, OFFSETS_TOPIC, &import.partitions, named)?;
    let GroupsOfDeletedTopics { topics, patterns } = import.deleted.unwrap_or_default();
    let mut deleted_topics = BTreeSet::new();
    for DeletedTopic { topic_id: id, groups } in topics {
        let id = topic_id(&id)?;
        if !image.topics.get(id).is_some_and(|topic| is_restorable_in(image, link, topic)) {
            continue;
        }
        deleted_topics.insert(id.0);
        for group in groups {
            expect_length("bytes of a group id", &group, groups::limits::ID_BYTES_MAX)?;
            let at = image.topics.by_name(OFFSETS_TOPIC).map(|topic| partition_of(topic, &group));
            if let Some((share, true)) = at.and_then(|at| shares.get_mut(&at)) {
                share.entry(group).or_default().topics.insert(id.0);
            }
        }
    }
    let asked = (coordinator_epoch, import.asked_at);
    let question = |(at, (groups, is_complete))| {
        let (deleted_topics, reported_groups) = (deleted_topics.clone(), Patterns(patterns.clone()));
        let import = groups::Import { link, asked, groups, is_complete, deleted_topics, reported_groups };
        (at, groups::Request::Link(groups::LinkRequest::Import(import)))
    };
    Ok(shares.into_iter().map(question).collect())
}

/// Fails unless the image shows that this restore is under way.
pub fn expect_restore(image: &MetadataImage, request: &RestoreOffsets) -> Result<(), ApiError> {
    let id = restore_id(&request.restore_id)?;
    if image.backup.running_restore().is_some_and(|restore| restore.id == id) {
        return Ok(());
    }
    Err(ApiError::new(ErrorCode::WrongBackupState, format!("restore {id} is not under way")))
}

/// What group coordinators are asked for offsets in the topics of the running restore. The groups keep all their other offsets.
pub fn restored(
    image: &MetadataImage,
    me: BrokerId,
    request: RestoreOffsets,
) -> Result<Questions<groups::Request>, ApiError> {
    expect_restore(image, &request)?;
    let (mut named, mut may_have_been_open) = (BTreeMap::<String, GroupOffsets>::new(), false);
    for group in request.groups {
        expect_length("bytes of a group id", &group.group, groups::limits::ID_BYTES_MAX)?;
        let offsets = group_offsets(group.offsets)?;
        for (topic, partition) in offsets.keys() {
            let at = TopicPartition { topic: TopicId(*topic), partition: partition.unsigned_abs() };
            let Some(state) = image.topics.partition(at).filter(|_| image.backup.is_restoring(at.topic)) else {
                return Err(ApiError::bad(ErrorCode::InvalidRequest, "partition", at, "one that is being restored"));
            };
            expect_no_late_import(image, &group.group, at.topic)?;
            may_have_been_open |= is_across_recovery(image.links.foreign_log(at).restored_below, state.leader_epoch);
        }
        named.entry(group.group).or_default().extend(offsets);
    }
    let question =
        |(at, (groups, _))| (at, groups::Request::Link(groups::LinkRequest::Restore { groups, may_have_been_open }));
    Ok(share_out(image, me, OFFSETS_TOPIC, &[], named.into_iter().collect())?.into_iter().map(question).collect())
}

/// Fails if the topic will join the group's link, and a failover has yet to import the group. That would delete the restored offsets.
fn expect_no_late_import(image: &MetadataImage, group: &str, topic: TopicId) -> Result<(), ApiError> {
    let awaiting = image.links.of_group(group).filter(|_| image.links.awaits_group(group));
    match awaiting.zip(image.topics.get(topic)) {
        Some((link, topic)) if link.terms.selects_topic(&topic.name) => {
            let text = format!("group {group} has yet to get its offsets from the failover of link {}", link.name);
            Err(ApiError::new(ErrorCode::CoordinatorLoading, text))
        }
        _ => Ok(()),
    }
}

/// What transaction coordinators are asked for an import.
pub fn transactions(
    image: &MetadataImage,
    me: BrokerId,
    link: LinkId,
    import: ImportTransactions,
) -> Result<Questions<transactions::Request>, ApiError> {
    expect_closed(image, link)?;
    let mut named: Vec<(String, Bytes)> = Vec::with_capacity(import.ids.len());
    for state in import.ids {
        expect_length("bytes of a transactional id", &state.id, transactions::limits::ID_BYTES_MAX)?;
        if !transactions::is_importable(&state.id, &state.record_value) {
            let limit = "an id whose record can be read, and has no open transaction";
            return Err(ApiError::bad(ErrorCode::InvalidRequest, "transactional id", state.id, limit));
        }
        named.push((state.id, state.record_value));
    }
    let question = |(at, (ids, is_complete))| {
        let import = transactions::Import { link, ids, is_complete };
        (at, transactions::Request::Link(transactions::LinkRequest::Import(import)))
    };
    Ok(share_out(image, me, TRANSACTIONS_TOPIC, &import.partitions, named)?.into_iter().map(question).collect())
}

/// What has come of a question from [`offsets`] or [`restored`].
pub fn offsets_answered(at: TopicPartition, answer: Answer) -> Result<(), ApiError> {
    groups_outcome(at, answer).map(drop)
}

/// What has come of a question from [`transactions()`].
pub fn transactions_answered(at: TopicPartition, answer: Answer<transactions::Coordinator>) -> Result<(), ApiError> {
    transactions_outcome(at, answer).map(drop)
}

fn expect_length(field: &str, text: &str, limit: usize) -> Result<(), ApiError> {
    if text.len() > limit {
        return Err(ApiError::bad(ErrorCode::InvalidRequest, field, text.len(), limit));
    }
    Ok(())
}

fn group_offsets(offsets: Vec<CommittedOffset>) -> Result<GroupOffsets, ApiError> {
    let read = |CommittedOffset { topic_id: topic, partition, offset, leader_epoch, metadata }| {
        expect_length("bytes of an offset's metadata", &metadata, STRING_BYTES_MAX)?;
        let too_high = |_| ApiError::bad(ErrorCode::InvalidRequest, "partition", partition, i32::MAX);
        let at = (topic_id(&topic)?.0, i32::try_from(partition).map_err(too_high)?);
        Ok::<_, ApiError>((at, Committed { offset, leader_epoch, metadata }))
    };
    offsets.into_iter().map(read).collect()
}

/// Sorts what is named into the partitions of an internal topic. Fails unless this broker leads those, and the `complete` ones.
fn share_out<T>(
    image: &MetadataImage,
    me: BrokerId,
    topic: &str,
    complete: &[u32],
    named: Vec<(String, T)>,
) -> Result<Shares<T>, ApiError> {
    let mut shares = Shares::new();
    if complete.is_empty() && named.is_empty() {
        return Ok(shares);
    }
    let missing = || ApiError::new(ErrorCode::NotCoordinator, format!("{topic} does not exist yet"));
    let known = image.topics.by_name(topic).ok_or_else(missing)?;
    for partition in complete {
        shares.insert(TopicPartition { topic: known.id, partition: *partition }, (BTreeMap::new(), true));
    }
    for (name, value) in named {
        shares.entry(partition_of(known, &name)).or_default().0.insert(name, value);
    }
    if let Some(at) = shares.keys().find(|at| leads(image, me, **at).is_none()) {
        let text = format!("broker {me} does not lead partition {} of {topic}", at.partition);
        return Err(ApiError::new(ErrorCode::NotCoordinator, text));
    }
    Ok(shares)
}
