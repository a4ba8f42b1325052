//! Sends commands to the deciding loop, and answers what needs no decision: whether this controller is active and may answer reads, and which
//! one is active otherwise.

use crate::decide::command::{Command, Reply};
use crate::decide::sessions::Sessions;
use crate::history_check::{AppliedReport, HistoryCheck};
use crate::limits::{COMMAND_QUEUE_MAX, REQUEST_DEADLINE};
use crate::quorum::{Lead, Quorum};
use parking_lot::Mutex;
use protocol::error::{ApiError, ErrorCode, Hint};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

/// What a command led to.
pub type Outcome = Result<Reply, ApiError>;

/// A queued command.
pub(super) struct Request {
    pub(super) command: Command,
    pub(super) arrived: Instant,
    pub(super) answer: oneshot::Sender<Outcome>,
}

/// Sends commands to the [`super::Decider`]. Cheap to clone.
#[derive(Clone)]
pub struct DeciderHandle {
    pub(super) queue: mpsc::Sender<Request>,
    pub(super) sessions: Arc<Mutex<Sessions>>,
    /// The term in which this controller is active.
    pub(crate) active: watch::Receiver<Option<u64>>,
    pub(super) quorum: Arc<Quorum>,
    pub(super) history: Arc<HistoryCheck>,
}

impl DeciderHandle {
    /// Queues a command and waits for its outcome.
    ///
    /// # Errors
    /// What `decide` refuses; `NotController` with a hint; `Overloaded` when the queue is full; `OutcomeUnknown` when
    /// the batch's fate is not known.
    pub async fn ask(&self, command: Command) -> Outcome {
        if !self.is_active() {
            return Err(self.not_controller());
        }
        let (answer, outcome) = oneshot::channel();
        let request = Request { command, arrived: Instant::now(), answer };
        if self.queue.try_send(request).is_err() {
            let text = format!("{COMMAND_QUEUE_MAX} commands wait for the metadata quorum");
            return Err(ApiError::new(ErrorCode::Overloaded, text));
        }
        match tokio::time::timeout(REQUEST_DEADLINE, outcome).await {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(_)) => Err(ApiError::new(ErrorCode::OutcomeUnknown, "the controller is stopping")),
            Err(_) => Err(ApiError::new(
                ErrorCode::Timeout,
                format!("the command was not decided within {REQUEST_DEADLINE:?}"),
            )),
        }
    }

    /// What this controller knows of brokers beside the image, shared with the heartbeat streams.
    pub fn sessions(&self) -> &Arc<Mutex<Sessions>> {
        &self.sessions
    }

    /// This controller leads and has passed the read barrier.
    pub fn is_active(&self) -> bool {
        self.active.borrow().is_some()
    }

    /// This controller is active, and no other one can be: it may answer reads from the committed image and renew leases.
    pub fn may_read(&self) -> bool {
        let active = *self.active.borrow();
        active.is_some_and(|term| self.quorum.is_fresh(term))
    }

    /// Takes note of what a broker has applied, while this controller is active.
    pub fn check_history(&self, report: AppliedReport) {
        let active = *self.active.borrow();
        let Some(term) = active else { return };
        if let Some(epoch) = report.epoch
            && report.confirms(self.quorum.feed())
        {
            self.sessions.lock().on_history_confirmed(epoch, report.applied);
        }
        self.history.check(term, report);
    }

    /// Time since this controller certainly had every confirmed change. None: it does not lead, or a broker knows of changes that it lacks.
    pub fn complete_ago(&self) -> Option<Duration> {
        let age = self.quorum.status().quorum_ack_age?;
        self.lost_changes().is_none().then_some(age)
    }

    /// Which nodes know of confirmed changes that this controller lacks, while it leads.
    pub fn lost_changes(&self) -> Option<String> {
        match *self.quorum.lead().borrow() {
            Lead::Me { term } => self.history.lost_in(term),
            _ => None,
        }
    }

    /// The error of a controller that is not active, with the address of the active one if known.
    pub fn not_controller(&self) -> ApiError {
        if let Some(why) = self.lost_changes() {
            return HistoryCheck::refusal(&why);
        }
        ApiError::new(ErrorCode::NotController, "this controller is not active").with_hint(self.hint())
    }

    /// Address of the active controller, if known.
    pub fn hint(&self) -> Hint {
        match &*self.quorum.lead().borrow() {
            Lead::Other { voter, node, .. } => {
                Hint { node_id: voter.id, host: node.host.clone(), port: node.port, leader_epoch: None }
            }
            Lead::Me { .. } => Hint { node_id: self.quorum.me().id, ..Hint::default() },
            Lead::Nobody => Hint::default(),
        }
    }
}
