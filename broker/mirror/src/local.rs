//! Carries the planner's requests to the shards, in order. Each shard has its own queue here, so a busy one delays no other.

use broker_engine::mailbox::message::{
    BackupOrder, ExtractOrder, LogShape, Mirror, ProducersOrder, Request, SourceEnd,
};
use broker_engine::mailbox::{ShardSender, Shards};
use broker_engine::partition::extract::ExtractRoom;
use protocol::error::{ApiError, ErrorCode};
use protocol::extract::ExtractRequest;
use protocol::ids::TopicPartition;
use std::sync::Arc;
use tokio::sync::{Semaphore, mpsc, oneshot};

use crate::limits::SAMPLE_READS_MAX;
use crate::planner::{Append, Done, Inherit, Shape};

#[derive(Debug)]
pub(crate) struct LocalLeaders {
    shards: Shards,
    /// The planner bounds these: appends by its budget, and shapes by the number of partitions.
    queues: Vec<mpsc::UnboundedSender<Request>>,
    /// For each shard.
    sample_reads: Vec<Arc<Semaphore>>,
}

impl LocalLeaders {
    /// Starts a task for each shard, which ends when this is dropped.
    pub(crate) fn start(shards: Shards) -> Self {
        let queues = shards.iter().map(ShardSender::queue).collect();
        let sample_reads = shards.iter().map(|_| Arc::new(Semaphore::new(SAMPLE_READS_MAX))).collect();
        Self { shards, queues, sample_reads }
    }

    fn send(&self, at: TopicPartition, request: Request) {
        self.queues[self.shards.index_of(at)].send(request).ok();
    }

    pub(crate) fn shape(&self, at: TopicPartition) -> impl Future<Output = Done> + use<> {
        let (reply, answer) = oneshot::channel();
        self.send(at, Request::LogShape { at, reply });
        async move {
            let shape = |LogShape { leader_epoch, start, end, epochs, salvaged_in, .. }| Shape {
                leader_epoch,
                start,
                end,
                epochs,
                salvaged_in,
            };
            answer.await.unwrap_or_else(|_| Err(stopped())).map(shape).map_or_else(Done::Failed, Done::Shape)
        }
    }

    pub(crate) fn sample(&self, request: ExtractRequest) -> impl Future<Output = Done> + use<> {
        let shard = self.shards.index_of(request.at);
        let (queue, reads) = (self.queues[shard].clone(), self.sample_reads[shard].clone());
        async move {
            let _permit = reads.acquire().await;
            let ((reply, answer), room) = (oneshot::channel(), ExtractRoom::new(request.max_bytes));
            queue
                .send(Request::Backup(BackupOrder::Extract(ExtractOrder { requests: vec![request], room, reply })))
                .ok();
            let answer = answer.await.ok().and_then(|mut extracted| extracted.answers.pop());
            answer.unwrap_or_else(|| Err(stopped())).map_or_else(Done::Failed, |log| Done::sampled(&log))
        }
    }

    pub(crate) fn note_source_end(&self, at: TopicPartition, found: SourceEnd) {
        self.send(at, Request::SourceEnd { at, found });
    }

    pub(crate) fn inherit(&self, inherit: Inherit) -> impl Future<Output = Done> + use<> {
        let (Inherit { at, leader_epoch, start, batches, .. }, (reply, answer)) = (inherit, oneshot::channel());
        self.send(at, Request::AboutProducers(ProducersOrder::Inherit { at, leader_epoch, start, batches, reply }));
        async move { answer.await.unwrap_or_else(|_| Err(stopped())).map_or_else(Done::Failed, |_| Done::Committed) }
    }

    pub(crate) fn append(&self, append: Append) -> impl Future<Output = Done> + use<> {
        let Append { at, leader_epoch, from, batches, infos, has_right_times, salvaged_in, .. } = append;
        let (reply, answer) = oneshot::channel();
        self.send(
            at,
            Request::Mirror(Mirror { at, leader_epoch, from, batches, infos, has_right_times, salvaged_in, reply }),
        );
        async move { answer.await.unwrap_or_else(|_| Err(stopped())).map_or_else(Done::Failed, |_| Done::Committed) }
    }
}

fn stopped() -> ApiError {
    ApiError::new(ErrorCode::NotLeader, "the partition was closed before it answered")
}
