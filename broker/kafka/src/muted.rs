//! Pauses reading from a client that has exceeded a quota.

use parking_lot::Mutex;
use protocol::ids::Millis;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// Until when nothing more is read from a client that has used too much.
#[derive(Debug, Default)]
pub(crate) struct Muted(Mutex<Option<Instant>>);

impl Muted {
    /// Mutes the connection for `delay_ms` from now, unless it is already muted for longer.
    pub(crate) fn delay(&self, delay_ms: Millis) {
        if delay_ms == 0 {
            return;
        }
        let until = Instant::now() + Duration::from_millis(delay_ms);
        let mut muted = self.0.lock();
        *muted = (*muted).max(Some(until));
    }

    /// Waits until the connection is no longer muted.
    pub(crate) async fn end(&self) {
        let until = self.0.lock().take();
        if let Some(until) = until {
            sleep_until(until).await;
        }
    }
}
