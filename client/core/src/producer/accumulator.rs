//! Collects records into batches, and decides when each batch is sent, retried, split, moved to another partition or given up.
//! Pure: knows no leaders, sockets or clock, and does not compress (whoever takes a batch builds it).
//!
//! Batches of a partition are sent in the order in which they were opened, a retried one before all younger ones, and at
//! most `max_in_flight` of them are unanswered. Those of an idempotent producer get numbers (see [`super::sequences`]). A batch is settled
//! when its outcome is known; until then it counts as used memory.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

pub use super::schedule::Key;

use super::schedule::{Schedule, Times};
use super::sequences::{Position, ProducerEpoch, Sequence, Window};
use super::verdict::Progress;
use crate::limits::of_format;
use bytes::{Bytes, BytesMut};
use protocol::batch::{
    BatchBuilder, BatchError, Compression, Header, Record, RecordHeader, records, set_producer, set_transactional,
};
use protocol::error::ErrorCode;
use protocol::ids::Millis;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use uuid::Uuid;

/// Distance between the ids of consecutive batches. The parts of a split batch get the ids in between, which is enough because a
/// batch has fewer records than this.
const ID_STEP: u64 = 1 << 24;

/// The producer's options that matter here.
#[derive(Debug, Clone, Copy)]
pub struct Settings {
    /// Bytes of records at which a batch is closed.
    pub batch_bytes: usize,
    /// How long an open batch waits for more records.
    pub linger_ms: u64,
    /// Largest size of all batches that are not settled, in bytes.
    pub memory_bytes: usize,
    /// Largest number of unanswered batches of a partition.
    pub max_in_flight: usize,
    /// The limit of unanswered batches for an idempotent producer; `None` if the producer is not idempotent.
    pub idempotent_in_flight: Option<usize>,
    /// Whether all batches are parts of transactions.
    pub in_transactions: bool,
    /// Time after which a batch is given up.
    pub delivery_timeout_ms: u64,
    /// Compression of batches.
    pub compression: Compression,
}

/// A record's parts.
#[derive(Debug, Clone, Copy)]
pub struct Parts<'a> {
    /// Time in ms since 1970.
    pub timestamp: i64,
    /// Key.
    pub key: Option<&'a [u8]>,
    /// Value.
    pub value: Option<&'a [u8]>,
    /// Headers.
    pub headers: &'a [RecordHeader],
}

impl Parts<'_> {
    /// Memory that the record counts for, in bytes.
    pub fn bytes(&self) -> usize {
        BatchBuilder::record_len_bound(self.key, self.value, self.headers)
    }
}

impl<'a> From<&'a Record> for Parts<'a> {
    fn from(record: &'a Record) -> Self {
        let (key, value) = (record.key.as_deref(), record.value.as_deref());
        Self { timestamp: record.timestamp, key, value, headers: &record.headers }
    }
}

/// A batch: open for records, waiting to be sent, or sent and unanswered. The producer attaches a ticket of its own to each.
#[derive(Debug)]
pub struct Batch<T> {
    /// Grows in the order in which the producer opens batches.
    pub id: u64,
    /// The partition that it is for.
    pub key: Key,
    /// The producer's ticket.
    pub ticket: T,
    /// Number of records.
    pub records: u32,
    /// Attempts so far, and the deadline.
    pub progress: Progress,
    /// Its producer id, epoch and sequence number, assigned when it is first sent. Always `None` if the producer is not idempotent.
    sequence: Option<Sequence>,
    in_transaction: bool,
    content: Content,
    max_bytes: usize,
    charged: usize,
    /// Whether none of its records has a key or a given partition.
    anywhere: bool,
}

#[derive(Debug)]
enum Content {
    Records(BatchBuilder),
    Built(Bytes),
    Unbuildable(BatchError),
}

impl<T> Batch<T> {
    /// The bytes to send, built and compressed once. Fails if the topic does not accept so large a batch.
    pub fn bytes(&mut self) -> Result<Bytes, BatchError> {
        let (size, limit) = (self.build()?.len(), self.max_bytes);
        // The topic's limit may have been higher when this batch was first sent. Send it anyway: only the leader knows whether it
        // was written.
        let is_doubtful = self.sequence.is_some() && self.progress.maybe_written;
        if size > limit && !is_doubtful {
            return Err(BatchError::TooLarge { size, limit });
        }
        self.write_sequence();
        self.build()
    }

    /// Updates the producer epoch and sequence number in the encoded batch if they have changed.
    fn write_sequence(&mut self) {
        let (Content::Built(bytes), Some(sequence)) = (&mut self.content, self.sequence) else { return };
        let Sequence { producer: ProducerEpoch { id, epoch }, first, .. } = sequence;
        let written =
            Header::parse(bytes).map(|header| (header.producer_id, header.producer_epoch, header.base_sequence));
        if written != Ok((id, epoch, first)) {
            let mut own = BytesMut::from(std::mem::take(bytes));
            set_producer(&mut own, id, epoch, first);
            *bytes = own.freeze();
        }
    }

    /// Like [`Batch::bytes`] without the size limit, for returning the records to the application.
    pub fn build(&mut self) -> Result<Bytes, BatchError> {
        let content = std::mem::replace(&mut self.content, Content::Unbuildable(BatchError::Empty));
        self.content = match content {
            Content::Records(mut records) => {
                if let Some(Sequence { producer: ProducerEpoch { id, epoch }, first, .. }) = self.sequence {
                    records.set_producer(id, epoch, first);
                }
                let built = records.build().map(|mut batch| {
                    if self.in_transaction {
                        set_transactional(&mut batch, false);
                    }
                    Bytes::from(batch)
                });
                built.map_or_else(Content::Unbuildable, Content::Built)
            }
            built => built,
        };
        match &self.content {
            Content::Built(bytes) => Ok(bytes.clone()),
            Content::Unbuildable(error) => Err(error.clone()),
            Content::Records(_) => Err(BatchError::Empty),
        }
    }

    /// Lowers the size that the topic accepts.
    pub(crate) fn limit(&mut self, max_bytes: usize) {
        self.max_bytes = self.max_bytes.min(max_bytes);
    }

    fn add(&mut self, record: &Parts<'_>) -> Result<(), BatchError> {
        let Content::Records(records) = &mut self.content else { return Err(BatchError::Empty) };
        records.push(record.timestamp, record.key, record.value, record.headers)?;
        self.records += 1;
        self.charged += record.bytes();
        Ok(())
    }

    fn has_room(&self, bytes: usize, target: usize) -> bool {
        matches!(&self.content, Content::Records(records) if records.uncompressed_len() + bytes <= target)
    }

    /// Whether the batch may go to another partition: none of its records is bound to this one, and it was certainly not written. A
    /// transactional batch that was already sent stays, because moving it would leave a gap in the sequence numbers.
    fn may_move(&self) -> bool {
        self.anywhere && !self.progress.maybe_written && !(self.in_transaction && self.sequence.is_some())
    }

    /// Its records, their compression and its size; `None` if it cannot be split.
    fn take_apart(&mut self) -> Option<(Vec<Record>, Compression, usize)> {
        let bytes = self.build().ok().filter(|_| self.records > 1)?;
        let compression = Header::parse(&bytes).ok()?.attributes.compression().ok()?;
        let read = records(&bytes, &of_format()).ok()?.map(|stored| stored.map(|stored| stored.record));
        Some((read.collect::<Result<_, _>>().ok()?, compression, bytes.len()))
    }
}

/// The batches of one partition.
#[derive(Debug)]
struct Queue<T> {
    open: Option<Batch<T>>,
    closed: VecDeque<Batch<T>>,
    /// Batches to retry with their original sequence numbers, in sequence order. They are sent before all others.
    again: BTreeMap<u64, Batch<T>>,
    window: Window,
    /// Number of unanswered batches.
    out: usize,
    blocked_until: Millis,
    flush: bool,
    /// This partition's entry in the schedule.
    times: Times,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Self::resume(None)
    }
}

impl<T> Queue<T> {
    /// An empty queue, whose sequence numbers go on at this position.
    fn resume(position: Option<Position>) -> Self {
        Self {
            open: None,
            closed: VecDeque::new(),
            again: BTreeMap::new(),
            window: Window::resume(position.unwrap_or_default()),
            out: 0,
            blocked_until: 0,
            flush: false,
            times: Times::default(),
        }
    }

    fn is_idle(&self) -> bool {
        self.open.is_none() && !self.has_closed() && self.out == 0
    }

    fn has_closed(&self) -> bool {
        !(self.closed.is_empty() && self.again.is_empty())
    }

    fn close_open(&mut self) {
        self.closed.extend(self.open.take());
    }

    /// Requeues a batch: in sequence order if it keeps its sequence numbers, and otherwise before all younger batches.
    fn put_back(&mut self, batch: Batch<T>) {
        if let Some(sequence) = batch.sequence.filter(|sequence| self.window.holds(sequence)) {
            self.again.insert(sequence.place, batch);
            return;
        }
        let at = self.closed.partition_point(|b| b.id < batch.id);
        self.closed.insert(at, batch);
    }

    /// Removes the closed batches that `which` selects.
    fn remove_closed(&mut self, which: impl Fn(&Batch<T>) -> bool) -> Vec<Batch<T>> {
        let closed = std::mem::take(&mut self.again).into_values().chain(self.closed.drain(..));
        let (gone, kept): (Vec<_>, Vec<_>) = closed.partition(which);
        kept.into_iter().for_each(|batch| self.put_back(batch));
        gone
    }

    /// A batch is not sent to this partition again.
    fn dropped(&mut self, batch: &Batch<T>) {
        if let Some(sequence) = &batch.sequence {
            self.window.dropped(sequence, batch.progress.maybe_written);
        }
    }

    /// Whether another batch may be sent.
    fn may_send(&self, settings: &Settings, identity: Identity) -> bool {
        match (identity, settings.idempotent_in_flight) {
            (Identity::Known(_), Some(most)) => self.window.has_room(self.out, !self.again.is_empty(), most),
            (Identity::Missing | Identity::Asked, _) => false,
            _ => self.out < settings.max_in_flight,
        }
    }

    /// The first closed batch is the oldest, so it has the earliest deadline.
    fn times(&self, settings: &Settings, identity: Identity) -> Times {
        let waiting = self.again.values().chain(self.closed.front()).chain(&self.open);
        let expire = waiting.map(|b| b.progress.deadline).min();
        let (leave, hurried) = match &self.open {
            _ if !self.may_send(settings, identity) => (None, None),
            _ if self.has_closed() => (Some(self.blocked_until), None),
            Some(_) if self.flush => (Some(self.blocked_until), None),
            Some(open) => {
                let lingered = open.progress.created.saturating_add(settings.linger_ms);
                (Some(lingered.max(self.blocked_until)), Some(self.blocked_until))
            }
            None => (None, None),
        };
        Times { leave, hurried, expire }
    }

    fn bytes(&self) -> usize {
        self.again.values().chain(&self.closed).chain(&self.open).map(|b| b.charged).sum()
    }
}

/// Where a record went.
#[derive(Debug)]
pub struct Pushed<'a, T> {
    /// The ticket of its batch.
    pub ticket: &'a T,
    /// Its index in the batch.
    pub index: u32,
    /// Whether a batch was opened or closed, so that the sender should check what is ready.
    pub look: bool,
}

/// Why a record was not accepted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PushError {
    /// The memory is in use.
    Full,
    /// The record cannot be part of any batch.
    Batch(BatchError),
}

/// The id of the producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Identity {
    /// The producer is not idempotent, and needs no id.
    None,
    /// The producer needs an id, and sends nothing until it has one.
    Missing,
    /// The producer needs an id, and has requested one.
    Asked,
    Known(ProducerEpoch),
}

/// All batches of a producer.
#[derive(Debug)]
pub struct Accumulator<T> {
    settings: Settings,
    identity: Identity,
    queues: BTreeMap<Key, Queue<T>>,
    /// Where the sequence numbers of partitions without a queue go on.
    positions: BTreeMap<Key, Position>,
    /// The number of the topic name under which a producer id is used, by topic id, partition and producer id.
    names: BTreeMap<(Uuid, u32, i64), u32>,
    schedule: Schedule,
    outstanding: BTreeSet<u64>,
    next_id: u64,
    used: usize,
    /// Somebody waits for memory, so no batch lingers.
    pressed: bool,
}

impl<T> Accumulator<T> {
    /// An empty accumulator.
    pub fn new(settings: Settings) -> Self {
        Self {
            settings,
            identity: if settings.idempotent_in_flight.is_some() { Identity::Missing } else { Identity::None },
            queues: BTreeMap::new(),
            positions: BTreeMap::new(),
            names: BTreeMap::new(),
            schedule: Schedule::default(),
            outstanding: BTreeSet::new(),
            next_id: 0,
            used: 0,
            pressed: false,
        }
    }

    /// Whether a broker has to be asked for a producer id. True once for each id.
    pub fn asks_for_id(&mut self) -> bool {
        let asks = self.identity == Identity::Missing && !self.queues.is_empty();
        if asks {
            self.identity = Identity::Asked;
        }
        asks
    }

    /// Sets the producer id that a broker assigned. `None` means that the brokers do not support idempotence, so the producer works
    /// without it.
    pub fn identify(&mut self, producer: Option<ProducerEpoch>) {
        self.identity = producer.map_or(Identity::None, Identity::Known);
        self.reschedule_all();
    }

    /// Starts a transaction in the epoch that its coordinator assigned. Sequence numbers restart at 0 in every partition. All
    /// batches of the previous transaction must be settled.
    pub fn begin_transaction(&mut self, producer: ProducerEpoch) {
        self.positions.clear();
        self.identify(Some(producer));
    }

    /// Updates the schedule after a change of a partition. Removes the partition if it is idle.
    fn reschedule(&mut self, key: Key) {
        let Some(queue) = self.queues.get_mut(&key) else { return };
        let times = queue.times(&self.settings, self.identity);
        self.schedule.replace(key, std::mem::replace(&mut queue.times, times), times);
        if queue.is_idle() {
            self.positions.extend(queue.window.position().map(|position| (key, position)));
            self.queues.remove(&key);
        }
    }

    fn reschedule_all(&mut self) {
        let keys: Vec<Key> = self.queues.keys().copied().collect();
        keys.into_iter().for_each(|key| self.reschedule(key));
    }

    /// Adds a record to its partition's open batch, or to a new one if it does not fit. `max_batch` is the size of the largest batch
    /// that the topic accepts, in bytes; `ticket` makes the ticket of a new batch.
    pub fn push(
        &mut self,
        key: Key,
        parts: &Parts<'_>,
        max_batch: usize,
        now: Millis,
        ticket: impl FnOnce() -> T,
    ) -> Result<Pushed<'_, T>, PushError> {
        self.add(key, parts, false, max_batch, now, ticket)
    }

    /// Like [`Accumulator::push`]. With `anywhere`, [`Accumulator::move_away`] may take the record to another partition.
    pub(super) fn add(
        &mut self,
        key: Key,
        parts: &Parts<'_>,
        anywhere: bool,
        max_batch: usize,
        now: Millis,
        ticket: impl FnOnce() -> T,
    ) -> Result<Pushed<'_, T>, PushError> {
        let bytes = parts.bytes();
        if bytes > self.settings.memory_bytes {
            let (value, limit) = (bytes as u64, self.settings.memory_bytes as u64);
            return Err(PushError::Batch(BatchError::RecordLimit { field: "size", value, limit }));
        }
        if self.used + bytes > self.settings.memory_bytes {
            self.pressed = true;
            return Err(PushError::Full);
        }
        let settings = self.settings;
        let queue = self.queues.entry(key).or_insert_with(|| Queue::resume(self.positions.remove(&key)));
        let target = settings.batch_bytes.min(max_batch);
        let mut look = false;
        if queue.open.as_ref().is_some_and(|batch| !batch.has_room(bytes, target)) {
            queue.close_open();
            look = true;
        }
        let mut batch = match queue.open.take() {
            Some(batch) => batch,
            None => {
                look = true;
                let progress = Progress::new(now, now.saturating_add(settings.delivery_timeout_ms));
                new_batch(self.next_id, key, ticket(), progress, settings.compression, max_batch)
            }
        };
        if let Err(error) = batch.add(parts) {
            queue.open = (batch.records > 0).then_some(batch);
            self.reschedule(key);
            return Err(PushError::Batch(error));
        }
        let full = !batch.has_room(1, target);
        if batch.id == self.next_id {
            self.outstanding.insert(batch.id);
            self.next_id += ID_STEP;
        }
        batch.anywhere &= anywhere;
        self.used += bytes;
        let index = batch.records - 1;
        if full {
            queue.closed.push_back(batch);
        } else {
            queue.open = Some(batch);
        }
        self.reschedule(key);
        let queue = self.queues.get(&key).expect("a partition with a batch is not forgotten");
        let batch = queue.open.as_ref().or(queue.closed.back()).expect("the batch is open or the last closed one");
        Ok(Pushed { ticket: &batch.ticket, index, look: look || full })
    }

    /// Partitions with a batch that can be sent at `now`.
    pub fn ready(&self, now: Millis) -> Vec<Key> {
        self.schedule.ready(now, self.pressed)
    }

    /// Sets the topic id for the partition's next batches. If the id has changed, the next batch waits until all attempts in flight
    /// have ended.
    pub fn enter(&mut self, key: Key, log: Uuid) {
        // Records that a transaction wrote to a deleted topic were deleted with it.
        if self.settings.in_transactions {
            return;
        }
        if self.queues.get_mut(&key).is_some_and(|queue| queue.window.enter(log)) {
            self.renumber(key);
        }
    }

    /// Gives a partition this producer id instead of the common one, unless it has one already. Returns false if it needs one, and
    /// none is given.
    pub(super) fn identify_partition(&mut self, key: Key, producer: Option<ProducerEpoch>) -> bool {
        let has_choice = matches!(self.identity, Identity::Known(_)) && !self.settings.in_transactions;
        let Some(queue) = self.queues.get_mut(&key).filter(|_| has_choice) else { return true };
        if let Some(producer) = producer {
            queue.window.begin_as(producer);
        }
        queue.window.position().is_some()
    }

    /// The partition has begun a new producer epoch: batches that wait to be sent again will get new numbers, in the order of their age.
    fn renumber(&mut self, key: Key) {
        let Some(queue) = self.queues.get_mut(&key) else { return };
        std::mem::take(&mut queue.again).into_values().for_each(|batch| queue.put_back(batch));
        if queue.window.position().is_some() {
            return self.reschedule(key);
        }
        self.identity = Identity::Missing;
        self.reschedule_all();
    }

    /// Reserves a partition's producer id for this name of its topic. If another name has it, a new id is needed, and this returns false:
    /// both names count from 0, so the leader would take new batches for retries. A new epoch would fence the other name's batches.
    fn claim_id(&mut self, key: Key) -> bool {
        let Identity::Known(common) = self.identity else { return true };
        let Some(queue) = self.queues.get_mut(&key).filter(|_| !self.settings.in_transactions) else { return true };
        let (log, id) = queue.window.log_and_id(common);
        if log.is_nil() || *self.names.entry((log, key.partition, id)).or_insert(key.topic) == key.topic {
            return true;
        }
        queue.window.give_up_id();
        self.renumber(key);
        false
    }

    /// Takes the next batch of a partition that [`Accumulator::ready`] returned. It must come back by [`Accumulator::settle`],
    /// [`Accumulator::acknowledge`], [`Accumulator::retry`] or [`Accumulator::split`]. The flag says whether it was closed before it was full.
    pub fn take(&mut self, key: Key) -> Option<(Batch<T>, bool)> {
        if !self.claim_id(key) {
            return None;
        }
        let queue = self.queues.get_mut(&key).filter(|queue| queue.may_send(&self.settings, self.identity))?;
        let early = !queue.has_closed();
        if early {
            queue.close_open();
        }
        let again = queue.again.pop_first().map(|(_, batch)| batch);
        let mut batch = again.or_else(|| queue.closed.pop_front())?;
        if let Identity::Known(producer) = self.identity {
            batch.sequence = Some(queue.window.send(batch.sequence, batch.records, producer));
            batch.in_transaction = self.settings.in_transactions;
        }
        if queue.closed.is_empty() && queue.open.is_none() {
            queue.flush = false;
        }
        queue.out += 1;
        self.reschedule(key);
        Some((batch, early))
    }

    /// Sends no batch of a partition before `until`.
    pub fn block(&mut self, key: Key, until: Millis) {
        if let Some(queue) = self.queues.get_mut(&key) {
            queue.blocked_until = queue.blocked_until.max(until);
        }
        self.reschedule(key);
    }

    /// Lifts the block of the partitions that `which` selects, because their leaders have changed.
    pub fn unblock(&mut self, which: impl Fn(Key) -> bool) {
        let blocked = self.queues.iter_mut().filter(|(key, queue)| queue.blocked_until > 0 && which(**key));
        let keys: Vec<Key> = blocked.map(|(key, queue)| (queue.blocked_until = 0, *key).1).collect();
        keys.into_iter().for_each(|key| self.reschedule(key));
    }

    /// Returns a batch to be sent again at `at` or later, before all younger ones.
    pub fn retry(&mut self, batch: Batch<T>, at: Millis) {
        let key = batch.key;
        let queue = self.queues.entry(key).or_default();
        queue.out = queue.out.saturating_sub(1);
        queue.window.failed();
        queue.blocked_until = queue.blocked_until.max(at);
        queue.put_back(batch);
        self.reschedule(key);
    }

    /// Handles a leader's refusal of a batch that was taken. Call it before the batch is returned. Leaders detect duplicates, so
    /// some refusals prove that no earlier attempt was written.
    pub fn refused(&mut self, batch: &mut Batch<T>, code: ErrorCode) {
        let Some(sequence) = batch.sequence else { return };
        match code {
            ErrorCode::MessageTooLarge => batch.progress.maybe_written = false,
            // Only the coordinator can give a transactional producer a new epoch, so the transaction has to be aborted.
            ErrorCode::OutOfOrderSequence if self.settings.in_transactions => {
                let queue = self.queues.get(&batch.key);
                batch.progress.is_hopeless = queue.is_some_and(|queue| queue.window.misses_others(&sequence));
            }
            ErrorCode::OutOfOrderSequence
                if self.queues.get_mut(&batch.key).is_some_and(|queue| queue.window.refused(&sequence)) =>
            {
                batch.progress.maybe_written = false;
                self.renumber(batch.key);
            }
            _ => {}
        }
    }

    /// Replaces a batch that was taken by smaller ones, because the topic accepts at most `limit` bytes (0: fewer than the batch
    /// has). `ticket` makes the ticket of a part from the index of its first record in the whole. Returns the batch if it has only one
    /// record or cannot be read.
    pub fn split(
        &mut self,
        mut batch: Batch<T>,
        limit: usize,
        mut ticket: impl FnMut(u32) -> T,
    ) -> Result<(), Box<Batch<T>>> {
        let Some((all, compression, stored)) = batch.take_apart() else { return Err(Box::new(batch)) };
        let whole: usize = all.iter().map(|record| Parts::from(record).bytes()).sum();
        let (limit, most) = if (1..stored).contains(&limit) { (limit, limit) } else { (stored / 2, stored) };
        // Expect the parts to compress like the whole, less a tenth. A part that is still too large is split again.
        let (room, content) = (limit.saturating_sub(Header::LEN), stored.saturating_sub(Header::LEN).max(1));
        let fits = whole.saturating_mul(room) / content / 10 * 9;
        let target = if (1..whole).contains(&fits) { fits } else { whole / 2 };
        let mut progress = batch.progress.clone();
        progress.attempts += 1;
        let mut parts: Vec<Batch<T>> = Vec::new();
        for (index, record) in (0_u32..).zip(&all) {
            let record = Parts::from(record);
            if parts.last().is_none_or(|part| part.charged + record.bytes() > target) {
                let id = batch.id + u64::from(index);
                let part = new_batch(id, batch.key, ticket(index), progress.clone(), compression, most);
                parts.push(Batch { anywhere: batch.anywhere, ..part });
            }
            if parts.last_mut().is_some_and(|part| part.add(&record).is_err()) {
                return Err(Box::new(batch));
            }
        }
        self.outstanding.remove(&batch.id);
        self.outstanding.extend(parts.iter().map(|part| part.id));
        self.used = self.used - batch.charged + parts.iter().map(|part| part.charged).sum::<usize>();
        let queue = self.queues.entry(batch.key).or_default();
        queue.out = queue.out.saturating_sub(1);
        queue.dropped(&batch);
        parts.into_iter().for_each(|part| queue.put_back(part));
        self.reschedule(batch.key);
        Ok(())
    }

    /// Moves the waiting batches of a partition that are not bound to it to other partitions of the topic, each to the one with the
    /// fewest waiting bytes. `moved` is called with each ticket and its new partition.
    pub fn move_away(&mut self, from: Key, to: &[u32], mut moved: impl FnMut(&T, u32)) {
        let Some(queue) = self.queues.get_mut(&from).filter(|_| !to.is_empty()) else { return };
        if queue.open.as_ref().is_some_and(Batch::may_move) {
            queue.close_open();
        }
        let moving = queue.remove_closed(Batch::may_move);
        moving.iter().for_each(|batch| queue.dropped(batch));
        self.reschedule(from);
        for mut batch in moving {
            let key = |partition: &u32| Key { partition: *partition, ..from };
            let Some(target) = to.iter().map(key).min_by_key(|key| self.queued(*key)) else { continue };
            (batch.key, batch.sequence) = (target, None);
            moved(&batch.ticket, target.partition);
            let queue = self.queues.entry(target).or_insert_with(|| Queue::resume(self.positions.remove(&target)));
            // Closed batches are sorted by age, and the open one may be older than the one that is added.
            queue.close_open();
            queue.put_back(batch);
            self.reschedule(target);
        }
    }

    /// Removes a batch that was taken: it was acknowledged.
    pub fn acknowledge(&mut self, batch: &Batch<T>) {
        if let (Some(queue), Some(sequence)) = (self.queues.get_mut(&batch.key), &batch.sequence) {
            queue.window.acknowledged(sequence);
        }
        self.settle(batch);
    }

    /// Removes a batch that was taken: its outcome is known.
    pub fn settle(&mut self, batch: &Batch<T>) {
        if let Some(queue) = self.queues.get_mut(&batch.key) {
            queue.out = queue.out.saturating_sub(1);
        }
        self.release(batch);
    }

    fn release(&mut self, batch: &Batch<T>) {
        self.used -= batch.charged;
        self.pressed = false;
        self.outstanding.remove(&batch.id);
        if let Some(queue) = self.queues.get_mut(&batch.key) {
            queue.dropped(batch);
        }
        self.reschedule(batch.key);
    }

    /// Removes and returns waiting batches whose deadline has passed.
    pub fn expire(&mut self, now: Millis) -> Vec<Batch<T>> {
        self.remove_waiting(self.schedule.expired(now), |b| b.progress.deadline <= now)
    }

    /// Removes and returns all waiting batches.
    pub fn drain(&mut self) -> Vec<Batch<T>> {
        self.remove_waiting(self.queues.keys().copied().collect(), |_| true)
    }

    fn remove_waiting(&mut self, keys: Vec<Key>, which: impl Fn(&Batch<T>) -> bool) -> Vec<Batch<T>> {
        let mut gone = Vec::new();
        for key in keys {
            let Some(queue) = self.queues.get_mut(&key) else { continue };
            if queue.open.as_ref().is_some_and(&which) {
                queue.close_open();
            }
            gone.extend(queue.remove_closed(&which));
        }
        for batch in &gone {
            self.release(batch);
        }
        gone
    }

    /// Lets all existing batches be sent without lingering. Returns an id for [`Accumulator::settled_below`].
    pub fn flush(&mut self) -> u64 {
        self.queues.values_mut().for_each(|queue| queue.flush = true);
        self.reschedule_all();
        self.next_id
    }

    /// Whether all batches with a lower id are settled.
    pub fn settled_below(&self, id: u64) -> bool {
        self.outstanding.first().is_none_or(|first| *first >= id)
    }

    /// The next time at which [`Accumulator::ready`] or [`Accumulator::expire`] returns something new, unless something else
    /// happens before.
    pub fn next_event(&self) -> Option<Millis> {
        self.schedule.next(self.pressed)
    }

    /// Bytes that wait to be sent to a partition.
    pub fn queued(&self, key: Key) -> usize {
        self.queues.get(&key).map_or(0, Queue::bytes)
    }

    /// Size of all batches that are not settled, in bytes.
    pub fn used(&self) -> usize {
        self.used
    }
}

fn new_batch<T>(
    id: u64,
    key: Key,
    ticket: T,
    progress: Progress,
    compression: Compression,
    max_bytes: usize,
) -> Batch<T> {
    let content = Content::Records(BatchBuilder::with_limits(compression, of_format()));
    Batch {
        id,
        key,
        ticket,
        records: 0,
        progress,
        sequence: None,
        in_transaction: false,
        content,
        max_bytes,
        charged: 0,
        anywhere: true,
    }
}

#[cfg(test)]
mod tests;
