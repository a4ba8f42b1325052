//! Makes it known that another cluster uses the same history, and reports what other clusters have made known.
//!
//! Invariants: an archivist that halts for another cluster's data, or takes over from it, keeps trying until the store has a pin of a
//! [`Rival`]. No such pin ever holds up a cut, so the side that a failover has chosen goes on by itself.

use archive::Rival;
use protocol::error::ApiError;
use protocol::ids::Millis;
use protocol::rpc::pb::admin::v1::BackupProblem;
use protocol::rpc::pb::archive::v1 as pb;

use super::status::problem;
use super::{Archivist, Asked, Now, SUPERSEDED};
use crate::dispute::Dispute;
use crate::jobs::{Job, StoreJob};
use crate::limits::{RIVAL_WAIT_MS, RIVALS_LIST_MS};

/// The kind of the problem that another cluster disputes the newest cuts.
pub const DISPUTED: &str = "backup-disputed";

/// No operator has asked for such a pin, so each problem says what it costs.
const KEEPS: &str = ". Records of that cut that were erased since then stay in the store until the pin is removed";

#[derive(Debug, Default)]
pub(super) struct Rivals {
    /// What the store has yet to be told, and when.
    unpinned: Option<(Dispute, Millis)>,
    /// Of the last attempt at that.
    failure: Option<String>,
    /// As of the last listing.
    known: Vec<Rival>,
    list_at: Millis,
}

impl Rivals {
    pub(super) fn listed(&mut self, known: Vec<Rival>) {
        self.known = known;
    }

    pub(super) fn listed_pins(&mut self, names: &[String]) {
        self.known = names.iter().filter_map(|name| Rival::of_pin(name)).collect();
    }

    pub(super) fn pinned(&mut self, known: Vec<Rival>) {
        (self.unpinned, self.failure, self.known) = (None, None, known);
    }

    pub(super) fn pin_failed(&mut self, error: ApiError) {
        self.failure = Some(error.message);
    }
}

impl Archivist {
    /// Halts, because this cut has the data of another cluster.
    pub(super) fn halt_for_rival(&mut self, reason: String, head: &pb::Cut, now: Now) {
        self.halt(reason);
        self.pin_later(self.dispute(head), now.mono + RIVAL_WAIT_MS);
    }

    /// Halts, because the newest cut has records that the logs lack.
    pub(super) fn halt_for_lost_records(&mut self, reason: String, now: Now) {
        let dispute = Dispute { has_lost_records: true, ..self.dispute(&self.work.head) };
        self.halt(reason);
        self.pin_later(dispute, now.mono + RIVAL_WAIT_MS);
    }

    /// Takes over from the cluster that has written this cut. The next archivist cannot see that, so the pin waits only if it has to.
    /// Any cuts after it, up to `seen`, are damaged.
    pub(super) fn take_over_from_rival(&mut self, head: &pb::Cut, seen: u64, now: Now) {
        let wait_ms = if self.lineage().is_ahead(head) { RIVAL_WAIT_MS } else { 0 };
        self.pin_later(Dispute { seen, ..self.dispute(head) }, now.mono + wait_ms);
    }

    fn dispute(&self, head: &pb::Cut) -> Dispute {
        Dispute { lineage: self.lineage(), head: head.clone(), seen: head.number, has_lost_records: false }
    }

    fn pin_later(&mut self, dispute: Dispute, at: Millis) {
        if dispute.head.number > 0 {
            self.rivals.unpinned = Some((dispute, at));
        }
    }

    pub(super) fn pin_rival_at(&self) -> Option<Millis> {
        let (_, at) = self.rivals.unpinned.as_ref()?;
        (!self.work.asked.values().any(|asked| matches!(asked, Asked::PinRival))).then_some(*at)
    }

    pub(super) fn pin_rival(&mut self, now: Now) {
        let is_due = self.pin_rival_at().is_some_and(|at| at <= now.mono);
        // Without a lease, the wait begins again: the other archivist may be its successor.
        let Some((dispute, at)) = self.rivals.unpinned.as_mut().filter(|_| is_due || !now.has_lease) else { return };
        *at = now.mono + RIVAL_WAIT_MS;
        if now.has_lease {
            let job = StoreJob::PinRival(Box::new(dispute.clone()));
            let id = self.begin_job(Asked::PinRival);
            self.jobs.push(Job::Store { id, job });
        }
    }

    /// After a cut was written. A new archivist lists them at once, unless the history is new too.
    pub(super) fn list_rivals(&mut self, now: Millis) {
        let is_due = now >= self.rivals.list_at && self.work.head.elapsed_ms >= RIVALS_LIST_MS;
        if !is_due || self.work.asked.values().any(|asked| matches!(asked, Asked::Rivals | Asked::PinRival)) {
            return;
        }
        self.rivals.list_at = now + RIVALS_LIST_MS;
        let id = self.begin_job(Asked::Rivals);
        self.jobs.push(Job::Store { id, job: StoreJob::ListRivals });
    }

    pub(super) fn unpinned_problem(&self) -> Option<BackupProblem> {
        let why = self.rivals.failure.as_ref()?;
        let message =
            format!("a restore may take another cluster's cut, because the pin that says so cannot be written: {why}");
        Some(problem(DISPUTED, false, message, "check the store, and give every restore a --cut or a --pin meanwhile"))
    }

    pub(super) fn rival_problem(&self) -> Option<BackupProblem> {
        // After a take-over, the head is still the other cluster's cut.
        let next =
            pb::Cut { number: self.work.head.number + 1, taken_over: self.status.taken_over, ..pb::Cut::default() };
        let rival = self.rivals.known.iter().max_by_key(|rival| (rival.disputes(&next), rival.seen))?;
        let unpin = format!("`seawall backup unpin` of {}", rival.pin_name());
        Some(if rival.disputes(&next) {
            let message = format!("a restore has to name its cut, because {}{KEEPS}", rival.account());
            let cure = format!(
                "run `seawall backup stop` in the cluster that should not write this backup. If that is the other one, {unpin} \
                 ends this; otherwise run `seawall backup start --store NAME --take-over` there"
            );
            problem(DISPUTED, false, message, &cure)
        } else {
            let message =
                format!("cuts before the take-over may be another cluster's, because {}{KEEPS}", rival.account());
            let cure = format!("once the other cluster's cuts have expired, {unpin} lets the pinned one expire too");
            problem(SUPERSEDED, false, message, &cure)
        })
    }
}
