//! Deleting the head (the oldest records) of a log: a [`HeadJob`] durably raises the log start offset, and then removes
//! the segments below it. Meanwhile the log may be appended to, read and flushed, but not truncated or reset.

use std::sync::Arc;

use super::Log;
use super::flush::{FlushJob, Flushed};
use super::shared::SharedLogState;
use super::truncate::remove_file;
use crate::epochs::EpochStart;
use crate::error::LogError;
use crate::limits::SEGMENT_HEADER_BYTES;
use crate::segment::{index_path, segment_path};
use crate::spares::Spares;

/// What was dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Dropped {
    /// Number of segments.
    pub segments: usize,
    /// Bytes of their batches.
    pub bytes: u64,
}

/// Everything that is needed to drop the head of a log. `Send`; run it once, on any thread.
#[derive(Debug)]
#[must_use = "the head goes only when the job is run, and the log learns of it when the outcome is applied"]
pub struct HeadJob {
    shared: Arc<SharedLogState>,
    spares: Option<Arc<Spares>>,
    generation: u64,
    upto: u64,
    /// The leader epoch of the record before the new log start. That epoch may begin in a segment that is being
    /// removed.
    covering: Vec<EpochStart>,
    past: Vec<EpochStart>,
    /// Makes the records up to the new start durable first.
    flush: Option<FlushJob>,
    /// Base offsets of the segments to be removed.
    gone: Vec<u64>,
    /// While this token is held, compaction must not swap a new segment in for one of those in `gone`.
    turn: Arc<()>,
}

/// The outcome of a [`HeadJob`], for the log it came from.
#[derive(Debug)]
#[must_use = "the log keeps its old start until the outcome is applied"]
pub struct HeadDropped {
    generation: u64,
    upto: u64,
    flushed: Option<Flushed>,
    gone: Vec<u64>,
    _turn: Arc<()>,
}

impl HeadJob {
    /// Runs the job. After `DiskFull` the log is as before. Any other error poisons it, and the process must stop.
    pub fn run(mut self) -> Result<HeadDropped, LogError> {
        self.shared.check()?;
        let flushed = self.flush.take().map(FlushJob::run).transpose()?;
        let mut locked = self.shared.lock();
        let dir = self.shared.dir().display();
        assert!(locked.generation == self.generation, "{dir}: cut while its head was dropped");
        let new = (self.upto, std::mem::take(&mut self.covering), std::mem::take(&mut self.past));
        self.shared.change_state(&mut locked, |state| (state.start, state.epochs, state.past) = new)?;
        drop(locked);
        let removed = self.gone.iter().try_for_each(|base| self.remove(*base));
        self.shared.guard_steps(removed)?;
        Ok(HeadDropped { generation: self.generation, upto: self.upto, flushed, gone: self.gone, _turn: self.turn })
    }

    /// The removal is not synced: if the files reappear after a crash, the log start offset identifies them as garbage.
    fn remove(&self, base: u64) -> Result<(), LogError> {
        let (storage, dir) = (self.shared.storage(), self.shared.dir());
        remove_file(storage, &index_path(dir, base))?;
        let path = segment_path(dir, base);
        match &self.spares {
            Some(spares) if spares.keep(&path) => Ok(()),
            _ => remove_file(storage, &path),
        }
    }
}

impl Log {
    /// Durably raises the log start offset to `upto`, and removes the segments below it. Does nothing if the log
    /// already starts at or after `upto`. The caller must keep `upto` at or below the high watermark. Errors: `upto` is
    /// above the log end; `DiskFull`; I/O errors.
    pub fn drop_head(&mut self, upto: u64) -> Result<Dropped, LogError> {
        match self.head_job(upto)? {
            Some(job) => {
                let done = job.run()?;
                self.head_dropped(done)
            }
            None => Ok(Dropped::default()),
        }
    }

    /// Returns a job that does the work of `drop_head` while the log stays in use, or `None` if the log already starts
    /// at or after `upto`. Run the job on any thread, then pass the outcome to [`Log::head_dropped`]. Do not truncate
    /// or reset the log in between. Errors: `upto` is above the log end.
    pub fn head_job(&self, upto: u64) -> Result<Option<HeadJob>, LogError> {
        self.shared.check()?;
        if upto > self.end {
            return Err(LogError::AboveEnd { offset: upto, end: self.end });
        }
        if upto <= self.start {
            return Ok(None);
        }
        let below: Vec<_> = self.frozen.values().take_while(|f| f.mark.next <= upto).collect();
        let durable = self.durable_end >= upto && below.iter().all(|f| f.pending.is_none());
        let mut epochs = self.epochs.clone();
        epochs.trim_head(upto);
        Ok(Some(HeadJob {
            shared: self.shared.clone(),
            spares: self.spares.clone().filter(|_| self.config.reuse),
            generation: self.generation,
            upto,
            covering: epochs.entries().iter().filter(|e| e.start < upto).copied().collect(),
            past: epochs.stored_past(),
            flush: if durable { None } else { self.flush_job() },
            gone: below.iter().map(|f| f.identity.base).collect(),
            turn: self.head_jobs.clone(),
        }))
    }

    /// Applies the outcome of a job.
    pub fn head_dropped(&mut self, done: HeadDropped) -> Result<Dropped, LogError> {
        assert!(done.generation == self.generation, "{}: cut while its head was dropped", self.dir.display());
        if let Some(flushed) = done.flushed {
            self.flushed(flushed)?;
        }
        self.start = self.start.max(done.upto);
        self.epochs.trim_head(done.upto);
        let mut dropped = Dropped::default();
        for frozen in done.gone.iter().filter_map(|base| self.frozen.remove(base)) {
            dropped.segments += 1;
            dropped.bytes += frozen.mark.end - SEGMENT_HEADER_BYTES;
        }
        self.loaded.retain(|base| !done.gone.contains(&base));
        Ok(dropped)
    }
}
