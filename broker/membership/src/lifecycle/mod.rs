//! The broker's membership in the cluster: registration, heartbeats and lease, controlled shutdown.
//!
//! `state` decides (pure), with `heartbeats`: when they leave and what their answers are worth. `task` carries out its
//! effects, with `heartbeat_streams` and `registration`, which share `parts`. `clocks` (pure) says what time it is.

pub mod clocks;
mod heartbeat_streams;
mod heartbeats;
pub mod limits;
mod parts;
mod registration;
pub mod state;
pub(crate) mod task;
