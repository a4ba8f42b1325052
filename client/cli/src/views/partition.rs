//! Views of a partition, of its replicas, and of leader elections.

use super::{ItemError, each, nonnegative, nonzero};
use client_core::admin::wire;
use client_core::config::show_address;
use client_core::{Admin, Error};
use protocol::error::{ApiError, ErrorCode};
use protocol::rpc::pb::data::v1::{DescribeReplicaResponse, FollowerState};
use serde::Serialize;

/// A partition as the metadata has it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Partition {
    pub partition: u32,
    pub leader: Option<u32>,
    pub leader_epoch: u32,
    pub partition_epoch: u32,
    pub replicas: Vec<u32>,
    pub isr: Vec<u32>,
    pub elr: Vec<u32>,
    /// Replicas that an unfinished move adds.
    pub adding: Vec<u32>,
    /// Replicas that an unfinished move removes.
    pub removing: Vec<u32>,
    /// Whether the ISR satisfies the topic's durability rule, so that writes with `acks=all` are accepted.
    pub satisfies: bool,
    /// `recovered` or `recovering`.
    pub recovery: String,
    /// Brokers that copy the records without being among the replicas.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub observers: Vec<u32>,
    /// Observers that may join the ISR, because the replicas alone cannot satisfy the rule.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub promoted: Vec<u32>,
    /// Since when it goes on without a data centre that its rule asks for, in ms since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub degraded_since_ms: Option<u64>,
    /// Whether its replicas were chosen by hand, so that the balancer leaves them alone.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub pinned: bool,
}

impl From<&wire::PartitionState> for Partition {
    fn from(state: &wire::PartitionState) -> Self {
        Self {
            partition: state.partition,
            leader: nonzero(state.leader_id),
            leader_epoch: state.leader_epoch,
            partition_epoch: state.partition_epoch,
            replicas: state.replicas.clone(),
            isr: state.isr.clone(),
            elr: state.elr.clone(),
            adding: state.adding.clone(),
            removing: state.removing.clone(),
            satisfies: state.satisfies,
            recovery: state.recovery.clone(),
            observers: state.observers.clone(),
            promoted: state.promoted.clone(),
            degraded_since_ms: Some(state.degraded_since_ms).filter(|ms| *ms > 0),
            pinned: state.pinned,
        }
    }
}

/// Why a partition could not be looked up.
#[derive(Debug, Clone, thiserror::Error)]
pub enum LookupError {
    #[error(transparent)]
    Request(#[from] Error),
    /// The topic or the partition does not exist.
    #[error(transparent)]
    NotFound(Box<ApiError>),
}

/// Looks up a partition, and returns it with its topic.
pub(super) async fn find(
    admin: &Admin,
    name: &str,
    partition: u32,
) -> Result<(wire::TopicDescription, Partition), LookupError> {
    let answer = admin.describe_topics(&[name.to_owned()], true).await?;
    let Some(topic) = answer.topics.into_iter().find(|topic| topic.name == name && topic.error.is_none()) else {
        let error = ApiError::bad(ErrorCode::UnknownTopic, "topic", name, "a topic that exists");
        return Err(LookupError::NotFound(Box::new(error)));
    };
    let Some(state) = topic.partitions.iter().find(|state| state.partition == partition).map(Partition::from) else {
        let limit = format!("0 to {}", topic.partition_count.saturating_sub(1));
        let error = ApiError::bad(ErrorCode::UnknownPartition, "partition", partition, limit);
        return Err(LookupError::NotFound(Box::new(error)));
    };
    Ok((topic, state))
}

/// `partition describe`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PartitionDetails {
    pub topic: String,
    #[serde(flatten)]
    pub state: Partition,
    pub replica_states: Vec<Replica>,
}

impl PartitionDetails {
    pub async fn gather(admin: &Admin, topic: &str, partition: u32) -> Result<Self, LookupError> {
        let (topic, state) = find(admin, topic, partition).await?;
        let replica_states = Replica::gather_all(admin, &topic.topic_id, &state).await;
        Ok(Self { topic: topic.name, state, replica_states })
    }
}

/// A replica as its own broker describes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Replica {
    pub broker: u32,
    #[serde(flatten)]
    pub answer: ReplicaAnswer,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum ReplicaAnswer {
    Described(ReplicaState),
    Failed { error: String },
}

impl Replica {
    pub fn new(broker: u32, answer: Result<DescribeReplicaResponse, String>) -> Self {
        let answer = match answer {
            Ok(replica) => ReplicaAnswer::Described((&replica).into()),
            Err(error) => ReplicaAnswer::Failed { error },
        };
        Self { broker, answer }
    }

    /// Asks the brokers of all replicas and observers of a partition at the same time.
    pub async fn gather_all(admin: &Admin, topic_id: &[u8], state: &Partition) -> Vec<Self> {
        let hosts = || state.replicas.iter().chain(&state.observers).copied();
        let routing = match admin.routing().await {
            Ok(routing) => routing,
            Err(error) => return hosts().map(|id| Self::new(id, Err(error.to_string()))).collect(),
        };
        let ask = |broker: u32| {
            let address = routing.brokers().get(&broker).map(|broker| broker.address.clone());
            async move {
                let Some(address) = address else {
                    return Self::new(broker, Err("its address is not known".to_owned()));
                };
                let answer = admin.describe_replica(&address, topic_id, state.partition).await;
                Self::new(broker, answer.map_err(|error| format!("{}: {error}", show_address(&address))))
            }
        };
        futures_util::future::join_all(hosts().map(ask)).await
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ReplicaState {
    /// `leader`, `follower` or `offline`.
    pub role: String,
    pub leader_epoch: u32,
    pub log_start: u64,
    pub log_end: u64,
    pub durable_end: u64,
    pub high_watermark: Option<u64>,
    pub flush_policy: String,
    /// `committed`, `growing` or `shrinking`.
    pub isr_state: String,
    pub size_bytes: u64,
    /// What the replica is waiting for.
    pub notes: Vec<String>,
    pub followers: Vec<Follower>,
}

impl From<&DescribeReplicaResponse> for ReplicaState {
    fn from(replica: &DescribeReplicaResponse) -> Self {
        Self {
            role: replica.role.clone(),
            leader_epoch: replica.leader_epoch,
            log_start: replica.log_start,
            log_end: replica.log_end,
            durable_end: replica.durable_end,
            high_watermark: nonnegative(replica.high_watermark),
            flush_policy: replica.flush_policy.clone(),
            isr_state: replica.isr_state.clone(),
            size_bytes: replica.size_bytes,
            notes: replica.notes.clone(),
            followers: each(&replica.followers),
        }
    }
}

/// A follower as its leader sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Follower {
    pub broker: u32,
    pub log_end: u64,
    pub durable_end: u64,
    pub in_isr: bool,
    pub caught_up_ms_ago: u64,
}

impl From<&FollowerState> for Follower {
    fn from(follower: &FollowerState) -> Self {
        Self {
            broker: follower.broker_id,
            log_end: follower.log_end,
            durable_end: follower.durable_end,
            in_isr: follower.in_isr,
            caught_up_ms_ago: follower.caught_up_ms_ago,
        }
    }
}

/// `partition elect`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Elections {
    pub dry_run: bool,
    pub results: Vec<Election>,
}

impl Elections {
    pub fn new(dry_run: bool, answer: &wire::ElectLeadersResponse) -> Self {
        Self { dry_run, results: each(&answer.results) }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Election {
    pub topic: String,
    pub partition: u32,
    pub error: Option<ItemError>,
    pub leader: Option<u32>,
    pub leader_epoch: u32,
    /// The outcome, in words.
    pub text: String,
    /// The candidates of an unclean election.
    pub survivors: Vec<Survivor>,
}

impl From<&wire::ElectionResult> for Election {
    fn from(result: &wire::ElectionResult) -> Self {
        Self {
            topic: result.topic.clone(),
            partition: result.partition,
            error: result.error.as_ref().map(ItemError::from),
            leader: nonzero(result.leader_id),
            leader_epoch: result.leader_epoch,
            text: result.text.clone(),
            survivors: each(&result.survivors),
        }
    }
}

/// A replica that an unclean election could choose. Its offsets mean nothing unless it has `answered`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Survivor {
    pub broker: u32,
    pub last_epoch: Option<u64>,
    pub log_end: u64,
    pub log_start: u64,
    pub damaged: bool,
    pub answered: bool,
}

impl From<&wire::Survivor> for Survivor {
    fn from(survivor: &wire::Survivor) -> Self {
        Self {
            broker: survivor.broker_id,
            last_epoch: nonnegative(survivor.last_epoch),
            log_end: survivor.log_end,
            log_start: survivor.log_start,
            damaged: survivor.damaged,
            answered: survivor.answered,
        }
    }
}
