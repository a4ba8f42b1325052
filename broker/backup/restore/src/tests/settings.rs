//! Restores of users, ACLs, quotas, configs and groups.

use access::Principal;
use archive::Archive;
use archive::testing::{TestHost, block_on, keys, partition};
use protocol::cluster_id::kafka_form;
use protocol::error::ErrorCode;
use protocol::ids::LinkId;
use protocol::metadata::backup::Backup;
use protocol::metadata::links::{Link, LinkState, Patterns, Rewind, RewindTo, Terms};
use protocol::metadata::names::OFFSETS_TOPIC;
use protocol::metadata::record::{
    ConfigResource, Fact, LeaderChange, PartitionChange, PartitionsChanged, PartitionsRewound, RecoveryState,
    RestoreEnded, RewoundPartition, TopicDeleted, TopicLinked,
};
use protocol::rpc::access as rights;
use protocol::rpc::convert::topic_id_bytes;
use protocol::rpc::pb::admin::v1 as wire;
use protocol::rpc::pb::archive::v1::History;
use protocol::rpc::pb::archivist::v1::GroupNow;
use protocol::rpc::pb::backup::v1::restore_backup_request::Moment;
use protocol::rpc::pb::backup::v1::{ConfigChoice, RestoreBackupRequest, RestoreBackupResponse};
use protocol::rpc::pb::cuts::v1::CommittedOffset;

use super::world::{World, entries, id, password, topic, warns, whole};

const CLUSTER: ConfigResource = ConfigResource::Cluster;

fn acl(user: &str) -> wire::Acl {
    let [resource, pattern, name, host, operation, effect] =
        ["topic", "literal", "orders", "*", "read", "allow"].map(str::to_owned);
    wire::Acl { resource, pattern, name, principal: format!("User:{user}"), host, operation, effect }
}

fn configs(kind: wire::ResourceKind, name: &str) -> RestoreBackupRequest {
    RestoreBackupRequest { configs: vec![ConfigChoice { kind: kind.into(), name: name.to_owned() }], ..whole() }
}

/// Each difference as `now -> then`, or `now == then` if it is kept.
fn differences(response: &RestoreBackupResponse) -> Vec<String> {
    let text = |value: &Option<String>| value.clone().unwrap_or_else(|| "-".to_owned());
    let sign = |is_kept| if is_kept { "==" } else { "->" };
    response
        .differences
        .iter()
        .map(|one| format!("{} {} {}", text(&one.now), sign(one.is_kept), text(&one.then)))
        .collect()
}

fn secured_backup() -> World {
    let mut world = World::new(3);
    world.back_up_settings(&[("authorization.enable", "true"), ("super.users", "User:root")]);
    world.scribe.catalog.credentials = ["ann", "root"].map(|user| rights::credential_wire(user, &password(1))).into();
    world.round();
    world
}

#[test]
fn the_caller_stays_a_super_user_and_keeps_its_password() {
    for is_secured in [true, false] {
        let world = secured_backup();
        world.site.0.lock().set_password("ann", password(9));
        if is_secured {
            world.site.0.lock().set(CLUSTER, "super.users", "User:ann");
            world.site.0.lock().set(CLUSTER, "authorization.enable", "true");
        }
        world.restore(&whole()).unwrap();
        let access = world.image().access;
        assert!(!access.authorizer.is_open);
        assert!(access.authorizer.super_users.iter().map(Principal::name).eq(["ann", "root"]));
        assert_eq!(access.credentials.of("ann"), [password(9)]);
        assert_eq!(access.credentials.of("root"), [password(1)]);
    }
}

#[test]
fn a_caller_without_a_login_is_neither_locked_out_nor_made_a_super_user() {
    let mut world = secured_backup();
    world.asker.principal = Principal::anonymous();
    assert_eq!(world.refusal(&whole()).code, ErrorCode::RefusedBySafetyRule);
    let accepting = RestoreBackupRequest { allow_wider_access: true, ..whole() };
    assert!(warns(&world.restore(&accepting).unwrap(), "authorization stays off"));
    let authorizer = world.image().access.authorizer;
    assert!(authorizer.is_open && authorizer.super_users.iter().map(Principal::name).eq(["root"]));
}

const PERMISSIVE: [(&str, &str); 3] =
    [("super.users", "User:ann"), ("authorization.enable", "true"), ("allow.everyone.if.no.acl.found", "true")];

#[test]
fn a_topic_that_was_closed_is_not_restored_as_an_open_one() {
    let mut world = World::new(3);
    world.back_up_settings(&PERMISSIVE);
    world.scribe.catalog.acls = vec![acl("bob")];
    world.round();
    let accepting = RestoreBackupRequest { allow_wider_access: true, ..topic("orders", "") };
    assert!(world.refusal(&topic("orders", "")).message.contains("authorization.enable"));
    assert!(warns(&world.plan(&accepting).unwrap().response(), "authorization is off here"));
    PERMISSIVE.iter().for_each(|(key, value)| world.site.0.lock().set(CLUSTER, key, value));
    let with_acls = |name| RestoreBackupRequest { acls: true, ..topic("orders", name) };
    for request in [topic("orders", ""), topic("orders", "old"), with_acls("old")] {
        assert_eq!(world.refusal(&request).code, ErrorCode::RefusedBySafetyRule);
    }
    assert!(!warns(&world.plan(&with_acls("")).unwrap().response(), "may read"));
    world.site.0.lock().apply(Fact::AccessChanged(access::Change::AclAdded(rights::acl(&acl("eve")).unwrap())));
    assert_eq!(world.refusal(&topic("orders", "")).code, ErrorCode::RefusedBySafetyRule);
    assert!(warns(&world.restore(&accepting).unwrap(), "User:eve may read orders"));
}

#[test]
fn an_interrupted_restore_is_not_continued_under_a_name_with_more_readers() {
    let mut world = World::new(3);
    world.back_up_settings(&PERMISSIVE);
    let closing = wire::Acl { name: "wide".to_owned(), ..acl("bob") };
    world.scribe.catalog.acls = vec![closing.clone()];
    // Its configs make it too large to share a command.
    world.scribe.create_topic(2, "wide", 1);
    let padding = format!("{}1", " ".repeat(200_000));
    world.scribe.catalog.topics[1].configs = entries(&[("segment.jitter.ms", &padding)]);
    world.round();
    PERMISSIVE.iter().for_each(|(key, value)| world.site.0.lock().set(CLUSTER, key, value));
    world.site.0.lock().apply(Fact::AccessChanged(access::Change::AclAdded(rights::acl(&closing).unwrap())));
    let both = |name: &str| {
        let topics = [topic("orders", "").topics, topic("wide", name).topics].concat();
        RestoreBackupRequest { topics, ..whole() }
    };
    world.site.0.lock().changes_max = Some(1);
    assert_eq!(world.restore(&both("")).unwrap_err().code, ErrorCode::Timeout);
    world.site.0.lock().changes_max = None;
    assert_eq!(world.image().backup.restoring.size(), 1);
    assert_eq!(world.refusal(&both("open")).code, ErrorCode::RefusedBySafetyRule);
    assert!(world.restore(&both("")).unwrap().is_continued);
}

#[test]
fn a_restored_topic_does_not_get_the_readers_of_a_namesake() {
    let mut world = World::new(3);
    world.back_up_settings(&PERMISSIVE[..2]);
    world.round();
    let cluster_id = kafka_form(world.image().cluster.cluster_id);
    let history = History { cluster_id, ..world.scribe.archive.history().clone() };
    world.scribe.store.remove(&format!("{}/history", world.scribe.archive.id()));
    block_on(Archive::create(world.scribe.store.clone(), keys(1), TestHost::new(3), history, true)).unwrap();
    PERMISSIVE[..2].iter().for_each(|(key, value)| world.site.0.lock().set(CLUSTER, key, value));
    world.site.0.lock().apply(Fact::AccessChanged(access::Change::AclAdded(rights::acl(&acl("eve")).unwrap())));
    let create_and_delete = |topic| {
        world.site.0.lock().create(topic, "orders", 2);
        world.site.0.lock().apply(Fact::TopicDeleted(TopicDeleted { topic, at_ms: 0 }));
    };
    create_and_delete(id(1));
    assert!(warns(&world.plan(&topic("orders", "")).unwrap().response(), "User:eve may read orders"));
    create_and_delete(id(2));
    assert!(world.refusal(&topic("orders", "")).message.contains("User:eve may read orders"));
}

#[test]
fn a_restore_does_not_bring_back_the_rights_that_a_link_had_suspended() {
    let mut world = World::new(3);
    world.scribe.catalog.topics.iter_mut().for_each(|topic| topic.has_suspended_rights = true);
    world.round();
    assert!(world.refusal(&whole()).message.contains("suspended"));
    world.restore(&RestoreBackupRequest { allow_wider_access: true, ..whole() }).unwrap();
}

#[test]
fn a_whole_restore_does_not_keep_a_default_that_would_open_its_topics() {
    let world = secured_backup();
    PERMISSIVE.iter().for_each(|(key, value)| world.site.0.lock().set(CLUSTER, key, value));
    world.restore(&whole()).unwrap();
    assert!(!world.image().access.authorizer.allows_without_acl);
}

#[test]
fn authorization_is_never_switched_off() {
    let mut world = World::new(3);
    world.round();
    for (key, value) in [("super.users", "User:ann"), ("authorization.enable", "true"), ("retention.ms", "1")] {
        world.site.0.lock().set(CLUSTER, key, value);
    }
    let response = world.restore(&configs(wire::ResourceKind::ResourceCluster, "")).unwrap();
    assert_eq!(differences(&response), ["1 -> -", "true == -", "User:ann == -"]);
    assert!(world.image().configs.of(CLUSTER).eq([("authorization.enable", "true"), ("super.users", "User:ann")]));
}

#[test]
fn deleted_rules_come_back_and_new_ones_are_shown_and_kept() {
    let mut world = World::new(3);
    world.scribe.catalog.acls = vec![acl("bob")];
    world.scribe.catalog.credentials = ["bob", "eve"].map(|user| rights::credential_wire(user, &password(1))).into();
    let entity = Some(wire::QuotaEntity { user: Some("bob".to_owned()), ..Default::default() });
    world.scribe.catalog.quotas = vec![wire::Quota { entity, kind: "producer_byte_rate".to_owned(), value: 1_000.0 }];
    world.round();
    world.site.0.lock().apply(Fact::AccessChanged(access::Change::AclAdded(rights::acl(&acl("new")).unwrap())));
    let request = RestoreBackupRequest { acls: true, quotas: true, users: vec!["bob".to_owned()], ..whole() };
    let response = world.restore(&request).unwrap();
    assert_eq!(differences(&response), ["- -> a password", "- -> 1000", "- -> present", "present == -"]);
    let image = world.image();
    assert_eq!(
        (image.access.authorizer.acls.len(), image.access.credentials.len(), image.access.quotas.len()),
        (2, 1, 1)
    );
    assert!(image.backup.restore.is_none() && response.restore_id.is_empty());
    assert!(warns(&world.plan(&request).unwrap().response(), "nothing to restore"));
    assert_eq!(world.refusal(&RestoreBackupRequest { users: vec!["nobody".to_owned()], ..whole() }).field, "user");
}

#[test]
fn wherever_a_restore_is_interrupted_no_password_or_open_default_is_back_without_its_acls() {
    for changes in 0..=4 {
        let mut world = World::new(3);
        world.back_up_settings(&PERMISSIVE);
        let denial = wire::Acl { effect: "deny".to_owned(), ..acl("eve") };
        world.scribe.catalog.acls = vec![acl("bob"), denial.clone()];
        world.scribe.catalog.credentials = vec![rights::credential_wire("eve", &password(1))];
        world.round();
        PERMISSIVE[..2].iter().for_each(|(key, value)| world.site.0.lock().set(CLUSTER, key, value));
        world.site.0.lock().changes_max = Some(changes);
        let settings = configs(wire::ResourceKind::ResourceCluster, "");
        let request = RestoreBackupRequest { acls: true, users: vec!["eve".to_owned()], ..settings };
        assert_eq!(world.restore(&request).is_ok(), changes == 4);
        let access = world.image().access;
        let has = |acl: &wire::Acl| access.authorizer.acls.contains(&rights::acl(acl).unwrap());
        assert!(access.credentials.of("eve").is_empty() || has(&denial), "after {changes}");
        assert!(!access.authorizer.allows_without_acl || has(&acl("bob")), "after {changes}");
    }
}

#[test]
fn a_denial_that_closes_the_cluster_comes_back_together_with_the_permissions_on_it() {
    for changes in 0..=2 {
        let mut world = World::new(3);
        let on_cluster = |user: &str, effect: &str| {
            let [resource, name, operation, effect] = ["cluster", access::CLUSTER, "all", effect].map(str::to_owned);
            wire::Acl { resource, name, operation, effect, ..acl(user) }
        };
        let (denial, permission) = (on_cluster("eve", "deny"), on_cluster("ann", "allow"));
        world.scribe.catalog.acls = vec![acl("bob"), denial.clone(), permission.clone()];
        world.round();
        PERMISSIVE.iter().for_each(|(key, value)| world.site.0.lock().set(CLUSTER, key, value));
        world.site.0.lock().changes_max = Some(changes);
        assert_eq!(world.restore(&RestoreBackupRequest { acls: true, ..whole() }).is_ok(), changes == 2);
        let access = world.image().access;
        let has = |acl: &wire::Acl| access.authorizer.acls.contains(&rights::acl(acl).unwrap());
        assert_eq!([has(&denial), has(&permission)], [changes > 0; 2], "after {changes}");
    }
}

#[test]
fn rights_that_were_taken_away_after_the_cut_do_not_come_back_without_a_warning() {
    let mut world = World::new(3);
    world.back_up_settings(&[("super.users", "User:eve;User:root")]);
    world.scribe.catalog.acls = vec![acl("bob"), acl("eve")];
    let passwords = |users: &[(&str, u8)]| -> Vec<_> {
        users.iter().map(|(user, key)| rights::credential_wire(user, &password(*key))).collect()
    };
    world.scribe.catalog.credentials = passwords(&[("bob", 1), ("eve", 1), ("root", 1)]);
    let entity = Some(wire::QuotaEntity { user: Some("eve".to_owned()), ..Default::default() });
    world.scribe.catalog.quotas = vec![wire::Quota { entity, kind: "producer_byte_rate".to_owned(), value: 1_000.0 }];
    let earlier = RestoreBackupRequest { moment: Some(Moment::Cut(world.round())), ..whole() };
    world.round();
    assert!(!warns(&world.plan(&earlier).unwrap().response(), "after the cut"));

    world.back_up_settings(&[("super.users", "User:root")]);
    world.scribe.catalog.acls = vec![acl("bob"), wire::Acl { effect: "deny".to_owned(), ..acl("joe") }];
    world.scribe.catalog.credentials = passwords(&[("bob", 1), ("root", 2)]);
    world.scribe.catalog.quotas.clear();
    world.round();
    let response = world.plan(&earlier).unwrap().response();
    for text in [
        "with the old one again: eve, root",
        "super users were removed after the cut, and come back: User:eve",
        "ACLs were removed after the cut, and come back: allow User:eve",
        "changed after the cut, and come back: user eve",
        "are missing: deny User:joe",
        "--cut 3",
    ] {
        assert!(warns(&response, text), "{text}: {:?}", response.warnings);
    }
    assert!(!warns(&response, "bob") && !warns(&world.plan(&whole()).unwrap().response(), "after the cut"));
}

#[test]
fn a_topic_gets_exactly_the_configs_that_it_had() {
    let mut world = World::new(3);
    world.scribe.catalog.topics[0].configs = entries(&[("segment.ms", "5000"), ("flush.ms", "100")]);
    world.round();
    let resource = ConfigResource::Topic(id(1));
    world.site.0.lock().create(id(1), "orders", 2);
    world.site.0.lock().set(resource, "retention.ms", "1");
    world.site.0.lock().set(resource, "flush.policy", "os");
    let request = configs(wire::ResourceKind::ResourceTopic, "ord*");
    world.restore(&request).unwrap();
    assert!(world.image().configs_as_set(resource).eq([("flush.ms", "100"), ("segment.ms", "5000")]));
    assert!(world.plan(&request).unwrap().response().differences.is_empty());
    assert_eq!(world.refusal(&configs(wire::ResourceKind::ResourceTopic, "other")).code, ErrorCode::NotInBackup);
}

#[test]
fn a_group_gets_its_offsets_back_once_it_has_no_members() {
    let mut world = World::new(3);
    world.round();
    world.scribe.commit("billing", partition(1, 0), 4);
    world.scribe.commit("billing", partition(1, 1), 8);
    world.scribe.commit("other", partition(1, 0), 1);
    world.round();
    world.site.0.lock().create(id(1), "orders", 2);
    world.site.0.lock().create(id(50), OFFSETS_TOPIC, 3);
    let reset = CommittedOffset { topic_id: topic_id_bytes(id(1)), offset: 20, ..Default::default() };
    let now = GroupNow { group: "billing".to_owned(), offsets: vec![reset], has_members: true };
    world.site.0.lock().groups.insert("billing".to_owned(), now);
    let request = RestoreBackupRequest { groups: vec!["billing".to_owned()], ..whole() };
    assert_eq!(differences(&world.plan(&request).unwrap().response()), ["20 -> 4", "- -> 8"]);
    assert_eq!(world.restore(&request).unwrap_err().code, ErrorCode::GroupInUse);
    assert_eq!(world.site.0.lock().changes, 0);

    world.site.0.lock().groups.clear();
    world.restore(&request).unwrap();
    let resets = world.site.0.lock().resets.clone();
    let offsets = resets.iter().flat_map(|group| group.offsets.iter().map(|one| (group.group.as_str(), one.offset)));
    assert!(offsets.eq([("billing", 4), ("billing", 8)]));
}

#[test]
fn offsets_do_not_go_to_a_new_topic_with_the_old_name() {
    let mut world = World::new(3);
    world.scribe.commit("billing", partition(1, 0), 4);
    world.round();
    world.site.0.lock().create(id(9), "orders", 2);
    let response = world.restore(&RestoreBackupRequest { groups: vec!["bill*".to_owned()], ..whole() }).unwrap();
    assert!(warns(&response, "topic orders is gone"));
    assert_eq!(world.site.0.lock().changes, 0);
}

#[test]
fn offsets_for_a_topic_that_a_whole_restore_has_brought_back_come_with_a_warning() {
    let mut world = World::new(3);
    world.round();
    world.restore(&whole()).unwrap();
    let id = world.image().backup.running_restore().unwrap().id;
    let ended = RestoreEnded { id, is_cancelled: false, skipped_records: 0, at_ms: 1 };
    world.site.0.lock().apply(Fact::RestoreEnded(ended));
    world.scribe.commit("billing", partition(1, 0), 15);
    world.round();
    let plan = world.plan(&RestoreBackupRequest { groups: vec!["billing".to_owned()], ..whole() }).unwrap();
    assert!(warns(&plan.response(), "only if it has the same records"));
}

/// The group `billing` is at offset 8 in both partitions of `orders`, which the cluster has too.
fn with_billing() -> World {
    let mut world = World::new(3);
    world.round();
    world.scribe.commit("billing", partition(1, 0), 8);
    world.scribe.commit("billing", partition(1, 1), 8);
    world.round();
    world.site.0.lock().create(id(1), "orders", 2);
    world
}

/// The partitions in which the plan doubts the offsets of `billing`.
fn doubted(world: &World) -> Vec<u32> {
    let request = RestoreBackupRequest { groups: vec!["billing".to_owned()], ..whole() };
    let response = world.plan(&request).unwrap().response();
    (0..2).filter(|number| warns(&response, &format!("orders/{number} (group billing)"))).collect()
}

#[test]
fn offsets_from_the_backup_of_a_lost_owner_come_with_a_warning_although_nothing_was_rewound() {
    let world = with_billing();
    let request = RestoreBackupRequest { groups: vec!["billing".to_owned()], ..whole() };
    assert!(warns(&world.plan(&request).unwrap().response(), "may name other records here"));
    make_own(&world);
    assert!(!warns(&world.plan(&request).unwrap().response(), "may name other records"));
}

/// Makes the backup that of the cluster itself.
fn make_own(world: &World) {
    let own =
        Backup { store: "far".to_owned(), history: world.scribe.archive.id(), is_encrypted: true, ..Backup::default() };
    world.site.0.lock().apply(Fact::BackupSet(own));
}

#[test]
fn offsets_from_before_an_unclean_election_come_with_a_warning() {
    let mut world = with_billing();
    world.site.0.lock().elect_again(partition(1, 0));
    let recovery = Some(RecoveryState::Recovering);
    let leader = LeaderChange::Broker(world.image().topics.partition(partition(1, 1)).unwrap().replicas[0]);
    let change = PartitionChange { partition: 1, leader, recovery, ..Default::default() };
    world.site.0.lock().apply(Fact::PartitionsChanged(PartitionsChanged { topic: id(1), changes: vec![change] }));
    assert_eq!(doubted(&world), [1]);

    let epoch = world.image().topics.partition(partition(1, 1)).unwrap().leader_epoch;
    world.scribe.row(partition(1, 1)).leader_epoch = epoch.0;
    world.round();
    assert!(doubted(&world).is_empty(), "this cut is from after the election");
}

#[test]
fn offsets_that_a_rewind_may_have_passed_come_with_a_warning() {
    let world = with_billing();
    let (terms, state) =
        (Terms { topics: Patterns(vec!["orders".to_owned()]), ..Terms::default() }, LinkState::Mirroring);
    let link = Link { id: LinkId(id(7).0), name: "dr".to_owned(), terms, state, turn: 1, step: 1, ..Link::default() };
    let linked = TopicLinked { topic: id(1), link: Some(link.id) };
    [Fact::LinkSet(link), Fact::TopicLinked(linked)].into_iter().for_each(|fact| world.site.0.lock().apply(fact));
    let rewind = |partition, number, end| {
        let partitions = vec![RewoundPartition { partition, rewind: Rewind { number, to: RewindTo::End(end) } }];
        world.site.0.lock().apply(Fact::PartitionsRewound(PartitionsRewound { topic: id(1), partitions }));
    };
    rewind(0, 1, 7);
    rewind(1, 1, 8);
    assert_eq!(doubted(&world), [0]);
    rewind(1, 2, 15);
    assert_eq!(doubted(&world), [0, 1], "the image no longer says how far the first rewind went");
}
