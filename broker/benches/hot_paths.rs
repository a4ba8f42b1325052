//! The work for a batch without disk and network: the check on arrival, the append, the replica's decisions.
//!
//! `cargo bench -p seawall-broker` measures; the tests run each benchmark once.

use broker::replica::input::{Acks, FollowerLog, Produce, RequestId, SubscriptionId};
use broker::replica::view::{Member, PartitionView, ReplicaConfig, Unclean};
use broker::replica::{Effect, Identity, Input, Lease, Now, RecoveredLog, Replica};
use bytes::Bytes;
use criterion::{BatchSize, Criterion, Throughput};
use log::storage::memory::MemStorage;
use log::storage::{Storage, create_dir_durably};
use log::{Log, LogConfig};
use protocol::batch::{self, BatchBuilder, Compression, Limits, Origin};
use protocol::ids::{BrokerEpoch, BrokerId, LeaderEpoch, PartitionEpoch, TopicId, TopicPartition};
use protocol::metadata::configs::FlushPolicy;
use protocol::metadata::durability::DurabilityRule;
use std::collections::BTreeSet;
use std::hint::black_box;
use std::path::Path;
use std::sync::Arc;

const KIB: usize = 1 << 10;

/// Appends per new log, since opening one costs more than an append.
const APPENDS: u64 = 64;

fn main() {
    let mut criterion = Criterion::default().configure_from_args();
    check(&mut criterion);
    check_compressed(&mut criterion);
    append(&mut criterion);
    replicate(&mut criterion);
    criterion.final_summary();
}

fn a_batch(bytes: usize) -> Vec<u8> {
    let mut builder = BatchBuilder::new(Compression::None);
    while builder.is_empty() || builder.uncompressed_len() + 2 * KIB <= bytes {
        builder.push(1_000_000, None, Some(&[7; KIB]), &[]).expect("a small record");
    }
    builder.build().expect("a batch within the limits")
}

fn check(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("check a batch");
    for (name, bytes) in [("1 KiB", KIB), ("64 KiB", 64 * KIB), ("1 MiB", KIB * KIB)] {
        let batch = a_batch(bytes);
        group.throughput(Throughput::Bytes(batch.len() as u64));
        group.bench_function(name, |bench| {
            bench.iter(|| batch::check(black_box(&batch), &Limits::default(), Origin::Client).expect("it is sound"));
        });
    }
}

/// Records like those of an application's log, about 200 bytes each.
fn check_compressed(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("check compressed records");
    for codec in [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd] {
        for (name, bytes) in [("16 KiB", 16 * KIB), ("1 MiB", KIB * KIB)] {
            let mut builder = BatchBuilder::new(codec);
            for n in 0_u64.. {
                let (user, took) =
                    (n.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 40, n.wrapping_mul(0x517c_c1b7_2722_0a95) >> 50);
                let value = format!(
                    r#"{{"time":"2026-01-01T00:00:{:02}Z","level":"info","service":"checkout","user":{user},"path":"/cart/{n}/items","status":200,"took_us":{took},"message":"cart was read"}}"#,
                    n % 60
                );
                if builder.uncompressed_len() + value.len() + 100 > bytes {
                    break;
                }
                builder.push(1_000_000, None, Some(value.as_bytes()), &[]).expect("a small record");
            }
            let batch = Bytes::from(builder.build().expect("a batch within the limits"));
            let header = batch::Header::parse(&batch).expect("it is sound");
            group.throughput(Throughput::Bytes(bytes as u64));
            group.bench_function(format!("{}, {name}", codec.name()), |bench| {
                bench.iter(|| batch::check_compressed(black_box(&batch), &header, usize::MAX).expect("it is sound"));
            });
        }
    }
}

fn append(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("append to a log in memory");
    for (name, bytes) in [("1 KiB", KIB), ("64 KiB", 64 * KIB)] {
        let mut batch = a_batch(bytes);
        let records = batch::Header::parse(&batch).expect("it is sound").next_offset();
        group.throughput(Throughput::Elements(APPENDS));
        group.bench_function(name, |bench| {
            bench.iter_batched_ref(
                fresh_log,
                |log| {
                    for number in 0..APPENDS {
                        batch::stamp(&mut batch, number * records, 1);
                        log.append(number * records, &batch).expect("memory has room");
                    }
                },
                BatchSize::PerIteration,
            );
        });
    }
}

fn fresh_log() -> Log {
    let disk = MemStorage::new();
    create_dir_durably(&disk, Path::new("/data")).expect("an empty disk takes a directory");
    let storage: Arc<dyn Storage> = Arc::new(disk);
    Log::open(storage, Path::new("/data/log"), LogConfig::default()).expect("an empty log opens").0
}

/// A batch from the request to its answer, which needs the own sync and acknowledgements of two followers.
fn replicate(criterion: &mut Criterion) {
    let mut leader = Leader::new();
    criterion.bench_function("replica: a batch until acks=all", |bench| bench.iter(|| leader.produce()));
}

struct Leader {
    replica: Replica,
    now: Now,
    effects: Vec<Effect>,
    end: u64,
}

fn broker_epoch(id: u32) -> BrokerEpoch {
    BrokerEpoch(10 + u64::from(id))
}

impl Leader {
    /// Leads over an empty log, two followers subscribed.
    fn new() -> Self {
        let at = TopicPartition { topic: TopicId::default(), partition: 0 };
        let id = Identity { at, me: BrokerId(1), broker_epoch: broker_epoch(1), slot: 1 };
        let facts =
            RecoveredLog { directory_saved: true, saved_policy: Some(FlushPolicy::Sync), ..RecoveredLog::empty() };
        let lease = Lease { valid_from: 0, valid_until: 1 << 40, grace_until: 1 << 41 };
        let replica = Replica::new(id, facts, None);
        let mut leader = Self { replica, now: Now { at: 1_000, lease }, effects: Vec::new(), end: 0 };
        leader.step(Input::Assign(Box::new(view())));
        for follower in [2, 3] {
            leader.step(Input::Subscribe(log_of(follower, 0)));
        }
        leader
    }

    fn step(&mut self, input: Input) {
        self.effects.clear();
        self.replica.step(input, self.now, &mut self.effects);
    }

    fn produce(&mut self) {
        self.end += 1;
        let (id, deadline) = (RequestId(self.end), self.now.at + 10_000);
        self.step(Input::Produce(Produce {
            id,
            acks: Acks::All,
            deadline,
            leader_epoch: None,
            offsets: 1,
            bytes: 100,
            sequence: None,
            append_time_ms: None,
            objection: None,
            is_by_id: false,
            transaction: None,
        }));
        self.step(Input::Appended);
        self.step(Input::Flushed { generation: self.replica.generation(), upto: self.end });
        for follower in [2, 3] {
            self.step(Input::Ack(log_of(follower, self.end)));
        }
        let answered = self.effects.iter().any(|effect| matches!(effect, Effect::Reply { .. }));
        assert!(answered, "the last follower's acknowledgement answers the producer: {:?}", self.effects);
    }
}

/// A follower's log with records up to `end`, all on disk.
fn log_of(follower: u32, end: u64) -> FollowerLog {
    FollowerLog {
        follower: BrokerId(follower),
        broker_epoch: broker_epoch(follower),
        subscription: SubscriptionId(follower.into()),
        leader_epoch: LeaderEpoch(1),
        log_start: 0,
        log_end: end,
        durable_end: end,
        last_epoch: None,
        saved_policy: FlushPolicy::Sync,
        forgotten: 0,
        basis: None,
        ping: 0,
    }
}

fn view() -> PartitionView {
    let member = |id: u32| Member {
        broker_epoch: Some(broker_epoch(id)),
        data_centre: Some(format!("eu/dc{id}")),
        rack: "r1".to_owned(),
        active: true,
        fenced: false,
        can_join_isr: true,
    };
    PartitionView {
        leader: Some(BrokerId(1)),
        leader_epoch: LeaderEpoch(1),
        partition_epoch: PartitionEpoch(1),
        isr: (1..=3).map(BrokerId).collect(),
        elr: BTreeSet::new(),
        members: (1..=3).map(|id| (BrokerId(id), member(id))).collect(),
        adding: BTreeSet::default(),
        unclean: Unclean::default(),
        lossless_since: None,
        foreign: Default::default(),
        rule: DurabilityRule { min_replicas: 2, min_dcs: 1, min_racks: 1 },
        config: ReplicaConfig {
            flush_policy: FlushPolicy::Sync,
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
