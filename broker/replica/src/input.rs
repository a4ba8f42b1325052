//! The inputs of a replica, and the caller's contract. The caller runs effects in the order given. It runs those that
//! change the log (`Append`, `Truncate`, `Reset`, `ResetForCopy`, `AdvanceStart`) at once, and steps their result
//! before any other input. `Flush`, `SavePolicy`, `SaveDirectory` and `AlterPartition` are answered whenever they
//! finish, with other inputs in between.

use crate::producers::deleted::TransactionalProducer;
use crate::producers::transactions::TransactionStep;
use crate::producers::{Producers, Sequence, StoredBatch};
use crate::view::PartitionView;

pub use crate::producers::request::{Acks, Produce, RequestId};
use log::epochs::{EpochStart, EpochTable};
use log::{Basis, HeaderTimes, Provenance};
use protocol::error::ErrorCode;
use protocol::ids::{BrokerEpoch, BrokerId, LeaderEpoch, Millis, PartitionEpoch};
use protocol::metadata::configs::FlushPolicy;
use std::fmt;

/// What a log remembers of the records below its start, in their order.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Deleted {
    /// The batches that may still be retried.
    pub batches: Vec<StoredBatch>,
    /// See [`EpochTable::inheritance`].
    pub epochs: Vec<EpochStart>,
    /// The open transactions and the last markers, in the order of their producers' ids.
    pub transactions: Vec<TransactionalProducer>,
}

impl Deleted {
    /// Whether it remembers nothing.
    pub fn is_empty(&self) -> bool {
        self.listed() == 0 && self.epochs.is_empty()
    }

    /// How many entries about producers it has.
    pub fn listed(&self) -> usize {
        self.batches.len() + self.transactions.len()
    }
}

/// What recovery found of a partition's log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecoveredLog {
    /// First offset.
    pub start: u64,
    /// Offset after the last record.
    pub end: u64,
    /// Offset up to which the log is on disk.
    pub durable_end: u64,
    /// Where each leader epoch begins.
    pub epochs: EpochTable,
    /// The idempotent producers of its batches, and their transactions.
    pub producers: Producers,
    /// The flush policy that the registry has for this log; None if it has none.
    pub saved_policy: Option<FlushPolicy>,
    /// Whether the registry durably has the log's directory.
    pub directory_saved: bool,
    /// Whether part of the log was damaged and set aside.
    pub damaged: bool,
    /// Tombstones below this offset may be gone.
    pub forgotten: u64,
    /// What its compactions rely on.
    pub basis: Basis,
    /// Which history of the partition it belongs to.
    pub provenance: Provenance,
}

impl RecoveredLog {
    /// A log that was never written.
    pub fn empty() -> Self {
        Self {
            start: 0,
            end: 0,
            durable_end: 0,
            epochs: EpochTable::new(),
            producers: Producers::default(),
            saved_policy: None,
            directory_saved: false,
            damaged: false,
            forgotten: 0,
            basis: Basis::default(),
            provenance: Provenance::default(),
        }
    }
}

/// A high watermark that was saved for the next start. The epoch shows whether it still matches the log at that start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Checkpoint {
    /// The high watermark.
    pub high_watermark: u64,
    /// Leader epoch of the record before it.
    pub epoch: LeaderEpoch,
}

/// Identifies one attempt of a follower to copy one partition. Unique in the follower's process, and growing for each
/// partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SubscriptionId(pub u64);

impl fmt::Display for SubscriptionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The state of a follower's log, sent with its subscription and with every acknowledgement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FollowerLog {
    /// The follower.
    pub follower: BrokerId,
    /// The registration under which it opened its stream.
    pub broker_epoch: BrokerEpoch,
    /// The subscription that this is about.
    pub subscription: SubscriptionId,
    /// The leader epoch in which it follows.
    pub leader_epoch: LeaderEpoch,
    /// First offset of its log.
    pub log_start: u64,
    /// Offset after the last record of its log.
    pub log_end: u64,
    /// Offset up to which its log is on disk.
    pub durable_end: u64,
    /// Epoch of its last batch; None if its log is empty. Used only when it subscribes.
    pub last_epoch: Option<LeaderEpoch>,
    /// The flush policy by which it counts its position.
    pub saved_policy: FlushPolicy,
    /// Tombstones below this offset may have been removed from its log. Used only when it subscribes.
    pub forgotten: u64,
    /// What its compactions rely on; None if its release does not track that. Used only when it subscribes.
    pub basis: Option<Basis>,
    /// The number of the last [`ToFollower::Ping`] that it has received on this subscription, or 0.
    pub ping: u64,
}

/// A leader's message about a follower's subscription. Batches are sent by the pump.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ToFollower {
    /// The logs agree, and batches will follow.
    Started {
        /// The leader's epoch.
        leader_epoch: LeaderEpoch,
        /// Offset of the first batch to come.
        from: u64,
        /// The leader's high watermark; None while it does not know it in its epoch.
        high_watermark: Option<u64>,
        /// The leader's log start.
        log_start: u64,
    },
    /// The logs differ: truncate to where they agree, and subscribe again.
    Diverged {
        /// The leader's epoch.
        leader_epoch: LeaderEpoch,
        /// The largest epoch in the leader's log that is not above the follower's last; None if there is none.
        epoch: Option<LeaderEpoch>,
        /// Where that epoch ends in the leader's log.
        end: u64,
    },
    /// Nothing in the follower's log connects to the leader's: copy the log from its start.
    BeginAt {
        /// The leader's epoch.
        leader_epoch: LeaderEpoch,
        /// The leader's log start.
        log_start: u64,
    },
    /// The leader's compaction has removed tombstones that the follower never received, or one of the two has lost its basis: copy
    /// the log from its start.
    CopyAnew {
        /// The leader's epoch.
        leader_epoch: LeaderEpoch,
        /// The leader's log start.
        log_start: u64,
        /// Tombstones below this offset may be gone in the copy.
        forgotten: u64,
        /// The leader may have lost any of the follower's records, even where their epochs agree. The follower sets them all aside.
        sets_aside: bool,
    },
    /// The subscription is refused, or ends.
    Refused(ErrorCode),
    /// Acknowledge, to show that you still follow this leader.
    Ping {
        /// The leader's epoch.
        leader_epoch: LeaderEpoch,
        /// To be repeated in acknowledgements. It grows from 1 in each epoch.
        number: u64,
    },
}

impl ToFollower {
    /// Whether this is the last message of its subscription.
    pub fn ends_subscription(&self) -> bool {
        !matches!(self, Self::Started { .. } | Self::Ping { .. })
    }
}

/// Offsets and epoch of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BatchSpan {
    /// First offset.
    pub base: u64,
    /// Offset after the last record.
    pub end: u64,
    /// Leader epoch in which it was appended.
    pub epoch: LeaderEpoch,
    /// The batch's producer id, epoch and sequence numbers; None if its producer is not idempotent.
    pub sequence: Option<Sequence>,
    /// The batch's effect on a transaction; None if it belongs to none.
    pub transaction: Option<TransactionStep>,
}

/// Batches from the leader. The caller has checked their checksums and keeps their bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pushed {
    /// The subscription that they are for.
    pub subscription: SubscriptionId,
    /// The leader's epoch.
    pub leader_epoch: LeaderEpoch,
    /// The offset from which on the leader has sent its log. The first batch begins there, unless compaction has left a
    /// gap.
    pub from: u64,
    /// At least one whole batch, in order. Without gaps, unless the log was compacted.
    pub batches: Vec<BatchSpan>,
    /// The leader's high watermark; None while it does not know it in its epoch.
    pub high_watermark: Option<u64>,
    /// The leader's log start.
    pub log_start: u64,
    pub notes: PushNotes,
}

/// What a copy has to remember about pushed batches, and cannot see in them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PushNotes {
    pub basis: Basis,
    pub times: HeaderTimes,
}

/// Batches of another cluster for a leader's log. The caller has checked their checksums and keeps their bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForeignBatches {
    /// The request to answer once they are committed. The answer's `base` is the offset after the last batch.
    pub id: RequestId,
    /// When to give up waiting and answer that the outcome is unknown.
    pub deadline: Millis,
    /// The leader epoch in which the caller has learned where the log ends.
    pub leader_epoch: LeaderEpoch,
    /// That end, from which on the other cluster has sent its log.
    pub from: u64,
    /// At least one whole batch, in order.
    pub batches: Vec<BatchSpan>,
    /// The [`log::Basis::salvaged_in`] of the log that they come from.
    pub salvaged_in: u32,
}

/// The batches that a mirror has skipped, and that their producers may still retry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Inheritance {
    /// The request to answer once the whole ISR has stored them.
    pub id: RequestId,
    /// The leader epoch in which the caller has found the log empty.
    pub leader_epoch: LeaderEpoch,
    /// Where the log starts.
    pub start: u64,
    /// In order.
    pub batches: Vec<StoredBatch>,
}

/// A log that has been rewound. All of it is on disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RewoundLog {
    pub start: u64,
    pub end: u64,
    pub epochs: EpochTable,
    pub producers: Producers,
    pub forgotten: u64,
    pub provenance: Provenance,
}

/// The outcome of an attempt to change the ISR.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IsrOutcome {
    /// It was committed, and this is the new partition epoch.
    Committed(PartitionEpoch),
    /// It was refused. The code says whether it may have been committed nevertheless.
    Refused(ErrorCode),
    /// There was no answer.
    Unknown,
}

/// An event for the replica to handle.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Input {
    /// An image was applied, and this is what it says about the partition. Also sent when only configs or brokers have
    /// changed. The replica itself works out whether it leads, follows or waits.
    Assign(Box<PartitionView>),
    /// In the applied image, this broker has no replica of the partition.
    Withdraw,
    /// Time has passed. Wanted at [`crate::Replica::next_deadline`] or later.
    Tick,

    /// A client wants a batch appended. The caller has made sure that the disk has room for it.
    Produce(Produce),
    /// Batches of another cluster are to be appended as they are.
    Foreign(ForeignBatches),
    /// The caller has carried out [`crate::Replica::rewind_due`].
    Rewound(Box<RewoundLog>),
    /// A client wants all records below an offset deleted.
    DeleteRecords {
        /// The request to answer.
        id: RequestId,
        /// First offset to keep; None stands for the high watermark.
        before: Option<u64>,
        /// When to give up waiting and answer that the outcome is unknown.
        deadline: Millis,
    },
    /// An answer for a client is right only if no other broker has taken the partition over. If none has, this is answered like
    /// an empty write at the high watermark.
    CheckLeader {
        /// The request to answer.
        id: RequestId,
        /// The leader epoch that the client's answer shows, if any.
        shown_epoch: Option<LeaderEpoch>,
    },
    /// Retention allows deleting all records below an offset. Only a leader does, and none above its high watermark.
    Retain {
        /// First offset to keep.
        upto: u64,
    },

    /// `Append` succeeded.
    Appended,
    /// `Append` failed for want of room.
    AppendFailed {
        /// Where the log ends.
        end: u64,
    },
    /// `Truncate` or `Reset` is done and durable.
    Truncated {
        /// First offset of the log.
        start: u64,
        /// Where the log ends: batches that reached over the requested offset are gone as a whole.
        end: u64,
    },
    /// There was no room for `Truncate` or `Reset`; the log is unchanged.
    TruncationFailed,
    /// `AdvanceStart` is durable, or had no room and changed nothing.
    StartAdvanced {
        /// First offset of the log.
        start: u64,
    },
    /// The log is on disk up to an offset. Ignored if the log was truncated since the flush began.
    Flushed {
        /// [`crate::Replica::generation`] when the flush began.
        generation: u64,
        /// The log is on disk up to here.
        upto: u64,
    },
    /// `SavePolicy` is durable.
    PolicySaved(FlushPolicy),
    /// `SaveDirectory` is durable: if the directory is missing at a later start, that counts as a loss.
    DirectorySaved,
    /// A read found damage in a part of the log that is known to be on disk.
    DamageFound,
    /// The log has swapped in a compacted segment. A leader gets this only if its followers had the removed tombstones.
    Compacted {
        /// The removed tombstones were below this offset.
        forgotten: u64,
    },

    /// To a leader: a follower subscribes.
    Subscribe(FollowerLog),
    /// To a leader: a follower has ended its subscription, or its stream is gone.
    Unsubscribed {
        /// The follower.
        follower: BrokerId,
        /// Its subscription.
        subscription: SubscriptionId,
    },
    /// To a leader: a follower reports its position.
    Ack(FollowerLog),
    /// To a leader: a follower has received another piece of a large batch, of this partition or of one that is ahead on its stream.
    Arriving {
        /// The follower.
        follower: BrokerId,
        /// Its subscription.
        subscription: SubscriptionId,
        /// For how long that batch has been arriving.
        ms: Millis,
    },
    /// To a leader: the next batch for a follower has been deleted or is damaged. The subscription ends.
    PumpFailed {
        /// The follower.
        follower: BrokerId,
        /// Its subscription.
        subscription: SubscriptionId,
        /// True if the batch is damaged rather than deleted. The follower then subscribes again after a pause, by which
        /// time the batch may be readable or another broker may lead.
        damaged: bool,
    },
    /// To a leader: the result of an `AlterPartition`. Every attempt gets exactly one.
    IsrResult {
        /// The attempt.
        attempt: u64,
        /// The attempt's outcome.
        outcome: IsrOutcome,
    },

    /// To a follower: the leader's answer to a subscription.
    Answered {
        /// The subscription.
        subscription: SubscriptionId,
        /// The answer.
        answer: ToFollower,
    },
    /// To a follower: batches.
    Pushed(Pushed),
    /// To the leader of a mirror: what the owner remembers of the batches below this log.
    Inherit(Inheritance),
    /// To a follower that is about to be told to reset its log, or that begins at the start of a mirror's log.
    Deleted {
        /// The subscription.
        subscription: SubscriptionId,
        /// What the leader remembers.
        deleted: Deleted,
    },
    /// To a follower: the leader's high watermark and log start, without batches.
    Advance {
        /// The subscription.
        subscription: SubscriptionId,
        /// The leader's epoch.
        leader_epoch: LeaderEpoch,
        /// The leader's high watermark; None while it does not know it in its epoch.
        high_watermark: Option<u64>,
        /// The leader's log start.
        log_start: u64,
    },
    /// To a follower: the stream that carried this subscription is gone.
    StreamLost {
        /// The subscription.
        subscription: SubscriptionId,
    },
}
