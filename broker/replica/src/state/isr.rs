//! The in-sync replicas (ISR) as the leader knows them: the committed set, and the sets that it has proposed. An
//! unanswered proposal may still be committed, so the high watermark also waits for its members until the partition
//! epoch moves or the proposal is definitely refused. The committed and proposed members together are the *maximal*
//! ISR.

use crate::input::IsrOutcome;
use crate::limits::{ISR_RETRY_PAUSE_MS, NEEDED_FOLLOWER_PAUSE_MS_MAX, REFUSED_FOLLOWER_PAUSE_MS_MAX};
use crate::view::PartitionView;
use protocol::error::{Effect as ErrorEffect, ErrorCode};
use protocol::ids::{BrokerEpoch, BrokerId, Millis, PartitionEpoch};
use std::collections::{BTreeMap, BTreeSet};

/// A proposed ISR: each member with its broker epoch.
pub(super) type Members = BTreeMap<BrokerId, BrokerEpoch>;

#[derive(Debug, Clone, PartialEq, Eq)]
struct Proposal {
    members: Members,
    /// An attempt to commit it got no clear answer.
    unresolved: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Flight {
    None,
    /// This attempt to commit the last proposal is under way.
    Sent(u64),
    /// It was committed; the image will show this partition epoch.
    Confirmed(PartitionEpoch),
}

/// How often the controller has refused to add a follower, and when it did so last.
#[derive(Debug, Clone, Copy, Default)]
struct Refusals {
    count: u32,
    last_at: Millis,
}

impl Refusals {
    /// When the follower may be proposed again. `is_needed`: the ISR does not satisfy the durability rule.
    fn pause_ends(self, is_needed: bool) -> Millis {
        let longest = if is_needed { NEEDED_FOLLOWER_PAUSE_MS_MAX } else { REFUSED_FOLLOWER_PAUSE_MS_MAX };
        let pause = ISR_RETRY_PAUSE_MS.saturating_mul(2_u64.saturating_pow(self.count.saturating_sub(1)));
        self.last_at.saturating_add(pause.min(longest))
    }
}

#[derive(Debug, Clone)]
pub(super) struct Isr {
    committed: BTreeSet<BrokerId>,
    partition_epoch: PartitionEpoch,
    /// The proposals based on `partition_epoch` that are not known to be refused. The one in flight, if any, is last.
    proposals: Vec<Proposal>,
    flight: Flight,
    /// After an attempt that was not committed: when to review the ISR again. None once it was reviewed.
    retry_at: Option<Millis>,
    /// Followers that the controller has refused under `partition_epoch`, for example because their disks are slow.
    refused: BTreeMap<BrokerId, Refusals>,
}

impl Isr {
    pub(super) fn new(view: &PartitionView) -> Self {
        Self {
            committed: view.isr.clone(),
            partition_epoch: view.partition_epoch,
            proposals: Vec::new(),
            flight: Flight::None,
            retry_at: None,
            refused: BTreeMap::new(),
        }
    }

    /// A newer image was applied. If the partition epoch has moved, all proposals are either in that image or void.
    pub(super) fn apply(&mut self, view: &PartitionView) {
        if view.partition_epoch > self.partition_epoch {
            *self = Self::new(view);
            return;
        }
        // A proposal that names an outdated registration will always be refused (KIP-903). The one in flight stays
        // last.
        let in_flight = matches!(self.flight, Flight::Sent(_)).then_some(self.proposals.len().wrapping_sub(1));
        let mut number = 0;
        self.proposals.retain(|proposal| {
            let keep = Some(number) == in_flight || proposal.members.iter().all(|(id, e)| view.registered(*id, *e));
            number += 1;
            keep
        });
    }

    pub(super) fn committed(&self) -> &BTreeSet<BrokerId> {
        &self.committed
    }

    pub(super) fn partition_epoch(&self) -> PartitionEpoch {
        self.partition_epoch
    }

    /// The maximal ISR: all brokers that are in the ISR or may already be. May yield duplicates.
    pub(super) fn maximal(&self) -> impl Iterator<Item = BrokerId> + '_ {
        let proposed = self.proposals.iter().flat_map(|p| p.members.keys());
        self.committed.iter().chain(proposed).copied()
    }

    /// Whether this broker is the only ISR member, or may already be because of a pending proposal.
    pub(super) fn may_be_only(&self, me: BrokerId) -> bool {
        let committed = self.committed.iter().all(|id| *id == me);
        committed || self.proposals.iter().any(|p| p.members.keys().all(|id| *id == me))
    }

    /// Whether a change may be proposed: none is in flight, and no pause is needed.
    pub(super) fn can_propose(&self, now: Millis) -> bool {
        self.flight == Flight::None && self.retry_at.is_none_or(|at| now >= at)
    }

    pub(super) fn reviewed(&mut self) {
        self.retry_at = None;
    }

    /// When the ISR has to be reviewed again after a failed attempt. May lie in the past.
    pub(super) fn retry_at(&self) -> Option<Millis> {
        self.retry_at.filter(|_| self.flight == Flight::None)
    }

    /// Whether any proposal has an unknown outcome. Such a proposal counts until the partition epoch moves, so the
    /// leader must commit something to move it: any change, or else the current ISR again.
    pub(super) fn is_unresolved(&self) -> bool {
        self.proposals.iter().any(|p| p.unresolved)
    }

    /// Records that a proposal is being sent. `attempt` must be unique across leaderships too, or a late answer to an
    /// earlier attempt could be mistaken for the answer to this one.
    pub(super) fn propose(&mut self, attempt: u64, members: Members) {
        let known = self.proposals.iter().position(|p| p.members == members);
        let proposal = match known {
            Some(at) => self.proposals.remove(at),
            None => Proposal { members, unresolved: false },
        };
        self.proposals.push(proposal);
        self.flight = Flight::Sent(attempt);
    }

    /// An attempt has ended. Its proposal is withdrawn only if this attempt and all earlier ones were definitely
    /// refused.
    pub(super) fn on_result(&mut self, attempt: u64, outcome: IsrOutcome, now: Millis) {
        if self.flight != Flight::Sent(attempt) {
            return;
        }
        self.flight = Flight::None;
        let unresolved = match outcome {
            IsrOutcome::Committed(epoch) if epoch > self.partition_epoch => {
                self.flight = Flight::Confirmed(epoch);
                return;
            }
            IsrOutcome::Committed(_) => false,
            // Means that the change was committed and took the leadership away.
            IsrOutcome::Refused(ErrorCode::NewLeaderElected) => true,
            IsrOutcome::Refused(code) => code.effect() == ErrorEffect::Unknown,
            IsrOutcome::Unknown => true,
        };
        self.retry_at = Some(now.saturating_add(ISR_RETRY_PAUSE_MS));
        if outcome == IsrOutcome::Refused(ErrorCode::IneligibleReplica) {
            self.count_refusal(now);
        }
        if let Some(last) = self.proposals.last_mut() {
            last.unresolved |= unresolved;
        }
        if self.proposals.last().is_some_and(|p| !p.unresolved) {
            self.proposals.pop();
        }
    }

    /// The controller does not say which member it has refused, so this counts against all that were to be added.
    fn count_refusal(&mut self, now: Millis) {
        let proposed = self.proposals.last().into_iter().flat_map(|proposal| proposal.members.keys());
        for id in proposed.filter(|id| !self.committed.contains(id)) {
            let refusals = self.refused.entry(*id).or_default();
            *refusals = Refusals { count: refusals.count.saturating_add(1), last_at: now };
        }
    }

    /// Which of the followers that are `ready` to join are proposed now. One that was refused waits out its pause, and
    /// is then tried alone, so that it keeps no other follower out.
    pub(super) fn joiners(&self, ready: impl Iterator<Item = BrokerId>, is_needed: bool, now: Millis) -> Vec<BrokerId> {
        let (mut joiners, mut retry) = (Vec::new(), None);
        for id in ready {
            match self.refused.get(&id).map(|refusals| refusals.pause_ends(is_needed)) {
                None => joiners.push(id),
                Some(due) if due <= now && retry.is_none_or(|(earliest, _)| due < earliest) => retry = Some((due, id)),
                Some(_) => {}
            }
        }
        if joiners.is_empty() {
            joiners.extend(retry.map(|(_, id)| id));
        }
        joiners
    }

    /// When the next pause of a refused follower ends.
    pub(super) fn next_pause_end(&self, is_needed: bool, now: Millis) -> Option<Millis> {
        self.refused.values().map(|refusals| refusals.pause_ends(is_needed)).filter(|due| *due > now).min()
    }

    /// For `describe`: which way the ISR may be changing.
    pub(super) fn state(&self) -> &'static str {
        let grows = self.proposals.iter().any(|p| p.members.keys().any(|id| !self.committed.contains(id)));
        let shrinks = self.proposals.iter().any(|p| self.committed.iter().any(|id| !p.members.contains_key(id)));
        match (grows, shrinks) {
            (false, false) => "committed",
            (true, false) => "growing",
            (false, true) => "shrinking",
            (true, true) => "growing and shrinking",
        }
    }
}
