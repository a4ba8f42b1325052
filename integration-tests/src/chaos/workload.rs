//! Clients that write during the faults: producers, and one that changes configs all the time.
//!
//! A producer never writes a stamp twice, so each appears at most once in a log.

use super::history::{NOT_WRITTEN, RunHistory, code_of};
use super::stamp::Stamp;
use crate::checker::event::{Answer, Op, Source};
use crate::kit::eventually_async;
use crate::wire;
use client::{Producer, ProducerConfig, ProducerRecord};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use protocol::rpc::pb::admin::v1::{AlterConfigsRequest, ConfigEntry, ResourceKind};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// How many errors of each kind are printed.
const FAILURES_SHOWN: u64 = 5;

/// The history, the counters and the stop signal that all clients of a run have in common.
#[derive(Debug)]
pub struct ClientState {
    /// The history of requests and answers.
    pub history: RunHistory,
    /// Number of acknowledged records.
    pub acknowledged: AtomicU64,
    /// Tells clients to stop.
    pub stop: AtomicBool,
    /// Number of records that were certainly not written.
    pub not_written: AtomicU64,
    /// Number of records with unknown outcome.
    pub unknown: AtomicU64,
    /// Number of acknowledged changes of topics and configs.
    pub changes: AtomicU64,
    /// How often records were deleted.
    pub deletions: AtomicU64,
    /// Errors that the history cannot express.
    pub errors: Mutex<Vec<String>>,
}

impl ClientState {
    /// An empty history and no clients yet.
    pub fn new(history: RunHistory) -> Self {
        Self {
            history,
            acknowledged: AtomicU64::new(0),
            stop: AtomicBool::new(false),
            not_written: AtomicU64::new(0),
            unknown: AtomicU64::new(0),
            changes: AtomicU64::new(0),
            deletions: AtomicU64::new(0),
            errors: Mutex::new(vec![]),
        }
    }

    /// Reports an error that fails the run.
    ///
    /// # Panics
    /// Never.
    pub fn add_error(&self, what: String) {
        eprintln!("{what}");
        self.errors.lock().expect("nobody panics while holding it").push(what);
    }

    /// Number of acknowledged records so far.
    pub fn acks(&self) -> u64 {
        self.acknowledged.load(Ordering::Relaxed)
    }

    /// Whether clients must stop.
    pub fn stopping(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }
}

/// How a writer writes.
#[derive(Debug, Clone)]
pub struct Target {
    /// Topic.
    pub topic: String,
    /// Its partitions.
    pub partitions: u32,
    /// Length of a value in bytes. Longer values fill segments sooner.
    pub value_len: usize,
    /// Most unacknowledged records.
    pub in_flight: usize,
    /// Acknowledgement level: -1 (all), 1 or 0.
    pub acks: i8,
    /// Pause after each record. Without acknowledgements nothing else slows a writer down.
    pub pause: Duration,
}

impl Target {
    /// Records of 120 bytes with acks=all, without pauses.
    pub fn new(topic: &str, partitions: u32, in_flight: usize) -> Self {
        let topic = topic.to_owned();
        Self { topic, partitions, value_len: 120, in_flight, acks: -1, pause: Duration::ZERO }
    }

    /// The producer for this target.
    pub fn producer(&self, bootstrap: &str) -> Producer {
        patient_producer(bootstrap, if self.acks == -1 { "all".to_owned() } else { self.acks.to_string() }.as_str())
    }
}

/// A producer whose timeouts outlast every fault.
///
/// # Panics
/// Does not happen, because the options are valid.
pub fn patient_producer(bootstrap: &str, acks: &str) -> Producer {
    let set = |config: ProducerConfig, key: &str, value: &str| config.set(key, value).expect("a known option in range");
    let mut config = ProducerConfig::new(bootstrap).expect("the harness's own addresses");
    for (key, value) in [
        ("acks", acks),
        ("linger.ms", "2"),
        ("batch.size", "8192"),
        ("delivery.timeout.ms", "180000"),
        ("max.block.ms", "180000"),
        ("request.timeout.ms", "10000"),
    ] {
        config = set(config, key, value);
    }
    Producer::new(config)
}

/// Waits between two requests.
pub(crate) async fn pause(time: Duration) {
    if !time.is_zero() {
        tokio::time::timeout(time, std::future::pending::<()>()).await.unwrap_or_default();
    }
}

/// Writes until the run stops. Every result goes into the history.
pub async fn write(shared: Arc<ClientState>, producer: Producer, target: Target, writer: u32) {
    let mut in_flight = FuturesUnordered::new();
    let topic: Arc<str> = Arc::from(target.topic.as_str());
    let mut seq = 0;
    while !shared.stopping() {
        let stamp = Stamp { writer, seq };
        let partition = u32::try_from(seq % u64::from(target.partitions)).unwrap_or(0);
        seq += 1;
        let value = format!("{:<width$}", format!("{stamp} "), width = target.value_len);
        let key = shared.history.key(&target.topic, partition);
        let of = shared
            .history
            .recorder
            .invoke((writer, 1), Op::Send { key, values: vec![stamp.value()], acks: target.acks });
        match producer.send(ProducerRecord::new(topic.clone(), value).partition(partition)).await {
            Ok(delivery) => in_flight.push(async move { (stamp, of, delivery.await) }),
            Err(_) => {
                shared.history.recorder.fail((writer, 1), of, NOT_WRITTEN);
                shared.not_written.fetch_add(1, Ordering::Relaxed);
            }
        }
        pause(target.pause).await;
        while in_flight.len() >= target.in_flight {
            let Some((stamp, of, outcome)) = in_flight.next().await else { break };
            record_outcome(&shared, &target.topic, stamp, of, outcome);
        }
    }
    while let Some((stamp, of, outcome)) = in_flight.next().await {
        record_outcome(&shared, &target.topic, stamp, of, outcome);
    }
}

/// Records what happened to a record.
pub(crate) fn record_outcome(
    shared: &ClientState,
    topic: &str,
    stamp: Stamp,
    of: u64,
    outcome: Result<client::Written, client::DeliveryFailure>,
) {
    let client = (stamp.writer, 1);
    match outcome {
        Ok(written) => {
            shared.acknowledged.fetch_add(1, Ordering::Relaxed);
            let source = Source { epoch: written.leader_epoch, node: written.broker };
            let answer = Answer::Sent { base: written.offset, source };
            shared.history.recorder.ok(client, of, answer);
        }
        Err(failure) => {
            let (definite, code) = code_of(&failure);
            let counter = if definite {
                shared.history.recorder.fail(client, of, code);
                &shared.not_written
            } else {
                shared.history.recorder.info(client, of, code);
                &shared.unknown
            };
            if counter.fetch_add(1, Ordering::Relaxed) < FAILURES_SHOWN {
                eprintln!("{topic}: {stamp} after {} attempts: {failure}", failure.attempts);
            }
        }
    }
}

/// Changes configs without a pause, several at a time, so that the metadata log grows and is compacted. Errors do not
/// matter.
pub async fn administer(shared: Arc<ClientState>, bootstrap: String) {
    let addresses: Vec<String> = bootstrap.split(',').map(str::to_owned).collect();
    let mut under_way = FuturesUnordered::new();
    let mut turn: usize = 0;
    loop {
        while under_way.len() < 8 && !shared.stopping() {
            turn += 1;
            under_way.push(change(addresses[turn % addresses.len()].clone(), turn));
        }
        match under_way.next().await {
            Some(true) => {
                shared.changes.fetch_add(1, Ordering::Relaxed);
            }
            Some(false) => tokio::task::yield_now().await,
            None => return,
        }
    }
}

/// Changes a config that has no effect on the test. True if it was acknowledged.
async fn change(address: String, turn: usize) -> bool {
    let request = AlterConfigsRequest {
        kind: ResourceKind::ResourceTopic.into(),
        name: ["checked", "trimmed", "unsynced"][turn % 3].to_owned(),
        set: vec![ConfigEntry { key: "retention.ms".to_owned(), value: (600_000_000 + turn).to_string() }],
        unset: vec![],
        validate_only: false,
        ..Default::default()
    };
    wire::call(wire::admin(&address).alter_configs(request)).await.is_ok()
}

/// Sets configs of the whole cluster.
///
/// # Panics
/// When that takes too long.
pub async fn set_for_cluster(bootstrap: &str, configs: &[(&str, &str)]) {
    let set: Vec<ConfigEntry> =
        configs.iter().map(|(key, value)| ConfigEntry { key: (*key).to_owned(), value: (*value).to_owned() }).collect();
    eventually_async("the cluster's configs are set", || async {
        let address = bootstrap.split(',').next().unwrap_or_default();
        let request = AlterConfigsRequest {
            kind: ResourceKind::ResourceCluster.into(),
            set: set.clone(),
            ..AlterConfigsRequest::default()
        };
        wire::call(wire::admin(address).alter_configs(request)).await.map(|_| ())
    })
    .await;
}
