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
    /// A follower that returns may need thousands at once, and nobody else must wait behind them.
    for_copies: Arc<Semaphore>,
    /// For followers that need uncommitted records.
    for_commits: Arc<Semaphore>,
}

impl Default for Prefetches {
    fn default() -> Self {
        let turns = || Arc::new(Semaphore::new(PREFETCHES_PER_SHARD));
        Self { for_clients: turns(), for_copies: turns(), for_commits: turns() }
    }
}

impl Prefetches {
    /// Runs the prefetch, and then hands the work back to the shard. It does so even if the disk does not answer: the shard then hangs
    /// in its own read, which makes the broker report its disk and hand over its partitions.
    pub(crate) fn start(&self, prefetch: Prefetch, mut work: Prefetched, shard: ShardSender) {
        let is_clients = !matches!(work, Prefetched::Push { .. });
        let turns = match work {
            Prefetched::Reading(..) | Prefetched::Repair(_) => self.for_clients.clone(),
            Prefetched::Push { is_committed: true, .. } => self.for_copies.clone(),
            Prefetched::Push { is_committed: false, .. } => self.for_commits.clone(),
        };
        tokio::spawn(async move {
            // A client's fetch holds memory, and answers that age.
            let turn = turns.acquire_owned();
            let turn = if is_clients { timeout(PATIENCE, turn).await.ok() } else { Some(turn.await) };
            if work.is_abandoned() {
                return;
            }
            // A timeout frees the turn although the thread goes on, so that reads that hang cannot stop followers unnoticed.
            let has_run = match turn {
                Some(_turn) => timeout(PATIENCE, machine::blocking(move || prefetch.run())).await.is_ok(),
                None => false,
            };
            if !has_run && let Prefetched::Reading(_, attempts) = &mut work {
                attempts.give_up();
            }
            shard.request(Request::Prefetched(Box::new(work))).await;
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::io::Subscription;
    use crate::testing::at;
    use broker_replica::input::SubscriptionId;
    use log::storage::memory::MemStorage;
    use log::{Log, LogConfig};
    use protocol::batch::{BatchBuilder, Compression, stamp};
    use protocol::ids::BrokerId;
    use std::path::Path;

    fn prefetch() -> Prefetch {
        let disk = MemStorage::new();
        let (mut log, _) = Log::open(Arc::new(disk.clone()), Path::new("/log"), LogConfig::default()).expect("opens");
        let mut builder = BatchBuilder::new(Compression::None);
        builder.push(0, None, Some(b"old"), &[]).expect("small");
        let mut batch = builder.build().expect("not empty");
        stamp(&mut batch, 0, 0);
        log.append(0, &batch).expect("a sound disk");
        log.sync().expect("a sound disk");
        disk.evict();
        log.prefetch(0, 1 << 20, u64::MAX).expect("nothing is cached")
    }

    #[tokio::test(start_paused = true)]
    async fn a_commit_does_not_wait_for_followers_that_catch_up() {
        let (prefetches, (shard, mut queues)) = (Prefetches::default(), ShardSender::new());
        prefetches.for_copies.forget_permits(PREFETCHES_PER_SHARD);
        let to = Subscription { at: at(10, 0), follower: BrokerId(2), number: SubscriptionId(1) };
        for is_committed in [true, false] {
            prefetches.start(prefetch(), Prefetched::Push { to, is_committed }, shard.clone());
        }
        let first = timeout(2 * PATIENCE, queues.requests.recv()).await;
        let Ok(Some(Request::Prefetched(work))) = first else { panic!("{first:?}") };
        assert!(matches!(*work, Prefetched::Push { is_committed: false, .. }), "{work:?}");
    }
}
