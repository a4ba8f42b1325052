//! The broker's engine: it stores partitions and replicates them. It knows nothing of clients, and never calls a
//! controller.
//!
//! A [`partition`] applies the decisions of its replica to its log. A [`shard`] is a thread that owns some partitions,
//! and other threads reach it through its [`mailbox`]. [`replication`] has the streams between brokers, and [`disk`]
//! the threads that do slow work for the shards. These threads record their [`vitals`], which the [`watchdog`] samples.
// What is public here is used only by the layers above, and most of it is clear from its name.
#![allow(missing_docs)]

pub mod backoff;
pub mod disk;
pub mod fatal;
pub mod limits;
pub mod mailbox;
pub mod metadata;
mod metrics;
pub mod partition;
pub mod replication;
pub mod shard;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
pub mod time;
pub mod vitals;
pub mod watchdog;
