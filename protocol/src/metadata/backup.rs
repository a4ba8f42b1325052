//! Backup and restore in the image: where the cluster is backed up, which broker writes the cuts, and which topics are being restored.
//!
//! Progress stays out of the metadata. That of the backup is in its store, and that of a restore is in the logs of its partitions.

mod fold;
mod legality;
mod snapshot;
#[cfg(test)]
mod tests;

pub use snapshot::RestoringRestored;

use super::configs::{
    BACKUP_CHECK_RATE, BACKUP_ENABLE, BACKUP_INTERVAL, BACKUP_SEAL_AGE, BACKUP_SEAL_BYTES, BACKUP_UPLOAD_RATE,
};
use super::image::MetadataImage;
use super::links::Patterns;
use super::record::ConfigResource;
use super::topics::Topic;
use crate::ids::{BatchNo, BrokerEpoch, BrokerId, HistoryId, RestoreId, TopicId};
use crate::limits::TENURES_KEPT;
use rpds::RedBlackTreeMapSync;
use std::sync::Arc;

/// The cluster's backup. It stays after it is stopped, so that its history can be continued.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct Backup {
    /// The name of the store in the brokers' configuration.
    pub store: String,
    pub history: HistoryId,
    pub is_encrypted: bool,
    pub is_running: bool,
    /// Whether retention, compaction and deletions wait for the backup. They stop waiting when it is behind and a disk fills up.
    pub holds_back: bool,
}

/// The time in which one broker process is the archivist, which writes the cuts and sees restores through.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct Term {
    /// Counts the terms, from 1.
    pub number: u64,
    /// Random, so that it differs in a clone of the cluster.
    pub id: u64,
    pub broker: BrokerId,
    /// 0 once the quorum was recovered, since later terms may have been lost.
    pub broker_epoch: BrokerEpoch,
    /// An operator has said that this term continues the history, whoever wrote its newest cut.
    pub takes_over: bool,
}

/// Stands for a cut of the backup. A cluster that has it was not copied before that cut was written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct Anchor {
    /// It follows from the cut's hash.
    pub id: u64,
    /// The batch before its own.
    pub after: BatchNo,
}

/// The batches that one active controller writes. A cluster that starts from copies of another one's disks begins its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct Tenure {
    /// It differs in a clone of the cluster.
    pub id: u64,
    /// The batch before its first one.
    pub after: BatchNo,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub enum RestoreState {
    #[default]
    Running,
    Done,
    Cancelled,
}

/// A restore of topics. There is one at a time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct Restore {
    pub id: RestoreId,
    pub state: RestoreState,
    pub store: String,
    pub history: HistoryId,
    /// The cut whose ends and offsets it restores.
    pub cut: u64,
    /// The last cut whose uploads it may use.
    pub through: u64,
    /// Since 1970.
    pub began_ms: u64,
    /// Whether it restores a whole cluster, whose topics keep their ids.
    pub is_whole: bool,
    /// How many topics it has once all of them are created.
    pub topic_count: u32,
    /// The groups that get their offsets in these topics.
    pub groups: Patterns,
    /// Whether ends and offsets are lowered to what the backup has.
    pub is_inexact: bool,
    pub skips_damaged: bool,
    /// How many offsets were left empty for that reason. Known once it is done.
    pub skipped_records: u64,
}

/// The backup of a cluster, and its restore.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BackupImage {
    pub backup: Option<Backup>,
    /// The latest terms, oldest first.
    pub terms: Vec<Term>,
    /// The latest tenures, oldest first. Clusters without a backup have them too.
    pub tenures: Arc<Vec<Tenure>>,
    /// The latest anchors, oldest first.
    pub anchors: Vec<Anchor>,
    /// The one under way, or the last one that ended.
    pub restore: Option<Restore>,
    /// The topics of the restore under way, each with the id that it has in the backup. They serve no client.
    pub restoring: RedBlackTreeMapSync<TopicId, TopicId>,
}

impl BackupImage {
    pub fn running(&self) -> Option<&Backup> {
        self.backup.as_ref().filter(|backup| backup.is_running)
    }

    pub fn running_restore(&self) -> Option<&Restore> {
        self.restore.as_ref().filter(|restore| restore.state == RestoreState::Running)
    }

    /// The present term, if there is anything for an archivist to do.
    pub fn term(&self) -> Option<&Term> {
        self.terms.last().filter(|_| self.running().is_some() || self.running_restore().is_some())
    }

    /// The id of the tenure that has written this batch, or would write it. None if the batch is older than all that are kept.
    pub fn tenure_of(&self, batch: BatchNo) -> Option<u64> {
        self.tenures.iter().rfind(|tenure| tenure.after < batch).map(|tenure| tenure.id)
    }

    /// Whether the tenure of this batch may have made room for later ones.
    pub fn has_forgotten_tenure_of(&self, batch: BatchNo) -> bool {
        self.tenures.len() == TENURES_KEPT && self.tenure_of(batch).is_none()
    }

    pub fn has_anchor(&self, id: u64) -> bool {
        self.anchors.iter().any(|anchor| anchor.id == id)
    }

    pub fn is_restoring(&self, topic: TopicId) -> bool {
        self.restoring.contains_key(&topic)
    }

    /// Whether retention, compaction and deletions wait for the backup.
    pub fn holds_back(&self) -> bool {
        self.running().is_some_and(|backup| backup.holds_back)
    }

    /// For the operator of a recovery, which may have lost a start or a stop.
    pub fn recovered_state(&self) -> String {
        match &self.backup {
            Some(Backup { store, history, is_running: true, .. }) => {
                format!(
                    "the backup runs to store {store}, in history {history}: if you had stopped that, stop it again"
                )
            }
            Some(Backup { store, .. }) => {
                format!("the backup to store {store} is stopped: if you had started one since, start it again")
            }
            None => "no backup runs: if you had started one, start it again".to_owned(),
        }
    }

    /// What replicas have to know of the backup.
    pub(super) fn for_replicas(&self) -> Option<(HistoryId, bool)> {
        self.running().map(|backup| (backup.history, backup.holds_back))
    }

    /// For a new incarnation. Its image may lack terms, so no process may go on with an earlier one, or take a history over once more.
    pub(super) fn end_terms(&mut self) {
        for term in &mut self.terms {
            (term.broker_epoch, term.takes_over) = (BrokerEpoch(0), false);
        }
    }
}

/// The cluster's settings `backup.*`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BackupSettings {
    pub interval_ms: u64,
    pub seal_bytes: u64,
    pub seal_ms: u64,
    /// For each broker. None: no limit.
    pub upload_bytes_per_second: Option<u64>,
    /// 0: records are not read back.
    pub check_bytes_per_second: u64,
}

impl MetadataImage {
    /// Whether a backup covers this topic, if one runs. The topic may be deleted.
    pub fn is_backed_up(&self, topic: &Topic) -> bool {
        !topic.is_internal() && !self.backup.is_restoring(topic.id) && !self.is_left_out_of_backup(topic)
    }

    pub fn is_left_out_of_backup(&self, topic: &Topic) -> bool {
        self.configs.get(ConfigResource::Topic(topic.id), BACKUP_ENABLE) == Some("false")
    }

    pub fn backup_settings(&self) -> BackupSettings {
        let number = |key: &str| -> u64 {
            self.config_number(ConfigResource::Cluster, key).expect("values were checked before they entered the log")
        };
        BackupSettings {
            interval_ms: number(BACKUP_INTERVAL),
            seal_bytes: number(BACKUP_SEAL_BYTES),
            check_bytes_per_second: number(BACKUP_CHECK_RATE),
            seal_ms: number(BACKUP_SEAL_AGE),
            upload_bytes_per_second: Some(number(BACKUP_UPLOAD_RATE)).filter(|rate| *rate < i64::MAX.unsigned_abs()),
        }
    }
}
