//! Starts a task for each partition of a coordinators' topic that this broker begins to lead, and ends it with the
//! leadership.

use protocol::ids::{LeaderEpoch, TopicPartition};
use protocol::timers::Timers;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use transport::clock;
use transport::machine::{SpawnError, Worker};

use crate::decider::Decider;
use crate::handle::{Coordinators, Question};
use crate::jobs::{Jobs, NoJobs};
use crate::leaderships::{Leadership, Running};
use crate::partition_log::CoordinatorLog;
use crate::transaction_jobs::{Cluster, TransactionJobs};
use crate::{limits, task};

/// Starts the thread of all coordinators. It ends with `stop`.
pub fn start<C: Cluster, L: CoordinatorLog>(
    (groups, transactions): (&Coordinators, &Coordinators<transactions::Coordinator>),
    open_log: impl Fn(TopicPartition, LeaderEpoch) -> L + Clone + Send + 'static,
    cluster: C,
    timers: Timers,
    stop: CancellationToken,
) -> Result<Worker, SpawnError> {
    let cluster = Arc::new(cluster);
    let groups = Supervisor::new(groups, open_log.clone(), timers, |_| NoJobs);
    let jobs = move |epoch| TransactionJobs::new(Arc::clone(&cluster), epoch);
    let transactions = Supervisor::new(transactions, open_log, timers, jobs);
    let work = async move {
        tokio::select! {
            () = stop.cancelled() => {}
            ((), ()) = async { tokio::join!(groups.run(), transactions.run()) } => {}
        }
    };
    // The thread needs sockets to send markers to other brokers.
    Worker::start_with_sockets("coordinators", move || Ok::<_, SpawnError>(work))
}

/// Runs the coordinators of one more kind on the caller's thread, until the broker ends. `jobs` creates the job runner for a
/// leadership.
pub async fn supervise<D: Decider, L: CoordinatorLog, J: Jobs<D>>(
    coordinators: Coordinators<D>,
    open_log: impl Fn(TopicPartition, LeaderEpoch) -> L,
    timers: Timers,
    jobs: impl Fn(LeaderEpoch) -> J,
) {
    Supervisor::new(&coordinators, open_log, timers, jobs).run().await;
}

/// The task of one leadership. It ends when this is dropped, and whoever waits for an answer gets none.
struct Task<D: Decider> {
    questions: mpsc::Sender<Question<D>>,
    _task: JoinSet<()>,
}

/// Keeps a task running for each partition of one internal topic that this broker leads.
struct Supervisor<D: Decider, O, F> {
    coordinators: Coordinators<D>,
    /// Opens the log of a leadership.
    open_log: O,
    timers: Timers,
    /// Creates the job runner for a leadership.
    jobs: F,
    running: Running<Task<D>>,
}

impl<D, L, O, J, F> Supervisor<D, O, F>
where
    D: Decider,
    L: CoordinatorLog,
    O: Fn(TopicPartition, LeaderEpoch) -> L,
    J: Jobs<D>,
    F: Fn(LeaderEpoch) -> J,
{
    fn new(coordinators: &Coordinators<D>, open_log: O, timers: Timers, jobs: F) -> Self {
        Self { coordinators: coordinators.clone(), open_log, timers, jobs, running: Running::default() }
    }

    /// Follows the metadata until the broker ends.
    async fn run(mut self) {
        let mut images = self.coordinators.images.subscribe();
        loop {
            self.follow();
            if images.changed().await.is_err() {
                return;
            }
        }
    }

    fn follow(&mut self) {
        let Self { coordinators, open_log, timers, jobs, running } = self;
        let begin = |at: TopicPartition, leadership: Leadership| {
            let (questions, queue) = mpsc::channel(limits::QUEUE);
            let log = open_log(at, leadership.epoch);
            let mut task = JoinSet::new();
            task.spawn(task::run(Arc::new(log), jobs(leadership.epoch), queue, leadership.quiet_ms));
            Task { questions, _task: task }
        };
        let image = coordinators.images.load();
        if running.follow(&image, D::TOPIC, coordinators.me, (clock::now(), timers), begin) {
            let tasks = running.iter().map(|(at, _, task)| (at, task.questions.clone()));
            coordinators.tasks.store(Arc::new(tasks.collect()));
        }
    }
}
