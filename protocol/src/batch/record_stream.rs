//! The records of a batch for compaction, decompressed while they are read. A large key or value is never in memory as a whole.

use std::borrow::Cow;
use std::hash::{DefaultHasher, Hasher};
use std::io::{self, Read, Write};

use bytes::Bytes;

use super::body::{LENGTH_BYTES_MAX, length_at};
use super::compact::RecordKey;
use super::header::Header;
use super::limits::{DECOMPRESSION_STEP_BYTES, DEFAULT_MAX_BATCH_BYTES, WHOLE_KEY_BYTES_MAX};
use super::varint::{len_i64, put_i64, take_i32, take_i64};
use super::{BatchError, Compression};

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
    /// What stands for the last key that was too long to hold.
    short_form: Vec<u8>,
    index: u32,
    last_delta: Option<u32>,
}

/// The fields of a record before its key.
pub(super) struct Head {
    offset: u64,
    pub(super) timestamp: i64,
    /// Where the key begins, counted from the end of the timestamp.
    key_from: usize,
    key_len: Option<usize>,
}

impl<'a> RecordStream<'a> {
    pub(super) fn open(batch: &'a [u8]) -> Result<(Header, Self), BatchError> {
        let header = Header::parse(batch)?;
        header.check_len(batch.len())?;
        let (stored, codec) = (&batch[Header::LEN..], header.attributes.compression()?);
        let (source, held) = match codec {
            Compression::None => (None, Cow::Borrowed(stored)),
            codec => (codec.decoder(Bytes::copy_from_slice(stored))?, Cow::default()),
        };
        let (short_form, last_delta) = (Vec::new(), None);
        Ok((
            header,
            Self { header, codec, source, held, at: 0, left: 0, attributes: 0, short_form, index: 0, last_delta },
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

    /// Goes to the next record, which can then be copied.
    pub(super) fn next_head(&mut self) -> Result<Head, BatchError> {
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
        if key_len > Some(len - passed - key_from) {
            return Err(wrong("bad key length"));
        }
        let (offset, left) = (self.header.base_offset + u64::from(delta), len - passed);
        (self.at, self.left, self.attributes) = (self.at + from + passed, left, attributes);
        (self.index, self.last_delta) = (index + 1, Some(delta));
        Ok(Head { offset, timestamp, key_from, key_len })
    }

    /// The key and the timestamp of the next record, which cannot be copied afterwards.
    pub(super) fn next_record(&mut self) -> Result<(RecordKey<'_>, i64), BatchError> {
        let index = self.index;
        let wrong = |what| BatchError::Record { index, what };
        let Head { offset, timestamp, key_from, key_len } = self.next_head()?;
        let long = key_len.filter(|len| *len > WHOLE_KEY_BYTES_MAX);
        let key_to = match long {
            Some(len) => self.shorten_key(key_from, len).map(|()| 0)?,
            None => key_from + key_len.unwrap_or(0),
        };
        let (left, needed) = (self.left, self.left.min(key_to + LENGTH_BYTES_MAX));
        self.fill(needed)?;
        let fields = self.held[self.at..].get(..needed).ok_or(wrong("length is cut off or past the end"))?;
        let mut value = fields.get(key_to..).ok_or(wrong("bad key length"))?;
        let value_len = usize::try_from(take_i32(&mut value).ok_or(wrong("bad value length"))?).ok();
        if value_len > Some(left - needed + value.len()) {
            return Err(wrong("bad value length"));
        }
        let key = if long.is_some() { Some(&self.short_form[..]) } else { key_len.map(|_| &fields[key_from..key_to]) };
        Ok((RecordKey { offset, key, is_tombstone: value_len.is_none() }, timestamp))
    }

    /// Passes a long key, and keeps its beginning and 128 bits of a hash of the rest. That is longer than any key that is held whole.
    fn shorten_key(&mut self, from: usize, len: usize) -> Result<(), BatchError> {
        self.short_form = self.take(from + WHOLE_KEY_BYTES_MAX)?[from..].to_vec();
        let mut hashers = [DefaultHasher::new(), DefaultHasher::new()];
        hashers[1].write_u8(1);
        for done in (WHOLE_KEY_BYTES_MAX..len).step_by(DECOMPRESSION_STEP_BYTES) {
            let part = self.take(DECOMPRESSION_STEP_BYTES.min(len - done))?;
            hashers.iter_mut().for_each(|hasher| hasher.write(part));
        }
        self.short_form.extend(hashers.iter().flat_map(|hasher| hasher.finish().to_le_bytes()));
        Ok(())
    }

    /// The next bytes of the current record, whose length must cover them.
    fn take(&mut self, len: usize) -> Result<&[u8], BatchError> {
        if self.fill(len)?.len() < len {
            return Err(BatchError::Record { index: self.index - 1, what: "length is cut off or past the end" });
        }
        (self.at, self.left) = (self.at + len, self.left - len);
        Ok(&self.held[self.at - len..self.at])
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
    pub(super) fn open_checked(batch: &'a [u8]) -> Result<(Header, Self), BatchError> {
        let (header, mut records) = Self::open(batch)?;
        records.fill(DEFAULT_MAX_BATCH_BYTES)?;
        if records.drain()? > 0 { Self::open(batch) } else { Ok((header, Self { source: None, ..records })) }
    }
}
