//! Estimates when a disk will be full, from the free space that its node has reported.
//!
//! Free space is a saw-tooth: it falls while segments grow, and jumps when retention deletes some. So only the lowest values count. A disk
//! is filling if they keep falling, and have fallen below every earlier low.

use crate::decide::limits::{DISK_PERIODS, DISK_SLOT_MS, DISK_SLOTS_MAX};
use protocol::ids::Millis;
use std::collections::VecDeque;

/// How many periods in a row must each have a new low. One large copy is no trend.
const FALLS: usize = 3;

/// The recent free space of one disk.
#[derive(Debug, Clone, Default)]
pub(crate) struct DiskTrend {
    /// The least free space in each completed slot of time, the oldest first.
    lows: VecDeque<u64>,
    /// The number of the current slot, and its least free space so far.
    current: Option<(u64, u64)>,
    total: u64,
    /// By how many bytes the lows fall in a slot. None if they do not.
    fall: Option<u64>,
}

impl DiskTrend {
    /// Records a report. A disk that was enlarged or replaced begins a new history, and so does a gap in the reports.
    pub(crate) fn record(&mut self, free: u64, total: u64, now: Millis) {
        let slot = now / DISK_SLOT_MS;
        // Some file systems, such as ZFS, report a size that varies a little.
        let is_same_disk = total.abs_diff(self.total) <= total / 20;
        match self.current.filter(|_| is_same_disk) {
            Some((current, low)) if current == slot => self.current = Some((slot, low.min(free))),
            Some((current, low)) if current + 1 == slot => {
                if self.lows.len() == DISK_SLOTS_MAX {
                    self.lows.pop_front();
                }
                self.lows.push_back(low);
                let lows = self.lows.make_contiguous();
                self.fall = DISK_PERIODS.into_iter().find_map(|slots| fall(lows, slots));
                self.current = Some((slot, free));
            }
            _ => *self = Self { current: Some((slot, free)), ..Self::default() },
        }
        self.total = total;
    }

    /// How long this much free space lasts. None if the disk is not filling, or if that is not known yet.
    pub(crate) fn full_in_ms(&self, free: u64) -> Option<Millis> {
        let ms = u128::from(free) * u128::from(DISK_SLOT_MS) / u128::from(self.fall?);
        Some(Millis::try_from(ms).unwrap_or(Millis::MAX))
    }
}

/// The least by which the lows of the last periods of this many slots have fallen, for each slot.
fn fall(lows: &[u64], slots: usize) -> Option<u64> {
    let (earlier, recent) = lows.split_at(lows.len().checked_sub((FALLS + 1) * slots)?);
    let periods: Vec<u64> = recent.chunks(slots).filter_map(|period| period.iter().copied().min()).collect();
    let least = periods.windows(2).map(|pair| pair[0].saturating_sub(pair[1])).min()?;
    let newest = *periods.last()?;
    // A disk that has recovered from this level before is expected to do so again.
    let is_new_low = earlier.iter().all(|low| newest < *low);
    Some(least / slots as u64).filter(|fall| *fall > 0 && is_new_low)
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;
    const MINUTE: Millis = 60_000;

    /// The estimate in minutes after each minute, for free space in GiB as a function of the minute.
    fn estimates(minutes: u64, free: impl Fn(u64) -> u64) -> Vec<Option<u64>> {
        let mut trend = DiskTrend::default();
        let estimate = |minute| {
            trend.record(free(minute) * GIB, 10_000 * GIB, minute * MINUTE);
            trend.full_in_ms(free(minute) * GIB).map(|ms| ms / MINUTE)
        };
        (0..minutes).map(estimate).collect()
    }

    #[test]
    fn the_teeth_of_retention_are_no_trend() {
        for period in [2, 7, 13, 60, 240, 1_200] {
            let found = estimates(4_000, |minute| 1_300 - minute % period);
            // Until the first deletion, a tooth cannot be told from growth.
            let after_first = usize::try_from(period).expect("it is small") * 2;
            assert_eq!(found[after_first..].iter().flatten().next(), None, "teeth of {period} minutes");
        }
    }

    #[test]
    fn steady_growth_is_extrapolated_after_twenty_minutes() {
        let found = estimates(101, |minute| 600 - 2 * minute);
        assert_eq!((found[19], found[20], found[100]), (None, Some(280), Some(200)));
    }

    #[test]
    fn growth_is_found_beneath_the_teeth() {
        let found = estimates(600, |minute| 1_000 - minute - 5 * (minute % 15));
        for (minute, estimate) in (0..).zip(found).skip(200) {
            let estimate = estimate.unwrap_or_else(|| panic!("none at minute {minute}"));
            assert!(estimate.abs_diff(1_000 - minute) <= 70, "{estimate} at minute {minute}");
        }
    }

    #[test]
    fn one_large_copy_is_no_trend() {
        assert!(estimates(600, |minute| if minute < 300 { 900 } else { 100 }).iter().all(Option::is_none));
    }

    #[test]
    fn a_larger_disk_or_a_gap_begins_a_new_history() {
        let mut filling = DiskTrend::default();
        (0..30).for_each(|minute| filling.record((100 - minute) * GIB, 100 * GIB, minute * MINUTE));
        for (total, minute, is_known) in [(100, 30, true), (200, 30, false), (100, 60, false)] {
            let mut trend = filling.clone();
            trend.record(70 * GIB, total * GIB, minute * MINUTE);
            assert_eq!(trend.full_in_ms(70 * GIB).is_some(), is_known, "{total} GiB at minute {minute}");
        }
    }
}
