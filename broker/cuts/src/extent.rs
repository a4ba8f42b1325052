//! The partitions that a cut has to cover, by one image.
//!
//! Each broker works this out from its own image, and sends a hash of it with every answer. If all hashes are the same, the cut covers
//! everything in the newest image that any broker answered from, although the broker that takes it may never have seen that image.

use fnv::FnvHasher;
use protocol::ids::{LinkId, TopicId, TopicPartition};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::names::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use protocol::metadata::topics::Topic;
use std::collections::BTreeMap;
use std::hash::Hasher;

/// The topics of a holder and those of the coordinators, each with its number of partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Extent {
    topics: BTreeMap<TopicId, u32>,
    /// The partitions of `__transaction_state`. It has none until the first producer needs it.
    pub(crate) transaction_partitions: u32,
    /// Likewise for `__consumer_offsets`.
    pub(crate) offset_partitions: u32,
}

fn count(topic: &Topic) -> u32 {
    u32::try_from(topic.partitions.len()).expect("partitions are numbered with 32 bits")
}

impl Extent {
    pub fn of(image: &MetadataImage, holder: LinkId) -> Self {
        Self::with(image, image.links.topics_of(holder).filter_map(|id| image.topics.get(id)))
    }

    pub fn of_backup(image: &MetadataImage) -> Self {
        Self::with(image, image.topics.iter().filter(|topic| topic.is_live() && image.is_backed_up(topic)))
    }

    fn with<'a>(image: &MetadataImage, topics: impl Iterator<Item = &'a Topic>) -> Self {
        Self {
            topics: topics.map(|topic| (topic.id, count(topic))).collect(),
            transaction_partitions: image.topics.by_name(TRANSACTIONS_TOPIC).map_or(0, count),
            offset_partitions: image.topics.by_name(OFFSETS_TOPIC).map_or(0, count),
        }
    }

    /// The holder's topics by id, each with its number of partitions.
    pub fn topics(&self) -> impl Iterator<Item = (TopicId, u32)> {
        self.topics.iter().map(|(id, partitions)| (*id, *partitions))
    }

    /// Whether this is a partition of the holder's topics.
    pub fn contains(&self, at: TopicPartition) -> bool {
        self.topics.get(&at.topic).is_some_and(|partitions| at.partition < *partitions)
    }

    /// What brokers compare. It is FNV-1a, and must be the same in every release.
    pub fn fingerprint(&self) -> u64 {
        let mut hasher = FnvHasher::default();
        hasher.write(&self.transaction_partitions.to_be_bytes());
        hasher.write(&self.offset_partitions.to_be_bytes());
        for (id, count) in self.topics() {
            hasher.write(id.0.as_bytes());
            hasher.write(&count.to_be_bytes());
        }
        hasher.finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fingerprint_is_that_of_earlier_releases() {
        let id = protocol::rpc::convert::topic_id(b"0123456789abcdef").unwrap();
        let extent = Extent { topics: [(id, 3)].into(), transaction_partitions: 1, offset_partitions: 2 };
        assert_eq!(extent.fingerprint(), 0x9934_0030_62c0_d6c1);
    }
}
