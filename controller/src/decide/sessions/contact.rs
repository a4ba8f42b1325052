//! What a controller knows from a broker's heartbeats. Standby controllers record this too.

use crate::decide::command::Heartbeat;
use protocol::ids::{BatchNo, BrokerEpoch, Millis};

/// What is known of one registration of a broker.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Contact {
    /// Epoch of the registration.
    pub epoch: BrokerEpoch,
    /// When the last heartbeat arrived.
    pub last: Millis,
    /// The heartbeat stream has broken since the last heartbeat.
    pub reset: bool,
    /// The highest batch number that the broker has reported as applied.
    pub applied: BatchNo,
    /// The broker is ready to be unfenced.
    pub wants_unfence: bool,
    /// A heartbeat reported a lower batch number than an earlier one, which means that a copy of the process or of its
    /// disk is running.
    pub regressed: bool,
    /// The number of the broker's latest heartbeat stream, or 0 if that stream broke.
    pub(super) stream: u64,
    /// When the broker's last request to be unfenced or to shut down was queued for the decider.
    pub(super) queued_at: Option<Millis>,
    /// A committed batch that the broker has not applied yet, and since when it has been missing that batch.
    pub(super) behind: Option<(BatchNo, Millis)>,
    /// Since when the broker has been unfenced, as far as this controller knows.
    pub(super) active_since: Option<Millis>,
    /// Batch number of the first image in which the broker was shutting down, led nothing and was in no ISR.
    pub(super) free_since: Option<BatchNo>,
}

impl Contact {
    /// Records a heartbeat. Returns false and ignores the heartbeat if a later stream has replaced the one that it came
    /// on.
    pub(super) fn on_heartbeat(&mut self, committed: BatchNo, heartbeat: &Heartbeat, now: Millis) -> bool {
        if heartbeat.stream < self.stream {
            return false;
        }
        self.regressed |= heartbeat.applied < self.applied;
        self.stream = heartbeat.stream;
        self.last = self.last.max(now);
        self.reset = false;
        self.applied = self.applied.max(heartbeat.applied);
        self.wants_unfence = heartbeat.wants_unfence;
        self.behind = match self.behind {
            _ if self.applied >= committed => None,
            Some((target, since)) if self.applied < target => Some((target, since)),
            _ => Some((committed, now)),
        };
        true
    }

    /// Whether the broker has been failing to catch up with the committed metadata for this long.
    pub(super) fn is_behind_for(&self, ms: Millis, now: Millis) -> bool {
        self.behind.is_some_and(|(_, since)| now.saturating_sub(since) >= ms)
    }

    /// Whether to queue the broker's request for the decider. While one is queued, another is allowed only after `ms`,
    /// in case the first was lost.
    pub(super) fn may_queue(&mut self, ms: Millis, now: Millis) -> bool {
        let waits = self.queued_at.is_some_and(|at| now.saturating_sub(at) < ms);
        if !waits {
            self.queued_at = Some(now);
        }
        !waits
    }
}
