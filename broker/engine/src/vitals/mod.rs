//! What a broker measures about itself for its heartbeats. Threads count their [`progress`], the watchdog samples the
//! counters and turns them into vitals with the [`meter`], and shards measure the [`load`] of their replicas.
//!
//! No lock here is ever held during I/O, so a thread that hangs on the disk cannot hold up a heartbeat.

pub mod load;
pub mod meter;
pub mod progress;

use arc_swap::{ArcSwap, ArcSwapOption};
use protocol::ids::{BrokerId, TopicPartition};
use protocol::vitals::{SlowLinkOrder, Vitals};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use tokio::sync::watch;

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
    /// The durable counter that tells this disk from older copies of it. 0 if it is not known.
    disk_counter: AtomicU64,
    latest: ArcSwap<Vitals>,
    stuck: watch::Sender<bool>,
    order: ArcSwapOption<SlowLinkOrder>,
    /// It outlasts the order, because a new controller learns of the verdict only from this.
    has_slow_links: AtomicBool,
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
        self.has_slow_links.fetch_or(order.as_ref().is_some_and(|order| order.test.is_none()), Ordering::Relaxed);
        self.order.store(order.map(Arc::new));
    }

    pub(crate) fn is_draining(&self, at: TopicPartition) -> bool {
        self.order.load().as_ref().is_some_and(|order| order.draining.contains(&at))
    }

    /// The rates of the test that the links have yet to pass, once it is due.
    pub(crate) fn due_test(&self) -> Option<BTreeMap<BrokerId, u64>> {
        self.order.load_full().filter(|_| self.has_slow_links.load(Ordering::Relaxed))?.test.clone()
    }

    pub(crate) fn test_passed(&self) {
        self.has_slow_links.store(false, Ordering::Relaxed);
    }

    pub(crate) fn publish(&self, vitals: Vitals, is_stuck: bool) {
        self.latest.store(Arc::new(Vitals { has_slow_links: self.has_slow_links.load(Ordering::Relaxed), ..vitals }));
        self.stuck.send_if_modified(|known| std::mem::replace(known, is_stuck) != is_stuck);
    }
}
