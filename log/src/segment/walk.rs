//! Iterates over the batches of a segment. The walker returns a batch only if the batch is complete, has a valid
//! checksum, and continues the log in offset and epoch. Offset gaps are allowed only in compacted segments. The caller
//! decides what a stop means: below the end mark it is damage, above the mark it is the end of the log.

use std::io;

use protocol::batch::limits::MAX_BATCH_BYTES_CEILING;
use protocol::batch::{self, Header, Limits, Origin};

use super::{Identity, Salt, SegmentIndex};
use crate::limits::SCAN_CHUNK_BYTES;
use crate::storage::{StorageFile, read_up_to};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Stop {
    /// The walker reached its limit.
    Limit,
    /// The walker found an all-zero header, or the end of the file.
    Zero,
    /// The walker found other bytes that are not a valid batch; the text says why.
    Bad(String),
}

/// Reads a segment forward in large chunks.
pub(crate) struct Walker<'a> {
    file: &'a dyn StorageFile,
    /// No batch reaches past this position.
    limit: u64,
    salt: Salt,
    /// Offsets may be missing between batches.
    has_gaps: bool,
    buffer: Vec<u8>,
    buffer_at: u64,
}

impl<'a> Walker<'a> {
    /// A walker over the first `limit` bytes of a segment.
    pub(crate) fn new(file: &'a dyn StorageFile, identity: &Identity, limit: u64) -> Walker<'a> {
        Walker { has_gaps: identity.compacted.is_some(), ..Walker::with_salt(file, identity.salt, limit) }
    }

    /// A walker over the first `limit` bytes of a file whose header may be lost.
    pub(super) fn with_salt(file: &'a dyn StorageFile, salt: Salt, limit: u64) -> Walker<'a> {
        Walker { file, limit, salt, has_gaps: false, buffer: Vec::new(), buffer_at: 0 }
    }

    /// Takes over the read-ahead buffer of an earlier walker over the same segment.
    pub(crate) fn with_read(self, (buffer_at, buffer): (u64, Vec<u8>)) -> Walker<'a> {
        Walker { buffer, buffer_at, ..self }
    }

    /// Returns the file position and contents of the read-ahead buffer.
    pub(crate) fn into_read(self) -> (u64, Vec<u8>) {
        (self.buffer_at, self.buffer)
    }

    /// `len` bytes at `position`, where a batch begins, or as many as there are below the limit.
    pub(super) fn bytes(&mut self, position: u64, len: usize) -> io::Result<&[u8]> {
        let len = len.min(self.limit.saturating_sub(position) as usize);
        let held = self.buffer_at + self.buffer.len() as u64;
        if position < self.buffer_at || position + len as u64 > held {
            let chunk = len.max(SCAN_CHUNK_BYTES).min(self.limit.saturating_sub(position) as usize);
            self.buffer = read_up_to(self.file, position, chunk)?;
            self.salt.restore(&mut self.buffer);
            self.buffer_at = position;
        }
        let from = (position - self.buffer_at) as usize;
        Ok(&self.buffer[from..self.buffer.len().min(from + len)])
    }

    /// The batch at the end of `index`.
    pub(crate) fn next(&mut self, index: &SegmentIndex) -> io::Result<Result<(Header, &[u8]), Stop>> {
        let position = index.end;
        if position >= self.limit {
            return Ok(Err(Stop::Limit));
        }
        let head = self.bytes(position, Header::LEN)?;
        if head.iter().all(|b| *b == 0) {
            return Ok(Err(Stop::Zero));
        }
        let header = match Header::parse(head) {
            Ok(header) => header,
            Err(e) => return Ok(Err(Stop::Bad(e.to_string()))),
        };
        let next = if self.has_gaps { index.next.max(header.base_offset) } else { index.next };
        if let Some(why) = does_not_continue(&header, next, index.epoch()) {
            return Ok(Err(Stop::Bad(why)));
        }
        let len = header.total_len();
        if len > MAX_BATCH_BYTES_CEILING {
            return Ok(Err(Stop::Bad(format!("batch announces {len} bytes, more than any batch may have"))));
        }
        let bytes = self.bytes(position, len)?;
        // The batch size limit that applied when this batch was written is unknown, so use the ceiling.
        let limits = Limits { max_batch_bytes: MAX_BATCH_BYTES_CEILING, ..Limits::default() };
        match batch::check(bytes, &limits, Origin::Cluster) {
            Ok(_) => Ok(Ok((header, bytes))),
            Err(e) => Ok(Err(Stop::Bad(e.to_string()))),
        }
    }

    /// Adds batches to `index` from its end on until something stops the walk.
    pub(crate) fn run(&mut self, index: &mut SegmentIndex, interval: u64) -> io::Result<Stop> {
        loop {
            match self.next(index)? {
                Ok((header, _)) => index.add(&header, interval),
                Err(stop) => return Ok(stop),
            }
        }
    }
}

/// Why a batch cannot follow a log that ends at offset `next` with epoch `last`; `None` if it can.
pub(crate) fn does_not_continue(header: &Header, next: u64, last: Option<u32>) -> Option<String> {
    if header.base_offset != next {
        return Some(format!("batch has base offset {}, expected {next}", header.base_offset));
    }
    match (header.leader_epoch, last) {
        (None, _) => Some("batch has no leader epoch".into()),
        (Some(epoch), Some(last)) if epoch < last => Some(format!("leader epoch falls from {last} to {epoch}")),
        _ => None,
    }
}
