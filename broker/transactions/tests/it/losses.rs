//! Partitions that have lost markers, and coordinators that have lost records.

use crate::support::*;
use kafka::error::KafkaError;
use protocol::ids::{BrokerEpoch, BrokerId, LeaderEpoch, TopicId, TopicPartition};
use protocol::locality::Locality;
use protocol::metadata::draft::Fold;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::names::TRANSACTIONS_TOPIC;
use protocol::metadata::record::*;
use protocol::metadata::recovery::{begin_again, next_incarnation};
use transactions::{Fate, Inquiry, Request};
use uuid::Uuid;

const STATE: TopicId = TopicId(Uuid::from_u128(50));
const EVENTS: TopicId = TopicId(Uuid::from_u128(10));
/// Versions of requests under `transaction.version` 1 and 2.
const OLD: i16 = 3;
const NEW: i16 = 5;

fn register(image: &mut MetadataImage) {
    let (broker, epoch, endpoint) = (BrokerId(1), BrokerEpoch(1), Endpoint { host: "b1".to_owned(), port: 9_000 });
    let registered = BrokerRegistered {
        broker,
        epoch,
        process_id: Uuid::from_u128(1),
        internal: endpoint.clone(),
        client: endpoint,
        locality: Locality { region: "eu".to_owned(), dc: "dc1".to_owned(), rack: "r1".to_owned() },
        directories: vec![Uuid::from_u128(2)],
        min_metadata_version: 1,
        max_metadata_version: METADATA_VERSION_MAX,
        seen: image.brokers.view(broker),
        proof_admissible: false,
    };
    image.fold(&Fact::BrokerRegistered(registered));
    image.fold(&Fact::BrokerProved(BrokerRef { broker, epoch }));
    image.fold(&Fact::BrokerUnfenced(BrokerRef { broker, epoch }));
}

fn image() -> MetadataImage {
    let (mut image, cluster_id) = (MetadataImage::default(), Uuid::from_u128(9));
    image.fold(&Fact::ClusterFormed(ClusterFormed {
        cluster_id,
        incarnation: 1,
        metadata_version: METADATA_VERSION_MAX,
    }));
    register(&mut image);
    for (topic, name) in [(STATE, TRANSACTIONS_TOPIC.to_owned()), (EVENTS, "events".to_owned())] {
        image.fold(&Fact::TopicCreated(TopicCreated { topic, name, replication_factor: 1, created_ms: 0 }));
    }
    let assignments = vec![Assignment { replicas: vec![BrokerId(1)], ..Assignment::default() }];
    image.fold(&Fact::PartitionsCreated(PartitionsCreated { topic: STATE, first: 0, assignments }));
    image
}

/// After an election of the coordinator that may have lost records, or that has given some up.
fn elected(gives_up: bool) -> MetadataImage {
    let (mut image, recovery) = (image(), Some(RecoveryState::Recovering));
    let (leader, isr) = (LeaderChange::Broker(BrokerId(1)), Some(vec![BrokerId(1)]));
    let changes = vec![PartitionChange { leader, isr, recovery, ..PartitionChange::default() }];
    image.fold(&Fact::PartitionsChanged(PartitionsChanged { topic: STATE, changes }));
    if gives_up {
        image.fold(&Fact::UncleanElection(UncleanElection {
            topic: STATE,
            partition: 0,
            leader: BrokerId(1),
            leader_epoch: Some(LeaderEpoch(1)),
            last_epoch: Some(0),
            log_end: 1,
            forced_now: false,
            at_ms: 0,
        }));
    }
    image
}

fn recovered() -> MetadataImage {
    begin_again(&image(), next_incarnation(1, 7), 3)
}

impl World {
    fn with_lineage() -> (Self, Producer) {
        let mut world = Self::new();
        world.settings.keeps_lineage = true;
        world.lead_in(&image());
        let producer = world.init(None).expect("it is the first");
        (world, producer)
    }

    fn lead_in(&mut self, image: &MetadataImage) {
        self.settings.topics = image.topics.clone();
        self.fail_over();
    }

    /// Runs a whole transaction in partition 0.
    fn run(&mut self, version: i16, producer: Producer, commit: bool) -> Producer {
        assert_eq!(self.add(version, producer, 0), 0);
        let next = self.end(version, producer, commit).expect("it is open");
        self.write_markers();
        next
    }

    fn fate(&mut self, (producer, epoch): Producer, partition: u32) -> Fate {
        let inquiry = Inquiry { at: TopicPartition { topic: EVENTS, partition }, producer, epoch };
        self.ask::<Vec<Fate>>(0, Request::Inquire([inquiry].into()))[0]
    }
}

#[test]
fn an_outcome_is_known_after_later_transactions_producers_and_coordinators() {
    let (mut world, mut producer) = World::with_lineage();
    let mut outcomes = Vec::new();
    for commit in [[true; 50], [false; 50], [true; 50]].concat() {
        outcomes.push((producer, commit));
        producer = world.run(NEW, producer, commit);
    }
    world.lead_in(&recovered());
    let next = world.init(None).expect("nothing is open");
    assert_eq!(world.add(NEW, next, 0), 0);
    world.fail_over();
    for (producer, commit) in outcomes {
        assert_eq!(world.fate(producer, 0).commits(), Some(commit), "{producer:?}");
    }
    assert_eq!(
        [producer, next, (5, 0)].map(|asked| world.fate(asked, 0)),
        [Fate::NoCommit, Fate::Open, Fate::UnknownProducer]
    );
    world.end(NEW, next, true).expect("it is open");
    assert_eq!(world.fate(next, 0), Fate::Open);
    world.defer_markers();
    assert_eq!(world.fate(next, 0), Fate::Open);
}

#[test]
fn under_version_1_a_commit_is_reported_only_if_its_epoch_cannot_have_had_an_abort() {
    for is_abort_lost in [false, true] {
        let (mut world, producer) = World::with_lineage();
        world.run(OLD, producer, true);
        let kept = world.log.len();
        assert_eq!(world.add(OLD, producer, 1), 0);
        assert_eq!([0, 1].map(|partition| world.fate(producer, partition)), [Fate::Committed, Fate::Open]);
        world.run(OLD, producer, false);
        if is_abort_lost {
            world.log.truncate(kept);
            world.lead_in(&elected(false));
        }
        world.run(OLD, producer, true);
        assert_eq!(world.fate(producer, 1), Fate::NoCommit);
    }
}

#[test]
fn a_producer_from_the_other_side_of_a_split_is_fenced_however_the_epoch_rises_here() {
    let rises: [fn(&mut World, Producer); 3] = [
        |world, _| _ = world.init(None),
        |world, producer| _ = world.run(NEW, producer, true),
        |world, producer| {
            assert_eq!(world.add(OLD, producer, 0), 0);
            world.pass(TIMEOUT_MS);
            world.write_markers();
        },
    ];
    for rise in rises {
        let (mut world, producer) = World::with_lineage();
        let rival = world.init(None).expect("nothing is open");
        world.log.pop();
        world.lead_in(&recovered());
        rise(&mut world, producer);
        world.fail_over();
        let fenced = KafkaError::ProducerFenced.code();
        assert_eq!((world.add(NEW, rival, 0), world.init(Some(rival))), (fenced, Err(fenced)));
    }
}

#[test]
fn a_running_producer_goes_on_with_a_new_id_and_can_repeat_its_commit() {
    let (mut world, producer) = World::with_lineage();
    world.lead_in(&elected(false));
    let next = world.run(NEW, producer, true);
    assert!(next.0 != producer.0 && world.fate(producer, 0) == Fate::Committed);
    world.fail_over();
    assert_eq!(world.end(NEW, producer, true), Ok(next));
    assert_eq!(world.run(NEW, next, true), (next.0, 1), "an id retires once for each loss");
}

#[test]
fn a_transaction_that_an_unclean_election_has_erased_is_neither_committed_nor_joined_to_the_next() {
    let (mut world, producer) = World::with_lineage();
    world.run(OLD, producer, true);
    assert_eq!(world.add(OLD, producer, 0), 0);
    world.log.pop();
    world.lead_in(&elected(true));
    let fenced = KafkaError::ProducerFenced.code();
    assert_eq!((world.end(OLD, producer, true), world.add(OLD, producer, 0)), (Err(fenced), fenced));
    assert_eq!(world.fate(producer, 0), Fate::NoCommit);
    let next = world.init(None).expect("a new process may begin");
    world.fail_over();
    assert_ne!(world.run(OLD, next, true).0, producer.0);
}

#[test]
fn a_producer_is_fenced_if_nothing_else_keeps_a_delayed_marker_from_its_next_transaction() {
    for (is_abandoned, is_resumed) in [(false, false), (true, false), (false, true)] {
        let (mut world, producer) = World::with_lineage();
        assert_eq!((world.add(OLD, producer, 0), world.end(OLD, producer, true)), (0, Ok(producer)));
        if is_resumed {
            world.fail_over();
        }
        let effects = world.coordinator.markers_unguarded(&world.marks[0].id, is_abandoned, world.now());
        world.carry_out(effects);
        world.write_markers();
        world.fail_over();
        assert_eq!(world.add(OLD, producer, 0) != 0, is_abandoned || is_resumed);
    }
}

#[test]
fn a_producer_cannot_commit_the_rest_of_a_transaction_whose_forgotten_part_is_aborted() {
    for (version, after) in [(OLD, recovered()), (NEW, recovered()), (NEW, image())] {
        let (mut world, producer) = World::with_lineage();
        assert_eq!(world.add(version, producer, 0), 0);
        world.log.pop();
        world.lead_in(&after);
        assert_eq!(world.fate(producer, 0), Fate::NoCommit);
        world.fail_over();
        assert_eq!(world.add(version, producer, 1), KafkaError::ProducerFenced.code());
    }
}
