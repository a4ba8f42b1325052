//! Pauses reading from a client that has exceeded a quota.

use parking_lot::Mutex;
use protocol::ids::Millis;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// Until when nothing more is read from a client that has used too much.
#[derive(Debug, Default)]
pub(crate) struct Muted(Mutex<Option<Instant>>);

impl Muted {
    /// From now on for so long, if it is not longer already.
    pub(crate) fn delay(&self, delay_ms: Millis) {
        if delay_ms == 0 {
            return;
        }
        let until = Instant::now() + Duration::from_millis(delay_ms);
        let mut muted = self.0.lock();
        *muted = (*muted).max(Some(until));
    }

    /// Waits until it is over.
    pub(crate) async fn end(&self) {
        let until = self.0.lock().take();
        if let Some(until) = until {
            sleep_until(until).await;
        }
    }
}
