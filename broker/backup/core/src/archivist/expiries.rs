//! Reports that old cuts do not expire in time, whatever has become of `expire`. It goes by the note that the last one has left.
//!
//! It never walks the window itself, since that can take a request for every cut and index. Invariant: only a note can put the deadline
//! off, so an expiry that is not run, is killed or cannot write is reported like one that deletes nothing. Ages are in the time that
//! archivists have run, which is in the cuts: it outlasts a term, and no wall clock changes it.

use archive::{Note, time_text};
use protocol::error::ApiError;
use protocol::ids::Millis;
use protocol::metadata::features::Feature;
use protocol::rpc::pb::admin::v1::BackupProblem;

use super::erasure::{HOUR_MS, late};
use super::{Archivist, Asked};
use crate::jobs::{Job, StoreJob};
use crate::limits::{ASSUMED_WINDOW_MS, EXPIRY_SLACK_MS, NOTE_READ_MS, NOTE_TROUBLE_MS};

/// It depends on no cut, so it stays when the history is loaded again.
#[derive(Debug, Default)]
pub(super) struct Expiries {
    next_read_at: Millis,
    has_read: bool,
    /// From the last read that has succeeded.
    note: Option<Note>,
    failing_since: Option<Millis>,
    /// The latest error, once reads have failed for too long.
    unreadable: Option<String>,
}

impl Expiries {
    pub(super) fn read(&mut self, note: Option<Note>) {
        *self = Self { next_read_at: self.next_read_at, has_read: true, note, ..Self::default() };
    }

    pub(super) fn read_failed(&mut self, error: ApiError, now: Millis) {
        let since = *self.failing_since.get_or_insert(now);
        self.unreadable = (now.saturating_sub(since) >= NOTE_TROUBLE_MS).then_some(error.message);
    }

    fn unreadable_problem(&self) -> Option<BackupProblem> {
        let cause = format!("the note of the last expiry cannot be read: {}", self.unreadable.as_ref()?);
        let cure = "check that brokers may list and read `floors/notes`, and have all keys; \
                    the next `seawall backup expire` replaces a damaged note";
        Some(late(&cause, cure))
    }
}

fn holdup_problem(note: &Note) -> Option<BackupProblem> {
    let holdup = note.holdup.as_ref()?;
    let cure = match note.is_failure() {
        true => "remove the cause of the error, and run `seawall backup expire` again",
        false => {
            "put the lost object back from a copy, remove the pin that needs it, or let the deleted topic that needs it be purged \
             and leave the window; then run `seawall backup expire` again"
        }
    };
    Some(late(&format!("the expiry of {} has noted that {holdup}", time_text(note.noted_ms)), cure))
}

/// As of a cut with this `elapsed_ms`. Without a note, nothing is known to have expired.
fn overdue_problem(note: Option<&Note>, elapsed_ms: u64) -> Option<BackupProblem> {
    let (keep_ms, reached_ms) = note.map_or((ASSUMED_WINDOW_MS, 0), |note| (note.keep_ms, note.reached_ms));
    let age_ms = elapsed_ms.saturating_sub(reached_ms);
    if age_ms <= keep_ms.saturating_add(EXPIRY_SLACK_MS) {
        return None;
    }
    let (hours, window) = (age_ms / HOUR_MS, keep_ms / HOUR_MS);
    let cause = match note {
        Some(note) => format!(
            "cuts that are {hours} h old are not known to have expired, and the last expiry, of {}, had a window of {window} h",
            time_text(note.noted_ms)
        ),
        None => format!("the backup has run for {hours} h, and no expiry has left a note in its store"),
    };
    let cure = "run `seawall backup expire --keep TIME --execute --yes` daily, with this release, and watch its exit code \
                and its warnings; to keep cuts longer, give it a longer `--keep`";
    Some(late(&cause, cure))
}

impl Archivist {
    /// After a cut was written. A new archivist reads at once, so that a restart hides nothing, unless the history is new too.
    pub(super) fn read_note(&mut self, now: Millis) {
        let is_due = now >= self.expiries.next_read_at && self.work.head.elapsed_ms >= NOTE_READ_MS;
        if !is_due || self.work.asked.values().any(|asked| matches!(asked, Asked::Note)) {
            return;
        }
        self.expiries.next_read_at = now + NOTE_READ_MS;
        let id = self.begin_job(Asked::Note);
        self.jobs.push(Job::Store { id, job: StoreJob::ReadNote });
    }

    /// `is_stalled`: no cut has long been complete. That has its own finding, and no expiry can help it.
    pub(super) fn expiry_problem(&self, is_stalled: bool) -> Option<BackupProblem> {
        let (expiries, note) = (&self.expiries, self.expiries.note.as_ref());
        // The expiry of release 0.3 leaves no note, and a rolling upgrade waits for health.
        let is_judged = note.is_some() || (expiries.has_read && self.image.cluster.allows(Feature::Pruning));
        let overdue = || overdue_problem(note, self.work.head.elapsed_ms).filter(|_| is_judged && !is_stalled);
        expiries.unreadable_problem().or_else(|| note.and_then(holdup_problem)).or_else(overdue)
    }
}
