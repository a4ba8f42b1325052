//! Both ends of copying: a mirror's broker carries out what the product's planner wants, and a source's broker answers its Metadata,
//! ListOffsets and Fetch requests, without Kafka's encoding.
//!
//! Never: decides what is fetched or appended.

use super::super::Process;
use super::super::serve::Asker;
use super::{PATIENCE_MS, Purpose};
use crate::buggify::Point;
use crate::linked::outside::{LinkOut, LinkOutcome, LinkRequest, LinkResponse, Return};
use broker_engine::partition::OffsetQuestion;
use broker_engine::partition::foreign::ForeignAppend;
use broker_mirror::planner::{
    Answer, Append, Ask, Done, Effect, Fetch, Fetched, Inherit, JobId, Lane, Leader, Outcome, Planner, Shape, Wanted,
};
use broker_replica::LogShape;
use broker_replica::input::Inheritance;
use broker_replica::read::{FetchQuery, ReadRefusal};
use log::epochs::EpochEnd;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerId, LeaderEpoch, Millis, TopicId, TopicPartition};
use std::collections::BTreeMap;

pub(crate) use broker_mirror::planner::{Done as CopyResponse, Question as CopyRequest};

/// The most that a response has of one partition. It is little, so that the partitions of a transaction arrive at different times.
const PARTITION_BYTES: usize = 8_192;
/// The same where the mirror has to keep up with the load.
const LARGE_PARTITION_BYTES: usize = 1 << 20;

/// How long a leader may take to commit foreign batches.
const APPEND_MS: Millis = 5_000;

#[derive(Debug, Default)]
pub(super) struct Copying {
    pub(super) planner: Planner,
    /// The planner has had an input since it last said what to do.
    has_news: bool,
    /// Fetches of the other cluster that wait for records, and until when.
    polls: Vec<(Return, Fetch, Millis)>,
}

impl Copying {
    pub(super) fn due(&self) -> Option<Millis> {
        let polls = self.polls.iter().map(|(_, _, until)| *until);
        polls.chain(self.planner.next_deadline()).chain(self.has_news.then_some(0)).min()
    }

    fn done(&mut self, id: JobId, done: Done, local: Millis) {
        self.planner.done(id, done, local);
        self.has_news = true;
    }
}

impl Process {
    /// The shard has taken a newer image.
    pub(in super::super) fn plan_copying(&mut self, now: Millis) {
        if self.setup.is_linked {
            let local = self.now(now).at;
            self.links.copying.planner.set_image(self.core.image(), self.setup.id, local);
            self.links.copying.has_news = true;
        }
    }

    pub(super) fn run_planner(&mut self, now: Millis) {
        let (moment, copying) = (self.now(now), &mut self.links.copying);
        let is_due = copying.planner.next_deadline().is_some_and(|due| due <= moment.at);
        if !std::mem::take(&mut copying.has_news) && !is_due {
            return;
        }
        for effect in copying.planner.effects(moment.at) {
            match effect {
                Effect::Ask(Ask { id, broker, lane, question, .. }) => {
                    if matches!(lane, Lane::Poll | Lane::Bulk(_)) {
                        self.links.allowed_bytes = self.links.fetched_bytes;
                    }
                    let number = self.links.expect(Purpose::Copy(id), moment.at + PATIENCE_MS);
                    self.links.out.push(LinkOut::CallPeer(number, broker.map(BrokerId), LinkRequest::Copy(question)));
                }
                // The planner ignores the responses that still arrive.
                Effect::Disconnect(_) => {}
                Effect::Shape { id, at } => {
                    let shape = |LogShape { leader_epoch, start, end, epochs, salvaged_in, .. }| Shape {
                        leader_epoch,
                        start,
                        end,
                        epochs,
                        salvaged_in,
                    };
                    let done = self.core.log_shape(at).map(shape).map_or_else(refused, Done::Shape);
                    self.links.copying.done(id, done, moment.at);
                }
                Effect::Sample { id, request } => {
                    let room = request.max_bytes;
                    let done =
                        self.extract(&[request], room, now).remove(0).map_or_else(refused, |log| Done::sampled(&log));
                    self.links.copying.done(id, done, moment.at);
                }
                Effect::SourceEnd { at, found } => self.core.note_source_end(at, found),
                Effect::Inherit(Inherit { id, at, leader_epoch, start, batches }) => {
                    let id = self.enter_append(Asker::Copy(id), at);
                    self.core.inherit(at, Inheritance { id, leader_epoch, start, batches }, moment);
                }
                Effect::Append(Append { id, at, leader_epoch, from, batches, infos, salvaged_in, .. }) => {
                    let (id, deadline) = (self.enter_append(Asker::Copy(id), at), moment.at + APPEND_MS);
                    self.core.append_foreign(
                        at,
                        ForeignAppend { id, deadline, leader_epoch, from, batches, infos, salvaged_in },
                        moment,
                    );
                }
            }
        }
    }

    /// A replica has answered for foreign batches.
    pub(in super::super) fn copied(&mut self, id: JobId, outcome: Result<u64, ErrorCode>, now: Millis) {
        let local = self.now(now).at;
        self.links.copying.done(id, outcome.map_or_else(refused, |_| Done::Committed), local);
    }

    pub(super) fn copy_call_ended(&mut self, id: JobId, outcome: LinkOutcome, now: Millis) {
        let done = match outcome {
            Ok(LinkResponse::Copy(done)) => done,
            other => Done::Failed(other.expect_err("a response is of the kind of its request")),
        };
        if let Done::Fetched(fetched) = &done {
            for answer in fetched.partitions.values() {
                if let Outcome::Records(records) = &answer.outcome {
                    self.links.fetched_bytes += records.len() as u64;
                }
            }
        }
        let local = self.now(now).at;
        self.links.copying.done(id, done, local);
    }

    pub(super) fn serve_copy(&mut self, from: Return, request: CopyRequest, now: Millis) {
        let moment = self.now(now);
        let done = match request {
            CopyRequest::Leaders(topics) => Done::Leaders(self.leaders_of(&topics)),
            CopyRequest::Starts(asked) => {
                let start = |(at, epoch)| {
                    let (found, _) =
                        self.core.offset_for(at, OffsetQuestion::Earliest, Some(LeaderEpoch(epoch)), moment);
                    Some((at, found.ok()??.offset))
                };
                Done::Starts(asked.into_iter().filter_map(start).collect())
            }
            CopyRequest::Fetch(fetch) => {
                let until = moment.at + fetch.max_wait_ms;
                return self.fetch(from, fetch, until, now);
            }
        };
        self.links.respond(from, Ok(LinkResponse::Copy(done)));
    }

    fn leaders_of(&self, topics: &[TopicId]) -> BTreeMap<TopicPartition, Option<Leader>> {
        let live = topics.iter().filter_map(|id| self.image().topics.get(*id)).filter(|topic| topic.is_live());
        let all = live.flat_map(|topic| {
            (0_u32..).take(topic.partitions.len()).map(|partition| TopicPartition { topic: topic.id, partition })
        });
        all.map(|at| (at, self.leader_of(at))).collect()
    }

    fn leader_of(&self, at: TopicPartition) -> Option<Leader> {
        let leader = self.image().topics.partition(at)?.leader?;
        Some(Leader { broker: leader.0, epoch: self.image().shown_leader_epoch(at).0 })
    }

    /// Answers the waiting fetches whose partitions have something new, or whose time is over.
    pub(super) fn answer_polls(&mut self, now: Millis) {
        let (local, touched) = (self.now(now).at, &self.touched);
        let is_due = |(_, fetch, until): &mut (Return, Fetch, Millis)| {
            *until <= local || fetch.partitions.iter().any(|wanted| touched.contains(&wanted.at))
        };
        for (from, fetch, until) in self.links.copying.polls.extract_if(.., is_due).collect::<Vec<_>>() {
            self.fetch(from, fetch, until, now);
        }
    }

    /// Answers a fetch, or lets it wait until `until` if it finds nothing.
    fn fetch(&mut self, from: Return, fetch: Fetch, until: Millis, now: Millis) {
        let (keeps_sizes, mut taken) = (Point::FetchSizesCount.is_on(self.setup.buggify), 0);
        let mut partitions = BTreeMap::new();
        for wanted in &fetch.partitions {
            let left = fetch.max_bytes.saturating_sub(taken);
            // A comparison asks for one batch. A megabyte in its place would use up a throttle for minutes.
            let keeps_sizes = keeps_sizes || (self.links.serves_large_fetches && wanted.max_bytes.is_some());
            let room = if keeps_sizes { wanted.max_bytes.map_or(left, |own| own.min(left)) } else { usize::MAX };
            let mut answer = self.read_for_link(wanted, room, now);
            if let Outcome::Records(records) = &mut answer.outcome {
                // Only the first batch of a response may be larger.
                if taken > 0 && records.len() > room {
                    records.clear();
                }
                taken += records.len();
            }
            partitions.insert(wanted.at, answer);
        }
        let is_empty = |answer: &Answer| matches!(&answer.outcome, Outcome::Records(records) if records.is_empty());
        if self.now(now).at < until && partitions.values().all(is_empty) {
            return self.links.copying.polls.push((from, fetch, until));
        }
        let deleted = fetch.partitions.iter().filter(|wanted| wanted.wants_deleted_batches()).filter_map(|wanted| {
            let replica = self.core.partition(wanted.at)?.replica();
            Some((wanted.at, replica.batches_for_mirror(LeaderEpoch(wanted.leader_epoch), wanted.offset)?))
        });
        let holes_of = |at| Some((at, self.core.partition(at)?.replica().basis().salvaged_in));
        let salvaged_in = partitions.keys().copied().filter_map(holes_of).collect();
        let fetched = Fetched { partitions, salvaged_in, deleted: deleted.collect(), ..Default::default() };
        self.links.respond(from, Ok(LinkResponse::Copy(Done::Fetched(fetched))));
    }

    fn read_for_link(&mut self, wanted: &Wanted, room: usize, now: Millis) -> Answer {
        let query = FetchQuery {
            offset: wanted.offset,
            leader_epoch: Some(LeaderEpoch(wanted.leader_epoch)),
            last_fetched_epoch: wanted.last_epoch.map(LeaderEpoch),
            from_replica: true,
            stable_only: false,
        };
        let max_bytes = if self.links.serves_large_fetches { LARGE_PARTITION_BYTES } else { PARTITION_BYTES };
        let (read, known) = self.core.read(wanted.at, &query, max_bytes.min(room).max(1), self.now(now));
        let outcome = match read {
            Ok(records) => Outcome::Records(records),
            Err(ReadRefusal::Diverged { epoch, end }) => {
                Outcome::Diverged(EpochEnd { epoch: epoch.map(|epoch| epoch.0), end })
            }
            Err(ReadRefusal::Code(ErrorCode::OffsetOutOfRange)) => Outcome::OutOfRange,
            Err(ReadRefusal::Code(ErrorCode::OffsetNotAvailable)) => Outcome::NotAvailable,
            Err(ReadRefusal::Code(_)) => {
                return Answer {
                    high_watermark: None,
                    log_start: None,
                    outcome: Outcome::Moved(self.leader_of(wanted.at)),
                };
            }
        };
        Answer { high_watermark: known.high_watermark, log_start: Some(known.log_start), outcome }
    }
}

fn refused(code: ErrorCode) -> Done {
    Done::Failed(ApiError::new(code, format!("{code}")))
}
