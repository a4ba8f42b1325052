//! `seawall-kafka-differential`: starts Apache Kafka and Seawall, and sends both the same requests. See the crate `kafka_differential`.
//!
//! Exit codes: 0 no difference that nobody has explained, 1 there are some, 2 wrong usage, 4 this machine cannot run Apache Kafka and nothing
//! was tested, 101 Seawall did not start.

use integration_tests::kit::{self, TestCluster, eventually};
use kafka_differential::servers::{ALIGNED, Kafka, NotStarted, is_ready};
use kafka_differential::{Report, stories};
use std::net::SocketAddr;
use std::ops::Range;
use std::path::PathBuf;
use std::process::ExitCode;

const USAGE: &str =
    "usage: seawall-kafka-differential [--seeds A..B] [--jars FOLDER] [--program FILE] [--trace]
  --seeds    the stories to tell [default: 1..101]
  --jars     those of Apache Kafka; Maven fetches them if there are none [default: kafka-differential beside the folder of this program]
  --program  Seawall [default: seawall-power-loss beside this program]
  --trace    print every request with its answers";

/// Exit code: this machine cannot run Apache Kafka.
const NOTHING_TESTED: u8 = 4;
/// Exit code: the arguments are wrong.
const WRONG_USAGE: u8 = 2;

struct Options {
    seeds: Range<u64>,
    jars: PathBuf,
    program: PathBuf,
    traces: bool,
}

fn options(mut words: impl Iterator<Item = String>) -> Option<Options> {
    let here = std::env::current_exe().ok()?;
    let jars = here.parent()?.with_file_name("kafka-differential");
    let mut options =
        Options { seeds: 1..101, jars, program: here.with_file_name("seawall-power-loss"), traces: false };
    while let Some(word) = words.next() {
        match word.as_str() {
            "--seeds" => {
                let seeds = words.next()?;
                let (first, end) = seeds.split_once("..")?;
                options.seeds = first.parse().ok()?..end.parse().ok()?;
            }
            "--jars" => options.jars = words.next()?.into(),
            "--program" => options.program = words.next()?.into(),
            "--trace" => options.traces = true,
            _ => return None,
        }
    }
    Some(options)
}

fn main() -> ExitCode {
    let Some(options) = options(std::env::args().skip(1)) else {
        eprintln!("{USAGE}");
        return WRONG_USAGE.into();
    };
    match run(options) {
        Ok(0) => ExitCode::SUCCESS,
        Ok(_) => ExitCode::FAILURE,
        Err(NotStarted::Missing(what)) => {
            eprintln!("nothing was tested: {what}");
            NOTHING_TESTED.into()
        }
        Err(NotStarted::Failed(why)) => {
            eprintln!("{why}");
            ExitCode::FAILURE
        }
    }
}

/// The number of differences that nobody has explained.
fn run(options: Options) -> Result<usize, NotStarted> {
    let kafka = Kafka::start(&options.jars)?;
    // Longer leases, since a busy machine may pause a broker.
    let single =
        kit::Options { controllers: 1, brokers: 1, dcs: 1, ..Default::default() }.with(&["max.inter.dc.rtt.ms=100"]);
    let seawall = TestCluster::start(&std::path::absolute(&options.program)?.to_string_lossy(), &single);
    let port = seawall.bootstrap().parse::<SocketAddr>().expect("the cluster has one broker").port();
    eventually("Seawall answers", || is_ready(port).then_some(()).ok_or_else(|| "it is not ready".to_owned()));
    seawall.run(&[&["config", "set"][..], &ALIGNED].concat());
    let report = Report::new(options.traces);
    let told = stories::run([kafka.port, port], options.seeds, &report);
    report.print();
    told.map(|()| report.unexplained()).map_err(NotStarted::Failed)
}
