//! What was written to a log that is compacted, and what readers must find in it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use log::{Log, LogError};
use protocol::batch::{self, BatchBuilder, Compression, Header, Limits, Record, StoredRecord};

use crate::common::read_all;

const TRANSACTIONAL: u8 = 0x10;
const CONTROL: u8 = 0x20;

/// A batch to be written.
#[derive(Debug, Clone, Copy)]
pub(super) struct Write {
    /// Key of the first record; the others have the next ones. `None`: the records have no keys.
    pub(super) key: Option<u8>,
    /// Whether the records have values. Otherwise they are tombstones.
    pub(super) has_values: bool,
    pub(super) records: u8,
    pub(super) codec: Compression,
    pub(super) epoch: u32,
    /// Its id, and the sequence number of the first record.
    pub(super) producer: Option<(i64, i32)>,
    pub(super) is_transactional: bool,
}

impl Write {
    /// Two records with this key and the next one.
    pub(super) fn of(key: u8, has_values: bool) -> Write {
        Write {
            key: Some(key),
            has_values,
            records: 2,
            codec: Compression::None,
            epoch: 1,
            producer: None,
            is_transactional: false,
        }
    }
}

pub(super) fn header(batch: &[u8]) -> Header {
    Header::parse(batch).expect("a batch of ours")
}

pub(super) fn records(batch: &Bytes) -> Vec<StoredRecord> {
    let records = batch::records(batch, &Limits::default()).expect("a batch of ours");
    records.collect::<Result<_, _>>().expect("good records")
}

fn set_attributes(batch: &mut [u8], bits: u8) {
    batch[22] |= bits;
    let crc = crc32c::crc32c(&batch[Header::CRC_FROM..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
}

/// Everything that was appended and not cut off.
#[derive(Debug, Clone, Default)]
pub(super) struct History {
    batches: Vec<Bytes>,
    /// Those of each batch.
    records: Vec<Vec<StoredRecord>>,
    /// Makes each record another one.
    written: u64,
}

/// The value of each key. Records without one may be there or not.
type Contents<'a> = BTreeMap<&'a Bytes, &'a Bytes>;

impl History {
    pub(super) fn len(&self) -> usize {
        self.batches.len()
    }

    pub(super) fn batches(&self) -> &[Bytes] {
        &self.batches
    }

    pub(super) fn append(&mut self, log: &mut Log, write: &Write) -> Result<(), LogError> {
        let mut builder = BatchBuilder::new(write.codec);
        for number in 0..write.records {
            self.written += 1;
            // Neither rising nor falling.
            let timestamp = 1_000_000 + (self.written * 7_919 % 1_000) as i64;
            let key = write.key.map(|key| [key.wrapping_add(number)]);
            let value = [self.written.to_string().as_bytes(), &[b'.'; 60]].concat();
            let value = (write.has_values || key.is_none()).then_some(&value[..]);
            builder.push(timestamp, key.as_ref().map(|key| &key[..]), value, &[]).expect("small record");
        }
        let mut bytes = builder.build().expect("small batch");
        if let Some((producer, sequence)) = write.producer {
            batch::set_producer(&mut bytes, producer, 0, sequence);
        }
        if write.is_transactional {
            set_attributes(&mut bytes, TRANSACTIONAL);
        }
        self.append_batch(log, bytes, write.epoch)
    }

    /// Ends the transaction of a producer.
    pub(super) fn append_marker(
        &mut self,
        log: &mut Log,
        producer: i64,
        is_commit: bool,
        epoch: u32,
    ) -> Result<(), LogError> {
        let mut builder = BatchBuilder::new(Compression::None);
        let key = [0, 0, 0, u8::from(is_commit)];
        builder.push(1_000_500, Some(&key), Some(&[0; 6]), &[]).expect("small record");
        let mut bytes = builder.build().expect("small batch");
        batch::set_producer(&mut bytes, producer, 0, -1);
        set_attributes(&mut bytes, TRANSACTIONAL | CONTROL);
        self.append_batch(log, bytes, epoch)
    }

    pub(super) fn append_batch(&mut self, log: &mut Log, mut bytes: Vec<u8>, epoch: u32) -> Result<(), LogError> {
        batch::stamp(&mut bytes, log.end_offset(), epoch);
        // Before the append: if that fails, the batch may be there all the same.
        let batch = Bytes::from(bytes);
        self.records.push(records(&batch));
        self.batches.push(batch.clone());
        log.append(log.end_offset(), &batch)
    }

    /// The log ends here.
    pub(super) fn truncate(&mut self, end: u64) {
        self.batches.retain(|batch| header(batch).next_offset() <= end);
        self.records.truncate(self.batches.len());
    }

    /// Offsets of records that count: those outside of transactions, and those of committed ones.
    fn committed(&self) -> BTreeSet<u64> {
        let mut open: BTreeMap<i64, Vec<u64>> = BTreeMap::new();
        let mut committed = BTreeSet::new();
        for (batch, records) in self.batches.iter().zip(&self.records) {
            let header = header(batch);
            let offsets = records.iter().map(|record| record.offset);
            if header.attributes.is_control() {
                let of_transaction = open.remove(&header.producer_id).unwrap_or_default();
                let is_commit = records[0].record.key.as_ref().is_some_and(|key| key[3] == 1);
                committed.extend(of_transaction.into_iter().filter(|_| is_commit));
            } else if header.attributes.is_transactional() {
                open.entry(header.producer_id).or_default().extend(offsets);
            } else {
                committed.extend(offsets);
            }
        }
        committed
    }

    /// Last offset of the last batch that each producer has below this offset.
    pub(super) fn last_of_producers(&self, below: u64) -> BTreeMap<i64, u64> {
        let headers = self.batches.iter().map(|batch| header(batch));
        let headers = headers.filter(|header| header.producer_id >= 0 && header.base_offset < below);
        headers.map(|header| (header.producer_id, header.last_offset())).collect()
    }

    /// Checks that readers of the log find the right contents, from whichever offset they read.
    pub(super) fn check(&self, log: &Log, context: &str) {
        let (found, start, committed) = (read_all(log), log.start_offset(), self.committed());
        let there: Vec<StoredRecord> = found.iter().flat_map(records).filter(|r| r.offset >= start).collect();
        let written: BTreeMap<u64, &Record> = self.records.iter().flatten().map(|r| (r.offset, &r.record)).collect();
        let there_contents = contents(there.iter().map(|r| (r.offset, &r.record)), &committed);
        let expected = contents(written.range(start..).map(|(offset, record)| (*offset, *record)), &committed);
        assert_eq!(there_contents, expected, "{context}");
        for StoredRecord { offset, record } in &there {
            assert_eq!(written.get(offset), Some(&record), "{context}: offset {offset}");
        }
        check_lookups(log, &found, &there, context);
    }
}

/// What readers make of these records, of which only the committed ones count.
fn contents<'a>(records: impl Iterator<Item = (u64, &'a Record)>, committed: &BTreeSet<u64>) -> Contents<'a> {
    let mut values = Contents::new();
    for (_, record) in records.filter(|(offset, _)| committed.contains(offset)) {
        match (&record.key, &record.value) {
            (None, _) => {}
            (Some(key), Some(value)) => drop(values.insert(key, value)),
            (Some(key), None) => drop(values.remove(key)),
        }
    }
    values
}

fn check_lookups(log: &Log, found: &[Bytes], there: &[StoredRecord], context: &str) {
    let mut at = log.start_offset();
    for batch in found {
        let next = header(batch).next_offset();
        for offset in [at, (at + next) / 2, next - 1] {
            let read = log.read(offset, 1, u64::MAX, true).expect("a healthy log reads");
            assert_eq!(read, batch, "{context}: reading from {offset}");
        }
        at = next;
    }
    assert_eq!(at, log.end_offset(), "{context}: the last offset cannot be read");
    let of = |stored: &StoredRecord| (stored.offset, stored.record.timestamp);
    for time in [0, 1_000_300, 1_000_700, 1_000_990] {
        let first = there.iter().map(of).find(|(_, timestamp)| *timestamp >= time);
        assert_eq!(log.offset_for_time(time).expect("a healthy log reads"), first, "{context}: time {time}");
    }
    let newest = there.iter().map(of).min_by_key(|(offset, timestamp)| (-timestamp, *offset));
    assert_eq!(log.newest_record(u64::MAX).expect("a healthy log reads"), newest, "{context}: the newest record");
}
