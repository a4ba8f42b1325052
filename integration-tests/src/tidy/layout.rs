//! Which code is pure, and which crates may be named where.

use super::RustFile;
use super::source::word_positions;

/// Pure folders and files. The `mod.rs` or `lib.rs` of a folder, or the single file, has the attribute [`DENY`].
pub const PURE: [&str; 22] = [
    "protocol/src/batch",
    "protocol/src/metadata",
    "protocol/src/timers.rs",
    "log/src/epochs.rs",
    "log/src/retention.rs",
    "controller/src/decide",
    "broker/engine/src/partition/compaction_choice.rs",
    "broker/cuts/src",
    "deploy/drill/src",
    "broker/links/core/src",
    "broker/backup/core/src",
    "broker/backup/archive/src",
    "broker/backup/restore/src",
    "broker/mirror/src/planner",
    "broker/replica/src",
    "broker/membership/src/lifecycle/state.rs",
    "broker/engine/src/metadata/reconcile.rs",
    "client/core/src/routes.rs",
    "client/core/src/routing.rs",
    "client/core/src/retry.rs",
    "client/core/src/producer/accumulator.rs",
    "client/core/src/consumer/positions.rs",
];

/// The attribute that enables the lints of `clippy.toml`.
pub const DENY: &str = "#![deny(clippy::disallowed_methods, clippy::disallowed_types)]";

/// Words that pure code must not contain.
const IMPURE: [&str; 14] = [
    "async ",
    ".await",
    "tokio",
    "std::fs",
    "std::net",
    "std::thread",
    "std::process",
    "Instant::now",
    "SystemTime",
    "HashMap",
    "HashSet",
    "thread_rng",
    "new_v4",
    "now_v7",
];

/// Pure code in this folder may have the first two of them. It waits only for traits, which the simulator implements too.
const AWAITING: &str = "broker/backup/";

/// A crate that may be named only in some folders.
struct Boundary {
    word: &'static str,
    allowed: &'static [&'static str],
}

const BOUNDARIES: [Boundary; 2] = [
    Boundary { word: "openraft", allowed: &["controller/src/quorum/", "controller/tests/"] },
    Boundary { word: "sled", allowed: &["broker/engine/src/disk/checkpoints"] },
];

/// Whether the file is listed as pure.
pub fn is_pure(path: &str) -> bool {
    PURE.iter().any(|pure| path == *pure || path.strip_prefix(pure).is_some_and(|rest| rest.starts_with('/')))
}

/// The file that has the attribute for an entry of [`PURE`].
fn entry(pure: &str) -> String {
    match pure {
        file if file.ends_with(".rs") => file.to_owned(),
        whole_crate if whole_crate.ends_with("/src") => format!("{whole_crate}/lib.rs"),
        folder => format!("{folder}/mod.rs"),
    }
}

/// Listed folders and files that do not exist or lack the attribute.
pub fn unguarded(files: &[RustFile]) -> Vec<String> {
    let mut found = Vec::new();
    for pure in PURE {
        match files.iter().find(|file| file.path == entry(pure)) {
            None => found.push(format!("{}: listed as pure, but does not exist", entry(pure))),
            Some(file) if !file.source.code.contains(DENY) => found.push(format!("{}: lacks {DENY}", file.path)),
            Some(_) => {}
        }
    }
    found
}

/// Forbidden words in pure code, apart from tests. Files with the attribute count as pure as well.
pub fn impure(file: &RustFile) -> Vec<String> {
    if file.is_test_file() || !(is_pure(&file.path) || file.source.code.contains(DENY)) {
        return vec![];
    }
    let (mut found, forbidden) = (Vec::new(), if file.path.starts_with(AWAITING) { &IMPURE[2..] } else { &IMPURE[..] });
    for (number, line) in file.source.code_lines(false) {
        // A method's name may begin like the keyword.
        let names = |word: &str| line.contains(word) && (word != ".await" || !word_positions(line, "await").is_empty());
        for word in forbidden.iter().filter(|word| names(word)) {
            found.push(format!("{}:{}: pure code names {}", file.path, number + 1, word.trim()));
        }
    }
    found
}

/// Crates that are named in other folders than allowed.
pub fn crossed_boundaries(file: &RustFile) -> Vec<String> {
    let mut found = Vec::new();
    for boundary in &BOUNDARIES {
        if boundary.allowed.iter().any(|allowed| file.path.starts_with(allowed))
            || file.crate_dir() == "integration-tests"
        {
            continue;
        }
        for at in word_positions(&file.source.code, boundary.word) {
            let path_like = file.source.code[at + boundary.word.len()..].starts_with("::");
            let used = file.source.code[..at].ends_with("use ") || path_like;
            if used {
                let line = super::source::line_of(&file.source.code, at) + 1;
                let allowed = boundary.allowed.join(", ");
                found.push(format!("{}:{line}: names {}, allowed only in {allowed}", file.path, boundary.word));
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forbidden_words_are_found_in_pure_code_only() {
        let text = "fn f() { let t = Instant::now(); }\n// tokio\n#[cfg(test)]\nmod tests { use std::fs; }\n";
        assert_eq!(impure(&RustFile::new("controller/src/decide/a.rs", text)).len(), 1);
        assert_eq!(impure(&RustFile::new("controller/src/node.rs", text)).len(), 0);
        assert_eq!(impure(&RustFile::new("controller/src/x.rs", &format!("{DENY}\n{text}"))).len(), 1);
    }

    #[test]
    fn only_the_backup_may_wait_in_pure_code() {
        let text = "async fn f() {\n    tokio::g().await\n}\n";
        assert_eq!(impure(&RustFile::new("broker/cuts/src/a.rs", text)).len(), 3);
        assert_eq!(impure(&RustFile::new("broker/backup/core/src/a.rs", text)).len(), 1);
    }

    #[test]
    fn pure_code_without_its_lints_is_found() {
        let files: Vec<RustFile> = PURE.iter().map(|pure| RustFile::new(&entry(pure), DENY)).collect();
        assert!(unguarded(&files).is_empty());
        assert_eq!(unguarded(&files[1..]).len(), 1);
    }

    #[test]
    fn openraft_is_named_in_its_folder_only() {
        let text = "use openraft::Raft;\nfn f() { openraft::x(); }\n";
        assert_eq!(crossed_boundaries(&RustFile::new("controller/src/decider.rs", text)).len(), 2);
        assert_eq!(crossed_boundaries(&RustFile::new("controller/src/quorum/mod.rs", text)).len(), 0);
    }
}
