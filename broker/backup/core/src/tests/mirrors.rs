//! The backup of a mirror.

use archive::testing::partition;
use protocol::ids::LinkId;
use protocol::metadata::links::{Link, LinkState, Patterns, Terms};
use protocol::metadata::record::{Fact, PartitionsWaiting, TopicLinked};
use protocol::rpc::convert::topic_id_bytes;
use protocol::rpc::pb::cuts::v1::{CommittedOffset, Cut, GroupOffsets, PartitionEnd, TopicEnds};
use protocol::rpc::pb::links::v1::{CutOffsets, DescribeLinksResponse, LinkDescription, TopicStatus};

use super::world::{SMALL, World, at};
use crate::ends::{Entries, mirrors, take_ends};
use crate::mirrored_offsets::{Corrected, correct};

/// A group with an offset in the link's topic, and one in a topic of the mirror's own.
fn group(name: &str, linked: Option<i64>, own: Option<i64>) -> GroupOffsets {
    let offsets = [(at(0), linked), (partition(2, 0), own)].into_iter().filter_map(|(at, offset)| {
        Some(CommittedOffset { topic_id: topic_id_bytes(at.topic), offset: offset?, ..Default::default() })
    });
    GroupOffsets { group: name.to_owned(), offsets: offsets.collect(), ..Default::default() }
}

/// The link has the groups `app-*`.
fn corrected(before: &[GroupOffsets], reported: &[GroupOffsets], cut: Option<&[GroupOffsets]>) -> Corrected {
    let (mut world, id) = (World::new(1, SMALL), LinkId(uuid::Uuid::from_u128(3)));
    let [topics, groups] = ["orders", "app-*"].map(|pattern| Patterns(vec![pattern.to_owned()]));
    let terms = Terms { topics, groups, ..Terms::default() };
    let link = Link { id, name: "dr".to_owned(), terms, turn: 1, step: 1, ..Link::default() };
    let shown = LinkDescription {
        link: Some((&link).into()),
        topic_status: vec![TopicStatus { is_complete: true, ..Default::default() }],
        cut_offsets: cut.map(|groups| CutOffsets { groups: groups.to_vec() }),
        ..Default::default()
    };
    world.fold(Fact::LinkSet(link));
    world.fold(Fact::TopicLinked(TopicLinked { topic: at(0).topic, link: Some(id) }));
    let before = before.iter().map(|group| (group.group.clone(), group.clone())).collect();
    correct(&before, reported.to_vec(), &world.image, &DescribeLinksResponse { links: vec![shown] })
}

#[test]
fn linked_groups_get_the_offsets_of_the_links_cut_whatever_has_been_imported() {
    let before = ["app-behind", "app-gone", "app-same", "app-stale"].map(|name| group(name, Some(3), None));
    let reported =
        [group("app-behind", Some(4), Some(9)), group("app-stale", Some(2), None), group("local", Some(8), None)];
    let cut = [("app-behind", 6), ("app-new", 1), ("app-same", 3), ("app-stale", 3)];
    let found = corrected(&before, &reported, Some(&cut.map(|(name, offset)| group(name, Some(offset), None))));
    let changes = vec![
        group("app-behind", Some(6), Some(9)),
        group("app-gone", None, None),
        group("app-new", Some(1), None),
        group("local", Some(8), None),
    ];
    let overridden = ["app-behind", "app-gone", "app-new", "app-stale"].map(str::to_owned).into();
    assert_eq!(found, Corrected { changes, overridden, doubt: None });
}

#[test]
fn groups_are_inexact_if_the_links_coordinator_is_of_an_older_release() {
    let reported = [group("app-one", Some(4), None)];
    let found = corrected(&[], &reported, None);
    assert_eq!(found.changes, reported);
    assert_eq!(found.doubt.as_deref(), Some("the coordinator of link dr has not sent its cut's offsets"));
}

#[test]
fn a_topic_is_inexact_until_a_failover_has_rewound_all_its_partitions() {
    let (mut world, id, topic) = (World::new(1, SMALL), LinkId(uuid::Uuid::from_u128(3)), at(0).topic);
    let terms = Terms { topics: Patterns(vec!["orders".to_owned()]), ..Terms::default() };
    let link =
        Link { id, name: "dr".to_owned(), terms, turn: 2, step: 1, state: LinkState::Stopping, ..Link::default() };
    world.fold(Fact::LinkSet(link.clone()));
    world.fold(Fact::TopicLinked(TopicLinked { topic, link: Some(id) }));
    let ends = TopicEnds { topic_id: topic_id_bytes(topic), partitions: vec![PartitionEnd::default()] };
    let cut = Cut { topics: vec![ends], ..Cut::default() };
    for (is_waiting, reason) in [(true, Some("a failover has yet to rewind topic orders")), (false, None)] {
        world.fold(Fact::PartitionsWaiting(PartitionsWaiting { topic, partitions: vec![0], is_waiting }));
        if is_waiting {
            world.fold(Fact::LinkSet(Link { state: LinkState::Owning, step: 2, ..link.clone() }));
        }
        let mirrors = mirrors(&world.image);
        let inexact = take_ends(&mut Entries::new(), &world.image, &cut, (&mirrors, &mirrors), None);
        assert_eq!(inexact.map(|inexact| inexact.reason).as_deref(), reason);
    }
}
