//! Group commit of one partition: one flush is under way, and everything appended meanwhile waits for the next.
//!
//! Invariant: a completed flush counts only for the partition instance that asked for it, and with the replica's
//! generation from when its job was made. So a flush from before a truncation never counts for bytes after it.

use log::{Flushed, LogError};

use super::Partition;
use super::io::{PartitionInstance, PartitionIo};
use crate::fatal::Fatal;
use replica::input::Input;
use replica::lease::Now;

#[derive(Debug, Default)]
pub(super) struct FlushState {
    wanted: Option<(u64, u64)>,
    under_way: Option<u64>,
    /// The last one found no room for its end mark: the next waits for [`Partition::retry_flush`].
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

    /// The log was truncated: what was wanted may be gone.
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
            // A truncation or a dropped head has synced it already; the replica still waits for the answer.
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

    /// Allows another attempt for a flush that found no room and for followers that got no file descriptor. True: there
    /// is something to repeat, by [`Partition::flush_and_push`]. To be called from time to time.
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

/// A flush ended whose partition was closed meanwhile. Its failure still stops the process: the sync on closing may
/// have succeeded, since the operating system reports an error only once.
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
