//! Making many logs durable at once: small writes through the journal, the others by the logs' own files.

use std::sync::Arc;

use super::frame::{self, Group};
use super::{FRAME_BYTES, Journal, WriteBack};
use crate::engine::flush::{FlushJob, Flushed};
use crate::error::LogError;
use crate::limits::JOURNAL_RELEASE_SHARE;
use crate::segment::SegmentEnd;

/// What happened to a flush job that was offered to the journal.
#[derive(Debug)]
#[must_use = "a job that is left is not durable"]
pub enum Taken {
    /// The job is finished: its records are durable, or the disk failed.
    Done(Result<Flushed, LogError>),
    /// The log's own files must be synced: [`FlushJob::run`].
    Left(FlushJob),
}

/// Runs a set of flush jobs. The journal takes the eligible ones, and the others sync their own files one after
/// another. The results are in the order of the jobs.
pub fn make_durable(journal: Option<&Arc<Journal>>, jobs: Vec<FlushJob>) -> Vec<Result<Flushed, LogError>> {
    let taken = match journal {
        Some(journal) => journal.take(jobs),
        None => jobs.into_iter().map(Taken::Left).collect(),
    };
    let durable = |taken| match taken {
        Taken::Done(outcome) => outcome,
        Taken::Left(job) => job.run(),
    };
    taken.into_iter().map(durable).collect()
}

/// The result of a job; `None` if it needs the log's own files.
type Outcome = Option<Result<Flushed, LogError>>;

impl Journal {
    /// The minimum number of eligible jobs for which the journal is used.
    pub fn least_jobs(&self) -> usize {
        self.config.least_jobs
    }

    /// Whether the journal can take this job, which must be a small range of bytes in a segment that has been flushed
    /// before.
    pub fn suits(&self, job: &FlushJob) -> bool {
        let fits = |bytes| bytes <= self.config.range_bytes && self.is_one_group(bytes + FRAME_BYTES);
        job.journal_bytes().is_some_and(fits) && job.shared.journal_name(self).is_some()
    }

    /// Makes the eligible jobs durable together, provided that there are enough of them and the journal has room.
    pub fn take(self: &Arc<Self>, jobs: Vec<FlushJob>) -> Vec<Taken> {
        if jobs.iter().filter(|job| self.suits(job)).count() < self.config.least_jobs {
            return jobs.into_iter().map(Taken::Left).collect();
        }
        self.take_any(jobs)
    }

    /// Like [`Journal::take`], however few the jobs are.
    pub fn take_any(self: &Arc<Self>, jobs: Vec<FlushJob>) -> Vec<Taken> {
        let mut outcomes: Vec<Outcome> = jobs.iter().map(|_| None).collect();
        self.write(&jobs, &mut outcomes);
        let taken = |(job, outcome): (FlushJob, Outcome)| outcome.map_or_else(|| Taken::Left(job), Taken::Done);
        jobs.into_iter().zip(outcomes).map(taken).collect()
    }

    fn write(self: &Arc<Self>, jobs: &[FlushJob], outcomes: &mut [Outcome]) {
        let suitable: Vec<usize> = (0..jobs.len()).filter(|i| self.suits(&jobs[*i])).collect();
        let mut rest = suitable.as_slice();
        while !rest.is_empty() {
            let (mut body, mut count) = (0, 0);
            for job in rest.iter().map(|i| &jobs[*i]) {
                let more = job.journal_bytes().unwrap_or(0) + FRAME_BYTES;
                if count > 0 && !self.is_one_group(body + more) {
                    break;
                }
                (body, count) = (body + more, count + 1);
            }
            let (now, later) = rest.split_at(count);
            match self.write_group(now.iter().map(|i| &jobs[*i]), body) {
                Ok(Some(taken)) => {
                    for (i, taken) in now.iter().zip(taken) {
                        outcomes[*i] = taken;
                    }
                }
                Ok(None) => {
                    tracing::debug!(logs = rest.len(), "no room in the flush journal: syncing the logs' own files");
                    return;
                }
                Err(error) => {
                    let cause = error.to_string();
                    for i in now {
                        let failed = LogError::Poisoned { dir: self.dir.clone(), cause: cause.clone() };
                        outcomes[*i] = Some(jobs[*i].shared.guard(Err(failed)));
                    }
                }
            }
            rest = later;
        }
    }

    /// Writes and syncs one group with a body of at most `body` bytes. Returns the outcomes in the order of the jobs;
    /// `None`: there is no room.
    fn write_group<'a>(
        self: &Arc<Self>,
        jobs: impl Iterator<Item = &'a FlushJob>,
        body: u64,
    ) -> Result<Option<Vec<Outcome>>, LogError> {
        let mut state = self.state.lock();
        self.check(&state)?;
        state.wanted = true;
        // Keep some room for `Released` frames, so that releasing a log does not have to wait for other logs'
        // write-back.
        let kept = self.config.file_bytes / JOURNAL_RELEASE_SHARE;
        if state.room(frame::space(body) + kept).is_none() || !self.list_open_file(&mut state)? {
            return Ok(None);
        }
        let (mut group, mut copied, mut outcomes) = (Group::with_room(body), Vec::new(), Vec::new());
        for job in jobs {
            // Register before checking the job's generation. A concurrent truncation is then either detected by that
            // check, or sees the registration and releases the log.
            job.shared.is_journaled(self);
            outcomes.push(self.copy(job, &mut group, &mut copied));
        }
        if !group.is_empty() {
            self.append(&mut state, &group)?;
        }
        let open = state.open.as_mut().expect("room was made above, so a journal file is open");
        for (name, write_back) in copied {
            // An older job may come after a newer one. The newer end covers both.
            match open.logs.get_mut(name) {
                Some(Some(before)) if before.end() > write_back.end() => {}
                Some(before) => *before = Some(write_back),
                None => drop(open.logs.insert(name.to_owned(), Some(write_back))),
            }
        }
        Ok(Some(outcomes))
    }

    /// Copies a job's bytes into the group, and adds the pending write-back to `copied` under the log's name. The
    /// caller holds the journal's state lock, so a concurrent truncation blocks when it tries to release the log.
    fn copy<'a>(&self, job: &'a FlushJob, group: &mut Group, copied: &mut Vec<(&'a str, WriteBack)>) -> Outcome {
        if let Err(error) = job.shared.check() {
            return Some(Err(error));
        }
        let (Some((file, mark)), Some(from), Some(name)) =
            (&job.active, job.journaled_from, job.shared.journal_name(self))
        else {
            return Some(Ok(job.journaled(true)));
        };
        let truncations = file.truncations();
        if !job.shared.is_current(job.generation) {
            // The bytes may have been cut off since the job was made.
            return Some(Ok(job.journaled(true)));
        }
        if !group.add_range(name, file, from, SegmentEnd::new(file.identity.base, mark)) {
            return None;
        }
        copied.push((name, WriteBack { file: file.clone(), mark: *mark, truncations }));
        Some(Ok(job.journaled(false)))
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::journal::JournalConfig;
    use crate::storage::Storage;
    use crate::storage::memory::MemStorage;
    use crate::{Log, LogConfig};

    fn flush(log: &mut Log, journal: &Arc<Journal>) -> bool {
        log.append(log.end_offset(), &crate::test_batch(log.end_offset())).expect("append");
        let job = log.flush_job().expect("dirty");
        let done = make_durable(Some(journal), vec![job]).remove(0).expect("a healthy disk");
        let journaled = done.is_journaled();
        log.flushed(done).expect("applied");
        journal.upkeep().expect("a healthy disk");
        journaled
    }

    /// The space of a deleted file is free only when nobody has it open.
    #[test]
    fn the_journal_does_not_keep_a_finalized_segment_open() {
        let disk = MemStorage::new();
        disk.create_dir(Path::new("/data")).expect("directory");
        let storage: Arc<dyn Storage> = Arc::new(disk);
        let config = JournalConfig { least_jobs: 1, ..JournalConfig::default() };
        let journal = Arc::new(Journal::new(storage.clone(), Path::new("/data"), config));
        assert!(journal.replay().expect("nothing there").is_none());
        let config = LogConfig { segment_bytes: 4096 + 2048, ..LogConfig::default() };
        let (mut log, _) = Log::open(storage, Path::new("/data/log"), config).expect("a new log");
        let journaled = (0..4).filter(|_| flush(&mut log, &journal)).count();
        assert!(journaled > 0, "the journal took some");
        let job = log.idle_job().expect("its end mark is not durable");
        let file = Arc::downgrade(&job.active.expect("it was written to").0);
        while log.segments().len() < 2 {
            flush(&mut log, &journal);
        }
        assert!(file.upgrade().is_none(), "the finalized segment is open");
        // The log must still be released before it is truncated.
        let before = journal.state.lock().position.seq;
        log.truncate(1).expect("truncates the finalized segment");
        assert!(journal.state.lock().position.seq > before, "a frame says so");
    }
}
