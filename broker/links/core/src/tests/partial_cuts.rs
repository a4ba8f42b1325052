//! What a failover keeps of `shop.orders` after `shop.scratch` has been offline for a while.

use protocol::ids::TopicPartition;
use protocol::metadata::links::Terms;
use protocol::metadata::record::{ConfigResource, Fact, TopicLinked};
use protocol::rpc::convert::topic_id_bytes;
use protocol::rpc::pb::cuts::v1::TiedTopics;
use protocol::rpc::pb::links::v1::{SwitchKind, SwitchReport};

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
fn nothing_goes_on_once_the_source_may_have_forgotten_a_tie() {
    let mut world = with_offline_topic(&terms(), 0);
    world.sites[0].ties.span_ms = 20_000;
    assert!(fail_over_later(&mut world).1 > 0);
}

#[test]
fn nothing_goes_on_if_ids_may_have_expired_under_another_setting() {
    let mut world = with_offline_topic(&terms(), 0);
    world.run(2_000);
    world.sites[0].cluster.set(ConfigResource::Cluster, "transactional.id.expiration.ms", "999999999");
    assert!(fail_over_later(&mut world).1 > 0);
}

#[test]
fn an_offline_topic_still_stops_an_owner_with_a_bound() {
    let mut world = with_offline_topic(&Terms { max_lag_ms: Some(8_000), ..terms() }, 0);
    world.run(10_000);
    assert!(!world.takes_writes(0));
}

#[test]
fn health_reports_partial_cuts_until_the_topic_is_back() {
    let mut world = with_offline_topic(&terms(), 0);
    world.run(20_000);
    assert!((0..2).all(|site| world.problems(site).contains(&"link-no-cut".to_owned())));
    world.sites[0].offline.clear();
    world.run(5_000);
    world.assert_healthy();
}
