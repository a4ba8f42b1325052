//! Tracks length-prefixed messages in a byte stream, and how much of the current message has arrived. Never looks
//! inside a message.

use crate::limits::{
    CONTENDED_BYTES_PER_MS_MIN, CONTENDED_STALL_MS, HUGE_MESSAGE_BYTES, MESSAGE_ARRIVAL_MS, MESSAGE_FREE_BYTES,
};

/// How much has come of the current message. Before each message are `HEAD` bytes; the last four are its length.
#[derive(Debug, Default)]
pub(super) struct MessageProgress<const HEAD: usize> {
    /// The last four bytes of the head that have come.
    head: u32,
    head_received: usize,
    /// Bytes of the message without its head. 0 until the head is complete.
    pub(super) length: usize,
    left: usize,
}

impl<const HEAD: usize> MessageProgress<HEAD> {
    /// Whether no message has begun since the last one was complete.
    pub(super) fn is_between(&self) -> bool {
        self.head_received == 0
    }

    /// Whether the message is charged to the budget as its bytes arrive.
    pub(super) fn is_large(&self) -> bool {
        self.length > MESSAGE_FREE_BYTES && !self.is_huge()
    }

    /// Whether the message instead reserves its whole length up front, in the budget for huge messages.
    pub(super) fn is_huge(&self) -> bool {
        self.length > HUGE_MESSAGE_BYTES
    }

    /// How long it may take to arrive, ms.
    pub(super) fn arrival_ms(&self) -> u64 {
        MESSAGE_ARRIVAL_MS * self.length.div_ceil(HUGE_MESSAGE_BYTES).max(1) as u64
    }

    pub(super) fn bytes_received(&self) -> usize {
        self.length - self.left
    }

    pub(super) fn received_with_head(&self) -> usize {
        self.head_received + self.bytes_received()
    }

    /// Bytes that the current message has to hold of the budget.
    pub(super) fn charged(&self) -> usize {
        if self.is_large() { self.bytes_received() } else { 0 }
    }

    /// Follows these bytes. Returns how many of them belong to large messages.
    pub(super) fn follow(&mut self, mut data: &[u8]) -> usize {
        let mut charge = 0;
        while let [first, rest @ ..] = data {
            if self.head_received < HEAD {
                self.head = (self.head << 8) | u32::from(*first);
                self.head_received += 1;
                data = rest;
                if self.head_received == HEAD {
                    self.length = self.head as usize;
                    self.left = self.length;
                    self.end_if_complete();
                }
                continue;
            }
            let count = data.len().min(self.left);
            self.left -= count;
            data = &data[count..];
            if self.is_large() {
                charge += count;
            }
            self.end_if_complete();
        }
        charge
    }

    fn end_if_complete(&mut self) {
        if self.left == 0 {
            *self = Self::default();
        }
    }
}

/// Decides whether a message arrives fast enough to keep its share of a budget that others are waiting for. Each
/// interval of [`CONTENDED_STALL_MS`] is judged separately, because a message may start fast and then stall.
#[derive(Debug, Default)]
pub(super) struct Pace {
    /// The message's age, and the bytes received, at the end of the previous interval.
    age_ms: u64,
    bytes_received: usize,
}

impl Pace {
    /// Starts a new interval.
    pub(super) fn begin(&mut self, age_ms: u64, bytes_received: usize) {
        *self = Self { age_ms, bytes_received };
    }

    /// Whether an interval has just ended in which too few bytes arrived.
    pub(super) fn is_slow(&mut self, age_ms: u64, bytes_received: usize) -> bool {
        let passed_ms = age_ms.saturating_sub(self.age_ms);
        if passed_ms < CONTENDED_STALL_MS {
            return false;
        }
        let bytes = u64::try_from(bytes_received.saturating_sub(self.bytes_received)).unwrap_or(u64::MAX);
        self.begin(age_ms, bytes_received);
        bytes < passed_ms.saturating_mul(CONTENDED_BYTES_PER_MS_MIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LARGE: usize = MESSAGE_FREE_BYTES * 4;

    fn message(before: &[u8], length: usize) -> Vec<u8> {
        let head = u32::try_from(length).expect("small").to_be_bytes();
        [before, &head, &vec![0xee; length]].concat()
    }

    /// Follows a large message between small ones, in pieces of each size.
    fn follow<const HEAD: usize>(before: &[u8]) {
        let all = [0, 10, LARGE, 10].map(|length| message(before, length)).concat();
        for cut in [1, 3, 7, 15, 1_000, 65_536, all.len()] {
            let mut progress = MessageProgress::<HEAD>::default();
            let charged: usize = all.chunks(cut).map(|piece| progress.follow(piece)).sum();
            assert_eq!((charged, progress.is_between()), (LARGE, true), "{HEAD} bytes before each, cut every {cut}");
        }
    }

    #[test]
    fn only_large_messages_are_charged_however_their_bytes_are_cut() {
        follow::<4>(&[]);
        follow::<5>(&[1]);
    }

    #[test]
    fn a_message_is_slow_once_it_stops_however_quickly_it_began() {
        let (mut pace, mut judge) = (Pace::default(), Vec::new());
        for age_ms in (0..=3 * CONTENDED_STALL_MS).step_by(250) {
            if pace.is_slow(age_ms, LARGE * 100) {
                judge.push(age_ms);
            }
        }
        assert_eq!(judge, [2 * CONTENDED_STALL_MS, 3 * CONTENDED_STALL_MS]);
    }

    #[test]
    fn an_incomplete_message_is_charged_by_what_has_come() {
        let mut progress = MessageProgress::<4>::default();
        progress.follow(&message(&[], LARGE)[..3]);
        assert_eq!((progress.is_between(), progress.charged(), progress.received_with_head()), (false, 0, 3));
        progress.follow(&message(&[], LARGE)[3..104]);
        assert_eq!((progress.length, progress.charged(), progress.received_with_head()), (LARGE, 100, 104));
    }
}
