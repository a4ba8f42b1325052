//! The state machine: the role of a replica, and how each input changes it. `assign` picks the role, and `leader` and
//! `follower` have the rules of theirs.

mod assign;
mod basis;
mod compacted;
pub mod describe;
mod follower;
mod foreign;
mod inheritance;
mod isr;
mod leader;
mod leader_check;
mod observers;
mod own;
mod own_log;
mod policy;
mod positions;
pub mod read;
mod rebuild;
mod rewind;
mod transactions;
mod waiting;
mod watermark;

#[cfg(test)]
mod tests;

use follower::Following;
use leader::Leadership;
use leader_check::Subject;
use own::{LogOp, Own};

pub use foreign::{Admission, CommittedEnd, LogShape};
pub use own::Identity;
pub use transactions::Orphan;

use crate::effect::{Effect, FatalReason, LogEndReport, ProduceOutcome};
use crate::input::{Checkpoint, Deleted, Input, Produce, RecoveredLog, RequestId};
use crate::lease::Now;
use crate::producers::deleted::TransactionalProducer;
use crate::producers::{Producers, StoredBatch, Verdict};
use crate::view::PartitionView;
use protocol::error::ErrorCode;
use protocol::ids::{BrokerId, LeaderEpoch, Millis, PartitionEpoch};
use watermark::HighWatermark;

#[derive(Debug, Clone)]
enum Role {
    /// This broker has no replica, or the image does not show its registration yet.
    Idle,
    /// Nobody leads.
    Leaderless(Box<PartitionView>),
    /// This replica leads.
    Leader(Box<Leadership>),
    /// Another broker leads.
    Follower(Box<Following>),
    /// The image names this broker as leader, but this process does not lead in that epoch: it has given up the
    /// leadership, or an earlier process had it.
    Resigned(Box<PartitionView>),
    /// The log has to be rewound before this replica may take the role that the image gives it.
    Rewinding(Box<PartitionView>),
    /// Its producers have to be derived from the log first.
    Rebuilding(Box<PartitionView>),
}

/// A replica's role, for others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RoleName {
    /// This broker has no replica, the image does not show its registration yet, or the log is being rewound or mended.
    Idle,
    /// Nobody leads.
    Leaderless,
    /// This replica leads in this epoch.
    Leader(LeaderEpoch),
    /// That broker leads in this epoch.
    Follower(BrokerId, LeaderEpoch),
    /// This broker is named as leader in this epoch, but does not lead.
    Resigned(LeaderEpoch),
}

/// One partition on one broker.
#[derive(Debug, Clone)]
pub struct Replica {
    own: Own,
    role: Role,
    /// The log operation whose result must come next.
    outstanding: Option<LogOp>,
    /// This process never leads in an epoch up to this one.
    barred: Option<LeaderEpoch>,
    /// Partition epoch of the applied image.
    applied: Option<PartitionEpoch>,
    /// A read has found damage: the process stops as soon as another replica can lead.
    found_damage: bool,
    /// An ELR member needs the damaged records, so it can never join the ISR. It has every committed record, so it can
    /// lead once this broker stops.
    blocks_successor: bool,
    /// Damage has kept the producers from being derived from the log.
    lacks_producers: bool,
    /// There was a fatal effect.
    halted: bool,
}

impl Replica {
    /// A replica over a recovered log. `checkpoint` is a high watermark saved earlier, if there is one; it is used only
    /// if it fits the log.
    pub fn new(id: Identity, log: RecoveredLog, checkpoint: Option<Checkpoint>) -> Self {
        let high_watermark = HighWatermark::recovered(checkpoint, &log);
        Self {
            own: Own::new(id, log, high_watermark),
            role: Role::Idle,
            outstanding: None,
            barred: None,
            applied: None,
            found_damage: false,
            blocks_successor: false,
            lacks_producers: false,
            halted: false,
        }
    }

    /// Handles one input and appends what follows from it to `effects`. Does nothing after a `Fatal`.
    pub fn step(&mut self, input: Input, now: Now, effects: &mut Vec<Effect>) {
        if self.halted {
            return;
        }
        let first = effects.len();
        let is_result = matches!(
            input,
            Input::Appended
                | Input::AppendFailed { .. }
                | Input::Truncated { .. }
                | Input::TruncationFailed
                | Input::StartAdvanced { .. }
        );
        if let Role::Leader(leadership) = &mut self.role {
            let (synced_only, end) = (leadership.synced_only(), self.own.log.end);
            leadership.positions.refresh(synced_only, end, now.at);
        }
        match (is_result, self.outstanding.take()) {
            (true, Some(op)) => self.on_log_result(input, op, now, effects),
            (false, None) => self.on_input(input, now, effects),
            (true, None) => effects.push(Effect::Fatal(FatalReason::Invariant("a log result that nobody asked for"))),
            (false, Some(_)) => {
                effects.push(Effect::Fatal(FatalReason::Invariant("an input before the outstanding log result")));
            }
        }
        if self.outstanding.is_none() {
            self.after_step(now, effects);
        }
        self.halted = effects[first..].iter().any(|e| matches!(e, Effect::Fatal(_)));
    }

    fn after_step(&mut self, now: Now, effects: &mut Vec<Effect>) {
        if self.found_damage && (self.blocks_successor || !self.may_be_last_copy()) {
            effects.push(Effect::Fatal(FatalReason::Damaged));
        }
        if self.lacks_producers
            && let Role::Follower(following) = &self.role
        {
            let view = following.view.clone();
            self.await_producers(view, effects);
        }
        let interval = self.view().map_or(0, |view| view.config.flush_interval_ms);
        if let Role::Leader(leadership) = &mut self.role {
            leadership.after_step(&mut self.own, now, effects);
        }
        let is_joining = matches!(&self.role, Role::Follower(following) if following.is_joining(&self.own));
        self.own.log.request_flush(is_joining, interval, now.at, effects);
        self.own.log.request_saves(false, effects);
    }

    fn on_input(&mut self, input: Input, now: Now, effects: &mut Vec<Effect>) {
        match input {
            Input::Assign(view) => self.assign(*view, now, effects),
            Input::Withdraw => self.become_idle(effects),
            Input::Tick => {
                if let Role::Follower(following) = &mut self.role {
                    self.outstanding = following.tick(&mut self.own, now, effects);
                }
            }
            Input::Flushed { generation, upto } => {
                if self.own.log.flushed(generation, upto) {
                    effects.extend(self.log_end_report().map(Effect::ReportLogEnd));
                    self.acknowledge(effects);
                }
            }
            Input::PolicySaved(policy) => {
                let end = self.own.log.end;
                self.own.log.policy.save_done(policy, end);
                self.acknowledge(effects);
            }
            Input::DirectorySaved => {
                self.own.log.directory_saved();
                self.acknowledge(effects);
            }
            Input::DamageFound => self.on_damage(),
            Input::Compacted { forgotten } => self.compacted(forgotten),
            Input::Produce(request) => self.on_produce(request, now, effects),
            Input::Foreign(foreign) => self.on_foreign(foreign, now, effects),
            Input::Inherit(inheritance) => self.on_inherit(inheritance, now, effects),
            Input::CheckLeader { id, shown_epoch } => self.on_check_leader(id, shown_epoch, now, effects),
            Input::Rewound(log) => self.rewound(*log, now, effects),
            Input::DeleteRecords { id, before, deadline } => {
                if let Role::Leader(leadership) = &mut self.role {
                    self.outstanding = leadership.delete_records(id, before, deadline, &self.own, now, effects);
                } else {
                    effects.push(Effect::DeleteReply { id, outcome: Err(self.not_leading()) });
                }
            }
            Input::Retain { upto } => {
                if let Role::Leader(_) = &self.role {
                    self.outstanding = self.own.advance_start(upto.min(self.own.deletable_to()), None, effects);
                }
            }
            Input::Subscribe(subscribe) if !matches!(self.role, Role::Leader(_)) => {
                leader::refuse(&subscribe, self.not_leading(), effects);
            }
            other => match &mut self.role {
                Role::Leader(leadership) => {
                    let blocked = match other {
                        Input::PumpFailed { follower, damaged: true, .. } => Some(follower),
                        _ => None,
                    };
                    leadership.receive(other, &self.own, now, effects);
                    if let Some(follower) = blocked {
                        self.blocks_successor = leadership.view.can_succeed(follower);
                        self.on_damage();
                    }
                }
                Role::Follower(following) => {
                    self.outstanding = following.receive(other, &mut self.own, now, effects);
                }
                _ => {}
            },
        }
    }

    /// Reports the position, if this replica follows a leader.
    fn acknowledge(&self, effects: &mut Vec<Effect>) {
        if let Role::Follower(following) = &self.role {
            following.acknowledge(&self.own, effects);
        }
    }

    fn on_produce(&mut self, request: Produce, now: Now, effects: &mut Vec<Effect>) {
        if let Role::Leader(leadership) = &mut self.role {
            self.outstanding = leadership.produce(request, &mut self.own, now, effects);
        } else {
            self.own.refused(&request, now.at);
            let outcome = ProduceOutcome::Refused(self.not_leading());
            effects.push(Effect::Reply { id: request.id, outcome });
        }
    }

    fn on_check_leader(&mut self, id: RequestId, shown: Option<LeaderEpoch>, now: Now, effects: &mut Vec<Effect>) {
        let is_same_epoch = shown.is_none_or(|epoch| epoch == self.shown_state().leader_epoch);
        match &mut self.role {
            Role::Leader(leadership) if is_same_epoch => leadership.checks.hold(id, Subject::Read, now, effects),
            _ => effects.push(Effect::Reply { id, outcome: ProduceOutcome::Refused(self.not_leading()) }),
        }
    }

    /// Whether this is a retry of a batch that the log has, which needs no room.
    pub fn has_stored(&self, request: &Produce, now: Now) -> bool {
        let Role::Leader(leadership) = &self.role else { return false };
        let verdict = self.own.judge(request, leadership.epoch(), now);
        matches!(verdict, Verdict::Stored(_) | Verdict::Marked { .. })
    }

    /// Records that a batch was refused for a transient reason before it reached this replica.
    pub fn refused(&mut self, request: &Produce, now: Now) {
        self.own.refused(request, now.at);
    }

    /// The idempotent producers of this log, and their transactions.
    pub fn producers(&self) -> &Producers {
        &self.own.producers
    }

    /// The deleted batches to remember after the reset that is under way. The caller stores them first.
    pub fn inherited(&self) -> &[StoredBatch] {
        match (&self.role, &self.outstanding) {
            (Role::Follower(following), _) => &following.inherited.batches,
            (_, Some(LogOp::Inherit(inheritance))) => &inheritance.batches,
            _ => &[],
        }
    }

    /// Likewise, the transactions.
    pub fn inherited_transactions(&self) -> &[TransactionalProducer] {
        if let Role::Follower(following) = &self.role { &following.inherited.transactions } else { &[] }
    }

    /// Whether the reset that is under way only lets an empty log begin with a batch that reaches below its start.
    pub fn keeps_history(&self) -> bool {
        matches!(self.outstanding, Some(LogOp::ResetForPush(_) | LogOp::ResetForForeign(_)))
    }

    /// The epochs below the new start, to remember after the reset.
    pub fn inherited_epochs(&self) -> &[log::EpochStart] {
        if let Role::Follower(following) = &self.role { &following.inherited.epochs } else { &[] }
    }

    /// What a log that begins at `start` inherits from this one.
    pub fn deleted(&self, start: u64) -> Deleted {
        self.own.deleted(start)
    }

    /// The part of [`Self::deleted`] that is about transactions.
    pub fn deleted_transactions(&self, start: u64) -> Vec<TransactionalProducer> {
        self.own.deleted_transactions(start)
    }

    /// Mutable access to the producer state, for the code that stores it or rebuilds it from the log.
    pub fn producers_mut(&mut self) -> &mut Producers {
        &mut self.own.producers
    }

    /// Frees the memory of producers that have been idle for long.
    pub fn forget_idle_producers(&mut self, now: Now) {
        self.own.producers.forget_idle(now.at);
    }

    /// The error for requests that need a leader, while this replica is not the leader.
    fn not_leading(&self) -> ErrorCode {
        match &self.role {
            Role::Leaderless(_) => ErrorCode::LeaderNotAvailable,
            _ => ErrorCode::NotLeader,
        }
    }

    fn on_damage(&mut self) {
        self.own.log.damaged = true;
        self.found_damage = true;
    }

    /// Whether this replica is, or may already be, the only member of the ISR. If so, it keeps serving what can be read
    /// even when its log is damaged.
    fn may_be_last_copy(&self) -> bool {
        let me = self.own.id.me;
        let only_me = |view: &PartitionView| view.isr.iter().all(|id| *id == me);
        match &self.role {
            Role::Leader(leadership) => leadership.isr.may_be_only(me),
            Role::Follower(following) => only_me(&following.view),
            Role::Leaderless(view) | Role::Resigned(view) | Role::Rewinding(view) | Role::Rebuilding(view) => {
                only_me(view)
            }
            // The topic may have been deleted, and may yet be restored from this data.
            Role::Idle => true,
        }
    }

    fn on_log_result(&mut self, result: Input, op: LogOp, now: Now, effects: &mut Vec<Effect>) {
        let own = &mut self.own;
        match (op, result, &mut self.role) {
            (LogOp::AppendProduced(batch), Input::Appended, Role::Leader(leadership)) => {
                leadership.appended(batch, own, now, effects);
            }
            (LogOp::AppendProduced(batch), Input::AppendFailed { end }, Role::Leader(leadership))
                if end == batch.base =>
            {
                own.refused(&batch.request, now.at);
                if leadership.append_failed(batch, effects) {
                    self.resign(effects);
                }
            }
            (op @ (LogOp::AppendForeign(_) | LogOp::ResetForForeign(_)), result, Role::Leader(leadership)) => {
                self.outstanding = leadership.on_foreign_result(op, &result, own, now, effects);
            }
            (LogOp::Inherit(inheritance), result, Role::Leader(leadership)) => {
                leadership.inherited(*inheritance, &result, own, now, effects);
            }
            (LogOp::AppendPushed(push), Input::Appended, Role::Follower(following)) => {
                self.outstanding = following.appended(&push, own, now, effects);
            }
            (LogOp::AppendPushed(push), Input::AppendFailed { end }, Role::Follower(following)) => {
                following.append_failed(&push, end, own, now, effects);
            }
            (LogOp::Truncate { reset, forgotten }, Input::Truncated { start, end }, Role::Follower(following)) => {
                own.truncate(reset, start, end);
                if reset {
                    own.log.forgotten = forgotten;
                }
                own.high_watermark.overrule(end);
                own.high_watermark.advance(start);
                effects.push(own.moved());
                following.truncation_done(own, effects);
            }
            (LogOp::ResetForPush(push), Input::Truncated { start, end }, Role::Follower(following)) => {
                let deleted = own.deleted(start);
                own.truncate(true, start, end);
                own.inherit(deleted);
                following.inherited = Deleted::default();
                self.outstanding = following.reset_for_push(*push, own, now, effects);
            }
            (LogOp::Truncate { .. } | LogOp::ResetForPush(_), Input::TruncationFailed, Role::Follower(following)) => {
                following.truncation_failed(now, effects);
            }
            (LogOp::AdvanceForPush(push), Input::StartAdvanced { start }, Role::Follower(following)) => {
                own.start_advanced(start, effects);
                self.outstanding = following.advanced_for_push(*push, own, now, effects);
            }
            (LogOp::AdvanceStart { to, delete }, Input::StartAdvanced { start }, role) => {
                let is_untouched = start <= own.log.start;
                own.start_advanced(start, effects);
                match (role, delete) {
                    (Role::Follower(following), _) => following.start_advanced(to, own, now, effects),
                    // A refusal says that nothing was deleted. One that is half done waits for a repetition, or times out.
                    (Role::Leader(_), Some(delete)) if start < to && is_untouched => {
                        effects.push(Effect::DeleteReply { id: delete.id, outcome: Err(ErrorCode::DiskFull) });
                    }
                    (Role::Leader(leadership), Some(delete)) => leadership.deletes.push(delete),
                    _ => {}
                }
            }
            _ => effects.push(Effect::Fatal(FatalReason::Invariant("the result does not fit the log operation"))),
        }
    }

    /// When the next `Tick` is needed, even if no other input arrives.
    pub fn next_deadline(&self, now: Millis) -> Option<Millis> {
        let flush = self.view().and_then(|view| self.own.log.flush_due(view.config.flush_interval_ms));
        let role = match &self.role {
            Role::Leader(leadership) => leadership.next_deadline(&self.own, now),
            Role::Follower(following) => following.next_deadline(),
            _ => None,
        };
        flush.into_iter().chain(role).min()
    }

    fn view(&self) -> Option<&PartitionView> {
        match &self.role {
            Role::Idle => None,
            Role::Leaderless(view) | Role::Resigned(view) | Role::Rewinding(view) | Role::Rebuilding(view) => {
                Some(view)
            }
            Role::Leader(leadership) => Some(&leadership.view),
            Role::Follower(following) => Some(&following.view),
        }
    }

    /// Whether this replica knows the ISR, and that satisfies the durability rule.
    pub fn meets_rule(&self) -> bool {
        self.view().is_some_and(|view| view.satisfies(&view.isr))
    }

    /// This replica's role.
    pub fn role(&self) -> RoleName {
        match &self.role {
            Role::Idle | Role::Rewinding(_) | Role::Rebuilding(_) => RoleName::Idle,
            Role::Leaderless(_) => RoleName::Leaderless,
            Role::Leader(leadership) => RoleName::Leader(leadership.epoch()),
            Role::Follower(following) => RoleName::Follower(following.leader, following.epoch()),
            Role::Resigned(view) => RoleName::Resigned(view.leader_epoch),
        }
    }

    /// The latest epoch whose leader is known to have had all records of this log. None if the log has no epochs.
    pub fn agreed_epoch(&self) -> Option<LeaderEpoch> {
        self.own.agreed_epoch()
    }

    /// That epoch, if only it shows that a recovery or an unclean election has lost none of these records.
    pub fn agreement_to_keep(&self) -> Option<LeaderEpoch> {
        let last = self.own.log.last_epoch()?;
        self.own.agreed_in.filter(|agreed| *agreed > last && self.may_have_lost(last))
    }

    /// Whether a leader of the present incarnation is known to have had all records of this log.
    pub fn has_agreed(&self) -> bool {
        self.own.has_agreed
    }

    /// Whether a recovery or an election is known that may have lost records which the leader of this epoch had.
    pub fn may_have_lost(&self, epoch: LeaderEpoch) -> bool {
        self.view().is_some_and(|view| view.may_lack(epoch) || view.predates_unclean(epoch))
    }

    /// Whether no election or recovery can have lost records since this epoch, even while the cluster owned what it now mirrors.
    pub fn has_lost_nothing_since(&self, epoch: LeaderEpoch) -> bool {
        self.view().is_some_and(|view| view.unclean.epoch <= Some(epoch) && !view.may_lack(epoch))
    }

    /// An earlier process has kept this agreement.
    pub fn recall_agreement(&mut self, epoch: Option<LeaderEpoch>) {
        self.own.agreed_in = self.own.agreed_in.max(epoch);
    }

    /// How often the log was truncated. [`Input::Flushed`] names the generation in which the flush began.
    pub fn generation(&self) -> u64 {
        self.own.log.generation()
    }

    /// While nobody leads: the report for the active controller. To be sent again when another one becomes active.
    ///
    /// Under `flush.policy=sync` it waits for the flush, or a replica that has just caught up could be elected for committed records
    /// that are not on its disk.
    pub fn log_end_report(&self) -> Option<LogEndReport> {
        let Role::Leaderless(view) = &self.role else { return None };
        (!self.own.log.awaits_sync()).then(|| self.own.report(view.leader_epoch))
    }

    /// Whether an unclean election that health has reported explains the loss of the records from this offset on.
    pub fn is_given_up(&self, from: u64) -> bool {
        // A log that has followed the elected leader has no records left that the election gave up.
        let unclean = self
            .view()
            .map(|view| view.unclean)
            .filter(|unclean| self.own.agreed_epoch() < unclean.given_up_in.or(unclean.epoch));
        unclean.and_then(|unclean| unclean.given_up_from).is_some_and(|end| from <= end)
    }
}
