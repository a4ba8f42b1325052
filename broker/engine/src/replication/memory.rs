//! The memory that all partitions of a broker share for replication.
//!
//! Replicas that catch up are charged to an account on both brokers. Sending and receiving have one each, and a stream gets its share
//! of the follower's before that of the leader's. So no two brokers can wait for each other.

use parking_lot::Mutex;
use protocol::ids::BrokerId;
use std::collections::BTreeMap;
use std::time::Duration;
use transport::budget::{Budget, Held};
use transport::memory::share;

use crate::limits::{KEPT_BUDGET_BYTES, REPLICA_BUDGET_BYTES};

fn budget(bytes: usize) -> Budget {
    Budget::new("replication_bytes", bytes, 0, Duration::ZERO)
}

#[derive(Debug)]
pub struct ReplicationMemory {
    /// Recent batches that a follower has no credit for yet. Those that do not fit are read from the log again.
    pub(crate) kept: Budget,
    pub(crate) receiving: Account,
}

impl Default for ReplicationMemory {
    fn default() -> Self {
        Self { kept: budget(share(KEPT_BUDGET_BYTES)), receiving: Account::default() }
    }
}

/// The memory for catching up, in one direction.
#[derive(Debug)]
pub struct Account {
    all: Budget,
    /// The streams of one broker get half of it, so that a slow one leaves room for the others.
    peers: Mutex<BTreeMap<BrokerId, Budget>>,
}

impl Default for Account {
    fn default() -> Self {
        Self::new(share(REPLICA_BUDGET_BYTES))
    }
}

impl Account {
    pub(super) fn new(bytes: usize) -> Self {
        Self { all: budget(bytes), peers: Mutex::default() }
    }

    /// Waits in line for a share. One that is larger than the account gets all of it.
    pub(crate) async fn reserve(&self, peer: BrokerId, bytes: usize) -> [Held; 2] {
        let half = self.peers.lock().entry(peer).or_insert_with(|| budget(self.all.bytes() / 2)).clone();
        [half.reserve(bytes).await, self.all.reserve(bytes).await]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[tokio::test]
    async fn one_broker_gets_half_of_an_account_and_an_oversized_batch_all_of_it() {
        let account = Account::new(100);
        let take = |peer, bytes| account.reserve(BrokerId(peer), bytes).now_or_never();
        let shares = [take(2, 40), take(2, 40), take(3, 40), take(4, 40)];
        assert_eq!(shares.map(|share| share.is_some()), [true, false, true, false]);
        assert_eq!([take(2, 500), take(3, 1)].map(|share| share.is_some()), [true, false]);
    }
}
