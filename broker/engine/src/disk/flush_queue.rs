//! Decides which flush jobs a thread takes next, and whether they go through the journal.
//!
//! A small job costs the journal one write to the disk, and a log's own file three or four. So the journal is used when many small jobs
//! wait at once, and for every small job while they are frequent.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use protocol::ids::Millis;
use std::collections::VecDeque;

use crate::limits;

/// Waiting jobs, numbered in the order in which they came.
#[derive(Debug)]
pub(super) struct FlushQueue<T> {
    /// Jobs that the journal can take.
    small: VecDeque<(u64, T)>,
    /// Jobs that sync their own files.
    others: VecDeque<(u64, T)>,
    /// A thread uses the journal.
    journaling: bool,
    count: u64,
    frequency: Frequency,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Set<T> {
    Journal(Vec<T>),
    Files(Vec<T>),
}

/// Counts small jobs in consecutive windows of time.
#[derive(Debug, Default)]
struct Frequency {
    window: u64,
    current: usize,
    previous: usize,
}

impl Frequency {
    fn count(&mut self, now: Millis) {
        let window = now / limits::FLUSH_WINDOW_MS;
        if window > self.window {
            let previous = if window == self.window + 1 { self.current } else { 0 };
            *self = Self { window, current: 0, previous };
        }
        self.current += 1;
    }

    fn is_high(&self) -> bool {
        self.current.max(self.previous) >= limits::FLUSH_JOBS_FREQUENT
    }
}

impl<T> Default for FlushQueue<T> {
    fn default() -> Self {
        let (small, others) = (VecDeque::new(), VecDeque::new());
        Self { small, others, journaling: false, count: 0, frequency: Frequency::default() }
    }
}

impl<T> FlushQueue<T> {
    /// Queues a job that the journal can take.
    pub(super) fn add_small(&mut self, job: T, now: Millis) {
        self.count += 1;
        self.small.push_back((self.count, job));
        self.frequency.count(now);
    }

    /// Queues a job that syncs its own files.
    pub(super) fn add_other(&mut self, job: T) {
        self.count += 1;
        self.others.push_back((self.count, job));
    }

    /// Takes the next jobs for one of `threads` threads. After a set for the journal there is no other such set until
    /// [`Self::journal_done`].
    pub(super) fn next(&mut self, least_together: usize, threads: usize) -> Option<Set<T>> {
        let least = if self.frequency.is_high() { 1 } else { least_together };
        if !self.journaling && self.small.len() >= least {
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

    pub(super) fn journal_done(&mut self) {
        self.journaling = false;
    }

    pub(super) fn len(&self) -> usize {
        self.small.len() + self.others.len()
    }

    /// Whether there are jobs for another thread. Small ones are left to the thread that uses the journal.
    pub(super) fn needs_thread(&self) -> bool {
        !self.others.is_empty() || !(self.small.is_empty() || self.journaling)
    }
}

fn take_first<T>(jobs: &mut VecDeque<(u64, T)>, count: usize) -> Vec<T> {
    let taken = jobs.drain(..count).map(|(_, job)| job).collect();
    if jobs.is_empty() {
        // After a burst of thousands the memory is given back.
        jobs.shrink_to(limits::FLUSH_JOBS_BUSY);
    }
    taken
}

fn share(waiting: usize, threads: usize) -> usize {
    waiting.div_ceil(threads).clamp(1, limits::FLUSH_JOBS_TOGETHER)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(queue: &mut FlushQueue<u32>, job: u32, small: bool) {
        if small { queue.add_small(job, 0) } else { queue.add_other(job) }
    }

    #[test]
    fn few_jobs_are_spread_over_threads_and_many_are_taken_together() {
        assert_eq!([1, 2, 4].map(|n| share(n, 4)), [1, 1, 1], "every thread syncs one");
        assert_eq!((share(20, 4), share(20, 12), share(500, 4)), (5, 2, limits::FLUSH_JOBS_TOGETHER));
    }

    #[test]
    fn small_jobs_use_the_journal_while_others_sync_their_own_files() {
        let mut queue = FlushQueue::default();
        (0..10).for_each(|job| add(&mut queue, job, job != 3));
        assert_eq!(queue.next(8, 4), Some(Set::Journal(vec![0, 1, 2, 4, 5, 6, 7, 8, 9])));
        add(&mut queue, 10, true);
        assert!(queue.needs_thread());
        assert_eq!(queue.next(8, 4), Some(Set::Files(vec![3])), "which waits for nobody");
        assert!(!queue.needs_thread(), "the thread at the journal takes the last one next");
        assert_eq!(queue.next(8, 4), None);
        queue.journal_done();
        assert!(queue.needs_thread());
        assert_eq!(queue.next(8, 4), Some(Set::Files(vec![10])), "one alone is not worth a journal");
    }

    #[test]
    fn a_single_job_uses_the_journal_only_while_jobs_are_frequent() {
        let mut queue = FlushQueue::default();
        let mut is_journaled = |now| {
            queue.add_small((), now);
            let set = queue.next(8, 4);
            queue.journal_done();
            set == Some(Set::Journal(vec![()]))
        };
        assert!(!(1..limits::FLUSH_JOBS_FREQUENT).any(|_| is_journaled(0)));
        assert!(is_journaled(0));
        assert!(is_journaled(limits::FLUSH_WINDOW_MS), "the window before counts");
        assert!(!is_journaled(2 * limits::FLUSH_WINDOW_MS));
    }

    #[test]
    fn no_job_waits_for_ever() {
        for small in [false, true] {
            let mut queue = FlushQueue::default();
            add(&mut queue, 0, small);
            for job in 1..100 {
                add(&mut queue, job, !small);
                match queue.next(8, 4) {
                    Some(Set::Files(jobs)) if jobs.contains(&0) => break,
                    other => assert!(other.is_some() && job < 10, "the oldest still waits at {job}"),
                }
            }
        }
    }
}
