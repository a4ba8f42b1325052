//! Which brokers belong to the cluster, and which of them can be relied on.

pub(super) mod avoidance;
pub mod brokers;
pub(super) mod fencing;
pub(super) mod leaving;
pub(crate) mod maintenance;
pub(super) mod replaced_disks;
pub(crate) mod standing;
