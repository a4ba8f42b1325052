//! Dispatches each request to its handler, according to the protocol of its group.

use crate::classic::{self, JoinAttempt};
use crate::consumer;
use crate::describe;
use crate::group::Group;
use crate::limits::ID_BYTES_MAX;
use crate::links::LinkRefusal;
use crate::offsets;
use crate::pending;
use crate::requests::{Client, Request, RequestId, Response};
use crate::step::Step;
use kafka::error::KafkaError;
use kafka::messages::*;
use std::collections::BTreeSet;

/// The OffsetCommit versions as which a transactional commit is handled. Both support members of either protocol; the
/// first identifies topics by name, the second by id.
const COMMIT_BY_NAME: i16 = 9;
const COMMIT_BY_ID: i16 = 10;

/// The first version of LeaveGroup that names several members.
const BATCHED_LEAVE_SINCE: i16 = 3;

/// The group that a request is about.
pub(crate) fn group_of(request: &Request) -> &str {
    match request {
        Request::Join(request) => &request.group_id,
        Request::Sync(request) => &request.group_id,
        Request::Heartbeat(request) => &request.group_id,
        Request::Leave(request) => &request.group_id,
        Request::Commit(request) => &request.group_id,
        Request::CommitInTransaction(request, _) => &request.group_id,
        Request::FetchOffsets(request, _) => &request.group_id,
        Request::DeleteOffsets(request) => &request.group_id,
        Request::ConsumerHeartbeat(request) => &request.group_id,
        Request::Describe(id) | Request::DescribeConsumer(id) | Request::Delete(id) | Request::HasHiddenOffsets(id) => {
            id
        }
        Request::List(_) | Request::Progress | Request::EndTransaction(_) | Request::Link(_) => "",
        Request::ListPending | Request::DiscardPending(_) | Request::EndPending(..) => "",
    }
}

/// Whether the group id of a request is too long, or empty where it must not be. Any broker can tell that, not only the coordinator.
pub fn has_invalid_group_id(request: &Request) -> bool {
    match request {
        Request::List(_) | Request::Progress | Request::EndTransaction(_) | Request::Link(_) => false,
        Request::ListPending | Request::DiscardPending(_) | Request::EndPending(..) | Request::HasHiddenOffsets(_) => {
            false
        }
        // Old clients without a group commit their offsets under the empty id.
        Request::Commit(_) | Request::FetchOffsets(..) | Request::Describe(_) | Request::Delete(_) => {
            group_of(request).len() > ID_BYTES_MAX
        }
        _ => !(1..=ID_BYTES_MAX).contains(&group_of(request).len()),
    }
}

/// The answer to a request for which [`has_invalid_group_id`] holds.
pub fn refuse_group_id(request: Request) -> Response {
    match request {
        Request::ConsumerHeartbeat(_) => Response::ConsumerHeartbeat(ConsumerGroupHeartbeatResponse {
            error_code: KafkaError::InvalidRequest.code(),
            error_message: Some("GroupId can't be empty or very long.".to_owned()),
            ..Default::default()
        }),
        request => refuse(request, KafkaError::InvalidGroupId),
    }
}

/// The answer to a request that is refused as a whole.
pub(crate) fn refuse(request: Request, error: KafkaError) -> Response {
    let error_code = error.code();
    match request {
        Request::Join(request) => {
            Response::Join(JoinGroupResponse { error_code, member_id: request.member_id, ..Default::default() })
        }
        Request::Sync(_) => Response::Sync(SyncGroupResponse { error_code, ..Default::default() }),
        Request::Heartbeat(_) => Response::Heartbeat(HeartbeatResponse { error_code, ..Default::default() }),
        Request::Leave(_) => Response::Leave(LeaveGroupResponse { error_code, ..Default::default() }),
        Request::Commit(request) => Response::Commit(refused(request, error)),
        Request::CommitInTransaction(request, _) => {
            let response = refused(pending::as_commit(request), error);
            Response::CommitInTransaction(Ok(pending::as_answer(response)))
        }
        Request::EndTransaction(_) => Response::EndTransaction(error),
        Request::ListPending => Response::ListPending(Vec::new()),
        Request::DiscardPending(_) | Request::EndPending(..) => Response::EndPending(false),
        Request::HasHiddenOffsets(_) => Response::HasHiddenOffsets(true),
        Request::FetchOffsets(request, _) => {
            let group_id = request.group_id;
            Response::FetchOffsets(OffsetFetchResponseGroup { group_id, error_code, ..Default::default() })
        }
        Request::DeleteOffsets(_) => Response::DeleteOffsets(OffsetDeleteResponse { error_code, ..Default::default() }),
        Request::ConsumerHeartbeat(_) => {
            Response::ConsumerHeartbeat(ConsumerGroupHeartbeatResponse { error_code, ..Default::default() })
        }
        Request::Describe(group_id) => {
            Response::Describe(DescribeGroupsResponseDescribedGroup { group_id, error_code, ..Default::default() })
        }
        Request::DescribeConsumer(group_id) => {
            let refused = ConsumerGroupDescribeResponseDescribedGroup { group_id, error_code, ..Default::default() };
            Response::DescribeConsumer(refused)
        }
        Request::List(_) => Response::List(Vec::new()),
        Request::Progress => Response::Progress(Vec::new()),
        Request::Delete(_) => Response::Delete(error),
        Request::Link(_) => Response::Link(Err(LinkRefusal::NotAMirror)),
    }
}

/// Refuses a commit of offsets.
fn refused(request: OffsetCommitRequest, error: KafkaError) -> OffsetCommitResponse {
    let partition = |partition: OffsetCommitRequestPartition| OffsetCommitResponsePartition {
        partition_index: partition.partition_index,
        error_code: error.code(),
    };
    let topic = |topic: OffsetCommitRequestTopic| OffsetCommitResponseTopic {
        name: topic.name,
        topic_id: topic.topic_id,
        partitions: topic.partitions.into_iter().map(partition).collect(),
    };
    OffsetCommitResponse { topics: request.topics.into_iter().map(topic).collect(), ..Default::default() }
}

/// Answers a request about a group, or leaves that to a later step.
pub(crate) fn answer(group: &mut Group, step: &mut Step<'_>, id: RequestId, client: &Client, request: Request) {
    let found = (!group.is_gone()).then_some(&*group);
    let response = match request {
        Request::Join(request) => return classic::join(group, step, JoinAttempt { id, client, request }),
        Request::Sync(request) => return sync(group, step, id, request),
        Request::Heartbeat(request) => {
            let error_code = heartbeat(group, step, &request).err().unwrap_or(KafkaError::None).code();
            let response = HeartbeatResponse { error_code, ..HeartbeatResponse::default() };
            return step.reply_now(id, Response::Heartbeat(response));
        }
        Request::Leave(request) => Response::Leave(leave(group, step, client, request)),
        Request::Commit(request) => Response::Commit(offsets::commit(group, step, client, request, None)),
        Request::CommitInTransaction(request, confirmation) => {
            let producer = (request.producer_id, request.producer_epoch, confirmation.and_then(|given| given.number));
            let has_ids = request.topics.iter().all(|topic| !topic.topic_id.is_nil());
            let client = Client { version: if has_ids { COMMIT_BY_ID } else { COMMIT_BY_NAME }, ..client.clone() };
            let response = offsets::commit(group, step, &client, pending::as_commit(request), Some(producer));
            Response::CommitInTransaction(Ok(pending::as_answer(response)))
        }
        // These are not addressed to a single group, so `Coordinator::handle` deals with them before this point.
        request @ (Request::Progress
        | Request::EndTransaction(_)
        | Request::Link(_)
        | Request::ListPending
        | Request::DiscardPending(_)
        | Request::EndPending(..)) => refuse(request, KafkaError::InvalidRequest),
        Request::HasHiddenOffsets(_) => Response::HasHiddenOffsets(group.has_hidden_offsets(step.topics)),
        Request::FetchOffsets(request, require_stable) => {
            Response::FetchOffsets(offsets::fetch(group, step.topics, client, request, require_stable))
        }
        Request::DeleteOffsets(request) => {
            let exists = found.is_some();
            Response::DeleteOffsets(offsets::delete(exists.then_some(group), step, request))
        }
        Request::ConsumerHeartbeat(request) => {
            Response::ConsumerHeartbeat(consumer_heartbeat(group, step, client, request))
        }
        Request::Describe(name) => Response::Describe(describe::classic(found, name, client)),
        Request::DescribeConsumer(name) => Response::DescribeConsumer(describe::consumer(found, name, step.topics)),
        Request::List(_) => Response::List(Vec::new()),
        Request::Delete(_) => Response::Delete(delete(group, step)),
    };
    step.reply(id, response);
}

fn sync(group: &mut Group, step: &mut Step<'_>, id: RequestId, request: SyncGroupRequest) {
    match (&mut group.consumer, &mut group.classic) {
        (Some(consumer), _) => consumer::sync(consumer, step, id, request),
        (None, Some(classic)) => classic::sync(classic, step, id, request),
        (None, None) => {
            let error_code = KafkaError::UnknownMemberId.code();
            step.reply_now(id, Response::Sync(SyncGroupResponse { error_code, ..SyncGroupResponse::default() }));
        }
    }
}

fn heartbeat(group: &mut Group, step: &mut Step<'_>, request: &HeartbeatRequest) -> Result<(), KafkaError> {
    match (&mut group.consumer, &mut group.classic) {
        (Some(consumer), _) => consumer.classic_heartbeat(step, request),
        (None, Some(classic)) => classic::heartbeat(classic, step, request),
        (None, None) => Err(KafkaError::UnknownMemberId),
    }
}

/// Removes the members, and returns a result for each.
fn leave(group: &mut Group, step: &mut Step<'_>, client: &Client, request: LeaveGroupRequest) -> LeaveGroupResponse {
    let is_alone = client.version < BATCHED_LEAVE_SINCE;
    let alone = MemberIdentity { member_id: request.member_id, ..MemberIdentity::default() };
    let leaving = if is_alone { vec![alone] } else { request.members };
    let members = match (&mut group.consumer, &mut group.classic) {
        (None, Some(classic)) => {
            step.changed_members = true;
            classic::leave(classic, step, leaving)
        }
        _ => leave_consumers(group, step, leaving),
    };
    let error_code = members.first().filter(|_| is_alone).map_or(0, |member| member.error_code);
    LeaveGroupResponse { error_code, members, ..LeaveGroupResponse::default() }
}

fn leave_consumers(group: &mut Group, step: &mut Step<'_>, leaving: Vec<MemberIdentity>) -> Vec<MemberResponse> {
    let mut gone = BTreeSet::new();
    let mut response = |member: MemberIdentity| {
        let found = group.consumer.as_ref().ok_or(KafkaError::UnknownMemberId).and_then(|consumer| {
            let instance = member.group_instance_id.as_deref();
            match instance.filter(|_| member.member_id.is_empty()) {
                // Operators identify a static member by its instance id alone.
                Some(instance) => consumer.id_of_instance(instance).cloned().ok_or(KafkaError::UnknownMemberId),
                None => consumer.check_member(&member.member_id, instance).map(|_| member.member_id.clone()),
            }
        });
        let error_code = found.map_or_else(KafkaError::code, |id| {
            gone.insert(id);
            0
        });
        MemberResponse { member_id: member.member_id, group_instance_id: member.group_instance_id, error_code }
    };
    let responses = leaving.into_iter().map(&mut response).collect();
    consumer::remove(group, step, &gone);
    responses
}

fn consumer_heartbeat(
    group: &mut Group,
    step: &mut Step<'_>,
    client: &Client,
    request: ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    let leaves = matches!(request.member_epoch, -1 | consumer::STATIC_MEMBER_LEFT_EPOCH);
    let result =
        if leaves { consumer::leave(group, step, request) } else { consumer::heartbeat(group, step, client, request) };
    result.unwrap_or_else(|(error, why)| ConsumerGroupHeartbeatResponse {
        error_code: error.code(),
        error_message: Some(why),
        ..ConsumerGroupHeartbeatResponse::default()
    })
}

/// Deletes an empty group and all its offsets, including pending ones and those of restorable topics.
fn delete(group: &mut Group, step: &mut Step<'_>) -> KafkaError {
    if !group.is_empty() {
        return KafkaError::NonEmptyGroup;
    }
    let outcome = if group.is_gone() { KafkaError::GroupIdNotFound } else { KafkaError::None };
    group.delete_all_offsets(step);
    group.delete_members(step);
    outcome
}
