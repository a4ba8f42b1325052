//! Collects from the shards the deleted topics whose discarding would make room on this broker. It names none before every shard has
//! answered, because a late one may have an older topic, which has to go first.

use parking_lot::Mutex;
use protocol::ids::TopicId;
use protocol::limits::DISCARDABLE_TOPICS_MAX;
use std::collections::{BTreeMap, BTreeSet};

/// Sorts in the order in which the controller discards topics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct DeletedTopic {
    pub deleted_ms: u64,
    pub id: TopicId,
}

/// Shards write it while the disk is short of room, and heartbeats read it.
#[derive(Debug, Default)]
pub struct DiscardableTable(Mutex<BTreeMap<usize, Vec<DeletedTopic>>>);

impl DiscardableTable {
    /// Replaces the answer of a shard. None: it has not looked.
    pub fn set(&self, shard: usize, topics: Option<Vec<DeletedTopic>>) {
        let mut answers = self.0.lock();
        match topics {
            Some(topics) => answers.insert(shard, topics),
            None => answers.remove(&shard),
        };
    }

    /// The oldest topics of a broker with so many shards, as many as a heartbeat takes.
    pub fn oldest(&self, shards: usize) -> Vec<TopicId> {
        let answers = self.0.lock();
        if answers.len() < shards {
            return Vec::new();
        }
        let topics: BTreeSet<_> = answers.values().flatten().collect();
        topics.into_iter().take(DISCARDABLE_TOPICS_MAX).map(|topic| topic.id).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    #[test]
    fn the_oldest_topics_are_named_once_every_shard_has_answered() {
        let topic = |n: usize| DeletedTopic { deleted_ms: n as u64, id: TopicId(Uuid::from_u128(!(n as u128))) };
        let table = DiscardableTable::default();
        table.set(0, Some((1..=DISCARDABLE_TOPICS_MAX).map(topic).collect()));
        assert!(table.oldest(2).is_empty());
        table.set(1, Some(vec![topic(0), topic(1)]));
        assert_eq!(table.oldest(2), Vec::from_iter((0..DISCARDABLE_TOPICS_MAX).map(|n| topic(n).id)));
        table.set(1, None);
        assert!(table.oldest(2).is_empty());
    }
}
