//! Finds the coordinator of a consumer group or a transactional id: the leader of its partition of an internal topic.
//! That topic is created on the first lookup.

use protocol::error::{ApiError, ErrorCode, Hint};
use protocol::ids::{BrokerId, TopicPartition};
use protocol::metadata::brokers::Broker;
use protocol::metadata::configs::Placement;
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::names::{LINKS_TOPIC, TRANSACTIONS_TOPIC};
use protocol::metadata::record::{ConfigResource, Endpoint};
use protocol::rpc::pb::admin::v1 as wire;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

use crate::admin::{Admin, needed};
use crate::context::unknown_topics_deadline;
use crate::{Caller, has_metadata};
use broker_coordinators::decider::Decider;
use broker_coordinators::{Coordinators, CreationFailure, limits};
use broker_engine::metadata::images::Images;

pub use broker_coordinators::topics::partition_of;

/// Maps group ids or transactional ids to coordinators, using an image that contains their internal topic.
#[derive(Debug)]
pub struct CoordinatorRouting {
    pub image: Arc<MetadataImage>,
    topic: &'static str,
}

impl CoordinatorRouting {
    fn of(image: Arc<MetadataImage>, topic: &'static str) -> Option<Self> {
        image.topics.by_name(topic).is_some().then_some(Self { image, topic })
    }

    /// The partition that a name belongs to.
    pub fn partition(&self, name: &str) -> TopicPartition {
        partition_of(self.image.topics.by_name(self.topic).expect("this image has it"), name)
    }

    /// The broker that coordinates a name.
    pub fn coordinator(&self, name: &str) -> Result<&Broker, ApiError> {
        let at = self.partition(name);
        let leader = self.image.topics.partition(at).and_then(|partition| partition.leader);
        // Skip a fenced leader. It is probably dead, and a client that fails to connect backs off before it retries.
        leader.and_then(|id| self.image.brokers.get(id)).filter(|broker| !broker.is_fenced()).ok_or_else(|| {
            let text = format!("partition {} of {} has no leader now", at.partition, self.topic);
            ApiError::new(ErrorCode::LeaderNotAvailable, text)
        })
    }

    /// The coordinator of a name, and the address at which this client reaches it.
    pub fn endpoint(&self, caller: &Caller, name: &str) -> Result<(BrokerId, &Endpoint), ApiError> {
        let broker = self.coordinator(name)?;
        let endpoint = caller.endpoint(broker).ok_or_else(|| {
            let text = format!("broker {} has no listener of the name that this client uses", broker.id);
            ApiError::new(ErrorCode::LeaderNotAvailable, text)
        })?;
        Ok((broker.id, endpoint))
    }

    /// The coordinator of a name, as a hint for a client that asked the wrong broker.
    fn hint(&self, caller: &Caller, name: &str) -> Result<Hint, ApiError> {
        let (id, at) = self.endpoint(caller, name)?;
        Ok(Hint { node_id: id.0, host: at.host.clone(), port: at.port, leader_epoch: None })
    }
}

/// Adds a hint that names the right coordinator to `refusal`, or returns why there is no coordinator.
pub(crate) async fn refer<D: Decider>(
    coordinators: &Coordinators<D>,
    admin: &Admin,
    caller: &Caller,
    name: &str,
    refusal: ApiError,
) -> ApiError {
    let routing = coordinator_routing(coordinators, admin, caller).await;
    match routing.and_then(|routing| routing.hint(caller, name)) {
        Ok(hint) => refusal.with_hint(hint),
        Err(error) => error,
    }
}

/// Whether the cluster has an internal topic that this broker's image lacks. The image may be out of date, so only the active
/// controller can tell. If none answers, the client is told to ask again.
pub(crate) async fn exists_after_all(topic: &str, admin: &Admin) -> Result<bool, ApiError> {
    let image = admin.newest_image().await.ok_or_else(|| {
        let text = format!("this broker does not know {topic}, and cannot get the newest metadata from a controller");
        ApiError::new(ErrorCode::LeaderNotAvailable, text)
    })?;
    Ok(image.topics.by_name(topic).is_some())
}

/// Finds out where names are coordinated. Creates the topic if there is none.
pub async fn coordinator_routing<D: Decider>(
    coordinators: &Coordinators<D>,
    admin: &Admin,
    caller: &Caller,
) -> Result<CoordinatorRouting, ApiError> {
    caller.expect_client()?;
    let image = coordinators.images.load();
    has_metadata(&image)?;
    match CoordinatorRouting::of(image, D::TOPIC) {
        Some(routing) => Ok(routing),
        None => create(&coordinators.creation_failure, D::TOPIC, &coordinators.images, admin).await,
    }
}

/// Creates an internal topic. Only one attempt runs at a time; concurrent callers wait for its outcome.
async fn create(
    last_failure: &CreationFailure,
    topic: &'static str,
    images: &Images,
    admin: &Admin,
) -> Result<CoordinatorRouting, ApiError> {
    let mut failure = last_failure.lock().await;
    let image = images.load();
    if let Some(routing) = CoordinatorRouting::of(Arc::clone(&image), topic) {
        return Ok(routing);
    }
    let pause = Duration::from_millis(limits::CREATION_PAUSE_MS);
    if let Some((_, error)) = failure.as_ref().filter(|(at, _)| at.elapsed() < pause) {
        return Err(error.clone());
    }
    // Another broker may have created the topic first.
    if let Err(error) = needed(admin.execute(&Caller::own(), creation(topic, &image))).await
        && error.code != ErrorCode::TopicExists
    {
        tracing::warn!(topic, %error, "an internal topic cannot be created");
        let error = not_created(topic, error);
        *failure = Some((Instant::now(), error.clone()));
        return Err(error);
    }
    created(topic, images).await
}

/// What a client learns of a refused creation. It has not asked for a topic, so brokers that are down mean to it only that there is no
/// coordinator yet, and it must try again.
fn not_created(topic: &str, error: ApiError) -> ApiError {
    match error.code {
        ErrorCode::InvalidReplication => {
            ApiError::new(ErrorCode::LeaderNotAvailable, format!("{topic} cannot be created yet: {}", error.message))
        }
        _ => error,
    }
}

/// Waits for the image that has the topic.
async fn created(topic: &'static str, images: &Images) -> Result<CoordinatorRouting, ApiError> {
    let (deadline, mut applied) = (unknown_topics_deadline(), images.subscribe());
    loop {
        if let Some(routing) = CoordinatorRouting::of(images.load(), topic) {
            return Ok(routing);
        }
        if !matches!(tokio::time::timeout_at(deadline, applied.changed()).await, Ok(Ok(()))) {
            return Err(ApiError::new(ErrorCode::LeaderNotAvailable, format!("{topic} is being created")));
        }
    }
}

/// The request to create the topic. Its records must stay until a coordinator deletes them.
fn creation(topic: &str, image: &MetadataImage) -> wire::CreateTopicRequest {
    let open = image.brokers.iter().filter(|broker| image.placement(broker.id) == Placement::Open).count();
    let replicas = u32::try_from(open).unwrap_or(u32::MAX).clamp(1, limits::REPLICAS_MAX);
    if replicas < limits::REPLICAS_MAX {
        tracing::warn!(topic, replicas, "there are few brokers: this topic survives fewer failures than it could");
    }
    let config = |key: &str, value: String| wire::ConfigEntry { key: key.to_owned(), value };
    let mut request = wire::CreateTopicRequest {
        name: topic.to_owned(),
        partitions: if topic == LINKS_TOPIC { 1 } else { limits::PARTITIONS },
        replicas,
        configs: vec![
            config("retention.ms", "-1".to_owned()),
            config("retention.bytes", "-1".to_owned()),
            config("segment.bytes", limits::SEGMENT_BYTES.to_string()),
            config("max.message.bytes", limits::BATCH_BYTES_MAX.to_string()),
        ],
        ..Default::default()
    };
    if needs_own_minimum(topic, replicas, image) {
        request.configs.push(config("min.insync.replicas", "2".to_owned()));
    }
    request
}

/// Whether the transactions topic needs its own `min.insync.replicas`, because the cluster's default would let a single
/// replica decide the outcome of transactions. Kafka too defaults to 1 for topics, but has a higher
/// `transaction.state.log.min.isr`.
fn needs_own_minimum(topic: &str, replicas: u32, image: &MetadataImage) -> bool {
    topic == TRANSACTIONS_TOPIC
        && replicas == limits::REPLICAS_MAX
        && image.cluster.allows(Feature::KafkaConfigs)
        && image.config_number::<u32>(ConfigResource::Cluster, "min.insync.replicas") == Some(1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use broker_engine::testing::{brokers, led_by};
    use protocol::ids::{BrokerId, TopicId};
    use protocol::metadata::configs;
    use protocol::metadata::draft::Fold;
    use protocol::metadata::names::{INTERNAL_TOPICS, OFFSETS_TOPIC};
    use protocol::metadata::record::{BrokerRef, Fact};

    #[test]
    fn groups_are_in_the_partitions_in_which_kafkas_tools_look_for_them() {
        let image = led_by(BrokerId(1), limits::PARTITIONS);
        let topic = image.topics.by_name(OFFSETS_TOPIC).expect("it was created");
        // By the definition of Java's hash, and Kafka's of its absolute value.
        let known = [("", 0), ("test", 48), ("my-group", 12), ("gruppe-ä", 48), ("😀", 49), ("polygenelubricants", 0)];
        for (group, partition) in known {
            assert_eq!(partition_of(topic, group).partition, partition, "{group}");
        }
    }

    #[test]
    fn a_group_is_coordinated_by_the_leader_of_its_partition() {
        let routing = |image| CoordinatorRouting::of(Arc::new(image), OFFSETS_TOPIC);
        let found = routing(led_by(BrokerId(2), 3)).expect("the image has the topic");
        assert_eq!(found.coordinator("g").map(|broker| broker.id), Ok(BrokerId(2)));
        assert!(routing(brokers()).is_none());
        let (mut image, leader) = (led_by(BrokerId(2), 3), BrokerId(2));
        let epoch = image.brokers.get(leader).expect("registered").epoch;
        image.fold(&Fact::BrokerFenced(BrokerRef { broker: leader, epoch }));
        let found = routing(image).expect("the image has the topic");
        let refused = found.coordinator("g").map_err(|error| error.code).map(|broker| broker.id);
        assert_eq!(refused, Err(ErrorCode::LeaderNotAvailable), "nobody leads until the next election");
    }

    #[test]
    fn internal_topics_are_created_with_as_many_replicas_as_there_are_brokers() {
        for topic in INTERNAL_TOPICS {
            let request = creation(topic, &brokers());
            assert_eq!((request.name.as_str(), request.partitions, request.replicas), (topic, 50, 2));
            for wire::ConfigEntry { key, value } in &request.configs {
                configs::check(ConfigResource::Topic(TopicId::default()), key, value).expect("a legal value");
            }
        }
        assert_eq!(creation(LINKS_TOPIC, &brokers()).partitions, 1);
    }

    #[test]
    fn transactions_need_two_replicas_although_other_topics_need_one() {
        let mut usual = MetadataImage::default();
        usual.cluster.metadata_version = Feature::KafkaConfigs.since();
        let one = [("min.insync.replicas".to_owned(), Some("1".to_owned()))].into();
        let lax = usual.with_configs(ConfigResource::Cluster, &one);
        assert!(needs_own_minimum(TRANSACTIONS_TOPIC, 3, &lax));
        assert!(!needs_own_minimum(TRANSACTIONS_TOPIC, 1, &lax) && !needs_own_minimum(OFFSETS_TOPIC, 3, &lax));
        assert!(!needs_own_minimum(TRANSACTIONS_TOPIC, 3, &usual));
    }

    #[test]
    fn only_the_broker_itself_writes_to_the_groups_topic() {
        let image = led_by(BrokerId(1), 1);
        let topic = image.topics.by_name(OFFSETS_TOPIC).expect("it was created").id;
        let application = Caller::client();
        let refused = application.expect_writable(&image, topic).expect_err("it is the cluster's own");
        assert_eq!((refused.code, refused.value.as_str()), (ErrorCode::InvalidName, OFFSETS_TOPIC));
        assert_eq!(Caller::own().expect_writable(&image, topic), Ok(()));
    }
}
