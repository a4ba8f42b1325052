//! Checks a segment's records against their batch headers, in segments where the headers may have a wrong max timestamp
//! (see `segment/times.rs`).
//!
//! Each such segment is read once, in steps of limited size, and the result is stored in its end mark. If some headers
//! are wrong, searches use the real largest timestamp of each index interval instead. Those timestamps are cached for a
//! few segments, and are read again, also in steps, when a search needs another segment. Batches and index files are
//! never modified, so replicas stay byte-identical and older releases can still open the log.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use protocol::batch::{self, Header, Limits};

use super::Log;
use super::read::{Opened, retry_read};
use crate::error::LogError;
use crate::limits::{
    CHECKED_SEGMENTS_KEPT, SEARCH_DECOMPRESSED_BYTES_MAX, SEGMENT_HEADER_BYTES, TIMES_CHECK_FIRST_BYTES,
    TIMES_CHECK_OPENING_BYTES,
};
use crate::segment::{ChainPoint, Dates, EndMark, Entry, Identity, Times};

/// How far the timestamps of a log are checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimesChecked {
    /// Searches by time are exact.
    All,
    /// Some segments are still unchecked, and searches trust their headers. Nothing suggests that any header is wrong.
    Partly,
    /// Some segments are still unchecked, and the log has headers that are wrong or look wrong. A search may skip
    /// records.
    WrongOnesLeft,
}

/// What is known of the largest timestamps in some batch headers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum HeaderTimes {
    /// They match the records.
    #[default]
    Right,
    /// Nobody has compared them with the records.
    Unchecked,
    /// Some are wrong, or look wrong.
    Doubtful,
}

/// What the checks of a log keep in memory.
#[derive(Debug, Default)]
pub(super) struct TimesChecks {
    /// Whether any records were compared since the log was opened.
    has_begun: bool,
    running: Option<TimesCheck>,
    /// The most recent checks that found wrong headers, oldest first.
    finished: VecDeque<TimesCheck>,
    /// See [`Log::expect_times`].
    expected: HeaderTimes,
}

impl TimesChecks {
    /// The state of a segment once it has a batch of the expected kind.
    pub(super) fn with_expected(&self, times: Times) -> Times {
        match (self.expected, times) {
            (HeaderTimes::Right, _) => times,
            (HeaderTimes::Unchecked, Times::InHeaders | Times::Unchecked) => Times::Unchecked,
            _ => Times::Doubtful,
        }
    }
}

/// The check of one segment.
#[derive(Debug)]
struct TimesCheck {
    generation: u64,
    identity: Identity,
    found: Found,
}

/// What was found in a part of a segment.
#[derive(Debug)]
struct Found {
    /// Offset at which the part ends.
    next: u64,
    /// The offset of each index entry, and the largest timestamp of the records from there to the next one.
    newest: Vec<(u64, i64)>,
    has_wrong: bool,
}

impl Found {
    fn nothing(next: u64) -> Self {
        Self { next, newest: Vec::new(), has_wrong: false }
    }
}

/// The batches from one index entry to the next.
pub(super) struct IndexInterval<'a> {
    /// No record there has a larger timestamp.
    pub(super) newest_at_most: i64,
    pub(super) entry: &'a Entry,
    pub(super) end: ChainPoint,
}

/// Returns the largest timestamp of a batch's records, and how many bytes were processed to find it. Falls back to the
/// header's value if the records cannot be decoded.
pub(super) fn newest_time(header: &Header, batch: &[u8]) -> (i64, usize) {
    let limits = Limits { max_decompressed_bytes: SEARCH_DECOMPRESSED_BYTES_MAX, ..Limits::default() };
    let (newest, decoded) = batch::newest_time(&Bytes::copy_from_slice(batch), &limits);
    (newest.unwrap_or(header.max_timestamp), decoded.max(batch.len()))
}

impl Log {
    /// What is known of the headers at these offsets, for a log that copies them.
    pub fn header_times(&self, offsets: Range<u64>) -> HeaderTimes {
        let active = self.active.iter().filter(|active| active.index.base < offsets.end);
        let frozen = self.frozen.range(..offsets.end).rev().map(|(_, frozen)| &frozen.mark);
        let frozen = frozen.take_while(|mark| mark.next > offsets.start).map(|mark| mark.times);
        let known = active.map(|active| active.index.times).chain(frozen).map(|times| match times {
            Times::InHeaders => HeaderTimes::Right,
            Times::Unchecked => HeaderTimes::Unchecked,
            Times::Doubtful | Times::InRecords { .. } => HeaderTimes::Doubtful,
        });
        known.max().unwrap_or_default()
    }

    /// Says what is known of the headers that are appended from now on.
    pub fn expect_times(&mut self, times: HeaderTimes) {
        self.times_checks.expected = times;
    }

    /// Performs about `bytes` of the reading that must precede a search for `timestamp`, or for the newest record if
    /// `timestamp` is `None`. Once this returns [`TimesChecked::All`], the search is exact and cheap. In other respects
    /// it behaves like [`Log::check_times`].
    pub fn prepare_search(
        &mut self,
        timestamp: Option<i64>,
        bytes: u64,
        now_ms: i64,
    ) -> Result<TimesChecked, LogError> {
        match self.check_times(bytes, now_ms)? {
            TimesChecked::All => {
                let searched = self.segments_searched(timestamp);
                self.check_segments(&searched, bytes, now_ms)
            }
            unfinished => Ok(unfinished),
        }
    }

    /// Compares about `bytes` of records with their batch headers, in segments that have never been checked, newest
    /// first. Reads nothing if the log's batches were checked on arrival. `now_ms` is the wall time. Errors: damage
    /// that persists when the read is retried; I/O errors.
    pub fn check_times(&mut self, bytes: u64, now_ms: i64) -> Result<TimesChecked, LogError> {
        self.check_segments(&[], bytes, now_ms)
    }

    /// Like `check_times`, but also reads the segments with the base offsets in `searched` if their real timestamps are
    /// not cached.
    fn check_segments(&mut self, searched: &[u64], bytes: u64, now_ms: i64) -> Result<TimesChecked, LogError> {
        self.shared.check()?;
        let mut left = bytes;
        while let Some(base) = self.next_to_check(searched) {
            if left == 0 {
                match (self.shows_wrong_times(), self.times_checks.has_begun) {
                    (true, _) => return Ok(TimesChecked::WrongOnesLeft),
                    (false, true) => return Ok(TimesChecked::Partly),
                    // Compare at least a sample of headers before trusting any.
                    (false, false) => left = TIMES_CHECK_FIRST_BYTES,
                }
            }
            let segment = self.segment_to_search(base)?;
            // The result goes into the header.
            self.expect_bytes(&segment, 0..SEGMENT_HEADER_BYTES)?;
            let (generation, identity) = (self.generation, segment.identity);
            self.times_checks.running.take_if(|check| (check.generation, check.identity) != (generation, identity));
            let from = self.times_checks.running.as_ref().map_or(base, |check| check.found.next);
            let (more, read) = retry_read(|| self.compare_times(&segment, from, left))?;
            self.times_checks.has_begun = true;
            let begun = self.times_checks.running.take();
            let mut check = begun.unwrap_or_else(|| TimesCheck { generation, identity, found: Found::nothing(base) });
            left = left.saturating_sub(read + TIMES_CHECK_OPENING_BYTES);
            check.found.next = more.next;
            check.found.newest.extend(more.newest);
            check.found.has_wrong |= more.has_wrong;
            let is_finished = check.found.next >= segment.index.next;
            drop(segment);
            if is_finished {
                let noted = self.apply_times_check(&check, now_ms);
                self.shared.guard(noted)?;
                self.keep_finished(check);
            } else {
                self.times_checks.running = Some(check);
            }
        }
        self.times_checks.running = None;
        Ok(TimesChecked::All)
    }

    /// A check that is in progress is finished first, so that searches for different times cannot undo each other's
    /// work.
    fn next_to_check(&self, searched: &[u64]) -> Option<u64> {
        let running = self.times_checks.running.as_ref().map(|check| check.identity.base);
        let running = running.filter(|running| self.readable_marks().any(|(base, _)| base == *running));
        let is_missing = |base: &u64| self.has_times_in_records(*base) && self.found_in(*base).is_none();
        running.or_else(|| self.unchecked_segment()).or_else(|| searched.iter().copied().find(is_missing))
    }

    /// The segments that a search is likely to read. If the search reaches another segment with wrong headers, it has
    /// to read all of that segment's records.
    fn segments_searched(&self, timestamp: Option<i64>) -> Vec<u64> {
        let newest = |(base, mark): (u64, EndMark)| (base, mark.times.newest(mark.max_timestamp));
        let mut all: Vec<(u64, i64)> = self.readable_marks().map(newest).collect();
        all.reverse();
        let wanted = timestamp.or(all.iter().map(|(_, newest)| *newest).max()).unwrap_or(i64::MAX);
        // Take two, because the matching records of the first segment may all be below the log start.
        let mut searched: Vec<_> = all.iter().filter(|(_, newest)| *newest >= wanted).take(2).collect();
        if timestamp.is_none() {
            // The segments at either end of the log may lie only partly within the searched range.
            searched.extend(all.first().into_iter().chain(all.iter().rev().take(2)));
        }
        searched.into_iter().map(|(base, _)| *base).collect()
    }

    fn keep_finished(&mut self, check: TimesCheck) {
        let finished = &mut self.times_checks.finished;
        finished.retain(|other| other.identity.base != check.identity.base);
        if check.found.has_wrong {
            finished.push_back(check);
        }
        if finished.len() > CHECKED_SEGMENTS_KEPT {
            finished.pop_front();
        }
    }

    /// The cached result of checking the segment at `base`, if there is one and it is still valid.
    fn found_in(&self, base: u64) -> Option<&Found> {
        let active = || self.active.as_ref().map(|active| active.file.identity);
        let identity = self.frozen.get(&base).map(|frozen| frozen.identity).or_else(active)?;
        let is_its = |check: &&TimesCheck| (check.generation, check.identity) == (self.generation, identity);
        self.times_checks.finished.iter().find(is_its).map(|check| &check.found)
    }

    /// The base offset and the end of each segment that has records from the log start on, the newest first.
    fn readable_marks(&self) -> impl Iterator<Item = (u64, EndMark)> {
        let active = self.active.iter().map(|active| (active.index.base, active.index.mark(false)));
        let frozen = self.frozen.iter().rev().map(|(base, frozen)| (*base, frozen.mark));
        active.chain(frozen).filter(|(base, mark)| mark.next > self.start.max(*base))
    }

    fn unchecked_segment(&self) -> Option<u64> {
        self.readable_marks().find(|(_, mark)| mark.times.needs_check()).map(|(base, _)| base)
    }

    /// Whether anything already in memory suggests that a producer wrote wrong headers.
    fn shows_wrong_times(&self) -> bool {
        let shows = |mark: EndMark| match mark.times {
            Times::Unchecked => mark.max_timestamp == -1,
            Times::InHeaders => false,
            Times::Doubtful | Times::InRecords { .. } => true,
        };
        let active = self.active.as_ref().filter(|active| active.index.times.needs_check());
        self.times_checks.running.as_ref().is_some_and(|check| check.found.has_wrong)
            || active.is_some_and(|active| active.index.has_interval_without_times())
            || self.readable_marks().any(|(_, mark)| shows(mark))
    }

    /// Compares about `bytes` of records with their headers, starting at the index entry for offset `from`. Returns the
    /// findings and the number of bytes read.
    fn compare_times(&self, segment: &Opened, from: u64, bytes: u64) -> Result<(Found, u64), LogError> {
        let (index, mut found, mut read) = (&segment.index, Found::nothing(from), 0);
        while found.next < index.next && read < bytes {
            let entry = index.floor(found.next).expect("a segment with records has an index entry at its base");
            let (end, mut of_stretch) = (index.chain_point_after(entry.offset), i64::MIN);
            self.walk(segment, entry, end, |header, batch| {
                let (newest, decoded) = newest_time(header, batch);
                read += decoded as u64;
                if header.record_count > 0 {
                    of_stretch = of_stretch.max(newest);
                    found.has_wrong |= newest != header.max_timestamp;
                }
                None::<()>
            })?;
            found.newest.push((entry.offset, of_stretch));
            found.next = end.offset;
        }
        Ok((found, read))
    }

    /// Stores the result of a finished check with its segment.
    fn apply_times_check(&mut self, check: &TimesCheck, now_ms: i64) -> Result<(), LogError> {
        let (base, found_wrong) = (check.identity.base, check.found.has_wrong);
        let newest = check.found.newest.iter().map(|(_, newest)| *newest).max().unwrap_or(i64::MIN);
        let times = if found_wrong { Times::InRecords { newest } } else { Times::InHeaders };
        // As at arrival, a time in the future says nothing about the age of a record.
        let is_younger = |dates: &Dates| found_wrong && (dates.newest..=now_ms).contains(&newest);
        let corrected = |dates: Dates| if is_younger(&dates) { Dates { newest, ..dates } } else { dates };
        let Some(frozen) = self.frozen.get_mut(&base) else {
            let active = self.active.as_mut().expect("a segment that is not frozen is the active one");
            let index = Arc::make_mut(&mut active.index);
            // The active segment's next end mark persists these values.
            (index.times, index.dates) = (times, index.dates.map(corrected));
            return Ok(());
        };
        if frozen.mark.times == times {
            return Ok(());
        }
        let dates = frozen.mark.dates.map(corrected);
        (frozen.mark.times, frozen.mark.dates) = (times, dates);
        // A result that is not persisted here is recomputed after the next start. Leave the file alone while another
        // thread may be finalizing it or handing it to another log.
        if frozen.pending.is_some() || Arc::strong_count(&self.head_jobs) > 1 {
            return Ok(());
        }
        match self.open_segment(base) {
            Ok(file) => {
                let mut slots = file.slots();
                let mark = EndMark { times, dates, ..slots.mark };
                file.write_mark(&mut slots, mark)
            }
            Err(error) if error.shortage().is_some() => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Whether a search by time cannot believe the headers in the segment at `base`.
    pub(super) fn has_times_in_records(&self, base: u64) -> bool {
        let active = || self.active.as_ref().map(|active| active.index.times);
        let times = self.frozen.get(&base).map(|frozen| frozen.mark.times).or_else(active);
        matches!(times, Some(Times::InRecords { .. }))
    }

    /// The index intervals of a segment with wrong headers, from the log start on.
    pub(super) fn index_intervals<'a>(&self, segment: &'a Opened) -> Vec<IndexInterval<'a>> {
        let (found, mut index_intervals) = (self.found_in(segment.index.base), Vec::new());
        for (at, entry) in segment.index.entries.iter().enumerate() {
            let end = segment.index.chain_point_after(entry.offset);
            let newest_at_most = match found {
                // These were appended after the check, with headers that are right.
                Some(found) if entry.offset >= found.next => entry.newest_at_most(),
                Some(found) if end.offset <= found.next => {
                    let checked = found.newest.get(at).filter(|(offset, _)| *offset == entry.offset);
                    checked.map_or(i64::MAX, |(_, newest)| *newest)
                }
                _ => i64::MAX,
            };
            if end.offset > self.start {
                index_intervals.push(IndexInterval { newest_at_most, entry, end });
            }
        }
        index_intervals
    }
}
