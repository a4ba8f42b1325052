//! A planner between model logs, with a network that has delay, bandwidth and faults. Every millisecond, it checks that
//! the budget covers all the records that are really in memory.

use broker_engine::mailbox::message::{SourceEnd, StoredBatch};
use bytes::Bytes;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{LinkId, Millis, TopicId, TopicPartition};
use protocol::metadata::links::PeerKind;
use protocol::rpc::pb::links::v1::CopyState;
use protocol::testing::Rng;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use uuid::Uuid;

use super::logs::{LocalLog, SourceLog};
use crate::limits::{COPY_BUDGET_BYTES, POLL_SILENCE_MS};
use crate::planner::{Append, Ask, Assignment, Done, Effect, Fetch, Fetched, JobId, Lane, Origin, Outcome};
use crate::planner::{Inherit, Planner, Question, Status};

pub(super) const LINK: LinkId = LinkId(Uuid::from_u128(1));
pub(super) const KINDS: [PeerKind; 2] = [PeerKind::Seawall, PeerKind::Kafka];
const COMMIT_MS: Millis = 10;

pub(super) fn at(partition: u32) -> TopicPartition {
    TopicPartition { topic: TopicId(Uuid::from_u128(7)), partition }
}

#[derive(Debug, Default)]
pub(super) struct Network {
    pub(super) round_trip_ms: Millis,
    /// Shared by all connections.
    pub(super) bytes_per_ms: usize,
    /// What one connection carries in a round trip.
    pub(super) send_buffer: Option<usize>,
    pub(super) jitter_ms: usize,
    pub(super) loses_one_in: Option<usize>,
    pub(super) silent: BTreeSet<u32>,
    /// The fetch from this offset takes four seconds longer.
    pub(super) late_offset: Option<u64>,
    free_at: f64,
}

enum Event {
    /// A question reaches the source.
    Asked(Ask),
    Done(JobId, Done),
    Committed(Append),
}

/// The reserved part of a response, for as long as any of its records exist.
struct Live(Arc<AtomicUsize>, usize);

impl Drop for Live {
    fn drop(&mut self) {
        self.0.fetch_sub(self.1, Ordering::Relaxed);
    }
}

struct Tracked {
    records: Bytes,
    _live: Arc<Live>,
}

impl AsRef<[u8]> for Tracked {
    fn as_ref(&self) -> &[u8] {
        &self.records
    }
}

pub(super) struct World {
    pub(super) now: Millis,
    pub(super) planner: Planner,
    pub(super) origin: Origin,
    pub(super) counts_losses: bool,
    pub(super) throttle: Option<u64>,
    pub(super) sources: BTreeMap<TopicPartition, SourceLog>,
    pub(super) locals: BTreeMap<TopicPartition, LocalLog>,
    /// What every source remembers of deleted batches.
    pub(super) deleted: Vec<StoredBatch>,
    /// The test has to answer it.
    pub(super) inheriting: Option<Inherit>,
    pub(super) source_end: Option<SourceEnd>,
    pub(super) network: Network,
    pub(super) rng: Rng,
    pub(super) requests: usize,
    pub(super) sent_bytes: usize,
    pub(super) most_held: usize,
    events: BTreeMap<(Millis, usize), Event>,
    event_count: usize,
    /// Polls that wait for records, with their deadlines.
    parked: Vec<(Millis, Ask)>,
    stuck: Vec<Append>,
    busy: BTreeMap<JobId, (Option<u32>, Lane)>,
    live: Arc<AtomicUsize>,
    has_input: bool,
    has_news: bool,
}

impl World {
    /// Two clusters with 1 Gbit/s and round trips of 150 ms between them.
    pub(super) fn new(kind: PeerKind, seed: u64) -> Self {
        Self {
            now: 1_000_000,
            planner: Planner::default(),
            origin: Origin { peer: "east".into(), cluster: "c".into(), kind, turn: 1, copies: true },
            throttle: None,
            counts_losses: false,
            sources: BTreeMap::new(),
            locals: BTreeMap::new(),
            deleted: Vec::new(),
            inheriting: None,
            source_end: None,
            network: Network { round_trip_ms: 150, bytes_per_ms: 125_000, ..Network::default() },
            rng: Rng::new(seed),
            requests: 0,
            sent_bytes: 0,
            most_held: 0,
            events: BTreeMap::new(),
            event_count: 0,
            parked: Vec::new(),
            stuck: Vec::new(),
            busy: BTreeMap::new(),
            live: Arc::default(),
            has_input: false,
            has_news: false,
        }
    }

    /// Adds a partition with empty logs, which this broker of the source leads.
    pub(super) fn add(&mut self, partition: u32, broker: u32) -> &mut SourceLog {
        self.locals.insert(at(partition), LocalLog::default());
        self.sources.entry(at(partition)).or_insert_with(|| SourceLog::on(broker))
    }

    pub(super) fn source(&mut self, partition: u32) -> &mut SourceLog {
        self.has_news = true;
        self.sources.get_mut(&at(partition)).unwrap()
    }

    pub(super) fn local(&mut self, partition: u32) -> &mut LocalLog {
        self.locals.get_mut(&at(partition)).unwrap()
    }

    /// Tells the planner what a new image would.
    pub(super) fn assign(&mut self) {
        let partitions = self.locals.iter().map(|(at, local)| (*at, local.led)).collect();
        let assignment = Assignment {
            origin: self.origin.clone(),
            counts_losses: self.counts_losses,
            throttle: self.throttle,
            partitions,
        };
        let assignments = (!self.locals.is_empty()).then_some((LINK, assignment));
        self.planner.assign(&assignments.into_iter().collect(), self.now);
        self.has_input = true;
    }

    pub(super) fn reconnect(&mut self) {
        self.planner.reconnect();
        self.has_input = true;
    }

    pub(super) fn status(&self, partition: u32) -> &Status {
        self.planner.status(LINK, at(partition)).unwrap()
    }

    pub(super) fn lag(&self, partition: u32) -> u64 {
        self.sources[&at(partition)].high_watermark().saturating_sub(self.locals[&at(partition)].end)
    }

    pub(super) fn is_in_sync(&self, partition: u32) -> bool {
        self.lag(partition) == 0 && self.status(partition).state == CopyState::Agrees
    }

    pub(super) fn copied_bytes(&self) -> usize {
        self.locals.values().map(|local| local.bytes).sum()
    }

    pub(super) fn run(&mut self, ms: Millis) {
        (0..ms).for_each(|_| self.step());
    }

    #[track_caller]
    pub(super) fn run_until(&mut self, within_ms: Millis, holds: impl Fn(&Self) -> bool) {
        let deadline = self.now + within_ms;
        while !holds(self) {
            let first = self.locals.keys().take(8).map(|at| (self.locals[at].end, self.planner.status(LINK, *at)));
            assert!(self.now < deadline, "not within {within_ms} ms: {:?}", first.collect::<Vec<_>>());
            self.step();
        }
    }

    fn step(&mut self) {
        self.now += 1;
        let has_news = std::mem::take(&mut self.has_news);
        for (deadline, ask) in std::mem::take(&mut self.parked) {
            if has_news || deadline <= self.now {
                self.serve(ask, deadline);
            } else {
                self.parked.push((deadline, ask));
            }
        }
        while let Some(entry) = self.events.first_entry().filter(|entry| entry.key().0 <= self.now) {
            match entry.remove() {
                Event::Asked(ask) => {
                    let wait_ms = if let Question::Fetch(fetch) = &ask.question { fetch.max_wait_ms } else { 0 };
                    self.serve(ask, self.now + wait_ms);
                }
                Event::Done(id, done) => self.deliver(id, done),
                Event::Committed(append) => self.deliver(append.id, Done::Committed),
            }
        }
        if std::mem::take(&mut self.has_input) || self.planner.next_deadline().is_some_and(|at| at <= self.now) {
            self.planner.effects(self.now).into_iter().for_each(|effect| self.carry_out(effect));
            assert!(self.planner.next_deadline().is_none_or(|at| at > self.now), "the planner would spin");
        }
        let (live, held) = (self.live.load(Ordering::Relaxed), self.planner.held_bytes());
        assert!(live <= held && held <= COPY_BUDGET_BYTES, "{live} bytes are in memory, and {held} in the budget");
        self.most_held = self.most_held.max(held);
    }

    pub(super) fn deliver(&mut self, id: JobId, done: Done) {
        self.busy.remove(&id);
        self.planner.done(id, done, self.now);
        self.has_input = true;
    }

    fn after(&mut self, ms: Millis, event: Event) {
        self.event_count += 1;
        self.events.insert((self.now + ms, self.event_count), event);
    }

    fn carry_out(&mut self, effect: Effect) {
        match effect {
            Effect::Ask(ask) => {
                let line = (ask.broker, ask.lane);
                assert!(self.busy.values().all(|other| *other != line), "two requests on {line:?}");
                self.busy.insert(ask.id, line);
                self.requests += 1;
                self.after(self.network.round_trip_ms / 2, Event::Asked(ask));
            }
            Effect::Disconnect(_) => {
                let abandoned = std::mem::take(&mut self.busy);
                self.parked.clear();
                self.events.retain(|_, event| match event {
                    Event::Asked(_) => false,
                    Event::Done(id, _) => !abandoned.contains_key(id),
                    Event::Committed(_) => true,
                });
            }
            Effect::Shape { id, at } => self.after(1, Event::Done(id, Done::Shape(self.locals[&at].shape()))),
            Effect::Sample { id, request } => {
                self.after(1, Event::Done(id, self.locals[&request.at].sample(request.from)))
            }
            Effect::SourceEnd { found, .. } => self.source_end = Some(found),
            Effect::Inherit(inherit) => self.inheriting = Some(inherit),
            Effect::Append(append) => {
                assert!(self.origin.copies);
                let local = self.locals.get_mut(&append.at).unwrap();
                local.append(&append, &self.sources[&append.at]);
                if local.is_stuck {
                    self.stuck.push(append);
                } else {
                    self.after(COMMIT_MS, Event::Committed(append));
                }
            }
        }
    }

    fn serve(&mut self, ask: Ask, deadline: Millis) {
        let is_silent = ask.broker.is_some_and(|broker| self.network.silent.contains(&broker));
        if is_silent || self.network.loses_one_in.is_some_and(|n| self.rng.one_in(n)) {
            let failed = Done::Failed(ApiError::new(ErrorCode::PeerUnreachable, "no answer"));
            return self.after(if is_silent { POLL_SILENCE_MS } else { 100 }, Event::Done(ask.id, failed));
        }
        let (mut bytes, mut delay_ms) = (0, self.network.round_trip_ms / 2);
        let done = match &ask.question {
            Question::Leaders(_) => {
                Done::Leaders(self.sources.iter().map(|(at, log)| (*at, Some(log.leader))).collect())
            }
            Question::Starts(wanted) => {
                Done::Starts(wanted.iter().map(|(at, _)| (*at, self.sources[at].start)).collect())
            }
            Question::Fetch(fetch) => {
                let Some((fetched, read)) = self.read(&ask, fetch, self.now < deadline) else {
                    return self.parked.push((deadline, ask));
                };
                bytes = read;
                if self.network.late_offset.take_if(|late| fetch.partitions[0].offset >= *late).is_some() {
                    delay_ms += 4_000;
                }
                Done::Fetched(fetched)
            }
        };
        let network = &mut self.network;
        network.free_at = network.free_at.max(self.now as f64) + bytes as f64 / network.bytes_per_ms as f64;
        let round_trips = network.send_buffer.map_or(0, |buffer| bytes.saturating_sub(1) / buffer) as u64;
        delay_ms += (network.free_at.ceil() as u64 - self.now).max(round_trips * network.round_trip_ms);
        delay_ms += self.rng.below(network.jitter_ms + 1) as u64;
        self.sent_bytes += bytes;
        self.after(delay_ms, Event::Done(ask.id, done));
    }

    /// The response and its bytes. None: there is nothing to say yet.
    fn read(&self, ask: &Ask, fetch: &Fetch, may_wait: bool) -> Option<(Fetched, usize)> {
        let (mut fetched, mut bytes, mut has_error) = (Fetched::default(), 0, false);
        // Sessions rotate their partitions.
        let (back, front) =
            fetch.partitions.split_at(if ask.lane == Lane::Poll { self.requests % fetch.partitions.len() } else { 0 });
        for wanted in front.iter().chain(back) {
            let room = fetch.max_bytes.saturating_sub(bytes).min(wanted.max_bytes.unwrap_or(usize::MAX));
            let answer = self.sources[&wanted.at].read(self.origin.kind, ask.broker.unwrap(), wanted, room, bytes == 0);
            match &answer.outcome {
                Outcome::Records(records) => bytes += records.len(),
                _ => has_error = true,
            }
            fetched.deleted.extend(wanted.wants_deleted_batches().then(|| (wanted.at, self.deleted.clone())));
            fetched.salvaged_in.insert(wanted.at, self.sources[&wanted.at].salvaged_in);
            fetched.partitions.insert(wanted.at, answer);
        }
        if may_wait && bytes == 0 && !has_error {
            return None;
        }
        let live = Arc::new(Live(self.live.clone(), bytes.min(fetch.reserved_bytes)));
        self.live.fetch_add(live.1, Ordering::Relaxed);
        for answer in fetched.partitions.values_mut() {
            if let Outcome::Records(records) = &mut answer.outcome {
                *records = Bytes::from_owner(Tracked { records: std::mem::take(records), _live: live.clone() });
            }
        }
        Some((fetched, bytes))
    }
}
