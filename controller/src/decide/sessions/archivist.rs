//! What the archivist has reported about the backup and a restore. Only the process of the present term is believed.

use super::Sessions;
use crate::decide::limits::BACKUP_SILENT_MS;
use protocol::ids::{HistoryId, Millis};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::BrokerRef;
use protocol::rpc::pb::admin::v1::{BackupProblem, BackupReport};

/// It outlasts a term, so that archivists which keep failing do not hide that the backup is behind.
#[derive(Debug, Clone, Default)]
pub(crate) struct BackupHeard {
    /// None while no archivist is needed. Within it, the history of the running backup.
    watched: Option<Option<HistoryId>>,
    /// When the last report arrived, or since when the controller has been waiting for the first one.
    heard_at: Millis,
    report: BackupReport,
    /// The backup or restore ran before the takeover, and no report has come since. The former controller may have known of problems.
    is_inherited: bool,
    /// The last known age of the newest complete cut, and when it had that age. While none is known, 0 at the beginning of the wait.
    rpo: (Millis, Millis),
    /// When there was last no margin for holding deletions back.
    pub(in crate::decide) pressed_at: Millis,
    /// When this controller last made deletions wait again.
    pub(in crate::decide) resumed_at: Option<Millis>,
    /// What a broker has found of a backup that the image lacks, and when it last said so.
    pub(in crate::decide) lost_start: Option<(BackupProblem, Millis)>,
}

impl BackupHeard {
    /// What a controller knows when it becomes active with this image.
    pub(super) fn at_takeover(image: &MetadataImage) -> Self {
        Self { is_inherited: image.backup.term().is_some(), ..Self::default() }
    }

    /// Begins anew if the image has another backup than before.
    pub(in crate::decide) fn follow(&mut self, image: &MetadataImage, now: Millis) {
        let watched = image.backup.term().map(|_| image.backup.running().map(|backup| backup.history));
        self.is_inherited &= watched.is_some();
        if self.watched != watched {
            let is_inherited = self.is_inherited && self.watched.is_none();
            *self = Self { watched, heard_at: now, is_inherited, rpo: (0, now), pressed_at: now, ..Self::default() };
        }
    }

    /// Whether the first report since the takeover is still missing, of a backup or restore that ran before it.
    pub(in crate::decide) fn is_inherited(&self) -> bool {
        self.is_inherited
    }

    /// For how long there has been no report.
    pub(in crate::decide) fn silent_ms(&self, now: Millis) -> Millis {
        self.watched.map_or(0, |_| now.saturating_sub(self.heard_at))
    }

    /// The age of the newest complete cut, or for how long none has been known.
    pub(in crate::decide) fn behind_ms(&self, now: Millis) -> Millis {
        self.rpo.0.saturating_add(now.saturating_sub(self.rpo.1))
    }

    /// The term and the ages, without problems. None unless a backup runs.
    pub(crate) fn figures(&self, image: &MetadataImage, now: Millis) -> Option<BackupReport> {
        let term = image.backup.running().map(|_| image.backup.term().map_or(0, |term| term.number))?;
        let is_known = self.report.rpo_ms.is_some() && self.silent_ms(now) < BACKUP_SILENT_MS;
        let unread_ms = self.report.unread_ms.map(|ms| ms.saturating_add(self.silent_ms(now)));
        Some(BackupReport { term, unread_ms, rpo_ms: is_known.then(|| self.behind_ms(now)), ..BackupReport::default() })
    }

    pub(in crate::decide) fn report(&self) -> &BackupReport {
        &self.report
    }
}

impl Sessions {
    /// Records the report about the backup in a heartbeat.
    pub fn on_backup_report(&mut self, image: &MetadataImage, from: BrokerRef, report: BackupReport, now: Millis) {
        if report.term == 0 && image.backup.backup.is_none() {
            self.backup.lost_start = report.problems.into_iter().next().map(|problem| (problem, now));
            return;
        }
        let author = image.backup.term().map(|term| (term.number, term.broker, term.broker_epoch));
        if author != Some((report.term, from.broker, from.epoch)) {
            return;
        }
        let heard = &mut self.backup;
        heard.follow(image, now);
        heard.rpo = report.rpo_ms.map_or(heard.rpo, |age| (age, now));
        (heard.heard_at, heard.report, heard.is_inherited) = (now, report, false);
    }
}
