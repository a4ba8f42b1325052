//! The network as the quorum needs it: sends bytes and returns bytes, within a deadline. `rpc::raft_client` implements it with gRPC, and
//! tests in memory, with connections that can fail.

use super::types::VoterId;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use std::time::Duration;

/// Which connection to use. Heartbeats and votes must not wait behind entries or snapshots.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Lane {
    Entries,
    /// Heartbeats, votes, hand-overs and questions.
    Control,
    Snapshots,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Peer {
    /// The receiver. Another voter at that address refuses the message.
    pub voter: VoterId,
    pub host: String,
    pub port: u16,
    pub lane: Lane,
}

/// The unary calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Call {
    /// A single AppendEntries request. Controllers use a stream for these instead.
    Append,
    Vote,
    /// Asks whether the peer would grant a vote.
    PreVote,
    TransferLeader,
    /// Asks whether the peer would take over leadership. Request and answer are empty; a refusal means no.
    WouldLead,
    /// Asks the peer to describe itself. The request is empty; see `describe` for the answer.
    Describe,
    /// A request to vote with a new disk; see `rejoin`.
    Join,
}

/// Why no answer came.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConnectionError {
    /// No connection. Wait before the next attempt.
    #[error("unreachable: {0}")]
    Unreachable(String),
    /// No answer in time. The message may have arrived.
    #[error("no answer within {0:?}")]
    Timeout(Duration),
    /// The peer refused the message, for example because of a wrong cluster or voter, or because it has just started.
    #[error("refused: {0}")]
    Refused(String),
}

/// An answer on its way.
pub(crate) type Reply<T = Bytes> = BoxFuture<'static, Result<T, ConnectionError>>;

/// The answers to a stream of requests, in the same order.
pub(crate) type Replies = BoxStream<'static, Result<Bytes, ConnectionError>>;

/// Sends bytes to other members. Implementations enforce the deadlines.
pub trait Transport: Send + Sync + 'static {
    fn call(&self, to: Peer, call: Call, payload: Bytes, deadline: Duration) -> Reply;

    /// A stream of appends. `setup` limits only the time to open it.
    fn appends(&self, to: Peer, requests: BoxStream<'static, Bytes>, setup: Duration) -> Reply<Replies>;

    /// A snapshot: its head (vote and metadata) and its data.
    fn snapshot(&self, to: Peer, head: Bytes, data: Bytes, deadline: Duration) -> Reply;
}
