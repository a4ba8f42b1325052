//! A leader's checks that keep a producer's next transaction apart from an older one that is still open here.
//!
//! The older one's marker may be on its way after a topic was restored, or lost in an unclean election. Under `transaction.version` 2
//! the producer epoch tells the two apart. Under version 1 nothing in the log does, so a transaction that was open at an unclean
//! election takes no further batch, and commits only if its coordinator says so.

use super::{Replica, Role};
use crate::input::Produce;
use crate::lease::Now;
use crate::limits::ORPHAN_PATIENCE_MS;
use crate::producers::Verdict;
use crate::producers::transactions::{Confirmation, Marker, OpenTransaction, TransactionBatch};
use protocol::error::ErrorCode;
use protocol::ids::Millis;

/// An open transaction whose marker is lost, or may be, so that its outcome is unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Orphan {
    pub open: OpenTransaction,
    /// How long its outcome is waited for before it is aborted. None: until the coordinators have answered.
    pub patience_ms: Option<Millis>,
    /// The marker that aborts it.
    pub abort: Marker,
}

impl Replica {
    /// Issues the confirmation token for the next batch of a producer's transaction. None if the transaction is already
    /// open here, so its coordinator need not be asked. `bumps_epoch` says whether the producer's epoch rises with each
    /// transaction.
    pub fn confirmation(&self, producer: (i64, i16), bumps_epoch: bool) -> Result<Option<Confirmation>, ErrorCode> {
        let Role::Leader(leadership) = &self.role else { return Err(self.not_leading()) };
        let (own, transactions) = (&self.own, self.own.producers.transactions());
        let ambiguous = transactions.open_of(producer.0).filter(|(_, known)| !bumps_epoch && known.epoch == producer.1);
        match ambiguous {
            // This makes the producer abort, so that its transaction does not commit without these records.
            Some((first, _)) if self.is_before_unclean_election(first) => Err(ErrorCode::NotInTransaction),
            // The topic may have been deleted meanwhile. The coordinator confirms nothing while a marker for it is deferred.
            Some((first, _)) if first < own.end_below(leadership.epoch()) => {
                Ok(Some(Confirmation::new(leadership.epoch(), own.log.end, bumps_epoch)))
            }
            _ => Ok(transactions.confirmation(producer, bumps_epoch, leadership.epoch(), own.log.end)),
        }
    }

    /// The transaction that has to end first, because this batch or marker may belong to a later one.
    pub fn orphan_before(&self, request: &Produce, now: Now) -> Option<Orphan> {
        let Role::Leader(leadership) = &self.role else { return None };
        let (producer, records_epoch, marker) = match request.transaction? {
            TransactionBatch::Records { producer, epoch, .. } => (producer, epoch, None),
            TransactionBatch::Marker { marker, bumps_epoch } => {
                (marker.producer, marker.epoch.saturating_sub(bumps_epoch.into()), Some(marker))
            }
        };
        let (first, known) = self.own.producers.transactions().open_of(producer)?;
        let is_ambiguous = marker.is_some_and(|marker| marker.epoch == known.epoch);
        let may_be_later = records_epoch > known.epoch || is_ambiguous && self.is_before_unclean_election(first);
        // Only a batch that the coordinator has confirmed shows that no marker is on its way.
        if !may_be_later || self.own.judge(request, leadership.epoch(), now.at) != Verdict::Append {
            return None;
        }
        let newest = marker.or_else(|| known.marker_after(self.own.foreign_end()));
        let coordinator_epoch = newest.map_or(0, |marker| marker.coordinator_epoch);
        let abort = Marker { producer, epoch: known.epoch, coordinator_epoch, commit: false };
        // No coordinator reports a commit in an epoch that has an abort.
        let may_learn =
            leadership.view.config.replaces_markers && self.own.foreign.takes_writes() && marker != Some(abort);
        let patience_ms = if may_learn { is_ambiguous.then_some(ORPHAN_PATIENCE_MS) } else { Some(0) };
        Some(Orphan { open: self.open_transaction(producer)?, patience_ms, abort })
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
        Some(OpenTransaction { producer, epoch: known.epoch, first, end, leader_epoch })
    }

    /// Whether a transaction is still as [`Self::open_transactions`] has listed it.
    pub fn is_unchanged(&self, open: &OpenTransaction) -> bool {
        self.own.foreign.takes_writes() && self.open_transaction(open.producer) == Some(*open)
    }

    /// The marker that replaces a lost one. None if the transaction has ended or changed since it was listed.
    pub fn replacement_marker(&self, open: &OpenTransaction, commit: bool) -> Option<Marker> {
        let OpenTransaction { producer, epoch, .. } = *open;
        let (_, known) = self.own.producers.transactions().open_of(producer).filter(|_| self.is_unchanged(open))?;
        let coordinator_epoch = known.marker_after(self.own.foreign_end()).map_or(0, |last| last.coordinator_epoch);
        Some(Marker { producer, epoch, coordinator_epoch, commit })
    }

    /// Whether this replica leads, and an unclean election has given up records after this offset.
    pub fn is_before_unclean_election(&self, offset: u64) -> bool {
        let Role::Leader(leadership) = &self.role else { return false };
        // An epoch is also marked if a replica was merely late for a comparison of logs. That gives no records up.
        let unclean = leadership.view.unclean;
        unclean.given_up_from.is_some_and(|end| offset < end)
            && unclean.epoch.is_some_and(|epoch| self.own.is_from_before(offset, epoch))
    }
}
