//! Tracks which records of a group member's partitions the application has processed, and which offsets are committed. Pure.
//!
//! A record counts as processed when the application asks for the next one. Until then its offset is not committed, so another
//! member reads it again if this one dies.
//!
//! The input of a transaction is every record that was returned since the last commit. An abort rewinds at once the partitions that
//! the transaction has read itself. Records from before it began are *held*: the application may retry them in another transaction, so
//! they are rewound only when it asks for that, or reads on although they cannot be retried.
//! If a partition with input is reassigned, its new owner reads the same records
//! again, so no transaction may commit them.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use super::membership::{AssignedPartition, RecordInProgress};
use super::positions::{Key, Positions, Reached};
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

#[derive(Debug, Default)]
struct Owned {
    topic_id: Uuid,
    /// The group's committed offset, if it has one and that is known.
    committed: Option<u64>,
    /// The offset in a transaction that may have been committed.
    offered: Option<u64>,
    /// The first record that was returned since the application last committed or moved the position.
    first: Option<u64>,
    /// The position comes from a seek that is not committed.
    is_sought: bool,
    /// The number of the latest seek, until the group follows it whatever is committed next, or it is reported as lost.
    open_seek: Option<u64>,
    /// The offset that the latest seek has led to, once a read has found it known.
    seek_target: Option<u64>,
    /// The last commit of the partition has begun, and could miss a further seek.
    is_sealed: bool,
    /// A link has taken the group to a cluster without a copy of the topic, so no offset can be committed.
    is_left_behind: bool,
    input: Input,
    /// The number of the rewind that the partition waits for. Nothing is committed for it meanwhile.
    rewind: Option<u64>,
}

impl Owned {
    /// Stops counting the returned records as input. Returns whether the partition has to be rewound for that.
    fn give_back(&mut self, rewind: u64) -> bool {
        self.input = Input::default();
        match self.first {
            Some(_) => self.rewind = Some(rewind),
            None => self.forget_offer(),
        }
        self.first.is_some()
    }

    fn is_committable(&self) -> bool {
        self.rewind.is_none() && !self.is_left_behind
    }

    /// Whether the group is known to be where the latest seek has led, which then needs no commit.
    fn is_target_committed(&self) -> bool {
        self.seek_target.is_some() && self.seek_target == self.committed
    }

    fn forget_offer(&mut self) {
        if self.offered.take().is_some() {
            self.committed = None;
        }
    }
}

/// Where records were returned that the application has not committed.
#[derive(Debug, Default)]
struct Input {
    /// Outside a transaction.
    held: bool,
    /// In the open transaction.
    read: bool,
}

/// What was left uncommitted when the member was removed from its group, or the group left a topic behind.
#[derive(Debug, Default)]
struct Removal {
    /// The position in each partition, until the group is known to have got there.
    ends: BTreeMap<Key, u64>,
    /// No record was returned since.
    is_recent: bool,
    /// A commit has failed because of it, so it is forgotten at the next read.
    is_reported: bool,
}

impl Removal {
    /// Notes the records or the seek that will not be committed in a partition, if there are any.
    fn add(&mut self, key: &Key, owned: &Owned, positions: &Positions) {
        let end = positions.position(key).unwrap_or(u64::MAX);
        if (owned.input.held || owned.is_sought) && owned.committed != Some(end) {
            let known = self.ends.entry(key.clone()).or_default();
            *known = end.max(*known);
            (self.is_recent, self.is_reported) = (true, false);
        }
    }

    fn committed(&mut self, key: &Key, offset: u64) {
        if self.ends.get(key).is_some_and(|end| *end <= offset) {
            self.ends.remove(key);
        }
    }
}

/// The partitions for whose offsets a commit waits while they are looked up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Awaited {
    /// None, because a later commit covers them.
    Nothing,
    /// Those for which this is the last commit.
    Sealed,
    All,
}

/// The position after the last processed record of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct OffsetToCommit {
    pub(super) key: Key,
    pub(super) topic_id: Uuid,
    pub(super) reached: Reached,
    /// The number of the seek that this commits.
    seek: Option<u64>,
}

/// The partitions that a member owns, and the application's progress in them.
#[derive(Debug, Default)]
pub(super) struct Progress {
    owned: BTreeMap<Key, Owned>,
    in_progress: Option<RecordInProgress>,
    /// A seek in its partition has followed the record in progress.
    is_before_seek: bool,
    /// The group's task wants to be woken when the record in progress has been processed.
    wakeup_requested: bool,
    /// The record in progress is being committed. Its partition is not released meanwhile.
    is_committing: bool,
    /// The partition of the record in progress is marked as input already, which saves a lookup for each record.
    is_marked: bool,
    in_transaction: bool,
    /// A transaction has failed, and the application has neither read nor committed since.
    is_aborted: bool,
    /// The application's last step was a transaction that failed to begin.
    has_failed_to_begin: bool,
    /// Input that is read again whatever the application does, here or by another member.
    lost: Input,
    removal: Removal,
    /// The number of the latest rewind.
    rewinds: u64,
    /// The number of the latest seek.
    seeks: u64,
    /// The partitions with a seek whose target is not noted yet.
    seeking: BTreeSet<Key>,
}

impl Progress {
    /// Adds a partition that was assigned to the member, with the group's committed offset if there is one.
    pub(super) fn begin(&mut self, key: Key, topic_id: Uuid, committed: Option<u64>) {
        self.removal.committed(&key, committed.unwrap_or(0));
        self.owned.insert(key, Owned { topic_id, committed, ..Owned::default() });
        self.is_marked = false;
    }

    /// Removes a partition that the member no longer owns.
    pub(super) fn end(&mut self, key: &Key) {
        if let Some(Owned { input, .. }) = self.owned.remove(key) {
            self.lost.held |= input.held;
            self.lost.read |= input.read;
        }
    }

    /// Removes all partitions, because the member is no longer in the group.
    pub(super) fn end_all(&mut self, positions: &mut Positions) {
        for key in self.keys() {
            self.removal.add(&key, &self.owned[&key], positions);
            positions.remove(&key);
            self.end(&key);
        }
    }

    /// Names all topics of which the group's cluster has no copy. Commits leave them out, and report that as they do a removal.
    pub(super) fn set_left_behind(&mut self, topics: &BTreeSet<String>, positions: &Positions) {
        for (key, owned) in &mut self.owned {
            owned.is_left_behind = topics.contains(&*key.topic);
            if owned.is_left_behind {
                self.removal.add(key, owned, positions);
            }
        }
    }

    pub(super) fn is_left_behind(&self, key: &Key) -> bool {
        self.owned.get(key).is_some_and(|owned| owned.is_left_behind)
    }

    /// Whether a removal from the group has left records uncommitted. That stays so until the application reads again.
    pub(super) fn report_removal(&mut self) -> bool {
        self.removal.is_reported = !self.removal.ends.is_empty();
        self.removal.is_reported
    }

    /// Whether a removal from the group has left the latest records uncommitted.
    pub(super) fn was_just_removed(&self) -> bool {
        self.removal.is_recent && !self.removal.ends.is_empty()
    }

    /// Later commits do not answer for what a removal has left uncommitted.
    pub(super) fn forget_removal(&mut self) {
        self.removal = Removal::default();
    }

    /// The application is about to move a partition, so no rewind may go behind that. But a seek that only gets past an error does
    /// not give up the records before it.
    pub(super) fn seek(&mut self, key: &Key, positions: &Positions) {
        let Some(owned) = self.owned.get_mut(key) else { return };
        self.seeks += 1;
        (owned.open_seek, owned.seek_target) = (Some(self.seeks), None);
        self.seeking.insert(key.clone());
        self.is_before_seek |= self.in_progress.as_ref().is_some_and(|(partition, _)| partition == key);
        if owned.rewind.take().is_some() || owned.first.is_none() || !positions.is_stopped(key) {
            (owned.first, owned.is_sought) = (None, true);
            owned.forget_offer();
        }
        self.is_marked = false;
    }

    /// The last commit of these partitions begins.
    pub(super) fn seal(&mut self, keys: &[Key]) {
        for key in keys {
            if let Some(owned) = self.owned.get_mut(key) {
                owned.is_sealed = true;
            }
        }
    }

    /// Whether it is too late for a seek in this partition.
    pub(super) fn is_sealed(&self, key: &Key) -> bool {
        self.owned.get(key).is_some_and(|owned| owned.is_sealed)
    }

    /// The partitions whose last commit has begun, and whose seek the group may not know of. Each seek is returned once.
    pub(super) fn take_uncommitted_seeks(&mut self, positions: &Positions) -> Vec<Key> {
        let is_uncommitted = |key: &Key, owned: &Owned| {
            let covers_seek =
                |done: OffsetToCommit| done.seek.is_some() && owned.committed == Some(done.reached.offset);
            owned.is_sealed
                && owned.open_seek.is_some()
                && !owned.is_target_committed()
                && !self.processed(key, owned, positions).is_some_and(covers_seek)
        };
        let keys: Vec<Key> =
            self.owned.iter().filter(|(key, owned)| is_uncommitted(key, owned)).map(|(key, _)| key.clone()).collect();
        for key in &keys {
            if let Some(owned) = self.owned.get_mut(key) {
                owned.open_seek = None;
            }
        }
        keys
    }

    /// The application asks for a record. After an abort it keeps those that it holds. But if some of them come again anyway or may
    /// be committed, all are rewound. Returns whether the group's task has to be woken.
    pub(super) fn begin_read(&mut self, positions: &mut Positions) -> bool {
        self.note_seek_targets(positions);
        self.is_aborted |= std::mem::take(&mut self.has_failed_to_begin);
        if self.removal.is_reported || self.is_aborted {
            self.forget_removal();
        }
        if !std::mem::take(&mut self.is_aborted) {
            return false;
        }
        let repeats_all = std::mem::take(&mut self.lost.held) || !self.in_doubt().is_empty();
        self.give_back(positions, |owned| owned.rewind.is_none() && (repeats_all || !owned.input.held));
        true
    }

    /// Notes where seeks have led, before a record moves the position on. That record need not have the target's offset.
    fn note_seek_targets(&mut self, positions: &Positions) {
        self.seeking.retain(|key| {
            let Some(owned) = self.owned.get_mut(key) else { return false };
            owned.seek_target = positions.position(key);
            owned.seek_target.is_none()
        });
    }

    /// The application has dropped all uncommitted records, so their partitions are stopped to be rewound.
    pub(super) fn repeat(&mut self, positions: &mut Positions) {
        (self.lost, self.is_aborted, self.has_failed_to_begin) = (Input::default(), false, false);
        self.forget_removal();
        self.give_back(positions, |owned| owned.rewind.is_none());
    }

    /// The partitions with held records, each with the first of those unless a seek has followed.
    pub(super) fn held(&self) -> Vec<(Key, Option<u64>)> {
        self.owned.iter().filter(|(_, owned)| owned.input.held).map(|(key, owned)| (key.clone(), owned.first)).collect()
    }

    /// Whether some held records come again, so that none can be retried.
    pub(super) fn has_lost_held(&self) -> bool {
        self.lost.held
    }

    fn give_back(&mut self, positions: &mut Positions, is_due: impl Fn(&Owned) -> bool) {
        self.rewinds += 1;
        self.is_marked = false;
        for (key, owned) in &mut self.owned {
            if is_due(owned) && owned.give_back(self.rewinds) {
                positions.stop(key);
            }
        }
    }

    /// Whether the group has assigned this partition in a topic of the same name, but with another id.
    pub(super) fn is_of_other_topic(&self, key: &Key, topic_id: Uuid) -> bool {
        self.owned.get(key).is_some_and(|owned| owned.topic_id != topic_id)
    }

    /// All partitions that are read for the group.
    pub(super) fn keys(&self) -> Vec<Key> {
        self.owned.keys().cloned().collect()
    }

    /// Records that the application received this record, or (`None`) is waiting for one. Either way it has processed the previous
    /// one. Returns whether the group's task has to be woken.
    pub(super) fn delivered(&mut self, record: Option<RecordInProgress>) -> bool {
        if let Some((key, offset)) = &record
            && !(self.is_marked && self.in_progress.as_ref().is_some_and(|(last, _)| last == key))
            && let Some(owned) = self.owned.get_mut(key)
        {
            owned.first.get_or_insert(*offset);
            owned.input.read |= self.in_transaction;
            owned.input.held |= !self.in_transaction;
            (self.is_marked, self.removal.is_recent) = (true, false);
        }
        (self.in_progress, self.is_committing, self.is_before_seek) = (record, false, false);
        std::mem::take(&mut self.wakeup_requested)
    }

    /// The record in progress, until its commit begins. Only that time counts for `max.poll.interval.ms`.
    pub(super) fn unprocessed(&self) -> Option<&RecordInProgress> {
        self.in_progress.as_ref().filter(|_| !self.is_committing)
    }

    /// The record that the application is processing or committing.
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
            self.processed(key, owned, positions).filter(|done| owned.committed != Some(done.reached.offset))
        };
        self.owned.iter().filter_map(done).collect()
    }

    /// What a commit of this partition would say now. It never goes past the record in progress, even after a seek.
    fn processed(&self, key: &Key, owned: &Owned, positions: &Positions) -> Option<OffsetToCommit> {
        let mut reached = positions.reached(key).filter(|_| owned.is_committable())?;
        let mut seek = owned.open_seek;
        if let Some((_, offset)) =
            self.unprocessed().filter(|(partition, offset)| partition == key && *offset < reached.offset)
        {
            reached.offset = *offset;
            if self.is_before_seek {
                // The epoch is that of the seek's target. The next owner would refuse the older batches before it.
                (seek, reached.epoch) = (None, None);
            }
        }
        Some(OffsetToCommit { key: key.clone(), topic_id: owned.topic_id, reached, seek })
    }

    /// A partition that a commit would leave out because its offset is still being looked up, although it has a seek or input to commit.
    /// The lookup of a stopped partition never ends, so only a transaction with input from it must not commit.
    pub(super) fn unresolved(&self, positions: &Positions, awaited: Awaited) -> Option<Key> {
        let is_awaited = |owned: &Owned| awaited == Awaited::All || (awaited == Awaited::Sealed && owned.is_sealed);
        let is_unresolved = |key: &Key, owned: &Owned| {
            let has_input = owned.input.held || owned.input.read;
            // After the last commit has begun, no seek can follow an error, so it makes no difference whether that was read.
            let is_stopped = positions.is_stopped(key) || (owned.is_sealed && positions.error(key).is_some());
            let is_due = if is_stopped { has_input && self.in_transaction } else { has_input || owned.is_sought };
            is_due && owned.is_committable() && positions.marks(key).is_some() && positions.position(key).is_none()
        };
        self.owned
            .iter()
            .find(|(key, owned)| is_awaited(owned) && is_unresolved(key, owned))
            .map(|(key, _)| key.clone())
    }

    /// The application commits, so the record in progress counts as processed.
    pub(super) fn begin_commit(&mut self) {
        self.is_committing = true;
    }

    /// The application's commit has succeeded, so the records so far are no longer input.
    pub(super) fn settle(&mut self, positions: &Positions) {
        for (key, owned) in self.owned.iter_mut().filter(|(_, owned)| owned.rewind.is_none()) {
            owned.is_sought &= owned.committed.is_none() || owned.committed != positions.position(key);
            (owned.first, owned.offered, owned.input) = (None, None, Input::default());
        }
        (self.lost, self.is_aborted, self.is_marked) = (Input::default(), false, false);
        self.has_failed_to_begin = false;
    }

    /// A transaction could not begin. That counts as an abort if the application reads instead of trying again.
    pub(super) fn fail_to_begin(&mut self) {
        self.has_failed_to_begin = true;
    }

    /// Starts tracking the records that a new transaction consumes.
    pub(super) fn begin_transaction(&mut self) {
        (self.in_transaction, self.is_marked, self.has_failed_to_begin) = (true, false, false);
    }

    /// Whether some input is read again even if the open transaction commits.
    pub(super) fn has_lost_input(&self) -> bool {
        let is_lost = |owned: &Owned| owned.is_left_behind && (owned.input.held || owned.input.read);
        self.lost.held || self.lost.read || self.owned.values().any(is_lost)
    }

    /// Whether the application still holds input of a transaction that has failed.
    pub(super) fn may_retry(&self) -> bool {
        self.is_aborted && (self.lost.held || self.owned.values().any(|owned| owned.input.held))
    }

    /// The seeks to commit ahead of a transaction, because it may end at the offset that the group has already. That offset could then
    /// not tell whether the transaction was committed.
    pub(super) fn replays(&self, positions: &Positions) -> Vec<OffsetToCommit> {
        let replay = |(key, owned): (&Key, &Owned)| {
            let offset = owned.first.filter(|_| owned.is_sought && owned.is_committable())?;
            let is_ambiguous = owned.committed.is_none() || owned.committed == positions.position(key);
            let reached = Reached { offset, epoch: None };
            is_ambiguous.then(|| OffsetToCommit {
                key: key.clone(),
                topic_id: owned.topic_id,
                reached,
                seek: owned.open_seek,
            })
        };
        self.owned.iter().filter_map(replay).collect()
    }

    /// Records that the open transaction has these offsets, and is about to be committed.
    pub(super) fn offer(&mut self, done: &[OffsetToCommit]) {
        for OffsetToCommit { key, reached, .. } in done {
            if let Some(owned) = self.owned.get_mut(key) {
                owned.offered = Some(reached.offset);
            }
        }
    }

    /// Returns whether the open transaction is a retry. The application is then told to drop its records, so a read has to repeat them.
    pub(super) fn refuse_retry(&mut self) -> bool {
        let is_retry = self.may_retry();
        self.lost.held |= is_retry;
        is_retry
    }

    /// The open transaction was certainly not committed. An earlier one may have been, which was ruled out only for held records.
    pub(super) fn withdraw_offer(&mut self, done: &[OffsetToCommit]) {
        for OffsetToCommit { key, .. } in done {
            if let Some(owned) = self.owned.get_mut(key).filter(|owned| owned.input.held) {
                owned.offered = None;
            }
        }
    }

    /// The partitions with held records that an earlier transaction may have committed.
    pub(super) fn in_doubt(&self) -> BTreeSet<AssignedPartition> {
        self.select(|owned| owned.input.held && owned.offered.is_some())
    }

    /// Whether the group's offset shows that the earlier transaction was committed. If not, the partition is no longer in doubt.
    pub(super) fn resolve(&mut self, key: &Key, committed: Option<Reached>) -> bool {
        let Some(owned) = self.owned.get_mut(key) else { return false };
        owned.committed = committed.map(|reached| reached.offset);
        if owned.offered != owned.committed {
            owned.offered = None;
        }
        owned.offered.is_some()
    }

    /// Ends the transaction. If it was not committed, the partitions that it has read itself are stopped to be rewound.
    pub(super) fn end_transaction(&mut self, committed: bool, positions: &mut Positions) {
        self.in_transaction = false;
        if committed {
            return self.settle(positions);
        }
        (self.is_aborted, self.lost.read) = (true, false);
        self.lost.held |= self.owned.values().any(|owned| owned.input.read && owned.input.held);
        self.give_back(positions, |owned| owned.input.read);
    }

    /// The number of the latest rewind, and the partitions that have to be rewound.
    pub(super) fn rewinding(&self) -> (u64, BTreeSet<AssignedPartition>) {
        (self.rewinds, self.select(|owned| owned.rewind.is_some()))
    }

    /// Where a partition continues, given the group's offset as it was after rewind `number`. `None` if it does not wait for that.
    pub(super) fn rewind(&mut self, number: u64, key: &Key, committed: Option<Reached>) -> Option<Reached> {
        self.owned.get_mut(key)?.rewind.take_if(|awaited| *awaited <= number)?;
        let was_committed = self.resolve(key, committed);
        let owned = self.owned.get_mut(key)?;
        owned.is_sought &= !was_committed;
        (owned.offered, self.is_marked) = (None, false);
        let first = owned.first.take().map(|offset| Reached { offset, epoch: None });
        committed.filter(|_| !owned.is_sought).or(first)
    }

    fn select(&self, is_wanted: impl Fn(&Owned) -> bool) -> BTreeSet<AssignedPartition> {
        let wanted = self.owned.iter().filter(|(_, owned)| is_wanted(owned));
        wanted.map(|(key, owned)| AssignedPartition { topic_id: owned.topic_id, key: key.clone() }).collect()
    }

    /// A commit of these offsets is about to be sent. It can take effect even if it fails or is cancelled, so the group's offsets are
    /// unknown until it has succeeded.
    pub(super) fn sending(&mut self, done: &[OffsetToCommit]) {
        for OffsetToCommit { key, topic_id, seek, .. } in done {
            if let Some(owned) = self.owned.get_mut(key).filter(|owned| owned.topic_id == *topic_id) {
                // The group follows the seek whether this commit takes effect or not.
                if owned.open_seek == *seek && owned.is_target_committed() {
                    owned.open_seek = None;
                }
                owned.committed = None;
            }
        }
    }

    /// Records that these offsets were committed.
    pub(super) fn committed(&mut self, done: &[OffsetToCommit]) {
        for OffsetToCommit { key, topic_id, reached, seek } in done {
            self.removal.committed(key, reached.offset);
            if let Some(owned) = self.owned.get_mut(key).filter(|owned| owned.topic_id == *topic_id) {
                owned.committed = Some(reached.offset);
                owned.open_seek = owned.open_seek.filter(|_| owned.open_seek != *seek);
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
        progress.end_transaction(false, &mut positions);
        assert_eq!(offsets(&progress, &positions), [(2, 8)]);
        let (number, _) = progress.rewinding();
        let first = [0, 1, 2].map(|partition| progress.rewind(number, &key(partition), None));
        assert_eq!(first, [at(5), at(7), None]);
        progress.begin_transaction();
        progress.end_transaction(true, &mut positions);
        assert!(progress.rewinding().1.is_empty());
    }

    /// A member that owns a partition of `t` and one of `local`, which is returned. Both are three records past their commits.
    fn with_local() -> (Progress, Positions, Key) {
        let (mut progress, mut positions) = (Progress::default(), Positions::new(settings(), 1));
        let local = Key { topic: "local".into(), partition: 1 };
        for key in [key(0), local.clone()] {
            positions.resume(key.clone(), Reached { offset: 8, epoch: None });
            progress.begin(key, Uuid::nil(), Some(5));
        }
        (progress, positions, local)
    }

    #[test]
    fn records_of_a_topic_that_is_left_behind_fail_a_commit_even_after_their_partition_is_released() {
        let (mut progress, mut positions, local) = with_local();
        progress.delivered(Some((local.clone(), 7)));
        progress.delivered(None);
        progress.set_left_behind(&["local".to_owned()].into(), &positions);
        assert_eq!(offsets(&progress, &positions), [(0, 8)]);
        progress.end(&local);
        progress.settle(&positions);
        assert!(progress.report_removal());
        progress.begin_read(&mut positions);
        assert!(!progress.report_removal());
    }

    #[test]
    fn a_topic_that_is_left_behind_fails_only_a_transaction_that_has_read_it_and_only_until_the_group_returns() {
        let (mut progress, positions, local) = with_local();
        progress.begin_transaction();
        progress.delivered(Some((key(0), 7)));
        progress.set_left_behind(&["local".to_owned()].into(), &positions);
        assert!(!progress.has_lost_input());
        progress.delivered(Some((local, 7)));
        progress.delivered(None);
        assert!(progress.has_lost_input());
        progress.set_left_behind(&BTreeSet::new(), &positions);
        assert!(!progress.has_lost_input());
        assert_eq!(offsets(&progress, &positions), [(1, 8), (0, 8)]);
    }

    fn at(offset: u64) -> Option<Reached> {
        Some(Reached { offset, epoch: None })
    }

    /// A member that has returned record 5 of its only partition, outside a transaction.
    fn holding() -> (Progress, Positions) {
        let (mut progress, mut positions) = (Progress::default(), Positions::new(settings(), 1));
        positions.resume(key(0), Reached { offset: 6, epoch: None });
        progress.begin(key(0), Uuid::nil(), Some(5));
        progress.delivered(Some((key(0), 5)));
        (progress, positions)
    }

    /// Reads a record in a transaction that is aborted. Returns the number of the rewind.
    fn abort_at(offset: u64, progress: &mut Progress, positions: &mut Positions) -> u64 {
        progress.begin_transaction();
        progress.begin_read(positions);
        progress.delivered(Some((key(0), offset)));
        progress.end_transaction(false, positions);
        progress.rewinding().0
    }

    #[test]
    fn a_seek_cancels_a_rewind_and_the_next_rewind_ignores_its_answer() {
        let (mut progress, mut positions) = holding();
        let earlier = abort_at(6, &mut progress, &mut positions);
        assert!(progress.has_lost_input(), "record 5 comes again, so it cannot be retried");
        progress.seek(&key(0), &positions);
        assert_eq!(progress.rewind(earlier, &key(0), at(5)), None);
        let later = abort_at(2, &mut progress, &mut positions);
        assert_eq!(progress.rewind(earlier, &key(0), at(5)), None);
        assert_eq!(progress.rewind(later, &key(0), at(5)), at(2));
    }

    #[test]
    fn a_failed_begin_rewinds_only_on_request() {
        let (mut progress, mut positions) = holding();
        progress.fail_to_begin();
        progress.begin_read(&mut positions);
        assert_eq!(progress.held(), [(key(0), Some(5))]);
        assert!(progress.rewinding().1.is_empty());
        progress.repeat(&mut positions);
        assert!(offsets(&progress, &positions).is_empty());
        assert_eq!(progress.rewinding().1.len(), 1);
    }

    #[test]
    fn a_certain_abort_does_not_hide_that_an_earlier_transaction_may_have_moved_the_group() {
        let (mut progress, mut positions) = (Progress::default(), Positions::new(settings(), 1));
        progress.begin(key(0), Uuid::nil(), Some(5));
        positions.resume(key(0), Reached { offset: 7, epoch: None });
        let done = progress.uncommitted(&positions);
        for is_certain in [false, true] {
            progress.begin_transaction();
            progress.offer(&done);
            if is_certain {
                progress.withdraw_offer(&done);
            }
            progress.end_transaction(false, &mut positions);
        }
        progress.seek(&key(0), &positions);
        positions.resume(key(0), Reached { offset: 5, epoch: None });
        assert_eq!(offsets(&progress, &positions), [(0, 5)]);
    }

    #[test]
    fn a_seek_back_is_committed_after_a_commit_without_an_answer() {
        let (mut progress, mut positions) = holding();
        progress.begin_commit();
        assert_eq!(offsets(&progress, &positions), [(0, 6)]);
        let unanswered = progress.uncommitted(&positions);
        progress.sending(&unanswered);
        progress.seek(&key(0), &positions);
        positions.seek(key(0), crate::Start::Offset(5));
        assert_eq!(offsets(&progress, &positions), [(0, 5)], "the group may be at 6");
        let answered = progress.uncommitted(&positions);
        progress.sending(&answered);
        progress.committed(&answered);
        assert!(offsets(&progress, &positions).is_empty());
    }

    #[test]
    fn a_commit_waits_for_the_offset_of_a_seek_but_not_for_that_of_a_new_partition() {
        let (mut progress, mut positions) = holding();
        progress.begin(key(1), Uuid::nil(), None);
        positions.seek(key(1), crate::Start::Latest);
        assert_eq!(progress.unresolved(&positions, Awaited::All), None);
        progress.seek(&key(0), &positions);
        positions.seek(key(0), crate::Start::Latest);
        assert_eq!(progress.unresolved(&positions, Awaited::All), Some(key(0)));
        assert_eq!(
            progress.unresolved(&positions, Awaited::Sealed),
            None,
            "a partition that is kept delays no handover"
        );
        progress.seal(&[key(0)]);
        assert_eq!(progress.unresolved(&positions, Awaited::Sealed), Some(key(0)));
        positions.stop(&key(0));
        assert_eq!(progress.unresolved(&positions, Awaited::All), None, "no offset will come");
        progress.begin_transaction();
        assert_eq!(progress.unresolved(&positions, Awaited::All), Some(key(0)), "record 5 would count twice");
        positions.resume(key(0), Reached { offset: 9, epoch: None });
        assert_eq!(progress.unresolved(&positions, Awaited::All), None);
    }

    #[test]
    fn a_seek_is_covered_only_by_a_commit_that_began_after_it() {
        let (mut progress, mut positions) = holding();
        progress.delivered(None);
        let earlier = progress.uncommitted(&positions);
        progress.seek(&key(0), &positions);
        positions.seek(key(0), crate::Start::Offset(2));
        progress.seal(&[key(0)]);
        progress.committed(&earlier);
        assert_eq!(progress.take_uncommitted_seeks(&positions), [key(0)]);
        assert!(progress.take_uncommitted_seeks(&positions).is_empty(), "it is reported once");
        progress.seek(&key(0), &positions);
        let later = progress.uncommitted(&positions);
        progress.committed(&later);
        positions.resume(key(0), Reached { offset: 4, epoch: None });
        assert!(progress.take_uncommitted_seeks(&positions).is_empty(), "the records since can only be repeated");
    }

    #[test]
    fn a_commit_that_stops_at_a_record_from_before_a_seek_does_not_cover_it() {
        let (mut progress, mut positions) = holding();
        progress.begin(key(0), Uuid::nil(), Some(3));
        progress.seek(&key(0), &positions);
        positions.resume(key(0), Reached { offset: 50, epoch: Some(7) });
        let done = progress.uncommitted(&positions);
        assert_eq!(done[0].reached, Reached { offset: 5, epoch: None });
        progress.committed(&done);
        progress.seal(&[key(0)]);
        assert_eq!(progress.take_uncommitted_seeks(&positions), [key(0)]);
    }

    #[test]
    fn a_record_in_progress_from_after_a_seek_does_not_hold_it_back() {
        // The group is at offset 5 already.
        for target in [5, 50] {
            let (mut progress, mut positions) = holding();
            progress.seek(&key(0), &positions);
            positions.resume(key(0), Reached { offset: target + 1, epoch: None });
            progress.delivered(Some((key(0), target)));
            let done = progress.uncommitted(&positions);
            progress.committed(&done);
            progress.seal(&[key(0)]);
            assert!(progress.take_uncommitted_seeks(&positions).is_empty());
        }
    }

    /// Seeks to `target`, and processes the record at `offset`.
    fn read_after_seek(target: u64, offset: u64, progress: &mut Progress, positions: &mut Positions) {
        progress.seek(&key(0), positions);
        positions.seek(key(0), crate::Start::Offset(target));
        progress.begin_read(positions);
        positions.resume(key(0), Reached { offset: offset + 1, epoch: None });
        progress.delivered(Some((key(0), offset)));
        progress.begin_read(positions);
        progress.delivered(None);
    }

    #[test]
    fn a_seek_to_the_committed_offset_is_not_lost_with_the_records_after_it() {
        // The group is at offset 5, which may be that of a marker.
        for (target, offset, is_lost) in [(5, 5, false), (5, 7, false), (2, 2, true), (7, 7, true)] {
            for has_failed_commit in [false, true] {
                let (mut progress, mut positions) = holding();
                read_after_seek(target, offset, &mut progress, &mut positions);
                if has_failed_commit {
                    let unanswered = progress.uncommitted(&positions);
                    progress.sending(&unanswered);
                }
                progress.seal(&[key(0)]);
                assert_eq!(progress.take_uncommitted_seeks(&positions).len(), usize::from(is_lost), "to {target}");
            }
        }
    }

    #[test]
    fn a_seek_to_the_committed_offset_is_lost_if_a_commit_from_before_it_is_sent_after_it() {
        for is_answered in [false, true] {
            let (mut progress, mut positions) = holding();
            progress.delivered(None);
            let earlier = progress.uncommitted(&positions);
            read_after_seek(5, 7, &mut progress, &mut positions);
            progress.sending(&earlier);
            if is_answered {
                progress.committed(&earlier);
            }
            progress.seal(&[key(0)]);
            assert_eq!(progress.take_uncommitted_seeks(&positions), [key(0)]);
        }
    }

    #[test]
    fn a_record_that_is_being_committed_is_processed_but_keeps_its_partition() {
        let (mut progress, _) = holding();
        assert!(progress.unprocessed().is_some());
        progress.begin_commit();
        assert!(progress.unprocessed().is_none() && progress.in_progress().is_some());
    }

    #[test]
    fn a_seek_past_an_error_keeps_the_input_before_it() {
        let (mut progress, mut positions) = holding();
        positions.stop(&key(0));
        progress.seek(&key(0), &positions);
        let number = abort_at(9, &mut progress, &mut positions);
        assert_eq!(progress.rewind(number, &key(0), at(5)), at(5));
    }

    #[test]
    fn a_removal_is_reported_only_while_the_group_is_behind() {
        for (committed, is_behind) in [(5, true), (6, false)] {
            let (mut progress, mut positions) = holding();
            progress.end_all(&mut positions);
            progress.begin(key(0), Uuid::nil(), Some(committed));
            progress.begin_read(&mut positions);
            assert_eq!(progress.report_removal(), is_behind);
            progress.begin_read(&mut positions);
            assert!(!progress.report_removal());
        }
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
        progress.end_transaction(false, &mut Positions::new(settings(), 1));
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
