//! How many records an answer to a fetch can still take.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use super::answer::{Batches, PartitionAnswer, ReplicaState};
use broker_replica::read::FetchQuery;

/// Which batches may exceed the remaining room. If none could, a reader would be stuck at a large batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exceeding {
    /// Only the first batch of the response. Readers must rotate their partitions to be fair to all of them.
    First,
    /// The first one of each partition.
    FirstOfEach,
}

/// The remaining room in a fetch response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Room {
    /// Remaining bytes. At 0, partitions only report their state.
    pub bytes: usize,
    /// Largest batch that is read although it exceeds them. A larger one is withheld.
    pub batch_max: usize,
    exceeding: Exceeding,
    has_records: bool,
    /// There are records that did not fit, so that waiting for more makes no sense.
    pub is_too_small: bool,
}

impl Room {
    pub fn new(bytes: usize, exceeding: Exceeding) -> Self {
        Self { bytes, batch_max: usize::MAX, exceeding, has_records: false, is_too_small: false }
    }

    /// The same for a reader that has the memory for no batch above `batch_max` bytes.
    pub fn with_batch_max(self, batch_max: usize) -> Self {
        Self { batch_max, ..self }
    }

    /// Whether the next batch may be larger than what is left.
    pub fn may_be_exceeded(&self) -> bool {
        self.exceeding == Exceeding::FirstOfEach || !self.has_records
    }

    /// Whether partitions may find no room although they have records.
    pub fn may_pass_over(&self) -> bool {
        self.exceeding == Exceeding::First
    }

    /// Counts the answer of a partition that was asked for at most `max_bytes`.
    pub fn take(&mut self, query: &FetchQuery, max_bytes: usize, answer: &PartitionAnswer<Batches>) {
        let bytes = answer.needed_bytes();
        let has_more = |state: ReplicaState| state.readable_to(query.stable_only).is_some_and(|end| end > query.offset);
        let was_limited = !self.may_be_exceeded() && self.bytes.min(max_bytes) > 0;
        if was_limited && bytes == 0 && answer.outcome.is_ok() && answer.state.is_some_and(has_more) {
            self.is_too_small = true;
            if self.bytes <= max_bytes {
                // Stop here: searching other partitions for a smaller batch would waste many reads on every fetch.
                self.bytes = 0;
            }
        }
        self.bytes = self.bytes.saturating_sub(bytes);
        self.has_records |= bytes > 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use broker_replica::lease::Lease;
    use bytes::Bytes;
    use protocol::ids::{BrokerId, LeaderEpoch};

    const QUERY: FetchQuery =
        FetchQuery { offset: 0, leader_epoch: None, last_fetched_epoch: None, from_replica: false, stable_only: false };

    /// What a replica answers that has records up to these offsets.
    fn answer(high_watermark: u64, last_stable: u64, records: usize) -> PartitionAnswer<Batches> {
        let state = ReplicaState {
            broker: BrokerId(1),
            leader_epoch: LeaderEpoch(1),
            high_watermark: Some(high_watermark),
            last_stable: Some(last_stable),
            log_start: 0,
            unleased: false,
        };
        let records = Bytes::from(vec![7; records]);
        PartitionAnswer { outcome: Ok(records.into()), state: Some(state), lease: Lease::NONE }
    }

    /// Reads partitions that have one batch each, of these sizes. Returns how many bytes each brings.
    fn read(room: &mut Room, partitions: &[(usize, usize)]) -> Vec<usize> {
        let one = |(batch, max_bytes): &(usize, usize)| {
            let most = room.bytes.min(*max_bytes);
            let fits = most > 0 && (*batch <= most || room.may_be_exceeded());
            let end = u64::from(*batch > 0);
            let answer = answer(end, end, if fits { *batch } else { 0 });
            room.take(&QUERY, *max_bytes, &answer);
            answer.record_bytes()
        };
        partitions.iter().map(one).collect()
    }

    #[test]
    fn records_of_an_open_transaction_leave_room_for_other_partitions() {
        for (stable_only, left) in [(true, 900), (false, 0)] {
            let mut room = Room::new(1_000, Exceeding::First);
            let query = FetchQuery { stable_only, ..QUERY };
            room.take(&query, 2_000, &answer(5, 5, 100));
            room.take(&query, 2_000, &answer(5, 0, 0));
            assert_eq!((room.bytes, room.is_too_small), (left, !stable_only));
        }
    }

    #[test]
    fn only_the_first_batch_of_an_answer_exceeds_its_limits() {
        let mut room = Room::new(1_000, Exceeding::First);
        let partitions = [(0, 500), (600, 500), (300, 200), (100, 500), (400, 500), (10, 500)];
        assert_eq!(read(&mut room, &partitions), [0, 600, 0, 100, 0, 0]);
        assert!(room.is_too_small);
        let mut room = Room::new(1_000, Exceeding::First);
        assert_eq!(read(&mut room, &[(5_000, 500), (10, 500)]), [5_000, 0]);
        assert!(!room.is_too_small, "it is full");
    }

    #[test]
    fn each_partition_goes_on_if_its_first_batch_may_exceed_the_limits() {
        let mut room = Room::new(1_000, Exceeding::FirstOfEach);
        assert_eq!(read(&mut room, &[(600, 500), (300, 200), (300, 500), (10, 500)]), [600, 300, 300, 0]);
    }
}
