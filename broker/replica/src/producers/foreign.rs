//! Producers whose last batch is foreign. The other cluster may have acknowledged later batches that never arrived here, and some
//! clients stop for good when they are told of a gap. So such a producer may jump ahead once.
//!
//! It does so like an unknown producer: its batch is refused once and accepted on its retry. Otherwise a later batch could overtake
//! one that was refused, and that one could then never be stored.

use super::{Producer, Producers, Sequence, Verdict, is_after};
use crate::limits::PRODUCER_REFUSED_MS;
use protocol::error::ErrorCode;
use protocol::ids::Millis;

/// A batch that was refused, and that its producer will send again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Resending {
    epoch: i16,
    first: i32,
    refused_ms: Millis,
}

impl Resending {
    pub(super) fn of(batch: &Sequence, refused_ms: Millis) -> Self {
        Self { epoch: batch.epoch, first: batch.first, refused_ms }
    }
}

/// Whether a batch comes after this sequence number of this producer epoch.
fn is_beyond(batch: &Sequence, epoch: i16, sequence: i32) -> bool {
    batch.epoch > epoch || (batch.epoch == epoch && is_after(batch.first, sequence))
}

impl Producer {
    /// Whether the last batch is foreign, and `batch` comes after it.
    fn continues_foreign(&self, batch: &Sequence, foreign_end: u64) -> bool {
        let last = self.batches.back().filter(|last| last.end <= foreign_end);
        last.is_some_and(|last| is_beyond(batch, last.sequence.epoch, last.sequence.last))
    }

    /// Whether `batch` would overtake one that the producer is about to send again. None if there is no such batch.
    pub(super) fn overtakes(&self, batch: &Sequence, now: Millis) -> Option<bool> {
        let resending =
            self.resending.filter(|resending| now.saturating_sub(resending.refused_ms) < PRODUCER_REFUSED_MS);
        resending.map(|resending| is_beyond(batch, resending.epoch, resending.first))
    }
}

impl Producers {
    /// Decides on a batch that leaves a gap after a foreign one. None for all other batches.
    pub(crate) fn judge_after_foreign(&self, batch: &Sequence, foreign_end: u64, now: Millis) -> Option<Verdict> {
        if foreign_end == 0 {
            return None;
        }
        let known = self.get(batch.producer, now).filter(|known| known.continues_foreign(batch, foreign_end))?;
        let out_of_order = Verdict::Refuse(ErrorCode::OutOfOrderSequence);
        (known.judge(batch) == out_of_order).then(|| match known.overtakes(batch, now) {
            None => Verdict::Refuse(ErrorCode::UnknownProducer),
            Some(true) => out_of_order,
            Some(false) => Verdict::Append,
        })
    }

    /// Records that a batch after a foreign one was refused.
    pub(crate) fn refused_after_foreign(&mut self, batch: &Sequence, foreign_end: u64, now: Millis) {
        if let Some(known) = self.known.get_mut(&batch.producer)
            && known.continues_foreign(batch, foreign_end)
            && known.overtakes(batch, now) != Some(true)
        {
            known.resending = Some(Resending::of(batch, now));
        }
    }

    /// Forgets the batches below `end`, and the producers that have no others. Those of a restored topic may still be running, and
    /// number their batches for it from 0, so a new batch could pass for a retry. Their transactions stay known for reports.
    pub(crate) fn forget_below(&mut self, end: u64) {
        self.known.retain(|_, producer| {
            let had_batches = !producer.batches.is_empty();
            producer.batches.retain(|batch| batch.end > end);
            !had_batches || !producer.batches.is_empty()
        });
        self.find_unpaced();
    }

    /// Forgets the producers of which a truncation has left no batch. The other cluster may have acknowledged those batches, and
    /// then they never come again.
    pub(crate) fn forget_without_batches(&mut self) {
        self.known.retain(|_, producer| !producer.batches.is_empty());
    }

    /// Forgets the open foreign transactions whose records all lie below the log start. A replica that has copied or read the log from there
    /// does not know of them. If it leads, it aborts none of them, and the other replicas would wait for ever.
    pub(crate) fn forget_deleted_transactions(&mut self, start: u64, foreign_end: u64) {
        let last_batch = |producer: i64| self.known.get(&producer).and_then(|known| known.batches.back());
        let is_deleted = |producer: i64| last_batch(producer).is_some_and(|last| last.end <= start);
        self.transactions.forget_deleted(start.min(foreign_end), is_deleted);
    }

    /// Whether a truncation to `to` would leave a transaction open and none of its batches remembered. Nothing would then tell when
    /// its records are deleted.
    pub fn would_lose_track(&self, to: u64) -> bool {
        let mut left = self.transactions.clone();
        left.truncate(to);
        let first_batch = |producer: &i64| self.known.get(producer).and_then(|known| known.batches.front());
        left.open_below(to).iter().any(|producer| first_batch(producer).is_none_or(|first| first.end > to))
    }

    /// Forgets which batches were refused. Their producers may have sent them to the other cluster instead, and then never
    /// send them here again. Order is kept, because a batch after a gap is still refused once.
    pub(crate) fn forget_refusals(&mut self) {
        self.forget_without_batches();
        self.known.values_mut().for_each(|producer| producer.resending = None);
    }
}
