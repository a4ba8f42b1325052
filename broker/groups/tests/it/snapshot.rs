//! What is in the log: Kafka's records, and all that a coordinator needs.

use crate::support::*;
use bytes::Bytes;
use groups::{Coordinator, Record, Request};
use kafka::messages::*;

/// Groups of every kind.
fn busy() -> World {
    let mut world = World::new();
    let (members, generation) = world.classic_members(3);
    assert_eq!(world.commit(8, commit(&members[0], generation, 0, 10)), 0);
    let mut other = world.topics.clone();
    other.set("more", 2);
    world.topics = other;
    world.tick();
    for group in ["b", "c"] {
        for member in ["x", "y"] {
            let request = ConsumerGroupHeartbeatRequest {
                group_id: group.to_owned(),
                subscribed_topic_regex: Some("m.*".to_owned()),
                ..crate::consumer::first_beat(member)
            };
            let _: ConsumerGroupHeartbeatResponse = world.ask(1, Request::ConsumerHeartbeat(request));
        }
        for partition in 0..4 {
            let request = OffsetCommitRequest { group_id: format!("{group}{group}"), ..commit("", -1, partition, 3) };
            assert_eq!(world.commit(8, request), 0);
        }
    }
    // Some have offsets of deleted topics.
    for _ in 0..2 {
        world.topics.hide("events");
        world.topics.set("events", 4);
        for partition in 0..3 {
            let request = OffsetCommitRequest { group_id: "cc".to_owned(), ..commit("", -1, partition, 3) };
            assert_eq!(world.commit(8, request), 0);
        }
    }
    world.tick();
    world
}

fn replay(records: &[Record]) -> Coordinator {
    let mut coordinator = Coordinator::new(Default::default(), 9);
    records.iter().for_each(|record| coordinator.replay(record).expect("the record was written here"));
    coordinator
}

fn in_parts(coordinator: &Coordinator, max_bytes: usize) -> Vec<Record> {
    let mut parts: Vec<Record> = Vec::new();
    while let part = coordinator.snapshot(parts.last(), max_bytes)
        && !part.is_empty()
    {
        parts.extend(part);
    }
    parts
}

#[test]
fn a_snapshot_in_parts_of_any_size_is_the_whole_state() {
    let world = busy();
    let whole = world.coordinator.snapshot(None, usize::MAX);
    assert_eq!(world.replayed().snapshot(None, usize::MAX), whole);
    for max_bytes in [0, 100, 1_000] {
        assert_eq!(in_parts(&world.coordinator, max_bytes), whole, "{max_bytes}");
    }
    assert_eq!(replay(&whole).snapshot(None, usize::MAX), whole);
}

#[test]
fn records_that_are_not_understood_are_kept_as_they_are() {
    let mut world = busy();
    let record = |key: &'static [u8], value: &'static [u8]| Record {
        key: Bytes::from_static(key),
        value: Some(Bytes::from_static(value)),
    };
    // A type of the future, a member record that ends too early, and a key that is none.
    let unknown_records =
        [record(b"\0\x63\0\x01g", b"\0\0?"), record(b"\0\x05\0\x01g\0\x01x", b"\0\0\x09"), record(b"!", b"?")];
    let outcomes = unknown_records.each_ref().map(|record| world.coordinator.replay(record).is_ok());
    assert_eq!(outcomes, [true, false, false]);
    let snapshot = in_parts(&world.coordinator, 200);
    assert!(unknown_records.iter().all(|record| snapshot.contains(record)));
    let deleted = Record { key: unknown_records[0].key.clone(), value: None };
    world.coordinator.replay(&deleted).expect("it can always be deleted");
    assert!(!world.coordinator.snapshot(None, usize::MAX).contains(&unknown_records[0]));
}

#[test]
fn a_damaged_record_hides_no_others_and_goes_once_its_offset_is_committed_again() {
    let mut world = busy();
    let whole = world.coordinator.snapshot(None, usize::MAX);
    let committed =
        whole.iter().find(|record| record.key.starts_with(b"\0\x01\0\x02cc\0\x06events")).expect("it was committed");
    let damaged = Record { key: committed.key.clone(), value: Some(Bytes::from_static(b"\0\x04?")) };
    world.coordinator.replay(&damaged).expect_err("it ends too early");
    assert_eq!(in_parts(&world.coordinator, 0), [&whole[..], std::slice::from_ref(&damaged)].concat());
    let again = OffsetCommitRequest { group_id: "cc".to_owned(), ..commit("", -1, 0, 4) };
    assert_eq!(world.commit(8, again), 0);
    assert!(!world.coordinator.snapshot(None, usize::MAX).contains(&damaged));
}
