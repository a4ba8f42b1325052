//! A replica whose producers and transactions cannot be derived from its log until a damaged batch is mended.
//!
//! Invariant: it neither leads, follows nor rewinds, so nothing is decided, served or deleted without them. While nobody leads, it reports
//! its log end only if the ISR and ELR have no other member.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use super::{Replica, Role};
use crate::effect::{Effect, LogEndReport};
use crate::producers::Producers;
use crate::view::PartitionView;
use protocol::ids::BrokerId;
use std::collections::BTreeSet;

impl Replica {
    /// The producers are unknown. Call it before the first input, or before the result of a follower's truncation.
    pub fn lose_producers(&mut self) {
        self.own.producers = Producers::default();
        self.lacks_producers = true;
    }

    /// Whether it knows nothing of its producers, and so has no last stable offset.
    pub fn lacks_producers(&self) -> bool {
        self.lacks_producers
    }

    /// Whether the caller has to derive the producers from the log, and then call [`Self::rebuilt`].
    pub fn is_rebuild_due(&self) -> bool {
        self.lacks_producers && self.view().is_some()
    }

    /// Takes the producers of the whole log. Returns the view that has to be assigned again.
    pub fn rebuilt(&mut self, producers: Producers) -> Option<PartitionView> {
        self.own.producers = producers;
        self.own.producers.transactions_mut().committed(self.own.high_watermark.get());
        self.lacks_producers = false;
        self.view().cloned()
    }

    /// Whether this log should not be given up yet. Either that would leave the partition offline, while a broker is away that may be able
    /// to mend it. Or an election would no longer know that it has to do without this log, and so would not be marked.
    pub fn awaits_peer(&self) -> bool {
        let is_last_hope = |view: &PartitionView| view.members.values().any(|m| m.fenced) && !self.has_successor(view);
        self.view().is_some_and(|view| is_last_hope(view) || self.stands_back(view))
    }

    /// The report that takes this replica out of the ISR while it waits for a repair, if the partition can go on without it.
    /// The controller ignores that of a leader unless another can be elected at once.
    pub fn withdrawal(&self) -> Option<LogEndReport> {
        let (Role::Rebuilding(view) | Role::Rewinding(view)) = &self.role else { return None };
        let me = self.own.id.me;
        let leads = view.leader? == me;
        let others: BTreeSet<BrokerId> = view.isr.iter().copied().filter(|id| *id != me).collect();
        // A follower that leaves a smaller ISR would only lose its place in the ELR.
        let is_due = if leads { self.has_successor(view) } else { view.isr.contains(&me) && view.satisfies(&others) };
        is_due.then(|| LogEndReport { damaged: leads, ..self.own.report(view.leader_epoch) })
    }

    /// Whether it keeps its log end from an election. If it won, the members could lose their places in the ELR, and the partition
    /// would be offline unless it is mended. The election waits for a silent replica, and is marked if it has to do without one.
    pub(super) fn stands_back(&self, view: &PartitionView) -> bool {
        self.lacks_producers
            && view.leader.is_none()
            && view.isr.iter().chain(&view.elr).any(|id| *id != self.own.id.me)
    }

    fn has_successor(&self, view: &PartitionView) -> bool {
        let can_lead = |id: &BrokerId| *id != self.own.id.me && view.members.get(id).is_some_and(|m| !m.fenced);
        view.isr.iter().chain(&view.elr).any(can_lead)
    }

    pub(super) fn await_producers(&mut self, view: PartitionView, effects: &mut Vec<Effect>) {
        self.become_idle(effects);
        self.role = Role::Rebuilding(Box::new(view));
    }
}
