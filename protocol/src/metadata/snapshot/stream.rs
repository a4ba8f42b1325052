//! Snapshots as bytes: chunks of `[length u32][crc32c u32][envelopes]`, little endian.
//!
//! A decoder holds at most one chunk. It returns an image only if the number and the hash of all facts match those in the last one.

use super::super::batch::chain;
use super::super::envelope::{Envelope, FactError};
use super::super::image::MetadataImage;
use super::restored::{Restored, SnapshotEnded, restore};
use crate::limits::SNAPSHOT_CHUNK_BYTES_MAX;
use bytes::Bytes;

const HEAD_BYTES: usize = 8;

/// Why bytes are no snapshot that this build supports.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    #[error("snapshot chunk {chunk} does not decode: {reason}")]
    Malformed { chunk: u64, reason: String },
    #[error(transparent)]
    Fact(#[from] FactError),
    /// `number` counts from 0, without the first fact.
    #[error("fact {number} ({name}) of the snapshot cannot be restored: {reason}")]
    Illegal { number: u64, name: &'static str, reason: String },
    #[error("snapshot ends after {records} facts and {left} bytes of an unfinished chunk, without its end fact")]
    Truncated { records: u64, left: usize },
    #[error("snapshot holds {found:?}, its end fact says {expected:?}")]
    Mismatch { found: SnapshotEnded, expected: SnapshotEnded },
    #[error("snapshot goes on after its end fact")]
    LeftOver,
}

/// No cluster gets this far, and counting on from here cannot overflow.
const BATCH_NO_MAX: u64 = u64::MAX / 2;

/// Packs envelopes into chunks of at most `limit` bytes. A larger envelope gets a chunk of its own.
pub(super) struct ChunkWriter {
    limit: usize,
    done: Vec<Bytes>,
    open: Vec<u8>,
}

impl ChunkWriter {
    pub(super) fn new(limit: usize) -> Self {
        Self { limit, done: Vec::new(), open: Vec::new() }
    }

    pub(super) fn push(&mut self, envelope: &Envelope) {
        let bytes = postcard::to_vec(envelope).expect("envelopes hold only types that postcard can always write");
        if !self.open.is_empty() && HEAD_BYTES + self.open.len() + bytes.len() > self.limit {
            self.close();
        }
        self.open.extend_from_slice(&bytes);
    }

    fn close(&mut self) {
        let body = std::mem::take(&mut self.open);
        let length = u32::try_from(body.len()).expect("chunks are limited far below 4 GiB");
        let mut chunk = Vec::with_capacity(HEAD_BYTES + body.len());
        chunk.extend_from_slice(&length.to_le_bytes());
        chunk.extend_from_slice(&crc32c::crc32c(&body).to_le_bytes());
        chunk.extend_from_slice(&body);
        self.done.push(chunk.into());
    }

    pub(super) fn finish(mut self) -> Vec<Bytes> {
        if !self.open.is_empty() {
            self.close();
        }
        self.done
    }
}

/// Reads a snapshot in pieces of any size.
#[derive(Debug, Default)]
pub struct SnapshotDecoder {
    buffer: Vec<u8>,
    chunk: u64,
    began: bool,
    ended: Option<SnapshotEnded>,
    image: MetadataImage,
    records: u64,
    hash: u64,
}

impl SnapshotDecoder {
    /// Takes the next bytes. After an error the decoder must not be used any more.
    pub fn push(&mut self, piece: &[u8]) -> Result<(), SnapshotError> {
        self.buffer.extend_from_slice(piece);
        let buffer = std::mem::take(&mut self.buffer);
        let mut taken = 0;
        while let Some(body) = self.next_chunk(&buffer[taken..])? {
            taken += HEAD_BYTES + body.len();
            self.read_chunk(body)?;
            self.chunk += 1;
        }
        self.buffer = buffer[taken..].to_vec();
        Ok(())
    }

    /// The image, after all bytes were pushed. Errors: [`SnapshotError::Truncated`] or [`SnapshotError::Mismatch`].
    pub fn finish(self) -> Result<MetadataImage, SnapshotError> {
        let found = SnapshotEnded { records: self.records, image_hash: self.hash };
        match self.ended {
            None => Err(SnapshotError::Truncated { records: self.records, left: self.buffer.len() }),
            Some(_) if !self.buffer.is_empty() => Err(SnapshotError::LeftOver),
            Some(expected) if expected != found => Err(SnapshotError::Mismatch { found, expected }),
            Some(_) => Ok(self.image),
        }
    }

    /// The body of the chunk at the front of `bytes`. None if it is not complete.
    fn next_chunk<'a>(&self, bytes: &'a [u8]) -> Result<Option<&'a [u8]>, SnapshotError> {
        let (Some(length), Some(stored)) = (word(bytes, 0), word(bytes, 4)) else { return Ok(None) };
        let length = length as usize;
        if HEAD_BYTES + length > SNAPSHOT_CHUNK_BYTES_MAX {
            let reason = format!("it announces {length} bytes, at most {SNAPSHOT_CHUNK_BYTES_MAX} are written");
            return Err(self.malformed(reason));
        }
        let Some(body) = bytes.get(HEAD_BYTES..HEAD_BYTES + length) else { return Ok(None) };
        let computed = crc32c::crc32c(body);
        if computed != stored {
            return Err(self.malformed(format!("its crc is stored as {stored:#010x}, its bytes give {computed:#010x}")));
        }
        Ok(Some(body))
    }

    fn malformed(&self, reason: impl ToString) -> SnapshotError {
        SnapshotError::Malformed { chunk: self.chunk, reason: reason.to_string() }
    }

    fn read_chunk(&mut self, body: &[u8]) -> Result<(), SnapshotError> {
        if body.is_empty() {
            return Err(self.malformed("it is empty"));
        }
        let mut rest = body;
        while !rest.is_empty() {
            let (envelope, behind): (Envelope, _) =
                postcard::take_from_bytes(rest).map_err(|e| self.malformed(format!("{e:?}")))?;
            rest = behind;
            self.read_fact(&envelope)?;
        }
        Ok(())
    }

    fn read_fact(&mut self, envelope: &Envelope) -> Result<(), SnapshotError> {
        if self.ended.is_some() {
            return Err(SnapshotError::LeftOver);
        }
        let fact = Restored::from_envelope(envelope)?;
        let (name, number) = (fact.name(), self.records);
        match fact {
            Restored::SnapshotBegan(f) if f.batch_no.0 > BATCH_NO_MAX => {
                let reason = format!("its batch number is {}, allowed: at most {BATCH_NO_MAX}", f.batch_no);
                return Err(SnapshotError::Illegal { number, name, reason });
            }
            Restored::SnapshotBegan(f) if !self.began => {
                self.image.batch_no = f.batch_no;
                self.image.chain_hash = f.chain_hash;
                self.began = true;
                return Ok(());
            }
            Restored::SnapshotEnded(f) if self.began => {
                self.ended = Some(f);
                return Ok(());
            }
            _ if !self.began => {
                let reason = "it comes before the first fact".to_owned();
                return Err(SnapshotError::Illegal { number, name, reason });
            }
            fact => restore(&mut self.image, fact).map_err(|reason| SnapshotError::Illegal { number, name, reason })?,
        }
        self.records += 1;
        self.hash = hashed(self.hash, envelope);
        Ok(())
    }
}

fn word(bytes: &[u8], at: usize) -> Option<u32> {
    bytes.get(at..at + 4).and_then(|b| b.try_into().ok()).map(u32::from_le_bytes)
}

/// Continues a hash over facts.
pub(super) fn hashed(hash: u64, envelope: &Envelope) -> u64 {
    let head = [envelope.kind.to_le_bytes(), envelope.version.to_le_bytes()].concat();
    chain(chain(hash, &head), &envelope.bytes)
}
