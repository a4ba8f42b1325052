//! Leading: produce requests, the high watermark, subscriptions, deletes, and how a leadership ends.

use super::super::RoleName;
use super::harness::*;
use crate::RecoveredLog;
use crate::effect::{Effect, ProduceOutcome};
use crate::input::{Acks, FollowerLog, Input, IsrOutcome, Produce, RequestId, SubscriptionId, ToFollower};
use crate::lease::{Guard, Lease};
use crate::testing::follower_log;
use crate::view::PartitionView;
use protocol::error::{Effect as ErrorEffect, ErrorCode};
use protocol::ids::{BrokerEpoch, BrokerId, LeaderEpoch, PartitionEpoch};
use protocol::metadata::configs::FlushPolicy;

#[test]
fn acks_all_is_answered_when_every_member_holds_it_durably_the_leader_included() {
    let mut rig = three();
    assert_eq!(written(&rig.produce(Acks::All, 5)), []);
    assert_eq!(written(&rig.acked(TWO, 1, 5)), []);
    assert_eq!(written(&rig.step(Input::Ack(rig.ack(THREE, 1, 5, 0)))), [], "appended, but not on disk");
    assert_eq!(written(&rig.acked(THREE, 1, 5)), [], "the leader has not synced");
    assert_eq!(rig.replica.high_watermark(), 0);
    assert_eq!(written(&rig.flushed(4)), [], "one record of the batch is missing");
    assert_eq!(written(&rig.flushed(5)), [(1, 0)]);
    assert_eq!(rig.replica.high_watermark(), 5);
}

#[test]
fn under_a_loose_flush_policy_unsynced_records_count() {
    let mut loose = view();
    loose.config.flush_policy = FlushPolicy::Os;
    let mut rig = Rig::over(RecoveredLog { saved_policy: Some(FlushPolicy::Os), ..RecoveredLog::empty() }, 0);
    rig.assign(loose);
    for id in [TWO, THREE] {
        rig.subscribe(id, 1, 0, None);
    }
    rig.produce(Acks::All, 5);
    let mut os = |id| rig.step(Input::Ack(FollowerLog { saved_policy: FlushPolicy::Os, ..rig.ack(id, 1, 5, 0) }));
    assert_eq!(written(&os(TWO)), []);
    assert_eq!(written(&os(THREE)), [(1, 0)]);
}

#[test]
fn acks_1_waits_for_the_leaders_sync_and_acks_0_for_its_append() {
    let mut rig = three();
    assert_eq!(written(&rig.produce(Acks::None, 1)), [(1, 0)]);
    assert_eq!(written(&rig.produce(Acks::Leader, 1)), []);
    assert_eq!(written(&rig.flushed(2)), [(2, 1)]);
}

#[test]
fn a_batch_is_forwarded_before_it_is_appended_and_flushed_after() {
    let mut rig = three();
    let effects = rig.produce(Acks::All, 2);
    let position = |what: fn(&Effect) -> bool| effects.iter().position(what).expect("among the effects");
    let forward = position(|e| matches!(e, Effect::Forward { base: 0, end: 2 }));
    let append = position(|e| matches!(e, Effect::Append { .. }));
    let flush = position(|e| matches!(e, Effect::Flush { upto: 2, .. }));
    assert!(forward < append && append < flush, "{effects:?}");
    let alone = Rig::leader().produce(Acks::All, 2);
    assert!(!alone.iter().any(|e| matches!(e, Effect::Forward { .. })), "without followers: {alone:?}");
}

#[test]
fn refused_batches_get_no_offset() {
    type Case = (&'static str, fn(&mut Rig, &mut Produce), ErrorCode);
    let cases: [Case; 9] = [
        ("an older epoch", |_, p| p.leader_epoch = Some(LeaderEpoch(0)), ErrorCode::FencedLeaderEpoch),
        ("a newer epoch", |_, p| p.leader_epoch = Some(LeaderEpoch(2)), ErrorCode::UnknownLeaderEpoch),
        ("too large", |_, p| p.bytes = 1_001, ErrorCode::MessageTooLarge),
        ("no record", |_, p| p.offsets = 0, ErrorCode::CorruptMessage),
        (
            "acks=1 without a lease",
            |rig, p| {
                p.acks = Acks::Leader;
                rig.lease.valid_until = 0;
            },
            ErrorCode::LeaseExpired,
        ),
        (
            "acks=0 without a lease",
            |rig, p| {
                p.acks = Acks::None;
                rig.lease.valid_until = 0;
            },
            ErrorCode::LeaseExpired,
        ),
        ("acks=all after the grace", |rig, _| rig.lease = Lease::NONE, ErrorCode::LeaseExpired),
        ("following", |rig, _| drop(rig.assign(following(TWO, 2))), ErrorCode::NotLeader),
        (
            "leaderless",
            |rig, _| drop(rig.assign(PartitionView { leader: None, leader_epoch: LeaderEpoch(2), ..view() })),
            ErrorCode::LeaderNotAvailable,
        ),
    ];
    for (what, spoil, code) in cases {
        let mut rig = three();
        let mut request = Produce { id: RequestId(9), bytes: 10, ..rig.request(Acks::All, 1) };
        spoil(&mut rig, &mut request);
        let effects = rig.step(Input::Produce(request));
        assert_eq!(refused(&effects), [(9, code)], "{what}");
        assert!(!appended(&effects), "{what}");
        assert_eq!(code.effect(), ErrorEffect::None, "{what}: nothing was written");
    }
}

#[test]
fn acks_all_goes_on_without_a_lease_through_the_grace_time() {
    let mut rig = three();
    rig.lease.valid_until = 0;
    rig.produce(Acks::All, 1);
    rig.flushed(1);
    rig.acked(TWO, 1, 1);
    let effects = rig.acked(THREE, 1, 1);
    let outcome = ProduceOutcome::Written { base: 0, guard: Guard::Grace, append_time_ms: None };
    assert!(effects.contains(&Effect::Reply { id: RequestId(1), outcome }), "{effects:?}");
}

#[test]
fn the_lease_is_checked_when_the_answer_leaves() {
    let mut rig = three();
    rig.produce(Acks::Leader, 1);
    rig.lease.valid_until = 0;
    assert_eq!(refused(&rig.flushed(1)), [(1, ErrorCode::LeaseExpiredAfterAppend)]);
    let mut rig = three();
    rig.produce(Acks::All, 1);
    rig.flushed(1);
    rig.acked(TWO, 1, 1);
    rig.lease = Lease::NONE;
    assert_eq!(refused(&rig.acked(THREE, 1, 1)), [(1, ErrorCode::LeaseExpiredAfterAppend)]);
}

#[test]
fn below_the_rule_acks_all_is_refused_and_acks_one_is_taken_but_stays_unseen() {
    let mut rig = three();
    rig.assign(PartitionView { isr: [ME].into(), partition_epoch: PartitionEpoch(2), ..view() });
    assert_eq!(refused(&rig.produce(Acks::All, 1)), [(1, ErrorCode::NotEnoughReplicas)]);
    rig.produce(Acks::Leader, 1);
    assert_eq!(written(&rig.flushed(1)), [(2, 0)]);
    assert_eq!(rig.replica.high_watermark(), 0, "the committed ISR does not satisfy the rule");
    rig.acked(TWO, 1, 1);
    assert_eq!(rig.replica.high_watermark(), 0, "a proposed member does not count for the rule");
    rig.assign(PartitionView { isr: [ME, TWO].into(), partition_epoch: PartitionEpoch(3), ..view() });
    assert_eq!(rig.replica.high_watermark(), 1);
}

#[test]
fn data_centres_count_as_the_rule_says() {
    let mut one_dc = view();
    one_dc.rule.min_dcs = 2;
    for id in [ME, TWO, THREE] {
        one_dc.members.get_mut(&id).expect("a member").data_centre = Some("eu/dc1".into());
    }
    let mut rig = Rig::over(RecoveredLog::empty(), 0);
    rig.assign(one_dc);
    assert_eq!(refused(&rig.produce(Acks::All, 1)), [(1, ErrorCode::NotEnoughReplicas)]);
}

#[test]
fn offsets_of_a_failed_append_that_nobody_has_seen_are_used_again() {
    let mut rig = Rig::leader();
    rig.no_room = true;
    assert_eq!(refused(&rig.produce(Acks::All, 3)), [(1, ErrorCode::DiskFull)]);
    let effects = rig.produce(Acks::None, 3);
    assert_eq!(written(&effects), [(2, 0)]);
}

#[test]
fn an_append_that_fails_after_a_forward_ends_the_leadership_for_this_epoch() {
    let mut rig = three();
    rig.no_room = true;
    let effects = rig.produce(Acks::All, 3);
    assert_eq!(refused(&effects), [(1, ErrorCode::NotEnoughReplicasAfterAppend)]);
    assert!(effects.contains(&Effect::Resign(LeaderEpoch(1))), "{effects:?}");
    assert_eq!(refused(&rig.produce(Acks::All, 3)), [(2, ErrorCode::NotLeader)]);
    rig.assign(PartitionView { partition_epoch: PartitionEpoch(2), ..view() });
    assert_eq!(rig.replica.role(), RoleName::Resigned(LeaderEpoch(1)), "it does not lead in this epoch again");
    rig.assign(PartitionView { partition_epoch: PartitionEpoch(3), leader_epoch: LeaderEpoch(2), ..view() });
    assert_eq!(rig.replica.role(), RoleName::Leader(LeaderEpoch(2)));
}

#[test]
fn the_end_of_a_leadership_leaves_the_outcome_unknown_and_stops_the_pumps() {
    let mut rig = three();
    rig.produce(Acks::All, 1);
    rig.produce(Acks::Leader, 1);
    let effects = rig.assign(PartitionView { partition_epoch: PartitionEpoch(2), ..following(TWO, 2) });
    let code = ErrorCode::NotEnoughReplicasAfterAppend;
    assert_eq!(refused(&effects), [(1, code), (2, code)]);
    assert_eq!(code.effect(), ErrorEffect::Unknown);
    let stops = effects.iter().filter(|e| matches!(e, Effect::StopPump { .. })).count();
    assert_eq!(stops, 2);
}

#[test]
fn a_produce_that_times_out_says_whether_replicas_were_missing() {
    let mut rig = three();
    rig.produce(Acks::All, 1);
    assert_eq!(rig.replica.next_deadline(rig.now).map(|at| at <= rig.now + 10_000), Some(true));
    rig.wait(4_000);
    rig.acked(TWO, 1, 1);
    assert_eq!(refused(&rig.wait(6_000)), [(1, ErrorCode::Timeout)]);
    let mut rig = three();
    rig.produce(Acks::All, 1);
    rig.assign(PartitionView { isr: [ME].into(), partition_epoch: PartitionEpoch(2), ..view() });
    assert_eq!(refused(&rig.wait(10_000)), [(1, ErrorCode::NotEnoughReplicasAfterAppend)]);
}

#[test]
fn positions_are_forgotten_at_every_leader_change() {
    let mut rig = three();
    rig.produce(Acks::All, 1);
    rig.flushed(1);
    rig.acked(TWO, 1, 1);
    rig.assign(PartitionView { leader_epoch: LeaderEpoch(2), partition_epoch: PartitionEpoch(2), ..view() });
    rig.acked(TWO, 1, 1);
    rig.acked(THREE, 1, 1);
    assert_eq!(rig.replica.high_watermark(), 0, "these belong to earlier subscriptions");
    rig.subscribe(TWO, 2, 1, Some(1));
    rig.subscribe(THREE, 2, 1, Some(1));
    assert_eq!(rig.replica.high_watermark(), 1);
}

#[test]
fn acknowledgements_of_another_epoch_registration_or_subscription_move_nothing() {
    let mut rig = three();
    rig.produce(Acks::All, 1);
    rig.flushed(1);
    rig.acked(TWO, 1, 1);
    let good = rig.ack(THREE, 1, 1, 1);
    let late = [
        FollowerLog { leader_epoch: LeaderEpoch(0), ..good },
        FollowerLog { broker_epoch: BrokerEpoch(12), ..good },
        FollowerLog { subscription: SubscriptionId(0), ..good },
    ];
    for ack in late {
        assert_eq!(written(&rig.step(Input::Ack(ack))), [], "{ack:?}");
    }
    assert_eq!(written(&rig.step(Input::Ack(good))), [(1, 0)]);
}

#[test]
fn a_subscription_is_answered_by_how_the_logs_compare() {
    let facts = Rig::log(&[(10, 20, 1), (20, 30, 3)]);
    let lead = |log_end, last_epoch| {
        let mut rig = Rig::over(facts.clone(), 30);
        rig.assign(PartitionView { leader_epoch: LeaderEpoch(5), ..view() });
        answered(&rig.subscribe(TWO, 1, log_end, last_epoch)).expect("an answer")
    };
    let leader_epoch = LeaderEpoch(5);
    let started = |from| ToFollower::Started { leader_epoch, from, high_watermark: Some(30), log_start: 10 };
    let diverged = |epoch: u32, end| ToFollower::Diverged { leader_epoch, epoch: Some(LeaderEpoch(epoch)), end };
    let anew = ToFollower::BeginAt { leader_epoch, log_start: 10 };
    let cases = [
        ("equal", 30, Some(3), started(30)),
        ("a prefix", 25, Some(3), started(25)),
        ("a prefix that ends with an epoch", 20, Some(1), started(20)),
        ("empty, at the leader's log start", 10, None, started(10)),
        ("longer in the last epoch", 35, Some(3), diverged(3, 30)),
        ("longer in an earlier epoch", 25, Some(1), diverged(1, 20)),
        ("an epoch that the leader skipped", 25, Some(2), diverged(1, 20)),
        ("an epoch after the leader's last", 31, Some(4), diverged(3, 30)),
        ("ends before the leader's log start", 5, Some(1), anew),
        ("only an epoch before all of the leader's", 15, Some(0), anew),
        ("a question about deleted batches without epochs", u64::MAX, None, anew),
        ("empty, beyond the leader's log end", 40, None, ToFollower::Diverged { leader_epoch, epoch: None, end: 30 }),
    ];
    for (what, log_end, last_epoch, expected) in cases {
        assert_eq!(lead(log_end, last_epoch), expected, "{what}");
    }
}

#[test]
fn a_follower_does_not_count_while_its_log_differs() {
    let mut rig = Rig::over(Rig::log(&[(0, 10, 1)]), 0);
    rig.assign(PartitionView { leader_epoch: LeaderEpoch(2), ..view() });
    rig.subscribe(TWO, 1, 12, Some(1));
    rig.acked(TWO, 1, 10);
    rig.subscribe(THREE, 1, 10, Some(1));
    assert_eq!(rig.replica.high_watermark(), 0);
    rig.subscribe(TWO, 2, 10, Some(1));
    assert_eq!(rig.replica.high_watermark(), 10);
}

#[test]
fn subscriptions_of_unknown_or_outdated_followers_are_refused() {
    let mut rig = three();
    let good = FollowerLog { broker_epoch: epoch_of(TWO), ..follower_log(2) };
    let cases = [
        (FollowerLog { broker_epoch: BrokerEpoch(99), ..good }, ErrorCode::UnknownFollower),
        (FollowerLog { follower: BrokerId(8), ..good }, ErrorCode::UnknownFollower),
        (FollowerLog { leader_epoch: LeaderEpoch(0), ..good }, ErrorCode::FencedLeaderEpoch),
        (FollowerLog { leader_epoch: LeaderEpoch(2), ..good }, ErrorCode::UnknownLeaderEpoch),
        (FollowerLog { subscription: SubscriptionId(1), ..good }, ErrorCode::SubscriptionReplaced),
    ];
    for (subscribe, code) in cases {
        let effects = rig.step(Input::Subscribe(subscribe));
        assert_eq!(answered(&effects), Some(ToFollower::Refused(code)), "{subscribe:?}");
        assert!(
            !effects.iter().any(|e| matches!(e, Effect::StartPump { .. } | Effect::StopPump { .. })),
            "{effects:?}"
        );
    }
}

#[test]
fn no_process_continues_a_leadership() {
    let unfit: [fn(&mut PartitionView); 2] = [
        |v| v.members.get_mut(&ME).expect("me").broker_epoch = Some(BrokerEpoch(3)),
        |v| v.members.get_mut(&ME).expect("me").fenced = true,
    ];
    for spoil in unfit {
        let mut rig = Rig::over(RecoveredLog::empty(), 0);
        let mut first = view();
        spoil(&mut first);
        rig.assign(first);
        assert!(!matches!(rig.replica.role(), RoleName::Leader(_)));
        rig.assign(PartitionView { partition_epoch: PartitionEpoch(2), ..view() });
        assert_eq!(rig.replica.role(), RoleName::Resigned(LeaderEpoch(1)), "an earlier process may have led in it");
        rig.assign(PartitionView { leader_epoch: LeaderEpoch(2), partition_epoch: PartitionEpoch(3), ..view() });
        assert_eq!(rig.replica.role(), RoleName::Leader(LeaderEpoch(2)));
    }
}

#[test]
fn an_epoch_with_batches_in_the_log_is_never_begun() {
    let mut rig = Rig::over(Rig::log(&[(0, 5, 1)]), 0);
    rig.assign(view());
    assert_eq!(rig.replica.role(), RoleName::Resigned(LeaderEpoch(1)));
}

#[test]
fn fenced_in_its_own_image_a_leader_stops_leading() {
    let mut rig = three();
    let mut fenced = PartitionView { partition_epoch: PartitionEpoch(2), ..view() };
    fenced.members.get_mut(&ME).expect("me").fenced = true;
    rig.assign(fenced);
    assert_eq!(refused(&rig.produce(Acks::All, 1)), [(1, ErrorCode::NotLeader)]);
}

#[test]
fn an_older_image_changes_nothing() {
    let mut rig = three();
    rig.assign(PartitionView { partition_epoch: PartitionEpoch(5), ..view() });
    assert_eq!(rig.assign(PartitionView { partition_epoch: PartitionEpoch(4), ..following(TWO, 1) }), []);
    assert_eq!(rig.replica.role(), RoleName::Leader(LeaderEpoch(1)));
}

#[test]
fn records_are_deleted_up_to_the_high_watermark_and_no_further() {
    let mut rig = three();
    rig.produce(Acks::All, 10);
    rig.flushed(10);
    rig.acked(TWO, 1, 10);
    rig.acked(THREE, 1, 6);
    assert_eq!(rig.replica.high_watermark(), 6);
    assert!(rig.step(Input::Retain { upto: 9 }).contains(&Effect::AdvanceStart { to: 6 }));
    assert_eq!(deleted(&rig.delete(7, Some(7))), [(7, Err(ErrorCode::OffsetOutOfRange))]);
    rig.acked(TWO, 1, 10);
    rig.acked(THREE, 1, 8);
    assert_eq!(deleted(&rig.delete(8, Some(3))), [(8, Ok(6))], "they were deleted before, on all replicas");
    assert!(rig.delete(9, None).contains(&Effect::AdvanceStart { to: 8 }));
    assert_eq!(rig.replica.own.log.start, 8);
}

/// All replicas have the same ten records and are subscribed.
fn ten_records() -> Rig {
    let mut rig = three();
    rig.produce(Acks::All, 10);
    rig.flushed(10);
    rig.acked(TWO, 1, 10);
    rig.acked(THREE, 1, 10);
    rig
}

#[test]
fn a_delete_is_answered_once_the_logs_of_the_whole_isr_start_there() {
    let mut rig = ten_records();
    let effects = rig.delete(1, Some(5));
    assert!(effects.contains(&Effect::AdvanceStart { to: 5 }));
    assert_eq!(deleted(&effects), [], "no follower has deleted them");
    assert_eq!(deleted(&rig.delete(2, Some(3))), [], "the leader has, the followers have not");
    assert_eq!(deleted(&rig.acked(TWO, 1, 10)), []);
    assert_eq!(deleted(&rig.acked(THREE, 1, 10)), [(1, Ok(5)), (2, Ok(5))]);
}

#[test]
fn a_delete_that_followers_do_not_confirm_times_out() {
    let mut rig = ten_records();
    rig.delete(1, Some(5));
    let due = rig.replica.next_deadline(rig.now).expect("an answer is due");
    assert!(due <= rig.now + DELETE_MS);
    assert_eq!(deleted(&rig.wait(DELETE_MS - 1)), []);
    assert_eq!(deleted(&rig.wait(1)), [(1, Err(ErrorCode::Timeout))]);
    rig.delete(2, Some(6));
    let deposed = rig.assign(PartitionView { partition_epoch: PartitionEpoch(2), ..following(TWO, 2) });
    assert_eq!(deleted(&deposed), [(2, Err(ErrorCode::NotEnoughReplicasAfterAppend))]);
}

#[test]
fn a_delete_needs_the_lease_and_not_only_its_grace() {
    let mut rig = ten_records();
    rig.delete(1, Some(5));
    rig.lease = Lease { valid_from: 0, valid_until: rig.now, grace_until: rig.now + 1_000 };
    assert_eq!(deleted(&rig.delete(2, Some(6))), [(2, Err(ErrorCode::LeaseExpired))]);
    assert_eq!(rig.replica.own.log.start, 5);
    rig.acked(TWO, 1, 10);
    assert_eq!(deleted(&rig.acked(THREE, 1, 10)), [(1, Err(ErrorCode::LeaseExpiredAfterAppend))]);
}

#[test]
fn below_the_rule_a_delete_waits_for_whoever_may_be_elected_as_well() {
    let mut rig = ten_records();
    let alone = PartitionView { isr: [ME].into(), elr: [TWO].into(), partition_epoch: PartitionEpoch(2), ..view() };
    rig.assign(alone);
    assert_eq!(deleted(&rig.delete(1, Some(5))), [], "broker 2 may be elected and still have them");
}

#[test]
fn a_follower_whose_log_begins_lower_does_not_join_the_isr() {
    let mut rig = ten_records();
    rig.step(Input::Retain { upto: 5 });
    let shrunk = PartitionView { isr: [ME, TWO].into(), partition_epoch: PartitionEpoch(2), ..view() };
    assert_eq!(proposed(&rig.assign(shrunk)), None);
    let behind = FollowerLog { log_start: 4, ..rig.ack(THREE, 1, 10, 10) };
    let proposals = [rig.step(Input::Ack(behind)), rig.acked(THREE, 1, 10)];
    assert_eq!(proposals.map(|effects| proposed(&effects).is_some()), [false, true]);
}

#[test]
fn a_follower_that_needs_deleted_records_begins_anew_and_does_not_count() {
    let mut rig = three();
    rig.produce(Acks::All, 10);
    let effects = rig.step(Input::PumpFailed { follower: TWO, subscription: SubscriptionId(1), damaged: false });
    assert!(matches!(answered(&effects), Some(ToFollower::BeginAt { .. })), "{effects:?}");
    rig.flushed(10);
    rig.acked(TWO, 1, 10);
    rig.acked(THREE, 1, 10);
    assert_eq!(rig.replica.high_watermark(), 0);
}

#[test]
fn damage_stops_a_leader_that_others_can_replace() {
    let mut rig = three();
    assert!(matches!(rig.step(Input::DamageFound)[..], [Effect::Fatal(_)]));
    assert_eq!(rig.produce(Acks::All, 1), [], "it does nothing more");
    let mut alone = Rig::leader();
    alone.assign(PartitionView { isr: [ME].into(), partition_epoch: PartitionEpoch(2), ..view() });
    assert_eq!(alone.step(Input::DamageFound), [], "the last copy goes on");
    let grown = PartitionView { partition_epoch: PartitionEpoch(3), ..view() };
    assert!(matches!(alone.assign(grown)[..], [Effect::Fatal(_)]), "now another replica can lead");
}

#[test]
fn a_damaged_leader_alone_in_its_isr_stops_if_an_eligible_replica_cannot_copy_its_log() {
    let eligible = PartitionView { isr: [ME].into(), elr: [TWO].into(), partition_epoch: PartitionEpoch(2), ..view() };
    for (followed_by, stops) in [(TWO, true), (THREE, false)] {
        let mut alone = Rig::leader();
        alone.assign(eligible.clone());
        alone.produce(Acks::Leader, 10);
        assert_eq!(alone.step(Input::DamageFound), [], "the eligible replica may still copy what comes after it");
        alone.subscribe(followed_by, 1, 0, None);
        let failed = Input::PumpFailed { follower: followed_by, subscription: SubscriptionId(1), damaged: true };
        let is_fatal = alone.step(failed).iter().any(|effect| matches!(effect, Effect::Fatal(_)));
        assert_eq!(is_fatal, stops, "{followed_by}");
    }
}

#[test]
fn a_deletion_does_not_stop_a_last_copy_that_is_damaged() {
    let mut alone = Rig::leader();
    alone.assign(PartitionView { isr: [ME].into(), partition_epoch: PartitionEpoch(2), ..view() });
    alone.step(Input::DamageFound);
    assert!(
        !alone.step(Input::Withdraw).iter().any(|e| matches!(e, Effect::Fatal(_))),
        "the topic may be restored from it"
    );
}

#[test]
fn a_damaged_leader_goes_on_while_a_pending_change_may_leave_it_alone() {
    let mut rig = Rig::leader();
    rig.assign(PartitionView { isr: [ME, TWO].into(), partition_epoch: PartitionEpoch(2), ..view() });
    let (attempt, members) = proposed(&rig.wait(LAG)).expect("a silent follower leaves");
    assert_eq!(members, [ME]);
    assert_eq!(rig.step(Input::DamageFound), [], "if the change is committed, this is the last copy");
    let outcome = IsrOutcome::Refused(ErrorCode::InvalidUpdateVersion);
    assert!(matches!(rig.step(Input::IsrResult { attempt, outcome })[..], [Effect::Fatal(_)]));
}

#[test]
fn a_follower_that_needs_damaged_records_is_refused_and_may_subscribe_again() {
    let mut alone = Rig::leader();
    alone.assign(PartitionView { isr: [ME].into(), partition_epoch: PartitionEpoch(2), ..view() });
    alone.produce(Acks::All, 10);
    alone.subscribe(TWO, 1, 0, None);
    let effects = alone.step(Input::PumpFailed { follower: TWO, subscription: SubscriptionId(1), damaged: true });
    assert!(matches!(answered(&effects), Some(ToFollower::Refused(ErrorCode::LogDamaged))), "{effects:?}");
    assert!(effects.iter().any(|e| matches!(e, Effect::StopPump { .. })), "{effects:?}");
    let effects = alone.subscribe(TWO, 2, 0, None);
    assert!(effects.iter().any(|e| matches!(e, Effect::StartPump { .. })), "{effects:?}");
}

#[test]
fn inputs_and_log_results_out_of_turn_are_a_broken_invariant() {
    let mut rig = three();
    assert!(matches!(rig.step(Input::Appended)[..], [Effect::Fatal(_)]));
}

#[test]
fn a_leader_does_not_count_itself_before_its_directory_is_saved() {
    for policy in [FlushPolicy::Sync, FlushPolicy::Os] {
        let mut rig = Rig::recovered(RecoveredLog { saved_policy: Some(policy), ..RecoveredLog::empty() }, None);
        let mut config = view().config;
        config.flush_policy = policy;
        rig.assign(PartitionView { config, ..view() });
        rig.subscribe(TWO, 1, 0, None);
        rig.subscribe(THREE, 1, 0, None);
        let effects = [rig.produce(Acks::None, 1), rig.produce(Acks::Leader, 1), rig.produce(Acks::All, 1)].concat();
        let before = [rig.flushed(3), rig.acked(TWO, 1, 3), rig.acked(THREE, 1, 3)].concat();
        assert_eq!(effects.iter().chain(&before).filter(|e| **e == Effect::SaveDirectory).count(), 1, "once");
        assert_eq!((written(&effects), written(&before)), (vec![], vec![]), "{policy:?}");
        assert_eq!(rig.replica.high_watermark(), 0, "{policy:?}: if the directory vanished, nobody would notice");
        let mut answered = written(&rig.step(Input::DirectorySaved));
        answered.sort_unstable();
        assert_eq!(answered, [(1, 0), (2, 1), (3, 2)], "{policy:?}");
    }
}
