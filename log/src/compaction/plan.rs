//! Decides which part of a log can be compacted: whole segments from the start of the log, and nothing at or above the
//! last stable offset.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use crate::retention::{SegmentMeta, is_older};

/// What a compaction would do, so that the caller can decide whether it is worth it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CompactionPlan {
    /// Offset that earlier compactions have reached.
    pub from: u64,
    /// Offset that this compaction can reach.
    pub upto: u64,
    /// Bytes of batches below `from`. They are read and written again, too.
    pub clean_bytes: u64,
    /// Bytes of the batches from `from` on.
    pub dirty_bytes: u64,
    /// Wall time in ms at which the first dirty record arrived, if known.
    pub since: Option<i64>,
}

/// The offset up to which earlier compactions have deduplicated the whole log.
pub(crate) fn compacted_upto(segments: &[SegmentMeta]) -> u64 {
    segments.iter().map(|segment| segment.compacted).min().unwrap_or(0)
}

/// Plans a compaction of these segments, or returns `None` if there is nothing to do. `stable` is the lower of the last
/// stable offset and the high watermark. Records are left alone until they are older than `min_lag_ms` at the wall time
/// `now_ms`.
pub fn plan(segments: &[SegmentMeta], stable: u64, min_lag_ms: u64, now_ms: i64) -> Option<CompactionPlan> {
    let from = compacted_upto(segments);
    let rests = |segment: &SegmentMeta| {
        let is_old = segment.newest.is_some_and(|newest| is_older(newest, now_ms, min_lag_ms));
        min_lag_ms == 0 || segment.next <= from || is_old
    };
    let ready = segments.iter().take_while(|segment| segment.finalized && segment.next <= stable && rests(segment));
    let (clean, dirty): (Vec<&SegmentMeta>, Vec<&SegmentMeta>) = ready.partition(|segment| segment.next <= from);
    let bytes = |segments: &[&SegmentMeta]| segments.iter().map(|segment| segment.bytes).sum::<u64>();
    let unseen = dirty.iter().find(|segment| segment.base >= from);
    Some(CompactionPlan {
        from,
        upto: dirty.last()?.next,
        clean_bytes: bytes(&clean),
        dirty_bytes: bytes(&dirty),
        since: unseen.and_then(|segment| segment.began),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Ten records each. The first `compacted` ones were compacted up to 25, and the last one is active.
    fn segments(compacted: usize) -> Vec<SegmentMeta> {
        let segment = |number: usize| {
            let (base, time) = (number as u64 * 10, number as i64 * 100);
            SegmentMeta {
                base,
                next: base + 10,
                bytes: 1 << number,
                max_timestamp: time,
                began: Some(time),
                newest: Some(time + 99),
                compacted: if number < compacted { 25 } else { base },
                finalized: number < 5,
            }
        };
        (0..6).map(segment).collect()
    }

    #[test]
    fn it_goes_through_whole_segments_below_the_last_stable_offset() {
        let plan = |stable| plan(&segments(0), stable, 0, 0);
        let whole = CompactionPlan { from: 0, upto: 50, clean_bytes: 0, dirty_bytes: 31, since: Some(0) };
        assert_eq!(plan(u64::MAX), Some(whole), "not through the active one");
        assert_eq!(plan(49), Some(CompactionPlan { upto: 40, dirty_bytes: 15, ..whole }));
        assert_eq!(plan(9), None);
    }

    #[test]
    fn it_leaves_young_records_alone() {
        let upto = |lag, now| plan(&segments(0), 60, lag, now).map(|plan| plan.upto);
        assert_eq!([upto(100, 300), upto(100, 299), upto(1, 10_000)], [Some(20), Some(10), Some(50)]);
        assert_eq!(upto(100, 199), None);
    }

    #[test]
    fn it_goes_on_where_the_last_compaction_ended_also_within_a_segment() {
        let next = CompactionPlan { from: 25, upto: 50, clean_bytes: 3, dirty_bytes: 28, since: Some(300) };
        assert_eq!(plan(&segments(3), 60, 0, 0), Some(next));
        assert_eq!(plan(&segments(3), 20, 0, 0), None, "all of it is compacted");
        assert_eq!(plan(&segments(2), 60, 0, 0).map(|plan| plan.from), Some(20), "the last one was interrupted");
        assert_eq!(plan(&[], 60, 0, 0), None);
    }
}
