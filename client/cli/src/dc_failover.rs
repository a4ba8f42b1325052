//! `seawall dc failover`: declares one of two data centres lost, and makes the controllers of the other one the quorum. This file shows the
//! verdict and asks for confirmation; `protocol::metadata::failover` decides, and `steps` acts.

mod steps;
pub(crate) mod survey;

use super::context::Context;
use super::exit::{Exit, Failure};
use super::output::{cells, confirm, facts, print_text, table};
use crate::views::failover::{Cancelled, FailoverNode, FailoverReport};
use crate::views::recovery::SilentNode;
use clap::Args;
use client_core::limits::{FAILOVER_DOUBT_MS, FAILOVER_POLL_MS};
use protocol::ids::TopicPartition;
use protocol::locality::DataCentre;
use protocol::metadata::failover::{Doubt, Plan, Refusal, Surveyed, blocked, judge, stranded};
use protocol::metadata::image::MetadataImage;
use std::collections::BTreeSet;
use std::time::Duration;
use survey::Survey;
use tokio::time::Instant;
use transport::errln;

/// Partitions that a line of the table names. The JSON has all.
const PARTITIONS_SHOWN: usize = 10;

pub(crate) const HELP: &str = "\
Use this if one of two data centres is lost, and with it half of the controllers. Run it from any machine that reaches the surviving
controllers. Nothing has to be restarted or edited, and the lost data centre rejoins by itself when it returns. If the command is
interrupted, run it again.";

/// Options of `dc failover`.
#[derive(Debug, Clone, Args)]
#[command(after_help = HELP)]
pub struct Arguments {
    /// The data centre that is lost
    #[arg(long, value_name = "REGION/DC")]
    lost: DataCentre,
    /// Only show the verdict; exits with 3 if there would be no failover
    #[arg(long)]
    dry_run: bool,
    /// Go on although the failover is not provably safe
    #[arg(long)]
    force: bool,
    /// If both data centres have failed over: keep this side, and make the lost one follow it
    #[arg(long)]
    overrule: bool,
    /// Undo a failover that was interrupted before the new incarnation began
    #[arg(long, conflicts_with_all = ["dry_run", "overrule"])]
    cancel: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

pub(crate) async fn run(arguments: Arguments, context: &Context) -> Result<Exit, Failure> {
    let lost = &arguments.lost;
    let mut survey = Survey::take(context).await?;
    if arguments.cancel {
        let unsealed = steps::cancel(&survey, lost, arguments.force).await?;
        return context.done(&Cancelled { unsealed: unsealed.clone() }, || match unsealed.is_empty() {
            true => format!("no controller is sealed for the loss of {lost}"),
            false => format!("the failover is cancelled; these vote again: {}", unsealed.join(", ")),
        });
    }
    let verdict = settled_verdict(&mut survey, &arguments).await?;
    let mut view = report(&survey, &arguments, &verdict).await?;
    if !context.out.is_json() {
        print_text(&text(&view))?;
    }
    let outcome = match arguments.dry_run {
        true => Ok(if view.allowed { Exit::Ok } else { Exit::ConditionFalse }),
        false => fail_over(&mut survey, &arguments, verdict, &mut view).await.map(|()| Exit::Ok),
    };
    if context.out.is_json() {
        context.out.show(&view, String::new)?;
    } else if let (Some(incarnation), Ok(_)) = (view.incarnation, &outcome) {
        print_text(&format!("\nthe cluster runs without {lost}, as incarnation {incarnation}"))?;
    }
    outcome
}

/// The verdict. If controllers are silent and the quorum still seems to work, it may have stopped a moment ago, so it is watched for a
/// while.
async fn settled_verdict(survey: &mut Survey, arguments: &Arguments) -> Result<Result<Plan, Refusal>, Failure> {
    let end = Instant::now() + Duration::from_millis(FAILOVER_DOUBT_MS);
    loop {
        let verdict = judge(&arguments.lost, &survey.nodes()?, arguments.overrule);
        if !matches!(verdict, Err(Refusal::Alive(_))) || survey.silent.is_empty() || Instant::now() >= end {
            return Ok(verdict);
        }
        tokio::time::sleep(Duration::from_millis(FAILOVER_POLL_MS)).await;
        survey.refresh().await;
    }
}

async fn fail_over(
    survey: &mut Survey,
    arguments: &Arguments,
    verdict: Result<Plan, Refusal>,
    view: &mut FailoverReport,
) -> Result<(), Failure> {
    let lost = &arguments.lost;
    let incarnation = match verdict {
        Err(Refusal::Done(_)) if arguments.overrule => {
            let text = format!("nothing was overruled: no rival in {lost} answers");
            return Err(Failure::new(Exit::Refused, text).advise("run this on a machine that reaches both sides"));
        }
        Err(Refusal::Done(incarnation)) => incarnation,
        verdict => {
            allowed(verdict, arguments)?;
            let question = format!("this declares {lost} lost, and goes on with copies in one data centre");
            confirm(&question, arguments.yes)?;
            // The quorum may have come back while the question was open.
            let silent = survey.refresh().await;
            let plan = allowed(judge(lost, &survey.nodes()?, arguments.overrule), arguments)?;
            if !arguments.yes {
                let mut survivors = plan.survivors.iter().map(|index| survey::name(&survey.answers[*index].1));
                if let Some(gone) = survivors.find(|name| silent.contains(name)) {
                    return Err(changed(&format!("{gone} no longer answers")));
                }
                still_holds(view, &report_on(survey, arguments, &plan).await?.0)?;
            }
            steps::seal(survey, &plan, lost).await?;
            // Only now are the logs final.
            let plan = allowed(judge(lost, &survey.nodes()?, arguments.overrule), arguments)?;
            let verdict = verdict_text(&plan, &survey.nodes()?, arguments);
            if !plan.doubts.is_empty() && verdict != view.verdict {
                (view.provably_safe, view.verdict) = (false, verdict);
                errln!("warning: the verdict has changed, and --force accepts that: {}", view.verdict);
            }
            steps::begin(survey, &plan, lost).await?
        }
    };
    view.incarnation = Some(incarnation);
    steps::await_survivors(survey, lost, incarnation).await
}

fn allowed(verdict: Result<Plan, Refusal>, arguments: &Arguments) -> Result<Plan, Failure> {
    let plan = verdict.map_err(|refusal| Failure::new(Exit::Refused, refusal.to_string()).advise(advice(&refusal)))?;
    match plan.doubts.first() {
        Some(Doubt::Rival(rival)) if !arguments.force => {
            Err(Failure::new(Exit::Refused, rival.to_string()).advise("to give that rival up, add --force"))
        }
        Some(Doubt::PossibleRival(absentees)) if !arguments.force => {
            Err(Failure::new(Exit::Refused, absentees.to_string()).advise(
                "if those nodes are off, or to give their records up, add --force; open transactions are then in doubt",
            ))
        }
        Some(doubt) if !arguments.force => Err(Failure::new(Exit::Refused, doubt.to_string())
            .advise("start the other surviving controllers; if they are lost too, add --force")),
        _ => Ok(plan),
    }
}

fn advice(refusal: &Refusal) -> &'static str {
    match refusal {
        Refusal::Done(_) | Refusal::NoVoterThere(_) => "see `seawall quorum status`",
        Refusal::Alive(_) => "see `seawall cluster health`; if a controller is sealed, undo that with --cancel",
        Refusal::Answers { .. } => "repair the network; to give that data centre up instead, stop these nodes first",
        Refusal::NoSurvivor(_) => {
            "start them; with TLS, give --tls-cert and --tls-key; if there are none, use `seawall quorum recover`"
        }
        Refusal::Superseded { .. } => "start the controllers of that incarnation; the others then follow",
        Refusal::Rivals { .. } => {
            "choose one side, name the other with --lost, and add --overrule; stop the rival's nodes in the site that you keep"
        }
        Refusal::OtherFailover { .. } => "finish that failover, or undo it with --cancel",
        Refusal::Behind(_) => "start the other surviving controllers, or use `seawall quorum recover`",
    }
}

/// Refuses to go on if the verdict is not the one that the operator has confirmed, or more partitions would suffer.
fn still_holds(confirmed: &FailoverReport, now: &FailoverReport) -> Result<(), Failure> {
    let added = |then: &[String], now: &[String]| {
        let then: BTreeSet<&String> = then.iter().collect();
        now.iter().find(|partition| !then.contains(partition)).cloned()
    };
    let change = if now.verdict != confirmed.verdict {
        now.verdict.clone()
    } else if let Some(partition) = added(&confirmed.stranded, &now.stranded) {
        format!("{partition} would be offline")
    } else if let Some(partition) = added(&confirmed.blocked, &now.blocked) {
        format!("{partition} would refuse acks=all")
    } else {
        return Ok(());
    };
    Err(changed(&change))
}

fn changed(what: &str) -> Failure {
    Failure::new(Exit::Refused, format!("the verdict has changed since it was shown: {what}"))
        .advise("nothing was done; run the command again")
}

async fn report(
    survey: &Survey,
    arguments: &Arguments,
    verdict: &Result<Plan, Refusal>,
) -> Result<FailoverReport, Failure> {
    let (view, image) = match verdict {
        Ok(plan) => report_on(survey, arguments, plan).await?,
        Err(refusal) => return Ok(FailoverReport { verdict: refusal.to_string(), ..surveyed(survey, arguments)? }),
    };
    if let Some(warning) = super::recover::lost_schemas(&image) {
        errln!("warning: {warning}");
    }
    Ok(view)
}

/// A report that only lists the nodes.
fn surveyed(survey: &Survey, arguments: &Arguments) -> Result<FailoverReport, Failure> {
    let nodes = survey.nodes()?;
    let shown =
        survey.answers.iter().zip(&nodes).map(|((node, _), surveyed)| FailoverNode::new(surveyed, node.address()));
    Ok(FailoverReport {
        lost: arguments.lost.to_string(),
        nodes: shown.collect(),
        silent: survey.silent.clone(),
        ..FailoverReport::default()
    })
}

/// The report on a plan, and the metadata that it rests on.
async fn report_on(
    survey: &Survey,
    arguments: &Arguments,
    plan: &Plan,
) -> Result<(FailoverReport, MetadataImage), Failure> {
    let copied = survey.answers[plan.founder].0.copy_image().await;
    let image = copied.map_err(|error| Failure::new(Exit::Unreachable, error.message))?;
    let names = |partitions: Vec<TopicPartition>| {
        let name = |at: TopicPartition| Some(format!("{}/{}", image.topics.get(at.topic)?.name, at.partition));
        partitions.into_iter().filter_map(name).collect()
    };
    let view = FailoverReport {
        stranded: names(stranded(&image, &arguments.lost)),
        blocked: names(blocked(&image, &arguments.lost)),
        provably_safe: plan.doubts.is_empty(),
        allowed: plan.doubts.is_empty() || arguments.force,
        verdict: verdict_text(plan, &survey.nodes()?, arguments),
        ..surveyed(survey, arguments)?
    };
    Ok((view, image))
}

fn verdict_text(plan: &Plan, nodes: &[Surveyed], arguments: &Arguments) -> String {
    let doubts: Vec<String> = plan.doubts.iter().map(ToString::to_string).collect();
    let founder = &nodes[plan.founder];
    if !doubts.is_empty() {
        format!("NOT PROVABLY SAFE: {}", doubts.join("; "))
    } else if plan.overrules {
        format!("{} is overruled: it loses its own changes of metadata, and sets its own records aside", arguments.lost)
    } else {
        format!("safe: every committed change is on a survivor, and {} has the newest log", founder.name)
    }
}

fn list(partitions: &[String], what: &str) -> String {
    let more = if partitions.len() > PARTITIONS_SHOWN { ", ..." } else { "" };
    let shown = &partitions[..partitions.len().min(PARTITIONS_SHOWN)];
    format!("{} {what}: {}{more}", partitions.len(), shown.join(", "))
}

fn text(view: &FailoverReport) -> String {
    let mut lines = vec![("verdict", view.verdict.clone())];
    if !view.stranded.is_empty() {
        let what = format!("without an in-sync copy outside {}, offline until it returns", view.lost);
        lines.push(("partitions", list(&view.stranded, &what)));
    } else if view.allowed {
        lines.push(("partitions", format!("all have an in-sync copy outside {}", view.lost)));
    }
    if !view.blocked.is_empty() {
        lines.push((
            "partitions",
            list(&view.blocked, "refusing acks=all, because the remaining replicas cannot meet their rule"),
        ));
    }
    let row = |n: &FailoverNode| {
        let log = n.last_term.zip(n.last_index).map_or("-".to_owned(), |(term, at)| format!("term {term}, entry {at}"));
        let log = if n.sealed { format!("{log}, sealed") } else { log };
        cells(&[&n.node, &n.address, &n.dc, &n.incarnation, &log])
    };
    let mut text = table(&["node", "address", "data centre", "incarnation", "log ends at"], view.nodes.iter().map(row));
    for SilentNode { address, why } in &view.silent {
        text.push_str(&format!("\n{address} did not answer: {why}"));
    }
    format!("{}\n{text}", facts(&lines))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failover_is_refused_if_it_costs_more_than_was_confirmed() {
        let partitions = |names: &[&str]| names.iter().map(ToString::to_string).collect();
        let report = |verdict: &str, stranded: &[&str], blocked: &[&str]| FailoverReport {
            verdict: verdict.to_owned(),
            stranded: partitions(stranded),
            blocked: partitions(blocked),
            ..FailoverReport::default()
        };
        let confirmed = report("safe", &["orders/0"], &["audit/0"]);
        assert!(still_holds(&confirmed, &confirmed).is_ok());
        assert!(still_holds(&confirmed, &report("safe", &[], &[])).is_ok());
        for (now, change) in [
            (report("a rival may run", &["orders/0"], &["audit/0"]), "a rival may run"),
            (report("safe", &["orders/1"], &["audit/0"]), "orders/1 would be offline"),
            (report("safe", &["orders/0"], &["audit/0", "audit/1"]), "audit/1 would refuse"),
        ] {
            let outcome = format!("{:?}", still_holds(&confirmed, &now));
            assert!(outcome.contains(change), "{outcome}");
        }
    }
}
