//! Topics as coordinators see them. One that is being restored from a backup counts as deleted and restorable until it opens.

use access::permissions::{Permission, of};
use access::{Requester, ResourceType};
use groups::{Timing, Topic, Topics, Viewer};
use protocol::ids::{BrokerId, TopicId, TopicPartition};
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::names::{AUDIT_TOPIC, coordinator_index};
use protocol::metadata::topics;
use std::net::IpAddr;
use std::sync::Arc;
use uuid::Uuid;

/// The partition of an internal topic that a group or a transactional id belongs to.
pub fn partition_of(topic: &topics::Topic, name: &str) -> TopicPartition {
    TopicPartition { topic: topic.id, partition: coordinator_index(name, topic.partitions.len()) }
}

/// The topics of an image.
#[derive(Debug)]
pub struct ImageTopics(pub Arc<MetadataImage>);

impl ImageTopics {
    fn is_open(&self, topic: &topics::Topic) -> bool {
        topic.is_live() && !self.0.backup.is_restoring(topic.id)
    }

    fn describe(topic: &topics::Topic) -> Topic<'_> {
        let partitions = u32::try_from(topic.partitions.len()).expect("partitions are numbered with 32 bits");
        Topic { id: topic.id.0, name: &topic.name, partitions }
    }
}

impl Topics for ImageTopics {
    fn by_name(&self, name: &str) -> Option<Topic<'_>> {
        self.0.topics.by_name(name).filter(|topic| self.is_open(topic)).map(Self::describe)
    }

    fn by_id(&self, id: Uuid) -> Option<Topic<'_>> {
        self.0.topics.get(TopicId(id)).filter(|topic| self.is_open(topic)).map(Self::describe)
    }

    fn is_restorable(&self, id: Uuid) -> bool {
        self.0.topics.get(TopicId(id)).is_some_and(topics::Topic::is_restorable)
            || self.0.backup.is_restoring(TopicId(id))
    }

    fn is_being_restored(&self, name: &str) -> bool {
        self.0.topics.by_name(name).is_some_and(|topic| !self.is_open(topic))
    }

    /// The topics that a subscription pattern can match. The audit topic never matches. Kafka's internal topics match
    /// only once the metadata version says that every coordinator agrees; otherwise assignments would change whenever a
    /// coordinator moves during an upgrade.
    fn names(&self) -> Box<dyn Iterator<Item = &str> + '_> {
        let finds_internal = self.0.cluster.allows(Feature::InternalTopicPatterns);
        let topics = self.0.topics.iter().filter(move |topic| self.is_open(topic) && topic.name != AUDIT_TOPIC);
        let topics = topics.filter(move |topic| finds_internal || !topic.is_internal());
        Box::new(topics.map(|topic| topic.name.as_str()))
    }

    fn is_visible(&self, name: &str, viewer: &Viewer) -> bool {
        const SUBSCRIBING: Permission = of("ConsumerGroupHeartbeat");
        let asker = Requester { principal: &viewer.principal, address: viewer.address };
        let authorizer = self.0.authorizer_for(Some(asker.principal), ResourceType::Topic, name);
        authorizer.permits(asker, SUBSCRIBING, ResourceType::Topic, name).is_allowed()
    }

    fn is_address_relevant(&self, address: IpAddr) -> bool {
        self.0.access.authorizer.acls.names_host(address)
    }

    fn visibility_version(&self) -> u64 {
        self.0.rights_fingerprint()
    }

    fn version(&self) -> u64 {
        self.0.batch_no.0
    }

    fn timing_of(&self, group: &str) -> Option<Timing> {
        let timing = self.0.group_configs.contains(group).then(|| self.0.consumer_timing(group))?;
        let session_timeout_ms = u64::from(timing.session_timeout_ms.unsigned_abs());
        Some(Timing { session_timeout_ms, heartbeat_interval_ms: timing.heartbeat_interval_ms })
    }

    fn racks(&self, topic: Uuid, partition: i32) -> Vec<String> {
        let Ok(partition) = u32::try_from(partition) else { return Vec::new() };
        let partition = self.0.topics.partition(TopicPartition { topic: TopicId(topic), partition });
        let rack = |id: &BrokerId| self.0.brokers.get(*id).map(|broker| broker.locality.to_string());
        partition.into_iter().flat_map(|partition| partition.replicas.iter().filter_map(rack)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use broker_engine::testing::led_by;
    use protocol::metadata::draft::Fold;
    use protocol::metadata::links::{Link, Patterns};
    use protocol::metadata::names::OFFSETS_TOPIC;
    use protocol::metadata::record::Fact;

    #[test]
    fn patterns_find_no_topic_by_a_right_that_a_link_suspends() {
        let mut image = led_by(BrokerId(1), 1);
        image.access.authorizer.is_open = true;
        let before = ImageTopics(Arc::new(image.clone()));
        let mut link = Link { name: "dr".to_owned(), turn: 1, step: 1, ..Link::default() };
        (link.terms.topics, link.access.suspended.is_open) = (Patterns(vec!["wages".to_owned()]), true);
        image.fold(&Fact::LinkSet(link));
        let after = ImageTopics(Arc::new(image));
        assert_eq!([&before, &after].map(|topics| topics.is_visible("wages", &Viewer::default())), [true, false]);
        assert_ne!(before.visibility_version(), after.visibility_version());
    }

    #[test]
    fn patterns_find_internal_topics_once_every_coordinator_does() {
        let finds = |version| {
            let mut image = led_by(BrokerId(1), 1);
            image.cluster.metadata_version = version;
            ImageTopics(Arc::new(image)).names().any(|name| name == OFFSETS_TOPIC)
        };
        assert_eq!(
            [finds(Feature::InternalTopicPatterns.since() - 1), finds(Feature::InternalTopicPatterns.since())],
            [false, true]
        );
    }
}
