//! Coordinators of consumer groups and of transactions: the product's, on the partitions of their topics that this process
//! leads. Their appends, reads and deletions go the way of any client's.
//!
//! Never: decides anything about a group or a transaction, or when an answer may leave.

use super::Process;
use super::markers::{MarkerJobs, OLD_PRODUCER};
use super::serve::{Asker, Batch, value_of};
use crate::expiry::Expiry;
use crate::laws::Laws;
use crate::members::SESSION_MS;
use crate::sometimes::Sometimes;
use crate::told::Told;
use crate::wire::{Asks, Caller, CoordinatorAnswer, CoordinatorsAnswers, Question};
use broker_coordinators::core::{Answer, Appended, Config, Core, Effect, LogSizes};
use broker_coordinators::decider::{Decider, TransactionJob, TransactionJobDone};
use broker_coordinators::leaderships::{Leadership, Running, leads};
use broker_coordinators::limits::APPEND_TIMEOUT_MS;
use broker_coordinators::load::Load;
use broker_coordinators::topics::ImageTopics;
use broker_links::decider::LinkDecider;
use broker_replica::input::Acks;
use broker_replica::lease::Guard;
use broker_replica::read::FetchQuery;
use broker_requests::coordinators::partition_of;
use bytes::Bytes;
use kafka::error::KafkaError;
use kafka::messages::TransactionLogKey;
use kafka::records::read_key;
use protocol::batch::{Limits, batches, records};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerId, LeaderEpoch, Millis, TopicPartition};
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::names::TRANSACTIONS_TOPIC;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

/// Bytes of the log that a new coordinator reads at a time: few, so that it has to read several times.
const READ_BYTES: usize = 2_048;

/// Smaller logs than in a broker, so that a minute is enough for everything to happen.
const LOG: LogSizes = LogSizes { compacted_min: 8_192, snapshot_part: 1_024 };

/// Producer ids that a coordinator takes at a time.
const PRODUCER_IDS: i64 = 150;

/// The coordinator of one leadership.
#[derive(Debug)]
pub(super) struct Hosted<D: Coordinator> {
    /// Tells it from those before it.
    pub(super) number: u64,
    pub(super) core: Core<Caller, D>,
    pub(super) jobs: D::Jobs,
    /// Something has happened since its last turn.
    pub(super) has_news: bool,
}

/// All of one kind.
#[derive(Debug)]
pub(super) struct Coordinators<D: Coordinator> {
    pub(super) running: Running<Hosted<D>>,
    begun: u64,
    /// Calls without an answer, with the coordinator that has them.
    open: BTreeMap<Caller, u64>,
    /// Answers that left in this turn.
    pub(super) answers: Vec<(Caller, Answer<D>)>,
}

impl<D: Coordinator> Default for Coordinators<D> {
    fn default() -> Self {
        Self { running: Running::default(), begun: 0, open: BTreeMap::new(), answers: Vec::new() }
    }
}

/// Which coordinator wants something done.
#[derive(Debug, Clone, Copy)]
pub(super) struct Whose {
    pub(super) at: TopicPartition,
    pub(super) epoch: LeaderEpoch,
    pub(super) number: u64,
}

/// What differs between coordinators of groups, of transactions and of links.
pub(super) trait Coordinator: Decider {
    /// What it has under way outside of its log.
    type Jobs: Debug;

    fn of(process: &mut Process) -> &mut Coordinators<Self>;
    fn settings(image: &MetadataImage) -> Self::Settings;
    fn shorten_expiry(_: &mut Self::Settings, _: Expiry) {}
    fn jobs(epoch: LeaderEpoch) -> Self::Jobs;
    /// Begins a job. Returns what has come of it at once.
    fn begin_job(process: &mut Process, whose: Whose, job: Self::Job, now: Millis) -> Option<Self::Done>;
    fn end_jobs(jobs: &mut Self::Jobs);
    /// Tells the laws what a job reports to operators.
    fn observe_job(_: &Self::Job, _: &mut Laws) {}
    /// What is in the log before the first coordinator reads it.
    fn first_batch() -> Option<Bytes>;
}

impl Coordinator for groups::Coordinator {
    type Jobs = ();

    fn of(process: &mut Process) -> &mut Coordinators<Self> {
        &mut process.groups
    }

    fn settings(image: &MetadataImage) -> groups::Settings {
        groups::Settings {
            links: image.links.clone(),
            replaces_markers: image.cluster.allows(Feature::TransactionOutcomes),
            tags_expiry: image.cluster.allows(Feature::TaggedExpiry),
            session_timeout_min_ms: SESSION_MS,
            initial_rebalance_delay_ms: 300,
            consumer_session_timeout_ms: u64::from(SESSION_MS.unsigned_abs()),
            ..groups::Settings::default()
        }
    }

    fn shorten_expiry(settings: &mut groups::Settings, expiry: Expiry) {
        settings.offsets_retention_ms = expiry.after_ms.cast_signed();
        settings.retention_check_interval_ms = expiry.interval_ms();
    }

    fn jobs(_: LeaderEpoch) {}

    fn begin_job(_: &mut Process, _: Whose, job: Self::Job, _: Millis) -> Option<Self::Done> {
        match job {}
    }

    fn end_jobs((): &mut ()) {}

    fn first_batch() -> Option<Bytes> {
        None
    }
}

impl Coordinator for transactions::Coordinator {
    type Jobs = MarkerJobs;

    fn of(process: &mut Process) -> &mut Coordinators<Self> {
        &mut process.transactions
    }

    fn settings(image: &MetadataImage) -> transactions::Settings {
        transactions::Settings {
            links: transactions::Links::of(image),
            topics: image.topics.clone(),
            keeps_lineage: image.cluster.allows(Feature::TransactionOutcomes),
            lossless_since: image.cluster.lossless_since,
            lossy_at_ms: image.cluster.lossy_at_ms,
            producer_prefix: image.cluster.producer_prefix(),
            ..Default::default()
        }
    }

    fn shorten_expiry(settings: &mut transactions::Settings, expiry: Expiry) {
        settings.id_expiration_ms = expiry.after_ms.cast_signed();
        settings.expiry_check_interval_ms = expiry.interval_ms();
    }

    fn jobs(epoch: LeaderEpoch) -> MarkerJobs {
        MarkerJobs::new(epoch)
    }

    fn begin_job(process: &mut Process, whose: Whose, job: TransactionJob, _: Millis) -> Option<TransactionJobDone> {
        match job {
            TransactionJob::ProducerIds => Some(TransactionJobDone::ProducerIds(process.producer_ids())),
            TransactionJob::Report(_) => Some(TransactionJobDone::Reported),
            TransactionJob::Mark(marks) => {
                if let Some(hosted) = process.hosted::<Self>(whose.at, whose.number) {
                    hosted.jobs.markers.add(marks);
                }
                None
            }
        }
    }

    fn end_jobs(jobs: &mut MarkerJobs) {
        jobs.end();
    }

    fn observe_job(job: &TransactionJob, laws: &mut Laws) {
        if let TransactionJob::Report(doubt) = job
            && doubt.cause == transactions::Cause::OffsetsDiscarded
        {
            laws.transactions.offsets_discarded(doubt.producer());
        }
    }

    fn first_batch() -> Option<Bytes> {
        Some(super::markers::old_producers())
    }
}

fn settings_of<D: Coordinator>(image: &MetadataImage, expiry: Option<Expiry>) -> D::Settings {
    let mut settings = D::settings(image);
    if let Some(expiry) = expiry {
        D::shorten_expiry(&mut settings, expiry);
    }
    settings
}

/// The partition of an internal topic that a name belongs to.
pub(crate) fn partition_of_name(image: &MetadataImage, topic: &str, name: &str) -> Option<TopicPartition> {
    image.topics.by_name(topic).map(|topic| partition_of(topic, name))
}

impl Process {
    /// Who coordinates a group or a transactional id, as far as this broker knows.
    pub(crate) fn coordinator_of(&self, topic: &str, name: &str) -> Option<BrokerId> {
        let at = partition_of_name(self.image(), topic, name)?;
        self.image().topics.partition(at)?.leader
    }

    /// Answers to members and to producers.
    pub(crate) fn take_coordinators_answers(&mut self) -> CoordinatorsAnswers {
        let groups = std::mem::take(&mut self.groups.answers);
        CoordinatorsAnswers { groups, transactions: std::mem::take(&mut self.transactions.answers) }
    }

    /// Producer ids that nobody has or had.
    fn producer_ids(&mut self) -> std::ops::Range<i64> {
        if let Some(first) = self.epoch().and_then(|epoch| self.image().cluster.first_producer_id(epoch)) {
            self.given_ids += PRODUCER_IDS;
            return first + self.given_ids - PRODUCER_IDS..first + self.given_ids;
        }
        let (id, life) = (i64::from(self.setup.id.0), i64::try_from(self.setup.life).unwrap_or(0));
        let first = (id << 48) + (life << 24) + self.given_ids;
        self.given_ids += PRODUCER_IDS;
        first..first + PRODUCER_IDS
    }

    /// It has the bounds of the wall time only in runs in which something expires by them.
    pub(super) fn coordinators_time(&self, now: Millis) -> groups::Now {
        let (mono, wall) = (self.setup.clock.shows(now), self.wall(now));
        let exact = groups::Now { gaps: self.time.gaps(), ..groups::Now::exactly(mono, wall.ms) };
        if self.setup.expiry.is_none() {
            return exact;
        }
        groups::Now { earliest: wall.earliest, latest: wall.latest, ..exact }
    }

    /// When a coordinator wants its next turn, on this node's clock.
    pub(super) fn coordinators_due(&self) -> Millis {
        let due = |core: Option<Millis>, has_news| if has_news { 0 } else { core.unwrap_or(Millis::MAX) };
        let groups = self.groups.running.iter().map(|(_, _, hosted)| due(hosted.core.due(), hosted.has_news));
        let transactions = self.transactions.running.iter().map(|(_, _, hosted)| {
            let own = due(hosted.core.due(), hosted.has_news);
            own.min(hosted.jobs.due().unwrap_or(Millis::MAX))
        });
        let links =
            self.links.coordinators.running.iter().map(|(_, _, hosted)| due(hosted.core.due(), hosted.has_news));
        groups.chain(transactions).chain(links).min().unwrap_or(Millis::MAX)
    }

    /// A newer image is in force: coordinators begin and end with leaderships.
    pub(super) fn follow_leaderships(&mut self, now: Millis) {
        self.follow::<groups::Coordinator>(now);
        self.follow::<transactions::Coordinator>(now);
        self.follow::<LinkDecider>(now);
    }

    fn follow<D: Coordinator>(&mut self, now: Millis) {
        let (image, time, setup) = (self.core.image().clone(), self.coordinators_time(now), self.setup);
        let Coordinators { running, begun, open, answers } = D::of(self);
        let begin = |at: TopicPartition, leadership: Leadership| {
            *begun += 1;
            let seed = setup.incarnation.as_u64_pair().0.wrapping_add(*begun << 32);
            let config = Config { settings: settings_of::<D>(&image, setup.expiry), log: LOG };
            let core = Core::new(config, seed, time.mono + leadership.quiet_ms);
            let epoch = leads(&image, setup.id, at).unwrap_or_default();
            Hosted { number: *begun, core, jobs: D::jobs(epoch), has_news: true }
        };
        if running.follow(&image, D::TOPIC, setup.id, (time.mono, &setup.timers), begin) {
            let numbers: BTreeSet<u64> = running.iter().map(|(_, _, hosted)| hosted.number).collect();
            let ended = open.iter().filter(|(_, number)| !numbers.contains(number));
            answers.extend(ended.map(|(caller, _)| (*caller, Err(KafkaError::NotCoordinator))));
            open.retain(|_, number| numbers.contains(number));
        }
        for (_, _, hosted) in running.iter_mut() {
            hosted.core.configure(settings_of::<D>(&image, setup.expiry), time);
        }
        let waiting = running.iter_mut().map(|(_, _, hosted)| hosted).filter(|hosted| hosted.core.wants_topics());
        waiting.for_each(|hosted| hosted.core.topics_changed(time));
    }

    /// Somebody asks the coordinator of a name.
    pub(super) fn ask_coordinator<D: Coordinator>(&mut self, question: Question<D::Request>, now: Millis) {
        let Question { asks, call, name, client, request } = question;
        let caller = Caller { asks, call, taken_at: now };
        match partition_of_name(self.image(), D::TOPIC, &name) {
            Some(at) => self.ask_partition::<D>(caller, at, &client, request, now),
            None => D::of(self).answers.push((caller, Err(KafkaError::NotCoordinator))),
        }
    }

    pub(super) fn ask_partition<D: Coordinator>(
        &mut self,
        caller: Caller,
        at: TopicPartition,
        client: &groups::Client,
        request: D::Request,
        now: Millis,
    ) {
        let (time, topics) = (self.coordinators_time(now), ImageTopics(self.core.image().clone()));
        let Coordinators { running, open, answers, .. } = D::of(self);
        let Some(hosted) = running.get_mut(at) else {
            return answers.push((caller, Err(KafkaError::NotCoordinator)));
        };
        hosted.has_news = true;
        hosted.core.ask(caller, client, request, &topics, time);
        open.insert(caller, hosted.number);
    }

    /// Gives each coordinator its turn that has something to do.
    pub(super) fn run_coordinators(&mut self, now: Millis, laws: &mut Laws) -> Result<(), String> {
        if self.coordinators_due() > self.setup.clock.shows(now) {
            return Ok(());
        }
        self.run::<groups::Coordinator>(now, laws)?;
        self.run::<transactions::Coordinator>(now, laws)?;
        self.run::<LinkDecider>(now, laws)?;
        self.send_markers(now);
        Ok(())
    }

    fn run<D: Coordinator>(&mut self, now: Millis, laws: &mut Laws) -> Result<(), String> {
        let (time, is_leased) = (self.coordinators_time(now), self.now(now).permits(Guard::Lease));
        let topics = ImageTopics(self.core.image().clone());
        let mut effects = Vec::new();
        for (at, epoch, hosted) in D::of(self).running.iter_mut() {
            let is_due = hosted.core.due().is_some_and(|due| due <= time.mono);
            if !std::mem::take(&mut hosted.has_news) && !is_due {
                continue;
            }
            let whose = Whose { at, epoch, number: hosted.number };
            hosted.core.tick(&topics, time);
            effects.extend(hosted.core.finish_turn(time, is_leased).into_iter().map(|effect| (whose, effect)));
        }
        effects.into_iter().try_for_each(|(whose, effect)| self.carry_out::<D>(whose, effect, now, laws))
    }

    fn carry_out<D: Coordinator>(
        &mut self,
        whose: Whose,
        effect: Effect<Caller, D>,
        now: Millis,
        laws: &mut Laws,
    ) -> Result<(), String> {
        let Whose { at, epoch, number } = whose;
        let (asker, patience) = (Asker::Coordinator(number), APPEND_TIMEOUT_MS);
        match effect {
            Effect::Answer(caller, answer) => {
                let leads = leads(self.image(), self.setup.id, at).is_some();
                let is_loading = matches!(answer, Err(KafkaError::CoordinatorLoadInProgress));
                let answer = if is_loading && !leads { Err(KafkaError::NotCoordinator) } else { answer };
                let coordinators = D::of(self);
                coordinators.open.remove(&caller);
                coordinators.answers.push((caller, answer));
                Ok(())
            }
            Effect::Append(batch) => {
                if D::TOPIC == TRANSACTIONS_TOPIC {
                    self.show_expired_ids(whose, &batch, now, laws)?;
                }
                let is_first = self.core.partition(at).is_some_and(|partition| partition.log().end_offset() == 0);
                // Only one coordinator may know a producer id, since all of them answer inquiries.
                let is_home = partition_of_name(self.image(), D::TOPIC, OLD_PRODUCER) == Some(at);
                let is_new = is_first && is_home && !laws.transactions.coordinators_went_back;
                let before = D::first_batch().filter(|_| is_new).map(|batch| (Asker::Nobody, batch));
                for (asker, batch) in before.into_iter().chain([(asker, batch)]) {
                    let values = values_of(&batch);
                    laws.observe(now, &Told::Asked { at, to: self.setup.id, acks: Acks::All, values: &values })?;
                    let batch = Batch { bytes: batch, values, transaction: None, is_by_id: false, objection: None };
                    self.produce(asker, at, (Acks::All, Some(epoch), patience), batch, now);
                }
                Ok(())
            }
            Effect::Read(load) => {
                self.read_log(whose, load, now);
                Ok(())
            }
            Effect::DeleteBefore(offset) => {
                self.seen.push(Sometimes::GroupLogCompacted);
                self.delete(asker, at, Some(offset), patience, now, laws)
            }
            Effect::Do(job) => {
                D::observe_job(&job, laws);
                let (time, done) = (self.coordinators_time(now), D::begin_job(self, whose, job, now));
                if let Some((hosted, done)) = self.hosted::<D>(at, number).zip(done) {
                    hosted.core.done(done, time);
                }
                Ok(())
            }
            Effect::EndJobs => {
                if let Some(hosted) = self.hosted::<D>(at, number) {
                    D::end_jobs(&mut hosted.jobs);
                }
                Ok(())
            }
        }
    }

    /// Tells the laws of the tombstones in a batch of a transaction coordinator. Its replica refuses them if it has no grace time.
    fn show_expired_ids(&self, whose: Whose, batch: &Bytes, now: Millis, laws: &mut Laws) -> Result<(), String> {
        if self.setup.expiry.is_none() || !self.now(now).permits(Guard::Grace) {
            return Ok(());
        }
        let stored = records(batch, &Limits::default()).into_iter().flatten().filter_map(Result::ok);
        let keys = stored.filter(|it| it.record.value.is_none()).filter_map(|it| it.record.key);
        let keys = keys.filter_map(|key| read_key::<TransactionLogKey>(&key).ok());
        let ids: Vec<usize> = keys.filter_map(|key| crate::workers::id_named(&key.transactional_id)).collect();
        ids.into_iter().try_for_each(|id| laws.id_expired(now, whose.at, whose.epoch, id))
    }

    fn read_log<D: Coordinator>(&mut self, whose: Whose, load: Box<Load<D>>, now: Millis) {
        let offset = load.position();
        let leader_epoch = Some(whose.epoch);
        let query =
            FetchQuery { offset, leader_epoch, last_fetched_epoch: None, from_replica: false, stable_only: false };
        let (read, _) = self.core.read(whose.at, &query, READ_BYTES, self.now(now));
        let read = read.map_err(|refusal| ApiError::new(ErrorCode::OffsetNotAvailable, format!("{refusal:?}")));
        let (time, outcome) = (self.coordinators_time(now), read.and_then(|read| load.replay(&read)));
        if let Some(hosted) = self.hosted::<D>(whose.at, whose.number) {
            hosted.core.read(outcome, time);
        }
    }

    /// The coordinator with this number, if its leadership goes on. It gets a turn.
    pub(super) fn hosted<D: Coordinator>(&mut self, at: TopicPartition, number: u64) -> Option<&mut Hosted<D>> {
        let hosted = D::of(self).running.get_mut(at).filter(|hosted| hosted.number == number)?;
        hosted.has_news = true;
        Some(hosted)
    }

    /// A coordinator hears what became of its batch.
    pub(super) fn appended(&mut self, at: TopicPartition, number: u64, outcome: Result<u64, ErrorCode>, now: Millis) {
        let log_start = self.core.partition(at).map_or(0, |partition| partition.log().start_offset());
        let outcome = outcome.map(|base| Appended { base, log_start });
        let outcome = outcome.map_err(|code| ApiError::new(code, "the replica refused it"));
        let time = self.coordinators_time(now);
        // At most one of them has a coordinator there: each kind has a topic of its own.
        if let Some(hosted) = self.hosted::<groups::Coordinator>(at, number) {
            hosted.core.appended(outcome, time);
        } else if let Some(hosted) = self.hosted::<transactions::Coordinator>(at, number) {
            hosted.core.appended(outcome, time);
        } else if let Some(hosted) = self.hosted::<LinkDecider>(at, number) {
            hosted.core.appended(outcome, time);
        }
    }

    /// A coordinator hears what became of its deletion.
    pub(super) fn trimmed(&mut self, at: TopicPartition, number: u64, outcome: Result<u64, ErrorCode>, now: Millis) {
        let time = self.coordinators_time(now);
        let outcome = outcome.map(drop).map_err(|code| ApiError::new(code, "the replica refused it"));
        if let Some(hosted) = self.hosted::<groups::Coordinator>(at, number) {
            hosted.core.deleted(outcome, time);
        } else if let Some(hosted) = self.hosted::<transactions::Coordinator>(at, number) {
            hosted.core.deleted(outcome, time);
        } else if let Some(hosted) = self.hosted::<LinkDecider>(at, number) {
            hosted.core.deleted(outcome, time);
        }
    }

    /// Who waits for the answers of coordinators on other brokers gets them over the network; a leader that ends the
    /// transaction of some offsets waits here.
    pub(super) fn take_own_answers(&mut self) {
        let is_own = |(caller, _): &mut (Caller, CoordinatorAnswer)| matches!(caller.asks, Asks::Marker);
        let own: Vec<_> = self.groups.answers.extract_if(.., is_own).collect();
        for (caller, answer) in own {
            self.offsets_ended(caller.call, answer);
        }
    }
}

/// What the laws take for the values of a batch.
pub(super) fn values_of(batch: &Bytes) -> Vec<u64> {
    let batches = batches(batch).filter_map(Result::ok);
    let stored = batches.flat_map(|batch| records(&batch, &Limits::default()).into_iter().flatten());
    stored.filter_map(|stored| value_of(&stored.ok()?.record)).collect()
}
