//! What the planner reports about two logs, against both kinds of source.

use broker_engine::mailbox::message::{Sequence, StoredBatch};
use protocol::batch;
use protocol::error::{ApiError, ErrorCode};
use protocol::metadata::links::PeerKind;
use protocol::rpc::pb::cuts::v1::PartitionEnd;
use protocol::rpc::pb::links::v1::{CopyState, PartitionSurvey, SurveyResponse, TopicSurvey};

use super::logs::{LocalLog, SourceLog, template};
use super::world::{KINDS, LINK, World, at};
use crate::limits::{DOUBT_MS, RECHECK_MS};
use crate::planner::{Done, Outcome};

/// A log with these epochs and counts of records. Its leader has the last epoch.
fn log(history: &[(u32, usize)]) -> SourceLog {
    let (mut log, template) = (SourceLog::on(1), template(1, 10));
    for (epoch, count) in history {
        log.leader.epoch = *epoch;
        log.write(&template, *count);
    }
    log
}

fn linked(kind: PeerKind, ours: LocalLog, theirs: SourceLog) -> World {
    let mut world = World::new(kind, 1);
    world.locals.insert(at(0), ours);
    world.sources.insert(at(0), theirs);
    world.assign();
    world
}

/// The first thing that is reported.
fn verdict(world: &mut World) -> (CopyState, Option<u64>) {
    world.run_until(2 * DOUBT_MS, |world| world.status(0).state != CopyState::Unspecified);
    (world.status(0).state, world.status(0).diverges_at)
}

#[test]
fn the_divergence_is_found_exactly_and_nothing_is_appended_after_it() {
    for seed in 0..300 {
        let mut rng = protocol::testing::Rng::new(seed);
        let common: Vec<(u32, usize)> = (0..rng.below(3) as u32).map(|epoch| (2 * epoch, 1 + rng.below(5))).collect();
        let fork: usize = common.iter().map(|(_, count)| count).sum();
        let (first, mut sides) = (common.last().map_or(0, |(epoch, _)| *epoch), [common.clone(), common]);
        // Each further epoch, and the rest of the last common one, is in at most one of the logs.
        for epoch in first..first + 6 {
            if let Some(side) = sides.get_mut(rng.below(3)) {
                side.push((epoch, 1 + rng.below(5)));
            }
        }
        let (ours, mut theirs) = (log(&sides[0]), log(&sides[1]));
        theirs.leader.epoch += if rng.one_in(2) { 100 } else { 0 };
        let expected = match ours.end == fork as u64 {
            true => (CopyState::Agrees, None),
            false => (CopyState::Diverged, Some(fork as u64)),
        };
        let mut world = linked(KINDS[rng.below(2)], ours.copy(), theirs);
        world.origin.copies = rng.one_in(2);
        world.assign();
        assert_eq!(verdict(&mut world), expected, "seed {seed}: {sides:?}");
        world.run(RECHECK_MS + 1_000);
        assert_eq!((world.status(0).state, world.status(0).diverges_at), expected, "seed {seed}");
        assert!(world.copied_bytes() == 0 || (world.origin.copies && world.is_in_sync(0)), "seed {seed}");
    }
}

fn assert_stays_diverged(world: &mut World) {
    world.run_until(DOUBT_MS, |world| world.status(0).state == CopyState::Diverged);
    world.run(3 * RECHECK_MS);
    let status = world.status(0);
    assert_eq!((status.state, status.is_fork_unknown, world.copied_bytes()), (CopyState::Diverged, true, 0));
    assert!(status.detail.contains("different holes"), "{}", status.detail);
}

#[test]
fn logs_with_other_holes_have_diverged_although_their_epochs_and_samples_are_equal() {
    for (here, there) in [(0, 2), (2, 0), (2, 3)] {
        for (ahead, copies) in [(0, false), (0, true), (3, true)] {
            let ours = LocalLog { salvaged_in: here, ..log(&[(1, 5)]).copy() };
            let mut theirs = log(&[(1, 5), (3, ahead)]);
            theirs.salvaged_in = there;
            let mut world = linked(PeerKind::Seawall, ours, theirs);
            world.origin.copies = copies;
            world.assign();
            assert_stays_diverged(&mut world);
        }
    }
}

#[test]
fn other_holes_are_found_in_a_log_that_has_no_records_to_compare() {
    for (here, there) in [(2, 0), (0, 2)] {
        let (mut ours, mut theirs) = (log(&[(1, 0)]), log(&[(1, 5), (2, 0)]));
        ours.write(&batch::gap(0, 5, 1).into(), 1);
        (ours.salvaged_in, theirs.salvaged_in) = (here, there);
        assert_stays_diverged(&mut linked(PeerKind::Seawall, ours.copy(), theirs));
    }
}

#[test]
fn batches_from_a_log_with_other_holes_are_not_appended_although_the_comparison_has_agreed() {
    let theirs = log(&[(1, 5)]);
    let mut world = linked(PeerKind::Seawall, theirs.copy(), theirs);
    assert_eq!(verdict(&mut world), (CopyState::Agrees, None));
    world.source(0).salvaged_in = 2;
    world.source(0).write(&template(1, 10), 1);
    assert_stays_diverged(&mut world);
}

#[test]
fn an_empty_log_takes_the_holes_of_its_source_and_goes_on_after_an_election() {
    let mut theirs = log(&[(1, 5), (2, 5)]);
    theirs.salvaged_in = 2;
    let mut world = linked(PeerKind::Seawall, LocalLog::default(), theirs);
    world.run_until(DOUBT_MS, |world| world.is_in_sync(0));
    assert_eq!(world.local(0).salvaged_in, 2);
    world.source(0).leader.epoch = 3;
    world.source(0).write(&template(1, 10), 3);
    world.run_until(DOUBT_MS, |world| world.is_in_sync(0));
}

#[test]
fn a_log_that_ends_in_a_gap_in_which_an_epoch_of_kafka_begins_is_continued() {
    for (gap_end, expected) in [(8, (CopyState::Agrees, None)), (7, (CopyState::Diverged, Some(5)))] {
        let (mut ours, mut theirs) = (log(&[(1, 3)]), log(&[(1, 5), (2, 5)]));
        ours.write(&batch::gap(0, 5, 1).into(), 1);
        theirs.remove(3..gap_end);
        let mut world = linked(PeerKind::Kafka, ours.copy(), theirs);
        assert_eq!(verdict(&mut world), expected);
        world.run(RECHECK_MS + 1_000);
        assert_eq!((world.status(0).state, world.local(0).end), (expected.0, if gap_end == 8 { 10 } else { 8 }));
    }
}

#[test]
fn a_deposed_leader_causes_no_report_of_a_divergence() {
    for kind in KINDS {
        let mut world = linked(kind, log(&[(1, 5), (2, 5)]).copy(), log(&[(1, 5)]));
        for _ in 0..DOUBT_MS / 100 {
            world.run(100);
            assert_eq!(world.status(0).state, CopyState::Unspecified);
        }
        *world.source(0) = log(&[(1, 5), (2, 7)]);
        assert_eq!(verdict(&mut world), (CopyState::Agrees, None));
    }
}

#[test]
fn a_log_that_was_overtaken_reports_the_start_and_is_copied_from_there() {
    for kind in KINDS {
        for ours in [LocalLog::default(), log(&[(1, 5)]).copy()] {
            let mut theirs = log(&[(1, 10)]);
            theirs.write(&template(10, 10), 2);
            theirs.start = 15;
            let mut world = linked(kind, ours, theirs);
            assert_eq!(verdict(&mut world), (CopyState::Overtaken, None));
            assert_eq!((world.status(0).peer_log_start, world.status(0).peer_high_watermark), (Some(15), Some(30)));

            // The source's log starts inside a batch.
            *world.local(0) = LocalLog { start: 15, end: 15, ..LocalLog::default() };
            world.local(0).led.leader_epoch.0 += 1;
            world.assign();
            world.run_until(1_000, |world| world.is_in_sync(0));
        }
    }
}

#[test]
fn a_divergence_below_the_sources_log_start_is_not_taken_for_agreement() {
    // Seawall remembers the epoch before its log start. Kafka does not, so none of our records can be vouched for.
    for (kind, offset) in [(PeerKind::Seawall, 10), (PeerKind::Kafka, 0)] {
        let mut theirs = log(&[(1, 10), (3, 20)]);
        theirs.start = 15;
        let mut world = linked(kind, log(&[(1, 20)]).copy(), theirs);
        assert_eq!(verdict(&mut world), (CopyState::Diverged, Some(offset)));
    }
}

#[test]
fn an_empty_log_agrees_unless_it_begins_beyond_the_source() {
    for kind in KINDS {
        assert_eq!(verdict(&mut linked(kind, LocalLog::default(), log(&[]))), (CopyState::Agrees, None));
        let beyond = LocalLog { start: 9, end: 9, ..LocalLog::default() };
        assert_eq!(verdict(&mut linked(kind, beyond, log(&[(1, 4)]))), (CopyState::Diverged, Some(4)));
    }
}

#[test]
fn agreement_is_withdrawn_until_a_new_leader_has_confirmed_it() {
    for kind in KINDS {
        let mut world = linked(kind, log(&[(1, 10)]).copy(), log(&[(1, 10)]));
        assert_eq!(verdict(&mut world), (CopyState::Agrees, None));
        assert_eq!(world.status(0).peer_leader_epoch, Some(1));
        for refusal in [None, Some(Outcome::NotAvailable)] {
            let source = world.source(0);
            source.leader.epoch += 1;
            (source.uncommitted, source.refusal) = (3, refusal);
            world.run(1_000);
            for _ in 0..2_000 {
                world.run(1);
                assert_eq!(world.status(0).state, CopyState::Unspecified);
            }
            (world.source(0).uncommitted, world.source(0).refusal) = (0, None);
            assert_eq!(verdict(&mut world), (CopyState::Agrees, None));
        }
        assert_eq!(world.status(0).peer_leader_epoch, Some(3));

        // An unclean election, without any new record.
        *world.source(0) = log(&[(1, 6), (4, 0)]);
        world.run(1_000);
        assert_eq!(verdict(&mut world), (CopyState::Diverged, Some(6)));
    }
}

#[test]
fn a_source_that_has_fallen_silent_is_not_said_to_have_overtaken_the_only_copy() {
    let mut theirs = log(&[(1, 10)]);
    theirs.start = 8;
    let mut world = linked(PeerKind::Seawall, log(&[(1, 5)]).copy(), theirs);
    assert_eq!(verdict(&mut world).0, CopyState::Overtaken);
    world.network.silent.insert(1);
    world.run_until(3 * RECHECK_MS, |world| world.status(0).state == CopyState::Unspecified);
    assert_eq!(world.status(0).peer_high_watermark, Some(10));
}

#[test]
fn a_missing_partition_is_copied_once_it_appears() {
    let mut world = linked(PeerKind::Kafka, LocalLog::default(), log(&[]));
    world.sources.clear();
    assert_eq!(verdict(&mut world).0, CopyState::Missing);
    world.run(60_000);
    assert_eq!(world.status(0).state, CopyState::Missing);
    assert!(world.requests < 40, "{}", world.requests);
    world.sources.insert(at(0), log(&[(1, 5)]));
    world.run_until(3_000, |world| world.is_in_sync(0));
}

#[test]
fn a_survey_from_another_leader_epoch_gets_no_state() {
    let mut world = linked(PeerKind::Seawall, log(&[(1, 8)]).copy(), log(&[(1, 5), (2, 1)]));
    verdict(&mut world);
    let current = world.local(0).led.leader_epoch.0;
    let surveyed = |leader_epoch| PartitionSurvey {
        end: Some(PartitionEnd { leader_epoch, ..Default::default() }),
        ..Default::default()
    };
    let topic_id = at(0).topic.0.as_bytes().to_vec().into();
    let topics = vec![TopicSurvey { topic_id, partitions: vec![surveyed(current), surveyed(current + 1)] }];
    let mut survey = SurveyResponse { topics, ..Default::default() };
    world.planner.add_to(LINK, &mut survey, world.now);
    let [found, other] = &survey.topics[0].partitions[..] else { panic!("two partitions") };
    assert_eq!((found.state(), found.diverges_at, found.peer_leader_epoch), (CopyState::Diverged, Some(5), Some(2)));
    assert_eq!(*other, surveyed(current + 1));
}

/// 100 records in epoch 1. Then, in an epoch far above, each `(batches, records in each, bytes of a value)`.
fn continued(writes: &[(usize, usize, usize)]) -> SourceLog {
    let mut log = log(&[(1, 100), (100_000, 0)]);
    writes.iter().for_each(|(count, records, bytes)| log.write(&template(*records, *bytes), *count));
    log
}

#[test]
fn other_records_under_the_same_epoch_are_found_exactly() {
    let real = continued(&[(30, 2, 10)]);
    let cases = [
        ("shorter", continued(&[(5, 2, 11)]), 100),
        ("as long", continued(&[(30, 2, 11)]), 100),
        ("longer", continued(&[(50, 7, 11)]), 100),
        ("ends inside a batch", continued(&[(5, 1, 10)]), 100),
        ("parts within the epoch", continued(&[(7, 2, 10), (5, 2, 11)]), 114),
        ("an older program has copied on", continued(&[(5, 2, 11), (20, 2, 10)]), 100),
    ];
    for (kind, (name, ours, fork)) in KINDS.into_iter().flat_map(|kind| cases.iter().map(move |case| (kind, case))) {
        let mut world = linked(kind, ours.copy(), real.clone());
        assert_eq!(verdict(&mut world), (CopyState::Diverged, Some(*fork)), "{name}");
        let requests = world.requests;
        world.run(RECHECK_MS + 1_000);
        assert_eq!((world.status(0).diverges_at, world.copied_bytes()), (Some(*fork), 0), "{name}");
        assert!(world.requests <= requests + 2, "{name}: the batches are not fetched again");
    }
}

#[test]
fn a_difference_is_found_although_the_source_has_deleted_or_compacted_its_beginning() {
    let mut theirs = continued(&[(30, 2, 10)]);
    (0..2).for_each(|_| theirs.compact(101));
    // From 111 on the logs share no record, and ours ends inside the source's first batch. Nothing shows where they part then.
    for (start, records, fork) in [(102, 10, 100), (108, 10, 100), (111, 11, 0)] {
        theirs.start = start;
        let mut world = linked(PeerKind::Seawall, continued(&[(records, 1, 11)]).copy(), theirs.clone());
        world.run_until(RECHECK_MS, |world| world.status(0).state == CopyState::Diverged);
        for _ in 0..RECHECK_MS / 50 {
            world.run(100);
            assert_eq!(world.status(0).diverges_at, Some(fork), "from {start}");
        }
    }
}

#[test]
fn compaction_and_retention_in_either_log_are_no_divergence() {
    for seed in 0..200 {
        let mut rng = protocol::testing::Rng::new(seed);
        let writes: Vec<_> = (0..40).map(|number| (1, 1 + rng.below(4), number)).collect();
        let (mut ours, mut theirs) = (continued(&writes[..20]), continued(&writes));
        for log in [&mut ours, &mut theirs] {
            (0..rng.below(300)).for_each(|_| log.compact(rng.below(log.batch_count())));
        }
        theirs.start = rng.below(120) as u64;
        let mut world = linked(KINDS[rng.below(2)], LocalLog { start: rng.below(120) as u64, ..ours.copy() }, theirs);
        world.run(rng.below(600) as u64);
        world.source(0).start = 119;
        assert_eq!(verdict(&mut world), (CopyState::Agrees, None), "seed {seed}");
    }
}

#[test]
fn the_samples_of_many_partitions_share_requests_and_none_is_passed_over() {
    for kind in KINDS {
        let mut world = World::new(kind, 1);
        for partition in 0..200 {
            *world.add(partition, 1) = continued(&[(9, 1, 500)]);
            *world.local(partition) = continued(&[(5, 1, if partition % 2 == 0 { 500 } else { 10 })]).copy();
        }
        world.origin.copies = false;
        world.assign();
        world.run(RECHECK_MS);
        let expected = [CopyState::Agrees, CopyState::Diverged];
        assert!((0..200).all(|partition| world.status(partition).state == expected[partition as usize % 2]));
    }
}

#[test]
fn a_log_that_has_skipped_records_neither_agrees_nor_copies_before_it_has_their_producers() {
    let mut theirs = log(&[(1, 20)]);
    theirs.start = 15;
    let mut world = linked(PeerKind::Seawall, LocalLog { start: 15, end: 15, ..LocalLog::default() }, theirs);
    let sequence =
        Sequence { producer: 7, epoch: 0, first: 0, last: 0, max_timestamp: 0, is_append_time: false, checksum: 0 };
    world.deleted = vec![StoredBatch { sequence, base: 3, end: 4 }];
    for outcome in [Done::Failed(ApiError::new(ErrorCode::DiskFull, "no room")), Done::Committed] {
        world.run(3_000);
        let asked = world.inheriting.take().unwrap();
        assert_eq!((asked.start, &asked.batches), (15, &world.deleted));
        assert_eq!((world.status(0).state, world.lag(0)), (CopyState::Unspecified, 5));
        world.deliver(asked.id, outcome);
    }
    world.run_until(1_000, |world| world.is_in_sync(0));
}

#[test]
fn an_agreement_without_the_last_batch_stays_unproven_although_later_batches_are_equal() {
    for is_compacted in [false, true] {
        let mut theirs = log(&[(1, 20)]);
        theirs.remove(if is_compacted { 7..8 } else { 3..4 });
        let mut world = linked(PeerKind::Seawall, log(&[(1, 8)]).copy(), theirs);
        world.run(3_000);
        world.source(0).leader.epoch = 2;
        world.run(3_000);
        assert_eq!((world.status(0).state, world.status(0).is_unproven), (CopyState::Agrees, is_compacted));
    }
}

#[test]
fn a_divergence_is_not_forgotten_when_the_source_writes_on_and_compacts_the_difference() {
    let mut world = linked(PeerKind::Seawall, log(&[(1, 8)]).copy(), log(&[(1, 5)]));
    assert_eq!(verdict(&mut world), (CopyState::Diverged, Some(5)));
    world.source(0).write(&template(1, 11), 10);
    world.source(0).remove(5..8);
    world.run(3 * RECHECK_MS);
    assert_eq!((world.status(0).diverges_at, world.copied_bytes()), (Some(5), 0));
}

#[test]
fn a_divergence_is_exact_or_unknown_whatever_the_source_has_deleted_or_forgotten() {
    let cases: [(&[(u32, usize)], u64); 5] = [
        (&[(1, 6)], 6),
        (&[(1, 8)], 6),
        (&[(1, 14)], 6),
        // Unclean elections here have replaced records that the source has had.
        (&[(1, 3), (2, 2)], 3),
        (&[(0, 4), (2, 9)], 0),
    ];
    for (history, fork) in cases {
        for (start, forgets) in (0..16).flat_map(|start| [(start, false), (start, true)]) {
            let (ours, mut theirs) = (log(history), log(&[(1, 6), (7, 2), (8, 3), (9, 9)]));
            theirs.start = start;
            if forgets {
                theirs.forget_past();
            }
            let mut world = linked(PeerKind::Seawall, ours.copy(), theirs);
            world.counts_losses = true;
            world.assign();
            let kept = verdict(&mut world).1.unwrap_or(ours.end);
            let is_unknown = world.status(0).is_fork_unknown;
            let case = format!("{history:?} from {start}, forgets: {forgets}");
            assert_eq!(kept, if is_unknown { 0 } else { fork }, "{case}");
            assert!(!is_unknown || (forgets && (start >= 6 || fork == 0)), "{case}");
        }
    }
}

#[test]
fn an_ordinary_mirror_needs_no_resync_if_a_source_without_its_past_has_overtaken_it() {
    let mut theirs = log(&[(1, 6), (2, 9)]);
    theirs.start = 10;
    theirs.forget_past();
    assert_eq!(verdict(&mut linked(PeerKind::Seawall, log(&[(1, 4)]).copy(), theirs)), (CopyState::Overtaken, None));
}

#[test]
fn a_rewound_log_learns_where_the_earlier_epochs_end_although_kafkas_high_watermark_lags() {
    for (kind, uncommitted) in [(PeerKind::Seawall, 0), (PeerKind::Kafka, 3)] {
        let (mut ours, mut theirs) = (log(&[(1, 2)]).copy(), log(&[(1, 8), (2, 0)]));
        (ours.led.is_rewound, theirs.uncommitted) = (true, uncommitted);
        let mut world = linked(kind, ours, theirs);
        world.run_until(3_000, |world| world.is_in_sync(0));
        let found = world.source_end.unwrap();
        assert_eq!((found.leader_epoch, found.source_epoch.0, found.end), (world.local(0).led.leader_epoch, 2, 8));
    }
}

#[test]
fn a_fork_that_the_end_of_an_epoch_does_not_show_is_reported_as_hidden() {
    let cases = [
        ("a failover", log(&[(1, 110)]), log(&[(1, 100), (2, 20)]), false),
        ("an epoch in between", log(&[(1, 100), (3, 10)]), log(&[(1, 100), (2, 20)]), true),
        ("a reused epoch that is longer", continued(&[(5, 2, 11)]), continued(&[(30, 2, 10)]), true),
        ("a reused epoch that is shorter", continued(&[(30, 2, 11)]), continued(&[(5, 2, 10)]), true),
    ];
    for (name, ours, mut theirs, is_hidden) in cases {
        theirs.leader.epoch += 10;
        for kind in KINDS {
            let mut world = linked(kind, ours.copy(), theirs.clone());
            assert_eq!(verdict(&mut world), (CopyState::Diverged, Some(100)), "{name}");
            assert_eq!(world.status(0).is_fork_hidden, is_hidden, "{name}");
        }
    }
}
