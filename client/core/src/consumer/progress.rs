//! Tracks which records of a group member's partitions the application has processed, and which offsets are committed. Pure.
//!
//! A record counts as processed when the application asks for the next one. Until then its offset is not committed, so another
//! member reads it again if this one dies.
//!
//! During a transaction that consumes records, this remembers the first offset that it read in each partition. If the transaction
//! is aborted, these partitions are rewound to the group's committed offsets. If one of them is reassigned during the transaction,
//! its new owner reads the same records again, so the transaction must be aborted.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use super::membership::RecordInProgress;
use super::positions::{Key, Positions, Reached};
use std::collections::BTreeMap;
use uuid::Uuid;

#[derive(Debug)]
struct Owned {
    topic_id: Uuid,
    /// The group's committed offset, if it has one.
    committed: Option<u64>,
}

/// The position after the last processed record of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct OffsetToCommit {
    pub(super) key: Key,
    pub(super) topic_id: Uuid,
    pub(super) reached: Reached,
}

/// The partitions that a member owns, and the application's progress in them.
#[derive(Debug, Default)]
pub(super) struct Progress {
    owned: BTreeMap<Key, Owned>,
    in_progress: Option<RecordInProgress>,
    /// The group's task wants to be woken when the record in progress has been processed.
    wakeup_requested: bool,
    transaction: Option<TransactionInput>,
    /// Partitions that are being rewound, each with the first offset that the aborted transaction read. Nothing is committed for
    /// them.
    rewinding: BTreeMap<Key, u64>,
}

/// What the application has read for an open transaction.
#[derive(Debug, Default)]
struct TransactionInput {
    /// The first offset in each partition.
    first: BTreeMap<Key, u64>,
    /// One of these partitions was released during the transaction.
    has_lost_input: bool,
}

/// A partition whose records must be read again, because their transaction was aborted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Rewind {
    pub(super) key: Key,
    pub(super) topic_id: Uuid,
    /// Where to restart if the group has no committed offset.
    pub(super) first: u64,
}

impl Progress {
    /// Adds a partition that was assigned to the member, with the group's committed offset if there is one.
    pub(super) fn begin(&mut self, key: Key, topic_id: Uuid, committed: Option<u64>) {
        self.rewinding.remove(&key);
        self.owned.insert(key, Owned { topic_id, committed });
    }

    /// Removes a partition that the member no longer owns.
    pub(super) fn end(&mut self, key: &Key) {
        self.owned.remove(key);
        self.rewinding.remove(key);
        if let Some(input) = &mut self.transaction {
            input.has_lost_input |= input.first.contains_key(key);
        }
    }

    /// All partitions that are read for the group.
    pub(super) fn keys(&self) -> Vec<Key> {
        self.owned.keys().cloned().collect()
    }

    /// Records that the application received this record, or (`None`) is waiting for one. Either way it has processed the previous
    /// one. Returns whether the group's task has to be woken.
    pub(super) fn delivered(&mut self, record: Option<RecordInProgress>) -> bool {
        if let (Some(input), Some((key, offset))) = (&mut self.transaction, &record)
            && !input.first.contains_key(key)
        {
            input.first.insert(key.clone(), *offset);
        }
        self.in_progress = record;
        std::mem::take(&mut self.wakeup_requested)
    }

    /// The record that the application is processing.
    pub(super) fn in_progress(&self) -> Option<&RecordInProgress> {
        self.in_progress.as_ref()
    }

    /// Makes the next call of [`Progress::delivered`] return true.
    pub(super) fn request_wakeup(&mut self) {
        self.wakeup_requested = true;
    }

    /// The offsets of processed records that are not committed yet.
    pub(super) fn uncommitted(&self, positions: &Positions) -> Vec<OffsetToCommit> {
        let done = |(key, owned): (&Key, &Owned)| {
            let mut reached = positions.reached(key).filter(|_| !self.rewinding.contains_key(key))?;
            if let Some((_, offset)) = self.in_progress.as_ref().filter(|(partition, _)| partition == key) {
                reached.offset = reached.offset.min(*offset);
            }
            let is_new = owned.committed != Some(reached.offset);
            is_new.then(|| OffsetToCommit { key: key.clone(), topic_id: owned.topic_id, reached })
        };
        self.owned.iter().filter_map(done).collect()
    }

    /// Starts tracking the records that a new transaction consumes.
    pub(super) fn begin_transaction(&mut self) {
        self.transaction = Some(TransactionInput::default());
    }

    /// Whether a partition that the open transaction has read from was released.
    pub(super) fn has_lost_input(&self) -> bool {
        self.transaction.as_ref().is_some_and(|input| input.has_lost_input)
    }

    /// Ends the transaction. If it was not committed, the partitions that it read from have to be rewound, and are returned.
    pub(super) fn end_transaction(&mut self, committed: bool) -> Vec<Key> {
        let Some(input) = self.transaction.take().filter(|_| !committed) else { return Vec::new() };
        let owned = input.first.into_iter().filter(|(key, _)| self.owned.contains_key(key));
        let owned: Vec<(Key, u64)> = owned.collect();
        self.rewinding.extend(owned.iter().cloned());
        owned.into_iter().map(|(key, _)| key).collect()
    }

    /// The partitions that have to be rewound.
    pub(super) fn rewinding(&self) -> Vec<Rewind> {
        let one = |(key, first): (&Key, &u64)| {
            let topic_id = self.owned.get(key)?.topic_id;
            Some(Rewind { key: key.clone(), topic_id, first: *first })
        };
        self.rewinding.iter().filter_map(one).collect()
    }

    /// Records that these offsets were committed.
    pub(super) fn committed(&mut self, done: &[OffsetToCommit]) {
        for OffsetToCommit { key, topic_id, reached } in done {
            if let Some(owned) = self.owned.get_mut(key).filter(|owned| owned.topic_id == *topic_id) {
                owned.committed = Some(reached.offset);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consumer::positions::tests::settings;

    fn key(partition: u32) -> Key {
        Key { topic: "t".into(), partition }
    }

    fn offsets(progress: &Progress, positions: &Positions) -> Vec<(u32, u64)> {
        progress.uncommitted(positions).iter().map(|done| (done.key.partition, done.reached.offset)).collect()
    }

    #[test]
    fn the_record_in_progress_is_not_committed_until_the_next_is_asked_for() {
        let (mut progress, mut positions) = (Progress::default(), Positions::new(settings(), 1));
        for partition in [0, 1, 2] {
            positions.resume(key(partition), Reached { offset: 8, epoch: None });
        }
        progress.begin(key(0), Uuid::nil(), Some(5));
        progress.begin(key(1), Uuid::nil(), Some(8));
        assert!(!progress.delivered(Some((key(0), 7))), "nobody waits");
        assert_eq!(
            offsets(&progress, &positions),
            [(0, 7)],
            "the last one is not done, and partition 2 not the group's"
        );
        progress.request_wakeup();
        assert!(progress.delivered(None), "somebody waits for that");
        let done = progress.uncommitted(&positions);
        assert_eq!(done.len(), 1);
        progress.committed(&done);
        assert!(offsets(&progress, &positions).is_empty());
        progress.end(&key(0));
        assert_eq!(progress.keys(), [key(1)]);
    }

    #[test]
    fn the_input_of_an_aborted_transaction_is_read_again_and_not_committed() {
        let (mut progress, mut positions) = (Progress::default(), Positions::new(settings(), 1));
        for partition in [0, 1, 2] {
            positions.resume(key(partition), Reached { offset: 8, epoch: None });
            progress.begin(key(partition), Uuid::nil(), Some(5));
        }
        progress.begin_transaction();
        for (partition, offset) in [(0, 5), (0, 6), (1, 7)] {
            progress.delivered(Some((key(partition), offset)));
        }
        progress.delivered(None);
        assert_eq!(offsets(&progress, &positions), [(0, 8), (1, 8), (2, 8)]);
        assert!(!progress.has_lost_input());
        assert_eq!(progress.end_transaction(false), [key(0), key(1)]);
        assert_eq!(offsets(&progress, &positions), [(2, 8)]);
        let first: Vec<u64> = progress.rewinding().iter().map(|rewinding| rewinding.first).collect();
        assert_eq!(first, [5, 7]);
        progress.begin(key(0), Uuid::nil(), Some(5));
        progress.end(&key(1));
        assert!(progress.rewinding().is_empty());
        progress.begin_transaction();
        assert_eq!(progress.end_transaction(true), []);
    }

    #[test]
    fn a_transaction_loses_its_input_with_a_partition_that_it_has_read() {
        let mut progress = Progress::default();
        for partition in [0, 1] {
            progress.begin(key(partition), Uuid::nil(), None);
        }
        progress.begin_transaction();
        progress.delivered(Some((key(0), 7)));
        progress.end(&key(1));
        assert!(!progress.has_lost_input());
        progress.end(&key(0));
        progress.begin(key(0), Uuid::nil(), None);
        assert!(progress.has_lost_input(), "somebody else may have had it meanwhile");
        progress.begin_transaction();
        assert!(!progress.has_lost_input());
    }

    #[test]
    fn the_starting_point_of_a_new_group_is_committed_before_anything_is_read() {
        let (mut progress, mut positions) = (Progress::default(), Positions::new(settings(), 1));
        progress.begin(key(0), Uuid::nil(), None);
        positions.seek(key(0), crate::Start::Latest);
        assert!(offsets(&progress, &positions).is_empty(), "it is not known yet");
        positions.resume(key(0), Reached { offset: 0, epoch: None });
        assert_eq!(offsets(&progress, &positions), [(0, 0)]);
    }
}
