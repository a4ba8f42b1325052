//! A leader proves that it has no successor before it gives an answer that one would make wrong.

use super::follower::copying;
use super::harness::*;
use crate::effect::Effect;
use crate::input::{Acks, FollowerLog, Input, Produce, RequestId, ToFollower};
use crate::limits::{LEADER_CHECK_MS, LEASE_POLL_MS};
use crate::producers::Sequence;
use crate::view::PartitionView;
use protocol::error::ErrorCode;
use protocol::ids::{BrokerId, LeaderEpoch, PartitionEpoch};

fn check(rig: &mut Rig, id: u64) -> Vec<Effect> {
    rig.step(Input::CheckLeader { id: RequestId(id), shown_epoch: Some(LeaderEpoch(1)) })
}

fn pings(effects: &[Effect]) -> Vec<(BrokerId, u64)> {
    let one = |effect: &Effect| match effect {
        Effect::ToFollower { follower, message: ToFollower::Ping { number, .. }, .. } => Some((*follower, *number)),
        _ => None,
    };
    effects.iter().filter_map(one).collect()
}

pub(super) fn answer_ping(rig: &mut Rig, follower: BrokerId, ping: u64) -> Vec<Effect> {
    rig.step(Input::Ack(FollowerLog { ping, ..rig.ack(follower, 1, 0, 0) }))
}

fn send_unrefused(rig: &mut Rig, sequences: &[i32]) {
    for &first in sequences {
        let batch = Sequence {
            producer: 7,
            epoch: 0,
            first,
            last: first,
            max_timestamp: 5,
            is_append_time: false,
            checksum: 0,
        };
        let request = Produce { sequence: Some(batch), ..rig.request(Acks::Leader, 1) };
        assert_eq!(refused(&rig.step(Input::Produce(request))), []);
    }
}

fn without_lease() -> Rig {
    let mut rig = three();
    rig.lease.valid_until = rig.now;
    rig
}

#[test]
fn a_leader_that_missed_a_handover_calls_no_batch_out_of_order() {
    let mut rig = three();
    // The successor has stored batch 1.
    send_unrefused(&mut rig, &[0, 2]);
    assert_eq!(refused(&[rig.flushed(1), answer_ping(&mut rig, THREE, 1)].concat()), []);
    let handover = PartitionView { partition_epoch: PartitionEpoch(2), ..following(TWO, 2) };
    assert_eq!(refused(&rig.assign(handover)), [(2, ErrorCode::NotLeader)]);
}

#[test]
fn a_batch_is_not_called_out_of_order_after_its_gap_has_been_filled() {
    let mut rig = three();
    send_unrefused(&mut rig, &[0, 2, 3, 1]);
    assert_eq!(refused(&rig.renew_lease()), [(2, ErrorCode::Overloaded), (3, ErrorCode::OutOfOrderSequence)]);
}

#[test]
fn a_check_passes_without_a_lease_once_the_whole_isr_has_answered_a_later_ping() {
    let mut rig = without_lease();
    assert_eq!(pings(&check(&mut rig, 1)), [(TWO, 1), (THREE, 1)]);
    assert_eq!(check(&mut rig, 2), [], "one ping at a time");
    let first = answer_ping(&mut rig, TWO, 1);
    assert_eq!((written(&first), pings(&first)), (vec![], vec![(TWO, 2)]));
    assert_eq!(written(&answer_ping(&mut rig, THREE, 1)), [(1, 0)]);
    assert_eq!(written(&answer_ping(&mut rig, TWO, 2)), []);
    assert_eq!(written(&answer_ping(&mut rig, THREE, 2)), [(2, 0)]);
    assert_eq!(rig.replica.next_deadline(rig.now), None);
}

#[test]
fn a_check_passes_without_the_followers_once_a_later_heartbeat_has_renewed_the_lease() {
    let mut rig = Rig::leader();
    assert_eq!(check(&mut rig, 1), []);
    assert_eq!(rig.replica.next_deadline(rig.now), Some(rig.now + LEASE_POLL_MS));
    rig.lease.valid_from = rig.now;
    assert_eq!(rig.wait(LEASE_POLL_MS), [], "that heartbeat may have left first");
    assert_eq!(written(&rig.renew_lease()), [(1, 0)]);
}

#[test]
fn a_check_fails_if_neither_the_controllers_nor_all_possible_successors_answer() {
    let mut rig = without_lease();
    check(&mut rig, 1);
    answer_ping(&mut rig, TWO, 1);
    assert_eq!(refused(&rig.wait(LEADER_CHECK_MS - 1)), []);
    assert_eq!(refused(&rig.wait(1)), [(1, ErrorCode::LeaseExpired)]);
    rig.assign(PartitionView { isr: [ME].into(), elr: [TWO].into(), partition_epoch: PartitionEpoch(2), ..view() });
    assert_eq!(refused(&check(&mut rig, 2)), [(2, ErrorCode::LeaseExpired)]);
}

#[test]
fn a_check_fails_for_an_answer_of_an_earlier_leadership() {
    let mut rig = three();
    rig.assign(PartitionView { partition_epoch: PartitionEpoch(3), ..following(ME, 3) });
    assert_eq!(refused(&check(&mut rig, 1)), [(1, ErrorCode::NotLeader)]);
}

#[test]
fn a_ping_that_was_lost_with_its_subscription_is_sent_again() {
    let mut rig = three();
    check(&mut rig, 1);
    assert_eq!(pings(&rig.subscribe(TWO, 2, 0, None)), [(TWO, 1)]);
}

#[test]
fn a_follower_answers_only_the_pings_of_its_own_leader_epoch() {
    let (mut rig, subscription) = copying();
    let current = rig.replica.wire_state().leader_epoch;
    for (leader_epoch, expected) in [(LeaderEpoch(current.0 - 1), None), (current, Some(4))] {
        let effects = rig.step(Input::Answered { subscription, answer: ToFollower::Ping { leader_epoch, number: 4 } });
        assert_eq!(acknowledged(&effects).map(|ack| ack.ping), expected);
    }
}
