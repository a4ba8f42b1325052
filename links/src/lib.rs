//! The decisions of cluster links as pure state machines.
//!
//! One coordinator runs all links of a cluster, on the single partition of `__links`. Every broker has a [`Gate`], which
//! remembers what the coordinator has permitted it.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

pub mod catalog;
mod effects;
mod gate;
pub mod inspect;
pub mod limits;

pub use effects::{Done, Effect, Job, JobId, Now, Record, RequestId};
pub use gate::Gate;
