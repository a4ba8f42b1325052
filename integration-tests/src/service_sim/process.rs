//! Runs each seed in a process of its own.
//!
//! Tokio numbers the tasks of the whole process, and drops those of a stopped host in an order that depends on the
//! numbers. So the second run in a process could differ.

use super::{Law, Report, Violation};
use planted::Bug;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

/// `seawall-sim`: this very program (even if another was built in its place since), or the one next to a test program or one
/// directory up.
fn program() -> Result<PathBuf, String> {
    let here = std::env::current_exe().map_err(|error| format!("where is this program? {error}"))?;
    if here.file_name().is_some_and(|name| name.to_string_lossy().starts_with("seawall-sim")) {
        return Ok(PathBuf::from("/proc/self/exe"));
    }
    let mut candidates = here.ancestors().skip(1).take(2).map(|dir| dir.join("seawall-sim"));
    candidates.find(|path| path.is_file()).ok_or_else(|| format!("no seawall-sim next to {}", here.display()))
}

/// The arguments with which [`super::main`] prints the report of one seed as a line of JSON.
fn words(seed: u64, bug: Option<Bug>) -> Vec<String> {
    let mut words =
        vec!["services".to_owned(), "--seed".to_owned(), seed.to_string(), "--print".to_owned(), "json".to_owned()];
    words.extend(bug.into_iter().flat_map(|bug| ["--planted".to_owned(), bug.name().to_owned()]));
    words
}

/// Runs a seed in a process of its own. If it ends without a report, that violates [`Law::NobodyPanics`].
///
/// # Errors
/// `seawall-sim` is missing or does not run.
pub fn run_in_own_process(seed: u64, bug: Option<Bug>) -> Result<Report, String> {
    let program = program()?;
    let ran = Command::new(&program).args(words(seed, bug)).output();
    let ran = ran.map_err(|error| format!("{} does not run: {error}", program.display()))?;
    let stdout = String::from_utf8_lossy(&ran.stdout);
    let ended = matches!(ran.status.code(), Some(0 | 1));
    if let Some(report) = stdout.lines().last().and_then(|line| serde_json::from_str(line).ok()).filter(|_| ended) {
        return Ok(report);
    }
    let stderr = String::from_utf8_lossy(&ran.stderr);
    let what = format!("the run ended without a report ({}): {}", ran.status, stderr.trim_end());
    let violations = vec![Violation { law: Law::NobodyPanics, at: Duration::ZERO, what }];
    Ok(Report { violations, ..Report::default() })
}
