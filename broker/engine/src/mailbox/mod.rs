//! How other threads reach a shard: its queues, the messages in them and their answers, and which shard owns a partition.

pub mod answer;
pub mod message;
pub mod pace;
pub mod paced_readers;
pub mod repair;
pub mod room;
pub mod survey;
pub mod watch;

use futures_util::future::join_all;
use protocol::ids::{Millis, TopicPartition};
use protocol::metadata::image::MetadataImage;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};

use crate::limits;
use crate::metadata::feed::Change;
use crate::partition::foreign::with_real_times;
use message::{Control, Mirror, Request};
use pace::Pace;

#[derive(Debug, Clone)]
pub struct ShardSender {
    control: mpsc::UnboundedSender<Control>,
    requests: mpsc::Sender<Request>,
    pub pace: Arc<Pace>,
}

#[derive(Debug)]
pub struct ShardQueues {
    pub(crate) control: mpsc::UnboundedReceiver<Control>,
    pub requests: mpsc::Receiver<Request>,
}

impl ShardSender {
    pub fn new() -> (Self, ShardQueues) {
        let (control, control_end) = mpsc::unbounded_channel();
        let (requests, requests_end) = mpsc::channel(limits::SHARD_QUEUE);
        (Self { control, requests, pace: Arc::default() }, ShardQueues { control: control_end, requests: requests_end })
    }

    /// Sends a completion or an order, without waiting. It is dropped if the shard has stopped.
    pub fn control(&self, message: Control) {
        self.control.send(message).ok();
    }

    /// Sends a request, and waits while the queue is full. If the shard has stopped it is dropped, with the sender for
    /// its answer.
    pub async fn request(&self, request: Request) {
        self.requests.send(request).await.ok();
    }

    /// Starts a task that passes requests on in order, for a sender that must not wait and bounds them itself. The task ends when
    /// the queue is dropped.
    pub fn queue(&self) -> mpsc::UnboundedSender<Request> {
        let (shard, (queue, mut requests)) = (self.clone(), mpsc::unbounded_channel());
        tokio::spawn(async move {
            while let Some(request) = requests.recv().await {
                let Some(request) = prepared(request).await else { return };
                shard.request(request).await;
            }
        });
        queue
    }
}

/// Finds the real timestamps of foreign batches, which may take a thread for each shard. None: the runtime is stopping.
async fn prepared(request: Request) -> Option<Request> {
    let Request::Mirror(mirror @ Mirror { has_right_times: false, .. }) = request else { return Some(request) };
    let is_small = mirror.batches.len() <= limits::FOREIGN_INLINE_BYTES;
    let check = move || Request::Mirror(Mirror { infos: with_real_times(&mirror.batches, mirror.infos), ..mirror });
    if is_small { Some(check()) } else { transport::machine::blocking(check).await.ok() }
}

pub(crate) fn owner(at: TopicPartition, count: usize) -> usize {
    let (high, low) = at.topic.0.as_u64_pair();
    let spread = (high ^ low).wrapping_add(u64::from(at.partition));
    usize::try_from(spread % count as u64).unwrap_or(0)
}

#[derive(Debug, Clone)]
pub struct Shards(Arc<[ShardSender]>);

impl Shards {
    pub fn new(senders: Vec<ShardSender>) -> Self {
        assert!(!senders.is_empty(), "a broker has at least one shard: its configuration was checked");
        Self(senders.into())
    }

    pub fn index_of(&self, at: TopicPartition) -> usize {
        owner(at, self.0.len())
    }

    pub fn of(&self, at: TopicPartition) -> &ShardSender {
        self.at(self.index_of(at))
    }

    pub fn at(&self, index: usize) -> &ShardSender {
        &self.0[index]
    }

    pub fn iter(&self) -> impl Iterator<Item = &ShardSender> {
        self.0.iter()
    }

    /// The time that all readers that catch up have to take for a MiB together, in microseconds. The most strained shard decides,
    /// because any shard may be the one that sends their answers.
    pub fn catch_up_us_per_mib(&self, now: Millis) -> u64 {
        self.iter().map(|shard| shard.pace.us_per_mib(now)).max().unwrap_or(0).div_ceil(self.0.len() as u64)
    }

    /// Hands an image to every shard and waits until each has taken it.
    pub async fn take_image(&self, image: &Arc<MetadataImage>, change: &Arc<Change>) {
        let taken = self.iter().map(|shard| {
            let (done, taken) = oneshot::channel();
            shard.control(Control::Image { image: image.clone(), change: change.clone(), done });
            taken
        });
        join_all(taken).await;
    }
}
