//! Waits for a condition of a drill's cluster.

use crate::limits::DRILL_POLL_INTERVAL;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Repeats `check` until it succeeds. After `patience`, returns its last error.
pub(super) async fn until<T>(
    patience: Duration,
    mut check: impl AsyncFnMut() -> Result<T, String>,
) -> Result<T, String> {
    let deadline = Instant::now() + patience;
    loop {
        match check().await {
            Err(why) if Instant::now() >= deadline => return Err(format!("after {} s, {why}", patience.as_secs())),
            Err(_) => sleep(DRILL_POLL_INTERVAL).await,
            done => return done,
        }
    }
}

/// `Ok` if the condition holds, and otherwise the reason.
pub(super) fn require(holds: bool, otherwise: impl Into<String>) -> Result<(), String> {
    if holds { Ok(()) } else { Err(otherwise.into()) }
}
