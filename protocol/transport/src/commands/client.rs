//! The client side: sends commands, and routes each response to the caller that is waiting for it.

use super::{ENVELOPE_BYTES_MAX, response, unexpected};
use crate::channel::{Channel, admin_client};
use crate::limits::{ADMIN_REQUEST_BYTES_MAX, COMMANDS_PER_STREAM_MAX, MESSAGE_FREE_BYTES};
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use prost::Message;
use protocol::error::{ApiError, Effect, ErrorCode};
use protocol::rpc::commands::{AdminCommand, AdminOutcome, AdminRequest};
use protocol::rpc::convert::{from_status, status};
use protocol::rpc::pb::admin::v1::{CommandRequest, CommandResponse};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status};

/// Calls to one node. Commands share a stream, which is opened by the first command and reopened by the next command
/// after it ends.
#[derive(Debug)]
pub struct Calls {
    channel: Channel,
    stream: Mutex<Option<Arc<CommandStream>>>,
}

/// One stream, and who waits for a response on it.
#[derive(Debug)]
pub(super) struct CommandStream {
    state: Mutex<State>,
    /// Permits for commands in flight. Further commands wait on the client, where they can still be withdrawn.
    unanswered: Semaphore,
}

#[derive(Debug)]
struct State {
    last_id: u64,
    /// None: the stream takes no new commands.
    requests: Option<mpsc::Sender<CommandRequest>>,
    callers: BTreeMap<u64, Caller>,
}

#[derive(Debug)]
struct Caller {
    outcome: oneshot::Sender<Result<AdminOutcome, Status>>,
    deadline: Instant,
    /// The command was handed to the connection.
    sent: bool,
}

/// A caller's entry in a stream, removed when the caller stops waiting.
struct Slot {
    stream: Arc<CommandStream>,
    id: u64,
    requests: mpsc::Sender<CommandRequest>,
    outcome: oneshot::Receiver<Result<AdminOutcome, Status>>,
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.stream.state.lock().callers.remove(&self.id);
    }
}

impl CommandStream {
    /// Registers a caller. Returns `None` if the stream accepts no new commands.
    fn enter(self: &Arc<Self>, deadline: Instant) -> Option<Slot> {
        let mut state = self.state.lock();
        let requests = state.requests.clone()?;
        state.last_id += 1;
        let (sender, outcome) = oneshot::channel();
        let id = state.last_id;
        state.callers.insert(id, Caller { outcome: sender, deadline, sent: false });
        Some(Slot { stream: Arc::clone(self), id, requests, outcome })
    }

    /// Waits until a command may be sent. None: its caller has stopped waiting.
    async fn ready_to_send(self: Arc<Self>, mut request: CommandRequest) -> Option<CommandRequest> {
        let permit = self.unanswered.acquire().await.ok()?;
        let mut state = self.state.lock();
        let caller = state.callers.get_mut(&request.id)?;
        caller.sent = true;
        request.within_ms = millis(caller.deadline.saturating_duration_since(Instant::now()));
        // `on_response` gives it back.
        permit.forget();
        Some(request)
    }

    fn on_response(&self, response: CommandResponse) {
        if response.id == 0 {
            return self.close();
        }
        self.unanswered.add_permits(1);
        let Some(caller) = self.state.lock().callers.remove(&response.id) else { return };
        let _caller_may_be_gone = caller.outcome.send(outcome(response));
    }

    /// Stops accepting commands. The node sees the request stream end once the queued commands have been sent.
    fn close(&self) {
        self.state.lock().requests = None;
    }

    /// Gives everybody who still waits an outcome.
    fn end(&self, why: &Status) {
        let callers = {
            let mut state = self.state.lock();
            state.requests = None;
            std::mem::take(&mut state.callers)
        };
        for caller in callers.into_values() {
            let outcome = if caller.sent { why.clone() } else { not_sent(why) };
            let _caller_may_be_gone = caller.outcome.send(Err(outcome));
        }
    }

    #[cfg(test)]
    pub(super) fn callers(&self) -> usize {
        self.state.lock().callers.len()
    }

    #[cfg(test)]
    pub(super) fn is_open(&self) -> bool {
        self.state.lock().requests.is_some()
    }
}

fn millis(time: Duration) -> u32 {
    u32::try_from(time.as_millis()).unwrap_or(u32::MAX).max(1)
}

fn outcome(response: CommandResponse) -> Result<AdminOutcome, Status> {
    match response.outcome {
        Some(AdminOutcome::Refused(error)) => Err(status(error.into())),
        Some(outcome) => Ok(outcome),
        None => Err(unexpected()),
    }
}

fn ended() -> Status {
    Status::unavailable("the stream of commands ended")
}

/// The error for commands that were already sent when the stream broke. Even if a refusal ended the stream, the outcome
/// of each command is unknown.
fn broke(why: &Status) -> Status {
    Status::unavailable(format!("the stream of commands broke: {}", why.message()))
}

/// A definite refusal, for a command that was not sent. If the node refused the whole stream, its reason holds for each command.
fn not_sent(why: &Status) -> Status {
    if from_status(why).code.effect() == Effect::None {
        return why.clone();
    }
    let text = format!("the command was not sent: {}", why.message());
    status(ApiError::new(ErrorCode::NotReachable, text))
}

impl Calls {
    /// Over this channel. Sends nothing before the first command.
    pub fn new(channel: Channel) -> Self {
        Self { channel, stream: Mutex::new(None) }
    }

    /// The channel, for calls that are no commands.
    pub fn channel(&self) -> Channel {
        self.channel.clone()
    }

    /// Registers a caller with the open stream, or with a new one. The caller is registered before a new stream's task
    /// starts, so it learns why the node is unreachable even if the stream fails at once.
    fn enter(&self, deadline: Instant) -> Slot {
        let mut stream = self.stream.lock();
        if let Some(slot) = stream.as_ref().and_then(|stream| stream.enter(deadline)) {
            return slot;
        }
        let (requests, receiver) = mpsc::channel(COMMANDS_PER_STREAM_MAX);
        let state = Mutex::new(State { last_id: 0, requests: Some(requests), callers: BTreeMap::new() });
        let opened =
            stream.insert(Arc::new(CommandStream { state, unanswered: Semaphore::new(COMMANDS_PER_STREAM_MAX) }));
        let slot = opened.enter(deadline).expect("nothing has ended this stream yet");
        tokio::spawn(run(self.channel(), receiver, EndGuard(Arc::clone(opened))));
        slot
    }

    /// Sends a command and waits for its response; see [`Self::execute`].
    pub async fn command<R: AdminRequest>(
        &self,
        request: R,
        within: Duration,
    ) -> Result<Response<R::Response>, Status> {
        response::<R>(self.execute(request.into(), within).await?)
    }

    /// Sends a command and waits for its outcome. If the caller stops waiting before the command is sent, the command
    /// is withdrawn. The node works on the command for at most `within`, counted from its arrival.
    pub fn execute(&self, command: AdminCommand, within: Duration) -> BoxFuture<'_, Result<AdminOutcome, Status>> {
        // Boxed, so that it is compiled once.
        Box::pin(async move {
            if command.encoded_len() + ENVELOPE_BYTES_MAX > MESSAGE_FREE_BYTES {
                return self.execute_alone(command, within).await;
            }
            let mut slot = self.enter(Instant::now() + within);
            let request = CommandRequest { id: slot.id, within_ms: 0, command: Some(command) };
            if slot.requests.send(request).await.is_err() {
                tracing::debug!(id = slot.id, "the stream ended before the command was sent");
            }
            (&mut slot.outcome).await.unwrap_or_else(|_| Err(ended()))
        })
    }

    /// Sends a command on a stream of its own, because a large command may have to wait for the node's memory budget
    /// and would block the others. An oversized command is refused before it is sent, since an error during sending
    /// would leave its outcome unknown.
    async fn execute_alone(&self, command: AdminCommand, within: Duration) -> Result<AdminOutcome, Status> {
        let request = CommandRequest { id: 1, within_ms: millis(within), command: Some(command) };
        let bytes = request.encoded_len();
        if bytes > ADMIN_REQUEST_BYTES_MAX {
            let limit = format!("at most {ADMIN_REQUEST_BYTES_MAX} bytes; ask for less at a time");
            return Err(status(ApiError::bad(ErrorCode::InvalidRequest, "command", format!("{bytes} bytes"), limit)));
        }
        let mut responses = admin_client(self.channel()).commands(tokio_stream::once(request)).await?.into_inner();
        let mut found = Err(ended());
        while let Some(response) = responses.message().await? {
            if response.id != 0 {
                found = outcome(response);
            }
        }
        found
    }

    #[cfg(test)]
    pub(super) fn stream(&self) -> Option<Arc<CommandStream>> {
        self.stream.lock().clone()
    }
}

impl Drop for Calls {
    fn drop(&mut self) {
        if let Some(stream) = self.stream.get_mut() {
            stream.close();
        }
    }
}

/// Ends the stream for its callers even if the runtime that reads it is shut down.
struct EndGuard(Arc<CommandStream>);

impl Drop for EndGuard {
    fn drop(&mut self) {
        self.0.end(&ended());
    }
}

/// Sends requests and hands out responses until the stream ends.
async fn run(channel: Channel, requests: mpsc::Receiver<CommandRequest>, guard: EndGuard) {
    let stream = Arc::clone(&guard.0);
    let requests = ReceiverStream::new(requests).filter_map(move |request| Arc::clone(&stream).ready_to_send(request));
    let responses = admin_client(channel).commands(requests).await;
    let why = match responses.map(Response::into_inner) {
        Err(refused) if from_status(&refused).code.effect() == Effect::None => refused,
        Err(broken) => broke(&broken),
        Ok(mut responses) => loop {
            match responses.message().await {
                Ok(Some(response)) => guard.0.on_response(response),
                Ok(None) => break ended(),
                Err(broken) => break broke(&broken),
            }
        },
    };
    guard.0.end(&why);
}
