//! The server side: runs each command of a stream in its own task, so that a client that reads no responses cannot
//! stall commands that have already started.

use super::{ENVELOPE_BYTES_MAX, Executor};
use crate::budget::{Budget, Held};
use crate::limits::{
    ADMIN_RESPONSE_BYTES_MAX, CALLS_IN_FLIGHT_MAX, COMMAND_ANSWER_FREE_BYTES, COMMAND_ANSWERS_BYTES,
    COMMANDS_PER_STREAM_MAX, SERVER_DEADLINE_MS,
};
use futures_util::future::{BoxFuture, Fuse, FutureExt};
use futures_util::stream::{BoxStream, StreamExt, unfold};
use protocol::error::{ApiError, ErrorCode};
use protocol::rpc::commands::AdminOutcome;
use protocol::rpc::convert::from_status;
use protocol::rpc::pb::admin::v1::{CommandRequest, CommandResponse};
use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tonic::{Status, Streaming};

/// Responses to a stream of commands.
pub type Answers = BoxStream<'static, Result<CommandResponse, Status>>;

/// Memory budget for responses that clients have not read yet. A response never waits for this budget.
static NOT_TAKEN: LazyLock<Budget> =
    LazyLock::new(|| Budget::new("command_answers_bytes", COMMAND_ANSWERS_BYTES, 0, Duration::ZERO));

/// An outcome, and its part of the budget.
pub(super) type Charged = (AdminOutcome, Option<Held>);

/// Charges an outcome to the budget, or replaces it by an error if there is no room for it.
pub(super) fn charged(outcome: AdminOutcome, budget: &Budget) -> Charged {
    let length = outcome.encoded_len();
    if length <= COMMAND_ANSWER_FREE_BYTES {
        return (outcome, None);
    }
    let why = match budget.try_take(length) {
        Some(held) if length + ENVELOPE_BYTES_MAX <= ADMIN_RESPONSE_BYTES_MAX => return (outcome, Some(held)),
        Some(_) => format!("is larger than {ADMIN_RESPONSE_BYTES_MAX} bytes"),
        None => "does not fit beside others that their clients have not taken".to_owned(),
    };
    let error = ApiError::new(ErrorCode::OutcomeUnknown, format!("the command was done, but its response {why}"));
    (AdminOutcome::Refused(error.into()), None)
}

/// Carries out commands that come on streams. Clones share one limit on how many are worked on at once.
#[derive(Debug, Clone)]
pub struct CommandRunner(Arc<Semaphore>);

impl Default for CommandRunner {
    fn default() -> Self {
        Self::at_once(CALLS_IN_FLIGHT_MAX)
    }
}

impl CommandRunner {
    pub(crate) fn at_once(commands: usize) -> Self {
        Self(Arc::new(Semaphore::new(commands)))
    }

    #[cfg(test)]
    pub(crate) fn free(&self) -> usize {
        self.0.available_permits()
    }

    /// Executes every command until the request stream ends. When `stop` completes, the client is asked to send no
    /// more.
    pub fn answers<E: Executor>(
        &self,
        executor: &E,
        requests: Streaming<CommandRequest>,
        stop: impl Future<Output = ()> + Send + 'static,
    ) -> Answers {
        let stream = Stream {
            executor: executor.clone(),
            runner: self.clone(),
            requests: Some(requests),
            stop: stop.boxed().fuse(),
            begun: JoinSet::new(),
            broken: None,
        };
        unfold(stream, |mut stream| async move { stream.next().await.map(|response| (response, stream)) }).boxed()
    }

    /// The outcome of one command, within its time and the limits of this node.
    pub(super) async fn outcome<E: Executor>(self, executor: E, request: CommandRequest) -> AdminOutcome {
        let Some(command) = request.command else {
            let limit = "the commands of this node's version; upgrade the node for newer ones";
            return AdminOutcome::Refused(ApiError::bad(ErrorCode::InvalidRequest, "command", "unknown", limit).into());
        };
        let Ok(_permit) = self.0.try_acquire() else {
            let text = format!("{CALLS_IN_FLIGHT_MAX} commands are being worked on");
            return AdminOutcome::Refused(ApiError::new(ErrorCode::Overloaded, text).into());
        };
        let within = Some(u64::from(request.within_ms)).filter(|ms| *ms > 0).unwrap_or(SERVER_DEADLINE_MS);
        let within = Duration::from_millis(within.min(SERVER_DEADLINE_MS));
        let refusal = match tokio::time::timeout(within, executor.execute(command)).await {
            Ok(Ok(outcome)) => return outcome,
            Ok(Err(status)) => from_status(&status),
            Err(_) => ApiError::new(ErrorCode::Timeout, format!("not done within {} ms", within.as_millis())),
        };
        AdminOutcome::Refused(refusal.into())
    }
}

struct Stream<E> {
    executor: E,
    runner: CommandRunner,
    /// `None` once the request stream has ended.
    requests: Option<Streaming<CommandRequest>>,
    /// Completes when the client should be asked to send no more commands.
    stop: Fuse<BoxFuture<'static, ()>>,
    /// Commands that are being carried out, and aborted with the stream.
    begun: JoinSet<(CommandResponse, Option<Held>)>,
    /// The error that ended the request stream early. It is sent after the responses to all earlier commands.
    broken: Option<Status>,
}

impl<E: Executor> Stream<E> {
    async fn next(&mut self) -> Option<Result<CommandResponse, Status>> {
        loop {
            if self.requests.is_none() && self.begun.is_empty() {
                return self.broken.take().map(Err);
            }
            let has_room = self.requests.is_some() && self.begun.len() < COMMANDS_PER_STREAM_MAX;
            tokio::select! {
                biased;
                Some(done) = self.begun.join_next() => {
                    // Joining fails only during runtime shutdown. The budget is released here, as the client is taking
                    // the response.
                    if let Ok((response, _held)) = done {
                        return Some(Ok(response));
                    }
                }
                request = async { self.requests.as_mut()?.next().await }, if has_room => match request {
                    Some(Ok(request)) => self.begin(request),
                    ended => {
                        self.requests = None;
                        self.broken = ended.and_then(Result::err);
                    }
                },
                () = &mut self.stop => return Some(Ok(CommandResponse { id: 0, outcome: None })),
            }
        }
    }

    fn begin(&mut self, request: CommandRequest) {
        let id = request.id;
        let outcome = self.runner.clone().outcome(self.executor.clone(), request);
        self.begun.spawn(async move {
            // Catch panics, so that the sender of the command does not have to wait for its deadline.
            let outcome = AssertUnwindSafe(outcome).catch_unwind().await.unwrap_or_else(|_| {
                AdminOutcome::Refused(
                    ApiError::new(ErrorCode::Internal, "the command failed; its effect is unknown").into(),
                )
            });
            let (outcome, held) = charged(outcome, &NOT_TAKEN);
            (CommandResponse { id, outcome: Some(outcome) }, held)
        });
    }
}
