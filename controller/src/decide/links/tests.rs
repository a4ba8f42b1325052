//! `ChangeLink`, and what links forbid to other commands.

use super::*;
use crate::decide::tests::world::*;
use protocol::ids::{TopicId, TopicPartition};
use protocol::limits::{LINK_EPOCH_GAP, LINKED_EPOCH_MAX};
use protocol::metadata::links::{Patterns, Terms};
use protocol::metadata::record::{ConfigResource, TopicDiscarded};
use protocol::rpc::convert::topic_id_bytes;
use uuid::Uuid;

const LINK: LinkId = LinkId(Uuid::from_u128(9));
const AT: TopicPartition = TopicPartition { topic: TopicId(Uuid::from_u128(77)), partition: 0 };

fn patterns(pattern: &str) -> Patterns {
    Patterns(vec![pattern.to_owned()])
}

fn link(state: LinkState, turn: u64) -> Link {
    let terms = Terms { topics: patterns("shop.*"), users: patterns("shop*"), ..Terms::default() };
    Link { id: LINK, name: "dr".to_owned(), terms, state, turn, ..Link::default() }
}

/// The change as the present coordinator asks for it.
fn request(world: &World, change: Change) -> wire::ChangeLinkRequest {
    let home = world.image.topics.by_name(LINKS_TOPIC).and_then(|topic| topic.partition(0)).expect("it was created");
    wire::ChangeLinkRequest {
        link_id: links::link_id_bytes(LINK),
        coordinator_epoch: home.leader_epoch.0,
        step: world.image.links.get(LINK).map_or(0, |link| link.step),
        change: Some(change),
        peer_prefix: 0,
        prefixes: Vec::new(),
    }
}

fn change(world: &mut World, change: Change) {
    world.execute(request(world, change)).expect("the change is legal");
}

fn refusal(world: &mut World, change: Change) -> ApiError {
    world.refused(execute(request(world, change)))
}

fn to(state: LinkState, turn: u64) -> Change {
    Change::Set((&link(state, turn)).into())
}

fn unlinked() -> World {
    let mut world = World::of(3);
    world.topic(LINKS_TOPIC, 1, 3, &[]);
    world
}

fn linked(state: LinkState) -> World {
    let mut world = unlinked();
    change(&mut world, to(state, 1));
    world
}

fn source(name: &str, epochs: &[u32]) -> Change {
    Change::MirrorTopic(wire::MirrorTopic {
        topic_id: topic_id_bytes(AT.topic),
        name: name.to_owned(),
        source_epochs: epochs.to_vec(),
        restored_below: Vec::new(),
        renamed_below: Vec::new(),
        configs: vec![wire::ConfigEntry { key: "retention.ms".to_owned(), value: "-1".to_owned() }],
    })
}

/// A mirror with the topic `shop.orders`, which is in leader epoch 5 at the source.
fn mirror() -> World {
    let mut world = linked(LinkState::Mirroring);
    change(&mut world, source("shop.orders", &[5]));
    world
}

fn rewind(number: u32, offset: u64) -> Change {
    let asked = wire::PartitionRewind {
        topic_id: topic_id_bytes(AT.topic),
        partition: 0,
        number,
        offset,
        ..Default::default()
    };
    Change::Rewind(wire::RewindPartitions { partitions: vec![asked] })
}

fn restore(topic: &str, new_name: &str) -> wire::RestoreTopicRequest {
    wire::RestoreTopicRequest { topic: topic.to_owned(), new_name: new_name.to_owned(), ..Default::default() }
}

#[test]
fn a_delayed_command_or_one_of_a_former_coordinator_changes_nothing() {
    let mut world = linked(LinkState::Owning);
    change(&mut world, to(LinkState::Closed, 1));
    let reopening = request(&world, to(LinkState::Owning, 1));
    change(&mut world, to(LinkState::Mirroring, 2));
    assert_names(&world.refused(execute(reopening)), ErrorCode::WrongLinkState, "step", "2");

    let failover = request(&world, to(LinkState::Stopping, 3));
    let home =
        world.image.topics.by_name(LINKS_TOPIC).and_then(|topic| topic.partition(0)).and_then(|home| home.leader);
    world.kill(&[home.expect("it has a leader").0]);
    assert_eq!(world.refused(execute(failover)).code, ErrorCode::FencedLeaderEpoch);
}

#[test]
fn no_state_takes_writes_without_stopping_first_and_the_turn_never_falls() {
    for from in LinkState::ALL.into_iter().filter(|from| !from.owns() && *from != LinkState::Stopping) {
        assert!(LinkState::ALL.into_iter().all(|to| !to.owns() || !may_follow(from, to)), "{from:?}");
    }
    let mut world = linked(LinkState::Mirroring);
    assert_names(&refusal(&mut world, to(LinkState::Owning, 2)), ErrorCode::WrongLinkState, "state", "owning");
    change(&mut world, to(LinkState::Stopping, 2));
    assert_names(&refusal(&mut world, to(LinkState::Owning, 1)), ErrorCode::WrongLinkState, "turn", "1");
    change(&mut world, to(LinkState::Owning, 2));
    assert_names(&refusal(&mut world, to(LinkState::Mirroring, 3)), ErrorCode::WrongLinkState, "state", "mirroring");
}

#[test]
fn two_links_share_no_name() {
    let mut world = linked(LinkState::Owning);
    let id = LinkId(Uuid::from_u128(10));
    let second = |world: &World, name: &str, terms| {
        let record = (&Link { id, name: name.to_owned(), terms, ..link(LinkState::Mirroring, 1) }).into();
        execute(wire::ChangeLinkRequest {
            link_id: links::link_id_bytes(id),
            step: 0,
            ..request(world, Change::Set(record))
        })
    };
    let stock = Terms { topics: patterns("stock"), ..Terms::default() };
    assert_names(&world.refused(second(&world, "dr", stock.clone())), ErrorCode::LinkClash, "name", "dr");
    let wide = Terms { users: patterns("s*"), ..stock.clone() };
    assert_names(&world.refused(second(&world, "back", wide)), ErrorCode::LinkClash, "users", "s*");
    world.run(second(&world, "back", stock)).expect("they share nothing");
}

#[test]
fn a_mirror_topic_has_the_id_of_the_source_and_epochs_far_above_it() {
    let mut world = mirror();
    let topic = world.image.topics.by_name("shop.orders").expect("it is live");
    assert_eq!((topic.id, topic.replication_factor, topic.follows_goal), (AT.topic, 3, true));
    assert_eq!(world.image.topic_config(AT.topic).retention_ms, None);
    assert_eq!((world.partition(AT).leader_epoch.0, world.image.shown_leader_epoch(AT).0), (5 + LINK_EPOCH_GAP, 5));

    let (before, half) = (world.image.batch_no, 5 + LINK_EPOCH_GAP / 2);
    change(&mut world, source("shop.orders", &[half]));
    assert_eq!(world.image.batch_no, before, "half of the gap is left");
    let proposal = world.proposal(AT, &[world.roles(AT).0.expect("it has a leader")]);
    change(&mut world, source("shop.orders", &[half + 1, 0]));
    let own_from = |partition| world.image.links.foreign_log(TopicPartition { partition, ..AT }).own_from.0;
    assert_eq!([own_from(0), own_from(1)], [half + 1 + LINK_EPOCH_GAP, LINK_EPOCH_GAP]);
    let leader = proposal.isr[0].0;
    assert_eq!(world.alter(leader.0, proposal).error, Some(ErrorCode::FencedLeaderEpoch));

    let error = refusal(&mut world, source("shop.orders", &[LINKED_EPOCH_MAX, 0]));
    assert_names(&error, ErrorCode::InvalidRequest, "source_epochs", &LINKED_EPOCH_MAX.to_string());
}

#[test]
fn a_mirror_keeps_the_restored_epochs_of_its_source_unless_that_has_another_log() {
    let mut world = linked(LinkState::Mirroring);
    for (epoch, restored_below, expected) in [
        (5, vec![3, 4], [3, 4]),
        (5, vec![], [3, 4]),
        (3, vec![], [3, 0]),
        (5, vec![0, u32::MAX, 1], [3, 5 + LINK_EPOCH_GAP]),
    ] {
        let Change::MirrorTopic(topic) = source("shop.orders", &[epoch; 2]) else { unreachable!() };
        change(&mut world, Change::MirrorTopic(wire::MirrorTopic { restored_below, ..topic }));
        let found = |partition| world.image.links.foreign_log(TopicPartition { partition, ..AT }).restored_below.0;
        assert_eq!([0, 1].map(found), expected);
    }
}

#[test]
fn a_mirror_that_follows_a_rename_keeps_the_sources_epoch_of_it() {
    let mut world = mirror();
    for (name, epoch) in [("shop.old", 6), ("shop.old", 8), ("shop.orders", 0)] {
        let Change::MirrorTopic(topic) = source(name, &[9]) else { unreachable!() };
        change(&mut world, Change::MirrorTopic(wire::MirrorTopic { renamed_below: vec![epoch], ..topic }));
        assert_eq!(world.image.links.foreign_log(AT).renamed_below.0, epoch);
    }
}

#[test]
fn a_source_that_tells_of_no_rename_erases_only_an_epoch_above_its_own() {
    let mut world = mirror();
    for (epoch, renamed_below, expected) in [(9, vec![6], 6), (9, vec![], 6), (6, vec![], 6), (5, vec![], 0)] {
        let Change::MirrorTopic(topic) = source("shop.old", &[epoch]) else { unreachable!() };
        change(&mut world, Change::MirrorTopic(wire::MirrorTopic { renamed_below, ..topic }));
        assert_eq!(world.image.links.foreign_log(AT).renamed_below.0, expected);
    }
}

#[test]
fn a_mirror_with_more_partitions_than_its_source_follows_a_rename() {
    let mut world = linked(LinkState::Mirroring);
    change(&mut world, source("shop.orders", &[5, 5]));
    change(&mut world, source("shop.old", &[6]));
    let [shared, extra] = [0, 1].map(|partition| world.image.links.foreign_log(TopicPartition { partition, ..AT }));
    assert_eq!((shared.renamed_below.0, extra.renamed_below), (0, extra.own_from));
}

#[test]
fn a_link_never_adopts_a_local_topic_by_name_or_by_id() {
    let mut world = unlinked();
    let local = world.topic("shop.local", 1, 3, &[]).topic;
    world.run(create_as(77, create("other", 1, 3, &[]))).expect("created");
    change(&mut world, to(LinkState::Mirroring, 1));
    assert_names(&refusal(&mut world, source("shop.local", &[0])), ErrorCode::LinkClash, "name", "shop.local");
    assert_eq!(refusal(&mut world, source("shop.orders", &[0])).field, "topic_id");
    let deletion = Change::DeleteMirror(wire::DeleteMirror { topic_id: topic_id_bytes(local) });
    assert_eq!(refusal(&mut world, deletion).code, ErrorCode::UnknownTopic);
}

#[test]
fn a_topic_that_the_source_restores_returns_to_the_mirror() {
    let mut world = mirror();
    let deletion = Change::DeleteMirror(wire::DeleteMirror { topic_id: topic_id_bytes(AT.topic) });
    let is_mirrored_as = |world: &World, name: &str| {
        world.image.topics.by_name(name).is_some_and(|topic| topic.id == AT.topic)
            && world.image.links.of_topic(AT.topic).is_some()
            && world.partition(AT).leader.is_some()
    };
    change(&mut world, rewind(1, 10));
    change(&mut world, deletion.clone());
    assert_eq!(world.refused(execute(restore("shop.orders", ""))).code, ErrorCode::ReadOnlyMirror);
    for name in ["shop.orders", "shop.renamed"] {
        change(&mut world, source(name, &[6]));
        assert!(is_mirrored_as(&world, name) && world.image.links.foreign_log(AT).rewinds() == 1, "{name}");
    }
    let last_epoch = world.partition(AT).leader_epoch;
    change(&mut world, deletion);
    world.apply(vec![Fact::TopicDiscarded(TopicDiscarded { topic: AT.topic })]);
    change(&mut world, source("shop.orders", &[7]));
    assert!(world.image.topics.get(AT.topic).is_none(), "brokers first see that the old one is gone");
    change(&mut world, source("shop.orders", &[7]));
    assert!(is_mirrored_as(&world, "shop.orders") && world.image.links.foreign_log(AT).rewinds() == 0);
    assert!(world.partition(AT).leader_epoch > last_epoch, "it has the same id, so no epoch may repeat");
}

#[test]
fn the_topics_of_a_mirror_change_only_through_the_link() {
    let mut world = mirror();
    let alter =
        |set: &[(&str, &str)], unset: &[&str]| configs(wire::ResourceKind::ResourceTopic, "shop.orders", set, unset);
    let commands = [
        execute(delete("shop.orders")),
        execute(grow("shop.orders", 2)),
        execute(alter(&[], &["retention.ms"])),
        execute(create("shop.new", 1, 3, &[])),
    ];
    let refuses_all = |world: &mut World, code| {
        for command in &commands {
            let error = world.refused(command.clone());
            assert!(error.code == code && error.message.contains("link dr"), "{error}");
        }
    };
    refuses_all(&mut world, ErrorCode::ReadOnlyMirror);
    assert_eq!(world.refused(execute(create("shop.orders", 1, 3, &[]))).code, ErrorCode::TopicExists);
    world.execute(alter(&[("min.insync.replicas", "1"), ("flush.ms", "100")], &[])).expect("durability is local");
    change(&mut world, to(LinkState::Stopping, 2));
    refuses_all(&mut world, ErrorCode::LinkClosed);
    change(&mut world, to(LinkState::Owning, 2));
    for command in commands.into_iter().rev() {
        world.run(command).expect("the owner may");
    }
}

#[test]
fn the_owner_links_a_topic_in_the_batch_that_creates_or_restores_it() {
    let mut world = linked(LinkState::Owning);
    let (inside, outside) = (world.topic("shop.orders", 1, 3, &[]).topic, world.topic("stock", 1, 3, &[]).topic);
    assert!(world.image.links.topics_of(LINK).eq([inside]));
    world.delete("shop.orders");
    world.delete("stock");
    world.catch_up();
    world.execute(restore("shop.orders", "orders")).expect("restored");
    world.execute(restore("stock", "shop.stock")).expect("restored");
    assert!(world.image.links.topics_of(LINK).eq([outside]));
}

#[test]
fn a_rewind_is_ordered_once_and_never_where_this_cluster_has_taken_writes() {
    let mut world = mirror();
    change(&mut world, rewind(1, 10));
    let before = world.image.batch_no;
    change(&mut world, rewind(1, 10));
    assert_eq!(world.image.batch_no, before);
    for (number, offset) in [(1, 11), (3, 10)] {
        assert_names(
            &refusal(&mut world, rewind(number, offset)),
            ErrorCode::WrongLinkState,
            "number",
            &number.to_string(),
        );
    }
    let wait = |is_waiting| {
        Change::AwaitPartitions(wire::AwaitPartitions {
            topic_id: topic_id_bytes(AT.topic),
            partitions: vec![0],
            is_waiting,
        })
    };
    for step in [to(LinkState::Stopping, 2), wait(true), to(LinkState::Owning, 2), rewind(2, 5), wait(false)] {
        change(&mut world, step);
    }
    for state in [LinkState::Owning, LinkState::Closed] {
        change(&mut world, to(state, 2));
        for refused in [rewind(3, 0), wait(true), source("shop.orders", &[5])] {
            assert_names(&refusal(&mut world, refused), ErrorCode::WrongLinkState, "state", state.name());
        }
    }
}

#[test]
fn a_link_copies_no_rights_on_the_cluster_and_nothing_of_a_super_user() {
    let mut world = mirror();
    world
        .execute(configs(wire::ResourceKind::ResourceCluster, "", &[("super.users", "User:shop-root")], &[]))
        .expect("set");
    let acl = |resource: &str, name: &str| {
        let [resource, name, pattern, principal, host, operation, effect] =
            [resource, name, "literal", "User:shop", "*", "all", "allow"].map(str::to_owned);
        let add = vec![wire::Acl { resource, pattern, name, principal, host, operation, effect }];
        let acls = Some(wire::AlterAclsRequest { add, ..Default::default() });
        Change::MirrorAccess(wire::MirrorAccess { acls, ..Default::default() })
    };
    let removal = |user: &str| {
        let remove = vec![wire::Credential { user: user.to_owned(), ..Default::default() }];
        let users = Some(wire::AlterUsersRequest { set: Vec::new(), remove });
        Change::MirrorAccess(wire::MirrorAccess { users, ..Default::default() })
    };
    for refused in [acl("cluster", "kafka-cluster"), acl("topic", "*"), removal("shop-root"), removal("ann")] {
        assert_eq!(refusal(&mut world, refused).code, ErrorCode::RefusedBySafetyRule);
    }
    change(&mut world, acl("topic", "shop.orders"));
    assert_eq!(world.image.access.authorizer.acls.len(), 1);
}

/// `text`: the effect, user and topic of an ACL for reading. A topic that ends in `-` is a prefix.
fn reading(text: &str) -> wire::Acl {
    let [effect, user, name] = text.split(' ').collect::<Vec<_>>()[..] else { panic!("{text}") };
    let (pattern, name) = name.strip_suffix('-').map_or(("literal", name), |stem| ("prefixed", stem));
    let [resource, name, pattern, host, operation, effect] =
        ["topic", name, pattern, "*", "read", effect].map(str::to_owned);
    wire::Acl { resource, pattern, name, principal: format!("User:{user}"), host, operation, effect }
}

fn adding(acls: &[&str]) -> wire::AlterAclsRequest {
    wire::AlterAclsRequest { add: acls.iter().copied().map(reading).collect(), ..Default::default() }
}

fn removing(user: &str) -> wire::AlterAclsRequest {
    let filter = access::AclFilter { principal: Some(access::Principal::user(user)), ..Default::default() };
    wire::AlterAclsRequest { remove: vec![(&filter).into()], ..Default::default() }
}

/// What the coordinator stores when it has found no wider rights.
fn compared() -> Change {
    let mut link = link(LinkState::Mirroring, 1);
    (link.access.is_guarded, link.access.suspended.is_open) = (true, true);
    Change::Set((&link).into())
}

fn set_default(world: &mut World, allows_without_acl: &str) {
    let settings = [
        ("super.users", "User:root"),
        ("authorization.enable", "true"),
        ("allow.everyone.if.no.acl.found", allows_without_acl),
    ];
    world.execute(configs(wire::ResourceKind::ResourceCluster, "", &settings, &[])).expect("set");
}

/// A mirror that has copied these ACLs from an owner with authorization.
fn guarded_mirror(allows_without_acl: &str, acls: &[&str]) -> World {
    let mut world = mirror();
    set_default(&mut world, allows_without_acl);
    change(&mut world, compared());
    change(&mut world, Change::MirrorAccess(wire::MirrorAccess { acls: Some(adding(acls)), ..Default::default() }));
    world
}

fn reads(world: &World, user: &str, topic: &str) -> bool {
    let (principal, resource) = (&access::Principal::user(user), access::ResourceType::Topic);
    let authorizer = world.image.authorizer_for(Some(principal), resource, topic);
    authorizer
        .decide(access::Requester { principal, address: None }, access::Operation::Read, resource, topic)
        .is_allowed()
}

#[test]
fn a_permission_that_is_added_at_a_mirror_counts_only_after_a_comparison_that_has_seen_it() {
    for added in ["allow eve shop.orders", "allow eve s-", "allow eve shop.o-", "allow * *"] {
        let mut world = guarded_mirror("false", &["allow ann shop.orders"]);
        let earlier = request(&world, compared());
        world.execute(adding(&[added, "allow eve stock"])).expect("added");
        assert!(!reads(&world, "eve", "shop.orders"), "{added}");
        assert!(reads(&world, "eve", "stock") && reads(&world, "ann", "shop.orders"), "{added}");
        assert_eq!(world.refused(execute(earlier)).code, ErrorCode::WrongLinkState);
        change(&mut world, compared());
        assert!(reads(&world, "eve", "shop.orders"), "{added}");
    }
}

#[test]
fn neither_removing_an_acl_nor_allowing_by_default_opens_a_mirror() {
    let mut world = guarded_mirror("false", &["allow * shop.-", "deny eve shop.orders", "allow ann shop.orders"]);
    world.execute(removing("eve")).expect("removed");
    assert!(!reads(&world, "eve", "shop.orders") && reads(&world, "ann", "shop.orders"));

    let mut world = guarded_mirror("true", &["allow ann shop.orders"]);
    world.execute(removing("ann")).expect("removed");
    assert!(!reads(&world, "eve", "shop.orders") && reads(&world, "eve", "stock"));

    let mut world = guarded_mirror("false", &[]);
    set_default(&mut world, "true");
    assert!(!reads(&world, "eve", "shop.orders") && reads(&world, "eve", "stock"));
}

#[test]
fn a_denial_that_one_link_removes_opens_no_other_link() {
    let mut world = guarded_mirror("false", &["allow * shop.-"]);
    let id = LinkId(Uuid::from_u128(10));
    let by_other = |world: &mut World, change: Change| {
        let step = world.image.links.get(id).map_or(0, |link| link.step);
        let asked = wire::ChangeLinkRequest { link_id: links::link_id_bytes(id), step, ..request(world, change) };
        world.execute(asked).expect("the change is legal");
    };
    let terms = Terms { topics: patterns("*"), excluded_topics: patterns("shop.*"), ..Terms::default() };
    let other = Link { id, name: "rest".to_owned(), terms, ..link(LinkState::Mirroring, 1) };
    by_other(&mut world, Change::Set((&other).into()));
    let (resource, name) = (Some(access::ResourceType::Topic), Some("*".to_owned()));
    let filter = access::AclFilter { resource, name, effect: Some(access::Effect::Deny), ..Default::default() };
    let removal = wire::AlterAclsRequest { remove: vec![(&filter).into()], ..Default::default() };
    for acls in [adding(&["deny eve *"]), removal] {
        by_other(&mut world, Change::MirrorAccess(wire::MirrorAccess { acls: Some(acls), ..Default::default() }));
        assert!(!reads(&world, "eve", "shop.orders"));
    }
    change(&mut world, compared());
    assert!(reads(&world, "eve", "shop.orders"));
}

#[test]
fn so_many_permissions_that_a_mirror_would_lock_everybody_out_are_refused() {
    let mut world = guarded_mirror("false", &["allow ann shop.orders"]);
    let add = (0..120).map(|user| reading(&format!("allow u{user} *"))).collect();
    let refusal = world.refused(execute(wire::AlterAclsRequest { add, ..Default::default() }));
    assert_names(&refusal, ErrorCode::RefusedBySafetyRule, "acls", "120");
    assert!(reads(&world, "ann", "shop.orders"));
}

#[test]
fn denials_dry_runs_and_acls_outside_a_link_leave_it_as_it_is() {
    let mut world = guarded_mirror("true", &[]);
    let before = world.image.links.get(LINK).cloned();
    let dry_run = wire::AlterAclsRequest { validate_only: true, ..adding(&["allow eve *"]) };
    for request in [adding(&["deny bob *", "allow eve st-", "allow root *"]), removing("eve"), dry_run] {
        world.execute(request).expect("it is legal");
        assert_eq!(world.image.links.get(LINK), before.as_ref());
    }
}

#[test]
fn the_prefix_of_producer_ids_rises_once_if_the_peer_has_the_same() {
    let mut world = mirror();
    let first = world.image.cluster.producer_prefix();
    let asked = wire::ChangeLinkRequest { change: None, peer_prefix: first.into(), ..request(&world, rewind(1, 0)) };
    world.execute(asked.clone()).expect("it needs no change");
    let second = world.image.cluster.producer_prefix();
    world.execute(asked).expect("it needs no change");
    assert!(second > first && world.image.cluster.producer_prefix() == second);
}

#[test]
fn a_prefix_that_the_peer_has_named_is_remembered_once_and_outlasts_the_link() {
    let mut world = mirror();
    let prefixes = [7, 0, 7, 70_000].map(|prefix| wire::KnownPrefix { cluster_id: "east".to_owned(), prefix }).to_vec();
    let asked = wire::ChangeLinkRequest { change: None, prefixes, ..request(&world, rewind(1, 0)) };
    world.execute(asked.clone()).expect("it needs no change");
    world.execute(asked).expect("it may be repeated");
    change(&mut world, Change::Remove(wire::RemoveLink {}));
    assert_eq!(world.image.cluster.known_prefixes.iter().map(|known| known.prefix).collect::<Vec<_>>(), [7]);
}

#[test]
fn the_links_topic_is_internal_and_has_one_partition() {
    let mut world = World::of(3);
    assert_names(
        &world.refused(execute(create(LINKS_TOPIC, 2, 3, &[]))),
        ErrorCode::InvalidPartitions,
        "partitions",
        "2",
    );
    let id = world.topic(LINKS_TOPIC, 1, 3, &[]).topic;
    assert!(world.image.topics.get(id).is_some_and(|topic| topic.is_internal() && topic.follows_goal));
    assert_eq!(world.image.topic_config(id).retention_ms, None);
    for command in [execute(delete(LINKS_TOPIC)), execute(grow(LINKS_TOPIC, 2))] {
        assert_eq!(world.refused(command).code, ErrorCode::InvalidName);
    }
}

#[test]
fn an_applications_topic_named_links_works_as_before_and_the_upgrade_names_it() {
    let mut world = World::formed(Feature::ClusterLinks.since() - 1);
    world.start(1, "eu/dc1/r1", 1);
    let id = world.topic(LINKS_TOPIC, 2, 1, &[("retention.ms", "1000")]).topic;
    world.execute(grow(LINKS_TOPIC, 3)).expect("it is an ordinary topic");
    assert!(world.image.topics.get(id).is_some_and(|topic| !topic.is_written_by_brokers()));
    assert_eq!(refusal(&mut world, to(LinkState::Owning, 1)).code, ErrorCode::UnsupportedVersion);

    let upgrade = execute(wire::UpgradeClusterRequest::default());
    assert!(world.refused(upgrade.clone()).message.contains("seawall topic restore __links --as"));
    world.delete(LINKS_TOPIC);
    world.run(upgrade).expect("the name is free");
    assert_eq!(world.refused(execute(restore(LINKS_TOPIC, ""))).code, ErrorCode::InvalidName);
    world.catch_up();
    world.execute(restore(LINKS_TOPIC, "links")).expect("it keeps its records under another name");
}

#[test]
fn a_config_that_an_operator_has_set_to_its_own_value_is_no_longer_the_links() {
    for (is_chosen, new_value, expected) in
        [(false, None, None), (false, Some("5"), Some("5")), (true, None, Some("-1"))]
    {
        let (mut world, key) = (mirror(), "retention.ms");
        change(&mut world, to(LinkState::Stopping, 2));
        change(&mut world, to(LinkState::Owning, 2));
        if is_chosen {
            let same = configs(wire::ResourceKind::ResourceTopic, "shop.orders", &[(key, "-1")], &[]);
            world.execute(same).expect("it is the owner");
        }
        let config = wire::InheritedConfig {
            topic_id: topic_id_bytes(AT.topic),
            key: key.to_owned(),
            value: "-1".to_owned(),
            new_value: new_value.map(str::to_owned),
        };
        change(&mut world, Change::InheritConfigs(wire::InheritConfigs { configs: vec![config] }));
        assert_eq!(world.image.configs.get(ConfigResource::Topic(AT.topic), key), expected);
        change(&mut world, to(LinkState::Fenced, 3));
        assert!(!world.image.links.is_chosen(AT.topic, key), "the next owner decides");
    }
}

#[test]
fn an_owner_creates_a_topic_of_the_former_one_once_and_with_higher_epochs() {
    let Change::MirrorTopic(topic) = source("shop.orders", &[5]) else { unreachable!() };
    let recreate = || Change::RecreateTopic(topic.clone());
    assert_eq!(refusal(&mut linked(LinkState::Mirroring), recreate()).code, ErrorCode::WrongLinkState);
    let mut world = linked(LinkState::Owning);
    change(&mut world, recreate());
    assert!(world.image.links.of_topic(AT.topic).is_some());
    assert_eq!(world.image.shown_leader_epoch(AT).0, 5 + LINK_EPOCH_GAP);
    assert_eq!(refusal(&mut world, recreate()).code, ErrorCode::LinkClash);
}

fn failed_over() -> World {
    let mut world = mirror();
    change(&mut world, to(LinkState::Stopping, 2));
    change(&mut world, to(LinkState::Owning, 2));
    world
}

#[test]
fn an_owner_adds_the_partitions_of_the_former_one_in_its_own_epochs() {
    let grow = || Change::RecreatePartitions(wire::RecreatePartitions { topic_id: topic_id_bytes(AT.topic), total: 2 });
    assert_eq!(refusal(&mut mirror(), grow()).code, ErrorCode::WrongLinkState);
    let mut world = failed_over();
    for _ in 0..2 {
        change(&mut world, grow());
        assert!(world.image.shown_leader_epoch(TopicPartition { partition: 1, ..AT }).0 >= 5 + LINK_EPOCH_GAP);
    }
}

#[test]
fn only_after_a_recovery_does_an_owner_raise_its_epochs_or_await_anything() {
    let (topic_id, own_from) = (topic_id_bytes(AT.topic), 3 * LINK_EPOCH_GAP);
    let mut awaiting = link(LinkState::Owning, 2);
    awaiting.awaited.groups = vec![true];
    let changes = [
        Change::RestoreEpochs(wire::RestoreEpochs {
            topic_id: topic_id.clone(),
            own_from: vec![own_from; 2],
            restored_below: vec![0],
            shown: Vec::new(),
        }),
        Change::AwaitPartitions(wire::AwaitPartitions { topic_id, partitions: vec![0], is_waiting: true }),
        Change::Set((&awaiting).into()),
    ];
    let mut world = failed_over();
    for refused in changes.clone() {
        assert_eq!(refusal(&mut world, refused).code, ErrorCode::WrongLinkState);
    }
    world.image.mark_links_unchecked();
    changes.into_iter().for_each(|step| change(&mut world, step));
    assert!(world.image.shown_leader_epoch(AT).0 >= own_from + protocol::limits::RECOVERY_GAP);
}

#[test]
fn only_a_mirror_of_kafka_chooses_its_own_cut_order() {
    let set = || configs(wire::ResourceKind::ResourceTopic, "shop.orders", &[("cut.order", "before")], &[]);
    assert_eq!(mirror().refused(execute(set())).code, ErrorCode::ReadOnlyMirror);
    let (mut world, mut from_kafka) = (unlinked(), link(LinkState::Mirroring, 1));
    from_kafka.peer_kind = protocol::metadata::links::PeerKind::Kafka;
    change(&mut world, Change::Set((&from_kafka).into()));
    change(&mut world, source("shop.orders", &[5]));
    world.execute(set()).expect("Kafka has no such config");
}

#[test]
fn a_deleted_copy_is_purged_only_when_its_time_is_over_and_the_link_lets_it_go() {
    let topic_id = topic_id_bytes(AT.topic);
    let purge = Change::PurgeCopies(wire::PurgeCopies { topic_ids: vec![topic_id.clone()] });
    let resynced = Change::Set((&Link { is_mirrored: true, ..link(LinkState::Owning, 2) }).into());
    for release in [purge.clone(), Change::Remove(wire::RemoveLink {})] {
        let mut world = mirror();
        let is_kept_after = |world: &mut World, next: Change| {
            change(world, next);
            world.pass(2_000, &[1, 2, 3]);
            world.image.topics.get(AT.topic).is_some()
        };
        assert!(is_kept_after(&mut world, Change::DeleteMirror(wire::DeleteMirror { topic_id: topic_id.clone() })));
        assert!(is_kept_after(&mut world, purge.clone()), "its own time is not over");
        let at_once = configs(wire::ResourceKind::ResourceCluster, "", &[("delete.grace.ms", "0")], &[]);
        world.execute(at_once).expect("it is a legal value");
        for (state, turn) in [(LinkState::Mirroring, 1), (LinkState::Stopping, 2), (LinkState::Owning, 2)] {
            assert!(is_kept_after(&mut world, to(state, turn)), "{state:?}");
        }
        assert!(is_kept_after(&mut world, resynced.clone()), "the link may not have stored the deletion");
        assert!(!is_kept_after(&mut world, release));
    }
}

#[test]
fn a_deleted_topic_is_not_purged_until_the_coordinator_of_its_link_has_seen_the_deletion() {
    let mut world = linked(LinkState::Owning);
    let topics = ["shop.returns", "renamed"].map(|name| {
        let at = world.topic(name, 1, 3, &[]);
        world.delete(name);
        at.topic
    });
    let at_once = configs(wire::ResourceKind::ResourceCluster, "", &[("delete.grace.ms", "0")], &[]);
    world.execute(at_once).expect("it is a legal value");
    world.pass(2_000, &[1, 2, 3]);
    for topic in topics {
        assert!(world.image.topics.get(topic).is_some());
        change(&mut world, Change::PurgeCopies(wire::PurgeCopies { topic_ids: vec![topic_id_bytes(topic)] }));
        assert!(world.image.topics.get(topic).is_none());
    }
}

#[test]
fn a_deleted_copy_is_restored_only_if_the_operator_accepts_that_it_may_be_incomplete() {
    let mut world = mirror();
    change(&mut world, Change::DeleteMirror(wire::DeleteMirror { topic_id: topic_id_bytes(AT.topic) }));
    for next in [to(LinkState::Stopping, 2), to(LinkState::Owning, 2), Change::Remove(wire::RemoveLink {})] {
        change(&mut world, next);
        assert_eq!(world.refused(execute(restore("shop.orders", "rescued"))).code, ErrorCode::RefusedBySafetyRule);
    }
    assert!(
        world.refused(execute(restore("shop.orders", ""))).to_string().contains("offsets of groups that were deleted")
    );
    let accepting = wire::RestoreTopicRequest { allow_incomplete_copy: true, ..restore("shop.orders", "") };
    world.execute(accepting).expect("restored");
    world.execute(wire::DeleteTopicRequest { name: "shop.orders".to_owned(), ..Default::default() }).expect("deleted");
    world.execute(restore("shop.orders", "")).expect("this time it was the cluster's own");
}

#[test]
fn the_rewind_of_a_resync_raises_the_shown_epoch_to_that_of_the_source() {
    let mut world = mirror();
    change(&mut world, to(LinkState::Resyncing, 1));
    for (number, epoch) in [(1, 7), (2, 7), (3, 6), (4, u32::MAX)] {
        let (topic_id, source_epoch) = (topic_id_bytes(AT.topic), Some(epoch));
        let partitions = vec![wire::PartitionRewind { topic_id, number, source_epoch, ..Default::default() }];
        change(&mut world, Change::Rewind(wire::RewindPartitions { partitions }));
        assert_eq!((world.image.links.foreign_log(AT).rewinds(), world.image.shown_leader_epoch(AT).0), (number, 7));
    }
}

#[test]
fn an_owner_ends_a_leader_epoch_once() {
    let mut world = mirror();
    change(&mut world, to(LinkState::Stopping, 2));
    change(&mut world, to(LinkState::Owning, 2));
    let leader_epoch = world.partition(AT).leader_epoch.0;
    for _ in 0..2 {
        let partitions = vec![wire::EndedEpoch { partition: 0, leader_epoch }];
        change(&mut world, Change::EndEpochs(wire::EndEpochs { topic_id: topic_id_bytes(AT.topic), partitions }));
        assert_eq!(world.partition(AT).leader_epoch.0, leader_epoch + 1);
    }
}

#[test]
fn an_owner_skips_past_a_shown_epoch_unless_that_is_too_far() {
    let mut world = mirror();
    change(&mut world, to(LinkState::Stopping, 2));
    change(&mut world, to(LinkState::Owning, 2));
    let most = protocol::limits::ENDED_EPOCHS_MAX;
    for (ahead, skipped) in [(5, 6), (most - 1, most), (most, 0), (u32::MAX, 0)] {
        let before = world.partition(AT).leader_epoch.0;
        let partitions = vec![wire::EndedEpoch { partition: 0, leader_epoch: before.saturating_add(ahead) }; 2];
        change(&mut world, Change::EndEpochs(wire::EndEpochs { topic_id: topic_id_bytes(AT.topic), partitions }));
        assert_eq!(world.partition(AT).leader_epoch.0, before + skipped);
    }
}

#[test]
fn a_mirror_shows_a_copied_epoch_but_no_lower_one_and_none_of_its_own() {
    let mut world = mirror();
    for leader_epoch in [7, 7, 6, 7 + LINK_EPOCH_GAP, u32::MAX] {
        let partitions = vec![wire::ShownEpoch { partition: 0, leader_epoch }; 2];
        change(&mut world, Change::ShowEpochs(wire::ShowEpochs { topic_id: topic_id_bytes(AT.topic), partitions }));
        assert_eq!(world.image.shown_leader_epoch(AT).0, 7);
    }
}

#[test]
fn a_recovery_of_the_source_neither_looks_like_one_of_the_mirror_nor_ends_a_leadership() {
    let (mut world, gap) = (mirror(), protocol::limits::RECOVERY_GAP);
    let epochs = |world: &World| {
        let own_from = world.image.links.foreign_log(AT).own_from;
        [world.image.shown_leader_epoch(AT), own_from, world.partition(AT).leader_epoch].map(|epoch| epoch.0)
    };
    let [_, own_from, real] = epochs(&world);
    let partitions = vec![wire::ShownEpoch { partition: 0, leader_epoch: 5 + gap }];
    change(&mut world, Change::ShowEpochs(wire::ShowEpochs { topic_id: topic_id_bytes(AT.topic), partitions }));
    assert_eq!(epochs(&world), [5 + gap, own_from, real]);

    change(&mut world, to(LinkState::Resyncing, 1));
    let (topic_id, source_epoch) = (topic_id_bytes(AT.topic), Some(5 + 4 * gap));
    let partitions = vec![wire::PartitionRewind { topic_id, number: 1, source_epoch, ..Default::default() }];
    change(&mut world, Change::Rewind(wire::RewindPartitions { partitions }));
    assert_eq!(epochs(&world), [5 + 4 * gap, own_from, real + 1]);
}

#[test]
fn a_shown_epoch_that_a_recovery_has_lost_is_shown_again() {
    let mut world = mirror();
    world.image.mark_links_unchecked();
    let shown = [0, 9].map(|partition| wire::ShownEpoch { partition, leader_epoch: 7 }).to_vec();
    let lost = wire::RestoreEpochs { topic_id: topic_id_bytes(AT.topic), shown, ..Default::default() };
    change(&mut world, Change::RestoreEpochs(lost));
    assert_eq!(world.image.shown_leader_epoch(AT).0, 7);
}

#[test]
fn a_recovery_that_loses_a_resync_with_a_recovered_source_reuses_no_leader_epoch() {
    use protocol::metadata::recovery::{begin_again, next_incarnation};
    // Both clusters skip by multiples of the same gap, so a mirror that followed its source would land where its own recovery does.
    for gaps in [1, 3, 6] {
        let mut world = mirror();
        change(&mut world, to(LinkState::Resyncing, 1));
        let recovered = begin_again(&world.image, next_incarnation(1, 7), 3);
        let (topic_id, source_epoch) = (topic_id_bytes(AT.topic), Some(5 + gaps * protocol::limits::RECOVERY_GAP));
        let partitions = vec![wire::PartitionRewind { topic_id, number: 1, source_epoch, ..Default::default() }];
        change(&mut world, Change::Rewind(wire::RewindPartitions { partitions }));
        let first = recovered.topics.partition(AT).expect("it is kept").leader_epoch;
        assert!(first > world.partition(AT).leader_epoch, "{gaps} gaps");
    }
}
