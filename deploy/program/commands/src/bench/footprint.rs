//! `seawall bench footprint`: measures what an idle cluster uses, without and with many partitions, and how long it takes to create the
//! partitions, to survive the loss of a broker, and to restart it. It uses a new cluster, because it kills a broker.

use super::error::BenchError;
use super::goals::{Bound, Goal};
use super::target::{self, Target, create_topic, runtime, say, wait_for};
use super::usage::{self, Process};
use crate::dev::cluster::Cluster;
use crate::dev::layout::{NodeName, Setting};
use crate::dev::process::Signal;
use crate::limits;
use clap::{Args, value_parser};
use std::time::{Duration, Instant};

#[derive(Debug, Args)]
pub(super) struct FootprintArgs {
    /// Number of partitions, each with three replicas
    #[arg(long, default_value_t = 1000, value_name = "N", value_parser = value_parser!(u32).range(1..=100_000))]
    partitions: u32,
    /// How long the idle cluster is measured; before that, it is left alone for the same time
    #[arg(long, default_value_t = 10.0, value_name = "SECONDS")]
    seconds: f64,
    /// Set a configuration key of all nodes, or of one role as in broker:KEY=VALUE; can be repeated
    #[arg(short = 'X', value_name = "KEY=VALUE")]
    settings: Vec<Setting>,
}

const TOPIC: &str = "bench-footprint";

/// Number of partitions for which there are goals for times.
const GOAL_PARTITIONS: u32 = 10_000;

const KIB: f64 = 1024.0;
const MIB: f64 = 1024.0 * KIB;

/// What an idle cluster uses.
struct Idle {
    /// Processor time of all nodes, in percent of one processor.
    cpu: f64,
    /// Resident memory of each node, in bytes.
    resident: Vec<(String, f64)>,
    /// Number of open file descriptors of all brokers.
    descriptors: f64,
}

pub(super) fn run(args: &FootprintArgs) -> Result<Vec<Goal>, BenchError> {
    target::with_new_cluster(&args.settings, |cluster| {
        let mut goals = Vec::new();
        let target = target::new_cluster_target(cluster)?;
        let empty = idle(&target, args.seconds)?;
        empty.add_to(&mut goals, "no partitions", Some(3.0));
        say("measured the empty cluster");
        let runtime = runtime()?;
        let begin = Instant::now();
        wait_for(&runtime, async { create_topic(&target.admin(), TOPIC, args.partitions, 3).await })?;
        let committed = begin.elapsed();
        wait_for(&runtime, target.write_to_all(TOPIC, args.partitions))?;
        let goal = |seconds| (args.partitions == GOAL_PARTITIONS).then_some(Bound::AtMost(seconds));
        let many = format!("{} partitions", args.partitions);
        goals.push(Goal::new(format!("{many}, in the metadata"), committed.as_secs_f64(), "s", None));
        let written = begin.elapsed().as_secs_f64();
        goals.push(Goal::new(format!("{many}, one record acknowledged on each"), written, "s", goal(20.0)));
        say(&format!("created {many} in {written:.1} s"));
        let full = idle(&target, args.seconds)?;
        full.add_to(&mut goals, &many, (args.partitions <= 1000).then_some(6.0));
        full.add_growth_to(&mut goals, &empty, args.partitions);
        let failures = lose_broker(cluster, &target, args.partitions)?;
        let bounds = [goal(3.0), goal(10.0), goal(3.0)];
        goals.extend(failures.into_iter().zip(bounds).map(|((what, took), bound)| {
            say(&format!("{what}: {:.2} s", took.as_secs_f64()));
            Goal::new(format!("{many}, {what}"), took.as_secs_f64(), "s", bound)
        }));
        Ok(goals)
    })
}

impl Idle {
    fn add_to(&self, goals: &mut Vec<Goal>, when: &str, cpu: Option<f64>) {
        goals.push(Goal::new(format!("idle, {when}: all nodes"), self.cpu, "% of a core", cpu.map(Bound::AtMost)));
        let largest = self.resident.iter().max_by(|a, b| a.1.total_cmp(&b.1));
        if let Some((name, bytes)) = largest {
            let bound = cpu.map(|_| Bound::AtMost(60.0));
            goals.push(Goal::new(format!("idle, {when}: largest node ({name})"), bytes / MIB, "MiB resident", bound));
        }
    }

    /// Adds what each replica uses, from the difference to the empty cluster.
    fn add_growth_to(&self, goals: &mut Vec<Goal>, before: &Idle, partitions: u32) {
        let replicas = 3.0 * f64::from(partitions);
        // With fewer partitions, most of the difference does not come from the replicas.
        let judged = |bound| (partitions >= 1000).then_some(Bound::AtMost(bound));
        let brokers = |idle: &Idle| -> f64 {
            idle.resident.iter().filter(|(name, _)| name.starts_with("broker")).map(|(_, bytes)| bytes).sum()
        };
        let bytes = (brokers(self) - brokers(before)) / replicas;
        goals.push(Goal::new("each idle replica", bytes / KIB, "KiB resident", judged(8.0)));
        let descriptors = (self.descriptors - before.descriptors) / replicas;
        // More than 1, because the number of connections changes, too.
        goals.push(Goal::new("each idle replica", descriptors, "descriptors", judged(1.01)));
    }
}

/// Measures an idle cluster. It waits first, because brokers write end marks and free files of the flush journal some seconds after they
/// were used.
fn idle(target: &Target, seconds: f64) -> Result<Idle, BenchError> {
    let time = Duration::from_secs_f64(seconds.clamp(0.01, 600.0));
    std::thread::sleep(time);
    let nodes: Vec<Process> =
        target.processes.iter().filter(|process| process.pid != std::process::id()).cloned().collect();
    let before = usage::read(&nodes)?;
    std::thread::sleep(time);
    let used = before.until(&usage::read(&nodes)?);
    let cpu: f64 = used.processes.iter().map(|cost| cost.cpu_seconds).sum();
    let mut resident = Vec::new();
    let mut descriptors = 0;
    for node in &nodes {
        resident.push((node.name.clone(), usage::resident_bytes(node.pid)? as f64));
        if node.name.starts_with("broker") {
            let folder = format!("/proc/{}/fd", node.pid);
            descriptors += std::fs::read_dir(&folder).map_err(BenchError::io(&folder))?.count();
        }
    }
    Ok(Idle { cpu: cpu / used.seconds * 100.0, resident, descriptors: descriptors as f64 })
}

/// Kills and restarts a broker, stops and restarts it, and measures how long that takes.
fn lose_broker(
    cluster: &Cluster,
    target: &Target,
    partitions: u32,
) -> Result<[(&'static str, Duration); 3], BenchError> {
    let victim = NodeName::broker(3);
    let begin = Instant::now();
    cluster.kill(victim)?;
    wait_for(&runtime()?, target.write_to_all(TOPIC, partitions))?;
    let writable = begin.elapsed();
    let start = || -> Result<Duration, BenchError> {
        let begin = Instant::now();
        cluster.start_and_wait(&[victim], |_| ())?;
        Ok(begin.elapsed())
    };
    let crashed = start()?;
    cluster.signal(victim, Signal::TERM)?;
    let begin = Instant::now();
    while cluster.state()?.running(victim).is_some() {
        if begin.elapsed() > limits::BENCH_PATIENCE {
            return Err(BenchError::never(format!("{victim} did not stop")));
        }
        std::thread::sleep(limits::POLL_INTERVAL);
    }
    let clean = start()?;
    Ok([
        ("a broker killed: every partition takes a write", writable),
        ("start of that broker", crashed),
        ("start after a clean stop", clean),
    ])
}
