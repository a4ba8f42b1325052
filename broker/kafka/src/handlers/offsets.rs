//! ListOffsets, OffsetForLeaderEpoch and DeleteRecords: one question for each partition.

use futures_util::future::join_all;
use kafka::error::KafkaError;
use kafka::messages::*;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{LeaderEpoch, TopicPartition};
use protocol::metadata::image::MetadataImage;
use protocol::rpc::convert::known_or_minus_one;

use crate::error;
use crate::fetch::READ_COMMITTED;
use crate::limits::DELETE_RECORDS_MS_MIN;
use crate::service::{Asked, Service, epoch};
use broker_engine::mailbox::answer::PartitionAnswer;
use broker_engine::partition::OffsetQuestion;
use broker_requests::offsets::{self, DeleteRecords, EpochQuery, FoundOffset, OffsetQuery};
use broker_requests::{Caller, known_partition, read_parts, topic_id};

/// Timestamps that stand for an offset.
pub(crate) const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;

/// From this version of ListOffsets on, clients know that an offset can be unavailable for a while.
const OFFSET_NOT_AVAILABLE_SINCE: i16 = 5;

fn locate(caller: &Caller, image: &MetadataImage, topic: &str, partition: i32) -> Result<TopicPartition, ApiError> {
    known_partition(image, topic_id(caller, image, topic)?, partition)
}

fn epoch_or_minus_one(epoch: Option<LeaderEpoch>) -> i32 {
    epoch.and_then(|epoch| i32::try_from(epoch.0).ok()).unwrap_or(-1)
}

/// The same refusal for each partition.
fn refuse_all<T>(error: &ApiError, count: usize) -> Vec<PartitionAnswer<T>> {
    (0..count).map(|_| PartitionAnswer::without_replica(Err(error.clone()))).collect()
}

pub(crate) async fn list_offsets(service: &Service, asked: &Asked, request: ListOffsetsRequest) -> ListOffsetsResponse {
    let wanted: Vec<_> = request.topics.iter().flat_map(|t| t.partitions.iter().map(move |p| (&*t.name, p))).collect();
    let image = service.context.images.load();
    let is_committed_only = request.isolation_level == READ_COMMITTED;
    let query = |(topic, partition): &(&str, &ListOffsetsPartition)| {
        offset_query((&asked.caller, &image), topic, partition, is_committed_only)
    };
    let answers = match read_parts(&wanted, query) {
        Ok(queries) => offsets::list_offsets(&service.context, &asked.caller, queries, offsets::StaleEnds::Never).await,
        Err(error) => Err(error),
    };
    let mut answers = answers.unwrap_or_else(|error| refuse_all(&error, wanted.len())).into_iter();
    let topic = |topic: &ListOffsetsTopic| {
        let partitions = topic.partitions.iter().zip(answers.by_ref());
        let partitions = partitions.map(|(wanted, answer)| listed(asked.version, wanted, answer)).collect();
        ListOffsetsTopicResponse { name: topic.name.clone(), partitions }
    };
    ListOffsetsResponse { topics: request.topics.iter().map(topic).collect(), ..Default::default() }
}

fn offset_query(
    (caller, image): (&Caller, &MetadataImage),
    topic: &str,
    partition: &ListOffsetsPartition,
    is_committed_only: bool,
) -> Result<OffsetQuery, ApiError> {
    let question = match partition.timestamp {
        LATEST if is_committed_only => OffsetQuestion::LastStable,
        MAX_TIMESTAMP if is_committed_only => OffsetQuestion::StableMaxTimestamp,
        time if time >= 0 && is_committed_only => OffsetQuestion::StableTime(time),
        LATEST => OffsetQuestion::Latest,
        // There is no tiered storage, so all records are local.
        EARLIEST | EARLIEST_LOCAL | LATEST_TIERED => OffsetQuestion::Earliest,
        MAX_TIMESTAMP => OffsetQuestion::MaxTimestamp,
        time if time >= 0 => OffsetQuestion::Time(time),
        other => return Err(ApiError::bad(ErrorCode::UnsupportedVersion, "timestamp", other, "-5 or more")),
    };
    let at = locate(caller, image, topic, partition.partition_index)?;
    Ok(OffsetQuery { at, question, leader_epoch: epoch(partition.current_leader_epoch) })
}

/// An offset that does not exist is no error: it is -1, and so is its time.
fn listed(
    version: i16,
    wanted: &ListOffsetsPartition,
    answer: PartitionAnswer<Option<FoundOffset>>,
) -> ListOffsetsPartitionResponse {
    let mut listed = ListOffsetsPartitionResponse { partition_index: wanted.partition_index, ..Default::default() };
    match answer.outcome {
        Ok(Some(found)) if wanted.timestamp != LATEST_TIERED => {
            listed.offset = known_or_minus_one(Some(found.offset));
            listed.timestamp = found.time_ms;
            listed.leader_epoch = epoch_or_minus_one(found.leader_epoch);
        }
        Ok(_) => {}
        Err(error) => {
            let code = match error::code(&error) {
                KafkaError::OffsetNotAvailable if version < OFFSET_NOT_AVAILABLE_SINCE => {
                    KafkaError::LeaderNotAvailable
                }
                code => code,
            };
            listed.error_code = code.code();
        }
    }
    listed
}

pub(crate) async fn offset_for_leader_epoch(
    service: &Service,
    asked: &Asked,
    request: OffsetForLeaderEpochRequest,
) -> OffsetForLeaderEpochResponse {
    let wanted: Vec<_> = request.topics.iter().flat_map(|t| t.partitions.iter().map(move |p| (&*t.topic, p))).collect();
    let image = service.context.images.load();
    let answers = match read_parts(&wanted, |(topic, partition)| epoch_query((&asked.caller, &image), topic, partition))
    {
        Ok(queries) => offsets::epoch_ends(&service.context, &asked.caller, queries).await,
        Err(error) => Err(error),
    };
    let mut answers = answers.unwrap_or_else(|error| refuse_all(&error, wanted.len())).into_iter();
    let topic = |topic: &OffsetForLeaderTopic| {
        let partitions = topic.partitions.iter().zip(answers.by_ref());
        let partitions = partitions.map(|(wanted, answer)| epoch_end(wanted.partition, answer)).collect();
        OffsetForLeaderTopicResult { topic: topic.topic.clone(), partitions }
    };
    OffsetForLeaderEpochResponse { topics: request.topics.iter().map(topic).collect(), ..Default::default() }
}

fn epoch_query(
    (caller, image): (&Caller, &MetadataImage),
    topic: &str,
    partition: &OffsetForLeaderPartition,
) -> Result<EpochQuery, ApiError> {
    Ok(EpochQuery {
        at: locate(caller, image, topic, partition.partition)?,
        current_epoch: epoch(partition.current_leader_epoch),
        // If the client sends no epoch, ask for one that no leader has had, so that the answer has no epoch either.
        epoch: epoch(partition.leader_epoch).unwrap_or(LeaderEpoch(u32::MAX)),
    })
}

fn epoch_end(
    partition: i32,
    answer: PartitionAnswer<(Option<LeaderEpoch>, u64)>,
) -> OffsetForLeaderEpochResponseEpochEndOffset {
    let unknown = OffsetForLeaderEpochResponseEpochEndOffset { partition, ..Default::default() };
    match answer.outcome {
        Ok((Some(epoch), end)) => OffsetForLeaderEpochResponseEpochEndOffset {
            leader_epoch: epoch_or_minus_one(Some(epoch)),
            end_offset: known_or_minus_one(Some(end)),
            ..unknown
        },
        Ok((None, _)) => unknown,
        Err(error) => OffsetForLeaderEpochResponseEpochEndOffset { error_code: error::code(&error).code(), ..unknown },
    }
}

pub(crate) async fn delete_records(
    service: &Service,
    asked: &Asked,
    request: DeleteRecordsRequest,
) -> DeleteRecordsResponse {
    let wanted: Vec<_> = request.topics.iter().flat_map(|t| t.partitions.iter().map(move |p| (&*t.name, p))).collect();
    let (image, timeout_ms) = (service.context.images.load(), patience(request.timeout_ms));
    let deletion = |(topic, partition): &(&str, &DeleteRecordsPartition)| {
        let (at, before) =
            (locate(&asked.caller, &image, topic, partition.partition_index)?, before(partition.offset)?);
        Ok(DeleteRecords { at, before, timeout_ms })
    };
    // Run all deletions concurrently, because each waits for the replicas of its partition.
    let (context, caller) = (&service.context, &asked.caller);
    let delete = |deletion: Result<DeleteRecords, ApiError>| async move {
        offsets::delete_records(context, caller, deletion?).await.map(|(log_start, _)| log_start)
    };
    let outcomes: Vec<Result<u64, ApiError>> = match read_parts(&wanted, deletion) {
        Ok(deletions) => join_all(deletions.into_iter().map(delete)).await,
        Err(error) => wanted.iter().map(|_| Err(error.clone())).collect(),
    };
    let mut outcomes = outcomes.into_iter();
    let topic = |topic: &DeleteRecordsTopic| {
        let partitions = topic.partitions.iter().zip(outcomes.by_ref());
        let partitions = partitions.map(|(wanted, outcome)| deleted(wanted.partition_index, outcome)).collect();
        DeleteRecordsTopicResult { name: topic.name.clone(), partitions }
    };
    DeleteRecordsResponse { topics: request.topics.iter().map(topic).collect(), ..Default::default() }
}

/// How long a deletion may take.
fn patience(timeout_ms: i32) -> u64 {
    u64::try_from(timeout_ms).unwrap_or(0).max(DELETE_RECORDS_MS_MIN)
}

/// The first offset to keep. None: the high watermark.
fn before(offset: i64) -> Result<Option<u64>, ApiError> {
    match offset {
        -1 => Ok(None),
        _ => u64::try_from(offset)
            .map(Some)
            .map_err(|_| ApiError::bad(ErrorCode::OffsetOutOfRange, "offset", offset, "-1 or more")),
    }
}

fn deleted(partition_index: i32, outcome: Result<u64, ApiError>) -> DeleteRecordsPartitionResult {
    let error_code = outcome.as_ref().map_or_else(error::code, |_| KafkaError::None).code();
    DeleteRecordsPartitionResult { partition_index, low_watermark: known_or_minus_one(outcome.ok()), error_code }
}

#[cfg(test)]
mod tests {
    use super::*;
    use broker_engine::testing::{at, image};

    fn wanted(timestamp: i64) -> ListOffsetsPartition {
        ListOffsetsPartition { partition_index: 2, timestamp, ..Default::default() }
    }

    #[test]
    fn a_leader_has_time_to_delete_records_for_clients_that_wait_for_no_follower() {
        assert_eq!([-1, 0, 30_000].map(patience), [DELETE_RECORDS_MS_MIN, DELETE_RECORDS_MS_MIN, 30_000]);
    }

    #[test]
    fn every_time_that_stands_for_an_offset_is_a_question() {
        let query = |timestamp, is_committed_only| match offset_query(
            (&Caller::own(), &image()),
            "t10",
            &wanted(timestamp),
            is_committed_only,
        ) {
            Ok(query) => Ok((query.at == at(10, 2), query.question, query.leader_epoch)),
            Err(error) => Err(error::code(&error)),
        };
        let question = |timestamp| query(timestamp, false);
        let asked = |question| Ok((true, question, None));
        assert_eq!(question(-1), asked(OffsetQuestion::Latest));
        assert_eq!(question(-2), asked(OffsetQuestion::Earliest));
        assert_eq!(question(-3), asked(OffsetQuestion::MaxTimestamp));
        assert_eq!(question(-4), asked(OffsetQuestion::Earliest));
        assert_eq!(question(0), asked(OffsetQuestion::Time(0)));
        assert_eq!(question(-6), Err(KafkaError::UnsupportedVersion));
        let stable = |timestamp| query(timestamp, true);
        assert_eq!(stable(-1), asked(OffsetQuestion::LastStable));
        assert_eq!(stable(-2), asked(OffsetQuestion::Earliest));
        assert_eq!(stable(-3), asked(OffsetQuestion::StableMaxTimestamp));
        assert_eq!(stable(7), asked(OffsetQuestion::StableTime(7)));
    }

    #[test]
    fn an_offset_that_does_not_exist_is_minus_one_and_no_error() {
        let found = FoundOffset { offset: 7, time_ms: 5, leader_epoch: Some(LeaderEpoch(3)), epoch_before: None };
        let facts = |timestamp, found| {
            let listed = listed(7, &wanted(timestamp), PartitionAnswer::without_replica(Ok(found)));
            (listed.partition_index, listed.error_code, listed.offset, listed.timestamp, listed.leader_epoch)
        };
        assert_eq!(facts(5, Some(found)), (2, 0, 7, 5, 3));
        assert_eq!(facts(5, None), (2, 0, -1, -1, -1));
        assert_eq!(facts(LATEST_TIERED, Some(found)), (2, 0, -1, -1, -1), "nothing is in tiered storage");
    }

    #[test]
    fn old_clients_do_not_know_that_an_offset_can_be_unavailable_for_a_while() {
        let refusal = || PartitionAnswer::without_replica(Err(ApiError::new(ErrorCode::OffsetNotAvailable, "")));
        let code = |version| listed(version, &wanted(LATEST), refusal()).error_code;
        assert_eq!((code(4), code(5)), (5, 78));
    }

    #[test]
    fn an_epoch_that_no_leader_had_has_no_end() {
        let facts = |outcome| {
            let end = epoch_end(2, PartitionAnswer::without_replica(outcome));
            (end.partition, end.error_code, end.leader_epoch, end.end_offset)
        };
        assert_eq!(facts(Ok((Some(LeaderEpoch(3)), 9))), (2, 0, 3, 9));
        assert_eq!(facts(Ok((None, 0))), (2, 0, -1, -1));
        assert_eq!(facts(Err(ApiError::new(ErrorCode::FencedLeaderEpoch, ""))), (2, 74, -1, -1));
    }

    #[test]
    fn records_are_deleted_before_an_offset_or_the_high_watermark() {
        assert_eq!((before(-1), before(0), before(5)), (Ok(None), Ok(Some(0)), Ok(Some(5))));
        assert_eq!(deleted(2, before(-2).map(|_| 0)).error_code, KafkaError::OffsetOutOfRange.code());
        assert_eq!(deleted(2, Ok(5)).low_watermark, 5);
    }
}
