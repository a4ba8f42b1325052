//! How far the application got in the partitions that a consumer reads for its group, and what of that is committed. Pure.
//!
//! The application is done with a record when it asks for the next one. Until then the record is not committed, so that another member
//! reads it again should this one die.
//!
//! While a transaction is open that is to commit how far the application got, this knows from where on its records came. If the transaction
//! does not count, these partitions go back to what the group has committed. If one of them has gone to another member, that one reads the
//! same records again, and the transaction must not count.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use super::membership::InHand;
use super::positions::{Key, Positions, Reached};
use std::collections::BTreeMap;
use uuid::Uuid;

#[derive(Debug)]
struct Owned {
    topic_id: Uuid,
    /// The offset that the group has, if any.
    committed: Option<u64>,
}

/// An offset to commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Done {
    pub(super) key: Key,
    pub(super) topic_id: Uuid,
    pub(super) reached: Reached,
}

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Progress {
    owned: BTreeMap<Key, Owned>,
    in_hand: Option<InHand>,
    /// Somebody waits until the application is done with the record in hand.
    is_watched: bool,
    transaction: Option<Input>,
    /// Partitions that go back, with their first records in the transaction that did not count. Nothing is committed for them.
    returning: BTreeMap<Key, u64>,
}

/// What the application has read for an open transaction.
#[derive(Debug, Default)]
struct Input {
    /// The first offset in each partition.
    first: BTreeMap<Key, u64>,
    /// One of these partitions was given up meanwhile.
    is_torn: bool,
}

/// A partition that goes back.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Returning {
    pub(super) key: Key,
    pub(super) topic_id: Uuid,
    /// Where it begins if the group has committed nothing there.
    pub(super) first: u64,
}

impl Progress {
    /// A partition is read for the group. `committed`: where it begins, if the group has committed that.
    pub(super) fn begin(&mut self, key: Key, topic_id: Uuid, committed: Option<u64>) {
        self.returning.remove(&key);
        self.owned.insert(key, Owned { topic_id, committed });
    }

    /// A partition is not read any more.
    pub(super) fn end(&mut self, key: &Key) {
        self.owned.remove(key);
        self.returning.remove(key);
        if let Some(input) = &mut self.transaction {
            input.is_torn |= input.first.contains_key(key);
        }
    }

    /// All partitions that are read for the group.
    pub(super) fn keys(&self) -> Vec<Key> {
        self.owned.keys().cloned().collect()
    }

    /// The application got this record, or waits for one (`None`). So it is done with the one before. Returns whether somebody waits for
    /// that.
    pub(super) fn hand(&mut self, record: Option<InHand>) -> bool {
        if let (Some(input), Some((key, offset))) = (&mut self.transaction, &record)
            && !input.first.contains_key(key)
        {
            input.first.insert(key.clone(), *offset);
        }
        self.in_hand = record;
        std::mem::take(&mut self.is_watched)
    }

    /// What the application works on.
    pub(super) fn in_hand(&self) -> Option<&InHand> {
        self.in_hand.as_ref()
    }

    /// Has the next [`Progress::hand`] say that somebody waits.
    pub(super) fn watch_hand(&mut self) {
        self.is_watched = true;
    }

    /// What the application is done with, where that is not committed.
    pub(super) fn uncommitted(&self, positions: &Positions) -> Vec<Done> {
        let done = |(key, owned): (&Key, &Owned)| {
            let mut reached = positions.reached(key).filter(|_| !self.returning.contains_key(key))?;
            if let Some((_, offset)) = self.in_hand.as_ref().filter(|(partition, _)| partition == key) {
                reached.offset = reached.offset.min(*offset);
            }
            let is_new = owned.committed != Some(reached.offset);
            is_new.then(|| Done { key: key.clone(), topic_id: owned.topic_id, reached })
        };
        self.owned.iter().filter_map(done).collect()
    }

    /// A transaction begins, which will commit how far the application gets.
    pub(super) fn begin_transaction(&mut self) {
        self.transaction = Some(Input::default());
    }

    /// Whether a partition of which the transaction has records was given up.
    pub(super) fn is_torn(&self) -> bool {
        self.transaction.as_ref().is_some_and(|input| input.is_torn)
    }

    /// The transaction is over. Unless it `counts`, the partitions of which it had records go back. Returns these.
    pub(super) fn end_transaction(&mut self, counts: bool) -> Vec<Key> {
        let Some(input) = self.transaction.take().filter(|_| !counts) else { return Vec::new() };
        let owned = input.first.into_iter().filter(|(key, _)| self.owned.contains_key(key));
        let owned: Vec<(Key, u64)> = owned.collect();
        self.returning.extend(owned.iter().cloned());
        owned.into_iter().map(|(key, _)| key).collect()
    }

    /// The partitions that go back.
    pub(super) fn returning(&self) -> Vec<Returning> {
        let one = |(key, first): (&Key, &u64)| {
            let topic_id = self.owned.get(key)?.topic_id;
            Some(Returning { key: key.clone(), topic_id, first: *first })
        };
        self.returning.iter().filter_map(one).collect()
    }

    /// These offsets are committed.
    pub(super) fn committed(&mut self, done: &[Done]) {
        for Done { key, topic_id, reached } in done {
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
    fn the_record_in_hand_is_not_committed_until_the_next_is_asked_for() {
        let (mut progress, mut positions) = (Progress::default(), Positions::new(settings(), 1));
        for partition in [0, 1, 2] {
            positions.resume(key(partition), Reached { offset: 8, epoch: None });
        }
        progress.begin(key(0), Uuid::nil(), Some(5));
        progress.begin(key(1), Uuid::nil(), Some(8));
        assert!(!progress.hand(Some((key(0), 7))), "nobody waits");
        assert_eq!(
            offsets(&progress, &positions),
            [(0, 7)],
            "the last one is not done, and partition 2 not the group's"
        );
        progress.watch_hand();
        assert!(progress.hand(None), "somebody waits for that");
        let done = progress.uncommitted(&positions);
        assert_eq!(done.len(), 1);
        progress.committed(&done);
        assert!(offsets(&progress, &positions).is_empty());
        progress.end(&key(0));
        assert_eq!(progress.keys(), [key(1)]);
    }

    #[test]
    fn what_was_read_for_a_transaction_that_does_not_count_is_read_again_and_not_committed() {
        let (mut progress, mut positions) = (Progress::default(), Positions::new(settings(), 1));
        for partition in [0, 1, 2] {
            positions.resume(key(partition), Reached { offset: 8, epoch: None });
            progress.begin(key(partition), Uuid::nil(), Some(5));
        }
        progress.begin_transaction();
        for (partition, offset) in [(0, 5), (0, 6), (1, 7)] {
            progress.hand(Some((key(partition), offset)));
        }
        progress.hand(None);
        assert_eq!(offsets(&progress, &positions), [(0, 8), (1, 8), (2, 8)]);
        assert!(!progress.is_torn());
        assert_eq!(progress.end_transaction(false), [key(0), key(1)]);
        assert_eq!(offsets(&progress, &positions), [(2, 8)]);
        let first: Vec<u64> = progress.returning().iter().map(|returning| returning.first).collect();
        assert_eq!(first, [5, 7]);
        progress.begin(key(0), Uuid::nil(), Some(5));
        progress.end(&key(1));
        assert!(progress.returning().is_empty());
        progress.begin_transaction();
        assert_eq!(progress.end_transaction(true), []);
    }

    #[test]
    fn a_transaction_is_torn_by_the_loss_of_a_partition_of_which_it_has_records() {
        let mut progress = Progress::default();
        for partition in [0, 1] {
            progress.begin(key(partition), Uuid::nil(), None);
        }
        progress.begin_transaction();
        progress.hand(Some((key(0), 7)));
        progress.end(&key(1));
        assert!(!progress.is_torn());
        progress.end(&key(0));
        progress.begin(key(0), Uuid::nil(), None);
        assert!(progress.is_torn(), "somebody else may have had it meanwhile");
        progress.begin_transaction();
        assert!(!progress.is_torn());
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
