//! The test kit: starts real processes, runs commands against them, and waits for conditions.
//!
//! A [`TestCluster`] is a cluster of `seawall dev`, a [`Pair`] is two of them with a WAN in between, and a [`Standalone`] is a single
//! node. Commands go through a [`Cli`], to which clusters and single nodes dereference. Processes end when their owner is dropped.
//!
//! A function that returns no `Result` panics when it fails. Waits give up after [`PATIENCE`].

mod cli;
mod cluster;
mod command;
mod links;
mod regions;
mod sandbox;
mod slots;
mod small_disk;
mod standalone;
mod wait;
mod watchdog;

pub use cli::{Cli, Words};
pub use cluster::{Options, TestCluster};
pub use command::{Signals, runtime, script, seawall, sh, stderr, stdout};
pub use links::{CREATE, LINK};
pub use regions::Pair;
pub use slots::Slot;
pub use small_disk::SmallDisk;
pub use standalone::Standalone;
pub use wait::{
    PATIENCE, POLL, eventually, eventually_async, hold_fault, page_is_ok, within_patience, within_patience_async,
};
