//! Requests to end a transaction that arrive after their client has retried on another connection.

use crate::support::*;
use protocol::ids::ConnectionId;
use transactions::OUTDATED_CONNECTION;

fn connect(world: &mut World) -> Option<ConnectionId> {
    let connection = ConnectionId::new(world.now().mono, 1);
    world.pass(1);
    Some(connection)
}

#[test]
fn a_delayed_request_of_version_1_does_not_end_the_next_transaction() {
    for (abandoned, moves) in [(0, false), (1, false), (0, true)] {
        let mut world = World::new();
        let connections = [connect(&mut world), connect(&mut world)];
        let producer = world.init(None).expect("it is the first");
        world.connection = connections[1 - abandoned];
        assert_eq!((world.add(3, producer, 0), world.end(3, producer, true)), (0, Ok(producer)));
        world.write_markers();
        assert_eq!(world.add(3, producer, 0), 0);
        if moves {
            world.fail_over();
        }
        world.connection = connections[abandoned];
        assert_eq!([true, false].map(|commit| world.end(3, producer, commit)), [Err(OUTDATED_CONNECTION.code()); 2]);
        world.connection = connect(&mut world);
        assert_eq!((world.verify(producer, 0), world.end(3, producer, false)), (0, Ok(producer)));
    }
}

#[test]
fn a_new_coordinator_takes_no_risk_for_an_old_request_of_a_client_that_retries() {
    let mut world = World::new();
    let of_librdkafka = |world: &mut World| connect(world).map(|it| ConnectionId { is_known_to_retry: true, ..it });
    let (abandoned, producer) = (of_librdkafka(&mut world), world.init(None).expect("it is the first"));
    assert_eq!(world.add(0, producer, 0), 0);
    world.fail_over();
    world.connection = abandoned;
    assert_eq!(world.end(1, producer, true), Err(OUTDATED_CONNECTION.code()));
    world.connection = of_librdkafka(&mut world);
    assert!(world.end(1, producer, true).is_ok());
}

#[test]
fn a_delayed_addition_costs_no_commit() {
    for order in [[0, 1], [1, 0]] {
        let mut world = World::new();
        let connections = [connect(&mut world), connect(&mut world)];
        let producer = world.init(None).expect("it is the first");
        for place in order {
            world.connection = connections[place];
            assert_eq!(world.add(3, producer, 0), 0);
        }
        world.connection = connections[1];
        assert_eq!(world.end(3, producer, true), Ok(producer));
    }
}

#[test]
fn any_connection_will_do_under_version_2_and_for_kafkajs_at_a_new_coordinator() {
    for (added_in, version, moves) in [(5, 3, false), (5, 5, false), (1, 1, true)] {
        let mut world = World::new();
        let (old, producer) = (connect(&mut world), world.init(None).expect("it is the first"));
        assert_eq!(world.add(added_in, producer, 0), 0);
        if moves {
            world.fail_over();
        }
        world.connection = old;
        assert!(world.end(version, producer, true).is_ok());
    }
}
