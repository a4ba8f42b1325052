//! The durability rule of a partition, spelled out once more, because it is what the product must not get wrong.
//!
//! Never: calls the product's rule. It reads only the configs, the partition's stored protection and the brokers' localities.

use protocol::ids::{BrokerId, TopicId, TopicPartition};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::ConfigResource;
use protocol::metadata::survival::Goal;
use std::collections::BTreeSet;

/// What an ISR needs before a write with acks=all is acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Rule {
    pub(crate) replicas: usize,
    pub(crate) racks: usize,
    pub(crate) dcs: usize,
}

impl Rule {
    /// The rule while no data centre is lost.
    pub(crate) fn full(image: &MetadataImage, at: TopicPartition) -> Self {
        let (config, partition) = (image.topic_config(at.topic), image.topics.partition(at));
        let own = partition.and_then(|partition| partition.own_factor);
        let factor = image.topics.get(at.topic).map_or(1, |topic| own.unwrap_or(topic.replication_factor));
        let (replicas, dcs) = (usize::from(config.min_insync_replicas.min(factor)), usize::from(config.min_insync_dcs));
        match partition.map(|partition| partition.protection.spread).filter(|_| replicas >= 2) {
            Some(Goal::DataCentre) => Self { replicas, racks: 2, dcs: dcs.max(2) },
            Some(Goal::Rack) => Self { replicas, racks: 2, dcs },
            Some(Goal::Broker) | None => Self { replicas, racks: 1, dcs },
        }
    }

    /// The rule that is in force.
    pub(crate) fn of(image: &MetadataImage, at: TopicPartition) -> Self {
        let full = Self::full(image, at);
        match image.topics.partition(at).and_then(|partition| partition.protection.degraded) {
            Some(most) => Self {
                replicas: full.replicas.min(most.min_replicas.into()),
                racks: 1,
                dcs: full.dcs.min(most.min_dcs.into()),
            },
            None => full,
        }
    }

    pub(crate) fn is_met_by(self, image: &MetadataImage, members: &[BrokerId]) -> bool {
        let racks: BTreeSet<_> = members.iter().filter_map(|id| image.brokers.get(*id)).map(|b| &b.locality).collect();
        let dcs: BTreeSet<_> = racks.iter().map(|rack| (&rack.region, &rack.dc)).collect();
        members.len() >= self.replicas && racks.len() >= self.racks && dcs.len() >= self.dcs
    }
}

/// Whether these members satisfy the rule that is in force.
pub(super) fn satisfied(image: &MetadataImage, at: TopicPartition, isr: &[BrokerId]) -> bool {
    Rule::of(image, at).is_met_by(image, isr)
}

/// The value that an operator has set for a topic, or else for the cluster.
pub(crate) fn setting<'a>(image: &'a MetadataImage, topic: TopicId, key: &str) -> Option<&'a str> {
    image.configs.get(ConfigResource::Topic(topic), key).or_else(|| image.configs.get(ConfigResource::Cluster, key))
}

/// Whether the operator's settings let a topic go on under a weaker rule while a data centre is lost.
pub(crate) fn may_degrade(image: &MetadataImage, topic: TopicId) -> bool {
    match setting(image, topic, "dc.loss.policy") {
        Some("degrade") => true,
        Some("block") => false,
        _ => setting(image, topic, "min.insync.dcs").is_none(),
    }
}
