//! Makes the network and a folder, runs this program again in the network as a client, and cleans up however that ends,
//! also after a signal. Only a failure keeps the folder.

use super::Failure;
use super::net::{CLIENTS, Net};
use super::nodes::SLOTS;
use simulator::runner::commit;
use std::path::Path;
use std::process::ExitStatus;
use tokio::process::Command;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Exit code: all is well.
const CLEAN: u8 = 0;

/// Exit code: something was wrong, or the test could not run.
const VIOLATED: u8 = 1;

/// Exit code after a signal, as in shells.
const INTERRUPTED: u8 = 130;

/// The signals that ask a program to end.
struct Signals([Signal; 3]);

impl Signals {
    fn listen() -> Result<Self, Failure> {
        let on = |kind| signal(kind).map_err(|error| format!("signals: {error}"));
        Ok(Self([on(SignalKind::interrupt())?, on(SignalKind::terminate())?, on(SignalKind::hangup())?]))
    }

    async fn any(&mut self) {
        let [interrupt, terminate, hangup] = &mut self.0;
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hangup.recv() => {}
        }
    }
}

/// How the program in the network ended.
enum End {
    Exited(ExitStatus),
    Interrupted,
}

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
        Ok(End::Exited(status)) if status.success() => return CLEAN,
        Ok(End::Interrupted) => return INTERRUPTED,
        Ok(End::Exited(status)) => status.to_string(),
        Err(why) => why,
    };
    eprintln!("VIOLATION seed {seed} commit {}: {why}", commit());
    eprintln!("  replay: seawall-network {}", words.join(" "));
    eprintln!("  kept: {}", folder.keep().display());
    VIOLATED
}

/// Makes the network, and removes it when the program in it has ended.
fn inner(words: &[String], folder: &Path) -> Result<End, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|e| e.to_string())?;
    let program = std::env::current_exe().map_err(|error| error.to_string())?;
    runtime.block_on(async {
        // From here on signals are handled, so that the network gets removed.
        let mut signals = Signals::listen()?;
        let net = Net::build(&SLOTS)?;
        let mut child = Command::from(net.command(CLIENTS, &program.to_string_lossy()))
            .args(["inner", &net.id().to_string(), &folder.to_string_lossy()])
            .args(words)
            .spawn()
            .map_err(|error| format!("the inner half: {error}"))?;
        tokio::select! {
            biased;
            () = signals.any() => {
                child.kill().await.map_err(|error| format!("the inner half: {error}"))?;
                Ok(End::Interrupted)
            }
            status = child.wait() => Ok(End::Exited(status.map_err(|error| format!("the inner half: {error}"))?)),
        }
    })
}
