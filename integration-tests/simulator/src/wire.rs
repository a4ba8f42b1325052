//! What travels between the simulated processes, and what is due in one. Data only.

use super::clock::Clock;
use super::linked::outside::LinkMessage;
use super::process::BackupOrder;
use super::told::Who;
use broker_engine::partition::io::PartitionInstance;
use broker_engine::partition::io::RegistryEntry;
use broker_membership::lifecycle::state::HeartbeatAnswer;
use broker_replica::Input;
use broker_replica::effect::LogEndReport;
use broker_replica::input::{Acks, IsrOutcome, SubscriptionId};
use broker_replica::read::FetchQuery;
use broker_replica::transactions::Confirmation;
use controller::decide::command::{AlterPartitions, Command, Heartbeat, Registered};
use kafka::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use protocol::batch::Parts;
use protocol::error::ErrorCode;
use protocol::ids::{BatchNo, BrokerEpoch, BrokerId, LeaderEpoch, Millis, TopicId, TopicPartition};
use protocol::rpc::pb::admin::v1::{BackupReport, LinkReport};
use protocol::rpc::pb::metadata::v1::FeedItem;
use protocol::vitals::{Load, Vitals};
use std::collections::VecDeque;

/// One attempt to change one ISR, so that every attempt gets exactly one answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Attempt {
    pub(super) instance: PartitionInstance,
    pub(super) number: u64,
}

/// What an application asks of a broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Ask {
    Produce {
        acks: Acks,
        epoch: Option<LeaderEpoch>,
        values: Vec<u64>,
        patience: Millis,
    },
    Read {
        query: FetchQuery,
        max_bytes: usize,
    },
    Offset {
        latest: bool,
        epoch: Option<LeaderEpoch>,
    },
    Delete {
        before: Option<u64>,
        patience: Millis,
    },
    /// What the next batch of a producer's transaction needs.
    Confirm {
        producer: (i64, i16),
        bumps_epoch: bool,
    },
    /// Append a batch of a transaction.
    Append {
        batch: InTransaction,
        patience: Millis,
    },
    /// Append a batch of an idempotent producer, outside of any transaction.
    Idempotent {
        batch: InTransaction,
        /// When a client that sends topic ids has made the batch. Other clients give each attempt new timestamps.
        made_at: Option<Millis>,
        patience: Millis,
    },
    /// The same for a batch in which the broker has found a record that breaks a rule of the topic.
    BreakingRule {
        batch: InTransaction,
        made_at: Millis,
        patience: Millis,
        /// The answer, unless it is a retry of a stored batch.
        objection: ErrorCode,
    },
    /// Append a batch of a transaction that may lack keys, and keeps the timestamps of its first attempt.
    AppendUnderRules {
        batch: InTransaction,
        made_at: Millis,
        patience: Millis,
        /// The answer if it breaks a rule of the topic, unless it is a retry of a stored batch.
        objection: Option<ErrorCode>,
    },
}

/// A batch of a producer that has an id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct InTransaction {
    pub(super) producer: (i64, i16),
    pub(super) sequence: i32,
    pub(super) values: Vec<u64>,
    /// With which it may be the first one in its partition.
    pub(super) confirmation: Option<Confirmation>,
}

/// What it is answered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Answer {
    Written {
        base: u64,
    },
    /// How far the records go, and the epoch of the last batch. None: there are none.
    Records(Option<u64>, Option<LeaderEpoch>),
    /// The records themselves, by offset, and how far they go. The applications of links and backups get this.
    Values(Vec<(u64, u64)>, Option<u64>),
    Diverged(u64),
    Offset(u64),
    Confirmation(Option<Confirmation>),
    Refused(ErrorCode),
}

/// Who asks a coordinator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Asks {
    /// A member of a consumer group.
    Member(u64),
    /// A producer with transactions.
    Worker(u64),
    /// The leader of a partition of the groups' topic, which has got a marker.
    Marker,
    /// The broker itself, for a link.
    Link,
    /// The broker itself, about transactions that may have lost their markers.
    Inquiry,
    /// The broker itself, before it acknowledges a commit.
    Acknowledgement,
    /// Whoever did has given up.
    Nobody,
}

/// A call to a coordinator, and when its broker took it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Caller {
    pub(super) asks: Asks,
    pub(super) call: u64,
    pub(super) taken_at: Millis,
}

/// What somebody asks the coordinator of a group or a transactional id.
#[derive(Debug)]
pub(super) struct Question<R = groups::Request> {
    pub(super) asks: Asks,
    pub(super) call: u64,
    pub(super) name: String,
    pub(super) client: groups::Client,
    pub(super) request: R,
}

/// What a coordinator of groups answers.
pub(super) type CoordinatorAnswer = broker_coordinators::core::Answer;
/// What a coordinator of transactions answers.
pub(super) type TransactionsAnswer = broker_coordinators::core::Answer<transactions::Coordinator>;

/// A coordinator of transactions asks for markers.
#[derive(Debug, Clone)]
pub(super) struct MarkersCall {
    pub(super) from: Who,
    /// Where it coordinates, and its number there.
    pub(super) at: TopicPartition,
    pub(super) coordinator: u64,
    /// Of the call.
    pub(super) number: u64,
    pub(super) request: WriteTxnMarkersRequest,
}

/// What became of them.
#[derive(Debug, Clone)]
pub(super) struct MarkersAnswer {
    pub(super) to: Who,
    pub(super) at: TopicPartition,
    pub(super) coordinator: u64,
    pub(super) number: u64,
    pub(super) outcome: Result<WriteTxnMarkersResponse, ErrorCode>,
}

/// To one life of one broker.
#[derive(Debug)]
pub(super) enum ToBroker {
    Wake,
    Registered(Result<Registered, ErrorCode>),
    /// Where the active controller stands, asked before a registration.
    ActiveControllerAt(BatchNo),
    ProofTaken(Result<(), ErrorCode>),
    /// With the clock of the controller that gave it.
    Answer(HeartbeatAnswer, Clock),
    /// An item of the metadata feed.
    Feed {
        stream: u64,
        item: FeedItem,
    },
    /// The feed's stream is gone, for this reason.
    FeedBroke(u64, #[expect(dead_code, reason = "read in the trace")] &'static str),
    /// An input for a partition, with the bytes it brings. `stream` is the generation of the stream it came on.
    Partition {
        at: TopicPartition,
        input: Box<Input>,
        payload: VecDeque<Parts>,
        stream: Option<(BrokerId, BrokerId, u64)>,
    },
    IsrResult {
        attempt: Attempt,
        outcome: IsrOutcome,
    },
    RunFlush(u64),
    /// The thread that has a lent partition takes its next step.
    Cut(TopicPartition),
    /// A flush that is done is heard of.
    HearFlush(u64),
    Saved(PartitionInstance, RegistryEntry),
    Ask {
        op: u64,
        at: TopicPartition,
        ask: Ask,
    },
    /// Somebody asks the coordinator of a group.
    AskGroup(Box<Question>),
    /// Somebody asks the coordinator of a transactional id.
    AskTransactions(Box<Question<transactions::Request>>),
    WriteMarkers(Box<MarkersCall>),
    MarkersWritten(Box<MarkersAnswer>),
    Link(Box<LinkMessage>),
    /// From the broker's own work for a backup, with the number of its call.
    Backup(u64, Box<BackupOrder>),
    /// An answer that was made leaves.
    Leave(u64),
    /// A signal: stop cleanly.
    Stop,
}

/// Who waits for a command's answer.
#[derive(Debug, Clone)]
pub(super) enum Origin {
    Nobody,
    Register(BrokerId, u64),
    Proof(BrokerId, u64),
    Alter(BrokerId, u64, Vec<Attempt>),
    /// The coordinator of links, with the number of its call.
    Link(BrokerId, u64, u64),
    /// A task of this broker that runs outside of its process, with the number of its call.
    Outside(BrokerId, u64),
}

/// What a broker says about itself in a heartbeat.
#[derive(Debug, Clone)]
pub(super) struct Report {
    pub(super) sent_at: Millis,
    pub(super) disk_counter: u64,
    /// None in a plan without vitals.
    pub(super) vitals: Option<Vitals>,
    pub(super) loads: Vec<(TopicPartition, Load)>,
    pub(super) is_short_of_room: bool,
    /// While it is short of room, the deleted topics of which it would delete data.
    pub(super) discardable: Option<Vec<TopicId>>,
    /// Empty if its scrubber has left nothing unmended.
    pub(super) unmended_damage: String,
    pub(super) backup: Option<BackupReport>,
    pub(super) links: Vec<LinkReport>,
    /// The topics in the link's cut. Only the laws read that.
    pub(super) covered: std::sync::Arc<[String]>,
}

/// To the controllers.
#[derive(Debug)]
pub(super) enum ToController {
    Command(Box<Command>, Origin),
    Heartbeat { to: usize, life: u64, seq: u64, heartbeat: Heartbeat, report: Option<Box<Report>> },
    StreamReset { to: usize, broker: BrokerId, stream: u64 },
}

/// What a producer with transactions hears, and from whom.
#[derive(Debug)]
pub(super) enum Heard {
    Leader(Answer),
    Group(CoordinatorAnswer),
    Transactions(TransactionsAnswer),
}

/// What is due at a moment.
#[derive(Debug)]
pub(super) enum Event {
    Broker {
        id: BrokerId,
        life: u64,
        message: ToBroker,
    },
    Controller(ToController),
    /// The active controller's turn, the model's commits and failovers.
    Quorum,
    /// A producer, consumer or operator does the next thing.
    Client(usize),
    /// A client hears the answer to an operation, or that none came.
    Heard {
        client: usize,
        op: u64,
        answer: Option<Answer>,
    },
    /// Members of groups come and go.
    Groups,
    /// A member does the next thing.
    Member(u64),
    /// A member hears an answer, or gives up waiting for it.
    MemberHears {
        caller: Caller,
        answer: Option<Box<CoordinatorAnswer>>,
    },
    /// The idempotent producer of a core run sends its batches.
    Idempotent,
    /// Producers with transactions come and go.
    Workers,
    /// Such a producer does the next thing.
    Worker(u64),
    /// It hears an answer, or gives up waiting for it.
    WorkerHears {
        worker: u64,
        call: u64,
        answer: Option<Box<Heard>>,
    },
    Operator,
    /// A fault, if faults are on.
    Nemesis,
    /// A dead broker starts.
    Start(BrokerId),
    /// A fault that was aimed strikes now: a broker dies, or its machine loses power.
    Strike {
        id: BrokerId,
        power: bool,
    },
    /// A broker asks a controller for its feed.
    FeedOpen {
        id: BrokerId,
        life: u64,
        stream: u64,
    },
    /// A controller looks whether a follower of its feed lacks something.
    FeedServe {
        id: BrokerId,
        life: u64,
        stream: u64,
    },
    /// A broker that wants to register looks whether its image is as new as the controllers' was.
    CatchUp {
        id: BrokerId,
        life: u64,
        goal: BatchNo,
        until: Millis,
    },
    /// A stream broke: both ends learn of it.
    StreamBroke {
        follower: BrokerId,
        leader: BrokerId,
        generation: u64,
    },
    /// The subscription that a follower sent into a broken stream is lost.
    Lost {
        id: BrokerId,
        life: u64,
        at: TopicPartition,
        subscription: SubscriptionId,
    },
    /// The leader of a stream that broke notices it.
    Noticed {
        follower: BrokerId,
        leader: BrokerId,
        life: u64,
        at: TopicPartition,
        subscription: SubscriptionId,
    },
    /// A disk has room again, or is fast again.
    DiskWell(BrokerId),
    /// The outage of a data centre is due for its failover, or for its end.
    Outage,
}

/// What a process asks of the world after a turn.
#[derive(Debug)]
pub(super) enum Wish {
    Register,
    Prove,
    Heartbeat(broker_membership::lifecycle::state::Heartbeat),
    Alter(AlterPartitions, Vec<Attempt>),
    Report(BrokerEpoch, Vec<(TopicPartition, LogEndReport)>),
    Follow,
    FollowLater,
    Stopped { released: bool },
    Dead(String),
}

impl ToBroker {
    fn kind(&self) -> u64 {
        match self {
            Self::Wake => 1,
            Self::Registered(_) | Self::ActiveControllerAt(_) => 2,
            Self::ProofTaken(_) => 3,
            Self::Answer(..) => 4,
            Self::Feed { .. } => 5,
            Self::Partition { .. } => 6,
            Self::IsrResult { .. } => 7,
            Self::RunFlush(_) | Self::Cut(_) => 8,
            Self::Saved(..) => 9,
            Self::Ask { .. } => 10,
            Self::FeedBroke(..) => 11,
            Self::Leave(_) => 12,
            Self::Stop => 13,
            Self::HearFlush(_) => 14,
            Self::AskGroup(_) => 15,
            Self::AskTransactions(_) => 16,
            Self::WriteMarkers(_) => 17,
            Self::MarkersWritten(_) => 18,
            Self::Link(_) => 19,
            Self::Backup(..) => 60,
        }
    }

    fn text(&self) -> Option<String> {
        match self {
            Self::Wake | Self::Answer(..) => None,
            Self::Partition { at, input, payload, stream } => {
                let from = stream.map_or_else(String::new, |(f, l, g)| format!(" on stream {g} of b{f} to b{l}"));
                Some(format!("{}/{}: {input:?}, {} batches{from}", short(at), at.partition, payload.len()))
            }
            Self::Feed { stream, item } => {
                use protocol::rpc::pb::metadata::v1::feed_item::Item;
                let what = match &item.item {
                    Some(Item::Batch(batch)) => format!("batch {}", batch.batch_no),
                    Some(Item::Snapshot(chunk)) => format!("part of a snapshot of batch {}", chunk.batch_no),
                    Some(Item::Position(at)) => format!("position {}", at.batch_no),
                    None => "nothing".into(),
                };
                Some(format!("feed {stream}: {what}"))
            }
            other => Some(format!("{other:?}")),
        }
    }
}

/// Enough of a topic's id to tell it from the others of a run.
fn short(at: &TopicPartition) -> String {
    at.topic.0.to_string().chars().take(8).collect()
}

impl Event {
    /// A number for what it is, and whom it concerns.
    pub(super) fn kind(&self) -> (u64, Option<BrokerId>) {
        match self {
            Self::Broker { id, message, .. } => (message.kind(), Some(*id)),
            Self::Controller(ToController::Command(..)) => (20, None),
            Self::Controller(ToController::Heartbeat { heartbeat, .. }) => (21, Some(heartbeat.broker)),
            Self::Controller(ToController::StreamReset { broker, .. }) => (22, Some(*broker)),
            Self::Quorum => (23, None),
            Self::Client(_) => (24, None),
            Self::Nemesis => (25, None),
            Self::Start(id) => (26, Some(*id)),
            Self::StreamBroke { follower, .. } => (27, Some(*follower)),
            Self::Lost { id, .. } => (28, Some(*id)),
            Self::Heard { .. } => (29, None),
            Self::Operator => (30, None),
            Self::FeedOpen { id, .. } => (31, Some(*id)),
            Self::FeedServe { id, .. } => (32, Some(*id)),
            Self::CatchUp { id, .. } => (33, Some(*id)),
            Self::DiskWell(id) => (34, Some(*id)),
            Self::Strike { id, .. } => (35, Some(*id)),
            Self::Noticed { leader, .. } => (36, Some(*leader)),
            Self::Groups => (37, None),
            Self::Member(_) => (38, None),
            Self::MemberHears { .. } => (39, None),
            Self::Workers => (40, None),
            Self::Worker(_) => (41, None),
            Self::WorkerHears { .. } => (42, None),
            Self::Outage => (43, None),
            Self::Idempotent => (44, None),
        }
    }

    /// In words, unless it is of the kind that happens all the time.
    pub(super) fn text(&self) -> Option<String> {
        match self {
            Self::Broker { message, .. } => message.text(),
            Self::Controller(ToController::Command(command, origin)) => {
                Some(format!("asked by {origin:?}: {command:?}"))
            }
            Self::Controller(ToController::Heartbeat { .. })
            | Self::Quorum
            | Self::Client(_)
            | Self::Groups
            | Self::Member(_)
            | Self::MemberHears { answer: None, .. }
            | Self::Idempotent
            | Self::Workers
            | Self::Worker(_)
            | Self::WorkerHears { answer: None, .. }
            | Self::Operator
            | Self::FeedServe { .. }
            | Self::CatchUp { .. }
            | Self::Nemesis => None,
            other => Some(format!("{other:?}")),
        }
    }
}

/// What the coordinators of a broker have answered, and to whom.
pub(super) struct CoordinatorsAnswers {
    pub(super) groups: Vec<(Caller, CoordinatorAnswer)>,
    pub(super) transactions: Vec<(Caller, TransactionsAnswer)>,
}
