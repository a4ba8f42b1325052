//! Making appended bytes durable: the log hands out a [`FlushJob`], another thread runs it, and the log applies the
//! outcome.
//!
//! A job syncs the records, syncs the directory entries of new files, records in the state file that the log is not
//! empty, finalizes finished segments, and writes the end mark of the active segment. Because of this order, an end mark
//! proves that all earlier steps completed. If the records are already durable, in the log's files or in the flush
//! journal, the mark is written first and a single sync covers both. A failed sync is never retried.

use std::sync::Arc;

use super::Log;
use super::segments::Active;
use super::shared::SharedLogState;
use crate::error::LogError;
use crate::limits::INDEX_SNAPSHOT_BYTES;
use crate::segment::{EndMark, SegmentFile, SegmentIndex};
use crate::spares::Spares;

/// Everything needed to make a log durable up to the end offset that it had when the job was created. `Send`; run it
/// once, on any thread.
#[derive(Debug)]
#[must_use = "bytes become durable only when the job is run and its outcome applied"]
pub struct FlushJob {
    pub(crate) shared: Arc<SharedLogState>,
    pub(crate) generation: u64,
    /// Frozen segments that are not finalized, oldest first.
    frozen: Vec<(Arc<SegmentFile>, Arc<SegmentIndex>)>,
    /// The active segment, and the end mark to write once the segment is synced.
    pub(crate) active: Option<(Arc<SegmentFile>, EndMark)>,
    /// The active segment's index, if its file is due to be written.
    index: Option<Arc<SegmentIndex>>,
    sync_parent: bool,
    sync_names: bool,
    has_snapshot: bool,
    /// The pool that a reused file came from. The file's rename is durable only once both directories are synced.
    spares: Option<Arc<Spares>>,
    names: u64,
    upto: u64,
    /// The records are durable already, so the end mark may come before the sync.
    is_durable: bool,
    /// Position in the active segment of the first byte to journal. `None` if this job must sync the log's own files.
    pub(crate) journaled_from: Option<u64>,
}

/// The outcome of a [`FlushJob`], for the log it came from.
#[derive(Debug, Default)]
#[must_use = "the durable end moves only when the outcome is applied"]
pub struct Flushed {
    generation: u64,
    upto: u64,
    /// The log was truncated or closed while the job ran, so no mark was written and the outcome must be ignored.
    void: bool,
    finalized: Vec<u64>,
    parent_synced: bool,
    names: u64,
    /// Offset of the end mark that is durable.
    marked: u64,
    /// Base offset of the segment whose index file was written, and the segment position that the index file covers.
    index_file: Option<(u64, u64)>,
    /// Base offset of the active segment, and the position up to which that segment is durable.
    reached: Option<(u64, u64)>,
    journaled: bool,
}

impl Flushed {
    /// Whether the flush journal made the records durable, and not the log's own files.
    pub fn is_journaled(&self) -> bool {
        self.journaled
    }

    /// Offset up to which the log is durable, provided that the log's generation has not changed.
    pub fn upto(&self) -> u64 {
        self.upto
    }

    /// Generation of the log when the job was made.
    pub fn generation(&self) -> u64 {
        self.generation
    }
}

impl FlushJob {
    /// Offset up to which the log will be durable.
    pub fn upto(&self) -> u64 {
        self.upto
    }

    /// Generation of the log when the job was made.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Number of bytes to write to the journal. `None` if this job must sync the log's own files.
    pub fn journal_bytes(&self) -> Option<u64> {
        let (_, mark) = self.active.as_ref()?;
        Some(mark.end - self.journaled_from?)
    }

    /// Whether the job only has to sync records that someone is waiting for, in a file whose directory entry is already
    /// durable. Other jobs either sync new files (several syncs in sequence) or sync only an end mark.
    pub fn is_quick(&self) -> bool {
        !(self.sync_parent || self.sync_names || !self.frozen.is_empty() || self.is_durable)
    }

    fn outcome(&self, void: bool) -> Flushed {
        Flushed {
            generation: self.generation,
            upto: self.upto,
            void,
            reached: self.active.as_ref().map(|(file, mark)| (file.identity.base, mark.end)),
            ..Flushed::default()
        }
    }

    /// The outcome of a job that the journal handled. `void` means that the records may have been truncated meanwhile.
    pub(crate) fn journaled(&self, void: bool) -> Flushed {
        Flushed { journaled: true, ..self.outcome(void) }
    }

    /// Runs the job. After `DiskFull` a later job may succeed. Any other error poisons the log, and the process must
    /// stop without running another job.
    pub fn run(self) -> Result<Flushed, LogError> {
        self.shared.check()?;
        let shared = self.shared.clone();
        shared.guard(self.steps())
    }

    fn steps(self) -> Result<Flushed, LogError> {
        if self.is_durable {
            self.mark(false)?;
        }
        for (file, _) in &self.frozen {
            self.shared.guard(file.sync())?;
        }
        // This sync makes durable every mark that was written before it.
        let marked = self.active.as_ref().map_or(0, |(file, _)| file.mark().next);
        if let Some((file, _)) = &self.active {
            self.shared.guard(file.sync())?;
        }
        let mut outcome = Flushed {
            parent_synced: self.sync_parent,
            names: self.names,
            marked,
            index_file: self.index.as_ref().map(|index| (index.base, index.end)),
            ..self.outcome(true)
        };
        if !self.names()? {
            return Ok(outcome);
        }
        for (file, index) in &self.frozen {
            if !self.shared.finalize(self.generation, file, index)? {
                return Ok(outcome);
            }
            outcome.finalized.push(index.base);
        }
        outcome.void = !self.mark(true)?;
        Ok(outcome)
    }

    /// Syncs the directory entries of new files, and then records that the log is not empty: from then on, a missing
    /// segment counts as damage. Returns false if the job's generation has ended, because once the log is closed its
    /// directory may belong to another log.
    fn names(&self) -> Result<bool, LogError> {
        let Some(mut locked) = self.shared.lock_current(self.generation)? else { return Ok(false) };
        self.shared.guard(self.sync_directories())?;
        let (was_empty, had_snapshot) = (locked.state.empty, locked.state.had_snapshot || self.has_snapshot);
        if self.active.is_some() && (was_empty || had_snapshot != locked.state.had_snapshot) {
            match self
                .shared
                .change_state(&mut locked, |state| (state.empty, state.had_snapshot) = (false, had_snapshot))
            {
                // No record depends on that, so it can wait for a later flush.
                Err(LogError::DiskFull { .. }) if !was_empty => {}
                other => other?,
            }
        }
        Ok(true)
    }

    pub(super) fn sync_directories(&self) -> Result<(), LogError> {
        if self.sync_names {
            self.shared.sync_dir(self.shared.dir())?;
        }
        if let Some(spares) = &self.spares {
            spares.sync_taken()?;
        }
        match self.shared.dir().parent() {
            Some(parent) if self.sync_parent => self.shared.sync_dir(parent),
            _ => Ok(()),
        }
    }

    /// Writes the end mark of the active segment, and the index file if one is due. Returns false if the job's
    /// generation has ended.
    fn mark(&self, with_index: bool) -> Result<bool, LogError> {
        let Some(_locked) = self.shared.lock_current(self.generation)? else { return Ok(false) };
        if let Some((file, mark)) = &self.active {
            let mut slots = file.slots();
            if mark.next > slots.mark.next {
                self.shared.guard(file.write_mark(&mut slots, *mark))?;
            }
            if let Some(index) = self.index.as_ref().filter(|_| with_index) {
                self.shared.write_index(index)?;
            }
        }
        Ok(true)
    }
}

impl Log {
    pub(super) fn is_dirty(&self) -> bool {
        self.end > self.durable_end
            || self.frozen.values().next_back().is_some_and(|f| f.pending.is_some())
            || (self.active.is_some() && (self.names > self.names_synced || self.parent_unsynced))
    }

    /// Returns a job that makes everything appended so far durable, or `None` if there is nothing to flush. Run the job
    /// on any thread ([`FlushJob::run`]) while appends continue, then pass the outcome to [`Log::flushed`]. Several
    /// jobs may run at once.
    pub fn flush_job(&self) -> Option<FlushJob> {
        self.is_dirty().then(|| self.job())
    }

    pub(super) fn job(&self) -> FlushJob {
        let mut frozen: Vec<_> = self.frozen.values().rev().map_while(|f| f.pending.clone()).collect();
        frozen.reverse();
        let active = self.active.as_ref();
        let sync_names = self.names > self.names_synced;
        let reused = frozen.iter().map(|(file, _)| file).chain(active.map(|a| &a.file)).any(|file| file.is_reused());
        let is_due =
            |a: &&Active| a.index.end.saturating_sub(a.index_file_end) >= INDEX_SNAPSHOT_BYTES.max(a.index.end / 8);
        let index = active.filter(is_due).map(|a| a.index.clone());
        // The journal writes no index file, and without one a start after a crash reads the whole segment.
        let journaled_from = self.journaled_from().filter(|_| index.is_none());
        FlushJob {
            shared: self.shared.clone(),
            generation: self.generation,
            frozen,
            active: active.map(|a| (a.file.clone(), a.index.mark(false))),
            index,
            sync_parent: self.parent_unsynced,
            sync_names,
            has_snapshot: self.has_producer_snapshot,
            spares: self.spares.clone().filter(|_| sync_names && reused),
            names: self.names,
            upto: self.end,
            is_durable: self.end == self.durable_end,
            journaled_from,
        }
    }

    /// The journal stores only record bytes. It can be used only after a flush of the log's own files has made
    /// everything else durable: the directory entries and the final marks of earlier segments.
    fn journaled_from(&self) -> Option<u64> {
        let active = self.active.as_ref()?;
        let named = self.names == self.names_synced && !self.parent_unsynced;
        let alone = self.frozen.values().next_back().is_none_or(|f| f.pending.is_none());
        let (_, from) = self.flushed_to.filter(|(base, _)| *base == active.index.base)?;
        (named && alone && from < active.index.end).then_some(from)
    }

    /// Applies the outcome of a job. Returns the durable end if it moved. The outcome of an older generation changes
    /// nothing, because its bytes may have been cut off since.
    pub fn flushed(&mut self, flushed: Flushed) -> Result<Option<u64>, LogError> {
        self.shared.check()?;
        if flushed.void || flushed.generation != self.generation {
            return Ok(None);
        }
        for base in flushed.finalized {
            if let Some(frozen) = self.frozen.get_mut(&base) {
                frozen.pending = None;
            }
        }
        self.parent_unsynced &= !flushed.parent_synced;
        self.names_synced = self.names_synced.max(flushed.names);
        self.marked = self.marked.max(flushed.marked);
        if let (Some(active), Some((base, end))) = (self.active.as_mut(), flushed.index_file)
            && active.index.base == base
        {
            active.index_file_end = active.index_file_end.max(end);
        }
        self.flushed_to = self.flushed_to.max(flushed.reached);
        if flushed.upto <= self.durable_end {
            return Ok(None);
        }
        assert!(flushed.upto <= self.end, "a flush of this generation covers only what was appended");
        self.durable_end = flushed.upto;
        Ok(Some(self.durable_end))
    }

    /// Makes everything durable on this thread.
    pub fn sync(&mut self) -> Result<(), LogError> {
        self.shared.check()?;
        if let Some(job) = self.flush_job() {
            let flushed = job.run()?;
            self.flushed(flushed)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::path::Path;

    use super::*;
    use crate::storage::Storage;
    use crate::storage::memory::{Call, Fault, MemStorage, Op};
    use crate::{Log, LogConfig};

    fn append(log: &mut Log) {
        log.append(log.end_offset(), &crate::test_batch(log.end_offset())).expect("append");
    }

    /// If two threads sync a file at once, Linux reports lost bytes to only one of them. Here the second sync comes when
    /// the first one has failed, but before the log is poisoned.
    #[test]
    fn a_job_running_beside_a_failed_one_writes_no_end_mark() {
        let disk = MemStorage::new();
        disk.create_dir(Path::new("/log")).expect("directory");
        let storage: Arc<dyn Storage> = Arc::new(disk.clone());
        let (mut log, _) = Log::open(storage, Path::new("/log"), LogConfig::default()).expect("open");
        append(&mut log);
        log.sync().expect("sync");
        append(&mut log);
        let (failing, beside) = (log.flush_job().expect("dirty"), log.flush_job().expect("dirty"));
        let (file, before) = beside.active.as_ref().map(|(file, _)| (file.clone(), file.mark())).expect("a segment");
        disk.set_hook(Some(Box::new(|call: &Call<'_>| {
            (call.op == Op::Sync).then(|| Fault::Fail(io::Error::other("the disk is dying")))
        })));
        failing.steps().expect_err("the sync fails");
        disk.set_hook(None);
        beside.steps().expect_err("the bytes are gone");
        assert_eq!(file.mark(), before);
        file.sync().expect_err("and stay gone");
    }

    #[test]
    fn a_full_disk_postpones_the_snapshot_flag_but_not_the_flush() {
        let disk = MemStorage::new();
        disk.create_dir(Path::new("/log")).expect("directory");
        let (mut log, _) = Log::open(Arc::new(disk.clone()), Path::new("/log"), LogConfig::default()).expect("open");
        append(&mut log);
        log.sync().expect("sync");
        log.store_producer_snapshot(&[]).expect("there is room");
        for refused in [Some(Op::Create), Some(Op::Write), None] {
            disk.set_hook(Some(Box::new(move |call: &Call<'_>| {
                let is_refused = Some(call.op) == refused && call.path.ends_with("state.tmp");
                is_refused.then(|| Fault::Fail(io::ErrorKind::StorageFull.into()))
            })));
            append(&mut log);
            log.sync().expect("sync");
            assert_eq!((log.durable_end(), log.had_producer_snapshot()), (log.end_offset(), refused.is_none()));
        }
    }

    #[test]
    fn a_log_that_keeps_using_the_journal_still_writes_its_index_file() {
        let disk = MemStorage::new();
        disk.create_dir(Path::new("/log")).expect("directory");
        let (mut log, _) = Log::open(Arc::new(disk.clone()), Path::new("/log"), LogConfig::default()).expect("open");
        let mut own_syncs = 0;
        while log.size_bytes() < INDEX_SNAPSHOT_BYTES * 5 / 4 {
            (0..100).for_each(|_| append(&mut log));
            let job = log.flush_job().expect("dirty");
            let done = if job.journal_bytes().is_some() { job.journaled(false) } else { job.run().expect("sync") };
            own_syncs += usize::from(!done.is_journaled());
            log.flushed(done).expect("applied");
        }
        assert_eq!(own_syncs, 2, "one for the new segment, and one for its index");
        let files = disk.files_below(Path::new("/log")).expect("directory");
        assert!(files.iter().any(|file| file.extension().is_some_and(|end| end == "index")), "{files:?}");
    }
}
