//! Rewinding a log: a truncation that all replicas of a partition carry out on their own, and that must leave them with the
//! same end.
//!
//! The number of the rewind is stored last, in the log's own directory, so the two are never separated. After a crash the log
//! either has the number and is rewound, or lacks it, and repeating the rewind then gives the same result.

use protocol::batch;

use super::Log;
use super::read::retry_read;
use super::shared::Provenance;
use crate::epochs::EpochStart;
use crate::error::LogError;

impl Log {
    /// Which history of its partition this log belongs to.
    pub fn provenance(&self) -> Provenance {
        self.provenance
    }

    /// Records when the log's topic was created, unless the log knows that already. This costs no write of its own: it is stored
    /// with the next change of the log's state, which for a new log is its first flush.
    pub fn belong_to_topic(&mut self, created_ms: u64) {
        if self.provenance.topic_created_ms.is_none() {
            self.provenance.topic_created_ms = Some(created_ms);
            self.shared.lock().state.provenance = self.provenance;
        }
    }

    /// Makes the log end exactly at `to`, unless it is shorter, and then stores `provenance`. Durable on return. Errors: `to` is
    /// below the log start; `DiskFull`, after which the log may be shorter and the call has to be repeated; I/O errors.
    pub fn rewind(&mut self, to: u64, provenance: Provenance) -> Result<(), LogError> {
        self.shared.check()?;
        if to < self.start {
            return Err(LogError::BelowStart { offset: to, start: self.start });
        }
        self.reopen()?;
        self.sync()?;
        if to < self.end {
            self.note_gap_before(to)?;
            self.truncate(to)?;
        }
        let unfilled = self.shared.lock().state.unfilled;
        if let Some(EpochStart { epoch, .. }) = unfilled.filter(|unfilled| unfilled.start == to) {
            while self.end < to {
                self.append(self.end, &batch::gap(self.end, to, epoch))?;
            }
            self.sync()?;
        }
        let made = self.make_dir().and_then(|()| self.sync_name());
        self.shared.guard(made)?;
        let forgotten = self.forgotten.min(to);
        self.shared.change_state(&mut self.shared.lock(), |state| {
            (state.provenance, state.unfilled, state.forgotten) = (provenance, None, state.forgotten.min(to));
        })?;
        (self.provenance, self.forgotten) = (provenance, forgotten);
        Ok(())
    }

    /// If no batch ends at `to`, as in a compacted log, a truncation would end below it. Replicas compact independently, so they
    /// would end at different offsets. Stores that the gap has to be filled, because after a crash nothing else would tell this log
    /// from one that was shorter all along.
    fn note_gap_before(&self, to: u64) -> Result<(), LogError> {
        let is_gap = retry_read(|| self.index_up_to(to))?.next < to;
        let epoch = to.checked_sub(1).and_then(|last| self.epochs.epoch_at(last)).filter(|_| is_gap);
        let Some(epoch) = epoch else { return Ok(()) };
        self.shared
            .change_state(&mut self.shared.lock(), |state| state.unfilled = Some(EpochStart { epoch, start: to }))
    }
}
