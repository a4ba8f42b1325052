//! A link sends clients to its owner only for what they may see. Everybody else gets the usual refusal.

use super::grants::{PASSWORD, ROOT, create_users};
use super::kafka::Clients;
use super::{Door, administrator, grpc};
use crate::program;
use deploy::dev::secure;
use integration_tests::kit::{CREATE, PATIENCE, Pair, runtime};
use kafka::messages::{ApiVersionsRequest, FindCoordinatorRequest, MetadataRequest, MetadataRequestTopic};
use protocol::rpc::pb::groups::v1::CommitRequest;
use protocol::rpc::pb::txn::v1::BeginProducerRequest;
use tokio::task::yield_now;
use tokio::time::timeout;

/// May see the topic `shop.news`, and nothing else.
const GUEST: &str = "guest";
const GROUP: &str = "shop.billing";
const COORDINATOR_NOT_AVAILABLE: i16 = 15;
const TOPIC_AUTHORIZATION_FAILED: i16 = 29;
const GROUP_AUTHORIZATION_FAILED: i16 = 30;

fn redirecting() -> Pair {
    let pair = Pair::secure(program());
    for region in pair.both() {
        let file = secure::login(region.cluster.root()).password_file.with_file_name("link.password");
        std::fs::write(&file, PASSWORD).expect("the test's own file");
        runtime().block_on(async { create_users(&administrator(region), &[GUEST]).await });
        region.run(&format!("user set link --new-password-file {}", file.display()));
        region.run(&format!("config set super.users=User:{ROOT};User:admin;User:link"));
        region.run("acl remove app");
        region.run("acl allow guest describe --topic shop.news");
    }
    pair.east.run("topic create shop.news");
    pair.east.run("topic create shop.cards");
    pair.west.run_soon(&format!("{CREATE} --redirect"));
    pair.west.await_caught_up(2);
    pair
}

fn metadata(topics: &[&str]) -> MetadataRequest {
    let named = |name: &&str| MetadataRequestTopic { name: Some((*name).to_owned()), ..Default::default() };
    MetadataRequest { topics: Some(topics.iter().map(named).collect()), ..Default::default() }
}

/// The error code of a lookup of the group's coordinator.
async fn look_up(kafka: &mut Clients, user: &str) -> i16 {
    let find = FindCoordinatorRequest { coordinator_keys: vec![GROUP.to_owned()], ..Default::default() };
    kafka.ask(user, 4, &find).await.coordinators[0].error_code
}

/// librdkafka gets one error if it keeps looking up a linked group. That must not tell the guest of the link.
async fn at_the_owner(owner: &Door) {
    let mut kafka = Clients::new(owner);
    while look_up(&mut kafka, ROOT).await != 0 {
        yield_now().await;
    }
    let software = ApiVersionsRequest {
        client_software_name: "librdkafka".to_owned(),
        client_software_version: "2.6.0".to_owned(),
        ..Default::default()
    };
    for user in [GUEST, ROOT] {
        kafka.ask(user, 3, &software).await;
    }
    let mut is_root_stuck = false;
    loop {
        assert_eq!(look_up(&mut kafka, GUEST).await, GROUP_AUTHORIZATION_FAILED);
        if is_root_stuck {
            return;
        }
        is_root_stuck = look_up(&mut kafka, ROOT).await == COORDINATOR_NOT_AVAILABLE;
        yield_now().await;
    }
}

async fn at_the_mirror(mirror: &Door, owner: &Door) {
    // A connection that was sent away is closed soon, so each attempt has its own.
    let redirected = loop {
        let answer = Clients::new(mirror).ask(GUEST, 11, &metadata(&["shop.news", "shop.cards"])).await;
        if answer.brokers[0].port == i32::from(owner.port) && !answer.topics[0].partitions.is_empty() {
            break answer;
        }
        yield_now().await;
    };
    assert!(redirected.topics[1].partitions.is_empty(), "{redirected:?}");

    let mut kafka = Clients::new(mirror);
    let refused = kafka.ask(GUEST, 11, &metadata(&["shop.cards"])).await;
    assert_eq!(
        (refused.topics[0].error_code, refused.brokers[0].port),
        (TOPIC_AUTHORIZATION_FAILED, mirror.port.into())
    );
    assert_eq!(look_up(&mut kafka, GUEST).await, GROUP_AUTHORIZATION_FAILED);
    let commit = CommitRequest { group: GROUP.to_owned(), member_epoch: -1, ..Default::default() };
    let (is_refused, said) = grpc::Clients::new(mirror).ask(GUEST, "groups.Commit", &commit).await;
    assert!(is_refused, "{said}");
    let begin = BeginProducerRequest { transactional_id: "shop.till".to_owned(), timeout_ms: 10_000, producer: None };
    let (is_refused, said) = grpc::Clients::new(mirror).ask(GUEST, "txn.BeginProducer", &begin).await;
    assert!(is_refused, "{said}");
}

#[test]
fn a_client_learns_nothing_of_a_link_from_what_it_may_not_see() {
    let pair = redirecting();
    let (owner, mirror) = (Door::of(&pair.east), Door::of(&pair.west));
    runtime().block_on(async {
        timeout(PATIENCE, at_the_owner(&owner)).await.expect("a super user's lookups count as stuck");
        timeout(PATIENCE, at_the_mirror(&mirror, &owner)).await.expect("the mirror names the owner");
    });
}
