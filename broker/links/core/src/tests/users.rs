//! What becomes of copied passwords and ACLs when a link is paused, selects less or is recovered, and of its health when its
//! login loses a permission.

use access::Change;
use access::scram::ScramMechanism;
use protocol::error::ErrorCode;
use protocol::metadata::links::Terms;
use protocol::metadata::record::{ConfigResource, Fact};
use protocol::rpc::pb::links::v1::{AlterLinkRequest, PatternList};

use super::recovery::recover;
use super::world::{World, terms};
use crate::catalog::testing::{acl, id, patterns};

const USERS: [&str; 2] = ["ann", "eve"];

/// Both sites enforce ACLs, and the link has copied the passwords of `USERS`.
fn secured() -> World {
    let mut world = World::new();
    for site in &mut world.sites {
        site.cluster.set(ConfigResource::Cluster, "super.users", "User:root");
        site.cluster.set(ConfigResource::Cluster, "authorization.enable", "true");
    }
    USERS.into_iter().for_each(|user| world.sites[0].cluster.set_password(user, 1));
    world.create(&Terms { users: patterns(&USERS), ..terms() }).unwrap();
    world.run(3_000);
    assert!(have_same_passwords(&world));
    world
}

fn remove_at_owner(world: &mut World, user: &str) {
    let removal = Change::CredentialRemoved { user: user.to_owned(), mechanism: ScramMechanism::Sha256 };
    world.sites[0].cluster.apply(Fact::AccessChanged(removal));
}

fn have_same_passwords(world: &World) -> bool {
    let [one, other] = [0, 1].map(|site| &world.sites[site].cluster.image.access.credentials);
    USERS.into_iter().all(|user| one.of(user) == other.of(user))
}

#[test]
fn a_paused_mirror_follows_a_changed_password_and_a_removed_user() {
    let mut world = secured();
    world.alter(1, AlterLinkRequest { is_paused: Some(true), ..Default::default() }).unwrap();
    world.run(3_000);
    remove_at_owner(&mut world, "eve");
    world.sites[0].cluster.set_password("ann", 2);
    world.run(3_000);
    assert!(have_same_passwords(&world));
}

#[test]
fn what_leaves_a_link_keeps_its_denials_and_passwords_whichever_cluster_has_altered_it() {
    let denials = ["deny eve read group shop.audit", "deny eve write transactional-id shop.audit"];
    for site in [0, 1] {
        let mut world = secured();
        world.sites[0].cluster.add_acls(&["allow eve read group *", "allow eve write transactional-id *"]);
        world.sites[0].cluster.add_acls(&denials);
        world.run(3_000);
        let only = |name: &str| Some(PatternList { patterns: vec![name.to_owned()] });
        let (groups, transactional_ids, users) = (only("shop.app"), only("shop.app"), only("ann"));
        world.alter(site, AlterLinkRequest { groups, transactional_ids, users, ..Default::default() }).unwrap();
        world.run(5_000);
        let mirror = &world.sites[1].cluster;
        assert!(!mirror.link().terms.groups.matches("shop.audit"), "{site}");
        assert!(denials.into_iter().all(|text| mirror.image.access.authorizer.acls.contains(&acl(text))), "{site}");
        assert!(have_same_passwords(&world), "{site}");
    }
}

#[test]
fn no_rpo_is_stated_while_kafkas_cuts_lack_a_topic_that_it_may_only_hide() {
    let mut world = World::new();
    world.is_kafka = true;
    world.sites[0].cluster.create(id(2), "shop.stock");
    world.create(&terms()).unwrap();
    world.run(3_000);
    // A coordinator that has never seen the topic in Kafka gets the same answers for a hidden one as for a deleted one.
    world.sites[0].cluster.delete(id(2));
    world.restart(1);
    world.run(5_000);
    let described = world.describe(1);
    assert!(described.rpo_ms.is_none() && described.partial_rpo_ms.is_some(), "{described:?}");
}

#[test]
fn a_removed_password_that_comes_back_at_the_mirror_is_removed_again_but_a_new_one_stays() {
    for is_paused in [false, true] {
        let mut world = secured();
        world.alter(1, AlterLinkRequest { is_paused: Some(is_paused), ..Default::default() }).unwrap();
        world.run(3_000);
        let survivor = world.sites[1].cluster.image.clone();
        world.sites[0].cluster.set_password("eve", 2);
        world.run(3_000);
        USERS.into_iter().for_each(|user| remove_at_owner(&mut world, user));
        world.run(3_000);
        // The coordinator compares once more, and finds no trace of these users in either cluster.
        world.restart(1);
        world.run(3_000);
        recover(&mut world, 1, survivor);
        world.run(6_000);
        assert!(have_same_passwords(&world), "after a recovery, paused: {is_paused}");
        world.sites[1].cluster.set_password("eve", 2);
        world.run(3_000);
        assert!(have_same_passwords(&world), "after a restore, paused: {is_paused}");
        world.sites[1].cluster.set_password("eve", 3);
        world.run(3_000);
        assert!(!have_same_passwords(&world), "it may be the login of the other cluster");
    }
}

#[test]
fn a_mirror_names_each_password_that_only_it_has_except_those_of_its_administrators_and_its_peer() {
    let reported = |world: &mut World| {
        let mut problems = world.describe(1).problems.into_iter();
        problems.find(|problem| problem.kind == "link-password-extra").map(|problem| problem.message)
    };
    for (has_tls, is_paused) in [(true, false), (true, true), (false, false), (false, true)] {
        let mut world = World::new();
        world.has_tls = has_tls;
        world.sites[0].cluster.set_password("ann", 1);
        world.create(&Terms { users: patterns(&["admin", "ann", "back", "eve"]), ..terms() }).unwrap();
        world.run(3_000);
        world.alter(1, AlterLinkRequest { is_paused: Some(is_paused), ..Default::default() }).unwrap();
        let mirror = &mut world.sites[1].cluster;
        mirror
            .add_acls(&["allow admin alter cluster kafka-cluster", "allow back cluster-action cluster kafka-cluster"]);
        // As a restore does, whose passwords the link has no memory of.
        let users = ["admin", "ann", "back", "eve", "local"];
        users.into_iter().for_each(|user| mirror.set_password(user, 1));
        world.run(8_000);
        let message = reported(&mut world).unwrap_or_default();
        assert!(message.ends_with(": eve (SCRAM-SHA-256)"), "TLS: {has_tls}, paused: {is_paused}: {message}");
        let here = &world.sites[1].cluster.image.access.credentials;
        assert!(users.into_iter().all(|user| !here.of(user).is_empty()), "nobody is locked out");
        world.sites[0].cluster.set_password("eve", 1);
        world.run(3_000);
        assert_eq!(reported(&mut world), None);
    }
}

#[test]
fn a_mirror_names_the_rights_that_a_recovery_of_its_owner_brings_back() {
    let (mut world, permission) = (secured(), "allow bob read topic shop.orders");
    world.sites[0].cluster.add_acls(&[permission]);
    world.run(3_000);
    let survivor = world.sites[0].cluster.image.clone();
    world.sites[0].cluster.apply(Fact::AccessChanged(Change::AclRemoved(acl(permission))));
    world.sites[0].cluster.set_password("ann", 2);
    remove_at_owner(&mut world, "eve");
    world.run(3_000);
    recover(&mut world, 0, survivor);
    world.run(6_000);
    let report = world.describe(1).problems.into_iter().find(|problem| problem.kind == "link-owner-recovered").unwrap();
    for item in ["revocation of allow User:bob read", "last password of user ann", "removal of user eve"] {
        assert!(report.message.contains(item), "{report:?}");
    }
}

#[test]
fn the_owners_calls_do_not_hide_that_the_mirrors_own_fail() {
    for (code, kind) in [(ErrorCode::PeerRefused, "link-refused"), (ErrorCode::PeerUnreachable, "link-unreachable")] {
        let mut world = World::linked(&terms());
        world.mirror_call_error = Some(code);
        world.run(7_000);
        for _ in 0..20 {
            world.run(100);
            let described = world.describe(1);
            assert!(described.problems.iter().any(|problem| problem.kind == kind), "{described:?}");
            assert_eq!(described.lag_records, None);
        }
        world.mirror_call_error = None;
        world.run(5_000);
        world.assert_healthy();
    }
}
