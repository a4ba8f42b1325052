//! When a partition needs housekeeping. A broker with thousands of idle partitions does no work for them.
//!
//! Invariant: whatever makes a partition need housekeeping again (an append, a flush, an image) goes through its shard,
//! which calls [`Partition::mark_busy`].

use std::collections::VecDeque;

use super::Partition;
use super::io::PartitionIo;
use crate::metrics::Gauges;
use broker_replica::RoleName;

#[derive(Debug, Default)]
pub(super) struct IdleState {
    busy: bool,
    is_changed: bool,
    /// Log end at the last round: a log that has not grown since is idle.
    end: Option<u64>,
    counted: Gauges,
}

impl Partition {
    /// Marks the partition as active. Returns true if it was idle, and so needs housekeeping again.
    pub(crate) fn mark_busy(&mut self) -> bool {
        !std::mem::replace(&mut self.idle.busy, true)
    }

    /// Whether its shard has noted a change, and need not note the next.
    pub(crate) fn is_changed(&self) -> bool {
        self.idle.is_changed
    }

    pub(crate) fn set_changed(&mut self, is_changed: bool) {
        self.idle.is_changed = is_changed;
    }

    pub(crate) fn has_traffic(&self) -> bool {
        self.load.has_traffic()
    }

    /// One round of housekeeping. An idle log gets its end mark and gives back its memory and descriptor. True: it is
    /// idle, and needs no further round.
    pub(crate) fn become_idle(&mut self, out: &mut dyn PartitionIo) -> bool {
        let end = self.log.end_offset();
        if self.idle.end.replace(end) != Some(end) {
            return false;
        }
        if !self.dead
            && let Err(error) = self.renew_snapshot(0)
        {
            self.fail("save of producers", &error, out);
        }
        // Trim before writing the end mark, so that one sync covers both.
        if !self.dead
            && !self.flush.is_busy()
            && let Err(error) = self.log.truncate_old_bytes()
        {
            self.fail("trim of an idle log", &error, out);
        }
        self.mark_end(out);
        if !self.dead && (self.flush.is_busy() || self.pumps.is_short() || self.log.needs_idle_mark()) {
            return false;
        }
        self.log.close_idle_file();
        // With thousands of partitions, empty buffers add up.
        (self.effects, self.scratch, self.payload) = (VecDeque::new(), Vec::new(), VecDeque::new());
        self.writing.shrink();
        self.idle.busy = false;
        true
    }

    /// What it added to the gauges when it was counted last.
    pub(crate) fn counted(&self) -> Gauges {
        self.idle.counted
    }

    pub fn count(&mut self) -> Gauges {
        let (role, shortfall) = (self.replica.role(), self.replica.shortfall());
        self.idle.counted = Gauges {
            partitions: 1,
            leaders: matches!(role, RoleName::Leader(_)).into(),
            leaderless: (role == RoleName::Leaderless).into(),
            under_replicated: shortfall.under_replicated.into(),
            under_min_isr: shortfall.under_min_isr.into(),
            stalled: self.open_transaction.is_stalled.into(),
            log_bytes: self.log.size_bytes(),
        };
        self.idle.counted
    }
}
