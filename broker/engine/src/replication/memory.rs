//! The memory that all partitions of a broker share for replication.
//!
//! Batches that are on a stream are bounded by its credit instead. A common budget for them would make producers wait for whichever
//! follower is slowest to catch up.

use std::time::Duration;
use transport::budget::Budget;
use transport::memory::share;

use crate::limits::KEPT_BUDGET_BYTES;

#[derive(Debug)]
pub struct ReplicationMemory {
    /// Recent batches that a follower has no credit for yet. Those that do not fit are read from the log again.
    pub(crate) kept: Budget,
}

impl Default for ReplicationMemory {
    fn default() -> Self {
        Self { kept: Budget::new("replication_bytes", share(KEPT_BUDGET_BYTES), 0, Duration::ZERO) }
    }
}
