//! The view of the cluster's health: what is wrong, what it costs, and what to do. The active controller reports the findings. If it
//! runs an older build that reports none, `older_controller` works them out from other answers.

mod older_controller;

use super::each;
use client_core::admin::wire;
use client_core::limits::LEAD_CONFIRMED_MS;
use client_core::{Admin, Error};
use protocol::error::ErrorCode;
use serde::Serialize;

/// `cluster health`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Health {
    pub healthy: bool,
    /// Worst first.
    pub findings: Vec<Finding>,
    /// The number of brokers; 0 if no controller describes the cluster.
    #[serde(skip)]
    pub brokers: usize,
    #[serde(skip)]
    pub partitions: u32,
}

impl Health {
    pub fn new(cluster: &wire::DescribeClusterResponse, findings: Vec<Finding>) -> Self {
        let (brokers, partitions) = (cluster.brokers.len(), cluster.partitions);
        Self { healthy: is_healthy(&findings), findings, brokers, partitions }
    }

    /// Also succeeds if the controllers cannot make decisions: that is then the only finding.
    pub async fn gather(admin: &Admin) -> Result<Self, Error> {
        match admin.describe_cluster().await {
            Ok(cluster) => Ok(Self::new(&cluster, findings(admin, &cluster).await?)),
            // Brokers know of confirmed changes that the controllers have lost.
            Err(error) if error.code() == Some(ErrorCode::RefusedBySafetyRule) => Ok(Self::without_controller(
                "lost-changes",
                "the controllers have lost confirmed changes, and make no decisions",
                error.to_string(),
                "use `seawall quorum recover`; do not restart brokers before",
            )),
            Err(error) => match admin.describe_quorum().await {
                Ok(quorum) if !has_active_leader(&quorum) => Ok(Self::leaderless(&quorum)),
                _ => Err(error),
            },
        }
    }

    /// The worst severity among the findings, and what it means.
    pub fn summary(&self) -> &'static str {
        let has = |level: &str| self.findings.iter().any(|finding| finding.level == level);
        match self.healthy {
            true => "healthy",
            false if has("broken") => "BROKEN: something cannot be written or read",
            false if has("weak") => "WEAK: everything can be written and read, but the next failure may stop something",
            false => "UNKNOWN: the active controller waits to hear from every node",
        }
    }

    fn leaderless(quorum: &wire::DescribeQuorumResponse) -> Self {
        let voters = quorum.voters.len();
        let why = format!("{} of {voters} controllers must run and reach one another", voters / 2 + 1);
        let next = "start the controllers, and check their logs; if their disks are lost, use `seawall quorum recover`";
        Self::without_controller("no-active-controller", "no controller is active", why, next)
    }

    fn without_controller(kind: &str, what: &str, why: String, next: &str) -> Self {
        let cost =
            "no leaders are elected and nothing can be changed; present leaders accept acks=all for `lease.grace.ms`";
        let [kind, level, what, cost, next] = [kind, "broken", what, cost, next].map(str::to_owned);
        let finding = Finding { kind, level, what, why, cost, next, ..Finding::default() };
        Self { healthy: false, findings: vec![finding], brokers: 0, partitions: 0 }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The severity: `broken`, `weak`, `unknown` or `note`.
    pub level: String,
    /// A stable name for programs, such as `controller-down`.
    pub kind: String,
    pub what: String,
    pub why: String,
    /// What it costs now.
    pub cost: String,
    /// What the next failure would cost.
    pub next_loss: String,
    /// What to do.
    pub next: String,
    /// The nodes that it concerns, such as `broker 3`.
    pub nodes: Vec<String>,
}

impl From<&wire::Finding> for Finding {
    fn from(finding: &wire::Finding) -> Self {
        let wire::Finding { severity, kind, what, why, cost, next_loss, next, nodes } = finding.clone();
        Self { level: severity, kind, what, why, cost, next_loss, next, nodes }
    }
}

/// Whether nothing is wrong. Notes are not problems, but a severity that this build does not know is one.
pub fn is_healthy(findings: &[Finding]) -> bool {
    findings.iter().all(|finding| finding.level == "note")
}

/// Everything that is wrong, worst first.
pub(super) async fn findings(admin: &Admin, cluster: &wire::DescribeClusterResponse) -> Result<Vec<Finding>, Error> {
    match &cluster.health {
        Some(health) => Ok(each(&health.findings)),
        None => Ok(each(&older_controller::check(admin, cluster).await?)),
    }
}

/// Whether the quorum's leader has heard from a majority of the controllers recently.
fn has_active_leader(quorum: &wire::DescribeQuorumResponse) -> bool {
    quorum.answered_by_leader && (0..=LEAD_CONFIRMED_MS).contains(&quorum.last_quorum_ack_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_worst_finding_is_the_summary_and_notes_are_healthy() {
        let of = |levels: &[&str]| {
            let findings = levels.iter().map(|level| Finding { level: (*level).to_owned(), ..Finding::default() });
            let health = Health::new(&Default::default(), findings.collect());
            (health.healthy, health.summary().split(':').next().unwrap_or_default())
        };
        assert_eq!(of(&[]), (true, "healthy"));
        assert_eq!(of(&["note"]), (true, "healthy"));
        assert_eq!(of(&["unknown", "note"]), (false, "UNKNOWN"));
        assert_eq!(of(&["weak", "unknown"]), (false, "WEAK"));
        assert_eq!(of(&["broken", "weak"]), (false, "BROKEN"));
        assert!(!of(&["a word of a later build"]).0);
    }

    #[test]
    fn a_leader_without_a_majority_is_reported_as_no_active_controller() {
        let quorum = |answered_by_leader, last_quorum_ack_ms| wire::DescribeQuorumResponse {
            answered_by_leader,
            last_quorum_ack_ms,
            ..Default::default()
        };
        assert!(has_active_leader(&quorum(true, 50)));
        for inactive in [quorum(true, 20_000), quorum(true, -1), quorum(false, -1)] {
            assert!(!has_active_leader(&inactive), "{inactive:?}");
        }
        let health = Health::leaderless(&quorum(false, -1));
        assert_eq!((health.summary().split(':').next(), health.findings.len()), (Some("BROKEN"), 1));
    }
}
