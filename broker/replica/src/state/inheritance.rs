//! A mirror that begins above offset 0 inherits what its owner remembers of the batches below, so that it recognises their retries after
//! a switch. Each replica stores that by resetting its empty log, as a new replica does.
//!
//! Invariant: a replica has the inheritance before its first batch, and the whole ISR has it before the caller is answered.

use super::leader::{Leadership, epoch_refusal};
use super::leader_check::Subject;
use super::own::{LogOp, Own};
use super::{Replica, Role};
use crate::effect::{Effect, ProduceOutcome};
use crate::input::{Deleted, Inheritance, Input, RequestId, ToFollower};
use crate::lease::Now;
use crate::producers::{Producers, StoredBatch};
use protocol::error::ErrorCode;
use protocol::ids::LeaderEpoch;

impl Own {
    /// Whether the log has had no batch since it was rewound, and some of these deleted ones are new to it. A log with a past of this
    /// cluster's own has inherited everything together with that, and would lose its transactions.
    pub(super) fn has_to_inherit(&self, batches: &[StoredBatch]) -> bool {
        self.foreign.has_foreign_epochs()
            && self.log.start == self.log.end
            && self.log.last_epoch().is_none()
            && self.foreign_end() >= self.log.start
            && self.producers.is_behind(&Producers::of_deleted(batches.iter().copied(), self.log.start))
    }

    /// Has the caller store [`Replica::inherited`].
    pub(super) fn reset_in_place(&mut self, effects: &mut Vec<Effect>) {
        self.log.request_saves(true, effects);
        let (start, forgotten) = (self.log.start, self.log.forgotten);
        effects.push(Effect::ResetForCopy { start, forgotten, keep_aside: false, overruled: None });
    }
}

impl Replica {
    /// What a mirror that begins at `start` inherits. None unless this replica leads in the epoch that the mirror was shown.
    pub fn batches_for_mirror(&self, shown_epoch: LeaderEpoch, start: u64) -> Option<Vec<StoredBatch>> {
        let leads = matches!(self.role, Role::Leader(_)) && self.shown_state().leader_epoch == shown_epoch;
        leads.then(|| self.own.producers.batches_below(start))
    }

    pub(super) fn on_inherit(&mut self, inheritance: Inheritance, now: Now, effects: &mut Vec<Effect>) {
        // Another cluster may send more than a log remembers.
        let Inheritance { id, leader_epoch, start, batches } = inheritance;
        let batches = Producers::of_deleted(batches, start).batches_below(start);
        let inheritance = Inheritance { id, leader_epoch, start, batches };
        let Role::Leader(leadership) = &mut self.role else { return refuse(id, self.not_leading(), effects) };
        let refusal = epoch_refusal(Some(inheritance.leader_epoch), leadership.epoch())
            .or((!self.own.foreign.copies()).then_some(ErrorCode::WrongLinkState))
            .or((inheritance.start != self.own.log.end).then_some(ErrorCode::OffsetOutOfRange));
        if let Some(code) = refusal {
            refuse(id, code, effects);
        } else if self.own.has_to_inherit(&inheritance.batches) {
            self.own.reset_in_place(effects);
            self.outstanding = Some(LogOp::Inherit(Box::new(inheritance)));
        } else {
            leadership.await_followers(id, now, effects);
        }
    }
}

impl Leadership {
    /// Takes the result of the reset, and has the followers do the same.
    pub(super) fn inherited(
        &mut self,
        inheritance: Inheritance,
        result: &Input,
        own: &mut Own,
        now: Now,
        effects: &mut Vec<Effect>,
    ) {
        let &Input::Truncated { start, end } = result else {
            return refuse(inheritance.id, ErrorCode::DiskFull, effects);
        };
        own.truncate(true, start, end);
        own.inherit(Deleted { batches: inheritance.batches, ..Deleted::default() });
        self.checks.has_inherited = false;
        let why = ToFollower::BeginAt { leader_epoch: self.epoch(), log_start: start };
        for (follower, subscription) in self.positions.subscriptions().collect::<Vec<_>>() {
            self.end_subscription(follower, subscription, Some(why), effects);
        }
        self.await_followers(inheritance.id, now, effects);
    }

    fn await_followers(&mut self, id: RequestId, now: Now, effects: &mut Vec<Effect>) {
        // The releases that replace no markers answer no pings either.
        let needs_pings = self.view.config.replaces_markers && !self.checks.has_inherited;
        let subject = if needs_pings { Subject::Inheritance } else { Subject::Read };
        self.checks.hold(id, subject, now, effects);
    }
}

fn refuse(id: RequestId, code: ErrorCode, effects: &mut Vec<Effect>) {
    effects.push(Effect::Reply { id, outcome: ProduceOutcome::Refused(code) });
}
