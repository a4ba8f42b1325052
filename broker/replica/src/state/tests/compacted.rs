//! Logs that were compacted: gaps between offsets, and tombstones that are gone.

use super::follower::{diverge, start};
use super::harness::*;
use crate::RecoveredLog;
use crate::effect::{Effect, ToLeader};
use crate::input::{FollowerLog, Input, SubscriptionId, ToFollower};
use crate::read::FetchQuery;
use crate::view::PartitionView;
use protocol::ids::{LeaderEpoch, PartitionEpoch};

/// A view in which topics are compacted, and only this replica and broker 2 are in sync.
fn compacted(view: PartitionView) -> PartitionView {
    let mut view = PartitionView { isr: [ME, TWO].into(), ..view };
    (view.config.compacts, view.config.takes_gaps) = (true, true);
    view
}

/// Leads with a log up to 30 that has forgotten tombstones below 20.
fn leader() -> Rig {
    let facts = RecoveredLog { forgotten: 20, ..Rig::log(&[(0, 30, 1)]) };
    let mut rig = Rig::over(facts, 30);
    rig.assign(compacted(PartitionView { leader_epoch: LeaderEpoch(5), ..view() }));
    rig
}

/// Whether the leader sends broker 3 away to copy the log anew.
fn begins_anew(rig: &mut Rig, number: u64, log_end: u64, forgotten: u64) -> bool {
    let last_epoch = (log_end > 0).then_some(LeaderEpoch(1));
    let log = FollowerLog { last_epoch, forgotten, ..rig.ack(THREE, number, log_end, log_end) };
    match answered(&rig.step(Input::Subscribe(log))) {
        Some(ToFollower::Started { from, .. }) if from == log_end => false,
        Some(ToFollower::CopyAnew { log_start: 0, forgotten: 20, .. }) => true,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_follower_that_lacks_forgotten_tombstones_copies_the_log_anew() {
    let mut rig = leader();
    assert!(!begins_anew(&mut rig, 1, 20, 0), "it had all of them");
    assert!(begins_anew(&mut rig, 2, 19, 0));
    assert!(begins_anew(&mut rig, 3, 19, 40), "it has forgotten others");
    assert!(begins_anew(&mut rig, 4, 0, 19), "the copy has to remember what it lacks");
    assert!(!begins_anew(&mut rig, 5, 0, 20));
}

#[test]
fn an_old_disk_in_the_elr_copies_anew_although_the_leader_has_lost_its_high_watermark() {
    let mut rig = Rig::over(RecoveredLog { forgotten: 20, ..Rig::log(&[(0, 30, 1)]) }, 0);
    let view = compacted(PartitionView { leader_epoch: LeaderEpoch(5), ..view() });
    rig.assign(PartitionView { isr: [ME].into(), elr: [THREE].into(), ..view });
    assert!(begins_anew(&mut rig, 1, 19, 0));
    assert!(!begins_anew(&mut rig, 2, 20, 0));
}

/// A broker that has lost its last records in a restart is a fenced member until the controller knows of it.
#[test]
fn a_member_copies_the_log_anew_only_if_it_lacks_committed_records() {
    let answer = |rig: &mut Rig, number: u64, log_end: u64| {
        let log = FollowerLog { last_epoch: Some(LeaderEpoch(1)), ..rig.ack(TWO, number, log_end, log_end) };
        answered(&rig.step(Input::Subscribe(log)))
    };
    // An unclean election has taken back what was forgotten.
    let log = || RecoveredLog { forgotten: 20, ..Rig::log(&[(0, 15, 1)]) };
    let cases = [
        ("it has lost records", leader(), true, 19, true),
        ("it lacks nothing", Rig::over(log(), 15), true, 15, false),
        ("nobody knows what is committed", Rig::over(log(), 0), true, 14, true),
        ("it has proved that it lacks nothing", Rig::over(log(), 0), false, 14, false),
    ];
    for (what, mut rig, fenced, log_end, copies_anew) in cases {
        let mut view = compacted(PartitionView { leader_epoch: LeaderEpoch(6), ..view() });
        view.members.get_mut(&TWO).expect("a member").fenced = fenced;
        rig.assign(view);
        match answer(&mut rig, 1, log_end) {
            Some(ToFollower::CopyAnew { .. }) => assert!(copies_anew, "{what}"),
            Some(ToFollower::Started { .. }) => assert!(!copies_anew, "{what}"),
            other => panic!("{what}: {other:?}"),
        }
    }
}

#[test]
fn a_copy_goes_on_after_an_interruption_unless_tombstones_ahead_of_it_were_forgotten() {
    let mut rig = leader();
    assert!(!begins_anew(&mut rig, 1, 0, 20));
    assert_eq!(rig.replica.replicated_to(), 0);
    rig.acked(THREE, 1, 12);
    assert_eq!(rig.replica.replicated_to(), 12, "a compaction leaves the tombstones that are still to come");
    rig.step(Input::Compacted { forgotten: 12 });
    assert!(!begins_anew(&mut rig, 2, 12, 20));
    rig.step(Input::Unsubscribed { follower: THREE, subscription: SubscriptionId(2) });
    rig.step(Input::Compacted { forgotten: 13 });
    assert!(begins_anew(&mut rig, 3, 12, 20));
    assert!(!begins_anew(&mut rig, 4, 13, 20));
    let next = PartitionView { leader_epoch: LeaderEpoch(6), partition_epoch: PartitionEpoch(2), ..view() };
    rig.assign(compacted(next));
    assert!(begins_anew(&mut rig, 5, 13, 20), "another leadership does not know what it was copied from");
}

/// Follows broker 2 in epoch 5 with a log up to 10, of which 7 records are committed.
fn follower(is_member: bool, takes_gaps: bool) -> (Rig, SubscriptionId) {
    let mut rig = Rig::over(Rig::log(&[(0, 5, 1), (5, 10, 2)]), 7);
    let mut view = compacted(following(TWO, 5));
    view.config.takes_gaps = takes_gaps;
    view.isr = if is_member { [ME, TWO].into() } else { [TWO].into() };
    let subscription = subscribed(&rig.assign(view)).expect("it subscribes").subscription;
    (rig, subscription)
}

#[test]
fn a_follower_takes_gaps_only_where_the_leader_has_sent_its_log_and_every_node_takes_them() {
    for (takes_gaps, from, batches, end) in [
        (true, 10, &[(12, 14, 5), (20, 21, 5)][..], 21),
        (false, 10, &[(12, 14, 5)], 10),
        (false, 10, &[(10, 14, 5), (20, 21, 5)], 10),
        (true, 12, &[(12, 14, 5)], 10),
        (true, 10, &[(9, 14, 5)], 10),
    ] {
        let (mut rig, subscription) = follower(true, takes_gaps);
        start(&mut rig, subscription);
        rig.push_from(subscription, from, batches);
        assert_eq!(rig.replica.log_end(), end, "gaps: {takes_gaps}, from {from}: {batches:?}");
    }
}

#[test]
fn a_follower_copies_anew_and_remembers_what_the_copy_lacks() {
    let answer = ToFollower::CopyAnew { leader_epoch: LeaderEpoch(5), log_start: 3, forgotten: 300, sets_aside: false };
    let (mut rig, subscription) = follower(false, true);
    rig.no_room = true;
    rig.step(Input::Answered { subscription, answer });
    let again = subscribed(&rig.wait(10_000)).expect("it asks again");
    assert_eq!((again.log_end, again.forgotten), (10, 0), "nothing has changed");
    let effects = rig.step(Input::Answered { subscription: again.subscription, answer });
    let reset = Effect::ResetForCopy { start: 3, forgotten: 300, keep_aside: true, overruled: None };
    assert!(effects.contains(&reset), "only the leader has the records as well: {effects:?}");
    let again = subscribed(&effects).expect("with an empty log");
    assert_eq!((again.log_start, again.log_end, again.last_epoch, again.forgotten), (3, 3, None, 300));

    let (mut rig, subscription) = follower(true, true);
    let effects = rig.step(Input::Answered { subscription, answer });
    let unsubscribe = Effect::ToLeader { leader: TWO, message: ToLeader::Unsubscribe(subscription) };
    assert_eq!(effects, [unsubscribe], "it waits for the image in which it is no member");
}

/// At once: a crash behind a truncation would leave a log that looks complete.
#[test]
fn a_compacted_log_whose_committed_records_were_overruled_is_copied_anew() {
    let (mut rig, subscription) = follower(false, true);
    let effects = diverge(&mut rig, subscription, 1, 5);
    let truncations = effects.iter().filter(|e| matches!(e, Effect::Truncate { .. } | Effect::ResetForCopy { .. }));
    let expected = Effect::ResetForCopy { start: 0, forgotten: 0, keep_aside: true, overruled: Some(5) };
    assert!(truncations.eq([&expected]), "{effects:?}");
    assert_eq!(subscribed(&effects).map(|log| log.log_end), Some(0));

    let (mut rig, subscription) = follower(false, true);
    let effects = diverge(&mut rig, subscription, 2, 8);
    assert!(!effects.iter().any(|e| matches!(e, Effect::ResetForCopy { .. })), "these were not committed: {effects:?}");
}

#[test]
fn members_that_have_lost_their_basis_copy_anew_one_at_a_time() {
    let proposed = |effects: &[Effect]| {
        effects.iter().find_map(|effect| match effect {
            Effect::AlterPartition { new_isr, .. } => Some(new_isr.iter().map(|(id, _)| *id).collect::<Vec<_>>()),
            _ => None,
        })
    };
    let mut rig = Rig::over(Rig::log(&[(0, 30, 1)]), 30);
    let full = PartitionView { leader_epoch: LeaderEpoch(5), ..view() };
    rig.assign(full.clone());
    let (basis, last_epoch) =
        (Some(log::Basis { end: 40, epoch: 1, edition: 0, salvaged_in: 0 }), Some(LeaderEpoch(1)));
    let mut effects = Vec::new();
    for id in [TWO, THREE] {
        effects.extend(rig.step(Input::Subscribe(FollowerLog { basis, last_epoch, ..rig.ack(id, 1, 30, 30) })));
    }
    assert_eq!(proposed(&effects), Some(vec![ME, THREE]));
    let effects = rig.assign(PartitionView { isr: [ME, THREE].into(), partition_epoch: PartitionEpoch(9), ..full });
    assert!(matches!(answered(&effects), Some(ToFollower::CopyAnew { .. })), "{effects:?}");
    assert_eq!(proposed(&effects), None, "the other one waits until this one is back");
}

#[test]
fn a_differing_follower_copies_anew_before_it_joins_even_if_writes_wait_for_it() {
    for isr in [vec![ME], vec![ME, THREE]] {
        let mut rig = Rig::over(Rig::log(&[(0, 30, 1)]), 30);
        rig.assign(PartitionView { leader_epoch: LeaderEpoch(5), isr: isr.into_iter().collect(), ..view() });
        let (basis, last_epoch) =
            (Some(log::Basis { end: 40, epoch: 1, edition: 0, salvaged_in: 0 }), Some(LeaderEpoch(1)));
        let effects = rig.step(Input::Subscribe(FollowerLog { basis, last_epoch, ..rig.ack(TWO, 1, 30, 30) }));
        assert!(matches!(answered(&effects), Some(ToFollower::CopyAnew { .. })), "{effects:?}");
    }
}

const LOST_BASIS: log::Basis = log::Basis { end: 40, epoch: 1, edition: 0, salvaged_in: 0 };

#[test]
fn the_only_follower_leaves_the_isr_and_the_elr_to_copy_anew() {
    let mut rig = Rig::over(Rig::log(&[(0, 30, 1)]), 30);
    let mut pair = compacted(PartitionView { leader_epoch: LeaderEpoch(5), ..view() });
    pair.members =
        pair.members.iter().filter(|(id, _)| **id != THREE).map(|(id, member)| (*id, member.clone())).collect();
    rig.assign(pair.clone());
    let subscribe = |rig: &mut Rig, number| {
        let (basis, last_epoch) = (Some(LOST_BASIS), Some(LeaderEpoch(1)));
        rig.step(Input::Subscribe(FollowerLog { basis, last_epoch, ..rig.ack(TWO, number, 30, 30) }))
    };
    let effects = subscribe(&mut rig, 1);
    assert!(effects.iter().any(|e| matches!(e, Effect::AlterPartition { new_isr, .. } if new_isr.len() == 1)));
    let left = PartitionView { isr: [ME].into(), elr: [TWO].into(), partition_epoch: PartitionEpoch(9), ..pair };
    for effects in [rig.assign(left), subscribe(&mut rig, 2)] {
        assert!(matches!(answered(&effects), Some(ToFollower::CopyAnew { .. })), "{effects:?}");
        assert!(!effects.iter().any(|e| matches!(e, Effect::AlterPartition { .. })), "{effects:?}");
    }
}

#[test]
fn a_member_that_has_lost_its_basis_serves_no_consumer() {
    for (end, serves) in [(30, false), (40, true)] {
        let mut rig = Rig::over(RecoveredLog { basis: LOST_BASIS, ..Rig::log(&[(0, end, 1)]) }, end);
        rig.assign(compacted(following(TWO, 5)));
        let query = FetchQuery {
            offset: 0,
            leader_epoch: None,
            last_fetched_epoch: None,
            from_replica: true,
            stable_only: false,
        };
        assert_eq!(rig.replica.fetch(&query, rig.moment()).is_ok(), serves);
    }
}

/// The leader of epoch 5, whose log was salvaged up to 30, and has forgotten markers below 20.
fn salvaged(unclean_epoch: u32, own_from: u32) -> Rig {
    let unique = log::Basis { end: u64::MAX, epoch: 0, edition: 0, salvaged_in: 0 };
    let mut rig = Rig::over(RecoveredLog { forgotten: 20, basis: unique, ..Rig::log(&[(0, 30, 1)]) }, 0);
    let mut elected = compacted(PartitionView { leader_epoch: LeaderEpoch(5), ..view() });
    elected.unclean.epoch = Some(LeaderEpoch(unclean_epoch));
    elected.foreign.log.own_from = LeaderEpoch(own_from);
    rig.assign(elected);
    rig
}

#[test]
fn a_salvaged_log_takes_the_epoch_of_its_election_and_any_other_edition_keeps_what_it_had() {
    let waiting = log::Basis { end: u64::MAX, epoch: 0, edition: 0, salvaged_in: u32::MAX };
    for (basis, salvaged_in) in [(waiting, 5), (LOST_BASIS, 0), (log::Basis { salvaged_in: 3, ..LOST_BASIS }, 3)] {
        let mut rig = Rig::over(RecoveredLog { basis, ..Rig::log(&[(0, 30, 1)]) }, 0);
        rig.assign(compacted(PartitionView { leader_epoch: LeaderEpoch(5), ..view() }));
        assert_eq!(rig.replica.basis(), log::Basis { end: 30, epoch: 1, edition: 5, salvaged_in });
    }
}

/// What that leader tells broker 3.
fn answer_after_salvage(mut rig: Rig, log_end: u64, basis: log::Basis) -> ToFollower {
    let (basis, last_epoch) = (Some(basis), Some(LeaderEpoch(1)));
    let stale = FollowerLog { basis, last_epoch, ..rig.ack(THREE, 1, log_end, log_end) };
    answered(&rig.step(Input::Subscribe(stale))).expect("every subscription is answered")
}

#[test]
fn a_follower_that_has_missed_a_salvage_sets_its_whole_log_aside() {
    let uncompacted = log::Basis::default();
    for (what, end, basis) in [
        ("it ends below what is forgotten", 15, uncompacted),
        ("it ends after the holes", 25, uncompacted),
        ("it is an unfinished copy", 25, LOST_BASIS),
        ("it is longer than the salvaged log", 35, uncompacted),
    ] {
        let answer = answer_after_salvage(salvaged(5, 0), end, basis);
        let mut rig = Rig::over(RecoveredLog { basis, ..Rig::log(&[(0, end, 1)]) }, end);
        let outside = PartitionView { isr: [TWO, THREE].into(), ..compacted(following(TWO, 5)) };
        let subscription = subscribed(&rig.assign(outside)).expect("it subscribes").subscription;
        let effects = rig.step(Input::Answered { subscription, answer });
        let reset = Effect::ResetForCopy { start: 0, forgotten: 20, keep_aside: false, overruled: Some(0) };
        assert!(effects.contains(&reset), "{what}: {effects:?}");
    }
}

#[test]
fn a_follower_sets_its_log_aside_if_its_leader_has_copied_a_log_with_other_holes_after_an_unclean_election() {
    let copied = log::Basis { end: 0, epoch: 0, edition: 5, salvaged_in: 2 };
    let mut rig = Rig::over(RecoveredLog { basis: copied, ..Rig::log(&[(0, 30, 1)]) }, 0);
    let mut elected = compacted(PartitionView { leader_epoch: LeaderEpoch(5), ..view() });
    (elected.unclean.epoch, elected.foreign.log.own_from) = (Some(LeaderEpoch(5)), LeaderEpoch(5));
    rig.assign(elected);
    let answer = answer_after_salvage(rig, 15, log::Basis::default());
    assert!(matches!(answer, ToFollower::CopyAnew { sets_aside: true, .. }), "{answer:?}");
}

#[test]
fn a_follower_is_told_to_keep_its_log_only_if_it_has_missed_both_an_edition_and_an_unclean_election() {
    for (edition, unclean_epoch) in [(5, 5), (0, 1)] {
        let answer = answer_after_salvage(
            salvaged(unclean_epoch, 0),
            15,
            log::Basis { end: 30, epoch: 1, edition, salvaged_in: 0 },
        );
        assert!(matches!(answer, ToFollower::CopyAnew { sets_aside: false, .. }), "{answer:?}");
    }
}

#[test]
fn a_follower_with_foreign_epochs_is_told_to_keep_its_log_after_a_salvage() {
    for (edition, is_kept) in [(0, true), (5, false)] {
        let answer =
            answer_after_salvage(salvaged(5, 5), 15, log::Basis { end: 30, epoch: 1, edition, salvaged_in: 0 });
        assert_eq!(matches!(answer, ToFollower::CopyAnew { sets_aside: true, .. }), is_kept, "{answer:?}");
    }
}

#[test]
fn an_old_log_is_in_doubt_if_an_edition_and_an_unclean_election_have_followed_it() {
    for (agreed, unclean_epoch, is_in_doubt) in [(4, 5, true), (5, 5, false), (4, 4, false)] {
        let rig = salvaged(unclean_epoch, 5);
        assert_eq!(rig.replica.may_be_salvaged_since(LeaderEpoch(agreed)), is_in_doubt, "{agreed}, {unclean_epoch}");
    }
}
