//! Throughput and latency over time, as the plots show them.

use crate::limits::{POINTS_MAX, STEP_MIN};
use crate::recording::Workload;
use crate::units::Seconds;
use serde::Serialize;
use std::time::Duration;

/// Each list has one entry for each step since the workload began. A record counts when it is acknowledged.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Series {
    #[serde(rename = "step_seconds")]
    pub step: Seconds,
    pub records_per_second: Vec<u64>,
    /// None where nothing was acknowledged.
    pub median_latency_ms: Vec<Option<f64>>,
    pub highest_latency_ms: Vec<Option<f64>>,
}

impl Series {
    pub(crate) fn new(workload: &Workload) -> Self {
        let acks = || workload.partitions.iter().flat_map(|log| &log.acks);
        let end = acks().map(|ack| ack.acked).max().unwrap_or_default().max(workload.stopped);
        let multiple = (end / POINTS_MAX).as_micros() / STEP_MIN.as_micros() + 1;
        let step = STEP_MIN.saturating_mul(u32::try_from(multiple).unwrap_or(u32::MAX));
        let index = |at: Duration| (at.as_micros() / step.as_micros()) as usize;
        // The last step is left out, because it is not whole and would look like a drop.
        let mut steps = vec![Vec::new(); index(end)];
        for ack in acks() {
            if let Some(latencies) = steps.get_mut(index(ack.acked)) {
                latencies.push(ack.acked.saturating_sub(ack.sent));
            }
        }
        steps.iter_mut().for_each(|latencies| latencies.sort_unstable());
        let ms = |latency: &Duration| latency.as_micros() as f64 / 1_000.0;
        Self {
            step: Seconds(step),
            records_per_second: steps.iter().map(|all| (all.len() as u128 * 1_000 / step.as_millis()) as u64).collect(),
            median_latency_ms: steps.iter().map(|all| all.get(all.len() / 2).map(ms)).collect(),
            highest_latency_ms: steps.iter().map(|all| all.last().map(ms)).collect(),
        }
    }
}
