//! Estimates the wall time as the median of this broker's clock and the controllers' clocks, which heartbeat answers
//! report. If the two middle clocks differ, either may be right: this broker then uses its own, and accepts whatever
//! either would allow. Each clock is stored as its reading at this machine's boot, so setting the local wall clock
//! changes none of them.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use crate::limits::{CLOCK_ANSWER_MS_MAX, CLOCK_HEARD_MS_MAX, CLOCK_TOLERANCE_MS};
use log::retention::Arrival;
use protocol::ids::{ControllerId, Millis};
use std::collections::BTreeMap;

/// The clocks of the controllers.
#[derive(Debug, Clone, Default)]
pub struct Clocks {
    controllers: BTreeMap<ControllerId, ControllerClock>,
}

#[derive(Debug, Clone, Copy)]
struct ControllerClock {
    /// The controller's wall time at the moment when this machine's boot-time clock was 0.
    at_boot: i64,
    heard_at: Millis,
    votes: bool,
}

/// The two median clocks, counting this broker's, as their readings when its boot-time clock was 0. With an odd number
/// of clocks, both are the same.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Middle {
    /// The slower one.
    pub low: i64,
    /// The faster one.
    pub high: i64,
}

/// The current time, in ms since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WallTime {
    /// The time to write into records and files.
    pub ms: i64,
    /// The earliest time that it may be.
    pub earliest: i64,
    /// The latest time that it may be.
    pub latest: i64,
}

impl WallTime {
    /// A time with no uncertainty.
    pub const fn exactly(ms: i64) -> Self {
        Self { ms, earliest: ms, latest: ms }
    }

    /// The same, given that the cluster's stored clock shows `ms`, for which the clocks of all brokers count too.
    #[must_use]
    pub const fn reaching(self, ms: i64) -> Self {
        if ms.saturating_sub(self.latest) > CLOCK_TOLERANCE_MS { Self { latest: ms, ..self } } else { self }
    }

    /// The bounds as an arrival time, from which retention counts.
    pub const fn arrival(self) -> Arrival {
        Arrival { earliest: self.earliest, latest: self.latest }
    }
}

impl Clocks {
    /// Records a controller's answer to a heartbeat that was sent at `asked`. `wall_ms` is the controller's clock, or 0
    /// if it reports none. `votes` says whether it answered at the address of a voter.
    pub fn heard(&mut self, controller: ControllerId, votes: bool, wall_ms: i64, asked: Millis, now: Millis) {
        let took = now.saturating_sub(asked);
        if wall_ms <= 0 || took > CLOCK_ANSWER_MS_MAX {
            return;
        }
        let at_boot = wall_ms.saturating_sub(signed(asked + took / 2));
        self.controllers.insert(controller, ControllerClock { at_boot, heard_at: now, votes });
        self.controllers.retain(|_, clock| now.saturating_sub(clock.heard_at) <= CLOCK_HEARD_MS_MAX);
    }

    /// The clocks in the middle while this broker's shows `wall_ms`. Once a voter has answered, only voters count: a
    /// controller may be known under a second address, and must not count twice.
    pub fn middle(&self, wall_ms: i64, now: Millis) -> Middle {
        let own = wall_ms.saturating_sub(signed(now));
        let any_votes = self.controllers.values().any(|clock| clock.votes);
        let counted = self.controllers.values().filter(|clock| clock.votes == any_votes);
        let mut all: Vec<i64> = counted.map(|clock| clock.at_boot).chain([own]).collect();
        all.sort_unstable();
        Middle { low: all[(all.len() - 1) / 2], high: all[all.len() / 2] }
    }
}

impl Middle {
    /// The time while this broker's clock shows `wall_ms`. Within the tolerance, its own clock is used.
    pub fn time(self, wall_ms: i64, now: Millis) -> WallTime {
        let (low, high) = (self.low.saturating_add(signed(now)), self.high.saturating_add(signed(now)));
        if self.ahead(wall_ms, now) == 0 {
            return WallTime { ms: wall_ms, earliest: wall_ms.min(low), latest: wall_ms.max(high) };
        }
        WallTime { ms: if wall_ms < low { low } else { high }, earliest: low, latest: high }
    }

    /// How far this broker's clock is ahead of the others, ms; negative if it is behind, and 0 within the tolerance.
    pub fn ahead(self, wall_ms: i64, now: Millis) -> i64 {
        let (low, high) = (self.low.saturating_add(signed(now)), self.high.saturating_add(signed(now)));
        let off = if wall_ms < low { wall_ms.saturating_sub(low) } else { wall_ms.saturating_sub(high).max(0) };
        if off.abs() > CLOCK_TOLERANCE_MS { off } else { 0 }
    }
}

fn signed(ms: Millis) -> i64 {
    i64::try_from(ms).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRUE: i64 = 1_800_000_000_000;
    const HOUR: i64 = 3_600_000;

    /// The time while this broker's clock and the controllers' clocks are wrong by so much.
    fn time(own: i64, controllers: &[i64]) -> WallTime {
        let (now, mut clocks) = (50_000, Clocks::default());
        for (number, off) in (1..).zip(controllers) {
            clocks.heard(ControllerId(number), true, TRUE + off, now, now);
        }
        clocks.middle(TRUE + own, now).time(TRUE + own, now)
    }

    #[test]
    fn the_time_is_right_whichever_single_clock_is_wrong() {
        for off in [-50 * 365 * 24 * HOUR, -2 * HOUR, 2 * HOUR, 400 * 24 * HOUR] {
            assert_eq!(time(off, &[0, 0, 0]), WallTime::exactly(TRUE), "this broker's, by {off}");
            assert_eq!(time(off, &[0, 0]), WallTime::exactly(TRUE), "this broker's, with one controller dead");
            assert_eq!(time(0, &[off, 0, 0]), WallTime::exactly(TRUE), "a controller's, by {off}");
            assert_eq!(time(0, &[off, 0]), WallTime::exactly(TRUE), "a controller's, with another one dead");
        }
    }

    #[test]
    fn of_two_clocks_that_differ_either_may_be_right() {
        let late = WallTime { ms: TRUE - 2 * HOUR, earliest: TRUE - 2 * HOUR, latest: TRUE };
        assert_eq!(time(-2 * HOUR, &[0]), late);
        let early = WallTime { ms: TRUE + 2 * HOUR, earliest: TRUE, latest: TRUE + 2 * HOUR };
        assert_eq!(time(2 * HOUR, &[0]), early);
    }

    #[test]
    fn nothing_is_dated_before_the_clusters_time_if_this_broker_and_its_controller_are_behind() {
        let behind = time(-HOUR, &[-HOUR]);
        assert_eq!(behind.reaching(TRUE), WallTime { latest: TRUE, ..behind });
        assert_eq!(behind.reaching(behind.ms + CLOCK_TOLERANCE_MS), behind);
    }

    /// It is known as `localhost` from the configuration, and under its name in the quorum.
    #[test]
    fn a_controller_with_two_names_does_not_outvote_this_broker() {
        let (now, month, mut clocks) = (50_000, 30 * 24 * HOUR, Clocks::default());
        let in_doubt = WallTime { ms: TRUE, earliest: TRUE, latest: TRUE + month };
        clocks.heard(ControllerId(1), false, TRUE + month, now, now);
        assert_eq!(clocks.middle(TRUE, now).time(TRUE, now), in_doubt, "the voters are not known yet");
        clocks.heard(ControllerId(2), true, TRUE + month, now, now);
        assert_eq!(clocks.middle(TRUE, now).time(TRUE, now), in_doubt);
        clocks.heard(ControllerId(1), false, TRUE + month, now, now);
        assert_eq!(clocks.middle(TRUE, now).time(TRUE, now), in_doubt);
    }

    #[test]
    fn a_clock_within_the_tolerance_is_not_corrected() {
        assert_eq!(time(-CLOCK_TOLERANCE_MS, &[0, 0, 0]).ms, TRUE - CLOCK_TOLERANCE_MS);
        assert_eq!(time(-CLOCK_TOLERANCE_MS - 1, &[0, 0, 0]).ms, TRUE);
        assert_eq!(time(7, &[]), WallTime::exactly(TRUE + 7), "no controller has answered");
    }

    #[test]
    fn late_answers_answers_without_a_time_and_old_ones_do_not_count() {
        let (now, mut clocks) = (50_000, Clocks::default());
        clocks.heard(ControllerId(1), true, TRUE, now - CLOCK_ANSWER_MS_MAX - 1, now);
        clocks.heard(ControllerId(2), true, 0, now, now);
        assert!(clocks.controllers.is_empty());
        clocks.heard(ControllerId(1), true, TRUE, now - 200, now);
        let later = now + CLOCK_HEARD_MS_MAX + 1;
        clocks.heard(ControllerId(3), true, TRUE + 70_000, later, later);
        assert_eq!(clocks.controllers.keys().collect::<Vec<_>>(), [&ControllerId(3)]);
    }

    #[test]
    fn a_wall_clock_that_is_set_right_is_right_at_once() {
        let (now, mut clocks) = (50_000, Clocks::default());
        (1..=3).for_each(|number| clocks.heard(ControllerId(number), true, TRUE, now, now));
        let middle = clocks.middle(TRUE - HOUR, now);
        assert_eq!(middle.time(TRUE - HOUR + 10, now + 10).ms, TRUE + 10);
        assert_eq!(middle.time(TRUE + 20, now + 20).ms, TRUE + 20, "no controller has answered since it was set");
    }
}
