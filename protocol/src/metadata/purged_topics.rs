//! The latest purged topics. A broker that was away gets a snapshot instead of the facts, and has to tell such a topic from one that is
//! merely unknown.
//!
//! An entry stays in the list if a link creates its id again. It never stands for that later topic, which gets an entry of its own.

use super::features::Feature;
use super::image::MetadataImage;
use super::legality::{Verdict, ensure};
use super::recovery::epoch_floor;
use super::topics::Partition;
use crate::ids::{TopicId, TopicPartition};
use crate::limits::PURGED_TOPICS_MAX;
use std::sync::Arc;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct PurgedTopic {
    pub topic: TopicId,
    pub created_ms: u64,
    /// The most that any of its partitions [had](MetadataImage::elections_of).
    pub elections: u32,
}

impl MetadataImage {
    /// Whether this topic is known to be gone by a purge. Only the last [`PURGED_TOPICS_MAX`] since [`Feature::PurgedTopics`] are.
    pub fn is_purged(&self, topic: TopicId) -> bool {
        self.topics.get(topic).is_none() && self.purges_of(topic).next_back().is_some()
    }

    /// Whether this id was purged, but the topic that was created with it at this time is unknown. The controllers may have lost it.
    pub fn has_purged_only_others(&self, topic: TopicId, created_ms: u64) -> bool {
        let is_present = self.topics.get(topic).is_some_and(|present| present.created_ms == created_ms);
        let is_remembered = || self.purges_of(topic).any(|purged| purged.created_ms == created_ms);
        !is_present && !is_remembered() && self.purges_of(topic).next().is_some()
    }

    /// Whether this image has neither the partition nor a purge of its topic.
    pub fn has_no_trace_of(&self, at: TopicPartition) -> bool {
        self.topics.partition(at).is_none() && self.purges_of(at.topic).next().is_none()
    }

    /// How far the leader epoch of the first topic with this id has got above the [`epoch_floor`], which no recovery lessens. 0 if that
    /// is not known.
    pub fn elections_of(&self, at: TopicPartition) -> u32 {
        let purged = self.purges_of(at.topic).next().map(|purged| purged.elections);
        purged.or_else(|| self.topics.partition(at).map(|state| self.above_floor(state))).unwrap_or(0)
    }

    fn above_floor(&self, state: &Partition) -> u32 {
        state.leader_epoch.0.saturating_sub(epoch_floor(self.cluster.incarnation).0)
    }

    fn purges_of(&self, topic: TopicId) -> impl DoubleEndedIterator<Item = &PurgedTopic> {
        self.topics.purged.iter().filter(move |purged| purged.topic == topic)
    }

    /// Call this while the topic is still there.
    pub(super) fn remember_purge(&mut self, topic: TopicId) {
        let Some(entry) = self.topics.get(topic).filter(|_| self.cluster.allows(Feature::PurgedTopics)) else { return };
        let elections = entry.partitions.iter().map(|state| self.above_floor(state)).max().unwrap_or(0);
        let created_ms = entry.created_ms;
        let purged = Arc::make_mut(&mut self.topics.purged);
        if purged.len() == PURGED_TOPICS_MAX {
            purged.pop_front();
        }
        purged.push_back(PurgedTopic { topic, created_ms, elections });
    }

    pub(super) fn restore_purge(&mut self, purged: PurgedTopic) -> Verdict {
        let has_room = self.topics.purged.len() < PURGED_TOPICS_MAX;
        ensure(has_room, || format!("more than {PURGED_TOPICS_MAX} purged topics"))?;
        Arc::make_mut(&mut self.topics.purged).push_back(purged);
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
    fn a_purge_does_not_stand_for_a_later_topic_with_that_id() {
        let mut image = at_version(Feature::PurgedTopics.since());
        let others = |image: &MetadataImage| [0, 5].map(|created_ms| image.has_purged_only_others(id(1), created_ms));
        assert_eq!(others(&image), [false, false]);
        create_and_purge(&mut image, id(1));
        assert_eq!(others(&image), [false, true]);
        let again = TopicCreated { topic: id(1), name: "t".to_owned(), replication_factor: 1, created_ms: 5 };
        image.fold(&Fact::TopicCreated(again));
        assert_eq!(others(&image), [false, false]);
    }

    #[test]
    fn nothing_is_remembered_while_older_nodes_may_read_the_snapshot() {
        let mut image = at_version(Feature::PurgedTopics.since() - 1);
        assert_eq!(create_and_purge(&mut image, id(1)), [false; 3]);
    }

    #[test]
    fn a_snapshot_has_the_latest_purges_in_their_order() {
        let mut image = at_version(Feature::PurgedTopics.since());
        let entry = |number| PurgedTopic { topic: id(number), created_ms: 300, elections: 7 };
        (0..PURGED_TOPICS_MAX).try_for_each(|number| image.restore_purge(entry(number))).expect("there is room");
        create_and_purge(&mut image, id(PURGED_TOPICS_MAX));
        let mut read = decode(encode(&image)).expect("it was just written");
        assert_eq!([0, 1, PURGED_TOPICS_MAX].map(|number| read.is_purged(id(number))), [false, true, true]);
        assert!(read == image);
        assert!(read.restore_purge(entry(0)).is_err());
    }
}
