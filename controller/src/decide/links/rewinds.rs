//! Orders rewinds, and lets partitions wait for one. A partition in which this cluster may have acknowledged a write of its present turn
//! is never rewound.

use super::mirror_topics::expect_linked;
use super::wrong_state;
use crate::decide::lookup;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{LeaderEpoch, TopicId, TopicPartition};
use protocol::limits::{ENDED_EPOCHS_MAX, LINK_EPOCH_GAP, LINKED_EPOCH_MAX};
use protocol::metadata::draft::Draft;
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, LinkState, Rewind, RewindTo};
use protocol::metadata::record::{
    EpochsRaised, EpochsShown, Fact, PartitionChange, PartitionsChanged, PartitionsRewound, PartitionsWaiting,
    RaisedEpoch, RewoundPartition, ShownPartition,
};
use protocol::rpc::convert;
use protocol::rpc::pb::admin::v1 as wire;
use std::collections::{BTreeMap, BTreeSet};

/// Orders all rewinds of the request, or none.
pub(super) fn rewind(
    draft: &mut Draft<MetadataImage>,
    link: &Link,
    request: &wire::RewindPartitions,
) -> Result<(), ApiError> {
    let mut seen = BTreeSet::new();
    let mut by_topic: BTreeMap<TopicId, Vec<RewoundPartition>> = BTreeMap::new();
    let mut raised: BTreeMap<TopicId, Vec<RaisedEpoch>> = BTreeMap::new();
    let mut shown: BTreeMap<TopicId, Vec<wire::ShownEpoch>> = BTreeMap::new();
    for asked in &request.partitions {
        let at = TopicPartition { topic: convert::topic_id(&asked.topic_id)?, partition: asked.partition };
        if !seen.insert(at) {
            return Err(ApiError::bad(ErrorCode::InvalidRequest, "partition", at, "each partition once"));
        }
        if i64::try_from(asked.offset).is_err() {
            return Err(ApiError::bad(
                ErrorCode::InvalidRequest,
                "offset",
                asked.offset,
                format!("at most {}", i64::MAX),
            ));
        }
        let to = if asked.is_empty { RewindTo::Empty(asked.offset) } else { RewindTo::End(asked.offset) };
        let rewind = Rewind { number: asked.number, to };
        expect_linked(draft.state(), link, at.topic)?;
        if draft.state().links.foreign_log(at).rewind != Some(rewind) {
            check(draft.state(), link, at, rewind.number)?;
            by_topic.entry(at.topic).or_default().push(RewoundPartition { partition: at.partition, rewind });
            // Kafka's consumers check their positions only when the epoch that they are shown rises.
            let Some(leader_epoch) = asked.source_epoch.filter(|_| link.state == LinkState::Resyncing) else {
                continue;
            };
            let log = draft.state().links.foreign_log(at);
            let own_from = LeaderEpoch(leader_epoch.saturating_add(LINK_EPOCH_GAP));
            if draft.state().cluster.allows(Feature::DistinctEpochs) && log.raised_for(leader_epoch).is_none() {
                shown.entry(at.topic).or_default().push(wire::ShownEpoch { partition: at.partition, leader_epoch });
            } else if own_from > log.own_from && own_from.0 <= LINKED_EPOCH_MAX {
                raised.entry(at.topic).or_default().push(RaisedEpoch { partition: at.partition, own_from });
            }
        }
    }
    for (topic, partitions) in shown {
        show(draft, topic, &partitions);
    }
    for (topic, partitions) in raised {
        draft.push(Fact::EpochsRaised(EpochsRaised { topic, partitions }));
    }
    for (topic, partitions) in by_topic {
        draft.push(Fact::PartitionsRewound(PartitionsRewound { topic, partitions }));
    }
    Ok(())
}

fn check(image: &MetadataImage, link: &Link, at: TopicPartition, number: u32) -> Result<(), ApiError> {
    let ((topic, partition), log) = (lookup::live_partition(image, at)?, image.links.foreign_log(at));
    let name = format!("{}/{}", topic.name, at.partition);
    if link.state.owns() && !log.is_waiting {
        return Err(wrong_state(link, &format!("a cluster that does not own the link, since {name} is not waiting")));
    }
    if log.rewinds().checked_add(1) != Some(number) {
        let limit = format!("one above {}, the last rewind of {name}", log.rewinds());
        return Err(ApiError::bad(ErrorCode::WrongLinkState, "number", number, limit));
    }
    // A replica that misses two rewinds begins with an empty log. Without a leader, that could be every replica that may be elected.
    if number > 1 && partition.leader.is_none() {
        return Err(ApiError::bad(ErrorCode::LeaderNotAvailable, "partition", name, "a partition that has a leader"));
    }
    let most = LINKED_EPOCH_MAX + LINK_EPOCH_GAP;
    if partition.leader_epoch.0 > most {
        let limit = format!("at most {most} in {name}, since leader epochs have to stay below 2^31");
        return Err(ApiError::bad(ErrorCode::InvalidRequest, "leader_epoch", partition.leader_epoch, limit));
    }
    Ok(())
}

/// Lets a mirror show the leader epochs of what it has copied.
pub(super) fn show_epochs(
    draft: &mut Draft<MetadataImage>,
    link: &Link,
    request: &wire::ShowEpochs,
) -> Result<(), ApiError> {
    let (image, topic) = (draft.state(), convert::topic_id(&request.topic_id)?);
    expect_linked(image, link, topic)?;
    for asked in &request.partitions {
        lookup::live_partition(image, TopicPartition { topic, partition: asked.partition })?;
    }
    show(draft, topic, &request.partitions);
    Ok(())
}

/// Shows those of the epochs that can be shown. A partition that does not exist can show none.
pub(super) fn show(draft: &mut Draft<MetadataImage>, topic: TopicId, asked: &[wire::ShownEpoch]) {
    let (image, mut shown) = (draft.state(), BTreeMap::new());
    for &wire::ShownEpoch { partition, leader_epoch } in asked {
        if image.links.foreign_log(TopicPartition { topic, partition }).can_show(leader_epoch) {
            shown.insert(partition, ShownPartition { partition, epoch: LeaderEpoch(leader_epoch) });
        }
    }
    if !shown.is_empty() && image.cluster.allows(Feature::DistinctEpochs) {
        draft.push(Fact::EpochsShown(EpochsShown { topic, partitions: shown.into_values().collect() }));
    }
}

/// Gives a mirror a new leader epoch to show. A partition gets there at once or not at all, and the mirror asks again for the rest.
pub(super) fn end_epochs(
    draft: &mut Draft<MetadataImage>,
    link: &Link,
    request: &wire::EndEpochs,
) -> Result<(), ApiError> {
    let (image, topic) = (draft.state(), convert::topic_id(&request.topic_id)?);
    expect_linked(image, link, topic)?;
    if link.state != LinkState::Owning {
        return Err(wrong_state(link, "owning"));
    }
    let (mut partitions, mut room) = (BTreeMap::new(), ENDED_EPOCHS_MAX);
    for asked in &request.partitions {
        let (_, state) = lookup::live_partition(image, TopicPartition { topic, partition: asked.partition })?;
        let steps = asked.leader_epoch.saturating_add(1).saturating_sub(state.leader_epoch.0);
        if (1..=room).contains(&steps) && state.leader.is_some_and(|id| image.brokers.is_active(id)) {
            partitions.insert(asked.partition, steps);
            room -= steps;
        }
    }
    while !partitions.is_empty() {
        let bump = |partition| PartitionChange { partition, bump_leader_epoch: true, ..PartitionChange::default() };
        let changes = partitions.keys().copied().map(bump).collect();
        partitions.retain(|_, steps| {
            *steps -= 1;
            *steps > 0
        });
        draft.push(Fact::PartitionsChanged(PartitionsChanged { topic, changes }));
    }
    Ok(())
}

pub(super) fn set_waiting(
    draft: &mut Draft<MetadataImage>,
    link: &Link,
    request: &wire::AwaitPartitions,
) -> Result<(), ApiError> {
    let (image, topic, is_waiting) = (draft.state(), convert::topic_id(&request.topic_id)?, request.is_waiting);
    expect_linked(image, link, topic)?;
    let mut partitions = BTreeSet::new();
    for at in request.partitions.iter().map(|partition| TopicPartition { topic, partition: *partition }) {
        lookup::live_partition(image, at)?;
        if image.links.foreign_log(at).is_waiting != is_waiting {
            partitions.insert(at.partition);
        }
    }
    if partitions.is_empty() {
        return Ok(());
    }
    if is_waiting && link.state.owns() && !link.is_unchecked {
        return Err(wrong_state(link, "a cluster that does not own the link yet, for partitions to begin waiting"));
    }
    let partitions = partitions.into_iter().collect();
    draft.push(Fact::PartitionsWaiting(PartitionsWaiting { topic, partitions, is_waiting }));
    Ok(())
}
