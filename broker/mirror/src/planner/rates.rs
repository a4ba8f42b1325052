//! Bytes per second: the throttle that limits them, and the meter that reports them.

use protocol::ids::Millis;
use protocol::rpc::pb::links::v1::ThrottleGrant;
use std::collections::VecDeque;

use crate::limits::{RATE_SECONDS, THROTTLE_BURST_MS, THROTTLE_FETCH_MS, THROTTLE_GRANT_MS, THROTTLE_REPORTED_MS};

/// Keeps the time at which the bytes so far will have been paid for.
#[derive(Debug, Default)]
pub(super) struct Throttle {
    bytes_per_ms: Option<f64>,
    paid_at: f64,
    /// Bytes per second without a grant.
    share: Option<u64>,
    grant_ends_at: Option<Millis>,
    /// When a fetch last left a debt.
    in_debt_at: Option<Millis>,
}

impl Throttle {
    /// Sets this broker's share. A grant for another one ends.
    pub(super) fn set(&mut self, share: Option<u64>, now: Millis) {
        if std::mem::replace(&mut self.share, share) != share {
            self.grant(None, now);
        }
    }

    pub(super) fn share(&self) -> Option<u64> {
        self.share
    }

    pub(super) fn grant(&mut self, grant: Option<ThrottleGrant>, now: Millis) {
        let grant = grant.filter(|grant| Some(grant.share) == self.share);
        self.grant_ends_at = grant.map(|_| now + THROTTLE_GRANT_MS);
        self.set_rate(grant.map(|grant| grant.bytes_per_second).or(self.share), now);
    }

    pub(super) fn expire_grant(&mut self, now: Millis) {
        if self.grant_ends_at.is_some_and(|at| at <= now) {
            self.grant(None, now);
        }
    }

    /// Whether it has kept fetches waiting lately.
    pub(super) fn is_delaying(&self, now: Millis) -> bool {
        self.ready_at(0) > now || self.in_debt_at.is_some_and(|at| now < at + THROTTLE_REPORTED_MS)
    }

    /// A debt stays the same in bytes.
    fn set_rate(&mut self, bytes_per_second: Option<u64>, now: Millis) {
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
            if self.paid_at > now as f64 {
                self.in_debt_at = Some(now);
            }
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
