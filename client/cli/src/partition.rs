//! `seawall partition describe` and `elect`: what the replicas of a partition know, and who leads. `moves` has the other verbs.

mod unclean;

use super::arguments::{TopicPartition, maybe_partition, partition};
use super::context::Context;
use super::exit::{EXIT_CODES, Exit, Failure, exit_of_all};
use super::output::{cells, confirm, id, ids, known, table};
use crate::views::partition::{Election, Elections, PartitionDetails, Replica, ReplicaAnswer, Survivor};
use clap::{Args, Subcommand};
use client_core::admin::wire;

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
  seawall partition elect orders/0 --unclean --dry-run
  seawall partition elect --unclean --all --dry-run     # every partition that is offline"
)]
pub struct Elect {
    /// A partition or topic [default: all partitions, which --unclean wants confirmed with --all]
    #[arg(value_parser = maybe_partition, value_name = "TOPIC[/PARTITION]")]
    what: Option<(String, Option<u32>)>,
    /// Elect a replica that may lack acknowledged records
    #[arg(long)]
    unclean: bool,
    /// Elect a leader for every partition of the cluster that is offline
    #[arg(long, requires = "unclean", conflicts_with = "what")]
    all: bool,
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

async fn describe(wanted: TopicPartition, context: &Context) -> Result<Exit, Failure> {
    let view = PartitionDetails::gather(&context.admin()?, &wanted.topic, wanted.partition).await?;
    context.done(&view, || {
        let state = &view.state;
        let (leader, epoch, isr, elr) = (id(state.leader), state.leader_epoch, ids(&state.isr), ids(&state.elr));
        let replicas = replicas_text(&view.replica_states);
        let observers =
            if state.observers.is_empty() { String::new() } else { format!(", observers {}", ids(&state.observers)) };
        format!("{wanted}: leader {leader}, epoch {epoch}, isr {isr}, elr {elr}{observers}\n\n{replicas}")
    })
}

fn replicas_text(replicas: &[Replica]) -> String {
    let mut notes = String::new();
    let mut rows = Vec::new();
    for Replica { broker, answer } in replicas {
        match answer {
            ReplicaAnswer::Failed { error } => notes.push_str(&format!("\nbroker {broker}: {error}")),
            ReplicaAnswer::Described(r) => {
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
    let Elect { what, unclean, all, dry_run, now, broker, yes } = arguments;
    let (topic, partition) = what.unwrap_or_default();
    // Otherwise a script with an empty variable would lose records everywhere.
    if unclean && topic.is_empty() && !all {
        return Err(Failure::new(Exit::Usage, "--unclean needs a partition such as orders/0, a topic, or --all"));
    }
    let request = wire::ElectLeadersRequest {
        topic,
        partition: partition.map_or(-1, i64::from),
        unclean,
        dry_run: true,
        now,
        chosen: broker.map_or(0, i64::from),
    };
    if unclean && partition.is_none() {
        return unclean::elect(wire::ElectLeadersRequest { dry_run, ..request }, yes, context).await;
    }
    let admin = context.admin()?;
    let execute = wire::ElectLeadersRequest { dry_run: false, ..request.clone() };
    let answer = match (dry_run, unclean) {
        (true, _) => admin.elect_leaders(request).await?,
        (false, false) => admin.elect_leaders(execute).await?,
        (false, true) => {
            let plan = admin.elect_leaders(request).await?;
            // If the partition has a leader, only report the dry run. The leader might fail before a real request arrives, and the
            // election would then lose records without a confirmation.
            if plan.results.iter().all(|result| result.leader_id != 0) {
                plan
            } else {
                let survivors = results_text(&Elections::new(true, &plan).results);
                confirm(&format!("{survivors}\nThis election may lose acknowledged records."), yes)?;
                admin.elect_leaders(execute).await?
            }
        }
    };
    let view = Elections::new(dry_run, &answer);
    context.out.show(&view, || {
        if view.results.is_empty() { "no leader has to move".to_owned() } else { results_text(&view.results) }
    })?;
    Ok(exit_of_all(view.results.iter().map(|result| result.error.as_ref())))
}

fn results_text(results: &[Election]) -> String {
    let row = |r: &Election| {
        let outcome = r.error.as_ref().map_or_else(|| r.text.clone(), ToString::to_string);
        vec![format!("{}/{}", r.topic, r.partition), id(r.leader), r.leader_epoch.to_string(), outcome]
    };
    let mut text = table(&["partition", "leader", "epoch", "result"], results.iter().map(row));
    for result in results.iter().filter(|r| !r.survivors.is_empty()) {
        let row = |s: &Survivor| {
            let state = match (s.answered, s.damaged) {
                (false, _) => "no answer",
                (true, true) => "damaged",
                (true, false) => "ok",
            };
            let offset = |offset: u64| if s.answered { offset.to_string() } else { "unknown".to_owned() };
            cells(&[&s.broker, &known(s.last_epoch), &offset(s.log_end), &offset(s.log_start), &state])
        };
        let columns = ["broker", "last epoch", "log end", "log start", "state"];
        let survivors = table(&columns, result.survivors.iter().map(row));
        text.push_str(&format!("\n\n{}/{}:\n{survivors}", result.topic, result.partition));
    }
    text
}
