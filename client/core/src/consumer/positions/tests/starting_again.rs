//! A starting point is looked up again if a new leader cannot prove what precedes it, unless that could skip or repeat a record.

use super::*;

const REPEATABLE: [Start; 2] = [Start::Earliest, Start::Time(1_000)];

/// The ways in which the leader in epoch 3 fails to prove its records before offset 40.
#[derive(Debug, Clone, Copy)]
enum Doubt {
    /// It was elected before the first leader had answered the lookup.
    Election,
    /// The same, and compaction has removed the record before the position.
    Compaction,
    /// It lacks the epoch of the next record.
    NextEpochLost,
    /// It is a rewound mirror, and copies an earlier epoch than that of the next record.
    Rewind,
    /// It is a lagging mirror, and its predecessor's log was empty.
    Lag,
}

const DOUBTS: [Doubt; 5] = [Doubt::Election, Doubt::Compaction, Doubt::NextEpochLost, Doubt::Rewind, Doubt::Lag];

fn positions_from(start: Start) -> Positions {
    let mut positions = Positions::new(Settings { reset: OffsetReset::Earliest, ..settings() }, 1);
    positions.seek(key(0), start);
    positions
}

/// The leader in epoch 2 names offset 40 without an epoch, and then its successor fails to prove it.
fn cast(doubt: Doubt, positions: &mut Positions) {
    let work = only_work(positions, Millis::MAX);
    positions.note_leader_epoch(&work, 2);
    positions.resolved(&work, Some(40));
    let lookup = positions.epoch_lookup(&work).expect("the answer has named no epoch");
    let (first, second) = match doubt {
        Doubt::Election => (Before::Unanswered, Some(Before::Epoch(1))),
        Doubt::Compaction => (Before::Unanswered, Some(Before::Gap { next_epoch: 3 })),
        Doubt::NextEpochLost | Doubt::Rewind => (Before::LogStart { next_epoch: Some(2) }, None),
        Doubt::Lag => (Before::Empty, Some(Before::Epoch(1))),
    };
    positions.looked_up(&lookup, first, 2, 0);
    let work = only_work(positions, 0);
    positions.note_leader_epoch(&work, 3);
    if let Some(before) = second {
        positions.fetched(&work, batch(40, 42, 1).into(), marks(42));
        assert_eq!(positions.epoch_lookup(&work).as_ref(), Some(&lookup));
        positions.looked_up(&lookup, before, 3, 0);
    }
    let error = match doubt {
        Doubt::NextEpochLost => ApiError::bad(ErrorCode::OffsetOutOfRange, "last_fetched_epoch", 1, 42),
        Doubt::Rewind => ApiError::new(ErrorCode::OffsetNotAvailable, "not copied yet"),
        Doubt::Election | Doubt::Compaction | Doubt::Lag => {
            return positions.fetched(&work, batch(40, 42, 1).into(), marks(42));
        }
    };
    positions.failed(&work, error, Some(marks(42)), "b", 0);
}

/// The work is the second request for the starting point.
fn asking_again(start: Start, doubt: Doubt) -> (Positions, Work) {
    let mut positions = positions_from(start);
    cast(doubt, &mut positions);
    assert_eq!(stop_at_40(&mut positions), None, "{start:?}, {doubt:?}");
    assert_eq!(positions.reached(&key(0)), Some(Reached { offset: 40, epoch: None }));
    let work = only_work(&positions, Millis::MAX);
    assert_eq!(work.ask, Ask::Offset(start));
    (positions, work)
}

#[test]
fn the_records_that_a_new_leader_has_before_the_starting_point_are_read() {
    for (start, doubt) in REPEATABLE.into_iter().flat_map(|start| DOUBTS.map(|doubt| (start, doubt))) {
        let (mut positions, work) = asking_again(start, doubt);
        positions.resolved(&work, Some(38));
        let work = only_work(&positions, 0);
        assert_eq!(work.ask, Ask::Records { offset: 38, last_epoch: None });
        positions.fetched(&work, batch(38, 42, 1).into(), marks(42));
        assert_eq!(offsets(&mut positions), [38, 39, 40, 41], "{start:?}, {doubt:?}");
    }
}

#[test]
fn records_that_are_deleted_before_the_second_answer_are_reported_as_skipped() {
    let (mut positions, work) = asking_again(Start::Earliest, Doubt::Election);
    positions.resolved(&work, Some(50));
    let work = only_work(&positions, 0);
    assert_eq!(work.ask, Ask::Records { offset: 40, last_epoch: None });
    let log = Marks { high_watermark: Some(60), log_start: 50 };
    positions.failed(&work, ApiError::new(ErrorCode::OffsetOutOfRange, "outside"), Some(log), "b", 0);
    positions.resolved(&only_work(&positions, Millis::MAX), Some(50));
    assert!(matches!(positions.take_skipped()[..], [Skipped { from: 40, to: 50, .. }]));
}

#[test]
fn a_time_that_the_new_leader_has_later_or_not_at_all_does_not_move_the_position() {
    for found in [Some(41), None] {
        let (mut positions, work) = asking_again(Start::Time(1_000), Doubt::Election);
        positions.resolved(&work, found);
        assert_eq!(only_work(&positions, 0).ask, Ask::Records { offset: 40, last_epoch: None });
    }
}

#[test]
fn the_end_of_a_log_is_not_looked_up_again() {
    for doubt in DOUBTS {
        let mut after_the_last_record = positions_from(Start::Time(1_000));
        after_the_last_record.resolved(&only_work(&after_the_last_record, 0), None);
        for mut positions in [positions_from(Start::Latest), after_the_last_record] {
            cast(doubt, &mut positions);
            assert_eq!(stop_at_40(&mut positions), UNPROVEN, "{doubt:?}");
            assert!(positions.work(Millis::MAX).is_empty(), "it waits for a seek");
        }
    }
}

#[test]
fn a_consumer_that_has_returned_records_does_not_start_again() {
    for doubt in DOUBTS {
        let mut positions = positions_from(Start::Earliest);
        positions.resolved(&only_work(&positions, 0), Some(0));
        positions.fetched(&only_work(&positions, 0), batch(0, 2, 1).into(), marks(2));
        assert_eq!(offsets(&mut positions), [0, 1]);
        let (error, log) =
            (ApiError::new(ErrorCode::OffsetOutOfRange, "outside"), Marks { log_start: 40, ..marks(40) });
        positions.failed(&only_work(&positions, 0), error, Some(log), "b", 0);
        cast(doubt, &mut positions);
        assert_eq!(stop_at_40(&mut positions), UNPROVEN, "{doubt:?}");
    }
}

#[test]
fn a_proven_loss_is_reported_whatever_the_starting_point() {
    for start in REPEATABLE {
        let mut positions = positions_from(start);
        let work = only_work(&positions, 0);
        positions.note_leader_epoch(&work, 2);
        positions.resolved(&work, Some(40));
        let lookup = positions.epoch_lookup(&work).expect("the answer has named no epoch");
        positions.looked_up(&lookup, Before::Deleted(3), 3, 0);
        assert_eq!(stop_at_40(&mut positions), LOST, "{start:?}");
    }
}
