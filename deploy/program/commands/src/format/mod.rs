//! `seawall format`: prepares the data directory of a new node. Nodes never do that themselves: a node that lost its disk would look like
//! one that has all its data.

mod cluster;
mod ledger;
mod node;

pub(crate) use node::{format_node, parse_voters};

use crate::config;
use crate::node::{NodeName, Role};
use clap::{Args, Subcommand};
use client::cli::{Exit, Failure};
use controller::quorum::VoterSpec;
use node::wrong_key;
use std::path::{Path, PathBuf};
use transport::{errln, outln};
use uuid::Uuid;

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub(crate) struct FormatArgs {
    #[command(subcommand)]
    verb: Option<Verb>,
    /// Only print a new id, for a cluster or a directory
    #[arg(long, conflicts_with_all = ["role", "config", "overrides", "cluster_id", "directory_id", "join"])]
    new_id: bool,
    /// Role of the node: controller or broker
    #[arg(required_unless_present = "new_id", hide_possible_values = true)]
    role: Option<Role>,
    /// Configuration file of the node, with data.dir, node.id, and voters for controllers
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Set or override a configuration key; can be repeated
    #[arg(short = 'X', value_name = "KEY=VALUE")]
    overrides: Vec<String>,
    /// Id of the cluster, the same for all its nodes: a UUID, or Kafka's 22 characters
    #[arg(long, value_name = "ID", required_unless_present = "new_id")]
    #[arg(value_parser = protocol::cluster_id::parse, allow_hyphen_values = true)]
    cluster_id: Option<Uuid>,
    /// Id of the data directory [default: the one in voters, else a new one]
    #[arg(long, value_name = "ID")]
    directory_id: Option<Uuid>,
    /// Prepare a controller that will be added to a running cluster with `seawall quorum add`
    #[arg(long)]
    join: bool,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Format all data directories of a cluster from one machine; those that are formatted stay as they are
    Cluster(cluster::ClusterArgs),
}

pub(crate) fn run(args: &FormatArgs) -> Result<Exit, Failure> {
    if let Some(Verb::Cluster(args)) = &args.verb {
        return cluster::run(args);
    }
    if args.new_id {
        outln!("{}", Uuid::new_v4());
        return Ok(Exit::Ok);
    }
    let (Some(role), Some(cluster_id)) = (args.role, args.cluster_id) else { return Ok(Exit::Usage) };
    let settings = config::load(args.config.as_deref(), &args.overrides);
    let settings = settings.map_err(|error| Failure::new(Exit::Usage, error))?;
    let get = |key: &str| settings.values.get(key).map(String::as_str);
    let text = get("node.id").unwrap_or("missing");
    let id: u32 =
        text.parse().ok().filter(|id| *id > 0).ok_or_else(|| wrong_key("node.id", text, "a whole number from 1"))?;
    let dir = get("data.dir").ok_or_else(|| wrong_key("data.dir", "missing", "the directory to format"))?;
    let dir = Path::new(dir);
    let (voters, directory) = match role {
        Role::Broker => (vec![], args.directory_id.unwrap_or_else(Uuid::new_v4)),
        Role::Controller => first_voters(id, get("voters").unwrap_or_default(), args)?,
    };
    format_node(dir, cluster_id, NodeName { role, id }, directory, &voters)?;
    let next = match role {
        Role::Controller if args.join => {
            format!("next: start it, then `seawall quorum add {id}@HOST:PORT@REGION/DC/RACK#{directory}`")
        }
        Role::Controller => format!(
            "next: start it with `seawall controller --config FILE`; a new cluster begins when all {} voters run",
            voters.len()
        ),
        Role::Broker => "next: start it with `seawall broker --config FILE`".to_owned(),
    };
    outln!("{role} {id} of cluster {cluster_id}, directory {directory}, in {}", dir.display());
    errln!("{next}");
    Ok(Exit::Ok)
}

/// The first voters, and the directory id of this controller.
fn first_voters(id: u32, voters: &str, args: &FormatArgs) -> Result<(Vec<VoterSpec>, Uuid), Failure> {
    let specs = parse_voters(voters.split(',').map(str::trim).filter(|voter| !voter.is_empty()))?;
    if args.join {
        let directory = args.directory_id.unwrap_or_else(Uuid::new_v4);
        // One of the first voters, which may have voted.
        if specs.iter().any(|spec| spec.voter.directory == directory) {
            let text = format!(
                "--directory-id {directory} is in config voters, but --join needs a new id: leave the option out"
            );
            return Err(Failure::new(Exit::Usage, text));
        }
        return Ok((vec![], directory));
    }
    let me = specs.iter().find(|spec| spec.voter.id == id);
    let me = me.ok_or_else(|| {
        let advice = "add it there, or use --join if the cluster runs already";
        Failure::new(Exit::Usage, format!("controller {id} is not in config voters ({voters}); {advice}"))
    })?;
    let directory = args.directory_id.unwrap_or(me.voter.directory);
    Ok((specs, directory))
}
