//! This cluster's own writes to a partition that has a link or foreign batches, and the markers that a leader writes by itself.
//!
//! Invariants: a producer's batch is appended only while the link allows writing, and acknowledged only if it still does when the
//! answer leaves. No batch is appended while a foreign transaction is open, or an orphaned one of the same producer.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use log::LogError;
use protocol::error::ErrorCode;
use protocol::ids::{LeaderEpoch, Millis};
use protocol::metadata::links::Writing;
use std::collections::{BTreeSet, VecDeque};

use super::io::{Need, PartitionIo};
use super::unknown_outcomes::UnknownOutcome;
use super::{Partition, markers};
use crate::limits::{FOREIGN_ABORT_RETRY_MS, MARKER_MS};
use broker_replica::effect::ProduceOutcome;
use broker_replica::foreign::write_refusal;
use broker_replica::input::{Acks, Produce, RequestId};
use broker_replica::lease::{Guard, Now};
use broker_replica::limits::PENDING_ANSWERS_MAX;
use broker_replica::transactions::{Marker, OpenTransaction, Ruling, TransactionBatch};
use broker_replica::{Admission, RoleName};

/// The request of a marker that the leader writes by itself. Nobody waits for its answer.
const OWN_REQUEST: RequestId = RequestId(u64::MAX);

#[derive(Debug, Default)]
pub(super) struct WritingState {
    /// Unanswered requests of a linked partition that are not a producer's: markers, foreign batches and leader checks.
    exempt: BTreeSet<RequestId>,
    /// Answers that the throttle holds back, with the times at which they leave, in order.
    delayed: VecDeque<(Millis, RequestId, ProduceOutcome)>,
    /// When to try again to abort foreign transactions.
    abort_at: Option<Millis>,
    /// Orphaned transactions that hold up their producers.
    orphans: BTreeSet<OpenTransaction>,
    /// The first offsets of suspects that have turned out to be their producers' current transactions. That holds for one leader epoch.
    cleared: BTreeSet<(LeaderEpoch, u64)>,
}

impl WritingState {
    pub(super) fn exempt(&mut self, id: RequestId) {
        self.exempt.insert(id);
    }

    pub(super) fn next_deadline(&self) -> Option<Millis> {
        self.delayed.front().map(|(due, ..)| *due).into_iter().chain(self.abort_at).min()
    }

    fn is_cleared(&self, open: &OpenTransaction) -> bool {
        self.cleared.contains(&(open.leader_epoch, open.first))
    }

    pub(super) fn shrink(&mut self) {
        self.delayed.shrink_to_fit();
    }
}

impl Partition {
    /// Why no producer may write here now, as far as a link or a restore is concerned.
    pub fn link_refusal(&self, now: Now, out: &dyn PartitionIo) -> Option<ErrorCode> {
        let foreign = self.replica.foreign();
        foreign.closure().or_else(|| write_refusal(out.writing(&foreign.link?, self.at, now.at)))
    }

    /// Whether a batch may go on to the replica. If not, it has been answered.
    pub(super) fn admits(&mut self, request: &Produce, now: Now, out: &mut dyn PartitionIo) -> bool {
        let refusal = match self.replica.admission(request, now) {
            Admission::Ordinary => {
                if self.replica.foreign().link.is_some() {
                    self.writing.exempt(request.id);
                }
                None
            }
            Admission::IfWriting => self.link_refusal(now, out),
            Admission::Refused(code) => Some(code),
            Admission::Delivered => {
                let (base, guard) = (self.log.end_offset(), Guard::Lease);
                self.send(request.id, ProduceOutcome::Written { base, guard, append_time_ms: None }, out);
                return false;
            }
        };
        let refusal = refusal.or_else(|| (!self.abort_foreign(now, out)).then_some(ErrorCode::LinkClosed));
        let refusal =
            refusal.or_else(|| (!self.passes_orphans(request, now, out)).then_some(ErrorCode::UnconfirmedTransaction));
        if let Some(code) = refusal {
            self.refuse(request, code, now, out);
        }
        refusal.is_none()
    }

    /// Aborts the open foreign transactions, if this replica leads and takes writes. False: some are still open.
    pub(super) fn abort_foreign(&mut self, now: Now, out: &mut dyn PartitionIo) -> bool {
        self.writing.abort_at = None;
        let aborts = self.replica.foreign_aborts();
        if aborts.is_empty() {
            return true;
        }
        if now.permits(Guard::Lease) && out.has_room(self.at, Need::Coordination) {
            for marker in &aborts {
                self.append_marker(marker, now, out);
            }
        }
        if self.replica.foreign_aborts().is_empty() {
            tracing::info!(partition = %self.at, count = aborts.len(), "aborted the open transactions of the other cluster");
            return true;
        }
        self.writing.abort_at = Some(now.at.saturating_add(FOREIGN_ABORT_RETRY_MS));
        false
    }

    /// False if this batch or marker has to wait, because it could join an older transaction to its own. That one is aborted instead if
    /// the coordinators cannot be asked about it.
    fn passes_orphans(&mut self, request: &Produce, now: Now, out: &mut dyn PartitionIo) -> bool {
        let Some(orphan) = self.replica.orphan_before(request, now) else { return true };
        if orphan.may_be_current && self.writing.is_cleared(&orphan.open) {
            return true;
        }
        let Some(abort) = orphan.abort else {
            self.writing.orphans.retain(|open| self.replica.is_unchanged(open));
            self.writing.orphans.insert(orphan.open);
            return false;
        };
        let end = self.log.end_offset();
        self.append_marker(&abort, now, out);
        let is_aborted = self.log.end_offset() > end;
        if is_aborted {
            tracing::warn!(partition = %self.at, producer = abort.producer, first_offset = orphan.open.first, marker_offset = end, "aborted a transaction whose outcome is unknown here: it may be committed in other partitions");
        }
        is_aborted
    }

    /// The open transactions if this replica leads, each with whether there is a sign that its marker is lost.
    pub fn open_transactions(&self) -> impl Iterator<Item = (OpenTransaction, bool)> {
        let orphans = self.writing.orphans.iter().filter(|open| self.replica.is_unchanged(open));
        let others = self.replica.open_transactions().into_iter().filter(|open| !self.writing.orphans.contains(open));
        orphans
            .map(|open| (*open, true))
            .chain(others.map(|open| (open, open.is_suspect && !self.writing.is_cleared(&open))))
    }

    /// Ends a transaction whose marker is lost, or lets a suspect go on. Nothing happens if it has ended or changed since it was listed.
    pub fn replace_marker(&mut self, open: &OpenTransaction, ruling: Ruling, now: Now, out: &mut dyn PartitionIo) {
        if ruling == Ruling::Open {
            if open.is_suspect && self.replica.is_unchanged(open) {
                self.writing.cleared.retain(|(epoch, _)| *epoch == open.leader_epoch);
                self.writing.cleared.insert((open.leader_epoch, open.first));
            }
            return;
        }
        let may_write =
            now.permits(Guard::Lease) && out.has_room(self.at, Need::Coordination) && self.abort_foreign(now, out);
        let (commit, end) = (ruling == Ruling::Commit, self.log.end_offset());
        let Some(marker) = self.replica.replacement_marker(open, commit).filter(|_| may_write) else { return };
        if ruling == Ruling::Unknown {
            let offsets = open.first..open.end.unwrap_or(end);
            match (UnknownOutcome { at: self.at, producer: open.producer, offsets }).report(&self.data) {
                Ok(()) => {}
                // The transaction stays open, and is asked about again.
                Err(LogError::DiskFull { .. }) => return,
                Err(error) => return self.fail("reporting a transaction", &error, out),
            }
        }
        self.append_marker(&marker, now, out);
        if self.log.end_offset() > end {
            tracing::warn!(partition = %self.at, producer = open.producer, first_offset = open.first, marker_offset = end, commit, "ended a transaction that lacked its marker");
        }
    }

    fn append_marker(&mut self, marker: &Marker, now: Now, out: &mut dyn PartitionIo) {
        let batch = markers::batch_of(marker, out.wall_ms());
        let request = Produce {
            id: OWN_REQUEST,
            // The marker is appended even if the durability rule does not hold, as the first own batch may be.
            acks: Acks::None,
            deadline: now.at.saturating_add(MARKER_MS),
            leader_epoch: None,
            offsets: 1,
            bytes: u32::try_from(batch.len()).unwrap_or(u32::MAX),
            sequence: None,
            append_time_ms: None,
            objection: None,
            is_by_id: false,
            transaction: Some(TransactionBatch::Marker { marker: *marker, bumps_epoch: false }),
        };
        self.append_own(request, batch, now, out);
    }

    /// Answers a request, now or after the throttle's delay.
    pub(super) fn answer(&mut self, id: RequestId, outcome: ProduceOutcome, now: Now, out: &mut dyn PartitionIo) {
        if id == OWN_REQUEST {
            return;
        }
        let is_exempt = self.writing.exempt.remove(&id) || matches!(outcome, ProduceOutcome::Refused(_));
        let Some(link) = self.replica.foreign().link.filter(|_| !is_exempt) else { return self.send(id, outcome, out) };
        match out.writing(&link.for_answers(), self.at, now.at) {
            Writing::Throttled { left_ms } if self.writing.delayed.len() < PENDING_ANSWERS_MAX => {
                let earliest = self.writing.delayed.back().map_or(0, |(due, ..)| *due);
                let due = now.at.saturating_add(link.throttle_ms(left_ms)).max(earliest);
                self.writing.delayed.push_back((due, id, outcome));
            }
            writing => self.send(id, acknowledged(outcome, writing), out),
        }
    }

    /// Sends the delayed answers that are due. All of them are once the throttle or the leadership has ended.
    pub(super) fn release_answers(&mut self, now: Now, out: &mut dyn PartitionIo) {
        while let Some(&(due, id, outcome)) = self.writing.delayed.front() {
            let link = self.replica.foreign().link;
            let writing = link.map_or(Writing::Allowed, |link| out.writing(&link.for_answers(), self.at, now.at));
            let leads = matches!(self.replica.role(), RoleName::Leader(_));
            if now.at < due && leads && matches!(writing, Writing::Throttled { .. }) {
                return;
            }
            self.writing.delayed.pop_front();
            let outcome = match outcome {
                // This guard means acks=all, and the ISR may have shrunk during the delay.
                ProduceOutcome::Written { guard: Guard::Grace, .. } if !self.replica.meets_rule() => {
                    ProduceOutcome::Refused(ErrorCode::NotEnoughReplicasAfterAppend)
                }
                outcome => acknowledged(outcome, writing),
            };
            self.send(id, outcome, out);
        }
    }

    fn send(&self, id: RequestId, outcome: ProduceOutcome, out: &mut dyn PartitionIo) {
        out.reply(self.at, id, outcome, self.replica.shown_state());
    }
}

/// The answer for a batch that is in the log. If the other cluster may have taken over, nobody knows whether the batch will survive.
fn acknowledged(outcome: ProduceOutcome, writing: Writing) -> ProduceOutcome {
    if writing.is_allowed() { outcome } else { ProduceOutcome::Refused(ErrorCode::NotEnoughReplicasAfterAppend) }
}
