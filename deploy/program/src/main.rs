//! The `seawall` program. It is a crate of its own because it names the commit: after a new commit, only this file is compiled again.

/// glibc's allocator keeps much of what a broker has freed, so that it grows for hours. See `docs/decisions/0029-allocator.md`.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> std::process::ExitCode {
    deploy::main_with_version(concat!(env!("CARGO_PKG_VERSION"), " (", env!("BUILT_FROM"), ")"))
}
