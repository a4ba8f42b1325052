//! How far a live tail has come in each partition. Whatever is written after it has joined a partition is either listed or counted
//! as skipped. Pure.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;

/// The next offset by partition. None: it could not be read when the tail began. A partition that is missing was added since.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Positions(BTreeMap<u32, Option<u64>>);

impl Positions {
    /// For the first request, which lists the newest records of the partitions that have a leader.
    pub(super) fn new(leaderless: &[u32]) -> Self {
        Self(leaderless.iter().map(|partition| (*partition, None)).collect())
    }

    /// The offsets to list of a partition that now ends at `end`.
    pub(super) fn news(&self, partition: u32, end: u64) -> Range<u64> {
        self.0.get(&partition).map_or(0, |next| next.unwrap_or(end))..end
    }

    /// Moves past the news of a partition. `left_out` of its offsets could not be read. If that is all of them, they are tried again
    /// with the next request. Otherwise they cannot be, because newer ones were listed, and their number is returned.
    pub(super) fn pass(&mut self, partition: u32, news: Range<u64>, left_out: u64) -> u64 {
        if left_out > 0 && left_out == news.end.saturating_sub(news.start) {
            return 0;
        }
        self.0.insert(partition, Some(news.end));
        left_out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_silent_leader_has_kept_back_is_read_later_or_counted() {
        let mut positions = Positions::default();
        assert_eq!(positions.pass(0, 0..10, 0), 0);
        assert_eq!((positions.pass(0, 10..15, 5), positions.news(0, 20)), (0, 10..20));
        assert_eq!((positions.pass(0, 10..20, 4), positions.news(0, 20)), (4, 20..20));
    }

    #[test]
    fn old_records_of_a_partition_that_returns_are_no_news_and_all_of_a_new_partition_are() {
        let positions = Positions::new(&[1]);
        assert_eq!([positions.news(1, 500), positions.news(2, 3)], [500..500, 0..3]);
    }
}
