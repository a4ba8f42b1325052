//! `seawall-hostile all|ATTACK...|overload|large-requests|full-disk`: see `integration_tests::hostile`.
//!
//! Exit codes: 0 all is well, 1 something was wrong, 2 wrong arguments, 4 `full-disk` cannot run on this machine.

use std::process::ExitCode;

fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().skip(1).collect();
    integration_tests::hostile::cli::main(&words)
}
