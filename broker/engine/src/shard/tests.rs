//! A running shard with its real services, on a simulated disk.

use bytes::Bytes;
use log::data_dir::DataDir;
use log::registry::Registry;
use log::resource_usage::ResourceUsage;
use log::storage::memory::MemStorage;
use log::storage::reserve::Reserve;
use protocol::batch::{self, BatchBuilder, Compression, Limits, Origin};
use protocol::error::{ApiError, ErrorCode};
use protocol::extract::ExtractRequest;
use protocol::ids::{BrokerEpoch, BrokerId, TopicPartition};
use protocol::vitals::SlowLinkOrder;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use tokio::sync::{Semaphore, oneshot};
use transport::channel::Dialer;

use super::controller_queue::ControllerQueue;
use super::core::CoreParts;
use super::{Services, Shard, ShardParts};
use crate::disk::checkpoints::{CheckpointWriter, NoCheckpoints};
use crate::disk::compactor::Compactor;
use crate::disk::flush_pool::FlushPool;
use crate::disk::registry_writer::RegistryWriter;
use crate::disk::removal::Remover;
use crate::disk::room::DiskRoom;
use crate::fatal::Halt;
use crate::mailbox::message::{
    Append, BackupOrder, Control, ExtractOrder, ListOffset, PartitionRead, ProduceReply, Read, Refusal, Request,
};
use crate::mailbox::room::{Exceeding, Room};
use crate::mailbox::{ShardSender, Shards};
use crate::partition::OffsetQuestion;
use crate::partition::extract::ExtractRoom;
use crate::testing::{at, brokers, create};
use crate::tests::data_dir;
use crate::time::lease_cell::LeaseCell;
use crate::time::wall_clock::WallClock;
use crate::vitals::Monitor;
use broker_replica::input::Acks;
use broker_replica::lease::Lease;
use broker_replica::read::FetchQuery;

pub(super) fn services(data: &Arc<DataDir>) -> Services {
    let halt = Halt::with(|fatal| panic!("{fatal}"));
    let registry = Registry::open(data.storage(), &data.registry_dir()).expect("formatted");
    let disk = DiskRoom::new(Reserve::new(data.storage().clone(), "/reserve".into(), 1));
    let vitals = Arc::new(Monitor::default());
    Services {
        me: BrokerId(1),
        images: Arc::default(),
        dialer: Dialer::plain(),
        lease: LeaseCell::default(),
        wall: WallClock::default(),
        checkpoints: CheckpointWriter::start(Box::new(NoCheckpoints)).expect("a thread").0,
        flush_pool: FlushPool::start(data.journal().clone(), &vitals.disk).expect("threads").0,
        registry: RegistryWriter::start(data.clone(), registry, &vitals.disk, halt.clone()).expect("a thread").0,
        remover: Remover::start(data.clone(), halt.clone()).expect("a thread").0,
        compactor: Compactor::start(disk.clone()).expect("a thread").0,
        controller: ControllerQueue::new().0,
        disk,
        stalled: Arc::default(),
        damage: Arc::default(),
        copy_throttle: Arc::default(),
        replication_memory: Arc::default(),
        vitals,
        halt,
    }
}

/// Runs a shard on this thread. It leads three partitions of topic 10, with one batch each.
async fn start(disk: &MemStorage) -> ShardSender {
    start_with(disk, Arc::default()).await
}

async fn start_with(disk: &MemStorage, vitals: Arc<Monitor>) -> ShardSender {
    let (data, (sender, queues), mut image) = (data_dir(disk), ShardSender::new(), brokers());
    let services = Services { vitals, ..services(&data) };
    services.disk.measure(&data, &ResourceUsage::default());
    services.lease.set(Lease { valid_from: 0, valid_until: u64::MAX / 2, grace_until: u64::MAX / 2 });
    let core = CoreParts { shard: (0, 1), me: BrokerId(1), data, recovered: BTreeMap::new(), slots: Arc::default() };
    tokio::spawn(Shard::new(ShardParts { services, core, sender: sender.clone(), queues }).run());
    create(&mut image, 10, &[&[1], &[1], &[1]]);
    sender.control(Control::Registered(BrokerEpoch(1)));
    Shards::new(vec![sender.clone()]).take_image(&Arc::new(image), &Arc::default()).await;
    for partition in 0..3 {
        append(&sender, at(10, partition), Acks::All).await.expect("it leads");
    }
    sender
}

async fn append(shard: &ShardSender, at: TopicPartition, acks: Acks) -> Result<u64, ErrorCode> {
    send(shard, at, acks, BatchBuilder::new(Compression::None), None).await.map_err(|error| error.code)
}

async fn send(
    shard: &ShardSender,
    at: TopicPartition,
    acks: Acks,
    mut builder: BatchBuilder,
    objection: Option<ApiError>,
) -> Result<u64, ApiError> {
    let objection = objection.map(|error| Box::new(Refusal::from(error)));
    builder.push(0, None, Some(&[7; 1_000]), &[]).expect("a small record");
    let batch = Bytes::from(builder.build().expect("a small batch"));
    let info = batch::check(&batch, &Limits::default(), Origin::Client).expect("a good batch");
    let budget = Arc::new(Semaphore::new(1)).try_acquire_owned().expect("nobody else has it");
    let ((reply, answer), deadline) = (ProduceReply::single(), u64::MAX / 2);
    let append = Append {
        at,
        acks,
        deadline,
        leader_epoch: None,
        is_by_id: false,
        info,
        batch,
        transaction: None,
        objection,
        budget,
        reply,
    };
    shard.request(Request::Append(append)).await;
    answer.await.expect("the shard runs").base_offset
}

fn assert_only_others_waited(disk: &MemStorage, times: usize) {
    let waited = disk.waiting_readers();
    assert_eq!(waited.len(), times);
    assert!(!waited.contains(&std::thread::current().id()), "the shard has waited for the disk");
}

#[tokio::test]
async fn a_consumer_of_old_records_does_not_make_the_shard_wait_and_gets_no_more_than_it_has_room_for() {
    let disk = MemStorage::new();
    let shard = start(&disk).await;
    disk.evict();
    let query =
        FetchQuery { offset: 0, leader_epoch: None, last_fetched_epoch: None, from_replica: false, stable_only: false };
    let partitions =
        (0..3).map(|partition| PartitionRead { at: at(10, partition), query, max_bytes: 1 << 20 }).collect();
    let ((reply, answers), room) = (oneshot::channel(), Room::new(2_500, Exceeding::First));
    shard.request(Request::Read(Read { partitions, room, enough_bytes: 1, waiter: Weak::new(), reply })).await;
    let has_records: Vec<_> =
        answers.await.expect("the shard runs").iter().map(|one| one.record_bytes() > 1_000).collect();
    assert_eq!(has_records, [true, true, false]);
    assert_only_others_waited(&disk, 3);
}

#[tokio::test]
async fn a_search_by_time_does_not_make_the_shard_wait() {
    let disk = MemStorage::new();
    let shard = start(&disk).await;
    for question in [OffsetQuestion::Time(0), OffsetQuestion::MaxTimestamp] {
        disk.evict();
        let (reply, answer) = oneshot::channel();
        let list = ListOffset { at: at(10, 0), question, leader_epoch: None, has_time: true, reply };
        shard.request(Request::ListOffset(list)).await;
        let found = answer.await.expect("the shard runs").outcome.expect("it leads");
        assert_eq!(found.map(|found| found.offset), Some(0));
        assert_only_others_waited(&disk, 1);
    }
}

#[tokio::test]
async fn a_backup_of_old_records_does_not_make_the_shard_wait() {
    let disk = MemStorage::new();
    let shard = start(&disk).await;
    disk.evict();
    let request = |partition| ExtractRequest {
        at: at(10, partition),
        from: 0,
        upto: 1,
        max_bytes: 1 << 20,
        with_aborted: false,
        checks: Vec::new(),
    };
    let (mut requests, mut room): (Vec<_>, _) = ((0..3).map(request).collect(), ExtractRoom::new(1 << 20));
    while !requests.is_empty() {
        let (reply, extracted) = oneshot::channel();
        shard.request(Request::Backup(BackupOrder::Extract(ExtractOrder { requests, room, reply }))).await;
        let extracted = extracted.await.expect("the shard runs");
        assert!(matches!(&extracted.answers[..], [Ok(one)] if one.batches.len() > 1_000));
        (requests, room) = (extracted.left, extracted.room);
    }
    assert_only_others_waited(&disk, 3);
}

#[tokio::test]
async fn only_a_partition_that_is_being_drained_refuses_records_that_wait_for_no_follower() {
    let vitals = Arc::new(Monitor::default());
    let shard = start_with(&MemStorage::new(), vitals.clone()).await;
    vitals.take_order(Some(SlowLinkOrder { draining: [at(10, 0)].into(), ..SlowLinkOrder::default() }));
    for acks in [Acks::None, Acks::Leader] {
        assert_eq!(append(&shard, at(10, 0), acks).await, Err(ErrorCode::NotEnoughReplicas));
    }
    assert_eq!(append(&shard, at(10, 1), Acks::Leader).await, Ok(1));
    vitals.take_order(None);
    assert_eq!(append(&shard, at(10, 0), Acks::Leader).await, Ok(1));
}

#[tokio::test]
async fn a_batch_that_breaks_a_rule_gets_its_offset_if_it_is_stored_and_the_whole_refusal_if_not() {
    let shard = start(&MemStorage::new()).await;
    let late = ApiError::bad(ErrorCode::InvalidRequest, "base_timestamp", 0, "at least 5");
    for (sequence, objection, expected) in
        [(0, None, Ok(1)), (0, Some(late.clone()), Ok(1)), (1, Some(late.clone()), Err(late)), (1, None, Ok(2))]
    {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.set_producer(7, 0, sequence);
        assert_eq!(send(&shard, at(10, 0), Acks::All, builder, objection).await, expected);
    }
}
