//! Compressing the records of a batch anew. Everything else stays as the producer sent it: the records, their timestamps, producer id
//! and sequence, and the offsets unless [`renumber`] corrects them. Nothing here checks the batch.

use std::io::Read;

use bytes::Bytes;

use super::body::record_at;
use super::header::{Attributes, CODEC, Header};
use super::varint::{len_i64, put_i64, take_i64};
use super::{BatchError, BatchInfo, Compression, Limits};

/// A checked batch with its records compressed by `codec`, even if that makes it larger. `limits` are for the decompressed records, which
/// are in memory as a whole, and for the new batch.
pub fn recompress(batch: &Bytes, codec: Compression, limits: &Limits) -> Result<(Bytes, BatchInfo), BatchError> {
    let header = Header::parse(batch)?;
    header.check_len(batch.len())?;
    let plain = decompress(header.attributes.compression()?, batch.slice(Header::LEN..), limits)?;
    pack(header, plain, codec, limits)
}

/// Renumbers the records of a producer's batch by their position. Kafka does this for compressed batches, which some old clients number
/// wrongly. `limits` are as for [`recompress`]. The records still have to be checked.
pub fn renumber(batch: &Bytes, limits: &Limits) -> Result<(Bytes, BatchInfo), BatchError> {
    let header = Header::parse(batch)?;
    header.check_len(batch.len())?;
    let codec = header.attributes.compression()?;
    let plain = decompress(codec, batch.slice(Header::LEN..), limits)?;
    let (mut rest, mut renumbered) = (&plain[..], Vec::with_capacity(plain.len()));
    for index in 0..header.record_count {
        let wrong = |what| BatchError::Record { index, what };
        let (from, to) = record_at(rest).ok_or(wrong("length is cut off or past the end"))?;
        let record = &rest[from..to];
        let mut after = record.get(1..).ok_or(wrong("no bytes"))?;
        take_i64(&mut after).ok_or(wrong("bad timestamp delta"))?;
        let before = &record[..record.len() - after.len()];
        take_i64(&mut after).ok_or(wrong("bad offset delta"))?;
        put_i64(&mut renumbered, (before.len() + len_i64(index.into()) + after.len()) as i64);
        renumbered.extend_from_slice(before);
        put_i64(&mut renumbered, index.into());
        renumbered.extend_from_slice(after);
        rest = &rest[to..];
    }
    renumbered.extend_from_slice(rest);
    drop(plain);
    pack(header, renumbered.into(), codec, limits)
}

/// A batch with this header and these records, compressed by `codec`.
fn pack(header: Header, plain: Bytes, codec: Compression, limits: &Limits) -> Result<(Bytes, BatchInfo), BatchError> {
    let body = match codec {
        Compression::None => plain,
        codec => codec.compress(&plain)?.into(),
    };
    let len = Header::LEN + body.len();
    if len > limits.max_batch_bytes {
        return Err(BatchError::TooLarge { size: len, limit: limits.max_batch_bytes });
    }
    let attributes = Attributes((header.attributes.0 & !CODEC) | u16::from(codec.code()));
    let (out, header) = assemble(Header { attributes, ..header }, &body);
    Ok((out.into(), BatchInfo { header, len }))
}

/// A batch with this header and these records, and its header with the right length and checksum.
pub(super) fn assemble(header: Header, body: &[u8]) -> (Vec<u8>, Header) {
    let len = Header::LEN + body.len();
    let mut header = Header { batch_length: (len - Header::LENGTH_END) as u32, ..header };
    let mut out = Vec::with_capacity(len);
    out.resize(Header::LEN, 0);
    out.extend_from_slice(body);
    header.write(&mut out);
    header.crc = crc32c::crc32c(&out[Header::CRC_FROM..]);
    out[Header::CRC_AT..Header::CRC_FROM].copy_from_slice(&header.crc.to_be_bytes());
    (out, header)
}

pub(super) fn decompress(codec: Compression, stored: Bytes, limits: &Limits) -> Result<Bytes, BatchError> {
    let (compressed, limit) = (stored.len(), limits.max_decompressed_bytes);
    let Some(source) = codec.decoder(stored.clone())? else { return Ok(stored) };
    let mut plain = Vec::new();
    let most = (limit as u64).saturating_add(1);
    source.take(most).read_to_end(&mut plain).map_err(|e| codec.failed(e))?;
    if plain.len() > limit { Err(BatchError::Bomb { compressed, limit }) } else { Ok(plain.into()) }
}
