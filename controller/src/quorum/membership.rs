//! Changes the set of voters. New voters first join as learners and catch up. Then a joint consensus change replaces
//! the old set: it takes two entries, and between them both sets vote. A change that stops after the first entry is
//! completed right after the failure, before the next change, or by the next leader. A change runs as its own task, so
//! it continues if its caller goes away. Each step is refused if the membership or the term has changed since the
//! previous step.

use super::guard::{DcVerdict, LayoutRefused, ToleranceLost, check_change, check_layout, verdicts};
use super::member::Quorum;
use super::types::alias::{CommittedLeaderId, LogId};
use super::types::{Lead, VoterId, VoterNode, VoterSpec};
use crate::limits::{MEMBERSHIP_CHECK, MEMBERSHIP_REPAIR_DEADLINE, VOTERS_MAX};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::raft::Precondition;
use openraft::{ChangeMembers, EntryPayload, Membership};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, MissedTickBehavior};

/// Entries by which a learner may be behind when it becomes a voter: less than is written between two heartbeats.
const CAUGHT_UP_ENTRIES: u64 = 64;

const CATCH_UP_CHECK: Duration = Duration::from_millis(20);

/// A change of the voters.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VoterChange {
    pub add: Vec<VoterSpec>,
    pub remove: Vec<VoterId>,
    /// Skip the checks of `guard`.
    pub force: bool,
    /// Change nothing, and return what the result would be.
    pub dry_run: bool,
}

/// The result of a change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VoterChanged {
    pub voters: Vec<VoterSpec>,
    pub verdicts: Vec<DcVerdict>,
}

/// Why a change failed. Only after `Unknown` may the voters have changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// This node does not lead.
    #[error("this controller does not lead")]
    NotLeader,
    /// Another change runs.
    #[error("another membership change is under way")]
    InProgress,
    /// The membership or the term has changed since the change was checked.
    #[error("the membership has changed meanwhile: try again")]
    Moved,
    /// The request names something impossible.
    #[error("{field} is {value}, allowed: {limit}")]
    Invalid { field: &'static str, value: String, limit: String },
    /// One data centre would hold a majority of the voters.
    #[error(transparent)]
    Layout(#[from] LayoutRefused),
    /// The cluster would survive fewer losses than before.
    #[error(transparent)]
    Tolerance(#[from] ToleranceLost),
    /// A new voter did not catch up, and was removed again.
    #[error("controller {voter} did not catch up within {waited:?}: is it formatted, running and reachable?")]
    NotCaughtUp { voter: VoterId, waited: Duration },
    /// The change may or may not have committed.
    #[error("the outcome is unknown: {0}")]
    Unknown(String),
}

type Members = BTreeMap<VoterId, VoterNode>;

/// A membership entry to write.
enum Step {
    Edit { members: ChangeMembers<VoterId, VoterNode>, retain: bool },
    Joint(Membership<VoterId, VoterNode>),
}

/// The state that a step of a change relies on.
#[derive(Debug, Clone, Copy)]
pub(super) struct ExpectedMembership {
    /// Term of this node's leadership.
    pub(super) term: u64,
    /// Log id of the membership entry that was validated, or that the previous step wrote.
    pub(super) membership: Option<LogId>,
}

impl Quorum {
    /// Changes the voters within `limit`. The change continues if the caller stops waiting.
    pub async fn change_voters(
        self: &Arc<Self>,
        change: VoterChange,
        limit: Duration,
    ) -> Result<VoterChanged, ChangeError> {
        let one_at_a_time = Arc::clone(&self.changing).try_lock_owned().map_err(|_| ChangeError::InProgress)?;
        let (answer, outcome) = oneshot::channel();
        let quorum = Arc::clone(self);
        // Reap the tasks that have ended.
        while self.tasks.lock().try_join_next().is_some() {}
        self.tasks.lock().spawn(async move {
            let outcome = quorum.change_within(change, limit).await;
            drop(one_at_a_time);
            if let Err(outcome) = answer.send(outcome) {
                tracing::info!(?outcome, "nobody waits for the outcome of a change of voters any more");
            }
        });
        outcome.await.map_err(|_| ChangeError::Unknown("this controller is stopping".to_owned()))?
    }

    async fn change_within(&self, change: VoterChange, limit: Duration) -> Result<VoterChanged, ChangeError> {
        let deadline = Instant::now() + limit;
        if self.status().joint && !change.dry_run {
            self.finish_joint(deadline).await?;
        }
        let mut basis = self.basis()?;
        let voters: Members = self.status().voters.into_iter().map(|v| (v.voter, v.node)).collect();
        let target = target_set(&voters, &change)?;
        if !change.force {
            check_layout(localities(&target))?;
            check_change(localities(&voters), localities(&target))?;
        }
        let result = VoterChanged {
            voters: target.iter().map(|(v, n)| VoterSpec { voter: *v, node: n.clone() }).collect(),
            verdicts: verdicts(localities(&target)),
        };
        if change.dry_run || target == voters {
            return Ok(result);
        }
        self.add_learners(&voters, &target, &mut basis, deadline).await?;
        if !target.keys().eq(voters.keys()) {
            self.switch(target.keys().copied().collect(), &mut basis, deadline).await?;
        }
        Ok(result)
    }

    /// The current term and membership. They are read before the voters are validated, so that a change in between
    /// makes the first step fail. A leader that was removed from the voters still leads for a moment, but must not
    /// change them any more.
    pub(super) fn basis(&self) -> Result<ExpectedMembership, ChangeError> {
        let Lead::Me { term } = *self.lead.borrow() else { return Err(ChangeError::NotLeader) };
        let metrics = self.raft.metrics();
        let seen = metrics.borrow_watched();
        if seen.membership_config.membership().voter_ids().all(|voter| voter != self.me) {
            return Err(ChangeError::NotLeader);
        }
        Ok(ExpectedMembership { term, membership: *seen.membership_config.log_id() })
    }

    /// Adds new voters as learners and waits until they have the log. Updates the addresses of known ones.
    async fn add_learners(
        &self,
        voters: &Members,
        target: &Members,
        basis: &mut ExpectedMembership,
        deadline: Instant,
    ) -> Result<(), ChangeError> {
        for (voter, node) in target.iter().filter(|(voter, node)| voters.get(voter) != Some(*node)) {
            // `AddNodes` would keep the address of a known member.
            let set = ChangeMembers::SetNodes(BTreeMap::from([(*voter, node.clone())]));
            self.change(set, true, basis, deadline).await?;
            if !voters.contains_key(voter)
                && let Err(error) = self.caught_up(*voter, deadline).await
            {
                let remove = ChangeMembers::RemoveNodes(BTreeSet::from([*voter]));
                let limit = Instant::now() + MEMBERSHIP_REPAIR_DEADLINE;
                if let Err(error) = self.change(remove, false, basis, limit).await {
                    tracing::warn!(%voter, %error, "a learner stays in the membership, where it does no harm");
                }
                return Err(error);
            }
        }
        Ok(())
    }

    async fn caught_up(&self, voter: VoterId, deadline: Instant) -> Result<(), ChangeError> {
        let begun = Instant::now();
        loop {
            let status = self.status();
            let matched = status.learners.iter().find(|l| l.voter == voter).and_then(|l| l.matched);
            let last = status.last_index.unwrap_or(0);
            if matched.is_some_and(|at| at + CAUGHT_UP_ENTRIES >= last) {
                return Ok(());
            }
            if !matches!(status.lead, Lead::Me { .. }) {
                return Err(ChangeError::NotLeader);
            }
            if Instant::now() + CATCH_UP_CHECK > deadline {
                return Err(ChangeError::NotCaughtUp { voter, waited: begun.elapsed() });
            }
            tokio::time::sleep(CATCH_UP_CHECK).await;
        }
    }

    /// Replaces the voters in one joint change. The change takes two entries, and once the first is written, any leader
    /// can complete it. So an error does not mean that the change failed: it has succeeded if the target membership is
    /// committed, and has certainly failed only if the membership is still the original one.
    pub(super) async fn switch(
        &self,
        target: BTreeSet<VoterId>,
        basis: &mut ExpectedMembership,
        deadline: Instant,
    ) -> Result<(), ChangeError> {
        let from = basis.membership;
        let Err(error) = self.change_jointly(&target, basis, deadline).await else { return Ok(()) };
        // The entry that completed the joint change, if this call wrote it. It is committed, even if the metrics do not
        // show that yet.
        let mut finished = None;
        if self.status().joint {
            match self.finish_joint(Instant::now() + MEMBERSHIP_REPAIR_DEADLINE).await {
                Ok(at) => finished = at,
                Err(error) => tracing::warn!(%error, "the membership stays joint until the next leader ends that"),
            }
        }
        let receiver = self.raft.metrics();
        let metrics = receiver.borrow_watched();
        let now = *metrics.membership_config.log_id();
        let committed = now <= metrics.last_applied.max(finished);
        if committed && metrics.membership_config.membership().get_joint_config() == std::slice::from_ref(&target) {
            return Ok(());
        }
        if now == from {
            return Err(error);
        }
        Err(ChangeError::Unknown(format!("{error}; the change is under way, and the next leader completes it")))
    }

    /// Writes both entries of a joint change. openraft would skip the first if all old and new majorities overlap. But
    /// recovery and failover judge by the newest log which voters may still have elected a leader, so that log has to
    /// name the old voters until a majority of them knows of the change.
    async fn change_jointly(
        &self,
        target: &BTreeSet<VoterId>,
        basis: &mut ExpectedMembership,
        deadline: Instant,
    ) -> Result<(), ChangeError> {
        let seen = loop {
            let seen = self.raft.metrics().borrow_watched().membership_config.clone();
            if *seen.log_id() == basis.membership {
                break seen;
            }
            if *seen.log_id() > basis.membership || Instant::now() >= deadline {
                return Err(ChangeError::Moved);
            }
            // The metrics do not show the previous step yet.
            tokio::time::sleep(CATCH_UP_CHECK).await;
        };
        let old = seen.membership().get_joint_config().last().cloned().unwrap_or_default();
        let nodes: Members = seen.membership().nodes().map(|(voter, node)| (*voter, node.clone())).collect();
        let joint = Membership::new(vec![old, target.clone()], nodes);
        let joint = joint.map_err(|error| invalid("voters", error, "members of the quorum"))?;
        self.write_step(Step::Joint(joint), basis, deadline).await?;
        self.change(ChangeMembers::ReplaceAllVoters(target.clone()), false, basis, deadline).await
    }

    /// Completes a joint change. Returns the log id of the entry that completed it.
    async fn finish_joint(&self, deadline: Instant) -> Result<Option<LogId>, ChangeError> {
        let mut basis = self.basis()?;
        self.change(ChangeMembers::AddVoterIds(BTreeSet::new()), false, &mut basis, deadline).await?;
        Ok(basis.membership)
    }

    /// Writes one membership change if the term and the membership still match `basis`, and then updates `basis`.
    pub(super) async fn change(
        &self,
        members: ChangeMembers<VoterId, VoterNode>,
        retain: bool,
        basis: &mut ExpectedMembership,
        deadline: Instant,
    ) -> Result<(), ChangeError> {
        self.write_step(Step::Edit { members, retain }, basis, deadline).await
    }

    async fn write_step(
        &self,
        step: Step,
        basis: &mut ExpectedMembership,
        deadline: Instant,
    ) -> Result<(), ChangeError> {
        let changing = async {
            loop {
                let on = [
                    Precondition::CommittedLeaderId { committed_leader_id: CommittedLeaderId::new(basis.term) },
                    Precondition::LastMembershipLogId { last_membership_log_id: basis.membership },
                ];
                let written = match &step {
                    Step::Edit { members, retain } => {
                        self.raft.change_membership_if(members.clone(), *retain, on).await
                    }
                    Step::Joint(joint) => self.raft.append_membership(joint.clone(), EntryPayload::Blank, on).await,
                };
                match written {
                    // A new leader writes no membership until an entry of its own term is committed.
                    Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(
                        ChangeMembershipError::UncommittedLeaderLog(_),
                    ))) => {}
                    outcome => return outcome,
                }
                tokio::time::sleep(CATCH_UP_CHECK).await;
            }
        };
        let outcome = tokio::time::timeout_at(deadline, changing).await;
        match outcome {
            Ok(Ok(written)) => {
                basis.membership = Some(written.log_id);
                Ok(())
            }
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_)))) => Err(ChangeError::NotLeader),
            Ok(Err(RaftError::APIError(ClientWriteError::PreconditionFailed(_)))) => Err(ChangeError::Moved),
            Ok(Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(
                ChangeMembershipError::InProgress(_),
            )))) => Err(ChangeError::InProgress),
            Ok(Err(error)) => Err(ChangeError::Unknown(error.to_string())),
            Err(_) => Err(ChangeError::Unknown("no answer from the quorum in time".to_owned())),
        }
    }
}

/// Regularly completes joint changes that an earlier leader left half done.
pub(super) async fn finish_leftovers(quorum: Weak<Quorum>) {
    let mut checks = tokio::time::interval(MEMBERSHIP_CHECK);
    checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        checks.tick().await;
        let Some(quorum) = quorum.upgrade() else { return };
        let Ok(_no_change) = quorum.changing.try_lock() else { continue };
        if !matches!(*quorum.lead.borrow(), Lead::Me { .. }) || !quorum.status().joint {
            continue;
        }
        match quorum.finish_joint(Instant::now() + MEMBERSHIP_REPAIR_DEADLINE).await {
            Ok(_) => tracing::info!("a change of voters that was half done is complete"),
            Err(error) => tracing::warn!(%error, "the membership stays joint until the next check"),
        }
    }
}

fn invalid(field: &'static str, value: impl ToString, limit: impl ToString) -> ChangeError {
    ChangeError::Invalid { field, value: value.to_string(), limit: limit.to_string() }
}

/// The voters after a change. Removals are applied before additions, so that one change can replace a voter's disk.
fn target_set(voters: &Members, change: &VoterChange) -> Result<Members, ChangeError> {
    let mut target = voters.clone();
    for voter in &change.remove {
        if target.remove(voter).is_none() {
            let known: Vec<String> = voters.keys().map(ToString::to_string).collect();
            return Err(invalid("remove", voter, format!("a voter: {}", known.join(", "))));
        }
    }
    for spec in &change.add {
        if spec.voter.id == 0 || spec.voter.directory.is_nil() {
            return Err(invalid("add", spec.voter, "an id from 1 and a directory uuid"));
        }
        let locality: Result<protocol::locality::Locality, _> = spec.node.locality.parse();
        locality.map_err(|e| invalid("add.locality", &spec.node.locality, e))?;
        if target.keys().any(|known| known.id == spec.voter.id && *known != spec.voter) {
            let limit = "an id of no other voter: a wiped disk is another voter, remove the old one in the same change";
            return Err(invalid("add", spec.voter, limit));
        }
        target.insert(spec.voter, spec.node.clone());
    }
    if target.is_empty() || target.len() > VOTERS_MAX {
        return Err(invalid("voters", target.len(), format!("1 to {VOTERS_MAX}")));
    }
    Ok(target)
}

fn localities(members: &Members) -> impl Iterator<Item = &str> {
    members.values().map(|node| node.locality.as_str())
}

/// Checks the voters of a new cluster: each needs its own id and directory and a valid locality, and if there are
/// several data centres, none may hold a majority.
pub(crate) fn check_first_voters(voters: &[VoterSpec]) -> Result<(), ChangeError> {
    let members = target_set(&Members::new(), &VoterChange { add: voters.to_vec(), ..VoterChange::default() })?;
    for (at, spec) in voters.iter().enumerate() {
        let earlier = voters.iter().take(at);
        if earlier.clone().any(|known| known.voter.directory == spec.voter.directory) {
            return Err(invalid("voters", spec.voter, "each voter once, and a directory of its own"));
        }
    }
    Ok(check_layout(localities(&members))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(id: u64) -> VoterSpec {
        let node = VoterNode { host: "h".to_owned(), port: 1, locality: format!("eu/dc{id}/r") };
        VoterSpec { voter: VoterId::from(id), node }
    }

    fn members(ids: &[u64]) -> Members {
        ids.iter().map(|id| (spec(*id).voter, spec(*id).node)).collect()
    }

    #[test]
    fn a_wiped_disk_replaces_the_old_one_in_one_change_only() {
        let mut wiped = spec(2);
        wiped.voter.directory = uuid::Uuid::from_u128(99);
        let add = VoterChange { add: vec![wiped.clone()], ..VoterChange::default() };
        assert!(matches!(target_set(&members(&[1, 2, 3]), &add), Err(ChangeError::Invalid { field: "add", .. })));
        let replace = VoterChange { remove: vec![spec(2).voter], ..add };
        let target = target_set(&members(&[1, 2, 3]), &replace).expect("replaced");
        assert_eq!(target.len(), 3);
        assert!(target.contains_key(&wiped.voter) && !target.contains_key(&spec(2).voter));
    }

    #[test]
    fn a_cluster_begins_only_with_voters_that_a_change_would_let_it_have() {
        let voters: Vec<_> = (1..=3).map(spec).collect();
        assert_eq!(check_first_voters(&voters), Ok(()));
        type Spoil = fn(&mut Vec<VoterSpec>);
        let cases: [(&str, Spoil); 7] = [
            ("layout", |v| v[2].node.locality = "eu/dc1/r9".to_owned()),
            ("add.locality", |v| v[1].node.locality = "eu".to_owned()),
            ("voters", |v| v.push(spec(1))),
            ("voters", |v| v[1].voter.directory = v[0].voter.directory),
            ("add", |v| v[1].voter.id = 1),
            ("voters", |v| v.extend((4..=10).map(spec))),
            ("voters", Vec::clear),
        ];
        for (wrong, break_it) in cases {
            let mut voters = voters.clone();
            break_it(&mut voters);
            let refused = match check_first_voters(&voters) {
                Err(ChangeError::Layout(_)) => "layout",
                Err(ChangeError::Invalid { field, .. }) => field,
                other => panic!("expected a refusal, got {other:?}"),
            };
            assert_eq!(refused, wrong, "{voters:?}");
        }
    }

    #[test]
    fn impossible_changes_are_refused_with_the_wrong_field() {
        let add = |add| VoterChange { add, ..VoterChange::default() };
        let remove = |id: u64| VoterChange { remove: vec![VoterId::from(id)], ..VoterChange::default() };
        let nowhere = VoterNode { locality: "dc".to_owned(), ..spec(2).node };
        for (wrong, change) in [
            ("remove", remove(7)),
            ("voters", remove(1)),
            ("voters", add((2..=12).map(spec).collect())),
            ("add.locality", add(vec![VoterSpec { node: nowhere, ..spec(2) }])),
            ("add", add(vec![VoterSpec { voter: VoterId::default(), ..spec(1) }])),
        ] {
            let refused = target_set(&members(&[1]), &change);
            assert!(matches!(refused, Err(ChangeError::Invalid { field, .. }) if field == wrong), "{refused:?}");
        }
    }
}
