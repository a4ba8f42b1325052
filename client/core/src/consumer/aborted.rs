//! Leaves out the records of aborted transactions. Pure.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use protocol::batch::Header;
use protocol::rpc::pb::data::v1 as pb;

/// An aborted transaction. It consists of its producer's records from offset `first` up to the abort marker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Transaction {
    producer: i64,
    first: u64,
    marker: u64,
}

/// The aborted transactions that have records among fetched batches.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Aborted(Vec<Transaction>);

impl From<Vec<pb::AbortedTransaction>> for Aborted {
    fn from(transactions: Vec<pb::AbortedTransaction>) -> Self {
        let one = |transaction: pb::AbortedTransaction| Transaction {
            producer: transaction.producer_id,
            first: transaction.first_offset,
            marker: transaction.marker_offset,
        };
        let mut all: Vec<Transaction> = transactions.into_iter().map(one).collect();
        all.sort_unstable();
        Self(all)
    }
}

impl Aborted {
    /// Whether a batch belongs to an aborted transaction.
    pub(super) fn has(&self, batch: &Header) -> bool {
        if !batch.attributes.is_transactional() || self.0.is_empty() {
            return false;
        }
        // A producer's transactions do not overlap, so only its last one that starts at or before the batch can contain it.
        let at = |transaction: &Transaction| (transaction.producer, transaction.first);
        let after = self.0.partition_point(|transaction| at(transaction) <= (batch.producer_id, batch.base_offset));
        let last = after.checked_sub(1).map(|last| self.0[last]);
        last.is_some_and(|last| last.producer == batch.producer_id && batch.base_offset < last.marker)
    }
}
