//! `seawall txn`: lists, describes and aborts transactions.

use super::context::Context;
use super::exit::{EXIT_CODES, Exit, Failure};
use super::output::{cells, confirm, facts, table};
use crate::arguments::duration_ms;
use crate::views::TopicPartitions;
use crate::views::transaction::{
    AbortedTransactions, Transaction, TransactionDescriptions, TransactionDetails, TransactionList, is_open,
};
use clap::{Args, Subcommand};
use client_core::admin::Listing;
use futures_util::future::join_all;
use protocol::error::ErrorCode;
use std::time::Duration;
use transport::clock::wall_ms;
use transport::errln;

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

async fn list(arguments: List, context: &Context) -> Result<Exit, Failure> {
    let open_for = arguments.open_for.map(Duration::from_millis);
    let Listing { found: view, missing } =
        TransactionList::gather_available(&context.admin()?, open_for, arguments.topic.as_deref()).await?;
    context.out.show(&view, || {
        if view.transactions.is_empty() && missing.is_none() {
            errln!("there are no such transactions");
        }
        let now_ms = wall_ms();
        let rows = view.transactions.iter().map(|transaction| row(transaction, now_ms));
        table(&["transactional id", "state", "open for", "partitions"], rows)
    })?;
    let Some(error) = missing else { return Ok(Exit::Ok) };
    errln!("warning: {error}");
    Ok(Exit::Partial)
}

fn row(transaction: &Transaction, now_ms: i64) -> Vec<String> {
    let since = transaction.started_ms.map_or_else(|| "-".to_owned(), |started_ms| open_for(started_ms, now_ms));
    let partitions = transaction.partitions.map_or_else(|| "-".to_owned(), |count| count.to_string());
    cells(&[&transaction.transactional_id, &transaction.state, &since, &partitions])
}

/// How long a transaction has been open, to the second.
fn open_for(started_ms: i64, now_ms: i64) -> String {
    let seconds = now_ms.saturating_sub(started_ms).max(0) / 1_000;
    humantime::format_duration(Duration::from_secs(seconds.unsigned_abs())).to_string()
}

async fn describe(ids: &[String], context: &Context) -> Result<Exit, Failure> {
    let view = TransactionDescriptions::gather(&context.admin()?, ids).await;
    let failures: Vec<Failure> = view.errors.iter().cloned().map(Failure::from).collect();
    failures.iter().for_each(Failure::print);
    if !view.transactions.is_empty() || context.out.is_json() {
        context.out.show(&view, || {
            let texts = view.transactions.iter().map(|transaction| described_text(transaction, wall_ms()));
            texts.collect::<Vec<_>>().join("\n\n")
        })?;
    }
    Ok(failures.last().map_or(Exit::Ok, |failure| failure.exit))
}

fn described_text(view: &TransactionDetails, now_ms: i64) -> String {
    let mut lines = vec![
        ("transactional id", view.transactional_id.clone()),
        ("state", view.state.clone()),
        ("producer", format!("{} (epoch {})", view.producer_id, view.producer_epoch)),
        ("coordinator", format!("broker {}", view.coordinator)),
        ("timeout", humantime::format_duration(Duration::from_millis(view.timeout_ms.into())).to_string()),
    ];
    if let Some(started_ms) = view.started_ms.filter(|_| is_open(&view.state)) {
        lines.push(("open for", open_for(started_ms, now_ms)));
    }
    let row = |topic: &TopicPartitions| {
        let numbers: Vec<String> = topic.partitions.iter().map(u32::to_string).collect();
        cells(&[&topic.topic, &numbers.join(",")])
    };
    match view.topics.is_empty() {
        true => facts(&lines).trim_end().to_owned(),
        false => format!("{}\n{}", facts(&lines), table(&["topic", "partitions"], view.topics.iter().map(row))),
    }
}

async fn abort(arguments: Abort, context: &Context) -> Result<Exit, Failure> {
    let Abort { ids, yes } = arguments;
    let (admin, list) = (context.admin()?, ids.join(", "));
    // A transaction that begins while the question waits is not meant.
    let described = join_all(ids.iter().map(|id| admin.describe_transaction(id))).await;
    confirm(&format!("This aborts the open transactions of {list}. Their records will never count."), yes)?;
    let (mut aborted, mut failures) = (Vec::new(), Vec::new());
    for (id, described) in ids.iter().zip(described) {
        let outcome = match described {
            Ok(open) => admin.abort_transaction_started_at(id, open.started_ms).await,
            Err(error) if error.code() == Some(ErrorCode::NotAuthorized) => admin.abort_transaction(id).await,
            Err(error) => Err(error),
        };
        match outcome {
            Ok(()) => aborted.push(id.clone()),
            Err(error) => failures.push(Failure::from(error)),
        }
    }
    let view = AbortedTransactions { aborted };
    if !view.aborted.is_empty() || context.out.is_json() {
        context.out.show(&view, || {
            let line = |id: &String| format!("the transaction of {id} is aborted");
            view.aborted.iter().map(line).collect::<Vec<_>>().join("\n")
        })?;
    }
    failures.iter().for_each(Failure::print);
    Ok(match (view.aborted.is_empty(), failures.first()) {
        (_, None) => Exit::Ok,
        (false, Some(_)) => Exit::Partial,
        (true, Some(failure)) => failure.exit,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use client_core::admin::wire_txn as wire;

    #[test]
    fn an_open_transaction_shows_since_when_and_where_it_holds_up_readers() {
        let listed = wire::ListedTransaction { transactional_id: "t".into(), state: "Ongoing".into(), producer_id: 7 };
        let topics = vec![wire::TopicPartitions { topic: "orders".into(), partitions: vec![1, 4] }];
        let state = "Ongoing".to_owned();
        let open = wire::DescribeTransactionResponse { state, started_ms: 1_000, topics, ..Default::default() };
        assert_eq!(row(&Transaction::new(&listed, Some(&open)), 91_500), ["t", "Ongoing", "1m 30s", "2"]);
        assert_eq!(row(&Transaction::new(&listed, None), 91_500), ["t", "Ongoing", "-", "-"]);
        let text = described_text(&TransactionDetails::new("t", &open), 1_000);
        assert!(text.contains("open for:") && text.ends_with("orders  1,4"), "{text}");
        let ended = wire::DescribeTransactionResponse { state: "CompleteCommit".into(), ..Default::default() };
        assert!(!described_text(&TransactionDetails::new("t", &ended), 0).contains("open for:"));
    }
}
