//! Transactions whose topic `events` is deleted, replaced and restored.

use crate::holds::{hold, of_events};
use crate::losses::{partitions, register};
use crate::support::*;
use kafka::error::KafkaError;
use kafka::messages::*;
use protocol::ids::TopicId;
use protocol::metadata::draft::Fold;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::{ClusterFormed, Fact, METADATA_VERSION_MAX, TopicCreated, TopicDeleted};
use transactions::{Hold, LinkRefusal, LinkResponse, Request, topic_ids};
use uuid::Uuid;

const ORIGINAL: TopicId = TopicId(Uuid::from_u128(10));
const NAMESAKE: TopicId = TopicId(Uuid::from_u128(11));

impl World {
    /// From now on this is the only live topic, and has the name `events`.
    fn events_is(&mut self, topic: TopicId) {
        self.only_topic_is(topic, "events");
    }

    fn only_topic_is(&mut self, topic: TopicId, name: &str) -> MetadataImage {
        let (mut image, metadata_version) = (MetadataImage::default(), METADATA_VERSION_MAX);
        let (cluster_id, name) = (Uuid::from_u128(9), name.to_owned());
        image.fold(&Fact::ClusterFormed(ClusterFormed { cluster_id, incarnation: 1, metadata_version }));
        image.fold(&Fact::TopicCreated(TopicCreated { topic, name, replication_factor: 1, created_ms: 0 }));
        register(&mut image);
        image.fold(&partitions(topic, 3));
        self.settings.topics = image.topics.clone();
        self.coordinator.configure(self.settings.clone(), self.now());
        image
    }

    /// A transaction has written to the original, and has ended after a namesake replaced that.
    pub(crate) fn ended_while_deleted(version: i16, commit: bool) -> (Self, Producer) {
        let mut world = Self::new();
        world.events_is(ORIGINAL);
        let producer = world.init(None).expect("it is the first");
        assert_eq!(world.add(version, producer, 0), 0);
        world.events_is(NAMESAKE);
        world.fail_over();
        let producer = world.end(version, producer, commit).expect("it is open");
        world.defer_markers();
        assert!(world.state().starts_with("Complete"));
        (world, producer)
    }

    fn marked_topics(&self) -> Vec<TopicId> {
        self.marks.iter().flat_map(|mark| &mark.partitions).filter_map(|partition| partition.topic_id).collect()
    }
}

#[test]
fn a_partition_that_the_coordinator_does_not_know_joins_no_transaction() {
    let mut world = World::new();
    world.events_is(ORIGINAL);
    let producer = world.init(None).expect("it is the first");
    assert_eq!(world.add(3, producer, 3), KafkaError::UnknownTopicOrPartition.code());
    assert_eq!((world.state().as_str(), world.add(3, producer, 2)), ("Empty", 0));
}

#[test]
fn a_deferred_marker_outlasts_producers_and_coordinators_and_precedes_the_next_transaction() {
    for (version, commit) in [(3, false), (3, true), (5, false), (5, true)] {
        let (mut world, _) = World::ended_while_deleted(version, commit);
        let (deferred, expiry_ms) = (world.marks[0].clone(), world.settings.id_expiration_ms.cast_unsigned());
        world.pass(2 * expiry_ms);
        let producer = world.init(None).expect("no transaction is open");
        world.log = world.coordinator.snapshot(None, usize::MAX);
        world.fail_over();
        world.defer_markers();
        assert_eq!(world.marked_topics(), [ORIGINAL]);
        assert_eq!(world.marks[0], WriteMarkers { id: world.marks[0].id.clone(), ..deferred });
        assert_eq!(world.add(version, producer, 0), 0, "the namesake does not wait");
        world.events_is(ORIGINAL);
        let waiting = world.send(version, add(producer, 0));
        assert_eq!(world.answer::<AddPartitionsToTxnResult>(waiting), None);
        world.write_markers();
        assert_eq!(world.answer(waiting).as_ref().map(error), Some(0));
        world.fail_over();
        assert!(world.marks.is_empty());
    }
}

#[test]
fn a_topic_that_takes_over_a_name_during_a_transaction_gets_its_markers_in_order() {
    let (mut world, producer) = World::ended_while_deleted(3, false);
    assert_eq!(world.add(3, producer, 0), 0);
    let Request::AddPartitions(mut ahead) = verify(producer, 0) else { panic!("another request") };
    ahead.topics.push(topic_ids::for_partitions("events", ORIGINAL));
    let ask = |world: &mut World| error(&world.ask(5, Request::AddPartitions(ahead.clone())));
    assert_eq!(ask(&mut world), KafkaError::UnknownTopicOrPartition.code(), "only the leader knows of the restore");
    world.events_is(ORIGINAL);
    assert_eq!(ask(&mut world), KafkaError::ConcurrentTransactions.code());
    world.write_markers();
    assert_eq!(ask(&mut world), 0);
    world.end(3, producer, true).expect("it is open");
    assert_eq!(world.marked_topics(), [ORIGINAL, NAMESAKE]);
}

#[test]
fn no_cut_is_exact_while_a_restored_topic_lacks_a_commit_marker() {
    let (mut world, _) = World::ended_while_deleted(5, true);
    assert!(world.ask::<Linked>(0, hold(of_events(1))).is_ok());
    world.events_is(ORIGINAL);
    assert_eq!(world.ask::<Linked>(0, hold(of_events(2))), Err(LinkRefusal::Stuck("t".to_owned())));
    let held = world.ask::<Linked>(0, hold(Hold { is_for_backup: true, ..of_events(3) }));
    assert!(matches!(held, Ok(LinkResponse::Held(held)) if held.torn_topics.contains("events")));
    world.write_markers();
    assert!(world.ask::<Linked>(0, hold(of_events(4))).is_ok());
}

#[test]
fn a_cut_holds_the_commit_of_a_topic_that_was_restored_under_another_name() {
    let mut world = World::new();
    world.events_is(ORIGINAL);
    let producer = world.init(None).expect("it is the first");
    assert_eq!(world.add(5, producer, 0), 0);
    world.only_topic_is(ORIGINAL, "rescued");
    assert!(world.ask::<Linked>(0, hold(Hold { topics: ["rescued".to_owned()].into(), ..of_events(1) })).is_ok());
    world.send(5, end(producer, true));
    assert!(world.marks.is_empty());
    assert_eq!(world.release(1), Ok(LinkResponse::Released));
    assert_eq!(world.marked_topics(), [ORIGINAL]);
}

#[test]
fn a_cut_names_a_deleted_topic_that_lacks_a_commit_marker() {
    for commit in [false, true] {
        let (mut world, _) = World::ended_while_deleted(5, commit);
        let mut image = world.only_topic_is(ORIGINAL, "events");
        image.fold(&Fact::TopicDeleted(TopicDeleted { topic: ORIGINAL, at_ms: 1 }));
        world.settings.topics = image.topics;
        world.coordinator.configure(world.settings.clone(), world.now());
        let Ok(LinkResponse::Held(held)) = world.ask::<Linked>(0, hold(of_events(1))) else {
            panic!("it does not hold")
        };
        assert_eq!(held.unmarked_topics.contains("events"), commit);
    }
}
