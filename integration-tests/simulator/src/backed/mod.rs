//! A simulated cluster with a backup. The cluster is a [`World`](super::world::World). This module adds the store, what brokers do
//! for the backup and for restores, applications, an operator, and the laws of backups.
//!
//! The product's code for backups is `async`, so all that is added here runs as tasks, which `tasks` polls in simulated time. A seed
//! decides a run completely.

mod applications;
mod brokers;
pub mod cli;
mod cluster;
mod duties;
mod end;
mod incidents;
mod laws;
mod operator;
mod plan;
mod scenes;
mod store;
mod tasks;

pub use cluster::{run, run_aloud};
pub use incidents::Incident;
pub use plan::BackupPlan;
pub use scenes::{BackupTally, Scene};
