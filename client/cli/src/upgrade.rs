//! `seawall cluster upgrade`: shows which `metadata.version` each node supports, and raises the cluster's.

use super::context::Context;
use super::exit::{Exit, Failure};
use super::output::{confirm, facts, table};
use crate::views::upgrade::{NodeSupport, Upgrade};
use clap::Args;
use client_core::admin::wire;
use protocol::metadata::features::Feature;
use protocol::metadata::links::LinkState;

#[derive(Debug, Clone, Args)]
pub struct Arguments {
    /// The new metadata.version [default: the highest that every node supports]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    to: Option<u16>,
    /// Ignore nodes that are not running; they cannot start again until they are upgraded
    #[arg(long)]
    leave_behind: bool,
    /// Let links keep the rights that this cluster gives and their owners refuse
    #[arg(long)]
    allow_wider_access: bool,
    /// Only show the versions, and what would happen
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

pub(super) async fn run(arguments: Arguments, context: &Context) -> Result<Exit, Failure> {
    let Arguments { to, leave_behind, allow_wider_access, dry_run, yes } = arguments;
    let admin = context.admin()?;
    let mut view = Upgrade::gather(&admin, to, leave_behind).await?;
    let (before, version) = (view.metadata_version, view.target);
    if (before + 1..=version).contains(&Feature::LinkAccess.since().into())
        && !allow_wider_access
        && let Some(objection) = admin.describe_cluster().await?.health.as_ref().and_then(objection_of_links)
    {
        if !dry_run {
            return Err(Failure::new(Exit::Refused, objection));
        }
        view.verdict = format!("{}, but {objection}", view.verdict);
    }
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

/// A link accepts the wider rights that it finds when it begins to suspend new ones. That needs the operator's consent.
fn objection_of_links(health: &wire::Health) -> Option<String> {
    let wider = health.findings.iter().filter(|f| f.kind == "link-access-wider").map(|f| f.what.clone());
    let mirrors = [LinkState::Mirroring, LinkState::Resyncing, LinkState::TakingOver].map(LinkState::name);
    let unheard =
        health.links.iter().filter(|link| mirrors.contains(&link.state.as_str()) && link.lag_records.is_none());
    let reasons: Vec<_> =
        wider.chain(unheard.map(|link| format!("link {} is paused, or its lag is not known", link.name))).collect();
    (!reasons.is_empty()).then(|| {
        format!(
            "the upgrade would let links keep any rights that their owners refuse ({}); repeat it when both clusters are in \
             contact and give the same rights, or add --allow-wider-access",
            reasons.join("; ")
        )
    })
}

fn supports(node: &NodeSupport) -> String {
    node.highest.map_or_else(|| "unknown: it does not answer".to_owned(), |highest| format!("up to {highest}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_upgrade_needs_consent_if_a_mirror_has_wider_rights_or_cannot_tell() {
        for (kind, state, lag_records, objects) in [
            ("broker-down", "mirroring", Some(0), false),
            ("broker-down", "owning", None, false),
            ("broker-down", "mirroring", None, true),
            ("link-access-wider", "mirroring", Some(0), true),
        ] {
            let health = wire::Health {
                findings: vec![wire::Finding { kind: kind.to_owned(), ..Default::default() }],
                links: vec![wire::LinkReport { state: state.to_owned(), lag_records, ..Default::default() }],
                ..Default::default()
            };
            assert_eq!(objection_of_links(&health).is_some(), objects, "{health:?}");
        }
    }
}
