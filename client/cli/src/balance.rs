//! `seawall balance`: shows what the balancer plans and how far it has got, and pauses it.

use super::arguments::duration_ms;
use super::context::Context;
use super::exit::{EXIT_CODES, Exit, Failure};
use super::output::{cells, ids, size, table};
use super::status_line::StatusLine;
use crate::views::balance::{
    BalancePause, BalancePlan, BalanceStatus, BrokerBalance, Moving, PlannedMove, Remarks, Share,
};
use clap::{Args, Subcommand};
use client_core::admin::Admin;
use client_core::limits::{MOVE_LOOK_MS, PROGRESS_BAR_WIDTH, PROGRESS_LINE_MS};
use std::io::IsTerminal;
use std::time::Duration;
use tokio::time::Instant;
use transport::errln;

#[derive(Debug, Subcommand)]
#[command(after_help = EXIT_CODES)]
pub enum Verb {
    /// Show which replicas and leaders the balancer would move, why, and how long that takes; changes nothing
    Plan,
    /// Show the balancer's progress, what is stuck and why, and each broker's share of the load
    Status(Wait),
    /// Begin no more moves, not even repairs; those in progress finish
    Pause,
    /// Let the balancer go on after a pause
    Resume(Wait),
}

#[derive(Debug, Args)]
pub struct Wait {
    /// Wait until the cluster is balanced, for at most TIME (1h if not given); exit with 3 if the balancer is stuck, paused or off
    #[arg(long, value_parser = duration_ms, value_name = "TIME", num_args = 0..=1, default_missing_value = "1h")]
    wait: Option<u64>,
}

pub(super) async fn run(verb: Verb, context: &Context) -> Result<Exit, Failure> {
    let admin = context.admin()?;
    match verb {
        Verb::Plan => {
            let view = BalancePlan::gather(&admin).await?;
            context.done(&view, || plan_text(&view))
        }
        Verb::Status(Wait { wait: None }) => {
            let view = BalanceStatus::gather(&admin).await?;
            context.done(&view, || status_text(&view))
        }
        Verb::Status(Wait { wait: Some(wait_ms) }) => await_balance(&admin, wait_ms, context).await,
        Verb::Pause => set_paused(&admin, true, context).await,
        Verb::Resume(Wait { wait: None }) => set_paused(&admin, false, context).await,
        Verb::Resume(Wait { wait: Some(wait_ms) }) => {
            admin.resume_balancer().await?;
            await_balance(&admin, wait_ms, context).await
        }
    }
}

async fn set_paused(admin: &Admin, paused: bool, context: &Context) -> Result<Exit, Failure> {
    if paused {
        admin.pause_balancer().await?
    } else {
        admin.resume_balancer().await?
    }
    let view = BalancePause { paused, mode: admin.balance_status().await?.mode };
    context.done(&view, || match (paused, view.mode.as_str()) {
        (true, _) => "the balancer is paused; moves in progress finish".to_owned(),
        (false, "off") => format!("the balancer is no longer paused, but it is off; {TURN_ON}"),
        (false, _) => "the balancer is running".to_owned(),
    })
}

const TURN_ON: &str = "`seawall config set balance.mode=continuous` turns it on";

/// Waits until the balancer has nothing more to do, or can do nothing more. Shows the progress on stderr.
async fn await_balance(admin: &Admin, wait_ms: u64, context: &Context) -> Result<Exit, Failure> {
    let deadline = Instant::now() + Duration::from_millis(wait_ms);
    let (line, is_terminal) = (StatusLine::new(), std::io::stderr().is_terminal());
    let mut next_line = Instant::now();
    // A cluster that has never answered is reported at once.
    let mut view = BalanceStatus::gather(admin).await?;
    while matches!(view.state.as_str(), "moving" | "waiting") {
        if Instant::now() >= deadline {
            let text = format!("the cluster is not balanced yet: {}", progress_text(&view));
            return Err(
                Failure::new(Exit::Unreachable, text).advise("the balancer goes on; see `seawall balance status`")
            );
        }
        if is_terminal {
            let done = if view.state == "moving" { view.percent_done() } else { 0 };
            line.show(&format!("{} {}", bar(done), progress_text(&view)));
        } else if Instant::now() >= next_line {
            errln!("{}", progress_text(&view));
            next_line = Instant::now() + Duration::from_millis(PROGRESS_LINE_MS);
        }
        tokio::time::sleep(Duration::from_millis(MOVE_LOOK_MS)).await;
        match BalanceStatus::gather(admin).await {
            Ok(newer) => view = newer,
            Err(error) if Instant::now() >= deadline => return Err(error.into()),
            // The moves go on, and the next active controller plans the rest.
            Err(_) => {}
        }
    }
    line.clear();
    context.out.show(&view, || status_text(&view))?;
    Ok(if view.state == "balanced" { Exit::Ok } else { Exit::ConditionFalse })
}

fn bar(percent: u64) -> String {
    let filled = PROGRESS_BAR_WIDTH * percent.min(100) as usize / 100;
    format!("[{}{}]", "#".repeat(filled), "-".repeat(PROGRESS_BAR_WIDTH - filled))
}

/// Such as `40 s`, `12 min` or `3 h 5 min`.
fn time(seconds: u64) -> String {
    let minutes = seconds.div_ceil(60);
    match seconds {
        0..120 => format!("{} s", seconds.max(1)),
        120..7_200 => format!("{minutes} min"),
        _ => format!("{} h {} min", minutes / 60, minutes % 60),
    }
}

fn moves(count: u64) -> String {
    if count == 1 { "1 move".to_owned() } else { format!("{count} moves") }
}

fn progress_text(view: &BalanceStatus) -> String {
    if view.moves_left == 0 {
        return format!("waiting for {}", view.remarks.waits_for.join("; "));
    }
    let (done, left, bytes) = (view.percent_done(), moves(view.moves_left), size(view.bytes_left));
    format!("{done} % done: {left} and {bytes} left, about {}", time(view.seconds_left))
}

fn status_text(view: &BalanceStatus) -> String {
    let summary = match view.state.as_str() {
        "off" => format!("the balancer is off; {TURN_ON}"),
        "paused" => format!("paused with {} left; `seawall balance resume` goes on", moves(view.moves_left)),
        "moving" => format!("moving; {}", progress_text(view)),
        "balanced" if view.mode == "repair" => {
            "nothing to repair; the mode repair does not even out the load".to_owned()
        }
        "balanced" => "balanced; nothing to move".to_owned(),
        state => state.to_owned(),
    };
    let row = |moving: &Moving| {
        let state = moving.state.clone().unwrap_or_default();
        let partition = format!("{}/{}", moving.topic, state.partition);
        cells(&[&partition, &ids(&state.adding), &ids(&state.removing), &moving.waits_for])
    };
    let mut sections = vec![summary + &remarks_text(&view.remarks)];
    if !view.moving.is_empty() {
        sections.push(table(&["partition", "adding", "removing", "waits for"], view.moving.iter().map(row)));
    }
    sections.push(shares_table(&view.brokers, false));
    sections.join("\n\n")
}

fn plan_text(view: &BalancePlan) -> String {
    let remarks = remarks_text(&view.remarks);
    if view.total == 0 {
        return format!("nothing to move{remarks}");
    }
    let row = |planned: &PlannedMove| {
        let partition = format!("{}/{}", planned.topic, planned.partition);
        cells(&[&partition, &ids(&planned.from), &ids(&planned.to), &size(planned.bytes), &planned.reason])
    };
    let mut listed = table(&["partition", "from", "to", "copies", "reason"], view.moves.iter().map(row));
    if view.total > view.moves.len() as u64 {
        listed.push_str(&format!("\nand {} more", view.total - view.moves.len() as u64));
    }
    let held_back = match view.mode.as_str() {
        "off" => format!("\nnothing moves while the balancer is off; {TURN_ON}"),
        _ if view.paused => "\nnothing moves until `seawall balance resume`".to_owned(),
        "repair" => "\nin the mode repair, moves whose reason begins with even- are not made".to_owned(),
        _ => String::new(),
    };
    let summary = format!("{}, {} to copy, about {}", moves(view.total), size(view.bytes), time(view.seconds));
    format!("{listed}\n\n{}\n\n{summary}{held_back}{remarks}", shares_table(&view.brokers, true))
}

/// Lines that follow a summary, each beginning with a line break.
fn remarks_text(remarks: &Remarks) -> String {
    let stuck = remarks.stuck.iter().map(|s| format!("\nstuck: {}\n  why:  {}\n  next: {}", s.what, s.why, s.next));
    let waits = remarks.waits_for.iter().map(|wait| format!("\nwaits for {wait}"));
    stuck.chain(waits).chain(remarks.notes.iter().map(|note| format!("\nnote: {note}"))).collect()
}

fn shares_table(brokers: &[BrokerBalance], with_planned: bool) -> String {
    let figures = |share: &Share| {
        let traffic = format!("{}/s", size(share.leader_bytes_per_second));
        [share.replicas.to_string(), size(share.bytes), share.leaders.to_string(), traffic]
    };
    let row = |broker: &BrokerBalance| {
        let disk = broker.disk_percent.map_or_else(|| "unknown".to_owned(), |percent| format!("{percent} %"));
        let change = |(now, planned): (String, String)| match with_planned && now != planned {
            true => format!("{now} -> {planned}"),
            false => now,
        };
        let mut row = cells(&[&broker.broker, &broker.locality, &disk]);
        row.extend(figures(&broker.now).into_iter().zip(figures(&broker.planned)).map(change));
        row
    };
    table(&["broker", "locality", "disk", "replicas", "size", "leaders", "leader traffic"], brokers.iter().map(row))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::views::to_json;
    use client_core::admin::wire;

    fn answer() -> wire::DescribeBalanceResponse {
        let share = |replicas: u64| Some(wire::BrokerShare { replicas, bytes: replicas << 20, ..Default::default() });
        let (topic, reason) = ("orders".to_owned(), "even-disks".to_owned());
        let locality = "eu/dc1/r1".to_owned();
        wire::DescribeBalanceResponse {
            mode: "off".to_owned(),
            state: "moving".to_owned(),
            moves_left: 1,
            moves_total: 4,
            bytes_left: 1 << 20,
            bytes_total: 2 << 20,
            seconds_left: 150,
            planned: vec![wire::PlannedMove {
                topic,
                partition: 7,
                from: vec![1],
                to: vec![4],
                reason,
                bytes: 1 << 20,
            }],
            planned_total: 1,
            brokers: vec![wire::BrokerBalance {
                broker_id: 4,
                locality,
                disk_percent: -1,
                now: share(0),
                planned: share(1),
            }],
            ..Default::default()
        }
    }

    #[test]
    fn a_plan_shows_reason_bytes_and_time_and_says_that_the_balancer_is_off() {
        let text = plan_text(&BalancePlan::from(&answer()));
        for expected in ["orders/7", "even-disks", "0 B -> 1.00 MiB", "1 move, 1.00 MiB to copy, about 3 min", TURN_ON]
        {
            assert!(text.contains(expected), "no {expected:?} in {text}");
        }
    }

    #[test]
    fn progress_goes_by_bytes_or_moves_whichever_is_behind() {
        let view = BalanceStatus::from(&answer());
        assert_eq!(progress_text(&view), "50 % done: 1 move and 1.00 MiB left, about 3 min");
        assert_eq!(BalanceStatus { bytes_left: 0, bytes_total: 0, ..view }.percent_done(), 75);
        assert_eq!([0, 50, 100].map(|percent| bar(percent).matches('#').count()), [0, 10, 20]);
    }

    #[test]
    fn the_status_says_what_is_stuck_and_why() {
        let stuck = vec![wire::StuckRepair { what: "a".to_owned(), why: "b".to_owned(), next: "c".to_owned() }];
        let view = BalanceStatus::from(&wire::DescribeBalanceResponse { state: "stuck".to_owned(), stuck, ..answer() });
        assert!(status_text(&view).contains("stuck: a\n  why:  b\n  next: c\n"), "{}", status_text(&view));
        let json = to_json(&view);
        assert_eq!(json["stuck"][0]["why"], "b");
        assert!(json["brokers"][0]["disk_percent"].is_null());
    }
}
