//! A whole run: starts a cluster in three data centres and its clients, causes faults for some minutes, waits until the
//! cluster has recovered, goes on without faults for a while, and judges everything. It runs in the network that
//! [`super::outer`] made.

use super::Failure;
use super::clients::Clients;
use super::end;
use super::nemesis::Nemesis;
use super::net::Net;
use super::nodes::{self, TOPICS};
use super::plan::Plan;
use super::wan::WanHandle;
use crate::chaos::applications::Feature;
use crate::chaos::applications::threads::Running;
use crate::chaos::history::{self, RunHistory};
use crate::chaos::read_back;
use crate::chaos::workload::ClientState;
use crate::checker::Rules;
use crate::checker::event::Phase;
use crate::kit::{self, TestCluster, hold_fault, runtime, sh};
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

/// The command `run`, inside the network.
///
/// # Errors
/// The test itself fails, or something was wrong.
///
/// # Panics
/// When a client panics, or a disk cannot be read.
pub fn inner(net: u32, folder: &Path, options: &Options) -> Result<(), Failure> {
    let net = Net::of(net);
    // It must run first, because it decides about every packet between data centres.
    let mut router = WanHandle::start(&net, options.seed)?;
    let rtt = format!("max.inter.dc.rtt.ms={RTT_MS}");
    let wanted = kit::Options { planted: options.planted, ..kit::Options::default() };
    let nodes = nodes::start(&net, &options.program, folder, wanted.with(&["storage=power-loss", &rtt]));
    for topic in TOPICS {
        nodes.try_run(&format!("topic create {} --partitions {} --replicas 3", topic.topic, topic.partitions))?;
    }
    let ns = |time: Duration| u64::try_from(time.as_nanos()).ok();
    let rules = Rules { liveness_ns: ns(LIVENESS), recency_ns: ns(RECENCY), ..history::rules() };
    let history = RunHistory::begin(&folder.join("run.history"), "network tests", options.seed, rules, &TOPICS);
    let shared = Arc::new(ClientState::new(history));
    let runtime = runtime();
    let clients = Clients::start(&runtime, &shared, &nodes, options.seed);
    let mut applications = Running::start(&runtime, &shared.history, nodes.bootstrap(), &Feature::ALL, options.seed)?;
    let mut nemesis = Nemesis { nodes: &nodes, net: &net, wan: &mut router, history: &shared.history };
    let lasted = faults(options, &mut nemesis, &shared);
    let healed = nemesis.heal();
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
fn wait_until_recovered(nodes: &TestCluster, runtime: &Runtime) -> Result<(), Failure> {
    nodes.wait_ready(&nodes.names())?;
    for topic in TOPICS {
        runtime.block_on(read_back::becomes_whole(&nodes.bootstrap(), topic.topic))?;
    }
    Ok(())
}

fn faults(options: &Options, nemesis: &mut Nemesis<'_>, shared: &ClientState) -> Result<(), Failure> {
    let until = Instant::now() + Duration::from_secs_f64(options.minutes * 60.0);
    let mut plan = Plan::new(options.seed);
    let mut rounds: usize = 0;
    while Instant::now() < until {
        nemesis.round(&plan.round())?;
        rounds += 1;
        if rounds.is_multiple_of(super::plan::CLASSES.len()) {
            nemesis.everything()?;
            nemesis.nodes.wait_ready(&nemesis.nodes.names())?;
        }
    }
    eprintln!("{rounds} rounds, {} acknowledged", shared.acks());
    Ok(())
}
