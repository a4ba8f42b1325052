//! Logins, and what the table of permissions says for every method of both protocols.

mod audit;
mod changes;
mod configs;
mod grants;
mod grpc;
mod kafka;
mod left_out;
mod quotas;
mod redirects;

use crate::program;
use access::permissions::methods;
use access::{Operation, ResourceType};
use client::admin::wire::AlterAclsRequest;
use client::{Admin, ClientConfig, NewTopic};
use deploy::dev::tls;
use grants::Case;
use integration_tests::kit::{Options, PATIENCE, TestCluster, runtime};
use std::path::PathBuf;
use tokio::time::timeout;

/// A cluster whose clients have to log in.
fn secured(brokers: u32) -> TestCluster {
    TestCluster::start(program(), &Options { controllers: 1, brokers, dcs: 1, secure: true, ..Options::default() })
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
fn every_method_is_refused_without_what_the_table_says() {
    call_every_method(true);
}

#[test]
fn every_method_is_permitted_with_what_the_table_says() {
    call_every_method(false);
}

/// Makes either the calls that are to be refused, or the others, which may delete what those need.
fn call_every_method(refused: bool) {
    let cluster = secured(1);
    let complaints = runtime().block_on(async {
        let topics = grants::create(&administrator(&cluster)).await;
        let door = Door::of(&cluster);
        let (mut complaints, mut calls) = (Vec::new(), 0);
        let (mut over_kafka, mut over_grpc) = (kafka::Clients::new(&door), grpc::Clients::new(&door));
        let cases = methods().flat_map(|(method, permission)| grants::cases(method, permission, &topics));
        let cases: Vec<_> = cases.filter(|case| case.is_refused() == refused).collect();
        // Before there are coordinators, brokers take a shorter way.
        let is_coordinated =
            |case: &&Case| [ResourceType::Group, ResourceType::TransactionalId].contains(&case.names.about);
        for case in cases.iter().filter(is_coordinated).filter(|case| refused && case.method.contains('.')) {
            let outcome = over_grpc.call(case).await;
            complaints.extend(outcome.iter().filter_map(|(is_refused, said)| complaint(case, *is_refused, said)));
        }
        for group in grants::groups(&topics) {
            // Its coordinator may still begin.
            while over_grpc.call(&group).await.iter().any(|(_, said)| !said.is_empty()) {
                tokio::task::yield_now().await;
            }
        }
        for case in &cases {
            let outcome = match case.method.contains('.') {
                true => over_grpc.call(case).await,
                false => over_kafka.call(case).await,
            };
            calls += outcome.len();
            complaints.extend(outcome.iter().filter_map(|(is_refused, said)| complaint(case, *is_refused, said)));
        }
        assert!(calls > if refused { 1_000 } else { 100 }, "{calls}");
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
        grants::create_users(&admin, &[left_out::VIEWER]).await;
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
