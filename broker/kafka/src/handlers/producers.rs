//! InitProducerId and DescribeProducers.

use kafka::error::KafkaError;
use kafka::messages::{
    DescribeProducersRequest, DescribeProducersRequestTopicRequest, DescribeProducersResponse, InitProducerIdRequest,
    InitProducerIdResponse, PartitionResponse, ProducerState, TopicResponse,
};
use protocol::error::{ApiError, Next};
use protocol::rpc::convert::known_or_minus_one;

use super::transactions;
use crate::error::code;
use crate::service::{Asked, Service};
use broker_replica::describe::ProducerDescription;
use broker_requests::producers;

/// Gives a producer its id. A transactional producer gets it from its transaction coordinator.
pub(crate) async fn init_producer_id(
    service: &Service,
    asked: &Asked,
    request: InitProducerIdRequest,
) -> InitProducerIdResponse {
    let refused = |error: KafkaError| InitProducerIdResponse {
        error_code: error.code(),
        producer_id: -1,
        producer_epoch: -1,
        ..Default::default()
    };
    if (request.producer_id < 0) != (request.producer_epoch < 0) {
        return refused(KafkaError::InvalidRequest);
    }
    if request.transactional_id.is_some() {
        return transactions::begin(service, asked, request).await;
    }
    match producers::init_producer(&service.context, &asked.caller) {
        Ok(producer_id) => {
            InitProducerIdResponse { producer_id, producer_epoch: producers::FIRST_EPOCH, ..Default::default() }
        }
        Err(error) => refused(init_error(&error)),
    }
}

/// Older Java producers ask again only after the errors of a coordinator. After any other they fail all their records for good.
fn init_error(error: &ApiError) -> KafkaError {
    if error.code.next() == Next::GiveUp { code(error) } else { KafkaError::CoordinatorLoadInProgress }
}

/// Lists the producers that have written to partitions lately. Only a partition's leader answers.
pub(crate) async fn describe_producers(
    service: &Service,
    asked: &Asked,
    request: DescribeProducersRequest,
) -> DescribeProducersResponse {
    let mut topics = Vec::with_capacity(request.topics.len());
    for DescribeProducersRequestTopicRequest { name, partition_indexes } in request.topics {
        let mut partitions = Vec::with_capacity(partition_indexes.len());
        for index in partition_indexes {
            partitions.push(describe_partition(service, asked, &name, index).await);
        }
        topics.push(TopicResponse { name, partitions });
    }
    DescribeProducersResponse { topics, ..Default::default() }
}

async fn describe_partition(service: &Service, asked: &Asked, topic: &str, partition_index: i32) -> PartitionResponse {
    match producers::describe_producers(&service.context, &asked.caller, topic, partition_index).await {
        Ok(producers) => {
            let active_producers = producers.into_iter().map(state).collect();
            PartitionResponse { partition_index, active_producers, ..Default::default() }
        }
        Err(error) => PartitionResponse {
            partition_index,
            error_code: code(&error).code(),
            error_message: Some(error.message),
            ..Default::default()
        },
    }
}

fn state(producer: ProducerDescription) -> ProducerState {
    ProducerState {
        producer_id: producer.id,
        producer_epoch: producer.epoch.into(),
        last_sequence: producer.last_sequence.unwrap_or(-1),
        last_timestamp: producer.max_timestamp.unwrap_or(-1),
        coordinator_epoch: producer.coordinator_epoch.unwrap_or(-1),
        current_txn_start_offset: known_or_minus_one(producer.transaction_start),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use broker_requests::Caller;
    use broker_requests::testing::context;
    use protocol::error::ErrorCode;
    use std::sync::Arc;

    #[tokio::test]
    async fn a_producer_that_asks_a_starting_broker_for_its_id_asks_again() {
        let (mut context, _queues) = context();
        context.images = Arc::default();
        let error = producers::init_producer(&context, &Caller::client()).expect_err("it has no metadata");
        assert_eq!(init_error(&error), KafkaError::CoordinatorLoadInProgress);
        let denied = ApiError::new(ErrorCode::NotAuthorized, "");
        assert_eq!(init_error(&denied), KafkaError::ClusterAuthorizationFailed);
    }
}
