//! Finds out which commit the program is built from, for `seawall --version`.

use std::path::{Path, PathBuf};
use std::process::Command;

/// Digits of the commit id that are shown.
const DIGITS: usize = 12;

/// The tracked files that go into the program, as git pathspecs. Changes to others do not count as modifications.
const SOURCES: [&str; 6] = ["*.rs", "*.proto", "*Cargo.toml", "Cargo.lock", ".cargo", ":!integration-tests"];

fn main() {
    let package = PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo sets it for build scripts"));
    let root = package.ancestors().nth(2).expect("this package is two levels below the root");
    let built_from = from_archive(&package)
        .or_else(|| from_git(root))
        .or_else(|| from_git_files(&root.join(".git")))
        .unwrap_or_else(|| "commit unknown".to_owned());
    // `cargo run` also sets this variable for the program, which takes every name that begins with SEAWALL_ for a setting.
    println!("cargo::rustc-env=BUILT_FROM={built_from}");
}

/// For sources that were unpacked from `git archive`.
fn from_archive(package: &Path) -> Option<String> {
    describe(&read(&package.join("archived-commit"))?)
}

/// For a checkout on a machine that has git.
fn from_git(root: &Path) -> Option<String> {
    // Otherwise git would answer for any repository that these sources happen to lie in.
    if !root.join(".git").exists() {
        return None;
    }
    let commit = describe(&git(root, &["rev-parse", "HEAD"])?)?;
    for name in ["HEAD", "refs/heads", "packed-refs", "reftable"] {
        watch(&root.join(git(root, &["rev-parse", "--git-path", name])?.trim_end()));
    }
    for file in git(root, &[&["ls-files", "-z", "--"][..], &SOURCES].concat())?.split_terminator('\0') {
        // Also if it is missing: the script then runs at every build, and so notices when the file is back.
        println!("cargo::rerun-if-changed={}", root.join(file).display());
    }
    let changes = git(root, &[&["status", "--porcelain", "--untracked-files=no", "--"][..], &SOURCES].concat())?;
    Some(if changes.is_empty() { commit } else { format!("{commit}, modified") })
}

/// For a machine without git, and for the Docker build, which gets only the references. Modifications are not noticed.
fn from_git_files(git_dir: &Path) -> Option<String> {
    let head = read(&git_dir.join("HEAD"))?;
    let Some(branch) = head.trim_end().strip_prefix("ref: ") else { return describe(&head) };
    watch(&git_dir.join("refs/heads"));
    if let Some(id) = read(&git_dir.join(branch)) {
        return describe(&id);
    }
    let packed = read(&git_dir.join("packed-refs"))?;
    let (id, _) = packed.lines().filter_map(|line| line.split_once(' ')).find(|(_, name)| *name == branch)?;
    describe(id)
}

/// None if the text is not a commit id.
fn describe(id: &str) -> Option<String> {
    let id = id.trim();
    (id.len() >= DIGITS && id.bytes().all(|byte| byte.is_ascii_hexdigit())).then(|| format!("commit {}", &id[..DIGITS]))
}

/// What git prints, or None if it is missing or fails.
fn git(root: &Path, arguments: &[&str]) -> Option<String> {
    let mut command = Command::new("git");
    // Git sets these for hooks, where they may name another repository.
    command.env_remove("GIT_DIR").env_remove("GIT_WORK_TREE").env_remove("GIT_INDEX_FILE");
    let output = command.current_dir(root).arg("--no-optional-locks").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

fn read(path: &Path) -> Option<String> {
    watch(path);
    std::fs::read_to_string(path).ok()
}

/// Runs this script again when a file or folder changes. Cargo would take a missing one for changed at every build.
fn watch(path: &Path) {
    if path.exists() {
        println!("cargo::rerun-if-changed={}", path.display());
    }
}
