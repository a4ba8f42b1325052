//! Many Kafka clients send the largest allowed requests at the same time, and then all read the largest batch. These
//! clients do nothing wrong, so all must be served without losing a connection, while the nodes stay within their
//! memory limits and the victim keeps working.
//!
//! All nodes share one disk, which this load can saturate. Followers then fall out of sync and leaders change, so the
//! clients retry as Kafka's do.

use super::kafka_attacks::{BY_NAME, message};
use super::run::{Run, budget_kib};
use super::watch::{Watch, resident_kib};
use broker::limits::KAFKA_REQUEST_BYTES_MAX;
use bytes::Bytes;
use kafka::error::KafkaError;
use kafka::frame::read_response;
use kafka::messages::{
    FetchPartition, FetchRequest, FetchTopic, PartitionProduceData, ProduceRequest, TopicProduceData,
};
use kafka::wire::Records;
use protocol::batch::{BatchBuilder, Compression, Limits};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

const TOPIC: &str = "large";

/// The topic's configs. Retention keeps the disk from filling: a hundred requests on three replicas would take 30 GB.
const CONFIGS: [&str; 3] = ["max.message.bytes=2147483647", "retention.bytes=268435456", "flush.policy=os"];

/// Bytes of a request that are left for everything but the values of its records.
const OVERHEAD_BYTES: usize = 16 * 1024;

/// The time limit for the whole test is this much for each client.
const PATIENCE_PER_CLIENT: Duration = Duration::from_secs(20);

/// Time within which the broker has to close a connection that announces an impossible request size.
const AT_ONCE: Duration = Duration::from_secs(5);

/// The refusals that a saturated disk explains.
const RETRIABLE: [KafkaError; 4] = [
    KafkaError::NotEnoughReplicas,
    KafkaError::NotEnoughReplicasAfterAppend,
    KafkaError::NotLeaderOrFollower,
    KafkaError::RequestTimedOut,
];

/// The address of the partition's leader, which is looked up about once a second.
type Leader = watch::Receiver<SocketAddr>;

fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

/// A produce request of nearly the largest size, with so many batches of one record each.
fn largest_request(batches: usize) -> Result<Bytes, String> {
    let mut builder = BatchBuilder::with_limits(Compression::None, Limits::with_max_batch_bytes(usize::MAX));
    let value = vec![7; (KAFKA_REQUEST_BYTES_MAX - OVERHEAD_BYTES) / batches];
    builder.push(-1, None, Some(&value), &[]).map_err(text)?;
    let batch = PartitionProduceData { index: 0, records: Records(builder.build().map_err(text)?.into()) };
    let topic = TopicProduceData { name: TOPIC.to_owned(), partition_data: vec![batch; batches], ..Default::default() };
    let request = ProduceRequest { acks: -1, timeout_ms: 60_000, topic_data: vec![topic], ..Default::default() };
    Ok(message(BY_NAME, &request).into())
}

/// Sends a produce request until all of it is acknowledged. Returns the offset of its last batch.
async fn write(mut leader: Leader, request: Bytes) -> Result<i64, String> {
    loop {
        let to = *leader.borrow_and_update();
        if let Some(offset) = write_once(to, &request).await? {
            return Ok(offset);
        }
        leader.changed().await.map_err(text)?;
    }
}

/// Returns none if the request has to be sent again.
async fn write_once(to: SocketAddr, request: &[u8]) -> Result<Option<i64>, String> {
    let mut stream = TcpStream::connect(to).await.map_err(text)?;
    stream.write_all(request).await.map_err(|error| format!("a request was not read: {error}"))?;
    let length = stream.read_u32().await.map_err(|error| format!("a request got no answer: {error}"))?;
    let mut answer = vec![0; length as usize];
    stream.read_exact(&mut answer).await.map_err(text)?;
    let (_, answer) = read_response::<ProduceRequest>(BY_NAME, answer.into()).map_err(text)?;
    let mut last = Err("an answer without batches".to_owned());
    let mut refusal = None;
    for batch in answer.responses.iter().flat_map(|topic| &topic.partition_responses) {
        if let Some(error) = RETRIABLE.iter().find(|error| error.code() == batch.error_code) {
            refusal = Some(error);
        } else if batch.error_code != 0 {
            return Err(format!("a batch got error {}: {:?}", batch.error_code, batch.error_message));
        }
        last = Ok(Some(batch.base_offset));
    }
    let Some(error) = refusal else { return last };
    println!("large-requests: a request is sent again after {error:?}");
    Ok(None)
}

/// Fetches until a response contains the largest batch, which is at this offset. While the broker lacks the memory for
/// it, responses are empty.
async fn read(leader: Leader, fetch_offset: i64) -> Result<(), String> {
    let partition = FetchPartition { fetch_offset, partition_max_bytes: 1 << 20, ..Default::default() };
    let topics = vec![FetchTopic { topic: TOPIC.to_owned(), partitions: vec![partition], ..Default::default() }];
    let request = message(BY_NAME, &FetchRequest { min_bytes: 1, topics, ..Default::default() });
    let mut from = *leader.borrow();
    let (mut stream, mut piece) = (TcpStream::connect(from).await.map_err(text)?, vec![0; 256 * 1024]);
    loop {
        let current = *leader.borrow();
        if current != from {
            (from, stream) = (current, TcpStream::connect(current).await.map_err(text)?);
        }
        stream.write_all(&request).await.map_err(text)?;
        let length = stream.read_u32().await.map_err(|error| format!("a fetch got no answer: {error}"))? as usize;
        for done in (0..length).step_by(piece.len()) {
            let size = piece.len().min(length - done);
            stream.read_exact(&mut piece[..size]).await.map_err(|error| format!("an answer broke off: {error}"))?;
        }
        if length >= KAFKA_REQUEST_BYTES_MAX - OVERHEAD_BYTES {
            return Ok(());
        }
    }
}

/// Sends only a request size, and checks that the broker closes the connection without sending a byte.
async fn expect_closed(to: SocketAddr, length: i32) -> Result<(), String> {
    let mut stream = TcpStream::connect(to).await.map_err(text)?;
    stream.write_i32(length).await.map_err(text)?;
    match timeout(AT_ONCE, stream.read(&mut [0])).await {
        Ok(Ok(0) | Err(_)) => Ok(()),
        Ok(Ok(_)) => Err(format!("a length of {length} was answered")),
        Err(_) => Err(format!("a length of {length} was not refused within {AT_ONCE:?}")),
    }
}

/// Lets all clients write, and then read.
async fn write_and_read(leader: Leader, clients: u32) -> Result<(), String> {
    let first = *leader.borrow();
    for length in [i32::MAX, -1] {
        expect_closed(first, length).await?;
    }
    let (begun, requests) = (Instant::now(), [largest_request(1)?, largest_request(100)?]);
    let writers = requests.iter().cycle().take(clients as usize).map(|request| write(leader.clone(), request.clone()));
    let writers: JoinSet<_> = writers.collect();
    writers.join_all().await.into_iter().try_for_each(|written| written.map(drop))?;
    println!("large-requests: {clients} requests of 100 MiB were acknowledged within {:?}", begun.elapsed());
    let offset = write(leader.clone(), requests[0].clone()).await?;
    let begun = Instant::now();
    let readers: JoinSet<_> = (0..clients).map(|_| read(leader.clone(), offset)).collect();
    readers.join_all().await.into_iter().collect::<Result<(), String>>()?;
    println!("large-requests: {clients} clients have read a batch of 100 MiB within {:?}", begun.elapsed());
    Ok(())
}

impl Run {
    /// Lets so many clients send a request of 100 MiB at once, half of them with one batch and half with a hundred, to a partition with
    /// three replicas. Then all of them read a batch of that size at once.
    ///
    /// # Errors
    /// A client or the victim was not served, or a node took more memory than it may.
    ///
    /// # Panics
    /// When the topic cannot be created.
    pub fn large_requests(&mut self, clients: u32) -> Result<(), String> {
        self.cluster.run("config set retention.check.interval.ms=500");
        let mut create = vec!["topic", "create", TOPIC, "--partitions", "1", "--replicas", "3"];
        create.extend(CONFIGS.into_iter().flat_map(|config| ["--config", config]));
        self.cluster.run(&create);
        let (lookups, leader) = watch::channel(self.leader_of(TOPIC)?.0);
        let nodes = self.cluster.pids()?;
        let budgets: BTreeMap<_, _> =
            nodes.iter().map(|(node, pid)| (*node, budget_kib(node.role, resident_kib(*pid)))).collect();
        let (watch, patience) = (Watch::start(nodes.clone()), PATIENCE_PER_CLIENT * clients);
        let load = self.runtime.spawn(async move { timeout(patience, write_and_read(leader, clients)).await });
        let mut failed = 0;
        while !load.is_finished() {
            failed += self.work_for(1)?.failed;
            if let Ok((address, _)) = self.leader_of(TOPIC) {
                lookups.send_replace(address);
            }
        }
        let highest = watch.end();
        for (node, kib) in &highest {
            println!(
                "large-requests: {node} had {} MiB resident, {} MiB are allowed",
                kib / 1_024,
                budgets[node] / 1_024
            );
        }
        let served = self.runtime.block_on(load).map_err(text)?;
        served.map_err(|_| format!("large-requests: not all clients were served within {patience:?}"))??;
        if let Some((node, _)) = highest.iter().find(|(node, kib)| **kib > budgets[*node]) {
            return Err(format!("large-requests: {node} took more memory than it may"));
        }
        if failed > 0 || self.cluster.pids()? != nodes {
            return Err(format!("large-requests: {failed} records of the victim failed, or a node has restarted"));
        }
        if !nodes.keys().any(|node| self.cluster.log_text(*node).contains("claims to have 2147483647 bytes")) {
            return Err("large-requests: no log says why a connection was closed".to_owned());
        }
        self.wait_until_in_sync()?;
        self.check_acknowledged()
    }
}
