//! The backup's cuts, and offsets that a restore brings.

use broker_engine::testing::led_by;
use groups::{Coordinator, Request, Response};
use kafka::error::KafkaError;
use kafka::messages::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use protocol::error::ErrorCode;
use protocol::ids::{LeaderEpoch, LinkId, RestoreId, TopicId};
use protocol::metadata::backup::Restore;
use protocol::metadata::draft::Fold;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{AwaitedCoordinators, Link, LinkState, Patterns, Terms};
use protocol::metadata::names::OFFSETS_TOPIC;
use protocol::metadata::record::{
    Assignment, Fact, PartitionsCreated, RestoreEnded, RestoredLog, TopicCreated, TopicRestoring,
};
use protocol::metadata::recovery::{begin_again, next_incarnation};
use protocol::rpc::backup::restore_id_bytes;
use protocol::rpc::convert::topic_id_bytes;
use protocol::rpc::pb::archivist::v1::RestoreOffsets;
use protocol::rpc::pb::cuts::v1::{CommittedOffset, Coordinated, CutRequest, CutResponse, GroupOffsets, Scope, Step};
use transactions::{Held, LinkResponse};
use uuid::Uuid;

use super::links::{NOW, ask, coordinator};
use super::{ME, TOPIC, commit};
use crate::cut_step::{CutStep, Work};
use crate::decider::Decider;
use crate::imports;

const OLD: TopicId = TopicId(Uuid::from_u128(0x01d));

fn step(image: &MetadataImage, step: Step, known: &[Coordinated]) -> CutStep {
    let scope = Some(Scope { known: known.to_vec(), ..Scope::default() });
    CutStep::new(image, ME, &CutRequest { id: 7, scope, step: step.into(), hold_ms: 100, ..Default::default() })
        .unwrap()
}

fn reported(coordinator: &mut Coordinator, image: &MetadataImage, known: &[Coordinated]) -> CutResponse {
    let mut step = step(image, Step::Offsets, known);
    let Work::Groups(partitions, request) = step.work() else { panic!("no group is asked") };
    step.groups_answered(partitions[0], Ok(ask(coordinator, image, request)));
    step.finish(image).unwrap()
}

/// The offset of each group. None: it is unchanged.
fn offsets(response: &CutResponse) -> Vec<Option<i64>> {
    response.groups.iter().map(|group| (!group.is_unchanged).then(|| group.offsets[0].offset)).collect()
}

#[test]
fn a_group_is_unchanged_only_since_a_version_that_this_coordinator_has_given_out() {
    let image = led_by(ME, 1);
    let mut first = coordinator(&image);
    for group in ["a", "b"] {
        ask(&mut first, &image, commit(group, 1, ""));
    }
    let full = reported(&mut first, &image, &[]);
    assert_eq!(offsets(&full), [Some(1), Some(1)]);
    ask(&mut first, &image, commit("b", 2, ""));
    assert_eq!(offsets(&reported(&mut first, &image, &full.coordinators)), [None, Some(2)]);
    // A coordinator reads its log again after a failed append, within the same leader epoch.
    let mut second = Coordinator::new(Coordinator::settings_in(&image), 2);
    second.begin(NOW);
    for group in ["a", "b"] {
        ask(&mut second, &image, commit(group, 3, ""));
    }
    assert_eq!(offsets(&reported(&mut second, &image, &full.coordinators)), [Some(3), Some(3)]);
}

#[test]
fn a_failed_coordinator_is_left_out_and_a_stuck_commit_names_its_topics() {
    let image = led_by(ME, 1);
    let mut loading = step(&image, Step::Offsets, &[]);
    let Work::Groups(partitions, _) = loading.work() else { panic!("no group is asked") };
    loading.groups_answered(partitions[0], Err(KafkaError::CoordinatorLoadInProgress));
    let response = loading.finish(&image).unwrap();
    assert!(response.coordinators.is_empty() && response.inexact.unwrap().reason.contains("loading"));
    let mut hold = step(&image, Step::Hold, &[]);
    let held = Held { torn_topics: [TOPIC.0.to_owned(), OFFSETS_TOPIC.to_owned()].into(), ..Held::default() };
    hold.transactions_answered(partitions[0], Ok(transactions::Response::Link(Ok(LinkResponse::Held(held)))));
    let inexact = hold.finish(&image).unwrap().inexact.unwrap();
    assert_eq!((inexact.topic_ids, inexact.groups), (vec![topic_id_bytes(TopicId(TOPIC.1))], true));
}

/// With the topic `old`, which is being restored.
fn restoring() -> MetadataImage {
    let mut image = led_by(ME, 1);
    let assignments = vec![Assignment { replicas: vec![ME], ..Assignment::default() }];
    let partitions = vec![RestoredLog { start: 0, own_from: LeaderEpoch(1 << 20) }];
    for fact in [
        Fact::RestoreBegan(Restore { topic_count: 1, is_whole: true, ..Restore::default() }),
        Fact::TopicCreated(TopicCreated { topic: OLD, name: "old".into(), replication_factor: 1, created_ms: 0 }),
        Fact::PartitionsCreated(PartitionsCreated { topic: OLD, first: 0, assignments }),
        Fact::TopicRestoring(TopicRestoring { topic: OLD, source: OLD, partitions }),
    ] {
        image.fold(&fact);
    }
    image
}

fn restore_of(topic: TopicId) -> RestoreOffsets {
    let offsets = vec![CommittedOffset { topic_id: topic_id_bytes(topic), offset: 42, ..Default::default() }];
    let groups = vec![GroupOffsets { group: "a".into(), offsets, ..Default::default() }];
    RestoreOffsets { restore_id: restore_id_bytes(RestoreId::default()), groups }
}

/// The offset of group `a` in partition 0 of a topic, and the error.
fn fetched(coordinator: &mut Coordinator, image: &MetadataImage, name: &str) -> (i64, i16) {
    let topic = OffsetFetchRequestTopics { name: name.into(), partition_indexes: vec![0], ..Default::default() };
    let request = OffsetFetchRequestGroup { group_id: "a".into(), topics: Some(vec![topic]), ..Default::default() };
    let Response::FetchOffsets(response) = ask(coordinator, image, Request::FetchOffsets(request, false)) else {
        panic!("the answer to another request")
    };
    let partition = &response.topics[0].partitions[0];
    (partition.committed_offset, partition.error_code)
}

#[test]
fn a_restore_that_a_recovery_has_brought_back_sets_no_reader_back() {
    let (closed, mut open) = (restoring(), restoring());
    let ended = RestoreEnded { id: RestoreId::default(), is_cancelled: false, skipped_records: 0, at_ms: 0 };
    open.fold(&Fact::RestoreEnded(ended));
    open.batch_no.0 += 1;
    let recovered = begin_again(&closed, next_incarnation(closed.cluster.incarnation, 7), 3);
    // Without a recovery, the offset is a leftover of an earlier topic with this id.
    for (image, expected) in [(&recovered, 50), (&closed, 42)] {
        let mut coordinator = coordinator(&open);
        let Request::Commit(mut read) = commit("a", 50, "") else { panic!("it is a commit") };
        (read.topics[0].name, read.topics[0].topic_id) = ("old".into(), OLD.0);
        ask(&mut coordinator, &open, Request::Commit(read));
        assert_eq!(offsets(&reported(&mut coordinator, image, &[])), [Some(50)]);
        ask(&mut coordinator, image, imports::restored(image, ME, restore_of(OLD)).unwrap().remove(0).1);
        assert_eq!(fetched(&mut coordinator, &open, "old"), (expected, 0));
    }
}

#[test]
fn offsets_in_a_topic_that_joins_a_link_wait_for_the_late_import_of_a_failover() {
    for (linked, is_awaited, waits) in [("old", true, true), ("old", false, false), ("other", true, false)] {
        let [topics, groups] = [linked, "a"].map(|name| Patterns(vec![name.to_owned()]));
        let awaited = AwaitedCoordinators { groups: Vec::from_iter(is_awaited.then_some(true)), ..Default::default() };
        let (mut image, terms) = (restoring(), Terms { topics, groups, ..Terms::default() });
        let (id, name, state) = (LinkId(Uuid::from_u128(3)), "dr".to_owned(), LinkState::Owning);
        image.fold(&Fact::LinkSet(Link { id, name, terms, awaited, state, turn: 2, step: 1, ..Link::default() }));
        assert_eq!(imports::restored(&image, ME, restore_of(OLD)).is_err(), waits);
    }
}

#[test]
fn restored_offsets_appear_when_their_topic_opens_and_a_late_request_changes_nothing() {
    let closed = restoring();
    let mut coordinator = coordinator(&closed);
    ask(&mut coordinator, &closed, commit("a", 7, ""));
    let refusal = imports::restored(&closed, ME, restore_of(TopicId(TOPIC.1))).unwrap_err();
    assert_eq!(refusal.code, ErrorCode::InvalidRequest);
    let (at, request) = imports::restored(&closed, ME, restore_of(OLD)).unwrap().remove(0);
    assert_eq!(imports::offsets_answered(at, Ok(ask(&mut coordinator, &closed, request.clone()))), Ok(()));
    assert_eq!(fetched(&mut coordinator, &closed, "old"), (-1, KafkaError::UnstableOffsetCommit.code()));
    assert_eq!(reported(&mut coordinator, &closed, &[]).groups[0].offsets.len(), 2);

    let mut open = closed.clone();
    open.fold(&Fact::RestoreEnded(RestoreEnded {
        id: RestoreId::default(),
        is_cancelled: false,
        skipped_records: 0,
        at_ms: 0,
    }));
    assert_eq!(fetched(&mut coordinator, &open, "old"), (42, 0));
    assert_eq!(fetched(&mut coordinator, &open, TOPIC.0), (7, 0));
    let late = imports::offsets_answered(at, Ok(ask(&mut coordinator, &open, request)));
    assert_eq!(late.unwrap_err().code, ErrorCode::WrongBackupState);
    assert_eq!(imports::restored(&open, ME, restore_of(OLD)).unwrap_err().code, ErrorCode::WrongBackupState);
}
