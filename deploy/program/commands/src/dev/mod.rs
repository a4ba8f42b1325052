//! `seawall dev`: runs a whole cluster on this machine, one process for each node. For trying Seawall out, tests and benchmarks. Data goes to
//! stdout, and everything else to stderr.

pub mod cluster;
mod console;
pub(crate) mod discovery;
mod error;
pub mod layout;
pub(crate) mod ports;
pub mod process;
pub mod regions;
pub mod secure;
pub mod state;
pub mod tls;
mod up;
pub mod wan;

use crate::{limits, output};
use clap::{Args, Subcommand};
use client::cli::{Exit, Failure, Format, cells};
use cluster::{Cluster, NodeState, NodeStatus};
use discovery::ClusterDir;
use error::DevError;
use layout::NodeName;
use process::Signal;
use regions::Regions;
use serde::Serialize;
use std::collections::BTreeSet;
use transport::errln;
use up::UpArgs;
use wan::Conditions;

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
    /// Show, change, cut or heal the WAN between two regions
    Wan(WanArgs),
}

#[derive(Debug, Args)]
struct Target {
    /// Nodes, such as broker-2
    #[arg(value_name = "NODE", required_unless_present_any = ["dc", "region"])]
    nodes: Vec<NodeName>,
    /// All nodes of this data centre, such as dc2
    #[arg(long, value_name = "NAME", conflicts_with = "nodes")]
    dc: Option<String>,
    /// With two regions: the one whose nodes are meant, or all of its nodes if none are named
    #[arg(long, value_name = "NAME", value_parser = regions::NAMES)]
    region: Option<String>,
    #[command(flatten)]
    dir: ClusterDir,
}

#[derive(Debug, Args)]
struct WanArgs {
    /// The round trip, in ms
    #[arg(long, value_name = "MS", value_parser = clap::value_parser!(u64).range(..=limits::DEV_WAN_RTT_MS_MAX))]
    rtt: Option<u64>,
    /// Bytes per second at most, such as 10MiB, or off
    #[arg(long, value_name = "RATE", value_parser = client::cli::rate_or_off)]
    bandwidth: Option<u64>,
    /// Let nothing pass, and tell nobody
    #[arg(long)]
    cut: bool,
    /// End the cut
    #[arg(long, conflicts_with = "cut")]
    heal: bool,
    /// Run the proxies in this process
    #[arg(long, hide = true)]
    serve: bool,
    #[command(flatten)]
    dir: ClusterDir,
}

/// A node of one of two regions.
#[derive(Debug, Serialize)]
struct InRegion {
    region: &'static str,
    #[serde(flatten)]
    node: NodeStatus,
}

pub(crate) fn run(args: &DevArgs, output: Format) -> Result<Exit, Failure> {
    let result = match &args.verb {
        None => up::run(&args.up),
        Some(verb) => run_verb(verb, output),
    };
    Ok(result?)
}

fn run_verb(verb: &Verb, output: Format) -> Result<Exit, DevError> {
    match verb {
        Verb::Status(dir) => print_status(&dir.place()?, output)?,
        Verb::Stop(dir) => {
            let place = dir.place()?;
            up::print_killed(&Regions::at(&place).map_or_else(|| place.stop(), |regions| regions.stop())?);
            discovery::remove(place.root());
            errln!("stopped the dev cluster in {}", place.root().display());
        }
        Verb::Purge(dir) => {
            let place = dir.place()?;
            Regions::at(&place).map_or_else(|| place.purge(), |regions| regions.purge())?;
            discovery::remove(place.root());
            errln!("deleted the dev cluster in {}", place.root().display());
        }
        Verb::Kill(target) => target.each("killed", |cluster, name| cluster.kill(name))?,
        Verb::Pause(target) => target.each("paused", |cluster, name| cluster.signal(name, Signal::STOP))?,
        Verb::Resume(target) => target.each("resumed", |cluster, name| cluster.signal(name, Signal::CONT))?,
        Verb::Start(target) => {
            let place = target.dir.place()?;
            let cluster = target.cluster(&place)?;
            Regions::at(&place).map_or(Ok(()), |regions| regions.start_wan())?;
            cluster.start_and_wait(&target.names(&cluster, false)?, |name| errln!("{name} is ready"))?;
            discovery::refresh(&place)?;
        }
        Verb::Wan(args) => args.run(output)?,
    }
    Ok(Exit::Ok)
}

/// The regions in a folder, for an option that needs them.
fn regions_for(what: &str, place: &Cluster) -> Result<Regions, DevError> {
    if let Some(regions) = Regions::at(place) {
        return Ok(regions);
    }
    place.state()?;
    Err(DevError::Usage(format!("{what} needs a cluster that was started with --layout 2regions")))
}

impl Target {
    /// The cluster that the nodes belong to.
    fn cluster(&self, place: &Cluster) -> Result<Cluster, DevError> {
        if self.region.is_none() && Regions::at(place).is_none() {
            return Ok(place.clone());
        }
        let regions = regions_for("--region", place)?;
        let named = regions.named().find(|(name, _)| self.region.as_deref() == Some(*name));
        let missing = || DevError::Usage("there are two regions; add --region east or --region west".to_owned());
        named.map(|(_, cluster)| cluster.clone()).ok_or_else(missing)
    }

    /// The nodes. Of a whole region or data centre, only those that run, or only those that do not, unless there are none.
    fn names(&self, cluster: &Cluster, running: bool) -> Result<Vec<NodeName>, DevError> {
        if !self.nodes.is_empty() {
            return Ok(self.nodes.clone());
        }
        let state = cluster.state()?;
        let nodes = state.nodes.iter().filter(|node| self.dc.as_ref().is_none_or(|dc| node.dc == *dc));
        let names: Vec<_> = nodes.map(|node| node.name).collect();
        if let Some(dc) = self.dc.as_ref().filter(|_| names.is_empty()) {
            let known: BTreeSet<_> = state.nodes.iter().map(|node| node.dc.as_str()).collect();
            return Err(DevError::Usage(format!("--dc is {dc}, allowed: {}", Vec::from_iter(known).join(", "))));
        }
        let wanted: Vec<_> = names.iter().copied().filter(|name| state.running(*name).is_some() == running).collect();
        Ok(if wanted.is_empty() { names } else { wanted })
    }

    fn each(&self, done: &str, act: impl Fn(&Cluster, NodeName) -> Result<(), DevError>) -> Result<(), DevError> {
        let cluster = self.cluster(&self.dir.place()?)?;
        for name in self.names(&cluster, true)? {
            act(&cluster, name)?;
            errln!("{done} {name}");
        }
        Ok(())
    }
}

impl WanArgs {
    fn run(&self, output: Format) -> Result<(), DevError> {
        let regions = regions_for("`seawall dev wan`", &self.dir.place()?)?;
        if self.serve {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            return runtime.map_err(DevError::io("cannot start the WAN"))?.block_on(regions.serve_wan());
        }
        let before = regions.conditions()?;
        let conditions = Conditions {
            rtt_ms: self.rtt.unwrap_or(before.rtt_ms),
            bytes_per_second: self.bandwidth.or(before.bytes_per_second).filter(|rate| *rate > 0),
            is_cut: self.cut || (before.is_cut && !self.heal),
        };
        if conditions != before {
            regions.set_conditions(conditions)?;
        }
        output::print(&conditions, output, || format!("WAN: {conditions}"));
        Ok(())
    }
}

fn print_status(place: &Cluster, output: Format) -> Result<(), DevError> {
    let head = ["REGION", "ROLE", "ID", "DC", "PID", "ADDRESS", "METRICS", "STATE"];
    let Some(regions) = Regions::at(place) else {
        let nodes = place.status()?;
        let console = console::url(place).map(|url| format!("\n\nConsole: {url}")).unwrap_or_default();
        output::print(&nodes, output, || output::table(&head[1..], nodes.iter().map(status_row)) + console.as_str());
        return Ok(());
    };
    let (mut nodes, conditions) = (Vec::new(), regions.conditions()?);
    let mut consoles = String::new();
    for (region, cluster) in regions.named() {
        consoles.extend(console::url(cluster).map(|url| format!("\nConsole of {region}: {url}")));
        nodes.extend(cluster.status()?.into_iter().map(|node| InRegion { region, node }));
    }
    let row = |of: &InRegion| [vec![of.region.to_owned()], status_row(&of.node)].concat();
    output::print(&nodes, output, || {
        format!("{}\n\nWAN: {conditions}{consoles}", output::table(&head, nodes.iter().map(row)))
    });
    Ok(())
}

fn status_row(node: &NodeStatus) -> Vec<String> {
    let state = match node.state {
        NodeState::Running => "running",
        NodeState::NotReady => "not-ready",
        NodeState::Paused => "paused",
        NodeState::Stopped => "stopped",
    };
    let pid = node.pid.map_or("-".to_owned(), |pid| pid.to_string());
    cells(&[&node.role, &node.id, &node.dc, &pid, &node.address, &node.metrics, &state])
}
