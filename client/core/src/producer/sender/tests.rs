//! A commit that finds no batch left also finds the failure of any that was given up.

use super::*;
use crate::producer::accumulator::{Parts, Settings};
use protocol::batch::Compression;

const KEY: Key = Key { topic: 0, partition: 0 };
const TIMEOUT_MS: Millis = 1_000;

fn with_one_batch() -> State {
    let mut batches = Accumulator::new(Settings {
        batch_bytes: 1_000,
        linger_ms: 0,
        memory_bytes: 10_000,
        max_in_flight: 1,
        idempotent_in_flight: None,
        in_transactions: false,
        delivery_timeout_ms: TIMEOUT_MS,
        compression: Compression::None,
    });
    let parts = Parts { timestamp: 0, key: None, value: Some(b"a"), headers: &[] };
    assert!(batches.push(KEY, &parts, 1_000, 0, || Ticket::new("t".into(), 0)).is_ok());
    State { batches, topics: Topics::default(), ids: BTreeMap::new(), closed: false, failure: None }
}

#[test]
fn a_batch_that_expires_fails_the_transaction_in_the_same_step() {
    let mut state = with_one_batch();
    assert_eq!((state.expire(TIMEOUT_MS - 1).len(), state.failure.is_some()), (0, false));
    assert_eq!((state.expire(TIMEOUT_MS + 1).len(), state.failure.is_some()), (1, true));
}

#[test]
fn a_batch_that_is_given_up_fails_the_transaction_in_the_same_step() {
    let mut state = with_one_batch();
    assert_eq!(state.batches.ready(0), [KEY]);
    let (batch, _) = state.batches.take(KEY).expect("it is ready");
    state.settle_failed(&batch, &Error::Closed);
    assert!(matches!(state.failure, Some(Error::Closed)));
}

#[test]
fn closing_with_a_batch_left_fails_the_transaction_in_the_same_step() {
    let mut state = with_one_batch();
    assert_eq!(state.drain().len(), 1);
    assert!(matches!(state.failure, Some(Error::Closed)));
}
