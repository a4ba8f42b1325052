//! The victim: an ordinary client that writes with acks=all during the attacks and remembers what was acknowledged.

use client::{ClientConfig, Consumer, ConsumerConfig, Producer, ProducerConfig, ProducerRecord, Start};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The victim's topic.
pub const TOPIC: &str = "work";

/// Its number of partitions.
pub const PARTITIONS: u32 = 6;

/// Size of a record.
const RECORD: usize = 1_024;

/// A record that is not acknowledged within this time has failed.
pub(super) const PATIENCE: Duration = Duration::from_secs(30);

/// The results of one period of the victim's work.
#[derive(Debug, Default)]
pub struct Work {
    /// Numbers of the records that were acknowledged.
    pub acknowledged: BTreeSet<u64>,
    /// Number of records that were not acknowledged.
    pub failed: u64,
    /// Latency of each acknowledged record.
    pub times: Vec<Duration>,
}

impl Work {
    /// The 99th percentile of the latencies.
    #[must_use]
    pub fn p99(&self) -> Duration {
        let mut times = self.times.clone();
        times.sort();
        times.get(times.len() * 99 / 100).copied().unwrap_or_default()
    }
}

/// The value of a record, which begins with its number.
pub(super) fn value(number: u64) -> Vec<u8> {
    let mut value = vec![b'v'; RECORD];
    value[..8].copy_from_slice(&number.to_be_bytes());
    value
}

/// Writes one record after the other until the time is over. They are numbered from `first`.
///
/// # Errors
/// The client configuration is not valid.
pub async fn work(client: &ClientConfig, first: u64, until: Instant) -> Result<Work, String> {
    let config = ProducerConfig::with_client(client.clone()).set("linger.ms", "0");
    let producer = Producer::new(config.map_err(|error| error.to_string())?);
    let topic: Arc<str> = Arc::from(TOPIC);
    let mut work = Work::default();
    for number in first.. {
        if Instant::now() >= until {
            break;
        }
        let partition = u32::try_from(number % u64::from(PARTITIONS)).unwrap_or(0);
        let begun = Instant::now();
        let record = ProducerRecord::new(Arc::clone(&topic), value(number)).partition(partition);
        let sent = async { producer.send(record).await.map_err(|e| e.to_string())?.await.map_err(|e| e.to_string()) };
        match tokio::time::timeout(PATIENCE, sent).await {
            Ok(Ok(_)) => {
                work.acknowledged.insert(number);
                work.times.push(begun.elapsed());
            }
            _ => work.failed += 1,
        }
    }
    Ok(work)
}

/// Writes so many MiB to a partition.
///
/// # Errors
/// A record cannot be written.
pub async fn fill(client: &ClientConfig, topic: &str, partition: u32, megabytes: usize) -> Result<(), String> {
    let producer = Producer::new(ProducerConfig::with_client(client.clone()));
    for _ in 0..megabytes * 4 {
        let record = ProducerRecord::new(Arc::<str>::from(topic), vec![b'f'; 256 * 1_024 - 200]).partition(partition);
        let sent = producer.send(record).await.map_err(|error| error.to_string())?;
        sent.await.map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// Reads until all expected records were found. Returns the numbers of all records.
///
/// # Errors
/// The consumer fails, or reads a record that the test did not write.
pub async fn read_all(client: &ClientConfig, expected: &BTreeSet<u64>) -> Result<BTreeSet<u64>, String> {
    let mut consumer = Consumer::new(ConsumerConfig::with_client(client.clone()));
    consumer.assign(TOPIC, None, Start::Earliest).await.map_err(|error| error.to_string())?;
    let mut missing = expected.clone();
    let mut found = BTreeSet::new();
    while !missing.is_empty() {
        let Ok(record) = tokio::time::timeout(PATIENCE, consumer.recv()).await else { break };
        let record = record.map_err(|error| error.to_string())?;
        let number = record.value.as_ref().and_then(|value| value.get(..8)?.try_into().ok()).map(u64::from_be_bytes);
        let number = number.ok_or("a record that is none of ours")?;
        missing.remove(&number);
        found.insert(number);
    }
    Ok(found)
}
