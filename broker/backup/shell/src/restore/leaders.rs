//! Carries a restore's batches to the shards, in order. Each shard has its own queue here, so a busy one delays no other.

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use protocol::error::{ApiError, ErrorCode};
use protocol::extract::{Extract, ExtractRequest};
use protocol::ids::TopicPartition;
use tokio::sync::{mpsc, oneshot};

use broker_engine::mailbox::ShardSender;
use broker_engine::mailbox::message::{Mirror, Request};
use broker_requests::{Context, backup_partitions};
use restore::{Append, Shape, Target};

#[derive(Debug)]
pub(super) struct Leaders {
    context: Context,
    /// `restore::fill` bounds these.
    queues: Vec<mpsc::UnboundedSender<Request>>,
}

impl Leaders {
    /// Starts a task for each shard, which ends when this is dropped.
    pub(super) fn start(context: Context) -> Self {
        let queues = context.shards.iter().map(ShardSender::queue).collect();
        Self { context, queues }
    }
}

impl Target for Leaders {
    fn shape(&self, at: TopicPartition) -> BoxFuture<'static, Result<Shape, ApiError>> {
        let context = self.context.clone();
        Box::pin(async move {
            let log = backup_partitions::shape(&context, at).await?;
            let (leader_epoch, awaits_replicas) = (log.leader_epoch, log.awaits_replicas);
            let last_epoch = log.epochs.last().map(|last| last.epoch);
            Ok(Shape { leader_epoch, start: log.start, end: log.end, last_epoch, open: log.open, awaits_replicas })
        })
    }

    fn read_back(&self, request: ExtractRequest) -> BoxFuture<'static, Result<Extract, ApiError>> {
        let (context, room) = (self.context.clone(), request.max_bytes);
        Box::pin(async move {
            let mut answers = backup_partitions::extract(&context, vec![request], room).await;
            answers.pop().expect("every request has an answer")
        })
    }

    fn append(&self, append: Append) -> BoxFuture<'static, Result<u64, ApiError>> {
        let (Append { at, leader_epoch, from, batches, infos, salvaged_in }, (reply, answer)) =
            (append, oneshot::channel());
        let request = Request::Mirror(Mirror {
            at,
            leader_epoch,
            from,
            batches,
            infos,
            has_right_times: false,
            salvaged_in,
            reply,
        });
        self.queues[self.context.shards.index_of(at)].send(request).ok();
        let closed = |_| Err(ApiError::new(ErrorCode::NotLeader, "the partition was closed before it answered"));
        answer.map(move |answer| answer.unwrap_or_else(closed)).boxed()
    }

    fn trim(&self, before: Vec<(TopicPartition, u64)>) -> BoxFuture<'static, Result<(), ApiError>> {
        let context = self.context.clone();
        Box::pin(async move { backup_partitions::trim(&context, before).await })
    }
}
