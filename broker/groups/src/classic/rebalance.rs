//! Rebalances of a classic group, which lead from one generation to the next.

use super::{ClassicGroup, ClassicGroupState, Member};
use crate::requests::Response;
use crate::step::{Step, millis};
use kafka::error::KafkaError;
use kafka::messages::*;
use std::collections::BTreeMap;

impl ClassicGroup {
    /// After a change of members: starts a rebalance, or completes the running one if all remaining members have joined.
    pub(super) fn rebalance_or_complete(&mut self, step: &mut Step<'_>) {
        if self.phase == ClassicGroupState::PreparingRebalance {
            self.complete_if_joined(step)
        } else {
            self.prepare(step)
        }
    }

    /// Asks all members to join again.
    pub(crate) fn prepare(&mut self, step: &mut Step<'_>) {
        for member in self.members.values_mut() {
            member.is_sync_pending = false;
            if let Some(id) = member.syncing.take() {
                let error_code = KafkaError::RebalanceInProgress.code();
                step.reply_now(id, Response::Sync(SyncGroupResponse { error_code, ..SyncGroupResponse::default() }));
                member.deadline = step.after(millis(member.session_timeout_ms));
            }
        }
        self.sync_deadline = None;
        let was_empty = self.phase == ClassicGroupState::Empty;
        self.enter(ClassicGroupState::PreparingRebalance, step.now);
        if was_empty {
            // The group is new, and more members are probably on their way.
            let delay = step.settings.initial_rebalance_delay_ms;
            self.initial_delay_left_ms = Some(self.rebalance_timeout_ms().saturating_sub(delay));
            self.has_grown = false;
            self.join_deadline = Some(step.after(delay));
        } else if self.has_joined() {
            self.complete(step);
        } else {
            self.join_deadline = Some(step.after(self.rebalance_timeout_ms()));
        }
    }

    fn has_joined(&self) -> bool {
        self.pending.is_empty() && self.members.values().all(|member| member.joining.is_some())
    }

    /// Completes the join phase if all members have joined, except during the initial rebalance delay.
    pub(super) fn complete_if_joined(&mut self, step: &mut Step<'_>) {
        if self.phase == ClassicGroupState::PreparingRebalance
            && self.initial_delay_left_ms.is_none()
            && self.has_joined()
        {
            self.complete(step);
        }
    }

    /// The time for joining is over.
    pub(super) fn end_joining(&mut self, step: &mut Step<'_>) {
        let delay = step.settings.initial_rebalance_delay_ms;
        match self.initial_delay_left_ms {
            Some(remaining) if remaining > 0 && self.has_grown => {
                let longer = delay.min(remaining);
                self.has_grown = false;
                self.initial_delay_left_ms = Some(remaining - longer);
                self.join_deadline = Some(step.after(longer));
            }
            _ => self.complete(step),
        }
    }

    /// Begins the next generation with those who have joined.
    fn complete(&mut self, step: &mut Step<'_>) {
        (self.join_deadline, self.initial_delay_left_ms) = (None, None);
        // Members with an instance id may be restarting, and keep their place until their session ends.
        self.members.retain(|_, member| member.joining.is_some() || member.instance.is_some());
        let has_joined = |id: &String| self.members.get(id).is_some_and(|member| member.joining.is_some());
        if !self.leader.as_ref().is_some_and(has_joined) {
            let next = self.members.keys().find(|id| has_joined(id)).cloned();
            if next.is_none() && !self.members.is_empty() {
                // No member has joined that could be the leader. The wait ends when the sessions of the absent static members expire.
                self.join_deadline = Some(step.after(self.rebalance_timeout_ms().max(1)));
                return;
            }
            self.leader = next;
        }
        // A negative generation would mean that a client is no member.
        self.generation = self.generation.checked_add(1).unwrap_or(1);
        self.protocol = self.select_protocol();
        self.topics = self.subscribed_topics();
        if self.members.is_empty() {
            self.enter(ClassicGroupState::Empty, step.now);
            return self.save(step);
        }
        self.enter(ClassicGroupState::CompletingRebalance, step.now);
        self.sync_deadline = Some(step.after(self.rebalance_timeout_ms()));
        let ids = self.members.keys().cloned().collect::<Vec<_>>();
        for id in ids {
            let response = self.joined(&id, self.leader.as_ref() == Some(&id));
            let Some(member) = self.members.get_mut(&id) else { continue };
            member.is_new = false;
            if let Some(request) = member.joining.take() {
                member.is_sync_pending = true;
                member.deadline = step.after(millis(member.session_timeout_ms));
                step.reply(request, Response::Join(response));
            }
        }
    }

    /// Each member votes for the first protocol of its list that all support. If several have the most votes, the leader's first one
    /// wins.
    pub(super) fn select_protocol(&self) -> Option<String> {
        let is_common = |name: &String| {
            let offers = |member: &Member| member.protocols.iter().any(|(offered, _)| offered == name);
            self.members.values().all(offers)
        };
        let mut votes = BTreeMap::<&String, usize>::new();
        for member in self.members.values() {
            let vote = member.protocols.iter().map(|(name, _)| name).find(|name| is_common(name));
            *votes.entry(vote?).or_default() += 1;
        }
        let leader = self.leader.as_ref().and_then(|leader| self.members.get(leader));
        let rank =
            |name: &String| leader.and_then(|leader| leader.protocols.iter().position(|(offered, _)| offered == name));
        let best =
            votes.into_iter().max_by_key(|(name, count)| (*count, std::cmp::Reverse(rank(name).unwrap_or(usize::MAX))));
        best.map(|(name, _)| name.clone())
    }

    /// Removes a member from the group. Its pending requests fail with `UNKNOWN_MEMBER_ID`, so that a client that is
    /// still alive rejoins.
    pub(super) fn remove(&mut self, step: &mut Step<'_>, member_id: &str) {
        self.remove_with(step, member_id, KafkaError::UnknownMemberId);
    }

    fn remove_with(&mut self, step: &mut Step<'_>, member_id: &str, error: KafkaError) {
        self.pending.remove(member_id);
        let Some(member) = self.members.remove(member_id) else { return };
        let error_code = error.code();
        if let Some(id) = member.joining {
            step.reply_now(id, Response::Join(JoinGroupResponse { error_code, ..JoinGroupResponse::default() }));
        }
        if let Some(id) = member.syncing {
            step.reply_now(id, Response::Sync(SyncGroupResponse { error_code, ..SyncGroupResponse::default() }));
        }
        if self.leader.as_deref() == Some(member_id) {
            self.leader = self.members.keys().next().cloned();
        }
    }

    /// Removes all members, and those that are about to join. Those that wait keep their ids, which the owner of the link may know.
    pub(crate) fn dismiss(&mut self, step: &mut Step<'_>) {
        self.pending.clear();
        for id in self.members.keys().cloned().collect::<Vec<_>>() {
            self.remove_with(step, &id, KafkaError::NotCoordinator);
        }
        if self.phase != ClassicGroupState::Empty {
            self.sync_deadline = None;
            self.complete(step);
        }
    }

    /// Handles expired deadlines: ends the join phase, and removes members whose session has expired or that have not
    /// sent SyncGroup in time.
    pub(crate) fn expire(&mut self, step: &mut Step<'_>) {
        let now = step.now.mono;
        let is_due = |deadline: Option<u64>| deadline.is_some_and(|deadline| deadline <= now);
        let pending = self.pending.len();
        self.pending.retain(|_, deadline| *deadline > now);
        let gone = |member: &Member| member.deadline <= now && !member.waits();
        let late = is_due(self.sync_deadline);
        let leaving = self.members.iter().filter(|(_, member)| gone(member) || late && member.is_sync_pending);
        let leaving = leaving.map(|(id, _)| id.clone()).collect::<Vec<_>>();
        if late {
            self.sync_deadline = None;
        }
        for id in &leaving {
            self.remove(step, id);
        }
        if !leaving.is_empty() {
            self.rebalance_or_complete(step);
        } else if pending != self.pending.len() {
            self.complete_if_joined(step);
        }
        if self.phase == ClassicGroupState::PreparingRebalance && is_due(self.join_deadline) {
            self.end_joining(step);
        }
    }
}
