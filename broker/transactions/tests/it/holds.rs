//! Holds for cuts of the topic `events`.

use crate::support::*;
use kafka::error::KafkaError;
use kafka::messages::*;
use protocol::metadata::names::OFFSETS_TOPIC;
use std::sync::Arc;
use transactions::limits::{ENDING_WAIT_MS_MAX, HOLD_PATIENCE_MS};
use transactions::{Held, Hold, LinkRefusal, LinkRequest, LinkResponse, Partition, Request};

const HOLD_MS: u64 = 2_000;

pub(crate) fn of_events(cut: u64) -> Hold {
    Hold { cut, ms: HOLD_MS, topics: ["events".to_owned()].into(), ..Hold::default() }
}

pub(crate) fn hold(hold: Hold) -> Request {
    Request::Link(LinkRequest::Hold(Arc::new(hold)))
}

fn held(open_transactions: u64) -> Linked {
    Ok(LinkResponse::Held(Held { open_transactions, ..Held::default() }))
}

impl World {
    /// With a transaction that has written to partition 0 of `events`.
    pub(crate) fn in_transaction(version: i16) -> (Self, Producer) {
        let mut world = Self::new();
        let producer = world.init(None).expect("it is the first");
        assert_eq!(world.add(version, producer, 0), 0);
        (world, producer)
    }

    pub(crate) fn release(&mut self, cut: u64) -> Linked {
        self.ask(0, Request::Link(LinkRequest::Release(cut)))
    }
}

#[test]
fn a_commit_is_neither_decided_nor_answered_until_every_hold_is_released() {
    let (mut world, producer) = World::in_transaction(5);
    for cut in [1, 2] {
        assert_eq!(world.ask::<Linked>(0, hold(of_events(cut))), held(1));
    }
    let (records, commit) = (world.log.len(), world.send(5, end(producer, true)));
    assert_eq!(world.release(1), Ok(LinkResponse::Released));
    assert!(world.answer::<EndTxnResponse>(commit).is_none() && world.marks.is_empty());
    assert_eq!(world.log.len(), records, "holds append nothing");
    assert_eq!(world.release(2), Ok(LinkResponse::Released));
    assert_eq!(world.answer::<EndTxnResponse>(commit).map(|ended| ended.error_code), Some(0));
    assert!(world.marks[0].commit);
}

#[test]
fn only_commits_that_touch_the_cut_are_postponed() {
    let (mut world, producer) = World::in_transaction(3);
    assert_eq!(world.ask::<Linked>(0, hold(of_events(1))), held(1));
    assert_eq!(world.end(3, producer, false), Ok(producer), "an abort tears nothing");
    world.write_markers();
    let offsets = Partition { topic: OFFSETS_TOPIC.to_owned(), topic_id: None, index: 3 };
    assert_eq!(world.ask::<AddOffsetsToTxnResponse>(3, add_offsets(producer, &offsets)).error_code, 0);
    assert_eq!(world.end(3, producer, true), Ok(producer), "that cut has no groups");
    let with_groups = world.send(0, hold(Hold { has_groups: true, ..of_events(2) }));
    assert_eq!(world.answer::<Linked>(with_groups), None);
    world.write_markers();
    assert_eq!(world.answer::<Linked>(with_groups), Some(held(0)));
}

#[test]
fn a_hold_waits_for_the_markers_of_commits_that_a_former_coordinator_decided() {
    let (mut world, producer) = World::in_transaction(3);
    let elsewhere = Partition { topic: OFFSETS_TOPIC.to_owned(), topic_id: None, index: 3 };
    assert_eq!(world.ask::<AddOffsetsToTxnResponse>(3, add_offsets(producer, &elsewhere)).error_code, 0);
    assert_eq!(world.add(3, producer, 1), 0);
    assert_eq!(world.end(3, producer, true), Ok(producer));
    world.fail_over();
    let (holding, marks) = (world.send(0, hold(of_events(1))), world.marks[0].clone());
    for index in [0, 1] {
        assert_eq!(world.answer::<Linked>(holding), None);
        let partitions = vec![Partition { topic: "events".to_owned(), topic_id: None, index }];
        world.markers_written(&WriteMarkers { partitions, ..marks.clone() });
    }
    assert_eq!(world.answer::<Linked>(holding), Some(held(1)), "partitions outside the cut do not delay it");
}

#[test]
fn a_hold_that_had_a_break_is_never_confirmed() {
    let mut world = World::new();
    assert_eq!(world.ask::<Linked>(0, hold(of_events(1))), held(0));
    world.fail_over();
    assert_eq!(world.release(1), Err(LinkRefusal::NotHeld));
    assert_eq!(world.release(2), Err(LinkRefusal::NotHeld));
    assert_eq!(world.ask::<Linked>(0, hold(of_events(2))), Err(LinkRefusal::NotHeld), "it comes after its release");
    assert_eq!(world.ask::<Linked>(0, hold(of_events(3))), held(0));
    world.pass(HOLD_MS);
    assert_eq!(world.ask::<Linked>(0, hold(of_events(3))), Err(LinkRefusal::NotHeld), "it does not begin again");
    assert_eq!(world.release(3), Err(LinkRefusal::NotHeld));
}

#[test]
fn commits_go_on_if_the_release_never_comes() {
    let (mut world, producer) = World::in_transaction(5);
    assert_eq!(world.ask::<Linked>(0, hold(of_events(1))), held(1));
    let first = world.send(5, end(producer, true));
    world.pass(ENDING_WAIT_MS_MAX + 1);
    let error = world.answer::<EndTxnResponse>(first).map(|ended| ended.error_code);
    assert_eq!(error, Some(KafkaError::ConcurrentTransactions.code()));
    let second = world.send(5, end(producer, true));
    world.pass(HOLD_MS - ENDING_WAIT_MS_MAX - 1);
    assert_eq!(world.answer::<EndTxnResponse>(second).map(|ended| ended.error_code), Some(0));
}

#[test]
fn a_commit_whose_marker_is_stuck_does_not_hold_up_the_others_again_and_again() {
    let (mut world, producer) = World::in_transaction(5);
    assert!(world.end(5, producer, true).is_ok());
    let (holding, stuck) = (world.send(0, hold(of_events(1))), Err(LinkRefusal::Stuck("t".to_owned())));
    world.pass(HOLD_PATIENCE_MS);
    assert_eq!(world.answer::<Linked>(holding), Some(stuck.clone()));
    assert_eq!(world.ask::<Linked>(0, hold(of_events(2))), stuck);
    world.write_markers();
    assert_eq!(world.ask::<Linked>(0, hold(of_events(3))), held(0));
}

#[test]
fn a_jump_of_the_wall_clock_does_not_change_which_commits_are_stuck() {
    for clock_error_ms in [3_600_000, -3_600_000] {
        let (mut world, producer) = World::in_transaction(5);
        assert!(world.end(5, producer, true).is_ok());
        world.clock_error_ms = clock_error_ms;
        let (holding, stuck) = (world.send(0, hold(of_events(1))), Err(LinkRefusal::Stuck("t".to_owned())));
        assert_eq!(world.answer::<Linked>(holding), None);
        world.pass(HOLD_PATIENCE_MS);
        assert_eq!(world.answer::<Linked>(holding), Some(stuck.clone()));
        assert_eq!(world.ask::<Linked>(0, hold(of_events(2))), stuck);
    }
}

#[test]
fn a_new_coordinator_waits_for_the_markers_of_an_old_commit() {
    let (mut world, producer) = World::in_transaction(5);
    assert!(world.end(5, producer, true).is_ok());
    world.pass(2 * HOLD_PATIENCE_MS);
    world.fail_over();
    let holding = world.send(0, hold(of_events(1)));
    assert_eq!(world.answer::<Linked>(holding), None);
    world.write_markers();
    assert_eq!(world.answer::<Linked>(holding), Some(held(0)));
}

#[test]
fn a_stuck_commit_delays_the_backup_once_and_all_its_topics_are_named() {
    let of_backup = |cut| hold(Hold { cut, ms: HOLD_MS, is_for_backup: true, ..Hold::default() });
    let (mut world, producer) = World::in_transaction(3);
    let offsets = Partition { topic: OFFSETS_TOPIC.to_owned(), topic_id: None, index: 3 };
    assert_eq!(world.ask::<AddOffsetsToTxnResponse>(3, add_offsets(producer, &offsets)).error_code, 0);
    assert_eq!(world.end(3, producer, true), Ok(producer));
    let (holding, marks) = (world.send(0, of_backup(1)), world.marks[0].clone());
    world.markers_written(&WriteMarkers { partitions: vec![offsets], ..marks });
    assert_eq!(world.answer::<Linked>(holding), None);
    world.pass(HOLD_PATIENCE_MS);
    let torn_topics = [OFFSETS_TOPIC.to_owned(), "events".to_owned()].into();
    let torn = Ok(LinkResponse::Held(Held { open_transactions: 1, torn_topics, ..Held::default() }));
    assert_eq!(world.answer::<Linked>(holding), Some(torn.clone()));
    assert_eq!(world.release(1), Ok(LinkResponse::Released), "it has held all the same");
    assert_eq!(world.ask::<Linked>(0, of_backup(2)), torn);
}
