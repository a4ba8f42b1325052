//! Every method needs what the table says, and nothing less.

use access::permissions::{Need, Permission, methods, of};
use access::{
    Acl, Acls, Authorizer, CLUSTER, Effect, Host, Operation, Pattern, PatternType, Principal, Requester, ResourceType,
};
use std::collections::BTreeSet;
use std::path::Path;

/// The methods of all services, as the table writes them.
fn services() -> BTreeSet<String> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../proto");
    let files = std::fs::read_dir(folder).expect("the services").map(|file| file.expect("a file").path());
    let methods = files.flat_map(|file| {
        let text = std::fs::read_to_string(&file).expect("a definition");
        let service = file.file_stem().expect("it has a name").to_string_lossy().into_owned();
        let names =
            text.lines().filter_map(|line| line.trim().strip_prefix("rpc ")?.split_once('(')).map(|(name, _)| name);
        names.map(|name| format!("{service}.{name}")).collect::<Vec<_>>()
    });
    methods.collect()
}

#[test]
fn every_method_of_every_service_is_listed_once() {
    let listed: Vec<_> = methods().map(|(method, _)| method.to_owned()).collect();
    let distinct: BTreeSet<_> = listed.iter().cloned().collect();
    assert_eq!(distinct.len(), listed.len());
    let missing: Vec<_> = services().difference(&distinct).cloned().collect();
    assert_eq!(missing, Vec::<String>::new());
    assert!(services().len() > 40);
    let kafkas: BTreeSet<_> = kafka::value::apis().into_iter().map(|api| api.name.to_owned()).collect();
    assert_eq!(kafkas.difference(&distinct).collect::<Vec<_>>(), Vec::<&String>::new());
}

#[test]
fn a_method_is_looked_up_while_the_program_is_compiled() {
    const FETCH: Permission = of("Fetch");
    let Permission::Needs([need]) = FETCH else { panic!("{FETCH:?}") };
    assert_eq!((need.operation, need.resource, need.or), (Operation::Read, ResourceType::Topic, None));
    assert_eq!(of("data.Fetch"), FETCH, "both protocols need the same");
}

#[test]
#[should_panic(expected = "the method has no row")]
fn a_method_that_is_not_listed_has_no_permission() {
    of("data.Fetsch");
}

fn name_of(resource: ResourceType) -> &'static str {
    if resource == ResourceType::Cluster { CLUSTER } else { "x" }
}

/// Whether somebody with this one permission may call the method for a resource.
fn suffices(permission: Permission, granted: Option<(Operation, ResourceType)>, resource: ResourceType) -> bool {
    let mut acls = Acls::default();
    if let Some((operation, resource)) = granted {
        let pattern = Pattern { resource, kind: PatternType::Literal, name: name_of(resource).to_owned() };
        let (principal, host, effect) = (Principal::user("ann"), Host::Any, Effect::Allow);
        acls.insert(&Acl { pattern, principal, host, operation, effect });
    }
    let (authorizer, ann) = (Authorizer { acls, ..Authorizer::default() }, Principal::user("ann"));
    authorizer
        .permits(Requester { principal: &ann, address: None }, permission, resource, name_of(resource))
        .is_allowed()
}

/// What implies an operation, besides itself.
fn implies(granted: Operation, needed: Operation) -> bool {
    use Operation::*;
    match needed {
        Describe => matches!(granted, All | Read | Write | Delete | Alter | Describe),
        DescribeConfigs => matches!(granted, All | AlterConfigs | DescribeConfigs),
        _ => granted == All || granted == needed,
    }
}

#[test]
fn each_method_is_refused_without_its_permission_and_accepted_with_it() {
    let (mut accepted, mut refused) = (0, 0);
    for (method, permission) in methods() {
        let Permission::Needs(needs) = permission else {
            let expected = permission != Permission::Node;
            assert_eq!(suffices(permission, None, ResourceType::Topic), expected, "{method}");
            continue;
        };
        for resource in ResourceType::ALL.iter().copied() {
            assert!(!suffices(permission, None, resource), "{method} {resource:?}");
            for granted in ResourceType::ALL.iter().flat_map(|on| Operation::ALL.iter().map(move |of| (*of, *on))) {
                let is_enough = |need: &Need| {
                    let needed = [Some((need.operation, need.resource)), need.or];
                    need.resource == resource
                        && needed.into_iter().flatten().any(|(of, on)| on == granted.1 && implies(granted.0, of))
                };
                let expected = needs.iter().any(is_enough);
                assert_eq!(
                    suffices(permission, Some(granted), resource),
                    expected,
                    "{method} {resource:?} {granted:?}"
                );
                (accepted, refused) = (accepted + usize::from(expected), refused + usize::from(!expected));
            }
        }
    }
    assert!(accepted > 200 && refused > 10_000, "{accepted} {refused}");
}
