//! Reads a segment on another thread, to find damage before anybody needs the records.
//!
//! The index has the chain hash at each of its entries, so every *stretch* between two of them is checked by itself. A scrub may run
//! after its segment was truncated, replaced or deleted. What it finds counts only if [`Log::has`] says so afterwards.
//!
//! It reads headers and batches from the disk. The page cache would hide a bad sector, and damage under a patch whose write-back has failed.
//! But an append waits for such a read of its file, so a segment that is being written is read through the cache.

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

use super::Log;
use super::loaded::{Finalized, LoadedIndexes};
use super::mend::{Flaw, Place, check_batches};
use super::shared::SharedLogState;
use crate::error::{Damage, LogError};
use crate::limits::{SCAN_CHUNK_BYTES, SEGMENT_HEADER_BYTES};
use crate::segment::{ChainPoint, EndMark, Identity, SegmentIndex, identity_of, marks_of, segment_base, segment_path};
use crate::storage::{Storage, StorageFile, if_exists};

/// The check of one segment. `Send`; run its steps on a thread that may wait.
#[derive(Debug)]
pub struct Scrub {
    storage: Arc<dyn Storage>,
    dir: PathBuf,
    identity: Identity,
    mark: EndMark,
    log: Weak<SharedLogState>,
    generation: u64,
    log_start: u64,
    log_end: u64,
    interval: u64,
    /// None until it is loaded.
    index: Option<Arc<SegmentIndex>>,
    /// Only in a finalized segment, whose first page no flush writes.
    checks_header: bool,
    /// The next step begins with the stretch that has this byte.
    position: u64,
    /// It does not [go back](Self::resume) to a flaw before this byte.
    resumes_from: u64,
    /// When the scrub began. A truncation can open the segment again.
    was_finalized: bool,
    source: Source,
}

/// Where a scrub gets its bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Source {
    Cache,
    /// The cache, while the segment is being written.
    Disk,
    /// For a second look at damage, which a reader may have found in the cache.
    Both,
}

/// The result of one step.
#[derive(Debug, Default)]
pub struct Scrubbed {
    pub bytes: u64,
    pub flaw: Option<Flaw>,
}

impl Log {
    /// For the first segment that has records at or after `from`.
    pub fn scrub(&self, from: u64) -> Option<Scrub> {
        let from = Some(from.max(self.start)).filter(|from| *from < self.end)?;
        let active = self.active.as_ref().map(|active| active.index.base).filter(|base| *base <= from);
        self.scrub_segment(active.or_else(|| Some(*self.frozen.range(..=from).next_back()?.0))?, 0)
    }

    /// Begins where damage was found. None if that is not in a segment which the log still has.
    ///
    /// Its steps check the disk, even under appends, and the page cache too. One that finds nothing at its beginning syncs the segment.
    pub fn scrub_around(&self, damage: &Damage) -> Option<Scrub> {
        let base = segment_base(damage.file.file_name()?.to_str()?, "log")?;
        // A wrong chain hash is reported at the end of its stretch.
        let scrub = self.scrub_segment(base, damage.position.saturating_sub(1))?;
        Some(Scrub { source: Source::Both, ..scrub })
    }

    fn scrub_segment(&self, base: u64, position: u64) -> Option<Scrub> {
        let (identity, mark, index, is_finalized) = match self.active.as_ref().filter(|it| it.index.base == base) {
            Some(active) => (active.file.identity, active.index.mark(false), Some(active.index.clone()), false),
            None => {
                let frozen = self.frozen.get(&base)?;
                let pending = frozen.pending.as_ref().map(|(_, index)| index.clone());
                let index = pending.or_else(|| self.loaded.get(&frozen.identity, &frozen.mark));
                (frozen.identity, frozen.mark, index, frozen.pending.is_none())
            }
        };
        Some(Scrub {
            storage: self.storage.clone(),
            dir: self.dir.clone(),
            identity,
            mark,
            log: Arc::downgrade(&self.shared),
            generation: self.generation,
            log_start: self.start,
            log_end: self.end,
            interval: self.config.index_interval_bytes,
            index,
            checks_header: is_finalized && position < SEGMENT_HEADER_BYTES,
            position,
            resumes_from: 0,
            was_finalized: is_finalized,
            source: Source::Disk,
        })
    }
}

impl Scrub {
    /// Spares the disk whatever the page cache has.
    pub fn read_through_cache(&mut self) {
        self.source = Source::Cache;
    }

    /// The offset after its segment.
    pub fn end_offset(&self) -> u64 {
        self.mark.next
    }

    /// Where the log started when the scrub began, if the first records of its segment were deleted by then.
    pub fn start_within(&self) -> Option<u64> {
        (self.log_start > self.identity.base).then_some(self.log_start)
    }

    /// Where the log ended when the scrub began.
    pub fn log_end(&self) -> u64 {
        self.log_end
    }

    pub fn bytes_left(&self) -> u64 {
        self.mark.end.saturating_sub(self.position)
    }

    pub fn is_done(&self) -> bool {
        self.position >= self.mark.end
    }

    /// Goes on after a flaw that the log no longer [has](Log::has). `fresh` is what [`Log::scrub_around`] now returns for it. The
    /// damage may still be there, so its place is read again, but only once: a log that keeps changing must not hold the scrub up.
    pub fn resume(&mut self, outdated: &Flaw, fresh: Option<Scrub>) {
        let place = outdated.damage.position;
        match fresh {
            Some(fresh) if place >= self.resumes_from => {
                *self = Self { resumes_from: place + 1, source: self.source, ..fresh }
            }
            Some(_) => {}
            None => self.position = self.mark.end,
        }
    }

    /// Checks about a megabyte, up to the end of the first damage in it. Errors: a file cannot be opened now, and
    /// [fatal](LogError::is_fatal) ones after [`Log::scrub_around`].
    pub fn step(&mut self) -> Result<Scrubbed, LogError> {
        // A second look begins one byte before its place.
        let place = self.position + 1;
        let scrubbed = self.read_next()?;
        if self.source == Source::Both && scrubbed.flaw.as_ref().is_none_or(|flaw| !flaw.covers(place)) {
            // A killed process may have left a patch that a power failure would undo.
            let path = segment_path(&self.dir, self.identity.base);
            if let Some(file) = if_exists(self.storage.open(&path)).map_err(LogError::read(&path))? {
                file.sync().map_err(LogError::io("sync", &path))?;
            }
        }
        Ok(scrubbed)
    }

    fn read(&self, file: &dyn StorageFile, position: u64, len: usize) -> io::Result<Vec<u8>> {
        if self.source == Source::Cache || (self.source == Source::Disk && self.would_delay_appends(file)) {
            return file.read_new(position, len);
        }
        let bytes = file.read_from_disk(position, len)?;
        if self.source == Source::Both && file.read_new(position, len)? != bytes {
            return Err(io::Error::other("the page cache and the disk have different bytes"));
        }
        Ok(bytes)
    }

    /// Asked before each read, because an idle log can wake up during a scrub.
    fn would_delay_appends(&self, file: &dyn StorageFile) -> bool {
        let is_closed = self.was_finalized && self.log.upgrade().is_some_and(|log| log.is_current(self.generation));
        !is_closed && file.is_being_written()
    }

    fn read_next(&mut self) -> Result<Scrubbed, LogError> {
        let (file, index) = match self.open() {
            Err(LogError::Damaged(damage)) => {
                self.position = self.mark.end;
                return Ok(Scrubbed { bytes: self.mark.end, flaw: Some(self.flaw(damage, Place::Unknown)) });
            }
            opened => opened?,
        };
        if std::mem::take(&mut self.checks_header) && !self.has_sound_header(&*file) {
            let damage = self.damage(0, "the segment's header is not the one that was written".to_owned());
            return Ok(Scrubbed { bytes: SEGMENT_HEADER_BYTES, flaw: Some(self.flaw(damage, Place::Header)) });
        }
        let points = self.next_points(&index);
        let [first, .., last] = points[..] else {
            self.position = self.mark.end;
            return Ok(Scrubbed::default());
        };
        self.position = last.position;
        let flaw = self.check(&*file, first, last).err().and_then(|_| self.locate(&*file, &index, &points));
        Ok(Scrubbed { bytes: last.position - first.position, flaw })
    }

    /// The file is not kept open between steps, because that would keep the space of a deleted segment.
    fn open(&mut self) -> Result<(Arc<dyn StorageFile>, Arc<SegmentIndex>), LogError> {
        let segment = Finalized { storage: &*self.storage, dir: &self.dir, identity: &self.identity, mark: &self.mark };
        let file = segment.open()?;
        let index = match self.index.clone() {
            Some(index) => index,
            None => segment.index(&LoadedIndexes::default(), &*file, self.interval)?,
        };
        self.index = Some(index.clone());
        Ok((file, index))
    }

    fn has_sound_header(&self, file: &dyn StorageFile) -> bool {
        let is_sound = || {
            let page = self.read(file, 0, SEGMENT_HEADER_BYTES as usize).unwrap_or_default();
            let is_final = |(_, mark): &(u64, EndMark)| mark.finalized && mark.chain == self.mark.chain;
            page.len() == SEGMENT_HEADER_BYTES as usize
                && identity_of(&page).is_ok_and(|identity| identity == self.identity)
                && marks_of(&page, &self.identity).first().is_some_and(is_final)
        };
        is_sound() || is_sound()
    }

    /// The ends of the next stretches, after the beginning of the first. There are two stretches at least, if the segment has them.
    fn next_points(&self, index: &SegmentIndex) -> Vec<ChainPoint> {
        let passed = index.entries.partition_point(|it| it.position <= self.position || it.offset <= self.log_start);
        let Some(entry) = index.entries.get(passed.saturating_sub(1)).filter(|_| index.next > self.log_start) else {
            return Vec::new();
        };
        let mut last = ChainPoint { offset: entry.offset, position: entry.position, chain: entry.chain };
        let mut points = vec![last];
        while last.position < index.end
            && (points.len() < 3 || last.position - entry.position < SCAN_CHUNK_BYTES as u64)
        {
            last = index.chain_point_after(last.offset);
            points.push(last);
        }
        points
    }

    /// Reads the stretches again, one by one. Damaged neighbours are one flaw, since a bad sector can only be written as a whole.
    fn locate(&mut self, file: &dyn StorageFile, index: &SegmentIndex, points: &[ChainPoint]) -> Option<Flaw> {
        let find = |ends: &[ChainPoint]| Some((ends[0], ends[1], self.check(file, ends[0], ends[1]).err()?));
        let (from, mut to, damage) = points.windows(2).find_map(find)?;
        let limit = to.position + SCAN_CHUNK_BYTES as u64;
        while to.position < limit.min(index.end) && self.check(file, to, index.chain_point_after(to.offset)).is_err() {
            to = index.chain_point_after(to.offset);
        }
        self.position = to.position;
        Some(self.flaw(damage, Place::Batches { from, to }))
    }

    fn check(&self, file: &dyn StorageFile, from: ChainPoint, to: ChainPoint) -> Result<(), Damage> {
        let read = self.read(file, from.position, (to.position - from.position) as usize);
        let mut bytes = read.map_err(|error| self.damage(from.position, format!("cannot be read: {error}")))?;
        self.identity.salt.restore(&mut bytes);
        check_batches(&bytes, from, to).map(drop).map_err(|what| self.damage(from.position, what))
    }

    fn damage(&self, position: u64, what: String) -> Damage {
        Damage::new(&segment_path(&self.dir, self.identity.base), position, what)
    }

    fn flaw(&self, damage: Damage, place: Place) -> Flaw {
        Flaw { damage, place, identity: self.identity, log: self.log.clone(), generation: self.generation }
    }
}
