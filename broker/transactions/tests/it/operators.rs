//! What operators see and do.

use crate::support::*;
use kafka::error::KafkaError;
use kafka::messages::*;
use transactions::Request;

#[test]
fn a_transaction_is_described_with_the_partitions_that_hold_it_up() {
    let mut world = World::new();
    let describe = |world: &mut World| -> DescribeTransactionsResponseTransactionState {
        world.ask(0, Request::Describe("t".to_owned()))
    };
    assert_eq!(describe(&mut world).error_code, 105);
    let client = world.init(None).expect("it is the first");
    let described = describe(&mut world);
    assert_eq!((described.transaction_state.as_str(), described.transaction_start_time_ms), ("Empty", -1));
    (0..3).for_each(|partition| assert_eq!(world.add(3, client, partition), 0));
    assert!(world.end(4, client, true).is_ok());
    let mark = world.marks.remove(0);
    world.markers_written(&WriteMarkers { partitions: mark.partitions[..2].to_vec(), ..mark });
    let left = DescribeTransactionsResponseTopicData { topic: "events".to_owned(), partitions: vec![2] };
    let expected = DescribeTransactionsResponseTransactionState {
        error_code: 0,
        transactional_id: "t".to_owned(),
        transaction_state: "PrepareCommit".to_owned(),
        transaction_timeout_ms: 6_000,
        transaction_start_time_ms: BEGIN,
        producer_id: client.0,
        producer_epoch: client.1,
        topics: vec![left],
    };
    assert_eq!(describe(&mut world), expected);
}

#[test]
fn lists_have_the_transactional_ids_that_filters_name() {
    let mut world = World::new();
    for id in ["a1", "a2", "b1"] {
        let response: InitProducerIdResponse = world.ask(5, of(id, init(None)));
        assert_eq!(response.error_code, 0);
    }
    let client = world.init(None).expect("it is the first");
    assert_eq!(world.add(3, client, 0), 0);
    world.pass(5_000);
    let mut list = |change: &dyn Fn(&mut ListTransactionsRequest)| {
        let mut request = ListTransactionsRequest::default();
        change(&mut request);
        let response: ListTransactionsResponse = world.ask(2, Request::List(request));
        let ids = response.transaction_states.into_iter().map(|state| state.transactional_id);
        (response.error_code, ids.collect::<Vec<_>>().join(" "), response.unknown_state_filters)
    };
    let found = |ids: &str| (0, ids.to_owned(), Vec::new());
    assert_eq!(list(&|_| {}), found("a1 a2 b1 t"));
    assert_eq!(list(&|request| request.state_filters = vec!["Ongoing".to_owned()]), found("t"));
    assert_eq!(list(&|request| request.state_filters = vec!["Dead".to_owned()]), found(""));
    let unknown = list(&|request| request.state_filters = vec!["ongoing".to_owned()]);
    assert_eq!(unknown, (0, String::new(), vec!["ongoing".to_owned()]));
    assert_eq!(list(&|request| request.producer_id_filters = vec![client.0]), found("t"));
    assert_eq!(list(&|request| request.duration_filter = 4_999), found("t"));
    assert_eq!(list(&|request| request.duration_filter = 5_000), found(""));
    for (pattern, ids) in [("a.", "a1 a2"), ("a|b1", "b1"), ("\\w1", "a1 b1"), ("", "a1 a2 b1 t")] {
        assert_eq!(list(&|request| request.transactional_id_pattern = Some(pattern.to_owned())), found(ids));
    }
    for pattern in ["(", "a)(b", "x".repeat(1_025).as_str()] {
        let refused = list(&|request| request.transactional_id_pattern = Some(pattern.to_owned()));
        assert_eq!(refused.0, 128, "{pattern}");
    }
}

#[test]
fn an_operator_can_end_a_transaction_before_its_time() {
    let mut world = World::new();
    let abort = |world: &mut World| -> KafkaError { world.ask(0, Request::Abort("t".to_owned().into())) };
    assert_eq!(abort(&mut world), KafkaError::TransactionalIdNotFound);
    let client = world.init(None).expect("it is the first");
    assert_eq!(abort(&mut world), KafkaError::InvalidTxnState);
    assert_eq!(world.add(5, client, 0), 0);
    assert_eq!([abort(&mut world), abort(&mut world)], [KafkaError::None; 2]);
    assert_eq!((world.marks.len(), world.marks[0].commit), (1, false));
    assert_eq!(world.end(5, client, true), Err(120));
    assert!(world.end(5, client, false).is_ok(), "the client goes on as after a timeout");
}
