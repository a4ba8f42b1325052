//! Commands about users, ACLs and quotas.

use super::*;
use crate::decide::command::Reply;
use crate::decide::tests::world::{World, execute};
use access::scram::{Credential, ScramMechanism};
use access::{NameMatch, Principal};
use protocol::rpc::commands::{AdminOutcome, AdminRequest};

fn world() -> World {
    World::formed(Feature::AccessControl.since())
}

fn done<R: AdminRequest>(world: &mut World, request: R) -> Result<R::Response, ApiError> {
    match world.run(execute(request))? {
        Reply::Executed(outcome) => Ok(R::response(outcome).expect("the response to this request")),
        other => panic!("{other:?}"),
    }
}

fn acl(user: &str, topic: &str) -> wire::Acl {
    let text = str::to_owned;
    wire::Acl {
        resource: text("topic"),
        pattern: text("literal"),
        name: text(topic),
        principal: format!("User:{user}"),
        host: text("*"),
        operation: text("read"),
        effect: text("allow"),
    }
}

fn credential(user: &str, mechanism: ScramMechanism, password: &str) -> wire::Credential {
    let made = Credential::of_password(mechanism, 4_096, b"salt".to_vec(), password).expect("it is sound");
    convert::credential_wire(user, &made)
}

fn configs(set: &[(&str, &str)], unset: &[&str]) -> wire::AlterConfigsRequest {
    let entry = |(key, value): &(&str, &str)| wire::ConfigEntry { key: (*key).to_owned(), value: (*value).to_owned() };
    wire::AlterConfigsRequest {
        kind: wire::ResourceKind::ResourceCluster.into(),
        set: set.iter().map(entry).collect(),
        unset: unset.iter().map(|key| (*key).to_owned()).collect(),
        ..Default::default()
    }
}

#[test]
fn acls_come_once_and_go_by_filters() {
    let mut world = world();
    let add = |acls: &[wire::Acl]| wire::AlterAclsRequest { add: acls.to_vec(), ..Default::default() };
    done(&mut world, add(&[acl("ann", "a"), acl("bob", "a"), acl("ann", "b")])).expect("they are sound");
    let batch = world.image.batch_no;
    done(&mut world, add(&[acl("ann", "a")])).expect("it is there already");
    assert_eq!(world.image.batch_no, batch, "nothing was left to write");
    let of_ann = AclFilter { principal: Some(Principal::user("ann")), ..AclFilter::default() };
    let about_a = AclFilter { matching: NameMatch::Resource, name: Some("a".to_owned()), ..AclFilter::default() };
    let remove = |validate_only| wire::AlterAclsRequest {
        remove: vec![(&of_ann).into(), (&about_a).into()],
        validate_only,
        ..Default::default()
    };
    for validate_only in [true, false] {
        let removed = done(&mut world, remove(validate_only)).expect("they are there").removed;
        let removed: Vec<_> = removed.into_iter().map(|by_filter| by_filter.acls).collect();
        assert_eq!(removed, [vec![acl("ann", "a"), acl("ann", "b")], vec![acl("bob", "a")]]);
        assert_eq!(world.image.access.authorizer.acls.is_empty(), !validate_only);
    }
}

#[test]
fn a_user_has_one_password_for_each_mechanism_until_it_is_removed() {
    let (mut world, both) = (world(), ScramMechanism::ALL);
    let set = |set: Vec<wire::Credential>| wire::AlterUsersRequest { set, ..Default::default() };
    done(&mut world, set(both.map(|mechanism| credential("ann", mechanism, "x")).to_vec())).expect("they are sound");
    assert!(!world.image.access.credentials.secret().0.is_empty());
    let before = world.image.access.credentials.of("ann").to_vec();
    done(&mut world, set(vec![credential("ann", both[0], "y")])).expect("another password");
    let after = world.image.access.credentials.of("ann").to_vec();
    assert_eq!((after.len(), after[0] == before[0], after[1] == before[1]), (2, false, true));
    let remove = |mechanism: &str| wire::AlterUsersRequest {
        remove: vec![wire::Credential {
            user: "ann".to_owned(),
            mechanism: mechanism.to_owned(),
            ..Default::default()
        }],
        ..Default::default()
    };
    done(&mut world, remove("SCRAM-SHA-512")).expect("it is there");
    assert_eq!(world.image.access.credentials.of("ann"), &after[..1]);
    done(&mut world, remove("")).expect("the other one is there");
    let missing = done(&mut world, remove("")).expect_err("none is left");
    assert_eq!((missing.code, missing.value.as_str()), (ErrorCode::UnknownUser, "ann"));
    let described = wire::DescribeAccessRequest { users: true, ..Default::default() };
    assert_eq!(done(&mut world, described).expect("a description").users, []);
}

#[test]
fn a_description_of_users_has_nothing_to_log_in_with() {
    let mut world = world();
    let set = vec![credential("ann", ScramMechanism::Sha256, "x")];
    done(&mut world, wire::AlterUsersRequest { set, ..Default::default() }).expect("it is sound");
    let described = done(&mut world, wire::DescribeAccessRequest { users: true, ..Default::default() });
    let users = described.expect("a description").users;
    let [ann] = &users[..] else { panic!("{users:?}") };
    assert_eq!((ann.user.as_str(), ann.mechanism.as_str(), ann.iterations), ("ann", "SCRAM-SHA-256", 4_096));
    assert!(ann.salt.is_empty() && ann.stored_key.is_empty() && ann.server_key.is_empty());
}

#[test]
fn quotas_are_set_and_removed() {
    let mut world = world();
    let quota = |value| wire::Quota {
        entity: Some(wire::QuotaEntity { user: Some("ann".to_owned()), ..Default::default() }),
        kind: "producer_byte_rate".to_owned(),
        value,
    };
    let set = |value| wire::AlterQuotasRequest { set: vec![quota(value)], ..Default::default() };
    done(&mut world, set(1_000.0)).expect("it is sound");
    let refused = done(&mut world, set(0.5)).expect_err("half a byte");
    assert!(refused.message.contains("whole numbers above 0"), "{refused}");
    let describe = || wire::DescribeAccessRequest { quotas: true, ..Default::default() };
    assert_eq!(done(&mut world, describe()).expect("a description").quotas, [quota(1_000.0)]);
    done(&mut world, wire::AlterQuotasRequest { remove: vec![quota(0.0)], ..Default::default() }).expect("it is there");
    assert_eq!(done(&mut world, describe()).expect("a description").quotas, []);
}

#[test]
fn a_quota_of_mutations_waits_until_every_node_knows_it() {
    let quota = wire::Quota {
        entity: Some(wire::QuotaEntity { user: Some("ann".to_owned()), ..Default::default() }),
        kind: "controller_mutation_rate".to_owned(),
        value: 0.5,
    };
    let set = || wire::AlterQuotasRequest { set: vec![quota.clone()], ..Default::default() };
    let mut old = world();
    assert_eq!(done(&mut old, set()).expect_err("some nodes do not know it").code, ErrorCode::UnsupportedVersion);
    let remove = wire::AlterQuotasRequest { remove: vec![quota.clone()], ..Default::default() };
    done(&mut old, remove).expect("nobody has it");
    let mut new = World::formed(Feature::MutationQuota.since());
    done(&mut new, set()).expect("it is sound");
    let described = done(&mut new, wire::DescribeAccessRequest { quotas: true, ..Default::default() });
    assert_eq!(described.expect("a description").quotas, [quota]);
}

#[test]
fn kinds_of_quotas_keep_their_numbers_in_the_log_and_the_last_needs_version_5() {
    let entity = access::quotas::Entity { user: Some(access::quotas::Name::Default), ..Default::default() };
    for (number, kind) in (0..).zip(QuotaKind::ALL) {
        let fact = Fact::AccessChanged(Change::QuotaRemoved { entity: entity.clone(), kind });
        assert_eq!(fact.to_envelope().bytes, [5, 1, 0, 0, 0, number]);
        let since = if number == 4 { Feature::MutationQuota.since() } else { Feature::AccessControl.since() };
        assert_eq!(fact.since(), since);
    }
}

#[test]
fn authorisation_needs_somebody_who_can_repair_it() {
    let mut world = world();
    let refused = done(&mut world, configs(&[("authorization.enable", "true")], &[])).expect_err("nobody is left");
    assert_eq!((refused.code, refused.field.as_str()), (ErrorCode::RefusedBySafetyRule, "super.users"));
    let both = configs(&[("authorization.enable", "true"), ("super.users", "User:ann")], &[]);
    done(&mut world, both).expect("ann is left");
    assert!(!world.image.access.authorizer.is_open);
    done(&mut world, configs(&[], &["super.users"])).expect_err("nobody would be left");
    done(&mut world, configs(&[], &["super.users", "authorization.enable"])).expect("everybody may do everything");
    assert!(world.image.access.authorizer.is_open);
}

#[test]
fn a_cluster_that_is_not_upgraded_has_no_acls() {
    let mut world = World::formed(Feature::AccessControl.since() - 1);
    let Err(refused) = world.run(execute(wire::AlterAclsRequest::default())) else {
        panic!("some nodes do not know them")
    };
    assert_eq!((refused.code, refused.field.as_str()), (ErrorCode::UnsupportedVersion, "metadata.version"));
    let Ok(Reply::Executed(AdminOutcome::DescribeAccess(described))) =
        world.run(execute(wire::DescribeAccessRequest { acls: Some(Default::default()), users: true, quotas: true }))
    else {
        panic!("there is nothing to refuse");
    };
    assert!(described.acls.is_empty());
}
