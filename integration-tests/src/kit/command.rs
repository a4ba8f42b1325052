//! Runs other programs.

use std::ffi::OsStr;
use std::process::{Command, Stdio};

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
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    Err(failed(format!("{}: {}", output.status, String::from_utf8_lossy(&output.stderr).trim_end())))
}
