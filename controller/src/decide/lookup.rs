//! Finds the topic, partition or broker that a command names, or refuses the command.

use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerEpoch, BrokerId, TopicPartition};
use protocol::metadata::brokers::Broker;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::names::{AUDIT_TOPIC, INTERNAL_TOPICS, LINKS_TOPIC};
use protocol::metadata::topics::{Partition, Topic};

/// A live topic by name.
pub(crate) fn topic<'i>(image: &'i MetadataImage, name: &str) -> Result<&'i Topic, ApiError> {
    let unknown = || ApiError::bad(ErrorCode::UnknownTopic, "topic", name, "the name of a live topic");
    image.topics.by_name(name).ok_or_else(unknown)
}

/// The live topics that belong to the cluster itself.
pub(super) fn own_topics(image: &MetadataImage) -> impl Iterator<Item = &Topic> {
    let names = INTERNAL_TOPICS.into_iter().chain([AUDIT_TOPIC, LINKS_TOPIC]);
    names.filter_map(|name| image.topics.by_name(name)).filter(|topic| topic.is_written_by_brokers())
}

/// A partition of this topic.
pub(super) fn partition(topic: &Topic, number: u32) -> Result<&Partition, ApiError> {
    topic.partition(number).ok_or_else(|| {
        let limit = format!("0 to {}", topic.partitions.len().saturating_sub(1));
        ApiError::bad(ErrorCode::UnknownPartition, "partition", number, limit)
    })
}

/// A partition with its topic, if the topic is live.
pub(super) fn live(image: &MetadataImage, at: TopicPartition) -> Option<(&Topic, &Partition)> {
    let topic = image.topics.get(at.topic).filter(|t| t.is_live())?;
    topic.partition(at.partition).map(|p| (topic, p))
}

/// Like [`live`], with an error for a partition that does not exist.
pub(super) fn live_partition(image: &MetadataImage, at: TopicPartition) -> Result<(&Topic, &Partition), ApiError> {
    let unknown = || ApiError::bad(ErrorCode::UnknownPartition, "partition", at, "a partition of a live topic");
    live(image, at).ok_or_else(unknown)
}

/// A registered broker.
pub(super) fn broker(image: &MetadataImage, id: BrokerId) -> Result<&Broker, ApiError> {
    let unknown = || ApiError::bad(ErrorCode::UnknownBroker, "broker_id", id, "a registered broker");
    image.brokers.get(id).ok_or_else(unknown)
}

/// A broker under exactly this registration.
pub(super) fn registration(image: &MetadataImage, id: BrokerId, epoch: BrokerEpoch) -> Result<&Broker, ApiError> {
    let known = broker(image, id)?;
    if known.epoch == epoch { Ok(known) } else { Err(stale_epoch(known, epoch)) }
}

/// The error that tells a broker process to register again.
pub(super) fn stale_epoch(known: &Broker, epoch: BrokerEpoch) -> ApiError {
    let limit = format!("{}, the registered epoch of broker {}", known.epoch, known.id);
    ApiError::bad(ErrorCode::StaleBrokerEpoch, "broker_epoch", epoch, limit)
}
