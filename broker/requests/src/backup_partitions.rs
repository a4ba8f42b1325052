//! What the backup and a restore ask of this broker's partitions. The shards decide. This module only divides a request among them
//! and merges their answers.

use futures_util::future::join_all;
use protocol::error::ApiError;
use protocol::extract::{Extract, ExtractRequest, Position};
use protocol::ids::{BatchNo, TopicPartition};
use protocol::rpc::convert::topic_id;
use protocol::rpc::pb::archivist::v1::Keep;
use protocol::rpc::pb::cuts::v1::TopicEnds;
use std::collections::BTreeMap;
use tokio::sync::oneshot;

use crate::Context;
use crate::context::stopping;
use broker_engine::mailbox::ShardSender;
use broker_engine::mailbox::message::{BackupOrder, ExtractOrder, Extracted, LinkOrder, Request};
use broker_engine::partition::extract::ExtractRoom;

pub use broker_engine::mailbox::message::{LogShape, Which};

/// Answers the requests in order. All batches together stay within `room_bytes`, unless the first one is larger. Positions are checked
/// also when the room is used up.
pub async fn extract(
    context: &Context,
    requests: Vec<ExtractRequest>,
    room_bytes: usize,
) -> Vec<Result<Extract, ApiError>> {
    let mut all: Vec<Option<Result<Extract, ApiError>>> = requests.iter().map(|_| None).collect();
    let numbered = requests.into_iter().enumerate().map(|(number, request)| (request.at, (number, request)));
    let mut divided: Vec<_> = by_shard(context, numbered).into_iter().collect();
    // The shards share the room, so they are asked one after the other. The first request gets the first choice.
    divided.sort_unstable_by_key(|(_, requests)| requests.first().map(|(number, _)| *number));
    let mut room = ExtractRoom::new(room_bytes);
    for (shard, requests) in divided {
        let (numbers, mut requests): (Vec<usize>, Vec<ExtractRequest>) = requests.into_iter().unzip();
        let mut numbers = numbers.into_iter();
        while !requests.is_empty() {
            let order = move |reply| Request::Backup(BackupOrder::Extract(ExtractOrder { requests, room, reply }));
            let Ok(Extracted { answers, left, room: rest }) = ask(context.shards.at(shard), order).await else { break };
            for (answer, number) in answers.into_iter().zip(&mut numbers) {
                all[number] = Some(answer);
            }
            (requests, room) = (left, rest);
        }
    }
    all.into_iter().map(|answer| answer.unwrap_or_else(|| Err(stopping()))).collect()
}

/// Lets retention, compaction and deletions of this broker's replicas go up to these positions. They count for the history that the
/// image has now, which the caller has compared with the request's.
pub async fn keep(context: &Context, keep: &Keep) -> Result<(), ApiError> {
    let Some(history) = context.images.load().backup.running().map(|backup| backup.history) else { return Ok(()) };
    for (shard, stored) in by_shard(context, positions(keep)?.into_iter().map(|one| (one.0, one))) {
        context.shards.at(shard).request(Request::Backup(BackupOrder::Keep { history, stored })).await;
    }
    Ok(())
}

/// The position of each partition. One that has none keeps everything.
pub fn positions(keep: &Keep) -> Result<Vec<(TopicPartition, Position)>, ApiError> {
    let mut all = Vec::new();
    for kept in &keep.topics {
        let topic = topic_id(&kept.topic_id)?;
        for one in &kept.partitions {
            all.push((TopicPartition { topic, partition: one.partition }, one.stored.unwrap_or_default().into()));
        }
    }
    Ok(all)
}

/// The ends of the partitions that this broker leads, in order, and the number of an image that all shards had taken before they
/// answered. Partitions whose leader has no lease or does not know its high watermark are left out.
pub async fn ends(context: &Context, which: Which) -> (BatchNo, Vec<TopicEnds>) {
    let batch_no = context.images.load().batch_no;
    let order = move |reply| Request::Backup(BackupOrder::Ends { which, reply });
    let asked = context.shards.iter().map(|shard| ask(shard, order));
    let mut merged = BTreeMap::<_, Vec<_>>::new();
    // A shard that has stopped leads nothing.
    for topic in join_all(asked).await.into_iter().flatten().flatten() {
        merged.entry(topic.topic_id).or_default().extend(topic.partitions);
    }
    let mut topics: Vec<_> =
        merged.into_iter().map(|(topic_id, partitions)| TopicEnds { topic_id, partitions }).collect();
    for topic in &mut topics {
        topic.partitions.sort_unstable_by_key(|end| end.partition);
    }
    (batch_no, topics)
}

/// The shape of a log that this broker leads.
pub async fn shape(context: &Context, at: TopicPartition) -> Result<LogShape, ApiError> {
    ask(context.shards.of(at), move |reply| Request::LogShape { at, reply }).await?
}

/// Deletes the committed records below these offsets in partitions that are being restored. If one fails, the others are still trimmed.
pub async fn trim(context: &Context, before: Vec<(TopicPartition, u64)>) -> Result<(), ApiError> {
    let asked = by_shard(context, before.into_iter().map(|one| (one.0, one))).into_iter().map(|(shard, before)| {
        ask(context.shards.at(shard), move |reply| Request::Link(LinkOrder::Trim { before, turn: None, reply }))
    });
    join_all(asked).await.into_iter().try_for_each(|outcome| outcome?)
}

async fn ask<T>(shard: &ShardSender, request: impl FnOnce(oneshot::Sender<T>) -> Request) -> Result<T, ApiError> {
    let (reply, answer) = oneshot::channel();
    shard.request(request(reply)).await;
    answer.await.map_err(|_| stopping())
}

/// The items by the number of the shard that owns their partition.
fn by_shard<T>(context: &Context, items: impl IntoIterator<Item = (TopicPartition, T)>) -> BTreeMap<usize, Vec<T>> {
    let mut divided = BTreeMap::<usize, Vec<T>>::new();
    for (at, item) in items {
        divided.entry(context.shards.index_of(at)).or_default().push(item);
    }
    divided
}
