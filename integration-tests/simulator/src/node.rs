//! A machine: its disk, its clock, and the life of the broker process on it, if one runs.

use super::clock::Clock;
use super::faults::Fault;
use super::follow::Following;
use super::process::Process;
use super::vitals::Monitor;
use broker_engine::disk::checkpoints::Checkpoints;
use broker_engine::disk::counter::DiskCounter;
use broker_replica::Checkpoint;
use log::data_dir::{DataDir, Identity, Role};
use log::storage::Storage;
use log::storage::memory::MemStorage;
use parking_lot::Mutex;
use protocol::ids::{BrokerEpoch, BrokerId, Millis, TopicId, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use uuid::Uuid;

/// Where the data directory is on every simulated disk.
pub(super) const ROOT: &str = "/data";

/// Checkpoints of a broker: a list of the last few values for each partition, of which a start may find any.
#[derive(Debug, Default)]
pub(super) struct Remembered {
    values: Mutex<BTreeMap<TopicPartition, Vec<Checkpoint>>>,
    /// How many of the newest are lost.
    lost: AtomicUsize,
}

/// Values kept of each partition.
const REMEMBERED_MAX: usize = 6;

impl Remembered {
    /// A start after this finds so many values fewer.
    pub(super) fn lose(&self, newest: usize) {
        self.lost.store(newest, Ordering::Relaxed);
    }
}

impl Checkpoints for Remembered {
    fn recall(&self, at: TopicPartition) -> Option<Checkpoint> {
        let values = self.values.lock();
        let known = values.get(&at)?;
        let lost = self.lost.load(Ordering::Relaxed);
        known.len().checked_sub(1 + lost).and_then(|last| known.get(last)).copied()
    }

    fn remember(&self, values: &[(TopicPartition, Checkpoint)]) {
        for (at, checkpoint) in values {
            let mut all = self.values.lock();
            let known = all.entry(*at).or_default();
            known.push(*checkpoint);
            if known.len() > REMEMBERED_MAX {
                known.remove(0);
            }
        }
    }
}

/// A copy of the disk of a running broker.
#[derive(Debug, Clone)]
pub(super) struct Snapshot {
    pub(super) disk: MemStorage,
    pub(super) remembered: Arc<Remembered>,
    pub(super) under: BrokerEpoch,
    /// The highest counter that it may have. A step that has failed may still have reached the disk.
    pub(super) counter: u64,
}

#[derive(Debug)]
pub(super) struct Node {
    pub(super) id: BrokerId,
    pub(super) disk: MemStorage,
    /// The id of the data directory on that disk.
    pub(super) directory: Uuid,
    /// The partitions whose files on it were ever damaged.
    pub(super) damaged: BTreeSet<TopicPartition>,
    /// The places whose patches could not be synced. It stands for the list that a scrubber leaves to the next process.
    pub(super) half_mended: Vec<(TopicPartition, log::Flaw)>,
    pub(super) clock: Clock,
    /// Counts processes; a message to an earlier one is dropped.
    pub(super) life: u64,
    pub(super) process: Option<Process>,
    /// What a process that restarts itself passes on to the next.
    pub(super) topics_to_rejoin: Option<BTreeSet<TopicId>>,
    pub(super) former_placement: u64,
    pub(super) following: Following,
    pub(super) monitor: Monitor,
    /// It does not run until then: what comes waits.
    pub(super) frozen_until: Millis,
    /// When the next wake-up is due.
    pub(super) wakes_at: Millis,
    /// Flushes take that long at most.
    pub(super) flush_ms: Millis,
    /// Every flush takes about that long, and until when.
    pub(super) slow_syncs: Option<(Millis, Millis)>,
    /// No flush ends until then.
    pub(super) hangs_until: Millis,
    /// No process starts until then.
    pub(super) down_until: Millis,
    /// No room for records until then.
    pub(super) full_until: Millis,
    /// Meanwhile another program takes whatever the broker frees, its reserve too.
    pub(super) is_squeezed: bool,
    /// High watermarks that processes here have remembered, newest last. No write of them is durable.
    pub(super) remembered: Arc<Remembered>,
    /// The fault that a call to the disk will meet, and whether it has.
    pub(super) armed: Option<(Fault, Arc<AtomicBool>)>,
    /// Some calls of its present process fail, or have failed, by the plan.
    pub(super) failing: bool,
    /// The disk's counter as the last process has it, and the time of its last step on this machine's clock.
    pub(super) counter: Option<DiskCounter>,
    pub(super) counted_at: Millis,
    pub(super) copy: Option<Snapshot>,
    /// It is tainted because a snapshot of its last registration was put back.
    pub(super) is_from_snapshot: bool,
    /// The registration of the snapshot that has tainted it. A recovery can make that its last one again.
    pub(super) set_back_to: Option<BrokerEpoch>,
    /// It may lack what it acknowledged, until it has caught up: no other disk may be hurt.
    pub(super) tainted: bool,
    /// The partitions whose last write a start may take for an unfinished one, because of damage.
    pub(super) torn: BTreeSet<TopicPartition>,
    /// A file outside the partitions was damaged, so a start may refuse the disk.
    pub(super) may_not_start: bool,
    /// There is damage on it that perhaps nobody ever reads.
    pub(super) latent: bool,
    /// The registration under which that happened.
    pub(super) hurt_under: Option<BrokerEpoch>,
}

impl Node {
    pub(super) fn new(id: BrokerId, cluster: Uuid, directory: Uuid, clock: Clock) -> Self {
        let mut node = Self {
            id,
            disk: MemStorage::new(),
            directory,
            damaged: BTreeSet::new(),
            half_mended: Vec::new(),
            clock,
            life: 0,
            process: None,
            following: Following::default(),
            monitor: Monitor::default(),
            frozen_until: 0,
            wakes_at: Millis::MAX,
            flush_ms: 0,
            slow_syncs: None,
            hangs_until: 0,
            down_until: 0,
            full_until: 0,
            is_squeezed: false,
            topics_to_rejoin: None,
            former_placement: 0,
            remembered: Arc::default(),
            armed: None,
            failing: false,
            counter: None,
            counted_at: 0,
            copy: None,
            is_from_snapshot: false,
            set_back_to: None,
            tainted: false,
            torn: BTreeSet::new(),
            may_not_start: false,
            latent: false,
            hurt_under: None,
        };
        node.format(cluster, directory);
        node
    }

    /// None unless a registered process runs.
    pub(super) fn snapshot(&self) -> Option<Snapshot> {
        let under = self.process.as_ref()?.epoch()?;
        let values = Mutex::new(self.remembered.values.lock().clone());
        let remembered = Arc::new(Remembered { values, ..Remembered::default() });
        let counter = self.disk_counter() + u64::from(self.failing);
        Some(Snapshot { disk: self.disk.fork(), remembered, under, counter })
    }

    pub(super) fn squeeze(&self) {
        if self.is_squeezed {
            self.disk.set_capacity(Some(self.disk.used()));
        }
    }

    /// Calls to the disk do what they should.
    pub(super) fn unhook(&mut self) {
        self.disk.set_hook(None);
        self.armed = None;
    }

    /// A new disk: what an operator does with a broken one.
    pub(super) fn format(&mut self, cluster: Uuid, directory: Uuid) {
        (self.disk, self.directory, self.damaged) = (MemStorage::new(), directory, BTreeSet::new());
        self.remembered = Arc::default();
        (self.copy, self.torn, self.set_back_to) = (None, BTreeSet::new(), None);
        (self.latent, self.is_from_snapshot, self.may_not_start) = (false, false, false);
        (self.armed, self.is_squeezed) = (None, false);
        let storage: Arc<dyn Storage> = Arc::new(self.disk.clone());
        let identity = Identity { cluster_id: cluster, node_id: self.id.0, role: Role::Broker, directory };
        DataDir::format(&storage, Path::new(ROOT), &identity).expect("an empty simulated disk can be formatted");
    }
}
