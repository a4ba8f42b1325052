//! What a coordinator has to append, and which answers wait for it.
//!
//! One append is under way at a time. What comes meanwhile is appended together, in order, as the next batch. So if an
//! append is refused, nothing that builds on it is in the log either.
//!
//! An answer from memory needs the lease, because another broker might coordinate the group by now. Without a lease,
//! the answer waits for an append that started after the answer was computed: if the ISR still accepts that append,
//! there was no other leader.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use groups::Record;
use std::collections::VecDeque;

use crate::batches;
use crate::limits::BATCH_BYTES;

/// Records that belong together, and answers that wait for them. Without records: answers that wait for any append.
#[derive(Debug)]
struct Write<A> {
    records: Vec<Record>,
    bytes: usize,
    answers: Vec<A>,
}

/// The records that are not committed yet. `A` is an answer that waits for them.
#[derive(Debug)]
pub(crate) struct Writes<A> {
    /// In order.
    waiting: VecDeque<Write<A>>,
    is_under_way: bool,
    /// Answers that may leave when the append under way is committed.
    proved: Vec<A>,
    /// Answers computed during that append. They wait for it because they may reflect its records.
    following: Vec<A>,
}

impl<A> Writes<A> {
    pub(crate) fn new() -> Self {
        Self { waiting: VecDeque::new(), is_under_way: false, proved: Vec::new(), following: Vec::new() }
    }

    /// Adds records that are to be appended all or not at all.
    pub(crate) fn append(&mut self, records: Vec<Record>) {
        if !records.is_empty() {
            let bytes = records.iter().map(batches::size).sum();
            self.waiting.push_back(Write { records, bytes, answers: Vec::new() });
        }
    }

    /// How many writes wait for their append.
    pub(crate) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Takes an answer that depends on everything added so far, and returns it if it may leave now. `leased`: this
    /// broker leads the partition, and no other one can.
    pub(crate) fn answer(&mut self, answer: A, leased: bool) -> Option<A> {
        if let Some(last) = self.waiting.back_mut() {
            last.answers.push(answer);
            return None;
        }
        if self.is_under_way {
            self.following.push(answer);
            return None;
        }
        self.answer_now(answer, leased)
    }

    /// Takes an answer that depends on no records, and returns it if it may leave now.
    pub(crate) fn answer_now(&mut self, answer: A, leased: bool) -> Option<A> {
        if leased {
            return Some(answer);
        }
        match self.waiting.back_mut() {
            Some(last) => last.answers.push(answer),
            None => self.waiting.push_back(Write { records: Vec::new(), bytes: 0, answers: vec![answer] }),
        }
        None
    }

    /// Starts the next append and returns its records. None if one is in progress or there is nothing to do. An empty
    /// list means that only answers are waiting, so any record will do.
    ///
    /// `snapshot` adds records that describe the current state. It is called only if all of that state is either
    /// committed or in the same batch, and if the batch has room: a single record of a large group can fill one.
    pub(crate) fn begin(&mut self, snapshot: impl FnOnce() -> Vec<Record>) -> Option<Vec<Record>> {
        if self.is_under_way {
            return None;
        }
        let (mut records, mut bytes) = (Vec::new(), 0);
        while let Some(write) = self.waiting.pop_front_if(|write| bytes == 0 || bytes + write.bytes <= BATCH_BYTES) {
            bytes += write.bytes;
            records.extend(write.records);
            self.proved.extend(write.answers);
        }
        if self.waiting.is_empty() && bytes <= BATCH_BYTES {
            records.extend(snapshot());
        }
        if records.is_empty() && self.proved.is_empty() {
            return None;
        }
        self.is_under_way = true;
        Some(records)
    }

    /// The append under way is committed. Returns the answers that may leave.
    pub(crate) fn committed(&mut self, leased: bool) -> Vec<A> {
        self.is_under_way = false;
        let mut ready = std::mem::take(&mut self.proved);
        for answer in std::mem::take(&mut self.following) {
            ready.extend(self.answer_now(answer, leased));
        }
        ready
    }

    /// Removes and returns the waiting answers that match `these`, so that their clients can get an error instead.
    /// Their records are still appended.
    pub(crate) fn give_up(&mut self, these: impl Fn(&A) -> bool) -> Vec<A> {
        let of_writes = self.waiting.iter_mut().map(|write| &mut write.answers);
        let mut given_up = Vec::new();
        for answers in [&mut self.proved, &mut self.following].into_iter().chain(of_writes) {
            given_up.extend(answers.extract_if(.., |answer| these(answer)));
        }
        given_up
    }

    /// The append in progress has failed. Returns the answers that depended on it.
    pub(crate) fn failed(self) -> Vec<A> {
        self.proved
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(bytes: usize) -> Record {
        Record { key: vec![7; bytes].into(), value: None }
    }

    fn begin(writes: &mut Writes<u32>) -> Option<usize> {
        writes.begin(Vec::new).map(|records| records.len())
    }

    #[test]
    fn what_comes_during_an_append_is_appended_together_after_it() {
        let mut writes = Writes::new();
        for number in 0..4 {
            writes.append(vec![record(10), record(10)]);
            assert_eq!(writes.answer(number, true), None);
            if number == 0 {
                assert_eq!(begin(&mut writes), Some(2));
            }
            assert_eq!(begin(&mut writes), None, "one at a time");
        }
        assert_eq!(writes.committed(true), [0]);
        assert_eq!(begin(&mut writes), Some(6));
        assert_eq!(writes.committed(true), [1, 2, 3]);
        assert_eq!(begin(&mut writes), None);
    }

    #[test]
    fn an_answer_that_may_tell_of_an_append_waits_for_it() {
        let mut writes = Writes::new();
        assert_eq!(writes.answer(0, true), Some(0), "nothing is under way");
        writes.append(vec![record(10)]);
        begin(&mut writes);
        assert_eq!(writes.answer(1, true), None);
        assert_eq!(writes.answer_now(2, true), Some(2), "it tells of nothing");
        assert_eq!(writes.committed(true), [1]);
    }

    #[test]
    fn without_a_lease_an_answer_waits_for_an_append_that_began_after_it() {
        let mut writes = Writes::new();
        writes.append(vec![record(10)]);
        begin(&mut writes);
        assert_eq!((writes.answer(1, false), writes.answer_now(2, false)), (None, None));
        assert!(writes.committed(false).is_empty(), "that one began before");
        assert_eq!(begin(&mut writes), Some(0), "any record will do");
        assert_eq!(writes.committed(false), [2, 1]);
    }

    #[test]
    fn records_are_appended_although_nobody_waits_for_them_any_more() {
        let mut writes = Writes::new();
        for number in 0..2 {
            writes.append(vec![record(10)]);
            writes.answer(number, true);
            begin(&mut writes);
        }
        assert_eq!(writes.give_up(|_| true), [0, 1]);
        assert!(writes.committed(true).is_empty());
        assert_eq!(begin(&mut writes), Some(1));
    }

    #[test]
    fn only_some_answers_are_given_up() {
        let mut writes = Writes::new();
        writes.append(vec![record(10)]);
        writes.answer(1, true);
        begin(&mut writes);
        writes.answer(2, true);
        writes.append(vec![record(10)]);
        writes.answer(3, true);
        assert_eq!(writes.give_up(|answer| *answer == 2), [2]);
        assert_eq!((writes.committed(true), begin(&mut writes), writes.committed(true)), (vec![1], Some(1), vec![3]));
    }

    #[test]
    fn a_large_write_shares_its_batch_with_none_before_it() {
        let mut writes = Writes::new();
        for (number, bytes) in [(0, 10), (1, 2 * BATCH_BYTES), (2, 10)] {
            writes.append(vec![record(bytes)]);
            writes.answer(number, true);
        }
        for expected in 0..3 {
            assert_eq!(begin(&mut writes), Some(1));
            assert_eq!(writes.committed(true), [expected]);
        }
    }

    #[test]
    fn a_snapshot_is_taken_only_with_everything_that_waits() {
        let mut writes = Writes::<u32>::new();
        writes.append(vec![record(BATCH_BYTES / 2)]);
        writes.append(vec![record(BATCH_BYTES / 4 * 3)]);
        let refused = writes.begin(|| panic!("half of the state is not in this batch"));
        assert_eq!(refused.map(|records| records.len()), Some(1));
        writes.committed(true);
        assert_eq!(writes.begin(|| vec![record(1)]).map(|records| records.len()), Some(2));
    }

    #[test]
    fn a_snapshot_does_not_make_a_large_batch_too_large() {
        let mut writes = Writes::<u32>::new();
        writes.append(vec![record(2 * BATCH_BYTES)]);
        let large = writes.begin(|| panic!("its first record may be as large"));
        assert_eq!(large.map(|records| records.len()), Some(1));
        writes.committed(true);
        assert_eq!(writes.begin(|| vec![record(1)]).map(|records| records.len()), Some(1), "it follows");
    }
}
