//! The view of the cluster's health: what is wrong, what it costs, and what to do. The active controller reports the findings. If it
//! runs an older build that reports none, `older_controller` works them out from other answers. If there is
//! none, `outage` does.

mod older_controller;

use super::backup::BackupFigures;
use super::link::LinkFigures;
use super::{each, outage};
use client_core::admin::{Diagnosed, wire};
use client_core::{Admin, Error};
use protocol::error::ErrorCode;
use serde::Serialize;

/// `cluster health`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Health {
    pub healthy: bool,
    /// Worst first.
    pub findings: Vec<Finding>,
    /// The cluster links, by name.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub links: Vec<LinkFigures>,
    /// Present while a backup runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupFigures>,
    /// The number of brokers; 0 if no node describes the cluster.
    #[serde(skip)]
    pub brokers: usize,
    #[serde(skip)]
    pub partitions: u32,
}

impl Health {
    pub fn new(cluster: &wire::DescribeClusterResponse, findings: Vec<Finding>) -> Self {
        let (brokers, partitions) = (cluster.brokers.len(), cluster.partitions);
        let links = cluster.health.as_ref().map(|health| each(&health.links)).unwrap_or_default();
        let backup = cluster.health.as_ref().and_then(|health| health.backup.as_ref()).map(BackupFigures::from);
        Self { healthy: is_healthy(&findings), findings, links, backup, brokers, partitions }
    }

    /// Also succeeds if the controllers cannot make decisions.
    pub async fn gather(admin: &Admin) -> Result<Self, Error> {
        Self::explain(admin, admin.cluster_or_outage().await).await
    }

    /// The health that follows from the outcome of [`Admin::cluster_or_outage`].
    pub async fn explain(
        admin: &Admin,
        outcome: Result<Diagnosed<wire::DescribeClusterResponse>, Error>,
    ) -> Result<Self, Error> {
        match outcome {
            Ok(Diagnosed::Answer(cluster)) => Ok(Self::new(&cluster, findings(admin, &cluster).await?)),
            Ok(Diagnosed::Outage(outage)) => {
                let cluster = outage.best().and_then(|inspection| inspection.cluster.clone());
                let sealed = admin.sealed_controllers(&outage).await;
                Ok(Self::new(&cluster.unwrap_or_default(), outage::with_seals(outage::findings(&outage), &sealed)))
            }
            // Brokers know of confirmed changes that the controllers have lost.
            Err(error) if error.code() == Some(ErrorCode::RefusedBySafetyRule) => Ok(Self::without_controller(
                "lost-changes",
                "the controllers have lost confirmed changes, and make no decisions",
                error.to_string(),
                "use `seawall quorum recover`; do not restart brokers before",
            )),
            Err(error) => Err(error),
        }
    }

    /// The worst severity among the findings, and what it means.
    pub fn summary(&self) -> &'static str {
        let has = |level: &str| self.findings.iter().any(|finding| finding.level == level);
        match self.healthy {
            true => "healthy",
            false if has("broken") => "BROKEN: something cannot be written or read",
            false if has("weak") => "WEAK: everything can be written and read, but the next failure may stop something",
            false if self.findings.iter().any(|f| f.kind == "controllers-electing") => "UNKNOWN: ask again in a moment",
            false => "UNKNOWN: the active controller has not had all reports yet",
        }
    }

    fn without_controller(kind: &str, what: &str, why: String, next: &str) -> Self {
        let cost =
            "no leaders are elected and nothing can be changed; present leaders accept acks=all for `lease.grace.ms`";
        let [kind, level, what, cost, next] = [kind, "broken", what, cost, next].map(str::to_owned);
        let finding = Finding { kind, level, what, why, cost, next, ..Finding::default() };
        Self { healthy: false, findings: vec![finding], links: Vec::new(), backup: None, brokers: 0, partitions: 0 }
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
}
