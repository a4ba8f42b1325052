//! Applies ACLs to group requests from either protocol, and forwards them to the coordinator. Topics that the client
//! may not use get an error of their own in the response.

use access::ResourceType;
use groups::{Client, Request, Response};
use kafka::error::KafkaError;
use kafka::messages::*;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::TopicId;
use protocol::metadata::image::MetadataImage;
use uuid::Uuid;

use crate::Caller;
use crate::audit::Change;
use crate::groups::{client, refusal};
use broker_coordinators::Coordinators;
use broker_coordinators::link_gates::expect_group_open;

const REFUSED: KafkaError = KafkaError::TopicAuthorizationFailed;

/// Whether the client may call its method on a topic, given by name or by id. An unknown id passes, and the coordinator
/// refuses it.
pub fn permits(caller: &Caller, image: &MetadataImage, name: &str, id: Uuid) -> bool {
    match name {
        "" => caller.check_topic(image, TopicId(id)).is_ok(),
        name => caller.check(image, ResourceType::Topic, name).is_ok(),
    }
}

/// Takes the items that are not permitted out of a list.
pub(crate) fn take_refused<T>(items: &mut Vec<T>, is_permitted: impl Fn(&T) -> bool) -> Vec<T> {
    let (permitted, refused) = std::mem::take(items).into_iter().partition(is_permitted);
    *items = permitted;
    refused
}

/// Refuses what the client may not do with the group itself.
pub fn check_group(caller: &Caller, image: &MetadataImage, group: &str) -> Result<(), KafkaError> {
    caller
        .check(image, ResourceType::Group, group)
        .map_err(|error| denied_as(KafkaError::GroupAuthorizationFailed, &error))
}

/// Converts a failed check into a Kafka error. Clients treat `denial` as fatal, so missing metadata or an ended login
/// becomes a retriable error instead.
pub(crate) fn denied_as(denial: KafkaError, error: &ApiError) -> KafkaError {
    if error.code == ErrorCode::NotAuthorized { denial } else { KafkaError::CoordinatorNotAvailable }
}

/// Whether a tool deletes or resets offsets. After NOT_COORDINATOR, which moves a consumer to a link's owner, it would look for another
/// coordinator until it times out. Only the default id of Kafka's admin client tells a reset from the commit of a consumer that is
/// no member.
fn is_change_by_tool(client_id: Option<&str>, request: &Request) -> bool {
    match request {
        Request::Delete(_) | Request::DeleteOffsets(_) => true,
        Request::Commit(commit) => {
            commit.member_id.is_empty() && client_id.is_some_and(|id| id.starts_with("adminclient-"))
        }
        _ => false,
    }
}

fn refuse_tool_at_mirror(
    caller: &Caller,
    image: &MetadataImage,
    group: &str,
    request: &Request,
) -> Result<(), KafkaError> {
    if is_change_by_tool(caller.client_id.as_deref(), request)
        && expect_group_open(image, group).is_err_and(|error| error.code == ErrorCode::ReadOnlyMirror)
    {
        return Err(KafkaError::PolicyViolation);
    }
    Ok(())
}

/// As [`Coordinators::ask`]. `patiently`: as [`Coordinators::ask_patiently`].
pub async fn ask(
    groups: &Coordinators,
    caller: &Caller,
    version: i16,
    group: &str,
    request: Request,
    patiently: bool,
) -> Result<Response, KafkaError> {
    let image = groups.images.load();
    check_group(caller, &image, group)?;
    refuse_tool_at_mirror(caller, &image, group, &request)?;
    let ask = async |request| ask_coordinator(groups, client(caller, version), group, request, patiently).await;
    match request {
        Request::Commit(mut request) => {
            let refused = take_refused(&mut request.topics, |t| permits(caller, &image, &t.name, t.topic_id));
            let mut answer = match request.topics.is_empty() && !refused.is_empty() {
                true => OffsetCommitResponse::default(),
                false => match ask(Request::Commit(request)).await? {
                    Response::Commit(answer) => answer,
                    other => return Ok(other),
                },
            };
            answer.topics.extend(refused.into_iter().map(refused_commit));
            Ok(Response::Commit(answer))
        }
        Request::FetchOffsets(mut request, stable) => {
            let (wants_all, mut topics) = (request.topics.is_none(), request.topics.take().unwrap_or_default());
            let refused = take_refused(&mut topics, |t| permits(caller, &image, &t.name, t.topic_id));
            request.topics = (!wants_all).then_some(topics);
            let Response::FetchOffsets(mut answer) = ask(Request::FetchOffsets(request, stable)).await? else {
                return Err(KafkaError::UnknownServerError);
            };
            answer.topics.retain(|topic| may_see_offsets(caller, &image, topic));
            answer.topics.extend(refused.into_iter().map(refused_offsets));
            Ok(Response::FetchOffsets(answer))
        }
        Request::DeleteOffsets(mut request) => {
            let refused = take_refused(&mut request.topics, |t| permits(caller, &image, &t.name, Uuid::nil()));
            let change = (!request.topics.is_empty()).then(|| caller.begin_change(&request));
            let answer = ask(Request::DeleteOffsets(request)).await;
            end(change, group, &answer);
            let Response::DeleteOffsets(mut answer) = answer? else {
                return Err(KafkaError::UnknownServerError);
            };
            answer.topics.extend(refused.into_iter().map(refused_deletion));
            Ok(Response::DeleteOffsets(answer))
        }
        Request::ConsumerHeartbeat(request) => {
            let mut named = request.subscribed_topic_names.iter().flatten();
            if named.any(|name| !permits(caller, &image, name, Uuid::nil())) {
                return Err(REFUSED);
            }
            let answer = ask(Request::ConsumerHeartbeat(request)).await?;
            check_assigned(caller, &groups.images.load(), &answer).map(|()| answer)
        }
        Request::Delete(group_id) => {
            let change = caller.begin_change(&format_args!("group {group:?}"));
            let answer = ask(Request::Delete(group_id)).await;
            end(Some(change), group, &answer);
            answer
        }
        Request::DescribeConsumer(group_id) => match ask(Request::DescribeConsumer(group_id)).await? {
            Response::DescribeConsumer(answer) => Ok(Response::DescribeConsumer(described(caller, &image, answer))),
            other => Ok(other),
        },
        other => ask(other).await,
    }
}

/// Passes on a request that is permitted.
async fn ask_coordinator(
    groups: &Coordinators,
    client: Client,
    group: &str,
    request: Request,
    patiently: bool,
) -> Result<Response, KafkaError> {
    match patiently {
        // Refuse an invalid group id here. NOT_COORDINATOR would make the client look for the coordinator of a group
        // that cannot exist.
        _ if groups::has_invalid_group_id(&request) => Ok(groups::refuse_group_id(request)),
        true => groups.ask_patiently(group, client, request).await,
        false => groups.ask(group, client, request).await,
    }
}

/// An entry without a name says only that the coordinator does not know an id that the client has sent.
fn may_see_offsets(caller: &Caller, image: &MetadataImage, topic: &OffsetFetchResponseTopics) -> bool {
    topic.name.is_empty() || caller.may_see(image, ResourceType::Topic, &topic.name)
}

/// Refuses to return an assignment that contains topics the client may not see. The member may have subscribed to them
/// earlier, with a permission that this client lacks. After an error, clients request their full assignment again.
fn check_assigned(caller: &Caller, image: &MetadataImage, answer: &Response) -> Result<(), KafkaError> {
    let Response::ConsumerHeartbeat(answer) = answer else { return Ok(()) };
    let mut assigned = answer.assignment.iter().flat_map(|assignment| &assignment.topic_partitions);
    if assigned.all(|part| permits(caller, image, "", part.topic_id)) { Ok(()) } else { Err(REFUSED) }
}

/// Records the outcome of a deletion in the audit log, if one was attempted.
fn end(change: Option<Change<'_>>, group: &str, answer: &Result<Response, KafkaError>) {
    let Some(change) = change else { return };
    let outcome = match answer {
        Ok(Response::Delete(error)) | Err(error) => *error,
        Ok(Response::DeleteOffsets(answer)) => {
            let partitions = answer.topics.iter().flat_map(|topic| &topic.partitions);
            // The deletion counts as a change if it succeeded for any partition.
            let code = partitions.map(|partition| partition.error_code).min_by_key(|code| *code != 0);
            KafkaError::from_code(code.unwrap_or(answer.error_code)).unwrap_or(KafkaError::UnknownServerError)
        }
        Ok(_) => KafkaError::UnknownServerError,
    };
    change.end((outcome != KafkaError::None).then(|| refusal(outcome, group)).as_ref());
}

fn refused_commit(topic: OffsetCommitRequestTopic) -> OffsetCommitResponseTopic {
    let partition = |partition: &OffsetCommitRequestPartition| OffsetCommitResponsePartition {
        partition_index: partition.partition_index,
        error_code: REFUSED.code(),
    };
    let partitions = topic.partitions.iter().map(partition).collect();
    OffsetCommitResponseTopic { name: topic.name, topic_id: topic.topic_id, partitions }
}

fn refused_offsets(topic: OffsetFetchRequestTopics) -> OffsetFetchResponseTopics {
    let partition = |partition_index| OffsetFetchResponsePartitions {
        partition_index,
        committed_offset: -1,
        metadata: Some(String::new()),
        error_code: REFUSED.code(),
        ..Default::default()
    };
    let partitions = topic.partition_indexes.into_iter().map(partition).collect();
    OffsetFetchResponseTopics { name: topic.name, topic_id: topic.topic_id, partitions }
}

fn refused_deletion(topic: OffsetDeleteRequestTopic) -> OffsetDeleteResponseTopic {
    let partition = |partition: OffsetDeleteRequestPartition| OffsetDeleteResponsePartition {
        partition_index: partition.partition_index,
        error_code: REFUSED.code(),
    };
    OffsetDeleteResponseTopic { name: topic.name, partitions: topic.partitions.into_iter().map(partition).collect() }
}

/// Replaces a group's description with an authorization error if its members are assigned topics that the client may
/// not see.
fn described(
    caller: &Caller,
    image: &MetadataImage,
    group: ConsumerGroupDescribeResponseDescribedGroup,
) -> ConsumerGroupDescribeResponseDescribedGroup {
    let is_seen =
        |part: &ConsumerGroupDescribeResponseTopicPartitions| permits(caller, image, &part.topic_name, part.topic_id);
    let sees = |assignment: &ConsumerGroupDescribeResponseAssignment| assignment.topic_partitions.iter().all(is_seen);
    if group.members.iter().all(|member| sees(&member.assignment) && sees(&member.target_assignment)) {
        return group;
    }
    ConsumerGroupDescribeResponseDescribedGroup {
        error_code: REFUSED.code(),
        error_message: Some("the group reads topics that the client may not describe".to_owned()),
        group_id: group.group_id,
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transaction_coordinators::check_id;
    use broker_engine::testing::led_by;
    use protocol::ids::BrokerId;
    use std::sync::Arc;

    #[tokio::test]
    async fn every_broker_refuses_an_empty_group_id() {
        let groups = Coordinators::new(BrokerId(1), Arc::default());
        groups.images.publish(Arc::new(led_by(BrokerId(2), 3)));
        let heartbeat = async |group: &str| {
            let request = Request::Heartbeat(HeartbeatRequest { group_id: group.to_owned(), ..Default::default() });
            match ask(&groups, &Caller::client(), 4, group, request, false).await {
                Ok(Response::Heartbeat(response)) => response.error_code,
                Ok(other) => panic!("{other:?} is no answer to a heartbeat"),
                Err(error) => error.code(),
            }
        };
        assert_eq!(heartbeat("").await, KafkaError::InvalidGroupId.code());
        assert_eq!(heartbeat("billing").await, KafkaError::NotCoordinator.code());
    }

    #[test]
    fn no_acl_is_needed_to_learn_that_a_topic_id_is_unknown() {
        let client = Caller::client().calling(crate::caller::Method::of("groups.FetchCommitted"));
        let mut image = led_by(BrokerId(1), 1);
        image.access.authorizer =
            access::Authorizer { is_open: false, allows_without_acl: false, ..image.access.authorizer };
        let topic = |name: &str| OffsetFetchResponseTopics { name: name.to_owned(), ..Default::default() };
        assert!(may_see_offsets(&client, &image, &topic("")));
        assert!(!may_see_offsets(&client, &image, &topic("t10")));
    }

    #[test]
    fn a_broker_without_metadata_lets_clients_of_coordinators_ask_again() {
        let (client, image) = (Caller::client(), MetadataImage::default());
        assert_eq!(check_group(&client, &image, "g"), Err(KafkaError::CoordinatorNotAvailable));
        assert_eq!(check_id(&client, &image, "t"), Err(KafkaError::CoordinatorNotAvailable));
    }

    #[test]
    fn a_reset_by_kafkas_tools_is_told_from_a_consumers_commit() {
        let is_tool = |client_id, member: &str| {
            let commit = OffsetCommitRequest { member_id: member.to_owned(), ..Default::default() };
            is_change_by_tool(client_id, &Request::Commit(commit))
        };
        assert!(is_tool(Some("adminclient-1"), ""));
        assert!(!is_tool(Some("adminclient-1"), "m") && !is_tool(Some("consumer-g-1"), "") && !is_tool(None, ""));
    }
}
