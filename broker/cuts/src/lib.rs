//! Consistent cuts through partitions and groups, as a pure state machine.
//!
//! A cut is an end for each of many partitions, and the offsets of some groups. Each transaction has all its commit markers inside it or
//! none, and no group is ahead of what it has read or written. [`Cutter`] takes one in four steps, each after all answers to the one
//! before:
//!
//! 1. **Hold.** Transaction coordinators postpone commits that touch the cut, and finish those already decided.
//! 2. **Offsets.** Group coordinators report what is committed.
//! 3. **Ends.** Leaders report their high watermarks, under their lease. This step is taken once for each `cut.order` that a topic has.
//! 4. **Release.** Transaction coordinators resume, and confirm that they held throughout.
//!
//! A link discards a cut in which anything has failed, unless it has asked for a partial one. The backup discards none. Both are then told
//! where their cut is inexact.
//!
//! No clocks are compared. Nothing here opens a connection or reads a clock.
#![allow(missing_docs, reason = "the crate is internal, and the lint would force comments that only repeat names")]
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod cutter;
mod error;
mod extent;
pub mod limits;

pub use cutter::{Asks, Cutter, Progress};
pub use error::CutError;
pub use extent::Extent;
