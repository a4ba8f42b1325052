//! What the laws are told: everything that somebody outside a broker could see or was promised, in the order in which it
//! happened. Data only.

use super::members::Partition;
use broker_replica::input::Acks;
use controller::decide::command::{Command, Reply};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BatchNo, BrokerId, ControllerId, LeaderEpoch, Millis, PartitionEpoch, TopicPartition};
use protocol::metadata::batch::MetadataBatch;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::Fact;
use std::collections::BTreeSet;
use uuid::Uuid;

/// One life of one broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Who {
    pub(super) id: BrokerId,
    pub(super) life: u64,
}

/// A member of a consumer group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct MemberName {
    pub(super) group: usize,
    pub(super) number: u64,
}

/// One transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TransactionName {
    /// Counts all of a run.
    pub(super) number: u64,
    /// The transactional id.
    pub(super) id: usize,
    /// The process; a later one has a higher number.
    pub(super) worker: u64,
}

/// One thing that the laws hear of.
#[derive(Debug, Clone, Copy)]
#[expect(dead_code, reason = "each law reads the fields that concern it")]
pub(super) enum Told<'a> {
    /// A batch was folded into the controllers' image.
    Committed { batch: &'a MetadataBatch, before: &'a MetadataImage, after: &'a MetadataImage },
    /// A batch was dropped: it was decided on another image.
    Dropped { batch: &'a MetadataBatch, image: &'a MetadataImage },
    /// The active controller decided these commands, and what it writes.
    Decided { facts: &'a [Fact], decided: &'a [(Command, Result<Reply, ApiError>)] },
    /// A controller is the active one from now on.
    Active { controller: ControllerId, taken_at: BatchNo },
    /// A broker's image is now this one.
    Image { who: Who, before: BatchNo, image: &'a MetadataImage },
    /// A heartbeat was answered by the active controller.
    Answered { broker: BrokerId, controller: ControllerId, fenced: bool, committed: BatchNo },
    /// A broker process began; on a disk that may lack what it acknowledged.
    Started { who: Who, incarnation: Uuid, sound: bool },
    /// A broker process ended; with its page cache, if the power failed.
    Ended { who: Who, power: bool },
    /// A process leads, as seen after one of its turns.
    Leads { who: Who, at: TopicPartition, epoch: LeaderEpoch },
    /// A leader asked for a change of the ISR.
    Proposed {
        who: Who,
        at: TopicPartition,
        attempt: u64,
        partition_epoch: PartitionEpoch,
        isr: &'a [(BrokerId, protocol::ids::BrokerEpoch)],
    },
    /// It hears what became of it.
    AlterAnswered { who: Who, at: TopicPartition, attempt: u64 },
    /// A producer sends these values for the first time, or again.
    Asked { at: TopicPartition, to: BrokerId, acks: Acks, values: &'a [u64] },
    /// "Written" left the broker.
    Written { who: Who, at: TopicPartition, epoch: LeaderEpoch, acks: Acks, base: u64, values: &'a [u64] },
    /// A refusal left the broker. Some codes leave open what became of the records.
    Refused { who: Who, at: TopicPartition, acks: Acks, values: &'a [u64], code: ErrorCode },
    /// Records left the broker: (offset, value). Unflagged: under the lease.
    Read {
        who: Who,
        at: TopicPartition,
        epoch: LeaderEpoch,
        flagged: bool,
        upto: Option<u64>,
        records: &'a [(u64, u64)],
    },
    /// "Latest" left the broker.
    Latest { who: Who, at: TopicPartition, epoch: LeaderEpoch, flagged: bool, offset: u64 },
    /// "Earliest" left the broker.
    Earliest { who: Who, at: TopicPartition, epoch: LeaderEpoch, flagged: bool, offset: u64 },
    /// Records below were deleted, on a client's wish; the answer left the broker.
    Deleted { who: Who, at: TopicPartition, epoch: LeaderEpoch, before: u64 },
    /// A client asks for that.
    DeleteAsked { at: TopicPartition, before: u64 },
    /// The controllers began anew. Everything was lost that only they had; `newest` is what a broker had of it.
    Recovered { lost: &'a MetadataImage, newest: &'a MetadataImage, first: &'a MetadataImage },
    /// A member heard that it is one, from a coordinator that took its request at that time.
    MemberConfirmed { member: MemberName, taken_at: Millis },
    /// A member heard that it is none.
    MemberForgotten { member: MemberName },
    /// What a member reads from now on, and its generation or epoch.
    MemberReads { member: MemberName, generation: i32, partitions: &'a BTreeSet<Partition> },
    /// A member has died, or has left.
    MemberEnded { member: MemberName },
    /// A member heard how far its group has got, on a question or a commit that it sent at that time; -1: nowhere.
    OffsetHeard { group: usize, partition: Partition, offset: i64, asked_at: Millis },
    /// A producer is about to send these in a transaction.
    TransactionWrites { transaction: TransactionName, at: TopicPartition, values: &'a [u64] },
    /// The offset that a transaction commits for its group was accepted: its own number.
    TransactionOffset { transaction: TransactionName },
    /// A producer asks for this outcome.
    TransactionEnds { transaction: TransactionName, commit: bool },
    /// It was told so.
    TransactionEnded { transaction: TransactionName, commit: bool },
    /// The offset that transactions of this id have committed, asked for at that time.
    TransactionsPosition { id: usize, offset: i64, asked_at: Millis },
    /// Who reads committed transactions only got these records between two offsets.
    StableRead { who: Who, at: TopicPartition, from: u64, next: u64, records: &'a [(u64, u64)] },
    /// Faults are over.
    Healed,
}
