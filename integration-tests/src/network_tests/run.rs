//! A whole run: starts a cluster in three data centres and its clients, causes faults for some minutes, waits until the
//! cluster has recovered, goes on without faults for a while, and judges everything. It runs in the network that
//! [`super::outer`] made.

use super::Failure;
use super::clients::Clients;
use super::end;
use super::nemesis::Nemesis;
use super::net::Net;
use super::nodes::{Nodes, TOPICS, all, bootstrap};
use super::plan::Plan;
use super::wan::WanHandle;
use crate::chaos::applications::Feature;
use crate::chaos::applications::threads::Running;
use crate::chaos::history::{self, RunHistory};
use crate::chaos::read_back;
use crate::chaos::workload::ClientState;
use crate::checker::Rules;
use crate::checker::event::Phase;
use crate::kit::cluster::with_planted;
use crate::kit::command::sh;
use crate::kit::wait::hold_fault;
use planted::Bug;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;

/// Within this time after the last fault every partition must accept a record.
const LIVENESS: Duration = Duration::from_secs(30);

/// How long the clients go on after the cluster has recovered.
const HEALTHY: Duration = Duration::from_secs(20);

/// After this time every read must see an acknowledged record. A leader that was replaced may answer for 4 s at
/// [`RTT_MS`]; this is a second more.
const RECENCY: Duration = Duration::from_secs(5);

/// The round trip time that the cluster is configured for: the longest planned delay, both ways.
const RTT_MS: u32 = 200;

/// The arguments.
#[derive(Debug, Clone)]
pub struct Options {
    /// The plan's seed.
    pub seed: u64,
    /// How long to cause faults.
    pub minutes: f64,
    /// The program of the nodes. It must have the storage that loses unsynced data.
    pub program: PathBuf,
    /// A planted bug for every node.
    pub planted: Option<Bug>,
}

/// Checks that this machine permits namespaces.
///
/// # Errors
/// Why it does not.
pub fn permitted() -> Result<(), Failure> {
    let name = Net::of(std::process::id()).name("try");
    sh("ip", &["netns", "add", &name])?;
    sh("ip", &["netns", "delete", &name])?;
    for tool in ["nft", "iptables-legacy"] {
        sh(tool, &["--version"])?;
    }
    Ok(())
}

/// Starts a new cluster and waits until it is ready.
///
/// # Errors
/// The test itself fails, or a node does not become ready.
pub fn cluster(net: u32, program: &Path, folder: &Path, settings: &[&str]) -> Result<Nodes, Failure> {
    let mut nodes = Nodes::format(Net::of(net), program, folder, settings)?;
    nodes.start(&all())?;
    nodes.wait_ready()?;
    Ok(nodes)
}

/// A runtime for the clients.
///
/// # Errors
/// No threads can be made.
pub fn runtime() -> Result<Runtime, Failure> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .map_err(|error| error.to_string())
}

/// The command `run`, inside the network.
///
/// # Errors
/// The test itself fails, or something was wrong.
///
/// # Panics
/// When a client panics, or a disk cannot be read.
pub fn inner(net: u32, folder: &Path, options: &Options) -> Result<(), Failure> {
    // It must run first, because it decides about every packet between data centres.
    let mut router = WanHandle::start(&Net::of(net), &current()?, options.seed)?;
    let rtt = format!("\"max.inter.dc.rtt.ms\" = {RTT_MS}");
    let settings = ["\"storage\" = \"power-loss\"", rtt.as_str()];
    let program = options.planted.map(|bug| with_planted(bug, &options.program.to_string_lossy(), folder));
    let program = program.unwrap_or_else(|| options.program.clone());
    let mut nodes = cluster(net, &program, folder, &settings)?;
    for topic in TOPICS {
        nodes.cli(&[
            "topic",
            "create",
            topic.topic,
            "--partitions",
            &topic.partitions.to_string(),
            "--replicas",
            "3",
        ])?;
    }
    let ns = |time: Duration| u64::try_from(time.as_nanos()).ok();
    let rules = Rules { liveness_ns: ns(LIVENESS), recency_ns: ns(RECENCY), ..history::rules() };
    let history = RunHistory::begin(&folder.join("run.history"), "network tests", options.seed, rules, &TOPICS);
    let shared = Arc::new(ClientState::new(history));
    let runtime = runtime()?;
    let clients = Clients::start(&runtime, &shared, nodes.cluster_id(), options.seed);
    let mut applications = Running::start(&runtime, &shared.history, bootstrap(), &Feature::ALL, options.seed)?;
    let lasted = faults(options, &mut nodes, &mut router, &shared);
    let healed = Nemesis { nodes: &mut nodes, wan: &mut router, history: &shared.history }.heal();
    // The clients' history is judged even if causing or ending a fault has failed. In that case it gets no phase
    // `Healed`, so that the checker does not demand a recovery that nobody has waited for.
    let lasted = lasted.map_err(|why| format!("during the faults: {why}"));
    let back = match (lasted, healed) {
        (Ok(()), Ok(())) => {
            shared.history.phase(Phase::Healed);
            wait_until_recovered(&nodes, &runtime)
        }
        (lasted, healed) => {
            let whys: Vec<_> = [lasted.err(), healed.err()].into_iter().flatten().collect();
            Err(whys.join("; "))
        }
    };
    let mut caught_up = Ok(());
    if back.is_ok() {
        caught_up = applications.await_progress();
        shared.history.phase(Phase::HealthyBegins);
        hold_fault(HEALTHY);
        shared.history.phase(Phase::HealthyEnds);
    }
    let results = clients.stop(&runtime);
    if back.is_ok() {
        caught_up = caught_up.and_then(|()| applications.catch_up(&runtime));
    }
    applications.stop();
    end::judge(&nodes, &runtime, &shared, &results, (&applications, caught_up), back)
}

/// Waits until every node is ready and every replica in sync.
fn wait_until_recovered(nodes: &Nodes, runtime: &Runtime) -> Result<(), Failure> {
    nodes.wait_ready()?;
    for topic in TOPICS {
        runtime.block_on(read_back::becomes_whole(&bootstrap(), topic.topic))?;
    }
    Ok(())
}

fn current() -> Result<String, Failure> {
    Ok(std::env::current_exe().map_err(|error| error.to_string())?.to_string_lossy().into_owned())
}

fn faults(options: &Options, nodes: &mut Nodes, wan: &mut WanHandle, shared: &ClientState) -> Result<(), Failure> {
    let until = Instant::now() + Duration::from_secs_f64(options.minutes * 60.0);
    let mut plan = Plan::new(options.seed);
    let mut nemesis = Nemesis { nodes, wan, history: &shared.history };
    let mut rounds: usize = 0;
    while Instant::now() < until {
        nemesis.round(&plan.round())?;
        rounds += 1;
        if rounds.is_multiple_of(super::plan::CLASSES.len()) {
            nemesis.everything()?;
            nemesis.nodes.wait_ready()?;
        }
    }
    eprintln!("{rounds} rounds, {} acknowledged", shared.acks());
    Ok(())
}
