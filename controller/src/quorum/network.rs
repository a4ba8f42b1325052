//! openraft's network over a [`Transport`]. Every request has a deadline, and a failure is never mistaken for a granted
//! vote. Heartbeats to a member share one stream, and entries use another. On the stream of entries, a request that
//! only announces the commit index is held back briefly, in case a request with entries follows and replaces it.

use super::admission::{self, Inadmissible, SentAppend};
use super::snapshot::{ImageBytes, Snapshot};
use super::transport::{Call, ConnectionError, Lane, Peer, Replies, Transport};
use super::types::alias::{RPCError, Vote};
use super::types::{SnapshotHead, TypeConfig, VoterId, VoterNode, VoterSpec, encode};
use super::wire::SentVoteRequest;
use crate::limits::{
    APPEND_DEADLINE_BASE, APPENDS_IN_FLIGHT, COMMIT_NOTICE_DELAY, HEARTBEATS_UNANSWERED_MAX, SNAPSHOT_DEADLINE_BASE,
    deadline_for,
};
use bytes::Bytes;
use futures_util::future::{BoxFuture, OptionFuture, TryFutureExt};
use futures_util::stream::{BoxStream, Stream, StreamExt};
use openraft::OptionalSend;
use openraft::errors::{NetworkError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::{RPCOption, RPCTypes, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, StreamAppendResult, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use parking_lot::Mutex;
use prost::Message;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, Sleep};
use tokio_stream::wrappers::ReceiverStream;

/// Makes clients for other members.
#[derive(Clone)]
pub(super) struct Factory {
    pub(super) me: VoterId,
    pub(super) transport: Arc<dyn Transport>,
    /// Addresses from the configuration. They override those in the membership.
    pub(super) addresses: BTreeMap<VoterId, VoterNode>,
}

impl Factory {
    fn peer(&self, voter: VoterId, node: &VoterNode, lane: Lane) -> Peer {
        let node = self.addresses.get(&voter).unwrap_or(node);
        Peer { voter, host: node.host.clone(), port: node.port, lane }
    }

    fn client(&self, voter: VoterId, node: &VoterNode, lane: Lane) -> Client {
        let (peer, transport) = (self.peer(voter, node, lane), Arc::clone(&self.transport));
        Client { me: self.me, peer, transport, heartbeats: Mutex::default() }
    }

    /// The address of `known` with a nil directory id. This reaches whichever node has that controller id, even if its
    /// disk was replaced.
    pub(super) fn anyone(&self, known: &VoterSpec) -> VoterSpec {
        let node = self.addresses.get(&known.voter).unwrap_or(&known.node).clone();
        VoterSpec { voter: VoterId { directory: uuid::Uuid::nil(), ..known.voter }, node }
    }

    /// Whether a connection to the member fails outright, as when its process has ended. False if it is merely slow or
    /// silent.
    pub(super) async fn is_unreachable(&self, voter: VoterId, node: &VoterNode, deadline: Duration) -> bool {
        let answer = self.transport.call(self.peer(voter, node, Lane::Control), Call::Describe, Bytes::new(), deadline);
        matches!(answer.await, Err(ConnectionError::Unreachable(_)))
    }

    /// Sends a member a request that is not part of Raft. Such requests and their answers are Protobuf.
    pub(super) async fn ask<A: Message + Default>(
        &self,
        voter: VoterId,
        node: &VoterNode,
        call: Call,
        request: Bytes,
        deadline: Duration,
    ) -> Result<A, String> {
        let answer = self.transport.call(self.peer(voter, node, Lane::Control), call, request, deadline).await;
        A::decode(answer.map_err(|error| error.to_string())?).map_err(|error| error.to_string())
    }
}

impl RaftNetworkFactory<TypeConfig> for Factory {
    type Network = Client;

    async fn new_client(&mut self, target: VoterId, node: &VoterNode) -> Client {
        self.client(target, node, Lane::Entries)
    }

    async fn new_heartbeat_client(&mut self, target: VoterId, node: &VoterNode) -> Client {
        self.client(target, node, Lane::Control)
    }

    async fn new_snapshot_client(&mut self, target: VoterId, node: &VoterNode) -> Client {
        self.client(target, node, Lane::Snapshots)
    }
}

pub(super) struct Client {
    me: VoterId,
    peer: Peer,
    transport: Arc<dyn Transport>,
    /// The stream that carried the last heartbeat, kept for the next. It is in a mutex only because openraft requires
    /// clients to be `Sync`.
    heartbeats: Mutex<Option<Heartbeats>>,
}

/// A stream of heartbeats to one follower, which costs half as much as a separate call for each. Answers arrive in
/// order. `send` skips late answers to earlier heartbeats, so the stream survives a follower that is briefly slow.
struct Heartbeats {
    requests: mpsc::Sender<Bytes>,
    answers: Replies,
    unanswered: usize,
}

impl Heartbeats {
    /// Opens the stream without waiting, so that the first heartbeat is sent together with the request to open it.
    fn open(transport: &dyn Transport, peer: Peer, setup: Duration) -> Self {
        let (requests, receiver) = mpsc::channel(HEARTBEATS_UNANSWERED_MAX);
        let answers = transport.appends(peer, ReceiverStream::new(receiver).boxed(), setup);
        Self { requests, answers: answers.try_flatten_stream().boxed(), unanswered: 0 }
    }

    /// Sends a heartbeat and waits for its answer. The caller may stop waiting at any time.
    async fn send(&mut self, request: Bytes) -> Result<Bytes, ConnectionError> {
        if self.unanswered >= HEARTBEATS_UNANSWERED_MAX || self.requests.try_send(request).is_err() {
            return Err(ended());
        }
        self.unanswered += 1;
        loop {
            let answer = self.answers.next().await.unwrap_or_else(|| Err(ended()))?;
            self.unanswered -= 1;
            if self.unanswered == 0 {
                return Ok(answer);
            }
        }
    }
}

fn ended() -> ConnectionError {
    ConnectionError::Unreachable("the stream of appends ended".to_owned())
}

impl Client {
    /// Sends a heartbeat and waits for its answer; the caller sets the deadline. `setup` limits the opening of a stream.
    async fn heartbeat(&mut self, request: Bytes, setup: Duration) -> Result<Bytes, ConnectionError> {
        let (transport, peer, kept) = (&*self.transport, &self.peer, self.heartbeats.get_mut());
        // The stream may have ended, for example because its peer has restarted.
        if let Some(heartbeats) = kept {
            match heartbeats.send(request.clone()).await {
                Ok(answer) => return Ok(answer),
                Err(_) => *kept = None,
            }
        }
        let answer = kept.insert(Heartbeats::open(transport, peer.clone(), setup)).send(request).await;
        if answer.is_err() {
            *kept = None;
        }
        answer
    }

    fn rpc_error(&self, action: RPCTypes, error: ConnectionError) -> RPCError {
        rpc_error(self.me, self.peer.voter, action, error)
    }

    /// Votes and hand-overs use the control lane, whichever client openraft calls.
    async fn control(
        &self,
        call: Call,
        action: RPCTypes,
        request: &impl Serialize,
        option: &RPCOption,
    ) -> Result<Bytes, RPCError> {
        let peer = Peer { lane: Lane::Control, ..self.peer.clone() };
        let answer = self.transport.call(peer, call, encode(request), option.soft_ttl()).await;
        answer.map_err(|e| self.rpc_error(action, e))
    }

    async fn ask_for_vote(
        &self,
        call: Call,
        request: &VoteRequest<TypeConfig>,
        option: &RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError> {
        let bytes = self.control(call, RPCTypes::Vote, &SentVoteRequest::of(request), option).await?;
        admitted(&bytes, |answer| admission::voted(answer, self.me, request.vote.leader_id.term))
    }
}

fn rpc_error(me: VoterId, target: VoterId, action: RPCTypes, error: ConnectionError) -> RPCError {
    match error {
        ConnectionError::Unreachable(_) => RPCError::Unreachable(Unreachable::new(&error)),
        ConnectionError::Timeout(timeout) => RPCError::Timeout(Timeout { action, id: me, target, timeout }),
        ConnectionError::Refused(_) => RPCError::Network(NetworkError::new(&error)),
    }
}

fn decode<A: DeserializeOwned>(bytes: &[u8]) -> Result<A, RPCError> {
    postcard::from_bytes(bytes).map_err(|e| RPCError::Network(NetworkError::new(&e)))
}

/// Decodes an answer, and refuses one that no controller would give.
fn admitted<A: DeserializeOwned>(
    bytes: &[u8],
    check: impl FnOnce(&A) -> Result<(), Inadmissible>,
) -> Result<A, RPCError> {
    let answer = decode(bytes)?;
    match check(&answer) {
        Ok(()) => Ok(answer),
        Err(refused) => {
            tracing::warn!(%refused, "a controller's answer is refused");
            Err(RPCError::Network(NetworkError::new(&refused)))
        }
    }
}

type Answer = Result<AppendResult<TypeConfig>, RPCError>;

/// Decodes and checks an answer on a stream of appends.
fn append_answer(bytes: &[u8], asked: Option<&SentAppend>) -> Answer {
    let answer: StreamAppendResult<TypeConfig> = admitted(bytes, |answer| admission::streamed(answer, asked))?;
    Ok(answer.map_err(Into::into))
}

impl RaftNetworkV2<TypeConfig> for Client {
    type SnapshotData = ImageBytes;

    async fn append_entries(&mut self, request: AppendEntriesRequest<TypeConfig>, option: RPCOption) -> Answer {
        // openraft waits for an answer without limit, and sends this member no other heartbeat meanwhile.
        let patience = option.hard_ttl();
        let sending = self.heartbeat(encode(&request), option.soft_ttl().max(APPEND_DEADLINE_BASE));
        let answer = tokio::time::timeout(patience, sending).await.unwrap_or(Err(ConnectionError::Timeout(patience)));
        let bytes = answer.map_err(|e| self.rpc_error(RPCTypes::AppendEntries, e))?;
        append_answer(&bytes, Some(&SentAppend::of(self.me, &request)))
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Answer>, RPCError>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        if self.peer.lane == Lane::Control {
            return stream_append_sequential(self, input, option);
        }
        let (me, peer, transport) = (self.me, self.peer.clone(), Arc::clone(&self.transport));
        let setup = option.soft_ttl().max(APPEND_DEADLINE_BASE);
        let opening = open_pipeline(me, peer, transport, input, setup);
        Box::pin(async move { Ok(futures_util::stream::once(opening).flatten().boxed()) })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError> {
        self.ask_for_vote(Call::Vote, &request, &option).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError> {
        self.ask_for_vote(Call::PreVote, &request, &option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let data = snapshot.snapshot.0;
        let head = encode(&SnapshotHead { vote, meta: snapshot.meta });
        let term = vote.leader_id.term;
        let deadline = deadline_for(SNAPSHOT_DEADLINE_BASE.max(option.soft_ttl()), data.len());
        let sending = self.transport.snapshot(self.peer.clone(), head, data, deadline);
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            answer = sending => {
                let bytes = answer.map_err(|e| self.rpc_error(RPCTypes::InstallSnapshot, e))?;
                let check = |answer: &SnapshotResponse<TypeConfig>| {
                    admission::another_vote("answer.vote", &answer.vote, self.me, term)
                };
                Ok(admitted(&bytes, check)?)
            }
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError> {
        decode(&self.control(Call::TransferLeader, RPCTypes::TransferLeader, &request, &option).await?)
    }
}

/// The stream of entries to one follower. Answers arrive in order. The input is polled only by the stream of answers,
/// so dropping that stream also drops the input. When replication stops, openraft ends the input and reads the answers
/// to their end, so each request needs its deadline.
struct Pipeline<S> {
    me: VoterId,
    target: VoterId,
    input: Option<S>,
    requests: mpsc::Sender<Bytes>,
    answers: Replies,
    /// For each unanswered request: its deadline, the timeout from which the deadline was computed, and its entries.
    deadlines: VecDeque<(Instant, Duration, SentAppend)>,
    /// A commit notice (a request without entries) that is being held back, and when to send it. A request with entries
    /// replaces it.
    held: Option<(Instant, AppendEntriesRequest<TypeConfig>)>,
    /// Number of answers to hide from openraft: those to requests that were sent before it gave us the last commit notice.
    hidden: usize,
    alarm: LazyTimer,
}

/// A timer that is reset only if it would fire too late. Resetting it for each entry would cost two system calls each.
struct LazyTimer(Pin<Box<Sleep>>);

impl LazyTimer {
    /// Fires at `moment` or earlier.
    async fn fires(&mut self, moment: Instant) {
        if self.0.is_elapsed() || self.0.deadline() > moment {
            self.0.as_mut().reset(moment);
        }
        self.0.as_mut().await;
    }
}

/// Connects once there is a first request, and returns the stream of answers. After a failure, openraft backs off
/// before it sends the next request. Connecting any earlier would bypass that pause, and dial a dead peer in a tight
/// loop.
async fn open_pipeline<'s, S>(
    me: VoterId,
    peer: Peer,
    transport: Arc<dyn Transport>,
    mut input: S,
    setup: Duration,
) -> BoxStream<'s, Answer>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 's,
{
    let Some(first) = input.next().await else { return futures_util::stream::empty().boxed() };
    let target = peer.voter;
    let (requests, receiver) = mpsc::channel(APPENDS_IN_FLIGHT);
    let answers = match transport.appends(peer, ReceiverStream::new(receiver).boxed(), setup).await {
        Ok(answers) => answers,
        Err(error) => {
            let error = rpc_error(me, target, RPCTypes::AppendEntries, error);
            return futures_util::stream::iter([Err(error)]).boxed();
        }
    };
    let mut pipeline = Pipeline {
        me,
        target,
        input: Some(input),
        requests,
        answers,
        deadlines: VecDeque::new(),
        held: None,
        hidden: 0,
        alarm: LazyTimer(Box::pin(tokio::time::sleep(APPEND_DEADLINE_BASE))),
    };
    pipeline.send(&first);
    futures_util::stream::unfold(Some(pipeline), Pipeline::next).boxed()
}

impl<S> Pipeline<S>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
{
    async fn next(state: Option<Self>) -> Option<(Answer, Option<Self>)> {
        let mut this = state?;
        loop {
            if this.input.is_none() {
                this.send_held();
                if this.deadlines.is_empty() {
                    return None;
                }
            }
            // openraft would treat an answer as also acknowledging a later request without entries, and believe that the follower has
            // received that one. So no request is accepted while entries are in flight, and when a commit notice is accepted, the answers
            // to earlier ones are hidden.
            let entries_under_way = this.deadlines.iter().any(|(_, _, asked)| asked.prev != asked.last);
            let may_send = this.input.is_some() && !entries_under_way && this.deadlines.len() < APPENDS_IN_FLIGHT;
            let oldest = this.deadlines.front().copied();
            let leaves = this.held.as_ref().map(|(at, _)| *at);
            let next = leaves.into_iter().chain(oldest.map(|(at, ..)| at)).min();
            let next_request = OptionFuture::from(this.input.as_mut().map(StreamExt::next));
            tokio::select! {
                biased;
                answer = this.answers.next() => match this.answered(answer) {
                    Ok(Ok(_)) if this.hidden > 0 => this.hidden -= 1,
                    answer => {
                        let goes_on = matches!(answer, Ok(Ok(_)));
                        return Some((answer, goes_on.then_some(this)));
                    }
                },
                request = next_request, if may_send => match request.flatten() {
                    Some(request) if request.entries.is_empty() => {
                        let at = leaves.unwrap_or_else(|| Instant::now() + COMMIT_NOTICE_DELAY);
                        this.held = Some((at, request));
                        this.hidden = this.deadlines.len();
                    }
                    Some(request) => {
                        this.held = None;
                        this.send(&request);
                    }
                    None => this.input = None,
                },
                () = this.alarm.fires(next.unwrap_or_else(Instant::now)), if next.is_some() => {
                    let now = Instant::now();
                    if let Some((_, time, _)) = oldest.filter(|(at, ..)| *at <= now) {
                        let error = rpc_error(this.me, this.target, RPCTypes::AppendEntries, ConnectionError::Timeout(time));
                        return Some((Err(error), None));
                    }
                    if leaves.is_some_and(|at| at <= now) {
                        this.send_held();
                    }
                }
            }
        }
    }

    fn send_held(&mut self) {
        if let Some((_, request)) = self.held.take() {
            self.send(&request);
        }
    }

    fn send(&mut self, request: &AppendEntriesRequest<TypeConfig>) {
        let bytes = encode(request);
        let time = deadline_for(APPEND_DEADLINE_BASE, bytes.len());
        self.deadlines.push_back((Instant::now() + time, time, SentAppend::of(self.me, request)));
        // The channel has room for every request in flight, so this fails only if it is closed. In that case the stream
        // of answers ends too.
        if self.requests.try_send(bytes).is_err() {
            tracing::debug!(target = %self.target, "append stream closed while sending");
        }
    }

    fn answered(&mut self, answer: Option<Result<Bytes, ConnectionError>>) -> Answer {
        let asked = self.deadlines.pop_front().map(|(_, _, asked)| asked);
        let answer = answer.unwrap_or_else(|| Err(ended()));
        let bytes = answer.map_err(|error| rpc_error(self.me, self.target, RPCTypes::AppendEntries, error))?;
        append_answer(&bytes, asked.as_ref())
    }
}

#[cfg(test)]
mod tests {
    use super::super::transport::Reply;
    use super::super::types::alias::{CommittedLeaderId, Entry, LogId};
    use super::*;
    use futures_util::FutureExt;
    use openraft::entry::RaftEntry;

    type Requests = BoxStream<'static, Bytes>;

    /// A follower that accepts only streams of appends, and turns requests into answers with this function.
    struct Follower<F>(F);

    fn follower(
        answer: impl Fn(Requests) -> Result<Replies, ConnectionError> + Send + Sync + 'static,
    ) -> Arc<dyn Transport> {
        Arc::new(Follower(answer))
    }

    impl<F: Fn(Requests) -> Result<Replies, ConnectionError> + Send + Sync + 'static> Transport for Follower<F> {
        fn call(&self, _: Peer, _: Call, _: Bytes, _: Duration) -> Reply {
            unreachable!("appends only")
        }

        fn appends(&self, _: Peer, requests: Requests, _: Duration) -> Reply<Replies> {
            Box::pin(std::future::ready((self.0)(requests)))
        }

        fn snapshot(&self, _: Peer, _: Bytes, _: Bytes, _: Duration) -> Reply {
            unreachable!("appends only")
        }
    }

    const VOTER: VoterId = VoterId { id: 2, directory: uuid::Uuid::from_u128(2) };

    fn peer(lane: Lane) -> Peer {
        Peer { voter: VOTER, host: "h".into(), port: 1, lane }
    }

    fn client(lane: Lane, transport: Arc<dyn Transport>) -> Client {
        Client { me: VOTER, peer: peer(lane), transport, heartbeats: Mutex::default() }
    }

    #[tokio::test]
    async fn a_peer_is_dialled_only_when_there_is_a_request() {
        let dialled = Arc::new(Mutex::new(0));
        let counted = Arc::clone(&dialled);
        let nobody = follower(move |_| {
            *counted.lock() += 1;
            Err(ConnectionError::Unreachable("nobody".into()))
        });
        let mut client = client(Lane::Entries, nobody);
        let (request, requests) = mpsc::channel(1);
        let option = RPCOption::new(Duration::from_millis(100));
        let mut answers = client.stream_append(ReceiverStream::new(requests), option).await.expect("not opened yet");
        assert!(answers.next().now_or_never().is_none(), "it waits for the first request");
        assert_eq!(*dialled.lock(), 0, "nothing to send yet");
        request.send(append(5, false)).await.expect("it listens");
        let answer = answers.next().await.expect("an answer");
        assert!(matches!(answer, Err(RPCError::Unreachable(_))), "{answer:?}");
        assert_eq!(*dialled.lock(), 1);
        assert!(answers.next().await.is_none());
    }

    /// A follower with one stream, whose answers come from the test. It reports of each append the previous index and the number of
    /// entries.
    fn scripted(
        asked: mpsc::UnboundedSender<(u64, usize)>,
        answers: mpsc::Receiver<Result<Bytes, ConnectionError>>,
    ) -> Arc<dyn Transport> {
        let answers = Mutex::new(Some(answers));
        follower(move |requests| {
            let (asked, answers) = (asked.clone(), answers.lock().take().expect("one stream"));
            tokio::spawn(requests.for_each(move |bytes| {
                let append: AppendEntriesRequest<TypeConfig> = decode(&bytes).expect("own bytes");
                let _test_may_be_over = asked.send((append.prev_log_id.map_or(0, |id| id.index), append.entries.len()));
                std::future::ready(())
            }));
            Ok(ReceiverStream::new(answers).boxed())
        })
    }

    fn at(index: u64) -> LogId {
        LogId::new(CommittedLeaderId::new(1), index)
    }

    fn append(index: u64, entries: bool) -> AppendEntriesRequest<TypeConfig> {
        AppendEntriesRequest {
            vote: Vote::new_committed(1, VOTER),
            prev_log_id: Some(at(if entries { index - 1 } else { index })),
            entries: if entries { vec![Entry::new_blank(at(index))] } else { vec![] },
            leader_commit: Some(at(index - 1)),
        }
    }

    fn acknowledge(index: u64) -> Result<Bytes, ConnectionError> {
        Ok(encode(&StreamAppendResult::<TypeConfig>::Ok(Some(at(index)))))
    }

    /// A scripted follower: the requests it received, where to put its answers, where to put requests to it, and what openraft gets.
    async fn slow() -> (
        mpsc::UnboundedReceiver<(u64, usize)>,
        mpsc::Sender<Result<Bytes, ConnectionError>>,
        mpsc::Sender<AppendEntriesRequest<TypeConfig>>,
        BoxStream<'static, Answer>,
    ) {
        let (asked, arrived) = mpsc::unbounded_channel();
        let (answer, answers) = mpsc::channel(1);
        let transport = scripted(asked, answers);
        let (request, requests) = mpsc::channel(4);
        let (input, setup) = (ReceiverStream::new(requests), Duration::from_millis(100));
        let opening = open_pipeline(VOTER, peer(Lane::Entries), transport, input, setup);
        (arrived, answer, request, futures_util::stream::once(opening).flatten().boxed())
    }

    #[tokio::test(start_paused = true)]
    async fn entries_are_sent_one_after_the_other_and_commit_notices_wait_for_them() {
        let (mut arrived, answer, request, mut stream) = slow().await;
        request.send(append(5, true)).await.expect("it listens");
        request.send(append(5, false)).await.expect("it listens");
        let waiting = tokio::time::timeout(COMMIT_NOTICE_DELAY * 5, stream.next()).await;
        assert!(waiting.is_err(), "nothing was answered");
        assert_eq!(arrived.recv().await, Some((4, 1)));
        assert_eq!(request.capacity(), 3, "the next one is not asked for before the first is answered");

        answer.send(acknowledge(5)).await.expect("it listens");
        assert!(matches!(stream.next().await, Some(Ok(Ok(_)))));
        assert!(stream.next().now_or_never().is_none());
        request.send(append(6, true)).await.expect("it listens");
        assert!(stream.next().now_or_never().is_none());
        assert_eq!(arrived.recv().await, Some((5, 1)), "the notice was sent with the entry");
        answer.send(acknowledge(6)).await.expect("it listens");
        assert!(matches!(stream.next().await, Some(Ok(Ok(_)))));

        let begin = Instant::now();
        request.send(append(6, false)).await.expect("it listens");
        let (notice, _) = tokio::join!(arrived.recv(), tokio::time::timeout(COMMIT_NOTICE_DELAY * 5, stream.next()));
        assert_eq!(notice, Some((6, 0)), "without an entry the notice is sent alone");
        assert!(begin.elapsed() >= COMMIT_NOTICE_DELAY);
        request.send(append(7, true)).await.expect("it listens");
        assert!(stream.next().now_or_never().is_none());
        assert_eq!(arrived.recv().await, Some((6, 1)), "an entry does not wait until a notice is answered");
    }

    #[tokio::test(start_paused = true)]
    async fn a_commit_notice_is_answered_only_by_a_request_sent_after_it() {
        let (mut arrived, answer, request, mut stream) = slow().await;
        request.send(append(5, false)).await.expect("it listens");
        assert!(stream.next().now_or_never().is_none());
        assert_eq!(arrived.recv().await, Some((5, 0)));
        request.send(append(5, false)).await.expect("it listens");
        assert!(stream.next().now_or_never().is_none(), "accepted while the first notice is under way");
        answer.send(acknowledge(5)).await.expect("it listens");
        let early = tokio::time::timeout(COMMIT_NOTICE_DELAY / 2, stream.next()).await;
        assert!(early.is_err(), "the follower has not heard the second notice");
        let (notice, _) = tokio::join!(arrived.recv(), tokio::time::timeout(COMMIT_NOTICE_DELAY * 5, stream.next()));
        assert_eq!(notice, Some((5, 0)));
        answer.send(acknowledge(5)).await.expect("it listens");
        assert!(matches!(stream.next().await, Some(Ok(Ok(_)))));
    }

    #[tokio::test(start_paused = true)]
    async fn heartbeats_share_a_stream_and_none_is_lost_when_it_ends() {
        let streams = Arc::new(Mutex::new(0));
        let counted = Arc::clone(&streams);
        let follower = follower(move |requests| {
            *counted.lock() += 1;
            let answers = requests.take(3).map(|bytes| {
                let append: AppendEntriesRequest<TypeConfig> = decode(&bytes).expect("own bytes");
                Ok(encode(&StreamAppendResult::<TypeConfig>::Ok(append.prev_log_id)))
            });
            Ok(answers.boxed())
        });
        let mut client = client(Lane::Control, follower);
        for index in 1..=7 {
            let option = RPCOption::new(Duration::from_millis(100));
            let answer = client.append_entries(append(index, false), option).await;
            assert!(matches!(answer, Ok(Ok(_))), "heartbeat {index}: {answer:?}");
        }
        assert_eq!(*streams.lock(), 3, "one for each three heartbeats");
    }

    #[tokio::test(start_paused = true)]
    async fn a_late_answer_to_a_heartbeat_is_skipped_and_the_stream_goes_on() {
        let (asked, mut arrived) = mpsc::unbounded_channel();
        let (answer, answers) = mpsc::channel(4);
        let mut client = client(Lane::Control, scripted(asked, answers));
        let patience = Duration::from_millis(100);
        let option = || RPCOption::new(patience);
        let unanswered = client.append_entries(append(5, false), option()).await;
        assert!(matches!(unanswered, Err(RPCError::Timeout(_))), "{unanswered:?}");
        assert_eq!(arrived.recv().await, Some((5, 0)), "the follower has heard it");
        answer.send(acknowledge(5)).await.expect("it listens");
        let early = client.append_entries(append(6, false), option()).await;
        assert!(matches!(early, Err(RPCError::Timeout(_))), "the answer to the heartbeat before does not count");
        assert_eq!(arrived.recv().await, Some((6, 0)));
        answer.send(acknowledge(6)).await.expect("it listens");
        answer.send(acknowledge(7)).await.expect("it listens");
        let answered = client.append_entries(append(7, false), option()).await;
        assert!(matches!(answered, Ok(Ok(_))), "{answered:?}");
    }
}
