//! Handlers for the requests that Kafka's clients, tools and other brokers send to transaction coordinators. Partition
//! leaders write the markers: see `markers`.

use kafka::error::KafkaError;
use kafka::messages::*;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::names::{OFFSETS_TOPIC, is_written_by_brokers};
use protocol::metadata::topics::Topic;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use transactions::{Coordinator, OUTDATED_CONNECTION, Request, Response};
use uuid::Uuid;

use crate::service::{Asked, Service};
use broker_coordinators::core::Answer;
use broker_requests::admin::each;
use broker_requests::coordinators::coordinator_routing;
use broker_requests::groups::group_access;
use broker_requests::limits::UNKNOWN_TOPIC_PATIENCE_MS;
use broker_requests::transaction_coordinators::{self, offsets_partition};

/// The first version of AddPartitionsToTxn that has several transactions. Brokers send it.
const SEVERAL_TRANSACTIONS_SINCE: i16 = 4;

/// Asks the coordinator of a transactional id.
async fn ask(service: &Service, asked: &Asked, id: &str, question: Request) -> Answer<Coordinator> {
    let answer =
        transaction_coordinators::ask_own(&service.transactions, &asked.caller, asked.version, id, question).await;
    answer.map_err(|error| service.coordinator_error(error))
}

/// Waits for the answer of a coordinator, which is of the same kind as the request.
macro_rules! answer {
    ($answer:expr, $kind:ident) => {
        match $answer.await {
            Ok(Response::$kind(response)) => Ok(response),
            Ok(_) => Err(KafkaError::UnknownServerError),
            Err(error) => Err(error),
        }
    };
}

/// InitProducerId for a transactional producer. If the cluster is not upgraded, there is no coordinator, and
/// FindCoordinator tells the client why.
pub(crate) async fn begin(service: &Service, asked: &Asked, request: InitProducerIdRequest) -> InitProducerIdResponse {
    let refused = |error: KafkaError| InitProducerIdResponse {
        error_code: error.code(),
        producer_id: -1,
        producer_epoch: -1,
        ..Default::default()
    };
    let id = request.transactional_id.clone().unwrap_or_default();
    let answer = answer!(ask(service, asked, &id, Request::InitProducerId(request)), InitProducerId);
    answer.unwrap_or_else(refused)
}

pub(crate) async fn add_partitions(
    service: &Service,
    asked: &Asked,
    request: AddPartitionsToTxnRequest,
) -> AddPartitionsToTxnResponse {
    if asked.version >= SEVERAL_TRANSACTIONS_SINCE {
        let results = each(request.transactions, |transaction| add(service, asked, transaction)).await;
        return AddPartitionsToTxnResponse { results_by_transaction: results, ..Default::default() };
    }
    let transaction = AddPartitionsToTxnTransaction {
        transactional_id: request.v3_and_below_transactional_id,
        producer_id: request.v3_and_below_producer_id,
        producer_epoch: request.v3_and_below_producer_epoch,
        verify_only: false,
        topics: request.v3_and_below_topics,
    };
    let results_by_topic_v3_and_below = add(service, asked, transaction).await.topic_results;
    AddPartitionsToTxnResponse { results_by_topic_v3_and_below, ..Default::default() }
}

/// Adds partitions to a transaction, all or none.
async fn add(service: &Service, asked: &Asked, transaction: AddPartitionsToTxnTransaction) -> AddPartitionsToTxnResult {
    let id = transaction.transactional_id.clone();
    let refused = |topics: &[AddPartitionsToTxnTopic], error: &dyn Fn(&str, i32) -> KafkaError| {
        let topic_results = topics.iter().map(|topic| topic_result(topic, error)).collect();
        AddPartitionsToTxnResult { transactional_id: id.clone(), topic_results }
    };
    if let Err(error) = transaction_coordinators::check_id(&asked.caller, &service.context.images.load(), &id) {
        return refused(&transaction.topics, &|_, _| error);
    }
    let may_use = |image: &MetadataImage, topic: &str| group_access::permits(&asked.caller, image, topic, Uuid::nil());
    // Wait for unknown partitions, because the coordinator treats a partition that its image lacks as deleted and
    // writes no marker there. Unauthorized callers are refused without the wait, which would reveal whether the topic
    // exists.
    let is_barred = |image: &MetadataImage| transaction.topics.iter().any(|topic| !may_use(image, &topic.name));
    let image = image_once(service, |image| has_all(image, &transaction.topics) || is_barred(image)).await;
    let refusal = |topic: &str, partition| match may_use(&image, topic) {
        true => refusal(&image, asked.version, topic, partition),
        false => Some(KafkaError::TopicAuthorizationFailed),
    };
    let is_refused =
        |topic: &AddPartitionsToTxnTopic| topic.partitions.iter().any(|number| refusal(&topic.name, *number).is_some());
    if transaction.topics.iter().any(is_refused) {
        let error = |topic: &str, partition| refusal(topic, partition).unwrap_or(KafkaError::OperationNotAttempted);
        return refused(&transaction.topics, &error);
    }
    let topics = transaction.topics.clone();
    let answer = answer!(ask(service, asked, &id, Request::AddPartitions(transaction)), AddPartitions);
    answer.unwrap_or_else(|error| refused(&topics, &|_, _| error))
}

fn topic_result(
    topic: &AddPartitionsToTxnTopic,
    error: &dyn Fn(&str, i32) -> KafkaError,
) -> AddPartitionsToTxnTopicResult {
    let partition = |partition: &i32| AddPartitionsToTxnPartitionResult {
        partition_index: *partition,
        partition_error_code: error(&topic.name, *partition).code(),
    };
    let results_by_partition = topic.partitions.iter().map(partition).collect();
    AddPartitionsToTxnTopicResult { name: topic.name.clone(), results_by_partition }
}

/// Why a partition cannot join a transaction, if it cannot. Only brokers may add partitions of `__consumer_offsets`,
/// and nobody may add those of other internal topics. Kafka returns the same error for that.
fn refusal(image: &MetadataImage, version: i16, topic: &str, partition: i32) -> Option<KafkaError> {
    let is_of_groups = version >= SEVERAL_TRANSACTIONS_SINCE && topic == OFFSETS_TOPIC;
    if (is_written_by_brokers(topic) && !is_of_groups) || image.cluster.is_links_topic(topic) {
        return Some(KafkaError::TopicAuthorizationFailed);
    }
    (!has(image.topics.by_name(topic), partition)).then_some(KafkaError::UnknownTopicOrPartition)
}

fn has(topic: Option<&Topic>, partition: i32) -> bool {
    let partition = u32::try_from(partition).ok();
    topic.zip(partition).is_some_and(|(topic, partition)| topic.partition(partition).is_some())
}

fn has_all(image: &MetadataImage, topics: &[AddPartitionsToTxnTopic]) -> bool {
    let has_all = |wanted: &AddPartitionsToTxnTopic| {
        let topic = image.topics.by_name(&wanted.name);
        wanted.partitions.iter().all(|partition| has(topic, *partition))
    };
    topics.iter().all(has_all)
}

/// Waits briefly for an image that satisfies `is_ready`, and otherwise returns the latest one. The client may have
/// learned of a change before this broker.
pub(crate) async fn image_once(service: &Service, is_ready: impl Fn(&MetadataImage) -> bool) -> Arc<MetadataImage> {
    let images = &service.context.images;
    let (mut applied, deadline) =
        (images.subscribe(), Instant::now() + Duration::from_millis(UNKNOWN_TOPIC_PATIENCE_MS));
    loop {
        let image = images.load();
        if is_ready(&image) || !matches!(timeout_at(deadline, applied.changed()).await, Ok(Ok(()))) {
            return image;
        }
    }
}

/// Offsets of a group will be committed in the transaction.
pub(crate) async fn add_offsets(
    service: &Service,
    asked: &Asked,
    request: AddOffsetsToTxnRequest,
) -> AddOffsetsToTxnResponse {
    let refused = |error: KafkaError| AddOffsetsToTxnResponse { error_code: error.code(), ..Default::default() };
    let partition = match coordinator_routing(&service.groups, &service.admin, &asked.caller).await {
        Ok(routing) => offsets_partition(routing.partition(&request.group_id).partition),
        Err(_) => return refused(KafkaError::CoordinatorNotAvailable),
    };
    let id = request.transactional_id.clone();
    let answer = answer!(ask(service, asked, &id, Request::AddOffsets(request, partition)), AddOffsets);
    answer.unwrap_or_else(refused)
}

pub(crate) async fn end(service: &Service, asked: &Asked, request: EndTxnRequest) -> EndTxnResponse {
    let id = request.transactional_id.clone();
    let answer = answer!(ask(service, asked, &id, Request::End(request)), End);
    if let (Ok(ended), Some(reconnect)) = (&answer, &asked.caller.reconnect)
        && ended.error_code == OUTDATED_CONNECTION.code()
    {
        reconnect.cancel();
    }
    answer.unwrap_or_else(|error| EndTxnResponse {
        error_code: error.code(),
        producer_id: -1,
        producer_epoch: -1,
        ..Default::default()
    })
}

pub(crate) async fn describe(
    service: &Service,
    asked: &Asked,
    request: DescribeTransactionsRequest,
) -> DescribeTransactionsResponse {
    let states = each(request.transactional_ids, |id| describe_one(service, asked, id)).await;
    DescribeTransactionsResponse { transaction_states: states, ..Default::default() }
}

async fn describe_one(
    service: &Service,
    asked: &Asked,
    transactional_id: String,
) -> DescribeTransactionsResponseTransactionState {
    let question = Request::Describe(transactional_id.clone());
    let answer = answer!(ask(service, asked, &transactional_id, question), Describe);
    answer.unwrap_or_else(|error| DescribeTransactionsResponseTransactionState {
        error_code: error.code(),
        transactional_id,
        ..Default::default()
    })
}

/// Lists the transactional ids that this broker coordinates; clients ask every broker.
pub(crate) async fn list(
    service: &Service,
    asked: &Asked,
    request: ListTransactionsRequest,
) -> ListTransactionsResponse {
    transaction_coordinators::list(&service.transactions, &asked.caller, asked.version, &request).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use broker_engine::testing::{image, led_by};
    use protocol::ids::BrokerId;
    use protocol::metadata::names::TRANSACTIONS_TOPIC;

    fn topic(name: &str, partitions: &[i32]) -> AddPartitionsToTxnTopic {
        AddPartitionsToTxnTopic { name: name.to_owned(), partitions: partitions.to_vec() }
    }

    #[test]
    fn only_partitions_that_exist_become_part_of_a_transaction() {
        let has = |topics: &[AddPartitionsToTxnTopic]| has_all(&image(), topics);
        assert!(has(&[topic("t10", &[0, 2])]) && has(&[]));
        for missing in [topic("t10", &[0, 3]), topic("t10", &[-1]), topic("gone", &[0])] {
            assert!(!has(&[topic("t10", &[0]), missing]));
        }
    }

    #[test]
    fn no_client_adds_partitions_of_internal_topics_to_its_transaction() {
        let image = led_by(BrokerId(1), 1);
        let refusal = |version, topic| refusal(&image, version, topic, 0);
        let (refused, brokers) = (Some(KafkaError::TopicAuthorizationFailed), SEVERAL_TRANSACTIONS_SINCE);
        assert_eq!([refusal(3, "t10"), refusal(3, "gone")], [None, Some(KafkaError::UnknownTopicOrPartition)]);
        assert_eq!([refusal(3, OFFSETS_TOPIC), refusal(3, TRANSACTIONS_TOPIC)], [refused; 2]);
        assert_eq!([refusal(brokers, OFFSETS_TOPIC), refusal(brokers, TRANSACTIONS_TOPIC)], [None, refused]);
    }
}
