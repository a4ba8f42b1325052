//! Reads and commits the offsets of groups without members, as an operator's tools would. They have one in each topic's first partition.

use super::applications::Application;
use super::brokers::unanswered;
use super::tasks::Port;
use crate::plan::INPUT;
use crate::wire::Heard;
use crate::workers::worker::Says;
use kafka::messages::*;
use protocol::error::ApiError;
use protocol::ids::TopicId;
use protocol::rpc::convert::{topic_id, topic_id_bytes};
use protocol::rpc::pb::archivist::v1::GroupNow;
use protocol::rpc::pb::cuts::v1::{CommittedOffset, GroupOffsets};

pub(crate) fn offset_question(group: &str, topic: TopicId) -> groups::Request {
    let topic = OffsetFetchRequestTopics { topic_id: topic.0, partition_indexes: vec![0], ..Default::default() };
    let (group_id, topics) = (group.to_owned(), Some(vec![topic]));
    let asked = OffsetFetchRequestGroup { group_id, member_epoch: -1, topics, ..Default::default() };
    groups::Request::FetchOffsets(asked, true)
}

/// None: the coordinator has refused.
pub(crate) fn fetched_offset(heard: Heard) -> Option<i64> {
    let Heard::Group(Ok(groups::Response::FetchOffsets(response))) = heard else { return None };
    let found = response.topics.first()?.partitions.first()?;
    (response.error_code == 0 && found.error_code == 0).then_some(found.committed_offset)
}

/// The input, and a group's offset in it. None: its coordinator has not answered.
pub(super) async fn fetch_offset(port: &Port, group: &str) -> Option<(TopicId, i64)> {
    let topic = port.with(|run| run.first_partition(INPUT)).await?.topic;
    let heard = Application::new(port, group.to_owned()).say(Says::Group(10, offset_question(group, topic))).await?;
    Some((topic, fetched_offset(heard)?))
}

/// Returns whether the commit was acknowledged.
pub(super) async fn commit_offset(port: &Port, group: &str, topic: TopicId, committed_offset: i64) -> bool {
    let partitions = vec![OffsetCommitRequestPartition { committed_offset, ..Default::default() }];
    let request = OffsetCommitRequest {
        group_id: group.to_owned(),
        generation_id_or_member_epoch: -1,
        topics: vec![OffsetCommitRequestTopic { topic_id: topic.0, partitions, ..Default::default() }],
        ..Default::default()
    };
    let heard = Application::new(port, group.to_owned()).say(Says::Group(10, groups::Request::Commit(request))).await;
    let Some(Heard::Group(Ok(groups::Response::Commit(response)))) = heard else { return false };
    response.topics.iter().flat_map(|topic| &topic.partitions).any(|partition| partition.error_code == 0)
}

pub(super) async fn read_group(port: &Port, group: String) -> Result<GroupNow, ApiError> {
    let (topic, offset) = fetch_offset(port, &group).await.ok_or_else(|| unanswered("the coordinator"))?;
    let found = CommittedOffset { topic_id: topic_id_bytes(topic), offset, ..Default::default() };
    Ok(GroupNow { group, offsets: Vec::from_iter((offset >= 0).then_some(found)), has_members: false })
}

pub(super) async fn reset_group(port: &Port, wanted: GroupOffsets) -> Result<(), ApiError> {
    for one in &wanted.offsets {
        if !commit_offset(port, &wanted.group, topic_id(&one.topic_id)?, one.offset).await {
            return Err(unanswered("the coordinator"));
        }
    }
    Ok(())
}
