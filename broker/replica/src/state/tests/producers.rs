//! Retries of idempotent producers: each batch is in the log once, and every attempt gets the same answer.

use super::follower::{copying, diverge, start};
use super::harness::*;
use super::leader_check::answer_ping;
use crate::effect::{Effect, ProduceOutcome};
use crate::foreign::LinkView;
use crate::input::{Acks, BatchSpan, FollowerLog, Input, Produce, RecoveredLog, RequestId, SubscriptionId};
use crate::lease::Guard;
use crate::limits::{LEADER_CHECK_MS, PRODUCER_IDLE_MS, PRODUCER_PACE_MS, PRODUCERS_SLACK, PRODUCERS_UNPACED};
use crate::producers::Sequence;
use crate::view::PartitionView;
use protocol::error::{Effect as ErrorEffect, ErrorCode};
use protocol::ids::{LeaderEpoch, PartitionEpoch};
use protocol::metadata::configs::FlushPolicy;
use protocol::metadata::links::LinkState;

/// A batch of the only producer: its epoch, its first sequence number, and how many records it has.
fn batch(epoch: i16, first: i32, records: i32) -> Sequence {
    Sequence {
        producer: 7,
        epoch,
        first,
        last: first + records - 1,
        max_timestamp: 5,
        is_append_time: false,
        checksum: 0,
    }
}

/// Sends a batch, and renews the lease, which releases a refusal that is held.
fn send(rig: &mut Rig, batch: Sequence) -> Vec<Effect> {
    [send_without_renewal(rig, batch), rig.renew_lease()].concat()
}

fn send_without_renewal(rig: &mut Rig, batch: Sequence) -> Vec<Effect> {
    let offsets = u32::try_from(batch.last - batch.first + 1).expect("a batch has records");
    let request = rig.request(Acks::All, offsets);
    rig.step(Input::Produce(Produce { sequence: Some(batch), ..request }))
}

/// All replicas have everything up to here on disk.
fn commit(rig: &mut Rig, upto: u64) -> Vec<Effect> {
    [rig.flushed(upto), rig.acked(TWO, 1, upto), rig.acked(THREE, 1, upto)].concat()
}

/// The replica becomes leader in epoch 6.
fn elect(rig: &mut Rig) {
    rig.assign(PartitionView { leader_epoch: LeaderEpoch(6), partition_epoch: PartitionEpoch(2), ..view() });
}

fn refusals(effects: &[Effect]) -> Vec<ErrorCode> {
    refused(effects).into_iter().map(|(_, code)| code).collect()
}

#[test]
fn a_retry_of_a_committed_batch_gets_its_offset_and_is_not_stored_again() {
    let mut rig = three();
    rig.produce(Acks::All, 4);
    send(&mut rig, batch(0, 0, 3));
    assert_eq!(written(&commit(&mut rig, 7)), [(1, 0), (2, 4)]);
    let effects = send(&mut rig, batch(0, 0, 3));
    assert_eq!((written(&effects), appended(&effects)), (vec![(3, 4)], false));
}

#[test]
fn a_retry_is_answered_when_the_first_attempt_is_committed() {
    let mut rig = three();
    send(&mut rig, batch(0, 0, 3));
    send(&mut rig, batch(0, 3, 2));
    let retry = send(&mut rig, batch(0, 0, 3));
    assert_eq!((written(&retry), appended(&retry)), (vec![], false));
    assert_eq!(written(&commit(&mut rig, 3)), [(1, 0), (3, 0)]);
    assert_eq!(written(&commit(&mut rig, 5)), [(2, 3)]);
}

#[test]
fn a_new_leader_recognises_a_retry_of_a_batch_that_the_former_one_took() {
    let (mut rig, subscription) = copying();
    let sequence = Some(batch(0, 0, 3));
    rig.push_spans(
        subscription,
        vec![BatchSpan { base: 0, end: 3, epoch: LeaderEpoch(5), sequence, transaction: None }],
        0,
    );
    rig.flushed(3);
    elect(&mut rig);
    let retry = send(&mut rig, batch(0, 0, 3));
    assert_eq!((written(&retry), appended(&retry)), (vec![], false), "it may not be committed");
    let subscribed = [rig.subscribe(TWO, 1, 3, Some(5)), rig.subscribe(THREE, 1, 3, Some(5))].concat();
    assert_eq!(written(&subscribed), [(1, 0)]);
}

#[test]
fn batches_older_than_the_last_five_and_batches_behind_a_gap_are_refused() {
    let mut rig = three();
    (0..6).for_each(|first| drop(send(&mut rig, batch(0, first, 1))));
    commit(&mut rig, 6);
    for first in [0, 7] {
        let effects = send(&mut rig, batch(0, first, 1));
        assert_eq!((refusals(&effects), appended(&effects)), (vec![ErrorCode::OutOfOrderSequence], false), "{first}");
    }
    assert_eq!(ErrorCode::OutOfOrderSequence.effect(), ErrorEffect::None);
    assert_eq!(written(&send(&mut rig, batch(0, 1, 1))), [(9, 1)], "one of the last five");
    assert_eq!(refusals(&send(&mut rig, batch(0, 1, 2))), [ErrorCode::OutOfOrderSequence], "another batch");
    assert!(appended(&send(&mut rig, batch(0, 6, 1))), "the next one");
}

#[test]
fn an_idle_producer_is_known_for_a_day_and_may_then_begin_with_any_number() {
    let mut rig = three();
    send(&mut rig, batch(0, 0, 1));
    commit(&mut rig, 1);
    rig.wait(PRODUCER_IDLE_MS - 1);
    assert_eq!(refusals(&send(&mut rig, batch(0, 5, 1))), [ErrorCode::OutOfOrderSequence]);
    assert!(appended(&send(&mut rig, batch(0, 1, 1))));
    commit(&mut rig, 2);
    rig.wait(PRODUCER_IDLE_MS);
    assert_eq!(refusals(&send(&mut rig, batch(0, 5, 1))), [ErrorCode::UnknownProducer], "an earlier one may come");
    assert!(appended(&send(&mut rig, batch(0, 5, 1))));
}

#[test]
fn a_batch_that_was_refused_before_the_topic_was_known_is_stored_before_the_next_one() {
    let mut rig = three();
    // The first batch did not come here: this broker did not know the topic.
    let second = send(&mut rig, batch(0, 2, 1));
    assert_eq!((refusals(&second), appended(&second)), (vec![ErrorCode::UnknownProducer], false));
    assert_eq!(refusals(&send(&mut rig, batch(0, 3, 1))), [ErrorCode::OutOfOrderSequence]);
    for again in [batch(0, 0, 2), batch(0, 2, 1), batch(0, 3, 1)] {
        assert!(appended(&send(&mut rig, again)), "{again:?}");
    }
}

#[test]
fn a_batch_that_a_mirror_refused_is_not_waited_for_after_a_failover() {
    let linked = |state, turn| {
        let mut linked = PartitionView { leader_epoch: LeaderEpoch(6), partition_epoch: PartitionEpoch(2), ..view() };
        linked.foreign.log.own_from = LeaderEpoch(6);
        linked.foreign.link = Some(LinkView { state, turn, ..LinkView::default() });
        linked
    };
    // The mirror has a batch of producer 7, and none of producer 8.
    for producer in [7, 8] {
        let (mut rig, subscription) = copying();
        let sequence = Some(batch(0, 0, 3));
        let span = BatchSpan { base: 0, end: 3, epoch: LeaderEpoch(5), sequence, transaction: None };
        rig.push_spans(subscription, vec![span], 0);
        rig.flushed(3);
        let numbered = |first| Sequence { producer, ..batch(0, first, 1) };
        rig.assign(linked(LinkState::Mirroring, 1));
        assert_eq!(refusals(&send(&mut rig, numbered(5))), [ErrorCode::UnknownProducer]);

        // The owner has acknowledged that batch and three more, and the failover loses them.
        rig.assign(linked(LinkState::Owning, 2));
        assert_eq!(refusals(&send(&mut rig, numbered(9))), [ErrorCode::UnknownProducer], "{producer}");
        rig.assign(linked(LinkState::Owning, 2));
        assert_eq!(refusals(&send(&mut rig, numbered(10))), [ErrorCode::OutOfOrderSequence], "it would overtake");
        assert!(appended(&send(&mut rig, numbered(9))), "{producer}");
    }
}

#[test]
fn a_producer_that_begins_anew_starts_at_0_and_its_former_epoch_has_ended() {
    let mut rig = three();
    send(&mut rig, batch(0, 0, 1));
    assert_eq!(refusals(&send(&mut rig, batch(1, 1, 1))), [ErrorCode::OutOfOrderSequence]);
    assert!(appended(&send(&mut rig, batch(1, 0, 1))));
    assert_eq!(refusals(&send(&mut rig, batch(0, 1, 1))), [ErrorCode::InvalidProducerEpoch]);
    assert!(appended(&send(&mut rig, batch(1, 1, 1))));
}

#[test]
fn a_batch_that_was_truncated_is_stored_when_it_comes_again() {
    let (mut rig, subscription) = copying();
    let span = |base, end, sequence| BatchSpan {
        base,
        end,
        epoch: LeaderEpoch(3),
        sequence: Some(sequence),
        transaction: None,
    };
    rig.push_spans(subscription, vec![span(0, 3, batch(0, 0, 3)), span(3, 5, batch(0, 3, 2))], 0);
    let again = subscribed(&rig.step(Input::StreamLost { subscription })).expect("it subscribes again");
    let effects = diverge(&mut rig, again.subscription, 3, 3);
    start(&mut rig, subscribed(&effects).expect("once more").subscription);
    elect(&mut rig);
    assert!(!appended(&send(&mut rig, batch(0, 0, 3))));
    assert!(appended(&send(&mut rig, batch(0, 3, 2))));
    assert_eq!(rig.replica.log_end(), 5);
}

#[test]
fn while_the_first_batch_of_a_producer_is_refused_no_later_one_is_taken_for_it() {
    let mut rig = three();
    rig.assign(PartitionView { isr: [ME].into(), partition_epoch: PartitionEpoch(2), ..view() });
    assert_eq!(refusals(&send(&mut rig, batch(0, 0, 2))), [ErrorCode::NotEnoughReplicas]);
    rig.assign(PartitionView { partition_epoch: PartitionEpoch(3), ..view() });
    assert_eq!(refusals(&send(&mut rig, batch(0, 2, 1))), [ErrorCode::OutOfOrderSequence]);
    assert!(appended(&send(&mut rig, batch(0, 0, 2))));
    assert!(appended(&send(&mut rig, batch(0, 2, 1))));
}

#[test]
fn below_the_rule_a_retry_waits_although_new_batches_are_refused() {
    let mut rig = three();
    send(&mut rig, batch(0, 0, 1));
    rig.assign(PartitionView { isr: [ME].into(), partition_epoch: PartitionEpoch(2), ..view() });
    let retry = send(&mut rig, batch(0, 0, 1));
    assert_eq!((refusals(&retry), written(&retry)), (vec![], vec![]), "nobody can say that it was not written");
    assert_eq!(refusals(&send(&mut rig, batch(0, 1, 1))), [ErrorCode::NotEnoughReplicas]);
}

#[test]
fn a_leader_without_a_lease_or_an_answer_of_the_isr_does_not_judge_what_is_missing() {
    let mut rig = three();
    send(&mut rig, batch(0, 0, 1));
    commit(&mut rig, 1);
    rig.lease.valid_until = 0;
    assert_eq!(refusals(&send_without_renewal(&mut rig, batch(0, 2, 1))), []);
    assert_eq!(refusals(&rig.wait(LEADER_CHECK_MS)), [ErrorCode::LeaseExpired]);
    assert!(appended(&send(&mut rig, batch(0, 1, 1))));
}

#[test]
fn a_retry_is_recognised_although_the_topic_permits_only_smaller_batches_by_now() {
    let mut rig = three();
    let send = |rig: &mut Rig, first| {
        let request = rig.request(Acks::All, 1);
        rig.step(Input::Produce(Produce { sequence: Some(batch(0, first, 1)), bytes: 900, ..request }))
    };
    assert!(appended(&send(&mut rig, 0)));
    let mut smaller = PartitionView { partition_epoch: PartitionEpoch(2), ..view() };
    smaller.config.max_batch_bytes = 800;
    rig.assign(smaller);
    assert_eq!(refusals(&send(&mut rig, 1)), [], "a successor may have it");
    assert_eq!(refusals(&rig.renew_lease()), [ErrorCode::MessageTooLarge], "so it was not written");
    let retry = send(&mut rig, 0);
    assert_eq!((refusals(&retry), appended(&retry)), (vec![], false));
}

#[test]
fn a_retry_is_told_the_time_that_the_records_got_at_first() {
    let mut rig = three();
    let send = |rig: &mut Rig, time| {
        let request = rig.request(Acks::All, 1);
        rig.step(Input::Produce(Produce { sequence: Some(batch(0, 0, 1)), append_time_ms: Some(time), ..request }))
    };
    send(&mut rig, 100);
    commit(&mut rig, 1);
    let outcome = ProduceOutcome::Written { base: 0, guard: Guard::Grace, append_time_ms: Some(100) };
    assert!(send(&mut rig, 200).contains(&Effect::Reply { id: RequestId(2), outcome }));
}

#[test]
fn a_retry_waits_for_the_sync_that_its_first_attempt_did_not_need() {
    for is_new_leader in [false, true] {
        let mut rig = Rig::over(RecoveredLog { saved_policy: Some(FlushPolicy::Os), ..RecoveredLog::empty() }, 0);
        let mut loose = view();
        loose.config.flush_policy = FlushPolicy::Os;
        rig.assign(loose);
        send(&mut rig, batch(0, 0, 3));
        let subscribe_unsynced = |rig: &mut Rig, number| {
            let effects = [TWO, THREE].map(|id| {
                let (saved_policy, last_epoch) = (FlushPolicy::Os, Some(LeaderEpoch(1)));
                rig.step(Input::Subscribe(FollowerLog { saved_policy, last_epoch, ..rig.ack(id, number, 3, 0) }))
            });
            written(&effects.concat())
        };
        assert_eq!(subscribe_unsynced(&mut rig, 1), [(1, 0)]);
        rig.assign(view());
        if is_new_leader {
            elect(&mut rig);
        }
        assert_eq!(written(&send(&mut rig, batch(0, 0, 3))), []);
        assert_eq!(subscribe_unsynced(&mut rig, 2), []);
        assert_eq!(written(&[rig.flushed(3), rig.acked(TWO, 2, 3)].concat()), []);
        assert_eq!(written(&rig.acked(THREE, 2, 3)), [(2, 0)]);
    }
}

#[test]
fn a_retry_waits_until_the_isr_meets_a_stricter_rule() {
    let mut rig = three();
    let mut two = PartitionView { partition_epoch: PartitionEpoch(2), ..view() };
    two.isr.remove(&THREE);
    rig.step(Input::Unsubscribed { follower: THREE, subscription: SubscriptionId(1) });
    rig.assign(two.clone());
    send(&mut rig, batch(0, 0, 3));
    assert_eq!(written(&[rig.flushed(3), rig.acked(TWO, 1, 3)].concat()), [(1, 0)]);
    two.rule.min_replicas = 3;
    rig.assign(PartitionView { partition_epoch: PartitionEpoch(3), ..two.clone() });
    assert_eq!(written(&[send(&mut rig, batch(0, 0, 3)), rig.subscribe(THREE, 2, 3, Some(1))].concat()), []);
    let all = PartitionView { partition_epoch: PartitionEpoch(4), isr: view().isr, ..two };
    assert_eq!(written(&rig.assign(all)), [(2, 0)]);
}

#[test]
fn only_a_follower_outside_the_isr_that_is_sent_producers_has_to_wait_for_memory() {
    let mut rig = three();
    send(&mut rig, batch(0, 0, 3));
    commit(&mut rig, 3);
    rig.step(Input::Retain { upto: 3 });
    rig.assign(PartitionView { isr: [ME, TWO].into(), partition_epoch: PartitionEpoch(9), ..view() });
    let listed = |(id, end)| rig.replica.deleted_to_catch_up(&rig.ack(id, 2, end, end));
    assert_eq!([(THREE, 0), (THREE, 3), (TWO, 0)].map(listed), [1, 0, 0]);
}

#[test]
fn a_new_leader_paces_a_flood_of_producers_but_not_retries_or_the_latest_writers() {
    let (mut rig, subscription) = copying();
    let count = (PRODUCERS_UNPACED + PRODUCERS_SLACK) as u64;
    let of = |producer: u64, first| Sequence { producer: producer as i64, ..batch(0, first, 1) };
    let span = |base: u64| BatchSpan {
        base,
        end: base + 1,
        epoch: LeaderEpoch(5),
        sequence: Some(of(base, 0)),
        transaction: None,
    };
    rig.push_spans(subscription, (0..count).map(span).collect(), 0);
    rig.flushed(count);
    elect(&mut rig);
    let retry = send(&mut rig, of(0, 0));
    assert_eq!((refusals(&retry), appended(&retry)), (vec![], false));
    assert!(appended(&send(&mut rig, of(count - 1, 1))));
    assert_eq!(refusals(&send(&mut rig, of(count, 0))), [ErrorCode::Overloaded]);
    rig.wait(PRODUCER_PACE_MS);
    assert!(!appended(&send(&mut rig, of(count, 1))), "it would overtake");
    for first in [0, 1] {
        assert!(appended(&send(&mut rig, of(count, first))));
    }
    assert_eq!(refusals(&send(&mut rig, of(count + 1, 0))), [ErrorCode::Overloaded]);
}

/// Sends a batch that breaks a rule of the topic.
fn send_objected(rig: &mut Rig, batch: Sequence) -> Vec<Effect> {
    let (request, objection) = (rig.request(Acks::All, 1), Some(ErrorCode::InvalidRequest));
    rig.step(Input::Produce(Produce { sequence: Some(batch), objection, ..request }))
}

#[test]
fn a_retry_is_recognised_although_it_breaks_a_rule_by_now() {
    let mut rig = three();
    send(&mut rig, batch(0, 0, 1));
    let retry = send_objected(&mut rig, batch(0, 0, 1));
    assert_eq!((refusals(&retry), written(&retry), appended(&retry)), (vec![], vec![], false));
    assert_eq!(written(&commit(&mut rig, 1)), [(1, 0), (2, 0)]);
}

#[test]
fn a_new_batch_that_breaks_a_rule_is_refused_once_no_successor_can_have_it() {
    let mut rig = three();
    let held = send_objected(&mut rig, batch(0, 0, 1));
    assert_eq!((refusals(&held), appended(&held)), (vec![], false));
    assert_eq!(refusals(&rig.renew_lease()), [ErrorCode::InvalidRequest]);
    assert_eq!(refusals(&send(&mut rig, batch(0, 1, 1))), [ErrorCode::UnknownProducer], "nothing waits for the first");
}

#[test]
fn a_batch_that_breaks_a_rule_is_refused_without_the_controllers_once_the_isr_has_answered() {
    let mut rig = three();
    rig.lease.valid_until = 0;
    assert_eq!(refusals(&send_objected(&mut rig, batch(0, 0, 1))), []);
    assert_eq!(refusals(&answer_ping(&mut rig, TWO, 1)), []);
    assert_eq!(refusals(&answer_ping(&mut rig, THREE, 1)), [ErrorCode::InvalidRequest]);
}

#[test]
fn a_bad_batch_does_not_block_the_next_one_while_the_controllers_are_away() {
    let (too_large, invalid) = (ErrorCode::MessageTooLarge, ErrorCode::InvalidRequest);
    for (bytes, objection, code) in [(1_001, None, too_large), (100, Some(invalid), invalid)] {
        let mut rig = three();
        send(&mut rig, batch(0, 0, 1));
        rig.lease.valid_until = 0;
        let bad = Produce { sequence: Some(batch(0, 1, 1)), bytes, objection, ..rig.request(Acks::All, 1) };
        assert_eq!(refusals(&rig.step(Input::Produce(bad))), []);
        assert_eq!(refusals(&send_without_renewal(&mut rig, batch(0, 2, 1))), []);
        assert_eq!(refusals(&answer_ping(&mut rig, TWO, 2)), []);
        assert_eq!(refusals(&answer_ping(&mut rig, THREE, 2)), [code, ErrorCode::OutOfOrderSequence]);
    }
}

#[test]
fn after_a_rename_the_refused_retry_of_a_stored_batch_does_not_hold_up_the_next() {
    let mut rig = three();
    let first = Produce { sequence: Some(batch(0, 0, 1)), ..rig.request(Acks::All, 1) };
    assert!(appended(&rig.step(Input::Produce(first))));
    let mut renamed = view();
    renamed.foreign.log.renamed_below = renamed.leader_epoch.next();
    rig.assign(renamed);
    let now = rig.moment();
    rig.replica.refused(&first, now);
    let attempts = [(); 2].map(|()| {
        let next = Produce { sequence: Some(batch(0, 1, 1)), ..rig.request(Acks::All, 1) };
        appended(&rig.step(Input::Produce(next)))
    });
    assert_eq!(attempts, [false, true]);
}

#[test]
fn a_rename_lets_no_older_producer_epoch_back_in() {
    let mut rig = three();
    assert!(appended(&send(&mut rig, batch(1, 0, 1))));
    let mut renamed = view();
    renamed.foreign.log.renamed_below = renamed.leader_epoch.next();
    rig.assign(renamed);
    assert_eq!(refusals(&send(&mut rig, batch(0, 0, 2))), [ErrorCode::InvalidProducerEpoch]);
    assert!(appended(&send(&mut rig, batch(1, 0, 2))), "the refused batch holds up no other");
}
