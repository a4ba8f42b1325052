//! Switches while the mirror still delays the deletion of records.

use protocol::metadata::draft::Fold;
use protocol::metadata::record::{
    ConfigResource, EpochsRaised, Fact, RaisedEpoch, TopicCreated, TopicLinked, TopicPurged,
};
use protocol::metadata::time::{Gap, Gaps};
use protocol::rpc::pb::links::v1::SwitchKind::{Failover, Switchover};
use protocol::rpc::pb::links::v1::{SwitchLinkRequest, SwitchReport};

use super::world::{World, orders, terms};

fn trim(world: &mut World, before: u64) {
    world.sites[0].logs.get_mut(&orders(0)).unwrap().trim(before);
}

/// The mirror has waited for 3 of 20 s to delete ten records.
fn waiting() -> World {
    let mut world = World::linked(&terms());
    world.sites[1].cluster.set(ConfigResource::Cluster, "delete.grace.ms", "20000");
    trim(&mut world, 10);
    world.run(3_000);
    world
}

fn start_and_delays(world: &mut World) -> (u64, usize) {
    (world.sites[1].log(orders(0)).start, world.describe(1).delayed.len())
}

#[track_caller]
fn assert_revives_twenty(report: &SwitchReport, fate: &str) {
    let revived: Vec<_> = report.outcomes.iter().map(|of| (of.trimmed_before, of.revived_records)).collect();
    assert_eq!(revived, [(20, 20), (0, 0)]);
    let text =
        format!("20 records that the source has deleted can be read here: shop.orders/0 before offset 20; {fate}");
    assert_eq!(report.warnings.iter().filter(|warning| warning.starts_with(&text)).count(), 1, "{report:?}");
}

#[test]
fn no_trim_is_made_early_because_a_clock_leaps_ahead_or_was_behind() {
    for (at_trim, later) in [(0, 3_600_000), (-3_600_000, 0)] {
        let mut world = World::linked(&terms());
        world.sites[1].cluster.set(ConfigResource::Cluster, "delete.grace.ms", "20000");
        world.clock_error_ms = at_trim;
        trim(&mut world, 10);
        world.run(3_000);
        world.clock_error_ms = later;
        for (passed_ms, start) in [(5_000, 0), (20_000, 10)] {
            world.run(passed_ms);
            assert_eq!(world.sites[1].log(orders(0)).start, start, "{at_trim}");
        }
    }
}

#[test]
fn a_trim_that_was_dated_a_year_ahead_waits_from_the_correction_of_the_clock() {
    let mut world = World::linked(&terms());
    world.sites[1].cluster.set(ConfigResource::Cluster, "delete.grace.ms", "20000");
    world.controller_ahead_ms = 365 * 86_400_000;
    trim(&mut world, 10);
    world.run(3_000);
    world.controller_ahead_ms = 0;
    for (passed_ms, start) in [(15_000, 0), (10_000, 10)] {
        world.run(passed_ms);
        assert_eq!(world.sites[1].log(orders(0)).start, start);
    }
}

#[test]
fn a_shared_clock_that_is_behind_for_a_moment_does_not_shorten_the_wait_of_a_trim() {
    let mut world = waiting();
    world.wall_origin -= 86_400_000;
    world.run(3_000);
    world.wall_origin += 86_400_000;
    for (passed_ms, start) in [(5_000, 0), (15_000, 10)] {
        world.run(passed_ms);
        assert_eq!(world.sites[1].log(orders(0)).start, start);
    }
}

#[test]
fn a_leap_of_all_clocks_does_not_shorten_the_wait_of_a_trim() {
    let mut world = waiting();
    let from_ms = world.wall_origin + world.now.cast_signed();
    world.wall_origin += 86_400_000;
    world.gaps = Gaps::of([Gap { from_ms, to_ms: from_ms + 86_400_000 }]);
    for (passed_ms, start) in [(5_000, 0), (20_000, 10)] {
        world.run(passed_ms);
        assert_eq!(world.sites[1].log(orders(0)).start, start);
    }
}

#[test]
fn retention_waits_for_a_mirror_that_is_cut_off_although_a_clock_leaps_ahead() {
    let holds_back = |world: &World| world.sites[0].link().is_some_and(|link| link.holds_back);
    let mut world = World::linked(&terms());
    world.run(3_000);
    world.is_disconnected = true;
    world.run(3_000);
    world.clock_error_ms = 2 * 86_400_000;
    world.run(10_000);
    assert!(holds_back(&world));
    world.wall_origin += std::mem::take(&mut world.clock_error_ms);
    world.run(10_000);
    assert!(!holds_back(&world), "that time has really passed");
}

#[test]
fn retention_waits_for_a_mirror_that_is_cut_off_although_a_clock_was_behind_at_the_last_cut() {
    let mut world = World::linked(&terms());
    world.run(3_000);
    // Two days pass, of which the coordinators' clocks show two minutes.
    world.wall_origin += 2 * 86_400_000;
    world.clock_error_ms = 120_000 - 2 * 86_400_000;
    world.run(3_000);
    world.is_disconnected = true;
    world.run(3_000);
    world.clock_error_ms = 0;
    world.run(10_000);
    assert!(world.sites[0].link().is_some_and(|link| link.holds_back));
}

#[test]
fn after_a_switchover_each_trim_is_made_when_its_time_has_come() {
    let mut world = waiting();
    trim(&mut world, 20);
    world.switch(1, Switchover).unwrap();
    world.run(5_000);
    assert_revives_twenty(&world.last_switch(1), "the link deletes them");
    assert_eq!(start_and_delays(&mut world), (0, 1));
    for expected in [(10, 1), (20, 0)] {
        world.restart(1);
        world.run(25_000);
        assert_eq!(start_and_delays(&mut world), expected);
    }
    world.assert_healthy();
}

#[test]
fn a_failover_keeps_trimmed_records_and_names_them_also_in_a_partition_that_follows_later() {
    for is_offline in [false, true] {
        let mut world = waiting();
        trim(&mut world, 20);
        world.run(2_000);
        (world.is_disconnected, world.is_producing) = (true, false);
        world.restart(1);
        let request = SwitchLinkRequest { kind: Failover.into(), dry_run: true, ..Default::default() };
        assert_revives_twenty(&world.switch_with(1, request).unwrap(), "they stay");
        world.sites[1].offline.extend(is_offline.then_some(orders(0)));
        world.switch(1, Failover).unwrap();
        world.run(5_000);
        world.sites[1].offline.clear();
        world.run(30_000);
        assert_revives_twenty(&world.last_switch(1), "they stay");
        assert_eq!(start_and_delays(&mut world), (0, 0));
    }
}

/// The new owner waits, and is alone.
fn inherited() -> World {
    let mut world = waiting();
    world.switch(1, Switchover).unwrap();
    world.run(5_000);
    (world.is_disconnected, world.is_producing) = (true, false);
    assert_eq!(start_and_delays(&mut world), (0, 1));
    world
}

#[test]
fn an_inherited_trim_ends_before_the_records_that_have_followed_an_unclean_election() {
    let mut world = inherited();
    let epoch = world.sites[1].leader_epoch(orders(0));
    world.sites[1].logs.get_mut(&orders(0)).unwrap().entries[4..].iter_mut().for_each(|entry| entry.epoch = epoch);
    world.run(25_000);
    assert_eq!(start_and_delays(&mut world), (4, 0));
}

#[test]
fn an_inherited_trim_spares_another_topic_with_the_same_id() {
    let (mut world, topic) = (inherited(), orders(0).topic);
    let link = world.sites[1].link().map(|link| link.id);
    let cluster = &mut world.sites[1].cluster;
    let own_from = cluster.image.links.foreign_log(orders(0)).own_from;
    let (name, created_ms) = ("shop.orders".to_owned(), cluster.image.topics.get(topic).unwrap().created_ms + 1);
    cluster.delete(topic);
    cluster.apply(Fact::TopicPurged(TopicPurged { topic }));
    cluster.apply(Fact::TopicCreated(TopicCreated { topic, name, replication_factor: 1, created_ms }));
    cluster.grow(topic, 2);
    // Batches from a backup are foreign too.
    cluster
        .image
        .fold(&Fact::EpochsRaised(EpochsRaised { topic, partitions: vec![RaisedEpoch { partition: 0, own_from }] }));
    cluster.apply(Fact::TopicLinked(TopicLinked { topic, link }));
    world.run(25_000);
    assert_eq!(start_and_delays(&mut world), (0, 0));
}

#[test]
fn a_trim_that_the_source_has_lost_does_not_shorten_the_wait_of_the_next() {
    let mut world = World::linked(&terms());
    world.sites[1].cluster.set(ConfigResource::Cluster, "delete.grace.ms", "20000");
    world.is_producing = false;
    let whole = world.sites[0].log(orders(0));
    world.sites[0].logs.values_mut().for_each(|log| log.trim(10));
    world.run(5_000);
    world.sites[0].logs.insert(orders(0), whole);
    world.run(10_000);
    trim(&mut world, 10);
    world.run(12_000);
    assert_eq!([0, 1].map(|partition| world.sites[1].log(orders(partition)).start), [0, 10]);
}
