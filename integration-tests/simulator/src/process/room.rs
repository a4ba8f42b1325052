//! The small writes of a process that wait while its disk is full: the registry's entries, and its broker epoch.
//!
//! Never: stops for lack of room.

use super::Process;
use crate::sometimes::Sometimes;
use crate::wire::Wish;
use broker_engine::disk::registry_writer::key;
use broker_engine::partition::io::{PartitionInstance, RegistryEntry};
use broker_membership::lifecycle::state::Input as LifeInput;
use log::LogError;
use log::registry::{Event, PartitionKey};
use protocol::ids::{BrokerEpoch, Millis, TopicPartition};

/// What has not been written yet.
#[derive(Debug, Default)]
pub(super) struct Waiting {
    pub(super) entries: Vec<(PartitionKey, Event)>,
    /// What the shard is told once the entries are durable.
    answers: Vec<(PartitionInstance, RegistryEntry)>,
    epoch: Option<BrokerEpoch>,
}

impl Process {
    /// Tries again what has found no room.
    pub(super) fn look_for_room(&mut self, now: Millis) {
        self.watch_reserve();
        self.write_entries();
        self.answer_entries(now);
        if let Some(epoch) = self.waiting.epoch.take() {
            self.store_epoch(epoch, now);
        }
    }

    /// Records are refused while the reserve is used up. It is filled again once there is room.
    fn watch_reserve(&mut self) {
        if self.setup.has_reserve && !self.reserve.is_held() {
            let Ok(free) = self.data.free_space() else { return };
            let has_room = free > 2 * self.reserve.bytes();
            self.seen.extend((free == 0).then_some(Sometimes::ReserveSpent));
            self.full = !(has_room && self.reserve.hold().is_ok());
            self.seen.extend((!has_room).then_some(Sometimes::ReserveUsed));
        }
    }

    pub(super) fn store_epoch(&mut self, epoch: BrokerEpoch, now: Millis) {
        match broker_engine::disk::recovery::store_epoch(&self.data, epoch, self.claimed) {
            Ok(()) => {
                self.live(LifeInput::EpochStored, now);
                self.core.register(epoch, self.now(now));
            }
            Err(error) if error.shortage().is_some() => self.waiting.epoch = Some(epoch),
            Err(error) => self.wishes.push(Wish::Dead(format!("broker state: {error}"))),
        }
    }

    pub(super) fn save(&mut self, instance: PartitionInstance, entry: RegistryEntry, now: Millis) {
        let event = match entry {
            RegistryEntry::Directory => Event::DirCreated,
            RegistryEntry::Policy(policy) => Event::PolicySaved(policy),
            RegistryEntry::Nothing => Event::Removed,
        };
        self.waiting.answers.push((instance, entry));
        self.record(instance.at, event);
        self.answer_entries(now);
    }

    pub(super) fn record(&mut self, at: TopicPartition, event: Event) {
        self.waiting.entries.push((key(at), event));
        self.write_entries();
    }

    fn write_entries(&mut self) {
        if self.waiting.entries.is_empty() {
            return;
        }
        match self.registry.record(&self.waiting.entries) {
            Ok(()) => self.waiting.entries.clear(),
            Err(LogError::DiskFull { .. }) => {}
            Err(error) => {
                self.waiting = Waiting::default();
                self.wishes.push(Wish::Dead(format!("registry: {error}")));
            }
        }
    }

    fn answer_entries(&mut self, now: Millis) {
        if self.waiting.entries.is_empty() {
            for (instance, entry) in std::mem::take(&mut self.waiting.answers) {
                self.core.saved(instance, entry, self.now(now));
            }
        }
    }
}
