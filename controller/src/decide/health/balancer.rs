//! Findings about repairs that the balancer cannot make, and observers that cannot be added.

use super::finding::{Finding, Kind};
use super::reports::Reports;
use crate::decide::limits::DISK_LOW_PERCENT;
use crate::decide::text::counted;

pub(super) fn findings(reports: &Reports, found: &mut Vec<Finding>) {
    found.extend(reports.stuck_repairs.iter().map(|stuck| Finding {
        why: stuck.why.clone(),
        cost: "the cluster cannot repair this now".to_owned(),
        next: format!("{}; `seawall balance status` shows the progress", stuck.next),
        ..Finding::new(Kind::RepairStuck, stuck.what.clone())
    }));
    found.extend((reports.observers_without_room > 0).then(|| Finding {
        why: format!("every disk in the area would have less than {DISK_LOW_PERCENT} % free"),
        cost: "partitions have fewer copies than `observers` asks for".to_owned(),
        next: "add brokers or disk space there, or shorten the retention".to_owned(),
        ..Finding::new(
            Kind::RepairStuck,
            format!("{} cannot be added", counted(reports.observers_without_room, "observer")),
        )
    }));
}
