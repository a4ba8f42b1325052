//! Controls when Raft checks its timers. By default openraft checks them five times per heartbeat interval, which
//! accounts for most of the CPU time of an idle quorum. Here, a leader is told when to send heartbeats, and a follower
//! checks its election timer only after three heartbeat intervals without a message from its leader. The election
//! timeout is at least four intervals, so this does not delay elections.

use super::member::Quorum;
use super::types::Lead;
use std::sync::Weak;
use std::time::Duration;
use tokio::time::Instant;

/// Missing heartbeats after which a follower checks its election timer again.
const SILENT_HEARTBEATS: u32 = 3;

/// What the pacing task should do now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Pace {
    heartbeat: bool,
    /// Let Raft check its timers by itself.
    tick: bool,
    /// Decide again after this time, or when the leader changes.
    again: Duration,
}

fn pace(leads: bool, silence: Option<Duration>, heartbeat: Duration) -> Pace {
    let patience = heartbeat * SILENT_HEARTBEATS;
    match silence.and_then(|silence| patience.checked_sub(silence)) {
        _ if leads => Pace { heartbeat: true, tick: false, again: heartbeat },
        Some(left) if !left.is_zero() => Pace { heartbeat: false, tick: false, again: left },
        _ => Pace { heartbeat: false, tick: true, again: heartbeat },
    }
}

impl Quorum {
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
    loop {
        let again = {
            let Some(quorum) = quorum.upgrade() else { return };
            let leads = matches!(*lead.borrow_and_update(), Lead::Me { .. });
            let heartbeat = Duration::from_millis(quorum.timers_to_lead().raft_heartbeat_ms);
            let silence = quorum.heard_leader.lock().map(|heard| heard.elapsed());
            let pace = pace(leads, silence, heartbeat);
            quorum.raft.runtime_config().tick(pace.tick);
            if pace.heartbeat && quorum.raft.trigger().heartbeat().await.is_err() {
                return;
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
    fn a_follower_checks_its_election_timer_only_after_silence() {
        assert_eq!(after(0), Pace { heartbeat: false, tick: false, again: Duration::from_millis(300) });
        assert_eq!(after(299), Pace { heartbeat: false, tick: false, again: Duration::from_millis(1) });
        for silent in [300, 301, 60_000] {
            assert_eq!(after(silent), Pace { heartbeat: false, tick: true, again: HEARTBEAT });
        }
        assert!(pace(false, None, HEARTBEAT).tick, "no leader was heard since the start");
    }

    #[test]
    fn a_leader_sends_heartbeats_whatever_it_heard_before() {
        for silence in [None, Some(Duration::ZERO), Some(Duration::from_secs(9))] {
            assert_eq!(pace(true, silence, HEARTBEAT), Pace { heartbeat: true, tick: false, again: HEARTBEAT });
        }
    }

    #[test]
    fn timers_are_checked_before_the_shortest_election_timeout() {
        for rtt in [1, 20, 400] {
            let timers = protocol::timers::Timers::from_rtt(rtt);
            assert!(timers.raft_heartbeat_ms * u64::from(SILENT_HEARTBEATS) < timers.election_min_ms);
        }
    }
}
