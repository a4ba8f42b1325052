//! Observers: nothing waits for them, they join the ISR only while promoted, and they serve reads while they keep up.

use super::harness::*;
use crate::RecoveredLog;
use crate::input::{Acks, FollowerLog, Input, IsrOutcome, SubscriptionId, ToFollower};
use crate::limits::{OBSERVER_BACKLOG_RECORDS_MIN, OBSERVER_CHOSEN_LAG_MS_MAX, OBSERVER_SERVING_LAG_MS_MAX};
use crate::read::{FetchQuery, ReadRefusal};
use crate::view::PartitionView;
use protocol::error::ErrorCode;
use protocol::ids::{BrokerId, LeaderEpoch, Millis, PartitionEpoch};

fn observed_by(observer: BrokerId, mut view: PartitionView) -> PartitionView {
    view.isr.remove(&observer);
    view.members.get_mut(&observer).expect("a member").can_join_isr = false;
    view
}

/// Leads in epoch 2 with this log, all of it committed. Broker 2 is in sync, and broker 3 is an observer.
fn leader(log: RecoveredLog) -> Rig {
    let (end, mut rig) = (log.end, Rig::over(log, 0));
    rig.assign(observed_by(THREE, at_epoch(1)));
    rig.subscribe(TWO, 1, end, (end > 0).then_some(1));
    rig
}

fn at_epoch(partition_epoch: u32) -> PartitionView {
    PartitionView { partition_epoch: PartitionEpoch(partition_epoch), ..following(ME, 2) }
}

/// Appends one record, which the leader and broker 2 sync. Returns whether that was enough to acknowledge it.
fn commits(rig: &mut Rig) -> bool {
    rig.produce(Acks::All, 1);
    let end = rig.replica.log_end();
    rig.flushed(end);
    !written(&rig.acked(TWO, 1, end)).is_empty()
}

#[test]
fn an_observer_is_waited_for_only_while_it_is_promoted() {
    let mut rig = leader(RecoveredLog::empty());
    assert_eq!(proposed(&rig.subscribe(THREE, 1, 0, None)), None);
    assert!(commits(&mut rig));
    assert_eq!(proposed(&rig.acked(THREE, 1, 1)), None, "although it has caught up");

    let promoted = PartitionView { isr: [ME, TWO].into(), ..at_epoch(2) };
    assert_eq!(proposed(&rig.assign(promoted)), Some((1, vec![ME, TWO, THREE])), "in the same leader epoch");
    rig.step(Input::IsrResult { attempt: 1, outcome: IsrOutcome::Unknown });
    assert!(!commits(&mut rig), "it may be a member by now");

    let demoted = rig.assign(observed_by(THREE, at_epoch(3)));
    assert_eq!((written(&demoted), proposed(&demoted)), (vec![(2, 1)], None));
}

#[test]
fn a_new_observer_is_throttled_only_for_the_records_from_before_it_came() {
    let mut rig = leader(Rig::log(&[(0, 10, 1)]));
    rig.subscribe(THREE, 1, 0, None);
    assert!(rig.replica.is_copying(THREE) && commits(&mut rig));
    // Starting again from nothing, as when retention overtakes it, does not move the goal.
    rig.subscribe(THREE, 2, 0, None);
    rig.acked(THREE, 2, 9);
    assert!(rig.replica.is_copying(THREE));
    rig.acked(THREE, 2, 10);
    assert!(!rig.replica.is_copying(THREE), "although it is still behind");
}

#[test]
fn a_new_leader_throttles_an_observer_only_if_that_is_far_behind() {
    for (log_end, is_throttled) in [(9, true), (10, false)] {
        let mut rig = leader(Rig::log(&[(0, OBSERVER_BACKLOG_RECORDS_MIN + 10, 1)]));
        rig.subscribe(THREE, 1, log_end, Some(1));
        assert_eq!(rig.replica.is_copying(THREE), is_throttled);
    }
}

#[test]
fn a_promoted_observer_is_not_throttled() {
    let mut rig = leader(Rig::log(&[(0, 10, 1)]));
    rig.subscribe(THREE, 1, 0, None);
    rig.assign(PartitionView { isr: [ME, TWO].into(), ..at_epoch(2) });
    assert!(!rig.replica.is_copying(THREE));
}

#[test]
fn consumers_are_sent_only_to_an_observer_that_is_subscribed_and_keeps_up() {
    let mut rig = leader(Rig::log(&[(0, 10, 1)]));
    assert_eq!(rig.replica.current_observers(), []);
    rig.subscribe(THREE, 1, 4, Some(1));
    assert_eq!(rig.replica.current_observers(), [], "it has never caught up");
    rig.acked(THREE, 1, 10);
    assert_eq!(rig.replica.current_observers(), [(THREE, Millis::MAX)]);
    rig.now += 60_000;
    commits(&mut rig);
    assert_eq!(rig.replica.current_observers(), [(THREE, rig.now + OBSERVER_CHOSEN_LAG_MS_MAX)]);
    rig.step(Input::Unsubscribed { follower: THREE, subscription: SubscriptionId(1) });
    assert_eq!(rig.replica.current_observers(), []);
}

#[test]
fn a_delete_does_not_wait_for_an_observer_which_cannot_join_with_the_deleted_records() {
    let mut rig = leader(Rig::log(&[(0, 10, 1)]));
    rig.subscribe(THREE, 1, 10, Some(1));
    rig.delete(7, Some(5));
    assert_eq!(deleted(&rig.acked(TWO, 1, 10)), [(7, Ok(5))]);
    assert_eq!(proposed(&rig.assign(PartitionView { isr: [ME, TWO].into(), ..at_epoch(2) })), None);
    assert_eq!(proposed(&rig.acked(THREE, 1, 10)), Some((1, vec![ME, TWO, THREE])));
}

#[test]
fn an_observer_gets_every_tombstone_or_copies_the_log_anew() {
    let mut rig = leader(RecoveredLog { forgotten: 20, ..Rig::log(&[(0, 30, 1)]) });
    let missed = FollowerLog { last_epoch: Some(LeaderEpoch(1)), ..rig.ack(THREE, 1, 19, 19) };
    assert!(matches!(answered(&rig.step(Input::Subscribe(missed))), Some(ToFollower::CopyAnew { .. })));
    rig.subscribe(THREE, 2, 25, Some(1));
    assert_eq!(rig.replica.replicated_to(), 25);
}

/// An observer with ten committed records, which its leader has told of this high watermark.
fn observer(high_watermark: u64) -> (Rig, SubscriptionId) {
    let mut rig = Rig::over(Rig::log(&[(0, 10, 1)]), 10);
    let subscription = subscribed(&rig.assign(observed_by(ME, following(TWO, 1)))).expect("it subscribes").subscription;
    assert!(!serves(&rig), "its leader has not answered");
    let (leader_epoch, high_watermark) = (LeaderEpoch(1), Some(high_watermark));
    let answer = ToFollower::Started { leader_epoch, from: 10, high_watermark, log_start: 0 };
    rig.step(Input::Answered { subscription, answer });
    (rig, subscription)
}

fn serves(rig: &Rig) -> bool {
    let query =
        FetchQuery { offset: 0, leader_epoch: None, last_fetched_epoch: None, from_replica: true, stable_only: false };
    match rig.replica.fetch(&query, rig.moment()) {
        Ok(upto) => upto == rig.replica.high_watermark(),
        Err(ReadRefusal::Code(ErrorCode::NotLeader)) => false,
        Err(other) => panic!("{other:?} would not send the consumer back to the leader"),
    }
}

#[test]
fn an_observer_that_has_lost_its_leader_sends_consumers_back() {
    let (mut rig, subscription) = observer(10);
    rig.wait(60_000);
    assert!(serves(&rig), "an idle partition has no lag");
    rig.step(Input::StreamLost { subscription });
    assert!(!serves(&rig));
}

#[test]
fn an_observer_needs_its_old_log_until_it_has_caught_up() {
    let (mut rig, subscription) = observer(12);
    rig.push(subscription, &[(10, 11, 1)], 12);
    assert!(!rig.replica.is_redundant());
    rig.push(subscription, &[(11, 12, 1)], 12);
    rig.push(subscription, &[(12, 13, 1)], 50);
    assert!(rig.replica.is_redundant(), "one in another data centre may always be a little behind");
    rig.step(Input::StreamLost { subscription });
    assert!(!rig.replica.is_redundant(), "the next answer may make it copy anew");
}

#[test]
fn an_observer_that_lags_sends_consumers_back() {
    let (mut rig, subscription) = observer(11);
    assert!(!serves(&rig), "it has never caught up");
    rig.push(subscription, &[(10, 11, 1)], 11);
    rig.push(subscription, &[(11, 12, 1)], 50);
    rig.wait(OBSERVER_SERVING_LAG_MS_MAX - 1);
    rig.push(subscription, &[(12, 13, 1)], 50);
    assert!(serves(&rig));
    rig.wait(1);
    assert!(!serves(&rig));
    rig.push(subscription, &[(13, 50, 1)], 50);
    assert!(serves(&rig));
}
