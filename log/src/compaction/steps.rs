//! A compaction as a sequence of short steps, between which its caller may pause, and the log may change.

use std::collections::{BTreeSet, VecDeque};
use std::path::Path;
use std::sync::Arc;

use protocol::batch::Header;

use super::cleaner::{Cleaner, FilterState, IndexOutcome};
use super::output::{Finished, Output, TEMPORARY};
use super::reader::{Pause, Reader, Source};
use super::transactions::Transactions;
use super::{CompactionRules, Progress, SkippedBatch};
use crate::engine::config::LogConfig;
use crate::engine::shared::SharedLogState;
use crate::error::LogError;
use crate::limits::{SCAN_CHUNK_BYTES, SEGMENT_HEADER_BYTES};
use crate::segment::{Dates, SegmentIndex, Times};
use crate::storage::{Shortage, StorageFile, remove_if_exists};

/// A running compaction. `Send`. Dropping it cancels the rest; segments that were already switched stay in place.
#[derive(Debug)]
pub struct Compaction {
    shared: Arc<SharedLogState>,
    generation: u64,
    config: LogConfig,
    cleaner: Cleaner,
    /// Segments that are left, in order.
    sources: VecDeque<Source>,
    phase: Phase,
    /// Base offsets of segments that had one failed read and have not been read to the end since. A single failure does
    /// not count as damage.
    suspect_segments: BTreeSet<u64>,
    /// What is left to do after the last switch.
    after_switch: Option<AfterSwitch>,
    /// Bytes of disk space that the compaction must leave free.
    keeps_free: u64,
    /// A token that limits the log to one compaction at a time.
    _only: Arc<()>,
}

#[derive(Debug)]
struct AfterSwitch {
    index: Arc<SegmentIndex>,
    /// Keeps the replaced file open. Closing it frees its blocks, which is slow and must not happen on the log's
    /// thread.
    _replaced: Option<Arc<dyn StorageFile>>,
}

/// A place in the sources.
#[derive(Debug, Default)]
struct SourcePosition {
    number: usize,
    /// `None`: at the beginning of the segment.
    reader: Option<Box<Reader>>,
}

#[derive(Debug)]
enum Phase {
    Keys(SourcePosition),
    /// Reads the outcomes of transactions, and then resumes indexing keys at `keys`.
    Transactions {
        found: Transactions,
        place: SourcePosition,
        keys: SourcePosition,
    },
    /// Writing a new segment. `None` means that a new group starts with the next source segment.
    Write(Option<Box<Group>>),
    Ready(Box<Ready>),
    Done,
}

/// Consecutive segments that are being merged into one new segment.
#[derive(Debug)]
struct Group {
    output: Output,
    /// The reader of the last segment in `sources`, or `None` if reading that segment has not started.
    reader: Option<Box<Reader>>,
    first_file: Option<Arc<dyn StorageFile>>,
    sources: Vec<Source>,
    /// The cleaner's state before the first source segment.
    before: FilterState,
}

impl Group {
    /// The segment that is being read.
    fn last(&self) -> &Source {
        self.sources.last().expect("a group has at least one source segment")
    }
}

/// A new segment, for the log to switch to.
#[derive(Debug)]
pub(crate) struct Ready {
    pub(crate) segment: Finished,
    pub(crate) sources: Vec<Source>,
    pub(crate) markers: Vec<u64>,
    pub(crate) forgotten: u64,
    pub(crate) skipped: Option<SkippedBatch>,
    /// The open file of the first source segment.
    pub(crate) first_file: Option<Arc<dyn StorageFile>>,
    before: FilterState,
}

impl Ready {
    /// Base offsets of the segments that it replaces.
    pub(crate) fn bases(&self) -> Vec<u64> {
        self.sources.iter().map(|source| source.identity.base).collect()
    }
}

/// Dates of a segment that has the records of two others.
pub(crate) fn join_dates(one: Option<Dates>, other: Option<Dates>) -> Option<Dates> {
    let (one, other) = (one?, other?);
    Some(Dates { began: one.began.min(other.began), newest: one.newest.max(other.newest) })
}

impl Compaction {
    /// A compaction of these segments from `from` up to `upto`.
    pub(crate) fn new(
        (shared, generation): (Arc<SharedLogState>, u64),
        config: LogConfig,
        sources: VecDeque<Source>,
        (from, upto): (u64, u64),
        rules: CompactionRules,
        only: Arc<()>,
    ) -> Compaction {
        let later_horizons = shared.lock().state.later_horizons.clone();
        let cleaner = Cleaner::new(rules, from, upto, config.max_batch_bytes, later_horizons);
        // The keys below `from` were compared with each other before.
        let number = sources.iter().take_while(|source| source.mark.next <= from).count();
        let phase = Phase::Keys(SourcePosition { number, reader: None });
        let (suspect_segments, after_switch, keeps_free) = (BTreeSet::new(), None, 0);
        Compaction {
            shared,
            generation,
            config,
            cleaner,
            sources,
            phase,
            suspect_segments,
            after_switch,
            keeps_free,
            _only: only,
        }
    }

    /// From now on, leaves at least `bytes` of disk space free. If that is not possible, a step deletes the unfinished
    /// output and returns `DiskFull`.
    pub fn keep_free(&mut self, bytes: u64) {
        self.keeps_free = bytes;
    }

    /// Checks that the disk has room for a step's `bytes` plus the output that is still buffered.
    fn check_room(&self, bytes: u64) -> Result<(), LogError> {
        if self.keeps_free == 0 {
            return Ok(());
        }
        let (dir, wanted) = (self.shared.dir(), bytes.saturating_add(SCAN_CHUNK_BYTES as u64));
        match self.shared.storage().free_space(dir) {
            Ok(free) if free < self.keeps_free.saturating_add(wanted) => {
                Err(LogError::DiskFull { shortage: Shortage::Space, path: dir.to_owned(), wanted })
            }
            // If the free space is unknown, go ahead: a write will reveal a full disk.
            _ => Ok(()),
        }
    }

    /// Runs the next step, which reads about `bytes`. An error ends the compaction, but finished segments stay in
    /// place. Errors: `DiskFull`; damage that persists when the read is retried; I/O errors.
    pub fn step(&mut self, bytes: u64) -> Result<Progress, LogError> {
        let result = self.next(bytes);
        self.shared.guard(result)
    }

    fn next(&mut self, bytes: u64) -> Result<Progress, LogError> {
        let shared = self.shared.clone();
        let phase = std::mem::replace(&mut self.phase, Phase::Done);
        let after_switch = self.after_switch.take();
        shared.finish_switch(after_switch.as_ref().map(|after| &*after.index))?;
        // Dropping the last handle frees the disk space of the replaced file.
        drop(after_switch);
        if !matches!(phase, Phase::Ready(_) | Phase::Done)
            && let Err(error) = self.check_room(bytes)
        {
            return match phase {
                Phase::Write(Some(group)) => self.give_up(*group, error),
                _ => Err(error),
            };
        }
        let Some(locked) = shared.lock_current(self.generation)? else { return Ok(Progress::Done) };
        if let Phase::Write(None) = phase {
            return self.begin_group(locked.state.start);
        }
        drop(locked);
        match phase {
            Phase::Keys(place) => self.index_keys(place, bytes),
            Phase::Transactions { found, place, keys } => self.read_transactions(found, place, keys, bytes),
            Phase::Write(group) => group.map_or(Ok(Progress::Done), |group| self.write(group, bytes)),
            Phase::Ready(ready) => {
                self.phase = Phase::Ready(ready);
                Ok(Progress::Ready)
            }
            Phase::Done => Ok(Progress::Done),
        }
    }

    /// Passes about `bytes` of batches to `visit`, stopping early if it returns false. Returns the number of bytes
    /// read, or `None` if there are no more batches.
    fn read(
        &mut self,
        place: &mut SourcePosition,
        bytes: u64,
        visit: &mut dyn FnMut(&mut Cleaner, &Header, &[u8]) -> bool,
    ) -> Result<Option<u64>, LogError> {
        let Some(source) = self.sources.get(place.number).copied() else { return Ok(None) };
        let dir = self.shared.dir();
        let mut reader = match place.reader.take() {
            Some(reader) => reader,
            None => Box::new(Reader::open(self.shared.storage(), dir, source)?.confirming_offsets()),
        };
        let (from, cleaner) = (reader.position(), &mut self.cleaner);
        let pause = reader.read(dir, bytes, &mut |header, batch| Ok(visit(cleaner, header, batch)))?;
        let read = reader.position() - from;
        if pause == Pause::End {
            place.number += 1;
            self.suspect_segments.remove(&source.identity.base);
        } else {
            place.reader = Some(reader);
        }
        Ok(Some(read))
    }

    /// Whether the log start has moved past this segment, which has therefore been deleted.
    fn has_left(&self, source: &Source) -> bool {
        self.shared.lock().state.start >= source.mark.next
    }

    /// Tolerates a read error if it is the segment's first one (the read is retried) or if the segment has been deleted
    /// (it is skipped). Otherwise returns the error.
    fn tolerate_read_error(&mut self, source: &Source, error: LogError) -> Result<(), LogError> {
        let is_of_source = matches!(error, LogError::Damaged(_) | LogError::Read { .. });
        let is_excused = is_of_source && (self.has_left(source) || self.suspect_segments.insert(source.identity.base));
        if is_excused { Ok(()) } else { Err(error) }
    }

    /// Returns the number of the source segment at which to resume after an error in segment `number`.
    fn after_error(&mut self, number: usize, error: LogError) -> Result<usize, LogError> {
        let source = self.sources[number];
        self.tolerate_read_error(&source, error)?;
        Ok(if self.has_left(&source) { number + 1 } else { number })
    }

    fn index_keys(&mut self, mut place: SourcePosition, bytes: u64) -> Result<Progress, LogError> {
        let mut learned = IndexOutcome::Indexed;
        let read = self.read(&mut place, bytes, &mut |cleaner, header, batch| {
            learned = cleaner.index_keys(header, batch);
            learned == IndexOutcome::Indexed
        });
        let (phase, read) = match (read, learned) {
            (Err(error), _) => {
                let number = self.after_error(place.number, error)?;
                (Phase::Keys(SourcePosition { number, reader: None }), 0)
            }
            (Ok(Some(read)), IndexOutcome::Indexed) => (Phase::Keys(place), read),
            (Ok(Some(read)), IndexOutcome::NeedsTransactionOutcome) => {
                let (found, from) = (Transactions::default(), SourcePosition { number: place.number, reader: None });
                (Phase::Transactions { found, place: from, keys: place }, read)
            }
            (Ok(None), _) | (Ok(Some(_)), IndexOutcome::Stop) if self.cleaner.has_work() => (Phase::Write(None), 0),
            (Ok(None), _) | (Ok(Some(_)), IndexOutcome::Stop) => (Phase::Done, 0),
        };
        self.phase = phase;
        Ok(Progress::Working(read))
    }

    fn read_transactions(
        &mut self,
        mut found: Transactions,
        mut place: SourcePosition,
        keys: SourcePosition,
        bytes: u64,
    ) -> Result<Progress, LogError> {
        let mut end = None;
        let read = self.read(&mut place, bytes, &mut |cleaner, header, batch| {
            let goes_on = cleaner.read_transaction(&mut found, header, batch);
            end = (!goes_on).then_some(header.base_offset);
            goes_on
        });
        let read = match read {
            Err(error) => {
                // Restart the scan with empty state: reading a marker twice would lose the first batches of its
                // transaction.
                let next = self.after_error(place.number, error)?;
                let number = if next > place.number { next } else { keys.number };
                let (found, place) = (Transactions::default(), SourcePosition { number, reader: None });
                self.phase = Phase::Transactions { found, place, keys };
                return Ok(Progress::Working(0));
            }
            Ok(read) => read,
        };
        self.phase = if read.is_some() && end.is_none() {
            Phase::Transactions { found, place, keys }
        } else {
            self.cleaner.know_transactions(found, end.unwrap_or(u64::MAX));
            Phase::Keys(keys)
        };
        Ok(Progress::Working(read.unwrap_or(0)))
    }

    /// Starts a new output segment. `start` is the log start offset. The caller must hold the log's lock, because once
    /// the log is closed its directory may belong to another log.
    fn begin_group(&mut self, start: u64) -> Result<Progress, LogError> {
        let (storage, dir) = (self.shared.storage(), self.shared.dir());
        for entry in storage.list(dir).map_err(LogError::read(dir))? {
            if entry.name.ends_with(TEMPORARY) {
                let path = dir.join(&entry.name);
                remove_if_exists(storage, &path).map_err(LogError::io("remove", &path))?;
            }
        }
        while self.sources.front().is_some_and(|source| source.mark.next <= start) {
            self.sources.pop_front();
        }
        self.cleaner.set_log_start(start);
        let upto = self.cleaner.upto();
        let Some(first) = self.sources.pop_front().filter(|first| first.identity.base < upto) else {
            return Ok(Progress::Done);
        };
        let output = Output::create(storage, dir, &first, upto, self.config.index_interval_bytes)?;
        let (sources, before) = (vec![first], self.cleaner.seen());
        self.phase = Phase::Write(Some(Box::new(Group { output, reader: None, first_file: None, sources, before })));
        Ok(Progress::Working(0))
    }

    fn write(&mut self, mut group: Box<Group>, bytes: u64) -> Result<Progress, LogError> {
        let (pause, read) = match self.copy(&mut group, bytes) {
            Ok(copied) => copied,
            Err(error) => return self.give_up(*group, error),
        };
        if pause == Pause::End {
            self.suspect_segments.remove(&group.last().identity.base);
            if !self.takes_next(&mut group, bytes) {
                return self.finish(*group);
            }
        }
        self.phase = Phase::Write(Some(group));
        Ok(Progress::Working(read))
    }

    /// Filters about `bytes` of batches, and copies what is retained to the output.
    fn copy(&mut self, group: &mut Group, bytes: u64) -> Result<(Pause, u64), LogError> {
        let dir = self.shared.dir();
        let source = *group.last();
        let mut reader = match group.reader.take() {
            Some(reader) => reader,
            None => Box::new(Reader::open(self.shared.storage(), dir, source)?),
        };
        group.first_file.get_or_insert_with(|| reader.file().clone());
        let (from, cleaner, output) = (reader.position(), &mut self.cleaner, &mut group.output);
        let pause = reader.read(dir, bytes, &mut |header, batch| {
            output.take(header, batch, cleaner.filter_batch(header, batch)).map(|()| true)
        })?;
        let read = reader.position() - from;
        group.reader = (pause != Pause::End).then_some(reader);
        Ok((pause, read))
    }

    /// Adds the next source segment to the group if it fits, and returns whether it did. The segment is not added if
    /// the disk may be too full, because finishing the group first frees some space. `bytes` is the size of a step.
    fn takes_next(&mut self, group: &mut Group, bytes: u64) -> bool {
        let (upto, end, most) = (self.cleaner.upto(), group.output.end(), self.config.segment_bytes);
        let fits = |next: &&Source| next.identity.base < upto && end + next.mark.end - SEGMENT_HEADER_BYTES <= most;
        let has_room = |next: &&Source| self.check_room(next.mark.end.saturating_add(bytes)).is_ok();
        let Some(next) = self.sources.front().filter(fits).filter(has_room).copied() else { return false };
        self.sources.pop_front();
        group.sources.push(next);
        true
    }

    fn finish(&mut self, group: Group) -> Result<Progress, LogError> {
        let Group { output, sources, before, first_file, .. } = group;
        let path = output.path().to_owned();
        let dates = sources.iter().map(|source| source.mark.trusted_dates()).reduce(join_dates).flatten();
        let had_right_times = sources.iter().all(|source| source.mark.times == Times::InHeaders);
        match output.finish(dates, had_right_times).and_then(|segment| self.store_tombstone_state().map(|()| segment)) {
            Ok(segment) => {
                let (markers, forgotten) = (self.cleaner.take_markers(), self.cleaner.forgotten());
                let skipped = self.cleaner.skipped();
                let ready = Ready { segment, sources, markers, forgotten, skipped, first_file, before };
                self.phase = Phase::Ready(Box::new(ready));
                Ok(Progress::Ready)
            }
            Err(error) => {
                self.remove(&path, &error)?;
                Err(error)
            }
        }
    }

    /// Durably stores the offset below which tombstones are removed, and the horizons that are not in their batches, before
    /// the log can switch to the new segment.
    fn store_tombstone_state(&self) -> Result<(), LogError> {
        let (forgotten, horizons) = (self.cleaner.forgotten(), self.cleaner.later_horizons());
        match self.shared.lock_current(self.generation)? {
            Some(mut locked) if locked.state.forgotten < forgotten || locked.state.later_horizons != *horizons => {
                self.shared.change_state(&mut locked, |state| {
                    state.forgotten = state.forgotten.max(forgotten);
                    state.later_horizons.clone_from(horizons);
                })
            }
            // Either both are already stored, or the log's generation has ended and no switch will happen.
            _ => Ok(()),
        }
    }

    /// Discards the group's output after an error. Restarts the group if the error is tolerable (see
    /// `tolerate_read_error`), and otherwise returns the error.
    fn give_up(&mut self, group: Group, error: LogError) -> Result<Progress, LogError> {
        self.remove(group.output.path(), &error)?;
        self.tolerate_read_error(group.last(), error)?;
        let Group { sources, before, .. } = group;
        self.repeat(sources, before);
        Ok(Progress::Working(0))
    }

    /// Removes an unfinished file after an error, because on a full disk that file may be holding the space that is
    /// needed.
    fn remove(&self, path: &Path, error: &LogError) -> Result<(), LogError> {
        if error.is_fatal() {
            return Ok(());
        }
        let Some(_locked) = self.shared.lock_current(self.generation)? else { return Ok(()) };
        remove_if_exists(self.shared.storage(), path).map_err(LogError::io("remove", path))
    }

    fn repeat(&mut self, sources: Vec<Source>, before: FilterState) {
        sources.into_iter().rev().for_each(|source| self.sources.push_front(source));
        self.cleaner.rewind(before);
        self.phase = Phase::Write(None);
    }

    /// Takes the finished segment, if there is one and the log and its generation are those that the compaction began
    /// with.
    pub(crate) fn take_ready(&mut self, shared: &Arc<SharedLogState>, generation: u64) -> Option<Box<Ready>> {
        if !Arc::ptr_eq(shared, &self.shared) || generation != self.generation {
            return None;
        }
        match std::mem::replace(&mut self.phase, Phase::Done) {
            Phase::Ready(ready) => Some(ready),
            other => {
                self.phase = other;
                None
            }
        }
    }

    /// The log could not switch, and will try again.
    pub(crate) fn keep_ready(&mut self, ready: Box<Ready>) {
        self.phase = Phase::Ready(ready);
    }

    /// Some of the source segments have been deleted from the log, so the new segment has to be rewritten.
    pub(crate) fn write_again(&mut self, ready: Ready) {
        self.repeat(ready.sources, ready.before);
    }

    /// The log has switched to the segment with this index.
    pub(crate) fn switched(&mut self, index: Arc<SegmentIndex>, first_file: Option<Arc<dyn StorageFile>>) {
        self.after_switch = Some(AfterSwitch { index, _replaced: first_file });
        self.phase = Phase::Write(None);
    }
}
