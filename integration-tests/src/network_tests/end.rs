//! The end of a run: reads all records, kills every process, compares the disks and judges everything.

use super::Failure;
use super::clients::Results;
use super::net::DCS;
use super::nodes::{CHECKED, CUT, Nodes, TOPICS, bootstrap, controllers};
use crate::chaos::applications::INPUT;
use crate::chaos::applications::threads::Running;
use crate::chaos::history::Watched;
use crate::chaos::replicas::{self, Heads};
use crate::chaos::stamp::Partition;
use crate::chaos::workload::ClientState;
use crate::chaos::{admins, controllers as raft, read_back};
use crate::checker::event::Phase;
use crate::checker::{Findings, Verdict, report};
use deploy::dev::layout::NodeName;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use tokio::runtime::Runtime;
use uuid::Uuid;

/// So many kinds of faults must have taken effect.
const CLASSES_MIN: usize = 8;

/// What was read of a topic.
struct Read {
    topic: &'static str,
    id: Uuid,
    heads: Heads,
    partitions: BTreeMap<Partition, read_back::ReadBack>,
}

/// What a cluster that recovered shows.
struct Whole {
    topics: Vec<Read>,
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
    nodes: &Nodes,
    runtime: &Runtime,
    shared: &ClientState,
    results: &Results,
    (applications, caught_up): (&Running, Result<(), Failure>),
    back: Result<(), Failure>,
) -> Result<(), Failure> {
    shared.history.phase(Phase::FinalReads);
    let mut checks = Checks::default();
    let whole = checks.add("recovers", back).is_some();
    let read = if whole { Some(runtime.block_on(read_all(shared, results))?) } else { None };
    checks.add("applications-recover", caught_up);
    if whole {
        checks.add("applications", applications.read_back(runtime));
    } else {
        for topic in TOPICS {
            checks
                .add("readable", runtime.block_on(read_back::read_remains(&shared.history, &bootstrap(), topic.topic)));
        }
    }
    checks.add("no-node-dies", nodes.check_alive());
    nodes.kill_remaining()?;
    checks.add("metadata", check_metadata(shared, results));
    if let Some(read) = read {
        checks.add("replicas", compare(nodes, &read.topics));
        checks.add("raft-logs", compare_controllers(nodes, read.agreement));
        checks.add(
            "configs",
            read.configs.map(|changes| eprintln!("{changes} changes of a config, and the last value is one of them")),
        );
        checks.add("consumer", consumed_everything(results, &read.topics));
    }
    let (history, findings) = shared.history.judge();
    eprint!("{}", report::text(&history, &findings));
    let valid = if findings.verdict() == Verdict::Valid { Ok(()) } else { Err(anomalies(&findings)) };
    checks.add("checker", valid);
    checks.add("clean-logs", nodes.check_logs());
    checks.add("clients", client_errors(shared));
    checks.add("enough", enough(shared, &findings));
    checks.verdict()
}

/// The checker's findings in short. Its full report was printed before.
fn anomalies(findings: &Findings) -> Failure {
    let anomalies = findings.by_class().into_iter().map(|(class, times)| format!("{class} {times} times"));
    anomalies.chain(findings.doubts.iter().map(|doubt| format!("doubt: {doubt}"))).collect::<Vec<_>>().join(", ")
}

async fn read_all(shared: &ClientState, results: &Results) -> Result<Whole, Failure> {
    let mut topics = vec![];
    for (topic, heads) in [(CHECKED.topic, Heads::Kept), (CUT.topic, Heads::Removed), (INPUT.topic, Heads::Kept)] {
        let partitions = read_back::read_topic(&shared.history, &bootstrap(), topic).await;
        let (id, _) = read_back::whole_topic(&bootstrap(), topic).await;
        let id = Uuid::from_slice(&id).map_err(|error| error.to_string())?;
        topics.push(Read { topic, id, heads, partitions });
    }
    let configs = admins::check_configs(&bootstrap(), CHECKED.topic, &results.configs).await;
    Ok(Whole { topics, configs, agreement: raft::wait_for_agreement(&controllers()).await })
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
fn compare(nodes: &Nodes, read: &[Read]) -> Result<(), Failure> {
    let mut batches = 0;
    for (read, ((topic, partition), back)) in
        read.iter().flat_map(|read| read.partitions.iter().map(move |p| (read, p)))
    {
        let logs: Vec<_> = (1..=DCS)
            .map(|broker| {
                let log = replicas::read(&nodes.data_dir(NodeName::broker(broker)), read.id, *partition);
                log.ok_or_else(|| format!("broker {broker} has no log of {topic}/{partition}"))
            })
            .collect::<Result<_, Failure>>()?;
        for log in &logs {
            if log.end < back.upto {
                return Err(format!("{topic}/{partition}: a replica ends at {}, read to {}", log.end, back.upto));
            }
            batches += log.batches.len();
        }
        for (one, other) in [(0, 1), (0, 2), (1, 2)] {
            if let Some(why) = replicas::difference(&logs[one], &logs[other], back.upto, read.heads) {
                return Err(format!("{topic}/{partition}: brokers {} and {} differ: {why}", one + 1, other + 1));
            }
        }
    }
    eprintln!("{batches} batches compared on disk");
    Ok(())
}

/// Compares the Raft logs of all controllers on disk.
fn compare_controllers(nodes: &Nodes, agreement: raft::Agreement) -> Result<(), Failure> {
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

fn consumed_everything(results: &Results, read: &[Read]) -> Result<(), Failure> {
    let checked = read.iter().filter(|read| read.topic == CHECKED.topic).flat_map(|read| &read.partitions);
    for ((topic, partition), back) in checked {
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
