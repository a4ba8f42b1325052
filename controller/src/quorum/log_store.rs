//! openraft's log storage over [`Disk`]. One thread makes everything durable in the order of the calls, since openraft takes the completion
//! of a call as the completion of all earlier ones. Appends that arrive during a sync share the next one. A failed sync halts the
//! controller and is never repeated.

use super::disk::Disk;
use super::halt::Halt;
use super::records::Records;
use super::types::TypeConfig;
use super::types::alias::{Entry, IOFlushed, LogId, Vote};
use crate::limits::{APPEND_BYTES_MAX, DISK_CHECK, FLUSH_QUEUE_MAX, IDLE_MARK_AFTER};
use log::{FlushJob, LogError};
use openraft::OptionalSend;
use openraft::storage::{LogState, RaftLogReader, RaftLogStorage};
use parking_lot::Mutex;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use transport::machine::{self, Worker};

type Done = oneshot::Sender<io::Result<()>>;

type Work = Box<dyn FnOnce(&Flusher) -> io::Result<()> + Send>;

enum Job {
    /// Entries were appended. Call this when they are durable.
    Appended(IOFlushed),
    /// Other work, with the channel for its result if a caller is waiting.
    Run(Work, Option<Done>),
}

/// Handle on the log; clones share it.
#[derive(Clone)]
pub(crate) struct LogStore {
    flusher: Arc<Flusher>,
    jobs: mpsc::Sender<Job>,
}

impl LogStore {
    /// Starts the flush thread, which ends after `close` or with the last handle.
    pub(crate) fn start(disk: Disk, halt: Halt) -> io::Result<(Self, Worker)> {
        let (jobs, queue) = mpsc::channel(FLUSH_QUEUE_MAX);
        let flusher = Arc::new(Flusher { waits: machine::simulated().is_none(), ..Flusher::new(disk, halt) });
        let running = Arc::clone(&flusher);
        let thread = Worker::start("raft-flush", move || Ok::<_, io::Error>(running.run(queue)))?;
        Ok((Self { flusher, jobs }, thread))
    }

    /// Reads everything back from disk and verifies it. Damage halts the controller. The disk's lock is released after
    /// every [`crate::limits::SCRUB_STEP_BYTES`]. This call blocks, so it must not run on an async thread.
    pub(crate) fn scrub(&self) -> io::Result<()> {
        self.flusher.records.scrub().map_err(|e| self.flusher.halt.now(&e))?;
        let mut next = Some(0);
        while let Some(from) = next {
            next = self.flusher.with(|disk| disk.scrub_entries(from))?;
        }
        Ok(())
    }

    /// As [`LogStore::scrub`], but past the page cache, so the disk's lock is not held during the reads.
    pub(crate) fn scrub_disk(&self) -> io::Result<()> {
        let flusher = &self.flusher;
        flusher.records.scrub_disk().map_err(|e| flusher.halt.now(&e))?;
        let (mut from, mut end) = (0, u64::MAX);
        while from < end {
            let Some(mut scrub) = flusher.with(|disk| Ok(disk.scrub_segment(from)))? else { break };
            (from, end) = (scrub.end_offset(), end.min(scrub.log_end()));
            while !scrub.is_done() {
                if let Some(flaw) = scrub.step().map_err(|e| flusher.halt.now(&e))?.flaw {
                    flusher.with(|disk| disk.judge(flaw))?;
                }
            }
        }
        Ok(())
    }

    /// The last entry's id, and every entry from `from` on. This call blocks, so it must not run on an async thread.
    pub(super) fn tail(&self, from: u64) -> io::Result<(Option<LogId>, Vec<Entry>)> {
        self.flusher.with(|disk| Ok((disk.last_log_id()?, disk.read_all(from, u64::MAX)?)))
    }

    /// Flushes, writes a final end mark and ends the flush thread.
    pub(crate) async fn close(&self) -> io::Result<()> {
        self.run(Flusher::close).await
    }

    /// Runs `work` after all earlier jobs.
    async fn run(&self, work: impl FnOnce(&Flusher) -> io::Result<()> + Send + 'static) -> io::Result<()> {
        let (done, answer) = oneshot::channel();
        self.send(Job::Run(Box::new(work), Some(done))).await?;
        answer.await.map_err(|_| io::Error::other("the flush thread ended"))?
    }

    async fn send(&self, job: Job) -> io::Result<()> {
        self.jobs.send(job).await.map_err(|_| io::Error::other("the flush thread ended"))
    }

    /// Returns false, and changes nothing, if the disk is full.
    fn append_one(&self, entry: &Entry) -> io::Result<bool> {
        self.flusher.with(|disk| match disk.append(entry) {
            Err(error) if error.shortage().is_some() => {
                tracing::warn!(%error, "an entry of the raft log waits for disk space");
                Ok(false)
            }
            outcome => outcome.map(|()| true),
        })
    }
}

/// The files of the log, and the work of the flush thread.
pub(super) struct Flusher {
    /// None: the log is closed.
    disk: Mutex<Option<Disk>>,
    records: Arc<Records>,
    halt: Halt,
    /// Whether to wait when disk space or another resource has run out. In a simulation the thread must not block: it halts instead.
    waits: bool,
}

impl Flusher {
    pub(super) fn new(disk: Disk, halt: Halt) -> Self {
        let records = Arc::clone(&disk.records);
        Self { disk: Mutex::new(Some(disk)), records, halt, waits: false }
    }

    async fn run(self: Arc<Self>, mut queue: mpsc::Receiver<Job>) {
        // Whether the end mark has been made durable since the last job.
        let mut marked = false;
        loop {
            let job = if marked { Ok(queue.recv().await) } else { timeout(IDLE_MARK_AFTER, queue.recv()).await };
            marked = job.is_err();
            let goes_on = match job {
                Ok(Some(job)) => {
                    machine::pause().await;
                    self.turn(job, &mut queue)
                }
                Ok(None) => false,
                Err(_) => self.idle().is_ok(),
            };
            if !goes_on {
                return;
            }
        }
    }

    /// Serves all queued appends with one sync, and then runs the first other job in the queue. Returns false if the
    /// thread has to end.
    fn turn(&self, job: Job, queue: &mut mpsc::Receiver<Job>) -> bool {
        let mut appended = Vec::new();
        let mut next = Some(job);
        while let Some(Job::Appended(callback)) = next {
            appended.push(callback);
            next = queue.try_recv().ok();
        }
        if self.flush(appended).is_err() {
            return false;
        }
        let Some(Job::Run(work, done)) = next else { return true };
        let result = work(self);
        let goes_on = result.is_ok() && self.disk.lock().is_some();
        if done.is_some_and(|done| done.send(result).is_err()) {
            tracing::debug!("nobody waits for a finished raft storage job");
        }
        goes_on
    }

    /// Makes appends durable and calls their callbacks in order.
    fn flush(&self, appended: Vec<IOFlushed>) -> io::Result<()> {
        if !appended.is_empty() {
            metrics::histogram!(crate::metrics::APPENDS_PER_SYNC).record(appended.len() as f64);
        }
        let outcome = self.sync();
        for callback in appended {
            callback.io_completed(outcome.as_ref().map(drop).map_err(|e| io::Error::other(e.to_string())));
        }
        outcome
    }

    /// Syncs what was appended. The disk's lock is not held during the sync.
    pub(super) fn sync(&self) -> io::Result<()> {
        while let Some(job) = self.with(|disk| Ok(disk.flush_job()))? {
            if self.run_job(job)? {
                break;
            }
        }
        Ok(())
    }

    /// Syncs data and end mark of an idle log.
    pub(super) fn idle(&self) -> io::Result<()> {
        self.sync()?;
        match self.with(|disk| Ok(disk.idle_job()))? {
            Some(job) => self.run_job(job).map(drop),
            None => Ok(()),
        }
    }

    /// Removes all entries up to `upto` from the disk. The disk's lock is not held while files are removed.
    pub(super) fn purge(&self, upto: LogId) -> io::Result<()> {
        self.sync()?;
        self.retry_shortage(|| self.records.purge(upto))?;
        let Some(job) = self.with(|disk| disk.head_job(upto))? else { return Ok(()) };
        match job.run() {
            // The next purge or restart removes these entries.
            Err(error) if self.waits && error.shortage().is_some() => {
                tracing::warn!(%error, "purged entries stay on the disk until the next purge");
                Ok(())
            }
            outcome => {
                let done = outcome.map_err(|e| self.halt.now(&e))?;
                self.with(|disk| disk.head_dropped(done))
            }
        }
    }

    /// Durable on return.
    pub(super) fn save_vote(&self, vote: &Vote) -> io::Result<()> {
        self.retry_shortage(|| self.records.save_vote(vote))
    }

    /// Retries a call for as long as it fails for lack of disk space or another resource. A call that fails in this way
    /// must have changed nothing.
    fn retry_shortage<T>(&self, mut call: impl FnMut() -> Result<T, LogError>) -> io::Result<T> {
        loop {
            match call() {
                Err(error) if self.waits && error.shortage().is_some() => Self::wait(&error),
                outcome => return outcome.map_err(|e| self.halt.now(&e)),
            }
        }
    }

    fn wait(error: &dyn std::fmt::Display) {
        tracing::warn!(%error, "the raft log waits");
        std::thread::sleep(DISK_CHECK);
    }

    /// Returns false if a resource such as disk space was missing. The caller then has to create a new job.
    fn run_job(&self, job: FlushJob) -> io::Result<bool> {
        let begun = std::time::Instant::now();
        let done = match job.run() {
            Err(error) if self.waits && error.shortage().is_some() => {
                Self::wait(&error);
                return Ok(false);
            }
            outcome => outcome.map_err(|e| self.halt.now(&e))?,
        };
        metrics::histogram!(crate::metrics::SYNC_SECONDS).record(begun.elapsed().as_secs_f64());
        if self.with(|disk| disk.flushed(done))? {
            self.retry_shortage(|| self.records.entries_are_durable())?;
        }
        Ok(true)
    }

    /// Runs `work` with the disk locked. An error halts the controller.
    pub(super) fn with<T>(&self, work: impl FnOnce(&mut Disk) -> Result<T, LogError>) -> io::Result<T> {
        let mut held = self.disk.lock();
        let disk = held.as_mut().ok_or_else(|| io::Error::other("the raft log is closed"))?;
        work(disk).map_err(|e| self.halt.now(&e))
    }

    pub(super) fn close(&self) -> io::Result<()> {
        let disk = self.disk.lock().take();
        disk.map_or(Ok(()), Disk::close).map_err(|e| self.halt.now(&e))
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<Entry>> {
        let start = match range.start_bound() {
            Bound::Included(index) => *index,
            Bound::Excluded(index) => index + 1,
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(index) => index + 1,
            Bound::Excluded(index) => *index,
            Bound::Unbounded => u64::MAX,
        };
        self.flusher.with(|disk| disk.read_all(start, end))
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.flusher.records.vote())
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.flusher.with(|disk| disk.read(start, end, APPEND_BYTES_MAX))
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        self.flusher.with(|disk| Ok(LogState { last_purged_log_id: disk.purged, last_log_id: disk.last_log_id()? }))
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let vote = *vote;
        self.run(move |flusher| flusher.save_vote(&vote)).await
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        for entry in entries {
            while !self.append_one(&entry)? {
                tokio::time::sleep(DISK_CHECK).await;
            }
        }
        self.send(Job::Appended(callback)).await
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        self.run(move |flusher| flusher.with(|disk| disk.truncate_after(last))).await
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        // Raft does nothing else until this call returns, not even send heartbeats. So hide the entries at once, and
        // remove them in the background.
        if self.flusher.with(|disk| Ok(disk.hide(upto)))? {
            return self.send(Job::Run(Box::new(move |flusher: &Flusher| flusher.purge(upto)), None)).await;
        }
        self.run(move |flusher| flusher.with(|disk| disk.reset(upto))).await
    }
}
