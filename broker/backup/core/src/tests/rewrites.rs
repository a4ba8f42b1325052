//! How the values that compaction has removed leave the backup.

use protocol::metadata::record::ConfigResource;
use protocol::rpc::pb::archivist::v1::broker_request::Request;
use std::collections::BTreeSet;

use super::world::{INTERVAL_MS, Running, SMALL, World, at};
use crate::Job;
use crate::limits::{REWRITE_BACKOFF_STEPS, REWRITE_SEAL_PERIODS, REWRITES_MAX, SEAL_RETRY_ROUNDS, SEAL_TROUBLE_MS};

const SEAL_MS: u64 = 4 * INTERVAL_MS;
const PERIOD_MS: u64 = REWRITE_SEAL_PERIODS * SEAL_MS;
/// A leader's report, a whole period, and the cuts that order and adopt the seal.
const WITHIN_MS: u64 = SEAL_MS + PERIOD_MS + 3 * INTERVAL_MS;

/// Compacted partitions of 40 records each, which were sealed more than a period ago.
fn tables(partitions: u32) -> (World, Running) {
    let mut world = World::new(partitions, SMALL);
    world.configure(ConfigResource::Cluster, "backup.seal.ms", &SEAL_MS.to_string());
    world.configure(ConfigResource::Topic(at(0).topic), "cleanup.policy", "compact");
    (0..partitions).for_each(|number| world.produce(number, 40));
    let mut running = world.appoint();
    world.run(&mut running, WITHIN_MS);
    world.record_anchor(&running);
    (world, running)
}

/// Changes the batches below an offset in every log. No tombstone expires, as when a deleted key is written again.
fn compact_below(world: &mut World, offset: u64) {
    world.logs.0.values_mut().for_each(|log| (log.others, log.deduplicated) = (0..offset, offset));
}

fn rewritten_ms(world: &World, number: u32) -> u64 {
    world.copy(number).rewritten.unwrap().elapsed_ms
}

#[test]
fn an_idle_partition_is_rewritten_once_after_a_compaction() {
    let (mut world, mut running) = tables(1);
    compact_below(&mut world, 10);
    world.run(&mut running, WITHIN_MS);
    world.assert_backed_up();

    let (index, mut running) = (world.copy(0).index, world.appoint());
    world.run(&mut running, 2 * PERIOD_MS);
    assert_eq!(world.copy(0).index, index, "a new archivist knows that nothing was removed since");
    assert_eq!(world.problems(&running), [""; 0]);
}

#[test]
fn a_busy_partition_is_rewritten_once_in_each_period_under_changing_archivists() {
    let (mut world, mut running) = tables(1);
    let mut times = BTreeSet::new();
    for offset in 1..4 * PERIOD_MS / INTERVAL_MS {
        world.produce(0, 1);
        compact_below(&mut world, offset);
        world.record_anchor(&running);
        world.round(&mut running);
        if offset % 20 == 0 {
            running = world.appoint();
        }
        times.extend(world.copy(0).rewritten.filter(|last| last.deduplicated > 0).map(|last| last.elapsed_ms));
    }
    assert!((3..=4).contains(&times.len()), "{times:?}");
    world.run(&mut running, WITHIN_MS);
    world.assert_backed_up();
}

#[test]
fn rewrites_are_spread_over_the_period_and_few_begin_at_once() {
    let (mut world, mut running) = tables(16);
    let times = |world: &World| (0..16).map(|number| rewritten_ms(world, number)).collect::<Vec<_>>();
    compact_below(&mut world, 10);
    world.run(&mut running, 2 * WITHIN_MS);
    let first = times(&world);
    assert!(first.iter().max().unwrap() - first.iter().min().unwrap() > PERIOD_MS / 2, "{first:?}");

    // None was rewritten in its present period, so all are due at once.
    compact_below(&mut world, 20);
    world.run(&mut running, PERIOD_MS);
    world.assert_backed_up();
    let second = times(&world);
    let most = second.iter().map(|time| second.iter().filter(|other| *other == time).count()).max();
    assert_eq!(most, Some(2 * REWRITES_MAX), "there are two brokers: {second:?}");
}

#[test]
fn a_failing_rewrite_is_reported_and_lets_the_tail_be_sealed() {
    let (mut world, mut running) = tables(1);
    compact_below(&mut world, 10);
    world.log(0).damaged_below = 5;
    world.run(&mut running, WITHIN_MS + SEAL_TROUBLE_MS);
    world.produce(0, 40);
    world.run(&mut running, PERIOD_MS);
    assert_eq!(world.copy(0).sealed.unwrap().offset, 80);
    let problems = running.archivist.report(world.now).problems;
    assert!(problems.iter().any(|problem| problem.message.contains("a bad sector")), "{problems:?}");

    world.log(0).damaged_below = 0;
    world.run(&mut running, (SEAL_RETRY_ROUNDS << REWRITE_BACKOFF_STEPS) * INTERVAL_MS + SEAL_MS);
    world.assert_backed_up();
    assert_eq!(world.problems(&running), [""; 0]);
}

#[test]
fn slow_rewrites_leave_room_for_the_tails_of_other_partitions() {
    let (mut world, mut running) = tables(16);
    compact_below(&mut world, 10);
    world.log(0).deduplicated = 0;
    let is_rewrite = |job: &Job| {
        let Job::AskBroker { request, .. } = job else { return false };
        matches!(&request.request, Some(Request::Seal(order)) if order.is_anew)
    };
    let mut unanswered = Vec::new();
    for round in 0..3 * PERIOD_MS / INTERVAL_MS {
        if round == 2 * PERIOD_MS / INTERVAL_MS {
            world.produce(0, 5);
        }
        world.run_until(&mut running, INTERVAL_MS, is_rewrite);
        unanswered.extend(running.jobs.pop_front());
    }
    assert_eq!((unanswered.len(), world.copy(0).sealed.unwrap().offset), (2 * REWRITES_MAX, 45));
}

#[test]
fn a_rewrite_that_had_to_wait_for_a_transaction_is_repeated_for_what_came_meanwhile() {
    let (mut world, mut running) = tables(1);
    world.produce(0, 5);
    world.log(0).open_from = Some(42);
    compact_below(&mut world, 10);
    world.run(&mut running, WITHIN_MS);
    world.produce(0, 40);
    world.round(&mut running);
    world.produce(0, 1);
    compact_below(&mut world, 80);
    world.round(&mut running);
    world.log(0).open_from = None;
    world.run(&mut running, 2 * WITHIN_MS);
    world.assert_backed_up();
}
