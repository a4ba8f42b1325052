//! When each partition of an accumulator needs attention, ordered by time, so that a wake-up costs only what is due.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use protocol::ids::Millis;
use std::collections::BTreeSet;

/// A partition of a topic, the topic by its number in the producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    /// Number of the topic in this producer.
    pub topic: u32,
    /// Partition.
    pub partition: u32,
}

/// When something happens to a partition; `None`: not without other events.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Times {
    /// A batch can be sent.
    pub leave: Option<Millis>,
    /// An open batch could be sent if it did not linger.
    pub hurried: Option<Millis>,
    /// The delivery time of the first waiting batch ends.
    pub expire: Option<Millis>,
}

#[derive(Debug, Default)]
struct Order(BTreeSet<(Millis, Key)>);

impl Order {
    fn replace(&mut self, key: Key, from: Option<Millis>, to: Option<Millis>) {
        if from == to {
            return;
        }
        if let Some(at) = from {
            self.0.remove(&(at, key));
        }
        if let Some(at) = to {
            self.0.insert((at, key));
        }
    }

    fn due(&self, now: Millis) -> impl Iterator<Item = Key> + '_ {
        self.0.iter().take_while(move |(at, _)| *at <= now).map(|(_, key)| *key)
    }

    fn first(&self) -> Option<Millis> {
        self.0.first().map(|(at, _)| *at)
    }
}

/// The times of all partitions.
#[derive(Debug, Default)]
pub struct Schedule {
    leave: Order,
    hurried: Order,
    expire: Order,
}

impl Schedule {
    /// Changes a partition's times from `from` to `to`.
    pub fn replace(&mut self, key: Key, from: Times, to: Times) {
        self.leave.replace(key, from.leave, to.leave);
        self.hurried.replace(key, from.hurried, to.hurried);
        self.expire.replace(key, from.expire, to.expire);
    }

    /// Partitions of which a batch can be sent at `now`; with `hurry` no batch lingers.
    pub fn ready(&self, now: Millis, hurry: bool) -> Vec<Key> {
        let hurried = hurry.then(|| self.hurried.due(now));
        let keys: BTreeSet<Key> = self.leave.due(now).chain(hurried.into_iter().flatten()).collect();
        keys.into_iter().collect()
    }

    /// Partitions with a waiting batch whose delivery time has ended.
    pub fn expired(&self, now: Millis) -> Vec<Key> {
        self.expire.due(now).collect()
    }

    /// The earliest of all times.
    pub fn next(&self, hurry: bool) -> Option<Millis> {
        let hurried = if hurry { self.hurried.first() } else { None };
        [self.leave.first(), hurried, self.expire.first()].into_iter().flatten().min()
    }
}
