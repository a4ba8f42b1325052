//! Decides what is wrong with the cluster. `cluster health`, `cluster status`, `explain`, `/readyz`, metrics and alerts
//! all show this verdict, and make no judgement of their own.
//!
//! Anything that the controller does not know yet is a finding too. So if there are no findings, or only notes, the
//! cluster is healthy.

mod addresses;
mod backup;
mod balancer;
mod brokers;
mod certificates;
mod controllers;
mod deferred;
mod disk_trend;
mod finding;
mod goals;
mod incarnations;
mod leader_areas;
mod links;
mod logs;
mod nodes;
mod partitions;
mod reports;
mod site_lag;
mod sites;
mod skipped_time;
mod summary;
mod unclean;
mod unwell;

pub(crate) use disk_trend::DiskTrend;
pub(crate) use finding::{Finding, Kind};
pub(crate) use incarnations::{Incarnations, SetAside};
pub use links::LinksHeard;
pub(crate) use logs::LogNotice;
pub(crate) use partitions::is_under_replicated;
pub use partitions::{PartitionProblems, problems};
pub(crate) use reports::{BrokerReport, Certificate, Condition, ControllerReport, Descriptors, Disk, Reports};
pub use summary::Summary;

use protocol::ids::Millis;
use protocol::metadata::image::MetadataImage;

/// Everything that is wrong, worst first. `reports`: what the active controller has heard; `now`: on the same clock.
pub(crate) fn verdict(image: &MetadataImage, reports: &Reports, now: Millis) -> Vec<Finding> {
    let mut found = Vec::new();
    controllers::findings(image, reports, now, &mut found);
    incarnations::findings(image, reports, &mut found);
    brokers::findings(image, reports, now, &mut found);
    unwell::findings(image, &reports.unwell, &mut found);
    sites::findings(image, &reports.problems.exposure, &mut found);
    found.extend(site_lag::finding(image, &reports.problems.site_lag, &reports.unwell));
    nodes::findings(image, reports, &mut found);
    found.extend(unclean::finding(image, reports.wall_ms));
    found.extend(unclean::unconfirmed(image, reports.wall_ms));
    found.extend(image.cluster.clock.as_ref().and_then(skipped_time::finding));
    addresses::findings(image, reports, &mut found);
    links::findings(image.links.iter(), &reports.links, now, &mut found);
    backup::findings(image, &reports.backup, now, &mut found);
    balancer::findings(reports, &mut found);
    partitions::findings(image, &reports.standing, &reports.problems, &mut found);
    found.sort_by_key(|finding| (finding.kind.severity(), finding.kind));
    found
}

#[cfg(test)]
mod tests;
