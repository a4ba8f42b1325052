//! Reads on a thread that must not wait for the disk. A search learns only on its way which files and bytes it needs, so it runs until
//! one is not in memory, fails without having changed anything, and is repeated after a prefetch.
//!
//! Invariant: no read asks for the same bytes twice. So it ends even if memory is scarce, a prefetch fails, or the file system cannot
//! tell what is cached.

use std::cell::RefCell;
use std::ops::Range;
use std::path::PathBuf;

use super::prefetch::Prefetch;
use crate::error::LogError;
use crate::limits::{PREFETCH_AHEAD_BYTES_MAX, PREFETCHES_PER_READ};

thread_local! {
    /// The read that this thread is attempting, and what it has missed.
    static RUNNING: RefCell<Option<(Attempts, Option<Prefetch>)>> = const { RefCell::new(None) };
}

/// The attempts at one read.
#[derive(Debug, Default)]
pub struct Attempts {
    prefetched: Vec<(PathBuf, Range<u64>)>,
    has_given_up: bool,
}

impl Attempts {
    /// Runs `read`, in which logs fail with [`LogError::Cold`] instead of waiting. If one did, run the prefetch and try again.
    pub fn run<T>(&mut self, read: impl FnOnce() -> T) -> (T, Option<Prefetch>) {
        if self.are_spent() {
            return (read(), None);
        }
        RUNNING.set(Some((std::mem::take(self), None)));
        let outcome = read();
        let (attempts, missed) = RUNNING.take().expect("attempts are not nested");
        *self = attempts;
        self.prefetched.extend(missed.as_ref().map(|missed| (missed.path.clone(), missed.bytes.clone())));
        (outcome, missed)
    }

    /// Whether the attempt that is running on this thread needs a prefetch.
    pub fn has_missed() -> bool {
        RUNNING.with_borrow(|running| matches!(running, Some((_, Some(_)))))
    }

    /// Lets the next attempt wait for the disk.
    pub fn give_up(&mut self) {
        self.has_given_up = true;
    }

    /// Whether the next attempt would wait for the disk.
    pub fn are_spent(&self) -> bool {
        self.has_given_up || self.prefetched.len() >= PREFETCHES_PER_READ
    }

    /// None if it has been run before. One that continues an earlier one reads ahead, because each attempt starts from the beginning.
    fn unless_done(&self, mut needed: Prefetch) -> Option<Prefetch> {
        let Range { start, end } = needed.bytes;
        for (_, done) in self.prefetched.iter().filter(|(path, _)| *path == needed.path) {
            // The log may have grown meanwhile, but what was just written is cached.
            if done.start <= start && (end <= done.end || (done.start == start && !done.is_empty())) {
                return None;
            }
            if (done.start..=done.end).contains(&start) {
                needed.bytes.end = end + (2 * (done.end - done.start)).min(PREFETCH_AHEAD_BYTES_MAX);
            }
        }
        Some(needed)
    }
}

/// Fails if this thread must not wait, and `needed` finds that it would.
pub(super) fn expect_cached(needed: impl FnOnce() -> Option<Prefetch>) -> Result<(), LogError> {
    RUNNING.with_borrow_mut(|running| {
        let Some((attempts, missed)) = running else { return Ok(()) };
        if missed.is_none() {
            *missed = needed().and_then(|needed| attempts.unless_done(needed));
        }
        if missed.is_some() { Err(LogError::Cold) } else { Ok(()) }
    })
}
