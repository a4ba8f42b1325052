//! What a failover keeps of `shop.orders` after `shop.scratch` has been offline for a while.

use protocol::ids::TopicPartition;
use protocol::metadata::features::Feature;
use protocol::metadata::links::Terms;
use protocol::metadata::record::{ConfigResource, Fact, TopicLinked};
use protocol::rpc::convert::topic_id_bytes;
use protocol::rpc::pb::cuts::v1::TiedTopics;
use protocol::rpc::pb::links::v1::{AlterLinkRequest, SwitchKind, SwitchReport};

use super::copying::failover_warns;
use super::world::{World, orders, terms};
use crate::catalog::testing::id;

fn create(world: &mut World, number: u8, name: &str) {
    let link = world.sites[0].link().map(|link| link.id);
    world.sites[0].cluster.create(id(number), name);
    world.sites[0].cluster.apply(Fact::TopicLinked(TopicLinked { topic: id(number), link }));
}

fn with_offline_topic(terms: &Terms, site: usize) -> World {
    let mut world = World::linked(terms);
    create(&mut world, 2, "shop.scratch");
    world.run(4_000);
    world.sites[site].offline.insert(TopicPartition { topic: id(2), partition: 0 });
    world
}

fn takes_writes(world: &World, topic: u8) -> bool {
    world.sites[0].takes_writes(TopicPartition { topic: id(topic), partition: 0 }, world.now)
}

/// Returns the report, and how many records of the orders are lost in one partition.
fn fail_over_later(world: &mut World) -> (SwitchReport, u64) {
    world.run(10_000);
    (0..2).for_each(|site| world.restart(site));
    world.run(10_000);
    world.is_producing = false;
    world.run(3_000);
    world.is_disconnected = true;
    world.switch(1, SwitchKind::Failover).unwrap();
    world.run_until(60_000, |world| world.takes_writes(1));
    (world.last_switch(1), world.sites[0].log(orders(0)).end() - world.sites[1].log(orders(0)).end())
}

#[test]
fn an_unrelated_topic_that_is_offline_in_either_cluster_costs_no_transaction() {
    for site in 0..2 {
        let mut world = with_offline_topic(&terms(), site);
        let offset = world.sites[0].offset();
        let (report, lost) = fail_over_later(&mut world);
        assert!(lost == 0 && report.is_atomic, "{lost} records are lost: {report:?}");
        assert!(report.rpo_ms.unwrap() > 20_000, "the RPO is that of the oldest part");
        assert!(report.warnings.iter().any(|warning| warning.contains("only to shop.scratch, the offsets")));
        assert!(world.sites[1].offset() <= offset, "the group may have written to the offline topic");
    }
}

#[test]
fn a_topic_that_transactions_tie_to_the_offline_one_or_to_a_group_is_held_back() {
    // Topic 9 is outside the link, and 50 has the offsets.
    for sets in [&[[1, 2]][..], &[[1, 9], [9, 2]], &[[1, 50]]] {
        let mut world = with_offline_topic(&terms(), 0);
        create(&mut world, 3, "shop.other");
        let tied = |set: &[u8; 2]| TiedTopics { topic_ids: set.map(id).map(topic_id_bytes).to_vec() };
        world.sites[0].ties.sets = sets.iter().map(tied).collect();
        let end = world.sites[0].log(orders(0)).end();
        let (report, _) = fail_over_later(&mut world);
        assert!(report.is_atomic && world.sites[1].log(orders(0)).end() <= end + 1, "{sets:?}: {report:?}");
        assert!(report.warnings.iter().any(|warning| warning.contains("only to shop.orders, shop.scratch")));
    }
}

#[test]
fn no_transaction_goes_on_once_the_source_may_have_forgotten_a_tie() {
    let mut world = with_offline_topic(&terms(), 0);
    world.sites[0].ties.span_ms = 20_000;
    assert!(fail_over_later(&mut world).1 > 0);
}

#[test]
fn no_transaction_goes_on_if_ids_may_have_expired_under_another_setting() {
    let mut world = with_offline_topic(&terms(), 0);
    world.run(2_000);
    world.sites[0].cluster.set(ConfigResource::Cluster, "transactional.id.expiration.ms", "999999999");
    assert!(fail_over_later(&mut world).1 > 0);
}

#[test]
fn a_bound_stops_only_the_topics_that_are_held_back_and_still_fences_the_owner() {
    for site in 0..2 {
        let mut world = with_offline_topic(&Terms { max_lag_ms: Some(8_000), ..terms() }, site);
        world.run(20_000);
        assert!(world.takes_writes(0) && !takes_writes(&world, 2));
        world.restart(0);
        world.run(10_000);
        assert!(world.takes_writes(0) && !takes_writes(&world, 2));
        world.is_disconnected = true;
        world.switch(1, SwitchKind::Failover).unwrap();
        world.run_until(60_000, |world| world.takes_writes(1));
        assert!(!world.takes_writes(0) && !world.has_had_two_writers && world.last_switch(1).is_atomic);
    }
}

#[test]
fn the_bound_stops_a_topic_that_comes_to_be_tied_to_the_offline_one() {
    let mut world = with_offline_topic(&Terms { max_lag_ms: Some(8_000), ..terms() }, 0);
    create(&mut world, 3, "shop.other");
    world.run(20_000);
    create(&mut world, 4, "shop.young");
    world.sites[0].ties.sets = vec![TiedTopics { topic_ids: [1, 2, 4].map(id).map(topic_id_bytes).to_vec() }];
    world.run(8_100);
    assert_eq!([1, 2, 3, 4].map(|topic| takes_writes(&world, topic)), [false, false, true, false]);
    world.sites[0].offline.clear();
    world.run(5_000);
    assert!((1..=4).all(|topic| takes_writes(&world, topic)));
}

#[test]
fn without_a_transaction_coordinator_only_the_topics_of_transactions_are_held_back() {
    let mut world = World::linked(&Terms { max_lag_ms: Some(8_000), ..terms() });
    create(&mut world, 2, "shop.plain");
    world.run(4_000);
    world.sites[0].refuses_holds = true;
    let end = world.sites[0].log(orders(0)).end();
    world.run(20_000);
    assert!(!world.takes_writes(0) && takes_writes(&world, 2));
    let (report, _) = fail_over_later(&mut world);
    assert!(report.is_atomic && world.sites[1].log(orders(0)).end() <= end + 1, "{report:?}");
    assert!(report.warnings.iter().any(|warning| warning.contains("only to shop.orders, the offsets")));
}

#[test]
fn health_reports_partial_cuts_until_the_topic_is_back() {
    let mut world = with_offline_topic(&terms(), 0);
    world.run(20_000);
    assert!((0..2).all(|site| world.problems(site).contains(&"link-no-cut".to_owned())));
    assert!(world.describe(1).partial_rpo_ms.is_some_and(|rpo_ms| rpo_ms < 2_000));
    world.sites[0].offline.clear();
    world.run(5_000);
    world.assert_healthy();
}

#[test]
fn a_partial_cut_does_not_shorten_the_wait_of_a_failover() {
    let mut world = with_offline_topic(&Terms { max_lag_ms: Some(40_000), ..terms() }, 0);
    world.run(10_000);
    for site in &mut world.sites {
        let mut link = site.link().unwrap().clone();
        (link.terms.max_lag_ms, link.terms.revision, link.step) = (Some(8_000), link.terms.revision + 1, link.step + 1);
        site.cluster.apply(Fact::LinkSet(link));
    }
    let (report, _) = fail_over_later(&mut world);
    assert!(report.took_ms >= 40_000, "{report:?}");
}

#[test]
fn a_bound_that_an_offline_topic_has_reached_is_not_blamed_on_the_mirror() {
    let mut world = with_offline_topic(&Terms { max_lag_ms: Some(8_000), ..terms() }, 0);
    for (is_disconnected, cure) in [(false, "repair what holds"), (true, "bring the mirror back")] {
        world.is_disconnected = is_disconnected;
        world.run(20_000);
        let problems = world.describe(0).problems;
        assert!(problems.iter().any(|of| of.kind == "link-bound-reached" && of.cure.starts_with(cure)), "{problems:?}");
    }
}

#[test]
fn a_short_bound_does_not_slow_down_the_topics_beside_a_failing_one() {
    for (site, bound) in [0, 1].into_iter().flat_map(|site| [3_000, 5_000, 8_000, 12_000].map(|bound| (site, bound))) {
        let mut world = with_offline_topic(&Terms { max_lag_ms: Some(bound), ..terms() }, site);
        let link = world.sites[0].link().unwrap().id;
        for _ in 0..150 {
            world.run(100);
            let confirmed_at = world.sites[0].gate.permits(link).unwrap().of_topic(id(1)).confirmed_at.unwrap();
            assert!(world.now - confirmed_at <= bound / 2, "site {site}, bound {bound}");
        }
        assert!(!takes_writes(&world, 2));
    }
}

#[test]
fn the_lag_of_a_topic_that_is_offline_at_the_owner_is_not_known() {
    let mut world = with_offline_topic(&terms(), 0);
    world.is_producing = false;
    world.run(10_000);
    let described = world.describe(1);
    let lags: Vec<_> = described.topic_status.iter().map(|topic| topic.lag_records).collect();
    assert_eq!((described.lag_records, lags), (None, vec![Some(0), None]));
}

/// Adds a second topic, and makes the mirror rewind the orders, which then stay behind.
fn overtake_orders(world: &mut World) {
    create(world, 2, "shop.other");
    world.run(4_000);
    world.stalled.insert(orders(0));
    world.run(500);
    world.sites[0].logs.get_mut(&orders(0)).unwrap().trim(u64::MAX);
}

#[test]
fn a_bound_that_is_set_after_a_rewind_stops_the_topic_and_is_promised_once_that_has_caught_up() {
    for site in 0..2 {
        let mut world = World::linked(&terms());
        overtake_orders(&mut world);
        world.run(10_000);
        world.restart(1);
        world.run(5_000);
        let altered = world.alter(site, AlterLinkRequest { max_lag_ms: Some(8_000), ..Default::default() }).unwrap();
        assert!(site == 0 || altered.warnings.iter().any(|warning| warning.contains("rewound topics")));
        world.run(12_000);
        assert!(failover_warns(&mut world, "more than that may be lost"));
        assert_eq!([1, 2].map(|topic| takes_writes(&world, topic)), [false, true]);
        world.stalled.clear();
        world.run(5_000);
        assert!(takes_writes(&world, 1) && !failover_warns(&mut world, "more than that may be lost"));
    }
}

#[test]
fn a_new_bound_warns_of_no_rewound_topic_below_version_9() {
    let mut world = World::new();
    let image = &mut world.sites[1].cluster.image;
    (image.cluster.metadata_version, image.batch_no) = (Feature::PartialCuts.since() - 1, image.batch_no.next());
    world.create(&terms()).unwrap();
    world.run(3_000);
    overtake_orders(&mut world);
    world.run(10_000);
    assert_eq!(world.sites[1].cluster.image.links.foreign_log(orders(0)).rewinds(), 1);
    let altered = world.alter(1, AlterLinkRequest { max_lag_ms: Some(60_000), ..Default::default() }).unwrap();
    assert!(altered.warnings.is_empty(), "{altered:?}");
}

#[test]
fn the_bound_stops_all_topics_until_rewound_schemas_have_caught_up() {
    let mut world = World::linked(&Terms { max_lag_ms: Some(8_000), ..terms() });
    world.sites[0].cluster.set(ConfigResource::Topic(id(1)), "cut.order", "after");
    overtake_orders(&mut world);
    world.run(8_100);
    assert_eq!(world.sites[1].cluster.image.links.foreign_log(orders(0)).rewinds(), 1);
    assert_eq!([1, 2].map(|topic| takes_writes(&world, topic)), [false, false]);
    world.stalled.clear();
    world.run(5_000);
    assert_eq!([1, 2].map(|topic| takes_writes(&world, topic)), [true, true]);
}

#[test]
fn the_bound_stops_a_rewound_topic_until_it_has_caught_up_whoever_coordinates() {
    let mut world = World::linked(&Terms { max_lag_ms: Some(8_000), ..terms() });
    overtake_orders(&mut world);
    for _ in 0..2 {
        world.run(8_100);
        assert_eq!(world.sites[1].cluster.image.links.foreign_log(orders(0)).rewinds(), 1);
        assert_eq!([1, 2].map(|topic| takes_writes(&world, topic)), [false, true]);
        (0..2).for_each(|site| world.restart(site));
    }
    world.stalled.clear();
    world.run(5_000);
    assert!(takes_writes(&world, 1) && world.describe(1).rpo_ms.unwrap() < 2_000);
}

/// Creates the link while `shop.scratch` is offline at the owner.
fn link_during_outage(prepare: fn(&mut World)) -> World {
    let mut world = World::new();
    world.sites[0].cluster.create(id(2), "shop.scratch");
    world.sites[0].offline.insert(TopicPartition { topic: id(2), partition: 0 });
    prepare(&mut world);
    world.create(&terms()).unwrap();
    world
}

#[test]
fn the_first_cut_leaves_out_a_topic_that_is_offline_at_the_owner_until_it_is_back() {
    let mut world = link_during_outage(|_| {});
    world.run(20_000);
    for site in 0..2 {
        let described = world.describe(site);
        let in_cut: Vec<_> = described.topic_status.iter().map(|topic| topic.is_complete).collect();
        assert_eq!((described.rpo_ms, in_cut), (None, vec![true, false]), "site {site}");
    }
    assert!(world.describe(1).partial_rpo_ms.is_some_and(|rpo_ms| rpo_ms < 2_000));
    assert!(world.problems(1).contains(&"link-incomplete".to_owned()));
    assert!(world.switch(1, SwitchKind::Switchover).is_err());
    world.sites[0].offline.clear();
    world.run(8_000);
    world.assert_healthy();
}

#[test]
fn a_failover_names_the_topic_that_the_first_cut_has_left_out_and_keeps_the_others() {
    let mut world = link_during_outage(|_| {});
    let (report, lost) = fail_over_later(&mut world);
    assert!(lost == 0 && !report.is_atomic && report.rpo_ms.is_none(), "{lost} records are lost: {report:?}");
    for text in ["the cut leaves out topic shop.scratch", "of any age; the other topics lose at most"] {
        assert!(report.warnings.iter().any(|warning| warning.contains(text)), "{report:?}");
    }
    assert!(world.sites[1].offset().is_some());
}

#[test]
fn the_first_cut_waits_for_coordinators_and_schemas() {
    let outages: [fn(&mut World); 3] = [
        |world| world.sites[0].refuses_holds = true,
        // No broker answers for the second partition of the offsets.
        |world| world.sites[0].cluster.grow(id(50), 2),
        |world| world.sites[0].cluster.set(ConfigResource::Topic(id(2)), "cut.order", "after"),
    ];
    for (number, outage) in outages.into_iter().enumerate() {
        let mut world = link_during_outage(outage);
        world.run(20_000);
        assert!(failover_warns(&mut world, "there is no cut"), "outage {number}");
    }
}

#[test]
fn the_first_cut_under_a_bound_waits_for_an_offline_topic() {
    let mut world = link_during_outage(|_| {});
    world.run(1_000);
    world.alter(1, AlterLinkRequest { max_lag_ms: Some(60_000), ..Default::default() }).unwrap();
    world.run(20_000);
    assert!(failover_warns(&mut world, "there is no cut"));
}
