//! Finds out what the partitions have of a transaction whose commit is refused, for its report. After a failover or a restore no
//! coordinator knows that, nor which partitions to ask, so all brokers are asked. This changes no outcome.

use futures_util::future::join_all;
use protocol::ids::BrokerId;
use protocol::metadata::image::MetadataImage;
use protocol::rpc::pb::transactions::v1::{TraceRequest, TraceResponse};
use tokio::sync::oneshot;
use transactions::Doubt;
use transport::channel::transactions_client;

use crate::Context;
use crate::peers::Peers;
use broker_coordinators::limits::{TRACE_PATIENCE_MS, TRACES_MAX};
use broker_engine::mailbox::message::{ProducersOrder, Request};

/// What follows the report of a refused commit.
pub(super) async fn details_of(doubt: &Doubt, peers: &Peers, image: &MetadataImage) -> String {
    let (producer_id, epoch) = doubt.producer();
    let request = TraceRequest { producer_id, producer_epoch: epoch.into() };
    let brokers: Vec<_> = image.brokers.iter().filter(|broker| !broker.is_fenced()).map(|broker| broker.id).collect();
    let mut traces = join_all(brokers.into_iter().map(|broker| ask(peers, broker, request))).await.concat();
    traces.sort_unstable();
    let offline = offline_partitions(image);
    traces.extend((offline > 0).then(|| format!("unknown in the partitions without a leader ({offline})")));
    if traces.is_empty() {
        return ": no partition remembers that epoch".to_owned();
    }
    format!(": {}", traces.join(", "))
}

fn offline_partitions(image: &MetadataImage) -> usize {
    let all = image.topics.iter().filter(|topic| topic.is_live()).flat_map(|topic| topic.partitions.iter());
    all.filter(|state| state.leader.and_then(|id| image.brokers.get(id)).is_none_or(|leader| leader.is_fenced()))
        .count()
}

async fn ask(peers: &Peers, broker: BrokerId, request: TraceRequest) -> Vec<String> {
    let call = |channel| async move { transactions_client(channel).trace(request).await };
    let answer = peers.call(broker, TRACE_PATIENCE_MS, call).await;
    answer.map_or_else(|_| vec![format!("unknown on broker {broker}")], |answer| answer.traces)
}

/// Answers for the partitions that this broker leads.
pub async fn answer(context: &Context, request: TraceRequest) -> TraceResponse {
    let (producer, epoch) = (request.producer_id, i16::try_from(request.producer_epoch).unwrap_or(i16::MAX));
    let mut traces = Vec::new();
    for shard in context.shards.iter() {
        let (reply, listed) = oneshot::channel();
        shard.request(Request::AboutProducers(ProducersOrder::Trace { producer, epoch, reply })).await;
        let Ok(listed) = listed.await else {
            return TraceResponse { traces: vec!["unknown on a broker that is stopping".to_owned()] };
        };
        let image = context.images.load();
        for (at, trace) in listed {
            traces
                .extend(image.topics.get(at.topic).map(|topic| format!("{trace} in {}/{}", topic.name, at.partition)));
        }
    }
    // Aborts come first.
    traces.sort_unstable();
    let more = traces.len().saturating_sub(TRACES_MAX);
    traces.truncate(TRACES_MAX);
    traces.extend((more > 0).then(|| format!("unlisted in {more} more partitions")));
    TraceResponse { traces }
}
