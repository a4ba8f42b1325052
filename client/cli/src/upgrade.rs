//! `seawall cluster upgrade`: shows which `metadata.version` each node supports, and raises the cluster's.

use super::context::Context;
use super::exit::{Exit, Failure};
use super::output::{confirm, facts, id_json, table};
use clap::Args;
use client_core::admin::wire;
use serde_json::{Value, json};

#[derive(Debug, Clone, Args)]
pub struct Arguments {
    /// The new metadata.version [default: the highest that every node supports]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    to: Option<u16>,
    /// Ignore nodes that are not running; they cannot start again until they are upgraded
    #[arg(long)]
    leave_behind: bool,
    /// Only show the versions, and what would happen
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

pub(super) async fn run(arguments: Arguments, context: &Context) -> Result<Exit, Failure> {
    let Arguments { to, leave_behind, dry_run, yes } = arguments;
    let admin = context.admin()?;
    let request = wire::UpgradeClusterRequest { version: to.unwrap_or(0).into(), leave_behind, dry_run: true };
    let mut answer = admin.upgrade_cluster(request).await?;
    let raises = answer.version > answer.before;
    if raises && !dry_run {
        let (before, version) = (answer.before, answer.version);
        confirm(
            &format!(
                "metadata.version will be raised from {before} to {version}. This cannot be undone: older builds can no longer run in this cluster."
            ),
            yes,
        )?;
        // The version that was confirmed, even if a higher one is possible by now.
        answer = admin.upgrade_cluster(wire::UpgradeClusterRequest { version, leave_behind, dry_run }).await?;
    }
    let verdict = verdict(&answer, dry_run);
    let nodes: Vec<Value> = answer.nodes.iter().map(node_json).collect();
    let document = json!({
        "metadata_version": if dry_run { answer.before } else { answer.version },
        "newest": answer.newest,
        "upgraded": raises && !dry_run,
        "verdict": verdict,
        "nodes": nodes,
    });
    context.done(&document, || {
        let current = if dry_run { answer.before } else { answer.version };
        let head = facts(&[("metadata.version", current.to_string()), ("verdict", verdict.clone())]);
        let row = |n: &wire::NodeSupport| vec![name(n), supports(n), if n.runs { "yes" } else { "NO" }.to_owned()];
        format!("{head}\n{}", table(&["node", "supports", "runs"], answer.nodes.iter().map(row)))
    })
}

fn verdict(answer: &wire::UpgradeClusterResponse, dry_run: bool) -> String {
    let (before, version, newest) = (answer.before, answer.version, answer.newest);
    if version > before {
        return if dry_run {
            format!("it can be raised to {version}")
        } else {
            format!("raised from {before} to {version}")
        };
    }
    let behind: Vec<String> = answer.nodes.iter().filter(|node| node.highest < newest).map(name).collect();
    match behind.is_empty() || version == newest {
        true => "it is the newest that these nodes support".to_owned(),
        false => format!("it can be raised to {newest} once these are upgraded: {}", behind.join(", ")),
    }
}

fn name(node: &wire::NodeSupport) -> String {
    format!("{} {}", if node.controller { "controller" } else { "broker" }, node.id)
}

fn supports(node: &wire::NodeSupport) -> String {
    match node.highest {
        0 => "unknown: it does not answer".to_owned(),
        highest => format!("up to {highest}"),
    }
}

fn node_json(node: &wire::NodeSupport) -> Value {
    json!({
        "kind": if node.controller { "controller" } else { "broker" },
        "id": node.id,
        "highest": id_json(node.highest),
        "runs": node.runs,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(before: u32, version: u32, highest: &[u32]) -> wire::UpgradeClusterResponse {
        let node =
            |(id, highest): (u32, &u32)| wire::NodeSupport { controller: false, id, highest: *highest, runs: true };
        let nodes = (1..).zip(highest).map(node).collect();
        wire::UpgradeClusterResponse { before, version, newest: 2, batch_no: 1, nodes }
    }

    #[test]
    fn the_verdict_says_what_was_done_or_which_nodes_are_too_old() {
        assert_eq!(verdict(&answer(1, 2, &[2, 2]), true), "it can be raised to 2");
        assert_eq!(verdict(&answer(1, 2, &[2, 2]), false), "raised from 1 to 2");
        assert_eq!(verdict(&answer(2, 2, &[2, 2]), false), "it is the newest that these nodes support");
        let held = "it can be raised to 2 once these are upgraded: broker 2, broker 3";
        assert_eq!(verdict(&answer(1, 1, &[2, 1, 0]), false), held);
    }
}
