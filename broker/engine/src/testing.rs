//! Metadata images for the tests of the engine and of the layers above it.

use protocol::ids::{BrokerEpoch, BrokerId, TopicId, TopicPartition};
use protocol::locality::Locality;
use protocol::metadata::draft::Fold;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::names::OFFSETS_TOPIC;
use protocol::metadata::record::{
    Assignment, BrokerRef, BrokerRegistered, ClusterFormed, Endpoint, Fact, LeaderChange, METADATA_VERSION_MAX,
    PartitionChange, PartitionsChanged, PartitionsCreated, TopicCreated,
};
use uuid::Uuid;

pub(crate) fn topic(number: u128) -> TopicId {
    TopicId(Uuid::from_u128(number))
}

pub fn at(number: u128, partition: u32) -> TopicPartition {
    TopicPartition { topic: topic(number), partition }
}

/// Registers a broker that is neither proved nor unfenced.
pub fn registered(image: &mut MetadataImage, id: u32, epoch: u64) {
    registered_at(image, id, epoch, Endpoint { host: "h".into(), port: 1 });
}

fn registered_at(image: &mut MetadataImage, id: u32, epoch: u64, endpoint: Endpoint) {
    let locality: Locality = format!("eu/dc{id}/r").parse().expect("a legal locality");
    let (broker, epoch) = (BrokerId(id), BrokerEpoch(epoch));
    let seen = image.brokers.view(broker);
    image.fold(&Fact::BrokerRegistered(BrokerRegistered {
        broker,
        epoch,
        process_id: Uuid::from_u128(u128::from(epoch.0)),
        internal: endpoint.clone(),
        client: endpoint,
        locality,
        directories: vec![Uuid::from_u128(u128::from(id))],
        min_metadata_version: 1,
        max_metadata_version: METADATA_VERSION_MAX,
        seen,
        proof_admissible: false,
    }));
}

/// Registers a broker and unfences it.
pub(crate) fn register(image: &mut MetadataImage, id: u32, epoch: u64) {
    register_at(image, id, epoch, Endpoint { host: "h".into(), port: 1 });
}

fn register_at(image: &mut MetadataImage, id: u32, epoch: u64, endpoint: Endpoint) {
    registered_at(image, id, epoch, endpoint);
    let (broker, epoch) = (BrokerId(id), BrokerEpoch(epoch));
    image.fold(&Fact::BrokerProved(BrokerRef { broker, epoch }));
    image.fold(&Fact::BrokerUnfenced(BrokerRef { broker, epoch }));
}

/// Creates a topic whose partition n has the replicas `replicas[n]`.
pub(crate) fn create(image: &mut MetadataImage, number: u128, replicas: &[&[u32]]) {
    let name = format!("t{number}");
    image.fold(&Fact::TopicCreated(TopicCreated { topic: topic(number), name, replication_factor: 1, created_ms: 0 }));
    let assignments = replicas
        .iter()
        .map(|ids| {
            let ids: Vec<_> = ids.iter().map(|id| BrokerId(*id)).collect();
            Assignment { replicas: ids.clone(), leader: ids.first().copied(), isr: ids, ..Assignment::default() }
        })
        .collect();
    image.fold(&Fact::PartitionsCreated(PartitionsCreated { topic: topic(number), first: 0, assignments }));
}

/// Brokers 1 and 2, unfenced, and no topic.
pub fn brokers() -> MetadataImage {
    let mut image = MetadataImage::default();
    let formed =
        ClusterFormed { cluster_id: Uuid::from_u128(9), incarnation: 1, metadata_version: METADATA_VERSION_MAX };
    image.fold(&Fact::ClusterFormed(formed));
    register(&mut image, 1, 1);
    register(&mut image, 2, 2);
    image
}

/// Brokers 1 and 2, and topic 10 with partition 0 on both, 1 on broker 2 and 2 on broker 1.
pub fn image() -> MetadataImage {
    let mut image = brokers();
    create(&mut image, 10, &[&[1, 2], &[2], &[1]]);
    image
}

/// Brokers 1 to 3, and a partition on brokers 1 and 3. Broker 3 listens at this endpoint.
pub fn shared_with_third(endpoint: Endpoint) -> MetadataImage {
    let mut image = brokers();
    register_at(&mut image, 3, 3, endpoint);
    create(&mut image, 10, &[&[1, 3]]);
    image
}

pub fn groups_topic() -> TopicId {
    TopicId(Uuid::from_u128(50))
}

/// Brokers 1 and 2 with some topics, one of them the groups' topic. This broker leads all its partitions.
pub fn led_by(leader: BrokerId, partitions: u32) -> MetadataImage {
    let (mut image, topic) = (image(), groups_topic());
    let name = OFFSETS_TOPIC.to_owned();
    image.fold(&Fact::TopicCreated(TopicCreated { topic, name, replication_factor: 2, created_ms: 0 }));
    let replicas = vec![leader, BrokerId(3 - leader.0)];
    let assignment =
        Assignment { replicas: replicas.clone(), isr: replicas, leader: Some(leader), ..Assignment::default() };
    let assignments = vec![assignment; partitions as usize];
    image.fold(&Fact::PartitionsCreated(PartitionsCreated { topic, first: 0, assignments }));
    image
}

/// The same with another leader of the first partition.
pub fn deposed(image: &MetadataImage, next: BrokerId) -> MetadataImage {
    let mut image = image.clone();
    let change = PartitionChange { leader: LeaderChange::Broker(next), ..PartitionChange::default() };
    image.fold(&Fact::PartitionsChanged(PartitionsChanged { topic: groups_topic(), changes: vec![change] }));
    image
}
