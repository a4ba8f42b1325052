//! Which replica should lead a partition, as far as settings decide that: demotion, `leader.locality`, then the order of the replicas.
//!
//! This looks only at the image. Whether the replica is in sync and its broker is well is for `electorate` to judge.

use protocol::ids::{BrokerId, TopicId};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::topics::{Partition, Topic};

/// The replica that should lead when all brokers are well. Replicas that a move is removing do not count.
pub(crate) fn preferred_leader(image: &MetadataImage, topic: &Topic, partition: &Partition) -> Option<BrokerId> {
    best_leader(image, topic.id, partition.replicas.iter().copied().filter(|b| !partition.removing.contains(b)))
}

/// The candidate that the settings prefer. Among equals, the first one.
pub(crate) fn best_leader(
    image: &MetadataImage,
    topic: TopicId,
    candidates: impl Iterator<Item = BrokerId>,
) -> Option<BrokerId> {
    let areas = image.leader_areas(topic);
    candidates.min_by_key(|broker| (image.is_demoted(*broker), area_rank(image, &areas, *broker)))
}

/// The position of the first of these areas that the broker is in. A broker in none of them comes last.
pub(crate) fn area_rank(image: &MetadataImage, areas: &[&str], broker: BrokerId) -> usize {
    let is_in = |area: &&str| image.brokers.get(broker).is_some_and(|b| b.locality.is_within(area));
    areas.iter().position(is_in).unwrap_or(areas.len())
}
