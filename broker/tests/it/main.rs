//! Tests of partitions over a simulated disk, of restarts, of the watchdog, and of what keeps a broker from starting.

mod fixture;
#[path = "../../../integration-tests/shared/panics.rs"]
mod panics;
mod partition;
mod restart;
mod start;
mod watchdog;
