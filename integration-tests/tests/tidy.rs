//! Applies the rules of `integration_tests::tidy` to this repository.

use integration_tests::tidy::workspace::Workspace;
use integration_tests::tidy::{self, dependencies, documents, layers, layout, limits, patches, rules};
use planted::Bug;
use std::path::PathBuf;
use std::process::Command;

/// The crates below `broker/` that ARCHITECTURE.md does not list among its layers. Their modules may refer to each other.
const BESIDE_THE_LAYERS: [&str; 8] = [
    "broker/backup/archive",
    "broker/backup/core",
    "broker/backup/restore",
    "broker/backup/store",
    "broker/cuts",
    "broker/groups",
    "broker/links/core",
    "broker/transactions",
];

fn files() -> Vec<tidy::RustFile> {
    let files = tidy::rust_files(&tidy::root()).expect("the source tree is readable");
    assert!(files.len() > 40, "only {} files found: some are missing", files.len());
    files
}

fn sources() -> Vec<tidy::RustFile> {
    files().into_iter().filter(|file| file.path.contains("/src/")).collect()
}

fn workspace() -> Workspace {
    Workspace::read(&tidy::root()).expect("the manifests are readable")
}

fn none(violations: Vec<String>) {
    assert!(violations.is_empty(), "{} violations:\n{}", violations.len(), violations.join("\n"));
}

fn every(rule: fn(&tidy::RustFile) -> Vec<String>) {
    none(files().iter().flat_map(rule).collect());
}

#[test]
fn every_source_file_has_a_header() {
    none(sources().iter().flat_map(rules::missing_header).collect());
}

#[test]
fn no_production_file_is_too_long() {
    every(rules::too_long);
}

#[test]
fn no_function_is_too_long() {
    every(rules::long_functions);
}

#[test]
fn no_work_is_unfinished() {
    every(rules::unfinished);
}

#[test]
fn no_test_sleeps_or_is_ignored() {
    every(rules::sleeping_or_ignored_tests);
}

#[test]
fn no_shipped_code_panics_on_a_closed_stream() {
    every(rules::panicking_prints);
}

#[test]
fn pure_code_exists_and_has_its_lints() {
    none(layout::unguarded(&files()));
}

#[test]
fn pure_code_has_no_side_effects() {
    every(layout::impure);
}

#[test]
fn crates_are_named_only_where_allowed() {
    none(sources().iter().flat_map(layout::crossed_boundaries).collect());
}

#[test]
fn the_history_checker_uses_none_of_the_product() {
    let files: Vec<_> =
        files().into_iter().filter(|file| file.path.starts_with("integration-tests/src/checker/")).collect();
    assert!(files.len() > 10, "only {} files of the checker found", files.len());
    let ours = ["broker", "controller", "log", "client", "deploy", "protocol"];
    let within = ["crate::checker", "crate::random"];
    let mut found = Vec::new();
    for file in &files {
        for line in file.source.code.lines() {
            let allowed = within.iter().fold(line.to_owned(), |line, path| line.replace(path, ""));
            let names = |name: &&str| {
                let mut places = tidy::source::word_positions(&allowed, name).into_iter();
                places.any(|at| allowed[at + name.len()..].starts_with("::"))
            };
            let words = ours.iter().any(names);
            if words || allowed.contains("crate::") {
                found.push(format!("{}: {}", file.path, line.trim()));
            }
        }
    }
    none(found);
}

#[test]
fn every_dependency_has_an_allowed_licence() {
    let cargo = std::env::var("CARGO").unwrap_or_else(|_| "cargo".to_owned());
    let output = Command::new(cargo)
        .args(["metadata", "--format-version", "1", "--locked", "--offline"])
        .current_dir(tidy::root())
        .output()
        .expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let metadata: serde_json::Value = serde_json::from_slice(&output.stdout).expect("cargo metadata prints JSON");
    assert!(metadata["packages"].as_array().is_some_and(|packages| packages.len() > 100));
    none(dependencies::forbidden_licences(&metadata));
}

#[test]
fn dependencies_have_their_security_fixes() {
    let text = std::fs::read_to_string(tidy::root().join("Cargo.lock")).expect("Cargo.lock is committed");
    let lock: toml::Value = toml::from_str(&text).expect("Cargo.lock is toml");
    assert!(dependencies::versions(&lock).contains_key("h2"), "the lock file is not being read");
    none(dependencies::outdated_packages(&lock));
}

#[test]
fn no_dependency_is_unused() {
    let (workspace, files) = (workspace(), files());
    let mut found = Vec::new();
    for member in workspace.members() {
        let own = files.iter().filter(|file| workspace.member_of(&file.path) == Some(member));
        let code: String = own.map(|file| file.source.code.as_str()).collect();
        found.extend(dependencies::unused(member, workspace.manifest(member), &code));
    }
    none(found);
}

#[test]
fn every_dependency_between_crates_points_down_in_the_diagram() {
    let architecture = std::fs::read_to_string(tidy::root().join("ARCHITECTURE.md")).expect("it exists");
    let workspace = workspace();
    assert!(workspace.members_used_by("broker").contains("broker/engine"), "the manifests are not being read");
    none(layers::against_diagram(&workspace, &layers::rows(&architecture)));
}

#[test]
fn the_modules_of_a_brokers_crates_import_each_other_in_no_cycle() {
    let (workspace, files) = (workspace(), files());
    let is_layer = |member: &&str| member.starts_with("broker") && !BESIDE_THE_LAYERS.contains(member);
    let crates: Vec<_> = workspace.members().filter(is_layer).collect();
    assert!(crates.len() > 1, "the broker's crates are not being found");
    none(crates.into_iter().flat_map(|folder| layers::module_cycles(folder, &files)).collect());
}

#[test]
fn no_crate_is_linked_with_a_package_that_is_banned_for_it() {
    let workspace = workspace();
    let linked = workspace.linked_with("broker", tidy::workspace::Features::Default);
    assert!(linked.contains("hyper"), "indirect dependencies are not being found");
    none(dependencies::BANS.iter().flat_map(|ban| dependencies::banned(&workspace, ban)).collect());
}

#[test]
fn docs_limits_agrees_with_the_code() {
    let document = std::fs::read_to_string(tidy::root().join("docs/limits.md")).expect("docs/limits.md exists");
    let code = limits::from_code(&files());
    assert!(code.len() > 5, "only {} limits found in the code", code.len());
    none(limits::differences(&code, &document));
}

#[test]
fn brokers_recognise_every_batch_that_a_producer_may_have_to_repeat() {
    let code = limits::from_code(&files());
    assert!(code["client::limits::IDEMPOTENT_IN_FLIGHT"] <= code["broker::replica::limits::PRODUCER_BATCHES"]);
}

#[test]
fn paths_in_documents_exist() {
    let root = tidy::root();
    let mut found = Vec::new();
    for document in markdown() {
        let text = std::fs::read_to_string(root.join(&document)).expect("listed a moment ago");
        found.extend(documents::dead_paths(&root, &document.to_string_lossy(), &text));
    }
    none(found);
}

#[test]
fn nothing_names_a_path_of_the_authors_machine() {
    let needles = [concat!("/ho", "me/"), concat!("/wo", "rk/"), concat!("/tm", "p/w/")];
    let mut found = Vec::new();
    let texts = files().into_iter().map(|file| (file.path, file.source.text));
    let read = |path: PathBuf| {
        (path.display().to_string(), std::fs::read_to_string(tidy::root().join(path)).unwrap_or_default())
    };
    for (path, text) in texts.chain(markdown().into_iter().map(read)) {
        for needle in needles.iter().filter(|needle| text.contains(**needle)) {
            found.push(format!("{path}: names {needle}"));
        }
    }
    none(found);
}

#[test]
fn every_planted_bug_has_a_patch_that_applies() {
    let folder = tidy::root().join("integration-tests/mistakes");
    let names = std::fs::read_dir(&folder).expect("the folder exists").flatten();
    let names = names.filter_map(|entry| Some(entry.file_name().to_str()?.strip_suffix(".patch")?.to_owned()));
    let (common, mut names): (Vec<String>, Vec<String>) = names.partition(|name| name.starts_with('_'));
    let mut bugs = Bug::ALL.map(Bug::name);
    names.sort();
    bugs.sort();
    assert_eq!(names, bugs);

    let mut found = Vec::new();
    for name in common.iter().chain(&names) {
        let patch = std::fs::read_to_string(folder.join(format!("{name}.patch"))).expect("listed a moment ago");
        let read = |path: &str| std::fs::read_to_string(tidy::root().join(path)).unwrap_or_default();
        found.extend(patches::lost_hunks(&patch, read).into_iter().map(|hunk| format!("{name}.patch: {hunk}")));
        if Bug::named(name).is_some_and(|bug| !patch.contains(&format!("planted::is(planted::Bug::{bug:?})"))) {
            found.push(format!("{name}.patch never switches on its bug"));
        }
    }
    none(found);

    let copy = tempfile::tempdir().expect("a temporary folder can be made");
    let applied = Command::new(folder.join("apply")).arg(copy.path()).output().expect("the script runs");
    assert!(applied.status.success(), "{}", String::from_utf8_lossy(&applied.stderr));
}

/// The Markdown files of the root and of `docs`, as paths from the root.
fn markdown() -> Vec<PathBuf> {
    let root = tidy::root();
    let mut found = Vec::new();
    for folder in ["", "docs", "docs/decisions", "docs/operations", "docs/reference"] {
        for entry in std::fs::read_dir(root.join(folder)).into_iter().flatten().flatten() {
            let path = entry.path();
            if path.extension().is_some_and(|extension| extension == "md") {
                found.push(path.strip_prefix(&root).expect("found below the root").to_path_buf());
            }
        }
    }
    found.sort();
    assert!(found.len() >= 3, "the documents are not being found: {found:?}");
    found
}
