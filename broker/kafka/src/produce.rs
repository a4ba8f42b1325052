//! Produce: every batch of a request goes to the shard of its partition, and their answers are gathered for one
//! response.

use access::ResourceType;
use bytes::Bytes;
use kafka::error::KafkaError;
use kafka::frame::{self, Request, RequestHeader};
use kafka::messages::{
    BatchIndexAndErrorMessage, PartitionProduceResponse, ProduceRequest, ProduceResponse,
    ProduceResponseLeaderIdAndEpoch, ProduceResponseNodeEndpoint, TopicProduceData, TopicProduceResponse,
};
use parking_lot::Mutex;
use protocol::batch::{Header, Violation, clear_ignored_fields};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{Millis, TopicId};
use protocol::limits::BULK_BYTES_MIN;
use protocol::rpc::convert::known_or_minus_one;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use transport::budget::Held;

use crate::closed::Closed;
use crate::outgoing::{Answer, part_in_the_end};
use crate::service::partition_of;
use crate::{error, limits};
use broker_engine::metadata::images::Images;
use broker_requests::produce::{Acks, Produce, ProduceReplies, ProduceReply, Produced, RECORDS, produce};
use broker_requests::transactions::{self, Transaction, TransactionCoordinators};
use broker_requests::{Caller, Context, topic_id};

/// The oldest version that is served. Older ones are still advertised, because old clients would otherwise turn off
/// compression.
const VERSION_MIN: i16 = 3;

/// The first version whose clients leave it to the leaders to add partitions to a transaction.
const LEADERS_ADD_SINCE: i16 = 12;

/// The first version whose clients know the error TRANSACTION_ABORTABLE.
const ABORTABLE_SINCE: i16 = 11;

/// The first version that names topics by their ids.
const TOPIC_IDS_SINCE: i16 = 13;

/// A batch shares its request's buffer only if the request is at most this many times as large.
const KEPT_TIMES_MAX: usize = 4;

/// What a produce request costs its client.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Received {
    /// Its length.
    pub(crate) bytes: usize,
    /// For how long the client is delayed.
    pub(crate) delay_ms: Millis,
}

/// A produce request whose batches are with their shards.
#[derive(Debug)]
pub(crate) struct Producing {
    pub(crate) version: i16,
    pub(crate) correlation_id: i32,
    /// False: with acks=0, a client expects nothing.
    pub(crate) is_answered: bool,
    /// Comes when all batches are answered.
    pub(crate) response: oneshot::Receiver<ProduceResponse>,
    /// The slots that its batches occupy in the connection's in-flight limit.
    pub(crate) in_flight: OwnedSemaphorePermit,
    /// What its answer holds of the budget for answers, if that is large.
    pub(crate) held: Option<Held>,
}

impl Producing {
    /// Waits for the results of all batches, and gives its slots and its part of the budget back.
    pub(crate) async fn into_response(self) -> Result<ProduceResponse, Closed> {
        self.response.await.map_err(|_| Closed::Stopping)
    }

    /// Waits for the results of all batches. With acks=0, a refused batch is an error that closes the connection, since
    /// the client has no other way to learn of it.
    pub(crate) async fn answer(self) -> Result<Answer, Closed> {
        let response = self.response.await.map_err(|_| Closed::Stopping)?;
        drop(self.in_flight);
        if self.is_answered {
            let pieces = frame::response::<ProduceRequest>(self.version, self.correlation_id, &response);
            return Ok(Answer { pieces, held: self.held, is_last: false });
        }
        let mut partitions = response.responses.iter().flat_map(|topic| &topic.partition_responses);
        match partitions.find(|partition| partition.error_code != KafkaError::None.code()) {
            Some(refused) => Err(Closed::Unanswered { code: refused.error_code }),
            None => Ok(Answer::default()),
        }
    }
}

/// Estimates the memory that the response takes until it is sent. The client may keep sending requests without reading
/// any response.
fn answer_bytes(request: &ProduceRequest) -> usize {
    // One batch at least: a topic without any is in the answer, too.
    let batches = |topic: &TopicProduceData| topic.partition_data.len().max(1) * limits::PRODUCE_ANSWER_BYTES;
    request.topic_data.iter().map(|topic| topic.name.len() + batches(topic)).sum()
}

/// Waits until the connection has slots for the batches of a request, and the budget has room for its response.
async fn room_for_answer(
    context: &Context,
    slots: &Arc<Semaphore>,
    request: &ProduceRequest,
) -> Result<(OwnedSemaphorePermit, Option<Held>), Closed> {
    let answer_bytes = answer_bytes(request);
    let places = (answer_bytes / limits::PRODUCE_ANSWER_BYTES).clamp(1, limits::KAFKA_PRODUCE_IN_FLIGHT);
    let places = u32::try_from(places).expect("the limit is small");
    let in_flight = Arc::clone(slots).acquire_many_owned(places).await.map_err(|_| Closed::Stopping)?;
    Ok((in_flight, part_in_the_end(&context.fetch_budget, answer_bytes).await))
}

/// Like [`begin`], for a request that gets this response without reaching a shard.
pub(crate) async fn refused(
    context: &Context,
    slots: &Arc<Semaphore>,
    header: &RequestHeader,
    request: &ProduceRequest,
    response: ProduceResponse,
) -> Result<Producing, Closed> {
    let (in_flight, held) = room_for_answer(context, slots, request).await?;
    let (done, gathered) = oneshot::channel();
    done.send(response).ok();
    let RequestHeader { version, correlation_id, .. } = *header;
    Ok(Producing { version, correlation_id, is_answered: request.acks != 0, response: gathered, in_flight, held })
}

/// Hands the batches of a request to their shards. Waits for their queues and for the budget, so that the connection
/// waits too. `slots` has a permit for each batch that the connection may have in flight.
pub(crate) async fn begin(
    context: &Context,
    coordinators: &impl TransactionCoordinators,
    caller: &Caller,
    slots: &Arc<Semaphore>,
    header: &RequestHeader,
    mut request: ProduceRequest,
    received: Received,
) -> Result<Producing, Closed> {
    if header.version < VERSION_MIN {
        return Err(Closed::NotServed { key: ProduceRequest::KEY, version: header.version });
    }
    let (mut in_flight, held) = room_for_answer(context, slots, &request).await?;
    let is_answered = request.acks != 0;
    let bumps_epoch = header.version >= LEADERS_ADD_SINCE;
    let transaction = request.transactional_id.take().map(|id| Transaction { id, bumps_epoch });
    let of_id = |transaction: &Transaction| {
        caller.check(&context.images.load(), ResourceType::TransactionalId, &transaction.id).err()
    };
    let barred = transaction.as_ref().and_then(of_id);
    let (mut response, batches) = take_apart(context, caller, request, received.bytes);
    response.throttle_time_ms = i32::try_from(received.delay_ms).unwrap_or(i32::MAX);
    let (done, gathered) = oneshot::channel();
    let leaders = caller.listener_name.is_none().then(|| Arc::clone(&context.images));
    let gathering = Gathering::new(header.version, leaders, response, batches.len(), done);
    let gathering: Arc<dyn ProduceReplies> = Arc::new(gathering);
    let mut of_transaction = Vec::new();
    for (tag, batch) in batches {
        // The request holds the in-flight slots of all its batches until it is answered, so each batch gets an empty
        // permit.
        let nothing = in_flight.split(0).expect("nothing can always be split off");
        let reply = ProduceReply { to: Arc::clone(&gathering), tag, in_flight: nothing };
        match barred.clone().map_or(batch, Err) {
            Ok(batch) if transaction.is_some() => of_transaction.push((batch, reply)),
            Ok(batch) => produce(context, caller, batch, reply).await,
            Err(error) => reply.answer(Produced { base_offset: Err(error), state: None, append_time_ms: None }),
        }
    }
    if let Some(transaction) = transaction {
        // Boxed: few connections have transactions, and the others need no memory for them.
        Box::pin(transactions::produce(context, caller, coordinators, transaction, of_transaction)).await;
    }
    let RequestHeader { version, correlation_id, .. } = *header;
    Ok(Producing { version, correlation_id, is_answered, response: gathered, in_flight, held })
}

type Batches = Vec<(u64, Result<Produce, ApiError>)>;

/// Splits a request into a skeleton response and its batches, each tagged with its position in the response.
fn take_apart(
    context: &Context,
    caller: &Caller,
    request: ProduceRequest,
    request_bytes: usize,
) -> (ProduceResponse, Batches) {
    let (image, acks) = (context.images.load(), acks(request.acks));
    let timeout_ms = u64::try_from(request.timeout_ms).unwrap_or(0);
    let (mut responses, mut batches) = (Vec::with_capacity(request.topic_data.len()), Vec::new());
    for (topic_place, topic) in request.topic_data.into_iter().enumerate() {
        let is_named = topic.topic_id.is_nil();
        let found = if is_named { topic_id(caller, &image, &topic.name) } else { Ok(TopicId(topic.topic_id)) };
        let mut partition_responses = Vec::with_capacity(topic.partition_data.len());
        for (place, partition) in topic.partition_data.into_iter().enumerate() {
            let batch = |topic| {
                let at = partition_of(caller, &image, topic, partition.index)?;
                let records = clear_ignored_fields(partition.records.0);
                let is_sound = acks.clone().and_then(|acks| check_format(&records).map(|()| acks));
                let acks = is_sound.map_err(|error| caller.hide(&image, topic, error))?;
                let batch = kept(records, request_bytes);
                Ok(Produce { at, acks, timeout_ms, leader_epoch: None, is_by_id: !is_named, batch })
            };
            batches.push((tag(topic_place, place), found.clone().and_then(batch)));
            let index = partition.index;
            partition_responses.push(PartitionProduceResponse { index, base_offset: -1, ..Default::default() });
        }
        let (name, topic_id) = (topic.name, topic.topic_id);
        responses.push(TopicProduceResponse { name, topic_id, partition_responses });
    }
    (ProduceResponse { responses, ..Default::default() }, batches)
}

fn acks(acks: i16) -> Result<Acks, ApiError> {
    match acks {
        0 => Ok(Acks::None),
        1 => Ok(Acks::Leader),
        -1 => Ok(Acks::All),
        other => Err(ApiError::bad(ErrorCode::InvalidRequest, "acks", other, "0, 1 or -1")),
    }
}

/// Checks that a partition's data is exactly one batch in the log's format, as Kafka's clients send it. Anything else
/// gets an error that clients treat as final; they would resend a batch that was reported as corrupt.
fn check_format(records: &[u8]) -> Result<(), ApiError> {
    let found = match Header::parse(records) {
        Ok(header) if header.total_len() == records.len() => return Ok(()),
        Ok(header) => format!("{} bytes, of which a batch has {}", records.len(), header.total_len()),
        Err(error) => error.value_and_limit().0,
    };
    Err(ApiError::bad(ErrorCode::UnsupportedBatch, "records", found, "one record batch of magic 2"))
}

/// A batch outlives its request. Copy it if sharing the buffer would keep too much of the request in memory.
fn kept(batch: Bytes, request_bytes: usize) -> Bytes {
    let is_shared = batch.len() >= BULK_BYTES_MIN && batch.len().saturating_mul(KEPT_TIMES_MAX) >= request_bytes;
    let keeps_little = request_bytes.saturating_sub(batch.len()) <= limits::KAFKA_KEPT_BESIDE_BYTES_MAX;
    if is_shared && keeps_little { batch } else { Bytes::copy_from_slice(&batch) }
}

/// Where a batch is in its request and in the response: the topic, and the partition there.
fn tag(topic: usize, partition: usize) -> u64 {
    ((topic as u64) << 32) | partition as u64
}

fn place(tag: u64) -> (usize, usize) {
    ((tag >> 32) as usize, tag as u32 as usize)
}

/// A response that is filled in as the shards answer.
#[derive(Debug)]
struct Gathering(Mutex<Gathered>);

#[derive(Debug)]
struct Gathered {
    /// The request's version.
    version: i16,
    /// For looking up the racks of hinted leaders. None if the client uses another listener than the one whose
    /// addresses the shards know.
    leaders: Option<Arc<Images>>,
    response: ProduceResponse,
    /// Batches without an answer.
    missing: usize,
    /// If a shard ends without an answer, this is dropped, and the connection learns that the outcome is unknown.
    done: Option<oneshot::Sender<ProduceResponse>>,
}

impl Gathering {
    fn new(
        version: i16,
        leaders: Option<Arc<Images>>,
        response: ProduceResponse,
        missing: usize,
        done: oneshot::Sender<ProduceResponse>,
    ) -> Self {
        let mut gathered = Gathered { version, leaders, response, missing, done: Some(done) };
        gathered.send_if_complete();
        Self(Mutex::new(gathered))
    }
}

impl ProduceReplies for Gathering {
    fn answer(&self, tag: u64, answer: Produced, _: OwnedSemaphorePermit) {
        let mut gathered = self.0.lock();
        gathered.fill_in(tag, answer);
        gathered.missing -= 1;
        gathered.send_if_complete();
    }

    fn name_records(&self, tag: u64, records: &[(u32, Violation)]) {
        let (topic, partition) = place(tag);
        let errors = records.iter().map(|(index, violation)| record_error(*index, *violation)).collect();
        self.0.lock().response.responses[topic].partition_responses[partition].record_errors = errors;
    }
}

/// Clients fail such a record with this text, and the others of its batch with a more general one.
fn record_error(index: u32, violation: Violation) -> BatchIndexAndErrorMessage {
    let text = match violation {
        Violation::NoKey => "a compacted topic takes no record without a key".to_owned(),
        Violation::TooEarly(time) => format!("timestamp {time} is beyond message.timestamp.before.max.ms"),
        Violation::TooLate(time) => format!("timestamp {time} is beyond message.timestamp.after.max.ms"),
    };
    let batch_index = i32::try_from(index).unwrap_or(i32::MAX);
    BatchIndexAndErrorMessage { batch_index, batch_index_error_message: Some(text) }
}

impl Gathered {
    fn send_if_complete(&mut self) {
        if self.missing == 0
            && let Some(done) = self.done.take()
        {
            // Nobody receives it if the connection has ended.
            done.send(std::mem::take(&mut self.response)).ok();
        }
    }

    fn fill_in(&mut self, tag: u64, answer: Produced) {
        let (topic, partition) = place(tag);
        let topic = &mut self.response.responses[topic];
        let partition = &mut topic.partition_responses[partition];
        partition.log_start_offset = known_or_minus_one(answer.state.map(|state| state.log_start));
        let error = match answer.base_offset {
            Ok(base) => {
                partition.base_offset = known_or_minus_one(Some(base));
                partition.log_append_time_ms = answer.append_time_ms.unwrap_or(-1);
                return;
            }
            Err(error) => error,
        };
        partition.error_code = code(&error, self.version).code();
        if let Some((leader, images)) = error::leader(&error).zip(self.leaders.as_ref()) {
            let (leader_id, leader_epoch) = (leader.id, leader.epoch);
            partition.current_leader = ProduceResponseLeaderIdAndEpoch { leader_id, leader_epoch };
            let endpoints = &mut self.response.node_endpoints;
            if endpoints.iter().all(|endpoint| endpoint.node_id != leader_id) {
                let (host, port, rack) = (leader.host.to_owned(), leader.port, error::rack(&images.load(), leader_id));
                endpoints.push(ProduceResponseNodeEndpoint { node_id: leader_id, host, port, rack });
            }
        }
        partition.error_message = Some(error.message);
    }
}

fn code(error: &ApiError, version: i16) -> KafkaError {
    match (error.code, error.field.as_str()) {
        (ErrorCode::InvalidRequest, "acks") => KafkaError::InvalidRequiredAcks,
        (ErrorCode::InvalidRequest, "max_timestamp" | "base_timestamp") => KafkaError::InvalidTimestamp,
        // After CORRUPT_MESSAGE, clients would resend the same batch until they time out.
        (ErrorCode::CorruptMessage, RECORDS) => KafkaError::InvalidRecord,
        (ErrorCode::UnknownTopic, _) if version >= TOPIC_IDS_SINCE => KafkaError::UnknownTopicId,
        (ErrorCode::NotInTransaction, _) if version < ABORTABLE_SINCE => KafkaError::InvalidTxnState,
        // The link's owner has only just changed. `redirect` decides about the retry.
        (ErrorCode::ReadOnlyMirror, _) => KafkaError::NotLeaderOrFollower,
        _ => error::code(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{asked, batch};
    use broker_engine::mailbox::ShardQueues;
    use broker_engine::mailbox::message::{Append, Request as Question};
    use broker_replica::transactions::Confirmation;
    use broker_requests::testing::{FixedCoordinators, STATE, batch_in_transaction, context};
    use kafka::messages::{PartitionProduceData, TopicProduceData};
    use kafka::wire::Records;
    use protocol::error::Hint;
    use std::time::Duration;
    use tokio::time::Instant;
    use uuid::Uuid;

    const RECEIVED: Received = Received { bytes: 1_000, delay_ms: 0 };

    /// The newest version with topics by name.
    const VERSION: i16 = 12;

    fn request(acks: i16, partitions: Vec<(i32, Bytes)>) -> ProduceRequest {
        let partition = |(index, records)| PartitionProduceData { index, records: Records(records) };
        let partition_data = partitions.into_iter().map(partition).collect();
        let topic = TopicProduceData { name: "t10".to_owned(), partition_data, ..Default::default() };
        ProduceRequest { acks, timeout_ms: 1_000, topic_data: vec![topic], ..Default::default() }
    }

    async fn begun(context: &Context, version: i16, request: ProduceRequest) -> Result<Producing, Closed> {
        let slots = Arc::new(Semaphore::new(limits::KAFKA_PRODUCE_IN_FLIGHT));
        let header = RequestHeader { key: ProduceRequest::KEY, version, correlation_id: 7, client_id: None };
        let coordinators = FixedCoordinators::with(KafkaError::None);
        begin(context, &coordinators, &asked(version).caller, &slots, &header, request, RECEIVED).await
    }

    fn next_append(queues: &mut ShardQueues) -> Append {
        match queues.requests.try_recv() {
            Ok(Question::Append(append)) => append,
            other => panic!("no batch: {other:?}"),
        }
    }

    fn written(base: u64) -> Produced {
        Produced { base_offset: Ok(base), state: Some(STATE), append_time_ms: None }
    }

    /// The partitions of the answer.
    async fn answered(producing: Producing) -> Vec<PartitionProduceResponse> {
        let version = producing.version;
        let frame = Bytes::from(producing.answer().await.expect("an answer").pieces.concat()).slice(4..);
        let (correlation_id, mut response) = frame::read_response::<ProduceRequest>(version, frame).expect("whole");
        assert_eq!(correlation_id, 7);
        response.responses.remove(0).partition_responses
    }

    #[tokio::test]
    async fn the_answer_has_all_batches_in_the_order_of_the_request() {
        let (context, mut queues) = context();
        let request = request(-1, vec![(2, batch(10)), (0, batch(20))]);
        let producing = begun(&context, VERSION, request).await.expect("it is legal");
        let (first, second) = (next_append(&mut queues), next_append(&mut queues));
        assert_eq!((first.at.partition, second.at.partition, first.acks), (2, 0, Acks::All));
        second.reply.answer(written(5));
        first.reply.answer(Produced { append_time_ms: Some(77), ..written(4) });
        let partitions = answered(producing).await;
        let facts = partitions.iter().map(|p| (p.index, p.error_code, p.base_offset, p.log_append_time_ms));
        assert_eq!(facts.collect::<Vec<_>>(), [(2, 0, 4, 77), (0, 0, 5, -1)]);
        assert_eq!(partitions[0].log_start_offset, 2);
    }

    #[tokio::test]
    async fn what_no_broker_takes_is_refused_at_once_and_for_good() {
        let (good, old) = (batch(10), |magic| {
            let mut old = batch(10).to_vec();
            old[16] = magic;
            Bytes::from(old)
        });
        let two = Bytes::from([&good[..], &good[..]].concat());
        // Its number of records, under a checksum that covers it.
        let mut miscounted = good.to_vec();
        miscounted[60] += 1;
        let crc = crc32c::crc32c(&miscounted[Header::CRC_FROM..]);
        miscounted[17..21].copy_from_slice(&crc.to_be_bytes());
        let cases = [
            (-1, 0, two, KafkaError::InvalidRecord),
            (-1, 0, old(0), KafkaError::InvalidRecord),
            (-1, 0, old(1), KafkaError::InvalidRecord),
            (-1, 0, Bytes::new(), KafkaError::InvalidRecord),
            (-1, 0, good.slice(..40), KafkaError::InvalidRecord),
            (-1, 0, miscounted.into(), KafkaError::InvalidRecord),
            (2, 0, good.clone(), KafkaError::InvalidRequiredAcks),
            (-1, -1, good.clone(), KafkaError::UnknownTopicOrPartition),
        ];
        let (context, mut queues) = context();
        for (acks, partition, records, expected) in cases {
            let producing = begun(&context, VERSION, request(acks, vec![(partition, records)])).await;
            let partitions = answered(producing.expect("the request can be read")).await;
            assert_eq!(partitions[0].error_code, expected.code());
            assert_eq!(partitions[0].base_offset, -1);
            assert!(partitions[0].error_message.is_some());
        }
        assert!(queues.requests.try_recv().is_err(), "no shard was asked");
    }

    #[tokio::test(start_paused = true)]
    async fn a_topic_that_does_not_exist_has_another_error_by_id_than_by_name() {
        let (context, _queues) = context();
        let begun_at = Instant::now();
        for (version, topic_id, expected) in [
            (12, Uuid::nil(), KafkaError::UnknownTopicOrPartition),
            (13, Uuid::from_u128(99), KafkaError::UnknownTopicId),
        ] {
            let mut request = request(1, vec![(0, batch(10))]);
            (request.topic_data[0].name, request.topic_data[0].topic_id) = ("other".to_owned(), topic_id);
            let producing = begun(&context, version, request).await.expect("it is legal");
            assert_eq!(answered(producing).await[0].error_code, expected.code());
        }
        assert_eq!(begun_at.elapsed(), Duration::ZERO, "batches for other topics would have to wait");
    }

    #[tokio::test]
    async fn a_client_that_wants_no_answer_gets_none_and_learns_of_a_refusal_by_losing_its_connection() {
        let (context, mut queues) = context();
        for refused in [false, true] {
            let producing = begun(&context, VERSION, request(0, vec![(0, batch(10))])).await.expect("it is legal");
            let outcome = if refused { Err(ApiError::new(ErrorCode::NotLeader, "")) } else { Ok(4) };
            next_append(&mut queues).reply.answer(Produced { base_offset: outcome, ..written(0) });
            match producing.answer().await {
                Ok(answer) => assert!(!refused && answer.pieces.is_empty()),
                Err(closed) => assert!(refused && matches!(closed, Closed::Unanswered { code: 6 }), "{closed}"),
            }
        }
    }

    #[tokio::test]
    async fn the_connection_ends_if_a_shard_does_without_an_answer() {
        let (context, mut queues) = context();
        let producing = begun(&context, VERSION, request(-1, vec![(0, batch(10)), (2, batch(10))])).await;
        next_append(&mut queues).reply.answer(written(4));
        drop(next_append(&mut queues));
        let closed = producing.expect("it is legal").answer().await.expect_err("the outcome is unknown");
        assert!(matches!(closed, Closed::Stopping), "{closed}");
    }

    #[tokio::test]
    async fn requests_without_batches_are_answered_and_those_of_old_versions_are_not() {
        let (context, _queues) = context();
        let producing = begun(&context, VERSION, request(-1, Vec::new())).await.expect("it is legal");
        assert!(answered(producing).await.is_empty());
        let closed = begun(&context, 2, request(-1, Vec::new())).await.expect_err("it is too old");
        assert!(matches!(closed, Closed::NotServed { key: 0, version: 2 }), "{closed}");
    }

    #[tokio::test]
    async fn a_large_answer_holds_its_part_of_the_budget_until_it_has_left_even_without_batches() {
        let (context, _queues) = context();
        let free = context.fetch_budget.free();
        let topic_data = vec![TopicProduceData { name: "t10".to_owned(), ..Default::default() }; 1_000];
        let request = ProduceRequest { acks: -1, topic_data, ..Default::default() };
        let producing = begun(&context, VERSION, request).await.expect("it is legal");
        let answer = producing.answer().await.expect("an answer");
        assert!(context.fetch_budget.free() <= free - 1_000 * limits::PRODUCE_ANSWER_BYTES);
        drop(answer);
        assert_eq!(context.fetch_budget.free(), free);
    }

    #[tokio::test]
    async fn a_refusal_is_short_however_long_the_name_of_its_topic_is() {
        let (context, _queues) = context();
        let mut request = request(-1, vec![(0, batch(10)), (1, batch(10))]);
        request.topic_data[0].name = "ä".repeat(15_000);
        let partitions = answered(begun(&context, VERSION, request).await.expect("it is legal")).await;
        let texts = partitions.iter().filter_map(|partition| partition.error_message.as_ref());
        let lengths: Vec<usize> = texts.map(String::len).collect();
        assert!(
            lengths.len() == 2 && lengths.iter().all(|length| *length < limits::PRODUCE_ANSWER_BYTES),
            "{lengths:?}"
        );
    }

    #[tokio::test]
    async fn the_refusal_of_a_former_leader_names_the_new_one() {
        let (context, mut queues) = context();
        let producing = begun(&context, VERSION, request(-1, vec![(0, batch(10))])).await.expect("it is legal");
        let hint = Hint { node_id: 2, host: "b2".to_owned(), port: 9_092, leader_epoch: Some(4) };
        let refusal = ApiError::new(ErrorCode::NotLeader, "").with_hint(hint);
        next_append(&mut queues).reply.answer(Produced { base_offset: Err(refusal), ..written(0) });
        let mut response = producing.response.await.expect("all batches are answered");
        assert_eq!(response.node_endpoints[0].rack.as_deref(), Some("eu/dc2/r"));
        let partition = response.responses.remove(0).partition_responses.remove(0);
        let expected = ProduceResponseLeaderIdAndEpoch { leader_id: 2, leader_epoch: 4 };
        assert_eq!((partition.error_code, partition.current_leader), (6, expected));
    }

    /// A batch of a transaction that is not open in its partition. Returns whether the coordinator was to add the
    /// partition, and the error if it refuses.
    async fn refused_in_transaction(version: i16) -> (bool, i16) {
        let (context, mut queues) = context();
        let coordinators = FixedCoordinators::with(KafkaError::TransactionAbortable);
        let batches = vec![(0, Bytes::from(batch_in_transaction()))];
        let request = ProduceRequest { transactional_id: Some("t".to_owned()), ..request(-1, batches) };
        let slots = Arc::new(Semaphore::new(limits::KAFKA_PRODUCE_IN_FLIGHT));
        let header = RequestHeader { key: ProduceRequest::KEY, version, correlation_id: 7, client_id: None };
        let caller = asked(version).caller;
        let begun = begin(&context, &coordinators, &caller, &slots, &header, request, RECEIVED);
        let shard = async {
            let Some(Question::Confirm(confirm)) = queues.requests.recv().await else { panic!("it is asked first") };
            confirm.reply.send(Ok(Some(Confirmation::of_an_empty_log()))).expect("it is waited for");
        };
        let (producing, ()) = tokio::join!(begun, shard);
        let error = answered(producing.expect("it is legal")).await.remove(0).error_code;
        let asked = coordinators.asked.lock().remove(0);
        (!asked.verify_only, error)
    }

    #[tokio::test]
    async fn clients_learn_in_their_own_words_that_a_transaction_is_over() {
        assert_eq!(refused_in_transaction(10).await, (false, KafkaError::InvalidTxnState.code()));
        assert_eq!(refused_in_transaction(11).await, (false, KafkaError::TransactionAbortable.code()));
        assert_eq!(refused_in_transaction(12).await, (true, KafkaError::TransactionAbortable.code()));
    }

    #[test]
    fn a_batch_keeps_little_more_than_itself_in_memory() {
        let all = Bytes::from(vec![7; 64 * BULK_BYTES_MIN]);
        for (bytes, is_shared) in [(100, false), (BULK_BYTES_MIN, false), (all.len() / KEPT_TIMES_MAX, true)] {
            let batch = kept(all.slice(..bytes), all.len());
            assert_eq!((batch.len(), batch.as_ptr() == all.as_ptr()), (bytes, is_shared));
        }
    }

    #[tokio::test]
    async fn a_refused_batch_names_its_bad_records_and_the_others_of_the_request_go_on() {
        let (context, mut queues) = context();
        let mut builder = protocol::batch::BatchBuilder::new(protocol::batch::Compression::None);
        for time in [1, i64::MAX, 1, i64::MAX] {
            builder.push(time, None, None, &[]).expect("a legal record");
        }
        let late = Bytes::from(builder.build().expect("a legal batch"));
        let mut builder = protocol::batch::BatchBuilder::new(protocol::batch::Compression::None);
        builder.push(1, None, Some(&vec![7; 1 << 20]), &[]).expect("a legal record");
        let too_large = Bytes::from(builder.build().expect("a legal batch"));
        let producing = begun(&context, 8, request(-1, vec![(0, late), (1, too_large), (2, batch(10))])).await;
        next_append(&mut queues).reply.answer(written(4));
        let partitions = answered(producing.expect("it is legal")).await;
        let codes: Vec<i16> = partitions.iter().map(|partition| partition.error_code).collect();
        assert_eq!(codes, [KafkaError::InvalidTimestamp.code(), KafkaError::MessageTooLarge.code(), 0]);
        let named: Vec<i32> = partitions[0].record_errors.iter().map(|error| error.batch_index).collect();
        assert_eq!(named, [1, 3]);
    }

    #[tokio::test]
    async fn a_request_may_have_more_batches_than_a_topic_has_partitions() {
        let (context, _queues) = context();
        let batches = (100..20_100).map(|partition| (partition, Bytes::new())).collect();
        let partitions = answered(begun(&context, VERSION, request(-1, batches)).await.expect("it is legal")).await;
        let unknown = KafkaError::UnknownTopicOrPartition.code();
        assert_eq!(partitions.iter().filter(|partition| partition.error_code == unknown).count(), 20_000);
    }
}
