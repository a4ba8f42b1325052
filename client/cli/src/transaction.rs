//! `seawall txn`: lists, describes and aborts transactions.

use super::context::Context;
use super::exit::{EXIT_CODES, Exit, Failure};
use super::output::{cells, confirm, facts, table};
use crate::arguments::duration_ms;
use clap::{Args, Subcommand};
use client_core::Error;
use client_core::admin::{Admin, wire_txn as wire};
use client_core::limits::TRANSACTIONS_ASKED_TOGETHER;
use futures_util::future::join_all;
use protocol::error::ErrorCode;
use serde_json::{Value, json};
use std::time::Duration;
use transport::clock::wall_ms;

#[derive(Debug, Subcommand)]
#[command(after_help = EXIT_CODES)]
pub enum Verb {
    /// List transactional ids, and what their open transactions hold up
    #[command(alias = "ls")]
    List(List),
    /// Show the last transactions of transactional ids
    #[command(alias = "desc")]
    Describe {
        /// Transactional ids
        #[arg(required = true, value_name = "ID")]
        ids: Vec<String>,
    },
    /// Abort open transactions: nothing of them counts, and readers of committed records go on
    Abort(Abort),
}

#[derive(Debug, Args)]
pub struct List {
    /// Only transactions that have been open for longer, such as 90s or 5m
    #[arg(long, value_parser = duration_ms, value_name = "TIME")]
    open_for: Option<u64>,
    /// Only open transactions that have written to this topic
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
}

#[derive(Debug, Args)]
pub struct Abort {
    /// Transactional ids
    #[arg(required = true, value_name = "ID")]
    ids: Vec<String>,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

pub(super) async fn run(verb: Verb, context: &Context) -> Result<Exit, Failure> {
    match verb {
        Verb::List(arguments) => list(arguments, context).await,
        Verb::Describe { ids } => describe(&ids, context).await,
        Verb::Abort(arguments) => abort(arguments, context).await,
    }
}

/// A transactional id, and its transaction if that is open.
type Listed = (wire::ListedTransaction, Option<wire::DescribeTransactionResponse>);

/// Whether readers of committed records wait for it.
fn is_open(state: &str) -> bool {
    matches!(state, "Ongoing" | "PrepareCommit" | "PrepareAbort")
}

/// Adds what is known of open transactions.
async fn with_details(admin: &Admin, listed: Vec<wire::ListedTransaction>) -> Result<Vec<Listed>, Error> {
    let detail = async |listed: &wire::ListedTransaction| match is_open(&listed.state) {
        true => admin.describe_transaction(&listed.transactional_id).await.map(Some),
        false => Ok(None),
    };
    let mut all = Vec::with_capacity(listed.len());
    for some in listed.chunks(TRANSACTIONS_ASKED_TOGETHER) {
        let details = join_all(some.iter().map(detail)).await;
        for (listed, detail) in some.iter().zip(details) {
            match detail {
                Ok(detail) => all.push((listed.clone(), detail.filter(|detail| is_open(&detail.state)))),
                Err(error) if error.code() == Some(ErrorCode::UnknownTransactionalId) => {}
                Err(error) => return Err(error),
            }
        }
    }
    Ok(all)
}

async fn list(arguments: List, context: &Context) -> Result<Exit, Failure> {
    let List { open_for, topic } = arguments;
    let admin = context.admin()?;
    if let Some(topic) = &topic {
        admin.expect_topic(topic).await?;
    }
    // Only open transactions have topics, and a millisecond passes before one has written.
    let open_for = open_for.or(topic.as_ref().map(|_| 1));
    let listed = admin.list_transactions(open_for.map(Duration::from_millis)).await?;
    let mut found = with_details(&admin, listed).await?;
    if let Some(topic) = &topic {
        let has = |open: &wire::DescribeTransactionResponse| open.topics.iter().any(|part| part.topic == *topic);
        found.retain(|(_, open)| open.as_ref().is_some_and(has));
    }
    let now_ms = wall_ms();
    let documents: Vec<Value> = found.iter().map(|(listed, open)| listed_json(listed, open.as_ref())).collect();
    context.done(&json!({ "transactions": documents }), || {
        if found.is_empty() {
            eprintln!("there are no such transactions");
        }
        table(&["transactional id", "state", "open for", "partitions"], found.iter().map(|found| row(found, now_ms)))
    })
}

fn row((listed, open): &Listed, now_ms: i64) -> Vec<String> {
    let (since, partitions) = match open {
        Some(open) => (open_for(open, now_ms), partitions(open).to_string()),
        None => ("-".to_owned(), "-".to_owned()),
    };
    let state = open.as_ref().map_or(&listed.state, |open| &open.state);
    cells(&[&listed.transactional_id, state, &since, &partitions])
}

/// How long it has been open, to the second.
fn open_for(open: &wire::DescribeTransactionResponse, now_ms: i64) -> String {
    let seconds = now_ms.saturating_sub(open.started_ms).max(0) / 1_000;
    humantime::format_duration(Duration::from_secs(seconds.unsigned_abs())).to_string()
}

fn partitions(open: &wire::DescribeTransactionResponse) -> usize {
    open.topics.iter().map(|topic| topic.partitions.len()).sum()
}

pub(super) fn listed_json(listed: &wire::ListedTransaction, open: Option<&wire::DescribeTransactionResponse>) -> Value {
    json!({
        "transactional_id": listed.transactional_id,
        "state": open.map_or(&listed.state, |open| &open.state),
        "producer_id": listed.producer_id,
        "started_ms": open.map(|open| open.started_ms),
        "partitions": open.map(partitions),
    })
}

async fn describe(ids: &[String], context: &Context) -> Result<Exit, Failure> {
    let admin = context.admin()?;
    let (mut documents, mut texts, mut exit) = (Vec::new(), Vec::new(), Exit::Ok);
    for id in ids {
        match admin.describe_transaction(id).await {
            Ok(found) => {
                texts.push(described_text(id, &found, wall_ms()));
                documents.push(described_json(id, &found));
            }
            Err(error) => {
                let failure = Failure::from(error);
                failure.print();
                exit = failure.exit;
            }
        }
    }
    if !documents.is_empty() || context.out.is_json() {
        context.out.print(&json!({ "transactions": documents }), || texts.join("\n\n"))?;
    }
    Ok(exit)
}

fn described_text(id: &str, found: &wire::DescribeTransactionResponse, now_ms: i64) -> String {
    let producer = found.producer.unwrap_or_default();
    let is_open = is_open(&found.state);
    let mut lines = vec![
        ("transactional id", id.to_owned()),
        ("state", found.state.clone()),
        ("producer", format!("{} (epoch {})", producer.id, producer.epoch)),
        ("coordinator", format!("broker {}", found.coordinator_id)),
        ("timeout", humantime::format_duration(Duration::from_millis(found.timeout_ms.into())).to_string()),
    ];
    lines.extend(is_open.then(|| ("open for", open_for(found, now_ms))));
    let row = |topic: &wire::TopicPartitions| {
        let numbers: Vec<String> = topic.partitions.iter().map(u32::to_string).collect();
        cells(&[&topic.topic, &numbers.join(",")])
    };
    match found.topics.is_empty() {
        true => facts(&lines).trim_end().to_owned(),
        false => format!("{}\n{}", facts(&lines), table(&["topic", "partitions"], found.topics.iter().map(row))),
    }
}

pub(super) fn described_json(id: &str, found: &wire::DescribeTransactionResponse) -> Value {
    let producer = found.producer.unwrap_or_default();
    let topic = |topic: &wire::TopicPartitions| json!({ "topic": topic.topic, "partitions": topic.partitions });
    json!({
        "transactional_id": id,
        "state": found.state,
        "producer_id": producer.id,
        "producer_epoch": producer.epoch,
        "coordinator": found.coordinator_id,
        "timeout_ms": found.timeout_ms,
        "started_ms": (found.started_ms >= 0).then_some(found.started_ms),
        "topics": found.topics.iter().map(topic).collect::<Vec<_>>(),
    })
}

async fn abort(arguments: Abort, context: &Context) -> Result<Exit, Failure> {
    let Abort { ids, yes } = arguments;
    let (admin, list) = (context.admin()?, ids.join(", "));
    confirm(&format!("This aborts the open transactions of {list}. Their records will never count."), yes)?;
    let (mut aborted, mut failures) = (Vec::new(), Vec::new());
    for id in &ids {
        match admin.abort_transaction(id).await {
            Ok(()) => aborted.push(id),
            Err(error) => failures.push(Failure::from(error)),
        }
    }
    if !aborted.is_empty() || context.out.is_json() {
        context.out.print(&json!({ "aborted": aborted }), || {
            let line = |id: &&String| format!("the transaction of {id} is aborted");
            aborted.iter().map(line).collect::<Vec<_>>().join("\n")
        })?;
    }
    failures.iter().for_each(Failure::print);
    Ok(match (aborted.is_empty(), failures.first()) {
        (_, None) => Exit::Ok,
        (false, Some(_)) => Exit::Partial,
        (true, Some(failure)) => failure.exit,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_open_transaction_shows_since_when_and_where_it_holds_up_readers() {
        let listed = wire::ListedTransaction { transactional_id: "t".into(), state: "Ongoing".into(), producer_id: 7 };
        let topics = vec![wire::TopicPartitions { topic: "orders".into(), partitions: vec![1, 4] }];
        let state = "Ongoing".to_owned();
        let open = wire::DescribeTransactionResponse { state, started_ms: 1_000, topics, ..Default::default() };
        assert_eq!(row(&(listed.clone(), Some(open.clone())), 91_500), ["t", "Ongoing", "1m 30s", "2"]);
        assert_eq!(row(&(listed, None), 91_500), ["t", "Ongoing", "-", "-"]);
        let text = described_text("t", &open, 1_000);
        assert!(text.contains("open for:") && text.ends_with("orders  1,4"), "{text}");
        let ended = wire::DescribeTransactionResponse { state: "CompleteCommit".into(), ..Default::default() };
        assert!(!described_text("t", &ended, 0).contains("open for:"));
    }
}
