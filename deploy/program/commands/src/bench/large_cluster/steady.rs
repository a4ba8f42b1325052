//! Measures what the controller does while nothing fails: heartbeats, background work, and the scans of all partitions.

use super::figures::{Figures, milliseconds};
use super::simulation::Simulation;
use crate::bench::error::BenchError;
use crate::bench::usage::cpu_time;
use controller::decide::balance::{self, Plan, Snapshot};
use controller::decide::health;
use controller::decide::limits::PREFERRED_HOLD_MS;
use controller::decide::survival::foresight;
use protocol::metadata::record::BrokerRef;
use protocol::vitals::Load;
use std::hint::black_box;
use std::time::Duration;

/// Long enough for every periodic check to run several times.
const MEASURED_SECONDS: u32 = 30;

/// The load of every replica, so the balancer finds nothing to move.
const LOAD: Load = Load { size_bytes: 100 << 20, in_bytes_per_second: 10_000, out_bytes_per_second: 10_000 };

pub(super) fn measure(cluster: &mut Simulation, figures: &mut Figures<'_>) -> Result<(), BenchError> {
    let recording = report_loads(cluster);
    // Until then the controller treats the brokers as new, and skips some of its work.
    cluster.pass(PREFERRED_HOLD_MS)?;
    cluster.take_tally();
    cluster.pass(u64::from(MEASURED_SECONDS) * 1000)?;
    let tally = cluster.take_tally();
    figures.add("heartbeats", tally.heartbeats as f64 / f64::from(MEASURED_SECONDS), "a second");
    figures.add("answering them", milliseconds(tally.answering / MEASURED_SECONDS), "ms a second");
    figures.add("background work", milliseconds(tally.deciding / MEASURED_SECONDS), "ms a second");
    figures.longest_step(&tally, cluster.timers());
    figures.time("recording every replica's load", recording);
    Ok(())
}

/// Has each broker report all its replicas, and returns the time that the controller took to record that.
fn report_loads(cluster: &mut Simulation) -> Duration {
    let mut total = Duration::ZERO;
    for broker in cluster.image.brokers.iter() {
        let from = BrokerRef { broker: broker.id, epoch: broker.epoch };
        let loads: Vec<_> = cluster.image.topics.replicas_on(broker.id).map(|at| (at, LOAD)).collect();
        total += cpu_time(|| cluster.sessions.on_loads(&cluster.image, from, loads)).1;
    }
    total
}

/// A controller runs these on threads of their own, so they delay no heartbeat.
pub(super) fn measure_scans(cluster: &Simulation, figures: &mut Figures<'_>) {
    let (image, sessions, now) = (&cluster.image, &cluster.sessions, cluster.now());
    figures.time("health", cpu_time(|| black_box(health::problems(image))).1);
    let plan = || balance::plan(image, &Snapshot::take(image, sessions, now.mono), &Plan::default());
    figures.time("the balancer's plan", cpu_time(|| black_box(plan())).1);
    let forecast = || foresight::foresee(image, sessions, now, super::FIRST_DATA_CENTRE);
    figures.time("forecast for one data centre", cpu_time(|| black_box(forecast())).1);
}
