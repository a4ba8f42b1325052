//! What the coordinator is asked, and what it wants done.

use crate::links::{LinkRefusal, LinkRequest, LinkResponse};
use crate::pending::{Confirmation, Marker, PendingOffsets};
use crate::topics::Viewer;
use kafka::error::KafkaError;
use kafka::messages::*;
pub use kafka::records::Record;
use protocol::metadata::time::Gaps;
use uuid::Uuid;

/// The time of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Now {
    /// Milliseconds on a monotonic clock, used for timeouts.
    pub mono: u64,
    /// Milliseconds since 1970, for timestamps from which no age is counted.
    pub wall: i64,
    /// The earliest that `wall` may really be. Offsets expire by this time, because no correction of a clock brings them back.
    pub earliest: i64,
    /// The latest that it may be. Commits and changes of members are dated by this time, which stays meaningful after a
    /// coordinator failover.
    pub latest: i64,
    /// Wall time that nobody has seen pass. It adds to no age.
    pub gaps: Gaps,
}

impl Now {
    /// A time on which all clocks agree.
    pub const fn exactly(mono: u64, wall: i64) -> Self {
        Self { mono, wall, earliest: wall, latest: wall, gaps: Gaps::NONE }
    }

    /// The time that has certainly passed since this date.
    pub(crate) fn age(&self, date: i64) -> i64 {
        self.gaps.age(date, self.earliest)
    }
}

/// Identifies a request whose response is pending.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequestId(pub u64);

/// What is known of a client besides its request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Client {
    /// Its `client.id`.
    pub id: String,
    /// Its address, as groups show it.
    pub host: String,
    pub viewer: Viewer,
    /// Known only for Kafka's clients.
    pub connection: Option<protocol::ids::ConnectionId>,
    /// The number that a member has given its offset commit over gRPC, or 0.
    pub sequence: u64,
    /// The version of the request. Older clients know fewer error codes.
    pub version: i16,
}

#[derive(Debug, Clone, PartialEq)]
pub enum Request {
    Join(JoinGroupRequest),
    Sync(SyncGroupRequest),
    Heartbeat(HeartbeatRequest),
    Leave(LeaveGroupRequest),
    Commit(OffsetCommitRequest),
    /// A transactional commit: the offsets take effect when the transaction commits. Carries the `Confirmation` that
    /// the coordinator returned for an earlier attempt, if any. Topics are identified by id if all of them have one,
    /// and otherwise by name.
    CommitInTransaction(TxnOffsetCommitRequest, Option<Confirmation>),
    /// Ends a transaction in all groups of this coordinator.
    EndTransaction(Marker),
    /// The offsets that wait for markers.
    ListPending,
    /// Commits (true) or discards offsets whose marker is lost, unless they have changed since they were listed.
    EndPending(PendingOffsets, bool),
    /// Discards offsets whose outcome nobody knows, but keeps them listed until `EndPending`, so that their report cannot be missed.
    /// It is answered like that request.
    DiscardPending(PendingOffsets),
    /// The flag is `require_stable`: whether the client wants to wait for the offsets of open transactions.
    FetchOffsets(OffsetFetchRequestGroup, bool),
    /// Whether this group has offsets that are listed only once their topic is restored.
    HasHiddenOffsets(String),
    DeleteOffsets(OffsetDeleteRequest),
    ConsumerHeartbeat(ConsumerGroupHeartbeatRequest),
    Describe(String),
    DescribeConsumer(String),
    List(ListGroupsRequest),
    /// All groups with their committed offsets.
    Progress,
    Delete(String),
    Link(LinkRequest),
}

/// The answer to the request of the same name.
#[derive(Debug, Clone, PartialEq)]
pub enum Response {
    Join(JoinGroupResponse),
    Sync(SyncGroupResponse),
    Heartbeat(HeartbeatResponse),
    Leave(LeaveGroupResponse),
    Commit(OffsetCommitResponse),
    /// On `Err`, the caller must verify with the transaction coordinator that the transaction includes this partition
    /// of `__consumer_offsets`, and then resend the request with the returned `Confirmation`.
    CommitInTransaction(Result<TxnOffsetCommitResponse, Confirmation>),
    EndTransaction(KafkaError),
    ListPending(Vec<PendingOffsets>),
    /// Whether the offsets were still pending.
    EndPending(bool),
    FetchOffsets(OffsetFetchResponseGroup),
    HasHiddenOffsets(bool),
    DeleteOffsets(OffsetDeleteResponse),
    ConsumerHeartbeat(ConsumerGroupHeartbeatResponse),
    Describe(DescribeGroupsResponseDescribedGroup),
    DescribeConsumer(ConsumerGroupDescribeResponseDescribedGroup),
    List(Vec<ListedGroup>),
    Progress(Vec<Progress>),
    Delete(KafkaError),
    Link(Result<LinkResponse, LinkRefusal>),
}

/// How far a group has read.
#[derive(Debug, Clone, PartialEq)]
pub struct Progress {
    pub listed: ListedGroup,
    pub members: usize,
    /// For each topic that exists, its id and the committed offset of each partition that has one.
    pub offsets: Vec<(Uuid, Vec<(u32, u64)>)>,
}

/// Something to do for a step, in order.
#[derive(Debug, Clone, PartialEq)]
pub enum Effect {
    /// Append as one batch, all or nothing.
    Append(Vec<Record>),
    /// Send once every `Append` so far (of this and earlier steps) is committed.
    Reply(RequestId, Response),
    /// Send immediately, because the response does not depend on uncommitted state.
    ReplyNow(RequestId, Response),
}
