//! `seawall broker demote`, `seawall broker promote` and `seawall dc evacuate`. They only set the brokers' config `leadership`. The
//! controllers move the leaders, and go on with that if the command is interrupted.

use super::arguments::duration_ms;
use super::context::Context;
use super::dc_status::partitions;
use super::exit::{Exit, Failure};
use super::output::ids;
use super::status_line::StatusLine;
use crate::views::broker::{Demotion, Promotion};
use clap::Args;
use client_core::admin::{Admin, wire};
use client_core::limits::POLL_PAUSE_MS;
use protocol::locality::Locality;
use std::time::Duration;
use tokio::time::Instant;

#[derive(Debug, Args)]
#[command(
    after_help = "The broker keeps its replicas, and leads only partitions that no other broker can lead. That lasts, \
also across restarts, until `seawall broker promote ID`."
)]
pub struct Demote {
    /// Broker id
    id: u32,
    /// Wait until its leaderships have moved, for at most TIME (60s if not given)
    #[arg(long, value_parser = duration_ms, value_name = "TIME", num_args = 0..=1, default_missing_value = "60s")]
    wait: Option<u64>,
}

#[derive(Debug, Args)]
#[command(
    after_help = "This demotes all brokers of the site at once. They keep their replicas. Brokers that are added \
there later are not demoted. `seawall dc status SITE` says what stopping the site would cost."
)]
pub struct Evacuate {
    /// The data centre or rack, such as eu/dc1
    #[arg(value_name = "REGION/DC[/RACK]")]
    site: String,
    /// Wait until its leaderships have moved, for at most TIME (60s if not given)
    #[arg(long, value_parser = duration_ms, value_name = "TIME", num_args = 0..=1, default_missing_value = "60s")]
    wait: Option<u64>,
    /// Let all its brokers lead again
    #[arg(long, conflicts_with = "wait")]
    undo: bool,
}

pub(super) async fn demote(arguments: Demote, context: &Context) -> Result<Exit, Failure> {
    let request = wire::DemoteBrokersRequest { broker_id: arguments.id, ..Default::default() };
    run(&context.admin()?, request, arguments.wait, None, context).await
}

pub(super) async fn promote(id: u32, context: &Context) -> Result<Exit, Failure> {
    undo(wire::DemoteBrokersRequest { broker_id: id, ..Default::default() }, context).await
}

pub(super) async fn evacuate(arguments: Evacuate, context: &Context) -> Result<Exit, Failure> {
    let request = wire::DemoteBrokersRequest { area: arguments.site, ..Default::default() };
    if arguments.undo {
        return undo(request, context).await;
    }
    let admin = context.admin()?;
    let quorum = admin.describe_quorum().await?;
    let is_there = |voter: &&wire::VoterDescription| {
        voter.id == quorum.leader_id && voter.locality.parse::<Locality>().is_ok_and(|at| at.is_within(&request.area))
    };
    let active_controller = quorum.voters.iter().find(is_there).map(|voter| voter.id);
    run(&admin, request, arguments.wait, active_controller, context).await
}

async fn undo(request: wire::DemoteBrokersRequest, context: &Context) -> Result<Exit, Failure> {
    let answer = context.admin()?.demote_brokers(wire::DemoteBrokersRequest { undo: true, ..request }).await?;
    let view = Promotion { brokers: answer.brokers, batch_no: answer.batch_no };
    context.done(&view, || format!("{} may lead again; leaderships return gradually", named(&view.brokers)))
}

async fn run(
    admin: &Admin,
    request: wire::DemoteBrokersRequest,
    wait_ms: Option<u64>,
    active_controller: Option<u32>,
    context: &Context,
) -> Result<Exit, Failure> {
    let demoted = admin.demote_brokers(request).await?;
    let done = format!("{} demoted", named(&demoted.brokers));
    let (began, status) = (Instant::now(), StatusLine::new());
    let view = loop {
        let demotions = admin.list_demotions().await.map_err(|error| Failure::from(error).after(&done))?;
        let view = Demotion::new(&demoted, &demotions, active_controller)
            .ok_or_else(|| Failure::new(Exit::Other, "somebody has undone that in the meantime").after(&done))?;
        if view.movable() == 0 || wait_ms.is_none_or(|ms| began.elapsed() >= Duration::from_millis(ms)) {
            break view;
        }
        status.show(&format!("{} left to hand over", partitions(view.movable())));
        tokio::time::sleep(Duration::from_millis(POLL_PAUSE_MS)).await;
    };
    drop(status);
    context.out.show(&view, || format!("{done}; {}", text(&view)))?;
    Ok(exit(&view, wait_ms.is_some()))
}

fn exit(view: &Demotion, has_waited: bool) -> Exit {
    match (view.leaders, view.movable()) {
        (1.., 1..) if has_waited => Exit::Unreachable,
        (1.., _) if has_waited => Exit::Partial,
        _ => Exit::Ok,
    }
}

fn named(brokers: &[u32]) -> String {
    format!("{} {}", if brokers.len() == 1 { "broker" } else { "brokers" }, ids(brokers))
}

fn text(view: &Demotion) -> String {
    let mut text = match view.leaders {
        0 => "no partition is led there".to_owned(),
        leaders => format!("still led there: {}", partitions(leaders)),
    };
    if view.movable() > 0 {
        text.push_str(&format!("\n  {} will be handed over in a moment", partitions(view.movable())));
    }
    text.extend(view.blocked.iter().map(|b| format!("\n  {}/{} has no other leader: {}", b.topic, b.partition, b.why)));
    if let unnamed @ 1.. = (view.blocked_total as usize).saturating_sub(view.blocked.len()) {
        text.push_str(&format!("\n  and {unnamed} more"));
    }
    if let Some(id) = view.active_controller {
        text.push_str(&format!(
            "\ncontroller {id} is active there; it hands over when it is stopped, so do not kill it"
        ));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Broker 1 was demoted now, and broker 2 before.
    fn view(leaders: u32, blocked_total: u32) -> Demotion {
        let blocked = vec![wire::BlockedReplica { topic: "t".into(), partition: 1, why: "w".into() }];
        let of = |broker_id| wire::Demotion { broker_id, leaders, blocked_total, blocked: blocked.clone() };
        let demoted = wire::DemoteBrokersResponse { brokers: vec![1], batch_no: 5 };
        Demotion::new(&demoted, &wire::ListDemotionsResponse { demotions: vec![of(1), of(2)] }, None).expect("demoted")
    }

    #[test]
    fn waiting_succeeds_only_if_nothing_is_led_any_more() {
        let exits = [view(0, 0), view(2, 2), view(3, 2)].map(|view| exit(&view, true));
        assert_eq!(exits, [Exit::Ok, Exit::Partial, Exit::Unreachable]);
        assert_eq!(exit(&view(3, 2), false), Exit::Ok);
    }

    #[test]
    fn what_stays_is_named_with_its_reason() {
        let expected = "still led there: 4 partitions\n  1 partition will be handed over in a moment\n  \
                        t/1 has no other leader: w\n  and 2 more";
        assert_eq!(text(&view(4, 3)), expected);
        let json = r#"{"active_controller":null,"batch_no":5,"blocked":[{"partition":1,"topic":"t","why":"w"}],"blocked_total":3,"brokers":[1],"leaders":4}"#;
        assert_eq!(crate::views::to_json(&view(4, 3)).to_string(), json);
    }

    #[test]
    fn a_broker_that_was_promoted_meanwhile_does_not_count_as_leading_nothing() {
        let demoted = wire::DemoteBrokersResponse { brokers: vec![1], batch_no: 5 };
        assert_eq!(Demotion::new(&demoted, &wire::ListDemotionsResponse::default(), None), None);
    }
}
