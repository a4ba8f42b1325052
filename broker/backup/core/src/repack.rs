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
    /// Those among them that are in packs of its own, new or damaged.
    pub(crate) own: Vec<pb::Place>,
    /// Whether all of it could be read.
    pub(crate) is_whole: bool,
}

/// Only the tails that could be read as a whole, or have left a shared pack.
pub(crate) type Repacked = BTreeMap<TopicPartition, RepackedTail>;

pub(crate) fn offsets_in(places: &[pb::Place]) -> u64 {
    places.iter().map(|place| place.end.saturating_sub(place.base)).sum()
}

/// A tail with known damage gets a dry run first, or each attempt would write packs that no cut names.
pub(crate) async fn run(archive: &Archive, order: &Repack) -> Result<Repacked, ApiError> {
    let mut damaged = order.rows.clone();
    damaged.retain(|_, row| row.copy.as_ref().is_some_and(|copy| copy.damaged_from.is_some()));
    let gains = copy_tails(archive, order, &damaged, true).await?;
    let mut rows = order.rows.clone();
    rows.retain(|at, _| !damaged.contains_key(at) || gains.contains_key(at));
    copy_tails(archive, order, &rows, false).await
}

async fn copy_tails(
    archive: &Archive,
    order: &Repack,
    rows: &BTreeMap<TopicPartition, pb::Row>,
    is_dry_run: bool,
) -> Result<Repacked, ApiError> {
    if rows.is_empty() {
        return Ok(Repacked::new());
    }
    let copies = rows.iter().filter_map(|(at, row)| Some((*at, row.copy.as_ref()?)));
    let mut tails: BTreeMap<_, _> =
        copies.map(|(at, copy)| (at, Tail::new(archive, order, at, copy, is_dry_run))).collect();
    let (host, throttle) = (archive.host(), Throttle::default());
    throttle.set_rate(order.bytes_per_second);
    let mut parts = archive.tail_records(&order.cut, order.hash, rows);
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
    is_dry_run: bool,
    /// Where the places end, and where they have to.
    offset: u64,
    end: u64,
    /// Batches that wait for more, so that a day of small uploads makes few places.
    gathered: Vec<u8>,
    pack: PackWriter,
    places: Vec<pb::Place>,
}

impl<'a> Tail<'a> {
    fn new(archive: &'a Archive, order: &'a Repack, at: TopicPartition, copy: &pb::Copy, is_dry_run: bool) -> Self {
        let (offset, end, pack) = (tail_base(copy), stored_offset(copy), archive.new_pack(order.cut.number + 1));
        Self { archive, order, at, is_dry_run, offset, end, gathered: Vec::new(), pack, places: Vec::new() }
    }

    async fn take(&mut self, piece: &Piece) -> Result<(), ApiError> {
        // Only the first batch of a place may begin before the end of the place before.
        let overlaps = piece.infos.first().is_some_and(|first| first.header.base_offset < piece.from);
        if overlaps || self.gathered.len() >= self.order.tuning.read_bytes {
            self.add_gathered()?;
        }
        self.gathered.extend_from_slice(&piece.batches);
        if self.pack.len() >= self.order.tuning.pack_bytes {
            self.end_pack().await?;
        }
        Ok(())
    }

    async fn end_pack(&mut self) -> Result<(), ApiError> {
        let pack = mem::replace(&mut self.pack, self.archive.new_pack(self.order.cut.number + 1));
        if !self.is_dry_run {
            self.archive.write_pack(pack).await?;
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

    /// None if the places do not reach its end, or if damage has kept all that it shares where it was.
    async fn finish(mut self) -> Result<Option<RepackedTail>, ApiError> {
        self.add_gathered()?;
        if self.offset != self.end {
            return Ok(None);
        }
        let (round, reusable) = (self.order.cut.number + 1, &self.order.rows[&self.at].reusable);
        let is_new = |place: &pb::Place| place.pack.as_ref().is_some_and(|pack| pack.round == round);
        let was_own = |place: &pb::Place| {
            reusable.binary_search_by_key(&place.base, |own| own.base).is_ok_and(|index| reusable[index] == *place)
        };
        let own: Vec<_> = self.places.iter().filter(|place| is_new(place) || was_own(place)).cloned().collect();
        let is_whole = self.places.iter().all(is_new);
        if !is_whole && offsets_in(&own) <= offsets_in(reusable) {
            return Ok(None);
        }
        if !self.is_dry_run {
            self.archive.write_pack(self.pack).await?;
        }
        Ok(Some(RepackedTail { places: self.places, own, is_whole }))
    }
}
