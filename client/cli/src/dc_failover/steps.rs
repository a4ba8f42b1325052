//! Carries a failover out: seals the survivors, has one of them begin the new incarnation, and waits for the others. Or takes the seals
//! back. The controllers keep all state, so the command can be interrupted at any point and run again.

use super::survey::{Survey, data_centre, incarnation, name};
use crate::exit::{Exit, Failure, exit_of};
use client_core::limits::{FAILOVER_POLL_MS, FAILOVER_STEP_MS};
use protocol::error::ApiError;
use protocol::locality::DataCentre;
use protocol::metadata::failover::{Plan, cancellation};
use protocol::rpc::pb::recovery::v1::{BeginRequest, SealRequest, SurveyResponse, UnsealRequest};
use std::time::Duration;
use tokio::time::Instant;

const STEP: Duration = Duration::from_millis(FAILOVER_STEP_MS);

fn failed(what: &str, answer: &SurveyResponse, error: &ApiError) -> Failure {
    Failure::new(exit_of(error.code), format!("{} {what}: {}", name(answer), error.message))
}

fn interrupted(failure: Failure) -> Failure {
    failure.advise("some controllers may be sealed: run this command again, or with --cancel to undo that")
}

/// Seals the survivors, and puts their final answers into the survey. The first error ends it, so that a controller that is still active
/// is noticed before the others are sealed.
pub(super) async fn seal(survey: &mut Survey, plan: &Plan, lost: &DataCentre) -> Result<(), Failure> {
    let survivors: Vec<u32> = plan.survivors.iter().map(|index| survey.answers[*index].1.controller_id).collect();
    for index in &plan.survivors {
        let (node, answer) = &mut survey.answers[*index];
        let request = SealRequest {
            cluster: answer.cluster.clone(),
            lost: lost.to_string(),
            survivors: survivors.clone(),
            overrules: plan.overrules,
        };
        let sealed = node.seal(request, STEP).await;
        *answer = sealed.map_err(|error| interrupted(failed("was not sealed", answer, &error)))?;
    }
    Ok(())
}

/// Has the founder begin the new incarnation, and returns its number.
pub(super) async fn begin(survey: &Survey, plan: &Plan, lost: &DataCentre) -> Result<u64, Failure> {
    let (node, answer) = &survey.answers[plan.founder];
    let (cluster, last_term, last_index) = (answer.cluster.clone(), answer.last_term, answer.last_index);
    let lossless = plan.doubts.is_empty() && !plan.overrules;
    let begun =
        node.begin(BeginRequest { cluster, lost: lost.to_string(), last_term, last_index, lossless }, STEP).await;
    begun.map_err(|error| interrupted(failed("has not confirmed the new incarnation", answer, &error)))
}

/// Those that do not work in the new incarnation yet.
fn pending<'a>(answers: impl Iterator<Item = &'a SurveyResponse> + Clone, new: u64) -> Vec<String> {
    let active = answers.clone().find(|answer| answer.active && incarnation(answer) >= new);
    let voters = active.and_then(|active| active.voter_sets.first()).map_or(&[][..], |set| &set.voters[..]);
    let is_pending = |answer: &&SurveyResponse| match answer.controller_id {
        0 => incarnation(answer) < new || answer.complete_ms_ago < 0,
        id => {
            let takes_part = answer.seal.is_some() || answer.successor == new || incarnation(answer) == new;
            takes_part && !voters.iter().any(|voter| voter.id == id && voter.directory == answer.directory)
        }
    };
    answers.filter(is_pending).map(name).collect()
}

/// Waits until the surviving controllers vote in the new incarnation, and the surviving brokers serve in it.
pub(super) async fn await_survivors(survey: &mut Survey, lost: &DataCentre, new: u64) -> Result<(), Failure> {
    survey.answers.retain(|(_, answer)| data_centre(&answer.locality).as_ref() != Some(lost));
    let end = Instant::now() + STEP;
    loop {
        let mut waiting = survey.refresh().await;
        waiting.extend(pending(survey.answers.iter().map(|(_, answer)| answer), new));
        waiting.sort();
        waiting.dedup();
        if waiting.is_empty() {
            return Ok(());
        }
        if Instant::now() >= end {
            let text = format!("incarnation {new} has begun, but these have not joined it yet: {}", waiting.join(", "));
            return Err(Failure::new(Exit::Partial, text).advise("they join by themselves; check their logs"));
        }
        tokio::time::sleep(Duration::from_millis(FAILOVER_POLL_MS)).await;
    }
}

/// Takes the seals of an interrupted failover back, and returns the names of the controllers that had one.
pub(super) async fn cancel(survey: &Survey, lost: &DataCentre, force: bool) -> Result<Vec<String>, Failure> {
    let refused = |text: String| Failure::new(Exit::Refused, format!("the failover cannot be cancelled: {text}"));
    let (sealed, doubt) = cancellation(lost, &survey.nodes()?).map_err(|refusal| refused(refusal.to_string()))?;
    if let Some(doubt) = doubt.filter(|_| !force) {
        return Err(refused(doubt.to_string()).advise("start it; if it is lost for good, add --force"));
    }
    let mut names = Vec::new();
    for (node, answer) in sealed.into_iter().map(|index| &survey.answers[index]) {
        let unsealed = node.unseal(UnsealRequest { cluster: answer.cluster.clone() }, STEP).await;
        unsealed.map_err(|error| failed("is still sealed", answer, &error))?;
        names.push(name(answer));
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::rpc::convert::cluster_ref;
    use protocol::rpc::pb::recovery::v1::{Voter, VoterSet};
    use uuid::Uuid;

    fn node(controller_id: u32, broker_id: u32, incarnation: u64) -> SurveyResponse {
        let cluster = Some(cluster_ref(Uuid::nil(), incarnation));
        SurveyResponse { controller_id, broker_id, cluster, complete_ms_ago: -1, ..SurveyResponse::default() }
    }

    #[test]
    fn the_command_waits_until_controllers_vote_and_brokers_have_a_lease() {
        let votes = |ids: &[u32]| {
            vec![VoterSet { voters: ids.iter().map(|id| Voter { id: *id, ..Voter::default() }).collect() }]
        };
        let mut nodes = [node(3, 0, 7), node(4, 0, 1), node(0, 3, 7)];
        nodes[1].seal = Some(SealRequest::default());
        assert_eq!(pending(nodes.iter(), 7), ["controller 3", "controller 4", "broker 3"]);
        (nodes[0].active, nodes[0].voter_sets) = (true, votes(&[3]));
        nodes[2].complete_ms_ago = 5;
        assert_eq!(pending(nodes.iter(), 7), ["controller 4"]);
        (nodes[0].voter_sets, nodes[1]) = (votes(&[3, 4]), node(4, 0, 7));
        assert!(pending(nodes.iter(), 7).is_empty());
    }
}
