//! Idempotent producers: tracks which of their batches the log has, so that a retry is acknowledged without being
//! stored again.
//!
//! Each replica derives this state from its own log, so a new leader has it before it accepts its first batch. A replica that
//! begins at its leader's log start gets the batches and transactions below it from the leader, and a mirror gets the batches from its owner.

pub mod aborted;
pub mod deleted;
pub(crate) mod eviction;
mod foreign;
mod renamed;
pub(crate) mod request;
pub mod transactions;

use crate::limits::{PRODUCER_BATCHES, PRODUCER_IDLE_MS, PRODUCER_REFUSED_MS, PRODUCERS_MAX};
use protocol::batch::{Header, checksum_with_append_time};
use protocol::error::ErrorCode;
use protocol::ids::Millis;
use std::cmp::Ordering;
use std::collections::{BTreeMap, VecDeque};
use transactions::Transactions;

/// What a batch says about its idempotent producer. Sequence numbers count the producer's records in one partition, and
/// begin again at 0 after `i32::MAX`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sequence {
    /// Id of the producer.
    pub producer: i64,
    /// The producer epoch. It rises when the producer starts over with sequence number 0.
    pub epoch: i16,
    /// Sequence number of the first record.
    pub first: i32,
    /// Sequence number of the last record.
    pub last: i32,
    /// Largest timestamp of the records.
    pub max_timestamp: i64,
    /// Whether `max_timestamp` is the leader's LogAppendTime.
    pub is_append_time: bool,
    /// The checksum in the batch's header. 0 if the batch is only known from a snapshot of release 0.3 or earlier.
    pub checksum: u32,
}

/// The sequence number `records` records later, with wraparound.
fn later(sequence: i32, records: u32) -> i32 {
    sequence.wrapping_add_unsigned(records) & i32::MAX
}

/// Whether `a` comes after `b`, allowing for wraparound: `a` is later if it is ahead by less than half the range.
fn is_after(a: i32, b: i32) -> bool {
    (1..1 << 30).contains(&(a.wrapping_sub(b) & i32::MAX))
}

impl Sequence {
    /// Reads the producer fields of a batch header. None if the producer is not idempotent.
    pub fn of(header: &Header) -> Option<Self> {
        let Header { producer_id: producer, producer_epoch: epoch, base_sequence: first, .. } = *header;
        (producer >= 0 && epoch >= 0 && first >= 0).then(|| Self {
            producer,
            epoch,
            first,
            last: later(first, header.last_offset_delta),
            max_timestamp: header.max_timestamp,
            is_append_time: header.attributes.is_log_append_time(),
            checksum: header.crc,
        })
    }

    /// Applies the leader's LogAppendTime to a batch of this size. With None, the records keep their own timestamps.
    pub(crate) fn appended_at(self, time_ms: Option<i64>, bytes: u32) -> Self {
        let Some(time) = time_ms else { return self };
        let checksum =
            checksum_with_append_time(self.checksum, bytes as usize, self.is_append_time, self.max_timestamp, time);
        Self { max_timestamp: time, is_append_time: true, checksum, ..self }
    }
}

/// A batch in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoredBatch {
    /// Its producer id, epoch and sequence numbers.
    pub sequence: Sequence,
    /// First offset.
    pub base: u64,
    /// Offset after the last record.
    pub end: u64,
}

impl StoredBatch {
    fn is_same(&self, batch: &Sequence) -> bool {
        let Sequence { epoch, first, last, .. } = self.sequence;
        (epoch, first, last) == (batch.epoch, batch.first, batch.last)
    }

    /// The time that the leader gave its records, if it did.
    pub(crate) fn append_time_ms(&self) -> Option<i64> {
        self.sequence.is_append_time.then_some(self.sequence.max_timestamp)
    }
}

/// What a leader does with a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// Append the batch: it is new and next in sequence.
    Append,
    /// The batch is a retry of this stored batch.
    Stored(StoredBatch),
    /// The batch is a transaction marker that the log already has at these offsets.
    Marked {
        /// First offset.
        base: u64,
        /// Offset after it.
        end: u64,
    },
    /// Refuse the batch with this error: it is neither acceptable as new nor a known duplicate.
    Refuse(ErrorCode),
}

/// The sequence number with which a producer's next batch begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Next {
    Exactly(i32),
    /// All that is known of the producer is that its batch with this sequence number was refused. The producer will
    /// resend that batch, and no later batch may overtake it.
    NotAfter(i32),
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Producer {
    epoch: i16,
    next: Next,
    heard_ms: Millis,
    /// Its last batches, in order, and the one before them. A truncation can take all that were in flight, and that one then has to
    /// show where the producer goes on.
    batches: VecDeque<StoredBatch>,
    /// The earliest batch that was refused since its last one, if that is foreign or from before a rename.
    resending: Option<foreign::Resending>,
}

impl Producer {
    /// The offset after its last batch.
    fn end(&self) -> Option<u64> {
        self.batches.back().map(|batch| batch.end)
    }

    fn is_forgotten(&self, now: Millis) -> bool {
        let patience = match self.next {
            Next::Exactly(_) => PRODUCER_IDLE_MS,
            Next::NotAfter(_) => PRODUCER_REFUSED_MS,
        };
        now.saturating_sub(self.heard_ms) >= patience
    }

    fn judge(&self, batch: &Sequence) -> Verdict {
        let is_next = match (batch.epoch.cmp(&self.epoch), self.next) {
            (Ordering::Less, _) => return Verdict::Refuse(ErrorCode::InvalidProducerEpoch),
            (Ordering::Greater, _) => batch.first == 0,
            (Ordering::Equal, Next::Exactly(next)) => batch.first == next,
            (Ordering::Equal, Next::NotAfter(refused)) => !is_after(batch.first, refused),
        };
        if is_next {
            return Verdict::Append;
        }
        let stored = self.batches.iter().rev().take(PRODUCER_BATCHES).find(|stored| stored.is_same(batch));
        stored.map_or(Verdict::Refuse(ErrorCode::OutOfOrderSequence), |stored| Verdict::Stored(*stored))
    }

    /// Rolls the producer back after a truncation to `to`. A producer never has more uncommitted batches than are
    /// remembered, so the remembered batches determine its next sequence number.
    fn truncate(&mut self, to: u64) {
        let kept = self.batches.partition_point(|batch| batch.end <= to);
        let removed = self.batches.split_off(kept);
        if let Some(StoredBatch { sequence: first, .. }) = removed.front() {
            let last = self.batches.back().map(|batch| (batch.sequence.epoch, later(batch.sequence.last, 1)));
            let (epoch, next) = last.unwrap_or((first.epoch, first.first));
            (self.epoch, self.next) = (epoch, Next::Exactly(next));
        }
    }
}

/// The last-seen time of a producer that was recovered from the log. The next [`Producers::forget_idle`] replaces it
/// with the current time.
const FOUND: Millis = Millis::MAX;

/// The idempotent producers of one partition, and the transactions in it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Producers {
    known: BTreeMap<i64, Producer>,
    unpaced: eviction::Unpaced,
    transactions: Transactions,
}

impl Producers {
    /// The state at the start of a log, from those of these batches that lie below it.
    pub fn of_deleted(batches: impl IntoIterator<Item = StoredBatch>, start: u64) -> Self {
        let mut producers = Self::default();
        batches.into_iter().filter(|batch| batch.end <= start).for_each(|batch| producers.found(batch));
        producers
    }

    /// How many producers are remembered.
    pub fn count(&self) -> usize {
        self.known.len()
    }

    /// Whether the other state has a later batch of some producer.
    pub fn is_behind(&self, other: &Self) -> bool {
        other.known.keys().any(|producer| self.end_of(*producer) < other.end_of(*producer))
    }

    /// The newest remembered batches below an offset, in the order of the log.
    pub fn batches_below(&self, offset: u64) -> Vec<StoredBatch> {
        let below = self.known.values().map(|known| known.batches.iter().rev().filter(|batch| batch.end <= offset));
        let mut batches: Vec<_> = below.flat_map(|newest| newest.take(PRODUCER_BATCHES)).copied().collect();
        let surplus = batches.len().saturating_sub(PRODUCERS_MAX * PRODUCER_BATCHES);
        if surplus > 0 {
            // An open transaction is inherited only together with a batch, however old that is.
            batches.sort_by_cached_key(|batch| (self.transactions.may_be_open(batch.sequence.producer), batch.base));
            batches.drain(..surplus);
        }
        batches.sort_unstable_by_key(|batch| batch.base);
        batches
    }

    /// Adds a batch that is found in the log when that is opened. Call it for each, in order.
    pub fn found(&mut self, batch: StoredBatch) {
        self.appended(batch, FOUND);
    }

    /// The transactions in this partition.
    pub fn transactions(&self) -> &Transactions {
        &self.transactions
    }

    /// Mutable access to the transactions in this partition.
    pub fn transactions_mut(&mut self) -> &mut Transactions {
        &mut self.transactions
    }

    /// The remembered batches of all producers, in the order of the log.
    pub fn batches(&self) -> Vec<StoredBatch> {
        let mut batches: Vec<_> = self.known.values().flat_map(|producer| &producer.batches).copied().collect();
        batches.sort_unstable_by_key(|batch| batch.base);
        batches
    }

    /// The last batch of each producer that is not forgotten.
    pub(crate) fn last_batches(&self, now: Millis) -> impl Iterator<Item = &StoredBatch> {
        self.known.values().filter(move |producer| !producer.is_forgotten(now)).filter_map(|known| known.batches.back())
    }

    /// All known batches of producers that are not forgotten.
    pub(crate) fn known_batches(&self, now: Millis) -> impl Iterator<Item = &StoredBatch> {
        self.known.values().filter(move |producer| !producer.is_forgotten(now)).flat_map(|known| &known.batches)
    }

    /// The offset after a producer's last batch.
    pub(crate) fn end_of(&self, producer: i64) -> Option<u64> {
        self.known.get(&producer)?.end()
    }

    fn get(&self, producer: i64, now: Millis) -> Option<&Producer> {
        self.known.get(&producer).filter(|known| !known.is_forgotten(now))
    }

    /// Decides what to do with a batch. An unknown producer may start with any sequence number, but unless that is 0,
    /// the batch is refused once and accepted on its retry. An earlier batch may have been refused without being
    /// recorded, for example before this broker knew the topic, and the producer then resends that one first.
    pub fn judge(&self, batch: &Sequence, now: Millis) -> Verdict {
        match self.get(batch.producer, now) {
            Some(known) => known.judge(batch),
            None if batch.first == 0 => Verdict::Append,
            None => Verdict::Refuse(ErrorCode::UnknownProducer),
        }
    }

    /// A batch was appended to the log.
    pub fn appended(&mut self, batch: StoredBatch, now: Millis) {
        let sequence = batch.sequence;
        let producer = self.entry(sequence.producer);
        (producer.epoch, producer.next) = (sequence.epoch, Next::Exactly(later(sequence.last, 1)));
        (producer.heard_ms, producer.resending) = (now, None);
        let former_end = producer.end();
        if producer.batches.len() > PRODUCER_BATCHES {
            producer.batches.pop_front();
        }
        // Where producers are many, most write only one batch.
        producer.batches.reserve_exact(1);
        producer.batches.push_back(batch);
        self.count_writer(former_end);
    }

    /// Records that a batch was refused for a transient reason. If its producer is unknown, the next batch could
    /// otherwise be mistaken for its first.
    pub fn refused(&mut self, batch: &Sequence, now: Millis) {
        let is_first = match self.get(batch.producer, now) {
            None => true,
            Some(known) => matches!(known.next, Next::NotAfter(_)) && known.judge(batch) == Verdict::Append,
        };
        if is_first {
            let is_open = self.transactions.is_open(batch.producer);
            let known = self.entry(batch.producer);
            *known = Producer {
                epoch: batch.epoch,
                next: Next::NotAfter(batch.first),
                heard_ms: now,
                batches: if is_open { std::mem::take(&mut known.batches) } else { VecDeque::new() },
                resending: None,
            };
        }
    }

    fn entry(&mut self, producer: i64) -> &mut Producer {
        self.make_room(producer);
        let new =
            || Producer { epoch: 0, next: Next::Exactly(0), heard_ms: 0, batches: VecDeque::new(), resending: None };
        self.known.entry(producer).or_insert_with(new)
    }

    /// The log was truncated at `to`.
    pub fn truncate(&mut self, to: u64) {
        self.known.values_mut().for_each(|producer| producer.truncate(to));
        self.transactions.truncate(to);
        self.find_unpaced();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::PRODUCERS_SLACK;

    fn sequence(producer: i64, epoch: i16, first: i32, records: u32) -> Sequence {
        let last = later(first, records - 1);
        Sequence { producer, epoch, first, last, max_timestamp: 5, is_append_time: false, checksum: 0 }
    }

    fn stored(sequence: Sequence, base: u64) -> StoredBatch {
        let records = (sequence.last.wrapping_sub(sequence.first) & i32::MAX) as u64 + 1;
        StoredBatch { sequence, base, end: base + records }
    }

    #[test]
    fn sequence_numbers_begin_again_at_0_after_the_largest() {
        assert_eq!([later(i32::MAX, 1), later(i32::MAX - 1, 3), later(7, 0)], [0, 1, 7]);
        assert!(is_after(0, i32::MAX) && !is_after(i32::MAX, 0) && !is_after(3, 3));
        let mut producers = Producers::default();
        let last = sequence(1, 0, i32::MAX - 1, 4);
        producers.appended(stored(last, 0), 0);
        assert_eq!(last.last, 1);
        assert_eq!(producers.judge(&sequence(1, 0, 2, 1), 0), Verdict::Append);
        assert_eq!(producers.judge(&last, 0), Verdict::Stored(stored(last, 0)));
    }

    #[test]
    fn of_too_many_producers_those_are_forgotten_that_are_idle_for_the_longest_time() {
        let mut producers = Producers::default();
        let count = (PRODUCERS_MAX + 2 * PRODUCERS_SLACK) as i64;
        for id in (0..count).chain([0]) {
            producers.appended(stored(sequence(id, 0, 9, 1), 2 * producers.known.len() as u64), 0);
        }
        producers.appended(stored(sequence(count, 0, 9, 1), 3 * count as u64), 0);
        let gap = |id| producers.judge(&sequence(id, 0, 50, 1), 0) == Verdict::Refuse(ErrorCode::OutOfOrderSequence);
        assert_eq!(producers.known.len(), PRODUCERS_MAX + 1);
        assert!(gap(0) && gap(count) && gap(count - 1), "heard of a moment ago");
        assert!(!gap(1) && !gap(2), "forgotten, so they may begin with any number");
    }

    #[test]
    fn an_open_transaction_is_found_deleted_however_many_producers_came_after_it() {
        let mut producers = Producers::default();
        producers.appended(stored(sequence(0, 0, 0, 1), 0), 0);
        producers.transactions.appended(transactions::TransactionStep::Records { producer: 0, epoch: 0 }, 0, 1);
        for id in 1..(PRODUCERS_MAX + 3 * PRODUCERS_SLACK) as i64 {
            producers.appended(stored(sequence(id, 0, 0, 1), id as u64), 0);
        }
        producers.refused(&sequence(0, 0, 1, 1), PRODUCER_IDLE_MS);
        assert!(producers.known.len() <= PRODUCERS_MAX + 2 * PRODUCERS_SLACK + 1);
        producers.forget_deleted_transactions(1, 1);
        assert!(!producers.transactions.are_open());
    }

    #[test]
    fn a_first_batch_that_was_refused_unnoticed_still_comes_before_the_second() {
        let mut producers = Producers::default();
        let [first, second] = [sequence(1, 0, 0, 3), sequence(1, 0, 3, 1)];
        assert_eq!(producers.judge(&second, 0), Verdict::Refuse(ErrorCode::UnknownProducer));
        producers.refused(&second, 0);
        assert_eq!(producers.judge(&first, 0), Verdict::Append);
        producers.appended(stored(first, 0), 0);
        assert_eq!(producers.judge(&second, 0), Verdict::Append);
        // Of this one the topic has forgotten all, or it was created anew.
        let late = sequence(2, 0, 40, 1);
        producers.refused(&late, 0);
        assert_eq!(producers.judge(&late, 0), Verdict::Append);
    }

    #[test]
    fn a_producer_that_is_found_in_the_log_is_idle_from_the_first_look_on() {
        let mut producers = Producers::default();
        producers.found(stored(sequence(1, 0, 0, 1), 0));
        let known = |producers: &Producers, now| producers.last_batches(now).count() == 1;
        assert!(known(&producers, 10 * PRODUCER_IDLE_MS));
        producers.forget_idle(1_000);
        assert!(known(&producers, 999 + PRODUCER_IDLE_MS) && !known(&producers, 1_000 + PRODUCER_IDLE_MS));
        producers.forget_idle(1_000 + PRODUCER_IDLE_MS);
        assert_eq!(producers, Producers::default());
    }

    #[test]
    fn a_producer_whose_last_batches_were_truncated_goes_on_where_they_began() {
        let mut producers = Producers::default();
        for first in 3..8 {
            producers.appended(stored(sequence(1, 0, first, 1), first as u64), 0);
        }
        let kept: Vec<_> = producers.known_batches(0).map(|batch| batch.base).collect();
        assert_eq!(kept, [3, 4, 5, 6, 7], "any may be the last one after a cut, so compaction keeps all");
        producers.truncate(3);
        let now = PRODUCER_REFUSED_MS;
        let refused = Verdict::Refuse(ErrorCode::OutOfOrderSequence);
        assert_eq!([0, 4].map(|first| producers.judge(&sequence(1, 0, first, 1), now)), [refused; 2]);
        assert_eq!(producers.judge(&sequence(1, 0, 3, 1), now), Verdict::Append);
    }

    #[test]
    fn compaction_keeps_the_last_committed_batch_behind_five_that_are_in_flight() {
        let mut producers = Producers::default();
        for first in 0..8 {
            producers.appended(stored(sequence(1, 0, first, 1), first as u64), 0);
        }
        // Compaction leaves the first batch for its key. Then five are truncated, and the log is read again.
        let mut restarted = Producers::default();
        restarted.found(stored(sequence(1, 0, 0, 1), 0));
        producers.known_batches(0).filter(|batch| batch.end <= 3).for_each(|batch| restarted.found(*batch));
        assert_eq!(restarted.judge(&sequence(1, 0, 3, 1), 0), Verdict::Append);
    }

    /// A producer with at most five batches in flight, as it sees itself.
    #[derive(Default)]
    struct Client {
        epoch: i16,
        batches: Vec<Sequence>,
        /// The first ones were acknowledged.
        acknowledged: usize,
    }

    /// Logs are truncated above what is committed and opened again, as leaders change and brokers restart. Clients send any
    /// of their batches at any time.
    #[test]
    fn whatever_was_truncated_or_restarted_each_batch_is_stored_once_and_in_order() {
        let mut seed = 7_u64;
        let mut below = |n: u64| {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (seed >> 33) % n
        };
        let (mut truncations, mut retries) = (0, 0);
        for _ in 0..300 {
            let (mut log, mut committed, mut producers) = (Vec::<StoredBatch>::new(), 0, Producers::default());
            let mut clients: [Client; 3] = Default::default();
            for now in 0..200 {
                let id = below(3) as i64;
                let client = &mut clients[id as usize];
                let end = log.last().map_or(0, |batch| batch.end);
                match below(10) {
                    0 => {
                        let to = below(end - committed + 1) + committed;
                        log.retain(|batch| batch.end <= to);
                        producers.truncate(to);
                        truncations += 1;
                    }
                    1 => {
                        producers = Producers::default();
                        log.iter().for_each(|batch| producers.found(*batch));
                    }
                    2 | 3 if !log.is_empty() => committed = committed.max(log[below(log.len() as u64) as usize].end),
                    4 => {
                        let answered =
                            |batch: &&Sequence| log.iter().any(|b| b.sequence == **batch && b.end <= committed);
                        client.acknowledged = client.batches.iter().take_while(answered).count();
                        if client.acknowledged == client.batches.len() && below(4) == 0 {
                            client.epoch += 1;
                        }
                    }
                    _ => {
                        if client.batches.len() < client.acknowledged + PRODUCER_BATCHES && below(2) == 0 {
                            let begin = if client.epoch == 0 { i32::MAX - 9 } else { 0 };
                            let last = client.batches.last().filter(|last| last.epoch == client.epoch);
                            let first = last.map_or(begin, |last| later(last.last, 1));
                            client.batches.push(sequence(id, client.epoch, first, 1 + below(3) as u32));
                        }
                        let window = client.batches.len() - client.acknowledged;
                        if window == 0 {
                            continue;
                        }
                        let at = client.acknowledged + below(window as u64) as usize;
                        let batch = client.batches[at];
                        if log.iter().all(|stored| stored.sequence.producer != id) {
                            // It was sent first, before this replica led.
                            producers.refused(&client.batches[client.acknowledged], now);
                        }
                        let place = |batch: &Sequence| log.iter().find(|stored| stored.sequence == *batch).copied();
                        let follows = at == 0 || place(&client.batches[at - 1]).is_some();
                        let expected = match place(&batch) {
                            Some(first) => Verdict::Stored(first),
                            None if follows => Verdict::Append,
                            None => Verdict::Refuse(ErrorCode::OutOfOrderSequence),
                        };
                        let judged = producers.judge(&batch, now);
                        assert_eq!(judged, expected, "{batch:?}, the log has {log:?}");
                        retries += u32::from(matches!(judged, Verdict::Stored(_)));
                        match judged {
                            Verdict::Append => {
                                log.push(stored(batch, end));
                                producers.appended(stored(batch, end), now);
                            }
                            _ => producers.refused(&batch, now),
                        }
                    }
                }
            }
        }
        assert!(truncations > 1_000 && retries > 1_000, "{truncations} cuts, {retries} retries");
    }
}
