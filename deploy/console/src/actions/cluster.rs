//! The actions on brokers, the balancer, links and transactions.

use super::command::Command;
use super::form::Control::{Number, Text};
use super::form::Field;
use super::plan::{Action, Plan, Planned, Request};
use crate::error::{ApiError, Kind};
use client_cli::changes::{begin_drain, end_drain, replicas_of};
use client_cli::views::link::Link;
use client_cli::views::transaction::{TransactionDetails, is_open};
use client_cli::{cells, counted};
use client_core::admin::wire_links::AlterLinkRequest;

pub(super) fn actions() -> Vec<Action> {
    let broker = || [Field::required(Number, "broker", "Broker")];
    let link = || [Field::required(Text, "link", "Link")];
    let id = [Field::required(Text, "transactional_id", "Transactional id")];
    vec![
        Action::new("broker.drain", "Drain broker", broker(), |request| Box::pin(drain(request))),
        Action::new("broker.undrain", "Undrain broker", broker(), |request| Box::pin(undrain(request))),
        Action::new("balancer.pause", "Pause balancer", [], |request| Box::pin(pause_balancer(request))),
        Action::new("balancer.resume", "Resume balancer", [], |request| Box::pin(resume_balancer(request))),
        Action::new("link.pause", "Pause link", link(), |request| Box::pin(set_link_paused(request, true))),
        Action::new("link.resume", "Resume link", link(), |request| Box::pin(set_link_paused(request, false))),
        Action::new("transaction.abort", "Abort transaction", id, |request| Box::pin(abort(request))),
    ]
}

async fn drain(Request { admin, input }: Request) -> Planned {
    let id = input.number("broker")?;
    let replicas = counted(replicas_of(&admin, id).await?, "replica");
    let summary = format!("This moves the {replicas} of broker {id} to other brokers, and gives it no new ones.");
    let command = Command::new("broker drain").argument(id).flag("no-wait", true);
    Plan::new(summary, command).destructive(&id.to_string()).then(async move {
        begin_drain(&admin, id).await?;
        Ok(format!("Broker {id} is being drained."))
    })
}

async fn undrain(Request { admin, input }: Request) -> Planned {
    let id = input.number("broker")?;
    replicas_of(&admin, id).await?;
    let summary =
        format!("This lets broker {id} get replicas again, and cancels unfinished moves of single replicas from it.");
    Plan::new(summary, Command::new("broker undrain").argument(id)).then(async move {
        let cancelled = counted(end_drain(&admin, id, false).await?.cancelled_moves, "move");
        Ok(format!("Broker {id} gets replicas again. That has cancelled {cancelled}."))
    })
}

async fn pause_balancer(Request { admin, .. }: Request) -> Planned {
    let summary = "This keeps the balancer from beginning moves, even repairs. Moves in progress finish.";
    Plan::new(summary, Command::new("balance pause")).then(async move {
        admin.pause_balancer().await?;
        Ok("The balancer is paused.".to_owned())
    })
}

async fn resume_balancer(Request { admin, .. }: Request) -> Planned {
    let is_off = admin.balance_status().await?.mode == "off";
    Plan::new("This lets the balancer begin moves again.", Command::new("balance resume"))
        .warnings(is_off.then_some("It will still move nothing, because balance.mode is off."))
        .then(async move {
            admin.resume_balancer().await?;
            Ok("The balancer is no longer paused.".to_owned())
        })
}

async fn set_link_paused(Request { admin, input }: Request, is_paused: bool) -> Planned {
    let name = input.text("link");
    let max_lag = Link::gather(&admin, &name, false).await?.end.max_lag_seconds.filter(|_| is_paused);
    let (verb, done, summary) = match is_paused {
        true => (
            "link pause",
            "paused",
            format!("This stops the copying of link {name}. A failover loses what is written meanwhile."),
        ),
        false => ("link resume", "resumed", format!("This lets link {name} go on copying.")),
    };
    Plan::new(summary, Command::new(verb).argument(&name))
        .warnings(max_lag.map(|seconds| format!("The owner will refuse writes once the mirror is {seconds} s behind.")))
        .destructive_if(max_lag.is_some(), &name)
        .then(async move {
            let request = AlterLinkRequest { name: name.clone(), is_paused: Some(is_paused), ..Default::default() };
            let warnings = admin.alter_link(request).await?.warnings;
            let warnings: String = warnings.iter().map(|warning| format!(" Warning: {warning}.")).collect();
            Ok(format!("Link {name} was {done}.{warnings}"))
        })
}

async fn abort(Request { admin, input }: Request) -> Planned {
    let id = input.text("transactional_id");
    let transaction = admin.describe_transaction(&id).await?;
    if !is_open(&transaction.state) {
        return Err(ApiError::new(
            Kind::Refused,
            format!("{id} has no open transaction; its state is {}", transaction.state),
        ));
    }
    let summary = format!(
        "This aborts the transaction that {id} has open now, and no later one. Its records will never count, and readers of \
         committed records go on."
    );
    let TransactionDetails { producer_epoch, .. } = TransactionDetails::new(&id, &transaction);
    let subject = format!("the transaction of epoch {producer_epoch} that began at @{}", transaction.started_ms);
    let rows = transaction.topics.iter().map(|part| cells(&[&part.topic, &part.partitions.len()]));
    Plan::new(summary, Command::new("txn abort").argument(&id))
        .table(&["Topic", "Partitions"], rows)
        .about(subject)
        .destructive(&id)
        .then(async move {
            admin.abort_transaction_started_at(&id, transaction.started_ms).await?;
            Ok(format!("The transaction of {id} was aborted."))
        })
}
