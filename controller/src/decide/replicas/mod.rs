//! Which brokers have the replicas of each partition, and how replicas move.

pub(super) mod assignment;
pub(crate) mod drain;
pub(crate) mod moves;
pub(super) mod observers;
pub(super) mod partition_factors;
pub(super) mod placement;
pub(super) mod reassign;
pub(super) mod replication;
mod space;
