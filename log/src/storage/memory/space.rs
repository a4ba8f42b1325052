//! How much of a simulated disk is used.
//!
//! A directory takes one block. A file that has a name takes one, and one more for each [`BLOCK_BYTES`] of its length,
//! holes included. Space is free again as soon as a name or a length is gone, while a real file system would wait for
//! its journal.

use std::sync::atomic::{AtomicU64, Ordering};

/// Unit in which space is allocated.
pub const BLOCK_BYTES: u64 = 4096;

#[derive(Debug)]
pub(super) struct Space {
    capacity: AtomicU64,
    used: AtomicU64,
}

pub(super) fn blocks(len: u64) -> u64 {
    1 + len.div_ceil(BLOCK_BYTES)
}

impl Space {
    /// Unlimited space, of which the root directory uses one block.
    pub(super) fn new() -> Space {
        Space { capacity: AtomicU64::new(u64::MAX), used: AtomicU64::new(1) }
    }

    pub(super) fn copy(&self) -> Space {
        let copy = |value: &AtomicU64| AtomicU64::new(value.load(Ordering::Relaxed));
        Space { capacity: copy(&self.capacity), used: copy(&self.used) }
    }

    /// `None`: unlimited.
    pub(super) fn set_capacity(&self, bytes: Option<u64>) {
        self.capacity.store(bytes.map_or(u64::MAX, |b| b / BLOCK_BYTES), Ordering::Relaxed);
    }

    pub(super) fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    pub(super) fn set_used(&self, blocks: u64) {
        self.used.store(blocks, Ordering::Relaxed);
    }

    /// Blocks left.
    pub(super) fn free(&self) -> u64 {
        self.capacity.load(Ordering::Relaxed).saturating_sub(self.used())
    }

    /// Takes blocks, all of them or none.
    pub(super) fn take(&self, blocks: u64) -> bool {
        let capacity = self.capacity.load(Ordering::Relaxed);
        let more = |used: u64| used.checked_add(blocks).filter(|sum| *sum <= capacity);
        self.used.try_update(Ordering::Relaxed, Ordering::Relaxed, more).is_ok()
    }

    pub(super) fn give_back(&self, blocks: u64) {
        let less = |used: u64| Some(used.saturating_sub(blocks));
        self.used.try_update(Ordering::Relaxed, Ordering::Relaxed, less).ok();
    }
}
