//! A leader's checks that keep a producer's next transaction apart from an older one that is still open here.
//!
//! The older one's marker may be on its way after a topic was restored, or lost in an unclean election. Under `transaction.version` 2
//! the producer epoch tells the two apart. Under version 1 nothing in the log does, so a transaction that was open when the log may
//! have lost records takes no further batch or marker until its coordinator has said which one it is.

use super::own::Own;
use super::{Replica, Role};
use crate::input::Produce;
use crate::lease::{Guard, Now};
use crate::limits::UNCONFIRMED_WITHOUT_LEASE_MS;
use crate::producers::Verdict;
use crate::producers::transactions::{Confirmation, Marker, OpenTransaction, TransactionBatch};
use protocol::error::ErrorCode;
use protocol::ids::LeaderEpoch;
use protocol::limits::TRANSACTION_TRUST_MS;

/// An open transaction whose marker is lost, or may be, so that its outcome is unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Orphan {
    pub open: OpenTransaction,
    /// It may also be the transaction of the batch or marker that has to wait.
    pub may_be_current: bool,
    /// The marker that aborts it, if the coordinators cannot be asked.
    pub abort: Option<Marker>,
}

impl Own {
    /// Whether a producer's open transaction may have ended without a marker here, so its next batch needs a confirmation. Before this
    /// leadership, the marker may have been lost, or deferred while the topic was deleted. And a coordinator that has lost records may have
    /// forgotten this partition. A batch that was confirmed since rules both out.
    fn may_lack_marker(&self, producer: i64, leader_epoch: LeaderEpoch) -> bool {
        self.producers.transactions().open_of(producer).is_some_and(|(first, _)| {
            let last = self.producers.end_of(producer).map_or(first, |end| end.saturating_sub(1).max(first));
            last < self.end_below(leader_epoch) || (leader_epoch, last) < self.coordinators_lost_at
        })
    }

    /// The leader epoch and offset of a record, even a deleted one. If its epoch is forgotten, those of the first record whose epoch is not.
    fn position_of(&self, offset: u64) -> Option<(LeaderEpoch, u64)> {
        if let Some(epoch) = self.log.epochs.epoch_at(offset) {
            return Some((LeaderEpoch(epoch), offset));
        }
        let history = self.log.epochs.history_below(self.log.end);
        let known = history.iter().rfind(|known| known.start <= offset).or(history.first())?;
        Some((LeaderEpoch(known.epoch), offset.max(known.start)))
    }

    /// Refuses a batch whose producer may have been fenced since a coordinator last confirmed its transaction.
    pub(super) fn unconfirmed(&self, request: &Produce, leader_epoch: LeaderEpoch, now: Now) -> Option<ErrorCode> {
        let TransactionBatch::Records { producer, confirmation, .. } = request.transaction? else { return None };
        let is_confirmed = match confirmation {
            Some(given) => given.is_from(leader_epoch, self.coordinator_losses),
            None => !self.may_lack_marker(producer, leader_epoch),
        };
        // Without a lease it may have missed an unclean election. The new coordinator lets no successor begin for this long.
        let known_at = confirmation.map_or(0, |given| given.issued_at).max(now.lease.valid_until);
        let is_recent = now.at.saturating_sub(known_at) < TRANSACTION_TRUST_MS;
        (!is_confirmed || !is_recent).then_some(ErrorCode::UnconfirmedTransaction)
    }
}

impl Replica {
    /// Issues the confirmation token for the next batch of a producer's transaction. None if the transaction is certainly
    /// open here, so its coordinator need not be asked. `bumps_epoch` says whether the producer's epoch rises with each
    /// transaction.
    pub fn confirmation(
        &self,
        producer: (i64, i16),
        bumps_epoch: bool,
        now: Now,
    ) -> Result<Option<Confirmation>, ErrorCode> {
        let Role::Leader(leadership) = &self.role else { return Err(self.not_leading()) };
        let (own, transactions) = (&self.own, self.own.producers.transactions());
        let ambiguous = transactions.open_of(producer.0).filter(|(_, known)| !bumps_epoch && known.epoch == producer.1);
        // Only its token tells `orphan_before` that a batch is of version 1.
        let is_inherited = ambiguous.is_some_and(|(first, _)| first < own.end_below(leadership.epoch()));
        // After the grace time the batch is refused anyway.
        let is_out_of_touch =
            now.at.saturating_sub(now.lease.valid_until) >= UNCONFIRMED_WITHOUT_LEASE_MS && now.permits(Guard::Grace);
        let needed = match ambiguous {
            // Nobody can be asked. This makes the producer abort, so that its transaction does not commit without these records.
            Some((first, _)) if !leadership.view.config.replaces_markers && self.is_before_unclean_election(first) => {
                return Err(ErrorCode::NotInTransaction);
            }
            _ if is_inherited || is_out_of_touch || own.may_lack_marker(producer.0, leadership.epoch()) => {
                Some(Confirmation::new(leadership.epoch(), own.log.end, bumps_epoch))
            }
            _ => transactions.confirmation(producer, bumps_epoch, leadership.epoch(), own.log.end),
        };
        Ok(needed.map(|token| token.issued(now.at, own.coordinator_losses)))
    }

    /// The transaction that has to end first, because this batch or marker may belong to a later one.
    pub fn orphan_before(&self, request: &Produce, now: Now) -> Option<Orphan> {
        let Role::Leader(leadership) = &self.role else { return None };
        let (producer, records_epoch, marker, shares_epoch) = match request.transaction? {
            TransactionBatch::Records { producer, epoch, confirmation } => {
                (producer, epoch, None, confirmation.is_some_and(|given| !given.bumps_epoch()))
            }
            // A coordinator's own abort raises the epoch under either version.
            TransactionBatch::Marker { marker, bumps_epoch } => (
                marker.producer,
                marker.epoch.saturating_sub(bumps_epoch.into()),
                Some(marker),
                !(bumps_epoch && marker.commit),
            ),
        };
        let open = self.open_transaction(producer)?;
        let may_ask = leadership.view.config.replaces_markers && self.may_end(&open);
        let is_ambiguous = match may_ask {
            true => shares_epoch && open.is_suspect,
            false => {
                marker.is_some_and(|marker| marker.epoch == open.epoch) && self.is_before_unclean_election(open.first)
            }
        };
        let is_later = records_epoch > open.epoch;
        // Only a batch that the coordinator has confirmed shows that no marker is on its way.
        if !(is_later || is_ambiguous) || self.own.judge(request, leadership.epoch(), now) != Verdict::Append {
            return None;
        }
        let coordinator_epoch =
            marker.map_or_else(|| self.coordinator_epoch(producer), |marker| marker.coordinator_epoch);
        let abort = (!may_ask).then_some(Marker { producer, epoch: open.epoch, coordinator_epoch, commit: false });
        Some(Orphan { open, may_be_current: !is_later, abort })
    }

    /// That of the marker before a producer's open transaction.
    fn coordinator_epoch(&self, producer: i64) -> i32 {
        let open = self.own.producers.transactions().open_of(producer);
        open.and_then(|(_, known)| known.marker_after(self.own.foreign_end()))
            .map_or(0, |last| last.coordinator_epoch.max(0))
    }

    /// A cluster that has lost its link to a failover still ends its own transactions.
    fn may_end(&self, open: &OpenTransaction) -> bool {
        let foreign = &self.own.foreign;
        foreign.takes_writes()
            || foreign.is_fenced()
                && !foreign.is_frozen()
                && !self.own.is_from_before(open.first, foreign.own_markers_from())
    }

    /// The open transactions that coordinators of this cluster have to end, if this replica leads.
    pub fn open_transactions(&self) -> Vec<OpenTransaction> {
        let transactions = self.own.producers.transactions();
        if transactions.open_at_most() == 0 || !self.own.foreign.takes_writes() || !self.foreign_aborts().is_empty() {
            return Vec::new();
        }
        transactions.producers().filter_map(|(producer, _)| self.open_transaction(producer)).collect()
    }

    fn open_transaction(&self, producer: i64) -> Option<OpenTransaction> {
        let (Role::Leader(leadership), producers) = (&self.role, &self.own.producers) else { return None };
        let (first, known) = producers.transactions().open_of(producer)?;
        let (end, leader_epoch) = (producers.end_of(producer), leadership.epoch());
        let view = &leadership.view;
        let (written_in, offset) =
            self.own.position_of(first).unwrap_or_else(|| (leader_epoch, first.max(self.own.log.start)));
        // The marker may be deleted. If its epoch is forgotten too, that was at most the transaction's.
        let epoch_of = |base: u64| {
            self.own.log.epochs.history_below(base + 1).last().map_or(written_in, |last| LeaderEpoch(last.epoch))
        };
        let own_from = self.own.end_below(self.own.foreign.own_markers_from());
        let previous = known.last.filter(|last| last.marker.epoch == known.epoch && last.base >= own_from);
        Some(OpenTransaction {
            producer,
            epoch: known.epoch,
            first,
            end,
            leader_epoch,
            position: (written_in, offset),
            previous_marker: previous.map(|last| (epoch_of(last.base), last.base)),
            is_suspect: Some(written_in) < view.unclean.epoch || view.predates_lossy_recovery(written_in),
        })
    }

    /// Whether a transaction is still as [`Self::open_transactions`] has listed it.
    pub fn is_unchanged(&self, open: &OpenTransaction) -> bool {
        self.may_end(open) && self.open_transaction(open.producer) == Some(*open)
    }

    /// The marker that replaces a lost one. None if the transaction has ended or changed since it was listed.
    pub fn replacement_marker(&self, open: &OpenTransaction, commit: bool) -> Option<Marker> {
        let OpenTransaction { producer, epoch, .. } = *open;
        self.is_unchanged(open).then(|| Marker {
            producer,
            epoch,
            coordinator_epoch: self.coordinator_epoch(producer),
            commit,
        })
    }

    /// Whether this replica leads, and an unclean election has given up records after this offset.
    fn is_before_unclean_election(&self, offset: u64) -> bool {
        let Role::Leader(leadership) = &self.role else { return false };
        // An epoch is also marked if a replica was merely late for a comparison of logs. That gives no records up.
        let unclean = leadership.view.unclean;
        unclean.given_up_from.is_some_and(|end| offset < end)
            && unclean.epoch.is_some_and(|epoch| self.own.is_from_before(offset, epoch))
    }
}
