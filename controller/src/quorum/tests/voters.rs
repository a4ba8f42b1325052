//! Changes of the voters that are interrupted: their final outcome has to agree with what the caller was told.

use super::super::membership::VoterChanged;
use super::super::{ChangeError, Quorum, VoterChange, VoterId};
use super::cluster::{ALL, Cluster, SOON, others, spec};
use openraft::ChangeMembers;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Attempts to interrupt a change at the right moment: on a busy machine a leader may lose its leadership before.
const CLUSTERS_MAX: u32 = 20;

/// Switches voters while answers arrive after the leader's lease: the joint membership commits, the entry that ends it is refused. Checks
/// that the final outcome agrees with what the caller was told. None: the leader did not get to the switch. Returns true if it was
/// interrupted, and completed later.
async fn switch_under_late_answers() -> Option<bool> {
    let mut cluster = Cluster::start(3).await;
    cluster.set(&ALL, 1000).await;
    cluster.boot(4).await;
    let (leader, _) = cluster.leader_among(&ALL).await;
    let quorum = cluster.node(leader);
    for other in others(leader).into_iter().chain([4]) {
        cluster.node(other).raft.runtime_config().elect(false);
    }
    // The learner catches up before, so that only the switch to the new voters is interrupted.
    let mut basis = quorum.basis().ok()?;
    let learner = ChangeMembers::SetNodes(BTreeMap::from([(spec(4).voter, spec(4).node)]));
    quorum.change(learner, true, &mut basis, tokio::time::Instant::now() + SOON).await.ok()?;
    cluster.until("the learner has caught up", 4, |learner| learner.status().applied == quorum.status().applied).await;
    let before = members(&quorum);
    let old = spec(others(leader)[0]).voter;
    let target: BTreeSet<_> = before.iter().copied().filter(|v| *v != old).chain([spec(4).voter]).collect();
    cluster.answer_late(leader);
    let outcome = quorum.switch(target.clone(), &mut basis, tokio::time::Instant::now() + SOON).await;
    cluster.heal();
    for id in [1, 2, 3, 4] {
        cluster.node(id).raft.runtime_config().elect(true);
    }
    cluster.set(&[1, 2, 3, 4], 2000).await;
    cluster.until("the change is complete", leader, |quorum| !quorum.status().joint).await;
    let taken = members(&quorum) == target;
    assert!(taken || members(&quorum) == before, "neither the old voters nor the wanted ones: {:?}", members(&quorum));
    match outcome {
        Ok(()) => assert!(taken, "reported as done, but not done"),
        Err(ChangeError::Unknown(_)) => {}
        Err(ref refused) => assert!(!taken, "reported as refused, but done: {refused:?}"),
    }
    Some(matches!(outcome, Err(ChangeError::Unknown(_))) && taken)
}

fn members(quorum: &Quorum) -> BTreeSet<VoterId> {
    quorum.status().voters.iter().map(|v| v.voter).collect()
}

#[tokio::test]
async fn a_change_that_committed_half_is_never_reported_as_refused() {
    for _ in 0..CLUSTERS_MAX {
        if switch_under_late_answers().await == Some(true) {
            return;
        }
    }
    panic!("no change was interrupted in {CLUSTERS_MAX} clusters");
}

#[tokio::test]
async fn a_switch_that_others_completed_is_reported_as_done() {
    let cluster = Cluster::start(3).await;
    cluster.set(&ALL, 1000).await;
    let (leader, _) = cluster.leader().await;
    let quorum = cluster.node(leader);
    let stale = quorum.basis().expect("leads");
    let gone = spec(others(leader)[0]).voter;
    let change = VoterChange { remove: vec![gone], force: true, ..VoterChange::default() };
    quorum.change_voters(change, SOON).await.expect("removed");
    let voters = |without: Option<_>| ALL.into_iter().map(|id| spec(id).voter).filter(move |v| Some(*v) != without);
    let deadline = tokio::time::Instant::now() + SOON;
    let done = quorum.switch(voters(Some(gone)).collect(), &mut { stale }, deadline).await;
    assert_eq!(done, Ok(()), "the membership is the wanted one");
    let moved = quorum.switch(voters(None).collect(), &mut { stale }, deadline).await;
    assert!(matches!(moved, Err(ChangeError::Unknown(_))), "the membership has changed since: {moved:?}");
}

#[tokio::test]
async fn a_log_names_the_old_voters_until_they_know_of_a_change() {
    let cluster = Cluster::start(3).await;
    cluster.set(&ALL, 1000).await;
    let (leader, _) = cluster.leader().await;
    let quorum = cluster.node(leader);
    for other in others(leader) {
        cluster.node(other).raft.runtime_config().elect(false);
    }
    cluster.stall_entries(leader);
    // Every majority of the two overlaps every majority of the three.
    let gone = spec(others(leader)[0]).voter;
    let remove = VoterChange { remove: vec![gone], force: true, ..VoterChange::default() };
    let outcome = quorum.change_voters(remove, Duration::from_secs(1)).await;
    assert!(matches!(outcome, Err(ChangeError::Unknown(_))), "{outcome:?}");
    let survivor = quorum.survivor().await.expect("its log is sound");
    assert_eq!(survivor.voter_sets.iter().map(Vec::len).collect::<Vec<_>>(), [3, 2]);
}

#[tokio::test]
async fn a_removed_leader_cannot_change_the_voters() {
    let cluster = Cluster::start(3).await;
    cluster.set(&ALL, 1000).await;
    let (leader, _) = cluster.leader().await;
    let quorum = cluster.node(leader);
    let remove = VoterChange { remove: vec![spec(leader).voter], force: true, ..VoterChange::default() };
    quorum.change_voters(remove, SOON).await.expect("removed");
    // For a moment, Raft still takes it for the leader.
    let again = VoterChange { add: vec![spec(leader)], force: true, ..VoterChange::default() };
    assert_eq!(quorum.change_voters(again, SOON).await, Err(ChangeError::NotLeader));
}

#[tokio::test]
async fn a_removed_leader_is_not_fresh() {
    let cluster = Cluster::start(3).await;
    cluster.set(&ALL, 1000).await;
    let (leader, term) = cluster.leader().await;
    let quorum = cluster.node(leader);
    assert!(quorum.quorum_ack_age(term).is_some(), "it leads");
    let remove = VoterChange { remove: vec![spec(leader).voter], force: true, ..VoterChange::default() };
    quorum.change_voters(remove, SOON).await.expect("removed");
    // For a moment, Raft still takes it for the leader, and its last acknowledgement is recent.
    assert_eq!(quorum.quorum_ack_age(term), None);
    assert!(!quorum.is_fresh(term));
}

#[tokio::test]
async fn a_step_of_a_change_is_refused_in_another_term() {
    let cluster = Cluster::start(3).await;
    cluster.set(&ALL, 1000).await;
    let (leader, _) = cluster.leader().await;
    let quorum = cluster.node(leader);
    let present = quorum.basis().expect("leads");
    let mut late = present;
    late.term += 1;
    let set = || ChangeMembers::SetNodes(BTreeMap::from([(spec(leader).voter, spec(leader).node)]));
    let deadline = tokio::time::Instant::now() + SOON;
    assert_eq!(quorum.change(set(), true, &mut late, deadline).await, Err(ChangeError::Moved));
    assert_eq!(quorum.change(set(), true, &mut { present }, deadline).await, Ok(()), "only the term was wrong");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_change_does_not_abort_the_one_before() {
    let cluster = Cluster::start(1).await;
    cluster.set(&[1], 1000).await;
    cluster.leader().await;
    let runtime = tokio::runtime::Handle::current();
    // Called from other threads than the runtime's, so that a task may end before its spawner continues.
    let asking = |quorum: Arc<Quorum>| {
        let runtime = runtime.clone();
        move || {
            let mut outcomes: Vec<Result<VoterChanged, ChangeError>> = Vec::new();
            while outcomes.len() < 1_000 {
                let change = VoterChange { dry_run: true, ..VoterChange::default() };
                match runtime.block_on(quorum.change_voters(change, SOON)) {
                    Err(ChangeError::InProgress) => std::thread::yield_now(),
                    other => outcomes.push(other),
                }
            }
            outcomes
        }
    };
    let askers: Vec<_> = (0..4).map(|_| tokio::task::spawn_blocking(asking(cluster.node(1)))).collect();
    for asker in askers {
        for outcome in asker.await.expect("no panic") {
            assert!(outcome.is_ok(), "a dry run was aborted by another: {outcome:?}");
        }
    }
}
