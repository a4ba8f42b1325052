//! Measures Kafka's Metadata response for all topics of a healthy cluster. The broker's handler needs a running broker, so the response is
//! filled in here, without checks of permissions. The encoder is the broker's.

use super::figures::Figures;
use crate::bench::usage::cpu_time;
use kafka::frame;
use kafka::messages::{
    MetadataRequest, MetadataResponse, MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use protocol::ids::BrokerId;
use protocol::metadata::brokers::Broker;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::topics::{Partition, Topic};

/// The version that Kafka 4's clients ask for.
const VERSION: i16 = 13;

pub(super) fn measure(image: &MetadataImage, figures: &mut Figures<'_>) {
    let (pieces, took) = cpu_time(|| {
        let response = MetadataResponse {
            brokers: image.brokers.iter().map(broker).collect(),
            topics: image.topics.iter().map(topic).collect(),
            ..MetadataResponse::default()
        };
        frame::response::<MetadataRequest>(VERSION, 0, &response)
    });
    figures.size("size", pieces.iter().map(|piece| piece.len()).sum());
    figures.time("building and encoding", took);
}

fn broker(broker: &Broker) -> MetadataResponseBroker {
    MetadataResponseBroker {
        node_id: node_id(broker.id),
        host: broker.client.host.clone(),
        port: broker.client.port.into(),
        rack: Some(broker.locality.to_string()),
    }
}

fn topic(topic: &Topic) -> MetadataResponseTopic {
    let partition = |(partition_index, partition): (i32, &Partition)| MetadataResponsePartition {
        partition_index,
        leader_id: partition.leader.map_or(-1, node_id),
        leader_epoch: partition.leader_epoch.0.cast_signed(),
        replica_nodes: partition.hosts().map(node_id).collect(),
        isr_nodes: partition.isr.iter().copied().map(node_id).collect(),
        ..MetadataResponsePartition::default()
    };
    MetadataResponseTopic {
        name: Some(topic.name.clone()),
        topic_id: topic.id.0,
        partitions: (0..).zip(topic.partitions.iter()).map(partition).collect(),
        ..MetadataResponseTopic::default()
    }
}

fn node_id(broker: BrokerId) -> i32 {
    broker.0.cast_signed()
}
