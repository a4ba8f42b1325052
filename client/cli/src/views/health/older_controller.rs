//! Problems that `cluster health` can find by itself, for active controllers of older builds, which do not report any.

use client_core::Error;
use client_core::admin::{Admin, wire};
use client_core::limits::HEALTH_NAMED_MAX;

/// Severities, worst first: records cannot be written or read somewhere, the next failure may stop something, and worth knowing.
const SEVERITIES: [&str; 3] = [BROKEN, WEAK, NOTE];
const BROKEN: &str = "broken";
const WEAK: &str = "weak";
const NOTE: &str = "note";

fn finding(severity: &str, what: impl Into<String>, why: impl Into<String>, next: impl Into<String>) -> wire::Finding {
    let (severity, what, why, next) = (severity.to_owned(), what.into(), why.into(), next.into());
    wire::Finding { severity, what, why, next, ..wire::Finding::default() }
}

/// Everything that is wrong, as far as clients can know.
pub(super) async fn check(admin: &Admin, cluster: &wire::DescribeClusterResponse) -> Result<Vec<wire::Finding>, Error> {
    let quorum = admin.describe_quorum().await?;
    let moves = admin.list_reassignments().await?;
    let mut found = quorum_findings(&quorum);
    found.extend(broker_findings(&cluster.brokers, &moves));
    if cluster.offline_partitions + cluster.under_min_isr + cluster.under_replicated > 0 {
        found.extend(partition_findings(admin).await?);
    }
    found.extend(stuck_moves(&moves));
    found.sort_by_key(|finding| SEVERITIES.iter().position(|severity| *severity == finding.severity));
    Ok(found)
}

fn quorum_findings(quorum: &wire::DescribeQuorumResponse) -> Vec<wire::Finding> {
    let mut found = Vec::new();
    if quorum.joint {
        let next = "`seawall quorum status` shows it; it ends by itself once a majority of both sets answers";
        found.push(finding(
            WEAK,
            "a change of voters is half done",
            "the old and the new voters decide together",
            next,
        ));
    }
    if quorum.answered_by_leader {
        for voter in quorum.voters.iter().filter(|v| v.id != quorum.leader_id) {
            let lag = u64::try_from(voter.matched_index).ok().map(|at| quorum.committed_index.saturating_sub(at));
            if lag.is_none_or(|lag| lag > LAG_ENTRIES_MAX) {
                let why =
                    lag.map_or("the leader has not heard of it".to_owned(), |l| format!("it is {l} entries behind"));
                let next = "check its log and its disk; if the disk is lost, use `seawall quorum replace`";
                found.push(finding(WEAK, format!("controller {} does not follow", voter.id), why, next));
            }
        }
    }
    for verdict in quorum.verdicts.iter().filter(|v| !v.continues && quorum.verdicts.len() > 1) {
        let what = format!("the loss of data centre {} would stop the controllers", verdict.dc);
        found.push(finding(NOTE, what, verdict.text.clone(), "spread the voters: `seawall quorum add`"));
    }
    found
}

/// Number of entries that a voter may lack without being reported: those that are just being sent.
const LAG_ENTRIES_MAX: u64 = 100;

fn broker_findings(brokers: &[wire::BrokerDescription], moves: &wire::ListReassignmentsResponse) -> Vec<wire::Finding> {
    let mut found = Vec::new();
    for broker in brokers.iter().filter(|b| b.state != "active") {
        let why = if broker.why.is_empty() { "it is shutting down".to_owned() } else { broker.why.join("; ") };
        let empty = broker.replicas == 0;
        let severity = if empty { NOTE } else { WEAK };
        let next = match (broker.state.as_str(), empty) {
            ("shutting-down", _) => "it stops once its leaders have moved".to_owned(),
            (_, true) => "it has no replicas: nothing depends on it".to_owned(),
            _ => format!("start it; if it is lost for good, use `seawall broker drain {}`", broker.id),
        };
        found.push(finding(severity, format!("broker {} is {}", broker.id, broker.state), why, next));
    }
    for drain in &moves.draining {
        let what = format!("broker {} is being drained, {} replicas left", drain.broker_id, drain.replicas);
        let why = drain.blocked.first().map_or_else(String::new, |b| {
            format!("{} cannot move, such as {}/{}: {}", drain.blocked.len(), b.topic, b.partition, b.why)
        });
        let next = match (drain.replicas, drain.blocked.is_empty()) {
            (0, _) => format!("use `seawall broker shutdown {}` or `undrain`", drain.broker_id),
            (_, true) => "`seawall partition status` shows the progress".to_owned(),
            _ => "add a broker where one is missing, or use `seawall broker undrain`".to_owned(),
        };
        found.push(finding(NOTE, what, why, next));
    }
    found
}

async fn partition_findings(admin: &Admin) -> Result<Vec<wire::Finding>, Error> {
    let topics = admin.describe_topics(&[], true).await?.topics;
    let mut kinds: [(&str, &str, Vec<String>); 3] = [
        (BROKEN, "there is no leader, so nothing can be written or read", Vec::new()),
        (BROKEN, "acks=all is refused, because too few replicas are in sync", Vec::new()),
        (WEAK, "a replica is not in sync", Vec::new()),
    ];
    for topic in &topics {
        for p in &topic.partitions {
            let missing = |b: &&u32| !p.isr.contains(b) && !p.adding.contains(b);
            let kind = match p {
                _ if p.leader_id == 0 => 0,
                _ if !p.satisfies => 1,
                _ if p.replicas.iter().any(|b| missing(&b)) => 2,
                _ => continue,
            };
            kinds[kind].2.push(format!("{}/{}", topic.name, p.partition));
        }
    }
    let mut found = Vec::new();
    for (severity, why, names) in kinds.into_iter().filter(|(_, _, names)| !names.is_empty()) {
        let named = names.iter().take(HEALTH_NAMED_MAX).cloned().collect::<Vec<_>>().join(", ");
        let rest = names.len().saturating_sub(HEALTH_NAMED_MAX);
        let more = if rest > 0 { format!(" and {rest} more") } else { String::new() };
        let next = format!("`seawall explain partition {}` says more", names[0]);
        found.push(finding(severity, format!("{named}{more}"), why, next));
    }
    Ok(found)
}

fn stuck_moves(moves: &wire::ListReassignmentsResponse) -> Option<wire::Finding> {
    let stuck = |m: &&wire::Moving| m.waits_for.contains("not active") || m.waits_for.contains("a leader");
    let stuck: Vec<_> = moves.moving.iter().filter(stuck).collect();
    let first = stuck.first()?;
    let partition = first.state.as_ref().map_or(0, |s| s.partition);
    let next = format!("start the broker, or use `seawall partition cancel {}/{partition}`", first.topic);
    let why = format!("{}/{partition} waits for {}", first.topic, first.waits_for);
    Some(finding(WEAK, format!("{} moves make no progress", stuck.len()), why, next))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fenced_broker_is_a_weakness_if_it_has_replicas() {
        let broker = |id, replicas, state: &str| wire::BrokerDescription {
            id,
            replicas,
            state: state.to_owned(),
            why: vec!["its heartbeats have stopped".into()],
            ..wire::BrokerDescription::default()
        };
        let brokers = [broker(1, 5, "active"), broker(2, 5, "fenced"), broker(3, 0, "fenced")];
        let found = broker_findings(&brokers, &wire::ListReassignmentsResponse::default());
        let severities: Vec<_> = found.iter().map(|f| f.severity.as_str()).collect();
        assert_eq!(severities, [WEAK, NOTE]);
        assert!(found[0].next.contains("drain 2") && found[0].why.contains("heartbeats"));
    }

    #[test]
    fn controllers_that_lag_are_named_if_the_leader_answers() {
        let voter = |id, matched_index| wire::VoterDescription { id, matched_index, ..Default::default() };
        let mut quorum = wire::DescribeQuorumResponse {
            leader_id: 1,
            committed_index: 1_000,
            voters: vec![voter(1, 1_000), voter(2, 990), voter(3, 5), voter(4, -1)],
            answered_by_leader: true,
            ..Default::default()
        };
        let found = quorum_findings(&quorum);
        let named: Vec<_> = found.iter().map(|f| f.what.as_str()).collect();
        assert_eq!(named, ["controller 3 does not follow", "controller 4 does not follow"]);
        quorum.answered_by_leader = false;
        assert_eq!(quorum_findings(&quorum), []);
    }

    #[test]
    fn moves_without_progress_are_counted() {
        let moving =
            |waits_for: &str| wire::Moving { topic: "t".into(), waits_for: waits_for.into(), ..Default::default() };
        let moves = wire::ListReassignmentsResponse {
            moving: vec![moving("the copy to broker 4"), moving("broker 5, which is not active; take it back")],
            ..Default::default()
        };
        let found = stuck_moves(&moves).expect("one is stuck");
        assert!(found.severity == WEAK && found.what.starts_with("1 "), "{found:?}");
    }
}
