//! `seawall-sim`: the cluster simulation. `seawall-sim services` runs the service simulation, and
//! `seawall-sim mutants` tests the tests with planted bugs.

use integration_tests::{mutants, service_sim};
use std::process::ExitCode;

fn main() -> ExitCode {
    if std::env::var_os("RUST_LOG").is_some() {
        let filter = tracing_subscriber::EnvFilter::from_default_env();
        tracing_subscriber::fmt().with_env_filter(filter).without_time().with_ansi(false).init();
    }
    let words: Vec<String> = std::env::args().skip(1).collect();
    match words.split_first() {
        Some((verb, rest)) if verb == "mutants" => mutants::main(rest),
        Some((verb, rest)) if verb == "services" => service_sim::main(rest),
        _ => simulator::cli::main(&words),
    }
}
