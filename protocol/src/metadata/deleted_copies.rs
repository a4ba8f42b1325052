//! Which deleted topics were a link's copies.
//!
//! The owner serves nothing of a topic once it has deleted it, so the copy can lack the last records, and no cut says where they end.
//! The mark outlasts switches and the link, so that such a topic is never restored as if it were whole.

use super::features::Feature;
use super::image::MetadataImage;
use super::legality::{Verdict, ensure};
use crate::ids::TopicId;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct DeletedCopy {
    pub topic: TopicId,
}

impl MetadataImage {
    /// Whether a topic was deleted while another cluster owned it.
    pub fn is_deleted_copy(&self, topic: TopicId) -> bool {
        self.topics.copies.contains(&topic)
    }

    /// For a topic that is about to be deleted.
    pub(super) fn mark_if_copy(&mut self, topic: TopicId) {
        if self.links.of_topic(topic).is_some_and(|link| link.state.copies())
            && self.cluster.allows(Feature::KeptCopies)
        {
            self.topics.copies.insert_mut(topic);
        }
    }

    pub(super) fn restore_copy(&mut self, DeletedCopy { topic }: DeletedCopy) -> Verdict {
        let is_deleted = self.topics.get(topic).is_some_and(|topic| !topic.is_live());
        ensure(is_deleted && !self.is_deleted_copy(topic), || format!("a deleted copy of topic {topic}"))?;
        self.topics.copies.insert_mut(topic);
        Ok(())
    }
}
