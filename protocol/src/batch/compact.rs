//! Taking outdated records out of a batch, for logs that keep only the latest record of each key. What stays keeps its
//! offset, timestamp and contents.
//!
//! The batch keeps its offsets, leader epoch and sequence numbers however few records are left, as in Kafka: they say
//! where the log goes on, and how far its producer has come.

use std::borrow::Cow;

use bytes::Bytes;

use super::body::record_at;
use super::check::set_max_timestamp;
use super::header::{Attributes, CODEC, DELETE_HORIZON, Header};
use super::recompress::{assemble, decompress};
use super::varint::{len_i64, put_i64, take_i32, take_i64, take_nullable_len};
use super::{BatchError, Compression, Limits};

/// What decides whether a record is outdated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordKey<'a> {
    /// The record's offset in the partition.
    pub offset: u64,
    /// Its key, which may be null.
    pub key: Option<&'a [u8]>,
    /// Whether its value is null, which deletes the key.
    pub is_tombstone: bool,
}

/// What is left of a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Compacted {
    /// All of it, unchanged.
    Whole,
    /// This batch.
    Part(Vec<u8>),
    /// No record.
    Nothing,
}

/// A record as it is stored.
struct RawRecord<'a> {
    key: RecordKey<'a>,
    timestamp: i64,
    /// All of its bytes, with its length.
    bytes: &'a [u8],
    attributes: u8,
    /// What follows its timestamp.
    rest: &'a [u8],
}

/// The records of a batch, which are not compressed.
struct RawRecords<'a> {
    header: &'a Header,
    rest: &'a [u8],
    index: u32,
    last_delta: Option<u32>,
}

impl<'a> RawRecords<'a> {
    fn new(header: &'a Header, records: &'a [u8]) -> Self {
        RawRecords { header, rest: records, index: 0, last_delta: None }
    }

    fn take(&mut self) -> Result<RawRecord<'a>, BatchError> {
        let index = self.index;
        let wrong = |what| BatchError::Record { index, what };
        let (from, to) = record_at(self.rest).ok_or(wrong("length is cut off or past the end"))?;
        let (bytes, behind) = self.rest.split_at(to);
        let (attributes, mut fields) = bytes[from..].split_first().ok_or(wrong("no bytes"))?;
        let time = take_i64(&mut fields).ok_or(wrong("bad timestamp delta"))?;
        let timestamp = self.header.base_timestamp.checked_add(time).ok_or(wrong("timestamp overflows"))?;
        let rest = fields;
        let delta = take_i32(&mut fields).and_then(|d| u32::try_from(d).ok()).ok_or(wrong("bad offset delta"))?;
        if self.last_delta.is_some_and(|last| delta <= last) || delta > self.header.last_offset_delta {
            return Err(wrong("offset delta out of order or past the batch"));
        }
        let key = take_nullable(&mut fields).ok_or(wrong("bad key length"))?;
        let is_tombstone = take_nullable_len(&mut fields).ok_or(wrong("bad value length"))?.is_none();
        (self.rest, self.index, self.last_delta) = (behind, index + 1, Some(delta));
        let key = RecordKey { offset: self.header.base_offset + u64::from(delta), key, is_tombstone };
        Ok(RawRecord { key, timestamp, bytes, attributes: *attributes, rest })
    }
}

fn take_nullable<'a>(input: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    let Some(len) = take_nullable_len(input)? else { return Some(None) };
    let all: &'a [u8] = input;
    let (taken, rest) = all.split_at(len);
    *input = rest;
    Some(Some(taken))
}

/// Parses the header of a batch and decompresses its records.
fn open<'a>(batch: &'a [u8], limits: &Limits) -> Result<(Header, Cow<'a, [u8]>), BatchError> {
    let header = Header::parse(batch)?;
    header.check_len(batch.len())?;
    let stored = &batch[Header::LEN..];
    let records = match header.attributes.compression()? {
        Compression::None => Cow::Borrowed(stored),
        codec => Cow::Owned(decompress(codec, Bytes::copy_from_slice(stored), limits)?.into()),
    };
    Ok((header, records))
}

/// Calls `look` with the key of every record in a batch whose checksum has been verified.
pub fn keys(batch: &[u8], limits: &Limits, mut look: impl FnMut(RecordKey<'_>)) -> Result<(), BatchError> {
    let (header, records) = open(batch, limits)?;
    let mut walk = RawRecords::new(&header, &records);
    (0..header.record_count).try_for_each(|_| walk.take().map(|record| look(record.key)))
}

/// Takes out all records for which `stays` returns false. `limits` are for the decompressed records, which are in
/// memory as a whole, and for the new batch, which is compressed like the old one.
///
/// `horizon` (ms) is the time until which tombstones and control records have to stay. It is written into the batch if
/// some are left and it has no such time yet, unless it is impossibly far from the timestamp of a record.
pub fn compact(
    batch: &[u8],
    limits: &Limits,
    horizon: Option<i64>,
    mut stays: impl FnMut(RecordKey<'_>) -> bool,
) -> Result<Compacted, BatchError> {
    let (header, records) = open(batch, limits)?;
    let mut kept = Vec::new();
    let (mut count, mut expires) = (0, header.attributes.is_control());
    let (mut oldest, mut newest) = (i64::MAX, i64::MIN);
    let mut walk = RawRecords::new(&header, &records);
    for _ in 0..header.record_count {
        let RawRecord { key, timestamp, .. } = walk.take()?;
        let stays = stays(key);
        kept.push(stays);
        if stays {
            count += 1;
            expires |= key.is_tombstone;
            (oldest, newest) = (oldest.min(timestamp), newest.max(timestamp));
        }
    }
    if count == 0 {
        return Ok(Compacted::Nothing);
    }
    let is_possible = |to: &i64| oldest.checked_sub(*to).is_some() && newest.checked_sub(*to).is_some();
    let horizon = horizon.filter(|_| expires && !header.attributes.has_delete_horizon()).filter(is_possible);
    if count == header.record_count && horizon.is_none() {
        if header.attributes.is_log_append_time() || header.max_timestamp == newest {
            return Ok(Compacted::Whole);
        }
        // An older release has stored the header as its producer sent it.
        let mut corrected = batch.to_vec();
        set_max_timestamp(&mut corrected, newest);
        return Ok(Compacted::Part(corrected));
    }
    let mut body = Vec::new();
    let mut walk = RawRecords::new(&header, &records);
    for stays in kept {
        let record = walk.take()?;
        match horizon {
            _ if !stays => {}
            None => body.extend_from_slice(record.bytes),
            Some(horizon) => put(&mut body, &record, horizon),
        }
    }
    let max_timestamp = if header.attributes.is_log_append_time() { header.max_timestamp } else { newest };
    let header = Header { max_timestamp, record_count: count, ..with_horizon(&header, horizon) };
    finish(header, body, limits).map(Compacted::Part)
}

/// Writes a record whose timestamp is relative to `base_timestamp`.
fn put(out: &mut Vec<u8>, record: &RawRecord<'_>, base_timestamp: i64) {
    let delta = record.timestamp - base_timestamp;
    put_i64(out, (1 + len_i64(delta) + record.rest.len()) as i64);
    out.push(record.attributes);
    put_i64(out, delta);
    out.extend_from_slice(record.rest);
}

fn with_horizon(header: &Header, horizon: Option<i64>) -> Header {
    let Some(base_timestamp) = horizon else { return *header };
    Header { attributes: Attributes(header.attributes.0 | DELETE_HORIZON), base_timestamp, ..*header }
}

fn finish(header: Header, body: Vec<u8>, limits: &Limits) -> Result<Vec<u8>, BatchError> {
    let body = match header.attributes.compression()? {
        Compression::None => body,
        codec => codec.compress(&body)?,
    };
    let (size, limit) = (Header::LEN + body.len(), limits.max_batch_bytes);
    if size > limit { Err(BatchError::TooLarge { size, limit }) } else { Ok(assemble(header, &body).0) }
}

/// An empty batch with this header, which preserves the producer's last sequence number.
pub fn without_records(header: &Header) -> Vec<u8> {
    let attributes = Attributes(header.attributes.0 & !(CODEC | DELETE_HORIZON));
    assemble(Header { attributes, base_timestamp: header.max_timestamp, record_count: 0, ..*header }, &[]).0
}

/// An empty batch without a producer, which stands for offsets that compaction has removed. It covers `base_offset` up to `next_offset`, or
/// as many offsets as one batch can span.
pub fn gap(base_offset: u64, next_offset: u64, leader_epoch: u32) -> Vec<u8> {
    let last_offset_delta = (next_offset - 1 - base_offset).min(i32::MAX as u64) as u32;
    let header = Header {
        base_offset,
        batch_length: 0,
        leader_epoch: Some(leader_epoch),
        crc: 0,
        attributes: Attributes::default(),
        last_offset_delta,
        base_timestamp: -1,
        max_timestamp: -1,
        producer_id: -1,
        producer_epoch: -1,
        base_sequence: -1,
        record_count: 0,
    };
    assemble(header, &[]).0
}
