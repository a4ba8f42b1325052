//! `seawall format cluster`: formats the data directories of a whole cluster from one machine, for example in an init container. All
//! directories are checked before any is formatted, and the ledger is saved before the directory that it lists.

use super::ledger::{Entry, Found, Ledger, decide};
use super::node::{absolute, format_node, parse_voters, storage};
use crate::config;
use crate::node::NodeName;
use clap::Args;
use client::cli::{Exit, Failure};
use controller::quorum::VoterSpec;
use log::LogError;
use log::data_dir::DataDir;
use log::storage::create_dir_durably;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use transport::outln;
use uuid::Uuid;

#[derive(Debug, Args)]
pub(super) struct ClusterArgs {
    /// File that remembers which directories were formatted; keep it on another disk than the data
    #[arg(long, value_name = "FILE")]
    record: PathBuf,
    /// Configuration file of a controller; can be repeated. All controllers become voters
    #[arg(long, value_name = "FILE", required = true)]
    controller: Vec<PathBuf>,
    /// Configuration file of a broker; can be repeated
    #[arg(long, value_name = "FILE")]
    broker: Vec<PathBuf>,
    /// Format the directory of a node that has lost its data: controller-ID or broker-ID
    #[arg(long, value_name = "NODE")]
    replace: Vec<NodeName>,
}

/// A node according to its configuration file.
struct Node {
    file: PathBuf,
    name: NodeName,
    dir: PathBuf,
    /// `HOST:PORT@REGION/DC/RACK`; only for controllers.
    voter: Option<String>,
}

pub(super) fn run(args: &ClusterArgs) -> Result<Exit, Failure> {
    outln!("{}", format(args)?.join("\n"));
    Ok(Exit::Ok)
}

fn refused(error: impl Display) -> Failure {
    Failure::new(Exit::Refused, error.to_string())
}

/// Returns what was done, in lines.
fn format(args: &ClusterArgs) -> Result<Vec<String>, Failure> {
    let nodes = read_nodes(args)?;
    let file = absolute(&args.record);
    let folder = file.parent().unwrap_or(Path::new("/")).to_path_buf();
    let ledger_storage = storage(&folder);
    create_dir_durably(&*ledger_storage, &folder)
        .map_err(|error| Failure::new(Exit::Other, format!("cannot create {}: {error}", folder.display())))?;
    let found = nodes.iter().map(read_identity).collect::<Result<Vec<_>, _>>()?;
    let unusable = |error: LogError| refused(format!("--record: {error}"));
    let known = Ledger::load(&ledger_storage, file.clone()).map_err(unusable)?;
    let mut ledger = decide(known, &found, &args.replace, Uuid::new_v4).map_err(refused)?;
    ledger.store(&ledger_storage, file.clone()).map_err(unusable)?;
    let voters = first_voters(&nodes, &ledger)?;
    let mut lines = vec![format!("cluster {}", ledger.cluster_id)];
    for (node, found) in nodes.iter().zip(&found) {
        let name = node.name.to_string();
        let entry = ledger.nodes[&name];
        let dir = node.dir.display();
        if found.identity.is_some() {
            lines.push(format!("{name}: {dir} was formatted before, directory {}", entry.directory));
            continue;
        }
        let voters: &[VoterSpec] = if entry.joins { &[] } else { &voters };
        format_node(&node.dir, ledger.cluster_id, node.name, entry.directory, voters)
            .map_err(|failure| refused(format!("{}: {}", node.file.display(), failure.text)))?;
        ledger.nodes.insert(name.clone(), Entry { formatted: true, ..entry });
        ledger.store(&ledger_storage, file.clone()).map_err(unusable)?;
        lines.push(format!("{name}: {dir} formatted, directory {}", entry.directory));
        if let Some(voter) = node.voter.as_ref().filter(|_| entry.joins) {
            let id = node.name.id;
            lines.push(format!("  start it, then `seawall quorum replace {id} {id}@{voter}#{}`", entry.directory));
        }
    }
    Ok(lines)
}

/// All controllers, with the ids of their directories.
fn first_voters(nodes: &[Node], ledger: &Ledger) -> Result<Vec<VoterSpec>, Failure> {
    let text = |node: &Node| {
        let directory = ledger.nodes[&node.name.to_string()].directory;
        node.voter.as_ref().map(|voter| format!("{}@{voter}#{directory}", node.name.id))
    };
    let voters: Vec<String> = nodes.iter().filter_map(text).collect();
    parse_voters(voters.iter().map(String::as_str))
}

fn read_identity(node: &Node) -> Result<Found, Failure> {
    let identity = DataDir::peek(&storage(&node.dir), &node.dir);
    let identity = identity.map_err(|error| refused(format!("{}: {error}", node.file.display())))?;
    Ok(Found { name: node.name, dir: node.dir.clone(), identity })
}

/// Reads and checks the configuration files. Controllers come first.
fn read_nodes(args: &ClusterArgs) -> Result<Vec<Node>, Failure> {
    let controllers = args.controller.iter().map(|file| read_controller(file));
    let brokers = args.broker.iter().map(|file| read_broker(file));
    let nodes = controllers.chain(brokers).collect::<Result<Vec<_>, _>>()?;
    for (at, node) in nodes.iter().enumerate() {
        if nodes[..at].iter().any(|other| other.name == node.name) {
            return Err(Failure::new(Exit::Usage, format!("two configuration files are for {}", node.name)));
        }
    }
    Ok(nodes)
}

fn wrong(file: &Path) -> impl Fn(String) -> Failure {
    move |error| Failure::new(Exit::Usage, format!("{}: {error}", file.display()))
}

fn read_controller(file: &Path) -> Result<Node, Failure> {
    let settings = config::load_file(file, &[]);
    let config = settings.and_then(|settings| config::controller(&settings)).map_err(wrong(file))?;
    let address = config.advertise.ok_or_else(|| wrong(file)("config advertise is missing".to_owned()))?;
    Ok(Node {
        file: file.to_path_buf(),
        name: NodeName::controller(config.node_id.0),
        dir: absolute(&config.data_dir),
        voter: Some(format!("{}:{}@{}", address.host, address.port, config.locality)),
    })
}

fn read_broker(file: &Path) -> Result<Node, Failure> {
    let settings = config::load_file(file, &[]);
    let config = settings.and_then(|settings| config::broker(&settings)).map_err(wrong(file))?;
    let name = NodeName::broker(config.node_id.0);
    Ok(Node { file: file.to_path_buf(), name, dir: absolute(&config.data_dir), voter: None })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    /// Writes the configuration files of three controllers and three brokers.
    fn arguments(root: &Path) -> ClusterArgs {
        let write = |name: String, text: String| {
            let file = root.join(format!("{name}.toml"));
            std::fs::write(&file, text).expect("writable");
            file
        };
        let common = |name: &str, id: u32| {
            let dir = root.join(name).display().to_string();
            format!(
                "node.id = {id}\nnode.locality = \"eu/dc{id}/r1\"\ndata.dir = \"{dir}\"\nmetrics.listen = \"x:1\"\n"
            )
        };
        let controller = (1..=3).map(|id| {
            let own = format!("listen = \"x:{id}\"\nadvertise = \"host{id}:9093\"\n");
            write(format!("controller-{id}"), common(&format!("controller-{id}"), id) + &own)
        });
        let broker = (1..=3).map(|id| {
            let own = "client.listen = \"x:1\"\ninternal.listen = \"x:2\"\ncontrollers = [\"host1:9093\"]\n";
            write(format!("broker-{id}"), common(&format!("broker-{id}"), id) + own)
        });
        let (controller, broker) = (controller.collect(), broker.collect());
        ClusterArgs { record: root.join("record/cluster"), controller, broker, replace: vec![] }
    }

    fn identities(root: &Path) -> BTreeMap<String, Option<Uuid>> {
        let names = (1..=3).flat_map(|id| [NodeName::controller(id), NodeName::broker(id)]);
        let identity = |name: NodeName| {
            let dir = root.join(name.to_string());
            let identity = DataDir::peek(&storage(&dir), &dir).expect("readable");
            (name.to_string(), identity.map(|identity| identity.directory))
        };
        names.map(identity).collect()
    }

    #[test]
    fn a_directory_that_lost_its_data_is_formatted_again_only_if_named() {
        let root = tempfile::tempdir().expect("a temporary directory");
        let mut args = arguments(root.path());
        format(&args).expect("all directories are empty");
        let first = identities(root.path());
        assert!(first.values().all(Option::is_some), "{first:?}");
        format(&args).expect("all directories are formatted");
        assert_eq!(identities(root.path()), first);

        std::fs::remove_dir_all(root.path().join("broker-2")).expect("ours");
        let refused = format(&args).expect_err("its data is lost");
        assert!(refused.exit == Exit::Refused && refused.text.contains("--replace broker-2"), "{refused:?}");
        assert_eq!(identities(root.path())["broker-2"], None);
        args.replace = vec![NodeName::broker(2)];
        format(&args).expect("it is named");
        let second = identities(root.path());
        assert!(second["broker-2"].is_some() && second["broker-2"] != first["broker-2"]);
        assert_eq!(second["broker-1"], first["broker-1"]);
        args.replace = vec![];
        format(&args).expect("all directories are formatted");

        std::fs::remove_dir_all(root.path().join("controller-3")).expect("ours");
        args.replace = vec![NodeName::controller(3)];
        let lines = format(&args).expect("it is named").join("\n");
        assert!(lines.contains("quorum replace 3 3@host3:9093@eu/dc3/r1#"), "{lines}");
        assert!(
            !root.path().join("controller-3/raft/bootstrap").exists(),
            "a replacement is not one of the first voters"
        );
        assert!(root.path().join("controller-1/raft/bootstrap").exists());
    }

    #[test]
    fn files_are_checked_before_anything_is_formatted() {
        let root = tempfile::tempdir().expect("a temporary directory");
        let mut args = arguments(root.path());
        args.broker.push(args.broker[0].clone());
        let twice = format(&args).expect_err("two files of a broker");
        assert!(twice.exit == Exit::Usage && twice.text.contains("broker-1"), "{twice:?}");
        args.broker[3] = args.controller[0].clone();
        let error = format(&args).expect_err("not the configuration of a broker").text;
        assert!(error.contains("controller-1.toml") && error.contains("advertise"), "{error}");
        assert!(identities(root.path()).values().all(Option::is_none));
    }
}
