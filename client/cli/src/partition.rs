//! `seawall partition describe` and `elect`: what the replicas of a partition know, and who leads. `moves` has the other verbs.

use super::arguments::{TopicPartition, maybe_partition, partition};
use super::context::Context;
use super::exit::{EXIT_CODES, Exit, Failure, exit_of_all};
use super::output::{cells, confirm, error_json, id, id_json, ids, known, known_json, table};
use super::topic::{find_partition, partition_json};
use clap::{Args, Subcommand};
use client_core::admin::{Admin, wire};
use client_core::config::show_address;
use protocol::error::ApiError;
use protocol::rpc::pb::data::v1::DescribeReplicaResponse;
use serde_json::{Value, json};

#[derive(Debug, Subcommand)]
#[command(after_help = EXIT_CODES)]
pub enum Verb {
    /// Show the state of a partition and of each replica
    #[command(alias = "desc")]
    Describe {
        /// The partition, such as orders/0
        #[arg(value_parser = partition, value_name = "TOPIC/PARTITION")]
        partition: TopicPartition,
    },
    /// Make the preferred replicas leaders, or (--unclean) elect one that may lack acknowledged records
    Elect(Elect),
    /// Move the replicas of a partition to other brokers
    Move(super::moves::Move),
    /// Show the progress of all moves
    Status,
    /// Cancel moves that are not finished
    Cancel(super::moves::Cancel),
}

#[derive(Debug, Args)]
#[command(
    after_help = "If all in-sync replicas of a partition are lost, an unclean election makes another replica the leader. Records that it
does not have are lost, even if they were acknowledged. --dry-run shows how far the log of each remaining replica goes.

Examples:
  seawall partition elect                               # move all leaders back to their preferred replicas
  seawall partition elect orders/0 --unclean --dry-run"
)]
pub struct Elect {
    /// A partition or topic [default: all partitions]
    #[arg(value_parser = maybe_partition, value_name = "TOPIC[/PARTITION]")]
    what: Option<(String, Option<u32>)>,
    /// Elect a replica that may lack acknowledged records
    #[arg(long)]
    unclean: bool,
    /// Only show what would happen
    #[arg(long)]
    dry_run: bool,
    /// Do not wait until the lease of the former leader has ended
    #[arg(long, requires = "unclean")]
    now: bool,
    /// Elect this broker [default: the one with the longest log]
    #[arg(long, requires = "unclean", value_name = "ID")]
    broker: Option<u32>,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

pub(super) async fn run(verb: Verb, context: &Context) -> Result<Exit, Failure> {
    match verb {
        Verb::Describe { partition } => describe(partition, context).await,
        Verb::Elect(arguments) => elect(arguments, context).await,
        Verb::Move(arguments) => super::moves::begin(arguments, context).await,
        Verb::Status => super::moves::status(context).await,
        Verb::Cancel(arguments) => super::moves::cancel(arguments, context).await,
    }
}

/// The state of each replica as its broker describes it, or why the broker does not.
pub(super) async fn replicas(
    admin: &Admin,
    topic_id: &[u8],
    state: &wire::PartitionState,
) -> Vec<(u32, Result<DescribeReplicaResponse, String>)> {
    let routing = match admin.routing().await {
        Ok(routing) => routing,
        Err(error) => return state.replicas.iter().map(|id| (*id, Err(error.to_string()))).collect(),
    };
    let ask = |broker: u32| {
        let address = routing.brokers().get(&broker).map(|b| b.address.clone());
        async move {
            let Some(address) = address else { return (broker, Err("its address is not known".to_owned())) };
            let answer = admin.describe_replica(&address, topic_id, state.partition).await;
            (broker, answer.map_err(|error| format!("{}: {error}", show_address(&address))))
        }
    };
    futures_util::future::join_all(state.replicas.iter().map(|broker| ask(*broker))).await
}

async fn describe(wanted: TopicPartition, context: &Context) -> Result<Exit, Failure> {
    let admin = context.admin()?;
    let (topic, state) = find_partition(&admin, &wanted).await?;
    let replicas = replicas(&admin, &topic.topic_id, &state).await;
    let mut document = partition_json(&state);
    document["topic"] = wanted.topic.clone().into();
    document["replica_states"] = replicas.iter().map(|(broker, answer)| replica_json(*broker, answer)).collect();
    context.done(&document, || {
        let (leader, epoch, isr, elr) = (id(state.leader_id), state.leader_epoch, ids(&state.isr), ids(&state.elr));
        let replicas = replicas_text(&replicas);
        format!("{wanted}: leader {leader}, epoch {epoch}, isr {isr}, elr {elr}\n\n{replicas}")
    })
}

pub(super) fn replica_json(broker: u32, answer: &Result<DescribeReplicaResponse, String>) -> Value {
    match answer {
        Err(why) => json!({ "broker": broker, "error": why }),
        Ok(r) => json!({
            "broker": broker,
            "role": r.role,
            "leader_epoch": r.leader_epoch,
            "log_start": r.log_start,
            "log_end": r.log_end,
            "durable_end": r.durable_end,
            "high_watermark": known_json(r.high_watermark),
            "flush_policy": r.flush_policy,
            "isr_state": r.isr_state,
            "size_bytes": r.size_bytes,
            "notes": r.notes,
            "followers": r.followers.iter().map(|f| json!({
                "broker": f.broker_id, "log_end": f.log_end, "durable_end": f.durable_end,
                "in_isr": f.in_isr, "caught_up_ms_ago": f.caught_up_ms_ago,
            })).collect::<Vec<_>>(),
        }),
    }
}

fn replicas_text(replicas: &[(u32, Result<DescribeReplicaResponse, String>)]) -> String {
    let mut notes = String::new();
    let mut rows = Vec::new();
    for (broker, answer) in replicas {
        match answer {
            Err(why) => notes.push_str(&format!("\nbroker {broker}: {why}")),
            Ok(r) => {
                let (epoch, begin, end, durable) = (r.leader_epoch, r.log_start, r.log_end, r.durable_end);
                let (high_watermark, policy, bytes) = (known(r.high_watermark), &r.flush_policy, r.size_bytes);
                rows.push(cells(&[broker, &r.role, &epoch, &begin, &end, &durable, &high_watermark, policy, &bytes]));
                r.notes.iter().for_each(|note| notes.push_str(&format!("\nbroker {broker}: {note}")));
            }
        }
    }
    let columns =
        ["broker", "role", "epoch", "log start", "log end", "durable end", "high watermark", "flush", "bytes"];
    format!("{}\n{notes}", table(&columns, rows.into_iter()))
}

async fn elect(arguments: Elect, context: &Context) -> Result<Exit, Failure> {
    let Elect { what, unclean, dry_run, now, broker, yes } = arguments;
    let (topic, partition) = what.unwrap_or_default();
    if unclean && (topic.is_empty() || partition.is_none()) {
        return Err(Failure::new(Exit::Usage, "--unclean needs a single partition, such as orders/0"));
    }
    let request = wire::ElectLeadersRequest {
        topic,
        partition: partition.map_or(-1, i64::from),
        unclean,
        dry_run: true,
        now,
        chosen: broker.map_or(0, i64::from),
    };
    let admin = context.admin()?;
    let execute = wire::ElectLeadersRequest { dry_run: false, ..request.clone() };
    let answer = match (dry_run, unclean) {
        (true, _) => admin.elect_leaders(request).await?,
        (false, false) => admin.elect_leaders(execute).await?,
        (false, true) => {
            let plan = admin.elect_leaders(request).await?;
            // With a leader there is nothing to confirm. It must not be done either: the leader may fail meanwhile.
            if plan.results.iter().all(|result| result.leader_id != 0) {
                plan
            } else {
                let survivors = results_text(&plan.results);
                confirm(&format!("{survivors}\nThis election may lose acknowledged records."), yes)?;
                admin.elect_leaders(execute).await?
            }
        }
    };
    let results: Vec<Value> = answer.results.iter().map(result_json).collect();
    context.out.print(&json!({ "dry_run": dry_run, "results": results }), || {
        if answer.results.is_empty() { "no leader has to move".to_owned() } else { results_text(&answer.results) }
    })?;
    Ok(exit_of_all(answer.results.iter().map(|result| result.error.as_ref())))
}

fn results_text(results: &[wire::ElectionResult]) -> String {
    let row = |r: &wire::ElectionResult| {
        let outcome = r.error.clone().map_or_else(|| r.text.clone(), |error| ApiError::from(error).to_string());
        vec![format!("{}/{}", r.topic, r.partition), id(r.leader_id), r.leader_epoch.to_string(), outcome]
    };
    let mut text = table(&["partition", "leader", "epoch", "result"], results.iter().map(row));
    for result in results.iter().filter(|r| !r.survivors.is_empty()) {
        let row = |s: &wire::Survivor| {
            let state = match (s.answered, s.damaged) {
                (false, _) => "no answer",
                (true, true) => "damaged",
                (true, false) => "ok",
            };
            let offset = |offset: u64| if s.answered { offset.to_string() } else { "unknown".to_owned() };
            cells(&[&s.broker_id, &known(s.last_epoch), &offset(s.log_end), &offset(s.log_start), &state])
        };
        let columns = ["broker", "last epoch", "log end", "log start", "state"];
        let survivors = table(&columns, result.survivors.iter().map(row));
        text.push_str(&format!("\n\n{}/{}:\n{survivors}", result.topic, result.partition));
    }
    text
}

pub(super) fn result_json(r: &wire::ElectionResult) -> Value {
    json!({
        "topic": r.topic,
        "partition": r.partition,
        "error": error_json(r.error.as_ref()),
        "leader": id_json(r.leader_id),
        "leader_epoch": r.leader_epoch,
        "text": r.text,
        "survivors": r.survivors.iter().map(|s| json!({
            "broker": s.broker_id, "last_epoch": known_json(s.last_epoch), "log_end": s.log_end,
            "log_start": s.log_start, "damaged": s.damaged, "answered": s.answered,
        })).collect::<Vec<_>>(),
    })
}
