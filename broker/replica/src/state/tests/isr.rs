//! Leading: who leaves the ISR, who joins it, and what an unanswered proposal means.

use super::harness::*;
use crate::RecoveredLog;
use crate::effect::Effect;
use crate::input::{Acks, FollowerLog, Input, IsrOutcome, SubscriptionId, ToFollower};
use crate::limits::{
    ISR_RETRY_PAUSE_MS, LARGE_BATCH_LAG_FACTOR, NEEDED_FOLLOWER_PAUSE_MS_MAX, REFUSED_FOLLOWER_PAUSE_MS_MAX,
};
use crate::view::{Member, PartitionView};
use protocol::error::ErrorCode;
use protocol::ids::{BrokerEpoch, BrokerId, LeaderEpoch, Millis, PartitionEpoch};
use protocol::metadata::configs::FlushPolicy;
use protocol::metadata::durability::DurabilityRule;

/// Leads with ISR {1, 2}, both with ten records. Follower 3 is not subscribed.
fn two_of_three() -> Rig {
    let mut rig = Rig::over(RecoveredLog::empty(), 0);
    rig.assign(PartitionView { isr: [ME, TWO].into(), ..view() });
    rig.subscribe(TWO, 1, 0, None);
    rig.produce(Acks::All, 10);
    rig.flushed(10);
    rig.acked(TWO, 1, 10);
    assert_eq!(rig.replica.high_watermark(), 10);
    rig
}

/// The ISR without broker 3.
fn shrunk(epoch: u32) -> PartitionView {
    PartitionView { isr: [ME, TWO].into(), partition_epoch: PartitionEpoch(epoch), ..view() }
}

#[test]
fn a_member_leaves_after_the_lag_time_and_the_time_begins_with_the_batch_it_lacks() {
    let mut rig = three();
    rig.now += 60_000;
    rig.produce(Acks::All, 1);
    rig.acked(TWO, 1, 1);
    assert_eq!(proposed(&rig.wait(LAG - 1)), None, "the idle minute before does not count");
    assert_eq!(proposed(&rig.wait(1)), Some((1, vec![ME, TWO])));
    assert_eq!(proposed(&rig.wait(60_000)), None, "one change in flight");
}

#[test]
fn pieces_of_a_large_batch_keep_a_member_for_a_limited_time_and_commit_nothing() {
    let cases = [
        ("it trickles for ever", 1, LAG, Millis::MAX, LARGE_BATCH_LAG_FACTOR * LAG),
        ("the pieces stop", 1, LAG, 2 * LAG, 3 * LAG),
        ("each batch is quick", 1, LAG / 2 - 1, Millis::MAX, LAG),
        ("another subscription", 2, LAG, Millis::MAX, LAG),
    ];
    for (what, number, ms, until, expected) in cases {
        let mut rig = three();
        rig.produce(Acks::All, 1);
        rig.flushed(1);
        rig.acked(TWO, 1, 1);
        let began = rig.now;
        while proposed(&rig.wait(LAG / 5)).is_none() && rig.now - began <= expected {
            if rig.now - began <= until {
                rig.step(Input::Arriving { follower: THREE, subscription: SubscriptionId(number), ms });
            }
        }
        assert_eq!((rig.now - began, rig.replica.high_watermark()), (expected, 0), "{what}");
    }
}

#[test]
fn a_member_that_follows_closely_under_load_stays() {
    let mut rig = three();
    for n in 1..100 {
        rig.produce(Acks::None, 1);
        rig.flushed(n);
        rig.acked(TWO, 1, n);
        rig.acked(THREE, 1, n - 1);
        assert_eq!(proposed(&rig.wait(LAG / 10)), None, "one batch behind for {n} batches");
    }
}

#[test]
fn a_member_that_lost_its_subscription_leaves_after_the_lag_time() {
    let mut rig = three();
    rig.now += 60_000;
    let subscription = SubscriptionId(1);
    rig.step(Input::Unsubscribed { follower: THREE, subscription });
    assert_eq!(proposed(&rig.wait(LAG - 1)), None);
    assert_eq!(rig.replica.next_deadline(rig.now), Some(rig.now + 1));
    assert_eq!(proposed(&rig.wait(1)), Some((1, vec![ME, TWO])));
}

#[test]
fn a_pending_shrink_still_waits_for_the_member_it_drops() {
    let mut rig = three();
    rig.produce(Acks::All, 1);
    rig.flushed(1);
    rig.acked(TWO, 1, 1);
    rig.wait(LAG);
    rig.step(Input::IsrResult { attempt: 1, outcome: IsrOutcome::Committed(PartitionEpoch(2)) });
    assert_eq!(rig.replica.high_watermark(), 0, "the image does not show it yet");
    assert_eq!(written(&rig.assign(shrunk(2))), [(1, 0)]);
}

#[test]
fn growth_needs_high_watermark_and_epoch_start_durably() {
    let mut rig = two_of_three();
    assert_eq!(proposed(&rig.subscribe(THREE, 1, 9, Some(1))), None, "below the high watermark");
    assert_eq!(proposed(&rig.step(Input::Ack(rig.ack(THREE, 1, 10, 9)))), None, "reached, but not on disk");
    assert_eq!(proposed(&rig.acked(THREE, 1, 10)), Some((1, vec![ME, TWO, THREE])));

    let mut rig = Rig::over(Rig::log(&[(0, 10, 1)]), 4);
    rig.assign(PartitionView { isr: [ME, TWO].into(), leader_epoch: LeaderEpoch(2), ..view() });
    assert_eq!(proposed(&rig.subscribe(THREE, 1, 6, Some(1))), None, "a new leader's high watermark is old");
    assert_eq!(proposed(&rig.acked(THREE, 1, 10)), Some((1, vec![ME, TWO, THREE])));
}

#[test]
fn a_joiner_must_have_synced_what_was_acknowledged_before_syncs_stopped() {
    for (epoch, is_upgraded, durable, joins) in
        [(1, true, 9, false), (1, true, 10, true), (2, true, 9, false), (2, true, 10, true), (1, false, 0, true)]
    {
        let mut rig = two_of_three();
        let mut loose = PartitionView { leader_epoch: LeaderEpoch(epoch), ..shrunk(2) };
        (loose.config.flush_policy, loose.config.replaces_markers) = (FlushPolicy::Os, is_upgraded);
        rig.assign(loose);
        let (saved_policy, last_epoch) = (FlushPolicy::Os, Some(LeaderEpoch(1)));
        let log = FollowerLog { saved_policy, last_epoch, ..rig.ack(THREE, 1, 10, durable) };
        assert_eq!(proposed(&rig.step(Input::Subscribe(log))).is_some(), joins, "epoch {epoch}, {durable} on disk");
    }
}

/// Whether a follower joins that has caught up at offset 20, has copied up to 30, and after `sync_ms` has `synced` on disk.
fn joins_after_sync(sync_ms: Millis, synced: u64) -> bool {
    let mut rig = Rig::over(RecoveredLog::empty(), 0);
    let mut loose = shrunk(1);
    (loose.config.flush_policy, loose.config.replaces_markers) = (FlushPolicy::Os, true);
    rig.assign(loose);
    rig.subscribe(TWO, 1, 0, None);
    let commit = |rig: &mut Rig, end| {
        rig.produce(Acks::All, 10);
        rig.flushed(end);
        rig.acked(TWO, 1, end);
        assert_eq!(rig.replica.high_watermark(), end);
    };
    let joins = |rig: &mut Rig, end, durable| {
        let log = FollowerLog { saved_policy: FlushPolicy::Os, ..rig.ack(THREE, 1, end, durable) };
        proposed(&rig.step(Input::Ack(log))).is_some()
    };
    commit(&mut rig, 10);
    rig.subscribe(THREE, 1, 0, None);
    commit(&mut rig, 20);
    assert!(!joins(&mut rig, 20, 10));
    commit(&mut rig, 30);
    assert!(!joins(&mut rig, 30, 19));
    rig.wait(sync_ms);
    joins(&mut rig, 30, synced)
}

#[test]
fn without_syncs_a_joiner_syncs_what_was_committed_when_it_caught_up() {
    assert!(joins_after_sync(LAG - 1, 20), "it need not sync what was written since");
}

#[test]
fn a_joiner_whose_sync_has_stalled_must_also_sync_what_it_copied_meanwhile() {
    assert!(!joins_after_sync(LAG, 29));
    assert!(joins_after_sync(LAG, 30));
}

/// The disks are slow: nothing is committed, so every replica has reached the high watermark.
#[test]
fn a_member_that_left_by_its_lag_stays_out_until_it_has_caught_up() {
    let mut rig = three();
    rig.produce(Acks::All, 1);
    rig.acked(TWO, 1, 1);
    rig.step(Input::Ack(rig.ack(THREE, 1, 1, 0)));
    assert_eq!(proposed(&rig.wait(LAG)), Some((1, vec![ME, TWO])));
    rig.step(Input::IsrResult { attempt: 1, outcome: IsrOutcome::Committed(PartitionEpoch(2)) });
    assert_eq!(proposed(&rig.assign(shrunk(2))), None, "it would leave again at once");
    assert_eq!(proposed(&rig.wait(LAG)), None);
    assert_eq!(proposed(&rig.acked(THREE, 1, 1)), Some((2, vec![ME, TWO, THREE])));
}

#[test]
fn only_active_replicas_with_their_current_registration_join() {
    let spoilt: [fn(&mut Member); 3] =
        [|m| m.active = false, |m| m.can_join_isr = false, |m| m.broker_epoch = Some(BrokerEpoch(99))];
    for spoil in spoilt {
        let mut rig = two_of_three();
        let mut changed = shrunk(2);
        rig.subscribe(THREE, 1, 5, Some(1));
        spoil(changed.members.get_mut(&THREE).expect("a member"));
        rig.assign(changed.clone());
        assert_eq!(proposed(&rig.acked(THREE, 1, 10)), None, "{changed:?}");
    }
}

#[test]
fn a_pending_growth_counts_in_the_high_watermark_at_once() {
    let mut rig = two_of_three();
    rig.subscribe(THREE, 1, 10, Some(1));
    rig.produce(Acks::All, 1);
    rig.flushed(11);
    assert_eq!(written(&rig.acked(TWO, 1, 11)), [], "3 may be a member by now");
    assert_eq!(written(&rig.acked(THREE, 1, 11)), [(2, 10)]);
}

#[test]
fn only_a_definite_refusal_takes_a_proposal_back() {
    let refused = |code| IsrOutcome::Refused(code);
    let cases = [
        (refused(ErrorCode::IneligibleReplica), true),
        (refused(ErrorCode::OperationNotAttempted), true),
        (refused(ErrorCode::NotController), true),
        (IsrOutcome::Unknown, false),
        (refused(ErrorCode::OutcomeUnknown), false),
        (refused(ErrorCode::Timeout), false),
        (refused(ErrorCode::NewLeaderElected), false),
    ];
    for (outcome, reverts) in cases {
        let mut rig = two_of_three();
        rig.subscribe(THREE, 1, 10, Some(1));
        let subscription = SubscriptionId(1);
        rig.step(Input::Unsubscribed { follower: THREE, subscription });
        rig.step(Input::IsrResult { attempt: 1, outcome });
        rig.produce(Acks::All, 1);
        rig.flushed(11);
        let answered = written(&rig.acked(TWO, 1, 11)) == [(2, 10)];
        assert_eq!(answered, reverts, "{outcome:?}");
    }
}

#[test]
fn an_unresolved_growth_counts_until_the_partition_epoch_moves_even_if_a_later_attempt_is_refused() {
    let mut rig = two_of_three();
    rig.subscribe(THREE, 1, 10, Some(1));
    rig.step(Input::IsrResult { attempt: 1, outcome: IsrOutcome::Unknown });
    let again = proposed(&rig.wait(ISR_RETRY_PAUSE_MS));
    assert_eq!(again, Some((2, vec![ME, TWO, THREE])), "proposed again, to learn its outcome");
    let outcome = IsrOutcome::Refused(ErrorCode::IneligibleReplica);
    rig.step(Input::IsrResult { attempt: 2, outcome });
    rig.produce(Acks::All, 1);
    rig.flushed(11);
    assert_eq!(written(&rig.acked(TWO, 1, 11)), [], "the first attempt may still arrive");
    assert_eq!(written(&rig.assign(shrunk(2))), [(2, 10)], "the partition epoch has moved");
}

#[test]
fn an_unresolved_growth_is_resolved_even_if_its_follower_stays_away() {
    let mut rig = two_of_three();
    rig.subscribe(THREE, 1, 10, Some(1));
    rig.step(Input::IsrResult { attempt: 1, outcome: IsrOutcome::Unknown });
    rig.step(Input::Unsubscribed { follower: THREE, subscription: SubscriptionId(1) });
    rig.produce(Acks::All, 1);
    rig.flushed(11);
    assert_eq!(written(&rig.acked(TWO, 1, 11)), [], "3 may be a member by now");
    // The controller refuses every ISR with broker 3 and commits any other.
    for round in 0..10 {
        let Some((attempt, isr)) = proposed(&rig.wait(ISR_RETRY_PAUSE_MS)) else {
            panic!("round {round}: nothing was proposed")
        };
        if isr.contains(&THREE) {
            let outcome = IsrOutcome::Refused(ErrorCode::IneligibleReplica);
            rig.step(Input::IsrResult { attempt, outcome });
            continue;
        }
        assert_eq!(isr, [ME, TWO], "the committed ISR, to move the partition epoch");
        rig.step(Input::IsrResult { attempt, outcome: IsrOutcome::Committed(PartitionEpoch(2)) });
        assert_eq!(written(&rig.assign(shrunk(2))), [(2, 10)]);
        return;
    }
    panic!("the proposal is never resolved");
}

#[test]
fn a_member_registered_anew_cannot_be_committed_by_a_late_proposal() {
    let mut rig = two_of_three();
    rig.subscribe(THREE, 1, 10, Some(1));
    rig.step(Input::IsrResult { attempt: 1, outcome: IsrOutcome::Unknown });
    rig.produce(Acks::All, 1);
    rig.flushed(11);
    assert_eq!(written(&rig.acked(TWO, 1, 11)), []);
    let mut anew = PartitionView { isr: [ME, TWO].into(), ..view() };
    anew.members.get_mut(&THREE).expect("a member").broker_epoch = Some(BrokerEpoch(50));
    assert_eq!(written(&rig.assign(anew)), [(2, 10)]);
}

#[test]
fn a_member_that_holds_less_than_the_high_watermark_leaves_at_once() {
    let mut rig = three();
    rig.produce(Acks::All, 5);
    rig.flushed(5);
    rig.acked(TWO, 1, 5);
    rig.acked(THREE, 1, 5);
    assert_eq!(rig.replica.high_watermark(), 5);
    assert_eq!(proposed(&rig.subscribe(THREE, 2, 2, Some(1))), Some((1, vec![ME, TWO])));
}

#[test]
fn a_change_names_every_member_by_registration_and_leaves_out_who_is_fenced() {
    let mut rig = three();
    let mut fenced = PartitionView { partition_epoch: PartitionEpoch(2), ..view() };
    fenced.members.get_mut(&TWO).expect("a member").active = false;
    rig.assign(fenced);
    rig.produce(Acks::All, 1);
    rig.acked(TWO, 1, 1);
    let effects = rig.wait(LAG);
    assert_eq!(proposed(&effects), Some((1, vec![ME])), "the controller would refuse an ISR with 2");
    let named = effects.iter().find_map(|e| match e {
        Effect::AlterPartition { leader_epoch, partition_epoch, new_isr, .. } => {
            Some((*leader_epoch, *partition_epoch, new_isr.clone()))
        }
        _ => None,
    });
    assert_eq!(named, Some((LeaderEpoch(1), PartitionEpoch(2), vec![(ME, epoch_of(ME))])));
}

#[test]
fn a_position_of_a_former_registration_is_forgotten_when_the_image_shows_the_new_one() {
    let mut rig = three();
    rig.produce(Acks::All, 1);
    rig.flushed(1);
    rig.acked(TWO, 1, 1);
    let late = rig.ack(THREE, 1, 1, 1);
    let mut anew = view();
    anew.members.get_mut(&THREE).expect("a member").broker_epoch = Some(BrokerEpoch(50));
    let effects = rig.assign(anew);
    let subscription = SubscriptionId(1);
    let message = ToFollower::Refused(ErrorCode::UnknownFollower);
    let refusal = Effect::ToFollower { follower: THREE, subscription, message };
    assert_eq!(effects, [Effect::StopPump { follower: THREE, subscription }, refusal]);
    assert_eq!(written(&rig.step(Input::Ack(late))), [], "its log may have changed in the restart");
}

#[test]
fn a_leader_that_is_shutting_down_proposes_nothing() {
    let mut rig = three();
    let mut leaving = view();
    leaving.members.get_mut(&ME).expect("me").active = false;
    rig.assign(leaving);
    rig.produce(Acks::None, 1);
    assert_eq!(proposed(&rig.wait(LAG)), None);
    assert_eq!(rig.replica.next_deadline(rig.now), None, "and needs no ticks");
}

#[test]
fn an_answer_from_an_earlier_partition_epoch_is_ignored() {
    let mut rig = two_of_three();
    rig.subscribe(THREE, 1, 10, Some(1));
    rig.assign(PartitionView { partition_epoch: PartitionEpoch(3), ..view() });
    assert_eq!(rig.step(Input::IsrResult { attempt: 1, outcome: IsrOutcome::Unknown }), []);
    assert_eq!(rig.replica.describe(rig.now).isr_state, "committed");
}

#[test]
fn a_late_refusal_of_an_earlier_leaderships_attempt_takes_nothing_back() {
    let mut rig = two_of_three();
    let (earlier, _) = proposed(&rig.subscribe(THREE, 1, 10, Some(1))).expect("a growth in the first leadership");
    let epochs = (LeaderEpoch(2), PartitionEpoch(2));
    rig.assign(PartitionView { isr: [ME, TWO].into(), leader_epoch: epochs.0, partition_epoch: epochs.1, ..view() });
    rig.subscribe(TWO, 2, 10, Some(1));
    let (now, _) = proposed(&rig.subscribe(THREE, 2, 10, Some(1))).expect("a growth in the second leadership");
    let outcome = IsrOutcome::Refused(ErrorCode::FencedLeaderEpoch);
    rig.step(Input::IsrResult { attempt: earlier, outcome });
    rig.produce(Acks::All, 1);
    rig.flushed(11);
    assert_eq!(written(&rig.acked(TWO, 2, 11)), [], "the later proposal may be committed by now");
    let answered = rig.step(Input::IsrResult { attempt: now, outcome });
    assert_eq!(written(&answered), [(2, 10)], "its own refusal withdraws it");
}

#[test]
fn a_retry_stays_due_until_it_is_made() {
    let mut rig = two_of_three();
    rig.subscribe(THREE, 1, 10, Some(1));
    rig.step(Input::IsrResult { attempt: 1, outcome: IsrOutcome::Unknown });
    let due = rig.now + ISR_RETRY_PAUSE_MS;
    assert_eq!(rig.replica.next_deadline(due + 60_000), Some(due), "a minute too late");
    assert!(proposed(&rig.wait(60_000)).is_some());
    assert_eq!(rig.replica.next_deadline(rig.now), None, "once");
}

#[test]
fn a_replica_being_added_counts_as_copying_until_it_is_proposed_for_the_isr() {
    let mut rig = two_of_three();
    assert!(!rig.replica.is_copying(THREE), "it was a member before");
    rig.assign(PartitionView { adding: [THREE].into(), ..shrunk(2) });
    assert!(rig.replica.is_copying(THREE) && !rig.replica.is_copying(TWO));
    rig.subscribe(THREE, 1, 0, None);
    assert!(rig.replica.is_copying(THREE));
    assert_eq!(proposed(&rig.acked(THREE, 1, 10)).map(|(_, isr)| isr), Some(vec![ME, TWO, THREE]));
    assert!(!rig.replica.is_copying(THREE), "acks=all waits for it");
    let joined = PartitionView { adding: [THREE].into(), partition_epoch: PartitionEpoch(3), ..view() };
    rig.assign(joined);
    assert!(!rig.replica.is_copying(THREE));
}

#[test]
fn a_replica_that_is_removed_is_told_that_its_subscription_ended() {
    let mut rig = two_of_three();
    rig.subscribe(THREE, 1, 0, None);
    let mut without = shrunk(2);
    without.members.remove(&THREE);
    let effects = rig.assign(without);
    let ended = effects.iter().any(|effect| {
        matches!(
            effect,
            Effect::ToFollower { follower: THREE, subscription: SubscriptionId(1), message: ToFollower::Refused(_) }
        )
    });
    assert!(ended, "it would wait for ever if a later image names it again: {effects:?}");
}

/// Refuses the proposal in flight, and waits for the next. Returns the pause and the proposal.
fn refuse(rig: &mut Rig, attempt: u64) -> (Millis, Vec<BrokerId>) {
    let refused_at = rig.now;
    rig.step(Input::IsrResult { attempt, outcome: IsrOutcome::Refused(ErrorCode::IneligibleReplica) });
    loop {
        let due = rig.replica.next_deadline(rig.now).expect("an idle leader tries again by itself");
        if let Some((_, isr)) = proposed(&rig.wait(due - rig.now)) {
            return (rig.now - refused_at, isr);
        }
    }
}

#[test]
fn a_follower_that_the_controller_refuses_is_proposed_ever_more_rarely_and_holds_up_no_write() {
    let mut rig = two_of_three();
    rig.subscribe(THREE, 1, 10, Some(1));
    let pauses: Vec<_> = (1..=8).map(|attempt| refuse(&mut rig, attempt).0).collect();
    assert_eq!(pauses, [100, 200, 400, 800, 1_600, 3_200, 5_000, REFUSED_FOLLOWER_PAUSE_MS_MAX]);
    rig.step(Input::IsrResult { attempt: 9, outcome: IsrOutcome::Refused(ErrorCode::IneligibleReplica) });
    assert_eq!(proposed(&rig.wait(ISR_RETRY_PAUSE_MS)), None);
    rig.produce(Acks::All, 1);
    rig.flushed(11);
    assert_eq!(written(&rig.acked(TWO, 1, 11)), [(2, 10)]);
    assert_eq!(proposed(&rig.acked(THREE, 1, 11)), None);
    assert_eq!(proposed(&rig.assign(shrunk(2))), Some((10, vec![ME, TWO, THREE])), "the partition has changed");
}

#[test]
fn a_refused_follower_keeps_no_other_out_and_is_tried_soon_while_the_rule_needs_it() {
    let mut rig = Rig::over(RecoveredLog::empty(), 0);
    rig.assign(PartitionView { isr: [ME].into(), ..view() });
    assert_eq!(proposed(&rig.subscribe(TWO, 1, 0, None)), Some((1, vec![ME, TWO])));
    rig.subscribe(THREE, 1, 0, None);
    assert_eq!(refuse(&mut rig, 1).1, [ME, THREE]);
    for attempt in 2..20 {
        let (pause, isr) = refuse(&mut rig, attempt);
        assert!(pause <= NEEDED_FOLLOWER_PAUSE_MS_MAX && isr.len() == 2, "{isr:?} after {pause} ms");
    }
}

#[test]
fn a_changed_rule_applies_at_once_to_waiting_and_new_requests() {
    let ruled = |min_replicas, epoch| PartitionView {
        rule: DurabilityRule { min_replicas, min_dcs: 1, min_racks: 1 },
        ..shrunk(epoch)
    };
    let mut rig = three();
    rig.produce(Acks::All, 1);
    rig.flushed(1);
    rig.acked(TWO, 1, 1);
    assert_eq!(written(&rig.assign(ruled(3, 2))), []);
    assert_eq!(refused(&rig.produce(Acks::All, 1)), [(2, ErrorCode::NotEnoughReplicas)]);
    assert_eq!(written(&rig.assign(ruled(2, 3))), [(1, 0)]);
}

#[test]
fn a_deposed_leader_whose_sync_hangs_answers_its_waiting_requests_at_once() {
    let mut rig = three();
    rig.produce(Acks::All, 1);
    rig.produce(Acks::Leader, 1);
    let effects = rig.assign(PartitionView { partition_epoch: PartitionEpoch(2), ..following(TWO, 2) });
    assert_eq!(refused(&effects), [1, 2].map(|id| (id, ErrorCode::NotEnoughReplicasAfterAppend)));
}
