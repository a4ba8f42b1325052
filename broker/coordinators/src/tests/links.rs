//! Cuts, imports, gates and markers of a link that has topic `t10`, and the groups and transactional ids that begin with `shop`.

use broker_engine::testing::{at, groups_topic, led_by};
use bytes::Bytes;
use groups::{Coordinator, Now, RequestId};
use kafka::error::KafkaError;
use protocol::error::ErrorCode;
use protocol::ids::{LeaderEpoch, LinkId, TopicPartition};
use protocol::metadata::draft::Fold;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, LinkState, Patterns, Permit, Terms};
use protocol::metadata::record::{Assignment, Fact, PartitionsCreated, TopicDeleted, TopicPurged};
use protocol::rpc::convert::{topic_id_bytes, uuid_bytes};
use protocol::rpc::pb::cuts::v1::{
    CommittedOffset, CutRequest, DeletedTopic, GroupOffsets, Scope, Step, TransactionalId,
};
use protocol::rpc::pb::links::v1::{GroupsOfDeletedTopics, ImportOffsets, ImportTransactions};
use std::sync::Arc;
use transactions::{MarkerId, Partition};
use uuid::Uuid;

use super::{ME, OTHER, client, commit};
use crate::cut_step::{CutStep, Work};
use crate::decider::{Decider, Marks};
use crate::imports;
use crate::link_gates::{expect_commit_allowed, expect_group_open, expect_id_open, permits};
use crate::markers::Markers;
use crate::topics::ImageTopics;

const LINK: LinkId = LinkId(Uuid::from_u128(77));
pub(super) const NOW: Now = Now::exactly(5_000, 1_700_000_000_000);

/// This broker coordinates all groups, in one partition.
fn linked(state: LinkState) -> MetadataImage {
    let (mut image, shop) = (led_by(ME, 1), Patterns(vec!["shop*".into()]));
    let (topics, max_lag_ms) = (Patterns(vec!["t10".into()]), Some(1_000));
    let terms = Terms { topics, groups: shop.clone(), transactional_ids: shop, max_lag_ms, ..Terms::default() };
    let link = Link { id: LINK, name: "dr".into(), terms, turn: 1, is_mirrored: true, ..Link::default() };
    image.fold(&Fact::LinkSet(Link { state: LinkState::Owning, step: 1, ..link.clone() }));
    image.fold(&Fact::LinkSet(Link { state, step: 2, ..link }));
    image
}

pub(super) fn coordinator(image: &MetadataImage) -> Coordinator {
    let mut coordinator = Coordinator::new(Coordinator::settings_in(image), 1);
    coordinator.begin(NOW);
    coordinator
}

pub(super) fn ask(coordinator: &mut Coordinator, image: &MetadataImage, request: groups::Request) -> groups::Response {
    let topics = ImageTopics(Arc::new(image.clone()));
    match coordinator.handle(RequestId(1), &client(), request, &topics, NOW).pop() {
        Some(groups::Effect::Reply(_, response)) => response,
        other => panic!("{other:?} is no answer"),
    }
}

fn step(image: &MetadataImage, step: Step) -> CutStep {
    let scope = Scope { holder: uuid_bytes(LINK.0), groups: vec!["shop*".into()], ..Scope::default() };
    CutStep::new(
        image,
        ME,
        &CutRequest { id: 7, scope: Some(scope), step: step.into(), hold_ms: 100, ..Default::default() },
    )
    .unwrap()
}

fn offsets_in_cut(coordinator: &mut Coordinator, image: &MetadataImage) -> Vec<GroupOffsets> {
    let mut step = step(image, Step::Offsets);
    let Work::Groups(partitions, request) = step.work() else { panic!("no group is asked") };
    step.groups_answered(partitions[0], Ok(ask(coordinator, image, request)));
    let response = step.finish(image).unwrap();
    assert_eq!(response.coordinators.len(), 1);
    response.groups
}

#[test]
fn offsets_travel_from_the_owner_to_the_mirror_unchanged() {
    let (owning, mirroring) = (linked(LinkState::Owning), linked(LinkState::Mirroring));
    let (mut owner, mut mirror) = (coordinator(&owning), coordinator(&mirroring));
    for group in ["shop.cart", "local"] {
        ask(&mut owner, &owning, commit(group, 42, "note"));
    }
    let groups = offsets_in_cut(&mut owner, &owning);
    assert_eq!((groups.len(), groups[0].group.as_str(), groups[0].offsets[0].offset), (1, "shop.cart", 42));
    let import = ImportOffsets { groups: groups.clone(), partitions: vec![0], asked_at: 1, ..Default::default() };
    for (at, request) in imports::offsets(&mirroring, ME, (LINK, 0), import).unwrap() {
        assert_eq!(imports::offsets_answered(at, Ok(ask(&mut mirror, &mirroring, request))), Ok(()));
    }
    assert_eq!(offsets_in_cut(&mut mirror, &mirroring), groups);
}

#[test]
fn a_cut_names_the_groups_that_have_offsets_in_a_topic_of_another_link_to_the_same_peer() {
    let list = |pattern: &str| Patterns(vec![pattern.into()]);
    let two_links = |second_peer: &str| {
        let mut image = led_by(ME, 1);
        for (id, name, topics, groups, peer) in
            [(77, "dr", "other", "shop*", "west"), (78, "second", "t10", "other", second_peer)]
        {
            let terms = Terms { topics: list(topics), groups: list(groups), ..Terms::default() };
            let (id, name, state) = (LinkId(Uuid::from_u128(id)), name.into(), LinkState::Owning);
            let peer_cluster = peer.into();
            image.fold(&Fact::LinkSet(Link {
                id,
                name,
                peer_cluster,
                terms,
                state,
                turn: 1,
                step: 1,
                ..Link::default()
            }));
        }
        image
    };
    let split_in = |image: &MetadataImage| {
        let (mut owner, mut step) = (coordinator(image), step(image, Step::Offsets));
        for number in 10..35 {
            ask(&mut owner, image, commit(&format!("shop.{number}"), 42, ""));
        }
        let Work::Groups(partitions, request) = step.work() else { panic!("no group is asked") };
        step.groups_answered(partitions[0], Ok(ask(&mut owner, image, request)));
        step.finish(image).unwrap().split_offsets
    };
    assert_eq!(split_in(&linked(LinkState::Owning)), None);
    assert_eq!(split_in(&two_links("north")), None);
    let split = split_in(&two_links("west")).unwrap();
    assert_eq!((split.count, split.named.len()), (25, cuts::limits::SPLIT_OFFSETS_NAMED_MAX));
    assert_eq!((split.named[1].group.as_str(), split.named[1].topic.as_str()), ("shop.11", "t10"));
}

fn with_deleted_topic(mut image: MetadataImage) -> MetadataImage {
    image.fold(&Fact::TopicDeleted(TopicDeleted { topic: at(10, 0).topic, at_ms: 1 }));
    image.batch_no.0 += 1;
    image
}

/// A coordinator at which two groups have offsets in the link's topic.
fn with_two_groups() -> Coordinator {
    let owning = linked(LinkState::Owning);
    let mut coordinator = coordinator(&owning);
    for group in ["shop.a", "shop.b"] {
        ask(&mut coordinator, &owning, commit(group, 42, ""));
    }
    coordinator
}

fn deleted_topic(groups: &[&str]) -> Vec<DeletedTopic> {
    let groups = groups.iter().map(|group| (*group).to_owned()).collect();
    vec![DeletedTopic { topic_id: topic_id_bytes(at(10, 0).topic), groups }]
}

#[test]
fn a_cut_names_the_groups_of_a_deleted_topic_unless_that_is_purged_meanwhile() {
    let deleted = with_deleted_topic(linked(LinkState::Owning));
    let mut purged = deleted.clone();
    purged.fold(&Fact::TopicPurged(TopicPurged { topic: at(10, 0).topic }));
    for (image, expected) in [(&deleted, deleted_topic(&["shop.a", "shop.b"])), (&purged, Vec::new())] {
        let mut step = step(&deleted, Step::Offsets);
        let Work::Groups(partitions, request) = step.work() else { panic!("no group is asked") };
        step.groups_answered(partitions[0], Ok(ask(&mut with_two_groups(), image, request)));
        assert_eq!(step.finish(image).unwrap().deleted_topics, expected);
    }
}

/// Tells a mirror which of the groups that match have offsets in the deleted topic at the owner.
fn import_deleted(mirror: &mut Coordinator, topics: Vec<DeletedTopic>, pattern: &str) {
    let image = with_deleted_topic(linked(LinkState::Mirroring));
    mirror.configure(Coordinator::settings_in(&image), NOW);
    let deleted = Some(GroupsOfDeletedTopics { topics, patterns: vec![pattern.to_owned()] });
    let import = ImportOffsets { partitions: vec![0], deleted, ..Default::default() };
    for (at, request) in imports::offsets(&image, ME, (LINK, 0), import).unwrap() {
        assert_eq!(imports::offsets_answered(at, Ok(ask(mirror, &image, request))), Ok(()));
    }
}

/// The groups that have offsets once the deleted topic is restored.
fn restored_groups(coordinator: &mut Coordinator) -> Vec<String> {
    let restored = linked(LinkState::Mirroring);
    coordinator.tick(&ImageTopics(Arc::new(restored.clone())), NOW);
    let groups = offsets_in_cut(coordinator, &restored);
    assert!(groups.iter().flat_map(|group| &group.offsets).all(|it| it.offset == 42), "{groups:?}");
    groups.into_iter().map(|group| group.group).collect()
}

#[test]
fn a_restored_copy_brings_back_only_the_offsets_of_groups_that_the_owner_has_listed() {
    let mut mirror = with_two_groups();
    import_deleted(&mut mirror, deleted_topic(&["shop.b"]), "shop*");
    assert_eq!(restored_groups(&mut mirror), ["shop.b"]);
}

#[test]
fn a_deleted_copy_keeps_the_offsets_that_the_owner_says_nothing_about() {
    let mut mirror = with_two_groups();
    import_deleted(&mut mirror, Vec::new(), "shop*");
    import_deleted(&mut mirror, deleted_topic(&[]), "shop.a");
    assert_eq!(restored_groups(&mut mirror), ["shop.b"]);
}

#[test]
fn a_blank_offset_reaches_no_backup_cut_or_client() {
    let restored = linked(LinkState::Mirroring);
    let (deleted, mut mirror) = (with_deleted_topic(restored.clone()), coordinator(&restored));
    import_deleted(&mut mirror, deleted_topic(&["shop.a"]), "shop*");
    let answer = ask(&mut mirror, &deleted, groups::Request::Link(groups::LinkRequest::Changes(Vec::new())));
    let groups::Response::Link(Ok(groups::LinkResponse::Changes(changes))) = answer else { panic!("no changes") };
    assert!(changes.groups.is_empty(), "{changes:?}");
    let answer = ask(&mut mirror, &deleted, groups::Request::HasHiddenOffsets("shop.a".to_owned()));
    assert!(matches!(answer, groups::Response::HasHiddenOffsets(false)));
    // No tick has removed it yet.
    assert!(offsets_in_cut(&mut mirror, &restored).is_empty());
}

/// A mirror whose own groups leave no room for any offset of the link.
fn full_mirror() -> Coordinator {
    let (image, note) = (linked(LinkState::Mirroring), "x".repeat(4_096));
    let (mut mirror, topics) = (coordinator(&image), ImageTopics(Arc::new(image.clone())));
    for number in 0..groups::limits::STATE_BYTES_MAX / note.len() {
        mirror.handle(RequestId(1), &client(), commit(&format!("local{number}"), 42, &note), &topics, NOW);
    }
    let groups = offsets_in_cut(&mut with_two_groups(), &linked(LinkState::Owning));
    let import = ImportOffsets { groups, partitions: vec![0], ..Default::default() };
    let (at, request) = imports::offsets(&image, ME, (LINK, 0), import).unwrap().into_iter().next().unwrap();
    let refusal = imports::offsets_answered(at, Ok(ask(&mut mirror, &image, request))).unwrap_err();
    assert_eq!(refusal.code, ErrorCode::GroupFull);
    mirror
}

#[test]
fn a_former_owner_keeps_the_offsets_in_a_deleted_topic_that_never_reached_the_new_one() {
    switch_with_blank_offsets(coordinator(&linked(LinkState::Mirroring)));
}

#[test]
fn a_full_coordinator_still_takes_blank_offsets() {
    switch_with_blank_offsets(full_mirror());
}

/// Makes a mirror without offsets of the link the owner, and checks that the former one keeps its own in the deleted topic.
fn switch_with_blank_offsets(mut new: Coordinator) {
    let mut former = with_two_groups();
    import_deleted(&mut new, deleted_topic(&["shop.a", "shop.b"]), "shop*");
    let owning = with_deleted_topic(linked(LinkState::Owning));
    new.configure(Coordinator::settings_in(&owning), NOW);
    let mut step = step(&owning, Step::Offsets);
    let Work::Groups(partitions, request) = step.work() else { panic!("no group is asked") };
    step.groups_answered(partitions[0], Ok(ask(&mut new, &owning, request)));
    import_deleted(&mut former, step.finish(&owning).unwrap().deleted_topics, "shop*");
    assert_eq!(restored_groups(&mut former), ["shop.a", "shop.b"]);
    assert!(restored_groups(&mut new).is_empty(), "a blank offset does not count");
}

#[test]
fn a_broker_gives_no_answer_if_a_coordinator_fails_or_a_partition_has_appeared_meanwhile() {
    let image = linked(LinkState::Owning);
    let mut loading = step(&image, Step::Offsets);
    let first = TopicPartition { topic: groups_topic(), partition: 0 };
    loading.groups_answered(first, Err(KafkaError::CoordinatorLoadInProgress));
    assert_eq!(loading.finish(&image).unwrap_err().code, ErrorCode::CoordinatorLoading);
    let mut newer = image.clone();
    newer.batch_no.0 += 1;
    assert_eq!(step(&image, Step::Ends).finish(&newer).map(|response| response.batch_no), Ok(image.batch_no.0));
    let assignment = Assignment { replicas: vec![ME], isr: vec![ME], leader: Some(ME), ..Assignment::default() };
    let (topic, assignments) = (at(10, 0).topic, vec![assignment]);
    newer.fold(&Fact::PartitionsCreated(PartitionsCreated { topic, first: 3, assignments }));
    assert!(step(&image, Step::Ends).finish(&newer).is_err());
}

#[test]
fn an_import_is_refused_as_a_whole() {
    let sound = CommittedOffset { topic_id: topic_id_bytes(at(10, 0).topic), ..Default::default() };
    let refusal = |state, me, partition, offset: &CommittedOffset| {
        let groups = vec![GroupOffsets { group: "shop".into(), offsets: vec![offset.clone()], ..Default::default() }];
        let import = ImportOffsets { groups, partitions: vec![partition], asked_at: 1, ..Default::default() };
        imports::offsets(&linked(state), me, (LINK, 0), import).err().map(|error| error.code)
    };
    assert_eq!(refusal(LinkState::Mirroring, ME, 0, &sound), None);
    assert_eq!(refusal(LinkState::Draining, ME, 0, &sound), Some(ErrorCode::WrongLinkState));
    assert_eq!(refusal(LinkState::Mirroring, OTHER, 0, &sound), Some(ErrorCode::NotCoordinator));
    assert_eq!(refusal(LinkState::Mirroring, ME, 1, &sound), Some(ErrorCode::NotCoordinator));
    for bad in [
        CommittedOffset { topic_id: Bytes::from_static(b"short"), ..sound.clone() },
        CommittedOffset { partition: u32::MAX, ..sound.clone() },
        CommittedOffset { metadata: "x".repeat(40_000), ..sound.clone() },
    ] {
        assert_eq!(refusal(LinkState::Mirroring, ME, 0, &bad), Some(ErrorCode::InvalidRequest));
    }
    let ids = vec![TransactionalId { id: "shop".into(), record_value: Bytes::from_static(b"damaged") }];
    let import = ImportTransactions { ids, partitions: Vec::new() };
    let refused = imports::transactions(&linked(LinkState::TakingOver), ME, LINK, import).unwrap_err();
    assert_eq!((refused.code, refused.value.as_str()), (ErrorCode::InvalidRequest, "shop"));
}

#[test]
fn refusals_name_the_link() {
    let refused = expect_group_open(&linked(LinkState::Mirroring), "shop.cart").unwrap_err();
    assert_eq!(refused.code, ErrorCode::ReadOnlyMirror);
    assert_eq!(refused.message, "group shop.cart belongs to link dr, which the other cluster owns");
    assert_eq!(expect_id_open(&linked(LinkState::Closed), "shop.pay").unwrap_err().code, ErrorCode::LinkClosed);
    assert_eq!(expect_group_open(&linked(LinkState::Mirroring), "local"), Ok(()));
    let image = linked(LinkState::Owning);
    assert_eq!(expect_group_open(&image, "shop.cart"), Ok(()), "groups need no permit");
    let commit = |permit: Option<Permit>, now| {
        let reach =
            transactions::Reach { topics: [image.topics.by_name("t10").unwrap().id].into(), ..Default::default() };
        expect_commit_allowed(&image, "local", &reach, &permits(&image, |_| permit.map(Into::into)), now)
            .map_err(|error| error.code)
    };
    let permit = Some(Permit { turn: 1, confirmed_at: Some(0) });
    assert_eq!(commit(None, 0), Err(ErrorCode::LinkClosed));
    assert_eq!((commit(permit, 999), commit(permit, 1_000)), (Ok(()), Err(ErrorCode::LagBoundReached)));
}

#[test]
fn markers_count_as_delivered_where_another_cluster_owns_the_partition() {
    use LinkState::{Closed, Draining, Fenced, Mirroring, Stopping};
    for (state, sent) in [(Draining, 1), (Closed, 1), (Fenced, 1), (Mirroring, 0), (Stopping, 0)] {
        let mut markers = Markers::new(LeaderEpoch(3));
        let id = MarkerId { transactional_id: "local".into(), number: 1 };
        let partitions = vec![Partition { topic: "t10".into(), topic_id: None, index: 0 }];
        markers.add(Marks {
            id,
            producer: 7,
            epoch: 0,
            commit: true,
            transaction_version: 2,
            transaction_number: None,
            partitions,
        });
        let (calls, delivered) = markers.next(&linked(state), 0);
        assert_eq!((calls.len(), delivered.len()), (sent, 1 - sent), "{state:?}");
    }
}
