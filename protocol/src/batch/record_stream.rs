//! The records of a batch for compaction, decompressed while they are read. A large value is never in memory as a whole.

use std::borrow::Cow;
use std::io::{self, Read, Write};

use bytes::Bytes;

use super::body::{LENGTH_BYTES_MAX, length_at};
use super::compact::RecordKey;
use super::header::Header;
use super::limits::{DECOMPRESSION_STEP_BYTES, DEFAULT_MAX_BATCH_BYTES};
use super::varint::{len_i64, put_i64, take_i32, take_i64};
use super::{BatchError, Compression, Limits};

pub(super) struct RecordStream<'a> {
    header: Header,
    codec: Compression,
    /// None: all of the batch is held.
    source: Option<Box<dyn Read + Send>>,
    held: Cow<'a, [u8]>,
    /// The next byte of `held`.
    at: usize,
    /// Bytes of the current record from `at` on. They follow its timestamp.
    left: usize,
    attributes: u8,
    key_bytes_max: usize,
    index: u32,
    last_delta: Option<u32>,
}

impl<'a> RecordStream<'a> {
    pub(super) fn open(batch: &'a [u8], limits: &Limits) -> Result<(Header, Self), BatchError> {
        let header = Header::parse(batch)?;
        header.check_len(batch.len())?;
        let (stored, codec) = (&batch[Header::LEN..], header.attributes.compression()?);
        let (source, held) = match codec {
            Compression::None => (None, Cow::Borrowed(stored)),
            codec => (codec.decoder(Bytes::copy_from_slice(stored))?, Cow::default()),
        };
        let (key_bytes_max, last_delta) = (limits.max_decompressed_bytes, None);
        Ok((
            header,
            Self { header, codec, source, held, at: 0, left: 0, attributes: 0, key_bytes_max, index: 0, last_delta },
        ))
    }

    /// The bytes from `at` on: at least `wanted`, unless the batch ends first.
    fn fill(&mut self, wanted: usize) -> Result<&[u8], BatchError> {
        let missing = wanted.saturating_sub(self.held.len() - self.at);
        if let Some(source) = self.source.as_mut().filter(|_| missing > 0) {
            let held = self.held.to_mut();
            held.drain(..std::mem::take(&mut self.at));
            let read = source.take((missing + DECOMPRESSION_STEP_BYTES) as u64).read_to_end(held);
            read.map_err(|error| self.codec.failed(error))?;
        }
        Ok(&self.held[self.at..])
    }

    /// The key and the timestamp of the next record.
    pub(super) fn next_record(&mut self) -> Result<(RecordKey<'_>, i64), BatchError> {
        self.pass(&mut io::sink())?;
        let index = self.index;
        let wrong = |what| BatchError::Record { index, what };
        let cut_off = || wrong("length is cut off or past the end");
        let (from, len) = length_at(self.fill(LENGTH_BYTES_MAX)?).ok_or_else(cut_off)?;
        let head_len = if self.source.is_some() { len.min(DECOMPRESSION_STEP_BYTES) } else { len };
        let head = self.fill(from + head_len)?.get(from..from + head_len).ok_or_else(cut_off)?;
        let (&attributes, mut fields) = head.split_first().ok_or(wrong("no bytes"))?;
        let time = take_i64(&mut fields).ok_or(wrong("bad timestamp delta"))?;
        let passed = head_len - fields.len();
        let delta = take_i32(&mut fields).and_then(|d| u32::try_from(d).ok()).ok_or(wrong("bad offset delta"))?;
        let key_len = usize::try_from(take_i32(&mut fields).ok_or(wrong("bad key length"))?).ok();
        let key_from = head_len - fields.len() - passed;
        let timestamp = self.header.base_timestamp.checked_add(time).ok_or(wrong("timestamp overflows"))?;
        if self.last_delta.is_some_and(|last| delta <= last) || delta > self.header.last_offset_delta {
            return Err(wrong("offset delta out of order or past the batch"));
        }
        if key_len > Some(self.key_bytes_max) {
            return Err(wrong("key is too long"));
        }
        let (offset, left) = (self.header.base_offset + u64::from(delta), len - passed);
        (self.at, self.left, self.attributes) = (self.at + from + passed, left, attributes);
        (self.index, self.last_delta) = (index + 1, Some(delta));

        let key_to = key_from + key_len.unwrap_or(0);
        let needed = left.min(key_to + LENGTH_BYTES_MAX);
        let fields = self.fill(needed)?.get(..needed).ok_or_else(cut_off)?;
        let mut value = fields.get(key_to..).ok_or(wrong("bad key length"))?;
        let value_len = usize::try_from(take_i32(&mut value).ok_or(wrong("bad value length"))?).ok();
        if value_len > Some(left - needed + value.len()) {
            return Err(wrong("bad value length"));
        }
        let key = key_len.map(|_| &fields[key_from..key_to]);
        Ok((RecordKey { offset, key, is_tombstone: value_len.is_none() }, timestamp))
    }

    /// Writes the current record with this timestamp delta. `scratch` saves an allocation.
    pub(super) fn copy(&mut self, time: i64, scratch: &mut Vec<u8>, out: &mut impl Write) -> Result<(), BatchError> {
        scratch.clear();
        put_i64(scratch, (1 + len_i64(time) + self.left) as i64);
        scratch.push(self.attributes);
        put_i64(scratch, time);
        out.write_all(scratch).map_err(|error| self.codec.failed(error))?;
        self.pass(out)
    }

    /// Writes the rest of the current record.
    fn pass(&mut self, out: &mut impl Write) -> Result<(), BatchError> {
        while self.left > 0 {
            let len = self.fill(1)?.len().min(self.left);
            if len == 0 {
                return Err(BatchError::Record { index: self.index - 1, what: "length is cut off or past the end" });
            }
            out.write_all(&self.held[self.at..self.at + len]).map_err(|error| self.codec.failed(error))?;
            (self.at, self.left) = (self.at + len, self.left - len);
        }
        Ok(())
    }

    /// Checks that the last record is whole, and lets the decompressor reach its checksum.
    pub(super) fn finish(mut self) -> Result<(), BatchError> {
        self.pass(&mut io::sink())?;
        self.drain().map(drop)
    }

    fn drain(&mut self) -> Result<u64, BatchError> {
        let drained = self.source.as_mut().map_or(Ok(0), |source| io::copy(source, &mut io::sink()));
        drained.map_err(|error| self.codec.failed(error))
    }

    /// Like `open`, but fails unless all of the batch can be decompressed. Only a large one is decompressed twice for that.
    pub(super) fn open_checked(batch: &'a [u8], limits: &Limits) -> Result<(Header, Self), BatchError> {
        let (header, mut records) = Self::open(batch, limits)?;
        records.fill(DEFAULT_MAX_BATCH_BYTES)?;
        if records.drain()? > 0 { Self::open(batch, limits) } else { Ok((header, Self { source: None, ..records })) }
    }
}
