//! Unclean elections for a whole topic, or for every partition that is offline.
//!
//! Each partition gets a request of its own. So there is no limit on their number, and no partition is elected that went
//! offline after the operator had seen the plan.

use crate::context::Context;
use crate::exit::{Exit, Failure, exit_of, exit_of_all};
use crate::output::{confirm, counted, id, table};
use crate::views::ItemError;
use crate::views::partition::{Election, Elections, Survivor};
use client_core::Error;
use client_core::admin::{Admin, wire};
use client_core::limits::ELECTIONS_AT_ONCE;
use futures_util::future::join_all;

/// `request` names the topic, or none for all.
pub(super) async fn elect(request: wire::ElectLeadersRequest, yes: bool, context: &Context) -> Result<Exit, Failure> {
    let (admin, dry_run) = (context.admin()?, request.dry_run);
    let offline = offline(&admin, &request.topic).await?;
    let (mut results, error) =
        ask(&admin, &offline, &wire::ElectLeadersRequest { dry_run: true, ..request.clone() }).await;
    if let Some(error) = error {
        return Err(error.into());
    }
    let electable: Vec<_> =
        results.iter().filter(|r| r.error.is_none()).map(|r| (r.topic.clone(), r.partition)).collect();
    let mut failure = None;
    if !dry_run && !electable.is_empty() {
        let count = counted(electable.len(), "partition");
        confirm(
            &format!("{}\n\nThis elects leaders for {count}, and may lose acknowledged records.", text(&results)),
            yes,
        )?;
        let (done, error) = ask(&admin, &electable, &request).await;
        let answered = format!("stopped after {} of {count}", done.len());
        failure = error.map(|error| Failure { exit: Exit::Partial, ..Failure::from(error).after(&answered) });
        results.retain(|result| result.error.is_some());
        results.extend(done);
        results.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
    }
    let view = Elections { dry_run, results };
    let is_empty = offline.is_empty();
    context.out.show(&view, || if is_empty { "no partition is offline".to_owned() } else { text(&view.results) })?;
    failure.map_or_else(|| Ok(exit_of_all(view.results.iter().map(|result| result.error.as_ref()))), Err)
}

/// The partitions without a leader, in order.
async fn offline(admin: &Admin, topic: &str) -> Result<Vec<(String, u32)>, Failure> {
    let names = if topic.is_empty() { Vec::new() } else { vec![topic.to_owned()] };
    let mut offline = Vec::new();
    for topic in admin.describe_topics(&names, true).await?.topics {
        if let Some(error) = topic.error.as_ref().map(ItemError::from) {
            return Err(Failure::new(exit_of(error.code), error.to_string()));
        }
        offline.extend(topic.partitions.iter().filter(|p| p.leader_id == 0).map(|p| (topic.name.clone(), p.partition)));
    }
    offline.sort();
    Ok(offline)
}

/// Sends the request for each partition, until one gets no answer. Returns the results so far, and that error.
async fn ask(
    admin: &Admin,
    partitions: &[(String, u32)],
    request: &wire::ElectLeadersRequest,
) -> (Vec<Election>, Option<Error>) {
    let one = |(topic, partition): &(String, u32)| {
        admin.elect_leaders(wire::ElectLeadersRequest {
            topic: topic.clone(),
            partition: (*partition).into(),
            ..request.clone()
        })
    };
    let mut results = Vec::new();
    for some in partitions.chunks(ELECTIONS_AT_ONCE) {
        let answers = join_all(some.iter().map(one)).await;
        results.extend(answers.iter().flatten().flat_map(|answer| &answer.results).map(Election::from));
        if let Some(error) = answers.into_iter().find_map(Result::err) {
            return (results, Some(error));
        }
    }
    (results, None)
}

/// One line for each partition, with the end of each replica's log.
fn text(results: &[Election]) -> String {
    let log_end = |survivor: &Survivor| match (survivor.answered, survivor.damaged) {
        (false, _) => format!("{}=unknown", survivor.broker),
        (true, true) => format!("{}={}(damaged)", survivor.broker, survivor.log_end),
        (true, false) => format!("{}={}", survivor.broker, survivor.log_end),
    };
    let row = |r: &Election| {
        let ends = r.survivors.iter().map(log_end).collect::<Vec<_>>().join(" ");
        let outcome = r.error.as_ref().map_or_else(|| r.text.clone(), ToString::to_string);
        vec![format!("{}/{}", r.topic, r.partition), id(r.leader), ends, outcome]
    };
    table(&["partition", "leader", "log ends", "result"], results.iter().map(row))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_shows_how_far_each_replica_of_a_partition_goes() {
        let survivor = |broker_id, answered, damaged| wire::Survivor {
            broker_id,
            answered,
            damaged,
            log_end: 7,
            ..Default::default()
        };
        let survivors = vec![survivor(1, false, false), survivor(2, true, true), survivor(3, true, false)];
        let result = wire::ElectionResult { topic: "t".into(), survivors, text: "x".into(), ..Default::default() };
        assert_eq!(
            text(&[Election::from(&result)]).lines().nth(1),
            Some("t/0        none    1=unknown 2=7(damaged) 3=7  x")
        );
    }
}
