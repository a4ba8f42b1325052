//! A simulated cluster with a backup. The cluster is a [`World`](super::world::World). This module adds the store, what brokers do
//! for the backup and for restores, applications, an operator, and the laws of backups.
//!
//! The product's code for backups is `async`, so all that is added here runs as tasks, which `tasks` polls in simulated time.

mod applications;
mod brokers;
mod clones;
mod cluster;
mod copies;
mod duties;
mod end;
mod incidents;
mod laws;
mod mending;
mod offsets;
mod operator;
mod plan;
mod reports;
mod restores;
mod store;
mod tasks;
mod variations;
mod whole_restore;

pub(super) use cluster::Backed;
pub(super) use offsets::{fetched_offset, offset_question};
pub(super) use plan::{BackupPlan, add_backup};
pub(super) use variations::{VARIED, add_variations};
