//! Who may do what, by the ACLs.

use crate::random::Random;
use access::{
    Acl, AclError, AclFilter, Acls, Authorizer, CLUSTER, Decision, Effect, Host, NameMatch, Operation, Pattern,
    PatternType, Principal, PrincipalError, Requester, ResourceType, super_users,
};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

/// Each line has ACLs, and what Kafka's authorizer answers to all questions below: one number for each user and host, with a bit for each
/// question.
const DECISIONS: &str = include_str!("data/decisions.txt");

const USERS: [&str; 3] = ["ann", "bob", "eve"];
const HOSTS: [&str; 2] = ["192.0.2.1", "192.0.2.2"];
const TOPICS: [&str; 6] = ["a", "ab", "abc", "b", "b.c", "abd"];
const OPERATIONS: [Operation; 10] = [
    Operation::Read,
    Operation::Write,
    Operation::Create,
    Operation::Delete,
    Operation::Alter,
    Operation::Describe,
    Operation::DescribeConfigs,
    Operation::AlterConfigs,
    Operation::IdempotentWrite,
    Operation::ClusterAction,
];

fn address(text: &str) -> Option<IpAddr> {
    Some(text.parse().expect("an address"))
}

/// Reads `+3t=name@user@host`: Read is allowed for the topic `name`. `-` denies, `g` is a group, `^` a prefix.
fn acl(text: &str) -> Acl {
    let at = text.find(['t', 'g']).expect("a type");
    let (operation, rest) = text[1..].split_at(at - 1);
    let mut parts = rest[2..].split('@');
    let mut next = || parts.next().expect("three parts");
    let (name, user, host) = (next().to_owned(), next(), next());
    Acl {
        pattern: Pattern {
            resource: if rest.starts_with('t') { ResourceType::Topic } else { ResourceType::Group },
            kind: if rest[1..].starts_with('^') { PatternType::Prefixed } else { PatternType::Literal },
            name,
        },
        principal: Principal::user(user),
        host: host.parse().expect("a host"),
        operation: Operation::from_code(operation.parse().expect("a number")).expect("an operation"),
        effect: if text.starts_with('+') { Effect::Allow } else { Effect::Deny },
    }
}

fn acls(text: &str) -> Acls {
    let mut acls = Acls::default();
    for text in text.split(';').filter(|acl| !acl.is_empty()) {
        acls.insert(&acl(text));
    }
    acls
}

/// All questions about a user, one bit for each.
fn answers(acls: &Acls, who: Requester<'_>, kafkas: u128) -> u128 {
    let count = OPERATIONS.len() * (TOPICS.len() + 1);
    let mut answers = Vec::with_capacity(count);
    for operation in OPERATIONS {
        let decide = |topic| acls.decide(who, operation, ResourceType::Topic, topic).is_allowed();
        answers.extend(TOPICS.map(decide));
        // To the question about any topic, Kafka does not count that whoever may read one may also see it. Nobody asks that.
        let is_asked = !matches!(operation, Operation::Describe | Operation::DescribeConfigs);
        let kafkas = kafkas >> (count - 1 - answers.len()) & 1 == 1;
        answers.push(if is_asked { acls.allows_some(who, operation, ResourceType::Topic) } else { kafkas });
    }
    answers.into_iter().fold(0, |bits, answer| bits << 1 | u128::from(answer))
}

#[test]
fn decisions_are_those_of_kafka() {
    let (mut compared, mut allowed) = (0, 0);
    for line in DECISIONS.lines() {
        let (rules, expected) = line.split_once(' ').expect("rules and decisions");
        let acls = acls(rules);
        let mut expected = expected.split(',').map(|bits| u128::from_str_radix(bits, 36).expect("a number"));
        for user in USERS {
            for host in HOSTS {
                let (principal, kafkas) = (Principal::user(user), expected.next().expect("one for each"));
                let who = Requester { principal: &principal, address: address(host) };
                let ours = answers(&acls, who, kafkas);
                assert_eq!(ours, kafkas, "{user} from {host} by {rules}: {:070b}", ours ^ kafkas);
                (compared, allowed) = (compared + 1, allowed + ours.count_ones());
            }
        }
    }
    assert!(compared >= 600 && allowed > 1_000, "{compared} {allowed}");
}

fn decide(acls: &str, user: &str, operation: Operation, topic: &str) -> Decision {
    let principal = Principal::user(user);
    self::acls(acls).decide(Requester { principal: &principal, address: None }, operation, ResourceType::Topic, topic)
}

#[test]
fn what_is_not_permitted_is_forbidden_and_a_denial_counts_more_than_a_permission() {
    assert_eq!(decide("", "ann", Operation::Read, "a"), Decision::NoMatchingAcl);
    assert_eq!(decide("+3t=*@ann@*", "ann", Operation::Read, "a"), Decision::Allowed);
    assert_eq!(decide("+3t=*@ann@*", "bob", Operation::Read, "a"), Decision::NoMatchingAcl);
    assert_eq!(decide("+3t=a@ann@*;-3t^a@*@*", "ann", Operation::Read, "a"), Decision::Denied);
    assert_eq!(decide("+3t=a@ann@*;-8t=a@ann@*", "ann", Operation::Read, "a"), Decision::Allowed);
}

#[test]
fn an_acl_for_one_host_counts_only_there_in_every_spelling_of_its_address() {
    let (ann, acls) = (Principal::user("ann"), acls("+3t=a@ann@192.0.2.1"));
    let from = |address| {
        let who = Requester { principal: &ann, address };
        acls.decide(who, Operation::Read, ResourceType::Topic, "a").is_allowed()
    };
    assert_eq!([from(address("192.0.2.1")), from(address("::ffff:192.0.2.1"))], [true, true]);
    assert_eq!([from(address("192.0.2.2")), from(None)], [false, false]);
    assert_eq!("0:0:0:0:0:0:0:1".parse::<Host>().map(|host| host.to_string()), Ok("::1".to_owned()));
    let value = "broker.example".to_owned();
    assert_eq!(value.parse::<Host>(), Err(AclError::Host { value }));
}

#[test]
fn super_users_may_do_everything_whatever_the_acls_say() {
    let authorizer = Authorizer {
        acls: acls("-2t=*@*@*"),
        super_users: Arc::new(super_users("User:root; User:CN=admin,O=Example").expect("two users")),
        ..Authorizer::default()
    };
    let may = |user: &str, operation| {
        let principal = Principal::user(user);
        let who = Requester { principal: &principal, address: None };
        let some = authorizer.allows_some(who, operation, ResourceType::Topic);
        assert_eq!(some, authorizer.decide(who, operation, ResourceType::Topic, "a").is_allowed());
        (some, authorizer.operations(who, ResourceType::Topic, "a"))
    };
    // One bit for each operation that there is for topics.
    assert_eq!(may("root", Operation::Delete), (true, 0b1101_1111_1000));
    assert_eq!(may("CN=admin,O=Example", Operation::Alter), (true, 0b1101_1111_1000));
    assert_eq!(may("ann", Operation::Read), (false, 0));
    assert_eq!(super_users("root"), Err(PrincipalError::Form { value: "root".to_owned() }));
}

/// ACLs of all shapes, many of which are about the same names.
fn random_acl(random: &mut Random) -> Acl {
    let names = ["*", "a", "ab", "abc", "ä", "äb", "b", "b.", "b.c"];
    let hosts = [Host::Any, Host::Any, "192.0.2.1".parse().expect("an address")];
    Acl {
        pattern: Pattern {
            resource: random.one_of(&[ResourceType::Topic, ResourceType::Group]),
            kind: random.one_of(PatternType::ALL),
            name: random.one_of(&names).to_owned(),
        },
        principal: Principal::user(random.one_of(&["ann", "bob", "*"])),
        host: random.one_of(&hosts),
        operation: random.one_of(Operation::ALL),
        effect: random.one_of(Effect::ALL),
    }
}

/// The same decision, by looking at every ACL.
fn decide_slowly(acls: &BTreeSet<Acl>, who: Requester<'_>, operation: Operation, topic: &str) -> Decision {
    let implies = |acl: &Acl| match (operation, acl.effect) {
        (Operation::Describe, Effect::Allow) => {
            matches!(acl.operation, Operation::Read | Operation::Write | Operation::Delete | Operation::Alter)
        }
        (Operation::DescribeConfigs, Effect::Allow) => acl.operation == Operation::AlterConfigs,
        _ => false,
    };
    let counts = |acl: &&Acl| {
        let Pattern { resource, kind, name } = &acl.pattern;
        let is_named = match kind {
            PatternType::Literal => name == "*" || name == topic,
            PatternType::Prefixed => topic.starts_with(name.as_str()),
        };
        *resource == ResourceType::Topic
            && is_named
            && (acl.principal == Principal::everyone() || acl.principal == *who.principal)
            && (acl.host == Host::Any || who.address.map(Host::Address) == Some(acl.host))
            && (acl.operation == Operation::All || acl.operation == operation || implies(acl))
    };
    let effects = acls.iter().filter(counts).map(|acl| acl.effect).collect::<BTreeSet<_>>();
    match effects.first() {
        None => Decision::NoMatchingAcl,
        Some(Effect::Deny) => Decision::Denied,
        Some(Effect::Allow) => Decision::Allowed,
    }
}

#[test]
fn acls_that_come_and_go_leave_decisions_as_if_only_the_last_ones_had_been_made() {
    for seed in 0..60 {
        let (mut random, mut acls, mut all) = (Random(seed), Acls::default(), BTreeSet::new());
        for _ in 0..60 {
            let acl = random_acl(&mut random);
            if random.below(3) == 0 {
                assert_eq!(acls.remove(&acl), all.remove(&acl), "seed {seed}");
            } else {
                assert_eq!(acls.insert(&acl), all.insert(acl), "seed {seed}");
            }
            let principal = Principal::user(random.one_of(&USERS));
            let who = Requester { principal: &principal, address: address(random.one_of(&HOSTS)) };
            let (operation, topic) =
                (random.one_of(&OPERATIONS), random.one_of(&["a", "abcd", "äbc", "b.c", "c", "ü"]));
            let decision = acls.decide(who, operation, ResourceType::Topic, topic);
            assert_eq!(
                decision,
                decide_slowly(&all, who, operation, topic),
                "seed {seed}: {who:?} {operation:?} {topic}"
            );
        }
        assert_eq!((acls.iter().collect::<BTreeSet<_>>(), acls.len()), (all.clone(), all.len()), "seed {seed}");
        all.iter().for_each(|acl| assert!(acls.remove(acl)));
        assert!(acls.is_empty() && acls.iter().next().is_none());
    }
}

#[test]
fn a_filter_means_acls_by_their_patterns_or_by_a_resource_that_they_are_about() {
    let acls = acls("+3t=ab@ann@*;+4t^ab@ann@*;+3t^a@bob@*;-3t=*@bob@*;+3g=ab@ann@*");
    let found = |filter: AclFilter| {
        let acls = acls.iter().filter(|acl| filter.matches(acl));
        acls.map(|acl| format!("{} {}", acl.pattern.kind.name(), acl.pattern.name)).collect::<Vec<_>>()
    };
    let named = |matching, name: &str| AclFilter {
        matching,
        name: Some(name.to_owned()),
        resource: Some(ResourceType::Topic),
        ..AclFilter::default()
    };
    assert_eq!(found(AclFilter::default()).len(), 5);
    assert_eq!(found(named(NameMatch::SamePattern, "ab")), ["literal ab", "prefixed ab"]);
    assert_eq!(found(named(NameMatch::SamePatternOf(PatternType::Prefixed), "ab")), ["prefixed ab"]);
    let about = ["literal *", "literal ab", "prefixed a", "prefixed ab"];
    assert_eq!(found(named(NameMatch::Resource, "ab")), about);
    assert_eq!(found(named(NameMatch::Resource, "ac")), ["literal *", "prefixed a"]);
    let denying = AclFilter { effect: Some(Effect::Deny), host: Some(Host::Any), ..AclFilter::default() };
    assert_eq!(found(denying), ["literal *"]);
    let write = AclFilter { operation: Some(Operation::Write), ..AclFilter::default() };
    assert_eq!(found(write), ["prefixed ab"]);
    let of_bob = AclFilter { principal: Some(Principal::user("bob")), ..AclFilter::default() };
    assert_eq!(found(of_bob).len(), 2);
    let codes = [1, 2, 3, 4, 5].map(NameMatch::from_code);
    let kinds = [PatternType::Literal, PatternType::Prefixed].map(|kind| Some(NameMatch::SamePatternOf(kind)));
    assert_eq!(codes, [Some(NameMatch::SamePattern), Some(NameMatch::Resource), kinds[0], kinds[1], None]);
}

#[test]
fn an_acl_that_could_never_count_is_refused() {
    let checked = |resource, name: &str| {
        let acl = acl("+3t=x@ann@*");
        Acl { pattern: Pattern { resource, name: name.to_owned(), ..acl.pattern.clone() }, ..acl }.check()
    };
    assert_eq!(checked(ResourceType::Topic, ""), Err(AclError::Unnamed));
    let value = "seawall".to_owned();
    assert_eq!(checked(ResourceType::Cluster, &value), Err(AclError::Cluster { value }));
    assert_eq!([checked(ResourceType::Cluster, CLUSTER), checked(ResourceType::Cluster, "*")], [Ok(()), Ok(())]);
}

#[test]
fn without_an_acl_for_a_resource_everybody_may_use_it_if_the_operator_says_so() {
    use access::{Acl, Effect, Pattern, PatternType};
    let for_bob = |kind, name: &str| Acl {
        pattern: Pattern { resource: ResourceType::Topic, kind, name: name.to_owned() },
        principal: Principal::user("bob"),
        host: Host::Any,
        operation: Operation::Describe,
        effect: Effect::Allow,
    };
    let ann = Principal::user("ann");
    let who = Requester { principal: &ann, address: None };
    let may = |authorizer: &Authorizer, name| {
        authorizer.decide(who, Operation::Write, ResourceType::Topic, name).is_allowed()
    };
    let may_some = |authorizer: &Authorizer| authorizer.allows_some(who, Operation::Write, ResourceType::Topic);
    let mut authorizer = Authorizer::default();
    authorizer.acls.insert(&for_bob(PatternType::Literal, "orders"));
    authorizer.acls.insert(&for_bob(PatternType::Prefixed, "pay"));
    assert!(!may(&authorizer, "other") && !may_some(&authorizer));
    let before = authorizer.fingerprint();
    authorizer.allows_without_acl = true;
    assert_ne!(authorizer.fingerprint(), before);
    assert_eq!(["other", "orders", "payments"].map(|name| may(&authorizer, name)), [true, false, false]);
    assert!(may_some(&authorizer));
    authorizer.acls.insert(&for_bob(PatternType::Literal, "*"));
    assert!(!may(&authorizer, "other") && !may_some(&authorizer));
}
