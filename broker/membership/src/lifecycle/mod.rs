//! The broker's membership in the cluster: registration, heartbeats and lease, controlled shutdown.
//!
//! `state` is the pure state machine, and uses `heartbeats` for their schedule and the lease that their answers grant.
//! `task` carries out its effects through `heartbeat_streams` and `registration`, which share `parts`.

mod heartbeat_streams;
mod heartbeats;
mod loads;
mod parts;
mod registration;
pub mod rejoining;
pub mod state;
pub mod task;
