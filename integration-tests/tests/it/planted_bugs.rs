//! Tests of tests: with a planted bug, they must fail. Only the copy of the repository that
//! `integration-tests/mistakes/apply` makes has bugs to plant.

use crate::chaos::{DIFFER, INVALID, RULE_VIOLATED, go, options, start};
use crate::syscalls::{traced, traced_with_journals};
use integration_tests::kit::TestCluster;
use integration_tests::mutants::{DETECTORS, Found, hunt};
use integration_tests::panics;
use integration_tests::service_sim::old_disk;
use planted::{Bug, planted};
use simulator::{Plan, run};
use std::panic::AssertUnwindSafe;

/// One of so many seeds of the core simulation must notice the bug.
const SEEDS: u64 = 20;

#[test]
fn the_core_simulation_notices_a_missing_partition_sync() {
    let seen = planted(Bug::PartitionSync, || (1..=SEEDS).find_map(|seed| run(Plan::of(seed)).err()));
    println!("{}", seen.expect("some seed notices it"));
}

#[test]
fn the_laws_of_the_core_simulation_notice_planted_bugs() {
    let detector = DETECTORS.iter().find(|detector| detector.name == "core simulation").expect("it is a detector");
    for bug in [Bug::TruncateToHighWatermark, Bug::AnswerBeforeCommit, Bug::UnfenceBeforeElections] {
        let found = hunt(detector, bug, 10, 2);
        assert!(matches!(found, Found::Caught { .. }), "{bug:?}: {found:?}");
    }
}

#[test]
fn controllers_that_ignore_lost_changes_are_noticed() {
    let seen = planted(Bug::LostChangesUnnoticed, || old_disk::run(1));
    assert!(matches!(seen, Ok(Some(_))), "{seen:?}");
}

#[test]
fn the_trace_shows_missing_syncs_of_directories() {
    let Some(run) = traced(&[Bug::MissingDirectoryFsync], 300, 1) else { return };
    assert_eq!(run.records.mismatches.len(), run.records.claims, "{:?}", run.records);
    assert!(run.records.mismatches.iter().all(|mismatch| mismatch.contains("the directory of")), "{:?}", run.records);
}

/// Every sync happens, but later than the answer.
#[test]
fn the_trace_shows_answers_before_the_sync() {
    let Some(run) = traced(&[Bug::AnswerBeforeSync], 300, 1) else { return };
    assert!(!run.records.mismatches.is_empty(), "{:?}", run.records);
    assert_eq!(run.metadata.mismatches, Vec::<String>::new());
}

#[test]
fn the_trace_shows_missing_syncs() {
    let Some(run) = traced(&[Bug::PartitionSync, Bug::RaftAppendSync], 300, 5) else { return };
    // The end mark of an idle log is synced even so, and that may cover a record by chance.
    assert!(run.records.mismatches.len() * 2 > run.records.claims, "{:?}", run.records);
    assert!(run.metadata.mismatches.len() * 2 > run.metadata.claims, "{:?}", run.metadata);
}

#[test]
fn the_trace_shows_missing_syncs_of_the_journal() {
    let Some(run) = traced_with_journals(&[Bug::JournalNotSynced]) else { return };
    assert!(!run.records.mismatches.is_empty(), "{:?}", run.records);
}

/// One of so many runs must notice the bug.
const RUNS: u64 = 5;

/// Signs of lost records: what clients saw contradicts what is stored, or the disks of replicas differ.
const RECORDS_LOST: [&str; 7] = [
    "anomaly lost-write:",
    "anomaly unseen:",
    "anomaly lost-read:",
    "anomaly inconsistent-offsets:",
    "anomaly gap:",
    "anomaly high-watermark-fell:",
    DIFFER,
];

/// Signs of lost metadata: epochs that go back or have two leaders, or a node that stops because its history differs
/// from the others'. Records may be lost as well.
const METADATA_LOST: [&str; 4] =
    [RULE_VIOLATED, "anomaly two-leaders:", "stopping at once: metadata:", "seawall controller halts:"];

#[test]
fn a_missing_partition_sync_is_seen() {
    is_seen(Bug::PartitionSync, &RECORDS_LOST);
}

#[test]
fn a_missing_raft_append_sync_is_seen() {
    is_seen(Bug::RaftAppendSync, &[&RECORDS_LOST[..], &METADATA_LOST].concat());
}

/// Which of these signs a failed run shows, in its message or in the log of a node.
fn signs<'a>(text: &str, cluster: &TestCluster, signs: &[&'a str]) -> Vec<&'a str> {
    let logs: Vec<String> = cluster.names().into_iter().map(|node| cluster.log_text(node)).collect();
    let shown = |sign: &&&str| text.contains(**sign) || logs.iter().any(|log| log.contains(**sign));
    signs.iter().filter(shown).copied().collect()
}

/// Repeats the run with `bug` until one fails.
fn is_seen(bug: Bug, by: &[&str]) {
    let mut run = options();
    // Applications that wait for lost records would only delay the failure.
    run.features = &[];
    for _ in 0..RUNS {
        // The start of the cluster is not part of the test.
        let cluster = start(&run, Some(bug));
        let outcome = std::panic::catch_unwind(AssertUnwindSafe(|| go(&run, &cluster)));
        if let Err(panic) = outcome {
            let text = panics::text(&*panic);
            let seen = signs(text, &cluster, by);
            // The cluster may also fail to come back, without any of the signs: its disks lack too much.
            if !seen.is_empty() || !text.starts_with(INVALID) {
                eprintln!("noticed with seed {}, signs {seen:?}: {text}", run.seed);
                return;
            }
            eprintln!("seed {} proves nothing: {text}", run.seed);
        }
        run.seed += 1;
    }
    panic!("{RUNS} runs did not notice {}", bug.name());
}
