//! Voters with a new disk: they do not vote until they have joined again.

use super::super::stage::Stage;
use super::super::transport::Call;
use super::super::{Lead, ServeError, VoterId, VoterSpec, VoterStatus};
use super::cluster::{ALL, Cluster, eventually, others, retention, spec, timers};
use bytes::Bytes;
use protocol::rpc::pb::raft::v1::JoinOutcome;
use std::time::Duration;
use uuid::Uuid;

fn with_new_disk(id: u32, number: u128) -> VoterId {
    VoterId { directory: Uuid::from_u128(number), ..spec(id).voter }
}

/// Waits until every member that wants to lead has tried several times since this one started.
async fn several_election_timeouts(cluster: &Cluster, since: u32) {
    let tries = Duration::from_millis(timers().election_max_ms * 6);
    cluster.until("several election timeouts have passed", since, |quorum| quorum.started.elapsed() > tries).await;
}

#[tokio::test]
async fn a_voter_that_lost_its_disk_does_not_help_an_outdated_one_to_lead() {
    let mut cluster = Cluster::start(3).await;
    cluster.set(&ALL, 1000).await;
    let (leader, _) = cluster.leader().await;
    let (outdated, wiped) = (others(leader)[0], others(leader)[1]);
    cluster.isolate(outdated);
    cluster.set(&[leader, wiped], 2000).await;
    cluster.wipe(wiped).await;
    // The only member with the last value is down for a while.
    cluster.fail_power(leader).await;
    cluster.heal();
    cluster.node(wiped).wiped().await;
    cluster.until("it would grant votes", wiped, |quorum| !quorum.just_started()).await;
    for call in [Call::Vote, Call::PreVote, Call::TransferLeader, Call::WouldLead, Call::Append] {
        assert_eq!(cluster.node(wiped).serve(call, Bytes::new()).await, Err(ServeError::NotVoting), "{call:?}");
    }
    several_election_timeouts(&cluster, wiped).await;
    for id in [outdated, wiped] {
        assert!(!matches!(*cluster.node(id).lead().borrow(), Lead::Me { .. }), "{id} leads without what was committed");
    }
    cluster.boot(leader).await;
    cluster.leader_among(&[leader, outdated]).await;
    assert_eq!(retention(&*cluster.converged(&[leader, outdated]).await), Some(2000));
}

#[tokio::test]
async fn a_new_disk_replaces_the_old_one_by_itself() {
    let mut cluster = Cluster::start(3).await;
    cluster.set(&ALL, 1000).await;
    let (leader, _) = cluster.leader().await;
    let wiped = others(leader)[0];
    cluster.wipe(wiped).await;
    cluster.node(wiped).wiped().await;
    cluster.rejoin = true;
    for number in [0xabc, 0xdef] {
        // The second time, the first voters name the disk before the last one.
        let new = with_new_disk(wiped, number);
        cluster.fail_power(wiped).await;
        cluster.disks.remove(&wiped);
        cluster.boot_as(wiped, new).await;
        cluster.until("it votes", wiped, |quorum| quorum.state.stage() == Stage::Voting).await;
        let status = cluster.node(leader).status();
        let voters: Vec<_> = status.voters.iter().map(|voter| voter.voter).collect();
        assert!(voters.len() == 3 && voters.contains(&new), "{voters:?}");
        assert_eq!((status.learners.len(), status.joint), (0, false));
        cluster.converged(&ALL).await;
    }
    // It votes: the other follower is not needed.
    cluster.isolate(others(leader)[1]);
    cluster.set(&[leader, wiped], 2000).await;
}

#[tokio::test]
async fn two_new_disks_of_three_are_not_let_in() {
    let mut cluster = Cluster::start(3).await;
    cluster.set(&ALL, 1000).await;
    let (last, _) = cluster.leader().await;
    for wiped in others(last) {
        cluster.wipe(wiped).await;
    }
    for wiped in others(last) {
        cluster.node(wiped).wiped().await;
    }
    cluster.rejoin = true;
    for wiped in others(last) {
        cluster.fail_power(wiped).await;
        cluster.boot_as(wiped, with_new_disk(wiped, u128::from(wiped) + 0xabc)).await;
    }
    several_election_timeouts(&cluster, others(last)[1]).await;
    for id in ALL {
        let term = cluster.node(id).status().term;
        assert!(!cluster.node(id).is_fresh(term), "{id} leads with one voter of three");
    }
    let status = cluster.node(last).status();
    let voters: Vec<_> = status.voters.iter().map(|voter| voter.voter).collect();
    assert_eq!(voters, ALL.map(|id| spec(id).voter), "nobody was replaced");
    assert_eq!(retention(&cluster.node(last).committed()), Some(1000));
}

#[tokio::test]
async fn a_second_node_with_the_same_id_is_not_let_in_while_the_first_one_runs() {
    let cluster = Cluster::start(3).await;
    cluster.set(&ALL, 1000).await;
    let (leader, _) = cluster.leader().await;
    let taken = others(leader)[0];
    let before = cluster.node(leader).status().voters;
    let second = VoterSpec { voter: with_new_disk(taken, 0xabc), node: spec(taken).node };
    let answer = cluster.node(leader).let_in(second).await;
    assert!(answer.reason.contains("two nodes have the same id"), "{answer:?}");
    for (asks, expected) in [(spec(taken), JoinOutcome::Votes), (spec(4), JoinOutcome::Refused)] {
        let outcome = eventually("the leader decides", async || {
            let outcome = cluster.node(leader).let_in(asks.clone()).await.outcome();
            (outcome != JoinOutcome::Later).then_some(outcome)
        });
        assert_eq!(outcome.await, expected, "{asks:?}");
    }
    let voters = |status: Vec<VoterStatus>| status.into_iter().map(|v| v.voter).collect::<Vec<_>>();
    assert_eq!(voters(cluster.node(leader).status().voters), voters(before));
}

#[tokio::test]
async fn a_cluster_begins_once_all_of_its_voters_run() {
    let mut cluster = Cluster::start(3).await;
    // Begin again with empty disks, without the third member.
    for id in ALL {
        cluster.fail_power(id).await;
        cluster.disks.remove(&id);
    }
    cluster.boot(1).await;
    cluster.boot(2).await;
    for id in [1, 2] {
        cluster.until("it would grant votes", id, |quorum| !quorum.just_started()).await;
        assert_eq!(cluster.node(id).state.stage(), Stage::Blank);
    }
    cluster.boot(3).await;
    let (leader, _) = cluster.leader().await;
    cluster.set(&ALL, 1000).await;
    // The stage survives a restart.
    cluster.fail_power(leader).await;
    cluster.boot(leader).await;
    assert_eq!(cluster.node(leader).state.stage(), Stage::Voting);
    eventually("a leader again", async || Some(cluster.leader().await)).await;
}
