//! Parsing and conversions that several admin requests and responses share.

use protocol::error::{ApiError, ErrorCode};
use protocol::ids::BrokerId;
use protocol::metadata::configs::groups::check_group_id;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::RecoveryState;
use protocol::metadata::topics::{Partition, Topic};
use protocol::rpc::convert;
use protocol::rpc::pb::admin::v1 as wire;
use protocol::rpc::pb::common::v1::Error;

/// The resource whose configs a request reads or changes.
pub(crate) enum ConfigTarget<'a> {
    /// Defaults for the whole cluster.
    Cluster,
    Broker(BrokerId),
    Topic(&'a str),
    Group(&'a str),
}

/// Parses the kind and name of the resource in a request about configs.
pub(crate) fn config_target(kind: i32, name: &str) -> Result<ConfigTarget<'_>, ApiError> {
    match wire::ResourceKind::try_from(kind) {
        Ok(wire::ResourceKind::ResourceTopic) => Ok(ConfigTarget::Topic(name)),
        Ok(wire::ResourceKind::ResourceBroker) => match name.parse::<u32>() {
            Ok(id) if id > 0 => Ok(ConfigTarget::Broker(BrokerId(id))),
            _ => Err(ApiError::bad(ErrorCode::InvalidRequest, "name", name, "a broker id, 1 or more")),
        },
        Ok(wire::ResourceKind::ResourceCluster) => Ok(ConfigTarget::Cluster),
        Ok(wire::ResourceKind::ResourceGroup) => check_group_id(name).map(|()| ConfigTarget::Group(name)),
        _ => Err(ApiError::bad(
            ErrorCode::InvalidRequest,
            "kind",
            kind,
            "topic (1), broker (2), cluster (3) or group (4)",
        )),
    }
}

/// Splits the outcome of one item of a request into the error and the text that the response carries for it.
pub(super) fn error_and_text(outcome: Result<String, ApiError>) -> (Option<Error>, String) {
    match outcome {
        Ok(text) => (None, text),
        Err(error) => (Some(error.clone().into()), error.message),
    }
}

/// Converts a count for a response.
pub(crate) fn to_u32(number: usize) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

/// The state of every partition of a topic.
pub(crate) fn partition_states(image: &MetadataImage, topic: &Topic) -> Vec<wire::PartitionState> {
    let numbered = (0u32..).zip(topic.partitions.iter());
    numbered.map(|(number, partition)| partition_state(image, topic, number, partition)).collect()
}

pub(super) fn partition_state(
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

#[cfg(test)]
mod tests;
