//! Record batches: as clients write them, right or wrong, and as servers return them.
//!
//! It shares nothing with the product, which has its own idea of a batch.

use bytes::{Buf, BufMut, Bytes};
use kafka::value::Value;
use std::io::{Read, Write};

/// Where a batch has its length, its format, its checksum, its attributes, and its producer's id.
const LENGTH_AT: usize = 8;
const LENGTH_FROM: usize = 12;
const MAGIC_AT: usize = 16;
const CRC_AT: usize = 17;
const ATTRIBUTES_AT: usize = 21;
const PRODUCER_AT: usize = 43;
/// The attribute of batches whose records have the time at which the broker took them.
const APPEND_TIME: i16 = 1 << 3;
/// Where its records begin.
const HEADER_BYTES: usize = 61;

/// How records are compressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Codec {
    None,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
    /// There is no such codec.
    Unknown,
}

impl Codec {
    pub(crate) const ALL: [Self; 5] = [Self::None, Self::Gzip, Self::Snappy, Self::Lz4, Self::Zstd];

    fn compress(self, records: &[u8]) -> Vec<u8> {
        let fits = "memory takes everything";
        match self {
            Self::None | Self::Unknown => records.to_vec(),
            Self::Gzip => {
                let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
                encoder.write_all(records).expect(fits);
                encoder.finish().expect(fits)
            }
            Self::Snappy => snap::raw::Encoder::new().compress_vec(records).expect(fits),
            Self::Lz4 => {
                let mut encoder = lz4_flex::frame::FrameEncoder::new(Vec::new());
                encoder.write_all(records).expect(fits);
                encoder.finish().expect(fits)
            }
            Self::Zstd => zstd::bulk::compress(records, 1).expect(fits),
        }
    }

    fn decompress(attributes: i16, bytes: &[u8]) -> Option<Vec<u8>> {
        let mut records = Vec::new();
        match attributes & 7 {
            0 => records.extend_from_slice(bytes),
            1 => drop(flate2::read::GzDecoder::new(bytes).read_to_end(&mut records).ok()?),
            2 => records = unsnapped(bytes)?,
            3 => drop(lz4_flex::frame::FrameDecoder::new(bytes).read_to_end(&mut records).ok()?),
            4 => records = zstd::stream::decode_all(bytes).ok()?,
            _ => return None,
        }
        Some(records)
    }
}

/// Java writes snappy in blocks behind a header of its own.
fn unsnapped(bytes: &[u8]) -> Option<Vec<u8>> {
    const MAGIC: &[u8] = b"\x82SNAPPY\0";
    let Some(mut blocks) = bytes.strip_prefix(MAGIC) else {
        return snap::raw::Decoder::new().decompress_vec(bytes).ok();
    };
    let mut records = Vec::new();
    // Two version numbers.
    blocks = blocks.get(8..)?;
    while let Some((length, rest)) = blocks.split_first_chunk::<4>() {
        let (block, rest) = rest.split_at_checked(usize::try_from(u32::from_be_bytes(*length)).ok()?)?;
        records.extend(snap::raw::Decoder::new().decompress_vec(block).ok()?);
        blocks = rest;
    }
    Some(records)
}

/// A record, with its time relative to the batch.
#[derive(Debug, Clone, Default)]
pub(crate) struct Record {
    pub(crate) time: i64,
    pub(crate) key: Option<Vec<u8>>,
    pub(crate) value: Option<Vec<u8>>,
    pub(crate) headers: Vec<(&'static str, Option<&'static [u8]>)>,
}

/// A batch to send. Every field that a client could get wrong can be set.
#[derive(Debug, Clone)]
pub(crate) struct Batch {
    pub(crate) codec: Codec,
    pub(crate) attributes: i16,
    pub(crate) magic: i8,
    pub(crate) base_time: i64,
    /// Producer id, epoch and first sequence number.
    pub(crate) producer: (i64, i16, i32),
    pub(crate) records: Vec<Record>,
    /// Added to the number of records that the batch says it has, and to its last offset.
    pub(crate) wrong_count: i32,
    pub(crate) wrong_last_offset: i32,
    pub(crate) wrong_crc: bool,
    /// Added to the offset of every record.
    pub(crate) wrong_offsets: i64,
}

impl Batch {
    pub(crate) fn new(codec: Codec, base_time: i64, records: Vec<Record>) -> Self {
        Self {
            codec,
            attributes: 0,
            magic: 2,
            base_time,
            producer: (-1, -1, -1),
            records,
            wrong_count: 0,
            wrong_last_offset: 0,
            wrong_crc: false,
            wrong_offsets: 0,
        }
    }

    /// Its bytes.
    pub(crate) fn write(&self) -> Bytes {
        let mut records = Vec::new();
        for (number, record) in (0_i64..).zip(&self.records) {
            record.write(number + self.wrong_offsets, &mut records);
        }
        let count = i32::try_from(self.records.len()).expect("tests write few records");
        let codec = match self.codec {
            Codec::Unknown => 6,
            codec => Codec::ALL.iter().position(|known| *known == codec).map_or(0, |at| at as i16),
        };
        let last_time = self.records.iter().map(|record| record.time).max().unwrap_or(0);
        let mut batch = Vec::new();
        batch.put_i64(0);
        batch.put_i32(0);
        batch.put_i32(-1);
        batch.put_i8(self.magic);
        batch.put_u32(0);
        batch.put_i16(self.attributes | codec);
        batch.put_i32(count - 1 + self.wrong_last_offset);
        batch.put_i64(self.base_time);
        batch.put_i64(self.base_time + last_time);
        batch.put_i64(self.producer.0);
        batch.put_i16(self.producer.1);
        batch.put_i32(self.producer.2);
        batch.put_i32(count + self.wrong_count);
        batch.extend(self.codec.compress(&records));
        fix_checksums(&mut batch);
        batch[CRC_AT] ^= u8::from(self.wrong_crc);
        batch.into()
    }
}

/// Sets length and checksum.
fn fix_checksums(batch: &mut [u8]) {
    let length = u32::try_from(batch.len() - LENGTH_FROM).expect("tests write small batches");
    batch[LENGTH_AT..LENGTH_FROM].copy_from_slice(&length.to_be_bytes());
    let crc = crc32c::crc32c(&batch[ATTRIBUTES_AT..]);
    batch[CRC_AT..ATTRIBUTES_AT].copy_from_slice(&crc.to_be_bytes());
}

/// The same batch from the producer that `translate` names. Bytes that are no batch of this format stay as they are.
pub(crate) fn from_other_producer(batch: &Bytes, translate: impl FnOnce(i64) -> i64) -> Bytes {
    let is_whole = batch.len() >= HEADER_BYTES && batch[MAGIC_AT] == 2;
    let crc = |batch: &[u8]| crc32c::crc32c(&batch[ATTRIBUTES_AT..]).to_be_bytes();
    if !is_whole || batch[CRC_AT..ATTRIBUTES_AT] != crc(batch) {
        return batch.clone();
    }
    let mut other = batch.to_vec();
    let id = translate((&batch[PRODUCER_AT..]).get_i64());
    other[PRODUCER_AT..PRODUCER_AT + 8].copy_from_slice(&id.to_be_bytes());
    let crc = crc(&other);
    other[CRC_AT..ATTRIBUTES_AT].copy_from_slice(&crc);
    other.into()
}

fn put_varint(bytes: &mut Vec<u8>, number: i64) {
    let mut rest = ((number << 1) ^ (number >> 63)).cast_unsigned();
    while rest >= 0x80 {
        bytes.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    bytes.push(rest as u8);
}

fn put_blob(bytes: &mut Vec<u8>, blob: Option<&[u8]>) {
    put_varint(bytes, blob.map_or(-1, |blob| blob.len() as i64));
    bytes.extend_from_slice(blob.unwrap_or_default());
}

impl Record {
    fn write(&self, offset: i64, bytes: &mut Vec<u8>) {
        let mut record = vec![0];
        put_varint(&mut record, self.time);
        put_varint(&mut record, offset);
        put_blob(&mut record, self.key.as_deref());
        put_blob(&mut record, self.value.as_deref());
        put_varint(&mut record, self.headers.len() as i64);
        for (name, value) in &self.headers {
            put_blob(&mut record, Some(name.as_bytes()));
            put_blob(&mut record, *value);
        }
        put_blob(bytes, Some(&record));
    }
}

/// A response whose record batches are trees, too.
pub(crate) fn opened(response: &Value) -> Value {
    match response {
        Value::Fields(fields) => {
            let open = |(field, value): &(&'static str, Value)| match value {
                Value::Blob(batches) if *field == "records" => (*field, read(batches)),
                _ => (*field, opened(value)),
            };
            Value::Fields(fields.iter().map(open).collect())
        }
        Value::List(elements) => Value::List(elements.iter().map(opened).collect()),
        _ => response.clone(),
    }
}

/// Batches with their decompressed records. The last one may be cut off, and is left out then.
fn read(mut batches: &[u8]) -> Value {
    let mut found = Vec::new();
    while let Some((batch, rest)) = split(batches) {
        found.push(read_batch(batch));
        batches = rest;
    }
    Value::List(found)
}

fn split(batches: &[u8]) -> Option<(&[u8], &[u8])> {
    let length = (&mut batches.get(LENGTH_AT..LENGTH_FROM)?).get_u32();
    batches
        .split_at_checked(usize::try_from(length).ok()?.checked_add(LENGTH_FROM)?)
        .filter(|(b, _)| b.len() >= HEADER_BYTES)
}

/// The time of its records stands with them. Where the broker gave them their time, each server has its own, and it is left out.
fn read_batch(batch: &[u8]) -> Value {
    let mut header = batch;
    let base_offset = header.get_i64();
    header.advance(LENGTH_FROM - LENGTH_AT);
    let leader_epoch = header.get_i32();
    let magic = header.get_i8();
    let is_whole = header.get_u32() == crc32c::crc32c(&batch[ATTRIBUTES_AT..]);
    let attributes = header.get_i16();
    let last_offset_delta = header.get_i32();
    let (base_time, max_time) = (header.get_i64(), header.get_i64());
    let (producer_id, producer_epoch, base_sequence) = (header.get_i64(), header.get_i16(), header.get_i32());
    let count = header.get_i32();
    let own_time = attributes & APPEND_TIME == 0;
    let records = Codec::decompress(attributes, header);
    let read = |records: Vec<u8>| read_records(&mut &records[..], count, own_time.then_some(base_time));
    Value::Fields(vec![
        ("base_offset", Value::Number(base_offset)),
        ("leader_epoch", Value::Number(leader_epoch.into())),
        ("magic", Value::Number(magic.into())),
        ("is_whole", Value::Flag(is_whole)),
        ("attributes", Value::Number(attributes.into())),
        ("last_offset_delta", Value::Number(last_offset_delta.into())),
        ("max_time", if own_time { Value::Number(max_time) } else { Value::Null }),
        ("producer_id", Value::Number(producer_id)),
        ("producer_epoch", Value::Number(producer_epoch.into())),
        ("base_sequence", Value::Number(base_sequence.into())),
        ("contents", records.and_then(read).unwrap_or(Value::Null)),
    ])
}

/// Records as trees. None: they are damaged.
fn read_records(bytes: &mut &[u8], count: i32, base_time: Option<i64>) -> Option<Value> {
    let record = |_| {
        let mut record = get_blob(bytes)??;
        record.split_off_first()?;
        let (time, offset) = (get_varint(&mut record)?, get_varint(&mut record)?);
        let blob = |blob: Option<&[u8]>| blob.map_or(Value::Null, |blob| Value::Blob(Bytes::copy_from_slice(blob)));
        let (key, value) = (blob(get_blob(&mut record)?), blob(get_blob(&mut record)?));
        Some(Value::Fields(vec![
            ("offset", Value::Number(offset)),
            ("time", base_time.map_or(Value::Null, |base| Value::Number(base + time))),
            ("key", key),
            ("value", value),
            ("headers", blob(Some(record))),
        ]))
    };
    (0..count).map(record).collect::<Option<Vec<_>>>().map(Value::List)
}

fn get_varint(bytes: &mut &[u8]) -> Option<i64> {
    let mut number = 0_u64;
    for shift in (0..64).step_by(7) {
        let byte = *bytes.split_off_first()?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some((number >> 1).cast_signed() ^ -(number & 1).cast_signed());
        }
    }
    None
}

/// Some(None): it is null.
fn get_blob<'b>(bytes: &mut &'b [u8]) -> Option<Option<&'b [u8]>> {
    match usize::try_from(get_varint(bytes)?) {
        Ok(length) => bytes.split_off(..length).map(Some),
        Err(_) => Some(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn only(batches: &Value) -> &Value {
        match batches {
            Value::List(batches) if batches.len() == 1 => &batches[0],
            other => panic!("not one batch: {other:?}"),
        }
    }

    #[test]
    fn records_are_the_same_after_every_codec() {
        let value = Some(vec![7; 900]);
        let record = Record { time: 3, key: Some(b"k".to_vec()), value, headers: vec![("h", None)] };
        for codec in Codec::ALL {
            let read = read(&Batch::new(codec, 5, vec![record.clone(); 3]).write());
            assert_eq!((only(&read).field::<bool>("is_whole"), only(&read).field::<i64>("max_time")), (true, 8));
            let Value::Fields(batch) = only(&read) else { panic!("a batch has fields") };
            let Some((_, Value::List(records))) = batch.last() else { panic!("{codec:?}: no records") };
            let facts = (records[2].field::<i64>("offset"), records[2].field::<i64>("time"));
            assert_eq!((records.len(), facts, records[2].field::<Bytes>("value").len()), (3, (2, 8), 900), "{codec:?}");
        }
    }

    #[test]
    fn a_batch_keeps_its_mistakes_when_its_producer_is_renamed() {
        let batch = Batch { producer: (7, 0, 0), ..Batch::new(Codec::None, 5, vec![Record::default()]) };
        let renamed = read(&from_other_producer(&batch.write(), |id| id + 1));
        assert_eq!((only(&renamed).field::<i64>("producer_id"), only(&renamed).field::<bool>("is_whole")), (8, true));
        let damaged = Batch { wrong_crc: true, ..batch }.write();
        assert_eq!(from_other_producer(&damaged, |id| id + 1), damaged);
    }
}
