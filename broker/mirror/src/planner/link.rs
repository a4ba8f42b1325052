//! The partitions of one link, and the steps that each takes: find the leader, learn the shape of the local log, compare
//! the logs, copy.
//!
//! Whatever goes wrong ends the partition's *attempt*. The next one takes all steps again, so no agreement that was found
//! under one leader epoch, of either cluster, counts under another.

use protocol::error::ApiError;
use protocol::ids::{LinkId, Millis, TopicId, TopicPartition};
use protocol::metadata::links::PeerKind;
use protocol::rpc::pb::links::v1::CopyState;
use std::collections::{BTreeMap, BTreeSet};

use super::assignment::{Assignment, Led, Origin};
use super::jobs::{Draft, Jobs, Part, Pending};
use super::messages::{Effect, Leader, Shape};
use super::rates::{Meter, Throttle};
use super::search::{Compared, Fork, Search, Verdict};
use super::source::Source;
use super::stream::Stream;
use crate::limits::{BACKOFF_MS_MAX, BACKOFF_MS_MIN, FAILURES_REPORTED, LEADERS_REFRESH_MS, RECHECK_MS};

/// What is known about a partition and its source.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Status {
    pub state: CopyState,
    /// The source's leader epoch under which the state was found.
    pub peer_leader_epoch: Option<u32>,
    /// The last that the source has reported. It is kept while the source cannot be reached.
    pub peer_high_watermark: Option<u64>,
    pub peer_log_start: Option<u64>,
    pub diverges_at: Option<u64>,
    /// Nothing shows where the logs part, so `diverges_at` is 0.
    pub is_fork_unknown: bool,
    /// The source's leader epochs do not show every reader where the logs part.
    pub is_fork_hidden: bool,
    /// Some agreement has been found without the last batch. What was copied since does not make up for that.
    pub is_unproven: bool,
    pub detail: String,
}

impl Status {
    pub(super) fn set(&mut self, state: CopyState, detail: impl Into<String>) {
        (self.state, self.detail, self.diverges_at, self.is_fork_unknown) = (state, detail.into(), None, false);
        self.is_fork_hidden = false;
    }
}

#[derive(Debug)]
pub(super) struct Partition {
    pub(super) led: Led,
    pub(super) attempt: u64,
    pub(super) phase: Phase,
    pub(super) leader: Option<Leader>,
    /// Whether to ask for the leader before the next attempt.
    pub(super) needs_leader_lookup: bool,
    /// Attempts that have failed since the last progress.
    pub(super) failures: u32,
    /// Since when a leader with a lower epoch than ours has been reporting a divergence.
    pub(super) diverging_since: Option<Millis>,
    /// It was part of a response that was too large to be read, so it shares no request until it makes progress.
    pub(super) goes_alone: bool,
    pub(super) compared: Option<Compared>,
    /// A divergence that no equal last batch has refuted since.
    known_divergence: Option<Fork>,
    pub(super) status: Status,
}

#[derive(Debug)]
pub(super) enum Phase {
    Resting { until: Millis },
    FindingLeader,
    ReadingShape,
    Comparing(Box<Search>),
    Copying(Stream),
}

/// When to ask for the source's leaders, and for which topics.
#[derive(Debug, Default)]
pub(super) struct Discovery {
    pub(super) topics: BTreeSet<TopicId>,
    pub(super) is_busy: bool,
    pub(super) next_at: Millis,
    pub(super) refresh_at: Millis,
    pub(super) count: usize,
    pub(super) failures: u32,
}

#[derive(Debug)]
pub(super) struct LinkCopy {
    pub(super) id: LinkId,
    pub(super) origin: Origin,
    counts_losses: bool,
    pub(super) partitions: BTreeMap<TopicPartition, Partition>,
    pub(super) sources: BTreeMap<u32, Source>,
    /// The last poll of each source broker, until one of its partitions gets an answer or ends its attempt.
    pub(super) polls: BTreeMap<u32, Draft>,
    pub(super) resting: BTreeSet<(Millis, TopicPartition)>,
    pub(super) discovery: Discovery,
    pub(super) throttle: Throttle,
    pub(super) meter: Meter,
    /// Why the source cluster cannot be reached.
    pub(super) error: Option<ApiError>,
}

pub(super) fn backoff(failures: u32) -> Millis {
    BACKOFF_MS_MIN.saturating_mul(2_u64.saturating_pow(failures.saturating_sub(1))).min(BACKOFF_MS_MAX)
}

impl LinkCopy {
    pub(super) fn new(id: LinkId, origin: Origin, now: Millis) -> Self {
        let discovery = Discovery { refresh_at: now + LEADERS_REFRESH_MS, ..Discovery::default() };
        let (partitions, sources, polls, resting, throttle, meter) = Default::default();
        Self {
            id,
            origin,
            counts_losses: false,
            partitions,
            sources,
            polls,
            resting,
            discovery,
            throttle,
            meter,
            error: None,
        }
    }

    pub(super) fn assign(&mut self, assignment: &Assignment, jobs: &mut Jobs, now: Millis) {
        self.throttle.set(assignment.throttle, now);
        self.counts_losses = assignment.counts_losses;
        let changed = self.partitions.iter().filter(|(at, old)| assignment.partitions.get(at) != Some(&old.led));
        for at in changed.map(|(at, _)| *at).collect::<Vec<_>>() {
            self.halt(at, jobs);
            self.partitions.remove(&at);
        }
        for (at, led) in &assignment.partitions {
            self.partitions.entry(*at).or_insert_with(|| {
                self.discovery.topics.insert(at.topic);
                Partition {
                    led: *led,
                    attempt: jobs.number(),
                    phase: Phase::FindingLeader,
                    leader: None,
                    needs_leader_lookup: true,
                    failures: 0,
                    diverging_since: None,
                    goes_alone: false,
                    compared: None,
                    known_divergence: None,
                    status: Status::default(),
                }
            });
        }
    }

    /// Drops all connections and attempts. If the link goes on, its partitions start again at once.
    pub(super) fn disconnect(&mut self, jobs: &mut Jobs) {
        for at in self.partitions.keys().copied().collect::<Vec<_>>() {
            if let Some(partition) = self.halt(at, jobs) {
                (partition.leader, partition.failures) = (None, 0);
            }
            self.discovery.topics.insert(at.topic);
        }
        self.sources.clear();
        (self.discovery.is_busy, self.discovery.next_at, self.discovery.failures) = (false, 0, 0);
        jobs.disconnect(self.id);
    }

    /// The partition, if the job belongs to its current attempt.
    pub(super) fn current(&mut self, part: Part) -> Option<&mut Partition> {
        let partition = self.partitions.get_mut(&part.at).filter(|partition| partition.attempt == part.attempt)?;
        if let Some(leader) = partition.leader {
            self.polls.remove(&leader.broker);
        }
        Some(partition)
    }

    /// Weighs a verdict against earlier ones. A source that has lost records can write others under the same epochs, and compact them.
    pub(super) fn weigh(&mut self, part: Part, verdict: Verdict) -> Verdict {
        // Kafka's gaps can look like a divergence until its next batch is there.
        let is_seawall = self.origin.kind == PeerKind::Seawall;
        let Some(partition) = self.current(part) else { return verdict };
        let Phase::Comparing(search) = &partition.phase else { return verdict };
        let may_be_deposed = partition.leader.map(|leader| leader.epoch) < search.tip().epoch;
        match (&verdict, search.lacks_last_batch().map(|lacks| lacks && !search.tip().is_empty)) {
            (Verdict::Diverged(fork), _) if is_seawall && !may_be_deposed => partition.known_divergence = Some(*fork),
            (Verdict::Agrees, Some(false)) => partition.known_divergence = None,
            (Verdict::Agrees, Some(true)) => partition.status.is_unproven = true,
            _ => {}
        }
        match (verdict, partition.known_divergence) {
            (Verdict::Agrees, Some(fork)) => Verdict::Diverged(fork),
            (verdict, _) => verdict,
        }
    }

    /// Ends a partition's attempt. The caller decides when the next begins.
    fn halt(&mut self, at: TopicPartition, jobs: &mut Jobs) -> Option<&mut Partition> {
        let partition = self.partitions.get_mut(&at)?;
        partition.attempt = jobs.number();
        self.polls.clear();
        match std::mem::replace(&mut partition.phase, Phase::FindingLeader) {
            Phase::Resting { until } => _ = self.resting.remove(&(until, at)),
            Phase::Copying(mut stream) => stream.give_up().into_iter().for_each(|held| jobs.budget.release(held)),
            Phase::Comparing(search) => partition.compared = search.compared(),
            Phase::FindingLeader | Phase::ReadingShape => {}
        }
        if let Some(source) = partition.leader.and_then(|leader| self.sources.get_mut(&leader.broker)) {
            source.remove(at);
        }
        if partition.status.state == CopyState::Agrees {
            partition.status.set(CopyState::Unspecified, "");
        }
        Some(partition)
    }

    /// Ends a partition's attempt, and begins the next at `until`.
    pub(super) fn rest(&mut self, at: TopicPartition, until: Millis, jobs: &mut Jobs) -> Option<&mut Partition> {
        self.halt(at, jobs)?.phase = Phase::Resting { until };
        self.resting.insert((until, at));
        self.partitions.get_mut(&at)
    }

    /// Reports why a partition is not being copied, and looks at it again later.
    pub(super) fn stop(&mut self, at: TopicPartition, state: CopyState, detail: &str, jobs: &mut Jobs, now: Millis) {
        if let Some(partition) = self.rest(at, now + RECHECK_MS, jobs) {
            partition.status.set(state, detail);
        }
    }

    /// Tries again after an error that may pass. Until then nothing is claimed about the partition, since the coordinator
    /// acts on such claims.
    pub(super) fn retry(&mut self, at: TopicPartition, detail: &str, jobs: &mut Jobs, now: Millis) {
        let failures = self.partitions.get(&at).map_or(0, |partition| partition.failures).saturating_add(1);
        let Some(partition) = self.rest(at, now + backoff(failures), jobs) else { return };
        (partition.failures, partition.needs_leader_lookup) = (failures, true);
        partition.compared = partition.compared.map(|compared| Compared { leader_epoch: None, ..compared });
        let state = if failures < FAILURES_REPORTED { CopyState::Unspecified } else { CopyState::Failed };
        partition.status.set(state, detail);
    }

    /// Begins an attempt with this leader.
    pub(super) fn begin(&mut self, at: TopicPartition, leader: Leader, jobs: &mut Jobs) {
        let link = self.id;
        let Some(partition) = self.halt(at, jobs) else { return };
        (partition.leader, partition.needs_leader_lookup, partition.phase) = (Some(leader), false, Phase::ReadingShape);
        let part = Part { at, attempt: partition.attempt, offset: 0 };
        jobs.begin(link, Pending::Shape(part), |id| Effect::Shape { id, at });
    }

    /// Begins the attempts that are due.
    pub(super) fn wake(&mut self, jobs: &mut Jobs, now: Millis) {
        while let Some(&(until, at)) = self.resting.first().filter(|(until, _)| *until <= now) {
            self.resting.remove(&(until, at));
            let Some(partition) = self.partitions.get_mut(&at) else { continue };
            partition.phase = Phase::FindingLeader;
            let Some(leader) = partition.leader.filter(|_| !partition.needs_leader_lookup) else {
                self.discovery.topics.insert(at.topic);
                continue;
            };
            // A fenced log does not change, so what was found stands while it is compared again with the same leader.
            let status = partition.status.clone();
            self.begin(at, leader, jobs);
            if let Some(partition) = self.partitions.get_mut(&at) {
                partition.status = status;
            }
        }
    }

    pub(super) fn partitions_of(&self, topic: TopicId) -> impl DoubleEndedIterator<Item = TopicPartition> {
        let all = TopicPartition { topic, partition: 0 }..=TopicPartition { topic, partition: u32::MAX };
        self.partitions.range(all).map(|(at, _)| *at)
    }

    pub(super) fn leaders_found(
        &mut self,
        topics: &[TopicId],
        leaders: &BTreeMap<TopicPartition, Option<Leader>>,
        jobs: &mut Jobs,
        now: Millis,
    ) {
        (self.discovery.is_busy, self.discovery.failures, self.error) = (false, 0, None);
        for at in topics.iter().flat_map(|topic| self.partitions_of(*topic)).collect::<Vec<_>>() {
            let Some(partition) = self.partitions.get(&at) else { continue };
            let (is_waiting, old) = (matches!(partition.phase, Phase::FindingLeader), partition.leader);
            // Metadata can be stale, so a lower epoch is believed only by a partition that has had an error.
            let is_news = |new: Leader| {
                old.is_none_or(|old| old != new && (new.epoch >= old.epoch || partition.needs_leader_lookup))
            };
            match leaders.get(&at) {
                Some(Some(leader)) if is_waiting || is_news(*leader) => self.begin(at, *leader, jobs),
                Some(None) if is_waiting => self.retry(at, "the partition has no leader at the source", jobs, now),
                None if is_waiting => {
                    let detail = "the source does not have the partition, or the link's login may not describe it";
                    // The broker that was asked may only be late in hearing of a new topic, so the first pauses are short.
                    self.retry(at, detail, jobs, now);
                    if let Some(partition) = self.partitions.get_mut(&at) {
                        partition.status.state = CopyState::Missing;
                    }
                }
                _ => {}
            }
        }
    }

    pub(super) fn leaders_failed(&mut self, topics: Vec<TopicId>, error: ApiError, now: Millis) {
        self.discovery.is_busy = false;
        self.discovery.failures = self.discovery.failures.saturating_add(1);
        self.discovery.next_at = now + backoff(self.discovery.failures);
        self.discovery.topics.extend(topics);
        for partition in
            self.partitions.values_mut().filter(|partition| matches!(partition.phase, Phase::FindingLeader))
        {
            partition.status.set(CopyState::Unspecified, "");
        }
        self.error = Some(error);
    }

    pub(super) fn shape_read(&mut self, part: Part, shape: Shape, jobs: &mut Jobs, now: Millis) {
        let (kind, counts_losses) = (self.origin.kind, self.counts_losses);
        let Some(partition) = self.current(part) else { return };
        let Some(leader) = partition.leader.filter(|_| shape.leader_epoch == partition.led.leader_epoch) else {
            return self.retry(part.at, "the leader epoch here is changing", jobs, now);
        };
        partition.phase =
            Phase::Comparing(Box::new(Search::new(shape, kind, leader.epoch, partition.compared, counts_losses)));
        self.sources.entry(leader.broker).or_default().to_compare.insert(part.at);
    }
}
