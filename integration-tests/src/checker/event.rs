//! The events of a history: what clients, nodes and faults did.
//!
//! New variants are added at the end of [`Body`], [`Op`] and [`Answer`], so that old files can be read; any other
//! change needs a new [`super::file::MAGIC`]. `seq` is the order in real time. A value is sent only once. A topic that
//! is created again gets new keys.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A partition. One that was deleted and created again has another key.
pub type KeyId = u32;

/// A value, unique within its partition.
pub type Value = u64;

/// A client: its number, and how often it was started.
pub type Process = (u32, u32);

/// The code of an operation without an answer.
pub const NO_ANSWER: u16 = 0;

/// What is known before the first event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// The name of the test.
    pub run: String,
    /// Its seed.
    pub seed: u64,
    /// The rules for judging it.
    pub rules: Rules,
}

/// The rules for judging a history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rules {
    /// Error codes that mean that nothing happened. After any other error the outcome is unknown.
    pub definite: BTreeSet<u16>,
    /// Error code for a topic that exists already.
    pub exists: u16,
    /// Error code for a topic that does not exist.
    pub absent: u16,
    /// Whether a value at two offsets is an anomaly.
    pub forbid_duplicates: bool,
    /// Without faults: how long a read may miss an acknowledged record.
    pub recency_ns: Option<u64>,
    /// After the last fault: how soon each partition must accept a record.
    pub liveness_ns: Option<u64>,
    /// How many states the search for an order of topic changes may visit.
    pub search_max: usize,
}

impl Default for Rules {
    fn default() -> Self {
        Self {
            definite: BTreeSet::new(),
            exists: u16::MAX,
            absent: u16::MAX,
            forbid_duplicates: false,
            recency_ns: None,
            liveness_ns: None,
            search_max: 1_000_000,
        }
    }
}

/// An event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// Its position in real time.
    pub seq: u64,
    /// Wall clock, ns since 1970.
    pub wall_ns: u64,
    /// Monotonic clock of the recorder, ns.
    pub mono_ns: u64,
    /// The client, or 0 for the test itself.
    pub process: u32,
    /// How often the client was started.
    pub incarnation: u32,
    /// What happened.
    pub body: Body,
}

impl Event {
    /// The client.
    pub fn process(&self) -> Process {
        (self.process, self.incarnation)
    }
}

/// What happened.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Body {
    /// A client is about to send a request.
    Invoke(Op),
    /// The request succeeded.
    Ok {
        /// `seq` of the request.
        of: u64,
        /// The answer.
        answer: Answer,
    },
    /// The request failed and had no effect.
    Fail {
        /// `seq` of the request.
        of: u64,
        /// The error, one of [`Rules::definite`].
        code: u16,
    },
    /// Whether the request has or will have an effect is unknown.
    Info {
        /// `seq` of the request.
        of: u64,
        /// The error, or [`NO_ANSWER`].
        code: u16,
    },
    /// A step of a fault.
    Fault(Fault),
    /// A process of the cluster.
    Node(Node),
    /// A phase of the test begins.
    Phase(Phase),
    /// A partition is used from here on.
    Key {
        /// Its number.
        key: KeyId,
        /// Topic.
        topic: String,
        /// Partition of the topic.
        partition: u32,
        /// Whether retention may delete its oldest records.
        retention: bool,
    },
    /// An election was allowed to lose the records from this offset on.
    Truncated {
        /// Where.
        key: KeyId,
        /// The first offset that may be lost.
        from: u64,
        /// The leader epoch that began with the election.
        epoch: u32,
    },
    /// A node was seen as leader.
    Led {
        /// Where.
        key: KeyId,
        /// In which leader epoch.
        epoch: u32,
        /// Who.
        node: u32,
    },
    /// A consumer group has to read all of a partition, which has no transactions and loses no records to retention.
    Subscribed {
        /// The group's name.
        group: String,
        /// The partition.
        key: KeyId,
        /// Whether the group is a pipeline: its members write one record for each that they read, and commit their
        /// offsets in the same transaction. At most one pipeline reads a partition.
        pipeline: bool,
    },
}

/// A request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Op {
    /// Sends a batch.
    Send {
        /// Where.
        key: KeyId,
        /// Its values in order.
        values: Vec<Value>,
        /// -1 (all), 0 or 1.
        acks: i8,
    },
    /// Reads records.
    Poll {
        /// Where.
        key: KeyId,
        /// The first offset, or None to continue.
        from: Option<u64>,
    },
    /// Asks for the first or the last offset.
    ListOffset {
        /// Where.
        key: KeyId,
        /// The high watermark instead of the first offset.
        latest: bool,
    },
    /// Deletes records.
    DeleteRecords {
        /// Where.
        key: KeyId,
        /// All below this offset.
        before: u64,
    },
    /// Changes a topic or asks for it.
    Admin {
        /// The topic's name.
        topic: String,
        /// The kind of request.
        change: Change,
    },
    /// Sets a register to a value that nobody else sets.
    Put {
        /// Its name.
        register: String,
        /// The value, not 0. The register begins with 0.
        value: Value,
    },
    /// Reads a register.
    Get {
        /// Its name.
        register: String,
    },
    /// Begins a transaction. The first success of a client fences all earlier clients with the same transactional id.
    Begin {
        /// The transactional id.
        id: String,
    },
    /// Adds a record to a transaction. Success means that the producer has accepted the record, not that it is stored.
    Write {
        /// `seq` of the transaction's [`Op::Begin`].
        transaction: u64,
        /// The partition. Only transactions write to it.
        key: KeyId,
        /// The record's value.
        value: Value,
        /// In a pipeline: partition and offset of the record from which this one was made.
        input: Option<(KeyId, u64)>,
    },
    /// Ends a transaction. A commit that certainly fails leaves it aborted.
    End {
        /// `seq` of the transaction's [`Op::Begin`].
        transaction: u64,
        /// False to abort it.
        commit: bool,
    },
    /// Takes the next records from a `read_committed` consumer, which began at the start of each partition.
    ReadCommitted,
    /// Reads a whole partition with `read_committed`, waiting until all transactions in it have ended.
    ReadCommittedToEnd {
        /// The partition.
        key: KeyId,
    },
    /// Takes the next records as a member of a group.
    Consume {
        /// The group's name.
        group: String,
    },
    /// Commits offsets as a member of a group.
    CommitOffsets {
        /// The group's name.
        group: String,
        /// For each partition, the offset of the next record to read.
        offsets: Vec<(KeyId, u64)>,
    },
    /// Asks for all committed offsets of a group.
    FetchOffsets {
        /// The group's name.
        group: String,
    },
}

/// A record that a consumer returned.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivered {
    /// Its partition.
    pub key: KeyId,
    /// Its offset there.
    pub offset: u64,
    /// The value that it holds.
    pub value: Value,
}

/// A request about a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Create it.
    Create,
    /// Delete it.
    Delete,
    /// Ask whether it exists.
    Describe,
}

/// An answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// To a batch.
    Sent {
        /// The offset of the first value, if known.
        base: Option<u64>,
        /// Who answered.
        source: Source,
    },
    /// To a read.
    Polled {
        /// Offsets and values.
        records: Vec<(u64, Value)>,
        /// The high watermark, if the node knows it.
        high_watermark: Option<u64>,
        /// The first offset, if known.
        log_start: Option<u64>,
        /// Who answered.
        source: Source,
    },
    /// To a request for an offset.
    Offset {
        /// The offset.
        offset: u64,
        /// Who answered.
        source: Source,
    },
    /// To a deletion of records.
    Deleted {
        /// The new first offset.
        log_start: u64,
        /// Who answered.
        source: Source,
    },
    /// To a change.
    Done,
    /// To a question about a topic.
    Exists(bool),
    /// To a read of a register.
    Holds(Value),
    /// To a read with a consumer: the records in the order in which it returned them.
    Records(Vec<Delivered>),
    /// To a commit of offsets.
    Committed {
        /// The partitions that the member still owned afterwards. For the others the outcome is unknown.
        keys: Vec<KeyId>,
        /// The client may have sent the request more than once, so a delayed copy may still take effect.
        maybe_retried: bool,
    },
    /// To a request for committed offsets. A partition for which nothing is committed has offset 0.
    Offsets(Vec<(KeyId, u64)>),
}

/// Who answered.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Source {
    /// Its leader epoch.
    pub epoch: Option<u32>,
    /// The node.
    pub node: Option<u32>,
}

/// A step of a fault.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fault {
    /// Its number.
    pub id: u32,
    /// Its kind, for example `cut-one-way`.
    pub class: String,
    /// What it affects.
    pub target: String,
    /// The step.
    pub step: Step,
}

/// A step of a fault.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// It will happen. If it is never confirmed, the test proves nothing.
    Planned,
    /// It begins.
    Begins,
    /// It had this effect.
    Confirmed(String),
    /// It ends.
    Ends,
}

/// An event of a process of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// `broker-1`.
    pub name: String,
    /// How often it was started.
    pub incarnation: u32,
    /// `started`, `ready`, `killed`, `stopped`.
    pub what: String,
}

/// A phase of a test.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// No fault has any effect from here on.
    HealthyBegins,
    /// Faults may happen again.
    HealthyEnds,
    /// All faults have ended. The cluster must recover by itself.
    Healed,
    /// Nobody writes any more. The following reads show what was kept.
    FinalReads,
}

/// The history of a test.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct History {
    /// What is known before.
    pub header: Header,
    /// All events in order.
    pub events: Vec<Event>,
    /// The end of the file is missing, because the test died. Such a history is never valid.
    pub torn: bool,
}

impl History {
    /// The event with this number.
    pub fn event(&self, seq: u64) -> Option<&Event> {
        let at = self.events.binary_search_by_key(&seq, |event| event.seq).ok()?;
        self.events.get(at)
    }
}

impl Op {
    /// The partition that it concerns. None for operations of transactions and groups, which span partitions.
    pub fn key(&self) -> Option<KeyId> {
        match self {
            Op::Send { key, .. } | Op::Poll { key, .. } | Op::ListOffset { key, .. } => Some(*key),
            Op::DeleteRecords { key, .. } => Some(*key),
            Op::Admin { .. } | Op::Put { .. } | Op::Get { .. } => None,
            Op::Begin { .. } | Op::Write { .. } | Op::End { .. } => None,
            Op::ReadCommitted | Op::ReadCommittedToEnd { .. } => None,
            Op::Consume { .. } | Op::CommitOffsets { .. } | Op::FetchOffsets { .. } => None,
        }
    }
}

impl Body {
    /// The number of the request that this event ends.
    pub fn completes(&self) -> Option<u64> {
        match self {
            Body::Ok { of, .. } | Body::Fail { of, .. } | Body::Info { of, .. } => Some(*of),
            _ => None,
        }
    }
}
