//! Logins, and what the table of permissions says for every method of both protocols.

mod audit;
mod grants;
mod grpc;
mod kafka;
mod left_out;

use crate::{PROGRAM, runtime};
use access::permissions::methods;
use access::scram::ScramMechanism;
use access::{Operation, ResourceType};
use client::admin::wire::{AlterAclsRequest, ResourceKind};
use client::{Admin, ClientConfig, NewTopic};
use deploy::dev::tls;
use grants::Case;
use integration_tests::cluster::{Options, TestCluster};
use integration_tests::wait::PATIENCE;
use std::path::PathBuf;
use tokio::time::timeout;

/// A cluster whose clients have to log in.
fn secured(brokers: u32) -> TestCluster {
    TestCluster::start(PROGRAM, &Options { controllers: 1, brokers, dcs: 1, secure: true, ..Options::default() })
}

/// Administers a cluster without a login, through its controllers.
fn administrator(cluster: &TestCluster) -> Admin {
    let controller = cluster.nodes()[0].address();
    let config = ClientConfig::new(&controller).expect("an address").tls(tls::client(cluster.cluster.root()).into());
    Admin::new(config.expect("the cluster's certificates"))
}

/// Where clients connect, and the CA of the broker there.
#[derive(Debug, Clone)]
struct Door {
    port: u16,
    ca: PathBuf,
}

impl Door {
    fn of(cluster: &TestCluster) -> Self {
        let broker = cluster.nodes().last().expect("there is a broker");
        Self { port: broker.port, ca: tls::client(cluster.cluster.root()).ca }
    }
}

/// What is wrong with the answer to a call.
fn complaint(case: &Case, is_refused: bool, said: &str) -> Option<String> {
    let Case { method, granted, names, .. } = case;
    (is_refused != case.is_refused()).then(|| {
        let what = if is_refused { "was refused" } else { "was not refused" };
        format!("{method} {what} with {granted:?} for {}: {said} ({names:?})", names.about.name())
    })
}

#[test]
fn every_method_needs_what_the_table_says() {
    let cluster = secured(1);
    let complaints = runtime().block_on(async {
        let topics = grants::create(&administrator(&cluster)).await;
        let door = Door::of(&cluster);
        let (mut complaints, mut calls) = (Vec::new(), 0);
        let (mut over_kafka, mut over_grpc) = (kafka::Clients::new(&door), grpc::Clients::new(&door));
        for group in grants::groups(&topics) {
            // Its coordinator may still begin.
            while over_grpc.call(&group).await.iter().any(|(_, said)| !said.is_empty()) {
                tokio::task::yield_now().await;
            }
        }
        let cases = methods().flat_map(|(method, permission)| grants::cases(method, permission, &topics));
        // Whatever is permitted may delete what others need.
        let (refused, permitted): (Vec<_>, Vec<_>) = cases.partition(Case::is_refused);
        for case in refused.iter().chain(&permitted) {
            let outcome = match case.method.contains('.') {
                true => over_grpc.call(case).await,
                false => over_kafka.call(case).await,
            };
            calls += outcome.len();
            complaints.extend(outcome.iter().filter_map(|(is_refused, said)| complaint(case, *is_refused, said)));
        }
        assert!(calls > 300, "{calls}");
        complaints
    });
    assert!(complaints.is_empty(), "{}:\n{}", complaints.len(), complaints.join("\n"));
}

#[test]
fn answers_leave_out_what_a_client_may_not_see() {
    let cluster = secured(1);
    let looked = async {
        let (admin, door) = (administrator(&cluster), Door::of(&cluster));
        let topic = NewTopic { name: left_out::TOPIC.to_owned(), partitions: 1, replicas: 1, configs: Vec::new() };
        admin.create_topic(&topic, false).await.expect("a legal topic");
        for user in [grants::ROOT, left_out::VIEWER] {
            admin.set_password(user, grants::PASSWORD, &[ScramMechanism::Sha256]).await.expect("a legal user");
        }
        let super_users = [("super.users".to_owned(), format!("User:{}", grants::ROOT))];
        admin.alter_configs(ResourceKind::ResourceCluster, "", &super_users, &[], false).await.expect("a legal user");
        let describe = |resource| grants::allow(left_out::VIEWER, Operation::Describe, resource, left_out::NAMES[0]);
        let add = vec![describe(ResourceType::Group), describe(ResourceType::TransactionalId)];
        admin.alter_acls(AlterAclsRequest { add, ..Default::default() }).await.expect("legal ACLs");
        let mut kafka = kafka::Clients::new(&door);
        for name in left_out::NAMES {
            left_out::create(&mut kafka, grants::ROOT, name).await;
        }
        let names_it = |text: &str| ["\"unseen\"", "\"hidden\""].iter().any(|name| text.contains(name));
        for (method, said) in left_out::told(&mut kafka, &door, grants::ROOT).await {
            assert!(names_it(&said), "{method} tells a super user nothing: {said}");
        }
        for (method, said) in left_out::told(&mut kafka, &door, left_out::VIEWER).await {
            assert!(!names_it(&said), "{method} tells too much: {said}");
        }
    };
    runtime().block_on(async { timeout(PATIENCE, looked).await.expect("the coordinators begin") });
}
