//! `seawall drill`: builds a cluster on this machine, runs a checked workload, causes a failure, carries out the documented recovery, and
//! reports what it cost. This module acts and records; the crate `drill` judges the recording.
//!
//! A drill changes only clusters that it has started, and removes them however it ends. Reports go to stdout, and progress to stderr.

mod disaster;
mod disk;
mod elections;
mod forecast;
mod journal;
mod like;
mod loss;
mod mistake;
mod network;
mod outage;
mod placement;
mod plan;
mod read_back;
mod region;
mod run;
mod scratch;
mod settings;
mod shape;
mod testbed;
mod timers;
mod vault;
mod wait;
mod workload;

use crate::limits::RUNTIME_STOP;
use crate::node::Role;
use crate::role::{self, RoleArgs};
use crate::signals::Signals;
use ::drill::{Limits, Recording, Report, Reports, Verdict};
use clap::{Args, Subcommand};
use client::cli::{Exit, Failure, Format, Globals, Output};
use plan::{Fault, Scenario, Trial};
use run::Run;
use settings::{Setting, Settings};
use shape::Layout;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::runtime::Runtime;
use transport::errln;

const HELP: &str = "\
A drill starts a cluster of its own on this machine, and removes it afterwards. It exits with 0 if it has passed, with 3 if it has
failed, and with 1 if it is invalid, for example because the fault did not take effect.";

#[derive(Debug, Args)]
pub(crate) struct DrillArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Cause a failure under load, recover, and compare the pause and the loss with what the cluster predicted
    #[command(after_help = HELP)]
    Run(Box<RunArgs>),
    /// Run a node of a drill
    #[command(hide = true)]
    Node {
        /// The address that its connections come from
        #[arg(long)]
        source: Option<IpAddr>,
        /// Use the disk directly, so that the drill cannot make it hang
        #[arg(long)]
        plain_disk: bool,
        role: Role,
        #[command(flatten)]
        node: RoleArgs,
    },
    /// Wait until stdin is closed, and then remove what a drill has left in its folder
    #[command(hide = true)]
    Sweep { folder: PathBuf },
}

#[derive(Debug, Args)]
struct RunArgs {
    /// What fails
    #[arg(value_enum)]
    scenario: Scenario,
    /// The layouts to drill, with commas between them [default: for rack and dc each that applies, for region 2regions, otherwise 3dc]
    #[arg(long = "layout", value_enum, value_delimiter = ',', value_name = "LAYOUT")]
    layouts: Vec<Layout>,
    /// How it fails, with commas between several ways [default: for rack and dc kill, for node each of its faults]
    #[arg(long = "fault", value_enum, value_delimiter = ',', value_name = "FAULT")]
    faults: Vec<Fault>,
    /// Drill a small copy of the layout, goals and settings of this running cluster, which is only read
    #[arg(long, value_name = "HOST:PORT", conflicts_with = "layouts")]
    like: Option<String>,
    /// A setting of the cluster such as survive=broker, the producers' acks, or max.inter.dc.rtt.ms; can be repeated
    #[arg(short = 'X', value_name = "KEY=VALUE")]
    settings: Vec<Setting>,
    /// Write the report to this file, as one self-contained HTML page
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
    /// Fail if a partition takes no write for longer than this, such as 5s
    #[arg(long, value_name = "TIME", value_parser = time)]
    max_rto: Option<Duration>,
    /// Fail if the lost records span more time than this; with 0s, none may be lost
    #[arg(long, value_name = "TIME", value_parser = time)]
    max_rpo: Option<Duration>,
    /// Copy the logs of the nodes into this directory before they are removed
    #[arg(long, value_name = "DIR")]
    keep_logs: Option<PathBuf>,
    /// Make the drill's temporary folder in this directory [default: $TMPDIR, or /tmp]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
}

/// Reads a duration as other commands do, except that it may be 0.
fn time(text: &str) -> Result<Duration, String> {
    let seconds = text.parse().map(Duration::from_secs);
    seconds.or_else(|_| humantime::parse_duration(text)).map_err(|error| format!("{error}; write 500ms, 10s or 2m"))
}

pub(crate) fn run(args: &DrillArgs, globals: &Globals, version: &str) -> Result<Exit, Failure> {
    match &args.verb {
        Verb::Node { source, plain_disk, role, node } => {
            if let Some(address) = source {
                transport::tcp::set_source_address(*address);
            }
            if *plain_disk { role::run(*role, node) } else { role::run_on(disk::hangable, *role, node) }
        }
        Verb::Sweep { folder } => scratch::sweep_when_orphaned(folder).map(|()| Exit::Ok),
        Verb::Run(args) => run_all(args, globals, version),
    }
}

fn runtime(threads: usize) -> Result<Runtime, Failure> {
    tokio::runtime::Builder::new_multi_thread().worker_threads(threads).enable_all().build().map_err(role::failed)
}

fn run_all(args: &RunArgs, globals: &Globals, version: &str) -> Result<Exit, Failure> {
    let settings = Settings::new(&args.settings);
    args.report.as_deref().map(check_writable).transpose()?;
    if let Some(folder) = &args.keep_logs {
        std::fs::create_dir_all(folder).map_err(|error| wrong_path("--keep-logs", folder, &error))?;
    }
    let copy = match &args.like {
        Some(address) => Some(runtime(1)?.block_on(like::read(address, globals))?),
        None => None,
    };
    let trials = plan::trials(args.scenario, &args.layouts, &args.faults, copy.as_ref()).map_err(role::wrong)?;
    // Installed before anything is created, so that a signal always removes it.
    let of_signals = runtime(1)?;
    let mut signals = of_signals.block_on(async { Signals::install() }).map_err(role::failed)?;
    let (output, mut reports) = (Output::new(globals.output), Vec::new());
    for (number, trial) in (1..).zip(&trials) {
        say(&format!("[{number}/{}] {}", trials.len(), trial.name()));
        let run = Run::new(trial, &settings, args.data_dir.as_deref(), version)?;
        // The proxy and the workload run on these threads, so the steps of a scenario never delay them.
        let outcome = perform_unless_interrupted(runtime(2)?, trial, &run, &mut signals);
        let (mut recording, removed) =
            run.end(args.keep_logs.as_deref().map(|folder| folder.join(trial.folder_name())));
        let interrupted = |signal| role::failed(format!("interrupted by {signal}; the drill's cluster is removed"));
        let report = match removed.and(outcome.map_err(interrupted)) {
            // The report has the drills so far, so that the file does not keep an older verdict.
            Err(failure) => {
                recording.evidence.insert(0, ::drill::Check::new("it ran to its end", false, &failure.text));
                reports.push(judge(recording, Ok(()), args));
                return write_report(&Reports::new(reports), args).and(Err(failure));
            }
            // The cluster refuses a setting. After the first drill, the reports so far are worth more than an early end.
            Ok(Err(failure)) if failure.exit == Exit::Usage && number == 1 && recording.disruptions.is_empty() => {
                return Err(failure);
            }
            Ok(outcome) => judge(recording, outcome, args),
        };
        let is_shown = args.scenario != Scenario::All || report.verdict != Verdict::Passed;
        if globals.output == Format::Table && is_shown {
            output.show(&report, || {
                ::drill::text(&report).trim_end().to_owned() + if trials.len() > 1 { "\n" } else { "" }
            })?;
        } else {
            say(&format!("  {}", report.sentence));
        }
        reports.push(report);
    }
    conclude(&Reports::new(reports), trials.len() > 1, args, output)
}

/// The outcome of a drill, or the name of the signal that has ended it.
fn perform_unless_interrupted(
    runtime: Runtime,
    trial: &Trial,
    run: &Run,
    signals: &mut Signals,
) -> Result<Result<(), Failure>, &'static str> {
    let outcome = runtime.block_on(Box::pin(async {
        tokio::select! {
            // Ctrl-C also ends a command that is running, which must not count as its failure.
            biased;
            signal = signals.next() => Err(signal),
            outcome = perform(trial, run) => Ok(outcome),
        }
    }));
    // Clients that were dropped still try to leave their groups. They must not reach the next cluster on the same ports.
    runtime.shutdown_timeout(RUNTIME_STOP);
    outcome
}

async fn perform(trial: &Trial, run: &Run) -> Result<(), Failure> {
    match trial.scenario {
        Scenario::Node | Scenario::Rack | Scenario::Dc => loss::run(run, trial).await,
        Scenario::Region => region::run(run).await,
        Scenario::Outage => outage::run(run).await,
        Scenario::Mistake => mistake::run(run).await,
        Scenario::All => unreachable!("the plan has a trial for each scenario instead"),
    }
}

/// A drill that could not go on is reported like the others.
fn judge(mut recording: Recording, outcome: Result<(), Failure>, args: &RunArgs) -> Report {
    match outcome {
        Ok(()) => {}
        Err(failure) if recording.disruptions.is_empty() => {
            recording.evidence.push(::drill::Check::new("it got as far as the failure", false, failure.text));
        }
        Err(failure) => recording.checks.push(::drill::Check::new("the drill runs to its end", false, failure.text)),
    }
    Report::new(&recording, Limits { max_rto: args.max_rto, max_rpo: args.max_rpo })
}

fn write_report(reports: &Reports, args: &RunArgs) -> Result<(), Failure> {
    if let Some(file) = &args.report {
        let written = std::fs::write(file, ::drill::html(reports));
        written.map_err(|error| role::failed(format!("cannot write {}: {error}", file.display())))?;
        say(&format!("the report is in {}", file.display()));
    }
    Ok(())
}

fn conclude(reports: &Reports, has_several: bool, args: &RunArgs, output: Output) -> Result<Exit, Failure> {
    write_report(reports, args)?;
    if output.is_json() || has_several {
        output.show(reports, || ::drill::summary(reports).trim_end().to_owned())?;
    }
    Ok(match reports.verdict {
        Verdict::Passed => Exit::Ok,
        Verdict::Failed => Exit::ConditionFalse,
        Verdict::Invalid => Exit::Other,
    })
}

/// Finds out now, and not after ten minutes, whether the report can be written. Changes nothing.
fn check_writable(file: &Path) -> Result<(), Failure> {
    let existed = file.symlink_metadata().is_ok();
    let opened = std::fs::File::options().create(true).append(true).open(file);
    opened
        .and_then(|_| if existed { Ok(()) } else { std::fs::remove_file(file) })
        .map_err(|error| wrong_path("--report", file, &error))
}

fn wrong_path(option: &str, path: &Path, error: &std::io::Error) -> Failure {
    role::wrong(format!("{option} is {}, which cannot be written: {error}", path.display()))
}

/// Prints a line of progress.
fn say(line: &str) {
    errln!("{line}");
}
