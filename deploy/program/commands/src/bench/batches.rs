//! Produces batches that are built in advance, so that the client costs almost nothing. There are no retries: an error ends the run.

use super::error::BenchError;
use super::load::{Load, Pace};
use super::meter::{Meter, Window, measure};
use super::pacer::PolledPacer;
use super::run::{Run, SEAWALL};
use super::target::{Target, runtime, wait_for};
use super::topic::{Topic, with_topic};
use bytes::Bytes;
use futures_util::stream::{BoxStream, SelectAll, StreamExt};
use futures_util::{TryFutureExt, TryStreamExt};
use protocol::batch::{BatchBuilder, BatchError, Compression, Limits};
use protocol::error::ApiError;
use protocol::rpc::convert::{from_status, uuid_bytes};
use protocol::rpc::pb::data::v1::{ProduceRequest, ProduceResponse};
use std::collections::BTreeMap;
use std::time::{Instant, SystemTime, UNIX_EPOCH};
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use transport::bulk::{self, PRODUCE};
use transport::limits::PRODUCE_MESSAGE_BYTES_MAX;

/// Builds a batch of up to `batch_bytes` from records with values of `record_bytes`. Also returns the number of records, which is at least 1.
pub(super) fn build(batch_bytes: usize, record_bytes: usize) -> Result<(Bytes, u64), BenchError> {
    let limits = Limits::with_max_batch_bytes(batch_bytes.max(record_bytes + 1024));
    let mut batch = BatchBuilder::with_limits(Compression::None, limits);
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |now| now.as_millis() as i64);
    let value: Vec<u8> = (0..record_bytes).map(|at| (at % 251) as u8).collect();
    let least = BatchBuilder::record_len_bound(None, Some(&value), &[]);
    let refused = |error: BatchError| BenchError::Other(error.to_string());
    while batch.is_empty() || batch.uncompressed_len() + least <= batch_bytes {
        batch.push(now, None, Some(&value), &[]).map_err(refused)?;
    }
    let records = batch.len() as u64;
    Ok((Bytes::from(batch.build().map_err(refused)?), records))
}

/// Produces the batch to a new topic for the window, and measures it.
pub(super) fn run(target: &Target, load: &Load, batch: &Bytes, pace: Pace, window: Window) -> Result<Run, BenchError> {
    let runtime = runtime()?;
    with_topic(&runtime, target, load, |topic| {
        measure(SEAWALL, &target.processes, window, |meter| {
            meter.unless_stopped(wait_for(&runtime, async {
                let mut streams = Streams::open(target, topic, batch).await?;
                match pace {
                    Pace::Full => streams.keep_in_flight(load, meter).await,
                    Pace::PerSecond(rate) => streams.keep_pace(load, rate, meter).await,
                }
            }))
        })
    })
}

/// The requests of a partition.
struct Partition {
    request: ProduceRequest,
    to: mpsc::UnboundedSender<ProduceRequest>,
}

/// Produce streams to the leaders of all partitions.
pub(super) struct Streams {
    partitions: Vec<Partition>,
    answers: SelectAll<BoxStream<'static, Result<ProduceResponse, ApiError>>>,
    batch_bytes: u64,
}

impl Streams {
    /// Connects to the leader of each partition.
    pub(super) async fn open(target: &Target, topic: &Topic, batch: &Bytes) -> Result<Self, BenchError> {
        let mut brokers: BTreeMap<u32, mpsc::UnboundedSender<ProduceRequest>> = BTreeMap::new();
        let mut answers = SelectAll::new();
        let mut partitions = Vec::new();
        for partition in 0..topic.partitions {
            let leader = topic.leader(partition)?;
            let to = match brokers.get(&leader.broker) {
                Some(to) => to.clone(),
                None => {
                    let channel = target.connect(&leader.address).await?;
                    let (to, requests) = mpsc::unbounded_channel();
                    // The broker may answer only after the first request, so this does not wait for it.
                    let requests = UnboundedReceiverStream::new(requests);
                    let call = bulk::call(channel, PRODUCE, requests, PRODUCE_MESSAGE_BYTES_MAX).try_flatten_stream();
                    answers.push(call.map_err(|status| from_status(&status)).boxed());
                    brokers.insert(leader.broker, to.clone());
                    to
                }
            };
            let request = ProduceRequest {
                topic_id: uuid_bytes(leader.topic_id),
                partition,
                leader_epoch: leader.epoch.into(),
                acks: -1,
                timeout_ms: crate::limits::BENCH_PATIENCE.as_millis() as u32,
                batch: batch.clone(),
                ..ProduceRequest::default()
            };
            partitions.push(Partition { request, to });
        }
        Ok(Self { partitions, answers, batch_bytes: batch.len() as u64 })
    }

    /// Sends a batch; the partitions take turns.
    pub(super) fn send(&self, correlation: u64) -> Result<(), BenchError> {
        let partition = &self.partitions[correlation as usize % self.partitions.len()];
        let request = ProduceRequest { correlation, ..partition.request.clone() };
        partition.to.send(request).map_err(|_| BenchError::Other("a broker ended its stream".to_owned()))
    }

    /// Waits for the next acknowledgement, and returns the `correlation` of its batch.
    pub(super) async fn acknowledged(&mut self) -> Result<u64, BenchError> {
        let refused = |error: ApiError| BenchError::Other(format!("produce: {error}"));
        let answer = self.answers.next().await;
        let answer = answer.ok_or_else(|| BenchError::Other("every broker ended its stream".to_owned()))?;
        let answer = answer.map_err(refused)?;
        match answer.error {
            Some(error) => Err(refused(error.into())),
            None => Ok(answer.correlation),
        }
    }

    /// Sends a new batch for each acknowledged one.
    async fn keep_in_flight(&mut self, load: &Load, meter: &Meter) -> Result<(), BenchError> {
        let mut sent = vec![Instant::now(); load.in_flight];
        for slot in 0..load.in_flight {
            self.send(slot as u64)?;
        }
        let mut in_flight = load.in_flight;
        while in_flight > 0 {
            let slot = self.acknowledged().await?;
            let since = &mut sent[slot as usize];
            meter.acknowledged(load.records, self.batch_bytes, since.elapsed());
            if meter.is_stopped() {
                in_flight -= 1;
            } else {
                *since = Instant::now();
                self.send(slot)?;
            }
        }
        Ok(())
    }

    /// Writes once to each partition, because the first write creates its files. Large batches reach only the first partitions.
    async fn create_logs(&mut self) -> Result<(), BenchError> {
        const BYTES_MAX: u64 = 16 << 20;
        let count = (self.partitions.len() as u64).min(BYTES_MAX / self.batch_bytes);
        (0..count).try_for_each(|partition| self.send(partition))?;
        for _ in 0..count {
            self.acknowledged().await?;
        }
        Ok(())
    }

    /// Sends batches at a fixed rate. Latency counts from the planned time.
    async fn keep_pace(&mut self, load: &Load, rate: u32, meter: &Meter) -> Result<(), BenchError> {
        self.create_logs().await?;
        let mut pacer = PolledPacer::start(rate).map_err(BenchError::io("a timer"))?;
        let plan = pacer.plan;
        let (mut planned, mut acknowledged) = (0, 0);
        while !meter.is_stopped() || acknowledged < planned {
            tokio::select! {
                biased;
                number = self.acknowledged(), if acknowledged < planned => {
                    acknowledged += 1;
                    meter.acknowledged(load.records, self.batch_bytes, plan.since(number?));
                }
                due = pacer.wait(), if !meter.is_stopped() => {
                    for _ in 0..due.map_err(BenchError::io("a timer"))? {
                        self.send(planned)?;
                        planned += 1;
                    }
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::batch::{Origin, check};

    #[test]
    fn a_batch_has_the_given_size_and_is_valid() {
        for (batch_bytes, record_bytes) in [(1 << 20, 1024), (64 << 10, 1024), (1024, 100), (1, 1024)] {
            let (batch, records) = build(batch_bytes, record_bytes).expect("it fits");
            check(&batch, &Limits::default(), Origin::Client).expect("a valid batch");
            assert!(batch.len() <= batch_bytes.max(record_bytes + 100), "{} of {batch_bytes}", batch.len());
            assert!(batch.len() + 2 * record_bytes > batch_bytes && records > 0);
        }
    }
}
