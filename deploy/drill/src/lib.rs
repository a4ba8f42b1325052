//! Judges what a drill has recorded, and writes its report.
//!
//! The shell in `deploy/program/commands/src/drill/` fills a [`Recording`]: what was acknowledged, what could be read afterwards, and what the cluster had
//! promised. [`Report::new`] measures it and gives the verdict. A report is shown as [`text()`], as [`html()`], or serialized as JSON.
//!
//! Loss is found by comparing acknowledgements with records that were read back, and never taken from a figure of the cluster. Nothing
//! here opens a connection or reads a clock.
#![allow(missing_docs, reason = "the crate is internal, and the lint would force comments that only repeat names")]
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod html;
pub mod limits;
mod pauses;
pub mod predict;
mod promise;
mod recording;
mod records;
mod report;
mod series;
mod table;
#[cfg(test)]
mod tests;
mod text;
mod units;
mod verdict;

pub use html::html;
pub use predict::{Failure, Timers};
pub use promise::{Kept, Loss, Pause};
pub use recording::{Ack, Check, Disruption, Event, EventKind, NOT_COPIED, PartitionLog, Recording, Subject, Workload};
pub use report::{Report, Reports};
pub use text::{summary, text};
pub use units::Seconds;
pub use verdict::{Limits, Verdict};
