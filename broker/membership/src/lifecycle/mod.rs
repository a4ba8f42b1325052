//! The broker's membership in the cluster: registration, heartbeats and lease, controlled shutdown.
//!
//! `state` decides (pure), with `heartbeats`: when they leave and what their answers are worth. `task` carries out its
//! effects, with `heartbeat_streams` and `registration`, which share `parts`.

mod heartbeat_streams;
mod heartbeats;
mod parts;
mod registration;
pub mod state;
pub mod task;
