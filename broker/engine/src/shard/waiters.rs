//! Readers that wait until a partition changes.
//!
//! A reader has at most one entry per partition, which is removed when it is woken. Entries of readers that have gone
//! are removed when their partition changes, or when the number of entries has doubled.

use protocol::ids::TopicPartition;
use std::collections::BTreeMap;
use std::sync::Weak;

use crate::limits::{WAITERS_PER_PARTITION, WAITERS_PER_SHARD, WAITERS_SCANNED_MIN};
use crate::mailbox::watch::Watch;

/// Readers are keyed by the address of their `Watch`, which cannot be reused while a weak reference exists.
#[derive(Debug, Default)]
pub(super) struct Waiters {
    of: BTreeMap<TopicPartition, BTreeMap<usize, Weak<Watch>>>,
    count: usize,
    /// The number of entries that remained after the last sweep for departed readers.
    alive: usize,
    /// A reader has found no room although there was a sweep. Sweeps look at all entries, so the next one has to wait.
    is_swept_in_vain: bool,
}

impl Waiters {
    /// Adds a reader. Beyond the limits it is not added, and reads again only when its wait times out. Returns whether it is there.
    pub(super) fn add(&mut self, at: TopicPartition, waiter: &Weak<Watch>) -> bool {
        let here = self.of.get(&at);
        if here.is_some_and(|waiters| waiters.contains_key(&(waiter.as_ptr() as usize))) {
            return true;
        }
        let is_full = here.is_some_and(|w| w.len() >= WAITERS_PER_PARTITION) || self.count >= WAITERS_PER_SHARD;
        if (is_full && !self.is_swept_in_vain) || self.count >= WAITERS_SCANNED_MIN.max(2 * self.alive) {
            self.remove_gone();
        }
        let is_full = self.of.get(&at).is_some_and(|w| w.len() >= WAITERS_PER_PARTITION);
        if is_full || self.count >= WAITERS_PER_SHARD || waiter.strong_count() == 0 {
            self.is_swept_in_vain |= waiter.strong_count() > 0;
            return false;
        }
        self.of.entry(at).or_default().insert(waiter.as_ptr() as usize, waiter.clone());
        self.count += 1;
        true
    }

    /// Lets the next reader that finds no room cause a sweep. Call it periodically.
    pub(super) fn allow_sweep(&mut self) {
        self.is_swept_in_vain = false;
    }

    /// Tells the readers of a partition that it has changed, and lets them wait on.
    pub(super) fn note(&self, at: TopicPartition) {
        let waiters = self.of.get(&at).into_iter().flat_map(BTreeMap::values);
        waiters.filter_map(Weak::upgrade).for_each(|waiter| waiter.note(at));
    }

    fn remove_gone(&mut self) {
        self.of.retain(|_, waiters| {
            waiters.retain(|_, w| w.strong_count() > 0);
            !waiters.is_empty()
        });
        self.count = self.of.values().map(BTreeMap::len).sum();
        self.alive = self.count;
    }

    pub(super) fn wake(&mut self, at: TopicPartition) {
        let waiters = self.of.remove(&at).unwrap_or_default();
        self.count -= waiters.len();
        for waiter in waiters.into_values() {
            if let Some(waiter) = waiter.upgrade() {
                waiter.wake(at);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::at;
    use futures_util::FutureExt;
    use std::sync::Arc;

    #[test]
    fn a_reader_that_reads_again_has_one_entry() {
        let (mut waiters, reader) = (Waiters::default(), Arc::new(Watch::default()));
        for _ in 0..1_000 {
            waiters.add(at(0), &Arc::downgrade(&reader));
        }
        assert_eq!(waiters.of[&at(0)].len(), 1);
        waiters.add(at(1), &Arc::downgrade(&reader));
        waiters.wake(at(0));
        assert!(reader.woken().now_or_never().is_some());
        assert_eq!((waiters.of.len(), waiters.of[&at(1)].len()), (1, 1), "it still waits for the other partition");
    }

    #[test]
    fn entries_of_readers_that_have_gone_do_not_pile_up() {
        let mut waiters = Waiters::default();
        for poll in 0..100_000 {
            let reader = Arc::new(Watch::default());
            waiters.add(at(poll % 50), &Arc::downgrade(&reader));
        }
        let held: usize = waiters.of.values().map(BTreeMap::len).sum();
        assert!(held <= WAITERS_SCANNED_MIN, "{held}");
        assert_eq!(held, waiters.count);
        (0..50).for_each(|partition| waiters.wake(at(partition)));
        assert_eq!((waiters.count, waiters.of.len()), (0, 0));
    }

    #[test]
    fn the_readers_of_a_shard_are_limited() {
        let (mut waiters, reader) = (Waiters::default(), Arc::new(Watch::default()));
        for partition in 0..=u32::try_from(WAITERS_PER_SHARD).unwrap() {
            waiters.add(at(partition), &Arc::downgrade(&reader));
        }
        assert_eq!(waiters.count, WAITERS_PER_SHARD);
    }

    #[test]
    fn readers_that_have_gone_make_room_for_others() {
        let mut waiters = Waiters::default();
        let gone: Vec<_> = (0..WAITERS_PER_PARTITION).map(|_| Arc::new(Watch::default())).collect();
        assert!(gone.iter().all(|reader| waiters.add(at(0), &Arc::downgrade(reader))));
        let reader = Arc::new(Watch::default());
        waiters.add(at(0), &Arc::downgrade(&reader));
        waiters.wake(at(0));
        assert!(reader.woken().now_or_never().is_none(), "there are too many");
        assert!(gone.iter().all(|reader| waiters.add(at(0), &Arc::downgrade(reader))));
        drop(gone);
        waiters.allow_sweep();
        assert!(waiters.add(at(0), &Arc::downgrade(&reader)));
        waiters.wake(at(0));
        assert!(reader.woken().now_or_never().is_some());
    }
}
