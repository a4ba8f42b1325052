//! Runs the product's disk counters, by which controllers recognise a snapshot of a broker's disk, and checks each verdict.
//!
//! Never: draws a random number or schedules an event. Steps and saves that are due happen with the next heartbeat.

use super::laws::{Law, holds};
use super::node::{Node, ROOT};
use super::sometimes::Sometimes;
use super::world::World;
use broker_engine::disk::counter::DiskCounter;
use broker_engine::limits::DISK_COUNTER_STEP_MS;
use controller::decide::command::{Heartbeat, Register};
use controller::disk_counters::DiskCounters;
use controller::limits::DISK_COUNTERS_SAVE;
use log::storage::memory::MemStorage;
use protocol::ids::{BrokerEpoch, BrokerId, Millis};
use protocol::metadata::image::MetadataImage;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// A counter, with the broker and the registration that had it.
pub(super) type Reading = (BrokerId, BrokerEpoch, u64);

fn has_newer(readings: &BTreeSet<Reading>, (id, epoch, counter): Reading) -> bool {
    let newest = readings.iter().rfind(|reading| reading.0 == id);
    newest.is_some_and(|newest| newest.1 == epoch && newest.2 > counter)
}

/// What one controller knows of the brokers' disks.
#[derive(Debug)]
pub(super) struct KnownDisks {
    disk: MemStorage,
    counters: Arc<DiskCounters>,
    saved_at: Millis,
    /// The law's own account of what the controller has heard, and of what it has saved.
    heard: BTreeSet<Reading>,
    saved: BTreeSet<Reading>,
}

impl Default for KnownDisks {
    fn default() -> Self {
        let disk = MemStorage::new();
        let counters = DiskCounters::load(Arc::new(disk.clone()), Path::new("/"));
        Self { disk, counters, saved_at: 0, heard: BTreeSet::new(), saved: BTreeSet::new() }
    }
}

impl KnownDisks {
    pub(super) fn hear(&mut self, image: &MetadataImage, heartbeat: &Heartbeat, counter: u64, now: Millis) {
        self.counters.on_heartbeat(image, heartbeat, counter);
        if image.brokers.get(heartbeat.broker).and_then(|broker| broker.last_unfenced_epoch) == Some(heartbeat.epoch) {
            self.heard.insert((heartbeat.broker, heartbeat.epoch, counter));
        }
        if Duration::from_millis(now - self.saved_at) >= DISK_COUNTERS_SAVE {
            self.counters.save().expect("no fault strikes a controller's disk");
            (self.saved_at, self.saved) = (now, self.heard.clone());
        }
    }

    pub(super) fn hear_vote(&mut self, voter: &Self) {
        self.counters.merge(&voter.counters.encoded());
        self.heard.extend(&voter.heard);
    }

    pub(super) fn restart(&mut self) {
        self.disk.crash(&mut || false);
        self.counters = DiskCounters::load(Arc::new(self.disk.clone()), Path::new("/"));
        self.heard.clone_from(&self.saved);
    }
}

impl Node {
    /// A process has started.
    pub(super) fn load_counter(&mut self, now: Millis) {
        let load = || DiskCounter::load(Arc::new(self.disk.clone()), Path::new(ROOT));
        // A broker would have to be started again.
        let counter = load().or_else(|_| self.disk.unhooked(load));
        self.counter = Some(counter.expect("only a fault makes a read fail"));
        self.counted_at = self.clock.shows(now);
    }

    pub(super) fn disk_counter(&self) -> u64 {
        self.counter.as_ref().map_or(0, DiskCounter::value)
    }

    pub(super) fn step_counter(&mut self, now: Millis) {
        let Some((counter, process)) = self.counter.as_mut().zip(self.process.as_ref()) else { return };
        if self.hangs_until <= now && self.counted_at + DISK_COUNTER_STEP_MS <= self.clock.shows(now) {
            self.counted_at = self.clock.shows(now);
            // After a failure, a broker goes on with the old value.
            counter.step(process.image().brokers.get(self.id), process.epoch()).ok();
        }
    }
}

impl World {
    /// A registration has reached the active controller.
    pub(super) fn check_counter(&mut self, register: &mut Register) -> Result<(), String> {
        let Some((active, claimed)) = self.quorum.active.zip(register.previous_epoch) else { return Ok(()) };
        let (counter, is_tainted) = self.registering[&register.incarnation];
        let (id, known) = (register.broker, &self.quorum.members[active].disks);
        known.counters.expose(register, counter);
        let is_exposed = register.previous_epoch.is_none();
        self.laws.tally.saw_if(is_exposed, Sometimes::OldDiskRecognised);
        let is_right = if is_exposed { is_tainted } else { !has_newer(&known.heard, (id, claimed, counter)) };
        let what = || format!("broker {id} claims epoch {claimed} with counter {counter}; taken for old: {is_exposed}");
        holds(Law::OldDisksAreRecognised, is_right, what)
    }

    /// Whether any controller would recognise a snapshot with this counter, whatever faults follow.
    pub(super) fn is_known_as_old(&self, reading: Reading) -> bool {
        self.plan.recovery_percent == 0 && self.quorum.members.iter().all(|it| has_newer(&it.disks.saved, reading))
    }
}
