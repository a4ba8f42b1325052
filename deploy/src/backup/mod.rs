//! The commands of `seawall backup` that need no cluster: they read the store themselves. `place` finds it, `inspect` has `list` and
//! `verify`, `upkeep` has `expire`, `unpin` and `copy`, and `dump` and `keygen` have a file each.

mod dump;
mod inspect;
mod keygen;
mod place;
mod upkeep;

use archive::{ArchiveError, Progress};
use clap::Subcommand;
use client::cli::{Exit, Failure, Format, Output, StatusLine, size};
use protocol::error::ApiError;
use std::pin::Pin;

// A doc comment would replace the help text of `seawall backup`.
#[derive(Debug, Subcommand)]
pub(crate) enum Tool {
    /// Make a file with a key that encrypts backups, or add a new key to one
    Keygen(keygen::Arguments),
    /// List the histories in a store, with their windows, pins and topics; needs no cluster
    List(inspect::List),
    /// Check that a backup can be restored, and name what is damaged; needs no cluster
    Verify(inspect::Verify),
    /// Print the records of a topic in a backup; needs no cluster
    Dump(dump::Arguments),
    /// Delete what no cut in the window and no pinned cut needs; needs no cluster
    Expire(upkeep::Expire),
    /// Let a pinned cut expire again; needs no cluster
    Unpin(upkeep::Unpin),
    /// Copy a backup to another store; needs no cluster
    Copy(Box<upkeep::Copying>),
}

pub(crate) fn run(tool: &Tool, format: Format) -> Result<Exit, Failure> {
    let out = Output::new(format);
    let work: Pin<Box<dyn Future<Output = Result<Exit, Failure>> + '_>> = match tool {
        Tool::Keygen(arguments) => return keygen::run(arguments, out),
        Tool::List(arguments) => Box::pin(inspect::list(arguments, out)),
        Tool::Verify(arguments) => Box::pin(inspect::verify(arguments, out)),
        Tool::Dump(arguments) => Box::pin(dump::run(arguments, out)),
        Tool::Expire(arguments) => Box::pin(upkeep::expire(arguments, out)),
        Tool::Unpin(arguments) => Box::pin(upkeep::unpin(arguments, out)),
        Tool::Copy(arguments) => Box::pin(upkeep::copy(arguments, out)),
    };
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Failure::new(Exit::Other, format!("cannot start: {error}")))?;
    let outcome = runtime.block_on(work);
    // A thread may still wait for a file system that hangs.
    runtime.shutdown_background();
    outcome
}

fn failed(error: ArchiveError) -> Failure {
    ApiError::from(error).into()
}

fn show(line: &StatusLine, doing: &str, progress: Progress) {
    let Progress { cuts_done, cuts, objects, bytes } = progress;
    line.show(&format!("{doing}: {cuts_done} of {cuts} cuts, {objects} objects, {}", size(bytes)));
}
