//! Maps: the places of a row of cuts again, by partition, so that a reader of tails fetches neither those cuts nor all their rows.
//!
//! ```text
//! header | length of the table u32 | table | section | section | ...
//! ```
//! Nothing depends on a map, since it has only what its cuts have. `mapping` decides which are written, and `route` which are read.

use crate::chain::{CutHash, StoredCut};
use crate::envelope::{Envelope, HEADER_LEN, Header};
use crate::error::{ArchiveError, Result};
use crate::history::{Archive, decode};
use crate::limits::{MAP_PLACES_MAX, OBJECT_BYTES_MAX, READ_HOLE_BYTES_MAX};
use crate::listing::{Listed, Lister, Order};
use crate::names::Kind;
use crate::rows::{copy_of, rows_of, topic_id};
use crate::{messages, pb};
use bytes::{Buf, Bytes};
use prost::Message;
use protocol::ids::TopicPartition;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Range, RangeInclusive};

const TABLE_POSITION: u64 = HEADER_LEN as u64 + 4;

/// The places that each cut has added.
pub(crate) type Additions = BTreeMap<u64, Vec<(TopicPartition, pb::MappedPlace)>>;

/// The cuts of a map, as its name tells them.
pub(crate) fn cuts_of(map: &Listed) -> RangeInclusive<u64> {
    u64::from_be_bytes(map.id.first_chunk().copied().unwrap_or_default())..=map.round
}

/// A map that is being filled.
#[derive(Debug, Default)]
pub(crate) struct MapWriter {
    /// The first and the last cut.
    cuts: Option<(u64, u64)>,
    table: pb::MapTable,
    /// Encoded rows, which take half the memory. Protobuf merges messages that follow each other.
    rows: BTreeMap<TopicPartition, Vec<u8>>,
    pub(crate) places: usize,
}

impl MapWriter {
    /// Takes the next cut.
    pub(crate) fn add(&mut self, StoredCut { cut, hash, .. }: &StoredCut) {
        if self.cuts.is_none() {
            self.table.previous.clone_from(&cut.previous);
        }
        self.cuts.get_or_insert((cut.number, 0)).1 = cut.number;
        (self.table.hash, self.table.oldest_round) = (Bytes::copy_from_slice(hash), cut.oldest_round);
        for (at, row) in rows_of(cut).filter(|(_, row)| !row.places.is_empty()) {
            let generation = copy_of(row).generation;
            let mapped =
                |place: &pb::Place| pb::MappedPlace { cut: cut.number, generation, place: Some(place.clone()) };
            let more = pb::MapRow { places: row.places.iter().map(mapped).collect(), ..Default::default() };
            self.rows.entry(at).or_default().extend(more.encode_to_vec());
            self.places += row.places.len();
        }
    }

    fn encode(mut self, envelope: &Envelope, section_bytes: usize) -> Result<Vec<u8>, String> {
        let mut sections = Vec::new();
        while let Some(first) = self.rows.keys().next().copied() {
            let (mut section, mut bytes) = (pb::MapSection::default(), 0);
            while bytes < section_bytes
                && let Some((at, encoded)) = self.rows.pop_first()
            {
                let places = pb::MapRow::decode(&encoded[..]).expect("`add` has encoded it").places;
                section.rows.push(pb::MapRow { topic_id: id_of(at), partition: at.partition, places });
                bytes += encoded.len();
            }
            let packed = messages::encode(&section)?;
            let length = envelope.stored_len(packed.len()) as u32;
            self.table.sections.push(pb::MapHeading { topic_id: id_of(first), partition: first.partition, length });
            sections.push(packed);
        }
        let (table, mut object) = (messages::encode(&self.table)?, envelope.header().to_vec());
        object.extend_from_slice(&(envelope.stored_len(table.len()) as u32).to_be_bytes());
        for section in [table].into_iter().chain(sections) {
            envelope.append(&mut object, &section);
        }
        Ok(object)
    }
}

fn id_of(at: TopicPartition) -> Bytes {
    Bytes::copy_from_slice(at.topic.0.as_bytes())
}

/// A map whose table has been read.
#[derive(Debug)]
pub(crate) struct Map {
    pub(crate) cuts: RangeInclusive<u64>,
    /// The hashes of the cut before its first, and of its last.
    pub(crate) previous: Option<CutHash>,
    pub(crate) hash: CutHash,
    pub(crate) oldest_round: u64,
    envelope: Envelope,
    /// The sections that are wanted, by the request that fetches them.
    requests: Vec<Vec<Range<u64>>>,
}

impl Map {
    pub(crate) fn wanted_bytes(&self) -> u64 {
        self.requests.iter().flatten().map(|section| section.end - section.start).sum()
    }
}

fn requests(
    table: &pb::MapTable,
    mut position: u64,
    wanted: Option<&BTreeSet<TopicPartition>>,
) -> Vec<Vec<Range<u64>>> {
    let first_of = |number: usize| {
        let heading = table.sections.get(number)?;
        Some(TopicPartition { topic: topic_id(&heading.topic_id)?, partition: heading.partition })
    };
    let mut sections = Vec::new();
    for (number, heading) in table.sections.iter().enumerate() {
        let is_wanted = wanted.zip(first_of(number)).is_none_or(|(wanted, first)| {
            wanted.range(first..).next().is_some_and(|at| first_of(number + 1).is_none_or(|next| *at < next))
        });
        let end = position + u64::from(heading.length);
        sections.extend(is_wanted.then_some(position..end));
        position = end;
    }
    sections.chunk_by(|one, next| next.start - one.end <= READ_HOLE_BYTES_MAX).map(<[_]>::to_vec).collect()
}

impl Archive {
    /// Writes nothing for a map without cuts.
    pub(crate) async fn write_map(&self, map: MapWriter, section_bytes: usize) -> Result<()> {
        let Some((first, last)) = map.cuts else { return Ok(()) };
        let salt = self.host().random();
        let name = self.names().object(Kind::Map, last, &[&first.to_be_bytes()[..], &salt[8..]].concat());
        let invalid = |reason: String| ArchiveError::Invalid(format!("object {name} cannot be written: {reason}"));
        let object = map.encode(&self.new_envelope(&name, salt), section_bytes).map_err(invalid)?;
        self.write_object(&name, &object.into()).await
    }

    /// The maps that end at these cuts, in that order.
    pub(crate) async fn list_maps(&self, cuts: RangeInclusive<u64>) -> Result<Vec<Listed>> {
        let (mut lister, mut maps) = (Lister::new(self, Kind::Map, cuts, Order::OldestFirst), Vec::new());
        while let Some(listed) = lister.next_folder().await? {
            maps.extend(listed.into_iter().filter(|map| (1..=map.round).contains(cuts_of(map).start())));
        }
        Ok(maps)
    }

    /// For reading these partitions, or else all.
    pub(crate) async fn open_map(&self, listed: &Listed, wanted: Option<&BTreeSet<TopicPartition>>) -> Result<Map> {
        let name = &listed.entry.name;
        let mut front = self.read_range(name, 0..TABLE_POSITION).await?;
        let envelope = self.envelope(name, Header::parse(name, &front)?)?;
        front.advance(HEADER_LEN);
        let length = front.try_get_u32().ok().filter(|length| (1..=OBJECT_BYTES_MAX).contains(&(*length as usize)));
        let end = TABLE_POSITION + u64::from(length.ok_or_else(|| ArchiveError::damaged(name, "it has no table"))?);
        let section = self.read_range(name, TABLE_POSITION..end).await?;
        let table: pb::MapTable = decode(name, &envelope.open(TABLE_POSITION, section.into())?)?;
        Ok(Map {
            cuts: cuts_of(listed),
            previous: table.previous[..].try_into().ok(),
            hash: table.hash[..]
                .try_into()
                .map_err(|_| ArchiveError::damaged(name, "its hash does not have 32 bytes"))?,
            oldest_round: table.oldest_round,
            envelope,
            requests: requests(&table, end, wanted),
        })
    }

    /// Checks the sections that the map was opened for, and returns what they have of these partitions.
    pub(crate) async fn read_map(&self, map: &Map, wanted: &BTreeSet<TopicPartition>) -> Result<Additions> {
        let (name, mut additions, mut count) = (map.envelope.name(), Additions::new(), 0);
        for sections in &map.requests {
            let start = sections[0].start;
            let bytes = self.read_range(name, start..sections[sections.len() - 1].end).await?;
            for range in sections {
                let stored =
                    bytes.get((range.start - start) as usize..(range.end - start) as usize).unwrap_or_default();
                let section: pb::MapSection = decode(name, &map.envelope.open(range.start, stored.into())?)?;
                for row in section.rows {
                    let at = topic_id(&row.topic_id).map(|topic| TopicPartition { topic, partition: row.partition });
                    let Some(at) = at.filter(|at| wanted.contains(at)) else { continue };
                    count += row.places.len();
                    row.places.into_iter().for_each(|place| additions.entry(place.cut).or_default().push((at, place)));
                }
                if count > MAP_PLACES_MAX {
                    return Err(ArchiveError::damaged(name, format!("it has more than {MAP_PLACES_MAX} places")));
                }
            }
        }
        Ok(additions)
    }

    /// Fails unless the map is of the cuts that the store has. A store that has lost its newest cuts gets others with their numbers.
    pub(crate) async fn expect_cuts_of(&self, map: &Map) -> Result<()> {
        if self.read_cut_or_spare(*map.cuts.end()).await?.hash == map.hash {
            return Ok(());
        }
        Err(ArchiveError::damaged(map.envelope.name(), "it is of other cuts than the store has"))
    }

    pub(crate) async fn check_map(&self, listed: &Listed) -> Result<()> {
        let map = self.open_map(listed, None).await?;
        self.read_map(&map, &BTreeSet::new()).await?;
        self.expect_cuts_of(&map).await
    }
}
