//! `seawall-tls-cost --program target/release/seawall [--mb N] [--rounds N]`: what TLS costs.
//!
//! Each round writes and reads the same records with `seawall produce` and `consume`, on a cluster without and one with
//! TLS. Processor time is that of all nodes and the command. Medians are printed. With `TMPDIR=/dev/shm` the disk has
//! no influence. Exit codes: 0 measured, 1 something failed, 2 wrong arguments.

use deploy::dev::state::State;
use integration_tests::kit::{Options, TestCluster};
use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::Path;
use std::process::{ExitCode, Stdio};
use std::time::Instant;

const USAGE: &str = "usage: seawall-tls-cost --program FILE [--mb N] [--rounds N]";

/// Size of a record with its line feed.
const LINE: usize = 1_000;

/// The cost of a command.
#[derive(Debug, Clone, Copy)]
struct Cost {
    mb_per_s: f64,
    cpu_s_per_gb: f64,
}

struct Arguments {
    program: String,
    mb: usize,
    rounds: usize,
}

fn main() -> ExitCode {
    let arguments = match read(std::env::args().skip(1)) {
        Ok(arguments) => arguments,
        Err(why) => {
            eprintln!("{why}; {USAGE}");
            return ExitCode::from(2);
        }
    };
    match measure(&arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            eprintln!("{why}");
            ExitCode::FAILURE
        }
    }
}

fn read(mut words: impl Iterator<Item = String>) -> Result<Arguments, String> {
    let mut arguments = Arguments { program: String::new(), mb: 1_000, rounds: 3 };
    while let Some(word) = words.next() {
        let value = words.next().ok_or(format!("{word} needs a value"))?;
        let number = || value.parse().ok().filter(|n| *n > 0).ok_or(format!("{word} {value}: not a number from 1"));
        match word.as_str() {
            "--program" => arguments.program = value,
            "--mb" => arguments.mb = number()?,
            "--rounds" => arguments.rounds = number()?,
            other => return Err(format!("{other}: unknown")),
        }
    }
    if arguments.program.is_empty() { Err("no program is named".to_owned()) } else { Ok(arguments) }
}

fn measure(arguments: &Arguments) -> Result<(), String> {
    let folder = tempfile::tempdir().map_err(|error| error.to_string())?;
    let records = folder.path().join("records");
    write_records(&records, arguments.mb).map_err(|error| format!("{}: {error}", records.display()))?;
    let mut costs: [Vec<[Cost; 2]>; 2] = Default::default();
    for round in 1..=arguments.rounds {
        for tls in [false, true] {
            let [produce, consume] = one(arguments, &records, tls)?;
            eprintln!("round {round}, {}: produce {produce:.1?}, consume {consume:.1?}", name(tls));
            costs[usize::from(tls)].push([produce, consume]);
        }
    }
    println!("{:<8} {:<5} {:>6} {:>13}", "", "", "MB/s", "CPU-s per GB");
    for (at, what) in ["produce", "consume"].into_iter().enumerate() {
        for tls in [false, true] {
            let of = |value: fn(&Cost) -> f64| median(costs[usize::from(tls)].iter().map(|both| value(&both[at])));
            println!("{what:<8} {:<5} {:>6.0} {:>13.2}", name(tls), of(|c| c.mb_per_s), of(|c| c.cpu_s_per_gb));
        }
    }
    Ok(())
}

fn name(tls: bool) -> &'static str {
    if tls { "TLS" } else { "plain" }
}

fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// Writes lines of random letters.
fn write_records(path: &Path, mb: usize) -> std::io::Result<()> {
    let mut file = BufWriter::new(File::create(path)?);
    let mut state = 1_u64;
    let mut line = [b'\n'; LINE];
    for _ in 0..mb * 1_000_000 / LINE {
        for byte in &mut line[..LINE - 1] {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            *byte = b'0' + (state >> 58) as u8;
        }
        file.write_all(&line)?;
    }
    file.flush()
}

/// Writes all records to a new cluster and reads them.
fn one(arguments: &Arguments, records: &Path, tls: bool) -> Result<[Cost; 2], String> {
    let cluster = TestCluster::start(&arguments.program, &Options { tls, ..Options::default() }.alone());
    cluster.run("topic create events --partitions 3 --replicas 3");
    let state = cluster.cluster.state().map_err(|error| error.to_string())?;
    let text = |error: std::io::Error| error.to_string();
    let cost = |words: &[&str], input: Stdio| {
        let (cpu, begin) = (cpu_seconds(&state)?, Instant::now());
        let status = cluster.command(words).stdin(input).stdout(Stdio::null()).stderr(Stdio::inherit()).status();
        let (seconds, cpu) = (begin.elapsed().as_secs_f64(), cpu_seconds(&state)? - cpu);
        match status.map_err(text)? {
            status if status.success() => {
                Ok(Cost { mb_per_s: arguments.mb as f64 / seconds, cpu_s_per_gb: cpu * 1_000.0 / arguments.mb as f64 })
            }
            status => Err(format!("seawall {}: {status}", words.join(" "))),
        }
    };
    let produced = cost(&["produce", "events"], File::open(records).map_err(text)?.into())?;
    let consumed = cost(&["consume", "events", "--from", "earliest", "--until-end"], Stdio::null())?;
    Ok([produced, consumed])
}

/// Processor time of all nodes, and of all commands that have ended.
fn cpu_seconds(state: &State) -> Result<f64, String> {
    let mut ticks = fields("self", 15..17)?;
    for process in state.processes.values() {
        ticks += fields(&process.pid.to_string(), 13..15)?;
    }
    Ok(ticks as f64 / rustix::param::clock_ticks_per_second() as f64)
}

/// The sum of some fields of `/proc/PID/stat`, counted from 0.
fn fields(pid: &str, which: std::ops::Range<usize>) -> Result<u64, String> {
    let path = format!("/proc/{pid}/stat");
    let text = std::fs::read_to_string(&path).map_err(|error| format!("{path}: {error}"))?;
    // The second field is a name in parentheses, which may contain spaces.
    let after = text.rsplit_once(')').map_or("", |(_, after)| after);
    let numbers = after.split_whitespace().skip(which.start - 2).take(which.len());
    numbers.map(|field| field.parse::<u64>().map_err(|error| format!("{path}: {error}"))).sum()
}
