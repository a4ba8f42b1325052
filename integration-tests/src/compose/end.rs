//! The end of a run: reads all records, kills every node, compares the brokers' disks and judges everything.

use super::project::Project;
use super::rto::{Outage, outages};
use super::{DCS, Failure, TOPIC, bootstrap, losses};
use crate::chaos::history::verdict;
use crate::chaos::read_back;
use crate::chaos::replicas;
use crate::chaos::workload::ClientState;
use crate::checker::event::Phase;
use crate::checker::report;
use crate::kit::sh;
use deploy::bench::stats::Distribution;
use std::path::Path;
use std::time::Duration;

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
    // All at once, so that a replica could not learn anything after the others had died.
    let containers = losses::services().iter().map(|node| project.container(node)).collect::<Result<Vec<_>, _>>()?;
    let mut words = vec!["kill"];
    words.extend(containers.iter().map(String::as_str));
    sh("docker", &words)?;
    for dc in DCS {
        project.is_down(dc)?;
    }
    let dirs = DCS.map(|dc| project.copy_data(dc, folder)).collect::<Result<Vec<_>, _>>()?;
    let compared = replicas::compare(&dirs, &partitions, &[])?.batches;
    eprintln!("{compared} batches of three replicas compared on disk: equal");
    let (history, findings) = shared.history.judge();
    eprint!("{}", report::text(&history, &findings));
    verdict(&findings).map_err(|why| format!("the checker: {why}"))?;
    if findings.counts.acknowledged == 0 || compared == 0 {
        return Err("nothing was acknowledged, so the run proves nothing".to_owned());
    }
    Ok(outages(&history.events))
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
