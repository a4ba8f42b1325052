//! What a shard does with its partitions: requests, replication, deadlines, housekeeping, and what a new image asks for
//! (`images`). All of it is synchronous: time is an argument, everything but storage is behind [`CoreIo`]. The shard's
//! thread drives it in a broker, the core simulation in tests.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod backup;
mod compactions;
mod damage;
mod discardable;
mod foreign;
mod images;
mod lending;
mod loads;
mod partitions;
mod purges;
mod repair;
mod rewinds;
#[cfg(test)]
mod tests;
mod unconfirmed;

use bytes::Bytes;
use log::data_dir::DataDir;
use log::{Compaction, Flushed, LimitedRead, Log, LogError, TimesChecked};
use protocol::batch::Parts;
use protocol::error::ErrorCode;
use protocol::ids::{BrokerEpoch, BrokerId, LeaderEpoch, LinkId, Millis, TopicId, TopicPartition};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::ConfigResource;
use protocol::metadata::time::{ClusterClock, ExpiryTime};
use protocol::vitals::Load;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;

use crate::limits;
use crate::mailbox::answer::Batches;
use crate::metadata::reconcile::Local;
use crate::metrics::{Gauges, RETENTION_UNBELIEVED_MS};
use crate::partition::io::{Need, PartitionInstance, PartitionIo, RegistryEntry, Subscription};
use crate::partition::notices::Notice;
use crate::partition::{FoundOffset, OffsetQuestion, Opened, Partition, flushed_too_late};
use crate::vitals::discardable::DeletedTopic;
use broker_replica::RoleName;
use broker_replica::effect::ProduceOutcome;
use broker_replica::input::{Acks, FollowerLog, Input, IsrOutcome, Produce, RequestId, ToFollower};
use broker_replica::lease::Now;
use broker_replica::read::{FetchQuery, ReadRefusal, WireState};
use broker_replica::transactions::{OpenTransaction, Ruling};
use compactions::Compactions;
use damage::Damaged;
use lending::Deferred;
use loads::LoadRound;
use partitions::Partitions;
use purges::Purges;
use rewinds::Rewinds;

/// What a shard needs done around it, besides what its partitions do.
pub trait CoreIo: PartitionIo {
    /// Takes room on the disk for so many bytes of records. False: there is none.
    fn take_room(&mut self, at: TopicPartition, need: Need, bytes: usize) -> bool;
    /// Whether the leader has to let a follower catch up, so that it can hand the partition over.
    fn is_draining(&self, _at: TopicPartition) -> bool {
        false
    }
    /// Gives back room that was taken and not used.
    fn give_back_room(&mut self, bytes: usize);
    /// Whether so many flushes wait that idle logs should not add theirs.
    fn has_many_flushes(&self) -> bool;
    /// Records in the registry that the partition's directory was set aside.
    fn set_aside(&mut self, at: TopicPartition);
    /// Records in the registry that the partition's directory was moved out of its place, to be deleted.
    fn removed(&mut self, at: TopicPartition);
    /// Wakes whoever deletes removed data and prepares segment files.
    fn wake_remover(&mut self);
    /// So many partitions of this shard have a stalled transaction.
    fn count_stalled(&mut self, stalled: u64);
    /// Steps the compaction to its end, calls [`ShardCore::switch`] for each segment that it has ready, and
    /// [`ShardCore::compacted`] at the end.
    fn compact(&mut self, instance: PartitionInstance, compaction: Compaction);
    /// The time after disk work that began at `before`. Simulated disks take no time.
    fn time_after(&self, before: Now) -> Now {
        before
    }
    /// The shard goes on to the next of many partitions, so it does not hang, however long the turn takes.
    fn progressed(&self) {}
    /// Replaces what health says about the compacted logs of this shard.
    fn report_compaction(&mut self, _shard: usize, _notices: Vec<Notice>) {}
    /// A replica's load has changed noticeably. None: the replica is gone.
    fn report_load(&mut self, _at: TopicPartition, _load: Option<Load>) {}
    /// Whether the heartbeats say that the disk is short of room.
    fn is_disk_short(&self) -> bool {
        false
    }
    /// Replaces the deleted topics whose discarding would make room on this shard. None: it has not looked.
    fn report_discardable(&mut self, _shard: usize, _topics: Option<Vec<DeletedTopic>>) {}
    /// The observers of a partition to which consumers may be sent; see [`broker_replica::Replica::current_observers`].
    fn report_observers(&mut self, _at: TopicPartition, _observers: Vec<(BrokerId, Millis)>) {}
}

/// What a shard is made of, besides its surroundings.
#[derive(Debug)]
pub struct CoreParts {
    /// Its number, and how many shards there are.
    pub shard: (usize, usize),
    /// This broker.
    pub me: BrokerId,
    /// Its data directory.
    pub data: Arc<DataDir>,
    /// Partitions of this shard that recovery found.
    pub recovered: BTreeMap<TopicPartition, Opened>,
    /// Numbers the partition instances of this process.
    pub slots: Arc<AtomicU32>,
}

/// The state that is reported for a partition with no replica here.
const NOTHING_HERE: WireState =
    WireState { leader_epoch: LeaderEpoch(0), high_watermark: None, last_stable: None, log_start: 0 };

/// The partitions of one shard. After the inputs of a turn call [`ShardCore::finish_turn`]: until then flushes and pushes wait.
#[derive(Debug)]
pub struct ShardCore<Io> {
    /// The surroundings.
    pub io: Io,
    shard: (usize, usize),
    me: BrokerId,
    epoch: Option<BrokerEpoch>,
    data: Arc<DataDir>,
    slots: Arc<AtomicU32>,
    image: Arc<MetadataImage>,
    recovered: BTreeMap<TopicPartition, Opened>,
    partitions: Partitions,
    local: BTreeMap<TopicPartition, Local>,
    /// An image with our registration was planned for; from then on deltas suffice.
    planned: bool,
    /// An operation that the image requires was postponed for lack of file descriptors or disk space.
    postponed: bool,
    /// Purged topics whose deletion was postponed. They are remembered here because no later image names them.
    unpurged: BTreeSet<TopicId>,
    /// The offsets of closed logs that a recovery may have overruled, and whose move to the strays was postponed.
    overruled: BTreeMap<TopicPartition, Range<u64>>,
    /// Partitions that the registry marks as set aside because the image had no replica of them here, until they have a new log.
    strayed: BTreeSet<TopicPartition>,
    /// Partitions whose logs are kept and reported when they leave, because the controllers may have gone back.
    unconfirmed: BTreeSet<TopicPartition>,
    /// Partitions to look at when the turn ends.
    touched: BTreeSet<TopicPartition>,
    deadlines: BTreeSet<(Millis, TopicPartition)>,
    deadline_of: BTreeMap<TopicPartition, Millis>,
    housekeeping: Housekeeping,
    compactions: Compactions,
    rewinds: Rewinds,
    purges: Purges,
    /// Partitions that another thread has, and what waits for them.
    lent: BTreeMap<TopicPartition, Vec<Deferred>>,
    damaged: Damaged,
    /// What each link has last allowed, unless a partition has been opened, changed or rewound since.
    kept: BTreeMap<LinkId, Vec<(TopicPartition, u64)>>,
}

/// What is due when, and which partitions need it.
#[derive(Debug)]
struct Housekeeping {
    next: Millis,
    report_at: Millis,
    discardable_at: Millis,
    /// When retention ran last; a shorter interval counts at once.
    retained_at: Millis,
    clock: ClusterClock,
    gauges: Gauges,
    busy: Vec<TopicPartition>,
    loads: LoadRound,
}

impl<Io: CoreIo> ShardCore<Io> {
    /// Creates a shard with no running partitions.
    pub fn new(parts: CoreParts, io: Io, now: Millis) -> Self {
        let CoreParts { shard, me, data, recovered, slots } = parts;
        Self {
            io,
            shard,
            me,
            epoch: None,
            data,
            slots,
            image: Arc::default(),
            local: recovered.keys().map(|at| (*at, Local::Closed)).collect(),
            recovered,
            partitions: Partitions::default(),
            planned: false,
            postponed: false,
            unpurged: BTreeSet::new(),
            overruled: BTreeMap::new(),
            strayed: BTreeSet::new(),
            unconfirmed: BTreeSet::new(),
            touched: BTreeSet::new(),
            deadlines: BTreeSet::new(),
            deadline_of: BTreeMap::new(),
            housekeeping: Housekeeping {
                next: now,
                report_at: now,
                discardable_at: now,
                retained_at: now,
                clock: ClusterClock::default(),
                gauges: Gauges::default(),
                busy: Vec::new(),
                loads: LoadRound::default(),
            },
            compactions: Compactions::default(),
            rewinds: Rewinds::default(),
            purges: Purges::default(),
            lent: BTreeMap::new(),
            damaged: Damaged::default(),
            kept: BTreeMap::new(),
        }
    }

    /// This process's registration.
    pub fn epoch(&self) -> Option<BrokerEpoch> {
        self.epoch
    }

    /// The image in force.
    pub fn image(&self) -> &Arc<MetadataImage> {
        &self.image
    }

    /// A partition that runs here.
    pub fn partition(&self, at: TopicPartition) -> Option<&Partition> {
        self.partitions.get(&at).map(|partition| &**partition)
    }

    /// All partitions that run here.
    pub fn partitions(&self) -> impl Iterator<Item = &Partition> {
        self.partitions.values().map(|partition| &**partition)
    }

    /// The log of a partition that runs here, or that recovery found.
    pub fn log_of(&self, at: TopicPartition) -> Option<&Log> {
        let running = self.partition(at).map(Partition::log);
        running.or_else(|| self.recovered.get(&at).map(|opened| &opened.log))
    }

    /// The error code for a partition that has no running replica here.
    pub(super) fn why_absent(&self, at: TopicPartition) -> ErrorCode {
        match self.image.topics.get(at.topic).filter(|t| t.is_live()) {
            None => ErrorCode::UnknownTopic,
            Some(topic) if topic.partition(at.partition).is_none() => ErrorCode::UnknownPartition,
            Some(_) => ErrorCode::NotLeader,
        }
    }

    /// Schedules a partition for the end of the turn, when its followers may be sent more.
    pub fn touch(&mut self, at: TopicPartition) {
        self.touched.insert(at);
    }

    /// Steps an input without batches on a partition. False: it is not here.
    pub fn step(&mut self, at: TopicPartition, input: Input, now: Now) -> bool {
        self.step_with(at, input, VecDeque::new(), now)
    }

    fn step_with(&mut self, at: TopicPartition, input: Input, payload: VecDeque<Parts>, now: Now) -> bool {
        let Some(partition) = self.partitions.get_mut(&at) else { return false };
        partition.step_with(input, payload, now, &mut self.io);
        if partition.is_truncating() {
            self.lend(at);
        }
        self.touched.insert(at);
        true
    }

    /// A flush ended.
    pub fn flushed(&mut self, instance: PartitionInstance, outcome: Result<Flushed, LogError>, now: Now) {
        let Some(partition) = self.partitions.get_mut(&instance.at) else {
            return match self.lent.get_mut(&instance.at) {
                Some(deferred) => deferred.push(Deferred::Flushed(instance, outcome)),
                None => flushed_too_late(instance, outcome, &mut self.io),
            };
        };
        partition.flushed(instance, outcome, now, &mut self.io);
        self.touched.insert(instance.at);
    }

    /// The batches that a follower needs next are in memory.
    pub fn prefetched(&mut self, to: Subscription) {
        if let Some(partition) = self.partitions.get_mut(&to.at) {
            partition.prefetched(to);
            self.touched.insert(to.at);
        }
    }

    /// A registry entry is durable.
    pub fn saved(&mut self, instance: PartitionInstance, entry: RegistryEntry, now: Now) {
        if let Some(partition) = self.partitions.get_mut(&instance.at) {
            partition.saved(instance, entry, now, &mut self.io);
            self.touched.insert(instance.at);
        } else if let Some(deferred) = self.lent.get_mut(&instance.at) {
            deferred.push(Deferred::Saved(instance, entry));
        }
    }

    /// Handles the result of a proposal to change an ISR.
    pub fn isr_result(&mut self, instance: PartitionInstance, attempt: u64, outcome: IsrOutcome, now: Now) {
        if let Some(partition) = self.partitions.get_mut(&instance.at) {
            partition.isr_result(instance, attempt, outcome, now, &mut self.io);
            self.touched.insert(instance.at);
        }
    }

    /// Handles a replication message from another broker, with its batches.
    pub fn receive(&mut self, at: TopicPartition, input: Input, payload: VecDeque<Parts>, now: Now) {
        match input {
            Input::Subscribe(subscribe) => self.subscribe(at, subscribe, now),
            Input::Pushed(_) => self.pushed(at, input, payload, now),
            _ => {
                self.step_with(at, input, payload, now);
            }
        }
    }

    fn subscribe(&mut self, at: TopicPartition, subscribe: FollowerLog, now: Now) {
        if self.step(at, Input::Subscribe(subscribe), now) {
            return;
        }
        let code = match self.why_absent(at) {
            // The follower may have a newer image than this broker, so return an error that it retries.
            ErrorCode::UnknownTopic => ErrorCode::UnknownLeaderEpoch,
            code => code,
        };
        let to = Subscription { at, follower: subscribe.follower, number: subscribe.subscription };
        self.io.to_follower(to, ToFollower::Refused(code));
    }

    fn pushed(&mut self, at: TopicPartition, input: Input, payload: VecDeque<Parts>, now: Now) {
        let end = |core: &Self| core.partitions.get(&at).map(|partition| partition.log().end_offset());
        let (bytes, before) = (payload.iter().map(Parts::len).sum::<usize>(), end(self));
        let taken = self.io.take_room(at, Need::of_pushed(&payload), bytes);
        if !taken {
            tracing::debug!(partition = %at, "no room for a pushed batch");
        }
        self.step_with(at, input, payload, now);
        if taken && end(self) == before {
            self.io.give_back_room(bytes);
        }
    }

    /// Appends a produced batch if this replica leads. [`PartitionIo::reply`] gets the answer.
    pub fn produce(&mut self, at: TopicPartition, request: Produce, batch: Bytes, now: Now) {
        let Some(partition) = self.partitions.get_mut(&at) else {
            let refusal = ProduceOutcome::Refused(self.why_absent(at));
            return self.io.reply(at, request.id, refusal, NOTHING_HERE);
        };
        let (bytes, end) = (batch.len(), partition.log().end_offset());
        let leads = matches!(partition.replica().role(), RoleName::Leader(_));
        if leads
            && request.acks != Acks::All
            && self.io.is_draining(at)
            && !partition.replica().has_stored(&request, now)
        {
            return partition.refuse(&request, ErrorCode::NotEnoughReplicas, now, &mut self.io);
        }
        let taken = leads && self.io.take_room(at, Need::of_produced(&request), bytes);
        if leads && !taken && !partition.replica().has_stored(&request, now) {
            return partition.refuse(&request, ErrorCode::DiskFull, now, &mut self.io);
        }
        partition.produce(request, batch, now, &mut self.io);
        if taken && partition.log().end_offset() == end {
            self.io.give_back_room(bytes);
        }
        self.touched.insert(at);
    }

    /// [`Partition::open_transactions`] of all partitions.
    pub fn open_transactions(&self) -> Vec<(TopicPartition, OpenTransaction, bool)> {
        let mut all = Vec::new();
        for partition in self.partitions() {
            all.extend(partition.open_transactions().map(|(open, is_suspect)| (partition.at(), open, is_suspect)));
        }
        all
    }

    /// See [`Partition::replace_marker`].
    pub fn replace_marker(&mut self, at: TopicPartition, open: &OpenTransaction, ruling: Ruling, now: Now) {
        if let Some(partition) = self.partitions.get_mut(&at) {
            partition.replace_marker(open, ruling, now, &mut self.io);
            self.touched.insert(at);
        }
    }

    /// Finds out whether another broker has taken the partition over. [`PartitionIo::reply`] gets the answer.
    pub fn check_leader(&mut self, at: TopicPartition, id: RequestId, shown_epoch: Option<LeaderEpoch>, now: Now) {
        let Some(partition) = self.partitions.get_mut(&at) else {
            let refusal = ProduceOutcome::Refused(self.why_absent(at));
            return self.io.reply(at, id, refusal, NOTHING_HERE);
        };
        partition.check_leader(id, shown_epoch, now, &mut self.io);
        self.touched.insert(at);
    }

    /// Deletes records below an offset, None = the high watermark. [`PartitionIo::delete_reply`] gets the answer.
    pub fn delete_records(
        &mut self,
        at: TopicPartition,
        id: RequestId,
        before: Option<u64>,
        deadline: Millis,
        now: Now,
    ) {
        let not_backed_up = self.waits_for_backup(at, before).then_some(ErrorCode::NotBackedUp);
        if let Some(replica) = self.partitions.get(&at).map(|partition| partition.replica())
            && let Some(code) = replica.foreign().delete_refusal().or(not_backed_up)
        {
            return self.io.delete_reply(at, id, Err(code), replica.shown_state());
        }
        if !self.step(at, Input::DeleteRecords { id, before, deadline }, now) {
            let code = self.why_absent(at);
            self.io.delete_reply(at, id, Err(code), NOTHING_HERE);
        }
    }

    /// Whole batches for a client, and what the replica knows.
    pub fn read(
        &mut self,
        at: TopicPartition,
        query: &FetchQuery,
        max_bytes: usize,
        now: Now,
    ) -> (Result<Bytes, ReadRefusal>, WireState) {
        self.ask(at, |partition, io| partition.read(query, max_bytes, now, io))
    }

    /// Like `read`, but a first batch that exceeds `max_bytes` is returned only if it has at most `first_max` bytes.
    pub(crate) fn read_limited(
        &mut self,
        at: TopicPartition,
        query: &FetchQuery,
        (max_bytes, first_max): (usize, usize),
        now: Now,
    ) -> (Result<LimitedRead, ReadRefusal>, WireState) {
        self.ask(at, |partition, io| partition.read_limited(query, (max_bytes, first_max), now, io))
    }

    /// A step in checking stored timestamps, before a search by time.
    pub(crate) fn check_times(
        &mut self,
        at: TopicPartition,
        (question, bytes): (OffsetQuestion, u64),
        leader_epoch: Option<LeaderEpoch>,
        now: Now,
    ) -> (Result<TimesChecked, ReadRefusal>, WireState) {
        self.ask(at, |partition, io| partition.check_times((question, bytes), leader_epoch, now, io))
    }

    /// Whether a client may read there, and what the replica knows. Brings no records.
    pub(crate) fn look(
        &mut self,
        at: TopicPartition,
        query: &FetchQuery,
        now: Now,
    ) -> (Result<LimitedRead, ReadRefusal>, WireState) {
        self.ask(at, |partition, _| partition.replica().fetch(query, now).map(|_| LimitedRead::default()))
    }

    /// Batches for a client, with the aborted transactions among them if it reads stable records only.
    pub fn with_aborted(
        &mut self,
        at: TopicPartition,
        query: &FetchQuery,
        bytes: Bytes,
        now: Now,
    ) -> Result<Batches, ReadRefusal> {
        if bytes.is_empty() || !query.stable_only {
            return Ok(bytes.into());
        }
        let (aborted, _) = self.ask(at, |partition, io| partition.aborted_among(&bytes, now, io));
        Ok(Batches { aborted: aborted?, ..Batches::from(bytes) })
    }

    /// An offset that a client asks for, and what the replica knows.
    pub fn offset_for(
        &mut self,
        at: TopicPartition,
        question: OffsetQuestion,
        leader_epoch: Option<LeaderEpoch>,
        now: Now,
    ) -> (Result<Option<FoundOffset>, ReadRefusal>, WireState) {
        self.ask(at, |partition, io| partition.offset_for(question, leader_epoch, now, io))
    }

    fn ask<T>(
        &mut self,
        at: TopicPartition,
        ask: impl FnOnce(&mut Partition, &mut Io) -> Result<T, ReadRefusal>,
    ) -> (Result<T, ReadRefusal>, WireState) {
        let Some(partition) = self.partitions.get_mut(&at) else {
            return (Err(ReadRefusal::Code(self.why_absent(at))), NOTHING_HERE);
        };
        let outcome = ask(partition, &mut self.io);
        if outcome.is_err() {
            // If the read found damage, the replica has changed.
            self.touched.insert(at);
        }
        (outcome, partition.replica().shown_state())
    }

    /// Whether work is pending that needs a turn even if no message arrives.
    pub fn is_busy(&self) -> bool {
        !self.touched.is_empty()
    }

    /// Ends a turn: fires expired deadlines, starts flushes and sends batches to followers. Returns the touched
    /// partitions, including those that have been removed.
    pub fn finish_turn(&mut self, now: Now) -> BTreeSet<TopicPartition> {
        while let Some((_, at)) = self.deadlines.first().filter(|(due, _)| *due <= now.at).copied() {
            self.forget_deadline(at);
            self.step(at, Input::Tick, now);
        }
        self.rewind_some(now);
        self.purge_some(now);
        let touched = std::mem::take(&mut self.touched);
        for at in &touched {
            let Some(partition) = self.partitions.get_mut(at) else { continue };
            self.io.progressed();
            partition.date_log(&mut self.io);
            partition.flush_and_push(now, &mut self.io);
            if partition.is_retired()
                && let Some(state) = self.image.topics.partition(*at)
            {
                self.damaged.retired.entry(*at).or_insert(state.leader_epoch);
            }
            if partition.mark_busy() {
                self.housekeeping.busy.push(*at);
            }
            let due = partition.next_deadline(now.at);
            // A truncation has met damage.
            if partition.replica().is_rebuild_due() {
                self.queue_rewind(*at, now);
            }
            self.set_deadline(*at, due);
        }
        touched
    }

    /// When the next turn is due if no message arrives.
    pub fn next_deadline(&self) -> Millis {
        // Without partitions there is hardly anything to do.
        let delay = if self.partitions.is_empty() { limits::EMPTY_SHARD_DELAY_MS } else { 0 };
        let housekeeping = self.housekeeping.next.saturating_add(delay);
        let rewind = self.rewinds.next_deadline().unwrap_or(Millis::MAX);
        let purge = self.purges.next_deadline();
        self.deadlines.first().map_or(Millis::MAX, |(due, _)| *due).min(housekeeping).min(rewind).min(purge)
    }

    fn forget_deadline(&mut self, at: TopicPartition) {
        if let Some(due) = self.deadline_of.remove(&at) {
            self.deadlines.remove(&(due, at));
        }
    }

    fn set_deadline(&mut self, at: TopicPartition, due: Option<Millis>) {
        let Some(due) = due else { return self.forget_deadline(at) };
        let former = self.deadline_of.insert(at, due);
        if former != Some(due) {
            if let Some(former) = former {
                self.deadlines.remove(&(former, at));
            }
            self.deadlines.insert((due, at));
        }
    }

    /// Tells the active controller what replicas of partitions without a leader have.
    pub fn report_log_ends(&mut self) {
        for (at, partition) in self.partitions.maybe_leaderless() {
            if let Some(report) = partition.replica().log_end_report() {
                self.io.report_log_end(*at, report);
            }
        }
    }

    /// When [`ShardCore::run_housekeeping`] is to be called next.
    pub fn housekeeping_at(&self) -> Millis {
        self.housekeeping.next
    }

    /// Runs the periodic work: end marks of idle logs, retention, reports of leaderless partitions, loads and gauges.
    pub fn run_housekeeping(&mut self, now: Now) {
        self.housekeeping.next = now.at + limits::HOUSEKEEPING_MS;
        self.handle_damage(now);
        if self.postponed {
            self.plan_everything(now);
        }
        self.forget_finished_purges();
        self.end_unconfirmed();
        self.check_busy();
        self.partitions.remember_ends(now);
        self.measure_loads(now.at);
        self.report_discardable(now.at);
        if now.at >= self.housekeeping.report_at {
            self.housekeeping.report_at = now.at + limits::REPORT_AGAIN_MS;
            self.report_log_ends();
        }
        if now.at >= self.housekeeping.retained_at.saturating_add(self.retention_interval()) {
            self.housekeeping.retained_at = now.at;
            self.retain(now);
        }
        if self.data.spares().has_work() {
            self.io.wake_remover();
        }
        self.housekeeping.gauges.publish(self.shard.0);
        self.io.count_stalled(self.housekeeping.gauges.stalled);
    }

    /// Gives partitions that were busy a round of housekeeping. Idle ones cost nothing here.
    fn check_busy(&mut self) {
        for at in std::mem::take(&mut self.housekeeping.busy) {
            let Some(partition) = self.partitions.get_mut(&at) else {
                self.housekeeping.busy.extend(self.lent.contains_key(&at).then_some(at));
                continue;
            };
            self.io.progressed();
            self.io.report_observers(at, partition.replica().current_observers());
            partition.keep_flaws(&mut self.io);
            if partition.retry_flush() {
                self.touched.insert(at);
            }
            self.housekeeping.gauges.take_out(partition.counted());
            self.housekeeping.gauges.add(partition.count());
            if self.io.has_many_flushes() || !partition.become_idle(&mut self.io) {
                self.housekeeping.busy.push(at);
            }
        }
    }

    fn retention_interval(&self) -> Millis {
        let interval = self.image.config_number(ConfigResource::Broker(self.me), "retention.check.interval.ms");
        interval.unwrap_or(limits::CHECKPOINT_MS)
    }

    /// The wall time by which records are deleted and compacted.
    fn expiry_time(&mut self, now: Now) -> ExpiryTime {
        let (wall, arrival) = (self.io.wall_ms(), self.io.arrival());
        let clock = &mut self.housekeeping.clock;
        clock.take(self.image.cluster.clock.as_ref(), now.at);
        clock.follow(arrival.earliest, arrival.latest, now.at);
        ExpiryTime { ms: wall.min(arrival.earliest.saturating_add(limits::CLOCK_TOLERANCE_MS)), gaps: clock.gaps() }
    }

    fn retain(&mut self, now: Now) {
        let believed = self.expiry_time(now);
        let unbelieved = self.io.wall_ms().saturating_sub(believed.ms);
        if unbelieved > limits::RETENTION_UNBELIEVED_WARN_MS {
            tracing::warn!(
                unbelieved_ms = unbelieved,
                "the wall clock is ahead of the controllers': retention does not go by it"
            );
        }
        let (mut needs, mut configs, mut notices) = (Vec::new(), BTreeMap::new(), Vec::new());
        for (at, partition) in self.partitions.iter_mut() {
            self.io.progressed();
            let config = configs.entry(at.topic).or_insert_with(|| self.image.topic_config(at.topic));
            partition.retain(config, believed, now, &mut self.io);
            needs.extend(partition.compaction_need(config, believed).map(|need| (need, *at)));
            if config.compaction.is_some() {
                partition.keep_flaws(&mut self.io);
                notices.extend(partition.compaction_notices(self.io.wall_ms(), now.at));
            }
            self.touched.insert(*at);
        }
        let longest_ms = configs.values().filter_map(|config| config.retention_ms).max().unwrap_or(0);
        let behind = unbelieved.saturating_add(believed.ms.saturating_sub(believed.for_lifetime(longest_ms)));
        metrics::gauge!(RETENTION_UNBELIEVED_MS, "shard" => self.shard.0.to_string()).set(behind as f64);
        self.io.report_compaction(self.shard.0, notices);
        self.compact(needs, now);
    }

    /// Closes every partition. True: all of them cleanly.
    pub fn close(&mut self) -> bool {
        self.purge_before_closing();
        let mut clean = !self.has_lent();
        if let Err(error) = self.data.journal().write_back_all() {
            tracing::error!(%error, "the flush journal could not be written back");
            clean = false;
        }
        let recovered = std::mem::take(&mut self.recovered).into_values().map(|opened| opened.log.close_clean());
        let running = std::mem::take(&mut self.partitions).into_values().map(|partition| partition.stop());
        for result in recovered.chain(running) {
            if let Err(error) = result {
                tracing::error!(%error, "a partition was not closed cleanly");
                clean = false;
            }
        }
        clean
    }
}
