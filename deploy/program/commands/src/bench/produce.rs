//! `seawall bench produce`: runs a load on the cluster and on the ideal pipeline in turns, under the same conditions.

use super::error::BenchError;
use super::ideal::Ideal;
use super::load::{Flush, Load, Pace, size};
use super::memory::Memory;
use super::meter::Window;
use super::report::{Length, Report, System};
use super::target::Target;
use super::{batches, records};
use crate::dev::discovery::ClusterDir;
use crate::limits;
use clap::{Args, value_parser};
use std::path::Path;

/// Largest `max.message.bytes` of a topic.
const BATCH_MAX: u64 = 16 << 20;

#[derive(Debug, Args)]
pub(super) struct ProduceArgs {
    #[command(flatten)]
    pub(super) dir: ClusterDir,
    /// When a batch is acknowledged: once all replicas have it in the page cache (os) or on disk (sync)
    #[arg(long, value_enum, default_value_t, hide_possible_values = true)]
    flush: Flush,
    /// Size of a batch
    #[arg(long, value_parser = size(1..=BATCH_MAX), default_value = "1MiB", value_name = "SIZE")]
    batch: u64,
    /// Size of the value of a record
    #[arg(long, value_parser = size(1..=BATCH_MAX / 2), default_value = "1KiB", value_name = "SIZE")]
    record: u64,
    /// Number of batches in flight, for all partitions
    #[arg(long, default_value_t = 8, value_name = "N", value_parser = value_parser!(u32).range(1..=4096))]
    in_flight: u32,
    /// Number of partitions
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = value_parser!(u32).range(1..=10_000))]
    partitions: u32,
    /// Send this many batches a second. Latency is measured from the time at which each was due
    #[arg(long, value_name = "PER_SECOND", conflicts_with = "single",
        value_parser = value_parser!(u32).range(1..=100_000))]
    rate: Option<u32>,
    /// Send single records through the client's producer; --in-flight then counts for each partition
    #[arg(long)]
    single: bool,
    #[command(flatten)]
    length: Length,
    /// Do not run the ideal pipeline
    #[arg(long)]
    no_ideal: bool,
    /// Let the ideal pipeline write new files, as the cluster does, instead of overwriting existing ones
    #[arg(long)]
    fresh_files: bool,
}

impl ProduceArgs {
    /// The load, and the systems that run it: the cluster, and the ideal pipeline if it is wanted. The ideal pipeline cannot send single
    /// records.
    pub(super) fn systems<'a>(
        &self,
        target: &'a Target,
        memory: &'a Memory,
        ideal: Option<&'a Ideal>,
    ) -> Result<(Load, Vec<System<'a>>), BenchError> {
        let (batch_bytes, record_bytes, single) = (self.batch as usize, self.record as usize, self.single);
        let (batch, records) = batches::build(batch_bytes, record_bytes)?;
        let load = Load {
            flush: self.flush,
            batch_bytes: if single { batch_bytes } else { batch.len() },
            records,
            in_flight: self.in_flight as usize,
            partitions: self.partitions,
        };
        let pace = self.rate.map_or(Pace::Full, Pace::PerSecond);
        let fill_memory = move |window: Window| {
            // Preparing the machine's memory is only worth its time for runs that write a lot.
            if pace != Pace::Full || window.bytes < limits::BENCH_MUCH_BYTES { Ok(()) } else { memory.fill() }
        };
        let mut systems: Vec<System<'a>> = vec![Box::new(move |window: Window| {
            fill_memory(window)?;
            if single {
                return records::run(target, &load, record_bytes, window);
            }
            batches::run(target, &load, &batch, pace, window)
        })];
        if let Some(ideal) = ideal.filter(|_| !single) {
            systems.push(Box::new(move |window: Window| {
                fill_memory(window)?;
                ideal.run(&load, pace, window)
            }));
        }
        Ok((load, systems))
    }
}

pub(super) fn run(target: &Target, folder: &Path, args: &ProduceArgs) -> Result<Report, BenchError> {
    let wants_ideal = !args.no_ideal && !args.single;
    let ideal = wants_ideal.then(|| Ideal::prepare(folder, args.length.ideal_files, args.fresh_files)).transpose()?;
    let memory = Memory::new(folder)?;
    let (load, systems) = args.systems(target, &memory, ideal.as_ref())?;
    Report::of(&args.length, Some(load), &systems)
}
