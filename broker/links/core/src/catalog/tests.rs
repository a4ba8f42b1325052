//! What a source lists, and what a mirror makes of it.

use super::testing::*;
use super::*;
use crate::limits::TOPIC_CHANGES_MAX;
use access::quotas::{Entity, QuotaKind};
use access::scram::ScramMechanism;
use access::{Acl, Change as AccessChange};
use protocol::ids::TopicId;
use protocol::metadata::links::LinkState;
use protocol::metadata::record::{ConfigResource, Fact, GroupConfigChanged, TopicUndeleted};
use protocol::rpc::pb::admin::v1::change_link_request::Change;
use std::collections::BTreeSet;

/// `delete.grace.ms` by default.
const GRACE_MS: u64 = 86_400_000;

/// A source with the topic `shop.orders`, and a mirror that has followed it.
fn pair() -> (Cluster, Cluster) {
    let (mut source, mut mirror) = (Cluster::new(1), Cluster::new(2));
    source.create(id(1), "shop.orders");
    mirror.set_link(LinkState::Mirroring, terms());
    assert_eq!(mirror.follow(&source.catalog(), 0), Followed::default());
    (source, mirror)
}

fn orders() -> ConfigResource {
    ConfigResource::Topic(id(1))
}

fn kinds(followed: &Followed) -> Vec<&str> {
    followed.problems.iter().map(|problem| problem.kind.as_str()).collect()
}

fn named(cluster: &Cluster, name: &str) -> Option<TopicId> {
    cluster.image.topics.by_name(name).map(|topic| topic.id)
}

#[track_caller]
fn assert_acls(cluster: &Cluster, expected: &[&str]) {
    let expected: BTreeSet<Acl> = expected.iter().map(|text| acl(text)).collect();
    assert_eq!(cluster.image.access.authorizer.acls.iter().collect::<BTreeSet<_>>(), expected);
}

fn users(cluster: &Cluster) -> BTreeSet<&str> {
    cluster.image.access.credentials.iter().map(|(user, _)| user).collect()
}

#[test]
fn a_mirror_has_the_values_in_force_at_the_source_whatever_its_own_defaults_are() {
    let (mut source, mut mirror) = pair();
    source.set(ConfigResource::Cluster, "retention.ms", "-1");
    source.set(orders(), "max.message.bytes", "2000000");
    source.set(orders(), "min.insync.replicas", "1");
    source.grow(id(1), 3);
    mirror.set(ConfigResource::Cluster, "retention.bytes", "1");
    assert_eq!(mirror.image.topic_config(id(1)).retention_bytes, None, "not even until the next round");
    mirror.set(ConfigResource::Cluster, "segment.ms", "1000");
    assert_eq!(mirror.follow(&source.catalog(), 0), Followed::default());
    let mut expected = source.image.topic_config(id(1));
    expected.min_insync_replicas = 2;
    assert_eq!(mirror.image.topic_config(id(1)), expected);
    assert_eq!(mirror.image.topics.partition_count(), 3);
}

#[test]
fn a_mirror_learns_which_batches_were_restored_and_can_pass_that_on() {
    let (mut source, mut mirror) = pair();
    source.grow(id(1), 3);
    let mut catalog = pb::Catalog { hash: 0, ..source.catalog() };
    assert!(catalog.topics[0].restored_below.is_empty());
    mirror.follow(&catalog, 0);
    catalog.topics[0].restored_below = vec![3, 4];
    assert_eq!(mirror.follow(&catalog, 0), Followed::default());
    assert_eq!(topics::listed(&mirror.image, mirror.image.topics.get(id(1)).unwrap()).restored_below, [3, 4]);
}

#[test]
fn a_mirror_learns_which_batches_preceded_a_rename_and_can_pass_that_on() {
    let (mut source, mut mirror) = pair();
    source.grow(id(1), 3);
    let mut catalog = pb::Catalog { hash: 0, ..source.catalog() };
    mirror.follow(&catalog, 0);
    catalog.topics[0].renamed_below = vec![3, 4];
    assert_eq!(mirror.follow(&catalog, 0), Followed::default());
    assert_eq!(topics::listed(&mirror.image, mirror.image.topics.get(id(1)).unwrap()).renamed_below, [3, 4]);
}

#[test]
fn a_change_that_removes_records_waits_for_the_grace_time() {
    let (mut source, mut mirror) = pair();
    source.set(orders(), "retention.ms", "1000");
    source.set(orders(), "cleanup.policy", "compact");
    let values = |mirror: &Cluster| {
        ["retention.ms", "cleanup.policy"].map(|key| mirror.image.config_value(orders(), key).map(str::to_owned))
    };
    let expect = |values: [&str; 2]| values.map(|value| Some(value.to_owned()));
    for now in [5, GRACE_MS + 4] {
        assert_eq!(mirror.follow(&source.catalog(), now).delayed.len(), 2);
        assert_eq!(values(&mirror), expect(["604800000", ""]), "deletion ends at once, and compaction does not begin");
    }
    assert_eq!(mirror.follow(&source.catalog(), GRACE_MS + 5), Followed::default());
    assert_eq!(values(&mirror), expect(["1000", "compact"]));

    source.set(orders(), "retention.ms", "500");
    mirror.follow(&source.catalog(), 2 * GRACE_MS);
    source.set(orders(), "retention.ms", "1");
    mirror.follow(&source.catalog(), 3 * GRACE_MS);
    assert_eq!(values(&mirror), expect(["1000", "compact"]), "another value waits anew");
}

#[test]
fn a_topic_is_deleted_only_if_the_source_says_so_and_returns_when_it_is_restored() {
    let (mut source, mut mirror) = pair();
    let hidden = pb::Catalog { hash: 1, ..pb::Catalog::default() };
    assert_eq!(kinds(&mirror.follow(&hidden, 10 * GRACE_MS)), ["link-topic-missing"]);
    assert_eq!(named(&mirror, "shop.orders"), Some(id(1)));

    source.delete(id(1));
    assert_eq!(mirror.follow(&source.catalog(), 0).delayed.len(), 1);
    assert!(mirror.image.topics.get(id(1)).is_some_and(Topic::is_restorable));
    source.apply(Fact::TopicUndeleted(TopicUndeleted { topic: id(1), name: "shop.orders".to_owned() }));
    assert_eq!(mirror.follow(&source.catalog(), 0), Followed::default());

    source.create(id(3), "shop.stock");
    mirror.follow(&source.catalog(), 0);
    source.delete(id(1));
    source.create(id(2), "shop.orders");
    let anew = pb::Catalog { hash: 0, deleted_topics: Vec::new(), ..source.catalog() };
    assert_eq!(kinds(&mirror.follow(&anew, 0)), ["link-name-clash", "link-topic-missing"], "it may have been lost");
    assert!(mirror.follow(&source.catalog(), 0).problems.is_empty());
    assert_eq!(named(&mirror, "shop.orders"), Some(id(2)));
    assert!(mirror.image.topics.get(id(1)).is_some_and(Topic::is_restorable));
}

#[test]
fn copies_follow_topics_that_have_swapped_their_names() {
    let (mut source, mut mirror) = pair();
    source.create(id(2), "shop.stock");
    mirror.follow(&source.catalog(), 0);
    source.delete(id(1));
    source.delete(id(2));
    source.restore(id(1), "shop.stock");
    source.restore(id(2), "shop.orders");
    assert_eq!(mirror.follow(&source.catalog(), 0), Followed::default());
    assert_eq!([named(&mirror, "shop.stock"), named(&mirror, "shop.orders")], [Some(id(1)), Some(id(2))]);
}

#[test]
fn a_copy_stays_when_kafka_has_another_topic_under_its_name() {
    let (mut source, mut mirror) = pair();
    mirror.take_peer_for_kafka();
    source.create(id(3), "shop.stock");
    mirror.follow(&source.catalog(), 0);
    source.delete(id(1));
    source.create(id(2), "shop.orders");
    let anew = pb::Catalog { hash: 0, deleted_topics: Vec::new(), ..source.catalog() };
    assert_eq!(kinds(&mirror.follow(&anew, 10 * GRACE_MS)), ["link-name-clash", "link-topic-missing"]);
    assert_eq!(named(&mirror, "shop.orders"), Some(id(1)));
}

#[test]
fn a_mirror_keeps_everything_when_kafka_has_lost_everything() {
    let (mut source, mut mirror) = pair();
    mirror.take_peer_for_kafka();
    source.add_acls(&["allow ann read topic shop.orders"]);
    mirror.follow(&source.catalog(), 0);
    let empty = pb::Catalog::default();
    // Its producers create their topics again.
    let topics = [(2, "shop.orders"), (3, "shop.new")].map(|(id, name)| listed(id, name, &[("retention.ms", "1")]));
    for catalog in [empty.clone(), pb::Catalog { topics: topics.into(), ..empty }] {
        let followed = mirror.follow(&catalog, 10 * GRACE_MS);
        assert_eq!(named(&mirror, "shop.orders"), Some(id(1)));
        assert_eq!((kinds(&followed), followed.problems[0].is_critical), (vec!["link-source-lost"], true));
        assert_acls(&mirror, &["allow ann read topic shop.orders"]);
    }
    let denial = "deny bob read topic shop.orders";
    mirror.follow(&pb::Catalog { acls: vec![(&acl(denial)).into()], ..pb::Catalog::default() }, 0);
    assert_acls(&mirror, &["allow ann read topic shop.orders", denial]);
    assert_eq!(mirror.follow(&source.catalog(), 0), Followed::default());
}

#[test]
fn a_topic_that_a_former_owner_has_created_is_not_deleted_for_a_namesake() {
    let (_, mut former) = pair();
    let link = Link { turn: 2, ..former.link() };
    let mut catalog =
        pb::Catalog { topics: vec![listed(2, "shop.orders", &[("retention.ms", "1")])], ..pb::Catalog::default() };
    let followed = former.follower.follow(&former.image, &link, &catalog, 0);
    assert_eq!((followed.changes.len(), kinds(&followed)), (0, vec!["link-name-clash", "link-topic-missing"]));
    catalog.deleted_topics.push(topic_id_bytes(id(1)));
    let followed = former.follower.follow(&former.image, &link, &catalog, 0);
    assert!(matches!(followed.changes[..], [Change::DeleteMirror(_)]), "the source has had it, and has deleted it");
}

#[test]
fn a_local_topic_with_the_same_name_is_reported_and_never_touched() {
    let (mut source, mut mirror) = pair();
    source.create(id(2), "shop.stock");
    mirror.create(id(3), "shop.stock");
    let mut catalog = source.catalog();
    catalog.deleted_topics.push(topic_id_bytes(id(3)));
    let followed = mirror.follow(&catalog, 0);
    assert_eq!((kinds(&followed), followed.problems[0].is_critical), (vec!["link-name-clash"], true));
    assert_eq!(named(&mirror, "shop.stock"), Some(id(3)));
    mirror.set_link(LinkState::Owning, terms());
    let offered = of_image(&mirror.image, &terms(), Some(mirror.link().id), &OVER_TLS);
    assert_eq!(offered.topics.iter().map(|topic| topic.name.as_str()).collect::<Vec<_>>(), ["shop.orders"]);
    assert_eq!(mirror.follow(&pb::Catalog::default(), 0), Followed::default(), "an owner follows nobody");
}

#[test]
fn the_acls_of_a_local_topic_stay_as_they_are_although_the_patterns_match_it() {
    let (mut source, mut mirror) = pair();
    mirror.create(id(3), "shop.secret");
    mirror.add_acls(&["allow bob read topic shop.secret"]);
    source.add_acls(&[
        "allow eve read topic shop.secret",
        "allow eve read topic shop.*",
        "allow eve read topic shop.orders",
    ]);
    assert_eq!(kinds(&mirror.follow(&source.catalog(), 0)), ["link-acl-skipped"]);
    assert_acls(&mirror, &["allow bob read topic shop.secret", "allow eve read topic shop.orders"]);
}

#[test]
fn what_this_cluster_does_not_accept_is_skipped_and_reported() {
    let (source, mut mirror) = pair();
    let mut catalog = pb::Catalog { hash: 0, ..source.catalog() };
    let odd = [("retention.ms", "soon"), ("segment.bytes", "14"), ("confluent.tier", "on"), ("segment.ms", " 5000 ")];
    catalog.topics.extend([
        listed(2, "shop.odd", &odd),
        listed(3, "shop.odd", &odd),
        listed(0, "shop.nil", &odd),
        listed(4, "shop./", &odd),
        listed(5, "stock", &odd),
        listed(8, "shop.secret", &[]),
        pb::CatalogTopic { leader_epochs: vec![u32::MAX], ..listed(6, "shop.old", &odd) },
        pb::CatalogTopic { leader_epochs: Vec::new(), ..listed(7, "shop.empty", &odd) },
    ]);
    let followed = mirror.follow(&catalog, 0);
    assert_eq!(kinds(&followed), ["link-topic-unusable", "link-topic-config-skipped"]);
    assert!(followed.problems[0].message.ends_with("and 3 more"), "{followed:?}");
    assert_eq!(mirror.image.topics.iter().count(), 2);
    let config = mirror.image.topic_config(id(2));
    assert_eq!((config.retention_ms, config.segment_ms), (None, 5_000));
}

#[test]
fn a_round_is_bounded_and_topics_that_keep_failing_starve_no_others() {
    let (_, mut mirror) = pair();
    let topics = (2..=200).map(|number| listed(number, &format!("shop.{number}"), &[("retention.ms", "1")]));
    let (catalog, link) = (pb::Catalog { hash: 1, topics: topics.collect(), ..pb::Catalog::default() }, mirror.link());
    let mut asked = BTreeSet::new();
    for _ in 0..2 {
        let changes = mirror.follower.follow(&mirror.image, &link, &catalog, 0).changes;
        assert_eq!(changes.len(), TOPIC_CHANGES_MAX);
        asked.extend(
            changes
                .into_iter()
                .filter_map(|change| if let Change::MirrorTopic(topic) = change { Some(topic.name) } else { None }),
        );
    }
    assert_eq!(asked.len(), 199);
}

#[test]
fn no_copied_acl_allows_anything_outside_the_link_and_no_denial_is_lost() {
    let (mut source, mut mirror) = pair();
    source.add_acls(&[
        "allow ann read topic shop.orders",
        "allow ops all topic *",
        "deny bob write topic sh*",
        "allow ann read topic stock",
        "allow shop alter cluster kafka-cluster",
        "allow shop-link read topic shop.*",
    ]);
    assert_eq!(kinds(&mirror.follow(&source.catalog(), 0)), ["link-acl-skipped"]);
    assert_acls(
        &mirror,
        &["allow ann read topic shop.orders", "allow ops all topic shop.*", "deny bob write topic shop.*"],
    );

    mirror.set_link(LinkState::Mirroring, Terms { excluded_topics: patterns(&["shop.local"]), ..terms() });
    source.add_acls(&["allow eve read topic shop.*", "deny eve write topic shop.*", "allow eve read topic shop.local"]);
    mirror.follow(&source.catalog(), 0);
    let of_eve = mirror.image.access.authorizer.acls.iter().filter(|acl| acl.principal.name() == "eve");
    assert_eq!(of_eve.collect::<Vec<_>>(), [acl("deny eve write topic shop.*")]);

    let everything = Terms { topics: patterns(&["*"]), ..terms() };
    assert_eq!(
        acls::narrow(&everything, &acl("allow ops read topic *")),
        (acls::Fit::Inexact, Vec::new()),
        "the audit log"
    );
}

#[test]
fn a_denial_that_also_guards_a_local_topic_is_removed_only_if_the_link_has_added_it() {
    let (mut source, mut mirror) = pair();
    let terms = Terms { excluded_topics: patterns(&["shop.local"]), ..terms() };
    mirror.set_link(LinkState::Mirroring, terms.clone());
    let [own, copied] = ["deny eve read topic shop.*", "deny bob read topic shop.*"];
    mirror.add_acls(&[own]);
    source.add_acls(&[own, copied]);
    mirror.follow(&source.catalog(), 0);
    assert_acls(&mirror, &[own, copied]);
    for text in [own, copied] {
        source.apply(Fact::AccessChanged(AccessChange::AclRemoved(acl(text))));
    }
    // As a former owner hears of it.
    let removed: Vec<_> = seen::Seen::of_image(&mirror.image).names().into_iter().collect();
    mirror.follower.seen.add_removed(&removed, &mirror.image, &terms);
    mirror.follow(&source.catalog(), 0);
    assert_acls(&mirror, &[own]);
}

#[test]
fn a_former_owner_does_not_take_back_the_narrowed_form_of_its_own_acl() {
    let (mut source, mut mirror) = pair();
    source.add_acls(&["allow ops all topic shop.*"]);
    mirror.add_acls(&["allow ops all topic *"]);
    mirror.follow(&source.catalog(), 0);
    assert_acls(&mirror, &["allow ops all topic *"]);
}

#[test]
fn an_acl_is_removed_with_the_sources_but_not_for_an_empty_or_incomplete_list() {
    let (mut source, mut mirror) = pair();
    let (own, copied) = ("allow bob read topic shop.orders", "allow ann read group shop.*");
    mirror.add_acls(&[own, "allow bob read topic stock"]);
    mirror.follow(&source.catalog(), 0);
    source.add_acls(&[copied]);
    mirror.follow(&pb::Catalog { hash: 0, acls_missing: "it is not allowed".to_owned(), ..source.catalog() }, 0);
    assert_acls(&mirror, &[own, copied, "allow bob read topic stock"]);
    mirror.follow(&source.catalog(), 0);
    assert_acls(&mirror, &[copied, "allow bob read topic stock"]);
    source.apply(Fact::AccessChanged(AccessChange::AclRemoved(acl(copied))));
    mirror.follow(&source.catalog(), 0);
    assert_acls(&mirror, &["allow bob read topic stock"]);
}

#[test]
fn passwords_travel_only_over_tls_and_never_those_of_administrators_or_logins() {
    let (mut source, mut mirror) = pair();
    source.set(ConfigResource::Cluster, "super.users", "User:shop-root");
    ["shop", "shop-root", "shop-link", "shop-admin", "ann"].into_iter().for_each(|user| source.set_password(user, 1));
    let plain = of_image(&source.image, &terms(), None, &Reader { is_encrypted: false, ..OVER_TLS });
    assert!(plain.credentials.is_empty());
    let named = |user: &str| admin::Credential {
        user: user.to_owned(),
        mechanism: ScramMechanism::Sha256.name().to_owned(),
        ..Default::default()
    };
    assert_eq!(plain.withheld_credentials, ["shop", "shop-admin"].map(named));
    assert_eq!(kinds(&mirror.follow(&plain, 0)), ["link-access-incomplete"]);

    mirror.set_password("shop-admin", 9);
    mirror.set_password("shop-back", 9);
    mirror.add_acls(&["allow shop-admin alter cluster kafka-cluster"]);
    let before = mirror.image.access.credentials.of("shop-admin").to_vec();
    mirror.follow(&source.catalog(), 0);
    assert_eq!(users(&mirror), ["shop", "shop-admin", "shop-back"].into());
    assert_eq!(mirror.image.access.credentials.of("shop-admin"), before);

    let removal = AccessChange::CredentialRemoved { user: "shop".to_owned(), mechanism: ScramMechanism::Sha256 };
    source.apply(Fact::AccessChanged(removal));
    mirror.follow(&source.catalog(), 0);
    assert_eq!(users(&mirror), ["shop-admin", "shop-back"].into(), "the source may log in as shop-back");
}

#[test]
fn quotas_and_group_configs_of_the_link_follow() {
    let (mut source, mut mirror) = pair();
    let entity = |user: &str| Entity { user: Some(Name::Only(user.to_owned())), ..Entity::default() };
    let (kind, key) = (QuotaKind::BytesIn, "consumer.session.timeout.ms");
    let config = |group: &str, value: Option<&str>| {
        Fact::GroupConfigChanged(GroupConfigChanged {
            group: group.to_owned(),
            key: key.to_owned(),
            value: value.map(str::to_owned),
        })
    };
    for name in ["shop.eu", "stock"] {
        source.apply(Fact::AccessChanged(AccessChange::QuotaSet { entity: entity(name), kind, value: 1_000.0 }));
        source.apply(config(name, Some("50000")));
    }
    source.apply(config("shop.slow", Some("900000")));
    assert_eq!(kinds(&mirror.follow(&source.catalog(), 0)), ["link-group-config-skipped"]);
    assert_eq!(
        (mirror.image.access.quotas.len(), mirror.image.access.quotas.get(&entity("shop.eu"), kind)),
        (1, Some(1_000.0))
    );
    assert_eq!(mirror.image.group_configs.groups().collect::<Vec<_>>(), ["shop.eu"]);
    source.apply(Fact::AccessChanged(AccessChange::QuotaRemoved { entity: entity("shop.eu"), kind }));
    source.apply(config("shop.eu", None));
    mirror.follow(&source.catalog(), 0);
    assert_eq!((mirror.image.access.quotas.iter().count(), mirror.image.group_configs.group_count()), (0, 0));
}

#[test]
fn the_directory_has_the_brokers_and_the_topics_of_the_link_and_of_the_coordinators() {
    let (mut source, _) = pair();
    source.create(id(2), "stock");
    source.create(id(3), INTERNAL_TOPICS[0]);
    source.set_link(LinkState::Owning, terms());
    let found = directory(&source.image, &source.link());
    assert_eq!(
        found.topics.iter().map(|topic| topic.name.as_str()).collect::<Vec<_>>(),
        ["shop.orders", INTERNAL_TOPICS[0]]
    );
    assert_eq!(found.topics[0].partitions, [pb::DirectoryPartition { leader: Some(1), leader_epoch: 0 }]);
    let listener = &found.brokers[0].listeners[0];
    assert_eq!((listener.name.as_str(), listener.endpoint.as_ref().map(|at| at.port)), ("", Some(9_092)));
}
