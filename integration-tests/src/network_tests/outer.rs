//! Makes the network and a folder, runs this program again in the network as a client, and cleans up however that ends,
//! also after a signal. Only a failure keeps the folder.

use super::Failure;
use super::net::{CLIENTS, Net};
use super::nodes::SLOTS;
use crate::kit::{Signals, runtime};
use simulator::runner::commit;
use std::path::Path;
use std::process::ExitStatus;

/// Exit code: all is well.
const CLEAN: u8 = 0;

/// Exit code: something was wrong, or the test could not run.
const VIOLATED: u8 = 1;

/// Exit code after a signal, as in shells.
const INTERRUPTED: u8 = 130;

/// Runs a command in a new network and returns the exit code.
pub fn run(words: &[String], seed: u64) -> u8 {
    let folder = match tempfile::Builder::new().prefix("seawall-network-").tempdir() {
        Ok(folder) => folder,
        Err(error) => {
            eprintln!("a folder for the run: {error}");
            return VIOLATED;
        }
    };
    let why = match inner(words, folder.path()) {
        Ok(Some(status)) if status.success() => return CLEAN,
        Ok(None) => return INTERRUPTED,
        Ok(Some(status)) => status.to_string(),
        Err(why) => why,
    };
    eprintln!("VIOLATION seed {seed} commit {}: {why}", commit());
    eprintln!("  replay: seawall-network {}", words.join(" "));
    eprintln!("  kept: {}", folder.keep().display());
    VIOLATED
}

/// Makes the network, and removes it when the program in it has ended. None: a signal has ended it.
fn inner(words: &[String], folder: &Path) -> Result<Option<ExitStatus>, Failure> {
    let program = std::env::current_exe().map_err(|error| error.to_string())?;
    runtime().block_on(async {
        // From here on signals are handled, so that the network gets removed.
        let signals = Signals::listen();
        let net = Net::build(&SLOTS)?;
        let mut command = net.command(CLIENTS, &program.to_string_lossy());
        command.args(["inner", &net.id().to_string(), &folder.to_string_lossy()]).args(words);
        // That puts the cluster's files into the folder of the run.
        command.env("TMPDIR", folder);
        signals.supervise(command).await.map_err(|error| format!("the inner half: {error}"))
    })
}
