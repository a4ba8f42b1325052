//! What the decider can be asked, and what it answers. Ids, seeds and wall-clock times come with a command, so that
//! deciding is a function of (image, sessions, now, command).

use access::Secret;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BatchNo, BrokerEpoch, BrokerId, LeaderEpoch, Millis, PartitionEpoch, TopicPartition};
use protocol::locality::Locality;
use protocol::metadata::brokers::BrokerView;
use protocol::metadata::record::{BrokerRef, Endpoint, NamedListener};
use protocol::rpc::commands::{AdminCommand, AdminOutcome};
use protocol::rpc::pb::admin::v1::NodeSupport;
use uuid::Uuid;

/// The time of a decision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Now {
    /// Monotonic ms (CLOCK_BOOTTIME): sessions, leases, waits.
    pub mono: Millis,
    /// Wall clock, ms since 1970: times in facts, and `delete.grace.ms`.
    pub wall: Millis,
}

/// A request to the decider.
#[derive(Debug, Clone, PartialEq)]
pub enum Command {
    /// No request. It only triggers the background work that every batch ends with.
    Tick,
    /// A broker process registers.
    Register(Box<Register>),
    /// A registered broker names the partitions that lost nothing in its restart.
    ProveRestart(ProveRestart),
    /// A heartbeat whose request, to be unfenced or to shut down, needs a batch (see [`super::sessions::HeartbeatDecision`]).
    Heartbeat(Heartbeat),
    /// A leader proposes new ISRs.
    AlterPartitions(AlterPartitions),
    /// A broker reports the log ends of its replicas of leaderless partitions.
    ReportLogEnds(ReportLogEnds),
    /// The balancer hands in the next steps of its plan.
    Balance(Vec<super::balance::Step>),
    /// An admin command as it came over gRPC.
    Execute(Box<Execute>),
}

impl Command {
    /// How many partitions a broker's request names. Each is examined, even if nothing changes.
    pub(super) fn partitions_named(&self) -> usize {
        match self {
            Self::ProveRestart(proof) => proof.proved.len(),
            Self::AlterPartitions(request) => request.partitions.len(),
            Self::ReportLogEnds(report) => report.ends.len(),
            Self::Tick | Self::Register(_) | Self::Heartbeat(_) | Self::Balance(_) | Self::Execute(_) => 0,
        }
    }

    /// Whether deciding it may scan many partitions, even if it changes nothing.
    pub fn may_scan_many_partitions(&self) -> bool {
        use AdminCommand as Admin;
        let Self::Execute(request) = self else { return false };
        !matches!(request.command, Admin::DeleteTopic(_) | Admin::RestoreTopic(_) | Admin::UpgradeCluster(_))
    }
}

/// An admin command, with the ids, randomness and time that pure code cannot produce itself.
#[derive(Debug, Clone, PartialEq)]
pub struct Execute {
    pub command: AdminCommand,
    /// An id for what the command creates.
    pub id: Uuid,
    /// Seed for placing replicas.
    pub seed: u64,
    /// Wall clock when the command arrived, ms since 1970.
    pub at_ms: Millis,
    /// The `metadata.version` that each controller supports. Empty unless the command is an upgrade.
    pub controllers: Vec<NodeSupport>,
    /// Random bytes that become the cluster's secret if this command stores the first password.
    pub secret: Secret,
}

/// The registration of a broker process. The service has checked cluster id and incarnation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Register {
    /// The broker's configured id, 1 or more.
    pub broker: BrokerId,
    /// Id of the broker's process. It is unrelated to the incarnation of the metadata.
    pub incarnation: Uuid,
    /// Listener for other nodes.
    pub internal: Endpoint,
    /// Listener for applications.
    pub client: Endpoint,
    /// Further, named listeners for applications.
    pub listeners: Vec<NamedListener>,
    /// Region, data centre and rack.
    pub locality: Locality,
    /// Uuids of its data directories, at least one.
    pub directories: Vec<Uuid>,
    /// Lowest `metadata.version` that it supports.
    pub min_metadata_version: u16,
    /// Highest `metadata.version` that it supports.
    pub max_metadata_version: u16,
    /// Epoch of its previous process, as stored in its directory; None if there was none.
    pub previous_epoch: Option<BrokerEpoch>,
    /// What the broker's own image shows about it. The broker chose `previous_epoch` on that basis.
    pub seen: BrokerView,
}

/// A broker's restart proof. It may come in several parts; the one with `last` completes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProveRestart {
    pub broker: BrokerId,
    pub epoch: BrokerEpoch,
    /// Partitions that lost nothing.
    pub proved: Vec<TopicPartition>,
    /// Marks the last part. The broker then leaves the ISR and ELR of every partition that no part has named.
    pub last: bool,
}

/// One heartbeat as received.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Heartbeat {
    pub broker: BrokerId,
    pub epoch: BrokerEpoch,
    /// Number of the stream on which the heartbeat arrived. Later streams have higher numbers.
    pub stream: u64,
    /// Batch number of the broker's image.
    pub applied: BatchNo,
    /// The broker is ready to be unfenced.
    pub wants_unfence: bool,
    /// The broker wants to shut down.
    pub wants_shutdown: bool,
    /// The broker may be eligible to lead a partition whose ISR it has not joined since it started.
    pub is_rejoining: bool,
    /// The `coordinator_placement` of the broker's last image before it restarted itself. 0 after any other start.
    pub former_placement: u64,
}

/// A leader's proposals for new ISRs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlterPartitions {
    /// The leader that asks.
    pub broker: BrokerId,
    pub epoch: BrokerEpoch,
    /// Proposals. Each is refused if the partition has changed meanwhile.
    pub partitions: Vec<AlterPartition>,
}

/// One proposed ISR.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlterPartition {
    pub at: TopicPartition,
    /// Leader epoch of the proposing leader.
    pub leader_epoch: LeaderEpoch,
    /// Partition epoch on which the proposal is based.
    pub partition_epoch: PartitionEpoch,
    /// The new ISR, each member with the broker epoch that the leader knows (as in KIP-903).
    pub isr: Vec<(BrokerId, BrokerEpoch)>,
}

/// A broker's report on its replicas of leaderless partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReportLogEnds {
    pub broker: BrokerId,
    pub epoch: BrokerEpoch,
    /// The state of the log of each such replica.
    pub ends: Vec<ReportedEnd>,
}

/// The state of one replica's log in a leaderless partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReportedEnd {
    pub at: TopicPartition,
    /// The leader epoch in which the broker saw the partition without a leader. A report for any epoch but the current
    /// one is out of date.
    pub leader_epoch: LeaderEpoch,
    /// Leader epoch of the last batch, None for an empty log.
    pub last_epoch: Option<u32>,
    /// Offset of the next record.
    pub log_end: u64,
    /// Offset of the first record.
    pub log_start: u64,
    /// Part of the log is damaged or was set aside.
    pub damaged: bool,
}

/// The result of a command. It is sent only after the command's batch has been applied.
#[derive(Debug, Clone, PartialEq)]
pub enum Reply {
    /// The command has no result (`Tick`, `ReportLogEnds`).
    Done,
    /// The broker is registered.
    Registered(Registered),
    /// A part of a restart proof was accepted. Once the proof is complete and processed, the image shows the registration as `proved`.
    ProofNoted {
        /// Batch number of an image that includes everything decided so far.
        batch_no: BatchNo,
    },
    /// A second answer to a heartbeat whose request needed a batch. The first answer was sent at once.
    Heartbeat { at: BrokerRef, answer: HeartbeatAnswer },
    /// One result for each proposal, in order.
    Altered(Vec<AlterResult>),
    /// The response to an admin command that came as [`Command::Execute`].
    Executed(AdminOutcome),
}

/// The only floating-point numbers in [`AdminOutcome`] are quotas, which are never NaN.
impl Eq for Reply {}

impl Reply {
    /// The error for a reply that belongs to another kind of command, which would be a bug in [`super::decide`].
    pub fn unexpected(&self) -> ApiError {
        ApiError::new(ErrorCode::Internal, format!("the decider answered another kind of command: {self:?}"))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Registered {
    /// The broker's epoch.
    pub epoch: BrokerEpoch,
    /// Batch number of an image that includes the registration.
    pub batch_no: BatchNo,
    /// The broker may send a restart proof.
    pub proof_admissible: bool,
}

/// What the active controller answers to a heartbeat.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeartbeatAnswer {
    /// Number of the last batch that this controller has applied.
    pub committed: BatchNo,
    /// The lease is renewed once the broker has applied this batch. Usually it equals `committed`. But if the batch
    /// that is being written takes a leadership away from the broker, this is the number of that batch, because other
    /// nodes may apply it before this controller does.
    pub renews_at: BatchNo,
    /// The broker is fenced in the committed image.
    pub fenced: bool,
    /// The broker leads nothing, is in no ISR, and every active broker knows that.
    pub may_stop: bool,
    /// Set if the heartbeat was refused (unknown broker, old epoch). The lease is not renewed then.
    pub error: Option<ApiError>,
}

/// Result of one ISR proposal, with the partition's state after it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlterResult {
    pub at: TopicPartition,
    /// None if the new ISR was committed.
    pub error: Option<ErrorCode>,
    pub leader: Option<BrokerId>,
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: PartitionEpoch,
    pub isr: Vec<BrokerId>,
}
