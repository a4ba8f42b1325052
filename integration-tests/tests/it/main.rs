//! Tests of the program as real processes.

mod access;
mod applications;
mod backup;
mod bad_input;
mod brokers;
mod chaos;
mod closed_streams;
mod compaction;
mod deleted;
mod diagnosis;
mod disk;
mod dns;
mod drain;
mod drill;
mod events;
mod failover;
mod health;
mod lines;
mod links;
mod main_job;
mod operator;
#[cfg(feature = "planted-bugs")]
mod planted_bugs;
mod rebuild;
mod recovery;
mod regions;
mod repair;
mod rotation;
mod sizes;
mod smoke;
mod standalone;
mod syscalls;
mod times;
mod tls;
mod transactions;
mod upgrade;

use std::sync::OnceLock;

/// The test build of the program. Its nodes can use the storage that loses unsynced data when a process dies.
const POWER_LOSS: &str = env!("CARGO_BIN_EXE_seawall-power-loss");

/// The program to test: the one that `SEAWALL_TEST_PROGRAM` names, or else the test build. CI names the release build.
fn program() -> &'static str {
    static NAMED: OnceLock<Option<String>> = OnceLock::new();
    NAMED.get_or_init(|| std::env::var("SEAWALL_TEST_PROGRAM").ok()).as_deref().unwrap_or(POWER_LOSS)
}

/// A number from the environment, to make a test larger.
fn size(variable: &str, usual: u64) -> u64 {
    let given = std::env::var(variable).ok();
    given.map_or(usual, |text| text.parse().unwrap_or_else(|_| panic!("{variable}={text} is not a number")))
}
