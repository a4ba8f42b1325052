//! The view of why a partition is in its state, and of what the next failure would do to it.

use super::each;
use super::health::{self, Finding};
use super::partition::{Partition, Replica, ReplicaAnswer};
use client_core::admin::wire;
use client_core::{Admin, Error};
use serde::Serialize;
use uuid::Uuid;

/// `explain partition`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Explanation {
    pub topic: String,
    pub topic_id: String,
    pub state: Partition,
    /// What the controller says, then what the replicas say, then the health findings about their brokers.
    pub findings: Vec<String>,
    pub losses: Vec<Loss>,
}

impl Explanation {
    pub fn new(topic: &str, answer: &wire::ExplainPartitionResponse, replicas: &[Replica], health: &[Finding]) -> Self {
        let state = state(answer);
        let mut findings = answer.findings.clone();
        for Replica { broker, answer } in replicas {
            match answer {
                ReplicaAnswer::Described(replica) => {
                    findings.extend(replica.notes.iter().map(|note| format!("broker {broker}: {note}")));
                }
                ReplicaAnswer::Failed { error } => findings.push(format!("broker {broker} does not answer: {error}")),
            }
        }
        let brokers: Vec<String> = state.replicas.iter().map(|broker| format!("broker {broker}")).collect();
        let relevant = health.iter().filter(|finding| finding.nodes.iter().any(|node| brokers.contains(node)));
        findings.extend(relevant.map(|finding| format!("{}: {}", finding.what, finding.why)));
        Self {
            topic: topic.to_owned(),
            topic_id: answer.topic_id.clone(),
            state,
            findings,
            losses: each(&answer.losses),
        }
    }

    pub async fn gather(admin: &Admin, topic: &str, partition: u32) -> Result<Self, Error> {
        let answer = admin.explain_partition(topic, partition).await?;
        let replicas = match Uuid::parse_str(&answer.topic_id) {
            Ok(topic_id) => Replica::gather_all(admin, topic_id.as_bytes(), &state(&answer)).await,
            Err(_) => Vec::new(),
        };
        let health = health::findings(admin, &admin.describe_cluster().await?).await?;
        Ok(Self::new(topic, &answer, &replicas, &health))
    }
}

fn state(answer: &wire::ExplainPartitionResponse) -> Partition {
    answer.state.as_ref().map(Partition::from).unwrap_or_default()
}

/// What would happen to the partition if a broker or a data centre were lost now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Loss {
    /// The broker or data centre.
    pub what: String,
    pub writes_continue: bool,
    pub acked_records_safe: bool,
    /// The reason.
    pub text: String,
}

impl From<&wire::LossVerdict> for Loss {
    fn from(verdict: &wire::LossVerdict) -> Self {
        let wire::LossVerdict { what, writes_continue, acked_records_safe, text } = verdict.clone();
        Self { what, writes_continue, acked_records_safe, text }
    }
}
