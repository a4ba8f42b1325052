//! What a quorum does when links are cut, and when members die, fall behind, join or leave.

use super::super::transport::Call;
use super::super::types::alias::Vote;
use super::super::types::{TypeConfig, encode};
use super::super::wire::SentVoteRequest;
use super::super::{ChangeError, Lead, ServeError, Verdict, VoterChange, VoterId, WriteError};
use super::cluster::{ALL, Cluster, SOON, eventually, next_batch, others, retention, spec, timers};
use crate::limits::SNAPSHOT_LOG_BYTES;
use bytes::Bytes;
use log::storage::memory::{Fault, Op};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::VoteResponse;
use protocol::ids::BatchNo;
use protocol::metadata::record::METADATA_VERSION_MAX;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

#[tokio::test]
async fn three_members_agree_on_what_was_written() {
    let cluster = Cluster::start(3).await;
    for value in 1000..1020 {
        cluster.set(&ALL, value).await;
    }
    let image = cluster.converged(&ALL).await;
    assert_eq!(retention(&image), Some(1019));
    let status = cluster.node(cluster.leader().await.0).status();
    assert_eq!((status.voters.len(), status.learners.len(), status.joint), (3, 0, false));
    assert!(status.verdicts.iter().all(|v| v.continues && v.provably_lossless), "{:?}", status.verdicts);
}

#[tokio::test]
async fn a_member_names_the_highest_metadata_version_that_it_supports() {
    let cluster = Cluster::start(1).await;
    assert_eq!(cluster.node(1).description().max_metadata_version, u32::from(METADATA_VERSION_MAX));
}

#[tokio::test]
async fn a_batch_decided_on_another_image_is_dropped() {
    let cluster = Cluster::start(1).await;
    cluster.set(&[1], 1000).await;
    let (_, term) = cluster.leader().await;
    let quorum = cluster.node(1);
    let image = quorum.committed();
    let (first, second) = (next_batch(&image, 2000), next_batch(&image, 3000));
    assert!(matches!(quorum.write(term, first).await, Ok(Verdict::Applied { .. })));
    let dropped = quorum.write(term, second).await;
    assert_eq!(dropped, Ok(Verdict::Dropped { base: image.batch_no, at: BatchNo(image.batch_no.0 + 1) }));
    assert_eq!(retention(&quorum.committed()), Some(2000));
}

#[tokio::test]
async fn a_write_decided_in_another_term_is_refused_before_it_is_appended() {
    let cluster = Cluster::start(1).await;
    cluster.set(&[1], 1000).await;
    let (_, term) = cluster.leader().await;
    let quorum = cluster.node(1);
    let refused = quorum.write(term + 1, next_batch(&quorum.committed(), 2000)).await;
    assert_eq!(refused, Err(WriteError::NotLeader { term: term + 1 }));
    assert_eq!(retention(&quorum.committed()), Some(1000));
}

#[tokio::test]
async fn an_isolated_leader_stops_being_fresh_and_the_others_go_on() {
    let cluster = Cluster::start(3).await;
    cluster.set(&ALL, 1000).await;
    let (old, old_term) = cluster.leader().await;
    assert!(cluster.node(old).is_fresh(old_term));
    cluster.isolate(old);
    cluster.until("it is not fresh without a quorum", old, |quorum| !quorum.is_fresh(old_term)).await;
    // A batch of the deposed leader must not survive, whatever it is answered.
    let stale = next_batch(&cluster.node(old).committed(), 6666);
    let node = cluster.node(old);
    let writing = tokio::spawn(async move { node.write(old_term, stale).await });
    cluster.set(&others(old), 2000).await;
    let (_, term) = cluster.leader_among(&others(old)).await;
    assert!(term > old_term);
    cluster.heal();
    let image = cluster.converged(&ALL).await;
    assert_eq!(retention(&image), Some(2000));
    let outcome = tokio::time::timeout(SOON, writing).await.expect("answered").expect("no panic");
    assert!(!matches!(outcome, Ok(Verdict::Applied { .. })), "{outcome:?}");
    cluster.until("it does not lead any more", old, |quorum| !matches!(*quorum.lead().borrow(), Lead::Me { .. })).await;
}

#[tokio::test]
async fn a_message_of_the_leader_counts_from_its_arrival() {
    let cluster = Cluster::start(1).await;
    let (quorum, arrived) = (cluster.node(1), tokio::time::Instant::now());
    assert_eq!(*quorum.heard_leader.lock(), None);
    quorum.hear_leader(arrived);
    quorum.hear_leader(quorum.started);
    assert_eq!(*quorum.heard_leader.lock(), Some(arrived));
}

#[tokio::test]
async fn a_member_that_was_cut_off_does_not_disturb_the_leader_when_it_returns() {
    let cluster = Cluster::start(3).await;
    cluster.set(&ALL, 1000).await;
    let (leader, term) = cluster.leader().await;
    let follower = others(leader)[0];
    cluster.isolate(follower);
    cluster
        .until("several election timeouts have passed", follower, |quorum| {
            // Without pre-vote, each election timeout would raise the term.
            quorum.started.elapsed() > Duration::from_millis(timers().election_max_ms * 12)
        })
        .await;
    cluster.set(&others(follower), 2000).await;
    cluster.heal();
    cluster.converged(&ALL).await;
    assert_eq!(cluster.leader().await, (leader, term), "leader and term are as before");
}

#[tokio::test]
async fn what_was_acknowledged_survives_a_power_failure_of_everybody() {
    let mut cluster = Cluster::start(3).await;
    for value in 1000..1010 {
        cluster.set(&ALL, value).await;
    }
    let (_, term) = cluster.leader().await;
    for id in ALL {
        cluster.fail_power(id).await;
    }
    for id in ALL {
        cluster.boot(id).await;
    }
    let (leader, new_term) = cluster.leader().await;
    assert_eq!(retention(&cluster.node(leader).committed()), Some(1009));
    assert!(new_term > term, "a restarted leader takes a new term");
    cluster.set(&ALL, 2000).await;
    assert_eq!(retention(&*cluster.converged(&ALL).await), Some(2000));
    assert!(cluster.halts.lock().iter().all(|(_, reason)| !reason.contains("damage")), "{:?}", cluster.halts.lock());
}

#[tokio::test]
async fn a_member_that_lags_behind_the_log_gets_a_snapshot() {
    let mut cluster = Cluster::start(3).await;
    for id in ALL {
        cluster.fail_power(id).await;
    }
    cluster.snapshot_every = 10;
    for id in ALL {
        cluster.boot(id).await;
    }
    cluster.set(&ALL, 1000).await;
    let (leader, _) = cluster.leader().await;
    let lagging = others(leader)[0];
    cluster.isolate(lagging);
    for value in 2000..2060 {
        cluster.set(&others(lagging), value).await;
    }
    let missing = cluster.node(lagging).status().last_index.unwrap_or(0);
    let (leader, _) = cluster.leader_among(&others(lagging)).await;
    cluster
        .until("it has purged the missing entries", leader, |quorum| {
            quorum.status().purged.is_some_and(|p| p > missing)
        })
        .await;
    cluster.heal();
    let image = cluster.converged(&ALL).await;
    assert_eq!(retention(&image), Some(2059));
    assert!(cluster.node(lagging).status().snapshot.is_some_and(|s| s > missing), "came without a snapshot");
    // It can also start from that snapshot.
    cluster.fail_power(lagging).await;
    cluster.boot(lagging).await;
    assert_eq!(cluster.converged(&ALL).await, image);
}

#[tokio::test]
async fn a_member_that_has_just_started_grants_no_votes() {
    let mut cluster = Cluster::start(3).await;
    cluster.set(&ALL, 1000).await;
    let (leader, _) = cluster.leader().await;
    let follower = others(leader)[0];
    cluster.fail_power(follower).await;
    cluster.boot(follower).await;
    for call in [Call::Vote, Call::PreVote, Call::TransferLeader] {
        let refused = cluster.node(follower).serve(call, Bytes::new()).await;
        assert_eq!(refused, Err(ServeError::JustStarted), "{call:?}");
    }
    cluster.until("it grants votes", follower, |quorum| !quorum.just_started()).await;
    let asked = cluster.node(follower).serve(Call::Vote, Bytes::new()).await;
    assert!(matches!(asked, Err(ServeError::Malformed(_))), "{asked:?}");
}

#[tokio::test]
async fn a_fact_of_an_unknown_kind_halts_every_member_with_its_name() {
    let cluster = Cluster::start(3).await;
    cluster.set(&ALL, 1000).await;
    let (leader, term) = cluster.leader().await;
    let quorum = cluster.node(leader);
    // An encoded `MetadataBatch`: its base, and one fact of kind 999, version 3, without content.
    let base = u8::try_from(quorum.committed().batch_no.0).expect("few batches");
    let unknown = Bytes::from(vec![base, 1, 0xe7, 0x07, 3, 0]);
    let outcome = quorum.write(term, unknown).await;
    assert!(!matches!(outcome, Ok(Verdict::Applied { .. })), "{outcome:?}");
    cluster.halted(2, "unknown kind 999 (version 3)").await;
}

#[tokio::test]
async fn a_failed_sync_halts_that_member_and_the_others_go_on() {
    let cluster = Cluster::start(3).await;
    cluster.set(&ALL, 1000).await;
    let (leader, _) = cluster.leader().await;
    cluster.disks[&leader].set_hook(Some(Box::new(|call| {
        (call.op == Op::Sync).then(|| Fault::Fail(std::io::Error::other("the disk is gone")))
    })));
    let quorum = cluster.node(leader);
    let lead = quorum.lead().borrow().clone();
    if let Lead::Me { term } = lead {
        let _any_outcome = quorum.write(term, next_batch(&quorum.committed(), 2000)).await;
    }
    cluster.halted(1, "the disk is gone").await;
    cluster.set(&others(leader), 3000).await;
}

#[tokio::test]
async fn voters_are_added_replaced_and_removed() {
    let mut cluster = Cluster::start(3).await;
    cluster.set(&ALL, 1000).await;
    cluster.boot(4).await;
    let (leader, _) = cluster.leader_among(&ALL).await;
    let replaced = others(leader)[0];
    let change = VoterChange { add: vec![spec(4)], remove: vec![spec(replaced).voter], ..VoterChange::default() };
    let planned = cluster.node(leader).change_voters(VoterChange { dry_run: true, ..change.clone() }, SOON).await;
    assert_eq!(planned.expect("a dry run").voters.len(), 3);
    assert_eq!(cluster.node(leader).status().learners.len(), 0, "a dry run changes nothing");
    let changed = cluster.node(leader).change_voters(change, SOON).await.expect("changed");
    assert_eq!(changed.voters.len(), 3);
    let members: Vec<u32> = [4].into_iter().chain(others(replaced)).collect();
    cluster
        .until("it is a voter", 4, |quorum| {
            let status = quorum.status();
            !status.joint && status.voters.iter().any(|v| v.voter == quorum.me())
        })
        .await;
    cluster.isolate(replaced);
    cluster.set(&members, 2000).await;
    cluster.isolate(others(replaced)[0]);
    cluster.set(&members.iter().copied().filter(|id| *id != others(replaced)[0]).collect::<Vec<_>>(), 3000).await;
}

#[tokio::test]
async fn a_known_voter_gets_a_new_address() {
    let cluster = Cluster::start(3).await;
    cluster.set(&ALL, 1000).await;
    let (leader, _) = cluster.leader().await;
    let mut moved = spec(others(leader)[0]);
    moved.node.port = 2;
    let change = VoterChange { add: vec![moved.clone()], ..VoterChange::default() };
    cluster.node(leader).change_voters(change, SOON).await.expect("changed");
    let status = cluster.node(leader).status();
    assert!(status.voters.iter().any(|v| v.voter == moved.voter && v.node.port == 2), "{:?}", status.voters);
    assert_eq!((status.voters.len(), status.learners.len(), status.joint), (3, 0, false));
    cluster.set(&ALL, 2000).await;
    cluster.converged(&ALL).await;
}

#[tokio::test]
async fn a_wiped_disk_is_another_voter() {
    let mut cluster = Cluster::start(3).await;
    cluster.set(&ALL, 1000).await;
    let (leader, _) = cluster.leader().await;
    let wiped = others(leader)[0];
    cluster.fail_power(wiped).await;
    cluster.disks.remove(&wiped);
    let new = VoterId { id: wiped, directory: uuid::Uuid::from_u128(0xabc) };
    cluster.boot_as(wiped, new).await;
    let old_log = cluster.node(leader).raft.metrics().borrow_watched().last_applied;
    let assert_gets_no_vote = async |candidate, last_log_id| {
        cluster.until("it would grant votes", leader, |quorum| !quorum.just_started()).await;
        // After a transfer no lease counts, so only the log decides.
        let term = cluster.node(leader).status().term + 1;
        let request = SentVoteRequest { vote: Vote::new(term, candidate), last_log_id, handed_over: true };
        let answer = cluster.node(leader).serve(Call::Vote, encode(&request)).await.expect("it is well formed");
        let answer: VoteResponse<TypeConfig> = postcard::from_bytes(&answer).expect("an answer");
        assert!(!answer.vote_granted && answer.vote.leader_id.term < term, "{answer:?}");
    };
    assert_gets_no_vote(new, None).await;
    let mut joining = spec(wiped);
    joining.voter = new;
    let change = VoterChange { add: vec![joining], remove: vec![spec(wiped).voter], ..VoterChange::default() };
    cluster.node(leader).change_voters(change, SOON).await.expect("replaced");
    assert_eq!(retention(&*cluster.converged(&ALL).await), Some(1000));
    assert_gets_no_vote(spec(wiped).voter, old_log).await;
}

#[tokio::test]
async fn a_voter_that_is_not_there_is_not_added_and_the_quorum_goes_on() {
    let cluster = Cluster::start(3).await;
    cluster.set(&ALL, 1000).await;
    let (leader, _) = cluster.leader().await;
    let change = VoterChange { add: vec![spec(9)], ..VoterChange::default() };
    let refused = cluster.node(leader).change_voters(change, Duration::from_millis(500)).await;
    assert!(matches!(refused, Err(ChangeError::NotCaughtUp { voter, .. }) if voter == spec(9).voter), "{refused:?}");
    let status = cluster.node(leader).status();
    assert_eq!((status.voters.len(), status.learners.len(), status.joint), (3, 0, false));
    cluster.set(&ALL, 2000).await;
}

#[tokio::test]
async fn voters_with_a_majority_in_one_data_centre_are_refused_unless_forced() {
    let mut cluster = Cluster::start(1).await;
    cluster.set(&[1], 1000).await;
    cluster.boot(2).await;
    cluster.boot(3).await;
    let mut crowded: Vec<_> = [2, 3].into_iter().map(spec).collect();
    crowded.iter_mut().for_each(|s| s.node.locality = "eu/dc9/r1".to_owned());
    let change = VoterChange { add: crowded, ..VoterChange::default() };
    let refused = cluster.node(1).change_voters(change.clone(), SOON).await;
    assert!(matches!(&refused, Err(ChangeError::Layout(l)) if l.dc == "eu/dc9" && l.held == 2), "{refused:?}");
    assert_eq!(cluster.node(1).status().voters.len(), 1);
    let forced = cluster.node(1).change_voters(VoterChange { force: true, ..change }, SOON).await.expect("forced");
    let lost = forced.verdicts.iter().find(|v| v.dc == "eu/dc9").expect("a verdict");
    assert!(!lost.continues && !lost.provably_lossless);
    cluster.set(&ALL, 2000).await;
}

#[tokio::test]
async fn a_change_that_reduces_the_survivable_losses_is_refused_unless_forced() {
    let cluster = Cluster::start(3).await;
    cluster.set(&ALL, 1000).await;
    let (leader, _) = cluster.leader().await;
    let remove = others(leader).into_iter().map(|id| spec(id).voter).collect();
    let change = VoterChange { remove, ..VoterChange::default() };
    let refused = cluster.node(leader).change_voters(change.clone(), SOON).await;
    let Err(ChangeError::Tolerance(lost)) = refused else { panic!("three voters shrank to one: {refused:?}") };
    assert_eq!((lost.what, lost.old, lost.new), ("voters", 1, 0));
    assert_eq!(cluster.node(leader).status().voters.len(), 3);
    cluster.node(leader).change_voters(VoterChange { force: true, ..change }, SOON).await.expect("forced");
    assert_eq!(cluster.node(leader).status().voters.len(), 1);
    cluster.set(&[leader], 2000).await;
}

#[tokio::test]
async fn a_stopping_leader_hands_over() {
    let mut cluster = Cluster::start(3).await;
    cluster.set(&ALL, 1000).await;
    let (leader, term) = cluster.leader().await;
    let quorum = cluster.node(leader);
    // Without elections only the hand-over can make another leader.
    for other in others(leader) {
        cluster.node(other).raft.runtime_config().elect(false);
    }
    quorum.stop().await;
    cluster.disks[&leader].kill_process();
    let (_, new_term) = cluster.leader_among(&others(leader)).await;
    assert!(new_term > term);
    cluster.set(&others(leader), 2000).await;
    cluster.boot(leader).await;
    cluster.converged(&ALL).await;
}

#[tokio::test]
async fn changes_of_voters_are_answered_while_a_stopping_leader_hands_over() {
    let cluster = Cluster::start(3).await;
    cluster.set(&ALL, 1000).await;
    let (leader, _) = cluster.leader().await;
    let quorum = cluster.node(leader);
    cluster.lose_hand_overs();
    let stopping = tokio::spawn(async move { quorum.stop().await });
    eventually("a hand-over", async || (cluster.hand_overs() > 0).then_some(())).await;
    let plan = VoterChange { dry_run: true, ..VoterChange::default() };
    let planned = cluster.node(leader).change_voters(plan, SOON).await;
    assert!(matches!(planned, Ok(_) | Err(ChangeError::NotLeader)), "{planned:?}");
    stopping.abort();
}

#[tokio::test]
async fn freshness_is_of_one_term_and_ends_before_a_hand_over_begins() {
    let cluster = Cluster::start(3).await;
    cluster.set(&ALL, 1000).await;
    let (leader, term) = cluster.leader().await;
    let quorum = cluster.node(leader);
    cluster.until("it is fresh", leader, |quorum| quorum.is_fresh(term)).await;
    assert!(!quorum.is_fresh(term - 1) && !quorum.is_fresh(term + 1), "acknowledgements count for one term only");
    cluster.lose_hand_overs();
    let stopping = tokio::spawn(async move { quorum.hand_over().await });
    eventually("a hand-over", async || (cluster.hand_overs() > 0).then_some(())).await;
    assert!(!cluster.node(leader).is_fresh(term), "the voters may have forgotten its lease");
    stopping.abort();
}

#[tokio::test]
async fn a_leader_whose_disk_is_nearly_full_hands_over_and_refuses_writes() {
    let cluster = Cluster::start(3).await;
    cluster.set(&ALL, 1000).await;
    let (leader, term) = cluster.leader().await;
    cluster.disks[&leader].set_free_space(1 << 20);
    cluster.until("its disk is full", leader, |quorum| quorum.is_disk_full()).await;
    let quorum = cluster.node(leader);
    let refused = quorum.write(term, next_batch(&quorum.committed(), 2000)).await;
    assert_eq!(refused, Err(WriteError::DiskFull));
    let (successor, _) = cluster.leader_among(&others(leader)).await;
    cluster.set(&others(leader), 3000).await;
    // The former leader still follows.
    assert_eq!(retention(&*cluster.converged(&ALL).await), Some(3000));
    // If all disks are full, the leader refuses writes. With space again the cluster continues.
    for id in ALL {
        cluster.disks[&id].set_free_space(1 << 20);
    }
    cluster.until("its disk is full", successor, |quorum| quorum.is_disk_full()).await;
    let quorum = cluster.node(successor);
    let refused = quorum.write(term + 1, next_batch(&quorum.committed(), 4000)).await;
    assert_eq!(refused, Err(WriteError::DiskFull));
    for id in ALL {
        cluster.disks[&id].set_free_space(u64::MAX);
        cluster.until("its disk has space", id, |quorum| !quorum.is_disk_full()).await;
    }
    cluster.set(&ALL, 5000).await;
}

#[tokio::test]
async fn of_two_full_disks_neither_gets_leadership_while_a_third_has_room() {
    let cluster = Cluster::start(3).await;
    cluster.set(&ALL, 1000).await;
    cluster.converged(&ALL).await;
    let (leader, _) = cluster.leader().await;
    if leader == 1 {
        cluster.node(1).hand_over().await;
    }
    let (leader, _) = cluster.leader_among(&[2, 3]).await;
    // First the one that does not lead. Otherwise it could become leader before it notices that its disk is full.
    for id in [5 - leader, leader] {
        cluster.disks[&id].set_free_space(1 << 20);
        cluster.until("its disk is full", id, |quorum| quorum.is_disk_full()).await;
    }
    cluster.leader_among(&[1]).await;
    cluster.set(&[1], 2000).await;
    assert_eq!(retention(&*cluster.converged(&ALL).await), Some(2000));
    // If no disk has space, the leader continues so that heartbeats are answered, but refuses writes.
    let (_, term) = cluster.leader_among(&[1]).await;
    let sent = cluster.hand_overs();
    cluster.disks[&1].set_free_space(1 << 20);
    cluster.until("its disk is full", 1, |quorum| quorum.is_disk_full()).await;
    let refusals = cluster.asked_to_lead();
    eventually("asks again", async || (cluster.asked_to_lead() > refusals + 4).then_some(())).await;
    assert_eq!((cluster.hand_overs(), cluster.leader().await), (sent, (1, term)));
}

#[tokio::test]
async fn a_change_of_voters_goes_on_when_its_caller_is_gone() {
    let mut cluster = Cluster::start(3).await;
    cluster.set(&ALL, 1000).await;
    cluster.boot(4).await;
    let (leader, _) = cluster.leader_among(&ALL).await;
    let change =
        VoterChange { add: vec![spec(4)], remove: vec![spec(others(leader)[0]).voter], ..VoterChange::default() };
    let quorum = cluster.node(leader);
    {
        let mut asking = std::pin::pin!(quorum.change_voters(change, SOON));
        assert!(futures_util::poll!(&mut asking).is_pending());
    }
    cluster
        .until("the change is complete", leader, |quorum| {
            let status = quorum.status();
            !status.joint && status.voters.len() == 3 && status.voters.iter().any(|v| v.voter == spec(4).voter)
        })
        .await;
}

#[tokio::test]
async fn a_leader_completes_a_change_of_voters_that_was_left_half_done() {
    let cluster = Cluster::start(3).await;
    cluster.set(&ALL, 1000).await;
    let (leader, _) = cluster.leader().await;
    let quorum = cluster.node(leader);
    let observed = quorum.raft.metrics().borrow_watched().membership_config.clone();
    let nodes: BTreeMap<_, _> = observed.membership().nodes().map(|(id, node)| (*id, node.clone())).collect();
    let all: BTreeSet<_> = nodes.keys().copied().collect();
    let two: BTreeSet<_> = [leader, others(leader)[0]].into_iter().map(|id| spec(id).voter).collect();
    let joint = openraft::Membership::new(vec![all, two], nodes).expect("its nodes are known");
    let on = openraft::raft::Precondition::LastMembershipLogId { last_membership_log_id: *observed.log_id() };
    quorum.raft.append_membership(joint, openraft::EntryPayload::Blank, [on]).await.expect("joint");
    cluster
        .until("the change is complete", leader, |quorum| {
            let status = quorum.status();
            !status.joint && status.voters.len() == 2
        })
        .await;
}

#[tokio::test]
async fn a_step_of_a_change_is_refused_if_the_membership_has_changed() {
    let cluster = Cluster::start(3).await;
    cluster.set(&ALL, 1000).await;
    let (leader, _) = cluster.leader().await;
    let quorum = cluster.node(leader);
    let mut stale = quorum.basis().expect("leads");
    let mut moved = spec(others(leader)[0]);
    moved.node.port = 2;
    quorum.change_voters(VoterChange { add: vec![moved], ..VoterChange::default() }, SOON).await.expect("changed");
    let set = || openraft::ChangeMembers::SetNodes(BTreeMap::from([(spec(leader).voter, spec(leader).node)]));
    let deadline = tokio::time::Instant::now() + SOON;
    assert_eq!(quorum.change(set(), true, &mut stale, deadline).await, Err(ChangeError::Moved));
    let mut present = quorum.basis().expect("leads");
    assert_eq!(quorum.change(set(), true, &mut present, deadline).await, Ok(()));
}

#[tokio::test]
async fn a_snapshot_is_taken_after_so_many_bytes_however_few_the_entries() {
    let cluster = Cluster::start(1).await;
    cluster.set(&[1], 1000).await;
    let quorum = cluster.node(1);
    assert_eq!(quorum.status().snapshot, None);
    let applied = quorum.applied_bytes.load(Ordering::SeqCst);
    assert!(applied > 0, "batches are counted as they are applied");
    quorum.applied_bytes.fetch_add(SNAPSHOT_LOG_BYTES, Ordering::SeqCst);
    cluster.until("there is a snapshot", 1, |quorum| quorum.status().snapshot.is_some()).await;
    assert!(quorum.applied_bytes.load(Ordering::SeqCst) < SNAPSHOT_LOG_BYTES, "the count restarts");
}

#[tokio::test]
async fn a_controller_writes_in_the_space_that_a_broker_on_its_disk_leaves() {
    let cluster = Cluster::start(1).await;
    cluster.leader().await;
    cluster.disks[&1].set_free_space(15 << 20);
    cluster.until("its disk is full", 1, |quorum| quorum.is_disk_full()).await;
    cluster.set(&[1], 1000).await;
    assert_eq!(retention(&*cluster.converged(&[1]).await), Some(1000));
}
