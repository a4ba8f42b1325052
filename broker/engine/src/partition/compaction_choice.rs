//! Which log is compacted next. As in Kafka, a log is due when the share of its bytes that no compaction has seen
//! exceeds `min.cleanable.dirty.ratio`, or records have waited for `max.compaction.lag.ms`. How far a compaction may go
//! is for [`log::compaction::plan`] and the replica to say.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use log::CompactionPlan;
use protocol::metadata::configs::CompactionConfig;

/// How much a log needs compaction. The largest goes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Need {
    /// The share of bytes that no compaction has seen, in millionths.
    Dirty(u64),
    /// The oldest uncompacted records are this many ms past `max.compaction.lag.ms`.
    Overdue(u64),
}

/// How urgently a log needs the planned compaction, or None if it can wait. `now_ms` is wall time.
pub(crate) fn need(plan: &CompactionPlan, config: &CompactionConfig, now_ms: i64) -> Option<Need> {
    let waited = plan.since.and_then(|since| u64::try_from(now_ms.saturating_sub(since)).ok());
    if let Some(late) = waited.and_then(|waited| waited.checked_sub(config.lag_max_ms)).filter(|late| *late > 0) {
        return Some(Need::Overdue(late));
    }
    let all = u128::from(plan.clean_bytes) + u128::from(plan.dirty_bytes);
    let share = (u128::from(plan.dirty_bytes) * 1_000_000).checked_div(all).unwrap_or(0) as u64;
    (share > u64::from(config.dirty_millionths)).then_some(Need::Dirty(share))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(dirty_millionths: u32, lag_max_ms: u64) -> CompactionConfig {
        CompactionConfig { dirty_millionths, lag_ms: 0, lag_max_ms, delete_retention_ms: 0 }
    }

    fn plan(clean_bytes: u64, dirty_bytes: u64) -> CompactionPlan {
        CompactionPlan { from: 0, upto: 10, clean_bytes, dirty_bytes, since: Some(1_000) }
    }

    #[test]
    fn a_log_is_due_when_more_of_it_than_the_ratio_is_dirty() {
        let half = |clean, dirty| need(&plan(clean, dirty), &config(500_000, u64::MAX), 5_000);
        assert_eq!(half(100, 100), None);
        assert_eq!(half(100, 101), Some(Need::Dirty(502_487)));
        assert_eq!(half(0, 1), Some(Need::Dirty(1_000_000)));
        assert_eq!(need(&plan(100, 1), &config(0, u64::MAX), 0), Some(Need::Dirty(9_900)));
        assert_eq!(need(&plan(0, 0), &config(0, u64::MAX), 0), None);
        assert_eq!(need(&plan(0, u64::MAX), &config(1_000_000, u64::MAX), 0), None, "never for its share");
    }

    #[test]
    fn a_log_is_due_when_its_records_have_waited_for_too_long_and_goes_before_dirty_ones() {
        let at = |now| need(&plan(1_000, 1), &config(500_000, 400), now);
        assert_eq!([at(1_400), at(1_401), at(0)], [None, Some(Need::Overdue(1)), None]);
        let undated = CompactionPlan { since: None, ..plan(1_000, 1) };
        assert_eq!(need(&undated, &config(500_000, 400), i64::MAX), None);
        assert!(Need::Overdue(1) > Need::Dirty(1_000_000) && Need::Dirty(2) > Need::Dirty(1));
    }
}
