//! `seawall cluster upgrade`: shows which `metadata.version` each node supports, and raises the cluster's.

use super::context::Context;
use super::exit::{Exit, Failure};
use super::output::{confirm, facts, table};
use crate::views::upgrade::{NodeSupport, Upgrade};
use clap::Args;
use client_core::admin::wire;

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
    let mut view = Upgrade::gather(&admin, to, leave_behind).await?;
    let (before, version) = (view.metadata_version, view.target);
    if version > before && !dry_run {
        confirm(
            &format!(
                "metadata.version will be raised from {before} to {version}. This cannot be undone: older builds can no longer run in this cluster."
            ),
            yes,
        )?;
        // Request the version that was confirmed, even if a higher one has become possible.
        let request = wire::UpgradeClusterRequest { version, leave_behind, dry_run: false };
        view = Upgrade::performed(&admin.upgrade_cluster(request).await?);
    }
    context.done(&view, || {
        let head = facts(&[("metadata.version", view.metadata_version.to_string()), ("verdict", view.verdict.clone())]);
        let row = |n: &NodeSupport| vec![n.name(), supports(n), if n.runs { "yes" } else { "NO" }.to_owned()];
        format!("{head}\n{}", table(&["node", "supports", "runs"], view.nodes.iter().map(row)))
    })
}

fn supports(node: &NodeSupport) -> String {
    node.highest.map_or_else(|| "unknown: it does not answer".to_owned(), |highest| format!("up to {highest}"))
}
