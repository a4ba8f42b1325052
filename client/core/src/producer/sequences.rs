//! The sequence numbers that the batches of one partition get from an idempotent producer, and how many batches may be sent ahead.
//!
//! A leader accepts only the next batch in sequence, and recognises duplicates of the last five. A leader that has no state for the
//! producer may accept any sequence number as the first, so only one batch is in flight until one is acknowledged. Pure.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use std::collections::BTreeSet;
use uuid::Uuid;

/// An idempotent producer in one of its epochs. Each partition counts epochs for itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProducerEpoch {
    /// Id of the producer.
    pub id: i64,
    /// The epoch.
    pub epoch: i16,
}

/// What a batch says about its idempotent producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sequence {
    /// The producer.
    pub producer: ProducerEpoch,
    /// Sequence number of the first record.
    pub first: i32,
    /// Place among the batches of the partition.
    pub(super) place: u64,
    /// Whether all batches before it had an outcome when it was last sent.
    leads: bool,
}

/// The next sequence number of a partition, which is kept while the partition is idle.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Position {
    /// Id of the topic.
    log: Uuid,
    /// `None` before the first batch, and when no epoch is left.
    producer: Option<ProducerEpoch>,
    next: i32,
}

/// The batches of a partition that were sent, from the first one without an outcome on.
#[derive(Debug, Clone, Default)]
pub struct Window {
    position: Position,
    /// Places of the batches without an outcome.
    open: BTreeSet<u64>,
    next_place: u64,
    /// A batch was acknowledged, and no attempt has failed since.
    is_acknowledged: bool,
}

impl Window {
    /// A partition to which nothing is being sent.
    pub fn resume(position: Position) -> Self {
        Self { position, ..Self::default() }
    }

    /// The position from which to resume later, if a batch was ever numbered.
    pub fn position(&self) -> Option<Position> {
        self.position.producer.map(|_| self.position)
    }

    /// Chooses the producer of a partition that has none yet.
    pub(super) fn begin_as(&mut self, producer: ProducerEpoch) {
        self.position.producer.get_or_insert(producer);
    }

    /// The topic id and the producer id of the next batch, if [`Window::send`] is given this producer.
    pub(super) fn log_and_id(&self, producer: ProducerEpoch) -> (Uuid, i64) {
        (self.position.log, self.position.producer.unwrap_or(producer).id)
    }

    /// The next batch begins at 0 with another producer id.
    pub(super) fn give_up_id(&mut self) {
        self.begin_epoch();
        self.position.producer = None;
    }

    /// Whether a batch may be sent while `unanswered` others are in flight. `most` is the limit of batches in flight, and
    /// `is_again` says that this is a retry.
    pub fn has_room(&self, unanswered: usize, is_again: bool, most: usize) -> bool {
        let most = if self.is_acknowledged { most } else { 1 };
        let ahead = self.open.first().map_or(0, |first| self.next_place - first);
        unanswered < most && (is_again || ahead < most as u64)
    }

    /// Whether a batch's sequence numbers are still valid. If not, it gets new ones when it is retried.
    pub fn holds(&self, sequence: &Sequence) -> bool {
        self.open.contains(&sequence.place)
    }

    /// The sequence numbers for a batch that is about to be sent: those that it had `before` if they are still valid, and otherwise
    /// the next ones. The partition's first batch takes its id and epoch from `producer`.
    pub fn send(&mut self, before: Option<Sequence>, records: u32, producer: ProducerEpoch) -> Sequence {
        let kept = before.filter(|sequence| self.holds(sequence));
        let sequence = kept.unwrap_or_else(|| self.next(records, producer));
        Sequence { leads: self.open.first() == Some(&sequence.place), ..sequence }
    }

    fn next(&mut self, records: u32, producer: ProducerEpoch) -> Sequence {
        let producer = *self.position.producer.get_or_insert(producer);
        let (first, place) = (self.position.next, self.next_place);
        self.position.next = first.wrapping_add_unsigned(records) & i32::MAX;
        self.next_place += 1;
        self.open.insert(place);
        Sequence { producer, first, place, leads: false }
    }

    /// A batch was acknowledged, so every later leader knows the producer.
    pub fn acknowledged(&mut self, sequence: &Sequence) {
        self.is_acknowledged |= self.open.remove(&sequence.place);
    }

    /// Records a failed attempt. Only one batch is in flight until the next acknowledgement.
    pub fn failed(&mut self) {
        self.is_acknowledged = false;
    }

    /// A batch is not sent to this partition again. If it is the last one and certainly was not written, the next one gets its numbers.
    pub fn dropped(&mut self, sequence: &Sequence, maybe_written: bool) {
        let is_last = sequence.place + 1 == self.next_place;
        if self.open.remove(&sequence.place) && is_last && !maybe_written {
            self.position.next = sequence.first;
        }
    }

    /// Whether an out-of-order refusal of this batch means a permanent gap: the batches that the leader lacks will never be sent
    /// again.
    pub fn misses_others(&self, sequence: &Sequence) -> bool {
        sequence.leads && self.holds(sequence)
    }

    /// Handles an out-of-order refusal. If all earlier batches already had an outcome, the gap is permanent: they were given up, or
    /// lost in an unclean election. The partition then starts a new epoch, and this returns true.
    pub fn refused(&mut self, sequence: &Sequence) -> bool {
        let misses_others = self.misses_others(sequence);
        if misses_others {
            self.begin_epoch();
        }
        misses_others
    }

    /// Batches go to the topic with this id from here on. If it is another one, a new epoch begins, and this returns true.
    pub fn enter(&mut self, log: Uuid) -> bool {
        let is_other = std::mem::replace(&mut self.position.log, log) != log && self.position.producer.is_some();
        if is_other {
            self.begin_epoch();
        }
        is_other
    }

    /// Batches that were sent get new numbers. The first of them waits until no other is unanswered.
    fn begin_epoch(&mut self) {
        let next = |producer: ProducerEpoch| Some(ProducerEpoch { epoch: producer.epoch.checked_add(1)?, ..producer });
        self.position = Position { producer: self.position.producer.and_then(next), next: 0, ..self.position };
        self.open.clear();
        self.is_acknowledged = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PRODUCER: ProducerEpoch = ProducerEpoch { id: 7, epoch: 0 };

    fn send(window: &mut Window, records: u32) -> Sequence {
        window.send(None, records, PRODUCER)
    }

    fn numbers(sequence: &Sequence) -> (i16, i32) {
        (sequence.producer.epoch, sequence.first)
    }

    #[test]
    fn sequence_numbers_count_records_and_begin_again_at_0_after_the_largest() {
        let mut window = Window::resume(Position { next: i32::MAX - 2, ..Position::default() });
        let sent = [2, 3, 1].map(|records| send(&mut window, records).first);
        assert_eq!(sent, [i32::MAX - 2, i32::MAX, 2]);
    }

    #[test]
    fn one_batch_is_sent_until_it_is_acknowledged_and_then_five_from_the_first_without_an_outcome() {
        let mut window = Window::default();
        let has_room = |window: &Window, unanswered| window.has_room(unanswered, false, 5);
        assert!(has_room(&window, 0));
        let first = send(&mut window, 1);
        assert!(!has_room(&window, 1) && !has_room(&window, 0), "it may have to be sent again");
        window.acknowledged(&first);
        let sent: Vec<Sequence> = (0..5).map(|_| send(&mut window, 1)).collect();
        assert!(!has_room(&window, 5));
        sent[1..].iter().for_each(|sequence| window.acknowledged(sequence));
        assert!(!has_room(&window, 1), "the leader would not recognise the first one behind a sixth");
        assert!(window.has_room(0, true, 5));
        window.failed();
        assert!(window.has_room(0, true, 5) && !window.has_room(1, true, 5));
        window.acknowledged(&sent[0]);
        assert!(has_room(&window, 4));
    }

    #[test]
    fn a_new_epoch_begins_when_the_first_batch_without_an_outcome_is_out_of_order() {
        let mut window = Window::default();
        let [given_up, second, third] = [2, 3, 4].map(|records| send(&mut window, records));
        assert!(!window.refused(&second), "the one before it may still come");
        window.dropped(&given_up, true);
        assert!(!window.refused(&second), "it was sent when that one had no outcome yet");
        let second = window.send(Some(second), 3, PRODUCER);
        assert_eq!(numbers(&second), (0, 2));
        assert!(window.refused(&second));
        assert!(!window.refused(&second) && !window.holds(&third));
        let again = [(second, 3), (third, 4)].map(|(before, records)| window.send(Some(before), records, PRODUCER));
        assert_eq!(again.map(|sequence| numbers(&sequence)), [(1, 0), (1, 3)]);
    }

    #[test]
    fn numbers_are_used_again_only_if_nobody_can_have_seen_them_in_the_log() {
        let mut window = Window::default();
        let [first, second] = [2, 3].map(|records| send(&mut window, records));
        window.dropped(&first, false);
        assert_eq!(window.position.next, 5, "another batch was sent behind it");
        window.dropped(&second, false);
        assert_eq!(window.position.next, 2);
        let third = send(&mut window, 1);
        window.dropped(&third, true);
        assert_eq!(window.position.next, 3);
    }

    #[test]
    fn a_topic_of_the_same_name_gets_a_new_epoch() {
        let mut window = Window::default();
        assert!(!window.enter(Uuid::from_u128(1)));
        send(&mut window, 1);
        let mut window = Window::resume(window.position().expect("a batch was sent"));
        assert!(!window.enter(Uuid::from_u128(1)));
        assert_eq!(numbers(&send(&mut window, 1)), (0, 1));
        assert!(window.enter(Uuid::from_u128(2)));
        assert_eq!(numbers(&send(&mut window, 1)), (1, 0));
    }

    #[test]
    fn after_the_last_epoch_another_producer_id_is_needed() {
        let last = ProducerEpoch { id: 7, epoch: i16::MAX };
        let mut window = Window::default();
        let first = window.send(None, 1, last);
        assert!(window.refused(&first));
        assert_eq!(window.position(), None);
        let next = ProducerEpoch { id: 8, epoch: 0 };
        assert_eq!(window.send(Some(first), 1, next).producer, next);
    }
}
