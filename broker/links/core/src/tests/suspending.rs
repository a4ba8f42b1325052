//! A mirror whose rights come to differ from its owner's goes on copying, and serves nobody whom the owner refuses.

use access::{Change, Operation, Principal, Requester, ResourceType};
use protocol::limits::LINK_WIDER_ACLS_MAX;
use protocol::metadata::features::Feature;
use protocol::metadata::links::{Link, LinkAccess, LinkState};
use protocol::metadata::record::{ConfigResource, Fact};
use protocol::rpc::pb::links::v1::coordinator_request::Request;
use protocol::rpc::pb::links::v1::{AlterLinkRequest, DeleteLinkRequest, PatternList, SwitchKind};

use super::world::{World, terms};
use crate::catalog::testing::{acl, id};

const ANN: &str = "allow ann read topic shop.*";
const EVE: &str = "allow eve read topic *";

fn enforce(world: &mut World, site: usize, value: &str) {
    world.sites[site].cluster.set(ConfigResource::Cluster, "super.users", "User:root");
    world.sites[site].cluster.set(ConfigResource::Cluster, "authorization.enable", value);
}

/// Both sites enforce ACLs, and only ann may read.
fn secured() -> World {
    let mut world = World::new();
    (0..2).for_each(|site| enforce(&mut world, site, "true"));
    world.sites[0].cluster.add_acls(&[ANN]);
    world.create(&terms()).unwrap();
    world.run(3_000);
    world
}

fn grant(world: &mut World, site: usize, text: &str) {
    world.sites[site].cluster.add_acls(&[text]);
    world.run(3_000);
}

fn revoke(world: &mut World, site: usize, text: &str) {
    world.sites[site].cluster.apply(Fact::AccessChanged(Change::AclRemoved(acl(text))));
    world.run(3_000);
}

fn accept(world: &mut World) {
    world.alter(1, AlterLinkRequest { allow_wider_access: true, ..Default::default() }).unwrap();
    world.run(3_000);
}

fn readers_of(world: &World, site: usize, topic: &str) -> Vec<&'static str> {
    let reads = |user: &&str| {
        let who = Requester { principal: &Principal::user(user), address: None };
        let authorizer =
            world.sites[site].cluster.image.authorizer_for(Some(who.principal), ResourceType::Topic, topic);
        authorizer.decide(who, Operation::Read, ResourceType::Topic, topic).is_allowed()
    };
    ["ann", "bob", "eve"].into_iter().filter(reads).collect()
}

fn readers(world: &World) -> Vec<&'static str> {
    readers_of(world, 1, "shop.orders")
}

#[test]
fn a_wide_acl_that_only_the_owner_has_revoked_is_suspended_until_both_agree() {
    let mut world = secured();
    (0..2).for_each(|site| grant(&mut world, site, EVE));
    assert_eq!(readers(&world), ["ann", "eve"]);
    revoke(&mut world, 0, EVE);
    assert_eq!(readers(&world), ["ann"]);
    assert_eq!(readers_of(&world, 1, "local"), ["eve"]);
    world.run(20_000);
    assert_eq!(world.problems(1), ["link-access-suspended"]);
    assert!(world.describe(1).rpo_ms.unwrap() < 3_000);
    grant(&mut world, 0, EVE);
    assert_eq!(readers(&world), ["ann", "eve"]);
    world.assert_healthy();
}

#[test]
fn a_suspension_lasts_until_the_denial_that_replaces_it_has_been_copied() {
    let mut world = secured();
    grant(&mut world, 1, EVE);
    world.sites[0].cluster.add_acls(&["deny eve all topic shop.*"]);
    world.run_until(5_000, |world| world.sites[1].cluster.link().access.suspended.acls.is_empty());
    assert_eq!(readers(&world), ["ann"]);
}

#[test]
fn switching_authorization_off_at_the_mirror_opens_no_copy_even_for_a_moment() {
    let mut world = secured();
    enforce(&mut world, 1, "false");
    assert_eq!(readers(&world), ["ann"]);
    accept(&mut world);
    assert_eq!(readers(&world), ["ann", "bob", "eve"]);
    assert_eq!(world.describe(1).accepted_access, ["authorization.enable=false"]);
}

#[test]
fn a_topic_that_the_owner_adds_to_the_terms_is_closed_when_it_appears() {
    let mut world = secured();
    grant(&mut world, 0, "allow eve read topic shop.*");
    grant(&mut world, 1, EVE);
    world.sites[0].cluster.create(id(2), "wages");
    let topics = Some(PatternList { patterns: vec!["shop.*".to_owned(), "wages".to_owned()] });
    world.alter(0, AlterLinkRequest { topics, allow_wider_access: true, ..Default::default() }).unwrap();
    world.run_until(5_000, |world| world.sites[1].cluster.image.topics.by_name("wages").is_some());
    assert!(readers_of(&world, 1, "wages").is_empty());
    assert_eq!(readers(&world), ["ann", "eve"]);
}

#[test]
fn an_acceptance_is_stored_and_covers_only_the_acls_of_its_time() {
    let mut world = secured();
    grant(&mut world, 1, EVE);
    accept(&mut world);
    world.restart(1);
    grant(&mut world, 1, "allow bob read topic *");
    assert_eq!(readers(&world), ["ann", "eve"]);
    assert_eq!(world.describe(1).accepted_access, ["allow User:eve read on topic *"]);
    revoke(&mut world, 1, EVE);
    grant(&mut world, 1, EVE);
    assert_eq!(readers(&world), ["ann"]);
}

#[test]
fn a_link_of_an_older_release_keeps_its_readers_and_gains_no_others() {
    let mut world = secured();
    let link = world.sites[1].cluster.link();
    world.sites[1].cluster.apply(Fact::LinkSet(Link { access: LinkAccess::default(), step: link.step + 1, ..link }));
    grant(&mut world, 1, EVE);
    assert_eq!(world.problems(1), ["link-access-wider"]);
    grant(&mut world, 1, "allow bob read topic *");
    assert_eq!(readers(&world), ["ann", "eve"]);
}

#[test]
fn acls_follow_without_a_change_of_the_link_also_while_it_is_paused() {
    for is_paused in [false, true] {
        let mut world = secured();
        world.alter(1, AlterLinkRequest { is_paused: Some(is_paused), ..Default::default() }).unwrap();
        let before = world.sites[1].cluster.link();
        grant(&mut world, 0, "allow bob read topic *");
        revoke(&mut world, 0, ANN);
        world.is_disconnected = true;
        world.run(3_000);
        grant(&mut world, 1, "allow eve read topic shop.orders");
        assert_eq!((readers(&world), world.sites[1].cluster.link()), (vec!["bob"], before));
    }
}

#[test]
fn a_new_mirror_is_guarded_before_it_has_the_owners_catalog() {
    let mut world = World::new();
    (0..2).for_each(|site| enforce(&mut world, site, "true"));
    world.create(&terms()).unwrap();
    assert_eq!(world.sites[1].cluster.link().step, 1, "no comparison has changed the link");
    enforce(&mut world, 1, "false");
    assert!(readers(&world).is_empty());
}

#[test]
fn a_former_owner_is_guarded_before_it_has_the_new_owners_catalog() {
    let mut world = secured();
    world.switch(1, SwitchKind::Switchover).unwrap();
    world.run_until(5_000, |world| world.sites[0].cluster.link().state.copies());
    enforce(&mut world, 0, "false");
    assert_eq!(readers_of(&world, 0, "shop.orders"), ["ann"]);
}

#[test]
fn a_suspension_refuses_a_switchover_and_outlasts_a_failover() {
    let mut world = secured();
    grant(&mut world, 1, EVE);
    assert!(world.switch(1, SwitchKind::Switchover).unwrap_err().message.contains("User:eve"));
    assert!(world.switch(1, SwitchKind::Failover).unwrap().warnings.concat().contains("User:eve"));
    world.run(5_000);
    assert!(world.takes_writes(1));
    world.switch(0, SwitchKind::Resync).unwrap();
    grant(&mut world, 1, "allow bob read topic *");
    assert_eq!([0, 1].map(|site| readers_of(&world, site, "shop.orders")), [["ann", "bob"]; 2]);
    revoke(&mut world, 1, EVE);
    world.assert_healthy();
}

#[test]
fn a_resync_copies_nothing_before_the_revocations_of_the_new_owner() {
    let mut world = secured();
    world.sites.iter_mut().for_each(|site| site.cluster.add_acls(&[EVE]));
    world.run(3_000);
    world.switch(1, SwitchKind::Failover).unwrap();
    world.run(5_000);
    [ANN, EVE].into_iter().for_each(|text| revoke(&mut world, 1, text));
    world.switch(0, SwitchKind::Resync).unwrap();
    world.run_until(5_000, |world| {
        world.sites[0].link().is_some_and(|link| link.state.copies() && !link.access.awaits_acls)
    });
    assert!(readers_of(&world, 0, "shop.orders").is_empty());
    world.run_until(5_000, |world| world.states()[0] == Some(LinkState::Mirroring));
}

#[test]
fn no_copy_leaves_a_link_that_keeps_it_closed() {
    let mut world = secured();
    grant(&mut world, 1, EVE);
    let excluded_topics = Some(PatternList { patterns: vec!["shop.orders".to_owned()] });
    let exclude = AlterLinkRequest { excluded_topics, ..Default::default() };
    assert!(world.alter(1, exclude.clone()).unwrap_err().message.contains("User:eve"));
    let delete = Request::Delete(DeleteLinkRequest { name: "dr".to_owned(), force: true });
    assert!(world.ask(1, delete).unwrap_err().message.contains("User:eve"));
    assert!(world.alter(0, exclude.clone()).unwrap_err().message.contains("suspends ACLs"));
    world.is_disconnected = true;
    world.run(30_000);
    world.alter(0, exclude).unwrap();
    world.is_disconnected = false;
    world.run(30_000);
    let stopped = world.sites[1].cluster.link();
    assert!(stopped.access.awaits_acls && world.problems(1).contains(&"link-access-incomplete".to_owned()));
    world.run(5_000);
    assert_eq!(world.sites[1].cluster.link(), stopped);
    assert!(!readers(&world).contains(&"eve") && world.problems(1).contains(&"link-change-refused".to_owned()));
    accept(&mut world);
    assert!(!world.sites[1].cluster.link().terms.selects_topic("shop.orders"));
    assert!(!world.sites[1].cluster.link().access.awaits_acls);
}

/// The owner selects less while it is cut off, and the mirror then refuses those terms because of a suspension.
fn narrow_in_vain(world: &mut World, request: AlterLinkRequest) {
    grant(world, 1, EVE);
    world.is_disconnected = true;
    world.run(30_000);
    world.alter(0, request).unwrap();
    world.is_disconnected = false;
    world.run(30_000);
    assert!(world.problems(1).contains(&"link-change-refused".to_owned()));
}

#[test]
fn a_copy_that_the_owner_has_excluded_gets_no_new_reader() {
    let mut world = secured();
    narrow_in_vain(&mut world, exclusion_of_orders());
    grant(&mut world, 0, "deny bob read topic shop.orders");
    grant(&mut world, 0, "allow bob read topic *");
    assert!(!readers(&world).contains(&"bob"));
}

fn exclusion_of_orders() -> AlterLinkRequest {
    let excluded_topics = Some(PatternList { patterns: vec!["shop.orders".to_owned()] });
    AlterLinkRequest { excluded_topics, ..Default::default() }
}

#[test]
fn a_copy_that_the_mirror_does_not_let_go_gets_new_denials_and_leaves_with_them() {
    for is_paused in [false, true] {
        let mut world = secured();
        world.alter(1, AlterLinkRequest { is_paused: Some(is_paused), ..Default::default() }).unwrap();
        narrow_in_vain(&mut world, exclusion_of_orders());
        assert_eq!(readers(&world), ["ann"]);
        grant(&mut world, 0, "deny ann read topic shop.orders");
        assert!(readers(&world).is_empty(), "paused: {is_paused}");
        revoke(&mut world, 1, EVE);
        assert!(!world.sites[1].cluster.link().terms.selects_topic("shop.orders"));
        assert!(readers(&world).is_empty(), "paused: {is_paused}");
    }
}

#[test]
fn a_permission_of_the_owner_lifts_no_suspension_on_a_copy_that_it_has_excluded() {
    let mut world = secured();
    narrow_in_vain(&mut world, exclusion_of_orders());
    world.sites[0].cluster.add_acls(&["deny eve read topic shop.orders", EVE]);
    for _ in 0..300 {
        world.run(10);
        assert_eq!(readers(&world), ["ann"]);
    }
    assert!(world.sites[1].cluster.link().terms.selects_topic("shop.orders"));
}

#[test]
fn a_paused_mirror_that_refuses_narrower_terms_follows_revocations() {
    let mut world = secured();
    world.alter(1, AlterLinkRequest { is_paused: Some(true), ..Default::default() }).unwrap();
    let groups = Some(PatternList { patterns: vec!["shop.app".to_owned()] });
    narrow_in_vain(&mut world, AlterLinkRequest { groups, ..Default::default() });
    assert_eq!(readers(&world), ["ann"]);
    revoke(&mut world, 0, ANN);
    assert!(readers(&world).is_empty());
}

#[test]
fn more_wide_acls_than_a_link_can_list_close_it_to_everybody() {
    let mut world = secured();
    for user in 0..LINK_WIDER_ACLS_MAX {
        world.sites[1].cluster.add_acls(&[&format!("allow a{user} read topic *")]);
    }
    grant(&mut world, 1, EVE);
    assert!(readers(&world).is_empty());
    accept(&mut world);
    assert_eq!(readers(&world), ["ann", "eve"]);
}

#[test]
fn an_older_link_keeps_its_acls_while_paused_and_is_guarded_from_the_upgrade_on() {
    let mut world = secured();
    world.alter(1, AlterLinkRequest { is_paused: Some(true), ..Default::default() }).unwrap();
    let mirror = &mut world.sites[1].cluster;
    let link = mirror.link();
    mirror.image.cluster.metadata_version = Feature::LinkAccess.since() - 1;
    mirror.apply(Fact::LinkSet(Link { access: LinkAccess::default(), step: link.step + 1, ..link }));
    grant(&mut world, 1, "allow bob read topic shop.orders");
    assert_eq!(readers(&world), ["ann", "bob"]);
    let image = &mut world.sites[1].cluster.image;
    (image.cluster.metadata_version, image.batch_no) = (Feature::LinkAccess.since(), image.batch_no.next());
    world.run(3_000);
    grant(&mut world, 1, EVE);
    assert_eq!(readers(&world), ["ann"]);
}

#[test]
fn a_copy_that_replaces_a_local_topic_does_not_get_its_readers() {
    let mut world = secured();
    world.sites[0].cluster.create(id(2), "wages");
    world.sites[1].cluster.create(id(3), "wages");
    grant(&mut world, 1, "allow eve read topic wa*");
    let topics = Some(PatternList { patterns: vec!["shop.*".to_owned(), "wages".to_owned()] });
    world.alter(0, AlterLinkRequest { topics, ..Default::default() }).unwrap();
    world.run(5_000);
    assert_eq!(readers_of(&world, 1, "wages"), ["eve"]);
    world.sites[1].cluster.delete(id(3));
    world.run_until(5_000, |world| world.sites[1].cluster.image.topics.get(id(2)).is_some());
    assert!(readers_of(&world, 1, "wages").is_empty());
}

#[test]
fn an_acceptance_without_the_owner_covers_no_later_acl_and_survives_another() {
    let mut world = secured();
    grant(&mut world, 1, EVE);
    world.is_disconnected = true;
    world.restart(1);
    world.run(3_000);
    accept(&mut world);
    grant(&mut world, 1, "allow bob read topic *");
    world.is_disconnected = false;
    world.run(30_000);
    assert_eq!(readers(&world), ["ann", "eve"]);
    world.switch(1, SwitchKind::Failover).unwrap();
    world.run(5_000);
    accept(&mut world);
    assert_eq!(world.describe(1).accepted_access.len(), 2);
}

#[test]
fn a_suspension_spares_only_those_whom_an_acl_on_the_cluster_names() {
    let mut world = secured();
    enforce(&mut world, 1, "false");
    grant(&mut world, 1, "allow bob cluster-action cluster kafka-cluster");
    grant(&mut world, 1, "allow * alter cluster kafka-cluster");
    assert_eq!(readers(&world), ["ann", "bob"]);
}

#[test]
fn an_owner_that_keeps_a_link_for_its_suspension_waits_for_no_mirror() {
    let mut world = secured();
    grant(&mut world, 1, EVE);
    for (site, kind) in [(1, SwitchKind::Failover), (0, SwitchKind::Resync)] {
        world.switch(site, kind).unwrap();
        world.run(5_000);
    }
    assert!(world.sites[1].cluster.link().is_mirrored);
    world.ask(0, Request::Delete(DeleteLinkRequest { name: "dr".to_owned(), force: true })).unwrap();
    world.run(5_000);
    let link = world.sites[1].cluster.link();
    assert!(!link.is_mirrored && !link.holds_back && world.takes_writes(1));
    assert_eq!(readers(&world), ["ann"]);
}
