//! Converts between the messages of `data.v1` and the types of [`broker_requests`]. Owns every such mapping and makes no
//! decisions.

use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerId, TopicPartition};
use protocol::metadata::brokers::Broker;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::Link;
use protocol::metadata::topics::Topic;
use protocol::rpc::convert::{
    broker_wire, brokers_wire, known_or_minus_one, maybe_epoch, maybe_number, topic_id, topic_id_bytes, uuid,
    uuid_bytes,
};
use protocol::rpc::pb::common::v1 as common;
use protocol::rpc::pb::data::v1 as data;
use uuid::Uuid;

use broker_engine::mailbox::answer::{Batches, PartitionAnswer, ReplicaState};
use broker_engine::mailbox::message::DescribedReplica;
use broker_engine::mailbox::room::Exceeding;
use broker_engine::partition::{FoundOffset, OffsetQuestion};
use broker_replica::RoleName;
use broker_replica::aborted::AbortedTransaction;
use broker_replica::describe::FollowerDescription;
use broker_replica::read::FetchQuery;
use broker_requests::fetch::{Fetch, FetchPartition};
use broker_requests::offsets::{DeleteRecords, OffsetQuery};
use broker_requests::produce::{Acks, Produce, Produced};
use broker_requests::read_parts;
use broker_requests::routing::{Routing, Topics};

/// Refuses messages of another cluster. Empty = unchecked.
fn check_cluster(given: &[u8], ours: Uuid) -> Result<(), ApiError> {
    if given.is_empty() {
        return Ok(());
    }
    let given = uuid("cluster_id", given)?;
    if given == ours {
        return Ok(());
    }
    Err(ApiError::bad(ErrorCode::WrongCluster, "cluster_id", given, ours))
}

pub(crate) fn partition(topic: &[u8], partition: u32) -> Result<TopicPartition, ApiError> {
    Ok(TopicPartition { topic: topic_id(topic)?, partition })
}

fn bytes_max(bytes: u32) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

/// Splits a result into a message's value and error fields. After an error, the value is the default.
fn fields<T: Default>(outcome: Result<T, ApiError>) -> (T, Option<common::Error>) {
    match outcome {
        Ok(value) => (value, None),
        Err(error) => (T::default(), Some(error.into())),
    }
}

fn state(state: ReplicaState) -> data::DataState {
    data::DataState {
        node_id: state.broker.0,
        leader_epoch: state.leader_epoch.0,
        high_watermark: known_or_minus_one(state.high_watermark),
        log_start: state.log_start,
        unleased: state.unleased,
    }
}

/// A request to produce, for a broker of the cluster `ours`.
pub fn produce(request: data::ProduceRequest, ours: Uuid) -> Result<Produce, ApiError> {
    check_cluster(&request.cluster_id, ours)?;
    let acks = match request.acks {
        0 => Acks::None,
        1 => Acks::Leader,
        -1 => Acks::All,
        other => return Err(ApiError::bad(ErrorCode::InvalidRequest, "acks", other, "0, 1 or -1")),
    };
    Ok(Produce {
        leader_epoch: maybe_epoch("leader_epoch", request.leader_epoch)?,
        at: partition(&request.topic_id, request.partition)?,
        acks,
        timeout_ms: request.timeout_ms.into(),
        is_by_id: true,
        batch: request.batch,
    })
}

pub(crate) fn produced(correlation: u64, answer: Produced) -> data::ProduceResponse {
    let (base_offset, error) = fields(answer.base_offset);
    data::ProduceResponse { correlation, error, base_offset, state: answer.state.map(state) }
}

pub(crate) fn fetch(request: &data::FetchRequest, ours: Uuid) -> Result<Fetch, ApiError> {
    check_cluster(&request.cluster_id, ours)?;
    Ok(Fetch {
        max_wait_ms: request.max_wait_ms.into(),
        min_bytes: bytes_max(request.min_bytes),
        max_bytes: bytes_max(request.max_bytes),
        exceeding: Exceeding::FirstOfEach,
        partitions: read_parts(&request.partitions, |wanted| {
            fetch_partition(wanted, request.committed_only).map_err(Box::new)
        })?,
    })
}

/// One partition of a fetch. `stable_only`: the reader wants nothing of open transactions.
pub fn fetch_partition(wanted: &data::FetchPartition, stable_only: bool) -> Result<FetchPartition, ApiError> {
    Ok(FetchPartition {
        at: partition(&wanted.topic_id, wanted.partition)?,
        query: FetchQuery {
            offset: wanted.offset,
            leader_epoch: maybe_epoch("leader_epoch", wanted.leader_epoch)?,
            last_fetched_epoch: maybe_epoch("last_fetched_epoch", wanted.last_fetched_epoch)?,
            from_replica: false,
            stable_only,
        },
        max_bytes: bytes_max(wanted.max_bytes).max(1),
    })
}

pub(crate) fn fetched(
    wanted: Vec<data::FetchPartition>,
    answers: Vec<PartitionAnswer<Batches>>,
) -> data::FetchResponse {
    let one = |(wanted, answer): (data::FetchPartition, PartitionAnswer<Batches>)| {
        let (batches, error) = fields(answer.outcome);
        data::FetchedPartition {
            topic_id: wanted.topic_id,
            partition: wanted.partition,
            error,
            state: answer.state.map(state),
            aborted: batches.aborted.iter().map(aborted).collect(),
            batches: batches.bytes,
        }
    };
    data::FetchResponse { partitions: wanted.into_iter().zip(answers).map(one).collect() }
}

fn aborted(transaction: &AbortedTransaction) -> data::AbortedTransaction {
    let AbortedTransaction { first: first_offset, producer: producer_id, marker: marker_offset } = *transaction;
    data::AbortedTransaction { producer_id, first_offset, marker_offset }
}

/// One partition of a request to list offsets. `stable_only`: as for a fetch.
pub fn offset_query(wanted: &data::ListOffsetsPartition, stable_only: bool) -> Result<OffsetQuery, ApiError> {
    let at = partition(&wanted.topic_id, wanted.partition)?;
    let leader_epoch = maybe_epoch("leader_epoch", wanted.leader_epoch)?;
    let question = match wanted.timestamp_ms {
        -1 if stable_only => OffsetQuestion::LastStable,
        -1 => OffsetQuestion::Latest,
        -2 => OffsetQuestion::Earliest,
        time if time >= 0 && stable_only => OffsetQuestion::StableTime(time),
        time if time >= 0 => OffsetQuestion::Time(time),
        other => {
            let limit = "-1 latest, -2 earliest, or ms since 1970";
            return Err(ApiError::bad(ErrorCode::InvalidRequest, "timestamp_ms", other, limit));
        }
    };
    Ok(OffsetQuery { at, question, leader_epoch })
}

pub(crate) fn listed(
    wanted: Vec<data::ListOffsetsPartition>,
    answers: Vec<PartitionAnswer<Option<FoundOffset>>>,
) -> data::ListOffsetsResponse {
    let one = |(wanted, answer): (data::ListOffsetsPartition, PartitionAnswer<Option<FoundOffset>>)| {
        let (found, error) = fields(answer.outcome);
        data::ListedOffset {
            topic_id: wanted.topic_id,
            partition: wanted.partition,
            error,
            offset: known_or_minus_one(found.map(|found| found.offset)),
            timestamp_ms: found.map_or(-1, |found| found.time_ms),
            epoch_before: found.and_then(|found| found.epoch_before).map(|epoch| epoch.0),
            state: answer.state.map(state),
        }
    };
    data::ListOffsetsResponse { partitions: wanted.into_iter().zip(answers).map(one).collect() }
}

/// A request to delete records.
pub fn delete_records(request: &data::DeleteRecordsRequest) -> Result<DeleteRecords, ApiError> {
    let before = maybe_number("before_offset", request.before_offset)?;
    let at = partition(&request.topic_id, request.partition)?;
    Ok(DeleteRecords { at, before, timeout_ms: request.timeout_ms.into() })
}

pub(crate) fn deleted(outcome: Result<(u64, ReplicaState), ApiError>) -> data::DeleteRecordsResponse {
    match outcome {
        Ok((log_start, is)) => data::DeleteRecordsResponse { error: None, log_start, state: Some(state(is)) },
        Err(error) => data::DeleteRecordsResponse { error: Some(error.into()), log_start: 0, state: None },
    }
}

pub(crate) fn described(me: BrokerId, outcome: Result<DescribedReplica, ApiError>) -> data::DescribeReplicaResponse {
    let DescribedReplica { replica, log_bytes } = match outcome {
        Ok(described) => described,
        Err(error) => {
            let error = Some(error.into());
            return data::DescribeReplicaResponse { error, node_id: me.0, ..Default::default() };
        }
    };
    let follower = |f: &FollowerDescription| data::FollowerState {
        broker_id: f.broker.0,
        log_end: f.position.map_or(0, |p| p.0),
        durable_end: f.position.map_or(0, |p| p.1),
        in_isr: f.in_isr,
        caught_up_ms_ago: f.caught_up_ms_ago,
    };
    data::DescribeReplicaResponse {
        error: None,
        node_id: me.0,
        role: role_name(replica.role).into(),
        leader_epoch: replica.leader_epoch.0,
        log_start: replica.log_start,
        log_end: replica.log_end,
        durable_end: replica.durable_end,
        high_watermark: known_or_minus_one(replica.high_watermark),
        flush_policy: replica.flush_policy.name().into(),
        followers: replica.followers.iter().map(follower).collect(),
        isr_state: replica.isr_state.into(),
        notes: replica.notes,
        size_bytes: log_bytes,
    }
}

fn role_name(role: RoleName) -> &'static str {
    match role {
        RoleName::Leader(_) => "leader",
        RoleName::Follower(..) => "follower",
        RoleName::Idle | RoleName::Leaderless | RoleName::Resigned(_) => "offline",
    }
}

pub(crate) fn topics(request: data::RoutingRequest) -> Topics {
    if request.all { Topics::All } else { Topics::Named(request.topics) }
}

pub(crate) fn routing(routing: &Routing, transactional_id: &str, group: &str) -> data::RoutingResponse {
    let image = &*routing.image;
    let broker = |b: &Broker| {
        Some(data::RoutingBroker {
            id: b.id.0,
            client: Some(routing.caller.endpoint(b)?.into()),
            locality: b.locality.to_string(),
            fenced: b.is_fenced(),
            epoch: b.epoch.0,
        })
    };
    let found = |found: Result<&Topic, ApiError>| match found {
        Ok(topic) => routing_topic(image, topic),
        Err(error) => data::RoutingTopic { name: error.value.clone(), error: Some(error.into()), ..Default::default() },
    };
    let topics: Vec<_> = routing.topics().into_iter().map(found).collect();
    data::RoutingResponse {
        cluster_id: uuid_bytes(image.cluster.cluster_id),
        incarnation: image.cluster.incarnation,
        batch_no: image.batch_no.0,
        brokers: image.brokers.iter().filter_map(broker).collect(),
        links: image.links.iter().map(|link| routing_link(link, &topics, transactional_id, group)).collect(),
        topics,
    }
}

/// Only a client that may see one of the link's topics learns who its peer is, and whether it has a transactional id or a group.
fn routing_link(link: &Link, seen: &[data::RoutingTopic], transactional_id: &str, group: &str) -> data::RoutingLink {
    let id = uuid_bytes(link.id.0);
    let is_seen = seen.iter().any(|topic| topic.link_id == id);
    data::RoutingLink {
        id,
        turn: link.turn,
        is_mirror: !link.state.owns(),
        peer_cluster: if is_seen { link.peer_cluster.clone() } else { String::new() },
        has_transactional_id: is_seen
            && !transactional_id.is_empty()
            && link.terms.transactional_ids.matches(transactional_id),
        has_group: is_seen && !group.is_empty() && link.terms.groups.matches(group),
    }
}

fn routing_topic(image: &MetadataImage, topic: &Topic) -> data::RoutingTopic {
    let partitions = (0u32..).zip(topic.partitions.iter()).map(|(partition, state)| data::RoutingPartition {
        partition,
        leader_id: broker_wire(state.leader),
        leader_epoch: state.leader_epoch.0,
        replicas: brokers_wire(&state.replicas),
        isr: brokers_wire(&state.isr),
    });
    let link = image.links.of_topic(topic.id);
    data::RoutingTopic {
        name: topic.name.clone(),
        topic_id: topic_id_bytes(topic.id),
        error: None,
        partitions: partitions.collect(),
        max_message_bytes: image.topic_config(topic.id).max_message_bytes,
        link_turn: link.map_or(0, |link| link.turn),
        is_mirror: link.is_some_and(|link| !link.state.owns()),
        link_id: link.map(|link| uuid_bytes(link.id.0)).unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use broker_replica::lease::{Lease, Now};
    use bytes::Bytes;
    use protocol::ids::LeaderEpoch;
    use protocol::metadata::links::{Patterns, Terms};

    #[test]
    fn only_a_client_that_sees_a_topic_of_a_link_learns_that_it_has_a_group() {
        let terms = Terms { groups: Patterns(vec!["g".to_owned()]), ..Terms::default() };
        let link = Link { terms, ..Link::default() };
        let linked = [data::RoutingTopic { link_id: uuid_bytes(link.id.0), ..Default::default() }];
        assert!(routing_link(&link, &linked, "", "g").has_group);
        assert!(!routing_link(&link, &linked, "g", "other").has_group);
        assert!(!routing_link(&link, &[data::RoutingTopic::default()], "", "g").has_group);
    }

    #[test]
    fn an_offset_is_not_sent_after_the_lease_and_its_grace() {
        let lease = Lease { valid_from: 0, valid_until: 400, grace_until: 1_000 };
        let (broker, leader_epoch) = (BrokerId(1), LeaderEpoch(1));
        let made = ReplicaState {
            broker,
            leader_epoch,
            high_watermark: Some(7),
            last_stable: Some(7),
            log_start: 0,
            unleased: false,
        };
        let left = |at| {
            let found = FoundOffset {
                offset: 7,
                time_ms: 5,
                leader_epoch: Some(leader_epoch),
                epoch_before: Some(LeaderEpoch(0)),
            };
            let mut answer = PartitionAnswer { outcome: Ok(Some(found)), state: Some(made), lease };
            answer.check_lease(&Now { at, lease });
            let listed = listed(vec![data::ListOffsetsPartition::default()], vec![answer]).partitions.remove(0);
            assert_eq!(listed.epoch_before, listed.error.is_none().then_some(0));
            let state = listed.state.expect("a replica was asked");
            (listed.offset, state.unleased, listed.error.map(|e| ErrorCode::from_wire(e.code)))
        };
        assert_eq!(left(399), (7, false, None));
        assert_eq!(left(400), (7, true, None));
        assert_eq!(left(1_000), (-1, true, Some(ErrorCode::LeaseExpired)));
    }

    #[test]
    fn messages_of_another_cluster_are_refused() {
        let (ours, other) = (Uuid::from_u128(1), Uuid::from_u128(2));
        let code = |cluster_id| {
            let request = data::FetchRequest { cluster_id, ..Default::default() };
            fetch(&request, ours).err().map(|error| error.code)
        };
        assert_eq!(code(Bytes::new()), None, "a client that does not know its cluster yet");
        assert_eq!(code(uuid_bytes(ours)), None);
        assert_eq!(code(uuid_bytes(other)), Some(ErrorCode::WrongCluster));
    }
}
