//! Raising `metadata.version`, which says which facts and configs every node has to know. It is never lowered.
//!
//! A node that does not support the present version stops instead of misreading the metadata log. Brokers say what they
//! support when they register. Controllers are asked before the command is decided.

use crate::decide::{Decide, Deciding, position};
use protocol::error::{ApiError, ErrorCode};
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::names::LINKS_TOPIC;
use protocol::metadata::record::{Fact, METADATA_VERSION_MAX, MetadataVersionFinalized};
use protocol::rpc::pb::admin::v1 as wire;

/// Raises the version to the requested one, or to the highest that every node supports.
impl Decide for wire::UpgradeClusterRequest {
    fn decide(&self, on: &mut Deciding<'_>) -> Result<wire::UpgradeClusterResponse, ApiError> {
        let current = u32::from(on.draft.state().cluster.metadata_version);
        let newest = u32::from(METADATA_VERSION_MAX);
        let nodes = nodes(on.draft.state(), &on.request.controllers);
        let counted = || nodes.iter().filter(|node| node.runs || !self.leave_behind);
        let supported = counted().map(|node| node.highest).fold(newest, u32::min);
        let target = if self.version == 0 { supported.max(current) } else { self.version };
        if !(current..=newest).contains(&target) {
            let limit = format!("{current} to {newest}; it cannot be lowered");
            return Err(ApiError::bad(ErrorCode::UnsupportedVersion, "version", target, limit));
        }
        let behind: Vec<String> = counted().filter(|node| node.highest < target).map(describe).collect();
        if target > current && !behind.is_empty() {
            let message = format!("metadata.version {target} is not supported by {}", behind.join(", "));
            let error = ApiError::bad(ErrorCode::UnsupportedVersion, "version", target, "what every node supports");
            return Err(ApiError { message, ..error });
        }
        check_links_topic(on.draft.state(), target)?;
        if target > current && !self.dry_run {
            let version = u16::try_from(target).expect("limited by METADATA_VERSION_MAX");
            on.draft.push(Fact::MetadataVersionFinalized(MetadataVersionFinalized { version }));
        }
        let batch_no = position(on.draft).0;
        Ok(wire::UpgradeClusterResponse { before: current, version: target, newest, batch_no, nodes })
    }
}

/// Refuses a version at which the cluster would take an application's topic for its own.
fn check_links_topic(image: &MetadataImage, target: u32) -> Result<(), ApiError> {
    let since = u32::from(Feature::ClusterLinks.since());
    if target < since || image.topics.by_name(LINKS_TOPIC).is_none_or(|topic| topic.holds_links) {
        return Ok(());
    }
    let message = format!(
        "from metadata.version {since} on the cluster needs the name {LINKS_TOPIC} for itself, and a topic has it: \
         rename that with `seawall topic delete {LINKS_TOPIC}` and `seawall topic restore {LINKS_TOPIC} --as NAME`"
    );
    let limit = format!("less than {since} while there is a topic {LINKS_TOPIC}");
    Err(ApiError { message, ..ApiError::bad(ErrorCode::UnsupportedVersion, "version", target, limit) })
}

/// Refuses a command that needs a higher `metadata.version`.
pub(crate) fn require(image: &MetadataImage, feature: Feature, what: &str) -> Result<(), ApiError> {
    if image.cluster.allows(feature) {
        return Ok(());
    }
    let (since, version) = (feature.since(), image.cluster.metadata_version);
    let limit = format!("{since} or more for {what}: run `seawall cluster upgrade` once every node supports it");
    Err(ApiError::bad(ErrorCode::UnsupportedVersion, "metadata.version", version, limit))
}

fn nodes(image: &MetadataImage, controllers: &[wire::NodeSupport]) -> Vec<wire::NodeSupport> {
    let brokers = image.brokers.iter().map(|broker| wire::NodeSupport {
        controller: false,
        id: broker.id.0,
        highest: broker.max_metadata_version.into(),
        runs: !broker.is_fenced(),
    });
    controllers.iter().copied().chain(brokers).collect()
}

fn describe(node: &wire::NodeSupport) -> String {
    let kind = if node.controller { "controller" } else { "broker" };
    match (node.highest, node.runs) {
        (0, _) => format!("{kind} {} (it does not answer)", node.id),
        (highest, true) => format!("{kind} {} (up to {highest})", node.id),
        (highest, false) => format!("{kind} {} (up to {highest}; it is not running)", node.id),
    }
}

#[cfg(test)]
mod tests;
