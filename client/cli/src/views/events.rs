//! The view of events: what the cluster has decided, and why.

use super::each;
use client_core::admin::wire;
use client_core::{Admin, Error};
use serde::Serialize;

/// `events`. Times are in ms since 1970.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct EventList {
    /// Oldest first.
    pub events: Vec<Event>,
    pub dropped: Vec<Dropped>,
}

impl EventList {
    pub async fn gather(admin: &Admin, since_ms: u64) -> Result<Self, Error> {
        Ok(Self::from(&admin.list_events(since_ms).await?))
    }
}

impl From<&wire::ListEventsResponse> for EventList {
    fn from(answer: &wire::ListEventsResponse) -> Self {
        let dropped = answer.dropped.iter().map(|of| Dropped { kind: of.kind.clone(), until_ms: of.until_ms });
        Self { events: each(&answer.events), dropped: dropped.collect() }
    }
}

/// `count` decisions with the same kind and reason, from `at_ms` to `last_ms`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Event {
    pub number: u64,
    pub at_ms: u64,
    pub last_ms: u64,
    /// `info` or `warning`.
    pub level: &'static str,
    pub kind: String,
    pub count: u64,
    /// Such as `orders/0, orders/1, orders/2 and 7 more`.
    pub subject: String,
    pub reason: String,
}

impl From<&wire::ClusterEvent> for Event {
    fn from(event: &wire::ClusterEvent) -> Self {
        let wire::ClusterEvent { number, at_ms, last_ms, kind, is_warning, count, subjects, reason } = event.clone();
        let subject = match count.saturating_sub(subjects.len() as u64) {
            0 => subjects.join(", "),
            more => format!("{} and {more} more", subjects.join(", ")),
        };
        Self {
            number,
            at_ms,
            last_ms,
            level: if is_warning { "warning" } else { "info" },
            kind,
            count,
            subject,
            reason,
        }
    }
}

/// Events of this kind up to this time have made room for newer ones.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Dropped {
    pub kind: String,
    pub until_ms: u64,
}
