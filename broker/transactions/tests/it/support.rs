//! The coordinator's surroundings: a log that commits at once, partitions that take markers, and time that passes on request.

use kafka::messages::*;
use kafka::records::{write_key, write_value};
use protocol::ids::ConnectionId;
use protocol::metadata::time::Gaps;
use std::collections::BTreeMap;
use transactions::{Coordinator, Effect, MarkerId, Now, Partition, Record, Request, RequestId, Response, Settings};

/// 2023: clocks never begin at zero.
pub(crate) const BEGIN: i64 = 1_700_000_000_000;

/// The timeout that producers choose here, ms.
pub(crate) const TIMEOUT_MS: u64 = 6_000;

/// An id with its epoch.
pub(crate) type Producer = (i64, i16);

/// What [`World::answer`] can take out of a response.
pub(crate) trait Answer: Sized {
    fn of(response: Response) -> Option<Self>;
}

impl Answer for Response {
    fn of(response: Response) -> Option<Self> {
        Some(response)
    }
}

macro_rules! answers {
    ($($variant:ident: $type:ty;)*) => {$(
        impl Answer for $type {
            fn of(response: Response) -> Option<Self> {
                if let Response::$variant(response) = response { Some(response) } else { None }
            }
        }
    )*};
}

answers! {
    InitProducerId: InitProducerIdResponse;
    AddPartitions: AddPartitionsToTxnResult;
    AddOffsets: AddOffsetsToTxnResponse;
    End: EndTxnResponse;
    Describe: DescribeTransactionsResponseTransactionState;
    List: ListTransactionsResponse;
    Abort: kafka::error::KafkaError;
    Link: Linked;
    Inquire: Vec<transactions::Fate>;
}

/// The answer to what a cut or a link has asked.
pub(crate) type Linked = Result<transactions::LinkResponse, transactions::LinkRefusal>;

/// Markers that a coordinator wants to have written.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct WriteMarkers {
    pub(crate) id: MarkerId,
    pub(crate) producer: Producer,
    pub(crate) commit: bool,
    pub(crate) version: i8,
    pub(crate) partitions: Vec<Partition>,
}

/// The markers of an effect.
pub(crate) fn mark(effect: Effect) -> WriteMarkers {
    match effect {
        Effect::WriteMarkers { id, producer, epoch, commit, transaction_version: version, partitions, .. } => {
            WriteMarkers { id, producer: (producer, epoch), commit, version, partitions }
        }
        other => panic!("{other:?} writes no markers"),
    }
}

pub(crate) struct World {
    pub(crate) settings: Settings,
    pub(crate) coordinator: Coordinator,
    /// Every record so far.
    pub(crate) log: Vec<Record>,
    pub(crate) ms: u64,
    /// How far the wall clock is ahead of the only controller's, ms.
    pub(crate) clock_error_ms: i64,
    pub(crate) gaps: Gaps,
    /// Markers that are on their way.
    pub(crate) marks: Vec<WriteMarkers>,
    /// What the coordinators have reported.
    pub(crate) reported: Vec<transactions::Cause>,
    /// Whether the broker gives out producer ids.
    pub(crate) has_ids: bool,
    /// The one on which requests arrive.
    pub(crate) connection: Option<ConnectionId>,
    next_id: i64,
    requests: u64,
    answers: BTreeMap<RequestId, Response>,
}

impl World {
    pub(crate) fn new() -> Self {
        let settings = Settings::default();
        let mut world = Self {
            coordinator: Coordinator::new(settings.clone()),
            settings,
            log: Vec::new(),
            ms: 0,
            clock_error_ms: 0,
            gaps: Gaps::NONE,
            marks: Vec::new(),
            reported: Vec::new(),
            has_ids: true,
            connection: None,
            next_id: 1_000,
            requests: 0,
            answers: BTreeMap::new(),
        };
        world.fail_over();
        world
    }

    /// With a producer of transactional id `t` that has used up its epochs but for one.
    pub(crate) fn near_the_last_epoch() -> (Self, Producer) {
        let mut world = Self::new();
        let producer = (7, i16::MAX - 2);
        let value = TransactionLogValue {
            producer_id: producer.0,
            producer_epoch: producer.1,
            transaction_timeout_ms: i32::try_from(TIMEOUT_MS).expect("it is short"),
            transaction_last_update_timestamp_ms: BEGIN,
            transaction_start_timestamp_ms: -1,
            ..Default::default()
        };
        let key = write_key(&TransactionLogKey { transactional_id: "t".to_owned() });
        world.log.push(Record { key, value: Some(write_value(&value, 1)) });
        world.fail_over();
        (world, producer)
    }

    pub(crate) fn now(&self) -> Now {
        let right = BEGIN + i64::try_from(self.ms).expect("tests are short");
        let wall = right + self.clock_error_ms;
        Now { mono: 5_000 + self.ms, wall, earliest: wall.min(right), latest: wall.max(right), gaps: self.gaps }
    }

    pub(crate) fn carry_out(&mut self, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::Append(records) => self.log.extend(records),
                Effect::Reply(id, response) | Effect::ReplyNow(id, response) => {
                    assert!(self.answers.insert(id, response).is_none(), "{id:?} was answered twice");
                }
                Effect::NeedProducerIds => self.give_ids(),
                Effect::Report(doubt) => self.reported.push(doubt.cause),
                effect => self.marks.push(mark(effect)),
            }
        }
    }

    /// Hands out the next producer ids, if there are any.
    pub(crate) fn give_ids(&mut self) {
        if self.has_ids {
            self.coordinator.producer_ids(self.next_id..self.next_id + 200);
            self.next_id += 200;
        }
    }

    /// Sends a request whose answer may take a while.
    pub(crate) fn send(&mut self, version: i16, request: Request) -> RequestId {
        self.requests += 1;
        let id = RequestId(self.requests);
        let effects = self.coordinator.handle_on(self.connection, id, version, request, self.now());
        self.carry_out(effects);
        id
    }

    /// The answer, if it is there.
    pub(crate) fn answer<T: Answer>(&mut self, id: RequestId) -> Option<T> {
        self.answers.remove(&id).map(|response| T::of(response).expect("the answer belongs to the request"))
    }

    /// Sends a request that is answered at once.
    pub(crate) fn ask<T: Answer>(&mut self, version: i16, request: Request) -> T {
        let id = self.send(version, request);
        self.answer(id).expect("there is nothing to wait for")
    }

    /// Lets time pass, and the coordinator do what is due.
    pub(crate) fn pass(&mut self, ms: u64) {
        let end = self.ms + ms;
        let begin = self.now().mono - self.ms;
        while let Some(deadline) = self.coordinator.next_deadline().filter(|deadline| *deadline <= begin + end) {
            self.ms = self.ms.max(deadline.saturating_sub(begin));
            let effects = self.coordinator.tick(self.now());
            self.carry_out(effects);
        }
        self.ms = end;
    }

    /// All markers that are on their way arrive.
    pub(crate) fn write_markers(&mut self) {
        while let Some(mark) = self.marks.pop() {
            self.markers_written(&mark);
        }
    }

    /// The coordinator hears that these markers are committed.
    pub(crate) fn markers_written(&mut self, mark: &WriteMarkers) {
        let effects = self.coordinator.markers_written(&mark.id, &mark.partitions, self.now());
        self.carry_out(effects);
    }

    /// The coordinator hears that the topics of all markers on their way are deleted.
    pub(crate) fn defer_markers(&mut self) {
        for mark in self.marks.clone() {
            let effects = self.coordinator.markers_deferred(&mark.id, &mark.partitions, self.now());
            self.carry_out(effects);
        }
    }

    /// Another broker takes over: it knows the log and nothing else.
    pub(crate) fn fail_over(&mut self) {
        self.coordinator = self.replayed();
        self.marks.clear();
        let effects = self.coordinator.begin(self.now());
        self.carry_out(effects);
    }

    /// A coordinator that has read the log.
    pub(crate) fn replayed(&self) -> Coordinator {
        let mut coordinator = Coordinator::new(self.settings.clone());
        self.log.iter().for_each(|record| coordinator.replay(record).expect("the record was written here"));
        coordinator
    }

    /// The state of transactional id `t`, in Kafka's words.
    pub(crate) fn state(&mut self) -> String {
        let described: DescribeTransactionsResponseTransactionState = self.ask(0, Request::Describe("t".to_owned()));
        described.transaction_state
    }

    /// A producer of `t` begins. `client`: who it says it is.
    pub(crate) fn init(&mut self, client: Option<Producer>) -> Result<Producer, i16> {
        let response: InitProducerIdResponse = self.ask(5, init(client));
        producer(&response)
    }

    /// The error of a request to add a partition of `events`: from a client up to version 3, then from the partition's leader.
    pub(crate) fn add(&mut self, version: i16, producer: Producer, partition: i32) -> i16 {
        let result: AddPartitionsToTxnResult = self.ask(version, add(producer, partition));
        error(&result)
    }

    /// The error if records come for a partition of `events` that is not added with them.
    pub(crate) fn verify(&mut self, producer: Producer, partition: i32) -> i16 {
        let result: AddPartitionsToTxnResult = self.ask(5, verify(producer, partition));
        error(&result)
    }

    /// Ends the transaction. Returns who the client is from here on, in versions that say that.
    pub(crate) fn end(&mut self, version: i16, producer: Producer, committed: bool) -> Result<Producer, i16> {
        let response: EndTxnResponse = self.ask(version, end(producer, committed));
        match response.error_code {
            0 => Ok((response.producer_id, response.producer_epoch)),
            error => Err(error),
        }
    }
}

pub(crate) fn producer(response: &InitProducerIdResponse) -> Result<Producer, i16> {
    match response.error_code {
        0 => Ok((response.producer_id, response.producer_epoch)),
        error => Err(error),
    }
}

pub(crate) fn error(result: &AddPartitionsToTxnResult) -> i16 {
    result.topic_results[0].results_by_partition[0].partition_error_code
}

pub(crate) fn init(client: Option<Producer>) -> Request {
    let (producer_id, producer_epoch) = client.unwrap_or((-1, -1));
    Request::InitProducerId(InitProducerIdRequest {
        transactional_id: Some("t".to_owned()),
        transaction_timeout_ms: i32::try_from(TIMEOUT_MS).expect("it is short"),
        producer_id,
        producer_epoch,
        ..Default::default()
    })
}

pub(crate) fn add(producer: Producer, partition: i32) -> Request {
    partitions(producer, partition, false)
}

pub(crate) fn verify(producer: Producer, partition: i32) -> Request {
    partitions(producer, partition, true)
}

fn partitions((producer_id, producer_epoch): Producer, partition: i32, verify_only: bool) -> Request {
    Request::AddPartitions(AddPartitionsToTxnTransaction {
        transactional_id: "t".to_owned(),
        producer_id,
        producer_epoch,
        verify_only,
        topics: vec![AddPartitionsToTxnTopic { name: "events".to_owned(), partitions: vec![partition] }],
    })
}

/// A request to add the offsets of a consumer group, which are in this partition.
pub(crate) fn add_offsets((producer_id, producer_epoch): Producer, partition: &Partition) -> Request {
    let (transactional_id, group_id) = ("t".to_owned(), "g".to_owned());
    let request = AddOffsetsToTxnRequest { transactional_id, producer_id, producer_epoch, group_id };
    Request::AddOffsets(request, partition.clone())
}

pub(crate) fn end((producer_id, producer_epoch): Producer, committed: bool) -> Request {
    Request::End(EndTxnRequest { transactional_id: "t".to_owned(), producer_id, producer_epoch, committed })
}

/// The same request for another transactional id.
pub(crate) fn of(id: &str, request: Request) -> Request {
    let transactional_id = id.to_owned();
    match request {
        Request::InitProducerId(request) => {
            Request::InitProducerId(InitProducerIdRequest { transactional_id: Some(transactional_id), ..request })
        }
        Request::AddPartitions(request) => {
            Request::AddPartitions(AddPartitionsToTxnTransaction { transactional_id, ..request })
        }
        Request::End(request) => Request::End(EndTxnRequest { transactional_id, ..request }),
        other => panic!("{other:?} comes from no producer"),
    }
}
