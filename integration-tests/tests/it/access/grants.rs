//! Resources and users of which each has exactly what one need of the table of permissions asks for, or everything else.

use access::limits::ITERATIONS_MIN;
use access::permissions::{Need, Permission, methods};
use access::scram::{Credential, ScramMechanism};
use access::{CLUSTER, Operation, ResourceType};
use client::admin::wire::{Acl, AlterAclsRequest, AlterUsersRequest, ResourceKind};
use client::{Admin, NewTopic};
use protocol::rpc::access::credential_wire;
use std::collections::BTreeMap;
use uuid::Uuid;

/// Has everything that needs of topics, groups and transactional ids ask for.
const MAIN: &str = "main";
pub(super) const PASSWORD: &str = "a password of the tests";

/// What a client has been given for the need that a test is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Granted {
    /// Exactly what is needed.
    Needed,
    /// What suffices instead.
    Instead,
    /// Everything else.
    Others,
    /// Everything else, and the resource does not exist.
    OthersOfNothing,
}

/// What a request names.
#[derive(Debug, Clone)]
pub(super) struct Names {
    pub(super) topic: String,
    /// Its id, if it exists.
    pub(super) topic_id: Option<Uuid>,
    pub(super) group: String,
    pub(super) transactional_id: String,
    /// The type of the resource that the test is about.
    pub(super) about: ResourceType,
}

/// A call to make.
#[derive(Debug, Clone)]
pub(super) struct Case {
    pub(super) method: &'static str,
    pub(super) user: String,
    pub(super) names: Names,
    pub(super) granted: Granted,
}

impl Case {
    /// Whether the table of permissions refuses the call.
    pub(super) fn is_refused(&self) -> bool {
        matches!(self.granted, Granted::Others | Granted::OthersOfNothing)
    }
}

/// Every need that a method of clients has, once.
fn needs() -> Vec<Need> {
    let mut every = Vec::new();
    for (_, permission) in methods() {
        let Permission::Needs(needs) = permission else { continue };
        every.extend(needs.iter().filter(|need| !every.contains(*need)).copied().collect::<Vec<_>>());
    }
    every
}

/// Whether an ACL for this operation is enough, by Kafka's rules.
fn satisfies(operation: Operation, need: &Need) -> bool {
    use Operation::{All, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
    let includes = match need.operation {
        Describe => [Read, Write, Delete, Alter].contains(&operation),
        DescribeConfigs => operation == AlterConfigs,
        _ => false,
    };
    let instead = need.or == Some((operation, need.resource));
    includes || instead || operation == All || operation == need.operation
}

pub(super) fn allow(user: &str, operation: Operation, resource: ResourceType, name: &str) -> Acl {
    Acl {
        resource: resource.name().to_owned(),
        pattern: "literal".to_owned(),
        name: name.to_owned(),
        principal: format!("User:{user}"),
        host: "*".to_owned(),
        operation: operation.name().to_owned(),
        effect: "allow".to_owned(),
    }
}

/// The users and resources for all needs. `label` tells those for different needs apart.
fn acls() -> Vec<Acl> {
    let for_need = |(number, need): (usize, Need)| {
        let label = |what: &str| format!("{what}-{number}");
        let others = || Operation::ALL.iter().copied().filter(move |operation| !satisfies(*operation, &need));
        let mut acls = match need.resource {
            ResourceType::Cluster => {
                let needed = allow(&label("needed"), need.operation, need.resource, CLUSTER);
                let user = label("others");
                others().map(|other| allow(&user, other, need.resource, CLUSTER)).chain([needed]).collect::<Vec<_>>()
            }
            resource => {
                let other =
                    |operation| ["others", "nothing"].map(|name| allow(MAIN, operation, resource, &label(name)));
                let needed = allow(MAIN, need.operation, resource, &label("needed"));
                others().flat_map(other).chain([needed]).collect()
            }
        };
        if let Some((operation, resource)) = need.or {
            let name = if resource == ResourceType::Cluster { CLUSTER } else { "something" };
            acls.push(allow(&label("instead"), operation, resource, name));
        }
        acls
    };
    needs().into_iter().enumerate().flat_map(for_need).collect()
}

/// Whom no ACL restricts.
pub(super) const ROOT: &str = "root";

/// Calls that create the groups.
pub(super) fn groups(topics: &Topics) -> Vec<Case> {
    let (topic, id) = topics.first_key_value().expect("there are topics");
    let is_of_groups = |(_, need): &(usize, Need)| need.resource == ResourceType::Group;
    let commit = |(number, _)| {
        let names = Names {
            topic: topic.clone(),
            topic_id: Some(*id),
            group: format!("needed-{number}"),
            transactional_id: String::new(),
            about: ResourceType::Group,
        };
        Case { method: "groups.Commit", user: ROOT.to_owned(), names, granted: Granted::Needed }
    };
    needs().into_iter().enumerate().filter(is_of_groups).map(commit).collect()
}

/// The topics that exist, with their ids.
pub(super) type Topics = BTreeMap<String, Uuid>;

/// Creates these users and [`ROOT`], all with the same password. The user of the command line stays a super user.
pub(super) async fn create_users(admin: &Admin, users: &[&str]) {
    let credential =
        Credential::of_password(ScramMechanism::Sha256, ITERATIONS_MIN.into(), b"some salt".to_vec(), PASSWORD);
    let credential = credential.expect("a legal password");
    let set = users.iter().chain([&ROOT]).map(|user| credential_wire(user, &credential)).collect();
    admin.alter_users(AlterUsersRequest { set, ..Default::default() }).await.expect("legal users");
    let super_users = ("super.users".to_owned(), format!("User:{ROOT};User:admin"));
    admin.alter_configs(ResourceKind::ResourceCluster, "", &[super_users], &[], false).await.expect("a legal user");
}

/// Creates the users with their ACLs, and the topics.
pub(super) async fn create(admin: &Admin) -> Topics {
    let acls = acls();
    let mut users: Vec<&str> = acls.iter().filter_map(|acl| acl.principal.strip_prefix("User:")).collect();
    users.sort_unstable();
    users.dedup();
    create_users(admin, &users).await;
    let mut topics = Topics::new();
    for (number, need) in needs().into_iter().enumerate() {
        for name in ["needed", "others"].map(|what| format!("{what}-{number}")) {
            let topic = NewTopic { name, partitions: 1, replicas: 1, configs: Vec::new() };
            if need.resource == ResourceType::Topic {
                let created = admin.create_topic(&topic, false).await.expect("a legal topic");
                topics.insert(topic.name, Uuid::from_slice(&created.topic_id).expect("an id"));
            }
        }
    }
    admin.alter_acls(AlterAclsRequest { add: acls, ..Default::default() }).await.expect("legal ACLs");
    topics
}

/// What answers leave out instead of refusing it: see [`super::left_out`]. Lists of transactions name no topics.
const LEFT_OUT: [(&str, ResourceType); 13] = [
    ("diagnosis.Measure", ResourceType::Group),
    ("diagnosis.Measure", ResourceType::Topic),
    ("groups.ListGroups", ResourceType::Group),
    ("ListGroups", ResourceType::Group),
    ("groups.DescribeGroup", ResourceType::Topic),
    ("ConsumerGroupDescribe", ResourceType::Topic),
    ("txn.ListTransactions", ResourceType::TransactionalId),
    ("ListTransactions", ResourceType::TransactionalId),
    ("txn.ListTransactions", ResourceType::Topic),
    ("ListTransactions", ResourceType::Topic),
    ("txn.DescribeTransaction", ResourceType::Topic),
    ("DescribeTransactions", ResourceType::Topic),
    ("groups.FetchCommitted", ResourceType::Topic),
];

/// Calls of a method for each of its needs.
pub(super) fn cases(method: &'static str, permission: Permission, topics: &Topics) -> Vec<Case> {
    let Permission::Needs(of_method) = permission else { return Vec::new() };
    let known = needs();
    let number = |need: &Need| known.iter().position(|known| known == need).expect("all were collected");
    let name = |resource, about: &Need, granted| {
        let need = of_method.iter().find(|need| need.resource == resource)?;
        let what = match granted {
            _ if need != about => "needed",
            Granted::Needed => "needed",
            Granted::Others | Granted::Instead => "others",
            Granted::OthersOfNothing => "nothing",
        };
        Some(format!("{what}-{}", number(need)))
    };
    let mut cases = Vec::new();
    for need in of_method.iter().filter(|need| !LEFT_OUT.contains(&(method, need.resource))) {
        for granted in [Granted::Others, Granted::OthersOfNothing, Granted::Instead, Granted::Needed] {
            let is_cluster = need.resource == ResourceType::Cluster;
            let user = match granted {
                Granted::Instead if need.or.is_none() => continue,
                Granted::OthersOfNothing if is_cluster => continue,
                // No ACL is enough for it: see configs.rs.
                Granted::Needed if method == "recovery.CopyImage" => continue,
                Granted::Instead => format!("instead-{}", number(need)),
                Granted::Needed if is_cluster => format!("needed-{}", number(need)),
                Granted::Others if is_cluster => format!("others-{}", number(need)),
                _ => MAIN.to_owned(),
            };
            let named = |resource| name(resource, need, granted).unwrap_or_default();
            let topic = named(ResourceType::Topic);
            let names = Names {
                topic_id: topics.get(&topic).copied(),
                topic,
                group: named(ResourceType::Group),
                transactional_id: named(ResourceType::TransactionalId),
                about: need.resource,
            };
            cases.push(Case { method, user, names, granted });
        }
    }
    cases
}
