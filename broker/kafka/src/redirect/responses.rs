//! Responses that describe the owner of a link instead of this cluster.

use access::ResourceType;
use kafka::error::KafkaError;
use kafka::messages::*;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::Link;
use protocol::metadata::names;
use protocol::rpc::pb::link::v1::{Directory, DirectoryPartition, DirectoryTopic};
use std::collections::BTreeMap;
use uuid::Uuid;

use broker_links::steering::Course;
use broker_links::{endpoint_for, read_only};
use broker_requests::Caller;

/// Added to a broker's id when it is named as a coordinator. Both clusters often use the same ids, and a client that knows
/// the id would keep its connection to this cluster.
const COORDINATOR_ALIAS: i32 = 1_000_000;

/// The owner's brokers that this client can reach, by id.
fn brokers(caller: &Caller, owner: &Directory) -> BTreeMap<u32, MetadataResponseBroker> {
    let reachable = owner.brokers.iter().filter_map(|broker| {
        let at = endpoint_for(caller, broker)?;
        let rack = Some(broker.rack.clone()).filter(|rack| !rack.is_empty());
        let (node_id, port) = (i32::try_from(broker.id).ok()?, i32::from(at.port));
        Some((broker.id, MetadataResponseBroker { node_id, host: at.host, port, rack }))
    });
    reachable.collect()
}

/// The owner's topics, by name and by id.
struct Topics<'d>(BTreeMap<&'d str, &'d DirectoryTopic>, BTreeMap<&'d [u8], &'d DirectoryTopic>);

impl<'d> Topics<'d> {
    fn of(owner: &'d Directory) -> Self {
        let by_name = owner.topics.iter().map(|topic| (topic.name.as_str(), topic)).collect();
        Self(by_name, owner.topics.iter().map(|topic| (&topic.topic_id[..], topic)).collect())
    }

    fn find(&self, name: &str, id: Uuid) -> Option<&'d DirectoryTopic> {
        if id.is_nil() { self.0.get(name).copied() } else { self.1.get(&id.as_bytes()[..]).copied() }
    }
}

fn epoch(partition: &DirectoryPartition) -> i32 {
    i32::try_from(partition.leader_epoch).unwrap_or(i32::MAX)
}

/// None if the owner has no listener for this client: a response with topics and without brokers strands librdkafka.
pub(super) fn metadata(
    caller: &Caller,
    image: &MetadataImage,
    owner: &Directory,
    wanted: Option<Vec<MetadataRequestTopic>>,
) -> Option<MetadataResponse> {
    let brokers = brokers(caller, owner);
    let controller_id = brokers.values().next()?.node_id;
    let is_seen = |topic: &&DirectoryTopic| caller.may_see(image, ResourceType::Topic, &topic.name);
    let known = Topics::of(owner);
    let named = |wanted: MetadataRequestTopic| {
        let found = known.find(wanted.name.as_deref().unwrap_or_default(), wanted.topic_id).filter(is_seen);
        // The client asks again, and then asks the owner.
        let (error_code, MetadataRequestTopic { name, topic_id }) = (KafkaError::LeaderNotAvailable.code(), wanted);
        let unknown = MetadataResponseTopic { error_code, name, topic_id, ..Default::default() };
        found.map_or(unknown, |topic| described(topic, &brokers))
    };
    let topics = match wanted {
        Some(wanted) => wanted.into_iter().map(named).collect(),
        None => owner.topics.iter().filter(is_seen).map(|topic| described(topic, &brokers)).collect(),
    };
    let (brokers, cluster_id) = (brokers.into_values().collect(), Some(owner.cluster_id.clone()));
    Some(MetadataResponse { brokers, cluster_id, controller_id, topics, ..Default::default() })
}

/// With real leaders and epochs, because franz-go waits 5 s after a response without them.
fn described(topic: &DirectoryTopic, brokers: &BTreeMap<u32, MetadataResponseBroker>) -> MetadataResponseTopic {
    let partition = |(partition_index, partition): (i32, &DirectoryPartition)| {
        let leader = partition.leader.and_then(|id| brokers.get(&id)).map(|broker| broker.node_id);
        let error = if leader.is_some() { KafkaError::None } else { KafkaError::LeaderNotAvailable };
        MetadataResponsePartition {
            error_code: error.code(),
            partition_index,
            leader_id: leader.unwrap_or(-1),
            leader_epoch: epoch(partition),
            replica_nodes: leader.into_iter().collect(),
            isr_nodes: leader.into_iter().collect(),
            offline_replicas: Vec::new(),
        }
    };
    MetadataResponseTopic {
        name: Some(topic.name.clone()),
        topic_id: Uuid::from_slice(&topic.topic_id).unwrap_or_default(),
        is_internal: names::is_written_by_brokers(&topic.name),
        partitions: (0..).zip(&topic.partitions).map(partition).collect(),
        ..Default::default()
    }
}

/// `topic` is the internal topic of the coordinators. If its leader is not known, any broker of the owner is named, which
/// then says that it is not the coordinator. An error would make the client ask this cluster again.
pub(super) fn coordinators(
    caller: &Caller,
    owner: &Directory,
    topic: &str,
    keys: Vec<String>,
) -> Option<FindCoordinatorResponse> {
    let brokers = brokers(caller, owner);
    let any = brokers.values().next()?;
    let partitions = owner.topics.iter().find(|known| known.name == topic).map_or(&[][..], |topic| &topic.partitions);
    let found = |key: String| {
        let leader = partitions
            .get(names::coordinator_index(&key, partitions.len()) as usize)
            .and_then(|partition| partition.leader);
        let broker = leader.and_then(|id| brokers.get(&id)).unwrap_or(any);
        let node_id = broker.node_id.saturating_add(COORDINATOR_ALIAS);
        Coordinator { key, node_id, host: broker.host.clone(), port: broker.port, ..Default::default() }
    };
    let coordinators: Vec<_> = keys.into_iter().map(found).collect();
    let Coordinator { node_id, host, port, .. } = coordinators.first().cloned()?;
    Some(FindCoordinatorResponse { node_id, host, port, coordinators, ..Default::default() })
}

/// Refuses all batches of a request: for good after [`Course::Refuse`], and otherwise so that they are sent again.
pub(super) fn produce(caller: &Caller, link: &Link, course: &Course, request: &ProduceRequest) -> ProduceResponse {
    let nobody = Directory::default();
    let owner = if let Course::Away(owner) = course { owner } else { &nobody };
    let error = if *course == Course::Refuse { KafkaError::PolicyViolation } else { KafkaError::NotLeaderOrFollower };
    let (brokers, known, message) = (brokers(caller, owner), Topics::of(owner), read_only(link).message);
    let refused = |data: &TopicProduceData| {
        let partitions = known.find(&data.name, data.topic_id).map_or(&[][..], |topic| &topic.partitions);
        let partition = |batch: &PartitionProduceData| {
            let partition = usize::try_from(batch.index).ok().and_then(|index| partitions.get(index));
            let hint = partition.and_then(|partition| {
                let leader_id = brokers.get(&partition.leader?)?.node_id;
                Some(ProduceResponseLeaderIdAndEpoch { leader_id, leader_epoch: epoch(partition) })
            });
            PartitionProduceResponse {
                index: batch.index,
                error_code: error.code(),
                error_message: Some(message.clone()),
                base_offset: -1,
                current_leader: hint.unwrap_or_default(),
                ..Default::default()
            }
        };
        let partition_responses = data.partition_data.iter().map(partition).collect();
        TopicProduceResponse { name: data.name.clone(), topic_id: data.topic_id, partition_responses }
    };
    let responses = request.topic_data.iter().map(refused).collect();
    let endpoint = |MetadataResponseBroker { node_id, host, port, rack }| ProduceResponseNodeEndpoint {
        node_id,
        host,
        port,
        rack,
    };
    ProduceResponse { responses, node_endpoints: brokers.into_values().map(endpoint).collect(), ..Default::default() }
}

/// Refuses a reset of offsets for good if its client is not going to be sent to the owner. After the coordinator's `NOT_COORDINATOR`, it
/// would come back until it times out.
pub(super) fn commit(course: &Course, request: OffsetCommitRequest) -> Option<OffsetCommitResponse> {
    if *course != Course::Refuse || !request.member_id.is_empty() {
        return None;
    }
    let partition = |partition: &OffsetCommitRequestPartition| OffsetCommitResponsePartition {
        partition_index: partition.partition_index,
        error_code: KafkaError::PolicyViolation.code(),
    };
    let refused = |topic: OffsetCommitRequestTopic| {
        let partitions = topic.partitions.iter().map(partition).collect();
        OffsetCommitResponseTopic { name: topic.name, topic_id: topic.topic_id, partitions }
    };
    Some(OffsetCommitResponse { topics: request.topics.into_iter().map(refused).collect(), ..Default::default() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use protocol::rpc::pb::common::v1::Endpoint;
    use protocol::rpc::pb::link::v1::{DirectoryBroker, DirectoryListener};
    use std::sync::Arc;

    /// Brokers 1 and 2, which lead the two partitions of each topic in epoch 9.
    fn owner() -> Directory {
        let broker = |id| {
            let endpoint = Some(Endpoint { host: format!("west-{id}"), port: 9_092 });
            let listeners = vec![DirectoryListener { name: String::new(), endpoint }];
            DirectoryBroker { id, rack: String::new(), listeners }
        };
        let partitions = [1, 2].map(|id| DirectoryPartition { leader: Some(id), leader_epoch: 9 }).to_vec();
        let topic = |(name, id): (&str, u8)| DirectoryTopic {
            topic_id: Bytes::from(vec![id; 16]),
            name: name.to_owned(),
            partitions: partitions.clone(),
        };
        let topics = [("orders", 1), (names::OFFSETS_TOPIC, 2)].map(topic).to_vec();
        Directory { cluster_id: "west".to_owned(), brokers: [1, 2].map(broker).to_vec(), topics }
    }

    #[test]
    fn a_client_of_a_listener_that_the_owner_lacks_is_not_told_of_a_cluster_without_brokers() {
        let caller = Caller { listener_name: Some("office".into()), ..Caller::own() };
        assert_eq!(metadata(&caller, &MetadataImage::default(), &owner(), None), None);
        assert_eq!(coordinators(&caller, &owner(), names::OFFSETS_TOPIC, vec!["g".to_owned()]), None);
    }

    #[test]
    fn metadata_has_the_leaders_and_epochs_of_the_owner_and_no_final_error_for_other_topics() {
        let wanted =
            ["orders", "other"].map(|name| MetadataRequestTopic { name: Some(name.to_owned()), ..Default::default() });
        let response = metadata(&Caller::own(), &MetadataImage::default(), &owner(), Some(wanted.to_vec()));
        let response = response.expect("the owner has this listener");
        let leaders: Vec<_> = response.topics[0].partitions.iter().map(|p| (p.leader_id, p.leader_epoch)).collect();
        assert_eq!((response.cluster_id.as_deref(), leaders), (Some("west"), vec![(1, 9), (2, 9)]));
        assert_eq!(response.topics[1].error_code, KafkaError::LeaderNotAvailable.code());
    }

    #[test]
    fn a_coordinator_has_another_id_than_any_broker_that_the_client_knows() {
        let found = |topic| {
            coordinators(&Caller::own(), &owner(), topic, vec!["a".to_owned()]).map(|one| (one.node_id, one.host))
        };
        assert_eq!(found(names::OFFSETS_TOPIC), Some((COORDINATOR_ALIAS + 2, "west-2".to_owned())));
        assert_eq!(found(names::TRANSACTIONS_TOPIC), Some((COORDINATOR_ALIAS + 1, "west-1".to_owned())));
    }

    #[test]
    fn a_reset_gets_a_final_error_unless_its_client_can_still_reach_an_owner() {
        let error = |course, member_id: &str| {
            let topics = vec![OffsetCommitRequestTopic { partitions: vec![Default::default()], ..Default::default() }];
            let request = OffsetCommitRequest { member_id: member_id.to_owned(), topics, ..Default::default() };
            commit(&course, request).map(|response| response.topics[0].partitions[0].error_code)
        };
        assert_eq!(error(Course::Refuse, ""), Some(KafkaError::PolicyViolation.code()));
        assert_eq!(
            [error(Course::Refuse, "m"), error(Course::Hold, ""), error(Course::Away(Arc::default()), "")],
            [None; 3]
        );
    }

    #[test]
    fn records_are_refused_for_good_only_by_a_plain_mirror() {
        let partition_data = vec![PartitionProduceData { index: 1, ..Default::default() }];
        let topic_data = vec![TopicProduceData { name: "orders".to_owned(), partition_data, ..Default::default() }];
        let request = ProduceRequest { topic_data, ..Default::default() };
        let refused = |course| {
            let response = produce(&Caller::own(), &Link::default(), &course, &request);
            let partition = &response.responses[0].partition_responses[0];
            (KafkaError::from_code(partition.error_code), partition.current_leader.leader_id)
        };
        assert_eq!(refused(Course::Refuse), (Some(KafkaError::PolicyViolation), -1));
        assert_eq!(refused(Course::Hold), (Some(KafkaError::NotLeaderOrFollower), -1));
        assert_eq!(refused(Course::Away(Arc::new(owner()))), (Some(KafkaError::NotLeaderOrFollower), 2));
    }
}
