//! Copies the records of mirror partitions from another cluster, with Kafka's Fetch.
//!
//! The [`planner`] makes every decision. [`Mirrors`] runs it on a thread of its own, and carries its questions to the
//! source and its appends to the shards.
// What is public here is used only by the layers above and the simulator, and most of it is clear from its name.
#![allow(missing_docs)]

mod exchange;
mod giving_way;
pub mod limits;
mod local;
mod mirrors;
mod peer;
pub mod planner;
mod session;
#[cfg(test)]
mod tests;
mod wire;

pub use mirrors::Mirrors;
