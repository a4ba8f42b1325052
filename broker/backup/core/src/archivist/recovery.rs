//! Goes on with a history whose newest cut is from before a recovery of the controllers.
//!
//! A recovered clone has the same metadata as a cluster that has lost its newest data. Only the store tells them apart: the original of
//! a clone keeps writing cuts. No time in a cut can make it halt, because a wrong clock must not stop the backup of a genuine recovery.
//!
//! A failover does not wait. The side that it gives up may well be running, and the operator has chosen this one over it.
//!
//! Invariants: after `quorum recover`, it continues such a cut only once the next one is overdue. If that cut has records
//! which the recovered cluster lacks, every archivist says so for [`SUPERSEDED_MS`].

use archive::stored_offset;
use protocol::ids::{Millis, TopicPartition};
use protocol::metadata::recovery::follows;
use protocol::rpc::pb::admin::v1::BackupProblem;
use protocol::rpc::pb::archive::v1 as pb;

use super::status::problem;
use super::{Archivist, Now, Step};
use crate::limits::{FIRST_CUT_MS, RECOVERY_LOOKS_MAX, RECOVERY_QUIET_MS, SUPERSEDED_MS};

/// The kind of the problem that an earlier cut has records which a recovery or a salvage has lost.
pub const SUPERSEDED: &str = "backup-superseded";

/// The newest cut of an earlier incarnation, while the archivist waits to see whether another follows.
#[derive(Debug, Clone, Copy)]
pub(super) struct Watch {
    cut: u64,
    until: Millis,
    /// How many looks have found a newer cut than the one before.
    advances: u32,
}

impl Archivist {
    pub(super) fn predates_recovery(&self, cut: &pb::Cut) -> bool {
        cut.author.is_some_and(|author| follows(self.image.cluster.incarnation, author.incarnation))
    }

    /// Whether it may continue this cut of an earlier incarnation now. If not, it halts, or loads the history again later.
    pub(super) fn has_outwaited(&mut self, head: &pb::Cut, now: Now) -> bool {
        if self.image.cluster.began_with_failover() {
            return true;
        }
        // The next cut is due at once if this one is older than the interval.
        let due_in_ms = self.image.backup_settings().interval_ms.saturating_sub(now.wall.saturating_sub(head.time_ms));
        let first = Watch { cut: head.number, until: now.mono + due_in_ms + RECOVERY_QUIET_MS, advances: 0 };
        let watch = match self.watch {
            Some(known) if head.number <= known.cut => known,
            Some(known) => Watch { advances: known.advances + 1, ..first },
            None => first,
        };
        self.watch = Some(watch);
        if watch.until <= now.mono {
            return true;
        }
        self.status.store_trouble = None;
        self.status.forget_cuts();
        self.wake_at = Some(watch.until);
        if watch.advances >= RECOVERY_LOOKS_MAX {
            let reason = format!(
                "another cluster has kept writing cuts, up to cut {}, since the controllers of this one were recovered: this one \
                 may be a clone of it; if the other is shut down for good, stop and start the backup here to continue its cuts",
                head.number
            );
            self.halt_for_rival(reason, head, now);
        }
        false
    }

    /// There is no RPO during the wait, because the newest cut may be another cluster's. A long interval can make that an hour.
    pub(super) fn waiting_problem(&self, now: Millis) -> Option<BackupProblem> {
        let is_waiting = matches!(self.step, Step::Loading) && !self.has_written && self.status.store_trouble.is_none();
        let watch = self.watch.filter(|_| is_waiting && now.saturating_sub(self.status.began_at) >= FIRST_CUT_MS)?;
        let message = format!(
            "the backup has had no cut since the controllers were recovered: it waits another {} s to see whether another \
             cluster continues cut {}",
            watch.until.saturating_sub(now).div_ceil(1_000),
            watch.cut
        );
        let cure = "wait; the backup goes on if no further cut comes, and halts if they keep coming";
        Some(problem("backup-behind", false, message, cure))
    }

    /// After a cut of an earlier incarnation was loaded. The next cut drops the partitions that the metadata lacks.
    pub(super) fn load_recovery(&mut self) {
        let (image, work) = (&self.image, &mut self.work);
        work.recovery.get_or_insert_default().last_cut = work.head.number;
        let is_lost = |at: TopicPartition, row: &pb::Row| {
            work.state.topic(at.topic).is_some_and(|topic| topic.last_live_cut.is_none())
                && row.copy.as_ref().is_some_and(|copy| stored_offset(copy) > row.start)
                && image.topics.get(at.topic).is_none_or(|topic| topic.partitions.len() <= at.partition as usize)
        };
        if work.state.rows().iter().any(|(at, row)| is_lost(*at, row)) {
            self.note_superseded();
        }
    }

    /// The cluster lacks records that the backup had before the latest recovery.
    pub(super) fn note_superseded(&mut self) {
        if let Some(recovery) = &mut self.work.recovery {
            (recovery.superseded, recovery.superseded_ms) = (recovery.last_cut, self.work.head.elapsed_ms);
        }
    }

    pub(super) fn superseded_problem(&self) -> Option<BackupProblem> {
        let pb::Recovery { superseded: cut, superseded_ms, .. } = self.work.recovery?;
        (cut > 0 && self.work.head.elapsed_ms.saturating_sub(superseded_ms) < SUPERSEDED_MS).then(|| {
            let message = format!(
                "cut {cut} has records that this cluster lacks since its controllers were recovered or failed over, so later \
                 cuts lack them too"
            );
            let cure = format!(
                "if you need them, restore from cut {cut} or the last complete one before it, until those expire; if this \
                 cluster is a clone, run `seawall backup stop` here, and take the backup over in the original"
            );
            problem(SUPERSEDED, false, message, &cure)
        })
    }
}
