//! Lets a controller with a new disk vote again. The controller asks the leader, which replaces the old voter entry
//! with the new one, unless the node with the old disk still answers. This is an ordinary change of voters: the new
//! disk catches up before it votes, and a majority of intact voters has to agree. A controller whose id is not among
//! the voters is refused, because an operator has removed it and has to add it again. The exception are those that
//! voted before a failover, which are let in until there are as many voters as before.

use super::describe;
use super::halt::Halt;
use super::member::{Quorum, VoterStatus};
use super::membership::{ChangeError, VoterChange};
use super::serve::ServeError;
use super::stage::Stage;
use super::transport::Call;
use super::types::{Lead, VoterId, VoterNode, VoterSpec};
use crate::limits::{JOIN_ANSWER_DEADLINE, JOIN_INTERVAL, MEMBER_ANSWER_DEADLINE, MEMBERSHIP_DEADLINE};
use bytes::Bytes;
use openraft::async_runtime::watch::WatchReceiver;
use prost::Message;
use protocol::rpc::pb::common::v1::Endpoint;
use protocol::rpc::pb::raft::v1::{JoinAnswer, JoinOutcome, JoinRequest};
use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

fn answer(outcome: JoinOutcome, reason: impl Into<String>) -> JoinAnswer {
    JoinAnswer { outcome: outcome.into(), reason: reason.into(), ..JoinAnswer::default() }
}

impl Quorum {
    /// Answers a controller that asks to vote with its new disk.
    pub async fn serve_join(self: &Arc<Self>, from: VoterId, payload: &[u8]) -> Result<Bytes, ServeError> {
        let malformed = |what: String| ServeError::Malformed(what);
        let request = JoinRequest::decode(payload).map_err(|e| malformed(e.to_string()))?;
        let endpoint = request.endpoint.ok_or_else(|| malformed("a join without an endpoint".to_owned()))?;
        let port = u16::try_from(endpoint.port).map_err(|_| malformed(format!("port {}", endpoint.port)))?;
        let node = VoterNode { host: endpoint.host, port, locality: request.locality };
        let answer = self.let_in(VoterSpec { voter: from, node }).await;
        Ok(answer.encode_to_vec().into())
    }

    pub(super) async fn let_in(self: &Arc<Self>, newcomer: VoterSpec) -> JoinAnswer {
        match self.lead().borrow().clone() {
            Lead::Me { term } if self.is_fresh(term) => {}
            Lead::Me { .. } => return answer(JoinOutcome::Later, "no majority of the voters answers their leader"),
            Lead::Nobody => return answer(JoinOutcome::NotLeader, "no leader is known"),
            Lead::Other { voter, node, .. } => {
                let leader_endpoint = Some(Endpoint { host: node.host, port: node.port.into() });
                let answer = answer(JoinOutcome::NotLeader, format!("controller {} leads", voter.id));
                return JoinAnswer { leader: voter.id, leader_endpoint, ..answer };
            }
        }
        let id = newcomer.voter.id;
        // A controller that is told that it votes never asks again, so the answer must not rest on an uncommitted entry.
        let (before, voters) = (self.applied_membership(), self.status().voters);
        if before.is_none() || before != self.applied_membership() {
            return answer(JoinOutcome::Later, "a change of voters is under way");
        }
        let is_awaited = self.is_awaited(id, voters.len());
        let old = match voters.into_iter().find(|known| known.voter.id == id) {
            Some(known) if known.voter == newcomer.voter => return answer(JoinOutcome::Votes, ""),
            Some(known) => known,
            None if is_awaited => {
                tracing::info!(voter = %newcomer.voter, "a controller rejoins after the failover");
                // They come one at a time, so one data centre has a majority until the last is back.
                return self.admit(VoterChange { add: vec![newcomer], force: true, ..VoterChange::default() }).await;
            }
            None => {
                let reason =
                    format!("controller {id} is not a voter of this cluster: add it with `seawall quorum add`");
                return answer(JoinOutcome::Refused, reason);
            }
        };
        if self.still_answers(&old).await {
            let reason = format!(
                "controller {id} runs at {}:{} with directory {}: two nodes have the same id; stop one, or give it an id of its own",
                old.node.host, old.node.port, old.voter.directory
            );
            return answer(JoinOutcome::Refused, reason);
        }
        // With the same locality the voters survive the same losses as before, even if an operator had to force their layout.
        let force = old.node.locality == newcomer.node.locality;
        tracing::info!(old = %old.voter, new = %newcomer.voter, "a controller's disk was replaced: adding the new one");
        self.admit(VoterChange { add: vec![newcomer], remove: vec![old.voter], force, dry_run: false }).await
    }

    /// The index of the newest entry that changes the voters, if it is applied.
    fn applied_membership(&self) -> Option<u64> {
        let receiver = self.raft.metrics();
        let metrics = receiver.borrow_watched();
        let newest = *metrics.membership_config.log_id();
        (newest <= metrics.last_applied).then(|| newest.map_or(0, |id| id.index))
    }

    /// Names the controllers that voted before a failover.
    pub(crate) fn await_voters(&self, ids: BTreeSet<u32>) {
        *self.awaited.lock() = ids;
    }

    fn is_awaited(&self, id: u32, voters: usize) -> bool {
        let awaited = self.awaited.lock();
        awaited.contains(&id) && voters < awaited.len()
    }

    async fn admit(self: &Arc<Self>, change: VoterChange) -> JoinAnswer {
        // After this deadline the change continues by itself.
        let changing = self.change_voters(change, MEMBERSHIP_DEADLINE);
        match tokio::time::timeout(JOIN_ANSWER_DEADLINE, changing).await {
            Ok(Ok(_)) => answer(JoinOutcome::Votes, ""),
            Err(_) | Ok(Err(ChangeError::InProgress)) => answer(JoinOutcome::Later, "a change of voters is under way"),
            Ok(Err(error @ (ChangeError::Invalid { .. } | ChangeError::Layout(_) | ChangeError::Tolerance(_)))) => {
                answer(JoinOutcome::Refused, error.to_string())
            }
            Ok(Err(error)) => answer(JoinOutcome::Later, error.to_string()),
        }
    }

    /// Whether a voter is still running with the disk that the membership names. A voter in the blank stage has lost
    /// that disk's contents, and is about to ask to join.
    async fn still_answers(&self, voter: &VoterStatus) -> bool {
        let answer = self.peers.ask(voter.voter, &voter.node, Call::Describe, Bytes::new(), MEMBER_ANSWER_DEADLINE);
        answer.await.is_ok_and(|description| describe::stage(&description) == Stage::Voting)
    }
}

/// Asks each known controller, and any leader that they name, until one of them answers as the leader.
async fn ask(quorum: &Quorum, node: &VoterNode, known: &[VoterSpec]) -> JoinAnswer {
    let endpoint = Some(Endpoint { host: node.host.clone(), port: node.port.into() });
    let request = Bytes::from(JoinRequest { endpoint, locality: node.locality.clone() }.encode_to_vec());
    let mut why = Vec::new();
    let mut whom: Vec<VoterSpec> = known.to_vec();
    let mut next = 0;
    while let Some(VoterSpec { voter, node }) = whom.get(next).map(|known| quorum.peers.anyone(known)) {
        next += 1;
        let deadline = MEMBER_ANSWER_DEADLINE + JOIN_ANSWER_DEADLINE;
        let answer: JoinAnswer = match quorum.peers.ask(voter, &node, Call::Join, request.clone(), deadline).await {
            Ok(answer) => answer,
            Err(error) => {
                why.push(format!("controller {}: {error}", voter.id));
                continue;
            }
        };
        if !matches!(answer.outcome(), JoinOutcome::NotLeader | JoinOutcome::Unspecified) {
            return answer;
        }
        why.push(format!("controller {}: {}", voter.id, answer.reason));
        let leader = answer.leader_endpoint.and_then(|at| Some((at.host, u16::try_from(at.port).ok()?)));
        if let Some((host, port)) = leader
            && whom.iter().all(|known| (&known.node.host, known.node.port) != (&host, port))
        {
            let voter = VoterId { id: answer.leader, directory: uuid::Uuid::nil() };
            whom.push(VoterSpec { voter, node: VoterNode { host, port, locality: String::new() } });
        }
    }
    answer(JoinOutcome::Later, why.join("; "))
}

/// If the first voters list this controller id with another directory, keeps asking the leader to replace that entry,
/// until the leader does so or refuses.
pub(super) async fn rejoin(quorum: Weak<Quorum>, first: Vec<VoterSpec>, halt: Halt) {
    let Some((me, stage)) = quorum.upgrade().map(|quorum| (quorum.me, quorum.state.stage())) else { return };
    let (mine, others): (Vec<_>, Vec<_>) = first.into_iter().partition(|spec| spec.voter.id == me.id);
    let Some(old) = mine.first().filter(|old| old.voter != me) else { return };
    // This disk has already been admitted once. If it is not a voter now, an operator has removed it.
    if stage == Stage::Voting {
        return;
    }
    let mut logged = String::new();
    loop {
        let Some(quorum) = quorum.upgrade() else { return };
        let node = quorum.peers.anyone(old).node;
        let answer = ask(&quorum, &node, &others).await;
        match answer.outcome() {
            JoinOutcome::Votes => {
                if quorum.state.reach(Stage::Voting, &halt).await {
                    tracing::info!(%me, old = %old.voter, "this controller votes again, with its new disk");
                }
                return;
            }
            JoinOutcome::Refused => {
                tracing::error!(%me, reason = answer.reason, "this controller may not vote with its new disk");
                return;
            }
            _ if answer.reason != logged => {
                tracing::warn!(%me, reason = answer.reason, "this controller has a new disk and asks to vote with it");
                logged = answer.reason;
            }
            _ => {}
        }
        drop(quorum);
        tokio::time::sleep(JOIN_INTERVAL).await;
    }
}
