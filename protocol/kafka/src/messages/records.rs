//! Producing and reading records.

use crate::wire::Records;
use uuid::Uuid;

crate::messages! {
    ProduceRequest {
        transactional_id: Option<String> = 3..;
        acks: i16 = 0..;
        timeout_ms: i32 = 0..;
        topic_data: Vec<TopicProduceData> = 0..;
    }

    TopicProduceData {
        name: String = 0..=12;
        topic_id: Uuid = 13..;
        partition_data: Vec<PartitionProduceData> = 0..;
    }

    PartitionProduceData {
        index: i32 = 0..;
        records: Records = 0..;
    }

    ProduceResponse {
        responses: Vec<TopicProduceResponse> = 0..;
        throttle_time_ms: i32 = 1..;
    }, tagged {
        0 node_endpoints: Vec<ProduceResponseNodeEndpoint> = 10..;
    }

    TopicProduceResponse {
        name: String = 0..=12;
        topic_id: Uuid = 13..;
        partition_responses: Vec<PartitionProduceResponse> = 0..;
    }

    PartitionProduceResponse {
        index: i32 = 0..;
        error_code: i16 = 0..;
        base_offset: i64 = 0..;
        log_append_time_ms: i64 = 2.., or -1;
        log_start_offset: i64 = 5.., or -1;
        record_errors: Vec<BatchIndexAndErrorMessage> = 8..;
        error_message: Option<String> = 8..;
    }, tagged {
        0 current_leader: ProduceResponseLeaderIdAndEpoch = 10..;
    }

    BatchIndexAndErrorMessage {
        batch_index: i32 = 8..;
        batch_index_error_message: Option<String> = 8..;
    }

    ProduceResponseLeaderIdAndEpoch {
        leader_id: i32 = 10.., or -1;
        leader_epoch: i32 = 10.., or -1;
    }

    ProduceResponseNodeEndpoint {
        node_id: i32 = 10..;
        host: String = 10..;
        port: i32 = 10..;
        rack: Option<String> = 10..;
    }

    FetchRequest {
        replica_id: i32 = 0..=14, or -1;
        max_wait_ms: i32 = 0..;
        min_bytes: i32 = 0..;
        max_bytes: i32 = 3.., or i32::MAX;
        isolation_level: i8 = 4..;
        session_id: i32 = 7..;
        session_epoch: i32 = 7.., or -1;
        topics: Vec<FetchTopic> = 0..;
        forgotten_topics_data: Vec<ForgottenTopic> = 7..;
        rack_id: String = 11..;
    }, tagged {
        0 cluster_id: Option<String> = 12..;
        1 replica_state: FetchRequestReplicaState = 15..;
    }

    FetchRequestReplicaState {
        replica_id: i32 = 15.., or -1;
        replica_epoch: i64 = 15.., or -1;
    }

    FetchTopic {
        topic: String = 0..=12;
        topic_id: Uuid = 13..;
        partitions: Vec<FetchPartition> = 0..;
    }

    FetchPartition {
        partition: i32 = 0..;
        current_leader_epoch: i32 = 9.., or -1;
        fetch_offset: i64 = 0..;
        last_fetched_epoch: i32 = 12.., or -1;
        log_start_offset: i64 = 5.., or -1;
        partition_max_bytes: i32 = 0..;
    }, tagged {
        0 replica_directory_id: Uuid = 17..;
        1 high_watermark: i64 = 18.., or 9_223_372_036_854_775_807;
        // Seawall's own: a link asks for `deleted_batches`.
        20035 wants_deleted_batches: bool = 12..;
    }

    ForgottenTopic {
        topic: String = 7..=12;
        topic_id: Uuid = 13..;
        partitions: Vec<i32> = 7..;
    }

    FetchResponse {
        throttle_time_ms: i32 = 1..;
        error_code: i16 = 7..;
        session_id: i32 = 7..;
        responses: Vec<FetchableTopicResponse> = 0..;
    }, tagged {
        0 node_endpoints: Vec<FetchResponseNodeEndpoint> = 16..;
    }

    FetchableTopicResponse {
        topic: String = 0..=12;
        topic_id: Uuid = 13..;
        partitions: Vec<FetchResponsePartitionData> = 0..;
    }

    FetchResponsePartitionData {
        partition_index: i32 = 0..;
        error_code: i16 = 0..;
        high_watermark: i64 = 0..;
        last_stable_offset: i64 = 4.., or -1;
        log_start_offset: i64 = 5.., or -1;
        aborted_transactions: Option<Vec<AbortedTransaction>> = 4..;
        preferred_read_replica: i32 = 11.., or -1;
        records: Records = 0..;
    }, tagged {
        0 diverging_epoch: FetchResponseEpochEndOffset = 12..;
        1 current_leader: FetchResponseLeaderIdAndEpoch = 12..;
        2 snapshot_id: SnapshotId = 12..;
        // Seawall's own, and only sent to links: the largest timestamp in each batch header is that of its records.
        20035 has_right_times: bool = 12..;
        // Likewise: the batches below the fetch offset that their producers may still retry.
        20036 deleted_batches: Vec<FetchResponseDeletedBatch> = 12..;
        // Likewise: the leader epoch since which the log may have holes where earlier leaders had records.
        20037 salvaged_in: i32 = 12..;
    }

    FetchResponseDeletedBatch {
        producer_id: i64 = 12..;
        producer_epoch: i16 = 12..;
        first_sequence: i32 = 12..;
        last_sequence: i32 = 12..;
        max_timestamp: i64 = 12..;
        is_append_time: bool = 12..;
        checksum: i32 = 12..;
        base_offset: i64 = 12..;
        end_offset: i64 = 12..;
    }

    FetchResponseEpochEndOffset {
        epoch: i32 = 12.., or -1;
        end_offset: i64 = 12.., or -1;
    }

    FetchResponseLeaderIdAndEpoch {
        leader_id: i32 = 12.., or -1;
        leader_epoch: i32 = 12.., or -1;
    }

    SnapshotId {
        end_offset: i64 = 0.., or -1;
        epoch: i32 = 0.., or -1;
    }

    AbortedTransaction {
        producer_id: i64 = 4..;
        first_offset: i64 = 4..;
    }

    FetchResponseNodeEndpoint {
        node_id: i32 = 16..;
        host: String = 16..;
        port: i32 = 16..;
        rack: Option<String> = 16..;
    }

    ListOffsetsRequest {
        replica_id: i32 = 0..;
        isolation_level: i8 = 2..;
        topics: Vec<ListOffsetsTopic> = 0..;
        timeout_ms: i32 = 10..;
    }

    ListOffsetsTopic {
        name: String = 0..;
        partitions: Vec<ListOffsetsPartition> = 0..;
    }

    ListOffsetsPartition {
        partition_index: i32 = 0..;
        current_leader_epoch: i32 = 4.., or -1;
        timestamp: i64 = 0..;
    }

    ListOffsetsResponse {
        throttle_time_ms: i32 = 2..;
        topics: Vec<ListOffsetsTopicResponse> = 0..;
    }

    ListOffsetsTopicResponse {
        name: String = 0..;
        partitions: Vec<ListOffsetsPartitionResponse> = 0..;
    }

    ListOffsetsPartitionResponse {
        partition_index: i32 = 0..;
        error_code: i16 = 0..;
        timestamp: i64 = 1.., or -1;
        offset: i64 = 1.., or -1;
        leader_epoch: i32 = 4.., or -1;
    }

    OffsetForLeaderEpochRequest {
        replica_id: i32 = 3.., or -2;
        topics: Vec<OffsetForLeaderTopic> = 0..;
    }

    OffsetForLeaderTopic {
        topic: String = 0..;
        partitions: Vec<OffsetForLeaderPartition> = 0..;
    }

    OffsetForLeaderPartition {
        partition: i32 = 0..;
        current_leader_epoch: i32 = 2.., or -1;
        leader_epoch: i32 = 0..;
    }

    OffsetForLeaderEpochResponse {
        throttle_time_ms: i32 = 2..;
        topics: Vec<OffsetForLeaderTopicResult> = 0..;
    }

    OffsetForLeaderTopicResult {
        topic: String = 0..;
        partitions: Vec<OffsetForLeaderEpochResponseEpochEndOffset> = 0..;
    }

    OffsetForLeaderEpochResponseEpochEndOffset {
        error_code: i16 = 0..;
        partition: i32 = 0..;
        leader_epoch: i32 = 1.., or -1;
        end_offset: i64 = 0.., or -1;
    }

    DeleteRecordsRequest {
        topics: Vec<DeleteRecordsTopic> = 0..;
        timeout_ms: i32 = 0..;
    }

    DeleteRecordsTopic {
        name: String = 0..;
        partitions: Vec<DeleteRecordsPartition> = 0..;
    }

    DeleteRecordsPartition {
        partition_index: i32 = 0..;
        offset: i64 = 0..;
    }

    DeleteRecordsResponse {
        throttle_time_ms: i32 = 0..;
        topics: Vec<DeleteRecordsTopicResult> = 0..;
    }

    DeleteRecordsTopicResult {
        name: String = 0..;
        partitions: Vec<DeleteRecordsPartitionResult> = 0..;
    }

    DeleteRecordsPartitionResult {
        partition_index: i32 = 0..;
        low_watermark: i64 = 0..;
        error_code: i16 = 0..;
    }

    InitProducerIdRequest {
        transactional_id: Option<String> = 0..;
        transaction_timeout_ms: i32 = 0..;
        producer_id: i64 = 3.., or -1;
        producer_epoch: i16 = 3.., or -1;
        enable2_pc: bool = 6..;
        keep_prepared_txn: bool = 6..;
    }

    InitProducerIdResponse {
        throttle_time_ms: i32 = 0..;
        error_code: i16 = 0..;
        producer_id: i64 = 0.., or -1;
        producer_epoch: i16 = 0..;
        ongoing_txn_producer_id: i64 = 6.., or -1;
        ongoing_txn_producer_epoch: i16 = 6.., or -1;
    }

    DescribeProducersRequest {
        topics: Vec<DescribeProducersRequestTopicRequest> = 0..;
    }

    DescribeProducersRequestTopicRequest {
        name: String = 0..;
        partition_indexes: Vec<i32> = 0..;
    }

    DescribeProducersResponse {
        throttle_time_ms: i32 = 0..;
        topics: Vec<TopicResponse> = 0..;
    }

    TopicResponse {
        name: String = 0..;
        partitions: Vec<PartitionResponse> = 0..;
    }

    PartitionResponse {
        partition_index: i32 = 0..;
        error_code: i16 = 0..;
        error_message: Option<String> = 0..;
        active_producers: Vec<ProducerState> = 0..;
    }

    ProducerState {
        producer_id: i64 = 0..;
        producer_epoch: i32 = 0..;
        last_sequence: i32 = 0.., or -1;
        last_timestamp: i64 = 0.., or -1;
        coordinator_epoch: i32 = 0..;
        current_txn_start_offset: i64 = 0.., or -1;
    }
}

crate::requests! {
    0 ProduceRequest => ProduceResponse, flexible 9;
    1 FetchRequest => FetchResponse, flexible 12;
    2 ListOffsetsRequest => ListOffsetsResponse, flexible 6;
    23 OffsetForLeaderEpochRequest => OffsetForLeaderEpochResponse, flexible 4;
    21 DeleteRecordsRequest => DeleteRecordsResponse, flexible 2;
    22 InitProducerIdRequest => InitProducerIdResponse, flexible 2;
    61 DescribeProducersRequest => DescribeProducersResponse, flexible 0;
}
