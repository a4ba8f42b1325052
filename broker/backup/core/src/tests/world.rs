//! A cluster of two brokers, whose jobs take no time. Topic 1 is `orders`, and its partitions are led by both in turn.

use archive::testing::{MemoryStore, TestHost, batch, block_on, keys, partition};
use archive::{Archive, Moment, Part, Topics, Wanted};
use cuts::Extent;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use protocol::error::{ApiError, ErrorCode};
use protocol::extract::{Extract, ExtractRequest, Position};
use protocol::ids::{BrokerEpoch, BrokerId, HistoryId, LeaderEpoch, Millis, TopicPartition};
use protocol::metadata::backup::{Anchor, Backup, Term};
use protocol::metadata::draft::Fold;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::*;
use protocol::metadata::recovery::next_incarnation;
use protocol::rpc::backup::history_id_bytes;
use protocol::rpc::convert::{topic_id, topic_id_bytes};
use protocol::rpc::pb::archive::v1 as pb;
use protocol::rpc::pb::archivist::v1::BrokerResponse;
use protocol::rpc::pb::archivist::v1::broker_request::Request;
use protocol::rpc::pb::cuts::v1::{CutResponse, PartitionEnd, TopicEnds};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use uuid::Uuid;

use crate::{Archivist, Done, Job, Leader, Logs, Now, Throttle, Tuning, run_store_job, seal, upload};

pub(super) const INTERVAL_MS: Millis = 5_000;
/// A batch of one record has about 80 bytes.
pub(super) const SMALL: Tuning = Tuning {
    pack_bytes: 2_048,
    own_bytes: 1_024,
    read_bytes: 512,
    full_after_ms: 60_000,
    map_cuts: archive::limits::MAP_CUTS_MAX,
    map_section_bytes: archive::limits::MAP_SECTION_BYTES,
    anchor_ms: crate::limits::ANCHOR_MS,
};

pub(super) fn at(number: u32) -> TopicPartition {
    partition(1, number)
}

/// Each batch has one record, unless it is the `head`.
#[derive(Debug, Clone, Default)]
pub(super) struct Log {
    /// The leader epoch of each batch, also of the deleted ones.
    pub(super) epochs: Vec<u32>,
    pub(super) start: u64,
    pub(super) leader_epoch: u32,
    pub(super) forgotten: u64,
    pub(super) deduplicated: u64,
    /// The batches below this offset cannot be read.
    pub(super) damaged_below: u64,
    /// Where a transaction that is still open has begun.
    pub(super) open_from: Option<u64>,
    /// The offset after the last marker.
    pub(super) plain_from: u64,
    /// The offsets whose batches another producer has written.
    pub(super) others: std::ops::Range<u64>,
    pub(super) rewinds: u32,
    /// The offsets of a hole that a salvage has left.
    pub(super) lost: std::ops::Range<u64>,
    pub(super) salvaged_in: u32,
    /// Batches that take the place of the usual ones, by their offsets.
    pub(super) written: BTreeMap<u64, Vec<u8>>,
    /// A batch that takes the place of the first ones.
    pub(super) head: Vec<u8>,
}

impl Log {
    pub(super) fn end(&self) -> u64 {
        self.epochs.len() as u64
    }

    fn batch(&self, offset: u64) -> Vec<u8> {
        let epoch = self.epochs[offset as usize];
        if self.lost.contains(&offset) {
            let mut gap = protocol::batch::gap(offset, offset + 1, epoch);
            if offset + 1 == self.lost.end {
                protocol::batch::set_producer(&mut gap, -1, -1, protocol::batch::Header::END_OF_HOLE);
            }
            return gap;
        }
        let mut bytes = self.written.get(&offset).cloned().unwrap_or_else(|| batch(offset, 1, epoch));
        if self.others.contains(&offset) {
            protocol::batch::set_producer(&mut bytes, 7, 0, 0);
        }
        bytes
    }

    fn batches(&self, from: u64, upto: u64) -> impl Iterator<Item = Vec<u8>> {
        let head_end = protocol::batch::Header::parse(&self.head).map_or(0, |header| header.next_offset());
        let head = (from < head_end.min(upto)).then(|| self.head.clone());
        head.into_iter().chain((from.max(head_end)..upto).map(move |offset| self.batch(offset)))
    }

    fn has(&self, position: Position) -> bool {
        let epoch = position.offset.checked_sub(1).and_then(|last| self.epochs.get(last as usize));
        position.offset <= self.start || (epoch.is_some() && epoch.copied() == position.epoch)
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct AllLogs(pub(super) BTreeMap<TopicPartition, Log>);

impl Logs for AllLogs {
    fn extract(&self, requests: Vec<ExtractRequest>, room: usize) -> BoxFuture<'_, Vec<Result<Extract, ApiError>>> {
        let (mut used, mut answers) = (0, Vec::new());
        for request in requests {
            let (log, mut batches) = (&self.0[&request.at], Vec::new());
            let upto = if request.from < log.start || request.max_bytes == 0 { 0 } else { request.upto.min(log.end()) };
            if request.from < upto.min(log.damaged_below) {
                answers.push(Err(ApiError::new(ErrorCode::Internal, "a bad sector")));
                continue;
            }
            for batch in log.batches(request.from, upto) {
                let is_wanted = batches.is_empty() || batches.len() + batch.len() <= request.max_bytes;
                if !is_wanted || (used > 0 && used + batch.len() > room) {
                    break;
                }
                used += batch.len();
                batches.extend(batch);
            }
            answers.push(Ok(Extract {
                leader_epoch: LeaderEpoch(log.leader_epoch),
                rewinds: log.rewinds,
                log_start: log.start,
                high_watermark: log.end(),
                last_stable: log.open_from.unwrap_or(log.end()),
                log_bytes: 80 * (log.end() - log.start),
                forgotten: log.forgotten,
                salvaged_in: log.salvaged_in,
                deduplicated: log.deduplicated,
                agrees: request.checks.iter().map(|position| log.has(*position)).collect(),
                batches: batches.into(),
                ..Extract::default()
            }));
        }
        Box::pin(std::future::ready(answers))
    }
}

/// An archivist, and the jobs that nobody has done yet.
pub(super) struct Running {
    pub(super) archivist: Archivist,
    pub(super) jobs: VecDeque<Job>,
}

/// A clone shares the store.
#[derive(Clone)]
pub(super) struct World {
    pub(super) image: MetadataImage,
    pub(super) logs: AllLogs,
    pub(super) store: Arc<MemoryStore>,
    pub(super) archive: Archive,
    pub(super) tuning: Tuning,
    pub(super) now: Now,
    /// Every keep that a broker was sent, in order.
    pub(super) keeps: Vec<(TopicPartition, u64)>,
    pub(super) next_term_id: u64,
}

impl World {
    pub(super) fn new(partitions: u32, tuning: Tuning) -> Self {
        let (store, history) = (MemoryStore::new(), HistoryId(Uuid::from_u128(7)));
        let first = pb::History { id: history_id_bytes(history), cluster_id: "test".to_owned(), began_ms: 0 };
        let archive = block_on(Archive::create(store.clone(), keys(1), TestHost::new(1), first, true)).unwrap();
        let logs = AllLogs::default();
        let (image, now) = (MetadataImage::default(), Now { mono: 1_000, wall: 1_000, has_lease: true });
        let mut world = Self { image, logs, store, archive, tuning, now, keeps: Vec::new(), next_term_id: 100 };
        let (cluster_id, metadata_version) = (Uuid::from_u128(9), METADATA_VERSION_MAX);
        world.fold(Fact::ClusterFormed(ClusterFormed { cluster_id, incarnation: 1, metadata_version }));
        world.register(1);
        world.register(2);
        world.create_topic(partitions, 0);
        let store = "far".to_owned();
        world.fold(Fact::BackupSet(Backup { store, history, is_encrypted: true, is_running: true, holds_back: true }));
        world
    }

    pub(super) fn create_topic(&mut self, partitions: u32, created_ms: u64) {
        self.logs = AllLogs((0..partitions).map(|number| (at(number), Log::default())).collect());
        let (topic, name) = (at(0).topic, "orders".to_owned());
        self.fold(Fact::TopicCreated(TopicCreated { topic, name, replication_factor: 2, created_ms }));
        let assignment = |number: u32| {
            let replicas = vec![BrokerId(1 + number % 2), BrokerId(2 - number % 2)];
            Assignment { leader: Some(replicas[0]), isr: replicas.clone(), replicas, ..Assignment::default() }
        };
        let assignments = (0..partitions).map(assignment).collect();
        self.fold(Fact::PartitionsCreated(PartitionsCreated { topic, first: 0, assignments }));
    }

    pub(super) fn fold(&mut self, fact: Fact) {
        self.image.fold(&fact);
        self.image.batch_no = self.image.batch_no.next();
    }

    fn register(&mut self, id: u32) {
        let (broker, epoch, endpoint) = (BrokerId(id), BrokerEpoch(id.into()), Endpoint { host: "h".into(), port: 1 });
        let seen = self.image.brokers.view(broker);
        self.fold(Fact::BrokerRegistered(BrokerRegistered {
            broker,
            epoch,
            process_id: Uuid::from_u128(id.into()),
            internal: endpoint.clone(),
            client: endpoint,
            locality: "eu/dc/r".parse().unwrap(),
            directories: vec![Uuid::from_u128(id.into())],
            min_metadata_version: 1,
            max_metadata_version: METADATA_VERSION_MAX,
            seen,
            proof_admissible: false,
        }));
        self.fold(Fact::BrokerProved(BrokerRef { broker, epoch }));
        self.fold(Fact::BrokerUnfenced(BrokerRef { broker, epoch }));
    }

    pub(super) fn configure(&mut self, resource: ConfigResource, key: &str, value: &str) {
        self.fold(Fact::ConfigSet(ConfigSet { resource, key: key.to_owned(), value: value.to_owned() }));
    }

    pub(super) fn log(&mut self, number: u32) -> &mut Log {
        self.logs.0.get_mut(&at(number)).unwrap()
    }

    pub(super) fn produce(&mut self, number: u32, records: usize) {
        let log = self.log(number);
        log.epochs.resize(log.epochs.len() + records, log.leader_epoch);
    }

    /// Makes the other broker the leader.
    pub(super) fn elect(&mut self, number: u32, is_unclean: bool) {
        let old = self.image.topics.partition(at(number)).unwrap().leader.unwrap();
        let leader = BrokerId(3 - old.0);
        let change = PartitionChange {
            partition: number,
            leader: LeaderChange::Broker(leader),
            isr: is_unclean.then(|| vec![leader]),
            recovery: is_unclean.then_some(RecoveryState::Recovering),
            ..Default::default()
        };
        self.fold(Fact::PartitionsChanged(PartitionsChanged { topic: at(0).topic, changes: vec![change] }));
        self.log(number).leader_epoch += 1;
    }

    /// Begins a term. Its archivist has done nothing yet.
    pub(super) fn begin_term(&mut self, takes_over: bool) -> Running {
        self.next_term_id += 1;
        let (number, id) = (self.image.backup.terms.len() as u64 + 1, self.next_term_id);
        let term = Term { number, id, broker: BrokerId(1), broker_epoch: BrokerEpoch(1), takes_over };
        self.fold(Fact::TermBegan(term));
        Running {
            archivist: Archivist::new(term, self.image.clone(), self.tuning, id, self.now),
            jobs: VecDeque::new(),
        }
    }

    /// Begins a term, and lets it write its first cut.
    pub(super) fn appoint(&mut self) -> Running {
        let mut running = self.begin_term(false);
        self.run(&mut running, 0);
        running
    }

    /// Begins a later incarnation and a term, and waits until that has written its first cut, unless the history goes on meanwhile.
    pub(super) fn recover(&mut self) -> Running {
        self.image.cluster.incarnation = next_incarnation(self.image.cluster.incarnation, 7);
        let mut running = self.begin_term(false);
        self.run(&mut running, INTERVAL_MS + crate::limits::RECOVERY_QUIET_MS);
        running
    }

    /// Does what the controller does if the archivist asks for an anchor.
    pub(super) fn record_anchor(&mut self, running: &Running) {
        if let Some(id) = running.archivist.wanted_anchor().filter(|id| !self.image.backup.has_anchor(*id)) {
            self.fold(Fact::BackupAnchored(Anchor { id, after: self.image.batch_no }));
        }
    }

    /// Runs until everything that is uploaded is anchored.
    pub(super) fn anchor_all(&mut self, running: &mut Running) {
        for _ in 0..2 + crate::limits::ANCHOR_MS / INTERVAL_MS {
            self.record_anchor(running);
            self.round(running);
        }
    }

    pub(super) fn round(&mut self, running: &mut Running) {
        self.run(running, INTERVAL_MS);
    }

    pub(super) fn run(&mut self, running: &mut Running, ms: Millis) {
        running.archivist.set_image(self.image.clone());
        self.run_until(running, ms, |_| false);
    }

    /// Gives the archivist no new image, and stops before a job that matches.
    pub(super) fn run_until(&mut self, running: &mut Running, ms: Millis, stops: fn(&Job) -> bool) {
        let end = self.now.mono + ms;
        loop {
            running.jobs.extend(running.archivist.tick(self.now));
            while let Some(job) = running.jobs.pop_front() {
                if stops(&job) {
                    return running.jobs.push_front(job);
                }
                let done = self.carry_out(job);
                running.jobs.extend(running.archivist.done(done, self.now));
            }
            let next = running.archivist.next_deadline().filter(|next| *next <= end);
            self.now.mono = next.unwrap_or(end).max(self.now.mono);
            self.now.wall = self.now.mono;
            if next.is_none() {
                return;
            }
        }
    }

    pub(super) fn leader<'a>(&'a self, throttle: &'a Throttle) -> Leader<'a> {
        Leader { archive: &self.archive, logs: &self.logs, throttle, tuning: self.tuning }
    }

    pub(super) fn carry_out(&mut self, job: Job) -> Done {
        match job {
            Job::AskBroker { id, to, request } => Done::Broker(id, self.handle_request(to, request.request.unwrap())),
            Job::AskLinks { .. } => panic!("the cluster has no links"),
            Job::Store { id, job } => Done::Store(id, block_on(run_store_job(&self.archive, job))),
        }
    }

    fn handle_request(&mut self, me: BrokerId, request: Request) -> Result<BrokerResponse, ApiError> {
        let (mut response, throttle) = (BrokerResponse::default(), Throttle::default());
        match request {
            Request::Cut(_) => response.cut = Some(self.ends(me)),
            Request::Upload(order) => response.uploaded = Some(block_on(upload(self.leader(&throttle), order))),
            Request::Seal(order) => response.sealed = Some(block_on(seal(self.leader(&throttle), order))?),
            Request::Keep(keep) => {
                for kept in keep.topics {
                    let topic = topic_id(&kept.topic_id)?;
                    for one in kept.partitions {
                        self.keeps
                            .push((TopicPartition { topic, partition: one.partition }, one.stored.unwrap().offset));
                    }
                }
            }
            other => panic!("an archivist does not ask for {other:?}"),
        }
        Ok(response)
    }

    pub(super) fn ends(&self, me: BrokerId) -> CutResponse {
        let end = |at: TopicPartition| {
            let log = &self.logs.0[&at];
            let (last_epoch, leader_epoch) = (log.epochs.last().copied(), log.leader_epoch);
            let (partition, high_watermark, log_start) = (at.partition, log.end(), log.start);
            PartitionEnd {
                partition,
                high_watermark,
                last_epoch,
                log_start,
                leader_epoch,
                is_settled: true,
                plain_from: log.open_from.is_none().then_some(log.plain_from),
                forgotten: None,
                compacted_to: 0,
            }
        };
        let mut ids: Vec<_> = self.logs.0.keys().map(|at| at.topic).collect();
        ids.dedup();
        let led = |id| self.image.topics.led_by(me).filter(|at| at.topic == id).map(end).collect();
        let topics =
            ids.into_iter().map(|id| TopicEnds { topic_id: topic_id_bytes(id), partitions: led(id) }).collect();
        let extent = Extent::of_backup(&self.image).fingerprint();
        CutResponse { batch_no: self.image.batch_no.0, topics, extent, ..Default::default() }
    }

    /// The batches that the logs have now. Empty partitions are left out.
    pub(super) fn records(&self) -> BTreeMap<TopicPartition, Vec<u8>> {
        let logs = self.logs.0.iter().filter(|(_, log)| log.start < log.end());
        let all = |log: &Log| log.batches(log.start, log.end()).flatten().collect::<Vec<u8>>();
        logs.map(|(at, log)| (*at, archive::records_from(&all(log), log.start).unwrap().into_owned())).collect()
    }

    /// Likewise for a restore of `orders` to this moment.
    pub(super) fn restored(&self, moment: Moment) -> BTreeMap<TopicPartition, Vec<u8>> {
        let topics = Topics::Named(vec!["orders".to_owned()]);
        let chosen = block_on(self.archive.choose(&Wanted { moment, topics, groups: true, inexact: false })).unwrap();
        let from = chosen.spans.keys().map(|at| (*at, 0)).collect();
        let mut records = BTreeMap::<_, Vec<u8>>::new();
        for part in block_on(self.archive.records(&chosen, &from, false).collect::<Vec<_>>()) {
            let Part::Piece(piece) = part.unwrap() else { panic!("nothing was to be skipped") };
            records.entry(piece.at).or_default().extend_from_slice(&piece.batches);
        }
        records
    }

    pub(super) fn newest_cut(&self) -> u64 {
        block_on(self.archive.newest_cut()).unwrap().unwrap()
    }

    /// The copy of a partition in the newest cut.
    pub(super) fn copy(&self, number: u32) -> pb::Copy {
        block_on(self.archive.load(self.newest_cut())).unwrap().row(at(number)).unwrap().copy.clone().unwrap()
    }

    /// The newest cut restores what the logs have, and all cuts are one chain without damage.
    #[track_caller]
    pub(super) fn assert_backed_up(&self) {
        assert!(self.restored(Moment::Cut(self.newest_cut())) == self.records(), "the newest cut has other records");
        let verified = block_on(self.archive.verify(true, &|_| {})).unwrap();
        assert!(verified.damage.is_empty() && verified.harmless.is_empty(), "{verified:?}");
    }

    /// The kinds of the problems that the archivist reports.
    pub(super) fn problems(&self, running: &Running) -> Vec<String> {
        running.archivist.report(self.now).problems.into_iter().map(|problem| problem.kind).collect()
    }

    /// Why the archivist has halted.
    #[track_caller]
    pub(super) fn halted(&self, running: &Running) -> String {
        let mut report = running.archivist.report(self.now);
        assert_eq!((self.problems(running), report.rpo_ms), (vec![crate::HALTED.to_owned()], None));
        report.problems.remove(0).message
    }
}
