//! Partitions that have lost markers, and coordinators that have lost records.

use crate::support::*;
use kafka::error::KafkaError;
use protocol::ids::{BrokerEpoch, BrokerId, LeaderEpoch, LinkId, TopicId, TopicPartition};
use protocol::locality::Locality;
use protocol::metadata::draft::Fold;
use protocol::metadata::failover::record_lossless;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, LinkState, Patterns, Terms};
use protocol::metadata::names::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use protocol::metadata::record::*;
use protocol::metadata::recovery::{begin_again, next_incarnation};
use transactions::limits::{MARKED_PARTITIONS_MAX, MARKS_MAX};
use transactions::{Cause, Doubt, Fate, Inquiry, Links, LostRecords, Partition, Place, Position, Request, notes};
use uuid::Uuid;

const STATE: TopicId = TopicId(Uuid::from_u128(50));
const EVENTS: TopicId = TopicId(Uuid::from_u128(10));
const OFFSETS: TopicId = TopicId(Uuid::from_u128(51));
/// Versions of requests under `transaction.version` 1 and 2.
const OLD: i16 = 3;
const NEW: i16 = 5;

pub(crate) fn register(image: &mut MetadataImage) {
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

pub(crate) fn partitions(topic: TopicId, count: usize) -> Fact {
    let assignments = vec![Assignment { replicas: vec![BrokerId(1)], ..Assignment::default() }; count];
    Fact::PartitionsCreated(PartitionsCreated { topic, first: 0, assignments })
}

fn image() -> MetadataImage {
    let (mut image, cluster_id) = (MetadataImage::default(), Uuid::from_u128(9));
    image.fold(&Fact::ClusterFormed(ClusterFormed {
        cluster_id,
        incarnation: 1,
        metadata_version: METADATA_VERSION_MAX,
    }));
    register(&mut image);
    for (topic, name) in
        [(STATE, TRANSACTIONS_TOPIC.to_owned()), (EVENTS, "events".to_owned()), (OFFSETS, OFFSETS_TOPIC.to_owned())]
    {
        image.fold(&Fact::TopicCreated(TopicCreated { topic, name, replication_factor: 1, created_ms: 0 }));
    }
    for (topic, count) in [(STATE, 1), (EVENTS, MARKED_PARTITIONS_MAX + 1), (OFFSETS, 3)] {
        image.fold(&partitions(topic, count));
    }
    image
}

fn elect_unconfirmed(image: &mut MetadataImage) {
    let (leader, isr, recovery) =
        (LeaderChange::Broker(BrokerId(1)), Some(vec![BrokerId(1)]), Some(RecoveryState::Recovering));
    let changes = vec![PartitionChange { leader, isr, recovery, ..PartitionChange::default() }];
    image.fold(&Fact::PartitionsChanged(PartitionsChanged { topic: STATE, changes }));
}

/// After an election of the coordinator that may have lost records, or that has given some up.
fn elected(gives_up: bool) -> MetadataImage {
    let mut image = image();
    elect_unconfirmed(&mut image);
    if gives_up {
        image.fold(&Fact::UncleanElection(UncleanElection {
            topic: STATE,
            partition: 0,
            leader: BrokerId(1),
            leader_epoch: Some(LeaderEpoch(1)),
            last_epoch: Some(0),
            log_end: 1,
            forced_now: false,
            at_ms: BEGIN.cast_unsigned(),
        }));
    }
    image
}

fn recovered() -> MetadataImage {
    begin_again(&image(), next_incarnation(1, 7), 3)
}

fn position(epoch: u32, offset: u64) -> Position {
    Position { leader_epoch: LeaderEpoch(epoch), offset }
}

fn events(partition: u32) -> TopicPartition {
    TopicPartition { topic: EVENTS, partition }
}

impl World {
    pub(crate) fn with_lineage() -> (Self, Producer) {
        let mut world = Self::new();
        world.settings.keeps_lineage = true;
        world.lead_in(&image());
        let producer = world.init(None).expect("it is the first");
        (world, producer)
    }

    fn lead_in(&mut self, image: &MetadataImage) {
        self.settings.topics = image.topics.clone();
        self.settings.lossy_at_ms = image.cluster.lossy_at_ms;
        self.fail_over();
    }

    /// Runs a whole transaction in partition 0.
    pub(crate) fn run(&mut self, version: i16, producer: Producer, commit: bool) -> Producer {
        assert_eq!(self.add(version, producer, 0), 0);
        let next = self.end(version, producer, commit).expect("it is open");
        self.write_markers();
        next
    }

    /// Runs a whole transaction of version 1, whose marker gets this position.
    fn run_to(&mut self, producer: Producer, partition: u32, commit: bool, marker: Position) {
        assert_eq!(
            (self.add(OLD, producer, partition.cast_signed()), self.end(OLD, producer, commit)),
            (0, Ok(producer))
        );
        let effects = self.coordinator.markers_placed(&self.marks[0].id, &[(events(partition), marker)], self.now());
        self.carry_out(effects);
        self.write_markers();
    }

    fn fate(&mut self, producer: Producer, partition: u32) -> Fate {
        let place = Place::Log { position: position(0, 0), previous_marker: None, is_suspect: false };
        self.inquire(producer, events(partition), place)
    }

    fn suspect(&mut self, producer: Producer, partition: u32, position: Position) -> Fate {
        self.inquire(producer, events(partition), Place::Log { position, previous_marker: None, is_suspect: true })
    }

    fn inquire(&mut self, (producer, epoch): Producer, at: TopicPartition, place: Place) -> Fate {
        let inquiry = Inquiry { at, producer, epoch, place };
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
        assert_eq!(world.fate(producer, 0), if commit { Fate::Committed } else { Fate::Aborted }, "{producer:?}");
    }
    assert_eq!(
        [producer, next, (5, 0)].map(|asked| world.fate(asked, 0)),
        [Fate::Forgotten, Fate::Open, Fate::UnknownProducer]
    );
    world.end(NEW, next, true).expect("it is open");
    assert_eq!(world.fate(next, 0), Fate::Open);
    world.defer_markers();
    assert_eq!(world.fate(next, 0), Fate::Open);
}

#[test]
fn under_version_1_a_transaction_has_the_outcome_of_the_first_marker_after_it() {
    let (mut world, producer) = World::with_lineage();
    for (commit, epoch, offset) in [(true, 0, 10), (true, 0, 20), (false, 0, 30), (true, 1, 15)] {
        world.run_to(producer, 0, commit, position(epoch, offset));
    }
    assert_eq!(world.add(OLD, producer, 0), 0);
    world.fail_over();
    let fates = |world: &mut World| {
        [(0, 0), (0, 11), (0, 21), (1, 11), (1, 16)]
            .map(|(epoch, offset)| world.suspect(producer, 0, position(epoch, offset)))
    };
    assert_eq!(fates(&mut world), [Fate::Committed, Fate::Committed, Fate::Aborted, Fate::Committed, Fate::Open]);
    world.pass(TIMEOUT_MS);
    assert_eq!(fates(&mut world), [Fate::Committed, Fate::Committed, Fate::Aborted, Fate::Committed, Fate::Aborted]);
}

#[test]
fn markers_for_which_there_was_no_room_lend_their_transactions_no_other_outcome() {
    let (mut world, producer) = World::with_lineage();
    for number in 0..=MARKS_MAX as u64 {
        world.run_to(producer, 0, number % 2 == 1, position(0, 10 * number + 5));
    }
    let fates = [0, 10, 20, 30].map(|offset| world.suspect(producer, 0, position(0, offset)));
    assert_eq!(fates, [Fate::Forgotten, Fate::Forgotten, Fate::Aborted, Fate::Committed]);
    let beyond = u32::try_from(MARKED_PARTITIONS_MAX).expect("it is small");
    (1..=beyond).for_each(|partition| world.run_to(producer, partition, false, position(0, 5)));
    assert_eq!(world.add(OLD, producer, beyond.cast_signed()), 0);
    assert_eq!(world.fate(producer, beyond), Fate::Open, "its log has lost nothing");
    assert_eq!(world.suspect(producer, beyond, position(0, 0)), Fate::Forgotten);
    assert_eq!(world.end(OLD, producer, true), Err(KafkaError::ProducerFenced.code()));
}

#[test]
fn under_version_1_the_offsets_of_a_group_have_the_outcome_of_the_transaction_with_their_number() {
    let (mut world, producer) = World::with_lineage();
    let offsets = Partition { topic: OFFSETS_TOPIC.to_owned(), topic_id: None, index: 0 };
    let numbers = [Some(true), Some(false), None].map(|outcome| {
        world.send(OLD, add_offsets(producer, &offsets));
        let number = notes::confirmed_number(&world.ask(NEW, verify(producer, 0)));
        assert!(outcome.is_none_or(|commit| world.end(OLD, producer, commit).is_ok()));
        world.write_markers();
        number
    });
    world.fail_over();
    let at = TopicPartition { topic: OFFSETS, partition: 0 };
    let fates = numbers.map(|number| world.inquire(producer, at, Place::Group(number)));
    assert_eq!(fates, [Fate::Committed, Fate::Aborted, Fate::Open]);
}

#[test]
fn under_version_1_a_coordinator_that_may_be_behind_commits_nothing_until_the_producer_has_a_new_id() {
    for is_open in [false, true] {
        let (mut world, producer) = World::with_lineage();
        world.run(OLD, producer, true);
        assert!(!is_open || world.add(OLD, producer, 0) == 0);
        world.lead_in(&recovered());
        assert_eq!(world.end(OLD, producer, true), Err(KafkaError::ProducerFenced.code()));
        assert_eq!(world.add(OLD, producer, 0), KafkaError::InvalidProducerIdMapping.code());
        assert_eq!(world.end(OLD, producer, false).is_ok(), is_open);
        world.write_markers();
        let next = world.init(Some(producer)).expect("its client recovers by itself");
        assert_ne!(world.run(OLD, next, true).0, producer.0);
    }
}

fn recovered_and_unconfirmed() -> MetadataImage {
    let mut after = recovered();
    let changes = vec![PartitionChange { leader: LeaderChange::Nobody, ..PartitionChange::default() }];
    after.fold(&Fact::PartitionsChanged(PartitionsChanged { topic: STATE, changes }));
    let at = BrokerRef { broker: BrokerId(1), epoch: BrokerEpoch(1) };
    after.fold(&Fact::BrokerUnfenced(at));
    elect_unconfirmed(&mut after);
    after
}

#[test]
fn an_unconfirmed_election_long_after_a_recovery_fences_no_idle_producer() {
    let (mut world, producer) = World::with_lineage();
    world.lead_in(&recovered());
    world.lead_in(&recovered_and_unconfirmed());
    world.run(NEW, producer, true);
}

#[test]
fn a_loss_fences_a_producer_that_was_idle_since_the_upgrade() {
    let mut world = World::new();
    world.lead_in(&image());
    let producer = world.init(None).expect("it is the first");
    world.settings.keeps_lineage = true;
    world.coordinator.configure(world.settings.clone(), world.now());
    world.pass(1);
    world.lead_in(&recovered_and_unconfirmed());
    assert_eq!(world.add(NEW, producer, 0), KafkaError::ProducerFenced.code());
}

#[test]
fn a_producer_whose_transactional_id_may_be_lost_cannot_begin_again() {
    let old = image().cluster.first_producer_id(BrokerEpoch(1)).expect("it fits");
    let (foreign, expired) = (7, World::new().settings.id_expiration_ms.cast_unsigned());
    let begun = |survivor: MetadataImage, is_lossless: bool| {
        let mut first = begin_again(&survivor, next_incarnation(survivor.cluster.incarnation, 7), 3);
        if is_lossless {
            record_lossless(&mut first, &survivor);
        }
        first.cluster.date_recovery(BEGIN.cast_unsigned());
        first
    };
    for (after, passed_ms, id, is_fenced) in [
        (image(), 0, old, false),
        (image(), 0, foreign, false),
        (begun(image(), true), 0, old, false),
        (begun(image(), false), 0, old, true),
        (begun(image(), false), 0, foreign, true),
        (begun(begun(image(), false), true), 0, old, true),
        (begun(image(), false), expired, foreign, false),
        (elected(true), 0, old, true),
        (elected(true), expired, old, false),
    ] {
        let (mut world, _) = World::with_lineage();
        world.log.clear();
        world.lead_in(&after);
        world.pass(passed_ms);
        assert_eq!(world.init(Some((id, 0))).err(), is_fenced.then_some(KafkaError::ProducerFenced.code()));
        assert!(world.init(None).is_ok());
    }
}

#[test]
fn a_clock_that_leaps_ahead_does_not_end_the_fencing_of_lost_ids() {
    let old = image().cluster.first_producer_id(BrokerEpoch(1)).expect("it fits");
    let (mut world, _) = World::with_lineage();
    world.log.clear();
    world.lead_in(&elected(true));
    world.clock_error_ms = 2 * world.settings.id_expiration_ms;
    assert_eq!(world.init(Some((old, 0))).err(), Some(KafkaError::ProducerFenced.code()));
}

#[test]
fn a_transaction_whose_abort_a_recovery_has_lost_cannot_commit() {
    let after = recovered_and_unconfirmed();
    // The log has only the producer, or its transaction too.
    for kept in [1, 2] {
        let (mut world, producer) = World::with_lineage();
        assert_eq!(world.add(NEW, producer, 0), 0);
        world.pass(TIMEOUT_MS);
        world.write_markers();
        world.log.truncate(kept);
        world.lead_in(&after);
        let fenced = KafkaError::ProducerFenced.code();
        assert_eq!((world.add(NEW, producer, 1), world.end(NEW, producer, true)), (fenced, Err(fenced)));
        assert_eq!(world.init(Some(producer)), Err(fenced));
    }
}

#[test]
fn a_recovery_that_has_compared_all_logs_costs_no_producer_of_version_2_its_commit() {
    for after in [recovered(), begin_again(&elected(false), next_incarnation(1, 7), 3)] {
        let (mut world, producer) = World::with_lineage();
        assert_eq!(world.add(NEW, producer, 0), 0);
        world.lead_in(&after);
        assert!(world.end(NEW, producer, true).is_ok());
    }
}

#[test]
fn a_commit_that_a_loss_has_left_half_done_ends_no_later_transaction() {
    let (mut world, producer) = World::with_lineage();
    world.run_to(producer, 0, true, position(0, 10));
    assert_eq!((world.add(OLD, producer, 0), world.end(OLD, producer, true)), (0, Ok(producer)));
    world.lead_in(&elected(true));
    assert_eq!(world.marks[0].producer, (producer.0, i16::MAX), "the partition asks first");
    for (epoch, offset, fate) in [(0, 10, Fate::Committed), (0, 20, Fate::Forgotten), (1, 5, Fate::Forgotten)] {
        let previous_marker = Some(position(epoch, offset));
        let place = Place::Log { position: position(epoch, offset + 1), previous_marker, is_suspect: false };
        assert_eq!(world.inquire(producer, events(0), place), fate);
    }
}

#[test]
fn a_transaction_whose_commit_may_be_lost_does_not_pass_for_aborted_unless_its_client_says_so() {
    for (version, after, is_by_client) in
        [(NEW, elected(true), false), (OLD, recovered(), false), (NEW, recovered(), false), (NEW, recovered(), true)]
    {
        let (mut world, producer) = World::with_lineage();
        assert_eq!(world.add(version, producer, 0), 0);
        world.lead_in(&after);
        assert!(!is_by_client || world.end(version, producer, false).is_ok());
        world.pass(TIMEOUT_MS);
        let expected = if is_by_client { (1, Fate::Aborted) } else { (i16::MAX, Fate::Forgotten) };
        assert_eq!((world.marks[0].producer.1, world.fate(producer, 0)), expected);
    }
}

#[test]
fn a_commit_is_not_acknowledged_again_once_its_link_has_had_another_owner() {
    for (state, turn, is_known) in
        [(LinkState::Closed, 1, true), (LinkState::Mirroring, 2, false), (LinkState::Owning, 3, false)]
    {
        let ((mut world, producer), mut image) = (World::with_lineage(), image());
        let terms = Terms { topics: Patterns(vec!["events".to_owned()]), ..Terms::default() };
        let link = Link {
            id: LinkId(Uuid::from_u128(77)),
            terms,
            state: LinkState::Owning,
            turn: 1,
            step: 1,
            name: "dr".to_owned(),
            ..Link::default()
        };
        let mut set = |world: &mut World, link| {
            image.fold(&Fact::LinkSet(link));
            world.settings.links = Links::of(&image);
            world.fail_over();
        };
        set(&mut world, link.clone());
        let next = world.run(NEW, producer, true);
        set(&mut world, Link { state, turn, step: 2, ..link });
        let expected = if is_known { Ok(next) } else { Err(KafkaError::ProducerFenced.code()) };
        assert_eq!(world.end(NEW, producer, true), expected, "{state:?}");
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
        // Only then does a producer of version 1 go on.
        world.settings.lossless_since = Some(LeaderEpoch(0));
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
    assert_eq!(world.fate(producer, 0), Fate::Forgotten);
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
        assert_eq!(world.fate(producer, 0), Fate::Forgotten);
        world.fail_over();
        assert_eq!(world.add(version, producer, 1), KafkaError::ProducerFenced.code());
    }
}

#[test]
fn a_broker_that_starts_late_costs_no_producer_its_commit() {
    let (mut world, producer) = World::with_lineage();
    assert_eq!(world.add(OLD, producer, 0), 0);
    world.lead_in(&elected(false));
    assert_eq!(world.run(OLD, producer, true), producer);
}

#[test]
fn a_transaction_whose_abort_an_unconfirmed_election_has_lost_does_not_pass_for_committed() {
    let (mut world, producer) = World::with_lineage();
    world.run_to(producer, 0, true, position(0, 5));
    let kept = world.log.len();
    world.run_to(producer, 1, false, position(0, 5));
    world.log.truncate(kept);
    world.lead_in(&elected(false));
    world.run_to(producer, 0, true, position(0, 10));
    assert_eq!([0, 1].map(|partition| world.fate(producer, partition)), [Fate::Committed, Fate::Forgotten]);
}

#[test]
fn a_transaction_that_an_unconfirmed_election_can_tear_or_join_to_another_is_reported_once() {
    for (version, is_open, expected) in [(OLD, true, 1), (NEW, true, 1), (OLD, false, 1), (NEW, false, 0)] {
        let (mut world, producer) = World::with_lineage();
        assert!(!is_open || world.add(version, producer, 0) == 0);
        world.fail_over();
        assert_eq!(world.reported, []);
        world.lead_in(&elected(false));
        assert_eq!(world.reported.len(), usize::from(is_open), "its client may never return");
        let next = world.run(version, producer, true);
        world.fail_over();
        world.run(version, next, true);
        assert_eq!(world.reported, vec![Cause::UnconfirmedElection; expected]);
    }
}

#[test]
fn offsets_are_reported_if_they_are_aborted_although_their_commit_may_be_lost() {
    for (after, expected) in [(image(), &[][..]), (recovered(), &[Cause::OffsetsDiscarded])] {
        let (mut world, producer) = World::with_lineage();
        let offsets = Partition { topic: OFFSETS_TOPIC.to_owned(), topic_id: None, index: 0 };
        world.send(OLD, add_offsets(producer, &offsets));
        world.lead_in(&after);
        world.pass(TIMEOUT_MS);
        assert_eq!(world.reported, expected);
    }
}

#[test]
fn every_commit_that_a_loss_refuses_is_reported_with_its_transactional_id() {
    // The log has nothing as after a failover, only the producer, or its transaction too.
    let losses = [(0, image()), (1, elected(false)), (2, recovered()), (2, elected(true))];
    for (is_refused, (kept, after)) in losses.map(|loss| (true, loss)).into_iter().chain([(false, (2, image()))]) {
        for version in [1, OLD] {
            let (mut world, producer) = World::with_lineage();
            assert_eq!(world.add(OLD, producer, 0), 0);
            world.log.truncate(kept);
            world.lead_in(&after);
            assert_eq!(Doubt::is_refusal(&world.ask(version, end(producer, true))), is_refused);
        }
    }
    let text = |commit| Doubt::if_refused(&end((7, 2), commit)).map(|doubt| doubt.to_string());
    assert_eq!(text(true).as_deref(), Some(r#"refused a commit of transactional id "t" (producer 7, epoch 2)"#));
    assert_eq!(text(false), None);
}

#[test]
fn a_failover_that_has_provably_lost_nothing_costs_no_producer_its_commit() {
    let (mut world, producer) = World::with_lineage();
    assert_eq!(world.add(OLD, producer, 0), 0);
    world.settings.lossless_since = Some(LeaderEpoch(0));
    world.lead_in(&recovered());
    assert_eq!(world.end(OLD, producer, true), Ok(producer));
    assert_eq!(world.reported, []);
}

#[test]
fn a_commit_that_looks_like_a_retry_after_an_unconfirmed_election_is_reported() {
    let (mut world, producer) = World::with_lineage();
    world.run(OLD, producer, true);
    assert_eq!(world.add(OLD, producer, 0), 0);
    world.log.pop();
    world.lead_in(&elected(false));
    assert_eq!(world.end(OLD, producer, true), Ok(producer));
    assert_eq!(world.reported, [Cause::UnconfirmedElection]);
}

#[test]
fn a_report_that_is_owed_outlasts_compaction_and_a_change_of_coordinator() {
    let (mut world, producer) = World::with_lineage();
    world.lead_in(&elected(false));
    world.log = world.coordinator.snapshot(None, usize::MAX);
    world.fail_over();
    world.run(OLD, producer, true);
    assert_eq!(world.reported, [Cause::UnconfirmedElection]);
}

#[test]
fn lost_records_name_an_id_only_if_they_have_changed_its_transaction() {
    let lost = |act: &dyn Fn(&mut World, (i64, i16))| {
        let ((mut world, producer), mut lost) = (World::with_lineage(), LostRecords::default());
        act(&mut world, producer);
        world.log.iter().for_each(|record| lost.add(record));
        let doubts = lost.doubts();
        assert!(doubts.iter().all(|doubt| doubt.producer() == producer));
        doubts.iter().map(|doubt| doubt.cause).collect::<Vec<_>>()
    };
    assert_eq!(lost(&|_, _| ()), []);
    assert_eq!(lost(&|world, producer| _ = world.add(NEW, producer, 0)), [Cause::PartitionsLost]);
    assert_eq!(lost(&|world, producer| _ = world.run(OLD, producer, false)), [Cause::AbortLost]);
    let commit_and_abort = |world: &mut World, producer| {
        let next = world.run(NEW, producer, true);
        world.run(NEW, next, false);
    };
    assert_eq!(lost(&commit_and_abort), [Cause::CommitLost]);
}
