//! Tracks who leads, decides whether this member stands for election, and hands leadership over. A member does not
//! stand right after its start, or with a nearly full disk. A leader that is stopping or whose disk fills up hands over
//! if another voter agrees to lead.

use super::halt::Halt;
use super::member::Quorum;
use super::transport::Call;
use super::types::{Lead, TypeConfig, VoterId};
use crate::limits::{DISK_CHECK, DISK_FLOOR_BYTES, DISK_WRITE_FLOOR_BYTES, LEADERLESS_CHECKS, STOP_DEADLINE};
use bytes::Bytes;
use log::storage::Storage;
use log::storage::reserve::Reserve;
use openraft::RaftMetrics;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::type_config::alias::WatchReceiverOf;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

/// Publishes who leads. Halts if Raft stops by itself.
pub(super) async fn watch_lead(
    me: VoterId,
    mut metrics: WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>,
    lead: watch::Sender<Lead>,
    stopping: CancellationToken,
    halt: Halt,
) {
    loop {
        let (now, fatal) = {
            let seen = metrics.borrow_watched();
            (lead_of(me, &seen), seen.running_state.as_ref().err().map(ToString::to_string))
        };
        let changed = lead.send_if_modified(|held| {
            let changed = *held != now;
            held.clone_from(&now);
            changed
        });
        if changed {
            metrics::counter!(crate::metrics::LEADER_CHANGES).increment(1);
            tracing::info!(lead = ?now, "quorum leadership");
        }
        if let Some(reason) = fatal
            && !stopping.is_cancelled()
        {
            halt.now(&format!("raft stopped: {reason}"));
            return;
        }
        if metrics.changed().await.is_err() {
            return;
        }
    }
}

fn lead_of(me: VoterId, metrics: &RaftMetrics<TypeConfig>) -> Lead {
    let term = metrics.current_term;
    match metrics.current_leader {
        _ if metrics.running_state.is_err() => Lead::Nobody,
        Some(voter) if voter == me && metrics.state.is_leader() => Lead::Me { term },
        Some(voter) if voter != me => match metrics.membership_config.membership().get_node(&voter) {
            Some(node) => Lead::Other { term, voter, node: node.clone() },
            None => Lead::Nobody,
        },
        _ => Lead::Nobody,
    }
}

impl Quorum {
    /// Among the voters that agree to lead, the one with the longest replicated log. Voters are asked first because a
    /// hand-over that nobody accepts costs an election timeout: this node stops writing in its term as soon as it
    /// begins a hand-over.
    async fn successor(&self) -> Option<VoterId> {
        let deadline = Duration::from_millis(self.timers.election_min_ms);
        let others = self.status().voters.into_iter().filter(|v| v.voter != self.me && v.matched.is_some());
        let asked = others.map(|v| async move {
            match self.peers.ask::<()>(v.voter, &v.node, Call::WouldLead, Bytes::new(), deadline).await {
                Ok(()) => Some((v.matched, v.voter)),
                Err(error) => {
                    tracing::info!(voter = %v.voter, %error, "a voter would not take leadership over");
                    None
                }
            }
        });
        let willing = futures_util::future::join_all(asked).await.into_iter().flatten();
        willing.max().map(|(_, voter)| voter)
    }

    /// If this node leads, hands leadership to a voter that agrees to lead. Without one it keeps leading.
    pub(super) async fn hand_over(&self) {
        let mut lead = self.lead.clone();
        let Lead::Me { term } = *lead.borrow() else { return };
        let Some(successor) = self.successor().await else { return };
        if *lead.borrow() != (Lead::Me { term }) {
            return;
        }
        // Give up the lease first: the voters may forget it as soon as they get the first message of the hand-over.
        self.freshness.leave(term);
        if self.raft.trigger().transfer_leader(successor).await.is_err() {
            return;
        }
        let given = lead.wait_for(|lead| !matches!(lead, Lead::Me { .. }));
        if tokio::time::timeout(STOP_DEADLINE, given).await.is_err() {
            tracing::warn!(%successor, "leadership was not taken over in time");
        }
    }

    /// Measures free space, and creates the reserve file if there is room for it. Returns whether the disk is nearly full.
    fn check_disk(&self, storage: &dyn Storage, reserve: &Reserve, dir: &Path) -> bool {
        let free = storage.free_space(dir);
        if let (Ok(free), Ok(total)) = (&free, storage.total_space(dir)) {
            self.resource_usage.set_disk(*free, total);
        }
        self.refuses_writes.store(free.as_ref().is_ok_and(|free| *free < DISK_WRITE_FLOOR_BYTES), Ordering::SeqCst);
        let full = free.as_ref().is_ok_and(|free| *free < DISK_FLOOR_BYTES);
        if full != self.disk_full.swap(full, Ordering::SeqCst) {
            tracing::warn!(?free, full, floor = DISK_FLOOR_BYTES, "free space on the controller's disk");
        }
        if !reserve.is_held()
            && free.as_ref().is_ok_and(|free| *free >= 2 * DISK_FLOOR_BYTES)
            && let Err(error) = reserve.hold()
        {
            tracing::warn!(%error, "the file that reserves disk space cannot be created");
        }
        full
    }
}

/// Lets this member stand for election once its first maximum election timeout has passed, and as long as its disk has room. If there has
/// been no leader for a while, all disks are presumably full. The member then stands anyway, because deleting topics to free space needs a
/// leader.
pub(super) async fn manage_candidacy(
    quorum: Weak<Quorum>,
    storage: Arc<dyn Storage>,
    reserve: Arc<Reserve>,
    dir: PathBuf,
) {
    let mut checks = tokio::time::interval(DISK_CHECK);
    checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let Some(wait) = quorum.upgrade().map(|q| Duration::from_millis(q.timers.election_max_ms)) else { return };
    tokio::time::sleep(wait).await;
    let (mut stands, mut leaderless) = (false, 0);
    loop {
        let Some(quorum) = quorum.upgrade() else { return };
        let full = quorum.check_disk(&*storage, &reserve, &dir);
        leaderless = if *quorum.lead.borrow() == Lead::Nobody { leaderless + 1 } else { 0 };
        let fit = !full || leaderless >= LEADERLESS_CHECKS;
        if stands != fit {
            stands = fit;
            quorum.raft.runtime_config().elect(stands);
        }
        if full {
            quorum.hand_over().await;
        }
        drop(quorum);
        checks.tick().await;
    }
}
