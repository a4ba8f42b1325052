//! Tracks which incarnation of the cluster this broker belongs to, and whether the controllers still agree with the
//! metadata that it has applied. Recovering the quorum starts a new incarnation. The broker joins it by restarting, so
//! that two histories are never mixed. If the same incarnation was recovered twice, the broker follows the recovery
//! that it learned of first.

use log::LogError;
use log::data_dir::DataDir;
use parking_lot::Mutex;
use protocol::error::{ApiError, ErrorCode};
use protocol::metadata::recovery::follows;
use protocol::rpc::pb::common::v1::SetAside;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use tokio_util::sync::CancellationToken;

/// Cheap to clone. All clones see the same state.
#[derive(Debug, Clone, Default)]
pub struct History(Arc<State>);

#[derive(Debug, Default)]
struct State {
    /// The current incarnation, or 0 if none is known yet.
    incarnation: AtomicU64,
    /// The incarnation to join after a restart, or 0 for none.
    next: AtomicU64,
    ended: CancellationToken,
    diverged: AtomicBool,
    set_aside: Mutex<Option<SetAside>>,
    recent_tails: Mutex<Option<SetAside>>,
    /// Locked while an incarnation is written to the data directory.
    storing: Mutex<()>,
}

impl History {
    /// Begins with the incarnation that is stored in the data directory, 0 for none.
    pub fn of(incarnation: u64) -> Self {
        let history = Self::default();
        history.0.incarnation.store(incarnation, Ordering::Release);
        history
    }

    /// The incarnation that this broker belongs to, 0 before it knows of any.
    pub fn incarnation(&self) -> u64 {
        self.0.incarnation.load(Ordering::Acquire)
    }

    /// Whether an image of this incarnation may be applied. A broker with no incarnation yet joins the first one that
    /// it sees.
    pub(crate) fn takes(&self, incarnation: u64) -> bool {
        let none = self.0.incarnation.compare_exchange(0, incarnation, Ordering::AcqRel, Ordering::Acquire);
        none.is_ok() || !self.is_foreign(incarnation)
    }

    /// Whether a controller of incarnation `theirs` must not be followed. If that incarnation succeeds this broker's,
    /// this also triggers the restart that joins it.
    fn is_foreign(&self, theirs: u64) -> bool {
        let ours = self.incarnation();
        let newer = ours != 0 && follows(theirs, ours);
        if newer && self.0.next.compare_exchange(0, theirs, Ordering::AcqRel, Ordering::Acquire).is_ok() {
            tracing::warn!(
                ours,
                theirs,
                "the cluster was recovered as a new incarnation: this broker restarts to join it"
            );
            self.0.ended.cancel();
        }
        ours != 0 && theirs != ours
    }

    /// Turns a refusal by a controller of another incarnation into "not reachable", so that the broker tries another
    /// controller instead of stopping.
    pub(crate) fn judge(&self, error: ApiError) -> ApiError {
        if error.code != ErrorCode::WrongIncarnation {
            return error;
        }
        let Ok(theirs) = error.limit.parse() else { return error };
        let ours = self.incarnation();
        if !self.is_foreign(theirs) {
            return error;
        }
        let text = format!("that controller is of incarnation {theirs}, this broker of {ours}");
        ApiError::new(ErrorCode::NotReachable, text)
    }

    /// Resolves when this broker has to start again, to join a new incarnation.
    pub async fn ended(&self) {
        self.0.ended.cancelled().await;
    }

    /// The incarnation to store in the data directory before this process ends, if it joins another one.
    pub fn next(&self) -> Option<u64> {
        Some(self.0.next.load(Ordering::Acquire)).filter(|next| *next > 0)
    }

    /// Stores an incarnation in the data directory, unless that has a later one. Blocks.
    ///
    /// A registration and an announcement may do this at the same moment, and the file permits only one writer.
    pub fn store(&self, data: &DataDir, incarnation: u64) -> Result<(), LogError> {
        let _storing = self.0.storing.lock();
        if data.incarnation()?.is_some_and(|stored| follows(stored, incarnation)) {
            return Ok(());
        }
        data.store_incarnation(incarnation)
    }

    /// The records of earlier incarnations that this broker has set aside, and that nobody has dismissed.
    pub fn set_aside(&self) -> Option<SetAside> {
        self.0.set_aside.lock().clone()
    }

    /// The records that this broker has truncated lately without knowing whether they were acknowledged.
    pub(crate) fn recent_tails(&self) -> Option<SetAside> {
        self.0.recent_tails.lock().clone()
    }

    pub(crate) fn report_recent_tails(&self, records: Option<SetAside>) {
        *self.0.recent_tails.lock() = records;
    }

    pub(crate) fn report_set_aside(&self, records: Option<SetAside>) {
        *self.0.set_aside.lock() = records;
    }

    pub(crate) fn set_diverged(&self, diverged: bool) {
        self.0.diverged.store(diverged, Ordering::Release);
    }

    /// Whether this broker's metadata history differs from the controllers'. While it does, no controller may renew the
    /// lease.
    pub(crate) fn is_diverged(&self) -> bool {
        self.0.diverged.load(Ordering::Acquire)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::metadata::recovery::next_incarnation;

    fn refusal(theirs: u64) -> ApiError {
        ApiError::bad(ErrorCode::WrongIncarnation, "incarnation", 1, theirs)
    }

    #[test]
    fn a_broker_follows_the_first_recovery_that_it_learns_of() {
        let (first, second) = (next_incarnation(1, 7), next_incarnation(1, 8));
        let history = History::default();
        assert!(history.takes(1) && history.takes(1));
        assert_eq!(history.judge(refusal(first)).code, ErrorCode::NotReachable);
        assert_eq!(history.judge(refusal(second)).code, ErrorCode::NotReachable);
        assert_eq!(history.next(), Some(first));
        assert!(!history.takes(first), "not by this process");

        let history = History::of(first);
        assert!(!history.takes(1) && !history.takes(second) && history.takes(first));
        assert_eq!(history.next(), None);
    }

    #[test]
    fn other_refusals_stay_as_they_are() {
        let refused = ApiError::new(ErrorCode::WrongCluster, "another");
        assert_eq!(History::of(1).judge(refused.clone()), refused);
    }
}
