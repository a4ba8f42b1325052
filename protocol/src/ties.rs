//! Sets of topics that transactions tie together.
//!
//! Two topics are tied if one transaction has committed to both, or if both are tied to a third. A cut can take each set from another
//! moment without tearing a transaction. So a topic that fails holds back only its own set.

use crate::ids::TopicId;
use std::collections::{BTreeMap, BTreeSet};

/// Disjoint sets of topics. A topic that is in none is tied only to itself.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Ties {
    /// Each set under the id of one of its topics.
    sets: BTreeMap<TopicId, Vec<TopicId>>,
    set_of: BTreeMap<TopicId, TopicId>,
}

impl Ties {
    /// Ties these topics together.
    pub fn add(&mut self, topics: impl IntoIterator<Item = TopicId>) {
        let keys: BTreeSet<TopicId> = topics.into_iter().map(|topic| self.key(topic)).collect();
        // The smaller sets move, so no topic moves more than a logarithmic number of times.
        let Some(&largest) = keys.iter().max_by_key(|key| self.sets.get(key).map_or(1, Vec::len)) else { return };
        for key in keys.into_iter().filter(|key| *key != largest) {
            let moved = self.sets.remove(&key).unwrap_or_else(|| vec![key]);
            self.set_of.extend(moved.iter().map(|topic| (*topic, largest)));
            self.sets.entry(largest).or_insert_with(|| vec![largest]).extend(moved);
        }
    }

    /// The sets that have more than one topic.
    pub fn sets(&self) -> impl Iterator<Item = &[TopicId]> {
        self.sets.values().map(Vec::as_slice)
    }

    /// These topics, and all that are tied to them.
    pub fn closure(&self, topics: impl IntoIterator<Item = TopicId>) -> BTreeSet<TopicId> {
        let keys: BTreeSet<TopicId> = topics.into_iter().map(|topic| self.key(topic)).collect();
        keys.iter().filter_map(|key| self.sets.get(key)).flatten().chain(&keys).copied().collect()
    }

    fn key(&self, topic: TopicId) -> TopicId {
        self.set_of.get(&topic).copied().unwrap_or(topic)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topics(numbers: &[u128]) -> BTreeSet<TopicId> {
        numbers.iter().map(|number| TopicId(uuid::Uuid::from_u128(*number))).collect()
    }

    #[test]
    fn a_transaction_joins_the_sets_of_its_topics() {
        let mut ties = Ties::default();
        for transaction in [&[1, 2][..], &[3, 4, 5], &[6, 7], &[8], &[2, 3]] {
            ties.add(topics(transaction));
        }
        assert_eq!(ties.closure(topics(&[1])), topics(&[1, 2, 3, 4, 5]));
        assert_eq!(ties.closure(topics(&[7, 8, 9])), topics(&[6, 7, 8, 9]));
        assert_eq!(ties.sets().count(), 2);
    }
}
