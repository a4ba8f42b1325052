//! Spreads an upload over some time, in small reads, so that producers get the cores in between.
//!
//! Invariant: no pause ends after that time, and an upload that has fallen behind runs at full speed.

use protocol::ids::Millis;

use crate::limits::{SPREAD_BYTES_PER_MS_MIN, SPREAD_READ_BYTES, SPREAD_SLACK_MS};

#[derive(Debug)]
pub(crate) struct Pace {
    began_at: Millis,
    spread_ms: Millis,
    /// The order names offsets, and not bytes.
    offsets: u64,
    offsets_read: u64,
    bytes_read: u64,
}

impl Pace {
    pub(crate) fn new(began_at: Millis, spread_ms: Millis, offsets: u64) -> Self {
        Self { began_at, spread_ms, offsets: offsets.max(1), offsets_read: 0, bytes_read: 0 }
    }

    pub(crate) fn count(&mut self, offsets: u64, bytes: usize) {
        self.offsets_read = self.offsets_read.saturating_add(offsets).min(self.offsets);
        self.bytes_read += bytes as u64;
    }

    fn next_read_at(&self) -> Millis {
        let share_ms = self.spread_ms.saturating_mul(self.offsets_read) / self.offsets;
        self.began_at + share_ms.min(self.bytes_read / SPREAD_BYTES_PER_MS_MIN)
    }

    pub(crate) fn wait_ms(&self, now: Millis) -> Millis {
        self.next_read_at().saturating_sub(now)
    }

    /// How much the next read may take.
    pub(crate) fn room(&self, most: usize, now: Millis) -> usize {
        let is_on_time = now < self.next_read_at() + SPREAD_SLACK_MS.min(self.spread_ms);
        if is_on_time { most.min(SPREAD_READ_BYTES) } else { most }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_upload_takes_its_time_and_one_that_is_late_or_urgent_does_not() {
        let mut pace = Pace::new(1_000, 1_500, 100);
        pace.count(50, 1 << 30);
        assert_eq!((pace.wait_ms(1_000), pace.room(usize::MAX, 1_750)), (750, SPREAD_READ_BYTES));
        assert_eq!((pace.wait_ms(2_000), pace.room(usize::MAX, 2_000)), (0, usize::MAX));
        pace.count(u64::MAX, 0);
        assert_eq!(pace.wait_ms(1_000), 1_500);
        assert_eq!(Pace::new(1_000, 0, 100).room(usize::MAX, 1_000), usize::MAX);
    }
}
