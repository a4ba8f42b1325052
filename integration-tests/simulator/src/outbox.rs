//! What a process's partitions want done around them, in order. The process carries it out when the turn ends.

use broker_engine::fatal::Fatal;
use broker_engine::partition::io::{
    IsrProposal, Need, PartitionInstance, PartitionIo, PushedBatches, RegistryEntry, Subscription,
};
use broker_engine::partition::{CutStep, Partition};
use broker_engine::shard::core::CoreIo;
use broker_engine::time::clocks::WallTime;
use broker_engine::vitals::discardable::{DeletedTopic, DiscardableTable};
use broker_replica::Checkpoint;
use broker_replica::effect::{LogEndReport, ProduceOutcome, ToLeader};
use broker_replica::foreign::LinkView;
use broker_replica::input::{RequestId, ToFollower};
use broker_replica::read::WireState;
use log::retention::Arrival;
use log::{Compaction, FlushJob};
use protocol::error::ErrorCode;
use protocol::ids::{BrokerId, LinkId, Millis, TopicPartition};
use protocol::metadata::links::Writing;
use protocol::permits::LinkPermit;
use std::collections::BTreeMap;

#[derive(Debug)]
pub(super) enum Out {
    Reply(TopicPartition, RequestId, ProduceOutcome),
    DeleteReply(TopicPartition, RequestId, Result<u64, ErrorCode>),
    ToFollower(Subscription, ToFollower),
    Push(Subscription, PushedBatches),
    ToLeader(TopicPartition, BrokerId, ToLeader),
    Flush(PartitionInstance, Box<FlushJob>),
    Save(PartitionInstance, RegistryEntry),
    Alter(IsrProposal),
    Report(TopicPartition, LogEndReport),
    Moved(TopicPartition, Checkpoint),
    SetAside(TopicPartition),
    Removed(TopicPartition),
    Lent(TopicPartition),
    Compact(PartitionInstance, Box<Compaction>),
    Fatal(String),
}

#[derive(Debug)]
pub(super) struct Outbox {
    pub(super) out: Vec<Out>,
    /// The disk has no room for records.
    pub(super) full: bool,
    /// The heartbeats say that the disk is short of room.
    pub(super) is_short: bool,
    pub(super) discardable: DiscardableTable,
    /// The watcher of free space refuses the next batch, although there is room.
    pub(super) refuses: bool,
    /// The time, as the process has it.
    pub(super) wall: WallTime,
    /// Streams take what they are given; else one push a turn.
    pub(super) credits: bool,
    /// A scrubber mends the damage that reads find.
    pub(super) mends: bool,
    pub(super) lends: bool,
    /// The partitions that another thread has, each with the outcome of its step once that is taken.
    pub(super) lent: BTreeMap<TopicPartition, (Box<Partition>, Option<CutStep>)>,
    /// What the coordinator of links has granted the process.
    pub(super) permits: BTreeMap<LinkId, Option<LinkPermit>>,
}

impl Outbox {
    pub(super) fn new() -> Self {
        Self {
            out: Vec::new(),
            full: false,
            is_short: false,
            discardable: DiscardableTable::default(),
            refuses: false,
            wall: WallTime::exactly(0),
            credits: true,
            mends: false,
            lends: false,
            lent: BTreeMap::new(),
            permits: BTreeMap::new(),
        }
    }
}

impl PartitionIo for Outbox {
    fn reply(&mut self, at: TopicPartition, id: RequestId, outcome: ProduceOutcome, _: WireState) {
        self.out.push(Out::Reply(at, id, outcome));
    }

    fn delete_reply(&mut self, at: TopicPartition, id: RequestId, outcome: Result<u64, ErrorCode>, _: WireState) {
        self.out.push(Out::DeleteReply(at, id, outcome));
    }

    fn to_follower(&mut self, to: Subscription, message: ToFollower) {
        self.out.push(Out::ToFollower(to, message));
    }

    fn may_push(&self, to: Subscription) -> bool {
        self.credits || !self.out.iter().any(|out| matches!(out, Out::Push(other, _) if *other == to))
    }

    fn has_room(&self, _: TopicPartition, _: Need) -> bool {
        !self.full
    }

    fn repair(&mut self, _: TopicPartition, _: &log::Damage) -> bool {
        self.mends
    }

    fn can_lend(&self) -> bool {
        self.lends
    }

    fn lend(&mut self, partition: Box<Partition>) {
        self.out.push(Out::Lent(partition.at()));
        self.lent.insert(partition.at(), (partition, None));
    }

    fn wall_ms(&self) -> i64 {
        self.wall.ms
    }

    fn arrival(&self) -> Arrival {
        self.wall.arrival()
    }

    fn may_copy(&mut self, _: Subscription, _: Millis) -> bool {
        true
    }

    fn copied(&mut self, _: Subscription, _: usize) {}

    fn push(&mut self, to: Subscription, push: PushedBatches) {
        self.out.push(Out::Push(to, push));
    }

    fn to_leader(&mut self, at: TopicPartition, leader: BrokerId, message: ToLeader) {
        self.out.push(Out::ToLeader(at, leader, message));
    }

    fn flush(&mut self, instance: PartitionInstance, job: FlushJob) {
        self.out.push(Out::Flush(instance, Box::new(job)));
    }

    fn save(&mut self, instance: PartitionInstance, entry: RegistryEntry) {
        self.out.push(Out::Save(instance, entry));
    }

    fn alter(&mut self, proposal: IsrProposal) {
        self.out.push(Out::Alter(proposal));
    }

    fn report_log_end(&mut self, at: TopicPartition, report: LogEndReport) {
        self.out.push(Out::Report(at, report));
    }

    fn moved(&mut self, at: TopicPartition, checkpoint: Option<Checkpoint>) {
        self.out.extend(checkpoint.map(|checkpoint| Out::Moved(at, checkpoint)));
    }

    fn writing(&self, link: &LinkView, at: TopicPartition, now: Millis) -> Writing {
        link.writing(self.permits.get(&link.id).and_then(Option::as_ref).map(|all| all.of_topic(at.topic)), now)
    }

    fn fatal(&mut self, fatal: Fatal) {
        self.out.push(Out::Fatal(fatal.to_string()));
    }
}

impl CoreIo for Outbox {
    fn take_room(&mut self, _: TopicPartition, _: Need, _: usize) -> bool {
        !(self.full || self.refuses)
    }

    fn give_back_room(&mut self, _: usize) {}

    fn has_many_flushes(&self) -> bool {
        false
    }

    fn is_disk_short(&self) -> bool {
        self.is_short
    }

    fn report_discardable(&mut self, shard: usize, topics: Option<Vec<DeletedTopic>>) {
        self.discardable.set(shard, topics);
    }

    fn set_aside(&mut self, at: TopicPartition) {
        self.out.push(Out::SetAside(at));
    }

    fn removed(&mut self, at: TopicPartition) {
        self.out.push(Out::Removed(at));
    }

    fn compact(&mut self, instance: PartitionInstance, compaction: Compaction) {
        self.out.push(Out::Compact(instance, Box::new(compaction)));
    }

    /// Removed data are deleted in each round of housekeeping.
    fn wake_remover(&mut self) {}
    fn count_stalled(&mut self, _: u64) {}
}
