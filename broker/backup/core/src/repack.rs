//! Repacks the tails of deleted topics: copies them within the store into packs of their own, so that the shared ones can expire.
//!
//! * Effects: packs. They count only once a cut names them.
//! * Invariants: every batch stays as it was. A place that cannot be read stays where it is, since its pack may be put back. A tail
//!   whose places are not all known is not repacked. No log is read.

use archive::{Archive, PackWriter, Part, Piece, stored_offset, tail_base};
use futures_util::StreamExt;
use protocol::error::ApiError;
use protocol::ids::TopicPartition;
use protocol::rpc::pb::archive::v1 as pb;
use std::collections::BTreeMap;
use std::mem;

use crate::leader::{Throttle, Tuning};

/// The tails of some partitions, as a written cut has them.
#[derive(Debug, Clone)]
pub struct Repack {
    /// Without its rows and groups.
    pub(crate) cut: pb::Cut,
    pub(crate) hash: archive::CutHash,
    pub(crate) rows: BTreeMap<TopicPartition, pb::Row>,
    pub(crate) bytes_per_second: Option<u64>,
    pub(crate) tuning: Tuning,
}

/// Where a tail is after its repack.
#[derive(Debug)]
pub struct RepackedTail {
    pub(crate) places: Vec<pb::Place>,
    /// Those among them that are in its new packs.
    pub(crate) own: Vec<pb::Place>,
}

impl RepackedTail {
    /// Whether all of it could be read.
    pub(crate) fn is_whole(&self) -> bool {
        self.own.len() == self.places.len()
    }
}

pub(crate) type Repacked = BTreeMap<TopicPartition, RepackedTail>;

pub(crate) async fn run(archive: &Archive, order: &Repack) -> Result<Repacked, ApiError> {
    let copies = order.rows.iter().filter_map(|(at, row)| Some((*at, row.copy.as_ref()?)));
    let mut tails: BTreeMap<_, _> = copies.map(|(at, copy)| (at, Tail::new(archive, order, at, copy))).collect();
    let (host, throttle) = (archive.host(), Throttle::default());
    throttle.set_rate(order.bytes_per_second);
    let mut parts = archive.tail_records(&order.cut, order.hash, &order.rows);
    while !tails.is_empty()
        && let Some(part) = parts.next().await
    {
        match part? {
            Part::Piece(piece) => {
                throttle.charge(piece.batches.len(), host.now_ms());
                if let Some(tail) = tails.get_mut(&piece.at) {
                    tail.take(&piece).await?;
                }
            }
            Part::Skipped { at, base, end, cause } => {
                let Some(place) = cause.suspect.place.filter(|place| (place.base, place.end) == (base, end)) else {
                    tails.remove(&at);
                    continue;
                };
                if let Some(tail) = tails.get_mut(&at) {
                    tail.leave(place)?;
                }
            }
        }
        let wait_ms = throttle.wait_ms(host.now_ms());
        if wait_ms > 0 {
            host.pause(wait_ms).await;
        }
    }
    let mut repacked = Repacked::new();
    for (at, tail) in tails {
        repacked.extend(tail.finish().await?.map(|tail| (at, tail)));
    }
    Ok(repacked)
}

/// One tail on its way into new packs.
struct Tail<'a> {
    archive: &'a Archive,
    order: &'a Repack,
    at: TopicPartition,
    /// Where the places end, and where they have to.
    offset: u64,
    end: u64,
    /// Batches that wait for more, so that a day of small uploads makes few places.
    gathered: Vec<u8>,
    pack: PackWriter,
    places: Vec<pb::Place>,
}

impl<'a> Tail<'a> {
    fn new(archive: &'a Archive, order: &'a Repack, at: TopicPartition, copy: &pb::Copy) -> Self {
        let (offset, end, pack) = (tail_base(copy), stored_offset(copy), archive.new_pack(order.cut.number + 1));
        Self { archive, order, at, offset, end, gathered: Vec::new(), pack, places: Vec::new() }
    }

    async fn take(&mut self, piece: &Piece) -> Result<(), ApiError> {
        // Only the first batch of a place may begin before the end of the place before.
        let overlaps = piece.infos.first().is_some_and(|first| first.header.base_offset < piece.from);
        if overlaps || self.gathered.len() >= self.order.tuning.read_bytes {
            self.add_gathered()?;
        }
        self.gathered.extend_from_slice(&piece.batches);
        if self.pack.len() >= self.order.tuning.pack_bytes {
            let next = self.archive.new_pack(self.order.cut.number + 1);
            self.archive.write_pack(mem::replace(&mut self.pack, next)).await?;
        }
        Ok(())
    }

    /// Takes a place that cannot be read.
    fn leave(&mut self, place: pb::Place) -> Result<(), ApiError> {
        self.add_gathered()?;
        self.offset = place.end;
        self.places.push(place);
        Ok(())
    }

    fn add_gathered(&mut self) -> Result<(), ApiError> {
        self.places.extend(self.pack.add(self.at, &mem::take(&mut self.gathered), self.offset)?);
        self.offset = self.places.last().map_or(self.offset, |place| place.end);
        Ok(())
    }

    /// None if the places do not reach its end.
    async fn finish(mut self) -> Result<Option<RepackedTail>, ApiError> {
        self.add_gathered()?;
        if self.offset != self.end {
            return Ok(None);
        }
        self.archive.write_pack(self.pack).await?;
        let round = self.order.cut.number + 1;
        let own = self.places.iter().filter(|place| place.pack.as_ref().is_some_and(|pack| pack.round == round));
        let own = own.cloned().collect();
        Ok(Some(RepackedTail { places: self.places, own }))
    }
}
