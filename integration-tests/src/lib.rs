//! Simulations, fault tests and repository rules. docs/testing.md says what each of them proves.

pub mod chaos;
pub mod checker;
pub mod compose;
pub mod damage;
pub mod fuzz;
pub mod hostile;
pub mod kit;
pub mod mutants;
pub mod network_tests;
pub mod observe;
pub mod service_sim;
pub mod syscalls;
pub mod tidy;
pub mod torture;
pub mod wire;

pub use simulator::{panics, random};
