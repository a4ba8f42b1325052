//! `seawall bench`: measures a cluster on this machine. Throughput and latency are compared with an ideal pipeline, which replicates the same
//! bytes with plain sockets and files, so that the results hardly depend on the machine.

mod batches;
mod cleanup;
mod compare;
mod consume;
mod elections;
mod error;
mod failover;
mod footprint;
mod goals;
mod ideal;
mod large_cluster;
mod load;
mod memory;
mod metadata;
mod meter;
mod pacer;
mod probe;
mod produce;
mod records;
mod report;
mod rounds;
mod run;
mod scenario;
mod startup;
pub mod stats;
mod target;
mod topic;
mod usage;

use crate::dev::cluster::Cluster;
use crate::dev::discovery::ClusterDir;
use crate::output::print;
use clap::{Args, Subcommand};
use client::cli::{Exit, Failure, Format, Globals};
use error::BenchError;
use goals::Goal;
use report::Report;
use target::{Target, large_runtime, wait_for, with_folder, with_new_cluster};

#[derive(Debug, Args)]
pub(crate) struct BenchArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Kill and freeze nodes, and measure how long writes and topic creation are interrupted
    #[command(after_help = "\
Uses the dev cluster if it is running. Otherwise it starts a new cluster in a temporary folder, and deletes it afterwards.
Exits with 3 if a promise was not kept.")]
    Failover(failover::FailoverArgs),
    /// Count leader elections of the controllers while all processors are busy
    #[command(after_help = "Exits with 3 if there was an election.")]
    Elections(elections::ElectionsArgs),
    /// Write as fast as possible, or at a fixed rate, and compare with the ideal pipeline
    #[command(after_help = "\
Starts a new cluster in a temporary folder, and deletes it afterwards, unless --data-dir or --bootstrap is given.
The ideal pipeline replicates the same data with plain sockets and files. Exits with 3 if the result does not count, because
other processes used the machine or it is too slow.")]
    Produce(produce::ProduceArgs),
    /// Write a small record to each of many partitions, and measure how long all take
    Rounds(rounds::RoundsArgs),
    /// Read a topic from the page cache of the brokers
    Consume(consume::ConsumeArgs),
    /// Change metadata with few and many clients, and compare with syncing files in parallel
    Metadata(metadata::MetadataArgs),
    /// Measure all goals for throughput and latency, and compare with the ideal pipeline
    #[command(after_help = "Exits with 3 if a goal was missed or a result does not count.")]
    Compare(compare::CompareArgs),
    /// Measure how long a new cluster takes to start, and to restart
    Startup {
        /// Number of runs. The result is their median
        #[arg(short = 'n', long, value_name = "N", default_value_t = 3)]
        runs: u32,
    },
    /// Measure what an idle cluster uses, without and with many partitions, and how long it takes to create them
    #[command(after_help = "Exits with 3 if a goal was missed.")]
    Footprint(footprint::FootprintArgs),
    /// Simulate a large cluster, and measure what its metadata and its failures cost the controller
    #[command(after_help = "\
Starts no nodes: the controller's decisions run in this process, with simulated brokers and a simulated clock. Times are
processor time. Exits with 3 if one step of the controller took longer than a broker's lease.")]
    LargeCluster(large_cluster::LargeClusterArgs),
}

pub(crate) fn run(args: &BenchArgs, globals: &Globals) -> Result<Exit, Failure> {
    let exit = |error: &BenchError| if matches!(error, BenchError::Config(_)) { Exit::Usage } else { Exit::Other };
    match perform(&args.verb, globals) {
        Ok(true) => Ok(Exit::Ok),
        Ok(false) => Ok(Exit::ConditionFalse),
        Err(error) => Err(Failure::new(exit(&error), error.to_string())),
    }
}

/// Returns whether the result counts, and all goals are met.
fn perform(verb: &Verb, globals: &Globals) -> Result<bool, BenchError> {
    match verb {
        Verb::Failover(args) => bench_failover(args, globals.output),
        Verb::Elections(args) => {
            let goals = on_target(&args.dir, globals, |target| elections::run(target, args))?;
            Ok(print_goals(&goals, globals))
        }
        Verb::Produce(args) => {
            run_and_print(&args.dir, globals, |target| with_folder(|folder| produce::run(target, folder, args)))
        }
        Verb::Rounds(args) => run_and_print(&args.dir, globals, |target| {
            Report::of(&args.length, None, &[Box::new(|window| rounds::run(target, args, window))])
        }),
        Verb::Consume(args) => run_and_print(&args.dir, globals, |target| {
            Report::of(&args.length, None, &[Box::new(|window| consume::run(target, args, window))])
        }),
        Verb::Metadata(args) => {
            run_and_print(&args.dir, globals, |target| with_folder(|folder| metadata::run(target, folder, args)))
        }
        Verb::Compare(args) => {
            let work = |target: &Target| with_folder(|folder| compare::run(target, folder, args));
            let compared = on_target(&args.dir, globals, work)?;
            print(&compared, globals.output, || compare::table(&compared));
            Ok(compare::is_met(&compared))
        }
        Verb::Startup { runs } => startup::run(*runs).map(|goals| print_goals(&goals, globals)),
        Verb::LargeCluster(args) => large_cluster::run(args).map(|goals| print_goals(&goals, globals)),
        Verb::Footprint(args) => footprint::run(args).map(|goals| print_goals(&goals, globals)),
    }
}

/// Uses the dev cluster if it is running, else a new one.
fn bench_failover(args: &failover::FailoverArgs, output: Format) -> Result<bool, BenchError> {
    let run = |cluster: &Cluster| wait_for(&large_runtime()?, failover::run(cluster, args));
    let cluster = args.dir.cluster()?;
    let is_running = cluster.existing()?.is_some() && cluster.running()? > 0;
    let outcome = if is_running { run(&cluster)? } else { with_new_cluster(&[], run)? };
    print(&outcome, output, || outcome.table());
    Ok(outcome.met())
}

/// Runs `work` with the cluster of the options, or a new one.
fn on_target<T>(
    dir: &ClusterDir,
    globals: &Globals,
    work: impl FnOnce(&Target) -> Result<T, BenchError>,
) -> Result<T, BenchError> {
    if let Some(target) = Target::of_options(globals)? {
        return work(&target);
    }
    if dir.data_dir.is_some() {
        return work(&Target::of_cluster(&dir.cluster()?)?);
    }
    with_new_cluster(&[], |own| work(&target::new_cluster_target(own)?))
}

fn run_and_print(
    dir: &ClusterDir,
    globals: &Globals,
    work: impl FnOnce(&Target) -> Result<Report, BenchError>,
) -> Result<bool, BenchError> {
    let report = on_target(dir, globals, work)?;
    print(&report, globals.output, || report.table());
    Ok(report.void.is_empty())
}

fn print_goals(goals: &[Goal], globals: &Globals) -> bool {
    print(goals, globals.output, || goals::table(goals));
    goals.iter().all(|goal| goal.met)
}
