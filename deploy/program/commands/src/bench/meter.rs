//! Measures a running load for a certain time, after it has warmed up: what is acknowledged, and what the processes use.

use super::error::BenchError;
use super::run::{Latency, Run};
use super::usage::{self, Process};
use crate::limits;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Shared by the load, which counts acknowledgements, and the thread that measures.
#[derive(Debug, Default)]
pub(super) struct Meter {
    counting: AtomicBool,
    stopped: AtomicBool,
    /// Acknowledged records and bytes.
    counts: Mutex<(u64, u64)>,
    micros: Mutex<Vec<u32>>,
    failure: Mutex<Option<String>>,
}

/// How long a load is measured.
#[derive(Debug, Clone, Copy)]
pub(super) struct Window {
    pub(super) warm_up: Duration,
    /// Longest time of the measurement.
    pub(super) length: Duration,
    /// The measurement ends early once this many bytes have been acknowledged.
    pub(super) bytes: u64,
}

/// Runs `load` in a thread of its own, measures it, and ends it.
pub(super) fn measure(
    system: &str,
    processes: &[Process],
    window: Window,
    load: impl FnOnce(&Arc<Meter>) -> Result<(), BenchError> + Send,
) -> Result<Run, BenchError> {
    let meter = Arc::new(Meter::default());
    std::thread::scope(|scope| {
        let load = scope.spawn(|| load(&meter).inspect_err(|error| meter.fail(error)));
        let measured = meter.measure(system, processes, window);
        meter.stop();
        let end = load.join().unwrap_or_else(|_| Err(BenchError::Other("the load panicked".to_owned())));
        measured.and_then(|run| end.map(|()| run))
    })
}

impl Meter {
    pub(super) fn acknowledged(&self, records: u64, bytes: u64, took: Duration) {
        // The latency is recorded first, so that a reader who sees counted records also finds a latency.
        self.add_latency(took);
        self.count(records, bytes);
    }

    pub(super) fn count(&self, records: u64, bytes: u64) {
        let mut counts = self.counts.lock();
        *counts = (counts.0 + records, counts.1 + bytes);
    }

    pub(super) fn add_latency(&self, took: Duration) {
        if self.counting.load(Ordering::Relaxed) {
            self.micros.lock().push(u32::try_from(took.as_micros()).unwrap_or(u32::MAX));
        }
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::Relaxed)
    }

    fn stop(&self) {
        self.stopped.store(true, Ordering::Relaxed);
    }

    /// Ends the measurement, because the load has failed.
    pub(super) fn fail(&self, why: impl ToString) {
        self.failure.lock().get_or_insert_with(|| why.to_string());
        self.stop();
    }

    /// Ignores an error after the measurement, whose figures are complete.
    pub(super) fn unless_stopped(&self, end: Result<(), BenchError>) -> Result<(), BenchError> {
        if self.is_stopped() { Ok(()) } else { end }
    }

    fn measure(&self, system: &str, processes: &[Process], window: Window) -> Result<Run, BenchError> {
        self.wait(limits::BENCH_PATIENCE, || self.counts().0 > 0)?;
        if self.counts().0 == 0 {
            return Err(BenchError::never(format!("{system}: nothing was acknowledged")));
        }
        self.wait(window.warm_up, || false)?;
        let before = usage::read(processes)?;
        let (records, bytes) = self.counts();
        self.counting.store(true, Ordering::Relaxed);
        self.wait(window.length, || self.counts().1 - bytes >= window.bytes)?;
        // A run without acknowledgements has no latency, which would be reported as a perfect one.
        self.wait(limits::BENCH_PATIENCE, || self.counts().0 > records)?;
        if self.counts().0 == records {
            return Err(BenchError::never(format!("{system}: nothing more was acknowledged")));
        }
        self.counting.store(false, Ordering::Relaxed);
        let after = self.counts();
        let used = before.until(&usage::read(processes)?);
        let latency = Latency::of(&mut std::mem::take(&mut *self.micros.lock()));
        Ok(Run::new(system, used, after.0 - records, after.1 - bytes, latency))
    }

    fn counts(&self) -> (u64, u64) {
        *self.counts.lock()
    }

    /// Waits until the time is over or `done` returns true.
    fn wait(&self, time: Duration, done: impl Fn() -> bool) -> Result<(), BenchError> {
        let deadline = Instant::now() + time;
        while !done() {
            if self.is_stopped() {
                let why = self.failure.lock().take();
                let why = why.unwrap_or_else(|| "unknown reason".to_owned());
                return Err(BenchError::Other(format!("the load ended early: {why}")));
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                break;
            }
            std::thread::sleep(left.min(limits::BENCH_CHECK_INTERVAL));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A load that is acknowledged all the time.
    fn busy(meter: &Arc<Meter>) -> Result<(), BenchError> {
        while !meter.is_stopped() {
            meter.acknowledged(2, 100, Duration::from_millis(3));
            std::thread::yield_now();
        }
        Ok(())
    }

    #[test]
    fn a_measurement_ends_after_its_bytes_and_ends_the_load() {
        let window = Window { warm_up: Duration::ZERO, length: Duration::from_secs(20), bytes: 10_000 };
        let run = measure("test", &[Process::this("client")], window, busy).expect("a running load");
        assert!(run.bytes >= 10_000 && run.bytes == run.records * 50, "{run:?}");
        assert_eq!(run.latency.p99_ms, 3.0);
    }

    #[test]
    fn a_measurement_has_at_least_one_acknowledgement() {
        let none = Window { warm_up: Duration::ZERO, length: Duration::ZERO, bytes: u64::MAX };
        let run = measure("test", &[], none, busy).expect("a running load");
        assert!(run.records > 0 && run.latency.count > 0, "{run:?}");
    }

    #[test]
    fn an_error_after_the_measurement_can_be_ignored() {
        let window = Window { warm_up: Duration::ZERO, length: Duration::ZERO, bytes: 1 };
        let late = |meter: &Arc<Meter>| {
            busy(meter)?;
            meter.unless_stopped(Err(BenchError::Other("the broker refuses".to_owned())))
        };
        measure("test", &[], window, late).expect("complete figures");
    }

    #[test]
    fn the_error_of_a_failed_load_is_returned() {
        let window = Window { warm_up: Duration::ZERO, length: Duration::from_secs(20), bytes: 1 };
        let refused = |_: &Arc<Meter>| Err(BenchError::Other("the broker refuses".to_owned()));
        let error = measure("test", &[], window, refused).expect_err("a failed load");
        assert!(error.to_string().contains("the broker refuses"), "{error}");
    }
}
