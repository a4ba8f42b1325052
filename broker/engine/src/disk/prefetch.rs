//! Runs prefetches on threads that may wait for the disk, so that a reader of old records delays nobody else.

use log::Prefetch;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use transport::machine;

use crate::limits::{PREFETCH_WAIT_MS, PREFETCHES_PER_SHARD};
use crate::mailbox::ShardSender;
use crate::mailbox::message::{Prefetched, Request};

const PATIENCE: Duration = Duration::from_millis(PREFETCH_WAIT_MS);

/// The prefetches of one shard. Each fetch and each subscription of a follower has one at most.
#[derive(Debug)]
pub(crate) struct Prefetches {
    /// The backup counts as a client.
    for_clients: Arc<Semaphore>,
    /// A follower that returns may need thousands at once, and clients must not wait behind them.
    for_copies: Arc<Semaphore>,
}

impl Default for Prefetches {
    fn default() -> Self {
        let turns = || Arc::new(Semaphore::new(PREFETCHES_PER_SHARD));
        Self { for_clients: turns(), for_copies: turns() }
    }
}

impl Prefetches {
    /// Runs the prefetch, and then hands the work back to the shard. It does so even if the disk does not answer: the shard then hangs
    /// in its own read, which makes the broker report its disk and hand over its partitions.
    pub(crate) fn start(&self, prefetch: Prefetch, work: Prefetched, shard: ShardSender) {
        let is_clients = !matches!(work, Prefetched::Push(_));
        let turns = if is_clients { &self.for_clients } else { &self.for_copies }.clone();
        tokio::spawn(async move {
            // A client's fetch holds memory, and answers that age.
            let turn = turns.acquire_owned();
            let turn = if is_clients { timeout(PATIENCE, turn).await.ok() } else { Some(turn.await) };
            if work.is_abandoned() {
                return;
            }
            if let Some(turn) = turn {
                // The thread keeps the turn, because it goes on after a timeout.
                let running = machine::blocking(move || {
                    prefetch.run();
                    drop(turn);
                });
                timeout(PATIENCE, running).await.ok();
            }
            shard.request(Request::Prefetched(Box::new(work))).await;
        });
    }
}
