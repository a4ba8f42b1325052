//! Leaders to which this broker has just lost its replication stream. Until a successor is elected, clients should not
//! be sent to them again, because they would notice the failure only a second later.

use parking_lot::Mutex;
use protocol::ids::BrokerId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

use crate::limits::{LOST_LEADER_AGAIN_MS_MIN, LOST_LEADER_MS_MAX};

#[derive(Debug)]
struct Loss {
    since: Instant,
    is_back: bool,
}

#[derive(Debug, Default)]
pub struct LostLeaders(Mutex<BTreeMap<BrokerId, Loss>>);

impl LostLeaders {
    /// Records that a stream to this leader has ended. Repeated losses do not restart the timer, because a flapping
    /// stream is no evidence that the leader is dead.
    pub(crate) fn lost(&self, leader: BrokerId, now: Instant) {
        let mut losses = self.0.lock();
        let loss = losses.entry(leader).or_insert(Loss { since: now, is_back: false });
        if now.saturating_duration_since(loss.since) >= Duration::from_millis(LOST_LEADER_AGAIN_MS_MIN) {
            loss.since = now;
        }
        loss.is_back = false;
    }

    /// Records that a stream to this leader is up again.
    pub(crate) fn found(&self, leader: BrokerId) {
        if let Some(loss) = self.0.lock().get_mut(&leader) {
            loss.is_back = true;
        }
    }

    /// The leaders that may be dead although the image still lists them. The suspicion expires after
    /// `LOST_LEADER_MS_MAX`: if no successor was elected by then, other nodes can still reach the leader.
    pub fn just_now(&self, now: Instant) -> BTreeSet<BrokerId> {
        let patience = Duration::from_millis(LOST_LEADER_MS_MAX);
        let is_lost = |loss: &Loss| !loss.is_back && now.saturating_duration_since(loss.since) < patience;
        self.0.lock().iter().filter(|(_, loss)| is_lost(loss)).map(|(leader, _)| *leader).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_is_lost_until_it_is_found_or_nobody_else_was_elected_for_long() {
        let (leaders, now) = (LostLeaders::default(), Instant::now());
        let later = now + Duration::from_millis(LOST_LEADER_MS_MAX);
        let [one, two] = [1, 2].map(BrokerId);
        leaders.lost(one, now);
        leaders.lost(two, now);
        leaders.found(two);
        assert_eq!(leaders.just_now(now), [one].into());
        assert_eq!(leaders.just_now(later), [].into());
    }

    #[test]
    fn a_leader_whose_streams_keep_ending_is_not_taken_for_dead_again_and_again() {
        let (leaders, now, one) = (LostLeaders::default(), Instant::now(), BrokerId(1));
        let [soon, long] = [LOST_LEADER_MS_MAX, LOST_LEADER_AGAIN_MS_MIN].map(|ms| now + Duration::from_millis(ms));
        leaders.lost(one, now);
        leaders.found(one);
        leaders.lost(one, soon);
        assert_eq!(leaders.just_now(soon), [].into());
        leaders.lost(one, long);
        assert_eq!(leaders.just_now(long), [one].into());
    }
}
