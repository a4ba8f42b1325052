//! Counters by which other threads can tell that a thread hangs. Each has a single writer, so counting is a plain store:
//! it takes no lock and reads no clock.

use parking_lot::Mutex;
use protocol::ids::Millis;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use transport::clock;

use super::meter::Reading;

/// The fields of a [`Reading`]. Aligned so that no two threads write to the same cache line.
#[derive(Debug, Default)]
#[repr(align(128))]
struct Counters {
    steps: AtomicU64,
    parts: AtomicU64,
    idle_until: AtomicU64,
    syncs: AtomicU64,
    sync_ms: AtomicU64,
}

fn add(counter: &AtomicU64, amount: u64) {
    counter.store(counter.load(Relaxed).wrapping_add(amount), Relaxed);
}

/// The counters of some threads, in the order in which they were added.
#[derive(Debug, Default)]
pub struct Threads(Mutex<Vec<Arc<Counters>>>);

impl Threads {
    /// Adds a thread, which is idle at first.
    pub fn add(&self) -> Progress {
        let progress = Progress(Arc::default());
        progress.idle();
        self.0.lock().push(progress.0.clone());
        progress
    }

    pub(crate) fn read(&self) -> Vec<Reading> {
        let read = |counters: &Arc<Counters>| Reading {
            idle_until: counters.idle_until.load(Acquire),
            steps: counters.steps.load(Relaxed),
            parts: counters.parts.load(Relaxed),
            syncs: counters.syncs.load(Relaxed),
            sync_ms: counters.sync_ms.load(Relaxed),
        };
        self.0.lock().iter().map(read).collect()
    }

    /// How many timed syncs these threads have finished.
    pub(crate) fn syncs(&self) -> u64 {
        self.0.lock().iter().map(|counters| counters.syncs.load(Relaxed)).sum()
    }
}

/// One thread's handle to its counters.
#[derive(Debug)]
pub struct Progress(Arc<Counters>);

impl Progress {
    /// The thread begins another piece of work.
    pub fn step(&self) {
        self.idle_until(0);
    }

    /// The thread has finished a part of a long piece of work.
    pub(crate) fn part(&self) {
        add(&self.0.parts, 1);
    }

    /// The thread waits for work, and will run again at this time at the latest.
    pub(crate) fn idle_until(&self, due: Millis) {
        add(&self.0.steps, 1);
        self.0.idle_until.store(due, Release);
    }

    /// The thread waits for work, for however long.
    pub(crate) fn idle(&self) {
        self.idle_until(Millis::MAX);
    }

    /// Does a piece of work that may hang.
    pub(crate) fn during<T>(&self, work: impl FnOnce() -> T) -> T {
        self.step();
        let outcome = work();
        self.idle();
        outcome
    }

    /// Like [`Self::during`], for work that takes as long as one sync.
    pub(crate) fn sync<T>(&self, work: impl FnOnce() -> T) -> T {
        let began = clock::awake();
        let outcome = self.during(work);
        add(&self.0.sync_ms, u64::try_from(clock::awake().saturating_sub(began).as_millis()).unwrap_or(0));
        add(&self.0.syncs, 1);
        outcome
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.idle();
    }
}
