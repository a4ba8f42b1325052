//! Checks of whole batches, the fields that a leader writes into them, and splitting of concatenated batches.

use bytes::{Bytes, BytesMut};
use std::ops::Range;

use super::contents::check_contents;
use super::header::{CONTROL, Header, KNOWN_ATTRIBUTES, LOG_APPEND_TIME, TRANSACTIONAL};
use super::{BatchError, Limits};

/// Where a batch comes from. It decides what the batch may contain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// A producer. Control and delete-horizon bits are refused, and there must be a record for every offset.
    Client,
    /// A node of the cluster, or this node's disk. Compaction may have removed records.
    Cluster,
}

/// A batch that was checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BatchInfo {
    /// The header.
    pub header: Header,
    /// Size of the batch, header included.
    pub len: usize,
}

/// Checks that `bytes` are exactly one valid batch: size, format version, checksum, counts, attributes. A producer's records are
/// checked, too, unless they are compressed (see [`super::check_compressed`]).
pub fn check(bytes: &[u8], limits: &Limits, origin: Origin) -> Result<BatchInfo, BatchError> {
    let info = check_parts([bytes, &[]], limits, origin)?;
    if origin == Origin::Client {
        check_contents(&info.header, &bytes[Header::LEN..])?;
    }
    Ok(info)
}

/// As [`check`], for a batch in two parts, and never looks at records. The first part must contain the header.
pub fn check_parts([head, rest]: [&[u8]; 2], limits: &Limits, origin: Origin) -> Result<BatchInfo, BatchError> {
    let have = head.len() + rest.len();
    if have > limits.max_batch_bytes {
        return Err(BatchError::TooLarge { size: have, limit: limits.max_batch_bytes });
    }
    let header = Header::parse(head)?;
    let len = header.total_len();
    if len > limits.max_batch_bytes {
        return Err(BatchError::TooLarge { size: len, limit: limits.max_batch_bytes });
    }
    header.check_len(have)?;
    let computed = crc32c::crc32c_append(crc32c::crc32c(&head[Header::CRC_FROM..]), rest);
    if computed != header.crc {
        return Err(BatchError::Crc { stored: header.crc, computed });
    }
    check_fields(&header, origin)?;
    Ok(BatchInfo { header, len })
}

fn check_fields(header: &Header, origin: Origin) -> Result<(), BatchError> {
    let attributes = header.attributes;
    if !attributes.is_known() {
        return Err(BatchError::UnknownAttributes { attributes: attributes.0 });
    }
    attributes.compression()?;
    let (count, last_offset_delta) = (header.record_count, header.last_offset_delta);
    let fits = match origin {
        Origin::Client => u64::from(count) == u64::from(last_offset_delta) + 1,
        Origin::Cluster => u64::from(count) <= u64::from(last_offset_delta) + 1,
    };
    if origin == Origin::Client {
        if count == 0 {
            return Err(BatchError::Empty);
        }
        let bits = [(attributes.is_control(), "control"), (attributes.has_delete_horizon(), "delete horizon")];
        if let Some((_, bit)) = bits.into_iter().find(|(set, _)| *set) {
            return Err(BatchError::Reserved { bit });
        }
    }
    if fits { Ok(()) } else { Err(BatchError::Count { count, last_offset_delta }) }
}

/// Writes base offset and leader epoch into a batch. The checksum does not cover them. Panics if `batch` has no whole header, or a value
/// does not fit its signed field.
pub fn stamp(batch: &mut [u8], base_offset: u64, leader_epoch: u32) {
    assert!(batch.len() >= Header::LEN, "a stamped batch was checked, so it has a header");
    let offset = i64::try_from(base_offset).expect("offsets are counted up from zero and fit i64");
    let epoch = i32::try_from(leader_epoch).expect("leader epochs are counted up from zero and fit i32");
    batch[0..8].copy_from_slice(&offset.to_be_bytes());
    batch[12..16].copy_from_slice(&epoch.to_be_bytes());
}

/// Gives every record of a batch the time at which its leader appends it. `head` is the beginning of a checked batch of `len` bytes, with
/// the whole header.
pub(super) fn set_append_time(head: &mut [u8], len: usize, time_ms: i64) {
    assert!(head.len() >= Header::LEN, "a stamped batch was checked, so it has a header");
    rewrite(head, len, Header::CRC_FROM..Header::MAX_TIMESTAMP_END, |head| {
        head[Header::CRC_FROM + 1] |= LOG_APPEND_TIME as u8;
        head[Header::MAX_TIMESTAMP_END - 8..Header::MAX_TIMESTAMP_END].copy_from_slice(&time_ms.to_be_bytes());
    });
}

/// The checksum that a producer's batch of `len` bytes gets when its leader dates it at `time_ms`. The other arguments are those of its
/// header.
pub fn checksum_with_append_time(crc: u32, len: usize, is_append_time: bool, max_timestamp: i64, time_ms: i64) -> u32 {
    // Only the bytes that change matter, so the others may stay zero.
    let mut head = [0; Header::LEN];
    head[Header::CRC_AT..Header::CRC_FROM].copy_from_slice(&crc.to_be_bytes());
    head[Header::CRC_FROM + 1] = if is_append_time { LOG_APPEND_TIME as u8 } else { 0 };
    head[Header::MAX_TIMESTAMP_END - 8..Header::MAX_TIMESTAMP_END].copy_from_slice(&max_timestamp.to_be_bytes());
    set_append_time(&mut head, len.max(Header::LEN), time_ms);
    u32::from_be_bytes(std::array::from_fn(|place| head[Header::CRC_AT + place]))
}

/// Writes the largest timestamp of a batch's records into its header, and sets the timestamp type to CreateTime. Panics if `batch` is
/// shorter than a header.
pub fn set_max_timestamp(batch: &mut [u8], time_ms: i64) {
    assert!(batch.len() >= Header::LEN, "a batch whose records were read has a header");
    let len = batch.len();
    rewrite(batch, len, Header::CRC_FROM..Header::MAX_TIMESTAMP_END, |head| {
        head[Header::CRC_FROM + 1] &= !(LOG_APPEND_TIME as u8);
        head[Header::MAX_TIMESTAMP_END - 8..Header::MAX_TIMESTAMP_END].copy_from_slice(&time_ms.to_be_bytes());
    });
}

/// Clears the parts of a producer's batch that Kafka ignores and [`check`] would refuse: unknown attribute bits, and an invalid leader
/// epoch, which the leader overwrites anyway. All other bytes stay as they are, and a wrong checksum stays wrong.
pub fn clear_ignored_fields(batch: Bytes) -> Bytes {
    let Some(head) = batch.get(..Header::LEN).filter(|head| head[Header::MAGIC_AT] == 2) else { return batch };
    let epoch = i32::from_be_bytes([head[12], head[13], head[14], head[15]]);
    let attributes = u16::from_be_bytes([head[Header::CRC_FROM], head[Header::CRC_FROM + 1]]);
    if epoch >= -1 && attributes & !KNOWN_ATTRIBUTES == 0 {
        return batch;
    }
    let (len, mut batch) = (batch.len(), BytesMut::from(batch));
    batch[12..16].copy_from_slice(&(-1_i32).to_be_bytes());
    let (field, known) = (Header::CRC_FROM..Header::CRC_FROM + 2, attributes & KNOWN_ATTRIBUTES);
    rewrite(&mut batch, len, field.clone(), |head| head[field].copy_from_slice(&known.to_be_bytes()));
    batch.freeze()
}

/// Writes into a batch which idempotent producer it is of, and the sequence number of its first record. Panics if `batch` has no whole
/// header.
pub fn set_producer(batch: &mut [u8], producer_id: i64, producer_epoch: i16, base_sequence: i32) {
    assert!(batch.len() >= Header::LEN, "a batch that was built has a header");
    let len = batch.len();
    rewrite(batch, len, 43..57, |batch| {
        batch[43..51].copy_from_slice(&producer_id.to_be_bytes());
        batch[51..53].copy_from_slice(&producer_epoch.to_be_bytes());
        batch[53..57].copy_from_slice(&base_sequence.to_be_bytes());
    });
}

/// Makes a batch part of its producer's transaction, or the marker that ends it. Panics if `batch` has no whole header.
pub fn set_transactional(batch: &mut [u8], is_marker: bool) {
    assert!(batch.len() >= Header::LEN, "a batch that was built has a header");
    let (len, attributes) = (batch.len(), Header::CRC_FROM..Header::CRC_FROM + 2);
    let bits = if is_marker { TRANSACTIONAL | CONTROL } else { TRANSACTIONAL };
    rewrite(batch, len, attributes, |batch| batch[Header::CRC_FROM + 1] |= bits as u8);
}

/// Changes a part of a batch's header, and its checksum without reading the records. `head` is the beginning of a batch of `len` bytes.
fn rewrite(head: &mut [u8], len: usize, part: Range<usize>, write: impl FnOnce(&mut [u8])) {
    let before = crc32c::crc32c(&head[part.clone()]);
    write(head);
    let after = crc32c::crc32c(&head[part.clone()]);
    let crc = &mut head[Header::CRC_AT..Header::CRC_FROM];
    let stored = u32::from_be_bytes([crc[0], crc[1], crc[2], crc[3]]);
    // CRCs are linear: the difference made by the change can be carried through the following bytes without knowing them.
    let changed_crc = stored ^ carried(before ^ after, len - part.end);
    crc.copy_from_slice(&changed_crc.to_be_bytes());
}

/// What a difference between two CRCs becomes once so many equal bytes follow.
fn carried(difference: u32, bytes: usize) -> u32 {
    // The general method takes about 10 µs, however few the bytes are.
    static ZEROS: [u8; 16 * 1024] = [0; 16 * 1024];
    match ZEROS.get(..bytes) {
        Some(zeros) => crc32c::crc32c_append(difference, zeros) ^ crc32c::crc32c(zeros),
        None => crc32c::crc32c_combine(difference, 0, bytes),
    }
}

/// Splits concatenated batches by their lengths, without checking them further. Ends after the first error, such as an incomplete batch.
pub fn batches(bytes: &Bytes) -> impl Iterator<Item = Result<Bytes, BatchError>> + use<> {
    let mut rest = bytes.clone();
    std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }
        let item = Header::parse(&rest).and_then(|header| {
            let need = header.total_len();
            if rest.len() < need {
                return Err(BatchError::Truncated { have: rest.len(), need });
            }
            Ok(rest.split_to(need))
        });
        if item.is_err() {
            rest.clear();
        }
        Some(item)
    })
}

#[cfg(test)]
mod tests {
    use super::carried;

    #[test]
    fn a_difference_is_carried_alike_through_few_bytes_and_many() {
        for bytes in [0, 1, 61, 1_000, 16_384, 16_385] {
            assert_eq!(carried(0x1234_abcd, bytes), crc32c::crc32c_combine(0x1234_abcd, 0, bytes), "{bytes} bytes");
        }
    }
}
