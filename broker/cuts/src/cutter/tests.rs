//! Cuts among brokers that answer from an image. Broker 1 coordinates transactions and 2 groups, both lead `orders`, and 3 leads nothing.

mod backup;

use super::*;
use protocol::error::ErrorCode;
use protocol::ids::{BatchNo, BrokerEpoch, TopicId};
use protocol::metadata::draft::Fold;
use protocol::metadata::links::{Link, LinkState, Patterns, Terms};
use protocol::metadata::record::{
    Assignment, BrokerRef, BrokerRegistered, ClusterFormed, ConfigResource, Endpoint, Fact, LeaderChange,
    METADATA_VERSION_MAX, PartitionChange, PartitionsChanged, PartitionsCreated, TopicCreated,
};
use protocol::rpc::convert::uuid_bytes;
use protocol::rpc::pb::cuts::v1::GroupOffsets;
use std::cell::Cell;
use std::collections::VecDeque;
use uuid::Uuid;

const LINK: LinkId = LinkId(Uuid::from_u128(77));
const ORDERS: TopicId = TopicId(Uuid::from_u128(10));

fn register(image: &mut MetadataImage, id: u32) {
    let (broker, epoch) = (BrokerId(id), BrokerEpoch(id.into()));
    let endpoint = Endpoint { host: "h".into(), port: 1 };
    let seen = image.brokers.view(broker);
    image.fold(&Fact::BrokerRegistered(BrokerRegistered {
        broker,
        epoch,
        process_id: Uuid::from_u128(id.into()),
        internal: endpoint.clone(),
        client: endpoint,
        locality: "eu/dc/r".parse().unwrap(),
        directories: vec![Uuid::from_u128(id.into())],
        min_metadata_version: 1,
        max_metadata_version: METADATA_VERSION_MAX,
        seen,
        proof_admissible: false,
    }));
    image.fold(&Fact::BrokerProved(BrokerRef { broker, epoch }));
    image.fold(&Fact::BrokerUnfenced(BrokerRef { broker, epoch }));
}

fn add_partitions(image: &mut MetadataImage, topic: TopicId, first: u32, leaders: &[u32]) {
    let assignment = |leader: &u32| {
        let replicas = vec![BrokerId(*leader)];
        Assignment { isr: replicas.clone(), replicas, leader: Some(BrokerId(*leader)), ..Assignment::default() }
    };
    let assignments = leaders.iter().map(assignment).collect();
    image.fold(&Fact::PartitionsCreated(PartitionsCreated { topic, first, assignments }));
}

fn create(image: &mut MetadataImage, number: u128, name: &str, leaders: &[u32]) {
    let (topic, name) = (TopicId(Uuid::from_u128(number)), name.to_owned());
    image.fold(&Fact::TopicCreated(TopicCreated { topic, name, replication_factor: 1, created_ms: 0 }));
    add_partitions(image, topic, 0, leaders);
}

/// Before any client has needed a coordinator.
fn new_cluster() -> MetadataImage {
    let (mut image, metadata_version) = (MetadataImage::default(), METADATA_VERSION_MAX);
    image.fold(&Fact::ClusterFormed(ClusterFormed {
        cluster_id: Uuid::from_u128(9),
        incarnation: 1,
        metadata_version,
    }));
    (1..=3).for_each(|id| register(&mut image, id));
    create(&mut image, 10, "orders", &[1, 2]);
    let terms = Terms { topics: Patterns(vec!["orders".into()]), ..Terms::default() };
    let (name, state) = ("dr".to_owned(), LinkState::Owning);
    image.fold(&Fact::LinkSet(Link { id: LINK, name, terms, state, turn: 1, step: 1, ..Link::default() }));
    image.batch_no = BatchNo(99);
    image
}

fn cluster() -> MetadataImage {
    let mut image = new_cluster();
    create(&mut image, 50, OFFSETS_TOPIC, &[2, 2]);
    create(&mut image, 51, TRANSACTIONS_TOPIC, &[1, 1]);
    image
}

fn scope() -> Scope {
    Scope { holder: uuid_bytes(LINK.0), groups: vec!["*".into()], ..Scope::default() }
}

fn response(image: &MetadataImage, me: BrokerId, step: Step) -> CutResponse {
    let led = |name: &str| -> Vec<u32> {
        let partitions = image.topics.by_name(name).into_iter().flat_map(|topic| (0..).zip(topic.partitions.iter()));
        partitions.filter(|(_, state)| state.leader == Some(me)).map(|(number, _)| number).collect()
    };
    let coordinated = |name: &str| -> Vec<Coordinated> {
        led(name).into_iter().map(|partition| Coordinated { partition, leader_epoch: 4, version: 0 }).collect()
    };
    let extent = Extent::of(image, LINK).fingerprint();
    let mut response = CutResponse { batch_no: 100 - u64::from(me.0), extent, ..Default::default() };
    match step {
        Step::Hold => (response.coordinators, response.open_transactions) = (coordinated(TRANSACTIONS_TOPIC), 3),
        Step::Offsets => {
            response.coordinators = coordinated(OFFSETS_TOPIC);
            response.groups = vec![GroupOffsets { group: "g".into(), ..Default::default() }];
        }
        Step::Ends => {
            let end = |partition: u32| PartitionEnd { partition, high_watermark: me.0.into(), ..Default::default() };
            let partitions = led("orders").into_iter().map(end).collect();
            response.topics = vec![TopicEnds { topic_id: topic_id_bytes(ORDERS), partitions }];
        }
        Step::Release | Step::Unspecified => response.coordinators = coordinated(TRANSACTIONS_TOPIC),
    }
    response
}

/// Takes a cut in which each answer takes `pause_ms`, and passes through `change`. Returns who was asked for what, and the outcome.
fn take(
    image: &MetadataImage,
    pause_ms: Millis,
    change: impl Fn(Step, u32, CutResponse) -> Result<CutResponse, ApiError>,
) -> (Vec<(Step, u32)>, Result<Cut, CutError>) {
    take_with(scope(), (image, image), pause_ms, change)
}

/// Likewise for any scope, with the cutter's images at the beginning and afterwards.
fn take_with(
    scope: Scope,
    (first, image): (&MetadataImage, &MetadataImage),
    pause_ms: Millis,
    change: impl Fn(Step, u32, CutResponse) -> Result<CutResponse, ApiError>,
) -> (Vec<(Step, u32)>, Result<Cut, CutError>) {
    let (mut cutter, asks) = Cutter::begin(7, scope, first, 0).unwrap();
    let (mut open, mut asked, mut now) = (VecDeque::from(asks), Vec::new(), 0);
    loop {
        let (to, request) = open.pop_front().expect("there is an ask or an outcome");
        asked.push((request.step(), to.0));
        now += pause_ms;
        let answer = change(request.step(), to.0, response(image, to, request.step()));
        let progress = cutter.answered(to, answer, image, now);
        assert!(open.is_empty() || progress.asks.is_empty() && progress.outcome.is_none(), "a step is still open");
        open.extend(progress.asks);
        if let Some(outcome) = progress.outcome.or_else(|| cutter.finish(image, now + IMAGE_WAIT_MS)) {
            return (asked, outcome);
        }
    }
}

const STEPS: [(Step, u32); 6] =
    [(Step::Hold, 1), (Step::Offsets, 2), (Step::Ends, 1), (Step::Ends, 2), (Step::Ends, 3), (Step::Release, 1)];

#[test]
fn each_step_waits_for_the_one_before_and_every_broker_takes_part() {
    let (asked, cut) = take(&cluster(), 1, |_, _, response| Ok(response));
    let cut = cut.unwrap();
    assert_eq!(asked, STEPS);
    assert_eq!((cut.id, cut.is_atomic, cut.batch_no, cut.open_transactions, cut.groups.len()), (7, true, 97, 3, 1));
    let ends: Vec<_> = cut.topics[0].partitions.iter().map(|end| (end.partition, end.high_watermark)).collect();
    assert_eq!(ends, [(0, 1), (1, 2)]);
}

#[test]
fn a_cut_is_discarded_if_a_coordinator_has_moved_during_the_hold() {
    let (_, outcome) = take(&cluster(), 1, |step, _, mut response| {
        if step == Step::Release {
            response.coordinators[1].leader_epoch += 1;
        }
        Ok(response)
    });
    assert_eq!(outcome, Err(not_covered(TRANSACTIONS_TOPIC, 1)));
}

#[test]
fn a_cut_is_discarded_unless_it_covers_every_partition() {
    for (short, topic) in [
        (Step::Hold, TRANSACTIONS_TOPIC),
        (Step::Offsets, OFFSETS_TOPIC),
        (Step::Ends, "orders"),
        (Step::Release, TRANSACTIONS_TOPIC),
    ] {
        let (_, outcome) = take(&cluster(), 1, |step, _, mut response| {
            if step == short {
                response.coordinators.retain(|coordinated| coordinated.partition != 1);
                response.topics.iter_mut().for_each(|topic| topic.partitions.retain(|end| end.partition != 1));
            }
            Ok(response)
        });
        assert_eq!(outcome, Err(not_covered(topic, 1)), "{short:?}");
    }
}

#[test]
fn commits_are_released_whatever_fails() {
    for failing in STEPS {
        let error = ApiError::new(ErrorCode::Timeout, "no answer");
        let change = |step, to, response| if (step, to) == failing { Err(error.clone()) } else { Ok(response) };
        let (asked, outcome) = take(&cluster(), 1, change);
        assert_eq!(asked.last(), Some(&(Step::Release, 1)));
        assert!(asked.iter().all(|(step, _)| *step <= failing.0 || *step == Step::Release), "{asked:?}");
        assert_eq!(outcome, Err(CutError::Failed { broker: BrokerId(failing.1), step: failing.0, error }));
    }
    let (asked, outcome) = take(&cluster(), Millis::from(HOLD_MS) + 1, |_, _, response| Ok(response));
    assert_eq!((asked, outcome), (vec![(Step::Hold, 1), (Step::Release, 1)], Err(CutError::TooSlow)));
}

#[test]
fn a_cut_is_discarded_if_any_broker_knows_of_a_partition_that_it_lacks() {
    let (asked, outcome) = take(&new_cluster(), 1, |_, _, response| Ok(response));
    assert!(asked.iter().all(|(step, _)| *step == Step::Ends) && outcome.is_ok(), "there are no coordinators to ask");
    let (mut grown, mut with_transactions) = (new_cluster(), new_cluster());
    add_partitions(&mut grown, ORDERS, 2, &[1]);
    create(&mut with_transactions, 51, TRANSACTIONS_TOPIC, &[1]);
    for newer in [grown, with_transactions] {
        let (_, outcome) = take(&new_cluster(), 1, |step, to, usual| {
            Ok(if to == 3 { response(&newer, BrokerId(to), step) } else { usual })
        });
        assert_eq!(outcome, Err(CutError::ExtentChanged { broker: BrokerId(3) }));
    }
}

#[test]
fn no_commit_is_held_while_a_partition_lacks_a_leader() {
    let mut image = cluster();
    image.fold(&Fact::BrokerFenced(BrokerRef { broker: BrokerId(2), epoch: BrokerEpoch(2) }));
    let error = Cutter::begin(7, scope(), &image, 0).unwrap_err();
    assert_eq!(error.to_string(), "partition 1 of orders has no leader, like 2 more that the cut needs");
}

#[test]
fn brokers_of_every_release_have_the_same_fingerprint() {
    assert_eq!(Extent::of(&cluster(), LINK).fingerprint(), 0x454d_57e0_203f_142d);
}

#[test]
fn offsets_are_read_before_the_records_and_schemas_after_them() {
    let mut image = cluster();
    create(&mut image, 11, "connect-offsets", &[3]);
    create(&mut image, 12, "_schemas", &[1]);
    let link = image.links.get(LINK).unwrap().clone();
    let terms = Terms { topics: Patterns(vec!["*".into()]), ..Terms::default() };
    image.fold(&Fact::LinkSet(Link { terms, step: 2, ..link }));
    let compacted = [("cleanup.policy".to_owned(), Some("compact".to_owned()))].into();
    let image = image.with_configs(ConfigResource::Cluster, &compacted);
    // Every log grows by one record with each answer.
    let time = Cell::new(0);
    let (_, cut) = take(&image, 1, |step, broker, mut response| {
        time.set(time.get() + 1);
        let led = [(1, 10, 0), (2, 10, 1), (3, 11, 0), (1, 12, 0)].into_iter();
        let ends = led.filter(|(leader, ..)| step == Step::Ends && *leader == broker).map(|(_, topic, partition)| {
            let partitions = vec![PartitionEnd { partition, high_watermark: time.get(), ..Default::default() }];
            TopicEnds { topic_id: topic_id_bytes(TopicId(Uuid::from_u128(topic))), partitions }
        });
        response.topics = ends.collect();
        Ok(response)
    });
    let ends: Vec<_> = cut.unwrap().topics.iter().flat_map(|of| &of.partitions).map(|end| end.high_watermark).collect();
    let [first, second, offsets, schemas] = ends[..] else { panic!("{ends:?}") };
    assert!(offsets < first.min(second) && first.max(second) < schemas, "{ends:?}");
}

/// The images before and after broker 1 hands a partition over to broker 3.
fn around_handover() -> (MetadataImage, MetadataImage) {
    let (mut before, replicas) = (cluster(), vec![BrokerId(1), BrokerId(3)]);
    let assignment = Assignment { isr: replicas.clone(), replicas, leader: Some(BrokerId(1)), ..Assignment::default() };
    before.fold(&Fact::PartitionsCreated(PartitionsCreated { topic: ORDERS, first: 2, assignments: vec![assignment] }));
    let handover = PartitionChange { partition: 2, leader: LeaderChange::Broker(BrokerId(3)), ..Default::default() };
    let mut after = before.clone();
    after.fold(&Fact::PartitionsChanged(PartitionsChanged { topic: ORDERS, changes: vec![handover] }));
    (before, after)
}

#[test]
fn no_exact_cut_has_the_end_of_a_leader_that_may_have_missed_a_handover() {
    let (before, after) = around_handover();
    // Broker 1 always answers as the leader. Broker 3 reports no end, and answers from this image or not at all.
    for (image, of_three, is_exact) in
        [(&before, Some(99), true), (&after, Some(99), false), (&before, Some(100), false), (&before, None, false)]
    {
        for scope in [scope(), Scope::default()] {
            let (_, cut) = take_with(scope, (&before, image), 1, |step, to, _| {
                let batch_no = if to == 3 { of_three } else { Some(99) };
                let batch_no = batch_no.ok_or_else(|| ApiError::new(ErrorCode::Timeout, "no answer"))?;
                Ok(CutResponse { batch_no, ..response(&before, BrokerId(to), step) })
            });
            assert_eq!(cut.is_ok_and(|cut| cut.inexact.is_none()), is_exact, "{of_three:?}");
        }
    }
}

#[test]
fn newer_metadata_is_awaited_after_the_release_and_spoils_a_cut_only_if_a_leader_has_changed() {
    let (before, mut moved) = around_handover();
    let mut harmless = before.clone();
    (harmless.batch_no, moved.batch_no) = (BatchNo(100), BatchNo(100));
    for (image, now, is_exact) in [(&harmless, 1, true), (&moved, 1, false), (&before, IMAGE_WAIT_MS, false)] {
        for scope in [scope(), Scope { may_be_partial: true, ..scope() }, Scope::default()] {
            let (mut cutter, mut asks) = Cutter::begin(7, scope, &before, 0).unwrap();
            while let Some((to, request)) = asks.pop() {
                let answer = CutResponse { batch_no: 100, ..response(&before, to, request.step()) };
                let progress = cutter.answered(to, Ok(answer), &before, 0);
                assert_eq!(progress.outcome, None);
                asks.extend(progress.asks);
            }
            assert_eq!((cutter.step, cutter.deadline()), (Step::Release, Some(IMAGE_WAIT_MS)));
            assert_eq!(cutter.finish(&before, 1), None);
            assert_eq!(cutter.finish(image, now).unwrap().is_ok_and(|cut| cut.inexact.is_none()), is_exact);
            assert_eq!(cutter.finish(image, now), None, "the outcome is given once");
        }
    }
}

#[test]
fn a_partial_cut_names_what_it_lacks_and_claims_no_ties_that_a_broker_has_not_reported() {
    let mut image = cluster();
    image.fold(&Fact::BrokerFenced(BrokerRef { broker: BrokerId(2), epoch: BrokerEpoch(2) }));
    let partial = Scope { may_be_partial: true, ..scope() };
    let cut = take_with(partial.clone(), (&image, &image), 1, |_, _, response| Ok(response)).1.unwrap();
    let inexact = cut.inexact.unwrap();
    assert_eq!((inexact.everything, inexact.groups, inexact.topic_ids), (false, true, vec![topic_id_bytes(ORDERS)]));
    assert_eq!(cut.ties.unwrap().span_ms, 0);
    let (_, cut) = take_with(partial, (&image, &image), 1, |_, to, response| {
        Ok(CutResponse { extent: response.extent + u64::from(to == 3), ..response })
    });
    assert!(cut.unwrap().inexact.unwrap().everything, "broker 3 knows of other partitions");
}

#[test]
fn a_cut_during_which_ties_may_have_been_lost_claims_none_and_counts_as_one_from_before() {
    let before = cluster();
    let shorter = [("transactional.id.expiration.ms".to_owned(), Some("60000".to_owned()))].into();
    let after = cluster().with_configs(ConfigResource::Cluster, &shorter);
    for (image, span_ms) in [(&before, 500), (&after, 0)] {
        let (_, cut) = take_with(Scope { may_be_partial: true, ..scope() }, (&before, image), 1, |_, _, response| {
            Ok(CutResponse { ties: Some(Ties { span_ms: 500, ..Ties::default() }), ..response })
        });
        let cut = cut.unwrap();
        assert_eq!((cut.ties_history, cut.ties.unwrap().span_ms), (ties_history(&before), span_ms));
    }
}

#[test]
fn ties_from_newer_metadata_do_not_count_even_if_that_broker_reports_no_ends() {
    let (image, partial) = (cluster(), Scope { may_be_partial: true, ..scope() });
    let (_, cut) = take_with(partial, (&image, &image), 1, |step, to, response| match (step, to) {
        (Step::Ends, 1) => Err(ApiError::new(ErrorCode::Timeout, "no answer")),
        (_, 1) => Ok(CutResponse { batch_no: 100, ties: Some(Ties { span_ms: 500, ..Ties::default() }), ..response }),
        _ => Ok(response),
    });
    assert_eq!(cut.unwrap().ties.unwrap().span_ms, 0);
}

#[test]
fn a_cut_without_a_transaction_coordinator_says_whether_that_is_all_it_lacks() {
    let mut image = new_cluster();
    create(&mut image, 51, TRANSACTIONS_TOPIC, &[1, 3]);
    image.fold(&Fact::BrokerFenced(BrokerRef { broker: BrokerId(3), epoch: BrokerEpoch(3) }));
    for agrees in [true, false] {
        let (_, cut) = take_with(Scope { may_be_partial: true, ..scope() }, (&image, &image), 1, |_, _, response| {
            Ok(CutResponse { extent: response.extent + u64::from(!agrees), ..response })
        });
        let cut = cut.unwrap();
        assert_eq!((cut.inexact.unwrap().everything, cut.lacks_only_hold), (true, agrees));
    }
}

#[test]
fn a_broker_is_asked_for_all_its_ends_only_once() {
    let mut image = new_cluster();
    create(&mut image, 11, "connect-offsets", &[3]);
    create(&mut image, 12, "_schemas", &[1]);
    let compacted = [("cleanup.policy".to_owned(), Some("compact".to_owned()))].into();
    let image = image.with_configs(ConfigResource::Cluster, &compacted);
    let (mut cutter, mut asks) = Cutter::begin(7, Scope::default(), &image, 0).unwrap();
    let mut orders = Vec::new();
    while let Some((to, request)) = asks.pop() {
        orders.extend((to == BrokerId(1)).then(|| request.only()));
        asks.extend(cutter.answered(to, Ok(response(&image, to, request.step())), &image, 0).asks);
    }
    assert_eq!(orders, [Order::Before, Order::Unspecified, Order::After]);
}

#[test]
fn a_deleted_topic_is_in_a_cut_only_if_all_group_coordinators_have_named_it() {
    let mut image = new_cluster();
    create(&mut image, 50, OFFSETS_TOPIC, &[1, 2]);
    let deleted = |id: &'static str, groups: &[&str]| DeletedTopic {
        topic_id: id.into(),
        groups: groups.iter().map(|group| (*group).to_owned()).collect(),
    };
    let (_, cut) = take(&image, 1, |step, to, response| {
        let deleted_topics = match (step, to) {
            (Step::Offsets, 1) => vec![deleted("both", &["b"]), deleted("first", &[])],
            (Step::Offsets, _) => vec![deleted("both", &["a"]), deleted("second", &[])],
            _ => Vec::new(),
        };
        Ok(CutResponse { deleted_topics, ..response })
    });
    assert_eq!(cut.unwrap().deleted_topics, [deleted("both", &["a", "b"])]);
}
