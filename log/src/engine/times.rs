//! Comparing the records of a segment with the headers of their batches, where those may have a wrong largest timestamp
//! (see `segment/times.rs`).
//!
//! Each such segment is read once, in steps of limited size. The result goes into its end mark. Batches and index files
//! are never changed, so replicas keep the same bytes, and older releases can still open the log.

use std::sync::Arc;

use bytes::Bytes;
use protocol::batch::{self, Header, Limits};

use super::Log;
use super::read::{Opened, retry_read};
use crate::error::{Damage, LogError};
use crate::limits::{SEARCH_DECOMPRESSED_BYTES_MAX, TIMES_CHECK_OPENING_BYTES};
use crate::segment::{Dates, EndMark, Identity, Times};

/// How far the timestamps of a log are checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimesChecked {
    /// Searches by time are exact.
    All,
    /// Some segments are left, in which a search believes the headers. There is no sign that one of them is wrong.
    Partly,
    /// Some segments are left, and the log has headers that are wrong or look so. A search may skip records.
    WrongOnesLeft,
}

/// How far the check of one segment has come.
#[derive(Debug, Clone, Copy)]
pub(super) struct TimesCheck {
    generation: u64,
    identity: Identity,
    /// Offset of the index entry at which it goes on.
    next: u64,
    newest: i64,
    found_wrong: bool,
}

/// The largest timestamp of a batch's records, and how many bytes were read for it. The header is believed if the
/// records cannot be decoded.
pub(super) fn newest_time(header: &Header, batch: &[u8]) -> (i64, usize) {
    let limits = Limits { max_decompressed_bytes: SEARCH_DECOMPRESSED_BYTES_MAX, ..Limits::default() };
    let (newest, decoded) = batch::newest_time(&Bytes::copy_from_slice(batch), &limits);
    (newest.unwrap_or(header.max_timestamp), decoded.max(batch.len()))
}

impl Log {
    /// Compares about `bytes` of records with their headers, in segments where that was never done, the newest first.
    /// Call it before a search by time: it reads nothing in a log whose batches were checked when they came. `now_ms` is
    /// the wall time. Errors: damage that a second read finds, too; those of the disk.
    pub fn check_times(&mut self, bytes: u64, now_ms: i64) -> Result<TimesChecked, LogError> {
        self.shared.check()?;
        let mut left = bytes;
        while let Some(base) = self.unchecked_segment() {
            if left == 0 {
                return Ok(if self.shows_wrong_times() { TimesChecked::WrongOnesLeft } else { TimesChecked::Partly });
            }
            let segment = self.segment_at(base)?;
            let (generation, identity) = (self.generation, segment.identity);
            let fresh = TimesCheck { generation, identity, next: base, newest: i64::MIN, found_wrong: false };
            let begun = self.times_check.filter(|check| (check.generation, check.identity) == (generation, identity));
            let (check, read) = retry_read(|| Ok(self.compare_times(&segment, begun.unwrap_or(fresh), left)?))?;
            left = left.saturating_sub(read + TIMES_CHECK_OPENING_BYTES);
            self.times_check = Some(check).filter(|check| check.next < segment.index.next);
            drop(segment);
            if self.times_check.is_none() {
                let noted = self.note_times(&check, now_ms);
                self.shared.guard(noted)?;
            }
        }
        Ok(TimesChecked::All)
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

    /// Whether anything that is known without reading suggests a producer that writes wrong headers.
    fn shows_wrong_times(&self) -> bool {
        let shows = |mark: EndMark| match mark.times {
            Times::Unchecked => mark.max_timestamp == -1,
            Times::InHeaders => false,
            Times::Doubtful | Times::InRecords { .. } => true,
        };
        let active = self.active.as_ref().filter(|active| active.index.times.needs_check());
        self.times_check.is_some_and(|check| check.found_wrong)
            || active.is_some_and(|active| active.index.has_stretch_without_times())
            || self.readable_marks().any(|(_, mark)| shows(mark))
    }

    /// Goes on with a check for about `bytes`. Also returns how many it has read.
    fn compare_times(&self, segment: &Opened, mut check: TimesCheck, bytes: u64) -> Result<(TimesCheck, u64), Damage> {
        let (index, mut read) = (&segment.index, 0);
        while check.next < index.next && read < bytes {
            let entry = index.floor(check.next).expect("a segment with records has an index entry at its base");
            let end = index.chain_point_after(entry.offset);
            self.walk(segment, entry, end, |header, batch| {
                let (newest, decoded) = newest_time(header, batch);
                read += decoded as u64;
                if header.record_count > 0 {
                    check.newest = check.newest.max(newest);
                    check.found_wrong |= newest != header.max_timestamp;
                }
                None::<()>
            })?;
            check.next = end.offset;
        }
        Ok((check, read))
    }

    /// Takes over what a finished check has found.
    fn note_times(&mut self, check: &TimesCheck, now_ms: i64) -> Result<(), LogError> {
        let TimesCheck { identity: Identity { base, .. }, newest, found_wrong, .. } = *check;
        let times = if found_wrong { Times::InRecords { newest } } else { Times::InHeaders };
        // As at arrival, a time in the future says nothing about the age of a record.
        let is_younger = |dates: &Dates| found_wrong && (dates.newest..=now_ms).contains(&newest);
        let corrected = |dates: Dates| if is_younger(&dates) { Dates { newest, ..dates } } else { dates };
        let Some(frozen) = self.frozen.get_mut(&base) else {
            let active = self.active.as_mut().expect("a segment that is not frozen is the active one");
            let index = Arc::make_mut(&mut active.index);
            // Its next end mark stores them.
            (index.times, index.dates) = (times, index.dates.map(corrected));
            return Ok(());
        };
        let dates = frozen.mark.dates.map(corrected);
        (frozen.mark.times, frozen.mark.dates) = (times, dates);
        // Whatever is not stored here is found again after the next start. The file is left alone while another thread
        // may be sealing it, or handing it to another log.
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

    /// Whether a search by time has to read all records of the segment at `base`.
    pub(super) fn has_times_in_records(&self, base: u64) -> bool {
        let active = || self.active.as_ref().map(|active| active.index.times);
        let times = self.frozen.get(&base).map(|frozen| frozen.mark.times).or_else(active);
        matches!(times, Some(Times::InRecords { .. }))
    }

    /// Shows `look` every batch of a segment that has records from the log start on, until it returns something.
    pub(super) fn walk_readable<T>(
        &self,
        segment: &Opened,
        mut look: impl FnMut(&Header, &[u8]) -> Option<T>,
    ) -> Result<Option<T>, Damage> {
        let Some(entry) = segment.index.floor(self.start.max(segment.index.base)) else { return Ok(None) };
        self.walk(segment, entry, segment.index.chain_point_after(u64::MAX), |header, batch| {
            if header.next_offset() > self.start { look(header, batch) } else { None }
        })
    }
}
