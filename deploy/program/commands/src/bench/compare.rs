//! `seawall bench compare`: measures all goals for throughput and latency. Each load runs on the cluster and then on the ideal pipeline. If
//! other processes used the machine in the meantime, both runs are repeated once. Most goals are relative to the ideal pipeline, so that they
//! hardly depend on the machine.

use super::consume::{self, ConsumeArgs};
use super::error::BenchError;
use super::goals::{self, Bound, Goal};
use super::ideal::Ideal;
use super::load::Load;
use super::memory::{Memory, write_back};
use super::meter::Window;
use super::produce::ProduceArgs;
use super::report::{Length, System};
use super::rounds::{self, RoundsArgs};
use super::run::{self, Run};
use super::target::{Target, say};
use crate::dev::discovery::ClusterDir;
use clap::{Args, Parser, ValueEnum};
use serde::Serialize;
use std::path::Path;
use std::time::{Duration, Instant};

#[derive(Debug, Args)]
pub(super) struct CompareArgs {
    #[command(flatten)]
    pub(super) dir: ClusterDir,
    #[command(flatten)]
    length: Length,
    /// Time for all runs together, such as 10m; sets --seconds. There are fewer runs if the time is too short
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_duration, conflicts_with = "seconds")]
    total: Option<Duration>,
    /// Measure only this load; can be repeated
    #[arg(long = "only", value_enum, value_name = "ITEM")]
    only: Vec<Item>,
}

/// Time that each run takes in addition to its window, for example to create and delete the topic.
const OVERHEAD: Duration = Duration::from_millis(3000);

/// A load. All run in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
enum Item {
    /// Batches of 1 MiB, not synced before they are acknowledged
    #[value(name = "os-1mib")]
    Os1Mib,
    /// Batches of 64 KiB, not synced before they are acknowledged
    #[value(name = "os-64kib")]
    Os64Kib,
    /// Batches of 1 MiB, synced before they are acknowledged
    #[value(name = "sync-1mib")]
    Sync1Mib,
    /// Batches of 64 KiB, synced before they are acknowledged
    #[value(name = "sync-64kib")]
    Sync64Kib,
    /// Records of 100 bytes from the producer of the client, synced
    Records,
    /// Latency of 1,000 records of 1 KiB a second, not synced
    LatencyOs,
    /// Latency of 1,000 records of 1 KiB a second, synced
    LatencySync,
    /// A record to each of 500 partitions, synced
    Rounds,
    /// Reading from the page cache
    Consume,
    /// 1,000 single records a second on 6 partitions, synced
    Single,
    /// 5,000 single records a second on 600 partitions, synced
    Wide,
}

/// A subcommand of `bench` that measures a load.
#[derive(Debug, Parser)]
#[command(no_binary_name = true)]
enum Work {
    Produce(ProduceArgs),
    Rounds(RoundsArgs),
    Consume(ConsumeArgs),
}

impl Item {
    /// Its name in tables.
    fn title(self) -> &'static str {
        match self {
            Item::Os1Mib => "produce, os, 1 MiB",
            Item::Os64Kib => "produce, os, 64 KiB",
            Item::Sync1Mib => "produce, sync, 1 MiB",
            Item::Sync64Kib => "produce, sync, 64 KiB",
            Item::Records => "100 B records, sync",
            Item::LatencyOs => "latency, os",
            Item::LatencySync => "latency, sync",
            Item::Rounds => "500 partitions, sync",
            Item::Consume => "catch-up",
            Item::Single => "single records, 6 partitions",
            Item::Wide => "single records, 600 partitions",
        }
    }

    fn work(self) -> Work {
        let command = match self {
            Item::Os1Mib => "produce --flush os --batch 1MiB --in-flight 8",
            Item::Os64Kib => "produce --flush os --batch 64KiB --in-flight 32",
            Item::Sync1Mib => "produce --flush sync --batch 1MiB --in-flight 8",
            Item::Sync64Kib => "produce --flush sync --batch 64KiB --in-flight 32",
            // As in an application: the producer makes the batches, and sends a few at a time.
            Item::Records => "produce --flush sync --batch 256KiB --in-flight 4 --single --record 100 --partitions 6",
            Item::LatencyOs => "produce --flush os --batch 1 --rate 1000",
            Item::LatencySync => "produce --flush sync --batch 1 --rate 1000",
            Item::Rounds => "rounds",
            Item::Consume => "consume",
            Item::Single => "produce --flush sync --batch 1 --rate 1000 --partitions 6",
            Item::Wide => "produce --flush sync --batch 1 --rate 5000 --partitions 600",
        };
        Work::try_parse_from(command.split(' ')).expect("a valid command")
    }

    /// Its goals, with the figures from the medians of its runs.
    fn goals(self, ours: &Run, ideal: Option<&Run>) -> Vec<Goal> {
        use Bound::{AtLeast, AtMost};
        let goal = |what: &str, measured: f64, unit, bound| {
            Goal::new(format!("{}: {what}", self.title()), measured, unit, Some(bound))
        };
        let ratio = |figure: &dyn Fn(&Run) -> f64| ideal.map_or(f64::NAN, |ideal| figure(ours) / figure(ideal));
        let throughput = |speed, cost| {
            vec![
                goal("MB/s", ratio(&|run| run.mb_per_second), "x ideal", AtLeast(speed)),
                goal("CPU s/GB", ratio(&|run| run.cpu_seconds_per_gb), "x ideal", AtMost(cost)),
            ]
        };
        let broker_cpu = ours.cpu_seconds("broker");
        let goals = match self {
            Item::Os1Mib => throughput(0.75, 1.35),
            Item::Os64Kib => throughput(0.6, 1.5),
            Item::Sync1Mib | Item::Sync64Kib => throughput(0.8, 1.4),
            Item::Records => {
                let each = broker_cpu * 1e6 / (ours.records as f64).max(1.0);
                vec![
                    goal("records/s", ours.records_per_second, "", AtLeast(300_000.0)),
                    goal("broker CPU of a record", each, "us", AtMost(1.0)),
                ]
            }
            Item::LatencyOs | Item::LatencySync | Item::Single => vec![
                goal("p50", ratio(&|run| run.latency.p50_ms), "x ideal", AtMost(1.75)),
                goal("p99", ratio(&|run| run.latency.p99_ms), "x ideal", AtMost(3.0)),
            ],
            Item::Wide => vec![goal("p99", ours.latency.p99_ms, "ms", AtMost(100.0))],
            Item::Rounds => vec![goal("a round, p50", ours.latency.p50_ms, "ms", AtMost(5.0))],
            Item::Consume => {
                let each = broker_cpu * 1e9 / (ours.bytes as f64).max(1.0);
                vec![
                    goal("MB/s", ours.mb_per_second, "", AtLeast(700.0)),
                    goal("broker CPU s/GB", each, "", AtMost(0.4)),
                ]
            }
        };
        // The processor time of brokers on other machines is unknown.
        let known = ours.processes.iter().any(|cost| cost.name.starts_with("broker"));
        goals.into_iter().filter(|goal| known || !goal.what.contains("CPU")).collect()
    }
}

#[derive(Debug, Serialize)]
pub(super) struct Compared {
    item: Item,
    /// Number of runs.
    taken: usize,
    /// Number of runs during which no others used the machine.
    counted: usize,
    /// Medians of the cluster.
    ours: Run,
    /// Medians of the ideal pipeline.
    ideal: Option<Run>,
    goals: Vec<Goal>,
    /// Why the result does not count, if so.
    void: Vec<String>,
    /// All runs that count.
    runs: Vec<Run>,
}

/// A load and its runs so far.
struct Ready<'a> {
    item: Item,
    load: Load,
    /// The cluster, and for most loads the ideal pipeline.
    systems: Vec<System<'a>>,
    /// One entry for each repetition, with a run of each system.
    rounds: Vec<Vec<Run>>,
}

impl<'a> Ready<'a> {
    fn new(item: Item, target: &'a Target, memory: &'a Memory, ideal: &'a Ideal) -> Result<Self, BenchError> {
        let alone = |system: System<'a>| (Load::default(), vec![system]);
        let (load, systems) = match item.work() {
            Work::Produce(args) => args.systems(target, memory, Some(ideal))?,
            Work::Rounds(args) => alone(Box::new(move |window: Window| rounds::run(target, &args, window))),
            Work::Consume(args) => alone(Box::new(move |window: Window| consume::run(target, &args, window))),
        };
        Ok(Self { item, load, systems, rounds: Vec::new() })
    }

    fn run_all(&self, window: Window) -> Result<Vec<Run>, BenchError> {
        let run = |system: &System<'_>| {
            write_back();
            system(window)
        };
        self.systems.iter().map(run).collect()
    }

    /// Measures once, and returns the result as text.
    fn measure(&mut self, window: Window) -> Result<String, BenchError> {
        let mut runs = self.run_all(window)?;
        if runs.iter().any(Run::is_disturbed) {
            runs = self.run_all(window)?;
        }
        let line = runs.iter().map(Run::line).collect::<Vec<_>>().join("; ");
        self.rounds.push(runs);
        Ok(format!("{}: {line}", self.item.title()))
    }

    /// Medians of the undisturbed runs. If there are none, the medians of all, which do not count. None if nothing was measured.
    fn compared(self) -> Option<Compared> {
        let taken = self.rounds.len();
        let (disturbed, quiet): (Vec<_>, Vec<_>) =
            self.rounds.into_iter().partition(|runs| runs.iter().any(Run::is_disturbed));
        let counted = quiet.len();
        let mut void = Vec::new();
        if quiet.is_empty() {
            void.push("other processes used the machine during all runs".to_owned());
        }
        let rounds = if quiet.is_empty() { disturbed } else { quiet };
        let of = |system: usize| rounds.iter().filter_map(|runs| runs.get(system).cloned()).collect::<Vec<Run>>();
        let (ours, ideals) = (of(0), of(1));
        let (median, ideal) = (Run::median(&ours)?, Run::median(&ideals));
        void.extend(ideal.as_ref().and_then(|ideal| ideal.why_slow(&self.load)));
        let goals = self.item.goals(&median, ideal.as_ref());
        let runs = [ours, ideals].concat();
        Some(Compared { item: self.item, taken, counted, ours: median, ideal, goals, void, runs })
    }
}

pub(super) fn run(target: &Target, folder: &Path, args: &CompareArgs) -> Result<Vec<Compared>, BenchError> {
    let mut length = args.length;
    let ideal = Ideal::prepare(folder, length.ideal_files, false)?;
    let memory = Memory::new(folder)?;
    let items: &[Item] = if args.only.is_empty() { Item::value_variants() } else { &args.only };
    let ready = items.iter().map(|item| Ready::new(*item, target, &memory, &ideal));
    let mut ready = ready.collect::<Result<Vec<_>, _>>()?;
    let rounds = length.runs.max(1);
    let begin = Instant::now();
    if let Some(total) = args.total {
        let samples = rounds * ready.iter().map(|ready| ready.systems.len() as u32).sum::<u32>();
        length.seconds = (total / samples).saturating_sub(OVERHEAD).as_secs_f64().max(0.25);
    }
    'rounds: for round in 0..rounds {
        for item in &mut ready {
            if round > 0 && args.total.is_some_and(|total| begin.elapsed() >= total) {
                say("the time is up");
                break 'rounds;
            }
            let line = item.measure(length.window())?;
            say(&format!("{}/{rounds} {line}", round + 1));
        }
    }
    Ok(ready.into_iter().filter_map(Ready::compared).collect())
}

/// Whether all results count and all goals are met.
pub(super) fn is_met(compared: &[Compared]) -> bool {
    compared.iter().all(|item| item.void.is_empty() && item.goals.iter().all(|goal| goal.met))
}

/// The output for people: medians, goals, and results that do not count.
pub(super) fn table(compared: &[Compared]) -> String {
    let named =
        |item: &Compared, run: &Run| Run { system: format!("{}: {}", item.item.title(), run.system), ..run.clone() };
    let runs = compared.iter().flat_map(|item| {
        let ideal = item.ideal.as_ref().map(|ideal| named(item, ideal));
        [Some(named(item, &item.ours)), ideal].into_iter().flatten()
    });
    let goals: Vec<Goal> = compared.iter().flat_map(|item| item.goals.clone()).collect();
    let mut text = format!("{}\n\n{}", run::table(&runs.collect::<Vec<_>>()), goals::table(&goals));
    for item in compared {
        if item.counted < item.taken {
            let Compared { item, counted, taken, .. } = item;
            text.push_str(&format!(
                "\n{}: {counted} of {taken} runs count; other processes used the machine during the others",
                item.title()
            ));
        }
        item.void.iter().for_each(|why| text.push_str(&format!("\nVOID: {}: {why}", item.item.title())));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::super::run::Latency;
    use super::super::usage::{Cost, Usage};
    use super::*;

    fn run(system: &str, cpu_seconds: f64, bytes: u64) -> Run {
        let processes = vec![Cost { name: "broker-1".to_owned(), cpu_seconds, written_bytes: 0 }];
        let latency = Latency { count: 1, p50_ms: cpu_seconds, p99_ms: cpu_seconds, p999_ms: cpu_seconds };
        Run::new(system, Usage { seconds: 1.0, processes, others: 0.0 }, 1_000_000, bytes, latency)
    }

    #[test]
    fn each_load_has_goals_that_a_slow_cluster_misses() {
        let (ours, ideal) = (run("seawall", 0.3, 1_000_000_000), run("ideal", 0.3, 1_000_000_000));
        for item in Item::value_variants() {
            item.work();
            let goals = item.goals(&ours, Some(&ideal));
            assert!(!goals.is_empty() && goals.iter().all(|goal| goal.met), "{goals:?}");
        }
        let slow = run("seawall", 200.0, 500_000_000);
        for item in Item::value_variants() {
            assert!(item.goals(&slow, Some(&ideal)).iter().any(|goal| !goal.met), "{item:?}");
        }
        assert!(!Item::Os1Mib.goals(&ours, None)[0].met, "no ratio without the ideal pipeline");
    }
}
