//! The producer's background task: it takes ready batches from the accumulator, hands each to the connection to its leader, and handles
//! the outcome of each attempt. It never waits for a broker, so a slow broker delays only its own partitions. This file also has
//! the state that the task shares with the producer.

use super::accumulator::{Accumulator, Batch, Key};
use super::connection::{Connection, Ended, Outgoing};
use super::delivery::Ticket;
use super::identity::identify;
use super::partitioner::{Failing, Sticky};
use super::sequences::ProducerEpoch;
use super::verdict::{AttemptEnd, Verdict, judge, size_limit};
use crate::cluster::Cluster;
use crate::config::ProducerConfig;
use crate::error::{Effect, Error};
use crate::limits;
use crate::retry::Dice;
use crate::routes::{ClusterNo, Routes};
use crate::routing::{PartitionInfo, TopicInfo};
use parking_lot::Mutex;
use protocol::error::{ApiError, ErrorCode, Next};
use protocol::ids::Millis;
use protocol::metadata::record::Endpoint;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{Notify, mpsc};
use transport::machine::random;
use uuid::Uuid;

/// Applications filter their logs by this name, so it follows the public crate `client`.
const LOG_TARGET: &str = "client::producer::sender";

/// The outcome of a batch, for callers that count records instead of awaiting each delivery.
#[derive(Debug)]
pub struct BatchReport<'a> {
    /// Topic.
    pub topic: &'a str,
    /// Partition.
    pub partition: u32,
    /// Number of records.
    pub records: u32,
    /// Number of attempts.
    pub attempts: u32,
    /// Offset of the first record (`None` with acks=0), or why the batch failed.
    pub outcome: Result<Option<u64>, (Effect, &'a Error)>,
}

/// Called with the outcome of each batch, from the producer's own task: it must not block.
pub type OnBatch = Arc<dyn Fn(&BatchReport<'_>) + Send + Sync>;

pub(super) struct ProducerInner {
    pub(super) cluster: Cluster,
    pub(super) config: ProducerConfig,
    pub(super) state: Mutex<State>,
    /// Wakes the sender: a batch was opened or closed, or somebody flushes or closes.
    pub(super) wake: Notify,
    /// Memory was released, or batches were settled.
    pub(super) progress: Notify,
    pub(super) on_batch: Option<OnBatch>,
}

impl ProducerInner {
    /// Ends the sender. What was not sent yet is given up.
    pub(super) fn close(&self) {
        self.state.lock().closed = true;
        self.wake.notify_one();
    }
}

pub(super) struct State {
    pub(super) batches: Accumulator<Ticket>,
    pub(super) topics: Topics,
    /// The producer id of each cluster, once the producer knows several. None: it has been asked for.
    pub(super) ids: BTreeMap<ClusterNo, Option<ProducerEpoch>>,
    pub(super) closed: bool,
    /// Why the first batch of the open transaction failed.
    pub(super) failure: Option<Error>,
}

/// A batch is settled and its failure noted under one lock. A commit that came in between would succeed without its records.
impl State {
    fn settle_failed(&mut self, batch: &Batch<Ticket>, error: &Error) {
        self.batches.settle(batch);
        self.failure.get_or_insert_with(|| error.clone());
    }

    fn drain(&mut self) -> Vec<Batch<Ticket>> {
        if self.batches.used() > 0 {
            self.failure.get_or_insert(Error::Closed);
        }
        self.batches.drain()
    }

    fn expire(&mut self, now: Millis) -> Vec<Batch<Ticket>> {
        let gone = self.batches.expire(now);
        if let Some(first) = gone.first() {
            self.failure.get_or_insert_with(|| first.progress.timeout(now));
        }
        gone
    }
}

/// The topics that records were sent to. A topic's number is its place in `slots`.
#[derive(Default)]
pub(super) struct Topics {
    pub(super) numbers: BTreeMap<Arc<str>, u32>,
    pub(super) slots: Vec<Slot>,
}

/// A topic, and what is needed to choose a record's partition.
pub(super) struct Slot {
    pub(super) name: Arc<str>,
    /// `None` if the topic is no longer known: it has to be looked up before more is sent to it.
    pub(super) info: Option<Arc<TopicInfo>>,
    pub(super) sticky: Sticky,
    pub(super) failing: Failing,
}

impl Topics {
    pub(super) fn name(&self, number: u32) -> Arc<str> {
        self.slots[number as usize].name.clone()
    }

    pub(super) fn learn(&mut self, name: &Arc<str>, info: Arc<TopicInfo>) {
        match self.numbers.get(name) {
            Some(number) => self.slots[*number as usize].info = Some(info),
            None => {
                self.numbers.insert(name.clone(), self.slots.len() as u32);
                let sticky = Sticky::new(random());
                self.slots.push(Slot { name: name.clone(), info: Some(info), sticky, failing: Failing::default() });
            }
        }
    }

    pub(super) fn renew(&mut self, routes: &Routes) {
        for slot in &mut self.slots {
            slot.info = routes.topic(&slot.name).cloned();
        }
    }

    /// Partitions that can probably be written to.
    pub(super) fn writable(&self, topic: u32, now: Millis) -> Vec<u32> {
        let slot = &self.slots[topic as usize];
        let Some(info) = &slot.info else { return Vec::new() };
        let writable = |(partition, state): (u32, &PartitionInfo)| {
            (state.leader.is_some() && !slot.failing.is_avoided(partition, now)).then_some(partition)
        };
        (0..).zip(&info.partitions).filter_map(writable).collect()
    }

    /// A batch was sent before it was full.
    pub(super) fn batch_closed(&mut self, key: Key) {
        self.slots[key.topic as usize].sticky.batch_closed(key.partition);
    }
}

/// What the sender keeps of a batch while a connection has it: enough to report its outcome if the producer is closed.
struct Unanswered {
    ticket: Ticket,
    key: Key,
    records: u32,
    attempts: u32,
}

pub(super) struct Sender {
    shared: Arc<ProducerInner>,
    connections: BTreeMap<(u32, Endpoint), mpsc::UnboundedSender<Outgoing>>,
    ended: mpsc::UnboundedSender<Ended>,
    /// By id of the batch.
    unanswered: BTreeMap<u64, Unanswered>,
    /// The routes by which blocked partitions were last checked.
    routes: Arc<Routes>,
    dice: Dice,
}

impl Sender {
    /// Runs until the producer is closed.
    pub(super) async fn run(shared: Arc<ProducerInner>) {
        let (ended, mut ends) = mpsc::unbounded_channel();
        let mut changes = shared.cluster.changes();
        let dice = Dice::new(random());
        let routes = shared.cluster.routes();
        let (connections, unanswered) = (BTreeMap::new(), BTreeMap::new());
        let mut sender = Self { shared, connections, ended, unanswered, routes, dice };
        let clock = sender.shared.cluster.clock();
        loop {
            let now = clock.now();
            sender.expire(now);
            sender.dispatch(now);
            let (next, closed, asks_for_id) = {
                let mut state = sender.shared.state.lock();
                (state.batches.next_event(), state.closed, state.batches.asks_for_id())
            };
            if closed {
                while let Ok(end) = ends.try_recv() {
                    sender.conclude(end);
                }
                return sender.abandon();
            }
            if asks_for_id {
                // A partition that has used up the epochs of its id must not get that id again.
                sender.shared.state.lock().ids.retain(|_, id| id.is_none());
                tokio::spawn(identify(sender.shared.clone(), None));
            }
            let wait = clock.instant(next.unwrap_or(now + limits::IDLE_MS));
            tokio::select! {
                Some(end) = ends.recv() => {
                    sender.conclude(end);
                    while let Ok(end) = ends.try_recv() {
                        sender.conclude(end);
                    }
                    sender.shared.progress.notify_waiters();
                }
                () = sender.shared.wake.notified() => {}
                Ok(()) = changes.changed() => sender.routing_changed(),
                () = tokio::time::sleep_until(wait) => {}
            }
        }
    }

    /// Sends waiting batches at once to partitions whose leader changed. Not to all partitions: one changed leader must not send
    /// thousands of batches to brokers that have just refused them.
    fn routing_changed(&mut self) {
        let routes = self.shared.cluster.routes();
        let before = std::mem::replace(&mut self.routes, routes.clone());
        let mut state = self.shared.state.lock();
        let State { batches, topics, .. } = &mut *state;
        topics.renew(&routes);
        batches.unblock(|key| {
            let name = topics.name(key.topic);
            routes.leader(&name, key.partition) != before.leader(&name, key.partition)
        });
    }

    fn expire(&mut self, now: Millis) {
        let gone = self.shared.state.lock().expire(now);
        let any = !gone.is_empty();
        for mut batch in gone {
            let error = batch.progress.timeout(now);
            self.report_failure(&mut batch, error.effect(), error);
        }
        if any {
            self.shared.progress.notify_waiters();
        }
    }

    fn dispatch(&mut self, now: Millis) {
        let ready = self.shared.state.lock().batches.ready(now);
        if ready.is_empty() {
            return;
        }
        let routes = self.shared.cluster.routes();
        for key in ready {
            let topic = self.shared.state.lock().topics.name(key.topic);
            let Some(info) = routes.topic(&topic) else {
                self.refuse_unknown(key, topic);
                continue;
            };
            let id = &self.shared.config.transactional_id;
            if !id.is_empty()
                && let Err(error) = routes.check_transaction(id, [&*topic])
            {
                self.give_up(key, error);
                self.shared.cluster.refresh_soon();
                continue;
            }
            let Some(leader) = routes.leader(&topic, key.partition) else {
                self.shared.state.lock().batches.block(key, now + limits::LEADERLESS_PAUSE_MS);
                self.failed(key, now);
                self.shared.cluster.refresh_soon();
                continue;
            };
            let cluster = routes.place(&topic);
            if routes.cluster_count() > 1 && !self.identify_in(cluster, key, leader.topic_id) {
                self.shared.state.lock().batches.block(key, now + limits::LEADERLESS_PAUSE_MS);
                self.shared.cluster.refresh_soon();
                continue;
            }
            let Some(mut batch) = self.take(key, Some(leader.topic_id)) else { continue };
            batch.limit(info.max_message_bytes);
            let out = Outgoing {
                batch,
                topic,
                cluster_id: routes.cluster(cluster).cluster_id(),
                topic_id: leader.topic_id,
                epoch: leader.epoch,
            };
            self.hand_over((leader.broker, leader.address), out);
        }
    }

    /// Gives a partition the producer id of its cluster, if it needs one. Returns false while that is being asked for.
    fn identify_in(&self, cluster: ClusterNo, key: Key, topic: Uuid) -> bool {
        let mut state = self.shared.state.lock();
        let known = state.ids.get(&cluster).copied();
        state.batches.enter(key, topic);
        let is_identified = state.batches.identify_partition(key, known.flatten());
        if !is_identified && known.is_none() {
            state.ids.insert(cluster, None);
            tokio::spawn(identify(self.shared.clone(), Some(cluster)));
        }
        is_identified
    }

    /// Fails the next batch of a partition without sending it.
    fn give_up(&mut self, key: Key, error: Error) {
        let Some(mut batch) = self.take(key, None) else { return };
        self.unanswered.remove(&batch.id);
        let effect = if batch.progress.maybe_written { Effect::Unknown } else { Effect::NotWritten };
        self.shared.state.lock().settle_failed(&batch, &error);
        self.report_failure(&mut batch, effect, error);
        self.shared.progress.notify_waiters();
    }

    /// Takes the next batch of a partition, for the topic with this id.
    fn take(&mut self, key: Key, topic: Option<Uuid>) -> Option<Batch<Ticket>> {
        let mut state = self.shared.state.lock();
        if let Some(topic) = topic {
            state.batches.enter(key, topic);
        }
        let (batch, early) = state.batches.take(key)?;
        if early {
            state.topics.batch_closed(key);
        }
        drop(state);
        let (ticket, attempts) = (batch.ticket.clone(), batch.progress.attempts);
        self.unanswered.insert(batch.id, Unanswered { ticket, key, records: batch.records, attempts });
        Some(batch)
    }

    fn hand_over(&mut self, to: (u32, Endpoint), out: Outgoing) {
        let connection = self.connections.entry(to).or_insert_with_key(|(broker, address)| {
            let (sender, inbox) = mpsc::unbounded_channel();
            let connection = Connection {
                broker: *broker,
                address: address.clone(),
                cluster: self.shared.cluster.clone(),
                acks: self.shared.config.acks,
                transactional_id: self.shared.config.transactional_id.clone(),
                ended: self.ended.clone(),
            };
            tokio::spawn(connection.run(inbox));
            sender
        });
        if let Err(mpsc::error::SendError(out)) = connection.send(out) {
            // A connection outlives this sender unless it panicked. The batch was not sent.
            let end = AttemptEnd::Lost { sent: false, cause: "the link has stopped".to_owned() };
            self.conclude(Ended { batch: out.batch, topic: out.topic, broker: 0, end });
        }
    }

    /// The topic is no longer known: the attempt ends as if a broker had said so.
    fn refuse_unknown(&mut self, key: Key, topic: Arc<str>) {
        let Some(batch) = self.take(key, None) else { return };
        let error = ApiError::bad(ErrorCode::UnknownTopic, "topic", &topic, "a topic that exists");
        self.conclude(Ended { batch, topic, broker: 0, end: AttemptEnd::Refused(error) });
    }

    /// A write to the partition failed: new records without a key avoid it, and waiting ones leave it if it keeps failing.
    fn failed(&self, key: Key, now: Millis) {
        let mut state = self.shared.state.lock();
        let State { batches, topics, .. } = &mut *state;
        let failing = &mut topics.slots[key.topic as usize].failing;
        failing.failed(key.partition, now);
        if failing.is_left(key.partition) {
            batches.move_away(key, &topics.writable(key.topic, now), Ticket::moved);
        }
    }

    /// Replaces a batch that is too large for the topic by smaller ones. Returns it if it cannot be split.
    fn split(&self, batch: Batch<Ticket>, limit: usize) -> Result<(), Batch<Ticket>> {
        let whole = batch.ticket.clone();
        let mut parts = Vec::new();
        let part = |first| {
            parts.push((first, whole.part()));
            parts[parts.len() - 1].1.clone()
        };
        self.shared.state.lock().batches.split(batch, limit, part).map_err(|batch| *batch)?;
        whole.split(parts);
        // The refresh brings the topic's new limit, so that new batches are small enough.
        self.shared.cluster.refresh_soon();
        Ok(())
    }

    fn conclude(&mut self, ended: Ended) {
        let Ended { mut batch, topic, broker, end } = ended;
        let shared = self.shared.clone();
        let now = shared.cluster.clock().now();
        self.unanswered.remove(&batch.id);
        if let AttemptEnd::Refused(error) = &end {
            shared.state.lock().batches.refused(&mut batch, error.code);
        }
        if let Some(limit) = size_limit(&end) {
            match self.split(batch, limit) {
                Ok(()) => return,
                Err(whole) => batch = whole,
            }
        }
        match &end {
            AttemptEnd::Refused(error) if error.code.next() == Next::RefreshMetadata => {
                shared.cluster.follow(&topic, batch.key.partition, error.hint.as_deref());
            }
            AttemptEnd::Refused(ApiError { code: ErrorCode::UnknownTopic | ErrorCode::UnknownPartition, .. })
            | AttemptEnd::Lost { .. } => shared.cluster.refresh_soon(),
            _ => {}
        }
        let node = if broker == 0 { "the client".to_owned() } else { format!("broker {broker}") };
        let backoff = shared.cluster.config().backoff;
        match judge(&mut batch.progress, end, &node, now, backoff, &mut self.dice) {
            Verdict::Retry(at) => {
                tracing::debug!(target: LOG_TARGET, topic = %topic, partition = batch.key.partition, attempts = batch.progress.attempts,
                    failure = batch.progress.last_failure, "the batch will be sent again");
                let key = batch.key;
                shared.state.lock().batches.retry(batch, at);
                self.failed(key, now);
            }
            Verdict::Written(receipt) => {
                let mut state = shared.state.lock();
                state.batches.acknowledge(&batch);
                state.topics.slots[batch.key.topic as usize].failing.worked(batch.key.partition);
                drop(state);
                self.report(batch.key, batch.records, batch.progress.attempts, Ok(receipt.base_offset));
                batch.ticket.written(receipt);
            }
            Verdict::Failed { effect, error } => {
                shared.state.lock().settle_failed(&batch, &error);
                self.report_failure(&mut batch, effect, error);
            }
        }
    }

    fn report_failure(&self, batch: &mut Batch<Ticket>, effect: Effect, error: Error) {
        let topic = self.shared.state.lock().topics.name(batch.key.topic);
        tracing::debug!(target: LOG_TARGET, topic = %topic, partition = batch.key.partition, records = batch.records, %error, "the batch failed");
        let attempts = batch.progress.attempts;
        self.report(batch.key, batch.records, attempts, Err((effect, &error)));
        let bytes = batch.build().ok();
        batch.ticket.failed(effect, error, attempts, bytes);
    }

    fn report(&self, key: Key, records: u32, attempts: u32, outcome: Result<Option<u64>, (Effect, &Error)>) {
        let Some(on_batch) = &self.shared.on_batch else { return };
        let topic = self.shared.state.lock().topics.name(key.topic);
        on_batch(&BatchReport { topic: &topic, partition: key.partition, records, attempts, outcome });
    }

    /// The producer is closed: waiting batches were not written, unless an earlier attempt may have been; the outcome of unanswered
    /// ones is unknown.
    fn abandon(mut self) {
        let waiting = self.shared.state.lock().drain();
        for mut batch in waiting {
            let effect = if batch.progress.maybe_written { Effect::Unknown } else { Effect::NotWritten };
            self.report_failure(&mut batch, effect, Error::Closed);
        }
        for Unanswered { ticket, key, records, attempts } in std::mem::take(&mut self.unanswered).into_values() {
            self.report(key, records, attempts, Err((Effect::Unknown, &Error::Closed)));
            ticket.failed(Effect::Unknown, Error::Closed, attempts, None);
        }
        self.shared.progress.notify_waiters();
    }
}

#[cfg(test)]
mod tests;
