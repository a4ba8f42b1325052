//! Clients that read during the faults. Each must see a log that never changes.
//!
//! * [`Session::consumer`] asks every broker in turn and sends the newest leader epoch that it knows, as consumers do (KIP-320).
//! * [`Session::listener`] asks one broker only and sends no epoch, so it also reads from a replaced leader while that still answers.
//! * [`library`] is the consumer of the client library.

use super::history::source;
use super::read_back::{polled, take};
use super::stamp::Stamp;
use super::workload::{ClientState, pause};
use crate::checker::event::{Answer, NO_ANSWER, Op, Process, Source};
use crate::wire::{self, EARLIEST, LATEST};
use bytes::Bytes;
use client::{ConsumerConfig, ConsumerRecord, Start};
use protocol::error::{ApiError, ErrorCode};
use protocol::rpc::pb::data::v1::data_client::DataClient;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use transport::channel::Channel;

/// Client number of the first consumer in the history.
const CONSUMER: u32 = 1_100;

/// Client number of the first listener.
const LISTENER: u32 = 1_200;

/// The client library's consumer.
const LIBRARY: Process = (1_300, 1);

/// Pause after reading all partitions: these clients are no load test.
const PAUSE: Duration = Duration::from_millis(20);

/// Every so many rounds also ask for the first and the last offset.
const LIST_EVERY: usize = 5;

/// Once the writers have stopped, the consumer ends when no record has arrived for this long.
const SILENCE: Duration = Duration::from_secs(5);

/// Most records of a partition that go into the history as one read.
const CHUNK: usize = 256;

/// How far a session has read a partition.
#[derive(Debug, Clone, Copy, Default)]
struct Position {
    next: u64,
    /// The newest leader epoch that it has seen.
    epoch: Option<u32>,
}

/// A broker and the connection to it.
#[derive(Debug)]
struct Broker {
    address: String,
    client: DataClient<Channel>,
}

impl Broker {
    fn new(address: &str) -> Self {
        Self { address: address.to_owned(), client: wire::data(address) }
    }

    /// Connects again after an error, because the old connection may hang for longer than the fault.
    fn reconnect_after(&mut self, error: &ApiError) {
        if matches!(error.code, ErrorCode::Timeout | ErrorCode::NotReachable) {
            self.client = wire::data(&self.address);
        }
    }
}

/// A client that uses gRPC directly.
#[derive(Debug)]
pub struct Session {
    shared: Arc<ClientState>,
    process: Process,
    topic: &'static str,
    brokers: Vec<Broker>,
    /// Whether it sends the leader epoch that it knows.
    sends_epoch: bool,
    at: Vec<Position>,
}

impl Session {
    /// Reads from all brokers in turn, as a consumer does. Each topic has a consumer with another `number`.
    pub fn consumer(
        shared: Arc<ClientState>,
        bootstrap: &str,
        number: u32,
        (topic, partitions): (&'static str, u32),
    ) -> Self {
        let brokers = bootstrap.split(',').map(Broker::new).collect();
        let at = vec![Position::default(); partitions as usize];
        Self { shared, process: (CONSUMER + number, 1), topic, brokers, sends_epoch: true, at }
    }

    /// Reads from one broker only.
    pub fn listener(
        shared: Arc<ClientState>,
        address: &str,
        number: u32,
        (topic, partitions): (&'static str, u32),
    ) -> Self {
        let at = vec![Position::default(); partitions as usize];
        let brokers = vec![Broker::new(address)];
        Self { shared, process: (LISTENER + number, 1), topic, brokers, sends_epoch: false, at }
    }

    /// Reads all partitions from the first offset on, until the run stops.
    pub async fn run(mut self) {
        let (mut id, mut turn) = (None, 0);
        while !self.shared.stopping() {
            turn += 1;
            let broker = turn % self.brokers.len();
            let Some(topic) = id.clone() else {
                let known = wire::routing(&self.brokers[broker].address, self.topic).await.ok();
                id = known.and_then(|routing| Some(routing.topics.first()?.topic_id.clone()));
                pause(PAUSE).await;
                continue;
            };
            for partition in (0_u32..).take(self.at.len()) {
                self.read(broker, &topic, partition).await;
                if turn.is_multiple_of(LIST_EVERY) {
                    self.list(broker, &topic, partition, turn.is_multiple_of(2)).await;
                }
            }
            pause(PAUSE).await;
        }
    }

    fn epoch_to_send(&self, partition: u32) -> Option<u32> {
        self.at[partition as usize].epoch.filter(|_| self.sends_epoch)
    }

    async fn read(&mut self, broker: usize, topic: &Bytes, partition: u32) {
        let from = self.at[partition as usize].next;
        let history = &self.shared.history;
        let op = Op::Poll { key: history.key(self.topic, partition), from: Some(from) };
        let of = history.recorder.invoke(self.process, op);
        let client = self.brokers[broker].client.clone();
        let answer = wire::fetch_in(client, topic.clone(), partition, from, self.epoch_to_send(partition)).await;
        let read = answer.and_then(|(bytes, state)| {
            let records = take(&bytes, from).map_err(|why| ApiError::new(ErrorCode::CorruptMessage, why))?;
            Ok((records, state))
        });
        match read {
            Ok((records, state)) => {
                let next = records.last().map_or(from, |(offset, _)| offset + 1);
                history.recorder.ok(self.process, of, polled(records, &state));
                let position = &mut self.at[partition as usize];
                *position = Position { next, epoch: position.epoch.max(Some(state.leader_epoch)) };
            }
            Err(error) => {
                history.recorder.info(self.process, of, NO_ANSWER);
                self.refused(broker, topic, partition, &error).await;
            }
        }
    }

    /// Learns from an error: a newer leader epoch, or the new first offset.
    async fn refused(&mut self, broker: usize, topic: &Bytes, partition: u32, error: &ApiError) {
        self.brokers[broker].reconnect_after(error);
        match error.code {
            ErrorCode::CorruptMessage => {
                let address = &self.brokers[broker].address;
                self.shared.add_error(format!(
                    "{}/{partition}: {address} sent records that cannot be read: {error}",
                    self.topic
                ));
            }
            ErrorCode::FencedLeaderEpoch => {
                let routing = wire::routing(&self.brokers[broker].address, self.topic).await;
                let routing = routing.unwrap_or_default();
                let known = routing.topics.first().and_then(|t| t.partitions.iter().find(|p| p.partition == partition));
                let position = &mut self.at[partition as usize];
                position.epoch = position.epoch.max(known.map(|partition| partition.leader_epoch));
            }
            ErrorCode::OffsetOutOfRange => {
                if let Some(start) = self.list(broker, topic, partition, false).await {
                    let position = &mut self.at[partition as usize];
                    position.next = position.next.max(start);
                }
            }
            _ => {}
        }
    }

    /// Asks for the last offset, or for the first.
    async fn list(&mut self, broker: usize, topic: &Bytes, partition: u32, latest: bool) -> Option<u64> {
        let history = &self.shared.history;
        let op = Op::ListOffset { key: history.key(self.topic, partition), latest };
        let of = history.recorder.invoke(self.process, op);
        let which = if latest { LATEST } else { EARLIEST };
        let client = self.brokers[broker].client.clone();
        match wire::list(client, topic.clone(), partition, which, self.epoch_to_send(partition)).await {
            Ok((offset, state)) => {
                history.recorder.ok(self.process, of, Answer::Offset { offset, source: source(&state) });
                let position = &mut self.at[partition as usize];
                position.epoch = position.epoch.max(Some(state.leader_epoch));
                Some(offset)
            }
            Err(error) => {
                history.recorder.info(self.process, of, NO_ANSWER);
                self.brokers[broker].reconnect_after(&error);
                None
            }
        }
    }
}

/// Consumes a topic until the run has stopped and everything was read. It reports every error of the consumer, because
/// no record of the topic is ever deleted. Returns the next offset of each partition.
pub async fn library(shared: Arc<ClientState>, bootstrap: String, topic: &'static str) -> BTreeMap<u32, u64> {
    let config = ConsumerConfig::new(&bootstrap).expect("the harness's own addresses");
    let mut consumer = client::Consumer::new(config);
    let mut next = BTreeMap::new();
    while let Err(error) = consumer.assign(topic, None, Start::Earliest).await {
        if shared.stopping() {
            shared.add_error(format!("the consumer could not begin: {error}"));
            return next;
        }
    }
    loop {
        let wait = tokio::time::timeout(SILENCE, consumer.recv()).await;
        let Ok(first) = wait else {
            if shared.stopping() {
                return next;
            }
            continue;
        };
        let mut chunk: BTreeMap<u32, Vec<(u64, u64)>> = BTreeMap::new();
        let more = std::iter::from_fn(|| consumer.try_recv()).take(CHUNK);
        for item in std::iter::once(first).chain(more) {
            match item.map_err(|error| error.to_string()).and_then(|record| parse(&record)) {
                Ok((partition, at)) => chunk.entry(partition).or_default().push(at),
                Err(why) => shared.add_error(format!("the consumer: {why}")),
            }
        }
        for (partition, records) in chunk {
            let key = shared.history.key(topic, partition);
            // It reads from the first offset on, and must not skip any.
            let from = (!next.contains_key(&partition)).then_some(0);
            next.extend(records.last().map(|(offset, _)| (partition, offset + 1)));
            let of = shared.history.recorder.invoke(LIBRARY, Op::Poll { key, from });
            let (high_watermark, log_start) = (None, Some(0));
            let answer = Answer::Polled { records, high_watermark, log_start, source: Source::default() };
            shared.history.recorder.ok(LIBRARY, of, answer);
        }
    }
}

fn parse(record: &ConsumerRecord) -> Result<(u32, (u64, u64)), String> {
    let stamp: Stamp = String::from_utf8_lossy(record.value.as_deref().unwrap_or_default()).parse()?;
    Ok((record.partition, (record.offset, stamp.value())))
}
