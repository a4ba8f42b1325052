//! The `seawall` program. It is a crate of its own because it names the commit: after a new commit, only this file is compiled again.

fn main() -> std::process::ExitCode {
    deploy::main_with_version(concat!(env!("CARGO_PKG_VERSION"), " (", env!("BUILT_FROM"), ")"))
}
