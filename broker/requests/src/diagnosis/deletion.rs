//! What a change of configs would delete. The change is made in a copy of the image, and the values in force are compared,
//! so it does not matter whether a key is set or unset, or for a topic or the cluster.

use access::ResourceType;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerId, TopicId, TopicPartition};
use protocol::metadata::configs::TopicConfig;
use protocol::metadata::configs::synonyms::resolve;
use protocol::metadata::draft::Fold;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::{ConfigResource, ConfigSet, ConfigUnset, Fact};
use protocol::rpc::pb::admin::v1::{AlterConfigsRequest, ResourceKind};
use protocol::rpc::pb::diagnosis::v1::{PreviewDeletionRequest, PreviewDeletionResponse, TopicDeletion};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};
use transport::machine;

use crate::admin::each;
use crate::caller::Method;
use crate::commands::config_resource;
use crate::context::stopping;
use crate::limits::DELETION_PREVIEW_MS;
use crate::{Caller, Context};
use broker_engine::mailbox::message::Request;
use broker_engine::partition::expiring::Retention;

/// How a change makes a topic lose records that it would have kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Tightening {
    /// The new `retention.ms` and `retention.bytes`, if retention deletes more or sooner.
    retention: Retention,
    /// Compaction begins, or may remove records that it had to keep.
    compacts: bool,
}

fn tightening(old: &TopicConfig, new: &TopicConfig) -> Option<Tightening> {
    let is_lower = |old: Option<u64>, new: Option<u64>| new.is_some_and(|new| old.is_none_or(|old| new < old));
    // Records that are beyond the limits already go when their segment is closed.
    let closes_sooner = new.segment_ms < old.segment_ms;
    let is_stricter = is_lower(old.retention_ms, new.retention_ms)
        || is_lower(old.retention_bytes, new.retention_bytes)
        || closes_sooner;
    let retention = if is_stricter { (new.retention_ms, new.retention_bytes) } else { (None, None) };
    let compacts = new.compaction.is_some_and(|new| {
        old.compaction.is_none_or(|old| new.lag_ms < old.lag_ms || new.delete_retention_ms < old.delete_retention_ms)
    });
    (retention != (None, None) || compacts).then_some(Tightening { retention, compacts })
}

/// What follows from a change by the metadata alone.
#[derive(Debug, Default)]
struct Consequences {
    /// The partitions concerned that this broker leads.
    led: Vec<(TopicPartition, Tightening)>,
    /// The number of partitions concerned, whoever leads them.
    partitions: usize,
    purged: Vec<String>,
    expires_offsets: bool,
}

fn consequences(
    image: &MetadataImage,
    me: BrokerId,
    change: &AlterConfigsRequest,
    wall_ms: u64,
) -> Result<Consequences, ApiError> {
    let unknown = || ApiError::bad(ErrorCode::UnknownTopic, "topic", &change.name, "a topic that exists");
    let resource = match change.kind() {
        ResourceKind::ResourceCluster => ConfigResource::Cluster,
        ResourceKind::ResourceTopic => {
            ConfigResource::Topic(image.topics.by_name(&change.name).ok_or_else(unknown)?.id)
        }
        _ => return Ok(Consequences::default()),
    };
    let set = change.set.iter().map(|entry| (entry.key.clone(), Some(entry.value.clone())));
    let asked = set.chain(change.unset.iter().map(|key| (key.clone(), None))).collect();
    let mut after = image.clone();
    for (key, value) in resolve(image, resource, asked)? {
        after.fold(&match value {
            Some(value) => Fact::ConfigSet(ConfigSet { resource, key, value }),
            None => Fact::ConfigUnset(ConfigUnset { resource, key }),
        });
    }
    let mut found = Consequences::default();
    let is_concerned = |id: TopicId| resource == ConfigResource::Cluster || resource == ConfigResource::Topic(id);
    for topic in image.topics.iter().filter(|topic| topic.is_live() && is_concerned(topic.id)) {
        let Some(tightening) = tightening(&image.topic_config(topic.id), &after.topic_config(topic.id)) else {
            continue;
        };
        found.partitions += topic.partitions.len();
        let led = (0_u32..).zip(topic.partitions.iter()).filter(|(_, state)| state.leader == Some(me));
        found.led.extend(led.map(|(partition, _)| (TopicPartition { topic: topic.id, partition }, tightening)));
    }
    let lowered = |key: &str| {
        let [old, new] = [image, &after].map(|image| image.config_number::<u64>(ConfigResource::Cluster, key));
        new.filter(|_| new < old)
    };
    if let Some(grace_ms) = lowered("delete.grace.ms") {
        let is_over = |deleted_ms: u64| image.cluster.expiry_of(deleted_ms, grace_ms) <= wall_ms;
        let purged =
            image.topics.deleted().filter(|topic| topic.is_restorable() && topic.deleted_ms().is_some_and(is_over));
        found.purged = purged.map(|topic| topic.name.clone()).collect();
    }
    found.expires_offsets = lowered("offsets.retention.minutes").is_some();
    Ok(found)
}

/// Measures the partitions that this broker leads. Those that it cannot measure in time are left out of the counts.
pub async fn preview(
    context: &Context,
    caller: &Caller,
    me: BrokerId,
    request: PreviewDeletionRequest,
) -> Result<PreviewDeletionResponse, ApiError> {
    caller.expect_client()?;
    let (change, batch_no) = (request.change.unwrap_or_default(), request.batch_no);
    let (resource, name) = config_resource(change.kind, &change.name);
    caller.check(&context.images.load(), resource, name)?;
    let end = Instant::now() + Duration::from_millis(DELETION_PREVIEW_MS);
    if timeout_at(end, context.images.subscribe().wait_for(|applied| applied.0 >= batch_no)).await.is_err() {
        return Err(ApiError::new(
            ErrorCode::Timeout,
            format!("this broker has not applied metadata batch {batch_no}"),
        ));
    }
    let (image, wall_ms) = (context.images.load(), context.wall.time().ms);
    let scanned = Arc::clone(&image);
    let found = machine::blocking(move || consequences(&scanned, me, &change, wall_ms.unsigned_abs()));
    let found = found.await.map_err(|_| stopping())??;
    let measure = |(at, Tightening { retention, compacts }): (TopicPartition, Tightening)| async move {
        let (reply, answer) = oneshot::channel();
        let asking = async {
            context.shards.of(at).request(Request::Expiring { at, retention, wall_ms, reply }).await;
            answer.await.ok().flatten()
        };
        Some((at.topic, compacts, timeout_at(end, asking).await.ok().flatten()?))
    };
    let mut topics = BTreeMap::<TopicId, TopicDeletion>::new();
    for (topic, compacts, expiring) in each(found.led, measure).await.into_iter().flatten() {
        let sum = topics.entry(topic).or_default();
        sum.partitions += 1;
        sum.records += expiring.records;
        sum.bytes += expiring.bytes;
        sum.open_records += expiring.open_records;
        sum.compacted_records += if compacts { expiring.all_records } else { 0 };
    }
    let describing = caller.calling(const { Method::of("admin.DescribeTopics") });
    let shown = |name: &str| {
        if describing.may_see(&image, ResourceType::Topic, name) { name.to_owned() } else { String::new() }
    };
    let named = |(id, sum): (TopicId, TopicDeletion)| TopicDeletion {
        topic: image.topics.get(id).map_or_else(String::new, |topic| shown(&topic.name)),
        ..sum
    };
    Ok(PreviewDeletionResponse {
        partitions: u32::try_from(found.partitions).unwrap_or(u32::MAX),
        topics: topics.into_iter().map(named).collect(),
        purged_topics: found.purged.iter().map(|name| shown(name)).collect(),
        expires_offsets: found.expires_offsets,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use broker_engine::testing::{at, image};
    use protocol::metadata::record::TopicDeleted;
    use protocol::metadata::time::{ClockReading, Gap};
    use protocol::rpc::pb::admin::v1::ConfigEntry;

    const WEEK: Option<u64> = Some(604_800_000);

    /// `KEY=VALUE` sets and `KEY` unsets, for the topic t10 or, without a name, for the cluster.
    fn change(name: &str, text: &str) -> AlterConfigsRequest {
        let kind = if name.is_empty() { ResourceKind::ResourceCluster } else { ResourceKind::ResourceTopic };
        let mut change = AlterConfigsRequest { kind: kind.into(), name: name.to_owned(), ..Default::default() };
        match text.split_once('=') {
            Some((key, value)) => change.set.push(ConfigEntry { key: key.to_owned(), value: value.to_owned() }),
            None => change.unset.push(text.to_owned()),
        }
        change
    }

    /// What a change does to the topic t10, which has `own` as its only config.
    fn effect(own: &str, name: &str, text: &str) -> Option<(Retention, bool)> {
        let mut image = image();
        if let Some((key, value)) = own.split_once('=') {
            let resource = ConfigResource::Topic(at(10, 0).topic);
            image.fold(&Fact::ConfigSet(ConfigSet { resource, key: key.to_owned(), value: value.to_owned() }));
        }
        let found = consequences(&image, BrokerId(1), &change(name, text), 0).expect("a legal change");
        assert!([(0, 0), (3, 2)].contains(&(found.partitions, found.led.len())), "{found:?}");
        found.led.first().map(|(_, tightening)| (tightening.retention, tightening.compacts))
    }

    #[test]
    fn every_way_to_keep_less_is_noticed() {
        assert_eq!(effect("", "t10", "retention.ms=5"), Some(((Some(5), None), false)));
        assert_eq!(effect("", "", "retention.bytes=9"), Some(((WEEK, Some(9)), false)));
        assert_eq!(effect("retention.ms=-1", "t10", "retention.ms"), Some(((WEEK, None), false)));
        assert_eq!(effect("cleanup.policy=compact", "t10", "cleanup.policy"), Some(((WEEK, None), false)));
        assert_eq!(effect("", "", "cleanup.policy=compact"), Some(((None, None), true)));
        assert_eq!(effect("cleanup.policy=compact", "", "delete.retention.ms=0"), Some(((None, None), true)));
        assert_eq!(effect("", "t10", "segment.ms=1000"), Some(((WEEK, None), false)));
    }

    #[test]
    fn a_change_that_keeps_as_much_concerns_no_partition() {
        assert_eq!(effect("", "t10", "retention.ms=-1"), None);
        assert_eq!(effect("retention.ms=9000", "", "retention.ms=5"), None, "the topic has its own");
        assert_eq!(effect("cleanup.policy=compact", "t10", "retention.ms=5"), None, "retention does not apply");
        assert_eq!(effect("", "t10", "delete.retention.ms=0"), None, "it is not compacted");
    }

    #[test]
    fn a_shorter_grace_time_names_the_deleted_topics_that_it_ends() {
        let mut image = image();
        image.fold(&Fact::TopicDeleted(TopicDeleted { topic: at(10, 0).topic, at_ms: 1_000 }));
        let purged = |text| consequences(&image, BrokerId(1), &change("", text), 9_000).expect("legal").purged;
        assert_eq!(purged("delete.grace.ms=8000"), ["t10"]);
        assert!(purged("delete.grace.ms=8001").is_empty());
    }

    #[test]
    fn an_outage_postpones_the_purge_that_the_preview_and_the_list_announce() {
        let (mut image, topic) = (image(), at(10, 0).topic);
        image.fold(&Fact::TopicDeleted(TopicDeleted { topic, at_ms: 1_000 }));
        image.cluster.clock = Some(ClockReading { at_ms: 9_000, gaps: vec![Gap { from_ms: 2_000, to_ms: 8_000 }] });
        let purged = |text| consequences(&image, BrokerId(1), &change("", text), 9_000).expect("legal").purged;
        assert_eq!(purged("delete.grace.ms=2000"), ["t10"]);
        assert!(purged("delete.grace.ms=2001").is_empty());
        let listed = protocol::rpc::topics::describe_topic(&image, image.topics.get(topic).expect("it is kept"), false);
        assert_eq!(listed.restorable_until_ms, 7_000 + 86_400_000);
    }
}
