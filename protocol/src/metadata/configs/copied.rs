//! Which configs of a topic a link copies from the owner. Placement and durability depend on a cluster's own brokers, and stay local.

use super::synonyms::{FLUSH_INTERVAL, FLUSH_MESSAGES, FLUSH_MS, FLUSH_POLICY, UNCLEAN_ELECTION, UNCLEAN_POLICY};
use super::throttles::{FOLLOWER_REPLICAS, LEADER_REPLICAS};
use super::{
    BACKUP_ENABLE, DC_LOSS_POLICY, Definition, INTERNAL_SEGMENT_BYTES, LEADER_LOCALITY, OBSERVERS, SCHEMA, SURVIVE,
};

const LOCAL: [&str; 17] = [
    super::deferred::OF_TOPIC,
    BACKUP_ENABLE,
    "min.insync.replicas",
    "min.insync.dcs",
    SURVIVE,
    DC_LOSS_POLICY,
    LEADER_LOCALITY,
    OBSERVERS,
    FLUSH_POLICY,
    FLUSH_INTERVAL,
    FLUSH_MESSAGES,
    FLUSH_MS,
    UNCLEAN_POLICY,
    UNCLEAN_ELECTION,
    LEADER_REPLICAS,
    FOLLOWER_REPLICAS,
    INTERNAL_SEGMENT_BYTES,
];

/// Whether each cluster of a link has its own value for this key.
pub fn is_local(key: &str) -> bool {
    LOCAL.contains(&key)
}

/// The keys that links copy.
pub fn definitions() -> impl Iterator<Item = &'static Definition> {
    SCHEMA.iter().filter(|definition| definition.topic && !is_local(definition.key))
}

/// Whether links copy this key. False for a key that topics do not have.
pub fn is_copied(key: &str) -> bool {
    super::definition(key).is_some_and(|definition| definition.topic) && !is_local(key)
}
