//! Taking outdated records out of a batch, for logs that keep only the latest record of each key. What stays keeps its
//! offset, timestamp and contents.
//!
//! The batch keeps its offsets, leader epoch and sequence numbers however few records are left, as in Kafka: they say
//! where the log goes on, and how far its producer has come. Nor is it ever split, because replicas, mirrors and backups compact
//! at different times, and continue each other's logs where a batch ends.

use std::io::{BufWriter, Write};

use super::check::set_max_timestamp;
use super::header::{Attributes, CODEC, DELETE_HORIZON, Header};
use super::limits::DECOMPRESSION_STEP_BYTES;
use super::recompress::assemble;
use super::record_stream::RecordStream;
use super::{BatchError, Limits};

/// What decides whether a record is outdated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordKey<'a> {
    /// The record's offset in the partition.
    pub offset: u64,
    /// Its key, which may be null. Beyond [`WHOLE_KEY_BYTES_MAX`](super::limits::WHOLE_KEY_BYTES_MAX), a hash stands for the rest.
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

/// Calls `look` with the key of every record in a batch whose checksum has been verified. One that cannot be decompressed has none.
pub fn keys(batch: &[u8], mut look: impl FnMut(RecordKey<'_>)) -> Result<(), BatchError> {
    let (header, mut records) = RecordStream::open_checked(batch)?;
    (0..header.record_count).try_for_each(|_| records.next_record().map(|(key, _)| look(key)))?;
    records.finish()
}

/// Takes out all records for which `stays` returns false. The new batch is compressed like the old one, or more tightly if it
/// would otherwise exceed `limits`.
///
/// `horizon` (ms) is the time until which tombstones and control records have to stay. It is written into the batch if
/// some are left and it has no such time or an earlier one, unless it is impossibly far from the timestamp of a record. That lengthens
/// the records' timestamps, so it is also left out while the batch has no room for it.
pub fn compact(
    batch: &[u8],
    limits: &Limits,
    horizon: Option<i64>,
    mut stays: impl FnMut(RecordKey<'_>) -> bool,
) -> Result<Compacted, BatchError> {
    let (header, mut records) = RecordStream::open(batch)?;
    let mut kept = Vec::new();
    let (mut count, mut expires) = (0, header.attributes.is_control());
    let (mut oldest, mut newest) = (i64::MAX, i64::MIN);
    for _ in 0..header.record_count {
        let (key, timestamp) = records.next_record()?;
        let stays = stays(key);
        kept.push(stays);
        if stays {
            count += 1;
            expires |= key.is_tombstone;
            (oldest, newest) = (oldest.min(timestamp), newest.max(timestamp));
        }
    }
    records.finish()?;
    if count == 0 {
        return Ok(Compacted::Nothing);
    }
    let is_possible = |to: &i64| oldest.checked_sub(*to).is_some() && newest.checked_sub(*to).is_some();
    let is_later = |to: &i64| !header.attributes.has_delete_horizon() || *to > header.base_timestamp;
    let horizon = horizon.filter(|to| expires && is_later(to)).filter(is_possible);
    let max_timestamp = if header.attributes.is_log_append_time() { header.max_timestamp } else { newest };
    let smaller = Header { max_timestamp, record_count: count, ..header };
    match horizon.map(|horizon| rewrite(batch, with_horizon(&smaller, horizon), &kept, limits)) {
        None | Some(Err(BatchError::TooLarge { .. })) => {}
        Some(rewritten) => return rewritten.map(Compacted::Part),
    }
    if count == header.record_count {
        if header.attributes.is_log_append_time() || header.max_timestamp == newest {
            return Ok(Compacted::Whole);
        }
        // An older release has stored the header as its producer sent it.
        let mut corrected = batch.to_vec();
        set_max_timestamp(&mut corrected, newest);
        return Ok(Compacted::Part(corrected));
    }
    rewrite(batch, smaller, &kept, limits).map(Compacted::Part)
}

fn with_horizon(header: &Header, base_timestamp: i64) -> Header {
    Header { attributes: Attributes(header.attributes.0 | DELETE_HORIZON), base_timestamp, ..*header }
}

/// A batch with a new header, and those records of `batch` that are `kept`. If it exceeds the limit, the size in the error is only
/// what had been written when that was noticed.
fn rewrite(batch: &[u8], header: Header, kept: &[bool], limits: &Limits) -> Result<Vec<u8>, BatchError> {
    let (old_codec, limit) = (header.attributes.compression()?, limits.max_batch_bytes);
    let write = |encoder: &mut dyn Write| {
        let (_, mut records) = RecordStream::open(batch)?;
        let (mut out, mut scratch) = (BufWriter::with_capacity(DECOMPRESSION_STEP_BYTES, encoder), Vec::new());
        for stays in kept {
            let timestamp = records.next_head()?.timestamp;
            if *stays {
                records.copy(timestamp - header.base_timestamp, &mut scratch, &mut out)?;
            }
        }
        out.into_inner().map(drop).map_err(|error| old_codec.failed(error))
    };
    let room = limit.saturating_sub(Header::LEN);
    let usual = Some(old_codec.compress_written(room, write)?).filter(|body| body.len() <= room);
    let (codec, body) = match usual {
        Some(body) => (old_codec, body),
        None => old_codec.compress_tightly(room, write)?,
    };
    let header = Header { attributes: Attributes((header.attributes.0 & !CODEC) | u16::from(codec.code())), ..header };
    let size = Header::LEN + body.len();
    if size > limit { Err(BatchError::TooLarge { size, limit }) } else { Ok(assemble(header, &body).0) }
}

/// A transaction marker as it was before a compaction gave it a horizon.
pub fn marker_without_horizon(batch: &[u8], limits: &Limits) -> Result<Vec<u8>, BatchError> {
    let (header, mut records) = RecordStream::open(batch)?;
    // The largest timestamp may be the time of the append instead.
    let base_timestamp = records.next_head()?.timestamp;
    let attributes = Attributes(header.attributes.0 & !DELETE_HORIZON);
    let original = Header { attributes, base_timestamp, record_count: 1, ..header };
    rewrite(batch, original, &[true], limits)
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
