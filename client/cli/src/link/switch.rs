//! The commands that change who owns a link: they show the plan, ask, begin the switch, and watch it until it has ended.
//!
//! The coordinator of links carries out the switch, so it goes on if the command is interrupted.

use super::{patient_admin, text};
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::confirm;
use crate::status_line::StatusLine;
use crate::views::link::{Switch, switch_name};
use clap::Args;
use client_core::Admin;
use client_core::admin::wire_links::{SwitchKind, SwitchLinkRequest, SwitchReport};
use client_core::limits::PROGRESS_LINE_MS;
use protocol::error::ErrorCode;
use std::io::IsTerminal;
use std::time::{Duration, Instant};
use transport::errln;

const SWITCHOVER_HELP: &str = "\
Run this at the mirror. Writes pause for a few seconds, then this cluster is the owner and the other one its mirror. If the source is
Apache Kafka, stop its producers first. The switch goes on if the command is interrupted or its --timeout passes.";

const FAILOVER_HELP: &str = "\
Run this at the mirror, if the owner is lost. What has not been copied is lost with it. Transactions that have arrived only in part are
taken back, and groups go on from the last consistent cut. The old owner is fenced when it returns; then run `seawall link resync` there.";

const RESYNC_HELP: &str = "\
Run this at a fenced owner, or at a mirror whose partitions have diverged. Records that the owner lacks are cut from the logs, and kept in
each broker's directory `strays`. Then only the difference is copied.";

const REOPEN_HELP: &str = "\
After a restart of the whole cluster, an owner takes no writes until its mirror has said that it has not taken over. Use this only if you
know that there was no failover: otherwise both clusters take writes, and those made here are set aside later.";

#[derive(Debug, Args)]
#[command(after_help = SWITCHOVER_HELP)]
pub struct Switchover {
    /// Name of the link
    name: String,
    /// Only show the plan
    #[arg(long)]
    dry_run: bool,
    /// End a switchover that is under way, and leave the owner as it is
    #[arg(long, conflicts_with = "dry_run")]
    cancel: bool,
    /// Go ahead although the link's groups have offsets in another link's topics, which stay behind
    #[arg(long, conflicts_with = "cancel")]
    allow_split_offsets: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

#[derive(Debug, Args)]
#[command(after_help = FAILOVER_HELP)]
pub struct Failover {
    /// Name of the link
    name: String,
    /// Only show what would be lost and taken back
    #[arg(long)]
    dry_run: bool,
    /// Keep every record that has arrived, even if that tears transactions
    #[arg(long)]
    keep_all: bool,
    /// Take all topics but those with schemas back to the last cut, so that they and the groups show the same moment
    #[arg(long, conflicts_with = "keep_all")]
    at_cut: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

#[derive(Debug, Args)]
#[command(after_help = RESYNC_HELP)]
pub struct Resync {
    /// Name of the link
    name: String,
    /// Only show what would be set aside
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

#[derive(Debug, Args)]
#[command(after_help = REOPEN_HELP)]
pub struct Reopen {
    /// Name of the link
    name: String,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

/// What all of these commands have in common.
pub(super) struct Order {
    request: SwitchLinkRequest,
    yes: bool,
}

impl Order {
    fn new(name: String, kind: SwitchKind, dry_run: bool, yes: bool) -> Self {
        Self { request: SwitchLinkRequest { name, kind: kind.into(), dry_run, ..Default::default() }, yes }
    }
}

impl From<Switchover> for Order {
    fn from(Switchover { name, dry_run, cancel, allow_split_offsets, yes }: Switchover) -> Self {
        let kind = if cancel { SwitchKind::Cancel } else { SwitchKind::Switchover };
        let mut order = Self::new(name, kind, dry_run, yes);
        order.request.allow_split_offsets = allow_split_offsets;
        order
    }
}

impl From<Failover> for Order {
    fn from(Failover { name, dry_run, keep_all, at_cut, yes }: Failover) -> Self {
        let mut order = Self::new(name, SwitchKind::Failover, dry_run, yes);
        (order.request.keep_all, order.request.at_cut) = (keep_all, at_cut);
        order
    }
}

impl From<Resync> for Order {
    fn from(Resync { name, dry_run, yes }: Resync) -> Self {
        Self::new(name, SwitchKind::Resync, dry_run, yes)
    }
}

impl From<Reopen> for Order {
    fn from(Reopen { name, yes }: Reopen) -> Self {
        Self::new(name, SwitchKind::Reopen, false, yes)
    }
}

pub(super) async fn run(Order { request, yes }: Order, context: &Context) -> Result<Exit, Failure> {
    let admin = patient_admin(context)?;
    let (name, kind) = (request.name.clone(), request.kind());
    if request.dry_run {
        let view = plan(&admin, &request).await?;
        context.out.show(&view, || text::switch(&name, kind, &view))?;
        return Ok(if view.failure.is_none() { Exit::Ok } else { Exit::ConditionFalse });
    }
    if !yes {
        ask(&admin, &request).await?;
    } else if request.at_cut {
        // Older brokers would ignore the option. The state is for the command itself to judge, since it may be a repetition.
        match admin.switch_link(SwitchLinkRequest { dry_run: true, ..request.clone() }).await {
            Ok(report) => expect_understood(&request, &report)?,
            Err(error) if error.code() == Some(ErrorCode::WrongLinkState) => {}
            Err(error) => return Err(error.into()),
        }
    }
    let begun = admin.switch_link(request).await?;
    let view = Switch::from(&watch(&admin, &name, begun, context.globals.timeout).await?);
    let failure = view.failure.as_ref();
    if failure.is_none() || context.out.is_json() {
        context.out.show(&view, || text::switch(&name, kind, &view))?;
    }
    match failure {
        Some(why) => Err(refusal(&name, kind, "has failed", why)),
        None if view.partitions.iter().any(|partition| partition.waiting) => Ok(Exit::Partial),
        None => Ok(Exit::Ok),
    }
}

async fn plan(admin: &Admin, request: &SwitchLinkRequest) -> Result<Switch, Failure> {
    let report = admin.switch_link(SwitchLinkRequest { dry_run: true, ..request.clone() }).await?;
    expect_understood(request, &report)?;
    Ok(Switch { dry_run: true, ..Switch::from(&report) })
}

fn expect_understood(request: &SwitchLinkRequest, report: &SwitchReport) -> Result<(), Failure> {
    if request.at_cut && !report.is_at_cut {
        return Err(refusal(&request.name, request.kind(), "is not possible", "the brokers are too old for --at-cut"));
    }
    Ok(())
}

fn refusal(name: &str, kind: SwitchKind, what: &str, why: &str) -> Failure {
    Failure::new(Exit::Refused, format!("the {} of link {name} {what}: {why}", switch_name(kind)))
        .advise(format!("`seawall link describe {name}` shows its state"))
}

/// Shows what the switch would do, and fails unless that is confirmed.
async fn ask(admin: &Admin, request: &SwitchLinkRequest) -> Result<(), Failure> {
    let name = &request.name;
    match request.kind() {
        SwitchKind::Cancel => Ok(()),
        SwitchKind::Reopen => {
            let risk =
                "If the mirror has taken over, both clusters take writes, and those made here are set aside later.";
            confirm(&format!("This lets link {name} take writes without a word from its mirror. {risk}"), false)
        }
        kind => {
            let view = plan(admin, request).await?;
            match &view.failure {
                Some(why) => Err(refusal(name, kind, "is not possible", why)),
                None => confirm(&text::switch(name, kind, &view), false),
            }
        }
    }
}

/// Shows what the switch is waiting for, until it has ended, `timeout_ms` has passed or the user interrupts.
async fn watch(
    admin: &Admin,
    name: &str,
    begun: SwitchReport,
    timeout_ms: Option<u64>,
) -> Result<SwitchReport, Failure> {
    let kind = begun.kind();
    let (line, mut printed) = (StatusLine::new(), Instant::now());
    let is_logged = !std::io::stderr().is_terminal();
    let progress = |report: &SwitchReport| {
        let text = format!("{} of link {name}: {}", switch_name(kind), report.step);
        line.show(&text);
        if is_logged && printed.elapsed() >= Duration::from_millis(PROGRESS_LINE_MS) {
            printed = Instant::now();
            errln!("{text}");
        }
    };
    let limit = timeout_ms.map_or(Duration::MAX, Duration::from_millis);
    let failure = tokio::select! {
        ended = tokio::time::timeout(limit, admin.await_switch(name, begun, progress)) => match ended {
            Ok(Ok(report)) => return Ok(report),
            Ok(Err(error)) => Failure::from(error),
            Err(_) => Failure::new(Exit::Unreachable, "it has not ended within --timeout"),
        },
        _ = tokio::signal::ctrl_c() => Failure::new(Exit::Partial, "interrupted"),
    };
    let cancel = match kind {
        SwitchKind::Switchover => format!(", and `seawall link switchover {name} --cancel` ends it"),
        _ => String::new(),
    };
    let advice = format!("it goes on by itself; `seawall link describe {name}` shows how far it has come{cancel}");
    Err(failure.after(&format!("the {} of link {name} has begun", switch_name(kind))).advise(advice))
}
