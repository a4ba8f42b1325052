//! `seawall explain`: why a partition is in its state, and what the next failure would do to it.

use super::arguments::{TopicPartition, partition};
use super::context::Context;
use super::exit::{EXIT_CODES, Exit, Failure};
use super::health;
use super::output::{cells, id, ids, table};
use super::partition::replicas;
use super::topic::partition_json;
use clap::Subcommand;
use client_core::admin::wire;
use serde_json::json;
use uuid::Uuid;

#[derive(Debug, Subcommand)]
#[command(after_help = EXIT_CODES)]
pub enum Verb {
    /// Explain the state of a partition, and what happens if a broker or data centre fails now
    Partition {
        /// The partition, such as orders/0
        #[arg(value_parser = partition, value_name = "TOPIC/PARTITION")]
        partition: TopicPartition,
    },
}

pub(super) async fn run(verb: Verb, context: &Context) -> Result<Exit, Failure> {
    let Verb::Partition { partition: wanted } = verb;
    let admin = context.admin()?;
    let answer = admin.explain_partition(&wanted.topic, wanted.partition).await?;
    let state = answer.state.clone().unwrap_or_default();
    let mut findings = answer.findings.clone();
    if let Ok(topic_id) = Uuid::parse_str(&answer.topic_id) {
        for (broker, replica) in replicas(&admin, topic_id.as_bytes(), &state).await {
            match replica {
                Ok(replica) => findings.extend(replica.notes.iter().map(|note| format!("broker {broker}: {note}"))),
                Err(why) => findings.push(format!("broker {broker} does not answer: {why}")),
            }
        }
    }
    let cluster = admin.describe_cluster().await?;
    let concerned: Vec<_> = state.replicas.iter().map(|broker| format!("broker {broker}")).collect();
    let of_nodes = health::findings(&admin, &cluster).await?.into_iter();
    let of_nodes = of_nodes.filter(|finding| finding.nodes.iter().any(|node| concerned.contains(node)));
    findings.extend(of_nodes.map(|finding| format!("{}: {}", finding.what, finding.why)));
    let loss = |l: &wire::LossVerdict| {
        json!({ "what": l.what, "writes_continue": l.writes_continue, "acked_records_safe": l.acked_records_safe,
            "text": l.text })
    };
    let losses: Vec<_> = answer.losses.iter().map(loss).collect();
    let document = json!({ "topic": wanted.topic, "topic_id": answer.topic_id, "state": partition_json(&state),
        "findings": findings, "losses": losses });
    context.done(&document, || {
        let (leader, epoch) = (id(state.leader_id), state.leader_epoch);
        let [replicas, isr, elr] = [&state.replicas, &state.isr, &state.elr].map(|list| ids(list));
        let writes = if state.satisfies { "takes" } else { "REFUSES" };
        let mut text = format!(
            "{wanted}: leader {leader} (epoch {epoch}), replicas {replicas}, isr {isr}, elr {elr}, {writes} acks=all\n"
        );
        findings.iter().for_each(|finding| text.push_str(&format!("  {finding}\n")));
        let yes = |yes: bool| if yes { "yes" } else { "NO" };
        let row =
            |l: &wire::LossVerdict| cells(&[&l.what, &yes(l.writes_continue), &yes(l.acked_records_safe), &l.text]);
        let columns = ["if lost now", "writes go on", "acked records safe", "because"];
        format!("{text}\n{}", table(&columns, answer.losses.iter().map(row)))
    })
}
