//! Ten times as many writers as a cluster can serve. Replicas must stay in sync; rates are only printed.

use super::run::Run;
use super::victim::TOPIC;
use crate::kit::hold_fault;
use client::{ClientConfig, Producer, ProducerConfig, ProducerRecord};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Unacknowledged records that each writer keeps in flight.
const IN_FLIGHT: usize = 64;

/// Factor of the overload.
const TIMES: usize = 10;

/// Number of writers that saturates the cluster.
const WRITERS: usize = 4;

/// Target for the time that the cluster needs to recover from the overload. It is only printed, not enforced.
const RECOVERY: Duration = Duration::from_secs(10);

/// Results of a load.
#[derive(Debug, Clone, Copy)]
struct Flow {
    acknowledged: u64,
    failed: u64,
    per_second: u64,
}

/// Runs so many writers for a while.
async fn write(client: &ClientConfig, writers: usize, lasts: Duration) -> Result<Flow, String> {
    let (acknowledged, failed) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicU64::new(0)));
    let until = Instant::now() + lasts;
    let topic: Arc<str> = Arc::from(TOPIC);
    let mut tasks = tokio::task::JoinSet::new();
    for _ in 0..writers {
        let producer = Arc::new(Producer::new(ProducerConfig::with_client(client.clone())));
        for _ in 0..IN_FLIGHT {
            let (producer, topic) = (Arc::clone(&producer), Arc::clone(&topic));
            let (acknowledged, failed) = (Arc::clone(&acknowledged), Arc::clone(&failed));
            tasks.spawn(async move {
                while Instant::now() < until {
                    // The value begins with a record number far above the victim's, so the two cannot be confused.
                    let mut value = vec![b'o'; 4_096];
                    value[..8].copy_from_slice(&u64::MAX.to_be_bytes());
                    let sent = producer.send(ProducerRecord::new(Arc::clone(&topic), value)).await;
                    let done = match sent {
                        Ok(delivery) => delivery.await.is_ok(),
                        Err(_) => false,
                    };
                    let counter = if done { &acknowledged } else { &failed };
                    counter.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
    }
    let begun = Instant::now();
    while tasks.join_next().await.is_some() {}
    let count = acknowledged.load(Ordering::Relaxed);
    let millis = u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX).max(1);
    Ok(Flow { acknowledged: count, failed: failed.load(Ordering::Relaxed), per_second: count * 1_000 / millis })
}

impl Run {
    /// Measures the cluster under full load, then under ten times that.
    ///
    /// # Errors
    /// Replicas fell behind, or records were not acknowledged.
    pub fn overload(&mut self, lasts: Duration) -> Result<(), String> {
        let client = self.client.clone();
        let calm = self.work_for(2)?;
        let peak = self.runtime.block_on(write(&client, WRITERS, lasts / 3))?;
        let loading = self.runtime.spawn(async move { write(&client, WRITERS * TIMES, lasts).await });
        let mut short = 0;
        while !loading.is_finished() {
            short = short.max(self.under_replicated()?);
            hold_fault(Duration::from_millis(250));
        }
        let flow = self.runtime.block_on(loading).map_err(|error| error.to_string())??;
        let ended = Instant::now();
        self.wait_until_in_sync()?;
        let after = self.work_for(2)?;
        println!(
            "overload: {}/s alone, {}/s under {TIMES} times that ({} %), {} not acknowledged, at most {short} partitions short of \
             replicas; p99 of a record {:?} before, {:?} after; over within {:?} (of {RECOVERY:?})",
            peak.per_second,
            flow.per_second,
            flow.per_second * 100 / peak.per_second.max(1),
            flow.failed,
            calm.p99(),
            after.p99(),
            ended.elapsed(),
        );
        if short > 0 || flow.failed > 0 || flow.acknowledged == 0 || after.failed > 0 {
            return Err(format!("overload: {} failed, {short} partitions lost a replica", flow.failed + after.failed));
        }
        Ok(())
    }
}
