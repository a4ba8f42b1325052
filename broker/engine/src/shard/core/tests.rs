//! A shard's partitions over a simulated disk, without threads: images, housekeeping, removal.

mod backup;
mod damage;
mod discardable;
mod formats;
mod lending;
mod links;
mod rebuilds;
mod recoveries;
mod unconfirmed;

use super::*;
use crate::fatal::Fatal;
use crate::metadata::feed::Change;
use crate::metadata::reconcile::Op;
use crate::partition::io::{IsrProposal, Need, PushedBatches};
use crate::testing::{at, image};
use broker_replica::Checkpoint;
use broker_replica::effect::{LogEndReport, ToLeader};
use broker_replica::lease::Lease;
use log::data_dir::{Expected, Identity, Role};
use log::retention::Arrival;
use log::storage::Storage;
use log::storage::memory::{Call, Fault, MemStorage, Op as DiskOp};
use log::{FlushJob, LogConfig, Progress};
use protocol::batch::{BatchBuilder, Compression, stamp};
use protocol::metadata::draft::Fold;
use protocol::metadata::record::{
    Assignment, ConfigSet, Fact, LeaderChange, PartitionChange, PartitionsChanged, PartitionsCreated, TopicCreated,
    TopicDeleted, TopicUndeleted,
};
use protocol::metadata::time::ClockReading;
use std::path::Path;
use transport::clock;
use uuid::Uuid;

const ME: BrokerId = BrokerId(1);
const EPOCH: BrokerEpoch = BrokerEpoch(1);
const NOW: Now = Now { at: 1_000, lease: Lease::NONE };

/// Records reports and ignores everything else.
#[derive(Debug, Default)]
struct TestIo {
    reports: Vec<TopicPartition>,
    saves: Vec<RegistryEntry>,
    /// How long the disk work of an image takes.
    disk_ms: Millis,
    compactions: Vec<(PartitionInstance, Compaction)>,
    loads: Vec<(TopicPartition, Option<Load>)>,
    replies: Vec<ProduceOutcome>,
    is_full: bool,
    discardable: Option<Vec<DeletedTopic>>,
    deletes: Vec<Result<u64, ErrorCode>>,
    /// None: there are no threads to lend partitions to.
    lent: Option<VecDeque<Box<Partition>>>,
    subscriptions: Vec<FollowerLog>,
    mends: bool,
    /// The partition for which a patch is being sought.
    seeking: Option<TopicPartition>,
    /// How far the wall clock is ahead of the only controller's, ms.
    ahead_ms: i64,
}

impl PartitionIo for TestIo {
    fn reply(&mut self, _: TopicPartition, _: RequestId, outcome: ProduceOutcome, _: WireState) {
        self.replies.push(outcome);
    }
    fn delete_reply(&mut self, _: TopicPartition, _: RequestId, outcome: Result<u64, ErrorCode>, _: WireState) {
        self.deletes.push(outcome);
    }
    fn to_follower(&mut self, _: Subscription, _: ToFollower) {}
    fn may_push(&self, _: Subscription) -> bool {
        true
    }
    fn may_copy(&mut self, _: Subscription, _: Millis) -> bool {
        true
    }
    fn copied(&mut self, _: Subscription, _: usize) {}
    fn push(&mut self, _: Subscription, _: PushedBatches) {}
    fn has_room(&self, _: TopicPartition, _: Need) -> bool {
        true
    }
    fn wall_ms(&self) -> i64 {
        clock::wall_ms()
    }
    fn arrival(&self) -> Arrival {
        let latest = self.wall_ms();
        Arrival { earliest: latest - self.ahead_ms, latest }
    }
    fn to_leader(&mut self, _: TopicPartition, _: BrokerId, message: ToLeader) {
        if let ToLeader::Subscribe(subscription) = message {
            self.subscriptions.push(subscription);
        }
    }
    fn repair(&mut self, _: TopicPartition, _: &log::Damage) -> bool {
        self.mends
    }
    fn seeks_patch(&self, at: TopicPartition) -> bool {
        self.seeking == Some(at)
    }
    fn can_lend(&self) -> bool {
        self.lent.is_some()
    }
    fn lend(&mut self, partition: Box<Partition>) {
        self.lent.get_or_insert_default().push_back(partition);
    }
    fn flush(&mut self, _: PartitionInstance, _: FlushJob) {}
    fn save(&mut self, _: PartitionInstance, entry: RegistryEntry) {
        self.saves.push(entry);
    }
    fn alter(&mut self, _: IsrProposal) {}
    fn report_log_end(&mut self, at: TopicPartition, _: LogEndReport) {
        self.reports.push(at);
    }
    fn moved(&mut self, _: TopicPartition, _: Option<Checkpoint>) {}
    fn fatal(&mut self, fatal: Fatal) {
        panic!("{fatal}");
    }
}

impl CoreIo for TestIo {
    fn take_room(&mut self, _: TopicPartition, _: Need, _: usize) -> bool {
        !self.is_full
    }
    fn give_back_room(&mut self, _: usize) {}
    fn has_many_flushes(&self) -> bool {
        false
    }
    fn set_aside(&mut self, _: TopicPartition) {}
    fn removed(&mut self, _: TopicPartition) {}
    fn wake_remover(&mut self) {}
    fn count_stalled(&mut self, _: u64) {}
    fn compact(&mut self, instance: PartitionInstance, compaction: Compaction) {
        self.compactions.push((instance, compaction));
    }
    fn report_load(&mut self, at: TopicPartition, load: Option<Load>) {
        self.loads.push((at, load));
    }
    fn is_disk_short(&self) -> bool {
        self.is_full
    }
    fn report_discardable(&mut self, _: usize, topics: Option<Vec<DeletedTopic>>) {
        self.discardable = topics;
    }
    fn time_after(&self, before: Now) -> Now {
        Now { at: before.at + self.disk_ms, ..before }
    }
}

type Core = ShardCore<TestIo>;

fn data(disk: &MemStorage) -> DataDir {
    let storage: Arc<dyn Storage> = Arc::new(disk.clone());
    let (cluster_id, directory) = (Uuid::from_u128(9), Uuid::from_u128(1));
    let identity = Identity { cluster_id, node_id: ME.0, role: Role::Broker, directory };
    DataDir::format(&storage, Path::new("/data"), &identity).expect("formats an empty disk");
    let expected = Expected { cluster_id: None, node_id: ME.0, role: Role::Broker };
    DataDir::open(storage, Path::new("/data"), &expected).expect("opens what was formatted")
}

/// A shard with a registration and without an image.
fn core(disk: &MemStorage) -> Core {
    let (data, recovered) = (Arc::new(data(disk)), BTreeMap::new());
    let parts = CoreParts { shard: (0, 1), me: ME, data, recovered, slots: Arc::default() };
    let mut core = ShardCore::new(parts, TestIo::default(), NOW.at);
    core.register(EPOCH, NOW);
    core
}

fn take(core: &mut Core, image: MetadataImage) {
    core.image = Arc::new(image);
    core.plan_everything(NOW);
}

fn write(core: &Core, at: TopicPartition) {
    let dir = core.data.partition_dir(at.topic.0, at.partition);
    let (mut log, _) = Log::open(core.data.storage().clone(), &dir, LogConfig::default()).expect("a new log");
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(0, None, Some(b"old"), &[]).expect("a small record");
    let mut batch = builder.build().expect("a small batch");
    stamp(&mut batch, 0, 1);
    log.append(0, &batch).expect("room");
    log.close_clean().expect("a sound disk");
}

fn end(core: &Core, at: TopicPartition) -> Option<u64> {
    core.partition(at).map(|partition| partition.log().end_offset())
}

/// The gauges by a count of all partitions.
fn counted(core: &mut Core) -> Gauges {
    let mut all = Gauges::default();
    core.partitions.values_mut().for_each(|partition| all.add(partition.count()));
    all
}

#[test]
fn quiet_partitions_need_no_housekeeping_and_gauges_stay_right() {
    let mut core = core(&MemStorage::new());
    take(&mut core, image());
    let rounds = |core: &mut Core| {
        core.finish_turn(NOW);
        (0..2).for_each(|_| core.check_busy());
        assert_eq!(core.housekeeping.busy, [], "the second round finds nothing left to do");
    };
    rounds(&mut core);
    assert_eq!((core.housekeeping.gauges.partitions, core.housekeeping.gauges.leaders), (2, 2));

    // The other replica is gone from the ISR, then this partition from the broker.
    let mut image = image();
    let change = PartitionChange { isr: Some(vec![ME]), ..PartitionChange::default() };
    image.fold(&Fact::PartitionsChanged(PartitionsChanged { topic: at(10, 0).topic, changes: vec![change] }));
    take(&mut core, image);
    rounds(&mut core);
    assert_eq!(core.housekeeping.gauges.under_replicated, 1);
    let expected = counted(&mut core);
    assert_eq!(core.housekeeping.gauges, expected);
    core.end(at(10, 0), NOW).expect("a sound disk");
    rounds(&mut core);
    let expected = counted(&mut core);
    assert_eq!(core.housekeeping.gauges, expected);
    assert_eq!(core.housekeeping.gauges.partitions, 1);
}

#[test]
fn retention_does_not_go_by_a_clock_that_is_ahead_of_the_controllers_from_the_start() {
    let (mut core, day) = (core(&MemStorage::new()), 86_400_000);
    let own = clock::wall_ms();
    core.io.ahead_ms = 8 * day;
    assert!((own - 8 * day..own - 7 * day).contains(&core.expiry_time(NOW).ms));
    core.io.ahead_ms = 0;
    assert!(core.expiry_time(NOW).ms > own - day, "the controller's clock was wrong, and has been corrected");
}

#[test]
fn retention_does_not_count_a_leap_of_all_clocks_from_before_this_broker_started() {
    let (mut core, day) = (core(&MemStorage::new()), 86_400_000_i64);
    let at_ms = clock::wall_ms() - 8 * day;
    Arc::make_mut(&mut core.image).cluster.clock = Some(ClockReading { at_ms, gaps: Vec::new() });
    let time = core.expiry_time(NOW).for_lifetime(7 * day.unsigned_abs());
    assert!(time <= at_ms + limits::CLOCK_TOLERANCE_MS, "{time}");
}

#[test]
fn a_replica_without_a_leader_repeats_its_report() {
    let mut core = core(&MemStorage::new());
    let mut image = image();
    let (topic, name) = (at(11, 0).topic, "leaderless".to_owned());
    image.fold(&Fact::TopicCreated(TopicCreated { topic, name, replication_factor: 1, created_ms: 0 }));
    let assignments = vec![Assignment { replicas: vec![ME], leader: None, isr: vec![ME], ..Assignment::default() }];
    image.fold(&Fact::PartitionsCreated(PartitionsCreated { topic, first: 0, assignments }));
    take(&mut core, image);
    assert!(core.partition(at(10, 0)).is_some() && core.partition(at(11, 0)).is_some());
    let mut reports_at = |later| {
        core.io.reports.clear();
        core.run_housekeeping(Now { at: NOW.at + later, ..NOW });
        core.io.reports.clone()
    };
    reports_at(0);
    for round in 1..4 {
        let due = round * limits::REPORT_AGAIN_MS;
        assert_eq!(reports_at(due - 1), [], "round {round}");
        assert_eq!(reports_at(due), [at(11, 0)], "round {round}");
    }
}

#[test]
fn followers_count_as_caught_up_when_their_leader_begins() {
    let mut core = core(&MemStorage::new());
    core.io.disk_ms = 10_000;
    take(&mut core, image());
    let leader = core.partition(at(10, 0)).expect("it is placed here").replica();
    let since: Vec<_> = leader.describe(NOW.at + 10_000).followers.iter().map(|f| f.caught_up_ms_ago).collect();
    assert_eq!(since, [0]);
}

/// The core simulation checks the partitions that a turn returns.
#[test]
fn a_turn_returns_partitions_that_were_set_aside_before_they_ran() {
    let mut core = core(&MemStorage::new());
    let gone = at(12, 0);
    write(&core, gone);
    core.local.insert(gone, Local::Closed);
    take(&mut core, image());
    assert_eq!(core.data.strays().expect("lists").len(), 1);
    assert!(core.finish_turn(NOW).contains(&gone));
}

/// A busy broker may get its registration and the purge of a topic in one image.
#[test]
fn a_purge_that_comes_with_the_first_image_deletes_the_data() {
    let mut core = core(&MemStorage::new());
    let gone = at(12, 0);
    let dir = core.data.partition_dir(gone.topic.0, gone.partition);
    core.data.storage().create_dir(&dir).expect("a sound disk");
    core.local.insert(gone, Local::Closed);
    let change = Change { purged: BTreeSet::from([gone.topic]), ..Change::default() };
    core.take_image(Arc::new(image()), &change, NOW);
    assert!(!core.data.storage().exists(&dir).expect("a sound disk"));
    let strays = core.data.storage().list(Path::new("/data/strays")).expect("a sound disk");
    assert_eq!(strays.len(), 0, "nothing is kept for an operator: {strays:?}");
}

#[test]
fn a_purge_that_comes_before_the_registration_deletes_the_data_afterwards() {
    let mut core = core(&MemStorage::new());
    let gone = at(12, 0);
    write(&core, gone);
    core.local.insert(gone, Local::Closed);
    core.epoch = None;
    let removed = |core: &Core| core.data.removed().expect("lists").len();
    let change = Change { purged: BTreeSet::from([gone.topic]), ..Change::default() };
    core.take_image(Arc::new(image()), &change, NOW);
    assert_eq!(removed(&core), 0, "the directories stay as the start found them");
    core.register(EPOCH, NOW);
    assert_eq!((removed(&core), core.data.strays().expect("lists").len()), (1, 0));
}

/// A shard on a slow disk that has just learned of the purge of three partitions of topic 12, each with a record.
fn purging_slowly() -> Core {
    let mut core = core(&MemStorage::new());
    for partition in 0..3 {
        write(&core, at(12, partition));
        core.carry_out(Op::Open(at(12, partition)), EPOCH, NOW).expect("a sound disk");
    }
    core.io.disk_ms = limits::PURGE_TURN_MS;
    let change = Change { purged: BTreeSet::from([at(12, 0).topic]), ..Change::default() };
    core.take_image(Arc::new(image()), &change, NOW);
    core
}

#[test]
fn a_slow_purge_leaves_turns_to_other_partitions_and_ends_before_the_shard_closes() {
    let mut core = purging_slowly();
    let removed = |core: &Core| core.data.removed().expect("lists").len();
    assert_eq!((removed(&core), end(&core, at(10, 0))), (0, Some(0)));
    let due = Now { at: core.purges.next_deadline(), ..NOW };
    assert!(core.next_deadline() <= due.at);
    for _ in 0..2 {
        core.finish_turn(due);
        core.plan_everything(due);
        assert_eq!(removed(&core), 1);
    }
    assert!(core.close());
    assert_eq!((removed(&core), core.data.strays().expect("lists").len()), (3, 0));
}

#[test]
fn a_topic_that_returns_during_its_purge_is_empty() {
    let (mut core, mut image) = (purging_slowly(), image());
    let (topic, name) = (at(12, 0).topic, "copy".to_owned());
    image.fold(&Fact::TopicCreated(TopicCreated { topic, name, replication_factor: 1, created_ms: 0 }));
    let assignments = vec![Assignment { replicas: vec![ME], leader: None, isr: vec![ME], ..Assignment::default() }];
    image.fold(&Fact::PartitionsCreated(PartitionsCreated { topic, first: 0, assignments }));
    core.take_image(Arc::new(image), &Change::default(), NOW);
    core.plan_everything(NOW);
    assert_eq!((end(&core, at(12, 0)), core.purges.next_deadline()), (Some(0), Millis::MAX));
}

#[test]
fn a_partition_that_is_created_again_is_empty_while_its_old_data_are_being_deleted() {
    let mut core = core(&MemStorage::new());
    let at = at(10, 0);
    write(&core, at);
    take(&mut core, image());
    assert_eq!(end(&core, at), Some(1));
    core.carry_out(Op::Remove(at), EPOCH, NOW).expect("a sound disk");
    assert_eq!(core.data.removed().expect("lists").len(), 1);
    core.plan_everything(NOW);
    assert_eq!(end(&core, at), Some(0));
    assert_eq!(core.data.removed().expect("lists").len(), 1, "the old data are still there");
}

#[test]
fn an_undeleted_topic_has_its_records() {
    let mut core = core(&MemStorage::new());
    let at = at(10, 0);
    write(&core, at);
    take(&mut core, image());
    let mut deleted = image();
    deleted.fold(&Fact::TopicDeleted(TopicDeleted { topic: at.topic, at_ms: 1 }));
    take(&mut core, deleted.clone());
    assert_eq!(core.local[&at], Local::Parked);
    deleted.fold(&Fact::TopicUndeleted(TopicUndeleted { topic: at.topic, name: "t10".into() }));
    take(&mut core, deleted);
    assert_eq!((core.local[&at], end(&core, at)), (Local::Open, Some(1)));
}

#[test]
fn a_partition_that_cannot_be_opened_for_lack_of_descriptors_is_opened_later() {
    let disk = MemStorage::new();
    let mut core = core(&disk);
    let at = at(10, 0);
    write(&core, at);
    disk.set_hook(Some(Box::new(|call: &Call<'_>| {
        (call.op == DiskOp::Open).then(|| Fault::Fail(std::io::Error::from_raw_os_error(24)))
    })));
    take(&mut core, image());
    assert!(core.partition(at).is_none() && core.postponed);
    disk.set_hook(None);
    core.run_housekeeping(NOW);
    assert_eq!((end(&core, at), core.postponed), (Some(1), false));
}

#[test]
fn data_that_cannot_be_removed_for_lack_of_descriptors_are_removed_later() {
    let disk = MemStorage::new();
    let mut core = core(&disk);
    let gone = at(12, 0);
    write(&core, gone);
    let dir = core.data.partition_dir(gone.topic.0, gone.partition);
    core.local.insert(gone, Local::Closed);
    disk.set_hook(Some(Box::new(|call: &Call<'_>| {
        let opens = matches!(call.op, DiskOp::Open | DiskOp::Create | DiskOp::List | DiskOp::SyncDir);
        opens.then(|| Fault::Fail(std::io::Error::from_raw_os_error(24)))
    })));
    let change = Change { purged: BTreeSet::from([gone.topic]), ..Change::default() };
    core.take_image(Arc::new(image()), &change, NOW);
    assert!(core.postponed);
    disk.set_hook(None);
    core.run_housekeeping(NOW);
    assert!(!core.postponed && !core.data.storage().exists(&dir).expect("a sound disk"));
    assert_eq!(core.data.strays().expect("lists").len(), 0, "nothing is left for an operator to delete");
}

/// A log with three records of one key, of which two are in segments that can be compacted.
fn write_versions(core: &Core, at: TopicPartition) {
    let dir = core.data.partition_dir(at.topic.0, at.partition);
    let (mut log, _) = Log::open(core.data.storage().clone(), &dir, LogConfig::default()).expect("a new log");
    for base in 0..3 {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.push(0, Some(b"key"), Some(b"value"), &[]).expect("a small record");
        let mut batch = builder.build().expect("a small batch");
        stamp(&mut batch, base, 0);
        log.roll().expect("room");
        log.append(base, &batch).expect("room");
    }
    log.close_clean().expect("a sound disk");
}

#[test]
fn one_log_is_compacted_after_the_other() {
    let mut core = core(&MemStorage::new());
    let mut image = image();
    let (topic, name) = (at(11, 0).topic, "compacted".to_owned());
    image.fold(&Fact::TopicCreated(TopicCreated { topic, name, replication_factor: 1, created_ms: 0 }));
    let assignments =
        vec![Assignment { replicas: vec![ME], leader: Some(ME), isr: vec![ME], ..Assignment::default() }; 2];
    image.fold(&Fact::PartitionsCreated(PartitionsCreated { topic, first: 0, assignments }));
    // Nobody goes on in an epoch of which there are records.
    let again = |partition| PartitionChange { partition, leader: LeaderChange::Broker(ME), ..Default::default() };
    image.fold(&Fact::PartitionsChanged(PartitionsChanged { topic, changes: [0, 1].map(again).into() }));
    let (resource, key, value) = (ConfigResource::Topic(topic), "cleanup.policy".to_owned(), "compact".to_owned());
    image.fold(&Fact::ConfigSet(ConfigSet { resource, key, value }));
    (0..2).for_each(|partition| write_versions(&core, at(11, partition)));
    take(&mut core, image);
    for partition in 0..2 {
        let instance = core.partition(at(11, partition)).expect("it is placed here").instance();
        core.saved(instance, RegistryEntry::Directory, NOW);
    }
    core.run_housekeeping(Now { at: NOW.at + 60_000, ..LEASED });
    for partition in 0..2 {
        let (instance, mut compaction) = core.io.compactions.pop().expect("one is begun");
        assert_eq!((instance.at, core.io.compactions.len()), (at(11, partition), 0));
        loop {
            match compaction.step(u64::MAX).expect("a sound disk") {
                Progress::Working(_) => {}
                Progress::Ready => assert!(core.switch(instance, &mut compaction, NOW)),
                Progress::Done => break,
            }
        }
        drop(compaction);
        core.compacted(instance, Ok(()), LEASED);
        let segments = core.log_of(instance.at).expect("it is still here").segments();
        assert_eq!((segments[0].compacted, segments.len()), (2, 2), "{segments:?}");
    }
    assert!(core.io.compactions.is_empty());
}

const LEASED: Now = Now { at: NOW.at, lease: Lease { valid_from: 0, valid_until: 1 << 40, grace_until: 1 << 40 } };

/// Produces one record with acks=0. Returns the size of its batch.
fn produce_one(core: &mut Core, at: TopicPartition) -> u64 {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(0, None, Some(&[7; 5_000]), &[]).expect("a small record");
    let batch = Bytes::from(builder.build().expect("a small batch").to_vec());
    let bytes = batch.len() as u32;
    let request = Produce {
        id: RequestId(1),
        acks: broker_replica::input::Acks::None,
        deadline: Millis::MAX,
        leader_epoch: None,
        offsets: 1,
        bytes,
        sequence: None,
        append_time_ms: None,
        objection: None,
        is_by_id: false,
        transaction: None,
    };
    core.produce(at, request, batch, LEASED);
    bytes.into()
}

/// The image with a change to partition 0, of which brokers 1 and 2 have replicas.
fn with_change(mut image: MetadataImage, change: PartitionChange) -> MetadataImage {
    image.fold(&Fact::PartitionsChanged(PartitionsChanged { topic: at(10, 0).topic, changes: vec![change] }));
    image
}

#[test]
fn loads_are_measured_within_a_budget_and_reported_only_when_they_change() {
    let (mut core, mut image) = (core(&MemStorage::new()), crate::testing::brokers());
    crate::testing::create(&mut image, 10, &vec![&[1][..]; limits::LOADS_PER_HOUSEKEEPING + 1]);
    take(&mut core, image);
    let reported = |core: &mut Core, now| {
        core.measure_loads(now);
        std::mem::take(&mut core.io.loads)
    };
    assert_eq!([0, 0, 0].map(|now| reported(&mut core, now).len()), [limits::LOADS_PER_HOUSEKEEPING, 1, 0]);
    let bytes = produce_one(&mut core, at(10, 0));
    let [(changed, Some(load))] = reported(&mut core, 2_000)[..] else { panic!("one load has changed") };
    assert_eq!((changed, load.in_bytes_per_second), (at(10, 0), bytes.div_ceil(2)));
    assert!(load.size_bytes >= bytes);
}

#[test]
fn a_leader_with_a_full_disk_sends_producers_to_its_successor() {
    let mut core = core(&MemStorage::new());
    take(&mut core, image());
    core.io.is_full = true;
    produce_one(&mut core, at(10, 0));
    let deposed = PartitionChange { leader: LeaderChange::Broker(BrokerId(2)), ..PartitionChange::default() };
    take(&mut core, with_change(image(), deposed));
    produce_one(&mut core, at(10, 0));
    assert_eq!(core.io.replies, [ErrorCode::DiskFull, ErrorCode::NotLeader].map(ProduceOutcome::Refused));
}

#[test]
fn an_observer_follows_and_its_directory_is_removed_when_it_stops_observing() {
    let (mut core, mut image) = (core(&MemStorage::new()), crate::testing::brokers());
    crate::testing::create(&mut image, 10, &[&[2]]);
    let observers = |observers| PartitionChange { observers: Some(observers), ..PartitionChange::default() };
    let observed = with_change(image, observers(vec![ME]));
    write(&core, at(10, 0));
    take(&mut core, observed.clone());
    let role = core.partition(at(10, 0)).map(|partition| partition.replica().role());
    assert!(matches!(role, Some(RoleName::Follower(BrokerId(2), _))), "{role:?}");
    let ended = PartitionChange { leader: LeaderChange::Broker(BrokerId(2)), ..observers(Vec::new()) };
    take(&mut core, with_change(observed, ended));
    let directory = core.data.partition_dir(at(10, 0).topic.0, 0);
    assert!(!core.data.storage().exists(&directory).expect("a sound disk"));
    assert_eq!(core.io.loads, [(at(10, 0), None)]);
}
