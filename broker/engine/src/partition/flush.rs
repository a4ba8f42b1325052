//! Group commit of one partition: one flush is under way, and everything appended meanwhile waits for the next.
//!
//! Invariant: a completed flush counts only for the partition instance that requested it, and only under the generation
//! that the replica had when the job was created. So a flush from before a truncation never covers bytes written after
//! it.

use log::{Flushed, LogError};

use super::Partition;
use super::io::{PartitionInstance, PartitionIo};
use crate::fatal::Fatal;
use broker_replica::input::Input;
use broker_replica::lease::Now;

#[derive(Debug, Default)]
pub(super) struct FlushState {
    wanted: Option<(u64, u64)>,
    under_way: Option<u64>,
    /// The last flush found no disk space for its end mark, so the next one waits for [`Partition::retry_flush`].
    no_room: bool,
}

impl FlushState {
    pub(super) fn want(&mut self, generation: u64, upto: u64) {
        let upto = self.wanted.filter(|(g, _)| *g == generation).map_or(upto, |(_, before)| before.max(upto));
        self.wanted = Some((generation, upto));
    }

    /// Whether a flush is wanted, under way, or waits for room.
    pub(super) fn is_busy(&self) -> bool {
        self.wanted.is_some() || self.under_way.is_some() || self.no_room
    }

    /// Drops the pending flush request after a truncation, because its records may be gone.
    pub(super) fn forget(&mut self) {
        self.wanted = None;
    }
}

impl Partition {
    pub(super) fn start_flush(&mut self, now: Now, out: &mut dyn PartitionIo) {
        if self.flush.no_room || self.flush.under_way.is_some() || self.flush.wanted.is_none() {
            return;
        }
        self.flush.wanted = None;
        match self.log.flush_job() {
            Some(job) => {
                self.flush.under_way = Some(self.replica.generation());
                out.flush(self.instance(), job);
            }
            // A truncation or a deletion of the head has already synced the log, but the replica still waits for the
            // result.
            None => {
                let (generation, upto) = (self.replica.generation(), self.log.durable_end());
                self.step(Input::Flushed { generation, upto }, now, out);
            }
        }
    }

    pub(super) fn mark_end(&mut self, out: &mut dyn PartitionIo) {
        if self.dead || self.flush.under_way.is_some() || !self.log.needs_idle_mark() {
            return;
        }
        if let Some(job) = self.log.idle_job() {
            self.flush.under_way = Some(self.replica.generation());
            out.flush(self.instance(), job);
        }
    }

    /// Re-enables a flush that found no disk space, and followers that got no file descriptor. Returns true if
    /// [`Partition::flush_and_push`] has something to retry. Call it periodically.
    pub(crate) fn retry_flush(&mut self) -> bool {
        let feeds = self.pumps.retry();
        std::mem::take(&mut self.flush.no_room) || feeds
    }

    /// A flush ended.
    pub fn flushed(
        &mut self,
        instance: PartitionInstance,
        outcome: Result<Flushed, LogError>,
        now: Now,
        out: &mut dyn PartitionIo,
    ) {
        if self.dead {
            return;
        }
        if instance != self.instance() {
            return flushed_too_late(instance, outcome, out);
        }
        let generation = self.flush.under_way.take();
        let applied = outcome.and_then(|flushed| self.log.flushed(flushed));
        match (applied, generation) {
            // No sync failed, but nothing counts as durable either. Requests wait; a follower leaves the ISR for its
            // lag.
            (Err(LogError::DiskFull { .. }), _) => {
                tracing::warn!(partition = %self.at, "no room to record what was synced");
                self.flush.no_room = true;
                self.flush.want(self.replica.generation(), self.log.end_offset());
            }
            (Err(error), _) => self.fail("sync", &error, out),
            (Ok(_), Some(generation)) => {
                let upto = self.log.durable_end();
                self.step(Input::Flushed { generation, upto }, now, out);
            }
            (Ok(_), None) => {}
        }
    }
}

/// Handles the end of a flush whose partition has been closed meanwhile. A failure still stops the process: the
/// operating system reports an error only once, so the sync on closing may have falsely succeeded.
pub(crate) fn flushed_too_late(
    instance: PartitionInstance,
    outcome: Result<Flushed, LogError>,
    out: &mut dyn PartitionIo,
) {
    match outcome {
        Ok(_) | Err(LogError::DiskFull { .. }) => {}
        Err(error) => out.fatal(Fatal::Disk(format!("sync of {}, which was taken away: {error}", instance.at))),
    }
}
