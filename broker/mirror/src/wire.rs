//! Translates between the planner's questions and Kafka's messages. Responses come from another cluster, so any field may
//! have any value.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use broker_engine::mailbox::message::{Sequence, StoredBatch};
use kafka::error::KafkaError;
use kafka::messages::{
    FetchPartition, FetchRequest, FetchResponse, FetchResponseDeletedBatch, FetchResponsePartitionData, FetchTopic,
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic, MetadataRequest,
    MetadataRequestTopic, MetadataResponse,
};
use log::epochs::EpochEnd;
use protocol::ids::{TopicId, TopicPartition};
use protocol::metadata::record::Endpoint;
use protocol::rpc::pb;
use std::collections::BTreeMap;

use crate::planner::{Answer, Fetch, Fetched, Leader, Outcome, Wanted};

/// The timestamp that asks ListOffsets for the log start.
const EARLIEST: i64 = -2;

/// The replica id of a consumer, which is shown only committed records.
const CONSUMER: i32 = -1;

fn known<T: TryFrom<S>, S>(number: S) -> Option<T> {
    T::try_from(number).ok()
}

fn at_most_i32(number: impl TryInto<i32>) -> i32 {
    number.try_into().unwrap_or(i32::MAX)
}

fn leader(id: i32, epoch: i32) -> Option<Leader> {
    Some(Leader { broker: known(id)?, epoch: known(epoch)? })
}

/// A broker's id and address, if both are possible.
pub(crate) fn endpoint(id: i32, host: &str, port: i32) -> Option<(u32, Endpoint)> {
    let endpoint = pb::common::v1::Endpoint { host: host.to_owned(), port: known(port)? };
    Some((known(id)?, Endpoint::try_from(endpoint).ok()?))
}

pub(crate) fn error_name(code: i16) -> String {
    KafkaError::from_code(code).map_or_else(|| code.to_string(), |error| format!("{error:?}"))
}

pub(crate) fn metadata_request(topics: &[TopicId]) -> MetadataRequest {
    let topics = topics.iter().map(|topic| MetadataRequestTopic { topic_id: topic.0, name: None }).collect();
    MetadataRequest { topics: Some(topics), allow_auto_topic_creation: false, ..Default::default() }
}

pub(crate) fn leaders(response: &MetadataResponse) -> BTreeMap<TopicPartition, Option<Leader>> {
    let of_topics = response.topics.iter().flat_map(|topic| {
        topic.partitions.iter().filter_map(move |partition| {
            let at = TopicPartition { topic: TopicId(topic.topic_id), partition: known(partition.partition_index)? };
            Some((at, leader(partition.leader_id, partition.leader_epoch)))
        })
    });
    of_topics.collect()
}

/// Asks for log starts. Partitions of topics without a name are left out.
pub(crate) fn starts_request(
    wanted: &[(TopicPartition, u32)],
    names: &BTreeMap<TopicId, String>,
) -> ListOffsetsRequest {
    let partition = |(at, epoch): &(TopicPartition, u32)| ListOffsetsPartition {
        partition_index: at.partition.cast_signed(),
        current_leader_epoch: at_most_i32(*epoch),
        timestamp: EARLIEST,
    };
    let topic = |of_topic: &[(TopicPartition, u32)]| {
        let name = names.get(&of_topic[0].0.topic)?.clone();
        Some(ListOffsetsTopic { name, partitions: of_topic.iter().map(partition).collect() })
    };
    let topics = wanted.chunk_by(|a, b| a.0.topic == b.0.topic).filter_map(topic).collect();
    ListOffsetsRequest { replica_id: CONSUMER, topics, ..Default::default() }
}

pub(crate) fn starts(
    response: &ListOffsetsResponse,
    names: &BTreeMap<TopicId, String>,
) -> BTreeMap<TopicPartition, u64> {
    let ids: BTreeMap<&str, TopicId> = names.iter().map(|(id, name)| (name.as_str(), *id)).collect();
    let of_topics = response.topics.iter().flat_map(|topic| {
        let id = ids.get(topic.name.as_str()).copied();
        topic.partitions.iter().filter(|partition| partition.error_code == 0).filter_map(move |partition| {
            Some((
                TopicPartition { topic: id?, partition: known(partition.partition_index)? },
                known(partition.offset)?,
            ))
        })
    });
    of_topics.collect()
}

/// A request without a session, for these partitions in this order. It names no rack, so no leader sends it elsewhere.
pub(crate) fn fetch_request<'a>(
    fetch: &Fetch,
    partitions: impl Iterator<Item = &'a Wanted>,
    partition_max_bytes: usize,
) -> FetchRequest {
    let mut topics = Vec::<FetchTopic>::new();
    for wanted in partitions {
        let partition = FetchPartition {
            partition: wanted.at.partition.cast_signed(),
            current_leader_epoch: at_most_i32(wanted.leader_epoch),
            fetch_offset: known(wanted.offset).unwrap_or(i64::MAX),
            last_fetched_epoch: wanted.last_epoch.map_or(-1, at_most_i32),
            partition_max_bytes: at_most_i32(wanted.max_bytes.unwrap_or(partition_max_bytes)),
            wants_deleted_batches: wanted.wants_deleted_batches(),
            ..Default::default()
        };
        let topic_id = wanted.at.topic.0;
        match topics.last_mut().filter(|last| last.topic_id == topic_id) {
            Some(last) => last.partitions.push(partition),
            None => topics.push(FetchTopic { topic_id, partitions: vec![partition], ..Default::default() }),
        }
    }
    let (max_wait_ms, max_bytes) = (at_most_i32(fetch.max_wait_ms), at_most_i32(fetch.max_bytes));
    FetchRequest { replica_id: CONSUMER, max_wait_ms, min_bytes: 1, max_bytes, topics, ..Default::default() }
}

pub(crate) fn fetched(response: FetchResponse) -> Fetched {
    let mut fetched = Fetched { throttle_ms: known(response.throttle_time_ms).unwrap_or(0), ..Fetched::default() };
    for topic in response.responses {
        for partition in topic.partitions {
            let Some(number) = known(partition.partition_index) else { continue };
            let at = TopicPartition { topic: TopicId(topic.topic_id), partition: number };
            fetched.with_right_times.extend(partition.has_right_times.then_some(at));
            if let Ok(epoch @ 1..) = u32::try_from(partition.salvaged_in) {
                fetched.salvaged_in.insert(at, epoch);
            }
            let mut deleted: Vec<_> = partition.deleted_batches.iter().filter_map(deleted_batch).collect();
            deleted.sort_unstable_by_key(|batch| batch.end);
            fetched.deleted.extend((!deleted.is_empty()).then_some((at, deleted)));
            fetched.partitions.insert(at, answer(partition));
        }
    }
    fetched
}

fn deleted_batch(told: &FetchResponseDeletedBatch) -> Option<StoredBatch> {
    let sequence = Sequence {
        producer: told.producer_id,
        epoch: told.producer_epoch,
        first: told.first_sequence,
        last: told.last_sequence,
        max_timestamp: told.max_timestamp,
        is_append_time: told.is_append_time,
        checksum: told.checksum.cast_unsigned(),
    };
    let (base, end): (u64, u64) = (known(told.base_offset)?, known(told.end_offset)?);
    let is_possible =
        base < end && sequence.producer >= 0 && sequence.epoch >= 0 && sequence.first.min(sequence.last) >= 0;
    is_possible.then_some(StoredBatch { sequence, base, end })
}

fn answer(partition: FetchResponsePartitionData) -> Answer {
    use KafkaError as K;
    let (theirs, current) = (partition.diverging_epoch, partition.current_leader);
    let outcome = match KafkaError::from_code(partition.error_code) {
        Some(K::None) => match known(theirs.end_offset) {
            Some(end) => Outcome::Diverged(EpochEnd { epoch: known(theirs.epoch), end }),
            None if partition.preferred_read_replica >= 0 => Outcome::Failed("another replica to read from".into()),
            None => Outcome::Records(partition.records.0),
        },
        Some(K::OffsetOutOfRange) => Outcome::OutOfRange,
        Some(K::OffsetNotAvailable) => Outcome::NotAvailable,
        Some(K::TopicAuthorizationFailed) => Outcome::Denied,
        Some(
            K::NotLeaderOrFollower
            | K::LeaderNotAvailable
            | K::ReplicaNotAvailable
            | K::FencedLeaderEpoch
            | K::UnknownLeaderEpoch
            | K::UnknownTopicOrPartition
            | K::UnknownTopicId
            | K::InconsistentTopicId,
        ) => Outcome::Moved(leader(current.leader_id, current.leader_epoch)),
        _ => Outcome::Failed(format!("the error {}", error_name(partition.error_code))),
    };
    Answer { high_watermark: known(partition.high_watermark), log_start: known(partition.log_start_offset), outcome }
}
