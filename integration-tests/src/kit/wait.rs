//! Waiting for conditions, and for the duration of a fault. Only here may tests sleep.

use std::future::Future;
use std::time::{Duration, Instant};

/// How often a condition is checked.
pub const POLL: Duration = Duration::from_millis(25);

/// How long a cluster may take for anything. It is much, because a busy build machine is slow.
pub const PATIENCE: Duration = Duration::from_secs(90);

/// Waits until `check` returns `Ok`.
///
/// # Panics
/// After [`PATIENCE`], with `what` and the last error.
pub fn eventually<T>(what: &str, check: impl FnMut() -> Result<T, String>) -> T {
    within_patience(what, check).unwrap_or_else(|why| panic!("{why}"))
}

/// Like [`eventually`], but returns the error.
///
/// # Errors
/// After [`PATIENCE`], with `what` and the last error.
pub fn within_patience<T>(what: &str, mut check: impl FnMut() -> Result<T, String>) -> Result<T, String> {
    let deadline = Instant::now() + PATIENCE;
    loop {
        match check() {
            Ok(value) => return Ok(value),
            Err(why) if Instant::now() > deadline => return Err(format!("gave up waiting until {what}: {why}")),
            Err(_) => std::thread::sleep(POLL),
        }
    }
}

/// Like [`eventually`], for futures.
///
/// # Panics
/// After [`PATIENCE`], with `what` and the last error.
pub async fn eventually_async<T, F>(what: &str, check: impl FnMut() -> F) -> T
where
    F: Future<Output = Result<T, String>>,
{
    within_patience_async(what, check).await.unwrap_or_else(|why| panic!("{why}"))
}

/// Like [`within_patience`], for futures.
///
/// # Errors
/// After [`PATIENCE`], with `what` and the last error.
pub async fn within_patience_async<T, F>(what: &str, mut check: impl FnMut() -> F) -> Result<T, String>
where
    F: Future<Output = Result<T, String>>,
{
    let deadline = Instant::now() + PATIENCE;
    loop {
        match check().await {
            Ok(value) => return Ok(value),
            Err(why) if Instant::now() > deadline => return Err(format!("gave up waiting until {what}: {why}")),
            Err(_) => tokio::time::sleep(POLL).await,
        }
    }
}

/// Waits until `check` returns something, however long other tests take to make that possible.
pub(super) fn without_deadline<T>(mut check: impl FnMut() -> Option<T>) -> T {
    loop {
        match check() {
            Some(value) => return value,
            None => std::thread::sleep(POLL),
        }
    }
}

/// The condition that a server answers `path` with status 200.
///
/// # Errors
/// What it answers instead.
pub fn page_is_ok(address: &str, path: &str) -> Result<(), String> {
    let page = deploy::http::get(address, path).map_err(|error| error.to_string())?;
    if page.status == 200 { Ok(()) } else { Err(format!("{path} answers {}: {}", page.status, page.body)) }
}

/// Waits while a fault lasts.
pub fn hold_fault(duration: Duration) {
    std::thread::sleep(duration);
}
