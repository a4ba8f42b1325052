//! Views of the backup: its state, and the plan and progress of a restore.

use super::link::Problem;
use super::{each, uuid};
use client_core::admin::{wire, wire_backup};
use client_core::{Admin, Error};
use serde::Serialize;
use std::time::{Duration, UNIX_EPOCH};

/// The end of the year 9999, in ms since 1970: the last time that RFC 3339 can express.
const LAST_MS: u64 = 253_402_300_799_999;

/// A time in RFC 3339. It has milliseconds, so that `--at` with the time of a cut chooses that cut.
pub fn time(ms: u64) -> String {
    humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(ms.min(LAST_MS))).to_string()
}

/// How long ago the whole backup was read back.
pub(crate) fn read_back(unread_seconds: Option<u64>) -> String {
    let within = |seconds| format!("within the last {}", humantime::format_duration(Duration::from_secs(seconds)));
    unread_seconds.map_or_else(|| "at an unknown time".to_owned(), within)
}

fn seconds(ms: u64) -> f64 {
    ms as f64 / 1_000.0
}

impl From<&wire::BackupProblem> for Problem {
    fn from(problem: &wire::BackupProblem) -> Self {
        let level = if problem.is_critical { "broken" } else { "weak" };
        Self { kind: problem.kind.clone(), level, what: problem.message.clone(), next: problem.cure.clone() }
    }
}

/// The backup in `cluster health`.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct BackupFigures {
    pub rpo_seconds: Option<f64>,
    /// Every object that a kept cut needs was written or read back within this time.
    pub unread_seconds: Option<u64>,
}

/// The RPO is made from a whole number, so it is never NaN.
impl Eq for BackupFigures {}

impl From<&wire::BackupReport> for BackupFigures {
    fn from(report: &wire::BackupReport) -> Self {
        Self { rpo_seconds: report.rpo_ms.map(seconds), unread_seconds: report.unread_ms.map(|ms| ms.div_ceil(1_000)) }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Cut {
    pub number: u64,
    pub time: String,
    pub time_ms: u64,
}

impl From<&wire_backup::CutLabel> for Cut {
    fn from(cut: &wire_backup::CutLabel) -> Self {
        Self { number: cut.number, time: time(cut.time_ms), time_ms: cut.time_ms }
    }
}

impl std::fmt::Display for Cut {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} at {}", self.number, self.time)
    }
}

/// What the metadata says about the backup. `backup stop`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Backup {
    /// `running`, `stopped` or `never-started`.
    pub state: &'static str,
    pub store: Option<String>,
    pub history: Option<String>,
    pub encrypted: bool,
    /// Whether retention, compaction and deletions wait for it.
    pub holds_back: bool,
}

impl Backup {
    pub fn new(record: Option<&wire::BackupRecord>) -> Self {
        Self {
            state: record.map_or("never-started", |record| if record.is_running { "running" } else { "stopped" }),
            store: record.map(|record| record.store.clone()),
            history: record.map(|record| uuid(&record.history)),
            encrypted: record.is_some_and(|record| record.is_encrypted),
            holds_back: record.is_some_and(|record| record.is_running && record.holds_back),
        }
    }
}

/// `backup start`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct BackupStart {
    #[serde(flatten)]
    pub backup: Backup,
    pub url: String,
    pub new_history: bool,
    pub warnings: Vec<String>,
}

impl From<wire_backup::StartBackupResponse> for BackupStart {
    fn from(answer: wire_backup::StartBackupResponse) -> Self {
        let backup = Backup::new(answer.backup.as_ref());
        Self { backup, url: answer.url, new_history: answer.is_new_history, warnings: answer.warnings }
    }
}

/// `backup pin`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct BackupPin {
    pub name: String,
    pub cut: Cut,
}

/// A cut that is complete for everything but some topics.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct PartialCut {
    pub cut: Cut,
    pub rpo_seconds: f64,
    pub except_topics: Vec<String>,
}

/// `backup status`.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct BackupStatus {
    #[serde(flatten)]
    pub backup: Backup,
    pub url: Option<String>,
    /// The broker that writes the cuts.
    pub archivist: Option<u32>,
    pub newest_cut: Option<Cut>,
    pub complete_cut: Option<Cut>,
    /// The age of the complete cut.
    pub rpo_seconds: Option<f64>,
    /// Present while some topics keep newer cuts from being complete.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partial: Option<PartialCut>,
    /// Every object that a kept cut needs was written or read back within this time.
    pub unread_seconds: Option<u64>,
    pub topic_count: u32,
    pub partition_count: u64,
    pub group_count: u64,
    pub lag_records: u64,
    pub stored_bytes: u64,
    pub bytes_per_second: u64,
    /// Empty unless they were asked for.
    pub topics: Vec<TopicBackup>,
    pub problems: Vec<Problem>,
    /// The one that is under way, or the last.
    pub restore: Option<RestoreProgress>,
    /// The names in the configuration of the broker that has answered.
    pub stores: Vec<String>,
}

impl BackupStatus {
    pub async fn gather(admin: &Admin, with_topics: bool) -> Result<Self, Error> {
        Ok(Self::from(&admin.describe_backup(with_topics).await?))
    }
}

impl From<&wire_backup::DescribeBackupResponse> for BackupStatus {
    fn from(answer: &wire_backup::DescribeBackupResponse) -> Self {
        Self {
            backup: Backup::new(answer.backup.as_ref()),
            url: Some(answer.url.clone()).filter(|url| !url.is_empty()),
            archivist: answer.archivist,
            newest_cut: answer.newest.as_ref().map(Cut::from),
            complete_cut: answer.complete.as_ref().map(Cut::from),
            rpo_seconds: answer.rpo_ms.map(seconds),
            partial: answer.partial.as_ref().map(|partial| PartialCut {
                cut: Cut::from(&partial.cut.unwrap_or_default()),
                rpo_seconds: seconds(partial.rpo_ms),
                except_topics: partial.except_topics.clone(),
            }),
            unread_seconds: answer.unread_ms.map(|ms| ms.div_ceil(1_000)),
            topic_count: answer.topics,
            partition_count: answer.partitions,
            group_count: answer.groups,
            lag_records: answer.lag_records,
            stored_bytes: answer.stored_bytes,
            bytes_per_second: answer.bytes_per_second,
            topics: each(&answer.topic_status),
            problems: each(&answer.problems),
            restore: answer.restore.as_ref().map(RestoreProgress::from),
            stores: answer.stores.clone(),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct TopicBackup {
    pub name: String,
    pub partition_count: u32,
    pub lag_records: u64,
    pub stored_bytes: u64,
    pub exact: bool,
}

impl From<&wire_backup::TopicBackup> for TopicBackup {
    fn from(topic: &wire_backup::TopicBackup) -> Self {
        Self {
            name: topic.name.clone(),
            partition_count: topic.partitions,
            lag_records: topic.lag_records,
            stored_bytes: topic.stored_bytes,
            exact: topic.is_exact,
        }
    }
}

/// `backup restore`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Restore {
    /// False for a plan.
    pub executed: bool,
    pub history: String,
    /// Of the cluster that wrote the backup.
    pub cluster_id: String,
    pub cut: Cut,
    pub whole: bool,
    pub encrypted: bool,
    pub exact: bool,
    /// The same restore was under way already.
    pub continued: bool,
    pub topics: Vec<PlannedTopic>,
    pub differences: Vec<Difference>,
    pub omitted_differences: u64,
    pub warnings: Vec<String>,
    /// Of the records, if the command has waited for them.
    pub progress: Option<RestoreProgress>,
}

impl Restore {
    pub fn new(answer: &wire_backup::RestoreBackupResponse, executed: bool) -> Self {
        Self {
            executed,
            history: uuid(&answer.history),
            cluster_id: answer.cluster_id.clone(),
            cut: answer.cut.as_ref().map(Cut::from).unwrap_or_default(),
            whole: answer.is_whole,
            encrypted: answer.is_encrypted,
            exact: answer.is_exact,
            continued: answer.is_continued,
            topics: each(&answer.topics),
            differences: each(&answer.differences),
            omitted_differences: answer.omitted_differences,
            warnings: answer.warnings.clone(),
            progress: None,
        }
    }

    pub fn changes_nothing(&self) -> bool {
        self.topics.is_empty() && self.omitted_differences == 0 && self.differences.iter().all(|it| it.kept)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PlannedTopic {
    /// In the backup.
    pub name: String,
    pub restored_as: String,
    pub partition_count: u32,
    pub replicas: u32,
    /// Offsets between the starts and the ends.
    pub records: u64,
    /// Of one replica, at most.
    pub bytes: u64,
    pub group_count: u64,
}

impl From<&wire_backup::PlannedTopic> for PlannedTopic {
    fn from(topic: &wire_backup::PlannedTopic) -> Self {
        Self {
            name: topic.name.clone(),
            restored_as: if topic.new_name.is_empty() { topic.name.clone() } else { topic.new_name.clone() },
            partition_count: topic.partitions,
            replicas: topic.replicas,
            records: topic.records,
            bytes: topic.bytes,
            group_count: topic.groups,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Difference {
    /// `offset`, `acl`, `user`, `quota` or `config`.
    pub kind: String,
    pub subject: String,
    /// None: it does not exist.
    pub now: Option<String>,
    pub then: Option<String>,
    /// The restore leaves it as it is now.
    pub kept: bool,
}

impl From<&wire_backup::Difference> for Difference {
    fn from(it: &wire_backup::Difference) -> Self {
        let (kind, subject) = (it.kind.clone(), it.subject.clone());
        Self { kind, subject, now: it.now.clone(), then: it.then.clone(), kept: it.is_kept }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RestoreProgress {
    pub id: String,
    /// `running`, `done` or `cancelled`.
    pub state: &'static str,
    pub store: String,
    pub history: String,
    pub cut: u64,
    pub began: String,
    pub topic_count: u32,
    /// What it is doing or waiting for.
    pub step: Option<String>,
    pub partitions: u64,
    pub partitions_done: u64,
    pub bytes: u64,
    pub bytes_done: u64,
    pub bytes_per_second: u64,
    pub seconds_left: Option<u64>,
    /// Left out because they are damaged.
    pub skipped_records: u64,
    pub skipped: Vec<String>,
    pub problems: Vec<Problem>,
}

impl From<&wire_backup::RestoreProgress> for RestoreProgress {
    fn from(progress: &wire_backup::RestoreProgress) -> Self {
        let record = progress.restore.clone().unwrap_or_default();
        let left = progress.bytes.saturating_sub(progress.bytes_done);
        let is_moving = progress.bytes_per_second > 0 && !progress.problems.iter().any(|problem| problem.is_critical);
        Self {
            id: uuid(&record.id),
            state: match record.state() {
                wire::RestoreState::Running => "running",
                wire::RestoreState::Done => "done",
                wire::RestoreState::Cancelled => "cancelled",
                wire::RestoreState::Unspecified => "unknown",
            },
            history: uuid(&record.history),
            cut: record.cut,
            began: time(record.began_ms),
            topic_count: record.topic_count,
            step: Some(progress.step.clone()).filter(|step| !step.is_empty()),
            partitions: progress.partitions,
            partitions_done: progress.partitions_done,
            bytes: progress.bytes,
            bytes_done: progress.bytes_done,
            bytes_per_second: progress.bytes_per_second,
            seconds_left: is_moving.then(|| left.div_ceil(progress.bytes_per_second)),
            skipped_records: record.skipped_records,
            skipped: progress.skipped.clone(),
            problems: each(&progress.problems),
            store: record.store,
        }
    }
}

/// `backup restore --cancel`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RestoreCancellation {
    pub deleted_topics: Vec<String>,
}
