//! Runs every fuzz target with some inputs. `seawall-fuzz` runs more and limits their memory.

use integration_tests::fuzz::{Bounds, DEV_SLOWNESS, INPUT_CPU_MAX, TARGETS, describe, drive};
use integration_tests::tidy;
use std::collections::BTreeSet;

/// Inputs for each target. Unoptimised code is slow.
const INPUTS: u64 = 1_500;

fn names() -> BTreeSet<String> {
    TARGETS.iter().map(|target| target.name.to_owned()).collect()
}

#[test]
fn no_target_fails_and_enough_inputs_get_far() {
    let bounds = Bounds { cpu: INPUT_CPU_MAX * DEV_SLOWNESS };
    let mut broken = Vec::new();
    for target in &TARGETS {
        let outcome = drive(target, 7, 0..INPUTS, bounds, |_, _| None);
        broken.extend(outcome.failure.map(|failure| describe(target, 7, &failure)));
        broken.extend(outcome.tally.below(target.floors).map(|text| format!("{}: {text}", target.name)));
    }
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

/// The files are named `TARGET.what-it-is.bin`.
#[test]
fn inputs_that_once_failed_pass() {
    let folder = tidy::root().join("integration-tests/tests/fuzz_inputs");
    let files = std::fs::read_dir(folder).expect("the inputs").map(|file| file.expect("an input").path());
    let mut run = 0;
    for file in files {
        let name = file.file_name().and_then(|name| name.to_str()).and_then(|name| name.split('.').next());
        integration_tests::fuzz::run(name.expect("a target's name"), &std::fs::read(&file).expect("an input"));
        run += 1;
    }
    assert!(run >= 2, "{run} inputs");
}

#[test]
fn every_target_has_a_corpus() {
    for target in &TARGETS {
        let corpus = (target.corpus)();
        assert!(corpus.len() >= 3, "{} begins with {} inputs", target.name, corpus.len());
    }
}

/// The table in docs/kafka.md is that of the broker: another test compares them.
#[test]
fn every_kafka_request_that_brokers_answer_is_fuzzed() {
    let document = std::fs::read_to_string(tidy::root().join("docs/kafka.md")).expect("docs/kafka.md exists");
    let (_, table) = document.split_once("| request | versions |").expect("it has the table");
    let answered = table.lines().filter_map(|line| Some(line.strip_prefix("| ")?.split_once(" |")?.0));
    let answered: BTreeSet<_> = answered.collect();
    let fuzzed: BTreeSet<_> = kafka::value::apis().into_iter().map(|api| api.name).collect();
    assert!(answered.len() > 30 && answered.is_subset(&fuzzed), "{answered:?}");
}

#[test]
fn libfuzzer_has_the_same_targets() {
    let root = tidy::root().join("integration-tests/fuzz");
    let manifest = std::fs::read_to_string(root.join("Cargo.toml")).expect("the manifest of the targets");
    let manifest: toml::Value = toml::from_str(&manifest).expect("a manifest is toml");
    let bins = manifest["bin"].as_array().expect("its targets");
    let mut listed = BTreeSet::new();
    for bin in bins {
        let (name, path) = (bin["name"].as_str().expect("a name"), bin["path"].as_str().expect("a path"));
        let source = std::fs::read_to_string(root.join(path)).unwrap_or_else(|e| panic!("{path}: {e}"));
        assert!(source.contains(&format!("fuzz::run(\"{name}\", bytes)")), "{path} runs another body than {name}");
        listed.insert(name.to_owned());
    }
    assert_eq!(listed, names(), "integration-tests/fuzz/Cargo.toml and TARGETS");
    let files = std::fs::read_dir(root.join("fuzz_targets")).expect("the targets").count();
    assert_eq!(files, TARGETS.len(), "files that no target names");
}
