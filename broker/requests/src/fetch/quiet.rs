//! The partitions in which a reader has found nothing, and which have not changed since. They are answered without asking their shards,
//! so that a consumer of hundreds of partitions does not have all of them read again for each new record.
//!
//! Invariant: a remembered answer is the one that the shard would give. It depends on the replica's positions, whose changes the shard
//! reports through the watch; on the image; and on the lease. The answers of observers depend on the time, too, and are not remembered.

use protocol::ids::{Millis, TopicPartition};
use protocol::metadata::image::MetadataImage;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use super::FetchPartition;
use crate::limits::{QUIET_PARTITIONS_MS, QUIET_READER_MS};
use broker_engine::mailbox::answer::{Batches, PartitionAnswer, ReplicaState};
use broker_engine::mailbox::watch::Watch;
use broker_replica::lease::{Guard, Lease, Now};
use broker_replica::read::FetchQuery;

/// What a reader remembers from one read to the next.
#[derive(Debug)]
pub struct QuietPartitions {
    pub(super) watch: Arc<Watch>,
    known: BTreeMap<TopicPartition, (FetchQuery, ReplicaState)>,
    image: Weak<MetadataImage>,
    lease: Lease,
    forgotten_at: Millis,
    /// Whether all partitions of the last read are known.
    pub(super) has_all: bool,
}

impl Default for QuietPartitions {
    fn default() -> Self {
        Self {
            watch: Arc::default(),
            known: BTreeMap::new(),
            image: Weak::new(),
            lease: Lease::NONE,
            forgotten_at: 0,
            has_all: false,
        }
    }
}

impl QuietPartitions {
    /// Memory that it takes, roughly.
    pub fn bytes(&self) -> usize {
        // The nodes of a map are half empty.
        self.known.len() * 2 * size_of::<(TopicPartition, FetchQuery, ReplicaState)>()
    }

    /// Forgets what may no longer be true. Call it before each read, with a lease that was looked up before the image.
    pub(super) fn refresh(&mut self, now: Now, image: &Arc<MetadataImage>) {
        if now.at >= self.forgotten_at + QUIET_PARTITIONS_MS {
            // With a new watch, shards drop their entries for partitions that the reader no longer asks for.
            *self = Self { forgotten_at: now.at, ..Self::default() };
        }
        if self.image.as_ptr() != Arc::as_ptr(image) || !now.permits(Guard::Lease) {
            self.known.clear();
            self.image = Arc::downgrade(image);
        }
        for at in self.watch.take_changed() {
            self.known.remove(&at);
        }
        self.lease = now.lease;
    }

    /// Whether the last read would find nothing again, and give the same answers. The lease is looked up before the image.
    pub(super) fn is_unchanged(&self, now: Now, image: &Arc<MetadataImage>) -> bool {
        self.has_all
            && now.permits(Guard::Lease)
            && now.at < self.forgotten_at + QUIET_READER_MS
            && self.image.as_ptr() == Arc::as_ptr(image)
            && !self.watch.has_changes()
    }

    pub(super) fn answer(&self, wanted: &FetchPartition) -> Option<PartitionAnswer<Batches>> {
        let (_, state) = self.known.get(&wanted.at).filter(|(query, _)| *query == wanted.query)?;
        Some(PartitionAnswer { outcome: Ok(Batches::default()), state: Some(*state), lease: self.lease })
    }

    /// Remembers a shard's answer if the reader is at the end of the log.
    pub(super) fn learn(&mut self, image: &MetadataImage, wanted: &FetchPartition, answer: &PartitionAnswer<Batches>) {
        let FetchPartition { at, query, .. } = *wanted;
        let (Ok(Batches { is_watched: true, .. }), Some(state)) = (&answer.outcome, answer.state) else { return };
        let is_at_end = state.readable_to(query.stable_only) == Some(query.offset) && answer.needed_bytes() == 0;
        let is_in_sync = || image.topics.partition(at).is_some_and(|partition| partition.isr.contains(&state.broker));
        if is_at_end && !state.unleased && is_in_sync() {
            self.known.insert(at, (query, state));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::STATE;
    use broker_engine::testing::{at, image};

    const NOW: Now = Now { at: 1, lease: Lease { valid_from: 0, valid_until: 1 << 20, grace_until: 1 << 21 } };

    fn wanted(partition: u32, offset: u64) -> FetchPartition {
        let query =
            FetchQuery { offset, leader_epoch: None, last_fetched_epoch: None, from_replica: true, stable_only: false };
        FetchPartition { at: at(10, partition), query, max_bytes: 1 }
    }

    fn after(wanted: &FetchPartition, image: &Arc<MetadataImage>, is_watched: bool) -> QuietPartitions {
        let (mut quiet, outcome) = (QuietPartitions::default(), Ok(Batches { is_watched, ..Batches::default() }));
        quiet.refresh(NOW, image);
        quiet.learn(image, wanted, &PartitionAnswer { outcome, state: Some(STATE), lease: NOW.lease });
        quiet
    }

    #[test]
    fn only_a_watched_read_at_the_end_of_a_replica_in_sync_is_remembered() {
        let image = Arc::new(image());
        let is_remembered = |wanted, is_watched| after(&wanted, &image, is_watched).answer(&wanted).is_some();
        assert!(is_remembered(wanted(0, 9), true));
        assert!(!is_remembered(wanted(0, 9), false), "no change would be reported");
        assert!(!is_remembered(wanted(0, 8), true), "its records had no room");
        assert!(!is_remembered(wanted(1, 9), true), "broker 1 is not in that ISR");
        assert!(after(&wanted(0, 9), &image, true).answer(&wanted(0, 3)).is_none(), "the reader has gone back");
    }

    #[test]
    fn an_answer_is_forgotten_when_anything_that_it_depends_on_changes() {
        let (image, newer, wanted) = (Arc::new(image()), Arc::new(image()), wanted(0, 9));
        let lease_after = |now, next: &Arc<MetadataImage>, changed| {
            let mut quiet = after(&wanted, &image, true);
            quiet.watch.note(at(10, changed));
            quiet.refresh(now, next);
            quiet.answer(&wanted).map(|answer| answer.lease)
        };
        let renewed = Lease { valid_from: 0, valid_until: 1 << 22, grace_until: 1 << 23 };
        assert_eq!(lease_after(Now { lease: renewed, ..NOW }, &image, 2), Some(renewed));
        assert_eq!(lease_after(NOW, &image, 0), None);
        assert_eq!(lease_after(NOW, &newer, 2), None);
        assert_eq!(lease_after(Now { lease: Lease::NONE, ..NOW }, &image, 2), None);
        assert_eq!(lease_after(Now { at: QUIET_PARTITIONS_MS, ..NOW }, &image, 2), None);
    }

    #[test]
    fn a_reader_rests_only_until_anything_changes() {
        let (image, newer) = (Arc::new(image()), Arc::new(image()));
        let quiet = QuietPartitions { has_all: true, ..after(&wanted(0, 9), &image, true) };
        assert!(quiet.is_unchanged(NOW, &image));
        assert!(!quiet.is_unchanged(NOW, &newer));
        assert!(!quiet.is_unchanged(Now { lease: Lease::NONE, ..NOW }, &image));
        assert!(!quiet.is_unchanged(Now { at: QUIET_READER_MS, ..NOW }, &image));
        quiet.watch.note(at(10, 0));
        assert!(!quiet.is_unchanged(NOW, &image));
    }
}
