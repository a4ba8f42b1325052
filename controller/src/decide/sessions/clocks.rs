//! Estimates the current time from the wall clocks of all nodes, because any one of them may be wrong, and notices when all of them leap.

use crate::decide::command::Now;
use crate::decide::limits::{BROKERS_MAX, CLOCK_AHEAD_MS_MAX, CLOCK_HEARD_MS_MAX};
use protocol::ids::{BrokerId, ControllerId, Millis, TopicId};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::time::{ClockReading, ClusterClock};
use std::collections::BTreeMap;

/// The node that a reported wall clock belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClockOwner {
    Controller(ControllerId),
    Broker(BrokerId),
}

/// The wall clocks of other nodes.
#[derive(Debug, Clone, Default)]
pub(in crate::decide) struct Clocks {
    /// Each clock minus this controller's monotonic clock, and when it was reported.
    offsets: BTreeMap<ClockOwner, (i64, Millis)>,
    cluster: ClusterClock,
    /// Deleted topics whose deletion time seems to be in the future: that time, and when this controller first saw the
    /// deletion, on its monotonic clock.
    future_deletions: BTreeMap<TopicId, (Millis, Millis)>,
}

fn signed(ms: Millis) -> i64 {
    i64::try_from(ms).unwrap_or(i64::MAX)
}

/// The lower and the upper median of this controller's clock and those with these offsets.
fn medians(offsets: impl Iterator<Item = i64>, now: Now) -> (Millis, Millis) {
    let others = offsets.map(|offset| offset.saturating_add(signed(now.mono)));
    let mut clocks: Vec<i64> = others.chain([signed(now.wall)]).collect();
    clocks.sort_unstable();
    let at = |index: usize| clocks.get(index).map_or(now.wall, |ms| u64::try_from(*ms).unwrap_or(0));
    (at((clocks.len() - 1) / 2), at(clocks.len() / 2))
}

impl Clocks {
    /// Records that another node's clock showed `wall` at the monotonic time `now`. 0 means that it was not reported.
    pub(super) fn set(&mut self, owner: ClockOwner, wall: Millis, now: Millis) {
        if wall > 0 && (self.offsets.len() < BROKERS_MAX || self.offsets.contains_key(&owner)) {
            self.offsets.insert(owner, (signed(wall).saturating_sub(signed(now)), now));
        }
    }

    pub(super) fn forget(&mut self, owner: ClockOwner) {
        self.offsets.remove(&owner);
    }

    /// The lower and the upper median of all clocks, this controller's included. They are equal if the number of clocks is odd.
    fn medians(&self, now: Now) -> (Millis, Millis) {
        medians(self.offsets.values().map(|(offset, _)| *offset), now)
    }

    /// The same among the nodes that have reported lately. None if there are none.
    fn recent_medians(&self, now: Now) -> Option<(i64, i64)> {
        let recent = self.offsets.values().filter(|(_, at)| now.mono.saturating_sub(*at) <= CLOCK_HEARD_MS_MAX);
        let mut offsets = recent.map(|(offset, _)| *offset).peekable();
        offsets.peek()?;
        let (low, high) = medians(offsets, now);
        Some((signed(low), signed(high)))
    }

    /// Notes a leap of the clocks. Call it before anything is decided at this time.
    pub(in crate::decide) fn follow(&mut self, image: &MetadataImage, now: Now) {
        self.cluster.take(image.cluster.clock.as_ref(), now.mono);
        if let Some((low, high)) = self.recent_medians(now) {
            self.cluster.follow(low, high, now.mono);
        }
    }

    /// The reading to store, if one is due.
    pub(in crate::decide) fn reading_due(&self, now: Now) -> Option<ClockReading> {
        let (low, high) = self.recent_medians(now)?;
        self.cluster.reading_due(low, high, now.mono)
    }

    /// The time by which something expires that lasts so long. Gaps in the cluster's time do not advance it.
    pub(super) fn time_for(&self, lifetime: Millis, time: Millis) -> Millis {
        u64::try_from(self.cluster.gaps().time_for(lifetime, signed(time))).unwrap_or(0)
    }

    /// A time that has certainly been reached, even if one clock is wrong. None if no other node's clock is known yet.
    pub(super) fn time_passed(&self, now: Now) -> Option<Millis> {
        (!self.offsets.is_empty()).then(|| self.medians(now).0)
    }

    /// Topics that were deleted at least `grace` ago. If a deletion is dated in the future, the time since this
    /// controller first saw it counts.
    pub(in crate::decide) fn deleted_for(&mut self, image: &MetadataImage, grace: Millis, now: Now) -> Vec<TopicId> {
        self.follow(image, now);
        let (time, gaps) = (self.time_passed(now), self.cluster.gaps());
        let known = std::mem::take(&mut self.future_deletions);
        let mut found = Vec::new();
        for topic in image.topics.deleted() {
            let Some(date) = topic.deleted_ms() else { continue };
            let age = time.and_then(|time| u64::try_from(gaps.age(signed(date), signed(time))).ok());
            let passed = age.unwrap_or_else(|| {
                // A topic that was restored and deleted again has another date.
                let before = known.get(&topic.id).filter(|(known, _)| *known == date);
                let seen = before.map_or(now.mono, |(_, seen)| *seen);
                self.future_deletions.insert(topic.id, (date, seen));
                now.mono.saturating_sub(seen)
            });
            if passed >= grace {
                found.push(topic.id);
            }
        }
        found
    }

    /// The timestamp to record for an event at which this controller's clock showed `read`. It is corrected if the other nodes' clocks
    /// disagree.
    pub(in crate::decide) fn date(&self, now: Now, read: Millis) -> Millis {
        let median = self.medians(now).1;
        let agrees = self.offsets.is_empty() || read.abs_diff(median) <= CLOCK_AHEAD_MS_MAX;
        if agrees { read } else { median }
    }

    /// Like [`Self::date`], but if the clocks are evenly split, this controller's decides, unless it is behind the cluster's time.
    pub(in crate::decide) fn event_date(&self, now: Now, read: Millis) -> Millis {
        let (low, high) = self.medians(now);
        let date = if (low..=high).contains(&read) { read } else { self.date(now, read) };
        let reached = self.cluster.time(now.mono).and_then(|ms| u64::try_from(ms).ok()).unwrap_or(0).min(high);
        if reached.saturating_sub(date) > CLOCK_AHEAD_MS_MAX { reached } else { date }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Millis = 3_600_000;
    const NOW: Now = Now { mono: 50_000, wall: 500 * HOUR };

    /// What a controller knows of brokers with these clocks.
    fn clocks(others: &[Millis]) -> Clocks {
        let mut clocks = Clocks::default();
        for (id, wall) in (1..).zip(others) {
            clocks.set(ClockOwner::Broker(BrokerId(id)), *wall, NOW.mono);
        }
        clocks
    }

    #[test]
    fn one_wrong_clock_makes_no_time_pass_early() {
        let (early, right, late) = (NOW.wall - 48 * HOUR, NOW.wall, NOW.wall + 48 * HOUR);
        for (others, passed) in [
            (&[0][..], None),
            (&[], None),
            (&[right], Some(right)),
            (&[early], Some(early)),
            (&[late], Some(right)),
            (&[early, early], Some(early)),
            (&[early, right], Some(right)),
            (&[late, right, right], Some(right)),
        ] {
            assert_eq!(clocks(others).time_passed(NOW), passed, "{others:?}");
        }
        let later = Now { mono: NOW.mono + HOUR, wall: late };
        assert_eq!(clocks(&[right, right]).time_passed(later), Some(right + HOUR), "its own clock was set meanwhile");
    }

    #[test]
    fn the_only_controller_does_not_date_an_election_by_a_clock_that_has_gone_back() {
        let (mut clocks, behind) = (clocks(&[NOW.wall]), Now { wall: HOUR, ..NOW });
        clocks.follow(&MetadataImage::default(), NOW);
        clocks.follow(&MetadataImage::default(), behind);
        assert_eq!(clocks.event_date(behind, behind.wall), NOW.wall);
    }

    #[test]
    fn the_clocks_of_silent_nodes_do_not_hide_a_leap() {
        let (mut clocks, later) = (clocks(&[NOW.wall; 3]), Now { mono: NOW.mono + HOUR, wall: NOW.wall + 9 * HOUR });
        clocks.follow(&MetadataImage::default(), NOW);
        clocks.set(ClockOwner::Broker(BrokerId(1)), later.wall, later.mono);
        clocks.follow(&MetadataImage::default(), later);
        assert_eq!(clocks.time_for(24 * HOUR, later.wall), NOW.wall + HOUR);
    }

    #[test]
    fn a_date_from_a_wrong_clock_is_corrected() {
        let (right, wrong) = (NOW.wall, Now { wall: 0, ..NOW });
        assert_eq!(clocks(&[]).date(wrong, 0), 0, "there is no other clock");
        assert_eq!(clocks(&[right]).date(wrong, 0), right);
        assert_eq!(clocks(&[right, right]).date(wrong, 0), right);
        assert_eq!(clocks(&[right + 7, right]).date(NOW, right - 5), right - 5, "unchanged, since it is about right");
        assert_eq!(clocks(&[right, right]).event_date(wrong, 0), right);
        assert_eq!(clocks(&[right + 48 * HOUR]).event_date(NOW, right), right, "either clock may be wrong");
    }
}
