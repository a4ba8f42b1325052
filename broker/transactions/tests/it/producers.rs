//! Who may write under a transactional id.

use crate::support::*;
use kafka::messages::*;
use transactions::{Partition, Request};

#[test]
fn a_new_process_fences_the_former_one_and_aborts_its_transaction() {
    for version in [3, 5] {
        let mut world = World::new();
        let old = world.init(None).expect("it is the first");
        assert_eq!(world.add(version, old, 0), 0);
        let begins = world.send(5, init(None));
        let marks = std::mem::take(&mut world.marks);
        assert_eq!((marks.len(), marks[0].commit, marks[0].producer), (1, false, (old.0, old.1 + 1)));
        assert_eq!(world.end(4, old, true), Err(90));
        assert_eq!(world.end(5, old, false), Err(90), "it does not hear of the new epoch");
        world.markers_written(&marks[0]);
        let response: InitProducerIdResponse = world.answer(begins).expect("the transaction has ended");
        assert_eq!(producer(&response), Ok((old.0, old.1 + 2)));
        assert_eq!(world.init(Some(old)), Err(90));
        assert_eq!([world.add(version, old, 0), world.verify(old, 0)], [90, 90]);
    }
}

#[test]
fn a_client_that_goes_on_after_an_error_gets_the_next_epoch_and_gets_it_again() {
    let mut world = World::new();
    let client = world.init(None).expect("it is the first");
    let next = (client.0, client.1 + 1);
    assert_eq!(world.init(Some(client)), Ok(next));
    world.fail_over();
    assert_eq!(world.init(Some(client)), Ok(next), "the answer got lost");
    assert_eq!(world.init(Some(next)), Ok((client.0, client.1 + 2)));
    assert_eq!(world.init(Some(client)), Err(90), "that was two epochs ago");

    // Its own open transaction is aborted, too.
    let client = (client.0, client.1 + 2);
    assert_eq!(world.add(3, client, 0), 0);
    let begins = world.send(5, init(Some(client)));
    world.write_markers();
    let response: InitProducerIdResponse = world.answer(begins).expect("the transaction has ended");
    assert_eq!(producer(&response), Ok((client.0, client.1 + 1)));
}

#[test]
fn a_zombie_that_begins_anew_does_not_disturb_its_successor() {
    let mut world = World::new();
    let zombie = world.init(None).expect("it is the first");
    let successor = world.init(None).expect("it takes the id");
    assert_eq!(world.add(3, successor, 0), 0);
    assert_eq!(world.init(Some(zombie)), Err(90));
    assert_eq!((world.state().as_str(), world.marks.len()), ("Ongoing", 0));
    assert!(world.end(4, successor, true).is_ok());
}

#[test]
fn a_producer_gets_another_id_when_its_epochs_are_used_up() {
    let (mut world, client) = World::near_the_last_epoch();
    let last = (client.0, client.1 + 1);
    assert_eq!(world.init(Some(client)), Ok(last));
    let other = world.init(Some(last)).expect("there are other ids");
    assert_ne!(other.0, last.0);
    assert_eq!(other.1, 0);
    world.fail_over();
    assert_eq!(world.init(Some(last)), Ok(other), "the answer got lost");
    assert_eq!(world.end(4, last, true), Err(90));
    assert_eq!(world.init(None), Ok((other.0, 1)));
}

#[test]
fn a_producer_is_not_given_an_id_that_the_broker_does_not_have_yet() {
    let mut world = World::new();
    world.has_ids = false;
    world.fail_over();
    assert_eq!(world.init(None), Err(14));
    assert_eq!(world.coordinator.snapshot(None, usize::MAX).len(), 0);
    world.has_ids = true;
    world.give_ids();
    assert!(world.init(None).is_ok());
}

#[test]
fn no_producer_is_given_an_id_from_before_the_prefix_changed() {
    let mut world = World::new();
    world.settings.producer_prefix += 1;
    world.coordinator.configure(world.settings.clone(), world.now());
    assert_eq!(world.init(None), Err(14));
    assert_eq!(world.init(None), Ok((1_200, 0)), "the first block began at 1,000");
}

#[test]
fn requests_that_make_no_sense_are_refused() {
    let mut world = World::new();
    let mut refuse = |change: fn(&mut InitProducerIdRequest)| {
        let Request::InitProducerId(mut request) = init(None) else { panic!("it is that request") };
        change(&mut request);
        producer(&world.ask::<InitProducerIdResponse>(5, Request::InitProducerId(request)))
    };
    assert_eq!(refuse(|request| request.transactional_id = Some(String::new())), Err(42));
    assert_eq!(refuse(|request| request.transactional_id = Some("x".repeat(4_097))), Err(42));
    assert_eq!(refuse(|request| request.transaction_timeout_ms = 0), Err(50));
    assert_eq!(refuse(|request| request.transaction_timeout_ms = 900_001), Err(50));
    assert_eq!(refuse(|request| request.transaction_timeout_ms = 900_000), Ok((1_000, 0)));
}

#[test]
fn records_belong_to_a_transaction_only_in_partitions_that_were_added() {
    let mut world = World::new();
    let client = world.init(None).expect("it is the first");
    assert_eq!(world.verify(client, 0), 120);
    assert_eq!(world.add(3, client, 0), 0);
    assert_eq!([world.verify(client, 0), world.verify(client, 1)], [0, 120]);
    let partition = Partition { topic: "__consumer_offsets".to_owned(), topic_id: None, index: 9 };
    let added: AddOffsetsToTxnResponse = world.ask(4, add_offsets(client, &partition));
    assert_eq!(added.error_code, 0);
    assert!(world.end(4, client, true).is_ok());
    assert_eq!(world.verify(client, 0), 120, "the transaction is ending");
    assert_eq!(
        world.marks[0].partitions,
        [partition, Partition { topic: "events".to_owned(), topic_id: None, index: 0 }]
    );
    assert_eq!(world.marks[0].version, 0);
}

#[test]
fn each_refusal_has_the_code_that_clients_of_that_version_know() {
    let mut world = World::new();
    assert_eq!([world.add(3, (7, 0), 0), world.verify((7, 0), 0)], [49, 49]);
    assert_eq!([world.end(4, (7, 0), false), world.end(5, (7, 0), false)], [Err(49), Err(49)]);
    let old = world.init(None).expect("it is the first");
    world.init(None).expect("it takes the id");
    assert_eq!([1, 2, 3].map(|version| world.add(version, old, 0)), [47, 90, 90]);
    assert_eq!([1, 2, 5].map(|version| world.end(version, old, true)), [Err(47), Err(90), Err(90)]);
    let mut begin = |version| producer(&world.ask::<InitProducerIdResponse>(version, init(Some(old))));
    assert_eq!([3, 4].map(&mut begin), [Err(47), Err(90)]);
}
