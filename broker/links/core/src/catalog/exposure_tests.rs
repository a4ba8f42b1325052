//! Compares the verdicts of a source's authorizer with those of its mirror's.

use super::testing::*;
use super::*;
use crate::context::mix;
use crate::limits::ACCESS_CHANGES_MAX;
use access::{Change as AccessChange, Operation, Requester, ResourceType};
use protocol::metadata::links::{LinkAccess, LinkState};
use protocol::metadata::record::{ConfigResource, Fact};
use protocol::rpc::pb::admin::v1::change_link_request::Change;
use std::collections::BTreeSet;

const NAMES: [&str; 4] = ["shop.a", "shop.ab", "shop.b", "shop.c"];

struct Dice(u64);

impl Dice {
    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        self.0 = mix(self.0.wrapping_add(0x9e37_79b9_7f4a_7c15));
        choices[(self.0 % choices.len() as u64) as usize]
    }

    fn acl(&mut self) -> String {
        let words: [&[&str]; 5] = [
            &["allow", "allow", "deny"],
            &["ann", "bob", "*", "root", "ops", "shop-link"],
            &["read", "write", "describe", "all"],
            &["topic", "topic", "group", "transactional-id"],
            &["*", "sh*", "shop.*", "shop.a*", "shop.a", "shop.b", "shop.c", "shop.local"],
        ];
        words.map(|choices| self.pick(choices)).join(" ")
    }
}

fn secured(number: u8, allows_without_acl: bool) -> Cluster {
    let mut cluster = Cluster::new(number);
    cluster.set(ConfigResource::Cluster, "super.users", "User:root");
    cluster.set(ConfigResource::Cluster, "authorization.enable", "true");
    cluster.set(ConfigResource::Cluster, "allow.everyone.if.no.acl.found", &allows_without_acl.to_string());
    cluster
        .add_acls(&["allow ops alter cluster kafka-cluster", "allow shop-link cluster-action cluster kafka-cluster"]);
    cluster
}

fn may(cluster: &Cluster, user: &str, operation: Operation, resource: ResourceType, name: &str) -> bool {
    let who = Requester { principal: &Principal::user(user), address: None };
    cluster
        .image
        .authorizer_for(Some(who.principal), resource, name)
        .decide(who, operation, resource, name)
        .is_allowed()
}

fn reads(cluster: &Cluster, user: &str, topic: &str) -> bool {
    may(cluster, user, Operation::Read, ResourceType::Topic, topic)
}

fn allows_more(one: &Cluster, other: &Cluster, resource: ResourceType, name: &str) -> bool {
    let operations: &[Operation] = match resource {
        ResourceType::Topic => &[Operation::Read, Operation::Write, Operation::Describe, Operation::Delete],
        ResourceType::Group => &[Operation::Read, Operation::Describe],
        _ => &[Operation::Write, Operation::Describe],
    };
    ["ann", "bob", "guest"].iter().any(|user| {
        operations.iter().any(|to| may(one, user, *to, resource, name) && !may(other, user, *to, resource, name))
    })
}

fn allows_more_anywhere(one: &Cluster, other: &Cluster, topics: &[&str]) -> bool {
    let others = [ResourceType::Group, ResourceType::TransactionalId];
    topics.iter().any(|name| allows_more(one, other, ResourceType::Topic, name))
        || others.iter().any(|resource| NAMES.iter().any(|name| allows_more(one, other, *resource, name)))
}

fn has(followed: &Followed, kind: &str) -> bool {
    followed.problems.iter().any(|problem| problem.kind == kind)
}

fn revoke(cluster: &mut Cluster, text: &str) {
    cluster.apply(Fact::AccessChanged(AccessChange::AclRemoved(acl(text))));
}

/// Follows a catalog, and calls `check` after each command.
fn follow_checking(mirror: &mut Cluster, catalog: &pb::Catalog, check: impl Fn(&Cluster)) -> Followed {
    for _ in 0..10 {
        let link = mirror.link();
        let followed = mirror.follower.follow(&mirror.image, &link, catalog, 0);
        if followed.changes.is_empty() {
            return followed;
        }
        for change in followed.changes {
            match change {
                Change::MirrorTopic(request) => mirror.mirror_topic(request),
                Change::MirrorAccess(request) => mirror.mirror_access(request),
                other => panic!("{other:?}"),
            }
            check(mirror);
        }
    }
    panic!("the changes do not end");
}

/// Makes the mirror's link suspend what goes beyond the catalog.
fn guard(mirror: &mut Cluster, catalog: &pb::Catalog) -> LinkAccess {
    let mut link = mirror.link();
    link.access.is_guarded = true;
    let access = suspension::decide(&mirror.image, &link, catalog, &link.terms);
    mirror.apply(Fact::LinkSet(Link { access: access.clone(), step: link.step + 1, ..link }));
    access
}

/// `is_lax`: the mirror's operator has given rights of their own, or switched authorization off.
fn compare(seed: u64, is_lax: bool) {
    let mut dice = Dice(seed);
    let [mut source, mut mirror] = [1, 2].map(|number| secured(number, dice.pick(&[true, true, false])));
    let [topics, groups, transactional_ids] = [(); 3].map(|()| patterns(dice.pick(&[&["*"][..], &["shop.*"], &NAMES])));
    let excluded_topics = patterns(dice.pick(&[&["shop.local"][..], &[]]));
    let terms = Terms { topics, groups, transactional_ids, excluded_topics, ..terms() };
    mirror.set_link(LinkState::Mirroring, terms.clone());
    if is_lax {
        for text in BTreeSet::from([dice.acl(), dice.acl(), dice.acl()]) {
            mirror.add_acls(&[&text]);
        }
        mirror.set(ConfigResource::Cluster, "authorization.enable", dice.pick(&["true", "true", "true", "false"]));
    }
    let mut given: Vec<String> = Vec::new();
    for (number, name) in (1..).zip(NAMES) {
        given.extract_if(.., |_| dice.pick(&[true, false])).for_each(|text| revoke(&mut source, &text));
        for _ in 0..dice.pick(&[0, 1, 4]) {
            let text = dice.acl();
            if !given.contains(&text) {
                source.add_acls(&[&text]);
                given.push(text);
            }
        }
        source.create(id(number), name);
        if dice.pick(&[true, false]) {
            mirror.follower = Follower::default();
        }
        let followed = follow_checking(&mut mirror, &of_image(&source.image, &terms, None, &OVER_TLS), |mirror| {
            let is_exposed =
                mirror.image.topics.by_name(name).is_some() && allows_more(mirror, &source, ResourceType::Topic, name);
            assert!(is_lax || !is_exposed, "seed {seed}: {name} with {given:?}");
        });
        let is_reported = has(&followed, "link-access-wider");
        let is_wider = allows_more_anywhere(&mirror, &source, &NAMES[..usize::from(number)]);
        assert!(is_reported || !is_wider, "seed {seed}: {given:?}");
        assert!(is_lax || !is_reported, "seed {seed}: {followed:?}");
        assert!(mirror.image.topics.by_name(name).is_some(), "seed {seed}");
        let unguarded = mirror.image.clone();
        let access = guard(&mut mirror, &of_image(&source.image, &terms, None, &OVER_TLS));
        assert!(!allows_more_anywhere(&mirror, &source, &NAMES[..usize::from(number)]), "seed {seed}: {access:?}");
        assert_eq!(access.suspended.occur_in(&unguarded.access.authorizer), is_reported, "seed {seed}");
        mirror.image = unguarded;
    }
}

#[test]
fn a_mirror_never_allows_what_its_source_refuses() {
    (0..500).for_each(|seed| compare(seed, false));
}

#[test]
fn whatever_the_mirrors_own_acls_and_settings_allow_beyond_that_is_reported_and_suspended() {
    (0..500).for_each(|seed| compare(seed, true));
}

/// Two clusters that allow what no ACL is about, with the topics `shop.a` and `shop.b`.
fn permissive_pair() -> (Cluster, Cluster) {
    let [mut source, mut mirror] = [1, 2].map(|number| secured(number, true));
    source.create(id(1), "shop.a");
    source.create(id(2), "shop.b");
    mirror.set_link(LinkState::Mirroring, terms());
    (source, mirror)
}

#[test]
fn a_closing_acl_closes_only_what_the_source_has_closed_and_only_as_long() {
    let (mut source, mut mirror) = permissive_pair();
    mirror.create(id(9), "shop.a-local");
    source.add_acls(&["allow root all topic shop.a*"]);
    assert_eq!(mirror.follow(&source.catalog(), 0), Followed::default());
    assert_eq!(["shop.a", "shop.a-local", "shop.b"].map(|topic| reads(&mirror, "guest", topic)), [false, true, true]);
    revoke(&mut source, "allow root all topic shop.a*");
    mirror.follow(&source.catalog(), 0);
    assert!(reads(&mirror, "guest", "shop.a"));
}

#[test]
fn a_topic_of_kafka_stays_closed_whatever_kafka_fails_to_show() {
    let (source, mut mirror) = permissive_pair();
    mirror.take_peer_for_kafka();
    let bare = pb::Catalog { hash: 0, authorization: pb::Authorization::UnknownDefault.into(), ..source.catalog() };
    let followed = mirror.follow(&pb::Catalog { acls_missing: "no answer".to_owned(), ..bare.clone() }, 0);
    assert!(has(&followed, "link-topic-unusable") && mirror.image.topics.by_name("shop.a").is_none());
    let of_group = admin::Acl { principal: "Group:ops".to_owned(), ..(&acl("allow ann read topic shop.a")).into() };
    for catalog in [
        pb::Catalog { acls: vec![of_group], ..bare.clone() },
        pb::Catalog { authorization: pb::Authorization::NoAuthorizer.into(), ..bare.clone() },
        pb::Catalog { topics: bare.topics[1..].to_vec(), ..bare },
    ] {
        mirror.follow(&catalog, 0);
        assert_eq!(["shop.a", "shop.b"].map(|topic| reads(&mirror, "guest", topic)), [false, true], "{catalog:?}");
    }
}

#[test]
fn what_kafka_or_an_older_owner_does_not_reveal_counts_as_refused() {
    for authorization in [pb::Authorization::UnknownDefault, pb::Authorization::Unspecified] {
        let (mut source, mut mirror) = permissive_pair();
        source.add_acls(&["allow ann read topic shop.a"]);
        let catalog = pb::Catalog { authorization: authorization.into(), ..source.catalog() };
        mirror.follow(&catalog, 0);
        guard(&mut mirror, &catalog);
        assert!(reads(&mirror, "ann", "shop.a") && !reads(&mirror, "guest", "shop.b"));
        mirror.add_acls(&["allow eve read topic *"]);
        let access = guard(&mut mirror, &catalog);
        assert!(!reads(&mirror, "eve", "shop.b"));
        let silent = pb::Catalog { acls: Vec::new(), acls_missing: "no answer".to_owned(), ..catalog };
        assert_eq!(guard(&mut mirror, &silent), access);
    }
}

#[test]
fn a_change_that_takes_several_commands_opens_nothing_in_between() {
    let (mut source, mut mirror) = permissive_pair();
    source.add_acls(&["allow ann read topic shop.a"]);
    mirror.follow(&source.catalog(), 0);
    (0..=ACCESS_CHANGES_MAX).for_each(|user| source.add_acls(&[&format!("allow u{user} read topic shop.a")]));
    revoke(&mut source, "allow ann read topic shop.a");
    follow_checking(&mut mirror, &source.catalog(), |mirror| assert!(!reads(mirror, "guest", "shop.a")));
    assert!(!reads(&mirror, "ann", "shop.a"));
}

#[test]
fn an_old_copy_does_not_get_the_readers_of_its_namesake() {
    let (mut source, mut mirror) = permissive_pair();
    source.add_acls(&["allow ann read topic shop.a"]);
    mirror.follow(&source.catalog(), 0);
    source.delete(id(1));
    source.create(id(3), "shop.a");
    revoke(&mut source, "allow ann read topic shop.a");
    source.add_acls(&["allow bob read topic shop.a"]);
    let followed = mirror.follow(&pb::Catalog { hash: 0, deleted_topics: Vec::new(), ..source.catalog() }, 0);
    assert!(has(&followed, "link-acl-skipped") && !reads(&mirror, "bob", "shop.a"));
    mirror.follow(&source.catalog(), 0);
    assert!(reads(&mirror, "bob", "shop.a"), "the copy has been replaced");
}

#[test]
fn a_copy_that_still_has_its_old_name_does_not_get_the_readers_of_its_namesake() {
    let (mut source, mut mirror) = permissive_pair();
    source.add_acls(&["allow ann read topic shop.a"]);
    mirror.follow(&source.catalog(), 0);
    source.delete(id(1));
    source.add_acls(&["allow ann read topic shop.old", "allow bob read topic shop.a"]);
    source.restore(id(1), "shop.old");
    source.create(id(3), "shop.a");
    // A paused link follows only passwords and ACLs.
    let (catalog, link) = (source.catalog(), mirror.link());
    while let Some(Change::MirrorAccess(change)) = mirror.follower.follow_rights(&mirror.image, &link, &catalog).pop() {
        mirror.mirror_access(change);
    }
    assert!(!reads(&mirror, "bob", "shop.a"));
    mirror.follow(&catalog, 0);
    assert_eq!(mirror.image.topics.by_name("shop.a").map(|topic| topic.id), Some(id(3)));
    assert!(reads(&mirror, "bob", "shop.a") && !reads(&mirror, "bob", "shop.old"));
}

#[test]
fn a_deleted_copy_stays_closed_when_the_owner_takes_it_out_of_the_link() {
    let denied = ["allow eve read topic shop.*", "deny eve read topic shop.a"];
    for acls in [&denied[..], &["allow ann read topic shop.a"][..]] {
        let (mut source, mut mirror) = permissive_pair();
        source.add_acls(acls);
        mirror.follow(&source.catalog(), 0);
        source.delete(id(1));
        mirror.follow(&source.catalog(), 0);
        let narrower = Terms { excluded_topics: patterns(&["shop.a"]), ..terms() };
        mirror.follower.set_source_terms(&narrower);
        mirror.follow(&of_image(&source.image, &narrower, None, &OVER_TLS), 0);
        mirror.restore(id(1), "shop.a");
        assert!(!reads(&mirror, "eve", "shop.a"), "{acls:?}");
    }
}

#[test]
fn an_open_copy_that_only_the_mirror_selects_is_closed_when_the_owner_closes_its_topic() {
    // These users include the principal of closing ACLs.
    let ours = Terms { excluded_topics: patterns(&["shop.a-local"]), users: patterns(&["s*"]), ..terms() };
    let theirs = Terms { excluded_topics: patterns(&["shop.a*"]), ..ours.clone() };
    for closing in ["allow ann read topic shop.a", "allow ann read topic shop.a*", "deny shop-link all topic shop.a"] {
        let (mut source, mut mirror) = permissive_pair();
        mirror.set_link(LinkState::Mirroring, ours.clone());
        mirror.follow(&of_image(&source.image, &ours, None, &OVER_TLS), 0);
        assert!(reads(&mirror, "guest", "shop.a"));
        source.add_acls(&[closing]);
        let mut catalog = of_image(&source.image, &theirs, None, &OVER_TLS);
        add_denials_for_mirror(&mut catalog, &source.image, &theirs, &ours, &OVER_TLS);
        assert!(catalog.acls.iter().all(|acl| acl.principal != "User:shop-link"));
        mirror.follower.set_source_terms(&theirs);
        mirror.follow(&catalog, 0);
        assert_eq!(["shop.a", "shop.b"].map(|topic| reads(&mirror, "guest", topic)), [false, true], "{closing}");
    }
}

#[test]
fn a_mirror_that_selects_more_than_its_owner_takes_no_permission_without_its_denials() {
    let (mut source, mut mirror) = permissive_pair();
    source.add_acls(&["allow eve read group *", "deny eve read group wages"]);
    let wider = Terms { groups: patterns(&["shop.*", "wages"]), ..terms() };
    mirror.set_link(LinkState::Mirroring, wider.clone());
    mirror.set(ConfigResource::Cluster, "allow.everyone.if.no.acl.found", "false");
    for theirs in [terms(), wider] {
        mirror.follower.set_source_terms(&theirs);
        mirror.follow(&of_image(&source.image, &theirs, None, &OVER_TLS), 0);
        let allowed =
            ["shop.app", "wages"].map(|group| may(&mirror, "eve", Operation::Read, ResourceType::Group, group));
        assert_eq!(allowed, [true, false]);
    }
}

#[test]
fn removing_a_suspended_acl_does_not_open_a_topic() {
    let (mut source, mut mirror) = permissive_pair();
    source.add_acls(&["allow root all topic shop.a"]);
    mirror.add_acls(&["allow eve read topic *"]);
    guard(&mut mirror, &source.catalog());
    mirror.follow(&source.catalog(), 0);
    revoke(&mut mirror, "allow eve read topic *");
    assert!(!reads(&mirror, "guest", "shop.a"));
}

#[test]
fn a_link_does_not_rely_on_a_denial_that_another_link_can_remove() {
    let wide = "deny eve read topic *";
    for at_source in [&["allow * read topic shop.a", wide][..], &["allow root all topic shop.a"]] {
        let (mut source, mut mirror) = permissive_pair();
        let rest = Terms { topics: patterns(&["*"]), excluded_topics: patterns(&["shop.*"]), ..Terms::default() };
        let other = Link { id: LinkId(id(100).0), name: "rest".to_owned(), terms: rest, ..mirror.link() };
        mirror.apply(Fact::LinkSet(other));
        mirror.add_acls(&[wide]);
        source.add_acls(at_source);
        mirror.follow(&source.catalog(), 0);
        revoke(&mut mirror, wide);
        assert!(!reads(&mirror, "eve", "shop.a"), "{at_source:?}");
    }
}

#[test]
fn a_suspension_lasts_until_the_acls_have_followed() {
    for acls in [&[][..], &["allow eve read topic shop.a"]] {
        let (mut source, mut mirror) = permissive_pair();
        source.add_acls(&["allow root all topic shop.a"]);
        let old = pb::Catalog { hash: 0, authorization: 0, acls: Vec::new(), ..source.catalog() };
        mirror.follow(&old, 0);
        mirror.add_acls(acls);
        guard(&mut mirror, &old);
        if !acls.is_empty() {
            source.add_acls(&["allow ann read topic shop.a"]);
        }
        guard(&mut mirror, &source.catalog());
        assert!(!reads(&mirror, "eve", "shop.a"), "{acls:?}");
        mirror.follow(&source.catalog(), 0);
        guard(&mut mirror, &source.catalog());
        assert!(!reads(&mirror, "eve", "shop.a") && reads(&mirror, "eve", "shop.b"));
    }
}

#[test]
fn a_wide_acl_does_not_open_a_copy_that_the_source_no_longer_lists() {
    let (mut source, mut mirror) = permissive_pair();
    let bare = source.catalog();
    source.add_acls(&["allow ann read topic shop.a"]);
    mirror.follow(&source.catalog(), 0);
    let catalog = pb::Catalog { topics: bare.topics[1..].to_vec(), ..bare };
    mirror.follow(&catalog, 0);
    mirror.add_acls(&["allow eve read topic *"]);
    guard(&mut mirror, &catalog);
    assert!(!reads(&mirror, "eve", "shop.a"));
}

#[test]
fn what_the_controller_has_suspended_stays_so_while_kafka_lists_no_acls_or_topics() {
    let (mut source, mut mirror) = permissive_pair();
    mirror.take_peer_for_kafka();
    source.add_acls(&["allow ann read topic shop.a"]);
    mirror.follow(&source.catalog(), 0);
    guard(&mut mirror, &source.catalog());
    let (mut link, added) = (mirror.link(), ["allow eve read topic *", "allow eve read topic shop.a"]);
    mirror.add_acls(&added);
    link.access.suspended.acls = added.map(acl).to_vec();
    let silent = pb::Catalog { acls: Vec::new(), acls_missing: "no answer".to_owned(), ..source.catalog() };
    for catalog in [&silent, &pb::Catalog::default()] {
        assert_eq!(suspension::decide(&mirror.image, &link, catalog, &link.terms).suspended.acls, added.map(acl));
    }
    link.access = suspension::initial(&mirror.image, false);
    assert_eq!(suspension::decide(&mirror.image, &link, &silent, &link.terms).suspended.acls, [acl(added[0])]);
}

#[test]
fn a_new_mirror_suspends_its_wide_acls_if_its_first_catalog_has_no_acls() {
    let (source, mut mirror) = permissive_pair();
    mirror.add_acls(&["allow eve read topic *"]);
    let access = suspension::of_new_mirror(&mirror.image, suspension::initial(&mirror.image, false));
    let link = Link { access, ..mirror.link() };
    let silent = pb::Catalog { acls: Vec::new(), acls_missing: "no answer".to_owned(), ..source.catalog() };
    let decided = suspension::decide(&mirror.image, &link, &silent, &link.terms);
    assert_eq!(decided.suspended.acls, [acl("allow eve read topic *")]);
}

#[test]
fn what_the_controller_has_suspended_for_a_removed_acl_counts_again_once_that_is_back() {
    let cases =
        [("allow ann read topic shop.a", &[][..]), ("deny eve read topic shop.a", &["allow * read topic shop.a"])];
    for (removed, limited) in cases {
        let (mut source, mut mirror) = permissive_pair();
        source.add_acls(&[&[removed], limited].concat());
        mirror.follow(&source.catalog(), 0);
        let settled = guard(&mut mirror, &source.catalog());
        revoke(&mut mirror, removed);
        let mut link = mirror.link();
        link.access.suspended.allows_without_acl = true;
        link.access.suspended.acls = limited.iter().copied().map(acl).collect();
        mirror.apply(Fact::LinkSet(Link { step: link.step + 1, ..link }));
        guard(&mut mirror, &source.catalog());
        assert!(!reads(&mirror, "eve", "shop.a"), "{removed}");
        mirror.follow(&source.catalog(), 0);
        assert_eq!(guard(&mut mirror, &source.catalog()), settled);
        assert!(!reads(&mirror, "eve", "shop.a") && reads(&mirror, "ann", "shop.a"), "{removed}");
    }
}
