//! The 61-byte header of a record batch: fields, attributes, and the checks that need nothing else.

use super::{BatchError, Compression};
use std::cmp::Ordering;

/// Largest offset of a record: the next one must still fit an i64.
const MAX_OFFSET: u64 = i64::MAX as u64 - 1;

/// The attribute bits that have a meaning.
pub(super) const KNOWN_ATTRIBUTES: u16 = 0x7f;

/// The attribute bits that name the compression.
pub(super) const CODEC: u16 = 0x07;

/// The attribute bit that gives all records the largest timestamp of the batch, at which the leader appended it.
pub(super) const LOG_APPEND_TIME: u16 = 0x08;

/// The attribute bit of batches that belong to a transaction.
pub(super) const TRANSACTIONAL: u16 = 0x10;

/// The attribute bit of batches that the cluster itself writes.
pub(super) const CONTROL: u16 = 0x20;

/// The attribute bit that makes the base timestamp the time until which a compacted log keeps tombstones.
pub(super) const DELETE_HORIZON: u16 = 0x40;

/// The attribute bits of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Attributes(pub u16);

impl Attributes {
    /// The compression, or an error if it is unknown.
    pub fn compression(self) -> Result<Compression, BatchError> {
        Compression::from_code((self.0 & CODEC) as u8)
    }
    /// Whether the records have the time at which the leader appended them, and not the producer's.
    pub fn is_log_append_time(self) -> bool {
        self.0 & LOG_APPEND_TIME != 0
    }
    /// Whether the batch belongs to a transaction.
    pub fn is_transactional(self) -> bool {
        self.0 & TRANSACTIONAL != 0
    }
    /// Whether the batch was written by the cluster itself.
    pub fn is_control(self) -> bool {
        self.0 & CONTROL != 0
    }
    /// Whether the base timestamp is the time until which tombstones are kept, in compacted logs.
    pub fn has_delete_horizon(self) -> bool {
        self.0 & DELETE_HORIZON != 0
    }
    /// Whether all bits that are set have a meaning.
    pub fn is_known(self) -> bool {
        self.0 & !KNOWN_ATTRIBUTES == 0
    }
}

/// The fields of a batch header. Timestamps are in ms since 1970. The last offset is always below `i64::MAX`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header {
    /// Offset of the first record. A producer sends 0, and the leader writes the real one.
    pub base_offset: u64,
    /// Bytes after the length field. [`Header::total_len`] is the size of the whole batch.
    pub batch_length: u32,
    /// Epoch of the leader that appended the batch. `None` (-1 on the wire) before that.
    pub leader_epoch: Option<u32>,
    /// Checksum (crc32c) over byte 21 to the end.
    pub crc: u32,
    /// Attribute bits.
    pub attributes: Attributes,
    /// Last offset minus base offset.
    pub last_offset_delta: u32,
    /// Timestamp to which those of the records are relative.
    pub base_timestamp: i64,
    /// Largest timestamp of the records.
    pub max_timestamp: i64,
    /// Producer id, -1 for none.
    pub producer_id: i64,
    /// Producer epoch, -1 for none.
    pub producer_epoch: i16,
    /// Sequence of the first record, -1 for none.
    pub base_sequence: i32,
    /// Number of records.
    pub record_count: u32,
}

/// The `N` bytes at `at`, which must be there.
fn at<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    let mut out = [0; N];
    out.copy_from_slice(&bytes[at..at + N]);
    out
}

fn non_negative(field: &str, value: i32) -> Result<u32, BatchError> {
    u32::try_from(value).map_err(|_| BatchError::Field(format!("{field} is {value}, it cannot be negative")))
}

impl Header {
    /// Size of the header.
    pub const LEN: usize = 61;
    /// The length field counts the bytes from here on.
    pub const LENGTH_END: usize = 12;
    pub(super) const MAGIC_AT: usize = 16;
    pub(super) const CRC_AT: usize = 17;
    /// First byte that the checksum covers.
    pub const CRC_FROM: usize = 21;
    /// End of the largest timestamp.
    pub(super) const MAX_TIMESTAMP_END: usize = 43;
    /// The base sequence of a batch that [ends a hole](Header::ends_hole). Readers take every negative one for none.
    pub const END_OF_HOLE: i32 = -2;

    /// Size of the batch at the beginning of `bytes`, by its length field alone. `None` if that is impossible.
    pub fn announced_len(bytes: &[u8]) -> Option<usize> {
        let field = bytes.get(8..Header::LENGTH_END)?;
        let length = i32::from_be_bytes(at(field, 0));
        let len = usize::try_from(length).ok()?.checked_add(Header::LENGTH_END)?;
        (len >= Header::LEN).then_some(len)
    }

    /// Reads the header at the beginning of `bytes`, which may be longer or shorter than the batch.
    pub fn parse(bytes: &[u8]) -> Result<Header, BatchError> {
        if bytes.len() < Header::LEN {
            return Err(BatchError::Truncated { have: bytes.len(), need: Header::LEN });
        }
        let magic = bytes[Header::MAGIC_AT];
        if magic != 2 {
            return Err(BatchError::Magic { magic });
        }
        let length = i32::from_be_bytes(at(bytes, 8));
        let least = (Header::LEN - Header::LENGTH_END) as i32;
        if length < least {
            return Err(BatchError::Field(format!("length field is {length}, the least possible is {least}")));
        }
        let base = i64::from_be_bytes(at(bytes, 0));
        let negative = |_| BatchError::Field(format!("base offset is {base}, it cannot be negative"));
        let base_offset = u64::try_from(base).map_err(negative)?;
        let leader_epoch = match i32::from_be_bytes(at(bytes, 12)) {
            -1 => None,
            epoch => Some(non_negative("partition leader epoch", epoch)?),
        };
        let last_offset_delta = non_negative("last offset delta", i32::from_be_bytes(at(bytes, 23)))?;
        if base_offset.checked_add(last_offset_delta.into()).is_none_or(|last| last > MAX_OFFSET) {
            let what = format!("base offset {base_offset} plus {last_offset_delta} passes the largest offset");
            return Err(BatchError::Field(what));
        }
        Ok(Header {
            base_offset,
            batch_length: length as u32,
            leader_epoch,
            crc: u32::from_be_bytes(at(bytes, Header::CRC_AT)),
            attributes: Attributes(u16::from_be_bytes(at(bytes, 21))),
            last_offset_delta,
            base_timestamp: i64::from_be_bytes(at(bytes, 27)),
            max_timestamp: i64::from_be_bytes(at(bytes, 35)),
            producer_id: i64::from_be_bytes(at(bytes, 43)),
            producer_epoch: i16::from_be_bytes(at(bytes, 51)),
            base_sequence: i32::from_be_bytes(at(bytes, 53)),
            record_count: non_negative("record count", i32::from_be_bytes(at(bytes, 57)))?,
        })
    }

    /// Size of the whole batch, header included.
    pub fn total_len(&self) -> usize {
        self.batch_length as usize + Header::LENGTH_END
    }

    /// Checks that a batch of `have` bytes is exactly as long as its header says.
    pub fn check_len(&self, have: usize) -> Result<(), BatchError> {
        let need = self.total_len();
        match have.cmp(&need) {
            Ordering::Less => Err(BatchError::Truncated { have, need }),
            Ordering::Equal => Ok(()),
            Ordering::Greater => Err(BatchError::TrailingBytes { of: "batch", extra: have - need }),
        }
    }

    /// Whether the header's largest timestamp is evidently wrong, because it is earlier than the first record's. Some producers leave it at
    /// -1.
    pub fn has_doubtful_max_timestamp(&self) -> bool {
        let base_is_a_record = !self.attributes.is_log_append_time() && !self.attributes.has_delete_horizon();
        self.max_timestamp < self.base_timestamp && base_is_a_record && self.record_count > 0
    }

    /// Whether a salvage has written this batch, an empty one or an abort marker, at the last offset of a range that it has lost.
    pub fn ends_hole(&self) -> bool {
        self.base_sequence == Self::END_OF_HOLE && (self.record_count == 0 || self.attributes.is_control())
    }

    /// Offset of the last record.
    pub fn last_offset(&self) -> u64 {
        self.base_offset + u64::from(self.last_offset_delta)
    }

    /// Offset after the last record.
    pub fn next_offset(&self) -> u64 {
        self.last_offset() + 1
    }

    pub(super) fn write(&self, out: &mut [u8]) {
        out[0..8].copy_from_slice(&self.base_offset.to_be_bytes());
        out[8..12].copy_from_slice(&self.batch_length.to_be_bytes());
        let epoch = self.leader_epoch.map_or(-1, |e| e as i32);
        out[12..16].copy_from_slice(&epoch.to_be_bytes());
        out[Header::MAGIC_AT] = 2;
        out[17..21].copy_from_slice(&self.crc.to_be_bytes());
        out[21..23].copy_from_slice(&self.attributes.0.to_be_bytes());
        out[23..27].copy_from_slice(&self.last_offset_delta.to_be_bytes());
        out[27..35].copy_from_slice(&self.base_timestamp.to_be_bytes());
        out[35..43].copy_from_slice(&self.max_timestamp.to_be_bytes());
        out[43..51].copy_from_slice(&self.producer_id.to_be_bytes());
        out[51..53].copy_from_slice(&self.producer_epoch.to_be_bytes());
        out[53..57].copy_from_slice(&self.base_sequence.to_be_bytes());
        out[57..61].copy_from_slice(&self.record_count.to_be_bytes());
    }
}
