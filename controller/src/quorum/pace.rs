//! Times a leader's heartbeats and a follower's early election. openraft's heartbeat timer is off: a leader is told when
//! to send heartbeats, so that they follow the member with the shortest timers, and share a wake-up with its other
//! periodic work. A follower looks for its leader only after three heartbeat intervals without a message from it. The
//! lease lasts at least four intervals, so this does not delay elections.
//!
//! Raft waits out the leader's lease, and then an election timeout in case the leader is only slow. A follower skips
//! the second wait if connections to the leader fail outright. That is safe whatever the cause: it begins with a
//! pre-vote, and no voter grants one before the lease has ended.

use super::member::Quorum;
use super::types::{Lead, VoterId};
use protocol::timers::Timers;
use std::sync::Weak;
use std::time::Duration;
use tokio::time::Instant;

/// Missing heartbeats after which a follower considers standing early.
const SILENT_HEARTBEATS: u32 = 3;

/// What the pacing task should do now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Pace {
    heartbeat: bool,
    /// The leader is silent, or none was heard yet.
    silent: bool,
    /// Decide again after this time, or when the leader changes.
    again: Duration,
}

fn pace(leads: bool, silence: Option<Duration>, heartbeat: Duration) -> Pace {
    let patience = heartbeat * SILENT_HEARTBEATS;
    match silence.and_then(|silence| patience.checked_sub(silence)) {
        _ if leads => Pace { heartbeat: true, silent: false, again: heartbeat },
        Some(left) if !left.is_zero() => Pace { heartbeat: false, silent: false, again: left },
        _ => Pace { heartbeat: false, silent: true, again: heartbeat },
    }
}

/// The silence after which a follower may stand early. The followers take turns, a heartbeat interval apart, so that they
/// do not split the vote. The first waits a little longer than the lease, because the others may have heard the leader
/// later.
fn early_turn(timers: &Timers, me: VoterId, followers: impl Iterator<Item = VoterId>) -> Duration {
    let heartbeat = Duration::from_millis(timers.raft_heartbeat_ms);
    let first = Duration::from_millis(timers.election_max_ms) + heartbeat / 4;
    followers.filter(|other| *other < me).fold(first, |turn, _| turn + heartbeat)
}

impl Quorum {
    /// Stands for election if this follower's turn has come, and the leader that it last heard at `heard` is
    /// unreachable. Returns the time until its turn, or None if nothing is left to do about this silence.
    async fn stand_early(&self, heard: Instant) -> Option<Duration> {
        let lead = self.lead.borrow().clone();
        let Lead::Other { voter: leader, node, .. } = &lead else { return None };
        let followers = self.status().voters.into_iter().map(|member| member.voter).filter(|voter| voter != leader);
        let left = early_turn(&self.timers, self.me, followers).saturating_sub(heard.elapsed());
        if !left.is_zero() {
            return Some(left);
        }
        let deadline = Duration::from_millis(self.timers.raft_heartbeat_ms);
        let is_gone = !self.is_disk_full() && self.peers.is_unreachable(*leader, node, deadline).await;
        // Another follower may have stood meanwhile.
        let is_unchanged = *self.lead.borrow() == lead;
        if is_gone && is_unchanged {
            tracing::info!(%leader, "the leader is silent and unreachable: standing for election");
            let _raft_may_have_stopped = self.raft.trigger().elect(true).await;
        }
        None
    }

    /// The next moment at which a leader sends heartbeats. Other periodic work of a leader is best done at the same moment, so that a
    /// thread wakes only once.
    pub fn next_heartbeat(&self) -> Instant {
        let heartbeat = self.timers_to_lead().raft_heartbeat_ms.max(1);
        let passed = u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.started + Duration::from_millis((passed / heartbeat + 1).saturating_mul(heartbeat))
    }
}

pub(super) async fn keep(quorum: Weak<Quorum>) {
    let Some(mut lead) = quorum.upgrade().map(|quorum| quorum.lead()) else { return };
    // The leader's last message before the latest silence that `stand_early` has dealt with.
    let mut dealt_with = None;
    loop {
        let again = {
            let Some(quorum) = quorum.upgrade() else { return };
            let leads = matches!(*lead.borrow_and_update(), Lead::Me { .. });
            let heartbeat = Duration::from_millis(quorum.timers_to_lead().raft_heartbeat_ms);
            let heard = *quorum.heard_leader.lock();
            let mut pace = pace(leads, heard.map(|heard| heard.elapsed()), heartbeat);
            if pace.heartbeat && quorum.raft.trigger().heartbeat().await.is_err() {
                return;
            }
            if let Some(heard) = heard.filter(|_| pace.silent && heard != dealt_with) {
                match quorum.stand_early(heard).await {
                    Some(left) => pace.again = pace.again.min(left),
                    None => dealt_with = Some(heard),
                }
            }
            if leads { quorum.next_heartbeat() } else { Instant::now() + pace.again }
        };
        tokio::select! {
            () = tokio::time::sleep_until(again) => {}
            changed = lead.changed() => if changed.is_err() { return },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEARTBEAT: Duration = Duration::from_millis(100);

    fn after(silent_ms: u64) -> Pace {
        pace(false, Some(Duration::from_millis(silent_ms)), HEARTBEAT)
    }

    #[test]
    fn a_follower_looks_for_its_leader_only_after_silence() {
        assert_eq!(after(0), Pace { heartbeat: false, silent: false, again: Duration::from_millis(300) });
        assert_eq!(after(299), Pace { heartbeat: false, silent: false, again: Duration::from_millis(1) });
        for silent in [300, 301, 60_000] {
            assert_eq!(after(silent), Pace { heartbeat: false, silent: true, again: HEARTBEAT });
        }
        assert!(pace(false, None, HEARTBEAT).silent, "no leader was heard since the start");
    }

    #[test]
    fn a_leader_sends_heartbeats_whatever_it_heard_before() {
        for silence in [None, Some(Duration::ZERO), Some(Duration::from_secs(9))] {
            assert_eq!(pace(true, silence, HEARTBEAT), Pace { heartbeat: true, silent: false, again: HEARTBEAT });
        }
    }

    #[test]
    fn followers_stand_early_in_turns_and_only_after_the_lease() {
        let voter = |id| VoterId { id, ..VoterId::default() };
        let timers = Timers::default();
        let turns = [1, 3, 4].map(|me| early_turn(&timers, voter(me), [1, 3, 4].into_iter().map(voter)).as_millis());
        assert_eq!(turns, [525, 625, 725]);
        assert!(turns[0] > u128::from(timers.election_max_ms));
    }

    #[test]
    fn silence_is_noticed_before_the_shortest_election_timeout() {
        for rtt in [1, 20, 400] {
            let timers = Timers::from_rtt(rtt);
            assert!(timers.raft_heartbeat_ms * u64::from(SILENT_HEARTBEATS) < timers.election_min_ms);
        }
    }
}
