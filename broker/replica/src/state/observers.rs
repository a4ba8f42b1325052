//! What a leader does differently for observers. They follow like any replica, but no request waits for them, so they
//! may be far behind without the image showing it.

use super::leader::Leadership;
use super::positions::Follower;
use super::{Replica, Role};
use crate::limits::OBSERVER_CHOSEN_LAG_MS_MAX;
use protocol::ids::{BrokerId, Millis};

impl Leadership {
    /// Whether this is an observer that is still copying the records from before it was added. Only these are
    /// throttled. If later ones were too, an observer could never catch up with producers that exceed the throttle.
    pub(super) fn is_new_observer(&self, id: BrokerId) -> bool {
        self.view.is_observer(id) && self.positions.get(id).is_some_and(Follower::has_backlog)
    }
}

impl Replica {
    /// The observers to which this leader may send consumers, each with the time until which that holds if nothing more
    /// is appended or acknowledged. The time may have passed.
    pub fn current_observers(&self) -> Vec<(BrokerId, Millis)> {
        let Role::Leader(leadership) = &self.role else { return Vec::new() };
        let current = |(id, follower): (BrokerId, &Follower)| {
            // A follower counts as caught up when it is added and when the leadership begins, whatever it holds.
            let has_caught_up = follower.reported?.log_end >= leadership.epoch_start && !follower.has_backlog();
            let until = match follower.is_caught_up(leadership.synced_only(), self.own.log.end) {
                true => Millis::MAX,
                false => follower.caught_up_at.saturating_add(OBSERVER_CHOSEN_LAG_MS_MAX),
            };
            has_caught_up.then_some((id, until))
        };
        leadership.positions.iter().filter(|(id, _)| leadership.view.is_observer(*id)).filter_map(current).collect()
    }
}
