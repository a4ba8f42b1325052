//! What clients use, and for how long to delay those that use too much.

use super::bucket::Bucket;
use super::entities::{Quota, QuotaKey, QuotaKind};
use super::rate::Rate;
use crate::limits::{QUOTA_BURST_MS, QUOTA_FETCH_BURST_MS, QUOTA_WINDOW_MS, SHARES_MAX};
use std::collections::BTreeMap;

/// What the clients of a broker have used lately.
#[derive(Debug, Clone, Default)]
pub struct Usage {
    meters: BTreeMap<(QuotaKind, QuotaKey), Meter>,
    /// When idle meters were last removed.
    cleaned_at: u64,
}

/// What some clients have used of one quota.
#[derive(Debug, Clone)]
enum Meter {
    /// For the time of requests, where one long request should soon be forgotten.
    Recent(Rate),
    /// For all that a client chooses itself: bytes, connections and partitions.
    Total(Bucket),
}

impl Meter {
    fn is_idle(&self, now: u64) -> bool {
        match self {
            Self::Recent(rate) => rate.is_idle(now),
            Self::Total(bucket) => bucket.is_idle(now),
        }
    }
}

/// The time that a request has taken, as [`QuotaKind::RequestTime`] counts it.
pub fn thread_percent(nanoseconds: u64) -> f64 {
    nanoseconds as f64 * (100.0 / 1e9)
}

impl Usage {
    /// Adds what a client has used, or takes back a negative amount. Returns for how long to delay the client, ms: its response says so,
    /// and its next request is read only after that. `now`: ms of a clock that never goes back.
    pub fn add(&mut self, quota: &Quota, amount: f64, now: u64) -> u64 {
        match self.meter(quota, now) {
            Meter::Recent(rate) => {
                rate.add(amount, now);
                // One long request must not stop a client for minutes.
                rate.excess_ms(quota.bound, now).min(QUOTA_WINDOW_MS)
            }
            Meter::Total(bucket) => {
                let burst_ms = if quota.kind == QuotaKind::BytesOut { QUOTA_FETCH_BURST_MS } else { QUOTA_BURST_MS };
                bucket.add(amount, quota.bound, burst_ms, now)
            }
        }
    }

    /// Counts a new connection, and returns for how long to delay it, ms. None: it would have to wait for more than a second, so close it.
    /// Delays alone would not limit a client that opens many connections at once.
    pub fn connect(&mut self, quota: &Quota, now: u64) -> Option<u64> {
        let delay = self.add(quota, 1.0, now);
        if delay > QUOTA_WINDOW_MS {
            self.add(quota, -1.0, now);
            return None;
        }
        Some(delay)
    }

    /// Clients choose their ids, so there can be any number of them. Those beyond the limit share one meter.
    fn meter(&mut self, quota: &Quota, now: u64) -> &mut Meter {
        let mut key = (quota.kind, quota.key.clone());
        if self.meters.len() >= SHARES_MAX && !self.meters.contains_key(&key) {
            if now >= self.cleaned_at + QUOTA_WINDOW_MS {
                self.cleaned_at = now;
                self.meters.retain(|_, meter| !meter.is_idle(now));
            }
            if self.meters.len() >= SHARES_MAX {
                key.1 = QuotaKey::default();
            }
        }
        self.meters.entry(key).or_insert_with(|| match quota.kind {
            QuotaKind::RequestTime => Meter::Recent(Rate::default()),
            _ => Meter::Total(Bucket::default()),
        })
    }
}
