//! How transactions end.

use crate::support::*;
use kafka::messages::*;
use transactions::limits::ENDING_WAIT_MS_MAX;

#[test]
fn the_same_end_gets_the_same_answer_however_often_it_comes() {
    for version in [4, 5] {
        for committed in [true, false] {
            let mut world = World::new();
            let client = world.init(None).expect("it is the first");
            assert_eq!(world.add(if version == 5 { 5 } else { 3 }, client, 0), 0);
            let next = world.end(version, client, committed).expect("it has a transaction");
            assert_eq!(next, (client.0, client.1 + if version == 5 { 1 } else { 0 }));
            assert_eq!(world.end(version, client, committed), Ok(next), "markers are being written");
            world.fail_over();
            assert_eq!(world.end(version, client, committed), Ok(next));
            let marks = std::mem::take(&mut world.marks);
            assert_eq!((marks.len(), marks[0].commit, marks[0].producer), (1, committed, next));
            world.markers_written(&marks[0]);
            assert_eq!(world.end(version, client, committed), Ok(next), "all is done");
            world.fail_over();
            assert_eq!(world.end(version, client, committed), Ok(next));
            assert_eq!(world.marks, [], "it ends once");
        }
    }
}

#[test]
fn the_same_end_gets_the_same_answer_when_the_epochs_are_used_up() {
    let (mut world, client) = World::near_the_last_epoch();
    assert_eq!(world.add(5, client, 0), 0);
    let last = world.end(5, client, true).expect("it has a transaction");
    assert_eq!(last, (client.0, i16::MAX - 1));
    world.write_markers();
    assert_eq!(world.add(5, last, 0), 0);
    let other = world.end(5, last, true).expect("it has a transaction");
    assert_eq!((other.0 == last.0, other.1), (false, 0));
    assert_eq!(world.marks[0].producer, (last.0, i16::MAX), "markers have the epoch that no producer gets");
    assert_eq!(world.end(5, last, true), Ok(other));
    world.fail_over();
    assert_eq!(world.end(5, last, true), Ok(other));
    let adds = world.send(5, add(other, 1));
    world.write_markers();
    assert_eq!(world.answer(adds).as_ref().map(error), Some(0), "the next transaction has the new id");
    assert_eq!(world.end(5, last, true), Err(90), "that was the transaction before");

    let (mut world, client) = World::near_the_last_epoch();
    assert_eq!(world.add(5, client, 0), 0);
    let last = world.end(5, client, true).expect("it has a transaction");
    world.write_markers();
    assert_eq!(world.add(5, last, 0), 0);
    let other = world.end(5, last, true);
    world.write_markers();
    world.fail_over();
    assert_eq!(world.end(5, last, true), other, "all is done");
}

#[test]
fn an_outcome_never_changes() {
    for (version, committed) in [(4, true), (4, false), (5, true), (5, false)] {
        let mut world = World::new();
        let client = world.init(None).expect("it is the first");
        assert_eq!(world.add(3, client, 0), 0);
        assert!(world.end(version, client, committed).is_ok());
        assert_eq!(world.end(version, client, !committed), Err(48));
        world.write_markers();
        assert_eq!(world.end(version, client, !committed), Err(48));
        assert_eq!(world.state(), if committed { "CompleteCommit" } else { "CompleteAbort" });
    }
    // A new coordinator does not know who has aborted. It refuses the commit as it does after a timeout.
    let mut world = World::new();
    let client = world.init(None).expect("it is the first");
    assert_eq!(world.add(5, client, 0), 0);
    assert!(world.end(5, client, false).is_ok());
    world.fail_over();
    assert_eq!(world.end(5, client, true), Err(120));
}

#[test]
fn only_an_abort_ends_a_transaction_that_never_began() {
    let mut world = World::new();
    let client = world.init(None).expect("it is the first");
    assert_eq!([world.end(4, client, true), world.end(4, client, false)], [Err(48), Err(48)]);
    assert_eq!(world.end(5, client, true), Err(48));
    let next = (client.0, client.1 + 1);
    assert_eq!([world.end(5, client, false), world.end(5, client, false)], [Ok(next), Ok(next)]);
    assert_eq!(world.marks, []);
    assert_eq!(world.add(5, client, 0), 120, "its records were on their way");
    // A commit counts as repeated only if the version is as old as before.
    assert_eq!(world.add(3, next, 0), 0);
    assert!(world.end(4, next, true).is_ok());
    world.write_markers();
    assert_eq!([world.end(4, next, true).is_ok(), world.end(5, next, true).is_ok()], [true, false]);
}

#[test]
fn the_next_transaction_begins_when_the_last_has_ended_everywhere() {
    for version in [3, 5] {
        let mut world = World::new();
        let client = world.init(None).expect("it is the first");
        (0..3).for_each(|partition| assert_eq!(world.add(version, client, partition), 0));
        let next = world.end(if version == 5 { 5 } else { 4 }, client, true).expect("it has a transaction");
        let next = if version == 5 { next } else { client };
        let adds = [0, 1].map(|partition| world.send(version, add(next, partition)));
        let mark = world.marks.remove(0);
        for partition in &mark.partitions {
            assert_eq!(world.answer::<AddPartitionsToTxnResult>(adds[0]), None);
            world.markers_written(&WriteMarkers { partitions: vec![partition.clone()], ..mark.clone() });
        }
        let errors = adds.map(|id| world.answer(id).as_ref().map(error));
        assert_eq!(errors, [Some(0), Some(0)]);
        assert!(world.end(if version == 5 { 5 } else { 4 }, next, true).is_ok());
        assert_eq!(world.marks[0].partitions.len(), 2);
        world.markers_written(&mark);
        assert_eq!(world.state(), "PrepareCommit", "those were markers of the last transaction");
    }
}

#[test]
fn whoever_has_waited_long_for_markers_is_told_to_ask_again() {
    let mut world = World::new();
    let client = world.init(None).expect("it is the first");
    assert_eq!(world.add(3, client, 0), 0);
    assert!(world.end(4, client, true).is_ok());
    let adds = world.send(3, add(client, 1));
    let begins = world.send(5, init(None));
    world.pass(ENDING_WAIT_MS_MAX - 1);
    assert_eq!(world.answer::<AddPartitionsToTxnResult>(adds), None);
    world.pass(1);
    assert_eq!(world.answer(adds).as_ref().map(error), Some(51));
    assert_eq!(world.answer(begins).as_ref().map(producer), Some(Err(51)));
    world.write_markers();
    assert_eq!(world.add(3, client, 1), 0);
}

/// Flink writes down its transaction before it commits that, and commits it again after a restore. The client that does so has not heard of
/// `transaction.version` 2.
#[test]
fn a_commit_may_be_repeated_by_a_client_of_an_older_version() {
    let mut world = World::new();
    let client = world.init(None).expect("it is the first");
    assert_eq!(world.add(5, client, 0), 0);
    let next = world.end(5, client, true).expect("it has a transaction");
    assert!(world.end(4, client, true).is_ok(), "markers are being written");
    world.write_markers();
    world.fail_over();
    assert!(world.end(4, client, true).is_ok());
    assert_eq!(world.end(4, client, false), Err(90), "it did not end so");
    assert_eq!(world.add(5, next, 0), 0);
    assert_eq!(world.end(4, client, true), Err(90), "that was the transaction before");
}
