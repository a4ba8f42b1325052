//! Looks up partitions in the metadata image, with the errors that clients get for unknown ones.

use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{TopicId, TopicPartition};
use protocol::metadata::image::MetadataImage;

/// A broker that has just started has no metadata, and so no answer about a topic.
pub fn has_metadata(image: &MetadataImage) -> Result<(), ApiError> {
    if image.cluster.is_formed() {
        return Ok(());
    }
    Err(ApiError::new(ErrorCode::LeaderNotAvailable, "this broker has no metadata yet: ask again or ask another"))
}

/// Whether the image has a partition, or why not.
pub(crate) fn exists(image: &MetadataImage, at: TopicPartition) -> Result<(), ApiError> {
    has_metadata(image)?;
    let Some(topic) = image.topics.get(at.topic).filter(|t| t.is_live()) else {
        return Err(ApiError::bad(ErrorCode::UnknownTopic, "topic_id", at.topic, "a topic that exists"));
    };
    let count = topic.partitions.len();
    if topic.partition(at.partition).is_none() {
        let limit = format!("0 to {}", count.saturating_sub(1));
        return Err(ApiError::bad(ErrorCode::UnknownPartition, "partition", at.partition, limit));
    }
    Ok(())
}

/// Resolves a partition number from a request. An unknown partition is refused at once: the client refreshes its
/// metadata and retries, and the other requests on its connection need not wait.
pub fn known_partition(image: &MetadataImage, topic: TopicId, number: i32) -> Result<TopicPartition, ApiError> {
    let negative = |_| ApiError::bad(ErrorCode::UnknownPartition, "partition", number, "0 or more");
    let at = TopicPartition { topic, partition: u32::try_from(number).map_err(negative)? };
    exists(image, at).map(|()| at)
}
