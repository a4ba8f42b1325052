//! Decides when a follower tells its leader that a large push is still arriving. Ordinary pushes are never reported, and read no clock.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use protocol::ids::Millis;

use crate::limits::{ARRIVAL_REPORT_MS, ORDINARY_PUSH_BYTES};

/// The arrival of one message.
#[derive(Debug, Default)]
pub(crate) struct Arrival {
    began: Option<Millis>,
    received: usize,
    reported_ms: Millis,
}

impl Arrival {
    /// So many of its bytes have come. Returns for how long it has been arriving, if that is to be reported.
    pub(crate) fn report(&mut self, (received, length): (usize, usize), now: impl Fn() -> Millis) -> Option<Millis> {
        if length <= ORDINARY_PUSH_BYTES || std::mem::replace(&mut self.received, received) == received {
            return None;
        }
        let now = now();
        let ms = now.saturating_sub(*self.began.get_or_insert(now));
        if ms < self.reported_ms + ARRIVAL_REPORT_MS {
            return None;
        }
        self.reported_ms = ms;
        Some(ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_further_bytes_of_a_large_push_are_reported() {
        let reports = |length| {
            let mut arrival = Arrival::default();
            [(1, 1_000), (2, 1_100), (3, 1_101), (3, 5_000), (4, 6_000)]
                .map(|(received, now)| arrival.report((received, length), || now))
        };
        assert_eq!(reports(ORDINARY_PUSH_BYTES), [None; 5]);
        assert_eq!(reports(ORDINARY_PUSH_BYTES + 1), [None, Some(100), None, None, Some(5_000)]);
    }
}
