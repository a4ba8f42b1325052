//! A token bucket, kept as the usage that has not drained yet at the quota's rate.
//!
//! Unlike a sliding window, the bucket never forgets usage early. A client therefore keeps to its rate even if one
//! batch is worth a minute of quota, and is throttled evenly instead of in bursts.

use crate::limits::QUOTA_DEBT_MS_MAX;

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Bucket {
    /// The usage that had not drained yet at the time `at`.
    level: f64,
    at: u64,
    /// How much drains in a second.
    bound: f64,
}

impl Bucket {
    fn level_at(&self, now: u64) -> f64 {
        (self.level - self.bound * now.saturating_sub(self.at) as f64 / 1_000.0).max(0.0)
    }

    /// Adds an amount, or refunds it if it is negative. Returns the time in ms until the level has drained to
    /// `burst_ms` worth of quota.
    pub(crate) fn add(&mut self, amount: f64, bound: f64, burst_ms: u64, now: u64) -> u64 {
        let most = bound * (burst_ms + QUOTA_DEBT_MS_MAX) as f64 / 1_000.0;
        let level = (self.level_at(now) + amount).min(most).max(0.0);
        *self = Self { level, at: now.max(self.at), bound };
        ((level * 1_000.0 / bound) as u64).saturating_sub(burst_ms)
    }

    /// Whether it makes no difference if this is forgotten.
    pub(crate) fn is_idle(&self, now: u64) -> bool {
        self.level_at(now) <= 0.0
    }
}
