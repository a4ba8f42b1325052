//! What answers leave out because a client may not see it: topics, groups, transactions, and what these have to do with topics.

use super::grants::PASSWORD;
use super::kafka::Clients;
use super::{Door, grpc};
use client::{Admin, ClientConfig};
use kafka::messages::*;
use protocol::rpc::pb::data::v1::RoutingRequest;
use std::fmt::Debug;
use transport::tls::Files;

/// All groups and transactions have to do with this topic.
pub(super) const TOPIC: &str = "hidden";
pub(super) const NAMES: [&str; 2] = ["seen", "unseen"];
/// May see the first group and the first transaction.
pub(super) const VIEWER: &str = "viewer";

/// Kafka's errors of a coordinator that is not ready, or elsewhere.
const BEGINS: [i16; 3] = [14, 15, 16];

/// Creates a group with a member and offsets, and an open transaction, both of this name.
pub(super) async fn create(kafka: &mut Clients, root: &str, name: &str) {
    let join = ConsumerGroupHeartbeatRequest {
        group_id: name.to_owned(),
        member_id: "00000000-0000-4000-8000-000000000001".to_owned(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec![TOPIC.to_owned()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    // Whoever looks for a coordinator has its topic created.
    for key_type in [0, 1] {
        let find = FindCoordinatorRequest { key_type, coordinator_keys: vec![name.to_owned()], ..Default::default() };
        while kafka.ask(root, 4, &find).await.coordinators[0].error_code != 0 {
            tokio::task::yield_now().await;
        }
    }
    let joined = loop {
        let joined = kafka.ask(root, 1, &join).await;
        if !BEGINS.contains(&joined.error_code) {
            break joined;
        }
        tokio::task::yield_now().await;
    };
    assert_eq!(joined.error_code, 0, "{joined:?}");
    let partitions = vec![OffsetCommitRequestPartition { committed_offset: 0, ..Default::default() }];
    let commit = OffsetCommitRequest {
        group_id: name.to_owned(),
        generation_id_or_member_epoch: joined.member_epoch,
        member_id: join.member_id,
        topics: vec![OffsetCommitRequestTopic { name: TOPIC.to_owned(), partitions, ..Default::default() }],
        ..Default::default()
    };
    let committed = kafka.ask(root, 9, &commit).await;
    assert_eq!(committed.topics[0].partitions[0].error_code, 0, "{committed:?}");
    let begin = InitProducerIdRequest {
        transactional_id: Some(name.to_owned()),
        transaction_timeout_ms: 60_000,
        producer_id: -1,
        producer_epoch: -1,
        ..Default::default()
    };
    let producer = loop {
        let producer = kafka.ask(root, 5, &begin).await;
        if !BEGINS.contains(&producer.error_code) {
            break producer;
        }
        tokio::task::yield_now().await;
    };
    assert_eq!(producer.error_code, 0, "{producer:?}");
    let add = AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: name.to_owned(),
        v3_and_below_producer_id: producer.producer_id,
        v3_and_below_producer_epoch: producer.producer_epoch,
        v3_and_below_topics: vec![AddPartitionsToTxnTopic { name: TOPIC.to_owned(), partitions: vec![0] }],
        ..Default::default()
    };
    let added = kafka.ask(root, 3, &add).await;
    let results = &added.results_by_topic_v3_and_below[0].results_by_partition;
    assert_eq!(results[0].partition_error_code, 0, "{added:?}");
}

/// What a user is told, by the method that it has called.
pub(super) async fn told(kafka: &mut Clients, door: &Door, user: &str) -> Vec<(&'static str, String)> {
    fn text(answer: impl Debug) -> String {
        format!("{answer:?}")
    }
    let files = Files { ca: Some(door.ca.clone()), ..Files::default() };
    let config = ClientConfig::new(&format!("127.0.0.1:{}", door.port)).and_then(|config| config.tls(files));
    let config = config.and_then(|config| config.set("user", user)?.set("password", PASSWORD));
    let admin = Admin::new(config.expect("legal options"));
    let seen = NAMES[0];
    let group = ConsumerGroupDescribeRequest { group_ids: vec![seen.to_owned()], ..Default::default() };
    let transaction = DescribeTransactionsRequest { transactional_ids: vec![seen.to_owned()] };
    let transactions = ListTransactionsRequest { duration_filter: -1, ..Default::default() };
    let offsets = OffsetFetchRequestGroup { group_id: seen.to_owned(), topics: None, ..Default::default() };
    let offsets = OffsetFetchRequest { groups: vec![offsets], ..Default::default() };
    let routing = RoutingRequest { all: true, ..Default::default() };
    let (_, routing) = grpc::Clients::new(door).ask(user, "data.Routing", &routing).await;
    let partitions = DescribeTopicPartitionsRequest { response_partition_limit: 1_000, ..Default::default() };
    let measured = admin.measure().await.expect("a broker answers");
    let measured: Vec<_> = measured.into_values().map(|answer| answer.expect("every broker answers")).collect();
    let groups = measured.iter().flat_map(|answer| &answer.groups);
    // Topics are named by id there, and the viewer may see none.
    let measured_topics =
        measured.iter().any(|answer| !answer.topics.is_empty()) || groups.clone().any(|group| !group.topics.is_empty());
    let groups: Vec<_> = groups.map(|group| &group.group).collect();
    vec![
        ("Metadata", text(kafka.ask(user, 12, &MetadataRequest { topics: None, ..Default::default() }).await)),
        ("data.Routing", text(routing.contains(TOPIC).then_some(TOPIC))),
        ("DescribeTopicPartitions", text(kafka.ask(user, 0, &partitions).await)),
        ("admin.DescribeTopics", text(admin.describe_topics(&[], false).await)),
        ("OffsetFetch", text(kafka.ask(user, 9, &offsets).await)),
        ("ListGroups", text(kafka.ask(user, 5, &ListGroupsRequest::default()).await)),
        ("groups.ListGroups", text(admin.list_groups().await)),
        ("diagnosis.Measure", text((groups, measured_topics.then_some(TOPIC)))),
        ("ListTransactions", text(kafka.ask(user, 1, &transactions).await)),
        ("txn.ListTransactions", text(admin.list_transactions(None).await)),
        ("ConsumerGroupDescribe", text(kafka.ask(user, 1, &group).await)),
        ("groups.DescribeGroup", text(admin.describe_group(seen).await)),
        ("groups.FetchCommitted", text(admin.committed_offsets(seen).await)),
        ("DescribeTransactions", text(kafka.ask(user, 0, &transaction).await)),
        ("txn.DescribeTransaction", text(admin.describe_transaction(seen).await)),
    ]
}
