//! Finds out whether writes have to queue for a shard's thread, and sets the pace of readers that catch up accordingly.
//!
//! The time that the thread waits for a core counts like the time that it runs, so other processes and a cgroup's limit show too.

use protocol::ids::{Millis, TopicPartition};
use std::sync::Once;
use transport::machine;

use super::run::Shard;
use crate::limits::{STRAIN_PERCENT, STRAIN_SAMPLE_MS};

const SCHEDULER_STATISTICS: &str = "/proc/thread-self/schedstat";

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Sample {
    at: Millis,
    /// For how long the thread has run or waited for a core since it began.
    busy_ns: Option<u64>,
}

impl Sample {
    fn of(statistics: &str, at: Millis) -> Self {
        let mut numbers = statistics.split_whitespace().map_while(|number| number.parse::<u64>().ok());
        Self { at, busy_ns: numbers.next().zip(numbers.next()).map(|(ran, waited)| ran + waited) }
    }

    fn is_strained_since(self, earlier: Self) -> Option<bool> {
        let busy_ms = self.busy_ns?.saturating_sub(earlier.busy_ns?) / 1_000_000;
        Some(busy_ms * 100 > (self.at - earlier.at) * STRAIN_PERCENT)
    }
}

impl Shard {
    /// Called for each write. Internal topics do not count, or a consumer would give way to its own commits. Nor do
    /// mirror topics, or a mirror would give way to itself.
    pub(super) fn measure_strain(&mut self, at: TopicPartition, now: Millis) {
        if now < self.strain.at + STRAIN_SAMPLE_MS
            || machine::simulated().is_some()
            || self.core.image().topics.get(at.topic).is_none_or(|topic| topic.is_internal())
            || self.core.image().links.of_topic(at.topic).is_some_and(|link| link.state.copies())
        {
            return;
        }
        let statistics = std::fs::read_to_string(SCHEDULER_STATISTICS).inspect_err(|error| {
            static WARNING: Once = Once::new();
            WARNING.call_once(|| {
                tracing::warn!(%error, "consumers that catch up do not give way while {SCHEDULER_STATISTICS} cannot be read");
            });
        });
        let earlier = std::mem::replace(&mut self.strain, Sample::of(&statistics.unwrap_or_default(), now));
        if let Some(is_strained) = self.strain.is_strained_since(earlier) {
            self.core.io.shard.pace.adjust(is_strained, now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_for_a_core_counts_like_running() {
        let earlier = Sample::of("5000000 5000000 3\n", 900);
        let later = ["25000000 25000000 9\n", "25000000 45000000 9\n", "65000000 5000000 9\n", ""];
        let verdicts = later.map(|statistics| Sample::of(statistics, 1_000).is_strained_since(earlier));
        assert_eq!(verdicts, [Some(false), Some(true), Some(true), None]);
    }
}
