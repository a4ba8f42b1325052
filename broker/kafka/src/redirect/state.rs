//! Recognises the clients with which Kafka Streams and Connect restore their state.
//!
//! They never write, so they would stay at a former owner when the rest of their application has moved. Its logs end earlier, and the
//! application would go on without its latest updates. Nothing but their client ids tells them from other readers.

use broker_requests::Caller;
use kafka::error::KafkaError;
use kafka::messages::{
    ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopicResponse,
};
use protocol::metadata::image::MetadataImage;
use uuid::Uuid;

use crate::handlers::offsets::LATEST;

/// Whether this may be the admin client that asks how far the state has to be read.
pub(super) fn is_admin(caller: &Caller) -> bool {
    let is_of_connector =
        |id: &str| ["connector-adminclient-", "connector-worker-adminclient-"].iter().any(|it| id.starts_with(it));
    caller.client_id.as_deref().is_some_and(|id| id.ends_with("-admin") || is_of_connector(id))
}

/// Whether this is a consumer with which Streams reads changelogs. Older versions also ask for their ends with it.
pub(super) fn is_restore_consumer(caller: &Caller) -> bool {
    caller.client_id.as_deref().is_some_and(|id| id.ends_with("-restore-consumer"))
}

/// The topics with state whose ends the request asks for, as a [`super::Subject`] has them.
pub(super) fn ends_asked_for(image: &MetadataImage, request: &ListOffsetsRequest) -> Vec<(String, Uuid)> {
    let is_compacted =
        |name: &str| image.topics.by_name(name).is_some_and(|it| image.topic_config(it.id).compaction.is_some());
    let asked = request.topics.iter().filter(|topic| topic.partitions.iter().any(|it| it.timestamp == LATEST));
    let with_state = asked.filter(|topic| topic.name.ends_with("-changelog") || is_compacted(&topic.name));
    with_state.map(|topic| (topic.name.clone(), Uuid::nil())).collect()
}

/// The response that makes a client look up the leaders again.
pub(super) fn refuse_ends(request: ListOffsetsRequest) -> ListOffsetsResponse {
    let error_code = KafkaError::NotLeaderOrFollower.code();
    let topics = request.topics.into_iter().map(|topic| {
        let indexes = topic.partitions.iter().map(|partition| partition.partition_index);
        let partitions = indexes.map(|partition_index| ListOffsetsPartitionResponse {
            partition_index,
            error_code,
            ..Default::default()
        });
        ListOffsetsTopicResponse { partitions: partitions.collect(), name: topic.name }
    });
    ListOffsetsResponse { topics: topics.collect(), ..Default::default() }
}
