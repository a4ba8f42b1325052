//! Writes a backup.
//!
//! One broker runs the [`Archivist`]. In each round it takes a cut, has the leaders [`upload()`] what lies below its ends, and writes the
//! cut with the places of those uploads. From time to time it has a leader [`seal()`] a stretch of a partition, so that old cuts and shared
//! packs can expire. Leaders remember nothing: every order says where the copy stands, and they compare that with their log
//! (`continuation`).
//!
//! Nothing here opens a connection or reads a clock, so the simulator runs the same code as a broker.
#![allow(missing_docs, reason = "the crate is internal, and the lint would force comments that only repeat names")]
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod archivist;
mod catalog;
mod check;
mod continuation;
mod digest;
mod dispute;
mod ends;
mod entry;
mod holes;
mod jobs;
mod leader;
pub mod limits;
mod lineage;
mod lost_start;
mod mirrored_offsets;
mod offsets;
mod pace;
mod proven;
mod prune;
mod repack;
mod review;
mod seal;
#[cfg(test)]
mod tests;
mod upload;

pub use archivist::{
    Archivist, DISPUTED, ERASURE_LATE, HALTED, MENDING, Now, PIN_DAMAGED, SUPERSEDED, UNREAD, WINDOW_DAMAGED,
};
pub use catalog::catalog;
pub use jobs::{Done, Job, JobId, Loaded, StoreDone, StoreJob, run_store_job};
pub use leader::{Leader, Logs, Throttle, Tuning};
pub use lost_start::{find_lost_start, may_have_lost_start};
pub use seal::seal;
pub use upload::upload;
