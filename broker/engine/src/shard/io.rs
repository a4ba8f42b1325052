//! A shard's I/O in a real broker: open requests, replication streams, and the services that all shards share. Every
//! request given to a replica has one entry here until it is answered, exactly once. An answer that needs a lease is
//! checked against it when it is sent.

use log::registry::Event;
use log::retention::Arrival;
use log::{Compaction, FlushJob, Prefetch};
use parking_lot::Mutex;
use protocol::error::{ApiError, ErrorCode, Hint};
use protocol::ids::{BrokerId, Millis, TopicPartition};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::Writing;
use protocol::vitals::Load;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use transport::channel::Dialer;
use transport::{clock, machine};

use super::core::CoreIo;
use super::followers::Followers;
use super::leaders::Leaders;
use super::waiters::Waiters;
use crate::disk::checkpoints::{Changes, CheckpointWriter};
use crate::disk::compactor::Compactor;
use crate::disk::damage::KnownDamage;
use crate::disk::flush_pool::FlushPool;
use crate::disk::prefetch::Prefetches;
use crate::disk::registry_writer::RegistryWriter;
use crate::disk::removal::Remover;
use crate::disk::room::DiskRoom;
use crate::fatal::{Fatal, Halt};
use crate::limits;
use crate::mailbox::ShardSender;
use crate::mailbox::answer::{self, ReplicaState};
use crate::mailbox::message::{Control, Prefetched, ProduceReply, Produced, Refusal};
use crate::metadata::images::Images;
use crate::metrics::{ISR_CHANGES, REASSIGNMENT_BYTES_OUT, ShardMetrics};
use crate::partition::Partition;
use crate::partition::io::{
    IsrProposal, Need, PartitionInstance, PartitionIo, PushedBatches, RegistryEntry, Subscription,
};
use crate::partition::notices::Notice;
use crate::replication::catch_up::Claim;
use crate::replication::copy_throttle::{CopyLanes, CopyRates, CopyThrottle};
use crate::replication::leader::FollowerStream;
use crate::replication::memory::ReplicationMemory;
use crate::replication::outbox::Released;
use crate::shard::controller_queue::ControllerQueue;
use crate::time::lease_cell::LeaseCell;
use crate::time::wall_clock::WallClock;
use crate::vitals::Monitor;
use crate::vitals::discardable::DeletedTopic;
use crate::vitals::progress::Progress;
use broker_replica::Checkpoint;
use broker_replica::effect::{LogEndReport, ProduceOutcome, ToLeader};
use broker_replica::foreign::LinkView;
use broker_replica::input::{RequestId, ToFollower};
use broker_replica::lease::{Guard, Lease, Now};
use broker_replica::read::{ReadRefusal, WireState};

#[derive(Debug)]
pub(super) enum Open {
    Produce {
        reply: ProduceReply,
        objection: Option<Box<Refusal>>,
        budget: OwnedSemaphorePermit,
        began: Millis,
        bytes: u64,
    },
    Delete(oneshot::Sender<Result<(u64, ReplicaState), ApiError>>),
    Mirror(oneshot::Sender<Result<u64, ApiError>>),
    LeaderCheck(oneshot::Sender<Result<u64, ApiError>>),
}

#[derive(Debug)]
pub(super) struct ShardIo {
    pub(super) services: Services,
    pub(super) shard: ShardSender,
    image: Arc<MetadataImage>,
    open: BTreeMap<RequestId, Open>,
    next_request: u64,
    pub(super) followers: Followers,
    pub(super) leaders: Leaders,
    pub(super) waiters: Waiters,
    /// Waiting `read_committed` readers.
    pub(super) stable_waiters: Waiters,
    checkpoints: Changes,
    checkpoint_at: Millis,
    copy_rates: CopyRates,
    pub(super) copy_turns: CopyLanes,
    claim: Option<Claim>,
    /// Streams with position updates that wait to piggyback on a batch.
    advancing: BTreeMap<u64, Arc<FollowerStream>>,
    advances_due: Option<Millis>,
    /// The time between two looks at them.
    advance_pause: Millis,
    pub(super) metrics: ShardMetrics,
    /// Partitions here that have a stalled transaction, as counted last.
    stalled: u64,
    pub(super) progress: Progress,
    /// Partitions that have current observers. Those without any never take the lock of the shared list.
    observed: BTreeSet<TopicPartition>,
    prefetches: Prefetches,
    /// Lent partitions take turns, in order.
    cut_turns: Arc<Semaphore>,
    /// The counters that no turn is using. They show a turn that hangs.
    cut_progress: Arc<Mutex<Vec<Progress>>>,
    /// The flushes that this turn has started, and where their outcomes go.
    flushes: Vec<(PartitionInstance, FlushJob)>,
    flushed_to: Arc<ShardSender>,
}

#[derive(Debug, Clone)]
pub struct Services {
    pub me: BrokerId,
    pub images: Arc<Images>,
    pub dialer: Dialer,
    pub lease: LeaseCell,
    pub wall: WallClock,
    pub checkpoints: CheckpointWriter,
    pub flush_pool: FlushPool,
    pub registry: RegistryWriter,
    pub remover: Remover,
    pub compactor: Compactor,
    pub controller: ControllerQueue,
    pub disk: Arc<DiskRoom>,
    /// The number of partitions led here that have a stalled transaction.
    pub stalled: Arc<AtomicU64>,
    pub damage: Arc<KnownDamage>,
    pub copy_throttle: Arc<CopyThrottle>,
    pub replication_memory: Arc<ReplicationMemory>,
    pub vitals: Arc<Monitor>,
    pub halt: Halt,
}

impl ShardIo {
    /// Whether the partition is the log of a coordinator of groups or transactions.
    fn is_coordinated(&self, at: TopicPartition) -> bool {
        self.image.topics.get(at.topic).is_some_and(|topic| topic.is_internal())
    }

    pub(super) fn new(services: Services, shard: ShardSender) -> Self {
        services.compactor.give_way_to(shard.pace.clone());
        Self {
            progress: services.vitals.shards.add(),
            observed: BTreeSet::new(),
            prefetches: Prefetches::default(),
            cut_turns: Arc::new(Semaphore::new(limits::CUTS_PER_SHARD)),
            cut_progress: Arc::default(),
            flushes: Vec::new(),
            flushed_to: Arc::new(shard.clone()),
            services,
            shard,
            image: Arc::default(),
            open: BTreeMap::new(),
            next_request: 0,
            followers: Followers::default(),
            leaders: Leaders::default(),
            waiters: Waiters::default(),
            stable_waiters: Waiters::default(),
            checkpoints: BTreeMap::new(),
            checkpoint_at: 0,
            copy_rates: CopyRates::default(),
            copy_turns: CopyLanes::default(),
            claim: None,
            advancing: BTreeMap::new(),
            advances_due: None,
            advance_pause: limits::ADVANCE_DELAY_MS,
            metrics: ShardMetrics::default(),
            stalled: 0,
        }
    }

    pub(super) fn take_image(&mut self, image: Arc<MetadataImage>) {
        self.copy_rates = CopyRates::default();
        self.services.compactor.set_rate(image.compaction_rate(self.services.me));
        if self.image.is_demoted(self.services.me) && !image.is_demoted(self.services.me) {
            self.services.vitals.link_trial.lock().waive();
        }
        self.image = image;
    }

    /// When copies that the throttle holds back may go on, or positions have waited long enough.
    pub(super) fn next_deadline(&self) -> Option<Millis> {
        self.copy_turns.next().into_iter().chain(self.advances_due).min()
    }

    /// Hands the flushes of this turn to the threads that sync.
    pub(super) fn submit_flushes(&mut self) {
        if !self.flushes.is_empty() {
            self.services.flush_pool.submit(std::mem::take(&mut self.flushes), &self.flushed_to);
        }
    }

    /// Sends the position updates that found no batch to piggyback on in time. Call at the end of a turn.
    pub(super) fn release_advances(&mut self, now: Millis) {
        if self.advancing.is_empty() || now < *self.advances_due.get_or_insert(now + self.advance_pause) {
            return;
        }
        let mut has_sent = false;
        self.advancing.retain(|_, stream| {
            let released = stream.outbox.merge(|merged| merged.release(now));
            has_sent |= released == Released::All;
            released == Released::NotYet
        });
        // While batches keep overtaking the updates, waking up for them is a waste.
        let longer = (2 * self.advance_pause).min(limits::ADVANCE_DELAY_MS_MAX);
        self.advance_pause = if has_sent { limits::ADVANCE_DELAY_MS } else { longer };
        self.advances_due = (!self.advancing.is_empty()).then_some(now + self.advance_pause);
    }

    /// What is due now and then, beside the housekeeping of partitions.
    pub(super) fn run_housekeeping(&mut self, now: Millis) {
        self.leaders.drop_idle();
        self.waiters.allow_sweep();
        self.stable_waiters.allow_sweep();
        if now >= self.checkpoint_at {
            self.checkpoint_at = now + limits::CHECKPOINT_MS;
            self.save_checkpoints();
        }
    }

    pub(super) fn save_checkpoints(&mut self) {
        self.services.checkpoints.write(std::mem::take(&mut self.checkpoints));
    }

    /// Hands the work back to this shard once the prefetch has ended.
    pub(super) fn after_prefetch(&self, prefetch: Prefetch, work: Prefetched) {
        self.prefetches.start(prefetch, work, self.shard.clone());
    }

    pub(super) fn enter(&mut self, open: Open) -> RequestId {
        self.next_request += 1;
        let id = RequestId(self.next_request);
        self.open.insert(id, open);
        id
    }

    /// What every answer about a partition carries.
    pub(super) fn state(&self, known: WireState, lease: Lease) -> ReplicaState {
        ReplicaState {
            broker: self.services.me,
            leader_epoch: known.leader_epoch,
            high_watermark: known.high_watermark,
            last_stable: known.last_stable,
            log_start: known.log_start,
            unleased: !lease.permits(Guard::Lease, clock::now()),
        }
    }

    /// A refusal that concerns a partition, with the leader's address as far as the image knows it.
    pub(super) fn refusal(&self, at: TopicPartition, code: ErrorCode) -> ApiError {
        let error = match code {
            ErrorCode::DiskFull => {
                let why = "its leader has no disk space, quota or file descriptor left for new records";
                ApiError::new(code, format!("partition {at}: {why}"))
            }
            ErrorCode::NotEnoughReplicas if self.is_draining(at) => {
                let why = "its leader has slow links, and takes no records until a follower has caught up";
                ApiError::new(code, format!("partition {at}: {why}"))
            }
            ErrorCode::TopicRestoring => {
                ApiError::new(code, format!("partition {at} is being restored: see `seawall backup status`"))
            }
            ErrorCode::NotBackedUp => {
                let why = "the backup does not have these records yet: see `seawall backup status`";
                ApiError::new(code, format!("partition {at}: {why}"))
            }
            ErrorCode::MessageTooLarge => {
                let limit = format!("{} bytes", self.image.topic_config(at.topic).max_message_bytes);
                let message = format!("partition {at} takes batches of at most {limit}");
                ApiError { field: "batch".into(), limit, ..ApiError::new(code, message) }
            }
            _ => match self.link_reason(at, code) {
                Some(why) => ApiError::new(code, format!("partition {at}: {why}")),
                None => ApiError::new(code, format!("partition {at}")),
            },
        };
        let Some(partition) = self.image.topics.partition(at) else { return error };
        let Some(leader) = partition.leader.and_then(|id| self.image.brokers.get(id)) else { return error };
        // A hint would send the client straight back here, instead of making it ask for metadata.
        if code == ErrorCode::LeaseExpired && leader.id == self.services.me {
            return error;
        }
        error.with_hint(Hint {
            node_id: leader.id.0,
            host: leader.client.host.clone(),
            port: leader.client.port,
            leader_epoch: Some(self.image.shown_leader_epoch(at).0),
        })
    }

    /// Explains a refusal that is due to the partition's link.
    fn link_reason(&self, at: TopicPartition, code: ErrorCode) -> Option<String> {
        let link = self.image.links.of_topic(at.topic)?;
        let (name, state) = (&link.name, link.state.name());
        Some(match code {
            ErrorCode::ReadOnlyMirror => {
                format!("link {name:?} is {state} here, so write to cluster {}", link.peer_cluster)
            }
            ErrorCode::LagBoundReached => {
                let bound = link.terms.max_lag_ms.unwrap_or(0);
                format!("the mirror of link {name:?} has confirmed nothing for {bound} ms, which is its --max-lag")
            }
            ErrorCode::LinkClosed if self.image.links.foreign_log(at).is_waiting => {
                format!("it has yet to follow the failover of link {name:?}")
            }
            ErrorCode::LinkClosed if link.state.takes_writes() => {
                format!("this broker has not opened link {name:?} yet: see `seawall link describe {name}`")
            }
            ErrorCode::LinkClosed | ErrorCode::WrongLinkState => format!("link {name:?} is {state}"),
            _ => return None,
        })
    }

    pub(super) fn read_refusal(&self, at: TopicPartition, refusal: ReadRefusal) -> ApiError {
        match refusal {
            ReadRefusal::Code(code) => self.refusal(at, code),
            ReadRefusal::Diverged { epoch, end } => ApiError {
                message: format!("{at}: the history read so far parts from the leader's at offset {end}"),
                field: "last_fetched_epoch".into(),
                value: epoch.map_or_else(|| "none".into(), |e| e.to_string()),
                limit: end.to_string(),
                ..self.refusal(at, ErrorCode::OffsetOutOfRange)
            },
        }
    }
}

impl PartitionIo for ShardIo {
    fn reply(&mut self, at: TopicPartition, id: RequestId, outcome: ProduceOutcome, known: WireState) {
        let now = self.services.lease.now();
        let (reply, objection, budget, began, bytes) = match self.open.remove(&id) {
            Some(Open::Produce { reply, objection, budget, began, bytes }) => (reply, objection, budget, began, bytes),
            Some(Open::Mirror(reply) | Open::LeaderCheck(reply)) => {
                reply.send(answer::produced(outcome, &now).map_err(|code| self.refusal(at, code))).ok();
                return;
            }
            Some(Open::Delete(_)) | None => return,
        };
        let append_time_ms = match outcome {
            ProduceOutcome::Written { append_time_ms, .. } => append_time_ms,
            ProduceOutcome::Refused(_) => None,
        };
        let outcome = answer::produced(outcome, &now);
        self.metrics.produced(bytes, now.at.saturating_sub(began), outcome.err());
        drop(budget);
        if let Some(refusal) = objection.filter(|refusal| outcome == Err(refusal.error.code)) {
            return reply.refuse(*refusal);
        }
        let base_offset = outcome.map_err(|code| self.refusal(at, code));
        reply.answer(Produced { base_offset, state: Some(self.state(known, now.lease)), append_time_ms });
    }

    fn delete_reply(&mut self, at: TopicPartition, id: RequestId, outcome: Result<u64, ErrorCode>, known: WireState) {
        let Some(Open::Delete(reply)) = self.open.remove(&id) else { return };
        let now = self.services.lease.now();
        let state = self.state(known, now.lease);
        let outcome = answer::deleted(outcome, &now).map(|start| (start, state));
        reply.send(outcome.map_err(|code| self.refusal(at, code))).ok();
    }

    fn to_follower(&mut self, to: Subscription, message: ToFollower) {
        self.followers.answer(to, message);
    }

    fn may_push(&self, to: Subscription) -> bool {
        self.followers.stream(&to).is_some_and(|stream| stream.has_credit())
    }

    fn may_copy(&mut self, to: Subscription, now: Millis) -> bool {
        let limits = self.copy_rates.limits(&self.image, self.services.me, to.at, to.follower);
        let turns = self.copy_turns.of(limits.lane());
        if !turns.may_ask(to.at) {
            return false;
        }
        self.services.copy_throttle.may_copy(limits, now).map_err(|again| turns.held_back(to.at, again)).is_ok()
    }

    fn copied(&mut self, to: Subscription, bytes: usize) {
        let lane = self.copy_rates.limits(&self.image, self.services.me, to.at, to.follower).lane();
        self.services.copy_throttle.copied(lane, bytes);
        self.copy_turns.served(lane);
        metrics::counter!(REASSIGNMENT_BYTES_OUT).increment(bytes as u64);
    }

    fn push(&mut self, to: Subscription, push: PushedBatches) {
        let Some(stream) = self.followers.stream(&to) else { return };
        if push.batches.is_empty() {
            stream.advance(to.number, &push, clock::now());
            self.advancing.entry(stream.id).or_insert_with(|| stream.clone());
            return;
        }
        self.metrics.replicated_out.increment(push.batches.len() as u64);
        stream.push(to.number, &push);
        if let Some(_claim) = self.claim.take() {
            stream.charge(push.batches.len());
        }
    }

    fn claim(&mut self, to: Subscription, bytes: usize) -> bool {
        self.release_claim();
        self.claim = self.followers.stream(&to).and_then(|stream| stream.window.claim(bytes));
        self.claim.is_some()
    }

    fn release_claim(&mut self) {
        self.claim = None;
    }

    fn repair(&mut self, at: TopicPartition, damage: &log::Damage) -> bool {
        self.services.damage.report(at, damage);
        true
    }

    fn repair_if_new(&mut self, at: TopicPartition, damage: &log::Damage) {
        self.services.damage.report_if_new(at, damage);
    }

    fn seeks_patch(&self, at: TopicPartition) -> bool {
        self.services.damage.is_seeking(at)
    }

    fn can_lend(&self) -> bool {
        true
    }

    fn lend(&mut self, mut partition: Box<Partition>) {
        let (turns, shard, halt) = (self.cut_turns.clone(), self.shard.clone(), self.services.halt.clone());
        let (unused, vitals) = (self.cut_progress.clone(), self.services.vitals.clone());
        let cut = move || {
            let progress = unused.lock().pop().unwrap_or_else(|| vitals.disk.add());
            let step = progress.during(|| partition.cut_some());
            unused.lock().push(progress);
            (step, partition)
        };
        tokio::spawn(async move {
            let _turn = turns.acquire().await;
            match machine::blocking(cut).await {
                Ok((step, partition)) => shard.control(Control::Returned(partition, step)),
                Err(error) if error.is_cancelled() => {}
                Err(error) => halt.halt(&Fatal::Invariant(format!("a truncation or rewind: {error}"))),
            }
        });
    }

    fn kept_budget(&self) -> Option<&transport::budget::Budget> {
        Some(&self.services.replication_memory.kept)
    }

    fn can_prefetch(&self) -> bool {
        true
    }

    fn prefetch(&mut self, to: Subscription, prefetch: Prefetch, is_committed: bool) {
        self.after_prefetch(prefetch, Prefetched::Push { to, is_committed });
    }

    fn has_room(&self, at: TopicPartition, need: Need) -> bool {
        let disk = &self.services.disk;
        disk.has_room_for(need) || (self.is_coordinated(at) && disk.has_room_for(Need::Coordination))
    }

    fn is_short_of_room(&self, _: TopicPartition) -> bool {
        self.services.disk.is_short()
    }

    fn wall_ms(&self) -> i64 {
        self.services.wall.time().ms
    }

    fn arrival(&self) -> Arrival {
        self.services.wall.time().arrival()
    }

    fn to_leader(&mut self, at: TopicPartition, leader: BrokerId, message: ToLeader) {
        self.leaders.send(at, leader, message);
    }

    fn flush(&mut self, instance: PartitionInstance, job: FlushJob) {
        self.flushes.push((instance, job));
    }

    fn save(&mut self, instance: PartitionInstance, entry: RegistryEntry) {
        self.services.registry.save(instance, entry, self.shard.clone());
    }

    fn alter(&mut self, proposal: IsrProposal) {
        let members = self.image.topics.partition(proposal.instance.at).map_or(0, |p| p.isr.len());
        let kind = if proposal.new_isr.len() > members { "expand" } else { "shrink" };
        metrics::counter!(ISR_CHANGES, "kind" => kind).increment(1);
        self.services.controller.alter(proposal, &self.shard);
    }

    fn report_log_end(&mut self, at: TopicPartition, report: LogEndReport) {
        self.services.controller.report(at, report);
    }

    fn moved(&mut self, at: TopicPartition, checkpoint: Option<Checkpoint>) {
        match checkpoint {
            Some(checkpoint) => {
                self.checkpoints.insert(at, Some(checkpoint));
                self.stable_waiters.note(at);
            }
            // The leader may have changed, which also concerns `read_committed` readers.
            None => self.stable_waiters.wake(at),
        }
        self.waiters.wake(at);
    }

    fn stable_moved(&mut self, at: TopicPartition) {
        self.stable_waiters.wake(at);
    }

    fn writing(&self, link: &LinkView, at: TopicPartition, _: Millis) -> Writing {
        // Read the clock again: the process may have been paused since the step began.
        link.writing(self.services.lease.topic_permit(link.id, at.topic), clock::now())
    }

    fn fatal(&mut self, fatal: Fatal) {
        self.services.halt.halt(&fatal);
    }
}

impl CoreIo for ShardIo {
    fn take_room(&mut self, at: TopicPartition, need: Need, bytes: usize) -> bool {
        let disk = &self.services.disk;
        disk.take(need, bytes) || (self.is_coordinated(at) && disk.take(Need::Coordination, bytes))
    }

    fn is_draining(&self, at: TopicPartition) -> bool {
        self.services.vitals.is_draining(at)
    }

    fn give_back_room(&mut self, bytes: usize) {
        self.services.disk.give_back(bytes);
    }

    fn has_many_flushes(&self) -> bool {
        self.flushes.len() + self.services.flush_pool.waiting() >= limits::FLUSH_JOBS_BUSY
    }

    fn set_aside(&mut self, at: TopicPartition) {
        self.services.registry.record(at, Event::SetAside);
    }

    fn removed(&mut self, at: TopicPartition) {
        self.services.registry.record(at, Event::Removed);
        self.checkpoints.insert(at, None);
    }

    fn wake_remover(&mut self) {
        self.services.remover.wake();
    }

    fn report_compaction(&mut self, shard: usize, notices: Vec<Notice>) {
        self.services.damage.set_compaction(shard, notices);
    }

    fn count_stalled(&mut self, stalled: u64) {
        let former = std::mem::replace(&mut self.stalled, stalled);
        self.services.stalled.fetch_add(stalled.wrapping_sub(former), Ordering::Relaxed);
    }

    fn compact(&mut self, instance: PartitionInstance, compaction: Compaction) {
        self.services.compactor.submit(instance, compaction, self.shard.clone());
    }

    fn time_after(&self, _: Now) -> Now {
        self.services.lease.now()
    }

    fn progressed(&self) {
        self.progress.part();
    }

    fn report_load(&mut self, at: TopicPartition, load: Option<Load>) {
        self.services.vitals.loads.set(at, load);
        let is_compacted = || self.image.topic_config(at.topic).compaction.is_some();
        let rate = load.map(|load| load.in_bytes_per_second).filter(|rate| *rate > 0 && is_compacted());
        self.services.compactor.set_written(at, rate);
    }

    fn is_disk_short(&self) -> bool {
        self.services.disk.is_short()
    }

    fn report_discardable(&mut self, shard: usize, topics: Option<Vec<DeletedTopic>>) {
        self.services.vitals.discardable.set(shard, topics);
    }

    fn report_observers(&mut self, at: TopicPartition, observers: Vec<(BrokerId, Millis)>) {
        if !observers.is_empty() {
            self.observed.insert(at);
        } else if !self.observed.remove(&at) {
            return;
        }
        self.services.images.current_observers.set(at, observers);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::checkpoints::{Checkpoints, SledCheckpoints};
    use crate::mailbox::watch::Watch;
    use crate::shard::tests::services;
    use crate::tests::{at, data_dir};
    use futures_util::FutureExt;
    use log::storage::memory::MemStorage;
    use protocol::ids::{ControllerId, LeaderEpoch};

    fn io() -> ShardIo {
        ShardIo::new(services(&data_dir(&MemStorage::new())), ShardSender::new().0)
    }

    /// The controller may be right: see [`PartitionIo::arrival`].
    #[test]
    fn the_arrival_time_covers_both_clocks_and_records_are_dated_by_this_brokers() {
        let io = io();
        let (day, own) = (86_400_000, clock::wall_ms());
        io.services.wall.heard(ControllerId(1), true, own + 30 * day, clock::now());
        let arrival = io.arrival();
        assert!(arrival.earliest < own + day && arrival.latest > own + 29 * day, "{arrival:?}");
        assert!(io.wall_ms() < own + day);
    }

    #[tokio::test]
    async fn the_checkpoint_of_a_deleted_log_is_removed() {
        let (dir, mut io) = (tempfile::tempdir().expect("a temporary directory"), io());
        let open = || SledCheckpoints::open(dir.path()).expect("the directory opens");
        let (writer, thread) = CheckpointWriter::start(Box::new(open())).expect("a thread");
        io.services.checkpoints = writer;
        let checkpoint = Checkpoint { high_watermark: 1, epoch: LeaderEpoch(1) };
        io.moved(at(0), Some(checkpoint));
        io.moved(at(1), Some(checkpoint));
        io.save_checkpoints();
        io.removed(at(0));
        io.save_checkpoints();
        drop(io);
        assert!(thread.join().await);
        let stored = open();
        assert_eq!([0, 1].map(|number| stored.recall(at(number))), [None, Some(checkpoint)]);
    }

    #[test]
    fn readers_of_stable_records_are_woken_by_those_and_by_a_new_leader_only() {
        let (mut io, reader) = (io(), Arc::new(Watch::default()));
        let is_woken = |reader: &Watch| reader.woken().now_or_never().is_some();
        let checkpoint = Checkpoint { high_watermark: 1, epoch: LeaderEpoch(1) };
        io.stable_waiters.add(at(0), &Arc::downgrade(&reader));
        io.moved(at(0), Some(checkpoint));
        assert!(!is_woken(&reader), "a transaction is open");
        assert_eq!(reader.take_changed(), [at(0)].into(), "its next answer has the new high watermark");
        io.stable_moved(at(0));
        assert!(is_woken(&reader));
        io.stable_waiters.add(at(0), &Arc::downgrade(&reader));
        io.moved(at(0), None);
        assert!(is_woken(&reader));
    }
}
