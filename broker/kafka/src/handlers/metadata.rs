//! Which brokers and topics there are, and who leads what, from the image alone. A topic that is missing is created if
//! the client and the cluster want that.

use ::access::{CLUSTER, ResourceType};
use ::kafka::error::KafkaError;
use ::kafka::messages::{
    CreatableTopic, DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse,
    DescribeTopicPartitionsResponseCursor, DescribeTopicPartitionsResponsePartition,
    DescribeTopicPartitionsResponseTopic, MetadataRequest, MetadataRequestTopic, MetadataResponse,
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use protocol::cluster_id::kafka_form;
use protocol::error::{ApiError, ErrorCode, Next};
use protocol::ids::{BrokerId, TopicId, TopicPartition};
use protocol::metadata::brokers::Broker;
use protocol::metadata::configs::AUTO_CREATE_TOPICS;
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::names;
use protocol::metadata::record::ConfigResource;
use protocol::metadata::topics::{Partition, Topic};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::time::Duration;
use tokio::time::Instant;
use uuid::Uuid;

use super::topics::{create, find_for, outcome};
use crate::limits::PARTITIONS_PER_PAGE_MAX;
use crate::service::{Asked, Service};
use broker_requests::Caller;
use broker_requests::admin::{each, needed};
use broker_requests::coordinators::coordinator_routing;
use broker_requests::limits::APPLIED_EVERYWHERE_MS_MAX;

/// What a client may do with the cluster, a bit for each operation, if it wants to know.
pub(crate) fn cluster_operations(caller: &Caller, image: &MetadataImage, is_wanted: bool) -> i32 {
    if is_wanted { caller.operations(image, ResourceType::Cluster, CLUSTER) } else { i32::MIN }
}

/// What a client may do with a topic, a bit for each operation.
fn topic_operations(caller: &Caller, image: &MetadataImage, topic: &Topic) -> i32 {
    caller.operations(image, ResourceType::Topic, &topic.name)
}

/// A broker's number in messages.
pub(crate) fn node_id(broker: BrokerId) -> i32 {
    broker.0.cast_signed()
}

pub(crate) fn node_ids(brokers: &[BrokerId]) -> Vec<i32> {
    brokers.iter().copied().map(node_id).collect()
}

/// Brokers that clients can ask.
pub(crate) fn serving(image: &MetadataImage) -> impl Iterator<Item = &Broker> {
    image.brokers.iter().filter(|broker| !broker.is_fenced())
}

/// The brokers that a response lists. While all are fenced, as after a failover or a power failure, it lists them all, because
/// clients forget the brokers that are missing.
fn listed(image: &MetadataImage) -> impl Iterator<Item = &Broker> {
    let is_none_serving = serving(image).next().is_none();
    image.brokers.iter().filter(move |broker| is_none_serving || !broker.is_fenced())
}

fn serves(image: &MetadataImage, broker: BrokerId) -> bool {
    image.brokers.get(broker).is_some_and(|broker| !broker.is_fenced())
}

/// The broker that clients are told is the controller. Any broker forwards admin requests, so this one names itself
/// unless it is fenced.
pub(crate) fn controller(image: &MetadataImage, me: BrokerId) -> i32 {
    let other = || serving(image).next().map_or(-1, |broker| node_id(broker.id));
    if serves(image, me) { node_id(me) } else { other() }
}

/// What clients are told about a partition. One without a leader gets an error code, but still lists its replicas.
struct State {
    error_code: i16,
    leader_id: i32,
    leader_epoch: i32,
    replicas: Vec<i32>,
    offline: Vec<i32>,
}

impl State {
    /// `listed` are the brokers that the client is told are the partition's replicas.
    fn of(
        image: &MetadataImage,
        at: TopicPartition,
        partition: &Partition,
        listed: impl Iterator<Item = BrokerId> + Clone,
    ) -> Self {
        let leader = partition.leader.filter(|leader| serves(image, *leader));
        let error = if leader.is_some() { KafkaError::None } else { KafkaError::LeaderNotAvailable };
        let epoch = if image.links.is_empty() { partition.leader_epoch } else { image.shown_leader_epoch(at) };
        let offline = listed.clone().filter(|broker| !serves(image, *broker));
        Self {
            error_code: error.code(),
            leader_id: leader.map_or(-1, node_id),
            leader_epoch: i32::try_from(epoch.0).unwrap_or(i32::MAX),
            replicas: listed.map(node_id).collect(),
            offline: offline.map(node_id).collect(),
        }
    }
}

fn described(caller: &Caller, image: &MetadataImage, topic: &Topic, operations: bool) -> MetadataResponseTopic {
    let partition = |(partition_index, partition): (i32, &Partition)| {
        // Observers are listed, because Java consumers ignore a preferred read replica that is not among the replicas.
        let State { error_code, leader_id, leader_epoch, replicas, offline } = State::of(
            image,
            TopicPartition { topic: topic.id, partition: partition_index.cast_unsigned() },
            partition,
            partition.hosts(),
        );
        MetadataResponsePartition {
            error_code,
            partition_index,
            leader_id,
            leader_epoch,
            replica_nodes: replicas,
            isr_nodes: node_ids(&partition.isr),
            offline_replicas: offline,
        }
    };
    // A consumer that is assigned a partition before the restore has committed its group's offset would start without one.
    let is_open = !image.backup.is_restoring(topic.id);
    MetadataResponseTopic {
        error_code: if is_open { KafkaError::None } else { KafkaError::LeaderNotAvailable }.code(),
        name: Some(topic.name.clone()),
        topic_id: topic.id.0,
        is_internal: topic.is_written_by_brokers(),
        partitions: (0..).zip(topic.partitions.iter().filter(|_| is_open)).map(partition).collect(),
        topic_authorized_operations: if operations { topic_operations(caller, image, topic) } else { i32::MIN },
    }
}

/// Finds a topic by name or, from version 12 on, by id.
fn wanted<'i>(image: &'i MetadataImage, asked: &Asked, topic: &MetadataRequestTopic) -> Result<&'i Topic, ApiError> {
    match (&topic.name, topic.topic_id) {
        (Some(name), id) if id.is_nil() => find_for(&asked.caller, image, name),
        (_, id) if !id.is_nil() && asked.version >= 12 => {
            let unknown = || ApiError::bad(ErrorCode::UnknownTopic, "topic_id", id, "the id of a topic that exists");
            asked.caller.check_topic(image, TopicId(id))?;
            image.topics.get(TopicId(id)).filter(|topic| topic.is_live()).ok_or_else(unknown)
        }
        _ => Err(ApiError::new(ErrorCode::InvalidRequest, "a topic needs a name, or from version 12 on an id")),
    }
}

/// Whether a missing topic may be auto-created. Names with a single leading underscore, such as `_schemas`, belong to
/// tools that must create their topics themselves, with particular configs.
fn may_create(name: &str) -> bool {
    let is_for_a_tool = name.starts_with('_') && !name.starts_with("__");
    names::is_internal(name) || (!is_for_a_tool && name != names::AUDIT_TOPIC && names::check(name).is_ok())
}

/// Whether a client should learn why a topic was not created. Otherwise it is told that there is no such topic, after
/// which all clients ask again.
fn is_final(error: &ApiError) -> bool {
    error.code != ErrorCode::TopicExists && error.code.next() == Next::GiveUp
}

/// Creates the topics that are missing. Returns why that was refused, by name.
async fn create_missing(
    service: &Service,
    asked: &Asked,
    image: &MetadataImage,
    wanted: &[MetadataRequestTopic],
) -> BTreeMap<String, ApiError> {
    let named = wanted.iter().filter(|topic| topic.topic_id.is_nil()).filter_map(|topic| topic.name.as_deref());
    let missing: BTreeSet<&str> = named
        .filter(|name| image.topics.by_name(name).is_none() && may_create(name) && !image.cluster.is_links_topic(name))
        .collect();
    let missing: Vec<String> = missing.into_iter().map(str::to_owned).collect();
    let results = each(missing, |name| async move {
        let topic = CreatableTopic { name, num_partitions: -1, replication_factor: -1, ..CreatableTopic::default() };
        let (admin, caller) = (&service.admin, &asked.caller);
        // Create internal topics in the same way as FindCoordinator does.
        let created = match topic.name.as_str() {
            names::OFFSETS_TOPIC => coordinator_routing(&service.groups, admin, caller).await.map(|_| None),
            names::TRANSACTIONS_TOPIC => {
                coordinator_routing(&service.transactions.coordinators, admin, caller).await.map(|_| None)
            }
            _ => needed(create(service, asked, &topic, false)).await.map(|created| Some(created.batch_no)),
        };
        let created = created.map(|batch_no| batch_no.unwrap_or_else(|| service.context.images.load().batch_no.0));
        (topic.name, created)
    });
    let (mut failed, mut last) = (BTreeMap::new(), None);
    for (name, created) in results.await {
        match created {
            Ok(batch_no) => last = last.max(Some(batch_no)),
            Err(error) if is_final(&error) => _ = failed.insert(name, error),
            Err(error) => tracing::debug!(topic = %name, %error, "not created yet"),
        }
    }
    if let Some(batch_no) = last {
        service.admin.applied_everywhere(batch_no, Duration::from_millis(APPLIED_EVERYWHERE_MS_MAX)).await;
    }
    failed
}

pub(crate) async fn metadata(service: &Service, asked: &Asked, request: MetadataRequest) -> MetadataResponse {
    let image = service.context.image(&asked.caller);
    // In version 0 an empty list stands for all topics.
    let topics = request.topics.filter(|topics| asked.version > 0 || !topics.is_empty());
    let mut failed = BTreeMap::new();
    if let (Ok(image), Some(topics)) = (&image, &topics)
        && request.allow_auto_topic_creation
        && image.config_value(ConfigResource::Cluster, AUTO_CREATE_TOPICS) == Some("true")
    {
        failed = create_missing(service, asked, image, topics).await;
    }
    let Ok(image) = service.context.image(&asked.caller) else { return without_brokers() };
    let broker = |broker: &Broker| {
        let at = asked.caller.endpoint(broker)?;
        let (host, port, rack) = (at.host.clone(), at.port.into(), Some(broker.locality.to_string()));
        Some(MetadataResponseBroker { node_id: node_id(broker.id), host, port, rack })
    };
    let brokers: Vec<_> = listed(&image).filter_map(broker).collect();
    if brokers.is_empty() {
        return without_brokers();
    }
    let operations = request.include_topic_authorized_operations;
    let mut topics = match topics {
        None => {
            let is_seen = |topic: &&Topic| asked.caller.may_see(&image, ResourceType::Topic, &topic.name);
            let seen = image.topics.iter().filter(|topic| topic.is_live()).filter(is_seen);
            seen.map(|topic| described(&asked.caller, &image, topic, operations)).collect()
        }
        Some(topics) => named(&image, asked, &topics, &failed, operations),
    };
    without_leaders(&mut topics, &service.context.images.lost_leaders.just_now(Instant::now()));
    let operations = request.include_cluster_authorized_operations;
    MetadataResponse {
        brokers,
        cluster_id: Some(cluster_id(service.cluster_id, &image)),
        controller_id: controller(&image, service.me),
        topics,
        cluster_authorized_operations: cluster_operations(&asked.caller, &image, operations),
        ..Default::default()
    }
}

/// The cluster's id for clients. Older brokers write it as a UUID, which Kafka's `Uuid` cannot parse. All brokers change
/// to Kafka's form together, so that clients see one change instead of one for each broker that they ask.
pub(crate) fn cluster_id(id: uuid::Uuid, image: &MetadataImage) -> String {
    if image.cluster.allows(Feature::KafkaClusterId) { kafka_form(id) } else { id.to_string() }
}

/// Reports the partitions of these lost leaders as leaderless. Clients then retry within a tenth of a second.
fn without_leaders(topics: &mut [MetadataResponseTopic], lost: &BTreeSet<BrokerId>) {
    if lost.is_empty() {
        return;
    }
    let lost: BTreeSet<i32> = lost.iter().copied().map(node_id).collect();
    let partitions = topics.iter_mut().flat_map(|topic| &mut topic.partitions);
    for partition in partitions.filter(|partition| lost.contains(&partition.leader_id)) {
        (partition.error_code, partition.leader_id) = (KafkaError::LeaderNotAvailable.code(), -1);
    }
}

/// Describes the topics that a client names, each once. `failed`: why some were not created.
fn named(
    image: &MetadataImage,
    asked: &Asked,
    topics: &[MetadataRequestTopic],
    failed: &BTreeMap<String, ApiError>,
    operations: bool,
) -> Vec<MetadataResponseTopic> {
    let (mut found, mut missing) = (BTreeSet::new(), BTreeSet::new());
    let mut responses = Vec::new();
    for topic in topics {
        match wanted(image, asked, topic) {
            Ok(known) if found.insert(known.id) => {
                responses.push(described(&asked.caller, image, known, operations));
            }
            Ok(_) => {}
            Err(error) if missing.insert((topic.name.clone(), topic.topic_id)) => {
                let failed = topic.name.as_ref().and_then(|name| failed.get(name));
                responses.push(refused(topic, failed.unwrap_or(&error)));
            }
            Err(_) => {}
        }
    }
    responses
}

fn refused(topic: &MetadataRequestTopic, error: &ApiError) -> MetadataResponseTopic {
    let by_id = error.code == ErrorCode::UnknownTopic && !topic.topic_id.is_nil();
    let error_code = if by_id { KafkaError::UnknownTopicId.code() } else { outcome::<()>(&Err(error.clone())).0 };
    let (name, topic_id) = (topic.name.clone(), topic.topic_id);
    MetadataResponseTopic { error_code, name, topic_id, ..Default::default() }
}

/// The response of a broker that knows of no broker yet. Clients ask again, or ask another one.
///
/// It must have no topics. With any, librdkafka would believe the empty list, drop all its brokers, and ask nobody again.
fn without_brokers() -> MetadataResponse {
    // Without metadata, this broker cannot know in which form the other brokers report the cluster's id.
    MetadataResponse { cluster_id: None, topics: Vec::new(), ..Default::default() }
}

/// One page of topics by name: a limited number of partitions, and where the next page begins.
struct Page {
    topics: Vec<DescribeTopicPartitionsResponseTopic>,
    room: usize,
}

impl Page {
    /// Adds a topic from this partition on. Breaks with the place at which the page is full.
    fn add(
        &mut self,
        caller: &Caller,
        image: &MetadataImage,
        topic: &Topic,
        from: usize,
    ) -> ControlFlow<(String, usize)> {
        if self.room == 0 {
            return ControlFlow::Break((topic.name.clone(), from));
        }
        let partition = |(index, partition): (usize, &Partition)| {
            let State { error_code, leader_id, leader_epoch, replicas, offline } = State::of(
                image,
                TopicPartition { topic: topic.id, partition: u32::try_from(index).unwrap_or(u32::MAX) },
                partition,
                partition.electable(),
            );
            DescribeTopicPartitionsResponsePartition {
                error_code,
                partition_index: i32::try_from(index).unwrap_or(i32::MAX),
                leader_id,
                leader_epoch,
                replica_nodes: replicas,
                isr_nodes: node_ids(&partition.isr),
                eligible_leader_replicas: Some(node_ids(&partition.elr)),
                last_known_elr: Some(Vec::new()),
                offline_replicas: offline,
            }
        };
        let partitions: Vec<_> =
            topic.partitions.iter().enumerate().skip(from).take(self.room).map(partition).collect();
        let next = from + partitions.len();
        self.room -= partitions.len();
        self.topics.push(DescribeTopicPartitionsResponseTopic {
            error_code: KafkaError::None.code(),
            name: Some(topic.name.clone()),
            topic_id: topic.id.0,
            is_internal: topic.is_written_by_brokers(),
            partitions,
            topic_authorized_operations: topic_operations(caller, image, topic),
        });
        if next < topic.partitions.len() {
            ControlFlow::Break((topic.name.clone(), next))
        } else {
            ControlFlow::Continue(())
        }
    }
}

/// Describes topics in the order of their names, a page at a time.
fn page(
    caller: &Caller,
    image: &MetadataImage,
    request: &DescribeTopicPartitionsRequest,
) -> DescribeTopicPartitionsResponse {
    let (first, from) = request
        .cursor
        .as_ref()
        .map_or(("", 0), |cursor| (cursor.topic_name.as_str(), usize::try_from(cursor.partition_index).unwrap_or(0)));
    let listed: BTreeSet<&str> = match request.topics.is_empty() {
        true => {
            let is_seen = |topic: &&Topic| caller.may_see(image, ResourceType::Topic, &topic.name);
            let seen = image.topics.iter().filter(|topic| topic.is_live()).filter(is_seen);
            seen.map(|topic| topic.name.as_str()).collect()
        }
        false => request.topics.iter().map(|topic| topic.name.as_str()).collect(),
    };
    let room = usize::try_from(request.response_partition_limit).unwrap_or(0).clamp(1, PARTITIONS_PER_PAGE_MAX);
    let mut page = Page { topics: Vec::new(), room };
    let mut full = None;
    for name in listed.range::<&str, _>(first..) {
        match find_for(caller, image, name) {
            Ok(topic) => {
                if let ControlFlow::Break(next) = page.add(caller, image, topic, if *name == first { from } else { 0 })
                {
                    full = Some(next);
                    break;
                }
            }
            Err(error) => page.topics.push(DescribeTopicPartitionsResponseTopic {
                error_code: outcome::<()>(&Err(error)).0,
                name: Some((*name).to_owned()),
                topic_id: Uuid::nil(),
                ..Default::default()
            }),
        }
    }
    let next_cursor = full.map(|(topic_name, partition)| DescribeTopicPartitionsResponseCursor {
        topic_name,
        partition_index: i32::try_from(partition).unwrap_or(i32::MAX),
    });
    DescribeTopicPartitionsResponse { topics: page.topics, next_cursor, ..Default::default() }
}

pub(crate) async fn describe_topic_partitions(
    service: &Service,
    asked: &Asked,
    request: DescribeTopicPartitionsRequest,
) -> DescribeTopicPartitionsResponse {
    match service.context.image(&asked.caller) {
        Ok(image) => page(&asked.caller, &image, &request),
        Err(error) => {
            let error_code = outcome::<()>(&Err(error)).0;
            let topic =
                |name| DescribeTopicPartitionsResponseTopic { error_code, name: Some(name), ..Default::default() };
            let topics = request.topics.into_iter().map(|wanted| topic(wanted.name)).collect();
            DescribeTopicPartitionsResponse { topics, ..Default::default() }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::asked;
    use ::kafka::messages::{DescribeTopicPartitionsRequestCursor, DescribeTopicPartitionsRequestTopicRequest};
    use broker_engine::testing::{at, image};
    use protocol::ids::BrokerEpoch;
    use protocol::metadata::draft::Fold;
    use protocol::metadata::names::OFFSETS_TOPIC;
    use protocol::metadata::record::{BrokerRef, Fact};

    #[test]
    fn asking_creates_no_topic_that_belongs_to_a_tool() {
        assert!(["events", "a_b", "__debezium-heartbeat.shop", OFFSETS_TOPIC].into_iter().all(may_create));
        assert!(!["_schemas", "__share_group_state", "a b", "", ".."].into_iter().any(may_create));
    }

    #[test]
    fn clients_ask_again_for_a_topic_that_could_not_be_created_yet() {
        let is_final = |code| is_final(&ApiError::new(code, ""));
        assert!(is_final(ErrorCode::InvalidReplication) && is_final(ErrorCode::InvalidName));
        for code in [ErrorCode::TopicExists, ErrorCode::Timeout, ErrorCode::NotReachable, ErrorCode::OutcomeUnknown] {
            assert!(!is_final(code), "{code}");
        }
    }

    #[test]
    fn a_partition_led_by_a_fenced_broker_has_no_leader_but_keeps_its_replicas() {
        let mut image = image();
        let topic = |image: &MetadataImage| {
            let topic = image.topics.get(at(10, 0).topic).expect("it exists");
            described(&Caller::own(), image, topic, false).partitions.swap_remove(0)
        };
        let before = topic(&image);
        assert_eq!((before.error_code, before.leader_id, before.offline_replicas), (0, 1, vec![]));
        assert_eq!(controller(&image, BrokerId(1)), 1);
        image.fold(&Fact::BrokerFenced(BrokerRef { broker: BrokerId(1), epoch: BrokerEpoch(1) }));
        let after = topic(&image);
        assert_eq!((after.error_code, after.leader_id), (KafkaError::LeaderNotAvailable.code(), -1));
        assert_eq!((after.replica_nodes, after.offline_replicas), (vec![1, 2], vec![1]));
        assert_eq!(controller(&image, BrokerId(1)), 2, "clients are sent to a broker that serves");
    }

    #[test]
    fn a_topic_that_is_being_restored_shows_no_partition() {
        let (mut image, topic) = (image(), at(10, 0).topic);
        image.backup.restoring.insert_mut(topic, topic);
        let shown = described(&Caller::own(), &image, image.topics.get(topic).expect("it exists"), false);
        assert_eq!((shown.error_code, shown.partitions.len()), (KafkaError::LeaderNotAvailable.code(), 0));
    }

    #[test]
    fn fenced_brokers_are_listed_only_while_no_other_is_left() {
        let mut image = image();
        let all: Vec<_> = image.brokers.iter().map(|b| BrokerRef { broker: b.id, epoch: b.epoch }).collect();
        let (last, others) = all.split_last().expect("it has brokers");
        for other in others {
            image.fold(&Fact::BrokerFenced(*other));
        }
        assert_eq!(listed(&image).map(|broker| broker.id).collect::<Vec<_>>(), [last.broker]);
        image.fold(&Fact::BrokerFenced(*last));
        assert_eq!(listed(&image).count(), all.len());
    }

    #[test]
    fn clients_are_not_sent_to_a_leader_that_was_lost_just_now() {
        let image = image();
        let topic = image.topics.get(at(10, 0).topic).expect("it exists");
        let mut topics = [described(&Caller::own(), &image, topic, false)];
        let leaders = |topics: &[MetadataResponseTopic]| -> Vec<(i32, i16)> {
            topics[0].partitions.iter().map(|partition| (partition.leader_id, partition.error_code)).collect()
        };
        let before = leaders(&topics);
        without_leaders(&mut topics, &[BrokerId(1)].into());
        let none = (-1, KafkaError::LeaderNotAvailable.code());
        let expected: Vec<_> = before.iter().map(|known| if known.0 == 1 { none } else { *known }).collect();
        assert_ne!(before, expected, "it leads some");
        assert_eq!(leaders(&topics), expected);
    }

    #[test]
    fn a_topic_is_found_by_id_from_version_12_on_and_answered_once() {
        let image = image();
        let id = at(10, 0).topic.0;
        let name = image.topics.get(TopicId(id)).expect("it exists").name.clone();
        let by = |name: Option<&str>, topic_id| MetadataRequestTopic { name: name.map(str::to_owned), topic_id };
        let codes = |version, topics: &[MetadataRequestTopic]| -> Vec<i16> {
            let found = named(&image, &asked(version), topics, &BTreeMap::new(), false);
            found.into_iter().map(|topic| topic.error_code).collect()
        };
        let both = [by(Some(&name), Uuid::nil()), by(None, id), by(Some("x"), Uuid::nil()), by(Some("x"), Uuid::nil())];
        assert_eq!(codes(12, &both), [0, KafkaError::UnknownTopicOrPartition.code()]);
        assert_eq!(codes(12, &[by(None, Uuid::from_u128(99))]), [KafkaError::UnknownTopicId.code()]);
        assert_eq!(codes(11, &[by(None, id)]), [KafkaError::InvalidRequest.code()]);
    }

    #[test]
    fn pages_go_on_where_the_last_one_ended() {
        let image = image();
        let name = image.topics.get(at(10, 0).topic).expect("it exists").name.clone();
        let topic = |name: &str| DescribeTopicPartitionsRequestTopicRequest { name: name.to_owned() };
        let mut request = DescribeTopicPartitionsRequest {
            topics: vec![topic(&name), topic("missing")],
            response_partition_limit: 2,
            cursor: None,
        };
        let numbers = |response: &DescribeTopicPartitionsResponse| -> Vec<(i16, Vec<i32>)> {
            let partitions =
                |t: &DescribeTopicPartitionsResponseTopic| t.partitions.iter().map(|p| p.partition_index).collect();
            response.topics.iter().map(|topic| (topic.error_code, partitions(topic))).collect()
        };
        let unknown = (KafkaError::UnknownTopicOrPartition.code(), vec![]);
        let first = page(&Caller::own(), &image, &request);
        assert_eq!(numbers(&first), [unknown, (0, vec![0, 1])], "by name");
        let next = first.next_cursor.expect("there is more");
        assert_eq!((&next.topic_name, next.partition_index), (&name, 2));
        request.cursor = Some(DescribeTopicPartitionsRequestCursor { topic_name: next.topic_name, partition_index: 2 });
        let last = page(&Caller::own(), &image, &request);
        assert_eq!((numbers(&last), last.next_cursor), (vec![(0, vec![2])], None));
    }

    #[test]
    fn the_cluster_id_takes_kafkas_form_once_every_broker_writes_it_so() {
        let mut image = MetadataImage::default();
        let mut at_version = |version| {
            image.cluster.metadata_version = version;
            cluster_id(uuid::Uuid::from_u128(1), &image)
        };
        assert_eq!(at_version(Feature::KafkaClusterId.since() - 1), "00000000-0000-0000-0000-000000000001");
        assert_eq!(at_version(Feature::KafkaClusterId.since()), "AAAAAAAAAAAAAAAAAAAAAQ");
    }
}
