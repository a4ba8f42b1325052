//! Groups of a link that has the topic `events`, and the groups that begin with `g`.

use crate::consumer::{Member, first_beat};
use crate::support::*;
use crate::transactions::{marker, request};
use groups::{Committed, GroupOffsets, GroupState, Import, LinkRefusal, LinkRequest, LinkResponse, Request};
use kafka::error::KafkaError;
use kafka::messages::*;
use protocol::ids::{LinkId, TopicId};
use protocol::metadata::draft::Fold;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{AwaitedCoordinators, Link, LinkState, Patterns, Terms};
use protocol::metadata::record::{ClusterFormed, Fact, METADATA_VERSION_MAX, TopicCreated};
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

const LINK: LinkId = LinkId(Uuid::from_u128(77));
const IMPORTED: Linked = Ok(LinkResponse::Imported);

type Linked = Result<LinkResponse, LinkRefusal>;

fn patterns(pattern: &str) -> Patterns {
    Patterns(vec![pattern.to_owned()])
}

impl World {
    /// Changes the state of the link. The coordinator gets no tick.
    fn link(&mut self, state: LinkState) {
        self.link_awaiting(state, Vec::new());
    }

    fn link_awaiting(&mut self, state: LinkState, groups: Vec<bool>) {
        let awaited = AwaitedCoordinators { groups, transactions: Vec::new() };
        let (mut image, metadata_version) = (MetadataImage::default(), METADATA_VERSION_MAX);
        let (cluster_id, topic, name) = (Uuid::from_u128(9), TopicId(self.topics.id("events")), "events".to_owned());
        image.fold(&Fact::ClusterFormed(ClusterFormed { cluster_id, incarnation: 1, metadata_version }));
        image.fold(&Fact::TopicCreated(TopicCreated { topic, name, replication_factor: 1, created_ms: 0 }));
        let terms = Terms { topics: patterns("events"), groups: patterns("g*"), ..Terms::default() };
        let link = Link { id: LINK, name: "dr".to_owned(), terms, turn: 1, ..Link::default() };
        image.fold(&Fact::LinkSet(Link { state: LinkState::Owning, step: 1, ..link.clone() }));
        image.fold(&Fact::LinkSet(Link { state, step: 2, awaited, ..link }));
        self.settings.links = image.links;
        self.coordinator.configure(self.settings.clone(), self.now());
    }

    /// Offsets by partition of a topic, as [`commit`] makes them.
    fn offsets_in(&self, topic: &str, offsets: &[(i32, i64)]) -> GroupOffsets {
        let committed = |offset: i64| Committed { offset, leader_epoch: 5, metadata: "note".to_owned() };
        offsets.iter().map(|(partition, offset)| ((self.topics.id(topic), *partition), committed(*offset))).collect()
    }

    fn import(&mut self, asked_at: u64, groups: &[(&str, &GroupOffsets)]) -> Linked {
        let state = |offsets: &GroupOffsets| GroupState { offsets: offsets.clone(), ..GroupState::default() };
        self.import_cut(asked_at, groups.iter().map(|(group, offsets)| ((*group).to_owned(), state(offsets))).collect())
    }

    fn import_cut(&mut self, asked_at: u64, groups: BTreeMap<String, GroupState>) -> Linked {
        let (deleted_topics, reported_groups) = (BTreeSet::new(), Patterns::default());
        let import =
            Import { link: LINK, asked: (1, asked_at), groups, is_complete: true, deleted_topics, reported_groups };
        self.ask(0, Request::Link(LinkRequest::Import(import)))
    }

    fn reported(&mut self, pattern: &str) -> BTreeMap<String, GroupOffsets> {
        self.cut(pattern).into_iter().map(|(group, state)| (group, state.offsets)).collect()
    }

    fn cut(&mut self, pattern: &str) -> BTreeMap<String, GroupState> {
        match self.ask::<Linked>(0, Request::Link(LinkRequest::Offsets(patterns(pattern)))) {
            Ok(LinkResponse::Offsets(groups)) => groups,
            other => panic!("{other:?} has no offsets"),
        }
    }
}

fn commit_of(group: &str, topic: &str, offset: i64) -> OffsetCommitRequest {
    let mut request = OffsetCommitRequest { group_id: group.to_owned(), ..commit("", -1, 0, offset) };
    request.topics[0].name = topic.to_owned();
    request
}

#[test]
fn no_commit_is_taken_after_a_closed_link_has_reported_its_offsets() {
    let (mut world, elsewhere) = (World::new(), KafkaError::NotCoordinator.code());
    let (ids, generation) = world.classic_members(2);
    assert_eq!(world.commit(8, commit(&ids[0], generation, 0, 3)), 0);
    world.link(LinkState::Closed);
    let last = world.reported("g*");
    assert_eq!(last["g"], world.offsets_in("events", &[(0, 3)]));
    assert_eq!(world.commit(8, commit(&ids[0], generation, 0, 4)), elsewhere);
    assert_eq!(world.send_offsets(request(0, 4), None), Ok(elsewhere));
    assert_eq!(world.beat(&ids[0], generation, None), elsewhere);
    assert_eq!(world.ask::<JoinGroupResponse>(5, Request::Join(join("", None))).error_code, elsewhere);
    assert_eq!(world.ask::<KafkaError>(2, Request::Delete("g".to_owned())), KafkaError::NotCoordinator);
    assert_eq!((world.reported("g*"), world.committed(0).committed_offset), (last, 3));
    assert_eq!(world.commit(8, commit_of("local", "events", 9)), 0, "other groups may read the link's topics");
}

#[test]
fn members_of_either_protocol_are_removed_and_can_join_again_once_the_link_opens() {
    let mut world = World::new();
    let (ids, generation) = world.classic_members(2);
    let joining = world.send(3, Request::Join(join("", None)));
    world.link(LinkState::Closed);
    world.link(LinkState::Mirroring);
    world.pass(0);
    let refused = world.answer::<JoinGroupResponse>(joining).map(|response| response.error_code);
    assert_eq!(refused, Some(KafkaError::NotCoordinator.code()));
    world.link(LinkState::Owning);
    world.fail_over();
    assert_eq!(world.state(), "Empty");
    assert_eq!(world.beat(&ids[0], generation, None), KafkaError::UnknownMemberId.code());
    let joined: ConsumerGroupHeartbeatResponse = world.ask(1, Request::ConsumerHeartbeat(first_beat("a")));
    assert_eq!(joined.error_code, 0);
    world.link(LinkState::Fenced);
    world.fail_over();
    assert_eq!(world.state(), "Empty");
}

#[test]
fn a_cut_has_the_committed_offsets_of_its_groups_and_no_pending_ones() {
    let mut world = World::new();
    for group in ["f", "g", "g2", "h"] {
        assert_eq!(world.commit(8, commit_of(group, "events", 3)), 0);
    }
    world.transact(0, 10);
    let committed = world.offsets_in("events", &[(0, 3)]);
    let expected = ["g", "g2"].map(|group| (group.to_owned(), committed.clone()));
    assert_eq!(world.reported("g*"), BTreeMap::from(expected));
    assert_eq!(world.reported("g").len(), 1);
}

#[test]
fn pending_offsets_are_dropped_unless_the_cluster_still_finishes_its_commits() {
    for (state, expected) in [
        (LinkState::Closed, 10),
        (LinkState::Fenced, 10),
        (LinkState::Resyncing, -1),
        (LinkState::Stopping, -1),
        (LinkState::Mirroring, -1),
    ] {
        let mut world = World::new();
        world.transact(0, 10);
        world.link(state);
        assert_eq!(world.end(marker(0, 1, true)), KafkaError::None);
        assert_eq!(world.committed(0).committed_offset, expected, "{state:?}");
    }
}

#[test]
fn an_import_is_exact_and_appends_only_what_differs() {
    let mut world = World::new();
    world.topics.set("other", 1);
    for (group, topic) in [("g", "events"), ("g", "other"), ("gone", "events"), ("local", "events")] {
        assert_eq!(world.commit(8, commit_of(group, topic, 3)), 0);
    }
    world.link(LinkState::Mirroring);
    let mut sent = world.offsets_in("events", &[(1, 10), (2, 20), (99, 1)]);
    sent.extend(world.offsets_in("other", &[(0, 77)]));
    assert_eq!(world.import(1, &[("g", &sent), ("local", &sent)]), IMPORTED);
    world.fail_over();
    let mut expected = world.offsets_in("events", &[(1, 10), (2, 20)]);
    expected.extend(world.offsets_in("other", &[(0, 3)]));
    let local = world.offsets_in("events", &[(0, 3)]);
    assert_eq!(world.reported("*"), BTreeMap::from([("g".to_owned(), expected), ("local".to_owned(), local)]));
    let records = world.log.len();
    sent.extend(world.offsets_in("events", &[(1, 9)]));
    for asked_at in [2, 3] {
        assert_eq!((world.import(asked_at, &[("g", &sent)]), world.log.len()), (IMPORTED, records + 1));
    }
}

#[test]
fn a_late_import_changes_nothing() {
    let mut world = World::new();
    world.link(LinkState::Stopping);
    let (old, new) = (world.offsets_in("events", &[(0, 1)]), world.offsets_in("events", &[(0, 2)]));
    assert_eq!(world.import(20, &[("g", &new)]), IMPORTED);
    assert_eq!(world.import(10, &[("g", &old)]), Err(LinkRefusal::Overtaken));
    world.link(LinkState::Owning);
    assert_eq!(world.import(30, &[("g", &old)]), Err(LinkRefusal::NotAMirror));
    assert_eq!(world.committed(0).committed_offset, 2);
}

#[test]
fn imported_offsets_do_not_expire_at_the_mirror_and_have_their_whole_retention_after_a_failover() {
    for percent_at_mirror in [45, 300] {
        let mut world = World::new();
        let percent_ms = world.settings.offsets_retention_ms.cast_unsigned() / 100;
        world.link(LinkState::Mirroring);
        let offsets = world.offsets_in("events", &[(0, 7)]);
        assert_eq!(world.import(1, &[("g", &offsets)]), IMPORTED);
        world.pass(percent_at_mirror * percent_ms);
        world.link(LinkState::Owning);
        world.pass(99 * percent_ms);
        assert_eq!(world.committed(0).committed_offset, 7);
        world.pass(12 * percent_ms);
        assert_eq!(world.committed(0).committed_offset, -1);
    }
}

/// Closes the link, and gives its last cut to a mirror that is taking over.
fn handed_over(owner: &mut World) -> (World, BTreeMap<String, GroupState>) {
    assert!(owner.cut("g")["g"].members.is_empty(), "other cuts have no members");
    owner.link(LinkState::Closed);
    owner.pass(0);
    let (last, mut mirror) = (owner.cut("g"), World::new());
    mirror.link(LinkState::TakingOver);
    assert_eq!(mirror.import_cut(1, last.clone()), IMPORTED);
    let records = mirror.log.len();
    mirror.link(LinkState::Stopping);
    mirror.pass(0);
    assert_eq!((mirror.import_cut(2, last.clone()), mirror.log.len()), (IMPORTED, records));
    (mirror, last)
}

#[test]
fn members_keep_their_partitions_across_a_switchover() {
    let mut owner = World::new();
    let (ids, generation) = owner.classic_members(2);
    let (mut mirror, _) = handed_over(&mut owner);
    mirror.link(LinkState::Owning);
    assert_eq!((mirror.beat(&ids[0], generation, None), mirror.commit(8, commit(&ids[1], generation, 0, 4))), (0, 0));
    mirror.pass(10_000);
    assert_eq!(mirror.state(), "Empty", "their sessions run");

    let mut owner = World::new();
    let mut member = Member::join(&mut owner, "a");
    let (mut mirror, _) = handed_over(&mut owner);
    mirror.link(LinkState::Owning);
    mirror.fail_over();
    let before = (member.epoch, member.reads.clone());
    member.beat(&mut mirror);
    assert_eq!((member.epoch, member.reads), before);
}

#[test]
fn a_rebalance_goes_on_after_a_switchover_and_its_members_can_still_commit() {
    for (has_joined, is_replayed) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut owner = World::new();
        let (ids, mut generation) = owner.classic_members(3);
        owner.send(3, Request::Leave(leave(&ids[2], None)));
        owner.send(5, Request::Join(join(&ids[0], None)));
        // Either the next generation begins, or a member comes that does not learn its id.
        owner.send(3, Request::Join(join(if has_joined { &ids[1] } else { "" }, None)));
        generation += i32::from(has_joined);
        let (mut mirror, _) = handed_over(&mut owner);
        mirror.link(LinkState::Owning);
        if is_replayed {
            mirror.fail_over();
        }
        mirror.pass(0);
        assert_eq!(mirror.beat(&ids[1], generation, None), KafkaError::RebalanceInProgress.code());
        assert_eq!(mirror.commit(8, commit(&ids[1], generation, 0, 4)), 0);
        assert_eq!(mirror.rejoin(&ids[..2]), generation + 1, "nobody else is waited for");
    }
}

#[test]
fn a_large_group_keeps_its_partitions_across_a_switchover() {
    static ASSIGNMENT: [u8; 1 << 20] = [0; 1 << 20];
    let mut owner = World::new();
    let (ids, generation) = owner.classic_members(1);
    owner.send(5, Request::Join(join(&ids[0], None)));
    owner.send(5, Request::Sync(sync(&ids[0], generation + 1, &[(&ids[0], &ASSIGNMENT)])));
    let (mut mirror, _) = handed_over(&mut owner);
    mirror.link(LinkState::Owning);
    let synced: SyncGroupResponse = mirror.ask(5, Request::Sync(sync(&ids[0], generation + 1, &[])));
    assert_eq!((synced.error_code, synced.assignment.len()), (0, ASSIGNMENT.len()));
}

#[test]
fn members_that_came_for_a_switchover_go_if_it_does_not_happen_or_their_records_are_unsound() {
    let spoilers: [fn(&mut World, &mut Vec<groups::Record>); 4] = [
        |mirror, _| mirror.link(LinkState::Mirroring),
        |_, members| members.clear(),
        |_, members| members.reverse(),
        |_, members| members[1].value = Some(bytes::Bytes::from_static(&[0, 0, 9])),
    ];
    for spoil in spoilers {
        let mut owner = World::new();
        Member::join(&mut owner, "a");
        let (mut mirror, mut last) = handed_over(&mut owner);
        spoil(&mut mirror, &mut last.get_mut("g").expect("it has a member").members);
        assert_eq!((mirror.import_cut(3, last), mirror.state().as_str()), (IMPORTED, "Empty"));
    }
}

#[test]
fn a_member_that_has_outlived_its_group_is_told_to_join_again() {
    let unknown = KafkaError::UnknownMemberId.code();
    let beat = |world: &mut World, member_epoch| {
        let request =
            ConsumerGroupHeartbeatRequest { member_epoch, instance_id: Some("i".to_owned()), ..first_beat("a") };
        world.ask::<ConsumerGroupHeartbeatResponse>(1, Request::ConsumerHeartbeat(request)).error_code
    };
    for (offset, has_classic_members) in [(Some(3), false), (None, false), (Some(3), true)] {
        let mut world = World::new();
        world.link(LinkState::Stopping);
        let offsets = world.offsets_in("events", offset.map(|offset| (0, offset)).as_slice());
        assert_eq!(world.import(1, &[("g", &offsets)]), IMPORTED);
        world.link(LinkState::Owning);
        if has_classic_members {
            world.send(3, Request::Join(join("", None)));
        }
        assert_eq!([7, -1, -2].map(|epoch| beat(&mut world, epoch)), [unknown; 3]);
        assert_eq!(world.commit(9, commit("a", 7, 0, 9)), unknown);
        assert_eq!(beat(&mut world, 0), 0);
        assert_eq!(world.committed(0).committed_offset, offset.unwrap_or(-1));
    }
}

#[test]
fn an_awaited_group_shows_no_old_offset_and_a_late_import_does_not_touch_a_released_one() {
    let (mut world, loading) = (World::new(), KafkaError::CoordinatorLoadInProgress.code());
    assert_eq!(world.commit(8, commit_of("g", "events", 3)), 0);
    world.link_awaiting(LinkState::Owning, vec![false, true]);
    let fetch = OffsetFetchRequestGroup { group_id: "g".to_owned(), ..Default::default() };
    assert_eq!(world.ask::<OffsetFetchResponseGroup>(8, Request::FetchOffsets(fetch, true)).error_code, loading);
    assert_eq!(world.commit(8, commit_of("g", "events", 4)), loading);
    let cut = world.offsets_in("events", &[(0, 7)]);
    assert_eq!(world.import(1, &[("g", &cut)]), IMPORTED);
    world.link_awaiting(LinkState::Owning, vec![true, false]);
    assert_eq!((world.committed(0).committed_offset, world.commit(8, commit_of("g", "events", 9))), (7, 0));
    assert_eq!((world.import(2, &[("g", &cut)]), world.committed(0).committed_offset), (IMPORTED, 9));
}
