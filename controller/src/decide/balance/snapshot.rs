//! Copies what the planner needs from the sessions, so that their lock is not held while it plans. The cost grows with the number of
//! brokers, not of partitions.

use crate::decide::limits::BALANCE_LOAD_MAX;
use crate::decide::membership::standing::Fitness;
use crate::decide::sessions::{Loads, Sessions};
use protocol::ids::{BrokerId, Millis, TopicPartition};
use protocol::metadata::brokers::Broker;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::topics::Partition;
use protocol::vitals::Load;
use std::collections::{BTreeMap, BTreeSet};

/// What the active controller knows beside the image, at one moment.
#[derive(Debug, Clone)]
pub struct Snapshot {
    pub(super) now: Millis,
    pub(super) brokers: BTreeMap<BrokerId, Presence>,
    loads: BTreeMap<BrokerId, Loads>,
}

/// What heartbeats say about one broker.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Presence {
    pub(super) active_for: Millis,
    pub(super) silent_for: Millis,
    /// It has not stayed active for minutes.
    pub(super) is_unreliable: bool,
    /// It should get no leaderships.
    pub(super) is_avoided: bool,
    /// It is avoided for another reason than a demotion, so it should not even follow.
    pub(super) is_unfit: bool,
    /// It is unfit only because it lags or was unwell a short while ago.
    pub(super) is_recovering: bool,
    /// None until the broker has reported its vitals.
    pub(super) disk: Option<Disk>,
}

/// Disk space in bytes. `total` is 0 if the broker does not know it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Disk {
    pub(super) used: u64,
    pub(super) total: u64,
    pub(super) is_full: bool,
}

impl Disk {
    /// This share of the disk, in bytes.
    pub(super) fn part(self, percent: u64) -> u64 {
        self.total / 100 * percent
    }
}

/// The size and traffic of a partition.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Weight {
    pub(super) bytes: u64,
    /// Bytes written and read per second.
    pub(super) traffic: u64,
}

/// The brokers that get no replicas even in a repair: those that lag, are unwell, or are in a lost data centre.
pub(super) fn unfit(image: &MetadataImage, sessions: &Sessions, now: Millis) -> BTreeSet<BrokerId> {
    let is_unfit = |b: &BrokerId| sessions.standing().unwell.contains_key(b) || image.loss_around(*b).is_some();
    image.brokers.iter().map(|b| b.id).filter(is_unfit).chain(sessions.lagging(image, now)).collect()
}

impl Snapshot {
    pub fn take(image: &MetadataImage, sessions: &Sessions, now: Millis) -> Self {
        let (avoided, unfit) = (sessions.avoided(image, now), unfit(image, sessions, now));
        let presence = |broker: &Broker| Presence {
            active_for: sessions.active_for(broker, now),
            silent_for: sessions.silent_for(broker, now),
            is_unreliable: sessions.outages.is_unreliable(broker.id, now),
            is_avoided: avoided.contains(&broker.id),
            is_unfit: unfit.contains(&broker.id),
            is_recovering: unfit.contains(&broker.id)
                && image.loss_around(broker.id).is_none()
                && sessions.standing().unwell.get(&broker.id).is_none_or(|fitness| *fitness == Fitness::Recovering),
            disk: sessions.vitals(broker).map(|(vitals, _)| Disk {
                used: vitals.disk_total_bytes.saturating_sub(vitals.disk_free_bytes),
                total: vitals.disk_total_bytes,
                is_full: vitals.is_disk_full,
            }),
        };
        let brokers = image.brokers.iter().map(|broker| (broker.id, presence(broker))).collect();
        Self { now, brokers, loads: sessions.loads().clone() }
    }

    /// Whether nothing but the time has changed, and disks by less than a percent.
    pub fn is_like(&self, earlier: &Self) -> bool {
        let state = |(id, it): (&BrokerId, &Presence)| {
            let disk = it.disk.map(|disk| (disk.used.checked_div(disk.part(1)), disk.is_full));
            (*id, [it.is_unreliable, it.is_avoided, it.is_unfit, it.is_recovering], disk)
        };
        let is_same = |(id, loads): (&BrokerId, &Loads)| earlier.loads.get(id).is_some_and(|old| old.ptr_eq(loads));
        self.brokers.iter().map(state).eq(earlier.brokers.iter().map(state))
            && self.loads.len() == earlier.loads.len()
            && self.loads.iter().all(is_same)
    }

    pub(super) fn load(&self, broker: BrokerId, at: TopicPartition) -> Option<&Load> {
        self.loads.get(&broker)?.get(&at)
    }

    /// None if no replica in the ISR has reported its load.
    pub(super) fn weight(&self, at: TopicPartition, partition: &Partition) -> Option<Weight> {
        let (mut bytes, mut written, mut read) = (0, None, 0_u64);
        for load in partition.isr.iter().filter_map(|broker| self.load(*broker, at)) {
            bytes = load.size_bytes.max(bytes);
            // The rate of a replica that was copied recently includes that copy.
            written = Some(load.in_bytes_per_second.min(written.unwrap_or(u64::MAX)));
            // After a change of leader, the rate fades on the old one as it rises on the new one.
            read = read.saturating_add(load.out_bytes_per_second);
        }
        let traffic = written?.saturating_add(read);
        Some(Weight { bytes: bytes.min(BALANCE_LOAD_MAX), traffic: traffic.min(BALANCE_LOAD_MAX) })
    }
}
