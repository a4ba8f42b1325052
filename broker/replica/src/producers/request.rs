//! A producer's request to append one batch, as the replica sees it: everything but the records.

use super::transactions::TransactionBatch;
use crate::producers::Sequence;
use protocol::error::ErrorCode;
use protocol::ids::{LeaderEpoch, Millis};

/// Identifies a request. The caller chooses it; it is unique in the process while the request is unanswered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub u64);

/// When a producer wants its answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Acks {
    /// 0: once the leader has appended the batch.
    None,
    /// 1: once the leader holds the batch under its flush policy.
    Leader,
    /// -1: once every member of the maximal ISR holds the batch and the committed ISR satisfies the durability rule.
    All,
}

/// A batch to append. The caller has checked it (checksum, counts, timestamps) and keeps its bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Produce {
    /// The request to answer.
    pub id: RequestId,
    /// When to answer.
    pub acks: Acks,
    /// When to give up waiting and answer that the outcome is unknown.
    pub deadline: Millis,
    /// The leader epoch that the client expects; None if it accepts any.
    pub leader_epoch: Option<LeaderEpoch>,
    /// Whether the request has the topic's id, and not its name.
    pub is_by_id: bool,
    /// Number of offsets that the batch takes (its last offset delta + 1).
    pub offsets: u32,
    /// Size of the batch.
    pub bytes: u32,
    /// The batch's producer id, epoch and sequence numbers; None if its producer is not idempotent.
    pub sequence: Option<Sequence>,
    /// The time that the leader gives the records; None if they keep the producer's.
    /// The engine's `Partition::produce` sets it.
    pub append_time_ms: Option<i64>,
    /// The batch's role in a transaction; None if it belongs to none.
    pub transaction: Option<TransactionBatch>,
    /// The batch breaks a rule that an earlier attempt may have kept. It is never appended, and gets this error unless the log has it.
    pub objection: Option<ErrorCode>,
}
