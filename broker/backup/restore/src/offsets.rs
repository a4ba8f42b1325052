//! Selects the offsets that a restore commits, and divides them into requests.

use prost::Message;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerId, TopicId};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::names::{OFFSETS_TOPIC, coordinator_index};
use protocol::rpc::convert::{topic_id, topic_id_bytes};
use protocol::rpc::pb::cuts::v1::{CommittedOffset, GroupOffsets};
use std::collections::BTreeMap;

use crate::limits::OFFSETS_BYTES;

/// A group's offsets in these topics, under the ids that the topics have here. None if it has none.
pub(crate) fn translated(group: &GroupOffsets, ids: &BTreeMap<TopicId, TopicId>) -> Option<GroupOffsets> {
    let translate = |offset: &CommittedOffset| {
        let here = ids.get(&topic_id(&offset.topic_id).ok()?)?;
        Some(CommittedOffset { topic_id: topic_id_bytes(*here), ..offset.clone() })
    };
    let offsets: Vec<_> = group.offsets.iter().filter_map(translate).collect();
    (!offsets.is_empty()).then(|| GroupOffsets { group: group.group.clone(), offsets, ..Default::default() })
}

/// Whether the group belongs to a link that takes no writes here, so that its offsets come from the other cluster.
pub(crate) fn is_mirrored(image: &MetadataImage, group: &str) -> bool {
    image.links.of_group(group).is_some_and(|link| !link.state.takes_writes())
}

/// The broker that coordinates a group. While there is no topic for offsets it is any broker, which then creates that.
pub(crate) fn coordinator(image: &MetadataImage, group: &str) -> Result<BrokerId, ApiError> {
    let broker = match image.topics.by_name(OFFSETS_TOPIC) {
        Some(topic) => topic.partition(coordinator_index(group, topic.partitions.len())).and_then(|one| one.leader),
        None => image.brokers.iter().find(|broker| broker.is_active()).map(|broker| broker.id),
    };
    broker.ok_or_else(|| ApiError::new(ErrorCode::LeaderNotAvailable, format!("group {group} has no coordinator now")))
}

/// Divides groups into lists that each fit a request. A large group is spread over several.
pub(crate) fn split_into_requests(groups: Vec<GroupOffsets>) -> Vec<Vec<GroupOffsets>> {
    let (mut full, mut open, mut bytes) = (Vec::new(), Vec::<GroupOffsets>::new(), 0);
    for GroupOffsets { group, offsets, .. } in groups {
        for offset in offsets {
            if bytes >= OFFSETS_BYTES {
                full.push(std::mem::take(&mut open));
                bytes = 0;
            }
            bytes += offset.encoded_len();
            match open.last_mut().filter(|last| last.group == group) {
                Some(last) => last.offsets.push(offset),
                None => {
                    bytes += group.len();
                    open.push(GroupOffsets { group: group.clone(), offsets: vec![offset], ..Default::default() });
                }
            }
        }
    }
    full.extend((!open.is_empty()).then_some(open));
    full
}
