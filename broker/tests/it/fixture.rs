//! One partition on a simulated disk. Its [`PartitionIo`] records every request: the test decides when a flush ends, an
//! entry is saved or an answer comes.

use broker::fatal::Fatal;
use broker::partition::io::{
    IsrProposal, Need, PartitionInstance, PartitionIo, PushedBatches, RegistryEntry, Subscription,
};
use broker::partition::{Opened, Partition, log_config};
use broker::replica::Checkpoint;
use broker::replica::effect::{LogEndReport, ProduceOutcome, ToLeader};
use broker::replica::input::{Acks, Input, Produce, RequestId, ToFollower};
use broker::replica::lease::{Lease, Now};
use broker::replica::producers::Producers;
use broker::replica::read::WireState;
use broker::replica::view::{Member, PartitionView, ReplicaConfig, Unclean};
use bytes::Bytes;
use log::data_dir::{DataDir, Expected, Identity, Role};
use log::storage::Storage;
use log::storage::memory::MemStorage;
use log::{FlushJob, Log};
use protocol::batch::{BatchBuilder, Compression};
use protocol::error::ErrorCode;
use protocol::ids::{BrokerEpoch, BrokerId, LeaderEpoch, Millis, PartitionEpoch, TopicId, TopicPartition};
use protocol::metadata::configs::{FlushPolicy, TopicConfig};
use protocol::metadata::durability::DurabilityRule;
use protocol::metadata::image::MetadataImage;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use uuid::Uuid;

pub(crate) const ME: BrokerId = BrokerId(1);
pub(crate) const OTHER: BrokerId = BrokerId(2);
pub(crate) const ROOT: &str = "/data";

pub(crate) fn at() -> TopicPartition {
    TopicPartition { topic: TopicId(Uuid::from_u128(7)), partition: 0 }
}

pub(crate) fn format(storage: &MemStorage) {
    let storage: Arc<dyn Storage> = Arc::new(storage.clone());
    let identity =
        Identity { cluster_id: Uuid::from_u128(1), node_id: ME.0, role: Role::Broker, directory: Uuid::from_u128(2) };
    DataDir::format(&storage, Path::new(ROOT), &identity).expect("formats an empty disk");
}

pub(crate) fn open(storage: &MemStorage) -> DataDir {
    let storage: Arc<dyn Storage> = Arc::new(storage.clone());
    let expected = Expected { cluster_id: None, node_id: ME.0, role: Role::Broker };
    DataDir::open(storage, Path::new(ROOT), &expected).expect("opens what was formatted")
}

/// Records what the partition asks for.
#[derive(Debug, Default)]
pub(crate) struct RecordingIo {
    pub(crate) replies: Vec<(RequestId, ProduceOutcome)>,
    pub(crate) pushes: Vec<PushedBatches>,
    pub(crate) to_leader: Vec<ToLeader>,
    pub(crate) jobs: Vec<(PartitionInstance, FlushJob)>,
    pub(crate) entries: Vec<(PartitionInstance, RegistryEntry)>,
    pub(crate) proposals: Vec<IsrProposal>,
    pub(crate) fatal: Option<Fatal>,
    pub(crate) credit: usize,
}

impl PartitionIo for RecordingIo {
    fn reply(&mut self, _: TopicPartition, id: RequestId, outcome: ProduceOutcome, _: WireState) {
        self.replies.push((id, outcome));
    }
    fn delete_reply(&mut self, _: TopicPartition, _: RequestId, _: Result<u64, ErrorCode>, _: WireState) {}
    fn to_follower(&mut self, _: Subscription, _: ToFollower) {}
    fn may_push(&self, _: Subscription) -> bool {
        self.credit > 0
    }
    fn has_room(&self, _: TopicPartition, _: Need) -> bool {
        true
    }
    fn wall_ms(&self) -> i64 {
        1_700_000_000_000
    }
    fn may_copy(&mut self, _: Subscription, _: Millis) -> bool {
        true
    }
    fn copied(&mut self, _: Subscription, _: usize) {}
    fn push(&mut self, _: Subscription, push: PushedBatches) {
        if !push.batches.is_empty() {
            self.credit = self.credit.saturating_sub(1);
        }
        self.pushes.push(push);
    }
    fn to_leader(&mut self, _: TopicPartition, _: BrokerId, message: ToLeader) {
        self.to_leader.push(message);
    }
    fn flush(&mut self, instance: PartitionInstance, job: FlushJob) {
        self.jobs.push((instance, job));
    }
    fn save(&mut self, instance: PartitionInstance, entry: RegistryEntry) {
        self.entries.push((instance, entry));
    }
    fn alter(&mut self, proposal: IsrProposal) {
        self.proposals.push(proposal);
    }
    fn report_log_end(&mut self, _: TopicPartition, _: LogEndReport) {}
    fn moved(&mut self, _: TopicPartition, _: Option<Checkpoint>) {}
    fn fatal(&mut self, fatal: Fatal) {
        self.fatal = Some(fatal);
    }
}

pub(crate) fn config() -> TopicConfig {
    MetadataImage::default().topic_config(at().topic)
}

pub(crate) fn view(leader: BrokerId, epoch: u32, isr: &[BrokerId], policy: FlushPolicy) -> PartitionView {
    let member = || Member {
        broker_epoch: Some(BrokerEpoch(1)),
        data_centre: Some("eu/a".into()),
        rack: "r1".to_owned(),
        active: true,
        fenced: false,
        can_join_isr: true,
    };
    PartitionView {
        leader: Some(leader),
        leader_epoch: LeaderEpoch(epoch),
        partition_epoch: PartitionEpoch(epoch),
        isr: isr.iter().copied().collect(),
        elr: BTreeSet::new(),
        members: [(ME, member()), (OTHER, member())].into_iter().collect(),
        adding: Default::default(),
        unclean: Unclean::default(),
        lossless_since: None,
        foreign: Default::default(),
        rule: DurabilityRule { min_replicas: 1, min_dcs: 1, min_racks: 1 },
        config: ReplicaConfig {
            flush_policy: policy,
            flush_interval_ms: 1_000,
            max_batch_bytes: 1 << 20,
            lag_max_ms: 5_000,
            compacts: false,
            takes_gaps: false,
            has_snapshots: false,
            replaces_markers: false,
        },
    }
}

pub(crate) struct Fixture {
    pub(crate) disk: MemStorage,
    pub(crate) data: Arc<DataDir>,
    pub(crate) io: RecordingIo,
    pub(crate) partition: Partition,
    pub(crate) now: Now,
    slot: u32,
    next: u64,
}

impl Fixture {
    pub(crate) fn new() -> Self {
        let disk = MemStorage::new();
        format(&disk);
        let data = Arc::new(open(&disk));
        let partition = open_empty(&data, 1);
        let now = Now { at: 1_000, lease: Lease { valid_from: 0, valid_until: 1 << 40, grace_until: 1 << 40 } };
        Self { disk, data, io: RecordingIo::default(), partition, now, slot: 1, next: 0 }
    }

    /// Closes the partition, sets its data aside, and opens it again over nothing.
    pub(crate) fn set_aside_and_reopen(&mut self) {
        self.step(Input::Withdraw);
        self.slot += 1;
        // The log must be closed before its directory moves, so an empty log elsewhere takes its place.
        let aside = std::mem::replace(&mut self.partition, open_empty_in(&self.data, 0, "/nowhere"));
        aside.close().expect("the disk works");
        let dir = self.data.partition_dir(at().topic.0, at().partition);
        if self.data.storage().exists(&dir).expect("the disk works") {
            self.data.set_aside(at().topic.0, at().partition).expect("the directory moves");
        }
        self.partition = open_empty(&self.data, self.slot);
    }

    pub(crate) fn assign(&mut self, view: PartitionView) {
        self.step(Input::Assign(Box::new(view)));
    }

    pub(crate) fn step(&mut self, input: Input) {
        self.partition.step(input, self.now, &mut self.io);
        self.partition.flush_and_push(self.now, &mut self.io);
    }

    pub(crate) fn produce(&mut self, acks: Acks) -> RequestId {
        self.next += 1;
        let id = RequestId(self.next);
        let bytes = batch(&format!("record {}", self.next));
        let request = Produce {
            id,
            acks,
            deadline: 1 << 30,
            leader_epoch: None,
            offsets: 1,
            bytes: 100,
            sequence: None,
            append_time_ms: None,
            objection: None,
            is_by_id: false,
            transaction: None,
        };
        self.partition.produce(request, bytes, self.now, &mut self.io);
        self.partition.flush_and_push(self.now, &mut self.io);
        id
    }

    /// Runs the oldest flush job that was started.
    pub(crate) fn finish_flush(&mut self) {
        let (instance, job) = self.io.jobs.remove(0);
        let outcome = job.run();
        self.partition.flushed(instance, outcome, self.now, &mut self.io);
        self.partition.flush_and_push(self.now, &mut self.io);
    }

    /// The registry has saved all entries.
    pub(crate) fn save_entries(&mut self) {
        for (instance, entry) in std::mem::take(&mut self.io.entries) {
            self.partition.saved(instance, entry, self.now, &mut self.io);
            self.partition.flush_and_push(self.now, &mut self.io);
        }
    }

    pub(crate) fn outcome(&self, id: RequestId) -> Option<ProduceOutcome> {
        self.io.replies.iter().find(|(of, _)| *of == id).map(|(_, outcome)| *outcome)
    }
}

fn open_empty(data: &Arc<DataDir>, slot: u32) -> Partition {
    let dir = data.partition_dir(at().topic.0, at().partition);
    open_empty_in(data, slot, dir)
}

fn open_empty_in(data: &Arc<DataDir>, slot: u32, dir: impl AsRef<Path>) -> Partition {
    let (log, _) = Log::open(data.storage().clone(), dir.as_ref(), log_config(&config())).expect("an empty log opens");
    let opened = Opened {
        at: at(),
        log,
        saved_policy: None,
        directory_saved: false,
        producers: Some(Producers::default()),
        damaged: false,
        checkpoint: None,
    };
    Partition::new(ME, BrokerEpoch(1), slot, opened, data.clone())
}

pub(crate) fn batch(value: &str) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(1_000, None, Some(value.as_bytes()), &[]).expect("a legal record");
    Bytes::from(builder.build().expect("a legal batch").to_vec())
}
