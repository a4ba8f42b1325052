//! What the coordinator is asked, and what it wants done.

use crate::doubts::Doubt;
use crate::fates::{Fate, Inquiry};
use crate::holds::{Held, Hold};
use crate::links::{Import, Permits};
use crate::reach::Reach;
use kafka::error::KafkaError;
use kafka::messages::*;
pub use kafka::records::Record;
use protocol::ids::TopicId;
use protocol::metadata::time::Gaps;
use std::sync::Arc;

/// The time of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Now {
    /// Milliseconds on a monotonic clock, used for timeouts.
    pub mono: u64,
    /// Milliseconds since 1970. This time is stored, so that the next coordinator can tell how old a transaction is.
    pub wall: i64,
    /// The earliest that `wall` may really be. Ids expire by this time, because a forgotten id fences no producer.
    pub earliest: i64,
    /// The latest that it may be. The last use of an id is dated by this time.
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

/// A partition that a transaction has written to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Partition {
    /// The name that its topic had when it joined the transaction.
    pub topic: String,
    /// None if only the name is known, as in a transaction that an older release began.
    pub topic_id: Option<TopicId>,
    /// Its number in the topic.
    pub index: i32,
}

/// A request to the coordinator. The caller has checked that its topics and partitions exist.
#[derive(Debug, Clone, PartialEq)]
pub enum Request {
    /// Only for producers with a transactional id: others need no coordinator.
    InitProducerId(InitProducerIdRequest),
    /// Adds partitions to the transaction or, with `verify_only`, checks that they belong to it. Up to version 3 the
    /// client sends this request; it follows `transaction.version` 1, and keeps its epoch from one transaction to the
    /// next. From version 4 on the partition's leader sends it, and unless the request only verifies, the client
    /// follows `transaction.version` 2.
    AddPartitions(AddPartitionsToTxnTransaction),
    /// Adds a consumer group's offsets to the transaction. Carries the partition of `__consumer_offsets` that stores
    /// the group.
    AddOffsets(AddOffsetsToTxnRequest, Partition),
    /// From version 5 on the client follows `transaction.version` 2: its epoch rises.
    End(EndTxnRequest),
    /// Like `End`, with this broker's permits. Without them no transaction commits in a link that has a mirror.
    EndWithPermits(EndTxnRequest, Permits),
    /// Describes one transactional id.
    Describe(String),
    List(ListTransactionsRequest),
    /// An operator aborts the open transaction of a transactional id, as a timeout would.
    Abort(AbortTarget),
    Link(LinkRequest),
    /// Asks what has become of transactions that are open in partitions.
    Inquire(Arc<[Inquiry]>),
}

/// The transaction that an operator wants to abort.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AbortTarget {
    pub transactional_id: String,
    /// When it began, as its description says. Any other is refused with `OperationNotAttempted`. None: whichever is open.
    pub started_ms: Option<i64>,
}

impl From<String> for AbortTarget {
    fn from(transactional_id: String) -> Self {
        Self { transactional_id, started_ms: None }
    }
}

/// What cuts and links ask of a coordinator.
#[derive(Debug, Clone, PartialEq)]
pub enum LinkRequest {
    /// Postpones commits. It is answered once those already decided have their markers.
    Hold(Arc<Hold>),
    /// Ends the hold of the cut with this id.
    Release(u64),
    Import(Import),
    /// Asks for that of the open transaction of this transactional id, or else of its last commit.
    Reach(String),
}

/// The answer to the [`LinkRequest`] of the same name.
#[derive(Debug, Clone, PartialEq)]
pub enum LinkResponse {
    Held(Held),
    /// This coordinator has held without a break.
    Released,
    Imported,
    Reach(Reach),
}

/// Why a [`LinkRequest`] has failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LinkRefusal {
    #[error("the hold has ended, or another coordinator began it")]
    NotHeld,
    #[error("too many cuts are under way")]
    TooManyHolds,
    #[error("the transaction of {0:?} is committed, and one of its partitions does not take the marker")]
    Stuck(String),
    #[error("the link takes writes here, or does not exist")]
    NotAMirror,
    #[error("the transaction of {0:?} has not ended yet")]
    StillOpen(String),
    #[error("the state of transactional id {0:?} is damaged, or has an open transaction")]
    BadState(String),
}

/// The answer to the request of the same name.
#[derive(Debug, Clone, PartialEq)]
pub enum Response {
    InitProducerId(InitProducerIdResponse),
    AddPartitions(AddPartitionsToTxnResult),
    AddOffsets(AddOffsetsToTxnResponse),
    End(EndTxnResponse),
    Describe(DescribeTransactionsResponseTransactionState),
    List(ListTransactionsResponse),
    Abort(KafkaError),
    Link(Result<LinkResponse, LinkRefusal>),
    Inquire(Vec<Fate>),
}

/// Identifies, within one coordinator, a transaction whose markers are being written.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct MarkerId {
    /// Whose transaction it is.
    pub transactional_id: String,
    /// Counts transactions that have ended here.
    pub number: u64,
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
    /// Write the markers once every `Append` so far is committed, and retry until each partition has its marker or no
    /// longer exists. Then call [`crate::Coordinator::markers_written`]. The markers of a deleted topic wait until it is restored
    /// or purged: report them to [`crate::Coordinator::markers_deferred`] meanwhile.
    WriteMarkers {
        /// Identifies the transaction in that call.
        id: MarkerId,
        /// The producer whose transaction ends.
        producer: i64,
        /// After the marker, the partition rejects batches with a lower producer epoch.
        epoch: i16,
        /// True for a commit marker, false for an abort marker.
        commit: bool,
        /// With 2, `epoch` is higher than that of the transaction's records, so a duplicate marker cannot end a later
        /// transaction. With 0 the epochs may be equal, so no copy of the marker may still be in flight when
        /// `markers_written` is called for its partition.
        transaction_version: i8,
        /// If there is one, send it [along](crate::notes), and report the positions to [`crate::Coordinator::markers_placed`].
        transaction_number: Option<u64>,
        partitions: Vec<Partition>,
    },
    /// Few producer ids are left: call [`crate::Coordinator::producer_ids`] with a block that has never been used.
    NeedProducerIds,
    /// Have health report this.
    Report(Doubt),
}
