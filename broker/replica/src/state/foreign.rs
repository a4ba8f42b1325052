//! A leader whose log has batches of another cluster: appending them, who else may write, and what it reports about its log.
//!
//! Foreign batches keep their offsets and epochs. The leader tests them as a follower tests a push, and never judges their producers.
//! Its own epoch is far above theirs, so an epoch and an offset still name one batch, and the logs of its followers are compared as
//! always. A restore that skips damage keeps that true by appending only what continues the log of every replica.

use super::leader::{Leadership, epoch_refusal};
use super::own::{LogOp, Own};
use super::waiting::WaitingProduce;
use super::{Replica, Role};
use crate::effect::{Effect, FatalReason, ProduceOutcome};
use crate::foreign::ForeignView;
use crate::input::{Acks, BatchSpan, FollowerLog, ForeignBatches, Input, Produce, ToFollower};
use crate::lease::{Guard, Now};
use crate::limits::{FOREIGN_GAP_MAX, OPEN_TRANSACTIONS_MAX};
use crate::producers::transactions::{Marker, TransactionBatch, TransactionStep};
use log::epochs::EpochTable;
use protocol::error::ErrorCode;
use protocol::ids::LeaderEpoch;
use std::collections::{BTreeMap, BTreeSet};

/// What a leader's log looks like, for whoever copies another cluster's log into it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogShape {
    pub leader_epoch: LeaderEpoch,
    pub start: u64,
    /// Offset after the last record, committed or not.
    pub end: u64,
    pub epochs: EpochTable,
    /// Where each open transaction begins, by its producer.
    pub open: BTreeMap<i64, u64>,
    /// See [`log::Basis::salvaged_in`].
    pub salvaged_in: u32,
    /// A restore that skips damage may not append before all replicas have subscribed.
    pub awaits_replicas: bool,
}

/// Where the committed records of a partition end, as its leader knows under its lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CommittedEnd {
    pub leader_epoch: LeaderEpoch,
    pub log_start: u64,
    pub high_watermark: u64,
    /// Epoch of the batch before the high watermark.
    pub last_epoch: Option<LeaderEpoch>,
    /// The durability rule holds, and the log of every member of the maximal ISR ends at the high watermark. No clean election
    /// can then bring a further record to light.
    pub is_settled: bool,
    /// No transaction has a record or a marker from this offset on. None while one is open.
    pub plain_from: Option<u64>,
    /// Compaction may have removed tombstones and markers below this offset.
    pub forgotten: u64,
    /// It may have removed any records below this offset.
    pub compacted_to: u64,
    /// The number of the last rewind of this log.
    pub rewinds: u32,
    /// Where the committed batches begin that are not foreign, if there are any.
    pub own_start: Option<u64>,
}

/// What the state of a partition's link means for one of this cluster's own batches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Admission {
    /// The replica decides, as for any batch.
    Ordinary,
    /// It may be appended if the link's [`crate::foreign::LinkView::writing`] allows that.
    IfWriting,
    /// It is a marker for a log that another cluster or a restore writes. Nothing is left to end here.
    Delivered,
    Refused(ErrorCode),
}

impl Replica {
    /// What the applied image says about other clusters.
    pub fn foreign(&self) -> &ForeignView {
        &self.own.foreign
    }

    /// Whether the link lets a batch through to this replica. Markers need no permit and ignore the bound, because a transaction
    /// that is decided has to end.
    pub fn admission(&self, request: &Produce, now: Now) -> Admission {
        let foreign = &self.own.foreign;
        let is_marker = matches!(request.transaction, Some(TransactionBatch::Marker { .. }));
        let is_filled_from_outside =
            foreign.is_restoring || (foreign.is_mirror() && !self.is_marker_for_fenced_owner(request));
        match self.role {
            Role::Leader(_) if foreign.is_frozen() => Admission::Refused(ErrorCode::LinkClosed),
            Role::Leader(_) if foreign.is_restoring && !is_marker => Admission::Refused(ErrorCode::TopicRestoring),
            Role::Leader(_) if foreign.link.is_some() && !is_marker => Admission::IfWriting,
            // Without a lease, the cluster may have become the owner, and another leader may have the transaction.
            Role::Leader(_) if is_filled_from_outside && !now.permits(Guard::Lease) => {
                Admission::Refused(ErrorCode::LeaseExpired)
            }
            Role::Leader(_) if is_filled_from_outside => Admission::Delivered,
            Role::Leader(_) if !foreign.takes_writes() && !foreign.is_fenced() => {
                Admission::Refused(ErrorCode::LinkClosed)
            }
            _ => Admission::Ordinary,
        }
    }

    /// A fenced cluster still ends its own transactions. That includes aborts, since a coordinator that has not heard of the fencing
    /// may commit the next transaction. One that was fenced before it opened may also have foreign ones, which it leaves alone.
    fn is_marker_for_fenced_owner(&self, request: &Produce) -> bool {
        let Some(TransactionBatch::Marker { marker, .. }) = &request.transaction else { return false };
        let own = &self.own;
        let open = own.producers.transactions().open_of(marker.producer);
        let is_foreign = open.is_some_and(|(first, _)| own.is_from_before(first, own.foreign.own_markers_from()));
        own.foreign.is_fenced() && !is_foreign
    }

    /// The markers that this leader has to append before any other batch. No coordinator here knows of their transactions, so nobody
    /// else would ever end them.
    pub fn foreign_aborts(&self) -> Vec<Marker> {
        let own = &self.own;
        if !own.foreign.has_foreign_epochs() || !own.foreign.takes_writes() || !matches!(self.role, Role::Leader(_)) {
            return Vec::new();
        }
        // Once all foreign batches are deleted, `foreign_end` may lie inside one of this cluster's transactions. No foreign one is
        // open then, because their markers precede the first own batch.
        if own.log.epochs.entries().first().is_some_and(|first| first.epoch >= own.foreign.log.own_from.0) {
            return Vec::new();
        }
        own.producers.transactions().foreign_aborts(own.foreign_end())
    }

    /// The shape of the log, if this replica leads.
    pub fn log_shape(&self) -> Result<LogShape, ErrorCode> {
        let Role::Leader(leadership) = &self.role else { return Err(self.not_leading()) };
        let log = &self.own.log;
        let producers = self.own.producers.transactions().producers();
        let open = producers.filter_map(|(producer, known)| Some((producer, known.open?))).collect();
        Ok(LogShape {
            leader_epoch: leadership.epoch(),
            start: log.start,
            end: log.end,
            epochs: log.epochs.clone(),
            open,
            salvaged_in: log.basis.salvaged_in,
            awaits_replicas: leadership.may_contradict_a_replica(&self.own),
        })
    }

    /// Where the committed records end, if this replica leads, has a lease, and knows its high watermark.
    pub fn committed_end(&self, now: Now) -> Result<CommittedEnd, ErrorCode> {
        let Role::Leader(leadership) = &self.role else { return Err(self.not_leading()) };
        if !now.permits(Guard::Lease) {
            return Err(ErrorCode::LeaseExpired);
        }
        let own = &self.own;
        let high_watermark = leadership.known_high_watermark(own).ok_or(ErrorCode::OffsetNotAvailable)?;
        let ends_there = |id| match leadership.positions.reported(id) {
            Some(reported) => reported.log_end == high_watermark,
            None => id == own.id.me && own.log.end == high_watermark,
        };
        Ok(CommittedEnd {
            leader_epoch: leadership.epoch(),
            log_start: own.log.start,
            high_watermark,
            last_epoch: high_watermark.checked_sub(1).and_then(|last| own.log.epochs.epoch_at(last)).map(LeaderEpoch),
            is_settled: leadership.rule_satisfied && leadership.isr.maximal().all(ends_there),
            plain_from: own.producers.transactions().plain_from(),
            forgotten: own.log.forgotten,
            compacted_to: own.log.basis.end.max(own.log.forgotten),
            rewinds: own.log.provenance.rewinds,
            own_start: Some(own.foreign_end()).filter(|start| *start < high_watermark),
        })
    }

    pub(super) fn on_foreign(&mut self, foreign: ForeignBatches, now: Now, effects: &mut Vec<Effect>) {
        let Role::Leader(leadership) = &self.role else { return refuse(&foreign, self.not_leading(), effects) };
        if let Some(code) = leadership.foreign_refusal(&foreign, &self.own, now) {
            return refuse(&foreign, code, effects);
        }
        let own = &mut self.own;
        own.log.request_saves(true, effects);
        self.outstanding = Some(match foreign.batches.first().filter(|first| first.base < own.log.end) {
            Some(&BatchSpan { base: start, .. }) => {
                let forgotten = own.log.forgotten;
                effects.push(Effect::ResetForCopy { start, forgotten, keep_aside: false, overruled: None });
                LogOp::ResetForForeign(Box::new(foreign))
            }
            None => leadership.append_foreign(Box::new(foreign), own, effects),
        });
    }
}

impl Leadership {
    fn foreign_refusal(&self, foreign: &ForeignBatches, own: &Own, now: Now) -> Option<ErrorCode> {
        let checks = [
            (own.foreign.copies(), ErrorCode::WrongLinkState),
            (now.permits(Guard::Grace), ErrorCode::LeaseExpired),
            (self.rule_satisfied && !self.may_contradict_a_replica(own), ErrorCode::NotEnoughReplicas),
            (!self.has_too_many_waiting(), ErrorCode::Overloaded),
            (foreign.from == own.log.end, ErrorCode::OffsetOutOfRange),
            (continues(&foreign.batches, own), ErrorCode::CorruptMessage),
            // A restore takes whatever the cluster once had.
            (own.foreign.is_restoring || !opens_too_many(&foreign.batches, own), ErrorCode::NotInTransaction),
            // The controller raises the epochs once it hears of the other cluster's.
            (
                foreign.batches.last().is_some_and(|last| own.foreign.has_margin_over(last.epoch)),
                ErrorCode::UnknownLeaderEpoch,
            ),
        ];
        let failed = checks.into_iter().find(|(holds, _)| !holds).map(|(_, code)| code);
        epoch_refusal(Some(foreign.leader_epoch), self.epoch()).or(failed)
    }

    /// Whether a replica may have an uncommitted tail with other holes than this leader would leave. Epochs would not show that once
    /// this log is as long. So the first append of every leader but the first waits until all replicas, in the ISR or not, have
    /// subscribed, and so have truncated such a tail.
    fn may_contradict_a_replica(&self, own: &Own) -> bool {
        own.foreign.skips_damaged
            && self.epoch() != own.foreign.log.restored_below
            && own.log.end <= self.epoch_start
            && self.view.members.keys().any(|id| *id != own.id.me && self.positions.reported(*id).is_none())
    }

    fn append_foreign(&self, foreign: Box<ForeignBatches>, own: &mut Own, effects: &mut Vec<Effect>) -> LogOp {
        own.log.take_holes(foreign.salvaged_in, own.foreign.is_restoring, self.epoch());
        let (base, end) = (own.log.end, foreign.batches.last().map_or(own.log.end, |last| last.end));
        effects.push(Effect::Append { produced: false, base, end, leader_epoch: self.epoch() });
        LogOp::AppendForeign(foreign)
    }

    /// Takes the result of an operation on the log for foreign batches, and returns the next one.
    pub(super) fn on_foreign_result(
        &mut self,
        op: LogOp,
        result: &Input,
        own: &mut Own,
        now: Now,
        effects: &mut Vec<Effect>,
    ) -> Option<LogOp> {
        match (op, result) {
            (LogOp::ResetForForeign(foreign), &Input::Truncated { start, end }) => {
                let deleted = own.deleted(start);
                own.truncate(true, start, end);
                own.inherit(deleted);
                return Some(self.append_foreign(foreign, own, effects));
            }
            (LogOp::ResetForForeign(foreign), Input::TruncationFailed) => {
                refuse(&foreign, ErrorCode::DiskFull, effects)
            }
            (LogOp::AppendForeign(foreign), Input::Appended) => {
                let was_reset = own.log.end < foreign.from;
                own.appended(&foreign.batches, now.at);
                let (ForeignBatches { id, deadline, from, .. }, end) = (*foreign, own.log.end);
                let waiting = WaitingProduce { id, base: end, end, deadline, append_time_ms: None };
                self.wait(Acks::All, waiting, own, now, effects);
                if was_reset {
                    return own.advance_start(from, None, effects);
                }
            }
            (LogOp::AppendForeign(foreign), &Input::AppendFailed { end }) => {
                let (whole, rest) = foreign.batches.split_at(foreign.batches.partition_point(|batch| batch.end <= end));
                own.appended(whole, now.at);
                // The gap before the batch that failed may have been filled.
                if let Some(failed) = rest.first().filter(|_| own.log.end < end) {
                    let (base, epoch) = (own.log.end, own.log.last_epoch().unwrap_or(failed.epoch));
                    own.appended(&[BatchSpan { base, end, epoch, sequence: None, transaction: None }], now.at);
                }
                own.high_watermark.overrule(end);
                self.epoch_start = self.epoch_start.min(end);
                refuse(&foreign, ErrorCode::DiskFull, effects);
            }
            _ => effects.push(Effect::Fatal(FatalReason::Invariant("the result does not fit the foreign batches"))),
        }
        None
    }

    /// The answer to a follower whose last epoch is foreign, and begins later in this log than the follower's log ends. The other
    /// cluster has compacted the first batches of that epoch between the two copies. They were never committed here.
    pub(super) fn truncate_before_gap(&self, s: &FollowerLog, own: &Own) -> Option<ToFollower> {
        let theirs = s.last_epoch.filter(|last| *last < own.foreign.log.own_from)?;
        let ours = own.log.epochs.epoch_at(s.log_end.checked_sub(1)?).filter(|ours| *ours < theirs.0)?;
        let end = own.log.epochs.end_offset_for(ours, own.log.end).end;
        Some(ToFollower::Diverged { leader_epoch: self.epoch(), epoch: Some(LeaderEpoch(ours)), end })
    }
}

/// Whether the batches continue the log in offsets and epochs. They may have gaps, because the other cluster may compact its log
/// whatever the configs here say. An empty log may start inside the first batch, as the other cluster's does after a deletion.
fn continues(batches: &[BatchSpan], own: &Own) -> bool {
    let Some(first) = batches.first().filter(|first| first.end > own.log.end) else { return false };
    let is_empty = own.log.start == own.log.end;
    let mut end = if is_empty { own.log.end.min(first.base) } else { own.log.end };
    let mut epoch = own.log.last_epoch().unwrap_or_default();
    let mut skipped = 0_u64;
    for batch in batches {
        let Some(gap) = batch.base.checked_sub(end) else { return false };
        skipped = skipped.saturating_add(gap);
        if skipped > FOREIGN_GAP_MAX || batch.end <= batch.base || batch.epoch < epoch {
            return false;
        }
        (end, epoch) = (batch.end, batch.epoch);
    }
    true
}

/// Whether the batches would leave more transactions open than producers may open here. A log that has more may still end them.
fn opens_too_many(batches: &[BatchSpan], own: &Own) -> bool {
    let transactions = own.producers.transactions();
    if transactions.open_at_most() + batches.len() <= OPEN_TRANSACTIONS_MAX {
        return false;
    }
    let mut open: BTreeSet<i64> = transactions.producers().filter_map(|(id, known)| known.open.map(|_| id)).collect();
    let limit = open.len().max(OPEN_TRANSACTIONS_MAX);
    for step in batches.iter().filter_map(|batch| batch.transaction) {
        match step {
            TransactionStep::Records { producer, .. } => open.insert(producer),
            TransactionStep::End(marker) => open.remove(&marker.producer),
        };
    }
    open.len() > limit
}

fn refuse(foreign: &ForeignBatches, code: ErrorCode, effects: &mut Vec<Effect>) {
    effects.push(Effect::Reply { id: foreign.id, outcome: ProduceOutcome::Refused(code) });
}
