//! Hands the archivist's report to the heartbeats. It is limited and expires like the reports of cluster links.

use arc_swap::ArcSwapOption;
use protocol::ids::Millis;
use protocol::rpc::pb::admin::v1::BackupReport;
use std::sync::Arc;
use transport::clock;

use crate::limits::{LINK_PROBLEMS_REPORTED_MAX, LINK_REPORTS_FRESH_MS};
use crate::link_reports::shorten_text;

/// The latest report, and when it was made. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct BackupReports(Arc<ArcSwapOption<(Millis, BackupReport)>>);

impl BackupReports {
    /// Replaces the report. None: this broker is not the archivist. Call it about once a second.
    pub fn set(&self, report: Option<BackupReport>) {
        self.set_at(report, clock::now());
    }

    /// The same for a report that was made at this time.
    pub fn set_at(&self, report: Option<BackupReport>, made_at: Millis) {
        self.0.store(report.map(|report| Arc::new((made_at, shortened(report)))));
    }

    /// The report, with the RPO as it is now.
    pub fn for_heartbeat(&self, now: Millis) -> Option<BackupReport> {
        let latest = self.0.load_full().filter(|latest| now.saturating_sub(latest.0) < LINK_REPORTS_FRESH_MS)?;
        let rpo_ms = latest.1.rpo_ms.map(|ms| ms.saturating_add(now.saturating_sub(latest.0)));
        Some(BackupReport { rpo_ms, ..latest.1.clone() })
    }
}

fn shortened(mut report: BackupReport) -> BackupReport {
    report.problems.sort_by_key(|problem| !problem.is_critical);
    report.problems.truncate(LINK_PROBLEMS_REPORTED_MAX);
    report.problems.iter_mut().flat_map(|problem| [&mut problem.message, &mut problem.cure]).for_each(shorten_text);
    report
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rpo_grows_while_a_report_is_not_renewed() {
        let cell = BackupReports::default();
        cell.set_at(Some(BackupReport { rpo_ms: Some(700), ..BackupReport::default() }), 100);
        assert_eq!(cell.for_heartbeat(4_100).and_then(|report| report.rpo_ms), Some(4_700));
    }

    #[test]
    fn a_report_that_is_not_renewed_is_no_longer_sent() {
        let (cell, before) = (BackupReports::default(), clock::now());
        cell.set(Some(BackupReport::default()));
        assert!(cell.for_heartbeat(before).is_some());
        assert_eq!(cell.for_heartbeat(clock::now() + LINK_REPORTS_FRESH_MS), None);
    }
}
