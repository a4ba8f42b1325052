//! The records of a batch as plain bytes, taken one by one and decompressed only as far as they are read. At most one record and one
//! step of the decompressor are in memory.

use std::fmt;
use std::io::Read;

use bytes::{Bytes, BytesMut};

use super::limits::DECOMPRESSION_STEP_BYTES;
use super::varint::take_i32;
use super::{BatchError, Compression, Limits};

/// Longest length field of a record, bytes.
pub(super) const LENGTH_BYTES_MAX: usize = 10;

#[derive(Debug)]
pub(super) enum Body {
    /// Not compressed: each record is a slice of the batch.
    Plain(Bytes),
    /// Compressed.
    Compressed(Compressed),
}

/// A decompressor, and the bytes that it has returned and nobody has taken yet.
pub(super) struct Compressed {
    codec: Compression,
    source: Box<dyn Read + Send>,
    compressed: usize,
    held: BytesMut,
    /// How many more bytes may be decompressed.
    left: usize,
    limit: usize,
    ended: bool,
}

impl fmt::Debug for Compressed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Compressed").field("codec", &self.codec).field("held", &self.held.len()).finish_non_exhaustive()
    }
}

impl Body {
    /// The records in `stored`, which is a batch without its header.
    pub(super) fn new(codec: Compression, stored: Bytes, limits: &Limits) -> Result<Body, BatchError> {
        let (compressed, limit) = (stored.len(), limits.max_decompressed_bytes);
        let Some(source) = codec.decoder(stored.clone())? else { return Ok(Body::Plain(stored)) };
        let held = BytesMut::new();
        Ok(Body::Compressed(Compressed { codec, source, compressed, held, left: limit, limit, ended: false }))
    }

    /// The next record without its length field. `None` if that is wrong or the record is incomplete.
    pub(super) fn take_record(&mut self) -> Result<Option<Bytes>, BatchError> {
        match self {
            Body::Plain(rest) => Ok(record_at(rest).map(|(from, to)| rest.split_to(to).split_off(from))),
            Body::Compressed(packed) => packed.take_record(),
        }
    }
}

impl Compressed {
    fn take_record(&mut self) -> Result<Option<Bytes>, BatchError> {
        self.fill(LENGTH_BYTES_MAX)?;
        let Some((from, len)) = length_at(&self.held) else { return Ok(None) };
        self.fill(from + len)?;
        if self.held.len() < from + len {
            return Ok(None);
        }
        Ok(Some(self.held.split_to(from + len).freeze().split_off(from)))
    }

    /// Decompresses until `wanted` bytes are held, or to the end.
    fn fill(&mut self, wanted: usize) -> Result<(), BatchError> {
        while self.held.len() < wanted && !self.ended {
            let start = self.held.len();
            self.held.resize(start + DECOMPRESSION_STEP_BYTES, 0);
            let got = self.source.read(&mut self.held[start..]);
            self.held.truncate(start + got.as_ref().map_or(0, |got| *got));
            let got = got.map_err(|e| self.codec.failed(e))?;
            self.ended = got == 0;
            self.left = self
                .left
                .checked_sub(got)
                .ok_or(BatchError::Bomb { compressed: self.compressed, limit: self.limit })?;
        }
        Ok(())
    }
}

/// Where the first record begins, after its length field, and its length.
pub(super) fn length_at(bytes: &[u8]) -> Option<(usize, usize)> {
    let mut rest = bytes;
    let len = usize::try_from(take_i32(&mut rest)?).ok()?;
    Some((bytes.len() - rest.len(), len))
}

/// Where the first record begins, after its length field, and where it ends. `None` if it is incomplete.
pub(super) fn record_at(bytes: &[u8]) -> Option<(usize, usize)> {
    let (from, len) = length_at(bytes)?;
    from.checked_add(len).filter(|to| *to <= bytes.len()).map(|to| (from, to))
}
