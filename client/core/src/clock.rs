//! The client's monotonic time, for deadlines. Deciding code takes times as arguments.

use protocol::ids::Millis;
use std::time::Duration;
use tokio::time::Instant;

/// Monotonic milliseconds since this clock was made.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Clock {
    start: Instant,
}

impl Clock {
    pub(crate) fn new() -> Self {
        Self { start: Instant::now() }
    }

    pub(crate) fn now(&self) -> Millis {
        self.start.elapsed().as_millis() as Millis
    }

    /// The instant at which [`Clock::now`] reaches `at`.
    pub(crate) fn instant(&self, at: Millis) -> Instant {
        self.start + Duration::from_millis(at)
    }
}
