//! An image with only some of the partitions. Trying out a decision on it takes time for these partitions, and not for the whole cluster.

use super::image::MetadataImage;
use super::topics::{Topic, TopicsImage};
use crate::ids::TopicPartition;
use rpds::VectorSync;
use std::collections::BTreeSet;

impl MetadataImage {
    /// This image without any partitions but those named. Each topic's remaining partitions keep their order, and are numbered from 0 again.
    /// So facts that are decided on an excerpt must never be written.
    pub fn excerpt(&self, wanted: &BTreeSet<TopicPartition>) -> Self {
        let mut topics = TopicsImage::default();
        for at in wanted {
            let Some(topic) = self.topics.get(at.topic) else { continue };
            let Some(partition) = topic.partition(at.partition) else { continue };
            if topics.get(at.topic).is_none() {
                topics.restore_topic(Topic { partitions: VectorSync::new_sync(), ..topic.clone() });
            }
            topics.restore_partition(at.topic, partition.clone());
        }
        Self { topics, ..self.clone() }
    }
}
