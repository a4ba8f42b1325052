//! What a broker measures about itself for its heartbeats. Threads count their [`progress`], the watchdog samples the
//! counters and turns them into vitals with the [`meter`], and shards measure the [`load`] of their replicas.
//!
//! No lock here is ever held during I/O, so a thread that hangs on the disk cannot hold up a heartbeat.

pub mod discardable;
mod link_trial;
pub mod load;
pub mod meter;
pub mod progress;

use arc_swap::{ArcSwap, ArcSwapOption};
use parking_lot::Mutex;
use protocol::ids::{BrokerId, Millis, TopicPartition};
use protocol::vitals::{SlowLinkOrder, Vitals};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::watch;
use transport::clock;

use discardable::DiscardableTable;
use link_trial::LinkTrial;
use load::LoadTable;
use progress::Threads;

/// Where the threads of a broker leave their measurements.
#[derive(Debug, Default)]
pub struct Monitor {
    /// The threads whose writes and syncs requests wait for, and the disk probe. Compactions and removals are left out,
    /// because they may take long on a healthy disk.
    pub disk: Threads,
    pub shards: Threads,
    pub loads: LoadTable,
    pub discardable: DiscardableTable,
    /// The durable counter that tells this disk from older copies of it. 0 if it is not known.
    disk_counter: AtomicU64,
    latest: ArcSwap<Vitals>,
    stuck: watch::Sender<bool>,
    order: ArcSwapOption<SlowLinkOrder>,
    /// It outlasts the order, because a new controller learns of the verdict only from this.
    pub(crate) link_trial: Mutex<LinkTrial>,
}

impl Monitor {
    /// The vitals of the latest sample, without those about disk space.
    pub fn latest(&self) -> Arc<Vitals> {
        self.latest.load_full()
    }

    pub fn disk_counter(&self) -> u64 {
        self.disk_counter.load(Ordering::Relaxed)
    }

    pub fn set_disk_counter(&self, durable: u64) {
        self.disk_counter.store(durable, Ordering::Relaxed);
    }

    /// Whether a shard hangs, and the broker therefore refuses all connections.
    pub fn is_stuck(&self) -> bool {
        *self.stuck.borrow()
    }

    /// The same, as it changes.
    pub fn stuck(&self) -> watch::Receiver<bool> {
        self.stuck.subscribe()
    }

    /// Takes what the active controller has answered to a heartbeat.
    pub fn take_order(&self, order: Option<SlowLinkOrder>) {
        if let Some(order) = &order {
            self.link_trial.lock().take_order(order, clock::now());
        }
        self.order.store(order.map(Arc::new));
    }

    pub(crate) fn is_draining(&self, at: TopicPartition) -> bool {
        self.order.load().as_ref().is_some_and(|order| order.draining.contains(&at))
    }

    /// The rates of the test that the links have yet to pass, once it is due.
    pub(crate) fn due_test(&self, now: Millis) -> Option<BTreeMap<BrokerId, u64>> {
        let order = self.order.load_full()?;
        self.link_trial.lock().due_test(&order, now)
    }

    pub(crate) fn publish(&self, vitals: Vitals, is_stuck: bool) {
        self.latest.store(Arc::new(Vitals { has_slow_links: self.link_trial.lock().has_slow_links(), ..vitals }));
        self.stuck.send_if_modified(|known| std::mem::replace(known, is_stuck) != is_stuck);
    }
}
