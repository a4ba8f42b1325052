//! What a follower keeps of a log from before a recovery of the cluster.

use super::harness::*;
use crate::RecoveredLog;
use crate::effect::Effect;
use crate::input::{Input, ToFollower};
use crate::view::PartitionView;
use protocol::ids::LeaderEpoch;

const NOW: LeaderEpoch = LeaderEpoch(90_000);
const BEGIN_AT: ToFollower = ToFollower::BeginAt { leader_epoch: NOW, log_start: 400 };

/// The effects of these answers on a follower whose log has the committed records 100..110 of epoch 50,000.
fn answer(lossless_since: Option<u32>, answers: &[ToFollower]) -> Vec<Effect> {
    let mut rig = Rig::over(Rig::log(&[(100, 110, 50_000)]), 110);
    let view =
        PartitionView { lossless_since: lossless_since.map(LeaderEpoch), isr: [TWO].into(), ..following(TWO, NOW.0) };
    let subscription = subscribed(&rig.assign(view)).expect("a subscription").subscription;
    answers.iter().flat_map(|answer| rig.step(Input::Answered { subscription, answer: *answer })).collect()
}

#[test]
fn a_log_that_cannot_be_compared_is_kept_unless_its_records_are_known_to_have_survived() {
    for (lossless_since, keep_aside) in [(None, true), (Some(50_001), true), (Some(50_000), false)] {
        let effects = answer(lossless_since, &[BEGIN_AT]);
        assert!(effects.contains(&Effect::Reset { start: 400, keep_aside }), "{lossless_since:?}: {effects:?}");
    }
    let started = ToFollower::Started { leader_epoch: NOW, from: 110, high_watermark: None, log_start: 0 };
    let effects = answer(None, &[started, BEGIN_AT]);
    assert!(effects.contains(&Effect::Reset { start: 400, keep_aside: false }), "the leader had them: {effects:?}");
}

#[test]
fn a_log_that_has_nothing_in_common_with_the_leaders_is_copied_from_the_beginning() {
    let diverged = ToFollower::Diverged { leader_epoch: NOW, epoch: Some(LeaderEpoch(30_000)), end: 500 };
    let effects = answer(None, &[diverged]);
    assert!(effects.contains(&Effect::Reset { start: 0, keep_aside: true }), "{effects:?}");
}

/// A follower that has deleted its records up to 47, the last of them of epoch 30,000, and has 47..49 of epoch
/// 50,000. Returns it with the effects of the answer that the leader's `epoch` ends at 47.
fn diverged_at_start(high_watermark: u64, compacts: bool, epoch: u32) -> (Rig, Vec<Effect>) {
    let log = RecoveredLog { start: 47, ..Rig::log(&[(40, 47, 30_000), (47, 49, 50_000)]) };
    let mut rig = Rig::over(log, high_watermark);
    let mut view = following(TWO, NOW.0);
    (view.lossless_since, view.config.compacts, view.isr) = (None, compacts, [TWO].into());
    let subscription = subscribed(&rig.assign(view)).expect("a subscription").subscription;
    let answer = ToFollower::Diverged { leader_epoch: NOW, epoch: Some(LeaderEpoch(epoch)), end: 47 };
    let effects = rig.step(Input::Answered { subscription, answer });
    (rig, effects)
}

#[test]
fn a_log_that_diverges_at_its_start_keeps_its_offsets() {
    for (high_watermark, compacts) in [(47, false), (49, false), (47, true)] {
        let (rig, effects) = diverged_at_start(high_watermark, compacts, 30_000);
        assert!(effects.contains(&Effect::Truncate { to: 47, keep_aside: true }), "{effects:?}");
        let again = subscribed(&effects).expect("it subscribes again");
        assert_eq!((again.log_start, again.log_end, again.last_epoch), (47, 47, Some(LeaderEpoch(30_000))));
        assert_eq!(rig.replica.high_watermark(), 47);
    }
}

#[test]
fn a_log_whose_deleted_records_differ_too_is_copied_from_the_beginning() {
    let (mut rig, effects) = diverged_at_start(47, false, 30_001);
    let subscription = subscribed(&effects).expect("it subscribes again").subscription;
    let answer = ToFollower::Diverged { leader_epoch: NOW, epoch: Some(LeaderEpoch(30_000)), end: 42 };
    let effects = rig.step(Input::Answered { subscription, answer });
    assert!(effects.contains(&Effect::Reset { start: 0, keep_aside: true }), "{effects:?}");
}

#[test]
fn a_compacted_log_that_loses_all_its_committed_records_is_copied_from_the_beginning() {
    let (_, effects) = diverged_at_start(49, true, 30_000);
    assert!(effects.contains(&Effect::Reset { start: 0, keep_aside: true }), "{effects:?}");
}

#[test]
fn the_log_of_a_coordinator_is_copied_from_the_beginning_if_it_may_lose_its_snapshot() {
    let unclean = Some(LeaderEpoch(3));
    let loses_only_its_tail = Effect::ResetForCopy { start: 0, forgotten: 0, keep_aside: true, overruled: Some(110) };
    for (end, high_watermark, given_up_in, expected) in [
        (83, 196, None, Effect::Reset { start: 0, keep_aside: true }),
        (110, 196, None, loses_only_its_tail.clone()),
        (110, 97, unclean, loses_only_its_tail),
        (110, 110, None, Effect::Truncate { to: 110, keep_aside: false }),
    ] {
        let log = RecoveredLog { start: 97, ..Rig::log(&[(0, 196, 1)]) };
        let (mut rig, mut view) = (Rig::over(log, high_watermark), following(TWO, 3));
        (view.config.has_snapshots, view.unclean.given_up_in, view.isr) = (true, given_up_in, [TWO].into());
        let subscription = subscribed(&rig.assign(view)).expect("a subscription").subscription;
        let answer = ToFollower::Diverged { leader_epoch: LeaderEpoch(3), epoch: Some(LeaderEpoch(1)), end };
        let effects = rig.step(Input::Answered { subscription, answer });
        assert!(effects.contains(&expected), "{end}, {high_watermark}: {effects:?}");
    }
}

#[test]
fn a_compacted_log_is_copied_anew_only_once_its_divergence_point_is_certain() {
    let log = Rig::log(&[(0, 10, 0), (10, 20, 1), (20, 30, 3)]);
    let (mut rig, mut view) = (Rig::over(log, 30), following(TWO, 4));
    (view.config.compacts, view.isr) = (true, [TWO].into());
    let diverged = |subscription, epoch, end| {
        let answer = ToFollower::Diverged { leader_epoch: LeaderEpoch(4), epoch: Some(LeaderEpoch(epoch)), end };
        Input::Answered { subscription, answer }
    };
    // The leader has epoch 2 from offset 10 on, and so lacks epoch 1 as well as 3.
    let first = subscribed(&rig.assign(view)).expect("a subscription").subscription;
    let question = subscribed(&rig.step(diverged(first, 2, 25))).expect("a question");
    assert_eq!((question.last_epoch, question.log_end), (Some(LeaderEpoch(1)), u64::MAX));
    let effects = rig.step(diverged(question.subscription, 0, 10));
    let reset = Effect::ResetForCopy { start: 0, forgotten: 0, keep_aside: true, overruled: Some(10) };
    assert!(effects.contains(&reset), "{effects:?}");
}

#[test]
fn a_loss_that_one_answer_has_shown_is_set_aside_even_if_the_next_finds_nothing_to_compare() {
    let log = Rig::log(&[(0, 10, 0), (10, 20, 1), (20, 45, 3)]);
    let (mut rig, mut view) = (Rig::over(log, 30), following(TWO, 4));
    (view.config.compacts, view.isr) = (true, [TWO].into());
    let subscription = subscribed(&rig.assign(view)).expect("a subscription").subscription;
    let answer = ToFollower::Diverged { leader_epoch: LeaderEpoch(4), epoch: Some(LeaderEpoch(2)), end: 50 };
    let subscription =
        subscribed(&rig.step(Input::Answered { subscription, answer })).expect("a question").subscription;
    let answer = ToFollower::BeginAt { leader_epoch: LeaderEpoch(4), log_start: 40 };
    let effects = rig.step(Input::Answered { subscription, answer });
    assert!(effects.contains(&Effect::Reset { start: 40, keep_aside: true }), "{effects:?}");
}

#[test]
fn a_log_that_lacks_the_leaders_epoch_below_its_start_is_copied_from_the_leaders_start() {
    let log = RecoveredLog { start: 100, ..Rig::log(&[(50, 120, 3)]) };
    let (mut rig, view) = (Rig::over(log, 120), PartitionView { isr: [TWO].into(), ..following(TWO, 4) });
    let subscription = subscribed(&rig.assign(view)).expect("a subscription").subscription;
    let answer = ToFollower::Diverged { leader_epoch: LeaderEpoch(4), epoch: Some(LeaderEpoch(2)), end: 60 };
    let effects = rig.step(Input::Answered { subscription, answer });
    assert!(effects.contains(&Effect::Reset { start: 0, keep_aside: true }), "{effects:?}");
}

#[test]
fn a_member_resets_its_log_only_after_it_has_left_isr_and_elr() {
    let outside = PartitionView { isr: [TWO].into(), ..following(TWO, NOW.0) };
    let answer = ToFollower::Diverged { leader_epoch: NOW, epoch: Some(LeaderEpoch(30_000)), end: 500 };
    for member in [following(TWO, NOW.0), PartitionView { elr: [ME].into(), ..outside.clone() }] {
        let mut rig = Rig::over(Rig::log(&[(100, 110, 50_000)]), 110);
        let subscription = subscribed(&rig.assign(member)).expect("a subscription").subscription;
        let effects = rig.step(Input::Answered { subscription, answer });
        assert!(matches!(effects[..], [Effect::ReportLogEnd(_), Effect::ToLeader { .. }]), "{effects:?}");
        rig.assign(outside.clone());
        let subscription = subscribed(&rig.wait(crate::limits::RESUBSCRIBE_PAUSE_MS)).expect("another").subscription;
        let effects = rig.step(Input::Answered { subscription, answer });
        assert!(effects.contains(&Effect::Reset { start: 0, keep_aside: true }), "{effects:?}");
    }
}

#[test]
fn neither_raised_epochs_nor_a_later_safe_failover_hide_a_lossy_recovery() {
    for (own_from, lossless_since) in [(NOW, None), (LeaderEpoch(50_000), Some(LeaderEpoch(10_000)))] {
        for keep_aside in [false, true] {
            let mut rig = Rig::over(Rig::log(&[(100, 110, 50_000)]), 110);
            let mut view = PartitionView { lossless_since, isr: [TWO].into(), ..following(TWO, NOW.0) };
            (view.foreign.log.own_from, view.foreign.had_lossy_recovery) = (own_from, keep_aside);
            assert!(!view.may_lack(NOW), "one comparison with the leader ends the doubt");
            let subscription = subscribed(&rig.assign(view)).expect("a subscription").subscription;
            let effects = rig.step(Input::Answered { subscription, answer: BEGIN_AT });
            assert!(effects.contains(&Effect::Reset { start: 400, keep_aside }), "{own_from}: {effects:?}");
        }
    }
}
