//! Follows the tails of partitions through a row of cuts, and says where each offset is: in which place, or lost.
//!
//! The places of a damaged cut are looked for in the tables of contents of the packs of that time. Those also have uploads that no cut has
//! named, such as a former leader's. So a bridge is taken only if it leads exactly to where the next row continues, and all ways there agree.
//! Without one, the next row still tells where the offsets in the partition's own packs are, if it lists those again as a full cut does.

use crate::calls::concurrently;
use crate::envelope::plain_len;
use crate::error::{ArchiveError, Result, tolerate};
use crate::history::Archive;
use crate::limits::{BRIDGE_PLACES_MAX, BRIDGE_ROUNDS_MAX, CALLS_IN_FLIGHT};
use crate::listing::{Listed, Lister, Order};
use crate::names::Kind;
use crate::pb;
use crate::rows::{copy_of, rows_of, stored_offset, tail_base};
use futures_util::future::FutureExt;
use futures_util::stream::{BoxStream, StreamExt};
use protocol::ids::TopicPartition;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Range, RangeInclusive};

/// Offsets of a partition, and where they are. The error says why that is unknown.
#[derive(Debug, Clone)]
pub(crate) struct Need {
    pub(crate) at: TopicPartition,
    pub(crate) offsets: Range<u64>,
    pub(crate) place: Result<pb::Place>,
}

impl Need {
    pub(crate) fn pack(&self) -> Option<&pb::ObjectRef> {
        self.place.as_ref().ok()?.pack.as_ref()
    }
}

/// The offsets of a partition that are still to be found.
#[derive(Debug, Clone)]
pub(crate) struct Cursor {
    pub(crate) at: TopicPartition,
    pub(crate) rest: Range<u64>,
}

impl Cursor {
    /// Moves over these places, and on to `upto`. What they leave out is lost for this cause.
    pub(crate) fn pass(&mut self, places: &[pb::Place], upto: u64, cause: &ArchiveError, needs: &mut Vec<Need>) {
        for place in places {
            self.take(place.base, Err(cause), needs);
            self.take(place.end, Ok(place), needs);
        }
        self.take(upto, Err(cause), needs);
    }

    fn take(&mut self, upto: u64, place: Result<&pb::Place, &ArchiveError>, needs: &mut Vec<Need>) {
        let offsets = self.rest.start..upto.min(self.rest.end);
        if !offsets.is_empty() {
            self.rest.start = offsets.end;
            needs.push(Need { at: self.at, offsets, place: place.cloned().map_err(ArchiveError::clone) });
        }
    }
}

#[derive(Debug)]
struct Tail {
    cursor: Cursor,
    generation: u64,
    /// Earlier cuts have nothing of it.
    since: u64,
}

#[derive(Debug)]
pub(crate) struct Tails {
    archive: Archive,
    tails: BTreeMap<TopicPartition, Tail>,
    /// Whether it follows whatever the cuts add, and not only the tails of one cut.
    is_open: bool,
    /// Places from tables of contents.
    spare: BTreeMap<TopicPartition, Vec<pb::Place>>,
    /// No further cut names a pack of an earlier round, apart from those that were searched.
    unsearched: u64,
    /// Why offsets that no row accounts for are lost: the last damaged cut, if there was one.
    cause: ArchiveError,
}

impl Tails {
    pub(crate) fn new(archive: &Archive) -> Tails {
        let cause = ArchiveError::damaged(&archive.names().folder(Kind::Cut), "no cut says where these offsets are");
        let (tails, spare) = (BTreeMap::new(), BTreeMap::new());
        Tails { archive: archive.clone(), tails, is_open: false, spare, unsearched: 0, cause }
    }

    /// Looks for these offsets of the copy that a cut has in this row.
    pub(crate) fn want(&mut self, at: TopicPartition, row: &pb::Row, cut: u64, offsets: Range<u64>) {
        let copy = copy_of(row);
        let rest = offsets.start.max(tail_base(copy))..offsets.end;
        if !rest.is_empty() {
            let since = if rest.start < stored_offset(copy) { copy.tail_since } else { cut + 1 };
            self.tails.insert(at, Tail { cursor: Cursor { at, rest }, generation: copy.generation, since });
        }
    }

    /// From now on, everything that a cut adds is wanted.
    pub(crate) fn open(&mut self) {
        self.is_open = true;
    }

    /// The first cut that has to be read.
    pub(crate) fn since(&self) -> Option<u64> {
        self.tails.values().map(|tail| tail.since).min()
    }

    pub(crate) fn partitions(&self) -> BTreeSet<TopicPartition> {
        self.tails.keys().copied().collect()
    }

    pub(crate) fn is_done(&self) -> bool {
        self.tails.is_empty()
    }

    /// What the next cut has. The needs of each partition are in order.
    pub(crate) fn advance(&mut self, cut: &pb::Cut) -> Vec<Need> {
        self.unsearched = self.unsearched.max(cut.oldest_round);
        let mut needs = Vec::new();
        for (at, row) in rows_of(cut) {
            let copy = copy_of(row);
            if self.is_open {
                self.follow(at, row);
            }
            let Some(tail) = self.tails.get_mut(&at) else { continue };
            if cut.number < tail.since || copy.generation != tail.generation {
                continue;
            }
            if let Some(spare) = self.spare.get_mut(&at) {
                tail.cursor.pass(&bridge(spare, tail.cursor.rest.start, row), 0, &self.cause, &mut needs);
                spare.retain(|place| place.end > stored_offset(copy));
            }
            tail.cursor.pass(earlier_own_places(row), 0, &self.cause, &mut needs);
            tail.cursor.pass(&row.places, stored_offset(copy), &self.cause, &mut needs);
            if tail.cursor.rest.is_empty() {
                self.tails.remove(&at);
            }
        }
        needs
    }

    /// The same for a cut as a map has it.
    pub(crate) fn advance_mapped(
        &mut self,
        places: Vec<(TopicPartition, pb::MappedPlace)>,
        oldest_round: u64,
    ) -> Vec<Need> {
        self.unsearched = self.unsearched.max(oldest_round);
        let mut needs = Vec::new();
        for (at, pb::MappedPlace { cut, generation, place }) in places {
            let tail = self.tails.get_mut(&at).filter(|tail| cut >= tail.since && generation == tail.generation);
            let Some(tail) = tail else { continue };
            tail.cursor.pass(place.as_slice(), 0, &self.cause, &mut needs);
            if tail.cursor.rest.is_empty() {
                self.tails.remove(&at);
            }
        }
        needs
    }

    /// What no cut has accounted for.
    pub(crate) fn finish(&mut self) -> Vec<Need> {
        let mut needs = Vec::new();
        for mut tail in std::mem::take(&mut self.tails).into_values() {
            tail.cursor.pass(&[], u64::MAX, &self.cause, &mut needs);
        }
        needs
    }

    /// Takes the place of `advance` for cuts that cannot be read.
    pub(crate) async fn skip(&mut self, cuts: &RangeInclusive<u64>, cause: &ArchiveError) -> Result<()> {
        self.cause = cause.clone();
        let rounds = self.unsearched.max(cuts.start().saturating_sub(BRIDGE_ROUNDS_MAX))..=*cuts.end();
        self.unsearched = self.unsearched.max(cuts.end() + 1);
        let mut count: usize = self.spare.values().map(Vec::len).sum();
        let archive = self.archive.clone();
        let mut lister = Lister::new(&archive, Kind::Pack, rounds, Order::NewestFirst);
        while let Some(packs) = lister.next_folder().await? {
            let mut tables = read_tables(&archive, &packs);
            while let Some(table) = tables.next().await {
                // What a damaged pack has stays lost, and is reported as that.
                for (at, place) in tolerate(table)?.unwrap_or_default() {
                    if self.is_open || self.tails.get(&at).is_some_and(|tail| place.end > tail.cursor.rest.start) {
                        self.spare.entry(at).or_default().push(place);
                        count += 1;
                    }
                }
                if count > BRIDGE_PLACES_MAX {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    fn follow(&mut self, at: TopicPartition, row: &pb::Row) {
        let copy = copy_of(row);
        // Places below the tail count too, since they may complete an earlier cut.
        let least = row.places.first().map_or(u64::MAX, |place| place.base).min(tail_base(copy));
        let continued = self.tails.get(&at).filter(|tail| tail.generation == copy.generation);
        let rest = continued.map_or(least, |tail| tail.cursor.rest.start.max(least))..u64::MAX;
        self.tails.insert(at, Tail { cursor: Cursor { at, rest }, generation: copy.generation, since: 0 });
    }
}

type Table = Vec<(TopicPartition, pb::Place)>;

fn read_tables<'a>(archive: &'a Archive, packs: &'a [Listed]) -> BoxStream<'a, Result<Table>> {
    let mut reads = Vec::new();
    for pack in packs {
        let read = async move {
            let first = tolerate(archive.read_contents(pack.round, &pack.id, pack.entry.size).await)?;
            if first.is_ok() { first } else { archive.read_contents(pack.round, &pack.id, pack.entry.size).await }
        };
        reads.push(read.boxed());
    }
    concurrently(reads, CALLS_IN_FLIGHT)
}

/// Where the places of the cuts before this row end.
fn continues_at(row: &pb::Row) -> u64 {
    row.places.first().map_or(stored_offset(copy_of(row)), |next| next.base)
}

/// The reusable places that earlier cuts have added. A cursor has passed them, unless such a cut is lost. Those of the row itself are
/// left out, or a shared place before one of them would count as lost.
fn earlier_own_places(row: &pb::Row) -> &[pb::Place] {
    let end = continues_at(row);
    let count = row.reusable.iter().take_while(|place| place.end <= end).count();
    &row.reusable[..count]
}

/// How some offset can be reached.
struct Way<'a> {
    last: &'a pb::Place,
    bytes: usize,
    is_ambiguous: bool,
}

/// The places that lead from an offset to where the row continues. None if that is not certain.
fn bridge(spare: &mut [pb::Place], from: u64, row: &pb::Row) -> Vec<pb::Place> {
    let (copy, to) = (copy_of(row), continues_at(row));
    let fits = |last: &pb::Place| match row.places.first() {
        Some(next) => last.epoch <= next.epoch,
        None => copy.stored.is_some_and(|stored| stored.epoch == Some(last.epoch)),
    };
    spare.sort_by_key(|place| place.base);
    let mut ways: BTreeMap<u64, Way<'_>> = BTreeMap::new();
    for place in spare.iter().filter(|place| place.end > from && (place.end < to || (place.end == to && fits(place)))) {
        let (before, is_ambiguous) = match ways.get(&place.base) {
            _ if place.base <= from => (0, false),
            Some(way) if way.last.epoch <= place.epoch || way.is_ambiguous => (way.bytes, way.is_ambiguous),
            _ => continue,
        };
        let bytes = before + plain_len(place.length as usize, place.pack.as_ref().is_some_and(|pack| pack.key_id != 0));
        let way = ways.entry(place.end).or_insert(Way { last: place, bytes, is_ambiguous });
        way.is_ambiguous |= is_ambiguous || way.bytes != bytes || way.last.epoch != place.epoch;
    }
    let (mut places, mut end) = (Vec::new(), to);
    while end > from {
        let Some(way) = ways.get(&end).filter(|way| !way.is_ambiguous) else { return Vec::new() };
        places.push(way.last.clone());
        end = way.last.base;
    }
    places.reverse();
    places
}
