//! Runs prefetches on threads that may wait for the disk, so that a reader of old records delays nobody else.

use log::Prefetch;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use transport::machine;

use crate::limits::{PREFETCH_WAIT_MS, PREFETCHES_PER_SHARD};

/// The prefetches of one shard. Those that wait for their turn are bounded by the shard's readers: each has one at most.
#[derive(Debug)]
pub(crate) struct Prefetches {
    turns: Arc<Semaphore>,
}

impl Default for Prefetches {
    fn default() -> Self {
        Self { turns: Arc::new(Semaphore::new(PREFETCHES_PER_SHARD)) }
    }
}

impl Prefetches {
    /// Runs the prefetch, and then `next`. If the disk does not answer, `next` runs anyway: the shard then hangs in its own read, which
    /// makes the broker report its disk and hand over its partitions.
    pub(crate) fn start(&self, prefetch: Prefetch, next: impl Future<Output = ()> + Send + 'static) {
        let turns = self.turns.clone();
        tokio::spawn(async move {
            let turn = turns.acquire_owned().await.expect("it is never closed");
            let run = machine::blocking(move || {
                prefetch.run();
                drop(turn);
            });
            tokio::time::timeout(Duration::from_millis(PREFETCH_WAIT_MS), run).await.ok();
            next.await;
        });
    }
}
