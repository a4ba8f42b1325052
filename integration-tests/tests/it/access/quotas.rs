//! Each quota limits what it names, for Kafka's clients and for our own. All parts share one small cluster.

use crate::program;
use bytes::Bytes;
use integration_tests::kit::{Options, PATIENCE, TestCluster, eventually, stderr};
use kafka::error::KafkaError;
use kafka::frame::{self, Request, RequestHeader};
use kafka::messages::*;
use kafka::wire::Records;
use protocol::batch::{BatchBuilder, Compression};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

/// A Kafka client that ignores what it is told about delays, so the broker has to enforce them.
struct Client {
    stream: TcpStream,
    id: &'static str,
}

impl Client {
    fn new(cluster: &TestCluster, id: &'static str) -> Self {
        let stream = TcpStream::connect(cluster.nodes().last().expect("a broker").address()).expect("it listens");
        stream.set_read_timeout(Some(PATIENCE)).and_then(|()| stream.set_nodelay(true)).expect("it is open");
        Self { stream, id }
    }

    /// One with a quota of its own.
    fn limited(cluster: &TestCluster, id: &'static str, key: &str, value: f64) -> Self {
        let mut client = Self::new(cluster, id);
        client.set_quota("client-id", id, key, value);
        client
    }

    fn ask<R: Request>(&mut self, version: i16, request: &R) -> R::Response {
        let header = RequestHeader { key: R::KEY, version, correlation_id: 1, client_id: Some(self.id.to_owned()) };
        self.stream.write_all(&frame::request(&header, request).concat()).expect("it is open");
        let mut length = [0; 4];
        self.stream.read_exact(&mut length).expect("an answer");
        let mut answer = vec![0; u32::from_be_bytes(length) as usize];
        self.stream.read_exact(&mut answer).expect("the rest of it");
        frame::read_response::<R>(version, answer.into()).expect("a response").1
    }

    /// Sets one quota and removes all others, as Strimzi does.
    fn set_quota(&mut self, kind: &str, name: &str, key: &str, value: f64) {
        let keys = ["producer_byte_rate", "consumer_byte_rate", "request_percentage", "controller_mutation_rate"];
        let ops = keys.map(|one| QuotaOpData { key: one.to_owned(), value, remove: one != key }).to_vec();
        let entity = vec![QuotaEntityData { entity_type: kind.to_owned(), entity_name: Some(name.to_owned()) }];
        let request =
            AlterClientQuotasRequest { entries: vec![AlterClientQuotasEntry { entity, ops }], validate_only: false };
        let result = self.ask(1, &request).entries.remove(0);
        assert_eq!(result.error_code, 0, "{result:?}");
    }

    /// The error, and the delay that the client is told.
    fn create(&mut self, version: i16, name: &str, num_partitions: i32) -> (i16, i32) {
        let topic =
            CreatableTopic { name: name.to_owned(), num_partitions, replication_factor: 1, ..Default::default() };
        let response = self.ask(version, &CreateTopicsRequest { topics: vec![topic], ..Default::default() });
        (response.topics[0].error_code, response.throttle_time_ms)
    }

    fn produce(&mut self, index: i32, bytes: usize) -> ProduceResponse {
        let mut batch = BatchBuilder::new(Compression::None);
        batch.push(1, None, Some(&vec![b'a' + index as u8; bytes]), &[]).expect("a legal record");
        let records = Records(Bytes::from(batch.build().expect("a legal batch")));
        let partition_data = vec![PartitionProduceData { index, records }];
        let topic_data = vec![TopicProduceData { name: "t".to_owned(), partition_data, ..Default::default() }];
        self.ask(9, &ProduceRequest { acks: 1, timeout_ms: 10_000, topic_data, ..Default::default() })
    }

    /// The bytes that it gets from the start of the first partition, and the delay that it is told.
    fn fetch(&mut self) -> (usize, i32) {
        let partitions = vec![FetchPartition { partition_max_bytes: 1 << 20, ..Default::default() }];
        let topics = vec![FetchTopic { topic: "t".to_owned(), partitions, ..Default::default() }];
        let response = self.ask(12, &FetchRequest { max_wait_ms: 0, min_bytes: 1, topics, ..Default::default() });
        let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
        (partitions.map(|partition| partition.records.0.len()).sum(), response.throttle_time_ms)
    }
}

#[test]
fn quotas_limit_what_they_name() {
    let cluster =
        TestCluster::start(program(), &Options { controllers: 1, brokers: 1, dcs: 1, ..Options::default() }.alone());
    cluster.run("topic create t --partitions 2 --replicas 1");
    let mut other = Client::new(&cluster, "other");
    for index in [0, 1].repeat(40) {
        eventually("a batch is stored", || {
            match other.produce(index, 5_000).responses[0].partition_responses[0].error_code {
                0 => Ok(()),
                code => Err(format!("error {code}")),
            }
        });
    }
    time_of_fetches_and_produces_counts(&cluster);
    a_kafka_consumer_gets_an_even_flow(&cluster);
    partitions_are_created_and_deleted_slowly(&cluster);
    assert!(other.fetch().0 >= 200_000 && other.create(7, "of-other", 20) == (0, 0), "it has no quota");
    our_own_clients_are_limited(&cluster, &mut other);
}

fn time_of_fetches_and_produces_counts(cluster: &TestCluster) {
    let mut consumer = Client::limited(cluster, "busy-consumer", "request_percentage", 0.001);
    assert!((0..1_000).any(|_| consumer.fetch().1 > 0));
    let mut producer = Client::limited(cluster, "busy-producer", "request_percentage", 0.001);
    assert!((0..1_000).any(|_| producer.produce(0, 1).throttle_time_ms > 0));
}

fn a_kafka_consumer_gets_an_even_flow(cluster: &TestCluster) {
    let mut consumer = Client::limited(cluster, "consumer", "consumer_byte_rate", 20_000.0);
    let (begin, mut total) = (Instant::now(), 0);
    while total < 70_000 {
        let (bytes, delay_ms) = consumer.fetch();
        assert!(bytes <= 20_000 && delay_ms <= 1_000, "{bytes} bytes, then {delay_ms} ms");
        total += bytes;
    }
    // A second's worth comes at once, and the last fetch is not paid for yet.
    assert!(begin.elapsed() >= Duration::from_millis(1_500), "{total} bytes in {:?}", begin.elapsed());
}

fn partitions_are_created_and_deleted_slowly(cluster: &TestCluster) {
    let refused = KafkaError::ThrottlingQuotaExceeded.code();
    let mut tool = Client::limited(cluster, "tool", "controller_mutation_rate", 0.1);
    assert_ne!(tool.create(7, "too-large", i32::MAX).0, 0);
    assert_eq!(tool.create(7, "first", 10), (0, 0), "a failure costs nothing, and any size passes once");
    let (code, delay_ms) = tool.create(7, "second", 1);
    assert!(code == refused && (30_000..=90_000).contains(&delay_ms), "{code}, {delay_ms} ms");
    let topics = vec![CreatePartitionsTopic { name: "first".to_owned(), count: 11, assignments: None }];
    let grown = tool.ask(3, &CreatePartitionsRequest { topics, ..Default::default() });
    assert_eq!((grown.results[0].error_code, grown.throttle_time_ms > 0), (refused, true));
    let deleted = tool.ask(5, &DeleteTopicsRequest { topic_names: vec!["first".to_owned()], ..Default::default() });
    assert_eq!((deleted.responses[0].error_code, deleted.throttle_time_ms > 0), (refused, true));
    let (code, delay_ms) = tool.create(5, "second", 1);
    assert!(code == 0 && delay_ms > 30_000, "an old client is delayed instead: {code}, {delay_ms} ms");
    assert_ne!(Client::new(cluster, "tool").create(5, "too-large", i32::MAX).0, 0);
    assert_eq!(Client::new(cluster, "tool").create(7, "another", 1).0, refused, "a failure wipes out no debt");
}

fn our_own_clients_are_limited(cluster: &TestCluster, admin: &mut Client) {
    admin.set_quota("user", "ANONYMOUS", "consumer_byte_rate", 100_000.0);
    let begin = Instant::now();
    let lines = cluster.consume_lines("t");
    assert_eq!(lines.lines().filter(|line| line.len() == 5_000).count(), 80);
    assert!(begin.elapsed() >= Duration::from_millis(1_900), "400 kB in {:?}", begin.elapsed());

    admin.set_quota("user", "ANONYMOUS", "controller_mutation_rate", 0.1);
    cluster.run("topic create third --partitions 10 --replicas 1");
    let refused = cluster.cli("--timeout 1s topic create fourth --partitions 1 --replicas 1");
    let said = stderr(&refused);
    assert!(!refused.status.success() && said.contains("controller_mutation_rate"), "{said}");

    // The first batch is worth minutes, so the next one is refused, although it comes on another connection.
    admin.set_quota("user", "ANONYMOUS", "producer_byte_rate", 100.0);
    cluster.produce_lines("t", &format!("{}\n", "x".repeat(20_000)), &[]);
    let refused = cluster.cli_with("produce t -X delivery.timeout.ms=1500", b"more\n");
    assert!(!refused.status.success(), "{refused:?}");
}
