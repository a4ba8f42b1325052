//! Findings about repairs that the balancer cannot make.

use super::finding::{Finding, Kind};
use super::reports::Reports;

pub(super) fn findings(reports: &Reports, found: &mut Vec<Finding>) {
    found.extend(reports.stuck_repairs.iter().map(|stuck| Finding {
        why: stuck.why.clone(),
        cost: "the cluster cannot repair this now".to_owned(),
        next: format!("{}; `seawall balance status` shows the progress", stuck.next),
        ..Finding::new(Kind::RepairStuck, stuck.what.clone())
    }));
}
