//! How a request reaches the task of the partition that coordinates its group or transactional id.

use arc_swap::ArcSwap;
use groups::Client;
use kafka::error::KafkaError;
use protocol::error::ApiError;
use protocol::ids::{BrokerId, TopicPartition};
use protocol::metadata::image::MetadataImage;
use protocol::rpc::pb::groups::v1::Coverage;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::time::{Instant, sleep};

use crate::core::Answer;
use crate::decider::Decider;
use crate::leaderships::leads;
use crate::limits;
use crate::topics::partition_of;
use broker_engine::limits::RETRY_PAUSE_MS_MIN;
use broker_engine::metadata::images::Images;

/// Whoever waits for an answer.
pub(crate) type Waiting<D> = oneshot::Sender<Answer<D>>;

/// A request on its way to the task of its partition.
pub struct Question<D: Decider> {
    pub client: Client,
    pub request: D::Request,
    pub answer: Waiting<D>,
}

/// The tasks of all partitions that this broker leads.
pub(crate) type Tasks<D> = ArcSwap<BTreeMap<TopicPartition, mpsc::Sender<Question<D>>>>;

/// When and why the last attempt to create the internal topic failed. The lock is held during an attempt.
pub type CreationFailure = Mutex<Option<(Instant, ApiError)>>;

/// What this broker coordinates: consumer groups, unless another kind is named. Cheap to clone.
#[derive(Debug)]
pub struct Coordinators<D: Decider = groups::Coordinator> {
    pub me: BrokerId,
    pub images: Arc<Images>,
    pub tasks: Arc<Tasks<D>>,
    pub creation_failure: Arc<CreationFailure>,
}

impl<D: Decider> Clone for Coordinators<D> {
    fn clone(&self) -> Self {
        let Self { me, images, tasks, creation_failure } = self;
        Self {
            me: *me,
            images: Arc::clone(images),
            tasks: Arc::clone(tasks),
            creation_failure: Arc::clone(creation_failure),
        }
    }
}

/// Whether an error of [`Coordinators::ask`] is one after which the request can be retried.
pub fn is_retriable(error: KafkaError) -> bool {
    use KafkaError as K;
    matches!(error, K::CoordinatorLoadInProgress | K::CoordinatorNotAvailable | K::NotCoordinator)
}

impl<D: Decider> Coordinators<D> {
    /// Coordinates nothing before [`crate::start`].
    pub fn new(me: BrokerId, images: Arc<Images>) -> Self {
        Self { me, images, tasks: Arc::default(), creation_failure: Arc::default() }
    }

    /// Asks the coordinator of a group or a transactional id. It answers with the response that belongs to the request.
    /// Errors of its own: `NotCoordinator` if that is another broker, `CoordinatorLoadInProgress` while it reads the log,
    /// and `CoordinatorNotAvailable` when it has too much to do.
    pub async fn ask(&self, name: &str, client: Client, request: D::Request) -> Answer<D> {
        let at = self.images.load().topics.by_name(D::TOPIC).map(|topic| partition_of(topic, name));
        match at {
            Some(at) => self.ask_partition(at, client, request).await,
            None => Err(KafkaError::NotCoordinator),
        }
    }

    /// Like `ask`, for clients that might not retry: waits briefly if the coordinator is not ready here yet.
    pub async fn ask_patiently(&self, name: &str, client: Client, request: D::Request) -> Answer<D> {
        let deadline = Instant::now() + Duration::from_millis(limits::PATIENCE_MS);
        loop {
            let answer = self.ask(name, client.clone(), request.clone()).await;
            if !answer.as_ref().is_err_and(|error| is_retriable(*error)) || Instant::now() >= deadline {
                return answer;
            }
            sleep(Duration::from_millis(RETRY_PAUSE_MS_MIN)).await;
        }
    }

    /// The partitions in which this broker coordinates.
    pub fn partitions(&self) -> Vec<TopicPartition> {
        let image = self.images.load();
        let Some(topic) = image.topics.by_name(D::TOPIC) else { return Vec::new() };
        let led = (0..).zip(topic.partitions.iter()).filter(|(_, partition)| partition.leader == Some(self.me));
        led.map(|(partition, _)| TopicPartition { topic: topic.id, partition }).collect()
    }

    /// What a list covers that this broker began to make under the image `before`: the partitions that it has led ever since.
    pub fn coverage(&self, before: &MetadataImage) -> Coverage {
        let now = self.images.load();
        let Some(topic) = now.topics.by_name(D::TOPIC) else { return Coverage::default() };
        let is_kept = |&partition: &u32| {
            let at = TopicPartition { topic: topic.id, partition };
            leads(before, self.me, at).is_some_and(|epoch| Some(epoch) == leads(&now, self.me, at))
        };
        let partitions = topic.partitions.len() as u32;
        Coverage { partitions, listed: (0..partitions).filter(is_kept).collect() }
    }

    /// Asks the coordinator in one partition. Errors: see [`Self::ask`].
    pub async fn ask_partition(&self, at: TopicPartition, client: Client, request: D::Request) -> Answer<D> {
        let task = self.tasks.load().get(&at).cloned();
        if let Some(task) = task {
            let (answer, answered) = oneshot::channel();
            // If the leadership ends first, the task either ends without answering, or fails its next append and
            // reloads the log. The image then decides which error the client gets.
            let is_commit = D::is_commit(&request);
            if task.send(Question { client, request, answer }).await.is_ok() {
                let answer = answered.await.unwrap_or(Err(KafkaError::CoordinatorLoadInProgress));
                // A commit may be in the log by now, but Seawall's client takes `NotCoordinator` to mean that nothing was done.
                if is_commit || !matches!(answer, Err(KafkaError::CoordinatorLoadInProgress)) {
                    return answer;
                }
            }
        }
        match leads(&self.images.load(), self.me, at) {
            Some(_) => Err(KafkaError::CoordinatorLoadInProgress),
            None => Err(KafkaError::NotCoordinator),
        }
    }
}
