//! The broker's lease, shared between threads: the lifecycle task sets it, shards read it at every step and every
//! answer.
//!
//! The two times are not written together. For a moment a reader may see a shorter grace time, never a longer lease.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use transport::clock;

use replica::lease::{Lease, Now};

#[derive(Debug, Clone, Default)]
pub struct LeaseCell {
    valid_until: Arc<AtomicU64>,
    grace_until: Arc<AtomicU64>,
}

impl LeaseCell {
    pub fn set(&self, lease: Lease) {
        self.valid_until.store(lease.valid_until, Ordering::Release);
        self.grace_until.store(lease.grace_until, Ordering::Release);
    }

    pub fn get(&self) -> Lease {
        let grace_until = self.grace_until.load(Ordering::Acquire);
        Lease { valid_until: self.valid_until.load(Ordering::Acquire), grace_until }
    }

    /// The time and the lease, for a step or an answer.
    pub fn now(&self) -> Now {
        Now { at: clock::now(), lease: self.get() }
    }
}
