//! Snappy in the two forms that Kafka's clients write: blocks in the frame of snappy-java, or a single block without a frame (librdkafka).
//! We write the first and read both.

use std::io::{self, Read};

use bytes::{Buf, Bytes};

const MAGIC: [u8; 8] = [0x82, b'S', b'N', b'A', b'P', b'P', b'Y', 0];
/// The version, and the lowest version that can read it.
const VERSIONS: [u8; 8] = [0, 0, 0, 1, 0, 0, 0, 1];
/// Uncompressed size of a block, as by default in snappy-java.
pub(super) const BLOCK_BYTES: usize = 32 << 10;
/// The library finds repetitions only within this many bytes, so larger blocks gain nothing.
pub(super) const WINDOW_BYTES: usize = 64 << 10;
/// Upper bound of the compression ratio: at best, an element of 3 bytes expands to 64.
const GROWTH_MAX: usize = 32;

/// Makes a block of each write.
pub(super) struct Encoder {
    pub(super) packed: Vec<u8>,
    raw: snap::raw::Encoder,
    /// Largest uncompressed block.
    block_bytes: usize,
}

impl Encoder {
    pub(super) fn new(block_bytes: usize) -> Self {
        Self { packed: [MAGIC, VERSIONS].concat(), raw: snap::raw::Encoder::new(), block_bytes }
    }
}

impl io::Write for Encoder {
    fn write(&mut self, plain: &[u8]) -> io::Result<usize> {
        let taken = plain.len().min(self.block_bytes);
        let block = self.raw.compress_vec(&plain[..taken]).map_err(io::Error::other)?;
        self.packed.extend_from_slice(&u32::try_from(block.len()).map_err(io::Error::other)?.to_be_bytes());
        self.packed.extend_from_slice(&block);
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Decompresses one block at a time.
pub(super) struct Decoder {
    rest: Bytes,
    framed: bool,
    block: Vec<u8>,
    given: usize,
    /// Largest decompressed block.
    most: usize,
}

impl Decoder {
    /// Blocks of more than `most` decompressed bytes fail with [`io::ErrorKind::FileTooLarge`].
    pub(super) fn new(packed: Bytes, most: usize) -> Decoder {
        Decoder { framed: packed.starts_with(&MAGIC), rest: packed, block: Vec::new(), given: 0, most }
    }

    /// The next compressed block. `None` at the end.
    fn next_block(&mut self) -> Result<Option<Bytes>, &'static str> {
        // Some writers append further frames.
        while self.framed && self.rest.starts_with(&MAGIC) {
            let head = MAGIC.len() + VERSIONS.len();
            if self.rest.len() < head {
                return Err("the frame's head is cut off");
            }
            self.rest.advance(head);
        }
        if self.rest.is_empty() {
            return Ok(None);
        }
        if !self.framed {
            return Ok(Some(std::mem::take(&mut self.rest)));
        }
        let length = self.rest.try_get_u32().map_err(|_| "a block's length is cut off")?;
        match usize::try_from(length) {
            Ok(length) if length <= self.rest.len() => Ok(Some(self.rest.split_to(length))),
            _ => Err("a block is cut off"),
        }
    }
}

impl Read for Decoder {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.given == self.block.len() {
            let Some(packed) = self.next_block().map_err(io::Error::other)? else { return Ok(0) };
            self.block = unpack(&packed, self.most)?;
            self.given = 0;
        }
        let mut left = &self.block[self.given..];
        let got = left.read(out)?;
        self.given += got;
        Ok(got)
    }
}

fn unpack(block: &[u8], most: usize) -> io::Result<Vec<u8>> {
    let announced = snap::raw::decompress_len(block)?;
    if announced > block.len().saturating_mul(GROWTH_MAX) {
        return Err(io::Error::other(format!("{} bytes cannot become the announced {announced}", block.len())));
    }
    if announced > most {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    Ok(snap::raw::Decoder::new().decompress_vec(block)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::Compression;

    /// "hello" as one literal.
    const RAW: [u8; 7] = [5, 0x10, b'h', b'e', b'l', b'l', b'o'];

    fn decompress(packed: &[u8]) -> io::Result<Vec<u8>> {
        let mut plain = Vec::new();
        Decoder::new(Bytes::copy_from_slice(packed), 1 << 20).read_to_end(&mut plain)?;
        Ok(plain)
    }

    #[test]
    fn all_forms_that_clients_write_are_read() {
        assert_eq!(decompress(&RAW).unwrap(), b"hello");
        let framed = [&MAGIC[..], &VERSIONS, &[0, 0, 0, 7], &RAW, &[0, 0, 0, 7], &RAW].concat();
        assert_eq!(decompress(&framed).unwrap(), b"hellohello");
        assert_eq!(decompress(&[&framed[..], &framed].concat()).unwrap(), b"hellohellohellohello");
    }

    #[test]
    fn compressed_data_of_several_blocks_is_read_back() {
        let plain: Vec<u8> = (0..200_000_u32).flat_map(|n| (n / 7).to_le_bytes()).collect();
        let packed = Compression::Snappy.compress(&plain).unwrap();
        assert!(packed.len() < plain.len() && packed.starts_with(&MAGIC));
        assert_eq!(decompress(&packed).unwrap(), plain);
        assert_eq!(decompress(&Compression::Snappy.compress(&[]).unwrap()).unwrap(), Vec::<u8>::new());
    }

    #[test]
    fn impossible_lengths_are_refused_before_memory_is_allocated() {
        let lie = [0xff, 0xff, 0xff, 0xff, 0x0f, 0x00];
        assert!(decompress(&lie).unwrap_err().to_string().contains("cannot become"));
        let framed = [&MAGIC[..], &VERSIONS, &[0, 0, 0, 7], &RAW].concat();
        for cut in 1..framed.len() {
            assert!(decompress(&framed[..cut]).is_err() || cut == 16, "{cut} bytes");
        }
        let framed = [&MAGIC[..], &VERSIONS, &[0, 0, 1, 0], &RAW].concat();
        assert!(decompress(&framed).is_err());
    }
}
