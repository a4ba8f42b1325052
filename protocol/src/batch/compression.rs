//! Compression of a batch's records. Memory grows with decompressed output, never by a size that the data announce.

use std::io::{self, BufWriter, Read, Write};

use bytes::{Buf, Bytes};
use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};

use super::limits::{
    SNAPPY_TIGHT_BUFFER_BYTES, ZSTD_LEVEL, ZSTD_TIGHT_LEVEL, ZSTD_WINDOW_BYTES_MAX, ZSTD_WINDOW_LOG_MAX,
};
use super::{BatchError, lz4, snappy};

/// How the records of a batch are compressed, in order of the codes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Compression {
    /// Not compressed.
    #[default]
    None,
    /// A gzip stream.
    Gzip,
    /// Snappy blocks in the frame of snappy-java.
    Snappy,
    /// An lz4 frame with independent blocks, as Kafka's clients expect.
    Lz4,
    /// A zstd frame.
    Zstd,
}

impl Compression {
    /// Its code in the attributes of a batch.
    pub fn code(self) -> u8 {
        self as u8
    }

    /// Its name in configurations.
    pub fn name(self) -> &'static str {
        match self {
            Compression::None => "none",
            Compression::Gzip => "gzip",
            Compression::Snappy => "snappy",
            Compression::Lz4 => "lz4",
            Compression::Zstd => "zstd",
        }
    }

    /// Every codec, in order of code.
    pub const ALL: [Compression; 5] =
        [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];

    /// The codec with this code, or an error for an unknown code.
    pub fn from_code(code: u8) -> Result<Self, BatchError> {
        Self::ALL.get(usize::from(code)).copied().ok_or(BatchError::UnsupportedCompression { code })
    }

    pub(super) fn failed(self, error: impl ToString) -> BatchError {
        BatchError::Decompression { codec: self.name(), what: error.to_string() }
    }

    /// Compresses `plain`. [`Compression::None`] copies it.
    pub(super) fn compress(self, plain: &[u8]) -> Result<Vec<u8>, BatchError> {
        self.compress_written(usize::MAX, |out| out.write_all(plain).map_err(|e| self.failed(e)))
    }

    /// Compresses whatever `write` writes, which need not fit into memory. A result of more than `room` bytes may be incomplete, since
    /// this stops soon after it has that many.
    pub(super) fn compress_written(
        self,
        room: usize,
        write: impl FnOnce(&mut dyn Write) -> Result<(), BatchError>,
    ) -> Result<Vec<u8>, BatchError> {
        match self {
            Compression::None => {
                let mut out = Vec::new();
                feed(&mut out, Vec::len, room, write).map(|()| out)
            }
            Compression::Gzip => {
                let mut out = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
                feed(&mut out, |out| out.get_ref().len(), room, write)?;
                out.finish().map_err(|e| self.failed(e))
            }
            Compression::Snappy => {
                let mut out = snappy::Encoder::new(snappy::BLOCK_BYTES);
                feed(&mut out, |out| out.packed.len(), room, write).map(|()| out.packed)
            }
            Compression::Lz4 => lz4_frame(BlockSize::Max64KB, room, write),
            Compression::Zstd => {
                let mut out = zstd::stream::Encoder::new(Vec::new(), ZSTD_LEVEL).map_err(|e| self.failed(e))?;
                feed(&mut out, |out| out.get_ref().len(), room, write)?;
                out.finish().map_err(|e| self.failed(e))
            }
        }
    }

    /// Like [`Self::compress_written`], but slow and tight. Returns the codec too: zstd stays, and all others become gzip, which every
    /// client can read. If that takes more than `room` bytes, lz4 and snappy stay as well and get larger blocks, because they find
    /// repetitions up to 64 KiB apart, and gzip only up to 32 KiB. The result can still exceed `room`, and may then be incomplete.
    pub(super) fn compress_tightly(
        self,
        room: usize,
        write: impl Fn(&mut dyn Write) -> Result<(), BatchError>,
    ) -> Result<(Self, Vec<u8>), BatchError> {
        let failed = |error: io::Error| self.failed(error);
        if self == Compression::Zstd {
            let mut out = zstd::stream::Encoder::new(Vec::new(), ZSTD_TIGHT_LEVEL).map_err(failed)?;
            out.long_distance_matching(true).map_err(failed)?;
            out.window_log(ZSTD_WINDOW_BYTES_MAX.ilog2()).map_err(failed)?;
            feed(&mut out, |out| out.get_ref().len(), room, write)?;
            return Ok((self, out.finish().map_err(failed)?));
        }
        let mut out = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::best());
        feed(&mut out, |out| out.get_ref().len(), room, &write)?;
        let gzip = out.finish().map_err(failed)?;
        if gzip.len() <= room || matches!(self, Compression::None | Compression::Gzip) {
            return Ok((Compression::Gzip, gzip));
        }
        drop(gzip);
        if self == Compression::Lz4 {
            // The largest that Kafka's clients read.
            return Ok((self, lz4_frame(BlockSize::Max4MB, room, write)?));
        }
        let mut out = BufWriter::with_capacity(SNAPPY_TIGHT_BUFFER_BYTES, snappy::Encoder::new(snappy::WINDOW_BYTES));
        feed(&mut out, |out| out.get_ref().packed.len(), room, write)?;
        Ok((self, out.into_inner().map_err(|error| self.failed(error))?.packed))
    }

    /// As [`Self::decoder`], but refuses what Kafka's clients cannot read. A block of more than `most` bytes that has to be decompressed at
    /// once fails with [`std::io::ErrorKind::FileTooLarge`].
    pub(super) fn strict_decoder(self, packed: Bytes, most: usize) -> Result<Option<Box<dyn Read + Send>>, BatchError> {
        Ok(Some(match self {
            Compression::None | Compression::Gzip => return self.decoder(packed),
            Compression::Snappy => Box::new(snappy::Decoder::new(packed, most)),
            Compression::Lz4 => Box::new(lz4::Decoder::new(packed, most).map_err(|what| self.failed(what))?),
            Compression::Zstd => self.zstd(packed, ZSTD_WINDOW_BYTES_MAX.ilog2())?,
        }))
    }

    fn zstd(self, packed: Bytes, window_log_max: u32) -> Result<Box<dyn Read + Send>, BatchError> {
        let mut decoder = zstd::stream::read::Decoder::with_buffer(packed.reader()).map_err(|e| self.failed(e))?;
        decoder.window_log_max(window_log_max).map_err(|e| self.failed(e))?;
        Ok(Box::new(decoder))
    }

    /// Decompresses `packed` while it is read. `None` for [`Compression::None`].
    pub(super) fn decoder(self, packed: Bytes) -> Result<Option<Box<dyn Read + Send>>, BatchError> {
        Ok(Some(match self {
            Compression::None => return Ok(None),
            Compression::Gzip => Box::new(flate2::bufread::MultiGzDecoder::new(packed.reader())),
            Compression::Snappy => Box::new(snappy::Decoder::new(packed, usize::MAX)),
            Compression::Lz4 => Box::new(lz4_flex::frame::FrameDecoder::new(packed.reader())),
            Compression::Zstd => self.zstd(packed, ZSTD_WINDOW_LOG_MAX)?,
        }))
    }
}

/// Compresses whatever `write` writes into an lz4 frame with independent blocks of this size.
fn lz4_frame(
    block_size: BlockSize,
    room: usize,
    write: impl FnOnce(&mut dyn Write) -> Result<(), BatchError>,
) -> Result<Vec<u8>, BatchError> {
    let info = FrameInfo::new().block_size(block_size).block_mode(BlockMode::Independent);
    let mut out = FrameEncoder::with_frame_info(info, Vec::new());
    feed(&mut out, |out| out.get_ref().len(), room, write)?;
    out.finish().map_err(|error| Compression::Lz4.failed(error))
}

/// Lets `write` write to an encoder until it is done, or the output exceeds `room`. The latter is no error: the output's length shows it.
fn feed<E: Write>(
    encoder: &mut E,
    output_len: fn(&E) -> usize,
    room: usize,
    write: impl FnOnce(&mut dyn Write) -> Result<(), BatchError>,
) -> Result<(), BatchError> {
    let mut bounded = Bounded { encoder, output_len, room };
    let outcome = write(&mut bounded);
    if bounded.is_overfull() { Ok(()) } else { outcome }
}

/// Refuses input once an encoder's output exceeds `room`. Refusing the output instead would interrupt the encoder within a block.
struct Bounded<'a, E> {
    encoder: &'a mut E,
    output_len: fn(&E) -> usize,
    room: usize,
}

impl<E> Bounded<'_, E> {
    fn is_overfull(&self) -> bool {
        (self.output_len)(self.encoder) > self.room
    }
}

impl<E: Write> Write for Bounded<'_, E> {
    fn write(&mut self, plain: &[u8]) -> io::Result<usize> {
        if self.is_overfull() { Err(io::ErrorKind::FileTooLarge.into()) } else { self.encoder.write(plain) }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.encoder.flush()
    }
}
