//! The cluster's record of which wall time has really passed (docs/decisions/0030-time-that-has-passed.md).
//!
//! Whatever expires is dated by wall clocks, and all of those may leap at once. So nodes compare them with their monotonic clocks, and
//! note each stretch of wall time that they have not seen pass as a [`Gap`]. No gap adds to an age. The active controller stores its gaps
//! with a [`ClockReading`], from which every node goes on after a restart.
//!
//! Never: tells a leap from a time in which the cluster was switched off. Both look the same from inside.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use super::cluster::ClusterImage;
use super::legality::{Verdict, ensure};
use crate::ids::Millis;
use crate::limits::{CLOCK_GAPS_MAX, CLOCK_READING_AGE_MS_MAX, CLOCK_READING_INTERVAL_MS, CLOCK_STEP_MS};

/// A stretch of wall time that nobody has seen pass, in ms since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct Gap {
    /// Where it begins.
    pub from_ms: i64,
    /// Where it ends.
    pub to_ms: i64,
}

impl Gap {
    const EMPTY: Self = Self { from_ms: 0, to_ms: 0 };

    /// How much time it leaves out.
    pub const fn length_ms(self) -> i64 {
        self.to_ms.saturating_sub(self.from_ms)
    }

    /// The part before this time. None if there is none.
    fn before(self, ms: i64) -> Option<Self> {
        Some(Self { to_ms: self.to_ms.min(ms), ..self }).filter(|part| part.length_ms() > 0)
    }
}

/// The wall time at which the active controller wrote this, and the gaps before it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct ClockReading {
    /// In ms since 1970.
    pub at_ms: i64,
    /// Oldest first.
    pub gaps: Vec<Gap>,
}

impl ClockReading {
    pub(super) fn check(&self) -> Verdict {
        let bounds = self.gaps.iter().flat_map(|gap| [gap.from_ms, gap.to_ms]);
        let is_ordered = std::iter::once(0).chain(bounds).chain([self.at_ms]).is_sorted();
        ensure(is_ordered && self.gaps.len() <= CLOCK_GAPS_MAX, || {
            format!("a clock reading with {} gaps: too many, or out of order", self.gaps.len())
        })
    }
}

impl ClusterImage {
    /// When something expires that lasts so long from this date, unless another gap follows. In ms since 1970.
    pub fn expiry_of(&self, date_ms: u64, lifetime_ms: Millis) -> u64 {
        let gaps = self.clock.iter().flat_map(|reading| &reading.gaps);
        gaps.fold(date_ms.saturating_add(lifetime_ms), |end_ms, gap| {
            let from_ms = gap.from_ms.unsigned_abs().max(date_ms);
            let skipped_ms = if from_ms < end_ms { gap.to_ms.unsigned_abs().saturating_sub(from_ms) } else { 0 };
            end_ms.saturating_add(skipped_ms)
        })
    }
}

/// The known gaps, oldest first. Unused places are empty gaps, so that the time of a step can be copied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Gaps([Gap; CLOCK_GAPS_MAX]);

impl Gaps {
    /// All time has been seen to pass.
    pub const NONE: Self = Self([Gap::EMPTY; CLOCK_GAPS_MAX]);

    /// From gaps that are in order. If there are too many, some are joined, which makes nothing older.
    pub fn of(gaps: impl IntoIterator<Item = Gap>) -> Self {
        let mut gaps: Vec<Gap> = gaps.into_iter().collect();
        while gaps.len() > CLOCK_GAPS_MAX {
            let index = cheapest_to_join(&gaps);
            let moved = gaps.remove(index).length_ms();
            gaps[index].from_ms = gaps[index].from_ms.saturating_sub(moved);
        }
        Self(std::array::from_fn(|index| gaps.get(index).copied().unwrap_or(Gap::EMPTY)))
    }

    fn before(&self, ms: i64) -> impl DoubleEndedIterator<Item = Gap> {
        self.0.iter().filter_map(move |gap| gap.before(ms))
    }

    /// The time that has been seen to pass between a date and `now_ms`. Negative if the date lies in the future.
    pub fn age(&self, date_ms: i64, now_ms: i64) -> i64 {
        let since_date = |gap: Gap| gap.to_ms.saturating_sub(gap.from_ms.max(date_ms)).max(0);
        self.before(now_ms).map(since_date).fold(now_ms.saturating_sub(date_ms), i64::saturating_sub)
    }

    /// The time to use in place of `now_ms` for something that expires at its date plus `lifetime_ms`.
    pub fn time_for(&self, lifetime_ms: Millis, now_ms: i64) -> i64 {
        self.before(now_ms).rev().fold(now_ms, |time, gap| {
            let is_within = gap.to_ms > time.saturating_sub_unsigned(lifetime_ms);
            if is_within { time.saturating_sub(gap.length_ms()) } else { time }
        })
    }
}

/// The gap that is best joined with the next one. Dates between the two then seem younger: by at most its length, and by at most the time
/// that has passed before and after it. That error is weighed against their age, so that recent dates stay exact.
fn cheapest_to_join(gaps: &[Gap]) -> usize {
    let passed_after = |index: usize| gaps[index + 1].from_ms.saturating_sub(gaps[index].to_ms).max(0);
    let cost = |index: &usize| {
        let before = index.checked_sub(1).map_or(i64::MAX, passed_after);
        let error = gaps[*index].length_ms().min(before.saturating_add(passed_after(*index)));
        let age: i128 = (*index..gaps.len() - 1).map(|later| i128::from(passed_after(later))).sum();
        (i128::from(error) << 32) / (age + 1)
    };
    (0..gaps.len() - 1).min_by_key(cost).expect("there are more gaps than places")
}

/// A wall time that has certainly been reached, with the gaps that were known at that moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ExpiryTime {
    /// In ms since 1970.
    pub ms: i64,
    /// What does not count towards an age.
    pub gaps: Gaps,
}

impl ExpiryTime {
    /// A time without gaps.
    pub const fn exactly(ms: i64) -> Self {
        Self { ms, gaps: Gaps::NONE }
    }

    /// See [`Gaps::time_for`].
    pub fn for_lifetime(&self, lifetime_ms: Millis) -> i64 {
        self.gaps.time_for(lifetime_ms, self.ms)
    }
}

/// A wall time, and what this process's monotonic clock showed then.
#[derive(Debug, Clone, Copy)]
struct Anchor {
    wall_ms: i64,
    mono: Millis,
}

impl Anchor {
    fn time(self, mono: Millis) -> i64 {
        self.wall_ms.saturating_add_unsigned(mono).saturating_sub_unsigned(self.mono)
    }
}

/// What one process knows of the cluster's time: the stored reading, and how the wall clocks have moved since it got that.
#[derive(Debug, Clone, Default)]
pub struct ClusterClock {
    /// With the monotonic time at which it was first seen.
    stored: Option<(ClockReading, Millis)>,
    /// None until there is a stored reading, or the wall clocks were followed once.
    followed: Option<(Anchor, Gaps)>,
    /// The wall clocks have leapt since the stored reading.
    has_leapt: bool,
    /// This process has not seen the stored reading being written, and has not compared it with the wall clocks yet.
    is_age_unknown: bool,
}

impl ClusterClock {
    /// Goes on from the image's reading, if that is new.
    pub fn take(&mut self, stored: Option<&ClockReading>, mono: Millis) {
        let known = self.stored.as_ref().map(|(known, _)| known);
        let Some(reading) = stored.filter(|reading| known != Some(*reading)) else { return };
        let followed = (Anchor { wall_ms: reading.at_ms, mono }, Gaps::of(reading.gaps.iter().copied()));
        let is_age_unknown =
            self.is_age_unknown || self.time(mono).is_none_or(|time| time.abs_diff(reading.at_ms) > CLOCK_STEP_MS);
        *self =
            Self { stored: Some((reading.clone(), mono)), followed: Some(followed), has_leapt: false, is_age_unknown };
    }

    /// Compares the wall time, which lies between these bounds, with the monotonic clock. While one bound is as expected, nothing has
    /// leapt: a single wrong clock changes nothing.
    pub fn follow(&mut self, earliest: i64, latest: i64, mono: Millis) {
        // If the earlier clock were taken and is wrong, its correction would be a gap.
        let (anchor, gaps) = self.followed.get_or_insert((Anchor { wall_ms: latest, mono }, Gaps::NONE));
        let expected = anchor.time(mono);
        let wall_ms = expected.max(earliest).min(latest);
        let ordinary = expected..=expected.saturating_add_unsigned(CLOCK_READING_AGE_MS_MAX);
        if std::mem::take(&mut self.is_age_unknown) && ordinary.contains(&wall_ms) {
            *anchor = Anchor { wall_ms, mono };
            return;
        }
        if wall_ms.abs_diff(expected) <= CLOCK_STEP_MS {
            return;
        }
        // After a step back, the time that is to come again is no gap yet.
        let leap = Gap { from_ms: expected, to_ms: wall_ms }.before(wall_ms);
        let known = Gaps::of(gaps.before(wall_ms).chain(leap));
        (*anchor, *gaps) = (Anchor { wall_ms, mono }, known);
        self.has_leapt = true;
    }

    /// The stored gaps, and those that this process has seen since.
    pub fn gaps(&self) -> Gaps {
        self.followed.map_or(Gaps::NONE, |(_, gaps)| gaps)
    }

    /// The wall time by the clocks that were followed.
    pub fn time(&self, mono: Millis) -> Option<i64> {
        self.followed.map(|(anchor, _)| anchor.time(mono))
    }

    /// The wall time by the stored reading alone. An earlier date would seem old to nodes that have not seen the clocks go back.
    pub fn stored_time(&self, mono: Millis) -> Option<i64> {
        self.stored.as_ref().map(|(reading, seen)| Anchor { wall_ms: reading.at_ms, mono: *seen }.time(mono))
    }

    /// The reading to store, if one is due. Call it after [`Self::follow`] with the same arguments.
    pub fn reading_due(&self, earliest: i64, latest: i64, mono: Millis) -> Option<ClockReading> {
        let time = self.time(mono)?;
        let is_fresh = |(stored, _): &(ClockReading, Millis)| time.abs_diff(stored.at_ms) < CLOCK_READING_INTERVAL_MS;
        if !self.has_leapt && self.stored.as_ref().is_some_and(is_fresh) {
            return None;
        }
        // The first reading must not be ahead of the right clock, or that could leap up to it unnoticed for as long as the other is wrong.
        let at_ms = if self.stored.is_some() { time.max(earliest).min(latest) } else { earliest };
        let gaps = self.gaps();
        Some(ClockReading { at_ms, gaps: gaps.before(at_ms).collect() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Rng;

    const BEGIN: i64 = 1_800_000_000_000;
    const MINUTE: i64 = 60_000;
    const HOUR: i64 = 60 * MINUTE;
    const DAY: i64 = 24 * HOUR;

    /// A cluster on one machine.
    struct Machine {
        wall: i64,
        mono: Millis,
        clock: ClusterClock,
        stored: Option<ClockReading>,
        writes: usize,
    }

    impl Machine {
        fn new() -> Self {
            let mut machine = Self { wall: BEGIN, mono: 0, clock: ClusterClock::default(), stored: None, writes: 0 };
            machine.run(0);
            machine
        }

        fn run(&mut self, ms: i64) {
            (self.wall, self.mono) = (self.wall + ms, self.mono + ms.unsigned_abs());
            self.clock.take(self.stored.as_ref(), self.mono);
            self.clock.follow(self.wall, self.wall, self.mono);
            if let Some(reading) = self.clock.reading_due(self.wall, self.wall, self.mono) {
                assert_eq!(reading.check(), Ok(()));
                self.clock.take(Some(&reading), self.mono);
                (self.stored, self.writes) = (Some(reading), self.writes + 1);
            }
        }

        fn leap(&mut self, ms: i64, restarts: bool) {
            self.wall += ms;
            if restarts {
                (self.clock, self.mono) = (ClusterClock::default(), 0);
            }
            self.run(0);
        }

        fn age(&self, date: i64) -> i64 {
            self.clock.gaps().age(date, self.wall)
        }
    }

    #[test]
    fn a_leap_of_all_clocks_ages_nothing_and_does_not_delay_what_is_dated_after_it() {
        for restarts in [false, true] {
            let mut machine = Machine::new();
            machine.run(DAY);
            machine.leap(400 * DAY, restarts);
            let after = machine.wall;
            machine.run(HOUR);
            assert_eq!([machine.age(BEGIN), machine.age(after)], [DAY + HOUR, HOUR], "{restarts}");
            machine.leap(-400 * DAY, restarts);
            machine.run(DAY);
            assert_eq!(machine.age(BEGIN), 2 * DAY, "the hour under the wrong clock is not counted");
        }
    }

    #[test]
    fn the_correction_of_clocks_that_were_behind_ages_nothing() {
        let mut machine = Machine::new();
        machine.leap(-30 * DAY, true);
        let date = machine.wall;
        machine.run(HOUR);
        machine.leap(30 * DAY, true);
        machine.run(HOUR);
        assert_eq!(machine.age(date), 2 * HOUR);
    }

    #[test]
    fn restarts_and_changes_of_controller_leave_no_gap() {
        let mut machine = Machine::new();
        for minutes in 0..30 {
            (0..minutes).for_each(|_| machine.run(MINUTE));
            machine.leap(MINUTE / 2, true);
            assert_eq!(machine.clock.gaps(), Gaps::NONE, "after {minutes} minutes");
        }
    }

    #[test]
    fn a_short_leap_is_noticed_unless_it_falls_into_a_restart() {
        let mut machine = Machine::new();
        machine.leap(MINUTE, true);
        machine.leap(MINUTE, false);
        assert_eq!(machine.age(BEGIN), MINUTE);
        machine.leap(MINUTE, false);
        assert_eq!(machine.age(BEGIN), MINUTE, "nor is one believed that follows a new reading");
        machine.leap(12 * MINUTE, true);
        assert_eq!(machine.age(BEGIN), MINUTE);
    }

    #[test]
    fn an_expiry_is_announced_for_when_the_age_is_reached() {
        let gaps = vec![Gap { from_ms: 10, to_ms: 30 }, Gap { from_ms: 40, to_ms: 100 }];
        let cluster = ClusterImage { clock: Some(ClockReading { at_ms: 100, gaps }), ..ClusterImage::default() };
        for (date_ms, lifetime_ms, end_ms) in [(0, 10, 10), (0, 15, 35), (0, 25, 105), (20, 5, 35), (100, 5, 105)] {
            assert_eq!(cluster.expiry_of(date_ms, lifetime_ms), end_ms, "{date_ms}, {lifetime_ms}");
        }
    }

    #[test]
    fn one_wrong_clock_of_two_makes_no_gap_and_no_write() {
        let mut machine = Machine::new();
        for (earliest, latest) in [(BEGIN - DAY, BEGIN), (BEGIN, BEGIN + DAY), (BEGIN, BEGIN)] {
            machine.clock.follow(earliest, latest, 0);
            assert_eq!((machine.clock.gaps(), machine.clock.reading_due(earliest, latest, 0)), (Gaps::NONE, None));
        }
    }

    #[test]
    fn a_clock_that_is_ahead_at_the_first_reading_hides_no_leap_of_both() {
        let (mut clock, ahead, leap) = (ClusterClock::default(), BEGIN + 400 * DAY, 30 * DAY);
        clock.follow(BEGIN, ahead, 0);
        let first = clock.reading_due(BEGIN, ahead, 0);
        for mut clock in [clock, ClusterClock::default()] {
            clock.take(first.as_ref(), 0);
            clock.follow(BEGIN, ahead, 0);
            assert_eq!((clock.gaps(), clock.reading_due(BEGIN, ahead, 0)), (Gaps::NONE, None));
            clock.follow(BEGIN + leap, ahead + leap, 0);
            assert_eq!(clock.gaps().age(BEGIN - HOUR, BEGIN + leap), HOUR);
        }
    }

    #[test]
    fn an_idle_cluster_stores_six_readings_an_hour() {
        let mut machine = Machine::new();
        (0..3_600).for_each(|_| machine.run(1_000));
        assert_eq!(machine.writes, 1 + 6);
    }

    #[test]
    fn nothing_is_ever_older_than_the_time_that_has_passed_since_it_was_dated() {
        for seed in 0..50 {
            let (mut rng, mut machine, mut passed) = (Rng::new(seed), Machine::new(), 0);
            let mut dated = Vec::new();
            for _ in 0..60 {
                let mut hours = |most: usize| i64::try_from(rng.below(most)).expect("a small number") * HOUR;
                let (ran, leap, lifetime) = (hours(30), hours(300) - 100 * HOUR, hours(200));
                dated.push((machine.wall, passed));
                machine.run(ran);
                passed += ran;
                machine.leap(leap, rng.one_in(2));
                let time = machine.clock.gaps().time_for(lifetime.unsigned_abs(), machine.wall);
                for (date, then) in &dated {
                    let age = machine.age(*date);
                    assert!(age <= passed - then, "seed {seed}");
                    assert!(date + lifetime >= time || age >= lifetime, "seed {seed}: it expires early");
                    assert!(date + lifetime <= time || age <= lifetime, "seed {seed}: it expires late");
                }
            }
        }
    }

    #[test]
    fn dates_go_on_ageing_on_a_machine_that_is_switched_off_every_night() {
        let (mut machine, mut dates) = (Machine::new(), Vec::new());
        for _ in 0..1_000 {
            dates.push(machine.wall);
            machine.run(8 * HOUR);
            machine.leap(16 * HOUR, true);
        }
        for (days, date) in (1..).zip(dates.iter().rev()) {
            assert!(3 * machine.age(*date) >= days * 8 * HOUR, "after {days} days");
        }
    }
}
