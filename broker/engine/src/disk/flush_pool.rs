//! The threads that sync logs. Small jobs are made durable together through the flush journal, by one thread at a
//! time; every other job syncs its own files. There are two queues ("lanes"), because records for existing logs must
//! not wait behind thousands of new ones. A partition has at most one job here, which bounds the lanes.

use log::{FlushJob, Flushed, Journal, LogError, Taken, make_durable};
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::sync::Arc;
use transport::clock;
use transport::machine::{self, SpawnError, Worker};

use super::flush_queue::{FlushQueue, Set};
use crate::limits;
use crate::mailbox::ShardSender;
use crate::mailbox::message::Control;
use crate::partition::io::PartitionInstance;
use crate::vitals::progress::{Progress, Threads};

type Owner = (PartitionInstance, Arc<ShardSender>);

type Job = (Owner, FlushJob);

#[derive(Debug)]
struct Lane {
    state: Mutex<State>,
    /// One for each thread.
    wakers: Vec<Condvar>,
    journal: Arc<Journal>,
}

#[derive(Debug, Default)]
struct State {
    queue: FlushQueue<Job>,
    /// The threads that wait. The last one is woken first, because the processor's caches still know it.
    idle: Vec<usize>,
    closed: bool,
}

impl Lane {
    fn new(threads: usize, journal: &Arc<Journal>) -> Arc<Self> {
        let wakers = (0..threads).map(|_| Condvar::new()).collect();
        Arc::new(Self { state: Mutex::default(), wakers, journal: journal.clone() })
    }

    /// Wakes a thread if there are jobs for one. That thread wakes the next.
    fn unlock_and_wake(&self, mut state: MutexGuard<'_, State>) {
        let woken = if state.queue.needs_thread() { state.idle.pop() } else { None };
        drop(state);
        if let Some(thread) = woken {
            self.wakers[thread].notify_one();
        }
    }

    fn submit(&self, jobs: Vec<Job>) {
        if jobs.is_empty() {
            return;
        }
        let (now, mut state) = (clock::now(), self.state.lock());
        for job in jobs {
            match job.1.is_quick() && self.journal.suits(&job.1) {
                true => state.queue.add_small(job, now),
                false => state.queue.add_other(job),
            }
        }
        self.unlock_and_wake(state);
    }

    /// The next jobs for a thread, or `None` if it should exit. A thread with other work to do (`busy`) gets an empty set
    /// instead of waiting.
    fn take(&self, thread: usize, busy: bool) -> Option<Set<Job>> {
        let mut state = self.state.lock();
        loop {
            if let Some(set) = state.queue.next(self.journal.least_jobs(), self.wakers.len()) {
                self.unlock_and_wake(state);
                return Some(set);
            }
            if state.closed {
                return None;
            }
            if busy {
                return Some(Set::Files(Vec::new()));
            }
            state.idle.push(thread);
            while state.idle.contains(&thread) && !state.closed {
                self.wakers[thread].wait(&mut state);
            }
        }
    }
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
            for waker in &lane.wakers {
                waker.notify_one();
            }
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
        let bytes = Lane::new(limits::FLUSH_THREADS, &journal);
        let lanes = Lanes { bytes, names: Lane::new(limits::FLUSH_NEW_THREADS, &journal) };
        let mut workers = Vec::new();
        if machine::simulated().is_none() {
            for (name, lane) in [("flush", &lanes.bytes), ("flush-new", &lanes.names)] {
                for n in 0..lane.wakers.len() {
                    let (lane, name, progress) = (lane.clone(), format!("{name}-{n}"), watched.add());
                    let thread =
                        std::thread::Builder::new().name(name.clone()).spawn(move || work(&lane, n, &progress));
                    workers.push(Worker::thread(thread.map_err(|source| SpawnError { name, source })?));
                }
            }
        }
        Ok((Self { lanes: Arc::new(lanes) }, workers))
    }

    /// Takes the jobs of one turn of a shard, so that a thread is woken once for all of them.
    pub(crate) fn submit(&self, jobs: Vec<(PartitionInstance, FlushJob)>, shard: &Arc<ShardSender>) {
        let Lanes { bytes, names } = &*self.lanes;
        let jobs = jobs.into_iter().map(|(instance, job)| ((instance, shard.clone()), job));
        if machine::simulated().is_some() {
            return jobs.for_each(|(owner, job)| drop(tokio::spawn(sync_later(bytes.journal.clone(), owner, job))));
        }
        let mut quick: Vec<Job> = jobs.collect();
        let slow = quick.extract_if(.., |(_, job)| !job.is_quick()).collect();
        bytes.submit(quick);
        names.submit(slow);
    }

    /// The number of jobs that wait for a thread.
    pub(crate) fn waiting(&self) -> usize {
        let Lanes { bytes, names } = &*self.lanes;
        [bytes, names].iter().map(|lane| lane.state.lock().queue.len()).sum()
    }
}

fn work(lane: &Lane, thread: usize, progress: &Progress) {
    // Set while the journal has upkeep to do. It gets the error if that fails.
    let mut unfinished = None;
    while let Some(set) = lane.take(thread, unfinished.is_some()) {
        match set {
            Set::Journal(batch) => unfinished = progress.sync(|| sync_together(lane, batch)).or(unfinished),
            Set::Files(batch) => sync(batch, progress),
        }
        if let Some(owner) = &unfinished {
            lane.unlock_and_wake(lane.state.lock());
            // Upkeep is not watched: it makes dozens of syncs in a row, which would look like one that hangs.
            if !maintain_journal(&lane.journal, owner) {
                unfinished = None;
            }
        }
    }
}

/// Makes jobs durable through the journal. Jobs that the journal does not take are requeued for any thread. Returns one of their
/// owners if the journal needs upkeep.
fn sync_together(lane: &Lane, batch: Vec<Job>) -> Option<Owner> {
    let (owners, jobs): (Vec<Owner>, Vec<FlushJob>) = batch.into_iter().unzip();
    let taken = lane.journal.take_any(jobs);
    let reported_to = owners.last().cloned();
    let (mut done, mut left) = (Vec::with_capacity(owners.len()), Vec::new());
    for (owner, taken) in owners.into_iter().zip(taken) {
        match taken {
            Taken::Done(outcome) => done.push((owner, outcome)),
            Taken::Left(job) => left.push((owner, job)),
        }
    }
    answer_all(done);
    // This takes the journal's lock, which another thread may hold during a sync.
    let reported_to = reported_to.filter(|_| lane.journal.needs_upkeep());
    let mut state = lane.state.lock();
    state.queue.journal_done();
    left.into_iter().for_each(|job| state.queue.add_other(job));
    reported_to
}

/// Syncs one job on a simulated machine, which has no threads.
async fn sync_later(journal: Arc<Journal>, owner: Owner, job: FlushJob) {
    machine::pause().await;
    let outcome = make_durable(Some(&journal), vec![job]).pop().expect("one job has one outcome");
    answer(&owner, outcome);
    while maintain_journal(&journal, &owner) {}
}

fn answer((instance, shard): &Owner, outcome: Result<Flushed, LogError>) {
    shard.control(Control::Flushed(vec![(*instance, outcome)]));
}

/// Sends each shard one message, so that it is not woken before all of its outcomes are there.
fn answer_all(mut done: Vec<(Owner, Result<Flushed, LogError>)>) {
    while let Some(shard) = done.first().map(|((_, shard), _)| shard.clone()) {
        let mut outcomes = Vec::with_capacity(done.len());
        let of_shard = done.extract_if(.., |((_, other), _)| Arc::ptr_eq(other, &shard));
        outcomes.extend(of_shard.map(|((instance, _), outcome)| (instance, outcome)));
        shard.control(Control::Flushed(outcomes));
    }
}

/// Syncs the files of one job after the other.
fn sync(batch: Vec<Job>, progress: &Progress) {
    for (owner, job) in batch {
        // Other jobs take several syncs, so their duration would make the disk look slower than it is.
        let is_one_sync = job.is_quick();
        let run = || make_durable(None, vec![job]);
        let outcomes = if is_one_sync { progress.sync(run) } else { progress.during(run) };
        outcomes.into_iter().for_each(|outcome| answer(&owner, outcome));
    }
}

/// Does a part of the journal's upkeep. True: there is more of it. An error goes to `owner`, whose shard stops the
/// process.
fn maintain_journal(journal: &Journal, owner: &Owner) -> bool {
    journal.upkeep().unwrap_or_else(|error| {
        answer(owner, Err(error));
        false
    })
}

#[cfg(test)]
mod tests {
    use super::*;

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
