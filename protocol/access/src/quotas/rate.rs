//! The rate at which something is used, over the last seconds.
//!
//! The rate is a sum over one-second windows. A window starts with the first use after the previous window has ended,
//! and expires once nothing has been added to it for the whole period. This matches Kafka's measurement to the
//! millisecond.

use crate::limits::{QUOTA_WINDOW_MS, QUOTA_WINDOWS};

/// The time after which a window counts no more, ms.
const PERIOD_MS: u64 = QUOTA_WINDOWS * QUOTA_WINDOW_MS;

#[derive(Debug, Clone, Copy)]
struct Window {
    begin: u64,
    last: u64,
    sum: f64,
}

/// What was used in the last seconds.
#[derive(Debug, Clone, Default)]
pub struct Rate {
    /// A ring of the complete windows and the current one.
    windows: Vec<Window>,
    current: usize,
}

impl Rate {
    /// Counts an amount. `now`: ms of a clock that never goes back.
    pub fn add(&mut self, amount: f64, now: u64) {
        let new = Window { begin: now, last: now, sum: 0.0 };
        match self.windows.get(self.current) {
            Some(current) if now.saturating_sub(current.begin) >= QUOTA_WINDOW_MS => {
                self.current = (self.current + 1) % (QUOTA_WINDOWS as usize + 1);
                match self.windows.get_mut(self.current) {
                    Some(oldest) => *oldest = new,
                    None => self.windows.push(new),
                }
            }
            Some(_) => {}
            None => self.windows.push(new),
        }
        let current = &mut self.windows[self.current];
        current.sum += amount;
        current.last = now;
    }

    /// How long to throttle so that the rate falls to `bound` per second, in ms.
    pub fn excess_ms(&mut self, bound: f64, now: u64) -> u64 {
        for window in &mut self.windows {
            if now.saturating_sub(window.last) >= PERIOD_MS {
                *window = Window { begin: now, last: now, sum: 0.0 };
            }
        }
        let period = self.period_ms(now) as f64;
        let rate = self.windows.iter().map(|window| window.sum).sum::<f64>() / (period / 1_000.0);
        if rate <= bound { 0 } else { ((rate - bound) / bound * period + 0.5).floor() as u64 }
    }

    /// The time over which the sum is spread: at least all windows but one, so that a short burst does not look like a high rate.
    fn period_ms(&self, now: u64) -> u64 {
        let begin = self.windows.iter().map(|window| window.begin).min().unwrap_or(now);
        let elapsed = now.saturating_sub(begin);
        let missing = (QUOTA_WINDOWS - 1).saturating_sub(elapsed / QUOTA_WINDOW_MS);
        (elapsed + missing * QUOTA_WINDOW_MS).max(1)
    }

    /// Whether it makes no difference if this is forgotten.
    pub(crate) fn is_idle(&self, now: u64) -> bool {
        self.windows.iter().all(|window| now.saturating_sub(window.last) >= PERIOD_MS)
    }
}
