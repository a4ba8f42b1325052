//! The interface to a coordinator's decision logic, for consumer groups (crate `groups`) or transactions (crate
//! `transactions`). The shell around both is the same.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod settings;

use groups::{Client, Now, Record, RequestId, Topics};
use kafka::messages::{OffsetCommitKey, TransactionLogKey};
use kafka::records::write_key;
use protocol::ids::Millis;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::names::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use std::convert::Infallible;
use std::fmt::Debug;
use std::ops::Range;
use transactions::{MarkerId, Partition};

/// An action that results from a step. Actions are carried out in order.
#[derive(Debug)]
pub enum Decision<D: Decider> {
    /// Append as one batch, all or nothing.
    Append(Vec<Record>),
    /// Answer once every `Append` so far is committed.
    Reply(RequestId, D::Response),
    /// Answer at once, because the response depends on nothing that could be lost.
    ReplyNow(RequestId, D::Response),
    /// Do this once every `Append` so far is committed.
    Do(D::Job),
}

/// A pure state machine whose state is the fold of its log. It changes at once, as if every [`Decision::Append`] had
/// succeeded.
pub trait Decider: Debug + Send + Sized + 'static {
    /// The topic that has the logs.
    const TOPIC: &'static str;
    /// How long after a change of the metadata `tick` is called.
    const TOPICS_DELAY_MS: Millis = crate::limits::TOPICS_DELAY_MS;
    /// What operators can set.
    type Settings: Debug + Clone + Default + Send + 'static;
    /// A request to the coordinator.
    type Request: Debug + Clone + Send + 'static;
    /// The coordinator's response.
    type Response: Debug + Send + 'static;
    /// Something to do outside of the log.
    type Job: Debug + Send + 'static;
    /// A job's result, which may be partial.
    type Done: Debug + Send + 'static;

    /// Creates an empty state. The seed must be random.
    fn new(settings: Self::Settings, seed: u64) -> Self;

    /// The settings that the cluster has.
    fn settings_in(image: &MetadataImage) -> Self::Settings;

    /// Takes new settings.
    fn configure(&mut self, settings: Self::Settings, now: Now);

    /// Whether the request commits a transaction.
    fn is_commit(_: &Self::Request) -> bool {
        false
    }

    /// Whether this job begins at once, and nothing of its turn or a later one is appended, answered or begun until it has ended.
    fn is_barrier(_: &Self::Job) -> bool {
        false
    }

    /// Whether this is the one result of such a job.
    fn ends_barrier(_: &Self::Done) -> bool {
        false
    }

    /// A no-op record that tools skip. It is appended to learn whether the ISR still follows this leader.
    fn nothing() -> Record;

    /// Replays a record of the log. Returns an error if the record cannot be decoded; such a record is kept unchanged.
    fn replay(&mut self, record: &Record) -> Result<(), String>;

    /// Starts serving, after the whole log has been replayed.
    fn begin(&mut self, now: Now) -> Vec<Decision<Self>>;

    /// Answers a request, perhaps later.
    fn handle(
        &mut self,
        id: RequestId,
        client: &Client,
        request: Self::Request,
        topics: &dyn Topics,
        now: Now,
    ) -> Vec<Decision<Self>>;

    /// Handles a result of a job.
    fn done(&mut self, done: Self::Done, now: Now) -> Vec<Decision<Self>>;

    /// Does what is due. Call it at `next_deadline`, and whenever `topics` changed.
    fn tick(&mut self, topics: &dyn Topics, now: Now) -> Vec<Decision<Self>>;

    /// When `tick` has something to do.
    fn next_deadline(&self) -> Option<Millis>;

    /// The next part of the live state, as records. `after` is the last record of the previous part; an empty part
    /// marks the end.
    fn snapshot(&self, after: Option<&Record>, max_bytes: usize) -> Vec<Record>;
}

impl Decider for groups::Coordinator {
    const TOPIC: &'static str = OFFSETS_TOPIC;
    type Settings = groups::Settings;
    type Request = groups::Request;
    type Response = groups::Response;
    type Job = Infallible;
    type Done = Infallible;

    fn new(settings: Self::Settings, seed: u64) -> Self {
        Self::new(settings, seed)
    }

    fn settings_in(image: &MetadataImage) -> Self::Settings {
        settings::of_groups(image)
    }

    fn configure(&mut self, settings: Self::Settings, now: Now) {
        self.configure(settings, now);
    }

    /// A tombstone for the offset of a topic that cannot exist.
    fn nothing() -> Record {
        Record { key: write_key(&OffsetCommitKey::default()), value: None }
    }

    fn replay(&mut self, record: &Record) -> Result<(), String> {
        self.replay(record).map_err(|error| error.to_string())
    }

    fn begin(&mut self, now: Now) -> Vec<Decision<Self>> {
        self.begin(now);
        Vec::new()
    }

    fn handle(
        &mut self,
        id: RequestId,
        client: &Client,
        request: Self::Request,
        topics: &dyn Topics,
        now: Now,
    ) -> Vec<Decision<Self>> {
        of_groups(self.handle(id, client, request, topics, now))
    }

    fn done(&mut self, done: Infallible, _: Now) -> Vec<Decision<Self>> {
        match done {}
    }

    fn tick(&mut self, topics: &dyn Topics, now: Now) -> Vec<Decision<Self>> {
        of_groups(self.tick(topics, now))
    }

    fn next_deadline(&self) -> Option<Millis> {
        self.next_deadline()
    }

    fn snapshot(&self, after: Option<&Record>, max_bytes: usize) -> Vec<Record> {
        self.snapshot(after, max_bytes)
    }
}

fn of_groups(effects: Vec<groups::Effect>) -> Vec<Decision<groups::Coordinator>> {
    let decision = |effect| match effect {
        groups::Effect::Append(records) => Decision::Append(records),
        groups::Effect::Reply(id, response) => Decision::Reply(id, response),
        groups::Effect::ReplyNow(id, response) => Decision::ReplyNow(id, response),
    };
    effects.into_iter().map(decision).collect()
}

/// Ends a transaction in its partitions. The fields are those of [`transactions::Effect::WriteMarkers`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "see there")]
pub struct Marks {
    pub id: MarkerId,
    pub producer: i64,
    pub epoch: i16,
    pub commit: bool,
    pub transaction_version: i8,
    pub transaction_number: Option<u64>,
    pub partitions: Vec<Partition>,
}

/// What coordinators of transactions want done outside of their log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TransactionJob {
    /// Get producer ids that have never been used.
    ProducerIds,
    /// Write markers until every partition has one or no longer exists.
    Mark(Marks),
    /// Store this for health, before the coordinator acts.
    Report(transactions::Doubt),
}

/// The result of a transaction job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TransactionJobDone {
    /// Producer ids that have never been used.
    ProducerIds(Range<i64>),
    /// A report is durable.
    Reported,
    /// Where markers are committed. It precedes their `Marked`.
    Placed(MarkerId, Vec<(protocol::ids::TopicPartition, transactions::Position)>),
    /// These partitions have their markers, or exist no longer.
    Marked(MarkerId, Vec<Partition>),
    /// The topics of these partitions are deleted. `Marked` follows once they are restored or purged.
    Deferred(MarkerId, Vec<Partition>),
    /// See [`transactions::Coordinator::markers_unguarded`]. It precedes the last `Marked`.
    Unguarded { id: MarkerId, is_abandoned: bool },
}

impl Decider for transactions::Coordinator {
    const TOPIC: &'static str = TRANSACTIONS_TOPIC;
    type Settings = transactions::Settings;
    type Request = transactions::Request;
    type Response = transactions::Response;
    type Job = TransactionJob;
    type Done = TransactionJobDone;

    fn new(settings: Self::Settings, _: u64) -> Self {
        Self::new(settings)
    }

    fn settings_in(image: &MetadataImage) -> Self::Settings {
        settings::of_transactions(image)
    }

    fn is_commit(request: &Self::Request) -> bool {
        use transactions::Request::{End, EndWithPermits};
        matches!(request, End(end) | EndWithPermits(end, _) if end.committed)
    }

    fn configure(&mut self, settings: Self::Settings, now: Now) {
        self.configure(settings, time(now));
    }

    fn is_barrier(job: &TransactionJob) -> bool {
        matches!(job, TransactionJob::Report(_))
    }

    fn ends_barrier(done: &TransactionJobDone) -> bool {
        *done == TransactionJobDone::Reported
    }

    /// A tombstone for a transactional id that cannot exist.
    fn nothing() -> Record {
        Record { key: write_key(&TransactionLogKey::default()), value: None }
    }

    fn replay(&mut self, record: &Record) -> Result<(), String> {
        self.replay(record).map_err(|error| error.to_string())
    }

    fn begin(&mut self, now: Now) -> Vec<Decision<Self>> {
        of_transactions(self.begin(time(now)))
    }

    fn handle(
        &mut self,
        id: RequestId,
        client: &Client,
        request: Self::Request,
        _: &dyn Topics,
        now: Now,
    ) -> Vec<Decision<Self>> {
        of_transactions(self.handle_on(
            client.connection,
            transactions::RequestId(id.0),
            client.version,
            request,
            time(now),
        ))
    }

    fn done(&mut self, done: TransactionJobDone, now: Now) -> Vec<Decision<Self>> {
        match done {
            TransactionJobDone::ProducerIds(ids) => {
                self.producer_ids(ids);
                Vec::new()
            }
            TransactionJobDone::Reported => Vec::new(),
            TransactionJobDone::Deferred(id, partitions) => {
                of_transactions(self.markers_deferred(&id, &partitions, time(now)))
            }
            TransactionJobDone::Unguarded { id, is_abandoned } => {
                of_transactions(self.markers_unguarded(&id, is_abandoned, time(now)))
            }
            TransactionJobDone::Placed(id, written) => of_transactions(self.markers_placed(&id, &written, time(now))),
            TransactionJobDone::Marked(id, partitions) => {
                of_transactions(self.markers_written(&id, &partitions, time(now)))
            }
        }
    }

    fn tick(&mut self, _: &dyn Topics, now: Now) -> Vec<Decision<Self>> {
        of_transactions(self.tick(time(now)))
    }

    fn next_deadline(&self) -> Option<Millis> {
        self.next_deadline()
    }

    fn snapshot(&self, after: Option<&Record>, max_bytes: usize) -> Vec<Record> {
        self.snapshot(after, max_bytes)
    }
}

fn time(now: Now) -> transactions::Now {
    transactions::Now { mono: now.mono, wall: now.wall, earliest: now.earliest, latest: now.latest, gaps: now.gaps }
}

fn of_transactions(effects: Vec<transactions::Effect>) -> Vec<Decision<transactions::Coordinator>> {
    use transactions::Effect;
    let decision = |effect| match effect {
        Effect::Append(records) => Decision::Append(records),
        Effect::Reply(id, response) => Decision::Reply(RequestId(id.0), response),
        Effect::ReplyNow(id, response) => Decision::ReplyNow(RequestId(id.0), response),
        Effect::WriteMarkers { id, producer, epoch, commit, transaction_version, transaction_number, partitions } => {
            let marks = Marks { id, producer, epoch, commit, transaction_version, transaction_number, partitions };
            Decision::Do(TransactionJob::Mark(marks))
        }
        Effect::Report(doubt) => Decision::Do(TransactionJob::Report(doubt)),
        Effect::NeedProducerIds => Decision::Do(TransactionJob::ProducerIds),
    };
    effects.into_iter().map(decision).collect()
}
