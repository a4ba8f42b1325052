//! How full the brokers' disks will be once the copies in progress have ended. Drains, changes of the replication factor and observers
//! all choose their brokers by it. It looks only at brokers and copies, never at all partitions, so that it can be made within a batch.

use crate::decide::limits::{
    BALANCE_LOAD_MAX, DISK_LOW_PERCENT, MOVES_MAX, OBSERVER_BEHIND_PERCENT, PLACEMENT_BYTES_MIN,
};
use crate::decide::sessions::{Loads, Sessions};
use protocol::ids::{BrokerId, TopicPartition};
use protocol::metadata::image::MetadataImage;
use std::collections::BTreeMap;

/// The default knows of no disk and no size, and so leaves the choice to the numbers of replicas.
#[derive(Debug, Clone, Default)]
pub(crate) struct Space {
    loads: BTreeMap<BrokerId, Loads>,
    /// The used and the total bytes of the disks that were reported.
    disks: BTreeMap<BrokerId, (u64, u64)>,
    /// What each broker has yet to copy.
    arriving: BTreeMap<BrokerId, u64>,
}

impl Space {
    pub(super) fn of(image: &MetadataImage, sessions: &Sessions) -> Self {
        let disks = image.brokers.iter().filter_map(|broker| {
            let (vitals, _) = sessions.vitals(broker)?;
            let total = vitals.disk_total_bytes;
            (total > 0).then_some((broker.id, (total.saturating_sub(vitals.disk_free_bytes), total)))
        });
        let mut space = Self { loads: sessions.loads().clone(), disks: disks.collect(), arriving: BTreeMap::new() };
        for (at, state) in
            image.topics.moving().take(MOVES_MAX).filter_map(|at| Some((at, image.topics.partition(at)?)))
        {
            state.adding.iter().filter(|b| state.is_copying(**b)).for_each(|b| space.reserve(image, at, *b));
        }
        for (at, broker, is_stalled) in sessions.progress.observers.copies() {
            if is_stalled {
                // It keeps its room, but other copies do not wait for it.
                let lacking = space.lacking(image, at, broker);
                space.disks.entry(broker).and_modify(|(used, _)| *used = used.saturating_add(lacking));
            } else {
                space.reserve(image, at, broker);
            }
        }
        space
    }

    /// The size that a broker has reported for its copy of a partition.
    pub(super) fn held(&self, at: TopicPartition, broker: BrokerId) -> Option<u64> {
        Some(self.loads.get(&broker)?.get(&at)?.size_bytes.min(BALANCE_LOAD_MAX))
    }

    /// None if no member of the ISR has reported it.
    pub(super) fn size(&self, image: &MetadataImage, at: TopicPartition) -> Option<u64> {
        image.topics.partition(at)?.isr.iter().filter_map(|broker| self.held(at, *broker)).max()
    }

    /// What the broker has to copy to get the whole partition. The report of a copy that it has given up does not count.
    pub(super) fn lacking(&self, image: &MetadataImage, at: TopicPartition, broker: BrokerId) -> u64 {
        let is_host = image.topics.partition(at).is_some_and(|state| state.hosts().any(|host| host == broker));
        self.size(image, at).unwrap_or(0).saturating_sub(self.held(at, broker).filter(|_| is_host).unwrap_or(0))
    }

    /// Whether the broker lacks much of a large partition.
    pub(super) fn is_behind(&self, image: &MetadataImage, at: TopicPartition, broker: BrokerId) -> bool {
        let size = self.size(image, at).unwrap_or(0);
        size >= PLACEMENT_BYTES_MIN && self.lacking(image, at, broker) > size / 100 * OBSERVER_BEHIND_PERCENT
    }

    /// Counts a copy of the partition to this broker.
    pub(super) fn reserve(&mut self, image: &MetadataImage, at: TopicPartition, broker: BrokerId) {
        self.arriving.insert(broker, self.arriving(broker).saturating_add(self.lacking(image, at, broker)));
    }

    pub(super) fn arriving(&self, broker: BrokerId) -> u64 {
        self.arriving.get(&broker).copied().unwrap_or(0)
    }

    /// How full the disk gets with a further partition of this size, in percent. None if that is unknown, or does not matter.
    fn fill(&self, broker: BrokerId, bytes: u64) -> Option<u64> {
        let (used, total) = self.disks.get(&broker).filter(|_| bytes >= PLACEMENT_BYTES_MIN)?;
        Some(used.saturating_add(self.arriving(broker)).saturating_add(bytes).saturating_mul(100) / total)
    }

    /// Whether the disk takes such a partition without becoming almost full.
    pub(super) fn has_room(&self, broker: BrokerId, bytes: u64) -> bool {
        self.fill(broker, bytes).is_none_or(|percent| percent < 100 - DISK_LOW_PERCENT)
    }

    /// The lowest is the best place for such a partition: by the disk, and then by the broker's number of replicas. A disk that is not
    /// known comes after those that have room.
    pub(super) fn load(&self, broker: BrokerId, bytes: u64, replicas: usize) -> (u64, usize) {
        (self.fill(broker, bytes).unwrap_or(100 - DISK_LOW_PERCENT), replicas)
    }
}
