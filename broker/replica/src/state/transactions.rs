//! A leader's checks that keep a producer's next transaction apart from an older one that is still open here.
//!
//! The older one's marker may be on its way after a topic was restored, or lost in an unclean election. Under `transaction.version` 2
//! the producer epoch tells the two apart. Under version 1 nothing in the log does, so a transaction that was open at an unclean
//! election can only be aborted.

use super::{Replica, Role};
use crate::input::Produce;
use crate::lease::Now;
use crate::producers::Verdict;
use crate::producers::transactions::{Confirmation, Marker, TransactionBatch};
use protocol::error::ErrorCode;

/// An open transaction whose marker is lost, or may be, so that its outcome is unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Orphan {
    /// Its first offset.
    pub first: u64,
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

    /// The transaction that has to be aborted first, because this batch or marker may belong to a later one.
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
        Some(Orphan { first, abort: Marker { producer, epoch: known.epoch, coordinator_epoch, commit: false } })
    }

    fn is_before_unclean_election(&self, offset: u64) -> bool {
        let Role::Leader(leadership) = &self.role else { return false };
        // An epoch is also marked if a replica was merely late for a comparison of logs. That gives no records up.
        let unclean = leadership.view.unclean;
        unclean.given_up_from.is_some_and(|end| offset < end)
            && unclean.epoch.is_some_and(|epoch| self.own.is_from_before(offset, epoch))
    }
}
