//! Whether every client can read the records of a producer's batch.
//!
//! [`check_contents`] costs little and sees into uncompressed records only. [`check_records`] also decompresses the others, with one
//! buffer however large they are, and compares each record with the rules of its topic in the same pass.

use super::body::{LENGTH_BYTES_MAX, length_at, record_at};
use super::header::Header;
use super::limits::{DECOMPRESSION_STEP_BYTES, ZSTD_WINDOW_BYTES_MAX};
use super::rules::{Findings, RecordRules};
use super::varint::take_i64;
use super::{BatchError, Compression};
use bytes::Bytes;
use std::io::{ErrorKind, Read};

/// Longest varints that Kafka's clients read, by the size of the number.
const BYTES_OF_32_BITS: usize = 5;
const BYTES_OF_64_BITS: usize = 10;

/// What is wrong with a record that [`renumber`](super::renumber()) can correct.
pub(super) const MISNUMBERED: &str = "offset delta is not its place in the batch";

const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
const LZ4_MAGIC: [u8; 4] = [0x04, 0x22, 0x4d, 0x18];
const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];

/// Checks what follows the header of a producer's batch: records if they are not compressed, else the first bytes of the compressed data.
pub(super) fn check_contents(header: &Header, stored: &[u8]) -> Result<(), BatchError> {
    let codec = header.attributes.compression()?;
    let begins_as = |magic: &[u8]| match stored.starts_with(magic) {
        true => Ok(()),
        false => Err(codec.failed(format!("they begin with {:02x?}", &stored[..stored.len().min(magic.len())]))),
    };
    match codec {
        Compression::None => check_plain(header, &RecordRules::NONE, stored).map(drop),
        // It may begin with any byte: clients write it with and without a frame.
        Compression::Snappy => Ok(()),
        Compression::Gzip => begins_as(&GZIP_MAGIC),
        Compression::Lz4 => begins_as(&LZ4_MAGIC),
        Compression::Zstd => {
            begins_as(&ZSTD_MAGIC)?;
            let window = zstd_window(&stored[ZSTD_MAGIC.len()..]);
            match window.ok_or_else(|| codec.failed("the frame's header is cut off"))? {
                window if window > ZSTD_WINDOW_BYTES_MAX => {
                    Err(BatchError::ZstdWindow { window, limit: ZSTD_WINDOW_BYTES_MAX })
                }
                _ => Ok(()),
            }
        }
    }
}

/// Checks that there are as many records as the header says, with offsets from 0 on, and nothing else.
fn check_plain(header: &Header, rules: &RecordRules, mut stored: &[u8]) -> Result<Findings, BatchError> {
    let mut findings = Findings::new();
    for index in 0..header.record_count {
        let wrong = |what| BatchError::Record { index, what };
        let (from, to) = record_at(stored)
            .filter(|(from, _)| *from <= BYTES_OF_32_BITS)
            .ok_or(wrong("length is cut off or past the end"))?;
        let (timestamp, has_key) = check_record(index, header.base_timestamp, &stored[from..to]).map_err(wrong)?;
        findings.add(rules, index, timestamp, has_key);
        stored = &stored[to..];
    }
    match stored.len() {
        0 => Ok(findings),
        extra => Err(BatchError::TrailingBytes { of: "records", extra }),
    }
}

/// The bytes of one record, taken from the front. `None` means that there are too few.
trait Fields {
    fn take_i64(&mut self, bytes_max: usize) -> Option<i64>;
    fn skip(&mut self, len: usize) -> Option<()>;
    fn is_empty(&self) -> bool;
}

impl Fields for &[u8] {
    fn take_i64(&mut self, bytes_max: usize) -> Option<i64> {
        let before = self.len();
        take_i64(self).filter(|_| before - self.len() <= bytes_max)
    }

    fn skip(&mut self, len: usize) -> Option<()> {
        *self = self.get(len..)?;
        Some(())
    }

    fn is_empty(&self) -> bool {
        <[u8]>::is_empty(self)
    }
}

/// Checks that every client can read a record, which is the one at `index` of its batch. Returns its timestamp, and whether it has a
/// key.
fn check_record(index: u32, base_timestamp: i64, mut record: impl Fields) -> Result<(i64, bool), &'static str> {
    record.skip(1).ok_or("no bytes")?;
    let delta = record.take_i64(BYTES_OF_64_BITS).ok_or("bad timestamp delta")?;
    let timestamp = base_timestamp.checked_add(delta).ok_or("timestamp overflows")?;
    if take_i32(&mut record).and_then(|delta| u32::try_from(delta).ok()) != Some(index) {
        return Err(MISNUMBERED);
    }
    let has_key = skip_nullable(&mut record).ok_or("bad key length")?;
    skip_nullable(&mut record).ok_or("bad value length")?;
    let headers = take_i32(&mut record).filter(|count| *count >= 0).ok_or("bad header count")?;
    for _ in 0..headers {
        let name = take_i32(&mut record).and_then(|len| usize::try_from(len).ok());
        name.and_then(|len| record.skip(len)).ok_or("bad header name length")?;
        skip_nullable(&mut record).ok_or("bad header value length")?;
    }
    if record.is_empty() { Ok((timestamp, has_key)) } else { Err("bytes follow its last field") }
}

fn take_i32(record: &mut impl Fields) -> Option<i32> {
    i32::try_from(record.take_i64(BYTES_OF_32_BITS)?).ok()
}

/// Skips bytes that follow their length. Returns whether there are any: a negative length means null.
fn skip_nullable(record: &mut impl Fields) -> Option<bool> {
    match usize::try_from(take_i32(record)?) {
        Ok(len) => record.skip(len).map(|()| true),
        Err(_) => Some(false),
    }
}

/// The window that a zstd frame needs, in bytes, from what follows its magic number (RFC 8878, section 3.1.1.1). `None` if too little
/// follows.
fn zstd_window(frame: &[u8]) -> Option<u64> {
    let (&descriptor, rest) = frame.split_first()?;
    let single_segment = descriptor & 0x20 != 0;
    if !single_segment {
        let window = *rest.first()?;
        let base = 1_u64 << (10 + (window >> 3));
        return Some(base + (base / 8) * u64::from(window & 7));
    }
    // The window of a single segment is the whole content. Its size follows the id of the dictionary.
    let dictionary = [0, 1, 2, 4][usize::from(descriptor & 3)];
    let (len, base) = [(1, 0), (2, 256), (4, 0), (8, 0)][usize::from(descriptor >> 6)];
    let mut size = [0; 8];
    size[..len].copy_from_slice(rest.get(dictionary..dictionary + len)?);
    Some(u64::from_le_bytes(size).saturating_add(base))
}

/// Decompresses the records of a batch that has passed [`check`](super::check()), and checks each as `check` does with uncompressed ones.
/// Fails with [`BatchError::Bomb`] if they are larger than `decompressed_max` bytes.
pub fn check_compressed(batch: &Bytes, header: &Header, decompressed_max: usize) -> Result<(), BatchError> {
    if header.attributes.compression()? == Compression::None {
        return Ok(());
    }
    check_records(batch, header, &RecordRules::NONE, decompressed_max).map(drop)
}

/// Checks the records of a producer's batch that has passed [`check_parts`](super::check_parts), compressed or not, and compares each with
/// `rules`. Fails with [`BatchError::Bomb`] if they decompress to more than `decompressed_max` bytes.
pub fn check_records(
    batch: &Bytes,
    header: &Header,
    rules: &RecordRules,
    decompressed_max: usize,
) -> Result<Findings, BatchError> {
    let (codec, stored) = (header.attributes.compression()?, &batch[Header::LEN..]);
    if codec == Compression::None {
        return check_plain(header, rules, stored);
    }
    check_contents(header, stored)?;
    let decoder = codec.strict_decoder(batch.slice(Header::LEN..), decompressed_max)?;
    let decoder = decoder.expect("every compression has a decoder");
    let buffer = vec![0; DECOMPRESSION_STEP_BYTES].into_boxed_slice();
    let (compressed, limit, left) = (stored.len(), decompressed_max, decompressed_max);
    let mut plain = Decompressed { codec, decoder, buffer, from: 0, to: 0, ended: false, compressed, left, limit };
    let mut findings = Findings::new();
    for index in 0..header.record_count {
        let (timestamp, has_key) = plain.check_next(index, header.base_timestamp)?;
        findings.add(rules, index, timestamp, has_key);
    }
    plain.hold(1)?;
    match plain.held().len() {
        0 => Ok(findings),
        extra => Err(BatchError::TrailingBytes { of: "records", extra }),
    }
}

/// Decompressed bytes, of which one buffer is held at a time.
struct Decompressed {
    codec: Compression,
    decoder: Box<dyn Read + Send>,
    buffer: Box<[u8]>,
    /// `buffer[from..to]` is held.
    from: usize,
    to: usize,
    ended: bool,
    compressed: usize,
    /// How many more bytes may be decompressed.
    left: usize,
    limit: usize,
}

impl Decompressed {
    fn held(&self) -> &[u8] {
        &self.buffer[self.from..self.to]
    }

    /// Decompresses until `wanted` bytes are held, or to the end. The buffer must be large enough.
    fn hold(&mut self, wanted: usize) -> Result<(), BatchError> {
        if self.to - self.from >= wanted || self.ended {
            return Ok(());
        }
        self.buffer.copy_within(self.from..self.to, 0);
        (self.from, self.to) = (0, self.to - self.from);
        while self.to < wanted && !self.ended {
            let bomb = BatchError::Bomb { compressed: self.compressed, limit: self.limit };
            let got = match self.decoder.read(&mut self.buffer[self.to..]) {
                Err(error) if error.kind() == ErrorKind::FileTooLarge => return Err(bomb),
                got => got.map_err(|e| self.codec.failed(e))?,
            };
            self.ended = got == 0;
            self.to += got;
            self.left = self.left.checked_sub(got).ok_or(bomb)?;
        }
        Ok(())
    }

    fn check_next(&mut self, index: u32, base_timestamp: i64) -> Result<(i64, bool), BatchError> {
        let cut = BatchError::Record { index, what: "length is cut off or past the end" };
        self.hold(LENGTH_BYTES_MAX)?;
        let Some((from, len)) = length_at(self.held()).filter(|(from, _)| *from <= BYTES_OF_32_BITS) else {
            return Err(cut);
        };
        self.from += from;
        if len > self.buffer.len() {
            let mut failed = None;
            let checked =
                check_record(index, base_timestamp, LargeRecord { plain: self, left: len, failed: &mut failed });
            return match (failed, checked) {
                (Some(error), _) => Err(error),
                (None, checked) => checked.map_err(|what| BatchError::Record { index, what }),
            };
        }
        self.hold(len)?;
        let record = self.held().get(..len).ok_or(cut)?;
        let checked = check_record(index, base_timestamp, record).map_err(|what| BatchError::Record { index, what })?;
        self.from += len;
        Ok(checked)
    }
}

/// A record that is larger than the buffer.
struct LargeRecord<'a> {
    plain: &'a mut Decompressed,
    /// Bytes of the record that were not taken yet.
    left: usize,
    /// The error of the decompressor, or of the limit, if there was one.
    failed: &'a mut Option<BatchError>,
}

impl LargeRecord<'_> {
    fn hold(&mut self, wanted: usize) -> Option<()> {
        self.plain.hold(wanted).map_err(|error| *self.failed = Some(error)).ok()
    }
}

impl Fields for LargeRecord<'_> {
    fn take_i64(&mut self, bytes_max: usize) -> Option<i64> {
        self.hold(LENGTH_BYTES_MAX)?;
        let held = self.plain.held();
        let mut rest = &held[..held.len().min(self.left).min(bytes_max)];
        let before = rest.len();
        let value = take_i64(&mut rest)?;
        let taken = before - rest.len();
        self.plain.from += taken;
        self.left -= taken;
        Some(value)
    }

    fn skip(&mut self, len: usize) -> Option<()> {
        self.left = self.left.checked_sub(len)?;
        let mut left = len;
        while left > 0 {
            self.hold(1)?;
            let step = self.plain.held().len().min(left);
            if step == 0 {
                return None;
            }
            self.plain.from += step;
            left -= step;
        }
        Some(())
    }

    fn is_empty(&self) -> bool {
        self.left == 0
    }
}
