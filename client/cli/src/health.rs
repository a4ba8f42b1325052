//! `seawall cluster health`: what is wrong, what it costs, and what to do, as the active controller reports it. Controllers of
//! older builds report nothing; then `health_before` looks for problems.

use super::context::Context;
use super::exit::{Exit, Failure};
use super::health_before;
use client_core::admin::{Admin, wire};
use client_core::limits::LEAD_CONFIRMED_MS;
use protocol::error::ErrorCode;
use serde_json::{Value, json};

/// Everything that is wrong, worst first.
pub(super) async fn findings(
    admin: &Admin,
    cluster: &wire::DescribeClusterResponse,
) -> Result<Vec<wire::Finding>, Failure> {
    match &cluster.health {
        Some(health) => Ok(health.findings.clone()),
        None => health_before::check(admin, cluster).await,
    }
}

/// Whether nothing is wrong. Notes do not count; a severity that this build does not know does.
pub(super) fn is_healthy(found: &[wire::Finding]) -> bool {
    found.iter().all(|finding| finding.severity == "note")
}

pub(super) fn summary(found: &[wire::Finding]) -> &'static str {
    let has = |severity: &str| found.iter().any(|finding| finding.severity == severity);
    match is_healthy(found) {
        true => "healthy",
        false if has("broken") => "BROKEN: something cannot be written or read",
        false if has("weak") => "WEAK: everything can be written and read, but the next failure may stop something",
        false => "UNKNOWN: the active controller waits to hear from every node",
    }
}

pub(super) fn to_json(finding: &wire::Finding) -> Value {
    json!({
        "level": finding.severity, "kind": finding.kind, "what": finding.what, "why": finding.why,
        "cost": finding.cost, "next_loss": finding.next_loss, "next": finding.next, "nodes": finding.nodes,
    })
}

pub(super) async fn run(context: &Context) -> Result<Exit, Failure> {
    let admin = context.admin()?;
    let cluster = match admin.describe_cluster().await {
        Ok(cluster) => cluster,
        // Brokers know of confirmed changes that the controllers lost.
        Err(error) if error.code() == Some(ErrorCode::RefusedBySafetyRule) => undescribed(
            "lost-changes",
            "the controllers have lost confirmed changes, and make no decisions",
            error.to_string(),
            "use `seawall quorum recover`; do not restart brokers before",
        ),
        Err(error) => match admin.describe_quorum().await {
            Ok(quorum) if !is_led(&quorum) => leaderless(&quorum),
            _ => return Err(error.into()),
        },
    };
    let found = findings(&admin, &cluster).await?;
    let healthy = is_healthy(&found);
    let document: Vec<Value> = found.iter().map(to_json).collect();
    context.out.print(&json!({ "healthy": healthy, "findings": document }), || {
        let (brokers, partitions) = (cluster.brokers.len(), cluster.partitions);
        let size = if brokers == 0 { String::new() } else { format!("; {brokers} brokers, {partitions} partitions") };
        format!("{}{size}\n{}", summary(&found), text(&found))
    })?;
    Ok(if healthy { Exit::Ok } else { Exit::ConditionFalse })
}

/// Whether the leader has heard from a majority of the controllers lately.
fn is_led(quorum: &wire::DescribeQuorumResponse) -> bool {
    quorum.answered_by_leader && (0..=LEAD_CONFIRMED_MS).contains(&quorum.last_quorum_ack_ms)
}

fn leaderless(quorum: &wire::DescribeQuorumResponse) -> wire::DescribeClusterResponse {
    let voters = quorum.voters.len();
    let why = format!("{} of {voters} controllers must run and reach one another", voters / 2 + 1);
    let next = "start the controllers, and check their logs; if their disks are lost, use `seawall quorum recover`";
    undescribed("no-active-controller", "no controller is active", why, next)
}

/// A cluster that no controller describes. This is its only finding.
fn undescribed(kind: &str, what: &str, why: String, next: &str) -> wire::DescribeClusterResponse {
    let cost =
        "no leaders are elected and nothing can be changed; present leaders accept acks=all for `lease.grace.ms`";
    let [kind, severity, what, cost, next] = [kind, "broken", what, cost, next].map(str::to_owned);
    let finding = wire::Finding { kind, severity, what, why, cost, next, ..wire::Finding::default() };
    let health = Some(wire::Health { findings: vec![finding] });
    wire::DescribeClusterResponse { health, ..wire::DescribeClusterResponse::default() }
}

/// A paragraph for each finding.
pub(super) fn text(found: &[wire::Finding]) -> String {
    let paragraph = |finding: &wire::Finding| {
        let lines = [
            ("why", &finding.why),
            ("cost", &finding.cost),
            ("next loss", &finding.next_loss),
            ("to do", &finding.next),
        ];
        let lines = lines.iter().filter(|(_, text)| !text.is_empty());
        let lines: String = lines.map(|(name, text)| format!("  {:11}{text}\n", format!("{name}:"))).collect();
        format!("\n{}: {}\n{lines}", finding.severity, finding.what)
    };
    found.iter().map(paragraph).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finding(severity: &str) -> wire::Finding {
        wire::Finding { severity: severity.to_owned(), what: "w".into(), next: "n".into(), ..Default::default() }
    }

    #[test]
    fn the_worst_finding_is_the_summary_and_notes_are_healthy() {
        let of = |severities: &[&str]| {
            let found: Vec<_> = severities.iter().map(|severity| finding(severity)).collect();
            (is_healthy(&found), summary(&found).split(':').next().unwrap_or_default())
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
        assert!(is_led(&quorum(true, 50)));
        assert!(!is_led(&quorum(true, 20_000)) && !is_led(&quorum(true, -1)) && !is_led(&quorum(false, -1)));
        let found = leaderless(&quorum(false, -1)).health.expect("a judgement").findings;
        assert_eq!((summary(&found).split(':').next(), found.len()), (Some("BROKEN"), 1));
    }

    #[test]
    fn a_finding_is_a_paragraph_without_empty_fields() {
        assert_eq!(text(&[finding("weak")]), "\nweak: w\n  to do:     n\n");
    }
}
