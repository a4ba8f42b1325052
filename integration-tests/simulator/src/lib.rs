//! The cluster simulation: the product's pure cores in one seeded event loop, without a runtime. The controllers' decisions run
//! over a model of the quorum; lifecycle, replicas and coordinators run over the real storage engine on simulated disks.
//!
//! A [`Plan`] decides a run completely. The simulation owns time, the event queue and the faults. The outcome is judged by
//! `laws`, which knows nothing of how the cores work.

mod backed;
mod balancing;
mod buggify;
pub mod cli;
mod clients;
mod clock;
mod cluster;
mod counters;
mod disasters;
mod disks;
mod draw;
mod drills;
mod end;
mod expiry;
mod faults;
mod features;
mod follow;
mod health;
mod idempotent;
mod laws;
mod layouts;
mod linked;
mod measures;
mod members;
mod mending;
mod mishaps;
mod mixed;
mod moves;
mod network;
mod node;
mod only_copies;
mod operator;
mod outbox;
pub mod panics;
mod peers;
mod plan;
mod process;
mod quorum;
pub mod random;
mod recovery;
pub mod regressions;
pub mod runner;
mod scrub_faults;
mod simulation;
mod sites;
mod sometimes;
mod tally;
#[cfg(test)]
mod testing;
mod told;
mod trace;
mod traffic;
mod twists;
mod upgrades;
mod verdicts;
mod vitals;
mod watch;
mod wire;
mod workers;
mod world;

pub use buggify::Point;
pub use faults::Fault;
pub use features::{Feature, Selection};
pub use laws::Law;
pub use plan::Plan;
pub use simulation::run;
pub use sometimes::Sometimes;
pub use tally::Tally;
pub use twists::Twist;
