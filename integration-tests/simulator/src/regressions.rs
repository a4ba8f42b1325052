//! Regression plans: stored runs that reproduce bugs which the product once had.
//!
//! Each plan file is named after the planted bug that puts its mistake back. The plan must pass as the product is, and break
//! a law with the bug planted. A change to the product or the simulator can send a run down another path, so that it no
//! longer meets the bug. Such a plan is stale, and [`Regression::renew`] looks for another seed for it.

use super::runner::run_plan;
use super::{Law, Plan};
use planted::Bug;
use std::path::{Path, PathBuf};

/// Where the plans are, from the top of the repository.
pub(super) const FOLDER: &str = "integration-tests/regressions";

/// The plans' folder in the sources from which this program was built.
#[must_use]
pub fn built_in_folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("regressions")
}

/// A stored plan and the bug that it reproduces.
#[derive(Debug, Clone)]
pub struct Regression {
    /// The plan's file.
    pub path: PathBuf,
    /// The planted bug that the file is named after.
    pub bug: Bug,
    /// The contents of the file.
    pub plan: Plan,
}

/// What a plan does with and without a planted bug.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// It passes without the bug, and breaks this law with it.
    Reproduces(Law),
    /// It breaks no law with the bug, or only one that shows that the product stopped itself.
    Stale,
    /// It fails without the bug, with this message.
    Fails(String),
}

/// Runs a plan with a planted bug and, if that breaks a law, also without it.
fn judge(plan: &Plan, bug: Bug) -> Verdict {
    let broken = run_plan(plan.clone(), Some(bug)).err().and_then(|text| Law::named_in(&text));
    match broken.filter(|law| law.is_independent()) {
        Some(law) => run_plan(plan.clone(), None).map_or_else(Verdict::Fails, |_| Verdict::Reproduces(law)),
        None => Verdict::Stale,
    }
}

impl Regression {
    /// Reads all plans of a folder, in the order of their names.
    ///
    /// # Errors
    /// The folder is missing or empty, a file is not named after a planted bug, or it is not a valid plan.
    pub fn all_in(folder: &Path) -> Result<Vec<Self>, String> {
        let entries = std::fs::read_dir(folder).and_then(|entries| entries.collect::<Result<Vec<_>, _>>());
        let entries = entries.map_err(|error| format!("{}: {error}", folder.display()))?;
        let mut paths: Vec<PathBuf> = entries.iter().map(std::fs::DirEntry::path).collect();
        paths.sort();
        if paths.is_empty() {
            return Err(format!("{} has no regression plans", folder.display()));
        }
        paths.into_iter().map(Self::read).collect()
    }

    fn read(path: PathBuf) -> Result<Self, String> {
        let name = path.file_name().and_then(|name| name.to_str()?.strip_suffix(".toml"));
        let misnamed = || format!("{}: a regression plan must be named PLANTED-BUG.toml", path.display());
        let bug = name.and_then(Bug::named).ok_or_else(misnamed)?;
        Ok(Self { plan: Plan::read(&path)?, path, bug })
    }

    /// Checks that the plan still reproduces its bug. It needs a build with planted bugs.
    #[must_use]
    pub fn check(&self) -> Verdict {
        match judge(&self.plan, self.bug) {
            Verdict::Stale => run_plan(self.plan.clone(), None).map_or_else(Verdict::Fails, |_| Verdict::Stale),
            verdict => verdict,
        }
    }

    /// Tries the plan with each of these seeds, and writes the first one that reproduces the bug into the file. Returns
    /// that seed, if there was one.
    ///
    /// # Errors
    /// A seed fails without the bug, or the file cannot be changed.
    pub fn renew(&self, seeds: impl IntoIterator<Item = u64>) -> Result<Option<u64>, String> {
        let in_file = |error: String| format!("{}: {error}", self.path.display());
        for seed in seeds {
            match judge(&self.plan.with_seed(seed), self.bug) {
                Verdict::Stale => {}
                Verdict::Fails(text) => return Err(in_file(format!("it fails without the bug: {text}"))),
                Verdict::Reproduces(_) => {
                    let text = std::fs::read_to_string(&self.path).map_err(|error| in_file(error.to_string()))?;
                    let text = with_seed(&text, seed).map_err(in_file)?;
                    std::fs::write(&self.path, text).map_err(|error| in_file(error.to_string()))?;
                    return Ok(Some(seed));
                }
            }
        }
        Ok(None)
    }
}

/// The text of a plan file with another seed. Its comments and layout stay as they are.
fn with_seed(text: &str, seed: u64) -> Result<String, String> {
    let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
    let line = lines.iter_mut().find(|line| line.starts_with("seed = ")).ok_or("no line begins with `seed = `")?;
    *line = format!("seed = {seed}");
    Ok(lines.join("\n") + "\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_seed_changes_nothing_else_in_the_file() {
        let file = |plan: &Plan| format!("# Once seed = 7 found it.\n{}", plan.to_toml());
        assert_eq!(with_seed(&file(&Plan::of(7)), 9), Ok(file(&Plan::of(7).with_seed(9))));
    }

    #[test]
    fn an_empty_folder_and_a_plan_without_a_planted_bug_are_refused() {
        let folder = tempfile::tempdir().expect("a temporary folder can be made");
        let error = || Regression::all_in(folder.path()).expect_err("it is refused");
        assert!(error().contains("has no regression plans"));
        std::fs::write(folder.path().join("unknown.toml"), Plan::of(1).to_toml()).expect("it can be written");
        assert!(error().contains("unknown.toml: a regression plan must be named"));
    }
}
