//! The `seawall` program: runs controllers and brokers, and has the commands for data directories, certificates, the stores of
//! backups, dev clusters and benchmarks. The client commands are in the `client` crate.

#![expect(missing_docs, reason = "its items are public only for tests, and most names say enough")]

mod backup;
pub mod bench;
pub mod cert;
mod cli;
pub mod config;
pub mod dev;
mod docs;
mod drill;
mod few_brokers;
mod format;
mod healthcheck;
pub mod http;
pub mod limits;
pub mod log_tool;
pub mod logging;
mod metrics;
mod node;
mod output;
mod recover;
mod role;
mod signals;
mod standalone;

/// Runs the program with the arguments of this process. `version` is what `--version` prints after the program's name.
pub fn main_with_version(version: &'static str) -> std::process::ExitCode {
    cli::main(version)
}

/// The same for test programs, which do not know their commit.
pub fn main() -> std::process::ExitCode {
    cli::main(concat!(env!("CARGO_PKG_VERSION"), " (commit unknown)"))
}

/// Parses arguments, of which the first is the program's name, and runs nothing. Errors: the error or help text that the program would
/// print.
pub fn check_arguments(arguments: impl IntoIterator<Item = std::ffi::OsString>) -> Result<(), clap::Error> {
    cli::check(arguments)
}
