//! The end of a run: reads all records, kills every node, compares the brokers' disks and judges everything.

use super::project::Project;
use super::rto::{Outage, outages};
use super::{DCS, Failure, TOPIC, bootstrap, losses};
use crate::chaos::read_back::{self, ReadBack};
use crate::chaos::replicas::{self, Heads};
use crate::chaos::stamp::Partition;
use crate::chaos::workload::ClientState;
use crate::checker::event::Phase;
use crate::checker::{Verdict, report};
use crate::kit::command::sh;
use deploy::bench::stats::Distribution;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;
use uuid::Uuid;

/// Judges a run. Returns how long each loss interrupted the writers.
///
/// # Errors
/// What was wrong.
///
/// # Panics
/// When the records or a disk cannot be read.
pub async fn judge(project: &Project, shared: &ClientState, folder: &Path) -> Result<Vec<Outage>, Failure> {
    shared.history.phase(Phase::FinalReads);
    let partitions = read_back::read_topic(&shared.history, &bootstrap(), TOPIC.topic).await;
    let (id, _) = read_back::whole_topic(&bootstrap(), TOPIC.topic).await;
    let topic = Uuid::from_slice(&id).map_err(|error| error.to_string())?;
    // All at once, so that a replica could not learn anything after the others had died.
    let containers = losses::services().iter().map(|node| project.container(node)).collect::<Result<Vec<_>, _>>()?;
    let mut words = vec!["kill"];
    words.extend(containers.iter().map(String::as_str));
    sh("docker", &words)?;
    for dc in DCS {
        project.is_down(dc)?;
    }
    let compared = compare(project, topic, &partitions, folder)?;
    eprintln!("{compared} batches of three replicas compared on disk: equal");
    let (history, findings) = shared.history.judge();
    eprint!("{}", report::text(&history, &findings));
    if findings.verdict() != Verdict::Valid {
        let classes = findings.by_class().into_iter().map(|(class, times)| format!("{class} {times} times"));
        return Err(format!("the checker: {}", classes.chain(findings.doubts).collect::<Vec<_>>().join(", ")));
    }
    if findings.counts.acknowledged == 0 || compared == 0 {
        return Err("nothing was acknowledged, so the run proves nothing".to_owned());
    }
    Ok(outages(&history.events))
}

fn compare(
    project: &Project,
    topic: Uuid,
    partitions: &BTreeMap<Partition, ReadBack>,
    folder: &Path,
) -> Result<usize, Failure> {
    let dirs = DCS.map(|dc| project.copy_data(dc, folder)).collect::<Result<Vec<_>, _>>()?;
    let mut batches = 0;
    for ((name, partition), back) in partitions {
        let read = |dir| replicas::read(dir, topic, *partition).ok_or(format!("no log of {name}/{partition}"));
        let logs = dirs.iter().map(|dir| read(dir)).collect::<Result<Vec<_>, _>>()?;
        for (at, log) in logs.iter().enumerate() {
            batches += log.batches.len();
            if log.end < back.upto {
                return Err(format!(
                    "{name}/{partition}: broker {} ends at {}, read to {}",
                    at + 1,
                    log.end,
                    back.upto
                ));
            }
            if let Some(why) = replicas::difference(&logs[0], log, back.upto, Heads::Kept) {
                return Err(format!("{name}/{partition}: brokers 1 and {} differ: {why}", at + 1));
            }
        }
    }
    Ok(batches)
}

/// Prints all losses and their statistics. Returns the longest time without a write to a partition.
pub fn print(outages: &[Outage], notes: &[String]) -> Option<Duration> {
    println!(
        "\nloss                                                    longest time without a write, by partition (ms)"
    );
    for (loss, note) in outages.iter().zip(notes) {
        let gaps: Vec<String> = loss.gaps.values().map(|gap| format!("{:>5}", gap.as_millis())).collect();
        println!("{note:<55} {}", gaps.join(" "));
    }
    for class in ["kill", "cut"] {
        let worst: Vec<Duration> =
            outages.iter().filter(|loss| loss.class == class).filter_map(Outage::worst).collect();
        if let Some(d) = Distribution::of(&worst) {
            println!(
                "RTO by {class:<5} n {:>2}  min {:>5.0} ms  p50 {:>5.0} ms  p90 {:>5.0} ms  max {:>5.0} ms",
                d.count, d.min_ms, d.p50_ms, d.p90_ms, d.max_ms
            );
        }
    }
    outages.iter().filter_map(Outage::worst).max()
}
