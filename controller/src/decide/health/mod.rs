//! What is wrong with the cluster. `cluster health`, `cluster status`, `explain`, `/readyz`, metrics and alerts only
//! show this verdict.
//!
//! What is not known yet is a finding, too. So if there are none, or only notes, nothing is wrong.

mod addresses;
mod brokers;
mod certificates;
mod controllers;
mod finding;
mod nodes;
mod partitions;
mod reports;

pub(crate) use finding::{Finding, Kind};
pub(crate) use partitions::is_under_replicated;
pub(crate) use partitions::{PartitionProblems, problems};
pub(crate) use reports::{BrokerReport, Certificate, Condition, ControllerReport, Descriptors, Disk, Reports};

use protocol::ids::Millis;
use protocol::metadata::image::MetadataImage;

/// Everything that is wrong, worst first. `reports`: what the active controller has heard; `now`: on the same clock.
pub(crate) fn verdict(image: &MetadataImage, reports: &Reports, now: Millis) -> Vec<Finding> {
    let mut found = Vec::new();
    controllers::findings(image, reports, now, &mut found);
    brokers::findings(image, reports, now, &mut found);
    nodes::findings(image, reports, &mut found);
    addresses::findings(image, reports, &mut found);
    partitions::findings(&reports.problems, &mut found);
    found.sort_by_key(|finding| (finding.kind.severity(), finding.kind));
    found
}

#[cfg(test)]
mod tests;
