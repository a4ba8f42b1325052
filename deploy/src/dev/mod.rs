//! `seawall dev`: runs a whole cluster on this machine, one process for each node. For trying Seawall out, tests and benchmarks. Data goes to
//! stdout, and everything else to stderr.

pub mod cluster;
pub(crate) mod discovery;
mod error;
pub mod layout;
mod ports;
pub mod process;
pub mod secure;
pub mod state;
pub mod tls;
mod up;

use crate::output;
use clap::{Args, Subcommand};
use client::cli::{Exit, Failure, Format, cells};
use cluster::{Cluster, NodeState, NodeStatus};
use discovery::ClusterDir;
use error::DevError;
use layout::NodeName;
use process::Signal;
use std::collections::BTreeSet;
use up::UpArgs;

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct DevArgs {
    #[command(subcommand)]
    verb: Option<Verb>,
    #[command(flatten)]
    up: UpArgs,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// List the nodes with their addresses and state
    Status(ClusterDir),
    /// Stop all nodes; `seawall dev` starts them again
    Stop(ClusterDir),
    /// Kill all nodes, and delete the cluster and its data
    Purge(ClusterDir),
    /// Kill nodes (SIGKILL), as in a crash
    Kill(Target),
    /// Freeze nodes (SIGSTOP), as if the machine hung
    Pause(Target),
    /// Continue paused nodes (SIGCONT)
    Resume(Target),
    /// Start stopped nodes, and wait until they are ready
    Start(Target),
}

#[derive(Debug, Args)]
struct Target {
    /// Nodes, such as broker-2
    #[arg(value_name = "NODE", required_unless_present = "dc")]
    nodes: Vec<NodeName>,
    /// All nodes of this data centre, such as dc2
    #[arg(long, value_name = "NAME", conflicts_with = "nodes")]
    dc: Option<String>,
    #[command(flatten)]
    dir: ClusterDir,
}

pub(crate) fn run(args: &DevArgs, output: Format) -> Result<Exit, Failure> {
    let result = match &args.verb {
        None => up::run(&args.up),
        Some(verb) => run_verb(verb, output),
    };
    result.map_err(|error| {
        let exit = match error {
            DevError::Usage(_) => Exit::Usage,
            DevError::NoCluster(_) | DevError::NoNode(..) => Exit::NotFound,
            DevError::Refused(_) => Exit::Refused,
            DevError::NotRunning(_) | DevError::RunsAlready(_) => Exit::ConditionFalse,
            DevError::NotReady(_) => Exit::Unreachable,
            DevError::PortTaken(..) | DevError::Other(_) => Exit::Other,
        };
        Failure::new(exit, error.to_string())
    })
}

fn run_verb(verb: &Verb, output: Format) -> Result<Exit, DevError> {
    match verb {
        Verb::Status(dir) => print_status(&dir.cluster()?.status()?, output),
        Verb::Stop(dir) => {
            let cluster = dir.cluster()?;
            up::print_killed(&cluster.stop()?);
            discovery::remove(cluster.root());
            eprintln!("stopped the dev cluster in {}", cluster.root().display());
        }
        Verb::Purge(dir) => {
            let cluster = dir.cluster()?;
            cluster.purge()?;
            discovery::remove(cluster.root());
            eprintln!("deleted the dev cluster in {}", cluster.root().display());
        }
        Verb::Kill(target) => target.each("killed", |cluster, name| cluster.kill(name))?,
        Verb::Pause(target) => target.each("paused", |cluster, name| cluster.signal(name, Signal::STOP))?,
        Verb::Resume(target) => target.each("resumed", |cluster, name| cluster.signal(name, Signal::CONT))?,
        Verb::Start(target) => {
            let cluster = target.dir.cluster()?;
            cluster.start_and_wait(&target.names(&cluster)?, |name| eprintln!("{name} is ready"))?;
            discovery::refresh(&cluster)?;
        }
    }
    Ok(Exit::Ok)
}

impl Target {
    fn names(&self, cluster: &Cluster) -> Result<Vec<NodeName>, DevError> {
        let Some(dc) = &self.dc else { return Ok(self.nodes.clone()) };
        let nodes = cluster.state()?.nodes;
        let names: Vec<_> = nodes.iter().filter(|node| node.dc == *dc).map(|node| node.name).collect();
        if names.is_empty() {
            let known: BTreeSet<_> = nodes.iter().map(|node| node.dc.as_str()).collect();
            return Err(DevError::Usage(format!("--dc is {dc}, allowed: {}", Vec::from_iter(known).join(", "))));
        }
        Ok(names)
    }

    fn each(&self, done: &str, act: impl Fn(&Cluster, NodeName) -> Result<(), DevError>) -> Result<(), DevError> {
        let cluster = self.dir.cluster()?;
        for name in self.names(&cluster)? {
            act(&cluster, name)?;
            eprintln!("{done} {name}");
        }
        Ok(())
    }
}

fn print_status(nodes: &[NodeStatus], output: Format) {
    let row = |node: &NodeStatus| {
        let state = match node.state {
            NodeState::Running => "running",
            NodeState::NotReady => "not-ready",
            NodeState::Paused => "paused",
            NodeState::Stopped => "stopped",
        };
        let pid = node.pid.map_or("-".to_owned(), |pid| pid.to_string());
        cells(&[&node.role, &node.id, &node.dc, &pid, &node.address, &node.metrics, &state])
    };
    let head = ["ROLE", "ID", "DC", "PID", "ADDRESS", "METRICS", "STATE"];
    output::print(nodes, output, || output::table(&head, nodes.iter().map(row)));
}
