//! What the heartbeats of a broker have said. Standby controllers record them, too.

use crate::decide::command::Heartbeat;
use protocol::ids::{BatchNo, BrokerEpoch, Millis};

/// What is known of one registration of a broker.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Contact {
    /// Epoch of the registration.
    pub epoch: BrokerEpoch,
    /// When its last heartbeat arrived.
    pub last: Millis,
    /// The connection has broken since.
    pub reset: bool,
    /// The last batch that it had applied.
    pub applied: BatchNo,
    /// It is ready to be unfenced.
    pub wants_unfence: bool,
    /// It once reported an earlier batch than before: a copy of the process or of its disk is running.
    pub regressed: bool,
    /// The number of its latest heartbeat stream, or 0 if that stream broke.
    pub(super) stream: u64,
    /// When its last request was queued.
    pub(super) queued_at: Option<Millis>,
    /// The batch that it has yet to apply, and since when.
    pub(super) behind: Option<(BatchNo, Millis)>,
    /// Since when it has been unfenced, as far as this controller knows.
    pub(super) active_since: Option<Millis>,
    /// The first image in which it was shutting down, led nothing and was in no ISR.
    pub(super) free_since: Option<BatchNo>,
}

impl Contact {
    /// Returns false if the heartbeat does not count, since a later stream has replaced its own.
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

    /// Whether to queue its request. Another one is queued only after `ms`: the first may have been lost.
    pub(super) fn may_queue(&mut self, ms: Millis, now: Millis) -> bool {
        let waits = self.queued_at.is_some_and(|at| now.saturating_sub(at) < ms);
        if !waits {
            self.queued_at = Some(now);
        }
        !waits
    }
}
