//! Measures the loads of a shard's replicas in turn, a limited number with each round of housekeeping.

use protocol::ids::{Millis, TopicPartition};
use std::ops::Bound;

use super::{CoreIo, ShardCore};
use crate::limits::{LOAD_ROUND_MS, LOADS_PER_HOUSEKEEPING};

/// One pass over all partitions.
#[derive(Debug, Default)]
pub(super) struct LoadRound {
    /// The partition that was measured last. None between two passes.
    reached: Option<TopicPartition>,
    next_at: Millis,
}

impl<Io: CoreIo> ShardCore<Io> {
    pub(super) fn measure_loads(&mut self, now: Millis) {
        let round = &mut self.housekeeping.loads;
        let after = match round.reached.take() {
            Some(at) => Bound::Excluded(at),
            None if now < round.next_at => return,
            None => {
                round.next_at = now + LOAD_ROUND_MS;
                Bound::Unbounded
            }
        };
        for (count, (at, partition)) in (1..).zip(self.partitions.range_mut((after, Bound::Unbounded))) {
            if let Some(load) = partition.measure_load(now) {
                self.io.report_load(*at, Some(load));
            }
            if count == LOADS_PER_HOUSEKEEPING {
                round.reached = Some(*at);
                break;
            }
        }
    }
}
