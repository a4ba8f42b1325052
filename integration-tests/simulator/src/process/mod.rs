//! One broker process: a shard over the real cores and log, with the work of its threads done one message at a time.
//!
//! Never: knows the world's time or draws a random number. What takes time is asked for and comes back as a message.

mod backup;
mod coordinators;
mod life;
mod links;
mod look;
mod markers;
mod retention;
mod room;
mod serve;
mod time;

pub(super) use self::backup::BackupOrder;
use self::coordinators::Coordinators;
pub(super) use self::coordinators::partition_of_name;
use self::links::LinkShell;
pub(super) use self::links::{CopyRequest, CopyResponse, PEER};
use self::markers::MarkerWork;
pub(super) use self::markers::OLD_PRODUCER;
use super::buggify::Point;
use super::clock::Clock;
use super::expiry::Expiry;
use super::laws::{Law, Laws};
use super::node::{ROOT, Remembered};
use super::outbox::{Out, Outbox};
use super::sometimes::Sometimes;
use super::told::{Told, Who};
use super::wire::{Answer, Attempt, Question, ToBroker, Wish};
use broker_engine::disk::checkpoints::Checkpoints;
use broker_engine::disk::recovery::{recover, recover_keeping};
use broker_engine::disk::restart_state::RestartState;
use broker_engine::mailbox::repair::RepairOrder;
use broker_engine::metadata::feed::FeedReader;
use broker_engine::partition::io::{IsrProposal, PartitionInstance};
use broker_engine::shard::core::{CoreParts, ShardCore};
use broker_membership::lifecycle::rejoining::Rejoining;
use broker_membership::lifecycle::state::{Input as LifeInput, Lifecycle};
use broker_replica::effect::LogEndReport;
use broker_replica::input::RequestId;
use broker_replica::{Lease, Now, RoleName};
use controller::decide::command::{AlterPartition, AlterPartitions};
use log::data_dir::{DataDir, Expected, Role};
use log::registry::{Event, Registry};
use log::storage::Storage;
use log::storage::memory::MemStorage;
use log::storage::reserve::{Reserve, ReservedStorage};
use log::{Compaction, FlushJob, Flushed, JournalConfig, Progress, SparesConfig, make_durable};
use protocol::error::ErrorCode;
use protocol::ids::{BrokerEpoch, BrokerId, Millis, TopicPartition};
use protocol::metadata::image::MetadataImage;
use protocol::rpc::pb::metadata::v1::FeedItem;
use protocol::timers::Timers;
pub(super) use serve::value_of;
use serve::{Leaving, Request};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use uuid::Uuid;

/// A journal that takes every small flush and is full soon.
const JOURNAL: JournalConfig = JournalConfig { file_bytes: 16 * 1024, least_jobs: 1, range_bytes: 4 * 1024 };

/// Every segment that is dropped is written over.
const SPARES: SparesConfig = SparesConfig { bytes: 1 << 20, least_bytes: 1 };

/// As much smaller than a broker's reserve as the logs are here.
const RESERVE_BYTES: u64 = 2 << 20;

/// A slow compaction takes several steps for each segment.
const COMPACTION_STEP_BYTES: u64 = 4_096;

/// What a process is started with.
#[derive(Debug, Clone, Copy)]
pub(super) struct Setup {
    pub(super) id: BrokerId,
    pub(super) life: u64,
    pub(super) timers: Timers,
    pub(super) incarnation: Uuid,
    pub(super) clock: Clock,
    pub(super) buggify: u64,
    /// The cluster is one of two with a link, or has a backup. Its applications are outside of it.
    pub(super) is_linked: bool,
    /// A start keeps the last writes that it cannot read.
    pub(super) keeps_last_writes: bool,
    pub(super) has_reserve: bool,
    /// The shard lends partitions to another thread.
    pub(super) lends: bool,
    /// Reads make leader checks.
    pub(super) checks_ends: bool,
    /// Some batches have wrong timestamps.
    pub(super) misdates: bool,
    /// The idempotent producer's batches are compared with the rules of their topics, and some lack keys.
    pub(super) breaks_rules: bool,
    pub(super) expiry: Option<Expiry>,
}

/// Where the feed of this process comes from.
#[derive(Debug, Default)]
pub(super) struct FeedState {
    /// Which controller.
    pub(super) source: usize,
    /// Counts streams; an item of an earlier one is dropped.
    pub(super) stream: u64,
    reader: FeedReader,
    /// Items that came and were not taken yet.
    held: Vec<FeedItem>,
}

#[derive(Debug)]
pub(super) struct Process {
    pub(super) setup: Setup,
    time: time::KnownTime,
    data: Arc<DataDir>,
    reserve: Arc<Reserve>,
    waiting: room::Waiting,
    remembered: Arc<Remembered>,
    registry: Registry,
    restart_state: RestartState,
    /// Partitions that an earlier process has set aside, and that have no new log in the registry yet.
    set_aside: BTreeSet<log::registry::PartitionKey>,
    pub(super) claimed: BrokerEpoch,
    pub(super) admissible: bool,
    lifecycle: Lifecycle,
    pub(super) rejoining: Rejoining,
    /// The image holds a formed cluster: registration may begin.
    may_register: bool,
    lease: Lease,
    pub(super) feed: FeedState,
    core: ShardCore<Outbox>,
    requests: BTreeMap<RequestId, Request>,
    next_request: u64,
    flushes: BTreeMap<u64, (PartitionInstance, FlushJob)>,
    next_flush: u64,
    /// Flushes that are done and of which nobody has heard.
    flushed: BTreeMap<u64, (PartitionInstance, Flushed)>,
    /// Compactions under way, and whether each waits for its log to switch to the new segment.
    compactions: Vec<(PartitionInstance, Compaction, bool)>,
    leaving: BTreeMap<u64, Leaving>,
    next_leaving: u64,
    groups: Coordinators<groups::Coordinator>,
    transactions: Coordinators<transactions::Coordinator>,
    marking: MarkerWork,
    pub(super) links: LinkShell,
    /// How many producer ids this process has given out.
    given_ids: i64,
    /// The disk has no room for records at present.
    pub(super) full: bool,
    /// How often logs were truncated or reset here.
    truncations: u64,
    /// Segments and truncations of each log, as last seen.
    shapes: BTreeMap<TopicPartition, (usize, u64)>,
    pub(super) retention: retention::Retention,
    /// Partitions that the present turn touched.
    pub(super) touched: BTreeSet<TopicPartition>,
    /// Flushes begun in this turn; the world says when they run.
    pub(super) started: Vec<u64>,
    /// Flushes that are done, with their partitions; the world says when they are heard of.
    pub(super) finished: Vec<(u64, TopicPartition)>,
    /// Answers that leave later; the world says when.
    pub(super) delayed: Vec<u64>,
    /// Answers that left in this turn.
    pub(super) answers: Vec<(u64, Answer)>,
    /// What partitions asked for in this turn and the world must carry.
    pub(super) outgoing: Vec<Out>,
    pub(super) wishes: Vec<Wish>,
    pub(super) seen: Vec<Sometimes>,
}

fn open_data(setup: Setup, disk: &MemStorage) -> Result<(Arc<DataDir>, Arc<Reserve>), String> {
    let mut storage: Arc<dyn Storage> = Arc::new(disk.clone());
    let reserve = Reserve::new(storage.clone(), Path::new(ROOT).join("reserve"), RESERVE_BYTES);
    if setup.has_reserve {
        // A broker starts without a reserve that it cannot read.
        reserve.adopt().ok();
        storage = Arc::new(ReservedStorage::new(storage, reserve.clone()));
    }
    let expected = Expected { cluster_id: None, node_id: setup.id.0, role: Role::Broker };
    let data = DataDir::open(storage, Path::new(ROOT), &expected).map_err(|error| error.to_string())?;
    Ok((Arc::new(data.with_journal(JOURNAL).with_spares(SPARES)), reserve))
}

impl Process {
    /// A start: locks and recovers the data directory, as a broker does before it opens a socket.
    pub(super) fn start(setup: Setup, disk: &MemStorage, remembered: Arc<Remembered>) -> Result<Self, String> {
        let id = setup.id;
        let text = |e: &dyn std::fmt::Display| Law::SoundDisksStart.broken(format!("broker {id} cannot start: {e}"));
        let (data, reserve) = open_data(setup, disk).map_err(|e| text(&e))?;
        let mut restart_state = broker_engine::disk::recovery::read_restart_state(&data).map_err(|e| text(&e))?;
        let mut registry = Registry::open(data.storage(), &data.registry_dir()).map_err(|e| text(&e))?;
        let set_aside = registry.iter().filter(|(_, entry)| entry.set_aside).map(|(key, _)| *key).collect();
        let recover = if setup.keeps_last_writes { recover_keeping } else { recover };
        let found = recover(&data, &mut registry, &*remembered, 1).map_err(|e| text(&e))?;
        restart_state.found = found.found;
        let mut seen = Vec::new();
        if restart_state.clean.is_some() {
            seen.push(Sometimes::CleanRestart);
        }
        if found.partitions.values().any(|opened| opened.damaged) {
            seen.push(Sometimes::DamageFound);
        }
        let source = usize::try_from(id.0).unwrap_or(0);
        let (recovered, slots) = (found.partitions, Arc::new(AtomicU32::new(1)));
        let parts = CoreParts { shard: (0, 1), me: id, data: data.clone(), recovered, slots };
        Ok(Self {
            setup,
            time: time::KnownTime::default(),
            data,
            reserve,
            waiting: room::Waiting::default(),
            remembered,
            registry,
            restart_state,
            set_aside,
            claimed: BrokerEpoch(0),
            admissible: false,
            lifecycle: Lifecycle::new(setup.timers),
            rejoining: Rejoining::default(),
            may_register: false,
            lease: Lease::NONE,
            feed: FeedState { source, ..FeedState::default() },
            core: ShardCore::new(
                parts,
                Outbox { mends: Point::DamageIsMended.is_on(setup.buggify), lends: setup.lends, ..Outbox::new() },
                0,
            ),
            requests: BTreeMap::new(),
            next_request: 0,
            flushes: BTreeMap::new(),
            next_flush: 0,
            flushed: BTreeMap::new(),
            compactions: Vec::new(),
            leaving: BTreeMap::new(),
            next_leaving: 0,
            groups: Coordinators::default(),
            transactions: Coordinators::default(),
            marking: MarkerWork::default(),
            links: LinkShell::default(),
            given_ids: 0,
            full: false,
            truncations: 0,
            shapes: BTreeMap::new(),
            retention: retention::Retention::new(disk),
            touched: BTreeSet::new(),
            started: Vec::new(),
            finished: Vec::new(),
            delayed: Vec::new(),
            answers: Vec::new(),
            outgoing: Vec::new(),
            wishes: vec![Wish::Follow],
            seen,
        })
    }

    pub(super) fn who(&self) -> Who {
        Who { id: self.setup.id, life: self.setup.life }
    }

    /// The image that it has applied.
    pub(super) fn image(&self) -> &MetadataImage {
        self.core.image()
    }

    fn is(&self, point: Point) -> bool {
        point.is_on(self.setup.buggify)
    }

    fn now(&self, now: Millis) -> Now {
        Now { at: self.setup.clock.shows(now), lease: self.lease }
    }

    /// Tells the shard what the heartbeats say about the disk.
    pub(super) fn set_disk_short(&mut self, is_short: bool) {
        self.core.io.is_short = is_short;
    }

    fn begin_turn(&mut self, now: Millis) {
        self.touched.clear();
        let (wall, credits) = (self.follow_clocks(now), !self.is(Point::CreditsScarce));
        self.full |= self.setup.has_reserve && !self.reserve.is_held();
        let io = &mut self.core.io;
        (io.full, io.wall, io.credits) = (self.full, wall, credits);
    }

    /// Takes one message and does everything that follows from it. `now` is the world's.
    pub(super) fn take(&mut self, message: ToBroker, now: Millis, laws: &mut Laws) -> Result<(), String> {
        self.begin_turn(now);
        match message {
            ToBroker::Wake => {
                self.take_held(now, laws)?;
                self.live(LifeInput::Tick, now);
            }
            ToBroker::ActiveControllerAt(batch_no) => self.live(LifeInput::ActiveControllerAt(batch_no), now),
            ToBroker::Registered(Ok(registered)) => {
                self.admissible = registered.proof_admissible;
                laws.tally.proofs += u64::from(self.admissible);
                self.seen.push(if self.admissible { Sometimes::ProvedRestart } else { Sometimes::UnprovedRestart });
                self.live(LifeInput::Registered { epoch: registered.epoch, rtt_ms: 0 }, now);
            }
            ToBroker::Registered(Err(code)) => {
                self.seen.extend((code == ErrorCode::StaleBrokerView).then_some(Sometimes::StaleRegistration));
                self.live(LifeInput::RegisterFailed(code), now);
            }
            ToBroker::ProofTaken(Ok(())) => self.live(LifeInput::ProofTaken, now),
            ToBroker::ProofTaken(Err(code)) => self.live(LifeInput::ProofFailed(code), now),
            ToBroker::Answer(answer, clock) => {
                self.hear_clock(answer.controller, clock, now);
                self.live(LifeInput::Answer(answer), now);
            }
            ToBroker::Feed { stream, item } => self.fed(stream, item, now, laws)?,
            ToBroker::FeedBroke(stream, _) => self.change_source(stream),
            ToBroker::Partition { at, input, payload, .. } => self.core.receive(at, *input, payload, self.now(now)),
            ToBroker::IsrResult { attempt: Attempt { instance, number }, outcome } => {
                laws.observe(now, &Told::AlterAnswered { who: self.who(), at: instance.at, attempt: number })?;
                let leads = |p: &broker_engine::partition::Partition| matches!(p.replica().role(), RoleName::Leader(_));
                if !self.core.partition(instance.at).is_some_and(leads) {
                    self.seen.push(Sometimes::StaleIsrAnswer);
                }
                self.core.isr_result(instance, number, outcome, self.now(now));
            }
            ToBroker::RunFlush(number) => self.run_flush(number, now),
            ToBroker::Cut(at) => self.cut(at, now),
            ToBroker::HearFlush(number) => {
                if let Some((instance, flushed)) = self.flushed.remove(&number) {
                    self.core.flushed(instance, Ok(flushed), self.now(now));
                }
            }
            ToBroker::Saved(instance, entry) => self.save(instance, entry, now),
            ToBroker::Ask { op, at, ask } => self.ask(op, at, ask, now, laws)?,
            ToBroker::AskGroup(question) => self.ask_coordinator::<groups::Coordinator>(*question, now),
            ToBroker::AskTransactions(question) => {
                self.note_commit(&question, now);
                let request = self.with_permits(question.request);
                self.ask_coordinator::<transactions::Coordinator>(Question { request, ..*question }, now);
            }
            ToBroker::WriteMarkers(call) => self.write_markers(*call, now, laws)?,
            ToBroker::MarkersWritten(answer) => self.markers_written(*answer, now),
            ToBroker::Link(message) => self.take_for_link(*message, now),
            ToBroker::Backup(call, order) => self.take_for_backup(call, *order, now),
            ToBroker::Leave(number) => self.leave(number, now, laws)?,
            ToBroker::Stop => self.live(LifeInput::Stop, now),
        }
        self.run_links(now);
        self.inquire(now, laws)?;
        self.run_coordinators(now, laws)?;
        self.end_turn(now, laws)?;
        self.check_acknowledgements(now);
        self.take_own_answers();
        self.take_answers_for_inquiries();
        self.take_answers_for_links(now);
        Ok(())
    }

    /// When it wants to be woken, on the world's clock.
    pub(super) fn due(&self) -> Millis {
        let due =
            self.core.next_deadline().min(self.housekeeping_at()).min(self.coordinators_due()).min(self.links_due());
        let due = self.lifecycle.next_deadline().map_or(due, |lifecycle| lifecycle.min(due));
        self.setup.clock.when(due)
    }

    fn run_flush(&mut self, number: u64, now: Millis) {
        let Some((instance, job)) = self.flushes.remove(&number) else { return };
        let mut taken =
            if self.is(Point::FlushesTogether) { std::mem::take(&mut self.flushes) } else { BTreeMap::new() };
        taken.insert(number, (instance, job));
        let journal = (!self.is(Point::NoJournal)).then_some(self.data.journal());
        self.seen.extend((journal.is_some() && taken.len() > 1).then_some(Sometimes::FlushedTogether));
        let (waiting, jobs): (Vec<_>, Vec<_>) =
            taken.into_iter().map(|(number, (of, job))| ((number, of), job)).unzip();
        for ((number, instance), outcome) in waiting.into_iter().zip(make_durable(journal, jobs)) {
            match outcome {
                Ok(flushed) if self.is(Point::LateFlushes) => {
                    self.flushed.insert(number, (instance, flushed));
                    self.finished.push((number, instance.at));
                }
                outcome => self.core.flushed(instance, outcome, self.now(now)),
            }
        }
        if let Err(error) = self.data.journal().upkeep() {
            self.core.flushed(instance, Err(error), self.now(now));
        }
    }

    /// The scrubber gives up, so a read that finds damage has its replica replaced.
    pub(super) fn stop_mending(&mut self) {
        self.core.io.mends = false;
    }

    /// Writes a patch and syncs it. False: the log no longer takes it, or the write has failed.
    /// Errors: the sync has failed, and whether the broker stops for that.
    pub(super) fn mend(&mut self, at: TopicPartition, patch: log::Patch) -> Result<bool, (log::LogError, bool)> {
        let (reply, mut answer) = tokio::sync::oneshot::channel();
        self.core.on_repair_order(RepairOrder::Mend(at, patch, reply));
        let Some(written) = answer.try_recv().ok().and_then(Result::ok).flatten() else { return Ok(false) };
        let stops = written.endangers_appends();
        written.sync().map(|()| true).map_err(|error| (error, stops))
    }

    /// Compacts a log at once, or takes one step and leaves the rest to later turns.
    fn compact(&mut self, instance: PartitionInstance, mut compaction: Compaction, mut is_ready: bool, now: Now) {
        let is_slow = self.is(Point::SlowCompaction);
        let outcome = loop {
            if !std::mem::take(&mut is_ready) {
                match compaction.step(if is_slow { COMPACTION_STEP_BYTES } else { u64::MAX }) {
                    Ok(Progress::Working(_)) => {}
                    Ok(Progress::Ready) => is_ready = true,
                    Ok(Progress::Done) => break Ok(()),
                    Err(error) => break Err(error),
                }
            } else if self.core.switch(instance, &mut compaction, now) {
                self.seen.push(Sometimes::SegmentCompacted);
                let is_trimmed = self.core.log_of(instance.at).is_some_and(|log| log.start_offset() > 0);
                self.seen.extend(is_trimmed.then_some(Sometimes::CompactedLogTrimmed));
            } else {
                break Ok(());
            }
            if is_slow {
                self.compactions.push((instance, compaction, is_ready));
                return;
            }
        };
        drop(compaction);
        self.core.compacted(instance, outcome, now);
    }

    /// Ends the turn: housekeeping if it is due, flushes and pushes start, answers leave if the lease still permits.
    fn end_turn(&mut self, now: Millis, laws: &mut Laws) -> Result<(), String> {
        let (moment, who) = (self.now(now), self.who());
        if moment.at >= self.housekeeping_at() {
            self.look_for_room(now);
            self.note_holes(laws);
            self.run_housekeeping(moment);
        }
        for at in self.core.finish_turn(moment) {
            self.touched.insert(at);
            let Some(partition) = self.core.partition(at) else { continue };
            let (segments, truncations) = (partition.log().segments().len(), partition.log().generation());
            let before = self.shapes.insert(at, (segments, truncations)).unwrap_or((segments, 0));
            self.seen.extend((segments > before.0).then_some(Sometimes::SegmentRolled));
            self.seen.extend((truncations > before.1).then_some(Sometimes::Truncation));
            self.truncations += truncations.saturating_sub(before.1);
            if let RoleName::Leader(epoch) = partition.replica().role() {
                laws.follow_leader(who.id, partition, epoch)?;
                laws.observe(now, &Told::Leads { who, at, epoch })?;
            }
        }
        let (mut alters, mut reports) = (Vec::new(), Vec::new());
        for out in std::mem::take(&mut self.core.io.out) {
            match out {
                Out::Reply(at, id, outcome) => self.produced(at, id, outcome, now, laws)?,
                Out::DeleteReply(at, id, outcome) => self.deleted(at, id, outcome, now, laws)?,
                Out::Flush(instance, job) => {
                    self.next_flush += 1;
                    self.flushes.insert(self.next_flush, (instance, *job));
                    self.started.push(self.next_flush);
                }
                Out::Moved(at, checkpoint) => self.remembered.remember(&[(at, checkpoint)]),
                Out::Alter(proposal) => alters.push(proposal),
                Out::Report(at, report) => reports.push((at, report)),
                Out::SetAside(at) => self.record(at, Event::SetAside),
                Out::Removed(at) => self.removed(at),
                Out::Compact(instance, compaction) => self.compact(instance, *compaction, false, moment),
                Out::Fatal(text) => self.wishes.push(Wish::Dead(text)),
                other => self.outgoing.push(other),
            }
        }
        for (instance, compaction, is_ready) in std::mem::take(&mut self.compactions) {
            self.compact(instance, compaction, is_ready, moment);
        }
        // A compaction that has just failed stops the process at once.
        for out in self.core.io.out.extract_if(.., |out| matches!(out, Out::Fatal(_))) {
            if let Out::Fatal(text) = out {
                self.wishes.push(Wish::Dead(text));
            }
        }
        self.want_reports(reports);
        self.want_alters(alters, now, laws)
    }

    fn want_reports(&mut self, reports: Vec<(TopicPartition, LogEndReport)>) {
        if let Some(epoch) = self.epoch().filter(|_| !reports.is_empty()) {
            self.wishes.push(Wish::Report(epoch, reports));
        }
    }

    fn want_alters(&mut self, alters: Vec<IsrProposal>, now: Millis, laws: &mut Laws) -> Result<(), String> {
        let Some(epoch) = self.epoch().filter(|_| !alters.is_empty()) else { return Ok(()) };
        let (who, mut attempts, mut partitions) = (self.who(), Vec::new(), Vec::new());
        for IsrProposal { instance, attempt, leader_epoch, partition_epoch, new_isr: isr } in alters {
            let at = instance.at;
            laws.observe(now, &Told::Proposed { who, at, attempt, partition_epoch, isr: &isr })?;
            attempts.push(Attempt { instance, number: attempt });
            partitions.push(AlterPartition { at, leader_epoch, partition_epoch, isr });
        }
        self.wishes.push(Wish::Alter(AlterPartitions { broker: who.id, epoch, partitions }, attempts));
        Ok(())
    }
}
