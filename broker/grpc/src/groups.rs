//! The groups service, on the listener for applications. Coordinators decide; this only passes on.

use groups::{Request as Question, Response as Answer};
use kafka::error::KafkaError;
use kafka::messages as k;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::BrokerId;
use protocol::rpc::convert::status;
use protocol::rpc::pb::groups::v1::groups_server::Groups;
use protocol::rpc::pb::groups::v1::*;
use tonic::{Request, Response, Status};

use crate::gate::caller;
use crate::group_messages as messages;
use broker_coordinators::Coordinators;
use broker_links::steering::Use;
use broker_links::{Links, Named};
use broker_requests::admin::Admin;
use broker_requests::groups::{ask, list, refusal};
use broker_requests::{Caller, Listener};

/// The versions of Kafka's requests whose semantics `groups.v1` has: members choose their ids, and topics are named by
/// id.
const HEARTBEAT: i16 = 1;
const OFFSETS: i16 = 10;
/// The first version that says whether a group exists.
const DESCRIBE: i16 = 6;
/// Requests with one meaning in all versions.
const ANY: i16 = 0;

/// Cheap to clone.
#[derive(Debug, Clone)]
pub struct GroupsService {
    pub me: BrokerId,
    pub admin: Admin,
    pub coordinators: Coordinators,
    pub links: Links,
}

impl GroupsService {
    async fn ask(&self, caller: &Caller, group: &str, version: i16, question: Question) -> Result<Answer, ApiError> {
        let using = match question {
            Question::ConsumerHeartbeat(_) | Question::Commit(_) => Some(Use::Write),
            Question::FetchOffsets(_, true) => Some(Use::Resume),
            _ => None,
        };
        if let Some(using) = using {
            self.links.admit(caller, Named::Group(group), using).await?;
        }
        ask(&self.coordinators, &self.admin, caller, group, (version, question)).await
    }

    async fn describe(&self, caller: &Caller, group: String) -> Result<DescribeGroupResponse, ApiError> {
        let question = Question::DescribeConsumer(group.clone());
        let Answer::DescribeConsumer(found) = self.ask(caller, &group, ANY, question).await? else {
            return Err(mismatch());
        };
        let mut described = if found.error_code == KafkaError::GroupIdNotFound.code() {
            // The group may use the classic protocol.
            let question = Question::Describe(group.clone());
            let Answer::Describe(found) = self.ask(caller, &group, DESCRIBE, question).await? else {
                return Err(mismatch());
            };
            messages::check(found.error_code, &group, None)?;
            messages::described_classic(&self.coordinators.images.load(), found)
        } else {
            messages::check(found.error_code, &group, found.error_message.clone())?;
            messages::described_consumers(found)
        };
        described.coordinator_id = self.me.0;
        Ok(described)
    }
}

/// The error for a coordinator's response of the wrong kind, which should never happen.
pub(crate) fn mismatch() -> ApiError {
    ApiError::new(ErrorCode::Internal, "the coordinator has answered another question")
}

fn application<T>(request: &Request<T>) -> Caller {
    caller(Listener::Client, request.extensions())
}

#[tonic::async_trait]
impl Groups for GroupsService {
    async fn heartbeat(&self, request: Request<HeartbeatRequest>) -> Result<Response<HeartbeatResponse>, Status> {
        let mut caller = application(&request);
        let mut request = request.into_inner();
        caller.client_id = Some(std::mem::take(&mut request.client_id));
        let request = messages::heartbeat(request).map_err(status)?;
        let group = request.group_id.clone();
        let answer = self.ask(&caller, &group, HEARTBEAT, Question::ConsumerHeartbeat(request)).await;
        let Answer::ConsumerHeartbeat(mut answer) = answer.map_err(status)? else { return Err(status(mismatch())) };
        messages::check(answer.error_code, &group, answer.error_message.take()).map_err(status)?;
        Ok(Response::new(messages::heartbeat_answer(&self.coordinators.images.load(), answer)))
    }

    async fn commit(&self, request: Request<CommitRequest>) -> Result<Response<CommitResponse>, Status> {
        let caller = Caller { sequence: request.get_ref().sequence, ..application(&request) };
        let request = messages::commit(request.into_inner()).map_err(status)?;
        let (group, is_member) = (request.group_id.clone(), !request.member_id.is_empty());
        let answer = self.ask(&caller, &group, OFFSETS, Question::Commit(request)).await.map_err(status)?;
        let Answer::Commit(answer) = answer else { return Err(status(mismatch())) };
        Ok(Response::new(messages::commit_answer(&group, is_member, answer)))
    }

    async fn fetch_committed(
        &self,
        request: Request<FetchCommittedRequest>,
    ) -> Result<Response<FetchCommittedResponse>, Status> {
        let caller = application(&request);
        let request = messages::fetch_committed(request.into_inner()).map_err(status)?;
        let group = request.group_id.clone();
        // Consumers name their partitions and resume from these offsets, so they need stable ones. Tools ask for all
        // partitions, and need not wait for transactions.
        let is_consumer = request.topics.is_some();
        let question = Question::FetchOffsets(request, is_consumer);
        let answer = match self.ask(&caller, &group, OFFSETS, question).await {
            Ok(Answer::FetchOffsets(answer)) => answer,
            Ok(_) => return Err(status(mismatch())),
            // A group that has not begun yet has committed nothing.
            Err(error) if error.code == ErrorCode::UnknownGroup => {
                return Ok(Response::new(FetchCommittedResponse::default()));
            }
            Err(error) => return Err(status(error)),
        };
        messages::check(answer.error_code, &group, None).map_err(status)?;
        messages::check_offsets(&answer, &group).map_err(status)?;
        Ok(Response::new(messages::committed(answer)))
    }

    async fn list_groups(&self, request: Request<ListGroupsRequest>) -> Result<Response<ListGroupsResponse>, Status> {
        let (caller, all) = (application(&request), k::ListGroupsRequest::default());
        let before = self.coordinators.images.load();
        let (groups, incomplete) = list(&self.coordinators, &caller, ANY, &all).await;
        match incomplete {
            Some(error) => Err(status(ApiError::new(refusal(error, "").code, "not all groups can be listed yet"))),
            None => Ok(Response::new(messages::listed(groups, self.coordinators.coverage(&before)))),
        }
    }

    async fn describe_group(
        &self,
        request: Request<DescribeGroupRequest>,
    ) -> Result<Response<DescribeGroupResponse>, Status> {
        let caller = application(&request);
        self.describe(&caller, request.into_inner().group).await.map(Response::new).map_err(status)
    }

    async fn delete_group(
        &self,
        request: Request<DeleteGroupRequest>,
    ) -> Result<Response<DeleteGroupResponse>, Status> {
        let (caller, group) = (application(&request), request.into_inner().group);
        let answer = self.ask(&caller, &group, ANY, Question::Delete(group.clone())).await.map_err(status)?;
        let Answer::Delete(outcome) = answer else { return Err(status(mismatch())) };
        messages::check(outcome.code(), &group, None).map_err(status)?;
        Ok(Response::new(DeleteGroupResponse {}))
    }

    async fn delete_offsets(
        &self,
        request: Request<DeleteOffsetsRequest>,
    ) -> Result<Response<DeleteOffsetsResponse>, Status> {
        let (caller, image) = (application(&request), self.coordinators.images.load());
        let (request, mut refused) = messages::delete_offsets(&image, request.into_inner()).map_err(status)?;
        let group = request.group_id.clone();
        let answer = self.ask(&caller, &group, ANY, Question::DeleteOffsets(request)).await.map_err(status)?;
        let Answer::DeleteOffsets(answer) = answer else { return Err(status(mismatch())) };
        messages::check(answer.error_code, &group, None).map_err(status)?;
        refused.extend(messages::deleted_offsets(&image, &group, answer));
        Ok(Response::new(DeleteOffsetsResponse { refused }))
    }
}
