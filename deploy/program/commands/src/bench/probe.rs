//! Measures how long writes are interrupted by a fault. It writes to all partitions all the time, one record after the other with acks=all. Only
//! writes that were sent after the fault show that a partition has recovered.

use client::{Producer, ProducerRecord};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// The acknowledgements of a partition since a fault.
#[derive(Debug, Clone, Copy)]
pub(super) struct Window {
    fault: Instant,
    last_ack: Instant,
    longest_gap: Duration,
    /// The time from the fault until a write that was sent after it was acknowledged.
    pub(super) recovered: Option<Duration>,
}

impl Window {
    /// Begins at a fault. `last_ack` is the time of the last acknowledgement before it.
    fn open(fault: Instant, last_ack: Instant) -> Self {
        Self { fault, last_ack: last_ack.min(fault), longest_gap: Duration::ZERO, recovered: None }
    }

    /// Adds a record that was sent at `sent` and acknowledged at `acked`.
    fn acknowledged(&mut self, sent: Instant, acked: Instant) {
        self.longest_gap = self.longest_gap.max(acked.saturating_duration_since(self.last_ack));
        self.last_ack = self.last_ack.max(acked);
        if sent >= self.fault && self.recovered.is_none() {
            self.recovered = Some(acked.saturating_duration_since(self.fault));
        }
    }

    /// The longest time without an acknowledgement, up to `now`.
    pub(super) fn longest_gap(&self, now: Instant) -> Duration {
        self.longest_gap.max(now.saturating_duration_since(self.last_ack))
    }
}

/// What the writers have seen.
#[derive(Debug)]
struct Writes {
    /// By partition.
    windows: Vec<Window>,
    acknowledged: u64,
    failed: u64,
}

impl Writes {
    fn add(&mut self, partition: u32, sent: Instant, written: bool) {
        if written {
            self.acknowledged += 1;
            self.windows[partition as usize].acknowledged(sent, Instant::now());
        } else {
            self.failed += 1;
        }
    }
}

/// The writers. They stop when it is dropped.
#[derive(Debug)]
pub(super) struct Probe {
    writes: Arc<Mutex<Writes>>,
    _writers: JoinSet<()>,
}

impl Probe {
    /// Starts a writer for each partition.
    pub(super) fn start(producer: &Arc<Producer>, topic: &str, partitions: u32) -> Self {
        let now = Instant::now();
        let windows = vec![Window::open(now, now); partitions as usize];
        let writes = Arc::new(Mutex::new(Writes { windows, acknowledged: 0, failed: 0 }));
        let mut writers = JoinSet::new();
        let topic: Arc<str> = Arc::from(topic);
        for partition in 0..partitions {
            let (producer, topic, writes) = (producer.clone(), topic.clone(), writes.clone());
            writers.spawn(async move {
                loop {
                    let sent = Instant::now();
                    let record = ProducerRecord::new(topic.clone(), "probe").partition(partition);
                    let written = match producer.send(record).await {
                        Ok(delivery) => delivery.await.is_ok(),
                        Err(_) => false,
                    };
                    writes.lock().add(partition, sent, written);
                    tokio::task::yield_now().await;
                }
            });
        }
        Self { writes, _writers: writers }
    }

    /// Begins to measure a fault that happens now.
    pub(super) fn fault(&self) -> Instant {
        let now = Instant::now();
        for window in &mut self.writes.lock().windows {
            *window = Window::open(now, window.last_ack);
        }
        now
    }

    pub(super) fn window(&self, partition: u32) -> Window {
        self.writes.lock().windows[partition as usize]
    }

    /// The number of acknowledged and of failed writes.
    pub(super) fn counts(&self) -> (u64, u64) {
        let writes = self.writes.lock();
        (writes.acknowledged, writes.failed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_writes_sent_after_the_fault_show_a_recovery() {
        let start = Instant::now();
        let at = |ms: u64| start + Duration::from_millis(ms);
        let mut window = Window::open(at(100), at(98));
        window.acknowledged(at(97), at(101));
        assert_eq!(window.recovered, None);
        window.acknowledged(at(102), at(700));
        assert_eq!(window.recovered, Some(Duration::from_millis(600)));
        window.acknowledged(at(701), at(702));
        assert_eq!(window.longest_gap(at(703)), Duration::from_millis(599));
        assert_eq!(window.longest_gap(at(2000)), Duration::from_millis(1298));
        assert_eq!(window.recovered, Some(Duration::from_millis(600)));
    }
}
