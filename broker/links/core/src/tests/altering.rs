//! An alteration that selects more must not give anybody more rights at the mirror than at the owner, and a later link must not
//! mix up producers.

use protocol::error::ErrorCode;
use protocol::ids::LeaderEpoch;
use protocol::metadata::backup::Restore;
use protocol::metadata::links::Terms;
use protocol::metadata::record::{ConfigResource, Fact, LinkRemoved, RestoreEnded, RestoredLog, TopicRestoring};
use protocol::rpc::pb::admin::v1::LinkTerms;
use protocol::rpc::pb::link::v1::InspectRequest;
use protocol::rpc::pb::links::v1::{AlterLinkRequest, CreateLinkRequest, PatternList, SwitchKind};

use super::world::{World, terms};
use crate::catalog::testing::{Cluster, OVER_TLS, id, patterns};
use crate::inspect;

/// Both sites enforce ACLs, and the link leaves out `shop.cards` and `wages`. The mirror gets `acls` once the link runs.
fn with_acls_at_mirror(acls: &[&str]) -> World {
    let mut world = World::new();
    for site in &mut world.sites {
        site.cluster.set(ConfigResource::Cluster, "super.users", "User:root");
        site.cluster.set(ConfigResource::Cluster, "authorization.enable", "true");
    }
    world.sites[0].cluster.create(id(2), "wages");
    world.sites[0].cluster.create(id(3), "shop.cards");
    world.create(&Terms { excluded_topics: patterns(&["shop.cards"]), ..terms() }).unwrap();
    world.sites[1].cluster.add_acls(acls);
    world.run(3_000);
    world
}

fn list(of: &[&str]) -> Option<PatternList> {
    Some(PatternList { patterns: patterns(of).0 })
}

fn add_wages() -> AlterLinkRequest {
    AlterLinkRequest { topics: list(&["shop.*", "wages"]), ..Default::default() }
}

fn revisions(world: &mut World) -> [u64; 2] {
    world.run(3_000);
    [0, 1].map(|site| world.sites[site].link().unwrap().terms.revision)
}

#[test]
fn selecting_more_is_refused_at_either_end_if_the_mirror_would_allow_more() {
    let none = AlterLinkRequest::default;
    let cases = [
        ("allow eve read topic *", "wages", add_wages()),
        ("allow eve read topic *", "shop.cards", AlterLinkRequest { excluded_topics: list(&[]), ..none() }),
        ("allow eve read group *", "hr.", AlterLinkRequest { groups: list(&["shop.*", "hr.*"]), ..none() }),
        (
            "allow eve write transactional-id *",
            "hr.",
            AlterLinkRequest { transactional_ids: list(&["shop.*", "hr.*"]), ..none() },
        ),
    ];
    for (acl, resource, request) in cases {
        for site in 0..2 {
            let mut world = with_acls_at_mirror(&[acl]);
            let refusal = world.alter(site, request.clone()).expect_err(resource);
            for part in ["User:eve", resource, "--allow-wider-access"] {
                assert!(refusal.message.contains(part), "site {site}: {refusal}");
            }
            assert_eq!(revisions(&mut world), [1, 1]);
            world.alter(site, AlterLinkRequest { allow_wider_access: true, ..request.clone() }).unwrap();
            assert_eq!(revisions(&mut world), [2, 2]);
        }
    }
}

#[test]
fn only_the_rights_on_what_is_added_are_compared() {
    for site in 0..2 {
        let mut world = with_acls_at_mirror(&["allow eve read topic *", "allow eve read group *"]);
        assert!(world.problems(1).contains(&"link-access-suspended".to_owned()));
        world.sites[0].cluster.add_acls(&["allow eve read topic wages"]);
        world.alter(site, add_wages()).unwrap();
        assert_eq!(revisions(&mut world), [2, 2]);
    }
}

#[test]
fn only_selecting_more_needs_the_other_cluster() {
    for site in 0..2 {
        let mut world = with_acls_at_mirror(&[]);
        world.refuses_calls = true;
        let refusal = world.alter(site, add_wages()).unwrap_err();
        assert_eq!(refusal.code, ErrorCode::PeerUnreachable);
        assert!(refusal.message.contains("--allow-wider-access"), "{refusal}");
        let (is_paused, throttle, max_lag_ms) = (Some(true), Some(1 << 20), Some(30_000));
        world.alter(site, AlterLinkRequest { is_paused, throttle, max_lag_ms, ..Default::default() }).unwrap();
        let (topics, excluded_topics) = (list(&["shop.orders"]), list(&[]));
        world.alter(site, AlterLinkRequest { topics, excluded_topics, ..Default::default() }).unwrap();
        world.alter(site, AlterLinkRequest { allow_wider_access: true, ..add_wages() }).unwrap();
    }
}

#[test]
fn an_older_mirror_is_not_taken_to_have_compared_its_acls() {
    let mut world = with_acls_at_mirror(&[]);
    world.judges_offers = false;
    assert_eq!(world.alter(0, add_wages()).unwrap_err().code, ErrorCode::UnsupportedVersion);
    world.alter(1, add_wages()).expect("an older owner only has to list its ACLs");
}

#[test]
fn a_mirror_without_authorization_is_not_given_more_closed_topics() {
    for site in 0..2 {
        let mut world = with_acls_at_mirror(&[]);
        world.sites[1].cluster.set(ConfigResource::Cluster, "authorization.enable", "false");
        world.run(3_000);
        assert!(world.alter(site, add_wages()).unwrap_err().message.contains("authorization.enable"));
    }
}

#[test]
fn only_the_mirror_can_widen_a_link_to_its_own_applications() {
    let mut world = World::linked(&Terms { transactional_ids: patterns(&[]), ..terms() });
    let widen = |pattern: &str| AlterLinkRequest { transactional_ids: list(&[pattern]), ..Default::default() };
    let says = |world: &mut World, text: &str| world.describe(1).problems.iter().any(|of| of.message.contains(text));
    world.sites[1].begin_producer();
    world.sites[1].is_transaction_log_down = true;
    world.alter(0, widen("hr.*")).unwrap();
    world.run(8_000);
    assert!(revisions(&mut world) == [2, 1] && says(&mut world, "a coordinator here does not say"));
    world.sites[1].is_transaction_log_down = false;
    world.run(1_000);
    assert_eq!(revisions(&mut world), [2, 2]);
    world.alter(0, widen("*")).unwrap();
    assert!(revisions(&mut world) == [3, 2] && says(&mut world, "shop.app"));
    world.alter(1, widen("*")).unwrap();
    assert_eq!(revisions(&mut world), [4, 4]);
    world.assert_healthy();
}

#[test]
fn terms_that_the_mirror_has_refused_do_not_win_by_a_failover() {
    let mut world = World::linked(&Terms { transactional_ids: patterns(&[]), ..terms() });
    world.sites[1].begin_producer();
    world.alter(0, AlterLinkRequest { transactional_ids: list(&["*"]), ..Default::default() }).unwrap();
    assert_eq!(revisions(&mut world), [2, 1]);
    world.switch(1, SwitchKind::Failover).unwrap();
    assert_eq!(revisions(&mut world), [3, 3]);
    assert_eq!(world.sites[1].cluster.link().terms.transactional_ids, patterns(&[]));
}

#[test]
fn the_owner_reports_terms_that_the_mirror_refuses_until_they_are_undone() {
    let mut world = World::linked(&Terms { transactional_ids: patterns(&[]), ..terms() });
    world.sites[1].begin_producer();
    world.alter(0, AlterLinkRequest { transactional_ids: list(&["*"]), ..Default::default() }).unwrap();
    world.run(10_000);
    assert_eq!(world.problems(0), ["link-change-refused"]);
    world.alter(0, AlterLinkRequest { transactional_ids: list(&[]), ..Default::default() }).unwrap();
    world.run(3_000);
    world.assert_healthy();
}

#[test]
fn terms_that_are_first_heard_after_a_failover_take_nothing_of_the_new_owner() {
    let ids = |pattern| AlterLinkRequest { transactional_ids: list(&[pattern]), ..Default::default() };
    for (request, own) in [(ids("*"), Some("shop.app")), (add_wages(), Some("topic wages")), (ids("hr.*"), None)] {
        let mut world = World::linked(&Terms { transactional_ids: patterns(&[]), ..terms() });
        let before = world.sites[1].cluster.link().terms.clone();
        world.sites[1].begin_producer();
        world.sites[1].cluster.create(id(2), "wages");
        world.refuses_calls = true;
        world.run(1_500);
        world.alter(0, request).unwrap();
        world.switch(1, SwitchKind::Failover).unwrap();
        world.run(1_000);
        world.refuses_calls = false;
        world.run(3_000);
        assert_eq!(revisions(&mut world), if own.is_some() { [3, 3] } else { [2, 2] });
        if let Some(own) = own {
            assert_eq!(world.sites[1].cluster.link().terms, Terms { revision: 3, ..before });
            assert!(world.last_switch(1).warnings.iter().any(|warning| warning.contains(own)));
        }
    }
}

#[test]
fn a_move_does_not_go_on_to_a_cluster_with_the_producer_ids_of_a_former_peer() {
    let mut world = World::linked(&terms());
    world.run(5_000);
    let mut third = Cluster::new(77);
    third.image.cluster.chosen_prefix = Some(world.sites[0].cluster.image.cluster.producer_prefix());
    let second = &mut world.sites[1].cluster;
    second.apply(Fact::LinkRemoved(LinkRemoved { link: second.link().id }));
    let (name, terms) = ("onward".to_owned(), Some(LinkTerms::from(&terms())));
    let asked = InspectRequest { name: name.clone(), terms: terms.clone(), ..InspectRequest::default() };
    let inspected = inspect::answer(&second.image, &asked, &OVER_TLS).expect("the request is sound");
    let request = CreateLinkRequest { name, terms, ..CreateLinkRequest::default() };
    let refusal = inspect::judge(&third.image, &request, &inspected).expect_err("their ids would meet");
    assert!(refusal.message.contains("--allow-same-producer-ids"), "{refusal}");
}

#[test]
fn an_owner_names_the_topics_that_its_link_selects_and_lacks_until_they_are_excluded_or_have_joined() {
    let mut world = World::linked(&terms());
    // Without `TopicLinked`, as a restore of release 0.3 leaves them if the link switches meanwhile.
    world.sites[0].cluster.create(id(2), "shop.stock");
    world.sites[0].cluster.create(id(3), "shop.cards");
    world.run(3_000);
    assert_eq!(world.problems(0), ["link-topic-unlinked"]);
    assert!(world.describe(0).problems[0].message.ends_with(": shop.cards, shop.stock"));
    for excluded in [&["shop.cards", "shop.stock"][..], &["shop.cards"][..]] {
        world.alter(0, AlterLinkRequest { excluded_topics: list(excluded), ..Default::default() }).unwrap();
        world.run(8_000);
        world.assert_healthy();
    }
    assert_eq!([2, 3].map(|number| world.sites[1].cluster.image.topics.get(id(number)).is_some()), [true, false]);
}

#[test]
fn a_topic_that_is_unselected_deleted_or_being_restored_is_not_reported_as_unlinked() {
    let mut world = World::linked(&terms());
    let (restore, owner) = (Restore { topic_count: 1, ..Restore::default() }, &mut world.sites[0].cluster);
    let ended = RestoreEnded { id: restore.id, is_cancelled: false, skipped_records: 0, at_ms: 0 };
    owner.create(id(2), "wages");
    owner.create(id(3), "shop.old");
    owner.delete(id(3));
    owner.apply(Fact::RestoreBegan(restore));
    owner.create(id(4), "shop.stock");
    let partitions = vec![RestoredLog { start: 0, own_from: LeaderEpoch(1 << 20) }];
    owner.apply(Fact::TopicRestoring(TopicRestoring { topic: id(4), source: id(9), partitions }));
    let is_reported = |world: &mut World| world.problems(0).iter().any(|kind| kind == "link-topic-unlinked");
    assert!(!is_reported(&mut world));
    world.sites[0].cluster.apply(Fact::RestoreEnded(ended));
    assert!(!is_reported(&mut world));
}
