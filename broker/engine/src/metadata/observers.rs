//! Which observers keep up with the partitions that this broker leads. The image cannot tell, because observers are in
//! no ISR. Shards update this during housekeeping, and consumers are sent only to the observers that it lists.

use parking_lot::RwLock;
use protocol::ids::{BrokerId, Millis, TopicPartition};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub struct CurrentObservers(RwLock<BTreeMap<TopicPartition, Vec<(BrokerId, Millis)>>>);

impl CurrentObservers {
    /// Replaces the list of a partition. Each observer comes with the time until which it counts as keeping up.
    pub fn set(&self, at: TopicPartition, observers: Vec<(BrokerId, Millis)>) {
        if observers.is_empty() {
            self.0.write().remove(&at);
        } else {
            self.0.write().insert(at, observers);
        }
    }

    pub fn keeps_up(&self, at: TopicPartition, observer: BrokerId, now: Millis) -> bool {
        self.0.read().get(&at).is_some_and(|listed| listed.iter().any(|(id, until)| *id == observer && now < *until))
    }
}
