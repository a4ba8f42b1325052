//! Finds the deleted topics whose discarding would make room on this shard. It asks what the purge asks, with the image that the purge
//! would have, so that no topic is given up for logs that are then set aside. It never removes anything itself.

use protocol::ids::{Millis, TopicId, TopicPartition};
use protocol::limits::DISCARDABLE_TOPICS_MAX;
use protocol::metadata::draft::Fold;
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::{Fact, TopicDiscarded};
use std::sync::Arc;

use super::{CoreIo, ShardCore};
use crate::limits::DISCARDABLE_CHECK_MS;
use crate::vitals::discardable::DeletedTopic;

impl<Io: CoreIo> ShardCore<Io> {
    /// Part of housekeeping. Before its first plan, a shard knows neither its unconfirmed logs nor a current image.
    pub(super) fn report_discardable(&mut self, now: Millis) {
        if self.local.is_empty() {
            // It answers in advance, because the heartbeats wait for every shard, and an empty one seldom wakes.
            self.io.report_discardable(self.shard.0, Some(Vec::new()));
        } else if !self.planned || !self.io.is_disk_short() {
            self.io.report_discardable(self.shard.0, None);
        } else if now >= self.housekeeping.discardable_at {
            self.housekeeping.discardable_at = now + DISCARDABLE_CHECK_MS;
            let topics = self.find_discardable();
            self.io.report_discardable(self.shard.0, Some(topics));
        }
    }

    /// The oldest ones, in order.
    fn find_discardable(&mut self) -> Vec<DeletedTopic> {
        let restorable = self.image.topics.deleted().filter(|topic| topic.is_restorable());
        let mut topics: Vec<DeletedTopic> = restorable
            .filter(|topic| self.partitions_with_data(topic.id).next().is_some())
            .filter_map(|topic| Some(DeletedTopic { deleted_ms: topic.deleted_ms()?, id: topic.id }))
            .collect();
        topics.sort_unstable();
        // The log of a topic that can be restored is judged by other rules. At versions without that fact, only its mark counts.
        let mut discarded = MetadataImage::clone(&self.image);
        if discarded.cluster.allows(Feature::TopicRestore) {
            for topic in &topics {
                discarded.fold(&Fact::TopicDiscarded(TopicDiscarded { topic: topic.id }));
            }
        }
        let present = std::mem::replace(&mut self.image, Arc::new(discarded));
        let makes_room = |topic: &DeletedTopic| {
            self.io.progressed();
            self.partitions_with_data(topic.id).any(|at| self.purge_deletes_data(at))
        };
        let topics = topics.into_iter().filter(makes_room).take(DISCARDABLE_TOPICS_MAX).collect();
        self.image = present;
        topics
    }

    /// For a partition with data. If its log is empty, they are in a former log, whose copy has not begun.
    fn purge_deletes_data(&self, at: TopicPartition) -> bool {
        if self.log_of(at).is_some_and(|log| log.size_bytes() > 0) {
            return !self.is_kept_by_purge(at);
        }
        match self.is_former_kept_by_purge(at) {
            Ok(is_kept) => !is_kept,
            Err(error) => {
                tracing::warn!(partition = %at, %error, "it is not known whether discarding this partition would make room");
                false
            }
        }
    }

    fn partitions_with_data(&self, topic: TopicId) -> impl Iterator<Item = TopicPartition> {
        let at = |partition| TopicPartition { topic, partition };
        let local = self.local.range(at(0)..=at(u32::MAX)).map(|(at, _)| *at);
        local.filter(move |at| self.log_of(*at).is_some_and(|log| log.size_bytes() > 0 || log.former().is_some()))
    }
}
