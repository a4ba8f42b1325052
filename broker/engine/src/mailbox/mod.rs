//! The queues through which other threads reach a shard, and which shard owns a partition.

use futures_util::future::join_all;
use protocol::ids::TopicPartition;
use protocol::metadata::image::MetadataImage;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};

use super::message::{Control, Request};
use crate::limits;
use crate::metadata::feed::Change;

#[derive(Debug, Clone)]
pub(crate) struct ShardSender {
    control: mpsc::UnboundedSender<Control>,
    requests: mpsc::Sender<Request>,
}

#[derive(Debug)]
pub(crate) struct ShardQueues {
    pub(crate) control: mpsc::UnboundedReceiver<Control>,
    pub(crate) requests: mpsc::Receiver<Request>,
}

impl ShardSender {
    pub(crate) fn new() -> (Self, ShardQueues) {
        let (control, control_end) = mpsc::unbounded_channel();
        let (requests, requests_end) = mpsc::channel(limits::SHARD_QUEUE);
        (Self { control, requests }, ShardQueues { control: control_end, requests: requests_end })
    }

    /// Sends a completion or an order, without waiting. It is dropped if the shard has stopped.
    pub(crate) fn control(&self, message: Control) {
        self.control.send(message).ok();
    }

    /// Sends a request, and waits while the queue is full. If the shard has stopped it is dropped, with the sender for
    /// its answer.
    pub(crate) async fn request(&self, request: Request) {
        self.requests.send(request).await.ok();
    }
}

pub(crate) fn owner(at: TopicPartition, count: usize) -> usize {
    let (high, low) = at.topic.0.as_u64_pair();
    let spread = (high ^ low).wrapping_add(u64::from(at.partition));
    usize::try_from(spread % count as u64).unwrap_or(0)
}

#[derive(Debug, Clone)]
pub(crate) struct Shards(Arc<[ShardSender]>);

impl Shards {
    pub(crate) fn new(senders: Vec<ShardSender>) -> Self {
        assert!(!senders.is_empty(), "a broker has at least one shard: its configuration was checked");
        Self(senders.into())
    }

    pub(crate) fn index_of(&self, at: TopicPartition) -> usize {
        owner(at, self.0.len())
    }

    pub(crate) fn of(&self, at: TopicPartition) -> &ShardSender {
        self.at(self.index_of(at))
    }

    pub(crate) fn at(&self, index: usize) -> &ShardSender {
        &self.0[index]
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &ShardSender> {
        self.0.iter()
    }

    /// Hands an image to every shard and waits until each has taken it.
    pub(crate) async fn take_image(&self, image: &Arc<MetadataImage>, change: &Arc<Change>) {
        let taken = self.iter().map(|shard| {
            let (done, taken) = oneshot::channel();
            shard.control(Control::Image { image: image.clone(), change: change.clone(), done });
            taken
        });
        join_all(taken).await;
    }
}
