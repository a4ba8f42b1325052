//! Consumer groups and transactions. Each group and each transactional id belongs to a partition of an internal topic, and
//! the broker that leads the partition coordinates it.
//!
//! The crates `groups` and `transactions` decide about them (`decider`), and `core` when their state is read from the log,
//! what is appended and when answers leave. A task for each led partition carries that out (`task`). All tasks run on one
//! thread of their own: load on the shards does not delay them, and they delay neither shards nor heartbeats.

mod batches;
mod compaction;
pub mod core;
pub mod decider;
mod jobs;
pub mod leaderships;
pub mod limits;
pub mod load;
pub mod markers;
mod partition_log;
mod session;
mod supervisor;
mod task;
#[cfg(test)]
pub(crate) mod tests;
pub mod topics;
mod transaction_jobs;
mod writes;

use arc_swap::ArcSwap;
use groups::Client;
use kafka::error::KafkaError;
use protocol::ids::{BrokerId, TopicPartition};
use protocol::timers::Timers;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use transport::machine::{SpawnError, Worker};

use self::core::Answer;
use crate::limits::RETRY_PAUSE_MS_MIN;
use crate::metadata::follower::Images;
use crate::requests::Context;
use crate::requests::coordinators::{Creation, partition_of};
use decider::Decider;
use jobs::NoJobs;
use leaderships::leads;
use supervisor::Supervisor;
pub(crate) use transaction_jobs::Cluster;
use transaction_jobs::TransactionJobs;

/// Whoever waits for an answer.
type Waiting<D> = oneshot::Sender<Answer<D>>;

/// A request on its way to the task of its partition.
struct Question<D: Decider> {
    client: Client,
    request: D::Request,
    answer: Waiting<D>,
}

/// The tasks of all partitions that this broker leads.
type Tasks<D> = ArcSwap<BTreeMap<TopicPartition, mpsc::Sender<Question<D>>>>;

/// What this broker coordinates: consumer groups, unless another kind is named. Cheap to clone.
#[derive(Debug)]
pub(crate) struct Coordinators<D: Decider = groups::Coordinator> {
    me: BrokerId,
    pub(crate) images: Arc<Images>,
    tasks: Arc<Tasks<D>>,
    pub(crate) creation: Arc<Creation>,
}

impl<D: Decider> Clone for Coordinators<D> {
    fn clone(&self) -> Self {
        let Self { me, images, tasks, creation } = self;
        Self { me: *me, images: Arc::clone(images), tasks: Arc::clone(tasks), creation: Arc::clone(creation) }
    }
}

/// Whether this is an error of [`Coordinators::ask`], after which the same can be asked again.
pub(crate) fn passes(error: KafkaError) -> bool {
    use KafkaError as K;
    matches!(error, K::CoordinatorLoadInProgress | K::CoordinatorNotAvailable | K::NotCoordinator)
}

/// Starts the thread of all coordinators. It ends with `stop`.
pub(crate) fn start<C: Cluster>(
    (groups, transactions): (&Coordinators, &Coordinators<transactions::Coordinator>),
    context: &Context,
    cluster: C,
    timers: Timers,
    stop: CancellationToken,
) -> Result<Worker, SpawnError> {
    let cluster = Arc::new(cluster);
    let context = supervisor::with_own_budgets(context);
    let groups = Supervisor::new(groups, &context, timers, |_| NoJobs);
    let jobs = move |epoch| TransactionJobs::new(Arc::clone(&cluster), epoch);
    let transactions = Supervisor::new(transactions, &context, timers, jobs);
    let work = async move {
        tokio::select! {
            () = stop.cancelled() => {}
            ((), ()) = async { tokio::join!(groups.run(), transactions.run()) } => {}
        }
    };
    // Markers go to other brokers.
    Worker::start_with_sockets("coordinators", move || Ok::<_, SpawnError>(work))
}

impl<D: Decider> Coordinators<D> {
    /// Coordinates nothing before [`start`].
    pub(crate) fn new(me: BrokerId, images: Arc<Images>) -> Self {
        Self { me, images, tasks: Arc::default(), creation: Arc::default() }
    }

    /// Asks the coordinator of a group or a transactional id. It answers with the response that belongs to the request.
    /// Errors of its own: `NotCoordinator` if that is another broker, `CoordinatorLoadInProgress` while it reads the log,
    /// and `CoordinatorNotAvailable` when it has too much to do.
    pub(crate) async fn ask(&self, name: &str, client: Client, request: D::Request) -> Answer<D> {
        let at = self.images.load().topics.by_name(D::TOPIC).map(|topic| partition_of(topic, name));
        match at {
            Some(at) => self.ask_partition(at, client, request).await,
            None => Err(KafkaError::NotCoordinator),
        }
    }

    /// The same for a client that may not ask again: waits for a while if there is no coordinator here yet.
    pub(crate) async fn ask_patiently(&self, name: &str, client: Client, request: D::Request) -> Answer<D> {
        let deadline = Instant::now() + Duration::from_millis(limits::PATIENCE_MS);
        loop {
            let answer = self.ask(name, client.clone(), request.clone()).await;
            if !answer.as_ref().is_err_and(|error| passes(*error)) || Instant::now() >= deadline {
                return answer;
            }
            sleep(Duration::from_millis(RETRY_PAUSE_MS_MIN)).await;
        }
    }

    /// The partitions in which this broker coordinates.
    pub(crate) fn partitions(&self) -> Vec<TopicPartition> {
        let image = self.images.load();
        let Some(topic) = image.topics.by_name(D::TOPIC) else { return Vec::new() };
        let led = (0..).zip(topic.partitions.iter()).filter(|(_, partition)| partition.leader == Some(self.me));
        led.map(|(partition, _)| TopicPartition { topic: topic.id, partition }).collect()
    }

    /// Asks the coordinator in one partition. Errors: see [`Self::ask`].
    pub(crate) async fn ask_partition(&self, at: TopicPartition, client: Client, request: D::Request) -> Answer<D> {
        let task = self.tasks.load().get(&at).cloned();
        if let Some(task) = task {
            let (answer, answered) = oneshot::channel();
            // If the leadership ends first, the task ends without an answer, or its next append fails and it reads the
            // log.
            if task.send(Question { client, request, answer }).await.is_ok()
                && let Ok(answer) = answered.await
                && !matches!(answer, Err(KafkaError::CoordinatorLoadInProgress))
            {
                return answer;
            }
        }
        match leads(&self.images.load(), self.me, at) {
            Some(_) => Err(KafkaError::CoordinatorLoadInProgress),
            None => Err(KafkaError::NotCoordinator),
        }
    }
}
