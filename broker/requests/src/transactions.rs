//! The partition leader's side of transactions: transactional batches, and the markers that end them. The coordinator
//! decides whether a partition belongs to a transaction ([`TransactionCoordinators`]).

use access::ResourceType;
use futures_util::future::join_all;
use kafka::error::KafkaError;
use kafka::messages::{AddPartitionsToTxnResult, AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction};
use protocol::batch::{self, Limits, Origin};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{Millis, TopicPartition};
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::names::{OFFSETS_TOPIC, is_written_by_brokers};
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::timeout;
use transactions::{Position, topic_ids};

use crate::context::{stopping, unknown_topics_deadline};
use crate::produce::{self, Acks, Examined, Produce, ProduceReply, budget_units};
use crate::{Caller, Context, has_metadata, limits};
use broker_engine::mailbox::message::{Confirm, Request};
use broker_engine::partition::markers;
use broker_replica::transactions::{Confirmation, Marker, TransactionBatch};

/// The first `metadata.version` at which every broker tracks the transactions in its logs.
const TRANSACTIONS_SINCE: u16 = Feature::Transactions.since();

/// The coordinators of all transactions, on whatever brokers they are.
pub trait TransactionCoordinators: Sync {
    /// Asks the coordinator of the transactional id in the request. It adds the partitions to the producer's open
    /// transaction, or says whether they belong to it (`verify_only`). After an error, they may have been added.
    fn add_partitions(
        &self,
        request: AddPartitionsToTxnTransaction,
    ) -> impl Future<Output = Result<AddPartitionsToTxnResult, KafkaError>> + Send;

    /// Like [`write_marker`], for a partition of `__consumer_offsets`. Returns once the transaction's offsets are
    /// visible, because its client may fetch them next.
    fn end_offsets(
        &self,
        at: TopicPartition,
        marker: Marker,
        bumps_epoch: bool,
        number: Option<u64>,
    ) -> impl Future<Output = Result<(), ApiError>> + Send;
}

/// Fails while the cluster may contain brokers that do not track transactions. As leaders, they would expose the
/// records of open and aborted transactions to every consumer.
pub fn expect_transactions(image: &MetadataImage) -> Result<(), ApiError> {
    if image.cluster.metadata_version >= TRANSACTIONS_SINCE {
        return Ok(());
    }
    let text = format!(
        "transactions need metadata.version {TRANSACTIONS_SINCE}: run `seawall cluster upgrade` once every node is upgraded"
    );
    Err(ApiError::new(ErrorCode::UnsupportedVersion, text))
}

/// The fatal error for transactional producers if the cluster is not upgraded yet. None on a broker that has no
/// metadata yet: it cannot tell, so clients should retry.
pub fn needs_upgrade(image: &MetadataImage) -> Option<ApiError> {
    has_metadata(image)
        .and_then(|()| expect_transactions(image))
        .err()
        .filter(|error| error.code == ErrorCode::UnsupportedVersion)
}

/// The transaction that the batches of a request belong to.
#[derive(Debug)]
pub struct Transaction {
    /// The transactional id of its producer.
    pub id: String,
    /// The client follows `transaction.version` 2: its epoch rises with each transaction, and the leaders add their
    /// partitions. Otherwise the client has added them.
    pub bumps_epoch: bool,
}

/// A validated batch that waits for the coordinator's confirmation. It holds none of the produce budget yet, because
/// the coordinator may need that budget for an append of its own.
#[derive(Debug)]
struct Checked {
    request: Produce,
    examined: Examined,
    reply: ProduceReply,
}

impl Checked {
    /// Id and epoch of the producer, if the batch belongs to a transaction.
    fn producer(&self) -> Option<(i64, i16)> {
        let header = &self.examined.info.header;
        header.attributes.is_transactional().then_some((header.producer_id, header.producer_epoch))
    }
}

/// As [`produce::produce`], for the batches of a request with a transactional id. The coordinator is asked once for all
/// partitions where the transaction is not open yet.
pub async fn produce(
    context: &Context,
    caller: &Caller,
    coordinators: &impl TransactionCoordinators,
    transaction: Transaction,
    batches: Vec<(Produce, ProduceReply)>,
) {
    let may_use = caller.check(&context.images.load(), ResourceType::TransactionalId, &transaction.id);
    if let Err(error) = may_use {
        return batches.into_iter().for_each(|(_, reply)| reply.refuse(error.clone()));
    }
    let mut checked = Vec::with_capacity(batches.len());
    for (mut request, reply) in batches {
        match produce::check(context, caller, &mut request).await {
            Ok(examined) => checked.push(Checked { request, examined, reply }),
            Err(error) => reply.refuse(error),
        }
    }
    let producer = checked.iter().find_map(Checked::producer);
    let needs = join_all(checked.iter().map(|batch| needs(context, producer, transaction.bumps_epoch, batch))).await;
    let unconfirmed = |(batch, needs): (&Checked, &Result<Option<TransactionBatch>, ApiError>)| match needs {
        Ok(Some(TransactionBatch::Records { confirmation: Some(_), .. })) => Some(batch.request.at),
        _ => None,
    };
    let unconfirmed: Vec<_> = checked.iter().zip(&needs).filter_map(unconfirmed).collect();
    let bytes = checked.iter().map(|batch| batch.request.batch.len()).sum();
    let refusals = match producer {
        Some(producer) if !unconfirmed.is_empty() => {
            ask(context, coordinators, transaction, producer, unconfirmed, bytes).await
        }
        _ => BTreeMap::new(),
    };
    for (Checked { request, examined, reply }, needs) in checked.into_iter().zip(needs) {
        let batch = needs.and_then(|batch| match refusals.get(&request.at) {
            None => Ok(batch),
            // It will come again, which the replica has to know.
            Some(refusal) if refusal.code == ErrorCode::UnconfirmedTransaction => {
                Ok(batch.map(TransactionBatch::unanswered))
            }
            Some(refusal) => Err(refusal.clone()),
        });
        match batch {
            Ok(batch) => produce::append(context, request, examined, batch, reply).await,
            Err(error) => reply.refuse(error),
        }
    }
}

/// Finds out whether a batch belongs to this producer's transaction, and whether its partition needs a confirmation
/// first. None for a batch that is not transactional.
async fn needs(
    context: &Context,
    producer: Option<(i64, i16)>,
    bumps_epoch: bool,
    batch: &Checked,
) -> Result<Option<TransactionBatch>, ApiError> {
    let Some((id, epoch)) = batch.producer() else { return Ok(None) };
    if let Err(error) = expect_transactions(&context.images.load()) {
        // A coordinator gave the producer its id, so the cluster is upgraded and this broker's metadata is merely
        // behind. Return a retriable error.
        return Err(ApiError { code: ErrorCode::UnconfirmedTransaction, ..error });
    }
    if producer != Some((id, epoch)) {
        let limit = "the same id and epoch in all batches of a request with a transactional id";
        return Err(ApiError::bad(ErrorCode::InvalidRequest, "producer_id", id, limit));
    }
    let confirmation = confirmation(context, batch.request.at, (id, epoch), bumps_epoch).await?;
    Ok(Some(TransactionBatch::Records { producer: id, epoch, confirmation }))
}

/// Asks a partition that this broker leads whether a producer's next batch needs a confirmation. None if the
/// transaction is already open there. Otherwise ask the coordinator next, and pass the returned value along with the
/// batch.
async fn confirmation(
    context: &Context,
    at: TopicPartition,
    producer: (i64, i16),
    bumps_epoch: bool,
) -> Result<Option<Confirmation>, ApiError> {
    let (reply, needed) = oneshot::channel();
    context.shards.of(at).request(Request::Confirm(Confirm { at, producer, bumps_epoch, reply })).await;
    needed.await.map_err(|_| stopping())?
}

/// Asks the coordinator to verify or add the transaction's partitions. Returns the refused partitions with their
/// errors. `waiting_bytes` is the size of the batches that wait for the answer.
async fn ask(
    context: &Context,
    coordinators: &impl TransactionCoordinators,
    transaction: Transaction,
    (producer_id, producer_epoch): (i64, i16),
    partitions: Vec<TopicPartition>,
    waiting_bytes: usize,
) -> BTreeMap<TopicPartition, ApiError> {
    let image = context.images.load();
    let name = |at: &TopicPartition| image.topics.get(at.topic).map_or("", |topic| &topic.name);
    let index = |at: &TopicPartition| i32::try_from(at.partition).unwrap_or(i32::MAX);
    let mut topics = BTreeMap::<&str, Vec<i32>>::new();
    partitions.iter().for_each(|at| topics.entry(name(at)).or_default().push(index(at)));
    let topic = |(name, partitions): (&str, Vec<i32>)| AddPartitionsToTxnTopic { name: name.to_owned(), partitions };
    let ids: BTreeSet<_> = partitions.iter().map(|at| (name(at), at.topic)).collect();
    let ids: Vec<_> = ids.into_iter().map(|(name, id)| topic_ids::for_partitions(name, id)).collect();
    let question = coordinators.add_partitions(AddPartitionsToTxnTransaction {
        transactional_id: transaction.id,
        producer_id,
        producer_epoch,
        verify_only: !transaction.bumps_epoch,
        topics: topics.into_iter().map(topic).chain(ids).collect(),
    });
    let answer = in_time(context, question, waiting_bytes).await;
    let refused = |at: TopicPartition| {
        let error = answer.as_ref().map_or_else(|error| *error, |answer| error_of(answer, name(&at), index(&at)));
        (error != KafkaError::None).then(|| (at, refusal(error, at)))
    };
    partitions.iter().copied().filter_map(refused).collect()
}

/// Waits for the coordinator's answer. Waiting longer than `CONFIRMATION_QUICK_MS` needs room in the budget for
/// unconfirmed batches. A request that is larger than that budget takes all of it.
async fn in_time<A>(
    context: &Context,
    answer: impl Future<Output = Result<A, KafkaError>>,
    waiting_bytes: usize,
) -> Result<A, KafkaError> {
    let answer = timeout(Duration::from_millis(limits::CONFIRMATION_MS), answer);
    let mut answer = pin!(answer);
    let quick = timeout(Duration::from_millis(limits::CONFIRMATION_QUICK_MS), &mut answer).await;
    let answer = match quick {
        Ok(answer) => answer,
        Err(_) => {
            match context.unconfirmed.try_acquire_many(budget_units(waiting_bytes.min(limits::UNCONFIRMED_BYTES))) {
                Ok(_held) => answer.await,
                Err(_) => return Err(KafkaError::CoordinatorNotAvailable),
            }
        }
    };
    answer.unwrap_or(Err(KafkaError::RequestTimedOut))
}

/// What the coordinator says about a partition.
fn error_of(answer: &AddPartitionsToTxnResult, topic: &str, partition: i32) -> KafkaError {
    let results = answer.topic_results.iter().filter(|result| result.name == topic);
    let mut results = results.flat_map(|result| &result.results_by_partition);
    let result = results.find(|result| result.partition_index == partition);
    let error = result.and_then(|result| KafkaError::from_code(result.partition_error_code));
    error.unwrap_or(KafkaError::UnknownServerError)
}

/// Converts a coordinator's error into the error for the batch's producer.
fn refusal(error: KafkaError, at: TopicPartition) -> ApiError {
    use KafkaError as K;
    let (code, why) = match error {
        K::ProducerFenced | K::InvalidProducerEpoch => {
            (ErrorCode::InvalidProducerEpoch, "another producer has begun with this transactional id")
        }
        K::InvalidProducerIdMapping => {
            (ErrorCode::UnassignedProducer, "the transactional id was unused for long, or another producer has it")
        }
        K::InvalidTxnState | K::TransactionAbortable => {
            (ErrorCode::NotInTransaction, "the partition does not belong to the transaction, or that has ended")
        }
        K::PolicyViolation => (ErrorCode::NotInTransaction, "the transaction can take no more partitions"),
        K::InvalidRequest => (ErrorCode::InvalidRequest, "that is no transactional id"),
        // The coordinator is ending the previous transaction, loading its log, or unreachable. Clients resend the
        // batch.
        _ => (ErrorCode::UnconfirmedTransaction, "the coordinator of the transaction has not answered"),
    };
    ApiError::new(code, format!("partition {at}: {why}"))
}

/// Ends a producer's transaction in any partition that this broker leads: see [`write_marker`]. `number` is the transaction's.
pub async fn end(
    context: &Context,
    coordinators: &impl TransactionCoordinators,
    at: TopicPartition,
    marker: Marker,
    bumps_epoch: bool,
    number: Option<u64>,
) -> Result<Option<Position>, ApiError> {
    let topic = context.images.load().topics.get(at.topic).map(|topic| topic.name.clone()).unwrap_or_default();
    if topic == OFFSETS_TOPIC {
        return coordinators.end_offsets(at, marker, bumps_epoch, number).await.map(|()| None);
    }
    if is_written_by_brokers(&topic) || context.images.load().cluster.is_links_topic(&topic) {
        return Err(ApiError::bad(ErrorCode::InvalidName, "topic", topic, "a topic that is not the cluster's own"));
    }
    write_marker(context, at, marker, bumps_epoch, broker_engine::limits::MARKER_MS).await
}

/// Ends a producer's transaction in a partition that this broker leads, and returns the marker's position once that is committed. A
/// repeated marker is not written twice. `bumps_epoch` follows from the `transaction_version` in the coordinator's
/// effect.
///
/// `InvalidProducerEpoch` and `StaleCoordinator` mean that the marker came too late: nothing is left to end.
pub(crate) async fn write_marker(
    context: &Context,
    at: TopicPartition,
    marker: Marker,
    bumps_epoch: bool,
    timeout_ms: Millis,
) -> Result<Option<Position>, ApiError> {
    let image = context.image_with(at, unknown_topics_deadline()).await?;
    expect_transactions(&image)?;
    let batch = markers::batch_of(&marker, context.wall.time().ms);
    let info = batch::check(&batch, &Limits::default(), Origin::Cluster).expect("`markers` builds sound batches");
    let (reply, answered) = ProduceReply::single();
    let request = Produce { at, acks: Acks::All, timeout_ms, leader_epoch: None, is_by_id: false, batch };
    let transaction = TransactionBatch::Marker { marker, bumps_epoch };
    produce::append(context, request, Examined::sound(info), Some(transaction), reply).await;
    let unknown = |_| ApiError::new(ErrorCode::OutcomeUnknown, "the partition was closed before it answered");
    let produced = answered.await.map_err(unknown)?;
    let offset = produced.base_offset?;
    Ok(produced.state.map(|state| Position { leader_epoch: state.leader_epoch, offset }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{FixedCoordinators, batch_in_transaction, context};
    use broker_engine::mailbox::ShardQueues;
    use broker_engine::mailbox::message::{Append, Produced};
    use broker_engine::testing::{at, image, led_by};
    use protocol::ids::{BrokerId, TopicId};
    use protocol::metadata::draft::Fold;
    use protocol::metadata::names::TRANSACTIONS_TOPIC;
    use protocol::metadata::record::{Fact, TopicCreated};
    use std::sync::Arc;
    use tokio::sync::Semaphore;
    use tokio::time::Instant;
    use uuid::Uuid;

    const MARKER: Marker = Marker { producer: 7, epoch: 3, coordinator_epoch: 1, commit: true };

    fn transaction(bumps_epoch: bool) -> Transaction {
        Transaction { id: "t".to_owned(), bumps_epoch }
    }

    /// The shard, where the transaction is open in the partitions `open`. Returns what it has to append.
    async fn serve(mut queues: ShardQueues, open: &[u32]) -> Vec<Append> {
        let mut appends = Vec::new();
        while let Some(request) = queues.requests.recv().await {
            match request {
                Request::Confirm(confirm) => {
                    assert_eq!(confirm.producer, (7, 3));
                    let is_open = open.contains(&confirm.at.partition);
                    let needed = (!is_open).then(Confirmation::of_an_empty_log);
                    confirm.reply.send(Ok(needed)).expect("it is waited for");
                }
                Request::Append(append) => appends.push(append),
                other => panic!("not asked: {other:?}"),
            }
        }
        appends
    }

    /// Sends a batch for partition 0, where the transaction is open, and one for partition 2. Returns the partitions to
    /// whose logs they are appended, whether with a valid confirmation, and the errors.
    async fn sent(
        coordinators: &FixedCoordinators,
        transaction: Transaction,
        metadata_version: u16,
    ) -> (Vec<(u32, bool)>, Vec<ErrorCode>) {
        let (context, queues) = context();
        let mut image = image();
        image.cluster.metadata_version = metadata_version;
        context.images.publish(Arc::new(image));
        let (mut batches, mut answers) = (Vec::new(), Vec::new());
        for partition in [0, 2] {
            let (reply, answered) = ProduceReply::single();
            let (at, batch) = (at(10, partition), batch_in_transaction().into());
            batches.push((
                Produce { at, acks: Acks::All, timeout_ms: 1, leader_epoch: None, is_by_id: false, batch },
                reply,
            ));
            answers.push(answered);
        }
        let caller = Caller::client();
        let produce = async move { produce(&context, &caller, coordinators, transaction, batches).await };
        let (appends, ()) = tokio::join!(serve(queues, &[0]), produce);
        let has_confirmation = |append: &Append| match append.transaction {
            Some(TransactionBatch::Records { producer: 7, epoch: 3, confirmation }) => {
                confirmation == Some(Confirmation::of_an_empty_log())
            }
            other => panic!("another transaction: {other:?}"),
        };
        let appended = appends.iter().map(|append| (append.at.partition, has_confirmation(append))).collect();
        let error = |answered: &mut oneshot::Receiver<Produced>| answered.try_recv().ok()?.base_offset.err();
        let errors = answers.iter_mut().filter_map(error).map(|error| error.code).collect();
        (appended, errors)
    }

    #[tokio::test]
    async fn the_coordinator_is_asked_where_a_transaction_is_not_open_yet_and_may_refuse_it() {
        for bumps_epoch in [false, true] {
            let agrees = FixedCoordinators::with(KafkaError::None);
            let appended = vec![(0, false), (2, true)];
            assert_eq!(sent(&agrees, transaction(bumps_epoch), TRANSACTIONS_SINCE).await, (appended, vec![]));
            let topics = vec![
                AddPartitionsToTxnTopic { name: "t10".to_owned(), partitions: vec![2] },
                topic_ids::for_partitions("t10", at(10, 2).topic),
            ];
            let question = AddPartitionsToTxnTransaction {
                transactional_id: "t".to_owned(),
                producer_id: 7,
                producer_epoch: 3,
                verify_only: !bumps_epoch,
                topics,
            };
            assert_eq!(*agrees.asked.lock(), [question]);
        }
        for (answer, expected) in [
            (KafkaError::TransactionAbortable, ErrorCode::NotInTransaction),
            (KafkaError::ProducerFenced, ErrorCode::InvalidProducerEpoch),
            (KafkaError::InvalidProducerIdMapping, ErrorCode::UnassignedProducer),
        ] {
            let refuses = FixedCoordinators::with(answer);
            let refused = (vec![(0, false)], vec![expected]);
            assert_eq!(sent(&refuses, transaction(true), TRANSACTIONS_SINCE).await, refused);
        }
    }

    #[tokio::test]
    async fn a_batch_that_will_come_again_is_left_to_the_replica_to_refuse() {
        let busy = FixedCoordinators::with(KafkaError::ConcurrentTransactions);
        assert_eq!(sent(&busy, transaction(true), TRANSACTIONS_SINCE).await, (vec![(0, false), (2, false)], vec![]));
    }

    #[tokio::test(start_paused = true)]
    async fn while_a_coordinator_is_away_a_limited_number_of_batches_waits_for_it() {
        let (context, _queues) = context();
        for (units, waits_ms) in [(3, limits::CONFIRMATION_MS), (2, limits::CONFIRMATION_QUICK_MS)] {
            let context = Context { unconfirmed: Arc::new(Semaphore::new(units)), ..context.clone() };
            let begun = Instant::now();
            let never = std::future::pending::<Result<(), KafkaError>>();
            assert!(in_time(&context, never, 3 * limits::BUDGET_UNIT_BYTES).await.is_err());
            assert_eq!(begun.elapsed(), Duration::from_millis(waits_ms));
            assert_eq!(context.unconfirmed.available_permits(), units);
        }
    }

    #[tokio::test]
    async fn no_transaction_begins_while_a_broker_may_not_know_it() {
        let coordinators = FixedCoordinators::with(KafkaError::None);
        let refused = (vec![], vec![ErrorCode::UnconfirmedTransaction; 2]);
        assert_eq!(sent(&coordinators, transaction(true), TRANSACTIONS_SINCE - 1).await, refused);
        assert!(coordinators.asked.lock().is_empty());
    }

    #[test]
    fn a_broker_that_has_just_started_refuses_no_producer_for_good() {
        let mut image = image();
        let mut refuses = |version| {
            image.cluster.metadata_version = version;
            needs_upgrade(&image).is_some()
        };
        assert_eq!([TRANSACTIONS_SINCE - 1, TRANSACTIONS_SINCE].map(&mut refuses), [true, false]);
        assert_eq!(needs_upgrade(&MetadataImage::default()), None);
    }

    #[test]
    fn a_partition_that_the_coordinator_passes_over_is_not_confirmed() {
        assert_eq!(error_of(&AddPartitionsToTxnResult::default(), "t10", 2), KafkaError::UnknownServerError);
        assert_eq!(refusal(KafkaError::UnknownServerError, at(10, 2)).code, ErrorCode::UnconfirmedTransaction);
    }

    #[tokio::test]
    async fn the_marker_for_committed_offsets_goes_to_the_coordinator_of_their_group() {
        let ((context, _queues), coordinators) = (context(), FixedCoordinators::with(KafkaError::None));
        let image = led_by(BrokerId(1), 1);
        let topic = image.topics.by_name(OFFSETS_TOPIC).expect("it was created").id;
        context.images.publish(Arc::new(image));
        let (at, marker) = (TopicPartition { topic, partition: 0 }, MARKER);
        assert_eq!(end(&context, &coordinators, at, marker, true, None).await, Ok(None));
        assert_eq!(*coordinators.ended.lock(), [(at, marker)]);
    }

    #[tokio::test]
    async fn no_marker_is_written_among_the_records_of_coordinators() {
        let ((context, mut queues), coordinators) = (context(), FixedCoordinators::with(KafkaError::None));
        let (mut image, topic) = (image(), TopicId(Uuid::from_u128(51)));
        let name = TRANSACTIONS_TOPIC.to_owned();
        image.fold(&Fact::TopicCreated(TopicCreated { topic, name, replication_factor: 2, created_ms: 0 }));
        context.images.publish(Arc::new(image));
        let refused = end(&context, &coordinators, TopicPartition { topic, partition: 0 }, MARKER, true, None).await;
        assert_eq!(refused.map_err(|error| error.code), Err(ErrorCode::InvalidName));
        assert!(queues.requests.try_recv().is_err());
    }

    #[tokio::test]
    async fn a_marker_is_written_for_all_replicas_and_answered_like_a_batch() {
        let ((context, mut queues), marker) = (context(), MARKER);
        for (base_offset, expected) in [
            (Ok(5), Ok(None)),
            (Err(ApiError::new(ErrorCode::StaleCoordinator, "too late")), Err(ErrorCode::StaleCoordinator)),
        ] {
            let write = write_marker(&context, at(10, 0), marker, false, 1_000);
            let shard = async {
                let Some(Request::Append(append)) = queues.requests.recv().await else { panic!("nothing to append") };
                let transaction = Some(TransactionBatch::Marker { marker, bumps_epoch: false });
                assert_eq!((append.acks, append.transaction), (Acks::All, transaction));
                append.reply.answer(Produced { base_offset, state: None, append_time_ms: None });
            };
            let (written, ()) = tokio::join!(write, shard);
            assert_eq!(written.map_err(|error| error.code), expected);
        }
    }
}
