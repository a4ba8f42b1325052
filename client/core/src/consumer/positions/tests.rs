//! Which records a consumer returns, and what it asks for, whatever brokers answer.

use super::*;
use proptest::prelude::*;
use protocol::batch::{BatchBuilder, Compression, stamp};

const TOPIC: Uuid = Uuid::from_u128(7);

pub(in crate::consumer) fn settings() -> Settings {
    Settings {
        partition_bytes: 300,
        queued_bytes: 1_000,
        reset: OffsetReset::None,
        check_crcs: true,
        backoff: Backoff { first_ms: 10, max_ms: 100 },
    }
}

fn positions() -> Positions {
    Positions::new(settings(), 1)
}

fn key(partition: u32) -> Key {
    Key { topic: "t".into(), partition }
}

/// A batch of offsets `from..to` under `epoch`, each with its offset as value.
fn batch(from: u64, to: u64, epoch: u32) -> Vec<u8> {
    let mut builder = BatchBuilder::new(Compression::None);
    for offset in from..to {
        builder.push(0, None, Some(offset.to_string().as_bytes()), &[]).unwrap();
    }
    let mut bytes = builder.build().unwrap();
    stamp(&mut bytes, from, epoch);
    bytes
}

fn marks(end: u64) -> Marks {
    Marks { high_watermark: Some(end), log_start: 0 }
}

fn offsets(positions: &mut Positions) -> Vec<u64> {
    std::iter::from_fn(|| positions.take_next()).map(|r| r.unwrap().offset).collect()
}

fn only_work(positions: &Positions, now: Millis) -> Work {
    let work = positions.work(now);
    assert_eq!(work.len(), 1, "{work:?}");
    work[0].clone()
}

#[test]
fn a_starting_point_is_looked_up_and_then_fetched_from_with_the_last_epoch() {
    let mut positions = positions();
    positions.seek(key(0), Start::Earliest);
    let work = only_work(&positions, 0);
    assert_eq!(work.ask, Ask::Offset(Start::Earliest));
    assert_eq!(positions.position(&key(0)), None);
    positions.asked(&work, TOPIC);
    assert!(positions.work(0).is_empty(), "one request at a time");
    positions.resolved(&work, Some(5));
    let work = only_work(&positions, 0);
    assert_eq!(work.ask, Ask::Records { offset: 5, last_epoch: None });
    positions.asked(&work, TOPIC);
    positions.fetched(&work, [batch(0, 8, 2), batch(8, 9, 3)].concat().into(), marks(9));
    assert_eq!(only_work(&positions, 0).ask, Ask::Records { offset: 9, last_epoch: Some(3) });
    assert_eq!(offsets(&mut positions), [5, 6, 7, 8], "records before the position are left out");
    assert_eq!(positions.position(&key(0)), Some(9));
    assert_eq!(positions.marks(&key(0)), Some(marks(9)));
}

#[test]
fn the_epoch_before_a_starting_point_is_fetched_with_and_committed() {
    let (mut positions, end) = (positions(), Reached { offset: 5, epoch: Some(2) });
    positions.seek(key(0), Start::Latest);
    let work = only_work(&positions, 0);
    positions.resolved_at(&work, Some(end));
    assert_eq!(only_work(&positions, 0).ask, Ask::Records { offset: 5, last_epoch: Some(2) });
    assert_eq!(positions.reached(&key(0)), Some(end));
}

#[test]
fn a_time_starts_at_an_end_only_if_the_same_leader_has_no_such_record_afterwards() {
    let (mut positions, time) = (positions(), Start::Time(7));
    positions.seek(key(0), time);
    let end = |offset| Some(Reached { offset, epoch: Some(1) });
    let lookups =
        [(time, 1, None), (Start::Latest, 1, end(9)), (time, 2, None), (Start::Latest, 2, end(5)), (time, 2, None)];
    for (start, leader_epoch, found) in lookups {
        assert_eq!(positions.position(&key(0)), None);
        let work = only_work(&positions, 0);
        assert_eq!(work.ask, Ask::Offset(start));
        positions.note_leader_epoch(&work, leader_epoch);
        positions.resolved_at(&work, found);
    }
    assert_eq!(only_work(&positions, 0).ask, Ask::Records { offset: 5, last_epoch: Some(1) });
}

#[test]
fn a_revoked_partition_is_looked_up_but_not_fetched() {
    let mut positions = positions();
    positions.seek(key(0), Start::Earliest);
    positions.revoke(&key(0));
    positions.resolved(&only_work(&positions, 0), Some(5));
    assert_eq!(positions.position(&key(0)), Some(5));
    assert!(positions.work(0).is_empty());
    positions.seek(key(0), Start::Offset(3));
    assert!(positions.work(0).is_empty(), "a seek does not undo the revocation");
}

#[test]
fn a_named_position_takes_the_epoch_before_it_from_a_lookup() {
    let mut positions = positions();
    positions.seek(key(0), Start::Offset(5));
    let work = only_work(&positions, 0);
    let at = |epoch| Some(Reached { offset: 5, epoch });
    for (before, epoch) in [(Before::Unanswered, None), (Before::Epoch(2), Some(2))] {
        positions.fetched(&work, Bytes::new(), marks(5));
        assert_eq!(positions.epoch_lookup(&work).as_ref(), Some(&work));
        assert_eq!(positions.epoch_lookup(&work), None, "one lookup at a time");
        positions.looked_up(&work, before, 0, 0);
        assert_eq!(positions.reached(&key(0)), at(epoch));
    }
    assert_eq!(only_work(&positions, 0).ask, Ask::Records { offset: 5, last_epoch: Some(2) });

    positions.seek(key(0), Start::Offset(5));
    positions.looked_up(&work, Before::Epoch(2), 0, 0);
    assert_eq!(positions.reached(&key(0)), at(None), "an answer from before the seek");
    let work = only_work(&positions, 0);
    positions.fetched(&work, Bytes::new(), marks(5));
    assert!(positions.epoch_lookup(&work).is_some());
    positions.looked_up(&work, Before::Gap { next_epoch: 3 }, 0, 0);
    assert_eq!(positions.epoch_lookup(&work), None, "the record is gone, so nobody is asked again");
}

#[test]
fn a_lookup_does_not_replace_the_epoch_of_a_batch_that_has_overtaken_it() {
    let mut positions = positions();
    positions.seek(key(0), Start::Latest);
    let work = only_work(&positions, 0);
    positions.resolved(&work, Some(5));
    let lookup = positions.epoch_lookup(&work).expect("the answer has named no epoch");
    positions.fetched(&only_work(&positions, 0), batch(5, 7, 3).into(), marks(7));
    positions.looked_up(&lookup, Before::Epoch(2), 0, 0);
    assert_eq!(only_work(&positions, 0).ask, Ask::Records { offset: 7, last_epoch: Some(3) });
}

#[test]
fn the_first_fetch_from_a_named_offset_does_not_wait() {
    let mut positions = positions();
    positions.seek(key(0), Start::Offset(5));
    let work = only_work(&positions, 0);
    assert!(positions.is_unconfirmed(&work));
    positions.fetched(&work, Bytes::new(), marks(5));
    assert!(!positions.is_unconfirmed(&work));
}

/// The leader in epoch 2 has had offset 40 in its log, and has given this answer to the lookup, if any.
fn at_40_without_epoch(before: Option<Before>) -> (Positions, Work) {
    let mut positions = Positions::new(Settings { reset: OffsetReset::Latest, ..settings() }, 1);
    positions.seek(key(0), Start::Offset(40));
    let work = only_work(&positions, 0);
    positions.note_leader_epoch(&work, 2);
    positions.fetched(&work, Bytes::new(), marks(40));
    assert_eq!(positions.epoch_lookup(&work).as_ref(), Some(&work));
    if let Some(before) = before {
        positions.looked_up(&work, before, 2, 0);
    }
    positions.note_leader_epoch(&work, 3);
    (positions, work)
}

/// The log starts at the position. Its leader names no epoch, and has not shown that it is empty.
const BARE_START: Before = Before::LogStart { next_epoch: None };
const WITHOUT_EPOCH: [Option<Before>; 3] = [None, Some(Before::Unanswered), Some(BARE_START)];

const LOST: Option<Mismatch> = Some(Mismatch::Lost);
const UNPROVEN: Option<Mismatch> = Some(Mismatch::Unproven);

/// Why the partition has stopped at offset 40, if it has. It must have no record to return.
fn stop_at_40(positions: &mut Positions) -> Option<Mismatch> {
    match positions.take_next()? {
        Err(Error::LogTruncated { offset: 40, diverged_at: None, .. }) => LOST,
        Err(Error::StartUnverified { offset: 40, .. }) => UNPROVEN,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_new_leader_has_to_show_what_precedes_a_position_without_an_epoch() {
    let gap = |next_epoch| Before::Gap { next_epoch };
    let kept = [Before::Epoch(2), gap(2), BARE_START, Before::Empty, Before::LogStart { next_epoch: Some(3) }];
    let stopped = [(Before::Epoch(3), LOST), (gap(3), UNPROVEN), (Before::Deleted(3), LOST)];
    for (before, stop) in kept.map(|it| (it, None)).into_iter().chain(stopped) {
        for first in WITHOUT_EPOCH {
            let (mut positions, work) = at_40_without_epoch(first);
            for answer in [Before::Unanswered, before] {
                positions.fetched(&only_work(&positions, LEADERLESS_PAUSE_MS), batch(40, 42, 3).into(), marks(42));
                assert!(positions.take_next().is_none() && positions.work(0).is_empty(), "it checks first");
                assert_eq!(positions.epoch_lookup(&work).as_ref(), Some(&work));
                positions.looked_up(&work, answer, 3, 0);
            }
            assert_eq!(stop_at_40(&mut positions), stop, "{first:?}, {before:?}");
            if stop.is_none() {
                positions.fetched(&only_work(&positions, 0), batch(40, 42, 3).into(), marks(42));
                assert_eq!(offsets(&mut positions), [40, 41]);
            }
        }
    }
}

#[test]
fn an_earlier_epoch_at_a_new_leader_stops_a_named_offset_unless_its_log_starts_there() {
    for (before, stop) in
        [(Before::Epoch(1), UNPROVEN), (Before::Gap { next_epoch: 1 }, UNPROVEN), (Before::Deleted(1), None)]
    {
        for first in WITHOUT_EPOCH {
            let (mut positions, work) = at_40_without_epoch(first);
            positions.fetched(&work, batch(40, 42, 3).into(), marks(42));
            assert_eq!(positions.epoch_lookup(&work).as_ref(), Some(&work));
            positions.looked_up(&work, before, 3, 0);
            assert_eq!(stop_at_40(&mut positions), stop, "{first:?}, {before:?}");
        }
    }
}

const WITH_NEXT_EPOCH: [Before; 2] = [Before::Gap { next_epoch: 2 }, Before::LogStart { next_epoch: Some(2) }];

#[test]
fn a_leader_without_the_epoch_of_the_next_record_cannot_prove_what_precedes_it() {
    for first in WITH_NEXT_EPOCH {
        for (end, stop) in [(45, UNPROVEN), (40, UNPROVEN), (39, LOST)] {
            let (mut positions, _) = at_40_without_epoch(Some(first));
            let work = only_work(&positions, 0);
            assert_eq!(work.ask, Ask::Records { offset: 40, last_epoch: Some(2) });
            // The next leader has records of epoch 1 up to this end.
            let error = ApiError::bad(ErrorCode::OffsetOutOfRange, "last_fetched_epoch", 1, end);
            positions.failed(&work, error, Some(marks(45)), "b", 0);
            assert_eq!(stop_at_40(&mut positions), stop, "{first:?}, {end}");
        }
    }
}

#[test]
fn a_leader_whose_log_starts_at_the_position_does_not_need_the_epoch_of_the_next_record() {
    for first in WITH_NEXT_EPOCH {
        let (mut positions, _) = at_40_without_epoch(Some(first));
        // A failover has lost the records of epoch 2. The new owner has deleted those before them.
        let error = ApiError::bad(ErrorCode::OffsetOutOfRange, "last_fetched_epoch", 1, 40);
        let log = Marks { high_watermark: Some(42), log_start: 40 };
        positions.failed(&only_work(&positions, 0), error, Some(log), "b", 0);
        assert!(positions.take_next().is_none(), "{first:?}");
        positions.unblock_all();
        let work = only_work(&positions, 0);
        assert_eq!(work.ask, Ask::Records { offset: 40, last_epoch: None });
        positions.fetched(&work, batch(40, 42, 3).into(), log);
        assert_eq!(offsets(&mut positions), [40, 41]);
    }
}

#[test]
fn a_mirror_without_the_epoch_of_the_next_record_is_awaited_only_while_it_has_nothing_to_return() {
    let refused_with = |first, high_watermark, log_start| {
        let (mut positions, _) = at_40_without_epoch(Some(first));
        let error = ApiError::new(ErrorCode::OffsetNotAvailable, "not copied yet");
        positions.failed(&only_work(&positions, 0), error, Some(Marks { high_watermark, log_start }), "b", 0);
        positions.unblock_all();
        positions
    };
    for first in WITH_NEXT_EPOCH {
        for end in [None, Some(30), Some(40)] {
            let positions = refused_with(first, end, 0);
            assert_eq!(only_work(&positions, 0).ask, Ask::Records { offset: 40, last_epoch: Some(2) });
        }
        assert_eq!(stop_at_40(&mut refused_with(first, Some(42), 0)), UNPROVEN, "{first:?}");
        let mut positions = refused_with(first, Some(42), 40);
        let work = only_work(&positions, 0);
        assert_eq!(work.ask, Ask::Records { offset: 40, last_epoch: None });
        positions.fetched(&work, batch(40, 42, 1).into(), Marks { high_watermark: Some(42), log_start: 40 });
        assert_eq!(offsets(&mut positions), [40, 41]);
    }
}

#[test]
fn the_successor_of_an_empty_log_may_have_older_records_only_before_the_position() {
    for (before, next, stop) in [(1, 2, None), (1, 3, None), (2, 3, None), (1, 1, UNPROVEN), (3, 3, LOST)] {
        let (mut positions, work) = at_40_without_epoch(Some(Before::Empty));
        positions.fetched(&work, Bytes::new(), marks(42));
        assert_eq!(positions.epoch_lookup(&work).as_ref(), Some(&work));
        positions.looked_up(&work, Before::Epoch(before), 3, 0);
        for work in positions.work(0) {
            positions.fetched(&work, batch(40, 42, next).into(), marks(42));
        }
        if stop.is_some() {
            assert_eq!(stop_at_40(&mut positions), stop, "{before}, {next}");
        } else {
            assert_eq!(offsets(&mut positions), [40, 41], "{before}, {next}");
        }
    }
}

#[test]
fn an_empty_mirror_needs_no_lookup_and_may_yet_copy_records_of_earlier_epochs() {
    let mut positions = positions();
    positions.seek(key(0), Start::Earliest);
    let work = only_work(&positions, 0);
    positions.note_leader_epoch(&work, 2);
    positions.resolved(&work, Some(40));
    positions.note_bounds(&work, Marks { high_watermark: Some(40), log_start: 40 });
    assert_eq!(positions.epoch_lookup(&work), None);
    let log = Marks { high_watermark: Some(42), log_start: 40 };
    positions.fetched(&only_work(&positions, 0), batch(40, 42, 1).into(), log);
    assert_eq!(offsets(&mut positions), [40, 41]);
}

#[test]
fn the_epoch_of_the_next_record_is_not_taken_for_that_of_the_one_before() {
    for first in WITH_NEXT_EPOCH {
        let (mut positions, _) = at_40_without_epoch(Some(first));
        assert_eq!(positions.reached(&key(0)), Some(Reached { offset: 40, epoch: None }));
        // After a clean election, the leader has compacted less.
        let work = only_work(&positions, 0);
        positions.fetched(&work, batch(40, 42, 1).into(), marks(50));
        assert_eq!(positions.epoch_lookup(&work), None);
        assert_eq!(offsets(&mut positions), [40, 41]);
        assert_eq!(only_work(&positions, 0).ask, Ask::Records { offset: 42, last_epoch: Some(1) });
    }
}

#[test]
fn a_new_leader_may_still_have_records_before_the_earliest_one_of_its_predecessor() {
    let mut positions = positions();
    positions.seek(key(0), Start::Earliest);
    let work = only_work(&positions, 0);
    positions.note_leader_epoch(&work, 2);
    positions.resolved(&work, Some(40));
    let lookup = positions.epoch_lookup(&work).expect("the answer has named no epoch");
    positions.looked_up(&lookup, Before::LogStart { next_epoch: Some(1) }, 2, 0);
    let work = only_work(&positions, 0);
    assert_eq!(work.ask, Ask::Records { offset: 40, last_epoch: Some(1) });
    positions.note_leader_epoch(&work, 3);
    positions.fetched(&work, batch(40, 42, 1).into(), marks(42));
    assert_eq!(offsets(&mut positions), [40, 41]);
}

/// The first fetch for offset 40 is under way to the leader in epoch 2.
fn looking_back_from_40() -> (Positions, Work) {
    let mut positions = positions();
    positions.seek(key(0), Start::Offset(40));
    let work = only_work(&positions, 0);
    positions.asked(&work, TOPIC);
    positions.note_leader_epoch(&work, 2);
    assert!(positions.begin_look_back(&work));
    (positions, work)
}

#[test]
fn the_first_answer_for_a_named_offset_brings_the_epoch_before_it() {
    let mut damaged = batch(30, 40, 1);
    *damaged.last_mut().unwrap() ^= 1;
    let mut cut = [batch(30, 40, 1), batch(40, 42, 2)].concat();
    cut.pop();
    for bytes in [batch(30, 40, 1), damaged, cut] {
        let (mut positions, work) = looking_back_from_40();
        positions.fetched(&work, bytes.into(), marks(42));
        assert!(positions.take_next().is_none());
        assert_eq!(positions.reached(&key(0)), Some(Reached { offset: 40, epoch: Some(1) }));
        assert_eq!(positions.epoch_lookup(&work), None);
        assert_eq!(only_work(&positions, 0).ask, Ask::Records { offset: 40, last_epoch: Some(1) });
    }
    let (mut positions, work) = looking_back_from_40();
    positions.fetched(&work, [batch(30, 40, 1), batch(40, 42, 2)].concat().into(), marks(42));
    assert_eq!(offsets(&mut positions), [40, 41]);
}

/// The leader in epoch 2 has refused to look back, since its log starts at 40. The work is the request for its log start.
fn asking_for_log_start_at_40() -> (Positions, Work) {
    let (mut positions, work) = looking_back_from_40();
    let log = Marks { high_watermark: Some(42), log_start: 40 };
    positions.failed(&work, ApiError::new(ErrorCode::OffsetOutOfRange, "outside"), Some(log), "b", 0);
    assert!(positions.take_next().is_none());
    assert_eq!(positions.position(&key(0)), Some(40));
    let work = only_work(&positions, 0);
    assert_eq!(work.ask, Ask::Offset(Start::Earliest));
    assert!(positions.asked(&work, TOPIC) && !positions.begin_look_back(&work));
    (positions, work)
}

#[test]
fn other_records_from_no_later_epoch_before_a_named_log_start_are_a_loss() {
    let (mut positions, work) = asking_for_log_start_at_40();
    positions.resolved_at(&work, Some(Reached { offset: 40, epoch: Some(2) }));
    let work = only_work(&positions, 0);
    assert_eq!(work.ask, Ask::Records { offset: 40, last_epoch: Some(2) });
    // The next leader has records of epoch 1 up to offset 45, which a mere bound would let pass.
    positions.note_leader_epoch(&work, 3);
    let mut error = ApiError::new(ErrorCode::OffsetOutOfRange, "the logs diverge");
    (error.field, error.limit) = ("last_fetched_epoch".to_owned(), "45".to_owned());
    positions.failed(&work, error, Some(marks(45)), "b", 0);
    assert!(matches!(positions.take_next(), Some(Err(Error::LogTruncated { offset: 40, .. }))));
}

#[test]
fn a_clean_election_right_after_the_answer_for_a_named_log_start_is_no_loss() {
    let (mut positions, work) = asking_for_log_start_at_40();
    let start = Reached { offset: 40, epoch: Some(1) };
    positions.resolved_at(&work, Some(start));
    assert_eq!(positions.reached(&key(0)), Some(start));
    assert_eq!(positions.epoch_lookup(&work), None, "there is no later answer that an election could prevent");
    let work = only_work(&positions, 0);
    positions.note_leader_epoch(&work, 3);
    positions.fetched(&work, batch(40, 42, 3).into(), marks(42));
    assert_eq!(offsets(&mut positions), [40, 41]);
}

#[test]
fn the_next_leader_is_asked_for_the_log_start_if_the_first_one_does_not_answer() {
    let (mut positions, work) = asking_for_log_start_at_40();
    assert_eq!(positions.failed(&work, ApiError::new(ErrorCode::NotLeader, "replaced"), None, "b", 0), After::Refresh);
    positions.unblock_all();
    assert_eq!(only_work(&positions, 0), work);
    positions.note_leader_epoch(&work, 3);
    positions.resolved_at(&work, Some(Reached { offset: 40, epoch: Some(1) }));
    assert!(positions.take_next().is_none());
    assert_eq!(only_work(&positions, 0).ask, Ask::Records { offset: 40, last_epoch: Some(1) });
}

#[test]
fn another_log_start_neither_moves_nor_confirms_a_named_offset() {
    let at = |offset| Some(Reached { offset, epoch: Some(1) });
    for found in [at(30), at(50), None] {
        let (mut positions, work) = asking_for_log_start_at_40();
        positions.resolved_at(&work, found);
        assert_eq!(positions.reached(&key(0)), Some(Reached { offset: 40, epoch: None }));
        let work = only_work(&positions, 0);
        assert_eq!(work.ask, Ask::Records { offset: 40, last_epoch: None });
        assert!(positions.is_unconfirmed(&work));
        assert!(!positions.begin_look_back(&work), "this leader was asked already");
        positions.note_leader_epoch(&work, 3);
        assert!(positions.begin_look_back(&work));
    }
}

#[test]
fn a_fetch_looks_back_again_after_an_error_that_passes() {
    for (code, again) in [(ErrorCode::OffsetNotAvailable, true), (ErrorCode::LogDamaged, false)] {
        let (mut positions, work) = looking_back_from_40();
        positions.failed(&work, ApiError::new(code, "refused"), None, "b", 0);
        assert_eq!(positions.begin_look_back(&work), again, "{code:?}");
    }
}

#[test]
fn records_before_a_named_log_start_without_an_epoch_stop_it_unless_the_first_leader_wrote_them() {
    for (before, stop) in [(Before::Epoch(1), UNPROVEN), (BARE_START, None), (Before::Epoch(2), None)] {
        let (mut positions, work) = asking_for_log_start_at_40();
        positions.resolved(&work, Some(40));
        let work = only_work(&positions, 0);
        positions.note_leader_epoch(&work, 3);
        positions.fetched(&work, Bytes::new(), marks(40));
        assert_eq!(positions.epoch_lookup(&work).as_ref(), Some(&work));
        positions.looked_up(&work, before, 3, 0);
        assert_eq!(stop_at_40(&mut positions), stop, "{before:?}");
    }
}

#[test]
fn the_log_start_of_one_leader_says_nothing_about_the_next() {
    let (mut positions, work) = asking_for_log_start_at_40();
    positions.note_leader_epoch(&work, 3);
    positions.resolved(&work, Some(30));
    let work = only_work(&positions, 0);
    assert!(positions.begin_look_back(&work));
    positions.fetched(&work, Bytes::new(), marks(40));
    assert_eq!(positions.epoch_lookup(&work).as_ref(), Some(&work));
    positions.looked_up(&work, Before::Epoch(1), 4, 0);
    assert_eq!(stop_at_40(&mut positions), UNPROVEN);
}

#[test]
fn looking_back_does_not_confirm_a_position_just_past_the_end() {
    let (mut positions, work) = looking_back_from_40();
    positions.fetched(&work, Bytes::new(), marks(39));
    assert!(!positions.begin_look_back(&work));
    positions.failed(&work, ApiError::new(ErrorCode::OffsetOutOfRange, "outside"), Some(marks(39)), "b", 0);
    assert!(matches!(positions.take_next(), Some(Err(Error::OffsetOutOfRange { offset: 40, .. }))));
}

#[test]
fn a_mirror_that_shows_a_later_epoch_than_the_routing_is_checked_like_a_new_leader() {
    let (mut positions, work) = at_40_without_epoch(Some(BARE_START));
    positions.note_leader_epoch(&work, 2);
    positions.note_shown_epoch(&work, 3);
    positions.fetched(&work, batch(40, 42, 3).into(), marks(42));
    assert_eq!(positions.epoch_lookup(&work).as_ref(), Some(&work));
    positions.looked_up(&work, Before::Epoch(3), 3, 0);
    assert_eq!(stop_at_40(&mut positions), LOST);
}

#[test]
fn records_of_the_epoch_that_a_mirror_has_shown_are_no_loss_when_the_routing_catches_up() {
    let mut positions = positions();
    positions.seek(key(0), Start::Offset(40));
    let work = only_work(&positions, 0);
    positions.note_leader_epoch(&work, 2);
    positions.note_shown_epoch(&work, 3);
    positions.fetched(&work, Bytes::new(), marks(40));
    assert_eq!(positions.epoch_lookup(&work).as_ref(), Some(&work));
    positions.looked_up(&work, Before::Epoch(3), 3, 0);
    assert_eq!(only_work(&positions, 0).ask, Ask::Records { offset: 40, last_epoch: Some(3) });
}

#[test]
fn a_log_that_ends_before_a_position_that_its_predecessor_had_is_no_reason_for_a_reset() {
    for first in WITHOUT_EPOCH {
        let (mut positions, work) = at_40_without_epoch(first);
        positions.failed(&work, ApiError::new(ErrorCode::OffsetOutOfRange, "outside"), Some(marks(20)), "broker 2", 0);
        assert_eq!(stop_at_40(&mut positions), LOST, "{first:?}");
    }
}

#[test]
fn a_fetch_that_is_under_way_when_the_epoch_is_found_is_repeated_with_it_at_a_new_leader() {
    let (mut positions, work) = at_40_without_epoch(None);
    positions.asked(&work, TOPIC);
    positions.looked_up(&work, Before::Epoch(1), 2, 0);
    positions.fetched(&work, batch(40, 42, 3).into(), marks(42));
    assert!(positions.take_next().is_none());
    assert_eq!(only_work(&positions, 0).ask, Ask::Records { offset: 40, last_epoch: Some(1) });
}

#[test]
fn a_fetch_that_is_under_way_when_a_loss_is_found_returns_nothing() {
    let (mut positions, work) = at_40_without_epoch(None);
    positions.asked(&work, TOPIC);
    positions.looked_up(&work, Before::Epoch(3), 3, 0);
    positions.fetched(&work, batch(40, 42, 3).into(), marks(42));
    assert_eq!(stop_at_40(&mut positions), LOST);
    assert!(positions.take_next().is_none() && positions.work(0).is_empty());
}

#[test]
fn skipping_an_undecodable_batch_keeps_its_epoch() {
    for (offset, last_epoch) in [(8, Some(3)), (9, None)] {
        let (mut positions, before) = (positions(), Reached { offset: 5, epoch: Some(2) });
        positions.resume(key(0), before);
        positions.undecodable(&key(0), 8, Some(3), BatchError::Record { index: 0, what: "nonsense" });
        assert_eq!(positions.reached(&key(0)), Some(before));
        positions.seek(key(0), Start::Offset(offset));
        assert_eq!(only_work(&positions, 0).ask, Ask::Records { offset, last_epoch });
    }
}

#[test]
fn nothing_fetched_before_a_seek_is_returned_after_it() {
    let mut positions = positions();
    positions.seek(key(0), Start::Offset(0));
    let old = only_work(&positions, 0);
    positions.asked(&old, TOPIC);
    positions.fetched(&old, batch(0, 5, 1).into(), marks(20));
    assert_eq!(positions.take_next().unwrap().unwrap().offset, 0);
    positions.seek(key(0), Start::Offset(10));
    positions.fetched(&old, batch(5, 9, 1).into(), marks(20));
    positions.failed(&old, ApiError::new(ErrorCode::MessageTooLarge, "x"), None, "b", 0);
    assert!(offsets(&mut positions).is_empty());
    let new = only_work(&positions, 0);
    positions.fetched(&new, batch(10, 12, 1).into(), marks(20));
    assert_eq!(offsets(&mut positions), [10, 11]);
}

#[test]
fn a_full_queue_is_not_fetched_until_it_is_read() {
    let mut positions = positions();
    positions.seek(key(0), Start::Offset(0));
    let work = only_work(&positions, 0);
    positions.fetched(&work, [batch(0, 20, 1), batch(20, 40, 1)].concat().into(), marks(40));
    assert!(positions.work(0).is_empty());
    let (first, room) = positions.next_noting_room();
    assert!(first.unwrap().is_ok() && room, "the first batch has left its queue");
    assert_eq!(positions.work(0).len(), 1);
}

#[test]
fn partitions_take_turns_batch_by_batch() {
    let mut positions = positions();
    for partition in [0, 1, 2] {
        positions.seek(key(partition), Start::Offset(0));
    }
    for work in positions.work(0) {
        positions.fetched(&work, [batch(0, 2, 1), batch(2, 4, 1)].concat().into(), marks(4));
    }
    let order: Vec<u32> =
        std::iter::from_fn(|| positions.take_next()).map(|r| r.unwrap().partition).collect::<Vec<_>>();
    assert_eq!(order, [0, 0, 1, 1, 2, 2, 0, 0, 1, 1, 2, 2]);
}

#[test]
fn after_a_failure_a_partition_waits_stops_or_starts_over() {
    let mut positions = Positions::new(Settings { reset: OffsetReset::Earliest, ..settings() }, 1);
    positions.seek(key(0), Start::Offset(50));
    let work = only_work(&positions, 0);
    let mut fail = |code, marks, now| {
        let after = positions.failed(&work, ApiError::new(code, "x"), marks, "broker 1", now);
        (after, positions.next_event(), positions.take_next())
    };
    let (after, next, error) = fail(ErrorCode::NotLeader, None, 100);
    assert_eq!((after, error.is_none()), (After::Refresh, true));
    assert!(next.is_some_and(|at| (105..=110).contains(&at)));
    assert_eq!(fail(ErrorCode::OffsetNotAvailable, None, 200).0, After::Nothing);
    assert_eq!(fail(ErrorCode::Timeout, None, 300).0, After::Refresh, "no answer may mean a dead leader");
    let log_start = Marks { high_watermark: Some(90), log_start: 60 };
    assert!(fail(ErrorCode::OffsetOutOfRange, Some(log_start), 400).2.is_none());
    assert_eq!(only_work(&positions, 1_000).ask, Ask::Offset(Start::Earliest));
    positions.seek(key(0), Start::Offset(95));
    let work = only_work(&positions, 1_000);
    positions.failed(&work, ApiError::new(ErrorCode::OffsetOutOfRange, "x"), Some(log_start), "b", 1_000);
    assert!(matches!(positions.take_next(), Some(Err(Error::OffsetOutOfRange { offset: 95, .. }))));
    assert!(positions.work(u64::MAX).is_empty(), "it waits for a seek");
}

#[test]
fn records_fetched_before_a_gap_are_still_returned() {
    let mut positions = Positions::new(Settings { reset: OffsetReset::Earliest, ..settings() }, 1);
    positions.seek(key(0), Start::Offset(0));
    let work = only_work(&positions, 0);
    positions.asked(&work, TOPIC);
    positions.fetched(&work, [batch(0, 3, 1), batch(3, 5, 1)].concat().into(), marks(9));
    assert_eq!(positions.take_next().unwrap().unwrap().offset, 0);
    let work = only_work(&positions, 0);
    positions.asked(&work, TOPIC);
    let log_start = Marks { high_watermark: Some(90), log_start: 60 };
    positions.failed(&work, ApiError::new(ErrorCode::OffsetOutOfRange, "x"), Some(log_start), "b", 0);
    assert!(positions.take_skipped().is_empty(), "it is not known yet how many");
    let work = only_work(&positions, 1_000);
    positions.asked(&work, TOPIC);
    positions.resolved(&work, Some(61));
    let skipped = positions.take_skipped();
    assert_eq!((skipped.len(), skipped[0].from, skipped[0].to, skipped[0].records()), (1, 5, 61, 56));
    assert_eq!(offsets(&mut positions), [1, 2, 3, 4]);
    assert_eq!(positions.position(&key(0)), Some(61), "also if nothing more comes");
}

#[test]
fn a_report_of_skipped_records_says_how_many_were_deleted() {
    let skip = |reset, to| {
        let mut positions = Positions::new(Settings { reset, ..settings() }, 1);
        positions.seek(key(0), Start::Offset(5));
        let work = only_work(&positions, 0);
        positions.asked(&work, TOPIC);
        let log_start = Marks { high_watermark: Some(90), log_start: 60 };
        positions.failed(&work, ApiError::new(ErrorCode::OffsetOutOfRange, "x"), Some(log_start), "b", 0);
        let work = only_work(&positions, 1_000);
        positions.asked(&work, TOPIC);
        // A broker that no longer leads the partition does not state the bounds of its log.
        positions.failed(&work, ApiError::new(ErrorCode::NotLeader, "x"), Some(Marks::default()), "b", 1_000);
        let work = only_work(&positions, 2_000);
        positions.asked(&work, TOPIC);
        positions.resolved(&work, Some(to));
        positions.take_skipped().remove(0)
    };
    let latest = skip(OffsetReset::Latest, 90);
    assert_eq!((latest.records(), latest.deleted(), latest.passed_over()), (85, 55, 30));
    assert_eq!(
        latest.to_string(),
        "t/0: 55 records were deleted before they were read, and 30 existing ones are skipped (auto.offset.reset); \
         reading continues at offset 90 instead of 5"
    );
    let earliest = skip(OffsetReset::Earliest, 61);
    assert_eq!((earliest.records(), earliest.deleted(), earliest.passed_over()), (56, 56, 0));
    assert!(earliest.to_string().ends_with("before they were read; reading continues at offset 61 instead of 5"));
}

#[test]
fn a_partition_of_an_unknown_topic_stops_after_a_while() {
    let mut positions = positions();
    positions.seek(key(0), Start::Offset(0));
    let work = only_work(&positions, 0);
    let unknown = || ApiError::new(ErrorCode::UnknownTopic, "x");
    assert_eq!(positions.failed(&work, unknown(), None, "b", 1_000), After::Refresh);
    assert!(positions.take_next().is_none());
    positions.failed(&work, unknown(), None, "b", 1_000 + UNKNOWN_TOPIC_PATIENCE_MS);
    assert!(matches!(positions.take_next(), Some(Err(Error::Refused { .. }))));
}

#[test]
fn a_batch_that_cannot_be_read_stops_the_partition() {
    let mut positions = positions();
    positions.seek(key(0), Start::Offset(0));
    let work = only_work(&positions, 0);
    positions.fetched(&work, [batch(0, 2, 5), batch(2, 4, 4)].concat().into(), marks(4));
    assert_eq!(positions.take_next().unwrap().unwrap().offset, 0, "what came before is good");
    assert_eq!(positions.take_next().unwrap().unwrap().offset, 1);
    assert!(matches!(positions.take_next(), Some(Err(Error::Batch { .. }))), "the epoch falls");
    assert!(positions.work(u64::MAX).is_empty());

    positions.seek(key(0), Start::Offset(0));
    let work = only_work(&positions, 0);
    let mut cut = batch(0, 2, 1);
    cut.pop();
    positions.fetched(&work, cut.into(), marks(4));
    assert!(matches!(positions.take_next(), Some(Err(Error::Batch { .. }))), "cut off, and nothing before it");
}

#[test]
fn records_that_cannot_be_decoded_are_named_and_can_be_skipped() {
    let mut positions = positions();
    positions.seek(key(0), Start::Offset(0));
    let work = only_work(&positions, 0);
    let mut broken = batch(2, 5, 1);
    // The length of the first record. The checksum is not verified here.
    broken[61] = 0xff;
    positions.settings.check_crcs = false;
    positions.fetched(&work, [batch(0, 2, 1), broken, batch(5, 6, 1)].concat().into(), marks(6));
    assert_eq!([positions.take_next(), positions.take_next()].map(|next| next.unwrap().unwrap().offset), [0, 1]);
    let Some(Err(Error::Undecodable { topic, partition: 0, offset: 2, next: 5, .. })) = positions.take_next() else {
        panic!("it names what cannot be decoded")
    };
    assert_eq!(topic, "t");
    assert!(positions.work(u64::MAX).is_empty(), "it waits for a seek");
    positions.seek(key(0), Start::Offset(5));
    let work = only_work(&positions, 0);
    positions.fetched(&work, batch(5, 6, 1).into(), marks(6));
    assert_eq!(offsets(&mut positions), [5]);
}

#[test]
fn another_consumer_goes_on_where_one_has_stopped() {
    let mut positions = positions();
    positions.seek(key(0), Start::Offset(0));
    let work = only_work(&positions, 0);
    positions.asked(&work, TOPIC);
    positions.fetched(&work, [batch(0, 2, 1), batch(2, 5, 3)].concat().into(), marks(5));
    for offset in 0..3 {
        assert_eq!(positions.take_next().unwrap().unwrap().offset, offset);
    }
    positions.stop(&key(0));
    positions.fetched(&work, batch(5, 9, 3).into(), marks(9));
    assert!(positions.take_next().is_none() && positions.work(u64::MAX).is_empty());
    let reached = positions.reached(&key(0)).unwrap();
    assert_eq!(reached, Reached { offset: 3, epoch: Some(3) });
    let mut next = Positions::new(settings(), 1);
    next.resume(key(0), reached);
    assert_eq!(only_work(&next, 0).ask, Ask::Records { offset: 3, last_epoch: Some(3) });
}

#[derive(Debug, Clone)]
enum Step {
    Fetch(u32, u64, u64),
    Fail(u32, usize),
    Read(usize),
    Seek(u32, u64),
    Tick(u64),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (0_u32..2, 0_u64..5, 1_u64..30).prop_map(|(p, back, n)| Step::Fetch(p, back, n)),
        3 => (0_u32..2, 0_usize..ErrorCode::ALL.len()).prop_map(|(p, c)| Step::Fail(p, c)),
        6 => (1_usize..40).prop_map(Step::Read),
        1 => (0_u32..2, 0_u64..100).prop_map(|(p, o)| Step::Seek(p, o)),
        2 => (1_u64..200).prop_map(Step::Tick),
    ]
}

proptest! {
    /// Whatever answers and failures come, a partition returns n, n+1, n+2, ... from its last seek on, and in the end no bytes are queued.
    #[test]
    fn every_offset_is_returned_once_and_in_order(steps in prop::collection::vec(step(), 1..120)) {
        let mut positions = positions();
        let mut expected = [0_u64, 0];
        let mut now = 0;
        for partition in [0, 1] {
            positions.seek(key(partition), Start::Offset(0));
        }
        for step in steps {
            let work_of = |positions: &Positions, partition| positions.work(now).into_iter().find(|w| w.key.partition == partition);
            match step {
                Step::Fetch(partition, back, count) => if let Some(work) = work_of(&positions, partition) {
                    let Ask::Records { offset, .. } = work.ask else { continue };
                    positions.asked(&work, TOPIC);
                    let from = offset.saturating_sub(back);
                    let middle = offset + count / 2 + 1;
                    let bytes = [batch(from, middle, 1), batch(middle, middle + count, 1)].concat();
                    positions.fetched(&work, bytes.into(), marks(middle + count));
                },
                Step::Fail(partition, code) => if let Some(work) = work_of(&positions, partition) {
                    positions.failed(&work, ApiError::new(ErrorCode::ALL[code], "x"), None, "b", now);
                },
                Step::Read(count) => for _ in 0..count {
                    if let Some(Ok(record)) = positions.take_next() {
                        let expected = &mut expected[record.partition as usize];
                        prop_assert_eq!(record.offset, *expected);
                        prop_assert_eq!(record.value.unwrap(), record.offset.to_string());
                        *expected += 1;
                    }
                },
                Step::Seek(partition, offset) => {
                    positions.seek(key(partition), Start::Offset(offset));
                    expected[partition as usize] = offset;
                }
                Step::Tick(ms) => now += ms,
            }
        }
        while positions.take_next().is_some() {}
        prop_assert_eq!(positions.queued, 0);
    }
}

#[test]
fn a_position_belongs_to_its_topic_until_a_new_topic_of_that_name_was_reported() {
    let (mut positions, other) = (positions(), Uuid::from_u128(8));
    positions.seek(key(0), Start::Offset(0));
    let work = only_work(&positions, 0);
    assert!(positions.asked(&work, TOPIC));
    positions.failed(&work, ApiError::new(ErrorCode::NotLeader, "x"), None, "b", 0);
    let work = only_work(&positions, 100);
    assert!(positions.asked(&work, other), "nothing was read from the first topic");
    positions.fetched(&work, batch(0, 5, 1).into(), marks(5));
    positions.seek(key(0), Start::Offset(2));
    assert!(!positions.asked(&only_work(&positions, 100), TOPIC));
    assert!(matches!(
        positions.take_next(),
        Some(Err(Error::TopicReplaced { was, is: TOPIC, offset: 2, .. })) if was == other
    ));
    assert!(positions.work(1_000_000).is_empty(), "it waits for a seek");
    positions.seek(key(0), Start::Earliest);
    assert!(positions.asked(&only_work(&positions, 0), TOPIC));
}

#[test]
fn records_of_aborted_transactions_are_left_out_and_the_position_passes_them() {
    let of = |producer: i64, from: u64, to: u64, is_marker: bool| {
        let mut bytes = batch(from, to, 1);
        protocol::batch::set_producer(&mut bytes, producer, 0, 0);
        protocol::batch::set_transactional(&mut bytes, is_marker);
        bytes
    };
    // Producer 7 has a transaction at 0 and 3, its marker at 5, and the next one at 6.
    let log = [of(7, 0, 2, false), of(8, 2, 3, false), of(7, 3, 4, false), batch(4, 5, 1), of(7, 5, 6, true)].concat();
    let log = [log, of(7, 6, 7, false)].concat();
    let aborted = |producer_id, first_offset, marker_offset| protocol::rpc::pb::data::v1::AbortedTransaction {
        producer_id,
        first_offset,
        marker_offset,
    };
    let mut positions = positions();
    positions.seek(key(0), Start::Offset(0));
    let work = only_work(&positions, 0);
    positions.asked(&work, TOPIC);
    let transactions = vec![aborted(8, 9, 10), aborted(7, 0, 5)].into();
    positions.fetched_without(&work, log.into(), &transactions, marks(7));
    assert_eq!(offsets(&mut positions), [2, 4, 6]);
    let work = only_work(&positions, 0);
    positions.asked(&work, TOPIC);
    positions.fetched_without(&work, of(7, 7, 9, false).into(), &vec![aborted(7, 7, 9)].into(), marks(9));
    assert!(offsets(&mut positions).is_empty());
    assert_eq!(positions.position(&key(0)), Some(9));
}
