//! Brokers start after a crash, and a batch that they need to rebuild their producers and transactions is damaged.

use crate::deleted::traces;
use crate::program;
use bytes::Bytes;
use client::{Producer, ProducerConfig, ProducerRecord};
use deploy::dev::layout::{NodeName, Role};
use integration_tests::damage::files;
use integration_tests::kit::{Options, TestCluster, eventually, runtime};
use integration_tests::wire;
use log::limits::SEGMENT_HEADER_BYTES;
use protocol::batch::{BatchBuilder, Compression};
use protocol::ids::TopicId;
use protocol::metadata::broker_copy::{BrokerCopy, FILE_NAME};
use protocol::rpc::convert::topic_id_bytes;
use protocol::rpc::pb::data::v1::InitProducerRequest;
use std::fs;
use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

/// With such a key, each record begins a segment. It also bypasses the flush journal, whose replay would undo the damage.
const KEY_BYTES: usize = 40_000;

/// Places in a batch: the byte with the transactional bit, the producer id, its epoch and the sequence number.
const ATTRIBUTES: usize = 22;
const PRODUCER_ID: usize = 50;
const PRODUCER_EPOCH: usize = 52;
const SEQUENCE: usize = 56;

const TRANSACTIONAL_BIT: u8 = 0x10;

fn key(number: u64) -> String {
    format!("record {number} {}", ".".repeat(KEY_BYTES))
}

/// The only partition of the topic `events`.
struct Events<'a> {
    cluster: &'a TestCluster,
    topic: TopicId,
}

impl<'a> Events<'a> {
    /// Gives every broker a replica, and waits for its copy of the metadata. A start without that waits for no repair.
    fn create(cluster: &'a TestCluster) -> Self {
        let brokers = cluster.of_role(Role::Broker);
        let replicas = brokers.len();
        cluster.run(&format!("topic create events --partitions 1 --replicas {replicas} --config segment.bytes=65536"));
        let stored_id = |broker: NodeName| -> Result<TopicId, String> {
            let bytes = fs::read(cluster.data_dir(broker).join(FILE_NAME)).map_err(|error| error.to_string())?;
            let copy = BrokerCopy::decode(&bytes).map_err(|error| error.to_string())?;
            copy.image.topics.by_name("events").map(|topic| topic.id).ok_or_else(|| format!("{broker} lacks it"))
        };
        let ids: Vec<TopicId> =
            eventually("all brokers have stored the topic", || brokers.iter().copied().map(stored_id).collect());
        Self { cluster, topic: ids[0] }
    }

    /// Writes each number in a transaction of its own, which commits or aborts.
    fn write_transactions(&self, outcomes: &[(u64, bool)]) {
        let config = ProducerConfig::new(&self.cluster.bootstrap()).expect("addresses of brokers");
        runtime().block_on(async {
            let mut producer = Producer::new(config.set("transactional.id", "till").expect("a name"));
            for &(number, commits) in outcomes {
                let transaction = producer.transaction().await.expect("the cluster is healthy");
                let record = ProducerRecord::new("events", number.to_string()).key(key(number));
                transaction.send(record).await.expect("it fits into a batch");
                eventually("the record is written", || match self.cluster.consume_all("events") {
                    found if found.contains(&number) => Ok(()),
                    found => Err(format!("{found:?}")),
                });
                if commits {
                    transaction.commit().await.expect("the cluster is healthy");
                } else {
                    transaction.abort().await.expect("the cluster is healthy");
                }
            }
        });
    }

    /// The batches of a new idempotent producer, one for each number.
    fn idempotent_batches<const N: usize>(&self, numbers: [u64; N]) -> [Bytes; N] {
        let (runtime, bootstrap) = (runtime(), self.cluster.bootstrap());
        let address = bootstrap.split(',').next().expect("there is a broker");
        let producer = eventually("a producer gets its id", || {
            runtime.block_on(async {
                let mut client = wire::data(address);
                wire::call(client.init_producer(InitProducerRequest {})).await
            })
        });
        let epoch = i16::try_from(producer.producer_epoch).expect("it is the first one");
        let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("the machine's clock is set");
        let now_ms = i64::try_from(now.as_millis()).expect("fits");
        std::array::from_fn(|place| {
            let (key, value) = (key(numbers[place]), numbers[place].to_string());
            let mut builder = BatchBuilder::new(Compression::None);
            builder.set_producer(producer.producer_id, epoch, i32::try_from(place).expect("there are few"));
            builder.push(now_ms, Some(key.as_bytes()), Some(value.as_bytes()), &[]).expect("a record of a test");
            Bytes::from(builder.build().expect("a batch of a test"))
        })
    }

    /// Sends a batch to one broker after the other, until the leader acknowledges it.
    fn send(&self, batch: &Bytes) {
        let (runtime, bootstrap) = (runtime(), self.cluster.bootstrap());
        eventually("the batch is acknowledged", || {
            let mut refusals = Vec::new();
            for address in bootstrap.split(',') {
                let topic = topic_id_bytes(self.topic);
                match runtime.block_on(wire::produce(address, Bytes::new(), topic, 0, batch.clone())) {
                    Ok(None) => return Ok(()),
                    refusal => refusals.push(refusal),
                }
            }
            Err(format!("{refusals:?}"))
        });
    }

    fn folder(&self, broker: NodeName) -> PathBuf {
        self.cluster.data_dir(broker).join("partitions").join(format!("{}-0", self.topic.0))
    }

    /// The segment that begins with this record.
    fn segment(&self, broker: NodeName, number: u64) -> Result<PathBuf, String> {
        let name = format!("record {number} ");
        let begins_with_it = |path: &PathBuf| {
            let bytes = fs::read(path).unwrap_or_default();
            let first = bytes.get(SEGMENT_HEADER_BYTES as usize..).and_then(|batches| batches.get(..100));
            first.is_some_and(|first| first.windows(name.len()).any(|window| window == name.as_bytes()))
        };
        let entries = fs::read_dir(self.folder(broker)).map_err(|error| error.to_string())?;
        let paths = entries.flatten().map(|entry| entry.path());
        let mut segments = paths.filter(|path| path.extension().is_some_and(|it| it == "log"));
        segments.find(begins_with_it).ok_or_else(|| format!("{broker} lacks record {number}"))
    }

    /// Kills all brokers once the segments before this record are closed and indexed. Opening a log does not read those, so only the
    /// rebuild can meet their damage. It has to read them all, because the producer snapshots are torn as by a power failure.
    fn crash_after(&self, number: u64) {
        let brokers = self.cluster.of_role(Role::Broker);
        for &broker in &brokers {
            eventually("the record's segment is closed", || {
                let index = self.segment(broker, number)?.with_extension("index");
                if index.exists() { Ok(()) } else { Err(format!("{index:?} is missing")) }
            });
        }
        self.cluster.kill_together(&brokers);
        for path in brokers.iter().flat_map(|broker| files(&self.folder(*broker))) {
            let name = path.file_name().and_then(|name| name.to_str()).expect("names are plain");
            if name == "note" || name.starts_with("note.copy-") {
                fs::write(&path, b"").expect("the test's own file");
            }
        }
    }

    /// Flips a bit at each of these places in a record's batch. Returns the segment, and the bytes that it had.
    fn damage(&self, broker: NodeName, number: u64, places: &[usize]) -> (PathBuf, Vec<u8>) {
        let path = self.segment(broker, number).expect("its segment was closed");
        let sound = fs::read(&path).expect("the test's own file");
        let mut damaged = sound.clone();
        places.iter().for_each(|place| damaged[SEGMENT_HEADER_BYTES as usize + place] ^= TRANSACTIONAL_BIT);
        fs::write(&path, damaged).expect("the test's own file");
        (path, sound)
    }

    fn await_logged(&self, broker: NodeName, text: &str) {
        eventually(&format!("{broker} logs that {text}"), || {
            if self.cluster.log_text(broker).contains(text) { Ok(()) } else { Err(self.cluster.log_tail(broker)) }
        });
    }

    fn strays(&self, broker: NodeName) -> Vec<PathBuf> {
        traces(&self.cluster.data_dir(broker).join("strays"), &self.topic.0.to_string())
    }
}

#[test]
fn three_replicas_that_each_need_another_damaged_batch_for_their_producers_mend_each_other() {
    let cluster = TestCluster::start(program(), &Options::default());
    let (events, brokers) = (Events::create(&cluster), cluster.of_role(Role::Broker));
    events.write_transactions(&[(0, true), (1, false), (2, true)]);
    let [retried, second, third, next] = events.idempotent_batches([3, 4, 5, 6]);
    [&retried, &second, &third].into_iter().for_each(|batch| events.send(batch));
    cluster.await_committed("events", &[0, 2, 3, 4, 5]);
    cluster.await_in_sync(3);

    events.crash_after(4);
    // The aborted batch, a committed one, and the one that is sent again.
    let places = [ATTRIBUTES, PRODUCER_ID, PRODUCER_EPOCH, SEQUENCE];
    let damaged: Vec<_> = brokers.iter().zip(1..).map(|(broker, it)| events.damage(*broker, it, &places)).collect();
    cluster.start_nodes(&brokers);
    let pids = cluster.pids().expect("all nodes run");
    for (&broker, (path, sound)) in brokers.iter().zip(damaged) {
        events.await_logged(broker, "the producers are not known yet");
        events.await_logged(broker, "damage was found and mended");
        assert!(fs::read(&path).is_ok_and(|bytes| bytes == sound), "{path:?} is not what it was");
    }

    events.send(&retried);
    events.send(&next);
    cluster.await_in_sync(3);
    cluster.await_committed("events", &[0, 2, 3, 4, 5, 6]);
    assert_eq!(cluster.consume_all("events"), [0, 1, 2, 3, 4, 5, 6]);
    cluster.await_output("cluster health", "healthy", |health| health.starts_with("healthy"));
    brokers.iter().for_each(|broker| assert_eq!(events.strays(*broker), Vec::<PathBuf>::new()));
    assert_eq!(cluster.pids(), Ok(pids));
}

#[test]
fn the_only_replica_recognises_the_retry_of_a_batch_whose_producer_id_has_one_changed_byte() {
    let cluster = TestCluster::start(program(), &Options { controllers: 1, brokers: 1, dcs: 1, ..Options::default() });
    let (events, broker) = (Events::create(&cluster), NodeName::broker(1));
    let [retried, second, third, next] = events.idempotent_batches([0, 1, 2, 3]);
    [&retried, &second, &third].into_iter().for_each(|batch| events.send(batch));

    events.crash_after(1);
    events.damage(broker, 0, &[PRODUCER_ID]);
    cluster.start_nodes(&[broker]);
    events.await_logged(broker, "a header was verified in spite of damage");

    events.send(&retried);
    events.send(&next);
    // Nothing can mend the first record, so the consumer begins after it.
    let read = cluster.run("consume events --partition 0 --from 1 --until-end");
    assert_eq!(read.lines().collect::<Vec<_>>(), ["1", "2", "3"]);
    assert_eq!(events.strays(broker), Vec::<PathBuf>::new());
}
