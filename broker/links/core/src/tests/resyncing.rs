//! Resyncs of a former owner whose topics differ from the new owner's, or that does not catch up.

use protocol::ids::{TopicId, TopicPartition};
use protocol::metadata::features::Feature;
use protocol::metadata::links::LinkState::{Mirroring, Resyncing};
use protocol::metadata::record::{Fact, TopicLinked};
use protocol::rpc::pb::links::v1::SwitchKind::{Failover, Resync, Switchover};
use protocol::rpc::pb::links::v1::{AlterLinkRequest, SwitchLinkRequest};

use super::switching::{command, commit_to, fenced, fenced_after, with_every_crash};
use super::world::{World, orders};
use crate::catalog::testing::id;

fn first(topic: TopicId) -> TopicPartition {
    TopicPartition { topic, partition: 0 }
}

fn create(world: &mut World, site: usize, topic: TopicId) {
    let cluster = &mut world.sites[site].cluster;
    cluster.create(topic, "shop.new");
    cluster.apply(Fact::TopicLinked(TopicLinked { topic, link: Some(cluster.link().id) }));
}

/// Site 0 is fenced, and has two records in a topic that site 1 has never heard of.
fn with_orphan(change: impl FnOnce(&mut World)) -> World {
    let mut world = fenced_after(|world| {
        create(world, 0, id(2));
        commit_to(world, first(id(2)));
    });
    change(&mut world);
    world.run(3_000);
    world
}

fn resync(world: &mut World) {
    command(world, 0, Resync);
    world.run_until(15_000, |world| world.sites[0].state() == Some(Mirroring));
}

#[track_caller]
fn assert_replaced_by(world: &mut World, topic: TopicId) {
    world.run(4_000);
    let report = world.last_switch(0);
    assert!(matches!(&report.warnings[..], [only] if only.contains("never got topic shop.new")), "{report:?}");
    assert_eq!((world.sites[0].log(first(id(2))).end(), world.sites[0].set_aside), (0, report.rewound_records));
    assert!(world.sites[1].takes_writes(first(topic), world.now));
    world.assert_healthy();
    world.switch(0, Switchover).unwrap();
    world.run_until(2_000, |world| world.sites[0].takes_writes(first(topic), world.now));
}

#[test]
fn a_topic_that_only_the_former_owner_has_is_set_aside_and_goes_on_at_the_owner() {
    with_every_crash(|| with_orphan(|_| {}), resync, |world| assert_replaced_by(world, id(2)));
}

#[test]
fn a_topic_whose_name_the_owner_has_given_to_another_is_set_aside_before_it_makes_way() {
    let mut world = with_orphan(|world| create(world, 1, id(3)));
    let request = SwitchLinkRequest { kind: Resync.into(), dry_run: true, ..Default::default() };
    let planned = world.switch_with(0, request).unwrap();
    world.sites[0].refuses_rewinds = true;
    world.switch(0, Resync).unwrap();
    world.run(6_000);
    assert_eq!(world.sites[0].cluster.image.topics.by_name("shop.new").map(|topic| topic.id), Some(id(2)));
    world.sites[0].refuses_rewinds = false;
    world.run(10_000);
    let report = world.last_switch(0);
    assert_eq!((report.outcomes, report.warnings), (planned.outcomes, planned.warnings));
    assert_replaced_by(&mut world, id(3));
}

#[test]
fn a_resync_keeps_and_names_a_topic_that_the_owner_cannot_replace() {
    let mut world = with_orphan(|world| world.sites[1].cluster.create(id(3), "shop.new"));
    resync(&mut world);
    let report = world.last_switch(0);
    assert!(
        matches!(&report.warnings[..], [only] if only.contains("shop.new") && only.contains("its records stay")),
        "{report:?}"
    );
    assert_eq!(world.sites[0].log(first(id(2))).end(), 2);
}

#[test]
fn a_resync_keeps_and_names_a_topic_whose_name_an_owner_below_version_9_has_given_to_another() {
    let mut world = with_orphan(|world| {
        create(world, 1, id(3));
        let image = &mut world.sites[1].cluster.image;
        (image.cluster.metadata_version, image.batch_no) = (Feature::LinkRecovery.since() - 1, image.batch_no.next());
    });
    world.run(3_000);
    let request = SwitchLinkRequest { kind: Resync.into(), dry_run: true, ..Default::default() };
    let planned = world.switch_with(0, request).unwrap();
    world.switch(0, Resync).unwrap();
    world.run(6_000);
    assert_eq!(world.sites[0].cluster.image.topics.by_name("shop.new").map(|topic| topic.id), Some(id(2)));
    assert!(world.problems(0).contains(&"link-name-clash".to_owned()));
    for report in [planned, world.last_switch(0)] {
        let about: Vec<_> = report.warnings.iter().filter(|warning| warning.contains("shop.new")).collect();
        assert!(report.has_ended && matches!(about[..], [only] if only.contains("is not copied")), "{report:?}");
    }
}

#[test]
fn a_resync_ends_although_retention_keeps_overtaking_a_partition() {
    let mut world = fenced();
    world.switch(0, Resync).unwrap();
    for _ in 0..500 {
        world.sites[1].logs.entry(orders(0)).or_default().start += 1_000;
        world.run(10);
    }
    assert_eq!(world.sites[0].state(), Some(Mirroring));
}

#[test]
fn a_failover_in_the_middle_of_a_resync_needs_keep_all() {
    let mut world = fenced();
    world.sites[0].offline.insert(orders(1));
    world.switch(0, Resync).unwrap();
    world.run(3_000);
    assert!(world.sites[0].state() == Some(Resyncing) && world.sites[0].set_aside > 0);
    world.is_disconnected = true;
    assert!(world.switch(0, Failover).unwrap_err().message.contains("may tear"));
    world.switch_with(0, SwitchLinkRequest { kind: Failover.into(), keep_all: true, ..Default::default() }).unwrap();
    world.run_until(5_000, |world| world.takes_writes(0));
    assert!(!world.last_switch(0).is_atomic);
}

#[test]
fn a_cut_that_leaves_out_diverged_topics_allows_no_failover_in_the_middle_of_a_resync() {
    let mut world = fenced();
    world.alter(1, AlterLinkRequest { max_lag_ms: Some(60_000), ..Default::default() }).unwrap();
    world.run(3_000);
    world.sites[0].refuses_rewinds = true;
    world.switch(0, Resync).unwrap();
    world.run(5_000);
    assert!(world.sites[0].link().is_some_and(|link| link.state == Resyncing && link.terms.max_lag_ms.is_some()));
    world.is_disconnected = true;
    assert!(world.switch(0, Failover).unwrap_err().message.contains("middle of its resync"));
}

#[test]
fn a_resync_that_cannot_tell_where_the_logs_part_counts_the_whole_log_and_says_so() {
    let mut world = fenced();
    let end = world.sites[0].log(orders(0)).end();
    world.is_producing = true;
    world.run_until(10_000, |world| world.sites[1].log(orders(0)).end() > end);
    world.sites[1].logs.get_mut(&orders(0)).unwrap().trim(end - 1);
    world.run(3_000);
    let request = SwitchLinkRequest { kind: Resync.into(), dry_run: true, ..Default::default() };
    let planned = world.switch_with(0, request).unwrap();
    resync(&mut world);
    for report in [planned, world.last_switch(0)] {
        assert_eq!((report.outcomes[0].rewound_records, report.rewound_records), (end, world.sites[0].set_aside));
        assert!(matches!(&report.warnings[..], [only] if only.contains("upper bound")), "{report:?}");
    }
}

#[test]
fn a_second_rewind_of_a_log_adds_to_the_count_and_a_repeated_order_does_not() {
    let mut world = fenced();
    world.sites[0].offline.insert(orders(1));
    world.switch(0, Resync).unwrap();
    world.run(3_000);
    let first = world.sites[0].set_aside;
    world.sites[1].logs.get_mut(&orders(0)).unwrap().entries.pop();
    for refuses in [true, false] {
        world.sites[0].refuses_rewinds = refuses;
        world.restart(0);
        world.run(5_000);
    }
    assert_eq!((world.last_switch(0).rewound_records, world.sites[0].set_aside), (first + 1, first + 1));
}

#[test]
fn a_divergence_at_an_unknown_offset_is_reported_with_its_cause() {
    let mut world = World::linked(&super::world::terms());
    world.fork_cause = Some("other holes");
    world.sites[0].logs.get_mut(&orders(0)).unwrap().entries.truncate(2);
    world.run(30_000);
    let problems = format!("{:?}", world.describe(1).problems);
    assert!(problems.contains("has diverged from the source: other holes"), "{problems}");
}

#[test]
fn a_resync_shows_consumers_a_newer_epoch_or_warns_that_there_is_none() {
    for (has_new_epoch, is_hidden) in [(true, false), (false, false), (true, true)] {
        let mut world = World::linked(&super::world::terms());
        world.hides_forks = is_hidden;
        world.sites[0].logs.get_mut(&orders(0)).unwrap().entries.truncate(2);
        if has_new_epoch {
            world.sites[0].cluster.elect_uncleanly(id(1));
        }
        world.run(3_000);
        let request = SwitchLinkRequest { kind: Resync.into(), dry_run: true, ..Default::default() };
        let planned = world.switch_with(1, request).unwrap();
        world.switch(1, Resync).unwrap();
        world.run(3_000);
        assert_eq!(world.sites[1].rewound_for_epoch, Some(world.sites[0].leader_epoch(orders(0))));
        for report in [planned, world.last_switch(1)] {
            let warns = report.warnings.iter().any(|it| it.contains("may miss the rewind of shop.orders"));
            assert_eq!(warns, is_hidden || !has_new_epoch, "{report:?}");
        }
    }
}

#[test]
fn an_owner_begins_a_new_epoch_if_a_mirror_shows_its_present_one_for_other_records() {
    use protocol::metadata::record::{EpochsRaised, RaisedEpoch};

    let mut world = World::linked(&super::world::terms());
    world.sites[0].logs.get_mut(&orders(0)).unwrap().entries.truncate(2);
    world.sites[0].cluster.elect_uncleanly(id(1));
    // As for a restored owner, whose epochs come near the mirror's own.
    let shown = world.sites[0].leader_epoch(orders(0));
    let own_from = protocol::ids::LeaderEpoch(shown + protocol::limits::LINK_EPOCH_GAP);
    let partitions = vec![RaisedEpoch { partition: 0, own_from }];
    world.sites[1].cluster.apply(Fact::EpochsRaised(EpochsRaised { topic: id(1), partitions }));
    world.run(6_000);
    world.switch(1, Resync).unwrap();
    world.run(3_000);
    assert_eq!(world.sites[1].rewound_for_epoch, Some(shown + 1));
}

#[test]
fn an_owner_below_the_shown_epoch_passes_it_after_the_resync_has_warned() {
    use protocol::metadata::record::{EpochsRaised, RaisedEpoch};

    let mut world = World::linked(&super::world::terms());
    world.sites[0].logs.get_mut(&orders(0)).unwrap().entries.truncate(2);
    let shown = world.sites[0].leader_epoch(orders(0)) + 5;
    let own_from = protocol::ids::LeaderEpoch(shown + protocol::limits::LINK_EPOCH_GAP);
    let partitions = vec![RaisedEpoch { partition: 0, own_from }];
    world.sites[1].cluster.apply(Fact::EpochsRaised(EpochsRaised { topic: id(1), partitions }));
    world.run(3_000);
    world.switch(1, Resync).unwrap();
    world.run(10_000);
    assert!(world.last_switch(1).warnings.iter().any(|it| it.contains("may miss the rewind")));
    assert_eq!(world.sites[0].leader_epoch(orders(0)), shown + 1);
}

#[test]
fn a_mirror_shows_the_epoch_of_its_last_batch_after_an_election_at_the_owner() {
    use protocol::metadata::record::{PartitionChange, PartitionsChanged};

    let mut world = World::linked(&super::world::terms());
    let changes = vec![PartitionChange { bump_leader_epoch: true, ..Default::default() }];
    world.sites[0].cluster.apply(Fact::PartitionsChanged(PartitionsChanged { topic: id(1), changes }));
    world.run(6_000);
    assert_eq!(world.sites[1].cluster.image.shown_leader_epoch(orders(0)).0, world.sites[0].leader_epoch(orders(0)));
    world.assert_healthy();
}

/// Lets the mirror copy a batch of a new leader epoch, and hides that log from surveys before one has seen the batch.
fn copy_new_epoch_unseen(world: &mut World) -> u32 {
    use protocol::metadata::record::{PartitionChange, PartitionsChanged};

    let changes = vec![PartitionChange { bump_leader_epoch: true, ..Default::default() }];
    world.sites[0].cluster.apply(Fact::PartitionsChanged(PartitionsChanged { topic: id(1), changes }));
    let epoch = world.sites[0].leader_epoch(orders(0));
    world.run_until(1_000, |world| world.sites[1].end(orders(0)).last_epoch == Some(epoch));
    world.sites[1].offline.insert(orders(0));
    epoch
}

fn shown_epoch(world: &World) -> u32 {
    world.sites[1].cluster.image.shown_leader_epoch(orders(0)).0
}

#[test]
fn a_mirror_shows_the_epoch_of_a_batch_that_arrived_just_before_copying_stopped() {
    // After 100 ms the owner still counts as present.
    for (is_paused, unseen_ms) in [(false, 100), (false, 10_000), (true, 2_000)] {
        let mut world = World::linked(&super::world::terms());
        let epoch = copy_new_epoch_unseen(&mut world);
        if is_paused {
            world.alter(1, AlterLinkRequest { is_paused: Some(true), ..Default::default() }).unwrap();
        } else {
            world.is_disconnected = true;
        }
        world.run(unseen_ms);
        assert!(shown_epoch(&world) < epoch);
        world.sites[1].offline.clear();
        world.run(6_000);
        assert_eq!(shown_epoch(&world), epoch, "{is_paused}, {unseen_ms}");
    }
}

#[test]
fn a_mirror_without_its_owner_shows_no_new_epoch_of_a_topic_outside_the_cut() {
    let mut world = World::new();
    world.run(1_000);
    world.stalled.insert(orders(1));
    world.create(&super::world::terms()).unwrap();
    world.run(3_000);
    let epoch = copy_new_epoch_unseen(&mut world);
    world.is_disconnected = true;
    world.run(100);
    world.sites[1].offline.clear();
    world.run(10_000);
    assert!(shown_epoch(&world) < epoch);
}

#[test]
fn a_resync_names_the_offsets_that_a_former_owners_empty_log_skips() {
    let mut world = fenced();
    let ours = world.sites[0].logs.get_mut(&orders(0)).unwrap();
    ours.trim(u64::MAX);
    let from = ours.end();
    world.sites[1].logs.get_mut(&orders(0)).unwrap().start = from + 10;
    world.run(3_000);
    resync(&mut world);
    assert_skipped(&mut world, &format!("the records of shop.orders/0 from offset {from} to {}", from + 9));
}

#[track_caller]
fn assert_skipped(world: &mut World, records: &str) {
    let (problems, words) = (world.describe(0).problems, format!("has deleted {records} before"));
    assert!(problems.iter().any(|it| it.kind == "link-overtaken" && it.message.contains(&words)), "{problems:?}");
}

#[test]
fn a_resync_that_cannot_tell_where_the_logs_part_names_all_offsets_that_may_be_missing() {
    let mut world = fenced();
    let end = world.sites[0].log(orders(0)).end();
    world.is_producing = true;
    world.run_until(10_000, |world| world.sites[1].log(orders(0)).end() > end);
    world.sites[1].logs.get_mut(&orders(0)).unwrap().trim(end - 1);
    world.stalled.insert(orders(0));
    world.run(3_000);
    resync(&mut world);
    assert_skipped(&mut world, &format!("at most the records of shop.orders/0 from offset 0 to {}", end - 2));
    // The offsets that the log skips next are exact, but the report still includes the others.
    world.sites[1].logs.get_mut(&orders(0)).unwrap().trim(u64::MAX);
    world.restart(0);
    world.run(6_000);
    let last = world.sites[1].log(orders(0)).start - 1;
    assert_skipped(&mut world, &format!("at most the records of shop.orders/0 from offset 0 to {last}"));
}

#[test]
fn a_topic_that_arrives_before_the_first_cut_of_a_resync_counts_from_offset_0_as_an_upper_bound() {
    let mut world = fenced();
    create(&mut world, 1, id(2));
    world.sites[1].logs.entry(first(id(2))).or_default().start = 10;
    resync(&mut world);
    world.run(6_000);
    assert_skipped(&mut world, "at most the records of shop.new/0 from offset 0 to 9");
}

#[test]
fn a_resync_names_no_offsets_if_the_owner_has_only_deleted_what_both_had() {
    let mut world = fenced();
    world.sites[1].logs.get_mut(&orders(0)).unwrap().trim(10);
    world.run(3_000);
    resync(&mut world);
    assert!(world.sites[0].set_aside > 0);
    assert!(!world.problems(0).contains(&"link-overtaken".to_owned()));
}
