//! Consumer groups and transactions. Each group and each transactional id belongs to a partition of an internal topic, and
//! the broker that leads the partition coordinates it.
//!
//! The crates `groups` and `transactions` make the decisions (`decider`). `core` decides when the state is loaded from
//! the log, what is appended and when answers are released, and one task for each led partition carries that out
//! (`task`). All tasks share a dedicated thread, so load on the shards does not delay them, and they delay neither
//! shards nor heartbeats.
// What is public here is used only by the layers above, and most of it is clear from its name.
#![allow(missing_docs)]

mod batches;
pub mod core;
pub mod cut_step;
pub mod decider;
mod handle;
pub mod imports;
mod jobs;
pub mod leaderships;
pub mod limits;
pub mod link_gates;
pub mod markers;
mod partition_log;
mod supervisor;
mod task;
#[cfg(test)]
mod tests;
pub mod topics;
mod transaction_jobs;

pub use self::core::load;
pub use handle::{Coordinators, CreationFailure, is_retriable};
pub use jobs::Jobs;
pub use partition_log::CoordinatorLog;
pub use supervisor::{start, supervise};
pub use transaction_jobs::Cluster;
