//! Describes the cluster's brokers, this broker's data directory, and the quorum of controllers.

use ::kafka::error::KafkaError;
use ::kafka::messages::{
    DescribableLogDirTopic, DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse,
    DescribeLogDirsPartition, DescribeLogDirsRequest, DescribeLogDirsResponse, DescribeLogDirsResult,
    DescribeLogDirsTopic, DescribeQuorumRequest, DescribeQuorumRequestTopicData, DescribeQuorumResponse,
    DescribeQuorumResponsePartitionData, DescribeQuorumResponseReplicaState, DescribeQuorumResponseTopicData, Listener,
    Node,
};
use protocol::error::ApiError;
use protocol::ids::{BrokerId, TopicPartition};
use protocol::metadata::brokers::Broker;
use protocol::metadata::image::MetadataImage;
use protocol::rpc::convert::uuid;
use protocol::rpc::pb::admin::v1 as admin;
use std::collections::{BTreeMap, BTreeSet};

use super::metadata::{cluster_id, cluster_operations, controller, node_id};
use super::topics::outcome;
use crate::service::{Asked, Service};
use broker_engine::mailbox::message::DescribedReplica;
use broker_requests::Caller;
use broker_requests::admin::each;
use broker_requests::offsets::describe_replica;

/// Which nodes a client asks for, as messages number them.
const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;

/// The topic under which clients ask for the quorum. It has one partition.
const METADATA_TOPIC: &str = "__cluster_metadata";

pub(crate) async fn describe_cluster(
    service: &Service,
    asked: &Asked,
    request: DescribeClusterRequest,
) -> DescribeClusterResponse {
    let failed = |error_code: i16, error_message: Option<String>| DescribeClusterResponse {
        error_code,
        error_message,
        endpoint_type: BROKERS,
        ..Default::default()
    };
    let error = match request.endpoint_type {
        BROKERS => None,
        CONTROLLERS => Some(KafkaError::MismatchedEndpointType),
        _ => Some(KafkaError::UnsupportedEndpointType),
    };
    if let Some(error) = error {
        return failed(error.code(), Some("this is the address of a broker: ask for brokers".to_owned()));
    }
    let image = match service.context.image(&asked.caller) {
        Ok(image) => image,
        Err(error) => {
            let (error_code, error_message) = outcome::<()>(&Err(error));
            return failed(error_code, error_message);
        }
    };
    let broker = |broker: &Broker| {
        let at = asked.caller.endpoint(broker)?;
        Some(DescribeClusterBroker {
            broker_id: node_id(broker.id),
            host: at.host.clone(),
            port: at.port.into(),
            rack: Some(broker.locality.to_string()),
            is_fenced: broker.is_fenced(),
        })
    };
    let wanted = image.brokers.iter().filter(|broker| request.include_fenced_brokers || !broker.is_fenced());
    let operations = request.include_cluster_authorized_operations;
    DescribeClusterResponse {
        cluster_id: cluster_id(service.cluster_id, &image),
        controller_id: controller(&image, service.me),
        brokers: wanted.filter_map(broker).collect(),
        cluster_authorized_operations: cluster_operations(&asked.caller, &image, operations),
        ..failed(KafkaError::None.code(), None)
    }
}

/// The requested partitions of which this broker has a replica. A `wanted` of None requests all.
fn held(image: &MetadataImage, me: BrokerId, wanted: Option<&[DescribableLogDirTopic]>) -> BTreeSet<TopicPartition> {
    let Some(wanted) = wanted else { return image.topics.replicas_on(me).collect() };
    let named = wanted.iter().filter_map(|named| Some((image.topics.by_name(&named.topic)?, &named.partitions)));
    let partitions = named.flat_map(|(topic, partitions)| {
        let number = partitions.iter().filter_map(|partition| u32::try_from(*partition).ok());
        number.map(move |partition| TopicPartition { topic: topic.id, partition })
    });
    let is_held = |at: &TopicPartition| image.topics.partition(*at).is_some_and(|p| p.hosts().any(|host| host == me));
    partitions.filter(is_held).collect()
}

fn measured(partition: u32, described: &DescribedReplica) -> DescribeLogDirsPartition {
    let signed = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    let replica = &described.replica;
    DescribeLogDirsPartition {
        partition_index: partition.cast_signed(),
        partition_size: signed(described.log_bytes),
        offset_lag: signed(replica.high_watermark.unwrap_or(0).saturating_sub(replica.log_end)),
        is_future_key: false,
    }
}

pub(crate) async fn describe_log_dirs(
    service: &Service,
    asked: &Asked,
    request: DescribeLogDirsRequest,
) -> DescribeLogDirsResponse {
    let image = match service.context.cluster_image(&asked.caller) {
        Ok(image) => image,
        Err(error) => {
            return DescribeLogDirsResponse { error_code: outcome::<()>(&Err(error)).0, ..Default::default() };
        }
    };
    let held = held(&image, service.me, request.topics.as_deref());
    let described = each(held.into_iter().collect(), |at: TopicPartition| async move {
        (at, describe_replica(&service.context, &Caller::own(), at).await)
    });
    let mut topics: BTreeMap<&str, Vec<DescribeLogDirsPartition>> = BTreeMap::new();
    for (at, described) in described.await {
        // A replica that has left this broker meanwhile is not described.
        let (Some(topic), Ok(described)) = (image.topics.get(at.topic), described) else { continue };
        topics.entry(&topic.name).or_default().push(measured(at.partition, &described));
    }
    let topic = |(name, partitions): (&str, Vec<_>)| DescribeLogDirsTopic { name: name.to_owned(), partitions };
    let space = service.admin.disk_space();
    let bytes = |number: Option<u64>| number.and_then(|number| i64::try_from(number).ok()).unwrap_or(-1);
    let result = DescribeLogDirsResult {
        log_dir: service.admin.data_dir.display().to_string(),
        topics: topics.into_iter().map(topic).collect(),
        total_bytes: bytes(space.map(|(_, total)| total)),
        usable_bytes: bytes(space.map(|(free, _)| free)),
        ..Default::default()
    };
    DescribeLogDirsResponse { results: vec![result], ..Default::default() }
}

/// The offset after an entry of the metadata log. -1: the entry is not known.
fn end_after(index: i64) -> i64 {
    if index < 0 { -1 } else { index.saturating_add(1) }
}

fn member(member: &admin::VoterDescription) -> DescribeQuorumResponseReplicaState {
    DescribeQuorumResponseReplicaState {
        replica_id: member.id.cast_signed(),
        replica_directory_id: uuid("directory", &member.directory).unwrap_or_default(),
        log_end_offset: end_after(member.matched_index),
        ..Default::default()
    }
}

fn node(member: &admin::VoterDescription) -> Node {
    let listener = |endpoint: &protocol::rpc::pb::common::v1::Endpoint| Listener {
        name: "CONTROLLER".to_owned(),
        host: endpoint.host.clone(),
        port: u16::try_from(endpoint.port).unwrap_or(0),
    };
    Node { node_id: member.id.cast_signed(), listeners: member.endpoint.iter().map(listener).collect() }
}

/// The quorum as the state of the one partition of [`METADATA_TOPIC`].
fn quorum(known: &admin::DescribeQuorumResponse) -> DescribeQuorumResponsePartitionData {
    DescribeQuorumResponsePartitionData {
        leader_id: if known.leader_id == 0 { -1 } else { known.leader_id.cast_signed() },
        leader_epoch: i32::try_from(known.term).unwrap_or(i32::MAX),
        high_watermark: end_after(i64::try_from(known.committed_index).unwrap_or(i64::MAX)),
        current_voters: known.voters.iter().map(member).collect(),
        observers: known.learners.iter().map(member).collect(),
        ..Default::default()
    }
}

/// The same error for every partition that a client asks for.
fn no_quorum(topics: Vec<DescribeQuorumRequestTopicData>, error: KafkaError) -> Vec<DescribeQuorumResponseTopicData> {
    let partition = |partition_index: i32| DescribeQuorumResponsePartitionData {
        partition_index,
        error_code: error.code(),
        ..Default::default()
    };
    let topic = |topic: DescribeQuorumRequestTopicData| DescribeQuorumResponseTopicData {
        topic_name: topic.topic_name,
        partitions: topic.partitions.iter().map(|wanted| partition(wanted.partition_index)).collect(),
    };
    topics.into_iter().map(topic).collect()
}

pub(crate) async fn describe_quorum(
    service: &Service,
    asked: &Asked,
    request: DescribeQuorumRequest,
) -> DescribeQuorumResponse {
    let refused = |error: ApiError| {
        let (error_code, error_message) = outcome::<()>(&Err(error));
        DescribeQuorumResponse { error_code, error_message, ..Default::default() }
    };
    if let Err(error) = service.context.cluster_image(&asked.caller) {
        return refused(error);
    }
    let is_known = match request.topics.as_slice() {
        [topic] => {
            topic.topic_name == METADATA_TOPIC && matches!(topic.partitions[..], [ref p] if p.partition_index == 0)
        }
        _ => false,
    };
    if !is_known {
        let topics = no_quorum(request.topics, KafkaError::UnknownTopicOrPartition);
        return DescribeQuorumResponse { topics, ..Default::default() };
    }
    match service.admin.quorum(&asked.caller).await {
        Ok(known) => {
            let (topic_name, partitions) = (METADATA_TOPIC.to_owned(), vec![quorum(&known)]);
            DescribeQuorumResponse {
                topics: vec![DescribeQuorumResponseTopicData { topic_name, partitions }],
                nodes: known.voters.iter().chain(&known.learners).map(node).collect(),
                ..Default::default()
            }
        }
        Err(error) => refused(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use broker_engine::testing::{at, image};

    #[test]
    fn only_replicas_on_this_broker_are_measured() {
        let image = image();
        let numbers = |me: u32, wanted: Option<&[DescribableLogDirTopic]>| -> Vec<u32> {
            held(&image, BrokerId(me), wanted).into_iter().map(|at| at.partition).collect()
        };
        assert_eq!((numbers(1, None), numbers(2, None)), (vec![0, 2], vec![0, 1]));
        let topic = image.topics.get(at(10, 0).topic).expect("it exists").name.clone();
        let some = [DescribableLogDirTopic { topic, partitions: vec![2, 1, 2, -1, 9] }];
        assert_eq!(numbers(1, Some(&some)), [2]);
        assert!(numbers(1, Some(&[])).is_empty());
    }

    #[test]
    fn the_quorum_is_described_by_offsets_after_its_entries() {
        let voter = |id, matched_index| admin::VoterDescription { id, matched_index, ..Default::default() };
        let known = admin::DescribeQuorumResponse {
            leader_id: 2,
            term: 7,
            committed_index: 40,
            voters: vec![voter(1, -1), voter(2, 41)],
            ..Default::default()
        };
        let shown = quorum(&known);
        assert_eq!((shown.leader_id, shown.leader_epoch, shown.high_watermark), (2, 7, 41));
        let ends: Vec<_> = shown.current_voters.iter().map(|voter| (voter.replica_id, voter.log_end_offset)).collect();
        assert_eq!(ends, [(1, -1), (2, 42)]);
        assert_eq!(quorum(&admin::DescribeQuorumResponse::default()).leader_id, -1);
    }
}
