//! Creating, finding and deleting ACLs. Every filter names a principal of its own story, so that stories do not meet.

use super::World;
use kafka::messages::*;

/// Kafka's numbers. Each enumeration of an ACL has 1 for "any", which only filters may use.
const ANY: i8 = 1;
const TOPIC: i8 = 2;
const GROUP: i8 = 3;
const CLUSTER: i8 = 4;
const TRANSACTIONAL_ID: i8 = 5;
const DELEGATION_TOKEN: i8 = 6;
const USER: i8 = 7;
const MATCH: i8 = 2;
const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;
const DENY: i8 = 2;
const ALLOW: i8 = 3;
/// The number of the last operation, `TWO_PHASE_COMMIT`.
const LAST_OPERATION: u64 = 15;

const NAMES: [&str; 8] = ["orders", "orders", "ord", "*", "kafka-cluster", "kafka-cluster", "a b/ü", ""];
/// Kafka also stores ACLs for names of hosts and for other principals than users. They have no effect there, and Seawall refuses them.
const HOSTS: [&str; 5] = ["*", "*", "*", "127.0.0.1", "0:0:0:0:0:0:0:1"];

/// Creates some ACLs, looks for them, and deletes some.
pub(super) fn change(world: &mut World<'_>) {
    world.aside(String::new(), |world| {
        let kind = world.one_of(&["User:", "User:", "User:", "User:CN=", ""]);
        let principal = format!("{kind}{}", world.new_name("user"));
        if world.chance(10) {
            let creations = vec![wrong_creation(world, &principal)];
            world.pair.ask(&CreateAclsRequest { creations });
        }
        let creations = (0..=world.below(6)).map(|_| creation(world, &principal)).collect();
        world.pair.ask(&CreateAclsRequest { creations });
        // Also waits until both brokers know them all.
        describe(world, everything(&principal));
        let wanted = filter(world, &principal);
        describe(world, wanted);
        let filters = (0..=world.below(2)).map(|_| filter(world, &principal)).collect();
        world.pair.ask(&DeleteAclsRequest { filters });
        describe(world, everything(&principal));
    });
}

fn creation(world: &mut World<'_>, principal: &str) -> AclCreation {
    let types = [TOPIC, TOPIC, TOPIC, GROUP, GROUP, CLUSTER, TRANSACTIONAL_ID, DELEGATION_TOKEN, USER];
    AclCreation {
        resource_type: world.one_of(&types),
        resource_name: world.one_of(&NAMES).to_owned(),
        resource_pattern_type: world.one_of(&[LITERAL, LITERAL, PREFIXED]),
        principal: principal.to_owned(),
        host: world.one_of(&HOSTS).to_owned(),
        operation: 2 + world.below(LAST_OPERATION - 1) as i8,
        permission_type: world.one_of(&[ALLOW, ALLOW, DENY]),
    }
}

/// An ACL with a value that only filters may have. It comes alone, since Kafka refuses the whole request.
fn wrong_creation(world: &mut World<'_>, principal: &str) -> AclCreation {
    let mut creation = creation(world, principal);
    match world.below(4) {
        0 => creation.resource_type = ANY,
        1 => creation.resource_pattern_type = MATCH,
        2 => creation.operation = ANY,
        _ => creation.permission_type = ANY,
    }
    creation
}

fn everything(principal: &str) -> DeleteAclsFilter {
    DeleteAclsFilter {
        resource_type_filter: ANY,
        resource_name_filter: None,
        pattern_type_filter: ANY,
        principal_filter: Some(principal.to_owned()),
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
    }
}

fn filter(world: &mut World<'_>, principal: &str) -> DeleteAclsFilter {
    DeleteAclsFilter {
        resource_type_filter: world.one_of(&[ANY, ANY, ANY, TOPIC, GROUP, CLUSTER]),
        resource_name_filter: world.chance(50).then(|| world.one_of(&NAMES).to_owned()),
        pattern_type_filter: world.one_of(&[ANY, MATCH, LITERAL, PREFIXED]),
        host_filter: world.chance(20).then(|| world.one_of(&HOSTS).to_owned()),
        operation: if world.chance(80) { ANY } else { 2 + world.below(LAST_OPERATION - 1) as i8 },
        permission_type: world.one_of(&[ANY, ANY, ANY, ALLOW, DENY]),
        ..everything(principal)
    }
}

fn describe(world: &mut World<'_>, filter: DeleteAclsFilter) {
    world.pair.ask(&DescribeAclsRequest {
        resource_type_filter: filter.resource_type_filter,
        resource_name_filter: filter.resource_name_filter,
        pattern_type_filter: filter.pattern_type_filter,
        principal_filter: filter.principal_filter,
        host_filter: filter.host_filter,
        operation: filter.operation,
        permission_type: filter.permission_type,
    });
}
