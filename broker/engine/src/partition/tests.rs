//! Three replicas of a partition over real logs on simulated disks, driven without a runtime.

mod backup;
mod compaction;
mod foreign;
mod prefetches;
mod producers;
mod recoveries;
mod rewinds;
mod transactions;

use super::io::{IsrProposal, Need, PushedBatches, Subscription};
use super::*;
use crate::replication::wire::pushed;
use broker_replica::effect::{LogEndReport, ToLeader};
use broker_replica::foreign::LinkView;
use broker_replica::input::{Acks, FollowerLog, IsrOutcome, RequestId, ToFollower};
use broker_replica::lease::Lease;
use broker_replica::producers::Sequence;
use broker_replica::read::{FetchQuery, ReadRefusal, WireState};
use broker_replica::transactions::TransactionBatch;
use broker_replica::view::PartitionView;
use log::data_dir::{Expected, Identity as DirIdentity, Role};
use log::storage::Storage;
use log::storage::memory::{Call, Fault, MemStorage, Op};
use log::{FlushJob, Prefetch};
use protocol::batch::{BatchBuilder, BatchError, Compression, Header, Limits, Origin, RecordHeader, check};
use protocol::ids::{LeaderEpoch, Millis, TopicId};
use protocol::limits::BULK_BYTES_MIN;
use protocol::metadata::links::{Permit, Writing};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use uuid::Uuid;

const AT: TopicPartition = TopicPartition { topic: TopicId(Uuid::nil()), partition: 0 };
const ROOT: &str = "/data";

#[derive(Debug)]
enum Sent {
    ToLeader(BrokerId, ToLeader),
    ToFollower(Subscription, ToFollower),
    Push(Subscription, PushedBatches),
}

#[derive(Debug, Default)]
struct Queue {
    sent: VecDeque<Sent>,
    replies: Vec<(RequestId, ProduceOutcome)>,
    deletes: Vec<Result<u64, ErrorCode>>,
    jobs: Vec<(PartitionInstance, FlushJob)>,
    entries: Vec<(PartitionInstance, RegistryEntry)>,
    proposals: Vec<IsrProposal>,
    fatal: Option<Fatal>,
    disk_full: bool,
    wall_ms: i64,
    /// How far ahead another clock is, which may be the right one.
    ahead_ms: i64,
    permit: Option<Permit>,
    /// None: the partition has to read without them.
    prefetches: Option<Vec<(Subscription, Prefetch, bool)>>,
    /// The largest claim that succeeds. None: all do.
    memory: Option<usize>,
}

impl PartitionIo for Queue {
    fn reply(&mut self, _: TopicPartition, id: RequestId, outcome: ProduceOutcome, _: WireState) {
        self.replies.push((id, outcome));
    }
    fn delete_reply(&mut self, _: TopicPartition, _: RequestId, outcome: Result<u64, ErrorCode>, _: WireState) {
        self.deletes.push(outcome);
    }
    fn to_follower(&mut self, to: Subscription, message: ToFollower) {
        self.sent.push_back(Sent::ToFollower(to, message));
    }
    fn may_push(&self, _: Subscription) -> bool {
        true
    }
    fn has_room(&self, _: TopicPartition, _: Need) -> bool {
        !self.disk_full
    }
    fn wall_ms(&self) -> i64 {
        self.wall_ms
    }
    fn arrival(&self) -> Arrival {
        Arrival { earliest: self.wall_ms, latest: self.wall_ms + self.ahead_ms }
    }
    fn may_copy(&mut self, _: Subscription, _: Millis) -> bool {
        true
    }
    fn copied(&mut self, _: Subscription, _: usize) {}
    fn push(&mut self, to: Subscription, push: PushedBatches) {
        self.sent.push_back(Sent::Push(to, push));
    }
    fn claim(&mut self, _: Subscription, bytes: usize) -> bool {
        self.memory.is_none_or(|most| bytes <= most)
    }
    fn can_prefetch(&self) -> bool {
        self.prefetches.is_some()
    }
    fn prefetch(&mut self, to: Subscription, prefetch: Prefetch, is_committed: bool) {
        self.prefetches.get_or_insert_default().push((to, prefetch, is_committed));
    }
    fn to_leader(&mut self, _: TopicPartition, leader: BrokerId, message: ToLeader) {
        self.sent.push_back(Sent::ToLeader(leader, message));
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
    fn writing(&self, link: &LinkView, _: TopicPartition, now: Millis) -> Writing {
        link.writing(self.permit, now)
    }
    fn fatal(&mut self, fatal: Fatal) {
        self.fatal.get_or_insert(fatal);
    }
}

struct Node {
    storage: MemStorage,
    epoch: BrokerEpoch,
    partition: Partition,
    out: Queue,
    policy: Option<FlushPolicy>,
    directory: bool,
}

struct Trio {
    nodes: BTreeMap<BrokerId, Node>,
    view: PartitionView,
    now: Now,
    requests: u64,
    slots: u32,
    /// Messages from and to these are lost.
    cut_off: BTreeSet<BrokerId>,
    /// Whether producers send the topic's id.
    is_by_id: bool,
}

fn ids() -> [BrokerId; 3] {
    [BrokerId(1), BrokerId(2), BrokerId(3)]
}

fn config() -> LogConfig {
    LogConfig { segment_bytes: 16_384, preallocate: true, ..LogConfig::default() }
}

fn open(storage: &MemStorage, id: BrokerId) -> (Log, Arc<DataDir>) {
    let shared: Arc<dyn Storage> = Arc::new(storage.clone());
    let expected = Expected { cluster_id: None, node_id: id.0, role: Role::Broker };
    let data = DataDir::open(shared.clone(), Path::new(ROOT), &expected).expect("formatted");
    let (log, _) = Log::open(shared, &data.partition_dir(AT.topic.0, AT.partition), config()).expect("a whole log");
    (log, Arc::new(data))
}

impl Trio {
    fn new() -> Self {
        let mut view = broker_replica::testing::view(|id| BrokerEpoch(u64::from(id.0)));
        view.config.lag_max_ms = 500;
        let lease = Lease { valid_from: 0, valid_until: 1 << 40, grace_until: 1 << 41 };
        let now = Now { at: 1_000, lease };
        let (nodes, cut_off) = (BTreeMap::new(), BTreeSet::new());
        let mut trio = Self { nodes, view, now, requests: 0, slots: 0, cut_off, is_by_id: false };
        for id in ids() {
            trio.format(id);
        }
        trio.assign_all();
        trio.settle();
        trio
    }

    /// A new disk with nothing on it.
    fn format(&mut self, id: BrokerId) {
        let storage = MemStorage::new();
        let directory = Uuid::from_u128(u128::from(id.0));
        let identity = DirIdentity { cluster_id: Uuid::nil(), node_id: id.0, role: Role::Broker, directory };
        let shared: Arc<dyn Storage> = Arc::new(storage.clone());
        DataDir::format(&shared, Path::new(ROOT), &identity).expect("an empty disk");
        self.start(id, storage, None, false);
    }

    fn start(&mut self, id: BrokerId, storage: MemStorage, policy: Option<FlushPolicy>, directory: bool) {
        self.slots += 1;
        let epoch = self.view.members.get(&id).and_then(|m| m.broker_epoch).expect("registered");
        let (mut log, data) = open(&storage, id);
        let opened = Opened {
            at: AT,
            producers: super::producers::try_recovering(&mut log, AT).expect("a sound disk"),
            log,
            saved_policy: policy,
            directory_saved: directory,
            damaged: false,
            checkpoint: None,
        };
        let partition = Partition::new(id, epoch, self.slots, opened, data);
        self.nodes.insert(id, Node { storage, epoch, partition, out: Queue::default(), policy, directory });
    }

    fn with<T>(&mut self, id: u32, run: impl FnOnce(&mut Partition, Now, &mut Queue) -> T) -> T {
        let now = self.now;
        let node = self.nodes.get_mut(&BrokerId(id)).expect("one of three");
        run(&mut node.partition, now, &mut node.out)
    }

    fn assign_all(&mut self) {
        for id in ids() {
            let view = self.view.clone();
            self.with(id.0, |p, now, out| p.step(Input::Assign(Box::new(view)), now, out));
        }
    }

    /// Changes the image; all replicas apply it.
    fn commit(&mut self, change: impl FnOnce(&mut PartitionView)) {
        change(&mut self.view);
        self.view.partition_epoch = self.view.partition_epoch.next();
        self.assign_all();
    }

    fn lead(&mut self, id: u32) {
        self.commit(|view| {
            view.leader = Some(BrokerId(id));
            view.leader_epoch = view.leader_epoch.next();
        });
    }

    fn produce(&mut self, id: u32, value: &str, records: usize, acks: Acks) {
        let mut builder = BatchBuilder::new(Compression::None);
        for _ in 0..records {
            builder.push(1_000, None, Some(value.as_bytes()), &[]).expect("small");
        }
        self.produce_batch(id, Bytes::from(builder.build().expect("not empty")), acks);
    }

    fn produce_batch(&mut self, id: u32, batch: Bytes, acks: Acks) {
        self.produce_in(id, batch, acks, None);
    }

    fn produce_in(&mut self, id: u32, batch: Bytes, acks: Acks, transaction: Option<TransactionBatch>) {
        self.requests += 1;
        let bytes = u32::try_from(batch.len()).expect("small");
        let header = Header::parse(&batch).expect("a batch");
        let produce = Produce {
            id: RequestId(self.requests),
            acks,
            deadline: self.now.at + 10_000,
            leader_epoch: None,
            offsets: header.record_count,
            bytes,
            sequence: Sequence::of(&header),
            append_time_ms: None,
            objection: None,
            is_by_id: self.is_by_id,
            transaction,
        };
        // A connection holds the buffer, too. So the header of a large batch is stamped in a copy, and the batch is in
        // two parts.
        let _buffer = batch.clone();
        self.with(id, |p, now, out| p.produce(produce, batch, now, out));
    }

    /// Delivers messages and finishes jobs until nothing is left to do.
    fn settle(&mut self) {
        for _ in 0..10_000 {
            for id in ids() {
                while !self.cut_off.contains(&id)
                    && self.with(id.0, |p, now, out| p.rewind(now, out)) == RewindProgress::Working
                {}
                self.with(id.0, |p, now, out| p.flush_and_push(now, out));
            }
            let moved: Vec<bool> = ids().into_iter().map(|id| self.turn(id)).collect();
            if !moved.contains(&true) {
                return;
            }
        }
        panic!("it never settles");
    }

    fn turn(&mut self, id: BrokerId) -> bool {
        let out = &mut self.nodes.get_mut(&id).expect("one of three").out;
        let (sent, jobs) = (std::mem::take(&mut out.sent), std::mem::take(&mut out.jobs));
        let (entries, proposals) = (std::mem::take(&mut out.entries), std::mem::take(&mut out.proposals));
        let busy = !(sent.is_empty() && jobs.is_empty() && entries.is_empty() && proposals.is_empty());
        for message in sent {
            self.deliver(id, message);
        }
        for (instance, job) in jobs {
            let outcome = job.run();
            self.with(id.0, |p, now, out| p.flushed(instance, outcome, now, out));
        }
        for (instance, entry) in entries {
            let node = self.nodes.get_mut(&id).expect("one of three");
            match entry {
                RegistryEntry::Directory => node.directory = true,
                RegistryEntry::Policy(policy) => node.policy = Some(policy),
                RegistryEntry::Nothing => (node.directory, node.policy) = (false, None),
            }
            self.with(id.0, |p, now, out| p.saved(instance, entry, now, out));
        }
        for proposal in proposals {
            self.decide(id, proposal);
        }
        busy
    }

    fn decide(&mut self, id: BrokerId, proposal: IsrProposal) {
        let current = (proposal.leader_epoch, proposal.partition_epoch)
            == (self.view.leader_epoch, self.view.partition_epoch)
            && self.view.leader == Some(id);
        let outcome = if current {
            let isr = proposal.new_isr.iter().map(|(id, _)| *id).collect();
            self.commit(|view| view.isr = isr);
            IsrOutcome::Committed(self.view.partition_epoch)
        } else {
            IsrOutcome::Refused(ErrorCode::InvalidUpdateVersion)
        };
        let (instance, attempt) = (proposal.instance, proposal.attempt);
        self.with(id.0, |p, now, out| p.isr_result(instance, attempt, outcome, now, out));
    }

    fn deliver(&mut self, from: BrokerId, message: Sent) {
        let to = match &message {
            Sent::ToLeader(leader, _) => *leader,
            Sent::ToFollower(to, _) | Sent::Push(to, _) => to.follower,
        };
        if self.cut_off.contains(&from) || self.cut_off.contains(&to) {
            return;
        }
        let broker_epoch = self.nodes[&from].epoch;
        let (input, payload) = match message {
            Sent::ToLeader(_, ToLeader::Subscribe(s)) => (Input::Subscribe(s), VecDeque::new()),
            Sent::ToLeader(_, ToLeader::Unsubscribe(subscription)) => {
                (Input::Unsubscribed { follower: from, subscription }, VecDeque::new())
            }
            Sent::ToLeader(_, ToLeader::Ack(ack)) => (Input::Ack(FollowerLog { broker_epoch, ..ack }), VecDeque::new()),
            Sent::ToFollower(to, answer) => (Input::Answered { subscription: to.number, answer }, VecDeque::new()),
            Sent::Push(to, push) => pushed(to.number, push).expect("whole batches"),
        };
        self.with(to.0, |p, now, out| p.step_with(input, payload, now, out));
    }

    fn wait(&mut self, ms: u64) {
        self.now.at += ms;
        for id in ids() {
            self.with(id.0, |p, now, out| p.step(Input::Tick, now, out));
        }
        self.settle();
    }

    /// Ends the isolation. Followers subscribe again, since messages were lost.
    fn reconnect(&mut self) {
        self.cut_off.clear();
        self.view.leader_epoch = self.view.leader_epoch.next();
        self.commit(|_| {});
        self.wait(1_000);
    }

    /// One broker loses power, restarts and registers again. Its synced log proves it complete, so it stays in the ISR.
    fn power_cycle(&mut self, id: u32) {
        let id = BrokerId(id);
        let Node { storage, partition, policy, directory, .. } = self.nodes.remove(&id).expect("one of three");
        drop(partition);
        storage.crash(&mut || false);
        let epoch =
            BrokerEpoch(self.view.members.values().filter_map(|m| m.broker_epoch).map(|e| e.0).max().unwrap_or(0) + 1);
        self.view.members.get_mut(&id).expect("a member").broker_epoch = Some(epoch);
        self.start(id, storage, policy, directory);
    }

    fn log(&self, id: u32) -> (u64, u64, Bytes) {
        let log = &self.nodes[&BrokerId(id)].partition.log;
        let (start, end) = (log.start_offset(), log.end_offset());
        let (mut bytes, mut from) = (Vec::new(), start);
        while from < end {
            let more = log.read(from, 1 << 20, end, true).expect("readable");
            from = end_of(&more).expect("whole batches");
            bytes.extend_from_slice(&more);
        }
        let bytes = Bytes::from(bytes);
        (start, end, bytes)
    }

    fn assert_equal(&self, end: u64) {
        let reference = self.log(1);
        assert_eq!(reference.1, end);
        for id in [2, 3] {
            let (start, end, bytes) = self.log(id);
            assert_eq!((start, end, bytes.len()), (reference.0, reference.1, reference.2.len()), "broker {id} and 1");
            assert!(bytes == reference.2, "broker {id} and broker 1 differ");
        }
        for (id, node) in &self.nodes {
            assert_eq!(node.partition.replica.high_watermark(), end, "broker {id}");
            assert!(node.out.fatal.is_none(), "broker {id}: {:?}", node.out.fatal);
        }
    }

    fn written(&self, id: u32) -> usize {
        let replies = &self.nodes[&BrokerId(id)].out.replies;
        replies.iter().filter(|(_, o)| matches!(o, ProduceOutcome::Written { .. })).count()
    }
}

#[test]
fn acknowledged_batches_are_byte_for_byte_on_all_three_disks() {
    let mut trio = Trio::new();
    for n in 0..50 {
        let length = if n % 5 == 0 { BULK_BYTES_MIN } else { 10 };
        trio.produce(1, &format!("{n:0>length$}"), 1 + n % 3, Acks::All);
        if n % 7 == 0 {
            trio.settle();
        }
    }
    trio.settle();
    assert_eq!(trio.written(1), 50);
    let end = trio.log(1).1;
    trio.assert_equal(end);
    for id in 1..=3 {
        assert_eq!(trio.nodes[&BrokerId(id)].partition.log.durable_end(), end);
        assert_eq!(trio.nodes[&BrokerId(id)].policy, Some(FlushPolicy::Sync));
    }
}

#[test]
fn nothing_is_acknowledged_before_its_bytes_are_durable() {
    let mut trio = Trio::new();
    trio.produce(1, "a", 1, Acks::All);
    for _ in 0..20 {
        for id in ids() {
            trio.with(id.0, |p, now, out| p.flush_and_push(now, out));
            let node = trio.nodes.get_mut(&id).expect("one of three");
            for message in std::mem::take(&mut node.out.sent) {
                trio.deliver(id, message);
            }
        }
    }
    assert_eq!(trio.written(1), 0, "appended everywhere, synced nowhere");
    trio.settle();
    assert_eq!(trio.written(1), 1);
}

#[test]
fn a_tail_that_no_other_replica_has_is_truncated() {
    let mut trio = Trio::new();
    trio.produce(1, "shared", 3, Acks::All);
    trio.settle();
    trio.cut_off = [BrokerId(1)].into();
    trio.produce(1, "alone", 2, Acks::All);
    trio.settle();
    assert_eq!((trio.log(1).1, trio.log(2).1), (5, 3));
    trio.lead(2);
    trio.settle();
    trio.produce(2, "instead", 1, Acks::All);
    trio.wait(600);
    assert_eq!(trio.view.isr, [BrokerId(2), BrokerId(3)].into());
    trio.reconnect();
    trio.assert_equal(4);
    assert_eq!(trio.written(1) + trio.written(2), 2);

    trio.cut_off = [BrokerId(1)].into();
    trio.lead(1);
    trio.produce(1, "alone again", 2, Acks::All);
    trio.settle();
    trio.lead(2);
    trio.reconnect();
    trio.assert_equal(4);
}

#[test]
fn a_replica_with_an_empty_disk_copies_a_log_that_starts_inside_a_batch() {
    let mut trio = Trio::new();
    for n in 0..40 {
        trio.produce(1, &format!("{n:0>500}"), 4, Acks::All);
    }
    trio.settle();
    let before = Some(90);
    let deadline = trio.now.at + 1_000;
    trio.with(1, |p, now, out| p.step(Input::DeleteRecords { id: RequestId(0), before, deadline }, now, out));
    trio.settle();
    assert_eq!(trio.nodes[&BrokerId(1)].out.deletes, [Ok(90)]);
    trio.replace_disk(3);
    trio.assert_equal(160);
    assert_eq!(trio.log(3).0, 90);
    assert_eq!(trio.view.isr.len(), 3, "and is in sync again");
}

#[test]
fn a_leader_names_the_epoch_before_its_log_start_although_it_never_had_that_record() {
    let mut trio = Trio::new();
    trio.produce(1, "a", 4, Acks::All);
    trio.settle();
    let (before, deadline) = (Some(4), trio.now.at + 1_000);
    trio.with(1, |p, now, out| p.step(Input::DeleteRecords { id: RequestId(0), before, deadline }, now, out));
    trio.settle();
    trio.replace_disk(3);
    trio.lead(3);
    trio.settle();
    let found = trio.with(3, |p, now, out| p.offset_for(OffsetQuestion::Earliest, None, now, out)).expect("it leads");
    assert_eq!(found.map(|found| (found.offset, found.epoch_before)), Some((4, Some(LeaderEpoch(1)))));
}

#[test]
fn a_power_loss_of_all_replicas_loses_nothing_acknowledged() {
    let mut trio = Trio::new();
    for n in 0..20 {
        trio.produce(1, &format!("kept {n}"), 2, Acks::All);
    }
    trio.settle();
    let kept = trio.log(1);
    trio.produce(1, "in flight", 1, Acks::All);
    for id in 1..=3 {
        trio.power_cycle(id);
    }
    trio.lead(2);
    trio.settle();
    trio.wait(1_000);
    trio.assert_equal(40);
    assert_eq!(trio.log(1), kept);
    trio.produce(2, "after", 1, Acks::All);
    trio.settle();
    trio.assert_equal(41);
}

#[test]
fn a_damaged_log_is_set_aside_before_the_process_stops() {
    let mut trio = Trio::new();
    for n in 0..60 {
        trio.produce(1, &format!("{n:0>1000}"), 1, Acks::All);
    }
    trio.settle();
    let node = &trio.nodes[&BrokerId(1)];
    let dir = node.partition.log.dir().to_owned();
    let segments = node.partition.log.segments();
    assert!(segments.len() > 2, "a finalized segment to damage");
    let file = node
        .storage
        .files_below(&dir)
        .expect("listable")
        .into_iter()
        .filter(|f| f.extension().is_some_and(|e| e == "log"))
        .min()
        .expect("the first segment");
    let mut bytes = node.storage.contents(&file).expect("readable");
    let at = bytes.len() / 2;
    bytes[at] ^= 1;
    node.storage.damage(&file, bytes).expect("damaged");
    let query = |offset| FetchQuery {
        offset,
        leader_epoch: None,
        last_fetched_epoch: None,
        from_replica: false,
        stable_only: false,
    };
    let refused = (0..60).find_map(|offset| trio.with(1, |p, now, out| p.read(&query(offset), 1_000, now, out)).err());
    assert!(refused.is_some(), "the flipped bit is found by a read");
    let node = &trio.nodes[&BrokerId(1)];
    assert!(matches!(node.out.fatal, Some(Fatal::Disk(_))), "{:?}", node.out.fatal);
    assert!(!node.storage.exists(&dir).expect("listable"), "it is set aside, so that the next start finds it missing");
}

/// Records that a producer compressed wrongly, under a checksum that covers them.
fn undecodable(timestamp: i64) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::Zstd);
    builder.push(timestamp, None, Some(&[7; 5_000]), &[]).expect("small");
    let mut batch = builder.build().expect("not empty");
    let last = batch.len() - 1;
    // Behind the header of the zstd frame, which is checked.
    batch[Header::LEN + 8..last].fill(0xff);
    if let Err(BatchError::Crc { computed, .. }) = check(&batch, &Limits::default(), Origin::Client) {
        batch[17..21].copy_from_slice(&computed.to_be_bytes());
    }
    check(&batch, &Limits::default(), Origin::Client).expect("a broker accepts it, since it does not decompress");
    batch.into()
}

#[test]
fn accepted_batches_that_cannot_be_decoded_do_not_break_a_search_by_time() {
    let mut trio = Trio::new();
    let header = RecordHeader { key: "h".into(), value: None };
    let mut wide = BatchBuilder::new(Compression::None);
    wide.push(2_000, None, None, &vec![header; 1_500]).expect("as many headers as Kafka takes");
    trio.produce(1, "a", 3, Acks::All);
    trio.produce_batch(1, wide.build().expect("not empty").into(), Acks::All);
    trio.produce_batch(1, undecodable(3_000), Acks::All);
    trio.produce(1, "b", 1, Acks::All);
    trio.settle();
    for (time, found) in
        [(1_000, Some((0, 1_000))), (1_500, Some((3, 2_000))), (2_500, Some((4, 3_000))), (3_500, None)]
    {
        let answer = trio.with(1, |p, now, out| p.offset_for(OffsetQuestion::Time(time), None, now, out));
        let answer = answer.map(|found| found.map(|found| (found.offset, found.time_ms)));
        assert_eq!(answer, Ok(found), "time {time}");
    }
    for id in ids() {
        assert!(trio.nodes[&id].out.fatal.is_none(), "{:?}", trio.nodes[&id].out.fatal);
    }
    trio.assert_equal(6);
}

#[test]
fn offsets_are_found_with_the_epochs_of_their_records() {
    let mut trio = Trio::new();
    trio.produce(1, "a", 3, Acks::All);
    trio.settle();
    trio.lead(2);
    trio.settle();
    let ask = |trio: &mut Trio, question| {
        let found = trio.with(2, |p, now, out| p.offset_for(question, None, now, out)).expect("it leads");
        found.map(|found| (found.offset, found.time_ms, found.leader_epoch.map(|epoch| epoch.0)))
    };
    assert_eq!(ask(&mut trio, OffsetQuestion::Latest), Some((3, -1, Some(2))), "the next record will have this epoch");
    for (question, before) in [(OffsetQuestion::Latest, Some(LeaderEpoch(1))), (OffsetQuestion::Earliest, None)] {
        let found = trio.with(2, |p, now, out| p.offset_for(question, None, now, out)).expect("it leads");
        assert_eq!(found.map(|found| found.epoch_before), Some(before));
    }
    trio.produce(2, "b", 1, Acks::All);
    trio.settle();
    let cases = [
        (OffsetQuestion::Earliest, Some((0, -1, Some(1)))),
        (OffsetQuestion::Latest, Some((4, -1, Some(2)))),
        (OffsetQuestion::Time(1_000), Some((0, 1_000, Some(1)))),
        (OffsetQuestion::MaxTimestamp, Some((0, 1_000, Some(1)))),
        (OffsetQuestion::EpochEnd(LeaderEpoch(1)), Some((3, -1, Some(1)))),
        (OffsetQuestion::EpochEnd(LeaderEpoch(2)), Some((4, -1, Some(2)))),
        (OffsetQuestion::EpochEnd(LeaderEpoch(3)), None),
    ];
    for (question, found) in cases {
        assert_eq!(ask(&mut trio, question), found, "{question:?}");
    }
}

#[test]
fn a_consumer_reads_the_same_from_a_follower_in_the_isr() {
    let mut trio = Trio::new();
    trio.produce(1, "a", 3, Acks::All);
    trio.settle();
    trio.produce(1, "not committed", 1, Acks::All);
    let query =
        FetchQuery { offset: 0, leader_epoch: None, last_fetched_epoch: None, from_replica: true, stable_only: false };
    let [leader, follower] = [1, 2].map(|id| trio.with(id, |p, now, out| p.read(&query, 1_000, now, out)));
    assert_eq!(end_of(leader.as_ref().expect("it leads")), Some(3));
    assert_eq!(follower, leader);
}

#[test]
fn the_time_that_the_leader_gives_to_records_is_told_with_their_request() {
    let mut trio = Trio::new();
    let defaults = protocol::metadata::image::MetadataImage::default().topic_config(AT.topic);
    trio.produce(1, "its own time", 1, Acks::All);
    trio.with(1, |p, _, out| {
        p.configure(&TopicConfig { log_append_time: true, ..defaults });
        out.wall_ms = 77;
    });
    trio.produce(1, "the leader's time", 2, Acks::All);
    trio.settle();
    let told = trio.nodes[&BrokerId(1)].out.replies.iter().map(|(_, outcome)| match outcome {
        ProduceOutcome::Written { append_time_ms, .. } => *append_time_ms,
        refused @ ProduceOutcome::Refused(_) => panic!("{refused:?}"),
    });
    assert_eq!(told.collect::<Vec<_>>(), [None, Some(77)]);
}

#[test]
fn without_room_a_produce_is_refused_before_it_has_an_offset() {
    let mut trio = Trio::new();
    trio.produce(1, "a", 1, Acks::All);
    trio.settle();
    let full =
        |call: &Call<'_>| (call.op == Op::Preallocate).then(|| Fault::Fail(std::io::ErrorKind::StorageFull.into()));
    trio.nodes[&BrokerId(1)].storage.set_hook(Some(Box::new(full)));
    for _ in 0..200 {
        trio.produce(1, &"x".repeat(1_000), 1, Acks::All);
    }
    trio.settle();
    let refused = ProduceOutcome::Refused(ErrorCode::DiskFull);
    let node = &trio.nodes[&BrokerId(1)];
    assert!(node.out.replies.iter().any(|(_, outcome)| *outcome == refused));
    assert!(node.out.fatal.is_none(), "{:?}", node.out.fatal);
    let end = trio.log(1).1;
    assert_eq!(trio.written(1) as u64, end, "what was not refused was written");
    trio.assert_equal(end);
}

#[test]
fn a_follower_without_room_leaves_the_isr_and_comes_back_when_there_is_some() {
    let mut trio = Trio::new();
    trio.produce(1, "a", 1, Acks::All);
    trio.settle();
    trio.nodes.get_mut(&BrokerId(3)).expect("one of three").out.disk_full = true;
    for _ in 0..3 {
        trio.produce(1, "b", 1, Acks::All);
        trio.settle();
    }
    assert_eq!(trio.log(3).1, 1, "nothing is half written");
    assert_eq!(trio.written(1), 1, "a member of the ISR still counts");
    for _ in 0..4 {
        trio.wait(400);
    }
    assert!(!trio.view.isr.contains(&BrokerId(3)), "its lag takes it out");
    assert_eq!(trio.written(1), 4, "and the others go on");
    trio.nodes.get_mut(&BrokerId(3)).expect("one of three").out.disk_full = false;
    trio.wait(broker_replica::limits::NO_ROOM_PAUSE_MS);
    trio.wait(400);
    assert!(trio.view.isr.contains(&BrokerId(3)));
    trio.assert_equal(4);
    assert!(trio.nodes.values().all(|node| node.out.fatal.is_none()));
}

#[test]
fn on_a_full_disk_deletes_are_refused_and_can_be_repeated_later() {
    let mut trio = Trio::new();
    for _ in 0..5 {
        trio.produce(1, "a", 1, Acks::All);
    }
    trio.settle();
    let full = |call: &Call<'_>| (call.op == Op::Create).then(|| Fault::Fail(std::io::ErrorKind::StorageFull.into()));
    for node in trio.nodes.values() {
        node.storage.set_hook(Some(Box::new(full)));
    }
    let deadline = trio.now.at + 10_000;
    let delete = |id| Input::DeleteRecords { id: RequestId(id), before: Some(3), deadline };
    trio.with(1, |p, now, out| p.step(delete(100), now, out));
    trio.settle();
    assert_eq!(trio.nodes[&BrokerId(1)].out.deletes, [Err(ErrorCode::DiskFull)]);
    assert!(ids().iter().all(|id| trio.log(id.0).0 == 0));
    trio.nodes[&BrokerId(1)].storage.set_hook(None);
    trio.with(1, |p, now, out| p.step(delete(101), now, out));
    trio.settle();
    assert_eq!((trio.log(1).0, trio.log(2).0), (3, 0), "a follower without room keeps its head");
    assert_eq!(trio.nodes[&BrokerId(1)].out.deletes.len(), 1, "and the delete waits for it");
    trio.nodes.values().for_each(|node| node.storage.set_hook(None));
    trio.wait(broker_replica::limits::NO_ROOM_PAUSE_MS);
    assert!(ids().iter().all(|id| trio.log(id.0).0 == 3), "it tries again by itself");
    assert_eq!(trio.nodes[&BrokerId(1)].out.deletes.last(), Some(&Ok(3)));
    assert!(trio.nodes.values().all(|node| node.out.fatal.is_none()));
}

#[test]
fn a_first_sync_that_a_full_disk_prevented_is_repeated() {
    let mut trio = Trio::new();
    let full = |call: &Call<'_>| {
        let state = call.path.to_string_lossy().ends_with("state.tmp");
        (state && call.op == Op::Create).then(|| Fault::Fail(std::io::ErrorKind::StorageFull.into()))
    };
    trio.nodes[&BrokerId(1)].storage.set_hook(Some(Box::new(full)));
    trio.produce(1, "a", 1, Acks::All);
    trio.settle();
    assert_eq!((trio.written(1), trio.nodes[&BrokerId(1)].out.fatal.is_none()), (0, true));
    trio.nodes[&BrokerId(1)].storage.set_hook(None);
    assert!(trio.with(1, |p, _, _| p.retry_flush()));
    trio.settle();
    assert_eq!(trio.written(1), 1);
    trio.assert_equal(1);
}

/// Three replicas of 40 records in several segments.
fn filled() -> Trio {
    let mut trio = Trio::new();
    for _ in 0..40 {
        trio.produce(1, &"x".repeat(1_000), 1, Acks::All);
    }
    trio.settle();
    assert!(trio.nodes.values().all(|node| node.partition.log.segments().len() > 2));
    trio
}

#[test]
fn everything_can_be_deleted_on_a_full_disk() {
    let mut trio = filled();
    for node in trio.nodes.values() {
        let full = AtomicBool::new(true);
        node.storage.set_hook(Some(Box::new(move |call: &Call<'_>| {
            if call.op == Op::Remove && call.path.ends_with("00000000000000000000.log") {
                full.store(false, Ordering::Relaxed);
            }
            let refused = call.op == Op::Preallocate && full.load(Ordering::Relaxed);
            refused.then(|| Fault::Fail(std::io::ErrorKind::StorageFull.into()))
        })));
    }
    let delete = Input::DeleteRecords { id: RequestId(100), before: Some(40), deadline: trio.now.at + 10_000 };
    trio.with(1, |p, now, out| p.step(delete, now, out));
    trio.settle();
    assert_eq!(trio.nodes[&BrokerId(1)].out.deletes, [Ok(40)]);
    assert!(trio.nodes.values().all(|node| node.partition.log.size_bytes() == 0), "the last segment went, too");
    assert!(trio.nodes.values().all(|node| node.out.fatal.is_none()));
}

#[test]
fn a_deletion_that_has_to_keep_the_last_segment_has_an_unknown_outcome_and_can_be_repeated() {
    let mut trio = filled();
    let full =
        |call: &Call<'_>| (call.op == Op::Preallocate).then(|| Fault::Fail(std::io::ErrorKind::StorageFull.into()));
    trio.nodes.values().for_each(|node| node.storage.set_hook(Some(Box::new(full))));
    let delete = |id, now: Now| Input::DeleteRecords { id: RequestId(id), before: Some(40), deadline: now.at + 100 };
    for id in [99, 100] {
        trio.with(1, |p, now, out| p.step(delete(id, now), now, out));
        trio.settle();
        trio.wait(101);
    }
    let outcomes = [Err(ErrorCode::Timeout), Err(ErrorCode::DiskFull)];
    assert_eq!(trio.nodes[&BrokerId(1)].out.deletes, outcomes, "only the one that has deleted nothing is refused");
    let log = &trio.nodes[&BrokerId(1)].partition.log;
    assert_eq!((log.segments().len(), log.segments()[0].base), (1, log.start_offset()), "the others are gone");

    trio.nodes.values().for_each(|node| node.storage.set_hook(None));
    trio.with(1, |p, now, out| p.step(delete(101, now), now, out));
    trio.settle();
    assert_eq!(trio.nodes[&BrokerId(1)].out.deletes.last(), Some(&Ok(40)));
    assert!(trio.nodes.values().all(|node| node.partition.log.size_bytes() == 0));
    assert!(trio.nodes.values().all(|node| node.out.fatal.is_none()));
}

#[test]
fn a_leader_without_file_descriptors_for_one_follower_serves_the_others() {
    let mut trio = Trio::new();
    trio.cut_off.insert(BrokerId(3));
    for _ in 0..40 {
        trio.produce(1, &"x".repeat(1_000), 1, Acks::All);
    }
    trio.settle();
    for _ in 0..4 {
        trio.wait(400);
    }
    assert_eq!((trio.view.isr.contains(&BrokerId(3)), trio.written(1)), (false, 40));
    let none = |call: &Call<'_>| (call.op == Op::Open).then(|| Fault::Fail(std::io::Error::from_raw_os_error(24)));
    trio.nodes[&BrokerId(1)].storage.set_hook(Some(Box::new(none)));
    // The missing records have to be read from disk.
    trio.with(1, |p, _, _| p.pumps.forget_kept());
    trio.reconnect();
    assert!(trio.nodes[&BrokerId(1)].partition.pumps.is_short());
    trio.produce(1, "y", 1, Acks::All);
    trio.settle();
    assert_eq!(trio.written(1), 41);
    assert_eq!(trio.nodes[&BrokerId(3)].partition.log.end_offset(), 0);

    trio.nodes[&BrokerId(1)].storage.set_hook(None);
    assert!(trio.with(1, |p, _, _| p.retry_flush()));
    trio.settle();
    trio.wait(400);
    trio.assert_equal(41);
}

/// The brokers' clocks are a month behind that of the only controller: either may be right.
#[test]
fn retention_of_correctly_dated_records_does_not_depend_on_the_clock_that_is_wrong() {
    let (right, day) = (1_800_000_000_000, 86_400_000);
    let defaults = protocol::metadata::image::MetadataImage::default().topic_config(AT.topic);
    let config = TopicConfig { retention_ms: Some(7 * day as u64), ..defaults };
    for own in [right - 30 * day, right] {
        let mut trio = Trio::new();
        for id in 1..=3 {
            trio.with(id, |p, _, out| {
                p.configure(&config);
                (out.wall_ms, out.ahead_ms) = (own, 30 * day);
            });
        }
        let mut builder = BatchBuilder::new(Compression::None);
        builder.push(right - 5, None, Some(b"dated"), &[]).expect("small");
        trio.produce_batch(1, Bytes::from(builder.build().expect("not empty")), Acks::All);
        trio.settle();
        for id in ids() {
            let newest = trio.nodes[&id].partition.log.segments().last().and_then(|segment| segment.newest);
            assert_eq!(newest, Some(right - 5), "broker {id}, whose clock shows {own}");
        }
    }
}

/// The brokers' clocks are a month behind that of the only controller, and the records get their time from the brokers.
#[test]
fn records_dated_by_a_late_clock_are_kept_after_it_is_corrected() {
    let (right, day) = (1_800_000_000_000, 86_400_000);
    let defaults = protocol::metadata::image::MetadataImage::default().topic_config(AT.topic);
    let config = TopicConfig { retention_ms: Some(7 * day as u64), log_append_time: true, ..defaults };
    let mut trio = Trio::new();
    for id in 1..=3 {
        trio.with(id, |p, _, out| {
            p.configure(&config);
            (out.wall_ms, out.ahead_ms) = (right - 30 * day, 30 * day);
        });
    }
    trio.produce(1, "stamped", 1, Acks::All);
    trio.settle();
    for id in ids() {
        let newest = trio.nodes[&id].partition.log.segments().last().and_then(|segment| segment.newest);
        assert_eq!(newest, Some(right - 6 * day), "broker {id} keeps them for another day");
    }
}

#[test]
fn all_replicas_of_a_quiet_partition_are_empty_after_its_retention_time() {
    let (mut trio, begin) = (Trio::new(), 1_800_000_000_000);
    let defaults = protocol::metadata::image::MetadataImage::default().topic_config(AT.topic);
    let config = TopicConfig { retention_ms: Some(60_000), log_append_time: true, ..defaults };
    for id in 1..=3 {
        trio.with(id, |p, _, out| {
            p.configure(&config);
            out.wall_ms = begin;
        });
    }
    trio.produce(1, "undated", 2, Acks::All);
    trio.produce(1, &"large".repeat(BULK_BYTES_MIN), 1, Acks::All);
    trio.settle();
    trio.assert_equal(3);
    for batch in protocol::batch::batches(&trio.log(2).2) {
        let info =
            protocol::batch::check(&batch.expect("whole"), &Default::default(), protocol::batch::Origin::Cluster);
        let header = info.expect("its checksum holds").header;
        assert!(header.attributes.is_log_append_time() && header.max_timestamp == begin, "{header:?}");
    }
    let mut left_after = |wall_ms| {
        for id in 1..=3 {
            trio.with(id, |p, now, out| {
                p.retain(&config, ExpiryTime::exactly(wall_ms), now, out);
                p.mark_end(out);
            });
        }
        trio.settle();
        trio.assert_equal(3);
        [1, 2, 3].map(|id| trio.nodes[&BrokerId(id)].partition.log.size_bytes() > 0)
    };
    assert_eq!(left_after(begin + 60_000), [true; 3]);
    assert_eq!(left_after(begin + 60_001), [true; 3], "the segment ends first");
    assert_eq!(left_after(begin + 60_001), [false; 3]);
}

#[test]
fn an_idle_partition_that_gets_no_file_descriptor_refuses_and_stops_nothing() {
    let mut trio = Trio::new();
    trio.produce(1, "a", 1, Acks::All);
    trio.settle();
    for _ in 0..4 {
        for id in ids() {
            trio.with(id.0, |p, _, out| p.become_idle(out));
        }
        trio.settle();
    }
    let none = |call: &Call<'_>| {
        let opens = matches!(call.op, Op::Open | Op::Create);
        opens.then(|| Fault::Fail(std::io::Error::from_raw_os_error(24)))
    };
    trio.nodes.values().for_each(|node| node.storage.set_hook(Some(Box::new(none))));
    let query =
        FetchQuery { offset: 0, leader_epoch: None, last_fetched_epoch: None, from_replica: false, stable_only: false };
    let read = trio.with(1, |p, now, out| p.read(&query, 1_000, now, out));
    assert!(matches!(read, Err(ReadRefusal::Code(ErrorCode::Overloaded))), "{read:?}");
    trio.produce(1, "b", 1, Acks::All);
    trio.settle();
    let refused = ProduceOutcome::Refused(ErrorCode::DiskFull);
    assert!(trio.nodes[&BrokerId(1)].out.replies.iter().any(|(_, outcome)| *outcome == refused));
    assert!(trio.nodes.values().all(|node| node.out.fatal.is_none()));
    trio.nodes.values().for_each(|node| node.storage.set_hook(None));
    trio.produce(1, "c", 1, Acks::All);
    trio.settle();
    assert_eq!(trio.written(1), 2);
    trio.assert_equal(2);
}
