//! Reading: what clients may see, and when they have to wait.

use super::super::read::{FetchQuery, ReadRefusal};
use super::harness::*;
use crate::RecoveredLog;
use crate::input::{Acks, Input, SubscriptionId, ToFollower};
use crate::lease::Lease;
use crate::view::PartitionView;
use protocol::error::ErrorCode;
use protocol::ids::{LeaderEpoch, PartitionEpoch};

fn query(offset: u64) -> FetchQuery {
    FetchQuery { offset, leader_epoch: None, last_fetched_epoch: None, from_replica: false, stable_only: false }
}

fn code(code: ErrorCode) -> Result<u64, ReadRefusal> {
    Err(ReadRefusal::Code(code))
}

/// A new leader in epoch 5 with the offsets 2 to 19 and a high watermark of 10 from the epoch before.
fn new_leader() -> Rig {
    let mut rig = Rig::over(Rig::log(&[(2, 12, 1), (12, 20, 3)]), 10);
    rig.assign(PartitionView { leader_epoch: LeaderEpoch(5), ..view() });
    rig
}

#[test]
fn until_the_high_watermark_reaches_the_epochs_start_it_is_unknown() {
    let mut rig = new_leader();
    let now = rig.moment();
    assert_eq!(rig.replica.wire_state().high_watermark, None);
    assert_eq!(rig.replica.latest(None, now), code(ErrorCode::OffsetNotAvailable));
    let cases = [
        (1, code(ErrorCode::OffsetOutOfRange)),
        (2, Ok(10)),
        (9, Ok(10)),
        (10, code(ErrorCode::OffsetNotAvailable)),
        (20, code(ErrorCode::OffsetNotAvailable)),
        (21, code(ErrorCode::OffsetOutOfRange)),
    ];
    for (offset, expected) in cases {
        assert_eq!(rig.replica.fetch(&query(offset), now), expected, "offset {offset}");
    }
    rig.subscribe(TWO, 1, 20, Some(3));
    rig.subscribe(THREE, 1, 20, Some(3));
    assert_eq!(rig.replica.wire_state().high_watermark, Some(20));
    assert_eq!(rig.replica.latest(None, now), Ok(20));
}

#[test]
fn nothing_at_or_above_the_high_watermark_is_read() {
    let mut rig = Rig::leader();
    rig.subscribe(TWO, 1, 0, None);
    rig.subscribe(THREE, 1, 0, None);
    rig.produce(Acks::None, 5);
    let now = rig.moment();
    assert_eq!(rig.replica.fetch(&query(0), now), Ok(0), "wait");
    assert_eq!(rig.replica.fetch(&query(3), now), Ok(3), "beyond the high watermark: wait");
    assert_eq!(rig.replica.fetch(&query(6), now), code(ErrorCode::OffsetOutOfRange));
    rig.flushed(5);
    rig.acked(TWO, 1, 5);
    rig.acked(THREE, 1, 4);
    assert_eq!(rig.replica.fetch(&query(0), now), Ok(4));
    assert_eq!(rig.replica.latest(None, now), Ok(4));
}

#[test]
fn without_the_lease_reads_end_with_the_grace() {
    let mut rig = new_leader();
    rig.lease = Lease { valid_from: 0, valid_until: 0, grace_until: rig.now + 1 };
    assert_eq!(rig.replica.fetch(&query(2), rig.moment()), Ok(10));
    rig.now += 1;
    assert_eq!(rig.replica.fetch(&query(2), rig.moment()), code(ErrorCode::LeaseExpired));
    assert_eq!(rig.replica.earliest(None, rig.moment()), code(ErrorCode::LeaseExpired));
}

/// The reader has followed this leader's successor to offset 30 in epoch 6, and comes back because of stale metadata.
#[test]
fn without_the_lease_a_reader_that_is_ahead_is_sent_to_look_for_the_leader() {
    let mut rig = new_leader();
    let ask = |offset, epoch| FetchQuery { last_fetched_epoch: Some(LeaderEpoch(epoch)), ..query(offset) };
    let end_of = |rig: &Rig, epoch| rig.replica.epoch_end(LeaderEpoch(epoch), None, None, rig.moment());
    assert_eq!(end_of(&rig, 6), Ok(None));

    rig.lease = Lease { valid_from: 0, valid_until: 0, grace_until: rig.now + 1 };
    for ahead in [query(30), ask(30, 6), ask(15, 6)] {
        assert_eq!(rig.replica.fetch(&ahead, rig.moment()), code(ErrorCode::LeaseExpired), "{ahead:?}");
    }
    assert_eq!(end_of(&rig, 6), Err(ReadRefusal::Code(ErrorCode::LeaseExpired)));

    // A successor would say the same about the past.
    assert_eq!(rig.replica.fetch(&query(1), rig.moment()), code(ErrorCode::OffsetOutOfRange));
    let diverged = Err(ReadRefusal::Diverged { epoch: Some(LeaderEpoch(1)), end: 12 });
    assert_eq!(rig.replica.fetch(&ask(15, 1), rig.moment()), diverged);
    assert_eq!(end_of(&rig, 1), Ok(Some((LeaderEpoch(1), 12))));
}

#[test]
fn requests_with_an_older_or_newer_leader_epoch_are_refused() {
    let rig = new_leader();
    let ask = |epoch| FetchQuery { leader_epoch: Some(LeaderEpoch(epoch)), ..query(2) };
    assert_eq!(rig.replica.fetch(&ask(4), rig.moment()), code(ErrorCode::FencedLeaderEpoch));
    assert_eq!(rig.replica.fetch(&ask(5), rig.moment()), Ok(10));
    assert_eq!(rig.replica.fetch(&ask(6), rig.moment()), code(ErrorCode::UnknownLeaderEpoch));
}

#[test]
fn a_divergence_is_found_in_epochs_whose_records_are_deleted() {
    let mut log = Rig::log(&[(0, 10, 1), (10, 13, 3), (13, 30, 4)]);
    log.start = 15;
    log.epochs.trim_head(15);
    let mut rig = Rig::over(log, 30);
    rig.assign(PartitionView { leader_epoch: LeaderEpoch(5), ..view() });
    let fetch = |offset| {
        rig.replica.fetch(&FetchQuery { last_fetched_epoch: Some(LeaderEpoch(1)), ..query(offset) }, rig.moment())
    };
    for offset in [11, 13, 20] {
        assert_eq!(fetch(offset), Err(ReadRefusal::Diverged { epoch: Some(LeaderEpoch(1)), end: 10 }), "{offset}");
    }
    assert_eq!(fetch(10), code(ErrorCode::OffsetOutOfRange));
}

#[test]
fn a_reader_with_another_history_is_told_where_it_differs() {
    let rig = new_leader();
    let ask = |offset, epoch| FetchQuery { last_fetched_epoch: Some(LeaderEpoch(epoch)), ..query(offset) };
    assert_eq!(rig.replica.fetch(&ask(9, 1), rig.moment()), Ok(10));
    let diverged = |epoch, end| Err(ReadRefusal::Diverged { epoch: Some(LeaderEpoch(epoch)), end });
    assert_eq!(rig.replica.fetch(&ask(15, 1), rig.moment()), diverged(1, 12));
    assert_eq!(rig.replica.fetch(&ask(16, 2), rig.moment()), diverged(1, 12));
    assert_eq!(rig.replica.fetch(&ask(25, 3), rig.moment()), diverged(3, 20));
}

/// In epoch 2, another leader committed other records at offsets 50 to 199. Then an unclean election made this replica
/// leader.
#[test]
fn a_reader_of_an_epoch_that_the_log_never_had_is_told_even_if_the_log_is_as_long() {
    let mut rig = Rig::over(Rig::log(&[(0, 50, 1), (50, 200, 1)]), 50);
    let alone = [ME].into();
    rig.assign(PartitionView { leader_epoch: LeaderEpoch(3), isr: alone, ..view() });
    let at = |offset, epoch| FetchQuery { last_fetched_epoch: Some(LeaderEpoch(epoch)), ..query(offset) };
    let diverged = Err(ReadRefusal::Diverged { epoch: Some(LeaderEpoch(1)), end: 200 });
    assert_eq!(rig.replica.fetch(&at(200, 2), rig.moment()), diverged);
    assert_eq!(rig.replica.fetch(&at(120, 2), rig.moment()), diverged, "it has read other records");
    assert_ne!(rig.replica.fetch(&at(200, 1), rig.moment()), diverged);
}

#[test]
fn only_leaders_are_read() {
    let mut rig = new_leader();
    rig.assign(PartitionView { partition_epoch: PartitionEpoch(2), ..following(TWO, 6) });
    assert_eq!(rig.replica.fetch(&query(2), rig.moment()), code(ErrorCode::NotLeader));
    let nobody =
        PartitionView { leader: None, leader_epoch: LeaderEpoch(7), partition_epoch: PartitionEpoch(3), ..view() };
    rig.assign(nobody);
    assert_eq!(rig.replica.latest(None, rig.moment()), code(ErrorCode::LeaderNotAvailable));
}

#[test]
fn without_a_checkpoint_the_high_watermark_is_the_log_start_until_the_isr_reports() {
    let facts: RecoveredLog = Rig::log(&[(2, 12, 1), (12, 20, 3)]);
    let mut rig = Rig::over(facts, 0);
    rig.assign(PartitionView { leader_epoch: LeaderEpoch(5), ..view() });
    assert_eq!(rig.replica.high_watermark(), 2);
    rig.subscribe(TWO, 1, 20, Some(3));
    rig.subscribe(THREE, 1, 20, Some(3));
    assert_eq!(rig.replica.high_watermark(), 20);
}

/// A read that followers may answer, too.
fn nearby(offset: u64) -> FetchQuery {
    FetchQuery { from_replica: true, ..query(offset) }
}

/// A follower in the ISR, in epoch 5, with the offsets 2 to 19 and a high watermark of 10.
fn follower() -> (Rig, SubscriptionId) {
    let mut rig = Rig::over(Rig::log(&[(2, 12, 1), (12, 20, 3)]), 10);
    let effects = rig.assign(following(TWO, 5));
    (rig, subscribed(&effects).expect("it subscribes").subscription)
}

#[test]
fn a_follower_in_the_isr_serves_what_is_below_its_own_high_watermark() {
    let (mut rig, subscription) = follower();
    let not_available = code(ErrorCode::OffsetNotAvailable);
    for (offset, expected) in
        [(2, Ok(10)), (9, Ok(10)), (10, Ok(10)), (20, Ok(20)), (1, not_available), (21, not_available)]
    {
        assert_eq!(rig.replica.fetch(&nearby(offset), rig.moment()), expected, "offset {offset}");
    }
    assert_eq!(rig.replica.fetch(&query(2), rig.moment()), code(ErrorCode::NotLeader), "only who asks for it");
    let (leader_epoch, high_watermark) = (LeaderEpoch(5), Some(20));
    let answer = ToFollower::Started { leader_epoch, from: 20, high_watermark, log_start: 2 };
    rig.step(Input::Answered { subscription, answer });
    assert_eq!(rig.replica.fetch(&nearby(2), rig.moment()), Ok(20));
}

#[test]
fn a_follower_serves_nothing_without_its_lease_or_outside_of_the_isr() {
    let (mut rig, _) = follower();
    let lease = rig.lease;
    rig.lease = Lease { valid_until: rig.now, ..lease };
    assert_eq!(rig.replica.fetch(&nearby(2), rig.moment()), code(ErrorCode::NotLeader));
    rig.lease = lease;
    assert_eq!(rig.replica.fetch(&nearby(2), rig.moment()), Ok(10));
    rig.assign(PartitionView { partition_epoch: PartitionEpoch(2), isr: [TWO, THREE].into(), ..following(TWO, 5) });
    assert_eq!(rig.replica.fetch(&nearby(2), rig.moment()), code(ErrorCode::NotLeader));
}

#[test]
fn a_follower_leaves_it_to_the_leader_to_call_a_history_wrong() {
    let (rig, _) = follower();
    let ask = |offset, epoch| FetchQuery { last_fetched_epoch: Some(LeaderEpoch(epoch)), ..nearby(offset) };
    assert_eq!(rig.replica.fetch(&ask(9, 1), rig.moment()), Ok(10));
    assert_eq!(rig.replica.fetch(&ask(9, 2), rig.moment()), code(ErrorCode::OffsetNotAvailable));
    assert_eq!(rig.replica.fetch(&ask(15, 4), rig.moment()), Ok(15), "its own log may be the one to be cut: wait");
    let known = |epoch| FetchQuery { leader_epoch: Some(LeaderEpoch(epoch)), ..nearby(2) };
    assert_eq!(rig.replica.fetch(&known(4), rig.moment()), code(ErrorCode::FencedLeaderEpoch));
    assert_eq!(rig.replica.fetch(&known(6), rig.moment()), code(ErrorCode::UnknownLeaderEpoch));
}

#[test]
fn a_client_learns_where_an_epoch_ends() {
    let rig = new_leader();
    let end = |rig: &Rig, epoch| rig.replica.epoch_end(LeaderEpoch(epoch), None, None, rig.moment());
    let cases = [(0, (0, 2)), (1, (1, 12)), (2, (1, 12)), (3, (3, 20)), (5, (3, 20))];
    for (epoch, (found, ends)) in cases {
        assert_eq!(end(&rig, epoch), Ok(Some((LeaderEpoch(found), ends))), "epoch {epoch}");
    }
    assert_eq!(end(&rig, 6), Ok(None), "nobody has led in it");
    assert_eq!(end(&Rig::leader(), 1), Ok(Some((LeaderEpoch(1), 0))), "an empty log contradicts nobody");
    let fenced = rig.replica.epoch_end(LeaderEpoch(1), Some(LeaderEpoch(4)), None, rig.moment());
    assert_eq!(fenced, Err(ReadRefusal::Code(ErrorCode::FencedLeaderEpoch)));
}
