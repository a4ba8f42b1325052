//! Bounds the number of remembered producers, without forgetting one that may still retry.
//!
//! Producers are ranked by their last batch in the log, and no replica evicts one of the latest `PRODUCERS_MAX` to make room. A producer
//! falls by one rank whenever a lower or unknown one writes. Leaders pace all but the latest `PRODUCERS_UNPACED`, so falling all the way
//! takes longer than `PRODUCER_RETRY_MS`. That needs no common clock, and holds for a replica that has only just read or copied the log.

use super::{Producer, Producers};
use crate::limits::{
    PRODUCER_BURST_MS, PRODUCER_PACE_MS, PRODUCER_RETRY_MS, PRODUCERS_IDLE_MAX, PRODUCERS_MAX, PRODUCERS_SLACK,
    PRODUCERS_UNPACED,
};
use protocol::ids::Millis;

const PACED_MAX: usize = ((PRODUCER_RETRY_MS + PRODUCER_BURST_MS) / PRODUCER_PACE_MS) as usize;
const _: () = assert!(PRODUCERS_UNPACED + PRODUCERS_SLACK + PACED_MAX < PRODUCERS_MAX);

/// A leader's allowance for paced producers. It starts empty, so that changes of leader add nothing to the rate.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Pace {
    spent_until: Millis,
}

impl Pace {
    pub(crate) fn new(now: Millis) -> Self {
        Self { spent_until: now }
    }

    pub(crate) fn permits(self, now: Millis) -> bool {
        now.saturating_sub(self.spent_until) >= PRODUCER_PACE_MS
    }

    pub(crate) fn spend(&mut self, now: Millis) {
        self.spent_until = self.spent_until.max(now.saturating_sub(PRODUCER_BURST_MS)) + PRODUCER_PACE_MS;
    }
}

/// The producers that write without being paced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Unpaced {
    /// Their last batches end above this offset. While it is 0, unknown producers are not paced either.
    above: u64,
    /// There are at most this many.
    count: usize,
}

/// The largest value after the `count` largest ones.
fn next_after<T: Ord + Copy>(count: usize, values: impl Iterator<Item = T>) -> Option<T> {
    let mut values: Vec<T> = values.collect();
    let place = values.len().checked_sub(count + 1)?;
    Some(*values.select_nth_unstable(place).1)
}

impl Producers {
    /// Whether this producer's next batch needs the leader's [`Pace`].
    pub(crate) fn is_paced(&self, producer: i64) -> bool {
        self.unpaced.above > 0 && self.end_of(producer).is_none_or(|end| end <= self.unpaced.above)
    }

    /// The offset above which only the latest `count` producers have batches. 0 if there are no others.
    fn end_before_latest(&self, count: usize) -> u64 {
        if self.known.len() <= count {
            return 0;
        }
        next_after(count, self.known.values().filter_map(Producer::end)).unwrap_or(0)
    }

    /// Counts a producer that has just written, and whose batch before that ended here.
    pub(super) fn count_writer(&mut self, former_end: Option<u64>) {
        self.unpaced.count += usize::from(former_end.is_none_or(|end| end <= self.unpaced.above));
        if self.unpaced.count >= PRODUCERS_UNPACED + PRODUCERS_SLACK {
            self.find_unpaced();
        }
    }

    pub(super) fn find_unpaced(&mut self) {
        let above = self.end_before_latest(PRODUCERS_UNPACED);
        self.unpaced = Unpaced { above, count: self.known.values().filter(|known| known.end() > Some(above)).count() };
    }

    /// Makes room for a producer. Those without batches are ranked apart, so that refusals displace no stored batch. Those with an
    /// open transaction stay, as in [`Self::forget_idle`].
    pub(super) fn make_room(&mut self, producer: i64) {
        let most = PRODUCERS_MAX + 2 * PRODUCERS_SLACK + self.transactions.open_at_most();
        if self.known.len() < most || self.known.contains_key(&producer) {
            return;
        }
        let evicted_end = self.end_before_latest(PRODUCERS_MAX);
        let refused = self.known.iter().filter(|(_, known)| known.batches.is_empty());
        let evicted_refusal = next_after(PRODUCERS_SLACK, refused.map(|(id, known)| (known.heard_ms, *id)));
        self.known.retain(|id, known| {
            let stays = known.end().map_or(Some((known.heard_ms, *id)) > evicted_refusal, |end| end > evicted_end);
            stays || self.transactions.may_be_open(*id)
        });
    }

    /// Frees the memory of producers that have been idle for long. To be called from time to time. One with an open transaction stays,
    /// because its last batch tells whether that has any records left.
    pub(crate) fn forget_idle(&mut self, now: Millis) {
        let (before, surplus_end) = (self.known.len(), self.end_before_latest(PRODUCERS_IDLE_MAX));
        self.known.retain(|id, known| {
            known.heard_ms = known.heard_ms.min(now);
            let may_retry = now - known.heard_ms < PRODUCER_RETRY_MS;
            let stays = surplus_end == 0 || may_retry || known.end().is_none_or(|end| end > surplus_end);
            (stays && !known.is_forgotten(now)) || self.transactions.may_be_open(*id)
        });
        if self.known.len() < before {
            self.find_unpaced();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::producers::{Sequence, StoredBatch, Verdict};

    /// The only batch of the producer whose id is this offset.
    fn batch(offset: usize) -> StoredBatch {
        let (producer, base) = (offset as i64, offset as u64);
        let sequence =
            Sequence { producer, epoch: 0, first: 0, last: 0, max_timestamp: 5, is_append_time: false, checksum: 0 };
        StoredBatch { sequence, base, end: base + 1 }
    }

    fn written_by(count: usize) -> Producers {
        let mut producers = Producers::default();
        (0..count).for_each(|offset| producers.appended(batch(offset), 0));
        producers
    }

    fn recognises(producers: &Producers, offset: usize, now: Millis) -> bool {
        producers.judge(&batch(offset).sequence, now) == Verdict::Stored(batch(offset))
    }

    #[test]
    fn a_retry_is_recognised_however_many_producers_try_to_write_meanwhile() {
        let (mut producers, mut pace, mut end) = (Producers::default(), Pace::new(0), 0);
        for now in (0..PRODUCER_RETRY_MS).step_by(1_000) {
            if now % 100_000 == 0 {
                // Another replica leads.
                pace = Pace::new(now);
                producers.forget_idle(now);
            }
            while !producers.is_paced(end as i64) || pace.permits(now) {
                if producers.is_paced(end as i64) {
                    pace.spend(now);
                }
                producers.appended(batch(end), now);
                end += 1;
                assert!(end <= PRODUCERS_MAX);
            }
        }
        assert!(end > PRODUCERS_MAX * 9 / 10, "only {end} got their turn");
        let copied = Producers::of_deleted(producers.batches_below(end as u64), end as u64);
        assert!(recognises(&producers, 0, PRODUCER_RETRY_MS) && recognises(&copied, 0, PRODUCER_RETRY_MS));
    }

    #[test]
    fn memory_is_bounded_and_refusals_displace_none_of_the_latest_writers() {
        let count = PRODUCERS_MAX + 3 * PRODUCERS_SLACK;
        let mut producers = written_by(count);
        (count..count + 3 * PRODUCERS_SLACK).for_each(|id| producers.refused(&batch(id).sequence, 0));
        assert!(producers.known.len() <= PRODUCERS_MAX + 2 * PRODUCERS_SLACK);
        assert!(recognises(&producers, count - PRODUCERS_MAX, 0) && !recognises(&producers, 0, 0));
    }

    #[test]
    fn pacing_ends_when_the_producers_are_truncated_or_no_longer_retry() {
        let count = PRODUCERS_UNPACED + PRODUCERS_SLACK;
        let mut producers = written_by(count);
        assert_eq!([0, count - PRODUCERS_UNPACED, count].map(|id| producers.is_paced(id as i64)), [true, false, true]);
        let mut truncated = producers.clone();
        truncated.truncate(1);
        assert!(!truncated.is_paced(0));
        producers.forget_idle(PRODUCER_RETRY_MS - 1);
        assert_eq!(producers.known.len(), count);
        producers.forget_idle(PRODUCER_RETRY_MS);
        assert_eq!((producers.known.len(), producers.is_paced(0)), (PRODUCERS_IDLE_MAX, false));
        assert!(recognises(&producers, count - PRODUCERS_IDLE_MAX, PRODUCER_RETRY_MS));
    }
}
