//! The partitions of a transaction, by topic.

use crate::limits::{PARTITION_BYTES, TOPIC_BYTES};
use crate::requests::Partition;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Partitions(BTreeMap<String, BTreeSet<i32>>);

impl Partitions {
    pub(crate) fn add(&mut self, topic: &str, index: i32) {
        if let Some(partitions) = self.0.get_mut(topic) {
            partitions.insert(index);
        } else {
            self.0.insert(topic.to_owned(), BTreeSet::from([index]));
        }
    }

    pub(crate) fn remove(&mut self, partition: &Partition) {
        if let Some(partitions) = self.0.get_mut(&partition.topic) {
            partitions.remove(&partition.index);
            if partitions.is_empty() {
                self.0.remove(&partition.topic);
            }
        }
    }

    pub(crate) fn has(&self, topic: &str, index: i32) -> bool {
        self.0.get(topic).is_some_and(|partitions| partitions.contains(&index))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The names of the topics.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// Each topic with its partitions.
    pub(crate) fn topics(&self) -> impl Iterator<Item = (String, Vec<i32>)> {
        self.0.iter().map(|(topic, partitions)| (topic.clone(), partitions.iter().copied().collect()))
    }

    pub(crate) fn list(&self) -> Vec<Partition> {
        let of_topic = |(topic, partitions): (String, Vec<i32>)| {
            partitions.into_iter().map(move |index| Partition { topic: topic.clone(), index })
        };
        self.topics().flat_map(of_topic).collect()
    }

    /// About how many bytes of memory they take. As a record they take fewer.
    pub(crate) fn bytes(&self) -> usize {
        self.0.iter().map(|(topic, partitions)| TOPIC_BYTES + topic.len() + PARTITION_BYTES * partitions.len()).sum()
    }
}
