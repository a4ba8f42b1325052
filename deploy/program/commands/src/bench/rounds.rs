//! `seawall bench rounds`: writes a small record to each of many partitions, and measures how long it takes until all are acknowledged.
//! With syncs, this shows whether partitions share them.

use super::batches::{self, Streams};
use super::error::BenchError;
use super::load::{Flush, Load, size};
use super::meter::{Window, measure};
use super::report::Length;
use super::run::{Run, SEAWALL};
use super::target::{Target, runtime, wait_for};
use super::topic::with_topic;
use crate::dev::discovery::ClusterDir;
use clap::{Args, value_parser};
use std::time::Instant;

#[derive(Debug, Args)]
pub(super) struct RoundsArgs {
    #[command(flatten)]
    pub(super) dir: ClusterDir,
    /// When a record is acknowledged: once all replicas have it in the page cache (os) or on disk (sync)
    #[arg(long, value_enum, default_value_t = Flush::Sync, hide_possible_values = true)]
    flush: Flush,
    /// Number of partitions
    #[arg(long, default_value_t = 500, value_name = "N", value_parser = value_parser!(u32).range(1..=10_000))]
    partitions: u32,
    /// Size of the value of a record
    #[arg(long, value_parser = size(1..=1 << 19), default_value = "1KiB", value_name = "SIZE")]
    record: u64,
    #[command(flatten)]
    pub(super) length: Length,
}

/// Measures one round after the other for the window. Latency is that of a whole round.
pub(super) fn run(target: &Target, args: &RoundsArgs, window: Window) -> Result<Run, BenchError> {
    let (batch, _) = batches::build(1, args.record as usize)?;
    let load = Load { partitions: args.partitions, flush: args.flush, batch_bytes: batch.len(), ..Load::default() };
    let runtime = runtime()?;
    with_topic(&runtime, target, &load, |topic| {
        measure(SEAWALL, &target.processes, window, |meter| {
            meter.unless_stopped(wait_for(&runtime, async {
                let mut streams = Streams::open(target, topic, &batch).await?;
                let count = u64::from(args.partitions);
                while !meter.is_stopped() {
                    let begin = Instant::now();
                    (0..count).try_for_each(|partition| streams.send(partition))?;
                    for _ in 0..count {
                        streams.acknowledged().await?;
                    }
                    meter.acknowledged(count, count * batch.len() as u64, begin.elapsed());
                }
                Ok(())
            }))
        })
    })
}
