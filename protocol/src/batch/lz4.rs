//! Reads lz4 frames as strictly as Kafka's clients: independent blocks, an end mark, nothing after it.
//!
//! The library's own reader accepts more, and clears a block of up to 4 MiB even for the smallest batch.

use std::hash::Hasher;
use std::io::{self, Read};

use bytes::{Buf, Bytes};
use lz4_flex::block::{DecompressError, decompress_into};
use twox_hash::XxHash32;

const MAGIC: u32 = 0x184d_2204;
/// This bit of a block's length says that the block is not compressed.
const STORED: u32 = 1 << 31;
/// Upper bound of the compression ratio.
const GROWTH_MAX: usize = 255;

/// Decompresses a frame, one block at a time.
pub(super) struct Decoder {
    rest: Bytes,
    /// Largest decompressed block that the frame allows, and that the reader allows.
    block_max: usize,
    reader_max: usize,
    block_checksums: bool,
    /// Checksum over all decompressed bytes, if the frame has one.
    content_checksum: Option<XxHash32>,
    block: Vec<u8>,
    given: usize,
    until: usize,
    ended: bool,
}

impl Decoder {
    /// Reads the head of the frame. Blocks of more than `reader_max` decompressed bytes fail with [`io::ErrorKind::FileTooLarge`].
    pub(super) fn new(mut rest: Bytes, reader_max: usize) -> Result<Decoder, &'static str> {
        let cut = "the frame's head is cut off";
        if rest.try_get_u32_le().map_err(|_| cut)? != MAGIC {
            return Err("no lz4 frame");
        }
        let (flags, sizes) = (*rest.first().ok_or(cut)?, *rest.get(1).ok_or(cut)?);
        if flags >> 6 != 1 || flags & 0b11 != 0 {
            return Err("unknown version or flags");
        }
        if flags & 1 << 5 == 0 {
            return Err("its blocks depend on one another");
        }
        let block_max = match sizes {
            0x40 => 64 << 10,
            0x50 => 256 << 10,
            0x60 => 1 << 20,
            0x70 => 4 << 20,
            _ => return Err("unknown block size"),
        };
        let descriptor = rest.split_to(if flags & 1 << 3 == 0 { 2 } else { 10.min(rest.len()) });
        let checksum = (XxHash32::oneshot(0, &descriptor) >> 8) as u8;
        if rest.try_get_u8().map_err(|_| cut)? != checksum {
            return Err("the checksum of the frame's head is wrong");
        }
        let block_checksums = flags & 1 << 4 != 0;
        let content_checksum = (flags & 1 << 2 != 0).then(|| XxHash32::with_seed(0));
        let (block, given, until, ended) = (Vec::new(), 0, 0, false);
        Ok(Decoder { rest, block_max, reader_max, block_checksums, content_checksum, block, given, until, ended })
    }

    fn next_block(&mut self) -> io::Result<()> {
        let cut = || io::Error::other("a block is cut off");
        let length = self.rest.try_get_u32_le().map_err(|_| cut())?;
        if length == 0 {
            return self.end();
        }
        let len = usize::try_from(length & !STORED).map_err(io::Error::other)?;
        if len > self.rest.len() {
            return Err(cut());
        }
        let packed = self.rest.split_to(len);
        if self.block_checksums && self.rest.try_get_u32_le().map_err(|_| cut())? != XxHash32::oneshot(0, &packed) {
            return Err(io::Error::other("a block's checksum is wrong"));
        }
        let possible = if length & STORED == 0 { len.saturating_mul(GROWTH_MAX) } else { len };
        let room = possible.min(self.block_max).min(self.reader_max);
        if self.block.len() < room {
            self.block = vec![0; room];
        }
        self.given = 0;
        if length & STORED != 0 {
            let too_large = || io::Error::other("a block is larger than its frame allows");
            self.block.get_mut(..len).filter(|_| len <= room).ok_or_else(too_large)?.copy_from_slice(&packed);
            self.until = len;
        } else {
            self.until = decompress_into(&packed, &mut self.block[..room]).map_err(|error| match error {
                DecompressError::OutputTooSmall { .. } if room == self.reader_max => io::ErrorKind::FileTooLarge.into(),
                error => io::Error::other(error),
            })?;
        }
        if let Some(checksum) = &mut self.content_checksum {
            checksum.write(&self.block[..self.until]);
        }
        Ok(())
    }

    fn end(&mut self) -> io::Result<()> {
        if let Some(checksum) = &self.content_checksum {
            let stored = self.rest.try_get_u32_le().map_err(|_| io::Error::other("the frame's end is cut off"))?;
            if stored != checksum.finish_32() {
                return Err(io::Error::other("the checksum of the frame's content is wrong"));
            }
        }
        self.ended = true;
        if self.rest.is_empty() { Ok(()) } else { Err(io::Error::other("bytes follow the frame")) }
    }
}

impl Read for Decoder {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.given == self.until && !self.ended {
            self.next_block()?;
        }
        let mut left = &self.block[self.given..self.until];
        let got = left.read(out)?;
        self.given += got;
        Ok(got)
    }
}
