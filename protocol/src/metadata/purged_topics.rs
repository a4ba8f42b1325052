//! The latest purged topics. A broker that was away gets a snapshot instead of the facts, and has to tell such a topic from one that is
//! merely unknown.
//!
//! An id stays in the list if its topic is created again. It then means nothing until the next purge, which adds it once more.

use super::features::Feature;
use super::image::MetadataImage;
use super::legality::{Verdict, ensure};
use crate::ids::TopicId;
use crate::limits::PURGED_TOPICS_MAX;
use std::sync::Arc;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct PurgedTopic {
    pub topic: TopicId,
}

impl MetadataImage {
    /// Whether this topic is known to be gone by a purge. Only the last [`PURGED_TOPICS_MAX`] since [`Feature::PurgedTopics`] are.
    pub fn is_purged(&self, topic: TopicId) -> bool {
        self.topics.get(topic).is_none() && self.topics.purged.iter().rev().any(|purged| *purged == topic)
    }

    pub(super) fn remember_purge(&mut self, topic: TopicId) {
        if !self.cluster.allows(Feature::PurgedTopics) {
            return;
        }
        let purged = Arc::make_mut(&mut self.topics.purged);
        if purged.len() == PURGED_TOPICS_MAX {
            purged.pop_front();
        }
        purged.push_back(topic);
    }

    pub(super) fn restore_purge(&mut self, PurgedTopic { topic }: PurgedTopic) -> Verdict {
        let has_room = self.topics.purged.len() < PURGED_TOPICS_MAX;
        ensure(has_room, || format!("more than {PURGED_TOPICS_MAX} purged topics"))?;
        self.remember_purge(topic);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::draft::Fold;
    use crate::metadata::record::{ClusterFormed, Fact, TopicCreated, TopicDeleted, TopicPurged};
    use crate::metadata::snapshot::{decode, encode};
    use uuid::Uuid;

    fn id(number: usize) -> TopicId {
        TopicId(Uuid::from_u128(number as u128))
    }

    fn at_version(metadata_version: u16) -> MetadataImage {
        let (mut image, cluster_id) = (MetadataImage::default(), Uuid::from_u128(9));
        image.fold(&Fact::ClusterFormed(ClusterFormed { cluster_id, incarnation: 1, metadata_version }));
        image
    }

    /// Returns whether the topic counts as purged after its creation, its deletion and its purge.
    fn create_and_purge(image: &mut MetadataImage, topic: TopicId) -> [bool; 3] {
        let facts = [
            Fact::TopicCreated(TopicCreated { topic, name: "t".to_owned(), replication_factor: 1, created_ms: 0 }),
            Fact::TopicDeleted(TopicDeleted { topic, at_ms: 1 }),
            Fact::TopicPurged(TopicPurged { topic }),
        ];
        facts.map(|fact| {
            image.fold(&fact);
            image.is_purged(topic)
        })
    }

    #[test]
    fn a_topic_that_is_created_again_does_not_count_as_purged() {
        let mut image = at_version(Feature::PurgedTopics.since());
        for _ in 0..2 {
            assert_eq!(create_and_purge(&mut image, id(1)), [false, false, true]);
        }
        assert!(!image.is_purged(id(2)));
    }

    #[test]
    fn nothing_is_remembered_while_older_nodes_may_read_the_snapshot() {
        let mut image = at_version(Feature::PurgedTopics.since() - 1);
        assert_eq!(create_and_purge(&mut image, id(1)), [false; 3]);
    }

    #[test]
    fn a_snapshot_has_the_latest_purges_in_their_order() {
        let mut image = at_version(Feature::PurgedTopics.since());
        (0..=PURGED_TOPICS_MAX).for_each(|number| image.remember_purge(id(number)));
        let mut read = decode(encode(&image)).expect("it was just written");
        assert_eq!([0, 1, PURGED_TOPICS_MAX].map(|number| read.is_purged(id(number))), [false, true, true]);
        assert!(read == image);
        assert!(read.restore_purge(PurgedTopic { topic: id(0) }).is_err());
    }
}
