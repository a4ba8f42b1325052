//! Which requests a link sends next.
//!
//! Each source broker has its own connections, so a silent one holds up nothing else. Comparisons and lagging partitions
//! use requests that the source answers at once. Only caught-up partitions share a long poll.

use protocol::ids::{Millis, TopicPartition};
use std::collections::BTreeSet;

use super::budget::Purpose;
use super::jobs::{Draft, Jobs, Part, Pending, Request};
use super::link::{LinkCopy, Partition, Phase};
use super::messages::{Ask, Effect, Fetch, Lane, Question, Wanted};
use crate::limits::{
    FETCH_BYTES_MAX, FETCH_PARTITIONS_MAX, LEADERS_BOOTSTRAP_EVERY, LEADERS_PACE_MS, LEADERS_PARTITIONS_MAX,
    LEADERS_REFRESH_MS, POLL_WAIT_MS, THROTTLE_FETCH_MS, THROTTLE_POLL_CREDIT_MS,
};

/// The current time, and the earliest one that anything is waiting for.
#[derive(Debug)]
pub(super) struct Clock {
    pub(super) now: Millis,
    pub(super) deadline: Option<Millis>,
}

impl Clock {
    /// Whether `time` has come. If not, the planner is woken then.
    pub(super) fn poll_deadline(&mut self, time: Millis) -> bool {
        if time > self.now {
            self.deadline = Some(self.deadline.map_or(time, |deadline| deadline.min(time)));
        }
        time <= self.now
    }
}

impl Draft {
    fn add(
        &mut self,
        at: TopicPartition,
        partition: &Partition,
        (offset, last_epoch): (u64, Option<u32>),
        max_bytes: Option<usize>,
    ) {
        let Some(leader) = partition.leader else { return };
        self.parts.push(Part { at, attempt: partition.attempt, offset });
        self.wanted.push(Wanted { at, leader_epoch: leader.epoch, offset, last_epoch, max_bytes });
    }
}

impl LinkCopy {
    /// Sends everything that is due, except the fetches of lagging partitions.
    pub(super) fn ask(&mut self, jobs: &mut Jobs, clock: &mut Clock) {
        self.throttle.expire_grant(clock.now);
        // A grant may shorten the wait, and wakes nobody.
        if self.throttle.ready_at(0) > clock.now {
            clock.poll_deadline(clock.now + THROTTLE_FETCH_MS);
        }
        self.wake(jobs, clock.now);
        if let Some((until, _)) = self.resting.first() {
            clock.poll_deadline(*until);
        }
        self.find_leaders(jobs, clock);
        for broker in self.sources.keys().copied().collect::<Vec<_>>() {
            if self.sources.get(&broker).is_some_and(|source| clock.poll_deadline(source.quiet_until)) {
                self.compare(broker, jobs, clock.now);
                self.poll(broker, jobs, clock);
            }
        }
    }

    fn find_leaders(&mut self, jobs: &mut Jobs, clock: &mut Clock) {
        if clock.poll_deadline(self.discovery.refresh_at) {
            self.discovery.refresh_at = clock.now + LEADERS_REFRESH_MS;
            self.discovery.topics.extend(self.partitions.keys().map(|at| at.topic));
            self.sources.retain(|_, source| source.is_in_use() || source.quiet_until > clock.now);
        }
        if self.discovery.is_busy || self.discovery.topics.is_empty() || !clock.poll_deadline(self.discovery.next_at) {
            return;
        }
        let (mut topics, mut partitions) = (Vec::new(), 0);
        while partitions < LEADERS_PARTITIONS_MAX
            && let Some(topic) = self.discovery.topics.pop_first()
        {
            // The last partition that is led here is a fair guess at the size of the topic.
            if let Some(last) = self.partitions_of(topic).next_back() {
                partitions += last.partition as usize + 1;
                topics.push(topic);
            }
        }
        if topics.is_empty() {
            return;
        }
        let discovery = &mut self.discovery;
        (discovery.is_busy, discovery.next_at) = (true, clock.now + LEADERS_PACE_MS);
        discovery.count += 1;
        // A bootstrap server may be the one that is silent, so brokers that have just answered are preferred.
        let answering: Vec<u32> =
            self.sources.iter().filter(|(_, source)| source.is_answering).map(|(id, _)| *id).collect();
        let is_bootstrap = answering.is_empty() || discovery.count.is_multiple_of(LEADERS_BOOTSTRAP_EVERY);
        let (link, broker) = (self.id, (!is_bootstrap).then(|| answering[discovery.count % answering.len()]));
        let question = Question::Leaders(topics.clone());
        let ask = |id| Effect::Ask(Ask { id, link, broker, lane: Lane::Leaders, question });
        jobs.begin(link, Pending::Leaders { broker, topics }, ask);
    }

    fn compare(&mut self, broker: u32, jobs: &mut Jobs, now: Millis) {
        let Some(source) = self.sources.get_mut(&broker).filter(|source| !source.busy.contains(&Lane::Check)) else {
            return;
        };
        let finds_starts = !source.to_find_start.is_empty();
        let waiting: &mut BTreeSet<_> = if finds_starts { &mut source.to_find_start } else { &mut source.to_compare };
        let (mut draft, mut reserved) = (Draft::default(), 0);
        while draft.parts.len() < FETCH_PARTITIONS_MAX
            && let Some(at) = waiting.pop_first()
        {
            let Some(partition @ Partition { phase: Phase::Comparing(search), .. }) = self.partitions.get(&at) else {
                continue;
            };
            let bytes = search.sample_bytes().unwrap_or(0);
            let has_room =
                reserved + bytes <= FETCH_BYTES_MAX && jobs.budget.has_room(Purpose::CaughtUp, reserved + bytes);
            if !has_room || (partition.goes_alone && !draft.parts.is_empty()) {
                waiting.insert(at);
                break;
            }
            reserved += bytes;
            draft.add(at, partition, search.position(), Some(bytes.max(1)));
            if partition.goes_alone {
                break;
            }
        }
        let Draft { parts, wanted: partitions } = draft;
        let question = if finds_starts {
            Question::Starts(partitions.iter().map(|wanted| (wanted.at, wanted.leader_epoch)).collect())
        } else {
            // Questions about epochs want no records, but a source always sends one batch if it has any.
            Question::Fetch(Fetch { max_wait_ms: 0, max_bytes: reserved.max(1), reserved_bytes: reserved, partitions })
        };
        self.send(Request { broker, lane: Lane::Check, sent_at: now, reserved, charged: 0, parts }, question, jobs);
    }

    fn poll(&mut self, broker: u32, jobs: &mut Jobs, clock: &mut Clock) {
        let allowed = self.throttle.fetch_bytes_max(self.sources.len());
        let Some(source) = self.sources.get_mut(&broker) else { return };
        let max_bytes = source.poll_bytes.min(source.fetch_bytes).min(allowed);
        if source.copying.is_empty()
            || source.busy.contains(&Lane::Poll)
            || !clock.poll_deadline(source.poll_at.max(self.throttle.ready_at(THROTTLE_POLL_CREDIT_MS)))
            || !jobs.budget.has_room(Purpose::CaughtUp, max_bytes)
        {
            return;
        }
        let draft = self.polls.entry(broker).or_insert_with(|| {
            let mut draft = Draft::default();
            for at in &source.copying {
                if let Some(partition @ Partition { phase: Phase::Copying(stream), .. }) = self.partitions.get(at)
                    && stream.may_be_polled()
                {
                    draft.add(*at, partition, (stream.tip.end, stream.tip.epoch), None);
                }
            }
            draft
        });
        let Draft { parts, wanted: partitions } = draft.clone();
        // Partitions that are left out now cannot join before this poll returns.
        let is_complete = parts.len() == source.copying.len() && !source.busy.contains(&Lane::Check);
        let max_wait_ms = if is_complete { POLL_WAIT_MS } else { source.poll_pace_ms() };
        source.poll_at = clock.now + source.poll_pace_ms();
        if parts.is_empty() {
            clock.poll_deadline(source.poll_at);
        }
        let request = Request { broker, lane: Lane::Poll, sent_at: clock.now, reserved: max_bytes, charged: 0, parts };
        let fetch = Fetch { max_wait_ms, max_bytes, reserved_bytes: max_bytes, partitions };
        self.send(request, Question::Fetch(fetch), jobs);
    }

    /// Sends one fetch for lagging partitions: a range of one, or the rest of several. False if it could not.
    pub(super) fn catch_up(&mut self, broker: u32, jobs: &mut Jobs, clock: &mut Clock) -> bool {
        let Some(source) = self.sources.get_mut(&broker) else { return false };
        let Some(lane) = source.free_lane() else { return false };
        let size = source.fetch_bytes.min(self.throttle.fetch_bytes_max(1));
        if !clock.poll_deadline(source.quiet_until.max(self.throttle.ready_at(0))) {
            return false;
        }
        let (mut draft, mut expected, mut max_bytes, mut reserved) = (Draft::default(), 0, size, size);
        while let Some(at) = source.first_lagging().filter(|_| draft.parts.len() < FETCH_PARTITIONS_MAX) {
            let partition = self.partitions.get_mut(&at).filter(|_| source.copying.contains(&at));
            let Some((want, tip, partition)) = partition.and_then(|partition| match &partition.phase {
                Phase::Copying(stream) => Some((stream.want(size, source.record_bytes)?, stream.tip, partition)),
                _ => None,
            }) else {
                source.pop_lagging();
                continue;
            };
            let (is_head, goes_alone) =
                (want.offset == tip.end, want.range_reservation.is_some() || partition.goes_alone);
            let (purpose, needed) =
                (if is_head { Purpose::Lagging } else { Purpose::Ahead }, want.range_reservation.unwrap_or(size));
            let has_room = jobs.budget.has_room(purpose, needed);
            if !has_room && !is_head {
                // It has a range in flight, whose answer puts it back in the queue.
                source.pop_lagging();
                continue;
            }
            if !has_room || (!draft.parts.is_empty() && (goes_alone || expected + want.bytes > size)) {
                break;
            }
            source.pop_lagging();
            expected += want.bytes;
            draft.add(at, partition, (want.offset, tip.epoch.filter(|_| is_head)), None);
            if let Phase::Copying(stream) = &mut partition.phase {
                stream.asked(want);
            }
            if want.range_reservation.is_some() {
                (max_bytes, reserved) = (want.bytes, needed);
                source.enqueue(at, false);
            }
            if goes_alone {
                break;
            }
        }
        let Draft { parts, wanted: partitions } = draft;
        if parts.is_empty() {
            return false;
        }
        source.served = jobs.number();
        self.throttle.charge(max_bytes, clock.now);
        let request = Request { broker, lane, sent_at: clock.now, reserved, charged: max_bytes, parts };
        let fetch = Fetch { max_wait_ms: 0, max_bytes, reserved_bytes: reserved, partitions };
        self.send(request, Question::Fetch(fetch), jobs);
        true
    }

    /// Sends a request, unless it has no partitions.
    fn send(&mut self, request: Request, question: Question, jobs: &mut Jobs) {
        if request.parts.is_empty() {
            return;
        }
        let (link, broker, lane, reserved) = (self.id, request.broker, request.lane, request.reserved);
        let was_free = self.sources.entry(broker).or_default().busy.insert(lane);
        assert!(was_free, "a connection has one request in flight");
        let ask = |id| Effect::Ask(Ask { id, link, broker: Some(broker), lane, question });
        let id = jobs.begin(link, Pending::Request(request), ask);
        jobs.budget.reserve(id, reserved, matches!(lane, Lane::Bulk(_)));
    }
}
