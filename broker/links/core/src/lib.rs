//! The decisions of cluster links as pure state machines.
//!
//! One coordinator runs all links of a cluster, on the single partition of `__links`. Every broker has a [`Gate`], which
//! remembers what the coordinator has permitted it.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

pub mod catalog;
mod context;
mod coordinator;
mod creation;
mod effects;
mod exchange;
mod gate;
mod grants;
mod imports;
pub mod inspect;
mod lane;
pub mod limits;
mod members;
mod pending;
mod prefixes;
mod run;
mod split_offsets;
mod state_topics;
mod store;
mod stored;
mod survey;
#[cfg(test)]
mod tests;
mod throttle;
mod widening;

pub use coordinator::Coordinator;
pub use effects::{Done, Effect, Job, JobId, Now, Record, RequestId};
pub use gate::Gate;
pub use members::limit_members;
