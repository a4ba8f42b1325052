//! Ids and counters. Each has a type of its own, so that no leader epoch can be passed as a partition epoch.

use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::fmt;
use uuid::Uuid;

macro_rules! number {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }

        impl From<$inner> for $name {
            fn from(value: $inner) -> Self {
                Self(value)
            }
        }
    };
}

number!(
    /// Number of a broker, from its configuration. From 1; 0 on the wire means no broker.
    BrokerId(u32)
);
number!(
    /// Number of a controller, from its configuration. From 1. With the uuid of its data directory it names a voter.
    ControllerId(u32)
);
number!(
    /// Number of one registration of a broker, unique in the cluster (KIP-903).
    BrokerEpoch(u64)
);
number!(
    /// Counts changes of a partition's leader.
    LeaderEpoch(u32)
);
number!(
    /// Counts changes of a partition's state in the image.
    PartitionEpoch(u32)
);
number!(
    /// Number of a batch of facts, and of the image after it.
    BatchNo(u64)
);
number!(
    /// Position of a record in its partition. The end of a log is the offset of the next record.
    Offset(u64)
);

macro_rules! counters {
    ($($name:ident)*) => {$(
        impl $name {
            /// The number after this one.
            pub fn next(self) -> Self {
                Self(self.0 + 1)
            }
        }
    )*};
}

counters!(LeaderEpoch PartitionEpoch BatchNo);

/// Identity of a topic. A topic that is created again under the same name has another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct TopicId(pub Uuid);

/// The order of the bytes, as for a `Uuid`, but without a call to `memcmp`. Every request looks up several partitions.
impl Ord for TopicId {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.as_u128().cmp(&other.0.as_u128())
    }
}

impl PartialOrd for TopicId {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for TopicId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.as_hyphenated().fmt(f)
    }
}

/// Identity of a cluster link, the same in both of its clusters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct LinkId(pub Uuid);

impl fmt::Display for LinkId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.as_hyphenated().fmt(f)
    }
}

/// Identity of one chain of cuts in a backup's store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct HistoryId(pub Uuid);

impl fmt::Display for HistoryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.as_hyphenated().fmt(f)
    }
}

/// Identity of a restore of topics from a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct RestoreId(pub Uuid);

impl fmt::Display for RestoreId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.as_hyphenated().fmt(f)
    }
}

/// One partition of one topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TopicPartition {
    /// The topic.
    pub topic: TopicId,
    /// Number of the partition, from 0.
    pub partition: u32,
}

impl fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.topic, self.partition)
    }
}

/// Milliseconds, of a monotonic clock or since 1970.
pub type Millis = u64;

/// Tells a client's connections to one broker apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConnectionId {
    /// When the broker accepted it, on its monotonic clock.
    pub accepted_at: Millis,
    /// The client's port.
    pub port: u16,
    /// Whether the client has named its software, and that is known to repeat a refused request on a new connection.
    pub is_known_to_retry: bool,
}

impl ConnectionId {
    /// A connection whose client has not named its software yet.
    pub fn new(accepted_at: Millis, port: u16) -> Self {
        Self { accepted_at, port, is_known_to_retry: false }
    }
}
