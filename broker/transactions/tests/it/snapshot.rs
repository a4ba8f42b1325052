//! What is in the log: Kafka's records, and all that a coordinator needs.

use crate::support::*;
use bytes::Bytes;
use kafka::error::KafkaError;
use kafka::messages::*;
use kafka::records::write_value;
use transactions::{Coordinator, Record, Request, limits};

/// Transactions in every state.
fn busy() -> World {
    let mut world = World::new();
    for number in 0..6 {
        let id = format!("id{number}");
        let response: InitProducerIdResponse = world.ask(5, of(&id, init(None)));
        let client = producer(&response).expect("it is the first");
        if number > 0 {
            let added: AddPartitionsToTxnResult = world.ask(5, of(&id, add(client, number)));
            assert_eq!(error(&added), 0);
        }
        if number > 1 {
            let ended: EndTxnResponse = world.ask(5, of(&id, end(client, number % 2 == 0)));
            assert_eq!(ended.error_code, 0);
        }
        if number == 3 {
            world.write_markers();
        }
    }
    world
}

fn replay(records: &[Record]) -> Coordinator {
    let mut coordinator = Coordinator::new(Default::default());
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
    assert_eq!(whole.len(), 6);
    assert_eq!(world.replayed().snapshot(None, usize::MAX), whole);
    for max_bytes in [0, 100, 1_000] {
        assert_eq!(in_parts(&world.coordinator, max_bytes), whole, "{max_bytes}");
    }
    assert_eq!(replay(&whole).snapshot(None, usize::MAX), whole);
}

#[test]
fn records_that_are_not_understood_are_kept_as_they_are_until_their_key_is_written_again() {
    let mut world = World::new();
    world.init(None).expect("it is the first");
    let whole = world.coordinator.snapshot(None, usize::MAX);
    let record = |key: &'static [u8], value: &'static [u8]| Record {
        key: Bytes::from_static(key),
        value: Some(Bytes::from_static(value)),
    };
    let future = TransactionLogValue { transaction_status: 6, ..Default::default() };
    // A type of the future, a state of the future, a record that ends too early, and a key that is none.
    let unknown_records = [
        record(b"\0\x63\0\x01t", b"\0\0?"),
        Record { key: Bytes::from_static(b"\0\0\0\x01s"), value: Some(write_value(&future, 1)) },
        record(b"\0\0\0\x01t", b"\0\x01?"),
        record(b"!", b"?"),
    ];
    let outcomes = unknown_records.each_ref().map(|record| world.coordinator.replay(record).is_ok());
    assert_eq!(outcomes, [true, false, false, false]);
    let kept = in_parts(&world.coordinator, 0);
    assert_eq!(kept.len(), 5);
    assert!(whole.iter().chain(&unknown_records).all(|record| kept.contains(record)));
    world.init(None).expect("the id is known");
    assert!(!world.coordinator.snapshot(None, usize::MAX).contains(&unknown_records[2]));
    let deleted = Record { key: unknown_records[0].key.clone(), value: None };
    world.coordinator.replay(&deleted).expect("it can always be deleted");
    assert_eq!(world.coordinator.snapshot(None, usize::MAX).len(), 3);
}

#[test]
fn a_coordinator_that_is_full_ends_transactions_but_takes_nothing_more() {
    let mut world = World::new();
    let client = world.init(None).expect("it is the first");
    let large = |world: &mut World, id: &str, topics: usize| {
        let response: InitProducerIdResponse = world.ask(5, of(id, init(None)));
        let Request::AddPartitions(request) = of(id, add(producer(&response)?, 0)) else {
            panic!("it is that request")
        };
        let topic = |topic: usize| AddPartitionsToTxnTopic { name: format!("{topic:0>240}"), partitions: vec![0] };
        let topics = (0..topics).map(topic).collect();
        let request = AddPartitionsToTxnTransaction { topics, ..request };
        let added: AddPartitionsToTxnResult = world.ask(5, Request::AddPartitions(request));
        if error(&added) == 0 { Ok(()) } else { Err(error(&added)) }
    };
    let each = limits::PARTITIONS_BYTES_MAX / (limits::TOPIC_BYTES + 240 + limits::PARTITION_BYTES);
    assert_eq!(large(&mut world, "larger", each + 1), Err(44));
    let accepted = (0..1_000).take_while(|number| large(&mut world, &format!("big{number}"), each).is_ok()).count();
    assert!((16..20).contains(&accepted), "{accepted}");
    assert_eq!(world.add(5, client, 0), 44);
    let abort = |world: &mut World| world.ask::<KafkaError>(0, Request::Abort("big0".to_owned().into()));
    assert_eq!(abort(&mut world), KafkaError::None);
    world.write_markers();
    assert_eq!(world.add(5, client, 0), 0);
}
