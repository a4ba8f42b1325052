//! The records of a drill, and how they are read back: by a new consumer that sees only committed transactions, from the first record of each
//! partition to its end.

use crate::limits::{DRILL_READ_PATIENCE, DRILL_RECORD_BYTES, POLL_INTERVAL};
use client::{Consumer, ConsumerConfig, ConsumerRecord, Error, Start};
use std::collections::BTreeMap;
use tokio::time::timeout;

/// What a record says about itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Mark {
    /// The partition that it was first written to, counted through all topics of the workload.
    pub(super) stream: usize,
    pub(super) sequence: u64,
}

impl Mark {
    pub(super) fn value(self) -> String {
        format!("{:.<DRILL_RECORD_BYTES$}", format!("{} {} ", self.stream, self.sequence))
    }

    /// None unless the record is, byte for byte, one that a drill writes.
    pub(super) fn of(record: &ConsumerRecord) -> Option<Self> {
        let value = std::str::from_utf8(record.value.as_deref()?).ok()?;
        let mut words = value.split(' ');
        let mark = Self { stream: words.next()?.parse().ok()?, sequence: words.next()?.parse().ok()? };
        (mark.value() == value).then_some(mark)
    }
}

/// The records of a partition by their offsets, or why it cannot be read.
pub(super) type Found<T> = Result<BTreeMap<u64, T>, String>;

/// The records in each of the first partitions of a topic.
pub(super) async fn marks(bootstrap: &str, topic: &str, partitions: u32) -> BTreeMap<u32, Found<Mark>> {
    let read = async |partition| {
        let outcome = timeout(DRILL_READ_PATIENCE, read_partition(bootstrap, topic, partition)).await;
        let late = |_| Err(format!("it could not be read within {} s", DRILL_READ_PATIENCE.as_secs()));
        (partition, outcome.unwrap_or_else(late))
    };
    futures_util::future::join_all((0..partitions).map(read)).await.into_iter().collect()
}

async fn read_partition(bootstrap: &str, topic: &str, partition: u32) -> Found<Mark> {
    let text = |error: Error| error.to_string();
    let config = ConsumerConfig::new(bootstrap).and_then(|config| config.set("isolation.level", "read_committed"));
    let mut consumer = Consumer::new(config.map_err(|error| error.to_string())?);
    let ends = consumer.offsets(topic, Some(&[partition]), Start::Latest).await.map_err(text)?;
    let end = ends.found.get(&partition).copied().flatten().ok_or("its end is not known")?;
    consumer.assign(topic, Some(&[partition]), Start::Earliest).await.map_err(text)?;
    let mut marks = BTreeMap::new();
    // The last offsets may be markers of transactions, which move the position without a record.
    while consumer.position(topic, partition).is_none_or(|position| position < end) {
        if let Ok(record) = timeout(POLL_INTERVAL, consumer.recv()).await {
            let record = record.map_err(text)?;
            let offset = record.offset;
            let mark = Mark::of(&record).ok_or_else(|| format!("the record at offset {offset} was never written"))?;
            if marks.last_key_value().is_some_and(|(last, _)| *last >= offset) {
                return Err(format!("offset {offset} comes after a higher or equal one"));
            }
            marks.insert(offset, mark);
        }
    }
    Ok(marks)
}
