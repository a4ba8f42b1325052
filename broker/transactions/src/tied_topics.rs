//! The topics that the commits of one transactional id have [tied together](protocol::ties).
//!
//! Invariant: they are stored with the decision to commit, so every later coordinator knows them for as long as it knows the id.

use crate::limits::TIED_TOPICS_MAX;
use crate::partitions::Partitions;
use protocol::ids::TopicId;
use protocol::metadata::topics::TopicsImage;

/// Sorted. An id of zeros stands for all topics.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct TiedTopics(pub(crate) Vec<TopicId>);

impl TiedTopics {
    pub(crate) fn add_commit(&mut self, partitions: &Partitions, topics: &TopicsImage) {
        let ids = partitions.ids().zip(partitions.names(topics));
        let ids: Vec<_> = ids.filter_map(|(id, name)| id.or_else(|| Some(topics.by_name(name)?.id))).collect();
        if ids.len() < 2 || self.is_everything() || ids.iter().all(|id| self.0.binary_search(id).is_ok()) {
            return;
        }
        if self.0.len() + ids.len() > TIED_TOPICS_MAX {
            self.0.retain(|id| topics.get(*id).is_some());
        }
        self.0.extend(ids);
        self.0.sort_unstable();
        self.0.dedup();
        if self.0.len() > TIED_TOPICS_MAX {
            self.0 = vec![TopicId::default()];
        }
    }

    pub(crate) fn is_everything(&self) -> bool {
        self.0.first() == Some(&TopicId::default())
    }

    pub(crate) fn bytes(&self) -> usize {
        size_of_val(self.0.as_slice())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn commit(tied: &mut TiedTopics, numbers: impl IntoIterator<Item = usize>) {
        let mut partitions = Partitions::default();
        for number in numbers {
            partitions.add(&number.to_string(), Some(TopicId(uuid::Uuid::from_u128(number as u128))), &[0, 1]);
        }
        tied.add_commit(&partitions, &TopicsImage::default());
    }

    #[test]
    fn only_purged_topics_are_forgotten_when_there_are_too_many() {
        let mut tied = TiedTopics::default();
        commit(&mut tied, [1]);
        assert!(tied.0.is_empty(), "one topic is tied to nothing");
        commit(&mut tied, 1..=TIED_TOPICS_MAX);
        assert_eq!(tied.0.len(), TIED_TOPICS_MAX);
        commit(&mut tied, [1, TIED_TOPICS_MAX + 1]);
        assert_eq!(tied.0.len(), 2, "the others are purged");
        commit(&mut tied, 1..=TIED_TOPICS_MAX + 1);
        commit(&mut tied, [1, 2]);
        assert!(tied.is_everything());
    }
}
