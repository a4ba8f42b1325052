//! Packs: the batches of one or many partitions, one section for each place, and a table of contents.
//!
//! ```text
//! header | place | place | ... | table of contents | length of that u32
//! ```
//! Readers get places from cuts and indexes, and fetch only those. The table is for when a cut is damaged, and for checking a whole pack.

use crate::envelope::{Envelope, HEADER_LEN, Header};
use crate::error::{ArchiveError, Result, tolerate};
use crate::history::{Archive, decode};
use crate::limits::{BLOCK_BYTES, OBJECT_BYTES_MAX, PACK_PLACES_BYTES_MAX};
use crate::names::Kind;
use crate::rows::topic_id;
use crate::{messages, pb};
use bytes::{Buf, Bytes, BytesMut};
use protocol::batch::limits::MAX_BATCH_BYTES_CEILING;
use protocol::batch::{self, BatchError, BatchInfo, Compacted, Limits, Origin};
use protocol::ids::TopicPartition;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

const TRAILER_LEN: usize = 4;

/// A pack that is being filled. It cannot be cloned, so no two packs have the same key.
pub struct PackWriter {
    reference: pb::ObjectRef,
    envelope: Box<Envelope>,
    object: Vec<u8>,
    contents: pb::PackContents,
}

impl fmt::Debug for PackWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "pack {} with {} bytes", self.envelope.name(), self.len())
    }
}

impl PackWriter {
    /// Adds whole batches that continue a copy which ends at `base`. After an error, the pack is as it was.
    pub fn add(&mut self, at: TopicPartition, batches: &[u8], base: u64) -> Result<Vec<pb::Place>> {
        let invalid = |reason: String| ArchiveError::Invalid(format!("batches of {at} cannot be stored: {reason}"));
        let runs = split(batches, base).map_err(invalid)?;
        let len = self.len() + runs.iter().map(|(bytes, _)| self.envelope.stored_len(bytes.len())).sum::<usize>();
        if len > PACK_PLACES_BYTES_MAX {
            return Err(invalid(format!("the pack would have {len} bytes, and the limit is {PACK_PLACES_BYTES_MAX}")));
        }
        let mut places = Vec::with_capacity(runs.len());
        for (bytes, place) in runs {
            let (position, plain) = (self.object.len(), &batches[bytes]);
            self.envelope.append(&mut self.object, plain);
            places.push(pb::Place {
                checksum: Some(crc32c::crc32c(plain)),
                position: position as u64,
                length: (self.object.len() - position) as u32,
                ..place
            });
        }
        if !places.is_empty() {
            let topic_id = Bytes::copy_from_slice(at.topic.0.as_bytes());
            self.contents.entries.push(pb::PackEntry { topic_id, partition: at.partition, places: places.clone() });
        }
        Ok(places.into_iter().map(|place| pb::Place { pack: Some(self.reference.clone()), ..place }).collect())
    }

    /// Like [`Self::add`], but leaves out the records below `base`, which are deleted. A batch that cannot be rewritten stays whole, so
    /// that the backup goes on. Pruning reports it.
    pub fn add_from(&mut self, at: TopicPartition, batches: &[u8], base: u64) -> Result<Vec<pb::Place>> {
        self.add(at, &records_from(batches, base).unwrap_or(Cow::Borrowed(batches)), base)
    }

    /// The bytes of its places.
    pub fn len(&self) -> usize {
        self.object.len() - HEADER_LEN
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// Takes the records below `base` out of the first batch, as compaction would. Borrows the batches if it has none.
pub fn records_from(batches: &[u8], base: u64) -> Result<Cow<'_, [u8]>, BatchError> {
    let header = batch::Header::parse(batches)?;
    if header.base_offset >= base || header.record_count == 0 {
        return Ok(Cow::Borrowed(batches));
    }
    let (first, rest) = batches.split_at(header.total_len().min(batches.len()));
    let limits = Limits::with_max_batch_bytes(MAX_BATCH_BYTES_CEILING);
    // A new checksum must not cover up damage.
    batch::check(first, &limits, Origin::Cluster)?;
    let mut left = match batch::compact(first, &limits, None, |record| record.offset >= base)? {
        Compacted::Whole => return Ok(Cow::Borrowed(batches)),
        Compacted::Part(part) => part,
        Compacted::Nothing => batch::without_records(&header),
    };
    left.extend_from_slice(rest);
    Ok(Cow::Owned(left))
}

/// Whether no other place comes before this one in its pack.
pub fn begins_pack(place: &pb::Place) -> bool {
    place.position == HEADER_LEN as u64
}

/// Divides batches into places, each with its bytes.
fn split(batches: &[u8], base: u64) -> Result<Vec<(Range<usize>, pb::Place)>, String> {
    let mut runs: Vec<(Range<usize>, pb::Place)> = Vec::new();
    let (mut position, mut next) = (0, base);
    while position < batches.len() {
        let header = batch::Header::parse(&batches[position..]).map_err(|error| error.to_string())?;
        let end = position + header.total_len();
        if end > batches.len() {
            return Err(format!("the batch at offset {} is cut short", header.base_offset));
        }
        check_order(&header, next, position == 0)?;
        let epoch =
            header.leader_epoch.ok_or_else(|| format!("the batch at offset {} has no epoch", header.base_offset))?;
        let max_timestamp = header.max_timestamp;
        match runs.last_mut() {
            Some((bytes, place)) if place.epoch == epoch && end - bytes.start <= BLOCK_BYTES => {
                (bytes.end, place.end) = (end, header.next_offset());
                place.max_timestamp = place.max_timestamp.max(max_timestamp);
            }
            _ => {
                let place =
                    pb::Place { base: next, end: header.next_offset(), epoch, max_timestamp, ..Default::default() };
                runs.push((position..end, place));
            }
        }
        (position, next) = (end, header.next_offset());
    }
    Ok(runs)
}

/// The first batch may begin before `next`, because a log can start within a batch.
fn check_order(header: &batch::Header, next: u64, is_first: bool) -> Result<(), String> {
    if header.base_offset >= next || (is_first && header.next_offset() > next) {
        return Ok(());
    }
    Err(format!("a batch begins at offset {}, after one that ends at {next}", header.base_offset))
}

/// The batches of a place, from its section. Each is checked, and together they are what the place says.
pub(crate) fn open_place(envelope: &Envelope, place: &pb::Place, section: BytesMut) -> Result<(Bytes, Vec<BatchInfo>)> {
    let damaged = |reason: String| ArchiveError::damaged(envelope.name(), reason);
    if section.len() != place.length as usize {
        return Err(damaged(format!("it ends before byte {}", bytes_of(place).end)));
    }
    let batches = envelope.open(place.position, section)?;
    let infos =
        check_batches(&batches, place).map_err(|reason| damaged(format!("at byte {}, {reason}", place.position)))?;
    Ok((batches, infos))
}

pub(crate) fn check_batches(mut batches: &[u8], place: &pb::Place) -> Result<Vec<BatchInfo>, String> {
    let limits = Limits::with_max_batch_bytes(MAX_BATCH_BYTES_CEILING);
    let (mut infos, mut next) = (Vec::new(), place.base);
    while !batches.is_empty() {
        let len = batch::Header::announced_len(batches);
        let (one, rest) = len.and_then(|len| batches.split_at_checked(len)).ok_or("a batch is cut short")?;
        let info = batch::check(one, &limits, Origin::Cluster).map_err(|error| error.to_string())?;
        check_order(&info.header, next, infos.is_empty())?;
        if info.header.leader_epoch != Some(place.epoch) {
            return Err(format!("the batch at offset {} is not of epoch {}", info.header.base_offset, place.epoch));
        }
        (batches, next) = (rest, info.header.next_offset());
        infos.push(info);
    }
    if next == place.end {
        Ok(infos)
    } else {
        Err(format!("the batches end at offset {next} instead of {}", place.end))
    }
}

/// Where a place lies in its pack.
pub(crate) fn bytes_of(place: &pb::Place) -> Range<u64> {
    place.position..place.position + u64::from(place.length)
}

/// Where the table of contents lies in a pack of this size.
fn contents_range(name: &str, size: u64, mut trailer: &[u8]) -> Result<Range<u64>> {
    let end = size.saturating_sub(TRAILER_LEN as u64);
    let start = trailer.try_get_u32().ok().and_then(|len| end.checked_sub(len.into()));
    let start = start.filter(|start| *start >= HEADER_LEN as u64 && size <= OBJECT_BYTES_MAX as u64);
    Ok(start.ok_or_else(|| ArchiveError::damaged(name, "it does not end with a table of contents"))?..end)
}

/// A whole pack, and what is known about it.
#[derive(Debug)]
pub(crate) struct Inspected {
    pub(crate) object: Bytes,
    /// The first damage.
    pub(crate) flaw: Option<ArchiveError>,
    envelope: Envelope,
    /// The places of its table that can be read, by position.
    sound: BTreeMap<u64, (TopicPartition, pb::Place)>,
}

impl Inspected {
    /// Whether the place can be read, and has the batches of this partition.
    pub(crate) fn check(&self, at: TopicPartition, place: &pb::Place) -> Result<()> {
        match self.sound.get(&place.position) {
            Some((owner, _)) if *owner != at => {
                Err(ArchiveError::damaged(self.envelope.name(), format!("at byte {} it has {owner}", place.position)))
            }
            Some((_, listed)) if *listed == (pb::Place { pack: None, ..*place }) => Ok(()),
            _ => open_place(&self.envelope, place, self.section(bytes_of(place))).map(drop),
        }
    }

    fn section(&self, bytes: Range<u64>) -> BytesMut {
        BytesMut::from(self.object.get(bytes.start as usize..bytes.end as usize).unwrap_or_default())
    }

    fn check_all(&mut self) -> Result<()> {
        let name = self.envelope.name();
        Header::parse(name, &self.object)?;
        if !self.object.starts_with(self.envelope.header()) {
            return Err(ArchiveError::damaged(name, "it has the header of another object"));
        }
        let range = contents_range(name, self.object.len() as u64, &self.object[self.object.len() - TRAILER_LEN..])?;
        let contents: pb::PackContents = decode(name, &self.envelope.open(range.start, self.section(range))?)?;
        let mut outcome = Ok(());
        for (at, place) in places_of(contents) {
            match open_place(&self.envelope, &place, self.section(bytes_of(&place))) {
                Ok(_) => {
                    self.sound.insert(place.position, (at, place));
                }
                Err(error) => outcome = outcome.and(Err(error)),
            }
        }
        outcome
    }
}

fn places_of(contents: pb::PackContents) -> Vec<(TopicPartition, pb::Place)> {
    let mut places = Vec::new();
    for entry in contents.entries {
        let Some(topic) = topic_id(&entry.topic_id) else { continue };
        let at = TopicPartition { topic, partition: entry.partition };
        places.extend(entry.places.into_iter().map(|place| (at, place)));
    }
    places
}

impl Archive {
    pub fn new_pack(&self, round: u64) -> PackWriter {
        let (reference, salt) = self.new_reference(round);
        let envelope = Box::new(self.new_envelope(&self.name_of(Kind::Pack, &reference), salt));
        PackWriter { reference, object: envelope.header().to_vec(), envelope, contents: pb::PackContents::default() }
    }

    /// Once this has succeeded, the places of the pack are durable.
    pub async fn write_pack(&self, pack: PackWriter) -> Result<()> {
        if pack.is_empty() {
            return Ok(());
        }
        let PackWriter { envelope, mut object, contents, .. } = pack;
        let (name, position) = (envelope.name(), object.len());
        let invalid = |reason: String| ArchiveError::Invalid(format!("object {name} cannot be written: {reason}"));
        envelope.append(&mut object, &messages::encode(&contents).map_err(invalid)?);
        let contents_len = (object.len() - position) as u32;
        object.extend_from_slice(&contents_len.to_be_bytes());
        if object.len() > OBJECT_BYTES_MAX {
            return Err(invalid(format!("it has {} bytes, and the limit is {OBJECT_BYTES_MAX}", object.len())));
        }
        self.write_object(name, &object.into()).await
    }

    /// Opens the places of a pack without its header.
    pub(crate) fn pack_envelope(&self, pack: &pb::ObjectRef) -> Result<Envelope> {
        let name = self.name_of(Kind::Pack, pack);
        let salt = pack.id[..].try_into().map_err(|_| ArchiveError::damaged(&name, "its id does not have 16 bytes"))?;
        self.envelope(&name, Header { key_id: pack.key_id, salt })
    }

    /// The batches of one place, from its pack or else from its stand-in.
    pub async fn read_place(&self, place: &pb::Place) -> Result<(Bytes, Vec<BatchInfo>)> {
        let pack = place.pack.clone().unwrap_or_default();
        let envelope = self.pack_envelope(&pack)?;
        let section = self.read_range(envelope.name(), bytes_of(place)).await;
        match tolerate(section.and_then(|section| open_place(&envelope, place, section.into())))? {
            Ok(read) => Ok(read),
            Err(damage) => self.read_mended(&pack, place).await?.ok_or(damage),
        }
    }

    pub(crate) async fn read_header(&self, name: &str) -> Result<Header> {
        Header::parse(name, &self.read_range(name, 0..HEADER_LEN as u64).await?)
    }

    /// The places of a pack that only a listing has told of.
    pub(crate) async fn read_contents(
        &self,
        round: u64,
        id: &[u8],
        size: u64,
    ) -> Result<Vec<(TopicPartition, pb::Place)>> {
        let mut pack = pb::ObjectRef { round, id: Bytes::copy_from_slice(id), key_id: 0 };
        let name = self.name_of(Kind::Pack, &pack);
        pack.key_id = self.read_header(&name).await?.key_id;
        let trailer = self.read_range(&name, size.saturating_sub(TRAILER_LEN as u64)..size).await?;
        let range = contents_range(&name, size, &trailer)?;
        let section = self.read_range(&name, range.clone()).await?;
        let mut places = places_of(decode(&name, &self.pack_envelope(&pack)?.open(range.start, section.into())?)?);
        for (_, place) in &mut places {
            place.pack = Some(pack.clone());
        }
        Ok(places)
    }

    /// Reads and checks a whole pack, and once more if it is damaged.
    pub(crate) async fn inspect(&self, pack: &pb::ObjectRef) -> Result<Inspected> {
        if let sound @ Inspected { flaw: None, .. } = self.inspect_once(pack).await? {
            return Ok(sound);
        }
        self.inspect_once(pack).await
    }

    async fn inspect_once(&self, pack: &pb::ObjectRef) -> Result<Inspected> {
        let envelope = self.pack_envelope(pack)?;
        let object = self.read_object(envelope.name(), OBJECT_BYTES_MAX).await?;
        let mut inspected = Inspected { object, flaw: None, envelope, sound: BTreeMap::new() };
        inspected.flaw = tolerate(inspected.check_all())?.err();
        Ok(inspected)
    }
}
