//! The view of the cluster's `metadata.version`, and of the versions that its nodes support.

use super::{each, nonzero};
use client_core::admin::wire;
use client_core::{Admin, Error};
use serde::Serialize;

/// `cluster upgrade`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Upgrade {
    /// The version that is in force after the command.
    pub metadata_version: u32,
    /// The highest version that the active controller supports.
    pub newest: u32,
    pub upgraded: bool,
    /// What was done or could be done, in words.
    pub verdict: String,
    pub nodes: Vec<NodeSupport>,
    /// The version that was requested, or else the highest that is possible.
    #[serde(skip)]
    pub target: u32,
}

impl Upgrade {
    /// The state before an upgrade, from the answer to a dry run.
    pub fn planned(answer: &wire::UpgradeClusterResponse) -> Self {
        Self::new(answer, true)
    }

    /// The state after an upgrade, from the answer to the request that made it.
    pub fn performed(answer: &wire::UpgradeClusterResponse) -> Self {
        Self::new(answer, false)
    }

    /// What an upgrade to `version` would do; with `None`, to the highest possible one. `leave_behind` ignores stopped nodes.
    pub async fn gather(admin: &Admin, version: Option<u16>, leave_behind: bool) -> Result<Self, Error> {
        let request = wire::UpgradeClusterRequest { version: version.unwrap_or(0).into(), leave_behind, dry_run: true };
        Ok(Self::planned(&admin.upgrade_cluster(request).await?))
    }

    fn new(answer: &wire::UpgradeClusterResponse, dry_run: bool) -> Self {
        Self {
            metadata_version: if dry_run { answer.before } else { answer.version },
            newest: answer.newest,
            upgraded: !dry_run,
            verdict: verdict(answer, dry_run),
            nodes: each(&answer.nodes),
            target: answer.version,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct NodeSupport {
    /// `controller` or `broker`.
    pub kind: &'static str,
    pub id: u32,
    /// The highest version that it supports; `None` if it does not answer.
    pub highest: Option<u32>,
    pub runs: bool,
}

impl NodeSupport {
    /// Such as `broker 2`.
    pub fn name(&self) -> String {
        format!("{} {}", self.kind, self.id)
    }
}

impl From<&wire::NodeSupport> for NodeSupport {
    fn from(node: &wire::NodeSupport) -> Self {
        let kind = if node.controller { "controller" } else { "broker" };
        Self { kind, id: node.id, highest: nonzero(node.highest), runs: node.runs }
    }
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
    let behind = answer.nodes.iter().filter(|node| node.highest < newest);
    let behind: Vec<String> = behind.map(|node| NodeSupport::from(node).name()).collect();
    match behind.is_empty() || version == newest {
        true => "it is the newest that these nodes support".to_owned(),
        false => format!("it can be raised to {newest} once these are upgraded: {}", behind.join(", ")),
    }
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
