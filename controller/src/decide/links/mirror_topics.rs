//! Creates, extends and deletes the topics of a mirror.
//!
//! A mirror topic has the id that it has at the source. It is linked, and its leader epochs are raised, in the batch that creates it, so
//! no producer can ever write to it. A live topic outside the link is never adopted, whatever its name or id.

use crate::decide::Deciding;
use crate::decide::command::Execute;
use crate::decide::limits::{PURGES_MAX, TOPIC_PARTITIONS_MAX};
use crate::decide::resources::{configs, deleted, topics, upgrade};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{LeaderEpoch, TopicId, TopicPartition};
use protocol::limits::{LINK_EPOCH_GAP, LINKED_EPOCH_MAX};
use protocol::metadata::configs::copied::is_copied;
use protocol::metadata::configs::synonyms::resolve;
use protocol::metadata::draft::Draft;
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, LinkState};
use protocol::metadata::names;
use protocol::metadata::record::{ConfigResource, EpochsRaised, Fact, RaisedEpoch, TopicLinked, TopicPurged};
use protocol::rpc::convert;
use protocol::rpc::pb::admin::v1 as wire;
use std::collections::BTreeSet;

pub(super) fn mirror(on: &mut Deciding<'_>, link: &Link, request: &wire::MirrorTopic) -> Result<(), ApiError> {
    let (id, name) = (convert::topic_id(&request.topic_id)?, &request.name);
    let total = check_fields(link, id, request)?;
    let image = on.draft.state().clone();
    check_nothing_is_adopted(&image, link, id, name)?;
    match image.topics.get(id) {
        None => create(on, id, total, request)?,
        Some(topic) if topic.is_live() && topic.name == *name => {}
        // The source has deleted it, and restored it under another name.
        Some(topic) if topic.is_live() => {
            topics::push_deletion(on, id);
            deleted::restore(on, id, name)?;
        }
        Some(topic) if topic.is_restorable() => deleted::restore(on, id, name)?,
        // Its data were given up. Brokers get a batch in which the id is unknown, and the next command creates it anew.
        Some(_) => {
            on.draft.push(Fact::TopicPurged(TopicPurged { topic: id }));
            return Ok(());
        }
    }
    if on.draft.state().links.of_topic(id).is_none() {
        on.draft.push(Fact::TopicLinked(TopicLinked { topic: id, link: Some(link.id) }));
    }
    if on.draft.state().topics.get(id).is_some_and(|topic| topic.partitions.len() < request.source_epochs.len()) {
        let growth = wire::CreatePartitionsRequest { topic: name.clone(), total, ..Default::default() };
        topics::grow(on.draft, &growth, on.request)?;
    }
    let resource = ConfigResource::Topic(id);
    let changes = resolve(on.draft.state(), resource, configs::asked(&request.configs, &[])?)?;
    configs::push(on.draft, resource, changes);
    raise_epochs(on.draft, id, &request.source_epochs)?;
    mirror_restore(on.draft, id, &request.restored_below, &request.source_epochs);
    if let Some(fact) = on.draft.state().rename_to_mirror(id, &request.renamed_below, &request.source_epochs) {
        on.draft.push(Fact::RestoreMirrored(fact));
    }
    Ok(())
}

fn mirror_restore(draft: &mut Draft<MetadataImage>, topic: TopicId, restored_below: &[u32], source_epochs: &[u32]) {
    if let Some(fact) = draft.state().restore_to_mirror(topic, restored_below, source_epochs) {
        draft.push(Fact::RestoreMirrored(fact));
    }
}

/// Gives an owner a topic that only the former owner had. It is empty, and its epochs are above those that clients know from there.
pub(super) fn recreate(on: &mut Deciding<'_>, link: &Link, request: &wire::MirrorTopic) -> Result<(), ApiError> {
    upgrade::require(on.draft.state(), Feature::LinkRecovery, "creating the topics of a former owner")?;
    if link.state != LinkState::Owning {
        return Err(super::wrong_state(link, "owning"));
    }
    let id = convert::topic_id(&request.topic_id)?;
    let total = check_fields(link, id, request)?;
    if on.draft.state().topics.get(id).is_some() {
        return Err(ApiError::bad(ErrorCode::LinkClash, "topic_id", id, "an id that no topic of this cluster has"));
    }
    check_nothing_is_adopted(on.draft.state(), link, id, &request.name)?;
    create(on, id, total, request)?;
    raise_epochs(on.draft, id, &request.source_epochs)?;
    on.draft.push(Fact::TopicLinked(TopicLinked { topic: id, link: Some(link.id) }));
    Ok(())
}

/// Gives an owner's topic the partitions that only the former owner had.
pub(super) fn recreate_partitions(
    on: &mut Deciding<'_>,
    link: &Link,
    request: &wire::RecreatePartitions,
) -> Result<(), ApiError> {
    if link.state != LinkState::Owning {
        return Err(super::wrong_state(link, "owning"));
    }
    let (id, total) = (convert::topic_id(&request.topic_id)?, request.total);
    expect_linked(on.draft.state(), link, id)?;
    let smaller = on.draft.state().topics.get(id).filter(|topic| topic.partitions.len() < total as usize);
    let Some(topic) = smaller.map(|topic| topic.name.clone()) else { return Ok(()) };
    topics::grow(on.draft, &wire::CreatePartitionsRequest { topic, total, ..Default::default() }, on.request)
}

/// Raises the epochs again that a recovery has set back.
pub(super) fn restore_epochs(
    draft: &mut Draft<MetadataImage>,
    link: &Link,
    request: &wire::RestoreEpochs,
) -> Result<(), ApiError> {
    if !link.is_unchecked {
        return Err(super::wrong_state(link, "a link that has not been checked since a recovery"));
    }
    let (image, topic) = (draft.state(), convert::topic_id(&request.topic_id)?);
    expect_linked(image, link, topic)?;
    if let Some(epoch) = request.own_from.iter().find(|epoch| **epoch > LINKED_EPOCH_MAX) {
        return Err(ApiError::bad(ErrorCode::InvalidRequest, "own_from", epoch, LINKED_EPOCH_MAX));
    }
    let all = (0..).map(|partition| TopicPartition { topic, partition });
    let existing = all.take_while(|at| image.topics.partition(*at).is_some());
    let lost = existing.zip(&request.own_from).filter(|(at, epoch)| image.links.foreign_log(*at).own_from.0 < **epoch);
    let partitions: Vec<_> =
        lost.map(|(at, epoch)| RaisedEpoch { partition: at.partition, own_from: LeaderEpoch(*epoch) }).collect();
    if !partitions.is_empty() {
        draft.push(Fact::EpochsRaised(EpochsRaised { topic, partitions }));
    }
    mirror_restore(draft, topic, &request.restored_below, &[]);
    super::rewinds::show(draft, topic, &request.shown);
    Ok(())
}

/// Returns the number of partitions.
fn check_fields(link: &Link, id: TopicId, request: &wire::MirrorTopic) -> Result<u32, ApiError> {
    names::check(&request.name)?;
    if !link.terms.selects_topic(&request.name) {
        let limit = format!("a topic that link {} selects", link.name);
        return Err(ApiError::bad(ErrorCode::InvalidName, "name", &request.name, limit));
    }
    if id.0.is_nil() {
        return Err(ApiError::bad(ErrorCode::InvalidRequest, "topic_id", id, "an id that is not all zeros"));
    }
    if let Some(entry) = request.configs.iter().find(|entry| !is_copied(&entry.key)) {
        return Err(ApiError::bad(ErrorCode::InvalidConfig, "config key", &entry.key, "a key that links copy"));
    }
    let count = request.source_epochs.len();
    u32::try_from(count).ok().filter(|total| (1..=TOPIC_PARTITIONS_MAX).contains(total)).ok_or_else(|| {
        let limit = format!("1 to {TOPIC_PARTITIONS_MAX} for one topic");
        ApiError::bad(ErrorCode::InvalidPartitions, "partitions", count, limit)
    })
}

fn check_nothing_is_adopted(image: &MetadataImage, link: &Link, id: TopicId, name: &str) -> Result<(), ApiError> {
    if image.topics.by_name(name).is_some_and(|topic| topic.id != id) {
        return Err(ApiError::bad(
            ErrorCode::LinkClash,
            "name",
            name,
            "a name that no other topic of this cluster has",
        ));
    }
    let is_linked = image.links.of_topic(id).is_some_and(|own| own.id == link.id);
    match image.topics.get(id).filter(|topic| topic.is_live() && !is_linked) {
        Some(local) => {
            let limit = format!("an id that no topic outside link {} has; {} has it", link.name, local.name);
            Err(ApiError::bad(ErrorCode::LinkClash, "topic_id", id, limit))
        }
        None => Ok(()),
    }
}

/// Creates it like a topic whose creator leaves the replication factor open.
fn create(on: &mut Deciding<'_>, id: TopicId, partitions: u32, request: &wire::MirrorTopic) -> Result<(), ApiError> {
    let (name, configs) = (request.name.clone(), request.configs.clone());
    let creation = wire::CreateTopicRequest { name, partitions, configs, ..Default::default() };
    topics::create(on.draft, &Execute { id: id.0, ..on.request.clone() }, &creation)?;
    if !on.draft.state().wanted_observers(id).is_empty() {
        on.sessions.progress.observers.wake();
    }
    Ok(())
}

fn raise_epochs(draft: &mut Draft<MetadataImage>, topic: TopicId, of_source: &[u32]) -> Result<(), ApiError> {
    let mut partitions = Vec::new();
    for (partition, epoch) in (0..).zip(of_source.iter().copied()) {
        let log = draft.state().links.foreign_log(TopicPartition { topic, partition });
        let Some(own_from) = log.raised_for(epoch) else { continue };
        if own_from.0 > LINKED_EPOCH_MAX {
            let most = LINKED_EPOCH_MAX - LINK_EPOCH_GAP;
            let limit = format!("at most {most}, since the mirror's leader epochs have to be higher and below 2^31");
            return Err(ApiError::bad(ErrorCode::InvalidRequest, "source_epochs", epoch, limit));
        }
        partitions.push(RaisedEpoch { partition, own_from });
    }
    if !partitions.is_empty() {
        draft.push(Fact::EpochsRaised(EpochsRaised { topic, partitions }));
    }
    Ok(())
}

/// Deletes a mirror topic like any other, so that it can be restored for `delete.grace.ms`.
pub(super) fn delete(on: &mut Deciding<'_>, link: &Link, request: &wire::DeleteMirror) -> Result<(), ApiError> {
    let id = convert::topic_id(&request.topic_id)?;
    if on.draft.state().topics.get(id).is_some_and(|topic| topic.is_live()) {
        expect_linked(on.draft.state(), link, id)?;
        topics::push_deletion(on, id);
    }
    Ok(())
}

/// Purges deleted topics that the link has kept. The coordinator asks again for those that are left.
pub(super) fn purge(on: &mut Deciding<'_>, link: &Link, request: &wire::PurgeCopies) -> Result<(), ApiError> {
    let released: BTreeSet<TopicId> =
        request.topic_ids.iter().map(|id| convert::topic_id(id)).collect::<Result<_, _>>()?;
    if on.sessions.has_all_changes(on.now.mono) {
        let due = deleted::due(on.draft.state(), on.sessions, on.now, Some(link.id));
        for topic in due.into_iter().filter(|id| released.contains(id)).take(PURGES_MAX) {
            on.draft.push(Fact::TopicPurged(TopicPurged { topic }));
        }
    }
    Ok(())
}

pub(super) fn expect_linked(image: &MetadataImage, link: &Link, topic: TopicId) -> Result<(), ApiError> {
    if image.links.of_topic(topic).is_some_and(|own| own.id == link.id) {
        return Ok(());
    }
    Err(ApiError::bad(ErrorCode::UnknownTopic, "topic_id", topic, format!("a topic of link {}", link.name)))
}

/// Removes or changes configs that the link set while this cluster was the mirror. One that an operator has set since stays.
pub(super) fn inherit(
    draft: &mut Draft<MetadataImage>,
    link: &Link,
    request: &wire::InheritConfigs,
) -> Result<(), ApiError> {
    if !link.state.owns() {
        return Err(ApiError::bad(ErrorCode::WrongLinkState, "state", link.state.name(), "that of an owner"));
    }
    for wire::InheritedConfig { topic_id, key, value, new_value } in &request.configs {
        let id = convert::topic_id(topic_id)?;
        expect_linked(draft.state(), link, id)?;
        let resource = ConfigResource::Topic(id);
        let image = draft.state();
        if is_copied(key) && !image.links.is_chosen(id, key) && image.configs.get(resource, key) == Some(value.as_str())
        {
            let changes = resolve(image, resource, [(key.clone(), new_value.clone())].into())?;
            configs::push(draft, resource, changes);
        }
    }
    Ok(())
}
