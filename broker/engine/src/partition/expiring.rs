//! How much of a log retention would delete under other limits. It asks the function that retention itself uses.

use log::retention::{self, RetentionLimits, SegmentMeta};

use super::Partition;

/// Values of `retention.ms` and `retention.bytes`. None: no limit.
pub type Retention = (Option<u64>, Option<u64>);

/// The part of a log that is beyond some retention limits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Expiring {
    /// Counted by offsets, so compacted logs and logs with transaction markers have fewer.
    pub records: u64,
    pub bytes: u64,
    /// Those of `records` that stay until their segment is closed.
    pub open_records: u64,
    /// The records of the whole log.
    pub all_records: u64,
}

impl Partition {
    pub(crate) fn expiring(&self, (max_age_ms, max_bytes): Retention, wall_ms: i64) -> Expiring {
        Expiring::of(&self.log.segments(), self.log.start_offset(), &RetentionLimits { max_age_ms, max_bytes }, wall_ms)
    }
}

impl Expiring {
    /// Measures a log that begins at offset `start`.
    fn of(segments: &[SegmentMeta], start: u64, limits: &RetentionLimits, wall_ms: i64) -> Self {
        // A segment that retention has not dated yet will be, about as its timestamps say.
        let closed =
            |s: &SegmentMeta| SegmentMeta { finalized: true, newest: s.newest.or(Some(s.max_timestamp)), ..*s };
        let closed: Vec<_> = segments.iter().map(closed).collect();
        let new_start = retention::new_start(&closed, limits, wall_ms, u64::MAX).unwrap_or(0);
        let mut found = Self::default();
        for segment in segments {
            let records = segment.next.saturating_sub(segment.base.max(start));
            found.all_records += records;
            if segment.next <= new_start {
                found.records += records;
                found.bytes += segment.bytes;
                found.open_records += if segment.finalized { 0 } else { records };
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whole_segments_expire_by_age_or_size_and_the_open_one_is_counted_apart() {
        let segment = |base: u64, time: i64, finalized: bool| SegmentMeta {
            base,
            next: base + 100,
            bytes: 1_000,
            max_timestamp: time,
            began: finalized.then_some(time),
            newest: finalized.then_some(time),
            compacted: base,
            finalized,
        };
        let log = [segment(0, 1_000, true), segment(100, 5_000, true), segment(200, 9_000, false)];
        let under = |max_age_ms, max_bytes| {
            let found = Expiring::of(&log, 40, &RetentionLimits { max_age_ms, max_bytes }, 10_000);
            assert_eq!(found.all_records, 260, "40 were trimmed");
            (found.records, found.bytes, found.open_records)
        };
        assert_eq!(under(None, None), (0, 0, 0));
        assert_eq!(under(Some(9_000), None), (0, 0, 0));
        assert_eq!(under(Some(6_000), None), (60, 1_000, 0));
        assert_eq!(under(Some(500), None), (260, 3_000, 100));
        assert_eq!(under(None, Some(1_000)), (160, 2_000, 0));
    }
}
