//! What the coordinator of a link asks about this broker's partitions. The shards decide. This module only divides a request among
//! them and merges their answers.

use futures_util::future::{join_all, try_join_all};
use protocol::error::ApiError;
use protocol::ids::{BatchNo, BrokerId, LinkId, TopicPartition};
use protocol::rpc::convert::topic_id;
use protocol::rpc::pb::links::v1::{FindEnds, FoundEnd, TopicOffsets, TopicSurvey, Trim};
use std::collections::BTreeMap;
use tokio::sync::oneshot;

use crate::context::stopping;
use crate::{Context, check_count};
use broker_engine::mailbox::ShardSender;
use broker_engine::mailbox::message::{LinkOrder, Request};
use broker_engine::mailbox::survey::{LedLogs, topic_surveys};
use broker_engine::partition::end_search::EndSearch;

type Offsets = Vec<(TopicPartition, u64)>;

/// The ends of the link's partitions that this broker leads, in order, and the number of an image that all shards had taken before they
/// answered. Partitions whose leader has no lease or does not know its high watermark are left out.
pub async fn survey(context: &Context, _me: BrokerId, link: LinkId) -> (BatchNo, Vec<TopicSurvey>) {
    let batch_no = context.images.load().batch_no;
    (batch_no, topic_surveys(&led_logs(context, link).await))
}

/// The same as each shard has answered.
pub(crate) async fn led_logs(context: &Context, link: LinkId) -> Vec<LedLogs> {
    let asked = context.shards.iter().map(|shard| ask(shard, move |reply| LinkOrder::Survey { link, reply }));
    // A shard that has stopped leads nothing.
    join_all(asked).await.into_iter().flatten().collect()
}

/// Finds the first commit marker at or after an offset in each partition. Fails unless this broker leads all of them.
pub async fn find_ends(context: &Context, _me: BrokerId, wanted: &FindEnds) -> Result<Vec<FoundEnd>, ApiError> {
    let searches = by_shard(context, &wanted.from)?.into_iter();
    let searches = searches.map(|(shard, from)| search(context.shards.at(shard), from));
    let mut found: Vec<_> = try_join_all(searches).await?.into_iter().flatten().collect();
    found.sort_unstable_by(|a, b| (&a.topic_id, a.partition).cmp(&(&b.topic_id, b.partition)));
    Ok(found)
}

/// Asks one shard again and again, so that other requests get their turn in between.
async fn search(shard: &ShardSender, from: Offsets) -> Result<Vec<FoundEnd>, ApiError> {
    let mut searches: Vec<_> = from.into_iter().map(|(at, from)| EndSearch::new(at, from)).collect();
    let mut found = Vec::new();
    while !searches.is_empty() {
        let progress = ask(shard, move |reply| LinkOrder::FindEnds { searches, reply }).await??;
        found.extend(progress.found);
        searches = progress.left;
    }
    Ok(found)
}

/// Lets retention and compaction of this broker's replicas go up to these offsets.
pub async fn keep(context: &Context, _me: BrokerId, holder: LinkId, offsets: &[TopicOffsets]) {
    let divided = match by_shard(context, offsets) {
        Ok(divided) => divided,
        Err(error) => return tracing::warn!(link = %holder, %error, "retention stays held back"),
    };
    for (shard, offsets) in divided {
        context.shards.at(shard).request(Request::Link(LinkOrder::Keep { holder, offsets })).await;
    }
}

/// Deletes the oldest records of mirrors that this broker leads. Their followers do so soon after. If one partition fails, the others
/// are still trimmed.
pub async fn trim(context: &Context, _me: BrokerId, trim: &Trim) -> Result<(), ApiError> {
    let turn = trim.turn;
    let asked = by_shard(context, &trim.before)?.into_iter();
    let asked = asked
        .map(|(shard, before)| ask(context.shards.at(shard), move |reply| LinkOrder::Trim { before, turn, reply }));
    join_all(asked).await.into_iter().try_for_each(|outcome| outcome?)
}

async fn ask<T>(shard: &ShardSender, order: impl FnOnce(oneshot::Sender<T>) -> LinkOrder) -> Result<T, ApiError> {
    let (reply, answer) = oneshot::channel();
    shard.request(Request::Link(order(reply))).await;
    answer.await.map_err(|_| stopping())
}

/// The offsets by the number of the shard that owns their partition.
fn by_shard(context: &Context, topics: &[TopicOffsets]) -> Result<BTreeMap<usize, Offsets>, ApiError> {
    check_count(topics.iter().map(|topic| topic.partitions.len()).sum())?;
    let mut divided = BTreeMap::<usize, Offsets>::new();
    for offsets in topics {
        let topic = topic_id(&offsets.topic_id)?;
        for one in &offsets.partitions {
            let at = TopicPartition { topic, partition: one.partition };
            divided.entry(context.shards.index_of(at)).or_default().push((at, one.offset));
        }
    }
    Ok(divided)
}
