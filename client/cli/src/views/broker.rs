//! Views of brokers, and of the results of demoting, draining, stopping and removing them.

use super::moves::BlockedReplica;
use super::{each, endpoint, nonnegative, uuid};
use client_core::admin::wire;
use client_core::{Admin, Error};
use serde::Serialize;

/// `broker list`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct BrokerList {
    pub brokers: Vec<Broker>,
}

impl BrokerList {
    pub async fn gather(admin: &Admin) -> Result<Self, Error> {
        Ok(Self { brokers: each(&admin.describe_cluster().await?.brokers) })
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Broker {
    pub id: u32,
    /// `active`, `fenced` or `shutting-down`.
    pub state: String,
    /// It leads only partitions that no other broker can lead.
    pub demoted: bool,
    pub epoch: u64,
    /// The address for clients.
    pub client: String,
    /// The address for other brokers.
    pub internal: String,
    pub locality: String,
    /// The number of partitions that it leads.
    pub leaders: u32,
    pub replicas: u32,
    /// How long ago the active controller heard from it.
    pub last_contact_ms: Option<u64>,
    pub applied_batch_no: u64,
    pub incarnation: String,
    /// The reasons why it is not active.
    pub why: Vec<String>,
}

impl From<&wire::BrokerDescription> for Broker {
    fn from(broker: &wire::BrokerDescription) -> Self {
        Self {
            id: broker.id,
            state: broker.state.clone(),
            demoted: broker.demoted,
            epoch: broker.epoch,
            client: endpoint(broker.client.as_ref()),
            internal: endpoint(broker.internal.as_ref()),
            locality: broker.locality.clone(),
            leaders: broker.leaders,
            replicas: broker.replicas,
            last_contact_ms: nonnegative(broker.last_contact_ms),
            applied_batch_no: broker.applied_batch_no,
            incarnation: uuid(&broker.incarnation),
            why: broker.why.clone(),
        }
    }
}

/// `broker shutdown` and `broker remove`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct BrokerChange {
    pub broker: u32,
    /// `shutting down`, `stopped` or `removed`.
    pub state: &'static str,
    pub batch_no: u64,
}

/// `broker demote` and `dc evacuate`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Demotion {
    pub brokers: Vec<u32>,
    pub batch_no: u64,
    /// The number of partitions that they still lead.
    pub leaders: u32,
    /// How many of those no other broker can lead now.
    pub blocked_total: u32,
    /// A sample of those.
    pub blocked: Vec<BlockedReplica>,
    /// The active controller, if it is in the evacuated site.
    pub active_controller: Option<u32>,
}

impl Demotion {
    /// None if one of the brokers is no longer demoted.
    pub fn new(
        demoted: &wire::DemoteBrokersResponse,
        all: &wire::ListDemotionsResponse,
        active_controller: Option<u32>,
    ) -> Option<Self> {
        let find = |id: &u32| all.demotions.iter().find(|demotion| demotion.broker_id == *id);
        let ours: Vec<_> = demoted.brokers.iter().map(find).collect::<Option<_>>()?;
        Some(Self {
            brokers: demoted.brokers.clone(),
            batch_no: demoted.batch_no,
            leaders: ours.iter().map(|demotion| demotion.leaders).sum(),
            blocked_total: ours.iter().map(|demotion| demotion.blocked_total).sum(),
            blocked: ours.iter().flat_map(|demotion| &demotion.blocked).map(BlockedReplica::from).collect(),
            active_controller,
        })
    }

    /// How many of their leaderships are about to move.
    pub fn movable(&self) -> u32 {
        self.leaders.saturating_sub(self.blocked_total)
    }
}

/// `broker promote` and `dc evacuate --undo`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Promotion {
    pub brokers: Vec<u32>,
    pub batch_no: u64,
}

/// `broker drain`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct DrainResult {
    pub broker: u32,
    pub replicas_before: u32,
    /// The number of replicas that it still has.
    pub replicas: u32,
    pub blocked: Vec<BlockedReplica>,
}

impl DrainResult {
    pub fn new(broker: u32, replicas_before: u32, replicas: u32, moves: &wire::ListReassignmentsResponse) -> Self {
        let drain = moves.draining.iter().find(|drain| drain.broker_id == broker);
        Self { broker, replicas_before, replicas, blocked: drain.map_or_else(Vec::new, |drain| each(&drain.blocked)) }
    }
}

/// `broker undrain`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct UndrainResult {
    pub broker: u32,
    pub replicas: u32,
    #[serde(rename = "taken_back")]
    pub cancelled_moves: usize,
}
