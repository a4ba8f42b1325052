//! Reports what the last `expire` has noted in the store: that damage has held it up, or that it has failed.
//!
//! It never judges the window itself, since that can take a request for every cut and index. A read that fails changes nothing. It cannot
//! tell whether `expire` is run at all, because the cluster does not know the length of the window.

use archive::{Holdup, time_text};
use protocol::ids::Millis;
use protocol::rpc::pb::admin::v1::BackupProblem;

use super::erasure::late;
use super::{Archivist, Asked};
use crate::jobs::{Job, StoreJob};
use crate::limits::HOLDUP_READ_MS;

/// It depends on no cut, so it stays when the history is loaded again.
#[derive(Debug)]
pub(super) struct Holdups {
    next_read_at: Millis,
    pub(super) noted: Option<Holdup>,
}

impl Holdups {
    pub(super) fn new(now: Millis) -> Self {
        Self { next_read_at: now + HOLDUP_READ_MS, noted: None }
    }

    pub(super) fn problem(&self) -> Option<BackupProblem> {
        let holdup = self.noted.as_ref()?;
        let cure = match holdup.is_failure() {
            true => "remove the cause of the error, and run `seawall backup expire` again",
            false => {
                "put the lost object back from a copy, remove the pin that needs it, or let the deleted topic that needs it be purged \
                 and leave the window; then run `seawall backup expire` again"
            }
        };
        Some(late(&format!("the expiry of {} has noted that {}", time_text(holdup.noted_ms), holdup.cause), cure))
    }
}

impl Archivist {
    /// After a cut was written.
    pub(super) fn read_holdup(&mut self, now: Millis) {
        if now < self.holdups.next_read_at || self.work.asked.values().any(|asked| matches!(asked, Asked::Holdup)) {
            return;
        }
        self.holdups.next_read_at = now + HOLDUP_READ_MS;
        let id = self.begin_job(Asked::Holdup);
        self.jobs.push(Job::Store { id, job: StoreJob::ReadHoldup });
    }
}
