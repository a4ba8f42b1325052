//! What a replica wants done. Data only: the caller runs effects in the order given and decides nothing
//! (see [`crate::input`] for the contract).

use crate::input::{Checkpoint, FollowerLog, RequestId, SubscriptionId, ToFollower};
use crate::lease::Guard;
use protocol::error::ErrorCode;
use protocol::ids::{BrokerEpoch, BrokerId, LeaderEpoch, PartitionEpoch};
use protocol::metadata::configs::FlushPolicy;

/// From a follower to its leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ToLeader {
    /// Asks the leader to replicate the partition to this follower. The caller holds the message until a stream is
    /// open, and reports one `StreamLost` for each subscription whose stream is lost.
    Subscribe(FollowerLog),
    /// Ends the subscription.
    Unsubscribe(SubscriptionId),
    /// Reports the follower's position. A later report of the same subscription may replace it before it is sent.
    Ack(FollowerLog),
}

/// Answer to a produce request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProduceOutcome {
    /// The batch is stored as its acks setting requires. If `guard` does not permit the answer when it is sent, the
    /// client gets `LeaseExpiredAfterAppend` instead.
    Written {
        /// Offset of the batch's first record.
        base: u64,
        /// The lease condition that must hold when the answer is sent.
        guard: Guard,
        /// The time that the leader gave the records; None if they have the producer's.
        append_time_ms: Option<i64>,
    },
    /// The batch was not written, or may not have been: the code says which.
    Refused(ErrorCode),
}

/// What this replica holds of a partition without a leader, or of a log that it has to reset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogEndReport {
    /// The current leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// Epoch of the last batch; None if the log is empty.
    pub last_epoch: Option<LeaderEpoch>,
    /// Offset after the last record.
    pub log_end: u64,
    /// First offset.
    pub log_start: u64,
    /// Whether part of this log was damaged and set aside.
    pub damaged: bool,
}

/// Why the process must stop.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FatalReason {
    /// Data that was durably on disk is damaged, and another replica can lead. The broker stops; its restart cannot
    /// prove this log, so the replica leaves the ISR.
    #[error("the log is damaged at or below its end mark")]
    Damaged,
    /// The caller broke its contract, or the metadata contradicts itself.
    #[error("broken invariant: {0}")]
    Invariant(&'static str),
}

/// What to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Offer the produced batch to the partition's pumps before it is appended here. A pump that is not at `base`, or
    /// has no credit, reads it from the log later.
    Forward {
        /// First offset.
        base: u64,
        /// Offset after the last record.
        end: u64,
    },
    /// Append batches. Answered by `Appended` or `AppendFailed`.
    Append {
        /// True: append the batch of the current produce request. The caller writes the base offset and leader epoch
        /// into it before anything else reads it. False: append the batches of the current input, byte for byte.
        produced: bool,
        /// First offset; equal to the end of the log.
        base: u64,
        /// Offset after the last record.
        end: u64,
        /// The epoch to write into a produced batch.
        leader_epoch: LeaderEpoch,
    },
    /// Sync the log at least up to an offset; one sync may serve many requests. Answered by `Flushed`, even if there
    /// was nothing to sync.
    Flush {
        /// To be repeated in the answer.
        generation: u64,
        /// The offset.
        upto: u64,
    },
    /// Save the flush policy in the registry. Answered by `PolicySaved`.
    SavePolicy(FlushPolicy),
    /// Record in the registry that the log's directory exists. Under `sync` it is requested after the first flush, and
    /// otherwise after the first append. Answered by `DirectorySaved`.
    SaveDirectory,
    /// Remove the end of the log. Answered by `Truncated` or `TruncationFailed`.
    Truncate {
        /// First offset to remove.
        to: u64,
        /// Keep the removed bytes beside the log: they were committed, or may have been, and an unclean election or a
        /// recovery of the cluster has overruled them.
        keep_aside: bool,
    },
    /// Remove the whole log and begin an empty one. Answered by `Truncated` or `TruncationFailed`.
    Reset {
        /// First offset of the new log.
        start: u64,
        /// As for `Truncate`.
        keep_aside: bool,
    },
    /// Remove the whole log and start an empty one, in order to copy a leader's log from which compaction has removed
    /// tombstones. Answered by `Truncated` or `TruncationFailed`.
    ResetForCopy {
        /// First offset of the new log.
        start: u64,
        /// Tombstones below this offset may be gone in the copy.
        forgotten: u64,
        /// The old log has to be kept until the copy is in sync, because too few others have its records. Otherwise it is
        /// kept if there is room.
        keep_aside: bool,
        /// The offset from which an unclean election overruled records that this replica held as committed. Keep those
        /// records aside, as for `Truncate`.
        overruled: Option<u64>,
    },
    /// Delete the records at the start of the log. Answered by `StartAdvanced`.
    AdvanceStart {
        /// First offset to keep.
        to: u64,
    },

    /// Answer a follower's subscription.
    ToFollower {
        /// The follower.
        follower: BrokerId,
        /// Its subscription.
        subscription: SubscriptionId,
        /// The answer.
        message: ToFollower,
    },
    /// Begin to send batches to a follower, as its credit allows. Comes after a `Started`.
    StartPump {
        /// The follower.
        follower: BrokerId,
        /// Its subscription.
        subscription: SubscriptionId,
        /// Offset of the first batch.
        from: u64,
    },
    /// Stop sending batches for this subscription.
    StopPump {
        /// The follower.
        follower: BrokerId,
        /// Its subscription.
        subscription: SubscriptionId,
    },
    /// Send a message to the leader.
    ToLeader {
        /// The leader.
        leader: BrokerId,
        /// The message.
        message: ToLeader,
    },

    /// Answer a produce request.
    Reply {
        /// The request.
        id: RequestId,
        /// The answer.
        outcome: ProduceOutcome,
    },
    /// Answer a request to delete records.
    DeleteReply {
        /// The request.
        id: RequestId,
        /// Where the log starts on every member of the ISR, or why it was not done.
        outcome: Result<u64, ErrorCode>,
    },
    /// The high watermark or the log start has moved: wake fetches, let idle pumps tell their followers, and save the
    /// checkpoint for the next start. The checkpoint is None if no record below the high watermark is left.
    Moved(Option<Checkpoint>),
    /// Ask the active controller to change the ISR, provided that both epochs are still the current ones. Always
    /// answered by `IsrResult`.
    AlterPartition {
        /// To be repeated in the answer.
        attempt: u64,
        /// The expected leader epoch.
        leader_epoch: LeaderEpoch,
        /// The expected partition epoch.
        partition_epoch: PartitionEpoch,
        /// The new ISR, each member with its registration (KIP-903).
        new_isr: Vec<(BrokerId, BrokerEpoch)>,
    },
    /// Nobody leads: report to the active controller what this log holds. To be repeated from
    /// [`crate::Replica::log_end_report`] when another controller becomes active. From a follower that has a leader, it
    /// asks the controller to take this replica out of the ISR and ELR.
    ReportLogEnd(LogEndReport),
    /// This replica stops leading in this epoch, although the image still names it. A batch was forwarded to followers
    /// and then failed to append locally, so its offsets are used but missing from this log. The broker stops, so that
    /// another leader is elected.
    Resign(LeaderEpoch),
    /// Stop the process, and run no effects after this one.
    Fatal(FatalReason),
}
