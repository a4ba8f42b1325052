//! The producer. [`Producer::send`] puts a record into a batch and returns; a background task sends the batches.
//!
//! An attempt whose answer was lost is repeated until `delivery.timeout.ms`. If the time runs out after such an attempt, the outcome is
//! [`Effect::Unknown`]. With `enable.idempotence`, the default for acks=all, brokers recognise repeated batches: records are stored once, and
//! those with a key or a given partition in the order in which they were sent. Without it a record may be stored twice, and the order is kept
//! only as long as `max.in.flight` is 1.
//!
//! With a `transactional.id`, records are sent in transactions: see [`Producer::transaction`].

pub mod accumulator;
mod connection;
mod delivery;
mod identity;
pub mod partitioner;
pub mod schedule;
mod sender;
pub mod sequences;
mod transaction;
pub mod verdict;

pub use delivery::{Delivery, DeliveryFailure, ProducerRecord, Written};
pub use sender::{BatchReport, OnBatch};
pub use transaction::{Transaction, TransactionError};

use crate::cluster::Cluster;
use crate::config::ProducerConfig;
use crate::error::{Effect, Error};
use crate::limits;
use accumulator::{Accumulator, Key, Parts, PushError, Settings};
use delivery::Ticket;
use parking_lot::Mutex;
use partitioner::partition_of_key;
use protocol::batch::{BatchError, Compression, Header};
use protocol::error::ApiError;
use sender::{ProducerInner, Sender, Slot, State, Topics};
use sequences::ProducerEpoch;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;
use transaction::TransactionManager;

/// A record that the producer did not accept.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{error}")]
pub struct SendError {
    /// Why. Nothing was sent.
    pub error: Error,
    /// The record, given back.
    pub record: Box<ProducerRecord>,
}

/// Why a record is not accepted. `NoRouting` and `Full` are temporary.
enum Refusal {
    NoRouting,
    Full,
    Error(Error),
}

/// Sends records. Dropping it gives up what was not sent yet, see [`Producer::close`].
pub struct Producer {
    shared: Arc<ProducerInner>,
    /// Present if the producer has a `transactional.id`.
    manager: Option<Arc<TransactionManager>>,
}

impl fmt::Debug for Producer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Producer").field("acks", &self.shared.config.acks).finish_non_exhaustive()
    }
}

impl Producer {
    /// A producer. Must be called inside a tokio runtime. It connects when the first record is sent.
    pub fn new(config: ProducerConfig) -> Self {
        Self::build(Cluster::new(config.client.clone()), config, None)
    }

    /// A producer that reports the outcome of each batch, before the deliveries of its records resolve.
    pub fn with_reports(config: ProducerConfig, on_batch: OnBatch) -> Self {
        Self::build(Cluster::new(config.client.clone()), config, Some(on_batch))
    }

    pub(crate) fn build(cluster: Cluster, config: ProducerConfig, on_batch: Option<OnBatch>) -> Self {
        cluster.edit_routes(|routes| routes.transactional_id.clone_from(&config.transactional_id));
        let manager = TransactionManager::new(&config, &cluster);
        Self { shared: Self::start(cluster, config, on_batch), manager }
    }

    /// Starts the task that sends batches.
    fn start(cluster: Cluster, config: ProducerConfig, on_batch: Option<OnBatch>) -> Arc<ProducerInner> {
        let batches = Accumulator::new(Settings {
            batch_bytes: config.batch_bytes,
            linger_ms: config.linger_ms,
            memory_bytes: config.buffer_memory,
            max_in_flight: config.max_in_flight.unwrap_or(limits::MAX_IN_FLIGHT),
            idempotent_in_flight: config.idempotent_in_flight(),
            in_transactions: !config.transactional_id.is_empty(),
            delivery_timeout_ms: config.delivery_timeout_ms,
            compression: config.compression,
        });
        let shared = Arc::new(ProducerInner {
            cluster,
            config,
            state: Mutex::new(State {
                batches,
                topics: Topics::default(),
                ids: Default::default(),
                closed: false,
                failure: None,
            }),
            wake: Notify::new(),
            progress: Notify::new(),
            on_batch,
        });
        tokio::spawn(Sender::run(shared.clone()));
        shared
    }

    /// Prepares the accumulator for a transaction in this epoch, and restarts the sender if the last transaction stopped it.
    fn begin_batches(&mut self, producer: ProducerEpoch) {
        if self.shared.state.lock().closed {
            let ProducerInner { cluster, config, on_batch, .. } = &*self.shared;
            self.shared = Self::start(cluster.clone(), config.clone(), on_batch.clone());
        }
        let mut state = self.shared.state.lock();
        state.batches.begin_transaction(producer);
        state.failure = None;
    }

    /// Stops the sender if an aborted transaction still has batches, so that they are not retried. The next transaction starts a
    /// new sender.
    fn abandon_batches(&self) {
        if self.shared.state.lock().batches.used() > 0 {
            self.shared.close();
        }
    }

    /// Waits until all records of the transaction are written. Error: why one of them is not.
    async fn written(&self) -> Result<(), Error> {
        self.flush_unless(|state| state.failure.is_some()).await;
        self.shared.state.lock().failure.clone().map_or(Ok(()), Err)
    }

    /// Sends a record. Waits for at most `max.block.ms` while the buffer is full or the topic's leaders are not known.
    /// The delivery resolves to the record's outcome; the record is sent even if the delivery is dropped. Errors: the buffer stayed full,
    /// the topic or partition does not exist, or the record is too large. It is given back.
    pub async fn send(&self, record: ProducerRecord) -> Result<Delivery, SendError> {
        if self.manager.is_some() {
            return Err(SendError { error: Error::NoTransaction, record: Box::new(record) });
        }
        self.send_now(record).await
    }

    async fn send_now(&self, record: ProducerRecord) -> Result<Delivery, SendError> {
        if let Ok(delivery) = self.push(&record) {
            return Ok(delivery);
        }
        self.send_slowly(&record).await.map_err(|error| SendError { error, record: Box::new(record) })
    }

    async fn send_slowly(&self, record: &ProducerRecord) -> Result<Delivery, Error> {
        let deadline = Instant::now() + Duration::from_millis(self.shared.config.max_block_ms);
        loop {
            // Listen before the attempt, to notice if memory is released in between.
            let progress = self.shared.progress.notified();
            tokio::pin!(progress);
            progress.as_mut().enable();
            match self.push(record) {
                Ok(delivery) => return Ok(delivery),
                Err(Refusal::Error(error)) => return Err(error),
                Err(Refusal::NoRouting) => {
                    let left = deadline.saturating_duration_since(Instant::now());
                    self.prepare(&record.topic, left).await?;
                }
                Err(Refusal::Full) => {
                    self.shared.wake.notify_one();
                    if tokio::time::timeout_at(deadline, progress).await.is_err() {
                        return Err(Error::BufferFull { limit: self.shared.config.buffer_memory });
                    }
                }
            }
        }
    }

    /// Sends a record without waiting. Errors: as [`Producer::send`]. [`Error::BufferFull`] can be retried, and so can a topic that was
    /// not used before (see [`Producer::prepare`]).
    pub fn try_send(&self, record: ProducerRecord) -> Result<Delivery, SendError> {
        if self.manager.is_some() {
            return Err(SendError { error: Error::NoTransaction, record: Box::new(record) });
        }
        self.push(&record).map_err(|refusal| {
            let error = match refusal {
                Refusal::Error(error) => error,
                Refusal::Full => Error::BufferFull { limit: self.shared.config.buffer_memory },
                Refusal::NoRouting => Error::Timeout {
                    request: "routing",
                    waited_ms: 0,
                    effect: Effect::NotWritten,
                    last: format!("the leaders of topic {} are not known yet", record.topic),
                },
            };
            SendError { error, record: Box::new(record) }
        })
    }

    /// Looks up a topic's leaders, so that the first record does not have to wait for that. Errors: the topic does not exist, or no broker
    /// answers in time.
    pub async fn prepare(&self, topic: &Arc<str>, within: Duration) -> Result<(), Error> {
        let info = self.shared.cluster.topic(topic, within.as_millis() as u64).await?;
        self.shared.state.lock().topics.learn(topic, info);
        Ok(())
    }

    fn push(&self, record: &ProducerRecord) -> Result<Delivery, Refusal> {
        let shared = &*self.shared;
        let parts = Parts {
            timestamp: record.timestamp.unwrap_or_else(transport::clock::wall_ms),
            key: record.key.as_deref(),
            value: record.value.as_deref(),
            headers: &record.headers,
        };
        let now = shared.cluster.clock().now();
        let mut state = shared.state.lock();
        if state.closed {
            return Err(Refusal::Error(Error::Closed));
        }
        let State { batches, topics, .. } = &mut *state;
        let number = *topics.numbers.get(&record.topic).ok_or(Refusal::NoRouting)?;
        let slot = &mut topics.slots[number as usize];
        let info = slot.info.as_ref().ok_or(Refusal::NoRouting)?;
        let Slot { sticky, failing, .. } = slot;
        let partitions = info.partitions.len() as u32;
        let partition = match (record.partition, &record.key) {
            (Some(partition), _) => {
                info.check_partition(&record.topic, partition).map(|()| partition).map_err(refused)?
            }
            (None, Some(key)) => partition_of_key(key, partitions),
            (None, None) => {
                let led = |p: u32| info.partitions.get(p as usize).is_some_and(|state| state.leader.is_some());
                let queued = |p| batches.queued(Key { topic: number, partition: p });
                let writable = |p| led(p) && !failing.is_avoided(p, now);
                sticky.choose(partitions, parts.bytes(), shared.config.batch_bytes, writable, queued)
            }
        };
        let limit = info.max_message_bytes;
        let least = parts.key.map_or(0, <[u8]>::len) + parts.value.map_or(0, <[u8]>::len) + Header::LEN;
        if shared.config.compression == Compression::None && least > limit {
            return Err(too_large(record, BatchError::TooLarge { size: least, limit }));
        }
        let key = Key { topic: number, partition };
        let ticket = || Ticket::new(slot.name.clone(), partition);
        let anywhere = record.partition.is_none() && record.key.is_none();
        match batches.add(key, &parts, anywhere, limit, now, ticket) {
            Ok(pushed) => {
                let (delivery, wake) = (pushed.ticket.delivery(pushed.index), pushed.look);
                drop(state);
                if wake {
                    shared.wake.notify_one();
                }
                Ok(delivery)
            }
            Err(PushError::Full) => Err(Refusal::Full),
            Err(PushError::Batch(error)) => Err(too_large(record, error)),
        }
    }

    /// Sends all waiting records without lingering, and waits until the outcome of each is known.
    pub async fn flush(&self) {
        self.flush_unless(|_| false).await;
    }

    /// Like [`Producer::flush`], but returns early once `reason` is true.
    async fn flush_unless(&self, reason: impl Fn(&State) -> bool) {
        let upto = self.shared.state.lock().batches.flush();
        self.shared.wake.notify_one();
        loop {
            let progress = self.shared.progress.notified();
            tokio::pin!(progress);
            progress.as_mut().enable();
            let is_over = {
                let state = self.shared.state.lock();
                state.closed || state.batches.settled_below(upto) || reason(&state)
            };
            if is_over {
                return;
            }
            progress.await;
        }
    }

    /// Flushes for at most `timeout`, then closes. Records that are still waiting are not written, and the outcome of
    /// unacknowledged ones is unknown. Returns true if the flush finished.
    pub async fn close(self, timeout: Duration) -> bool {
        tokio::time::timeout(timeout, self.flush()).await.is_ok()
    }

    /// Bytes of records that wait to be sent or to be acknowledged.
    pub fn buffered_bytes(&self) -> usize {
        self.shared.state.lock().batches.used()
    }
}

impl Drop for Producer {
    fn drop(&mut self) {
        self.shared.close();
    }
}

fn refused(error: ApiError) -> Refusal {
    Refusal::Error(Error::Refused { request: "send", node: "the client".to_owned(), error: Box::new(error) })
}

fn too_large(record: &ProducerRecord, error: BatchError) -> Refusal {
    Refusal::Error(Error::Batch { context: format!("record for topic {}", record.topic), error })
}
