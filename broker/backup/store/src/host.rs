//! Time and randomness for the pure code of backups, from the machine that it runs on.

use futures_util::future::BoxFuture;
use std::time::Duration;
use transport::{clock, machine};

#[derive(Debug, Clone, Copy, Default)]
pub struct RealHost;

impl archive::Host for RealHost {
    fn random(&self) -> [u8; 16] {
        machine::secret_bytes()
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(clock::boot().as_millis()).unwrap_or(u64::MAX)
    }

    fn pause(&self, ms: u64) -> BoxFuture<'static, ()> {
        Box::pin(async move { tokio::time::sleep(Duration::from_millis(ms)).await })
    }
}
