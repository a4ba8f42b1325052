//! Configs of topics, brokers and groups as Kafka's clients change them, and that no permission leads to a higher one.

use super::grants::{self, ROOT};
use super::{Door, administrator, grpc, kafka::Clients, secured};
use crate::program;
use access::scram::{Credential, ScramMechanism};
use access::{CLUSTER, Operation, ResourceType};
use client::admin::wire::{self, ResourceKind};
use client::{Admin, NewTopic};
use integration_tests::kit::{Options, PATIENCE, TestCluster, runtime};
use kafka::messages::*;
use protocol::metadata::configs::NEVER;
use protocol::rpc::access::credential_wire;
use protocol::rpc::commands::AdminCommand;
use std::time::{Duration, Instant};
use tokio::time::timeout;

const USER: &str = "operator";
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const GROUP: i8 = 32;
/// Errors after which a client asks its coordinator again.
const COORDINATOR_BEGINS: [i16; 4] = [14, 15, 16, 51];

/// Every config that Kafka 4.4 has for topics, each with a value that it takes.
const TOPIC_CONFIGS: [(&str, &str); 38] = [
    ("cleanup.policy", "compact,delete"),
    ("compression.gzip.level", "9"),
    ("compression.lz4.level", "17"),
    ("compression.type", "zstd"),
    ("compression.zstd.level", "-131072"),
    ("delete.retention.ms", "0"),
    ("errors.deadletterqueue.group.enable", "true"),
    ("file.delete.delay.ms", "0"),
    ("flush.messages", "10000"),
    ("flush.ms", "0"),
    ("follower.replication.throttled.replicas", "*"),
    ("index.interval.bytes", "0"),
    ("internal.segment.bytes", "100"),
    ("leader.replication.throttled.replicas", "0:1,1:2"),
    ("local.retention.bytes", "1000"),
    ("local.retention.ms", "1000"),
    ("max.compaction.lag.ms", NEVER),
    ("max.decompressed.message.bytes", "2147483639"),
    ("max.message.bytes", "25000000"),
    ("message.timestamp.after.max.ms", NEVER),
    ("message.timestamp.before.max.ms", "0"),
    ("message.timestamp.type", "LogAppendTime"),
    ("min.cleanable.dirty.ratio", "0.01"),
    ("min.compaction.lag.ms", "3600000"),
    ("min.insync.replicas", "2"),
    ("preallocate", "true"),
    ("remote.copy.lag.bytes", "0"),
    ("remote.copy.lag.ms", "-1"),
    ("remote.log.copy.disable", "true"),
    ("remote.log.delete.on.disable", "true"),
    ("remote.storage.enable", "false"),
    ("retention.bytes", "-2"),
    ("retention.ms", "604800000"),
    ("segment.bytes", "2147483647"),
    ("segment.index.bytes", "52428800"),
    ("segment.jitter.ms", "60000"),
    ("segment.ms", "100"),
    ("unclean.leader.election.enable", "true"),
];

/// Runs a test in a cluster with one broker and the topic `orders`.
fn in_cluster(test: impl AsyncFnOnce(&TestCluster, &Admin, Clients)) {
    let cluster = secured(1);
    let tested = async {
        let admin = administrator(&cluster);
        grants::create_users(&admin, &[USER]).await;
        create(&admin, "orders").await;
        test(&cluster, &admin, Clients::new(&Door::of(&cluster))).await;
    };
    runtime().block_on(async { timeout(PATIENCE, tested).await.expect("the test ends") });
}

async fn create(admin: &Admin, name: &str) {
    let configs = vec![("retention.ms".to_owned(), "123456789".to_owned())];
    let topic = NewTopic { name: name.to_owned(), partitions: 1, replicas: 1, configs };
    admin.create_topic(&topic, false).await.expect("a legal topic");
}

/// Sets a config, or deletes it. Returns the error code.
async fn alter(kafka: &mut Clients, user: &str, (kind, name): (i8, &str), key: &str, value: Option<&str>) -> i16 {
    let config = IncrementalAlterConfigsRequestAlterableConfig {
        name: key.to_owned(),
        config_operation: i8::from(value.is_none()),
        value: value.map(str::to_owned),
    };
    let resource = IncrementalAlterConfigsRequestAlterConfigsResource {
        resource_type: kind,
        resource_name: name.to_owned(),
        configs: vec![config],
    };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
    kafka.ask(user, 1, &request).await.responses[0].error_code
}

/// Replaces all configs. Returns the error code.
async fn replace(kafka: &mut Clients, user: &str, (kind, name): (i8, &str), configs: &[(&str, &str)]) -> i16 {
    let config = |(name, value): (String, String)| AlterConfigsRequestAlterableConfig { name, value: Some(value) };
    let configs = owned(configs).into_iter().map(config).collect();
    let resource =
        AlterConfigsRequestAlterConfigsResource { resource_type: kind, resource_name: name.to_owned(), configs };
    let request = AlterConfigsRequest { resources: vec![resource], validate_only: false };
    kafka.ask(user, 2, &request).await.responses[0].error_code
}

/// The configs that are described as not being defaults.
async fn set_for(kafka: &mut Clients, (kind, name): (i8, &str)) -> Vec<(String, String)> {
    let resource =
        DescribeConfigsResource { resource_type: kind, resource_name: name.to_owned(), configuration_keys: None };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    let described = kafka.ask(ROOT, 4, &request).await.results.remove(0);
    assert_eq!(described.error_code, 0, "{described:?}");
    let set = described.configs.into_iter().filter(|config| config.config_source != 5);
    set.map(|config| (config.name, config.value.unwrap_or_default())).collect()
}

fn owned(configs: &[(&str, &str)]) -> Vec<(String, String)> {
    configs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

#[test]
fn every_config_of_a_topic_reads_back_as_it_was_set() {
    in_cluster(async |cluster, _, mut kafka| {
        let config = |(name, value): (String, String)| CreatableTopicConfig { name, value: Some(value) };
        let configs = owned(&TOPIC_CONFIGS).into_iter().map(config).collect();
        let topic = CreatableTopic {
            name: "all".to_owned(),
            num_partitions: 1,
            replication_factor: 1,
            configs,
            ..Default::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, ..Default::default() };
        let created = kafka.ask(ROOT, 7, &request).await.topics.remove(0);
        assert_eq!(created.error_code, 0, "{created:?}");
        let own = created.configs.into_iter().flatten().filter(|config| config.config_source == 1);
        assert_eq!(
            own.map(|config| (config.name, config.value.unwrap_or_default())).collect::<Vec<_>>(),
            owned(&TOPIC_CONFIGS)
        );
        let all = (TOPIC, "all");
        assert_eq!(set_for(&mut kafka, all).await, owned(&TOPIC_CONFIGS));
        let described = cluster.json("topic describe all");
        let expected = TOPIC_CONFIGS.map(|(key, value)| (key.to_owned(), serde_json::Value::from(value)));
        assert_eq!(described["topics"][0]["configs"], serde_json::Value::Object(expected.into_iter().collect()));
        assert_eq!(replace(&mut kafka, ROOT, all, &[]).await, 0);
        for (key, value) in TOPIC_CONFIGS {
            assert_eq!(alter(&mut kafka, ROOT, all, key, Some(value)).await, 0, "{key}");
            assert_eq!(set_for(&mut kafka, all).await, owned(&[(key, value)]));
            assert_eq!(alter(&mut kafka, ROOT, all, key, None).await, 0, "{key}");
        }
        assert_eq!(set_for(&mut kafka, all).await, []);
        for (key, value) in [
            ("flush.messages", "0"),
            ("segment.ms", "0"),
            ("remote.storage.enable", "true"),
            ("leader.replication.throttled.replicas", "0"),
        ] {
            assert_eq!(alter(&mut kafka, ROOT, all, key, Some(value)).await, 40, "{key}");
        }
    });
}

/// Asks for transactions of an hour. Returns the error code.
async fn begin_long_transactions(kafka: &mut Clients) -> i16 {
    let (transactional_id, producer_id, producer_epoch) = (Some("flink".to_owned()), -1, -1);
    let request = InitProducerIdRequest {
        transactional_id,
        transaction_timeout_ms: 3_600_000,
        producer_id,
        producer_epoch,
        ..Default::default()
    };
    loop {
        find_coordinator(kafka, 1).await;
        let code = kafka.ask(ROOT, 4, &request).await.error_code;
        if !COORDINATOR_BEGINS.contains(&code) {
            return code;
        }
    }
}

/// Has the cluster create the topic of a kind of coordinators.
async fn find_coordinator(kafka: &mut Clients, key_type: i8) {
    kafka.ask(ROOT, 3, &FindCoordinatorRequest { key: "any".to_owned(), key_type, ..Default::default() }).await;
}

/// The time between heartbeats that a new member of a group is told.
async fn heartbeat_interval(kafka: &mut Clients, group: &str) -> i32 {
    let request = ConsumerGroupHeartbeatRequest {
        group_id: group.to_owned(),
        member_id: "member".to_owned(),
        rebalance_timeout_ms: 20_000,
        subscribed_topic_names: Some(vec!["orders".to_owned()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    loop {
        find_coordinator(kafka, 0).await;
        let answer = kafka.ask(ROOT, 1, &request).await;
        if !COORDINATOR_BEGINS.contains(&answer.error_code) {
            return answer.heartbeat_interval_ms;
        }
    }
}

#[test]
fn running_coordinators_follow_the_configs_of_the_cluster_and_of_groups() {
    in_cluster(async |cluster, _, mut kafka| {
        let (brokers, slow, interval) = ((BROKER, ""), (GROUP, "slow"), "consumer.heartbeat.interval.ms");
        assert_eq!(begin_long_transactions(&mut kafka).await, 50);
        assert_eq!(alter(&mut kafka, ROOT, brokers, "transaction.max.timeout.ms", Some("3600000")).await, 0);
        assert_eq!(begin_long_transactions(&mut kafka).await, 0);

        assert_eq!(heartbeat_interval(&mut kafka, "usual").await, 5_000);
        assert_eq!(alter(&mut kafka, ROOT, slow, interval, Some("15001")).await, 40);
        assert_eq!(alter(&mut kafka, ROOT, slow, interval, Some("9000")).await, 0);
        assert_eq!(set_for(&mut kafka, slow).await, owned(&[(interval, "9000")]));
        assert_eq!(alter(&mut kafka, ROOT, brokers, "group.consumer.heartbeat.interval.ms", Some("700")).await, 0);
        assert_eq!(heartbeat_interval(&mut kafka, "usual").await, 700);
        assert_eq!(heartbeat_interval(&mut kafka, "slow").await, 9_000);

        let listed = kafka.ask(ROOT, 1, &ListConfigResourcesRequest { resource_types: vec![GROUP] }).await;
        assert_eq!(listed.config_resources.iter().map(|one| one.resource_name.as_str()).collect::<Vec<_>>(), ["slow"]);
        assert!(cluster.run("config list --group slow").contains("9000"));
        cluster.run(&["config", "unset", "--group", "slow", interval]);
        assert!(!cluster.run("config list --group slow").contains("9000"));
    });
}

async fn is_refused(grpc: &mut grpc::Clients, user: &str, command: impl Into<AdminCommand>) -> bool {
    let request = wire::CommandRequest { command: Some(command.into()), ..Default::default() };
    let (lacks_acl, said) = grpc.ask(user, "admin.Commands", &request).await;
    lacks_acl || said.contains("only super users may")
}

async fn grant(admin: &Admin, operation: Operation, resource: ResourceType, name: &str) {
    let add = vec![grants::allow(USER, operation, resource, name)];
    admin.alter_acls(wire::AlterAclsRequest { add, ..Default::default() }).await.expect("a legal ACL");
}

fn setting(kind: ResourceKind, name: &str, key: &str, value: Option<&str>) -> wire::AlterConfigsRequest {
    let set = value.map(|value| wire::ConfigEntry { key: key.to_owned(), value: value.to_owned() });
    let unset = value.is_none().then(|| key.to_owned());
    let (set, unset) = (set.into_iter().collect(), unset.into_iter().collect());
    wire::AlterConfigsRequest {
        kind: kind.into(),
        name: name.to_owned(),
        set,
        unset,
        validate_only: false,
        ..Default::default()
    }
}

#[test]
fn no_permission_leads_to_a_higher_one() {
    const EVERYONE: &str = "allow.everyone.if.no.acl.found";
    in_cluster(async |cluster, admin, mut kafka| {
        let mut grpc = grpc::Clients::new(&Door::of(cluster));
        let of_cluster = |key, value| setting(ResourceKind::ResourceCluster, "", key, value);
        grant(admin, Operation::AlterConfigs, ResourceType::Cluster, CLUSTER).await;
        assert!(!is_refused(&mut grpc, USER, of_cluster("num.partitions", Some("2"))).await);
        let closing = setting(ResourceKind::ResourceBroker, "1", "placement", Some("open"));
        assert!(is_refused(&mut grpc, USER, closing.clone()).await);
        let copy = protocol::rpc::pb::recovery::v1::CopyImageRequest::default();
        let (_, said) = grpc.ask(USER, "recovery.CopyImage", &copy).await;
        assert!(said.contains("may not call recovery.CopyImage"), "the login and the ACLs are checked first: {said}");

        grant(admin, Operation::All, ResourceType::Cluster, CLUSTER).await;
        assert!(!is_refused(&mut grpc, USER, closing).await);
        for (key, value) in [("super.users", "User:operator"), ("authorization.enable", "false"), (EVERYONE, "true")] {
            assert!(is_refused(&mut grpc, USER, of_cluster(key, Some(value))).await, "{key}");
            assert!(is_refused(&mut grpc, USER, of_cluster(key, None)).await, "{key}");
        }
        assert_eq!(alter(&mut kafka, USER, (BROKER, ""), EVERYONE, Some("true")).await, 31);
        assert!(grpc.ask(USER, "recovery.CopyImage", &copy).await.0, "it has the credentials of super users");
        assert!(!grpc.ask(ROOT, "recovery.CopyImage", &copy).await.0);
        let credential = Credential::of_password(ScramMechanism::Sha512, 4_096, b"salt".to_vec(), "a new password");
        let credential = credential.expect("a legal password");
        let password =
            |user| wire::AlterUsersRequest { set: vec![credential_wire(user, &credential)], ..Default::default() };
        assert!(is_refused(&mut grpc, USER, password("admin")).await);
        assert!(!is_refused(&mut grpc, USER, password("newcomer")).await);

        // It may create every topic, but read and write only what it is granted.
        create(admin, "salaries").await;
        admin.delete_topic("salaries").await.expect("it exists");
        let restore = || wire::RestoreTopicRequest {
            topic: "salaries".to_owned(),
            new_name: "mine".to_owned(),
            ..Default::default()
        };
        for (operation, topic) in [(Operation::Read, "salaries"), (Operation::Write, "mine")] {
            assert!(is_refused(&mut grpc, USER, restore()).await, "without {operation:?}");
            grant(admin, operation, ResourceType::Topic, topic).await;
        }
        assert!(!is_refused(&mut grpc, USER, restore()).await);
        let describe = wire::DescribeTopicsRequest { names: vec!["mine".to_owned()], ..Default::default() };
        let (_, said) = grpc.ask(USER, "admin.DescribeTopics", &describe).await;
        assert!(said.contains("mine") && !said.contains("123456789"), "configs need their own permission: {said}");
        let topic =
            CreatableTopic { name: "new".to_owned(), num_partitions: 1, replication_factor: 1, ..Default::default() };
        let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, ..Default::default() };
        let created = kafka.ask(USER, 7, &request).await.topics.remove(0);
        assert_eq!((created.error_code, created.topic_config_error_code, created.configs), (0, 29, Some(Vec::new())));

        assert_eq!(alter(&mut kafka, USER, (TOPIC, "orders"), "retention.ms", None).await, 29);
        assert_eq!(alter(&mut kafka, ROOT, (BROKER, ""), EVERYONE, Some("true")).await, 0);
        assert_eq!(alter(&mut kafka, USER, (TOPIC, "orders"), "retention.ms", None).await, 0, "no ACL names it");
        assert_eq!(alter(&mut kafka, USER, (TOPIC, "mine"), "retention.ms", None).await, 29);
        assert_eq!(replace(&mut kafka, USER, (BROKER, ""), &[]).await, 0);
        assert!(set_for(&mut kafka, (BROKER, "")).await.contains(&(EVERYONE.to_owned(), "true".to_owned())));
    });
}

#[test]
fn kafkas_throttles_limit_the_copy_for_a_new_replica() {
    let cluster = TestCluster::start(program(), &Options { controllers: 1, brokers: 2, dcs: 1, ..Options::default() });
    cluster.run("topic create big --partitions 1 --replicas 1");
    cluster.produce_lines("big", &format!("{}\n", "x".repeat(999)).repeat(6_000), &[]);
    for side in ["leader", "follower"] {
        let from = cluster.json("partition describe big/0")["replicas"][0].as_u64().expect("a broker");
        let (to, rate) = ((3 - from).to_string(), format!("{side}.replication.throttled.rate"));
        cluster.run(&["config", "set", &format!("{rate}=2000000")]);
        cluster.run(&["config", "set", "--topic", "big", &format!("{side}.replication.throttled.replicas=*")]);
        let began = Instant::now();
        cluster.run(&["partition", "move", "big/0", "--to", &to, "--wait", "1m"]);
        // The last push of up to 1 MiB is not waited for.
        assert!(began.elapsed() >= Duration::from_secs(2), "{side}: 6 MB in {:?}", began.elapsed());
        cluster.run(&["config", "unset", &rate]);
    }
}

#[test]
fn without_a_controller_moves_are_listed_but_no_change_is_called_needless() {
    in_cluster(async |cluster, _, mut kafka| {
        let list = ListPartitionReassignmentsRequest { timeout_ms: 1_000, topics: None };
        assert_eq!(kafka.ask(ROOT, 0, &list).await.error_code, 0);
        assert_eq!(replace(&mut kafka, ROOT, (TOPIC, "orders"), &[]).await, 0);
        cluster.kill(deploy::dev::layout::NodeName::controller(1));
        assert_eq!(kafka.ask(ROOT, 0, &list).await.error_code, 0);
        // Longer than the 2 s after which a listing makes do with old metadata.
        let again = timeout(Duration::from_secs(3), replace(&mut kafka, ROOT, (TOPIC, "orders"), &[])).await;
        assert_ne!(again.ok(), Some(0));
    });
}
