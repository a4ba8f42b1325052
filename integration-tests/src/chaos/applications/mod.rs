//! Applications that use consumer groups and transactions through the client library. The service simulation, the
//! chaos test and the network tests all run them, and record what they do for the checker.
//!
//! * `group`: members that read the input topic and commit their offsets, and an observer of these offsets.
//! * `transactions`: producers that commit, abort and replace each other; a pipeline that copies the input topic exactly
//!   once; and a `read_committed` consumer of what both write.
//! * [`worker`]: starts each of these again and again, and kills it or lets it end cleanly.
//! * [`threads`]: runs the workers in real time. The simulation runs them on simulated hosts instead.
//!
//! A test takes these steps:
//! 1. It creates the input topic, writes stamps to it without transactions, and calls [`Applications::prepare`].
//! 2. It runs [`Applications::workers`] during the faults.
//! 3. It calls [`Applications::faults_ended`] and waits until none is [`Applications::stalled`].
//! 4. It stops its writers, waits for [`Applications::catch_up`], calls [`Applications::stop`] and waits for the workers.
//! 5. Among its final reads it calls [`Applications::read_back`], and then looks at [`Applications::errors`].

mod end;
mod group;
pub mod threads;
mod transactions;
pub mod worker;

use super::history::Watched;
use super::stamp::Stamp;
use super::workload::pause;
use crate::checker::event::{Answer, Body, Delivered, KeyId, Op, Process};
use crate::checker::recorder::Recorder;
use crate::random::Random;
use client::admin::wire::ResourceKind;
use client::{Admin, ClientConfig, Consumer, ConsumerConfig, ConsumerRecord, Error, NewTopic};
use parking_lot::Mutex;
use protocol::error::ErrorCode;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::timeout;

/// The input topic of the tests with real processes. Their other topics get more records than a pipeline should copy.
pub const INPUT: Watched = Watched { topic: "input", partitions: 3, retention: false };

/// The topic that the transactional producers and the pipeline both write, so that their transactions interleave.
const OUTPUT: &str = "output";
const OUTPUT_PARTITIONS: u32 = 2;

/// The group whose members commit their offsets themselves.
const GROUP: &str = "readers";
/// The group of the pipeline.
const PIPELINE: &str = "pipeline";

/// Timers of groups that are short enough for dead members to be replaced several times in a run.
const GROUP_TIMERS: [(&str, &str); 4] = [
    ("group.consumer.min.session.timeout.ms", "2500"),
    ("group.consumer.session.timeout.ms", "2500"),
    ("group.consumer.min.heartbeat.interval.ms", "400"),
    ("group.consumer.heartbeat.interval.ms", "400"),
];

/// Shorter than many faults, so that requests time out and are sent again.
const REQUEST_TIMEOUT_MS: &str = "2000";

/// The pause before a failed step is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// How long a client waits for a record before it checks whether it should stop.
const POLL_TIMEOUT: Duration = Duration::from_millis(200);

/// The most records that a client takes at once.
const RECORDS_MAX: usize = 200;

/// One of the applications.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Feature {
    /// A consumer group.
    Group,
    /// Transactional producers.
    Transactions,
    /// A consume-transform-produce pipeline.
    Pipeline,
}

impl Feature {
    /// Every application.
    pub const ALL: [Feature; 3] = [Feature::Group, Feature::Transactions, Feature::Pipeline];

    /// Includes each application with this chance, independently of the others and of all else that the seed decides.
    pub fn draw(seed: u64, percent: u64) -> Vec<Feature> {
        Self::ALL.into_iter().filter(|feature| stream(seed, &format!("{feature:?}")).chance(percent)).collect()
    }
}

/// The random numbers that a seed gives to the user of this name. Streams of different names are unrelated.
fn stream(seed: u64, name: &str) -> Random {
    name.bytes().fold(Random::new(seed), |mut random, byte| Random::new(random.number() ^ u64::from(byte)))
}

/// What a test provides for the applications.
pub struct Setup {
    /// Which of them run.
    pub features: Vec<Feature>,
    /// Determines their random choices.
    pub seed: u64,
    /// The addresses of the brokers.
    pub bootstrap: String,
    /// The test's history.
    pub recorder: Arc<Recorder>,
    /// The name of the input topic.
    pub input: &'static str,
    /// The keys of its partitions in the history.
    pub input_keys: Vec<KeyId>,
    /// Takes a line for the test's log whenever a client starts, dies or meets an error.
    pub log: Box<dyn Fn(String) + Send + Sync>,
}

/// What all clients of the applications have in common.
pub struct Applications {
    setup: Setup,
    /// The keys of the partitions of each topic.
    keys: BTreeMap<&'static str, Vec<KeyId>>,
    faults_ended: AtomicBool,
    stopping: AtomicBool,
    /// The applications that have not committed anything since the faults ended.
    stalled: Mutex<BTreeSet<Feature>>,
    errors: Mutex<Vec<String>>,
}

impl Applications {
    /// Adds the output topic and the groups to the history.
    pub fn new(setup: Setup) -> Arc<Self> {
        let mut applications = Self {
            keys: BTreeMap::from([(setup.input, setup.input_keys.clone())]),
            faults_ended: AtomicBool::new(false),
            stopping: AtomicBool::new(false),
            stalled: Mutex::new(setup.features.iter().copied().collect()),
            errors: Mutex::default(),
            setup,
        };
        let recorder = Arc::clone(&applications.setup.recorder);
        if applications.has_output() {
            let keys = (0..OUTPUT_PARTITIONS).map(|partition| recorder.key(OUTPUT, partition, false));
            applications.keys.insert(OUTPUT, keys.collect());
        }
        for group in applications.groups() {
            for key in &applications.setup.input_keys {
                recorder.note(Body::Subscribed { group: group.to_owned(), key: *key, pipeline: group == PIPELINE });
            }
        }
        Arc::new(applications)
    }

    /// Creates the output topic and shortens the timers of groups. Tries until that succeeds.
    pub async fn prepare(&self) {
        if self.has_output() {
            let (admin, name) = (self.admin(), OUTPUT.to_owned());
            let topic = NewTopic { name, partitions: OUTPUT_PARTITIONS, replicas: 3, configs: Vec::new() };
            while let Err(error) = admin.create_topic(&topic, false).await {
                if error.code() == Some(ErrorCode::TopicExists) {
                    break;
                }
                self.back_off(&format!("the output topic was not created: {error}")).await;
            }
        }
        if !self.groups().is_empty() {
            let (admin, timers) = (self.admin(), GROUP_TIMERS.map(|(key, value)| (key.to_owned(), value.to_owned())));
            while let Err(error) = admin.alter_configs(ResourceKind::ResourceCluster, "", &timers, &[], false).await {
                self.back_off(&format!("the timers of groups were not set: {error}")).await;
            }
        }
    }

    /// From here on no client is killed or replaced on purpose, and every application has to make progress.
    pub fn faults_ended(&self) {
        self.faults_ended.store(true, Ordering::Relaxed);
    }

    /// The applications that have not committed anything since the faults ended.
    pub fn stalled(&self) -> Vec<Feature> {
        self.stalled.lock().iter().copied().collect()
    }

    /// Tells all clients to end.
    pub fn stop(&self) {
        self.stopping.store(true, Ordering::Relaxed);
    }

    /// Whether [`Applications::stop`] was called.
    pub fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Relaxed)
    }

    /// Errors of clients that no fault justifies. Any of them fails the test.
    pub fn errors(&self) -> Vec<String> {
        self.errors.lock().clone()
    }

    fn have_faults_ended(&self) -> bool {
        self.faults_ended.load(Ordering::Relaxed)
    }

    fn made_progress(&self, feature: Feature) {
        if self.have_faults_ended() {
            self.stalled.lock().remove(&feature);
        }
    }

    fn has(&self, feature: Feature) -> bool {
        self.setup.features.contains(&feature)
    }

    fn has_output(&self) -> bool {
        self.has(Feature::Transactions) || self.has(Feature::Pipeline)
    }

    fn groups(&self) -> Vec<&'static str> {
        let groups = [(Feature::Group, GROUP), (Feature::Pipeline, PIPELINE)];
        groups.into_iter().filter(|(feature, _)| self.has(*feature)).map(|(_, group)| group).collect()
    }

    fn log(&self, line: String) {
        (self.setup.log)(line);
    }

    async fn back_off(&self, why: &str) {
        self.log(why.to_owned());
        pause(RETRY_PAUSE).await;
    }

    fn admin(&self) -> Admin {
        let config = ClientConfig::new(&self.setup.bootstrap);
        let config = config.and_then(|config| config.set("request.timeout.ms", REQUEST_TIMEOUT_MS));
        Admin::new(config.expect("the options are valid"))
    }

    fn consumer(&self, isolation: &str) -> Consumer {
        let options = [
            ("request.timeout.ms", REQUEST_TIMEOUT_MS),
            ("enable.auto.commit", "false"),
            ("isolation.level", isolation),
        ];
        let config = ConsumerConfig::new(&self.setup.bootstrap)
            .and_then(|config| options.iter().try_fold(config, |config, (key, value)| config.set(key, value)));
        Consumer::new(config.expect("the options are valid"))
    }

    /// A record as the history has it.
    fn delivered(&self, received: Result<ConsumerRecord, Error>) -> Result<Delivered, String> {
        let record = received.map_err(|error| error.to_string())?;
        let stamp: Stamp = String::from_utf8_lossy(record.value.as_deref().unwrap_or_default()).parse()?;
        let key = self.keys[&*record.topic][record.partition as usize];
        Ok(Delivered { key, offset: record.offset, value: stamp.value() })
    }

    /// Takes the records that a consumer has, waiting briefly for the first one, and records that as `op`.
    async fn poll(&self, process: Process, op: Op, consumer: &mut Consumer) -> Result<Vec<Delivered>, String> {
        let of = self.setup.recorder.invoke(process, op);
        let first = timeout(POLL_TIMEOUT, consumer.recv()).await.ok();
        let received = first.into_iter().chain(std::iter::from_fn(|| consumer.try_recv())).take(RECORDS_MAX);
        let records = received.map(|record| self.delivered(record)).collect::<Result<Vec<_>, _>>()?;
        self.setup.recorder.ok(process, of, Answer::Records(records.clone()));
        Ok(records)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_combination_of_features_is_drawn_about_equally_often() {
        let mut drawn: BTreeMap<Vec<Feature>, u32> = BTreeMap::new();
        for seed in 0..800 {
            *drawn.entry(Feature::draw(seed, 50)).or_default() += 1;
        }
        assert_eq!(drawn.len(), 8);
        assert!(drawn.values().all(|times| (65..=135).contains(times)), "{drawn:?}");
    }
}
