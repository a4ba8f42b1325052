//! What the planner asks for, and the answers that it gets. They say what Kafka's messages say, without their encoding.

use broker_engine::mailbox::message::{SourceEnd, StoredBatch};
use bytes::Bytes;
use log::epochs::{EpochEnd, EpochTable};
use protocol::batch::{BatchInfo, Sample};
use protocol::error::ApiError;
use protocol::extract::{Extract, ExtractRequest};
use protocol::ids::{LeaderEpoch, LinkId, Millis, TopicId, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};

/// Pairs an [`Effect`] with its [`Done`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct JobId(pub u64);

/// A partition's leader in the source cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Leader {
    /// Its node id, which can be 0 in Kafka.
    pub broker: u32,
    pub epoch: u32,
}

/// What a connection to a source broker is used for. Each has at most one request in flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// Finding leaders.
    Leaders,
    /// Comparing logs.
    Check,
    /// Waiting for the next records of caught-up partitions.
    Poll,
    /// Reading lagging partitions.
    Bulk(u8),
}

/// Work for the shell. Each effect with an id gets exactly one [`Done`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Ask the source. The answer must come within a bounded time.
    Ask(Ask),
    /// Drop all connections of the link. Its outstanding [`Ask`]s need no answers.
    Disconnect(LinkId),
    /// Ask the local leader for the shape of its log, after all earlier appends to it.
    Shape { id: JobId, at: TopicPartition },
    /// Read one batch from the local leader. [`Done::sampled`] makes the answer.
    Sample { id: JobId, request: ExtractRequest },
    /// Hand batches to the local leader, in the order of these effects.
    Append(Append),
    /// Hand [`Fetched::deleted`] to the local leader. It is answered like an append.
    Inherit(Inherit),
    /// Tell the local leader of a rewound log how far it has to copy.
    SourceEnd { at: TopicPartition, found: SourceEnd },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Inherit {
    pub id: JobId,
    pub at: TopicPartition,
    /// The local leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// Where the empty log starts.
    pub start: u64,
    pub batches: Vec<StoredBatch>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ask {
    pub id: JobId,
    pub link: LinkId,
    /// None: any bootstrap server.
    pub broker: Option<u32>,
    pub lane: Lane,
    pub question: Question,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Question {
    /// Who leads the partitions of these topics.
    Leaders(Vec<TopicId>),
    /// Where these logs start, each asked under the given leader epoch.
    Starts(Vec<(TopicPartition, u32)>),
    Fetch(Fetch),
}

/// An uncommitted read, as a consumer makes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fetch {
    /// How long the source may wait for the first record.
    pub max_wait_ms: Millis,
    /// The limit for all partitions together. The first batch of the response may exceed it.
    pub max_bytes: usize,
    /// The bytes of records for which memory is reserved. The shell has to find room for any more.
    pub reserved_bytes: usize,
    pub partitions: Vec<Wanted>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Wanted {
    pub at: TopicPartition,
    /// The source must refuse the read under any other leader epoch.
    pub leader_epoch: u32,
    pub offset: u64,
    /// The epoch of our record before `offset`, for the source to compare.
    pub last_epoch: Option<u32>,
    /// A limit for this partition alone. The first batch of the response may exceed it.
    pub max_bytes: Option<usize>,
}

impl Wanted {
    /// Whether this compares a log that has skipped the records before `offset`. Only comparisons ask for a single byte.
    pub fn wants_deleted_batches(&self) -> bool {
        self.max_bytes == Some(1) && self.offset > 0 && self.last_epoch.is_none()
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Append {
    pub id: JobId,
    pub link: LinkId,
    pub at: TopicPartition,
    /// The local leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The log end before these batches.
    pub from: u64,
    pub batches: Bytes,
    pub infos: Vec<BatchInfo>,
    /// See [`Fetched::with_right_times`].
    pub has_right_times: bool,
    /// See [`Fetched::salvaged_in`].
    pub salvaged_in: u32,
}

/// The result of an [`Effect`].
#[derive(Debug, Clone)]
pub enum Done {
    /// The partitions that the source has, with their leaders if they have one.
    Leaders(BTreeMap<TopicPartition, Option<Leader>>),
    /// The log starts that the source could tell.
    Starts(BTreeMap<TopicPartition, u64>),
    Fetched(Fetched),
    Shape(Shape),
    /// The local batch, if the log has a committed one at that offset.
    Sampled {
        ours: Option<Sample>,
        high_watermark: u64,
    },
    /// The batches of an append are committed.
    Committed,
    /// The job failed as a whole. `MessageTooLarge` means that a response was too large to be read.
    Failed(ApiError),
}

impl Done {
    pub fn sampled(log: &Extract) -> Self {
        Self::Sampled { ours: Sample::of(&log.batches), high_watermark: log.high_watermark }
    }
}

#[derive(Debug, Clone, Default)]
pub struct Fetched {
    /// How long the source's quota asks us to pause. Such a response may leave out any partition.
    pub throttle_ms: Millis,
    /// The time that was spent on opening the connection, which says nothing about its speed.
    pub connect_ms: Millis,
    /// A poll may leave out partitions that have nothing new.
    pub partitions: BTreeMap<TopicPartition, Answer>,
    /// The partitions in which the source vouches for the largest timestamps in these batches' headers.
    pub with_right_times: BTreeSet<TopicPartition>,
    /// For the logs that may have holes, the leader epoch since which they do. An answer without records may lack it.
    pub salvaged_in: BTreeMap<TopicPartition, u32>,
    /// The batches below the wanted offsets that may still be retried, in order. Kafka does not tell.
    pub deleted: BTreeMap<TopicPartition, Vec<StoredBatch>>,
}

#[derive(Debug, Clone)]
pub struct Answer {
    pub high_watermark: Option<u64>,
    pub log_start: Option<u64>,
    pub outcome: Outcome,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// Unchecked batches, of which the last may be truncated.
    Records(Bytes),
    /// The source's largest epoch that is not above ours, and where it ends there.
    Diverged(EpochEnd),
    OutOfRange,
    /// The leader cannot tell yet, because it is new or its cluster is still a mirror.
    NotAvailable,
    /// The broker does not lead the partition in that epoch. It may know who does.
    Moved(Option<Leader>),
    /// The link's login may not read the topic.
    Denied,
    /// Anything else, in words.
    Failed(String),
}

/// A local log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shape {
    pub leader_epoch: LeaderEpoch,
    pub start: u64,
    pub end: u64,
    pub epochs: EpochTable,
    /// Its own [`Fetched::salvaged_in`], or that of the log which it has copied.
    pub salvaged_in: u32,
}
