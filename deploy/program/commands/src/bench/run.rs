//! The figures of a run, the medians of several runs, and whether a run counts. Pure.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use super::load::{Flush, Load};
use super::usage::{Cost, Usage};
use crate::output;
use serde::Serialize;

/// Name of the cluster in results.
pub(super) const SEAWALL: &str = "seawall";

/// Name of the ideal pipeline in results.
pub(super) const IDEAL: &str = "ideal";

/// Largest share of the machine's processor time that others may use.
const OTHERS_MAX: f64 = 0.10;

/// How much more processor time the ideal pipeline may use than expected.
const TOLERANCE: f64 = 1.3;

/// The expected processor time is only known for batches of at least this size.
const EXPECTED_COST_BATCH_MIN: usize = 1_000_000;

const MEGA: f64 = 1e6;
const GIGA: f64 = 1e9;

/// Latency of acknowledgements, in milliseconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
pub(super) struct Latency {
    /// Number of samples.
    pub(super) count: usize,
    pub(super) p50_ms: f64,
    pub(super) p99_ms: f64,
    pub(super) p999_ms: f64,
}

impl Latency {
    /// From times in microseconds. They get sorted.
    pub(super) fn of(micros: &mut [u32]) -> Self {
        micros.sort_unstable();
        let rank = |per_mille: usize| {
            let at = (micros.len() * per_mille).div_ceil(1000).max(1) - 1;
            micros.get(at).map_or(0.0, |micros| f64::from(*micros) / 1000.0)
        };
        Self { count: micros.len(), p50_ms: rank(500), p99_ms: rank(990), p999_ms: rank(999) }
    }
}

/// The figures of a run, or the medians of several runs.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(super) struct Run {
    pub(super) system: String,
    pub(super) seconds: f64,
    /// Acknowledged data.
    pub(super) bytes: u64,
    /// Acknowledged records.
    pub(super) records: u64,
    /// In 10^6 bytes.
    pub(super) mb_per_second: f64,
    pub(super) records_per_second: f64,
    /// Time until a batch was acknowledged since it was sent, or since its planned time if there is a fixed rate.
    pub(super) latency: Latency,
    /// Processor time of all processes with the client, per 10^9 bytes of data.
    pub(super) cpu_seconds_per_gb: f64,
    pub(super) cpu_micros_per_record: f64,
    /// Bytes written to disk per byte of data. The kernel counts whole pages.
    pub(super) written_per_byte: f64,
    /// Share of the machine's processor time that others used, from 0 to 1.
    pub(super) others: f64,
    pub(super) processes: Vec<Cost>,
}

impl Run {
    pub(super) fn new(system: &str, used: Usage, records: u64, bytes: u64, latency: Latency) -> Self {
        let cpu: f64 = used.processes.iter().map(|cost| cost.cpu_seconds).sum();
        let written: u64 = used.processes.iter().map(|cost| cost.written_bytes).sum();
        let payload = (bytes as f64).max(1.0);
        Self {
            system: system.to_owned(),
            seconds: used.seconds,
            bytes,
            records,
            mb_per_second: bytes as f64 / MEGA / used.seconds,
            records_per_second: records as f64 / used.seconds,
            latency,
            cpu_seconds_per_gb: cpu * GIGA / payload,
            cpu_micros_per_record: cpu * MEGA / (records as f64).max(1.0),
            written_per_byte: written as f64 / payload,
            others: used.others,
            processes: used.processes,
        }
    }

    /// Processor time of the processes whose name has this prefix, in seconds.
    pub(super) fn cpu_seconds(&self, prefix: &str) -> f64 {
        let those = self.processes.iter().filter(|cost| cost.name.starts_with(prefix));
        those.map(|cost| cost.cpu_seconds).sum()
    }

    /// The most important figures in one line.
    pub(super) fn line(&self) -> String {
        let Latency { p50_ms, p99_ms, .. } = self.latency;
        let (system, mb, records, cpu) =
            (&self.system, self.mb_per_second, self.records_per_second, self.cpu_seconds_per_gb);
        format!(
            "{system} {mb:.0} MB/s, {records:.0} records/s, p50 {p50_ms:.2} ms, p99 {p99_ms:.2} ms, {cpu:.2} CPU s/GB"
        )
    }

    /// The median of each figure; None if there are no runs.
    pub(super) fn median(runs: &[Run]) -> Option<Run> {
        let first = runs.first()?;
        let of = |figure: &dyn Fn(&Run) -> f64| median(runs.iter().map(figure).collect());
        let whole = |figure: &dyn Fn(&Run) -> u64| of(&|run| figure(run) as f64).round() as u64;
        let processes = first.processes.iter().enumerate().map(|(at, cost)| Cost {
            name: cost.name.clone(),
            cpu_seconds: of(&|run| run.processes.get(at).map_or(0.0, |cost| cost.cpu_seconds)),
            written_bytes: whole(&|run| run.processes.get(at).map_or(0, |cost| cost.written_bytes)),
        });
        let processes = processes.collect();
        Some(Run {
            system: first.system.clone(),
            seconds: of(&|run| run.seconds),
            bytes: whole(&|run| run.bytes),
            records: whole(&|run| run.records),
            mb_per_second: of(&|run| run.mb_per_second),
            records_per_second: of(&|run| run.records_per_second),
            latency: Latency {
                count: whole(&|run| run.latency.count as u64) as usize,
                p50_ms: of(&|run| run.latency.p50_ms),
                p99_ms: of(&|run| run.latency.p99_ms),
                p999_ms: of(&|run| run.latency.p999_ms),
            },
            cpu_seconds_per_gb: of(&|run| run.cpu_seconds_per_gb),
            cpu_micros_per_record: of(&|run| run.cpu_micros_per_record),
            written_per_byte: of(&|run| run.written_per_byte),
            others: of(&|run| run.others),
            processes,
        })
    }

    /// Whether others used too much of the machine.
    pub(super) fn is_disturbed(&self) -> bool {
        self.others > OTHERS_MAX
    }

    /// Why the run does not count; empty if it does.
    pub(super) fn why_void(&self, load: &Load) -> Vec<String> {
        let (others, limit, system) = (self.others * 100.0, OTHERS_MAX * 100.0, &self.system);
        let busy =
            || format!("other processes used {others:.0} % of the machine during {system}, allowed: {limit:.0} %");
        self.is_disturbed().then(busy).into_iter().chain(self.why_slow(load)).collect()
    }

    /// Why the machine is too slow, if this is a run of the ideal pipeline.
    pub(super) fn why_slow(&self, load: &Load) -> Option<String> {
        // With batches of 1 MiB, in seconds per 10^9 bytes.
        let expected = match load.flush {
            Flush::Os => 1.7,
            Flush::Sync => 1.8,
        };
        let (cost, limit) = (self.cpu_seconds_per_gb, expected * TOLERANCE);
        let known = self.system == IDEAL && load.batch_bytes >= EXPECTED_COST_BATCH_MIN;
        (known && cost > limit)
            .then(|| format!("the ideal pipeline took {cost:.2} CPU s/GB, allowed: {limit:.2} ({})", load.flush.name()))
    }
}

/// The median; 0 if there are no values.
pub(super) fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    let middle = values.len() / 2;
    match values.len() {
        0 => 0.0,
        odd if odd % 2 == 1 => values[middle],
        _ => f64::midpoint(values[middle - 1], values[middle]),
    }
}

/// A table of runs, and the processor time of each process.
pub(super) fn table(runs: &[Run]) -> String {
    let head =
        ["SYSTEM", "MB/s", "RECORDS/s", "P50 ms", "P99 ms", "P99.9 ms", "CPU s/GB", "us/RECORD", "WRITTEN/B", "OTHERS"];
    let row = |run: &Run| {
        [
            run.system.clone(),
            format!("{:.1}", run.mb_per_second),
            format!("{:.0}", run.records_per_second),
            format!("{:.2}", run.latency.p50_ms),
            format!("{:.2}", run.latency.p99_ms),
            format!("{:.2}", run.latency.p999_ms),
            format!("{:.2}", run.cpu_seconds_per_gb),
            format!("{:.1}", run.cpu_micros_per_record),
            format!("{:.2}", run.written_per_byte),
            format!("{:.0} %", run.others * 100.0),
        ]
    };
    let mut text = output::table(&head, runs.iter().map(row));
    for run in runs.iter().filter(|run| run.processes.len() > 1) {
        let total: f64 = run.processes.iter().map(|cost| cost.cpu_seconds).sum();
        let share = |cost: &Cost| cost.cpu_seconds / total.max(f64::MIN_POSITIVE) * run.cpu_seconds_per_gb;
        let each: Vec<String> = run.processes.iter().map(|c| format!("{} {:.2}", c.name, share(c))).collect();
        text.push_str(&format!("\n{}, CPU s/GB: {}", run.system, each.join(", ")));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(system: &str, cpu: f64, bytes: u64, others: f64) -> Run {
        let cost = |name: &str, cpu_seconds| Cost { name: name.to_owned(), cpu_seconds, written_bytes: 3 * bytes / 2 };
        let used = Usage { seconds: 2.0, processes: vec![cost("client", 1.0), cost("broker-1", cpu)], others };
        Run::new(system, used, 10, bytes, Latency::of(&mut [3000, 1000, 2000]))
    }

    #[test]
    fn figures_are_calculated_per_second_and_per_byte() {
        let run = run(SEAWALL, 3.0, 2_000_000_000, 0.0);
        assert_eq!((run.mb_per_second, run.records_per_second), (1000.0, 5.0));
        assert_eq!((run.cpu_seconds_per_gb, run.written_per_byte), (2.0, 3.0));
        assert_eq!((run.cpu_seconds("broker"), run.latency.p50_ms, run.latency.p999_ms), (3.0, 2.0, 3.0));
        assert!(table(&[run]).contains("broker-1 1.50"));
        assert_eq!(Latency::of(&mut []), Latency::default(), "without samples");
    }

    #[test]
    fn the_median_is_taken_for_each_figure() {
        let runs = [(5.0, 1_000_000_000), (1.0, 4_000_000_000), (3.0, 2_000_000_000)];
        let median = Run::median(&runs.map(|(cpu, bytes)| run(SEAWALL, cpu, bytes, 0.0))).expect("there are three");
        assert_eq!((median.mb_per_second, median.cpu_seconds("broker")), (1000.0, 3.0));
        assert_eq!(Run::median(&[]), None);
        assert_eq!(super::median(vec![4.0, 1.0, 2.0, 3.0]), 2.5);
    }

    #[test]
    fn runs_on_a_busy_or_slow_machine_do_not_count() {
        let run = |system, cpu_seconds: f64, others| run(system, cpu_seconds - 1.0, 1_000_000_000, others);
        let load = Load { batch_bytes: 1 << 20, ..Load::default() };
        assert!(run(IDEAL, 2.2, 0.09).why_void(&load).is_empty());
        assert_eq!(run(IDEAL, 2.3, 0.11).why_void(&load).len(), 2);
        assert!(run(SEAWALL, 9.0, 0.0).why_void(&load).is_empty(), "the cluster may use more");
        let small = Load { batch_bytes: 1 << 16, ..load };
        assert!(run(IDEAL, 9.0, 0.0).why_void(&small).is_empty(), "the expected time of small batches is unknown");
    }
}
