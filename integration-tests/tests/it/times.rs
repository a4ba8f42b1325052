//! Timestamps of records, as retention and searches by time use them.

use crate::program;
use bytes::Bytes;
use integration_tests::kit::{Options, TestCluster, eventually, runtime};
use integration_tests::wire;
use protocol::batch::{BatchBuilder, Compression};
use std::time::{SystemTime, UNIX_EPOCH};

const DAY_MS: i64 = 86_400_000;

fn now_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).expect("the machine's clock is set");
    i64::try_from(since.as_millis()).expect("fits")
}

/// Writes a record with each of these timestamps to partition 0.
fn produce_at(cluster: &TestCluster, topic: &str, timestamps: &[i64]) {
    let address = cluster.bootstrap();
    runtime().block_on(async {
        let routing = wire::routing(&address, topic).await.expect("the broker answers");
        for time in timestamps {
            let mut builder = BatchBuilder::new(Compression::None);
            builder.push(*time, None, Some(b"value"), &[]).expect("a record of a test");
            let batch = builder.build().expect("a batch of a test").into();
            let topic_id = routing.topics[0].topic_id.clone();
            let error = wire::produce(&address, Bytes::new(), topic_id, 0, batch).await;
            assert_eq!(error, Ok(None), "{topic}: a record of {time}");
        }
    });
}

fn timestamps(cluster: &TestCluster, topic: &str, from: &str) -> Vec<i64> {
    let read = cluster.run(&["consume", topic, "--from", from, "--until-end", "--format", "%d\\n"]);
    read.lines().map(|time| time.parse().expect("a time")).collect()
}

#[test]
fn retention_works_with_wrong_and_missing_timestamps() {
    let small = Options { controllers: 1, brokers: 1, dcs: 1, ..Options::default() };
    let cluster = TestCluster::start(program(), &small);
    cluster.run("config set retention.check.interval.ms=100");
    for (topic, config) in [
        ("odd", "retention.ms=604800000"),
        ("quiet", "retention.ms=1000"),
        ("appended", "message.timestamp.type=LogAppendTime"),
    ] {
        cluster.run(&["topic", "create", topic, "--partitions", "1", "--replicas", "1", "--config", config]);
    }
    let began = now_ms();
    let odd = [-1, 0, DAY_MS, began - 30 * DAY_MS, began + 60_000];
    produce_at(&cluster, "odd", &odd);
    produce_at(&cluster, "appended", &[-1, 7]);
    produce_at(&cluster, "quiet", &[-1, began, began + 3_000_000]);
    // Retention ends the segment in one round and deletes it in the next. It did the same for the other topics.
    eventually("the quiet topic is empty", || match timestamps(&cluster, "quiet", "earliest").len() {
        0 => Ok(()),
        left => Err(format!("{left} records are left")),
    });
    assert_eq!(timestamps(&cluster, "odd", "earliest"), odd);

    let appended = timestamps(&cluster, "appended", "earliest");
    assert!(appended.len() == 2 && appended.iter().all(|time| (began..=now_ms()).contains(time)), "{appended:?}");
    assert_eq!(
        timestamps(&cluster, "appended", "-1h"),
        appended,
        "a search by time finds them by when they were appended"
    );
}
