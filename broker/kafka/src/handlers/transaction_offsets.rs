//! TxnOffsetCommit: a group's offsets that take effect when the transaction commits.

use groups::OUTDATED_CONNECTION;
use kafka::error::KafkaError;
use kafka::messages::*;

use crate::service::{Asked, Service};
use broker_requests::transaction_offsets;

pub(crate) async fn commit(
    service: &Service,
    asked: &Asked,
    request: TxnOffsetCommitRequest,
) -> TxnOffsetCommitResponse {
    if request.topics.iter().all(|topic| topic.partitions.is_empty()) {
        return refused(&request, KafkaError::None);
    }
    let (groups, transactions) = (&service.groups, &service.transactions);
    let committed = transaction_offsets::commit(groups, transactions, &asked.caller, asked.version, &request).await;
    let mut results = committed.iter().flat_map(|answer| &answer.topics).flat_map(|topic| &topic.partitions);
    if results.any(|result| result.error_code == OUTDATED_CONNECTION.code())
        && let Some(reconnect) = &asked.caller.reconnect
    {
        reconnect.cancel();
    }
    committed.unwrap_or_else(|error| refused(&request, service.coordinator_error(error)))
}

/// The answer that has this code for every partition.
fn refused(request: &TxnOffsetCommitRequest, error: KafkaError) -> TxnOffsetCommitResponse {
    let partition = |partition: &TxnOffsetCommitRequestPartition| TxnOffsetCommitResponsePartition {
        partition_index: partition.partition_index,
        error_code: error.code(),
    };
    let topic = |topic: &TxnOffsetCommitRequestTopic| TxnOffsetCommitResponseTopic {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        partitions: topic.partitions.iter().map(partition).collect(),
    };
    TxnOffsetCommitResponse { topics: request.topics.iter().map(topic).collect(), ..Default::default() }
}
