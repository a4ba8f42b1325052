//! Passes what the archivist knows on to the controller's health checks, the page of metrics and the log. Only its broker reports these
//! figures, so that none has two values.

use parking_lot::Mutex;
use protocol::rpc::pb::admin::v1::{BackupReport, RestoreState};
use protocol::rpc::pb::backup::v1::{DescribeBackupResponse, RestoreProgress};
use std::collections::BTreeSet;

use crate::parts::Backups;
use broker_membership::handles::BackupReports;

const RUNNING: &str = "seawall_backup_running";
const INTERVAL_SECONDS: &str = "seawall_backup_interval_seconds";
const RPO_SECONDS: &str = "seawall_backup_rpo_seconds";
const LAG_RECORDS: &str = "seawall_backup_lag_records";
const STORED_BYTES: &str = "seawall_backup_stored_bytes";
const RESTORE_BYTES: &str = "seawall_restore_bytes";
const RESTORE_DONE_BYTES: &str = "seawall_restore_done_bytes";
const RESTORE_PARTITIONS: &str = "seawall_restore_partitions";
const RESTORE_DONE_PARTITIONS: &str = "seawall_restore_done_partitions";

impl Backups {
    /// The gauges of backup and restore, for the page of metrics.
    pub fn metrics(&self) -> String {
        let image = self.parts.context.images.load();
        let Some(backup) = &image.backup.backup else { return self.writing.metrics.lock().clone() };
        let interval = gauge(INTERVAL_SECONDS, image.backup_settings().interval_ms as f64 / 1_000.0);
        gauge(RUNNING, u8::from(backup.is_running).into()) + interval.as_str() + self.writing.metrics.lock().as_str()
    }
}

/// Reports for one term, and takes its reports back when it is dropped.
pub(crate) struct Reporter<'a> {
    term: u64,
    reports: &'a BackupReports,
    metrics: &'a Mutex<String>,
    /// The kinds of problems that are in the log.
    logged: BTreeSet<String>,
}

impl<'a> Reporter<'a> {
    pub(crate) fn new(term: u64, reports: &'a BackupReports, metrics: &'a Mutex<String>) -> Self {
        Self { term, reports, metrics, logged: BTreeSet::new() }
    }

    pub(crate) fn report(&mut self, described: &DescribeBackupResponse, anchor: Option<u64>) {
        let of_restore = running_restore(described).into_iter().flat_map(|restore| &restore.problems);
        let problems: Vec<_> = described.problems.iter().chain(of_restore).cloned().collect();
        for problem in problems.iter().filter(|problem| !self.logged.contains(&problem.kind)) {
            tracing::warn!(kind = problem.kind.as_str(), cure = problem.cure.as_str(), "{}", problem.message);
        }
        self.logged = problems.iter().map(|problem| problem.kind.clone()).collect();
        self.reports.set(Some(BackupReport {
            term: self.term,
            rpo_ms: described.rpo_ms,
            link_lag_ms: described.link_lag_ms,
            unread_ms: described.unread_ms,
            anchor,
            problems,
        }));
        *self.metrics.lock() = gauges(described);
    }
}

impl Drop for Reporter<'_> {
    fn drop(&mut self) {
        self.reports.set(None);
        self.metrics.lock().clear();
    }
}

fn running_restore(described: &DescribeBackupResponse) -> Option<&RestoreProgress> {
    let is_running = |progress: &&RestoreProgress| {
        progress.restore.as_ref().is_some_and(|record| record.state() == RestoreState::Running)
    };
    described.restore.as_ref().filter(is_running)
}

fn gauge(name: &str, value: f64) -> String {
    format!("{}{name} {value}\n", protocol::metrics::find(name).expect("every metric is in the table").header())
}

/// A figure that is not known has no line.
fn gauges(described: &DescribeBackupResponse) -> String {
    let mut counts = Vec::new();
    if described.newest.is_some() {
        counts.extend([(LAG_RECORDS, described.lag_records), (STORED_BYTES, described.stored_bytes)]);
    }
    if let Some(restore) = running_restore(described) {
        counts.extend([(RESTORE_BYTES, restore.bytes), (RESTORE_DONE_BYTES, restore.bytes_done)]);
        counts.extend([(RESTORE_PARTITIONS, restore.partitions), (RESTORE_DONE_PARTITIONS, restore.partitions_done)]);
    }
    let rpo = described.rpo_ms.map(|ms| gauge(RPO_SECONDS, ms as f64 / 1_000.0));
    rpo.into_iter().chain(counts.into_iter().map(|(name, count)| gauge(name, count as f64))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::rpc::pb::backup::v1::CutLabel;

    #[test]
    fn an_age_that_is_not_known_is_not_shown_as_zero() {
        let samples = |described: &DescribeBackupResponse| -> Vec<String> {
            gauges(described).lines().filter(|line| !line.starts_with('#')).map(str::to_owned).collect()
        };
        assert_eq!(samples(&DescribeBackupResponse::default()), [""; 0]);
        let newest = Some(CutLabel { number: 3, time_ms: 0 });
        let first_copy = DescribeBackupResponse { newest, lag_records: 7, ..Default::default() };
        assert_eq!(samples(&first_copy), ["seawall_backup_lag_records 7", "seawall_backup_stored_bytes 0"]);
        let complete = DescribeBackupResponse { rpo_ms: Some(1_500), ..first_copy };
        assert_eq!(samples(&complete)[0], "seawall_backup_rpo_seconds 1.5");
    }
}
