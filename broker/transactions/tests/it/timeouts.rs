//! No transaction is open for longer than its timeout, and no transactional id is kept for ever.

use crate::support::*;
use kafka::messages::*;
use protocol::metadata::time::{Gap, Gaps};
use transactions::{Effect, Partition, Request, limits};

const DAY_MS: u64 = 24 * 3_600_000;

#[test]
fn a_transaction_ends_at_its_timeout_even_if_its_client_and_its_coordinators_die() {
    let mut world = World::new();
    let client = world.init(None).expect("it is the first");
    let offsets = Partition { topic: "__consumer_offsets".to_owned(), topic_id: None, index: 9 };
    let added: AddOffsetsToTxnResponse = world.ask(3, add_offsets(client, &offsets));
    assert_eq!(added.error_code, 0);
    for _ in 0..3 {
        world.pass(TIMEOUT_MS / 4);
        world.fail_over();
        assert_eq!(world.state(), "Ongoing");
    }
    world.pass(TIMEOUT_MS / 4 - 1);
    assert_eq!(world.marks, []);
    world.pass(1);
    assert_eq!((world.marks.len(), world.marks[0].commit), (1, false));
    assert_eq!(world.marks[0].partitions, [offsets], "consumers do not wait for them any longer");
    assert!(world.marks[0].producer > client);
    // Markers of a dead coordinator may never have been written.
    world.fail_over();
    assert_eq!((world.marks.len(), world.marks[0].commit), (1, false));
    world.write_markers();
    assert_eq!(world.state(), "CompleteAbort");
}

#[test]
fn partitions_that_come_late_do_not_prolong_a_transaction() {
    let mut world = World::new();
    let client = world.init(None).expect("it is the first");
    for partition in 0..6 {
        assert_eq!(world.add(3, client, partition), 0);
        world.pass(TIMEOUT_MS / 6);
    }
    assert_eq!(world.state(), "PrepareAbort");
    assert_eq!(world.marks[0].partitions.len(), 6);
}

#[test]
fn a_client_whose_time_is_over_goes_on_if_its_epoch_is_bumped_with_each_transaction() {
    let mut world = World::new();
    let client = world.init(None).expect("it is the first");
    assert_eq!(world.add(5, client, 0), 0);
    world.pass(TIMEOUT_MS);
    assert_eq!(world.add(5, client, 1), 120);
    assert_eq!(world.end(5, client, true), Err(120), "nothing is lost unnoticed");
    let next = world.end(5, client, false).expect("it was aborted");
    assert_eq!(next, (client.0, client.1 + 1));
    world.write_markers();
    assert_eq!(world.add(5, next, 1), 0);

    let mut world = World::new();
    let client = world.init(None).expect("it is the first");
    assert_eq!(world.add(3, client, 0), 0);
    world.pass(TIMEOUT_MS);
    assert_eq!([world.end(4, client, true), world.end(4, client, false)], [Err(90), Err(90)]);
}

#[test]
fn a_timeout_may_have_to_wait_for_a_producer_id() {
    let (mut world, client) = World::near_the_last_epoch();
    assert_eq!(world.add(5, client, 0), 0);
    let last = world.end(5, client, true).expect("it has a transaction");
    world.write_markers();
    assert_eq!(world.add(5, last, 0), 0);
    world.has_ids = false;
    world.fail_over();
    world.pass(TIMEOUT_MS + 1_000);
    assert_eq!(world.state(), "Ongoing");
    world.has_ids = true;
    world.give_ids();
    world.pass(limits::PRODUCER_ID_WAIT_MS);
    assert_eq!(world.state(), "PrepareAbort");
    assert_eq!(world.end(5, last, false).map(|(_, epoch)| epoch), Ok(0));
}

#[test]
fn unused_transactional_ids_are_forgotten_and_leave_nothing_behind() {
    let mut world = World::new();
    let client = world.init(None).expect("it is the first");
    for id in 0..500 {
        let response: InitProducerIdResponse = world.ask(5, of(&format!("tmp{id}"), init(None)));
        assert_eq!(response.error_code, 0);
    }
    world.pass(6 * DAY_MS);
    world.fail_over();
    assert_eq!(world.coordinator.snapshot(None, usize::MAX).len(), 501);
    assert_eq!(world.add(3, client, 0), 0);
    assert!(world.end(4, client, true).is_ok());
    world.write_markers();
    world.pass(DAY_MS + world.settings.expiry_check_interval_ms);
    assert_eq!(world.coordinator.snapshot(None, usize::MAX).len(), 1, "one was used");
    assert_eq!(world.replayed().snapshot(None, usize::MAX).len(), 1, "the others have tombstones");
    world.pass(7 * DAY_MS);
    assert_eq!(world.replayed().snapshot(None, usize::MAX).len(), 0);
    assert_eq!(world.add(3, client, 0), 49);
    // This is how librdkafka recovers.
    assert_eq!(world.end(1, client, false), Err(49));
    let renewed = world.init(Some(client)).expect("no commit is in doubt");
    assert_eq!(world.add(3, renewed, 0), 0);
}

#[test]
fn no_id_expires_early_because_a_clock_leaps_ahead_or_was_behind_at_its_last_use() {
    let error_ms = (8 * DAY_MS).cast_signed();
    for (at_use, later) in [(0, error_ms), (-error_ms, 0)] {
        let mut world = World::new();
        world.clock_error_ms = at_use;
        world.init(None).expect("it is the first");
        world.clock_error_ms = later;
        for (passed_ms, known) in [(6 * DAY_MS, 1), (2 * DAY_MS, 0)] {
            world.pass(passed_ms);
            assert_eq!(world.replayed().snapshot(None, usize::MAX).len(), known, "{at_use}");
        }
    }
}

#[test]
fn no_id_expires_early_because_all_clocks_leap() {
    let mut world = World::new();
    world.init(None).expect("it is the first");
    let from_ms = world.now().wall;
    world.ms += 30 * DAY_MS;
    world.gaps = Gaps::of([Gap { from_ms, to_ms: world.now().wall }]);
    for (passed_ms, known) in [(6 * DAY_MS, 1), (2 * DAY_MS, 0)] {
        world.pass(passed_ms);
        assert_eq!(world.replayed().snapshot(None, usize::MAX).len(), known);
    }
}

/// A broker refuses requests while thousands of appends wait.
#[test]
fn ids_are_forgotten_together_and_a_part_at_a_time() {
    let mut world = World::new();
    for id in 0..=limits::EXPIRY_STEP {
        let response: InitProducerIdResponse = world.ask(5, of(&format!("tmp{id}"), init(None)));
        assert_eq!(response.error_code, 0);
    }
    world.ms += 8 * DAY_MS;
    let mut forgotten = || match &world.coordinator.tick(world.now())[..] {
        [Effect::Append(records)] => records.len(),
        other => panic!("{} effects", other.len()),
    };
    assert_eq!([forgotten(), forgotten()], [limits::EXPIRY_STEP, 1]);
}

/// Flink takes a new transactional id for each transaction.
#[test]
fn there_is_always_room_for_a_new_transactional_id_and_no_open_transaction_is_forgotten() {
    let mut world = World::new();
    let begin = |world: &mut World, id: &str| {
        let response: InitProducerIdResponse = world.ask(5, of(id, init(None)));
        producer(&response).unwrap_or_else(|error| panic!("{id}: error {error}"))
    };
    let client = begin(&mut world, "t");
    let used_again = begin(&mut world, "used");
    assert_eq!(world.add(3, client, 0), 0);
    for number in 0..limits::IDS_MAX {
        if number == limits::IDS_MAX / 2 {
            let response: InitProducerIdResponse = world.ask(5, of("used", init(Some(used_again))));
            assert_eq!(response.error_code, 0);
        }
        begin(&mut world, &format!("sink-{number}"));
        world.pass(1);
    }
    let known = |world: &mut World, id: &str| {
        let described: DescribeTransactionsResponseTransactionState = world.ask(0, Request::Describe(id.to_owned()));
        described.error_code == 0
    };
    assert!(known(&mut world, "t") && known(&mut world, "used") && known(&mut world, "sink-2"));
    assert!(!known(&mut world, "sink-0") && !known(&mut world, "sink-1"), "they were not used for the longest time");
    assert_eq!(world.replayed().snapshot(None, usize::MAX).len(), limits::IDS_MAX);
}

#[test]
fn long_transactional_ids_take_no_more_memory_than_others() {
    let mut world = World::new();
    let longest = |number: usize| format!("{number:0width$}", width = limits::ID_BYTES_MAX);
    let fit = limits::STATE_BYTES_MAX / limits::ID_BYTES_MAX;
    for number in 0..=fit {
        let response: InitProducerIdResponse = world.ask(5, of(&longest(number), init(None)));
        assert_eq!(response.error_code, 0);
    }
    assert!((fit / 4..fit).contains(&world.coordinator.snapshot(None, usize::MAX).len()));
}
