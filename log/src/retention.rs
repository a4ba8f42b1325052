//! Decides which segments retention deletes, and from which time the age of a record is measured.
//!
//! Retention deletes only whole segments from the start of the log, and nothing at or above the high watermark.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use crate::limits::{CLOCK_SET_SINCE_MS, LEAST_STAY_MS, LEAST_STAY_SHARE};

/// A segment of a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SegmentMeta {
    /// Offset of its first record.
    pub base: u64,
    /// Offset after its last record.
    pub next: u64,
    /// Bytes of its batches.
    pub bytes: u64,
    /// Largest timestamp in ms, `i64::MIN` if empty.
    pub max_timestamp: i64,
    /// Wall time in ms at which its first record arrived; `None` until [`crate::Log::date_segments`] was called.
    pub began: Option<i64>,
    /// Wall time in ms from which the segment's age is measured, see [`counts_from`]. `None` until the segment has been
    /// dated, like `began`.
    pub newest: Option<i64>,
    /// The segment has been deduplicated against all records below this offset. Equal to `base` if it was never
    /// compacted.
    pub compacted: u64,
    /// Its end is durable and nothing will be appended.
    pub finalized: bool,
}

/// How much a log may keep.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RetentionLimits {
    /// Age in ms after which a segment goes, counted from its newest record; `None`: never.
    pub max_age_ms: Option<u64>,
    /// Size in bytes above which the oldest segments go; `None`: never.
    pub max_bytes: Option<u64>,
}

/// The arrival time of a record, as a range of wall times in ms. The bounds differ if clocks disagree and it is unknown
/// which one is right.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Arrival {
    /// The earliest possible time.
    pub earliest: i64,
    /// The latest possible time.
    pub latest: i64,
}

impl Arrival {
    /// An arrival at a known time.
    pub const fn at(ms: i64) -> Self {
        Self { earliest: ms, latest: ms }
    }
}

/// The wall time in ms from which the age of an arriving record is measured. This is the record's own timestamp if that
/// is plausible: not missing, not from a clock that was never set, and not in the future. Otherwise it is the latest
/// possible arrival time. However old the record is, it is kept for a fraction of `retention_ms` (see
/// [`LEAST_STAY_SHARE`]) after the earliest possible arrival time.
pub fn counts_from(timestamp: i64, arrives: Arrival, retention_ms: Option<u64>) -> i64 {
    if timestamp < CLOCK_SET_SINCE_MS || timestamp > arrives.latest {
        return arrives.latest;
    }
    let oldest = retention_ms.map(|most| most - (most / LEAST_STAY_SHARE).min(LEAST_STAY_MS));
    oldest.map_or(timestamp, |most| timestamp.max(arrives.earliest.saturating_sub_unsigned(most)))
}

/// Whether more than `most_ms` have passed since `from_ms`.
pub(crate) fn is_older(from_ms: i64, now_ms: i64, most_ms: u64) -> bool {
    let age = now_ms.saturating_sub(from_ms);
    age > 0 && age.unsigned_abs() > most_ms
}

/// The log start after retention, at most `high_watermark`; `None` if nothing is to be deleted. `now_ms` is wall time
/// in ms since 1970.
pub fn new_start(segments: &[SegmentMeta], limits: &RetentionLimits, now_ms: i64, high_watermark: u64) -> Option<u64> {
    let mut size: u64 = segments.iter().map(|s| s.bytes).sum();
    let mut start = None;
    for segment in segments.iter().take_while(|s| s.finalized && s.next <= high_watermark) {
        let old = |max| segment.newest.is_some_and(|newest| is_older(newest, now_ms, max));
        let old = limits.max_age_ms.is_some_and(old);
        // Deletes a segment only if the others still reach the limit.
        let surplus = limits.max_bytes.is_some_and(|max| size - segment.bytes >= max);
        if !old && !surplus {
            break;
        }
        size -= segment.bytes;
        start = Some(segment.next);
    }
    start
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const DAY_MS: i64 = 86_400_000;

    #[test]
    fn a_record_counts_from_its_timestamp_or_if_that_cannot_be_right_from_its_arrival() {
        let (now, week) = (20_000 * DAY_MS, Some(7 * DAY_MS as u64));
        let counts_from = |timestamp, now, retention| counts_from(timestamp, Arrival::at(now), retention);
        for timestamp in [-1, 0, DAY_MS, 10_957 * DAY_MS, now + 1, now + 400 * DAY_MS, i64::MIN, i64::MAX] {
            assert_eq!(counts_from(timestamp, now, week), now, "{timestamp}");
        }
        assert_eq!(counts_from(now - 5 * DAY_MS, now, week), now - 5 * DAY_MS);
        assert_eq!(counts_from(now - 30 * DAY_MS, now, week), now - 6 * DAY_MS, "it stays a day");
        assert_eq!(counts_from(now - 30 * DAY_MS, now, None), now - 30 * DAY_MS);
        let four_hours = Some(4 * 3_600_000);
        assert_eq!(counts_from(now - 30 * DAY_MS, now, four_hours), now - 3 * 3_600_000, "it stays an hour");
    }

    /// The broker's clock is a month behind, or that of the only controller a month ahead.
    #[test]
    fn a_timestamp_that_is_possible_by_one_of_two_clocks_counts() {
        let (right, month, week) = (20_000 * DAY_MS, 30 * DAY_MS, Some(7 * DAY_MS as u64));
        for earliest in [right - month, right] {
            let arrives = Arrival { earliest, latest: earliest + month };
            assert_eq!(counts_from(right, arrives, week), right);
            assert_eq!(counts_from(right - 5 * DAY_MS, arrives, week), right - 5 * DAY_MS);
            assert_eq!(counts_from(-1, arrives, week), arrives.latest, "nobody knows: it may have come just now");
        }
    }

    proptest! {
        #[test]
        fn no_timestamp_deletes_a_record_at_once_or_keeps_it_beyond_retention(
            timestamp in proptest::num::i64::ANY,
            retention in 0u64..i64::MAX as u64,
        ) {
            let now = 20_000 * DAY_MS;
            let from = counts_from(timestamp, Arrival::at(now), Some(retention));
            prop_assert!(from <= now);
            let stays = (retention / LEAST_STAY_SHARE).min(LEAST_STAY_MS) as i64;
            prop_assert!(!is_older(from, now.saturating_add(stays), retention));
        }
    }

    fn arb_segments() -> impl Strategy<Value = Vec<SegmentMeta>> {
        proptest::collection::vec((1u64..50, 0u64..1000, 0i64..1000), 1..8).prop_map(|parts| {
            let mut base = 0;
            let last = parts.len() - 1;
            let meta = |(i, (records, bytes, max_timestamp)): (usize, (u64, u64, i64))| {
                let next = base + records;
                let (began, newest, compacted, finalized) = (None, Some(max_timestamp), base, i < last);
                let meta = SegmentMeta { base, next, bytes, max_timestamp, began, newest, compacted, finalized };
                base = next;
                meta
            };
            parts.into_iter().enumerate().map(meta).collect()
        })
    }

    proptest! {
        #[test]
        fn only_a_prefix_below_the_high_watermark_that_breaks_a_limit_goes(
            segments in arb_segments(),
            age in proptest::option::of(0u64..1500),
            bytes in proptest::option::of(0u64..3000),
            now in 0i64..2000,
            high_watermark in 0u64..400,
        ) {
            let limits = RetentionLimits { max_age_ms: age, max_bytes: bytes };
            let start = new_start(&segments, &limits, now, high_watermark);
            let gone: Vec<_> = segments.iter().filter(|s| start.is_some_and(|start| s.next <= start)).collect();
            prop_assert!(start.is_none_or(|start| start <= high_watermark));
            prop_assert!(gone.iter().all(|s| s.finalized), "the active segment stays");
            let kept: u64 = segments.iter().map(|s| s.bytes).sum::<u64>() - gone.iter().map(|s| s.bytes).sum::<u64>();
            if let Some(last) = gone.last() {
                let old = age.is_some_and(|age| now - last.max_timestamp > age as i64);
                prop_assert!(old || bytes.is_some_and(|max| kept >= max), "size never falls below its limit");
            }
            if let Some(next) = segments.get(gone.len()).filter(|s| s.finalized && s.next <= high_watermark) {
                let old = age.is_some_and(|age| now - next.max_timestamp > age as i64);
                prop_assert!(!old, "nothing old is kept");
                prop_assert!(bytes.is_none_or(|max| kept - next.bytes < max), "no surplus is kept");
            }
        }
    }
}
