//! The contents of objects other than batches: protobuf messages, compressed with zstd.
//!
//! A message is weighed before it is decoded, because a few bytes can stand for many large items. Then its fields are checked, so that the
//! other files can rely on ids, ranges and numbers. Writers pass the same checks, and so never store what readers refuse.

use crate::envelope::HEADER_LEN;
use crate::limits::{
    CATALOG_PARTITIONS_MAX, DECODED_BYTES_MAX, MESSAGE_BYTES_MAX, OBJECT_BYTES_MAX, ZSTD_LEVEL, ZSTD_WINDOW_LOG_MAX,
};
use crate::pb;
use crate::rows::{stored_offset, tail_base};
use bytes::Bytes;
use prost::encoding::{WireType, decode_key, decode_varint};
use protocol::rpc::pb::{admin::v1 as admin, cuts::v1 as cuts};
use std::collections::BTreeSet;
use std::io::Read;

/// The largest end of a log.
const OFFSET_MAX: u64 = i64::MAX as u64;

/// The memory that an item takes, and the numbers of its fields that hold further items.
pub(crate) struct Shape(usize, &'static [(u32, Shape)]);

const fn item<T>(fields: &'static [(u32, Shape)]) -> Shape {
    Shape(size_of::<T>(), fields)
}

const PLACE: Shape = item::<pb::Place>(&[]);
const MAPPED_PLACE: Shape = item::<pb::MappedPlace>(&[]);
const CONFIG: Shape = item::<admin::ConfigEntry>(&[]);
const HOLE: Shape = item::<pb::Hole>(&[]);
const REPLACED: Shape = item::<pb::Replaced>(&[]);
/// It lies within its row.
const COPY: Shape = Shape(0, &[(24, HOLE), (26, REPLACED)]);
const ROW: Shape = item::<pb::Row>(&[(4, COPY), (7, PLACE), (8, PLACE)]);
const OFFSET: Shape = item::<cuts::CommittedOffset>(&[]);
const MEMBER: Shape = item::<cuts::MemberRecord>(&[]);
const ID: Shape = item::<Bytes>(&[]);

pub(crate) trait Stored: prost::Message + Default {
    const FIELDS: &'static [(u32, Shape)] = &[];

    fn check(&self) -> Result<(), String>;
}

pub(crate) fn encode<M: Stored>(message: &M) -> Result<Vec<u8>, String> {
    message.check()?;
    let plain = message.encode_to_vec();
    check_size(&plain, M::FIELDS)?;
    zstd::bulk::compress(&plain, ZSTD_LEVEL).map_err(|error| format!("it cannot be compressed: {error}"))
}

pub(crate) fn decode<M: Stored>(packed: &[u8]) -> Result<M, String> {
    let plain = decompress(packed).map_err(|error| format!("it cannot be decompressed: {error}"))?;
    check_size(&plain, M::FIELDS)?;
    // From a slice, so that an id which is kept does not keep the whole message in memory.
    let message = M::decode(plain.as_slice()).map_err(|error| error.to_string())?;
    message.check()?;
    Ok(message)
}

fn decompress(packed: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut decoder = zstd::stream::read::Decoder::with_buffer(packed)?;
    decoder.window_log_max(ZSTD_WINDOW_LOG_MAX)?;
    let mut plain = Vec::new();
    decoder.take(MESSAGE_BYTES_MAX as u64 + 1).read_to_end(&mut plain)?;
    Ok(plain)
}

fn check_size(plain: &[u8], fields: &[(u32, Shape)]) -> Result<(), String> {
    if plain.len() > MESSAGE_BYTES_MAX {
        return Err(format!("its message has more than {MESSAGE_BYTES_MAX} bytes"));
    }
    let weight = weigh(plain, fields).ok_or("it is not a protobuf message")?;
    if weight > DECODED_BYTES_MAX as u64 {
        return Err(format!("its items would take {weight} bytes of memory, and the limit is {DECODED_BYTES_MAX}"));
    }
    Ok(())
}

/// The memory that the items of a message take. None if it is malformed.
fn weigh(mut message: &[u8], fields: &[(u32, Shape)]) -> Option<u64> {
    let mut weight = 0;
    while !fields.is_empty() && !message.is_empty() {
        let (number, wire_type) = decode_key(&mut message).ok()?;
        let len = match wire_type {
            WireType::Varint => decode_varint(&mut message).map(|_| 0).ok()?,
            WireType::SixtyFourBit => 8,
            WireType::ThirtyTwoBit => 4,
            WireType::LengthDelimited => usize::try_from(decode_varint(&mut message).ok()?).ok()?,
            WireType::StartGroup | WireType::EndGroup => return None,
        };
        let (value, rest) = message.split_at_checked(len)?;
        message = rest;
        if let Some((_, Shape(size, inner))) = fields.iter().find(|(field, _)| *field == number) {
            weight += *size as u64 + weigh(value, inner)?;
        }
    }
    Some(weight)
}

fn check_id(field: &str, id: &[u8]) -> Result<(), String> {
    if id.len() == 16 { Ok(()) } else { Err(format!("{field} has {} bytes instead of 16", id.len())) }
}

fn check_reference(field: &str, reference: Option<&pb::ObjectRef>) -> Result<(), String> {
    check_id(field, &reference.ok_or_else(|| format!("{field} is absent"))?.id)
}

fn check_within(field: &str, value: u64, least: u64, most: u64) -> Result<(), String> {
    if (least..=most).contains(&value) {
        Ok(())
    } else {
        Err(format!("{field} is {value}, allowed: {least} to {most}"))
    }
}

fn check_extent(place: &pb::Place) -> Result<(), String> {
    check_within("the end of a place", place.end, place.base.saturating_add(1), OFFSET_MAX)?;
    check_within("the epoch of a place", place.epoch.into(), 0, i32::MAX as u64)?;
    check_within("the position of a place", place.position, HEADER_LEN as u64, OBJECT_BYTES_MAX as u64)?;
    check_within("the length of a place", place.length.into(), 1, OBJECT_BYTES_MAX as u64 - place.position)
}

fn check_place(place: &pb::Place) -> Result<(), String> {
    check_reference("the pack of a place", place.pack.as_ref())?;
    check_extent(place)
}

fn check_row(row: &pb::Row, cut: u64) -> Result<(), String> {
    check_within("the start of a row", row.start, 0, OFFSET_MAX)?;
    check_within("the end of a row", row.end.map_or(0, |end| end.offset), 0, OFFSET_MAX)?;
    row.places.iter().chain(&row.reusable).try_for_each(check_place)?;
    let Some(copy) = &row.copy else { return Ok(()) };
    check_within("the stored offset of a row", stored_offset(copy).max(tail_base(copy)), 0, OFFSET_MAX)?;
    if stored_offset(copy) > tail_base(copy) {
        check_within("the first cut of a tail", copy.tail_since, 1, cut)?;
    }
    copy.index.as_ref().map_or(Ok(()), |index| check_id("the index of a row", &index.id))
}

impl Stored for pb::History {
    fn check(&self) -> Result<(), String> {
        check_id("the id of the history", &self.id)
    }
}

impl Stored for pb::Cut {
    const FIELDS: &'static [(u32, Shape)] = &[
        (11, Shape(0, &[(2, ID)])),
        (12, Shape(size_of::<pb::TopicRows>(), &[(2, ROW)])),
        (13, Shape(size_of::<cuts::GroupOffsets>(), &[(2, OFFSET), (3, MEMBER)])),
    ];

    fn check(&self) -> Result<(), String> {
        check_within("the number of the cut", self.number, 1, OFFSET_MAX)?;
        check_within("the number of the full cut", self.full, 1, self.number)?;
        check_within("the number of the complete cut", self.complete, 0, self.number)?;
        check_reference("the catalog", self.catalog.as_ref())?;
        for topic in &self.topics {
            check_id("the id of a topic", &topic.topic_id)?;
            topic.rows.iter().try_for_each(|row| check_row(row, self.number))?;
        }
        Ok(())
    }
}

impl Stored for pb::Catalog {
    const FIELDS: &'static [(u32, Shape)] = &[
        (3, Shape(size_of::<pb::CatalogTopic>(), &[(6, CONFIG), (7, CONFIG)])),
        (4, Shape(size_of::<pb::CatalogConfigs>(), &[(3, CONFIG)])),
        (5, item::<admin::Acl>(&[])),
        (6, item::<admin::Credential>(&[])),
        (7, item::<admin::Quota>(&[])),
        (8, item::<String>(&[])),
        (9, item::<admin::KnownPrefix>(&[])),
    ];

    fn check(&self) -> Result<(), String> {
        let mut ids = BTreeSet::new();
        for topic in &self.topics {
            check_id("the id of a topic", &topic.id)?;
            if !ids.insert(&topic.id[..]) {
                return Err("two topics have the same id".to_owned());
            }
        }
        let partitions = self.topics.iter().map(|topic| u64::from(topic.partitions)).sum();
        check_within("the number of partitions", partitions, 0, CATALOG_PARTITIONS_MAX)
    }
}

impl Stored for pb::Index {
    const FIELDS: &'static [(u32, Shape)] =
        &[(3, PLACE), (4, item::<pb::AbortedTransaction>(&[])), (5, item::<pb::Stretch>(&[]))];

    fn check(&self) -> Result<(), String> {
        check_id("the id of the topic", &self.topic_id)?;
        self.places.iter().try_for_each(check_place)?;
        self.earlier.iter().try_for_each(|stretch| check_reference("an earlier index", stretch.index.as_ref()))
    }
}

impl Stored for pb::PackContents {
    const FIELDS: &'static [(u32, Shape)] = &[(1, Shape(size_of::<pb::PackEntry>(), &[(3, PLACE)]))];

    fn check(&self) -> Result<(), String> {
        // Places that do not overlap take no longer to check than their pack.
        let mut end = 0;
        for entry in &self.entries {
            check_id("the id of a topic", &entry.topic_id)?;
            for place in &entry.places {
                check_extent(place)?;
                check_within("the position of a place", place.position, end, OBJECT_BYTES_MAX as u64)?;
                end = place.position + u64::from(place.length);
            }
        }
        Ok(())
    }
}

impl Stored for pb::MapTable {
    const FIELDS: &'static [(u32, Shape)] = &[(4, item::<pb::MapHeading>(&[]))];

    fn check(&self) -> Result<(), String> {
        self.sections.iter().try_for_each(|section| check_id("the id of a topic", &section.topic_id))?;
        let bytes = self.sections.iter().map(|section| u64::from(section.length)).sum();
        check_within("the length of the sections", bytes, 0, OBJECT_BYTES_MAX as u64)
    }
}

impl Stored for pb::MapSection {
    const FIELDS: &'static [(u32, Shape)] = &[(1, Shape(size_of::<pb::MapRow>(), &[(3, MAPPED_PLACE)]))];

    fn check(&self) -> Result<(), String> {
        for row in &self.rows {
            check_id("the id of a topic", &row.topic_id)?;
            row.places.iter().try_for_each(|one| check_place(one.place.as_ref().ok_or("a place is absent")?))?;
        }
        Ok(())
    }
}

impl Stored for pb::Pin {
    fn check(&self) -> Result<(), String> {
        check_within("the pinned cut", self.cut, 1, OFFSET_MAX)
    }
}
