//! The threads that sync logs. Many small jobs are made durable together through the flush journal, by one thread at a
//! time; every other job syncs its own files. There are two queues ("lanes"), because records for existing logs must
//! not wait behind thousands of new ones. A partition has at most one job here, which bounds the lanes.

use log::{FlushJob, Flushed, Journal, LogError, Taken, make_durable};
use parking_lot::{Condvar, Mutex};
use std::collections::VecDeque;
use std::sync::Arc;
use transport::machine::{self, SpawnError, Worker};

use crate::limits;
use crate::mailbox::ShardSender;
use crate::mailbox::message::Control;
use crate::partition::io::PartitionInstance;
use crate::vitals::progress::{Progress, Threads};

type Owner = (PartitionInstance, ShardSender);

type Job = (Owner, FlushJob);

#[derive(Debug)]
struct Lane {
    state: Mutex<State<Job>>,
    changed: Condvar,
    threads: usize,
    journal: Arc<Journal>,
}

/// Waiting jobs, numbered in the order in which they came.
#[derive(Debug)]
struct State<T> {
    /// Jobs that go through the journal if enough of them are waiting.
    small: VecDeque<(u64, T)>,
    /// Jobs that sync their own files.
    others: VecDeque<(u64, T)>,
    /// A thread uses the journal.
    journaling: bool,
    count: u64,
    closed: bool,
}

#[derive(Debug, PartialEq, Eq)]
enum Set<T> {
    Journal(Vec<T>),
    Files(Vec<T>),
}

impl<T> Default for State<T> {
    fn default() -> Self {
        State { small: VecDeque::new(), others: VecDeque::new(), journaling: false, count: 0, closed: false }
    }
}

impl<T> State<T> {
    /// Queues a job. Returns true if a thread must be woken.
    fn add(&mut self, job: T, small: bool) -> bool {
        self.count += 1;
        if small { &mut self.small } else { &mut self.others }.push_back((self.count, job));
        !(small && self.journaling)
    }

    /// Takes the next jobs for one of `threads` threads. Returning a set for the journal sets `journaling`, which stays
    /// set until that set is done.
    fn next(&mut self, least_together: usize, threads: usize) -> Option<Set<T>> {
        if !self.journaling && self.small.len() >= least_together {
            self.journaling = true;
            let count = self.small.len().min(limits::FLUSH_JOURNAL_JOBS);
            return Some(Set::Journal(take_first(&mut self.small, count)));
        }
        let oldest = |jobs: &VecDeque<(u64, T)>| jobs.front().map_or(u64::MAX, |(number, _)| *number);
        let small = !self.journaling && oldest(&self.small) < oldest(&self.others);
        let jobs = if small { &mut self.small } else { &mut self.others };
        let count = share(jobs.len(), threads).min(jobs.len());
        (count > 0).then(|| Set::Files(take_first(jobs, count)))
    }

    fn len(&self) -> usize {
        self.small.len() + self.others.len()
    }

    /// No job is left for another thread: small ones are taken by the thread that uses the journal.
    fn is_done(&self) -> bool {
        self.closed && self.others.is_empty() && (self.small.is_empty() || self.journaling)
    }
}

fn take_first<T>(jobs: &mut VecDeque<(u64, T)>, count: usize) -> Vec<T> {
    let taken = jobs.drain(..count).map(|(_, job)| job).collect();
    if jobs.is_empty() {
        // After a burst of thousands the memory is given back.
        jobs.shrink_to(limits::FLUSH_JOBS_TOGETHER);
    }
    taken
}

/// Both lanes. Their threads end with the last clone of the pool.
#[derive(Debug)]
struct Lanes {
    /// The lane for appends to existing files.
    bytes: Arc<Lane>,
    /// The lane for new files, and for the end marks of idle logs.
    names: Arc<Lane>,
}

impl Drop for Lanes {
    fn drop(&mut self) {
        for lane in [&self.bytes, &self.names] {
            lane.state.lock().closed = true;
            lane.changed.notify_all();
        }
    }
}

/// Hands jobs to the pool. Cheap to clone.
#[derive(Debug, Clone)]
pub struct FlushPool {
    lanes: Arc<Lanes>,
}

impl FlushPool {
    /// Starts the threads. They end when every clone is dropped and the lanes are empty.
    pub fn start(journal: Arc<Journal>, watched: &Threads) -> Result<(Self, Vec<Worker>), SpawnError> {
        let lane = |threads| {
            Arc::new(Lane { state: Mutex::default(), changed: Condvar::new(), threads, journal: journal.clone() })
        };
        let lanes = Lanes { bytes: lane(limits::FLUSH_THREADS), names: lane(limits::FLUSH_NEW_THREADS) };
        let mut workers = Vec::new();
        if machine::simulated().is_none() {
            for (name, lane) in [("flush", &lanes.bytes), ("flush-new", &lanes.names)] {
                for n in 0..lane.threads {
                    let (lane, name, progress) = (lane.clone(), format!("{name}-{n}"), watched.add());
                    let thread = std::thread::Builder::new().name(name.clone()).spawn(move || work(&lane, &progress));
                    workers.push(Worker::thread(thread.map_err(|source| SpawnError { name, source })?));
                }
            }
        }
        Ok((Self { lanes: Arc::new(lanes) }, workers))
    }

    pub(crate) fn submit(&self, instance: PartitionInstance, job: FlushJob, shard: ShardSender) {
        let Lanes { bytes, names } = &*self.lanes;
        if machine::simulated().is_some() {
            tokio::spawn(sync_later(bytes.journal.clone(), (instance, shard), job));
            return;
        }
        let lane = if job.is_quick() { bytes } else { names };
        let small = job.is_quick() && lane.journal.suits(&job);
        if lane.state.lock().add(((instance, shard), job), small) {
            lane.changed.notify_one();
        }
    }

    /// Whether many jobs are waiting. If so, the end marks of idle logs should be postponed, because new records for
    /// those logs would wait behind them.
    pub(crate) fn is_busy(&self) -> bool {
        let Lanes { bytes, names } = &*self.lanes;
        [bytes, names].iter().map(|lane| lane.state.lock().len()).sum::<usize>() >= limits::FLUSH_JOBS_BUSY
    }
}

fn share(waiting: usize, threads: usize) -> usize {
    waiting.div_ceil(threads).clamp(1, limits::FLUSH_JOBS_TOGETHER)
}

/// The next jobs for a thread, or `None` if it should exit. A thread with other work to do (`busy`) gets an empty set
/// instead of waiting.
fn take(lane: &Lane, busy: bool) -> Option<Set<Job>> {
    let mut state = lane.state.lock();
    loop {
        if let Some(set) = state.next(lane.journal.least_jobs(), lane.threads) {
            if state.len() > 0 {
                lane.changed.notify_one();
            }
            return Some(set);
        }
        if state.is_done() {
            return None;
        }
        if busy {
            return Some(Set::Files(Vec::new()));
        }
        lane.changed.wait(&mut state);
    }
}

fn work(lane: &Lane, progress: &Progress) {
    let mut unfinished = None;
    while let Some(set) = take(lane, unfinished.is_some()) {
        let last = match set {
            Set::Journal(batch) => progress.sync(|| sync_together(lane, batch)),
            Set::Files(batch) => sync(batch, progress),
        };
        // Upkeep is not watched: it makes dozens of syncs in a row, which would look like one that hangs.
        unfinished = last.or(unfinished).filter(|owner| maintain_journal(&lane.journal, owner));
    }
}

/// Makes jobs durable through the journal. Jobs that the journal does not take are requeued for any thread. Returns the
/// owner of the last job.
fn sync_together(lane: &Lane, batch: Vec<Job>) -> Option<Owner> {
    let (owners, jobs): (Vec<Owner>, Vec<FlushJob>) = batch.into_iter().unzip();
    let last = owners.last().cloned();
    let mut left = Vec::new();
    for (owner, taken) in owners.into_iter().zip(lane.journal.take(jobs)) {
        match taken {
            Taken::Done(outcome) => answer(owner, outcome),
            Taken::Left(job) => left.push((owner, job)),
        }
    }
    let mut state = lane.state.lock();
    state.journaling = false;
    for job in left {
        state.add(job, false);
    }
    if state.len() > 0 {
        lane.changed.notify_one();
    }
    last
}

/// Syncs one job on a simulated machine, which has no threads.
async fn sync_later(journal: Arc<Journal>, owner: Owner, job: FlushJob) {
    machine::pause().await;
    let outcome = make_durable(Some(&journal), vec![job]).pop().expect("one job has one outcome");
    answer(owner.clone(), outcome);
    while maintain_journal(&journal, &owner) {}
}

fn answer((instance, shard): Owner, outcome: Result<Flushed, LogError>) {
    shard.control(Control::Flushed { instance, outcome });
}

/// Syncs the files of one job after the other. Returns the owner of the last one.
fn sync(batch: Vec<Job>, progress: &Progress) -> Option<Owner> {
    let mut last = None;
    for (owner, job) in batch {
        // Other jobs take several syncs, so their duration would make the disk look slower than it is.
        let is_one_sync = job.is_quick();
        let run = || make_durable(None, vec![job]);
        let outcomes = if is_one_sync { progress.sync(run) } else { progress.during(run) };
        outcomes.into_iter().for_each(|outcome| answer(owner.clone(), outcome));
        last = Some(owner);
    }
    last
}

/// Does a part of the journal's upkeep. True: there is more of it. An error goes to `owner`, whose shard stops the
/// process.
fn maintain_journal(journal: &Journal, (instance, shard): &Owner) -> bool {
    journal.upkeep().unwrap_or_else(|error| {
        answer((*instance, shard.clone()), Err(error));
        false
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_jobs_are_spread_over_threads_and_many_are_taken_together() {
        assert_eq!([1, 2, 4].map(|n| share(n, 4)), [1, 1, 1], "every thread syncs one");
        assert_eq!((share(20, 4), share(20, 12), share(500, 4)), (5, 2, limits::FLUSH_JOBS_TOGETHER));
    }

    #[test]
    fn small_jobs_use_the_journal_while_others_sync_their_own_files() {
        let mut state = State::default();
        assert!((0..10).all(|job| state.add(job, job != 3)), "threads are woken");
        assert_eq!(state.next(8, 4), Some(Set::Journal(vec![0, 1, 2, 4, 5, 6, 7, 8, 9])));
        assert!(!state.add(10, true), "the thread at the journal takes it next");
        assert_eq!(state.next(8, 4), Some(Set::Files(vec![3])), "which waits for nobody");
        assert_eq!(state.next(8, 4), None);
        state.closed = true;
        assert!(state.is_done(), "for every other thread");
        state.journaling = false;
        assert!(!state.is_done());
        assert_eq!(state.next(8, 4), Some(Set::Files(vec![10])), "one alone is not worth two writes");
    }

    #[test]
    fn no_job_waits_for_ever() {
        for small in [false, true] {
            let mut state = State::default();
            state.add(0, small);
            for job in 1..100 {
                state.add(job, !small);
                match state.next(8, 4) {
                    Some(Set::Files(jobs)) if jobs.contains(&0) => break,
                    other => assert!(other.is_some() && job < 10, "the oldest still waits at {job}"),
                }
            }
        }
    }

    #[tokio::test]
    async fn the_threads_end_when_the_last_handle_is_dropped() {
        let storage = Arc::new(log::storage::memory::MemStorage::new());
        let journal = Journal::new(storage, std::path::Path::new("/data"), log::JournalConfig::default());
        let (pool, threads) = FlushPool::start(Arc::new(journal), &Threads::default()).expect("threads start");
        let clone = pool.clone();
        drop(pool);
        drop(clone);
        for thread in threads {
            assert!(thread.join().await, "a thread ends by itself");
        }
    }
}
