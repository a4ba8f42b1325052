//! Reads the batches of a chosen cut: first the sealed stretches, a few partitions in turns, and then the tails, cut by cut.
//!
//! The parts of a partition come in order and leave no offset out. What cannot be read is an error, or is named as skipped. Memory is bounded
//! by the reads in flight, one cut or map, some places of earlier ones, and an index for each partition whose turn it is. Batches are decrypted where they arrive, and checked once.

use crate::calls::concurrently;
use crate::chain::CutHash;
use crate::choose::Chosen;
use crate::error::{ArchiveError, Result, tolerate};
use crate::history::Archive;
use crate::limits::{CALLS_IN_FLIGHT, READ_BYTES, READ_HOLE_BYTES_MAX, UNCONFIRMED_PLACES};
use crate::names::Kind;
use crate::pack::{bytes_of, open_place};
use crate::pb;
use crate::route::Route;
use crate::rows::{copy_of, stored_offset, tail_base};
use crate::tails::{Cursor, Need, Tails};
use bytes::{Buf, Bytes, BytesMut};
use futures_util::future::{self, BoxFuture, FutureExt};
use futures_util::stream::{self, BoxStream, StreamExt};
use protocol::batch::{self, BatchInfo};
use protocol::ids::{TopicId, TopicPartition};
use protocol::rpc::convert::topic_id_bytes;
use protocol::rpc::pb::archivist::v1::Suspect;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

#[derive(Debug, Clone, PartialEq)]
pub enum Part {
    Piece(Piece),
    /// Offsets that cannot be read.
    Skipped {
        at: TopicPartition,
        base: u64,
        end: u64,
        cause: Box<Unreadable>,
    },
}

/// Why offsets are skipped.
#[derive(Debug, Clone, PartialEq)]
pub struct Unreadable {
    /// What a reader gets instead if it skips nothing.
    pub error: ArchiveError,
    /// Where the damage is.
    pub suspect: Suspect,
}

/// At least one checked batch, all of one epoch. Compaction may have left holes before and between them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Piece {
    pub at: TopicPartition,
    /// The end of the part before. The first batch begins earlier if a log starts within it.
    pub from: u64,
    pub batches: Bytes,
    pub infos: Vec<BatchInfo>,
}

impl Archive {
    /// The batches of the partitions in `from`, each from that offset or its start. The stream ends after an error.
    pub fn records(
        &self,
        chosen: &Chosen,
        from: &BTreeMap<TopicPartition, u64>,
        skip_damaged: bool,
    ) -> BoxStream<'static, Result<Part>> {
        let topics = chosen.topics.iter().filter_map(|id| Some((*id, chosen.state.topic(*id)?.name.clone()))).collect();
        let cut = chosen.state.head().number;
        match Planner::new(self, chosen, from) {
            Ok(planner) => Fetcher { archive: self.clone(), cut, topics, skip_damaged }.run(planner),
            Err(error) => stream::iter([Err(error)]).boxed(),
        }
    }

    /// The whole tails of these rows of a cut, whether or not a restore could use them. What cannot be read is skipped.
    pub fn tail_records(
        &self,
        cut: &pb::Cut,
        hash: CutHash,
        rows: &BTreeMap<TopicPartition, pb::Row>,
    ) -> BoxStream<'static, Result<Part>> {
        let mut tails = Tails::new(self);
        for (at, row) in rows {
            tails.want(*at, row, cut.number, 0..stored_offset(copy_of(row)));
        }
        let planner = Planner {
            archive: self.clone(),
            waiting: VecDeque::new(),
            lanes: Vec::new(),
            route: Route::new(self, &tails, cut.number, cut.mapped),
            tails,
            expected: Some((cut.number, hash)),
            ready: VecDeque::new(),
        };
        Fetcher { archive: self.clone(), cut: cut.number, topics: BTreeMap::new(), skip_damaged: true }.run(planner)
    }
}

/// One request: neighbouring places of a pack. Without a pack, it has only needs that are lost.
#[derive(Debug, Default)]
struct Read {
    pack: Option<pb::ObjectRef>,
    bytes: Range<u64>,
    needs: Vec<Need>,
}

/// Joins needs that follow each other in a pack, and keeps their order.
fn merge(needs: Vec<Need>) -> VecDeque<Read> {
    let mut reads: VecDeque<Read> = VecDeque::new();
    for need in needs {
        let bytes = need.place.as_ref().map_or(0..0, bytes_of);
        let is_near = |read: &Read| {
            let hole = bytes.start.checked_sub(read.bytes.end);
            hole.is_some_and(|hole| hole <= READ_HOLE_BYTES_MAX && bytes.end - read.bytes.start <= READ_BYTES)
        };
        match reads.back_mut() {
            Some(read) if read.pack.as_ref() == need.pack() && is_near(read) => {
                read.bytes.end = bytes.end;
                read.needs.push(need);
            }
            _ => reads.push_back(Read { pack: need.pack().cloned(), bytes, needs: vec![need] }),
        }
    }
    reads
}

/// Orders the needs of one cut by pack and position, as far as the order within each partition allows.
fn by_pack(needs: Vec<Need>) -> Vec<Need> {
    let mut last: BTreeMap<TopicPartition, (usize, Bytes, u64)> = BTreeMap::new();
    let mut keyed = Vec::with_capacity(needs.len());
    for need in needs {
        let pack = need.pack().map(|pack| pack.id.clone()).unwrap_or_default();
        let position = need.place.as_ref().map_or(0, |place| place.position);
        let turn = last.get(&need.at).map_or(0, |(turn, id, at)| turn + usize::from(*id != pack || *at >= position));
        last.insert(need.at, (turn, pack.clone(), position));
        keyed.push(((turn, pack, position), need));
    }
    keyed.sort_by(|a, b| a.0.cmp(&b.0));
    keyed.into_iter().map(|(_, need)| need).collect()
}

/// The sealed stretches of one partition.
#[derive(Debug)]
struct Lane {
    cursor: Cursor,
    /// Indexes that are still to be read, each with the end of its stretch.
    indexes: VecDeque<(pb::ObjectRef, u64)>,
    /// Whether the newest index has told of the earlier ones.
    knows_all: bool,
    reads: VecDeque<Read>,
}

impl Lane {
    async fn read_index(&mut self, archive: &Archive) -> Result<()> {
        let Some((reference, end)) = self.indexes.pop_front() else { return Ok(()) };
        let mut needs = Vec::new();
        match tolerate(archive.read_index_of(self.cursor.at, &reference).await)?.map(|(index, _)| index) {
            Ok(index)
                if !self.knows_all && index.earlier.iter().any(|stretch| stretch.end > self.cursor.rest.start) =>
            {
                let wanted = index.earlier.into_iter().filter(|stretch| stretch.end > self.cursor.rest.start);
                self.indexes = wanted.filter_map(|stretch| Some((stretch.index?, stretch.end))).collect();
                self.indexes.push_back((reference, end));
            }
            Ok(index) => self.cursor.pass(&index.places, end, &archive.index_gap(&reference), &mut needs),
            Err(damage) => self.cursor.pass(&[], end, &damage, &mut needs),
        }
        (self.knows_all, self.reads) = (true, merge(needs));
        Ok(())
    }
}

fn read_indexes<'a>(archive: &'a Archive, lanes: &'a mut [Lane]) -> BoxStream<'a, Result<()>> {
    let idle = lanes.iter_mut().filter(|lane| lane.reads.is_empty());
    concurrently(idle.map(|lane| lane.read_index(archive).boxed()).collect(), CALLS_IN_FLIGHT)
}

/// Decides what is read next.
struct Planner {
    archive: Archive,
    waiting: VecDeque<Lane>,
    lanes: Vec<Lane>,
    tails: Tails,
    route: Route,
    /// The last cut of the route, if the store must still have it.
    expected: Option<(u64, CutHash)>,
    ready: VecDeque<Read>,
}

impl Planner {
    fn new(archive: &Archive, chosen: &Chosen, from: &BTreeMap<TopicPartition, u64>) -> Result<Planner> {
        let (cut, mut tails) = (chosen.state.head().number, Tails::new(archive));
        let (mut waiting, mut lost) = (VecDeque::new(), Vec::new());
        for (&at, &from) in from {
            let unknown =
                || ArchiveError::NotInBackup(format!("partition {at} is not among those chosen of cut {cut}"));
            let span = chosen.spans.get(&at).ok_or_else(unknown)?;
            let offsets = span.start.max(from)..span.end;
            let Some(row) = chosen.state.row(at).filter(|_| !offsets.is_empty()) else { continue };
            let (copy, sealed) = (copy_of(row), tail_base(copy_of(row)));
            let mut cursor = Cursor { at, rest: offsets.start..offsets.end.min(sealed) };
            match &copy.index {
                _ if cursor.rest.is_empty() => {}
                Some(index) => {
                    let indexes = VecDeque::from([(index.clone(), sealed)]);
                    waiting.push_back(Lane { cursor, indexes, knows_all: false, reads: VecDeque::new() });
                }
                None => cursor.pass(&[], sealed, &archive.no_index(cut), &mut lost),
            }
            tails.want(at, row, cut, offsets);
        }
        let route = Route::new(archive, &tails, chosen.through, chosen.state.head().mapped);
        let expected = chosen.through_hash.map(|hash| (chosen.through, hash));
        Ok(Planner { archive: archive.clone(), waiting, lanes: Vec::new(), tails, route, expected, ready: merge(lost) })
    }

    async fn step(mut self) -> Option<(Result<Read>, Planner)> {
        loop {
            if let Some(read) = self.ready.pop_front() {
                // A large read is followed by empty ones, which take its share of the calls in flight.
                let shares = (read.bytes.end - read.bytes.start).div_ceil(READ_BYTES).min(CALLS_IN_FLIGHT as u64);
                (1..shares).for_each(|_| self.ready.push_front(Read::default()));
                return Some((Ok(read), self));
            }
            let planned = if !self.lanes.is_empty() || !self.waiting.is_empty() {
                self.plan_turn().await
            } else if !self.tails.is_done() {
                self.plan_tails().await
            } else {
                return None;
            };
            if let Err(error) = planned {
                (self.lanes, self.waiting, self.tails) = (Vec::new(), VecDeque::new(), Tails::new(&self.archive));
                return Some((Err(error), self));
            }
        }
    }

    /// One read for each of a few partitions, so that their logs are written side by side.
    async fn plan_turn(&mut self) -> Result<()> {
        let room = (CALLS_IN_FLIGHT - self.lanes.len()).min(self.waiting.len());
        self.lanes.extend(self.waiting.drain(..room));
        let outcomes: Vec<Result<()>> = read_indexes(&self.archive, &mut self.lanes).collect().await;
        outcomes.into_iter().collect::<Result<()>>()?;
        self.ready.extend(self.lanes.iter_mut().filter_map(|lane| lane.reads.pop_front()));
        self.lanes.retain(|lane| !(lane.reads.is_empty() && lane.indexes.is_empty()));
        Ok(())
    }

    async fn plan_tails(&mut self) -> Result<()> {
        let mut cuts = self.route.step(&mut self.tails).await?;
        // Cuts are found by their numbers. What they say is confirmed before it is used, since a restore cannot take records back.
        if let Some((number, hash)) = self.expected {
            let mut places: usize = cuts.iter().map(Vec::len).sum();
            while places < UNCONFIRMED_PLACES && !self.tails.is_done() {
                for needs in self.route.step(&mut self.tails).await? {
                    places += needs.len();
                    cuts.extend((!needs.is_empty()).then_some(needs));
                }
            }
            self.archive.expect_cut(number, hash).await?;
        }
        self.ready = cuts.into_iter().map(by_pack).flat_map(merge).collect();
        Ok(())
    }
}

/// Carries reads out.
struct Fetcher {
    archive: Archive,
    cut: u64,
    topics: BTreeMap<TopicId, String>,
    skip_damaged: bool,
}

impl Fetcher {
    fn run(self, planner: Planner) -> BoxStream<'static, Result<Part>> {
        let fetcher = Arc::new(self);
        let fetch = move |read: Result<Read>| -> BoxFuture<'static, Vec<Result<Part>>> {
            let fetcher = fetcher.clone();
            async move { fetcher.parts(read).await.unwrap_or_else(|error| vec![Err(error)]) }.boxed()
        };
        let reads = stream::unfold(planner, Planner::step).boxed();
        let parts = reads.map(fetch).buffered(CALLS_IN_FLIGHT).flat_map(stream::iter);
        let until_error = |has_failed: &mut bool, part: Result<Part>| {
            let is_over = std::mem::replace(has_failed, part.is_err());
            future::ready((!is_over).then_some(part))
        };
        parts.scan(false, until_error).fuse().boxed()
    }

    async fn parts(&self, read: Result<Read>) -> Result<Vec<Result<Part>>> {
        let read = read?;
        let mut pieces = self.pieces(&read).await?;
        if let Some(pack) = read.pack.as_ref().filter(|_| pieces.iter().any(Result::is_err)) {
            // The damage may have happened on the way, or be a format that this program does not know.
            let again = self.pieces(&read).await?;
            pieces = pieces.into_iter().zip(again).map(|(first, second)| first.or(second)).collect();
            let _damage = tolerate(self.archive.read_header(&self.archive.name_of(Kind::Pack, pack)).await)?;
            if pieces.iter().any(Result::is_err) {
                self.use_stand_ins(pack, &read.needs, &mut pieces).await?;
            }
        }
        Ok(read.needs.iter().zip(pieces).map(|(need, piece)| self.part(need, piece)).collect())
    }

    async fn use_stand_ins(&self, pack: &pb::ObjectRef, needs: &[Need], pieces: &mut [Result<Piece>]) -> Result<()> {
        let (mended, name) = (self.archive.mended_places(pack).await?, self.archive.name_of(Kind::Pack, pack));
        for (need, piece) in needs.iter().zip(pieces) {
            if piece.is_err()
                && let Ok(place) = &need.place
                && mended.contains(&(place.position, place.length))
                && let Some((batches, infos)) = self.archive.read_mended(pack, place).await?
            {
                *piece = clip(need, place.epoch, batches, infos).map_err(|reason| ArchiveError::damaged(&name, reason));
            }
        }
        Ok(())
    }

    /// For each need its piece, or the damage.
    async fn pieces(&self, read: &Read) -> Result<Vec<Result<Piece>>> {
        let Some(pack) = &read.pack else {
            return Ok(read.needs.iter().filter_map(|need| need.place.clone().err()).map(Err).collect());
        };
        let fetched = async {
            let envelope = self.archive.pack_envelope(pack)?;
            let bytes = self.archive.read_range(envelope.name(), read.bytes.clone()).await?;
            Ok::<_, ArchiveError>((envelope, BytesMut::from(bytes)))
        };
        let (envelope, mut rest) = match tolerate(fetched.await)? {
            Ok(fetched) => fetched,
            Err(damage) => return Ok(vec![Err(damage); read.needs.len()]),
        };
        let mut position = read.bytes.start;
        let open = |need: &Need| -> Result<Piece> {
            let place = need.place.as_ref().map_err(ArchiveError::clone)?;
            rest.advance(rest.len().min((place.position - position) as usize));
            position = bytes_of(place).end;
            let section = rest.split_to(rest.len().min(place.length as usize));
            let (batches, infos) = open_place(&envelope, place, section)?;
            clip(need, place.epoch, batches, infos).map_err(|reason| ArchiveError::damaged(envelope.name(), reason))
        };
        Ok(read.needs.iter().map(open).collect())
    }

    fn part(&self, need: &Need, piece: Result<Piece>) -> Result<Part> {
        let (at, base, end) = (need.at, need.offsets.start, need.offsets.end);
        let (object, reason) = match piece {
            Ok(piece) => return Ok(Part::Piece(piece)),
            Err(damage) => damage.into_object_and_reason(),
        };
        let namer = [Kind::Cut, Kind::Index].into_iter().find_map(|kind| self.archive.names().parse(kind, &object));
        let topic = self.topics.get(&at.topic).map_or("", String::as_str);
        let lost = format!("offsets {base} to {} of topic {topic}, partition {}", end - 1, at.partition);
        let error = ArchiveError::Damaged { object, reason: format!("{reason}, so {lost} cannot be read") };
        if !self.skip_damaged {
            return Err(error);
        }
        let suspect = Suspect {
            topic_id: topic_id_bytes(at.topic),
            partition: at.partition,
            cut: self.cut,
            place: need.place.as_ref().ok().cloned(),
            round: namer.map(|(round, _)| round),
        };
        Ok(Part::Skipped { at, base, end, cause: Box::new(Unreadable { error, suspect }) })
    }
}

/// Keeps the batches of a place that have needed offsets, so that the last one ends where those do.
fn clip(need: &Need, epoch: u32, mut batches: Bytes, mut infos: Vec<BatchInfo>) -> Result<Piece, String> {
    let (from, end) = (need.offsets.start, need.offsets.end);
    let unwanted = infos.partition_point(|info| info.header.next_offset() <= from);
    batches.advance(infos.drain(..unwanted).map(|info| info.len).sum());
    let within = infos.partition_point(|info| info.header.next_offset() <= end);
    if infos.get(within).is_some_and(|info| info.header.base_offset < end && info.header.record_count > 0) {
        return Err(format!("offset {end}, at which the cut ends, lies within a batch"));
    }
    batches.truncate(batches.len() - infos.drain(within..).map(|info| info.len).sum::<usize>());
    if infos.last().is_none_or(|info| info.header.next_offset() < end) {
        let filler = batch::gap(end - 1, end, epoch);
        infos.push(BatchInfo { header: batch::Header::parse(&filler).map_err(|e| e.to_string())?, len: filler.len() });
        batches = [&batches[..], &filler[..]].concat().into();
    }
    Ok(Piece { at: need.at, from, batches, infos })
}
