//! Recoveries of the controllers that set the image back, while the logs and `__links` stay as they are.

use protocol::ids::TopicPartition;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::LinkState::{Closed, Fenced, Mirroring, Owning, Stopping};
use protocol::metadata::links::Terms;
use protocol::metadata::names::OFFSETS_TOPIC;
use protocol::metadata::record::{Fact, TopicLinked};
use protocol::metadata::recovery::{begin_again, epoch_floor, next_incarnation};
use protocol::rpc::pb::links::v1::SwitchKind::{Failover, Resync, Switchover};
use protocol::rpc::pb::links::v1::{
    DeleteLinkRequest, DescribeLinksRequest, SwitchLinkRequest, coordinator_request::Request,
    coordinator_response::Response,
};

use super::site::{Entry, Log};
use super::switching::{assert_whole, is_group_awaited, torn, with_older_offsets};
use super::world::{World, orders, terms};
use crate::catalog::testing::id;

fn image(world: &World, site: usize) -> MetadataImage {
    world.sites[site].cluster.image.clone()
}

pub(super) fn recover(world: &mut World, site: usize, mut survivor: MetadataImage) {
    let lost = image(world, site);
    (survivor.cluster.incarnation, survivor.batch_no) = (lost.cluster.incarnation + 1, lost.batch_no.next());
    survivor.mark_links_unchecked();
    world.sites[site].cluster.image = survivor;
    world.restart(site);
}

fn reported(world: &mut World, site: usize, kind: &str) -> String {
    world.describe(site).problems.into_iter().find(|problem| problem.kind == kind).expect(kind).message
}

#[test]
fn a_recovery_that_loses_nothing_is_not_reported() {
    let mut world = World::linked(&terms());
    for site in 0..2 {
        let survivor = image(&world, site);
        recover(&mut world, site, survivor);
        world.run(6_000);
        world.assert_healthy();
    }
}

#[test]
fn a_topic_that_is_deleted_after_a_recovery_and_purged_at_once_does_not_count_as_lost() {
    let mut world = World::linked(&terms());
    world.is_producing = false;
    world.run(2_000);
    world.sites[0].refuses_links = true;
    world.sites[0].cluster.delete(id(1));
    let survivor = image(&world, 0);
    recover(&mut world, 0, survivor);
    world.run(3_000);
    world.sites[0].purge(&[protocol::rpc::convert::topic_id_bytes(id(1))]);
    world.sites[0].refuses_links = false;
    world.run_until(15_000, |world| world.sites[1].cluster.image.topics.by_name("shop.orders").is_none());
    world.run(6_000);
    world.assert_healthy();
}

fn delete_and_purge(world: &mut World, site: usize) {
    world.sites[site].cluster.delete(id(1));
    world.sites[site].purge(&[protocol::rpc::convert::topic_id_bytes(id(1))]);
}

#[test]
fn nor_does_one_that_is_purged_before_the_coordinator_has_seen_its_link_checked() {
    let mut world = World::linked(&terms());
    world.is_producing = false;
    world.run(2_000);
    let survivor = image(&world, 0);
    recover(&mut world, 0, survivor);
    world.run_until(100, |world| !world.sites[0].cluster.link().is_unchecked);
    delete_and_purge(&mut world, 0);
    world.restart(0);
    world.run_until(15_000, |world| world.sites[1].cluster.image.topics.by_name("shop.orders").is_none());
    world.run(6_000);
    world.assert_healthy();
}

#[test]
fn nor_does_one_that_the_link_has_purged_just_before_the_recovery() {
    for (is_kafka, is_renamed) in [(false, false), (true, false), (false, true)] {
        let (mut world, owner) = (World::new(), usize::from(is_kafka));
        (world.is_kafka, world.is_producing, world.sites[owner].is_grace_over) = (is_kafka, false, true);
        world.create(&terms()).unwrap();
        world.run(3_000);
        if is_kafka {
            world.switch(1, Failover).unwrap();
        }
        world.refuses_calls = true;
        world.run(3_000);
        world.sites[owner].cluster.delete(id(1));
        if is_renamed {
            world.sites[owner].cluster.restore(id(1), "unlinked");
            world.sites[owner].cluster.delete(id(1));
        }
        world.run_until(3_000, |world| world.sites[owner].cluster.image.topics.get(id(1)).is_none());
        let survivor = image(&world, owner);
        recover(&mut world, owner, survivor);
        world.refuses_calls = false;
        world.run(9_000);
        assert_eq!(world.describe(owner).problems, []);
        assert!(image(&world, 1).topics.get(id(1)).is_none());
    }
}

#[test]
fn a_lost_failover_is_made_again_and_takes_back_no_write_of_the_new_owner() {
    for (state, crash) in [Mirroring, Stopping].into_iter().flat_map(|state| (0..8).map(move |at| (state, at))) {
        let mut world = World::linked(&terms());
        world.stalled.insert(orders(1));
        world.run(1_500);
        world.is_disconnected = true;
        world.switch(1, Failover).unwrap();
        world.run_until(1_000, |world| world.sites[1].state() == Some(state));
        let survivor = image(&world, 1);
        world.run(3_000);
        world.is_producing = false;
        world.sites[1].begin_producer();
        let kept = |world: &World| {
            let site = &world.sites[1];
            (site.logs.clone(), site.offset(), site.transactional_ids.clone())
        };
        let before = kept(&world);
        (world.crash, world.sites[1].refuses_links) = (Some((1, crash)), true);
        recover(&mut world, 1, survivor);
        world.run(100);
        world.sites[1].refuses_links = false;
        world.run(3_000);
        assert!(world.takes_writes(1) && kept(&world) == before, "{state:?}, {crash}");
        let lost = reported(&mut world, 1, "link-recovered");
        assert!(lost.contains("the switch to turn 2") && lost.contains("a rewind of topic shop.orders"), "{lost}");
    }
}

#[test]
fn a_former_owner_that_has_lost_its_switchover_is_the_mirror_again_without_a_word_from_its_peer() {
    let mut world = World::linked(&terms());
    let survivor = image(&world, 0);
    world.switch(1, Switchover).unwrap();
    world.run(5_000);
    (world.refuses_calls, world.is_producing) = (true, false);
    recover(&mut world, 0, survivor);
    world.run(20);
    assert_eq!(world.states(), [Some(Mirroring), Some(Owning)]);
    assert!(world.describe(0).rpo_ms.is_some(), "it has kept its cut");
    world.refuses_calls = false;
    world.run(9_000);
    assert_eq!((world.problems(0), world.sites[0].set_aside), (vec!["link-recovered".to_owned()], 0));
}

#[test]
fn a_recovery_at_any_step_of_a_switchover_leaves_one_owner_with_all_commits() {
    for (takers, lost) in [&[1][..], &[1, 0]].into_iter().flat_map(|to| [0..1, 1..2, 0..2].map(|lost| (to, lost))) {
        for (of_taker, state, after_ms) in
            [(false, Closed, 0), (false, Mirroring, 0), (false, Mirroring, 1), (true, Stopping, 1)]
        {
            let mut world = World::linked(&terms());
            let survivors = [0, 1].map(|site| image(&world, site));
            for taker in takers {
                world.run(4_000);
                world.switch(*taker, Switchover).unwrap();
            }
            let watched = takers[takers.len() - 1] ^ usize::from(!of_taker);
            world.run_until(3_000, |world| world.sites[watched].state() == Some(state));
            world.run(after_ms);
            // The answer that hands the link over is lost with the controllers.
            world.restart(takers[takers.len() - 1]);
            lost.clone().for_each(|site| recover(&mut world, site, survivors[site].clone()));
            world.run(12_000);
            let (states, case) = (world.states(), format!("{takers:?}, {lost:?}, {after_ms} ms after {state:?}"));
            let owner = usize::from(world.takes_writes(1));
            assert!(world.takes_writes(owner) && states[1 - owner] == Some(Mirroring), "{case}: {states:?}");
            let committed: Vec<_> = world.committed.iter().map(|(transaction, ..)| *transaction).collect();
            assert!(world.sites[owner].log(orders(0)).committed() == committed && !world.has_had_two_writers, "{case}");
        }
    }
}

#[test]
fn a_former_owner_that_has_lost_the_rewinds_of_its_resync_stays_fenced_even_if_it_was_handed_the_link() {
    for is_handed in [false, true] {
        let mut world = World::linked(&terms());
        let survivor = image(&world, 0);
        for (site, kind) in [(1, Failover), (0, Resync)] {
            world.switch(site, kind).unwrap();
            world.run(6_000);
        }
        assert!(world.sites[0].set_aside > 0);
        world.sites[1].set_aside = 0;
        if is_handed {
            world.switch(0, Switchover).unwrap();
            world.run_until(3_000, |world| world.sites[1].state() == Some(Mirroring));
        }
        recover(&mut world, 0, survivor);
        world.run(12_000);
        assert_eq!((world.states(), world.sites[1].set_aside), ([Some(Fenced), Some(Owning)], 0));
    }
}

#[test]
fn a_cluster_that_loses_a_topic_or_a_partition_before_it_opens_leaves_the_link_to_the_one_that_has_them() {
    let moments = [(0, Closed, 0), (0, Mirroring, 0), (1, Stopping, 100)];
    for ((watched, state, after_ms), step) in moments.into_iter().flat_map(|it| (0..12).map(move |step| (it, step))) {
        let mut world = World::linked(&Terms { max_lag_ms: Some(60_000), ..terms() });
        let (survivor, owner) = (image(&world, 1), &mut world.sites[0].cluster);
        if step % 3 == 0 {
            owner.grow(id(1), 3);
        } else {
            owner.create(id(2), "shop.new");
            owner.apply(Fact::TopicLinked(TopicLinked { topic: id(2), link: Some(owner.link().id) }));
        }
        world.run(4_000);
        world.switch(1, Switchover).unwrap();
        world.run_until(3_000, |world| world.sites[watched].state() == Some(state));
        world.sites[1].unwritable = Some(0);
        world.run(after_ms);
        (world.sites[1].unwritable, world.crash) = (None, (step > 1).then_some((step % 2, step / 2)));
        recover(&mut world, 1, survivor);
        world.run(12_000);
        world.crash = None;
        let (owner, case) = (usize::from(world.takes_writes(1)), format!("{state:?}, {step}: {:?}", world.states()));
        assert!(world.takes_writes(owner) && world.states()[1 - owner] == Some(Mirroring), "{case}");
        assert!((owner == 0 || state == Closed) && world.sites[0].online() == world.sites[1].online(), "{case}");
        assert!(!world.has_had_two_writers && world.sites[0].set_aside == 0, "{case}");
        world.switch(1 - owner, Switchover).unwrap();
        world.run_until(5_000, |world| world.takes_writes(1 - owner));
    }
}

#[test]
fn a_failover_that_was_only_ordered_keeps_its_cut_if_the_switchover_before_it_is_lost() {
    let mut world = World::linked(&terms());
    let survivor = image(&world, 0);
    world.switch(1, Switchover).unwrap();
    world.run(6_000);
    (world.is_disconnected, world.is_producing, world.sites[0].refuses_links) = (true, false, true);
    world.switch(0, Failover).unwrap();
    world.run(100);
    assert_eq!(world.sites[0].state(), Some(Mirroring));
    recover(&mut world, 0, survivor);
    world.sites[0].refuses_links = false;
    world.run(6_000);
    let report = world.last_switch(0);
    assert!(world.takes_writes(0) && report.is_atomic, "{report:?}");
}

#[test]
fn an_owner_that_has_lost_a_switch_and_the_one_back_gets_its_turn_again() {
    let mut world = World::linked(&terms());
    let survivor = image(&world, 0);
    for site in [1, 0] {
        world.switch(site, Switchover).unwrap();
        world.run(6_000);
    }
    let own_from = image(&world, 0).links.foreign_log(orders(0)).own_from;
    recover(&mut world, 0, survivor);
    world.run(3_000);
    assert!(world.takes_writes(0) && world.sites[0].cluster.link().turn == 3);
    assert_eq!(image(&world, 0).links.foreign_log(orders(0)).own_from, own_from, "open transactions stay its own");
}

#[test]
fn a_mirror_names_the_rights_and_offsets_that_its_owner_has_lost_and_keeps_the_topics() {
    let mut world = World::linked(&terms());
    let (survivor, owner) = (image(&world, 0), &mut world.sites[0].cluster);
    owner.add_acls(&["deny eve read topic shop.orders"]);
    owner.create(id(2), "shop.new");
    owner.apply(Fact::TopicLinked(TopicLinked { topic: id(2), link: Some(owner.link().id) }));
    world.is_producing = false;
    world.run(4_000);
    let offsets = format!("group shop.billing (shop.orders/0 at {})", world.sites[0].offset().unwrap());
    world.sites[0].groups.clear();
    recover(&mut world, 0, survivor);
    world.restart(1);
    world.run(5_000);
    let lost = reported(&mut world, 1, "link-owner-recovered");
    assert!(lost.contains("User:eve") && lost.contains(&offsets), "{lost}");
    assert!(reported(&mut world, 0, "link-recovered").contains("topic shop.new"));
    assert!(world.sites[1].cluster.image.topics.by_name("shop.new").is_some(), "a lost topic is not a purged one");
}

fn begin_at_owner(world: &mut World, incarnation: u64) {
    let image = &mut world.sites[0].cluster.image;
    (image.cluster.incarnation, image.batch_no) = (incarnation, image.batch_no.next());
    world.restart(0);
    world.run(6_000);
}

#[test]
fn what_an_owner_removes_around_a_safe_failover_is_not_called_lost() {
    let (second, rival) = (next_incarnation(1, 0), next_incarnation(1, 1));
    let third = next_incarnation(second, 0);
    let cases = [
        (rival, third, 1, true),
        (rival, third, second, true),
        (rival, second, 1, true),
        (1, third, second, true),
        (1, second, 1, false),
        (1, third, 1, false),
        (second, third, second, false),
    ];
    for (known, new, safe_since, is_reported) in cases {
        let mut world = World::linked(&terms());
        let access = image(&world, 0).access;
        world.sites[0].cluster.add_acls(&["deny eve read topic shop.orders"]);
        world.is_producing = false;
        begin_at_owner(&mut world, known);
        let owner = &mut world.sites[0];
        owner.groups.clear();
        owner.cluster.image.access = access;
        owner.cluster.image.cluster.ancestors.extend((new == third).then_some(second));
        owner.cluster.image.cluster.lossless_since = Some(epoch_floor(safe_since));
        begin_at_owner(&mut world, new);
        if is_reported {
            let lost = reported(&mut world, 1, "link-owner-recovered");
            assert!(lost.contains("User:eve") && lost.contains("offsets"), "{lost}");
        } else {
            world.assert_healthy();
        }
    }
}

#[test]
fn the_rights_of_a_rival_are_named_even_if_its_catalog_was_never_wholly_applied() {
    let mut world = World::linked(&terms());
    let access = image(&world, 0).access;
    (world.is_producing, world.sites[1].refuses_all_but_rights) = (false, true);
    let owner = &mut world.sites[0].cluster;
    owner.add_acls(&["deny eve read topic shop.orders"]);
    owner.create(id(2), "shop.new");
    owner.apply(Fact::TopicLinked(TopicLinked { topic: id(2), link: Some(owner.link().id) }));
    begin_at_owner(&mut world, next_incarnation(1, 1));
    world.sites[1].refuses_all_but_rights = false;
    world.restart(1);
    world.sites[0].cluster.image.access = access;
    world.sites[0].cluster.image.cluster.lossless_since = Some(epoch_floor(1));
    begin_at_owner(&mut world, next_incarnation(1, 0));
    assert!(reported(&mut world, 1, "link-owner-recovered").contains("User:eve"));
}

#[test]
fn a_safe_failover_does_not_hide_the_offsets_that_an_unclean_election_after_it_loses() {
    for is_after in [true, false] {
        let mut world = World::linked(&terms());
        let offsets = image(&world, 0).topics.by_name(OFFSETS_TOPIC).unwrap().id;
        world.sites[0].cluster.elect_uncleanly(offsets);
        world.is_producing = false;
        world.run(4_000);
        let (owner, second) = (&mut world.sites[0], next_incarnation(1, 0));
        owner.cluster.image.topics = begin_again(&owner.cluster.image, second, 0).topics;
        owner.cluster.image.cluster.lossless_since = Some(epoch_floor(1));
        if is_after {
            owner.cluster.elect_uncleanly(offsets);
        }
        owner.groups.clear();
        begin_at_owner(&mut world, second);
        assert_eq!(world.problems(1).iter().any(|kind| kind == "link-owner-recovered"), is_after);
    }
}

#[test]
fn the_same_partitions_wait_as_before_and_a_released_one_keeps_its_commits() {
    for state in [Mirroring, Owning] {
        let mut world = World::linked(&terms());
        (world.is_disconnected, world.is_producing) = (true, false);
        world.sites[1].offline.extend([orders(0), orders(1)]);
        world.switch(1, Failover).unwrap();
        world.run_until(6_000, |world| world.sites[1].state() == Some(state));
        let survivor = image(&world, 1);
        world.run(6_000);
        world.sites[1].offline.remove(&orders(0));
        world.run_until(3_000, |world| world.takes_writes(1));
        let commit = Entry { epoch: world.sites[1].leader_epoch(orders(0)), transaction: 0, is_commit: true };
        world.sites[1].logs.entry(orders(0)).or_default().entries.push(commit);
        recover(&mut world, 1, survivor);
        world.run(3_000);
        assert_eq!(world.sites[1].log(orders(0)).entries.last(), Some(&commit));
        assert_eq!([0, 1].map(|number| world.sites[1].takes_writes(orders(number), world.now)), [true, false]);
    }
}

#[test]
fn an_owner_still_needs_permits_and_a_fenced_one_does_not_copy() {
    let mut world = World::linked(&terms());
    let as_mirror = image(&world, 1);
    world.switch(1, Switchover).unwrap();
    world.run_until(3_000, |world| world.sites[1].state() == Some(Owning));
    let unmirrored = image(&world, 1);
    world.run(5_000);
    world.refuses_calls = true;
    recover(&mut world, 1, unmirrored);
    world.run(20);
    assert!(world.sites[1].cluster.link().is_mirrored);

    world.refuses_calls = false;
    world.switch(0, Failover).unwrap();
    world.run(5_000);
    recover(&mut world, 1, as_mirror);
    world.run(3_000);
    assert_eq!(world.states(), [Some(Owning), Some(Fenced)]);
}

#[test]
fn a_former_owner_takes_no_write_however_long_the_repair_of_its_lost_switchover_takes() {
    let mut world = World::linked(&terms());
    let survivor = image(&world, 0);
    world.switch(1, Switchover).unwrap();
    world.run(5_000);
    world.sites[0].refuses_links = true;
    recover(&mut world, 0, survivor);
    world.run(10_000);
    assert_eq!((world.states(), world.has_had_two_writers), ([Some(Owning); 2], false));
    world.sites[0].refuses_links = false;
    world.run_until(2_000, |world| !world.sites[0].cluster.link().is_unchecked);
    assert_eq!(world.sites[0].state(), Some(Mirroring));
}

#[test]
fn a_resync_keeps_a_topic_that_the_new_owner_has_lost() {
    let mut world = World::linked(&terms());
    let (survivor, owner) = (image(&world, 1), &mut world.sites[0].cluster);
    owner.create(id(2), "shop.new");
    owner.apply(Fact::TopicLinked(TopicLinked { topic: id(2), link: Some(owner.link().id) }));
    world.is_producing = false;
    world.run(4_000);
    world.switch(1, Failover).unwrap();
    for _ in 0..2 {
        world.run(3_000);
        recover(&mut world, 1, survivor.clone());
    }
    world.run(8_000);
    world.switch(0, Resync).unwrap();
    world.run(6_000);
    assert!(world.last_switch(0).warnings.iter().any(|warning| warning.contains("its records stay")));
    assert_eq!([0, 1].map(|site| image(&world, site).topics.by_name("shop.new").is_some()), [true, false]);
}

#[test]
fn a_lost_rewind_is_made_again_if_a_replica_leads_that_has_missed_it() {
    for crash in 0..20 {
        let mut world = torn(&terms());
        let (survivor, unrewound) = (image(&world, 1), world.sites[1].logs.clone());
        world.switch(1, Failover).unwrap();
        world.run(3_000);
        let report = world.last_switch(1);
        (world.sites[1].logs, world.crash) = (unrewound, Some((1, crash)));
        recover(&mut world, 1, survivor);
        world.run_until(3_000, |world| {
            [0, 1].iter().all(|number| world.sites[1].takes_writes(orders(*number), world.now))
        });
        world.crash = None;
        assert_whole(&world);
        assert_eq!(world.last_switch(1), report);
    }
}

#[test]
fn two_lost_switches_make_no_own_batch_foreign_although_a_partition_waits() {
    let mut world = World::linked(&terms());
    let survivor = image(&world, 0);
    world.switch(1, Switchover).unwrap();
    world.run(6_000);
    world.is_disconnected = true;
    world.sites[0].offline.insert(orders(1));
    world.switch(0, Failover).unwrap();
    world.run(6_000);
    let own_epoch = world.sites[0].leader_epoch(orders(0));
    let logs = |world: &World| {
        [0, 1].map(|number| image(world, 0).links.foreign_log(orders(number))).map(|log| (log.own_from, log.is_waiting))
    };
    let before = logs(&world);
    recover(&mut world, 0, survivor);
    world.run(3_000);
    assert_eq!(logs(&world), before);
    assert!(world.takes_writes(0) && world.sites[0].leader_epoch(orders(0)) > own_epoch);
}

#[test]
fn the_same_coordinators_are_awaited_as_before_and_a_released_one_keeps_its_commits() {
    let mut world = with_older_offsets();
    let as_mirror = image(&world, 1);
    world.switch(1, Failover).unwrap();
    world.run(3_000);
    recover(&mut world, 1, as_mirror);
    world.run(3_000);
    assert!(world.takes_writes(1) && is_group_awaited(&world));
    let awaiting = image(&world, 1);
    world.sites[1].unwritable = None;
    world.run_until(1_000, |world| !is_group_awaited(world));
    assert_whole(&world);
    world.sites[1].commit_offset(orders(0), 1);
    recover(&mut world, 1, awaiting);
    world.run(3_000);
    assert_eq!((world.sites[1].offset(), is_group_awaited(&world)), (Some(1), false));
}

#[test]
fn groups_and_partitions_whose_cut_is_lost_get_no_older_one_and_wait_until_the_operator_gives_it_up() {
    for (has_older_cut, is_recovered) in [(true, false), (true, true), (false, false), (false, true)] {
        let mut world = World::linked(&terms());
        let records = if has_older_cut { world.sites[1].records.clone() } else { Vec::new() };
        world.run(3_000);
        (world.sites[1].unwritable, world.refuses_calls, world.is_producing) = (Some(0), true, false);
        world.sites[1].offline.insert(orders(1));
        world.switch(1, Failover).unwrap();
        world.run(8_000);
        world.sites[1].offline.clear();
        let logs = world.sites[1].logs.clone();
        let (offset, survivor) = (world.sites[1].offset(), image(&world, 1));
        (world.sites[1].records, world.sites[1].unwritable) = (records, None);
        match is_recovered {
            true => recover(&mut world, 1, survivor),
            false => world.restart(1),
        }
        world.run(3_000);
        assert!(world.describe(1).problems.iter().any(|problem| problem.cure.contains("--keep-all")));
        for dry_run in [true, false] {
            assert!(is_group_awaited(&world) && !world.sites[1].takes_writes(orders(1), world.now));
            let request = SwitchLinkRequest { kind: Failover.into(), keep_all: true, dry_run, ..Default::default() };
            let report = world.switch_with(1, request).unwrap();
            let names_both = |it: &String| it.contains("__consumer_offsets/0 may") && it.contains("shop.orders/1 may");
            assert!(!report.is_atomic && report.warnings.iter().any(names_both));
            world.restart(1);
            world.run(1_000);
        }
        assert!(!is_group_awaited(&world) && world.sites[1].takes_writes(orders(1), world.now));
        assert!(world.sites[1].offset() == offset && world.sites[1].logs == logs);
    }
}

#[test]
fn a_lost_deletion_is_made_again() {
    for site in 0..2 {
        let mut world = World::linked(&terms());
        let survivor = image(&world, site);
        world.ask(site, Request::Delete(DeleteLinkRequest { name: "dr".to_owned(), force: true })).unwrap();
        recover(&mut world, site, survivor);
        world.run(1_000);
        assert_eq!(world.sites[site].state(), [None, Some(Mirroring)][site], "copies open only on command");
        assert!(site == 0 || reported(&mut world, site, "link-recovered").contains("the link's deletion"));
        world.run(8_000);
        assert_eq!(world.sites[0].state(), None, "the other cluster does not bring it back");
    }
}

/// `__links` is lost with it.
fn lose_creation(world: &mut World, site: usize) {
    world.sites[site].records.clear();
    recover(world, site, image(&World::new(), site));
}

#[test]
fn the_mirror_repeats_a_creation_that_its_owner_has_lost() {
    for crash in 0..12 {
        let mut world = World::linked(&Terms { max_lag_ms: Some(5_000), ..terms() });
        world.crash = Some((0, crash));
        lose_creation(&mut world, 0);
        world.run(10_000);
        assert!(world.takes_writes(0) && world.describe(1).rpo_ms.is_some_and(|rpo| rpo < 3_000), "{crash}");
        assert!(reported(&mut world, 0, "link-recovered").contains("the link's creation"));
        world.is_disconnected = true;
        world.run_until(5_000, |world| !world.takes_writes(0));
    }
}

#[test]
fn the_bound_is_not_promised_until_every_broker_of_the_owner_has_stored_the_link() {
    for is_stored in [false, true] {
        let mut world = World::new();
        world.sites[0].is_link_unstored = true;
        world.create(&Terms { max_lag_ms: Some(5_000), ..terms() }).unwrap();
        world.run(4_000);
        assert!(reported(&mut world, 1, "link-bound-unsure").contains("has not stored the link"));
        world.sites[0].is_link_unstored = !is_stored;
        world.run(4_000);
        // The next coordinators hear nothing more of it.
        world.sites[0].is_link_unstored = true;
        world.restart(0);
        world.run(4_000);
        world.is_disconnected = true;
        world.restart(1);
        world.switch(1, Failover).unwrap();
        world.run_until(10_000, |world| world.takes_writes(1));
        let warnings = world.last_switch(1).warnings;
        assert_eq!(warnings.iter().any(|warning| warning.contains("has not stored the link")), !is_stored);
    }
}

#[test]
fn a_former_owner_that_has_lost_the_whole_link_is_fenced() {
    let mut world = World::linked(&terms());
    world.is_disconnected = true;
    world.switch(1, Failover).unwrap();
    world.run(3_000);
    lose_creation(&mut world, 0);
    world.is_disconnected = false;
    world.run(15_000);
    assert_eq!(world.states(), [Some(Fenced), Some(Owning)]);
    world.switch(0, Resync).unwrap();
    world.run(6_000);
    assert!(world.sites[0].state() == Some(Mirroring) && world.last_switch(0).rewound_records > 0);
}

#[test]
fn an_owner_reports_that_its_mirror_has_lost_the_link_and_does_not_make_it_one() {
    let mut world = World::linked(&terms());
    lose_creation(&mut world, 1);
    world.run(8_000);
    let problems = world.describe(0).problems;
    assert!(problems.iter().any(|of| of.is_critical && of.message.contains("lost its metadata")), "{problems:?}");
    assert_eq!(world.sites[1].state(), None);
}

/// Site 0 has resynced. Also returns its image and its first log from before that, and where that log had diverged.
fn resynced() -> (World, MetadataImage, Log, u64) {
    let mut world = World::linked(&terms());
    world.is_disconnected = true;
    world.switch(1, Failover).unwrap();
    world.run(3_000);
    world.is_disconnected = false;
    world.run(15_000);
    let (survivor, unrewound) = (image(&world, 0), world.sites[0].log(orders(0)));
    world.switch(0, Resync).unwrap();
    world.run(6_000);
    let diverged_at = world.last_switch(0).outcomes[0].end;
    assert!(diverged_at < unrewound.end());
    (world, survivor, unrewound, diverged_at)
}

#[test]
fn a_link_that_is_handed_back_waits_for_the_operator_if_its_former_owner_has_lost_a_rewind_too() {
    for (is_planned, chosen) in [(false, 0), (false, 1), (true, 0), (true, 1)] {
        let mut world = torn(&terms());
        let survivors = [0, 1].map(|site| image(&world, site));
        world.switch(1, Failover).unwrap();
        world.run(3_000);
        (world.is_disconnected, world.refuses_calls, world.is_producing) = (false, false, true);
        world.stalled.clear();
        world.run(15_000);
        world.switch(0, Resync).unwrap();
        world.run(6_000);
        assert!(world.sites.iter().all(|site| site.set_aside > 0));
        world.switch(0, Switchover).unwrap();
        world.run_until(3_000, |world| world.sites[1].state() == Some(Mirroring));
        // Its coordinator has stored the handover by then, and the other cluster has yet to hear of it.
        world.run(10);
        world.sites[1].unwritable = Some(0);
        recover(&mut world, 0, survivors[0].clone());
        if is_planned {
            world.run_until(12_000, |world| world.sites[1].state() == Some(Stopping));
            world.run(500);
            assert!(world.last_switch(1).is_atomic);
        }
        world.sites[1].unwritable = None;
        recover(&mut world, 1, survivors[1].clone());
        world.run(60_000);
        assert_eq!(world.states(), [Some(Fenced), Some(Stopping)]);
        assert!(reported(&mut world, 1, "link-closed").contains("an operator to choose"));
        let request = SwitchLinkRequest { kind: Failover.into(), keep_all: chosen == 1, ..Default::default() };
        world.switch_with(chosen, request).unwrap();
        world.run(6_000);
        assert!(world.takes_writes(chosen) && world.states()[1 - chosen] == Some(Fenced));
    }
}

#[test]
fn a_failover_is_not_called_atomic_if_a_recovery_has_lost_a_topic_or_a_partition_of_its_cut() {
    for (is_topic, is_planned) in [(false, false), (true, false), (false, true), (true, true)] {
        let mut world = World::linked(&terms());
        let (survivor, owner) = (image(&world, 1), &mut world.sites[0].cluster);
        let added = if is_topic {
            owner.create(id(2), "shop.new");
            owner.apply(Fact::TopicLinked(TopicLinked { topic: id(2), link: Some(owner.link().id) }));
            TopicPartition { topic: id(2), partition: 0 }
        } else {
            owner.grow(id(1), 3);
            orders(2)
        };
        let records = world.sites[0].log(orders(0));
        world.sites[0].logs.insert(added, records);
        world.run(4_000);
        (world.refuses_calls, world.sites[1].unwritable) = (true, Some(0));
        if is_planned {
            world.switch(1, Failover).unwrap();
            world.run(500);
            assert!(world.last_switch(1).is_atomic);
        }
        recover(&mut world, 1, survivor);
        world.run(100);
        world.switch(1, Failover).unwrap();
        world.run_until(6_000, |world| world.takes_writes(1));
        let report = world.last_switch(1);
        assert!(!report.is_atomic && report.rpo_ms.is_none(), "{report:?}");
    }
}

#[test]
fn a_failover_reports_the_records_that_a_log_loses_during_the_wait_for_the_bound() {
    let mut world = torn(&Terms { max_lag_ms: Some(20_000), ..terms() });
    world.switch(1, Failover).unwrap();
    world.run(5_000);
    let planned = world.last_switch(1);
    assert!(planned.is_atomic && !planned.has_ended);
    world.sites[1].logs.get_mut(&orders(0)).unwrap().entries.truncate(2);
    world.sites[1].cluster.elect_uncleanly(id(1));
    world.run_until(20_000, |world| world.takes_writes(1));
    let report = world.last_switch(1);
    assert!(!report.is_atomic && report.rpo_ms.is_none() && report.lost_records > planned.lost_records, "{report:?}");
    assert_eq!(world.sites[1].offset(), Some(2), "no group is beyond the records");
}

#[test]
fn an_owner_repeats_the_lost_rewind_of_its_resync_only_in_a_log_that_has_missed_it() {
    for (has_written, crash) in [false, true].into_iter().flat_map(|has| (0..20).map(move |crash| (has, crash))) {
        let (mut world, survivor, unrewound, diverged_at) = resynced();
        world.is_producing = has_written;
        world.switch(0, Switchover).unwrap();
        world.run(6_000);
        let rewound = world.sites[0].log(orders(1));
        world.sites[0].logs.insert(orders(0), unrewound);
        (world.is_producing, world.crash) = (false, Some((0, crash)));
        recover(&mut world, 0, survivor);
        world.run_until(10_000, |world| (0..2).all(|number| world.sites[0].takes_writes(orders(number), world.now)));
        assert_eq!((world.sites[0].log(orders(0)).end(), world.sites[0].log(orders(1))), (diverged_at, rewound));
        world.crash = None;
        assert!(reported(&mut world, 0, "link-recovered").contains("where the leader has missed it"));
    }
}

#[test]
fn a_failover_keeps_its_cut_if_the_rewinds_of_the_resync_before_it_are_lost() {
    for (has_missed_rewind, is_offline) in [(false, false), (true, false), (false, true), (true, true)] {
        let (mut world, survivor, unrewound, diverged_at) = resynced();
        world.stalled.insert(orders(1));
        world.run(1_500);
        (world.is_disconnected, world.is_producing, world.sites[0].refuses_links) = (true, false, true);
        world.switch(0, Failover).unwrap();
        world.sites[0].logs.extend(has_missed_rewind.then_some((orders(0), unrewound)));
        recover(&mut world, 0, survivor);
        world.sites[0].refuses_links = false;
        world.sites[0].offline.extend(is_offline.then_some(orders(0)));
        world.run(8_000);
        world.sites[0].offline.clear();
        world.run(3_000);
        let (report, logs) = (world.last_switch(0), [0, 1].map(|number| world.sites[0].log(orders(number))));
        assert!(world.takes_writes(0) && report.is_atomic != has_missed_rewind, "{report:?}");
        assert_eq!(report.rpo_ms.is_none(), has_missed_rewind, "{report:?}");
        match has_missed_rewind {
            true => assert_eq!(logs[0].end(), diverged_at),
            false => assert_eq!(logs[0].committed(), logs[1].committed()),
        }
    }
}

#[test]
fn a_mirror_lists_all_that_its_owner_has_lost() {
    let mut world = World::linked(&terms());
    let survivor = image(&world, 0);
    for user in 0..250 {
        world.sites[0].cluster.add_acls(&[&format!("deny u{user} read topic shop.orders")]);
    }
    world.run(4_000);
    recover(&mut world, 0, survivor);
    world.run(6_000);
    world.restart(1);
    let request = DescribeLinksRequest { name: "dr".to_owned(), with_partitions: true, ..Default::default() };
    let Ok(Response::Describe(described)) = world.ask(1, Request::Describe(request)) else { panic!("no description") };
    assert_eq!(described.links[0].lost_by_owner.len(), 250);
}

#[test]
fn a_later_owner_that_has_lost_the_whole_link_says_how_it_gets_an_owner_again() {
    let mut world = World::linked(&terms());
    world.switch(1, Switchover).unwrap();
    world.run(6_000);
    world.sites[1].logs.clear();
    lose_creation(&mut world, 1);
    world.run(10_000);
    assert!(reported(&mut world, 1, "link-recovered").contains("fail over in the other cluster"));
    for (site, kind) in [(0, Failover), (1, Resync)] {
        world.switch(site, kind).unwrap();
        world.run(6_000);
    }
    assert_eq!(world.states(), [Some(Owning), Some(Mirroring)]);
}
