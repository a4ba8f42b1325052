//! `seawall bench consume`: reads a topic repeatedly from its beginning, from the page cache of the brokers. The client only reads the
//! headers of batches, so that it costs little.

use super::batches::{self, Streams};
use super::error::BenchError;
use super::load::{Load, size};
use super::memory::write_back;
use super::meter::{Meter, Window, measure};
use super::report::Length;
use super::run::{Run, SEAWALL};
use super::target::{Target, runtime, wait_for};
use super::topic::{Topic, with_topic};
use crate::dev::discovery::ClusterDir;
use bytes::Bytes;
use clap::{Args, value_parser};
use futures_util::future::try_join_all;
use protocol::batch::{BatchError, Header};
use protocol::error::ApiError;
use protocol::rpc::convert::{from_status, uuid_bytes};
use protocol::rpc::pb::data::v1::{FetchPartition, FetchRequest};
use std::time::Instant;
use transport::channel::data_client;

#[derive(Debug, Args)]
pub(super) struct ConsumeArgs {
    #[command(flatten)]
    pub(super) dir: ClusterDir,
    /// Amount of data in the topic
    #[arg(long, value_parser = size(0..=u64::MAX), default_value = "512MiB", value_name = "SIZE")]
    written: u64,
    /// Size of a batch
    #[arg(long, value_parser = size(1..=1 << 20), default_value = "1MiB", value_name = "SIZE")]
    batch: u64,
    /// Size of a record's value
    #[arg(long, value_parser = size(1..=1 << 19), default_value = "1KiB", value_name = "SIZE")]
    record: u64,
    /// Largest answer to a fetch
    #[arg(long, value_parser = size(1..=16 << 20), default_value = "8MiB", value_name = "SIZE")]
    fetch: u64,
    /// Number of partitions; each is read with one request at a time
    #[arg(long, default_value_t = 3, value_name = "N", value_parser = value_parser!(u32).range(1..=10_000))]
    partitions: u32,
    #[command(flatten)]
    pub(super) length: Length,
}

/// Number of unacknowledged batches while the topic is filled.
const FILL_IN_FLIGHT: u64 = 8;

/// Fills a new topic, reads it for the window, and measures the reading.
pub(super) fn run(target: &Target, args: &ConsumeArgs, window: Window) -> Result<Run, BenchError> {
    let (batch, records) = batches::build(args.batch as usize, args.record as usize)?;
    let load = Load { partitions: args.partitions, batch_bytes: batch.len(), ..Load::default() };
    let each = (args.written / batch.len() as u64).div_ceil(args.partitions.into()).max(1);
    let runtime = runtime()?;
    with_topic(&runtime, target, &load, |topic| {
        wait_for(&runtime, fill(target, topic, &batch, each * u64::from(args.partitions)))?;
        write_back();
        measure(SEAWALL, &target.processes, window, |meter| {
            let readers = (0..args.partitions).map(|at| read(target, topic, at, args.fetch, each * records, meter));
            meter.unless_stopped(wait_for(&runtime, try_join_all(readers)).map(drop))
        })
    })
}

/// Writes this many batches; the partitions take turns.
async fn fill(target: &Target, topic: &Topic, batch: &Bytes, batches: u64) -> Result<(), BenchError> {
    let mut streams = Streams::open(target, topic, batch).await?;
    for number in 0..batches {
        if number >= FILL_IN_FLIGHT {
            streams.acknowledged().await?;
        }
        streams.send(number)?;
    }
    for _ in 0..batches.min(FILL_IN_FLIGHT) {
        streams.acknowledged().await?;
    }
    Ok(())
}

/// Reads a partition from its leader up to the offset `end`, again and again.
async fn read(
    target: &Target,
    topic: &Topic,
    partition: u32,
    fetch: u64,
    end: u64,
    meter: &Meter,
) -> Result<(), BenchError> {
    let leader = topic.leader(partition)?;
    let mut client = data_client(target.connect(&leader.address).await?);
    let max_bytes = u32::try_from(fetch).unwrap_or(u32::MAX);
    let refused = |error: ApiError| BenchError::Other(format!("fetch: {error}"));
    let mut offset = 0;
    while !meter.is_stopped() {
        let begin = Instant::now();
        let wanted = FetchPartition {
            topic_id: uuid_bytes(leader.topic_id),
            partition,
            offset,
            max_bytes,
            leader_epoch: leader.epoch.into(),
            last_fetched_epoch: -1,
        };
        let request = FetchRequest { min_bytes: 1, max_bytes, partitions: vec![wanted], ..FetchRequest::default() };
        let answer = client.fetch(request).await.map_err(|status| refused(from_status(&status)))?;
        let fetched = answer.into_inner().partitions.into_iter().next();
        let fetched = fetched.ok_or_else(|| BenchError::Other("the answer has no partition".to_owned()))?;
        if let Some(error) = fetched.error {
            return Err(refused(error.into()));
        }
        let next = next_offset(&fetched.batches).map_err(|error| BenchError::Other(error.to_string()))?;
        let Some(next) = next.filter(|next| *next > offset) else {
            return Err(BenchError::Other(format!("no records at offset {offset}, although the log ends at {end}")));
        };
        meter.acknowledged(next - offset, fetched.batches.len() as u64, begin.elapsed());
        offset = if next >= end { 0 } else { next };
    }
    Ok(())
}

/// The offset after the last complete batch; None if there is none.
fn next_offset(mut bytes: &[u8]) -> Result<Option<u64>, BatchError> {
    let mut next = None;
    while bytes.len() >= Header::LEN {
        let header = Header::parse(bytes)?;
        let Some(rest) = bytes.get(header.total_len()..) else { break };
        next = Some(header.next_offset());
        bytes = rest;
    }
    Ok(next)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_offset_follows_the_last_complete_batch() {
        let (batch, records) = batches::build(4096, 100).expect("it fits");
        let mut second = batch.to_vec();
        protocol::batch::stamp(&mut second, records, 1);
        let both = [batch.to_vec(), second].concat();
        assert_eq!(next_offset(&both), Ok(Some(2 * records)));
        assert_eq!(next_offset(&both[..both.len() - 1]), Ok(Some(records)));
        assert_eq!(next_offset(&[]), Ok(None));
    }
}
