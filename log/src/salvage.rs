//! Makes a new log from what is intact in a damaged one, and says exactly what is missing. The damaged log is never changed.
//!
//! Records keep their offsets and dates. A transaction's records before a hole are left out if its producer goes on after it: the hole
//! may have had an abort marker, and the next marker would then commit them. A mirror or a backup may have those records already,
//! so the hole gets an abort marker for them. That cannot cover a transaction of which nothing is left, more than fit, or one whose
//! marker was beyond the new log's end. So the log's leaders tell mirrors and backups [when it was elected](Basis::salvaged_in), and a
//! mirror with records from before then stops. The last batch of each hole [says so](Header::ends_hole), for the backup's seals.

mod reader;

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use protocol::batch::limits::MAX_BATCH_BYTES_CEILING;
use protocol::batch::{self, BatchBuilder, Compression, Header};
use serde::Serialize;

use crate::engine::shared::{DirState, load_state};
use crate::error::{Damage, LogError};
use crate::segment::{Dates, Owner, segment_base, segment_path};
use crate::storage::Storage;
use crate::{Basis, EpochStart, HeaderTimes, Log, LogConfig, Provenance};
use reader::{Intact, Reached, Reader, read_header};

/// No log has this basis. So a replica with it copies anew as a follower, and makes all others copy from it as a leader.
const UNIQUE_BASIS: Basis = Basis { end: u64::MAX, epoch: 0, edition: 0, salvaged_in: 0 };

/// What is left of a damaged log.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
pub struct Salvage {
    /// The start and the end of the new log.
    pub offsets: Range<u64>,
    /// Offsets whose batches cannot be read.
    pub lost: Vec<Range<u64>>,
    /// Offsets of intact batches that are left out, because their transaction's marker may be lost.
    pub undecided: Vec<Range<u64>>,
    /// The markers that abort those batches in a copy that has them, by offset.
    pub aborts: Vec<Abort>,
    /// Offsets among `undecided` whose hole has no room for their marker.
    pub unmarked: Vec<Range<u64>>,
    /// The new log has a hole, or may have one from an earlier salvage. Its leaders then tell mirrors and backups of its election.
    pub may_have_holes: bool,
    /// Offsets of transactions that stay open, although their marker may have been in a hole.
    pub open: Vec<Range<u64>>,
    /// Offsets whose batches were checked one by one, but not by their segment's hash, which covers none above the end mark. Unless
    /// the segment's checksums cover epochs, their leader epochs may be damaged.
    pub unconfirmed: Vec<Range<u64>>,
    /// Without its state file, the log begins with its first segment and knows of no rewind.
    pub has_state: bool,
    /// False: the log is cut off, or its last segment, that one's header or its end is damaged, so records after the end may be lost too.
    pub is_end_known: bool,
    /// The offsets of the damaged log that follow the new one, if that ends early. See [`Salvage::for_mirror`].
    pub cut_off: Option<Range<u64>>,
}

impl Salvage {
    /// A log without holes, for a partition whose source still has the records: a link copies only from the log's end on.
    ///
    /// Nothing stays of a compacted one, since the source may have removed the tombstones and markers that have followed its first part.
    pub fn for_mirror(&self, is_compacted: bool) -> Self {
        match self.lost.first() {
            Some(_) if is_compacted => self.cut_at(self.offsets.start),
            Some(hole) => self.cut_at(hole.start.min(self.offsets.end)),
            None => self.clone(),
        }
    }

    /// No hole lies before `end`, so nothing is left out, and the open transactions get their markers with the rest.
    fn cut_at(&self, end: u64) -> Self {
        let old_end = self.lost.last().map_or(0, |hole| hole.end).max(self.offsets.end);
        let unconfirmed = self.unconfirmed.iter().map(|offsets| offsets.start..offsets.end.min(end));
        Self {
            offsets: self.offsets.start..end,
            unconfirmed: unconfirmed.filter(|offsets| !offsets.is_empty()).collect(),
            has_state: self.has_state,
            cut_off: Some(end..old_end),
            ..Self::default()
        }
    }
}

/// An abort marker that takes the place of a lost offset.
///
/// Markers fill a hole from its end. So a copy either gets all of them, or has the original markers, or ends with a batch that differs
/// from the one here, which a link and a backup both notice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Abort {
    pub offset: u64,
    pub producer_id: i64,
    /// That of the records, so that it fences nobody.
    pub producer_epoch: i16,
    /// That of the last record, ms.
    pub timestamp: i64,
}

impl Abort {
    fn batch(&self, leader_epoch: u32, ends_hole: bool) -> Vec<u8> {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.set_producer(self.producer_id, self.producer_epoch, if ends_hole { Header::END_OF_HOLE } else { -1 });
        // The key is a version and the type of an abort. The value is a version and the lowest coordinator epoch.
        let (key, value): (&[u8], &[u8]) = (&[0; 4], &[0; 6]);
        builder.push(self.timestamp, Some(key), Some(value), &[]).expect("its record has a few bytes");
        let mut marker = builder.build().expect("it has a small record");
        batch::set_transactional(&mut marker, true);
        batch::stamp(&mut marker, self.offset, leader_epoch);
        marker
    }
}

/// Brings a log to the end of a hole. `aborts` are those of all holes, by offset. `epoch` counts only if the log has none yet.
fn fill_hole(log: &mut Log, hole: &Range<u64>, aborts: &[Abort], epoch: u32) -> Result<(), LogError> {
    let (last, epoch) = (hole.end - 1, log.last_epoch().unwrap_or(epoch));
    let below = |offset: u64| aborts.partition_point(|abort| abort.offset < offset);
    for abort in &aborts[below(hole.start)..below(hole.end)] {
        log.append_gap(abort.offset, epoch)?;
        log.append(abort.offset, &abort.batch(epoch, abort.offset == last))?;
    }
    if log.end_offset() <= last {
        // A gap of several offsets would be cut or replaced for a copy that ends inside it.
        let mut end = batch::gap(last, hole.end, epoch);
        batch::set_producer(&mut end, -1, -1, Header::END_OF_HOLE);
        log.append_gap(last, epoch)?;
        log.append(last, &end)?;
    }
    Ok(())
}

/// The files of a damaged log.
pub struct DamagedFiles<'a> {
    storage: &'a Arc<dyn Storage>,
    dir: &'a Path,
    state: Option<DirState>,
    bases: Vec<u64>,
}

/// Adds offsets that lie after those in `ranges`.
fn extend(ranges: &mut Vec<Range<u64>>, offsets: Range<u64>) {
    match ranges.last_mut() {
        _ if offsets.is_empty() => {}
        Some(last) if last.end == offsets.start => last.end = offsets.end,
        _ => ranges.push(offsets),
    }
}

/// Finds the batches whose marker may have been in a hole.
#[derive(Default)]
struct Transactions {
    /// By producer: how many holes came before the transaction, its last batch, and its offsets.
    open: BTreeMap<i64, (usize, Header, Vec<Range<u64>>)>,
    undecided: Vec<Range<u64>>,
    aborts: Vec<Abort>,
    unmarked: Vec<Range<u64>>,
    /// A batch ends an earlier hole. Nothing else shows one that a link or a restore has copied.
    has_old_hole: bool,
}

fn joined(mut ranges: Vec<Range<u64>>) -> Vec<Range<u64>> {
    ranges.sort_by_key(|offsets| offsets.start);
    let mut all = Vec::new();
    ranges.into_iter().for_each(|offsets| extend(&mut all, offsets));
    all
}

impl Transactions {
    fn take(&mut self, header: &Header, holes: &[Range<u64>]) {
        self.has_old_hole |= header.ends_hole();
        if !header.attributes.is_transactional() {
            return;
        }
        let (holes_before, last, mut offsets) =
            self.open.remove(&header.producer_id).unwrap_or((holes.len(), *header, Vec::new()));
        // Whichever hole has had the marker, a copy that lacks it has yet to pass the end of the last one.
        if let Some(hole) = holes[holes_before..].last() {
            let free_end = self.aborts.last().map(|abort| abort.offset).filter(|taken| hole.contains(taken));
            let free_end = free_end.unwrap_or(hole.end);
            if free_end > hole.start {
                let Header { producer_id, producer_epoch, max_timestamp: timestamp, .. } = last;
                self.aborts.push(Abort { offset: free_end - 1, producer_id, producer_epoch, timestamp });
            } else {
                self.unmarked.extend_from_slice(&offsets);
            }
            self.undecided.append(&mut offsets);
        }
        if !header.attributes.is_control() {
            extend(&mut offsets, header.base_offset..header.next_offset());
            self.open.insert(header.producer_id, (holes.len(), *header, offsets));
        }
    }

    /// Completes the report after the last batch. `had_holes`: an earlier salvage may have left some in the damaged log.
    fn report(mut self, found: &mut Salvage, had_holes: bool) {
        let had_holes = had_holes || self.has_old_hole;
        let open = self.open.into_values().filter(|(holes, ..)| *holes < found.lost.len());
        found.open = open.flat_map(|(_, _, offsets)| offsets).collect();
        self.aborts.sort_by_key(|abort| abort.offset);
        (found.undecided, found.unmarked, found.aborts) = (joined(self.undecided), joined(self.unmarked), self.aborts);
        let has_several = found.lost.len() + usize::from(had_holes) > 1;
        if let Some(last) = found.lost.last().filter(|_| has_several) {
            // Otherwise the log could end inside an earlier hole, which is recognised only by its last batch.
            found.offsets.end = found.offsets.end.max(last.end);
        }
        found.may_have_holes = had_holes || found.lost.iter().any(|hole| hole.end <= found.offsets.end);
    }
}

impl<'a> DamagedFiles<'a> {
    pub fn open(storage: &'a Arc<dyn Storage>, dir: &'a Path) -> Result<Self, LogError> {
        let entries = storage.list(dir).map_err(LogError::read(dir))?;
        let mut bases: Vec<u64> = entries.iter().filter_map(|entry| segment_base(&entry.name, "log")).collect();
        bases.sort_unstable();
        let state = match load_state(storage, dir) {
            Err(error) if error.shortage().is_none() => None,
            other => other?,
        };
        Ok(Self { storage, dir, state, bases })
    }

    fn start(&self) -> u64 {
        self.state.as_ref().map(|state| state.start).or(self.bases.first().copied()).unwrap_or(0)
    }

    fn reader(&self, base: u64, next_base: u64) -> Result<Reader, LogError> {
        let mut reader = Reader::open(&**self.storage, &segment_path(self.dir, base), base, next_base)?;
        let mut deleted = self.state.iter().flat_map(|state| state.past.iter().chain(&state.epochs));
        reader.least_epoch = deleted.rfind(|epoch| epoch.start < base).map(|epoch| epoch.epoch);
        Ok(reader)
    }

    /// None if the state file is gone or damaged.
    pub fn provenance(&self) -> Option<Provenance> {
        self.state.as_ref().map(|state| state.provenance)
    }

    /// Whether the state file shows that the [`crate::DELETED_PAGE`] may be of another history.
    pub fn is_of_earlier_release(&self) -> bool {
        self.state.as_ref().is_some_and(|state| state.is_of_earlier_release)
    }

    /// The default if the state file is gone or damaged.
    pub fn basis(&self) -> Basis {
        self.state.as_ref().map(|state| state.basis).unwrap_or_default()
    }

    /// The offsets after the last intact batch that another log has had too, by its history below `their_end`. An unreadable end
    /// counts as one more offset, and makes the flag false. Reads only the segments from that batch on.
    pub fn unshared(&self, history: &[EpochStart], their_end: u64) -> Result<(Range<u64>, bool), LogError> {
        let their_epoch = |offset| history.iter().rfind(|epoch| epoch.start <= offset).map(|epoch| epoch.epoch);
        let (mut shared, mut end, mut next_base) = (None, None, u64::MAX);
        for &base in self.bases.iter().rev() {
            if shared.is_some() || (their_end == 0 && end.is_some()) {
                break;
            }
            let mut reader = self.reader(base, next_base)?;
            let mut reached = Reached { offset: base, epoch: None };
            while let Some(Intact { header, .. }) = reader.next_after(reached) {
                reached = Reached { offset: header.next_offset(), epoch: header.leader_epoch };
                if reached.offset <= their_end && their_epoch(header.last_offset()) == reached.epoch {
                    shared = Some(reached.offset);
                }
            }
            let is_end_known = reader.mark.is_some_and(|mark| !mark.finalized) && !reader.has_torn_end;
            let seen = reader.mark.map_or(0, |mark| mark.next).max(reached.offset);
            (end, next_base) = (end.or(Some((seen, is_end_known))), base);
        }
        let (end, is_end_known) = end.unwrap_or((self.start(), false));
        Ok((shared.unwrap_or(0).max(self.start())..end + u64::from(!is_end_known), is_end_known))
    }

    /// Reads the whole log.
    pub fn examine(&self) -> Result<Salvage, LogError> {
        self.walk(&mut |_| Ok(()))
    }

    /// Visits the intact batches that end after the log start.
    fn walk(&self, visit: &mut dyn FnMut(&Intact) -> Result<(), LogError>) -> Result<Salvage, LogError> {
        let (start, resets) = (self.start(), self.state.as_ref().map_or(0, |state| state.reset_count));
        let mut found = Salvage { offsets: start..start, has_state: self.state.is_some(), ..Salvage::default() };
        let (mut reached, mut transactions) = (Reached { offset: 0, epoch: None }, Transactions::default());
        for (number, &base) in self.bases.iter().enumerate() {
            let next_base = self.bases.get(number + 1).copied().unwrap_or(u64::MAX);
            let mut reader = self.reader(base, next_base)?;
            // A compaction or a reset has replaced such a segment.
            if base < reached.offset || reader.identity.is_some_and(|identity| identity.reset_count < resets) {
                continue;
            }
            extend(&mut found.lost, reached.offset.max(start)..base);
            reached.offset = base;
            while let Some(intact) = reader.next_after(reached) {
                let header = &intact.header;
                if intact.follows_damage {
                    extend(&mut found.lost, reached.offset.max(start)..header.base_offset);
                }
                reached = Reached { offset: header.next_offset(), epoch: header.leader_epoch };
                if reached.offset > start {
                    transactions.take(header, &found.lost);
                    found.offsets.end = reached.offset;
                    visit(&intact)?;
                }
            }
            let confirmed_to = reader.mark.filter(|_| reader.is_confirmed).map_or(base, |mark| mark.next);
            extend(&mut found.unconfirmed, confirmed_to.max(start)..reached.offset);
            let end = reader.mark.map_or(0, |mark| mark.next).max(reached.offset);
            extend(&mut found.lost, reached.offset.max(start)..end);
            found.is_end_known = reader.mark.is_some_and(|mark| !mark.finalized) && !reader.has_torn_end;
            reached.offset = end;
        }
        // The batches cannot always tell: the damage may have hit the end of an earlier hole, or the first segments with the state file.
        let had_holes = self.state.as_ref().is_none_or(|state| state.basis.salvaged_in > 0);
        transactions.report(&mut found, had_holes);
        Ok(found)
    }

    /// The offsets of the segments that still have their dates, in order.
    fn dated(&self) -> Result<Vec<(Range<u64>, Dates)>, LogError> {
        let resets = self.state.as_ref().map_or(0, |state| state.reset_count);
        let mut dated = Vec::new();
        for &base in &self.bases {
            let path = segment_path(self.dir, base);
            let file = self.storage.open(&path).map_err(LogError::read(&path))?;
            let (identity, mark) = read_header(&*file, &path, base);
            let mark = mark.filter(|_| identity.is_some_and(|identity| identity.reset_count >= resets));
            dated.extend(mark.and_then(|mark| Some((base..mark.next, mark.trusted_dates()?))));
        }
        Ok(dated)
    }

    /// Writes what [`Self::examine`] has found to a new log in `to`. Errors: the disk now returns something else; no room.
    pub fn write(&self, examined: &Salvage, to: &Path) -> Result<Log, LogError> {
        let config = LogConfig { max_batch_bytes: MAX_BATCH_BYTES_CEILING, ..LogConfig::default() };
        let (mut log, _) = Log::open(self.storage.clone(), to, config)?;
        log.owner = Owner::of_dir(self.dir);
        let (state, start) = (self.state.clone().unwrap_or_else(DirState::new), examined.offsets.start);
        // This stores the provenance. A later rewind would lower `forgotten` to the log's end.
        log.rewind(0, state.provenance)?;
        let forgotten = state.forgotten.min(examined.offsets.end);
        let begin_at = |log: &mut Log, offset| {
            log.expect_history(&[&state.past[..], &state.epochs[..]].concat());
            log.reset_for_copy(offset, forgotten)
        };
        begin_at(&mut log, start)?;
        log.expect_times(HeaderTimes::Unchecked);
        let mut dated = self.dated()?.into_iter().peekable();
        let mut holes = examined.lost.iter().peekable();
        let found = self.walk(&mut |Intact { header, bytes, .. }| {
            if header.next_offset() > examined.offsets.end {
                return Ok(());
            }
            let (base, epoch) = (header.base_offset, header.leader_epoch.unwrap_or(0));
            if base < start {
                begin_at(&mut log, base)?;
            }
            while let Some(hole) = holes.next_if(|hole| hole.end <= base) {
                fill_hole(&mut log, hole, &examined.aborts, epoch)?;
            }
            log.append_gap(base, epoch)?;
            let next_undecided = examined.undecided.partition_point(|offsets| offsets.end <= base);
            match examined.undecided.get(next_undecided).is_some_and(|offsets| offsets.contains(&base)) {
                true => log.append(base, &batch::gap(base, header.next_offset(), epoch))?,
                false => log.append(base, bytes)?,
            }
            while dated.next_if(|(offsets, _)| offsets.end <= base).is_some() {}
            // A batch whose own dates are lost has arrived before the next segment began.
            let later = |dates: Dates| Dates { newest: dates.newest.max(dates.began), ..dates };
            let own = dated.peek().map(|(offsets, dates)| if offsets.contains(&base) { *dates } else { later(*dates) });
            log.date_last_batch(own);
            Ok(())
        })?;
        // Holes that are new since the examination must not be cut away from the comparison.
        let is_whole_to = |end: u64| found.offsets.end >= end && found.lost.iter().all(|hole| hole.start >= end);
        let is_same = match &examined.cut_off {
            Some(rest) => is_whole_to(rest.start) && found.cut_at(rest.start) == *examined,
            None => found == *examined,
        };
        if !is_same {
            return Err(Damage::new(self.dir, 0, "two reads of the log differ; copy it to a sound disk first").into());
        }
        if let Some(hole) = holes.next_if(|hole| hole.end <= examined.offsets.end) {
            fill_hole(&mut log, hole, &examined.aborts, 0)?;
        }
        // An empty snapshot looks torn, so a start finds producers and transactions in the batches.
        log.store_producer_snapshot(&[])?;
        log.sync()?;
        log.drop_head(start)?;
        let salvaged_in = if examined.may_have_holes { u32::MAX } else { state.basis.salvaged_in };
        log.store_basis(Basis { salvaged_in, ..UNIQUE_BASIS })?;
        Ok(log)
    }
}
