//! Runs other programs.

use std::ffi::OsStr;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, ExitStatus, Output, Stdio};
use tokio::signal::unix::{Signal, SignalKind, signal};

/// A command of Seawall without the variables of this process that begin with `SEAWALL_`. Nodes take those for settings,
/// and refuse the ones of tests.
pub fn seawall(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    let names = std::env::vars_os().map(|(name, _)| name);
    names.filter(|name| name.to_string_lossy().starts_with("SEAWALL_")).for_each(|name| _ = command.env_remove(name));
    command
}

/// Runs a program and returns its output.
///
/// # Errors
/// It cannot be run, or fails. The message has what it printed to stderr.
pub fn sh(program: &str, arguments: &[&str]) -> Result<String, String> {
    let failed = |why: String| format!("{program} {}: {why}", arguments.join(" "));
    let output = Command::new(program).args(arguments).stdin(Stdio::null()).output();
    let output = output.map_err(|error| failed(error.to_string()))?;
    if output.status.success() {
        return Ok(stdout(&output));
    }
    Err(failed(format!("{}: {}", output.status, stderr(&output).trim_end())))
}

/// What a program has printed to stdout.
pub fn stdout(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// What a program has printed to stderr.
pub fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Writes an executable shell script, and returns its path. As the program of a cluster, it changes how the nodes run.
pub fn script(path: &Path, body: &str) -> String {
    std::fs::write(path, format!("#!/bin/sh\n{body}\n")).expect("the test's folder is writable");
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755)).expect("the test's own file");
    path.display().to_string()
}

/// A runtime for the clients of a test.
pub fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().expect("a runtime starts")
}

/// The signals that ask this process to end, for a test that has to clean up first.
pub struct Signals([Signal; 3]);

impl Signals {
    /// From now on they no longer end this process. Needs a runtime.
    pub fn listen() -> Self {
        let kinds = [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()];
        Self(kinds.map(|kind| signal(kind).expect("these signals can be handled")))
    }

    /// Runs a command to its end. After a signal it kills the command, and returns None.
    ///
    /// # Errors
    /// The command cannot be started or killed.
    pub async fn supervise(self, command: Command) -> std::io::Result<Option<ExitStatus>> {
        let [mut interrupt, mut terminate, mut hangup] = self.0;
        let mut child = tokio::process::Command::from(command).spawn()?;
        tokio::select! {
            biased;
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hangup.recv() => {}
            status = child.wait() => return status.map(Some),
        }
        child.kill().await.map(|()| None)
    }
}
