//! Decoding of the records in a batch, one by one. The checksum of the batch has been checked before.

use bytes::Bytes;

use super::body::Body;
use super::header::Header;
use super::varint::{take_i32, take_i64, take_nullable_len};
use super::{BatchError, Limits};

/// A header of a record: a name and bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordHeader {
    /// Its name. Invalid UTF-8 is replaced by U+FFFD, and a missing name is read as an empty one: Kafka's clients may write both.
    pub key: String,
    /// Its value, which may be null.
    pub value: Option<Bytes>,
}

/// A record as producers and consumers see it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Record {
    /// Time in ms since 1970.
    pub timestamp: i64,
    /// Key, which may be null.
    pub key: Option<Bytes>,
    /// Value, which may be null. In compacted topics that is a tombstone.
    pub value: Option<Bytes>,
    /// Headers in order.
    pub headers: Vec<RecordHeader>,
}

/// A record with its offset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredRecord {
    /// Its offset in the partition.
    pub offset: u64,
    /// The record.
    pub record: Record,
}

/// The records of a batch, with growing offsets. Ends after the first error.
#[derive(Debug)]
pub struct Records {
    header: Header,
    body: Body,
    index: u32,
    last_delta: Option<u32>,
    failed: bool,
}

/// The records of `batch`, which must be exactly one batch whose checksum was checked.
///
/// Uncompressed keys and values are slices of `batch`. Compressed records are decompressed one by one, up to the size in `limits`.
pub fn records(batch: &Bytes, limits: &Limits) -> Result<Records, BatchError> {
    let header = Header::parse(batch)?;
    header.check_len(batch.len())?;
    let body = Body::new(header.attributes.compression()?, batch.slice(Header::LEN..), limits)?;
    Ok(Records { header, body, index: 0, last_delta: None, failed: false })
}

/// Offset and time of the first record with at least this timestamp, from offset `from` on. `None` if all records are older.
///
/// If records cannot be decoded, or not within `limits`, the first of them is returned, with the largest timestamp of the batch. So a
/// search by time never skips a record that it could not read.
pub fn find_time(batch: &Bytes, from: u64, timestamp: i64, limits: &Limits) -> Option<(u64, i64)> {
    let header = Header::parse(batch).ok()?;
    let mut unknown = header.base_offset.max(from);
    let doubtful = |unknown: u64| (unknown <= header.last_offset()).then_some((unknown, header.max_timestamp));
    let Ok(mut records) = records(batch, limits) else { return doubtful(unknown) };
    while let Some(next) = records.next_offset_and_time() {
        match next {
            Ok((offset, time)) if time >= timestamp && offset >= from => return Some((offset, time)),
            Ok((offset, _)) => unknown = unknown.max(offset + 1),
            Err(_) => return doubtful(unknown),
        }
    }
    None
}

/// The largest timestamp of the records in a batch, whatever its header says; `None` if there are none, or if they cannot be decoded
/// within `limits`. Also how many bytes of records were decoded for it.
pub fn newest_time(batch: &Bytes, limits: &Limits) -> (Option<i64>, usize) {
    let Ok(mut records) = records(batch, limits) else { return (None, 0) };
    let (mut newest, mut decoded) = (None, 0);
    while let Some(next) = records.take_next(|_, _, time, record, _| Ok((time, record.len()))) {
        match next {
            Ok((time, bytes)) => (newest, decoded) = (newest.max(Some(time)), decoded + bytes),
            Err(BatchError::Bomb { limit, .. }) => return (None, limit),
            Err(_) => return (None, decoded),
        }
    }
    (newest, decoded)
}

impl Records {
    /// The header of the batch being read.
    pub fn header(&self) -> &Header {
        &self.header
    }

    fn error(&self, what: &'static str) -> BatchError {
        BatchError::Record { index: self.index, what }
    }

    /// Reads the next record with `read`, which gets its offset, its timestamp, its bytes, and those of them that follow these two fields.
    /// `None` after the last one, and after an error.
    fn take_next<T>(
        &mut self,
        read: impl FnOnce(&Self, u64, i64, &Bytes, &[u8]) -> Result<T, BatchError>,
    ) -> Option<Result<T, BatchError>> {
        if self.failed || self.index == self.header.record_count {
            return None;
        }
        let item = self
            .take_offset_and_time()
            .and_then(|(offset, time, record, at)| read(self, offset, time, &record, &record[at..]));
        self.failed = item.is_err();
        self.index += 1;
        Some(item)
    }

    fn next_offset_and_time(&mut self) -> Option<Result<(u64, i64), BatchError>> {
        self.take_next(|_, offset, time, _, _| Ok((offset, time)))
    }

    fn take_offset_and_time(&mut self) -> Result<(u64, i64, Bytes, usize), BatchError> {
        let record = self.body.take_record()?.ok_or_else(|| self.error("length is cut off or past the end"))?;
        let mut rest = record.get(1..).ok_or_else(|| self.error("no bytes"))?;
        let time = take_i64(&mut rest).ok_or_else(|| self.error("bad timestamp delta"))?;
        let timestamp =
            self.header.base_timestamp.checked_add(time).ok_or_else(|| self.error("timestamp overflows"))?;
        let delta =
            take_i32(&mut rest).and_then(|d| u32::try_from(d).ok()).ok_or_else(|| self.error("bad offset delta"))?;
        let in_order = self.last_delta.is_none_or(|last| delta > last);
        if !in_order || delta > self.header.last_offset_delta {
            return Err(self.error("offset delta out of order or past the batch"));
        }
        self.last_delta = Some(delta);
        let timestamp = if self.header.attributes.is_log_append_time() { self.header.max_timestamp } else { timestamp };
        let at = record.len() - rest.len();
        Ok((self.header.base_offset + u64::from(delta), timestamp, record, at))
    }

    fn fields(&self, timestamp: i64, body: &Bytes, mut rest: &[u8]) -> Result<Record, BatchError> {
        let key = take_nullable(body, &mut rest).ok_or_else(|| self.error("bad key length"))?;
        let value = take_nullable(body, &mut rest).ok_or_else(|| self.error("bad value length"))?;
        let count =
            take_i32(&mut rest).and_then(|c| u32::try_from(c).ok()).ok_or_else(|| self.error("bad header count"))?;
        let mut headers = Vec::new();
        for _ in 0..count {
            let name = take_nullable(body, &mut rest).ok_or_else(|| self.error("bad header name length"))?;
            let key = String::from_utf8_lossy(&name.unwrap_or_default()).into_owned();
            let value = take_nullable(body, &mut rest).ok_or_else(|| self.error("bad header value length"))?;
            headers.push(RecordHeader { key, value });
        }
        if !rest.is_empty() {
            return Err(self.error("bytes follow its last field"));
        }
        Ok(Record { timestamp, key, value, headers })
    }
}

/// Takes nullable bytes from `rest`, which is the end of `body`, as a slice of `body`.
fn take_nullable(body: &Bytes, rest: &mut &[u8]) -> Option<Option<Bytes>> {
    let Some(len) = take_nullable_len(rest)? else {
        return Some(None);
    };
    let start = body.len() - rest.len();
    *rest = &rest[len..];
    Some(Some(body.slice(start..start + len)))
}

impl Iterator for Records {
    type Item = Result<StoredRecord, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.take_next(|records, offset, time, body, rest| {
            records.fields(time, body, rest).map(|record| StoredRecord { offset, record })
        })
    }
}
