//! What a broker with slow links has to show before it leads again. It remembers that itself, so it outlasts the active controller.
//!
//! Padding has to share the followers' links with what they get from the present leaders, so sound links may fail at the full rate.
//! But only the full rate proves that this broker can send it. A lower one is therefore tried late, and trusted once.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use protocol::ids::{BrokerId, Millis};
use protocol::vitals::SlowLinkOrder;
use std::collections::BTreeMap;

use crate::limits::{LINK_FULL_TESTS, LINK_PEAK_KEPT_MS};

#[derive(Debug, Default)]
pub(crate) struct LinkTrial {
    verdict: Option<Verdict>,
    /// Until then, only the full rate counts.
    strict_until: Millis,
}

#[derive(Debug, Default)]
struct Verdict {
    /// The highest rate for each follower, and when it was seen.
    peaks: BTreeMap<BrokerId, (u64, Millis)>,
    failures: u32,
    is_waived: bool,
}

impl LinkTrial {
    pub(super) fn has_slow_links(&self) -> bool {
        self.verdict.is_some()
    }

    pub(super) fn take_order(&mut self, order: &SlowLinkOrder, now: Millis) {
        if !order.is_test_due {
            self.verdict.get_or_insert_default();
        }
        self.verdict.take_if(|verdict| verdict.is_waived && order.is_test_due);
        let Some(Verdict { peaks, .. }) = &mut self.verdict else { return };
        peaks.retain(|_, (_, at)| now < *at + LINK_PEAK_KEPT_MS);
        for (follower, rate) in &order.traffic {
            let peak = peaks.entry(*follower).or_default();
            *peak = (*rate, now).max(*peak);
        }
    }

    fn leaves_room(&self, now: Millis) -> bool {
        now >= self.strict_until && self.verdict.as_ref().is_some_and(|verdict| verdict.failures >= LINK_FULL_TESTS)
    }

    /// The bytes of padding per second for each follower, if a test is due.
    pub(super) fn due_test(&self, order: &SlowLinkOrder, now: Millis) -> Option<BTreeMap<BrokerId, u64>> {
        let verdict = self.verdict.as_ref().filter(|_| order.is_test_due)?;
        let rate = |(follower, present): (&BrokerId, &u64)| {
            let peak = verdict.peaks.get(follower).map_or(*present, |(peak, _)| *peak);
            // Even on a full link, TCP gives the padding about half.
            (*follower, if self.leaves_room(now) { peak.saturating_sub(*present).max(peak / 2) } else { peak })
        };
        Some(order.traffic.iter().map(rate).collect())
    }

    /// The test that began at this time has ended.
    pub(crate) fn tested(&mut self, has_passed: bool, began: Millis) {
        if has_passed && self.leaves_room(began) {
            self.strict_until = began + LINK_PEAK_KEPT_MS;
        }
        match &mut self.verdict {
            Some(verdict) if !has_passed => verdict.failures = verdict.failures.saturating_add(1),
            verdict => *verdict = None,
        }
    }

    /// An operator has promoted the broker.
    pub(crate) fn waive(&mut self) {
        if let Some(verdict) = &mut self.verdict {
            verdict.is_waived = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn padding(trial: &mut LinkTrial, rate: u64, is_test_due: bool, now: Millis) -> Option<u64> {
        let order = SlowLinkOrder { traffic: [(BrokerId(2), rate)].into(), is_test_due, ..SlowLinkOrder::default() };
        trial.take_order(&order, now);
        trial.due_test(&order, now).map(|rates| rates[&BrokerId(2)])
    }

    #[test]
    fn links_are_tested_with_the_traffic_at_which_they_failed_for_a_week() {
        let trial = &mut LinkTrial::default();
        assert_eq!(padding(trial, 1_000, false, 0), None);
        assert_eq!(padding(trial, 0, true, LINK_PEAK_KEPT_MS - 1), Some(1_000));
        assert_eq!(padding(trial, 30, true, LINK_PEAK_KEPT_MS), Some(30));
    }

    #[test]
    fn padding_leaves_room_for_real_traffic_after_many_failures_but_not_after_a_relapse() {
        let trial = &mut LinkTrial::default();
        for expected in [[1_000, 800, 500], [1_000; 3]] {
            padding(trial, 1_000, false, 0);
            for _ in 0..LINK_FULL_TESTS {
                assert_eq!(padding(trial, 1_000, true, 0), Some(1_000));
                trial.tested(false, 0);
            }
            assert_eq!([0, 200, 1_000].map(|rate| padding(trial, rate, true, 0)), expected.map(Some));
            trial.tested(true, 0);
        }
    }

    #[test]
    fn a_promotion_waives_only_the_test_that_is_pending() {
        let trial = &mut LinkTrial::default();
        trial.waive();
        assert_eq!([false, true].map(|is_due| padding(trial, 9, is_due, 0)), [None, Some(9)]);
        trial.waive();
        assert_eq!((padding(trial, 9, true, 0), trial.has_slow_links()), (None, false));
    }
}
