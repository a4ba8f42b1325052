//! Raft between controllers, receiving side. Cluster, incarnation and both voters are checked before the payload is read, so that a message
//! for a former disk at this address is refused.

use super::{Answer, Context};
use crate::limits::{SNAPSHOT_BYTES_MAX, SNAPSHOT_DEADLINE_BASE, deadline_for};
use crate::quorum::transport::Call;
use crate::quorum::{ServeError, VoterId};
use bytes::{Bytes, BytesMut};
use futures_util::stream::{BoxStream, Stream, StreamExt};
use protocol::error::{ApiError, ErrorCode};
use protocol::identity::NodeRole;
use protocol::rpc::convert;
use protocol::rpc::pb::raft::v1::raft_server::Raft;
use protocol::rpc::pb::raft::v1::{RaftMessage, SnapshotChunk};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};
use transport::peer::Caller;

/// Version of the payload encoding: messages of the Raft library in postcard format.
pub(super) const RAFT_FORMAT: u32 = 1;

pub(super) struct RaftService(pub(super) Arc<Context>);

impl Context {
    /// Admits a message for Raft. This voter may have missed the change that replaced the sender's disk, and can learn of it only by
    /// electing and following a leader. To Raft each disk is a node of its own, so a former one is like any voter that was removed: it
    /// wins no majority, because most of the old voters have the change.
    fn admit(&self, caller: Caller, message: &RaftMessage) -> Result<(), ApiError> {
        let from = self.addressed(caller, message, false)?;
        // Every incarnation but the first begins with a snapshot, so a voter that has applied nothing since its start belongs to the first.
        let ours = self.feed.image().cluster.incarnation.max(1);
        if from.id != message.to && message.cluster.as_ref().is_some_and(|cluster| cluster.incarnation.max(1) == ours) {
            return Ok(());
        }
        self.quorum.check_sender(from).map_err(refusal)
    }

    /// The sender of a message to this voter. With `anyone`, the message may also be to whichever voter has this controller id.
    fn addressed(&self, caller: Caller, message: &RaftMessage, anyone: bool) -> Result<VoterId, ApiError> {
        caller.speaks_for("from", NodeRole::Controller, message.from)?;
        self.check(message.cluster.as_ref(), true)?;
        if message.format != RAFT_FORMAT {
            return Err(ApiError::bad(ErrorCode::InvalidRequest, "format", message.format, RAFT_FORMAT));
        }
        let to = VoterId { id: message.to, directory: convert::uuid("to_directory", &message.to_directory)? };
        let me = self.quorum.me();
        let is_to_me = to == me || (anyone && to.id == me.id && to.directory.is_nil());
        if !is_to_me {
            let limit = format!("{me}, the voter at this address");
            return Err(ApiError::bad(ErrorCode::InvalidRequest, "to", to, limit));
        }
        let directory = convert::uuid("from_directory", &message.from_directory)?;
        Ok(VoterId { id: message.from, directory })
    }

    fn answer(&self, to: &RaftMessage, payload: Bytes) -> RaftMessage {
        RaftMessage {
            cluster: Some(convert::cluster_ref(self.cluster_id, self.feed.image().cluster.incarnation)),
            from: to.to,
            from_directory: to.to_directory.clone(),
            to: to.from,
            to_directory: to.from_directory.clone(),
            format: RAFT_FORMAT,
            payload,
            disk_counters: Bytes::new(),
        }
    }

    async fn install(self: Arc<Self>, caller: Caller, chunks: Streaming<SnapshotChunk>) -> Result<RaftMessage, Status> {
        let admit = |head: &RaftMessage| self.admit(caller, head).map(|()| self.reception.begin());
        let (head, data) = collect(chunks, admit, SNAPSHOT_DEADLINE_BASE, &self.stopping).await?;
        let payload = self.quorum.serve_snapshot(&head.payload, data).await.map_err(refusal)?;
        Ok(self.answer(&head, payload))
    }

    async fn unary(&self, call: Call, request: Request<RaftMessage>) -> Answer<RaftMessage> {
        let caller = self.guard.admit(request.extensions(), Some(NodeRole::Controller))?;
        let message = request.into_inner();
        // These may come from a disk that is no member yet.
        let may_be_new = matches!(call, Call::Describe | Call::Join);
        let from = self.addressed(caller, &message, may_be_new)?;
        if !may_be_new {
            self.admit(caller, &message)?;
        }
        let payload = match call {
            Call::Join => self.quorum.serve_join(from, &message.payload).await,
            _ => self.quorum.serve(call, message.payload.clone()).await,
        };
        let disk_counters = if matches!(call, Call::Vote) { self.disk_counters.encoded().into() } else { Bytes::new() };
        Ok(Response::new(RaftMessage { disk_counters, ..self.answer(&message, payload.map_err(refusal)?) }))
    }
}

/// The snapshot that is being received. A newer one replaces it: its sender no longer leads or has given up, and memory is limited.
#[derive(Debug, Default)]
pub(crate) struct IncomingSnapshot(parking_lot::Mutex<CancellationToken>);

impl IncomingSnapshot {
    fn begin(&self) -> CancellationToken {
        let begun = CancellationToken::new();
        std::mem::replace(&mut *self.0.lock(), begun.clone()).cancel();
        begun
    }
}

fn refusal(error: ServeError) -> ApiError {
    let code = match error {
        ServeError::Malformed(_) | ServeError::Inadmissible(_) => ErrorCode::InvalidRequest,
        ServeError::JustStarted | ServeError::NotVoting | ServeError::AnotherDirectory { .. } => {
            ErrorCode::RefusedBySafetyRule
        }
        ServeError::DiskFull => ErrorCode::DiskFull,
        ServeError::Stopped(_) => ErrorCode::ShuttingDown,
    };
    ApiError::new(code, error.to_string())
}

fn missing(what: &str) -> ApiError {
    ApiError::bad(ErrorCode::InvalidRequest, "snapshot", what, "head, data, last chunk")
}

/// Receives a snapshot: its head, and data with the announced length and checksum. Gives up at the deadline for that length, when the node
/// stops, and when the token from `admit` is cancelled because another snapshot begins.
async fn collect(
    mut chunks: impl Stream<Item = Result<SnapshotChunk, Status>> + Unpin,
    admit: impl FnOnce(&RaftMessage) -> Result<CancellationToken, ApiError>,
    base: Duration,
    stopping: &CancellationToken,
) -> Result<(RaftMessage, Bytes), Status> {
    let begun = Instant::now();
    let first = chunk_by(&mut chunks, begun + base, stopping, &CancellationToken::new()).await?;
    let head = first.head.clone().ok_or_else(|| missing("without a head"))?;
    let replaced = admit(&head)?;
    let total = usize::try_from(first.total_bytes.min(SNAPSHOT_BYTES_MAX)).expect("the limit fits a usize");
    if first.total_bytes > SNAPSHOT_BYTES_MAX {
        let limit = format!("at most {SNAPSHOT_BYTES_MAX}");
        return Err(ApiError::bad(ErrorCode::InvalidRequest, "total_bytes", first.total_bytes, limit).into());
    }
    let deadline = begun + deadline_for(base, total);
    let mut data = BytesMut::new();
    loop {
        let chunk = chunk_by(&mut chunks, deadline, stopping, &replaced).await?;
        data.extend_from_slice(&chunk.data);
        if data.len() > total {
            return Err(missing("longer than announced").into());
        }
        if chunk.last {
            if data.len() != total || crc32c::crc32c(&data) != chunk.crc32c {
                return Err(missing("not what its length and checksum say").into());
            }
            return Ok((head, data.freeze()));
        }
    }
}

async fn chunk_by(
    chunks: &mut (impl Stream<Item = Result<SnapshotChunk, Status>> + Unpin),
    deadline: Instant,
    stopping: &CancellationToken,
    replaced: &CancellationToken,
) -> Result<SnapshotChunk, Status> {
    tokio::select! {
        () = replaced.cancelled() => {
            let text = "another snapshot began to arrive, this one is given up";
            Err(ApiError::new(ErrorCode::SubscriptionReplaced, text).into())
        }
        () = stopping.cancelled() => Err(ApiError::new(ErrorCode::ShuttingDown, "this controller is stopping").into()),
        chunk = tokio::time::timeout_at(deadline, chunks.next()) => match chunk {
            Ok(Some(chunk)) => chunk,
            Ok(None) => Err(missing("cut off").into()),
            Err(_) => Err(ApiError::new(ErrorCode::Timeout, "the snapshot did not arrive in time").into()),
        },
    }
}

/// Checks the head of each message on a stream of appends.
struct AppendChecker {
    context: Arc<Context>,
    caller: Caller,
    messages: Streaming<RaftMessage>,
    /// Head of the last message that passed: responses go to its sender.
    heads: watch::Sender<RaftMessage>,
    refused: oneshot::Sender<ApiError>,
}

impl AppendChecker {
    async fn next(gate: Option<Self>) -> Option<(Bytes, Option<Self>)> {
        let mut gate = gate?;
        let message = gate.messages.message().await.ok()??;
        if let Err(error) = gate.context.admit(gate.caller, &message) {
            let _stream_may_be_gone = gate.refused.send(error);
            return None;
        }
        let payload = message.payload.clone();
        gate.heads.send_replace(RaftMessage { payload: Bytes::new(), ..message });
        Some((payload, Some(gate)))
    }
}

#[tonic::async_trait]
impl Raft for RaftService {
    type AppendStream = BoxStream<'static, Result<RaftMessage, Status>>;
    type InstallSnapshotStream = BoxStream<'static, Result<RaftMessage, Status>>;

    async fn append(&self, request: Request<Streaming<RaftMessage>>) -> Answer<Self::AppendStream> {
        let caller = self.0.guard.admit(request.extensions(), Some(NodeRole::Controller))?;
        // The first message that is refused ends the requests, and its error ends the responses.
        let (refused, refusals) = oneshot::channel();
        let (heads, mut answers_to) = watch::channel(RaftMessage::default());
        let gate =
            AppendChecker { context: Arc::clone(&self.0), caller, messages: request.into_inner(), heads, refused };
        let admitted = futures_util::stream::unfold(Some(gate), AppendChecker::next).boxed();
        let context = Arc::clone(&self.0);
        let answers = self.0.quorum.serve_appends(admitted).map(move |answer| match answer {
            Ok(payload) => Ok(context.answer(&answers_to.borrow_and_update(), payload)),
            Err(error) => Err(refusal(error).into()),
        });
        let last = futures_util::stream::once(refusals);
        let last =
            last.filter_map(|refused: Result<ApiError, _>| std::future::ready(refused.ok().map(|e| Err(e.into()))));
        Ok(Response::new(answers.chain(last).take_until(self.0.stopping.clone().cancelled_owned()).boxed()))
    }

    async fn append_once(&self, request: Request<RaftMessage>) -> Answer<RaftMessage> {
        self.0.unary(Call::Append, request).await
    }

    async fn vote(&self, request: Request<RaftMessage>) -> Answer<RaftMessage> {
        self.0.unary(Call::Vote, request).await
    }

    async fn pre_vote(&self, request: Request<RaftMessage>) -> Answer<RaftMessage> {
        self.0.unary(Call::PreVote, request).await
    }

    async fn transfer_leader(&self, request: Request<RaftMessage>) -> Answer<RaftMessage> {
        self.0.unary(Call::TransferLeader, request).await
    }

    async fn would_lead(&self, request: Request<RaftMessage>) -> Answer<RaftMessage> {
        self.0.unary(Call::WouldLead, request).await
    }

    async fn describe(&self, request: Request<RaftMessage>) -> Answer<RaftMessage> {
        self.0.unary(Call::Describe, request).await
    }

    async fn join(&self, request: Request<RaftMessage>) -> Answer<RaftMessage> {
        self.0.unary(Call::Join, request).await
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<SnapshotChunk>>,
    ) -> Answer<Self::InstallSnapshotStream> {
        let caller = self.0.guard.admit(request.extensions(), Some(NodeRole::Controller))?;
        let installing = Arc::clone(&self.0).install(caller, request.into_inner());
        Ok(Response::new(futures_util::stream::once(installing).boxed()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn first(total_bytes: u64) -> SnapshotChunk {
        SnapshotChunk { head: Some(RaftMessage::default()), total_bytes, ..SnapshotChunk::default() }
    }

    async fn refusal_of(chunks: Vec<SnapshotChunk>, base: Duration, stopping: &CancellationToken) -> ErrorCode {
        let chunks = futures_util::stream::iter(chunks.into_iter().map(Ok)).chain(futures_util::stream::pending());
        let refused = collect(chunks, |_| Ok(CancellationToken::new()), base, stopping)
            .await
            .expect_err("it never arrives whole");
        convert::from_status(&refused).code
    }

    #[tokio::test]
    async fn an_incomplete_snapshot_is_given_up_at_its_deadline_and_when_the_node_stops() {
        let (soon, running) = (Duration::from_millis(5), CancellationToken::new());
        assert_eq!(refusal_of(vec![], soon, &running).await, ErrorCode::Timeout);
        assert_eq!(refusal_of(vec![first(10)], soon, &running).await, ErrorCode::Timeout);
        running.cancel();
        let long = Duration::from_secs(3600);
        assert_eq!(refusal_of(vec![first(10)], long, &running).await, ErrorCode::ShuttingDown);
    }

    #[tokio::test]
    async fn a_newer_snapshot_replaces_the_one_being_received() {
        let (long, running) = (Duration::from_secs(3600), CancellationToken::new());
        let reception = IncomingSnapshot::default();
        let chunks = || futures_util::stream::iter([Ok(first(10))]).chain(futures_util::stream::pending());
        let mut older = Box::pin(collect(chunks(), |_| Ok(reception.begin()), long, &running));
        assert!(futures_util::poll!(&mut older).is_pending());
        let mut newer = Box::pin(collect(chunks(), |_| Ok(reception.begin()), long, &running));
        assert!(futures_util::poll!(&mut newer).is_pending());
        let ended = convert::from_status(&older.await.expect_err("ended by the newer one"));
        assert_eq!(ended.code, ErrorCode::SubscriptionReplaced, "{ended}");
        assert!(futures_util::poll!(&mut newer).is_pending());
    }

    #[tokio::test]
    async fn a_snapshot_of_more_bytes_than_allowed_or_announced_is_refused() {
        let (long, running) = (Duration::from_secs(3600), CancellationToken::new());
        assert_eq!(refusal_of(vec![first(SNAPSHOT_BYTES_MAX + 1)], long, &running).await, ErrorCode::InvalidRequest);
        let longer = SnapshotChunk { data: Bytes::from_static(b"eleven bytes"), ..SnapshotChunk::default() };
        assert_eq!(refusal_of(vec![first(10), longer], long, &running).await, ErrorCode::InvalidRequest);
    }
}
