//! `seawall-simulator`: the commands of `seawall-sim` that need only this crate, which is much quicker to build.

fn main() -> std::process::ExitCode {
    simulator::cli::main(&std::env::args().skip(1).collect::<Vec<_>>())
}
