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

    /// The lower and the upper median of the clocks, this controller's included. They are equal if the number of clocks is odd.
    /// Dates, ages and gaps must all go by the same clocks. Those of nodes that have fallen silent while others report are left out.
    fn medians(&self, now: Now) -> (Millis, Millis) {
        let newest = self.offsets.values().map(|(_, at)| *at).max().unwrap_or(0);
        let recent = self.offsets.values().filter(|(_, at)| newest - *at <= CLOCK_HEARD_MS_MAX);
        let others = recent.map(|(offset, _)| offset.saturating_add(signed(now.mono)));
        let mut clocks: Vec<i64> = others.chain([signed(now.wall)]).collect();
        clocks.sort_unstable();
        let at = |index: usize| clocks.get(index).map_or(now.wall, |ms| u64::try_from(*ms).unwrap_or(0));
        (at((clocks.len() - 1) / 2), at(clocks.len() / 2))
    }

    /// The same, or None if no other node's clock is known yet.
    fn bounds(&self, now: Now) -> Option<(Millis, Millis)> {
        (!self.offsets.is_empty()).then(|| self.medians(now))
    }

    /// The time up to which the gaps are known.
    fn cluster_time(&self, now: Now) -> Option<Millis> {
        self.cluster.time(now.mono).and_then(|ms| u64::try_from(ms).ok())
    }

    /// Notes a leap of the clocks. Call it before anything is decided at this time.
    pub(in crate::decide) fn follow(&mut self, image: &MetadataImage, now: Now) {
        self.cluster.take(image.cluster.clock.as_ref(), now.mono);
        if let Some((low, high)) = self.bounds(now) {
            self.cluster.follow(signed(low), signed(high), now.mono);
        }
    }

    /// The reading to store, if one is due.
    pub(in crate::decide) fn reading_due(&self, now: Now) -> Option<ClockReading> {
        let (low, high) = self.bounds(now)?;
        self.cluster.reading_due(signed(low), signed(high), now.mono)
    }

    /// The time by which something expires that lasts so long. Gaps in the cluster's time do not advance it, and neither does a leap that
    /// has yet to be noted as one.
    pub(super) fn time_for(&self, lifetime: Millis, now: Now) -> Millis {
        let latest = self.cluster_time(now).map_or(Millis::MAX, |ms| ms.saturating_add(CLOCK_AHEAD_MS_MAX));
        let time = self.medians(now).0.min(latest);
        u64::try_from(self.cluster.gaps().time_for(lifetime, signed(time))).unwrap_or(0)
    }

    /// A time that has certainly been reached, even if one clock is wrong. None if no other node's clock is known yet.
    fn time_passed(&self, now: Now) -> Option<Millis> {
        self.bounds(now).map(|(low, _)| low)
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
    /// disagree, or if it is behind the cluster's time.
    pub(in crate::decide) fn date(&self, now: Now, read: Millis) -> Millis {
        let median = self.medians(now).1;
        let agrees = self.offsets.is_empty() || read.abs_diff(median) <= CLOCK_AHEAD_MS_MAX;
        self.caught_up(now, if agrees { read } else { median })
    }

    /// Like [`Self::date`], but if the clocks are evenly split, this controller's decides, unless it is behind the cluster's time.
    pub(in crate::decide) fn event_date(&self, now: Now, read: Millis) -> Millis {
        let (low, high) = self.medians(now);
        if (low..=high).contains(&read) { self.caught_up(now, read) } else { self.date(now, read) }
    }

    /// The date, or the cluster's time if the date is behind that. This controller's clock alone cannot take the cluster's time back.
    fn caught_up(&self, now: Now, date: Millis) -> Millis {
        let latest = self.bounds(now).map_or(Millis::MAX, |(_, high)| high);
        let reached = self.cluster_time(now).unwrap_or(0).min(latest);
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
        assert_eq!(clocks.time_for(24 * HOUR, later), NOW.wall + HOUR);
        assert_eq!(clocks.time_passed(later), Some(later.wall), "ages would stand still in the gap");
        assert_eq!(clocks.date(later, later.wall), later.wall, "a date in the gap would age from the gap's end");
    }

    #[test]
    fn the_clocks_of_silent_nodes_age_nothing_once_a_leap_is_taken_back() {
        let (image, mut clocks) = (MetadataImage::default(), clocks(&[NOW.wall; 5]));
        clocks.follow(&image, NOW);
        let ahead = Now { wall: NOW.wall + 100 * HOUR, ..NOW };
        (1..=5).for_each(|id| clocks.set(ClockOwner::Broker(BrokerId(id)), ahead.wall, ahead.mono));
        clocks.follow(&image, ahead);
        let corrected = Now { mono: NOW.mono + HOUR, wall: NOW.wall + HOUR };
        clocks.set(ClockOwner::Broker(BrokerId(1)), corrected.wall, corrected.mono);
        clocks.follow(&image, corrected);
        assert_eq!(clocks.time_passed(corrected), Some(corrected.wall));
    }

    #[test]
    fn a_controller_that_has_heard_no_other_clock_goes_by_the_stored_reading() {
        let (mut image, mut clocks) = (MetadataImage::default(), clocks(&[]));
        image.cluster.clock = Some(ClockReading { at_ms: signed(NOW.wall), gaps: Vec::new() });
        let (behind, ahead) = (Now { wall: HOUR, ..NOW }, Now { wall: 2 * NOW.wall, ..NOW });
        clocks.follow(&image, behind);
        assert_eq!([clocks.date(behind, behind.wall), clocks.event_date(behind, behind.wall)], [NOW.wall; 2]);
        assert_eq!(clocks.time_for(HOUR, ahead), NOW.wall + CLOCK_AHEAD_MS_MAX);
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
