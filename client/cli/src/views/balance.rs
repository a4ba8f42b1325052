//! Views of the balancer: what it plans, and how far it has got.

use super::each;
use super::partition::Partition;
use client_core::admin::wire;
use client_core::{Admin, Error};
use serde::Serialize;

/// `balance status`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct BalanceStatus {
    /// `continuous`, `repair` or `off`.
    pub mode: String,
    /// `balanced`, `moving`, `waiting`, `stuck`, `paused` or `off`.
    pub state: String,
    /// Planned moves, and those in progress.
    pub moves_left: u64,
    /// All moves since there was last nothing to do, including those that are left.
    pub moves_total: u64,
    pub bytes_left: u64,
    pub bytes_total: u64,
    /// At the speed that `reassignment.bytes.per.second` allows.
    pub seconds_left: u64,
    /// The first moves in progress, whoever began them.
    pub moving: Vec<Moving>,
    #[serde(flatten)]
    pub remarks: Remarks,
    pub brokers: Vec<BrokerBalance>,
}

impl From<&wire::DescribeBalanceResponse> for BalanceStatus {
    fn from(answer: &wire::DescribeBalanceResponse) -> Self {
        Self {
            mode: answer.mode.clone(),
            state: answer.state.clone(),
            moves_left: answer.moves_left,
            moves_total: answer.moves_total,
            bytes_left: answer.bytes_left,
            bytes_total: answer.bytes_total,
            seconds_left: answer.seconds_left,
            moving: each(&answer.moving),
            remarks: answer.into(),
            brokers: each(&answer.brokers),
        }
    }
}

impl BalanceStatus {
    pub async fn gather(admin: &Admin) -> Result<Self, Error> {
        Ok(Self::from(&admin.balance_status().await?))
    }

    /// How much is done: by bytes, or by moves if those are further behind.
    pub fn percent_done(&self) -> u64 {
        let done = |left: u64, total: u64| match total {
            0 => 100,
            _ => (100.0 * total.saturating_sub(left) as f64 / total as f64) as u64,
        };
        done(self.bytes_left, self.bytes_total).min(done(self.moves_left, self.moves_total))
    }
}

/// `balance plan`: what the balancer does in the mode `continuous`, whatever the mode is now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct BalancePlan {
    pub mode: String,
    pub paused: bool,
    /// The first moves that have not begun, in the order in which they will.
    pub moves: Vec<PlannedMove>,
    /// The number of all moves that have not begun.
    pub total: u64,
    /// How much is left to copy, including the moves in progress.
    pub bytes: u64,
    /// At the speed that `reassignment.bytes.per.second` allows.
    pub seconds: u64,
    #[serde(flatten)]
    pub remarks: Remarks,
    pub brokers: Vec<BrokerBalance>,
}

impl From<&wire::DescribeBalanceResponse> for BalancePlan {
    fn from(answer: &wire::DescribeBalanceResponse) -> Self {
        Self {
            mode: answer.mode.clone(),
            paused: answer.paused,
            moves: each(&answer.planned),
            total: answer.planned_total,
            bytes: answer.bytes_left,
            seconds: answer.seconds_left,
            remarks: answer.into(),
            brokers: each(&answer.brokers),
        }
    }
}

impl BalancePlan {
    pub async fn gather(admin: &Admin) -> Result<Self, Error> {
        Ok(Self::from(&admin.balance_plan().await?))
    }
}

/// `balance pause` and `balance resume`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct BalancePause {
    pub paused: bool,
    pub mode: String,
}

/// What the balancer does not do, and why.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Remarks {
    pub waits_for: Vec<String>,
    pub stuck: Vec<StuckRepair>,
    pub notes: Vec<String>,
}

impl From<&wire::DescribeBalanceResponse> for Remarks {
    fn from(answer: &wire::DescribeBalanceResponse) -> Self {
        Self { waits_for: answer.waits_for.clone(), stuck: each(&answer.stuck), notes: answer.notes.clone() }
    }
}

/// A repair that cannot be made until somebody acts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct StuckRepair {
    pub what: String,
    pub why: String,
    pub next: String,
}

impl From<&wire::StuckRepair> for StuckRepair {
    fn from(stuck: &wire::StuckRepair) -> Self {
        let wire::StuckRepair { what, why, next } = stuck.clone();
        Self { what, why, next }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PlannedMove {
    pub topic: String,
    pub partition: u32,
    pub from: Vec<u32>,
    pub to: Vec<u32>,
    pub reason: String,
    /// How much has to be copied.
    pub bytes: u64,
}

impl From<&wire::PlannedMove> for PlannedMove {
    fn from(planned: &wire::PlannedMove) -> Self {
        let wire::PlannedMove { topic, partition, from, to, reason, bytes } = planned.clone();
        Self { topic, partition, from, to, reason, bytes }
    }
}

/// A move in progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Moving {
    pub topic: String,
    pub state: Option<Partition>,
    pub waits_for: String,
}

impl From<&wire::Moving> for Moving {
    fn from(moving: &wire::Moving) -> Self {
        let state = moving.state.as_ref().map(Partition::from);
        Self { topic: moving.topic.clone(), state, waits_for: moving.waits_for.clone() }
    }
}

/// What a broker holds and leads now, and once all planned moves have ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct BrokerBalance {
    pub broker: u32,
    pub locality: String,
    /// How full its disk is.
    pub disk_percent: Option<u32>,
    pub now: Share,
    pub planned: Share,
}

impl From<&wire::BrokerBalance> for BrokerBalance {
    fn from(broker: &wire::BrokerBalance) -> Self {
        Self {
            broker: broker.broker_id,
            locality: broker.locality.clone(),
            disk_percent: u32::try_from(broker.disk_percent).ok(),
            now: broker.now.as_ref().map(Share::from).unwrap_or_default(),
            planned: broker.planned.as_ref().map(Share::from).unwrap_or_default(),
        }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Share {
    pub replicas: u64,
    pub bytes: u64,
    pub leaders: u64,
    /// Written to and read from the partitions that the broker leads.
    pub leader_bytes_per_second: u64,
}

impl From<&wire::BrokerShare> for Share {
    fn from(share: &wire::BrokerShare) -> Self {
        let wire::BrokerShare { replicas, bytes, leaders, leader_bytes_per_second } = *share;
        Self { replicas, bytes, leaders, leader_bytes_per_second }
    }
}
