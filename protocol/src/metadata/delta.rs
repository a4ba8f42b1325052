//! What was changed, as ids only. Whoever reacts looks the new state up in the image, so a node that received a snapshot does the same as
//! one that received batches.

use super::record::ConfigResource;
use crate::ids::{BrokerId, TopicId, TopicPartition};
use std::collections::BTreeSet;

/// The ids of what was changed. The merged deltas of several batches may name more than [`Delta::between`] does for their images, namely
/// things that were changed and then changed back.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Delta {
    /// State of the cluster as a whole.
    pub cluster: bool,
    /// Users, ACLs or quotas.
    pub access: bool,
    /// Configs of consumer groups.
    pub group_configs: bool,
    /// Links, their topics, or what they have done to partitions.
    pub links: bool,
    /// The backup, its archivist, or a restore.
    pub backup: bool,
    /// Brokers.
    pub brokers: BTreeSet<BrokerId>,
    /// Topics, apart from their partitions and configs.
    pub topics: BTreeSet<TopicId>,
    /// Partitions. If a topic or its link was changed, all of its partitions. If the backup starts, stops, or changes whether it holds
    /// back, those of all topics that are not internal.
    pub partitions: BTreeSet<TopicPartition>,
    /// Whose configs were changed.
    pub configs: BTreeSet<ConfigResource>,
}

impl Delta {
    /// Whether nothing was changed.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Adds what another delta names.
    pub fn merge(&mut self, other: Self) {
        self.cluster |= other.cluster;
        self.access |= other.access;
        self.group_configs |= other.group_configs;
        self.links |= other.links;
        self.backup |= other.backup;
        self.configs.extend(other.configs);
        self.brokers.extend(other.brokers);
        self.topics.extend(other.topics);
        self.partitions.extend(other.partitions);
    }
}
