//! The victim of attacks over Kafka's protocol: an ordinary client that writes records at a fixed rate and reads each one back. It uses
//! only the messages of the crate `kafka`, and opens its connections before anything is measured.

use super::victim::{PARTITIONS, PATIENCE, TOPIC, Work, value};
use bytes::Bytes;
use kafka::frame::{Request, RequestHeader, read_response, request};
use kafka::messages::{
    FetchPartition, FetchRequest, FetchTopic, MetadataRequest, MetadataRequestTopic, PartitionProduceData,
    ProduceRequest, TopicProduceData,
};
use kafka::wire::Records;
use protocol::batch::{self, BatchBuilder, Compression, Limits};
use std::collections::BTreeMap;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{interval, timeout};

/// Time between two records. An otherwise idle cluster handles one record in less than this.
const INTERVAL: Duration = Duration::from_millis(25);

/// Pause after a failure, like the retry backoff of the usual Kafka clients.
const RETRY: Duration = Duration::from_millis(100);

/// The versions of the victim's requests. These versions identify topics by name.
const METADATA: i16 = 9;
const PRODUCE: i16 = 9;
const FETCH: i16 = 12;

const BYTES_MAX: i32 = 1 << 20;

#[derive(Debug)]
struct KafkaClient {
    bootstrap: Vec<String>,
    /// Address of each partition's leader. Empty if the client has to request metadata first.
    leaders: BTreeMap<i32, String>,
    connections: BTreeMap<String, TcpStream>,
}

fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

impl KafkaClient {
    async fn ask<R: Request>(&mut self, to: &str, version: i16, body: &R) -> Result<R::Response, String> {
        let mut stream = match self.connections.remove(to) {
            Some(stream) => stream,
            None => {
                let stream = TcpStream::connect(to).await.map_err(text)?;
                stream.set_nodelay(true).map_err(text)?;
                stream
            }
        };
        let client_id = Some("victim".to_owned());
        let header = RequestHeader { key: R::KEY, version, correlation_id: 7, client_id };
        stream.write_all(&request(&header, body).concat()).await.map_err(text)?;
        let length = stream.read_u32().await.map_err(text)?;
        let mut answer = vec![0; length as usize];
        stream.read_exact(&mut answer).await.map_err(text)?;
        // Keep the connection only after a complete response. After an error, its position in the stream is unknown.
        self.connections.insert(to.to_owned(), stream);
        Ok(read_response::<R>(version, answer.into()).map_err(text)?.1)
    }

    async fn find_leaders(&mut self) -> Result<(), String> {
        let topic = MetadataRequestTopic { name: Some(TOPIC.to_owned()), ..Default::default() };
        let wanted = MetadataRequest { topics: Some(vec![topic]), ..Default::default() };
        let mut last = "there is no broker".to_owned();
        for any in self.bootstrap.clone() {
            let metadata = match self.ask(&any, METADATA, &wanted).await {
                Ok(metadata) => metadata,
                Err(why) => {
                    last = why;
                    continue;
                }
            };
            let brokers =
                metadata.brokers.iter().map(|broker| (broker.node_id, format!("{}:{}", broker.host, broker.port)));
            let brokers: BTreeMap<i32, String> = brokers.collect();
            let partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
            let leader = |id: i32| brokers.get(&id).cloned();
            self.leaders = partitions.filter_map(|p| Some((p.partition_index, leader(p.leader_id)?))).collect();
            return Ok(());
        }
        Err(last)
    }

    /// Writes a record, and reads it back.
    async fn carry(&mut self, number: u64) -> Result<(), String> {
        if self.leaders.is_empty() {
            self.find_leaders().await?;
        }
        let partition = i32::try_from(number % u64::from(PARTITIONS)).map_err(text)?;
        let leader = self.leaders.get(&partition).cloned().ok_or("the partition has no leader")?;
        let mut builder = BatchBuilder::new(Compression::None);
        let now = SystemTime::now().duration_since(UNIX_EPOCH).map_err(text)?;
        let now = i64::try_from(now.as_millis()).map_err(text)?;
        builder.push(now, None, Some(&value(number)), &[]).map_err(text)?;
        let records = Records(builder.build().map_err(text)?.into());
        let partition_data = vec![PartitionProduceData { index: partition, records }];
        let topic_data = vec![TopicProduceData { name: TOPIC.to_owned(), partition_data, ..Default::default() }];
        let written = ProduceRequest { acks: -1, timeout_ms: 5_000, topic_data, ..Default::default() };
        let written = self.ask(&leader, PRODUCE, &written).await?;
        let written = written.responses.first().and_then(|topic| topic.partition_responses.first());
        let written = written.ok_or("an answer without the partition")?;
        if written.error_code != 0 {
            return Err(format!("the record was refused with error {}", written.error_code));
        }
        let fetch_offset = written.base_offset;
        let partition =
            FetchPartition { partition, fetch_offset, partition_max_bytes: BYTES_MAX, ..Default::default() };
        let topics = vec![FetchTopic { topic: TOPIC.to_owned(), partitions: vec![partition], ..Default::default() }];
        let wanted =
            FetchRequest { max_wait_ms: 500, min_bytes: 1, max_bytes: BYTES_MAX, topics, ..Default::default() };
        let read = self.ask(&leader, FETCH, &wanted).await?;
        let read = read.responses.into_iter().flat_map(|topic| topic.partitions).next();
        if first_value(&read.ok_or("an answer without the partition")?.records.0) == Some(value(number).into()) {
            Ok(())
        } else {
            Err(format!("another record is at offset {fetch_offset}, or none"))
        }
    }

    /// Retries until the record has been written and read back, like the usual clients. Returns whether that succeeded
    /// in time.
    async fn carry_surely(&mut self, number: u64) -> bool {
        let mut pauses = interval(RETRY);
        let tries = async {
            while self.carry(number).await.is_err() {
                self.leaders.clear();
                pauses.tick().await;
            }
        };
        timeout(PATIENCE, tries).await.is_ok()
    }
}

fn first_value(records: &Bytes) -> Option<Bytes> {
    let first = batch::batches(records).next()?.ok()?;
    batch::records(&first, &Limits::default()).ok()?.next()?.ok()?.record.value
}

/// Writes and reads one record after another until `until`. The records are numbered from `first`. Latencies count from
/// when a record was due, so that a slow record does not hide the delay that it causes for the next (coordinated
/// omission).
pub(super) async fn work(bootstrap: &str, first: u64, until: Instant) -> Work {
    let bootstrap = bootstrap.split(',').map(str::to_owned).collect();
    let mut client = KafkaClient { bootstrap, leaders: BTreeMap::new(), connections: BTreeMap::new() };
    let (mut work, measured_from) = (Work::default(), first + u64::from(PARTITIONS));
    let mut dues = interval(INTERVAL);
    for number in first.. {
        if number == measured_from {
            dues.reset();
        }
        let due = if number < measured_from { tokio::time::Instant::now() } else { dues.tick().await };
        if Instant::now() >= until {
            break;
        }
        if client.carry_surely(number).await {
            work.acknowledged.insert(number);
            if number >= measured_from {
                work.times.push(due.elapsed());
            }
        } else {
            work.failed += 1;
        }
    }
    work
}
