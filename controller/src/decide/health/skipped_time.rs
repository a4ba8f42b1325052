//! The note about wall time that the cluster has not seen pass. Only an operator can tell whether it was switched off, or its clocks are wrong.

use super::finding::{Finding, Kind};
use crate::decide::limits::{GAP_NOTED_MS_MIN, GAP_SHOWN_MS};
use protocol::metadata::time::ClockReading;
use transport::tls::date;

pub(super) fn finding(reading: &ClockReading) -> Option<Finding> {
    let mut recent = reading.gaps.iter().filter(|gap| reading.at_ms - gap.to_ms < GAP_SHOWN_MS);
    let gap = recent.rfind(|gap| gap.length_ms() >= GAP_NOTED_MS_MIN)?;
    let (from, to) = (date(gap.from_ms / 1_000), date(gap.to_ms / 1_000));
    Some(Finding {
        why: format!("from {from} to {to} no controller was active, or the clocks have leapt"),
        cost: "older records, tombstones, deleted topics, offsets and transactional ids stay up to that much longer; \
               if the clocks are now ahead, new records look old and are deleted early"
            .to_owned(),
        next: "check that the clocks are right; if a disk is short of space, lower `retention.ms` or `retention.bytes`"
            .to_owned(),
        ..Finding::new(Kind::TimeSkipped, format!("{} minutes do not count for retention", gap.length_ms() / 60_000))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::metadata::time::Gap;

    #[test]
    fn a_long_gap_is_noted_for_a_day_and_a_short_one_never() {
        let noted = |to_ms: i64, since_ms: i64| {
            finding(&ClockReading { at_ms: to_ms + since_ms, gaps: vec![Gap { from_ms: 0, to_ms }] }).map(|it| it.what)
        };
        assert_eq!(noted(GAP_NOTED_MS_MIN, 0).as_deref(), Some("60 minutes do not count for retention"));
        assert_eq!([noted(GAP_NOTED_MS_MIN - 1, 0), noted(GAP_NOTED_MS_MIN, GAP_SHOWN_MS)], [None, None]);
    }
}
