//! Lists the aborted transactions of a response, each with its first batch in that response, or else with its marker.
//!
//! KafkaJS takes at most one entry from the list for each record. If two entries began before the same record, it would deliver aborted
//! records, or take an entry after its marker and drop that producer's committed ones. Other clients skip the same records either way.

use bytes::Bytes;
use kafka::messages::AbortedTransaction as Entry;
use protocol::batch::{self, Header};
use std::collections::BTreeSet;

use broker_replica::aborted::AbortedTransaction;
use broker_replica::transactions::TransactionStep;

/// The list for these batches, in the order of its offsets.
pub(super) fn list(aborted: &[AbortedTransaction], batches: &Bytes) -> Vec<Entry> {
    if aborted.is_empty() {
        return Vec::new();
    }
    let written: BTreeSet<(i64, u64)> = batch::batches(batches)
        .filter_map(|batch| Header::parse(&batch.ok()?).ok())
        .filter(|header| TransactionStep::of_records(header).is_some())
        .map(|header| (header.producer_id, header.base_offset))
        .collect();
    let entry = |&AbortedTransaction { first, producer, marker }: &AbortedTransaction| {
        // What the producer has written after the marker belongs to another transaction.
        let next = written.range((producer, first)..=(producer, u64::MAX)).next();
        Entry { producer_id: producer, first_offset: next.map_or(marker, |(_, base)| marker.min(*base)).cast_signed() }
    };
    let mut entries: Vec<Entry> = aborted.iter().map(entry).collect();
    entries.sort_unstable_by_key(|entry| entry.first_offset);
    entries
}

#[cfg(test)]
mod tests {
    use super::*;
    use broker_requests::testing::batch_in_transaction;

    /// `log` has the offset and the producer of each batch, and whether it is a marker. `aborted` has the first offset, the producer
    /// and the marker of each transaction.
    fn listed(log: &[(u64, i64, bool)], aborted: &[(u64, i64, u64)]) -> Vec<(i64, i64)> {
        let stored = |(base, producer, is_marker): (u64, i64, bool)| {
            let mut stored = batch_in_transaction();
            batch::set_producer(&mut stored, producer, 0, 0);
            batch::set_transactional(&mut stored, is_marker);
            batch::stamp(&mut stored, base, 0);
            stored
        };
        let batches = Bytes::from(log.iter().copied().flat_map(stored).collect::<Vec<u8>>());
        let transaction = |&(first, producer, marker): &(u64, i64, u64)| AbortedTransaction { first, producer, marker };
        let aborted: Vec<_> = aborted.iter().map(transaction).collect();
        list(&aborted, &batches).iter().map(|entry| (entry.producer_id, entry.first_offset)).collect()
    }

    #[test]
    fn transactions_that_began_before_a_response_are_listed_with_their_first_batches_in_it() {
        let log = [(10, 8, false), (11, 8, true), (12, 7, false), (13, 7, false), (14, 8, false), (15, 8, false)];
        assert_eq!(listed(&log, &[(0, 7, 20), (1, 8, 11), (14, 8, 21)]), [(8, 10), (7, 12), (8, 14)]);
    }

    #[test]
    fn a_transaction_of_which_only_the_marker_is_sent_does_not_hide_the_next_one() {
        assert_eq!(listed(&[(10, 8, true), (11, 8, false), (12, 8, true)], &[(1, 8, 10)]), [(8, 10)]);
    }
}
