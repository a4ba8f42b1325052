//! The outcome of records: one [`Ticket`] for each batch, one [`Delivery`] for each record. A delivery that resolves to `Ok` was
//! acknowledged as `acks` demands; [`Effect::NotWritten`] means that the record is certainly in no log.

use crate::error::{Effect, Error};
use crate::limits::of_format;
use bytes::Bytes;
use parking_lot::Mutex;
use protocol::batch::{RecordHeader, records};
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker};

/// A record to send.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProducerRecord {
    /// Topic.
    pub topic: Arc<str>,
    /// Partition; `None`: chosen by key, or any if there is no key.
    pub partition: Option<u32>,
    /// Key.
    pub key: Option<Bytes>,
    /// Value; `None` is a tombstone.
    pub value: Option<Bytes>,
    /// Headers in order.
    pub headers: Vec<RecordHeader>,
    /// Time in ms since 1970; `None`: the time at which it is sent.
    pub timestamp: Option<i64>,
}

impl ProducerRecord {
    /// A record with a value.
    pub fn new(topic: impl Into<Arc<str>>, value: impl Into<Bytes>) -> Self {
        let (topic, value) = (topic.into(), Some(value.into()));
        Self { topic, partition: None, key: None, value, headers: Vec::new(), timestamp: None }
    }

    /// Sets the key.
    pub fn key(mut self, key: impl Into<Bytes>) -> Self {
        self.key = Some(key.into());
        self
    }

    /// Sets the partition.
    pub fn partition(mut self, partition: u32) -> Self {
        self.partition = Some(partition);
        self
    }
}

/// Where a record was written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Written {
    /// Topic.
    pub topic: Arc<str>,
    /// Partition.
    pub partition: u32,
    /// Offset; `None` with acks=0.
    pub offset: Option<u64>,
    /// The leader epoch in which it was acknowledged; `None` with acks=0.
    pub leader_epoch: Option<u32>,
    /// The broker that acknowledged it; `None` with acks=0.
    pub broker: Option<u32>,
}

/// The acknowledgement of a batch; empty with acks=0.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Receipt {
    /// Offset of its first record.
    pub base_offset: Option<u64>,
    /// The leader epoch in which it was written.
    pub leader_epoch: Option<u32>,
    /// The leader.
    pub broker: Option<u32>,
}

/// A record that was not acknowledged.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{}: {error}", match effect { Effect::NotWritten => "not written", Effect::Unknown => "outcome unknown, it may have been written" })]
pub struct DeliveryFailure {
    /// Whether it may have been written.
    pub effect: Effect,
    /// Why.
    pub error: Error,
    /// The partition it was for.
    pub partition: u32,
    /// Number of attempts.
    pub attempts: u32,
    /// The record. `None` if its batch was unanswered when the producer was closed, or could not be encoded.
    pub record: Option<ProducerRecord>,
}

#[derive(Debug)]
struct Failure {
    effect: Effect,
    error: Error,
    attempts: u32,
    batch: Option<Bytes>,
    records: OnceLock<Vec<ProducerRecord>>,
}

#[derive(Debug, Clone)]
enum State {
    Pending(BTreeMap<u32, Waker>),
    Written(Receipt),
    Failed(Arc<Failure>),
    /// Its records went into these batches: the index of the first record of each, in order.
    Split(Vec<(u32, Ticket)>),
}

/// The outcome of a batch, shared by the deliveries of its records.
#[derive(Debug, Clone)]
pub(crate) struct Ticket(Arc<Cell>);

#[derive(Debug)]
struct Cell {
    topic: Arc<str>,
    partition: AtomicU32,
    state: Mutex<State>,
}

impl Ticket {
    pub(crate) fn new(topic: Arc<str>, partition: u32) -> Self {
        let state = Mutex::new(State::Pending(BTreeMap::new()));
        Self(Arc::new(Cell { topic, partition: AtomicU32::new(partition), state }))
    }

    /// The batch is sent to another partition.
    pub(crate) fn moved(&self, partition: u32) {
        self.0.partition.store(partition, Ordering::Relaxed);
    }

    pub(crate) fn part(&self) -> Self {
        Self::new(self.0.topic.clone(), self.0.partition.load(Ordering::Relaxed))
    }

    /// Settles it: the outcome of each record is that of its part. Each part comes with the index of its first record.
    pub(crate) fn split(&self, parts: Vec<(u32, Ticket)>) {
        self.settle(State::Split(parts));
    }

    pub(crate) fn delivery(&self, index: u32) -> Delivery {
        Delivery { cell: self.0.clone(), index }
    }

    pub(crate) fn written(&self, receipt: Receipt) {
        self.settle(State::Written(receipt));
    }

    /// Settles it: failed. `batch` has the records, to return them to the application.
    pub(crate) fn failed(&self, effect: Effect, error: Error, attempts: u32, batch: Option<Bytes>) {
        let records = OnceLock::new();
        self.settle(State::Failed(Arc::new(Failure { effect, error, attempts, batch, records })));
    }

    fn settle(&self, outcome: State) {
        let before = std::mem::replace(&mut *self.0.state.lock(), outcome);
        let State::Pending(wakers) = before else {
            unreachable!("a batch leaves the accumulator once, and is settled then")
        };
        wakers.into_values().for_each(Waker::wake);
    }
}

/// Resolves when the record's outcome is known. The record is sent even if this is dropped.
#[derive(Debug)]
#[must_use = "a record whose delivery is ignored may be lost unnoticed; drop it explicitly if that is intended"]
pub struct Delivery {
    cell: Arc<Cell>,
    index: u32,
}

impl Future for Delivery {
    type Output = Result<Written, DeliveryFailure>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let (failure, partition) = loop {
            let cell = self.cell.clone();
            let partition = cell.partition.load(Ordering::Relaxed);
            match &mut *cell.state.lock() {
                State::Pending(wakers) => {
                    wakers.insert(self.index, cx.waker().clone());
                    return Poll::Pending;
                }
                State::Written(Receipt { base_offset, leader_epoch, broker }) => {
                    let offset = base_offset.map(|base| base + u64::from(self.index));
                    let (topic, leader_epoch, broker) = (cell.topic.clone(), *leader_epoch, *broker);
                    return Poll::Ready(Ok(Written { topic, partition, offset, leader_epoch, broker }));
                }
                State::Failed(failure) => break (failure.clone(), partition),
                State::Split(parts) => {
                    let after = parts.partition_point(|(first, _)| *first <= self.index);
                    let (first, part) = &parts[after.saturating_sub(1)];
                    (self.cell, self.index) = (part.0.clone(), self.index - first);
                }
            }
        };
        let records = failure.records.get_or_init(|| decode(&self.cell.topic, partition, failure.batch.as_ref()));
        Poll::Ready(Err(DeliveryFailure {
            effect: failure.effect,
            error: failure.error.clone(),
            partition,
            attempts: failure.attempts,
            record: records.get(self.index as usize).cloned(),
        }))
    }
}

fn decode(topic: &Arc<str>, partition: u32, batch: Option<&Bytes>) -> Vec<ProducerRecord> {
    let decoded = batch.and_then(|batch| records(batch, &of_format()).ok());
    let record = |stored: protocol::batch::StoredRecord| ProducerRecord {
        topic: topic.clone(),
        partition: Some(partition),
        key: stored.record.key,
        value: stored.record.value,
        headers: stored.record.headers,
        timestamp: Some(stored.record.timestamp),
    };
    decoded.into_iter().flatten().map_while(Result::ok).map(record).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use protocol::batch::{BatchBuilder, Compression};

    fn ticket() -> Ticket {
        Ticket::new("t".into(), 3)
    }

    #[test]
    fn offsets_count_from_the_base() {
        let ticket = ticket();
        let mut second = ticket.delivery(1);
        assert!((&mut second).now_or_never().is_none());
        ticket.written(Receipt { base_offset: Some(40), leader_epoch: Some(6), broker: Some(2) });
        assert_eq!(second.now_or_never().unwrap().unwrap().offset, Some(41));
    }

    #[test]
    fn a_record_of_a_split_batch_has_the_outcome_of_its_part() {
        let whole = ticket();
        let mut deliveries = [0, 1, 2].map(|index| whole.delivery(index));
        assert!((&mut deliveries[2]).now_or_never().is_none());
        let (first, second) = (whole.part(), whole.part());
        whole.split(vec![(0, first.clone()), (1, second.clone())]);
        second.moved(5);
        first.failed(Effect::NotWritten, Error::Closed, 1, None);
        second.written(Receipt { base_offset: Some(70), ..Receipt::default() });
        let [a, b, c] = deliveries.map(|delivery| delivery.now_or_never().expect("both are settled"));
        assert_eq!(a.expect_err("its part failed").partition, 3);
        assert_eq!(
            [b, c].map(|written| written.map(|w| (w.partition, w.offset)).ok()),
            [Some((5, Some(70))), Some((5, Some(71)))]
        );
    }

    #[test]
    fn a_failure_returns_each_record() {
        let mut batch = BatchBuilder::new(Compression::Lz4);
        batch.push(7, Some(b"k0"), Some(b"v0"), &[]).unwrap();
        batch.push(8, None, None, &[RecordHeader { key: "h".into(), value: None }]).unwrap();
        let ticket = ticket();
        let deliveries = [ticket.delivery(0), ticket.delivery(1)];
        ticket.failed(Effect::Unknown, Error::Closed, 2, Some(batch.build().unwrap().into()));
        let [first, second] = deliveries.map(|d| d.now_or_never().unwrap().unwrap_err());
        let first = first.record.unwrap();
        assert_eq!((first.key.as_deref(), first.value.as_deref()), (Some(&b"k0"[..]), Some(&b"v0"[..])));
        assert_eq!((first.partition, first.timestamp), (Some(3), Some(7)));
        assert_eq!(second.to_string(), "outcome unknown, it may have been written: the client is closed");
        assert_eq!(second.record.unwrap().headers.len(), 1);
    }
}
