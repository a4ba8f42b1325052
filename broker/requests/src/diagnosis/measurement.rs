//! The figures of everything that this broker leads or coordinates, for monitoring. It takes one message for each shard and each
//! coordinator, however many partitions and groups there are. What the caller may not describe is left out, and nothing is logged as denied.

use access::ResourceType;
use futures_util::future::join_all;
use groups::Progress;
use kafka::error::KafkaError;
use protocol::error::ApiError;
use protocol::ids::TopicId;
use protocol::metadata::image::MetadataImage;
use protocol::rpc::convert::uuid_bytes;
use protocol::rpc::pb::diagnosis::v1::{
    CommittedOffset, CommittedOffsets, MeasureResponse, MeasuredGroup, MeasuredPartition, MeasuredTopic,
};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::context::stopping;
use crate::groups::client;
use crate::limits::{MEASURE_GROUPS_WAIT_MS, MEASURED_ENTRIES_MAX};
use crate::{Caller, Context};
use broker_coordinators::Coordinators;
use broker_engine::mailbox::message::Request;

/// Measures the partitions that this broker leads, and the groups that it coordinates.
pub async fn measure(context: &Context, groups: &Coordinators, caller: &Caller) -> Result<MeasureResponse, ApiError> {
    let image = context.image(caller)?;
    caller.check_session(&image)?;
    let mut answers = Vec::new();
    for shard in context.shards.iter() {
        let (reply, answer) = oneshot::channel();
        shard.request(Request::Measure { reply }).await;
        answers.push(answer);
    }
    let mut led = BTreeMap::<TopicId, Vec<MeasuredPartition>>::new();
    for answer in answers {
        for partitions in answer.await.map_err(|_| stopping())?.chunk_by(|one, next| one.0 == next.0) {
            led.entry(partitions[0].0).or_default().extend(partitions.iter().map(|(_, figures)| *figures));
        }
    }
    let mut examined: usize = led.values().map(Vec::len).sum();
    let topics = led.into_iter().filter(|(id, _)| sees_topic(caller, &image, *id));
    let topics = topics.map(|(id, partitions)| MeasuredTopic { topic_id: uuid_bytes(id.0), partitions }).collect();
    let mut response = MeasureResponse { batch_no: image.batch_no.0, topics, ..Default::default() };
    let patience = Duration::from_millis(MEASURE_GROUPS_WAIT_MS);
    let ask = |at| timeout(patience, groups.ask_partition(at, client(caller, 0), groups::Request::Progress));
    for answer in join_all(groups.partitions().into_iter().map(ask)).await {
        match answer {
            Ok(Ok(groups::Response::Progress(some))) => {
                let offsets = some.iter().flat_map(|progress| &progress.offsets);
                examined += some.len() + offsets.map(|(_, partitions)| partitions.len()).sum::<usize>();
                if examined > MEASURED_ENTRIES_MAX {
                    response.lacks_groups = true;
                    break;
                }
                response.groups.extend(some.into_iter().filter_map(|progress| shown(caller, &image, progress)));
            }
            // Another broker has taken over this partition, and measures its groups.
            Ok(Err(KafkaError::NotCoordinator)) => {}
            _ => response.lacks_groups = true,
        }
    }
    Ok(MeasureResponse { examined: examined.next_multiple_of(100) as u64, ..response })
}

fn sees_topic(caller: &Caller, image: &MetadataImage, id: TopicId) -> bool {
    image.topics.get(id).is_some_and(|topic| topic.is_live() && caller.may_see(image, ResourceType::Topic, &topic.name))
}

/// As much of a group as the caller may see.
fn shown(caller: &Caller, image: &MetadataImage, progress: Progress) -> Option<MeasuredGroup> {
    let Progress { listed, members, offsets } = progress;
    if !caller.may_see(image, ResourceType::Group, &listed.group_id) {
        return None;
    }
    let offsets = offsets.into_iter().filter(|(id, _)| sees_topic(caller, image, TopicId(*id)));
    let topics = offsets.map(|(id, partitions)| CommittedOffsets {
        topic_id: uuid_bytes(id),
        partitions: partitions.into_iter().map(|(partition, offset)| CommittedOffset { partition, offset }).collect(),
    });
    Some(MeasuredGroup {
        group: listed.group_id,
        kind: listed.group_type,
        state: listed.group_state,
        members: u32::try_from(members).unwrap_or(u32::MAX),
        topics: topics.collect(),
    })
}
