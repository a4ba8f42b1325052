//! Converts between the messages of `groups.v1` and Kafka's messages, which coordinators use. Makes no decisions.

use kafka::error::KafkaError;
use kafka::messages as k;
use kafka::records::{read_assignment, read_subscription};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::TopicId;
use protocol::metadata::image::MetadataImage;
use protocol::rpc::convert::{maybe_epoch, topic_id, topic_id_bytes, uuid, uuid_bytes};
use protocol::rpc::pb::groups::v1 as pb;
use std::collections::BTreeMap;
use uuid::Uuid;

use broker_requests::groups::refusal;

/// What Kafka calls groups whose members read topics.
const CONSUMER: &str = "consumer";

/// The error of a response, if it has one. `why`: the coordinator's own words.
pub(crate) fn check(code: i16, group: &str, why: Option<String>) -> Result<(), ApiError> {
    let error = KafkaError::from_code(code).unwrap_or(KafkaError::UnknownServerError);
    if error == KafkaError::None {
        return Ok(());
    }
    let refusal = refusal(error, group);
    Err(match why {
        Some(why) => ApiError { message: format!("group {group}: {why}"), ..refusal },
        None => refusal,
    })
}

fn given(text: String) -> Option<String> {
    (!text.is_empty()).then_some(text)
}

fn index(partition: u32) -> Result<i32, ApiError> {
    let too_high = |_| ApiError::bad(ErrorCode::InvalidRequest, "partition", partition, format!("0 to {}", i32::MAX));
    i32::try_from(partition).map_err(too_high)
}

fn indexes(partitions: Vec<u32>) -> Result<Vec<i32>, ApiError> {
    partitions.into_iter().map(index).collect()
}

fn numbers(partitions: Vec<i32>) -> Vec<u32> {
    partitions.into_iter().map(i32::cast_unsigned).collect()
}

fn refused(topic_id: Uuid, partition: u32, error: ApiError) -> pb::RefusedPartition {
    pb::RefusedPartition { topic_id: uuid_bytes(topic_id), partition, error: Some(error.into()) }
}

pub(crate) fn heartbeat(request: pb::HeartbeatRequest) -> Result<k::ConsumerGroupHeartbeatRequest, ApiError> {
    let mut owned = Vec::with_capacity(request.owned.len());
    for pb::TopicPartitions { topic_id, partitions, .. } in request.owned {
        let (topic_id, partitions) = (uuid("topic_id", &topic_id)?, indexes(partitions)?);
        owned.push(k::ConsumerGroupHeartbeatRequestTopicPartitions { topic_id, partitions });
    }
    let (names, pattern) = request.topics.map(|wanted| (wanted.names, wanted.pattern)).unzip();
    Ok(k::ConsumerGroupHeartbeatRequest {
        group_id: request.group,
        member_id: request.member_id,
        member_epoch: request.member_epoch,
        instance_id: given(request.instance_id),
        rack_id: given(request.rack),
        rebalance_timeout_ms: i32::try_from(request.rebalance_timeout_ms).unwrap_or(i32::MAX),
        subscribed_topic_names: names,
        subscribed_topic_regex: pattern,
        server_assignor: given(request.assignor),
        topic_partitions: Some(owned),
    })
}

/// Leaves out topics that were deleted meanwhile.
pub(crate) fn heartbeat_answer(
    image: &MetadataImage,
    response: k::ConsumerGroupHeartbeatResponse,
) -> pb::HeartbeatResponse {
    let topic = |part: k::ConsumerGroupHeartbeatResponseTopicPartitions| {
        let topic = image.topics.get(TopicId(part.topic_id)).filter(|topic| topic.is_live())?;
        let (topic_id, topic) = (topic_id_bytes(topic.id), topic.name.clone());
        Some(pb::TopicPartitions { topic_id, topic, partitions: numbers(part.partitions) })
    };
    let assignment = response.assignment.map(|assignment| pb::Assignment {
        partitions: assignment.topic_partitions.into_iter().filter_map(topic).collect(),
    });
    pb::HeartbeatResponse {
        member_epoch: response.member_epoch,
        heartbeat_interval_ms: u32::try_from(response.heartbeat_interval_ms).unwrap_or_default(),
        assignment,
    }
}

pub(crate) fn commit(request: pb::CommitRequest) -> Result<k::OffsetCommitRequest, ApiError> {
    let mut topics = BTreeMap::<Uuid, Vec<_>>::new();
    for offset in request.offsets {
        let limit = format!("0 to {}", i64::MAX);
        let too_high = |_| ApiError::bad(ErrorCode::InvalidRequest, "offset", offset.offset, limit);
        let epoch = maybe_epoch("leader_epoch", offset.leader_epoch)?;
        let partition = k::OffsetCommitRequestPartition {
            partition_index: index(offset.partition)?,
            committed_offset: i64::try_from(offset.offset).map_err(too_high)?,
            committed_leader_epoch: epoch.and_then(|epoch| i32::try_from(epoch.0).ok()).unwrap_or(-1),
            committed_metadata: Some(offset.metadata),
        };
        topics.entry(uuid("topic_id", &offset.topic_id)?).or_default().push(partition);
    }
    let topic = |(topic_id, partitions)| k::OffsetCommitRequestTopic { topic_id, partitions, ..Default::default() };
    Ok(k::OffsetCommitRequest {
        group_id: request.group,
        generation_id_or_member_epoch: if request.member_id.is_empty() { -1 } else { request.member_epoch },
        member_id: request.member_id,
        topics: topics.into_iter().map(topic).collect(),
        ..Default::default()
    })
}

/// Converts the response to a commit. `is_member` says whether the committer claims to be a member of the group.
pub(crate) fn commit_answer(group: &str, is_member: bool, response: k::OffsetCommitResponse) -> pb::CommitResponse {
    let mut answer = pb::CommitResponse::default();
    for topic in response.topics {
        for partition in topic.partitions {
            let Err(mut error) = check(partition.error_code, group, None) else { continue };
            if error.code == ErrorCode::UnknownMember && !is_member {
                error = refusal(KafkaError::NonEmptyGroup, group);
            }
            answer.refused.push(refused(topic.topic_id, partition.partition_index.cast_unsigned(), error));
        }
    }
    answer
}

pub(crate) fn fetch_committed(request: pb::FetchCommittedRequest) -> Result<k::OffsetFetchRequestGroup, ApiError> {
    let mut topics = Vec::with_capacity(request.partitions.len());
    for pb::TopicPartitions { topic_id, partitions, .. } in request.partitions {
        let (topic_id, partition_indexes) = (uuid("topic_id", &topic_id)?, indexes(partitions)?);
        topics.push(k::OffsetFetchRequestTopics { topic_id, partition_indexes, ..Default::default() });
    }
    let topics = (!topics.is_empty()).then_some(topics);
    Ok(k::OffsetFetchRequestGroup { group_id: request.group, topics, ..Default::default() })
}

/// Fails if an offset is withheld. [`committed`] would leave it out, and the consumer would reset its position.
pub(crate) fn check_offsets(response: &k::OffsetFetchResponseGroup, group: &str) -> Result<(), ApiError> {
    let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
    // A topic that is gone has no offsets.
    let is_answered = |code: i16| [KafkaError::None.code(), KafkaError::UnknownTopicId.code()].contains(&code);
    let withheld = partitions.find(|partition| !is_answered(partition.error_code));
    withheld.map_or(Ok(()), |partition| check(partition.error_code, group, None))
}

pub(crate) fn committed(response: k::OffsetFetchResponseGroup) -> pb::FetchCommittedResponse {
    let mut offsets = Vec::new();
    for topic in response.topics {
        for partition in topic.partitions {
            let Ok(offset) = u64::try_from(partition.committed_offset) else { continue };
            offsets.push(pb::Offset {
                topic_id: uuid_bytes(topic.topic_id),
                topic: topic.name.clone(),
                partition: partition.partition_index.cast_unsigned(),
                offset,
                leader_epoch: partition.committed_leader_epoch.into(),
                metadata: partition.metadata.unwrap_or_default(),
            });
        }
    }
    pb::FetchCommittedResponse { offsets }
}

pub(crate) fn listed(groups: Vec<k::ListedGroup>, coverage: pb::Coverage) -> pb::ListGroupsResponse {
    let one = |group: k::ListedGroup| pb::ListedGroup {
        group: group.group_id,
        kind: group.group_type,
        protocol_type: group.protocol_type,
        state: group.group_state,
    };
    pb::ListGroupsResponse { groups: groups.into_iter().map(one).collect(), coverage: Some(coverage) }
}

/// Kafka shows addresses with a slash in front.
fn host(host: &str) -> String {
    host.trim_start_matches('/').to_owned()
}

pub(crate) fn described_consumers(
    response: k::ConsumerGroupDescribeResponseDescribedGroup,
) -> pb::DescribeGroupResponse {
    let part = |part: k::ConsumerGroupDescribeResponseTopicPartitions| pb::TopicPartitions {
        topic_id: uuid_bytes(part.topic_id),
        topic: part.topic_name,
        partitions: numbers(part.partitions),
    };
    let member = |member: k::Member| pb::GroupMember {
        member_id: member.member_id,
        instance_id: member.instance_id.unwrap_or_default(),
        client_id: member.client_id,
        host: host(&member.client_host),
        topics: member.subscribed_topic_names,
        pattern: member.subscribed_topic_regex.unwrap_or_default(),
        assigned: member.assignment.topic_partitions.into_iter().map(part).collect(),
    };
    pb::DescribeGroupResponse {
        coordinator_id: 0,
        kind: CONSUMER.to_owned(),
        protocol_type: CONSUMER.to_owned(),
        state: response.group_state,
        assignor: response.assignor_name,
        epoch: response.group_epoch,
        members: response.members.into_iter().map(member).collect(),
    }
}

/// Describes a group of the classic protocol. Only consumers have a standard format for subscriptions and assignments,
/// so other members, and those whose data cannot be parsed, are shown without topics and partitions.
pub(crate) fn described_classic(
    image: &MetadataImage,
    response: k::DescribeGroupsResponseDescribedGroup,
) -> pb::DescribeGroupResponse {
    let is_consumer = response.protocol_type == CONSUMER;
    let part = |part: k::ConsumerProtocolAssignmentTopicPartition| {
        let topic = image.topics.by_name(&part.topic)?;
        let (topic_id, partitions) = (topic_id_bytes(topic.id), numbers(part.partitions));
        Some(pb::TopicPartitions { topic_id, topic: part.topic, partitions })
    };
    let member = |member: k::DescribedGroupMember| {
        let subscription = read_subscription(&member.member_metadata).ok().filter(|_| is_consumer);
        let assignment = read_assignment(&member.member_assignment).ok().filter(|_| is_consumer);
        let assigned = assignment.into_iter().flat_map(|assignment| assignment.assigned_partitions);
        pb::GroupMember {
            member_id: member.member_id,
            instance_id: member.group_instance_id.unwrap_or_default(),
            client_id: member.client_id,
            host: host(&member.client_host),
            topics: subscription.map(|subscription| subscription.topics).unwrap_or_default(),
            pattern: String::new(),
            assigned: assigned.filter_map(part).collect(),
        }
    };
    pb::DescribeGroupResponse {
        coordinator_id: 0,
        kind: "classic".to_owned(),
        protocol_type: response.protocol_type,
        state: response.group_state,
        assignor: response.protocol_data,
        epoch: 0,
        members: response.members.into_iter().map(member).collect(),
    }
}

/// Converts a request to delete offsets, which coordinators take by topic name. Also returns the partitions of unknown
/// topics, as refused.
pub(crate) fn delete_offsets(
    image: &MetadataImage,
    request: pb::DeleteOffsetsRequest,
) -> Result<(k::OffsetDeleteRequest, Vec<pb::RefusedPartition>), ApiError> {
    let (mut topics, mut unknown) = (Vec::new(), Vec::new());
    for wanted in request.partitions {
        let id = topic_id(&wanted.topic_id)?;
        let Some(topic) = image.topics.get(id).filter(|topic| topic.is_live()) else {
            let error = ApiError::bad(ErrorCode::UnknownTopic, "topic_id", id, "a topic that exists");
            unknown.extend(wanted.partitions.into_iter().map(|partition| refused(id.0, partition, error.clone())));
            continue;
        };
        let partition = |partition_index| k::OffsetDeleteRequestPartition { partition_index };
        let partitions = indexes(wanted.partitions)?.into_iter().map(partition).collect();
        topics.push(k::OffsetDeleteRequestTopic { name: topic.name.clone(), partitions });
    }
    Ok((k::OffsetDeleteRequest { group_id: request.group, topics }, unknown))
}

pub(crate) fn deleted_offsets(
    image: &MetadataImage,
    group: &str,
    response: k::OffsetDeleteResponse,
) -> Vec<pb::RefusedPartition> {
    let mut found = Vec::new();
    for topic in response.topics {
        let id = image.topics.by_name(&topic.name).map(|topic| topic.id.0).unwrap_or_default();
        for partition in topic.partitions {
            if let Err(error) = check(partition.error_code, group, None) {
                found.push(refused(id, partition.partition_index.cast_unsigned(), error));
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use broker_engine::testing::image;
    use kafka::records::{write_assignment, write_subscription};

    /// A topic of the image.
    const TOPIC: Uuid = Uuid::from_u128(10);

    fn partitions(topic_id: Uuid, partitions: &[u32]) -> pb::TopicPartitions {
        pb::TopicPartitions { topic_id: uuid_bytes(topic_id), topic: String::new(), partitions: partitions.to_vec() }
    }

    #[test]
    fn a_heartbeat_keeps_topics_unless_it_names_them() {
        let owned = vec![partitions(TOPIC, &[0, 2])];
        let request = pb::HeartbeatRequest { group: "g".into(), member_epoch: 3, owned, ..Default::default() };
        let quiet = heartbeat(request.clone()).expect("it makes sense");
        assert_eq!((quiet.subscribed_topic_names, quiet.subscribed_topic_regex, quiet.instance_id), (None, None, None));
        assert_eq!(quiet.topic_partitions.expect("it always tells")[0].partitions, [0, 2]);
        let topics = Some(pb::WantedTopics { names: vec!["t10".into()], pattern: String::new() });
        let full = heartbeat(pb::HeartbeatRequest { topics, ..request }).expect("it makes sense");
        assert_eq!(full.subscribed_topic_names, Some(vec!["t10".to_owned()]));
        assert_eq!(full.subscribed_topic_regex.as_deref(), Some(""), "it has no pattern any more");
    }

    #[test]
    fn an_assignment_names_its_topics_and_leaves_out_deleted_ones() {
        let part = |id| k::ConsumerGroupHeartbeatResponseTopicPartitions {
            topic_id: Uuid::from_u128(id),
            partitions: vec![1],
        };
        let assignment = k::ConsumerGroupHeartbeatResponseAssignment { topic_partitions: vec![part(99), part(10)] };
        let response = k::ConsumerGroupHeartbeatResponse { assignment: Some(assignment), ..Default::default() };
        let answer = heartbeat_answer(&image(), response).assignment.expect("there is one");
        assert_eq!(answer.partitions.iter().map(|part| part.topic.as_str()).collect::<Vec<_>>(), ["t10"]);
        assert_eq!(heartbeat_answer(&image(), Default::default()).assignment, None);
    }

    #[test]
    fn only_partitions_that_were_not_committed_are_in_the_answer() {
        let partition = |partition_index, error: KafkaError| k::OffsetCommitResponsePartition {
            partition_index,
            error_code: error.code(),
        };
        let partitions = vec![partition(0, KafkaError::None), partition(1, KafkaError::UnknownMemberId)];
        let topic = k::OffsetCommitResponseTopic { topic_id: TOPIC, partitions, ..Default::default() };
        let response = k::OffsetCommitResponse { topics: vec![topic], ..Default::default() };
        let refused = |is_member| {
            let refused = commit_answer("g", is_member, response.clone()).refused;
            refused
                .into_iter()
                .map(|r| (r.partition, r.error.map(|e| ErrorCode::from_wire(e.code))))
                .collect::<Vec<_>>()
        };
        assert_eq!(refused(true), [(1, Some(ErrorCode::UnknownMember))]);
        assert_eq!(refused(false), [(1, Some(ErrorCode::GroupInUse))], "somebody else is in the group");
    }

    #[test]
    fn offsets_are_read_as_they_were_committed() {
        let offset = pb::Offset {
            topic_id: uuid_bytes(TOPIC),
            partition: 2,
            offset: 40,
            leader_epoch: -1,
            metadata: "m".into(),
            ..Default::default()
        };
        let request = pb::CommitRequest { group: "g".into(), offsets: vec![offset], ..Default::default() };
        let commit = commit(request).expect("it makes sense");
        assert_eq!((commit.generation_id_or_member_epoch, commit.topics[0].topic_id), (-1, TOPIC));
        let written = &commit.topics[0].partitions[0];
        assert_eq!((written.partition_index, written.committed_offset, written.committed_leader_epoch), (2, 40, -1));
        let stored = |partition_index, committed_offset| k::OffsetFetchResponsePartitions {
            partition_index,
            committed_offset,
            ..Default::default()
        };
        let partitions = vec![stored(1, -1), stored(2, 40)];
        let topic = k::OffsetFetchResponseTopics { name: "t10".into(), topic_id: TOPIC, partitions };
        let response = k::OffsetFetchResponseGroup { topics: vec![topic], ..Default::default() };
        let read: Vec<_> = committed(response).offsets.into_iter().map(|o| (o.topic, o.partition, o.offset)).collect();
        assert_eq!(read, [("t10".to_owned(), 2, 40)], "nothing was committed for the other one");
    }

    #[test]
    fn a_withheld_offset_does_not_pass_for_a_missing_one() {
        for (error, expected) in [
            (KafkaError::None, Ok(())),
            (KafkaError::UnknownTopicId, Ok(())),
            (KafkaError::UnstableOffsetCommit, Err(ErrorCode::CoordinatorLoading)),
            (KafkaError::TopicAuthorizationFailed, Err(ErrorCode::NotAuthorized)),
        ] {
            let partition = k::OffsetFetchResponsePartitions {
                committed_offset: -1,
                error_code: error.code(),
                ..Default::default()
            };
            let topic =
                k::OffsetFetchResponseTopics { name: String::new(), topic_id: TOPIC, partitions: vec![partition] };
            let response = k::OffsetFetchResponseGroup { topics: vec![topic], ..Default::default() };
            assert_eq!(check_offsets(&response, "g").map_err(|error| error.code), expected, "{error:?}");
        }
    }

    #[test]
    fn members_of_the_classic_protocol_show_what_they_read() {
        let part =
            |topic: &str| k::ConsumerProtocolAssignmentTopicPartition { topic: topic.into(), partitions: vec![1] };
        let assigned_partitions = vec![part("t10"), part("gone")];
        let assignment = k::ConsumerProtocolAssignment { assigned_partitions, user_data: None };
        let subscription = k::ConsumerProtocolSubscription { topics: vec!["t10".into()], ..Default::default() };
        let member = k::DescribedGroupMember {
            client_host: "/10.0.0.1".into(),
            member_metadata: write_subscription(&subscription, 1),
            member_assignment: write_assignment(&assignment, 1),
            ..Default::default()
        };
        let described = |protocol_type: &str| {
            let response = k::DescribeGroupsResponseDescribedGroup {
                protocol_type: protocol_type.into(),
                members: vec![member.clone()],
                ..Default::default()
            };
            let member = described_classic(&image(), response).members.remove(0);
            (member.host, member.topics, member.assigned.into_iter().map(|part| part.topic).collect::<Vec<_>>())
        };
        assert_eq!(described("consumer"), ("10.0.0.1".into(), vec!["t10".into()], vec!["t10".into()]));
        assert_eq!(described("connect"), ("10.0.0.1".into(), vec![], vec![]), "its bytes mean something else");
    }

    #[test]
    fn offsets_of_unknown_topics_are_refused_and_the_others_deleted() {
        let wanted = vec![partitions(TOPIC, &[1]), partitions(Uuid::from_u128(99), &[0, 1])];
        let request = pb::DeleteOffsetsRequest { group: "g".into(), partitions: wanted };
        let (request, unknown) = delete_offsets(&image(), request).expect("it makes sense");
        assert_eq!((request.topics.len(), request.topics[0].name.as_str(), unknown.len()), (1, "t10", 2));
    }
}
