//! What goes into the coordinator besides requests and images, and what comes out.

pub use kafka::records::Record;
use protocol::error::ApiError;
use protocol::ids::{BrokerId, Millis};
use protocol::metadata::time::Gaps;
use protocol::rpc::pb::admin::v1::{ChangeLinkRequest, ChangeLinkResponse};
use protocol::rpc::pb::link::v1::{PeerRequest, PeerResponse};
use protocol::rpc::pb::links::v1::{BrokerRequest, BrokerResponse, CoordinatorResponse};

/// The time of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Now {
    /// Milliseconds on a monotonic clock. Timers and the fence of a failover use only this one.
    pub mono: Millis,
    /// Milliseconds since 1970. It is stored, so that the next coordinator can tell how old a cut is.
    pub wall: i64,
    /// The earliest that `wall` may really be. Waits after which records are deleted end by this time.
    pub earliest: i64,
    /// The latest that it may be. Those waits begin at this time.
    pub latest: i64,
    /// Wall time that nobody has seen pass. It adds to no age.
    pub gaps: Gaps,
}

impl Now {
    /// A time on which all clocks agree.
    pub const fn exactly(mono: Millis, wall: i64) -> Self {
        Self { mono, wall, earliest: wall, latest: wall, gaps: Gaps::NONE }
    }
}

/// Identifies a request whose response is pending.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequestId(pub u64);

/// Identifies a job of one coordinator.
pub type JobId = u64;

/// An action that results from a step. Actions are carried out in order.
#[derive(Debug, Clone, PartialEq)]
#[allow(clippy::large_enum_variant)]
pub enum Effect {
    /// Append as one batch, all or nothing.
    Append(Vec<Record>),
    /// Answer once every `Append` so far is committed.
    Reply(RequestId, Result<CoordinatorResponse, ApiError>),
    /// Answer at once, because the response depends on nothing that could be lost.
    ReplyNow(RequestId, Result<CoordinatorResponse, ApiError>),
    /// Do this once every `Append` so far is committed.
    Do(Job),
}

/// Something to do outside of the log. Each job gets exactly one [`Done`] within a bounded time. Jobs run side by side.
#[derive(Debug, Clone, PartialEq)]
#[allow(missing_docs, clippy::large_enum_variant)]
pub enum Job {
    /// Ask the cluster that has this name in the brokers' configuration.
    AskPeer { id: JobId, peer: String, request: PeerRequest },
    /// Ask a broker of this cluster. The shell fills in `coordinator_epoch`.
    AskBroker { id: JobId, to: BrokerId, request: BrokerRequest },
    /// Give the controller a command. The shell fills in `coordinator_epoch`.
    Command { id: JobId, request: ChangeLinkRequest },
    /// Find the name under which the brokers' configuration has the cluster with this id.
    FindPeer { id: JobId, cluster: String },
}

/// The result of a [`Job`].
#[derive(Debug, Clone, PartialEq)]
#[allow(clippy::large_enum_variant)]
pub enum Done {
    /// Of [`Job::AskPeer`]. A refusal by the peer is an `Err`.
    Peer(JobId, Result<PeerResponse, ApiError>),
    /// Of [`Job::AskBroker`].
    Broker(JobId, Result<BrokerResponse, ApiError>),
    /// Of [`Job::Command`].
    Command(JobId, Result<ChangeLinkResponse, ApiError>),
    /// Of [`Job::FindPeer`].
    PeerFound(JobId, Option<String>),
}
