//! What a link does with the answers of the source's leaders, and with those of the shards to its appends.

use broker_engine::mailbox::message::SourceEnd;
use bytes::Bytes;
use protocol::batch::Sample;
use protocol::error::{ApiError, ErrorCode};
use protocol::extract::ExtractRequest;
use protocol::ids::{LeaderEpoch, Millis, TopicPartition};
use protocol::metadata::links::PeerKind;
use protocol::rpc::pb::links::v1::CopyState;
use std::collections::BTreeMap;

use super::batches::{Run, Stop};
use super::jobs::{Jobs, Part, Pending, Request};
use super::link::{LinkCopy, Phase};
use super::messages::{Answer, Append, Effect, Fetched, Inherit, JobId, Lane, Outcome};
use super::search::{Compared, Fork, Verdict};
use super::stream::Stream;
use crate::limits::{BACKOFF_MS_MAX, DOUBT_MS, SOURCE_THROTTLE_MS_MAX};

const OTHER_HOLES: &str = "a salvage or a restore may have left different holes in the two logs";

/// The response in which the answer for a partition has come.
#[derive(Debug, Clone, Copy)]
struct Response {
    id: JobId,
    broker: u32,
    lane: Lane,
    /// It is larger than its reservation.
    is_oversize: bool,
    /// A partition without records may have been passed over, for others or because of a quota.
    is_rationed: bool,
    /// The source vouches for this partition's batch headers.
    has_right_times: bool,
    /// See [`Fetched::salvaged_in`]. 0 for any other log.
    salvaged_in: u32,
}

fn record_bytes(answer: &Answer) -> usize {
    match &answer.outcome {
        Outcome::Records(records) => records.len(),
        _ => 0,
    }
}

impl LinkCopy {
    /// Frees the request's connection, and settles what it has cost.
    fn finish(&mut self, request: &Request, received: Option<usize>, now: Millis) {
        self.throttle.settle(request.charged, received.unwrap_or(0), now);
        if let Some(source) = self.sources.get_mut(&request.broker) {
            source.busy.remove(&request.lane);
            source.is_answering = received.is_some();
        }
        if received.is_some() {
            self.error = None;
        }
    }

    pub(super) fn request_failed(&mut self, request: &Request, error: &ApiError, jobs: &mut Jobs, now: Millis) {
        self.finish(request, None, now);
        let is_too_large = error.code == ErrorCode::MessageTooLarge;
        let detail = format!("broker {} of the source: {}", request.broker, error.message);
        for part in &request.parts {
            let Some(partition) = self.current(*part) else { continue };
            partition.goes_alone |= is_too_large;
            if is_too_large && request.parts.len() == 1 {
                self.stop(part.at, CopyState::Failed, &detail, jobs, now);
            } else {
                self.retry(part.at, &detail, jobs, now);
            }
        }
    }

    pub(super) fn starts_found(
        &mut self,
        request: &Request,
        starts: &BTreeMap<TopicPartition, u64>,
        jobs: &mut Jobs,
        now: Millis,
    ) {
        self.finish(request, Some(0), now);
        for part in &request.parts {
            let Some(Phase::Comparing(search)) = self.current(*part).map(|partition| &mut partition.phase) else {
                continue;
            };
            match starts.get(&part.at) {
                Some(start) => {
                    search.start_found(*start);
                    self.sources.entry(request.broker).or_default().to_compare.insert(part.at);
                }
                None => self.retry(part.at, "the source does not say where its log starts", jobs, now),
            }
        }
    }

    pub(super) fn fetched(&mut self, id: JobId, request: &Request, mut fetched: Fetched, jobs: &mut Jobs, now: Millis) {
        let (broker, lane) = (request.broker, request.lane);
        let bytes: usize = fetched.partitions.values().map(record_bytes).sum();
        jobs.budget.shrink(id, bytes);
        self.finish(request, Some(bytes), now);
        let (source, is_throttled) = (self.sources.entry(broker).or_default(), fetched.throttle_ms > 0);
        source.measure(lane, bytes, now.saturating_sub(request.sent_at.saturating_add(fetched.connect_ms)));
        source.quiet_until = source.quiet_until.max(now + fetched.throttle_ms.min(SOURCE_THROTTLE_MS_MAX));
        let is_rationed = is_throttled || (bytes > 0 && request.parts.len() > 1);
        let is_oversize = bytes > request.reserved;
        for part in &request.parts {
            let has_right_times = fetched.with_right_times.contains(&part.at);
            let salvaged_in = fetched.salvaged_in.get(&part.at).copied().unwrap_or(0);
            let response = Response { id, broker, lane, is_oversize, is_rationed, has_right_times, salvaged_in };
            if let Some(deleted) = fetched.deleted.remove(&part.at)
                && let Some(Phase::Comparing(search)) = self.current(*part).map(|partition| &mut partition.phase)
            {
                search.deleted = deleted;
            }
            match fetched.partitions.remove(&part.at) {
                None if lane == Lane::Poll => {}
                _ if self.current(*part).is_none() => {}
                Some(answer) => self.answered(*part, answer, response, jobs, now),
                None if !is_throttled => self.retry(part.at, "the source has left the partition out", jobs, now),
                None if lane == Lane::Check => self.decide(*part, Verdict::AskAgain, broker, jobs, now),
                None => self.received(*part, Bytes::new(), None, response, jobs, now),
            }
        }
    }

    fn answered(&mut self, part: Part, answer: Answer, response: Response, jobs: &mut Jobs, now: Millis) {
        let Answer { high_watermark, log_start, outcome } = answer;
        let (at, Some(partition)) = (part.at, self.current(part)) else { return };
        let status = &mut partition.status;
        // The ranges of one attempt can overtake each other.
        let floor = status.peer_high_watermark.filter(|_| response.lane != Lane::Check);
        status.peer_high_watermark = high_watermark.max(floor).or(status.peer_high_watermark);
        status.peer_log_start = log_start.or(status.peer_log_start);
        let epoch = partition.leader.map(|leader| leader.epoch);
        // Without batches, 0 can also mean that the source has not read the partition.
        if let (Outcome::Records(records), Phase::Comparing(search)) = (&outcome, &mut partition.phase)
            && (!records.is_empty() || response.salvaged_in > 0)
        {
            search.source_salvaged_in = Some(response.salvaged_in);
        }
        let verdict = match (outcome, &mut partition.phase) {
            (Outcome::Diverged(theirs), Phase::Comparing(search)) if search.asks_for_end => {
                return self.agree(part, Some(theirs.end), jobs, now);
            }
            // Kafka keeps no epochs for old message formats.
            (Outcome::Records(_) | Outcome::OutOfRange, Phase::Comparing(search)) if search.asks_for_end => {
                return self.agree(part, None, jobs, now);
            }
            (Outcome::Records(records), Phase::Comparing(search)) if search.sample_bytes().is_some() => {
                let run = Run::check(records, part.offset);
                search.sampled_there(Sample::of(&run.bytes), response.is_rationed && run.stop.is_none())
            }
            // Retention has just removed the batch.
            (Outcome::OutOfRange, Phase::Comparing(search)) if search.sample_bytes().is_some() => {
                search.sampled_there(None, false)
            }
            (Outcome::Records(_), Phase::Comparing(search)) => search.accepted(log_start, high_watermark),
            (Outcome::Diverged(theirs), Phase::Comparing(search)) => search.diverged(theirs),
            (Outcome::OutOfRange, Phase::Comparing(search)) => search.out_of_range(log_start, high_watermark),
            (Outcome::Records(records), _) => return self.received(part, records, high_watermark, response, jobs, now),
            (Outcome::Diverged(_) | Outcome::OutOfRange, _) => {
                Verdict::Unknown(format!("the source's log no longer continues this one at offset {}", part.offset))
            }
            (Outcome::NotAvailable, _) => Verdict::Unknown("the source's leader cannot serve this offset yet".into()),
            (Outcome::Moved(Some(leader)), _) if Some(leader.epoch) > epoch => return self.begin(at, leader, jobs),
            (Outcome::Moved(_), _) => {
                Verdict::Unknown(format!("broker {} of the source does not lead the partition", response.broker))
            }
            (Outcome::Denied, _) => {
                return self.stop(at, CopyState::Missing, "the link's login may not read the topic", jobs, now);
            }
            (Outcome::Failed(what), _) => Verdict::Unknown(format!("the source answers with {what}")),
        };
        self.decide(part, verdict, response.broker, jobs, now);
    }

    pub(super) fn sampled(
        &mut self,
        part: Part,
        ours: Option<Sample>,
        high_watermark: u64,
        jobs: &mut Jobs,
        now: Millis,
    ) {
        let Some(partition) = self.current(part) else { return };
        let (Phase::Comparing(search), Some(leader)) = (&mut partition.phase, partition.leader) else { return };
        let verdict = search.sampled_here(ours, high_watermark);
        self.decide(part, verdict, leader.broker, jobs, now);
    }

    fn decide(&mut self, part: Part, verdict: Verdict, broker: u32, jobs: &mut Jobs, now: Millis) {
        let at = part.at;
        match self.weigh(part, verdict) {
            Verdict::AskAgain => _ = self.sources.entry(broker).or_default().to_compare.insert(at),
            Verdict::FindStart => _ = self.sources.entry(broker).or_default().to_find_start.insert(at),
            Verdict::Sample(from) => {
                let request =
                    ExtractRequest { at, from, upto: u64::MAX, max_bytes: 1, checks: Vec::new(), with_aborted: false };
                jobs.begin(self.id, Pending::Sample(part), |id| Effect::Sample { id, request });
            }
            Verdict::Unknown(why) => self.retry(at, &why, jobs, now),
            Verdict::Agrees => self.agree(part, None, jobs, now),
            Verdict::Overtaken => self.conclude(at, CopyState::Overtaken, None, jobs, now),
            Verdict::Diverged(fork) if self.confirm_divergence(part, now) => {
                self.conclude(at, CopyState::Diverged, Some(fork), jobs, now);
            }
            Verdict::Diverged(_) => {
                if let Some(partition) = self.rest(at, now + BACKOFF_MS_MAX, jobs) {
                    partition.needs_leader_lookup = true;
                    partition
                        .status
                        .set(CopyState::Unspecified, "the source's leader has an older epoch than this log");
                }
            }
        }
    }

    /// Goes on with a log that agrees. If that was ever rewound, its leader first learns where the source's earlier epochs end at the
    /// latest. Seawall's high watermark shows that. Kafka's can be lower after an election, so Kafka is asked for its `log_end`.
    fn agree(&mut self, part: Part, log_end: Option<u64>, jobs: &mut Jobs, now: Millis) {
        let (at, is_kafka) = (part.at, self.origin.kind == PeerKind::Kafka);
        let Some(partition) = self.current(part) else { return };
        let (Phase::Comparing(search), Some(leader)) = (&mut partition.phase, partition.leader) else { return };
        let (led, end) = (partition.led, log_end.max(partition.status.peer_high_watermark));
        if led.is_rewound && is_kafka && !search.asks_for_end {
            search.asks_for_end = true;
            self.sources.entry(leader.broker).or_default().to_compare.insert(at);
            return;
        }
        if let Some(end) = end.filter(|_| led.is_rewound) {
            let found = SourceEnd { leader_epoch: led.leader_epoch, source_epoch: LeaderEpoch(leader.epoch), end };
            jobs.effects.push(Effect::SourceEnd { at, found });
        }
        if self.origin.copies {
            self.inherit_and_copy(part, leader.broker, jobs);
        } else {
            self.conclude(at, CopyState::Agrees, None, jobs, now);
        }
    }

    /// A deposed leader lacks the epochs of its successors, so one below our last epoch must report the divergence for [`DOUBT_MS`].
    fn confirm_divergence(&mut self, part: Part, now: Millis) -> bool {
        let Some(partition) = self.current(part) else { return false };
        let Phase::Comparing(search) = &partition.phase else { return false };
        partition.leader.map(|leader| leader.epoch) >= search.tip().epoch
            || now >= *partition.diverging_since.get_or_insert(now) + DOUBT_MS
    }

    fn conclude(&mut self, at: TopicPartition, state: CopyState, fork: Option<Fork>, jobs: &mut Jobs, now: Millis) {
        let is_hidden = fork.zip(self.partitions.get(&at)).is_some_and(|(fork, partition)| match &partition.phase {
            Phase::Comparing(search) => search.hides(fork),
            // The epochs had agreed.
            _ => true,
        });
        self.stop(at, state, if fork == Some(Fork::OtherHoles) { OTHER_HOLES } else { "" }, jobs, now);
        if let Some(partition) = self.partitions.get_mut(&at) {
            partition.status.peer_leader_epoch = partition.leader.map(|leader| leader.epoch);
            partition.status.diverges_at = fork.map(|fork| if let Fork::At(offset) = fork { offset } else { 0 });
            (partition.status.is_fork_unknown, partition.failures) =
                (matches!(fork, Some(Fork::Unknown | Fork::OtherHoles)), 0);
            partition.status.is_fork_hidden = is_hidden;
            partition.diverging_since = partition.diverging_since.filter(|_| fork.is_some());
        }
    }

    fn inherit_and_copy(&mut self, part: Part, broker: u32, jobs: &mut Jobs) {
        let link = self.id;
        let Some(partition) = self.current(part) else { return };
        let Phase::Comparing(search) = &mut partition.phase else { return };
        let (batches, tip) = (std::mem::take(&mut search.deleted), search.tip());
        if batches.is_empty() || !tip.is_empty {
            return self.start_copying(part, broker);
        }
        let (at, leader_epoch) = (part.at, partition.led.leader_epoch);
        let inherit = |id| Effect::Inherit(Inherit { id, at, leader_epoch, start: tip.end, batches });
        jobs.begin(link, Pending::Inherit { part, broker }, inherit);
    }

    pub(super) fn start_copying(&mut self, part: Part, broker: u32) {
        let Some(partition) = self.current(part) else { return };
        let Phase::Comparing(search) = &partition.phase else { return };
        let limit = partition.status.peer_high_watermark.unwrap_or(0);
        let stream = Stream::new(search.tip(), limit);
        partition.compared = search.compared();
        let is_caught_up = stream.is_caught_up();
        if is_caught_up {
            (partition.failures, partition.goes_alone) = (0, false);
        }
        // The batch that has failed will probably fail again, so the state stays `Failed` until a batch is committed.
        if is_caught_up || partition.status.state != CopyState::Failed {
            partition.status.set(CopyState::Agrees, "");
        }
        partition.status.peer_leader_epoch = partition.leader.map(|leader| leader.epoch);
        (partition.phase, partition.diverging_since) = (Phase::Copying(stream), None);
        let source = self.sources.entry(broker).or_default();
        source.copying.insert(part.at);
        if !is_caught_up {
            source.enqueue(part.at, false);
        }
    }

    /// Takes the records that a fetch has brought, which may be none.
    fn received(
        &mut self,
        part: Part,
        records: Bytes,
        high_watermark: Option<u64>,
        response: Response,
        jobs: &mut Jobs,
        now: Millis,
    ) {
        let Some(Phase::Copying(stream)) = self.current(part).map(|partition| &mut partition.phase) else { return };
        stream.forget(part.offset);
        stream.extend_to(high_watermark.unwrap_or(0));
        let Response { has_right_times, salvaged_in, .. } = response;
        let run = Run { has_right_times, salvaged_in, ..Run::check(records, part.offset) };
        let is_empty = run.infos.is_empty() && run.stop.is_none();
        let offsets = run.base().zip(run.end()).and_then(|(base, end)| usize::try_from(end - base).ok());
        let record_bytes = offsets.and_then(|offsets| run.bytes.len().checked_div(offsets));
        if !is_empty {
            jobs.budget.share(response.id);
            stream.arrived(part.offset, response.id, run);
        } else if response.lane != Lane::Poll && !response.is_rationed {
            // The source has nothing to send below its high watermark. Polls will ask again, at their pace.
            stream.give_up().into_iter().for_each(|held| jobs.budget.release(held));
        }
        if let Some(bytes) = record_bytes {
            self.sources.entry(response.broker).or_default().record_bytes = bytes.max(1);
        }
        self.append_in_turn(part, jobs, now);
        let Some(Phase::Copying(stream)) = self.current(part).map(|partition| &mut partition.phase) else { return };
        // An oversize response that cannot be appended yet is dropped: the records before it may need its memory.
        if response.is_oversize
            && let Some(held) = stream.forget(part.offset)
        {
            jobs.budget.release(held);
        }
        if !stream.is_caught_up() {
            let is_urgent = is_empty || response.lane == Lane::Poll;
            self.sources.entry(response.broker).or_default().enqueue(part.at, is_urgent);
        }
    }

    /// Appends the ranges that continue the log.
    fn append_in_turn(&mut self, part: Part, jobs: &mut Jobs, now: Millis) {
        assert!(self.origin.copies, "a link that only compares logs appends nothing");
        let (link, at) = (self.id, part.at);
        let Some(partition) = self.current(part) else { return };
        let (Phase::Copying(stream), led) = (&mut partition.phase, partition.led) else { return };
        let stop = loop {
            let Some((from, response, Run { bytes, infos, stop, has_right_times, salvaged_in })) =
                stream.take(led.own_from)
            else {
                return;
            };
            if infos.is_empty() {
                jobs.budget.release(response);
            } else {
                let (pending, leader_epoch) =
                    (Pending::Append { part, response, bytes: bytes.len() }, led.leader_epoch);
                let append = |id| {
                    Effect::Append(Append {
                        id,
                        link,
                        at,
                        leader_epoch,
                        from,
                        batches: bytes,
                        infos,
                        has_right_times,
                        salvaged_in,
                    })
                };
                jobs.begin(link, pending, append);
            }
            if let Some(stop) = stop {
                break stop;
            }
        };
        let (state, detail) = match stop {
            Stop::Margin(epoch) => (
                CopyState::Unspecified,
                format!("the source's leader epoch {epoch} waits for the epochs here to be raised"),
            ),
            Stop::Invalid(why) => (CopyState::Failed, format!("the source's log cannot be copied {why}")),
            // The logs differ, although no sample could show it.
            Stop::Straddles | Stop::OtherHoles => {
                let fork = if matches!(stop, Stop::OtherHoles) { Fork::OtherHoles } else { Fork::Unknown };
                let leader_epoch = partition.leader.map(|leader| leader.epoch);
                partition.compared = Some(Compared { leader_epoch, upto: stream.tip.end, difference: Some(fork) });
                return self.conclude(at, CopyState::Diverged, Some(fork), jobs, now);
            }
        };
        self.stop(at, state, &detail, jobs, now);
    }

    pub(super) fn committed(&mut self, part: Part, bytes: usize, now: Millis) {
        self.meter.add(bytes, now);
        let Some(partition) = self.current(part) else { return };
        let (Phase::Copying(stream), Some(leader)) = (&mut partition.phase, partition.leader) else { return };
        stream.committed(bytes);
        (partition.failures, partition.goes_alone) = (0, false);
        partition.status.set(CopyState::Agrees, "");
        if !stream.is_caught_up() {
            self.sources.entry(leader.broker).or_default().enqueue(part.at, false);
        }
    }
}
