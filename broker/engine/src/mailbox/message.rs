//! What is sent to a shard: requests of clients, events of replication streams, completions, images.
//!
//! There are two queues. Senders of a [`Request`] wait while it is full. Senders of a [`Control`] never wait; there are
//! few at a time, such as one flush for each partition.

use bytes::Bytes;
use log::{Attempts, Compaction, Flushed, LogError};
use parking_lot::Mutex;
use protocol::batch::{BatchInfo, Violation};
use protocol::error::ApiError;
use protocol::extract::{Extract, ExtractRequest, Position};
use protocol::ids::{BrokerEpoch, BrokerId, HistoryId, LeaderEpoch, LinkId, Millis, TopicId, TopicPartition};
use protocol::metadata::configs::cut_order::CutOrder;
use protocol::metadata::image::MetadataImage;
use protocol::rpc::pb::cuts::v1::TopicEnds;
use protocol::rpc::pb::diagnosis::v1::MeasuredPartition;
use protocol::rpc::pb::links::v1::FoundEnd;
use std::fmt;
use std::sync::{Arc, Weak};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use super::answer::{Batches, PartitionAnswer, ReplicaState};
use super::room::Room;
use super::watch::Watch;
use crate::mailbox::survey::LedLogs;
use crate::metadata::feed::Change;
use crate::partition::end_search::EndSearch;
use crate::partition::expiring::{Expiring, Retention};
use crate::partition::extract::ExtractRoom;
use crate::partition::io::{PartitionInstance, RegistryEntry, Subscription};
use crate::partition::{CutStep, FoundOffset, OffsetQuestion, Partition};
use crate::replication::follower::LeaderStream;
use crate::replication::leader::FollowerStream;
use crate::replication::wire::Said;
use broker_replica::describe::{Description, ProducerDescription};
use broker_replica::input::{Acks, FollowerLog, IsrOutcome, SubscriptionId};
use broker_replica::read::FetchQuery;
use broker_replica::transactions::{Confirmation, OpenTransaction, Ruling, TransactionBatch};

pub use broker_replica::LogShape;
pub use broker_replica::producers::{Sequence, StoredBatch};
pub use broker_replica::read::SourceEnd;

/// Completions and orders. `done` is answered once an image is applied, or with whether all logs were closed cleanly.
#[derive(Debug)]
pub enum Control {
    Image {
        image: Arc<MetadataImage>,
        change: Arc<Change>,
        done: oneshot::Sender<()>,
    },
    Registered(BrokerEpoch),
    Flushed(Vec<(PartitionInstance, Result<Flushed, LogError>)>),
    Saved {
        instance: PartitionInstance,
        entry: RegistryEntry,
    },
    Isr {
        instance: PartitionInstance,
        attempt: u64,
        outcome: IsrOutcome,
    },
    /// A compaction has a segment ready. `back` returns the compaction, with whether it may continue.
    Switch {
        instance: PartitionInstance,
        compaction: Box<Compaction>,
        back: oneshot::Sender<(Box<Compaction>, bool)>,
    },
    Compacted {
        instance: PartitionInstance,
        outcome: Result<(), LogError>,
    },
    /// A lent partition is back.
    Returned(Box<Partition>, CutStep),
    ActiveControllerChanged,
    Stop {
        done: oneshot::Sender<bool>,
    },
}

/// Requests of clients, and events of replication streams.
#[derive(Debug)]
pub enum Request {
    Append(Append),
    Read(Read),
    Prefetched(Box<Prefetched>),
    ListOffset(ListOffset),
    // Succeeds, with the high watermark, once it is certain that no other broker had taken the partition over.
    CheckLeader { at: TopicPartition, shown_epoch: Option<LeaderEpoch>, reply: oneshot::Sender<Result<u64, ApiError>> },
    DeleteRecords(DeleteRecords),
    Describe { at: TopicPartition, reply: oneshot::Sender<Result<DescribedReplica, ApiError>> },
    Producers { at: TopicPartition, reply: oneshot::Sender<Result<Vec<ProducerDescription>, ApiError>> },
    // What these values of `retention.ms` and `retention.bytes` would delete. None: the partition is not here.
    Expiring { at: TopicPartition, retention: Retention, wall_ms: i64, reply: oneshot::Sender<Option<Expiring>> },
    // All partitions that this shard leads, in order.
    Measure { reply: oneshot::Sender<Vec<(TopicId, MeasuredPartition)>> },
    Confirm(Confirm),
    // In all partitions that this shard leads, each with whether there is a sign that its marker is lost.
    OpenTransactions { reply: oneshot::Sender<Vec<(TopicPartition, OpenTransaction, bool)>> },
    ReplaceMarker { at: TopicPartition, open: OpenTransaction, ruling: Ruling },
    Mirror(Mirror),
    SourceEnd { at: TopicPartition, found: SourceEnd },
    AboutProducers(ProducersOrder),
    // Only a leader answers it.
    LogShape { at: TopicPartition, reply: oneshot::Sender<Result<LogShape, ApiError>> },
    Link(LinkOrder),
    Backup(BackupOrder),
    Repair(Box<super::repair::RepairOrder>),
    FromFollower { stream: Arc<FollowerStream>, event: FollowerEvent },
    FromLeader { leader: BrokerId, event: LeaderEvent },
}

#[derive(Debug)]
pub struct Append {
    pub at: TopicPartition,
    pub acks: Acks,
    /// When to give up and report the outcome as unknown, in ms of the boot clock.
    pub deadline: Millis,
    pub leader_epoch: Option<LeaderEpoch>,
    /// Whether the request has the topic's id, and not its name.
    pub is_by_id: bool,
    pub info: BatchInfo,
    pub batch: Bytes,
    /// The batch's role in a transaction, if any.
    pub transaction: Option<TransactionBatch>,
    /// The answer unless the batch is a retry of a stored one. With it, the batch is never appended.
    pub objection: Option<Box<Refusal>>,
    /// The batch's share of the broker's budget for bytes being written.
    pub budget: OwnedSemaphorePermit,
    pub reply: ProduceReply,
}

/// Appends batches of another cluster at a mirror's leader, or those of a backup in a restore.
/// Several requests for a partition may be in flight, in order.
#[derive(Debug)]
pub struct Mirror {
    pub at: TopicPartition,
    /// That of the [`LogShape`] from which the sender has learned the log end.
    pub leader_epoch: LeaderEpoch,
    /// The log end. The first batch begins there, or later after a gap. In an empty log it may begin earlier.
    pub from: u64,
    /// Whole batches whose checksums were checked.
    pub batches: Bytes,
    /// One for each of them.
    pub infos: Vec<BatchInfo>,
    /// Their source vouches for the largest timestamps in the headers, so the records need not be read.
    pub has_right_times: bool,
    /// The [`log::Basis::salvaged_in`] of their source. A mirror takes it if it is empty, and a restore if it is higher.
    pub salvaged_in: u32,
    /// Gets the offset after the last batch once they are committed. After an error, any number of them may be in the log.
    ///
    /// `OffsetOutOfRange`: the log does not end at `from`. `CorruptMessage`: the batches do not continue it. `UnknownLeaderEpoch`:
    /// their epoch is too close to this cluster's, which has to be raised first. `WrongLinkState`: the link does not copy.
    pub reply: oneshot::Sender<Result<u64, ApiError>>,
}

/// What mirrors and reports want of the producers in one shard's partitions.
#[derive(Debug)]
pub enum ProducersOrder {
    /// See [`broker_replica::Replica::batches_for_mirror`].
    Deleted {
        at: TopicPartition,
        shown_epoch: LeaderEpoch,
        start: u64,
        reply: oneshot::Sender<Option<Vec<StoredBatch>>>,
    },
    /// See [`broker_replica::input::Inheritance`].
    Inherit {
        at: TopicPartition,
        leader_epoch: LeaderEpoch,
        start: u64,
        batches: Vec<StoredBatch>,
        reply: oneshot::Sender<Result<u64, ApiError>>,
    },
    /// See [`broker_replica::transactions::Transactions::trace`]. Only leaders answer.
    Trace { producer: i64, epoch: i16, reply: oneshot::Sender<Vec<(TopicPartition, String)>> },
}

/// What the coordinator of a link asks about the partitions of one shard.
#[derive(Debug)]
pub enum LinkOrder {
    Survey { link: LinkId, reply: oneshot::Sender<LedLogs> },
    // The searches that have not ended come back, to be sent again.
    FindEnds { searches: Vec<EndSearch>, reply: oneshot::Sender<Result<SearchProgress, ApiError>> },
    Keep { holder: LinkId, offsets: Vec<(TopicPartition, u64)> },
    Trim { before: Vec<(TopicPartition, u64)>, turn: Option<u64>, reply: oneshot::Sender<Result<(), ApiError>> },
}

/// How far the searches of a [`LinkOrder::FindEnds`] have come.
#[derive(Debug)]
pub struct SearchProgress {
    pub found: Vec<FoundEnd>,
    pub left: Vec<EndSearch>,
}

/// What the backup or a restore asks about the partitions of one shard.
#[derive(Debug)]
pub enum BackupOrder {
    Extract(ExtractOrder),
    Keep { history: HistoryId, stored: Vec<(TopicPartition, Position)> },
    Ends { which: Which, reply: oneshot::Sender<Vec<TopicEnds>> },
}

/// Reads committed batches from partitions of one shard.
#[derive(Debug)]
pub struct ExtractOrder {
    pub requests: Vec<ExtractRequest>,
    pub room: ExtractRoom,
    pub reply: oneshot::Sender<Extracted>,
}

/// The answers to the first requests of an [`ExtractOrder`]. The others come back, to be sent again.
#[derive(Debug)]
pub struct Extracted {
    pub answers: Vec<Result<Extract, ApiError>>,
    pub left: Vec<ExtractRequest>,
    pub room: ExtractRoom,
}

/// The topics whose ends are wanted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Which {
    /// Those that the running backup copies.
    Backed,
    Restoring,
    /// Those with this `cut.order`.
    Ordered(CutOrder),
}

/// Asks whether the next batch of a producer's transaction needs the coordinator's confirmation.
#[derive(Debug)]
pub struct Confirm {
    pub at: TopicPartition,
    /// Its id and epoch.
    pub producer: (i64, i16),
    /// Whether the producer's epoch rises with each transaction.
    pub bumps_epoch: bool,
    /// Gets None if no confirmation is needed, because the transaction is already open in the partition.
    pub reply: oneshot::Sender<Result<Option<Confirmation>, ApiError>>,
}

/// Where a connection takes the answers to its produce requests, which come in any order.
pub trait ProduceReplies: fmt::Debug + Send + Sync {
    /// Sends the answer to the request with this [`ProduceReply::tag`]. Drops `in_flight` once the answer has left.
    fn answer(&self, tag: u64, answer: Produced, in_flight: OwnedSemaphorePermit);

    /// Called before a refusal, with the records that caused it. Only Kafka's protocol has a field for them.
    fn name_records(&self, _tag: u64, _records: &[(u32, Violation)]) {}
}

/// Why a batch is refused by the checks that need no replica.
#[derive(Debug)]
pub struct Refusal {
    pub error: ApiError,
    /// Records that break a rule of the topic, each with its index in the batch.
    pub records: Vec<(u32, Violation)>,
}

impl From<ApiError> for Refusal {
    fn from(error: ApiError) -> Self {
        Self { error, records: Vec::new() }
    }
}

/// The reply handle of one produce request. Dropping it without an answer leaves the outcome unknown.
#[derive(Debug)]
pub struct ProduceReply {
    pub to: Arc<dyn ProduceReplies>,
    /// Identifies the request within its connection.
    pub tag: u64,
    /// The request's slot in the connection's in-flight limit.
    pub in_flight: OwnedSemaphorePermit,
}

impl ProduceReply {
    /// A reply handle for a single request, and the receiver of its answer.
    pub fn single() -> (Self, oneshot::Receiver<Produced>) {
        let (answer, answered) = oneshot::channel();
        let in_flight = Arc::new(Semaphore::new(1)).try_acquire_owned().expect("nobody else has it");
        (Self { to: Arc::new(Single(Mutex::new(Some(answer)))), tag: 0, in_flight }, answered)
    }

    pub fn answer(self, answer: Produced) {
        self.to.answer(self.tag, answer, self.in_flight);
    }

    /// Refuses the request for a reason that no replica has found.
    pub fn refuse(self, refusal: impl Into<Refusal>) {
        let Refusal { error, records } = refusal.into();
        if !records.is_empty() {
            self.to.name_records(self.tag, &records);
        }
        self.answer(Produced { base_offset: Err(error), state: None, append_time_ms: None });
    }
}

/// The reply target of a request that belongs to no connection.
#[derive(Debug)]
struct Single(Mutex<Option<oneshot::Sender<Produced>>>);

impl ProduceReplies for Single {
    fn answer(&self, _: u64, answer: Produced, _: OwnedSemaphorePermit) {
        if let Some(waiting) = self.0.lock().take() {
            waiting.send(answer).ok();
        }
    }
}

#[derive(Debug)]
pub struct Produced {
    /// Offset of the batch's first record, or why it is not known to be written.
    pub base_offset: Result<u64, ApiError>,
    /// None: no replica was asked.
    pub state: Option<ReplicaState>,
    /// The time that the leader gave the records; None if they have the producer's.
    pub append_time_ms: Option<i64>,
}

/// Reads from partitions of one shard, in their order.
#[derive(Debug)]
pub struct Read {
    pub partitions: Vec<PartitionRead>,
    pub room: Room,
    /// The reader does not wait if any single partition returns this many bytes.
    pub enough_bytes: usize,
    /// Woken when there may be more; kept only if there was not enough.
    pub waiter: Weak<Watch>,
    /// Gets an answer for each partition.
    pub reply: oneshot::Sender<Vec<PartitionAnswer<Batches>>>,
}

#[derive(Debug, Clone, Copy)]
pub struct PartitionRead {
    pub at: TopicPartition,
    pub query: FetchQuery,
    /// The byte limit for this partition, unless a batch may exceed it. With 0, only the replica's state is returned.
    pub max_bytes: usize,
}

impl Read {
    /// Reads the partitions that have no answer yet in order, passing the remaining room to `read`, until that fails. With no room
    /// left, `read` still returns the replica's state, because clients want to know how far each log reaches.
    pub fn go_on<E>(
        &self,
        answers: &mut Vec<PartitionAnswer<Batches>>,
        mut read: impl FnMut(&PartitionRead, &Room) -> Result<PartitionAnswer<Batches>, E>,
    ) -> Result<(), E> {
        let mut room = self.room;
        for (place, wanted) in self.partitions.iter().enumerate() {
            if place == answers.len() {
                answers.push(read(wanted, &room)?);
            }
            room.take(&wanted.query, wanted.max_bytes, &answers[place]);
        }
        Ok(())
    }

    /// Reads all partitions in one go.
    #[cfg(any(test, feature = "testing"))]
    pub fn answers(
        &self,
        mut read: impl FnMut(&PartitionRead, &Room) -> PartitionAnswer<Batches>,
    ) -> Vec<PartitionAnswer<Batches>> {
        let mut answers = Vec::new();
        let Ok(()) = self.go_on::<std::convert::Infallible>(&mut answers, |wanted, room| Ok(read(wanted, room)));
        answers
    }
}

/// Work that has waited for a prefetch. It does not ask for the same bytes again, so it gets on even if memory is scarce.
#[derive(Debug)]
pub enum Prefetched {
    Reading(Reading, Attempts),
    Repair(Box<super::repair::RepairOrder>),
    Push { to: Subscription, is_committed: bool },
}

/// A request that is attempted until all that it reads is in memory.
#[derive(Debug)]
pub enum Reading {
    /// With the answers that it has so far.
    Records(Read, Vec<PartitionAnswer<Batches>>),
    Extract(ExtractOrder),
    Offset(ListOffset),
    Ends(Vec<EndSearch>, oneshot::Sender<Result<SearchProgress, ApiError>>),
}

impl Prefetched {
    /// Whether it is known that nobody waits for the outcome any more.
    pub(crate) fn is_abandoned(&self) -> bool {
        match self {
            Self::Reading(Reading::Records(read, _), _) => read.reply.is_closed(),
            Self::Reading(Reading::Extract(order), _) => order.reply.is_closed(),
            Self::Reading(Reading::Offset(list), _) => list.reply.is_closed(),
            Self::Reading(Reading::Ends(_, reply), _) => reply.is_closed(),
            Self::Repair(_) | Self::Push { .. } => false,
        }
    }
}

/// The `field` of the error that a search by time gets while stored timestamps are still being checked. Each retry
/// checks some more.
pub const UNCHECKED_TIMES: &str = "stored timestamps";

#[derive(Debug)]
pub struct ListOffset {
    pub at: TopicPartition,
    pub question: OffsetQuestion,
    pub leader_epoch: Option<LeaderEpoch>,
    /// The request can still wait for a step in the check of stored timestamps.
    pub has_time: bool,
    /// None = there is no such record.
    pub reply: oneshot::Sender<PartitionAnswer<Option<FoundOffset>>>,
}

#[derive(Debug)]
pub struct DeleteRecords {
    /// Whether it is refused while the mirror lacks the records.
    pub spares_mirror: bool,
    pub at: TopicPartition,
    /// First offset to keep, None = high watermark.
    pub before: Option<u64>,
    /// When to give up and report the outcome as unknown, in ms of the boot clock.
    pub deadline: Millis,
    pub reply: oneshot::Sender<Result<(u64, ReplicaState), ApiError>>,
}

#[derive(Debug)]
pub struct DescribedReplica {
    pub replica: Description,
    pub log_bytes: u64,
}

/// Events from a follower's stream, for the shard that owns the partition. `Credit` is sent when exhausted credit is
/// refilled, or there is room again for replicas that catch up.
#[derive(Debug)]
pub enum FollowerEvent {
    Subscribe { at: TopicPartition, subscribe: FollowerLog },
    Unsubscribe(SubscriptionId),
    Acks(Vec<FollowerLog>),
    // More has come of a large push of live traffic, which began so many ms ago.
    Arriving(Millis),
    Credit,
    Closed,
}

/// Events from the stream to a leader, for the shard that opened it.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "most events are pushes, and a box would cost an allocation for each")]
pub enum LeaderEvent {
    Up(Arc<LeaderStream>),
    /// The leader says something about a subscription.
    Said(SubscriptionId, Said),
    /// What it has said last has used this much credit without any batches.
    Charged(usize),
    /// The stream has ended. A new one is opened as long as there are subscriptions.
    Down(Arc<LeaderStream>),
}
