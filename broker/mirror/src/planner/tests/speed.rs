//! The figures that links promise, in the model: throughput, delay, the throttle, and what an idle link costs.

use bytes::Bytes;
use protocol::ids::Millis;
use protocol::metadata::links::PeerKind;
use protocol::rpc::pb::links::v1::{SurveyResponse, ThrottleGrant};
use std::collections::VecDeque;

use super::logs::template;
use super::world::{KINDS, LINK, World, at};

/// Bytes per second that are copied in the next `ms`.
fn rate(world: &mut World, ms: Millis) -> u64 {
    let before = world.copied_bytes();
    world.run(ms);
    (world.copied_bytes() - before) as u64 * 1_000 / ms
}

/// Writes one batch to `each_step` partitions in turn every 10 ms. Returns the longest time until one was copied.
fn worst_delay(world: &mut World, partitions: u32, template: &Bytes, each_step: u32, ms: Millis) -> Millis {
    let (mut written, mut worst, mut next) = (VecDeque::new(), 0, 0);
    for _ in 0..ms / 10 {
        for _ in 0..each_step {
            next = (next + 1) % partitions;
            world.source(next).write(template, 1);
            written.push_back((world.now, next, world.source(next).end));
        }
        world.run(10);
        while let Some(&(time, partition, end)) = written.front() {
            worst = worst.max(world.now - time);
            if world.locals[&at(partition)].end < end {
                break;
            }
            written.pop_front();
        }
    }
    worst
}

#[test]
fn one_lagging_partition_fills_nine_tenths_of_a_gigabit_at_150_ms() {
    let alike = vec![template(16, 1_000)];
    let large = vec![template(1_000, 1_000)];
    let mixed = vec![template(1, 300), template(8, 1_200), template(30, 900), template(60, 1_000)];
    let mut rates = Vec::new();
    for (kind, templates) in KINDS.iter().flat_map(|kind| [&alike, &large, &mixed].map(|templates| (*kind, templates)))
    {
        let (mut world, mut bytes) = (World::new(kind, 1), 0);
        world.add(0, 1);
        while bytes < 1_100_000_000 {
            let template = world.rng.pick(templates).unwrap();
            world.source(0).write(template, 1);
            bytes += template.len();
        }
        world.assign();
        world.run(3_000);
        rates.push(rate(&mut world, 5_000));
    }
    assert!(rates.iter().all(|rate| *rate >= 112_500_000), "{rates:?}");
}

#[test]
fn several_connections_make_up_for_kafkas_send_buffer() {
    let mut world = World::new(PeerKind::Kafka, 1);
    world.network.send_buffer = Some(100 << 10);
    world.add(0, 1).write(&template(16, 1_000), 20_000);
    world.assign();
    world.run(4_000);
    let rate = rate(&mut world, 6_000);
    assert!(rate >= 15_000_000, "{rate}");
}

#[test]
fn a_thousand_partitions_at_ten_megabytes_a_second_are_copied_within_a_second() {
    let mut delays = Vec::new();
    for (kind, send_buffer, brokers) in [(PeerKind::Seawall, None, 1), (PeerKind::Kafka, Some(100 << 10), 3)] {
        let (mut world, template) = (World::new(kind, 1), template(10, 1_000));
        world.network.send_buffer = send_buffer;
        (0..1_000).for_each(|partition| _ = world.add(partition, partition % brokers));
        world.assign();
        worst_delay(&mut world, 1_000, &template, 10, 3_000);
        delays.push(worst_delay(&mut world, 1_000, &template, 10, 8_000));
    }
    assert!(delays[0] <= 500 && delays[1] <= 1_300, "{delays:?}");
}

#[test]
fn partitions_that_have_sent_nothing_yet_are_taken_to_be_like_the_others() {
    let (mut world, template) = (World::new(PeerKind::Seawall, 1), template(1, 100_000));
    (0..200).for_each(|partition| world.add(partition, 1).write(&template, 1));
    world.assign();
    // Three round trips until the first records, and a fourth for the rest. On one connection they would take ten more.
    world.run_until(1_200, |world| (0..200).all(|partition| world.is_in_sync(partition)));
}

#[test]
fn a_busy_source_is_asked_at_a_pace_and_an_idle_one_twice_a_second() {
    let mut world = World::new(PeerKind::Seawall, 1);
    world.network.round_trip_ms = 2;
    (0..100).for_each(|partition| _ = world.add(partition, 1));
    world.assign();
    world.run(1_000);
    let before = world.requests;
    world.run(10_000);
    let idle = world.requests - before;
    let delay = worst_delay(&mut world, 100, &template(1, 100), 20, 10_000);
    let busy = world.requests - before - idle;
    assert!(idle <= 21 && busy <= 200 && delay <= 100, "{idle} and {busy} requests, {delay} ms");
    assert_eq!(world.sent_bytes, world.copied_bytes(), "nothing is sent twice");
}

#[test]
fn the_throttle_holds_and_serves_caught_up_partitions_first() {
    const THROTTLE: u64 = 4_000_000;
    for kind in KINDS {
        let (mut world, small) = (World::new(kind, 1), template(10, 1_000));
        (0..10).for_each(|partition| _ = world.add(partition, partition % 2));
        (10..13).for_each(|partition| world.add(partition, partition % 2).write(&template(16, 1_000), 5_000));
        world.throttle = Some(THROTTLE);
        world.assign();
        worst_delay(&mut world, 10, &small, 1, 2_000);
        let (sent, copied) = (world.sent_bytes, world.copied_bytes());
        let delay = worst_delay(&mut world, 10, &small, 1, 10_000);
        let (sent, copied) = ((world.sent_bytes - sent) as u64 / 10, (world.copied_bytes() - copied) as u64 / 10);
        assert!(sent <= THROTTLE * 105 / 100 && copied >= THROTTLE * 85 / 100, "{sent} sent, {copied} copied");
        assert!(delay <= 400, "{delay} ms");
        let mut survey = SurveyResponse::default();
        world.planner.add_to(LINK, &mut survey, world.now);
        assert!(survey.bytes_per_second.abs_diff(THROTTLE) < THROTTLE / 5, "{}", survey.bytes_per_second);

        world.throttle = None;
        world.assign();
        assert!(rate(&mut world, 2_000) > 5 * THROTTLE);
    }
}

#[test]
fn the_throttle_holds_when_caught_up_partitions_alone_exceed_it() {
    let mut world = World::new(PeerKind::Seawall, 1);
    (0..20).for_each(|partition| _ = world.add(partition, partition % 5));
    world.throttle = Some(500_000);
    world.assign();
    worst_delay(&mut world, 20, &template(10, 1_000), 2, 20_000);
    assert!((8_000_000..=11_000_000).contains(&world.sent_bytes), "{}", world.sent_bytes);
}

#[test]
fn a_broker_exceeds_its_share_of_the_throttle_only_under_a_recent_grant_for_that_share() {
    const SHARE: u64 = 1_000_000;
    let mut world = World::new(PeerKind::Seawall, 1);
    world.add(0, 1).write(&template(16, 1_000), 5_000);
    world.throttle = Some(SHARE);
    world.assign();
    world.run(2_000);
    let mut survey = SurveyResponse::default();
    world.planner.add_to(LINK, &mut survey, world.now);
    assert_eq!((survey.throttle_share, survey.is_throttled), (SHARE, true));
    let shares = |world: &mut World| (rate(world, crate::limits::THROTTLE_GRANT_MS) + SHARE / 2) / SHARE;
    for (share, expected) in [(SHARE + 1, 1), (SHARE, 3)] {
        world.planner.grant_throttle(LINK, Some(ThrottleGrant { share, bytes_per_second: 3 * SHARE }), world.now);
        world.assign();
        assert_eq!(shares(&mut world), expected);
    }
    assert_eq!(shares(&mut world), 1, "the coordinator is gone");
}
