//! Bytes per second: the throttle that limits them, and the meter that reports them.

use protocol::ids::Millis;
use std::collections::VecDeque;

use crate::limits::{RATE_SECONDS, THROTTLE_BURST_MS, THROTTLE_FETCH_MS};

/// Keeps the time at which the bytes so far will have been paid for.
#[derive(Debug, Default)]
pub(super) struct Throttle {
    bytes_per_ms: Option<f64>,
    paid_at: f64,
}

impl Throttle {
    /// Changes the rate. A debt stays the same in bytes.
    pub(super) fn set(&mut self, bytes_per_second: Option<u64>, now: Millis) {
        let (rate, now) = (bytes_per_second.map(|rate| rate.max(1) as f64 / 1_000.0), now as f64);
        self.paid_at = match self.bytes_per_ms.zip(rate) {
            Some((old, new)) => now + (self.paid_at - now) * old / new,
            None => now,
        };
        self.bytes_per_ms = rate;
    }

    /// When a fetch may go that is allowed to run `credit_ms` ahead.
    pub(super) fn ready_at(&self, credit_ms: Millis) -> Millis {
        self.bytes_per_ms.map_or(0, |_| (self.paid_at.ceil() as Millis).saturating_sub(credit_ms))
    }

    /// What each of `fetches` simultaneous fetches may ask for.
    pub(super) fn fetch_bytes_max(&self, fetches: usize) -> usize {
        let each = |rate: f64| ((rate * THROTTLE_FETCH_MS as f64) as usize / fetches.max(1)).max(1);
        self.bytes_per_ms.map_or(usize::MAX, each)
    }

    pub(super) fn charge(&mut self, bytes: usize, now: Millis) {
        if let Some(rate) = self.bytes_per_ms {
            self.paid_at = self.paid_at.max(now as f64 - THROTTLE_BURST_MS as f64) + bytes as f64 / rate;
        }
    }

    /// Corrects a charge that was made in advance.
    pub(super) fn settle(&mut self, charged: usize, received: usize, now: Millis) {
        if let Some(rate) = self.bytes_per_ms {
            self.paid_at -= charged.saturating_sub(received) as f64 / rate;
        }
        self.charge(received.saturating_sub(charged), now);
    }
}

/// The bytes of each of the last seconds.
#[derive(Debug, Default)]
pub(super) struct Meter(VecDeque<(u64, u64)>);

impl Meter {
    pub(super) fn add(&mut self, bytes: usize, now: Millis) {
        let second = now / 1_000;
        match self.0.back_mut() {
            Some((last, sum)) if *last == second => *sum += bytes as u64,
            _ => self.0.push_back((second, bytes as u64)),
        }
        if self.0.len() as u64 > RATE_SECONDS + 1 {
            self.0.pop_front();
        }
    }

    /// The average over the last whole seconds.
    pub(super) fn bytes_per_second(&self, now: Millis) -> u64 {
        let seconds = (now / 1_000).saturating_sub(RATE_SECONDS)..now / 1_000;
        self.0.iter().filter(|(second, _)| seconds.contains(second)).map(|(_, bytes)| bytes).sum::<u64>() / RATE_SECONDS
    }
}
