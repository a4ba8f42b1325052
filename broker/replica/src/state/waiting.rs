//! Requests that a leader has carried out but not answered yet. Their number is limited, and each has a deadline.

use crate::effect::Effect;
use crate::input::RequestId;
use crate::lease::{Guard, Now};
use crate::limits::DELETES_WAITING_MAX;
use protocol::error::ErrorCode;
use protocol::ids::Millis;
use std::collections::{BTreeSet, VecDeque};

/// A request to produce a batch that is in the log, and the batch's offsets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct WaitingProduce {
    pub(super) id: RequestId,
    pub(super) base: u64,
    pub(super) end: u64,
    pub(super) deadline: Millis,
    pub(super) append_time_ms: Option<i64>,
}

/// Produce requests that are answered once some position has passed their batch.
#[derive(Debug, Clone, Default)]
pub(super) struct WaitingProduces {
    /// In order of offsets. Several requests may wait for the same batch.
    queue: VecDeque<WaitingProduce>,
    deadlines: BTreeSet<(Millis, u64, RequestId)>,
}

impl WaitingProduces {
    /// Adds a request. Its batch comes after all others, unless it is a retry.
    pub(super) fn push(&mut self, produce: WaitingProduce) {
        self.deadlines.insert((produce.deadline, produce.end, produce.id));
        if self.queue.back().is_none_or(|last| last.end <= produce.end) {
            return self.queue.push_back(produce);
        }
        let at = self.queue.partition_point(|waiting| waiting.end <= produce.end);
        self.queue.insert(at, produce);
    }

    pub(super) fn len(&self) -> usize {
        self.queue.len()
    }

    /// Takes out the first request if all of its batch is below `position`.
    pub(super) fn take_reached(&mut self, position: u64) -> Option<WaitingProduce> {
        let first = self.queue.pop_front_if(|produce| produce.end <= position)?;
        self.deadlines.remove(&(first.deadline, first.end, first.id));
        Some(first)
    }

    pub(super) fn take_expired(&mut self, now: Millis) -> Option<WaitingProduce> {
        let (deadline, end, id) = self.deadlines.first().copied().filter(|(deadline, ..)| *deadline <= now)?;
        self.deadlines.remove(&(deadline, end, id));
        let first = self.queue.partition_point(|produce| produce.end < end);
        let at = self.queue.range(first..).position(|produce| produce.id == id)?;
        self.queue.remove(first + at)
    }

    pub(super) fn drain(&mut self) -> impl Iterator<Item = WaitingProduce> {
        self.deadlines.clear();
        self.queue.drain(..)
    }

    pub(super) fn next_deadline(&self) -> Option<Millis> {
        self.deadlines.first().map(|(deadline, ..)| *deadline)
    }
}

/// A request to delete records that was carried out here and not answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct WaitingDelete {
    pub(super) id: RequestId,
    pub(super) to: u64,
    pub(super) deadline: Millis,
}

/// Requests to delete records that wait for the ISR.
#[derive(Debug, Clone, Default)]
pub(super) struct WaitingDeletes(Vec<WaitingDelete>);

impl WaitingDeletes {
    pub(super) fn is_full(&self) -> bool {
        self.0.len() >= DELETES_WAITING_MAX
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn push(&mut self, delete: WaitingDelete) {
        self.0.push(delete);
    }

    pub(super) fn next_deadline(&self) -> Option<Millis> {
        self.0.iter().map(|delete| delete.deadline).min()
    }

    /// Answers the requests that the whole ISR has completed, and those that have timed out. `confirmed` is the lowest
    /// log start in the ISR, or None if that is unknown.
    pub(super) fn answer(&mut self, confirmed: Option<u64>, now: Now, effects: &mut Vec<Effect>) {
        self.0.retain(|delete| {
            let outcome = match confirmed.filter(|start| *start >= delete.to) {
                Some(start) if now.permits(Guard::Lease) => Ok(start),
                Some(_) => Err(ErrorCode::LeaseExpiredAfterAppend),
                None if delete.deadline <= now.at => Err(ErrorCode::Timeout),
                None => return true,
            };
            effects.push(Effect::DeleteReply { id: delete.id, outcome });
            false
        });
    }

    /// Fails all requests because the leadership ends. The next leader's log may still have the records.
    pub(super) fn end(self, effects: &mut Vec<Effect>) {
        let outcome = Err(ErrorCode::NotEnoughReplicasAfterAppend);
        effects.extend(self.0.into_iter().map(|delete| Effect::DeleteReply { id: delete.id, outcome }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn produce(n: u64, deadline: Millis) -> WaitingProduce {
        WaitingProduce { id: RequestId(n), base: n * 10, end: n * 10 + 10, deadline, append_time_ms: None }
    }

    #[test]
    fn each_produce_is_taken_out_once_by_position_or_by_deadline() {
        let mut waiting = WaitingProduces::default();
        for (n, deadline) in [(0, 500), (1, 100), (2, 100), (3, 900)] {
            waiting.push(produce(n, deadline));
        }
        assert_eq!(waiting.take_reached(9), None, "not all of the batch is below");
        assert_eq!(waiting.take_reached(10).map(|w| w.id.0), Some(0));
        assert_eq!(waiting.next_deadline(), Some(100));
        assert_eq!(waiting.take_expired(99), None);
        assert_eq!(waiting.take_expired(100).map(|w| w.id.0), Some(1));
        assert_eq!(waiting.take_expired(100).map(|w| w.id.0), Some(2));
        assert_eq!(waiting.take_reached(100).map(|w| w.id.0), Some(3));
        assert_eq!((waiting.len(), waiting.next_deadline()), (0, None));
    }

    #[test]
    fn retries_wait_beside_the_first_attempt_whatever_came_since() {
        let mut waiting = WaitingProduces::default();
        (0..4).for_each(|n| waiting.push(produce(n, 500)));
        for id in [11, 12, 13] {
            waiting.push(WaitingProduce { id: RequestId(id), ..produce(1, if id == 12 { 100 } else { 500 }) });
        }
        assert_eq!(waiting.take_expired(100).map(|w| w.id.0), Some(12));
        let reached: Vec<_> = std::iter::from_fn(|| waiting.take_reached(20)).map(|w| w.id.0).collect();
        assert_eq!(reached, [0, 1, 11, 13]);
        let expired: Vec<_> = std::iter::from_fn(|| waiting.take_expired(500)).map(|w| w.id.0).collect();
        assert_eq!((expired, waiting.len(), waiting.next_deadline()), (vec![2, 3], 0, None));
    }
}
