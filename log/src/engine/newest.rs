//! Finding the record with the largest timestamp.
//!
//! A segment's index stores the largest timestamp of each interval between two entries. Batches are read only where the
//! log starts or ends inside an interval, and to locate the record itself.

use bytes::Bytes;
use protocol::batch::{self, Header, Limits};

use super::Log;
use super::read::{Opened, retry_read};
use crate::error::LogError;
use crate::limits::SEARCH_DECOMPRESSED_BYTES_MAX;

impl Log {
    /// Offset and timestamp of the record with the largest timestamp below `upto`, which must be a batch boundary. On a
    /// tie, the first such record. `None` if there is no record. Errors: damage that persists when the read is retried.
    pub fn newest_record(&self, upto: u64) -> Result<Option<(u64, i64)>, LogError> {
        self.shared.check()?;
        let upto = upto.min(self.end);
        if upto <= self.start {
            return Ok(None);
        }
        // Compaction may have removed the record that had this timestamp, so the search can land at or after `upto`.
        let below = |found: &(u64, i64)| found.0 < upto;
        retry_read(|| Ok(self.search_segments(self.newest_time(upto)?)?.filter(below)))
    }

    /// The largest timestamp of the records in `start..upto`; `i64::MIN` if there is none.
    fn newest_time(&self, upto: u64) -> Result<i64, LogError> {
        let mut newest = i64::MIN;
        for segment in self.segments() {
            if segment.next <= self.start || segment.base >= upto {
                continue;
            }
            let is_whole = segment.base >= self.start && segment.next <= upto;
            newest = newest.max(match is_whole {
                true => segment.max_timestamp,
                false => self.newest_time_in(&self.segment_to_search(segment.base)?, upto)?,
            });
        }
        Ok(newest)
    }

    /// Like `newest_time`, within one segment that overlaps `start..upto`.
    fn newest_time_in(&self, segment: &Opened, upto: u64) -> Result<i64, LogError> {
        let index = &segment.index;
        if self.has_times_in_records(index.base) {
            return self.newest_time_by_records(segment, upto);
        }
        let (mut newest, mut from) = (index.newest_between(self.start, upto), self.start);
        while let Some((entry, end)) = index.next_by_time(from, newest.saturating_add(1))
            && entry.offset < upto
        {
            self.walk(segment, entry, end, |header, bytes| {
                if header.base_offset >= upto {
                    return Some(());
                }
                if header.next_offset() > self.start {
                    newest = newest.max(self.newest_time_of(header, bytes));
                }
                None
            })?;
            from = end.offset;
        }
        Ok(newest)
    }

    /// Like `newest_time_in`, for a segment whose batch headers have untrustworthy timestamps.
    fn newest_time_by_records(&self, segment: &Opened, upto: u64) -> Result<i64, LogError> {
        let (mut index_intervals, mut newest) = (self.index_intervals(segment), i64::MIN);
        index_intervals.retain(|stretch| stretch.entry.offset < upto);
        index_intervals.sort_by_key(|stretch| std::cmp::Reverse(stretch.newest_at_most));
        for stretch in index_intervals {
            if stretch.newest_at_most <= newest {
                break;
            }
            self.walk(segment, stretch.entry, stretch.end, |header, bytes| {
                if header.base_offset < upto && header.next_offset() > self.start {
                    newest = newest.max(self.newest_time_of_records(header, bytes));
                }
                None::<()>
            })?;
        }
        Ok(newest)
    }

    /// The largest timestamp in one batch. Decodes the records only if some of them are below the log start.
    fn newest_time_of(&self, header: &Header, batch: &[u8]) -> i64 {
        let is_whole = header.record_count > 0 && header.base_offset >= self.start;
        if is_whole { header.max_timestamp } else { self.newest_time_of_records(header, batch) }
    }

    /// The largest timestamp among a batch's records at or after the log start, found by decoding them.
    fn newest_time_of_records(&self, header: &Header, batch: &[u8]) -> i64 {
        if header.record_count == 0 {
            return i64::MIN;
        }
        let limits = Limits { max_decompressed_bytes: SEARCH_DECOMPRESSED_BYTES_MAX, ..Limits::default() };
        let Ok(records) = batch::records(&Bytes::copy_from_slice(batch), &limits) else { return header.max_timestamp };
        let mut newest = None;
        for stored in records {
            match stored {
                Ok(stored) if stored.offset < self.start => {}
                Ok(stored) => newest = newest.max(Some(stored.record.timestamp)),
                Err(_) => return newest.unwrap_or(header.max_timestamp),
            }
        }
        newest.unwrap_or(i64::MIN)
    }
}
