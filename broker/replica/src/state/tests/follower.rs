//! Following: subscriptions, truncation, appends and reports to the leader; and partitions without a leader.

use super::super::RoleName;
use super::harness::*;
use crate::effect::{Effect, ToLeader};
use crate::input::{BatchSpan, Deleted, FollowerLog, Input, Pushed, SubscriptionId, ToFollower};
use crate::limits::{NO_ROOM_PAUSE_MS, RESUBSCRIBE_PAUSE_MS, RESUBSCRIBE_PAUSE_MS_MAX};
use crate::producers::transactions::TransactionStep;
use crate::producers::{Producers, Sequence, StoredBatch};
use crate::view::PartitionView;
use crate::{Checkpoint, RecoveredLog};
use log::{EpochStart, EpochTable};
use protocol::error::ErrorCode;
use protocol::ids::{LeaderEpoch, PartitionEpoch};
use protocol::metadata::configs::FlushPolicy;

/// Follows broker 2 in epoch 5. Returns the first subscription, too.
fn follow(facts: RecoveredLog, checkpoint: u64, member: bool) -> (Rig, FollowerLog) {
    let mut rig = Rig::over(facts, checkpoint);
    let isr = if member { [ME, TWO].into() } else { [TWO].into() };
    let asked = subscribed(&rig.assign(PartitionView { isr, ..following(TWO, 5) })).expect("a subscription");
    (rig, asked)
}

pub(super) fn start(rig: &mut Rig, subscription: SubscriptionId) -> Vec<Effect> {
    let from = rig.replica.log_end();
    let answer = ToFollower::Started { leader_epoch: LeaderEpoch(5), from, high_watermark: None, log_start: 0 };
    rig.step(Input::Answered { subscription, answer })
}

/// The leader answers that the logs differ after `end`, where `epoch` ends in its log.
pub(super) fn diverge(rig: &mut Rig, subscription: SubscriptionId, epoch: u32, end: u64) -> Vec<Effect> {
    let answer = ToFollower::Diverged { leader_epoch: LeaderEpoch(5), epoch: Some(LeaderEpoch(epoch)), end };
    rig.step(Input::Answered { subscription, answer })
}

/// The leader answers that its log begins at 40, after the follower's.
fn begin_at_40(rig: &mut Rig, subscription: SubscriptionId) -> Vec<Effect> {
    let answer = ToFollower::BeginAt { leader_epoch: LeaderEpoch(5), log_start: 40 };
    rig.step(Input::Answered { subscription, answer })
}

fn refuse(rig: &mut Rig, subscription: SubscriptionId) -> Vec<Effect> {
    rig.step(Input::Answered { subscription, answer: ToFollower::Refused(ErrorCode::NotLeader) })
}

/// Follows broker 2 in epoch 5 and copies into an empty log.
pub(super) fn copying() -> (Rig, SubscriptionId) {
    let (mut rig, asked) = follow(RecoveredLog::empty(), 0, true);
    start(&mut rig, asked.subscription);
    (rig, asked.subscription)
}

#[test]
fn without_syncs_only_a_follower_that_is_joining_the_isr_flushes() {
    for (is_member, can_join, flushes) in [(false, true, true), (true, true, false), (false, false, false)] {
        let mut rig = Rig::over(RecoveredLog { saved_policy: Some(FlushPolicy::Os), ..RecoveredLog::empty() }, 0);
        let mut loose = following(TWO, 5);
        loose.config.flush_policy = FlushPolicy::Os;
        loose.isr.retain(|id| is_member || *id != ME);
        loose.members.get_mut(&ME).expect("a replica").can_join_isr = can_join;
        let subscription = subscribed(&rig.assign(loose)).expect("a subscription").subscription;
        start(&mut rig, subscription);
        let effects = rig.push(subscription, &[(0, 5, 5)], 5);
        assert_eq!(effects.contains(&Effect::Flush { generation: 0, upto: 5 }), flushes, "{effects:?}");
    }
}

#[test]
fn a_subscription_describes_the_followers_log() {
    let (_, asked) = follow(Rig::log(&[(3, 7, 1), (7, 9, 4)]), 5, true);
    let expected = FollowerLog {
        follower: ME,
        broker_epoch: epoch_of(ME),
        subscription: SubscriptionId((1 << 32) | 1),
        leader_epoch: LeaderEpoch(5),
        log_start: 3,
        log_end: 9,
        durable_end: 9,
        last_epoch: Some(LeaderEpoch(4)),
        saved_policy: FlushPolicy::Sync,
        forgotten: 0,
        basis: Some(log::Basis::default()),
        ping: 0,
    };
    assert_eq!(asked, expected);
}

#[test]
fn pushes_are_appended_at_the_end_and_acknowledged_once_they_are_durable() {
    let (mut rig, subscription) = copying();
    let effects = rig.push(subscription, &[(0, 4, 3), (4, 6, 5)], 0);
    assert_eq!(acknowledged(&effects), None, "under `sync` only synced records count");
    assert!(effects.contains(&Effect::Flush { generation: 0, upto: 6 }), "{effects:?}");
    let ack = acknowledged(&rig.flushed(6)).expect("an acknowledgement");
    assert_eq!((ack.log_end, ack.durable_end, ack.leader_epoch), (6, 6, LeaderEpoch(5)));
    assert_eq!(ack.subscription, subscription);
}

#[test]
fn messages_for_another_subscription_or_epoch_are_ignored() {
    let (mut rig, subscription) = copying();
    assert_eq!(rig.push(SubscriptionId(subscription.0 + 1), &[(0, 1, 5)], 0), []);
    let batches = vec![BatchSpan { base: 0, end: 1, epoch: LeaderEpoch(4), sequence: None, transaction: None }];
    let leader_epoch = LeaderEpoch(4);
    let old = Pushed {
        subscription,
        leader_epoch,
        from: 0,
        batches,
        high_watermark: None,
        log_start: 0,
        notes: Default::default(),
    };
    assert_eq!(rig.step(Input::Pushed(old)), []);
    assert_eq!(rig.replica.log_end(), 0);
}

#[test]
fn a_push_that_does_not_fit_ends_the_subscription() {
    type Batches = &'static [(u64, u64, u32)];
    let cases: [(&str, Batches); 5] = [
        ("a gap before it", &[(3, 5, 5)]),
        ("a gap in it", &[(2, 3, 5), (4, 5, 5)]),
        ("batches that it has", &[(0, 2, 5)]),
        ("an epoch that falls", &[(2, 3, 2)]),
        ("an epoch above the leader's", &[(2, 3, 6)]),
    ];
    for (what, batches) in cases {
        let (mut rig, subscription) = copying();
        rig.push(subscription, &[(0, 2, 3)], 0);
        let effects = rig.push(subscription, batches, 0);
        let unsubscribe = Effect::ToLeader { leader: TWO, message: ToLeader::Unsubscribe(subscription) };
        assert_eq!(effects, [unsubscribe], "{what}");
        assert_eq!(rig.replica.log_end(), 2, "{what}");
        let again = subscribed(&rig.wait(RESUBSCRIBE_PAUSE_MS)).expect("it subscribes again");
        assert!(again.subscription > subscription);
        assert_eq!(again.log_end, 2);
    }
}

#[test]
fn the_batch_after_a_forgotten_transaction_is_not_appended_without_room_to_advance_the_log_start() {
    let batch_at = |base: u64| {
        let (first, max_timestamp, is_append_time, checksum) = (base as i32, 5, false, 0);
        let sequence = Sequence { producer: 7, epoch: 0, first, last: first, max_timestamp, is_append_time, checksum };
        let transaction = Some(TransactionStep::Records { producer: 7, epoch: 0 });
        vec![BatchSpan {
            base,
            end: base + 1,
            epoch: LeaderEpoch(4 + base as u32),
            sequence: Some(sequence),
            transaction,
        }]
    };
    let (mut rig, subscription) = copying();
    rig.replica.own.foreign.log.own_from = LeaderEpoch(5);
    rig.push_spans(subscription, batch_at(0), 1);
    let push = Pushed {
        subscription,
        leader_epoch: LeaderEpoch(5),
        from: 1,
        batches: batch_at(1),
        high_watermark: Some(1),
        log_start: 1,
        notes: Default::default(),
    };
    let (now, mut effects) = (rig.moment(), Vec::new());
    rig.replica.step(Input::Pushed(push), now, &mut effects);
    assert_eq!(effects, [Effect::AdvanceStart { to: 1 }]);
    rig.step(Input::StartAdvanced { start: 0 });
    assert_eq!(subscribed(&rig.wait(NO_ROOM_PAUSE_MS)).map(|again| again.log_end), Some(1));
}

#[test]
fn it_truncates_to_the_divergence_point_and_never_to_its_high_watermark() {
    let (mut rig, asked) = follow(Rig::log(&[(0, 5, 1), (5, 10, 2), (10, 20, 3)]), 2, true);
    let effects = diverge(&mut rig, asked.subscription, 2, 8);
    assert!(effects.contains(&Effect::Truncate { to: 8, keep_aside: false }), "{effects:?}");
    let again = subscribed(&effects).expect("it subscribes again with the rest");
    assert_eq!((again.log_end, again.last_epoch), (8, Some(LeaderEpoch(2))));
    assert_eq!(rig.replica.high_watermark(), 2);
    assert_eq!(diverge(&mut rig, asked.subscription, 1, 5), [], "it answers the subscription before");
}

#[test]
fn a_member_asked_to_truncate_below_its_high_watermark_keeps_the_records_and_goes_on() {
    let (mut rig, asked) = follow(Rig::log(&[(0, 5, 1), (5, 10, 2)]), 7, true);
    let effects = diverge(&mut rig, asked.subscription, 1, 5);
    assert!(effects.contains(&Effect::Truncate { to: 5, keep_aside: true }), "{effects:?}");
    assert!(subscribed(&effects).is_some());
}

#[test]
fn a_replica_outside_isr_and_elr_may_truncate_below_its_high_watermark_and_keeps_what_it_truncates() {
    let (mut rig, asked) = follow(Rig::log(&[(0, 5, 1), (5, 10, 2)]), 7, false);
    let effects = diverge(&mut rig, asked.subscription, 1, 5);
    assert!(effects.contains(&Effect::Truncate { to: 5, keep_aside: true }), "{effects:?}");
    assert_eq!(rig.replica.high_watermark(), 5);
}

#[test]
fn a_checkpoint_from_before_an_unclean_election_is_not_believed_after_a_restart() {
    let (mut rig, asked) = follow(Rig::log(&[(0, 30, 1), (30, 50, 2)]), 50, false);
    let stale = Some(Checkpoint { high_watermark: 50, epoch: LeaderEpoch(2) });
    let effects = diverge(&mut rig, asked.subscription, 1, 30);
    let again = subscribed(&effects).expect("it subscribes again").subscription;
    start(&mut rig, again);
    rig.push(again, &[(30, 60, 5)], 40);
    assert_eq!(rig.replica.high_watermark(), 40);
    let after = Rig::recovered(Rig::log(&[(0, 30, 1), (30, 60, 5)]), stale);
    assert!(after.replica.high_watermark() <= 40, "40..50 is not committed: {}", after.replica.high_watermark());
}

#[test]
fn a_flush_from_before_the_truncation_is_not_acknowledged() {
    let (mut rig, subscription) = copying();
    rig.push(subscription, &[(0, 10, 3)], 0);
    let generation = rig.replica.generation();
    let lost = subscribed(&rig.step(Input::StreamLost { subscription })).expect("it subscribes again");
    let effects = diverge(&mut rig, lost.subscription, 3, 4);
    let again = subscribed(&effects).expect("once more").subscription;
    start(&mut rig, again);
    rig.push(again, &[(4, 12, 5)], 0);
    assert_eq!(rig.step(Input::Flushed { generation, upto: 10 }), []);
    assert_eq!(rig.replica.own.log.durable_end(), 0);
}

#[test]
fn it_begins_anew_at_the_leaders_start() {
    let (mut rig, asked) = follow(Rig::log(&[(0, 5, 1)]), 5, false);
    let effects = begin_at_40(&mut rig, asked.subscription);
    assert!(effects.contains(&Effect::Reset { start: 40, keep_aside: false }), "{effects:?}");
    let again = subscribed(&effects).expect("it subscribes again");
    assert_eq!((again.log_start, again.log_end, again.last_epoch), (40, 40, None));
    assert_eq!(rig.replica.high_watermark(), 40);
}

const PAST: EpochStart = EpochStart { epoch: 2, start: 0 };

/// A log that has inherited [`PAST`] at offset 3, and has records of epoch 3 up to `end`. It follows a leader whose epoch is marked as
/// unclean. Returns the first subscription, too.
fn follow_with_past(end: u64, is_in_elr: bool) -> (Rig, FollowerLog) {
    let mut epochs = EpochTable::after(&[PAST], 3);
    if end > 3 {
        epochs.assign(3, 3);
    }
    let mut rig = Rig::over(RecoveredLog { start: 3, end, durable_end: end, epochs, ..Rig::log(&[]) }, 0);
    let mut marked = PartitionView { isr: [TWO].into(), ..following(TWO, 5) };
    marked.elr.extend(is_in_elr.then_some(ME));
    marked.unclean.epoch = Some(LeaderEpoch(5));
    let asked = subscribed(&rig.assign(marked)).expect("a subscription");
    (rig, asked)
}

fn withdraws_and_resets(effects: &[Effect]) -> (bool, bool) {
    let withdraws = effects.iter().any(|effect| matches!(effect, Effect::ReportLogEnd(_)));
    (withdraws, effects.iter().any(|effect| matches!(effect, Effect::Reset { .. })))
}

#[test]
fn an_empty_member_of_the_elr_withdraws_only_if_the_leader_has_another_past() {
    for (epoch, end, is_shared) in [(2, 3, true), (2, 2, false), (1, 4, false)] {
        let (mut rig, asked) = follow_with_past(3, true);
        assert_eq!((asked.last_epoch, asked.log_end), (Some(LeaderEpoch(2)), u64::MAX));
        let effects = diverge(&mut rig, asked.subscription, epoch, end);
        assert_eq!(withdraws_and_resets(&effects), (!is_shared, false), "epoch {epoch} up to {end}");
        assert_eq!(subscribed(&effects).map(|again| again.log_end), is_shared.then_some(3));
    }
}

#[test]
fn an_empty_member_keeps_its_place_and_asks_only_once_if_the_leader_has_deleted_as_much() {
    for (epochs, resets) in [(vec![PAST], false), (vec![EpochStart { epoch: 1, start: 0 }], true), (vec![], true)] {
        let (mut rig, FollowerLog { subscription, .. }) = follow_with_past(3, true);
        rig.step(Input::Deleted { subscription, deleted: Deleted { epochs, ..Deleted::default() } });
        let answer = ToFollower::BeginAt { leader_epoch: LeaderEpoch(5), log_start: 3 };
        let effects = rig.step(Input::Answered { subscription, answer });
        assert_eq!(withdraws_and_resets(&effects), (false, resets));
        assert_eq!(subscribed(&effects).map(|again| again.log_end), Some(3));
    }
}

#[test]
fn an_empty_log_with_foreign_batches_remembers_only_those_that_the_leader_is_known_to_have_had() {
    let sequence =
        Sequence { producer: 7, epoch: 0, first: 0, last: 0, max_timestamp: 5, is_append_time: false, checksum: 0 };
    // The past is foreign, is the cluster's own, or has no epochs.
    for (past, own_from, epoch, end, is_shared) in [
        (vec![PAST], 5, 2, 3, true),
        (vec![PAST], 5, 2, 2, false),
        (vec![PAST], 1, 2, 2, false),
        (vec![], 4, 0, 3, false),
    ] {
        for is_in_elr in [false, true] {
            let producers = Producers::of_deleted([StoredBatch { sequence, base: 2, end: 3 }], 3);
            let epochs = EpochTable::after(&past, 3);
            let log = RecoveredLog { start: 3, end: 3, durable_end: 3, epochs, producers, ..Rig::log(&[]) };
            let mut rig = Rig::over(log, 0);
            let mut view = PartitionView { isr: [TWO].into(), ..following(TWO, 5) };
            view.elr.extend(is_in_elr.then_some(ME));
            (view.unclean.epoch, view.foreign.log.own_from) = (Some(LeaderEpoch(5)), LeaderEpoch(own_from));
            let asked = subscribed(&rig.assign(view)).expect("a subscription");
            assert_eq!((asked.last_epoch, asked.log_end), (past.last().map(|it| LeaderEpoch(it.epoch)), u64::MAX));
            let effects = diverge(&mut rig, asked.subscription, epoch, end);
            assert_eq!(withdraws_and_resets(&effects), (!is_shared && is_in_elr, !is_shared && !is_in_elr));
            assert_eq!(rig.replica.producers().count(), usize::from(is_shared || is_in_elr));
        }
    }
}

#[test]
fn an_empty_mirror_is_not_reset_if_the_leader_has_inherited_the_same_batches() {
    let sequence =
        Sequence { producer: 7, epoch: 0, first: 0, last: 0, max_timestamp: 5, is_append_time: false, checksum: 0 };
    let ours = StoredBatch { sequence, base: 2, end: 3 };
    let other = StoredBatch { base: 1, end: 2, ..ours };
    for (theirs, log_start, resets) in [(ours, 3, false), (other, 3, true), (ours, 4, true)] {
        let producers = Producers::of_deleted([ours], 3);
        let mut rig = Rig::over(RecoveredLog { start: 3, end: 3, durable_end: 3, producers, ..Rig::log(&[]) }, 0);
        let mut view = PartitionView { isr: [TWO].into(), ..following(TWO, 5) };
        (view.unclean.epoch, view.foreign.log.own_from) = (Some(LeaderEpoch(5)), LeaderEpoch(4));
        let subscription = subscribed(&rig.assign(view)).expect("a subscription").subscription;
        rig.step(Input::Deleted { subscription, deleted: Deleted { batches: vec![theirs], ..Deleted::default() } });
        let answer = ToFollower::BeginAt { leader_epoch: LeaderEpoch(5), log_start };
        let effects = rig.step(Input::Answered { subscription, answer });
        assert_eq!(withdraws_and_resets(&effects), (false, resets), "{theirs:?} below {log_start}");
        assert_eq!(subscribed(&effects).map(|again| again.log_end), Some(log_start));
    }
}

#[test]
fn a_log_that_is_truncated_to_its_inherited_past_compares_that_too() {
    let (mut rig, asked) = follow_with_past(5, false);
    let question = subscribed(&diverge(&mut rig, asked.subscription, 1, 4)).expect("it subscribes again");
    assert_eq!((rig.replica.log_end(), question.last_epoch, question.log_end), (3, Some(LeaderEpoch(2)), u64::MAX));
    let again = subscribed(&diverge(&mut rig, question.subscription, 1, 4)).expect("it starts over");
    assert_eq!((again.last_epoch, again.log_end), (None, 0));
}

#[test]
fn a_log_that_would_begin_inside_a_batch_takes_the_whole_batch() {
    let (mut rig, asked) = follow(RecoveredLog::empty(), 0, false);
    let effects = begin_at_40(&mut rig, asked.subscription);
    let again = subscribed(&effects).expect("it subscribes again").subscription;
    start(&mut rig, again);
    rig.push(again, &[(38, 44, 2), (44, 45, 2)], 45);
    assert_eq!((rig.replica.own.log.start, rig.replica.log_end()), (38, 45));
    let (subscription, leader_epoch) = (again, LeaderEpoch(5));
    let advance = Input::Advance { subscription, leader_epoch, high_watermark: Some(45), log_start: 40 };
    assert!(rig.step(advance).contains(&Effect::AdvanceStart { to: 40 }));
}

#[test]
fn a_log_that_takes_a_whole_batch_does_not_replace_what_it_has_stored_about_deleted_ones() {
    let (mut rig, asked) = follow(RecoveredLog::empty(), 0, false);
    let subscription = subscribed(&begin_at_40(&mut rig, asked.subscription)).expect("it asks again").subscription;
    start(&mut rig, subscription);
    let sequence =
        Sequence { producer: 7, epoch: 0, first: 0, last: 0, max_timestamp: 5, is_append_time: false, checksum: 0 };
    let deleted = Deleted { batches: vec![StoredBatch { sequence, base: 2, end: 3 }], ..Deleted::default() };
    rig.step(Input::Deleted { subscription, deleted });
    let push = Pushed {
        subscription,
        leader_epoch: LeaderEpoch(5),
        from: 40,
        batches: vec![BatchSpan { base: 38, end: 44, epoch: LeaderEpoch(2), sequence: None, transaction: None }],
        high_watermark: Some(44),
        log_start: 40,
        notes: Default::default(),
    };
    let now = rig.moment();
    rig.replica.step(Input::Pushed(push), now, &mut Vec::new());
    assert_eq!((rig.replica.keeps_history(), rig.replica.inherited().len()), (true, 0));
}

#[test]
fn the_leaders_high_watermark_is_taken_over_up_to_the_log_end_and_its_start_up_to_that() {
    let (mut rig, subscription) = copying();
    rig.push(subscription, &[(0, 10, 5)], 4);
    assert_eq!(rig.replica.high_watermark(), 4);
    let leader_epoch = LeaderEpoch(5);
    let advance = |high_watermark, log_start| Input::Advance { subscription, leader_epoch, high_watermark, log_start };
    let effects = rig.step(advance(Some(4), 7));
    assert!(effects.contains(&Effect::AdvanceStart { to: 4 }), "7 is not known to be committed: {effects:?}");
    assert_eq!(acknowledged(&effects).map(|ack| ack.log_start), Some(4), "the leader learns the new log start");
    let effects = rig.step(advance(None, 6));
    assert!(effects.contains(&Effect::AdvanceStart { to: 6 }), "a leader deletes committed records only: {effects:?}");
    rig.step(advance(Some(50), 7));
    assert_eq!((rig.replica.high_watermark(), rig.replica.own.log.start), (10, 7));
    rig.step(advance(Some(3), 2));
    assert_eq!((rig.replica.high_watermark(), rig.replica.own.log.start), (10, 7), "neither moves back");
}

#[test]
fn a_refused_follower_pauses_and_one_that_lost_its_stream_does_not() {
    let (mut rig, asked) = follow(RecoveredLog::empty(), 0, true);
    let subscription = asked.subscription;
    assert_eq!(refuse(&mut rig, subscription), []);
    assert_eq!(rig.replica.next_deadline(rig.now), Some(rig.now + RESUBSCRIBE_PAUSE_MS));
    let second = subscribed(&rig.wait(RESUBSCRIBE_PAUSE_MS)).expect("after the pause").subscription;
    let third = subscribed(&rig.step(Input::StreamLost { subscription: second })).expect("at once").subscription;
    assert!(third > second && second > subscription);
    assert_eq!(rig.step(Input::StreamLost { subscription: second }), [], "it is an old one");
}

#[test]
fn a_new_leader_is_followed_at_once_and_the_old_one_let_go() {
    let (mut rig, subscription) = copying();
    let next = PartitionView { partition_epoch: PartitionEpoch(2), ..following(THREE, 6) };
    let effects = rig.assign(next.clone());
    let unsubscribe = Effect::ToLeader { leader: TWO, message: ToLeader::Unsubscribe(subscription) };
    assert_eq!(effects[0], unsubscribe);
    assert_eq!(subscribed(&effects).map(|s| s.leader_epoch), Some(LeaderEpoch(6)));
    let same = PartitionView { partition_epoch: PartitionEpoch(3), ..next };
    assert_eq!(rig.assign(same), [], "the same leader and epoch: nothing to do");
}

#[test]
fn unsynced_records_count_only_after_the_loose_policy_is_saved() {
    let mut os = following(TWO, 5);
    os.config.flush_policy = FlushPolicy::Os;
    let mut rig = Rig::over(RecoveredLog::empty(), 0);
    let subscription = subscribed(&rig.assign(os.clone())).expect("a subscription").subscription;
    start(&mut rig, subscription);
    let effects = rig.push(subscription, &[(0, 5, 5)], 0);
    let save = effects.iter().position(|e| matches!(e, Effect::SavePolicy(FlushPolicy::Os))).expect("it is saved");
    let append = effects.iter().position(|e| matches!(e, Effect::Append { .. })).expect("an append");
    assert!(save < append, "{effects:?}");
    assert_eq!(acknowledged(&effects), None, "until then only synced records count");
    let saved = acknowledged(&rig.step(Input::PolicySaved(FlushPolicy::Os)));
    assert_eq!(saved.map(|a| (a.saved_policy, a.log_end)), Some((FlushPolicy::Os, 5)));
    let effects = rig.push(subscription, &[(5, 7, 5)], 0);
    assert_eq!(acknowledged(&effects).map(|a| (a.saved_policy, a.log_end)), Some((FlushPolicy::Os, 7)));
    assert!(!effects.iter().any(|e| matches!(e, Effect::Flush { .. })), "{effects:?}");
    let mut sync = PartitionView { partition_epoch: PartitionEpoch(2), ..os };
    sync.config.flush_policy = FlushPolicy::Sync;
    let effects = rig.assign(sync);
    assert!(effects.contains(&Effect::Flush { generation: 0, upto: 7 }), "{effects:?}");
    assert!(!effects.iter().any(|e| matches!(e, Effect::SavePolicy(_))), "not before the full sync");
    let effects = rig.flushed(7);
    assert!(effects.contains(&Effect::SavePolicy(FlushPolicy::Sync)), "{effects:?}");
    let ack: FollowerLog = acknowledged(&effects).expect("an acknowledgement");
    assert_eq!(ack.saved_policy, FlushPolicy::Sync, "it applies before it is saved");
}

#[test]
fn without_room_copying_pauses_and_continues_where_it_ended() {
    let (mut rig, subscription) = copying();
    rig.no_room = true;
    rig.push(subscription, &[(0, 5, 5)], 0);
    assert_eq!(rig.replica.log_end(), 0);
    assert_eq!(subscribed(&rig.wait(NO_ROOM_PAUSE_MS)).map(|s| s.log_end), Some(0));
}

#[test]
fn no_room_for_a_truncation_changes_nothing_and_it_is_asked_for_again() {
    let (mut rig, asked) = follow(Rig::log(&[(0, 5, 1), (5, 10, 2)]), 2, true);
    rig.no_room = true;
    let effects = diverge(&mut rig, asked.subscription, 2, 8);
    assert!(effects.contains(&Effect::Truncate { to: 8, keep_aside: false }), "{effects:?}");
    assert_eq!((rig.replica.log_end(), subscribed(&effects)), (10, None));
    let again = subscribed(&rig.wait(NO_ROOM_PAUSE_MS)).expect("it subscribes again later");
    assert_eq!(again.log_end, 10);
    let effects = diverge(&mut rig, again.subscription, 2, 8);
    assert_eq!(subscribed(&effects).map(|s| s.log_end), Some(8), "there is room");
}

#[test]
fn without_a_leader_the_log_end_is_reported_once_per_epoch_and_on_request() {
    let mut rig = Rig::over(Rig::log(&[(0, 5, 1), (5, 9, 3)]), 0);
    let nobody = PartitionView { leader: None, leader_epoch: LeaderEpoch(4), ..view() };
    let effects = rig.assign(nobody.clone());
    let [Effect::ReportLogEnd(report)] = effects[..] else { panic!("{effects:?}") };
    assert_eq!((report.leader_epoch, report.last_epoch, report.log_end), (LeaderEpoch(4), Some(LeaderEpoch(3)), 9));
    assert_eq!(rig.assign(nobody), []);
    assert_eq!(rig.replica.log_end_report(), Some(report));
    rig.assign(PartitionView { partition_epoch: PartitionEpoch(2), ..following(TWO, 5) });
    assert_eq!(rig.replica.log_end_report(), None);
}

#[test]
fn without_a_leader_records_are_reported_only_once_they_are_synced() {
    let (mut rig, subscription) = copying();
    rig.push(subscription, &[(0, 6, 5)], 6);
    rig.assign(PartitionView {
        leader: None,
        leader_epoch: LeaderEpoch(6),
        partition_epoch: PartitionEpoch(9),
        ..view()
    });
    assert_eq!((rig.replica.role(), rig.replica.log_end_report()), (RoleName::Leaderless, None));
    let effects = rig.flushed(6);
    assert!(matches!(effects[..], [Effect::ReportLogEnd(report)] if report.log_end == 6), "{effects:?}");
}

#[test]
fn without_its_own_registration_in_the_image_a_replica_is_idle() {
    let mut other = following(TWO, 5);
    other.members.get_mut(&ME).expect("me").broker_epoch = None;
    let mut rig = Rig::over(RecoveredLog::empty(), 0);
    assert_eq!(rig.assign(other), []);
    assert_eq!(rig.replica.role(), RoleName::Idle);
    let (mut rig, subscription) = copying();
    let effects = rig.step(Input::Withdraw);
    assert_eq!(effects, [Effect::ToLeader { leader: TWO, message: ToLeader::Unsubscribe(subscription) }]);
}

#[test]
fn pauses_grow_with_every_refusal_until_a_push_is_appended() {
    let (mut rig, asked) = follow(RecoveredLog::empty(), 0, true);
    let (mut subscription, mut pauses) = (asked.subscription, Vec::new());
    let time_after_refusal = |rig: &mut Rig, subscription| {
        refuse(rig, subscription);
        let mut waited = 0;
        loop {
            waited += 50;
            if let Some(again) = subscribed(&rig.wait(50)) {
                return (waited, again.subscription);
            }
        }
    };
    for _ in 0..70 {
        let (waited, again) = time_after_refusal(&mut rig, subscription);
        pauses.push(waited);
        subscription = again;
    }
    assert_eq!(pauses[..6], [50, 100, 200, 400, 800, RESUBSCRIBE_PAUSE_MS_MAX]);
    assert!(pauses[5..].iter().all(|pause| *pause == RESUBSCRIBE_PAUSE_MS_MAX), "up to the limit");
    start(&mut rig, subscription);
    rig.push(subscription, &[(0, 4, 5)], 0);
    assert_eq!(time_after_refusal(&mut rig, subscription).0, RESUBSCRIBE_PAUSE_MS, "a push was appended");
}

#[test]
fn a_follower_reports_nothing_as_durable_before_its_directory_is_saved() {
    for policy in [FlushPolicy::Sync, FlushPolicy::Os] {
        let mut view = following(TWO, 5);
        view.config.flush_policy = policy;
        let mut rig = Rig::recovered(RecoveredLog { saved_policy: Some(policy), ..RecoveredLog::empty() }, None);
        let subscription = subscribed(&rig.assign(view)).expect("a subscription").subscription;
        start(&mut rig, subscription);
        let effects = rig.push(subscription, &[(0, 5, 5)], 0);
        let saves = [effects, rig.flushed(5)].map(|effects| effects.contains(&Effect::SaveDirectory));
        let is_synced = policy == FlushPolicy::Sync;
        assert_eq!(
            saves,
            [!is_synced, is_synced],
            "under `sync`, the registry never names a directory that may vanish"
        );
        let again = subscribed(&rig.step(Input::StreamLost { subscription })).expect("it subscribes again");
        let claim = (again.log_end, again.durable_end, again.saved_policy);
        assert_eq!(claim, (5, 0, FlushPolicy::Sync), "none of it is reported as durable");
        start(&mut rig, again.subscription);
        let ack = acknowledged(&rig.step(Input::DirectorySaved)).expect("an acknowledgement");
        assert_eq!((ack.log_end, ack.durable_end, ack.saved_policy), (5, 5, policy));
    }
}

#[test]
fn the_directory_of_a_log_that_begins_anew_is_saved_before_the_log_counts() {
    let mut rig = Rig::recovered(RecoveredLog::empty(), None);
    let asked = subscribed(&rig.assign(following(TWO, 5))).expect("a subscription");
    let effects = begin_at_40(&mut rig, asked.subscription);
    let save = effects.iter().position(|e| *e == Effect::SaveDirectory).expect("it is saved");
    let reset = effects.iter().position(|e| matches!(e, Effect::Reset { .. })).expect("a reset");
    assert!(reset < save, "{effects:?}");
    let again = subscribed(&effects).expect("it subscribes again");
    assert_eq!((again.log_end, again.durable_end), (40, 0), "not even that the log begins at 40");
    start(&mut rig, again.subscription);
    let ack = acknowledged(&rig.step(Input::DirectorySaved)).expect("an acknowledgement");
    assert_eq!((ack.log_end, ack.durable_end), (40, 40));
}

#[test]
fn a_directory_with_records_that_the_registry_lacks_is_saved_at_once() {
    let mut rig = Rig::recovered(Rig::log(&[(0, 5, 1)]), None);
    let effects = rig.assign(following(TWO, 5));
    assert!(effects.contains(&Effect::SaveDirectory), "{effects:?}");
    assert_eq!(subscribed(&effects).map(|s| (s.log_end, s.durable_end)), Some((5, 0)));
}
