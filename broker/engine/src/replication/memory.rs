//! The memory that all replication streams of a broker share. Credit bounds each stream, except for the batches counted here.
//!
//! Sending and receiving have separate budgets. With one, two brokers could each spend it on what the other cannot receive.

use bytes::Bytes;
use std::time::Duration;
use transport::budget::{Budget, Held};
use transport::memory::share;

use crate::limits;

#[derive(Debug, Clone)]
pub struct ReplicationMemory {
    /// Recent batches that a follower has no credit for yet. Those that do not fit are read from the log again.
    pub(crate) kept: Budget,
    /// Large batches that were read for followers that catch up, until they are sent.
    pub(crate) sending: Budget,
    /// Large batches from leaders, from their first byte until the shard has handled them.
    pub(crate) receiving: Budget,
    /// A batch is large if it has more bytes than this.
    pub(crate) large_bytes: usize,
}

impl ReplicationMemory {
    pub(crate) fn new(kept_bytes: usize, large_bytes: usize, large_total: usize) -> Self {
        let budget = |bytes| Budget::new("replication_bytes", bytes, 0, Duration::ZERO);
        Self { kept: budget(kept_bytes), sending: budget(large_total), receiving: budget(large_total), large_bytes }
    }

    /// Takes the memory for sending a large batch, if it is free. A batch that exceeds the whole budget goes alone.
    pub(crate) fn take_for_sending(&self, bytes: usize) -> Option<Held> {
        self.sending.try_take(bytes.min(self.sending.bytes()))
    }
}

impl Default for ReplicationMemory {
    fn default() -> Self {
        Self::new(share(limits::KEPT_BUDGET_BYTES), limits::LARGE_PUSH_BYTES, share(limits::LARGE_PUSHES_BUDGET_BYTES))
    }
}

/// The same bytes, which give `memory` back when their last reference is dropped.
pub(crate) fn charged(bytes: Bytes, memory: Held) -> Bytes {
    Bytes::from_owner(Charged { bytes, _memory: memory })
}

struct Charged {
    bytes: Bytes,
    _memory: Held,
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
