//! Reads and resets the offsets of groups that this broker coordinates, with the requests that an operator's tools would send.

use groups::{Request, Response};
use kafka::error::KafkaError;
use kafka::messages as k;
use protocol::error::{ApiError, ErrorCode};
use protocol::rpc::convert::{topic_id, uuid_bytes};
use protocol::rpc::pb::archivist::v1::GroupNow;
use protocol::rpc::pb::cuts::v1::{CommittedOffset, GroupOffsets};
use std::collections::BTreeMap;

use crate::parts::Backups;
use broker_requests::Caller;
use broker_requests::groups::{ask, refusal};

/// The version of Kafka's requests that names topics by id. In descriptions, it says whether a group exists.
const VERSION: i16 = 10;

fn mismatch() -> ApiError {
    ApiError::new(ErrorCode::Internal, "the coordinator has answered another question")
}

fn check(code: i16, group: &str) -> Result<(), ApiError> {
    match KafkaError::from_code(code).unwrap_or(KafkaError::UnknownServerError) {
        KafkaError::None => Ok(()),
        // Only a member may commit while there are members.
        KafkaError::UnknownMemberId => Err(refusal(KafkaError::NonEmptyGroup, group)),
        error => Err(refusal(error, group)),
    }
}

/// Whether a description is that of a group that exists.
fn exists(code: i16, group: &str) -> Result<bool, ApiError> {
    if code == KafkaError::GroupIdNotFound.code() { Ok(false) } else { check(code, group).map(|()| true) }
}

impl Backups {
    async fn ask_group(&self, group: &str, request: Request) -> Result<Response, ApiError> {
        ask(&self.parts.groups, &self.parts.admin, &Caller::own(), group, (VERSION, request)).await
    }

    async fn has_members(&self, group: &str) -> Result<bool, ApiError> {
        let answer = self.ask_group(group, Request::DescribeConsumer(group.to_owned())).await?;
        let Response::DescribeConsumer(found) = answer else { return Err(mismatch()) };
        if exists(found.error_code, group)? {
            return Ok(!found.members.is_empty());
        }
        // The group may use the classic protocol.
        let answer = self.ask_group(group, Request::Describe(group.to_owned())).await?;
        let Response::Describe(found) = answer else { return Err(mismatch()) };
        Ok(exists(found.error_code, group)? && !found.members.is_empty())
    }

    pub(super) async fn read_group(&self, group: String) -> Result<GroupNow, ApiError> {
        let all = k::OffsetFetchRequestGroup { group_id: group.clone(), topics: None, ..Default::default() };
        let answer = self.ask_group(&group, Request::FetchOffsets(all, false)).await?;
        let Response::FetchOffsets(answer) = answer else { return Err(mismatch()) };
        check(answer.error_code, &group)?;
        let mut offsets = Vec::new();
        for topic in answer.topics {
            for one in topic.partitions.into_iter().filter(|one| one.committed_offset >= 0) {
                offsets.push(CommittedOffset {
                    topic_id: uuid_bytes(topic.topic_id),
                    partition: one.partition_index.cast_unsigned(),
                    offset: one.committed_offset,
                    leader_epoch: one.committed_leader_epoch,
                    metadata: one.metadata.unwrap_or_default(),
                });
            }
        }
        let has_members = self.has_members(&group).await?;
        Ok(GroupNow { group, offsets, has_members })
    }

    pub(super) async fn reset_group(&self, wanted: GroupOffsets) -> Result<(), ApiError> {
        let group = wanted.group.clone();
        let request = Request::Commit(commit(wanted)?);
        let Response::Commit(answer) = self.ask_group(&group, request).await? else { return Err(mismatch()) };
        let mut partitions = answer.topics.iter().flat_map(|topic| &topic.partitions);
        partitions.try_for_each(|partition| check(partition.error_code, &group))
    }
}

/// A commit by somebody who is no member.
fn commit(wanted: GroupOffsets) -> Result<k::OffsetCommitRequest, ApiError> {
    let mut topics = BTreeMap::<_, Vec<_>>::new();
    for one in wanted.offsets {
        let too_high = |_| ApiError::bad(ErrorCode::InvalidRequest, "partition", one.partition, i32::MAX);
        let partition_index = i32::try_from(one.partition).map_err(too_high)?;
        topics.entry(topic_id(&one.topic_id)?.0).or_default().push(k::OffsetCommitRequestPartition {
            partition_index,
            committed_offset: one.offset,
            committed_leader_epoch: one.leader_epoch,
            committed_metadata: Some(one.metadata),
        });
    }
    let topic = |(topic_id, partitions)| k::OffsetCommitRequestTopic { topic_id, partitions, ..Default::default() };
    Ok(k::OffsetCommitRequest {
        group_id: wanted.group,
        generation_id_or_member_epoch: -1,
        topics: topics.into_iter().map(topic).collect(),
        ..Default::default()
    })
}
