//! Appends audit lines to a partition of the audit topic that this broker leads. Only brokers make this request.

use bytes::Bytes;
use protocol::batch::{BatchBuilder, Compression};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::TopicPartition;
use protocol::metadata::names::AUDIT_TOPIC;

use crate::Context;
use crate::limits::AUDIT_APPEND_MS;
use crate::produce::{Acks, Produce, produce_own, refusal};

/// Configs that make the audit topic accept every line and keep it for the full retention time. Clients cannot change
/// them.
pub(crate) const FIXED_CONFIGS: [(&str, &str); 4] = [
    ("cleanup.policy", "delete"),
    ("retention.bytes", "-1"),
    ("max.message.bytes", "1048588"),
    ("message.timestamp.type", "LogAppendTime"),
];

/// Returns once all in-sync replicas have the lines. After an error they may be in the log all the same.
pub async fn append(context: &Context, partition: u32, lines: &[String]) -> Result<(), ApiError> {
    let unknown = || ApiError::bad(ErrorCode::UnknownTopic, "topic", AUDIT_TOPIC, "a topic that exists");
    let topic = context.images.load().topics.by_name(AUDIT_TOPIC).ok_or_else(unknown)?.id;
    let (mut builder, now_ms) = (BatchBuilder::new(Compression::None), context.wall.time().ms);
    for line in lines {
        builder.push(now_ms, None, Some(line.as_bytes()), &[]).map_err(|error| refusal(&error))?;
    }
    let batch = Bytes::from(builder.build().map_err(|error| refusal(&error))?);
    let at = TopicPartition { topic, partition };
    let request =
        Produce { at, acks: Acks::All, timeout_ms: AUDIT_APPEND_MS, leader_epoch: None, is_by_id: false, batch };
    produce_own(context, request).await?.base_offset.map(drop)
}
