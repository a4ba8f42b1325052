//! What the coordinator is asked, and what it wants done.

use crate::pending::{Confirmation, Marker};
use crate::topics::Viewer;
use kafka::error::KafkaError;
use kafka::messages::*;
pub use kafka::records::Record;

/// The time of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Now {
    /// Milliseconds of a clock that never goes back. Timeouts go by it.
    pub mono: u64,
    /// Milliseconds since 1970. Committed offsets age by it, since it survives a change of coordinators.
    pub wall: i64,
}

/// Tells requests apart whose answers are pending.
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
    /// As a part of a transaction: the offsets count once that is committed. With what the coordinator has asked for when it was asked
    /// before. Topics are named, not given by id.
    CommitInTransaction(TxnOffsetCommitRequest, Option<Confirmation>),
    /// Ends a transaction in all groups of this coordinator.
    EndTransaction(Marker),
    /// With whether the client waits for offsets of open transactions.
    FetchOffsets(OffsetFetchRequestGroup, bool),
    DeleteOffsets(OffsetDeleteRequest),
    ConsumerHeartbeat(ConsumerGroupHeartbeatRequest),
    Describe(String),
    DescribeConsumer(String),
    List(ListGroupsRequest),
    Delete(String),
}

/// The answer to the request of the same name.
#[derive(Debug, Clone, PartialEq)]
pub enum Response {
    Join(JoinGroupResponse),
    Sync(SyncGroupResponse),
    Heartbeat(HeartbeatResponse),
    Leave(LeaveGroupResponse),
    Commit(OffsetCommitResponse),
    /// Error: the transaction's coordinator has to confirm that the transaction has this partition of `__consumer_offsets`. Then the
    /// request is to be sent again with this.
    CommitInTransaction(Result<TxnOffsetCommitResponse, Confirmation>),
    EndTransaction(KafkaError),
    FetchOffsets(OffsetFetchResponseGroup),
    DeleteOffsets(OffsetDeleteResponse),
    ConsumerHeartbeat(ConsumerGroupHeartbeatResponse),
    Describe(DescribeGroupsResponseDescribedGroup),
    DescribeConsumer(ConsumerGroupDescribeResponseDescribedGroup),
    List(Vec<ListedGroup>),
    Delete(KafkaError),
}

/// Something to do for a step, in order.
#[derive(Debug, Clone, PartialEq)]
pub enum Effect {
    /// Append as one batch, all or nothing.
    Append(Vec<Record>),
    /// Send once every `Append` so far (of this and earlier steps) is committed.
    Reply(RequestId, Response),
    /// Send at once: it says nothing that could be lost.
    ReplyNow(RequestId, Response),
}
