//! Measures the loads of a shard's replicas in turn, a limited number with each round of housekeeping.

use protocol::ids::{Millis, TopicPartition};

use super::{CoreIo, ShardCore};
use crate::limits::{LOAD_ROUND_MS, LOADS_PER_HOUSEKEEPING};

/// One pass over the partitions that are not idle.
#[derive(Debug, Default)]
pub(super) struct LoadRound {
    /// The partition that was measured last. None between two passes.
    reached: Option<TopicPartition>,
    next_at: Millis,
}

impl<Io: CoreIo> ShardCore<Io> {
    pub(super) fn measure_loads(&mut self, now: Millis) {
        let round = &mut self.housekeeping.loads;
        if round.reached.is_none() {
            if now < round.next_at {
                return;
            }
            round.next_at = now + LOAD_ROUND_MS;
        }
        for _ in 0..LOADS_PER_HOUSEKEEPING {
            let Some((at, load)) = self.partitions.measure_next(round.reached.take(), now) else { return };
            round.reached = Some(at);
            if load.is_some() {
                self.io.report_load(at, load);
            }
        }
    }
}
