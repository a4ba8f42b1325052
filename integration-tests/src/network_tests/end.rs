//! The end of a run: reads all records, kills every process, compares the disks and judges everything.

use super::Failure;
use super::clients::Results;
use super::net::DCS;
use super::nodes::{CHECKED, TOPICS, TRIMMED, check_logs};
use crate::chaos::applications::threads::Running;
use crate::chaos::history::Watched;
use crate::chaos::history::verdict;
use crate::chaos::replicas;
use crate::chaos::stamp::Partition;
use crate::chaos::workload::ClientState;
use crate::chaos::{admins, controllers as raft, read_back};
use crate::checker::event::Phase;
use crate::checker::{Findings, report};
use crate::kit::TestCluster;
use deploy::dev::layout::NodeName;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use tokio::runtime::Runtime;

/// So many kinds of faults must have taken effect.
const CLASSES_MIN: usize = 8;

/// What was read of each partition.
type Partitions = BTreeMap<Partition, read_back::ReadBack>;

/// What a cluster that recovered shows.
struct Whole {
    partitions: Partitions,
    /// How many changes of a config were acknowledged. The error: its value is not one of them.
    configs: Result<u64, Failure>,
    agreement: raft::Agreement,
}

/// Every check with its errors. All checks are made even if some fail, because it matters which of them notice a bug.
#[derive(Default)]
struct Checks(Vec<String>);

impl Checks {
    fn add<T>(&mut self, name: &str, outcome: Result<T, Failure>) -> Option<T> {
        outcome.map_err(|why| self.0.push(format!("check {name}: {why}"))).ok()
    }

    fn verdict(self) -> Result<(), Failure> {
        if self.0.is_empty() { Ok(()) } else { Err(self.0.join("\n")) }
    }
}

/// Judges a run. A cluster that did not recover is judged by what can still be read of it.
///
/// # Errors
/// A line for each check that failed.
///
/// # Panics
/// When a cluster that recovered cannot be read completely, or a disk cannot be read.
pub fn judge(
    nodes: &TestCluster,
    runtime: &Runtime,
    shared: &ClientState,
    results: &Results,
    (applications, caught_up): (&Running, Result<(), Failure>),
    back: Result<(), Failure>,
) -> Result<(), Failure> {
    shared.history.phase(Phase::FinalReads);
    let mut checks = Checks::default();
    let whole = checks.add("recovers", back).is_some();
    let read = whole.then(|| runtime.block_on(read_all(nodes, shared, results)));
    checks.add("applications-recover", caught_up);
    if whole {
        checks.add("applications", applications.read_back(runtime));
    } else {
        for topic in TOPICS {
            checks.add(
                "readable",
                runtime.block_on(read_back::read_remains(&shared.history, &nodes.bootstrap(), topic.topic)),
            );
        }
    }
    checks.add("no-node-dies", nodes.pids());
    nodes.kill_all();
    checks.add("metadata", check_metadata(shared, results));
    if let Some(read) = read {
        checks.add("replicas", compare(nodes, &read.partitions));
        checks.add("raft-logs", compare_controllers(nodes, read.agreement));
        checks.add(
            "configs",
            read.configs.map(|changes| eprintln!("{changes} changes of a config, and the last value is one of them")),
        );
        checks.add("consumer", consumed_everything(results, &read.partitions));
    }
    let (history, findings) = shared.history.judge();
    eprint!("{}", report::text(&history, &findings));
    checks.add("checker", verdict(&findings));
    checks.add("clean-logs", check_logs(nodes));
    checks.add("clients", client_errors(shared));
    checks.add("enough", enough(shared, &findings));
    checks.verdict()
}

async fn read_all(nodes: &TestCluster, shared: &ClientState, results: &Results) -> Whole {
    let mut partitions = Partitions::new();
    for watched in TOPICS {
        partitions.extend(read_back::read_topic(&shared.history, &nodes.bootstrap(), watched.topic).await);
    }
    let configs = admins::check_configs(&nodes.bootstrap(), CHECKED.topic, &results.configs).await;
    Whole { partitions, configs, agreement: raft::wait_for_agreement(&nodes.controllers()).await }
}

/// Checks the committed metadata, and adds the leaders to the history.
fn check_metadata(shared: &ClientState, results: &Results) -> Result<(), Failure> {
    let watch = results.watch.lock().map_err(|_| "the watch panicked")?;
    let mut led = BTreeSet::new();
    for (partition, epoch, leader) in watch.leaders() {
        shared.history.led(&partition, epoch, leader);
        led.insert(partition);
    }
    let summary = watch.summary();
    eprintln!("{} batches of metadata followed", summary.batches);
    if !summary.violations.is_empty() {
        return Err(format!("the committed metadata violated a rule: {:?}", summary.violations));
    }
    if summary.batches == 0 {
        return Err("no batch of metadata was followed".to_owned());
    }
    if summary.unclean_elections > 0 {
        return Err(format!("{} unclean elections, which were not allowed", summary.unclean_elections));
    }
    let partitions = |watched: Watched| (0..watched.partitions).map(move |p| (watched.topic, p));
    let unseen = TOPICS.into_iter().flat_map(partitions).find(|(t, p)| !led.contains(&((*t).to_owned(), *p)));
    unseen.map_or(Ok(()), |(topic, partition)| Err(format!("{topic}/{partition} never had a leader")))
}

/// Compares the replicas of every partition on disk.
fn compare(nodes: &TestCluster, read: &Partitions) -> Result<(), Failure> {
    let dirs: Vec<_> = (1..=DCS).map(|id| nodes.data_dir(NodeName::broker(id))).collect();
    eprintln!("{} batches compared on disk", replicas::compare(&dirs, read, &[TRIMMED.topic])?.batches);
    Ok(())
}

/// Compares the Raft logs of all controllers on disk.
fn compare_controllers(nodes: &TestCluster, agreement: raft::Agreement) -> Result<(), Failure> {
    let logs: Vec<_> = (1..=DCS).map(|id| raft::read(&nodes.data_dir(NodeName::controller(id)))).collect();
    let mut entries = 0;
    for (one, other) in [(0, 1), (0, 2), (1, 2)] {
        let same = raft::compare(&logs[one], &logs[other], agreement.committed);
        let same = same.map_err(|why| format!("controllers {} and {}: {why}", one + 1, other + 1))?;
        if same == 0 {
            return Err(format!("controllers {} and {} have no committed entry in common", one + 1, other + 1));
        }
        entries += same;
    }
    eprintln!(
        "{entries} Raft entries compared on disk, metadata batch {} equal on all controllers",
        agreement.batch_no
    );
    Ok(())
}

fn consumed_everything(results: &Results, read: &Partitions) -> Result<(), Failure> {
    for ((topic, partition), back) in read.iter().filter(|((topic, _), _)| topic == CHECKED.topic) {
        let next = results.consumed.get(partition).copied().unwrap_or(0);
        if next < back.upto {
            return Err(format!(
                "the consumer of {topic}/{partition} ended at {next}, the log is read to {}",
                back.upto
            ));
        }
    }
    Ok(())
}

fn client_errors(shared: &ClientState) -> Result<(), Failure> {
    let errors = shared.errors.lock().map_err(|_| "a client panicked")?;
    if errors.is_empty() { Ok(()) } else { Err(format!("{} errors: {}", errors.len(), errors.join("; "))) }
}

fn enough(shared: &ClientState, findings: &Findings) -> Result<(), Failure> {
    let seen = findings.counts.faults.len();
    if seen < CLASSES_MIN {
        return Err(format!("only {seen} kinds of faults took effect, {CLASSES_MIN} are required"));
    }
    let changes = shared.changes.load(Ordering::Relaxed);
    let heads = shared.deletions.load(Ordering::Relaxed);
    eprintln!("{changes} changes of topics, {heads} deletions of records");
    for (what, count) in [
        ("change of a topic", changes),
        ("deletion of records", heads),
        ("aborted transaction", findings.counts.applications.aborted),
        ("answer in the healthy window", findings.counts.recent),
    ] {
        if count == 0 {
            return Err(format!("there was no {what}, so a check had nothing to judge"));
        }
    }
    Ok(())
}
