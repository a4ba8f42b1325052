//! The commands of `seawall backup` that need no cluster: they read the store themselves. `place` finds it, `inspect` has `list` and
//! `verify`, `upkeep` has `expire`, `pin-cut`, `unpin` and `copy`, and `dump` and `keygen` have a file each.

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
    /// Keep an earlier cut from expiring, such as that of a restore whose brokers may only read; needs no cluster
    PinCut(upkeep::PinCut),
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
        Tool::PinCut(arguments) => Box::pin(upkeep::pin_cut(arguments, out)),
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

#[cfg(test)]
mod tests {
    use super::*;
    use archive::Archive;
    use clap::Parser;
    use protocol::rpc::pb::archive::v1::History;
    use std::path::{Path, PathBuf};
    use std::sync::Arc;
    use store::RealHost;
    use store::config::{Naming, StoreConfig};

    #[derive(Debug, Parser)]
    struct Cli {
        #[command(subcommand)]
        tool: Tool,
    }

    /// Creates a history without cuts, and returns its folder.
    fn empty_history(directory: &Path) -> PathBuf {
        let url = [("url".to_owned(), format!("file://{}", directory.display()))];
        let opened = store::open(&StoreConfig::new(Naming::Flags { is_target: false }, url.into()).unwrap()).unwrap();
        let history = History { id: vec![7; 16].into(), ..History::default() };
        let creating = Archive::create(opened.store, opened.keys, Arc::new(RealHost), history, false);
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap();
        directory.join(runtime.block_on(creating).unwrap().id().to_string())
    }

    fn outcome(command: &str, directory: &Path) -> Result<Exit, Failure> {
        let from = format!("--from=file://{}", directory.display());
        let words = std::iter::once("backup").chain(command.split(' ')).chain([from.as_str()]);
        run(&Cli::try_parse_from(words).unwrap().tool, Format::Table)
    }

    fn exit(command: &str, directory: &Path) -> Exit {
        outcome(command, directory).unwrap_or_else(|failure| failure.exit)
    }

    #[test]
    fn whoever_knows_only_the_bucket_is_shown_its_folders() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("shop")).unwrap();
        assert!(outcome("list", dir.path()).unwrap_err().advice.unwrap().contains("shop"));
    }

    #[test]
    fn a_history_without_cuts_does_not_pass_for_a_sound_backup() {
        let dir = tempfile::tempdir().unwrap();
        empty_history(dir.path());
        assert_eq!((exit("list", dir.path()), exit("verify", dir.path())), (Exit::Ok, Exit::NotFound));
    }

    #[test]
    fn a_damaged_pin_can_be_removed_so_that_expiry_goes_on() {
        let dir = tempfile::tempdir().unwrap();
        let pins = empty_history(dir.path()).join("pins");
        std::fs::create_dir(&pins).unwrap();
        std::fs::write(pins.join("old"), "damaged").unwrap();
        let exits = ["expire --keep 1d", "unpin other", "unpin old", "expire --keep 1d"]
            .map(|command| exit(command, dir.path()));
        assert_eq!(exits, [Exit::ConditionFalse, Exit::NotFound, Exit::Ok, Exit::Ok]);
    }
}
