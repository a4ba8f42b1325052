//! What the coordinator is asked, and what it wants done.

use kafka::error::KafkaError;
use kafka::messages::*;
pub use kafka::records::Record;

/// The time of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Now {
    /// Milliseconds of a clock that never goes back. Timeouts go by it.
    pub mono: u64,
    /// Milliseconds since 1970. With it the next coordinator knows how old a transaction is, and which ids are unused.
    pub wall: i64,
}

/// Tells requests apart whose answers are pending.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequestId(pub u64);

/// A partition that a transaction has written to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Partition {
    /// The name of its topic.
    pub topic: String,
    /// Its number in the topic.
    pub index: i32,
}

/// A request to the coordinator. The caller has checked that its topics and partitions exist.
#[derive(Debug, Clone, PartialEq)]
pub enum Request {
    /// Only for producers with a transactional id: others need no coordinator.
    InitProducerId(InitProducerIdRequest),
    /// A partition belongs to the transaction from here on, or `verify_only` asks whether it does. Up to version 3 the client asks; it
    /// follows `transaction.version` 1, and its epoch stays the same from transaction to transaction. From version 4 on the partition's
    /// leader asks, and unless it only verifies, the client follows `transaction.version` 2.
    AddPartitions(AddPartitionsToTxnTransaction),
    /// The same for offsets of a consumer group, with the partition of `__consumer_offsets` that has them.
    AddOffsets(AddOffsetsToTxnRequest, Partition),
    /// From version 5 on the client follows `transaction.version` 2: its epoch rises.
    End(EndTxnRequest),
    /// Describes one transactional id.
    Describe(String),
    List(ListTransactionsRequest),
    /// An operator aborts the open transaction of a transactional id, as a timeout would.
    Abort(String),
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
}

/// Tells transactions apart whose markers are being written, within one coordinator.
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
    /// Send at once: it says nothing that could be lost.
    ReplyNow(RequestId, Response),
    /// Write markers once every `Append` so far is committed, and try until each partition has its one, or exists no longer. Then call
    /// [`crate::Coordinator::markers_written`].
    WriteMarkers {
        /// Identifies the transaction in that call.
        id: MarkerId,
        /// The producer whose transaction ends.
        producer: i64,
        /// Batches of lower epochs are refused behind the marker.
        epoch: i16,
        /// True for a commit marker, false for an abort marker.
        commit: bool,
        /// 2: `epoch` is above that of the transaction's records, so that a marker that comes twice ends no other transaction. With 0 it
        /// may be the same. Then a marker must never be on its way any more when `markers_written` is called for its partition.
        transaction_version: i8,
        partitions: Vec<Partition>,
    },
    /// Few producer ids are left: call [`crate::Coordinator::producer_ids`] with a block that has never been used.
    NeedProducerIds,
}
