//! What is appended is a prefix of the source, whatever fails, and trouble with one partition or broker stays there.

use protocol::ids::LeaderEpoch;
use protocol::limits::LINK_EPOCH_GAP;
use protocol::metadata::links::PeerKind;
use protocol::rpc::pb::links::v1::CopyState;

use super::logs::template;
use super::world::{KINDS, World};
use crate::limits::{AHEAD_BUDGET_BYTES, FETCH_BYTES_MIN, POLL_WAIT_MS, WINDOW_BYTES_MAX, WINDOW_BYTES_MIN};
use crate::planner::{Leader, Outcome};

#[test]
fn a_mirror_stays_a_prefix_of_its_source_whatever_fails() {
    let templates = [template(1, 10), template(3, 900), template(40, 700), template(2, 60_000), template(1, 400_000)];
    for seed in 0..40 {
        let mut world = World::new(KINDS[seed % 2], seed as u64);
        (world.network.jitter_ms, world.network.loses_one_in) = (300, Some(40));
        for partition in 0..4 {
            world.add(partition, partition % 2);
            for _ in 0..12 {
                let (template, count) = (world.rng.pick(&templates).unwrap(), 1 + world.rng.below(6));
                world.source(partition).write(template, count);
            }
        }
        world.assign();
        for _ in 0..100 {
            let (partition, number) = (world.rng.below(4) as u32, world.rng.below(1_000));
            match world.rng.below(20) {
                0 => {
                    let source = world.source(partition);
                    source.leader = Leader { broker: number as u32 % 3, epoch: source.leader.epoch + 1 };
                }
                1 => {
                    world.local(partition).led.leader_epoch.0 += 1;
                    world.assign();
                }
                2 if number < 200 => world.reconnect(),
                3..=7 => {
                    // What was just written cannot be in flight yet, so no fetch has seen the batches that go.
                    let source = world.source(partition);
                    source.write(&templates[number % 4], 8);
                    (0..number % 6).for_each(|_| source.compact(source.batch_count() - 2));
                }
                _ => world.source(partition).write(&templates[number % 5], 1 + number % 3),
            }
            world.run(number as u64 % 200);
        }
        world.network.loses_one_in = None;
        world.run_until(30_000, |world| (0..4).all(|partition| world.is_in_sync(partition)));
        world.locals.clear();
        world.assign();
        world.run(100);
        assert_eq!((world.planner.held_bytes(), world.planner.next_deadline()), (0, None), "seed {seed}");
    }
}

#[test]
fn the_budget_holds_while_the_first_range_is_late() {
    let mut world = World::new(PeerKind::Seawall, 1);
    world.add(0, 1).write(&template(16, 4_000), 5_000);
    world.network.late_offset = Some(20_000);
    world.assign();
    world.run_until(15_000, |world| world.is_in_sync(0));
    assert!((WINDOW_BYTES_MAX / 2..=AHEAD_BUDGET_BYTES).contains(&world.most_held), "{}", world.most_held);
}

#[test]
fn the_budget_holds_however_many_partitions_lag() {
    let mut world = World::new(PeerKind::Seawall, 1);
    world.network.bytes_per_ms *= 10;
    let template = template(16, 4_000);
    (0..60).for_each(|partition| world.add(partition, partition % 10).write(&template, 200));
    world.assign();
    world.run_until(10_000, |world| (0..60).all(|partition| world.is_in_sync(partition)));
    assert!(world.most_held > AHEAD_BUDGET_BYTES / 2, "{}", world.most_held);
}

#[test]
fn batches_that_are_larger_than_any_request_are_copied() {
    let (small, large) = (template(10, 1_000), template(1, 20 << 20));
    for kind in KINDS {
        let mut world = World::new(kind, 1);
        for partition in 0..2 {
            let source = world.add(partition, 1);
            for _ in 0..2 {
                source.write(&small, 500);
                source.write(&large, 1);
            }
        }
        world.assign();
        world.run_until(20_000, |world| world.is_in_sync(0) && world.is_in_sync(1));
    }
}

#[test]
fn bad_partitions_and_a_silent_broker_delay_no_other() {
    let template = template(16, 1_000);
    let mut world = World::new(PeerKind::Seawall, 1);
    (0..5).for_each(|partition| world.add(partition, if partition == 4 { 2 } else { 1 }).write(&template, 1));
    world.assign();
    world.run_until(2_000, |world| (0..5).all(|partition| world.is_in_sync(partition)));
    world.source(1).refusal = Some(Outcome::Failed("the error CorruptMessage".into()));
    world.source(2).refusal = Some(Outcome::Denied);
    world.local(3).is_stuck = true;
    world.network.silent.insert(2);
    (1..5).for_each(|partition| world.source(partition).write(&template, 2_000));
    for _ in 0..100 {
        world.source(0).write(&template, 1);
        world.run_until(400, |world| world.is_in_sync(0));
        world.run(100);
    }
    let states: Vec<CopyState> = [1, 2, 4].map(|partition| world.status(partition).state).into();
    assert_eq!(states, [CopyState::Failed, CopyState::Missing, CopyState::Unspecified]);
    assert!(world.status(1).detail.contains("CorruptMessage") && world.status(4).detail.contains("broker 2"));
    assert!(world.planner.held_bytes() < 2 * WINDOW_BYTES_MIN + 4 * FETCH_BYTES_MIN, "{}", world.planner.held_bytes());

    (world.source(1).refusal, world.source(2).refusal) = (None, None);
    world.source(4).leader = Leader { broker: 1, epoch: 1 };
    world.run_until(15_000, |world| [1, 2, 4].iter().all(|partition| world.is_in_sync(*partition)));
}

#[test]
fn a_new_partition_does_not_wait_for_the_poll_of_others() {
    let mut world = World::new(PeerKind::Seawall, 1);
    world.network.round_trip_ms = 2;
    world.add(0, 1);
    world.assign();
    world.run(1_100);
    world.add(1, 1).write(&template(1, 10), 3);
    world.assign();
    world.run_until(POLL_WAIT_MS / 10, |world| world.is_in_sync(1));
}

#[test]
fn an_epoch_beyond_the_margin_waits_until_the_epochs_here_are_raised() {
    let (mut world, template) = (World::new(PeerKind::Seawall, 1), template(1, 10));
    world.add(0, 1).leader.epoch = LINK_EPOCH_GAP / 2;
    world.source(0).write(&template, 2);
    world.source(0).leader.epoch += 1;
    world.source(0).write(&template, 3);
    world.assign();
    world.run(2_000);
    assert_eq!(world.lag(0), 3);
    assert!(world.status(0).detail.contains("raised"), "{:?}", world.status(0));
    let led = &mut world.local(0).led;
    (led.leader_epoch, led.own_from) = (LeaderEpoch(2 * LINK_EPOCH_GAP), LeaderEpoch(2 * LINK_EPOCH_GAP));
    world.assign();
    world.run_until(1_000, |world| world.is_in_sync(0));
}

#[test]
fn nothing_is_appended_once_the_link_stops_copying() {
    let mut world = World::new(PeerKind::Seawall, 1);
    world.add(0, 1).write(&template(16, 4_000), 1_000);
    world.assign();
    world.run_until(3_000, |world| world.copied_bytes() > 1 << 20);
    let copied = world.copied_bytes();
    world.origin.copies = false;
    world.assign();
    world.run(2_000);
    assert_eq!(
        (world.copied_bytes(), world.status(0).state, world.planner.held_bytes()),
        (copied, CopyState::Agrees, 0)
    );
}
