//! Forms a new cluster. The first voters are those that the cluster was formatted with. Each asks the others for their
//! stages until the rules in `stage` allow it to vote. Then one of them initialises Raft.

use super::describe;
use super::halt::Halt;
use super::member::Quorum;
use super::stage::{Stage, Step, next};
use super::transport::Call;
use super::types::{VoterId, VoterNode, VoterSpec};
use crate::limits::{FORMING_LOG_INTERVAL, FORMING_WARNING_DELAY, MEMBER_ANSWER_DEADLINE};
use bytes::Bytes;
use futures_util::future::join_all;
use protocol::rpc::pb::raft::v1::MemberDescription;
use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Duration;
use tokio::time::Instant;

impl Quorum {
    /// Resolves if this controller finds that the cluster is already running although its own disk is blank, which
    /// means that the disk was wiped. The controller then has to start again with a new directory id; it never votes
    /// under the current one.
    pub async fn wiped(&self) {
        self.state.wiped.cancelled().await;
    }

    /// The stages of the other first voters, or why one is not known.
    async fn stages(&self, others: &[VoterSpec]) -> Vec<Result<Stage, String>> {
        let asked = others.iter().map(|other| async move {
            let VoterSpec { voter, node } = self.peers.anyone(other);
            let answer = self.peers.ask(voter, &node, Call::Describe, Bytes::new(), MEMBER_ANSWER_DEADLINE);
            let description: MemberDescription = answer.await?;
            let stage = describe::stage(&description);
            match uuid::Uuid::from_slice(&description.directory) {
                Ok(directory) if stage != Stage::Voting && directory != other.voter.directory => {
                    Err(format!("its directory is {directory}, the voters name {}", other.voter.directory))
                }
                _ => Ok(stage),
            }
        });
        join_all(asked).await
    }
}

/// Logs which first voters a new cluster is still waiting for. It logs after an initial delay, whenever the set of
/// missing voters changes, and periodically.
struct ProgressLog {
    begun: Instant,
    /// Ids of the missing voters in the last message, and its time.
    last: Option<(Vec<u32>, Instant)>,
}

impl ProgressLog {
    fn update(&mut self, others: &[VoterSpec], answers: &[Result<Stage, String>]) {
        let missing: Vec<_> =
            others.iter().zip(answers).filter_map(|(o, a)| a.as_ref().err().map(|e| (o, e))).collect();
        let ids: Vec<u32> = missing.iter().map(|(other, _)| other.voter.id).collect();
        let logged = self.last.as_ref().is_some_and(|(last, at)| *last == ids && at.elapsed() < FORMING_LOG_INTERVAL);
        if ids.is_empty() || logged || self.begun.elapsed() < FORMING_WARNING_DELAY {
            return;
        }
        let names: Vec<String> = missing
            .iter()
            .map(|(o, why)| format!("controller {} at {}:{} ({why})", o.voter.id, o.node.host, o.node.port))
            .collect();
        tracing::warn!(missing = names.join(", "), "a new cluster begins once all of its controllers run");
        self.last = Some((ids, Instant::now()));
    }
}

/// Polls the other first voters until this one may vote. Returns false if it will never be allowed to.
async fn form(quorum: &Weak<Quorum>, others: &[VoterSpec], halt: &Halt) -> bool {
    let mut progress = ProgressLog { begun: Instant::now(), last: None };
    let mut confirms = false;
    loop {
        let Some(quorum) = quorum.upgrade() else { return false };
        let stage = quorum.state.stage();
        if stage == Stage::Voting {
            return true;
        }
        let answers = quorum.stages(others).await;
        let stages: Vec<_> = answers.iter().map(|answer| answer.as_ref().ok().copied()).collect();
        let step = next(stage, confirms, &stages);
        confirms = step == Step::Confirm;
        match step {
            Step::Confirm => {}
            Step::Reach(stage) => {
                if !quorum.state.reach(stage, halt).await {
                    return false;
                }
            }
            Step::JoinAsNewVoter => {
                tracing::warn!("the cluster runs, but this disk is empty: this controller joins it as a new voter");
                quorum.state.wiped.cancel();
                return false;
            }
            Step::Wait => {
                progress.update(others, &answers);
                let pause = Duration::from_millis(quorum.timers.raft_heartbeat_ms);
                drop(quorum);
                tokio::time::sleep(pause).await;
            }
        }
    }
}

/// Forms a new cluster with the other first voters and initialises Raft. The voters take turns in the order of their ids, and each does
/// nothing if an earlier one has succeeded.
pub(super) async fn begin(quorum: Weak<Quorum>, first: Vec<VoterSpec>, halt: Halt) {
    let Some((me, timers, started)) = quorum.upgrade().map(|q| (q.me, q.timers, q.started)) else { return };
    let others: Vec<_> = first.iter().filter(|spec| spec.voter != me).cloned().collect();
    if others.len() == first.len() || !form(&quorum, &others, &halt).await {
        return;
    }
    let members: BTreeMap<VoterId, VoterNode> = first.into_iter().map(|spec| (spec.voter, spec.node)).collect();
    let rank = members.keys().position(|voter| *voter == me).unwrap_or_default();
    let turn = timers.election_max_ms.saturating_mul(4).saturating_mul(rank as u64);
    // No voter votes within one election timeout of its start. Voters that are still forming also need time to see that
    // this one has reached the voting stage.
    let ready = (started + Duration::from_millis(timers.election_max_ms))
        .max(Instant::now() + Duration::from_millis(2 * timers.raft_heartbeat_ms));
    tokio::time::sleep_until(ready + Duration::from_millis(turn)).await;
    let Some(raft) = quorum.upgrade().map(|quorum| quorum.raft.clone()) else { return };
    if !matches!(raft.is_initialized().await, Ok(false)) {
        return;
    }
    match raft.initialize(members).await {
        Ok(()) => tracing::info!("the cluster begins with the formatted voters"),
        Err(error) => tracing::info!(%error, "this controller did not have to initialise the quorum"),
    }
}
