//! What deleted records and markers still say about transactions: which are open at the log start, and who is fenced.
//!
//! A replica that begins at a log start cannot derive that from its log, so it inherits it. Otherwise it would never replace a lost
//! marker as the leader, and whoever still has the records would take the producer's next marker for theirs.
//!
//! Invariant: whatever is left out is replaced by a committed batch or marker of the same producer at or after the log start.

use super::transactions::{StoredMarker, TransactionStep};
use super::{Producers, StoredBatch};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// What the batches below a log start say about a transactional producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransactionalProducer {
    pub producer: i64,
    /// Batches of lower epochs are refused.
    pub epoch: i16,
    /// First offset of its open transaction.
    pub open: Option<u64>,
    pub last: Option<StoredMarker>,
}

impl TransactionalProducer {
    /// `last_deleted` is where the producer's last remembered batch below `start` begins. An open transaction counts only together with
    /// one of its batches, which tells when it has no records left. If none below `start` is remembered, it has more batches after that
    /// than can be uncommitted.
    fn part_below(self, start: u64, last_deleted: Option<u64>) -> Option<Self> {
        if self.last.is_some_and(|last| last.end > start) {
            return None;
        }
        if self.open.is_none_or(|first| Some(first) <= last_deleted) {
            return Some(self);
        }
        self.last.map(|last| Self { epoch: last.marker.epoch, open: None, ..self })
    }
}

impl Producers {
    /// What a log that begins at `start` has to know about transactions. Everything below `start` must be committed.
    /// Compaction may have removed markers below `forgotten`.
    pub(crate) fn transactions_below(&self, start: u64, forgotten: u64) -> Vec<TransactionalProducer> {
        // Another leader may lack what is not committed, such as a marker. After a restart, one that is gone may not look committed yet.
        let mut committed = self.transactions.clone();
        committed.truncate(start.max(forgotten));
        let all = committed.producers().map(|(producer, known)| TransactionalProducer {
            producer,
            epoch: known.epoch,
            open: known.open,
            last: known.last,
        });
        let last_deleted = |producer: i64| {
            self.known.get(&producer)?.batches.iter().rfind(|batch| batch.end <= start).map(|batch| batch.base)
        };
        all.filter_map(|known| known.part_below(start, last_deleted(known.producer))).collect()
    }

    /// The state at the start of a log, from what lies below it of these batches and transactions.
    pub fn at_start(batches: &[StoredBatch], transactions: &[TransactionalProducer], start: u64) -> Self {
        let deleted = || batches.iter().copied().filter(|batch| batch.end <= start);
        let last_deleted: BTreeMap<_, _> = deleted().map(|batch| (batch.sequence.producer, batch.base)).collect();
        let mut producers = Self::default();
        // The transactions come first, because they keep their producers from being evicted.
        for known in transactions {
            if let Some(known) = known.part_below(start, last_deleted.get(&known.producer).copied()) {
                producers.transactions.inherit(known);
            }
        }
        deleted().for_each(|batch| producers.found(batch));
        producers
    }

    /// Adds the step of a batch that is found in a log that begins at `start`. Call it before [`Self::found`].
    ///
    /// The stored state may have an open transaction that was forgotten when its last record was deleted, and the batch may belong to the
    /// next one. So it begins with this batch, which is also right if it is the same, because it has no earlier records left.
    pub fn found_step(&mut self, step: TransactionStep, base: u64, end: u64, start: u64) {
        match step {
            TransactionStep::Records { producer, epoch } if self.is_open_without_records(producer, start) => {
                self.transactions.begin_again(producer, epoch, base, end);
            }
            _ => self.transactions.appended(step, base, end),
        }
    }

    /// Whether a producer has an open transaction whose records all lie below `start`.
    pub(crate) fn is_open_without_records(&self, producer: i64, start: u64) -> bool {
        self.transactions.open_of(producer).is_some_and(|(first, _)| first < start)
            && self.end_of(producer).is_some_and(|end| end <= start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::{PRODUCER_BATCHES, PRODUCERS_MAX, PRODUCERS_SLACK};
    use crate::producers::transactions::Marker;
    use crate::producers::{Sequence, Verdict};
    use protocol::error::ErrorCode;

    const ABORT: Marker = Marker { producer: 7, epoch: 1, coordinator_epoch: 5, commit: false };

    /// Producer 7 has records at offset 0, their marker at 1, records at 2 and 3, and their marker at 4.
    fn log(end: u64, high_watermark: u64) -> Producers {
        let mut producers = Producers::default();
        for base in 0..end {
            let step = if base == 1 || base == 4 {
                TransactionStep::End(ABORT)
            } else {
                let first = producers.batches().len() as i32;
                let (max_timestamp, is_append_time, checksum) = (5, false, 0);
                let sequence =
                    Sequence { producer: 7, epoch: 1, first, last: first, max_timestamp, is_append_time, checksum };
                producers.found(StoredBatch { sequence, base, end: base + 1 });
                TransactionStep::Records { producer: 7, epoch: 1 }
            };
            producers.transactions.appended(step, base, base + 1);
        }
        producers.transactions.committed(high_watermark);
        producers
    }

    fn copy(of: &Producers, start: u64) -> Producers {
        Producers::at_start(&of.batches_below(start), &of.transactions_below(start, 0), start)
    }

    #[test]
    fn a_transaction_that_is_open_at_the_log_start_is_inherited_until_its_marker_is_committed() {
        for (end, high_watermark, start, first) in
            [(4, 4, 2, None), (4, 4, 3, Some(2)), (4, 4, 4, Some(2)), (5, 4, 4, Some(2)), (5, 5, 5, None)]
        {
            let copied = copy(&copy(&log(end, high_watermark), start), start);
            let found = (copied.transactions.first_open(), copied.transactions.last_stable(9));
            assert_eq!(found, (first, first.unwrap_or(9)), "from {start} to {end}");
        }
    }

    #[test]
    fn a_transaction_without_records_begins_again_with_the_next_batch_that_is_found_unless_that_is_truncated() {
        for (start, end, first) in [(3, 6, 2), (4, 6, 5), (4, 5, 2)] {
            let mut producers = log(4, 4);
            producers.found_step(TransactionStep::Records { producer: 7, epoch: 1 }, 5, 6, start);
            producers.truncate(end);
            producers.transactions.committed(end);
            let found = (producers.transactions.first_open(), producers.transactions.last_stable(9));
            assert_eq!(found, (Some(first), first), "from {start} to {end}");
        }
    }

    #[test]
    fn a_transaction_is_not_inherited_if_compaction_may_have_removed_its_marker() {
        assert_eq!([4, 5].map(|forgotten| log(5, 4).transactions_below(4, forgotten).len()), [1, 0]);
    }

    #[test]
    fn an_open_transaction_is_inherited_however_many_deleted_batches_came_after_it() {
        let mut producers = log(4, 4);
        let (sequence, mut end) = (producers.batches()[0].sequence, 4);
        for number in 0..PRODUCERS_MAX * PRODUCER_BATCHES {
            let sequence = Sequence { producer: (8 + number / PRODUCER_BATCHES) as i64, ..sequence };
            producers.found(StoredBatch { sequence, base: end, end: end + 1 });
            end += 1;
        }
        assert_eq!(copy(&producers, end).transactions.first_open(), Some(2));
        // Another leader may lack a marker that is not committed.
        producers.transactions.appended(TransactionStep::End(ABORT), end, end + 1);
        assert_eq!(copy(&producers, end).transactions.first_open(), Some(2));
    }

    #[test]
    fn an_open_transaction_is_inherited_from_a_list_with_more_producers_than_are_remembered() {
        let (producers, end) = (log(4, 4), (PRODUCERS_MAX + 3 * PRODUCERS_SLACK) as u64);
        let mut batches = producers.batches();
        let sequence = batches[0].sequence;
        for base in 8..end {
            batches.push(StoredBatch { sequence: Sequence { producer: base as i64, ..sequence }, base, end: base + 1 });
        }
        let copied = Producers::at_start(&batches, &producers.transactions_below(end, 0), end);
        assert_eq!((copied.end_of(8), copied.end_of(7), copied.transactions.first_open()), (None, Some(4), Some(2)));
    }

    #[test]
    fn a_deleted_marker_still_fences_earlier_coordinators_and_producer_epochs() {
        for start in [2, 4] {
            let copied = copy(&log(4, 4), start);
            let judge = |marker: Marker| copied.transactions.judge_marker(&marker, false, start);
            assert_eq!(judge(Marker { coordinator_epoch: 4, ..ABORT }), Verdict::Refuse(ErrorCode::StaleCoordinator));
            assert_eq!(judge(Marker { epoch: 0, ..ABORT }), Verdict::Refuse(ErrorCode::InvalidProducerEpoch));
            assert_eq!(judge(ABORT), Verdict::Append);
        }
    }
}
