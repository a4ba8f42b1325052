//! Produces single records with the producer of the client, which makes the batches.

use super::error::BenchError;
use super::load::Load;
use super::meter::{Meter, Window, measure};
use super::run::{Run, SEAWALL};
use super::target::{Target, large_runtime, wait_for};
use super::topic::with_topic;
use bytes::Bytes;
use client::producer::BatchReport;
use client::{Producer, ProducerConfig, ProducerRecord};
use std::sync::Arc;
use std::time::Instant;

/// Latency is sampled once in this many records, because measuring it costs a lot of processor time.
const LATENCY_EVERY: u64 = 256;

/// Sends records to a new topic for the window, and measures it. The load sets `batch.size` and `max.in.flight` of the producer.
pub(super) fn run(target: &Target, load: &Load, record_bytes: usize, window: Window) -> Result<Run, BenchError> {
    let config = ProducerConfig::with_client(target.config.clone())
        .set("batch.size", &load.batch_bytes.to_string())?
        .set("max.in.flight", &load.in_flight.to_string())?;
    let runtime = large_runtime()?;
    with_topic(&runtime, target, load, |topic| {
        measure(SEAWALL, &target.processes, window, |meter| {
            let sending = runtime.spawn(send(config, topic.name.as_str().into(), record_bytes, meter.clone()));
            wait_for(&runtime, sending).unwrap_or_else(|error| Err(BenchError::Other(error.to_string())))
        })
    })
}

async fn send(
    config: ProducerConfig,
    topic: Arc<str>,
    record_bytes: usize,
    meter: Arc<Meter>,
) -> Result<(), BenchError> {
    let reports = meter.clone();
    let on_batch = move |report: &BatchReport<'_>| match &report.outcome {
        Ok(_) => reports.count(report.records.into(), u64::from(report.records) * record_bytes as u64),
        Err((_, error)) => reports.fail(error),
    };
    let producer = Producer::with_reports(config, Arc::new(on_batch));
    let value = Bytes::from(vec![b'x'; record_bytes]);
    let mut number = 0_u64;
    while !meter.is_stopped() {
        let sent = number.is_multiple_of(LATENCY_EVERY).then(Instant::now);
        let delivery = producer.send(ProducerRecord::new(topic.clone(), value.clone())).await;
        let delivery = delivery.map_err(|refused| refused.error)?;
        if let Some(sent) = sent {
            let meter = meter.clone();
            tokio::spawn(async move {
                if delivery.await.is_ok() {
                    meter.add_latency(sent.elapsed());
                }
            });
        }
        number += 1;
    }
    producer.flush().await;
    Ok(())
}
