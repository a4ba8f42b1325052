//! Bad input is refused with the field, its value and the limit. It changes nothing, and running nodes keep running. A
//! node that cannot start says why.

use crate::program;
use bytes::Bytes;
use deploy::dev::cluster::NodeState;
use deploy::dev::layout::NodeName;
use integration_tests::kit::{Options, TestCluster, eventually, runtime, seawall, stderr, stdout};
use integration_tests::wire;
use protocol::batch::{BatchBuilder, BatchError, Compression, Header, Limits, Origin, RecordHeader, check};
use protocol::error::ErrorCode;
use protocol::rpc::pb::common::v1::Error;
use std::path::Path;
use std::process::Output;
use std::time::{SystemTime, UNIX_EPOCH};

fn small() -> Options {
    Options { controllers: 1, brokers: 1, dcs: 1, ..Options::default() }
}

/// A cluster of one controller and one broker with the topic `events`.
fn cluster() -> TestCluster {
    let cluster = TestCluster::start(program(), &small());
    cluster.run("topic create events --partitions 2 --replicas 1");
    cluster
}

/// Runs a command that must fail with this exit code and these words, and must change nothing.
fn refused(cluster: &TestCluster, arguments: &[&str], exit: i32, says: &[&str]) {
    let before = cluster.run("topic list -o json");
    let output = cluster.cli(arguments);
    let said = stderr(&output);
    assert_eq!(output.status.code(), Some(exit), "seawall {}: {said}", arguments.join(" "));
    for word in says {
        assert!(said.contains(word), "{word:?} is not in: {said}");
    }
    assert_eq!(cluster.run("topic list -o json"), before, "the refused command changed something");
    for name in cluster.names() {
        assert_eq!(cluster.state_of(name), NodeState::Running, "{name}");
    }
}

#[test]
fn unknown_topics_and_partitions_are_refused() {
    let cluster = cluster();
    refused(&cluster, &["topic", "describe", "nowhere"], 4, &["nowhere"]);
    refused(&cluster, &["topic", "delete", "nowhere", "--yes"], 4, &["nowhere"]);
    refused(&cluster, &["consume", "nowhere", "--from", "earliest", "--until-end"], 4, &["nowhere"]);
    refused(&cluster, &["consume", "events", "--partition", "7", "--from", "earliest", "--until-end"], 4, &["7"]);
    refused(&cluster, &["partition", "describe", "events/7"], 4, &["7"]);
    let output = cluster.cli_with("produce nowhere", b"line\n");
    assert_eq!(output.status.code(), Some(4), "{}", stderr(&output));
}

#[test]
fn impossible_topics_are_refused() {
    let cluster = cluster();
    refused(&cluster, &["topic", "create", "wide", "--partitions", "1", "--replicas", "3"], 2, &["3", "1"]);
    let unknown = ["topic", "create", "odd", "--partitions", "1", "--replicas", "1", "--config", "retention.mss=1"];
    refused(&cluster, &unknown, 2, &["retention.mss", "retention.ms"]);
    let range = ["topic", "create", "odd", "--partitions", "1", "--replicas", "1", "--config", "segment.bytes=1"];
    refused(&cluster, &range, 2, &["segment.bytes", "1", "16384"]);
    refused(&cluster, &["topic", "create", "events", "--partitions", "1", "--replicas", "1"], 1, &["events"]);
    refused(&cluster, &["topic", "create", "none", "--partitions", "0", "--replicas", "1"], 2, &["partitions", "0"]);
}

#[test]
fn invalid_topic_names_are_refused() {
    let cluster = cluster();
    let long = "n".repeat(250);
    for name in ["..", ".", "a/b", "a b", "ä", &long] {
        refused(&cluster, &["topic", "create", name, "--partitions", "1", "--replicas", "1"], 2, &["name", "allowed"]);
    }
}

/// Sends a batch to a partition of `events`. Returns the error.
fn refused_batch(cluster: &TestCluster, partition: u32, cluster_id: Bytes, batch: Bytes) -> Error {
    produce_batch(cluster, "events", partition, cluster_id, batch).expect("the batch is refused")
}

/// Sends a batch. Returns the error, if there is one.
fn produce_batch(cluster: &TestCluster, topic: &str, partition: u32, cluster_id: Bytes, batch: Bytes) -> Option<Error> {
    let address = cluster.bootstrap();
    runtime().block_on(async {
        let routing = wire::routing(&address, topic).await.expect("the broker answers");
        let topic_id = routing.topics[0].topic_id.clone();
        wire::produce(&address, cluster_id, topic_id, partition, batch).await.expect("the broker answers")
    })
}

fn batch(value: &[u8]) -> Vec<u8> {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(1, None, Some(value), &[]).expect("a record of a test");
    builder.build().expect("a batch of a test")
}

fn expect_error(error: &Error, code: ErrorCode) {
    let named = !error.field.is_empty() && !error.value.is_empty() && !error.limit.is_empty();
    assert!(ErrorCode::from_wire(error.code) == code && named, "{error:?}");
}

#[test]
fn invalid_batches_are_refused() {
    let cluster = cluster();
    cluster.run("topic alter events --config max.message.bytes=2048");
    let unchecked = Bytes::new();
    eventually("the broker knows the new limit", || {
        let error = refused_batch(&cluster, 0, unchecked.clone(), batch(&[7; 4096]).into());
        if ErrorCode::from_wire(error.code) == ErrorCode::MessageTooLarge { Ok(()) } else { Err(format!("{error:?}")) }
    });
    expect_error(&refused_batch(&cluster, 0, unchecked.clone(), batch(&[7; 4096]).into()), ErrorCode::MessageTooLarge);

    let mut flipped = batch(b"value");
    let last = flipped.len() - 3;
    flipped[last] ^= 1;
    let error = refused_batch(&cluster, 0, unchecked.clone(), flipped.into());
    assert_eq!(ErrorCode::from_wire(error.code), ErrorCode::CorruptMessage, "{error:?}");
    let error = refused_batch(&cluster, 0, unchecked.clone(), Bytes::from_static(b"no batch at all"));
    assert_eq!(ErrorCode::from_wire(error.code), ErrorCode::CorruptMessage, "{error:?}");

    expect_error(&refused_batch(&cluster, 9, unchecked, batch(b"value").into()), ErrorCode::UnknownPartition);
    let other = Bytes::from(uuid::Uuid::new_v4().as_bytes().to_vec());
    expect_error(&refused_batch(&cluster, 0, other, batch(b"value").into()), ErrorCode::WrongCluster);

    let output = cluster.cli("consume events --from earliest --until-end");
    assert!(output.status.success() && output.stdout.is_empty(), "a refused batch left something behind");
    check_accepted_records(&cluster);
}

/// Checks that accepted records can be found by time and read, also behind a batch that was refused because nobody
/// could decompress it.
fn check_accepted_records(cluster: &TestCluster) {
    cluster.run("topic create odd --partitions 1 --replicas 1");
    let now =
        i64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_millis()).expect("fits");
    let build = |compression, time, headers: &[RecordHeader]| {
        let mut builder = BatchBuilder::new(compression);
        builder.push(time, None, Some(&[b'x'; 3_000]), headers).expect("a record of a test");
        builder.build().expect("a batch of a test")
    };
    let mut undecodable = build(Compression::Zstd, now - 2_000, &[]);
    undecodable[Header::LEN + 8..].fill(0xff);
    if let Err(BatchError::Crc { computed, .. }) = check(&undecodable, &Limits::default(), Origin::Client) {
        undecodable[17..21].copy_from_slice(&computed.to_be_bytes());
    }
    let header = RecordHeader { key: "h".into(), value: None };
    let wide = build(Compression::None, now - 3_000, &vec![header; 1_500]);
    let send = |batch: Vec<u8>| produce_batch(cluster, "odd", 0, Bytes::new(), batch.into());
    assert_eq!(send(wide), None);
    expect_error(&send(undecodable).expect("no consumer could read it"), ErrorCode::CorruptMessage);
    assert_eq!(send(build(Compression::Lz4, now - 1_000, &[])), None);
    for (from, offsets) in [(now - 4_000, "0 1 "), (now - 2_500, "1 "), (now - 500, "")] {
        let from = format!("@{from}");
        let read = cluster.run(&["consume", "odd", "--from", &from, "--until-end", "--format", "%o "]);
        assert_eq!(read, offsets);
    }
    for name in cluster.names() {
        assert_eq!(cluster.state_of(name), NodeState::Running, "{name}");
    }
}

fn run(arguments: &[&str]) -> Output {
    seawall(program()).args(arguments).output().expect("the program runs")
}

/// The process must end by itself with an error and these words.
fn does_not_start(arguments: &[&str], says: &[&str]) {
    let output = run(arguments);
    let said = stderr(&output);
    assert!(output.status.code().is_some_and(|code| code != 0), "{:?}: {said}", output.status);
    for word in says {
        assert!(said.contains(word), "{word:?} is not in: {said}");
    }
}

#[test]
fn format_new_id_ignores_the_bootstrap_variable() {
    let mut format = seawall(program());
    let output = format.args(["format", "--new-id"]).env("SEAWALL_BOOTSTRAP", "127.0.0.1:1").output().expect("it runs");
    let id = stdout(&output).trim().to_owned();
    assert!(output.status.success() && id.parse::<uuid::Uuid>().is_ok(), "{output:?}");
    does_not_start(&["format", "--new-id", "broker"], &["--new-id", "cannot be used with"]);
}

#[test]
fn nodes_do_not_start_with_an_invalid_configuration() {
    let cluster = TestCluster::formatted(program(), &small());
    for (role, name) in [("controller", NodeName::controller(1)), ("broker", NodeName::broker(1))] {
        let config = cluster.config_file(name);
        does_not_start(&[role, "--config", &config, "-X", "node.idd=1"], &["node.idd", "unknown", "-X"]);
        does_not_start(&[role, "--config", &config, "-X", "node.id=x"], &["node.id", "x", "allowed"]);
        does_not_start(&[role, "--config", &config, "-X", "log.level=loud"], &["log.level", "loud", "allowed"]);
        does_not_start(&[role, "--config", "nowhere.toml"], &["nowhere.toml"]);
        // The attempts changed nothing: the node starts below.
    }
    cluster.start_all();
}

#[test]
fn nodes_do_not_start_with_a_wrong_data_directory() {
    let cluster = TestCluster::formatted(program(), &small());
    let empty = cluster.folder().join("empty");
    std::fs::create_dir(&empty).expect("the test's own folder");
    let data = format!("data.dir={}", empty.display());
    for (role, name) in [("controller", NodeName::controller(1)), ("broker", NodeName::broker(1))] {
        let config = cluster.config_file(name);
        does_not_start(&[role, "--config", &config, "-X", &data], &["not formatted", "seawall format"]);
        does_not_start(&[role, "--config", &config, "-X", "node.id=7"], &["belongs to", "7"]);
    }
    assert!(is_empty(&empty), "a directory that was refused was written to");
    let id = uuid::Uuid::new_v4().to_string();
    let config = cluster.config_file(NodeName::broker(1));
    does_not_start(&["format", "broker", "--cluster-id", &id, "--config", &config], &["formatted already"]);
}

fn is_empty(dir: &Path) -> bool {
    std::fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_none())
}

#[test]
fn nodes_do_not_start_if_port_or_directory_is_in_use() {
    let cluster = TestCluster::start(program(), &small());
    let broker = NodeName::broker(1);
    let config = cluster.config_file(broker);
    does_not_start(&["broker", "--config", &config], &["in use"]);
    let id = cluster.id().to_string();
    let other = cluster.folder().join("other");
    let data = format!("data.dir={}", other.display());
    let format = ["format", "broker", "--cluster-id", &id, "--config", &config, "-X", &data, "-X", "node.id=2"];
    assert!(run(&format).status.success());
    let address = cluster.node(broker).address();
    does_not_start(&["broker", "--config", &config, "-X", &data, "-X", "node.id=2"], &[&address, "client.listen"]);
    assert_eq!(cluster.state_of(broker), NodeState::Running);
}

/// Runs a broker with a new data directory until it gives up. Returns what it printed.
fn run_intruder(cluster: &TestCluster, cluster_id: &str, node_id: &str) -> String {
    let config = cluster.config_file(NodeName::broker(1));
    let dir = cluster.folder().join("intruder");
    let settings = [
        format!("data.dir={}", dir.display()),
        format!("node.id={node_id}"),
        "client.listen=127.0.0.1:0".to_owned(),
        "internal.listen=127.0.0.1:0".to_owned(),
        "metrics.listen=127.0.0.1:0".to_owned(),
        "client.advertise=127.0.0.1:9".to_owned(),
        "internal.advertise=127.0.0.1:9".to_owned(),
    ];
    let overrides: Vec<&str> = settings.iter().flat_map(|setting| ["-X", setting.as_str()]).collect();
    let format = [&["format", "broker", "--cluster-id", cluster_id, "--config", &config][..], &overrides].concat();
    assert!(run(&format).status.success());
    let output = run(&[&["broker", "--config", &config][..], &overrides].concat());
    let said = stderr(&output);
    assert!(output.status.code().is_some_and(|code| code != 0), "{:?}: {said}", output.status);
    said
}

#[test]
fn a_second_broker_with_the_same_id_gives_up() {
    let cluster = cluster();
    let id = cluster.id().to_string();
    let said = run_intruder(&cluster, &id, "1");
    assert!(said.contains("DuplicateBroker"), "{said}");
    refused(&cluster, &["topic", "describe", "nowhere"], 4, &["nowhere"]);
}

#[test]
fn a_broker_of_another_cluster_gives_up() {
    let cluster = cluster();
    let said = run_intruder(&cluster, &uuid::Uuid::new_v4().to_string(), "2");
    assert!(said.contains("WrongCluster") || said.contains("cluster"), "{said}");
    refused(&cluster, &["topic", "describe", "nowhere"], 4, &["nowhere"]);
}
