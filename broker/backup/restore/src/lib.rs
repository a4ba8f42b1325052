//! Plans a restore from a backup, and carries it out.
//!
//! The broker that gets the request makes a [`Plan`], which changes nothing, and executes it: settings and access rules first, then the
//! topics, which are created closed to clients. Each broker [`fill()`]s the partitions that it leads. The [`Overseer`] waits until all
//! of them have reached their ends, commits the groups' offsets, and opens the topics.
//!
//! The only state that outlasts a process is the restore's record in the metadata, and the logs themselves. So any broker can take
//! over from any other. All I/O goes through [`Source`], [`Cluster`] and [`Target`].
// What is public here is used only by the broker and the simulator, and most of it is clear from its name.
#![allow(missing_docs)]
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod cancel;
mod cluster;
mod fill;
mod goal;
mod identity;
mod lane;
pub mod limits;
mod notes;
mod offsets;
mod overseer;
mod pin;
mod plan;
mod share;
mod source;
mod tally;
mod target;
#[cfg(test)]
mod tests;
mod undecided;

pub use cancel::cancel;
pub use cluster::{Asker, Cluster};
pub use fill::{OnDamage, fill};
pub use goal::Goal;
pub use notes::Notes;
pub use overseer::{Done, Job, JobId, Overseer};
pub use pin::{pin_problem, renew_pin};
pub use plan::{Plan, plan};
pub use share::Share;
pub use source::{Source, load_goal};
pub use target::{Append, Shape, Target};
