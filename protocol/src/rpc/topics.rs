//! Describes the topics and partitions of an image in the messages of the admin service.

use super::convert;
use super::pb::admin::v1 as wire;
use crate::ids::Millis;
use crate::metadata::image::MetadataImage;
use crate::metadata::record::{ConfigResource, RecoveryState};
use crate::metadata::survival::{Goal, survived};
use crate::metadata::topics::{Partition, Topic};

/// A topic with its configs. What it survives is given only together with its partitions.
pub fn describe_topic(image: &MetadataImage, topic: &Topic, with_partitions: bool) -> wire::TopicDescription {
    let config = image.topic_config(topic.id);
    let set = image.configs_as_set(ConfigResource::Topic(topic.id));
    let set = set.map(|(key, value)| wire::ConfigEntry { key: key.to_owned(), value: value.to_owned() });
    let name = |goal: Option<Goal>| goal.map(|goal| goal.name().to_owned()).unwrap_or_default();
    let partitions = || topic.partitions.iter().take_while(|_| with_partitions);
    let link = image.links.of_topic(topic.id);
    wire::TopicDescription {
        name: topic.name.clone(),
        topic_id: convert::topic_id_bytes(topic.id),
        partition_count: u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX),
        replication_factor: u32::from(topic.replication_factor),
        partitions: if with_partitions { partition_states(image, topic) } else { Vec::new() },
        configs: set.collect(),
        deleted: !topic.is_live(),
        error: None,
        min_insync_replicas: u32::from(config.min_insync_replicas),
        min_insync_dcs: u32::from(config.min_insync_dcs),
        follows_goal: topic.follows_goal,
        goal: name(with_partitions.then(|| image.goal(ConfigResource::Topic(topic.id))).flatten()),
        survives: name(partitions().map(|partition| survived(image, topic, partition)).min().flatten()),
        spread: name(partitions().map(|partition| partition.protection.spread).min()),
        deleted_ms: topic.deleted_ms().unwrap_or(0),
        restorable_until_ms: restorable_until(image, topic),
        link: link.map(|link| link.name.clone()).unwrap_or_default(),
        is_mirror: link.is_some_and(|link| !link.state.owns()),
    }
}

/// Until when a deleted topic can be restored, ms since 1970. 0: it is live, or its data are gone.
fn restorable_until(image: &MetadataImage, topic: &Topic) -> Millis {
    let grace = image.config_number::<Millis>(ConfigResource::Cluster, "delete.grace.ms").unwrap_or(0);
    topic.deleted_ms().filter(|_| topic.is_restorable()).map_or(0, |at_ms| image.cluster.expiry_of(at_ms, grace))
}

/// The state of every partition of a topic.
pub fn partition_states(image: &MetadataImage, topic: &Topic) -> Vec<wire::PartitionState> {
    let numbered = (0u32..).zip(topic.partitions.iter());
    numbered.map(|(number, partition)| partition_state(image, topic, number, partition)).collect()
}

/// The state of one partition.
pub fn partition_state(
    image: &MetadataImage,
    topic: &Topic,
    number: u32,
    partition: &Partition,
) -> wire::PartitionState {
    wire::PartitionState {
        partition: number,
        replicas: convert::brokers_wire(&partition.replicas),
        isr: convert::brokers_wire(&partition.isr),
        elr: convert::brokers_wire(&partition.elr),
        leader_id: convert::broker_wire(partition.leader),
        leader_epoch: partition.leader_epoch.0,
        partition_epoch: partition.partition_epoch.0,
        adding: convert::brokers_wire(&partition.adding),
        removing: convert::brokers_wire(&partition.removing),
        observers: convert::brokers_wire(&partition.observers),
        promoted: convert::brokers_wire(&partition.promoted),
        degraded_since_ms: partition.protection.degraded.map_or(0, |degraded| degraded.since_ms.max(1)),
        pinned: partition.is_pinned,
        satisfies: image.satisfies(topic, partition, &partition.isr),
        recovery: match partition.recovery {
            RecoveryState::Recovered => "recovered".to_owned(),
            RecoveryState::Recovering => "recovering".to_owned(),
        },
    }
}
